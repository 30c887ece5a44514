package dispatch

import (
	"cmp"
	"errors"
	"fmt"
	"time"
)

// Limits holds one subscriber's concurrency and rate limits within a worker. The caller of
// [Dispatcher.Deliver] enforces them, so waiting does not count towards the handler's timeout.
type Limits struct {
	Concurrency int     // maximum concurrent calls; 0 selects the worker's setting
	Rate        float64 // maximum events per second; 0 means no limit
}

// WithConcurrency sets how many events a subscriber handles concurrently, and overrides the
// worker's setting. All subscriptions with the same name share the limit.
func WithConcurrency(n int) SubscribeOption {
	return func(s *subscription) {
		s.limits.Concurrency = n
		if n <= 0 {
			s.optionErr = errors.Join(s.optionErr, fmt.Errorf("concurrency must be positive, not %d", n))
		}
	}
}

// WithRate sets a subscriber's rate limit in each replica. WithRate(20, time.Second) allows 20
// evenly spaced events per second. Retries count towards the limit, and so does each event of a
// batch. All subscriptions with the same name share the limit.
func WithRate(events int, per time.Duration) SubscribeOption {
	return func(s *subscription) {
		s.limits.Rate = float64(events) / per.Seconds()
		if events <= 0 || per <= 0 {
			s.optionErr = errors.Join(s.optionErr, fmt.Errorf("rate must be positive, not %d in %s", events, per))
		}
	}
}

// withFallback returns l with its unset fields taken from fallback.
func (l Limits) withFallback(fallback Limits) Limits {
	return Limits{
		Concurrency: cmp.Or(l.Concurrency, fallback.Concurrency),
		Rate:        cmp.Or(l.Rate, fallback.Rate),
	}
}

// Limits returns the limits of each subscriber, in the order of [Dispatcher.Subscribers].
func (r *registry) Limits() []Limits {
	limits := make([]Limits, len(r.Subscribers()))
	for _, s := range r.subs {
		limits[s.index] = limits[s.index].withFallback(s.limits)
		if r.ignoresRates {
			limits[s.index].Rate = 0
		}
	}
	return limits
}
