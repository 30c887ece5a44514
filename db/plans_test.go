package db_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// The id ranges of the table in [TestPlans]. Published events have the low ids, as in production,
// with room to add more. Each constant from pending to settled is the first id of a range.
const (
	aggregates = 200
	live       = 1_000_000 // the last id before the unpublished events
	pending    = live + 1
	due        = pending + 2_000
	waiting    = due + 300
	dead       = waiting + 300
	settled    = dead + 300 // more pending events, for the queries that update rows
	end        = settled + 12_000
)

// publish inserts published events with ids in a range.
func publish(t *testing.T, conn *pgx.Conn, from, to int) {
	t.Helper()
	exec(t, conn, fmt.Sprintf(`INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, published_at)
		SELECT i, 'order', lpad(to_hex(i %% %d), 32, '0')::uuid, 'Placed', '{"data": 1}', now() FROM generate_series(%d, %d) i`, aggregates, from, to))
}

// fill inserts the unpublished events, and adds shift to their ids.
func fill(t *testing.T, conn *pgx.Conn, shift int) {
	t.Helper()
	exec(t, conn, fmt.Sprintf(`INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, retry_count, next_retry_at)
		SELECT i + %[8]d, 'order', lpad(to_hex(i %% %[1]d), 32, '0')::uuid, 'Placed', '{"data": 1}',
		       CASE WHEN i < %[3]d OR i >= %[6]d THEN 0 WHEN i < %[5]d THEN 1 ELSE 10 END,
		       CASE WHEN i < %[3]d OR i >= %[6]d THEN NULL
		            WHEN i < %[4]d THEN now() - i * interval '1 ms'
		            WHEN i < %[5]d THEN now() + i * interval '1 ms'
		            ELSE 'infinity' END
		FROM generate_series(%[2]d, %[7]d) i`, aggregates, pending, due, waiting, dead, settled, end, shift))
}

// owe gives two subscribers owed rows in all aggregates, including some dead letters.
func owe(t *testing.T, conn *pgx.Conn) {
	t.Helper()
	exec(t, conn, `INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, next_retry_at)
		SELECT o.id, s, o.aggregate_type, o.aggregate_id, o.id % 10 > 0, o.id % 3, CASE WHEN o.id % 100 = 0 THEN 'infinity' ELSE now() + interval '1 hour' END
		FROM events.outbox o CROSS JOIN unnest(ARRAY['crm', 'mail']) s
		WHERE o.id BETWEEN 1 AND 8000`)
}

// uuids returns the ids of the first n aggregates.
func uuids(n int) (list []uuid.UUID) {
	for i := range n {
		list = append(list, uuid.UUID{15: byte(i)})
	}
	return list
}

// ids returns n ids from first on.
func ids(first, n int) (list []int64) {
	for i := range n {
		list = append(list, int64(first+i))
	}
	return list
}

// planCase is a query with arguments that are typical under load, and the limits on its plan.
type planCase struct {
	name string
	// run executes the query. A query that updates events uses the ids from n on.
	run func(ctx context.Context, q *eventsdb.Queries, n int) error
	// indexes lists the indexes that the query may read.
	indexes []string
	// maxBuffers limits the pages that the query may read to find rows. Zero means no limit.
	maxBuffers int
}

// ignored discards a call's result, and returns its error.
func ignored[T any](_ T, err error) error { return err }

