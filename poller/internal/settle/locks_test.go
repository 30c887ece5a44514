package settle

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/idrange"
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
	batch := []queue.Outcome{skippedByAAndC(1), outcome(1, 2, queue.Delivered), outcome(2, 3, queue.Delivered), skippedByAAndC(idrange.BlockSize)}

	conn := db.Connect(t)
	for mark, want := range map[string][]int64{
		"'g/a', 0": {1}, "'g/b', 0": {2}, "'g/c', 0": {1, 3}, "'g/b', 1": nil, "'g/c', 1": {idrange.BlockSize},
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

func TestLockDelaysOnlyItsEvent(t *testing.T) {
	t.Parallel()
	run := scenarios(t, namedGroup)
	run("the others are written, and the store waits for no lock until it has ended", func(t *testing.T, f *fixture) {
		batch := f.insert(1, 2, 3, 4, 5)
		unlock := f.lock("outbox WHERE id IN (2, 3)")
		f.failNext(errLockTimeout)
		done, err := f.store.Settle(t.Context(), batch[:4])
		wantError(t, err, errLocked)
		wantText(t, "error", fmt.Sprint(err), "event 2 and 1 more: locked")
		expect.Items(t, "settlements", flagsOf(done), "1", "4")

		f.observed = nil
		_, err = f.store.Settle(t.Context(), batch[1:2])
		wantText(t, "error", fmt.Sprint(err), "event 2: locked")
		expect.Items(t, "writes of a locked event", f.observed)
		expect.Items(t, "marked events during the lock", f.marked(), 1, 4)

		unlock()
		expect.Items(t, "settlements after the lock", flagsOf(f.settle(batch[1:3])), "2", "3")
		f.queries = nil
		f.settle(batch[4:])
		expect.Equal(t, "queries of the next write", len(f.queries), 1)
	})
	run("a locked owed row delays its event, and other errors take precedence", func(t *testing.T, f *fixture) {
		batch := f.insert(1, 2)
		f.owe(batch[0].Row)
		f.lock("outbox_owed")
		f.FailEach(t, func() error {
			f.failNext(errLockTimeout)
			_, err := NewStore(f.store.Target, f.stamper).Settle(t.Context(), batch)
			if errors.Is(err, errLocked) {
				return nil
			}
			return err
		})
		expect.Items(t, "marked events", f.marked(), 2)
	})
}
