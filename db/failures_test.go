package db_test

import (
	"testing"

	"github.com/jackc/pgx/v5"
)

// checkFailuresView checks, on the table of [TestPlans], that the view reads only failed events. It
// uses the planner's default settings, as an alert does.
func checkFailuresView(t *testing.T, conn *pgx.Conn) {
	t.Helper()
	failed := value[float64](t, conn, "SELECT count(*) FROM events.outbox_failures")
	for _, query := range []string{
		"SELECT count(*) FROM events.outbox_failures WHERE retry_count >= 10 AND published_at IS NULL",
		"SELECT subscriber, max(occurred_at) FROM events.outbox_failures WHERE dead GROUP BY 1",
		"SELECT * FROM events.outbox_failures WHERE event_type = 'Placed' ORDER BY id DESC LIMIT 10",
	} {
		p := plan{root: value[[]struct{ Plan node }](t, conn, "EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) "+query)[0].Plan}
		var read float64
		p.root.walk(func(n node) {
			if n.Relation == "outbox" {
				read += (n.Rows + n.Removed) * float64(n.Loops)
			}
		})
		if read == 0 || read > failed {
			t.Errorf("%s: read %g events for %g failures\n%s", query, read, failed, p)
		}
	}
}
