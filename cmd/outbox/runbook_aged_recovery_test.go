//go:build unix

package main

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

var agedRecovery = agedDrills{
	"Restoring": func(t *testing.T, a *agedDrill) {
		a.commitPublisher()
		a.pay(500)
		a.shell(`pg_dump -Fc -Z0 -f backup.dump "$DATABASE_URL"`)
		a.db.Exec(t, "DROP TABLE events.outbox_by_day") // pg_restore cannot clean a partitioned table
		a.shell(a.quoted("recovery.md", "pg_restore --clean") + ` --if-exists -d "$DATABASE_URL" backup.dump`)
		a.shell(a.quoted("recovery.md", "outbox migrate up"))
		a.shell(a.quoted("recovery.md", "outbox protect"))
		a.expectDelivered(forEverySubscriber(isNew))
		a.expectDead(agedDeadLetters)
	},
	"A copy for testing": func(t *testing.T, a *agedDrill) {
		a.commitPublisher()
		a.fill("postgres://staging-db/billing", `"$DATABASE_URL"`)
		a.fill("billing", a.db.Name)
		a.db.Pool.Reset() // the command refuses while others are connected
		eventually(t, pgtest.EmptyDatabase(t), 0, "SELECT count(*) FROM pg_stat_activity WHERE datname = $1", a.db.Name)
		a.do("reset-copy")
		a.expectFreshStart()
	},
	"Putting an event back": drillPuttingBack,
	"Emptying the outbox": func(_ *testing.T, a *agedDrill) {
		a.psqlWhilePublishersWait("BEGIN;" + a.take("TRUNCATE") + "COMMIT;")
		a.expectFreshStart()
	},
	"Damaged schema": func(t *testing.T, a *agedDrill) {
		a.commitPublisher() // A concurrent index build waits for open transactions.
		a.db.Exec(t, "DROP INDEX events.outbox_unpublished_idx")
		a.shell(a.take("migrate status")+" || test $? = 1", "outbox_unpublished_idx")
		a.do("migrate up")
	},
	"Swapping the table": func(t *testing.T, a *agedDrill) {
		a.catchUp()
		a.psqlWhilePublishersWait(a.take("outbox_new"))
		a.shell(a.quoted("recovery.md", "outbox migrate up"))
		a.db.Exec(t, "DROP TABLE events.outbox_old")
		a.pay(10)
		a.expectDelivered(forEverySubscriber(isNew))
		a.expectDead(agedDeadLetters)
	},
	"Restoring only the table": func(t *testing.T, a *agedDrill) {
		a.commitPublisher()
		// Ten booked payments have no published_at in the backup, because search is down.
		delete(a.services.types, agedIndex)
		a.pay(10)
		a.services.drain()
		a.shell(`pg_dump -Fc -Z0 -f backup.dump "$DATABASE_URL"`)
		a.db.Exec(t, "DROP SCHEMA events CASCADE")
		a.do("migrate up")
		a.do("DELETE FROM")
		a.do("pg_restore")
		a.do("migrate up")
		a.expectException("recovery.md#restoring-only-the-table")
		a.bookedTwice = 10
		a.neverBooked = 400 // the ledger's dead letters
	},
	"The table is lost": func(_ *testing.T, a *agedDrill) {
		a.commitPublisher()
		a.do("DROP SCHEMA")
		a.do("migrate up")
		a.expectFreshStart()
	},
}

// expectFreshStart checks that the outbox is empty, and that no old progress hides new events.
func (a *agedDrill) expectFreshStart() {
	a.t.Helper()
	a.expectRows(0, "events", "TABLE events.outbox")
	a.services.start()
	a.pay(10)
	a.expectDelivered(forEverySubscriber("true"))
}

// drillPuttingBack discards most dead letters, archives ten days of events, and puts both back
// beside running workers.
func drillPuttingBack(t *testing.T, a *agedDrill) {
	a.services.start()
	a.shell("outbox dead discard 4711")
	a.do("resend")
	a.expectDelivered(eventsBySubscriber{agedAnalytics: "id = 4711"})

	fromTable := a.take("outbox_discarded") + "\n"
	fromFile := a.take(`\copy`) + "\n"
	putBack := func(script, where string) string { return strings.Replace(script, "id = 4711", where, 1) }
	script := a.take("BEGIN")
	recent := putBack(script, a.quoted("recovery.md", "kept_at > now() - interval '1 hour'"))
	payments := putBack(script, a.quoted("recovery.md", "event ->> 'event_type' = 'InvoicePaid'"))

	// The first copies include the ledger's dead letters, of which half are then booked. The other
	// half get a second copy, which lacks the dead letters of analytics.
	a.shell("outbox dead discard --subscriber billing/analytics")
	a.shell("outbox dead retry --subscriber billing/ledger --older-than 24d")
	a.expectDelivered(nil)
	a.shell("outbox dead discard --subscriber billing/ledger")
	a.shell("outbox archive --to discarded.ndjson")
	a.expectRows(agedEvents*3/4, "events after the archive", "TABLE events.outbox")
	a.expectDead(600)

	a.psql(fromTable + recent)
	a.expectDead(agedDeadLetters - 200 - 1)
	a.psql(fromFile + payments)
	a.expectRows(agedEvents/2, "payments", "SELECT FROM events.outbox WHERE event_type = 'InvoicePaid'")
	// Make the workers read the whole table, as the sweep would in time.
	a.services.stop()
	a.db.Exec(t, "UPDATE events.outbox_subscriber SET anchor_id = NULL")
	a.services.drain()
	a.expectDelivered(nil)

	a.fill("4711", "4721")
	a.do("retry")
	a.expectDelivered(eventsBySubscriber{agedAnalytics: "id = 4721"})
	a.shell("outbox dead retry --subscriber billing/ledger")
	a.expectDelivered(nil)
	a.psql(fromTable + recent) // must not revive what has been delivered since
	a.expectDead(agedDeadLetters - 400 - 2)
}
