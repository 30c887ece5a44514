package settle

import (
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/poller/internal/queue"
)

// unclaimed inserts events of the type Paid, which this worker does not subscribe to.
func (f *fixture) unclaimed(ids ...int64) []queue.Outcome {
	batch := f.insert(ids...)
	f.exec("UPDATE events.outbox SET event_type = 'Paid'")
	for _, o := range batch {
		o.Row.EventType = "Paid"
		o.Row.Unclaimed = true
	}
	return batch
}

func TestUnclaimedEvents(t *testing.T) {
	t.Parallel()
	run := scenarios(t, namedGroup)
	run("they become dead letters wantedElsewhereTTL after their last subscriber has gone", func(t *testing.T, f *fixture) {
		batch := f.unclaimed(1, 2, 3)
		f.exec("INSERT INTO events.outbox_subscriber (name, group_name, since) VALUES ('bank/ledger', 'bank', now())")
		expect.Items(t, "settlement while another group subscribes", flagsOf(f.settle(batch[:1])), "1")
		f.exec("DELETE FROM events.outbox_subscriber WHERE group_name = 'bank'")

		time.Sleep(wantedElsewhereTTL * 3 / 5)
		f.queries = nil
		f.settle(batch[1:2])
		expect.Equal(t, "queries of a write while the answer is cached", len(f.queries), 1)

		time.Sleep(wantedElsewhereTTL * 3 / 5)
		expect.Items(t, "settlement without a subscriber", flagsOf(f.settle(batch[2:])), "3 orphaned")
		expect.Items(t, "failures", f.failures(), `3 is dead after 10: no subscriber for event type "Paid" in any group`)
		expect.Items(t, "marked events", f.marked(), 1, 2, 3)
	})
	run("they are not counted as dead if a subscriber has appeared since the cached answer", func(t *testing.T, f *fixture) {
		batch := f.unclaimed(1, 2)
		f.settle(batch[:1])
		f.exec("INSERT INTO events.outbox_subscriber (name, group_name, since) VALUES ('bank/ledger', 'bank', now())")
		f.settle(batch[1:])
		expect.Equal(t, "dead letters of the first write", f.observed[0].Dead, 1)
		expect.Equal(t, "dead letters of the second write", f.observed[1].Dead, 0)
	})
	run("they are not reported if a standby takes over just after the write", func(t *testing.T, f *fixture) {
		f.before = func(q query) error {
			if q.name == "AwaitedByDeploy" {
				f.exec("INSERT INTO events.outbox_subscriber (name, group_name, since) VALUES ('bank/ledger', 'bank', now())")
			}
			return nil
		}
		expect.Items(t, "settlement", flagsOf(f.settle(f.unclaimed(1))), "1")
	})
	run("they are reported if the standbys cannot be read", func(t *testing.T, f *fixture) {
		f.before = func(q query) error {
			if q.name == "AwaitedByDeploy" {
				return errUnavailable
			}
			return nil
		}
		expect.Items(t, "settlement", flagsOf(f.settle(f.unclaimed(1))), "1 orphaned")
	})
	run("an event of a dropped type does not become a dead letter, even after a failed write", func(t *testing.T, f *fixture) {
		batch := f.unclaimed(1)
		f.exec(`INSERT INTO events.outbox_subscriber (name, group_name, types, patterns, known_types, since)
			VALUES ('bank/ledger', 'bank', '{Placed}', '{Placed}', '{Placed,Paid}', now())`)
		f.failNext(errUnavailable)
		_, err := f.store.Settle(t.Context(), batch)
		wantError(t, err, errUnavailable)
		f.settle(batch)
		expect.Items(t, "failures", f.failures())
	})
}
