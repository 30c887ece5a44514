package dispatch

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
)

// retryOptions overrides the dispatcher's retry settings. A zero field overrides nothing.
type retryOptions struct {
	policy      RetryPolicy
	maxAttempts int
}

// WithRetry overrides [Config.Retry] for all subscriptions with the same subscriber name.
func WithRetry(policy RetryPolicy) SubscribeOption {
	return func(s *subscription) {
		s.retry.policy = policy
		if p, ok := policy.(backOff); policy == nil || (ok && p.newBackOff == nil) {
			s.optionErr = errors.Join(s.optionErr, errors.New("retry policy is nil"))
		}
	}
}

// WithMaxAttempts overrides [Config.MaxAttempts] for all subscriptions with the same subscriber
// name.
func WithMaxAttempts(n int) SubscribeOption {
	return func(s *subscription) {
		s.retry.maxAttempts = n
		if n <= 0 {
			s.optionErr = errors.Join(s.optionErr, fmt.Errorf("max attempts must be positive, not %d", n))
		}
	}
}

// merge adds the options of one more subscription to those of its subscriber.
func (o retryOptions) merge(added retryOptions) (retryOptions, error) {
	if o.maxAttempts > 0 && added.maxAttempts > 0 && o.maxAttempts != added.maxAttempts {
		return o, fmt.Errorf("the subscriber already has WithMaxAttempts(%d), which applies to all its types", o.maxAttempts)
	}
	if o.policy != nil && added.policy != nil && !samePolicy(o.policy, added.policy) {
		return o, errors.New("the subscriber already has a different WithRetry, which applies to all its types")
	}
	return retryOptions{cmp.Or(o.policy, added.policy), cmp.Or(o.maxAttempts, added.maxAttempts)}, nil
}

// samePolicy reports whether a and b are equal. Other than ladders, policies that contain functions
// must be the same value: see sameHandler.
func samePolicy(a, b RetryPolicy) bool {
	if first, ok := a.(ladder); ok {
		second, ok := b.(ladder)
		return ok && slices.Equal(first.steps, second.steps)
	}
	return reflect.ValueOf(a) == reflect.ValueOf(b) || reflect.DeepEqual(a, b)
}
