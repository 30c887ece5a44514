package db_test

import (
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

func TestFreshPlans(t *testing.T) {
	t.Parallel()
	d := pgtest.Database(t)
	conn := d.Connect(t)
	exec(t, conn, "ALTER TABLE events.outbox SET (autovacuum_enabled = off)", "ANALYZE events.outbox")
	insert := func(n int) (last int64) {
		return value[int64](t, conn, `WITH new AS (
			INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
			SELECT 'order', gen_random_uuid(), 'Placed', '{}' FROM generate_series(1, $1::int) RETURNING id
		) SELECT max(id) FROM new`, n)
	}
	scans := func() int64 {
		return value[int64](t, conn, "SELECT seq_scan FROM pg_stat_xact_user_tables WHERE relid = 'events.outbox'::regclass")
	}
	publish := func(db eventsdb.DBTX, ids ...int64) {
		must(db.Exec(t.Context(), "UPDATE events.outbox SET published_at = now() WHERE id = ANY ((SELECT $1::bigint[])::bigint[])", ids))(t)
	}
	fresh := pgsession.FreshPlans(conn)

	// Run the statement often enough for PostgreSQL to cache a plan, while the table has one page.
	for range 10 {
		publish(conn, insert(1))
		publish(fresh, insert(1))
	}
	last := insert(20_000)

	exec(t, conn, "BEGIN")
	defer exec(t, conn, "ROLLBACK")
	for _, c := range []struct {
		name  string
		db    eventsdb.DBTX
		scans bool
	}{
		{"a prepared statement keeps reading the whole table", conn, true},
		{"a fresh plan reads the index", fresh, false},
	} {
		before := scans()
		publish(c.db, last, last-1)
		if scanned := scans() > before; scanned != c.scans {
			t.Errorf("read the whole table = %t, want %t: %s", scanned, c.scans, c.name)
		}
	}
	if n := value[int](t, conn, "SELECT count(*) FROM events.outbox WHERE id >= $1 AND published_at IS NOT NULL", last-1); n != 2 {
		t.Errorf("%d events are marked, want 2", n)
	}
}
