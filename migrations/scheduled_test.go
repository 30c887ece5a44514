package migrations_test

import (
	"testing"

	"github.com/outbox/outbox/internal/testrig/pgtest"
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
