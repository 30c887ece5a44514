package flow

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/outbox/outbox/dispatch"
)

// limiter is a receiver's rate limiter. It reports whether a call at the time now is accepted.
type limiter func(now time.Duration) bool

func bucket(perSecond, size int) limiter {
	l := rate.NewLimiter(rate.Limit(perSecond), size)
	return func(now time.Duration) bool { return l.AllowN(noon.Add(now), 1) }
}

func fixedWindow(n int, length time.Duration) limiter {
	windows := make(map[time.Duration]int)
	return func(now time.Duration) bool {
		windows[now/length]++
		return windows[now/length] <= n
	}
}

func slidingWindow(perSecond int) limiter {
	var taken []time.Duration
	return func(now time.Duration) bool {
		if len(taken) >= perSecond && now-taken[len(taken)-perSecond] < time.Second {
			return false
		}
		taken = append(taken, now)
		return true
	}
}

// limiters returns common rate limiting algorithms, each set to n calls per second.
func limiters(n int) map[string]limiter {
	return map[string]limiter{
		"bucket":         bucket(n, n),
		"small bucket":   bucket(n, 1+n/10),
		"least bucket":   bucket(n, burst(2*float64(n))),
		"fixed window":   fixedWindow(n, time.Second),
		"sliding window": slidingWindow(n),
	}
}

// refusals are the responses with which a receiver asks for fewer calls.
var refusals = map[string]dispatch.Outcome{"429": tooMany(0), "429 for 1 s": tooMany(time.Second)}

// limit makes the receiver respond with refusal to every call that the limiter rejects.
func (w *simulation) limit(takes limiter, refusal dispatch.Outcome) {
	w.respond = func(Event) dispatch.Outcome {
		if takes(w.now) {
			return ok
		}
		return refusal
	}
}

func TestFindsTheReceiversRate(t *testing.T) {
	t.Parallel()
	for perSecond, events := range map[int]int{2: 600, 50: 1000, 500: 10000} {
		for status, refusal := range refusals {
			for latency, slots := range map[time.Duration]int{time.Millisecond: 1, 5 * time.Millisecond: 64, 100 * time.Millisecond: 64} {
				for name, takes := range limiters(perSecond) {
					// This worker is too slow to have most of its calls refused, so it sets no limit.
					if perSecond == 500 && slots == 1 && refusal.Pause == 0 {
						continue
					}
					w := newSimulation(t)
					w.latency = latency
					w.slots = slots
					w.limit(takes, refusal)
					w.publish(events, "A")
					w.run(time.Hour)
					w.checkRate(fmt.Sprintf("%d/s, %s, %s, latency %s", perSecond, name, status, latency), perSecond)
				}
			}
		}
	}
}

// A limit on all events must not be mistaken for a per-tenant limit, even with few aggregates or
// many event types.
func TestFindsTheRateOfAnyMix(t *testing.T) {
	t.Parallel()
	const (
		perSecond = 50
		events    = 1000
	)
	for _, aggregates := range []int64{1, 2, 5, 30, events} {
		for _, kinds := range []int{1, 3, 40} {
			for status, refusal := range refusals {
				for name, takes := range limiters(perSecond) {
					w := newSimulation(t)
					w.limit(takes, refusal)
					random := rand.New(rand.NewPCG(1, 2))
					for i := range int64(events) {
						w.publishFor(i%aggregates, fmt.Sprint(random.IntN(kinds)))
					}
					w.run(time.Hour)
					w.checkRate(fmt.Sprintf("%d aggregates, %d kinds, %s, %s", aggregates, kinds, name, status), perSecond)
				}
			}
		}
	}
}