// ownerCases are the queries of the fetch loop, which run after TuneSession.
var ownerCases = []planCase{
	{"FetchPage", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.FetchPage(ctx, eventsdb.FetchPageParams{
			GapsFrom: ids(pending, 20), GapsTo: ids(pending, 20), SpansFrom: []int64{pending + 100}, SpansTo: []int64{end},
			RowBytes: 1 << 20, PageSize: 50, Readers: 1, Blockable: []string{"crm"},
		}))
	}, []string{"outbox_owed_aggregate_idx", "outbox_pkey"}, 550},
	{"FetchNew", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.FetchNew(ctx, eventsdb.FetchNewParams{Cursor: pending + 99, RowBytes: 1 << 20, PageSize: 50}))
	}, []string{"outbox_pkey"}, 100},
	{"FetchNewAndLate", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.FetchNewAndLate(ctx, eventsdb.FetchNewAndLateParams{LateIds: ids(pending, 20), Cursor: pending + 99, RowBytes: 1 << 20, PageSize: 50}))
	}, []string{"outbox_pkey"}, 200},
	{"FetchTail", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.FetchTail(ctx, eventsdb.FetchTailParams{
			LateIds: ids(pending, 20), Cursor: pending + 99, RowBytes: 1 << 20, PageSize: 50, Readers: 1, Blockable: []string{"crm"}, Patterns: []string{"%"},
		}))
	}, []string{"outbox_owed_aggregate_idx", "outbox_pkey"}, 550},
	{"FetchByID", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.FetchByID(ctx, eventsdb.FetchByIDParams{Subscribers: []string{"only"}, Ids: ids(pending, 50), MaxBytes: 1 << 20, HoldBack: true}))
	}, []string{"outbox_owed_aggregate_idx", "outbox_mark_pkey", "outbox_pkey"}, 700},
	{"ReloadLanes", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.ReloadLanes(ctx, eventsdb.ReloadLanesParams{
			HoldBack: true, MaxBytes: 1 << 20, PerLane: 17,
			AggregateTypes: slices.Repeat([]string{"order"}, 10), AggregateIds: uuids(10), FromIds: ids(pending, 10),
		}))
	}, []string{"outbox_aggregate_idx", "outbox_owed_aggregate_idx", "outbox_mark_pkey", "outbox_subscriber_pkey"}, 1500},
	{"FetchDue", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.FetchDue(ctx, eventsdb.FetchDueParams{
			KnownIds: "{}", Subscriber: "crm",
			AfterTime: pgtype.Timestamptz{InfinityModifier: pgtype.NegativeInfinity, Valid: true}, PageSize: 100,
		}))
	}, []string{"outbox_owed_due_idx"}, 800},
	{"Sweep", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.Sweep(ctx, eventsdb.SweepParams{KnownIds: "{}", UpTo: end, Most: 50, HoldBack: true}))
	}, []string{"outbox_owed_aggregate_idx", "outbox_mark_pkey", "outbox_pkey"}, 900},
	{"ReadSequence", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.ReadSequence(ctx, sequence))
	}, nil, 40},
}

// poolCases are the queries that run on the pool, with default planner settings.
var poolCases = []planCase{
	{"DoubtfulEvents", func(ctx context.Context, q *eventsdb.Queries, from int) error {
		return ignored(q.DoubtfulEvents(ctx, eventsdb.DoubtfulEventsParams{Ids: ids(from, batch)}))
	}, []string{"outbox_pkey"}, 8 * batch},
	{"MarkPublished", func(ctx context.Context, q *eventsdb.Queries, from int) error {
		return q.MarkPublished(ctx, int64(from))
	}, []string{"outbox_pkey", "outbox_unpublished_idx"}, 10},
	{"MarkRetry", func(ctx context.Context, q *eventsdb.Queries, from int) error {
		return q.MarkRetry(ctx, eventsdb.MarkRetryParams{ID: int64(from), LastError: "failed", DelayUs: 1})
	}, []string{"outbox_pkey", "outbox_unpublished_idx"}, 10},
}

