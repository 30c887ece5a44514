package db_test

import (
	"context"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// checkReaderPlans explains the queries of a subscriber with 30,000 marked events, 10,000 pending
// events and 20,000 owed rows, half of them onward. The test runs with the statistics of empty
// tables, and again with fresh ones.
func checkReaderPlans(t *testing.T, s *planChecker) {
	const name = "shop/mail"
	names := []string{name}
	all := []string{"%"}
	cases := []planCase{
		{"UnmarkedSpans", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.UnmarkedSpans(ctx, eventsdb.UnmarkedSpansParams{Subscribers: names, FromIds: []int64{1}, Most: 100}))
		}, nil, 50},
		{"FetchPage", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.FetchPage(ctx, eventsdb.FetchPageParams{
				Patterns: all, Blockable: names, GapsFrom: ids(1, 10), GapsTo: ids(1, 10), SpansFrom: []int64{30_001}, SpansTo: []int64{end}, PageSize: 50,
			}))
		}, []string{"outbox_pkey", "outbox_owed_aggregate_idx"}, 300},
		{"FetchDue", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.FetchDue(ctx, eventsdb.FetchDueParams{
				KnownIds:   "{}",
				Subscriber: name, AfterTime: pgtype.Timestamptz{InfinityModifier: pgtype.NegativeInfinity, Valid: true}, PageSize: 100,
			}))
		}, []string{"outbox_owed_due_idx"}, 250},
		{"ReloadLanes", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.ReloadLanes(ctx, eventsdb.ReloadLanesParams{
				Subscriber: name, Patterns: all, HoldBack: true, PerLane: 17,
				AggregateTypes: slices.Repeat([]string{"order"}, 10), AggregateIds: uuids(10), FromIds: make([]int64, 10),
			}))
		}, []string{"outbox_aggregate_idx", "outbox_owed_aggregate_idx", "outbox_mark_pkey", "outbox_subscriber_pkey"}, 700},
		{"Sweep", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.Sweep(ctx, eventsdb.SweepParams{KnownIds: "{}", Subscriber: name, HoldBack: true, AfterID: 29_950, UpTo: 30_050, Most: 100}))
		}, []string{"outbox_pkey", "outbox_owed_aggregate_idx"}, 500},
		{"DueScanned", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.DueScanned(ctx, eventsdb.DueScannedParams{Names: names}))
		}, []string{"outbox_owed_due_idx"}, 50},
		{"ReaderStates", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.ReaderStates(ctx, eventsdb.ReaderStatesParams{Names: names}))
		}, []string{"outbox_pkey", "outbox_subscriber_pkey", "outbox_meta_pkey", "outbox_owed_due_idx", "outbox_owed_onward_idx", "outbox_hold_pkey"}, 50},
		{"UnreadEvents", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.UnreadEvents(ctx, eventsdb.UnreadEventsParams{Subscriber: name, AfterID: 29_950, Included: all, Excluded: []string{}, PageSize: 100}))
		}, []string{"outbox_subscriber_pkey", "outbox_pkey", "outbox_mark_pkey"}, 350},
		{"ProgressOf", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.ProgressOf(ctx, eventsdb.ProgressOfParams{Subscriber: name, HistoryOf: name, Ids: ids(19_991, 20)}))
		}, []string{"outbox_subscriber_pkey", "outbox_subscription_pkey", "outbox_pkey", "outbox_mark_pkey", "outbox_owed_pkey", "outbox_receipt_pkey"}, 350},
		{"Settle", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.Settle(ctx, eventsdb.SettleParams{
				Subscriber: name, Registration: token,
				OwedIds: ids(19_991, 20), Subscribers: slices.Repeat(names, 20), OldCounts: make([]int32, 20), NewCounts: make([]int32, 20),
				DelaysUs: slices.Repeat([]int64{-2, 0}, 10), Errors: slices.Repeat(names, 20),
			}))
		}, []string{"outbox_receipt_pkey"}, 800},
	}
	replanned := []planCase{ // see ForgetPlans
		{"ExpandOnward", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.ExpandOnward(ctx, eventsdb.ExpandOnwardParams{Subscriber: name, Most: 10_000}))
		}, []string{"outbox_subscriber_pkey", "outbox_owed_onward_idx", "outbox_owed_pkey", "outbox_aggregate_idx", "outbox_pkey", "outbox_mark_pkey", "outbox_stopped_pkey"}, 0},
		{"BrokenTails", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.BrokenTails(ctx, eventsdb.BrokenTailsParams{Subscriber: "shop/new", Included: all, Excluded: []string{}, PageSize: 100}))
		}, []string{
			"all of outbox_subscriber", "all of outbox_meta", "outbox_subscriber_pkey", "outbox_period_pkey", "outbox_unpublished_idx",
			"outbox_pkey", "outbox_aggregate_idx", "outbox_owed_pkey", "outbox_mark_pkey", "outbox_stopped_pkey",
		}, 4000},
		{"Walk", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.Walk(ctx, eventsdb.WalkParams{Subscriber: "shop/new", PageSize: 100}))
		}, []string{"outbox_subscriber_pkey", "outbox_owed_onward_idx", "outbox_pkey"}, 0},
	}
	d := pgtest.Database(t)
	conn := d.Connect(t)
	exec(t, conn, "ALTER TABLE events.outbox SET (autovacuum_enabled = off)", "ALTER TABLE events.outbox_owed SET (autovacuum_enabled = off)")
	exec(t, conn, "INSERT INTO events.outbox_subscriber (name, group_name, types, since) VALUES ('shop/mail', 'shop', '{*}', '-infinity')", register)
	early := ownerSession(t, d) // caches its plans while the table is empty
	for _, q := range cases {
		early.explain(t, func(queries *eventsdb.Queries) error { return q.run(t.Context(), queries, 0) })
	}
	exec(t, conn, `INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, published_at)
		SELECT i, 'order', lpad(to_hex(i % 10000), 32, '0')::uuid, 'Placed', '{"data": 1}',
			CASE WHEN i NOT BETWEEN 20001 AND 20200 THEN now() END
		FROM generate_series(1, 40000) i`,
		"INSERT INTO events.outbox_subscriber (name, group_name, types, since, walked) VALUES ('shop/new', 'shop', '{*}', now(), 0)",
		register,
		`INSERT INTO events.outbox_mark SELECT 'shop/mail', i >> 10, bit_or(set_bit(0::bit(1024), i & 1023, 1)) FROM generate_series(1, 30000) i GROUP BY 2`,
		`INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
		SELECT id, 'shop/mail', aggregate_type, aggregate_id, false FROM events.outbox WHERE id <= 20000`,
		"UPDATE events.outbox_owed SET onward = true WHERE outbox_id <= 10000")
	for _, statistics := range []string{"of empty tables", "good"} {
		s.check(t, early, "owner with old plans, statistics "+statistics, cases...)
		s.check(t, ownerSession(t, d), "owner, statistics "+statistics, slices.Concat(cases, replanned)...)
		exec(t, conn, "VACUUM ANALYZE events.outbox, events.outbox_owed, events.outbox_mark")
	}
}

