package handlertx_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/worker/handlertx"
)

const (
	deadlock       = "DO 'BEGIN RAISE deadlock_detected; END'"
	loseConnection = "SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(60)"
)

func TestWhichFailuresAreRepeated(t *testing.T) {
	t.Parallel()
	l := newLedger(t, 0)
	hideError := func(ctx context.Context, exec execFunc, _ *outbox.Event) error {
		_ = exec(ctx, loseConnection)
		return errors.New("something went wrong")
	}
	timeOut := func(ctx context.Context, exec execFunc, _ *outbox.Event) error {
		_ = exec(ctx, loseConnection) // as pgx closes a connection whose statement has timed out
		return context.DeadlineExceeded
	}
	fail := func(err error) bookFunc {
		return func(context.Context, execFunc, *outbox.Event) error { return err }
	}
	for name, c := range map[string]struct {
		rest        bookFunc
		calls       int32
		connections int64
		err         string
	}{
		"a deadlock gets ten tries on one connection":     {run(deadlock), 10, 1, "40P01"},
		"a lost connection gets five tries":               {run(loseConnection), 5, 5, "57P01"},
		"a loss is noticed if the handler hides it":       {hideError, 5, 5, "something went wrong"},
		"a handler's own timeout counts at once":          {timeOut, 1, 1, "deadline exceeded"},
		"another system's lost connection counts at once": {fail(io.ErrUnexpectedEOF), 1, 1, "EOF"},
		"a false ErrAlreadyDelivered counts at once":      {fail(outbox.ErrAlreadyDelivered), 1, 1, "no earlier transaction"},
	} {
		l.simulate(name, 0, func(t *testing.T, s *service) {
			s.subscribe(s.handler("pool", c.rest))
			s.deliver(counted, c.err)
			expect.Equal(t, "calls", s.calls.Load(), c.calls)
			expect.Equal(t, "connections acquired", s.pool.Stat().AcquireCount(), c.connections)
		})
	}
}

