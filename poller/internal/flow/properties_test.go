package flow

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
)

var seeds = flag.Uint64("flow.seeds", 1, "number of seeds for TestProperties")

const (
	faultsLast   = 40 * time.Second
	recoveryTime = 10 * time.Second
	tick         = 100 * time.Millisecond

	// refusalsPerEvent bounds the refusals for each delivered event. spareRefusals allows for those
	// that reveal a limit, and for the probes of a receiver that accepts nothing.
	refusalsPerEvent = 3
	spareRefusals    = 400
)

// A workload publishes the events of one tick.
var workloads = map[string]func(*simulation){
	"trickle": func(w *simulation) {
		// Events that arrive in step with a limiter would take each token as it appears. No retry
		// would ever succeed, as if its tenant were refused.
		w.runUntil(time.Duration(scramble(uint64(w.lastID)))%tick, never)
		w.publish(1, "A")
	},
	"steady": func(w *simulation) {
		for range 3 {
			w.runUntil(time.Duration(scramble(uint64(w.lastID)))%(tick/3), never)
			w.publish(1, "A")
		}
	},
	"backlog": func(w *simulation) { w.publish(500-len(w.fresh), "A") },
}

// experiment runs one workload against one receiver.
type experiment struct {
	*simulation
	workload func(*simulation)
	healthy  bool
	refusals int // responses with 429 or 503

	pauseEnd    time.Duration // end of the latest pause that the receiver requested for all events
	pausedCalls int           // calls that started in such a pause
	singledOut  bool          // whether pauses may apply to one tenant only
	waitUntil   time.Duration // end of any requested pause, or of a timeout while all slots hang
}

// newExperiment returns an experiment whose faults have lasted for faultsLast. The seed also
// selects the concurrency, and whether failures return sooner than successes.
func newExperiment(t *testing.T, r receiver, workload string, seed uint64) *experiment {
	x := &experiment{simulation: newSimulation(t), workload: workloads[workload]}
	x.slots = []int{64, 8, 1}[seed%3]
	success := time.Duration(4+x.slots) * time.Millisecond
	x.latency = []time.Duration{success / 5, success}[seed%2]

	random := rand.New(rand.NewPCG(seed, 0))
	var fails []func(Event, time.Duration) bool
	for _, f := range r {
		fails = append(fails, f.start(random))
	}
	var took time.Duration
	x.delay = func() time.Duration { return took - x.latency }
	x.respond = func(e Event) dispatch.Outcome {
		if x.now < x.pauseEnd {
			x.pausedCalls++
		}
		for i := range r {
			if x.healthy || !fails[i](e, x.now) {
				continue
			}
			f := r[i]
			took = x.latency + time.Duration(random.Int64N(int64(x.latency)))
			if f.hangs {
				took = timeout
			}
			f.Error = string(f.pattern)
			return f.Outcome
		}
		took = success + time.Duration(random.Int64N(int64(success)))
		return ok
	}
	refused := make(map[int64]bool)
	x.ended = func(e Event, o dispatch.Outcome, _ *dispatch.Outcome) {
		if o.Scope == dispatch.ScopeRate || o.Overloaded {
			x.refusals++
		}
		if o.Pause > 0 {
			x.waitUntil = x.now + o.Pause
		}
		if o.Scope != dispatch.ScopeRate || o.Pause == 0 {
			return
		}
		// By chance, random refusals can single out an event as a tenant's limit does.
		if refused[e.ID] && (o.Error == string(ofTenant) || o.Error == string(atRandom)) {
			x.singledOut = true
		}
		refused[e.ID] = true
		if !x.singledOut {
			x.pauseEnd = x.now + o.Pause
		}
	}
	x.deliveries(faultsLast)
	return x
}

// deliveries runs the workload for d, and returns the number of events delivered in that time.
func (x *experiment) deliveries(d time.Duration) int {
	before := x.delivered
	for range d / tick {
		end := x.now + tick
		x.workload(x.simulation)
		x.runUntil(end-x.now, never)
	}
	return x.delivered - before
}

// speedAfterRecovery ends the faults, waits for as long as a recovery may take, and returns the
// number of events of a backlog that are then delivered in a second.
func (x *experiment) speedAfterRecovery() int {
	x.healthy = true
	// Only the timeout frees the slots of calls that hung before an outage could be detected.
	if len(x.running) > 0 && (!x.breaker.open || len(x.running) > x.slots/8) {
		x.waitUntil = max(x.waitUntil, x.running[len(x.running)-1].at)
	}
	x.deliveries(max(0, x.waitUntil-x.now) + recoveryTime)
	x.workload = workloads["backlog"]
	return x.deliveries(time.Second)
}

// mayUseAttempts reports whether the receiver has failures that count outside an outage.
func (r receiver) mayUseAttempts() bool {
	return slices.ContainsFunc(r, func(f fault) bool {
		return f.failure == status500 || (!f.Free && (f.pattern == atRandom || f.pattern == ofTenant))
	})
}

