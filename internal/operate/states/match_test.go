package states

import (
	"context"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"pgregory.net/rapid"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// everyState has an event for each way in which a state can be stored.
const everyState outbox = `mail unread={[11,)}; shop/crm wants=Paid;
	1 published retrying shop/crm:marked;
	2 of=order/2 dead;
	3 of=order/3 retrying;
	4 of=order/4 type=Paid published shop/crm:dead;
	5 of=order/5 type=Paid published shop/crm:retrying;
	6 of=order/5 type=Paid published;
	7 of=order/7 type=Paid published shop/crm:replayed;
	8 of=order/7 type=Paid published shop/crm:marked;
	9 of=order/9 type=Paid published shop/crm:resent;
	10 mail:marked shop/crm:marked;
	11 of=order/3;
	12 of=user/3`

var aggregate3 = uuid.NullUUID{UUID: uuid.UUID{3}, Valid: true}

// readPages returns the ids on each page of a scan.
func readPages(t *testing.T, r *Roster, f Filter, p Page, scanLimit int64) (pages [][]int64) {
	t.Helper()
	for range 20 {
		var ids []int64
		next, err := r.ScanPage(t.Context(), f, p, scanLimit, func(e Event) { ids = append(ids, e.ID) })
		noError(t, "scan", err)
		pages = append(pages, ids)
		if next == nil {
			return pages
		}
		p.After = next
	}
	t.Fatalf("pages = %v and more, want the scan to end", pages)
	return nil
}

func TestScanPage(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	t.Run("finds the matching events wherever their state is stored", func(t *testing.T) {
		r := everyState.load(t, db.Pool)
		for _, tc := range []struct {
			filter Filter
			want   []int64
		}{
			{Filter{State: All}, []int64{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12}},
			{Filter{State: Published}, []int64{1, 4, 5, 6, 7, 8, 9}},
			{Filter{State: Unpublished}, []int64{2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12}},
			{Filter{State: Dead}, []int64{2, 4}},
			{Filter{State: Retrying}, []int64{3, 5}},
			{Filter{State: Held}, []int64{6, 11}},
			{Filter{State: Waiting}, []int64{7, 8, 9}},
			{Filter{State: Pending}, []int64{7, 8, 9, 10, 12}},
			{Filter{State: All, Subscriber: "mail"}, []int64{2, 3, 11, 12}},
			{Filter{State: All, Subscriber: "shop/crm"}, []int64{4, 5, 6, 7, 8, 9}},
			{Filter{State: All, ErrorContains: "timeout"}, []int64{1, 3, 5}},
			{Filter{State: Unpublished, EventType: "Placed"}, []int64{2, 3, 10, 11, 12}},
			{Filter{State: Unpublished, AggregateID: aggregate3}, []int64{3, 11, 12}},
			{Filter{State: Unpublished, AggregateID: aggregate3, AggregateType: "user"}, []int64{12}},
			{Filter{State: Dead, NewerThan: time.Hour}, nil},
			{Filter{State: Dead, OlderThan: time.Since(now) + 24*time.Hour}, nil},
		} {
			if got := slices.Concat(readPages(t, r, tc.filter, Page{Limit: 20}, Limit)...); !slices.Equal(got, tc.want) {
				t.Errorf("events = %v, want %v for the filter %+v", got, tc.want, tc.filter)
			}
		}
	})

	t.Run("an aggregate id is looked up under each type that uses it", func(t *testing.T) {
		var got []string
		r := outbox("1 of=order/3; 2 of=shop/1; 3 of=user/3").load(t, db.Pool)
		record := func(_ context.Context, f Filter) ([]Source, error) {
			got = append(got, f.AggregateType)
			return nil, nil
		}
		_, err := r.PerAggregateType(t.Context(), Filter{AggregateID: aggregate3}, record)
		noError(t, "choose the sources", err)
		if want := []string{"order", "user"}; !slices.Equal(got, want) {
			t.Errorf("types = %q, want %q: no index starts with the id", got, want)
		}
	})

	const (
		extremeIDs outbox = "shop/mail; -9223372036854775808; 0; 9223372036854775807"
		rareType   outbox = "1..4 type=Paid; 5"
	)
	for _, tc := range []struct {
		rule      string
		given     outbox
		page      Page
		scanLimit int64
		want      string
	}{
		{"a full last page is followed by no empty one", "1..4", Page{Limit: 2}, Limit, "[[1 2] [3 4]]"},
		{"the newest events can come first", "1..4", Page{Limit: 3, Newest: true}, Limit, "[[4 3 2] [1]]"},
		{"a page ends at the scan limit, even if it is empty", rareType, Page{Limit: 9}, 3, "[[] [5]]"},
		{"a page takes several steps to fill", "1; 2..299 type=Paid; 300", Page{Limit: 9}, Limit, "[[1 300]]"},
		{"a page can begin at any id", extremeIDs, Page{Limit: 1}, 1, "[[-9223372036854775808] [0] [9223372036854775807]]"},
		{
			"a page of the newest events can begin at any id",
			extremeIDs,
			Page{Limit: 1, Newest: true},
			1, "[[9223372036854775807] [0] [-9223372036854775808]]",
		},
	} {
		t.Run(tc.rule, func(t *testing.T) {
			pages := readPages(t, tc.given.load(t, db.Pool), Filter{State: Unpublished, EventType: "Placed"}, tc.page, tc.scanLimit)
			if got := fmt.Sprint(pages); got != tc.want {
				t.Errorf("pages = %s, want %s", got, tc.want)
			}
		})
	}
}

func TestScanParts(t *testing.T) {
	t.Parallel()
	const given outbox = `Stock; mail; tax;
		1 published Stock:dead mail:dead tax:retrying;
		2 dead mail:dead tax:marked;
		3 published dead mail:dead;
		4 retrying mail:dead tax:retrying;
		5 of=order/2 published mail:resent`
	tx := given.insert(t, pgtest.Database(t).Pool)
	_, err := tx.Exec(t.Context(), "UPDATE events.outbox_owed SET last_error = 'Sold out' WHERE subscriber = 'Stock'")
	noError(t, "change an error", err)
	r := readRoster(t, tx)
	for _, tc := range []struct {
		filter Filter
		want   [][]Part // for each event
	}{
		{Filter{State: Dead}, [][]Part{{{1, "Stock"}, {1, "mail"}}, {{2, ""}, {2, "mail"}}, {{3, "mail"}}, {{4, "mail"}}}},
		{Filter{State: Dead, Subscriber: "Stock"}, [][]Part{{{1, "Stock"}}, {{2, ""}}}},
		{Filter{State: Retrying}, [][]Part{{{1, "tax"}}, {{4, ""}, {4, "tax"}}}},
		{Filter{State: Dead, ErrorContains: "sold"}, [][]Part{{{1, "Stock"}}}},
		{Filter{State: Pending}, [][]Part{{{5, "mail"}}}},
	} {
		var got [][]Part
		_, err := r.ScanParts(t.Context(), tc.filter, Page{Limit: 9}, Limit, func(e Event) {
			var parts []Part
			for _, d := range e.LackedBy {
				parts = append(parts, d.Part(e.ID))
			}
			got = append(got, parts)
		})
		noError(t, "scan", err)
		if !slices.EqualFunc(got, tc.want, slices.Equal) {
			t.Errorf("parts = %v, want %v for the filter %+v", got, tc.want, tc.filter)
		}
	}
}

// A source that is ahead waits, so that its ids do not pile up in memory.
func TestMergerAdvancesOnlyTheSlowestSource(t *testing.T) {
	t.Parallel()
	var found []int64
	source := func(ids ...int64) Source {
		return func(_ context.Context, s Span, limit int64) ([]int64, Span, error) {
			next, rest := s.take(ids, limit)
			found = append(found, next...)
			return next, rest, nil
		}
	}
	m := NewMerger([]Source{source(1, 2, 3), source(10, 20, 30)}, allIDs, Limit)
	for range 3 {
		_, err := m.Next(t.Context(), 1)
		noError(t, "advance", err)
	}
	if want := []int64{1, 10, 2, 3}; !slices.Equal(found, want) {
		t.Errorf("the sources have found %v, want %v: the second waits for the first to pass id 10", found, want)
	}
}

// However the ids are spread over the sources, the pages of a merger return each id once and in
// order, and no source exceeds its budget.
func TestMerger(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		lists := rapid.SliceOfN(rapid.SliceOf(rapid.Int64Range(-5, 20)), 1, 4).Draw(t, "ids of each source")
		page := Page{Newest: rapid.Bool().Draw(t, "newest")}
		budget := rapid.Int64Range(1, 6).Draw(t, "budget")
		step := rapid.Int64Range(1, 3).Draw(t, "step")

		var sources []Source
		var got, want []int64
		examined := make([]int64, len(lists))
		for i, ids := range lists {
			lowest := rapid.SampledFrom([]int64{math.MinInt64, 2}).Draw(t, "lowest id")
			want = append(want, slices.DeleteFunc(slices.Clone(ids), func(id int64) bool { return id < lowest })...)
			sources = append(sources, Source(func(_ context.Context, s Span, limit int64) ([]int64, Span, error) {
				examined[i] += limit
				if examined[i] > budget {
					t.Fatalf("source %d examines %d events for one page, want at most %d", i, examined[i], budget)
				}
				found, rest := s.take(SortedUnique(ids), limit)
				return found, rest, nil
			}).startingAt(lowest))
		}
		want = InScanOrder(page.Span(), SortedUnique(want))

		m := NewMerger(sources, page.Span(), budget)
		for range 200 {
			ids, err := m.Next(t.Context(), step)
			if err != nil {
				t.Fatalf("error = %v, want none: no source has failed", err)
			}
			got = append(got, InScanOrder(page.Span(), SortedUnique(ids))...)
			if !m.Done() {
				continue
			}
			page.After = m.Position()
			if page.After == nil {
				if !slices.Equal(got, want) {
					t.Fatalf("ids = %v, want %v: each id of any source, once and in order", got, want)
				}
				return
			}
			clear(examined)
			m = NewMerger(sources, page.Span(), budget)
		}
		t.Fatalf("the scan goes on after 200 steps with the ids %v, want it to end with %v", got, want)
	})
}
