package queue

import (
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

// A requeued event must be reloaded after an erasure. Otherwise the worker would keep sending the
// erased event to a receiver that is throttling or unavailable.
func TestEventThatComesBackAfterAnErasureIsReadAgain(t *testing.T) {
	t.Parallel()
	b := newLanesFixture(t)
	b.offerAll(100, 101)
	b.expectStarts(100)
	b.NoteErasures(1)
	b.endWith(100, throttled(0))
	b.expectReloads(100)
	b.expectInFlight()
}

func TestEachErasureUnloadsTheQueuesOnce(t *testing.T) {
	t.Parallel()
	b := newLanesFixture(t)
	b.offerAll(100)
	changed := b.NoteErasures(1)
	expect.Equal(t, "changed", changed, true, "the counter was 0")
	b.offerAll(200)
	changed = b.NoteErasures(1)
	expect.Equal(t, "changed", changed, false, "the counter was 1 already")
	b.expectStarts(200)
	b.expectReloads(100)
}
