package states

import (
	"math"
	"slices"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/idrange"
)

// checkCandidates compares the ids that the sources of f find, in both directions. Each step
// examines two events, so that the sources must resume.
func checkCandidates(t *testing.T, r *Roster, f Filter, want []int64) {
	t.Helper()
	sources, err := r.Sources(t.Context(), f)
	noError(t, "choose the sources", err)
	for _, newest := range []bool{false, true} {
		var got []int64
		for i, find := range sources {
			var found, ids []int64
			rest := Page{Newest: newest}.Span()
			for !rest.empty() {
				ids, rest, err = find(t.Context(), rest, 2)
				noError(t, "find candidates", err)
				if len(ids) > 2 {
					t.Fatalf("source %d found %v in one step, want at most its limit of 2 (newest first: %t)", i, ids, newest)
				}
				found = append(found, ids...)
				if len(SortedUnique(found)) < len(found) {
					t.Fatalf("source %d found %v, want no id twice (newest first: %t)", i, found, newest)
				}
			}
			got = SortedUnique(append(got, found...))
		}
		if !slices.Equal(got, want) {
			t.Errorf("candidates = %v, want %v (newest first: %t)", got, want, newest)
		}
	}
}

// A missing candidate hides an event from operators. A needless one makes lists and counts slow.
func TestSources(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	undelivered := Filter{State: Unpublished}
	forMail := Filter{State: Unpublished, Subscriber: "mail"}
	for _, tc := range []struct {
		rule   string
		given  outbox
		filter Filter
		want   []int64
	}{
		{
			"dead letters are found without the backlog",
			"mail; 1..3 dead; 4; 5..7 mail:dead",
			Filter{State: Dead},
			[]int64{1, 2, 3, 5, 6, 7},
		},
		{
			"retries are found without the backlog",
			"mail; 1 retrying; 2..3 due; 4; 5 mail:retrying",
			Filter{State: Retrying},
			[]int64{1, 2, 3, 5},
		},
		{
			"held events are found from the retries that hold them",
			"shop/mail; 1; 2 shop/mail:retrying; 3; 4 of=order/2",
			Filter{State: Held},
			[]int64{2, 3},
		},
		{
			"a resend can be held",
			"mail; 1 retrying; 2 published mail:retrying; 3 published mail:resent",
			Filter{State: Held},
			[]int64{1, 3},
		},
		{
			"a replay adds only its aggregate",
			"mail; 1 published mail:replayed; 2 published of=order/2; 3 published", undelivered,
			[]int64{1, 3},
		},

		// Marks.
		{
			"events that all subscribers have marked are skipped",
			"shop/crm; shop/mail; 1 published shop/crm:marked; 2 published shop/crm:marked shop/mail:marked; 3 published", undelivered,
			[]int64{1, 3},
		},
		{"the backlog of other subscribers is skipped", "crm; mail; 1 mail:marked; 2", forMail, []int64{2}},
		{
			"all events of a subscriber are only its undelivered ones",
			"mail; 1 published; 2",
			Filter{State: All, Subscriber: "mail"},
			[]int64{2},
		},
		{"a row reader skips published events", "mail; 1; 2 published; 3", forMail, []int64{1, 3}},
		{"an unregistered name has only its owed rows", "1 mail:dead; 2", forMail, []int64{1}},
		{"the events of a missing subscriber are found", "mail missing since=-1h; 1 published", undelivered, []int64{1}},
		{
			"marks are read across large gaps in the ids",
			"mail; 1; 524287 mail:marked; 524288..524290; 9000000000", forMail,
			[]int64{1, 524288, 524289, 524290, 9000000000},
		},

		// Checkpoints.
		{
			"ids outside all checkpoints are skipped",
			"shop/ads unread={[4,5],[8,8]}; shop/crm unread={[2,4]}; shop/mail unread={[3,3]}; 1..9 published", undelivered,
			[]int64{2, 3, 4, 5, 8},
		},
		{
			"checkpoints that share an id find it once",
			"shop/crm unread={[2,2]}; shop/mail unread={[2,2]}; 1..3 published", undelivered,
			[]int64{2},
		},
		{
			"a subscriber without a checkpoint needs all ids",
			"shop/crm unread={[2,)}; shop/mail; 1..2 published", undelivered,
			[]int64{1, 2},
		},
		{"a missing subscriber's checkpoint applies", "mail missing since=-1h unread={[2,)}; 1..2", forMail, []int64{2}},
		{
			"failures in the row are found outside the checkpoint",
			"mail unread={[4,)}; 1 dead; 2 due; 3..4", forMail,
			[]int64{1, 2, 4},
		},

		// Backfills.
		{
			"a backfill begins a margin before its time, and includes all unpublished events",
			"mail since=-1h; 1; 2 published=-2h; 50000 published=-2h; 50001 published; 90000 published", forMail,
			[]int64{1, 50000, 50001, 90000},
		},
		{
			"without a checkpoint, a backfill skips old events too",
			"shop/mail since=-1h; 1 published=-2h; 50000 published=-2h", undelivered,
			[]int64{50000},
		},
		{
			"a backfill relies on its checkpoint instead",
			"shop/mail since=-1h unread={[2,)}; 1..2 published; 50000 published=-2h", undelivered,
			[]int64{2, 50000},
		},
	} {
		t.Run(tc.rule, func(t *testing.T) { checkCandidates(t, tc.given.load(t, db.Pool), tc.filter, tc.want) })
	}
}

