package admin_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/auditfill"
)

func databaseWithAudit(t *testing.T) *pgtest.DB {
	t.Helper()
	db := pgtest.Database(t)
	if _, err := audit.Create(t.Context(), db.Pool); err != nil {
		t.Fatal(err)
	}
	return db
}

// seedPersonalData puts an e-mail address into every table that can hold data of an aggregate.
func seedPersonalData(t *testing.T, db *pgtest.DB, aggregateType, address string) {
	t.Helper()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	next := func() int64 { return fixture.PublishAbout(t, db, aggregateType, address) }
	archived := next()
	discarded := next()
	owed := next()
	pending := next()
	db.Exec(t, "UPDATE events.outbox SET published_at = now() - interval '1 year' WHERE id = $1", archived)
	db.Exec(t, "UPDATE events.outbox SET "+fixture.IsDead+" WHERE id = $1", discarded)
	fixture.AddOwedRow(t, db, owed, "mail", "2, 'no "+address+"', now() + interval '1 hour'")

	must(auditfill.Run(t.Context(), db.Pool, auditfill.Options{Pause: -1}))
	must(admin.Archive(t.Context(), db.Pool, admin.ArchiveOptions{
		Pause: -1,
		Copy:  admin.CopyTable(pgx.Identifier{"public", `Old "events"`}),
	}))
	must(admin.Discard(t.Context(), db.Pool, []admin.Part{{Event: discarded}}, admin.CopyTable(admin.Discarded), admin.Order{About: "error contains " + address}))
	db.Exec(t, "INSERT INTO events.outbox_attempt VALUES ($1, 'mail', now(), 1, $2)", owed, address)
	db.Exec(t, "SELECT events.schedule($1::text || $2::text, now() + interval '1 day', $1::text, $2::text, 'Reminded')", aggregateType, address)
	db.Exec(t, `INSERT INTO events.outbox_minute SELECT now(), gen_random_uuid(), jsonb_build_object('away', jsonb_build_object(
		'mail', jsonb_build_object('since', now(), 'reason', $2::text, 'aggregate', aggregate_id))) FROM events.outbox WHERE id = $1`, pending, address)
}

// insertStoppedGroup registers a named group without a worker. A plain DELETE then skips the events
// that this group has not received.
const insertStoppedGroup = "INSERT INTO events.outbox_subscriber (name, group_name, since) VALUES ('crm/sync', 'crm', '-infinity')"

// dumpDatabase runs pg_dump, and returns a function that lists the dump's lines that contain text.
func dumpDatabase(t *testing.T, db *pgtest.DB) func(text string) []string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "dump.sql")
	db.Client(t, "pg_dump", "--data-only", "--file="+file)
	dump, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return func(text string) []string {
		return slices.DeleteFunc(slices.Sorted(strings.Lines(string(dump))), func(line string) bool {
			return !strings.Contains(line, text)
		})
	}
}

func TestEraseLeavesNoTraceInADump(t *testing.T) {
	t.Parallel()
	db := databaseWithAudit(t)
	seedPersonalData(t, db, "customer", "ann@shop.test")
	seedPersonalData(t, db, "customer", "bob@shop.test")
	db.Exec(t, insertStoppedGroup+`; SELECT events.publish('namesake', events.aggregate_id('customer', 'ann@shop.test'), 'Changed', '"bob@shop.test"');
		INSERT INTO events.outbox_minute VALUES (now(), gen_random_uuid(), '{"away": {"older release": {"reason": "ann@shop.test"}}}');
		CREATE TABLE public.strangers AS SELECT 1::bigint AS id, jsonb_build_object('id', 1, 'by', 'bob@shop.test',
			'aggregate_type', 'customer', 'aggregate_id', events.aggregate_id('customer', 'ann@shop.test')) AS event`)

	before := dumpDatabase(t, db)
	want := map[string]int64{
		"events.outbox":           2,
		"events.outbox_scheduled": 1,
		"events.outbox_owed":      1,
		"events.outbox_attempt":   1,
		"events.outbox_discarded": 1,
		"audit.events":            2,
		`public.Old "events"`:     1,
		"public.strangers":        0,
		"events.outbox_action":    1,
		"events.outbox_minute":    2,
	}
	for _, dry := range []bool{true, false} {
		e, err := admin.Erase(t.Context(), db.Pool, "customer/ann@shop.test", admin.EraseOptions{By: "eve", DryRun: dry})
		got := make(map[string]int64)
		for _, table := range e.Tables {
			got[table.Name] = table.Rows
		}
		if err != nil || !maps.Equal(got, want) || e.Rows() != int64(len(before("ann@"))) {
			t.Fatalf("dry run %t: %v, %v; the dump had %q", dry, got, err, before("ann@"))
		}
	}

	if after := dumpDatabase(t, db); len(after("ann@")) > 0 || !slices.Equal(before("bob@"), after("bob@")) {
		t.Errorf("the dump has %q", after("@shop"))
	}
	e, err := admin.Erase(t.Context(), db.Pool, "customer/ann@shop.test", admin.EraseOptions{})
	if err != nil || e.Rows() != 0 {
		t.Errorf("again: %+v, %v", e, err)
	}
	if !fixture.QueryValue[bool](t, db, `SELECT array_agg(operator || ' ' || about) = ARRAY['eve customer/' ||
 events.aggregate_id('customer', 'ann@shop.test')]
		FROM events.outbox_action WHERE verb = 'erase'`) {
		t.Error("the record is wrong")
	}
}

