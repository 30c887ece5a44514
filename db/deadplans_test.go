package db_test

import (
	"context"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Counting a subscriber's dead letters stops at the bound. For a subscriber that wants all types
// and has no marks, the query reads no event at all.
func checkDeadRowsPlans(t *testing.T, s *planChecker) {
	d := pgtest.Database(t)
	conn := d.Connect(t)
	fill(t, conn, 0)
	exec(t, conn, "INSERT INTO events.outbox_subscriber (name, patterns) VALUES ('all', '{%}'), ('typed', '{Pla%}')",
		"INSERT INTO events.outbox_mark SELECT 'typed', i, 0::bit(1024) FROM generate_series(0, 2000) i")
	count := func(subscriber string, deadRows int64, pages int) planCase {
		params := eventsdb.CountDeadRowsBySubscriberParams{DeadRows: deadRows, Subscribers: []string{subscriber}}
		return planCase{"CountDeadRowsBySubscriber " + subscriber, func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.CountDeadRowsBySubscriber(ctx, params))
		}, []string{"outbox_subscriber_pkey", "outbox_retry_due_idx", "outbox_mark_pkey"}, pages}
	}
	operator := poolSession(t, d, "force_custom_plan")
	operator.tune = func(ctx context.Context, q *eventsdb.Queries) error { return q.TuneLookups(ctx) }
	for _, statistics := range []string{"no statistics", "good statistics"} {
		s.check(t, operator, statistics, count("all", 10_000, 10), count("typed", 50, 300))
		exec(t, conn, "ANALYZE events.outbox, events.outbox_mark")
	}
}
