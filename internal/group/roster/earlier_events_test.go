package roster

import (
	"testing"
	"time"
)

func TestEarlierEvents(t *testing.T) {
	t.Parallel()
	playStories(t, []story{
		{"a new subscriber gets the unpublished events, and the log says who has kept them", named, func(f *fixture) {
			f.deployIn("crm", "sync=Paid")
			f.wantLogs()
			f.publish("Paid Paid Login Paid")
			f.stamp(1)
			f.deploy("ledger=Paid")
			f.wantUndelivered("crm/sync: 1 2 4; ledger: 2 4")
			f.wantLogs("subscriber_begins_with_backlog subscriber:shop/ledger events:2 at_least:false kept_by:[crm]")
		}},
		{"Since adds the events that were published after it, by a backfill", named, func(f *fixture) {
			f.publish("Paid Paid Paid")
			f.exec("UPDATE events.outbox SET published_at = now() - interval '2 days' WHERE id = 1")
			f.stamp(2)
			f.deploy("ledger=Paid", func(r *Registrar) { r.Since = time.Now().Add(-24 * time.Hour) })
			f.wantUndelivered("ledger (backfill): 2 3")
		}},
		{"a standby's subscriber gets what was unpublished when the standby was ready", named, func(f *fixture) {
			f.publish("Paid Paid")
			f.stamp(1)
			f.standBy("ledger=Paid")
			f.publish("Paid")
			f.stamp(2, 3)
			f.deploy("ledger=Paid")
			f.wantUndelivered("ledger: 2 3")
			f.wantLogs("subscriber_begins_with_backlog events:1")
		}},
		{"BeginNow skips only the events from before the first replica was ready", named, func(f *fixture) {
			f.publish("Paid Paid Paid")
			f.standBy("ledger=Paid")
			f.publish("Paid")
			f.deploy("ledger=Paid", beginNow, pagesOfTwo)
			f.wantUndelivered("ledger: 4")
			f.wantLogs()
		}},
		{"a subscriber that a failover has lost keeps its start, and skips nothing again", named, func(f *fixture) {
			f.publish("Paid")
			f.stamp(1)
			worker := f.worker("ledger=Paid", beginNow)
			f.takeOver(worker)
			f.exec("DELETE FROM events.outbox_subscriber")
			f.publish("Paid Paid")
			f.stamp(2)
			f.takeOver(worker)
			f.wantUndelivered("ledger (backfill): 2 3")
		}},
		{"a new subscriber skips what the service's own poller has given up", named, func(f *fixture) {
			f.addOwnPoller()
			f.publish("Paid Paid")
			f.exec("UPDATE events.outbox SET retry_count = 10 WHERE id = 1")
			f.deploy("ledger=Paid")
			f.wantUndelivered("own-poller: 1=row-failure 2; ledger: 2")
			f.deploy("books<ledger=Paid")
			f.wantNoStatement("EndPollersAttempts", "a renamed subscriber is not new")
		}},
		{"an added type claims its events that had no subscriber, page by page", named, func(f *fixture) {
			f.deploy("ledger=Paid")
			f.publish("Login Login Refund Refund Refund")
			f.process("ledger", 1, 2, 3, 4, 5)
			f.fail("", dead, 1, 2, 3, 4, 5)
			f.deploy("ledger=Paid,Refund", pagesOfTwo)
			f.wantUndelivered("ledger: 3=due 4=due 5=due")
			f.wantLogs("events_claimed events:2", "events_claimed events:1")
			f.wantRows("SELECT outbox_id::text FROM events.outbox_owed WHERE subscriber = '' ORDER BY 1", "1; 2")
			f.deploy("ledger=Paid,Refund")
			f.wantNoStatement("NextOwed", "a restart only samples the unclaimed events")
		}},
		{"a restart claims an event that an old replica has given up late", named, func(f *fixture) {
			f.deploy("ledger=Paid")
			f.publish("Login") // Only a race gets a wanted type past the trigger.
			f.fail("", dead, 1)
			f.exec("UPDATE events.outbox SET event_type = 'Paid'")
			f.deploy("ledger=Paid")
			f.wantUndelivered("ledger: 1=due")
		}},
		{"an event that another replica has just claimed is not reported", named, func(f *fixture) {
			f.publish("Paid")
			f.stamp(1)
			f.fail("", dead, 1)
			f.wire.fails = func(statement string) bool {
				if statement == "ClaimOwed" {
					f.db.Exec(f, "UPDATE events.outbox_owed SET subscriber = 'shop/ledger', next_retry_at = now()")
				}
				return false
			}
			f.deploy("ledger=Paid")
			f.wantUndelivered("ledger: 1=due")
			f.wantLogs()
		}},
	})
}
