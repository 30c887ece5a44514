package readplan

import (
	"testing"
	"time"
)

// pollsUnderLoad returns the number of polls in ten seconds of load. Successive polls take the
// given times, in rotation.
func pollsUnderLoad(t *testing.T, fleet Fleet, took ...time.Duration) (polls int) {
	t.Helper()
	p := NewPace(DefaultPace, time.Hour, time.Hour)
	p.Fleet = fleet
	now := time.Unix(1, 0)
	end := now.Add(10 * time.Second)
	p.RecordNotifications(now, DefaultPace.OpenAt)
	for ; now.Before(end); polls++ {
		if polls == 100_000 {
			t.Fatalf("got %d polls within ten seconds, want them at least %s apart", polls, DefaultPace.MinInterval)
		}
		d := took[polls%len(took)]
		now = now.Add(d)
		p.RecordFetch(now, d, 100, 0)
		now, _ = p.Next(now, Conditions{})
	}
	return polls
}

func TestFleetSharesOneBudget(t *testing.T) {
	t.Parallel()
	for _, took := range [][]time.Duration{{1}, {1, time.Millisecond, time.Millisecond, time.Millisecond}} {
		alone := pollsUnderLoad(t, 1, took...)
		for fleet := range Fleet(largeFleet + 1) {
			polls := pollsUnderLoad(t, fleet, took...)
			if fleet <= smallFleet && polls != alone || polls*int(fleet) > alone*(smallFleet+2) {
				t.Errorf("polls of %v: each of %d workers polls %d times, and a single one %d", took, fleet, polls, alone)
			}
		}
	}
	if longest := Fleet(1000).Stretch(time.Second); longest != 10*time.Second {
		t.Errorf("a second is stretched to %s", longest)
	}
}

// The server rests while a poll is on the network, so a distant worker polls without a pause, even
// if its round trips vary.
func TestDistantWorkerPollsBackToBack(t *testing.T) {
	t.Parallel()
	for _, trip := range []time.Duration{time.Millisecond, 2 * time.Millisecond, 20 * time.Millisecond} {
		slower := trip + 300*time.Microsecond
		if polls := pollsUnderLoad(t, 1, trip, slower, slower, slower); polls < int(10*time.Second/slower) {
			t.Errorf("with a round trip of %s: %d polls in ten seconds", trip, polls)
		}
	}
}

// The polls after a relay must last until the next relay is due, and then end.
func TestRelayStartsPolls(t *testing.T) {
	t.Parallel()
	for _, fleet := range []Fleet{2, 30, 1000} {
		p := NewPace(DefaultPace, time.Hour, time.Hour)
		p.Fleet = fleet
		relayed := time.Unix(1, 0)
		p.RecordRelay(relayed)
		now := relayed
		for now.Sub(relayed) < time.Minute {
			p.RestartFallback(now, true)
			p.RecordFetch(now, time.Millisecond, 0, 0)
			next, why := p.Next(now, Conditions{Listening: true, GateClosed: true})
			if why == ForFallbackPoll {
				break
			}
			if want := fleet.Stretch(relayedPollInterval); next.Sub(now) != want {
				t.Fatalf("%d workers: the next poll is in %s, want %s while the relay lasts", fleet, next.Sub(now), want)
			}
			now = next
		}
		if lasted := now.Sub(relayed); lasted <= fleet.Stretch(RelayInterval) || lasted > 2*time.Second {
			t.Errorf("%d workers: the polls lasted for %s, want them to outlast the next relay, and end within 2 s", fleet, lasted)
		}
	}
}
