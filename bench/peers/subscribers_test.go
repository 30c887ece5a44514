package peers

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/measure/stats"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// checkpointRound lets the update of the checkpoints pass that follows a start.
const checkpointRound = 5 * time.Second

// subscribersPool gives transactional handlers 20 connections, as watermill-sql's topics have.
const subscribersPool = 40

var (
	writersBacklog = flag.Int("backlog", typedBacklog, "the number of waiting events in SubscribersTx and BusyTx")
	overloadRate   = flag.Int("rate", 5000, "the events a second that the publishers attempt in OverloadTx")
)

// The candidates with many subscribers in one process, each of which has its own event type.
var (
	typedSubscribers = withSubscribers("typed", typed)
	txSubscribers    = append(withSubscribers("tx", transactional), sharingIn("20-tx", scene{work: transactional, types: 20, poolSize: subscribersPool}))
	busyWriters      = withOneBusyWriter()
)

// withOneBusyWriter returns candidates whose events are all for one subscriber.
func withOneBusyWriter() []candidate {
	among := func(subscribers int) scene {
		return scene{work: transactional, types: subscribers, poolSize: subscribersPool, oneBusy: true}
	}
	watermill := tunedWatermill.in("20-busy", among(20))
	watermill.open = watermillRarePolls.open
	return []candidate{
		sharingIn("20-busy", among(20)), watermill, namedGroup.in("1-busy", among(1)), namedGroup.in("200-busy", among(200)),
	}
}

// withSubscribers returns all libraries with 20 subscribers, and Outbox also with 1 and, last, 200.
func withSubscribers(name string, work workload) []candidate {
	with := func(c candidate, subscribers int) candidate {
		return c.in(fmt.Sprintf("%d-%s", subscribers, name), scene{work: work, types: subscribers, poolSize: subscribersPool})
	}
	rarePolls := with(tunedWatermill, 20)
	rarePolls.settings += "-rare-polls"
	rarePolls.open = watermillRarePolls.open
	return []candidate{with(namedGroup, 1), with(namedGroup, 20), with(tunedRiver, 20), with(tunedWatermill, 20), rarePolls, with(namedGroup, 200)}
}

func BenchmarkSubscribers(b *testing.B) {
	at := func(rate int, all []candidate) {
		b.Run(fmt.Sprint("rate=", rate), func(b *testing.B) {
			takeTurns(b, all, func(b *testing.B, c candidate) { measureSubscribers(b, c, rate).report(b) })
		})
	}
	at(everydayRate, typedSubscribers)
	at(1000, typedSubscribers[:len(typedSubscribers)-1])
}

func BenchmarkSubscribersIdle(b *testing.B) {
	takeTurns(b, typedSubscribers, func(b *testing.B, c candidate) {
		c.scene.tracked = true
		l := newLoad(b, c, 1)
		time.Sleep(idleAfter)
		if c.peer == "outbox" {
			time.Sleep(checkpointRound)
		}
		l.idle(b, *length).report(b)
	})
}

func BenchmarkSubscribersDrain(b *testing.B) {
	takeTurns(b, typedSubscribers, func(b *testing.B, c candidate) { drainWithCosts(b, c, typedBacklog).report(b) })
}

func BenchmarkSubscribersTx(b *testing.B) {
	takeTurns(b, txSubscribers, func(b *testing.B, c candidate) { drainWithCosts(b, c, *writersBacklog).report(b) })
}

func BenchmarkBusyTx(b *testing.B) {
	takeTurns(b, busyWriters, func(b *testing.B, c candidate) { drainWithCosts(b, c, *writersBacklog).report(b) })
}

func BenchmarkOverloadTx(b *testing.B) {
	batching := func(c candidate) bool { return c.settings == "20-tx-shared" || c.settings == "20-tx-rare-polls" }
	takeTurnsAt(b, *overloadRate, slices.DeleteFunc(slices.Clone(txSubscribers), func(c candidate) bool { return !batching(c) }))
}

