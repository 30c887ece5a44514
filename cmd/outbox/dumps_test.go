//go:build unix

package main

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/tempdb/temppg"
	"github.com/outbox/outbox/internal/tempdb/testdb"
)

const emptyAllTables = `DO $$ BEGIN
	EXECUTE (SELECT 'TRUNCATE ' || string_agg('events.' || tablename, ', ') FROM pg_tables WHERE schemaname = 'events');
END $$`

// restoreDump loads a dump of from into to, and returns to. It ignores errors, as psql does.
func restoreDump(t *testing.T, from, to *pgtest.DB, flags ...string) *pgtest.DB {
	t.Helper()
	file := filepath.Join(t.TempDir(), "dump")
	from.Client(t, "pg_dump", append(flags, "--schema=events", "--file="+file)...)
	to.Client(t, "psql", "-X", "--file="+file)
	return to
}

// play runs the steps of a story, as in [TestOutboxBelongsToItsFirstEndpoint].
func play(t *testing.T, db *pgtest.DB, story string) {
	t.Helper()
	for step := range strings.SplitSeq(story, "; ") {
		playOnEndpoints(t, db, db, strings.Fields(step))
	}
}

// onNewServer returns the database postgres of a server that has its own system identifier.
func onNewServer(t *testing.T) (*temppg.Server, *pgtest.DB) {
	t.Helper()
	server := pgtest.Cluster(t, func(o *temppg.Options) {
		o.CacheInitdb = false
		o.Settings = map[string]string{"wal_level": "logical", "max_wal_senders": "10"}
	})
	pool, err := pgxpool.New(t.Context(), server.URL("postgres"))
	expect.NoError(t, err)
	t.Cleanup(pool.Close)
	return server, &pgtest.DB{DB: &testdb.DB{Name: "postgres", URL: server.URL("postgres"), Pool: pool}}
}

// No worker has run in production, and the copy's worker is not the owner.
func TestRestoredDumpWaits(t *testing.T) {
	t.Parallel()
	for decision, delivers := range map[string]bool{"protect": true, "reset": false} {
		t.Run(decision, func(t *testing.T) {
			t.Parallel()
			production := pgtest.Database(t)
			execSQL(t, production, `SELECT events.publish('order', 1, 'RealPayment'),
				events.schedule('reminder', now(), 'order', 2, 'RealReminder')`)
			db := restoreDump(t, production, pgtest.EmptyDatabase(t))
			_, as := db.AsWorker(t)
			worker := start(t, as, nil, "run", "--group", "billing", "--sink", "stdout")
			worker.stderr.waitFor(t, contains("restored from a dump"))
			for _, flag := range []string{"--once", "--dry-run"} {
				outboxOn(t, as, "run", flag, "--group", "cron", "--sink", "stdout", "--log-level", "error").
					fails(t, cli.ExitFailure, "restored from a dump", "`outbox protect`", "outbox reset-copy")
			}
			if status := outboxOn(t, as, "status").stdout; !strings.Contains(status, "copy of production") {
				t.Errorf("status does not name the copy:\n%s", status)
			}
			if sent := worker.stdout.String(); sent != "" {
				t.Fatalf("the copy sent %s", sent)
			}

			as.Pool.Reset()
			play(t, db, decision)
			eventually(t, db, 1, "SELECT count(*) FROM events.outbox_subscriber WHERE group_name = 'billing'")
			eventually(t, db, 0, "SELECT count(*) FROM events.outbox_scheduled")
			execSQL(t, db, "SELECT events.publish('order', 1, 'Later'), events.publish('order', 2, 'Last')")
			worker.stdout.waitFor(t, contains("Later"))
			sent := worker.stdout.waitFor(t, contains("Last"))
			if strings.Contains(sent, "RealPayment") != delivers || strings.Contains(sent, "RealReminder") != delivers {
				t.Errorf("the worker sent %s", sent)
			}
		})
	}
}

// A restore without privileges loses the schema's own grant.
func TestMissingGrantForTheRecordIsNamed(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	role, as := db.AsWorker(t)
	execSQL(t, db, "REVOKE ALL ON events.outbox_home FROM PUBLIC, "+role)
	for _, flag := range []string{"--once", "--dry-run"} {
		outboxOn(t, as, "run", flag, "--group", "billing", "--sink", "stdout", "--log-level", "error").
			fails(t, cli.ExitFailure, "GRANT SELECT ON events.outbox_home")
	}
	outboxOn(t, as, "status").succeeds(t)
}

