// Package newpool tests Outbox with pgxpool.New2.
package newpool

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/migrations"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

var paid = outbox.Define[int]("Paid", "order")

func open(t *testing.T, url string) *pgxpool.Pool {
	pool, err := pgxpool.New2(t.Context(), url, pgxpool.Options{MaxConns: 4})
	expect.NoError(t, err)
	t.Cleanup(pool.Close)
	return pool
}

func fill(t *testing.T, pool *pgxpool.Pool) (release func()) {
	var held []*pgxpool.Conn
	release = func() {
		for _, conn := range held {
			conn.Release()
		}
	}
	t.Cleanup(release)
	for range pool.Stat().MaxConns() {
		conn, err := pool.Acquire(t.Context())
		expect.NoError(t, err)
		held = append(held, conn)
	}
	return release
}

// runLedgers starts a worker with three kinds of transactional handlers on pool.
func runLedgers(t *testing.T, db *pgtest.DB, pool *pgxpool.Pool) *outbox.Worker {
	db.Exec(t, "CREATE TABLE ledger ()")
	const book = "INSERT INTO ledger DEFAULT VALUES"
	withPGX := func(ctx context.Context, tx pgx.Tx, _ *outbox.Event, _ int) error {
		_, err := tx.Exec(ctx, book)
		return err
	}
	withSQL := func(ctx context.Context, tx *sql.Tx, _ *outbox.Event, _ int) error {
		_, err := tx.ExecContext(ctx, book)
		return err
	}
	sqlDB := stdlib.OpenDBFromPool(pool)
	t.Cleanup(func() { _ = sqlDB.Close() })
	w, err := outbox.NewWorker(outbox.Config{DatabaseURL: db.URL, Group: "billing", MaxAttempts: 1})
	expect.NoError(t, err)
	expect.NoError(t, errors.Join(
		paid.SubscribeTx(w, "single", pool, withPGX),
		paid.SubscribeTxBatch(w, "batch", pool, withPGX),
		paid.SubscribeSQLTx(w, "sql", sqlDB, withSQL)))
	pgtest.Run(t, w)
	return w
}

func awaitBookings(t *testing.T, db *pgtest.DB, want int) {
	pgtest.Eventually(t, func() error {
		return db.Pool.QueryRow(t.Context(), "SELECT FROM ledger HAVING count(*) = $1", want).Scan()
	})
}

func publish(t *testing.T, pool *pgxpool.Pool) {
	expect.NoError(t, pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
		_, err := outbox.Publish(t.Context(), tx, paid.Message(1, 1))
		return err
	}))
}

func serve(h http.Handler, r *http.Request) *httptest.ResponseRecorder {
	response := httptest.NewRecorder()
	h.ServeHTTP(response, r)
	return response
}

func TestConfigurationIsRefused(t *testing.T) {
	t.Parallel()
	pool := open(t, pgtest.EmptyDatabase(t).URL)
	_, err := outbox.NewWorker(outbox.Config{Pool: pool, Group: "billing"})
	expect.Error(t, err, "set DatabaseURL instead")
	expect.Error(t, migrations.Up(t.Context(), pool.Config().ConnConfig, nil), "migrations.Apply")
}

func TestFullPool(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	pool := open(t, db.URL)
	w := runLedgers(t, db, pool)
	pages, err := console.New(console.Config{DB: pool, CallersAuthenticated: true})
	expect.NoError(t, err)
	receiver, err := inbox.New(inbox.Config{DB: pool, CallersAuthenticated: true})
	expect.NoError(t, err)

	release := fill(t, pool)
	publish(t, db.Pool)
	received := make(chan int, 1)
	go func() {
		const body = `{"specversion": "1.0", "id": "1", "source": "/shop", "type": "Paid", "data": 1}`
		request := httptest.NewRequest(http.MethodPost, "/", strings.NewReader(body))
		request.Header.Set("Content-Type", "application/cloudevents+json")
		received <- serve(receiver, request).Code
	}()
	looked := make(chan error, 1)
	go func() {
		_, err := status.Look(t.Context(), pool)
		looked <- err
	}()
	overview := httptest.NewRequest(http.MethodGet, "/", nil)
	if page := serve(pages, overview).Body.String(); !strings.Contains(page, "The connection pool is full") {
		t.Errorf("the console does not report the full pool:\n%s", page)
	}
	pgtest.Eventually(t, func() error {
		if health := fmt.Sprint(w.Health()); !strings.Contains(health, "pool is full") {
			return fmt.Errorf("the worker does not report the full pool: %s", health)
		}
		return nil
	})

	release()
	expect.NoError(t, <-looked)
	expect.Equal(t, "the class of the inbox's status", <-received/100, 2)
	publish(t, pool)
	awaitBookings(t, db, 9)
	expect.Equal(t, "the console's status", serve(pages, overview).Code, http.StatusOK)
}

// After a failover, a pool can keep connections that do not write.
func TestReadOnlyConnectionsAreReplaced(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	readOnlyPool := func() *pgxpool.Pool {
		pool := open(t, db.URL)
		_, err := pool.Exec(t.Context(), "SET default_transaction_read_only = on")
		expect.NoError(t, err)
		return pool
	}
	runLedgers(t, db, readOnlyPool())
	publish(t, db.Pool)
	awaitBookings(t, db, 3)

	pool := readOnlyPool()
	pages, err := console.New(console.Config{DB: pool, CallersAuthenticated: true})
	expect.NoError(t, err)
	serve(pages, httptest.NewRequest(http.MethodGet, "/", nil))
	_, err = actions.Pause(t.Context(), pool, "billing/sql", actions.Order{})
	expect.NoError(t, err)
}

// Otherwise a rotated password would use up the attempts of each event.
func TestRejectedLoginIsAnOutage(t *testing.T) {
	t.Parallel()
	url := pgtest.EmptyDatabase(t).URL
	for _, mistake := range []string{"&user=stranger", "&dbname=atlantis", "&port=1", "&target_session_attrs=standby"} {
		err := open(t, url+mistake).Ping(t.Context())
		expect.Equal(t, fmt.Sprintf("LoginFailed(%v)", err), errtext.LoginFailed(err), true)
	}
}
