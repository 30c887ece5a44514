package yield

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

var seeds = flag.Uint64("yield.seeds", 25, "the number of random scenarios for each property")

const ms = time.Millisecond

func (h handler) times(n int) []handler { return slices.Repeat([]handler{h}, n) }

func query(d time.Duration) handler { return handler{queries: 1, query: d} }
func api(d time.Duration) handler   { return handler{after: d} }

// rate returns the calls of the subscribers from first up to end, relative to those of unlimited.
func rate(limited, unlimited result, first, end int) float64 {
	var got, possible int
	for i := first; i < end; i++ {
		got += limited.calls[i]
		possible += unlimited.calls[i]
	}
	return float64(got) / float64(possible)
}

// TestFirstSeconds plays the cases of the benchmarks guest and pool, from the start of a backlog.
func TestFirstSeconds(t *testing.T) {
	t.Parallel()
	queries := query(20 * ms)
	calls := api(200 * ms)
	for name, c := range map[string]struct {
		scenario
		p50     time.Duration
		rate    float64 // of each half of the subscribers
		reduced bool
	}{
		"queries":      {scenario{handlers: queries.times(10)}, 60 * ms, 0.95, true},
		"requests":     {scenario{handlers: queries.times(10), requests: 150}, 60 * ms, 0.95, true},
		"cache":        {scenario{handlers: handler{queries: 1, query: 20 * ms, cached: 0.9}.times(5)}, 60 * ms, 0.65, true},
		"single":       {scenario{handlers: queries.times(1)}, 30 * ms, 0.95, true},
		"quick":        {scenario{handlers: query(2 * ms).times(3)}, 5 * ms, 0.95, true},
		"api":          {scenario{handlers: calls.times(10)}, ms, 0.95, false},
		"query first":  {scenario{handlers: handler{queries: 1, query: 2 * ms, after: 200 * ms}.times(10)}, 20 * ms, 0.9, true},
		"api first":    {scenario{handlers: handler{queries: 1, query: 5 * ms, before: 200 * ms}.times(10)}, 20 * ms, 0.8, true},
		"busy api":     {scenario{handlers: calls.times(10), clients: 40}, 100 * ms, 0.85, false},
		"late api":     {scenario{handlers: calls.times(10), clients: 40, clientsFrom: time.Second}, 100 * ms, 0.95, false},
		"busy queries": {scenario{handlers: queries.times(10), clients: 40}, 200 * ms, 0.33, true},
		"mixed":        {scenario{handlers: slices.Concat(queries.times(5), calls.times(5))}, 60 * ms, 0.85, true},
	} {
		t.Run(name, func(t *testing.T) {
			c.jitter = 0.02
			got := simulate(c.scenario, true)
			unlimited := simulate(c.scenario, false)
			n := len(c.handlers)
			lowest := min(rate(got, unlimited, 0, (n+1)/2), rate(got, unlimited, n/2, n))
			if got.p50 > c.p50 || lowest < c.rate || got.reduced != c.reduced {
				t.Errorf("got a p50 of %s, %.2f of the rate and a report: %t; want at most %s, at least %.2f and %t",
					got.p50, lowest, got.reduced, c.p50, c.rate, c.reduced)
			}
		})
	}
}

// draw makes the random choices of a scenario.
type draw struct{ *rand.Rand }

func (d draw) of(choices ...time.Duration) time.Duration { return choices[d.IntN(len(choices))] }

// poolUser returns a handler that spends most of its time in queries.
func (d draw) poolUser() handler {
	return handler{queries: 1 + d.IntN(3), query: d.of(2*ms, 5*ms, 20*ms), before: d.of(0, ms), after: d.of(0, ms)}
}

// property checks a rule for random scenarios, to which check adds the handlers. The rules are
// statistical, so with more seeds a few scenarios miss their thresholds.
func property(t *testing.T, check func(*testing.T, draw, scenario)) {
	t.Parallel()
	for seed := range *seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			d := draw{rand.New(rand.NewPCG(seed, 2))}
			check(t, d, scenario{
				seed:     seed,
				size:     []int{2, 4, 4, 10, 25}[d.IntN(5)],
				jitter:   []float64{0.02, 0.2, 0.6}[d.IntN(3)],
				warmUp:   5 * time.Second,
				requests: []int{2, 20, 150, 500}[seed%4],
			})
		})
	}
}

