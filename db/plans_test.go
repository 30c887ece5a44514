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

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

// The layout of the table in [TestPlans]. Published events have the low ids, as in life; below the
// live ones there is room for more of them.
const (
	aggregates = 200
	live       = 1_000_000 // the last id before the live events
	pending    = live + 1
	due        = pending + 2_000
	waiting    = due + 300
	dead       = waiting + 300
	settled    = dead + 300 // pending too: here are the events that are marked, each range once, as marks leave dead rows behind
	end        = settled + 12_000
)

// publish inserts published events with ids in a range.
func publish(t *testing.T, conn *pgx.Conn, from, to int) {
	t.Helper()
	exec(t, conn, fmt.Sprintf(`INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, published_at)
		SELECT i, 'order', lpad(to_hex(i %% %d), 32, '0')::uuid, 'Placed', '{"data": 1}', now() FROM generate_series(%d, %d) i`, aggregates, from, to))
}

// fill inserts the live events, with ids shifted up.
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

// owe makes two subscribers lack published events. Each is behind in all aggregates, and has some
// dead letters.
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

// question is a run-time query with the arguments of a busy moment, and what it may cost.
type question struct {
	name    string
	ask     func(ctx context.Context, q *eventsdb.Queries, n int) error // n events from a range that nobody else marks
	indexes []string                                                    // all that it may read
	buffers int                                                         // the most pages that it may read to find rows; 0: any number
}

// ignored drops a result that an explained query does not have.
func ignored[T any](_ T, err error) error { return err }

// ofOwner are the queries of the owner's session.
var ofOwner = []question{
	{"FetchPage", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.FetchPage(ctx, eventsdb.FetchPageParams{
			GapsFrom: ids(pending, 20), GapsTo: ids(pending, 20), SpansFrom: []int64{pending + 100}, SpansTo: []int64{end},
			RowBytes: 1 << 20, PageSize: 50, Readers: 1, Blockable: []string{"only"},
		}))
	}, []string{"outbox_retry_aggregate_idx", "outbox_owed_aggregate_idx", "outbox_unpublished_idx"}, 550},
	{"FetchNew", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.FetchNew(ctx, eventsdb.FetchNewParams{Cursor: pending + 99, RowBytes: 1 << 20, PageSize: 50}))
	}, []string{"outbox_unpublished_idx"}, 100},
	{"FetchNewAndLate", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.FetchNewAndLate(ctx, eventsdb.FetchNewAndLateParams{LateIds: ids(pending, 20), Cursor: pending + 99, RowBytes: 1 << 20, PageSize: 50}))
	}, []string{"outbox_unpublished_idx", "outbox_pkey"}, 200},
	{"FetchNewAndLateOfGroup", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.FetchNewAndLateOfGroup(ctx, eventsdb.FetchNewAndLateOfGroupParams{LateIds: ids(pending, 20), Cursor: pending + 99, PageSize: 50}))
	}, []string{"outbox_pkey"}, 200},
	{"FetchTail", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.FetchTail(ctx, eventsdb.FetchTailParams{
			LateIds: ids(pending, 20), Cursor: pending + 99, RowBytes: 1 << 20, PageSize: 50, Readers: 1, Blockable: []string{"only"},
		}))
	}, []string{"outbox_retry_aggregate_idx", "outbox_owed_aggregate_idx", "outbox_unpublished_idx", "outbox_pkey"}, 700},
	{"FetchTailOfGroup", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.FetchTailOfGroup(ctx, eventsdb.FetchTailOfGroupParams{
			LateIds: ids(pending, 20), Cursor: pending + 99, RowBytes: 1 << 20, PageSize: 50, Readers: 1, Blockable: []string{"crm"}, Patterns: []string{"%"},
		}))
	}, []string{"outbox_owed_aggregate_idx", "outbox_pkey"}, 550},
	{"FetchByID", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.FetchByID(ctx, eventsdb.FetchByIDParams{Subscribers: []string{"only"}, Ids: ids(pending, 50), MaxBytes: 1 << 20, HoldBack: true}))
	}, []string{"outbox_retry_aggregate_idx", "outbox_owed_aggregate_idx", "outbox_mark_pkey", "outbox_pkey"}, 700},
	{"ReloadLanes", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.ReloadLanes(ctx, eventsdb.ReloadLanesParams{
			HoldBack: true, MaxBytes: 1 << 20, PerLane: 17,
			AggregateTypes: slices.Repeat([]string{"order"}, 10), AggregateIds: uuids(10), FromIds: ids(pending, 10),
		}))
	}, []string{"outbox_aggregate_idx", "outbox_retry_aggregate_idx", "outbox_owed_aggregate_idx", "outbox_mark_pkey", "outbox_subscriber_pkey"}, 1500},
	{"FetchDue", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.FetchDue(ctx, eventsdb.FetchDueParams{
			AfterTime: pgtype.Timestamptz{InfinityModifier: pgtype.NegativeInfinity, Valid: true}, PageSize: 100,
		}))
	}, []string{"outbox_retry_due_idx", "outbox_owed_due_idx"}, 800},
	{"Sweep", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.Sweep(ctx, eventsdb.SweepParams{AfterIds: []int64{0, 0, 0}, UpTo: end, Most: 50, HoldBack: true}))
	}, []string{"outbox_retry_aggregate_idx", "outbox_owed_aggregate_idx", "outbox_mark_pkey", "outbox_pkey"}, 900},
	{"ReadSequence", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.ReadSequence(ctx, sequence))
	}, nil, 40},
}

