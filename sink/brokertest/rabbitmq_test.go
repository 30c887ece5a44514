package brokertest

import (
	"errors"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

func amqpChannel(t *testing.T, b *Broker) *amqp.Channel {
	t.Helper()
	return amqpChannelIn(t, b, "")
}

func amqpChannelIn(t *testing.T, b *Broker, virtualHost string) *amqp.Channel {
	t.Helper()
	conn, err := amqp.Dial("amqp://guest:guest@" + b.server + "/" + virtualHost)
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	channel, err := conn.Channel()
	must(t, err)
	return channel
}

// lostBinding sends to a receiver whose queue has no binding, as after a crash of the broker.
func lostBinding(t *testing.T, b *Broker) {
	channel := amqpChannel(t, b)
	e := newEvent("order")
	_, err := channel.QueueDeclare("unbound", true, false, false, false, nil)
	must(t, err)
	if err := open(t, "amqp://"+b.server+"?exchange=hiding&create=true").Handle(t.Context(), e); err != nil {
		t.Errorf("Handle: %v, want success: create=true binds the queue outbox", err)
	}
	s := open(t, "amqp://"+b.server+"?exchange=bare&create=exchange")
	if err := s.Handle(t.Context(), e); err == nil || !strings.Contains(err.Error(), "no queue gets") {
		t.Errorf("Handle returned %v, want 'no queue gets': the exchange has no binding", err)
	}
	must(t, channel.QueueBind("unbound", "#", "bare", false, nil))
	must(t, s.Handle(t.Context(), e))
	d, _, err := channel.Get("unbound", true)
	must(t, err)
	if d.MessageId != e.PublicID.String() {
		t.Errorf("the queue has the message %q, want %s: it is bound now", d.MessageId, e.PublicID)
	}
}

func publishConfirmed(channel *amqp.Channel, exchange, key string, m amqp.Publishing) error {
	if err := channel.Confirm(false); err != nil {
		return err
	}
	confirmation, err := channel.PublishWithDeferredConfirm(exchange, key, false, false, m)
	if err == nil && !confirmation.Wait() {
		err = errors.New("the broker has refused the message")
	}
	return err
}

// fullQueue sends to a queue that rejects messages. Another queue on the same exchange must not get
// a duplicate for each retry.
func fullQueue(t *testing.T, b *Broker) {
	s := open(t, "amqp://"+b.server+"?exchange=two&create=exchange")
	channel := amqpChannel(t, b)
	for name, args := range map[string]amqp.Table{"full": {"x-max-length": 1, "x-overflow": "reject-publish"}, "neighbour": nil} {
		_, err := channel.QueueDeclare(name, true, false, false, false, args)
		must(t, errors.Join(err, channel.QueueBind(name, "#", "two", false, nil)))
	}
	sendUntilTaken(t, s, newEvent("order"))
	for range 100 {
		wantError(t, s.Handle(t.Context(), newEvent("order")), "is a queue full?")
	}
	n, err := channel.QueuePurge("neighbour", false)
	must(t, err)
	if n > 10 {
		t.Errorf("the neighbour has %d messages, want at most 10: it must not get a duplicate for each retry", n)
	}
	_, err = channel.QueuePurge("full", false)
	must(t, err)
	sendUntilTaken(t, s, newEvent("order"))
}

// catchAllQueue receives from the queue that ?create=true declares, whether the sink or the source
// created it.
func catchAllQueue(t *testing.T, b *Broker) {
	channel := amqpChannel(t, b)
	address := b.Address + "&group=outbox"
	remove := func() {
		_, err := channel.QueueDelete("outbox", false, false, false)
		must(t, err)
	}
	remove()
	first := receive(t, address)
	sendUntilTaken(t, open(t, "amqp://"+b.server), newEvent("order"))
	sendUntilTaken(t, open(t, b.Address), newEvent("order"))
	first.await(t, 2)
	first.end()

	remove()
	s := open(t, b.Address)
	sendUntilTaken(t, s, newEvent("order"))
	first = receive(t, address)
	first.await(t, 1)
	receive(t, address).log.await(t, "queue_in_use")
	sendUntilTaken(t, s, numbered(20, 1, "order")...)
	first.await(t, 21)
}

// keysAndPrefixes uses a key with two fields in a word, the default exchange, and both prefixes.
func keysAndPrefixes(t *testing.T, b *Broker) {
	address := "amqp://" + b.server + "?exchange=words&create=exchange&key={aggregate_type}-{type}&group=words"
	r := receive(t, address)
	sendUntilTaken(t, open(t, address), newEvent("order"))
	sendUntilTaken(t, open(t, "amqp://"+b.server+"?exchange=&key=words&pipeline=true"), numbered(10, 1, "order", "cart")...)
	must(t, publishConfirmed(amqpChannel(t, b), "", "words", amqp.Publishing{Body: []byte("{}"), Headers: amqp.Table{
		"cloudEvents_specversion": "1.0", "cloudEvents_id": "1", "cloudEvents_source": "/s", "cloudEvents_type": "T", "cloudEvents_time": time.Now(),
	}}))
	r.await(t, 12)
}

// operatorsExchange uses ?create=exchange when the exchange already exists with custom arguments.
func operatorsExchange(t *testing.T, b *Broker) {
	must(t, amqpChannel(t, b).ExchangeDeclare("theirs", "topic", true, false, false, false, amqp.Table{"alternate-exchange": "none"}))
	address := "amqp://" + b.server + "?exchange=theirs&group=theirs&create="
	s := open(t, address+"exchange")
	r := receive(t, address+"Exchange")
	sendUntilTaken(t, s, newEvent("order"))
	r.await(t, 1)
}
