package poller

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/poller/internal/readplan"
)

func TestDelivery(t *testing.T) {
	t.Parallel()
	t.Run("events that are there before the worker starts are delivered and marked", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insertMany(t, db.Pool, 3, 2)
		b := start(t, db, nil)
		b.waitCalls(6)
		b.waitRows(6, delivered)
	})

	t.Run("an event committed later is delivered on its wake", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		b := start(t, db, nil)
		for i := range 5 {
			id := insert(t, db.Pool, 1)
			b.Wake()
			b.waitCalls(i + 1)
			if got := b.seen()[i]; got != id {
				t.Fatalf("handled event %d, want %d", got, id)
			}
		}
	})

	t.Run("a handler that ends its goroutine counts as failed, and delivery continues", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insertMany(t, db.Pool, 3, 1)
		var exits atomic.Int32
		b := start(t, db, func(context.Context, *event.Event) error {
			if exits.Add(1) <= 2 {
				runtime.Goexit()
			}
			return nil
		}, func(c *Config) { c.Concurrency = 1 })
		b.waitRows(3, delivered)
		if n := len(b.seen()); n != 5 {
			t.Errorf("%d calls, want 5", n)
		}
	})

	t.Run("a redriven dead letter comes before what is published after that", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		var calls atomic.Int32
		b := start(t, db, func(context.Context, *event.Event) error {
			if calls.Add(1) == 1 {
				return dispatch.Permanent(errHandler)
			}
			return nil
		})
		dead := insert(t, db.Pool, 1)
		b.Wake()
		b.waitFailures(1, "dead")
		for range 2 { // Wait until the worker has checked its retries again.
			last := b.Stats().LastSweep
			b.wait("a sweep", func() bool { return b.Stats().LastSweep != last })
		}
		for i := range 3 {
			insert(t, db.Pool, 2)
			b.Wake()
			b.waitRows(i+1, delivered)
		}
		b.makeFailuresDue()
		next := insert(t, db.Pool, 1)
		b.Wake()
		b.waitRows(5, delivered)
		if got := b.seen()[4:]; !slices.Equal(got, []int64{dead, next}) {
			t.Errorf("handled %v, want %v", got, []int64{dead, next})
		}
	})

	t.Run("a lower id that is committed after a higher one is delivered on its own wake", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		b := start(t, db, nil)
		for round := range 5 {
			slow := begin(t, db)
			low := insert(t, slow, 1)
			high := insert(t, db.Pool, 2)
			b.Wake()
			b.waitCalls(2*round + 1)
			b.waitRows(2*round+1, delivered)
			b.Wake() // Empty fetches must not move the watermark past the open transaction.
			commit(t, slow)
			b.Wake()
			b.waitCalls(2*round + 2)
			if got := b.seen()[2*round:]; !slices.Equal(got, []int64{high, low}) {
				t.Fatalf("handled %v, want %v", got, []int64{high, low})
			}
		}
		if n := b.Stats().Rescues; n != 0 {
			t.Errorf("%d events were left to the sweep", n)
		}
	})

	t.Run("a transaction that commits more late rows than fit a page loses none", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		b := start(t, db, nil, func(c *Config) {
			c.BatchSize = 10
			c.MaxBatchSize = 20
		})
		slow := begin(t, db)
		for range 70 {
			insert(t, slow, 1)
		}
		insert(t, db.Pool, 2)
		b.Wake()
		b.waitCalls(1)
		commit(t, slow)
		b.Wake()
		b.waitCalls(71)
		b.waitRows(71, delivered)
		if ids := b.seen(); len(ids) != 71 || !slices.IsSorted(ids[1:]) {
			t.Errorf("handled %v", ids)
		}
	})

	t.Run("an undecodable row becomes a dead letter without failing its page", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insert(t, db.Pool, 1)
		db.Pool.Exec(t.Context(), "UPDATE events.outbox SET occurred_at = 'infinity'")
		insert(t, db.Pool, 1)
		insert(t, db.Pool, 2)
		b := start(t, db, nil)
		b.waitRows(2, delivered)
		b.waitFailures(1, "dead AND retry_count >= 10 AND last_error LIKE '%occurred_at%'")
		if got := b.seen(); len(got) != 2 {
			t.Errorf("handled %v, want the two others", got)
		}
	})

	t.Run("a payload that is not an envelope is delivered whole with version 0", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		var got atomic.Pointer[event.Event]
		b := start(t, db, func(_ context.Context, e *event.Event) error { got.Store(e); return nil })
		b.exec(`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
			VALUES ('thing', gen_random_uuid(), 'Foreign', '[1, 12345678901234567890.10]')`)
		b.Wake()
		b.waitRows(1, delivered)
		if e := got.Load(); e.Version != 0 || string(e.Data) != "[1, 12345678901234567890.10]" {
			t.Errorf("delivered version %d, data %s", e.Version, e.Data)
		}
		if n := b.Stats().NotEnvelopes; n != 1 {
			t.Errorf("counted %d payloads that are not envelopes", n)
		}
	})

	t.Run("the ignored members of an envelope are logged once for each event type", func(t *testing.T) {
		t.Parallel()
		b := start(t, pgtest.Database(t), nil)
		b.exec(`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
			SELECT 'thing', gen_random_uuid(), name, '{"version": 1, "data": {}}' || more::jsonb
			FROM unnest('{Paid, Paid, Sent}'::text[]) name,
				unnest(ARRAY['{}', '{"tenant": "north", "metadata": {"actor": "north"}}']) more`)
		b.exec(`SELECT events.publish('thing', 1, 'Plain', '{}', correlation_id => 'c', attributes => '{"a": 1}')`)
		b.Wake()
		b.waitRows(7, delivered)
		log := b.log.String()
		lines := strings.Count(log, "envelope_members_ignored")
		if lines != 2 || strings.Count(log, `"members":["tenant","metadata.actor"]`) != 2 || strings.Contains(log, "north") {
			t.Errorf("got %d warnings, want one for Paid and one for Sent, with the names and without the values:\n%s", lines, log)
		}
	})

	t.Run("a misspelt envelope is logged once for each event type", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		b := start(t, db, nil)
		b.exec(`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload) VALUES
			('thing', gen_random_uuid(), 'Foreign', '{"amount": 4711}'), ('thing', gen_random_uuid(), 'Late', '{"amount": 4711}'),
			('thing', gen_random_uuid(), 'Mended', '{"version": 1, "dtaa": {"amount": 4711}}'), ('thing', gen_random_uuid(), 'Mended', '{"version": 1, "dtaa": {}}')`)
		b.Wake()
		b.waitRows(4, delivered)
		b.exec(`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('thing', gen_random_uuid(), 'Late', '{"data": {}}')`)
		b.Wake()
		b.waitRows(5, delivered)
		log := b.log.String()
		if n := strings.Count(log, "envelope_misspelt"); n != 2 {
			t.Errorf("logged %d times, want once for each of two types", n)
		}
		for _, want := range []string{`"event_type":"Mended","problem":"\"dtaa\" instead of \"data\""`, `"event_id":5,"event_type":"Late","problem":"\"version\" is missing"`} {
			if !strings.Contains(log, want) {
				t.Errorf("the log does not say %s", want)
			}
		}
		if strings.Contains(log, "4711") {
			t.Error("the log has a value")
		}
	})
}

