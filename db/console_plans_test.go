package db_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// The console's queries read only a few index pages, with or without statistics. All scheduled
// events are due at the same time, as in a mailing campaign.
func checkConsolePlans(t *testing.T, s *planChecker) {
	d := pgtest.Database(t)
	conn := d.Connect(t)
	publish(t, conn, 1, 10_000)
	exec(t, conn, `INSERT INTO events.outbox_subscriber (name) VALUES ('mail')`,
		`INSERT INTO events.outbox_scheduled (key, due_at, scheduled_at, aggregate_type, aggregate_id, event_type, payload)
		 SELECT i, to_timestamp(1e6), to_timestamp(i), 'order', gen_random_uuid(), 'Reminder', '{}' FROM generate_series(1, 20000) i`)
	at := func(seconds int64) pgtype.Timestamptz {
		return pgtype.Timestamptz{Time: time.Unix(seconds, 0), Valid: true}
	}
	scan := func(prefix string, limit int64) func(context.Context, *eventsdb.Queries, int) error {
		return func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.ScanScheduled(ctx, eventsdb.ScanScheduledParams{
				Prefix: prefix, ScanLimit: limit, PageSize: 26, DueBefore: at(2e6), NextBefore: at(2e6),
				AfterNextAt: at(1e6), AfterDueAt: at(1e6), AfterScheduledAt: at(12_000),
			}))
		}
	}
	cases := []planCase{
		{"ScanScheduled, all match", scan("", 50_000), []string{"outbox_scheduled_next_idx"}, 30},
		{"ScanScheduled, none matches", scan("none", 200), []string{"outbox_scheduled_next_idx"}, 30},
		{"ScheduledByKey", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.ScheduledByKey(ctx, []string{"1", "9000"}))
		}, []string{"outbox_scheduled_pkey"}, 30},
		{"CountSince", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.CountSince(ctx, eventsdb.CountSinceParams{Subscriber: "mail", Since: at(0), Bound: 100}))
		}, []string{"outbox_event_type_occurred_idx", "outbox_subscriber_pkey"}, 30},
	}
	operator := poolSession(t, d, "force_custom_plan")
	operator.tune = func(ctx context.Context, q *eventsdb.Queries) error { return q.TuneLookups(ctx) }
	s.check(t, operator, "without statistics", cases...)
	exec(t, conn, "ANALYZE events.outbox, events.outbox_scheduled")
	s.check(t, operator, "with statistics", cases...)
}