// operatorCases are the operators' queries, which are planned for each call. See
// pgsession.FreshPlans.
var operatorCases = []planCase{
	{"RefusedMessages", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.RefusedMessages(ctx, "outbox.refused"))
	}, []string{"outbox_event_type_occurred_idx"}, 20},
	{"LockAggregate", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.LockAggregate(ctx, eventsdb.LockAggregateParams{AggregateType: "customer", Refused: ids(dead, 5)}))
	}, []string{"outbox_aggregate_idx", "outbox_pkey"}, 100},
	{"EventsByID", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.EventsByID(ctx, eventsdb.EventsByIDParams{Ids: ids(pending, 50), Payloads: true}))
	}, []string{"outbox_pkey"}, 400},
	{"RowFailuresAmong", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.RowFailuresAmong(ctx, ids(dead, 50)))
	}, []string{"outbox_pkey", "all of outbox_subscriber"}, 400},
	{"MatchOwed, dead", matchOwed("dead", func(*eventsdb.MatchOwedParams) {}), []string{"outbox_owed_dead_idx"}, 150},
	{
		"MatchOwed, dead of a type", matchOwed("dead", func(p *eventsdb.MatchOwedParams) { p.EventType = new("none") }),
		[]string{"outbox_owed_dead_idx", "outbox_pkey"},
		1500,
	},
	{
		"MatchOwed, all of a subscriber", matchOwed("all", func(p *eventsdb.MatchOwedParams) { p.Subscriber = new("mail") }),
		[]string{"outbox_owed_dead_idx", "outbox_owed_due_idx", "outbox_owed_pkey"},
		0, // the cost grows with the subscriber's owed rows
	},
	{"MatchOwed, newest dead", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.MatchOwed(ctx, eventsdb.MatchOwedParams{Newest: true, UpTo: live, State: "dead", PageSize: 50}))
	}, []string{"outbox_owed_dead_idx"}, 150},
	{"OwedOf", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.OwedOf(ctx, eventsdb.OwedOfParams{Ids: ids(1, 50), Subscribers: []string{"mail"}}))
	}, []string{"outbox_owed_pkey"}, 200},
	{"FirstOfAggregates", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.FirstOfAggregates(ctx, ids(dead, 50)))
	}, []string{"outbox_pkey"}, 300},
	{"LockOwedDead", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.LockOwedDead(ctx, eventsdb.LockOwedDeadParams{Ids: ids(1, 50), Subscribers: slices.Repeat([]string{"mail"}, 50)}))
	}, []string{"outbox_owed_pkey"}, 300},
	{"LockEvents", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return q.LockEvents(ctx, ids(pending, 50))
	}, []string{"outbox_pkey"}, 400},
	{"RedriveOwed", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.RedriveOwed(ctx, eventsdb.RedriveOwedParams{Ids: ids(1, 50), Subscribers: slices.Repeat([]string{"mail"}, 50)}))
	}, []string{"outbox_owed_pkey"}, 300},
	{"DiscardOwed", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return q.DiscardOwed(ctx, eventsdb.DiscardOwedParams{Ids: ids(1, 50), Subscribers: slices.Repeat([]string{"mail"}, 50)})
	}, []string{"outbox_owed_due_idx", "outbox_owed_pkey"}, 300},
	{"OldestPublishedDays", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.OldestPublishedDays(ctx, 50))
	}, []string{"outbox_owed_pkey", "outbox_pkey"}, 300},
	{"ArchiveRange", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.ArchiveRange(ctx, eventsdb.ArchiveRangeParams{After: 0, RetentionUs: 1, PageSize: 50}))
	}, []string{"outbox_owed_aggregate_idx", "outbox_owed_pkey", "outbox_pkey"}, 500},
	{"DeletePublished", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.DeletePublished(ctx, ids(1, 50)))
	}, []string{"outbox_pkey"}, 600},
	{"ShownEvents", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.ShownEvents(ctx, eventsdb.ShownEventsParams{Ids: ids(pending, 50), MaxBytes: 1 << 20}))
	}, []string{"all of outbox_meta", "outbox_pkey"}, 400}, // outbox_meta has one row
	{"EventLines", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.EventLines(ctx, ids(dead, 50)))
	}, []string{"outbox_owed_pkey", "outbox_pkey"}, 400},
}

