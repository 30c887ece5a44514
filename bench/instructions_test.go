package bench

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/measure"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/tempdb/shellenv"
	"github.com/outbox/outbox/internal/tempdb/temppg"
	"github.com/outbox/outbox/migrations"
)

// publishCase is a transaction whose instructions are counted.
type publishCase struct {
	name string
	// setUp runs once, in the other session.
	setUp string
	// run runs the transaction in own. The instructions of other are not counted.
	run func(b *testing.B, own, other *pgx.Conn)
}

// sleepAsWorker listens and closes the gate, so that publishers notify.
var sleepAsWorker = fmt.Sprintf("LISTEN %s; SELECT pg_advisory_lock(%d, 'events.outbox'::regclass::oid::int)",
	pgnames.WakeChannel, pgnames.GateLock)

// createOrders declares a foreign key as Django does.
const createOrders = `
	CREATE TABLE customers (id int PRIMARY KEY);
	CREATE TABLE orders (id uuid PRIMARY KEY, customer int NOT NULL REFERENCES customers DEFERRABLE INITIALLY DEFERRED);
	INSERT INTO customers VALUES (1)`

var publishCases = []publishCase{
	{name: "alone", run: publishAlone},
	{name: "notify", setUp: sleepAsWorker, run: publishAlone},
	{name: "busy", run: func(b *testing.B, own, other *pgx.Conn) {
		transact(b, own, func(tx pgx.Tx) {
			publishOrder(b, tx, uuid.New())
			transact(b, other, func(tx pgx.Tx) { publishOrder(b, tx, uuid.New()) })
		})
	}},
	{name: "overtaken", run: func(b *testing.B, own, other *pgx.Conn) {
		order := uuid.New()
		transact(b, own, func(tx pgx.Tx) {
			publishOrder(b, tx, order)
			transact(b, other, func(tx pgx.Tx) { publishOrder(b, tx, order) })
		})
	}},
	{name: "two", run: func(b *testing.B, own, _ *pgx.Conn) {
		transact(b, own, func(tx pgx.Tx) {
			publishOrder(b, tx, uuid.New())
			publishOrder(b, tx, uuid.New())
		})
	}},
	{name: "batch", run: func(b *testing.B, own, _ *pgx.Conn) {
		messages := make([]outbox.Message, 40)
		for i := range messages {
			messages[i] = paidOrder(uuid.New())
		}
		transact(b, own, func(tx pgx.Tx) {
			_, err := outbox.PublishBatch(b.Context(), tx, messages)
			must(b, err)
		})
	}},
	{name: "deferred", setUp: createOrders, run: func(b *testing.B, own, _ *pgx.Conn) {
		order := uuid.New()
		transact(b, own, func(tx pgx.Tx) {
			execute(b, tx.Conn(), "INSERT INTO orders VALUES ($1, 1)", order)
			publishOrder(b, tx, order)
		})
	}},
	{name: "autocommit", run: func(b *testing.B, own, _ *pgx.Conn) {
		var db outbox.Querier = own
		if strings.HasPrefix(own.Config().Database, "floor") {
			db = plainInsert{own}
		}
		_, err := outbox.PublishWithoutTransaction(b.Context(), db, paidOrder(uuid.New()))
		must(b, err)
	}},
}

// plainInsert passes for a transaction, so that a publish calls no function that the floor lacks.
type plainInsert struct{ *pgx.Conn }

func (plainInsert) Commit(context.Context) error { return pgx.ErrTxClosed }

// BenchmarkInstructions counts the instructions that the server executes for a publishing
// transaction. The floor is the same transaction on the specification's table.
func BenchmarkInstructions(b *testing.B) {
	skipIfShort(b)
	if _, err := exec.LookPath("valgrind"); err != nil {
		// Go prints the reason for a skip only with -v.
		fmt.Fprintln(os.Stderr, "bench: Instructions is skipped, because valgrind is not installed")
		b.SkipNow()
	}
	b.Cleanup(shellenv.Hide())
	postgres := pgtest.Cluster(b, func(o *temppg.Options) {
		o.Settings = map[string]string{"autovacuum": "off", "checkpoint_timeout": "1h"}
	})
	createCaseDatabases(b, postgres)
	restartUnderCallgrind(b, postgres)
	for _, c := range publishCases {
		b.Run(c.name, func(b *testing.B) {
			ours := c.warmUp(b, postgres, "outbox")
			floor := c.warmUp(b, postgres, "floor")
			reportMedians(b, func() (measure.Result, error) {
				thousands := ours()
				floorThousands := floor()
				return measure.Result{Figures: []measure.Figure{measure.Compare("kinstr/tx", thousands, floorThousands)}}, nil
			})
		})
	}
}

