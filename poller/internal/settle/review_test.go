package settle

import (
	"context"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/internal/lib/pause"
)

// abandon inserts and marks events like a worker that is killed before it stamps them.
func (f *fixture) abandon(ids ...int64) {
	f.t.Helper()
	killed := NewStore(f.store.Target, NewStamper(f.store.Target, nil, nil, zerolog.Nop()))
	_, err := killed.Settle(f.t.Context(), f.insert(ids...))
	expect.NoError(f.t, err)
}

// blocksPerPage is the number of blocks that one search checks.
const blocksPerPage = reviewRows / reviewRowsPerBlock

// unfinishedBlocks gives each of the first n blocks an event that cannot be stamped yet.
func (f *fixture) unfinishedBlocks(n int64) {
	ids := make([]int64, n)
	for block := range n {
		ids[block] = block * idrange.BlockSize
	}
	f.insert(ids...)
	f.exec("INSERT INTO events.outbox_mark SELECT 'shop/mail', id >> 10, 0::bit(1024) FROM events.outbox")
}

const otherGroupStarts = "INSERT INTO events.outbox_subscriber (name, group_name, since) VALUES ('crm/sync', 'crm', now())"

// reviews returns the times at which reviews have begun.
func (f *fixture) reviews() (times []time.Duration) {
	for _, q := range f.queries {
		if q.name == "NextToStamp" && slices.Contains(q.bigints, reviewStart) {
			times = append(times, q.at)
		}
	}
	return times
}

// afterSteps returns the time from the start of a review to the step that follows n steps in vain.
// Each costs reviewIdleDelay, and a round makes steps without a pause until they have cost
// stampInterval.
func afterSteps(n int) time.Duration {
	round := roundUp(stampInterval, reviewIdleDelay)
	return (time.Duration(n) * reviewIdleDelay).Truncate(round)
}

func (f *fixture) leadAfter(d time.Duration) {
	f.stamper.isLeader = func() bool { return time.Since(f.began) >= d }
}

func TestWhenReviewsRun(t *testing.T) {
	t.Parallel()
	const slowSearch = reviewInterval / 5 // the rest after it far exceeds reviewInterval
	run := scenarios(t, namedGroup)
	run("only the leader reviews, once per reviewInterval", func(t *testing.T, f *fixture) {
		f.leadAfter(reviewInterval / 2)
		f.stampFor(reviewInterval * 5 / 2)
		expect.Items(t, "reviews", f.reviews(), reviewInterval, 2*reviewInterval)
	})
	run("a group with a hook reviews often, because it stamps for all groups", func(t *testing.T, f *fixture) {
		f.leadAfter(0)
		f.stamper.OnPublished = f.audit()
		f.exec(otherGroupStarts)
		f.stampFor(shortReviewInterval * 5 / 2)
		expect.Items(t, "reviews", f.reviews(), 0, shortReviewInterval, 2*shortReviewInterval)
	})
	run("it does so only while another group exists", func(t *testing.T, f *fixture) {
		f.leadAfter(0)
		f.stamper.OnPublished = f.audit()
		time.AfterFunc(reviewInterval*3/2, func() { f.exec(otherGroupStarts) })
		time.AfterFunc(reviewInterval*5/2, func() { f.exec("DELETE FROM events.outbox_subscriber WHERE group_name = 'crm'") })
		f.stampFor(reviewInterval * 9 / 2)
		want := []time.Duration{0, reviewInterval}
		for at := 2 * reviewInterval; at <= 3*reviewInterval; at += shortReviewInterval {
			want = append(want, at)
		}
		expect.Items(t, "reviews", f.reviews(), append(want, 4*reviewInterval)...)
		expect.Equal(t, "checks for another group", len(f.timesOf("OtherGroupExists")), 5)
	})
	run("another group does not concern a group without a hook", func(t *testing.T, f *fixture) {
		f.leadAfter(0)
		f.exec(otherGroupStarts)
		f.stampFor(reviewInterval * 3 / 2)
		expect.Items(t, "queries", f.takeQueries(), "NextToStamp", "NextToStamp")
	})
	for name, change := range map[string]string{
		"a bit":        "UPDATE events.outbox_mark SET bits = set_bit(bits, 0, 1) WHERE subscriber = 'shop/mail' AND block = 4",
		"a subscriber": "UPDATE events.outbox_subscriber SET patterns = '{Other}' WHERE name = 'shop/mail'",
	} {
		run("reviews stamp no block of a backlog, until "+name+" changes", func(t *testing.T, f *fixture) {
			f.leadAfter(0)
			f.unfinishedBlocks(5)
			f.exec(otherGroupStarts + "; INSERT INTO events.outbox_mark VALUES ('crm/sync', 4, ~0::bit(1024))")
			time.AfterFunc(reviewInterval*3/2, func() { f.exec(change) })
			f.stampFor(reviewInterval * 7 / 2)
			expect.Items(t, "reviews", f.reviews(), 0, reviewInterval, 2*reviewInterval, 3*reviewInterval)
			expect.Items(t, "times of stamps", f.timesOf("Stamp"), 2*reviewInterval)
			expect.Items(t, "published events", f.published(), 4*idrange.BlockSize)
		})
	}

	run("any replica reviews at once on request", func(t *testing.T, f *fixture) {
		const request = 10*stampInterval + stampInterval/2 // polling would serve it late
		time.AfterFunc(request, f.stamper.Review)
		f.stampFor(2 * reviewInterval)
		expect.Items(t, "reviews", f.reviews(), request)
	})
	run("a request during a review is served soon after it", func(t *testing.T, f *fixture) {
		f.unfinishedBlocks(10 * blocksPerPage)
		f.stamper.Review()
		time.AfterFunc(oneRound, f.stamper.Review)
		f.stampFor(10*reviewIdleDelay + shortReviewInterval + ms)
		expect.Equal(t, "reviews", len(f.reviews()), 2)
	})
	run("a request during a review does not wait for the rest that follows slow searches", func(t *testing.T, f *fixture) {
		const cycle = 2*slowSearch + shortReviewInterval // from one review to the next
		f.unfinishedBlocks(10)                           // A search has two statements.
		f.before = func(query) error {
			time.Sleep(slowSearch)
			return nil
		}
		f.stamper.Review()
		time.AfterFunc(slowSearch/2, f.stamper.Review)
		time.AfterFunc(cycle+slowSearch/2, f.stamper.Review)
		f.stampFor(2*cycle + slowSearch)
		expect.Equal(t, "reviews", len(f.reviews()), 3, "each request is served once the running review ends")
	})
	run("two slow searches in a row limit reviews to the share of pause.Rest, until one is fast", func(t *testing.T, f *fixture) {
		var rest pause.Rest
		rest.After(slowSearch)
		longRest := rest.After(slowSearch)
		second := slowSearch + reviewInterval
		third := second + slowSearch + longRest
		fourth := third + reviewInterval
		f.leadAfter(0)
		f.before = func(q query) error {
			if q.at <= second {
				time.Sleep(slowSearch)
			}
			return nil
		}
		f.stampFor(fourth + reviewInterval/2)
		expect.Items(t, "reviews", f.reviews(), 0, second, third, fourth)
	})
}

