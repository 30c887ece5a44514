package publish_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"go.opentelemetry.io/otel/trace"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/spans"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/migrations"
)

func TestQueue(t *testing.T) {
	t.Parallel()
	inEveryMode(t, "stores what Publish stores", func(t *testing.T, db *pgtest.DB, conn *pgx.Conn) {
		send(t, conn, batchOf(t.Context(), t, awkward))
		got := read(t, db.Pool, 1)
		if got != awkwardStored {
			t.Errorf("got  %+v\nwant %+v", got, awkwardStored)
		}
	})
	inEveryMode(t, "joins the transaction", func(t *testing.T, db *pgtest.DB, conn *pgx.Conn) {
		for committed, end := range []func(pgx.Tx, context.Context) error{pgx.Tx.Rollback, pgx.Tx.Commit} {
			tx, err := conn.Begin(t.Context())
			expect.NoError(t, err)
			send(t, tx, batchOf(t.Context(), t, placed(1)))
			wantEvents(t, tx, 1)
			wantEvents(t, db.Pool, 0)
			expect.NoError(t, end(tx, t.Context()))
			wantEvents(t, db.Pool, committed)
		}
	})
	inEveryMode(t, "travels with COMMIT", func(t *testing.T, db *pgtest.DB, conn *pgx.Conn) {
		execute(t, conn, "BEGIN")
		batch := batchOf(t.Context(), t, placed(1))
		batch.Queue("COMMIT")
		send(t, conn, batch)
		wantEvents(t, db.Pool, 1)
	})
	inEveryMode(t, "is undone by a later statement that fails", func(t *testing.T, db *pgtest.DB, conn *pgx.Conn) {
		execute(t, conn, "CREATE TABLE orders (total int CHECK (total > 0))")
		for _, sender := range []batchSender{conn, db.Pool} {
			batch := batchOf(t.Context(), t, placed(1))
			batch.Queue("INSERT INTO orders VALUES (0)")
			err := sender.SendBatch(t.Context(), batch).Close()
			wantSQLState(t, err, errtext.CheckViolation)
			wantEvents(t, db.Pool, 0)
		}
	})
	inEveryMode(t, "undoes an earlier statement if it fails", func(t *testing.T, db *pgtest.DB, conn *pgx.Conn) {
		execute(t, conn, "ALTER TABLE events.outbox ADD CHECK (payload->>'data' <> 'refused')")
		batch := batchOf(t.Context(), t, placed("fine"), placed("refused"))
		err := conn.SendBatch(t.Context(), batch).Close()
		wantSQLState(t, err, errtext.CheckViolation)
		wantEvents(t, db.Pool, 0)
	})
	inEveryMode(t, "takes one position among the results", func(t *testing.T, _ *pgtest.DB, conn *pgx.Conn) {
		batch := batchOf(t.Context(), t, placed(1))
		batch.Queue("SELECT 7")
		results := conn.SendBatch(t.Context(), batch)
		tag, err := results.Exec()
		expect.NoError(t, err)
		var next int
		expect.NoError(t, results.QueryRow().Scan(&next))
		expect.NoError(t, results.Close())
		if tag.String() != "INSERT 0 1" || next != 7 {
			t.Errorf("results = %q and %d, want the insert's tag and then 7", tag, next)
		}
	})
}

