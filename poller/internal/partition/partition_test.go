package partition

import (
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
			t.Errorf("%s: %d, want %d", id, got, hash&63)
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
			t.Errorf("%d members have %d partitions", members, sum)
		}
	}
}