// with502 returns the receiver with 502 in place of its refusals. It returns nil unless the share
// of refusals is independent of the rate, and at most a half. A pause for all events must be kept
// whatever it costs, so a receiver that requests one is not compared.
func (r receiver) with502() receiver {
	twin := slices.Clone(r)
	for i, f := range r {
		pausesAll := f.Scope == dispatch.ScopeRate && f.Pause > 0 && (f.pattern != ofTenant || len(r) > 1)
		misreported := f.pattern == ofTenant && f.Surely // the error claims that all events fail
		closes := f.pattern == inIntervals && f.Free     // an outage, whose recoveries may take seconds
		if f.limiter() != nil || closes || f.level > 50 || pausesAll || misreported {
			return nil
		}
		if f.Free {
			twin[i].failure = status502
		}
	}
	if slices.Equal(twin, r) {
		return nil
	}
	return twin
}

// baselines caches the results of deliveredTo, because many receivers have the same twin with 502.
var baselines sync.Map

// deliveredTo returns the number of events that r accepts while its faults last.
func deliveredTo(t *testing.T, r receiver, workload string, seed uint64) int {
	key := fmt.Sprintf("%#v, %s, %d", r, workload, seed)
	delivered, known := baselines.Load(key)
	if !known {
		delivered = newExperiment(t, r, workload, seed).delivered
		baselines.Store(key, delivered)
	}
	return delivered.(int)
}

// TestProperties checks the five properties of the package comment. With -v it prints a table.
func TestProperties(t *testing.T) {
	t.Parallel()
	for seed := range *seeds {
		for _, workload := range []string{"trickle", "backlog"} {
			fullSpeed := newExperiment(t, nil, workload, seed).speedAfterRecovery()
			for _, r := range receivers() {
				checkProperties(t, r, workload, seed, fullSpeed)
			}
		}
	}
}

func checkProperties(t *testing.T, r receiver, workload string, seed uint64, fullSpeed int) {
	name := fmt.Sprintf("seed %d, %s, %v", seed, workload, r)
	x := newExperiment(t, r, workload, seed)
	delivered := x.delivered
	calls := x.requests
	refusals := x.refusals
	speed := x.speedAfterRecovery()
	if testing.Verbose() {
		t.Logf("%-70s %6d delivered, %6d calls, %3d%% speed after recovery", name, delivered, calls, 100*speed/fullSpeed)
	}

	if x.counted > 0 && !r.mayUseAttempts() {
		t.Errorf("attempts: %s: %d were used, want 0", name, x.counted)
	}
	// The simulation itself checks that each refused event waits for its own pause.
	if x.pausedCalls > 0 {
		t.Errorf("pause: %s: %d calls started during a pause, want 0", name, x.pausedCalls)
	}
	if twin := r.with502(); twin != nil {
		with502 := deliveredTo(t, twin, workload, seed)
		if delivered < with502*8/10 {
			t.Errorf("slowdown: %s: %d delivered, want at least 80%% of the %d with 502", name, delivered, with502)
		}
	}
	if refusals > refusalsPerEvent*delivered+spareRefusals {
		t.Errorf("pressure: %s: %d refusals for %d events, want at most %d each and %d more",
			name, refusals, delivered, refusalsPerEvent, spareRefusals)
	}
	if speed < fullSpeed*8/10 {
		t.Errorf("recovery: %s: %d events a second, want at least 80%% of %d", name, speed, fullSpeed)
	}
	if len(x.stored) > 0 {
		t.Errorf("recovery: %s: %d retries are not due yet, want 0", name, len(x.stored))
	}
}

// Faults in telling one cause of 429 from another depend on rare orders of the responses, so these
// receivers get more seeds.
func TestPropertiesOfAmbiguousRefusals(t *testing.T) {
	t.Parallel()
	tenant := fault{ofTenant, status429, 10}
	for seed := range 20 * *seeds {
		fullSpeed := newExperiment(t, nil, "trickle", seed).speedAfterRecovery()
		checkProperties(t, receiver{tenant, {atRandom, status429, 25}}, "trickle", seed, fullSpeed)
		checkProperties(t, receiver{tenant, {overLimit, pausing429, 50}}, "backlog", seed, fullSpeed)
		checkProperties(t, receiver{{atRandom, status429, 50}}, "backlog", seed, fullSpeed)
		checkProperties(t, receiver{{overLimit, pausing429, 5}}, "trickle", seed, fullSpeed)
	}
}

// With this seed, an event gets a 503, is overtaken, and then gets a 429. That is no evidence of a
// tenant's limit, so the pause applies to all events.
func TestRefusalsOfDifferentFormsWaiveNoPause(t *testing.T) {
	t.Parallel()
	x := newExperiment(t, receiver{{overLimit, pausing429, 50}, {atRandom, status503, 25}}, "backlog", 83)
	if x.pausedCalls > 0 {
		t.Errorf("%d calls started during a pause", x.pausedCalls)
	}
}

// The 503s of a bad backend or for one tenant must not pull the rate far below a receiver's limit.
func TestUnrelated503sKeepTheRate(t *testing.T) {
	t.Parallel()
	for seed := range 6 * *seeds {
		for _, status := range []failure{status429, pausing429, status503} {
			limit := fault{overLimit, status, 50}
			alone := newExperiment(t, receiver{limit}, "backlog", seed).delivered
			for _, r := range []receiver{{limit, {atRandom, status503, 25}}, {{ofTenant, status503, 10}, limit}} {
				delivered := newExperiment(t, r, "backlog", seed).delivered
				if delivered < alone/2 {
					t.Errorf("seed %d, %v: %d delivered, but %d with the limit alone", seed, r, delivered, alone)
				}
			}
		}
	}
}
