package e2e_test

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// A callback that blocks delays neither the last outcomes, nor the stop beyond its grace.
func TestStopWithBlockedDeadLetterCallback(t *testing.T) {
	t.Parallel()
	drain := func(w *outbox.Worker, ctx context.Context) error {
		_, err := w.Drain(ctx)
		return err
	}
	for name, c := range map[string]struct {
		run     func(*outbox.Worker, context.Context) error
		returns bool // whether the callback returns within the grace
	}{
		"Run gives up after the grace":   {(*outbox.Worker).Run, false},
		"Drain gives up after the grace": {drain, false},
		"Run waits within the grace":     {(*outbox.Worker).Run, true},
		"Drain waits within the grace":   {drain, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			blocked, release := context.WithCancel(t.Context())
			defer release()
			reported := make(chan *outbox.Event, 3)
			var log logBuffer
			cfg := outbox.Config{DatabaseURL: db.URL, ShutdownGrace: 50 * time.Millisecond, Log: zerolog.New(&log)}
			if c.returns {
				cfg.ShutdownGrace = time.Hour
			}
			cfg.Observer.DeadLettered = func(d outbox.DeadLetter) {
				reported <- d.Event
				<-blocked.Done()
			}
			w, err := outbox.NewWorker(configure(t, cfg))
			expect.NoError(t, err)

			// The payment's handler returns when the stop begins, while the callback blocks.
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			handling := make(chan *outbox.Event, 1)
			_ = w.Subscribe("Paid", "ledger", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
				handling <- e
				<-ctx.Done()
				return nil
			}))
			for _, eventType := range []string{"Unwanted", "Unwanted", "Unwanted", "Paid"} {
				publish1(t, db.Pool, newMessage(eventType))
			}
			ended := make(chan error, 1)
			go func() { ended <- c.run(w, ctx) }()
			receive(t, reported)
			receive(t, handling)
			stop()
			eventually(t, db.Pool, 1, "event_type = 'Paid' AND "+isDelivered)
			expect.Equal(t, "calls beside the blocked one", len(reported), 0)
			if c.returns {
				release()
			}

			select {
			case err = <-ended:
			case <-time.After(waitTimeout):
				t.Fatalf("the worker still runs %s after it was stopped", waitTimeout)
			}
			if !errors.Is(err, context.Canceled) {
				expect.NoError(t, err)
			}
			checkFailures(t, db, 3, "dead")
			expect.Equal(t, "a warning about 3 dead letters", strings.Contains(log.String(), `"events":3,"message":"dead_letters_unreported`), !c.returns)
			if c.returns {
				expect.Equal(t, "calls after the blocked one", len(reported), 2)
			}
		})
	}
}

func TestDeadLetterCallbackEndsItsGoroutine(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for range 3 {
		publish1(t, db.Pool, newMessage("Unwanted"))
	}
	reported := make(chan *outbox.Event, 3)
	observer := outbox.Observer{DeadLettered: func(d outbox.DeadLetter) {
		reported <- d.Event
		runtime.Goexit()
	}}
	_, handler := collect()
	w := startWorker(t, outbox.Config{DatabaseURL: db.URL, Observer: observer}, func(w *outbox.Worker) {
		_ = w.Subscribe("Paid", "ledger", handler)
	})
	for range 3 {
		receive(t, reported)
	}
	publish1(t, db.Pool, newMessage("Paid"))
	eventually(t, db.Pool, 1, "event_type = 'Paid' AND "+isDelivered)
	expect.Equal(t, "lines of observer_panicked", strings.Count(w.log.String(), "observer_panicked"), 1)
}
