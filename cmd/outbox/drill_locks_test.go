//go:build unix

package main

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/tempdb/temppg"
)

func TestDrillLockedTable(t *testing.T) {
	tier.In(t, tier.Slow, tier.Race)
	t.Parallel()
	for name, tt := range map[string]struct {
		sql, table string
		args       []string
	}{
		"migration":     {sql: "ALTER TABLE events.outbox ADD tenant text", table: "events.outbox"},
		"only writes":   {sql: "CREATE INDEX ON events.outbox (event_type)", table: "events.outbox"},
		"index":         {sql: "REINDEX INDEX events.outbox_dead_idx", table: "events.outbox", args: []string{"--pooled"}},
		"another table": {sql: "LOCK events.outbox_owed", table: "events.outbox_owed", args: []string{"--group", "shop"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := startDrill(t, tt.args...)
			holder := d.session("<b>deploy", "BEGIN; "+tt.sql).PgConn().PID()
			cause := []string{fmt.Sprintf("%s is locked by session %d", tt.table, holder), "<b>deploy", "idle in transaction"}
			v := d.observe(expectedTexts{all: cause, ready: append(slices.Clone(cause), "!not ready")})

			d.follow(d.remedies(v, status.ProblemLocked)[0].Command)
			d.ended("is locked by")
			d.publish(1)
			d.delivered("1")
			d.keptItsSession()
		})
	}
}

// A migration that is only waiting for its lock also blocks all other sessions.
func TestDrillLockQueue(t *testing.T) {
	t.Parallel()
	d := startDrill(t)
	report := d.session("report", "BEGIN; SELECT count(*) FROM events.outbox")
	deploy := d.session("deploy", "SELECT")
	cause := []string{
		fmt.Sprintf("queue behind session %d (deploy", deploy.PgConn().PID()),
		fmt.Sprintf("waits for session %d (report", report.PgConn().PID()),
	}
	var migration sync.WaitGroup
	migration.Go(func() { _, _ = deploy.Exec(t.Context(), "ALTER TABLE events.outbox ADD tenant text") })
	t.Cleanup(migration.Wait) // The test's context ends first.
	v := d.observe(expectedTexts{all: cause, ready: cause})

	d.follow(d.remedies(v, status.ProblemLocked)[0].Command)
	d.ended("is locked by")
	if _, err := report.Exec(t.Context(), "COMMIT"); err != nil {
		t.Errorf("the report was disturbed: %v", err)
	}
	d.publish(1)
	d.delivered("1")
	d.keptItsSession()
}

func TestDrillLockOfPreparedTransaction(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	server := pgtest.Cluster(t, func(o *temppg.Options) { o.Settings = map[string]string{"max_prepared_transactions": "2"} })
	d := newDrill(t, pgtest.DatabaseOn(t, server))
	d.startWorker(d.db)
	d.addBystanders()
	d.session("coordinator", "BEGIN; PREPARE TRANSACTION 'other'; BEGIN; LOCK events.outbox IN SHARE MODE; PREPARE TRANSACTION 'it''s'")
	cause := []string{"events.outbox is locked by prepared transaction 'it''s'"}
	v := d.observe(expectedTexts{all: cause, ready: cause})

	d.follow(d.remedies(v, status.ProblemLocked)[0].Command)
	d.ended("is locked by")
	d.db.Exec(t, "COMMIT PREPARED 'other'")
}

func TestDrillLockedEvent(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	d := startDrill(t)
	d.stopWorker()
	d.publishLate(1)
	holder := d.session("psql", "BEGIN; SELECT FROM events.outbox WHERE id = 4712 FOR UPDATE").PgConn().PID()
	d.startWorker(d.db)
	cause := []string{fmt.Sprintf("Event 4712 is locked by session %d", holder), "!is stuck", "!is behind"}
	v := d.observe(expectedTexts{all: cause})

	d.follow(d.remedies(v, status.ProblemLocked)[0].Command)
	d.ended("is locked by")
	d.delivered("1")
	d.keptItsSession()
}

// A viewer cannot see the activity of other roles, but every page must still name the lock holder.
func TestLockIsNamedEverywhere(t *testing.T) {
	t.Parallel()
	d := newDrill(t, pgtest.Database(t))
	d.publish(1)
	role, viewer := d.db.AsRole(t)
	d.db.Exec(t, grantsOf(t, "viewer", role))
	d.url = viewer.URL
	holder := d.session("deploy", "BEGIN; LOCK events.outbox")
	cause := fmt.Sprintf("The holder is session %d (deploy, user ", holder.PgConn().PID())

	list := start(t, viewer, strings.NewReader(""), "events", "list")
	var asking sync.WaitGroup
	for _, path := range []string{"/", "/events", "/event?id=4711"} {
		asking.Go(func() {
			text, err := d.page(path)
			if err != nil || !strings.Contains(text, cause) {
				t.Errorf("%s: %v, %s", path, err, text)
			}
		})
	}
	for _, line := range []string{"status", "status -o json", "group list", "doctor"} {
		asking.Go(func() {
			o := advises(t, viewer, line, cause, "!PENDING", `!"pending"`)
			if o.code != cli.ExitFailure {
				t.Errorf("%s: exit code %d", line, o.code)
			}
		})
	}
	asking.Wait()

	list.stderr.waitFor(t, contains(cause)) // A list waits for the lock, and says so.
	if _, err := holder.Exec(t.Context(), "ROLLBACK"); err != nil {
		t.Fatal(err)
	}
	if code := list.ends(t); code != cli.ExitOK || !strings.Contains(list.stdout.String(), "4711") {
		t.Errorf("exit code %d: %s%s", code, list.stdout, list.stderr)
	}
}
