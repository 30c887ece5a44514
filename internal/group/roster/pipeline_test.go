package roster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// start is the start of a release, whose number of subscribers is a multiple of some base.
type start struct {
	name            string
	multiple, types int
	standby         bool
}

// roundTrips runs the start without prepared statements, as on a new connection. Each subscriber
// has its own types.
func (s start) roundTrips(f *fixture, base int) int {
	f.Helper()
	f.must(f.conn.DeallocateAll(f.Context()))
	var release string
	for i := range s.multiple * base {
		types := []string{fmt.Sprint("Placed", i), fmt.Sprint("Paid", i)}
		release += fmt.Sprintf(" s%d=%s", i, strings.Join(types[:s.types], ","))
	}
	if s.standby {
		f.standBy(release)
	} else {
		f.deploy(release)
	}
	roundTrips := f.wire.roundTrips
	if backfills := f.query("SELECT name FROM events.outbox_subscriber WHERE walked IS NOT NULL"); backfills != "" {
		f.Errorf("%s leaves the backfills of %s to the fetch loop, want none without published events", s.name, backfills)
	}
	return roundTrips
}

func TestRoundTripsDoNotGrowWithSubscribers(t *testing.T) {
	t.Parallel()
	starts := []start{
		{name: "the first start", multiple: 1, types: 1},
		{name: "a restart", multiple: 1, types: 1},
		{name: "a standby with more types and subscribers", multiple: 2, types: 2, standby: true},
		{name: "its takeover", multiple: 2, types: 2},
		{name: "a rollback", multiple: 1, types: 1},
		{name: "a deploy without a standby", multiple: 3, types: 2},
	}
	measure := func(f *fixture, events, base int) (roundTrips []int) {
		f.empty()
		f.exec("SELECT events.publish('Placed' || i, i, 'Placed' || i, '{}') FROM generate_series(0, $1::int - 1) i", events)
		for _, s := range starts {
			roundTrips = append(roundTrips, s.roundTrips(f, base))
		}
		return roundTrips
	}
	var stories []story
	for _, events := range []int{0, 60} {
		stories = append(stories, story{fmt.Sprintf("%d events", events), named, func(f *fixture) {
			want := measure(f, events, 2)
			for i, got := range measure(f, events, 20) {
				if got > want[i] {
					f.Errorf("%s took %d round trips with 20 subscribers, want the %d of two", starts[i].name, got, want[i])
				}
			}
		}})
	}
	playStories(t, stories)
}

// The session holds the group's lock, so it must survive a statement that the server rejects.
func TestFailedPipelineKeepsItsSession(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	conn := pgtest.Database(t).Connect(t)
	for _, documents := range [][]string{{"x", "{}", "{}"}, {"{}", "x", "{}"}, {"{}", "{}", "x"}} {
		err := withRosterLock(ctx, conn, func(tx pgx.Tx, _ *eventsdb.Queries) error {
			return pipelined(ctx, tx, documents, func(q *eventsdb.Queries, links string) error {
				if err := q.AddGroup(ctx, "shop"); err != nil {
					return err
				}
				return q.SaveLineage(ctx, eventsdb.SaveLineageParams{Links: []byte(links)})
			})
		})
		if errtext.SQLState(err) != "22P02" {
			t.Errorf("%v: got %v, want the server's error about the invalid JSON", documents, err)
		}
		groups, err := eventsdb.New(conn).RosterGroups(ctx, named)
		if err != nil || len(groups) > 0 {
			t.Errorf("%v: the session then reads %v and %v, want nothing after a rollback", documents, groups, err)
		}
	}
}
