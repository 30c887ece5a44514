package main

import (
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestScheduled(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	advises(t, db, "scheduled list -o json", `"events": []`).succeeds(t)
	execSQL(t, db, `ALTER TABLE events.outbox ADD CONSTRAINT picky CHECK (event_type <> 'Odd');
		SELECT events.schedule('remind/17', '2999-01-01Z', 'order', 17, 'Remind'),
		       events.schedule('odd', now() - interval '2 hours', 'order', 18, 'Odd'),
		       events.schedule('late', now() - interval '1 hour', 'order', 19, 'Late')`)
	advises(t, db, "scheduled list --key-prefix remind/", "remind/17 2999-01-01T00:00:00Z waiting Remind order/17", "!late")
	advises(t, db, "scheduled list --limit 1", "odd", "there are more", "!late")
	advises(t, db, "scheduled list --overdue", "odd", "late", "!remind")
	advises(t, db, "status", "2 scheduled events overdue", "3 events scheduled", "outbox scheduled list --overdue")

	startWorker(t, db, "--sink", "stdout").stdout.waitFor(t, contains("Late"))
	advises(t, db, "status", "1 scheduled event overdue", `"picky"`, "!Healthy")
	advises(t, db, "status -o json", `"scheduled": 2,`, `"scheduled_overdue": 1,`)
	advises(t, db, "scheduled list --overdue", `"picky"`, "!remind")

	advises(t, db, "scheduled cancel odd late --yes").fails(t, cli.ExitFailure, "cancelled 1 event; unknown, or published already: late")
	advises(t, db, "status", "Healthy", "1 event scheduled")
	advises(t, db, "scheduled cancel remind/17 remind/17 --yes", "cancelled 1 event").succeeds(t)
	advises(t, db, "scheduled cancel").fails(t, cli.ExitUsage, "KEY")
	advises(t, db, "scheduled cancel ''").fails(t, cli.ExitUsage, "is empty")
	advises(t, db, "scheduled list --limit 0").fails(t, cli.ExitUsage, "--limit")
}

// A script from before schema 17 grants nothing on the table.
func TestRoleWithoutGrantOnScheduled(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	role, as := db.AsWorker(t)
	execSQL(t, db, "SELECT events.schedule('k', now(), 'order', 1, 'Remind'); REVOKE ALL ON events.outbox_scheduled FROM "+role)
	startWorker(t, as, "--sink", "stdout").stdout.waitFor(t, contains("Remind"))
	advises(t, as, "status", "cannot read events.outbox_scheduled").succeeds(t)
}
