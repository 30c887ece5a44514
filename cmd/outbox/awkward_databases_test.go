package main

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/tempdb/temppg"
)

var (
	strictDefaults = []string{
		"default_transaction_isolation = serializable", "statement_timeout = '250ms'", "lock_timeout = '1ms'",
		"idle_in_transaction_session_timeout = '250ms'",
	}
	oddDefaults = []string{
		"DateStyle = 'SQL, DMY'", "IntervalStyle = sql_standard", "TimeZone = 'Asia/Kathmandu'", "search_path = ''", "bytea_output = escape",
		"standard_conforming_strings = off", "quote_all_identifiers = on", "array_nulls = off", "client_encoding = LATIN1",
	}
)

// awkwardDatabase describes a database with an unusual but realistic configuration. Each one is
// analysed, and owned by a role that is not a superuser.
type awkwardDatabase struct {
	encoding string
	defaults []string
	sql      string // run by the superuser before the migration
	restored bool   // whether it is restored from a dump
	// through returns the main URL, and the direct URL if that differs.
	through func(t *testing.T, db *pgtest.DB) (main, direct string)
}

// TestAwkwardDatabases runs the worker and every command that uses the database.
func TestAwkwardDatabases(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	both := slices.Concat(strictDefaults, oddDefaults)
	for name, a := range map[string]awkwardDatabase{
		"LATIN1, with the simple protocol": {encoding: "LATIN1", defaults: append([]string{"idle_session_timeout = '1s'"}, both...), through: func(_ *testing.T, db *pgtest.DB) (string, string) {
			return db.URL + "&default_query_exec_mode=simple_protocol", ""
		}},
		"restored and published, behind Neon's proxy": {
			restored: true, sql: "CREATE PUBLICATION everything FOR ALL TABLES", defaults: oddDefaults,
			through: func(t *testing.T, db *pgtest.DB) (string, string) { return db.LikeNeon(t), "" },
		},
		"behind a session pooler": {defaults: both, through: func(t *testing.T, db *pgtest.DB) (string, string) {
			return db.PgBouncer(t, "pool_mode = session").URL + "&default_query_exec_mode=exec", ""
		}},
		"behind a transaction pooler": {encoding: "LATIN1", defaults: both, through: func(t *testing.T, db *pgtest.DB) (string, string) {
			return db.PgBouncer(t, "pool_mode = transaction", "server_round_robin = 1").URL, db.URL
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a.open(t).live()
		})
	}
}

// tour runs commands on a database, and records which ones it ran.
type tour struct {
	*testing.T
	db, direct *pgtest.DB
	ran        []string
}

func (a awkwardDatabase) open(t *testing.T) *tour {
	role, db := pgtest.Encoded(t, cmp.Or(a.encoding, "UTF8")).AsRole(t)
	db.Exec(t, fmt.Sprintf("GRANT CREATE ON DATABASE %s TO %s; %s", db.Name, role, a.sql))
	if a.restored {
		outboxOn(t, db, "migrate", "up").succeeds(t)
		dump := filepath.Join(t.TempDir(), "dump")
		db.Client(t, "pg_dump", "--schema=events", "--file="+dump)
		db.Exec(t, "DROP SCHEMA events CASCADE")
		db.Client(t, "psql", "-X", "--set=ON_ERROR_STOP=1", "--file="+dump)
		outboxOn(t, db, "protect").succeeds(t)
	}
	for _, setting := range a.defaults {
		if setting == "standard_conforming_strings = off" && !db.BackslashEscapes(t) {
			continue
		}
		db.Exec(t, "ALTER ROLE "+role+" SET "+setting)
	}
	main, direct := a.through(t, db)
	return &tour{T: t, db: db.At(main), direct: db.At(cmp.Or(direct, main))}
}

// run runs a command line, which must succeed and print a text.
func (t *tour) run(line, want string) {
	t.Helper()
	db := t.db
	if strings.HasPrefix(line, "migrate") {
		db = t.direct
	}
	t.ran = append(t.ran, line)
	if o := outboxOn(t.T, db, arguments(line)...); o.code != cli.ExitOK || !strings.Contains(o.stdout, want) {
		t.Fatalf("outbox %s: want %q: %+v", line, want, o)
	}
}

func (t *tour) start(line string) *running {
	t.ran = append(t.ran, line)
	return start(t.T, t.db, strings.NewReader(""), strings.Fields(line)...)
}

func (t *tour) until(condition string) {
	t.Helper()
	eventually(t.T, t.db, true, "SELECT COALESCE(("+condition+"), false)")
}

