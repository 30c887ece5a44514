package outbox_test

import (
	"context"
	"errors"
	"fmt"

	"github.com/outbox/outbox"
)

// Indexer sends events to a search engine.
type Indexer struct {
	// Bulk sends the events in one request. It returns one result per event, nil for a success.
	Bulk func(ctx context.Context, events []*outbox.Event) (results []error, err error)
}

func (x *Indexer) HandleBatch(ctx context.Context, events []*outbox.Event) error {
	results, err := x.Bulk(ctx, events)
	if err != nil {
		return err // the whole batch failed
	}
	var listed outbox.BatchError
	for i, result := range results {
		listed.Fail(i, result) // nil records a success
	}
	return listed.Err() // only the listed successes count as delivered
}

// Handle receives single events, such as retries.
func (x *Indexer) Handle(ctx context.Context, e *outbox.Event) error {
	results, err := x.Bulk(ctx, []*outbox.Event{e})
	if err != nil {
		return err
	}
	return results[0]
}

// The receiver rejects the second event of a batch. A service passes the Indexer to
// Worker.Subscribe, and the worker then calls its methods.
func ExampleBatchHandler() {
	var handler outbox.BatchHandler = &Indexer{
		Bulk: func(context.Context, []*outbox.Event) ([]error, error) {
			return []error{nil, errors.New("unknown field")}, nil
		},
	}
	err := handler.HandleBatch(context.Background(), []*outbox.Event{{ID: 1}, {ID: 2}})
	if listed, ok := errors.AsType[*outbox.BatchError](err); ok {
		fmt.Println(listed.Of(0))
		fmt.Println(listed.Of(1))
	}
	// Output:
	// <nil>
	// unknown field
}
