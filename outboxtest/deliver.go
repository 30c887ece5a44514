package outboxtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/nodelay"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/tempdb/testdb"
)

// DeadLetter is an event that has failed permanently for a subscriber.
type DeadLetter struct {
	*outbox.Event
	Subscriber string // the subscriber's name, without the group prefix
	Error      string // the error text of the last attempt
}

// Deliver runs a worker until all events are delivered, including those that handlers publish along
// the way. subscribe registers the handlers, as the service does in production. If an event becomes
// a dead letter, the test fails; use [DeadLetters] if you expect that.
//
// Each subscriber handles one event at a time, in id order, unless it has [outbox.WithConcurrency]:
// then its calls overlap, as in production. [outbox.WithRate] is ignored. To save connections, only
// four parallel tests deliver at once, and the others wait.
//
// A failed event is retried immediately, even if the handler or [outbox.WithRetry] asks for a
// delay. It gets ten attempts, or those of [outbox.WithMaxAttempts]. Every error uses an attempt,
// even [outbox.RetryAfter] or [outbox.Unavailable], and [outbox.Permanent] always creates a dead
// letter immediately. Only the errors of the HandleBatch method of an [outbox.BatchHandler] keep
// their usual meaning, including any delay that they ask for. Every failure is written to the test
// log.
//
// The waiting events of an [outbox.TypedTxBatch] handler share transactions, as a backlog does in
// production, and are ordered only per aggregate. The test fails if an event fails there but
// succeeds alone, which suggests a leaking SET LOCAL.
//
// An event without a subscriber is kept for a later Deliver that subscribes to it: see
// [RequireSubscribed]. Scheduled events are delivered only if they are due: see [Advance].
//
// The test also fails if a new handler is never called because an earlier Deliver has given all of
// its events to other subscribers. Use a [Group] for each service.
func Deliver(t testing.TB, db *DB, subscribe func(w *outbox.Worker), options ...Option) {
	t.Helper()
	Group("").Deliver(t, db, subscribe, options...)
}

// DeadLetters is [Deliver] for a test that expects dead letters. It returns them, ordered by id.
func DeadLetters(t testing.TB, db *DB, subscribe func(w *outbox.Worker), options ...Option) []DeadLetter {
	t.Helper()
	return Group("").DeadLetters(t, db, subscribe, options...)
}

// Option changes the worker of [Deliver] and [DeadLetters].
type Option struct{ apply func(*outbox.Config) }

// WithAudit sets [outbox.Config.Audit]. When Deliver returns, audit.events has a copy of each event
// that all subscribers have handled. The migrations that [New] runs must create that table. As in
// production, only one group can have the audit, and only its worker copies events.
func WithAudit() Option {
	return Option{func(c *outbox.Config) { c.Audit = true }}
}

// Group is a service's [outbox.Config.Group]. A named group receives all events in the test's
// database, including those that other groups handled before its first Deliver.
type Group string

// Deliver is [Deliver] for one group. It does not wait for other groups.
func (g Group) Deliver(t testing.TB, db *DB, subscribe func(w *outbox.Worker), options ...Option) {
	t.Helper()
	dead := g.DeadLetters(t, db, subscribe, options...)
	if len(dead) == 0 {
		return
	}
	var text strings.Builder
	for _, d := range dead {
		fmt.Fprintf(&text, "\n  %s of %s, by %s after %d attempts: %s", d.Type, aggregateName(d.Event), d.Subscriber, d.Attempt, d.Error)
	}
	t.Fatalf("%d events were not delivered:%s", len(dead), text.String())
}

