package db_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/auditdb"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// These are the first ids of two ranges of 20 events, which [subscribe] gives owed rows.
const (
	adopted   = dead + 200
	unclaimed = settled + 1_000
)

// stopped is the first id of 2,000 events that an operator has discarded, in 100 actions.
const stopped = 5_001

// subscribe registers the subscribers of [owe] in a named group, and fills the other tables. They
// have marked all published events. The events from 9,001 to 9,050 are the newest by occurred_at.
//
// The retry columns stay as [fill] has written them, so that one table serves the queries of the
// mirror and those of a row reader. Some dead letters are adopted, and some events are unclaimed.
func subscribe(t *testing.T, conn *pgx.Conn) {
	t.Helper()
	exec(t, conn, audit.SQL(),
		"ALTER TABLE events.outbox_subscriber DISABLE TRIGGER outbox_hand_over_columns",
		fmt.Sprintf(`INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, next_retry_at)
		SELECT id, CASE WHEN id < %[1]d THEN 'own-poller' ELSE '' END, aggregate_type, aggregate_id, false, 10, 'infinity'
		FROM events.outbox WHERE id BETWEEN %[2]d AND %[2]d + 19 OR id BETWEEN %[1]d AND %[1]d + 19`, unclaimed, adopted),
		`INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, next_retry_at)
		SELECT id, '', aggregate_type, aggregate_id, false, 'infinity' FROM events.outbox WHERE id <= 2000`,
		`INSERT INTO audit.events SELECT * FROM events.outbox WHERE published_at IS NOT NULL`,
		fmt.Sprintf(`INSERT INTO events.outbox_subscriber (name, group_name, types, patterns, since, withheld)
		SELECT s, 'shop', '{*}', '{%%}', '-infinity', '{[%d,%d)}' FROM unnest(ARRAY['crm', 'mail']) s`, dead, settled),
		fmt.Sprintf(`INSERT INTO events.outbox_mark
		SELECT name, i, ~0::bit(1024) FROM events.outbox_subscriber, generate_series(0, %d) i`, live>>10-1),
		`INSERT INTO events.outbox_attempt SELECT outbox_id, subscriber, now(), 1, 'failed' FROM events.outbox_owed WHERE subscriber = 'mail'`,
		`INSERT INTO events.outbox_receipt (outbox_id, subscriber) SELECT i, 'mail' FROM generate_series(9001, 9050) i`,
		`INSERT INTO events.outbox_period VALUES ('mail', 1, 'shop', now(), '{}', '{*}', '{(,)}', '-infinity')`,
		fmt.Sprintf(`INSERT INTO events.outbox_action (id, verb, operator, about, outbox_ids, subscribers, replayed_since)
		VALUES ('%s', 'retry', '', '', ARRAY(SELECT generate_series(1, 50)), array_fill('mail'::text, '{50}'), NULL),
		       (gen_random_uuid(), 'replay', '', 'mail', '{}', '{}', now())`, uuid.Max),
		fmt.Sprintf(`INSERT INTO events.outbox_stopped SELECT i, s, 'discarded', md5((i / 20)::text)::uuid
		FROM generate_series(%[1]d, %[1]d + 1999) i, unnest(ARRAY['', 'mail']) s`, stopped),
		"UPDATE events.outbox SET occurred_at = now() + interval '1 day' WHERE id BETWEEN 9001 AND 9050")
}

// checkActionPlans explains the queries of operators' actions, deploys and background jobs. It runs
// with the statistics of empty tables, then with more delivered events, and then with fresh
// statistics. Each run has its own database, because the writes leave dead rows.
func checkActionPlans(t *testing.T, s *planChecker) {
	for _, stage := range []struct {
		published int
		analyzed  bool
	}{{10_000, false}, {40_000, false}, {40_000, true}} {
		d := pgtest.Database(t)
		conn := d.Connect(t)
		exec(t, conn, "ALTER TABLE events.outbox SET (autovacuum_enabled = off)", "ALTER TABLE events.outbox_owed SET (autovacuum_enabled = off)",
			"ANALYZE events.outbox, events.outbox_owed")
		publish(t, conn, 1, stage.published)
		fill(t, conn, 0)
		owe(t, conn)
		subscribe(t, conn)
		if stage.analyzed {
			exec(t, conn, "VACUUM ANALYZE")
		}
		checkActions(t, s, d)
	}
}