// ofPool are the queries of pooled sessions, with settings that are not ours.
var ofPool = []question{
	{"MarkPublishedBatch", func(ctx context.Context, q *eventsdb.Queries, from int) error {
		return q.MarkPublishedBatch(ctx, eventsdb.MarkPublishedBatchParams{Ids: ids(from, batch)})
	}, []string{"outbox_pkey"}, 8 * batch},
	{"MarkRecognised", func(ctx context.Context, q *eventsdb.Queries, from int) error {
		return ignored(q.MarkRecognised(ctx, eventsdb.MarkRecognisedParams{Ids: ids(from, batch), Marks: make([]byte, 24*batch), Server: pgtype.Timestamptz{Valid: true}}))
	}, []string{"outbox_pkey", "all of outbox_subscriber"}, 8 * batch},
	{"DoubtfulEvents", func(ctx context.Context, q *eventsdb.Queries, from int) error {
		return ignored(q.DoubtfulEvents(ctx, eventsdb.DoubtfulEventsParams{Ids: ids(from, batch)}))
	}, []string{"outbox_pkey"}, 8 * batch},
	{"MarkRetryBatch", func(ctx context.Context, q *eventsdb.Queries, from int) error {
		return ignored(q.MarkRetryBatch(ctx, eventsdb.MarkRetryBatchParams{
			Ids: ids(from, batch), RetryCounts: make([]int32, batch), NewCounts: make([]int32, batch), LastErrors: slices.Repeat([]string{"failed"}, batch), DelaysUs: make([]int64, batch),
		}))
	}, []string{"outbox_pkey"}, 8 * batch},
	{"MarkDeadBatch", func(ctx context.Context, q *eventsdb.Queries, from int) error {
		return q.MarkDeadBatch(ctx, eventsdb.MarkDeadBatchParams{
			Ids: ids(from, batch), RetryCounts: make([]int32, batch), LastErrors: slices.Repeat([]string{"failed"}, batch),
		})
	}, []string{"outbox_pkey"}, 8 * batch},
	{"MarkPublished", func(ctx context.Context, q *eventsdb.Queries, from int) error {
		return q.MarkPublished(ctx, int64(from))
	}, []string{"outbox_pkey", "outbox_unpublished_idx"}, 10},
	{"MarkRetry", func(ctx context.Context, q *eventsdb.Queries, from int) error {
		return q.MarkRetry(ctx, eventsdb.MarkRetryParams{ID: int64(from), LastError: "failed", DelayUs: 1})
	}, []string{"outbox_pkey", "outbox_unpublished_idx"}, 10},
}

