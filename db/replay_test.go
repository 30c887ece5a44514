package db_test

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// A replay continues through an aggregate from its first event in the period. So it also reaches a
// later event that occurred before the period, but no earlier one.
func TestWithinReplay(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at)
		SELECT kind, md5(key)::uuid, 'Paid', '{}', to_timestamp(at)
		FROM (VALUES ('order', 'a', 99), ('order', 'a', 100), ('order', 'a', 98), ('order', 'b', 99),
			('user', 'a', 99), ('order', 'c', 101), ('order', 'c', 102)) e (kind, key, at)`)
	since := pgtype.Timestamptz{Time: time.Unix(100, 0), Valid: true}
	got, err := eventsdb.New(db.Pool).WithinReplay(t.Context(), eventsdb.WithinReplayParams{Ids: []int64{1, 2, 3, 4, 5, 6, 8}, Since: since})
	expect.NoError(t, err)
	expect.Items(t, "events", got, 2, 3, 6)
}
