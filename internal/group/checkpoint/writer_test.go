package checkpoint

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// The writer runs in simulated time beside an event that its subscriber has not marked.
func TestRoundsSlowDownWhileEventsOnlyWait(t *testing.T) {
	t.Parallel()
	s := newSession(t)
	names := s.subscribe(1)
	s.run("DELETE FROM events.outbox_mark")
	s.publish(1)
	synctest.Test(t, func(t *testing.T) {
		conn, err := pgx.ConnectConfig(t.Context(), s.conn.Config())
		expect.NoError(t, err)
		defer conn.Close(t.Context())
		began := time.Now()
		var rounds []int
		counted := &session{DBTX: conn, before: func(sql string) {
			if sql == eventsdb.Checkpoints {
				rounds = append(rounds, int(time.Since(began).Seconds()))
			}
		}}
		w := NewWriter(eventsdb.New(counted), sequence, names, func() bool { return true }, zerolog.Nop())
		stopping, stop := context.WithCancel(t.Context())
		var writer sync.WaitGroup
		writer.Go(func() { w.Run(stopping) })

		time.Sleep(tick / 2)
		for second := range 215 {
			w.Poll()
			switch second {
			case 99: // This worker has written an outcome.
				w.Wake()
			case 120: // Another replica has.
				_, err = s.conn.Exec(context.Background(), "INSERT INTO events.outbox_mark VALUES ($1, 0, ~0::bit(1024))", names[0])
				expect.NoError(t, err)
			}
			time.Sleep(tick)
		}
		stop()
		writer.Wait()
		expect.List(t, "seconds of the rounds", rounds, []int{1, 6, 26, 86, 100, 160, 165, 185, 215}, "only a change or a wake-up speeds them up")
	})
}
