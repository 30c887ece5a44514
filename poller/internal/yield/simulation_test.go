package yield

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"
	"time"
)

const concurrency = 64

// handler describes the calls of a subscriber that has a backlog.
type handler struct {
	before, after         time.Duration // outside the pool
	queries               int
	query                 time.Duration // how long each query holds a connection
	deadline              time.Duration // of each query, with its wait; 0 if it has none
	failing               float64       // the share of calls that fail for another reason
	cached                float64       // the share of calls that skip their queries
	from                  time.Duration // when the backlog begins
	quietFrom, quietUntil time.Duration // a period in which it has only two events at a time
	hangs                 int           // if positive, the call with this number never ends
	events                int           // its size; 0 if it never ends
}

// scenario is a service with a pool, and the subscribers that share it.
type scenario struct {
	size     int
	handlers []handler
	// The service gets this many quick requests a second, whose durations are measured.
	requests        int
	requestDeadline time.Duration
	// clients of the service each run one query after another, in the given period.
	clients                   int
	clientsFrom, clientsUntil time.Duration
	clientQuery               time.Duration
	wakeUp                    time.Duration // how long a waiter needs to take a released connection
	jitter                    float64       // the deviation of the logarithm of every duration
	warmUp, length            time.Duration
	seed                      uint64
}

// result holds the figures from after the warm-up.
type result struct {
	p50          time.Duration // of the requests
	utilisation  float64       // the share of the pool's time in which its connections were in use
	calls        []int         // those that have succeeded, for each subscriber
	missed       float64       // the share of all calls that have missed a deadline, also during the warm-up
	mostRunning  int           // the most calls that one subscriber has run at once, also during the warm-up
	runningAtEnd int           // the calls of the first subscriber
	finished     time.Duration // when the last call ended
	reduced      bool          // a window has reported a lasting reduction
	open         bool          // a window is still open
}

// simulation plays a scenario in virtual time. Its pool behaves like puddle, which pgx uses: it
// serves waiters in order, and reports a wait when it ends.
type simulation struct {
	scenario
	result
	limited bool
	random  *rand.Rand
	now     time.Duration
	timers  []timer // the latest first

	releasedAt time.Duration
	inUse      int
	waiters    []*func()
	acquired   int64
	waited     time.Duration

	pool        Pool
	stepping    bool
	subscribers []*subscriber
	waits       []time.Duration // of the requests; minus its start for one that is still running
}

type subscriber struct {
	handler
	index, running, started int
	window                  Window
	limit                   int
	ended                   Durations
	failed                  int
}

func (sub *subscriber) heldBack() bool { return sub.limit > 0 && sub.running >= sub.limit }

type timer struct {
	at time.Duration
	do func()
}

// simulate plays sc with windows if limited is true, and otherwise with the full concurrency.
func simulate(sc scenario, limited bool) result {
	sc.size = cmp.Or(sc.size, 4)
	sc.requests = cmp.Or(sc.requests, 20)
	sc.length = cmp.Or(sc.length, 5*time.Second)
	sc.clientQuery = cmp.Or(sc.clientQuery, 10*time.Millisecond)
	s := &simulation{scenario: sc, limited: limited, random: rand.New(rand.NewPCG(sc.seed, 1))}
	s.calls = make([]int, len(s.handlers))
	for i, h := range s.handlers {
		sub := &subscriber{handler: h, index: i}
		s.subscribers = append(s.subscribers, sub)
		s.after(h.from+time.Duration(i+1)*time.Microsecond, func() { s.startCalls(sub) })
		s.after(max(h.from, h.quietUntil), func() { s.startCalls(sub) })
	}
	for range s.clients {
		s.after(s.clientsFrom, s.client)
	}
	s.after(0, s.request)
	for s.now < s.warmUp+s.length {
		next := s.timers[len(s.timers)-1]
		s.timers = s.timers[:len(s.timers)-1]
		if s.now > s.warmUp {
			s.utilisation += float64(s.inUse) / float64(s.size) * float64(next.at-s.now) / float64(s.length)
		}
		s.now = next.at
		next.do()
	}

	for i, began := range s.waits {
		if began < 0 { // The request is still waiting.
			s.waits[i] = s.now + began
		}
	}
	slices.Sort(s.waits)
	s.p50 = s.waits[len(s.waits)/2]
	started := 0
	for _, sub := range s.subscribers {
		started += sub.started
	}
	s.missed /= float64(started)
	s.open = s.stepping
	s.runningAtEnd = s.subscribers[0].running
	return s.result
}

func (s *simulation) after(d time.Duration, do func()) {
	at := s.now + d
	i, _ := slices.BinarySearchFunc(s.timers, at, func(t timer, at time.Duration) int { return cmp.Compare(at, t.at) })
	s.timers = slices.Insert(s.timers, i, timer{at, do})
}