// lookupCases are the operators' queries that run after TuneLookups.
var lookupCases = []planCase{
	{"LookOldest, dead", match("dead", func(*eventsdb.LookOldestParams) {}), []string{"outbox_dead_idx"}, 100},
	{"LookOldest, dead of a type", match("dead", func(p *eventsdb.LookOldestParams) { p.EventType = new("none") }), []string{"outbox_dead_idx"}, 100},
	{"LookOldest, unpublished", match("unpublished", func(*eventsdb.LookOldestParams) {}), []string{"outbox_unpublished_idx"}, 100},
	{"LookOldest, of an aggregate", match("all", func(p *eventsdb.LookOldestParams) {
		p.AggregateType = new("order")
		p.AggregateID = uuid.NullUUID{Valid: true}
	}), []string{"outbox_aggregate_idx"}, 200},
	{"LookNewest, published", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.LookNewest(ctx, eventsdb.LookNewestParams{FirstIds: []int64{0}, LastIds: []int64{live}, State: "published", Most: 50}))
	}, []string{"outbox_pkey"}, 100},
	{"SearchPayloads", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.SearchPayloads(ctx, eventsdb.SearchPayloadsParams{
			Ids: ids(1, 50), TimeoutUs: 60e6, EventType: new("none"), AggregateType: new("none"), CorrelationID: new("none"), Variables: "{}",
		}))
	}, []string{"outbox_pkey"}, 300},
	{"TypesOfAggregateID", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.TypesOfAggregateID(ctx, uuid.Max))
	}, []string{"outbox_aggregate_idx"}, 100},
	{"HasAggregateType", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.HasAggregateType(ctx, uuid.Max.String()))
	}, []string{"outbox_aggregate_idx"}, 20},
	{"FirstInRetry", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.FirstInRetry(ctx))
	}, []string{"outbox_retry_due_idx"}, 400},
	{"Followers", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.Followers(ctx, eventsdb.FollowersParams{Subscribers: []string{"mail"}, Most: 50}))
	}, []string{"outbox_aggregate_idx", "outbox_owed_onward_idx"}, 200},
	{"AppearedEvents", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.AppearedEvents(ctx, eventsdb.AppearedEventsParams{
			KnownID: pending, FirstIds: []int64{live - 9, live - 5, pending + 1}, LastIds: []int64{live - 7, live, end}, PageSize: 500,
		}))
	}, []string{"outbox_pkey"}, 200},
	{"DueSoon", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.DueSoon(ctx, 50))
	}, []string{"outbox_owed_due_idx", "outbox_retry_due_idx", "outbox_subscriber_pkey"}, 200},
	{"Surroundings", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.Surroundings(ctx, eventsdb.SurroundingsParams{ID: dead, Bound: 20}))
	}, []string{"outbox_aggregate_idx", "outbox_pkey"}, 400},
	{"FirstOwedIn", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.FirstOwedIn(ctx, eventsdb.FirstOwedInParams{Subscribers: []string{"mail"}, Replaying: []string{"mail"}, AggregateTypes: slices.Repeat([]string{"order"}, 50), AggregateIds: uuids(50)}))
	}, []string{"outbox_owed_aggregate_idx"}, 1000},
	{"SubscriptionsOfEvent", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.SubscriptionsOfEvent(ctx, dead))
	}, []string{"outbox_pkey", "outbox_subscription_pkey"}, 50},
	{"KnownSubscribers", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.KnownSubscribers(ctx, 0))
	}, []string{"outbox_owed_due_idx", "outbox_owed_onward_idx", "outbox_subscriber_pkey", "outbox_hold_pkey"}, 100},
	{"CountOwed", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.CountOwed(ctx, eventsdb.CountOwedParams{Subscribers: []string{"mail"}, Bound: 50}))
	}, []string{"outbox_owed_due_idx"}, 100},
	{"CountRows", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.CountRows(ctx, eventsdb.CountRowsParams{FirstIds: []int64{0}, LastIds: []int64{end}, Unpublished: true, Most: 50}))
	}, []string{"outbox_unpublished_idx"}, 100},
	{"CountDeliveries", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		mail := []string{"mail"}
		now := pgtype.Timestamptz{Time: time.Now().UTC(), Valid: true}
		return ignored(q.CountDeliveries(ctx, eventsdb.CountDeliveriesParams{
			Ids: "{}", UnpublishedIds: "{}", LiveIds: fmt.Sprintf("{[%d,%d]}", pending, pending+50), Bound: 50, Now: now,
			Members: mail, Owing: mail, Blocking: mail, Replaying: mail, Sinces: []pgtype.Timestamptz{now},
			Whole: "10", Nobody: "00", UsesRow: "01", Scopes: []string{"11"}, Own: []bool{false},
			Detailed: true, CountsRows: true, RowInRetry: true, AnyOwed: true,
		}))
	}, []string{
		"outbox_pkey", "outbox_unpublished_idx", "outbox_dead_idx", "outbox_aggregate_idx", "outbox_retry_due_idx",
		"outbox_owed_pkey", "outbox_owed_due_idx", "outbox_owed_aggregate_idx",
		"outbox_owed_onward_idx", "outbox_mark_pkey", "outbox_subscriber_pkey", "outbox_type_pkey", "outbox_stopped_pkey",
	}, 25_000},
	{"CountDeadRows", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.CountDeadRows(ctx, 50))
	}, []string{"outbox_retry_due_idx"}, 100},
	{"RowsInRetry", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.RowsInRetry(ctx, 50))
	}, []string{"outbox_retry_due_idx"}, 100},
	{"HeldBack", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.HeldBack(ctx, ids(dead, 50)))
	}, []string{"outbox_pkey", "outbox_retry_due_idx"}, 800},
	{"HeldBackOwed", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.HeldBackOwed(ctx, eventsdb.HeldBackOwedParams{Ids: ids(1, 50), Subscribers: slices.Repeat([]string{"mail"}, 50)}))
	}, []string{"outbox_owed_aggregate_idx", "outbox_pkey"}, 400},
	{"CountUnserved", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.CountUnserved(ctx, eventsdb.CountUnservedParams{Ids: ids(1, 50), Subscribers: slices.Repeat([]string{"mail"}, 50)}))
	}, []string{"outbox_subscriber_pkey", "outbox_pkey"}, 300},
	{"Replaying", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.Replaying(ctx, []string{"mail"}))
	}, []string{"outbox_owed_due_idx"}, 100},
	{"LockOnward", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.LockOnward(ctx, eventsdb.LockOnwardParams{Ids: ids(1, 1), Subscribers: []string{"mail"}}))
	}, []string{"outbox_owed_aggregate_idx", "outbox_owed_pkey", "outbox_pkey"}, 600},
	{"Overtakers", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.Overtakers(ctx, eventsdb.OvertakersParams{Ids: ids(dead, 50), Subscribers: slices.Repeat([]string{"mail"}, 50), Bound: 20}))
	}, []string{"all of outbox_subscriber", "outbox_aggregate_idx", "outbox_mark_pkey", "outbox_owed_aggregate_idx", "outbox_owed_pkey", "outbox_pkey"}, 7000},
}

