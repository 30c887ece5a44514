package metrics_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/metrics"
)

// drainer returns a worker of the group billing, with the subscriber shipping, and its metrics.
func drainer(t *testing.T, url string, nextRunWithin time.Duration, handle outbox.HandlerFunc) (*outbox.Worker, *metrics.Metrics) {
	t.Helper()
	m := metrics.New()
	w, err := outbox.NewWorker(outbox.Config{DatabaseURL: url, Group: "billing", NextRunWithin: nextRunWithin, Observer: m.Observer()})
	expect.NoError(t, err)
	expect.NoError(t, w.Subscribe("Placed", "shipping", handle))
	return w, m
}

func drain(t *testing.T, w *outbox.Worker) {
	t.Helper()
	_, err := w.Drain(t.Context())
	expect.NoError(t, err)
}

func accept(context.Context, *outbox.Event) error { return nil }

// TestBetweenDrains checks what ends a worker's claim that its group is between runs.
func TestBetweenDrains(t *testing.T) {
	t.Parallel()
	const resting = `outbox_group_between_runs{group="billing"}`
	type scene struct {
		*testing.T
		worker *outbox.Worker
		db     *pgtest.DB
		cut    func()
	}
	fails := func(s scene, ctx context.Context) {
		if _, err := s.worker.Drain(ctx); err == nil {
			s.Fatal("the drain has succeeded")
		}
	}
	for name, tt := range map[string]struct {
		within time.Duration
		then   func(scene)
		want   float64
	}{
		"nothing happens":      {time.Hour, func(scene) {}, 1},
		"it has no deadline":   {0, func(scene) {}, 0},
		"the deadline is over": {time.Millisecond, func(s scene) { <-time.After(time.Until(s.worker.Health().NextRunBy)) }, 0},
		"a drain is cancelled": {time.Hour, func(s scene) {
			ctx, cancel := context.WithCancel(s.Context())
			cancel()
			fails(s, ctx)
		}, 1},
		"another worker is active": {time.Hour, func(s scene) {
			other, _ := drainer(s.T, s.db.URL, 0, accept)
			pgtest.Run(s, other)
			fails(s, s.Context())
		}, 1},
		"a drain fails": {time.Hour, func(s scene) {
			s.cut()
			fails(s, s.Context())
		}, 0},
		"a drain times out at a locked table": {time.Hour, func(s scene) {
			_, err := s.db.Connect(s).Exec(s.Context(), "BEGIN; LOCK events.outbox")
			expect.NoError(s, err)
			ctx, cancel := context.WithTimeout(s.Context(), 200*time.Millisecond)
			defer cancel()
			fails(s, ctx)
		}, 0},
		"Run fails": {time.Hour, func(s scene) {
			s.cut()
			if s.worker.Run(s.Context()) == nil {
				s.Fatal("Run has succeeded")
			}
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			proxy := db.Proxy(t)
			w, m := drainer(t, db.Through(t, proxy), tt.within, accept)
			expect.Equal(t, "before the first drain", scrape(t, m)[resting], 0)
			drain(t, w)
			tt.then(scene{t, w, db, proxy.Cut})
			expect.Equal(t, resting, scrape(t, m)[resting], tt.want)
		})
	}
}

// TestOutageAcrossDrains checks that an alert can wait for a receiver's outage: the metric does not
// flicker when a drain begins or ends.
func TestOutageAcrossDrains(t *testing.T) {
	t.Parallel()
	const away = `outbox_subscriber_away{subscriber="billing/shipping"}`
	db := pgtest.Database(t)
	var handle func() error
	w, m := drainer(t, db.URL, time.Hour, func(context.Context, *outbox.Event) error { return handle() })
	outage := func() {
		t.Helper()
		handle = func() error { return outbox.Throttled(time.Hour, errors.New("out of quota")) }
		publish(t, db, "Placed")
		drain(t, w)
		expect.Equal(t, "after a drain that the receiver has refused", scrape(t, m)[away], 1)
	}
	drain(t, w)
	outage()
	drain(t, w)
	expect.Equal(t, "after a drain in which nothing was due", scrape(t, m)[away], 1)

	handle = func() error {
		expect.Equal(t, "during the next drain's first call", scrape(t, m)[away], 1)
		return nil
	}
	publish(t, db, "Placed")
	drain(t, w)
	expect.Equal(t, "after a delivery", scrape(t, m)[away], 0)

	outage()
	db.Exec(t, "UPDATE events.outbox_owed SET next_retry_at = 'infinity'") // dead letters
	drain(t, w)
	expect.Equal(t, "once no event waits", scrape(t, m)[away], 0)
}
