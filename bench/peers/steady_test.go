package peers

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	// steadyWarmUp passes under load before the measurement.
	steadyWarmUp = 500 * time.Millisecond
	// steadyPublishers is how many connections take turns in publishing.
	steadyPublishers = 8
)

// BenchmarkSteady measures latency under a load that does not wait for anyone: see the package's
// documentation.
func BenchmarkSteady(b *testing.B) {
	for _, rate := range []int{100, 1000, 3000} {
		b.Run(fmt.Sprint("rate=", rate), func(b *testing.B) {
			takeTurns(b, candidates(), func(b *testing.B, c candidate) { measureSteady(b, c, time.Second/time.Duration(rate)) })
		})
	}
}

func measureSteady(b *testing.B, c candidate, interval time.Duration) {
	bed := newBed(b, c)
	warmUp, events := int(steadyWarmUp/interval), int((steadyWarmUp+*length)/interval)
	handled := firstTimes{since: make([]atomic.Int64, events+1)}
	began := time.Now()
	stop := bed.consume(b, func(data string) { handled.note(number(data), time.Since(began)) })
	// One more event shows that the consumer has started.
	if err := bed.commit(b.Context(), bed.connect(b), events); err != nil {
		b.Fatal(err)
	}
	handled.wait(b, 1)
	first := sync.OnceValue(func() time.Duration { return time.Since(began) })
	due := func(n int) time.Duration { return first() + time.Duration(n)*interval }

	inTurns(b, bed, steadyPublishers, func(ctx context.Context, conn *pgx.Conn, publisher int) error {
		for n := publisher; n < events; n += steadyPublishers {
			time.Sleep(due(n) - time.Since(began))
			if err := bed.commit(ctx, conn, n); err != nil {
				return err
			}
		}
		return nil
	})
	handled.wait(b, int64(events+1))
	stop()

	l := newLatencies()
	for n := warmUp; n < events; n++ {
		l.add(b, handled.at(n)-due(n))
	}
	l.report(b, "")
}

// firstTimes notes when each event was first handled.
type firstTimes struct {
	since []atomic.Int64 // in nanoseconds; 0: not yet
	count atomic.Int64
}

func (f *firstTimes) note(n int, since time.Duration) {
	if f.since[n].CompareAndSwap(0, int64(since)) {
		f.count.Add(1)
	}
}

func (f *firstTimes) at(n int) time.Duration { return time.Duration(f.since[n].Load()) }

// wait blocks until so many events have been handled.
func (f *firstTimes) wait(b *testing.B, count int64) {
	b.Helper()
	for deadline := time.Now().Add(patience); f.count.Load() < count; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			b.Fatalf("%d of %d events have arrived", f.count.Load(), count)
		}
	}
}

// inTurns runs publish in so many sessions at once, and waits for all of them.
func inTurns(b *testing.B, bed *bed, sessions int, publish func(ctx context.Context, conn *pgx.Conn, session int) error) {
	b.Helper()
	errs := make([]error, sessions)
	var running sync.WaitGroup
	conns := make([]*pgx.Conn, sessions)
	for session := range conns {
		conns[session] = bed.connect(b)
	}
	for session, conn := range conns {
		running.Go(func() { errs[session] = publish(b.Context(), conn, session) })
	}
	running.Wait()
	if err := errors.Join(errs...); err != nil {
		b.Fatal(err)
	}
}
