package inspect_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/search"
	"github.com/outbox/outbox/internal/operate/states"
)

func always(inspect.Listing) bool { return true }

// Pages are full and lose nothing, wherever the matches lie and whichever step is cancelled.
func TestFill(t *testing.T) {
	t.Parallel()
	const step = inspect.LookAtMost
	rare := []int64{2, step, step + 1, 2*step + 9}
	db := pgtest.Database(t)
	db.Exec(t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, occurred_at, last_error, payload)
		SELECT kind, md5(kind)::uuid, kind, now() - age, kind,
			jsonb_build_object('version', 1, 'data', jsonb_build_object('kind', kind), 'metadata', jsonb_build_object('correlation_id', kind))
		FROM generate_series(1, $1::int) i,
			LATERAL (SELECT 'rare', interval '0' WHERE i = ANY ($2::bigint[])
				UNION ALL SELECT 'common', '1 day' WHERE i <> ALL ($2)) e (kind, age)
		ORDER BY i`, 2*step+10, rare)

	for name, c := range map[string]struct {
		scan inspect.Scan
		want []int64
	}{
		"type":           {inspect.Scan{Filter: inspect.Filter{EventType: "rare"}}, rare},
		"aggregate type": {inspect.Scan{Filter: inspect.Filter{State: states.All, AggregateType: "rare"}}, rare},
		"age":            {inspect.Scan{Filter: inspect.Filter{State: states.Pending, NewerThan: time.Hour}}, rare},
		"error":          {inspect.Scan{Filter: inspect.Filter{State: states.All, ErrorContains: "rare"}}, rare},
		"state":          {inspect.Scan{Filter: inspect.Filter{State: states.Published}}, nil},
		"data":           {inspect.Scan{Query: byData("kind=rare")}, rare},
		"correlation id": {inspect.Scan{Query: search.Query{CorrelationID: "rare"}}, rare},
	} {
		for _, page := range []states.Page{{Limit: 3}, {Limit: 9, Newest: true}} {
			want := slices.Clone(c.want)
			if page.Newest {
				slices.Reverse(want)
			}
			for _, cancels := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s, newest %t, cancelled %t", name, page.Newest, cancels), func(t *testing.T) {
					scan := c.scan
					scan.Page = page
					if got := fillAll(t, db, scan, cancels); !slices.Equal(got, want) {
						t.Errorf("found %v, want %v", got, want)
					}
				})
			}
		}
	}
}

// fillAll returns the ids of all pages. If cancels is set, it cancels each page's second step.
func fillAll(t *testing.T, db *pgtest.DB, scan inspect.Scan, cancels bool) (ids []int64) {
	t.Helper()
	for {
		ctx, cancel := context.WithCancel(t.Context())
		scan.Continue = func(inspect.Listing) bool {
			if db.Pool.Stat().AcquiredConns() > 0 {
				t.Error("a transaction stays open between two steps")
			}
			if cancels {
				cancel()
			}
			return true
		}
		l, err := scan.Fill(ctx, db.Pool)
		cancel()
		if err != nil && !(cancels && errors.Is(err, context.Canceled)) {
			t.Fatal(err)
		}
		if err == nil && l.Next != nil && len(l.Events) != scan.Page.Limit {
			t.Errorf("a page has %d events, want %d: it is not the last", len(l.Events), scan.Page.Limit)
		}
		for _, e := range l.Events {
			ids = append(ids, e.ID)
		}
		if l.Next == nil {
			return ids
		}
		scan.Page.After = l.Next
	}
}
