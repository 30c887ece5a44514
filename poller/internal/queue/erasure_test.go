package queue

import (
	"testing"

	"github.com/outbox/outbox/dispatch"
)

// A receiver that throttles or is away would else get an erased event again and again.
func TestEventThatComesBackAfterAnErasureIsReadAgain(t *testing.T) {
	t.Parallel()
	b := newLanesBench(t)
	b.offerAll(100, 101)
	b.starts(100)
	b.NoteErasures(1)
	b.End(Outcome{Row: b.taken[100], Result: &dispatch.Outcome{Kind: dispatch.Retry, Free: true, Scope: dispatch.ScopeRate}})
	b.wantsReload(100)
	if inFlight, _ := b.Counts(); inFlight != 0 {
		t.Errorf("%d events are in memory", inFlight)
	}
}
