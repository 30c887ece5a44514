package dispatch_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

// pipe is a handler whose receiver takes one event at a time, whenever it likes.
type pipe chan struct{}

func (p pipe) BackPressure() bool { return true }

func (p pipe) Handle(ctx context.Context, _ *event.Event) error {
	select {
	case <-p:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func TestBackPressure(t *testing.T) {
	t.Parallel()
	// offer dispatches n events at once and returns where their outcomes arrive.
	offer := func(ctx context.Context, d *dispatch.Dispatcher, n int) <-chan dispatch.Outcome {
		outcomes := make(chan dispatch.Outcome, n)
		for range n {
			go func() { outcomes <- d.Dispatch(ctx, 0, newEvent()) }()
		}
		return outcomes
	}
	subscribed := func(t *testing.T, opts ...dispatch.SubscribeOption) (*dispatch.Dispatcher, pipe, *logBook) {
		t.Helper()
		p := make(pipe)
		book := &logBook{}
		d := newDispatcher(t, dispatch.Config{Retry: oneMinute(), Log: book.logger()})
		if err := d.Subscribe(eventType, "printer", p, opts...); err != nil {
			t.Fatal(err)
		}
		return d, p, book
	}

	t.Run("is waited for without an end, and told once", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			d, p, book := subscribed(t)
			began := time.Now()
			outcomes := offer(t.Context(), d, 3)
			time.Sleep(4 * time.Second)
			synctest.Wait()
			if s := d.Stalled(); len(s) != 0 {
				t.Errorf("after 4 s: %v", s)
			}
			time.Sleep(time.Hour)
			synctest.Wait()
			if s := d.Stalled(); len(s) != 1 || s[0] != (dispatch.Stalled{Subscriber: "printer", Since: began}) {
				t.Errorf("after an hour: %v", s)
			}
			if lines := book.lines(t, "receiver_stalled"); len(lines) != 1 || lines[0]["subscriber"] != "printer" || len(book.lines(t, "receiver_resumed")) != 0 {
				t.Errorf("log: %s", book)
			}
			for range 3 {
				p <- struct{}{}
				if out := <-outcomes; out.Kind != dispatch.Delivered {
					t.Errorf("%+v", out)
				}
				if s := d.Stalled(); len(s) != 0 {
					t.Errorf("while it reads: %v", s)
				}
			}
			time.Sleep(time.Hour) // with nothing to take
			synctest.Wait()
			if s := d.Stalled(); len(s) != 0 {
				t.Errorf("at rest: %v", s)
			}
			if lines := book.lines(t, "receiver_resumed"); len(lines) != 1 || lines[0]["stalled_for_ms"] != 3604000.0 ||
				len(book.lines(t, "receiver_stalled")) != 1 || len(book.lines(t, "handler_exceeds_its_timeout")) != 0 {
				t.Errorf("log: %s", book)
			}
		})
	})

	t.Run("of a slow receiver is no stall", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			d, p, book := subscribed(t)
			outcomes := offer(t.Context(), d, 100)
			for range 100 {
				time.Sleep(4900 * time.Millisecond)
				p <- struct{}{}
				if out := <-outcomes; out.Kind != dispatch.Delivered {
					t.Errorf("%+v", out)
				}
			}
			if book.String() != "" {
				t.Errorf("log: %s", book)
			}
		})
	})

	t.Run("that comes again is told again", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			d, p, book := subscribed(t)
			outcomes := offer(t.Context(), d, 3)
			for range 3 {
				time.Sleep(time.Minute)
				p <- struct{}{}
				<-outcomes
			}
			if len(book.lines(t, "receiver_stalled")) != 3 || len(book.lines(t, "receiver_resumed")) != 3 {
				t.Errorf("log: %s", book)
			}
		})
	})

	t.Run("leaves events untouched at shutdown", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			d, _, book := subscribed(t)
			ctx, shutdown := context.WithCancel(t.Context())
			outcomes := offer(ctx, d, 2)
			time.Sleep(time.Minute)
			shutdown()
			for range 2 {
				if out := <-outcomes; out.Kind != dispatch.Untouched {
					t.Errorf("%+v", out)
				}
			}
			if len(book.lines(t, "receiver_resumed")) != 0 || len(d.Stalled()) != 0 {
				t.Errorf("%v, log: %s", d.Stalled(), book)
			}
		})
	})

	t.Run("gives way to a timeout that the subscription asks for", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			d, _, book := subscribed(t, dispatch.WithTimeout(time.Minute))
			if out := d.Dispatch(t.Context(), 0, newEvent()); out.Kind != dispatch.Retry || out.Error != "timed out after 1m0s: context deadline exceeded" {
				t.Errorf("%+v", out)
			}
			if len(book.lines(t, "receiver_stalled")) != 0 || len(d.Stalled()) != 0 {
				t.Errorf("log: %s", book)
			}
		})
	})
}
