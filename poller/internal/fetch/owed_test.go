package fetch

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/poller/internal/flow"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/readplan"
)

// waitingRetries gives the subscriber retries of events 1 and 2, and another one of event 3.
func (f *fixture) waitingRetries() {
	f.insert(order, 1, 2, 3)
	f.owe(waiting, 1, 2)
	f.exec(`INSERT INTO events.outbox_subscriber (name, group_name, since) VALUES ('crm/sync', 'crm', '-infinity');
		INSERT INTO events.outbox_owed SELECT id, 'crm/sync', aggregate_type, aggregate_id, false, 3, 'no', ` + waiting + `
		FROM events.outbox WHERE id = 3`)
}

// wantDue checks which of those retries are due.
func (f *fixture) wantDue(want ...int64) {
	f.t.Helper()
	var got []int64
	err := f.db.Pool.QueryRow(f.t.Context(), `SELECT ARRAY(
		SELECT outbox_id FROM events.outbox_owed WHERE next_retry_at <= now() ORDER BY 1)`).Scan(&got)
	expect.NoError(f.t, err)
	expect.Items(f.t, "due retries", got, want...)
}

func TestOwed(t *testing.T) {
	t.Parallel()
	run := scenarios(t)
	run("Due pages through the due retries, and summarises the others", func(t *testing.T, f *fixture) {
		f.insert(order, 1, 2, 3, 4)
		f.owe(due, 1, 2)
		var scan readplan.Retries
		scan.Restart(noon)
		next := func(want int64) readplan.DuePage {
			t.Helper()
			page := despiteFaults(f, func() (readplan.DuePage, error) { return f.Due(t.Context(), f.mail.Name, &scan, queue.Known{}, 1) })
			scan.RecordScan(noon, page, true)
			expect.Items(t, "due retries", page.Rows, readplan.Due{ID: want, Aggregate: order, At: scan.AfterTime})
			return page
		}
		page := next(1)
		expect.Equal(t, "HasWaiting while all are due", page.HasWaiting, false)
		expect.Equal(t, "HasDead while all are due", page.HasDead, false)

		f.owe(waiting, 3)
		f.owe(dead, 4)
		page = next(2)
		expect.Equal(t, "HasWaiting", page.HasWaiting, true)
		expect.Equal(t, "rounded NextIn", page.NextIn.Round(time.Hour), time.Hour)
		expect.Equal(t, "HasDead", page.HasDead, true)
	})
	run("MakeDue ends the wait of the subscriber's own retries, and counts them", func(t *testing.T, f *fixture) {
		f.waitingRetries()
		n, err := f.MakeDue(t.Context(), f.mail.Name, ample)
		expect.NoError(t, err)
		f.wantDue(1, 2)
		expect.Equal(t, "count", n, 2)
		f.FailEach(t, func() error {
			_, err := f.MakeDue(t.Context(), f.mail.Name, ample)
			return err
		})
	})
	run("Recall skips a retry that has failed again", func(t *testing.T, f *fixture) {
		f.waitingRetries()
		recalls := []flow.Recall{{ID: 1, Failures: 3}, {ID: 2, Failures: 2}, {ID: 3, Failures: 3}}
		f.FailEach(t, func() error { return f.Recall(t.Context(), f.mail.Name, recalls) })
		f.wantDue(1)
	})
	run("Expand skips aggregates that are busy or belong to another replica", func(t *testing.T, f *fixture) {
		f.insert(order, 1)
		f.insert(user, 2)
		f.owe(due, 1, 2)
		f.exec("UPDATE events.outbox_owed SET onward = true")
		f.leaveToOtherReplica(user)
		expand := func(busy ...uuid.UUID) []readplan.Due {
			return despiteFaults(f, func() ([]readplan.Due, error) { return f.Expand(t.Context(), f.mail.Name, busy, ample) })
		}
		expect.Items(t, "expanded requests while the order is busy", expand(order.ID))
		expect.Items(t, "expanded requests", expand(), readplan.Due{ID: 1, Aggregate: order})
	})
	run("Backfill progresses until its scan has ended", func(t *testing.T, f *fixture) {
		f.insert(order, 1, 2, 3)
		f.exec("UPDATE events.outbox_subscriber SET walked = 0")
		for step, want := range []eventsdb.WalkRow{{Reached: 2, LastID: 3}, {Ended: true, LastID: 3}, {}} {
			var progress eventsdb.WalkRow
			var progressed bool
			f.FailEach(t, func() (err error) {
				progress, progressed, err = f.Backfill(t.Context(), f.mail.Name, 2)
				return err
			})
			expect.Equal(t, fmt.Sprint("progress of step ", step), progress, want)
			expect.Equal(t, fmt.Sprint("progressed in step ", step), progressed, step < 2)
		}
	})
}
