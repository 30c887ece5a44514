package brokertest

import (
	"testing"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/sink"
)

// Events 1, 3 and 5 have one aggregate, and events 2 and 4 another. Event 3 cannot be sent whole.
func TestUnsendableAttributeHoldsOnlyItsAggregate(t *testing.T) {
	t.Parallel()
	for name, start := range Brokers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := start(t)
			s, err := sink.Parse(b.Address, sink.Options{Schemes: schemes})
			must(t, err)
			t.Cleanup(s.(sink.Closer).Close)
			must(t, s.(sink.Checker).Check(t.Context()))
			d, err := dispatch.New(dispatch.Config{})
			must(t, err)
			must(t, d.Subscribe("Changed", "events", s))

			events := numbered(5, 2, "order")
			events[2].Metadata.Attributes = `{"tenant_id": "acme"}`
			events[3].Metadata.Attributes = events[2].Metadata.Attributes
			events[3].Metadata.Source = "/another/service"
			d.DeliverBatch(t.Context(), 0, events, func(outcomes []dispatch.Outcome) {
				var kinds []string
				for _, o := range outcomes {
					kinds = append(kinds, o.Kind.String())
				}
				expect.List(t, "outcomes", kinds, []string{"delivered", "delivered", "retry", "delivered", "untouched"})
				expect.Equal(t, "the failure is the event's own", outcomes[2].Scope == dispatch.ScopeEvent && !outcomes[2].Free, true)
			})
			wantError(t, s.Handle(t.Context(), events[2]), `the attribute "tenant_id" cannot be sent`)
			expect.Equal(t, "messages", len(b.Read(t)), 3)

			padded := newEvent("order")
			padded.Metadata.Attributes = `{"tenant": " a\nb"}`
			err = s.Handle(t.Context(), padded)
			expect.Equal(t, "a value with white space is refused", err != nil, name == "nats")
		})
	}
}
