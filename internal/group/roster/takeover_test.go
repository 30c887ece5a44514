package roster

import "testing"

func TestAddingAndDropping(t *testing.T) {
	t.Parallel()
	playStories(t, []story{
		{"an added type comes with the events that were skipped since the standby was ready", named, func(f *fixture) {
			f.deploy("ledger=Paid")
			f.publish("Refund")
			f.standBy("ledger=Paid,Refund")
			f.wantLogs("subscriptions_recorded subscriber:shop/ledger types:[Refund]")
			f.publish("Paid Paid Refund Refund Refund") // The first page has no refund.
			f.process("ledger", 1, 2, 3, 4, 5, 6)
			f.deploy("ledger=Paid,Refund", pagesOfTwo)
			f.wantUndelivered("ledger: 4=due 5=due 6=due")
			f.wantLogs("skipped_events_queued subscriber:shop/ledger events:3")
			f.wantRows("SELECT subscriber FROM events.outbox_period", "")
		}},
		{"an added subscriber gets the events that were published since the standby was ready", unnamed, func(f *fixture) {
			f.deploy("ledger=Paid")
			f.publish("Paid")
			f.stamp(1)
			f.standBy("ledger=Paid mail=Paid")
			f.publish("Paid")
			f.process("ledger", 1, 2)
			f.stamp(2)
			f.deploy("ledger=Paid mail=Paid")
			f.wantUndelivered("ledger:; mail: 2")
		}},
		{"a standby records its types only once", named, func(f *fixture) {
			f.standBy("ledger=Paid")
			f.standBy("ledger=Paid")
			f.wantNoStatement("HoldRoster", "there is nothing to write")
			f.wantLogs()
		}},
		{"a waiting event that an erasure deletes during the takeover is not reported", named, func(f *fixture) {
			f.deploy("ledger=Paid")
			f.standBy("ledger=Paid,Refund")
			f.publish("Refund")
			f.process("ledger", 1)
			f.stamp(1)
			f.wire.fails = func(statement string) bool {
				if statement == "OweSkipped" {
					f.db.Exec(f, "SET LOCAL outbox.erasing = on; DELETE FROM events.outbox")
				}
				return false
			}
			f.deploy("ledger=Paid,Refund")
			f.wantUndelivered("ledger:")
			f.wantLogs()
		}},
		{"a dropped type returns with its backlog and later events, but not with the handled ones", named, func(f *fixture) {
			f.deploy("ledger=Paid,Refund")
			f.publish("Refund Refund Refund Paid")
			f.process("ledger", 1)
			f.commitReceipt("ledger", 2)
			f.deploy("ledger=Paid")
			f.wantUndelivered("ledger: 4")
			f.wantRows("SELECT unread::text FROM events.outbox_period", "{[3,)}")
			f.publish("Refund")
			f.process("ledger", 2, 3, 4, 5)
			f.deploy("ledger=Paid,Login")
			f.wantNoStatement("SkippedEvents", "no event of these types waits")
			f.deploy("ledger=Paid,Refund")
			f.wantUndelivered("ledger: 3=due 5=due")
		}},
		{"a retry of a dropped type becomes due, and its dead letter returns with the type", named, func(f *fixture) {
			f.deploy("ledger=Paid,Refund")
			f.publish("Paid Refund Refund")
			f.fail("ledger", retry, 1, 2)
			f.fail("ledger", dead, 3)
			f.deploy("ledger=Paid")
			f.wantNoStatement("NextFailedRows", "only a row reader has row failures")
			f.wantUndelivered("ledger: 1=retry 2=due 3=dead")
			// Released workers have stored this text, so Unwanted must not be reworded.
			const stored = "the subscriber lacked this event when it stopped subscribing to the type; " +
				"the event comes when it subscribes again"
			f.exec("UPDATE events.outbox_owed SET next_retry_at = 'infinity', last_error = $1 WHERE outbox_id = 2", stored)
			f.deploy("ledger=Paid,Refund")
			f.wantUndelivered("ledger: 1=retry 2=due 3=dead")
		}},
		{"a replay keeps the events of a dropped type", named, func(f *fixture) {
			f.deploy("ledger=Paid,Refund")
			f.publish("Paid Refund")
			f.process("ledger", 1, 2)
			f.replay("ledger", 1)
			f.deploy("ledger=Paid")
			f.wantUndelivered("ledger: 1=due 2=due")
		}},
		{"a removed subscriber keeps its events until it returns", unnamed, func(f *fixture) {
			f.deploy("ledger=Paid mail=Paid")
			worker := f.worker("ledger=Paid")
			f.takeOver(worker)
			f.wantLogs("subscriber_missing subscriber:mail")
			f.takeOver(worker)
			f.wantLogs()
			f.publish("Paid")
			f.process("ledger", 1)
			f.wantUndelivered("ledger:; mail (missing): 1")
			f.deploy("ledger=Paid mail=Paid")
			f.wantUndelivered("ledger:; mail: 1")
		}},
	})
}
