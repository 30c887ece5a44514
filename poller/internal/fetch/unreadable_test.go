package fetch

import (
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/poller/internal/queue"
)

// makeUnreadable gives an event a payload that the server cannot convert for the source's session.
func (f *fixture) makeUnreadable(id int64) {
	f.db.Exec(f.t, `UPDATE events.outbox SET payload = '"€"' WHERE id = $1`, id)
	f.set("client_encoding", "LATIN1")
}

func TestUnreadablePayload(t *testing.T) {
	t.Parallel()
	run := scenarios(t)
	run("its event keeps its place, and the others are read up to the budget", func(t *testing.T, f *fixture) {
		f.insert(order, 1, 2, 3, 4)
		// This payload and the unreadable one's placeholder, null, just fill the budget.
		f.exec("UPDATE events.outbox SET payload = to_jsonb(repeat('x', 994)) WHERE id = 2")
		f.makeUnreadable(1)
		for name, read := range f.reads() {
			rows := despiteFaults(f, func() ([]*queue.Row, error) { return read(1000) })
			expect.Items(t, name+": rows", describe(rows), "1 unreadable", "2", "3", "4 without payload")
			expect.Equal(t, name+": cause", errtext.SQLState(rows[0].Unreadable), errtext.UntranslatableCharacter)
			expect.Equal(t, name+": payload of event 3", string(rows[2].Payload), "3")
		}
	})
	run("a retry gets its payload only if it is due", func(t *testing.T, f *fixture) {
		f.insert(order, 1, 2, 3)
		f.owe(due, 2)
		f.owe(waiting, 3)
		f.makeUnreadable(1)
		f.BlockOnFailure = false
		rows, err := f.reload(ample)
		expect.NoError(t, err)
		expect.Items(t, "rows", describe(rows), "1 unreadable", "2 due owed", "3 owed waiting without payload")
	})
}