// about returns a random duration with the mean d.
func (s *simulation) about(d time.Duration) time.Duration {
	return time.Duration(float64(d) * math.Exp(s.jitter*s.random.NormFloat64()-s.jitter*s.jitter/2))
}

// use holds a connection for d, and then calls done. It gives up after a deadline other than 0.
func (s *simulation) use(d, deadline time.Duration, done func(ok bool)) {
	began := s.now
	acquire := func() {
		s.acquired++
		s.waited += s.now - began
		takes := s.about(d)
		left := began + cmp.Or(deadline, time.Hour) - s.now
		s.after(min(takes, left), func() {
			s.inUse--
			s.releasedAt = s.now
			s.serve()
			done(takes <= left)
		})
	}
	s.waiters = append(s.waiters, &acquire)
	s.serve()
	if deadline == 0 {
		return
	}
	s.after(deadline, func() {
		if i := slices.Index(s.waiters, &acquire); i >= 0 {
			s.waiters = slices.Delete(s.waiters, i, i+1)
			done(false)
		}
	})
}

func (s *simulation) serve() {
	if s.inUse < s.size && len(s.waiters) > 0 {
		acquire := *s.waiters[0]
		s.waiters = s.waiters[1:]
		s.inUse++
		acquire()
	}
}

func (s *simulation) client() {
	if s.clientsUntil == 0 || s.now < s.clientsUntil {
		s.use(s.clientQuery, 0, func(bool) { s.client() })
	}
}

func (s *simulation) request() {
	s.after(s.about(time.Second/time.Duration(s.requests)), s.request)
	done := func(bool) {}
	if s.now > s.warmUp {
		i := len(s.waits)
		s.waits = append(s.waits, -s.now)
		done = func(bool) { s.waits[i] += s.now }
	}
	s.use(100*time.Microsecond, s.requestDeadline, done)
}

func (s *simulation) read() Reading {
	// A released connection looks idle until its waiter runs.
	full := s.inUse == s.size && s.now-s.releasedAt >= s.wakeUp
	return Reading{At: time.Unix(0, 0).Add(s.now), Size: s.size, Full: full, Acquired: s.acquired, Waited: s.waited}
}

func (s *simulation) wantsCall(sub *subscriber) bool {
	if s.now > sub.quietFrom && s.now < sub.quietUntil {
		return sub.running < 2
	}
	return s.now > sub.from && sub.running < concurrency && (sub.events == 0 || sub.started < sub.events)
}

// startCalls starts one call at a time, so that the subscribers take turns.
func (s *simulation) startCalls(sub *subscriber) {
	if !s.wantsCall(sub) {
		return
	}
	if s.limited && sub.running > 0 && sub.limit == 0 {
		sub.limit = FirstLimit
		if !s.stepping {
			s.stepping = true
			s.after(0, s.step)
		}
	}
	if sub.heldBack() {
		return
	}
	s.call(sub)
	s.after(20*time.Microsecond, func() { s.startCalls(sub) })
}

func (s *simulation) call(sub *subscriber) {
	sub.running++
	sub.started++
	s.mostRunning = max(s.mostRunning, sub.running)
	if sub.started == sub.hangs {
		return
	}
	began := s.now
	running := sub.running
	end := func(ok bool) {
		sub.running--
		s.finished = s.now
		sub.ended.Add(s.now-began, running)
		if !ok {
			sub.failed++
		}
		if ok && s.now > s.warmUp {
			s.calls[sub.index]++
		}
		s.startCalls(sub)
	}
	queries := sub.queries
	if s.random.Float64() < sub.cached {
		queries = 0
	}
	var next func(ok bool)
	next = func(ok bool) {
		switch {
		case !ok:
			s.missed++
			end(false)
		case queries == 0:
			s.after(s.about(sub.after+50*time.Microsecond), func() { end(s.random.Float64() >= sub.failing) })
		default:
			queries--
			s.use(sub.query, sub.deadline, next)
		}
	}
	s.after(s.about(sub.before), func() { next(true) })
}

func (s *simulation) step() {
	var windows []*Window
	for _, sub := range s.subscribers {
		sub.window.Record(Calls{Limit: sub.limit, Running: sub.running, HeldBack: s.wantsCall(sub) && sub.heldBack(), Ended: sub.ended, Failed: sub.failed})
		sub.ended = Durations{}
		sub.failed = 0
		windows = append(windows, &sub.window)
	}
	s.stepping = s.pool.Step(s.read(), windows)
	for _, sub := range s.subscribers {
		sub.limit = sub.window.Limit()
		s.reduced = s.reduced || sub.window.Reduced()
		s.startCalls(sub)
	}
	if s.stepping {
		s.after(Interval, s.step)
	}
}
