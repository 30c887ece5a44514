package queue

import (
	"iter"
	"math/bits"
)

// Subscribers is a set of subscriber indexes. The zero value is the empty set.
type Subscribers []uint64

// NewSubscribers returns an empty set with room for the indexes below n.
func NewSubscribers(n int) Subscribers { return make(Subscribers, (n+63)/64) }

// Add adds an index, for which the set must have room.
func (s Subscribers) Add(i int) { s[i/64] |= 1 << (i % 64) }

// Has reports whether the set contains i.
func (s Subscribers) Has(i int) bool { return i/64 < len(s) && s[i/64]&(1<<(i%64)) != 0 }

// Len returns the number of indexes.
func (s Subscribers) Len() (n int) {
	for _, word := range s {
		n += bits.OnesCount64(word)
	}
	return n
}

func (s Subscribers) remove(i int) { s[i/64] &^= 1 << (i % 64) }

// All yields the indexes in ascending order. It omits those that are removed meanwhile.
func (s Subscribers) All() iter.Seq[int] {
	return func(yield func(int) bool) {
		for w := range s {
			for rest := s[w]; rest != 0; rest &= (rest - 1) & s[w] {
				if !yield(w*64 + bits.TrailingZeros64(rest)) {
					return
				}
			}
		}
	}
}
