package main

import (
	"cmp"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/migrations"
)

// resetCopyOf runs `outbox reset-copy` once the test's own sessions have ended.
func resetCopyOf(t *testing.T, db *pgtest.DB, name string) (o outcome) {
	t.Helper()
	db.Pool.Reset()
	pgtest.Eventually(t, func() error {
		o = execute(t, "", nil, "reset-copy", "--database-url", db.URL, "--confirm", name)
		if strings.Contains(o.stderr, "may be production") {
			return errors.New(o.stderr)
		}
		return nil
	})
	return o
}

// A database becomes a branch of itself when its sessions end, and new ones have another endpoint.
func TestProtect(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		endpoint string
		release  func(*testing.T, *pgtest.DB) outcome
		delivers bool // production's events
	}{
		"a branch is reset": {"ep-staging", func(t *testing.T, db *pgtest.DB) outcome { return resetCopyOf(t, db, db.Name) }, false},
		"production moves":  {"ep-new", func(t *testing.T, db *pgtest.DB) outcome { return outboxOn(t, db, "protect") }, true},
		"it leaves Neon":    {"", func(t *testing.T, db *pgtest.DB) outcome { return outboxOn(t, db, "protect") }, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			db.SetDefaults(t, "neon.endpoint_id = 'ep-production'")
			outboxOn(t, db, "run", "--once", "--group", "billing", "--sink", "stdout", "--log-level", "error").succeeds(t)
			resetCopyOf(t, db, db.Name).fails(t, cli.ExitFailure, `"ep-production" is production`, "nothing was changed")
			worker := startWorker(t, db, "--group", "billing", "--sink", "stdout", "--admin-addr=127.0.0.1:0")

			db.SetDefaults(t, "neon.endpoint_id = '"+c.endpoint+"'")
			db.Pool.Reset()
			execSQL(t, db, `SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity
				WHERE datname = current_database() AND application_name LIKE 'outbox/%'`)
			execSQL(t, db, "SELECT events.publish('order', 1, 'RealPayment')")
			worker.stderr.waitFor(t, contains("copy of production"))
			outboxOn(t, db, "run", "--once", "--group", "cron", "--sink", "stdout", "--log-level", "error").fails(t, cli.ExitFailure, "copy of production")
			pgtest.Eventually(t, func() error {
				if status := outboxOn(t, db, "status", "-o", "json").stdout; !strings.Contains(status, "waits, because this is a copy of production") {
					return errors.New(status)
				}
				return nil
			})
			if code, _, body := get(t, worker, http.MethodGet, "/readyz"); code != http.StatusServiceUnavailable || !strings.Contains(body, "copy of production") {
				t.Errorf("/readyz: got %d %s, want 503 with the cause", code, body)
			}
			if _, _, body := get(t, worker, http.MethodGet, "/metrics"); !strings.Contains(body, "outbox_in_copy 1") {
				t.Errorf("/metrics lacks outbox_in_copy 1:\n%s", body)
			}
			if sent := worker.stdout.String(); sent != "" {
				t.Fatalf("the copy sent %s", sent)
			}

			c.release(t, db).succeeds(t)
			eventually(t, db, 1, "SELECT count(*) FROM events.outbox_subscriber WHERE group_name = 'billing'")
			execSQL(t, db, "SELECT events.publish('order', 1, 'Later')")
			if sent := worker.stdout.waitFor(t, contains("Later")); strings.Contains(sent, "RealPayment") != c.delivers {
				t.Errorf("the worker sent %s", sent)
			}
			if !c.delivers { // The branch's worker can stay for another reset.
				resetCopyOf(t, db, db.Name).succeeds(t)
			}
		})
	}
}

// A branch's worker stays during a reset, and can lock Outbox's tables in any order.
func TestResetCopySurvivesADeadlock(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.SetDefaults(t, "neon.endpoint_id = 'ep-staging'")
	execSQL(t, db, "UPDATE events.outbox_meta SET production_endpoint = 'ep-production'")
	insert(t, db, 1)
	worker := db.Connect(t)
	_, err := worker.Exec(t.Context(), `SET application_name = 'outbox/test'; SET deadlock_timeout = '10s';
		BEGIN; LOCK events.outbox_subscriber IN ACCESS SHARE MODE`)
	expect.NoError(t, err)

	var reader sync.WaitGroup
	reader.Go(func() {
		// If the worker is the victim after all, the reset has nothing to repeat.
		_, _ = worker.Exec(t.Context(), pgtest.AwaitWaiter+"LOCK events.outbox IN ACCESS SHARE MODE")
		_, _ = worker.Exec(t.Context(), "ROLLBACK")
	})
	resetCopyOf(t, db, db.Name).succeeds(t)
	reader.Wait()
	eventually(t, db, 0, "SELECT count(*) FROM events.outbox")
}

