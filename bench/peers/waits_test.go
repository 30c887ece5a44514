package peers

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/measure/precise"
	"github.com/outbox/outbox/internal/lab/measure/stats"
)

// BenchmarkWaits shows where the time of a publishing transaction goes.
func BenchmarkWaits(b *testing.B) {
	all := []candidate{typedNear[0], typedNear[2]}
	for _, rate := range []int{300, 1000} {
		b.Run(fmt.Sprint("rate=", rate), func(b *testing.B) {
			takeTurns(b, all, func(b *testing.B, c candidate) {
				f := figures{}
				f.add("alone-", publishAlone(b, c, rate))
				l := newLoad(b, c, steadyPublishers)
				f.add("", l.publishSteadily(b, rate, *length))
				f.add("wait-", l.sampleWaits(b, rate))
				f.report(b)
			})
		})
	}
}

// publishAlone measures the publishing transaction without a consumer.
func publishAlone(tb testing.TB, c candidate, rate int) figures {
	tb.Helper()
	l := &load{benchDB: newBenchDB(tb, c), candidate: c}
	for range steadyPublishers {
		l.publishers = append(l.publishers, l.connect(tb))
	}
	events, costs := l.run(tb, *length, randomly(rate))
	f := figures{publisherSessionCPU: costs[publisherSessionCPU]}
	f.addPercentiles("commit-", commitTimes(events))
	return f
}

// commitTimes returns the times from when each event was due to its commit.
func commitTimes(events []sent) *stats.Durations {
	times := &stats.Durations{}
	for _, e := range events {
		times.Add(e.committed.Sub(e.due))
	}
	return times
}

// waitsOfSessions says what each session waits for, if it is in a transaction. NOTIFY takes a lock
// of the type "object". "cpu" includes the wait for a core.
const waitsOfSessions = `SELECT CASE
		WHEN a.wait_event IS NULL THEN 'cpu'
		WHEN a.wait_event = 'object' THEN 'notify'
		WHEN a.wait_event ILIKE 'wal%' THEN 'wal'
		WHEN a.wait_event_type = 'Client' THEN 'client'
		ELSE 'other' END
	FROM pg_stat_get_activity(NULL) a WHERE a.pid = ANY ($1) AND a.state <> 'idle'`

// sampleWaits publishes, and returns each wait's share of the publishers' time in transactions.
func (l *load) sampleWaits(tb testing.TB, rate int) figures {
	tb.Helper()
	var pids []uint32
	for _, conn := range l.publishers {
		pids = append(pids, conn.PgConn().PID())
	}
	publishing, stop := context.WithCancel(tb.Context())
	defer stop()
	var samples []string
	var err error
	var sampler sync.WaitGroup
	sampler.Go(func() {
		for publishing.Err() == nil && err == nil {
			precise.Sleep(rand.N(6 * time.Millisecond))
			rows, _ := l.pool.Query(tb.Context(), waitsOfSessions, pids)
			samples, err = pgx.AppendRows(samples, rows, pgx.RowTo[string])
		}
	})
	l.publishFor(tb, *length, randomly(rate))
	stop()
	sampler.Wait()
	if err != nil {
		tb.Fatal(err)
	}
	f := figures{"cpu-%": 0, "notify-%": 0, "wal-%": 0, "client-%": 0, "other-%": 0}
	for _, wait := range samples {
		f[wait+"-%"] += 100 / float64(len(samples))
	}
	return f
}
