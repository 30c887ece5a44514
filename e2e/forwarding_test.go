package e2e_test

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/migrations"
)

const (
	adoptionGuide = "../docs/adopting.md"
	legacyTable   = "legacy.outbox"
)

// tableShape describes a team's own outbox table.
type tableShape struct {
	table   string
	columns string
	values  string            // the rest of an INSERT, from the texts key, type and payload
	order   string            // the column whose order the guide promises to keep
	history string            // SQL that runs before the move
	edits   []string          // pairs of old and new text, from "Adapt the script"
	odd     map[string]string // payloads that jsonb rejects, and the data that arrives for them
	binary  bool              // whether every payload arrives as base64
}

var tableShapes = map[string]tableShape{
	"a UUID key with processed_at": {
		table: legacyTable,
		columns: `id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregate_type varchar(50),
			aggregate_id text, payload json, processed_at timestamptz`,
		values: "(aggregate_type, aggregate_id, event_type, payload) SELECT key, key, type, payload::json",
		order:  "created_at",
		odd:    map[string]string{`"\u0000"`: `"\"\\u0000\""`},
	},
	"a boolean without an aggregate": {
		table:   legacyTable,
		columns: "id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, payload bytea, sent boolean",
		values:  "(event_type, payload) SELECT type, payload::bytea",
		order:   "id",
		edits: []string{
			"processed_at IS NULL", "sent IS NOT TRUE",
			"processed_at = now()", "sent = true",
			"processed_at = NULL", "sent = false",
			"created_at, ctid", "id",
			"r.aggregate_type", "'legacy'",
			"r.aggregate_id", "'all'",
			"r.payload::jsonb", "convert_from(r.payload, 'UTF8')::jsonb",
		},
		odd: map[string]string{`\xff00`: `"\\xff00"`},
	},
	"a status and binary payloads": {
		table: legacyTable,
		columns: `id bigserial PRIMARY KEY, aggregate_type text, aggregate_id text, payload bytea,
			status text NOT NULL DEFAULT 'pending', processed_at timestamptz`,
		values: "(aggregate_type, aggregate_id, event_type, payload) SELECT key, key, type, payload::bytea",
		order:  "id",
		edits: []string{
			"processed_at IS NULL", "status = 'pending'",
			"processed_at = now()", "status = 'sent'",
			"processed_at = NULL", "status = 'pending'",
			"created_at, ctid", "id",
			"r.payload::jsonb", "to_jsonb(replace(encode(r.payload, 'base64'), chr(10), ''))",
		},
		odd:    map[string]string{`\xff00`: `"/wA="`, `\x2031`: `"IDE="`}, // The second is also JSON.
		binary: true,
	},
	"the name events.outbox": {
		table: "events.outbox",
		columns: `id bigserial PRIMARY KEY, aggregate_type text, aggregate_id text, payload text,
			processed_at timestamp, attempts int DEFAULT 0 CONSTRAINT outbox_retry_nonneg CHECK (attempts >= 0)`,
		values: "(aggregate_type, aggregate_id, event_type, payload) SELECT key, key, type, payload",
		order:  "id",
		history: `CREATE INDEX outbox_aggregate_idx ON events.outbox (aggregate_id);
			INSERT INTO events.outbox (event_type, attempts) VALUES ('GivenUp', 5)`,
		edits: []string{
			"processed_at IS NULL", "processed_at IS NULL AND attempts < 5",
			"created_at, ctid", "id",
		},
		odd: map[string]string{"<paid/>": `"<paid/>"`, "": `""`},
	},
}

// forwarding is a team that follows "Forward the events". Its poller and its worker both record
// their deliveries in the table handled.
type forwarding struct {
	tableShape
	t                  *testing.T
	db, owner, service *pgtest.DB
	ownerRole          string
	publisher          *pgx.Conn
	deployed           atomic.Bool // whether the service uses legacyTable as its table's name

	cutOver, moveTable, dropView, goBack string // the guide's scripts
}