func TestSubscribersWithoutThePoolKeepTheirSpeed(t *testing.T) {
	property(t, func(t *testing.T, d draw, sc scenario) {
		h := api(d.of(50*ms, 200*ms, 500*ms))
		h.from = d.of(0, 0, time.Second)
		n := 1 + d.IntN(5)
		sc.handlers = slices.Concat(h.times(n), d.poolUser().times(d.IntN(8)))
		sc.clients = sc.size * []int{0, 1, 10}[d.IntN(3)]
		sc.clientsFrom = d.of(0, time.Second, 4*time.Second)
		sc.requestDeadline = d.of(0, 50*ms)
		for i := range n {
			sc.handlers[i].failing = []float64{0, 0, 0.1}[d.IntN(3)]
			sc.handlers[i].hangs = d.IntN(3)
		}
		got := rate(simulate(sc, true), simulate(sc, false), 0, n)
		if got < 0.9 {
			t.Errorf("got %.2f of the rate, want at least 0.9, in %+v", got, sc)
		}
	})
}

func TestPoolStaysBusyWithAShortQueue(t *testing.T) {
	property(t, func(t *testing.T, d draw, sc scenario) {
		h := d.poolUser()
		n := 1 + d.IntN(20)
		sc.handlers = h.times(n)
		got := simulate(sc, true)
		// Each subscriber may always run one call.
		unavoidable := h.query * time.Duration(max(n, sc.size)) / time.Duration(sc.size)
		if got.p50 > 4*unavoidable {
			t.Errorf("got a p50 of %s, want at most 4 times %s, in %+v", got.p50, unavoidable, sc)
		}
		if got.utilisation < 0.9 {
			t.Errorf("got a utilisation of %.2f, want at least 0.9, in %+v", got.utilisation, sc)
		}
		if slices.Min(got.calls) < slices.Max(got.calls)/5 {
			t.Errorf("got the calls %v, want a similar number for each subscriber, in %+v", got.calls, sc)
		}
	})
}

func TestRequestsWaitForAtMostThreeQueries(t *testing.T) {
	property(t, func(t *testing.T, d draw, sc scenario) {
		h := query(d.of(5*ms, 20*ms, 100*ms, 200*ms))
		sc.size = 4
		sc.handlers = h.times(10)
		if got := simulate(sc, true).p50; got > 3*h.query {
			t.Errorf("got a p50 of %s, want at most 3 times %s, in %+v", got, h.query, sc)
		}
	})
}

// A pool reports no wait for an acquisition that is cancelled.
func TestQueriesMeetTheirDeadline(t *testing.T) {
	property(t, func(t *testing.T, d draw, sc scenario) {
		h := query(200 * ms)
		h.deadline = 500 * ms
		h.after = d.of(0, 0, 30*ms)
		h.events = []int{150, 0}[d.IntN(2)]
		sc.size = 4
		sc.jitter = min(sc.jitter, 0.1)
		sc.handlers = h.times(1 + d.IntN(2))
		sc.length = 20 * time.Second
		if got := simulate(sc, true).missed; got > 0.05 {
			t.Errorf("%.3f of the calls missed their deadline, want at most 0.05, in %+v", got, sc)
		}
	})
}

func TestWindowsCloseAfterTheBacklog(t *testing.T) {
	property(t, func(t *testing.T, d draw, sc scenario) {
		h := d.poolUser()
		h.events = 1 + d.IntN(100)
		sc.handlers = h.times(1 + d.IntN(3))
		sc.warmUp = 0
		sc.length = 15 * time.Second
		got := simulate(sc, true)
		if got.open || slices.Min(got.calls) != h.events {
			t.Errorf("got the calls %v and an open window: %t; want all events and no further step, in %+v", got.calls, got.open, sc)
		}
	})
}

func TestBurstStartsQuickly(t *testing.T) {
	property(t, func(t *testing.T, d draw, sc scenario) {
		h := api(d.of(200*ms, 2*time.Second))
		h.events = 1 + d.IntN(concurrency)
		sc.handlers = h.times(1 + d.IntN(10))
		sc.jitter = 0
		delay := simulate(sc, true).finished - simulate(sc, false).finished
		if delay > 3*Interval || h.events <= FirstLimit && delay > 0 {
			t.Errorf("the burst took %s longer, want at most three rounds, and none for eight events, in %+v", delay, sc)
		}
	})
}

