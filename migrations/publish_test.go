package migrations_test

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// TestPublishKeepsItsPlans checks that a session which has published a few events plans nothing for
// the next one.
func TestPublishKeepsItsPlans(t *testing.T) {
	t.Parallel()
	var plans int
	c := config(t, pgtest.Database(t))
	c.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) {
		if n.Message == "PLANNER STATISTICS" {
			plans++
		}
	}
	c.RuntimeParams["log_planner_stats"] = "on"
	c.RuntimeParams["client_min_messages"] = "log"
	conn, err := pgx.ConnectConfig(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())

	for _, key := range []string{"'order-42'::text", "42", "gen_random_uuid()"} {
		// PostgreSQL plans the first five calls, and another test can invalidate a plan later.
		var counts []int
		for range 30 {
			plans = 0
			_, err := conn.Exec(t.Context(), "SELECT events.publish('order', "+key+", 'Placed', $1::jsonb)", "{}")
			if err != nil {
				t.Fatal(err)
			}
			counts = append(counts, plans)
		}
		if counts[0] == 0 || !slices.Contains(counts, 0) {
			t.Errorf("plans for each call with the key %s: %v, want some at first, and then none", key, counts)
		}
	}
}

// TestPublishNeverChanges compares the rows and errors of events.publish with those of schema 25,
// where it takes its ids from events.aggregate_id.
func TestPublishNeverChanges(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	exec(t, db, `
		CREATE FUNCTION try(type TEXT, key TEXT, n INT) RETURNS TEXT
		LANGUAGE plpgsql SET enable_seqscan = off AS $$
		DECLARE
			event_id BIGINT;
		BEGIN
			event_id := events.publish(type, key, 'Placed',
				(ARRAY['{"a": null, "b": 1.10}', 'null', '[]', '"text"'])[n % 5]::jsonb, n % 50,
				NULLIF(n % 2, 0)::text, NULLIF(n % 3, 0)::text, NULLIF(n % 7, 0)::text);
			RETURN (SELECT (aggregate_type, aggregate_id, event_type, payload)::text
				FROM events.outbox WHERE id = event_id);
		EXCEPTION WHEN data_exception THEN
			RETURN SQLSTATE || SQLERRM;
		END $$;
		CREATE TABLE results AS SELECT type, key, n, try(type, key, n) AS result FROM `+aggregateKeys+`
		WHERE type = 'order' OR n <= 5`)
	down(t, db, 25)
	changed := query[[]string](t, db, `
		SELECT array_agg(format('%L, %L: %s', type, key, result)) FROM results
		WHERE result IS DISTINCT FROM try(type, key, n)`)
	if len(changed) > 0 {
		t.Errorf("%d results have changed, such as that of %s", len(changed), changed[0])
	}
}

// TestDownRestoresPatchedFunctions covers the functions that a regular expression takes back.
func TestDownRestoresPatchedFunctions(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	down(t, db, 25)
	// Released workers ignore the amount of white space.
	words := func(sql string) string { return strings.Join(strings.Fields(sql), " ") }
	for function, file := range map[string]string{
		"events.publish(text,text,text,jsonb,int,text,text,text)": "00018_erase.sql",
		"events.outbox_complete(bigint,text)":                     "00016_groups.sql",
	} {
		migration, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		body := query[string](t, db, "SELECT prosrc FROM pg_proc WHERE oid = '"+function+"'::regprocedure")
		if !strings.Contains(words(string(migration)), words("$$"+body+"$$")) {
			t.Errorf("%s differs from %s:%s", function, file, body)
		}
	}
}
