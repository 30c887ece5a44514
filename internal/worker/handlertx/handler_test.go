package handlertx_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestCommitCountsOnlyIfItWasOne(t *testing.T) {
	t.Parallel()
	ignored := []string{"SELECT 1/0", "ROLLBACK", "SAVEPOINT s; SELECT 1/0", "SAVEPOINT s; ROLLBACK TO s", "SELECT"}
	for _, driver := range []string{"pool", "pgx", "postgres", "lenient"} {
		for _, shared := range []bool{false, true} {
			t.Run(fmt.Sprint(driver, "/", shared), func(t *testing.T) {
				t.Parallel()
				l := newLedger(t, len(ignored))
				l.start(l.handler(driver, shared, func(ctx context.Context, exec execFunc, e *outbox.Event) error {
					err := exec(ctx, credit(e))
					_ = exec(ctx, ignored[e.ID-1])
					return err
				}))
				l.await(3, "events.outbox_failures JOIN account USING (id) WHERE id <= 3 AND retry_count = 1 AND balance = 0",
					"a transaction that the server has rolled back is a failed attempt")
				l.await(2, "events.outbox JOIN account USING (id) WHERE published_at IS NOT NULL AND balance = 1",
					"a committed transaction is a delivery")
			})
		}
	}
}

// database/sql closes open rows at the commit, so the check of a commit must not trip over them.
func TestCommitWithOpenRows(t *testing.T) {
	t.Parallel()
	l := newLedger(t, 1)
	l.start(outbox.TypedSQLTx(l.open("lenient"), func(ctx context.Context, tx *sql.Tx, e *outbox.Event, _ struct{}) error {
		return tx.QueryRowContext(ctx, credit(e)+" RETURNING id").Err()
	}))
	l.await(1, "events.outbox JOIN account USING (id) WHERE published_at IS NOT NULL AND balance = 1",
		"open rows do not fail a commit")
}

// repeatLines receives the log's lines about repeated calls.
type repeatLines chan string

func (lines repeatLines) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "transaction_repeated") {
		lines <- string(line)
	}
	return len(line), nil
}

func TestRepeatedCallLeavesOneLine(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		abort         string
		aborts, tries int
		logged        string
	}{
		"no repeat":       {deadlock, 0, 1, ""},
		"then succeeds":   {deadlock, 3, 4, "40P01"},
		"never succeeds":  {deadlock, 99, 10, "40P01"},
		"lost connection": {loseConnection, 1, 2, "57P01"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLedger(t, 1)
			lines := make(repeatLines, 99)
			calls := make(chan outbox.Call, 1)
			l.config.Log = zerolog.New(lines).Level(zerolog.InfoLevel)
			l.config.Observer.Called = func(call outbox.Call) { calls <- call }
			var tries int
			var worked time.Duration
			l.start(l.handler("pool", false, func(ctx context.Context, exec execFunc, _ *outbox.Event) error {
				began := time.Now()
				defer func() { worked += time.Since(began) }()
				tries++
				if tries > c.aborts {
					return nil
				}
				return exec(ctx, "SELECT pg_sleep(0.05);"+c.abort)
			}))
			call := <-calls
			if call.Took < worked {
				t.Errorf("the call took %s, want at least the %s of its tries", call.Took, worked)
			}
			if want := min(c.aborts, 1); len(lines) != want {
				t.Fatalf("%d lines were logged, want %d", len(lines), want)
			}
			if c.aborts == 0 {
				return
			}
			line := <-lines
			for _, want := range []string{fmt.Sprintf(`"tries":%d,`, c.tries), c.logged, `"billing/ledger"`, `"event_id":1,`} {
				if !strings.Contains(line, want) {
					t.Errorf("the line is %s, want %s in it", line, want)
				}
			}
		})
	}
}

// hangingWrapper hangs before each shared transaction.
type hangingWrapper struct {
	outbox.Handler
	hang func()
}

func (w hangingWrapper) WrapBatch(next dispatch.BatchFunc) dispatch.BatchFunc {
	return func(ctx context.Context, events []*outbox.Event) error {
		w.hang()
		return next(ctx, events)
	}
}

func TestOverdueCallDegradesTheWorker(t *testing.T) {
	t.Parallel()
	inTx := func(l *ledger, shared bool, hang func()) outbox.Handler {
		return l.handler("pool", shared, func(context.Context, execFunc, *outbox.Event) error {
			hang()
			return nil
		})
	}
	for name, start := range map[string]func(l *ledger, hang func()) *outbox.Worker{
		"plain": func(l *ledger, hang func()) *outbox.Worker {
			return l.start(outbox.HandlerFunc(func(context.Context, *outbox.Event) error {
				hang()
				return nil
			}))
		},
		"transactional": func(l *ledger, hang func()) *outbox.Worker { return l.start(inTx(l, false, hang)) },
		"shared":        func(l *ledger, hang func()) *outbox.Worker { return l.start(inTx(l, true, hang)) },
		"WrapBatch": func(l *ledger, hang func()) *outbox.Worker {
			return l.start(inTx(l, true, func() {}), func(next outbox.Handler) outbox.Handler { return hangingWrapper{next, hang} })
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLedger(t, 2)
			l.config.HandlerTimeout = 500 * time.Millisecond
			released := make(chan struct{})
			release := sync.OnceFunc(func() { close(released) })
			defer release()
			w := start(l, func() { <-released })
			awaitHealth := func(degraded bool, reason string) {
				pgtest.Eventually(t, func() error {
					if h := w.Health(); h.Degraded != degraded || !strings.Contains(h.Reason, reason) {
						return fmt.Errorf("degraded is %t with the reason %q, want %t with %q", h.Degraded, h.Reason, degraded, reason)
					}
					return nil
				})
			}
			awaitHealth(true, "a call of billing/ledger for event")
			err := w.Check(t.Context())
			if err != nil {
				t.Errorf("Check returned %v, want the worker to stay ready", err)
			}
			release()
			awaitHealth(false, "")
		})
	}
}
