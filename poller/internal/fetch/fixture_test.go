package fetch

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/readplan"
	"github.com/outbox/outbox/poller/internal/session"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// ample is a number of rows or bytes that no test reaches.
const ample = 1 << 20

var (
	// order and user are in different partitions.
	order = queue.Aggregate{Type: "order", ID: uuid.UUID{1}}
	user  = queue.Aggregate{Type: "user", ID: uuid.UUID{2}}
	noon  = time.Date(2024, 5, 17, 12, 0, 0, 0, time.UTC)
)

// fixture is a source on a real database, for one subscriber of the type Placed.
type fixture struct {
	*Source
	*tracer
	t    *testing.T
	db   *pgtest.DB
	conn *pgx.Conn // the source's connection
	mail roster.Subscriber
}

// scenario runs a subtest that starts with a new source, and without events.
type scenario func(name string, test func(*testing.T, *fixture))

// scenarios creates a database, on which the subtests of t take turns.
func scenarios(t *testing.T) scenario {
	t.Helper()
	shared := fixture{db: pgtest.Database(t), tracer: new(tracer)}
	config := pgsession.Config(shared.db.Pool.Config().ConnConfig, "owner")
	config.Tracer = shared.tracer
	conn, err := pgx.ConnectConfig(t.Context(), config)
	expect.NoError(t, err)
	t.Cleanup(func() { session.Close(t.Context(), conn) })
	shared.conn = conn
	_, err = eventsdb.New(conn).TuneSession(t.Context())
	expect.NoError(t, err)
	return func(name string, test func(*testing.T, *fixture)) {
		t.Run(name, func(t *testing.T) { test(t, newFixture(t, shared)) })
	}
}

