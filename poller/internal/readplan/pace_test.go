package readplan

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

func TestPace(t *testing.T) {
	t.Parallel()
	l := DefaultPace
	start := time.Unix(1_000_000, 0)
	// notify records n notifications at a steady rate, and returns the time after the last
	// interval.
	notify := func(p *Pace, now time.Time, n int, apart time.Duration) time.Time {
		for range n {
			p.RecordNotifications(now, 1)
			now = now.Add(apart)
		}
		return now
	}

	t.Run("infrequent notifications keep the gate closed", func(t *testing.T) {
		t.Parallel()
		p := Pace{limits: l}
		notify(&p, start, 1000, l.OpenWithin/time.Duration(l.OpenAt-1)+time.Microsecond)
		if p.Open {
			t.Error("the gate is open, want it closed")
		}
	})
	t.Run("frequent notifications open the gate", func(t *testing.T) {
		t.Parallel()
		p := Pace{limits: l}
		notify(&p, start, l.OpenAt-1, time.Millisecond)
		if p.Open {
			t.Errorf("the gate is open after %d notifications, want it closed until %d", l.OpenAt-1, l.OpenAt)
		}
		notify(&p, start.Add(l.OpenWithin), 1, 0)
		if !p.Open {
			t.Error("the gate is closed, want it open")
		}
	})
	t.Run("persistent contention opens the gate at any rate", func(t *testing.T) {
		t.Parallel()
		p := Pace{limits: l}
		for range 100 { // Half of the samples show contention.
			p.RecordContention(start, contendedPublishers)
			p.RecordContention(start, contendedPublishers-1)
		}
		if p.Open {
			t.Error("open although they mostly do not wait")
		}
		for range conclusive {
			p.RecordContention(start, contendedPublishers)
		}
		if !p.Open {
			t.Error("the gate is closed, want it open")
		}
	})
	t.Run("contention keeps it open until the other groups have followed", func(t *testing.T) {
		t.Parallel()
		p := Pace{limits: l}
		now := start
		for _, publishers := range []int{contendedPublishers, 0} {
			for range 2 * conclusive {
				p.RecordContention(now, publishers)
				now = now.Add(2 * l.KeepWithin)
				p.RecordFetch(now, 0, 1, 0)
			}
			if p.Open != (publishers > 0) {
				t.Errorf("%d publishers wait, and it is open: %t", publishers, p.Open)
			}
		}
	})
	t.Run("a worker that cannot keep up with notifications opens it at any rate", func(t *testing.T) {
		t.Parallel()
		p := Pace{limits: l}
		now := start
		for _, phase := range []struct {
			served []int
			open   bool
		}{{[]int{1, 5}, false}, {[]int{2, 3, 1}, true}, {[]int{0}, false}} {
			for i := range 20 {
				now = now.Add(l.KeepWithin)
				p.RecordServed(now, phase.served[i%len(phase.served)])
				p.RecordFetch(now, 0, 1, 0)
			}
			if p.Open != phase.open {
				t.Errorf("fetches serve %v notifications, and it is open: %t", phase.served, p.Open)
			}
		}
	})
	t.Run("contention is checked while notifications are frequent", func(t *testing.T) {
		t.Parallel()
		p := Pace{limits: l}
		now := start
		for apart, want := range map[time.Duration]bool{frequentWithin - 1: true, frequentWithin: false} {
			for range 2 {
				now = now.Add(apart)
				p.RecordNotifications(now, 1)
			}
			if p.Frequent != want {
				t.Errorf("%s apart they are taken for frequent: %t", apart, p.Frequent)
			}
		}
		p.RecordNotifications(now.Add(time.Hour), 2)
		if !p.Frequent {
			t.Error("two at once are not taken for frequent")
		}
	})
	t.Run("the gate stays open only while polls find enough events", func(t *testing.T) {
		t.Parallel()
		p := Pace{limits: l, Open: true, windowStart: start}
		now := start
		for range 500 { // Each poll finds one event.
			now = now.Add(l.KeepWithin / time.Duration(l.KeepAt+1))
			p.RecordFetch(now, 0, 1, 0)
			if !p.Open {
				t.Fatalf("closed after %s", now.Sub(start))
			}
		}
		for end := now.Add(2*l.KeepWithin + 2*l.MinInterval); p.Open; now = now.Add(l.MinInterval) {
			p.RecordFetch(now, 0, 0, 0)
			if now.After(end) {
				t.Fatal("open although nothing comes")
			}
		}
	})
	t.Run("polls behind an open gate slow down on a congested server", func(t *testing.T) {
		t.Parallel()
		p := Pace{limits: l, Open: true, windowStart: start}
		for range 3 {
			p.RecordFetch(start, l.MinInterval, 0, 0)
			if p.pollAt.Sub(start) != l.MinInterval {
				t.Errorf("the next poll is in %s, want %s", p.pollAt.Sub(start), l.MinInterval)
			}
		}
		p.RecordFetch(start, 10*l.MinInterval, 0, 0)
		if p.pollAt.Sub(start) <= l.MinInterval {
			t.Errorf("after a slow poll the next is in %s", p.pollAt.Sub(start))
		}
	})
	t.Run("polls behind a closing gate back off until a change or an event", func(t *testing.T) {
		t.Parallel()
		p := Pace{limits: l}
		interval := func() time.Duration { return p.pollAt.Sub(start) }
		last := time.Duration(0)
		for range 20 {
			p.RecordFetch(start, 0, 0, 0)
			if interval() < last {
				t.Fatalf("the interval fell to %s after an empty poll, want at least %s", interval(), last)
			}
			last = interval()
		}
		if last != l.MaxInterval {
			t.Errorf("the final interval is %s, want %s", last, l.MaxInterval)
		}
		p.PollSoon(start)
		if interval() != l.MinInterval {
			t.Errorf("after a change the next poll is in %s, want %s", interval(), l.MinInterval)
		}
		p.RecordFetch(start, 0, 0, 0)
		p.RecordFetch(start, 0, 1, 0)
		if interval() != l.MinInterval {
			t.Errorf("after an event the next poll is in %s, want %s", interval(), l.MinInterval)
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
					p.RecordNotifications(now, rapid.IntRange(0, 30).Draw(t, "announcements"))
				case 1:
					p.RecordContention(now, rapid.IntRange(0, 5).Draw(t, "publishers"))
				case 2:
					p.RecordFetch(now, 0, rapid.IntRange(0, 100).Draw(t, "events"), 0)
				}
			}
			for range 500 {
				now = now.Add(l.MinInterval)
				p.RecordFetch(now, 0, 0, 0)
			}
			if p.Open {
				t.Fatal("the gate is open, want it closed")
			}
		})
	})
}