// checkActions explains each query once, with the planner settings of its caller.
func checkActions(t *testing.T, s *planChecker, d *pgtest.DB) {
	pool := poolSession(t, d, "force_custom_plan")
	tuned := poolSession(t, d, "force_custom_plan")
	tuned.tune = func(ctx context.Context, q *eventsdb.Queries) error { return q.TuneLookups(ctx) }

	const few = 20
	all := []string{"%"}
	mail := []string{"mail"}
	mailEach := slices.Repeat(mail, few)
	orders := slices.Repeat([]string{"order"}, few)
	ones := slices.Repeat([]int32{1}, few)
	epoch := pgtype.Timestamptz{Time: time.Unix(0, 0), Valid: true}
	sinces := []pgtype.Timestamptz{epoch}
	recently := pgtype.Timestamptz{Time: time.Now().Add(12 * time.Hour), Valid: true}
	backlog := fmt.Sprintf("{[%d,%d]}", pending, end)
	everything := fmt.Sprintf("{[1,%d]}", settled)

	onPool := []planCase{
		{"LockParts", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return q.LockParts(ctx, eventsdb.LockPartsParams{Ids: ids(1, few), Subscribers: mail})
		}, []string{"outbox_owed_pkey"}, 150},
		{"RedriveBatch", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return q.RedriveBatch(ctx, ids(dead, few))
		}, []string{"outbox_pkey"}, 90},
		{"DiscardBatch", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return q.DiscardBatch(ctx, ids(dead+50, few))
		}, []string{"outbox_pkey"}, 70},
		{"ReceiversOf", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.ReceiversOf(ctx, eventsdb.ReceiversOfParams{Ids: ids(9_000, few)}))
		}, []string{"outbox_pkey", "outbox_owed_pkey", "outbox_mark_pkey", "all of outbox_subscriber"}, 450},
		{"ResendBatch", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.ResendBatch(ctx, eventsdb.ResendBatchParams{Ids: ids(9_000, few), Subscribers: mailEach}))
		}, []string{"outbox_pkey", "outbox_receipt_pkey", "all of outbox_subscriber", "all of outbox_receipt"}, 150},
		{"ActionProgress", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.ActionProgress(ctx, eventsdb.ActionProgressParams{
				ID: uuid.Max, BeganAt: epoch,
			}))
		}, []string{"outbox_pkey", "outbox_owed_pkey", "outbox_attempt_pkey", "all of outbox_action", "all of outbox_subscriber", "all of outbox_subscription"}, 2000},
		{"EndPollersAttempts", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.EndPollersAttempts(ctx, eventsdb.EndPollersAttemptsParams{AfterID: dead - few/2, PageSize: few}))
		}, []string{"outbox_unpublished_idx", "outbox_pkey"}, 400},
		{"PassDeadLetters", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return q.PassDeadLetters(ctx, eventsdb.PassDeadLettersParams{Subscriber: "mail", Ids: ids(dead+100, few), Before: epoch})
		}, []string{"outbox_pkey", "all of outbox_subscriber", "all of outbox_period", "all of outbox_meta"}, 150},
		{"ReleaseWithheld", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.ReleaseWithheld(ctx, ids(dead+150, few)))
		}, []string{"outbox_pkey", "all of outbox_subscriber"}, 70},
		{"PassDeadLetters, adopted", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return q.PassDeadLetters(ctx, eventsdb.PassDeadLettersParams{Subscriber: "crm", Ids: ids(adopted, few), Before: epoch})
		}, []string{"outbox_pkey", "outbox_owed_pkey", "outbox_mark_pkey", "all of outbox_subscriber", "all of outbox_period"}, 350},
		{"EndAdopted", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.EndAdopted(ctx, ids(adopted, few)))
		}, []string{"outbox_pkey", "outbox_owed_pkey", "all of outbox_subscriber"}, 200},
		{"ForgetSubscriber", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return q.ForgetSubscriber(ctx, ownPoller)
		}, []string{"outbox_pkey", "outbox_owed_due_idx", "all of outbox_subscriber", "all of outbox_receipt", "all of outbox_stopped"}, 150},
		{"MirrorUnclaimed", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return q.MirrorUnclaimed(ctx, eventsdb.MirrorUnclaimedParams{FromID: unclaimed, ToID: unclaimed + few - 1, EventTypes: []string{"Placed"}})
		}, []string{"outbox_pkey", "outbox_owed_pkey", "all of outbox_subscriber"}, 450},
		{"ReplayFrom", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return q.ReplayFrom(ctx, eventsdb.ReplayFromParams{
				Subscriber: "mail", AggregateTypes: orders, AggregateIds: uuids(few), FromIds: ids(9_000, few),
			})
		}, []string{"outbox_aggregate_idx", "outbox_owed_pkey", "outbox_mark_pkey", "all of outbox_subscriber", "outbox_owed_due_idx", "outbox_stopped_pkey"}, 300},
		{"ForgetReplayedReceipts", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return q.ForgetReplayedReceipts(ctx, eventsdb.ForgetReplayedReceiptsParams{
				Subscriber: "mail", AggregateTypes: orders, AggregateIds: uuids(few), FromIds: ids(9_000, few),
			})
		}, []string{"outbox_pkey", "outbox_owed_pkey", "outbox_mark_pkey", "all of outbox_subscriber", "all of outbox_receipt", "outbox_receipt_pkey", "outbox_owed_due_idx", "outbox_stopped_pkey"}, 800},
		{"StopsOf", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.StopsOf(ctx, ids(stopped, few)))
		}, []string{"outbox_stopped_pkey"}, 150},
		{"ReceiptsAmong", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.ReceiptsAmong(ctx, ids(9_001, few)))
		}, []string{"outbox_receipt_pkey", "all of outbox_receipt"}, 50},
		{"StoppedBy", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.StoppedBy(ctx, uuid.Max))
		}, []string{"outbox_stopped_action_idx"}, 20},
		{"ClaimOwed", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.ClaimOwed(ctx, eventsdb.ClaimOwedParams{Wanting: mail, WantedTypes: all, Ids: ids(1, few)}))
		}, []string{"outbox_pkey", "outbox_owed_pkey"}, 200},
		{"OweMoved", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return q.OweMoved(ctx, eventsdb.OweMovedParams{Subscriber: "new", Ids: ids(1, few), Givers: mailEach, Requests: uuids(few)})
		}, []string{"outbox_pkey", "outbox_owed_pkey"}, 220},
		{"MarkEvents", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return q.MarkEvents(ctx, eventsdb.MarkEventsParams{Subscriber: "mail", Ids: ids(1, few), Finished: ids(1, few)})
		}, []string{"outbox_owed_pkey", "outbox_receipt_pkey", "all of outbox_receipt"}, 70},
		{"SkippedEvents", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.SkippedEvents(ctx, eventsdb.SkippedEventsParams{Subscriber: "mail", Number: 1, PageSize: few, Awaited: all, Wanted: all}))
		}, []string{"outbox_pkey", "outbox_owed_pkey", "all of outbox_period"}, 200},
		{"AssignFailures", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return q.AssignFailures(ctx, eventsdb.AssignFailuresParams{Ids: ids(waiting+100, few), WantedTypes: all, Wanting: mail})
		}, []string{"outbox_pkey", "outbox_mark_pkey"}, 350},
		{"FollowTypes", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return q.FollowTypes(ctx, eventsdb.FollowTypesParams{Subscriber: "mail", Ids: ids(1, few), Patterns: []string{"Other"}})
		}, []string{"outbox_pkey", "outbox_owed_pkey"}, 200},
		// Only a repair runs ClearMarks. It looks for a block, which no index begins with.
		{"ClearMarks", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.ClearMarks(ctx, ids(9_000, few)))
		}, []string{"outbox_pkey", "outbox_owed_pkey", "outbox_mark_pkey", "all of outbox_mark"}, 300},
		{"LockedEvents", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.LockedEvents(ctx, eventsdb.LockedEventsParams{Ids: ids(1, few), Subscribers: mailEach}))
		}, []string{"outbox_pkey", "outbox_owed_pkey"}, 600},
		{"LockedMarks", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.LockedMarks(ctx, eventsdb.LockedMarksParams{Subscribers: mailEach, Blocks: ids(0, few)}))
		}, []string{"outbox_mark_pkey"}, 250},
		{"RecordAttempts", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return q.RecordAttempts(ctx, eventsdb.RecordAttemptsParams{Ids: ids(1, few), Subscribers: mailEach})
		}, []string{"outbox_pkey"}, 90},
		{"ScanUnmarked, all events", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.ScanUnmarked(ctx, eventsdb.ScanUnmarkedParams{
				Names: mail, Sinces: sinces, Wanted: []string{backlog}, Ids: backlog, Most: 2000,
			}))
		}, []string{"outbox_pkey", "outbox_mark_pkey"}, 300},
		{"ScanUnmarked, unpublished events", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.ScanUnmarked(ctx, eventsdb.ScanUnmarkedParams{
				Names: mail, Sinces: sinces, Wanted: []string{everything}, Ids: everything, Most: 3000, OnlyUnpublished: true,
			}))
		}, []string{"outbox_pkey", "outbox_mark_pkey", "outbox_dead_idx"}, 300},
		{"NextToStamp", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.NextToStamp(ctx, eventsdb.NextToStampParams{GroupName: "shop", PageSize: few}))
		}, []string{"outbox_unpublished_idx", "outbox_mark_pkey", "all of outbox_subscriber", "all of outbox_group"}, 30},
		{"FinishedBlocks", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.FinishedBlocks(ctx, eventsdb.FinishedBlocksParams{PageSize: few, MostBlocks: 100}))
		}, []string{"outbox_pkey", "outbox_owed_pkey", "outbox_mark_pkey", "all of outbox_subscriber"}, 150},
		{"Record", func(ctx context.Context, _ *eventsdb.Queries, _ int) error {
			return ignored(auditdb.New(pool).Record(ctx, ids(1, few)))
		}, []string{"outbox_pkey"}, 70},
		{"Recorded", func(ctx context.Context, _ *eventsdb.Queries, _ int) error {
			return ignored(auditdb.New(pool).Recorded(ctx, ids(1, few)))
		}, []string{"outbox_pkey", "events_pkey"}, 200},
	}
	afterTuneLookups := []planCase{
		{"CountUnmarked, unpublished events", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.CountUnmarked(ctx, eventsdb.CountUnmarkedParams{
				Subscribers: mail, Sinces: sinces, Ids: everything, SkipDead: true, Unpublished: true,
			}))
		}, []string{"outbox_unpublished_idx", "outbox_dead_idx", "outbox_pkey", "outbox_mark_pkey"}, 150},
		{"CountUnmarked, all events", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.CountUnmarked(ctx, eventsdb.CountUnmarkedParams{Subscribers: mail, Sinces: sinces, Ids: "{[9000,10000]}"}))
		}, []string{"outbox_pkey", "outbox_mark_pkey"}, 200},
		{"Neighbours", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.Neighbours(ctx, eventsdb.NeighboursParams{ID: pending, Before: 10, After: 10}))
		}, []string{"outbox_pkey", "outbox_aggregate_idx"}, 50},
		{"HasAggregate", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.HasAggregate(ctx, eventsdb.HasAggregateParams{AggregateType: "order", AggregateID: uuid.Max}))
		}, []string{"outbox_aggregate_idx"}, 10},
		{"AggregateKeys", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.AggregateKeys(ctx, ids(1, few)))
		}, []string{"outbox_pkey"}, 70},
		{"CountAttempts", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.CountAttempts(ctx, ids(1, few)))
		}, []string{"outbox_attempt_pkey"}, 70},
		{"FirstSince", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.FirstSince(ctx, eventsdb.FirstSinceParams{Subscriber: "mail", Since: recently}))
		}, []string{"outbox_event_type_occurred_idx", "outbox_owed_pkey", "outbox_mark_pkey", "outbox_subscriber_pkey", "outbox_owed_due_idx", "outbox_stopped_pkey"}, 400},
		{"WithinReplay", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.WithinReplay(ctx, eventsdb.WithinReplayParams{Ids: ids(1, few), Since: recently}))
		}, []string{"outbox_pkey", "outbox_aggregate_idx"}, 200},
		{"ExpandPast", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return q.ExpandPast(ctx, eventsdb.ExpandPastParams{Ids: ids(1_001, few), Subscribers: mailEach})
		}, []string{"outbox_pkey", "outbox_owed_pkey", "outbox_owed_aggregate_idx", "outbox_aggregate_idx", "outbox_subscriber_pkey", "outbox_stopped_pkey", "outbox_mark_pkey"}, 5000},
		{"DeleteRequested", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return q.DeleteRequested(ctx, eventsdb.DeleteRequestedParams{Ids: ids(1, few), Subscribers: mailEach})
		}, []string{"outbox_owed_pkey", "outbox_aggregate_idx", "outbox_mark_pkey", "outbox_subscriber_pkey"}, 550},
		{"MarksInBlocks", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.MarksInBlocks(ctx, ids(0, 5)))
		}, []string{"outbox_mark_pkey", "outbox_subscriber_pkey"}, 50},
		{"SkippedAmong", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.SkippedAmong(ctx, ids(1, few)))
		}, []string{"outbox_pkey", "all of outbox_period"}, 70},
		{"StoppedToCome", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.StoppedToCome(ctx, eventsdb.StoppedToComeParams{Subscribers: mail, Ids: ids(1, few)}))
		}, []string{"outbox_pkey", "outbox_owed_pkey", "outbox_mark_pkey", "outbox_subscriber_pkey", "outbox_stopped_pkey"}, 350},
		{"NextStopped", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.NextStopped(ctx, eventsdb.NextStoppedParams{Subscribers: mail, Patterns: all, PageSize: few}))
		}, []string{"outbox_stopped_pkey", "outbox_pkey"}, 130},
		{"EverSubscribed", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.EverSubscribed(ctx, ids(1, few)))
		}, []string{"outbox_pkey", "outbox_subscription_pkey"}, 70},
		{"MakeDead", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return q.MakeDead(ctx, eventsdb.MakeDeadParams{Ids: ids(settled+3_000, few), Subscribers: mailEach, Requests: uuids(few)})
		}, []string{"outbox_pkey", "outbox_subscriber_pkey", "outbox_period_pkey"}, 100},
	}
	onOwner := []planCase{
		{"AnyNew", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.AnyNew(ctx, end))
		}, []string{"outbox_pkey"}, 10},
		{"RecallOwed", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return q.RecallOwed(ctx, eventsdb.RecallOwedParams{Subscriber: "mail", Ids: ids(1, few), RetryCounts: ones})
		}, []string{"outbox_owed_pkey", "outbox_pkey"}, 400},
		{"HurryOwed", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
			return ignored(q.HurryOwed(ctx, eventsdb.HurryOwedParams{Subscriber: "mail", PageSize: few}))
		}, []string{"outbox_owed_due_idx", "outbox_owed_pkey", "outbox_pkey"}, 350 + 4*few}, // it locks each event
	}

	s.check(t, pool, "pool", onPool...)
	s.check(t, tuned, "operator, tuned", afterTuneLookups...)
	s.check(t, ownerSession(t, d), "owner", onOwner...)
	checkMirrorCost(t, d)

	exec(t, pool.conn, pollerRuns)
	s.check(t, tuned, "operator, tuned, beside a row reader", planCase{"PassEvents", func(ctx context.Context, q *eventsdb.Queries, _ int) error {
		return q.PassEvents(ctx, ids(waiting+150, few))
	}, []string{"outbox_pkey"}, 400})
}

// checkMirrorCost counts the pages that one failure costs, because EXPLAIN does not show the plans
// inside a trigger. The session is new, so the counters hold nothing else.
func checkMirrorCost(t *testing.T, d *pgtest.DB) {
	t.Helper()
	conn := d.Connect(t)
	exec(t, conn, "BEGIN", owes("mail", settled+2_000, retry))
	pages := value[map[string]int](t, conn, `SELECT json_object_agg(relname, pg_stat_get_xact_blocks_fetched(oid))
		FROM pg_class WHERE relnamespace = 'events'::regnamespace`)
	wantColumns(t, conn, settled+2_000, "retry 2 (old)")
	exec(t, conn, "ROLLBACK")
	for relation, n := range pages {
		if n > 50 {
			t.Errorf("one failure and its mirror read %d pages of %s, want at most 50", n, relation)
		}
	}
}
