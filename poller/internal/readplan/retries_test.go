package readplan

import (
	"math"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
)

func TestRetries(t *testing.T) {
	t.Parallel()
	at := func(us int64) pgtype.Timestamptz { return timestamp(us) }
	t.Run("a restart scans immediately from the beginning", func(t *testing.T) {
		t.Parallel()
		var r Retries
		if r.Due(noon) {
			t.Error("due before it has begun")
		}
		r.RecordScan(noon, DuePage{Rows: []Due{{ID: 5, At: at(5)}}}, false)
		r.Restart(noon)
		if !r.Due(noon) {
			t.Errorf("the scan is at %s, want it due at %s", r.Next, noon)
		}
		if r.AfterTime != (pgtype.Timestamptz{Valid: true, InfinityModifier: pgtype.NegativeInfinity}) {
			t.Errorf("AfterTime = %+v, want -infinity", r.AfterTime)
		}
		if r.AfterID != 0 {
			t.Errorf("AfterID = %d, want 0", r.AfterID)
		}
	})
	t.Run("a scan sets the timer", func(t *testing.T) {
		t.Parallel()
		for _, tc := range []struct {
			name        string
			full, waits bool
			next        time.Time
		}{
			{"a full page causes another scan immediately", true, false, noon},
			{"a full page counts more than the next retry", true, true, noon},
			{"the next retry sets the timer", false, true, noon.Add(time.Hour)},
			{"without one there is no timer", false, false, time.Time{}},
		} {
			r := Retries{Next: noon.Add(time.Minute)}
			r.RecordScan(noon, DuePage{NextIn: time.Hour, HasWaiting: tc.waits}, tc.full)
			if !r.Next.Equal(tc.next) {
				t.Errorf("%s: Next = %s, want %s", tc.name, r.Next, tc.next)
			}
			if r.Due(noon) != tc.full {
				t.Errorf("%s: Due() = %t, want %t", tc.name, r.Due(noon), tc.full)
			}
		}
	})
	t.Run("a scan is due from exactly its time", func(t *testing.T) {
		t.Parallel()
		r := Retries{Next: noon}
		if r.Due(noon.Add(-1)) || !r.Due(noon) || !r.Due(noon.Add(1)) {
			t.Error("not due exactly from its time on")
		}
	})
	t.Run("the earliest expectation is the timer", func(t *testing.T) {
		t.Parallel()
		var r Retries
		for _, in := range []time.Duration{3, 1, 2} {
			r.Expect(noon.Add(in*time.Minute), at(1))
		}
		if !r.Next.Equal(noon.Add(time.Minute)) {
			t.Errorf("the scan is in %s, want a minute", r.Next.Sub(noon))
		}
	})
	t.Run("an expected retry at or before the position rewinds the scan", func(t *testing.T) {
		t.Parallel()
		for _, tc := range []struct {
			name           string
			expected       pgtype.Timestamptz
			afterUS, after int64
		}{
			{"before", at(90), 89, 0},
			{"at", at(100), 99, 0},
			{"after", at(101), 100, 7},
			{"unknown", pgtype.Timestamptz{}, 100, 7},
			{"never", at(deadLetter), 100, 7},
		} {
			var r Retries
			r.RecordScan(noon, DuePage{Rows: []Due{{ID: 3, At: at(90)}, {ID: 7, At: at(100)}}}, false)
			r.Expect(noon, tc.expected)
			if r.AfterTime.Time.UnixMicro() != tc.afterUS || r.AfterID != tc.after {
				t.Errorf("%s: the position is (%d, %d), want (%d, %d)",
					tc.name, r.AfterTime.Time.UnixMicro(), r.AfterID, tc.afterUS, tc.after)
			}
		}
	})
	t.Run("no event is in retry", func(t *testing.T) {
		t.Parallel()
		none := func(change func(r *Retries)) bool {
			var r Retries
			r.Restart(noon)
			r.RecordScan(noon, DuePage{}, false)
			change(&r)
			return r.None()
		}
		row := DuePage{Rows: []Due{{ID: 1, At: at(1)}}}
		for name, tc := range map[string]struct {
			want   bool
			change func(r *Retries)
		}{
			"after a scan from the start that found nothing": {true, func(*Retries) {}},
			"not before":                           {false, func(r *Retries) { r.Restart(noon) }},
			"not once one is settled":              {false, func(r *Retries) { r.Expect(noon, at(1)) }},
			"not while one waits":                  {false, func(r *Retries) { r.RecordScan(noon, DuePage{NextIn: time.Hour, HasWaiting: true}, false) }},
			"not while there are dead letters":     {false, func(r *Retries) { r.RecordScan(noon, DuePage{HasDead: true}, false) }},
			"not once one was due":                 {false, func(r *Retries) { r.RecordScan(noon, row, false) }},
			"not after an empty scan that resumed": {false, func(r *Retries) { r.RecordScan(noon, row, false); r.RecordScan(noon, DuePage{}, false) }},
			"after a restarted scan that found nothing": {true, func(r *Retries) {
				r.RecordScan(noon, row, false)
				r.Poll(noon, Stored{}, false)
				r.RecordScan(noon, DuePage{}, false)
			}},
			"not while an expected retry prevents a restart": {false, func(r *Retries) {
				r.RecordScan(noon, row, false)
				r.Expect(noon.Add(time.Hour), at(2))
				r.Poll(noon, Stored{Any: true}, true)
				r.RecordScan(noon, DuePage{}, false)
			}},
		} {
			if got := none(tc.change); got != tc.want {
				t.Errorf("%s: None() = %t, want %t", name, got, tc.want)
			}
		}
	})
	t.Run("a poll scans only if an event is due, and starts over only where that is cheap or overdue", func(t *testing.T) {
		t.Parallel()
		due := Stored{Any: true, Due: true}
		later := noon.Add(time.Hour)
		for name, tc := range map[string]struct {
			next, started    time.Time
			stored           Stored
			idle             bool
			scans, fromStart bool
		}{
			"only dead letters":     {time.Time{}, noon, Stored{Any: true}, true, false, false},
			"idle":                  {time.Time{}, noon, due, true, true, true},
			"busy":                  {time.Time{}, noon, due, false, true, false},
			"another retry waits":   {later, noon, due, true, true, false},
			"all are scanned":       {later, noon, Stored{Any: true, Due: true, Scanned: true}, false, false, false},
			"scanned a minute ago":  {later, noon.Add(-rescanInterval), Stored{Any: true, Due: true, Scanned: true}, false, true, true},
			"busy for a minute":     {later, noon.Add(-rescanInterval), due, false, true, true},
			"the last one has gone": {later, noon, Stored{}, false, true, true},
		} {
			r := Retries{Next: tc.next, AfterTime: at(3), AfterID: 7, mayExist: true, restartedAt: tc.started}
			r.Poll(noon, tc.stored, tc.idle)
			if r.Due(noon) != tc.scans {
				t.Errorf("%s: Due() = %t, want %t", name, r.Due(noon), tc.scans)
			}
			if fromStart := r.AfterTime != at(3); fromStart != tc.fromStart {
				t.Errorf("%s: the scan starts over: %t, want %t", name, fromStart, tc.fromStart)
			}
		}
		var r Retries
		r.Poll(noon, Stored{}, true)
		if !r.Next.IsZero() {
			t.Errorf("a scan is scheduled without retries: %+v", r)
		}
	})
	t.Run("a position before all times stays", func(t *testing.T) {
		t.Parallel()
		var r Retries
		r.Restart(noon)
		r.Expect(noon, at(5))
		if r.AfterTime.InfinityModifier != pgtype.NegativeInfinity {
			t.Errorf("AfterTime = %+v, want -infinity", r.AfterTime)
		}
	})
}

