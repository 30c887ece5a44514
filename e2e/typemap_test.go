package e2e_test

import (
	"context"
	"database/sql"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/outboxtest"
	"github.com/outbox/outbox/sink/cloudevent"
)

// typeMapChange is something that a service's AfterConnect hook does to a connection's type map.
type typeMapChange func(*pgtype.Map)

// builtInTypes lists elements before their arrays.
var builtInTypes = strings.Fields(`bool int2 int4 int8 float8 numeric text name uuid timestamptz interval json jsonb bytea
	bit varbit oid xid8 _bool _int4 _int8 _text _uuid _timestamptz _bytea _xid8`)

// withCodec replaces the codecs of built-in types.
func withCodec(replace func(*pgtype.Map, pgtype.Codec) pgtype.Codec, names ...string) typeMapChange {
	return func(m *pgtype.Map) {
		for _, name := range names {
			old, _ := m.TypeForName(name)
			m.RegisterType(&pgtype.Type{Name: name, OID: old.OID, Codec: replace(m, old.Codec)})
		}
	}
}

func setCodec(name string, codec pgtype.Codec) typeMapChange {
	return withCodec(func(*pgtype.Map, pgtype.Codec) pgtype.Codec { return codec }, name)
}

func textOnly(_ *pgtype.Map, codec pgtype.Codec) pgtype.Codec {
	return &pgtype.TextFormatOnlyCodec{Codec: codec}
}

// strictText is a codec that a service has written for the text format alone. Unlike
// pgtype.TextFormatOnlyCodec, it has no plans for the binary format.
type strictText struct{ *pgtype.TextFormatOnlyCodec }

func (c strictText) PlanEncode(m *pgtype.Map, oid uint32, _ int16, value any) pgtype.EncodePlan {
	return c.Codec.PlanEncode(m, oid, pgtype.TextFormatCode, value)
}

func (c strictText) PlanScan(m *pgtype.Map, oid uint32, _ int16, target any) pgtype.ScanPlan {
	return c.Codec.PlanScan(m, oid, pgtype.TextFormatCode, target)
}

func strictlyText(_ *pgtype.Map, codec pgtype.Codec) pgtype.Codec {
	return strictText{&pgtype.TextFormatOnlyCodec{Codec: codec}}
}

// decodesTo imitates the adapters for google/uuid, gofrs/uuid and shopspring/decimal, which decode
// an untyped value into their own type.
type decodesTo[T any] struct{ pgtype.Codec }

func (decodesTo[T]) DecodeValue(m *pgtype.Map, oid uint32, format int16, src []byte) (any, error) {
	var value T
	err := m.Scan(oid, format, src, &value)
	return value, err
}

// customTypes are changes that services commonly make.
func customTypes() map[string]typeMapChange {
	notOurs := errors.New("the service's JSON functions were given a value of Outbox")
	marshal := func(any) ([]byte, error) { return nil, notOurs }
	unmarshal := func([]byte, any) error { return notOurs }
	return map[string]typeMapChange{
		"uuid as a string": setCodec("uuid", pgtype.TextCodec{}),
		"decimal":          setCodec("numeric", decodesTo[pgtype.Numeric]{pgtype.NumericCodec{}}),
		"scan location":    setCodec("timestamptz", &pgtype.TimestamptzCodec{ScanLocation: time.FixedZone("", 5*3600)}),
		"own json":         setCodec("json", &pgtype.JSONCodec{Marshal: marshal, Unmarshal: unmarshal}),
		"own jsonb":        setCodec("jsonb", &pgtype.JSONBCodec{Marshal: marshal, Unmarshal: unmarshal}),
		"default types": func(m *pgtype.Map) {
			for _, value := range []any{[]string{}, []int64{}, []byte{}, map[string]any{}} {
				m.RegisterDefaultPgType(value, "jsonb")
			}
			m.RegisterDefaultPgType(uuid.UUID{}, "uuid")
			m.RegisterDefaultPgType(time.Time{}, "timestamp")
		},
	}
}

