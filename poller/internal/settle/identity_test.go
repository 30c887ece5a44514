package settle

import (
	"slices"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/poller/internal/queue"
)

func TestFindLost(t *testing.T) {
	t.Parallel()
	run := scenarios(t, namedGroup)
	run("after a failover", func(t *testing.T, f *fixture) {
		f.origin.ServerStart = noon
		stored := f.insert(1)[0].Row
		for name, c := range map[string]struct {
			fetched func(*queue.Row)
			want    Loss
		}{
			"the same event":           {func(*queue.Row) {}, 0},
			"an id without a row":      {func(r *queue.Row) { r.ID = 2 }, Deleted},
			"an event of another time": {func(r *queue.Row) { r.OccurredAt = timestamp(1) }, Reissued},
			"another aggregate":        {func(r *queue.Row) { r.Aggregate.ID = uuid.Max }, Reissued},
			"another aggregate type":   {func(r *queue.Row) { r.Aggregate.Type = "user" }, Reissued},
			"another event type":       {func(r *queue.Row) { r.EventType = "Paid" }, Reissued},
			"another payload":          {func(r *queue.Row) { r.Payload = []byte("1") }, Reissued},
			"a skip, which has no payload": {func(r *queue.Row) {
				r.Payload = nil
				r.Unwanted = true
			}, 0},
			"an unreadable payload": {func(r *queue.Row) {
				r.Payload = nil
				r.Unreadable = errRejected
			}, 0},
		} {
			row := new(*stored)
			c.fetched(row)
			lost, err := FindLost(t.Context(), eventsdb.New(f.pool), []*queue.Row{stored, row})
			expect.NoError(t, err)
			expect.Equal(t, "loss of "+name, lost[row], c.want)
			expect.Equal(t, "loss of the event before "+name, lost[stored], 0)
		}
	})
}

func TestOutcomeIsWrittenOnlyForItsOwnEvent(t *testing.T) {
	t.Parallel()
	run := scenarios(t, namedGroup)
	run("deleted and replaced events are left out", func(t *testing.T, f *fixture) {
		batch := f.insert(1, 2, 3, 4)
		f.exec(`SET outbox.erasing = on; DELETE FROM events.outbox WHERE id = 2;
			UPDATE events.outbox SET occurred_at = now() WHERE id = 3`)
		var done []queue.Settlement
		f.FailEach(t, func() (err error) {
			done, err = f.store.Settle(t.Context(), batch)
			return err
		})
		expect.Items(t, "settlements", flagsOf(done), "1", "2", "3 reissued", "4")
		expect.Items(t, "marked events", f.marked(), 1, 4)
	})
	run("an event from an earlier server must also have the same payload", func(t *testing.T, f *fixture) {
		batch := f.insert(1)
		f.origin.ServerStart = noon
		batch = append(batch, f.insert(2, 3)...)
		batch[1].Row.Payload = []byte("1")
		expect.Items(t, "settlements", flagsOf(f.settle(batch)), "1", "2 reissued", "3")
		expect.Items(t, "marked events", f.marked(), 1, 3)
	})
	run("infinite times are recognised at once", func(t *testing.T, f *fixture) {
		batch := f.insert(1, 2)
		f.exec("UPDATE events.outbox SET occurred_at = ('{infinity,-infinity}'::timestamptz[])[id]")
		batch[0].Row.OccurredAt = pgtype.Timestamptz{Valid: true, InfinityModifier: pgtype.Infinity}
		batch[1].Row.OccurredAt = pgtype.Timestamptz{Valid: true, InfinityModifier: pgtype.NegativeInfinity}
		f.settle(batch)
		expect.Items(t, "marked events", f.marked(), 1, 2)
		expect.Equal(t, "queries", len(f.queries), 1)
	})
	run("a large batch marks no other event within its range of ids", func(t *testing.T, f *fixture) {
		batch := slices.DeleteFunc(f.insert(upTo(200)...), func(o queue.Outcome) bool { return o.Row.ID%3 == 0 })
		// All bytes that identify these events are zero.
		f.exec(`UPDATE events.outbox
			SET aggregate_id = repeat('0', 32)::uuid, occurred_at = CASE id WHEN 100 THEN now() ELSE '2000-01-01Z' END`)
		for _, o := range batch {
			o.Row.Aggregate.ID = uuid.Nil
			o.Row.OccurredAt = timestamp(postgresEpoch)
		}
		f.settle(batch)
		expect.Items(t, "marked events", f.marked(), slices.DeleteFunc(ids(batch), func(id int64) bool { return id == 100 })...)
	})
}

func TestSubscribersOfOneID(t *testing.T) {
	t.Parallel()
	run := scenarios(t, Target{Group: "shop", Subscribers: []string{"shop/mail", "shop/search"}})
	run("a subscriber that has fetched the id's former event gets no bit", func(t *testing.T, f *fixture) {
		for _, first := range f.insert(1, 2, 3) {
			second := queue.Outcome{Row: new(*first.Row), Result: queue.Delivered}
			second.Row.Subscriber = 1
			switch first.Row.ID {
			case 2:
				second.Row.OccurredAt = timestamp(1)
			case 3:
				second.Row.Aggregate.ID = uuid.Max
			}
			f.settle([]queue.Outcome{first, second})
		}
		expect.Items(t, "bits of the first", f.marked(), 1, 2, 3)
		bits := selectAll[int64](f, "SELECT id FROM events.outbox, events.outbox_bit('shop/search', id)")
		expect.Items(t, "bits of the second", bits, 1)
	})
}

func TestConsecutiveIDsShareALookup(t *testing.T) {
	t.Parallel()
	var batch []queue.Outcome
	for _, id := range []int64{1, 2, 2, 3, 5, 7, 8} { // Event 2 has two subscribers.
		batch = append(batch, queue.Outcome{Row: &queue.Row{ID: id, Origin: &queue.Origin{}}})
	}
	first, last := identify(batch, nil).ranges()
	expect.Items(t, "first ids", first, 1, 5, 7)
	expect.Items(t, "last ids", last, 3, 5, 8)
}
