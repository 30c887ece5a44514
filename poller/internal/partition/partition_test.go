package partition

import (
	"slices"
	"testing"

	"github.com/google/uuid"
)

func TestPartitionOf(t *testing.T) {
	t.Parallel()
	for id, hash := range map[string]int32{
		"00010203-0405-0607-0809-0a0b0c0d0e0f": -1339686672,
		"ffffffff-ffff-ffff-ffff-ffffffffffff": -682383255,
		"018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091": -1969894377,
	} {
		if got := Of(uuid.MustParse(id)); got != int(hash&63) {
			t.Errorf("Of(%s) = %d, want %d: queries use PostgreSQL's uuid_hash", id, got, hash&63)
		}
	}
}

func TestQuota(t *testing.T) {
	t.Parallel()
	for members := 1; members <= 200; members++ {
		sum := 0
		for rank := range members {
			sum += Quota(rank, members)
		}
		if sum != Count {
			t.Errorf("the quotas of %d members add up to %d, want %d: each partition needs one holder", members, sum, Count)
		}
	}
}

func TestSet(t *testing.T) {
	t.Parallel()
	s := SetOf([]int32{63, 0, 5})
	for name, tc := range map[string]struct {
		set  Set
		want []int32
	}{
		"numbers are in ascending order":        {s, []int32{0, 5, 63}},
		"First takes the lowest partitions":     {s.First(2), []int32{0, 5}},
		"First takes all if there are too few":  {s.First(4), []int32{0, 5, 63}},
		"First can take none":                   {s.First(0), nil},
		"Without removes the common partitions": {s.Without(SetOf([]int32{5, 6})), []int32{0, 63}},
		"All ends with partition 63":            {All.Without(All.First(62)), []int32{62, 63}},
	} {
		got := tc.set.Numbers()
		if !slices.Equal(got, tc.want) {
			t.Errorf("%s: partitions = %v, want %v", name, got, tc.want)
		}
		if got == nil {
			t.Errorf("%s: partitions = nil, want an empty list: a query would get NULL", name)
		}
		if n := tc.set.Count(); n != len(tc.want) {
			t.Errorf("%s: Count = %d, want %d", name, n, len(tc.want))
		}
	}
}