// checkRate checks that the subscriber stayed close to the receiver's limit of perSecond, with few
// wasted requests and no counted attempts.
func (w *simulation) checkRate(name string, perSecond int) {
	requests := float64(w.requests) / float64(w.lastID)
	took := w.now.Seconds() * float64(perSecond) / float64(w.lastID)
	longest := 1.5
	if w.pausedUntil > 2*time.Second { // each trial of a higher rate costs a pause
		longest = 1.7
	}
	if requests > 1.3 {
		w.t.Errorf("%s: got %.2f requests per event, want at most 1.3", name, requests)
	}
	if took > longest {
		w.t.Errorf("%s: took %.2f times as long as the limit requires, want at most %.1f", name, took, longest)
	}
	if w.counted > 0 {
		w.t.Errorf("%s: got %d attempts, want 0: refusals are free", name, w.counted)
	}
}

// nginx's limit_req immediately rejects requests beyond the burst. Without nodelay, it delays the
// requests within the burst.
func TestNginx(t *testing.T) {
	t.Parallel()
	const (
		interval = time.Second / 50
		burst    = 20
		events   = 600
	)
	for _, nodelay := range []bool{true, false} {
		for _, aggregates := range []int64{5, 30, events} {
			w := newSimulation(t)
			w.latency = time.Millisecond
			var freeAt, wait time.Duration
			w.delay = func() time.Duration { return wait }
			w.respond = func(Event) dispatch.Outcome {
				wait = 0
				freeAt = max(freeAt, w.now)
				if freeAt-w.now > burst*interval {
					return tooMany(0)
				}
				if !nodelay {
					wait = freeAt - w.now
				}
				freeAt += interval
				return ok
			}
			for i := range int64(events) {
				w.publishFor(i%aggregates, "A")
			}
			w.run(time.Hour)
			w.checkRate(fmt.Sprintf("%d aggregates, nodelay %t", aggregates, nodelay), 50)
		}
	}
}

// A limit must not outlive its cause because some calls are still refused at random.
func TestLimitEndsAmongRandomRefusals(t *testing.T) {
	t.Parallel()
	for _, percent := range []int{1, 5, 10, 25, 50} {
		w := newSimulation(t)
		w.slots = 1
		w.limit(bucket(20, 20), tooMany(0))
		w.publish(20000, "A")
		w.run(20 * time.Second)
		random := rand.New(rand.NewPCG(1, 2))
		w.limit(func(time.Duration) bool { return random.IntN(100) >= percent }, tooMany(0))
		w.runUntil(time.Minute, w.Unrestricted)
		if !w.Unrestricted() {
			t.Errorf("%d%% refused at random: status = %+v after a minute, want no limit", percent, w.Status())
		}
	}
}

func TestThrottlingEnds(t *testing.T) {
	t.Parallel()
	for _, pause := range []time.Duration{0, time.Second, 2 * time.Minute} {
		w := newSimulation(t)
		w.respond = func(Event) dispatch.Outcome { return tooMany(pause) }
		w.publish(5000, "A")
		w.run(2 * time.Minute)
		if w.requests > 200 {
			t.Errorf("pause %s: got %d requests in two minutes of refusals, want at most 200", pause, w.requests)
		}
		if w.Status().UnavailableSince.IsZero() {
			t.Errorf("pause %s: status = %+v, want an unavailable receiver", pause, w.Status())
		}
		w.respond = func(Event) dispatch.Outcome { return ok }
		w.run(15 * time.Second)
		if w.delivered < 4990 {
			t.Errorf("pause %s: %d delivered 15 s after the recovery, want at least 4990", pause, w.delivered)
		}
		for range 2 {
			w.now += maxWait
			w.publish(1, "A")
			w.run(time.Second)
		}
		if !w.Unrestricted() {
			t.Errorf("pause %s: status = %+v, want no limit: the refusals have ended", pause, w.Status())
		}
	}
}

