// Package partition divides aggregates into the parts that replicas share among themselves.
package partition

import (
	"encoding/binary"
	"math/bits"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/pg/pgnames"
)

// Set is a set of the 64 parts into which a hash divides the aggregates. Workers that share
// the outbox have different ones.
type Set uint64

// Count is how many parts there are. The number cannot change while workers run that know
// another one.
const Count = pgnames.Partitions

const All Set = 1<<Count - 1

func (s Set) Has(n int) bool    { return s>>n&1 == 1 }
func (s Set) Count() int        { return bits.OnesCount64(uint64(s)) }
func (s Set) Without(o Set) Set { return s &^ o }

// First returns the lowest n of the set, or all if there are fewer.
func (s Set) First(n int) (some Set) {
	for ; n > 0 && s != 0; n-- {
		some |= s & -s
		s &= s - 1
	}
	return some
}

// Numbers lists the set, in rising order.
func (s Set) Numbers() []int32 {
	list := []int32{}
	for n := range Count {
		if s.Has(n) {
			list = append(list, int32(n))
		}
	}
	return list
}

func SetOf(list []int32) (s Set) {
	for _, n := range list {
		s |= 1 << n
	}
	return s
}

// Of is uuid_hash(aggregate_id) & 63 of a little-endian PostgreSQL. Hash indexes store
// these values, so versions keep them.
func Of(id uuid.UUID) int {
	const start = uint32(0x9e3779b9) + 16 + 3923095
	a := start
	b := start
	c := start
	a += binary.LittleEndian.Uint32(id[0:])
	b += binary.LittleEndian.Uint32(id[4:])
	c += binary.LittleEndian.Uint32(id[8:])
	rot := bits.RotateLeft32
	a -= c
	a ^= rot(c, 4)
	c += b
	b -= a
	b ^= rot(a, 6)
	a += c
	c -= b
	c ^= rot(b, 8)
	b += a
	a -= c
	a ^= rot(c, 16)
	c += b
	b -= a
	b ^= rot(a, 19)
	a += c
	c -= b
	c ^= rot(b, 4)
	b += a
	a += binary.LittleEndian.Uint32(id[12:])
	c ^= b
	c -= rot(b, 14)
	a ^= c
	a -= rot(c, 11)
	b ^= a
	b -= rot(a, 25)
	c ^= b
	c -= rot(b, 16)
	a ^= c
	a -= rot(c, 4)
	b ^= a
	b -= rot(a, 14)
	c ^= b
	c -= rot(b, 24)
	return int(c & (Count - 1))
}

// Quota is how many partitions the member of that rank should have. The quotas of all members add
// up to all partitions. So they settle also if they act on views of different age.
func Quota(rank, members int) int {
	n := Count / members
	if rank < Count%members {
		n++
	}
	return n
}
