package dispatch_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

// listing returns a BatchError with one failure.
func listing(index int, err error) error {
	var failed dispatch.BatchError
	failed.Fail(index, err)
	return failed.Err()
}

// lastAttempt delivers events in one batch to a subscriber that has a single attempt.
func lastAttempt(t *testing.T, events []*event.Event, h dispatch.Handler, middleware ...dispatch.Middleware) (outcomes []dispatch.Outcome) {
	d := newDispatcher(t, dispatch.Config{MaxAttempts: 1})
	d.Use(middleware...)
	must(t, d.Subscribe(eventType, "s", h))
	deliverAndReport(t.Context(), d, events, func(o []dispatch.Outcome) { outcomes = o })
	return outcomes
}

// rejecting is a handler that lists the events with these ids as failed, and the others as
// delivered.
func rejecting(ids ...int64) batchFunc {
	return func(_ context.Context, events []*event.Event) error {
		var failed dispatch.BatchError
		for i, e := range events {
			if slices.Contains(ids, e.ID) {
				failed.Fail(i, errBoom)
			} else {
				failed.Fail(i, nil)
			}
		}
		return failed.Err()
	}
}

func TestFailureThatNamesNoEvent(t *testing.T) {
	t.Parallel()
	verdict := dispatch.Undeliverable(errBoom)
	for name, h := range map[string]batchFunc{
		"an error":                      (&refusing{errBoom}).HandleBatch,
		"Permanent":                     (&refusing{dispatch.Permanent(errBoom)}).HandleBatch,
		"Undeliverable":                 (&refusing{verdict}).HandleBatch,
		"PerhapsUnavailable":            (&refusing{dispatch.PerhapsUnavailable(errBoom)}).HandleBatch,
		"PerhapsBlocked":                (&refusing{dispatch.PerhapsBlocked(errBoom)}).HandleBatch,
		"an index beyond the end":       (&refusing{listing(3, verdict)}).HandleBatch,
		"a negative index":              (&refusing{listing(-1, verdict)}).HandleBatch,
		"an error beside a BatchError":  (&refusing{errors.Join(listing(0, verdict), errBoom)}).HandleBatch,
		"a nil pointer to a BatchError": (&refusing{(*dispatch.BatchError)(nil)}).HandleBatch,
		"a panic":                       func(context.Context, []*event.Event) error { panic("oh") },
		"Goexit":                        func(context.Context, []*event.Event) error { runtime.Goexit(); return nil },
		"the index of a deleted event": func(_ context.Context, events []*event.Event) error {
			return listing(len(slices.Delete(events, 0, 1)), verdict)
		},
		"a timeout": func(ctx context.Context, _ []*event.Event) error {
			<-ctx.Done()
			return ctx.Err()
		},
		"a timeout that is listed for each event": func(ctx context.Context, events []*event.Event) error {
			<-ctx.Done()
			return rejecting(1, 2, 3)(ctx, events)
		},
	} {
		inFakeTime(t, name, func(t *testing.T) {
			outcomes := lastAttempt(t, newEvents(3), h)
			wantEqual(t, "outcomes", kindsOf(outcomes), "retry retry retry")
			for _, o := range outcomes {
				wantEqual(t, "the retry is free, and runs alone", o.Free && o.OfBatch, true)
				wantEqual(t, "the retry waits", o.Delay > 0, o.Unavailable)
			}
		})
	}
	inFakeTime(t, "keeps a requested delay", func(t *testing.T) {
		outcomes := lastAttempt(t, newEvents(2), &refusing{dispatch.RetryAfter(time.Hour, errBoom)})
		wantEqual(t, "delay", outcomes[1].Delay.Round(time.Minute), time.Hour)
	})
	inFakeTime(t, "is logged as the batch's", func(t *testing.T) {
		d, seen := newObserved(t, dispatch.Config{})
		must(t, d.Subscribe("A", "s", batchFunc(func(context.Context, []*event.Event) error { panic("oh") })))
		deliverBatch(t.Context(), d, "A", "A")
		deliverBatch(t.Context(), d, "A")
		for _, name := range []string{"handler_panicked", "event_failed"} {
			lines := seen.lines(t, name)
			wantEqual(t, "whole_batch of "+name, lines[0]["whole_batch"], true)
			wantEqual(t, "whole_batch of "+name+" for one event", lines[len(lines)-1]["whole_batch"], nil)
		}
	})
	inFakeTime(t, "counts in a batch of one", func(t *testing.T) {
		wantEqual(t, "outcome", kindsOf(lastAttempt(t, newEvents(1), &refusing{errBoom})), "dead")
	})
}

