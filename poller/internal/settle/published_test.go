package settle

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

// transactions returns the number of transactions that have set published_at.
func (f *fixture) transactions() int64 {
	return selectAll[int64](f, "SELECT count(DISTINCT xmin::text) FROM events.outbox WHERE published_at IS NOT NULL")[0]
}

// The second half never commits unless the first is complete. After a crash, an aggregate's earlier
// event would otherwise be repeated without its later ones.
func TestMarkInHalves(t *testing.T) {
	t.Parallel()
	run := scenarios(t, loneSubscriber)
	const (
		size = minSplitBatch
		half = size / 2
	)
	for name, c := range map[string]struct {
		failing, reused int64 // the last id of a half
		marked          int
		transactions    int64
		err             error
	}{
		"each half has its own transaction":              {marked: size, transactions: 2},
		"if the first half fails, nothing is marked":     {failing: half, err: errRejected},
		"if the second half fails, the first stays":      {failing: size, marked: half, transactions: 1, err: errRejected},
		"a reused id in the first half stops the second": {reused: half, marked: half - 1, transactions: 1},
		"a reused id in the second half is left out":     {reused: size, marked: size - 1, transactions: 2},
	} {
		run(name, func(t *testing.T, f *fixture) {
			batch := f.insert(upTo(size)...)
			f.exec(fmt.Sprint("UPDATE events.outbox SET occurred_at = 'epoch' WHERE id = ", c.reused))
			f.before = func(q query) error {
				if slices.Contains(q.bigints, c.failing) {
					return errRejected
				}
				return nil
			}
			allMarked, err := f.store.markPublished(t.Context(), batch)
			wantError(t, err, c.err)
			expect.Equal(t, "allMarked", allMarked, c.marked == size)
			expect.Equal(t, "marked events", len(f.marked()), c.marked)
			expect.Equal(t, "transactions", f.transactions(), c.transactions)
			expect.Equal(t, "queries", len(f.queries), 2)
		})
	}
	run("after a slow first half, the second is repeated, and splitting pauses for splitCooldown", func(t *testing.T, f *fixture) {
		batch := f.insert(upTo(3 * size)...)
		f.before = func(q query) error {
			if slices.Contains(q.bigints, half) {
				time.Sleep(10 * firstHalfTimeout)
				expect.Equal(t, "connections in use while the first half waits", f.pool.Stat().AcquiredConns(), 1)
			}
			return nil
		}
		f.settle(batch[:size])
		expect.Equal(t, "marked events", len(f.marked()), size)
		expect.Equal(t, "transactions", f.transactions(), 2)
		expect.Equal(t, "queries", len(f.takeQueries()), 3)
		f.settle(batch[size : 2*size])
		expect.Equal(t, "queries of the next batch", len(f.takeQueries()), 1)
		time.Sleep(splitCooldown)
		f.settle(batch[2*size:])
		expect.Equal(t, "queries after splitCooldown", len(f.takeQueries()), 2)
	})
	run("a batch is not split if only one connection is free", func(t *testing.T, f *fixture) {
		f.lock("outbox WHERE false")
		f.settle(f.insert(upTo(size)...))
		expect.Equal(t, "transactions", f.transactions(), 1)
	})
	run("a smaller batch is marked whole, by a range scan if it has half of its range's ids", func(t *testing.T, f *fixture) {
		const n = minDenseBatch
		for last, want := range map[int64]string{2 * n: "MarkRecognisedRange", 2*n + 1: "MarkRecognised"} {
			f.exec("DELETE FROM events.outbox")
			f.settle(f.insert(append(upTo(n-1), last)...))
			expect.Items(t, fmt.Sprintf("queries for %d of %d ids", n, last), f.takeQueries(), want)
		}
	})
}