func newForwarding(t *testing.T, shape tableShape) *forwarding {
	t.Helper()
	f := &forwarding{tableShape: shape, t: t, db: pgtest.EmptyDatabase(t)}
	f.readGuide()

	var serviceRole string
	f.ownerRole, f.owner = f.db.AsRole(t)
	serviceRole, f.service = f.db.AsRole(t)
	f.publisher = f.service.Connect(t)
	schema, _, _ := strings.Cut(f.table, ".")
	// Only awaitDelivered reads the column position. The unique index provokes conflicts.
	f.db.Exec(t, fmt.Sprintf(`CREATE SCHEMA %[1]s AUTHORIZATION %[4]s;
		CREATE TABLE %[2]s (%[3]s, event_type text, created_at timestamptz DEFAULT now(), position serial);
		CREATE UNIQUE INDEX ON %[2]s (event_type) WHERE event_type IN ('Once', 'Dead');
		ALTER TABLE %[2]s OWNER TO %[4]s;
		GRANT CREATE ON DATABASE %[6]s TO %[4]s;
		GRANT USAGE ON SCHEMA %[1]s TO %[5]s;
		GRANT USAGE ON ALL SEQUENCES IN SCHEMA %[1]s TO %[5]s;
		GRANT INSERT ON %[2]s TO %[5]s;
		CREATE TABLE handled (turn serial, old_id text, aggregate uuid, data jsonb);`,
		schema, f.table, f.columns, f.ownerRole, serviceRole, f.db.Name)+f.history)
	return f
}

func (f *forwarding) readGuide() {
	f.t.Helper()
	page := documented.Read(f.t, adoptionGuide)
	for _, edit := range f.edits {
		if !strings.Contains(page, "`"+edit+"`") {
			f.t.Fatalf("the guide lacks %q, want every edit that this table needs", edit)
		}
	}
	var scripts []string
	for _, block := range documented.Blocks(f.t, adoptionGuide) {
		if block.Heading == "Forward the events" || block.Heading == "Special cases" {
			scripts = append(scripts, f.adapt(block.Text))
		}
	}
	if len(scripts) != 4 {
		f.t.Fatalf("the guide has %d scripts, want the 4 that this test runs", len(scripts))
	}
	f.cutOver = scripts[0]
	f.goBack = scripts[1]
	f.moveTable = scripts[2]
	f.dropView = scripts[3]
}

func (f *forwarding) adapt(sql string) string { return strings.NewReplacer(f.edits...).Replace(sql) }

// tableName returns the name that the service's current release uses.
func (f *forwarding) tableName() string {
	if f.deployed.Load() {
		return legacyTable
	}
	return f.table
}

// insert returns the service's statement. It inserts three rows with equal created_at, from a key,
// a type and a payload.
func (f *forwarding) insert() string {
	return "INSERT INTO " + f.tableName() + f.values + ` FROM generate_series(1, 3),
		(VALUES ($1::text, $2::text, $3::text)) v (key, type, payload) ON CONFLICT DO NOTHING`
}

// publish inserts three rows. Each argument is a string, or nil for NULL.
func (f *forwarding) publish(key, eventType, payload any) {
	f.t.Helper()
	f.exec(f.publisher, f.insert(), key, eventType, payload)
}

// keepPublishing starts a publisher. progress waits for a publish that begins after the call.
func (f *forwarding) keepPublishing() (progress, stop func()) {
	conn := f.service.Connect(f.t)
	ctx, cancel := context.WithCancel(f.t.Context())
	published := make(chan struct{})
	go func() {
		defer close(published)
		for i := 0; ctx.Err() == nil; i++ {
			_, err := conn.Exec(context.WithoutCancel(ctx), f.insert(), fmt.Sprint(i%3), "Live", "{}")
			if err != nil {
				f.t.Errorf("publish: %v, want no error at any point of the move", err)
				return
			}
			select {
			case published <- struct{}{}:
			case <-time.After(20 * time.Millisecond): // This only limits the rate.
			}
		}
	}()
	stop = func() {
		cancel()
		for range published {
		}
	}
	f.t.Cleanup(stop)
	return func() {
		<-published
		<-published
	}, stop
}

// poll runs the team's poller once.
func (f *forwarding) poll() {
	f.t.Helper()
	f.db.Exec(f.t, f.adapt(`WITH batch AS (
		UPDATE `+f.tableName()+` SET processed_at = now() WHERE processed_at IS NULL RETURNING id)
		INSERT INTO handled (old_id) SELECT id FROM batch`))
}

// install migrates, and gives the table's owner the grants that the guide names.
func (f *forwarding) install() {
	f.t.Helper()
	if err := migrations.Apply(f.t.Context(), f.db.URL); err != nil {
		f.t.Fatal(err)
	}
	f.db.Exec(f.t, "REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA events FROM PUBLIC")
	for _, job := range []string{"publisher", "viewer"} {
		f.db.Exec(f.t, documented.Grants(f.t, "..", job, f.ownerRole))
	}
}

