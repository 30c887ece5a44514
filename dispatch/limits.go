package dispatch

import (
	"cmp"
	"errors"
	"fmt"
	"time"
)

// Limits bound the calls of one subscriber in one worker. The caller of [Dispatcher.Deliver] keeps
// them, so waiting is outside the handler's timeout.
type Limits struct {
	Concurrency int     // calls at once; 0: as the worker says
	Rate        float64 // events a second; 0: no limit
}

// WithConcurrency sets how many events a subscriber handles at once, in place of the worker's
// concurrency. It holds for all subscriptions of that name together.
func WithConcurrency(n int) SubscribeOption {
	return func(s *subscription) {
		s.limits.Concurrency = n
		if n <= 0 {
			s.wrong = errors.Join(s.wrong, fmt.Errorf("concurrency must be positive, not %d", n))
		}
	}
}

// WithRate lets a subscriber get at most so many events in a period, evenly spaced. Retries count,
// and so does each event of a batch. It holds for all subscriptions of that name together, in each
// replica by itself.
func WithRate(events int, per time.Duration) SubscribeOption {
	return func(s *subscription) {
		s.limits.Rate = float64(events) / per.Seconds()
		if events <= 0 || per <= 0 {
			s.wrong = errors.Join(s.wrong, fmt.Errorf("rate must be positive, not %d in %s", events, per))
		}
	}
}

// or fills the limits that l leaves open.
func (l Limits) or(o Limits) Limits {
	return Limits{cmp.Or(l.Concurrency, o.Concurrency), cmp.Or(l.Rate, o.Rate)}
}

// Limits returns the limits of each subscriber, in the order of [Dispatcher.Subscribers].
func (r *registry) Limits() []Limits {
	limits := make([]Limits, len(r.Subscribers()))
	for _, s := range r.subs {
		limits[s.index] = limits[s.index].or(s.limits)
	}
	return limits
}