// statusCases are the queries that run after TuneTransaction.
var statusCases = []planCase{
	{"DeadEvents", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.DeadEvents(ctx, 50))
	}, []string{"outbox_dead_idx", "outbox_owed_dead_idx", "outbox_stopped_pkey", "all of outbox_subscriber"}, 450},
	{"LatestFreeAttempts", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.LatestFreeAttempts(ctx, eventsdb.LatestFreeAttemptsParams{
			Ids: ids(waiting, 50), Subscribers: slices.Repeat([]string{"mail"}, 50), DeadRetryCount: 10,
		}))
	}, []string{"outbox_attempt_pkey", "outbox_owed_pkey", "outbox_pkey"}, 700},
	{"UnpublishedTypes", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.UnpublishedTypes(ctx, 50))
	}, []string{"outbox_unpublished_idx"}, 100},
}

// matchOwed returns a call of MatchOwed for a state. narrow adds further filters.
func matchOwed(state string, narrow func(*eventsdb.MatchOwedParams)) func(context.Context, *eventsdb.Queries, int) error {
	return func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		p := eventsdb.MatchOwedParams{UpTo: end, State: state, PageSize: 50}
		narrow(&p)
		return ignored(q.MatchOwed(ctx, p))
	}
}

// match returns a call of LookOldest for a state. narrow adds further filters.
func match(state string, narrow func(*eventsdb.LookOldestParams)) func(context.Context, *eventsdb.Queries, int) error {
	return func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		p := eventsdb.LookOldestParams{FirstIds: []int64{0}, LastIds: []int64{end}, State: state, Most: 50}
		narrow(&p)
		return ignored(q.LookOldest(ctx, p))
	}
}

