package handlertx_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/worker/handlertx"
)

// sharing subscribes h. share does what the dispatcher does for a shared transaction of both
// events, but with any timeout: the server enforces it too, and in real time.
func (s *service) sharing(h outbox.Handler, limit time.Duration) (share func() error) {
	s.subscribe(handlertx.Shared(h))
	var result error
	s.subscribeTo("Batch", "ledger", outbox.HandlerFunc(func(ctx context.Context, _ *outbox.Event) error {
		dispatch.CompletionOf(ctx).Timeout = limit
		ctx, release, err := s.Sharer().Admit(ctx)
		if err != nil {
			return err
		}
		defer release()
		ctx, cancel := timeout.Movable(ctx, limit, context.DeadlineExceeded, func(time.Duration) {})
		defer cancel()
		result = s.Sharer().ShareTx(ctx, s.events, func(ctx context.Context) error {
			for _, e := range s.events {
				err := h.Handle(event.NewContext(ctx, e), e)
				if err != nil {
					return err
				}
			}
			return nil
		})
		return nil
	}), dispatch.Transactional(), dispatch.WithTimeout(time.Hour))
	return func() error {
		result = errors.New("ShareTx has not returned")
		s.dispatcher.Dispatch(s.ctx, 0, &outbox.Event{Type: "Batch", Attempt: 1})
		return result
	}
}

// ample is a timeout that no statement reaches in real time.
const ample = 30 * time.Second

func TestSharedTransactionIsAllOrNothing(t *testing.T) {
	t.Parallel()
	l := newLedger(t, 0)

	l.simulate("any failed statement undoes it, and a commit records each event", 2, func(t *testing.T, s *service) {
		share := s.sharing(s.handler("pool", succeed), ample)
		s.refusing.Store(true)
		expect.Error(t, share(), "refused")
		s.refusing.Store(false)
		s.FailEach(t, share)
		s.deliver(delivered, "")
		s.events = s.events[1:]
		s.deliver(delivered, "")
	})

	l.simulate("it does not run if one event has a receipt", 1, func(t *testing.T, s *service) {
		share := s.sharing(s.handler("pool", succeed), ample)
		s.deliver(delivered, "")
		expect.Equal(t, "error", share(), outbox.ErrAlreadyDelivered)
	})

	for database, text := range map[string]string{"pool": "must not commit or roll back", "lenient": "outbox_shared"} {
		l.simulate(database+": no event runs after a handler has ended it", 0, func(t *testing.T, s *service) {
			var statement string
			share := s.sharing(s.handler(database, func(ctx context.Context, exec execFunc, _ *outbox.Event) error {
				_ = exec(ctx, statement)
				return nil
			}), ample)
			for _, statement = range []string{"COMMIT", "ROLLBACK"} {
				expect.Error(t, share(), text)
			}
			expect.Equal(t, "calls in two transactions", s.calls.Load(), 2)
		})
	}

	l.simulate("a nested handler cannot join it", 0, func(t *testing.T, s *service) {
		share := s.sharing(s.handler("pool", s.callNested()), ample)
		expect.Error(t, share(), "nested handler")
	})
}

// tenantTracer reads the event from the context of BEGIN, as a driver does that selects a tenant.
type tenantTracer struct{ pgx.QueryTracer }

func (tenantTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	if strings.HasPrefix(strings.ToUpper(data.SQL), "BEGIN") {
		event.FromContext(ctx)
	}
	return ctx
}

