package schedule

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

func TestPace(t *testing.T) {
	t.Parallel()
	l := DefaultPace
	start := time.Unix(1_000_000, 0)
	// announce tells p of announcements at a steady rate, one at a time, and returns the time after
	// them.
	announce := func(p *Pace, now time.Time, n int, apart time.Duration) time.Time {
		for range n {
			p.Announced(now, 1)
			now = now.Add(apart)
		}
		return now
	}

	t.Run("announcements that come slowly keep the gate closed", func(t *testing.T) {
		t.Parallel()
		p := Pace{limits: l}
		announce(&p, start, 1000, l.OpenWithin/time.Duration(l.OpenAt-1)+time.Microsecond)
		if p.Open {
			t.Error("open")
		}
	})
	t.Run("announcements that come fast open it", func(t *testing.T) {
		t.Parallel()
		p := Pace{limits: l}
		announce(&p, start, l.OpenAt-1, time.Millisecond)
		if p.Open {
			t.Error("open too early")
		}
		announce(&p, start.Add(l.OpenWithin), 1, 0)
		if !p.Open {
			t.Error("closed")
		}
	})
	t.Run("so do publishers that wait for one another more often than not, however few", func(t *testing.T) {
		t.Parallel()
		p := Pace{limits: l}
		for range 100 { // as often as not
			p.Waiting(start, contention)
			p.Waiting(start, contention-1)
		}
		if p.Open {
			t.Error("open although they mostly do not wait")
		}
		for range contentionSeen {
			p.Waiting(start, contention)
		}
		if !p.Open {
			t.Error("closed")
		}
	})
	t.Run("whether they wait is asked while announcements come often", func(t *testing.T) {
		t.Parallel()
		p := Pace{limits: l}
		now := start
		for apart, want := range map[time.Duration]bool{frequent - 1: true, frequent: false} {
			for range 2 {
				now = now.Add(apart)
				p.Announced(now, 1)
			}
			if p.Frequent != want {
				t.Errorf("%s apart they are taken for frequent: %t", apart, p.Frequent)
			}
		}
		if p.Announced(now.Add(time.Hour), 2); !p.Frequent {
			t.Error("two at once are not taken for frequent")
		}
	})
	t.Run("it stays open while looks find enough, and closes when they do not", func(t *testing.T) {
		t.Parallel()
		p := Pace{limits: l, Open: true, began: start}
		now := start
		for range 500 { // five hundred looks of an event each
			now = now.Add(l.KeepWithin / time.Duration(l.KeepAt+1))
			if p.Fetched(now, now, 1); !p.Open {
				t.Fatalf("closed after %s", now.Sub(start))
			}
		}
		for end := now.Add(2*l.KeepWithin + 2*l.Look); p.Open; now = now.Add(l.Look) {
			if p.Fetched(now, now, 0); now.After(end) {
				t.Fatal("open although nothing comes")
			}
		}
	})
	t.Run("while it is open it looks again and again, and rests longer after a slow look", func(t *testing.T) {
		t.Parallel()
		p := Pace{limits: l, Open: true, began: start}
		for range 3 {
			if p.Fetched(start, start, 0); p.look.Sub(start) != l.Look {
				t.Errorf("the next look is in %s, want %s", p.look.Sub(start), l.Look)
			}
		}
		for busy, share := range map[bool]time.Duration{false: lookShare, true: lookShareBusy} {
			p.busy = busy
			if p.Fetched(start, start.Add(l.Look), 1); p.look.Sub(start) != (1+share)*l.Look {
				t.Errorf("busy: %t: after a slow look the next is in %s", busy, p.look.Sub(start))
			}
		}
	})
	t.Run("it is busy by the rate of a window, not by what one look finds", func(t *testing.T) {
		t.Parallel()
		p := Pace{publishers: manyPublishers, limits: l, Open: true, began: start}
		if p.Fetched(start, start, l.busyAt); p.busy {
			t.Error("busy after one look")
		}
		now := start
		for _, events := range []int{l.busyAt, l.busyAt - 1, l.busyAt} {
			p.set(now, true)
			p.Fetched(now, now, events)
			now = now.Add(l.KeepWithin + 1)
			if p.Fetched(now, now, 0); p.busy != (events == l.busyAt) {
				t.Errorf("after a window with %d events busy: %t", events, p.busy)
			}
		}
	})
	t.Run("after a look that took very long it rests no longer than after another", func(t *testing.T) {
		t.Parallel()
		for busy, longest := range map[bool]time.Duration{false: longestRest, true: longestRestBusy} {
			p := Pace{limits: l, Open: true, busy: busy, began: start.Add(time.Second)} // a fresh window
			end := start.Add(time.Second)
			if p.Fetched(start, end, 1); p.look.Sub(end) != longest {
				t.Errorf("busy: %t: it rests for %s", busy, p.look.Sub(end))
			}
		}
	})
	t.Run("while it is closing it looks ever less often, until something has changed or was found", func(t *testing.T) {
		t.Parallel()
		p := Pace{limits: l}
		rest := func() time.Duration { return p.look.Sub(start) }
		last := time.Duration(0)
		for range 20 {
			if p.Fetched(start, start, 0); rest() < last {
				t.Fatalf("%s after %s", rest(), last)
			}
			last = rest()
		}
		if last != l.LookAtMost {
			t.Errorf("at last it looks every %s, want %s", last, l.LookAtMost)
		}
		if p.LookSoon(start); rest() != l.Look {
			t.Errorf("after a change it looks in %s, want %s", rest(), l.Look)
		}
		p.Fetched(start, start, 0)
		if p.Fetched(start, start, 1); rest() != l.Look {
			t.Errorf("after an event it looks in %s, want %s", rest(), l.Look)
		}
	})
	t.Run("whatever happens, a quiet second closes it", func(t *testing.T) {
		t.Parallel()
		rapid.Check(t, func(t *rapid.T) {
			p, now := Pace{limits: l}, start
			for range rapid.IntRange(0, 100).Draw(t, "steps") {
				now = now.Add(time.Duration(rapid.IntRange(0, 50_000).Draw(t, "µs")) * time.Microsecond)
				switch rapid.IntRange(0, 2).Draw(t, "what") {
				case 0:
					p.Announced(now, rapid.IntRange(0, 30).Draw(t, "announcements"))
				case 1:
					p.Waiting(now, rapid.IntRange(0, 5).Draw(t, "publishers"))
				case 2:
					p.Fetched(now, now, rapid.IntRange(0, 100).Draw(t, "events"))
				}
			}
			for range 500 {
				now = now.Add(l.Look)
				p.Fetched(now, now, 0)
			}
			if p.Open {
				t.Fatal("open")
			}
		})
	})
}