// A story moves one database between endpoints. "on E" makes it a copy on that endpoint, or outside
// Neon. "sends" and "waits" publish an event, and say what a worker with the documented grants
// does. The database is migrated outside Neon, unless the story begins with "new on E".
func TestOutboxBelongsToItsFirstEndpoint(t *testing.T) {
	tier.In(t, tier.Slow, tier.Race)
	t.Parallel()
	for name, story := range map[string]string{
		"a branch":                      "on a; sends; kept; on b; waits; on; waits; on a; sends",
		"a branch is reset twice":       "on a; sends; on b; reset; sends; reset; sends; on c; sends; reset",
		"a branch without a record":     "on b; reset; sends; reset",
		"a branch has recorded itself":  "on b; sends; kept; protect --off; sends; reset",
		"data from before the record":   "on; sends; down; on b; migrate up; kept; protect --off; reset; sends; reset",
		"no worker has run yet":         "new on a; publish; kept; on b; waits; on a; sends",
		"a branch migrates first":       "new on b; reset; sends; reset",
		"it is declared while empty":    "new on a; protect; kept",
		"it stays off":                  "new on a; protect --off; down 29; migrate up; sends; on b; sends",
		"a branch is upgraded first":    "new on a; down 29; on b; migrate up; waits; on a; migrate up; sends",
		"only a dry run":                "on b; run --dry-run --group billing --sink discard; on a; sends; on b; waits",
		"it moves to Neon":              "on; sends; on a; sends; on b; waits",
		"it leaves Neon and returns":    "on a; sends; on; protect; sends; on b; sends; on c; waits",
		"it moves to another endpoint":  "on a; sends; on b; waits; protect; sends; kept; on a; waits; reset; sends; reset",
		"it is restored to before":      "on a; sends; unrecord; sends; on b; waits",
		"it is restored from a branch":  "on a; sends; on b; reset; reset; on a; sends; kept; on b; waits",
		"it is upgraded":                "on; sends; down; on a; migrate up; sends; on b; waits",
		"a declaration survives":        "on a; protect; down; migrate up; down; migrate up; on b; waits",
		"a branch's schema is reverted": "on a; sends; on b; down; migrate up; waits",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.EmptyDatabase(t)
			steps := strings.Split(story, "; ")
			if first, ok := strings.CutPrefix(steps[0], "new "); ok {
				playOnEndpoints(t, db, nil, strings.Fields(first))
				steps = steps[1:]
			}
			outboxOn(t, db, "migrate", "up").succeeds(t)
			_, worker := db.AsWorker(t)
			for _, step := range steps {
				playOnEndpoints(t, db, worker, strings.Fields(step))
			}
		})
	}
}

func TestOnlyTheOwnerDecidesAboutProduction(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	role, as := db.AsRole(t)
	db.Exec(t, "GRANT pg_read_all_data TO "+role)
	db.SetDefaults(t, "neon.endpoint_id = 'ep-a'")
	outboxOn(t, as, "protect").fails(t, cli.ExitFailure, "as the owner of the schema events")
	resetCopyOf(t, as, db.Name).fails(t, cli.ExitFailure, "as the owner of the schema events")
}

func playOnEndpoints(t *testing.T, db, worker *pgtest.DB, step []string) {
	t.Log(step)
	switch step[0] {
	case "on":
		db.SetDefaults(t, "neon.endpoint_id = '"+strings.Join(step[1:], "")+"'")
	case "sends", "waits":
		execSQL(t, db, "SELECT events.publish('order', 1, 'Paid')")
		o := outboxOn(t, worker, "run", "--once", "--group", "billing", "--sink", "stdout", "--log-level", "error")
		if step[0] == "waits" {
			o.fails(t, cli.ExitFailure, "copy of production")
		}
		if strings.Contains(o.stdout, "Paid") != (step[0] == "sends") {
			t.Fatalf("got %+v", o)
		}
	case "publish":
		execSQL(t, db, "SELECT events.publish('order', 1, 'Placed')")
	case "reset":
		resetCopyOf(t, db, db.Name).succeeds(t)
	case "kept":
		resetCopyOf(t, db, db.Name).fails(t, cli.ExitFailure, "production", "check the URL", "nothing was changed")
	case "unrecord":
		execSQL(t, db, "UPDATE events.outbox_meta SET production_endpoint = NULL")
	case "down": // to the given schema, or to 28, whose workers record no endpoint
		version, err := strconv.Atoi(cmp.Or(strings.Join(step[1:], ""), "28"))
		expect.NoError(t, err)
		for range migrations.Latest - version {
			_, err := migrations.Down(t.Context(), db.Pool.Config().ConnConfig)
			expect.NoError(t, err)
		}
	default:
		if o := outboxOn(t, db, step...); o.code != cli.ExitOK {
			t.Fatalf("got %+v", o)
		}
	}
}

func TestDocumentedCopiesWithRoles(t *testing.T) {
	t.Parallel()
	var recipe []string
	for _, block := range documented.Blocks(t, "../../docs/neon.md") {
		if block.Language == "sql" {
			recipe = append(recipe, block.Text)
		}
	}
	server := pgtest.Cluster(t)
	production := pgtest.DatabaseOn(t, server)
	operator := pgtest.DatabaseOn(t, server)
	execSQL(t, production, "CREATE ROLE app; SELECT events.publish('order', 1, 'RealPayment')")
	execSQL(t, production, strings.ReplaceAll(recipe[0], "neondb", production.Name))

	address := strings.Replace(production.URL, production.Name, "neondb", 1)
	branch := func() {
		execSQL(t, operator, "DROP DATABASE IF EXISTS neondb WITH (FORCE)")
		execSQL(t, operator, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '"+production.Name+"'")
		execSQL(t, operator, "CREATE DATABASE neondb TEMPLATE "+production.Name)
	}
	prepare := func() {
		resetCopyOf(t, production.At(address), "neondb").succeeds(t)
		production.At(address).Client(t, "psql", "-v", "ON_ERROR_STOP=1", "-c", recipe[1])
	}
	branch()
	prepare()
	worker := startWorker(t, production.At(address+"&user=staging"), "--group", "billing", "--sink", "stdout")

	branch()
	worker.stderr.waitFor(t, contains("owner_unreachable"))
	prepare()
	staging := production.At(address)
	staging.Client(t, "psql", "-c", "SELECT events.publish('order', 1, 'OfStaging')")
	if sent := worker.stdout.waitFor(t, contains("OfStaging")); strings.Contains(sent, "RealPayment") {
		t.Errorf("the copy sent %s", sent)
	}
}
