//go:build unix

package main

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox"
	statuscmd "github.com/outbox/outbox/cmd/outbox/internal/status"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/status"
)

var errTimedOut = errors.New("the report has timed out")

var agedOperations = agedDrills{
	"Operations": func(t *testing.T, a *agedDrill) {
		a.services.start()
		a.asOperator()
		var report struct{ Problems []statuscmd.ProblemJSON }
		a.readJSON(a.take("status"), &report)
		if len(report.Problems) == 0 || slices.ContainsFunc(report.Problems, func(p statuscmd.ProblemJSON) bool { return p.Kind != status.ProblemDead }) {
			t.Errorf("got the problems %+v, want only the dead letters", report.Problems)
		}
		a.shell(a.take("doctor")+" || test $? = 1", "dead letters")

		a.services.fail(agedAnalytics, isNew, outbox.Undeliverable(errTimedOut))
		tail := a.leaveRunning("tail")
		pgtest.Eventually(t, func() error { // tail does not say when it has begun
			a.pay(1)
			if !strings.Contains(tail.String(), errTimedOut.Error()) {
				return fmt.Errorf("tail shows no new failure: %s", tail)
			}
			return nil
		})
	},
	"Backlog grows": func(_ *testing.T, a *agedDrill) {
		a.pay(1000)
		a.asOperator()
		a.expectListed(a.take("list"), firstNewEvent)
		a.expectDelivered(forEverySubscriber(isNew))
	},
	"A group is down": func(t *testing.T, a *agedDrill) {
		delete(a.services.types, agedIndex)
		a.services.start()
		a.pay(500)
		a.asOperator()
		var list struct{ Groups []statuscmd.GroupJSON }
		a.readJSON(a.take("list"), &list)
		if !slices.ContainsFunc(list.Groups, func(g statuscmd.GroupJSON) bool { return g.Name == "search" && g.Lacks == 500 && g.Dead == 600 }) {
			t.Errorf("got %+v, want search with a lag of 500, and 600 dead letters", list.Groups)
		}
		a.do("forget")
		a.expectDelivered(forEverySubscriber(isNew))
		a.expectDead(agedDeadLetters - 600)
	},
	"A subscriber is missing": func(_ *testing.T, a *agedDrill) {
		a.pay(500)
		a.asOperator()
		a.do("rename")
		a.do("forget")
		delete(a.services.types, agedAnalytics)
		delete(a.services.types, agedReceipts)
		a.services.types["billing/reports"] = "*"
		a.expectDelivered(eventsBySubscriber{"billing/reports": isNew, agedIndex: isNew})
		a.expectRows(4000, "renamed dead letters", "SELECT FROM events.outbox_failures WHERE subscriber = 'billing/reports'")
	},
	// The misspelt subscriber has skipped the events between three days and two hours ago.
	"A subscription was misspelt": func(_ *testing.T, a *agedDrill) {
		const reports = "billing/reports"
		a.fill(agedAnalytics, reports)
		a.services.types[reports] = "InvoicePayed"
		a.services.start()
		a.services.stop()
		a.services.types[reports] = "InvoicePaid"
		a.services.start()
		a.asOperator()
		a.do("resend")
		a.expectDelivered(eventsBySubscriber{reports: "event_type = 'InvoicePaid' AND now() - occurred_at BETWEEN '2 hours' AND '72 hours'"})
	},
	"Events wait for a new version": func(t *testing.T, a *agedDrill) {
		a.services.start()
		canary := startWorker(t, a.db, "--group", "billing", "--sink", "canary=discard",
			"--sink-unrelated-subscriber", "canary=analytics", "--sink-unrelated-subscriber", "canary=ledger", "--sink-unrelated-subscriber", "canary=receipts")
		eventually(t, a.db, 1, "SELECT count(*) FROM events.outbox_period")
		canary.stop()
		canary.ends(t)
		a.pay(500)
		a.expectDelivered(forEverySubscriber(isNew))
		a.asOperator()
		a.do("forget-standby")
		a.expectRows(0, "waits", "TABLE events.outbox_period")
		a.expectDead(agedDeadLetters)
	},
	"One aggregate is stuck": func(_ *testing.T, a *agedDrill) {
		a.blockAnalytics()
		a.fill("4711", fmt.Sprint(firstNewEvent))
		a.asOperator()
		a.expectListed(a.take("list"), firstNewEvent)
		a.do("show", errTimedOut.Error())
		a.do("pass")
		a.expectDelivered(eventsBySubscriber{agedAnalytics: isNew + " AND NOT " + isFirstNew, agedReceipts: isNew, agedIndex: isNew})
		a.do("retry")
		a.expectDelivered(eventsBySubscriber{agedAnalytics: isFirstNew})
	},
	"The service crashes at each start": func(t *testing.T, a *agedDrill) {
		a.pay(500)
		a.fill("4711", fmt.Sprint(firstNewEvent))
		a.fill("billing/mail", agedReceipts)
		a.asOperator()
		a.do("pass")
		a.expectDelivered(eventsBySubscriber{agedReceipts: isNew + " AND NOT " + isFirstNew, agedAnalytics: isNew, agedIndex: isNew})
		a.do("retry")
		a.expectDelivered(eventsBySubscriber{agedReceipts: isFirstNew})
		resend := a.quoted("operations.md", "outbox events resend 4711 --subscriber billing/mail")
		a.shell(strings.Replace(resend, "billing/mail", agedReceipts, 1))
		a.expectDelivered(eventsBySubscriber{agedReceipts: "id = 4711"})

		a.services.stop()
		a.pay(500)
		a.db.Exec(t, "SELECT events.publish('order', 42, 'Scanned', to_jsonb(repeat('x', 100000)))")
		a.psql(a.take("octet_length"), "Scanned")
	},
	"A subscriber is behind": func(_ *testing.T, a *agedDrill) {
		a.blockAnalytics()
		a.asOperator()
		a.expectListed(a.take("list"), firstNewEvent)
		a.do("retry")
		a.expectDelivered(forEverySubscriber(isNew))
		a.do("pause")
		a.do("resume")
		a.expectDelivered(nil)
		a.expectDead(agedDeadLetters)
	},
	"Resend and replay": func(_ *testing.T, a *agedDrill) {
		a.services.start()
		a.asOperator()
		a.fill("4711", "4713") // a delivered event
		a.do("resend")
		a.expectDelivered(eventsBySubscriber{agedAnalytics: "id = 4713"})
		a.do("replay")
		a.expectDelivered(eventsBySubscriber{agedAnalytics: "now() - occurred_at < '7 days'"})
		a.expectDead(agedDeadLetters)
	},
	"Rebuild a read model": func(t *testing.T, a *agedDrill) {
		a.db.Exec(t, "CREATE TABLE totals ()")
		a.services.start()
		a.fill("billing/totals", agedAnalytics)
		a.fill("2000-01-01", "7d")
		for _, step := range []string{"pause", "replay", "TRUNCATE", "resume"} {
			a.do(step)
		}
		a.expectDelivered(eventsBySubscriber{agedAnalytics: "now() - occurred_at < '7 days'"})
		a.expectDead(agedDeadLetters)
	},
	"Withdraw events": drillWithdrawal,
	"End a replay":    drillEndOfReplay,
	"A receiver refuses everything": func(_ *testing.T, a *agedDrill) {
		a.blockAnalytics()
		a.asOperator()
		a.expectListed(a.take("list"), firstNewEvent)
		a.do("retry")
		a.expectDelivered(forEverySubscriber(isNew))
		a.expectDead(agedDeadLetters)
	},
	"A receiver asks for a pause": func(t *testing.T, a *agedDrill) {
		a.services.fail(agedAnalytics, isFirstNew, outbox.Throttled(time.Hour, errTimedOut))
		a.services.start()
		a.pay(500)
		eventually(t, a.db, 1, "SELECT count(*) FROM events.outbox_replica WHERE report ? 'pauses'")
		a.services.fail(agedAnalytics, isFirstNew, nil)
		a.asOperator()
		a.do("resume")
		a.expectDelivered(forEverySubscriber(isNew))
		a.expectDead(agedDeadLetters)
	},
	"Dead letters": func(t *testing.T, a *agedDrill) {
		a.services.start()
		a.asOperator()
		a.expectListed(commandOfAlert(t, "OutboxDeadLetters"), newestDeadLetter)
		a.expectListed(a.take("list"), newestDeadLetter)
		a.do("show", sampleMessage)
		a.do("--wait")
		a.expectDelivered(eventsBySubscriber{agedAnalytics: "id = 4711"})
		a.do("--error-contains") // The other subscribers' dead letters have other causes.
		a.expectDelivered(eventsBySubscriber{agedAnalytics: deadForAnalytics + " AND id <> 4711"})
		a.expectDead(agedDeadLetters - 4000)
	},
	"Discard a dead letter": func(_ *testing.T, a *agedDrill) {
		a.services.start()
		a.asOperator()
		a.do("discard")
		a.expectDelivered(nil)
		a.expectDead(agedDeadLetters - 1)
	},
	"Query failures in SQL": func(_ *testing.T, a *agedDrill) {
		a.asOperator()
		a.psql(a.take("outbox_failures"), fmt.Sprintf("(%d rows)", agedDeadLetters))
	},
	"Scheduled events are overdue": func(t *testing.T, a *agedDrill) {
		a.db.Exec(t, `SELECT events.schedule('remind-' || i, now() + interval '1 day', 'order', i, 'PaymentDue', '{}')
			FROM generate_series(1, 5000) i;
			UPDATE events.outbox_scheduled SET due_at = now() - interval '1 hour' WHERE key = 'remind-4711'`)
		a.asOperator()
		a.do("list", "remind-4711")
	},
	"Ids above the sequence": func(t *testing.T, a *agedDrill) {
		a.commitPublisher() // Publishers fail during this incident.
		a.db.Exec(t, "SELECT setval('events.outbox_id_seq', 4710)")
		a.do("migrate up")
		a.pay(10)
		a.expectDelivered(forEverySubscriber(isNew))
	},
	"Misspelt envelopes": func(t *testing.T, a *agedDrill) {
		a.db.Exec(t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
			SELECT 'order', events.aggregate_id('order', 42), 'InvoicePaid', jsonb_build_object('version', 1, 'dtaa', nextval('numbers'))
			FROM generate_series(1, 500)`)
		a.services.start()
		a.awaitRetry()
		a.psql(a.take("UPDATE"), "UPDATE 500")
		a.shell(a.quoted("operations.md", "outbox events retry --state retrying --type InvoicePaid"))
		a.expectDelivered(forEverySubscriber(isNew))
		a.expectDead(agedDeadLetters)
	},
}

// blockAnalytics lets analytics fail the first of 500 new events of order/42, and fixes the cause.
func (a *agedDrill) blockAnalytics() {
	a.t.Helper()
	a.services.fail(agedAnalytics, isFirstNew, errTimedOut)
	a.services.start()
	a.pay(500)
	a.awaitRetry()
	a.services.fail(agedAnalytics, isFirstNew, nil)
}

// awaitRetry waits until one delivery has used an attempt, and waits for the next.
func (a *agedDrill) awaitRetry() {
	a.t.Helper()
	eventually(a.t, a.db, 1, "SELECT count(*) FROM events.outbox_owed WHERE retry_count > 0 AND next_retry_at < 'infinity'")
}

// commandOfAlert returns the command at the end of an alert's description.
func commandOfAlert(t *testing.T, name string) string {
	t.Helper()
	found := regexp.MustCompile(`(?s)alert: ` + name + `\n.*?Run: ([^"]+)`).FindStringSubmatch(manualPage(t, "deploy/prometheus/alerts.yaml"))
	if found == nil {
		t.Fatalf("there is no alert %s with a command", name)
	}
	return found[1]
}