// ofOperator are the queries of operators, planned for each filter: see db.FreshPlans.
var ofOperator = []question{
	{"RefusedMessages", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.RefusedMessages(ctx, "outbox.refused"))
	}, []string{"outbox_event_type_occurred_idx"}, 20},
	{"LockAggregate", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.LockAggregate(ctx, eventsdb.LockAggregateParams{AggregateType: "customer", Refused: ids(dead, 5)}))
	}, []string{"outbox_aggregate_idx", "outbox_pkey"}, 100},
	{"EventsByID", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.EventsByID(ctx, eventsdb.EventsByIDParams{Ids: ids(pending, 50), Payloads: true}))
	}, []string{"outbox_pkey"}, 400},
	{"LockFailed", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.LockFailed(ctx, ids(dead, 50)))
	}, []string{"outbox_pkey"}, 400},
	{"MatchOwedOldest, dead", matchOwed("dead", func(*eventsdb.MatchOwedOldestParams) {}), []string{"outbox_owed_due_idx"}, 150},
	{
		"MatchOwedOldest, dead of a type", matchOwed("dead", func(p *eventsdb.MatchOwedOldestParams) { p.EventType = new("none") }),
		[]string{"outbox_owed_due_idx", "outbox_pkey"},
		1500,
	},
	{
		"MatchOwedOldest, all of a subscriber", matchOwed("all", func(p *eventsdb.MatchOwedOldestParams) { p.Subscriber = new("mail") }),
		[]string{"outbox_owed_due_idx", "outbox_owed_pkey"},
		0,
	}, // what the subscriber lacks
	{"MatchOwedNewest, dead", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.MatchOwedNewest(ctx, eventsdb.MatchOwedNewestParams{UpTo: live, State: "dead", PageSize: 50}))
	}, []string{"outbox_owed_due_idx"}, 150},
	{"OwedOf", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.OwedOf(ctx, ids(1, 50)))
	}, []string{"outbox_owed_pkey"}, 200},
	{"LockOwedDead", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.LockOwedDead(ctx, eventsdb.LockOwedDeadParams{Ids: ids(1, 50), Subscribers: slices.Repeat([]string{"mail"}, 50)}))
	}, []string{"outbox_owed_due_idx", "outbox_owed_pkey"}, 300},
	{"RedriveOwed", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.RedriveOwed(ctx, eventsdb.RedriveOwedParams{Ids: ids(1, 50), Subscribers: slices.Repeat([]string{"mail"}, 50)}))
	}, []string{"outbox_owed_aggregate_idx", "outbox_owed_pkey"}, 300},
	{"DiscardOwed", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return q.DiscardOwed(ctx, eventsdb.DiscardOwedParams{Ids: ids(1, 50), Subscribers: slices.Repeat([]string{"mail"}, 50)})
	}, []string{"outbox_owed_due_idx", "outbox_owed_pkey"}, 300},
	{"ArchiveRange", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.ArchiveRange(ctx, eventsdb.ArchiveRangeParams{After: 0, RetentionUs: 1, PageSize: 50}))
	}, []string{"outbox_owed_aggregate_idx", "outbox_owed_pkey", "outbox_pkey"}, 500},
	{"DeletePublished", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.DeletePublished(ctx, ids(1, 50)))
	}, []string{"outbox_pkey"}, 600},
	{"ShownEvents", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.ShownEvents(ctx, eventsdb.ShownEventsParams{Ids: ids(pending, 50), MaxBytes: 1 << 20}))
	}, []string{"all of outbox_meta", "outbox_pkey"}, 400}, // the namespace is the only row
	{"EventLines", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.EventLines(ctx, ids(dead, 50)))
	}, []string{"outbox_owed_pkey", "outbox_pkey"}, 400},
}