// startWorker starts a worker that fails the types Dead and Retried, and does not want Unwanted.
func (f *forwarding) startWorker() *running {
	f.t.Helper()
	failures := map[string]error{
		"Dead":    outbox.Permanent(errors.New("declined")),
		"Retried": outbox.RetryAfter(time.Hour, errors.New("busy")),
	}
	return startWorker(f.t, outbox.Config{DatabaseURL: f.db.URL}, func(w *outbox.Worker) {
		for _, eventType := range []string{"Live", "Paid", "Once", "unknown"} {
			w.Subscribe(eventType, "record", outbox.HandlerFunc(f.record))
		}
		for eventType, err := range failures {
			w.Subscribe(eventType, "record", outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return err }))
		}
	})
}

func (f *forwarding) record(ctx context.Context, e *outbox.Event) error {
	_, err := f.db.Pool.Exec(ctx, "INSERT INTO handled (old_id, aggregate, data) VALUES ($1, $2, $3)",
		e.Metadata.CausationID, e.AggregateID, string(e.Data))
	return err
}

// runAmidTransactions runs a script while two transactions of the service are open. One has
// published, and commits while the script waits. The other publishes afterwards, with its old
// snapshot.
func (f *forwarding) runAmidTransactions(script string) {
	f.t.Helper()
	early := f.service.Connect(f.t)
	f.exec(early, "BEGIN")
	f.exec(early, f.insert(), "open", "Paid", `"open"`)
	late := f.service.Connect(f.t)
	f.exec(late, "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1")

	owner := f.owner.Connect(f.t)
	f.exec(owner, "SET default_transaction_isolation = 'repeatable read'")
	var ran sync.WaitGroup
	ran.Go(func() {
		_, err := owner.Exec(f.t.Context(), script)
		for errtext.SQLState(err) == errtext.LockNotAvailable {
			_, err = owner.Exec(f.t.Context(), "ROLLBACK;"+script)
		}
		if err != nil {
			f.t.Errorf("got %v, want no error from:\n%s", err, script)
			_ = owner.Close(f.t.Context())
		}
	})
	f.t.Cleanup(ran.Wait)
	awaitRows(f.t, f.db.Pool, "pg_locks", 1, fmt.Sprint("NOT granted AND pid = ", owner.PgConn().PID()))
	f.exec(early, "COMMIT")
	ran.Wait()
	f.exec(late, f.insert(), "open", "Paid", `"open"`)
	f.exec(late, "COMMIT")
}

func (f *forwarding) exec(conn *pgx.Conn, sql string, args ...any) {
	f.t.Helper()
	if _, err := conn.Exec(f.t.Context(), sql, args...); err != nil {
		f.t.Fatalf("%s: %v", sql, err)
	}
}

// publishOddRows publishes rows that events.publish would refuse, or that look like an envelope.
// It returns the data that a handler must get for them.
func (f *forwarding) publishOddRows() []string {
	f.t.Helper()
	const ownEnvelope = `{"version": 2, "data": {"cents": 4200}, "tenant": "acme"}`
	f.publish("", "", ownEnvelope)
	f.publish(nil, nil, nil)
	want := []string{ownEnvelope, "null"}
	if f.binary {
		want[0] = `"` + base64.StdEncoding.EncodeToString([]byte(ownEnvelope)) + `"`
	}
	for payload, data := range f.odd {
		f.publish("odd", "Paid", payload)
		want = append(want, data)
	}
	return want
}

// expect fails the test unless a query returns want rows.
func (f *forwarding) expect(want int, what, query string, args ...any) {
	f.t.Helper()
	var got int
	err := f.db.Pool.QueryRow(f.t.Context(), "SELECT count(*) FROM ("+query+") q", args...).Scan(&got)
	if err != nil || got != want {
		f.t.Errorf("got %d %s, want %d (error: %v)", got, what, want, err)
	}
}

// awaitDelivered waits until every row that was inserted so far has been handled.
func (f *forwarding) awaitDelivered() {
	f.t.Helper()
	f.publish("last", "Paid", "{}")
	awaitRows(f.t, f.db.Pool, legacyTable, 0, `event_type IS DISTINCT FROM 'GivenUp'
		AND id::text NOT IN (SELECT old_id FROM handled)
		AND position <= (SELECT max(position) FROM legacy.outbox WHERE event_type = 'Paid')`)
}

