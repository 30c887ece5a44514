package handlertx_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/worker/handlertx"
)

// subscribeWithOwnTx subscribes a handler that begins its transactions itself, as a worker does
// for the option Transactional.
func (s *service) subscribeWithOwnTx(handle func(context.Context, *outbox.Event) error) {
	s.pool = s.newPool()
	confirm := outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
		return handlertx.Confirm(ctx, s.pool, "billing/ledger", e)
	})
	s.subscribe(outbox.HandlerFunc(handle), dispatch.WithConfirmation(confirm))
}

// complete calls Complete in a new transaction, credits the account, and calls end.
func (s *service) complete(ctx context.Context, e *outbox.Event, end func(pgx.Tx, context.Context) error) error {
	tx, err := s.pool.Begin(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback(ctx) }()
	err = outbox.Complete(ctx, tx)
	if err != nil {
		return err
	}
	_, err = tx.Exec(ctx, credit(e))
	return errors.Join(err, end(tx, ctx))
}

func TestComplete(t *testing.T) {
	t.Parallel()
	l := newLedger(t, 0)

	l.simulate("only a committed transaction delivers the event", 1, func(_ *testing.T, s *service) {
		end := pgx.Tx.Rollback
		s.subscribeWithOwnTx(func(ctx context.Context, e *outbox.Event) error { return s.complete(ctx, e, end) })
		s.deliver(counted, "in which it called Complete was not committed")
		end = func(tx pgx.Tx, ctx context.Context) error { return outbox.Complete(ctx, tx) }
		s.deliver(counted, "called twice in one transaction")
		end = pgx.Tx.Commit
		s.FailAt(2) // the statement after BEGIN
		s.deliver(counted, pgtest.ErrInjected.Error())
		s.deliver(delivered, "")
	})

	l.simulate("its cost does not grow with the progress of subscribers", 1, func(t *testing.T, s *service) {
		l.Exec(t, `INSERT INTO events.outbox_subscriber (name, group_name, since) VALUES ('crm/sync', 'crm', now());
			INSERT INTO events.outbox_mark SELECT 'crm/sync', g, ~0::bit(1024) FROM generate_series(1, 20000) g`)
		defer l.Exec(t, "DELETE FROM events.outbox_subscriber WHERE name = 'crm/sync'")
		var pages int
		s.subscribeWithOwnTx(func(ctx context.Context, e *outbox.Event) error {
			return s.complete(ctx, e, func(tx pgx.Tx, ctx context.Context) error {
				err := tx.QueryRow(ctx, "SELECT pg_stat_get_xact_blocks_fetched('events.outbox_mark_pkey'::regclass)").Scan(&pages)
				return errors.Join(err, tx.Commit(ctx))
			})
		})
		s.deliver(delivered, "")
		if pages < 1 || pages > 10 {
			t.Errorf("the receipt has read %d pages of outbox_mark_pkey, want those of one lookup", pages)
		}
	})

	l.simulate("a failed confirmation costs no attempt", 1, func(_ *testing.T, s *service) {
		s.subscribeWithOwnTx(func(ctx context.Context, e *outbox.Event) error {
			defer s.FailAt(1)
			return s.complete(ctx, e, pgx.Tx.Commit)
		})
		s.deliver(free, "check that the handler has committed")
	})

	l.simulate("a receipt that a later transaction has found needs no confirmation", 1, func(t *testing.T, s *service) {
		s.subscribeWithOwnTx(func(ctx context.Context, e *outbox.Event) error {
			expect.Equal(t, "error of the first transaction", s.complete(ctx, e, pgx.Tx.Commit), nil)
			expect.Equal(t, "error of the second", s.complete(ctx, e, pgx.Tx.Commit), outbox.ErrAlreadyDelivered)
			s.FailAt(1)
			return nil
		})
		s.deliver(delivered, "")
	})

	l.simulate("it needs the context of a transactional handler", 0, func(t *testing.T, s *service) {
		expect.Error(t, handlertx.Complete(event.NewContext(s.ctx, s.events[0]), nil), "subscribed with outbox.Transactional")
	})

	for timeout, want := range map[time.Duration]string{time.Minute: "61s", 0: "0"} {
		l.simulate(fmt.Sprintf("a timeout of %s sets the idle timeout to %s", timeout, want), 1, func(t *testing.T, s *service) {
			var idle string
			s.subscribeWithOwnTx(func(ctx context.Context, e *outbox.Event) error {
				dispatch.CompletionOf(ctx).Timeout = timeout
				return s.complete(ctx, e, func(tx pgx.Tx, ctx context.Context) error {
					err := tx.QueryRow(ctx, "SHOW idle_in_transaction_session_timeout").Scan(&idle)
					return errors.Join(err, tx.Commit(ctx))
				})
			})
			s.deliver(delivered, "")
			expect.Equal(t, "the idle timeout", idle, want)
		})
	}
}

func TestReceiptBelongsToItsEvent(t *testing.T) {
	t.Parallel()
	l := newLedger(t, 0)

	l.simulate("the handler's database is another one", 0, func(_ *testing.T, s *service) {
		s.subscribe(s.handler("pool", succeed))
		s.events[0].PublicID = uuid.New()
		s.deliver(counted, "not in the database that the event comes from")
	})

	l.simulate("the server must be the one of the fetch", 1, func(t *testing.T, s *service) {
		s.subscribe(s.handler("pool", succeed))
		var server pgsession.Server
		row := s.pool.QueryRow(s.ctx, "SELECT pg_postmaster_start_time(), "+pgsession.RecoveredSQL)
		expect.NoError(t, row.Scan(&server.Started, &server.Recovered))
		s.ctx = pgsession.WithServer(s.ctx, pgsession.Server{Started: server.Started.Add(-time.Microsecond), Recovered: server.Recovered})
		s.deliver(free, "the event is read again")
		s.ctx = pgsession.WithServer(s.ctx, pgsession.Server{Started: server.Started, Recovered: "0/1"})
		s.deliver(free, "the event is read again")
		s.ctx = pgsession.WithServer(s.ctx, server)
		s.deliver(delivered, "")
	})

	l.simulate("the event's time identifies it, even without a namespace", 1, func(t *testing.T, s *service) {
		s.subscribe(s.handler("pool", succeed))
		_, err := s.pool.Exec(s.ctx, "TRUNCATE events.outbox_meta")
		expect.NoError(t, err)
		occurred := s.events[0].OccurredAt
		s.events[0].OccurredAt = occurred.Add(-time.Microsecond)
		s.deliver(free, "the event is read again")
		s.events[0].OccurredAt = occurred
		s.deliver(delivered, "")
	})
}
