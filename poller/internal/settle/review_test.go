package settle

import (
	"context"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/rs/zerolog"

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

func wholeSeconds(times []time.Duration) (seconds []int) {
	for _, at := range times {
		seconds = append(seconds, int(at/time.Second))
	}
	return seconds
}

func (f *fixture) leadAfter(d time.Duration) {
	f.stamper.isLeader = func() bool { return time.Since(f.began) >= d }
}

func TestWhenReviewsRun(t *testing.T) {
	t.Parallel()
	run := scenarios(t, namedGroup)
	run("only the leader reviews, every five seconds", func(t *testing.T, f *fixture) {
		f.leadAfter(time.Second)
		f.stampFor(11 * time.Second)
		wantList(t, "reviews", f.reviews(), 5*time.Second, 10*time.Second)
	})
	run("a named group with a hook reviews often, because it stamps for all groups", func(t *testing.T, f *fixture) {
		f.leadAfter(0)
		f.stamper.OnPublished = f.audit()
		f.stampFor(600 * ms)
		wantList(t, "reviews", f.reviews(), 0, 250*ms, 500*ms)
	})
	run("reviews of an unchanged backlog rest for five seconds a block", func(t *testing.T, f *fixture) {
		f.leadAfter(0)
		f.unfinishedBlocks(5)
		f.stampFor(40 * time.Second)
		wantList(t, "seconds of the reviews", wholeSeconds(f.reviews()), 0, 5, 25)
	})
	for name, change := range map[string]string{
		"a flag":       "UPDATE events.outbox_mark SET bits = set_bit(bits, 9, 1) WHERE block = 4",
		"a subscriber": "UPDATE events.outbox_subscriber SET patterns = '{Other}'",
	} {
		run("a change of "+name+" ends that rest", func(t *testing.T, f *fixture) {
			f.leadAfter(0)
			f.unfinishedBlocks(5)
			time.AfterFunc(12*time.Second, func() { f.exec(change) })
			f.stampFor(22 * time.Second)
			wantList(t, "seconds of the reviews", wholeSeconds(f.reviews()), 0, 5, 15)
		})
	}
	run("any replica reviews at once on request", func(t *testing.T, f *fixture) {
		time.AfterFunc(1050*ms, f.stamper.Review)
		f.stampFor(10 * time.Second)
		wantList(t, "reviews", f.reviews(), 1050*ms)
	})
	run("a request during a review is served soon after it", func(t *testing.T, f *fixture) {
		f.unfinishedBlocks(10)
		f.stamper.Review()
		time.AfterFunc(10*ms, f.stamper.Review)
		f.stampFor(790 * ms)
		expect.Equal(t, "reviews", len(f.reviews()), 2)
	})
	run("a request during a review does not wait for the rest that follows slow searches", func(t *testing.T, f *fixture) {
		f.unfinishedBlocks(10) // A review makes 11 searches.
		f.before = func(q query) error {
			if slices.Contains(q.bigints, reviewRows) {
				time.Sleep(time.Second)
			}
			return nil
		}
		f.stamper.Review()
		time.AfterFunc(500*ms, f.stamper.Review)
		time.AfterFunc(11500*ms, f.stamper.Review)
		f.stampFor(24 * time.Second)
		expect.Equal(t, "reviews", len(f.reviews()), 3, "each request is served once the running review ends")
	})
	run("two slow searches in a row limit reviews to 2% of the time, until one is fast", func(t *testing.T, f *fixture) {
		f.leadAfter(0)
		f.before = func(q query) error {
			if q.at < 10*time.Second {
				time.Sleep(time.Second)
			}
			return nil
		}
		f.stampFor(63 * time.Second)
		wantList(t, "reviews", f.reviews(), 0, 6*time.Second, 57*time.Second, 62*time.Second)
	})
}

func TestReview(t *testing.T) {
	t.Parallel()
	run := scenarios(t, namedGroup)
	run("it stamps a killed worker's events without a pause, and ends at the highest id", func(t *testing.T, f *fixture) {
		f.abandon(-1, 1, BlockSize, math.MaxInt64)
		f.leadAfter(0)
		f.stampFor(time.Second)
		wantList(t, "published events", f.published(), -1, 1, BlockSize, math.MaxInt64)
		wantList(t, "times of searches", f.timesOf("NextToStamp"), 0, 0, 0, 0)
	})
	run("it visits only two blocks per interval while it stamps nothing", func(t *testing.T, f *fixture) {
		f.unfinishedBlocks(5)
		f.leadAfter(0)
		f.stampFor(time.Second)
		wantList(t, "times of stamps", f.timesOf("Stamp"), 0, 0, 100*ms, 100*ms, 200*ms)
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