// ofLookups are those of an operator's transaction that read rows in the order of an index.
var ofLookups = []question{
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
	{"FailedRowsAmong", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.FailedRowsAmong(ctx, ids(dead, 50)))
	}, []string{"outbox_pkey", "outbox_unpublished_idx"}, 300},
	{"TypesOfAggregateID", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.TypesOfAggregateID(ctx, uuid.Max))
	}, []string{"outbox_aggregate_idx"}, 100},
	{"FirstInRetry", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.FirstInRetry(ctx, eventsdb.FirstInRetryParams{AggregateTypes: slices.Repeat([]string{"order"}, 50), AggregateIds: uuids(50)}))
	}, []string{"outbox_retry_aggregate_idx"}, 400},
	{"Followers", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.Followers(ctx, eventsdb.FollowersParams{Subscriber: "mail", Most: 50}))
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
	}, []string{"outbox_aggregate_idx", "outbox_pkey", "outbox_retry_aggregate_idx"}, 400},
	{"FirstOwedIn", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.FirstOwedIn(ctx, eventsdb.FirstOwedInParams{Subscriber: "mail", Onward: true, AggregateTypes: slices.Repeat([]string{"order"}, 50), AggregateIds: uuids(50)}))
	}, []string{"outbox_owed_aggregate_idx"}, 1000},
	{"SubscriptionsOfEvent", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.SubscriptionsOfEvent(ctx, dead))
	}, []string{"outbox_pkey", "outbox_subscription_pkey"}, 50},
	{"KnownSubscribers", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.KnownSubscribers(ctx, 0))
	}, []string{"outbox_owed_due_idx", "outbox_owed_onward_idx", "outbox_subscriber_pkey"}, 100},
	{"LiveOwed", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.LiveOwed(ctx, eventsdb.LiveOwedParams{Subscriber: "mail", Bound: 50}))
	}, []string{"outbox_owed_due_idx"}, 200},
	{"CountDeadOwed", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.CountDeadOwed(ctx, eventsdb.CountDeadOwedParams{Subscriber: "mail", Bound: 50}))
	}, []string{"outbox_owed_due_idx"}, 100},
	{"CountDeadRows", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.CountDeadRows(ctx, 50))
	}, []string{"outbox_retry_due_idx"}, 100},
	{"RowsInRetry", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.RowsInRetry(ctx, 50))
	}, []string{"outbox_retry_due_idx"}, 100},
	{"HeldBack", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.HeldBack(ctx, ids(dead, 50)))
	}, []string{"outbox_pkey", "outbox_retry_aggregate_idx"}, 800},
	{"Overtakers", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.Overtakers(ctx, eventsdb.OvertakersParams{Ids: ids(dead, 50), Subscribers: slices.Repeat([]string{"mail"}, 50), Bound: 20}))
	}, []string{"all of outbox_subscriber", "outbox_aggregate_idx", "outbox_mark_pkey", "outbox_owed_aggregate_idx", "outbox_owed_pkey", "outbox_pkey"}, 7000},
}

// ofStatus are those of `outbox status` and of the owner's counting.
var ofStatus = []question{
	{"DeadEvents", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.DeadEvents(ctx, 50))
	}, []string{"outbox_dead_idx", "outbox_owed_due_idx"}, 300},
	{"UnpublishedTypes", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return ignored(q.UnpublishedTypes(ctx, 50))
	}, []string{"outbox_unpublished_idx"}, 100},
}

// matchOwed asks for a page of what subscribers lack.
func matchOwed(state string, narrow func(*eventsdb.MatchOwedOldestParams)) func(context.Context, *eventsdb.Queries, int) error {
	return func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		p := eventsdb.MatchOwedOldestParams{UpTo: end, State: state, PageSize: 50}
		narrow(&p)
		return ignored(q.MatchOwedOldest(ctx, p))
	}
}

// match asks for a page of the events of a state.
func match(state string, narrow func(*eventsdb.LookOldestParams)) func(context.Context, *eventsdb.Queries, int) error {
	return func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		p := eventsdb.LookOldestParams{FirstIds: []int64{0}, LastIds: []int64{end}, State: state, Most: 50}
		narrow(&p)
		return ignored(q.LookOldest(ctx, p))
	}
}

