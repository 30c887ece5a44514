package flow

import (
	"fmt"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
)

// lastBadGateway is the dispatcher's outcome for a 502 on an event's last attempt.
var lastBadGateway = dispatch.Outcome{Kind: dispatch.Dead, Scope: dispatch.ScopeReceiver, Unavailable: true}

func TestRepeatedFailuresOfOneEvent(t *testing.T) {
	t.Parallel()
	soon := badGateway
	soon.Delay = 10 * ms
	pausing := status502.withPause(time.Minute).Outcome
	pausing.Free = true
	slow := unreachable
	slow.Delay = 5 * time.Second
	for _, tt := range []struct {
		name    string
		failure dispatch.Outcome
		want    []string
	}{
		{"a bad event's attempt counts at once", bad, []string{"counted retry in 1h0m0s"}},
		{"a blocked event's attempts never count", blocked, []string{"free retry in 5s", "free retry in 5s"}},
		{"an ambiguous failure is free once", badGateway, []string{"free retry in 1s", "counted retry in 1h0m0s"}},
		{"the free retry is no later than a counted one", soon, []string{"free retry in 10ms", "counted retry in 10ms"}},
		{"a dead letter starts afresh when it is retried", lastBadGateway, []string{"free retry in 1s", "dead", "free retry in 1s"}},
		{"an ambiguous failure keeps its pause", pausing, []string{"free retry in 1m0s"}},
		{"an open breaker keeps the event in memory", slow, []string{"free retry in 5s", "free retry in 5s", "requeued"}},
	} {
		example(t, tt.name, func(d *driver) {
			for i, want := range tt.want {
				d.wantStored(fmt.Sprint("failure ", i+1), d.call(event(1), tt.failure), want)
			}
		})
	}
	example(t, "an earlier worker's failure was the free one, if others succeed", func(d *driver) {
		d.calls(1, ok)
		d.wantStored("the retry's failure", d.call(asRetry(event(1)), badGateway), "counted retry in 1h0m0s")
	})
}

func TestFailuresInAnOutage(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name    string
		failure dispatch.Outcome
		earlier int
		want    string
	}{
		{"the 502 that opens the breaker stays in memory", badGateway, 9, "requeued"},
		{"a 404 makes room for another event at once", notFound, 9, "free retry in 1s"},
		{"a probe with 502 makes room", badGateway, 30, "free retry in 1s"},
		{"a probe with 503 makes room", overloaded, 20, "free retry in 1s"},
		{"a probe without a connection stays, since no other event would succeed", unreachable, 30, "requeued"},
		{"a requested pause is stored", noConnection.withPause(time.Minute).Outcome, 30, "free retry in 1m0s"},
	} {
		example(t, tt.name, func(d *driver) {
			d.calls(tt.earlier, tt.failure)
			d.wantStored("the failure", d.call(event(1), tt.failure), tt.want)
		})
	}
	example(t, "an event can fail once more for free afterwards", func(d *driver) {
		d.call(event(1), badGateway)
		d.calls(certainStreak, unreachable)
		d.calls(1, ok)
		d.wantStored("the first failure", d.call(event(1), badGateway), "free retry in 1s")
		d.wantStored("the second failure", d.call(event(1), badGateway), "counted retry in 1h0m0s")
	})
	example(t, "so can an unknown retry, which may have been parked without a try", func(d *driver) {
		d.calls(certainStreak, unreachable)
		d.calls(1, ok)
		d.wantStored("the retry's failure", d.call(asRetry(event(1)), badGateway), "free retry in 1s")
	})
}

func TestRequeuedEventIsLoggedAsAFreeRetry(t *testing.T) {
	t.Parallel()
	newDriver(t).wantStored("a requeued last attempt", Requeued(&lastBadGateway), "free retry in 0s")
}

func TestRetrySoon(t *testing.T) {
	t.Parallel()
	after := func(delay time.Duration, o dispatch.Outcome) dispatch.Outcome {
		o.Delay = delay
		o.Free = true
		return o
	}
	for _, tt := range []struct {
		name              string
		stored            dispatch.Outcome
		stalled, progress bool
	}{
		{"an early backoff after 429", after(999*ms, slowDown), true, true},
		{"an early backoff after 503", after(999*ms, overloaded), true, true},
		{"a backoff of a second", after(time.Second, slowDown), false, true},
		{"a short pause", status429.withPause(ms).Outcome, false, true},
		{"a pause of ten seconds", tooMany(10 * time.Second), false, false},
		{"a free retry after 502", after(ms, badGateway), false, true},
		{"a pause after 502", after(ms, status502.withPause(ms).Outcome), false, false},
		{"a counted retry", status502.Outcome, false, false},
		{"an unreachable receiver", unreachable, false, false},
		{"a blocked event", blocked, false, false},
	} {
		example(t, tt.name, func(d *driver) {
			check(d, "a stalled drain waits", RetrySoon(&tt.stored, false), tt.stalled)
			check(d, "a drain that makes progress waits", RetrySoon(&tt.stored, true), tt.progress)
		})
	}
}
