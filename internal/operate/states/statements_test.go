package states

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

type operation func(context.Context, *Roster) error

func counting(ctx context.Context, r *Roster) error {
	_, err := r.CountEvents(ctx, now, 2, ForStatus)
	return err
}

func scanning(f Filter) operation {
	return func(ctx context.Context, r *Roster) error {
		_, err := r.ScanParts(ctx, f, Page{Limit: 9}, Limit, func(Event) {})
		return err
	}
}

// An ignored error would show operators a shorter backlog than there is.
func TestEveryFailedStatementIsReported(t *testing.T) {
	t.Parallel()
	pool, faults := pgtest.Database(t).FaultyPool(t)
	t.Run("reading the roster", func(t *testing.T) {
		faults.FailEach(t, func() error {
			return WithRoster(t.Context(), pool, func(r *Roster) error { return scanning(Filter{State: All})(t.Context(), r) })
		})
	})
	for _, tc := range []struct {
		name  string
		given outbox
		run   operation
	}{
		{"counting failures in the row", "mail; 1 dead; 2 retrying", counting},
		{"counting a replay and an unstamped event", "1 published old:replayed; 2 of=order/2", counting},
		{"counting beyond the limit", "1..9", counting},
		{"scanning a backfill", "mail since=-1h; 1 published; 3000", scanning(Filter{State: Pending, Subscriber: "mail"})},
		{"scanning a replay", "1 old:replayed", scanning(Filter{State: Pending})},
		{"scanning held events", "1 old:retrying", scanning(Filter{State: Held})},
		{"scanning an aggregate's retries", "1 of=order/3 retrying", scanning(Filter{State: Retrying, AggregateID: aggregate3})},
	} {
		t.Run(tc.name, func(t *testing.T) {
			r := tc.given.load(t, pool)
			faults.FailEach(t, func() error { return tc.run(t.Context(), r) })
		})
	}
}

// Workers and the console repeat these operations all the time, so they skip the queries that
// cannot affect the result.
func TestNeedlessQueriesAreSkipped(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for _, tc := range []struct {
		rule     string
		given    outbox
		run      operation
		needless []string
	}{
		{
			"without failures, a count looks for no blockers",
			"shop/mail; 1", counting,
			[]string{eventsdb.FirstInRetry, eventsdb.FirstOwedIn, eventsdb.CountRowsInRetry, eventsdb.CountDeadRowsBySubscriber},
		},
		{"an idle count derives no states", "shop/mail; 1 published shop/mail:marked", counting, []string{eventsdb.CountDeliveries}},
		{
			"without replays, a count follows no aggregate",
			"shop/mail; 1 shop/mail:retrying", counting,
			[]string{eventsdb.Followers},
		},
		{"without subscribers, a scan searches no marks", "1", scanning(Filter{State: Pending}), []string{eventsdb.CommonMarks}},
		{
			"without retries, a scan reads no rows",
			"shop/mail; 1", scanning(Filter{State: Retrying}),
			[]string{eventsdb.LookOldest},
		},
		{"a list of all events searches no owed rows", "1", scanning(Filter{State: All}), []string{eventsdb.MatchOwed}},
		{"without owed rows, nothing is held", "shop/mail; 1", scanning(Filter{State: Held}), []string{eventsdb.Followers}},
		{
			"owed retries need no full state",
			"shop/mail; 1 shop/mail:retrying", scanning(Filter{State: Retrying}),
			[]string{eventsdb.EventsByID},
		},
		{
			"owed dead letters need no full state",
			"shop/mail; 1 shop/mail:dead", scanning(Filter{State: Dead}),
			[]string{eventsdb.EventsByID},
		},
	} {
		t.Run(tc.rule, func(t *testing.T) {
			tx := tc.given.insert(t, db.Pool)
			watched := pgsession.QueryFunc(func(ctx context.Context, sql string, args []any) (pgx.Rows, error) {
				if slices.Contains(tc.needless, sql) {
					name, _, _ := strings.Cut(sql, "\n")
					t.Errorf("the query %q has run, want it to be skipped", name)
				}
				return tx.Query(ctx, sql, args...)
			})
			r, err := ReadRoster(t.Context(), eventsdb.New(watched))
			noError(t, "read the roster", err)
			noError(t, "run the operation", tc.run(t.Context(), r))
		})
	}
}
