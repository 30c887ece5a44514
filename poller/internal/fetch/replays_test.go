package fetch

import (
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lib/handlerctx"
	"github.com/outbox/outbox/poller/internal/queue"
)

// resend records an operator's action that sends events again, and returns its id.
func (f *fixture) resend(ids ...int64) string {
	action := uuid.New()
	f.db.Exec(f.t, `INSERT INTO events.outbox_action (id, verb, operator, about, outbox_ids, subscribers)
		VALUES ($1, 'resend', '', '', $2, $3)`, action, ids, slices.Repeat(f.Subscribers, len(ids)))
	f.owe(due, ids...)
	return action.String()
}

func actionsOf(rows []*queue.Row) (actions []string) {
	for _, r := range rows {
		actions = append(actions, handlerctx.Replay(r.Origin.HandlerContext))
	}
	return actions
}

func TestReplays(t *testing.T) {
	t.Parallel()
	run := scenarios(t)
	run("only a resent event carries the id of the operator's action", func(t *testing.T, f *fixture) {
		f.insert(order, 1, 2, 3, 4, 5)
		f.owe(due, 2)
		first := f.resend(3, 5)
		second := f.resend(4)
		f.BlockOnFailure = false
		rows := despiteFaults(f, func() ([]*queue.Row, error) { return f.reload(ample) })
		expect.Items(t, "actions", actionsOf(rows), "", "", first, second, first)
		expect.Equal(t, "the rows of one action share their origin", rows[2].Origin == rows[4].Origin, true)
		expect.Equal(t, "registration of a resent event", rows[2].Origin.Registration, f.Origin.Registration)
	})
	run("a role that may not read the actions gets the events, and asks only once", func(t *testing.T, f *fixture) {
		f.insert(order, 1)
		f.resend(1)
		role, _ := f.db.AsWorker(t)
		f.exec("REVOKE ALL ON events.outbox_action FROM " + role)
		f.set("role", role)
		for range 2 {
			rows, err := f.reload(ample)
			expect.NoError(t, err)
			expect.Items(t, "actions", actionsOf(rows), "")
		}
		expect.Items(t, "queries", f.queries, "ReloadLanes", "RequestsOf", "ReloadLanes")
	})
}