// errHandler is what failing handlers return.
var errHandler = errors.New("no")

func TestFailures(t *testing.T) {
	t.Parallel()
	t.Run("a failed event is retried when it is due, and blocks only its own aggregate", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		first := insert(t, db.Pool, 1)
		second := insert(t, db.Pool, 1)
		other := insert(t, db.Pool, 2)
		held, release := context.WithCancel(t.Context())
		defer release()
		b := start(t, db, func(_ context.Context, e *event.Event) error {
			if e.ID != first {
				return nil
			}
			if e.Attempt < 3 {
				return errHandler
			}
			<-held.Done() // A success removes the failure from the view.
			return nil
		})
		b.waitFailures(1, "retry_count = 2 AND last_error = 'no' AND subscriber = '"+b.subscriberName()+"'")
		b.waitRows(1, delivered)
		release()
		b.waitRows(3, delivered)
		ids := slices.DeleteFunc(b.seen(), func(id int64) bool { return id == other })
		if want := []int64{first, first, first, second}; !slices.Equal(ids, want) {
			t.Errorf("aggregate 1 was handled as %v, want %v", ids, want)
		}
		b.waitFailures(0, "true")
		b.waitRows(1, "retry_count = 2 AND last_error = 'no'") // The row keeps its last failure.
	})

	t.Run("a blocked event stays blocked across a restart", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		first := insert(t, db.Pool, 1)
		second := insert(t, db.Pool, 1)
		b := start(t, db, func(context.Context, *event.Event) error { return dispatch.RetryAfter(never, errHandler) })
		// RetryAfter does not count as an attempt.
		b.waitFailures(1, "NOT dead AND retry_count = 0")
		if err := b.stop(); err != nil {
			t.Fatal(err)
		}
		b = start(t, db, nil)
		other := insert(t, db.Pool, 2)
		b.Wake()
		b.waitRows(1, delivered)
		if got := b.seen(); !slices.Equal(got, []int64{other}) {
			t.Fatalf("handled %v, want only %d", got, other)
		}
		// Make the retry due without telling the worker, which must find it by itself.
		b.makeFailuresDue()
		b.Wake() // Advancing the watermark takes a fetch, and the fallback poll is disabled.
		b.waitRows(3, delivered)
		if got := b.seen(); !slices.Equal(got, []int64{other, first, second}) {
			t.Errorf("handled %v", got)
		}
		if n := b.Stats().Rescues; n != 0 {
			t.Errorf("counted %d rescues", n)
		}
	})

	t.Run("a dead letter blocks nothing", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		first := insert(t, db.Pool, 1)
		insertMany(t, db.Pool, 40, 1)
		other := insert(t, db.Pool, 2)
		held, release := context.WithCancel(t.Context())
		defer release()
		b := start(t, db, func(_ context.Context, e *event.Event) error {
			if e.ID == first {
				<-held.Done()
				return dispatch.Permanent(errHandler)
			}
			return nil
		}, func(c *Config) {
			// A lane may exceed laneCap while the queue has room, so keep the queue small.
			c.BatchSize = 5
			c.MaxBatchSize = 5
			c.Concurrency = 2
			c.laneCap = 4
		})
		// Once the other aggregate's event is published, the cursor has passed the whole lane.
		b.waitRows(1, delivered)
		if n := b.Stats().InFlight; n > 40 {
			t.Fatalf("the lane did not overflow: %d events are in flight", n)
		}
		release()
		b.waitRows(41, delivered)
		b.waitFailures(1, "dead AND retry_count = 10")
		ids := slices.DeleteFunc(b.seen(), func(id int64) bool { return id == other })
		if !slices.IsSorted(ids) {
			t.Errorf("handled out of order: %v", ids)
		}
	})

	t.Run("the tenth failure makes a dead letter and unblocks the aggregate", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		first := insert(t, db.Pool, 1)
		insertMany(t, db.Pool, 40, 1)
		b := start(t, db, func(_ context.Context, e *event.Event) error {
			if e.ID == first {
				return errHandler
			}
			return nil
		})
		b.waitRows(40, delivered)
		b.waitFailures(1, "dead AND last_error = 'no'")
		ids := b.seen()
		if len(ids) != 50 || !slices.IsSorted(ids) {
			t.Errorf("%d calls, want ten of the first and then 40 in order: %v", len(ids), ids)
		}
	})

	t.Run("redriven dead letters are delivered in id order", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insertMany(t, db.Pool, 60, 2)
		b := prepare(t, db, nil)
		b.exec("UPDATE events.outbox SET retry_count = 10, next_retry_at = 'infinity'")
		b.adoptOutcomes()
		b.run()
		b.waitFailures(120, "dead")
		b.makeFailuresDue()
		b.waitRows(120, delivered)
		b.checkOrder(120)
	})

	t.Run("a redriven dead letter precedes pending events, across many published ones", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		first := insert(t, db.Pool, 1)
		insertMany(t, db.Pool, 300, 1)
		b := prepare(t, db, nil)
		b.exec("UPDATE events.outbox SET published_at = now() WHERE id > 1")
		b.exec("UPDATE events.outbox SET retry_count = 10, next_retry_at = now() WHERE id = 1")
		b.adoptOutcomes()
		insertMany(t, db.Pool, 30, 1)
		b.run()
		b.waitRows(331, delivered)
		if ids := b.seen(); len(ids) != 31 || ids[0] != first || !slices.IsSorted(ids) {
			t.Errorf("handled %v", ids)
		}
		if n := b.Stats().Rescues; n != 0 {
			t.Errorf("counted %d rescues", n)
		}
	})

	t.Run("events overtake a failed one where ordering is off", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		first := insert(t, db.Pool, 1)
		insertMany(t, db.Pool, 40, 1)
		b := start(t, db, func(_ context.Context, e *event.Event) error {
			if e.ID == first {
				return dispatch.RetryAfter(never, errHandler)
			}
			return nil
		}, func(c *Config) { c.Ordering = None })
		b.waitRows(40, delivered)
		insert(t, db.Pool, 1)
		b.Wake()
		b.waitRows(41, delivered)
		b.waitFailures(1, "NOT dead")
	})
}