// specified is the specification's fetch. Nothing of ours runs it. Under statistics from another
// time it may sort the whole backlog, out of any index that has only that.
var specified = question{"FetchUnpublishedBatch", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
	return ignored(q.FetchUnpublishedBatch(ctx, 50))
}, []string{"outbox_unpublished_idx"}, 100}

// batch is how many events are marked at once, as they are under load.
const batch = 300

// survey explains questions in one database, again while it changes.
type survey struct {
	settled int            // the first event that nothing has marked
	costs   map[string]int // pages by session and query, at the last look
}

func (s *survey) look(t *testing.T, session *explainer, kind string, questions ...question) {
	t.Helper()
	for _, q := range questions {
		from := s.settled
		ask := func(queries *eventsdb.Queries) error { return q.ask(t.Context(), queries, from) }
		p := session.explain(t, ask)
		if p.root.Type == "ModifyTable" {
			s.settled += int(p.root.Plans[0].Rows)
		} else { // a snapshot of the server's own can keep dead entries in an index for a moment
			for tries := 0; q.buffers > 0 && p.buffers() > q.buffers && tries < 100; tries++ {
				time.Sleep(20 * time.Millisecond)
				p = session.explain(t, ask)
			}
		}
		for _, index := range p.indexes() {
			if !slices.Contains(q.indexes, index) {
				t.Errorf("%s, %s: read %s, want only %s\n%s", kind, q.name, index, strings.Join(q.indexes, ", "), p)
			}
		}
		if q.buffers == 0 {
			continue
		}
		if p.buffers() > q.buffers {
			t.Errorf("%s, %s: read %d pages, want at most %d\n%s", kind, q.name, p.buffers(), q.buffers, p)
		}
		key := kind + q.name
		if before, known := s.costs[key]; known && p.buffers() > before*2+20 { // an index may have grown a level, and updates leave dead rows
			t.Errorf("%s, %s: read %d pages, but %d while fewer events were published\n%s", kind, q.name, p.buffers(), before, p)
		}
		s.costs[key] = p.buffers()
	}
}

// owner opens a session with the settings of an owner's.
func owner(t *testing.T, d *pgtest.DB) *explainer {
	t.Helper()
	conn := d.Connect(t)
	if _, err := eventsdb.New(conn).TuneSession(t.Context()); err != nil {
		t.Fatal(err)
	}
	return &explainer{conn: conn}
}

// pooled opens a session with the settings of a pool's, and one of plan_cache_mode.
func pooled(t *testing.T, d *pgtest.DB, mode string) *explainer {
	t.Helper()
	conn := d.Connect(t)
	exec(t, conn, "SET plan_cache_mode = "+mode)
	return &explainer{conn: conn}
}

// TestReloadBehindPublished reloads a lane from before events that have been published, as it is
// where a dead letter was tried again. What comes behind them is found as soon however many they
// are.
func TestReloadBehindPublished(t *testing.T) {
	t.Parallel()
	d := pgtest.Database(t)
	conn := d.Connect(t)
	const waits = 100_000
	exec(t, conn, "ALTER TABLE events.outbox SET (autovacuum_enabled = off)", fmt.Sprintf(`
		INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload) VALUES (%d, 'order', '%s', 'Placed', '{}')`, waits, uuid.UUID{}))
	for published, from := range map[int]int{500: 90_000, 20_000: 1} {
		exec(t, conn, fmt.Sprintf(`INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, published_at)
			SELECT i, 'order', '%s', 'Placed', '{}', now() FROM generate_series(%d, %d) i`, uuid.UUID{}, from, from+published-1))
		session := owner(t, d)
		next := int64(from)
		for range 2 {
			params := eventsdb.ReloadLanesParams{
				Sure: waits, HoldBack: true, MaxBytes: 1 << 20, PerLane: 17, AggregateTypes: []string{"order"}, AggregateIds: uuids(1), FromIds: []int64{next},
			}
			p := session.explain(t, func(q *eventsdb.Queries) error { return ignored(q.ReloadLanes(t.Context(), params)) })
			if p.buffers() > 400 {
				t.Errorf("behind %d published events: read %d pages\n%s", published, p.buffers(), p)
			}
			rows := must(eventsdb.New(session.conn).ReloadLanes(t.Context(), params))(t)
			if len(rows) != 1 {
				t.Fatalf("behind %d published events, from %d: %+v", published, next, rows)
			}
			next = rows[0].ID
		}
		if next != waits {
			t.Errorf("behind %d published events it ends at %d", published, next)
		}
	}
}

