package e2e_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/catalogue"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/migrations"
	"github.com/outbox/outbox/sink/cloudevent"
)

// release is a database written by testdata/releases/writer with an earlier release. The table
// "calls" lists that release's handler calls. The current build's handlers add their calls with the
// outcome "today".
type release struct {
	*testing.T
	db *pgtest.DB
}

func (r release) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r release) exec(statements string, args ...any) {
	r.Helper()
	_, err := r.db.Pool.Exec(r.Context(), statements, args...)
	r.must(err)
}

// none returns an error with the rows of a query, if it has any.
func (r release) none(problem, query string) error {
	r.Helper()
	var rows *string
	r.must(r.db.Pool.QueryRow(r.Context(), "SELECT string_agg(q::text, ' ') FROM ("+query+") q").Scan(&rows))
	if rows != nil {
		return fmt.Errorf("%s: %s", problem, *rows)
	}
	return nil
}

// TestReleases runs the current build on the database and files that each release has written.
func TestReleases(t *testing.T) {
	t.Parallel()
	for _, dump := range filesOfReleases(t, "*", "dump.sql") {
		name := filepath.Base(filepath.Dir(dump))
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := release{t, pgtest.EmptyDatabase(t)}
			r.restore(dump)
			r.receiveAgain()
			t.Run("deliver", func(t *testing.T) { release{t, r.db}.deliver() }) // Its workers stop with it.
			for _, file := range filesOfReleases(t, name, "*.ndjson*") {
				r.continueArchive(file)
			}
		})
	}
}

func filesOfReleases(t *testing.T, release, pattern string) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join("testdata", "releases", release, pattern))
	if len(files) == 0 {
		t.Fatalf("release %s has no %s: %v", release, pattern, err)
	}
	return files
}

// load restores a dump without migrating it.
func (r release) load(dump string) {
	script, err := os.ReadFile(dump)
	r.must(err)
	_, err = r.db.Connect(r).Exec(r.Context(), string(script)) // It changes the settings of its session.
	r.must(err)
}

func (r release) migrate() {
	r.must(migrations.Up(r.Context(), r.db.Connect(r).Config(), func(line string) {
		// The dumps have no privileges, so PUBLIC may execute every function.
		if !strings.HasPrefix(line, "applied ") && !strings.Contains(line, "EXECUTE on function") {
			r.Errorf("the restored schema counts as damaged: %s", line)
		}
	}))
}

func (r release) restore(dump string) {
	r.load(dump)
	r.exec(storedRows + "; CREATE TABLE restored AS SELECT * FROM stored_rows();" + withoutConverted)
	r.migrate()
	r.must(r.none("lost or changed by the migrations", `WITH migrated AS MATERIALIZED (SELECT * FROM stored_rows())
		SELECT * FROM restored r WHERE NOT EXISTS (SELECT FROM migrated m WHERE m.relation = r.relation AND m.content @> r.content)`))
	r.must(r.none("neither known nor in doubt after the migrations", `SELECT * FROM restored_history r WHERE NOT EXISTS (
		SELECT FROM events.outbox_subscription h
		WHERE h.subscriber = r.content ->> 'subscriber' AND h.recorded_at = (r.content ->> 'recorded_at')::timestamptz
		  AND h.owed <@ (r.content ->> 'owed')::int8multirange
		  AND h.owed + h.maybe_owed @> (r.content ->> 'owed')::int8multirange + (r.content ->> 'maybe_owed')::int8multirange
		  AND h.inherited @> COALESCE(r.content ->> 'inherited', '{}')::int8multirange)`))
}

// withoutConverted takes those values out of the table "restored" that migration 29 replaces, and
// the rows that it converts. The deliveries show that their meaning is kept.
const withoutConverted = `
	CREATE TABLE restored_history AS SELECT * FROM restored WHERE relation = 'events.outbox_subscription';
	UPDATE restored SET content = content - '{owed,maybe_owed,inherited}'::text[] WHERE relation = 'events.outbox_subscription';
	UPDATE restored SET content = content - 'next_retry_at'
	WHERE relation = 'events.outbox' AND (content -> 'id')::bigint IN (SELECT outbox_id FROM events.outbox_delivery WHERE dead);
	DELETE FROM restored WHERE relation = 'events.outbox_delivery';
	UPDATE restored SET content = content - '{moved_types,moved_except}'::text[] WHERE relation = 'events.outbox_subscriber'`

// storedRows creates a function that returns every row of the outbox and the audit as JSON.
const storedRows = `CREATE FUNCTION stored_rows() RETURNS TABLE (relation TEXT, content JSONB) LANGUAGE plpgsql AS $$
	BEGIN
		FOR relation IN SELECT schemaname || '.' || tablename FROM pg_tables WHERE schemaname IN ('events', 'audit') LOOP
			RETURN QUERY EXECUTE format('SELECT %L::text, to_jsonb(t) FROM %s t', relation, relation);
		END LOOP;
	END $$`

