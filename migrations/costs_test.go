package migrations_test

import (
	"encoding/json"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// TestLogRecords checks that publishers and workers write no more WAL records than on the
// specification's bare table. internal/lab/measure/costs.go measures the other costs of our
// additions.
func TestLogRecords(t *testing.T) {
	t.Parallel()
	// After a checkpoint, an insert also logs its sequence. On the shared server, other tests force
	// checkpoints whenever they create or drop a database.
	server := pgtest.Cluster(t)
	ours := pgtest.DatabaseOn(t, server)
	bare := pgtest.DatabaseOn(t, server)
	exec(t, bare, "DROP SCHEMA events CASCADE", "CREATE SCHEMA events", specification)
	// records returns the number of WAL records that a statement writes on its second run. The
	// first run may start a new page.
	records := func(db *pgtest.DB, statement string) (n int) {
		for range 2 {
			var text []byte
			if err := db.Pool.QueryRow(t.Context(), "EXPLAIN (ANALYZE, WAL, FORMAT JSON) "+statement).Scan(&text); err != nil {
				t.Fatal(err)
			}
			var plans []struct {
				Plan struct {
					Records int `json:"WAL Records"`
				}
			}
			if err := json.Unmarshal(text, &plans); err != nil {
				t.Fatal(err)
			}
			n = plans[0].Plan.Records
		}
		return n
	}
	for what, statement := range map[string]string{
		"an insert": insert,
		"a mark":    "UPDATE events.outbox SET published_at = now() WHERE id = (SELECT min(id) FROM events.outbox WHERE published_at IS NULL)",
	} {
		exec(t, ours, insert, insert)
		exec(t, bare, insert, insert)
		if got, want := records(ours, statement), records(bare, statement); got != want || want == 0 {
			t.Errorf("%s writes %d records, and %d on the specification's table", what, got, want)
		}
	}
}
