package outboxtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/pause"
)

// DeadLetter is an event that a subscriber has given up.
type DeadLetter struct {
	*outbox.Event
	Subscriber string // without its group
	Error      string // of the last attempt
}

// Deliver runs a worker until it has delivered all events, also those that handlers publish
// meanwhile. subscribe registers the handlers, as the service does. An event that becomes a dead
// letter ends the test: see [DeadLetters].
//
// Each subscriber handles one event at a time, in the order of their ids. An event that fails is
// tried again at once, ten times in all, even if the handler asks for a delay. The test's log shows
// every failure. Events without a subscriber wait for a Deliver that has one: see
// [RequireSubscribed]. Scheduled events come once they are due: see [Advance].
func Deliver(t testing.TB, db *DB, subscribe func(w *outbox.Worker)) {
	t.Helper()
	Group("").Deliver(t, db, subscribe)
}

// DeadLetters is [Deliver] for a test that expects dead letters. It returns them, by id.
func DeadLetters(t testing.TB, db *DB, subscribe func(w *outbox.Worker)) []DeadLetter {
	t.Helper()
	return Group("").DeadLetters(t, db, subscribe)
}

// Group is the [outbox.Config].Group of a service. A named group gets all events of the test's
// database, also those that other groups have had before its first turn.
type Group string

// Deliver is [Deliver] for one group. It does not wait for other groups.
func (g Group) Deliver(t testing.TB, db *DB, subscribe func(w *outbox.Worker)) {
	t.Helper()
	dead := g.DeadLetters(t, db, subscribe)
	if len(dead) == 0 {
		return
	}
	var text strings.Builder
	for _, d := range dead {
		fmt.Fprintf(&text, "\n  %s of %s, by %s after %d attempts: %s", d.Type, name(d.Event), d.Subscriber, d.Attempt, d.Error)
	}
	t.Fatalf("%d events were not delivered:%s", len(dead), text.String())
}

// DeadLetters is [DeadLetters] for one group.
func (g Group) DeadLetters(t testing.TB, db *DB, subscribe func(w *outbox.Worker)) []DeadLetter {
	t.Helper()
	var since time.Time
	if g != "" {
		since = time.Unix(0, 0)
	}
	settled := make(chan struct{}, 1)
	failures := failures{t: t, last: map[failureKey]DeadLetter{}}
	w, err := outbox.NewWorker(outbox.Config{
		DatabaseURL: db.URL, Group: string(g), Since: since, Concurrency: 1, Retry: outbox.Ladder(0),
		Observer: outbox.Observer{Called: failures.note, Settled: func(outbox.SettledBatch) {
			pause.Signal(settled)
		}},
	})
	if err != nil {
		t.Fatalf("outboxtest: %v", err)
	}
	w.Use(impatient(t))
	subscribe(w)

	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan struct{})
	var runErr error
	go func() {
		defer close(ended)
		runErr = w.Run(ctx)
	}()
	select {
	case <-w.Ready(): // it has claimed the events that had no subscriber before
		err = g.untilNothingIsLeft(ctx, db, settled, ended)
	case <-ended:
	}
	stop()
	<-ended
	if err := errors.Join(runErr, err); err != nil {
		t.Fatalf("outboxtest: %v", err)
	}
	return failures.dead()
}

// impatient makes the worker try again at once. It also shows where a handler panics.
func impatient(t testing.TB) outbox.Middleware {
	return func(next outbox.Handler) outbox.Handler {
		return outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
			defer func() {
				if r := recover(); r != nil {
					if e.Attempt == 1 {
						t.Logf("%s panicked: %v\n%s", outbox.SubscriberOf(next), r, debug.Stack())
					}
					panic(r)
				}
			}()
			return dispatch.Impatient(next.Handle(ctx, e))
		})
	}
}

// leftSQL asks whether the running subscribers of a group have work left. The unnamed group is done
// with an event when it is published, and a subscriber of a named one when it has set its bit.
const leftSQL = `
SELECT $1 = '' AND EXISTS (SELECT FROM events.outbox WHERE published_at IS NULL AND next_retry_at IS DISTINCT FROM 'infinity')
    OR EXISTS (SELECT FROM events.outbox_scheduled WHERE due_at <= now())
    OR EXISTS (
        SELECT FROM events.outbox_subscriber s
        WHERE s.group_name = $1 AND s.missing_since IS NULL AND (
            s.walked IS NOT NULL
            OR EXISTS (SELECT FROM events.outbox_owed o WHERE o.subscriber = s.name AND o.next_retry_at < 'infinity')
            OR $1 <> '' AND EXISTS (
                SELECT FROM events.outbox e LEFT JOIN events.outbox_mark m ON m.subscriber = s.name AND m.block = e.id >> 10
                WHERE e.event_type LIKE ANY (s.patterns) AND get_bit(m.bits, (e.id & 1023)::int) IS DISTINCT FROM 1)))`

// untilNothingIsLeft returns when every event is delivered or dead, or when the worker has ended.
func (g Group) untilNothingIsLeft(ctx context.Context, db *DB, settled, ended <-chan struct{}) error {
	// Not all progress comes with a signal, such as the end of a walk.
	const lookAgain = 20 * time.Millisecond
	for {
		if err := moveDue(ctx, db); err != nil {
			return err
		}
		var left bool
		if err := db.QueryRow(ctx, leftSQL, string(g)).Scan(&left); err != nil {
			return fmt.Errorf("look for events: %w", err)
		}
		if !left {
			return nil
		}
		select {
		case <-settled:
		case <-time.After(lookAgain):
		case <-ended:
			return nil
		}
	}
}

// failures has the last failure of each event that a subscriber has not got.
type failures struct {
	t    testing.TB
	mu   sync.Mutex
	last map[failureKey]DeadLetter
}

type failureKey struct {
	event      int64
	subscriber string
}

func (f *failures) note(c outbox.Call) {
	f.mu.Lock()
	defer f.mu.Unlock()
	key := failureKey{c.Event.ID, c.Subscriber}
	switch c.Result {
	case outbox.ResultDelivered:
		delete(f.last, key)
	case outbox.ResultNoHandler:
		f.t.Logf("%s of %s has no subscriber so far", c.Event.Type, name(c.Event))
	case outbox.ResultFailed, outbox.ResultPermanent:
		f.t.Logf("%s failed with %s of %s, attempt %d: %s", c.Subscriber, c.Event.Type, name(c.Event), c.Event.Attempt, c.Error)
		f.last[key] = DeadLetter{c.Event, c.Subscriber, c.Error}
	}
}

// dead returns what failed last, once nothing is left.
func (f *failures) dead() (list []DeadLetter) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, d := range f.last {
		list = append(list, d)
	}
	slices.SortFunc(list, func(a, b DeadLetter) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Subscriber, b.Subscriber))
	})
	return list
}
