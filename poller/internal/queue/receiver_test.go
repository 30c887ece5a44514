package queue

import (
	"slices"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/poller/internal/flow"
)

// These failures do not use up an attempt.
var (
	// unreachable can only be the receiver's fault.
	unreachable = dispatch.Outcome{Kind: dispatch.Retry, Free: true, Unavailable: true, Surely: true}
	// ambiguous may be the fault of the event or of the receiver.
	ambiguous = dispatch.Outcome{Kind: dispatch.Retry, Free: true, Unavailable: true}
	// rejected is a response such as 404, which may concern only that event.
	rejected = dispatch.Outcome{Kind: dispatch.Retry, Free: true, Unavailable: true, Scope: dispatch.ScopeDestination}
)

// throttled is a 429 that requests the given pause.
func throttled(pause time.Duration) dispatch.Outcome {
	return dispatch.Outcome{Kind: dispatch.Retry, Free: true, Scope: dispatch.ScopeRate, Pause: pause}
}

// openBreaker fails events until the receiver counts as unavailable, and leaves none of them in
// memory. A probe is allowed after [lanesFixture.wait].
func (b *lanesFixture) openBreaker(failure dispatch.Outcome) {
	b.t.Helper()
	for id := int64(10_000); b.Receiver().UnavailableSince.IsZero(); id += 100 {
		if id == 20_000 {
			b.t.Fatal("the receiver is available after 100 failures, want an open circuit breaker")
		}
		b.wait()
		b.offerAll(id)
		b.endWith(b.startOne(), failure)
		b.Discard()
		if b.Covers(b.taken[id].Aggregate, id) {
			b.settleAs(id, dispatch.Retry, true)
		}
	}
}

func (b *lanesFixture) wait() { b.now = b.now.Add(time.Minute) }

func TestRateLimits(t *testing.T) {
	t.Parallel()
	subtest(t, "a throttled event returns to the head of its lane", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 101)
		for range 2 {
			b.expectStarts(100)
			b.endWith(100, throttled(0))
		}
	})

	subtest(t, "resuming a subscriber ends the pause that its receiver has asked for", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100)
		b.expectStarts(100)
		b.endWith(100, throttled(time.Hour))
		b.offerAll(200)
		b.Pause(false) // The subscriber was not paused, so this does not resume it.
		b.expectStarts()
		b.Pause(true)
		b.Pause(false)
		b.expectStarts(200)
	})
	subtest(t, "a configured rate limit asks for a timer while an event waits for it", func(t *testing.T) {
		b := newLanesFixture(t, withOnePerSecond)
		b.offerAll(100)
		b.expectStarts(100)
		expect.Equal(t, "Paced", b.taken[100].Paced, true, "the next call has to wait")
		expect.Equal(t, "StartAt", b.StartAt(), time.Time{}, "no event waits")
		b.offerAll(200)
		b.expectStarts()
		expect.Equal(t, "StartAt", b.StartAt().Sub(noon).Round(time.Second), time.Second, "one event may start each second")
		b.Pause(true)
		expect.Equal(t, "StartAt", b.StartAt(), time.Time{}, "the subscriber is paused")
		b.Pause(false)
		b.now = b.StartAt()
		b.expectStarts(200)
	})
	subtest(t, "a refused event is retested first once another has succeeded", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 200)
		b.endWith(b.startOne(), throttled(time.Millisecond))
		b.settleAs(100, dispatch.Retry, true)
		b.now = b.now.Add(time.Second)
		b.deliver(200)
		b.offerAll(300)
		b.offer(testRow(100, Due))
		b.offer(testRow(400, Due))
		b.now = b.now.Add(time.Second)
		retested := b.startOne()
		expect.Equal(t, "next event", retested, 100, "its result shows whether all events share the limit")
	})
	subtest(t, "failures are reported as they are stored", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offerAll(100, 200, 300)
		b.expectStarts(100, 200, 300)
		b.end(100, dispatch.Delivered)
		refusal := throttled(0)
		refusal.Delay = time.Minute
		b.endWith(200, refusal)
		wakeLoop := b.endWith(300, throttled(time.Hour))
		expect.Equal(t, "wakeLoop", wakeLoop, true, "the loop must set a timer for the end of the pause")
		b.expectOutcomes(100, 300)
		expect.Equal(t, "stored delay", b.outcomes[1].Result.Delay, time.Hour, "the receiver has asked for that pause")
		want := []dispatch.Outcome{throttled(0), *b.outcomes[1].Result}
		expect.List(t, "reports", b.reports, want, "event 200 is requeued without a delay, and 300 is stored")
	})
}