// The handler rejects events 2 and 3 of four.
func TestResultsFollowTheirEvents(t *testing.T) {
	t.Parallel()
	type events = []*event.Event
	const (
		exact        = "delivered dead dead delivered"
		withoutFirst = "retry dead dead delivered" // Event 1 has no result.
	)
	for name, tc := range map[string]struct {
		want       string
		middleware interceptor
	}{
		"wraps the error": {withoutFirst, func(ctx context.Context, list events, next dispatch.BatchFunc) error {
			return fmt.Errorf("bulk: %w", next(ctx, list[1:]))
		}},
		"reuses its buffer": {"retry dead dead retry", func(ctx context.Context, list events, next dispatch.BatchFunc) (err error) {
			buffer := make(events, 1)
			for _, e := range list {
				buffer[0] = e
				err = errors.Join(err, next(ctx, buffer))
			}
			return err
		}},
		"replaces the context": {withoutFirst, func(_ context.Context, list events, next dispatch.BatchFunc) error {
			return next(context.Background(), list[1:])
		}},
		"translates the indexes itself": {withoutFirst, func(ctx context.Context, list events, next dispatch.BatchFunc) error {
			inner, _ := errors.AsType[*dispatch.BatchError](next(ctx, list[1:]))
			var failed dispatch.BatchError
			for i := range list[1:] {
				failed.Fail(i+1, inner.Of(i))
			}
			return failed.Err()
		}},
		"sorts a copy": {exact, func(ctx context.Context, list events, next dispatch.BatchFunc) error {
			return next(ctx, slices.Concat(list[2:], list[:2]))
		}},
		"splits the batch": {exact, func(ctx context.Context, list events, next dispatch.BatchFunc) error {
			return errors.Join(next(ctx, list[:2]), next(ctx, list[2:]))
		}},
		"returns after its first part": {"delivered dead retry retry", func(ctx context.Context, list events, next dispatch.BatchFunc) error {
			return next(ctx, list[:2])
		}},
		"adds a success of either slice": {"delivered dead retry retry", func(ctx context.Context, list events, next dispatch.BatchFunc) error {
			failed, _ := errors.AsType[*dispatch.BatchError](next(ctx, list[:2]))
			failed.Fail(2, nil)
			return failed
		}},
		"adds a failure": {"dead dead dead delivered", func(ctx context.Context, list events, next dispatch.BatchFunc) error {
			failed, _ := errors.AsType[*dispatch.BatchError](next(ctx, list))
			failed.Fail(0, errBoom)
			return failed
		}},
		"adds an index of either slice": {"retry retry retry retry", func(ctx context.Context, list events, next dispatch.BatchFunc) error {
			failed, _ := errors.AsType[*dispatch.BatchError](next(ctx, list[1:]))
			failed.Fail(0, errBoom)
			return failed
		}},
		"leaves out all events": {"delivered delivered delivered delivered", func(ctx context.Context, _ events, next dispatch.BatchFunc) error {
			return next(ctx, nil)
		}},
	} {
		inFakeTime(t, "a middleware "+name, func(t *testing.T) {
			rotating := batchFunc(func(ctx context.Context, list events) error {
				copy(list, slices.Concat(list[1:], list[:1])) // panics if the batch is empty
				return rejecting(2, 3)(ctx, list)
			})
			wantEqual(t, "outcomes", kindsOf(lastAttempt(t, newEvents(4), rotating, aroundBatches(tc.middleware))), tc.want)
		})
	}
	inFakeTime(t, "an event that is sorted behind its aggregate's failure may be unsent", func(t *testing.T) {
		list := newEvents(2)
		list[1].AggregateID = list[0].AggregateID
		reversing := batchFunc(func(ctx context.Context, list events) error {
			slices.Reverse(list)
			return rejecting(2)(ctx, list)
		})
		wantEqual(t, "outcomes", kindsOf(lastAttempt(t, list, reversing)), "retry untouched")
	})
	inFakeTime(t, "what a filter leaves at the end of the slice changes no outcome", func(t *testing.T) {
		list := newEvents(4)
		list[3].AggregateID = list[2].AggregateID
		filtering := batchFunc(func(ctx context.Context, list events) error {
			return rejecting(4)(ctx, append(list[:0], list[2:]...))
		})
		wantEqual(t, "outcomes", kindsOf(lastAttempt(t, list, filtering)), "retry retry delivered dead")
	})
}