// TestPlans explains the run-time queries under statistics from another time, and under good ones:
// each reads the index that its comment names, and does not get dearer with the number of published
// events.
func TestPlans(t *testing.T) {
	t.Parallel()
	modes := []string{"auto", "force_custom_plan", "force_generic_plan"}
	for name, prepare := range map[string]func(t *testing.T, conn *pgx.Conn){
		"statistics of an empty table":         func(*testing.T, *pgx.Conn) {},
		"statistics of a table with a backlog": func(t *testing.T, conn *pgx.Conn) { fill(t, conn, end) },
		"statistics of a backlog of one aggregate": func(t *testing.T, conn *pgx.Conn) {
			fill(t, conn, end)
			exec(t, conn, "UPDATE events.outbox SET aggregate_id = 'ffffffff-0000-0000-0000-000000000000'")
		},
		// As an archive leaves them to a redrive. ANALYZE reads all of so few rows; by how the
		// shares are rounded, nothing is < infinity.
		"statistics of dead letters among published events": func(t *testing.T, conn *pgx.Conn) {
			publish(t, conn, -22_000, -2_001)
			exec(t, conn, `INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, retry_count, next_retry_at)
				SELECT i, 'order', gen_random_uuid(), 'Placed', '{"data": 1}', 10, 'infinity' FROM generate_series(-2000, -1) i`)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := pgtest.Database(t)
			conn := d.Connect(t)
			exec(t, conn, "ALTER TABLE events.outbox SET (autovacuum_enabled = off)", "ALTER TABLE events.outbox_owed SET (autovacuum_enabled = off)")
			prepare(t, conn)
			exec(t, conn, "ANALYZE events.outbox", "DELETE FROM events.outbox")

			early := owner(t, d) // its plans are from before there was anything to read
			for _, q := range ofOwner {
				early.explain(t, func(queries *eventsdb.Queries) error { return q.ask(t.Context(), queries, 0) })
			}

			s := &survey{settled: settled, costs: map[string]int{}}
			look := func() {
				s.look(t, early, "owner of long ago", ofOwner...)
				s.look(t, owner(t, d), "owner", ofOwner...)
				for _, mode := range modes {
					s.look(t, pooled(t, d, mode), mode, ofPool...)
				}
				operator := pooled(t, d, "force_custom_plan")
				s.look(t, operator, "operator", ofOperator...)
				operator.tune = func(ctx context.Context, q *eventsdb.Queries) error { return q.TuneLookups(ctx) }
				s.look(t, operator, "operator, tuned", ofLookups...)
				operator.tune = func(ctx context.Context, q *eventsdb.Queries) error { return ignored(q.TuneTransaction(ctx)) }
				s.look(t, operator, "status", ofStatus...)
			}
			publish(t, conn, 1, 10_000)
			fill(t, conn, 0)
			owe(t, conn)
			look()
			publish(t, conn, 10_001, 40_000)
			look()
			stale := specified
			stale.buffers = 1000
			s.look(t, pooled(t, d, "auto"), "", stale)

			exec(t, conn, "VACUUM ANALYZE events.outbox, events.outbox_owed")
			look()
			for _, mode := range modes {
				s.look(t, pooled(t, d, mode), mode, specified)
			}
		})
	}
}