func (r release) receiveAgain() {
	rows, _ := r.db.Pool.Query(r.Context(), "SELECT source, id FROM events.outbox_received")
	e := cloudevent.Event{Type: "Paid"}
	_, err := pgx.ForEachRow(rows, []any{&e.Source, &e.ID}, func() error {
		return pgx.BeginFunc(r.Context(), r.db.Pool, func(tx pgx.Tx) error {
			stored, err := inbox.Receive(r.Context(), tx, &e)
			if stored > 0 {
				r.Errorf("event %s of %s was stored again", e.ID, e.Source)
			}
			return err
		})
	})
	r.must(err)
}

func (r release) startWorker() {
	worker, err := outbox.NewWorker(configure(r.T, outbox.Config{DatabaseURL: r.db.URL, Audit: true, Group: unnamed}))
	r.must(err)
	r.must(worker.Subscribe(outbox.AnyType, "mail", r.handler("mail"), outbox.WithReceived(true)))
	r.must(worker.Subscribe("Paid", "ledger", r.handler("ledger")))
	pgtest.Run(r, worker)
}

// startGroups starts a worker for each named group in the table "subscriptions".
func (r release) startGroups() {
	workers := make(map[string]*outbox.Worker)
	var name, eventType string
	rows, _ := r.db.Pool.Query(r.Context(), "SELECT name, event_type FROM subscriptions WHERE name LIKE '%/%'")
	_, err := pgx.ForEachRow(rows, []any{&name, &eventType}, func() error {
		group, subscriber, _ := strings.Cut(name, "/")
		if workers[group] == nil {
			worker, err := outbox.NewWorker(configure(r.T, outbox.Config{DatabaseURL: r.db.URL, Group: group}))
			r.must(err)
			workers[group] = worker
		}
		return workers[group].Subscribe(eventType, subscriber, r.handler(name))
	})
	r.must(err)
	for _, worker := range workers {
		pgtest.Run(r, worker)
	}
}

// handler records the calls of a subscriber. As in the writer, every ledger is transactional.
func (r release) handler(name string) outbox.Handler {
	const call = "INSERT INTO calls VALUES (DEFAULT, $1, $2, $3, 'today')"
	if strings.HasSuffix(name, "ledger") {
		return outbox.TypedTx(appPool(r.T, r.db), func(ctx context.Context, tx pgx.Tx, e *outbox.Event, _ map[string]string) error {
			_, err := tx.Exec(ctx, call, name, e.ID, e.PublicID)
			return err
		})
	}
	return outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
		_, err := r.db.Pool.Exec(ctx, call, name, e.ID, e.PublicID)
		return err
	})
}

// deliver checks that each subscriber receives the events that the earlier release left
// undelivered, once and in order. A subscriber wants the type Paid, unless the writer has listed it
// in "subscriptions". The event that the earlier release skipped for a dropped type is not owed.
func (r release) deliver() {
	r.exec(`UPDATE events.outbox SET next_retry_at = now() WHERE next_retry_at < 'infinity';
		UPDATE events.outbox_owed SET next_retry_at = now() WHERE next_retry_at < 'infinity';
		UPDATE events.outbox_scheduled SET due_at = now();
		CREATE TABLE scheduled AS SELECT aggregate_id, event_type, payload FROM events.outbox_scheduled;
		CREATE TABLE subscribers AS VALUES ('mail'), ('ledger') UNION SELECT name FROM events.outbox_subscriber;
		CREATE TABLE IF NOT EXISTS subscriptions (name TEXT, event_type TEXT);
		INSERT INTO subscriptions SELECT name, 'Paid' FROM subscribers s (name) WHERE name NOT IN (SELECT name FROM subscriptions);
		CREATE TABLE IF NOT EXISTS withdrawn (id BIGINT);
		CREATE TABLE paused AS SELECT name FROM events.outbox_subscriber WHERE paused_at IS NOT NULL;
		CREATE VIEW parts AS
		SELECT o.id, o.aggregate_type, s.name, count(*) FILTER (WHERE c.outcome IN ('ok', 'committed', 'today')) AS got,
			count(*) FILTER (WHERE c.outcome = 'dead') > 0 OR o.id IN (TABLE withdrawn) AS dead
		FROM events.outbox o JOIN subscriptions s ON s.name = 'mail' OR o.event_type = s.event_type
		LEFT JOIN calls c ON c.event_id = o.id AND c.subscriber = s.name
		WHERE o.aggregate_type NOT IN ('discarded', 'skipped') GROUP BY o.id, s.name`)
	wait := func() {
		pgtest.Eventually(r, func() error {
			return r.none("still waiting", `SELECT id FROM parts WHERE got = 0 AND NOT dead AND name NOT IN (TABLE paused)
				UNION SELECT id FROM events.outbox WHERE published_at IS NULL AND next_retry_at IS DISTINCT FROM 'infinity' AND NOT EXISTS (TABLE paused)
					AND id NOT IN (SELECT outbox_id FROM events.outbox_owed WHERE next_retry_at = 'infinity')
				UNION SELECT outbox_id FROM events.outbox_owed WHERE next_retry_at < 'infinity' AND subscriber NOT IN (TABLE paused)
				UNION SELECT 0 FROM events.outbox_scheduled`)
		})
	}
	r.startWorker()
	r.startGroups()
	wait()
	r.must(r.none("scheduled and not published", "TABLE scheduled EXCEPT SELECT aggregate_id, event_type, payload FROM events.outbox"))
	r.must(r.none("called in a pause", "SELECT * FROM calls WHERE outcome = 'today' AND subscriber IN (TABLE paused)"))

	r.must(actions.Resume(r.Context(), r.db.Pool, "mail", admin.Order{}))
	r.exec("DELETE FROM paused")
	wait()
	r.must(r.none("lost, repeated, or no longer dead", "SELECT * FROM parts WHERE got <> (NOT dead)::int"))
	r.must(r.none("out of order", `SELECT * FROM (
		SELECT c.subscriber, o.id, lag(o.id) OVER (PARTITION BY c.subscriber, o.aggregate_id ORDER BY c.n) AS before
		FROM calls c JOIN events.outbox o ON o.id = c.event_id) c WHERE before > id`))

	r.retryDead(admin.Filter{State: admin.Dead})
	wait()
	r.must(r.none("lost, repeated or no longer withdrawn after the retry of dead letters",
		"SELECT * FROM parts WHERE got <> (id NOT IN (TABLE withdrawn))::int"))
	r.retryDead(admin.Filter{State: admin.Dead, IncludeWithdrawn: true})
	wait()
	r.must(r.none("lost or repeated by the retry of withdrawn events", "SELECT * FROM parts WHERE got <> 1"))
	r.must(r.none("another public id", "SELECT event_id FROM calls GROUP BY event_id HAVING count(DISTINCT public_id) > 1"))
	r.must(r.none("not in the audit", "SELECT id FROM events.outbox EXCEPT SELECT outbox_id FROM audit.events"))
}