func TestBatchErrorOfASingleCall(t *testing.T) {
	t.Parallel()
	type wrapper = func(error) error
	wrappers := map[string]wrapper{
		"nothing":       func(err error) error { return err },
		"text":          func(err error) error { return fmt.Errorf("index: %w", err) },
		"Permanent":     dispatch.Permanent,
		"Undeliverable": dispatch.Undeliverable,
		"Unavailable":   dispatch.Unavailable,
		"Overloaded":    dispatch.Overloaded,
		"Blocked":       dispatch.Blocked,
		"Impatient":     dispatch.Impatient,
		"RetryAfter":    func(err error) error { return dispatch.RetryAfter(time.Hour, err) },
		"Throttled":     func(err error) error { return dispatch.Throttled(time.Minute, err) },
	}
	outcomeOf := func(t *testing.T, h dispatch.Handler, middleware ...dispatch.Middleware) dispatch.Outcome {
		d := newDispatcher(t, dispatch.Config{Retry: oneMinute()})
		d.Use(middleware...)
		must(t, d.Subscribe(eventType, "s", h))
		return d.Dispatch(t.Context(), 0, newEvent())
	}
	returning := func(err error) batchFunc { return (&refusing{err}).HandleBatch }
	inFakeTime(t, "stands for its one error", func(t *testing.T) {
		for a, outer := range wrappers {
			for b, inner := range wrappers {
				want := outcomeOf(t, failWith(outer(inner(errBoom))))
				err := outer(listing(0, inner(errBoom)))
				wantEqual(t, a+" around "+b+", from a handler", outcomeOf(t, failWith(err)), want)
				wantEqual(t, a+" around "+b+", from a BatchHandler", outcomeOf(t, returning(err)), want)
			}
		}
	})
	inFakeTime(t, "shows that error to middleware", func(t *testing.T) {
		var seen error
		outcomeOf(t, returning(listing(0, errBoom)), func(next dispatch.Handler) dispatch.Handler {
			return dispatch.HandlerFunc(func(ctx context.Context, e *event.Event) error {
				seen = next.Handle(ctx, e)
				return seen
			})
		})
		wantEqual(t, "errors.Is finds the error", errors.Is(seen, errBoom), true)
	})
	inFakeTime(t, "is a success only if it lists one, as in a batch", func(t *testing.T) {
		out := outcomeOf(t, returning(resultsOf()))
		wantEqual(t, "an empty list uses an attempt", out.Kind == dispatch.Retry && !out.Free, true)
		wantContains(t, "error", out.Error, "BatchError without a result")
		wantEqual(t, "outcome", outcomeOf(t, returning(resultsOf(nil))).Kind, dispatch.Delivered)
	})
}

// resultsOf returns a BatchError with the results of the first events.
func resultsOf(results ...error) *dispatch.BatchError {
	var list dispatch.BatchError
	for i, err := range results {
		list.Fail(i, err)
	}
	return &list
}

