package settle

import (
	"slices"
	"testing"

	"github.com/outbox/outbox/internal/testrig/pgtest"
	"github.com/outbox/outbox/poller/internal/queue"
)

func TestLockedMarkDelaysOnlyItsEvents(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, `INSERT INTO events.outbox_subscriber (name, group_name) VALUES ('g/a', 'g'), ('g/b', 'g'), ('g/c', 'g');
		INSERT INTO events.outbox_mark SELECT name, block, 0::bit(1024) FROM events.outbox_subscriber, generate_series(0, 1) block`)
	store := NewStore(Target{Pool: db.Pool, Group: "g", Subscribers: []string{"g/a", "g/b", "g/c"}}, nil)
	skippedByAAndC := func(id int64) queue.Outcome {
		o := outcome(0, id, queue.Delivered)
		o.Row.AlsoSkippedBy = queue.NewSubscribers(3)
		o.Row.AlsoSkippedBy.Add(2)
		return o
	}
	batch := []queue.Outcome{skippedByAAndC(1), outcome(1, 2, queue.Delivered), outcome(2, 3, queue.Delivered), skippedByAAndC(BlockSize)}

	conn := db.Connect(t)
	for mark, want := range map[string][]int64{
		"'g/a', 0": {1}, "'g/b', 0": {2}, "'g/c', 0": {1, 3}, "'g/b', 1": nil, "'g/c', 1": {BlockSize},
	} {
		_, err := conn.Exec(t.Context(), "ROLLBACK; BEGIN; SELECT FROM events.outbox_mark WHERE (subscriber, block) = ("+mark+") FOR UPDATE")
		if err != nil {
			t.Fatal(err)
		}
		got, err := store.lockedEvents(t.Context(), batch)
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("a lock on the mark (%s) delays the events %v, want %v (error: %v)", mark, got, want, err)
		}
	}
}
