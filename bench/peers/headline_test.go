package peers

import (
	"slices"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// BenchmarkHeadline measures the rows of the README, with a floor instead of the other libraries.
// The benchmark of the same name in package bench runs it.
func BenchmarkHeadline(b *testing.B) {
	b.Run("typed-50", func(b *testing.B) { takeTurnsAt(b, everydayRate, besideFloor("typed", floorBatch)) })
	b.Run("typed-1000", func(b *testing.B) { takeTurnsAt(b, 1000, besideFloor("typed", floorBatch)) })
	b.Run("typed-backlog", func(b *testing.B) { takeTurnsDraining(b, typedBacklog, besideFloor("typed", floorBatch)) })
	b.Run("tx", func(b *testing.B) { takeTurnsDraining(b, txBacklog, besideFloor("tx", 1)) })
	b.Run("tx-batch", func(b *testing.B) { takeTurnsDraining(b, txBacklog, besideFloor("tx-shared", floorBatch)) })
	b.Run("tx-far", func(b *testing.B) { takeTurnsDraining(b, txFarBacklog, besideFloor("tx-far", 1)) })
	b.Run("tx-far-batch", func(b *testing.B) { takeTurnsDraining(b, txFarBacklog, besideFloor("tx-far-shared", floorBatch)) })
	b.Run("fleet", func(b *testing.B) { takeTurns(b, fleets(*fleetGroups, *fleetReplicas)[:1], measureFleet) })
	b.Run("guest-queries", func(b *testing.B) { takeTurns(b, guestNamed("queries").candidates()[:1], reportGuest) })
}

// besideFloor returns Outbox with the given settings, and a floor in the same scene that takes
// batch events at a time.
func besideFloor(settings string, batch int) []candidate {
	all := slices.Concat(typedNear, txNear, txFar)
	ours := all[slices.IndexFunc(all, func(c candidate) bool { return c.peer == "outbox" && c.settings == settings })]
	return []candidate{ours, floorOf(ours, batch)}
}

// TestFloorWritesOnce relies on drain, which checks the rows that the handlers wrote.
func TestFloorWritesOnce(t *testing.T) {
	tier.In(t, tier.Peers)
	t.Parallel()
	single := drain(t, floorOf(txNear[0], 1), 300)
	shared := drain(t, floorOf(txNear[0], floorBatch), 300)
	if shared["round-trips"] >= single["round-trips"] {
		t.Errorf("the figures are %v with shared transactions, and %v without", shared, single)
	}
}