// tenantLayouts are ways to mix a throttled tenant's events with n other events. Each layout calls
// tenant to publish an event of that tenant, and other to publish an unthrottled event.
var tenantLayouts = map[string]func(w *simulation, n int, tenant func(aggregate int64), other func()){
	"one event, long before": func(w *simulation, n int, tenant func(int64), other func()) {
		tenant(1)
		w.run(100 * time.Second)
		repeat(n, other)
	},
	"one event, just before": func(w *simulation, n int, tenant func(int64), other func()) {
		tenant(1)
		w.run(10 * time.Millisecond)
		repeat(n, other)
	},
	"one aggregate": func(_ *simulation, n int, tenant func(int64), other func()) {
		for range n {
			tenant(1)
			other()
		}
	},
	"a tenth of the aggregates": shuffled(0.1),
	"half of the aggregates":    shuffled(0.5),
	"a backlog ahead": func(_ *simulation, n int, tenant func(int64), other func()) {
		for i := range int64(300) {
			tenant(1 + i)
		}
		repeat(n, other)
	},
}

func shuffled(share float64) func(*simulation, int, func(int64), func()) {
	return func(w *simulation, n int, tenant func(int64), other func()) {
		random := rand.New(rand.NewPCG(3, 4))
		for n > 0 {
			if random.Float64() < share {
				tenant(1 + w.lastID)
				continue
			}
			other()
			n--
		}
	}
}

func repeat(n int, f func()) {
	for range n {
		f()
	}
}

func TestThrottledTenantStopsNoOthers(t *testing.T) {
	t.Parallel()
	const others = 500
	for layout, publish := range tenantLayouts {
		for _, refusal := range []dispatch.Outcome{tooMany(time.Second), tooMany(5 * time.Second), tooMany(30 * time.Second), tooMany(0), overloaded} {
			for _, latency := range []time.Duration{5 * time.Millisecond, 100 * time.Millisecond} {
				w := newSimulation(t)
				w.latency = latency
				throttled := make(map[int64]bool)
				w.respond = func(e Event) dispatch.Outcome {
					if throttled[e.ID] {
						return refusal
					}
					return ok
				}
				tenant := func(aggregate int64) { throttled[w.publishFor(aggregate, "A")] = true }
				publish(w, others, tenant, func() { w.publish(1, "A") })
				began := w.now
				w.runUntil(time.Hour, func() bool { return w.delivered == others })

				pause := refusal.Pause
				if pause == 0 { // allow time for a probe and its retest
					pause = 3 * maxProbeDelay
				}
				took := w.now - began
				// Each of the tenant's aggregates occupies a handler slot for one call too.
				unthrottled := time.Duration(others+len(w.behind)) * latency / time.Duration(w.slots)
				most := 2*unthrottled + 2*pause
				// A long streak of refusals lowers the rate limit, which needs several round trips
				// to recover.
				if len(w.behind) > 128 {
					most += 5 * latency
				}
				name := fmt.Sprintf("%s, pause %s, overloaded %t, latency %s", layout, refusal.Pause, refusal.Overloaded, latency)
				if took > most {
					t.Errorf("%s: the other events took %s, want at most %s: only the tenant must wait", name, took, most)
				}
				if w.counted > 0 {
					t.Errorf("%s: got %d attempts, want 0: refusals are free", name, w.counted)
				}
			}
		}
	}
}

// The tenant's refused events succeed later, so its limit looks like a limit on all events.
func TestTenantWithALimitSlowsNoOthers(t *testing.T) {
	t.Parallel()
	const (
		backlog = 300
		others  = 500
	)
	statuses := map[string]dispatch.Outcome{"503": overloaded, "503 for 1 s": pausing503.Outcome}
	maps.Copy(statuses, refusals)
	for status, refusal := range statuses {
		for _, aggregates := range []int64{1, 5, backlog} {
			for _, perSecond := range []int{1, 10} {
				w := newSimulation(t)
				takes := bucket(perSecond, perSecond)
				taken := 0
				w.respond = func(e Event) dispatch.Outcome {
					if e.ID > backlog {
						taken++
					} else if !takes(w.now) {
						return refusal
					}
					return ok
				}
				for i := range int64(backlog) {
					w.publishFor(i%aggregates, "A")
				}
				w.run(10 * time.Second)
				w.publish(others, "A")
				w.runUntil(2*time.Second, func() bool { return taken == others })
				if taken < others {
					t.Errorf("%s, %d aggregates, %d/s: %d others have arrived", status, aggregates, perSecond, taken)
				}
			}
		}
	}
}

