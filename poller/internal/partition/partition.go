// Package partition hashes aggregates into 64 partitions, which replicas divide among themselves.
// All events of an aggregate are in one partition, so one replica delivers them in order.
// Package partitionlock takes and releases them.
package partition

import (
	"encoding/binary"
	"math/bits"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/pg/pgnames"
)

// Set is a set of partitions. Bit n stands for partition n.
type Set uint64

// Count is the number of partitions. All running workers must agree on it.
const Count = pgnames.Partitions

// All contains every partition.
const All Set = 1<<Count - 1

// Has reports whether s contains partition n.
func (s Set) Has(n int) bool { return s>>n&1 == 1 }

// Count returns the number of partitions in s.
func (s Set) Count() int { return bits.OnesCount64(uint64(s)) }

// Without returns the partitions of s that are not in other.
func (s Set) Without(other Set) Set { return s &^ other }

// First returns the n lowest partitions of s, or all of them if there are fewer.
func (s Set) First(n int) (lowest Set) {
	for ; n > 0 && s != 0; n-- {
		lowest |= s & -s
		s &= s - 1
	}
	return lowest
}

// Numbers returns the partitions of s in ascending order. The result is never nil.
func (s Set) Numbers() []int32 {
	list := []int32{}
	for n := range Count {
		if s.Has(n) {
			list = append(list, int32(n))
		}
	}
	return list
}

// SetOf is the inverse of [Set.Numbers].
func SetOf(list []int32) (s Set) {
	for _, n := range list {
		s |= 1 << n
	}
	return s
}

// Of returns the partition of an aggregate id. It equals uuid_hash(id) & 63 on a little-endian
// PostgreSQL server, so that queries and workers agree. That hash is stable across PostgreSQL
// versions, because hash indexes store it.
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

// Quota returns how many partitions a replica should hold, given its zero-based rank among members.
// The quotas add up to [Count], so the replicas converge even if some act on an outdated view.
func Quota(rank, members int) int {
	n := Count / members
	if rank < Count%members {
		n++
	}
	return n
}
