package sampler

import (
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/backlogs"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/lab/testrig/traffic"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// secondSample returns the traffic of a sample that follows another one and the given change.
func secondSample(t *testing.T, db *pgtest.DB, group, change string) traffic.Reading {
	t.Helper()
	pool, meter := backlogs.MeteredPool(t, db)
	count := NewCounter(pool, group, 0)
	for _, sql := range []string{"", change} {
		db.Exec(t, sql)
		meter.Reset()
		_, err := count(t.Context())
		if err != nil {
			t.Fatal(err)
		}
	}
	return meter.Read()
}

func TestIdleSampleDoesNotGrowWithSubscribers(t *testing.T) {
	t.Parallel()
	for _, subscribers := range []int{1, 200} {
		got := secondSample(t, backlogs.Idle.Load(t, subscribers, 5), "billing", "")
		t.Logf("%d subscribers: %+v", subscribers, got.Total())
		if got.Total().Bytes > 2000 {
			t.Errorf("%d subscribers: want at most 2,000 bytes, got\n%s", subscribers, got)
		}
	}
}

func TestSampleDownloadsNoBacklog(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	const changeEveryLag = "UPDATE events.outbox SET occurred_at = occurred_at - interval '1 second' WHERE id < 1000"
	for _, state := range backlogs.All {
		t.Run(state.Name, func(t *testing.T) {
			got := secondSample(t, state.Load(t, 20, 5000), state.Group, changeEveryLag)
			t.Logf("%+v", got.Total())
			if got.Total().Bytes > 5400 {
				t.Errorf("want at most 5,400 bytes, got\n%s", got)
			}
		})
	}
}

func TestSampleCountsWaitsThatOutliveTheRetention(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, `INSERT INTO events.outbox_subscriber (name, types, patterns, since, missing_since)
		VALUES ('ledger', '{Paid}', '{Paid}', '2001-01-01', now());
		INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, published_at)
		SELECT 'order', md5('')::uuid, type, '{}', now() - days * interval '1 day'
		FROM unnest('{Paid, Placed}'::text[]) type, unnest('{1, 8, 31}'::int[]) days`)
	// The subscriber has processed this one.
	db.Exec(t, `INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, published_at)
		VALUES (1024, 'order', md5('')::uuid, 'Paid', '{}', '2002-01-01');
		INSERT INTO events.outbox_mark VALUES ('ledger', 1, B'1'::bit(1024))`)
	const day = 24 * time.Hour
	for retention, want := range map[time.Duration]int64{0: 1, 7 * day: 2, 90 * day: 0} {
		count := NewCounter(db.Pool, "billing", retention)
		for range 2 { // The second sample repeats the first one's result.
			got, err := count(t.Context())
			if err != nil || got.ExpiredWaiting != want {
				t.Errorf("with a retention of %s: got %d (%v), want %d", retention, got.ExpiredWaiting, err, want)
			}
		}
	}
}
