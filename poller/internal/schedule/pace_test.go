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
		p.Announced(now.Add(time.Hour), 2)
		if !p.Frequent {
			t.Error("two at once are not taken for frequent")
		}
	})
	t.Run("it stays open while looks find enough, and closes when they do not", func(t *testing.T) {
		t.Parallel()
		p := Pace{limits: l, Open: true, began: start}
		now := start
		for range 500 { // five hundred looks of an event each
			now = now.Add(l.KeepWithin / time.Duration(l.KeepAt+1))
			p.Fetched(now, 0, 1)
			if !p.Open {
				t.Fatalf("closed after %s", now.Sub(start))
			}
		}
		for end := now.Add(2*l.KeepWithin + 2*l.Look); p.Open; now = now.Add(l.Look) {
			p.Fetched(now, 0, 0)
			if now.After(end) {
				t.Fatal("open although nothing comes")
			}
		}
	})
	t.Run("while it is open it looks again and again, and more rarely on a congested server", func(t *testing.T) {
		t.Parallel()
		p := Pace{limits: l, Open: true, began: start}
		for range 3 {
			p.Fetched(start, l.Look, 0)
			if p.look.Sub(start) != l.Look {
				t.Errorf("the next look is in %s, want %s", p.look.Sub(start), l.Look)
			}
		}
		p.Fetched(start, 10*l.Look, 0)
		if p.look.Sub(start) <= l.Look {
			t.Errorf("after a slow look the next is in %s", p.look.Sub(start))
		}
	})
	t.Run("while it is closing it looks ever less often, until something has changed or was found", func(t *testing.T) {
		t.Parallel()
		p := Pace{limits: l}
		rest := func() time.Duration { return p.look.Sub(start) }
		last := time.Duration(0)
		for range 20 {
			p.Fetched(start, 0, 0)
			if rest() < last {
				t.Fatalf("%s after %s", rest(), last)
			}
			last = rest()
		}
		if last != l.LookAtMost {
			t.Errorf("at last it looks every %s, want %s", last, l.LookAtMost)
		}
		p.LookSoon(start)
		if rest() != l.Look {
			t.Errorf("after a change it looks in %s, want %s", rest(), l.Look)
		}
		p.Fetched(start, 0, 0)
		p.Fetched(start, 0, 1)
		if rest() != l.Look {
			t.Errorf("after an event it looks in %s, want %s", rest(), l.Look)
		}
	})
	t.Run("whatever happens, a quiet second closes it", func(t *testing.T) {
		t.Parallel()
		rapid.Check(t, func(t *rapid.T) {
			p := Pace{limits: l}
			now := start
			for range rapid.IntRange(0, 100).Draw(t, "steps") {
				now = now.Add(time.Duration(rapid.IntRange(0, 50_000).Draw(t, "µs")) * time.Microsecond)
				switch rapid.IntRange(0, 2).Draw(t, "what") {
				case 0:
					p.Announced(now, rapid.IntRange(0, 30).Draw(t, "announcements"))
				case 1:
					p.Waiting(now, rapid.IntRange(0, 5).Draw(t, "publishers"))
				case 2:
					p.Fetched(now, 0, rapid.IntRange(0, 100).Draw(t, "events"))
				}
			}
			for range 500 {
				now = now.Add(l.Look)
				p.Fetched(now, 0, 0)
			}
			if p.Open {
				t.Fatal("open")
			}
		})
	})
}

func TestWhyToFetch(t *testing.T) {
	t.Parallel()
	look := noon.Add(time.Millisecond)
	poll := noon.Add(time.Second)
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
