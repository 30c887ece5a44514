package fetch

import (
	"testing"

	"github.com/outbox/outbox/internal/group/checkpoint"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

func TestSweep(t *testing.T) {
	t.Parallel()
	run := scenarios(t)
	run("it finds the events in its range that this replica could deliver now", func(t *testing.T, f *fixture) {
		f.insert(order, 1, 2, 3, 5, 6)
		f.insert(user, 4)
		f.leaveToOtherReplica(user)
		f.mark(2, 5)
		f.owe(waiting, 5)
		req := SweepRequest{Subscriber: f.mail.Name, After: 1, UpTo: 6, Limit: ample}
		slice := despiteFaults(f, func() (Slice, error) { return f.Sweep(t.Context(), req) })
		expect.Items(t, "events", slice.Events, Unmarked{ID: 3, Aggregate: order, Type: "Placed"})
		expect.Equal(t, "Next at the end", slice.Next, checkpoint.BeforeAll)
	})
	run("a checkpoint takes missed ids back, and is forgotten if the sequence is behind it", func(t *testing.T, f *fixture) {
		f.insert(order, 5)
		f.db.Exec(t, "UPDATE events.outbox_subscriber SET unread = '{[6,)}', anchor_id = 5, anchor_at = $1", noon)
		checkpointAfter := func(change func() error) (ids string) {
			f.FailEach(t, change)
			err := f.db.Pool.QueryRow(t.Context(), "SELECT unread::text FROM events.outbox_subscriber").Scan(&ids)
			expect.NoError(t, err)
			return ids
		}
		got := checkpointAfter(func() error { return f.ReopenCheckpoints(t.Context(), []int64{2}) })
		expect.Equal(t, "reopened checkpoint", got, "{[2,3),[6,)}")
		got = checkpointAfter(func() error { return f.ForgetCheckpoints(t.Context(), 5) })
		expect.Equal(t, "checkpoint if no id is reused", got, "{[2,3),[6,)}")
		got = checkpointAfter(func() error { return f.ForgetCheckpoints(t.Context(), 4) })
		expect.Equal(t, "checkpoint if id 5 will be reused", got, "{(,)}")
	})
}
