package outbox

import (
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/outbox/outbox/dispatch"
)

// RetryPolicy decides when a failed event is retried. [Ladder], [BackOff] and [DefaultRetry] return
// ready-made policies. To write your own, implement:
//
//	Delay(attempt int) (d time.Duration, ok bool)
//
// Delay receives the number of the failed attempt, starting at 1, and returns the time until the
// next attempt. If ok is false, the event becomes a dead letter. Delay must be safe for concurrent
// use.
type RetryPolicy = dispatch.RetryPolicy

// WithRetry overrides [Config.Retry] for one subscriber. It applies to all subscriptions with that
// name, so one of them needs the option. Two different policies are an error.
func WithRetry(policy RetryPolicy) SubscribeOption { return dispatch.WithRetry(policy) }

// WithMaxAttempts overrides [Config.MaxAttempts] for one subscriber, as [WithRetry] does for the
// delays. A changed limit applies from each event's next failure, and revives no dead letter.
func WithMaxAttempts(n int) SubscribeOption { return dispatch.WithMaxAttempts(n) }

// Ladder waits steps[0] after the first failure, steps[1] after the second, and so on, plus up to
// 10 % jitter. After the last step it repeats that step, until [Config.MaxAttempts] is reached.
// Without steps nothing is retried.
func Ladder(steps ...time.Duration) RetryPolicy { return dispatch.Ladder(steps...) }

// DefaultRetry is the default of [Config.Retry]: 1 min, 5 min, 15 min, 1 h, 3 h, 6 h, 12 h, 24 h,
// 24 h, each plus up to 10 % jitter.
func DefaultRetry() RetryPolicy { return dispatch.DefaultRetry() }

// BackOff adapts a policy from github.com/cenkalti/backoff/v4. newBackOff must return a new value
// on each call, with no time limit (backoff.WithMaxElapsedTime(0)) and no context. See
// [dispatch.BackOff] for the reasons.
func BackOff(newBackOff func() backoff.BackOff) RetryPolicy { return dispatch.BackOff(newBackOff) }
