package poller

import (
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// Events that are inserted with explicit ids, below or above the sequence, must be delivered too.
func TestChosenIDsAreDelivered(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	b := prepare(t, db, nil, func(c *Config) {
		// Use limits so small that the events do not fit into memory at once.
		c.laneCap = 2
		c.BatchSize = 3
		c.MaxBatchSize = 3
	})
	insertIDs := func(from, to int64) {
		b.exec(`INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload)
			SELECT i, 'thing', $1, 'Happened', '{}' FROM generate_series($2::bigint, $3) i`, aggregateID(1), from, to)
	}
	insertIDs(-9, 0)
	insertMany(t, db.Pool, 5, 2)
	b.run()
	b.waitRows(20, delivered)
	insertIDs(-19, -10)
	b.waitRows(30, delivered)
	insertIDs(math.MaxInt64-4, math.MaxInt64)
	b.Wake()
	b.waitRows(35, delivered)
	seen := b.seen()
	slices.Sort(seen)
	if len(seen) != 35 || len(slices.Compact(seen)) != 35 {
		t.Errorf("%d events were handled, want 35, each once: %v", len(seen), b.seen())
	}
}

// Only the sweep, the background scan for missed events, finds new rows with negative ids. It must
// do so even if other ids are above the sequence, or the sequence is nearly exhausted.
func TestSweepReachesWhatNothingElseDoes(t *testing.T) {
	t.Parallel()
	for name, statement := range map[string]string{
		"a dead letter above the sequence": `INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, retry_count, next_retry_at)
			VALUES (1001, 'thing', gen_random_uuid(), 'Happened', '{}', 10, 'infinity')`,
		"a retry above the sequence": `INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, retry_count, next_retry_at)
			VALUES (1001, 'thing', gen_random_uuid(), 'Happened', '{}', 1, now() + interval '1 day')`,
		"a sequence near its end": `SELECT setval('events.outbox_id_seq', 9223372036854775000)`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			b := prepare(t, db, nil)
			b.exec(statement)
			b.adoptOutcomes()
			insertMany(t, db.Pool, 5, 2) // Insert before the start, since nothing wakes the worker.
			b.run()
			b.waitRows(10, delivered)
			b.wait("a sweep", func() bool { return !b.Stats().LastSweep.IsZero() })
			b.exec(`INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload)
				SELECT -i, 'thing', $1, 'Happened', '{}' FROM generate_series(1, 5) i`, aggregateID(1))
			b.waitRows(15, delivered)
			if warned := strings.Contains(b.log.String(), "ids_above_sequence"); warned != strings.HasSuffix(name, "above the sequence") {
				t.Errorf("it has warned of ids above the sequence: %t", warned)
			}
		})
	}
}

// The sweep does not cover ids above the sequence. A retry with such an id must still be found when
// it is made due without a notification.
func TestRetryAboveTheSequenceIsFound(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	b := prepare(t, db, nil)
	b.exec(`INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, retry_count, next_retry_at)
		VALUES (1001, 'thing', gen_random_uuid(), 'Happened', '{}', 1, now() + interval '1 day')`)
	b.adoptOutcomes()
	b.run()
	b.wait("a sweep", func() bool { return !b.Stats().LastSweep.IsZero() })
	b.waitFailures(1, "id = 1001")
	b.makeFailuresDue()
	b.waitRows(1, delivered)
	if n := strings.Count(b.log.String(), "ids_above_sequence"); n != 1 {
		t.Errorf("it has warned of the id %d times", n)
	}
}
