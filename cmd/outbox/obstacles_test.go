package main

import (
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/doctor"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// doctorRemedy returns doctor's remedy for the problem whose text contains the given words.
func doctorRemedy(t *testing.T, db *pgtest.DB, words string) string {
	t.Helper()
	wrong := doctorFindings(t, outboxOn(t, db, "doctor", "-o", "json"))
	i := slices.IndexFunc(wrong, func(f doctor.Finding) bool {
		return f.Result == doctor.ResultProblem && strings.Contains(f.Text, words)
	})
	if i < 0 {
		t.Fatalf("doctor does not say %q: %+v", words, wrong)
	}
	return wrong[i].Do
}

func TestRowSecurity(t *testing.T) {
	t.Parallel()
	_, db := pgtest.Database(t).AsWorker(t)
	insert(t, db, 1)
	for _, table := range []string{"events.outbox", "events.outbox_meta", "events.outbox_owed"} {
		db.Exec(t, "ALTER TABLE "+table+" ENABLE ROW LEVEL SECURITY")
		cause := "row-level security keeps all rows of " + table + " "
		outboxOn(t, db, "run", "--sink", "discard").fails(t, cli.ExitFailure, cause)
		outboxOn(t, db, "run", "--sink", "discard", "--dry-run").fails(t, cli.ExitFailure, cause)
		if o := outboxOn(t, db, "status"); !strings.Contains(o.stdout, "Row-level") {
			t.Errorf("status: %+v", o)
		}
		db.Exec(t, "CREATE POLICY tenant ON "+table+" USING (current_setting('app.tenant', true) IS NULL)")
		outboxOn(t, db, "run", "--sink", "discard").fails(t, cli.ExitFailure, "can keep some rows of "+table+" ", "CREATE POLICY")
		db.Exec(t, doctorRemedy(t, db, "row-level security can keep some rows of "+table+" "))
	}
	w := startWorker(t, db, "--sink", "stdout")
	w.stdout.waitFor(t, lines(1))
	if strings.Contains(w.stderr.String(), "row_security") {
		t.Error(w.stderr)
	}
}

func TestSettingsThatHinder(t *testing.T) {
	t.Parallel()
	role, db := pgtest.Database(t).AsWorker(t)
	for name, value := range map[string]string{"track_activities": "off", "default_transaction_read_only": "on"} {
		db.Exec(t, "ALTER ROLE "+role+" SET "+name+" = "+value)
		if o := outboxOn(t, db, "run", "--sink", "discard", "--dry-run"); !strings.Contains(o.stderr, name) {
			t.Errorf("%s: %+v", name, o)
		}
		db.Exec(t, doctorRemedy(t, db, name))
		outboxOn(t, db, "run", "--sink", "discard", "--dry-run").succeeds(t)
	}
}

// A viewer is often read-only on purpose. Changing its role would not help a worker.
func TestSettingsOfAnotherRole(t *testing.T) {
	t.Parallel()
	role, db := pgtest.Database(t).AsRole(t)
	db.Exec(t, "GRANT pg_read_all_data TO "+role)
	for name, value := range map[string]string{"track_activities": "off", "default_transaction_read_only": "on"} {
		db.Exec(t, "ALTER ROLE "+role+" SET "+name+" = "+value)
		wrong := doctorFindings(t, outboxOn(t, db, "doctor", "-o", "json"))
		i := slices.IndexFunc(wrong, func(f doctor.Finding) bool { return strings.Contains(f.Text, name) })
		if i < 0 || wrong[i].Result != doctor.ResultUnknown || wrong[i].Do != "" {
			t.Errorf("%s: %+v", name, wrong)
		}
	}
}

func TestTriggersOff(t *testing.T) {
	t.Parallel()
	_, db := pgtest.Database(t).AsWorker(t)
	db.SetDefaults(t, "session_replication_role = replica")
	outboxOn(t, db, "run", "--sink", "discard").fails(t, cli.ExitFailure, "SET session_replication_role = origin")
	db.Exec(t, doctorRemedy(t, db, "session_replication_role"))
	if o := outboxOn(t, db, "doctor"); !strings.Contains(o.stdout, "the schema is complete") {
		t.Errorf("after the cure: %+v", o)
	}
}

func TestWorkerRefusesWhatWouldLoseOrReorderEvents(t *testing.T) {
	t.Parallel()
	for damage, says := range map[string]string{
		"ALTER SEQUENCE events.outbox_id_seq CACHE 2":                      "ALTER SEQUENCE events.outbox_id_seq CACHE 1",
		"ALTER TABLE events.outbox_subscriber DISABLE TRIGGER USER":        "outbox migrate up",
		"DROP TRIGGER outbox_fence_receipt ON events.outbox_receipt":       "outbox migrate up",
		"ALTER TABLE events.outbox_owed DISABLE TRIGGER outbox_check_owed": "outbox migrate up",
	} {
		db := pgtest.Database(t)
		db.Exec(t, damage)
		for _, flag := range []string{"--once", "--dry-run"} {
			outboxOn(t, db, "run", "--sink", "discard", flag).fails(t, cli.ExitFailure, says)
		}
		if command, ok := strings.CutPrefix(says, "outbox "); ok {
			outboxOn(t, db, strings.Fields(command)...)
		} else {
			db.Exec(t, says)
		}
		outboxOn(t, db, "run", "--sink", "discard", "--dry-run").succeeds(t)
	}
}

// Behind a pooler, the outbox's session settings apply only within a transaction. The test observes
// the search path, because a timeout would depend on the machine.
func TestCommandsBehindAPoolerHaveOurSettings(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	insert(t, db, 1)
	db.Exec(t, `INSERT INTO events.outbox_group VALUES ('search', 1);
		INSERT INTO events.outbox_subscriber (name, group_name, patterns) VALUES ('search/index', 'search', '{%}');
		CREATE FUNCTION public.isfinite(timestamptz) RETURNS int RETURN 0;
		CREATE FUNCTION public.current_database() RETURNS name RETURN 'other'`)
	db.SetDefaults(t, "search_path = public, pg_catalog")
	pooled := db.At(db.PgBouncer(t, "pool_mode = session").URL)
	outboxOn(t, pooled, "group", "forget", "search").fails(t, cli.ExitFailure, "has not received 1 event")
	if o := execute(t, "", nil, "reset-copy", "--database-url", pooled.URL); !strings.Contains(o.stderr, db.Name) {
		t.Errorf("reset-copy: %+v", o)
	}
}

func TestDryRunBehindAPooler(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	pooled := db.At(db.Pooled(t))
	outboxOn(t, pooled, "run", "--sink", "discard", "--dry-run").fails(t, cli.ExitFailure, "transaction mode", "--listen-url", "--pooled")
	outboxOn(t, pooled, "run", "--sink", "discard", "--dry-run", "--listen-url", db.LikeNeon(t)).succeeds(t)
}

// Operators can look at an event whose payload the server cannot send, and get rid of it.
func TestCommandsOnAnUnsendablePayload(t *testing.T) {
	t.Parallel()
	db := pgtest.Encoded(t, "WIN1252")
	tour := &tour{T: t, db: db, direct: db}
	tour.run("migrate up", "")
	db.Exec(t, "SELECT events.publish('order', 1, 'Odd', "+pgtest.Unsendable+`), events.publish('order', 2, 'Plain', '"fine"')`)
	startWorker(t, db, "--sink", "discard")
	tour.until("SELECT EXISTS (SELECT FROM events.outbox_failures WHERE id = 1 AND dead)")
	tour.run("dead list", "Odd")
	tour.run("dead show 1", "cannot send the payload")
	tour.run("tail --follow=false", "Odd")
	tour.run("tail --follow=false -o json", "fine")
	outboxOn(t, db, "dead", "discard", "1", "--yes", "--to", filepath.Join(t.TempDir(), "odd.ndjson")).fails(t, cli.ExitFailure, "copy to a table")
	tour.run("dead discard 1 --yes", "")
	tour.until("SELECT count(*) = 1 FROM events.outbox_discarded")
}

func TestAddressesShowNoSecret(t *testing.T) {
	t.Parallel()
	execute(t, "", []string{`DATABASE_URL="postgres://app:sesame@127.0.0.1:1/billing?sslmode=disable"`}, "status").fails(t, cli.ExitFailure, "127.0.0.1:1")
	for _, stray := range []string{"hooks.example.com/sesame", "localhost:8080/sesame", "app:sesame"} {
		execute(t, "", []string{nowhere}, "run", stray).fails(t, cli.ExitUsage, "not shown")
	}
}

func TestRowSecurityUnderAWorker(t *testing.T) {
	t.Parallel()
	owner := pgtest.Database(t)
	role, db := owner.AsWorker(t)
	_, operator := owner.AsWorker(t)
	db.Exec(t, "REVOKE ALL ON events.outbox_migrations FROM "+role)
	w := startWorker(t, db, "--sink", "stdout", "--admin-addr", ":0")
	if o := outboxOn(t, db, "doctor"); !strings.Contains(o.stdout, "the schema is complete") {
		t.Errorf("doctor as the worker: %+v", o)
	}
	db.Exec(t, "ALTER TABLE events.outbox ENABLE ROW LEVEL SECURITY")
	insert(t, db, 1)
	if code, _, body := get(t, w, "GET", "/readyz"); code != http.StatusServiceUnavailable || !strings.Contains(body, `"degraded":true`) {
		t.Errorf("%d %s", code, body)
	}
	w.stderr.waitFor(t, contains(`"row_security"`))
	if o := outboxOn(t, owner, "status"); !strings.Contains(o.stdout, "Events may be hidden") {
		t.Errorf("status as the owner: %+v", o)
	}
	if o := outboxOn(t, operator, "dead", "list"); !strings.Contains(o.stderr, "row-level security") {
		t.Errorf("a list as an operator: %+v", o)
	}
	db.Exec(t, doctorRemedy(t, owner, role))
	db.Exec(t, doctorRemedy(t, operator, "row-level security"))
	w.stdout.waitFor(t, lines(1))
}

func TestDryRunWithASmallPool(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	small := db.At(db.PgBouncer(t, "pool_mode = session", "default_pool_size = 3").URL)
	outboxOn(t, small, "run", "--sink", "discard", "--dry-run").fails(t, cli.ExitFailure, "pool too small")
}
