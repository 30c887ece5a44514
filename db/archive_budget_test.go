package db_test

import (
	"fmt"
	"testing"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// archiveBuffers runs the archive, and returns how many events it has deleted, and how many pages
// of the outbox's tables and indexes it has used. That includes the triggers and the cascades.
func archiveBuffers(t *testing.T, d *pgtest.DB) (events int64, buffers map[string]int64) {
	t.Helper()
	tx := must(d.Connect(t).Begin(t.Context()))(t)
	archived := must(admin.Archive(t.Context(), tx, admin.ArchiveOptions{Pause: -1}))(t)
	exec(t, tx, runCommitTriggers)
	buffers = value[map[string]int64](t, tx, `SELECT json_object_agg(COALESCE(relname, 'all'), n) FROM (
		SELECT relname, sum(pg_stat_get_xact_blocks_fetched(oid)) AS n FROM pg_class
		WHERE relnamespace = 'events'::regnamespace AND pg_stat_get_xact_blocks_fetched(oid) > 0
		GROUP BY ROLLUP (relname)) r`)
	return archived.Events, buffers
}

// subscribeMany registers subscribers that want every event, and have processed the ids up to last.
func subscribeMany(t *testing.T, d *pgtest.DB, subscribers, last int) {
	t.Helper()
	d.Exec(t, `INSERT INTO events.outbox_subscriber (name, group_name, types, since)
		SELECT 'shop/subscriber-' || i, 'shop', '{*}', '-infinity' FROM generate_series(1, $1::int) i`, subscribers)
	d.Exec(t, `INSERT INTO events.outbox_mark (subscriber, block, bits)
		SELECT s.name, block, ~0::bit(1024) FROM generate_series(0, $1::int >> 10) block, events.outbox_subscriber s
		ORDER BY block, s.name`, last)
}

const insertOrders = `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, published_at)
	SELECT 'order', md5(i::text)::uuid, 'Placed', '{"data": 1}', now() - $2::interval FROM generate_series(1, $1::int) i`

func TestArchiveBuffersPerEvent(t *testing.T) {
	t.Parallel()
	const (
		old    = 3000
		recent = 1000
		budget = 35
	)
	for _, subscribers := range []int{1, 50} {
		for _, failures := range []int{0, recent} {
			t.Run(fmt.Sprintf("%d subscribers, %d failures", subscribers, failures), func(t *testing.T) {
				t.Parallel()
				d := pgtest.Database(t)
				d.Exec(t, insertOrders, old, "40 days")
				d.Exec(t, insertOrders, recent, "1 day")
				subscribeMany(t, d, subscribers, 120_000)
				d.Exec(t, `INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count)
					SELECT id, 'shop/subscriber-1', aggregate_type, aggregate_id, false, 1
					FROM events.outbox ORDER BY id DESC LIMIT $1`, failures)
				d.Exec(t, `INSERT INTO events.outbox_attempt (outbox_id, subscriber, ended_at, took_us, error)
					SELECT outbox_id, subscriber, now(), 1, 'refused' FROM events.outbox_owed`)
				d.Exec(t, "VACUUM ANALYZE")

				events, buffers := archiveBuffers(t, d)
				t.Logf("%.1f buffers for each event", float64(buffers["all"])/old)
				if events != old || buffers["all"] > budget*old {
					t.Errorf("deleted %d events with the buffers %v, want %d with at most %d each", events, buffers, old, budget)
				}
			})
		}
	}
}

func TestArchiveBuffersPerUnpublishedPage(t *testing.T) {
	t.Parallel()
	const (
		events = 1000
		budget = 50
	)
	d := pgtest.Database(t)
	d.Exec(t, insertOrders, 20*events, nil)
	subscribeMany(t, d, 50, 0)
	d.Exec(t, "VACUUM ANALYZE")

	page := (&explainer{conn: d.Connect(t)}).explain(t, func(q *eventsdb.Queries) error {
		return ignored(q.ArchiveRange(t.Context(), eventsdb.ArchiveRangeParams{RetentionUs: oneDay, PageSize: events}))
	})
	t.Logf("%d buffers for the page", page.buffers())
	if page.buffers() > budget {
		t.Errorf("a page takes %d buffers, want at most %d", page.buffers(), budget)
	}
}
