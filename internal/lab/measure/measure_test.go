package measure

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lab/testrig/netcut"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/migrations"
)

// server returns a Server on the shared test server, and an empty database for inspecting it.
func server(t *testing.T) (*Server, *pgtest.DB) {
	t.Helper()
	db := pgtest.EmptyDatabase(t)
	config, err := pgxpool.ParseConfig(db.URL)
	if err != nil {
		t.Fatal(err)
	}
	return NewServer(config), db
}

type workload func(context.Context, *trial) ([]Figure, error)

// figures runs a workload for a short time, and returns its figures by unit.
func figures(t *testing.T, budget time.Duration, run workload) map[string]Figure {
	t.Helper()
	s, _ := server(t)
	result, err := Workload{Name: t.Name(), run: run}.Run(t.Context(), s, budget)
	if errors.Is(err, errors.ErrUnsupported) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	all := make(map[string]Figure)
	for _, f := range result.Figures {
		all[f.Unit] = f
	}
	return all
}

// compared checks that the figure for each unit has a value, a floor (its baseline), and the
// correct ratio of the two.
func compared(t *testing.T, all map[string]Figure, units ...string) {
	t.Helper()
	for _, unit := range units {
		if f := all[unit]; f.Value <= 0 || f.Floor <= 0 || f.Ratio != f.Value/f.Floor {
			t.Errorf("%s: %+v", unit, f)
		}
	}
}

func positive(t *testing.T, all map[string]Figure, units ...string) {
	t.Helper()
	for _, unit := range units {
		if all[unit].Value <= 0 {
			t.Errorf("%s: %+v", unit, all[unit])
		}
	}
}

func TestPlan(t *testing.T) {
	t.Parallel()

	t.Run("has a name of its own, a budget and a measurement for each workload", func(t *testing.T) {
		t.Parallel()
		names := make(map[string]bool)
		for _, w := range Plan() {
			if names[w.Name] || w.Budget <= 0 || w.run == nil {
				t.Errorf("%+v", w)
			}
			names[w.Name] = true
		}
	})
	t.Run("has fewer publishers for a server with little room, or none", func(t *testing.T) {
		t.Parallel()
		for free, want := range map[int]int{200: 3, workerSessions + 16: 2, workerSessions + steadyPublishers: 1} {
			plan, err := quickPlan(free)
			if err != nil {
				t.Fatal(err)
			}
			got := 0
			for _, w := range plan {
				if strings.HasPrefix(w.Name, "Publish/") {
					got++
				}
			}
			if got != want {
				t.Errorf("with room for %d: %d workloads of publishers, want %d", free, got, want)
			}
		}
		if _, err := quickPlan(10); err == nil || !strings.Contains(err.Error(), "room for 10 more connections, and bench needs 32") {
			t.Errorf("%v", err)
		}
	})
	t.Run("says which workload failed, and cleans up", func(t *testing.T) {
		t.Parallel()
		stopped := false
		failure := errors.New("broken")
		_, err := Workload{Name: "Thing", run: func(_ context.Context, tr *trial) ([]Figure, error) {
			tr.atEnd(func() error { stopped = true; return nil })
			return nil, failure
		}}.Run(t.Context(), nil, time.Second)
		if !errors.Is(err, failure) || !strings.Contains(err.Error(), "measure Thing") || !stopped {
			t.Errorf("%v, stopped: %v", err, stopped)
		}
	})
}

func TestLatency(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	for name, l := range map[string]latency{"idle": {}, "steady": {rate: 200}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			all := figures(t, 300*time.Millisecond, l.run)
			// Any percentile can be 0, because a handler can start before the publisher's commit
			// returns.
			if f := all["samples"]; f.Value == 0 || f.Floor+all["missed"].Floor != f.Value {
				t.Errorf("worker and floor must measure the same events: %+v", all)
			}
			if all["transaction-p50-us"].Value <= 0 {
				t.Errorf("got %+v, want a latency with the transaction, which begins before the handler", all)
			}
			if all["p50-us"].Value > all["p99-us"].Value || all["p99-us"].Value > all["max-us"].Value {
				t.Errorf("percentiles do not rise: %+v", all)
			}
		})
	}
	t.Run("counts events that the server has no time for", func(t *testing.T) {
		t.Parallel()
		all := figures(t, time.Second, latency{rate: 100_000}.run)
		if all["unsent"].Value == 0 || all["max-us"].Value < 2e5 {
			t.Errorf("%+v", all)
		}
	})
}

