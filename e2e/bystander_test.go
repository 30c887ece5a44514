package e2e_test

import (
	"context"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
)

const lockAccount = "SELECT FROM public.account WHERE id = $1 FOR UPDATE"

// transferBeside runs the service's own transactions through the handlers' address. They lock both
// accounts in the order of their ids. Each handler locks only one, but a shared transaction
// collects them in the opposite order.
func transferBeside(s *service) {
	// The longer deadlock_timeout allows for a slow machine. TestSharedTimeoutsShrink covers the
	// default.
	s.db.SetDefaults(s.t, "deadlock_timeout = '5s'", "statement_timeout = '2min'", "lock_timeout = '1min'")
	var own *pgxpool.Pool
	opened := make(chan struct{})
	var transfers sync.WaitGroup
	defer transfers.Wait()
	s.during = func(ctx context.Context, exec execFunc, e *outbox.Event, call int) error {
		err := exec(ctx, lockAccount, e.ID%2)
		if err != nil || e.ID > 1 || call > 1 {
			return err
		}
		<-opened
		transfers.Go(func() { s.transfer(own) })
		for waits := false; !waits && err == nil; {
			err = s.db.Pool.QueryRow(ctx, `SELECT count(*) > 0 FROM pg_stat_activity
				WHERE datname = current_database() AND wait_event = 'transactionid'`).Scan(&waits)
		}
		return err
	}
	r := s.start()
	own = directPoolOf(s.t, r.pool.Config().ConnString(), 6, s.hooks)
	close(opened)
	s.pay(1)
	s.awaitBooked()
	s.pay(4)
	for range 10 {
		s.transfer(own)
	}
	s.awaitBooked()
	transfers.Wait()

	// Transactions that are open at once reach several of a pooler's sessions.
	for range own.Stat().MaxConns() {
		tx, err := own.Begin(s.t.Context())
		if err != nil {
			s.t.Fatal(err)
		}
		defer tx.Rollback(s.t.Context())
		s.checkSettings(tx)
	}
}

func (s *service) transfer(pool *pgxpool.Pool) {
	ctx := s.t.Context()
	err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		s.checkSettings(tx)
		_, err := tx.Exec(ctx, "SELECT FROM public.account ORDER BY id FOR UPDATE")
		return err
	})
	if err != nil {
		s.t.Errorf("the service's transfer failed with %v, want the handlers to give way", err)
	}
}

func (s *service) checkSettings(tx pgx.Tx) {
	const want = "2min 1min 5min 0"
	var got string
	err := tx.QueryRow(s.t.Context(), `SELECT concat_ws(' ', current_setting('statement_timeout'), current_setting('lock_timeout'),
		current_setting('idle_in_transaction_session_timeout'), current_setting('client_connection_check_interval'))`).Scan(&got)
	if err != nil || got != want {
		s.t.Errorf("a session of the service has the timeouts %q (%v), want its own %q", got, err, want)
	}
}