func TestQueueErrors(t *testing.T) {
	t.Parallel()
	t.Run("a nil batch is an error", func(t *testing.T) {
		err := outbox.Queue(t.Context(), nil, placed(1))
		wantText(t, err, "the batch is nil")
	})
	t.Run("an invalid message leaves the batch unchanged", func(t *testing.T) {
		wrong := outbox.Message{AggregateType: "order", Data: "\x00"}
		_, want := outbox.Publish(t.Context(), &countingTx{}, wrong)
		batch := batchOf(t.Context(), t, placed(1))
		err := outbox.Queue(t.Context(), batch, wrong)
		_, invalid := errors.AsType[*outbox.InvalidMessageError](err)
		if !invalid || err.Error() != want.Error() || batch.Len() != 1 {
			t.Errorf("got %v and %d statements, want %v", err, batch.Len(), want)
		}
	})
	inEveryMode(t, "a missing schema is explained unless pgx prepares", func(t *testing.T, _ *pgtest.DB, conn *pgx.Conn) {
		execute(t, conn, "ALTER SCHEMA events RENAME TO elsewhere")
		err := conn.SendBatch(t.Context(), batchOf(t.Context(), t, placed(1))).Close()
		wantSQLState(t, err, errtext.UndefinedTable)
		switch conn.Config().DefaultQueryExecMode {
		case pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol:
			wantText(t, err, "outbox migrate up")
		default:
			wantText(t, err, `"events.outbox"`)
		}
	})
	inEveryMode(t, "a missing privilege is explained", func(t *testing.T, db *pgtest.DB, conn *pgx.Conn) {
		connectAs(t, db, "GRANT USAGE ON SCHEMA events TO %s")
		execute(t, conn, "SET ROLE "+role(db))
		for _, missing := range []string{
			"INSERT (aggregate_type, aggregate_id, event_type, payload, occurred_at) ON events.outbox",
			"USAGE ON SEQUENCE events.outbox_id_seq",
		} {
			err := conn.SendBatch(t.Context(), batchOf(t.Context(), t, placed(1))).Close()
			wantSQLState(t, err, errtext.InsufficientPrivilege)
			wantText(t, err, "the role lacks a privilege")
			execute(t, db.Pool, "GRANT "+missing+" TO "+role(db))
		}
		send(t, conn, batchOf(t.Context(), t, placed(1)))
	})
	inEveryMode(t, "an earlier statement's error is not blamed on the outbox", func(t *testing.T, _ *pgtest.DB, conn *pgx.Conn) {
		var batch pgx.Batch
		batch.Queue("DELETE FROM missing")
		expect.NoError(t, outbox.Queue(t.Context(), &batch, placed(1)))
		err := conn.SendBatch(t.Context(), &batch).Close()
		wantSQLState(t, err, errtext.UndefinedTable)
		if strings.Contains(err.Error(), "outbox") {
			t.Errorf("error = %v, want no mention of the outbox", err)
		}
	})
	t.Run("a trigger that skips the row is reported", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		execute(t, db.Pool, `CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
			CREATE TRIGGER skip BEFORE INSERT ON events.outbox FOR EACH ROW EXECUTE FUNCTION skip()`)
		err := db.Pool.SendBatch(t.Context(), batchOf(t.Context(), t, placed(1))).Close()
		wantText(t, err, "was not inserted")
	})
}

func TestQueueKeepsTheContextAsPublishDoes(t *testing.T) {
	t.Parallel()
	const (
		ofEvent = "00-11111111111111111111111111111111-1111111111111111-01"
		ofSpan  = "00-22222222222222222222222222222222-2222222222222222-01"
	)
	db := pgtest.Database(t)
	handled := &event.Event{
		PublicID: uuid.New(),
		Metadata: event.Metadata{CorrelationID: "workflow", TraceParent: ofEvent, TraceState: "a=1"},
	}
	inHandler := event.NewContext(t.Context(), handled)
	inSpan := trace.ContextWithSpanContext(inHandler, spans.Parse(ofSpan, "b=2"))
	cause := handled.PublicID.String()
	for name, tt := range map[string]struct {
		ctx                     context.Context
		own                     string
		traceParent, traceState string
	}{
		"in a handler":            {inHandler, "", ofEvent, "a=1"},
		"in a span":               {inSpan, "", ofSpan, "b=2"},
		"with a trace of its own": {inSpan, awkward.TraceParent, awkward.TraceParent, ""},
	} {
		t.Run(name, func(t *testing.T) {
			m := placed(1)
			m.TraceParent = tt.own
			id, err := outbox.PublishWithoutTransaction(tt.ctx, db.Pool, m)
			expect.NoError(t, err)
			send(t, db.Pool, batchOf(tt.ctx, t, m))
			want := event.Metadata{
				CorrelationID: "workflow", CausationID: cause, Publisher: executable,
				TraceParent: tt.traceParent, TraceState: tt.traceState,
			}
			published := metadataOf(t, db.Pool, id)
			queued := metadataOf(t, db.Pool, id+1)
			if queued != want || published != want {
				t.Errorf("queued    %+v\npublished %+v\nwant      %+v", queued, published, want)
			}
		})
	}
}

func TestBatchesInLatin1(t *testing.T) {
	t.Parallel()
	db := pgtest.Encoded(t, "LATIN1")
	expect.NoError(t, migrations.Apply(t.Context(), db.URL))
	renamed := outbox.Define[string]("Geändert", "Käufer")
	reader := connectInMode(t, db.URL+"&client_encoding=UTF8", pgx.QueryExecModeExec)
	var id int64
	for _, mode := range execModes {
		url := db.URL
		if mode == pgx.QueryExecModeSimpleProtocol { // pgx refuses this mode in any other encoding
			url += "&client_encoding=UTF8"
		}
		conn := connectInMode(t, url, mode)
		for _, key := range []string{"42", "müller"} {
			send(t, conn, batchOf(t.Context(), t, renamed.Message(key, "Müller")))
			id++
			got := read(t, reader, id)
			if got.aggregateType != "Käufer" || got.eventType != "Geändert" || !strings.Contains(got.payload, `"Müller"`) {
				t.Errorf("%s: stored %+v, want all umlauts unchanged", mode, got)
			}
			if got.aggregateID != outbox.AggregateID("Käufer", key) || metadataOf(t, reader, id).AggregateKey != key {
				t.Errorf("%s: stored %+v, want the key %q and its id", mode, got, key)
			}
		}
		_, err := publishAll(t.Context(), conn, renamed.Message(42, "Müller"))
		expect.NoError(t, err)
		id++
		expect.Equal(t, mode.String()+": type stored by PublishBatch", read(t, reader, id).eventType, "Geändert")
	}

	_, err := publishAll(t.Context(), reader, renamed.Message("東京", "Müller"))
	wantSQLState(t, err, errtext.UntranslatableCharacter)
	wantText(t, err, `byte sequence * in encoding "UTF8" has no equivalent in encoding "LATIN1"`)
}