func TestWhichDatabasesAreCopies(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	type derive func(*testing.T, *pgtest.DB) *pgtest.DB
	dump := func(flags ...string) derive {
		return func(t *testing.T, db *pgtest.DB) *pgtest.DB {
			return restoreDump(t, db, pgtest.EmptyDatabase(t), flags...)
		}
	}
	inPlace := func(statements ...string) derive {
		return func(t *testing.T, db *pgtest.DB) *pgtest.DB {
			for _, sql := range statements {
				execSQL(t, db, sql)
			}
			return db
		}
	}
	dataOnly := func(prepare string) derive {
		return func(t *testing.T, db *pgtest.DB) *pgtest.DB {
			migrated := pgtest.EmptyDatabase(t)
			play(t, migrated, "migrate up")
			execSQL(t, migrated, prepare)
			return restoreDump(t, db, migrated, "--data-only", "--disable-triggers")
		}
	}
	clean := func(t *testing.T, db *pgtest.DB) *pgtest.DB { return restoreDump(t, db, db, "--clean") }
	template := func(t *testing.T, db *pgtest.DB) *pgtest.DB {
		db.Pool.Reset()
		return pgtest.Copy(t, db)
	}
	// Each case has the story of production, that of the derived database, and that of its dump.
	for name, c := range map[string]struct {
		before       string
		derive       derive
		after, again string
	}{
		"a dump":                     {"sends", dump(), "waits; migrate up; waits; protect; sends", "waits"},
		"a dump that is reset":       {"sends", dump(), "reset; sends; reset; sends", "sends"},
		"a dump that still waits":    {"sends", dump(), "waits", "waits"},
		"a dump without privileges":  {"sends", dump("--no-privileges", "--inserts"), "waits", "waits"},
		"test data":                  {"sends; protect --off; sends", dump(), "sends; protect; sends", "waits"},
		"a restore in place":         {"sends", clean, "waits; protect; sends", "waits"},
		"data in a migrated outbox":  {"sends", dataOnly("SELECT"), "waits; protect; sends", "waits"},
		"data in an emptied outbox":  {"sends", dataOnly(emptyAllTables), "waits; protect; sends", "waits"},
		"a dump on the endpoint":     {"on a; sends", dump(), "on a; waits; reset; sends; reset", "sends"},
		"a dump into Neon":           {"sends", dump(), "on a; waits; protect; sends; kept; on b; waits", "waits"},
		"a dump out of Neon":         {"on a; sends", dump(), "waits; protect; sends", "waits"},
		"a dump of the schema alone": {"sends", dump("--schema-only"), "sends", "waits"},
		"a template":                 {"sends", template, "sends", "waits"},
		"all tables emptied":         {"sends", inPlace(emptyAllTables), "sends", "waits"},
		"VACUUM FULL":                {"sends", inPlace("VACUUM (FULL, FREEZE)"), "sends", "waits"},
		"the row is written anew": {
			"sends", inPlace("ALTER TABLE events.outbox_home SET UNLOGGED", "ALTER TABLE events.outbox_home SET LOGGED"), "sends", "waits",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			play(t, db, c.before)
			db = c.derive(t, db)
			play(t, db, c.after)
			play(t, dump()(t, db), c.again)
		})
	}
}

// New servers assign the same OIDs to the same objects.
func TestCopiesOnNewServersWait(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	for name, fill := range map[string]func(t *testing.T, production, staging *pgtest.DB){
		"a dump of a restored production": func(t *testing.T, production, staging *pgtest.DB) {
			play(t, restoreDump(t, pgtest.Database(t), production), "protect; sends")
			restoreDump(t, production, staging)
		},
		"data in an emptied outbox": func(t *testing.T, production, staging *pgtest.DB) {
			play(t, production, "migrate up; sends")
			play(t, staging, "migrate up")
			execSQL(t, staging, emptyAllTables)
			restoreDump(t, production, staging, "--data-only", "--disable-triggers")
		},
		"logical replication": func(t *testing.T, production, staging *pgtest.DB) {
			play(t, production, "migrate up; sends")
			play(t, staging, "migrate up")
			execSQL(t, staging, emptyAllTables)
			execSQL(t, production, "CREATE PUBLICATION everything FOR ALL TABLES")
			execSQL(t, staging, "CREATE SUBSCRIPTION move CONNECTION '"+production.URL+"' PUBLICATION everything")
			eventually(t, staging, 0, "SELECT count(*) FROM pg_subscription_rel WHERE srsubstate NOT IN ('s', 'r')")
			execSQL(t, staging, "DROP SUBSCRIPTION move")
			play(t, staging, "migrate up")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, production := onNewServer(t)
			_, staging := onNewServer(t)
			fill(t, production, staging)
			const oid = "SELECT 'events.outbox_home'::regclass::oid::text"
			if got, want := query[string](t, staging, oid), query[string](t, production, oid); got != want {
				t.Fatalf("got the OID %s, want production's %s, or the test proves nothing", got, want)
			}
			play(t, staging, "waits; protect; sends")
		})
	}
}

func TestProductionSurvivesPgUpgrade(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	former, production := onNewServer(t)
	next, upgraded := onNewServer(t)
	play(t, production, "migrate up; sends")
	execSQL(t, production, "VACUUM (FULL, FREEZE)")
	programs := query[string](t, production, "SELECT setting FROM pg_config WHERE name = 'BINDIR'")
	expect.NoError(t, errors.Join(former.Halt(t.Context(), temppg.Fast), next.Halt(t.Context(), temppg.Fast)))

	upgrade := exec.CommandContext(t.Context(), installed.Program(t, filepath.Join(programs, "pg_upgrade")), "--no-sync",
		"--username=postgres", "--old-bindir="+programs, "--old-datadir="+former.DataDir(), "--new-datadir="+next.DataDir())
	upgrade.Dir = filepath.Dir(next.DataDir())
	if os.Getuid() == 0 { // pg_upgrade refuses root.
		folder, err := os.Stat(next.DataDir())
		expect.NoError(t, err)
		owner, _ := folder.Sys().(*syscall.Stat_t)
		upgrade.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: owner.Uid, Gid: owner.Gid}}
	}
	if out, err := upgrade.CombinedOutput(); err != nil {
		t.Fatalf("pg_upgrade: %v: %s", err, out)
	}
	expect.NoError(t, next.Resume(t.Context()))
	play(t, upgraded, "sends")
	execSQL(t, upgraded, "VACUUM (FULL, FREEZE)")
	play(t, upgraded, "sends")
	play(t, restoreDump(t, upgraded, pgtest.EmptyDatabase(t)), "waits")
}
