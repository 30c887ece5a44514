package e2e_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/handlerctx"
	"github.com/outbox/outbox/internal/operate/actions"
)

// A replay redelivers past events while the worker runs, in order within each aggregate and without
// affecting other subscribers.
func TestReplay(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		group    string
		others   bool
		replicas int
	}{
		"named":                                 {defaultGroup, false, 1},
		"named, one of several, in two workers": {defaultGroup, true, 2},
		"unnamed":                               {"", false, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			const events = 600
			if _, err := db.Pool.Exec(t.Context(), insertMany, events, 3); err != nil {
				t.Fatal(err)
			}
			if _, err := db.Pool.Exec(t.Context(), "UPDATE events.outbox SET published_at = now(), occurred_at = now() - id * interval '1 minute'"); err != nil {
				t.Fatal(err)
			}
			late := groups.Stored(tt.group, "late")
			var g got
			var workers []*running
			start := func() {
				workers = append(workers, startWorker(t, outbox.Config{DatabaseURL: db.URL, Group: orUnnamed(tt.group)}, func(w *outbox.Worker) {
					w.Subscribe("Happened", "late", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error { g.take("late", e); return nil }))
					if tt.others {
						w.Subscribe("Happened", "other", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error { g.take("other", e); return nil }))
					}
				}))
			}
			for range tt.replicas {
				start()
			}
			publish1(t, db.Pool, newMessage("Happened"))
			g.wait(t, "late", 1)
			eventually(t, db.Pool, 0, isUndelivered)

			// The newest event has the lowest id here, so every aggregate begins with its first.
			done, err := actions.Replay(t.Context(), db.Pool, late, actions.ReplayOptions{Since: time.Now().Add(-100*time.Minute - 30*time.Second)})
			if err != nil || done.Events != 101 || done.Aggregates != 4 {
				t.Fatalf("%+v, %v", done, err)
			}
			g.wait(t, "late", events+1) // The aggregates' later events are redelivered too.
			eventually(t, db.Pool, 0, "EXISTS (SELECT FROM events.outbox_owed)")
			if n, _ := g.total("other"); tt.others && n != 1 {
				t.Errorf("another subscriber got %d events", n)
			}
			publish1(t, db.Pool, newMessage("Happened"))
			g.wait(t, "late", events+2)
			if g.again != 1 { // the one event that was delivered before the replay
				t.Errorf("%d events came twice", g.again)
			}
			for name, err := range map[string]error{
				"forget": actions.Forget(t.Context(), db.Pool, late), "rename": actions.Rename(t.Context(), db.Pool, late, groups.Stored(tt.group, "later")),
			} {
				if !errors.Is(err, actions.ErrSubscriberInUse) {
					t.Errorf("%s while a worker has it: %v", name, err)
				}
			}
			// A new replica gets its partitions even from workers that have changed their mode.
			start()
			waitEqualParts(t, workers)
		})
	}
}

// A sink can distinguish each replay and resend from the others, and from a retry.
func TestReplayTokens(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	events := make(chan *outbox.Event, 10)
	startWorker(t, outbox.Config{DatabaseURL: db.URL, Retry: dispatch.Ladder(time.Millisecond)}, func(w *outbox.Worker) {
		w.Subscribe(outbox.AnyType, "other", outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return nil }))
		w.Subscribe(outbox.AnyType, "sink", outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
			events <- (&outbox.Event{Type: handlerctx.Replay(ctx)})
			if e.Attempt == 1 {
				return errors.New("the answer is lost")
			}
			return nil
		}))
	})
	tokens := map[string]int{}
	arrives := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		first := receive(t, events).Type
		second := receive(t, events).Type
		tokens[first]++
		if first != second {
			t.Errorf("the attempts have tokens %q and %q", first, second)
		}
		eventually(t, db.Pool, 0, "published_at IS NULL OR EXISTS (SELECT FROM events.outbox_owed)")
	}
	id := publish1(t, db.Pool, newMessage("Happened"))
	arrives(nil)
	for range 2 {
		_, err := actions.Replay(t.Context(), db.Pool, defaultGroup+"/sink", actions.ReplayOptions{})
		arrives(err)
		_, err = actions.Resend(t.Context(), db.Pool, []int64{id}, defaultGroup+"/sink", actions.Order{})
		arrives(err)
	}
	publish1(t, db.Pool, newMessage("Happened"))
	arrives(nil)
	if len(tokens) != 5 || tokens[""] != 2 {
		t.Errorf("tokens %v, want none for two new events, and one for each of four actions", tokens)
	}
}
