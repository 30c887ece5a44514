package brokertest

import (
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox/outbox/event"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newEvent(aggregateType string) *event.Event {
	return &event.Event{PublicID: uuid.New(), AggregateType: aggregateType, AggregateID: uuid.New(), Type: "Changed", OccurredAt: time.Now(), Data: []byte("{}")}
}

func amqpChannel(t *testing.T, b *Broker) *amqp.Channel {
	t.Helper()
	conn, err := amqp.Dial("amqp://guest:guest@" + b.server)
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	channel, err := conn.Channel()
	must(t, err)
	return channel
}

// lostBinding sends to a receiver whose queue has no binding, as after a crash of the broker.
func lostBinding(t *testing.T, b *Broker) {
	channel, e := amqpChannel(t, b), newEvent("order")
	_, err := channel.QueueDeclare("unbound", true, false, false, false, nil)
	must(t, err)
	if err := open(t, "amqp://"+b.server+"?exchange=hiding&create=true").Handle(t.Context(), e); err != nil {
		t.Errorf("the queue outbox does not take the event: %v", err)
	}
	s := open(t, "amqp://"+b.server+"?exchange=bare&create=exchange")
	if err := s.Handle(t.Context(), e); err == nil || !strings.Contains(err.Error(), "no queue gets") {
		t.Errorf("without a binding: %v", err)
	}
	must(t, channel.QueueBind("unbound", "#", "bare", false, nil))
	must(t, s.Handle(t.Context(), e))
	if d, _, err := channel.Get("unbound", true); err != nil || d.MessageId != e.PublicID.String() {
		t.Errorf("the queue has %q, %v", d.MessageId, err)
	}
}
