package sink_test

import (
	"context"
	"strings"
	"testing"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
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
