package e2e_test

import (
	"context"
	"net/url"
	"strings"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// failInPart inserts n partly delivered events, as a worker of schema 10 leaves them. state is the
// SQL for retry_count and next_retry_at. deliveries is a VALUES list of (subscriber, permanently
// failed) pairs.
func failInPart(t *testing.T, db *pgtest.DB, n int, state, deliveries string) {
	t.Helper()
	_, err := db.Pool.Exec(t.Context(), `WITH failed AS (
		INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, retry_count, next_retry_at)
		SELECT 'order', gen_random_uuid(), 'Placed', '{}', `+state+` FROM generate_series(1, $1) RETURNING id)
		INSERT INTO events.outbox_delivery SELECT * FROM failed, (VALUES `+deliveries+`) d`, n)
	if err != nil {
		t.Fatal(err)
	}
}

const (
	inRetry = "3, now() + interval '1 hour'"
	givenUp = "10, 'infinity'"
	// undeliveredSQL summarises retries and dead letters by subscriber. "*" stands for the event's
	// own row.
	undeliveredSQL = `SELECT COALESCE(string_agg(DISTINCT concat(subscriber, CASE WHEN isfinite(next_retry_at) THEN ' retries ' ELSE ' dead ' END, retry_count), ', '), '')
		FROM (SELECT subscriber, next_retry_at, retry_count FROM events.outbox_owed JOIN events.outbox_subscriber ON name = subscriber
		      UNION ALL SELECT '*', next_retry_at, retry_count FROM events.outbox WHERE published_at IS NULL) l`
)

func subscribeByName(names ...string) func(*outbox.Worker) {
	return func(w *outbox.Worker) {
		for _, name := range names {
			w.Subscribe("Placed", name, outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return nil }))
		}
	}
}

func assertUndelivered(t *testing.T, db *pgtest.DB, want string) {
	t.Helper()
	var got string
	if err := db.Pool.QueryRow(t.Context(), undeliveredSQL).Scan(&got); err != nil || got != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

// TestDeliveriesOfSchema10 covers the rare cases. TestReleases covers the common ones.
func TestDeliveriesOfSchema10(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		events                               int
		state, deliveries, subscribers, want string
	}{
		"more than a page":                     {1001, inRetry, "('a', false), ('b', true)", "a b c", "b dead 10, c retries 3"},
		"attempts are used up":                 {1, givenUp, "('a', false)", "a b", "b dead 10"},
		"retried by an operator":               {1, "10, now() + interval '1 hour'", "('a', false), ('b', true)", "a b", "b retries 10"},
		"a lone subscriber's dead letter":      {1, givenUp, "('a', true)", "a", "* dead 10"},
		"the remaining subscriber has it":      {1, inRetry, "('a', false), ('b', true)", "a", "b dead 10"},
		"the remaining subscriber gave up":     {1, inRetry, "('a', true)", "a", "a dead 10"},
		"the remaining subscriber lacks it":    {1, inRetry, "('b', false)", "a", "* retries 3"},
		"dead for a subscriber that is absent": {1, givenUp, "('a', false)", "a", "* dead 10"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			failInPart(t, db, c.events, c.state, c.deliveries)
			startWorker(t, outbox.Config{DatabaseURL: db.URL, Single: true, Group: unnamed}, subscribeByName(strings.Fields(c.subscribers)...))
			assertUndelivered(t, db, c.want)
		})
	}
}

func TestWorkerOfSchema10StillRuns(t *testing.T) {
	t.Parallel()
	for _, single := range []bool{false, true} {
		db := pgtest.Database(t)
		old := db.Connect(t)
		if _, err := old.Exec(t.Context(), "SET application_name = '"+pgnames.OwnerApplication+"'"); err != nil {
			t.Fatal(err)
		}
		lock := func(function string) (done bool) {
			t.Helper()
			if err := old.QueryRow(t.Context(), "SELECT "+function+"($1, 'events.outbox'::regclass::oid::int)", pgnames.OwnerLock).Scan(&done); err != nil {
				t.Fatal(err)
			}
			return done
		}
		lock("pg_try_advisory_lock")
		if startWorker(t, outbox.Config{DatabaseURL: db.URL, Single: single, Group: unnamed}, subscribeByName("a", "b")).Health().Owner {
			t.Fatal("two workers own the outbox")
		}
		if workers, err := status.FindWorkers(t.Context(), db.Pool); err != nil || len(workers.Owners) != 1 {
			t.Errorf("operators see %+v, %v", workers, err)
		}
		failInPart(t, db, 1, inRetry, "('a', false)")
		lock("pg_advisory_unlock")
		eventually(t, db.Pool, 0, "published_at IS NULL")
		assertUndelivered(t, db, "b retries 3")
		if lock("pg_try_advisory_lock") {
			t.Error("a standby of schema 10 can take over")
		}
	}
}

func TestDeliveriesThatTheRoleMayNotRead(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	role := db.Name + "_worker"
	run := func(statements string) {
		if _, err := db.Pool.Exec(context.Background(), strings.ReplaceAll(statements, "WORKER", role)); err != nil {
			t.Fatal(err)
		}
	}
	run(`CREATE ROLE WORKER LOGIN PASSWORD 'worker'; GRANT USAGE ON SCHEMA events TO WORKER; GRANT ALL ON events.outbox_id_seq TO WORKER;
		GRANT EXECUTE ON FUNCTION events.outbox_move_due TO WORKER;
		GRANT ALL ON ALL TABLES IN SCHEMA events TO WORKER; REVOKE ALL ON events.outbox_delivery FROM WORKER`)
	t.Cleanup(func() { run("DROP OWNED BY WORKER; DROP ROLE WORKER") })
	address, err := url.Parse(db.URL)
	if err != nil {
		t.Fatal(err)
	}
	address.User = url.UserPassword(role, "worker")
	for events := range 2 {
		failInPart(t, db, events, givenUp, "('a', false)")
		w := startWorker(t, outbox.Config{DatabaseURL: address.String(), Single: true, Group: unnamed}, subscribeByName("a", "b"))
		if err := w.stop(); err != nil {
			t.Fatal(err)
		}
		if n := strings.Count(w.log.String(), "GRANT SELECT ON events.outbox_delivery"); n != events {
			t.Errorf("%d warnings for %d events", n, events)
		}
	}
}
