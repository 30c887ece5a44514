package roster

import "testing"

func TestRename(t *testing.T) {
	t.Parallel()
	const paused = "SELECT name FROM events.outbox_subscriber WHERE paused_at IS NOT NULL"
	playStories(t, []story{
		{"a subscriber keeps its progress, failures and pause, in a rollback too", named, func(f *fixture) {
			f.deploy("ledger=Paid")
			f.publish("Paid Paid Paid Paid")
			f.process("ledger", 1)
			f.commitReceipt("ledger", 2)
			f.fail("ledger", retry, 3)
			f.exec("INSERT INTO events.outbox_attempt VALUES (3, 'shop/ledger', now(), 1, 'refused')")
			f.exec("UPDATE events.outbox_subscriber SET paused_at = now()")
			f.deploy("books<ledger=Paid")
			f.wantUndelivered("books: 3=retry 4")
			f.wantLogs("subscriber_renamed subscriber:shop/books from:shop/ledger")
			f.wantRows(paused, "shop/books")
			f.wantRows("SELECT subscriber FROM events.outbox_attempt", "shop/books")
			f.deploy("ledger=Paid")
			f.wantUndelivered("ledger: 3=retry 4")
		}},
		{"a release with the old name reverts an operator's rename", named, func(f *fixture) {
			f.deploy("ledger=Paid")
			f.must(f.rename("ledger", "books"))
			f.wantUndelivered("books:")
			f.deploy("ledger=Paid")
			f.wantUndelivered("ledger:")
		}},
		{"events that have waited under the former name come too", named, func(f *fixture) {
			f.deploy("ledger=Paid")
			f.standBy("books<ledger=Paid,Refund")
			f.publish("Paid Refund")
			f.process("ledger", 1, 2)
			f.deploy("books<ledger=Paid,Refund")
			f.wantUndelivered("books: 2=due")
		}},
		{"events pass on from a name that only a standby has had", named, func(f *fixture) {
			f.standBy("ledger=Paid")
			f.publish("Paid")
			f.stamp(1)
			f.deploy("books<ledger=Paid")
			f.wantUndelivered("books: 1=due")
		}},
		{"a merge keeps the pause, and the events that neither name has handled", named, func(f *fixture) {
			f.deploy("ledger=Paid")
			f.publish("Paid Paid Paid Paid Refund")
			f.process("ledger", 1, 5)
			f.deploy("books=Paid<!ledger,Refund")
			f.process("books", 2)
			f.fail("books", retry, 3)
			f.exec("UPDATE events.outbox_subscriber SET paused_at = now() WHERE name = 'shop/books'")
			f.must(f.rename("ledger", "books"))
			f.wantUndelivered("books: 3=retry 4 5=due")
			f.wantRows(paused, "shop/books")
		}},
		{"a merge keeps the events that wait for the new name", named, func(f *fixture) {
			f.deploy("ledger=Paid")
			f.standBy("books=Paid<!ledger,Refund")
			f.wantLogs("subscriptions_recorded")
			f.publish("Paid Refund")
			f.process("ledger", 1, 2)
			f.deploy("books<ledger=Paid,Refund")
			f.wantUndelivered("books: 2=due")
		}},
		{"a merge across groups fences the other group before it reads any progress", named, func(f *fixture) {
			f.deployIn("crm", "ledger=Paid")
			old := f.deploy("ledger=Refund")
			var previous string
			checked := false
			f.wire.fails = func(statement string) bool {
				if previous == "EndRegistration" {
					f.wantFenced(old, true, "the merge would miss a late outcome")
					checked = true
				}
				previous = statement
				return false
			}
			f.must(f.edit(func(e Editor) error { return e.Merge(f.Context(), "crm", "crm/ledger", named, "shop/ledger") }))
			if !checked {
				f.Error("the merge has ended no registration, want those of both groups ended")
			}
		}},
		{"a merge across groups keeps the types of both", named, func(f *fixture) {
			f.deployIn("crm", "ledger=Paid")
			f.deploy("ledger=Refund")
			f.publish("Paid Refund Refund")
			f.process("ledger", 1, 2)
			f.must(f.edit(func(e Editor) error { return e.Merge(f.Context(), "crm", "crm/ledger", named, "shop/ledger") }))
			f.wantUndelivered("crm/ledger: 1 3")
		}},
		{"a merge of two missing subscribers is missing", named, func(f *fixture) {
			f.deploy("books=Paid ledger=Refund")
			f.deploy("mail=Login")
			f.publish("Paid Refund")
			f.must(f.rename("ledger", "books"))
			f.wantUndelivered("books (missing): 1 2; mail:")
		}},
		{"a merge keeps a row failure that the old name has skipped", unnamed, func(f *fixture) {
			f.deploy("books=Paid ledger=Refund")
			f.publish("Paid")
			f.process("ledger", 1)
			f.deploy("books=Paid")
			f.readRows()
			f.failRow(dead, 1)
			f.must(f.rename("ledger", "books"))
			f.wantUndelivered("books: 1=dead")
		}},
		{"a subscriber without types still reads all types after a merge", unnamed, func(f *fixture) {
			f.deploy("books=Paid")
			f.exec("INSERT INTO events.outbox_subscriber (name) VALUES ('ledger')")
			f.must(f.rename("ledger", "books"))
			f.publish("Paid Refund")
			f.wantUndelivered("books: 1 2")
		}},
	})
}