// serves sends a request to the server whose address a command has printed, and returns the answer.
func (t *tour) serves(printed *output, method, path, body string) string {
	t.Helper()
	address := regexp.MustCompile(`(?:http://|"(?:address|listen|addr)":")(127\.0\.0\.1:\d+)`)
	var answer []byte
	pgtest.Eventually(t, func() error {
		request, err := http.NewRequestWithContext(t.Context(), method, "http://"+address.FindStringSubmatch(printed.waitFor(t.T, address.MatchString))[1]+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		request.Close = true
		request.Header.Set("Content-Type", "application/cloudevents+json")
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		answer, err = io.ReadAll(response.Body)
		if path == "/readyz" && response.StatusCode == http.StatusServiceUnavailable {
			return fmt.Errorf("not ready: %s", answer) // a probe gives up if the machine is busy
		}
		if err != nil || response.StatusCode >= 300 {
			t.Fatalf("%s %s: %s, %v: %s\n%s", method, path, response.Status, err, answer, printed)
		}
		return nil
	})
	return string(answer)
}

// contend makes every write under the lock timeout of strictDefaults fail, as if it had waited for
// a lock. Real lock waits are too rare to reveal a statement that runs without the outbox's session
// settings.
func (t *tour) contend() {
	t.db.Exec(t, `
		CREATE FUNCTION public.contend() RETURNS trigger LANGUAGE plpgsql AS $$
		BEGIN
			IF current_setting('lock_timeout') = '1ms' THEN
				RAISE lock_not_available;
			END IF;
			RETURN NULL;
		END $$;
		DO $$
		DECLARE
			name text;
		BEGIN
			FOR name IN SELECT tablename FROM pg_tables WHERE schemaname = 'events' LOOP
				EXECUTE format('CREATE TRIGGER contend BEFORE INSERT OR UPDATE OR DELETE ON events.%I
					EXECUTE FUNCTION public.contend()', name);
			END LOOP;
		END $$`)
}

func (t *tour) live() {
	t.run("migrate up", "")
	t.db.Exec(t, "ANALYZE")
	t.run("migrate up", "")
	t.run("migrate status", "")
	t.run("migrate notify gated", "gated")
	t.run("audit create", "")
	t.contend()

	var mended atomic.Bool
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !mended.Load() {
			http.Error(w, "결제 실패 €", http.StatusInternalServerError)
		}
	}))
	defer hook.Close()
	line := "run --audit --sink out=stdout --sink-types out=* --sink hook=" + hook.URL + " --listen-url " + t.direct.URL
	t.run(line+" --dry-run", "(ready)")
	worker := t.start(line)
	worker.stderr.waitFor(t.T, contains(`"ready"`))
	tail := t.start("tail -o json")
	for range 3 {
		t.run(`publish --aggregate-type Küche --type Paid --data "Müller\\" --aggregate-id `+uuid.NewString(), "")
	}
	t.until(`SELECT bool_and(payload->>'data' = U&'M\00FCller\\') FROM events.outbox`)
	worker.stdout.waitFor(t.T, contains(`"Müller\\"`))
	tail.stdout.waitFor(t.T, contains("Müller"))
	t.until("SELECT count(*) = 3 FROM events.outbox_failures WHERE retry_count = 1 AND last_error LIKE '500%'")

	t.run("events list --aggregate Küche --newer-than 1h -o json", "Küche")
	t.run("events show 1", "Müller")
	t.run("events pass --all --yes", "3")
	t.run("dead list", "Paid")
	t.run("dead show 1", "Müller")
	t.run("dead discard 1 --yes", "")
	t.copies("events discard 2 --yes", "Müller")
	t.run("pause app/hook", "")
	mended.Store(true)
	t.run("events retry --all --dry-run", "1")
	t.run("dead retry 3 --yes", "")
	t.run("resume app/hook", "")
	t.run("events resend 1 --subscriber app/out --yes", "")
	worker.stdout.waitFor(t.T, lines(4))
	t.until("SELECT count(*) = 0 FROM events.outbox_owed")
	t.run("subscriber replay app/out --since 1h --yes", "3")
	worker.stdout.waitFor(t.T, lines(7))

	t.db.Exec(t, `SELECT events.schedule(U&'sp\00E4ter', now() + '1 day', 'order', 1, 'Later'), events.schedule('', now(), 'order', 1, 'Reminded')`)
	worker.stdout.waitFor(t.T, contains("Reminded"))
	t.run("scheduled list --key-prefix spä", "später")
	t.run("scheduled cancel später --yes", "1 event")

	receiver := t.start("receive --listen :0")
	t.serves(receiver.stderr, "GET", "/readyz", "")
	t.serves(receiver.stderr, "POST", "/", `{"specversion": "1.0", "id": "1", "source": "/shop", "type": "Sold", "time": "2026-01-02T03:04:05Z", "data": "Größe"}`)
	worker.stdout.waitFor(t.T, contains("Größe"))
	t.until("SELECT bool_and(published_at IS NOT NULL) AND NOT EXISTS (SELECT FROM events.outbox_owed) FROM events.outbox")
	console := t.start("console --addr 127.0.0.1:0")
	for path, want := range map[string]string{"/": `data-verdict="well"`, "/events?state=published": "Küche", "/event?id=1": "Küche", "/catalogue": ""} {
		if page := t.serves(console.stdout, "GET", path, ""); !strings.Contains(page, want) {
			t.Errorf("no %q on %s: %s", want, path, page)
		}
	}
	t.run("status", "Healthy")
	t.run("doctor --listen-url "+t.direct.URL, "a worker delivers")
	for _, r := range []*running{worker, tail, receiver, console} {
		r.stop()
		if code := r.ends(t.T); code != cli.ExitOK || regexp.MustCompile(`_failing|_lost|_damaged|settle_refused`).MatchString(r.stderr.String()) {
			t.Errorf("exit code %d: %s", code, r.stderr)
		}
	}
	t.until("SELECT count(*) >= 3 FROM events.outbox_attempt")
	t.run("catalogue", "Paid")
	t.run("subscriber rename app/hook app/crm", "")
	t.run("subscriber forget app/crm", "")
	t.run("audit backfill", "")
	t.copies("archive --older-than 1ms", "Größe")
	t.until("SELECT count(*) = 0 FROM events.outbox")
	t.run("publish --aggregate-type customer --aggregate-id Müller --type Paid --data 1", "")
	t.run("events list", "customer/Müller")
	t.run("erase --aggregate customer/Müller --yes", "erased 1 row")
	t.run("group rename app ''", "out")
	t.run("group rename '' billing", "billing/out")
	t.run("group list", "billing")
	t.run("subscriber list", "billing/")
	t.run("group forget-standby billing", "no events wait")
	t.run("group forget billing", "removed")
	t.run("protect --off", "no database")
	// It fails below, because an open transaction makes the database look like production.
	service, err := t.db.Pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.ran = append(t.ran, "reset-copy")
	outboxOn(t.T, t.db, "reset-copy", "--database-url", t.db.URL).fails(t.T, cli.ExitFailure, "may be production")
	if err := service.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.run("migrate down --all --yes", "")
	t.leavesOutNothing(newRootCommand(&cli.App{}))
}