// createCaseDatabases gives each case its own two databases, so that no case affects another.
func createCaseDatabases(b *testing.B, postgres *temppg.Server) {
	specification, err := os.ReadFile(fromRoot(b, "migrations/testdata/specification.sql"))
	must(b, err)
	admin := connectTo(b, postgres, "postgres")
	for _, side := range []string{"outbox", "floor"} {
		execute(b, admin, "CREATE DATABASE "+side)
		conn := connectTo(b, postgres, side)
		if side == "outbox" {
			must(b, migrations.Up(b.Context(), conn.Config(), nil))
		} else {
			execute(b, conn, "CREATE SCHEMA events;"+string(specification))
		}
		// With some rows and statistics, the plans are those of a table in use.
		execute(b, conn, `
			INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at, published_at)
			SELECT 'order', md5(n::text)::uuid, 'Paid', '{"version": 1}', clock_timestamp(), now() FROM generate_series(1, 2000) n`)
		execute(b, conn, "VACUUM ANALYZE")
		must(b, conn.Close(b.Context()))
		for _, c := range publishCases {
			execute(b, admin, fmt.Sprintf("CREATE DATABASE %s_%s TEMPLATE %[1]s", side, c.name))
		}
	}
}

// warmUp prepares the case on one side. It returns a function that measures the thousands of
// instructions of a transaction.
func (c publishCase) warmUp(b *testing.B, postgres *temppg.Server, side string) func() float64 {
	const (
		warmUps    = 7 // PostgreSQL caches a plan from its sixth execution on.
		sampleSize = 4
	)
	other := connectTo(b, postgres, side+"_"+c.name)
	execute(b, other, c.setUp)
	own := connectTo(b, postgres, side+"_"+c.name)
	repeat := func(transactions int) {
		for range transactions {
			c.run(b, own, other)
		}
	}
	repeat(warmUps)
	instructions := &counter{postgres: postgres, conn: own}
	ofDump := instructions.lowest(b, func() {})
	return func() float64 {
		withDump := instructions.lowest(b, func() { repeat(sampleSize) })
		return float64(withDump-ofDump) / sampleSize / 1000
	}
}

// paidOrder returns an event whose payload has 1.5 kB.
func paidOrder(order uuid.UUID) outbox.Message {
	lines := make([]map[string]any, 9)
	for i := range lines {
		lines[i] = map[string]any{
			"product_id": uuid.New(), "title": "Article of the series " + uuid.NewString()[:30],
			"quantity": i, "unit_cents": 1999 + i, "currency": "EUR",
		}
	}
	return outbox.Message{AggregateType: "order", AggregateID: order, EventType: "Paid", Data: map[string]any{"lines": lines}}
}

func publishOrder(b *testing.B, tx pgx.Tx, order uuid.UUID) {
	b.Helper()
	_, err := outbox.Publish(b.Context(), tx, paidOrder(order))
	must(b, err)
}

func publishAlone(b *testing.B, own, _ *pgx.Conn) {
	transact(b, own, func(tx pgx.Tx) { publishOrder(b, tx, uuid.New()) })
}

func transact(b *testing.B, conn *pgx.Conn, do func(pgx.Tx)) {
	b.Helper()
	tx, err := conn.Begin(b.Context())
	must(b, err)
	do(tx)
	must(b, tx.Commit(b.Context()))
}

func connectTo(b *testing.B, postgres *temppg.Server, database string) *pgx.Conn {
	b.Helper()
	conn, err := pgx.Connect(b.Context(), postgres.URL(database))
	must(b, err)
	b.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

func execute(b *testing.B, conn *pgx.Conn, sql string, args ...any) {
	b.Helper()
	_, err := conn.Exec(b.Context(), sql, args...)
	must(b, err)
}