// checkWithdrawnPlans checks that a search reads no withdrawn dead letter that cannot match.
func checkWithdrawnPlans(t *testing.T, s *planChecker) {
	d := pgtest.Database(t)
	conn := d.Connect(t)
	publish(t, conn, 1, 20_010)
	exec(t, conn, `INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, next_retry_at, stopped_type)
		SELECT id, 'mail', aggregate_type, aggregate_id, false, CASE WHEN id <= 20005 THEN 'infinity' ELSE now() END,
			CASE WHEN id <= 20000 THEN event_type END
		FROM events.outbox`,
		"INSERT INTO events.outbox_stopped SELECT i, 'mail', 'dead', md5('')::uuid FROM generate_series(1, 20000) i",
		"ANALYZE events.outbox_owed, events.outbox_stopped")
	indexes := []string{"outbox_owed_dead_idx", "outbox_owed_due_idx", "outbox_owed_pkey", "outbox_pkey", "outbox_stopped_pkey"}
	search := func(state string, narrow func(*eventsdb.MatchOwedParams)) planCase {
		return planCase{"MatchOwed, " + state, matchOwed(state, func(p *eventsdb.MatchOwedParams) {
			p.UpTo = 20_010
			narrow(p)
		}), indexes, 80}
	}
	s.check(t, poolSession(t, d, "force_custom_plan"), "operator",
		search("dead", func(p *eventsdb.MatchOwedParams) { p.SkipStopped = true }),
		search("unpublished", func(p *eventsdb.MatchOwedParams) { p.EventType = new("Paid") }),
		search("stoppable", func(*eventsdb.MatchOwedParams) {}),
		search("replayed", func(*eventsdb.MatchOwedParams) {}),
		search("retrying", func(*eventsdb.MatchOwedParams) {}),
	)
}