// Sources list the ids of at most Limit retries or replayed events. The others must still be found.
func TestSourcesBeyondTheLimit(t *testing.T) {
	t.Parallel()
	pool, faults := pgtest.Database(t).FaultyPool(t)
	const given outbox = `crm; mail;
		1 of=order/2 published mail:replayed; 2 of=order/2 published type=Paid;
		3 published crm:replayed; 4..10003 due; 10004 retrying type=Paid; 10005 published type=Paid`
	r := given.load(t, pool)
	for state, want := range map[State][]int64{Retrying: {10004}, Waiting: {2, 10005}} {
		pages := readPages(t, r, Filter{State: state, EventType: "Paid"}, Page{Limit: 9}, 2*Limit)
		if got := slices.Concat(pages...); !slices.Equal(got, want) {
			t.Errorf("%s events = %v, want %v, which are not among the first %d listed ids", state, got, want, Limit)
		}
	}
	faults.FailEach(t, func() error {
		_, err := r.Sources(t.Context(), Filter{State: Waiting})
		return err
	})
}

func TestUnmarkedSpans(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		rule   string
		span   Span
		marked []int64
		want   []Span
	}{
		{"blocks without marks form one span", Span{-5, 3000, false}, nil, []Span{{-5, 3000, false}}},
		{"a mark splits a span", Span{1, 1024, false}, []int64{9}, []Span{{1, 8, false}, {10, 1024, false}}},
		{"the spans are in scan order", Span{1, 20, true}, []int64{9}, []Span{{10, 20, true}, {1, 8, true}}},
		{"marked ids leave nothing", Span{1023, 1024, false}, []int64{1023, 1024}, nil},
	} {
		blocks := make(map[int64]bitmap)
		for _, id := range tc.marked {
			blocks[id>>idrange.BlockBits] = withMark(blocks[id>>idrange.BlockBits], id)
		}
		if got := tc.span.unmarked(blocks); !slices.Equal(got, tc.want) {
			t.Errorf("unmarked spans = %v, want %v: %s", got, tc.want, tc.rule)
		}
	}
}

func TestWindow(t *testing.T) {
	t.Parallel()
	const width = blocksPerQuery << idrange.BlockBits
	for _, tc := range []struct {
		rule       string
		span, want Span
	}{
		{"a window ends with the marks of one query", allIDs, Span{5, width - 1, false}},
		{"a descending window ends with the marks of one query", Span{math.MinInt64, math.MaxInt64, true}, Span{0, 5, true}},
		{"a window ends with its span", Span{2, 9, false}, Span{5, 9, false}},
		{"a descending window ends with its span", Span{2, 9, true}, Span{2, 5, true}},
	} {
		if got, _ := tc.span.window(5); got != tc.want {
			t.Errorf("window from id 5 = %v, want %v: %s", got, tc.want, tc.rule)
		}
	}
}
