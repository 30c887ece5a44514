package settle

import (
	"fmt"
	"math"
	"reflect"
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

func TestDelaysAreClamped(t *testing.T) {
	t.Parallel()
	for delay, want := range map[time.Duration]int64{
		-time.Second: 0, 0: 0, time.Microsecond: 1, maxDelay: maxDelay.Microseconds(), math.MaxInt64: maxDelay.Microseconds(),
	} {
		retry := outcome(0, 1, &dispatch.Outcome{Kind: dispatch.Retry, Delay: delay})
		w := PlanWrites([]queue.Outcome{retry}, Rules{Subscribers: []string{"only"}})
		expect.Items(t, fmt.Sprint("µs of a delay of ", delay), w.Settle.DelaysUs, want)
	}
}

// A failure counts as applied only if the statement returns its row.
func TestEachOutcomeHasItsSettlement(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		kinds := rapid.SliceOfN(rapid.SampledFrom([]dispatch.Kind{dispatch.Delivered, dispatch.Retry, dispatch.Dead}), 0, 20).Draw(t, "kinds")
		var batch []queue.Outcome
		var failures []int64
		var returned []eventsdb.SettleRow
		var want []queue.Settlement
		for i, kind := range kinds {
			id := int64(i + 1)
			o := outcome(0, id, &dispatch.Outcome{Kind: kind, Delay: time.Duration(i) * time.Second})
			s := queue.Settlement{Outcome: o, Applied: kind == dispatch.Delivered || rapid.Bool().Draw(t, "applied")}
			if kind != dispatch.Delivered {
				failures = append(failures, id)
				if s.Applied {
					returned = append(returned, eventsdb.SettleRow{ID: id, Subscriber: "only", DueAt: timestamp(id)})
				}
			}
			s.Dead = s.Applied && kind == dispatch.Dead
			if kind == dispatch.Retry {
				s.DueAt = noon.Add(o.Result.Delay)
				if s.Applied {
					s.RetryAt = timestamp(id)
				}
			}
			batch = append(batch, o)
			want = append(want, s)
		}
		w := PlanWrites(batch, Rules{Subscribers: []string{"only"}})
		p := w.Settle
		expect.Items(t, "owed rows", p.OwedIds, failures...)
		for _, n := range []int{len(p.Subscribers), len(p.OldCounts), len(p.NewCounts), len(p.Errors), len(p.DelaysUs)} {
			expect.Equal(t, "length of an array of the owed rows", n, len(failures))
		}
		w.Owed = returned
		expect.Items(t, "settlements", w.Settlements(noon), want...)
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
