package dispatch

import (
	"errors"

	"github.com/cenkalti/backoff/v4"
)

// An error is a tree. A join has several causes, as when a handler has called two receivers. A
// wrapper, such as [Permanent] or [Unavailable], applies to all causes inside it.

// withoutPermanent returns the causes of err that are not permanent, or nil if there are none.
func withoutPermanent(err error) error {
	if permanent, _ := isPermanent(err); !permanent {
		return err
	}
	switch e := err.(type) {
	case *permanentError, *backoff.PermanentError:
		return nil
	case *oneEventError:
		return withoutPermanent(e.resolved)
	}
	return rewrap(err, withoutPermanent)
}

// rewrap replaces the errors that err directly wraps or joins, and returns nil if none is left. The
// result is only for classifying, because it lacks the wrappers that just add text.
func rewrap(err error, replace func(error) error) error {
	switch e := err.(type) {
	case *permanentError:
		if e.certain {
			return Undeliverable(replace(e.err))
		}
		return Permanent(replace(e.err))
	case *backoff.PermanentError:
		return Permanent(replace(e.Err))
	case *scopedError:
		return withScope(replace(e.err), *e)
	case *retryAfterError:
		if cause := replace(e.err); cause != nil {
			return RetryAfter(e.after, cause)
		}
	case interface{ Unwrap() error }:
		return replace(e.Unwrap())
	case interface{ Unwrap() []error }:
		var causes []error
		for _, cause := range e.Unwrap() {
			causes = append(causes, replace(cause))
		}
		return errors.Join(causes...)
	}
	return nil
}
