package deliver

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/poller/internal/queue"
)

func TestHandlersNeedTheOwnership(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorker(t)
		var owns atomic.Bool
		w.cfg.Owns = owns.Load
		w.handle = func(int64) dispatch.Outcome {
			owns.Store(false)
			return delivered
		}
		w.run(w.row(100), w.row(101))
		w.expectCalls("", "another worker may own the outbox")
		owns.Store(true)
		w.run()
		w.expectCalls("100", "the ownership was lost again during that call")
	})
}

func TestSingleEvents(t *testing.T) {
	t.Parallel()
	scenario(t, "each outcome reaches the settler, and failures are reported", func(t *testing.T, w *worker) {
		w.failOn(dispatch.Retry, 101)
		w.run(w.row(100), w.row(101), w.row(102))
		w.expectCalls("100 101", "the failure blocks event 102")
		w.expectOutcomes(dispatch.Delivered, 100)
		w.expectOutcomes(dispatch.Retry, 101)
		expect.Equal(t, "reported events", fmt.Sprint(w.reported), "[101]", "only that one has failed")
		expect.Equal(t, "result is shared", w.outcomes[100] == queue.Delivered, true, "a plain success must not allocate")
		w.expectWake(false, "it has nothing to do before the settlements")
	})
	scenario(t, "Report is optional", func(_ *testing.T, w *worker) {
		w.cfg.Report = nil
		w.failOn(dispatch.Dead, 100)
		w.run(w.row(100))
		w.expectOutcomes(dispatch.Dead, 100)
	})
	scenario(t, "a success keeps its receipt", func(t *testing.T, w *worker) {
		w.handle = func(int64) dispatch.Outcome { return dispatch.Outcome{Kind: dispatch.Delivered, Receipt: true} }
		w.run(w.row(100))
		w.expectOutcomes(dispatch.Delivered, 100)
		expect.Equal(t, "Receipt", w.outcomes[100].Receipt, true, "the settler must delete the receipt")
	})
	scenario(t, "an unwanted event reaches no handler, and is a dead letter if it was owed", func(t *testing.T, w *worker) {
		w.run(w.row(100, unwanted, owed), w.row(200, unwanted, retry), w.row(300, owed))
		w.expectCalls("300", "the subscriber wants only that event")
		w.expectOutcomes(dispatch.Dead, 100)
		w.expectOutcomes(dispatch.Delivered, 200, 300)
		expect.Equal(t, "stored error", w.outcomes[100].Error, roster.Unwanted, "operators must see the reason")
		w.expectLog(logLine{Message: "event_dead", EventID: 100})
	})
	scenario(t, "an undecodable event is a dead letter", func(t *testing.T, w *worker) {
		w.run(w.row(100, undecodable), w.row(101))
		w.expectCalls("101", "no handler can get event 100")
		w.expectOutcomes(dispatch.Dead, 100)
		expect.Equal(t, "Passed", w.outcomes[100].Passed, true, "the failure says nothing about the receiver")
		w.expectLog(logLine{Message: "event_dead", EventID: 100})
	})
	scenario(t, "an unclaimed event is reported if it can be decoded", func(t *testing.T, w *worker) {
		var ids []int64
		w.cfg.Unclaimed = func(e *event.Event) { ids = append(ids, e.ID) }
		w.run()
		w.runner.ReportUnclaimed(w.row(100, unwanted, undecodable))
		w.runner.ReportUnclaimed(w.row(101, unwanted, withPayload(`{"data": {}}`)))
		expect.Equal(t, "unclaimed events", fmt.Sprint(ids), "[101]", "event 100 cannot be decoded")
		expect.Equal(t, "NotEnvelopes", w.runner.NotEnvelopes(), 0, "no subscriber gets these payloads")
	})
	scenario(t, "no goroutine is woken while no event can start", func(t *testing.T, w *worker) {
		w.cfg.Owns = func() bool {
			t.Error("a goroutine polls the queues, want none: they are empty")
			return true
		}
		w.run()
	})
}

func TestEveryKindOfCallKeepsTheWorkGoing(t *testing.T) {
	t.Parallel()
	for kind, configure := range map[string]func(*worker){
		"a single call":        func(*worker) {},
		"a batch":              (*worker).takeBatches,
		"a shared transaction": (*worker).shareTransactions,
	} {
		scenario(t, kind+" leaves other events to the next goroutine", func(_ *testing.T, w *worker) {
			configure(w)
			w.limits.Concurrency = 2
			w.slowOn(100)
			w.run(w.row(100), w.row(200, retry))
			w.expectOutcomes(dispatch.Delivered, 200)
		})
		scenario(t, kind+" wakes the loop when it starts under a rate limit", func(_ *testing.T, w *worker) {
			configure(w)
			w.limits.Rate = 1
			w.slowOn(100)
			w.run(w.row(100), w.row(200))
			w.expectWake(true, "it must set a timer for event 200")
		})
		scenario(t, kind+" wakes the loop when its lane has run empty", func(_ *testing.T, w *worker) {
			configure(w)
			w.limits.LaneCap = 2
			w.run(w.row(100), w.row(101), w.row(102))
			w.expectWake(true, "it must reload event 102")
		})
	}
}
