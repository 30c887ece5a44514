package flow

import (
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
)

// givenUp reports whether a drain would leave the events to the next run.
func (w *simulation) givenUp() bool {
	s := w.Status()
	return !s.UnavailableSince.IsZero() && !s.MayBeThrottling
}

func TestDrainOutlastsAShortQuota(t *testing.T) {
	t.Parallel()
	for _, window := range []time.Duration{time.Second, 5 * time.Second, 9 * time.Second} {
		for _, f := range []failure{status503, retryAfter(status503, window)} {
			w := newSimulation(t)
			accepts := fixedWindow(25, window)
			w.respond = func(Event) dispatch.Outcome {
				accepted := accepts(w.now)
				if accepted {
					return ok
				}
				return f.Outcome
			}
			w.publish(250, "A")
			w.runUntil(time.Hour, w.givenUp)
			if w.delivered != 250 {
				t.Errorf("%s, a window of %s: got %d events, want 250", f.name, window, w.delivered)
			}
		}
	}
}

func TestDrainGivesUpOnAReceiverThatIsDown(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		failure
		accepted int
		within   time.Duration
	}{
		{status503, 0, time.Second},
		{pausing503, 0, time.Second},
		{status503, 50, 12 * time.Second},
		{retryAfter(status503, 9*time.Second), 50, 12 * time.Second},
		{retryAfter(status503, 10*time.Second), 50, time.Second},
		{status502, 50, time.Second},
		{noConnection, 50, time.Second},
	} {
		w := newSimulation(t)
		w.respond = func(Event) dispatch.Outcome {
			if w.requests <= tt.accepted {
				return ok
			}
			return tt.Outcome
		}
		w.publish(250, "A")
		w.runUntil(time.Minute, w.givenUp)
		if w.now > tt.within {
			t.Errorf("%s after %d events: got a wait of %s, want at most %s", tt.name, tt.accepted, w.now, tt.within)
		}
	}
}

func TestDrainRetriesAnEventThatA503HasParked(t *testing.T) {
	t.Parallel()
	w := newSimulation(t)
	w.respond = func(Event) dispatch.Outcome { return pausing503.Outcome }
	w.publish(250, "A")
	w.run(time.Second)
	parked := w.Park(w.fresh[0], noon.Add(w.now))
	for _, progress := range []bool{true, false} {
		got := RetrySoon(parked, progress)
		if got != progress {
			t.Errorf("progress %t: got %t, want %t", progress, got, progress)
		}
	}
}