func TestOutcomesDoNotDependOnTheEventsRow(t *testing.T) {
	t.Parallel()

	t.Run("a rejected published_at is no failure, and delivery continues", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insertMany(t, db.Pool, 1, 20)
		db.Exec(t, "ALTER TABLE events.outbox ADD CONSTRAINT refuse CHECK (id <> 7 OR published_at IS NULL)")
		b := start(t, db, nil)
		b.wait("the cause to be noted", func() bool { return strings.Contains(fmt.Sprint(b.Stats().SettleCause), "refuse") })
		b.waitRows(19, delivered)
		insert(t, db.Pool, 7)
		b.Wake()
		b.waitCalls(21)
		b.waitFailures(0, "true")
		b.exec("ALTER TABLE events.outbox DROP CONSTRAINT refuse")
		b.waitRows(21, delivered)
		b.checkOrder(21)
	})

	t.Run("a failed event is retried although another session has set published_at", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		id := insert(t, db.Pool, 1)
		next := insert(t, db.Pool, 1)
		b := start(t, db, func(_ context.Context, e *event.Event) error {
			if e.ID != id || e.Attempt > 1 {
				return nil
			}
			db.Exec(t, "UPDATE events.outbox SET published_at = '2000-01-01' WHERE id = $1", id)
			return errHandler
		})
		b.waitRows(2, delivered)
		b.waitRows(1, "published_at = '2000-01-01'")
		want := []int64{id, id, next}
		if got := b.seen(); !slices.Equal(got, want) {
			t.Errorf("handled %v, want %v", got, want)
		}
	})
}