// Each event has one attempt, so "retry" shows that it has used none.
func TestBatchErrorConfirmsOnlyWhatItLists(t *testing.T) {
	t.Parallel()
	backwards := resultsOf()
	backwards.Fail(3, nil)
	backwards.Fail(2, errBoom)
	backwards.Fail(0, nil)
	for name, tc := range map[string]struct {
		err  error
		want string
	}{
		"all results":              {resultsOf(nil, errBoom, nil, nil), "delivered dead delivered delivered"},
		"a stop at a failure":      {resultsOf(nil, errBoom), "delivered dead retry retry"},
		"only a failure":           {listing(1, errBoom), "retry dead retry retry"},
		"only some successes":      {resultsOf(nil, nil), "delivered delivered retry retry"},
		"all successes":            {resultsOf(nil, nil, nil, nil), "delivered delivered delivered delivered"},
		"nothing":                  {resultsOf(), "retry retry retry retry"},
		"results out of order":     {backwards, "delivered retry dead delivered"},
		"a wrapped list":           {dispatch.Undeliverable(resultsOf(nil, errBoom)), "delivered dead retry retry"},
		"two receivers":            {errors.Join(resultsOf(nil, errBoom, nil, nil), resultsOf(errBoom, nil, nil, nil)), "dead dead delivered delivered"},
		"two receivers, one stops": {errors.Join(resultsOf(nil, nil, errBoom, nil), resultsOf(nil, errBoom)), "delivered dead retry retry"},
	} {
		inFakeTime(t, name, func(t *testing.T) {
			passing := aroundBatches(func(ctx context.Context, list []*event.Event, next dispatch.BatchFunc) error { return next(ctx, list) })
			for _, middleware := range []dispatch.Middleware{nil, passing} {
				outcomes := lastAttempt(t, newEvents(4), &refusing{tc.err}, middleware)
				wantEqual(t, "outcomes", kindsOf(outcomes), tc.want)
				for _, o := range outcomes {
					wantEqual(t, "runs alone at once", o.Free && o.OfBatch && o.Delay == 0, o.Kind == dispatch.Retry)
				}
			}
		})
	}
	inFakeTime(t, "a failure at the index of a copy loses no event", func(t *testing.T) {
		copying := batchFunc(func(_ context.Context, list []*event.Event) error {
			return listing(slices.Index(slices.Concat(list[2:], list[:2]), list[2]), errBoom)
		})
		wantEqual(t, "outcomes", kindsOf(lastAttempt(t, newEvents(3), copying)), "dead retry retry")
	})
	inFakeTime(t, "an event without a result holds its aggregate", func(t *testing.T) {
		list := newEvents(4)
		list[3].AggregateID = list[1].AggregateID
		wantEqual(t, "outcomes", kindsOf(lastAttempt(t, list, &refusing{backwards})), "delivered retry dead untouched")
	})
	inFakeTime(t, "an event without a result uses no attempt in a batch of one", func(t *testing.T) {
		wantEqual(t, "outcome", kindsOf(lastAttempt(t, newEvents(1), &refusing{resultsOf()})), "retry")
	})
}

// Each of four events is listed as a success (s), listed as a failure (f), or left out (-).
func TestEveryListing(t *testing.T) {
	t.Parallel()
	for n := range 3 * 3 * 3 * 3 {
		var listed string
		var want []string
		var list dispatch.BatchError
		for i, weight := range []int{1, 3, 9, 27} {
			digit := n / weight % 3
			listed += []string{"-", "s", "f"}[digit]
			want = append(want, []string{"retry", "delivered", "dead"}[digit])
			if digit > 0 {
				list.Fail(i, []error{1: nil, 2: errBoom}[digit])
			}
		}
		if listed == "----" { // as from a handler that lists only its failures
			want = slices.Repeat([]string{"delivered"}, 4)
		}
		inFakeTime(t, listed, func(t *testing.T) {
			for _, err := range []error{list.Err(), errors.Join(list.Err()), dispatch.Unavailable(list.Err())} {
				var seen error
				watching := aroundBatches(func(ctx context.Context, list []*event.Event, next dispatch.BatchFunc) error {
					seen = next(ctx, list)
					return seen
				})
				outcomes := lastAttempt(t, newEvents(4), &refusing{err}, watching)
				wantEqual(t, "outcomes", kindsOf(outcomes), strings.Join(want, " "))
				wantEqual(t, "middleware sees a success", seen == nil, listed == "----" || listed == "ssss")
				for _, o := range outcomes {
					wantEqual(t, "runs alone at once", o.Free && o.OfBatch && o.Delay == 0, o.Kind == dispatch.Retry)
				}
			}
		})
	}
}