func TestWhyToFetch(t *testing.T) {
	t.Parallel()
	look, poll := noon.Add(time.Millisecond), noon.Add(time.Second)
	for name, tc := range map[string]struct {
		open  bool
		signs Signs
		at    time.Time
		why   Reason
	}{
		"nothing speaks for it: the next poll":    {false, Signs{Listening: true, Announced: true}, poll, ForPoll},
		"publishers may be silent: the next look": {false, Signs{Listening: true}, look, ForLook},
		"a wake": {false, Signs{Woken: true, Announced: true}, noon, ForWake},
		"a wake while publishers come fast waits for the look":   {true, Signs{Woken: true}, look, ForLook},
		"without notifications it polls fast, and is not silent": {false, Signs{Announced: true}, noon.Add(time.Second / 4), ForPoll},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := Pace{Open: tc.open, look: look, poll: fallback{slow: time.Second, fast: time.Second / 4, next: poll}}
			if at, why := p.Next(noon, tc.signs); !at.Equal(tc.at) || why != tc.why {
				t.Errorf("at %s for %d, want %s for %d", at, why, tc.at, tc.why)
			}
		})
	}
}

func TestPauseFollowsTheLoad(t *testing.T) {
	t.Parallel()
	const took = 250 * time.Microsecond
	for _, c := range []struct {
		events, publishers int // in a window, and at once
		want               time.Duration
	}{
		{lightLoad, 1, DefaultPace.Look},
		{lightLoad, 16, DefaultPace.Look},
		{3 * lightLoad, 1, 3 * DefaultPace.Look},
		{3 * lightLoad, 16, lookShareBusy * took},
		{100 * lightLoad, 1, lookShareBusy * took},
	} {
		p := Pace{limits: DefaultPace, Open: true}
		p.Publishing(c.publishers)
		p.Fetched(noon.Add(-took), noon, c.events)
		if at, _ := p.Next(noon, Signs{}); at.Sub(noon) != c.want {
			t.Errorf("%+v: the pause is %s", c, at.Sub(noon))
		}
	}
}
