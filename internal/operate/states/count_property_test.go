package states

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/aggregate"
)

var countSeeds = flag.Uint64("count-seeds", 30, "how many random outboxes TestCountsEqualDerivedStates counts")

func TestCountsEqualDerivedStates(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for seed := range *countSeeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			given := randomOutbox(random)
			tx := given.insert(t, db.Pool)
			r := readRoster(t, tx)
			r = oneOf(random, r, r, r.ForGroup(""), r.ForGroup("shop"))
			limit := oneOf[int64](random, 2, 5, Limit, Limit)
			if strings.Count(string(given), "since=") > 1 {
				limit = Limit // Where a shared backfill stops is not specified. TestCountEvents has examples.
			}
			want := countByReference(t, tx, r, limit)
			for _, purpose := range []Purpose{ForStatus, ForMetrics} {
				got, err := r.CountEvents(t.Context(), now, limit, purpose)
				noError(t, "count", err)
				want.compare(t, got)
			}
			if t.Failed() {
				t.Logf("limit %d, members %q, outbox:\n%s", limit, namesOf(r.Members), given)
			}
		})
	}
}

func oneOf[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

// randomOutbox uses all words of the notation, and ids in several blocks.
func randomOutbox(random *rand.Rand) outbox {
	word := func(choices ...string) string { return " " + oneOf(random, choices...) }
	var entries []string
	names := oneOf(random, nil, []string{"gone"}, []string{""})
	for _, name := range []string{"ads", "crm", "mail", "shop/crm", "shop/mail", "web/mail"} {
		if random.IntN(2) == 0 {
			continue
		}
		names = append(names, name)
		entry := name + word("", "", "wants=Paid", "wants=Placed") + word("", "", "", "missing") +
			word("", "", "", "since=-1h", "since=0s") + word("", "", "unread={[1020,)}", "unread={[0,1022],[1030,)}")
		entries = append(entries, entry)
	}

	rowFailures := oneOf(random, []string{""}, []string{"", "", "", "retrying", "due", "dead"})
	progress := oneOf(random,
		[]string{"marked"},
		[]string{"marked", "marked", "retrying", "dead"},
		[]string{"marked", "marked", "marked", "retrying", "due", "dead", "resent", "replayed"})
	id := 1010
	for range random.IntN(30) {
		id += oneOf(random, 1, 1, 1, 1, 1, 1, 3, 500)
		entry := fmt.Sprint(id) + word("", "type=Paid") + word("", "of=order/2", "of=order/3", "of=user/1") +
			word("", "", "occurred=-1h", "occurred=-1.000001s", "occurred=-500000h1us", "occurred=infinity") +
			word("", "", "", "published", "published=-1h", "published=-2h") + word(rowFailures...)
		for _, name := range names {
			if random.IntN(2) == 0 {
				entry += " " + name + ":" + oneOf(random, progress...)
			}
		}
		entries = append(entries, entry)
	}
	return outbox(strings.Join(entries, ";\n"))
}

// compare checks every figure that got promises for its purpose.
func (c *reference) compare(t *testing.T, got *Counter) {
	t.Helper()
	for i, s := range c.scopes() {
		want := *s.counts
		if i != totalScope {
			want.FirstPending = EventTime{}
			want.NextRetry = EventTime{}
		}
		want.BlocksPublishedAt = want.BlocksPublishedAt && !s.own && got.purpose == ForStatus
		if got.purpose == ForMetrics {
			want.Pending += want.Held
			want.Held = 0
			want.LongestDue = EventTime{}
			want.NextRetry = EventTime{}
			want.Aggregates = c.aggregatesOf(s.counts)
		}
		if counts := *got.scopes()[i].counts; counts != want {
			t.Errorf("purpose %d, scope %d (%s):\n got %+v\nwant %+v", got.purpose, i, s.mask, counts, want)
		}
	}
	if got.purpose == ForStatus && !reflect.DeepEqual(mergeFailures(got.Failures), mergeFailures(c.failures())) {
		t.Errorf("failures:\n got %+v\nwant %+v", mergeFailures(got.Failures), mergeFailures(c.failures()))
	}
}

func (c *reference) aggregatesOf(counts *Counts) int64 {
	waiting := make(map[aggregate.Ref]bool)
	for _, e := range c.events {
		for _, l := range e.Outstanding {
			wholeEvent := l.Subscriber == "" && l.FromEventRow
			if c.PerSubscriber[l.Subscriber] == counts && l.State != Dead && !wholeEvent {
				waiting[e.aggregateRef()] = true
			}
		}
	}
	return int64(len(waiting))
}

// failures returns a Failure for each retrying delivery.
func (c *reference) failures() []Failure {
	type key struct {
		Part
		fromEventRow bool
	}
	held := make(map[key][]int64)
	for _, e := range c.events {
		for _, l := range e.Outstanding {
			if l.Held && l.State != Retrying {
				blocker := key{l.Part(l.Behind), l.FromEventRow}
				held[blocker] = SortedUnique(append(held[blocker], e.ID))
			}
		}
	}
	failures := make(map[key]Failure)
	for _, e := range c.events {
		for _, l := range e.Outstanding {
			if l.State != Retrying {
				continue
			}
			k := key{l.Part(e.ID), l.FromEventRow}
			f := Failure{
				Subscribers: failures[k].Subscribers, FromEventRow: l.FromEventRow,
				EventType: e.EventType, AggregateType: e.AggregateType, RetryCount: l.RetryCount, LastError: l.LastError,
				Events: 1, FirstID: e.ID, NextRetry: EventTime{e.ID, *l.NextRetryAt},
				Held: int64(len(held[k])), Blocked: int64(min(1, len(held[k]))),
			}
			if l.Subscriber != "" {
				f.Subscribers = append(f.Subscribers, l.Subscriber)
			}
			failures[k] = f
		}
	}
	return slices.Collect(maps.Values(failures))
}

func mergeFailures(failures []Failure) map[string]Failure {
	merged := make(map[string]Failure)
	for _, f := range failures {
		key := fmt.Sprint(f.Subscribers, f.FromEventRow, f.EventType, f.AggregateType, f.RetryCount, f.LastError)
		if other, seen := merged[key]; seen {
			f.Events += other.Events
			f.Held += other.Held
			f.Blocked += other.Blocked
			f.FirstID = min(f.FirstID, other.FirstID)
			f.NextRetry.KeepEarlier(other.NextRetry.ID, other.NextRetry.At)
		}
		merged[key] = f
	}
	return merged
}
