package dispatch

import (
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/outbox/outbox/dispatch/internal/retry"
	"github.com/outbox/outbox/internal/lib/sanitise"
)

// RetryPolicy decides how long a failed event waits. It must be safe for concurrent use.
type RetryPolicy interface {
	// Delay returns the time between the failed attempt (1 for the first delivery) and the next
	// one. If ok is false, the event becomes a dead letter, regardless of [Config.MaxAttempts].
	Delay(attempt int) (d time.Duration, ok bool)
}

// DefaultRetry returns the default [Ladder]. The delays between attempts are 1 min, 5 min, 15 min,
// 1 h, 3 h, 6 h, 12 h, 24 h and 24 h. With the default of ten attempts, the last failure comes
// about three days after the first.
func DefaultRetry() RetryPolicy {
	return Ladder(
		time.Minute, 5*time.Minute, 15*time.Minute, time.Hour,
		3*time.Hour, 6*time.Hour, 12*time.Hour, 24*time.Hour, 24*time.Hour,
	)
}

// Ladder returns a policy that waits steps[0] after the first failure, steps[1] after the second,
// and so on. It adds up to 10% jitter, so that events that failed together are not retried in one
// burst.
//
// The last step repeats until [Config.MaxAttempts] is reached. Without steps, events are never
// retried. A negative step counts as 0.
func Ladder(steps ...time.Duration) RetryPolicy {
	return retry.Ladder(steps)
}

// BackOff adapts a backoff from github.com/cenkalti/backoff/v4 to a [RetryPolicy]. A failed event
// may wait for days and be retried by another process, so no backoff state is kept. For attempt n,
// the policy calls newBackOff, advances the result n times (at most 1,000), and uses the last
// delay. backoff.Stop, or any negative delay, ends the retries.
//
// Therefore:
//   - Set MaxElapsedTime to 0 (backoff.WithMaxElapsedTime(0)) and leave the limit to
//     Config.MaxAttempts. The library's default of 15 minutes does not measure the age of the
//     event, but it still ends the retries at the first single delay that is longer than it.
//   - Do not use backoff.WithContext: a cancelled context would turn a failure into a dead letter.
//   - newBackOff must return a new value each time: a BackOff is not safe for concurrent use.
func BackOff(newBackOff func() backoff.BackOff) RetryPolicy { return retry.BackOff{New: newBackOff} }

// WithRetry overrides [Config.Retry] for all subscriptions with the same subscriber name.
func WithRetry(policy RetryPolicy) SubscribeOption {
	return func(s *subscription) {
		s.retry.Policy = policy
		if p, ok := policy.(retry.BackOff); policy == nil || (ok && p.New == nil) {
			s.optionErr = errors.Join(s.optionErr, errors.New("retry policy is nil"))
		}
	}
}

// WithMaxAttempts overrides [Config.MaxAttempts] for all subscriptions with the same subscriber
// name.
func WithMaxAttempts(n int) SubscribeOption {
	return func(s *subscription) {
		s.retry.MaxAttempts = n
		if n <= 0 {
			s.optionErr = errors.Join(s.optionErr, fmt.Errorf("max attempts must be positive, not %d", n))
		}
	}
}

// Schedule describes the retries of one subscriber.
type Schedule struct {
	// Attempts is the number of failed attempts after which an event becomes a dead letter.
	Attempts int `json:"attempts"`
	// Delays holds the delay after the first failed attempt, after the second, and so on. It has at
	// most 100 entries. The 100th is the mean of the remaining delays, up to attempt 1,000.
	Delays []time.Duration `json:"delays_ns"`
}

// Schedules returns the schedule of each subscriber, by name.
func (d *Dispatcher) Schedules() map[string]Schedule {
	common := d.schedule(retry.Options{}) // once, because a long schedule of a BackOff is costly
	schedules := make(map[string]Schedule)
	for _, name := range d.Subscribers() {
		schedules[name] = common
		if o := d.retries[name]; o.Policy != nil || o.MaxAttempts != 0 {
			schedules[name] = d.schedule(o)
		}
	}
	return schedules
}

func (d *Dispatcher) schedule(o retry.Options) Schedule {
	attempts, delays := d.scheduler.Schedule(o)
	return Schedule{Attempts: attempts, Delays: delays}
}

// policyDelay calls the retry policy, and falls back to [DefaultRetry] if it panics. The policy is
// user code, which must not crash the worker or lose the event.
func (d *Dispatcher) policyDelay(policy retry.Policy, attempt int) (delay time.Duration, ok bool) {
	defer func() {
		if r := recover(); r != nil {
			d.cfg.Log.Error().
				Int("attempt", attempt).
				Str("error", sanitise.Error(fmt.Sprintf("panic: %v", r))).
				Bytes("stack", debug.Stack()).
				Msg("retry_policy_panicked")
			delay, ok = DefaultRetry().Delay(attempt)
		}
	}()
	return policy.Delay(attempt)
}