func TestOpenBreaker(t *testing.T) {
	t.Parallel()
	for name, state := range map[string]State{"new events": Pending, "retries": Due} {
		subtest(t, "one of the "+name+" probes, and its success starts the others in order", func(t *testing.T) {
			b := newLanesFixture(t)
			b.openBreaker(unreachable)
			for _, id := range []int64{100, 300, 200} {
				b.offer(testRow(id, state))
			}
			b.expectStarts()
			b.wait()
			b.expectStarts(300) // The first probe is the newest event.
			wakeLoop := b.end(300, dispatch.Delivered)
			expect.Equal(t, "wakeLoop", wakeLoop, true, "the loop must start the other events")
			b.expectStarts(100, 200)
		})
	}
	subtest(t, "a probe that is split does not delay the next one", func(t *testing.T) {
		b := newLanesFixture(t)
		b.openBreaker(unreachable)
		b.offerAll(100)
		b.wait()
		b.Split(b.expectBatch(9, []int64{100}), nil)
		b.expectStarts(100)
	})
	subtest(t, "a probe needs a free slot", func(t *testing.T) {
		b := newLanesFixture(t, withSlots(1))
		b.openBreaker(unreachable)
		b.offerAll(100)
		b.wait()
		b.expectStarts(100)
		b.offerAll(200)
		b.wait()
		b.expectStarts()
	})
	subtest(t, "after rejections new events are tried, but retries wait", func(t *testing.T) {
		b := newLanesFixture(t)
		b.openBreaker(rejected)
		b.offer(testRow(100, Due))
		b.offerAll(200, 300)
		b.expectStarts(200, 300)
	})
	subtest(t, "an event that has paid an attempt for the outage is recalled once it is settled", func(t *testing.T) {
		b := newLanesFixture(t)
		for _, state := range []State{Pending, Due} { // Only the second failure counts.
			b.offer(testRow(100, state))
			b.endWith(b.startOne(), dispatch.Outcome{Kind: dispatch.Retry, Unavailable: true, Delay: time.Hour})
			if state == Pending {
				b.settleAs(100, dispatch.Retry, true)
			}
		}
		b.openBreaker(ambiguous)
		expect.List(t, "recalls", b.TakeRecalls(), nil, "the failure may not be committed")
		b.settleAs(100, dispatch.Retry, true)
		expect.List(t, "recalls", b.TakeRecalls(), []flow.Recall{{ID: 100, Failures: 1}}, "the failure is committed")
		expect.List(t, "recalls", b.TakeRecalls(), nil, "the recall has been taken")
	})
	subtest(t, "retries are loaded during a partial outage only if none is left to probe with", func(t *testing.T) {
		b := newLanesFixture(t)
		b.offer(testRow(100, Due))
		expect.Equal(t, "WantsRetries", b.WantsRetries(), true, "the receiver is available")
		b.Discard()
		b.openBreaker(ambiguous)
		expect.Equal(t, "WantsRetries", b.WantsRetries(), true, "no retry is in memory")
		b.Defer(testKey(1), 100)
		expect.Equal(t, "WantsRetries", b.WantsRetries(), false, "a reload waits")
		b.ApplyReload(b.expectReloads(100)[0], []*Row{testRow(100, Due)}, 4, false)
		expect.Equal(t, "WantsRetries", b.WantsRetries(), false, "a retry is ready")
	})
}

// After a failed probe, full queues store events as retries, to make room for events that the
// receiver may accept. The memory here holds 16 events.
func TestParking(t *testing.T) {
	t.Parallel()
	type limits = []func(*Limits)
	byBytes := limits{withRows(1000), withBytes(16 * rowBytes)}
	for name, tc := range map[string]struct {
		limits         limits
		failure        dispatch.Outcome
		queued, parked int
	}{
		"three quarters of the rows may stay":     {nil, ambiguous, 12, 0},
		"more rows are reduced to one quarter":    {nil, ambiguous, 13, 9},
		"three quarters of the bytes may stay":    {byBytes, ambiguous, 12, 0},
		"more bytes are reduced to one quarter":   {byBytes, ambiguous, 13, 9},
		"the settler's backpressure applies":      {limits{withUnsettled(3)}, ambiguous, 13, 2},
		"the events of a batch handler stay":      {limits{withBatches(1)}, ambiguous, 13, 0},
		"events stay if none can succeed":         {nil, unreachable, 13, 0},
		"events stay if each is to be tried once": {nil, rejected, 13, 0},
	} {
		subtest(t, name, func(t *testing.T) {
			b := newLanesFixture(t, append(limits{withRows(16)}, tc.limits...)...)
			b.openBreaker(tc.failure)
			for i := range tc.queued + 1 {
				b.offerAll(int64(100 * i))
			}
			b.wait()
			probe := b.startOne()
			b.endWith(probe, tc.failure)
			parked := slices.DeleteFunc(b.outcomes, func(o Outcome) bool { return o.Row.ID == probe })
			expect.Equal(t, "parked events", len(parked), tc.parked, name)
			for _, o := range parked {
				expect.Equal(t, "outcome", o.Result.Kind, dispatch.Retry, "a parked event is delivered later")
				expect.Equal(t, "Free", o.Result.Free, true, "no handler was called")
			}
		})
	}
}