func TestTries(t *testing.T) {
	t.Parallel()
	l := newLedger(t, 0)

	l.simulate("each try decodes the data once, and has the full timeout", 1, func(t *testing.T, s *service) {
		var decoded int
		decode := func(fn func(context.Context, *outbox.Event, int) error) outbox.Handler {
			return outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
				decoded++
				return fn(ctx, e, decoded)
			})
		}
		var seen []int
		s.subscribe(handlertx.OnPGX(s.newPool(), decode, func(ctx context.Context, tx pgx.Tx, e *outbox.Event, data int) error {
			seen = append(seen, data)
			time.Sleep(40 * time.Second)
			statement := deadlock
			if len(seen) == 3 {
				statement = credit(e)
			}
			_, err := tx.Exec(ctx, statement)
			return err
		}))
		s.deliver(delivered, "")
		expect.Equal(t, "the decodings that the tries got", fmt.Sprint(seen), "[1 2 3]")
		expect.Equal(t, "log", s.logged(), "transaction_repeated")
	})

	l.simulate("a connection that broke while it was idle costs no attempt", 1, func(_ *testing.T, s *service) {
		s.subscribe(s.handler("pool", succeed))
		expect.NoError(s.t, s.pool.AcquireFunc(s.ctx, func(conn *pgxpool.Conn) error { return conn.Conn().PgConn().Conn().Close() }))
		s.deliver(delivered, "")
	})

	l.simulate("a rollback that fails on open rows is no lost connection", 0, func(t *testing.T, s *service) {
		s.subscribe(outbox.TypedTx(s.newPool(), func(ctx context.Context, tx pgx.Tx, _ *outbox.Event, _ struct{}) error {
			s.calls.Add(1)
			_, err := tx.Query(ctx, "SELECT 1")
			return errors.Join(err, errors.New("careless"))
		}))
		s.deliver(counted, "careless")
		expect.Equal(t, "calls", s.calls.Load(), 1)
	})

	l.simulate("an event may have brought the server down", 0, func(_ *testing.T, s *service) {
		s.subscribe(s.handler("pool", func(ctx context.Context, exec execFunc, _ *outbox.Event) error {
			s.refusing.Store(true)
			return exec(ctx, loseConnection)
		}))
		s.deliver(perhapsOutage, "57P01")
	})

	l.simulate("a call that is cancelled between two tries keeps its error", 0, func(_ *testing.T, s *service) {
		ctx, cancel := context.WithCancel(s.ctx)
		s.ctx = ctx
		time.AfterFunc(1, cancel)
		s.subscribe(s.handler("pool", run(deadlock)))
		s.deliver(untouched, "40P01")
	})

	l.simulate("a commit after another release has taken over costs no attempt", 0, func(_ *testing.T, s *service) {
		s.ctx = groups.WithRegistration(s.ctx, 99)
		s.subscribe(s.handler("pool", succeed))
		s.deliver(free, "another release has taken over")
	})

	l.simulate("a handler must not end its transaction", 0, func(_ *testing.T, s *service) {
		s.subscribe(outbox.TypedTx(ownType{s.newPool()}, func(ctx context.Context, tx pgx.Tx, e *outbox.Event, _ struct{}) error {
			_ = tx.Rollback(ctx)
			_, err := tx.Exec(ctx, credit(e))
			return err
		}))
		s.deliver(counted, "must not commit or roll back")
	})

	l.simulate("a call may repeat its handler, but a second one is not skipped silently", 1, func(t *testing.T, s *service) {
		first := s.handler("pool", succeed)
		second := s.handler("pool", succeed)
		s.subscribe(outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
			expect.Equal(t, "error of the first handler", first.Handle(ctx, e), nil)
			expect.Equal(t, "error of its repetition", first.Handle(ctx, e), nil)
			return second.Handle(ctx, e)
		}))
		s.deliver(counted, "a subscriber of its own")
	})

	l.simulate("a nested handler fails, instead of waiting for the outer one's receipt", 0, func(_ *testing.T, s *service) {
		s.subscribe(s.handler("pool", s.callNested()))
		s.deliver(counted, "nested handler")
	})
}

// callNested returns a function that calls another transactional handler.
func (s *service) callNested() bookFunc {
	nested := outbox.TypedTx(s.newPool(), bookFunc(succeed).onPGX)
	return func(ctx context.Context, _ execFunc, e *outbox.Event) error {
		s.refusing.Store(true) // With a connection, it would wait for the receipt's lock.
		return nested.Handle(ctx, e)
	}
}

func TestWarnings(t *testing.T) {
	t.Parallel()
	l := newLedger(t, 0)

	l.simulate("a wrapped handler cannot share transactions", 1, func(t *testing.T, s *service) {
		s.subscribe(wrapped(handlertx.Shared(s.handler("own type", succeed))))
		s.deliver(delivered, "")
		expect.Equal(t, "log", s.logged(), "sharing_off")
	})

	l.simulate("a dispatcher without a worker has no log", 1, func(t *testing.T, s *service) {
		s.ctx = t.Context()
		s.subscribe(wrapped(handlertx.Shared(s.handler("pool", once(run(deadlock))))))
		s.deliver(delivered, "")
	})
}

func TestCallNeverLowersTheIsolationLevel(t *testing.T) {
	t.Parallel()
	l := newLedger(t, 0)
	for _, level := range []string{"repeatable read", "serializable"} {
		for _, database := range []string{"pool", "connection", "own type", "pgx", "lenient"} {
			l.simulate(database+" at "+level, 0, func(t *testing.T, s *service) {
				s.config.ConnConfig.RuntimeParams["default_transaction_isolation"] = level
				s.subscribe(s.handler(database, succeed))
				s.deliver(outage, "default_transaction_isolation='read committed'")
				expect.Equal(t, "calls", s.calls.Load(), 0)
			})
		}
	}
}
