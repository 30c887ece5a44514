package sink_test

import (
	"context"
	"fmt"
	"log"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
)

// queueSink sends events to a queue. The channel stands in for the client of a real broker.
type queueSink struct {
	address string
	source  string
	queue   chan []byte
}

func (s *queueSink) Handle(_ context.Context, e *event.Event) error {
	body := cloudevent.Append(nil, s.source, e)
	select {
	case s.queue <- body:
		return nil
	default:
		// The event is not at fault, so the worker should retry it without counting an attempt.
		return dispatch.Blocked(fmt.Errorf("%s is full", s))
	}
}

func (s *queueSink) String() string     { return s.address }
func (s *queueSink) Subscriber() string { return "queue" }

var queueScheme = sink.Scheme{
	Names:   []string{"queue"},
	Example: "queue://host/name?capacity=100",
	Options: []sink.Option{{Name: "capacity", Default: "100", Help: "the maximum queue length"}},
	Open: func(address *sink.Address, source string) (sink.Sink, error) {
		capacity := address.Number("capacity")
		if err := address.Err(); err != nil {
			return nil, err
		}
		return &queueSink{
			address: address.String(),
			source:  source,
			queue:   make(chan []byte, capacity),
		}, nil
	},
}

// A custom sink, with a scheme that lets Parse open it from an address.
func ExampleScheme() {
	s, err := sink.Parse("queue://local/payments?capacity=1", sink.Options{
		Source:  "/outbox/billing",
		Schemes: []sink.Scheme{queueScheme},
	})
	if err != nil {
		log.Fatal(err)
	}

	// In a service, subscribe s to a worker, which makes these calls.
	for _, eventType := range []string{"PaymentSucceeded", "PaymentRefunded"} {
		err := s.Handle(context.Background(), &event.Event{Type: eventType})
		fmt.Printf("%s: %v\n", eventType, err)
	}
	// Output:
	// PaymentSucceeded: <nil>
	// PaymentRefunded: queue://local/payments is full
}
