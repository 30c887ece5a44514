package fetch

import (
	"testing"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lib/handlerctx"
	"github.com/outbox/outbox/poller/internal/queue"
)

// resend queues events again, and returns the id of that request.
func (f *fixture) resend(ids ...int64) string {
	action := uuid.New()
	f.owe(due, ids...)
	f.db.Exec(f.t, "UPDATE events.outbox_owed SET request = $1 WHERE outbox_id = ANY ($2)", action, ids)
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
}
