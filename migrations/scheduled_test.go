package migrations_test

import (
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/migrations"
)

const schedule = "SELECT events.schedule('remind/7', now(), 'order', 7, 'Overdue')"

func TestDownKeepsScheduledEvents(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	down(t, db, 17)
	exec(t, db, schedule)
	_, err := migrations.Down(t.Context(), config(t, db))
	assertOneLine(t, err, "would lose the scheduled events", "outbox scheduled list")
	if err := migrations.DownAll(t.Context(), config(t, db)); err != nil {
		t.Error(err)
	}
}

func TestScheduleAfterRepairUnderPublication(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	exec(t, db, "CREATE PUBLICATION everything FOR ALL TABLES", "DROP TABLE events.outbox_scheduled", "DROP FUNCTION events.cancel, events.outbox_move_due")
	up(t, db)
	exec(t, db, schedule, "SELECT events.cancel('remind/7')", schedule, schedule)
	if moved := query[int](t, db, "SELECT moved FROM events.outbox_move_due()"); moved != 1 {
		t.Errorf("moved %d events, want 1", moved)
	}
}

func TestSchedulingIsNoWayAroundRowSecurity(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	down(t, db, 16)
	role, _ := db.AsWorker(t)
	exec(t, db, "ALTER TABLE events.outbox ENABLE ROW LEVEL SECURITY")
	up(t, db)
	if query[bool](t, db, "SELECT has_table_privilege('"+role+"', 'events.outbox_scheduled', 'SELECT, INSERT')") {
		t.Error("a role under policies got the table that has none")
	}
}

func TestScheduleWritesItsRowOnce(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	exec(t, db, `
		CREATE TABLE writes (data JSONB);
		CREATE FUNCTION record_write() RETURNS trigger LANGUAGE plpgsql
		AS 'BEGIN INSERT INTO writes VALUES (NEW.payload -> ''data''); RETURN NULL; END';
		CREATE TRIGGER record_write AFTER INSERT OR UPDATE ON events.outbox_scheduled
		FOR EACH ROW EXECUTE FUNCTION record_write()`,
		`SELECT events.schedule('k', now(), 'order', 7, 'Due', '1', attributes => '{"a": 1}')`,
		`SELECT events.schedule('k', now(), 'order', '7', 'Due', '2', attributes => '{"a": 1}')`,
		`SELECT events.schedule(NULL, now(), 'order', 7, 'Due', '3', attributes => NULL)`)
	if got := query[string](t, db, "SELECT string_agg(data::text, ' ' ORDER BY data) FROM writes"); got != "1 2 3" {
		t.Errorf("wrote the data %s, want 1 2 3", got)
	}
}
