//go:build unix

package main

import (
	"regexp"
	"testing"
)

// drillWithdrawal withdraws 50,000 mistaken events from two groups, and gets them back. They share
// their aggregates with 5,000 payments.
func drillWithdrawal(t *testing.T, a *agedDrill) {
	const (
		mistakes  = 50000
		isMistake = "event_type = 'ReminderDue'"
	)
	isGood := isNew + " AND NOT " + isMistake
	a.db.Exec(t, `SELECT events.publish('order', 42 + i % 1000,
			CASE i % 11 WHEN 0 THEN 'InvoicePaid' ELSE 'ReminderDue' END, to_jsonb(nextval('numbers')))
		FROM generate_series(1, $1::int) i`, mistakes*11/10)
	a.asOperator()

	a.do("--dry-run", agedAnalytics+": 50,000 events", agedIndex+": 50,000 events")
	action := printedAction(t, a.shell(a.take("pass"), "made 100,000 dead letters"))
	a.services.start()
	a.pay(10)
	a.expectDelivered(forEverySubscriber(isGood))
	a.expectDead(agedDeadLetters + 2*mistakes)

	a.fill("--action ID", action)
	a.do("retry")
	a.expectDelivered(eventsBySubscriber{agedAnalytics: isMistake, agedIndex: isMistake})
	a.do("discard", "no events match")
	a.do("resend", "no events match")
	a.expectDead(agedDeadLetters)
}

// drillEndOfReplay ends a mistaken replay of all events to the ledger.
func drillEndOfReplay(_ *testing.T, a *agedDrill) {
	a.asOperator()
	a.shell("outbox subscriber replay " + agedLedger + " --since 41d")
	a.pay(10) // These wait behind the replay of order/42, and must not end with it.
	a.fill(agedAnalytics, agedLedger)
	a.do("pass", "out of a replay or resend")
	a.services.start()
	a.expectDelivered(forEverySubscriber("id > (SELECT max(id) - 10 FROM events.outbox)"))
	a.expectDead(agedDeadLetters)
}

var actionFlag = regexp.MustCompile(`--action [0-9a-f-]{36}`)

// printedAction returns the flag that selects the dead letters of a withdrawal, from its output.
func printedAction(t *testing.T, output string) string {
	t.Helper()
	flag := actionFlag.FindString(output)
	if flag == "" {
		t.Fatalf("the withdrawal has printed no id:\n%s", output)
	}
	return flag
}