const repeatedRows = "SELECT old_id FROM handled GROUP BY old_id HAVING count(*) > 1"

func TestDocumentedForwarding(t *testing.T) {
	t.Parallel()
	for name, shape := range tableShapes {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newForwarding(t, shape)
			progress, stopPublishing := f.keepPublishing()
			progress()
			if f.table != legacyTable {
				f.runAmidTransactions(f.moveTable)
				progress()
				f.poll()
				f.deployed.Store(true)
				progress()
				f.exec(f.owner.Connect(t), f.dropView)
			}
			f.install()
			worker := f.startWorker()
			f.poll()

			f.testCutOver(progress)
			f.testWayBack(worker, progress)
			f.testSecondMove(stopPublishing)
		})
	}
}

func (f *forwarding) testCutOver(progress func()) {
	f.publishOddRows()
	progress()
	f.runAmidTransactions(f.cutOver)
	progress()
	odd := f.publishOddRows()
	f.publish("once", "Once", `"once"`)
	f.poll() // The poller starts by mistake.
	f.awaitDelivered()

	f.expect(0, "repeated events", repeatedRows)
	f.expect(0, "of the poller's dead letters in Outbox", "SELECT FROM events.outbox WHERE event_type = 'GivenUp'")
	f.expect(1, "events for rows with ON CONFLICT", "SELECT FROM events.outbox WHERE event_type = 'Once'")
	for _, data := range odd {
		f.expect(6, "events with the data "+data, "SELECT FROM handled WHERE data = $1", data)
	}
	// Concurrent publishers have no order among them, so the live one is compared only with itself.
	f.expect(0, "events out of order", `SELECT FROM (
		SELECT `+f.order+` < lag(`+f.order+`) OVER (PARTITION BY aggregate, event_type = 'Live' ORDER BY turn) AS overtaken
		FROM handled JOIN legacy.outbox ON id::text = old_id WHERE aggregate IS NOT NULL) turns
		WHERE overtaken`)
}

// testWayBack goes back with three unwanted events, a dead letter, a retry, events behind that
// retry, and pending events.
func (f *forwarding) testWayBack(worker *running, progress func()) {
	for _, eventType := range []string{"Unwanted", "Dead", "Retried", "Paid"} {
		f.publish("failing", eventType, "{}")
	}
	eventually(f.t, f.db.Pool, 5, "published_at IS NULL AND id IN (SELECT id FROM events.outbox_failures)")
	if err := worker.stop(); err != nil {
		f.t.Fatal(err)
	}
	progress()
	f.runAmidTransactions(f.goBack)
	f.db.Exec(f.t, `CREATE TABLE first_move AS
		SELECT published_at, payload #>> '{metadata,causation_id}' AS old_id FROM events.outbox`)
	progress()
	f.poll()
	f.expect(0, "events lost on the way back", "SELECT old_id FROM first_move EXCEPT SELECT old_id FROM handled")
	f.expect(0, "repeats of events that had published_at",
		repeatedRows+" EXCEPT SELECT old_id FROM first_move WHERE published_at IS NULL")
	pgtest.Eventually(f.t, func() error { return actions.ForgetGroup(f.t.Context(), f.db.Pool, defaultGroup) })
}

// testSecondMove forwards again, to a worker that handles every type.
func (f *forwarding) testSecondMove(stopPublishing func()) {
	unwanted, err := inspect.Find(f.t.Context(), f.db.Pool, inspect.Filter{State: admin.Dead})
	if err != nil {
		f.t.Fatal(err)
	}
	if _, err := actions.Discard(f.t.Context(), f.db.Pool, unwanted, admin.CopyTable(admin.Discarded), actions.Order{}); err != nil {
		f.t.Fatal(err)
	}
	startWorker(f.t, outbox.Config{DatabaseURL: f.db.URL, BeginNow: true}, func(w *outbox.Worker) {
		w.Subscribe(outbox.AnyType, "record", outbox.HandlerFunc(f.record))
	})
	f.runAmidTransactions(f.cutOver)
	stopPublishing()
	f.publish("failing", "Paid", "{}") // A repeat of this aggregate's failures would come first.
	f.awaitDelivered()
	f.expect(0, "events that came again after the poller had handled them", `SELECT FROM handled poller
		JOIN handled later USING (old_id) WHERE poller.data IS NULL AND later.turn > poller.turn`)
}