func TestConnectionOfASharedTransaction(t *testing.T) {
	t.Parallel()
	l := newLedger(t, 0)

	for _, database := range []string{"pool", "pgx"} {
		l.simulate(database+": one that may belong to an event's tenant is not shared", 0, func(t *testing.T, s *service) {
			s.config.ConnConfig.Tracer = tenantTracer{s}
			s.config.PrepareConn = func(ctx context.Context, _ *pgx.Conn) (bool, error) {
				event.FromContext(ctx)
				return true, nil
			}
			share := s.sharing(s.handler(database, succeed), ample)
			expect.Error(t, share(), "unsupported operation: a hook of the pool reads the event")
		})
	}

	l.simulate("it is awaited while the pool is full, and stays usable afterwards", 2, func(t *testing.T, s *service) {
		share := s.sharing(s.handler("pool", succeed), ample)
		s.fill(100 * time.Second)
		expect.NoError(t, share())
		time.Sleep(500 * time.Millisecond)
		s.deliver(delivered, "")
		expect.Equal(t, "log of the next call", s.logged(), "")
	})

	l.simulate("the timeout closes it, even if the handler ignores its context", 0, func(t *testing.T, s *service) {
		share := s.sharing(s.handler("pool", func(ctx context.Context, exec execFunc, _ *outbox.Event) error {
			time.Sleep(ample + time.Second)
			return exec(context.WithoutCancel(ctx), "SELECT")
		}), ample)
		expect.Error(t, share(), net.ErrClosed.Error())
	})

	l.simulate("after the timeout no other call gets it, since it is about to close", 2, func(t *testing.T, s *service) {
		s.config.ConnConfig.Tracer = lateCommit{s}
		share := s.sharing(s.handler("pool", succeed), ample)
		expect.NoError(t, share())
		time.Sleep(500 * time.Millisecond)
		s.deliver(delivered, "")
		expect.Equal(t, "log of the next call", s.logged(), "")
	})
}

// lateCommit is a tracer that lets the timeout expire just after a successful COMMIT.
type lateCommit struct{ *service }

func (lateCommit) TraceQueryEnd(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryEndData) {
	if data.CommandTag.String() == "COMMIT" {
		<-ctx.Done()
		time.Sleep(time.Millisecond)
	}
}

// slowBegin is a tracer that delays the round trip with BEGIN and the receipts.
type slowBegin struct {
	*service
	delay time.Duration
}

func (b slowBegin) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	time.Sleep(b.delay)
	return ctx
}

// A statement may run until 25 ms after the timeout of 800 ms, and must end within 925 ms of the
// first handler's start. Two events need six round trips: BEGIN with the receipts, the guard
// against a commit, their two statements, the end of the guard, and COMMIT.
func TestSharedTimeoutIsLoweredOnlyIfNeeded(t *testing.T) {
	t.Parallel()
	l := newLedger(t, 0)
	for name, c := range map[string]struct {
		begin, work time.Duration
		timeouts    string
		roundTrips  int32
	}{
		"a quick handler leaves it":         {0, 100 * time.Millisecond, "825ms 825ms", 6},
		"a slow handler costs a round trip": {0, 250 * time.Millisecond, "825ms 575ms", 7},
		"a slow BEGIN uses up time too":     {200 * time.Millisecond, 250 * time.Millisecond, "825ms 375ms", 7},
	} {
		l.simulate(name, 2, func(t *testing.T, s *service) {
			s.config.ConnConfig.Tracer = slowBegin{s, c.begin}
			timeouts := make([]string, 2)
			share := s.sharing(outbox.TypedTx(s.newPool(), func(ctx context.Context, tx pgx.Tx, e *outbox.Event, _ struct{}) error {
				time.Sleep(c.work)
				row := tx.QueryRow(ctx, credit(e)+" RETURNING current_setting('statement_timeout')")
				return row.Scan(&timeouts[e.ID-s.events[0].ID])
			}), 800*time.Millisecond)
			pgtest.Eventually(t, func() error { // On an overloaded machine, the server's timeout can expire.
				s.roundTrips.Store(0)
				return share()
			})
			expect.Equal(t, "the handlers' statement timeouts", strings.Join(timeouts, " "), c.timeouts)
			expect.Equal(t, "round trips", s.roundTrips.Load(), c.roundTrips)
		})
	}
}