// specificationFetch is the specification's fetch, which the worker does not use. With stale
// statistics it may read and sort the whole backlog.
var specificationFetch = planCase{"FetchUnpublishedBatch", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
	return ignored(q.FetchUnpublishedBatch(ctx, 50))
}, []string{"outbox_unpublished_idx"}, 100}

// batch is how many events are settled at once, as they are under load.
const batch = 300

// planChecker checks query plans repeatedly while a database grows.
type planChecker struct {
	// nextUnused is the first event that no query has updated. Each event is updated once,
	// because an update leaves a dead row that would distort the next measurement.
	nextUnused int
	// costs holds the pages read in the previous check, by kind of session and query.
	costs map[string]int
	// checked holds the names in db/queries of the statements whose plans were checked. A plan
	// that has read nothing proves nothing, and does not count.
	checked map[string]bool
}

func (s *planChecker) check(t *testing.T, session *explainer, kind string, cases ...planCase) {
	t.Helper()
	for _, q := range cases {
		from := s.nextUnused
		run := func(queries *eventsdb.Queries) error { return q.run(t.Context(), queries, from) }
		p := session.explain(t, run)
		if p.root.Type == "ModifyTable" {
			s.nextUnused += p.written()
		} else {
			// Retry, because a background snapshot can briefly keep dead entries in an index.
			for tries := 0; q.maxBuffers > 0 && p.buffers() > q.maxBuffers && tries < 100; tries++ {
				time.Sleep(20 * time.Millisecond)
				p = session.explain(t, run)
			}
		}
		if p.buffers() > 0 {
			s.checked[p.query] = true
		}
		for _, index := range p.indexes() {
			if !slices.Contains(q.indexes, index) {
				t.Errorf("%s, %s: read %s, want only %s\n%s", kind, q.name, index, strings.Join(q.indexes, ", "), p)
			}
		}
		if q.maxBuffers == 0 {
			continue
		}
		if p.buffers() > q.maxBuffers {
			t.Errorf("%s, %s: read %d pages, want at most %d\n%s", kind, q.name, p.buffers(), q.maxBuffers, p)
		}
		key := kind + q.name
		// Allow some growth: an index may have gained a level, and updates leave dead rows.
		if before, known := s.costs[key]; known && p.buffers() > before*2+20 {
			t.Errorf("%s, %s: read %d pages, want about %d as before: the cost must not grow with published events\n%s",
				kind, q.name, p.buffers(), before, p)
		}
		s.costs[key] = p.buffers()
	}
}

// ownerSession opens a session with the planner settings of the fetch loop.
func ownerSession(t *testing.T, d *pgtest.DB) *explainer {
	t.Helper()
	conn := d.Connect(t)
	if _, err := eventsdb.New(conn).TuneSession(t.Context()); err != nil {
		t.Fatal(err)
	}
	return &explainer{conn: conn}
}

// poolSession opens a session with default settings and the given plan_cache_mode.
func poolSession(t *testing.T, d *pgtest.DB, mode string) *explainer {
	t.Helper()
	conn := d.Connect(t)
	exec(t, conn, "SET plan_cache_mode = "+mode)
	return &explainer{conn: conn}
}

// After a dead letter is retried, its aggregate is reloaded from before many delivered events. The
// cost of one reload must not depend on their number.
func TestReloadBehindDeliveredEvents(t *testing.T) {
	t.Parallel()
	d := pgtest.Database(t)
	exec(t, d.Pool, "ALTER TABLE events.outbox SET (autovacuum_enabled = off)", subscribes(mail),
		fmt.Sprintf("INSERT INTO events.outbox_mark SELECT '%s', i, ~0::bit(1024) FROM generate_series(0, 20) i", mail),
		fmt.Sprintf(`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, published_at)
			SELECT 'order', '%s', 'Placed', '{}', now() FROM generate_series(1, 20000)`, uuid.UUID{}))
	params := eventsdb.ReloadLanesParams{
		Subscriber: mail, HoldBack: true, MaxBytes: 1 << 20, PerLane: 17,
		AggregateTypes: []string{"order"}, AggregateIds: uuids(1), FromIds: []int64{1},
	}
	p := ownerSession(t, d).explain(t, func(q *eventsdb.Queries) error { return ignored(q.ReloadLanes(t.Context(), params)) })
	if p.buffers() > 400 {
		t.Errorf("read %d pages, want at most 400\n%s", p.buffers(), p)
	}
}

