//go:build unix

package main

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/outbox/outbox"
)

const adoptInPlace = "Adopt the table in place"

// movingInPlace lists the sections that continue [adoptInPlace]. They share one drill.
var movingInPlace = []string{
	"1. Migrate", "2. Run a pilot", "3. Cut over", "4. Retire the poller", "Your old dead letters", "Go back to the poller",
}

var agedAdoption = agedDrills{
	"Forward the events": drillForwarding,
	adoptInPlace:         drillMovingInPlace,
}

const (
	// replayReceipts leaves a replay unfinished, if no worker runs. It asks for replayedReceipts.
	replayReceipts   = "outbox subscriber replay billing/receipts --since 7d"
	replayedReceipts = "event_type = 'InvoicePaid' AND now() - occurred_at < '7 days'"
)

// drillForwarding treats the history as forwarded from a table of the same size.
func drillForwarding(t *testing.T, a *agedDrill) {
	const insert = `INSERT INTO legacy.outbox (id, aggregate_type, aggregate_id, event_type, payload, created_at)
		SELECT n, 'order', n % 100, 'InvoicePaid', to_jsonb(n), now()
		FROM (SELECT nextval('numbers') AS n FROM generate_series(1, 1000)) payments`
	a.db.Exec(t, `CREATE SCHEMA legacy;
		CREATE TABLE legacy.outbox AS
		SELECT id, aggregate_type, aggregate_id::text, event_type, payload -> 'data' AS payload,
			occurred_at AS created_at, published_at AS processed_at
		FROM events.outbox;
		ALTER TABLE legacy.outbox ADD PRIMARY KEY (id);
		ANALYZE legacy.outbox;`+insert)
	a.services.start()
	a.psqlWhilePublishersWait(a.take("CREATE TRIGGER"))
	a.db.Exec(t, insert)
	a.expectRows(2000, "forwarded events", "SELECT FROM events.outbox WHERE "+isNew)
	a.expectDelivered(forEverySubscriber(isNew))

	a.services.stop()
	a.shell(replayReceipts)
	a.db.Exec(t, insert)
	a.psqlWhilePublishersWait(a.take("DROP FUNCTION"))
	a.expectSameRows("rows of the poller", "SELECT payload FROM legacy.outbox WHERE processed_at IS NULL",
		fmt.Sprintf("SELECT payload -> 'data' FROM events.outbox WHERE %s OR %s OR %s",
			deadForAnalytics, deadForIndex, replayedReceipts))
	a.expectException("adopting.md#stop-forwarding")
}

// drillMovingInPlace adopts the history, and goes back to the poller with thousands of failures.
func drillMovingInPlace(t *testing.T, a *agedDrill) {
	const oldDeadLetters = 4600 // the events that are dead for some subscriber
	a.commitPublisher()         // A concurrent index build waits for open transactions.
	a.leaveHistoryToPoller()

	a.shell("mkdir -p db/migrations")
	a.do("migrate sql")
	a.gooseUp("db/migrations")
	a.psql(a.take("own-poller"), "INSERT 0 0")
	a.expectDead(oldDeadLetters)
	a.beginPublisher()

	pilot := newEndpoint(t, http.StatusOK)
	a.fill("$DIRECT_URL", "$DATABASE_URL")
	a.fill("$WEBHOOK_URL", pilot.url)
	a.shell(a.take("--group pilot") + " --once")
	a.expectRows(len(strings.Fields(pilot.taken.String())), "events in the pilot's hour",
		"SELECT FROM events.outbox WHERE now() - published_at < '1 hour'")
	awaitNoWorker(t, a.db)
	a.do("forget pilot")

	a.services.start()
	a.services.stop()
	a.do("forget billing")
	a.pay(500)
	a.services.start()
	a.do("forget own-poller")
	a.expectDelivered(forEverySubscriber(isNew))
	a.expectDead(oldDeadLetters)

	a.shell("ID=4711; " + a.take("retry"))
	a.expectDelivered(forEverySubscriber("id = 4711"))
	a.shell("ID=4721; " + a.take("discard"))
	a.expectDead(oldDeadLetters - 2)
	putBack := printedSteps(t, "docs/recovery.md")["Putting an event back"]
	fromTable := putBack[1]
	script := putBack[3]
	a.psql(fromTable + strings.Replace(script, "4711", "4721", 1))
	a.expectDead(oldDeadLetters - 1)
	a.shell("outbox dead retry 4721")
	a.expectDelivered(forEverySubscriber("id = 4721"))

	a.services.fail(agedAnalytics, isNew, outbox.Undeliverable(errors.New("a bug")))
	a.db.Exec(t, "SELECT events.publish('order', i, 'OrderShipped', '0') FROM generate_series(1, 5000) i")
	a.checkLedger()
	a.services.stop()
	a.shell(replayReceipts)
	a.db.Exec(t, "CREATE TABLE replayed AS SELECT id FROM events.outbox WHERE published_at IS NOT NULL AND "+replayedReceipts)
	a.psql(a.take("own-poller"), "INSERT 0 1")
	a.psqlWhilePublishersWait(manualPage(t, "examples/adopting/db/hand_back.sql"))
	a.do("forget billing")
	a.expectDead(oldDeadLetters - 2 + 5000)
	const fetchedByPoller = "published_at IS NULL AND retry_count < 10"
	a.expectSameRows("events of the poller", "SELECT id FROM events.outbox WHERE "+fetchedByPoller, "TABLE replayed")
	a.expectException("adopting.md#go-back-to-the-poller")

	// The poller's handlers are idempotent, as the page requires.
	a.db.Exec(t, `WITH handled AS (UPDATE events.outbox SET published_at = now() WHERE `+fetchedByPoller+` RETURNING payload)
		INSERT INTO ledger SELECT (payload -> 'data')::bigint FROM handled EXCEPT TABLE ledger`)
}

// leaveHistoryToPoller replaces Outbox's schema with the example's own table, which gets the same
// events. Its poller has given up on the dead letters, and has not booked them.
func (a *agedDrill) leaveHistoryToPoller() {
	a.t.Helper()
	create, _, _ := strings.Cut(manualPage(a.t, "examples/adopting/db/migrations/00001_events.sql"), "-- +goose Down")
	a.db.Exec(a.t, `CREATE TABLE history AS TABLE events.outbox;
		UPDATE history h SET published_at = NULL, retry_count = 10, last_error = f.last_error
		FROM events.outbox_failures f WHERE f.id = h.id;
		DELETE FROM ledger USING events.outbox_owed WHERE payment = outbox_id;
		DROP SCHEMA events CASCADE;`+create+`
		INSERT INTO events.outbox TABLE history ORDER BY id;
		SELECT setval('events.outbox_id_seq', max(id)) FROM history;
		ANALYZE events.outbox`)
}

func (a *agedDrill) expectSameRows(what, got, want string) {
	a.t.Helper()
	a.expectRows(0, "missing "+what, want+" EXCEPT "+got)
	a.expectRows(0, "surplus "+what, got+" EXCEPT "+want)
}
