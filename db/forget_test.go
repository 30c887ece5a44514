package db_test

import (
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// ForgetReceived deletes the oldest rows in batches, and never scans the whole table.
func TestForgetReceived(t *testing.T) {
	t.Parallel()
	d := pgtest.Database(t)
	conn := d.Connect(t)
	exec(t, conn, "ALTER TABLE events.outbox_received SET (autovacuum_enabled = off)", `
		INSERT INTO events.outbox_received (source, id, received_at)
		SELECT '/orders', i, now() - interval '31 days' + i * interval '1 minute' FROM generate_series(1, 40000) i`)
	const old = 1440 // a day in minutes
	for _, analyzed := range []bool{false, true} {
		if analyzed {
			exec(t, conn, "ANALYZE events.outbox_received")
		}
		session := poolSession(t, d, "auto")
		p := session.explain(t, func(q *eventsdb.Queries) error { return ignored(q.ForgetReceived(t.Context(), 100)) })
		if p.buffers() > 1500 {
			t.Errorf("analyzed: %t: it read %d pages\n%s", analyzed, p.buffers(), p)
		}
	}
	q := eventsdb.New(conn)
	for left := int64(old); left > 0; left -= 1000 {
		// The row at the 30-day boundary may fall on either side of it.
		if n := must(q.ForgetReceived(t.Context(), 1000))(t); n != min(left, 1000) && n != min(left, 1000)-1 {
			t.Errorf("%d forgotten, of %d", n, left)
		}
	}
	if n := must(q.ForgetReceived(t.Context(), 1000))(t); n > 1 {
		t.Errorf("%d more forgotten", n)
	}
}
