package roster

import (
	"context"
	"fmt"
	"net"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// countingConn counts round trips. pgx sends each request with one write.
type countingConn struct {
	net.Conn
	requests *int
}

func (c countingConn) Write(p []byte) (int, error) {
	*c.requests++
	return c.Conn.Write(p)
}

// start is the start of a release, whose number of subscribers is a multiple of some base.
type start struct {
	name            string
	multiple, types int
	standby         bool
}

// roundTrips runs the start on a new connection. Each subscriber has its own types.
func (s start) roundTrips(t *testing.T, d *pgtest.DB, group string, base int) (requests int) {
	t.Helper()
	config := d.Pool.Config().ConnConfig
	dial := config.DialFunc
	config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		return countingConn{conn, &requests}, err
	}
	conn, err := pgx.ConnectConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close(t.Context()) }()

	var names []string
	var types [][]string
	for i := range s.multiple * base {
		names = append(names, fmt.Sprint("s", i))
		types = append(types, []string{fmt.Sprint("Placed", i), fmt.Sprint("Paid", i)}[:s.types])
	}
	program := Program{Group: group, Subscribers: Subscribers(group, names, types, nil)}
	r := Registrar{Program: program, Sequence: "events.outbox_id_seq", Log: zerolog.Nop()}
	if s.standby {
		err = r.StandBy(t.Context(), conn)
	} else {
		_, err = r.Register(t.Context(), conn, map[string]int16{"shop": 1}[group])
	}
	if err != nil {
		t.Fatalf("%s: %v", s.name, err)
	}
	var backfills int
	err = d.Pool.QueryRow(t.Context(), "SELECT count(walked) FROM events.outbox_subscriber").Scan(&backfills)
	if err != nil || backfills > 0 {
		t.Errorf("%s leaves %d backfills to the fetch loop, want none without published events (%v)", s.name, backfills, err)
	}
	return requests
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
	for _, group := range []string{"shop", ""} {
		for _, events := range []int{0, 60} {
			t.Run(fmt.Sprintf("group %q, %d events", group, events), func(t *testing.T) {
				t.Parallel()
				few := pgtest.Database(t)
				many := pgtest.Database(t)
				for _, d := range []*pgtest.DB{few, many} {
					d.Exec(t, "INSERT INTO events.outbox_group (name, number) VALUES ('shop', 1)")
					d.Exec(t, "SELECT events.publish('Placed' || i, i, 'Placed' || i, '{}') FROM generate_series(0, $1::int - 1) i", events)
				}
				for _, s := range starts {
					want := s.roundTrips(t, few, group, 2)
					got := s.roundTrips(t, many, group, 20)
					if got > want {
						t.Errorf("%s took %d round trips with 20 subscribers, want the %d of two", s.name, got, want)
					}
				}
			})
		}
	}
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
		groups, err := eventsdb.New(conn).RosterGroups(ctx)
		if err != nil || len(groups) > 0 {
			t.Errorf("%v: the session then reads %v and %v, want nothing after a rollback", documents, groups, err)
		}
	}
}
