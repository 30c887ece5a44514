package e2e_test

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// TestSwitchFromDebezium runs the SQL of docs/debezium.md while a transaction publishes. Debezium's
// table gets its event, and then the last one. All later events go to events.outbox.
func TestSwitchFromDebezium(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../docs/debezium.md")
	if err != nil {
		t.Fatal(err)
	}
	_, sql, _ := strings.Cut(string(page), "```sql\n")
	sql, _, _ = strings.Cut(sql, "```")
	db := pgtest.Database(t)
	if _, err := db.Pool.Exec(t.Context(), `CREATE TABLE outboxevent (n SERIAL, id UUID PRIMARY KEY, aggregatetype VARCHAR(255) NOT NULL,
		aggregateid VARCHAR(255) NOT NULL, type VARCHAR(255) NOT NULL, payload JSONB)`); err != nil {
		t.Fatal(err)
	}
	const publish = `INSERT INTO outboxevent (id, aggregatetype, aggregateid, type, payload)
		VALUES (gen_random_uuid(), 'order', '4711', $1, '{"amount": 4200}')`

	tx, err := db.Pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := tx.Exec(t.Context(), publish, "Before"); err != nil {
		t.Fatal(err)
	}
	switched := make(chan error, 1)
	go func() {
		_, err := db.Pool.Exec(t.Context(), sql)
		switched <- err
	}()
	pgtest.Eventually(t, func() error {
		var waits bool
		err := db.Pool.QueryRow(t.Context(), "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND relation = 'outboxevent'::regclass)").Scan(&waits)
		if err == nil && !waits {
			err = errors.New("it does not wait for the transaction")
		}
		return err
	})
	if err := errors.Join(tx.Commit(t.Context()), <-switched); err != nil {
		t.Fatal(err)
	}
	if _, err := db.Pool.Exec(t.Context(), publish, "After"); err != nil {
		t.Fatal(err)
	}

	for query, want := range map[string]string{
		"SELECT (aggregate_id = events.aggregate_id('order', 4711))::text FROM events.outbox":       "true",
		"SELECT type FROM outboxevent ORDER BY n":                                                   "Before LastEvent",
		"SELECT concat_ws(' ', aggregate_type, event_type, payload) FROM events.outbox ORDER BY id": `order After {"data": {"amount": 4200}, "version": 1, "metadata": {"aggregate_key": "4711"}}`,
	} {
		rows, err := db.Pool.Query(t.Context(), query)
		if err != nil {
			t.Fatal(err)
		}
		got, err := pgx.CollectRows(rows, pgx.RowTo[string])
		if err != nil || strings.Join(got, " ") != want {
			t.Errorf("%s: %q, %v, want %s", query, got, err, want)
		}
	}
}