func TestDrain(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()

	t.Run("works off the whole backlog", func(t *testing.T) {
		t.Parallel()
		all := figures(t, time.Minute, once(drain{events: 3000, aggregates: 7, bytes: 100}))
		compared(t, all, "events/s")
	})
	t.Run("a short budget shortens the backlog", func(t *testing.T) {
		t.Parallel()
		all := figures(t, time.Millisecond, drain{events: 60_000, aggregates: 100_000, bytes: 20}.run)
		compared(t, all, "events/s")
		if all["backlog"].Value != 10_000 {
			t.Errorf("%+v", all["backlog"])
		}
	})
}

// once returns a workload in which each side of the comparison drains a whole backlog once.
func once(d drain) workload {
	return func(ctx context.Context, t *trial) ([]Figure, error) {
		db, err := t.database(ctx, migrations.NotifyGated)
		if err != nil {
			return nil, err
		}
		worker, _, err := d.once(ctx, db, drainByWorker, 0)
		if err != nil {
			return nil, err
		}
		floor, _, err := d.once(ctx, db, drainBarely, 0)
		return []Figure{Compare("events/s", worker, floor)}, err
	}
}

func TestPublish(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	all := figures(t, 500*time.Millisecond, publish{sessions: 3}.run)
	compared(t, all, "commits/s", "p50-us", "p99-us")
	if all["always-commits/s"].Value <= 0 || all["ratio-always"].Value <= 0 {
		t.Errorf("%+v", all)
	}
	compared(t, figures(t, 100*time.Millisecond, publishBatch(10).run), "events/s")
}

func TestIdle(t *testing.T) {
	t.Parallel()
	// Even an idle worker runs its fallback poll once a second.
	if all := figures(t, 4*time.Second, idle); all["queries/s"].Value < 0.5 {
		t.Errorf("%+v", all)
	}
}

func TestMemoryOfLargeRows(t *testing.T) {
	t.Parallel()
	positive(t, figures(t, 0, memory{events: 3, repeated: 100_000}.run), "peak-MiB")
}

func TestRest(t *testing.T) {
	t.Parallel()
	all := figures(t, 100*time.Millisecond, rest)
	for _, unit := range []string{"transactions/s", "WAL-B/min"} {
		if f, there := all[unit]; !there || f.Value < 0 {
			t.Errorf("%s: %+v", unit, f)
		}
	}
}

func TestSilent(t *testing.T) {
	t.Parallel()
	w := Silent(func(network, target string) Proxy { return netcut.New(t, network, target) })
	positive(t, figures(t, 100*time.Millisecond, w.run), "max-us")
}

func TestSnapshot(t *testing.T) {
	t.Parallel()
	all := figures(t, 500*time.Millisecond, Snapshot(500).run)
	positive(t, all, "t1-p50-us", "t10-p99-us")
	first := all["t1-MiB"].Value
	last := all["t10-MiB"].Value
	if last <= first {
		t.Errorf("the tables went from %v MiB to %v", first, last)
	}
}

func TestAged(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	all := figures(t, time.Millisecond, history{events: 1000, rounds: 2}.run)
	positive(t, all, "upgrade-us", "first-us", "restart-us", "once-us", "status-us")
	compared(t, all, "events/s")
}

func TestCosts(t *testing.T) {
	t.Parallel()

	t.Run("compares with the table without additions", func(t *testing.T) {
		t.Parallel()
		compared(t, figures(t, time.Millisecond, costWorkloads()[0].run), "insert-log-B", "insert-cpu-us", "mark-log-B", "mark-cpu-us")
	})
	t.Run("knows every addition to the specification's table", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		rows, err := db.Pool.Query(t.Context(), `
			SELECT relname::text FROM pg_index JOIN pg_class ON oid = indexrelid WHERE indrelid = 'events.outbox'::regclass
			UNION SELECT tgname FROM pg_trigger WHERE tgrelid = 'events.outbox'::regclass AND NOT tgisinternal
			UNION SELECT conname FROM pg_constraint WHERE 'events.outbox'::regclass IN (conrelid, confrelid) AND contype IN ('c', 'f')`)
		if err != nil {
			t.Fatal(err)
		}
		names, err := pgx.CollectRows(rows, pgx.RowTo[string])
		if err != nil {
			t.Fatal(err)
		}
		want := []string{
			"outbox_pkey", "outbox_retry_nonneg", "outbox_unpublished_idx", "outbox_retry_due_idx", "outbox_aggregate_idx", "outbox_event_type_occurred_idx",
		}
		for _, a := range additions {
			want = append(want, a.name)
		}
		slices.Sort(names)
		slices.Sort(want)
		if !slices.Equal(names, want) {
			t.Errorf("the table has %v, want %v", names, want)
		}
	})
}