// The service holds all connections, so the pool reports no wait.
func TestStuckPool(t *testing.T) {
	t.Parallel()
	sc := scenario{clients: 4, clientQuery: time.Minute}
	for _, h := range []handler{{}, {deadline: 500 * ms}} {
		h.queries = 1
		h.from = ms
		sc.handlers = h.times(10)
		if got := simulate(sc, true).mostRunning; got != FirstLimit {
			t.Errorf("a subscriber that waits for the pool ran %d calls, want %d, in %+v", got, FirstLimit, h)
		}
	}
	for _, h := range []handler{{}, {hangs: 1}, {failing: 0.1}} {
		for _, sc.requestDeadline = range []time.Duration{0, 100 * ms} {
			h.after = 200 * ms
			h.from = ms
			sc.requests = 150
			sc.jitter = 0.2
			sc.handlers = h.times(2)
			if got := rate(simulate(sc, true), simulate(sc, false), 0, 2); got < 0.85 {
				t.Errorf("without a query: got %.2f of the rate, want at least 0.85, in %+v", got, sc)
			}
		}
	}
}

func TestQueueShrinksWhenTheServiceCalmsDown(t *testing.T) {
	t.Parallel()
	sc := scenario{handlers: query(20 * ms).times(10), clients: 40, clientsUntil: 3 * time.Second, jitter: 0.02}
	sc.warmUp = sc.clientsUntil + 2*time.Second
	if got := simulate(sc, true).p50; got > 60*ms {
		t.Errorf("got a p50 of %s, want at most 60 ms", got)
	}
}

// The other subscribers keep the queue above its target, so the limit of the first is one call.
func TestHangingCallStopsNoSubscriber(t *testing.T) {
	t.Parallel()
	for _, hangs := range []int{1, 2, 20} {
		sc := scenario{handlers: query(20 * ms).times(10), warmUp: 5 * time.Second, jitter: 0.02}
		sc.handlers[0].hangs = hangs
		calls := simulate(sc, true).calls
		if calls[0] < calls[1]/10 {
			t.Errorf("call %d hangs: got the calls %v, want the first subscriber to go on", hangs, calls)
		}
	}
}

// Live events keep the window open after a backlog that has reduced it.
func TestBurstAfterABacklogStartsQuickly(t *testing.T) {
	t.Parallel()
	for quiet, want := range map[time.Duration]int{time.Second: FirstLimit, 3 * time.Second: concurrency} {
		others := query(20 * ms)
		others.events = 60
		first := handler{queries: 1, query: ms, after: 200 * ms, quietFrom: 3 * time.Second, quietUntil: 3*time.Second + quiet}
		sc := scenario{handlers: append([]handler{first}, others.times(10)...), jitter: 0.02}
		sc.length = first.quietUntil + 5*Interval
		if got := simulate(sc, true).runningAtEnd; got < want {
			t.Errorf("after %s of live events, a burst runs %d calls, want at least %d", quiet, got, want)
		}
	}
}

// The pool reports rarely, looks idle after each release, and many requests gather in its queue.
func TestSlowQueries(t *testing.T) {
	t.Parallel()
	for _, slow := range []time.Duration{300 * ms, 500 * ms, time.Second} {
		sc := scenario{handlers: query(slow).times(3), wakeUp: 5 * ms, jitter: 0.002, warmUp: 30 * time.Second, length: 30 * time.Second}
		if got := simulate(sc, true); got.mostRunning > FirstLimit || got.p50 > slow {
			t.Errorf("queries of %s: got %d calls at once and a p50 of %s, want at most 8 and one query", slow, got.mostRunning, got.p50)
		}
	}
	sc := scenario{handlers: query(500 * ms).times(10), jitter: 0.002, warmUp: 30 * time.Second, length: 30 * time.Second}
	if got := simulate(sc, true).p50; got > 2500*ms {
		t.Errorf("got a p50 of %s, want at most 2.5 s: the waiting requests justify no longer queue", got)
	}
}

// Quick calls end before the pool has been read often enough to show that they wait.
func TestQuickQueriesNeverFloodThePool(t *testing.T) {
	t.Parallel()
	for _, handlers := range [][]handler{query(2 * ms).times(3), query(20 * ms).times(1)} {
		if got := simulate(scenario{handlers: handlers, jitter: 0.02}, true).mostRunning; got > FirstLimit {
			t.Errorf("%+v: got %d calls at once, want at most %d", handlers[0], got, FirstLimit)
		}
	}
}