func TestReview(t *testing.T) {
	t.Parallel()
	run := scenarios(t, namedGroup)
	run("it stamps a killed worker's events without a pause, and ends at the highest id", func(t *testing.T, f *fixture) {
		f.abandon(-1, 1, idrange.BlockSize, math.MaxInt64)
		f.leadAfter(0)
		f.stampFor(reviewInterval / 2)
		expect.Items(t, "published events", f.published(), -1, 1, idrange.BlockSize, math.MaxInt64)
		expect.Items(t, "times of stamps", f.timesOf("Stamp"), 0, 0, 0, 0)
		expect.Items(t, "times of searches", f.timesOf("NextToStamp"), 0)
	})
	run("it visits one block per reviewIdleDelay on average while their events are locked", func(t *testing.T, f *fixture) {
		f.abandon(0, idrange.BlockSize, 2*idrange.BlockSize, 3*idrange.BlockSize, 4*idrange.BlockSize)
		f.stamper.lockedAt = time.Now()
		f.lock("outbox")
		f.leadAfter(0)
		f.stampFor(reviewInterval / 2)
		expect.Items(t, "times of stamps", f.timesOf("Stamp"), 0, afterSteps(1), afterSteps(2), afterSteps(3), afterSteps(4))
	})
	run("it reads one page of a backlog per reviewIdleDelay on average, and stamps what follows", func(t *testing.T, f *fixture) {
		f.unfinishedBlocks(4 * blocksPerPage)
		f.abandon(4 * blocksPerPage * idrange.BlockSize)
		f.leadAfter(0)
		f.stampFor(reviewInterval / 2)
		expect.Items(t, "times of searches", f.timesOf("FinishedBlocks"), 0, afterSteps(1), afterSteps(2), afterSteps(3), afterSteps(4))
		expect.Items(t, "times of stamps", f.timesOf("Stamp"), afterSteps(4))
	})
	run("slow pages of a backlog are limited to the share of pause.Rest", func(t *testing.T, f *fixture) {
		const slowPage = 2 * stampInterval
		var rest pause.Rest
		rest.After(slowPage)
		longRest := rest.After(slowPage)
		f.unfinishedBlocks(4 * blocksPerPage)
		f.before = func(q query) error {
			if q.name == "FinishedBlocks" {
				time.Sleep(slowPage)
			}
			return nil
		}
		f.leadAfter(0)
		f.stampFor(longRest * 5 / 2)
		expect.Items(t, "times of searches", f.timesOf("FinishedBlocks"), 0, slowPage, slowPage+longRest, slowPage+2*longRest)
	})
	run("a search that times out is repeated with fewer rows", func(t *testing.T, f *fixture) {
		f.before = func(q query) error {
			if slices.Contains(q.bigints, reviewRows) {
				return context.DeadlineExceeded
			}
			return nil
		}
		wantError(t, f.stamper.ReviewAll(t.Context()), context.DeadlineExceeded)
		expect.NoError(t, f.stamper.ReviewAll(t.Context()))
	})
	run("ReviewAll never pauses", func(t *testing.T, f *fixture) {
		f.unfinishedBlocks(3 * blocksPerPage)
		f.abandon(3 * blocksPerPage * idrange.BlockSize)
		expect.NoError(t, f.stamper.ReviewAll(t.Context()))
		expect.Items(t, "published events", f.published(), 3*blocksPerPage*idrange.BlockSize)
		expect.Items(t, "times of searches", f.timesOf("FinishedBlocks"), 0, 0, 0, 0)
		expect.Items(t, "times of stamps", f.timesOf("Stamp"), 0)
	})
	run("ReviewAll reports every error, and the hook takes effect once", func(t *testing.T, f *fixture) {
		f.abandon(1)
		f.stamper.OnPublished = f.audit()
		f.FailEach(t, func() error { return f.stamper.ReviewAll(t.Context()) })
		expect.Items(t, "published events", f.published(), 1)
		expect.Items(t, "audited events", f.audited(), 1)
	})
}