func poolWithTypeMap(t *testing.T, address string, change typeMapChange) *pgxpool.Pool {
	t.Helper()
	return poolOf(t, address, 8, func(config *pgxpool.Config) {
		config.AfterConnect = func(_ context.Context, conn *pgx.Conn) error {
			change(conn.TypeMap())
			return nil
		}
	})
}

// The values have the types of the parameters and results of Outbox's queries.
func TestValuesSurviveAnyTypeMap(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	changes := customTypes()
	changes["time as a string"] = setCodec("timestamptz", pgtype.TextCodec{})
	changes["uuid adapter"] = setCodec("uuid", decodesTo[uuid.UUID]{pgtype.UUIDCodec{}})
	for _, name := range builtInTypes {
		changes[name+" prefers text"] = withCodec(textOnly, name)
		changes[name+" is only text"] = withCodec(strictlyText, name)
	}
	moment := pgtype.Timestamptz{Time: time.UnixMicro(1_800_000_000_000_001), Valid: true}
	forever := pgtype.Timestamptz{InfinityModifier: pgtype.Infinity, Valid: true}
	values := map[string]any{
		"bool": true, "int2": int16(-2), "int4": int32(4), "int8": int64(-1 << 63), "float8": 0.1, "text": `a"\é`,
		"uuid": uuid.Max, "timestamptz": moment, "jsonb": []byte(`{"a": "\\"}`),
		"bit(8)": pgtype.Bits{Bytes: []byte{5}, Len: 8, Valid: true},
		"bool[]": []bool{true, false}, "int4[]": []int32{1}, "int8[]": []int64{1, 2}, "text[]": []string{"NULL", `{"`},
		"uuid[]": []uuid.UUID{uuid.Max}, "timestamptz[]": []pgtype.Timestamptz{moment, forever, {}},
	}
	paths := []statementPath{{"described", described}, {"in a batch", pgsession.LazySnapshot}, {"unprepared", asAtStart}}
	// A connection caches how it encodes a value, so each path comes first on one connection.
	for first := range paths {
		conn := db.At(db.URL + "&timezone=Asia/Kathmandu").Connect(t)
		for name, change := range changes {
			ofService := pgtype.NewMap()
			change(ofService)
			*conn.TypeMap() = *ofService
			for _, path := range slices.Concat(paths[first:], paths[:first]) {
				path.echo(t, name, conn, values)
			}
			for _, typeName := range builtInTypes {
				got, _ := conn.TypeMap().TypeForName(typeName)
				want, _ := ofService.TypeForName(typeName)
				expect.Equal(t, name+": the type "+typeName, got, want, "the service keeps its type map")
			}
		}
	}
}

// statementPath is one of the ways in which Outbox's statements reach a connection.
type statementPath struct {
	name string
	on   func(*pgx.Conn) eventsdb.DBTX
}

func described(conn *pgx.Conn) eventsdb.DBTX { return pgsession.Statements(conn) }

// asAtStart runs each statement like the first runs of a start-up statement.
func asAtStart(conn *pgx.Conn) eventsdb.DBTX {
	return pgsession.QueryFunc(func(ctx context.Context, sql string, args []any) (pgx.Rows, error) {
		return pgsession.Statements(conn).Query(ctx, sql, append([]any{pgx.QueryExecModeExec}, args...)...)
	})
}

// echo sends values, by the names of their types, to the server and expects them back.
func (p statementPath) echo(t *testing.T, change string, conn *pgx.Conn, values map[string]any) {
	t.Helper()
	for typeName, want := range values {
		if p.name == "unprepared" && (typeName == "jsonb" || typeName == "uuid[]") {
			continue // No start-up statement takes these.
		}
		got := reflect.New(reflect.TypeOf(want))
		err := p.on(conn).QueryRow(t.Context(), "SELECT $1::"+typeName, want).Scan(got.Interface())
		if err != nil || !reflect.DeepEqual(got.Elem().Interface(), want) {
			t.Fatalf("%s, %s: got the %s %v (%v), want %v", change, p.name, typeName, got.Elem(), err, want)
		}
	}
}