func TestEraseNamesTheTablesThatKeepData(t *testing.T) {
	t.Parallel()
	db := databaseWithAudit(t)
	seedPersonalData(t, db, "customer", "ann")
	role, asWorker := db.AsWorker(t)
	db.Exec(t, fmt.Sprintf(`GRANT USAGE ON SCHEMA audit, public TO %s; GRANT SELECT ON audit.events TO %[1]s;
		CREATE TABLE public.ruled AS TABLE events.outbox_discarded; CREATE RULE stay AS ON DELETE TO public.ruled DO INSTEAD NOTHING;
		CREATE TABLE public.hidden AS TABLE events.outbox_discarded; ALTER TABLE public.hidden ENABLE ROW LEVEL SECURITY;
		ALTER TABLE events.outbox ENABLE ROW LEVEL SECURITY; CREATE POLICY whole ON events.outbox TO %[1]s USING (true);
		GRANT ALL ON public.ruled, public.hidden TO %[1]s; CREATE TABLE public.strangers (id BIGINT, event JSONB)`, role))

	e, err := admin.Erase(t.Context(), asWorker.Connect(t), "customer/ann", admin.EraseOptions{})
	var kept []string
	for _, table := range e.Tables {
		if table.Problem != "" {
			kept = append(kept, table.Name)
		}
	}
	if !errors.Is(err, admin.ErrDataRemains) ||
		!slices.Equal(kept, []string{"audit.events", `public.Old "events"`, "public.hidden", "public.ruled"}) {
		t.Errorf("%q, %v", kept, err)
	}
	if fixture.QueryValue[bool](t, db, "SELECT EXISTS (SELECT FROM events.outbox UNION SELECT FROM events.outbox_discarded)") {
		t.Error("the other tables were not erased")
	}
}

// Each writer commits while Erase is waiting for its locks. Erase must also remove the data that
// the writer has added.
func TestEraseWaitsForWriters(t *testing.T) {
	t.Parallel()
	sql := func(statements string) func(context.Context, pgx.Tx) error {
		return func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, statements)
			return err
		}
	}
	db := databaseWithAudit(t)
	for name, write := range map[string]func(context.Context, pgx.Tx) error{
		"a move of a due event":     sql("SELECT events.outbox_move_due()"),
		"an event behind a blocker": sql("SELECT FROM events.outbox FOR UPDATE; SELECT events.publish('customer', 42, 'Blocked')"),
		"a backfill": func(ctx context.Context, tx pgx.Tx) error {
			_, err := auditfill.Run(ctx, tx, auditfill.Options{Pause: -1})
			return err
		},
		"the first discard to a table": func(ctx context.Context, tx pgx.Tx) error {
			dead := []admin.Part{{Event: fixture.QueryValue[int64](t, db, "SELECT outbox_id FROM events.outbox_owed"), Subscriber: "mail"}}
			_, err := admin.Discard(ctx, tx, dead, admin.CopyTable(pgx.Identifier{"public", "fresh"}), admin.Order{})
			return err
		},
	} {
		fixture.AddOwedRow(t, db, fixture.PublishAbout(t, db, "customer", "42"), "mail", fixture.OwedDead)
		db.Exec(t, "UPDATE events.outbox SET "+fixture.IsRetrying+" WHERE id = $1", fixture.PublishAbout(t, db, "customer", "42"))
		db.Exec(t, "SELECT events.schedule('k', now(), 'customer', 42, 'Reminded')")

		erased := make(chan error, 1)
		err := pgx.BeginFunc(t.Context(), db.Connect(t), func(tx pgx.Tx) error {
			if err := write(t.Context(), tx); err != nil {
				return err
			}
			go func() {
				_, err := admin.Erase(t.Context(), db.Pool, "customer/42", admin.EraseOptions{})
				erased <- err
			}()
			pgtest.Eventually(t, func() error {
				if len(erased) == 0 && !fixture.QueryValue[bool](t, db, "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock')") {
					return errors.New("the erasure does not wait")
				}
				return nil
			})
			return nil
		})
		if err != nil {
			t.Fatal(name, err)
		}
		if err := <-erased; err != nil {
			t.Fatal(name, err)
		}
		left, err := admin.Erase(t.Context(), db.Pool, "customer/42", admin.EraseOptions{})
		if err != nil || left.Rows() > 0 {
			t.Errorf("%s left %+v, %v", name, left, err)
		}
	}
}

