package migrations_test

import (
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/testrig/pgtest"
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
