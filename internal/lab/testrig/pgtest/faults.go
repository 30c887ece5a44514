package pgtest

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// ErrInjected is in the chain of each error that [Faults] causes.
var ErrInjected = errors.New("injected fault")

// Faults is a pgx tracer that fails one chosen statement before it is sent. A batch counts as one
// statement, and a rollback never fails. The server does not abort the transaction, so code that
// ignores the error goes on, and a test can see that. The zero value fails nothing.
type Faults struct {
	mu        sync.Mutex
	remaining int
	failed    string
}

// FaultyPool returns a pool whose statements a test can fail. It is closed when the test ends.
func (d *DB) FaultyPool(t testing.TB) (*pgxpool.Pool, *Faults) {
	t.Helper()
	faults := new(Faults)
	config := d.Pool.Config()
	config.ConnConfig.Tracer = faults
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	if err != nil {
		t.Fatalf("pgtest: faulty pool: %v", err)
	}
	t.Cleanup(pool.Close)
	return pool, faults
}

// FailAt fails the nth statement from now, counted from 1. With 0, no statement fails.
func (f *Faults) FailAt(n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.remaining = n
	f.failed = ""
}

// Failed returns the first line of the statement that has failed since [Faults.FailAt], or "".
func (f *Faults) Failed() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.failed
}

// FailEach repeats an operation while it fails the first statement, then the second, and so on. The
// operation must report each of those errors. It must succeed in the last call, which has no fault.
func (f *Faults) FailEach(t testing.TB, operation func() error) {
	t.Helper()
	defer f.FailAt(0)
	for n := 1; ; n++ {
		f.FailAt(n)
		err := operation()
		failed := f.Failed()
		switch {
		case failed != "" && !errors.Is(err, ErrInjected):
			t.Fatalf("error = %v, want %q: statement %d (%s) has failed", err, ErrInjected, n, failed)
		case failed != "":
			continue
		case err != nil:
			t.Fatalf("error = %v, want none: no statement has failed in call %d", err, n)
		case n == 1:
			t.Fatal("the operation ran no statement with this tracer, want at least one")
		}
		return
	}
}

// TraceQueryStart implements [pgx.QueryTracer].
func (f *Faults) TraceQueryStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	if strings.EqualFold(data.SQL, "rollback") {
		return ctx
	}
	traced := f.count(ctx, data.SQL)
	if data.SQL == "commit" && traced.Err() != nil {
		// pgx would only close the connection, and the next statement could still meet its locks.
		_ = conn.PgConn().Exec(ctx, "ROLLBACK").Close()
	}
	return traced
}

// TraceBatchStart implements [pgx.BatchTracer].
func (f *Faults) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	return f.count(ctx, "a batch")
}

// TraceQueryEnd implements [pgx.QueryTracer].
func (*Faults) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

// TraceBatchQuery implements [pgx.BatchTracer].
func (*Faults) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}

// TraceBatchEnd implements [pgx.BatchTracer].
func (*Faults) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData) {}

// count returns the context in which pgx runs a statement.
func (f *Faults) count(ctx context.Context, sql string) context.Context {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.remaining--
	if f.remaining != 0 {
		return ctx
	}
	f.failed, _, _ = strings.Cut(strings.TrimSpace(sql), "\n")
	done, cancel := context.WithCancel(ctx)
	cancel()
	return failedContext{done}
}

// failedContext is done, with an error that no code takes for a shutdown.
type failedContext struct{ context.Context }

func (failedContext) Err() error { return ErrInjected }
