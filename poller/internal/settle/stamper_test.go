package settle

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/internal/pg/errtext"
)

func TestStampsYieldToABacklog(t *testing.T) {
	for _, c := range []struct {
		steps int64 // duration of the backlog, in multiples of stampInterval
		want  time.Duration
	}{{0, 0}, {3, 3 * stampInterval}, {1000, roundUp(maxYield, stampInterval)}} {
		synctest.Test(t, func(t *testing.T) {
			s := NewStamper(Target{}, nil, nil, zerolog.Nop())
			var settler sync.WaitGroup
			defer settler.Wait()
			settler.Go(func() {
				for i := range c.steps {
					s.enqueue(3*i, 3*i+1, 3*i+2)
					time.Sleep(stampInterval)
				}
			})
			time.Sleep(stampInterval / 2)
			began := time.Now()
			s.yieldToBacklog(t.Context(), nil)
			expect.Equal(t, fmt.Sprintf("delay in a backlog of %d intervals", c.steps), time.Since(began), c.want)
		})
	}
}

const (
	ms = time.Millisecond
	// oneRound is a time in which a stamper makes only its first round of stamps.
	oneRound = stampInterval / 2
)

// roundUp returns the lowest multiple of step that is at least d.
func roundUp(d, step time.Duration) time.Duration {
	return (d + step - 1).Truncate(step)
}

// stampDuring runs the stamper while work runs, and then drains it.
func (f *fixture) stampDuring(work func()) {
	drain := make(chan struct{})
	var stamper sync.WaitGroup
	stamper.Go(func() { f.stamper.Run(f.t.Context(), drain) })
	defer stamper.Wait()
	defer close(drain)
	work()
}

// stampFor runs the stamper for d, and then cancels it.
func (f *fixture) stampFor(d time.Duration) {
	ctx, cancel := context.WithCancel(f.t.Context())
	defer cancel()
	time.AfterFunc(d, cancel)
	f.stamper.Run(ctx, nil)
}

// timesOf returns the times at which a query has run.
func (f *fixture) timesOf(name string) (times []time.Duration) {
	for _, q := range f.queries {
		if q.name == name {
			times = append(times, q.at)
		}
	}
	return times
}

func TestStamper(t *testing.T) {
	t.Parallel()
	run := scenarios(t, namedGroup)
	run("it stamps at once when idle, then after its stretched interval, and at a drain", func(t *testing.T, f *fixture) {
		const (
			idle      = 10 * stampInterval
			soon      = stampInterval / 10
			stretched = 3 * stampInterval
		)
		f.stamper.stretch = func(d time.Duration) time.Duration { return 3 * d }
		batch := f.insert(1, 2, 3, 4)
		f.stampDuring(func() {
			for i, pause := range []time.Duration{idle, soon, stretched} {
				time.Sleep(pause)
				f.settle(batch[i : i+1])
			}
		})
		expect.Items(t, "times of stamps", f.timesOf("Stamp"), idle, idle+stretched, idle+soon+stretched)
		expect.Items(t, "published events", f.published(), 1, 2, 3)
		expect.Items(t, "log", logEvents(&f.log))
	})
	run("in an outage it tries one block per stampRetryDelay, and forgets none", func(t *testing.T, f *fixture) {
		f.settle(f.insert(1, 2, idrange.BlockSize))
		f.observed = nil
		f.failNext(errUnavailable, errUnavailable)
		f.stampFor(3 * stampRetryDelay)
		expect.Items(t, "times of stamps", f.timesOf("Stamp"), 0, stampRetryDelay, 2*stampRetryDelay, 2*stampRetryDelay)
		expect.Items(t, "published events", f.published(), 1, 2, idrange.BlockSize)
		expect.Items(t, "observed writes", f.observed, Written{Published: 2}, Written{Published: 1})
		expect.Items(t, "log", logEvents(&f.log), "settle_failing", "settle_recovered")
	})
	run("after a timeout it stamps a block in parts", func(t *testing.T, f *fixture) {
		f.settle(f.insert(0, 255, 256, idrange.BlockSize-1))
		f.failNext(context.DeadlineExceeded)
		f.stampFor(stampRetryDelay * 3 / 2)
		expect.Items(t, "times of stamps", f.timesOf("Stamp"), 0, stampRetryDelay, stampRetryDelay, stampRetryDelay, stampRetryDelay)
		expect.Items(t, "published events", f.published(), 0, 255, 256, idrange.BlockSize-1)
	})
	run("after a lock timeout it skips locked events", func(t *testing.T, f *fixture) {
		f.settle(f.insert(1, 2, 3))
		f.lock("outbox WHERE id = 2")
		f.failNext(errLockTimeout)
		f.stampFor(oneRound)
		expect.Items(t, "published events", f.published(), 1, 3)
		wantError(t, f.stamper.Err(), nil)
	})
	run("an event that the hook rejects delays no other, and is tried again", func(t *testing.T, f *fixture) {
		f.settle(f.insert(1, 2, 3, idrange.BlockSize))
		f.stamper.OnPublished = f.audit(2)
		f.stampFor(oneRound)
		expect.Items(t, "published events", f.published(), 1, 3, idrange.BlockSize)
		expect.Items(t, "audited events", f.audited(), 1, 3, idrange.BlockSize)
		wantText(t, "failure", f.stamper.Failure(), "event 2: ")

		f.stamper.OnPublished = f.audit()
		f.stampFor(oneRound)
		expect.Items(t, "events that a mended hook audits", f.audited(), 2)
	})
	for name, c := range map[string]struct {
		errs   []error
		resets int
	}{
		"an outage ends the search for a rejected event": {errs: []error{errRejected, errUnavailable}},
		"a missing privilege is not blamed on an event":  {errs: []error{&pgconn.PgError{Code: errtext.InsufficientPrivilege}}},
		"a read-only server resets the pool":             {errs: []error{errReadOnly}, resets: 1},
	} {
		run(name, func(t *testing.T, f *fixture) {
			pool := &resetCounter{Pool: f.pool}
			f.stamper.Pool = pool
			f.stamper.enqueue(0)
			f.failNext(c.errs...)
			f.stampFor(oneRound)
			expect.Equal(t, "queries", len(f.queries), len(c.errs))
			expect.Equal(t, "resets", pool.resets, c.resets)
			wantError(t, f.stamper.Err(), c.errs[len(c.errs)-1])
		})
	}
	run("a stamp that a shutdown interrupts is not a failure", func(t *testing.T, f *fixture) {
		f.stamper.enqueue(0)
		f.before = func(query) error {
			time.Sleep(2 * oneRound)
			return nil
		}
		f.stampFor(oneRound)
		expect.Items(t, "log", logEvents(&f.log))
	})
}
