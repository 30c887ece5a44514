//go:build unix

package chaos

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
	"net/http"
	"slices"
	"time"
)

// receiver simulates the service that one subscriber's handlers call. The run's mutex guards it.
type receiver struct {
	subscription
	away     bool
	hold     map[int]chan struct{} // by aggregate: calls wait until it is closed
	failures map[int]int           // the number of failures so far, by event
	second   time.Duration         // the second in which the last request arrived
	requests int                   // the number of requests in that second
}

// receive answers a request that carries one event or a batch. It records each call before the
// simulated delay, and records the answer before the worker can see it.
func (r *run) receive(w http.ResponseWriter, request *http.Request) {
	var events []int
	for body := json.NewDecoder(request.Body); body.More(); {
		var p payload
		if body.Decode(&p) != nil {
			panic(http.ErrAbortHandler) // the worker was killed
		}
		events = append(events, p.N)
	}
	worker := request.PathValue("worker")
	name := request.PathValue("subscriber")
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.processes[worker].gone || len(events) == 0 {
		return
	}
	r.lastCall = r.now()
	r.processes[worker].lastCall = r.now()
	to := r.receivers[name]
	s := r.history.Subscribers[name]
	first := len(s.Calls)
	answers := make([]Answer, len(events))
	var holds []chan struct{}
	stopped := make(map[int]bool) // aggregates whose later events are not tried
	for i, n := range events {
		aggregate := r.history.Events[n].Aggregate
		if stopped[aggregate] {
			continue
		}
		answers[i] = to.answer(r.schedule.seed, n, r.now())
		stopped[aggregate] = answers[i] != Accepted
		s.Calls = append(s.Calls, Call{Span{r.now(), Never}, n, worker, first, Unanswered, Never})
		if hold := to.hold[aggregate]; hold != nil {
			holds = append(holds, hold)
		}
	}

	r.mu.Unlock()
	time.Sleep(to.Takes)
	for _, hold := range holds {
		select {
		case <-hold:
		case <-request.Context().Done():
		}
	}
	r.mu.Lock()

	if r.processes[worker].gone {
		return
	}
	for i, answer := range slices.DeleteFunc(slices.Clone(answers), func(a Answer) bool { return a == "" }) {
		s.Calls[first+i].To = r.now()
		s.Calls[first+i].Answer = answer
	}
	if to.Kind != webhook {
		_ = json.NewEncoder(w).Encode(answers) // it fails if the worker is being killed
		return
	}
	if answers[0] == Throttled && to.RetryAfter {
		w.Header().Set("Retry-After", "1")
	}
	w.WriteHeader(map[Answer]int{Accepted: 204, Throttled: 429, Away: 503}[answers[0]])
}

func (to *receiver) answer(seed uint64, event int, now time.Duration) Answer {
	if second := now.Truncate(time.Second); second != to.second {
		to.second = second
		to.requests = 0
	}
	to.requests++
	lot := int(crc32.ChecksumIEEE(fmt.Append(nil, seed, to.Name, event)) % 200)
	switch {
	case to.away:
		return Away
	case to.PerSecond > 0 && to.requests > to.PerSecond:
		return Throttled
	case to.Flaky && lot == 0:
		return Refused
	case to.Flaky && lot <= 8 && to.failures[event] <= lot%2:
		to.failures[event]++
		return Failed
	}
	return Accepted
}

// hold blocks the subscriber's calls in the given aggregates until release is called.
func (r *run) hold(subscriber string, in aggregates) (release func()) {
	released := make(chan struct{})
	set := func(hold chan struct{}) {
		for i := range in.count {
			r.receivers[subscriber].hold[in.first+i] = hold
		}
	}
	r.locked(func() { set(released) })
	return func() {
		r.locked(func() { set(nil) })
		close(released)
	}
}

// awaitHeld waits until the subscriber has an unanswered call in the given aggregates.
func (r *run) awaitHeld(subscriber string, in aggregates) {
	r.await("a call of "+subscriber, func() (held bool) {
		r.locked(func() {
			held = slices.ContainsFunc(r.history.Subscribers[subscriber].Calls, func(c Call) bool {
				return c.To == Never && in.have(r.history.Events[c.Event].Aggregate)
			})
		})
		return held
	})
}

// awaitCall waits up to a second for the next call from p, or from any process if p is nil. A fault
// that is injected right afterwards hits events in flight.
func (r *run) awaitCall(p *process) (called bool) {
	for from := r.now(); !called && r.now() < from+time.Second; {
		r.sleep(2 * time.Millisecond)
		r.locked(func() { called = p == nil && r.lastCall > from || p != nil && p.lastCall > from })
	}
	return called
}
