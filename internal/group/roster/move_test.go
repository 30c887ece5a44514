package roster

import "testing"

func TestMove(t *testing.T) {
	t.Parallel()
	const before = "ledger=Paid,Refund"
	const after = "ledger=Paid refunds=Refund<ledger"
	playStories(t, []story{
		{"the taker continues where the giver has stopped", named, func(f *fixture) {
			f.deploy(before)
			f.publish("Refund Refund Refund Refund Refund Paid Paid")
			f.process("ledger", 1)
			f.commitReceipt("ledger", 2)
			f.fail("ledger", dead, 3)
			f.fail("ledger", retry, 4, 6)
			f.deploy(after, pagesOfTwo)
			f.wantUndelivered("ledger: 6=retry 7; refunds: 3=dead 4=retry 5")
			f.wantLogs("types_moved subscriber:shop/refunds from:shop/ledger types:[Refund]")
		}},
		{"a rollback and a second deploy repeat no event", named, func(f *fixture) {
			f.deploy(before)
			f.publish("Refund Refund Refund")
			f.deploy(after)
			f.process("refunds", 1)
			f.deploy(before)
			f.wantUndelivered("ledger: 2=due 3=due")
			f.process("ledger", 2)
			f.deploy(after)
			f.wantUndelivered("ledger:; refunds: 3")
		}},
		{"a retired taker that returns beside the giver skips what it has handled", named, func(f *fixture) {
			f.deploy(before)
			f.deploy(after)
			f.publish("Refund Refund")
			f.process("refunds", 1)
			f.deploy(before)
			f.deploy("ledger=Paid,Refund refunds=Refund")
			f.wantUndelivered("ledger: 2; refunds: 2")
		}},
		{"a replay moves, even to a taker that has handled its events", named, func(f *fixture) {
			f.deploy("ledger=Paid,Refund refunds=Login,Refund")
			f.publish("Refund Refund Refund")
			f.process("ledger", 1, 2, 3)
			f.process("refunds", 1, 2, 3)
			f.deploy("ledger=Paid,Refund refunds=Login")
			f.replay("ledger", 2)
			f.deploy("ledger=Paid refunds=Login,Refund<ledger")
			f.wantUndelivered("ledger:; refunds: 2=due 3=due")
		}},
		{"a renamed taker skips a waiting event that the giver has handled", named, func(f *fixture) {
			f.deploy("ledger=Paid,Refund mail=Login,Refund")
			f.deploy("ledger=Paid,Refund mail=Login")
			f.publish("Refund Refund")
			f.process("mail", 1, 2)
			f.process("ledger", 1)
			f.deploy("ledger=Paid refunds<mail=Login,Refund<ledger")
			f.wantUndelivered("ledger:; refunds: 2=due")
		}},
		{"two subscribers swap their types with the failures", named, func(f *fixture) {
			f.deploy("a=Paid b=Refund")
			f.publish("Paid Refund")
			f.fail("a", retry, 1)
			f.fail("b", dead, 2)
			f.deploy("a=Refund<b b=Paid<a")
			f.wantUndelivered("a: 2=dead; b: 1=retry")
		}},
		{"a removed giver stays registered for an event that only another giver has handled", named, func(f *fixture) {
			f.deploy("a=Refund b=Refund")
			f.publish("Refund Refund")
			f.process("a", 1)
			f.deploy("refunds=Refund<a<b")
			f.wantUndelivered("b (missing): 1=due; refunds: 2")
		}},
		{"a removed giver stays registered for a type that it has dropped before", named, func(f *fixture) {
			f.deploy(before)
			f.deploy("ledger=Refund")
			f.deploy("refunds=Refund<ledger")
			f.wantUndelivered("ledger (missing):; refunds:")
		}},
	})
}
