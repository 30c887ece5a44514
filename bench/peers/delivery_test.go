package peers

import (
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// TestDelivery checks that every candidate delivers committed events, and no rolled-back events.
func TestDelivery(t *testing.T) {
	tier.In(t, tier.Peers)
	t.Parallel()
	const events = 20
	for _, c := range everySystem() {
		t.Run(c.String(), func(t *testing.T) {
			t.Parallel()
			db := newBenchDB(t, c)
			handled := make(chan int, 10*events)
			stop := db.consume(t, func(n int) { handled <- n })
			conn := db.connect(t)
			rolledBack := errors.New("rolled back")
			err := pgx.BeginFunc(t.Context(), conn, func(tx pgx.Tx) error {
				return errors.Join(db.publish(t.Context(), tx, events), rolledBack)
			})
			if !errors.Is(err, rolledBack) {
				t.Fatal(err)
			}
			for n := range events / 2 {
				if err := db.commit(t.Context(), conn, n); err != nil {
					t.Fatal(err)
				}
			}
			err = pgx.BeginFunc(t.Context(), conn, func(tx pgx.Tx) error {
				return db.publishMany(t.Context(), tx, numbers(events/2, events))
			})
			if err != nil {
				t.Fatal(err)
			}
			seen := map[int]int{}
			deadline := time.After(waitTimeout)
			for complete := 0; complete < events; {
				select {
				case n := <-handled:
					seen[n]++
					if seen[n] == len(c.groups) {
						complete++
					}
				case <-deadline:
					t.Fatalf("only %d of %d events were handled by every group", complete, events)
				}
			}
			if !db.waitNone(t, db.anyPending(), time.Now().Add(waitTimeout)) {
				t.Error("an event was handled and has no durable outcome")
			}
			stop()
			if seen[events] > 0 {
				t.Error("an event was handled whose transaction was rolled back")
			}
			if err := db.commit(t.Context(), conn, events+1); err != nil {
				t.Fatal(err)
			}
			if db.waitNone(t, db.anyPending(), time.Now()) {
				t.Error("an event that nobody has handled is not pending")
			}
		})
	}
}