// checkOrder verifies that n events were handled, each once, and in id order within each aggregate.
func (b *bundle) checkOrder(n int) {
	b.t.Helper()
	rows, err := b.pool.Query(context.Background(), "SELECT id, aggregate_id::text FROM events.outbox")
	if err != nil {
		b.t.Fatal(err)
	}
	aggregates := make(map[int64]string)
	for rows.Next() {
		var id int64
		var aggregate string
		if err := rows.Scan(&id, &aggregate); err != nil {
			b.t.Fatal(err)
		}
		aggregates[id] = aggregate
	}
	last := make(map[string]int64)
	ids := b.seen()
	if len(ids) != n {
		b.t.Errorf("got %d calls, want %d: one for each event", len(ids), n)
	}
	for _, id := range ids {
		aggregate := aggregates[id]
		if id <= last[aggregate] {
			b.t.Fatalf("event %d of %s was handled after %d, want each once and in id order", id, aggregate, last[aggregate])
		}
		last[aggregate] = id
	}
}

func TestLanesAndCapacity(t *testing.T) {
	t.Parallel()
	t.Run("an aggregate with a long backlog is handled in order and costs the others nothing", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insertMany(t, db.Pool, 3000, 1)
		insertMany(t, db.Pool, 10, 50)
		b := start(t, db, nil, func(c *Config) { c.MaxBatchSize = 100 })
		b.waitRows(3500, delivered)
		b.checkOrder(3500)
	})

	t.Run("slow handlers of one aggregate delay no other", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insertMany(t, db.Pool, 500, 1)
		release := make(chan struct{})
		b := start(t, db, func(_ context.Context, e *event.Event) error {
			if e.AggregateID == aggregateID(1) {
				<-release
			}
			return nil
		}, func(c *Config) {
			c.BatchSize = 5
			c.MaxBatchSize = 10
			c.Concurrency = 4
		})
		b.waitCalls(1)
		for i := range 30 {
			insert(t, db.Pool, 2+i%3)
			b.Wake()
		}
		b.waitRows(30, delivered)
		close(release)
		b.waitRows(530, delivered)
		b.checkOrder(530)
	})

	t.Run("a page of large payloads is cut by its bytes and loses nothing", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		b := prepare(t, db, nil, func(c *Config) { c.MaxBatchBytes = 100_000 })
		b.exec(`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
			SELECT 'thing', ('00000000-0000-0000-0000-' || lpad(to_hex(n % 7), 12, '0'))::uuid, 'Large',
			       jsonb_build_object('version', 1, 'data', (SELECT string_agg(md5((n * 1000 + i)::text), '') FROM generate_series(1, 1000) i))
			FROM generate_series(1, 60) n`)
		b.run()
		b.waitRows(60, delivered)
		b.checkOrder(60)
	})

	t.Run("the smallest limits work", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insertMany(t, db.Pool, 20, 3)
		b := start(t, db, nil, func(c *Config) {
			c.BatchSize = 1
			c.MaxBatchSize = 1
			c.MaxBatchBytes = 1
			c.Concurrency = 1
			c.laneCap = 1
		})
		b.waitRows(60, delivered)
		b.checkOrder(60)
	})
}

