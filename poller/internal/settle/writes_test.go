package settle

import (
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/internal/pg/eventsdb"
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
		expect.Items(t, "published events", m.Published, 1, 4)
		expect.Items(t, "retries", m.Retries.Ids, 2)
		expect.Items(t, "counts of retries", m.Retries.RetryCounts, 3)
		expect.Items(t, "errors of retries", m.Retries.LastErrors, "no")
		expect.Items(t, "delays in µs", m.Retries.DelaysUs, 60_000_000)
		expect.Items(t, "dead letters", m.Dead.Ids, 3)
		expect.Items(t, "counts of dead letters", m.Dead.RetryCounts, 9)
		expect.Items(t, "errors of dead letters", m.Dead.LastErrors, "never")
	})
	t.Run("delays are clamped so that now() + delay is valid", func(t *testing.T) {
		t.Parallel()
		for delay, want := range map[time.Duration]int64{
			-time.Second: 0, 0: 0, time.Microsecond: 1, maxDelay: maxDelay.Microseconds(), math.MaxInt64: maxDelay.Microseconds(),
		} {
			retry := newOutcome(1, 0, &dispatch.Outcome{Kind: dispatch.Retry, Delay: delay})
			m := PlanWrites([]queue.Outcome{retry}, Rules{Subscribers: []string{"only"}, Columns: true})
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
		for _, n := range []int{len(r.RetryCounts), len(r.NewCounts), len(r.LastErrors), len(r.DelaysUs)} {
			expect.Equal(t, "length of an array of the retries", n, len(r.Ids))
		}
		expect.Equal(t, "counts of dead letters", len(d.RetryCounts), len(d.Ids))
		expect.Equal(t, "errors of dead letters", len(d.LastErrors), len(d.Ids))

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
			expect.Equal(t, "id of the next settlement", s.Row.ID, int64(i+1))
			expect.Equal(t, fmt.Sprint("Applied of event ", s.Row.ID), s.Applied, !isRetry || applied[s.Row.ID])
			var want queue.Settlement
			if applied[s.Row.ID] {
				want.RetryAt = timestamp(s.Row.ID)
			}
			if isRetry {
				want.DueAt = noon.Add(time.Duration(i) * time.Second)
			}
			expect.Equal(t, fmt.Sprint("RetryAt of event ", s.Row.ID), s.RetryAt, want.RetryAt)
			expect.Equal(t, fmt.Sprint("DueAt of event ", s.Row.ID), s.DueAt, want.DueAt)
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

func TestOwedRows(t *testing.T) {
	t.Parallel()
	type owedRow struct {
		oldCount, newCount int32
		delayUS            int64
	}
	const most = math.MaxInt32
	hour := time.Hour.Microseconds()
	owed := func(count int32) queue.Row { return queue.Row{Owed: true, RetryCount: count} }
	free := &dispatch.Outcome{Kind: dispatch.Retry, Free: true}
	for name, c := range map[string]struct {
		row           queue.Row
		result        *dispatch.Outcome
		want          []owedRow
		retried, dead int
	}{
		"a plain success needs none":              {queue.Row{}, queue.Delivered, nil, 0, 0},
		"a success deletes its receipt":           {queue.Row{}, receipt, []owedRow{{notOwed, 0, DelayOfSuccess}}, 0, 0},
		"a success deletes the row that it saw":   {owed(3), queue.Delivered, []owedRow{{3, 0, DelayOfSuccess}}, 0, 0},
		"the first failure creates the row":       {queue.Row{}, retryLater, []owedRow{{notOwed, 1, hour}}, 1, 0},
		"a later failure counts":                  {owed(3), retryLater, []owedRow{{3, 4, hour}}, 1, 0},
		"a free failure does not count":           {owed(3), free, []owedRow{{3, 3, 0}}, 1, 0},
		"the count does not overflow":             {owed(most), retryLater, []owedRow{{most, most, hour}}, 1, 0},
		"a dead letter has at least ten attempts": {owed(3), giveUp, []owedRow{{3, 10, delayOfDead}}, 0, 1},
		"a dead letter keeps a higher count":      {owed(20), giveUp, []owedRow{{20, 21, delayOfDead}}, 0, 1},
	} {
		t.Run(name, func(t *testing.T) {
			w := PlanWrites([]queue.Outcome{{Row: &c.row, Result: c.result}}, Rules{Subscribers: []string{"mail"}})
			var got []owedRow
			for i := range w.Settle.OwedIds {
				got = append(got, owedRow{w.Settle.OldCounts[i], w.Settle.NewCounts[i], w.Settle.DelaysUs[i]})
			}
			expect.Items(t, "owed rows", got, c.want...)
			retried, dead := w.countFailures()
			expect.Equal(t, "retries", retried, c.retried)
			expect.Equal(t, "dead letters", dead, c.dead)
		})
	}
}

// The owed row then holds the failure, so the event's own row must not cause another delivery.
func TestLoneSubscriberPublishesAFailedOwedEvent(t *testing.T) {
	t.Parallel()
	w := PlanWrites([]queue.Outcome{
		{Row: &queue.Row{ID: 1, Owed: true}, Result: giveUp},
		{Row: &queue.Row{ID: 2, Owed: true, Marked: true}, Result: giveUp},
	}, Rules{Subscribers: []string{"mail"}, Columns: true})
	expect.Items(t, "events to publish", w.Published, 1)
	expect.Items(t, "owed rows", w.Settle.OwedIds, 1, 2)
	w.Owed = []eventsdb.SettleRow{{ID: 1, Subscriber: "mail", DueAt: timestamp(1)}}
	expect.Items(t, "settlements if only the first row has changed", flagsOf(w.Settlements(noon)), "1 dead", "2 unapplied")
}

func TestEventWithoutSubscriberIsOneDeadLetter(t *testing.T) {
	t.Parallel()
	batch := []queue.Outcome{outcome(0, 1, queue.Delivered), outcome(1, 1, queue.Delivered), outcome(0, 2, queue.Delivered)}
	for _, o := range batch {
		o.Row.Unclaimed = true
	}
	w := PlanWrites(batch, Rules{Subscribers: []string{"mail", "search"}})
	expect.Items(t, "owed rows", w.Settle.OwedIds, 1, 2)
	w.Owed = []eventsdb.SettleRow{{ID: 1, DueAt: timestamp(1)}}
	expect.Items(t, "settlements if only the first row is written", flagsOf(w.Settlements(noon)), "1 orphaned", "1", "2")
}

func TestOneBitmapPerSubscriberAndBlock(t *testing.T) {
	t.Parallel()
	batch := []queue.Outcome{outcome(0, 0, queue.Delivered), outcome(0, 7, failed), outcome(0, idrange.BlockSize+1, queue.Delivered)}
	batch[0].Row.AlsoSkippedBy = queue.NewSubscribers(3)
	batch[0].Row.AlsoSkippedBy.Add(2)
	p := PlanWrites(batch, Rules{Subscribers: []string{"a", "b", "c"}}).Settle
	rest := strings.Repeat("00", idrange.BlockSize/8-1)
	expect.Items(t, "subscribers", p.MarkSubscribers, "a", "c", "a")
	expect.Items(t, "blocks", p.MarkBlocks, 0, 0, 1)
	expect.Items(t, "bits", p.MarkBits, "81"+rest, "80"+rest, "40"+rest)
}