func newFixture(t *testing.T, f fixture) *fixture {
	f.t = t
	f.mail = roster.Subscriber{Name: "shop/mail", Patterns: []string{"Placed"}}
	f.exec(`DELETE FROM events.outbox_owed; DELETE FROM events.outbox_subscriber;
		DELETE FROM events.outbox; DELETE FROM events.outbox_action`)
	f.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, group_name, types, patterns, since)
		VALUES ($1, 'shop', $2, $2, '-infinity')`, f.mail.Name, f.mail.Patterns)
	origin := &queue.Origin{HandlerContext: t.Context()}
	err := f.db.Pool.QueryRow(t.Context(), `UPDATE events.outbox_subscriber SET registration = 77 FROM events.outbox_meta m
		RETURNING registration, m.namespace, m.tableoid::bigint`).Scan(&origin.Registration, &origin.Namespace, &origin.TableOID)
	expect.NoError(t, err)

	sess := session.New(f.conn, int32(f.conn.PgConn().PID()), f.db.Pool, func(error) {})
	t.Cleanup(sess.StartWatchdog(context.Background()))
	f.Source = New(sess, Config{
		Origin:         origin,
		IDSequence:     "events.outbox_id_seq",
		BlockOnFailure: true,
		Subscribers:    []string{f.mail.Name},
	})
	f.queries = nil
	return &f
}

// tracer records the names of the source's queries, and can fail them.
type tracer struct {
	pgtest.Faults
	queries []string
}

// TraceQueryStart implements [pgx.QueryTracer].
func (tr *tracer) TraceQueryStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	header, isQuery := strings.CutPrefix(data.SQL, "-- name: ")
	name, _, _ := strings.Cut(header, " ")
	if !isQuery || name == "ForgetPlans" { // The session decides by the clock whether that runs.
		return ctx
	}
	tr.queries = append(tr.queries, name)
	return tr.Faults.TraceQueryStart(ctx, conn, data)
}

func (f *fixture) exec(sql string) {
	f.t.Helper()
	f.db.Exec(f.t, sql)
}

// set changes a setting of the source's session until the test ends.
func (f *fixture) set(name, value string) {
	f.t.Helper()
	_, err := f.conn.Exec(f.t.Context(), "SELECT set_config($1, $2, false)", name, value)
	expect.NoError(f.t, err)
	f.t.Cleanup(func() {
		_, err := f.conn.Exec(context.Background(), "RESET "+name)
		expect.NoError(f.t, err)
	})
}

// insert inserts events whose payloads are their ids.
func (f *fixture) insert(of queue.Aggregate, ids ...int64) {
	f.t.Helper()
	f.db.Exec(f.t, `INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, occurred_at)
		SELECT id, $2, $3, 'Placed', to_jsonb(id), $4 FROM unnest($1::bigint[]) id`, ids, of.Type, of.ID, noon)
}

// mark sets the subscriber's bits for ids of the first block. Call it only once.
func (f *fixture) mark(ids ...int64) {
	f.t.Helper()
	f.db.Exec(f.t, `INSERT INTO events.outbox_mark
		SELECT $1, 0, bit_or(set_bit(0::bit(1024), id, 1)) FROM unnest($2::int[]) id`, f.mail.Name, ids)
}

// Times of a retry, in SQL.
const (
	due     = "now() - interval '1 hour'"
	waiting = "now() + interval '1 hour'"
	dead    = "'infinity'"
)

// owe gives events an owed row with three failed attempts.
func (f *fixture) owe(retryAt string, ids ...int64) {
	f.t.Helper()
	f.db.Exec(f.t, `INSERT INTO events.outbox_owed
		SELECT id, $1, aggregate_type, aggregate_id, false, 3, 'no', `+retryAt+` FROM events.outbox WHERE id = ANY ($2)`,
		f.mail.Name, ids)
}

func (f *fixture) leaveToOtherReplica(a queue.Aggregate) {
	f.SetPartitions(partition.All.Without(1 << partition.Of(a.ID)))
}

// request asks for the ten events after an id.
func (f *fixture) request(after int64) Request {
	return Request{Readers: []roster.Subscriber{f.mail}, Spans: spans(after+1, math.MaxInt64), Limit: 10, MaxBytes: ample}
}

func (f *fixture) page(req Request) Page {
	f.t.Helper()
	page, err := f.Page(f.t.Context(), req)
	expect.NoError(f.t, err)
	return page
}

// reload returns the first ten events of the order's lane.
func (f *fixture) reload(maxBytes int) ([]*queue.Row, error) {
	lanes, err := f.Reload(f.t.Context(), f.mail, []queue.Reload{{Key: order}}, 10, maxBytes)
	if err != nil {
		return nil, err
	}
	return lanes[0].Rows, nil
}

// reads returns each way to read the order's events 1 to 4, by the name of its method.
func (f *fixture) reads() map[string]func(maxBytes int) ([]*queue.Row, error) {
	return map[string]func(int) ([]*queue.Row, error){
		"Page": func(maxBytes int) ([]*queue.Row, error) {
			req := f.request(0)
			req.MaxBytes = maxBytes
			page, err := f.Page(f.t.Context(), req)
			return page.Rows, err
		},
		"ByID": func(maxBytes int) ([]*queue.Row, error) {
			return f.ByID(f.t.Context(), []roster.Subscriber{f.mail}, []int64{1, 2, 3, 4}, maxBytes)
		},
		"Reload": f.reload,
	}
}

// despiteFaults returns the result of operation, after each of its queries has failed once. The
// operation must report those errors.
func despiteFaults[T Page | Slice | []*queue.Row | []Unread | []readplan.Due | readplan.DuePage](
	f *fixture, operation func() (T, error),
) (result T) {
	f.t.Helper()
	f.FailEach(f.t, func() (err error) {
		f.queries = nil
		result, err = operation()
		return err
	})
	return result
}

// spans turns pairs of a first and a last id into spans.
func spans(bounds ...int64) (list []idrange.Span) {
	for pair := range slices.Chunk(bounds, 2) {
		list = append(list, idrange.Span{First: pair[0], Last: pair[1]})
	}
	return list
}

// describe gives each row's id, and the ways in which it differs from a deliverable new event.
func describe(rows []*queue.Row) (list []string) {
	for _, r := range rows {
		flags := map[string]bool{
			"blocked": len(r.BlockedFor) > 0, "due": r.State == queue.Due, "excluded": r.State == queue.Excluded,
			"marked": r.Marked || len(r.MarkedFor) > 0, "owed": r.Owed, "published": r.PublishedAt != queue.Never,
			"unreadable": r.Unreadable != nil, "waiting": r.State == queue.Waiting, "without payload": r.Payload == nil,
		}
		maps.DeleteFunc(flags, func(_ string, set bool) bool { return !set })
		list = append(list, strings.Join(append([]string{fmt.Sprint(r.ID)}, slices.Sorted(maps.Keys(flags))...), " "))
	}
	return list
}