func TestForeignIds(t *testing.T) {
	t.Parallel()
	t.Run("an id above the sequence does not make the cursor skip later events", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		b := start(t, db, nil)
		b.exec(`INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload)
			VALUES (1000000, 'thing', gen_random_uuid(), 'Imported', '{}')`)
		b.Wake()
		b.waitCalls(1)
		for i := range 3 {
			insert(t, db.Pool, 1)
			b.Wake()
			b.waitCalls(2 + i)
		}
		if n := b.Stats().Rescues; n != 0 {
			t.Errorf("%d events were left to the sweep", n)
		}
	})

	t.Run("events are delivered after the sequence is set back", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		b := start(t, db, nil)
		insertMany(t, db.Pool, 1, 100)
		b.Wake()
		b.waitRows(100, delivered)
		b.exec("DELETE FROM events.outbox")
		b.exec("SELECT setval('events.outbox_id_seq', 10)")
		b.Wake()
		for i := range 3 {
			insert(t, db.Pool, 1)
			b.Wake()
			b.waitCalls(101 + i)
		}
	})

	t.Run("an id allocated before its transaction is found by the sweep and counted", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		var preallocated int64
		if err := db.Pool.QueryRow(t.Context(), "SELECT nextval('events.outbox_id_seq')").Scan(&preallocated); err != nil {
			t.Fatal(err)
		}
		// No publisher is active beside the worker, so the watermark passes the id at once.
		insertMany(t, db.Pool, 1, 5)
		b := start(t, db, nil)
		b.waitCalls(5)
		for range 2 { // Tasks take turns, so the fetch that confirms the watermark has run by then.
			last := b.Stats().LastSweep
			b.wait("a sweep", func() bool { return b.Stats().LastSweep.After(last) })
		}
		b.exec(`INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload)
			VALUES ($1, 'thing', gen_random_uuid(), 'Drawn', '{}')`, preallocated)
		b.waitCalls(6)
		if got := b.seen()[5]; got != preallocated {
			t.Errorf("handled %d, want %d", got, preallocated)
		}
		if n := b.Stats().Rescues; n != 1 {
			t.Errorf("counted %d rescues, want 1", n)
		}
		if !strings.Contains(b.log.String(), "events_rescued") {
			t.Errorf("no line for the rescue:\n%s", b.log)
		}
	})
}