func (r release) retryDead(filter admin.Filter) {
	dead, err := admin.Find(r.Context(), r.db.Pool, filter)
	r.must(err)
	_, err = admin.Retry(r.Context(), r.db.Pool, dead, admin.Order{})
	r.must(err)
}

// continueArchive archives into a file of the release. Then it puts the file's first event back, as
// the runbook does.
func (r release) continueArchive(original string) {
	before, err := os.ReadFile(original)
	r.must(err)
	path := filepath.Join(r.TempDir(), filepath.Base(original))
	r.must(os.WriteFile(path, before, 0o600))
	file, err := admin.OpenFile(path)
	r.must(err)
	r.exec(`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, published_at)
		VALUES ('order', gen_random_uuid(), 'Appended', '{}', now() - interval '1 day');
		INSERT INTO events.outbox_mark AS m
		SELECT s.name, e.id / 1024, set_bit(0::bit(1024), (e.id % 1024)::int, 1)
		FROM events.outbox e, events.outbox_subscriber s WHERE e.event_type = 'Appended'
		ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits | excluded.bits`)
	r.exec("DROP TABLE IF EXISTS audit.events") // The archive would keep that event, which has no copy.
	_, err = admin.Archive(r.Context(), r.db.Pool, admin.ArchiveOptions{Retention: time.Millisecond, Pause: -1, Copy: file.Copy})
	r.must(err)
	r.must(file.Close())

	lines, err := os.ReadFile(path)
	r.must(err)
	kept := bytes.HasPrefix(lines, before)
	if filepath.Ext(path) == ".gz" {
		unpacked, err := gzip.NewReader(bytes.NewReader(lines))
		r.must(err)
		lines, err = io.ReadAll(unpacked)
		r.must(err)
	}
	if !kept || !bytes.Contains(lines, []byte(`"Appended"`)) {
		r.Errorf("%s has become:\n%s", original, lines)
	}
	first, _, _ := bytes.Cut(lines, []byte("\n"))
	r.exec("TRUNCATE events.outbox CASCADE")
	r.exec("INSERT INTO events.outbox SELECT (jsonb_populate_record(NULL::events.outbox, $1)).*", first)
}

func TestCataloguesOfReleases(t *testing.T) {
	t.Parallel()
	type payment struct {
		Amount int      `json:"amount"`
		Notes  []string `json:"notes,omitempty"`
	}
	today, err := catalogue.New("billing", outbox.Define[payment]("Paid", "order"))
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range filesOfReleases(t, "*", "events.json") {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		old, err := catalogue.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		// A difference would make catalogue.Test fail in every service.
		if !bytes.Equal(old.JSON(), text) || !bytes.Equal(today.JSON(), text) {
			t.Errorf("%s is read as\n%s\nand written as\n%s", file, old.JSON(), today.JSON())
		}
	}
}