func TestPoolWithAChangedTypeMap(t *testing.T) {
	t.Parallel()
	custom := func(m *pgtype.Map) {
		for _, change := range customTypes() {
			change(m)
		}
	}
	text := func(m *pgtype.Map) {
		withCodec(strictlyText, builtInTypes...)(m)
		setCodec("timestamptz", pgtype.TextCodec{})(m)
	}
	for name, pool := range map[string]struct {
		options string
		change  typeMapChange
	}{
		"text":         {"&default_query_exec_mode=exec&timezone=Asia/Kathmandu", text},
		"custom types": {"", custom},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tourOnPool(t, pool.options, pool.change)
		})
	}
}

func TestTransactionalHandlersOnAPoolThatReadsIntegersAsStrings(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	pool := poolWithTypeMap(t, db.URL, setCodec("int8", pgtype.TextCodec{}))
	paid := outbox.Define[string]("Paid", "order")
	id, err := outbox.PublishWithoutTransaction(t.Context(), db.Pool, paid.Message(1, "é"))
	expect.NoError(t, err)
	publicID, err := outbox.LookupPublicID(t.Context(), db.Pool, id)
	expect.NoError(t, err)

	w, err := outbox.NewWorker(configure(t, outbox.Config{Pool: pool, Log: zerolog.Nop()}))
	expect.NoError(t, err)
	var handled atomic.Int32
	handle := func(_ context.Context, _ pgx.Tx, e *outbox.Event, _ string) error {
		handled.Add(1)
		expect.Equal(t, "the public id", e.PublicID, publicID)
		return nil
	}
	expect.NoError(t, errors.Join(paid.SubscribeTx(w, "tx", pool, handle), paid.SubscribeTxBatch(w, "shared", pool, handle)))
	_, err = w.Drain(t.Context())
	expect.NoError(t, err)
	expect.Equal(t, "calls", handled.Load(), 2)
}

