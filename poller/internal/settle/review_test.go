package settle

import (
	"context"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/testrig/expect"
)

// abandon inserts and marks events like a worker that is killed before it stamps them.
func (f *fixture) abandon(ids ...int64) {
	f.t.Helper()
	killed := NewStore(f.store.Target, NewStamper(f.store.Target, nil, nil, zerolog.Nop()))
	_, err := killed.Settle(f.t.Context(), f.insert(ids...))
	expect.NoError(f.t, err)
}

// unfinishedBlocks gives each of the first n blocks an event that cannot be stamped yet.
func (f *fixture) unfinishedBlocks(n int64) {
	for block := range n {
		f.insert(block * BlockSize)
	}
	f.exec("INSERT INTO events.outbox_mark SELECT 'shop/mail', id >> 10, 0::bit(1024) FROM events.outbox")
}

// reviews returns the times at which reviews have begun.
func (f *fixture) reviews() (times []time.Duration) {
	for _, q := range f.queries {
		if slices.Contains(q.bigints, reviewStart) {
			times = append(times, q.at)
		}
	}
	return times
}

// afterBlocks returns the time from the start of a review to the search that follows n blocks with
// nothing to stamp. Each block costs reviewIdleDelay, and a round visits blocks without a pause
// until they have cost stampInterval.
func afterBlocks(n int) time.Duration {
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
		wantList(t, "reviews", f.reviews(), reviewInterval, 2*reviewInterval)
	})
	run("a named group with a hook reviews often, because it stamps for all groups", func(t *testing.T, f *fixture) {
		f.leadAfter(0)
		f.stamper.OnPublished = f.audit()
		f.stampFor(shortReviewInterval * 5 / 2)
		wantList(t, "reviews", f.reviews(), 0, shortReviewInterval, 2*shortReviewInterval)
	})

	// The first review finds a backlog, and the second takes its digest. From then on the stamper
	// checks once per reviewInterval whether the rest is over.
	const backlogSize = 5
	secondReview := afterBlocks(backlogSize) + reviewInterval
	secondReviewEnd := secondReview + afterBlocks(backlogSize)
	run("reviews of an unchanged backlog rest for backlogRestPerBlock a block", func(t *testing.T, f *fixture) {
		const rest = (backlogSize - 1) * backlogRestPerBlock
		lastVisit := secondReview + afterBlocks(backlogSize-1)
		thirdReview := secondReviewEnd + roundUp(lastVisit+rest-secondReviewEnd, reviewInterval)
		f.leadAfter(0)
		f.unfinishedBlocks(backlogSize)
		f.stampFor(thirdReview + rest*3/4)
		wantList(t, "reviews", f.reviews(), 0, secondReview, thirdReview)
	})
	for name, change := range map[string]string{
		"a flag":       "UPDATE events.outbox_mark SET bits = set_bit(bits, 9, 1) WHERE block = 4",
		"a subscriber": "UPDATE events.outbox_subscriber SET patterns = '{Other}'",
	} {
		run("a change of "+name+" ends that rest", func(t *testing.T, f *fixture) {
			secondCheck := secondReviewEnd + 2*reviewInterval
			f.leadAfter(0)
			f.unfinishedBlocks(backlogSize)
			time.AfterFunc(secondCheck-reviewInterval/2, func() { f.exec(change) })
			f.stampFor(secondCheck + reviewInterval*3/2)
			wantList(t, "reviews", f.reviews(), 0, secondReview, secondCheck)
		})
	}

	run("any replica reviews at once on request", func(t *testing.T, f *fixture) {
		const request = 10*stampInterval + stampInterval/2 // polling would serve it late
		time.AfterFunc(request, f.stamper.Review)
		f.stampFor(2 * reviewInterval)
		wantList(t, "reviews", f.reviews(), request)
	})
	run("a request during a review is served soon after it", func(t *testing.T, f *fixture) {
		f.unfinishedBlocks(10)
		f.stamper.Review()
		time.AfterFunc(oneRound, f.stamper.Review)
		f.stampFor(10*reviewIdleDelay + shortReviewInterval + ms)
		expect.Equal(t, "reviews", len(f.reviews()), 2)
	})
	run("a request during a review does not wait for the rest that follows slow searches", func(t *testing.T, f *fixture) {
		const cycle = 11*slowSearch + shortReviewInterval // from one review to the next
		f.unfinishedBlocks(10)                            // A review makes 11 searches.
		f.before = func(q query) error {
			if slices.Contains(q.bigints, reviewRows) {
				time.Sleep(slowSearch)
			}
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
		wantList(t, "reviews", f.reviews(), 0, second, third, fourth)
	})
}

func TestReview(t *testing.T) {
	t.Parallel()
	run := scenarios(t, namedGroup)
	run("it stamps a killed worker's events without a pause, and ends at the highest id", func(t *testing.T, f *fixture) {
		f.abandon(-1, 1, BlockSize, math.MaxInt64)
		f.leadAfter(0)
		f.stampFor(reviewInterval / 2)
		wantList(t, "published events", f.published(), -1, 1, BlockSize, math.MaxInt64)
		wantList(t, "times of searches", f.timesOf("NextToStamp"), 0, 0, 0, 0)
	})
	run("it visits one block per reviewIdleDelay on average while it stamps nothing", func(t *testing.T, f *fixture) {
		f.unfinishedBlocks(5)
		f.leadAfter(0)
		f.stampFor(reviewInterval / 2)
		wantList(t, "times of stamps", f.timesOf("Stamp"), 0, afterBlocks(1), afterBlocks(2), afterBlocks(3), afterBlocks(4))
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
		f.unfinishedBlocks(3)
		f.abandon(3 * BlockSize)
		expect.NoError(t, f.stamper.ReviewAll(t.Context()))
		wantList(t, "published events", f.published(), 3*BlockSize)
		wantList(t, "times of stamps", f.timesOf("Stamp"), 0, 0, 0, 0)
	})
	run("ReviewAll reports every error, and the hook takes effect once", func(t *testing.T, f *fixture) {
		f.abandon(1)
		f.stamper.OnPublished = f.audit()
		f.FailEach(t, func() error { return f.stamper.ReviewAll(t.Context()) })
		wantList(t, "published events", f.published(), 1)
		wantList(t, "audited events", f.audited(), 1)
	})
}
