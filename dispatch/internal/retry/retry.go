// Package retry schedules the next attempt of a failed event: it decides whether there is one, and
// after what delay. The poller stores that time, and reads the event again when it is due.
package retry

import (
	"cmp"
	"errors"
	"fmt"
	"time"
)

// maxDelay bounds every delay, so that now() + delay is always a valid timestamp.
const maxDelay = 10 * 365 * 24 * time.Hour

// Clamp limits a delay to between 0 and ten years.
func Clamp(d time.Duration) time.Duration { return min(max(d, 0), maxDelay) }

// Options overrides the dispatcher's retry settings. A zero field overrides nothing.
type Options struct {
	Policy      Policy
	MaxAttempts int
}

// Merge adds the options of one more subscription to those of its subscriber.
func (o Options) Merge(added Options) (Options, error) {
	if o.MaxAttempts > 0 && added.MaxAttempts > 0 && o.MaxAttempts != added.MaxAttempts {
		return o, fmt.Errorf("the subscriber already has WithMaxAttempts(%d), which applies to all its types", o.MaxAttempts)
	}
	if o.Policy != nil && added.Policy != nil && !samePolicy(o.Policy, added.Policy) {
		return o, errors.New("the subscriber already has a different WithRetry, which applies to all its types")
	}
	return Options{cmp.Or(o.Policy, added.Policy), cmp.Or(o.MaxAttempts, added.MaxAttempts)}, nil
}

// Scheduler applies the retry settings of a dispatcher.
type Scheduler struct {
	Defaults Options
	// Impatient removes all delays: see nodelay.Policy.
	Impatient bool
	// CallPolicy calls a policy, which is user code, and recovers from its panics.
	CallPolicy func(p Policy, attempt int) (time.Duration, bool)
}

// NextDelay returns the delay after the given failed attempt. ok is false if no attempt follows.
func (s *Scheduler) NextDelay(o Options, attempt int) (delay time.Duration, ok bool) {
	if attempt >= cmp.Or(o.MaxAttempts, s.Defaults.MaxAttempts) {
		return 0, false
	}
	delay, ok = s.CallPolicy(cmp.Or(o.Policy, s.Defaults.Policy), attempt)
	if s.Impatient {
		return 0, ok
	}
	return Clamp(delay), ok
}

// Schedule returns the fields of a dispatch.Schedule.
func (s *Scheduler) Schedule(o Options) (attempts int, delays []time.Duration) {
	const (
		maxEntries  = 100
		lastAttempt = 1000 // MaxAttempts can be too large to count up to
	)
	for attempt := 1; attempt <= lastAttempt; attempt++ {
		delay, again := s.NextDelay(o, attempt)
		if !again {
			return attempt, delays
		}
		if attempt <= maxEntries {
			delays = append(delays, delay)
			continue
		}
		mean := &delays[maxEntries-1]
		*mean += (delay - *mean) / time.Duration(attempt-maxEntries+1)
	}
	return cmp.Or(o.MaxAttempts, s.Defaults.MaxAttempts), delays
}
