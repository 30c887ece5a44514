package fetch

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"unsafe"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

func TestTail(t *testing.T) {
	t.Parallel()
	tail := spans(11, math.MaxInt64)
	for name, c := range map[string]struct {
		spans, gaps []idrange.Span
		ok          bool
		lateIDs     []int64
	}{
		"all ids after one are a tail":            {spans: tail, ok: true},
		"its gaps may have as many ids as a page": {spans: tail, gaps: spans(2, 3, 10, 10), ok: true, lateIDs: []int64{2, 3, 10}},
		"one more id in the gaps is too many":     {spans: tail, gaps: spans(2, 3, 9, 10)},
		"a huge gap does not overflow":            {spans: tail, gaps: spans(math.MinInt64, 10)},
		"a gap must not reach into the tail":      {spans: tail, gaps: spans(11, 11)},
		"a span with an end is not a tail":        {spans: spans(11, 20)},
		"two spans are not a tail":                {spans: spans(1, 2, 11, math.MaxInt64)},
		"gaps alone are not a tail":               {gaps: spans(2, 3)},
	} {
		t.Run(name, func(t *testing.T) {
			after, lateIDs, ok := Request{Spans: c.spans, Gaps: c.gaps, Limit: 3}.Tail()
			expect.Equal(t, "ok", ok, c.ok)
			expect.Items(t, "lateIDs", lateIDs, c.lateIDs...)
			if ok {
				expect.Equal(t, "after", after, 10)
			}
		})
	}
}

func TestBytesPerRow(t *testing.T) {
	t.Parallel()
	expect.Equal(t, "bytes for each of four rows", BytesPerRow(4, 100), 25)
	expect.Equal(t, "bytes for a single row, which may have any size", BytesPerRow(1, 100), math.MaxInt64)
}

func TestPage(t *testing.T) {
	t.Parallel()
	run := scenarios(t)
	run("each request takes one query, the cheapest that can serve it", func(t *testing.T, f *fixture) {
		f.insert(order, 1, 3, 4, 6, 7)
		f.insert(user, 2, 5)
		f.leaveToOtherReplica(user)
		f.owe(waiting, 6)
		req := f.request(3)
		req.Limit = 3
		fetchWith := func(query, lastRow string, lateIDs ...int64) Page {
			t.Helper()
			page := despiteFaults(f, func() (Page, error) { return f.Page(t.Context(), req) })
			expect.Items(t, "queries", f.queries, query)
			expect.Items(t, "new rows of "+query, describe(page.Rows), "4", "5 excluded without payload", lastRow)
			expect.Items(t, "late ids of "+query, page.LateIDs, lateIDs...)
			return page
		}
		fetchWith("FetchNew", "6")

		req.Gaps = spans(2, 3)
		page := fetchWith("FetchNewAndLate", "6", 3)
		expect.Items(t, "late rows", describe(page.LateRows), "3")
		expect.Items(t, "late ids of other replicas", page.OtherLateIDs, 2)

		req.Blockable = f.Subscribers
		fetchWith("FetchTail", "6 blocked without payload", 3)

		req.Spans = spans(4, 5, 7, 9)
		fetchWith("FetchPage", "7 blocked without payload", 3)

		// The cheapest query has fewer columns. Its rows must inherit nothing from the last page.
		expect.Items(t, "rows of a later page", describe(f.page(f.request(6)).Rows), "7")
	})
	run("published events are read too", func(t *testing.T, f *fixture) {
		f.insert(order, 1)
		f.exec("UPDATE events.outbox SET published_at = now()")
		expect.Items(t, "rows", describe(f.page(f.request(0)).Rows), "1 published")
	})
	run("a notice of a retry is reported once, and reveals a reset", func(t *testing.T, f *fixture) {
		expect.NoError(t, f.session.Listen(t.Context()))
		expect.Equal(t, "ListensForRetries", f.ListensForRetries(), true)
		notify := func() {
			_, err := f.conn.Exec(t.Context(), "NOTIFY "+pgnames.RetryChannel)
			expect.NoError(t, err)
		}
		notify()
		f.FailAt(1)
		page, _ := f.Page(t.Context(), f.request(0))
		expect.Equal(t, "Retried of a failed fetch", page.Retried, false)
		expect.Equal(t, "Retried of the next page", f.page(f.request(0)).Retried, true)
		expect.Equal(t, "Retried of a later page", f.page(f.request(0)).Retried, false)

		f.exec("DELETE FROM events.outbox_subscriber")
		notify()
		_, err := f.Page(t.Context(), f.request(0))
		expect.Equal(t, "error after a reset", err, ErrReset)
	})
	run("a fetch fails if a proxy has moved the connection", func(t *testing.T, f *fixture) {
		f.session.Pinned = pgsession.QueryFunc(func(context.Context, string, []any) (pgx.Rows, error) {
			return nil, pgsession.ErrSessionChanged
		})
		_, err := f.Page(t.Context(), f.request(0))
		if !errors.Is(err, pgsession.ErrSessionChanged) {
			t.Errorf("error = %v, want %v", err, pgsession.ErrSessionChanged)
		}
	})
	run("rows share the memory of their type's name", func(t *testing.T, f *fixture) {
		f.insert(order, 1, 2)
		rows := f.page(f.request(0)).Rows
		expect.Items(t, "rows", describe(rows), "1", "2")
		expect.Equal(t, "address of the second name", unsafe.StringData(rows[1].EventType), unsafe.StringData(rows[0].EventType))
	})
	run("a column that cannot be decoded fails the page", func(t *testing.T, f *fixture) {
		f.insert(order, 1)
		f.exec("ALTER TABLE events.outbox ALTER aggregate_id DROP NOT NULL; UPDATE events.outbox SET aggregate_id = NULL")
		req := f.request(0)
		req.Spans = spans(1, 1)
		_, err := f.Page(t.Context(), req)
		if !strings.Contains(fmt.Sprint(err), "read column state") {
			t.Errorf("error = %v, want one that names the column state", err)
		}
	})
}