// leavesOutNothing fails if the tour has skipped a command that uses a database. bench and demo are
// exempt, because they create their own.
func (t *tour) leavesOutNothing(cmd *cobra.Command) {
	name := cli.CommandName(cmd)
	if cmd.Flags().Lookup("database-url") != nil && cmd.IsAvailableCommand() && name != "bench" && name != "demo" &&
		!slices.ContainsFunc(t.ran, func(line string) bool { return strings.HasPrefix(line, name) }) {
		t.Errorf("outbox %s was not run", name)
	}
	for _, child := range cmd.Commands() {
		t.leavesOutNothing(child)
	}
}

// A session that listens and does not read fills the server's queue, and then every NOTIFY fails.
// Before PostgreSQL 17 that takes 8 GB, so there NOTIFY is forbidden instead.
func TestAwkwardDatabasesWithAFullQueue(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	fills := query[bool](t, db, "SELECT current_setting('max_notify_queue_pages', true) IS NOT NULL")
	if fills {
		db = pgtest.DatabaseOn(t, pgtest.Cluster(t, func(o *temppg.Options) { o.Settings = map[string]string{"max_notify_queue_pages": "64"} }))
	}
	insert(t, db, 1)
	if fills {
		if _, err := db.Connect(t).Exec(t.Context(), "BEGIN; LISTEN x; COMMIT; BEGIN"); err != nil {
			t.Fatal(err)
		}
		for err := error(nil); err == nil; {
			_, err = db.Pool.Exec(t.Context(), "SELECT pg_notify('x', repeat('x', 7000))")
		}
		doctorRemedy(t, db, "the queue of notifications is 100% full")
	} else {
		db.Exec(t, "REVOKE EXECUTE ON FUNCTION pg_notify FROM PUBLIC")
		_, db = db.AsWorker(t)
	}
	w := startWorker(t, db, "--sink", "stdout")
	w.stdout.waitFor(t, lines(1))
	if log := w.stderr.String(); strings.Contains(log, "owner_lost") || fills != strings.Contains(log, "notify_queue_full") {
		t.Error(log)
	}
}

// copies runs a command with a file for --to, which must then contain want.
func (t *tour) copies(command, want string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "copies.ndjson")
	t.run(command+" --to "+path, "")
	if text, err := os.ReadFile(path); !strings.Contains(string(text), want) {
		t.Errorf("outbox %s has copied %q (%v), want %q", command, text, err, want)
	}
}