func TestQueueNeedsNoRoundTripOfItsOwn(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	config, err := pgx.ParseConfig(db.URL)
	expect.NoError(t, err)
	var writes atomic.Int64
	dial := config.DialFunc
	config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return countingConn{conn, &writes}, nil
	}
	conn, err := pgx.ConnectConfig(t.Context(), config)
	expect.NoError(t, err)
	defer conn.Close(t.Context())
	for range 2 { // the first batch also prepares its statements
		batch := batchOf(t.Context(), t, placed(1), placed(2))
		batch.Queue("SELECT 1")
		writes.Store(0)
		send(t, conn, batch)
	}
	if writes.Load() != 1 {
		t.Errorf("got %d writes to the connection, want 1 for the whole batch", writes.Load())
	}
	wantEvents(t, db.Pool, 4)
}

func TestQueuedEventsAreDeliveredInOrder(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	counted := outbox.Define[int]("Counted", "counter")
	want := []int{5, 3, 9, 1, 7}
	delivered := make(chan int, len(want))
	worker, err := outbox.NewWorker(outbox.Config{DatabaseURL: db.URL})
	expect.NoError(t, err)
	err = counted.Subscribe(worker, "test", func(_ context.Context, _ *outbox.Event, n int) error {
		delivered <- n
		return nil
	})
	expect.NoError(t, err)
	pgtest.Run(t, worker)

	var batch pgx.Batch
	for _, n := range want {
		expect.NoError(t, outbox.Queue(t.Context(), &batch, counted.Message(42, n)))
	}
	send(t, db.Pool, &batch)
	pgtest.Eventually(t, func() error {
		if len(delivered) < len(want) {
			return fmt.Errorf("%d events were delivered", len(delivered))
		}
		return nil
	})
	got := make([]int, len(want))
	for i := range got {
		got[i] = <-delivered
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

var execModes = []pgx.QueryExecMode{
	pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec,
	pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol,
}

// inEveryMode runs a test once for each execution mode of pgx, each in a database of its own.
func inEveryMode(t *testing.T, name string, test func(t *testing.T, db *pgtest.DB, conn *pgx.Conn)) {
	for _, mode := range execModes {
		t.Run(name+"/"+mode.String(), func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			test(t, db, connectInMode(t, db.URL, mode))
		})
	}
}

func connectInMode(t *testing.T, url string, mode pgx.QueryExecMode) *pgx.Conn {
	t.Helper()
	config, err := pgx.ParseConfig(url)
	expect.NoError(t, err)
	config.DefaultQueryExecMode = mode
	conn, err := pgx.ConnectConfig(t.Context(), config)
	expect.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

func batchOf(ctx context.Context, t *testing.T, messages ...outbox.Message) *pgx.Batch {
	t.Helper()
	var batch pgx.Batch
	for _, m := range messages {
		expect.NoError(t, outbox.Queue(ctx, &batch, m))
	}
	return &batch
}

type batchSender interface {
	SendBatch(ctx context.Context, batch *pgx.Batch) pgx.BatchResults
}

func send(t *testing.T, sender batchSender, batch *pgx.Batch) {
	t.Helper()
	expect.NoError(t, sender.SendBatch(t.Context(), batch).Close())
}

func metadataOf(t *testing.T, db outbox.Querier, id int64) event.Metadata {
	t.Helper()
	envelope, err := event.ParseEnvelope([]byte(read(t, db, id).payload))
	expect.NoError(t, err)
	return envelope.Metadata
}

func wantEvents(t *testing.T, db outbox.Querier, want int) {
	t.Helper()
	got := count(t, db)
	if got != want {
		t.Fatalf("%d events, want %d", got, want)
	}
}

func wantSQLState(t *testing.T, err error, code string) {
	t.Helper()
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || pgErr.Code != code {
		t.Fatalf("got %v, want SQLSTATE %s", err, code)
	}
}

func wantText(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want %q", err, text)
	}
}

// countingConn counts writes. Each round trip needs at least one.
type countingConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c countingConn) Write(p []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(p)
}