// DeadLetters is [DeadLetters] for one group.
func (g Group) DeadLetters(t testing.TB, db *DB, subscribe func(w *outbox.Worker), options ...Option) []DeadLetter {
	t.Helper()
	release := takeSlot(t.Context(), db)
	defer release()
	var since time.Time
	if g != "" {
		since = time.Unix(0, 0)
	}
	settled := make(chan struct{}, 1)
	failures := failureLog{t: t, last: map[failureKey]DeadLetter{}}
	sharing := &sharingCheck{t: t}
	calls := callCheck{group: string(g)}
	if err := calls.begin(t.Context(), db); err != nil {
		t.Fatalf("outboxtest: read the subscriptions: %v", err)
	}
	config := outbox.Config{
		DatabaseURL: db.URL,
		Group:       string(g),
		Since:       since,
		Concurrency: 1,
		Log:         zerolog.New(workerLog{t}).Level(zerolog.InfoLevel),
		Retry:       nodelay.Policy{},
		Observer: outbox.Observer{
			Called: func(c outbox.Call) {
				failures.record(c)
				calls.record(c)
				sharing.record(c)
			},
			Settled: func(outbox.SettledBatch) { pause.Signal(settled) },
		},
	}
	for _, option := range options {
		option.apply(&config)
	}
	w, err := outbox.NewWorker(config)
	if err != nil {
		t.Fatalf("outboxtest: %v", err)
	}
	w.Use(sharing.around(retryImmediately(t)))
	subscribe(w)

	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan struct{})
	var runErr error
	go func() {
		defer close(ended)
		runErr = w.Run(ctx)
	}()
	select {
	case <-w.Ready(): // By now the worker has claimed the events that had no subscriber before.
		err = g.waitUntilIdle(ctx, db, settled, ended)
	case <-ended:
	}
	stop()
	<-ended
	err = errors.Join(runErr, err)
	if err == nil && config.Audit {
		// Unlike Run, a drain does not end before it has copied the events that other groups
		// finished.
		_, err = w.Drain(t.Context())
	}
	if err != nil {
		t.Fatalf("outboxtest: %v", testdb.Explain(err))
	}
	if err := calls.end(t.Context(), db); err != nil {
		t.Fatalf("outboxtest: %v", err)
	}
	return failures.deadLetters()
}

// retryImmediately returns middleware that discards any delay that a handler's error asks for. It
// also logs the stack if a handler panics on its first attempt.
func retryImmediately(t testing.TB) outbox.Middleware {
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

// hasWorkSQL reports whether the running subscribers of group $1 have work left.
//
// rule:pending
const hasWorkSQL = `
SELECT EXISTS (SELECT FROM events.outbox_scheduled WHERE due_at <= now())
    OR EXISTS (
        SELECT FROM events.outbox_subscriber s
        WHERE s.group_name = $1 AND s.missing_since IS NULL AND (
            s.walked IS NOT NULL
            OR EXISTS (SELECT FROM events.outbox_owed o WHERE o.subscriber = s.name AND o.next_retry_at < 'infinity')
            OR EXISTS (
                SELECT FROM events.outbox e LEFT JOIN events.outbox_mark m ON m.subscriber = s.name AND m.block = e.id >> 10
                WHERE COALESCE(e.published_at, 'infinity') >= s.since AND get_bit(m.bits, (e.id & 1023)::int) IS DISTINCT FROM 1)))`

// waitUntilIdle returns when every event is delivered or dead, or when the worker has stopped.
func (g Group) waitUntilIdle(ctx context.Context, db *DB, settled, ended <-chan struct{}) error {
	// Poll too, because some progress sends no signal, such as the end of a subscriber's backfill.
	const pollInterval = 20 * time.Millisecond
	for {
		if err := moveDue(ctx, db); err != nil {
			return err
		}
		var hasWork bool
		if err := db.QueryRow(ctx, hasWorkSQL, string(g)).Scan(&hasWork); err != nil {
			return fmt.Errorf("check for undelivered events: %w", err)
		}
		if !hasWork {
			return nil
		}
		select {
		case <-settled:
		case <-time.After(pollInterval):
		case <-ended:
			return nil
		}
	}
}

// failureLog keeps the latest failure for each event and subscriber, until a delivery succeeds.
type failureLog struct {
	t    testing.TB
	mu   sync.Mutex
	last map[failureKey]DeadLetter
}

type failureKey struct {
	event      int64
	subscriber string
}

func (f *failureLog) record(c outbox.Call) {
	f.mu.Lock()
	defer f.mu.Unlock()
	key := failureKey{c.Event.ID, c.Subscriber}
	switch c.Result {
	case outbox.ResultDelivered:
		delete(f.last, key)
	case outbox.ResultNoHandler:
		f.t.Logf("%s of %s has no subscriber so far", c.Event.Type, aggregateName(c.Event))
	case outbox.ResultFailed, outbox.ResultPermanent:
		f.t.Logf("%s failed with %s of %s, attempt %d: %s", c.Subscriber, c.Event.Type, aggregateName(c.Event), c.Event.Attempt, c.Error)
		f.last[key] = DeadLetter{c.Event, c.Subscriber, c.Error}
	}
}

// deadLetters returns the failures that no success has followed. Once the worker is idle, these are
// the dead letters.
func (f *failureLog) deadLetters() []DeadLetter {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.SortedFunc(maps.Values(f.last), func(a, b DeadLetter) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Subscriber, b.Subscriber))
	})
}
