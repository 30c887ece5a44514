package settle

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/poller/internal/queue"
)

// complete inserts events, and returns a transactional success for each. It writes no receipt.
func (f *fixture) complete(ids ...int64) []queue.Outcome {
	batch := f.insert(ids...)
	for i := range batch {
		batch[i].Result = receipt
	}
	return batch
}

func (f *fixture) commitReceipts(ids ...int64) {
	for _, id := range ids {
		f.exec(fmt.Sprintf("INSERT INTO events.outbox_receipt VALUES (%d, '%s')", id, f.store.Subscribers[0]))
	}
}

func TestSuccessIsMarkedOnlyWithItsReceipt(t *testing.T) {
	t.Parallel()
	run := scenarios(t, namedGroup)
	run("a lost transaction holds back only its own aggregate", func(t *testing.T, f *fixture) {
		batch := f.complete(1, 2, 3, 4, 5)
		batch[2].Result = queue.Delivered
		batch[4].Row.Aggregate.ID = uuid.Max
		f.exec("UPDATE events.outbox SET aggregate_id = repeat('f', 32)::uuid WHERE id = 5")
		f.commitReceipts(1, 4, 5)
		expect.Items(t, "settlements", flagsOf(f.settle(batch)), "1", "2 undone", "3 undone", "4 undone", "5")
		expect.Items(t, "marked events", f.marked(), 1, 5)
		expect.Items(t, "receipts", selectAll[int64](f, "SELECT outbox_id FROM events.outbox_receipt"), 4)
		expect.Items(t, "failures", f.failures())
	})
	run("another subscriber's receipt does not count", func(t *testing.T, f *fixture) {
		batch := f.complete(1)
		f.exec("INSERT INTO events.outbox_receipt VALUES (1, 'other')")
		expect.Items(t, "settlements", flagsOf(f.settle(batch)), "1 undone")
	})
	run("a write can be repeated, although it has deleted the receipts", func(t *testing.T, f *fixture) {
		batch := f.complete(1, 2)
		f.owe(batch[1].Row)
		f.commitReceipts(1, 2)
		f.settle(batch)
		batch = append(batch, f.complete(3)...)
		f.commitReceipts(3)
		expect.Items(t, "settlements", flagsOf(f.settle(batch)), "1", "2", "3")
		expect.Items(t, "marked events", f.marked(), 1, 2, 3)
		expect.Items(t, "failures", f.failures())
	})
	run("a marked event stays owed", func(t *testing.T, f *fixture) {
		batch := f.complete(1)
		f.commitReceipts(1)
		f.settle(batch)
		f.owe(batch[0].Row)
		batch[0].Row.Marked = true
		var done []queue.Settlement
		f.FailEach(t, func() (err error) {
			done, err = f.store.Settle(t.Context(), batch)
			return err
		})
		expect.Items(t, "settlements", flagsOf(done), "1 undone")
		expect.Items(t, "failures", f.failures(), "1 waits after 3: earlier")
	})
	run("a middleware's success needs none", func(t *testing.T, f *fixture) {
		batch := f.insert(1)
		batch[0].Result = &dispatch.Outcome{Kind: dispatch.Delivered, Receipt: true, Overruled: true}
		f.settle(batch)
		expect.Items(t, "marked events", f.marked(), 1)
	})
	run("a handler that never commits it is given up", func(t *testing.T, f *fixture) {
		batch := f.complete(1)
		for range 3 { // Each outage ends the owner's session.
			batch[0].Row.Origin = new(f.origin)
			expect.Items(t, "settlements after an outage", flagsOf(f.settle(batch)), "1 undone")
		}
		expect.Items(t, "settlements without an outage", flagsOf(f.settle(batch)), "1 dead")
	})
}

func TestReceiptsCostNoQuery(t *testing.T) {
	t.Parallel()
	scenarios(t, namedGroup)("if all exist", func(t *testing.T, f *fixture) {
		batch := f.complete(1, 2)
		f.commitReceipts(1, 2)
		f.settle(batch)
		expect.Items(t, "queries", f.takeQueries(), "Settle")
	})
}

func TestRetryFromAnEarlierServerIsNotStored(t *testing.T) {
	t.Parallel()
	run := scenarios(t, namedGroup)
	run("the others are", func(t *testing.T, f *fixture) {
		batch := f.insert(1, 2, 3)
		now := pgsession.Server{
			Started:   batch[0].Row.Origin.ServerStart,
			Recovered: selectAll[string](f, "SELECT "+pgsession.RecoveredSQL)[0],
		}
		restarted := pgsession.Server{Started: now.Started.Add(-time.Hour), Recovered: now.Recovered}
		crashed := pgsession.Server{Started: now.Started, Recovered: "0/1"}
		for i, server := range []pgsession.Server{restarted, crashed, now} {
			origin := *batch[i].Row.Origin
			origin.HandlerContext = pgsession.WithServer(t.Context(), server)
			batch[i].Row.Origin = &origin
			batch[i].Result = &dispatch.Outcome{Kind: dispatch.Retry, Error: "failed"}
		}
		expect.Items(t, "settlements", flagsOf(f.settle(batch)), "1 undone", "2 undone", "3 scheduled")
		expect.Items(t, "failures", f.failures(), "3 waits after 1: failed")
	})
}
