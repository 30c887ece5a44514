package migrations_test

import (
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/migrations"
)

const (
	countFailures = "SELECT count(*) FROM events.outbox_failures"
	// failTwice records two failures of each event: in its own row, and for a named group.
	failTwice = `UPDATE events.outbox SET retry_count = 1, next_retry_at = now();
		INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count)
		SELECT id, 'billing/mail', aggregate_type, aggregate_id, false, 1 FROM events.outbox`
)

// A role from before the view can use it, and sees no more than the tables show it.
func TestFailuresViewPrivileges(t *testing.T) {
	t.Parallel()
	const beforeTheView = 26
	db := pgtest.EmptyDatabase(t)
	exec(t, db, "ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC")
	err := migrations.UpTo(t.Context(), config(t, db), beforeTheView)
	if err != nil {
		t.Fatal(err)
	}
	reader := grantee(t, db, "events.outbox_bit").Connect(t)
	role := reader.Config().User
	exec(t, db, insert, failTwice, "GRANT SELECT ON ALL TABLES IN SCHEMA events TO "+role)
	repair(t, db)

	sees := func(want int) {
		t.Helper()
		var got int
		err := reader.QueryRow(t.Context(), countFailures).Scan(&got)
		if err != nil || got != want {
			t.Errorf("the role sees %d failures, want %d: %v", got, want, err)
		}
	}
	sees(2)
	for table, visible := range map[string]int{"events.outbox": 0, "events.outbox_owed": 1} {
		exec(t, db, "ALTER TABLE "+table+" ENABLE ROW LEVEL SECURITY")
		sees(visible)
		exec(t, db, "ALTER TABLE "+table+" DISABLE ROW LEVEL SECURITY")
	}
	for _, table := range []string{"outbox", "outbox_owed", "outbox_subscriber", "outbox_mark"} {
		exec(t, db, "REVOKE SELECT ON events."+table+" FROM "+role)
		_, err := reader.Exec(t.Context(), "SELECT * FROM events.outbox_failures")
		assertOneLine(t, err, "permission denied for table "+table)
		exec(t, db, "GRANT SELECT ON events."+table+" TO "+role)
	}
}

func TestFailuresViewAfterASwap(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	exec(t, db, likeAll+swap, "ALTER SEQUENCE events.outbox_id_seq OWNED BY events.outbox.id"+dropOld, insert, failTwice)
	got := query[int](t, db, countFailures)
	if got != 2 {
		t.Errorf("%d failures in the new table, want 2", got)
	}
}