// A steady stream of new events keeps trying to bypass the rate limit. That must not waste many
// calls if the receiver's limit applies to all events.
func TestFindsTheRateOfArrivingEvents(t *testing.T) {
	t.Parallel()
	const perSecond = 20
	for status, refusal := range refusals {
		for name, takes := range limiters(perSecond) {
			w := newSimulation(t)
			w.limit(takes, refusal)
			for range 1000 {
				w.publish(1, "A")
				w.runUntil(time.Second/perSecond/2, never)
			}
			w.run(time.Hour)
			w.checkRate(name+", "+status, perSecond)
		}
	}
}

// A receiver that has throttled one tenant may later refuse every event. It must then get only one
// probe per second.
func TestClosureAfterATenant(t *testing.T) {
	t.Parallel()
	w := newSimulation(t)
	closed := false
	w.respond = func(e Event) dispatch.Outcome {
		if closed || e.ID == 1 {
			return tooMany(time.Minute)
		}
		return ok
	}
	w.publish(500, "A")
	w.run(3 * time.Minute)
	closed = true
	w.requests = 0
	w.publish(5000, "A")
	w.run(50 * time.Second)
	most := maxDebt + w.slots + 60
	if w.requests > most {
		t.Errorf("got %d requests, want at most %d: one burst, and then a probe a second", w.requests, most)
	}
	if w.Status().UnavailableSince.IsZero() {
		t.Errorf("status = %+v, want an unavailable receiver", w.Status())
	}
}

// Each drain (a run that exits when nothing is deliverable) starts a new worker, and exits if the
// receiver requests a long pause. A throttled retry left by the previous drain must not pause the
// new worker before the other events are delivered.
func TestInheritedRetryPausesNoOthers(t *testing.T) {
	t.Parallel()
	w := newSimulation(t)
	w.slots = 1
	w.respond = func(e Event) dispatch.Outcome {
		if e.ID == 1 {
			return tooMany(time.Minute)
		}
		return ok
	}
	w.publish(500, "A")
	w.run(time.Minute)
	w.restart()
	w.run(5 * time.Second)
	if w.delivered != 499 {
		t.Errorf("%d delivered, want all 499 that are not throttled", w.delivered)
	}
}

// Probes must find the deliverable events even if both the oldest and the newest queued event
// belong to the failing tenant.
func TestProbesFindOthersAmongATenantsEvents(t *testing.T) {
	t.Parallel()
	for _, refusal := range []dispatch.Outcome{tooMany(0), overloaded, badGateway} {
		w := newSimulation(t)
		others := make(map[int64]bool)
		w.respond = func(e Event) dispatch.Outcome {
			if others[e.ID] {
				return ok
			}
			return refusal
		}
		w.publish(200, "A")
		w.run(30 * time.Second)
		for range 120 {
			others[w.publishFor(w.lastID, "A")] = true
			w.publish(1, "A")
			w.run(250 * time.Millisecond)
		}
		if w.delivered < len(others)-4 {
			t.Errorf("%+v: %d of %d live events have arrived", refusal, w.delivered, len(others))
		}

		w = newSimulation(t)
		w.respond = func(e Event) dispatch.Outcome {
			if e.ID > 100 && e.ID <= 120 {
				return ok
			}
			return refusal
		}
		w.publish(220, "A")
		w.runUntil(2*time.Minute, func() bool { return w.delivered == 20 })
		if w.delivered < 20 {
			t.Errorf("%+v: %d of 20 events of the backlog have arrived", refusal, w.delivered)
		}
	}
}

