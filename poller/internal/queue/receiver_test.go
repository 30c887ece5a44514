package queue

import (
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
)

func TestReceiver(t *testing.T) {
	t.Parallel()
	var (
		perhaps = &dispatch.Outcome{Kind: dispatch.Retry, Unavailable: true}
		free    = &dispatch.Outcome{Kind: dispatch.Retry, Unavailable: true, Free: true}
		surely  = &dispatch.Outcome{Kind: dispatch.Retry, Unavailable: true, Free: true, Surely: true}
	)
	event := func(n int) *Row { return &Row{ID: int64(n), Aggregate: testKey(n)} }
	away := func(t *testing.T) *receiver {
		r := &receiver{}
		for n := range awayFailures {
			counts, changed := r.ended(event(n), perhaps, noon)
			if !counts || changed != (n == awayFailures-1) {
				t.Fatalf("failure %d counts: %t, changes something: %t", n, counts, changed)
			}
		}
		return r
	}
	t.Run("failures of one aggregate say nothing of the receiver", func(t *testing.T) {
		t.Parallel()
		r := &receiver{}
		for range 100 {
			if counts, changed := r.ended(event(1), perhaps, noon); !counts || changed {
				t.Fatal("the receiver counts as away")
			}
		}
	})
	t.Run("a success in between begins the count anew", func(t *testing.T) {
		t.Parallel()
		r, answers := &receiver{}, []*dispatch.Outcome{Delivered, perhaps}
		for n := range 100 {
			if _, changed := r.ended(event(n), answers[min(1, n%awayFailures)], noon); changed {
				t.Fatal("the receiver counts as away")
			}
		}
	})
	t.Run("while it is away one event at a time finds out, more and more seldom, and no failure counts", func(t *testing.T) {
		t.Parallel()
		r, now := away(t), noon
		if r.takes(now) {
			t.Error("it takes an event at once")
		}
		if counts, _ := r.ended(event(50), perhaps, now); counts || r.takes(now.Add(firstProbe-1)) || !r.takes(now.Add(firstProbe)) {
			t.Error("a call that had begun before changes something")
		}
		for want := firstProbe; want < 4*longestPause; want *= 2 {
			now = now.Add(min(want, longestPause))
			if !r.takes(now) {
				t.Fatalf("after %s it takes no event", want)
			}
			r.probe = event(1)
			if r.takes(now) {
				t.Fatal("it takes two events at once")
			}
			if counts, changed := r.ended(r.probe, surely, now); counts || changed {
				t.Fatal("a probe that fails counts")
			}
		}
	})
	t.Run("the success of that event brings it back", func(t *testing.T) {
		t.Parallel()
		r := away(t)
		if counts, changed := r.ended(event(1), Delivered, noon); !counts || changed || !r.away {
			t.Errorf("a success that had begun before brings it back: %+v", r)
		}
		r.probe = event(1)
		if counts, changed := r.ended(r.probe, Delivered, noon); !counts || !changed || !r.takes(noon) {
			t.Errorf("%+v", r)
		}
	})
	t.Run("one event is enough if its attempts do not count, and few of them if it cannot be at fault", func(t *testing.T) {
		t.Parallel()
		for want, answer := range map[int]*dispatch.Outcome{awayFailures: free, sureFailures: surely} {
			r := &receiver{}
			for n := range want {
				if counts, changed := r.ended(event(1), answer, noon); !counts || changed != (n == want-1) {
					t.Fatalf("failure %d of %d counts: %t, changes something: %t", n, want, counts, changed)
				}
			}
		}
	})
}

// A server that is down comes back, and refuses the worker's password.
func TestReceiverAwayForAnotherReason(t *testing.T) {
	t.Parallel()
	ls := newLanesBench(t).Lanes
	var since time.Time
	for id, reason := range []string{"refused", "refused", "refused", "refused", "401"} {
		ls.offer(&Row{ID: 1 + int64(id), Aggregate: testKey(id), Payload: []byte("1")})
		ls.receiver.probeAt = time.Time{}
		ls.End(Outcome{Row: ls.Next(), Result: &dispatch.Outcome{Kind: dispatch.Retry, Unavailable: true, Surely: true, Free: true, Error: reason}})
		away := ls.absence.Load()
		switch {
		case (away != nil) != (id+1 >= sureFailures):
			t.Fatalf("after failure %d: %+v", id+1, away)
		case away == nil:
			continue
		case since.IsZero():
			since = away.Since
		}
		if away.Reason != reason || !away.Since.Equal(since) {
			t.Errorf("away since %s for %q, want %s and %q", away.Since, away.Reason, since, reason)
		}
	}
}