// observing is a middleware that collects the errors of its next handler.
func observing(seen *error) dispatch.Middleware {
	return func(next dispatch.Handler) dispatch.Handler {
		single := dispatch.HandlerFunc(func(ctx context.Context, e *event.Event) error {
			err := next.Handle(ctx, e)
			*seen = errors.Join(*seen, err)
			return err
		})
		return struct {
			interceptingWrapper
			next dispatch.Handler
		}{interceptingWrapper{single, func(ctx context.Context, list []*event.Event, next dispatch.BatchFunc) error {
			err := next(ctx, list)
			*seen = errors.Join(*seen, err)
			return err
		}}, next}
	}
}

func TestListedSuccessesAreNoFailure(t *testing.T) {
	t.Parallel()
	for name, wrap := range map[string]func(error) error{
		"bare":       func(err error) error { return err },
		"wrapped":    func(err error) error { return fmt.Errorf("index: %w", err) },
		"joined":     func(err error) error { return errors.Join(err, nil, err) },
		"Permanent":  dispatch.Permanent,
		"RetryAfter": func(err error) error { return dispatch.RetryAfter(time.Hour, err) },
	} {
		h := batchFunc(func(ctx context.Context, list []*event.Event) error { return wrap(rejecting()(ctx, list)) })
		listingSingle := func(dispatch.Handler) dispatch.Handler { return dispatch.HandlerFunc(h.Handle) }
		listingBatches := aroundBatches(func(ctx context.Context, list []*event.Event, next dispatch.BatchFunc) error {
			return errors.Join(next(ctx, list), h(ctx, list))
		})
		inFakeTime(t, name, func(t *testing.T) {
			var seen error
			for _, handler := range []dispatch.Handler{h, dispatch.HandlerFunc(h.Handle)} {
				for _, inner := range []dispatch.Middleware{nil, listingSingle} {
					d := newDispatcher(t, dispatch.Config{})
					d.Use(observing(&seen), inner)
					must(t, d.Subscribe(eventType, "s", handler))
					wantEqual(t, "a single call", d.Dispatch(t.Context(), 0, newEvent()).Kind, dispatch.Delivered)
				}
			}
			wantEqual(t, "a batch", kindsOf(lastAttempt(t, newEvents(2), h, observing(&seen), listingBatches)), "delivered delivered")
			l := newLedger(t, func(context.Context, *event.Event) error { return nil }, observing(&seen), listingBatches)
			wantEqual(t, "a shared transaction", kindsOf(l.deliver(t.Context(), newEvents(2))), "delivered delivered")
			wantEqual(t, "the error that middleware sees", seen, nil)
		})
	}
	inFakeTime(t, "but they complete no transaction", func(t *testing.T) {
		d := newDispatcher(t, dispatch.Config{})
		must(t, d.Subscribe(eventType, "s", failWith(resultsOf(nil).Err()), dispatch.Transactional()))
		wantContains(t, "error", d.Dispatch(t.Context(), 0, newEvent()).Error, "without Complete")
	})
}

// This test is not parallel, because it counts allocations.
func TestSuccessesCostNoAllocation(t *testing.T) {
	var list dispatch.BatchError
	next := 0
	allocations := testing.AllocsPerRun(10, func() {
		for range 500 {
			list.Fail(next, nil)
			next++
		}
	})
	wantEqual(t, "allocations", allocations, 0)
	wantEqual(t, "failure", list.Of(0), nil)
}