func TestRestartedScan(t *testing.T) {
	t.Parallel()
	type state struct{ unchecked, due, none bool }
	for _, tc := range []struct {
		name string
		want state
		then func(r *Retries)
	}{
		{"it may be unnecessary", state{unchecked: true, due: true}, func(*Retries) {}},
		{"an empty database replaces it", state{none: true}, func(r *Retries) { r.RecordStored(noon, false) }},
		{"a stored retry makes it necessary", state{due: true}, func(r *Retries) { r.RecordStored(noon, true) }},
		{"nothing replaces it once it has begun", state{due: true}, func(r *Retries) {
			r.RecordScan(noon, DuePage{Rows: []Due{{ID: 1, At: timestamp(1)}}}, true)
			r.RecordStored(noon, false)
		}},
		{"a failure overrules its empty result, whatever is seen later", state{}, func(r *Retries) {
			r.RecordScan(noon, DuePage{}, false)
			r.RecordFailures(true)
			r.RecordFailures(false)
		}},
	} {
		var r Retries
		r.Restart(noon)
		tc.then(&r)
		got := state{r.Unchecked(), r.Due(noon), r.None()}
		if got != tc.want {
			t.Errorf("%s: got %+v, want %+v", tc.name, got, tc.want)
		}
	}
}

var noon = time.Date(2024, 5, 17, 12, 0, 0, 0, time.UTC)

const deadLetter = math.MaxInt64

func timestamp(us int64) pgtype.Timestamptz {
	if us == deadLetter {
		return pgtype.Timestamptz{Valid: true, InfinityModifier: pgtype.Infinity}
	}
	return pgtype.Timestamptz{Valid: true, Time: time.UnixMicro(us)}
}

// An operator's retry can commit after the scan has passed its time. Behind a pooler, no
// notification announces it.
func TestIdleReaderLooksOnceForARetryBehindTheScan(t *testing.T) {
	t.Parallel()
	now := time.Unix(1000, 0)
	page := DuePage{Rows: []Due{{ID: 1, At: pgtype.Timestamptz{Time: now, Valid: true}}}, HasWaiting: true, NextIn: time.Hour}
	behind := Stored{Any: true, Due: true, Scanned: true}
	var r Retries
	r.Restart(now)
	for _, step := range []struct {
		rule           string
		stored         Stored
		idle, restarts bool
	}{
		{"the due retries may be those in memory", behind, false, false},
		{"nothing in memory explains them", behind, true, true},
		{"they have outlasted a scan, so they are blocked", behind, true, false},
		{"none is due", Stored{Any: true}, true, false},
		{"another one is due", behind, true, true},
	} {
		r.RecordScan(now, page, false)
		r.Poll(now, step.stored, step.idle)
		if got := r.Due(now) && r.AfterID == 0; got != step.restarts {
			t.Errorf("restarted = %t, want %t: %s", got, step.restarts, step.rule)
		}
	}
}
