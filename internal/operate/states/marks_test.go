package states

import (
	"slices"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lib/idrange"
)

func TestOnlyTheBlocksOfWaitingEventsAreRead(t *testing.T) {
	const block = 1 << idrange.BlockBits
	for _, descending := range []bool{false, true} {
		parts := []Span{{5, 5, descending}, {9, block, descending}, {2 * block, 2 * block, descending}, {400 * block, 402 * block, descending}}
		if descending {
			slices.Reverse(parts)
		}
		p := marksIn(parts, nil)
		expect.List(t, "first blocks", p.FirstBlocks, []int64{0, 400}, "a block that is read twice would be returned twice")
		expect.List(t, "last blocks", p.LastBlocks, []int64{2, 402}, "the blocks between the ranges were delivered")
	}
}
