package dispatch

import "context"

// Admission makes the calls of a handler wait for a scarce resource, such as a connection. The wait
// comes before the handler's timeout starts, and uses no attempt. Batches are not admitted.
type Admission interface {
	// Admit waits until a call may start. It returns the context for the call, and a function that
	// the dispatcher calls when the call has ended. After an error the handler is not called, and
	// the outcome is [Untouched]. So Admit may fail only during a shutdown.
	Admit(ctx context.Context) (admitted context.Context, release func(), err error)
}

// WithAdmission makes each call of a subscription wait for an [Admission]. Package outbox sets it
// for the handlers that take a connection of a pool.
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
