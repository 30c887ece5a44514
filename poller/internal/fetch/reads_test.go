package fetch

import (
	"fmt"
	"math"
	"testing"

	"github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/poller/internal/queue"
)

func TestReads(t *testing.T) {
	t.Parallel()
	run := scenarios(t)
	run("each read returns the whole event", func(t *testing.T, f *fixture) {
		f.insert(order, 3)
		for name, read := range f.reads() {
			rows := despiteFaults(f, func() ([]*queue.Row, error) { return read(ample) })
			expect.Equal(t, name+": queries", len(f.queries), 1)
			expect.Items(t, name+": rows", describe(rows), "3")
			expect.Equal(t, name+": aggregate", rows[0].Aggregate, order)
			expect.Equal(t, name+": type", rows[0].EventType, "Placed")
			expect.Equal(t, name+": payload", string(rows[0].Payload), "3")
			expect.Equal(t, name+": time", rows[0].OccurredAt.Time.UTC(), noon)
			expect.Equal(t, name+": origin", rows[0].Origin, f.Origin)
		}
	})
	run("payloads end once their uncompressed size has exceeded the budget", func(t *testing.T, f *fixture) {
		f.insert(order, 1, 2, 3, 4)
		f.exec("UPDATE events.outbox SET payload = to_jsonb(repeat('x', 9998))") // 10,000 bytes of JSON
		for name, read := range f.reads() {
			rows, err := read(20_000)
			expect.NoError(t, err)
			expect.Items(t, name+": rows", describe(rows), "1", "2", "3", "4 without payload")
		}
	})
	run("ByID says which events are marked or blocked", func(t *testing.T, f *fixture) {
		f.insert(order, 1, 2, 3, 4)
		f.mark(1, 3)
		f.owe(waiting, 3)
		rows, err := f.ByID(t.Context(), []roster.Subscriber{f.mail}, []int64{1, 2, 4}, ample)
		expect.NoError(t, err)
		expect.Items(t, "rows", describe(rows), "1 marked", "2", "4 blocked")
	})
	run("Reload reads each lane from its own position", func(t *testing.T, f *fixture) {
		f.insert(order, 1, 3, 5, 7)
		f.insert(user, 2, 4, 6)
		f.mark(1, 2, 4)
		f.owe(due, 1, 4)
		lanes, err := f.Reload(t.Context(), f.mail, []queue.Reload{{Key: user}, {Key: order, From: 3}}, 2, ample)
		expect.NoError(t, err)
		expect.Items(t, "rows of the lane that begins with a retry", describe(lanes[0].Rows), "4 due marked owed")
		expect.Equal(t, "attempts of that retry", lanes[0].Rows[0].RetryCount, 3)
		expect.Equal(t, "that lane is blocked", lanes[0].Blocked, false)
		expect.Items(t, "rows of the lane behind a retry", describe(lanes[1].Rows), "3", "5")
		expect.Equal(t, "aggregate of those rows", lanes[1].Rows[0].Aggregate, order)
		expect.Equal(t, "the lane behind a retry is blocked", lanes[1].Blocked, true)
	})
	run("Unmarked is complete unless its limit may have cut off a range", func(t *testing.T, f *fixture) {
		f.insert(order, 1, 2, 3, 4, 5)
		f.mark(2, 4)
		const last = math.MaxInt64
		positions := []Position{{f.mail.Name, last}, {f.mail.Name, 0}, {f.mail.Name, 2}}
		unread := despiteFaults(f, func() ([]Unread, error) { return f.Unmarked(t.Context(), positions, 2) })
		for i, want := range []Unread{{nil, true}, {spans(1, 1, 3, 3), false}, {spans(3, 3, 5, last), true}} {
			expect.Items(t, fmt.Sprint("ranges after ", positions[i].After), unread[i].Spans, want.Spans...)
			expect.Equal(t, fmt.Sprint("Complete after ", positions[i].After), unread[i].Complete, want.Complete)
		}
	})
}
