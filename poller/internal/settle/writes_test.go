package settle

import (
	"math"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
	"pgregory.net/rapid"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/poller/internal/queue"
)

func TestSortOut(t *testing.T) {
	t.Parallel()
	newOutcome := func(id int64, retryCount int32, o *dispatch.Outcome) queue.Outcome {
		return queue.Outcome{Row: &queue.Row{ID: id, RetryCount: retryCount}, Result: o}
	}
	t.Run("each kind goes to its statement", func(t *testing.T) {
		t.Parallel()
		m := PlanWrites([]queue.Outcome{
			newOutcome(1, 0, &dispatch.Outcome{Kind: dispatch.Delivered}),
			newOutcome(2, 3, &dispatch.Outcome{Kind: dispatch.Retry, Error: "no", Delay: time.Minute}),
			newOutcome(3, 9, &dispatch.Outcome{Kind: dispatch.Dead, Error: "never"}),
			newOutcome(4, 1, &dispatch.Outcome{Kind: dispatch.Delivered}),
		}, Rules{Subscribers: []string{"only"}, Columns: true})
		if !slices.Equal(m.Published, []int64{1, 4}) {
			t.Errorf("published %v", m.Published)
		}
		if r := m.Retries; !slices.Equal(r.Ids, []int64{2}) || !slices.Equal(r.RetryCounts, []int32{3}) ||
			!slices.Equal(r.LastErrors, []string{"no"}) || !slices.Equal(r.DelaysUs, []int64{60_000_000}) {
			t.Errorf("retries %+v", r)
		}
		if d := m.Dead; !slices.Equal(d.Ids, []int64{3}) || !slices.Equal(d.RetryCounts, []int32{9}) || !slices.Equal(d.LastErrors, []string{"never"}) {
			t.Errorf("dead %+v", d)
		}
	})
	t.Run("delays are clamped so that now() + delay is valid", func(t *testing.T) {
		t.Parallel()
		for delay, want := range map[time.Duration]int64{
			-time.Second: 0, 0: 0, time.Microsecond: 1, maxDelay: maxDelay.Microseconds(), math.MaxInt64: maxDelay.Microseconds(),
		} {
			m := PlanWrites([]queue.Outcome{newOutcome(1, 0, &dispatch.Outcome{Kind: dispatch.Retry, Delay: delay})}, Rules{Subscribers: []string{"only"}, Columns: true})
			if got := m.Retries.DelaysUs[0]; got != want {
				t.Errorf("%s becomes %d µs, want %d", delay, got, want)
			}
		}
	})
}

// TestSortOutKeepsEveryOutcome checks that each outcome appears in exactly one statement, and that
// the array parameters of a statement have equal lengths.
func TestSortOutKeepsEveryOutcome(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		kinds := rapid.SliceOfN(rapid.SampledFrom([]dispatch.Kind{dispatch.Delivered, dispatch.Retry, dispatch.Dead}), 0, 20).Draw(t, "kinds")
		var batch []queue.Outcome
		for i, k := range kinds {
			o := &dispatch.Outcome{Kind: k, Delay: time.Duration(i) * time.Second}
			batch = append(batch, queue.Outcome{Row: &queue.Row{ID: int64(i + 1), RetryCount: int32(i)}, Result: o})
		}
		m := PlanWrites(batch, Rules{Subscribers: []string{"only"}, Columns: true})
		ids := slices.Concat(m.Published, m.Retries.Ids, m.Dead.Ids)
		for _, list := range [][]int64{m.Published, m.Retries.Ids, m.Dead.Ids} {
			if !slices.IsSorted(list) {
				t.Errorf("ids of a statement are not in order: %v", list)
			}
		}
		slices.Sort(ids)
		if len(ids) != len(batch) || len(slices.Compact(ids)) != len(batch) {
			t.Errorf("%d outcomes became %d", len(batch), len(ids))
		}
		r := m.Retries
		d := m.Dead
		if n := len(r.Ids); n != len(r.RetryCounts) || n != len(r.LastErrors) || n != len(r.DelaysUs) {
			t.Errorf("retries %+v", r)
		}
		if n := len(d.Ids); n != len(d.RetryCounts) || n != len(d.LastErrors) {
			t.Errorf("dead %+v", d)
		}

		// A retry counts as applied only if the statement returns its row.
		var returned []eventsdb.MarkRetryBatchRow
		applied := map[int64]bool{}
		for _, id := range r.Ids {
			if rapid.Bool().Draw(t, "applied") {
				returned = append(returned, eventsdb.MarkRetryBatchRow{ID: id, NextRetryAt: timestamp(id)})
				applied[id] = true
			}
		}
		m.Retried = returned
		for i, s := range m.Settlements(noon) {
			isRetry := kinds[i] == dispatch.Retry
			if s.Row.ID != int64(i+1) || s.Applied != (!isRetry || applied[s.Row.ID]) {
				t.Errorf("settlement %+v", s)
			}
			if s.RetryAt.Valid != applied[s.Row.ID] || (s.RetryAt.Valid && s.RetryAt != timestamp(s.Row.ID)) {
				t.Errorf("event %d: next retry %v", s.Row.ID, s.RetryAt)
			}
			if s.DueAt.IsZero() == isRetry || (isRetry && !s.DueAt.Equal(noon.Add(time.Duration(i)*time.Second))) {
				t.Errorf("event %d: due at %s", s.Row.ID, s.DueAt)
			}
		}
	})
}

var noon = time.Date(2024, 5, 17, 12, 0, 0, 0, time.UTC)

func timestamp(us int64) pgtype.Timestamptz {
	return pgtype.Timestamptz{Valid: true, Time: time.UnixMicro(us)}
}

// The id of a lost event can belong to a new event, which a bit would mark as handled.
func TestLostEventsSetNoBit(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		rules := Rules{Subscribers: []string{"mail"}, Lost: map[*queue.Row]Loss{}}
		var all, existing []queue.Outcome
		for _, id := range []int64{1, 2, 1023, 1024, 5000} {
			kind := rapid.SampledFrom([]dispatch.Kind{dispatch.Delivered, dispatch.Retry, dispatch.Dead}).Draw(t, "kind")
			o := queue.Outcome{Row: &queue.Row{ID: id}, Result: &dispatch.Outcome{Kind: kind}}
			rules.Lost[o.Row] = rapid.SampledFrom([]Loss{0, Deleted, Reissued}).Draw(t, "loss")
			all = append(all, o)
			if rules.Lost[o.Row] == 0 {
				existing = append(existing, o)
			}
		}
		got := PlanWrites(all, rules).Settle
		want := PlanWrites(existing, rules).Settle
		if !reflect.DeepEqual(got, want) {
			t.Errorf("the writes are %+v, want %+v", got, want)
		}
	})
}