func TestFallbackPoll(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	b := start(t, db, nil, func(c *Config) {
		c.PollInterval = 30 * time.Millisecond
		c.DegradedPollInterval = 10 * time.Millisecond
	})
	// Repeat, because an event that is found during the initial scan does not count as missed.
	for i := range 1000 {
		insert(t, db.Pool, 1)
		b.waitCalls(i + 1)
		if b.Stats().Unannounced {
			break
		}
	}
	b.wait("unannounced events to be noted", func() bool { return b.Stats().Unannounced })
	if b.suspect.Load() == 0 {
		t.Error("the listener was not suspected")
	}
}

// withoutSubscribers makes a poller of the unnamed group that has no subscriber.
func withoutSubscribers(c *Config) {
	c.Group = ""
	c.Subscribers = []string{}
	c.Types = nil
	c.Audience = func(string) []int { return nil }
}

func TestWorkerWithoutSubscribers(t *testing.T) {
	t.Parallel()
	const untouched = `published_at IS NULL AND retry_count = 0
		AND NOT EXISTS (SELECT FROM events.outbox_owed) AND NOT EXISTS (SELECT FROM events.outbox_mark)`

	t.Run("it reads no event, and sleeps even after a wake-up", func(t *testing.T) {
		t.Parallel()
		cfg := smallPages
		withoutSubscribers(&cfg)
		db := &modelDB{now: 1}
		loop := newTestLoop(t, db, cfg)
		db.commit(db.beginWithEvent(1))
		loop.statesFresh = false
		loop.poller.Wake()
		loop.readMailbox()
		runUntilIdle(t, loop)
		if turn := loop.readers[0].lastTurn[readplan.Fetching]; turn != 0 {
			t.Errorf("it has fetched in turn %d, want no fetch", turn)
		}
		if _, _, next := loop.choose(); !next.Equal(loop.statesDueAt) && !next.IsZero() {
			t.Errorf("it sleeps until %s, want the next read of the states at %s", next, loop.statesDueAt)
		}
	})

	t.Run("it becomes the owner, and stops", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insertMany(t, db.Pool, 2, 2)
		b := start(t, db, nil, withoutSubscribers)
		b.wait("ownership", b.isOwner)
		if err := b.stop(); err != nil {
			t.Fatal(err)
		}
		b.waitRows(4, untouched)
	})

	t.Run("its drain ends at once", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		insertMany(t, db.Pool, 2, 2)
		b := prepare(t, db, nil, withoutSubscribers)
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		defer cancel()
		got, err := b.Drain(ctx, func(context.Context) error { return nil })
		if err != nil || !reflect.DeepEqual(got, Drained{}) {
			t.Fatalf("Drain = %+v, %v, want an empty result", got, err)
		}
		b.waitRows(4, untouched)
	})
}