func TestTemporaryDatabases(t *testing.T) {
	t.Parallel()

	t.Run("are dropped when the measuring is interrupted", func(t *testing.T) {
		t.Parallel()
		s, own := server(t)
		ctx, cancel := context.WithCancel(t.Context())
		db, err := s.CreateDatabase(ctx)
		if err != nil {
			t.Fatal(err)
		}
		// This session stays open during Drop.
		conn, err := pgx.ConnectConfig(t.Context(), db.Config().ConnConfig)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close(context.Background())
		cancel()
		if err := db.Drop(); err != nil {
			t.Error(err)
		}
		var left bool
		if err := own.Pool.QueryRow(t.Context(), "SELECT EXISTS (SELECT FROM pg_database WHERE datname = $1)", db.Name).Scan(&left); err != nil || left {
			t.Errorf("database %s is left over (%v)", db.Name, err)
		}
	})
	t.Run("have none of the limits that a role may have", func(t *testing.T) {
		t.Parallel()
		own := pgtest.EmptyDatabase(t)
		role := newRole(t, own, "CREATEDB LOGIN")
		if _, err := own.Pool.Exec(t.Context(), "ALTER ROLE "+role+" SET statement_timeout = '7s'"); err != nil {
			t.Fatal(err)
		}
		config, err := pgxpool.ParseConfig(own.URL)
		if err != nil {
			t.Fatal(err)
		}
		config.ConnConfig.User = role
		s := NewServer(config)
		if err := s.CheckPrivileges(t.Context()); err != nil {
			t.Fatal(err)
		}
		db, err := s.CreateDatabase(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer func() {
			if err := db.Drop(); err != nil {
				t.Error(err)
			}
		}()
		var limit string
		if err := db.pool.QueryRow(t.Context(), "SHOW statement_timeout").Scan(&limit); err != nil || limit != "0" {
			t.Errorf("statement_timeout %s, %v", limit, err)
		}
	})
	t.Run("need the privilege to create them", func(t *testing.T) {
		t.Parallel()
		_, db := server(t)
		role := newRole(t, db, "")
		config, err := pgxpool.ParseConfig(db.URL)
		if err != nil {
			t.Fatal(err)
		}
		config.ConnConfig.RuntimeParams["role"] = role
		s := NewServer(config)
		if err := s.CheckPrivileges(t.Context()); !errors.Is(err, ErrCreateDB) {
			t.Errorf("check: %v", err)
		}
	})
}

// newRole creates a role that is dropped when the test ends.
func newRole(t *testing.T, db *pgtest.DB, attributes string) (role string) {
	t.Helper()
	role = strings.ReplaceAll(db.Name, "outbox_test", "somebody")
	if _, err := db.Pool.Exec(t.Context(), "CREATE ROLE "+role+" "+attributes); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if _, err := db.Pool.Exec(context.Background(), "DROP ROLE "+role); err != nil {
			t.Error(err)
		}
	})
	return role
}

func TestServer(t *testing.T) {
	t.Parallel()
	s, db := server(t)

	t.Run("describes itself", func(t *testing.T) {
		facts, err := s.Environment(t.Context(), "v1.2.3")
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range facts {
			if f.Value == "" {
				t.Errorf("nothing is known about %s", f.Name)
			}
		}
		if last := facts[len(facts)-1]; last != (Fact{"outbox", "v1.2.3"}) {
			t.Errorf("%+v", last)
		}
	})
	t.Run("knows how many sessions it has room for", func(t *testing.T) {
		free, err := s.freeConnections(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		var most int
		if err := db.Pool.QueryRow(t.Context(), "SELECT current_setting('max_connections')::int").Scan(&most); err != nil {
			t.Fatal(err)
		}
		if free <= 0 || free > most {
			t.Errorf("%d of %d", free, most)
		}
	})
}