// tourOnPool uses each part of Outbox that takes a service's pool or transaction.
func tourOnPool(t *testing.T, options string, change typeMapChange) {
	ctx := t.Context()
	db := pgtest.Database(t)
	db.SetDefaults(t, "IntervalStyle = iso_8601")
	pool := poolWithTypeMap(t, db.URL+options, change)
	sqlDB := stdlib.OpenDBFromPool(pool)
	t.Cleanup(func() { _ = sqlDB.Close() })
	_, err := audit.Create(ctx, pool)
	expect.NoError(t, err)

	// Publish five events: in the three ways of a transaction, on a schedule, and through the
	// inbox.
	paid := outbox.Define[string]("Paid", "order")
	var first int64
	expect.NoError(t, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) (err error) {
		first, err = outbox.Publish(ctx, tx, paid.Message("é", "é"))
		_, batchErr := outbox.PublishBatch(ctx, tx, []outbox.Message{paid.Message(2, "é")})
		var queued pgx.Batch
		queueErr := outbox.Queue(ctx, &queued, paid.Message(3, "é"))
		_, cancelErr := outbox.Cancel(ctx, tx, "none")
		return errors.Join(err, batchErr, queueErr, cancelErr, tx.SendBatch(ctx, &queued).Close(),
			outbox.Schedule(ctx, tx, "due", time.Now().Add(-time.Minute), paid.Message(4, "é")),
			outbox.Schedule(ctx, tx, "later", time.Now().Add(time.Hour), paid.Message(4, "é")))
	}))
	publicID, err := outbox.LookupPublicID(ctx, pool, first)
	expect.NoError(t, err)
	outboxtest.RequirePublished(t, pool, paid, 2, "é")
	in, err := inbox.New(inbox.Config{DB: pool})
	expect.NoError(t, err)
	received := &cloudevent.Event{ID: "1", Source: "shop", Type: "Paid", AggregateType: "order", Data: []byte(`"é"`)}
	expect.NoError(t, in.Store(ctx, []*cloudevent.Event{received}))

	// The first event becomes a dead letter of the plain handler, after one retry.
	var mended atomic.Bool
	subscribe := func(w *outbox.Worker) {
		onTx := func(context.Context, pgx.Tx, *outbox.Event, string) error { return nil }
		expect.NoError(t, errors.Join(
			paid.SubscribeTx(w, "tx", pool, onTx),
			paid.SubscribeTxBatch(w, "shared", pool, onTx),
			paid.SubscribeSQLTx(w, "sql", sqlDB, func(context.Context, *sql.Tx, *outbox.Event, string) error { return nil }),
			paid.Subscribe(w, "plain", func(_ context.Context, e *outbox.Event, data string) error {
				expect.Equal(t, "data", data, "é")
				if e.PublicID == publicID && !mended.Load() {
					return errors.New("refused")
				}
				return nil
			}),
		))
	}
	cfg := outbox.Config{Pool: pool, Audit: true, MaxAttempts: 2, Retry: outbox.Ladder(time.Millisecond), Log: zerolog.Nop()}
	cfg.PollInterval = 50 * time.Millisecond
	newWorker := func() *outbox.Worker {
		w, err := outbox.NewWorker(configure(t, cfg))
		expect.NoError(t, err)
		subscribe(w)
		return w
	}
	expect.NoError(t, newWorker().DryRun(ctx))
	_, err = newWorker().Drain(ctx)
	expect.NoError(t, err)
	w := startWorker(t, cfg, subscribe)
	eventually(t, db.Pool, 4, "published_at IS NOT NULL")
	eventually(t, db.Pool, 1, "next_retry_at = 'infinity'")
	expect.NoError(t, w.Check(ctx))

	overview, err := status.Look(ctx, pool)
	expect.NoError(t, err)
	expect.Equal(t, "problems", len(overview.Problems), 1, "there is a dead letter")
	pages, err := console.New(console.Config{DB: pool, CallersAuthenticated: true, Actions: true, Log: zerolog.Nop()})
	expect.NoError(t, err)
	serve := func(method, target string, form url.Values, want int) {
		request := httptest.NewRequestWithContext(ctx, method, target, strings.NewReader(form.Encode()))
		request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		response := httptest.NewRecorder()
		pages.ServeHTTP(response, request)
		if response.Code != want {
			t.Errorf("%s has the status %d, want %d:\n%s", target, response.Code, want, response.Body)
		}
	}
	for _, page := range strings.Fields("/ /events?state=all /event?id=1 /scheduled /catalogue /subscriber?name=app/plain") {
		serve(http.MethodGet, page, nil, http.StatusOK)
	}

	serve(http.MethodPost, "/act", url.Values{"do": {"pause"}, "subscriber": {"app/plain"}}, http.StatusSeeOther)
	dead, err := admin.Find(ctx, pool, admin.Filter{State: admin.Dead})
	expect.NoError(t, err)
	mended.Store(true)
	_, err = admin.Retry(ctx, pool, dead, admin.Order{})
	expect.NoError(t, err)
	expect.NoError(t, actions.Resume(ctx, pool, "app/plain", actions.Order{}))
	awaitRows(t, db.Pool, "audit.events", 5, "true")
	_, err = actions.Replay(ctx, pool, "app/tx", actions.ReplayOptions{Since: time.Now().Add(-time.Hour)})
	expect.NoError(t, err)
	awaitRows(t, db.Pool, "events.outbox_owed", 0, "true")
	expect.NoError(t, w.stop())
	if log := w.log.String(); strings.Count(log, `"level":"error"`) > 1 {
		t.Errorf("the log has errors, want only the dead letter:\n%s", log)
	}

	_, err = admin.Erase(ctx, pool, "order/2", admin.EraseOptions{})
	expect.NoError(t, err)
	archived, err := admin.Archive(ctx, pool, admin.ArchiveOptions{Retention: 1, Pause: -1, Copy: admin.CopyLines(io.Discard)})
	expect.NoError(t, err)
	expect.Equal(t, "archived events", archived.Events, 4, "one of five was erased")
}