func measureSubscribers(tb testing.TB, c candidate, rate int) figures {
	tb.Helper()
	l := newLoad(tb, c, steadyPublishers)
	if c.peer != "outbox" {
		return l.publishSteadily(tb, rate, *length)
	}
	time.Sleep(idleAfter) // The work that follows a start must not count for the events.
	f := l.publishSteadily(tb, rate, *length)
	f.addPercentiles("published-", l.publishedDelays(tb))
	return f
}

// publishedDelays returns the time from each event's transaction to its published_at.
func (l *load) publishedDelays(tb testing.TB) *stats.Durations {
	tb.Helper()
	l.awaitNone(tb, anyUnpublished)
	delays := &stats.Durations{}
	var delay time.Duration
	rows, _ := l.pool.Query(tb.Context(), "SELECT published_at - occurred_at FROM events.outbox")
	_, err := pgx.ForEachRow(rows, []any{&delay}, func() error {
		delays.Add(delay)
		return nil
	})
	if err != nil {
		tb.Fatal(err)
	}
	return delays
}

// drainWithCosts is [drain] with the consumer in a child process. Outbox's CPU time includes the
// work that follows the deliveries: published_at and the checkpoints.
func drainWithCosts(tb testing.TB, c candidate, events int) figures {
	tb.Helper()
	l := newLoadBehind(tb, c, 1, events)
	began := time.Now()
	costs := l.meter(tb)
	first, last := l.awaitBacklog(tb, events)
	writes := c.scene.work == transactional
	// watermill-sql commits its first effect only after a whole batch, and its first topics work
	// while the others are still starting.
	first = cmp.Or(l.firstBegin, first)
	if !writes || first.Before(began) {
		began = first
	}
	l.awaitNone(tb, l.anyPending())
	if c.peer == "outbox" {
		l.flush(tb)
	}
	if writes { // The last commit has made all effects durable.
		l.checkLedger(tb, events)
	} else {
		last = time.Now()
	}
	f := figures{"events/s": float64(events) / last.Sub(began).Seconds()}
	if writes {
		f["events/tx"] = l.eventsPerTransaction(tb)
	}
	if c.peer != "outbox" {
		return f
	}
	l.awaitNone(tb, anyUnpublished)
	f["published/s"] = float64(events) / time.Since(began).Seconds()
	l.awaitNone(tb, anyCheckpointBehind)
	f.add("", costs(events))
	return f
}

// eventsPerTransaction returns how many of the handlers' rows share a transaction, on average.
func (l *load) eventsPerTransaction(tb testing.TB) (mean float64) {
	tb.Helper()
	err := l.pool.QueryRow(tb.Context(), "SELECT count(*)::float8 / count(DISTINCT xmin::text) FROM ledger").Scan(&mean)
	if err != nil {
		tb.Fatal(err)
	}
	return mean
}

// awaitBacklog waits until a number of events are handled. It returns the times of the first and
// the last call.
func (l *load) awaitBacklog(tb testing.TB, events int) (first, last time.Time) {
	tb.Helper()
	deadline := time.Now().Add(waitTimeout)
	for len(l.handled) < events {
		if time.Now().After(deadline) {
			tb.Fatalf("%d of %d events have arrived", len(l.handled), events)
		}
		time.Sleep(10 * time.Millisecond)
		l.collect(tb)
	}
	calls := slices.Collect(maps.Values(l.handled))
	return slices.MinFunc(calls, time.Time.Compare), slices.MaxFunc(calls, time.Time.Compare)
}

// TestSubscribers checks that each library drains a backlog of 20 types, and writes each row once.
func TestSubscribers(t *testing.T) {
	tier.In(t, tier.Peers)
	t.Parallel()
	const events = 100
	for _, c := range txSubscribers[1:4] {
		t.Run(c.String(), func(t *testing.T) {
			l := newLoadBehind(t, c, 1, events)
			l.awaitBacklog(t, events)
			l.awaitNone(t, l.anyPending())
			l.checkLedger(t, events)
		})
	}
}
