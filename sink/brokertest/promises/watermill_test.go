package promises

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	wm "github.com/ThreeDotsLabs/watermill/message"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/sink/watermill"
)

type publisherFunc func(*wm.Message) error

func (f publisherFunc) Publish(_ string, messages ...*wm.Message) error { return f(messages[0]) }
func (publisherFunc) Close() error                                      { return nil }

func TestWatermillUsesAttemptsOnlyForRejections(t *testing.T) {
	t.Parallel()
	const events = 20
	for _, rejected := range [][]string{nil, {"7"}, {"1", "2", "3", "4", "5"}} {
		t.Run(fmt.Sprint("rejected events ", rejected), func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			db.Exec(t, "SELECT events.publish('order', i, 'Paid') FROM generate_series(1, $1::int) i", events)
			var recovered atomic.Bool
			h, err := watermill.New(watermill.Config{Publisher: publisherFunc(func(m *wm.Message) error {
				if !recovered.Load() || slices.Contains(rejected, m.Metadata.Get("ce_aggregatekey")) {
					return errNo
				}
				return nil
			})})
			expect.NoError(t, err)
			w, err := outbox.NewWorker(outbox.Config{DatabaseURL: db.URL, MaxAttempts: 1})
			expect.NoError(t, err)
			expect.NoError(t, w.Subscribe("Paid", "broker", h))
			count := func(from string) (n int) {
				expect.NoError(t, db.Pool.QueryRow(t.Context(), "SELECT count(*) FROM "+from).Scan(&n))
				return n
			}

			_, err = w.Drain(t.Context())
			expect.NoError(t, err)
			expect.Equal(t, "attempts in the outage", count("events.outbox_failures WHERE retry_count > 0"), 0)

			recovered.Store(true)
			pgtest.Run(t, w)
			pgtest.Eventually(t, func() error {
				// Only other events' successes tell several rejections from an outage.
				db.Exec(t, "SELECT events.publish('order', gen_random_uuid(), 'Paid')")
				dead := count("events.outbox_failures WHERE dead")
				delivered := count(fmt.Sprint("events.outbox WHERE published_at IS NOT NULL AND id <= ", events))
				if dead != len(rejected) || delivered != events-dead {
					return fmt.Errorf("%d events are dead letters, and %d are delivered", dead, delivered)
				}
				return nil
			})
		})
	}
}

func TestWatermillKeepsThePublishersScope(t *testing.T) {
	t.Parallel()
	outcomeOf := func(h outbox.Handler) string {
		d, err := dispatch.New(dispatch.Config{})
		expect.NoError(t, err)
		expect.NoError(t, d.Subscribe("Paid", "broker", h))
		o := d.Dispatch(t.Context(), 0, &outbox.Event{Type: "Paid", Data: []byte("{}"), Attempt: 1})
		return fmt.Sprint(o.Kind, o.Scope, o.Free, o.Surely, o.Overloaded, o.Pause)
	}
	for name, failure := range map[string]error{
		"Unavailable":   outbox.Unavailable(errNo),
		"Overloaded":    dispatch.Overloaded(errNo),
		"Blocked":       outbox.Blocked(errNo),
		"Throttled":     outbox.Throttled(time.Minute, errNo),
		"Permanent":     outbox.Permanent(errNo),
		"Undeliverable": outbox.Undeliverable(errNo),
	} {
		h, err := watermill.New(watermill.Config{Publisher: publisherFunc(func(*wm.Message) error { return failure })})
		expect.NoError(t, err)
		want := outcomeOf(outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return failure }))
		expect.Equal(t, name, outcomeOf(h), want)
	}
}