// Erase rejects malformed names, and the ambiguous "a/b/c", which matches two aggregates.
func TestEraseNeedsOneAggregate(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	fixture.PublishAbout(t, db, "a", "b/c")
	fixture.PublishAbout(t, db, "a/b", "c")
	fixture.PublishAbout(t, db, "a", "b/d")
	for _, name := range []string{"", "a", "a/", "/c", "a/\x00", "a/b/c"} {
		if e, err := admin.Erase(t.Context(), db.Pool, name, admin.EraseOptions{}); err == nil {
			t.Errorf("%q: %+v", name, e)
		}
	}
	e, err := admin.Erase(t.Context(), db.Pool, "a/b/d", admin.EraseOptions{})
	if err != nil || fixture.QueryValue[int](t, db, "SELECT count(*) FROM events.outbox") != 2 {
		t.Errorf("got %+v, error %v", e, err)
	}
}

// `outbox publish` reads 32 hexadecimal digits as a UUID, but the SQL function events.publish reads
// them as a key. Erase must try both.
func TestEraseFindsAUUIDWithoutDashes(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	const (
		id     = "018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091"
		digits = "018f6b1e7c5d7e2a8a3b4c5d6e7f8091"
	)
	fixture.PublishAbout(t, db, "customer", id)
	e, err := admin.Erase(t.Context(), db.Pool, "customer/"+digits, admin.EraseOptions{DryRun: true})
	if err != nil || e.Rows() != 1 {
		t.Errorf("the UUID alone: %+v, %v", e, err)
	}
	fixture.PublishAbout(t, db, "customer", digits)
	_, err = admin.Erase(t.Context(), db.Pool, "customer/"+digits, admin.EraseOptions{})
	if err == nil || !strings.Contains(err.Error(), "customer/"+id) {
		t.Errorf("the UUID and the key: %v", err)
	}
	if n := fixture.QueryValue[int](t, db, "SELECT count(*) FROM events.outbox"); n != 2 {
		t.Errorf("%d events are left, want both", n)
	}
}

// A plain DELETE skips undelivered events, and warns once per statement. Discard and Erase do not
// warn.
func TestSkippedDeleteWarnsOnce(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, insertStoppedGroup+"; SELECT events.publish('customer', n, 'Changed') FROM generate_series(1, 4) n")
	dead := fixture.AddEvent(t, db, 1, fixture.IsDead)
	warnings := 0
	config := db.Pool.Config().ConnConfig
	config.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) {
		if n.SeverityUnlocalized == "WARNING" && strings.Contains(n.Hint, "outbox dead discard") {
			warnings++
		}
	}
	conn, err := pgx.ConnectConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	tx, err := conn.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	_, err = admin.Discard(t.Context(), tx, []admin.Part{{Event: dead}}, admin.CopyTable(admin.Discarded), admin.Order{})
	if err != nil {
		t.Fatal(err)
	}
	// Erase must not leave the protecting trigger disabled for the rest of the transaction.
	if _, err := admin.Erase(t.Context(), tx, "customer/1", admin.EraseOptions{}); err != nil {
		t.Fatal(err)
	}
	for want := 1; want <= 2; want++ {
		if deleted, err := tx.Exec(t.Context(), "DELETE FROM events.outbox"); err != nil ||
			deleted.RowsAffected() != 0 || warnings != want {
			t.Errorf("%s, %v, %d warnings, want %d", deleted, err, warnings, want)
		}
	}
}
