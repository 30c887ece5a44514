package dispatch

import "context"

// Admission makes handler calls wait for a scarce resource, such as a connection. The wait happens
// before the handler's timeout starts, and uses up no attempt. It does not apply to batches.
type Admission interface {
	// Admit waits until a call may start. It returns the context for the call, and a function that
	// the dispatcher calls when the call has ended. After an error the handler is not called, and
	// the outcome is [Untouched]. So Admit may fail only during a shutdown.
	Admit(ctx context.Context) (admitted context.Context, release func(), err error)
}

// WithAdmission makes each call of a subscription wait for a. Package outbox uses it for handlers
// that need a connection from a pool.
func WithAdmission(a Admission) SubscribeOption {
	return func(s *subscription) { s.admission = a }
}

// admit waits for the subscription's [Admission], if it has one.
func (s *subscription) admit(ctx context.Context) (context.Context, func(), error) {
	if s.admission == nil {
		return ctx, func() {}, nil
	}
	return s.admission.Admit(ctx)
}
