package history

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// writeCounter counts statements. A real connection would keep the simulated clock from moving.
type writeCounter struct {
	eventsdb.DBTX
	writes atomic.Int32
}

func (c *writeCounter) Exec(context.Context, string, ...any) (pgconn.CommandTag, error) {
	c.writes.Add(1)
	return pgconn.CommandTag{}, nil
}

func TestFirstFailureOfAnIntervalIsWrittenAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := &writeCounter{}
		r := New(Config{DB: db, Ahead: func() time.Duration { return 0 }, Away: func() map[string]Away { return nil }})
		go r.Run(t.Context())
		for range 3 {
			db.writes.Store(0)
			for n := range 10 {
				r.Failed(dispatch.Failure{Event: &event.Event{}, Subscriber: "mail"})
				synctest.Wait()
				if got := db.writes.Load(); got != 1 {
					t.Fatalf("got %d writes after %d failures, want only that of the first", got, n+1)
				}
			}
			time.Sleep(interval)
			synctest.Wait()
		}
	})
}
