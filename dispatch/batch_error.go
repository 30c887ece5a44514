package dispatch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/batches"
)

// BatchError lists the events of a batch that were not delivered. The zero value is ready to use.
//
// An index is a position in the slice that your function was given, as that slice is when the
// function returns. So if you sort or filter it in place, do that before you call Fail. If you work
// on a copy, use the positions of the original.
//
// A BatchError that you get from a middleware's next function, or from a broker's sink, refers to
// the slice that you passed there, and remembers those events. Return it as it is, or combine it
// with other BatchErrors through errors.Join.
//
// If Handle returns a BatchError, it stands for its one error. So Handle can call HandleBatch.
type BatchError struct {
	failed  map[int]error
	events  []*event.Event // the slice that the indexes refer to, if that is known
	amended bool           // a failure was added whose index may refer to another slice
}

// Fail records that the event at index failed with err. A nil err is ignored.
func (b *BatchError) Fail(index int, err error) {
	if err == nil {
		return
	}
	if b.failed == nil {
		b.failed = make(map[int]error)
	}
	ofSink, ok := err.(batches.Failure)
	if !ok {
		b.failed[index] = err
		b.amended = b.events != nil
		return
	}
	b.failed[index] = ofSink.Err
	if b.events == nil {
		b.events = slices.Clone(ofSink.Batch)
	}
}

// Of returns the error of the event at index, or nil if that event has not failed.
func (b *BatchError) Of(index int) error { return b.failed[index] }

// Err returns b, or nil if no event has failed.
func (b *BatchError) Err() error {
	if len(b.failed) == 0 {
		return nil
	}
	return b
}

func (b *BatchError) Error() string {
	return fmt.Sprintf("%d events of the batch were not delivered", len(b.failed))
}

// ofOneEvent returns the error of a call for one event, with the one error of its [BatchError] in
// view. Wrappers around the BatchError stay the outermost.
func ofOneEvent(err error) error {
	list, ok := errors.AsType[*BatchError](err)
	if !ok || list == nil || len(list.failed) > 1 {
		return err
	}
	for _, cause := range list.failed {
		return &oneEventError{err: err, list: list, cause: cause}
	}
	if err == error(list) {
		return nil
	}
	return err
}

// oneEventError is err, which contains list, whose only error is cause.
type oneEventError struct {
	err, cause error
	list       *BatchError
}

func (e *oneEventError) Error() string {
	return strings.Replace(e.err.Error(), e.list.Error(), e.cause.Error(), 1)
}

func (e *oneEventError) Unwrap() []error { return []error{e.err, e.cause} }

// singleCalls shows middleware the one error of a [BatchError] that a handler's Handle returns.
type singleCalls struct{ Handler }

func (h singleCalls) Handle(ctx context.Context, e *event.Event) error {
	return ofOneEvent(h.Handler.Handle(ctx, e))
}
