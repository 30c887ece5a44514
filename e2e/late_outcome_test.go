package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/operate/actions"
)

// A replica stalls in a call, and another replica of the same release delivers the event. An
// operator then asks for the event again. Whatever the first replica does when it continues, the
// event must take effect again.
func TestLateOutcomeKeepsAnOperatorsRequest(t *testing.T) {
	tier.In(t, tier.Slow, tier.Pooler)
	t.Parallel()
	const subscriber = defaultGroup + "/ledger"
	for _, request := range []string{"resend", "replay"} {
		for _, s := range []stall{
			{attempt: 1},
			{attempt: 1, afterCommit: true},
			{attempt: 1, afterCommit: true, fails: true},
			{attempt: 2},
			{attempt: 2, afterCommit: true},
			{attempt: 2, afterCommit: true, fails: true},
		} {
			t.Run(fmt.Sprintf("%s %+v", request, s), func(t *testing.T) {
				t.Parallel()
				db := pgtest.Database(t)
				db.Exec(t, "CREATE TABLE effect (event BIGINT)")
				resume := s.begin(t, db)
				defer resume()
				drainLedger(t, db, defaultGroup, nil)

				var err error
				if request == "resend" {
					_, err = actions.Resend(t.Context(), db.Pool, []int64{1}, subscriber, actions.Order{})
				} else {
					_, err = actions.Replay(t.Context(), db.Pool, subscriber, actions.ReplayOptions{})
				}
				if err != nil {
					t.Fatal(err)
				}
				resume()

				eventually(t, db.Pool, 0, "EXISTS (SELECT FROM events.outbox_owed)")
				var effects int
				err = db.Pool.QueryRow(t.Context(), "SELECT count(*) FROM effect").Scan(&effects)
				most := 2
				if request == "replay" && !s.afterCommit {
					most = 3 // A replay also repeats a call that commits before the replay begins.
				}
				if err != nil || effects < 2 || effects > most {
					t.Errorf("the event took effect %d times, want 2 to %d; error %v", effects, most, err)
				}
			})
		}
	}
}

// stall says where a replica stops in its handling of an event.
type stall struct {
	attempt     int32 // earlier attempts fail
	afterCommit bool
	fails       bool // whether the call returns an error when it continues
}

// begin starts a replica and publishes an event. It returns when the replica has stalled, has lost
// its sessions, and cannot connect.
func (s stall) begin(t *testing.T, db *pgtest.DB) (resume func()) {
	stalled := make(chan *outbox.Event, 1)
	resumed := make(chan struct{})
	book := outbox.TypedTx(appPool(t, db), func(ctx context.Context, tx pgx.Tx, _ *outbox.Event, _ struct{}) error {
		_, err := tx.Exec(ctx, stepBook)
		return err
	})
	var calls atomic.Int32
	handle := func(ctx context.Context, e *outbox.Event) (err error) {
		call := calls.Add(1)
		switch {
		case call < s.attempt:
			return errors.New("not yet")
		case call > s.attempt:
			return book.Handle(ctx, e)
		case s.afterCommit:
			err = book.Handle(ctx, e)
		}
		stalled <- e
		<-resumed
		switch {
		case s.fails:
			return errors.New("too late")
		case s.afterCommit:
			return err
		}
		return book.Handle(ctx, e)
	}
	proxy := db.Proxy(t)
	config := outbox.Config{DatabaseURL: db.Through(t, proxy), Retry: dispatch.Ladder(1)}
	startWorker(t, config, func(w *outbox.Worker) {
		w.Subscribe("Placed", "ledger", outbox.HandlerFunc(handle), outbox.Transactional())
	})
	db.Exec(t, "SELECT events.publish('order', 1, 'Placed', '{}')")
	receive(t, stalled)

	proxy.Cut()
	// Wait until the sessions have ended, and so have released their locks.
	db.Exec(t, `SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity
		WHERE datname = current_database() AND application_name LIKE 'outbox%'`)
	return sync.OnceFunc(func() {
		proxy.Heal()
		close(resumed)
	})
}
