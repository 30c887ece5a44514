package sink_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/sink"
)

// batchPrinter is a sink that takes batches, as those of brokers do.
type batchPrinter struct{ sink.Sink }

func (p batchPrinter) HandleBatch(ctx context.Context, events []*event.Event) error {
	return p.Handle(ctx, events[0])
}

func TestWithoutAggregateKey(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	stdout, err := sink.NewStdout(&out, "/shop")
	if err != nil {
		t.Fatal(err)
	}
	e := &event.Event{AggregateType: "customer", AggregateID: event.AggregateID("customer", "a@example.com")}
	e.Metadata.AggregateKey = "a@example.com"

	single := sink.WithoutAggregateKey(stdout)
	batches := sink.WithoutAggregateKey(batchPrinter{stdout})
	for _, err := range []error{
		single.Handle(t.Context(), e),
		batches.(dispatch.BatchHandler).HandleBatch(t.Context(), []*event.Event{e}),
		stdout.Handle(t.Context(), e),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	before, _, found := strings.Cut(out.String(), `"aggregatekey":"a@example.com"`)
	if !found || strings.Count(before, "\n") != 2 {
		t.Errorf("only the third line should have the key:\n%s", &out)
	}

	if _, ok := single.(dispatch.BatchHandler); ok {
		t.Error("a sink for single events has become one for batches")
	}
	if !single.(dispatch.BackPressured).BackPressure() || batches.(dispatch.BackPressured).BackPressure() {
		t.Error("the back pressure is not that of the sink")
	}
	if single.Subscriber() != "stdout" || single != sink.WithoutAggregateKey(stdout) {
		t.Error("the subscriber is another one")
	}
}

// reversing is a sink that reverses its batch, and then rejects the first event.
type reversing struct{ sink.Discard }

func (reversing) HandleBatch(_ context.Context, events []*event.Event) error {
	slices.Reverse(events)
	var failed dispatch.BatchError
	failed.Fail(0, errors.New("rejected"))
	failed.Fail(1, nil)
	return failed.Err()
}

func TestWithoutAggregateKeyAroundASinkThatSorts(t *testing.T) {
	t.Parallel()
	d, err := dispatch.New(dispatch.Config{})
	expect.NoError(t, err)
	expect.NoError(t, d.Subscribe("Paid", "own", sink.WithoutAggregateKey(reversing{})))

	events := []*event.Event{{ID: 1, Type: "Paid", AggregateType: "a"}, {ID: 2, Type: "Paid", AggregateType: "b"}}
	d.DeliverBatch(t.Context(), 0, events, func(o []dispatch.Outcome) {
		expect.List(t, "errors", []string{o[0].Error, o[1].Error}, []string{"", "rejected"})
	})
}
