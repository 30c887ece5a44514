package readplan

import (
	"testing"
	"time"
)

func TestFallback(t *testing.T) {
	t.Parallel()
	const (
		slow = time.Second
		fast = 250 * time.Millisecond
	)
	fresh := func() *fallback { return &fallback{slow: slow, fast: fast} }
	t.Run("the first poll is at once", func(t *testing.T) {
		t.Parallel()
		if at := fresh().nextAt(true, noon); at.After(noon) {
			t.Errorf("the poll is at %s, want it due by %s", at, noon)
		}
	})
	t.Run("it polls slowly while notifications arrive", func(t *testing.T) {
		t.Parallel()
		f := fresh()
		f.restart(noon, true)
		for _, later := range []time.Duration{0, slow / 2, slow - 1, slow} {
			if at := f.nextAt(true, noon.Add(later)); !at.Equal(noon.Add(slow)) {
				t.Errorf("%s after a fetch, the interval is %s, want %s", later, at.Sub(noon), slow)
			}
		}
	})
	t.Run("it polls fast while the listener is down", func(t *testing.T) {
		t.Parallel()
		f := fresh()
		f.restart(noon, false)
		if at := f.nextAt(false, noon); !at.Equal(noon.Add(fast)) {
			t.Errorf("the poll is in %s, want %s", at.Sub(noon), fast)
		}
	})
	t.Run("a listener that fails brings the poll forward", func(t *testing.T) {
		t.Parallel()
		f := fresh()
		f.restart(noon, true)
		failed := noon.Add(slow / 10)
		if at := f.nextAt(false, failed); !at.Equal(failed.Add(fast)) {
			t.Errorf("the poll is %s after the failure, want %s", at.Sub(failed), fast)
		}
		if at := f.nextAt(false, failed.Add(fast/2)); !at.Equal(failed.Add(fast)) {
			t.Errorf("asking again moved the poll to %s after the failure, want %s", at.Sub(failed), fast)
		}
	})
	t.Run("a listener that fails never postpones the poll", func(t *testing.T) {
		t.Parallel()
		f := fresh()
		f.restart(noon, true)
		late := noon.Add(slow - fast/2)
		for _, listening := range []bool{false, true} {
			if at := f.nextAt(listening, late); !at.Equal(noon.Add(slow)) {
				t.Errorf("listening %t: the interval is %s, want %s", listening, at.Sub(noon), slow)
			}
		}
	})
	t.Run("any fetch is as good as a poll", func(t *testing.T) {
		t.Parallel()
		f := fresh()
		f.restart(noon, true)
		f.restart(noon.Add(slow/2), true)
		if at := f.nextAt(true, noon.Add(slow/2)); !at.Equal(noon.Add(slow * 3 / 2)) {
			t.Errorf("the poll is %s after the first fetch, want %s", at.Sub(noon), slow*3/2)
		}
	})
	t.Run("it polls fast from when a poll finds an event until a wake does", func(t *testing.T) {
		t.Parallel()
		f := fresh()
		for _, step := range []struct {
			events    int
			byWake    bool
			pollFirst bool
			then      time.Duration
		}{
			{0, false, false, slow},
			{3, false, true, fast},
			{0, false, false, fast},
			{0, true, false, fast}, // A wake-up without events does not restore the slow interval.
			{1, false, true, fast},
			{1, true, false, slow},
			{0, false, false, slow},
		} {
			if first := f.recordFound(step.events, step.byWake); first != step.pollFirst {
				t.Errorf("%+v: the poll was first: %t, want %t", step, first, step.pollFirst)
			}
			if in := f.interval(true); in != step.then {
				t.Errorf("%+v: the interval is %s, want %s", step, in, step.then)
			}
			if in := f.interval(false); in != fast {
				t.Errorf("%+v: the interval without a listener is %s, want %s", step, in, fast)
			}
		}
	})
	t.Run("it counts polls in a row that were first", func(t *testing.T) {
		t.Parallel()
		f := fresh()
		f.recordFound(1, false)
		f.recordFound(0, false)
		f.recordFound(2, false)
		if f.missed != 2 {
			t.Errorf("counted %d polls, want the 2 that found events", f.missed)
		}
	})
}

func TestUnannounced(t *testing.T) {
	t.Parallel()
	p := NewPace(DefaultPace, time.Hour, time.Hour)
	for _, step := range []struct {
		why          string
		byWake, want bool
	}{
		{"one poll can win the race against a notification", false, false},
		{"two polls in a row have found events first", false, true},
		{"a wake-up has announced events again", true, false},
	} {
		p.RecordFound(1, step.byWake)
		if p.Unannounced() != step.want {
			t.Errorf("Unannounced() = %t, want %t: %s", p.Unannounced(), step.want, step.why)
		}
	}
}
