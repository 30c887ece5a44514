package handlertx_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestMain(m *testing.M) {
	sql.Register("lenient", lenientDriver{})
	pgtest.Main(m)
}

// ledger is a subscriber with a backlog of one event for each account.
type ledger struct {
	*pgtest.DB
	t       *testing.T
	address string // of the handlers' connections
	config  outbox.Config
}

// execFunc runs a statement in a handler's transaction.
type execFunc func(ctx context.Context, statement string) error

// bookFunc is a handler's function for any driver.
type bookFunc func(context.Context, execFunc, *outbox.Event) error

func (book bookFunc) onPGX(ctx context.Context, tx pgx.Tx, e *outbox.Event, _ struct{}) error {
	return book(ctx, func(ctx context.Context, statement string) error {
		_, err := tx.Exec(ctx, statement)
		return err
	}, e)
}

func (book bookFunc) onSQL(ctx context.Context, tx *sql.Tx, e *outbox.Event, _ struct{}) error {
	return book(ctx, func(ctx context.Context, statement string) error {
		_, err := tx.ExecContext(ctx, statement)
		return err
	}, e)
}

func newLedger(t *testing.T, accounts int) *ledger {
	db := pgtest.Database(t)
	db.Exec(t, fmt.Sprintf(`CREATE TABLE account AS SELECT generate_series(1, %d) AS id, 0 AS balance;
		SELECT events.publish('account', id, 'Paid', '{}') FROM account`, accounts))
	config := outbox.Config{DatabaseURL: db.URL, Group: "billing", Concurrency: 1, HandlerTimeout: time.Hour, Retry: outbox.Ladder(time.Hour)}
	return &ledger{DB: db, t: t, address: db.URL, config: config}
}

func credit(e *outbox.Event) string {
	return fmt.Sprint("UPDATE account SET balance = balance + 1 WHERE id = ", e.ID)
}

// handler runs book on a pgx pool, or on a driver of database/sql.
func (l *ledger) handler(driver string, shared bool, book bookFunc) outbox.Handler {
	if driver != "pool" {
		if shared {
			return outbox.TypedSQLTxBatch(l.open(driver), book.onSQL)
		}
		return outbox.TypedSQLTx(l.open(driver), book.onSQL)
	}

	pool, err := pgxpool.New(l.t.Context(), l.address+unprepared)
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(pool.Close)
	if shared {
		return outbox.TypedTxBatch(pool, book.onPGX)
	}
	return outbox.TypedTx(pool, book.onPGX)
}

const unprepared = "&default_query_exec_mode=exec"

func (l *ledger) open(driver string) *sql.DB {
	address := l.address
	if driver != "postgres" {
		address += unprepared
	}
	db, err := sql.Open(driver, address)
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { _ = db.Close() })
	return db
}

func (l *ledger) start(h outbox.Handler, middleware ...outbox.Middleware) *outbox.Worker {
	w, err := outbox.NewWorker(l.config)
	if err != nil {
		l.t.Fatal(err)
	}
	w.Use(middleware...)
	w.Subscribe("Paid", "ledger", h)
	pgtest.Run(l.t, w)
	return w
}

// await waits until from, a table with its conditions, has the wanted number of rows.
func (l *ledger) await(want int, from, why string) {
	l.t.Helper()
	pgtest.Eventually(l.t, func() error {
		var got int
		err := l.Pool.QueryRow(l.t.Context(), "SELECT count(*) FROM "+from).Scan(&got)
		if err == nil && got != want {
			return fmt.Errorf("%d rows in %s, want %d: %s", got, from, want, why)
		}
		return err
	})
}

// lenientDriver hides pgx, as a wrapper does, and takes any response to COMMIT for a success, as
// Bun's driver does.
type lenientDriver struct{}

func (lenientDriver) Open(address string) (driver.Conn, error) {
	return lenient(stdlib.GetDefaultDriver().Open(address))
}

type lenientConnector struct{ driver.Connector }

func (c lenientConnector) Connect(ctx context.Context) (driver.Conn, error) {
	return lenient(c.Connector.Connect(ctx))
}

func lenient(conn driver.Conn, err error) (driver.Conn, error) {
	if err != nil {
		return nil, err
	}
	return lenientConn{conn.(driverConn)}, nil
}

type driverConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ExecerContext
	driver.QueryerContext
	driver.SessionResetter
}

type lenientConn struct{ driverConn }

func (c lenientConn) BeginTx(ctx context.Context, options driver.TxOptions) (driver.Tx, error) {
	tx, err := c.driverConn.BeginTx(ctx, options)
	return lenientTx{tx}, err
}

type lenientTx struct{ driver.Tx }

func (tx lenientTx) Commit() error {
	err := tx.Tx.Commit()
	if errors.Is(err, pgx.ErrTxCommitRollback) {
		return nil
	}
	return err
}
