package flow

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/outbox/outbox/dispatch"
)

// This file has the family of receivers for which properties_test.go checks flow control.

// timeout is how long a call to a hanging receiver takes.
const timeout = 30 * time.Second

// failure is one way in which a receiver fails a call.
type failure struct {
	name string
	dispatch.Outcome
	hangs bool
}

// failing returns a failure whose counted attempts are retried after a second.
func failing(name string, o dispatch.Outcome) failure {
	o.Error = name
	if !o.Free {
		o.Delay = time.Second
	}
	return failure{name: name, Outcome: o}
}

func (f failure) withPause(pause time.Duration) failure {
	f.name += "+pause"
	f.Pause = pause
	f.Delay = pause
	return f
}

var (
	status404    = failing("404", notFound)
	status429    = failing("429", tooMany(0))
	status500    = failing("500", bad)
	status502    = failing("502", badGateway)
	status503    = failing("503", overloaded)
	noConnection = failing("no connection", unreachable)
	noResponse   = failure{name: "hang", Outcome: status502.Outcome, hangs: true}
	pausing429   = status429.withPause(time.Second)
	pausing503   = status503.withPause(time.Second)

	failures = []failure{status404, status429, pausing429, status500, status502, status503, pausing503, noConnection, noResponse}
)

// pattern says which calls a fault fails.
type pattern string

const (
	atRandom    pattern = "random"   // a share of the calls
	overLimit   pattern = "bucket"   // the calls that a token bucket rejects
	overWindow  pattern = "window"   // the calls that exceed a quota for each second
	overWorked  pattern = "shedding" // the calls that find too much work queued: see [shedding]
	ofTenant    pattern = "tenant"   // all calls for a share of the aggregates
	inOutage    pattern = "outage"   // all calls from the fifth second on
	inBlips     pattern = "blips"    // all calls in one of each four periods of 400 ms
	inIntervals pattern = "flapping" // all calls in every second period of three seconds
)

type fault struct {
	pattern
	failure
	level int // the share in percent, or the accepted calls per second
}

func (f fault) String() string {
	if f.level == 0 {
		return fmt.Sprintf("%s %s", f.pattern, f.name)
	}
	return fmt.Sprintf("%s %d %s", f.pattern, f.level, f.name)
}

// shedding accepts a call unless the work of ten calls is queued. A refusal costs a tenth of the
// work of a call, so a sender that does not slow down keeps the receiver from accepting anything.
func shedding(perSecond int) limiter {
	work := time.Second / time.Duration(perSecond)
	var idleAt time.Duration
	return func(now time.Duration) bool {
		if idleAt-now > 10*work {
			idleAt += work / 10
			return false
		}
		idleAt = max(idleAt, now) + work
		return true
	}
}

// limiter returns a new limiter, or nil if the fault does not depend on the rate.
func (f fault) limiter() limiter {
	switch f.pattern {
	case overLimit:
		return bucket(f.level, 1+f.level/2)
	case overWindow:
		return fixedWindow(f.level, time.Second)
	case overWorked:
		return shedding(f.level)
	default:
		return nil
	}
}

// start returns a function that reports whether a call fails.
func (f fault) start(random *rand.Rand) func(e Event, now time.Duration) bool {
	accepts := f.limiter()
	return func(e Event, now time.Duration) bool {
		switch f.pattern {
		case atRandom:
			return random.IntN(100) < f.level
		case overLimit, overWindow, overWorked:
			return !accepts(now)
		case ofTenant:
			return binary.BigEndian.Uint64(e.Aggregate[:])*0x9e3779b97f4a7c15>>32%100 < uint64(f.level)
		case inBlips:
			return now/(400*time.Millisecond)%4 == 3
		case inOutage:
			return now >= 5*time.Second
		default:
			return now/(3*time.Second)%2 == 1
		}
	}
}

// receiver is a list of faults. The first one that fails a call determines the response.
type receiver []fault

// receivers returns each single fault, and the pairs of typical ones.
func receivers() (all []receiver) {
	for _, f := range failures {
		for _, percent := range []int{1, 10, 25, 50, 90} {
			all = append(all, receiver{{atRandom, f, percent}})
		}
		all = append(all, receiver{{ofTenant, f, 10}}, receiver{{inOutage, f, 0}}, receiver{{inIntervals, f, 0}})
	}
	for _, f := range []failure{status429, pausing429, status429.withPause(20 * time.Second), status503, pausing503} {
		for _, p := range []pattern{overLimit, overWindow, overWorked} {
			all = append(all, receiver{{p, f, 5}}, receiver{{p, f, 50}})
		}
	}
	all = append(all, receiver{{inBlips, status503, 0}})

	typical := []fault{
		{inOutage, status502, 0},
		{inOutage, noResponse, 0},
		{inIntervals, status502, 0},
		{inIntervals, status503, 0},
		{inIntervals, status429, 0},
		{ofTenant, status429, 10},
		{ofTenant, pausing429, 10},
		{overLimit, status429, 50},
		{overLimit, pausing429, 50},
		{overLimit, status503, 50},
		{overWorked, status503, 50},
		{atRandom, status429, 25},
		{atRandom, status503, 25},
		{atRandom, status502, 25},
	}
	for i, first := range typical {
		if first.limiter() != nil {
			all = append(all, receiver{{ofTenant, status503, 10}, first})
		}
		for _, second := range typical[i+1:] {
			if first.pattern != second.pattern || first.pattern == atRandom {
				all = append(all, receiver{first, second})
			}
		}
	}
	return all
}
