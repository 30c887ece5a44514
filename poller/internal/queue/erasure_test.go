package queue

import (
	"testing"

	"github.com/outbox/outbox/dispatch"
)

// A requeued event must be reloaded after an erasure. Otherwise the worker would keep sending the
// erased event to a receiver that is throttling or unavailable.
func TestEventThatComesBackAfterAnErasureIsReadAgain(t *testing.T) {
	t.Parallel()
	b := newLanesFixture(t)
	b.offerAll(100, 101)
	b.expectStarts(100)
	b.NoteErasures(1)
	b.End(Outcome{Row: b.taken[100], Result: &dispatch.Outcome{Kind: dispatch.Retry, Free: true, Scope: dispatch.ScopeRate}}, nil)
	b.expectReloads(100)
	if inFlight, _ := b.Counts(); inFlight != 0 {
		t.Errorf("%d events are in memory", inFlight)
	}
}