// A proxy refuses at once, whereas a success takes time. So a backlog begins with many refusals in
// a row, although they are random.
func TestQuickRefusalsAmongSlowSuccesses(t *testing.T) {
	t.Parallel()
	const events = 4000
	for seed := range uint64(10) {
		for _, percent := range []int{25, 50} {
			for _, success := range []time.Duration{50 * time.Millisecond, 300 * time.Millisecond} {
				w := newSimulation(t)
				w.latency = time.Millisecond
				random := rand.New(rand.NewPCG(seed, 0))
				var took time.Duration
				w.delay = func() time.Duration { return took }
				w.limit(func(time.Duration) bool {
					took = 0
					if random.IntN(100) >= percent {
						took = success/2 + time.Duration(random.Int64N(int64(success)))
					}
					return took > 0
				}, tooMany(0))
				w.publish(events, "A")
				w.runUntil(time.Hour, func() bool { return w.delivered >= events*99/100 })
				least := events * success / time.Duration(w.slots)
				if w.now > least*10/8+time.Second {
					t.Errorf("seed %d, %d%%: %s, but %s without refusals", seed, percent, w.now, least)
				}
			}
		}
	}
}

// If events that were refused together were also retried together, a rate limiter that responds
// with 503 would accept one burst per backoff, and always refuse the same events.
func TestBackoffSpreadsRetries(t *testing.T) {
	t.Parallel()
	const perSecond = 50
	for _, events := range []int{100, 600, 3000} {
		for name, takes := range limiters(perSecond) {
			w := newSimulation(t)
			w.latency = time.Millisecond
			w.limit(takes, overloaded)
			w.publish(events, "A")
			w.run(time.Hour)
			least := time.Duration(events) * time.Second / perSecond
			if w.now > least*3/2+3*maxWait {
				t.Errorf("%d events, %s: %s, but the limit allows %s", events, name, w.now, least)
			}
		}
	}
}

// A backlog arrives in pages, so an event can be refused twice within the first burst, while
// another one succeeds. That is no evidence of a tenant's limit, and must not end the shared one.
func TestBurstIsNoEvidenceOfATenant(t *testing.T) {
	t.Parallel()
	for seed := range uint64(200) {
		w := newSimulation(t)
		random := rand.New(rand.NewPCG(seed, 0))
		w.delay = func() time.Duration { return time.Duration(random.Int64N(int64(30 * time.Millisecond))) }
		w.limit(bucket(50, 20), tooMany(0))
		for range 6 {
			w.publish(100, "A")
			w.run(2 * w.delay())
		}
		w.run(time.Minute)
		if w.requests > 900 {
			t.Errorf("seed %d: %d requests for 600 events", seed, w.requests)
		}
	}
}

// The tenant's events are accepted after each pause, until its quota is used up again. With 429,
// those pauses would apply to all events.
func TestTenantWithAQuotaPausesNoOthers(t *testing.T) {
	t.Parallel()
	const pause = 5 * time.Second
	w := newSimulation(t)
	quota := fixedWindow(10, pause)
	w.respond = func(e Event) dispatch.Outcome {
		if e.ID <= 1000 && !quota(w.now) {
			return status503.withPause(pause).Outcome
		}
		return ok
	}
	for range 1000 {
		w.publishFor(1, "A")
	}
	for range 200 {
		began := w.now
		id := w.publishFor(-w.lastID, "A")
		arrived := false
		w.ended = func(e Event, o dispatch.Outcome, _ *dispatch.Outcome) { arrived = arrived || (e.ID == id && o == ok) }
		w.run(500 * time.Millisecond)
		if !arrived && began > 3*pause {
			t.Fatalf("another tenant's event of %s still waits, want it delivered within 500 ms", began)
		}
	}
}