// TestPlans explains the queries with stale and with fresh statistics. Each must read only its
// intended indexes, and its cost must not grow with the number of published events. Each query
// with a planner hint must be among them.
func TestPlans(t *testing.T) {
	t.Parallel()
	var checkers []*planChecker
	t.Cleanup(func() { requirePlansOfHintedQueries(t, checkers) })
	run := func(name string, check func(*testing.T, *planChecker)) {
		s := &planChecker{nextUnused: settled, costs: map[string]int{}, checked: map[string]bool{}}
		checkers = append(checkers, s)
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			check(t, s)
		})
	}
	run("reader", checkReaderPlans)
	run("actions and deploys", checkActionPlans)
	run("dead rows", checkDeadRowsPlans)
	run("withdrawn dead letters", checkWithdrawnPlans)
	run("scheduled pages and replay size", checkConsolePlans)

	modes := []string{"auto", "force_custom_plan", "force_generic_plan"}
	for name, prepare := range map[string]func(t *testing.T, conn *pgx.Conn){
		"statistics of an empty table":         func(*testing.T, *pgx.Conn) {},
		"statistics of a table with a backlog": func(t *testing.T, conn *pgx.Conn) { fill(t, conn, end) },
		"statistics of a backlog of one aggregate": func(t *testing.T, conn *pgx.Conn) {
			fill(t, conn, end)
			exec(t, conn, "UPDATE events.outbox SET aggregate_id = 'ffffffff-0000-0000-0000-000000000000'")
		},
		// These are the statistics after an archive run, before the dead letters are retried.
		// ANALYZE reads every row of so small a table, and estimates that none is < 'infinity'.
		"statistics of dead letters among published events": func(t *testing.T, conn *pgx.Conn) {
			publish(t, conn, -22_000, -2_001)
			exec(t, conn, `INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, retry_count, next_retry_at)
				SELECT i, 'order', gen_random_uuid(), 'Placed', '{"data": 1}', 10, 'infinity' FROM generate_series(-2000, -1) i`)
		},
	} {
		run(name, func(t *testing.T, s *planChecker) {
			d := pgtest.Database(t)
			conn := d.Connect(t)
			exec(t, conn, "ALTER TABLE events.outbox SET (autovacuum_enabled = off)", "ALTER TABLE events.outbox_owed SET (autovacuum_enabled = off)")
			prepare(t, conn)
			exec(t, conn, "ANALYZE events.outbox", "DELETE FROM events.outbox")

			early := ownerSession(t, d) // caches its plans while the table is empty
			for _, q := range ownerCases {
				early.explain(t, func(queries *eventsdb.Queries) error { return q.run(t.Context(), queries, 0) })
			}

			check := func() {
				s.check(t, early, "owner with old plans", ownerCases...)
				s.check(t, ownerSession(t, d), "owner", ownerCases...)
				for _, mode := range modes {
					s.check(t, poolSession(t, d, mode), mode, poolCases...)
				}
				operator := poolSession(t, d, "force_custom_plan")
				s.check(t, operator, "operator", operatorCases...)
				operator.tune = func(ctx context.Context, q *eventsdb.Queries) error { return q.TuneLookups(ctx) }
				s.check(t, operator, "operator, tuned", lookupCases...)
				operator.tune = func(ctx context.Context, q *eventsdb.Queries) error { return ignored(q.TuneTransaction(ctx)) }
				s.check(t, operator, "status", statusCases...)
				checkFailuresView(t, conn)
			}
			publish(t, conn, 1, 10_000)
			fill(t, conn, 0)
			owe(t, conn)
			check()
			publish(t, conn, 10_001, 40_000)
			check()
			stale := specificationFetch
			stale.maxBuffers = 1000
			s.check(t, poolSession(t, d, "auto"), "", stale)

			exec(t, conn, "VACUUM ANALYZE events.outbox, events.outbox_owed")
			check()
			for _, mode := range modes {
				s.check(t, poolSession(t, d, mode), mode, specificationFetch)
			}
		})
	}
}