func TestWhyToFetch(t *testing.T) {
	t.Parallel()
	activePoll := noon.Add(time.Millisecond)
	fallbackPoll := noon.Add(time.Second)
	for name, tc := range map[string]struct {
		open  bool
		signs Conditions
		at    time.Time
		why   Reason
	}{
		"an idle worker waits for the fallback poll":       {false, Conditions{Listening: true, GateClosed: true}, fallbackPoll, ForFallbackPoll},
		"an unclosed gate needs active polls":              {false, Conditions{Listening: true}, activePoll, ForActivePoll},
		"a wake":                                           {false, Conditions{Woken: true, GateClosed: true}, noon, ForWake},
		"a wake-up under load waits for the active poll":   {true, Conditions{Woken: true}, activePoll, ForActivePoll},
		"a failed listener shortens the fallback interval": {false, Conditions{GateClosed: true}, noon.Add(time.Second / 4), ForFallbackPoll},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := Pace{
				Open:     tc.open,
				pollAt:   activePoll,
				fallback: fallback{slow: time.Second, fast: time.Second / 4, next: fallbackPoll},
			}
			if at, why := p.Next(noon, tc.signs); !at.Equal(tc.at) || why != tc.why {
				t.Errorf("at %s for %d, want %s for %d", at, why, tc.at, tc.why)
			}
		})
	}
}

func TestWhatKeepsTheGateOpen(t *testing.T) {
	t.Parallel()
	l := DefaultPace
	nothing := func(*Pace, time.Time) {}
	notify := func(p *Pace, now time.Time) { p.RecordNotifications(now, l.KeepAt) }
	contend := func(p *Pace, now time.Time) { p.RecordContention(now, contendedPublishers) }
	lag := func(p *Pace, now time.Time) { p.RecordServed(now, 2) }
	for _, tc := range []struct {
		name      string
		meanwhile func(*Pace, time.Time)
		events    int
		open      bool
	}{
		{"just enough events", nothing, l.KeepAt, true},
		{"one event too few", nothing, l.KeepAt - 1, false},
		{"notifications do not count as events", notify, 1, false},
		{"contention may hold the rate down", contend, 1, true},
		{"lag may hold the rate down", lag, 1, true},
		{"contention without events", contend, 0, false},
		{"lag without events", lag, 0, false},
	} {
		p := NewPace(l, time.Hour, time.Hour)
		p.RecordNotifications(noon, l.OpenAt)
		end := noon.Add(l.KeepWithin)
		for range conclusive {
			tc.meanwhile(&p, end)
		}
		p.RecordFetch(end, 0, tc.events, 0)
		if !p.Open {
			t.Errorf("%s: the gate is closed, want it open until the window has passed", tc.name)
		}
		p.RecordFetch(end.Add(1), 0, 0, 0)
		if p.Open != tc.open {
			t.Errorf("%s: Open = %t after the window, want %t", tc.name, p.Open, tc.open)
		}
	}
}

func TestZeroNotificationsAreNotFrequent(t *testing.T) {
	t.Parallel()
	p := NewPace(DefaultPace, time.Hour, time.Hour)
	p.RecordNotifications(noon, 1)
	p.RecordNotifications(noon, 0)
	if p.Frequent {
		t.Error("Frequent = true, want false: only one notification has arrived")
	}
}

func TestContended(t *testing.T) {
	t.Parallel()
	p := NewPace(DefaultPace, time.Hour, time.Hour)
	for _, publishers := range []int{1, 2, 0} {
		p.RecordContention(noon, publishers)
		if want := publishers == 2; p.Contended() != want {
			t.Errorf("Contended() = %t after a sample of %d waiting publishers, want %t", p.Contended(), publishers, want)
		}
	}
}
