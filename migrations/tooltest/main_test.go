package tooltest

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/migrations"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

const insert = `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
	VALUES ('order', gen_random_uuid(), 'Placed', '{}')`

// specification returns the SQL by which a team has made its own table.
func specification(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("../testdata/specification.sql")
	if err != nil {
		t.Fatal(err)
	}
	return "CREATE SCHEMA events;\n" + string(text)
}

// fill gives a table 10 MB of published events, and a dead letter of the team's poller.
func fill(t *testing.T, db *pgtest.DB) {
	t.Helper()
	db.Exec(t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, published_at)
		SELECT 'order', gen_random_uuid(), 'Placed', to_jsonb(repeat('x', 1800)), now() FROM generate_series(1, 5000)`)
	db.Exec(t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, retry_count, next_retry_at)
		VALUES ('order', gen_random_uuid(), 'Placed', '{}', 10, now())`)
}

// whilePublishing calls do while another session inserts events. It fails if an insert fails, or if
// an event is gone afterwards.
func whilePublishing(t *testing.T, db *pgtest.DB, do func()) {
	t.Helper()
	want := query[int](t, db, "SELECT count(*) FROM events.outbox")
	conn := db.Connect(t)
	running, stop := context.WithCancel(t.Context())
	defer stop()
	result := make(chan error, 1)
	go func() {
		var err error
		for err == nil && running.Err() == nil {
			// The sleep keeps each transaction open, so the migration has to wait for its lock.
			_, err = conn.Exec(t.Context(), insert+"; SELECT pg_sleep(0.005)")
			want++
		}
		result <- err
	}()
	do()
	stop()
	if err := <-result; err != nil {
		t.Fatalf("publish: %v", err)
	}
	if got := query[int](t, db, "SELECT count(*) FROM events.outbox"); got != want {
		t.Errorf("%d events, want %d", got, want)
	}
}

func query[T any](t *testing.T, db *pgtest.DB, sql string) T {
	t.Helper()
	var value T
	if err := db.Pool.QueryRow(t.Context(), sql).Scan(&value); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return value
}

func config(t *testing.T, db *pgtest.DB) *pgx.ConnConfig {
	t.Helper()
	parsed, err := pgx.ParseConfig(db.URL)
	if err != nil {
		t.Fatal(err)
	}
	return parsed
}

// requireCurrent fails unless the database has the whole schema of this build.
func requireCurrent(t *testing.T, db *pgtest.DB) {
	t.Helper()
	if version := query[int](t, db, "SELECT events.outbox_schema_version()"); version != migrations.Latest {
		t.Fatalf("version %d, want %d", version, migrations.Latest)
	}
	differences, err := migrations.Check(t.Context(), config(t, db))
	if err != nil || len(differences) > 0 {
		t.Fatalf("differences: %v, error: %v", differences, err)
	}
	if query[bool](t, db, "SELECT to_regclass('events.outbox_unpublished_aggregate_idx') IS NOT NULL") {
		t.Error("an index that a later step drops is still there")
	}
}

// requireAdopted fails unless the table of [fill] was adopted.
func requireAdopted(t *testing.T, db *pgtest.DB) {
	t.Helper()
	requireCurrent(t, db)
	if !query[bool](t, db, "SELECT adopted FROM events.outbox_meta") {
		t.Error("the table does not count as adopted")
	}
	if dead := query[int](t, db, "SELECT count(*) FROM events.outbox WHERE next_retry_at = 'infinity'"); dead != 1 {
		t.Errorf("%d dead letters, want 1", dead)
	}
}

// requireBareTable fails the test unless schema events contains only the team's original table.
func requireBareTable(t *testing.T, db *pgtest.DB) {
	t.Helper()
	const relations = `SELECT string_agg(relname, ' ' ORDER BY relname) FROM pg_class WHERE relnamespace = 'events'::regnamespace`
	const want = "outbox outbox_aggregate_idx outbox_event_type_occurred_idx outbox_id_seq outbox_pkey outbox_retry_due_idx outbox_unpublished_idx"
	if got := query[string](t, db, relations); got != want {
		t.Errorf("schema events has %s", got)
	}
	if functions := query[int](t, db, "SELECT count(*) FROM pg_proc WHERE pronamespace = 'events'::regnamespace"); functions > 0 {
		t.Errorf("schema events has %d functions", functions)
	}
}

func writeFile(t *testing.T, dir, name, text string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func writeScript(t *testing.T, dir, name string, format migrations.Format, from, to int) {
	t.Helper()
	script, err := migrations.Script(format, from, to)
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, dir, name, script)
}

func writeSteps(t *testing.T, dir string, format migrations.Format, from, to int) {
	t.Helper()
	if _, err := migrations.WriteFiles(dir, format, from, to); err != nil {
		t.Fatal(err)
	}
}
