package settle

import (
	"fmt"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/testrig/pgtest"
	"github.com/outbox/outbox/poller/internal/queue"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// largeBatch inserts just enough events for a batch to be split, all in one aggregate. It returns a
// successful outcome for each.
func largeBatch(t *testing.T, db *pgtest.DB) []queue.Outcome {
	t.Helper()
	rows, _ := db.Pool.Query(t.Context(), `
		INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT 'order', $2, 'Placed', '{}' FROM generate_series(1, $1)
		RETURNING id, aggregate_id, occurred_at, pg_postmaster_start_time()`, minSplitBatch, uuid.New())
	batch, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (queue.Outcome, error) {
		r := &queue.Row{Origin: &queue.Origin{}}
		return queue.Outcome{Row: r, Result: queue.Delivered}, row.Scan(&r.ID, &r.Aggregate.ID, &r.OccurredAt, &r.Origin.ServerStart)
	})
	if err != nil {
		t.Fatal(err)
	}
	return batch
}

func TestMarkInHalves(t *testing.T) {
	t.Parallel()
	const onMark = `CREATE FUNCTION hinder() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN %s; RETURN NEW; END$$;
		CREATE TRIGGER hinder BEFORE UPDATE ON events.outbox FOR EACH ROW WHEN (OLD.id = %d) EXECUTE FUNCTION hinder()`
	const half = minSplitBatch / 2
	for name, c := range map[string]struct {
		prepare      string
		all, fails   bool
		marked       int
		transactions int
	}{
		"both halves":                     {"SELECT", true, false, minSplitBatch, 2},
		"the first half is slow":          {fmt.Sprintf(onMark, "PERFORM pg_sleep(0.5)", 1), true, false, minSplitBatch, 2},
		"the first half fails":            {fmt.Sprintf(onMark, "RAISE 'no'", half), false, true, 0, 0},
		"the second half fails":           {fmt.Sprintf(onMark, "RAISE 'no'", minSplitBatch), false, true, half, 1},
		"the first half has a reused id":  {"UPDATE events.outbox SET occurred_at = 'epoch' WHERE id = 1", false, false, half - 1, 1},
		"the second half has a reused id": {fmt.Sprint("UPDATE events.outbox SET occurred_at = 'epoch' WHERE id = ", minSplitBatch), false, false, minSplitBatch - 1, 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			batch := largeBatch(t, db)
			db.Exec(t, "INSERT INTO events.outbox_subscriber (name) VALUES ('only'); UPDATE events.outbox_subscriber SET registration = 0")
			db.Exec(t, c.prepare)
			all, err := NewStore(Target{Pool: db.Pool, Subscribers: []string{"only"}}, nil).markPublished(t.Context(), batch)
			if all != c.all || (err != nil) != c.fails {
				t.Errorf("all marked: %t, error: %v", all, err)
			}
			var marked, transactions int
			err = db.Pool.QueryRow(t.Context(), "SELECT count(*), count(DISTINCT xmin::text) FROM events.outbox WHERE published_at IS NOT NULL").Scan(&marked, &transactions)
			if err != nil || marked != c.marked || transactions != c.transactions {
				t.Errorf("%d events were marked in %d transactions, want %d in %d (error: %v)", marked, transactions, c.marked, c.transactions, err)
			}
		})
	}
}
