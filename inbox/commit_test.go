package inbox_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/migrations"
	"github.com/outbox/outbox/sink/cloudevent"
)

func exec(t *testing.T, pool *pgxpool.Pool, sql string) {
	t.Helper()
	if _, err := pool.Exec(t.Context(), sql); err != nil {
		t.Fatal(err)
	}
}

func value[T any](t *testing.T, pool *pgxpool.Pool, sql string, args ...any) (v T) {
	t.Helper()
	if err := pool.QueryRow(t.Context(), sql, args...).Scan(&v); err != nil {
		t.Fatal(err)
	}
	return v
}

// poolWith returns a plain pgx pool, as a service would create it, with additional parameters in
// its connection URL.
func poolWith(t *testing.T, address, parameters string) *pgxpool.Pool {
	t.Helper()
	u, err := url.Parse(address)
	if err != nil {
		t.Fatal(err)
	}
	u.RawQuery = strings.Trim(u.RawQuery+"&"+parameters, "&")
	pool, err := pgxpool.New(t.Context(), u.String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	return pool
}

// trigger returns the SQL for a trigger named fault, which runs before each insert.
func trigger(body string) string {
	return `CREATE FUNCTION fault() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN ` + body + `; END$$;
		CREATE TRIGGER fault BEFORE INSERT ON events.outbox FOR EACH ROW EXECUTE FUNCTION fault()`
}

// A database failure is temporary whatever its SQLSTATE, and never makes the inbox refuse an event.
// The role has only the documented grants.
func TestDatabaseFaultsMakeEventsWait(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	role := db.Name + "_receiver"
	exec(t, db.Pool, fmt.Sprintf(`CREATE ROLE %[1]s; GRANT USAGE ON SCHEMA events TO %[1]s; GRANT USAGE ON events.outbox_id_seq TO %[1]s;
		GRANT INSERT (aggregate_type, aggregate_id, event_type, payload, occurred_at) ON events.outbox TO %[1]s;
		GRANT SELECT, INSERT ON events.outbox_received TO %[1]s;
		SELECT events.publish('own', i, 'Old') FROM generate_series(1, 20) i`, role))
	defer exec(t, db.Pool, "DROP OWNED BY "+role+"; DROP ROLE "+role)
	in := newInbox(t, inbox.Config{DB: poolWith(t, db.URL, "role="+role), CallersAuthenticated: true})
	const (
		table       = "ALTER TABLE events.outbox "
		dropTrigger = "DROP FUNCTION fault CASCADE"
	)
	for _, tt := range []struct{ name, fault, repair, says string }{
		{"the sequence is behind", "SELECT setval('events.outbox_id_seq', 1)", "SELECT setval('events.outbox_id_seq', 100)", "23505"},
		{"the sequence is used up", "SELECT setval('events.outbox_id_seq', 9223372036854775807)", "SELECT setval('events.outbox_id_seq', 200)", "2200H"},
		{"the code of a full NOTIFY queue", trigger("RAISE program_limit_exceeded"), dropTrigger, "54000"},
		{"a trigger cannot convert", trigger("PERFORM convert_to('€', 'LATIN1')"), dropTrigger, "22P05"},
		{"a trigger skips rows", trigger("RETURN NULL"), dropTrigger, "skips rows"},
		{"a constraint", table + "ADD CONSTRAINT fault CHECK (false) NOT VALID", table + "DROP CONSTRAINT fault", "23514"},
		{
			"a constraint at the commit",
			"CREATE TABLE known (id BIGINT PRIMARY KEY);" + table + "ADD FOREIGN KEY (id) REFERENCES known INITIALLY DEFERRED NOT VALID",
			"DROP TABLE known CASCADE", "23503",
		},
		{"row security", table + "ENABLE ROW LEVEL SECURITY", table + "DISABLE ROW LEVEL SECURITY", "row-level security"},
	} {
		before := len(events(t, db))
		good := newEvent(tt.name)
		bad := newEvent(tt.name + "\x00")
		exec(t, db.Pool, tt.fault)
		for _, e := range []*cloudevent.Event{good, bad} { // keeping the refused one fails too
			if err := in.Store(t.Context(), []*cloudevent.Event{e}); err == nil || !strings.Contains(err.Error(), tt.says) {
				t.Errorf("%s: %v", tt.name, err)
			}
		}
		if got := answer(in, request(t, map[string]string{"Ce-Id": tt.name, "Ce-Source": "/s", "Ce-Type": "T"}, "1")); got.Code != 503 {
			t.Errorf("%s: %d %s", tt.name, got.Code, got.Body)
		}
		exec(t, db.Pool, tt.repair)
		err := in.Store(t.Context(), []*cloudevent.Event{good, bad})
		if list := events(t, db)[before:]; err != nil || len(list) != 2 || list[0].EventType != good.Type || list[1].EventType != "outbox.refused" {
			t.Errorf("%s: after the repair: %+v, %v", tt.name, list, err)
		}
	}
}

// The inbox waits for another receiver that has stored the same event, and then stores the rest
// durably. The settings of the pool do not matter.
func TestAnyPool(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	exec(t, db.Pool, trigger("ASSERT NEW.event_type = 'OrderPlaced' OR current_setting('synchronous_commit') = 'on'; RETURN NEW")+`;
		DROP TRIGGER fault ON events.outbox;
		CREATE CONSTRAINT TRIGGER fault AFTER INSERT ON events.outbox INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION fault()`)
	for _, mode := range []string{"cache_statement", "cache_describe", "describe_exec", "exec", "simple_protocol"} {
		for _, isolation := range []string{"repeatable%20read", "serializable"} {
			t.Run(mode+" "+isolation, func(t *testing.T) {
				pool := poolWith(t, db.URL, "synchronous_commit=off&default_query_exec_mode="+mode+"&default_transaction_isolation="+isolation)
				in := newInbox(t, inbox.Config{DB: pool})
				before := len(events(t, db))
				both := newEvent(t.Name())
				own := newEvent(t.Name() + " own")
				own.Type = `Müller's "$1" \ {€}`
				other, err := pool.Begin(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				defer other.Rollback(t.Context())
				if _, err := inbox.Receive(t.Context(), other, both); err != nil {
					t.Fatal(err)
				}
				stored := make(chan error, 1)
				go func() { stored <- in.Store(t.Context(), []*cloudevent.Event{both, own}) }()
				pgtest.Eventually(t, func() error {
					return db.Pool.QueryRow(t.Context(), "SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'transactionid'").Scan()
				})
				if err := other.Commit(t.Context()); err != nil {
					t.Fatal(err)
				}
				err = <-stored
				if list := events(t, db)[before:]; err != nil || len(list) != 2 || list[1].EventType != own.Type {
					t.Errorf("%+v, %v", list, err)
				}
			})
		}
	}
}

// A pool whose client_encoding is LATIN1 does not corrupt text. An event with a character outside
// LATIN1 is refused, and kept as a dead letter.
func TestLatin1Database(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	name := db.Name + "_latin1"
	exec(t, db.Pool, "CREATE DATABASE "+name+" TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C'")
	defer exec(t, db.Pool, "DROP DATABASE "+name+" WITH (FORCE)")
	address := strings.Replace(db.URL, db.Name, name, 1)
	if err := migrations.Apply(t.Context(), address); err != nil {
		t.Fatal(err)
	}
	in := newInbox(t, inbox.Config{DB: poolWith(t, address, ""), CallersAuthenticated: true})
	reader := poolWith(t, address, "client_encoding=UTF8")
	err := in.Store(t.Context(), []*cloudevent.Event{
		{ID: "1", Source: "/s", Type: "T", Data: []byte(`"€"`)},
		{ID: "2", Source: "/s", Type: "T", Data: []byte(`"\u20ac"`)},
		{ID: "3", Source: "/s", Type: "€"},
		{ID: "€", Source: "/s", Type: "T"},
		{ID: "ü", Source: "/s", Type: "Gebühr", Data: []byte(`"Müller"`)},
	})
	if err != nil {
		t.Fatal(err)
	}
	got := value[string](t, reader, `SELECT string_agg(concat_ws(' ', event_type, payload #>> '{data,body}', payload #>> '{data,body_base64}',
		CASE WHEN aggregate_type = '/s' THEN payload ->> 'data' END), ', ' ORDER BY id) FROM events.outbox`)
	if want := `Gebühr Müller, outbox.refused IuKCrCI=, outbox.refused "\u20ac", outbox.refused, outbox.refused`; got != want {
		t.Errorf("stored %s, want %s", got, want)
	}
	if got := answer(in, request(t, map[string]string{"Ce-Id": "4", "Ce-Source": "/s", "Ce-Type": "T"}, `"€"`)); got.Code != 422 || !strings.Contains(got.Body.String(), "LATIN1") {
		t.Errorf("%d %s", got.Code, got.Body)
	}

	// Publishing does not corrupt text either.
	m := outbox.Message{AggregateType: "ä", AggregateID: outbox.AggregateID("a", 1), EventType: "ö", Data: "ü"}
	err = pgx.BeginFunc(t.Context(), poolWith(t, address, ""), func(tx pgx.Tx) (err error) {
		_, err = outbox.Publish(t.Context(), tx, m)
		if err == nil {
			_, err = outbox.PublishBatch(t.Context(), tx, []outbox.Message{m})
		}
		return err
	})
	if n := value[int](t, reader, "SELECT count(*) FROM events.outbox WHERE aggregate_type || event_type || (payload ->> 'data') = 'äöü'"); err != nil || n != 2 {
		t.Errorf("%d of 2 published events are intact: %v", n, err)
	}
}

// A statement_timeout that was chosen for web requests does not block a large batch forever.
func TestShortStatementTimeout(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	exec(t, db.Pool, trigger("PERFORM pg_sleep(600) WHERE current_setting('statement_timeout') <> '0'; RETURN NEW"))
	in := newInbox(t, inbox.Config{DB: poolWith(t, db.URL, "statement_timeout=100")})
	pgtest.Eventually(t, func() error { return in.Store(t.Context(), []*cloudevent.Event{newEvent("a")}) })
	if n := len(events(t, db)); n != 1 {
		t.Errorf("%d events are stored", n)
	}
}
