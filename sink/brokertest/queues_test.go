package brokertest

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/rabbitmq"
)

// These tests are about the queue of a RabbitMQ inbox.

var singleConsumer = amqp.Table{amqp.SingleActiveConsumerArg: true}

// awaitQueue waits until a queue has the given numbers of ready messages and of consumers.
func awaitQueue(t *testing.T, b *Broker, host, name string, messages, consumers int) {
	t.Helper()
	conn, err := amqp.Dial("amqp://guest:guest@" + b.server + "/" + host)
	must(t, err)
	defer conn.Close()
	pgtest.Eventually(t, func() error {
		channel, err := conn.Channel()
		must(t, err)
		defer channel.Close()
		queue, err := channel.QueueDeclarePassive(name, true, false, false, false, nil)
		if err == nil && (queue.Messages != messages || queue.Consumers != consumers) {
			err = fmt.Errorf("the queue is %+v, want %d messages and %d consumers", queue, messages, consumers)
		}
		return err
	})
}

// consumeWithoutAck returns when the queue has one more consumer.
func consumeWithoutAck(t *testing.T, b *Broker, host, queue string) (*amqp.Channel, <-chan amqp.Delivery) {
	t.Helper()
	channel := amqpChannelIn(t, b, host)
	deliveries, err := channel.Consume(queue, "", false, false, false, false, nil)
	must(t, err)
	return channel, deliveries
}

// invalidMessage gives a message that is not an event to a user who may only read. The queue drops
// each message at its first redelivery, so one reconnect would lose events.
func invalidMessage(t *testing.T, b *Broker) {
	operator := amqpChannelIn(t, b, "least")
	declareBilling(t, operator, amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 0})
	const events = 600 // more than a batch
	must(t, publishConfirmed(operator, "outbox", "a.b", amqp.Publishing{Body: []byte("hello")}))
	must(t, cmp.Or(sendAll(t, open(t, "amqp://"+b.server+"/least?pipeline=true"), numbered(events, 7, "order")...)...))
	r := receive(t, "amqp://reader:secret@"+b.server+"/least?group=billing&key=")
	r.await(t, 1+events)
	r.end()
	if kept := r.arrived[0]; kept.Type != event.RefusedType || !strings.Contains(string(kept.Data), "hello") {
		t.Errorf("the store got %+v, want the invalid message: the broker deletes it", kept)
	}
	if r.log.count("broker_away") > 0 {
		t.Errorf("the inbox has logged %v, want no broker_away: a reconnect would lose events", r.log.lines)
	}
	awaitQueue(t, b, "least", "billing", 0, 0)
}

// forbiddenLookups turns passive declarations into active ones. The broker then wants the
// permission to configure, as RabbitMQ 4.2.6 and 4.3.0 do for passive ones.
func forbiddenLookups(t *testing.T, b *Broker) {
	declareBilling(t, amqpChannelIn(t, b, "least"), singleConsumer)
	const (
		passive = "\x03"
		active  = "\x02"
	) // the flags after the name; both say "durable"
	dialer := rewriter{strings.NewReplacer("\x05topic"+passive, "\x05topic"+active, "\x07billing"+passive, "\x07billing"+active)}
	strict := rabbitmq.SchemeWith(func(c *amqp.Config) { c.Dial = dialer.Dial })
	s, _ := openWith(t, "amqp://sender:secret@"+b.server+"/least", strict)
	must(t, s.(sink.Checker).Check(t.Context()))
	wantUnchecked(t, s, "whether the exchange outbox exists")
	must(t, s.Handle(t.Context(), newEvent("order")))
	receiveWith(t, "amqp://reader:secret@"+b.server+"/least?group=billing&key=", strict).await(t, 1)
}

// quorumByDefault lets a sender and an inbox create their queues as quorum queues. Of two replicas
// only one gets events, and the queue keeps a message that is delivered again and again.
func quorumByDefault(t *testing.T, b *Broker) {
	_, err := amqpChannelIn(t, b, "quorum").QueueDeclare("probe", true, false, false, false, amqp.Table{"x-delivery-limit": 1})
	if refused, ok := errors.AsType[*amqp.Error](err); ok && refused.Code == amqp.PreconditionFailed {
		t.Skip("this RabbitMQ has no default type of queues")
	}
	must(t, err)
	for queue, options := range map[string]string{"outbox": "create=true", "billing": "create=exchange&exchange=own"} {
		address := "amqp://" + b.server + "/quorum?pipeline=true&group=" + queue + "&" + options
		s := open(t, address)
		inbox := receive(t, address)
		awaitQueue(t, b, "quorum", queue, 0, 1)
		replica, _ := consumeWithoutAck(t, b, "quorum", queue)
		must(t, cmp.Or(sendAll(t, s, numbered(50, 1, "order")...)...))
		inbox.await(t, 50)
		inbox.checkOrder(t)
		must(t, replica.Close())
		inbox.end()

		must(t, s.Handle(t.Context(), newEvent("order")))
		for range 22 { // RabbitMQ 4 allows 20 by default
			awaitQueue(t, b, "quorum", queue, 1, 0)
			crashing, deliveries := consumeWithoutAck(t, b, "quorum", queue)
			<-deliveries
			must(t, crashing.Close())
		}
	}
}

// sharedQueue starts two replicas on existing queues. Only one may get events, until it stops.
func sharedQueue(t *testing.T, b *Broker) {
	operator := amqpChannelIn(t, b, "least")
	s := open(t, "amqp://"+b.server+"/least?pipeline=true")
	for _, c := range []struct {
		user   string
		args   amqp.Table
		queued bool // whether the broker holds the second replica back
	}{
		{"inbox", nil, false},
		{"reader", nil, false},
		{"inbox", amqp.Table{amqp.SingleActiveConsumerArg: false}, false},
		{"inbox", amqp.Table{"x-queue-type": "quorum", "x-dead-letter-exchange": "dead"}, false},
		{"inbox", amqp.Table{"x-queue-type": "quorum", "x-dead-letter-exchange": "dead", amqp.SingleActiveConsumerArg: true}, false},
		{"inbox", amqp.Table{"x-dead-letter-exchange": "dead", amqp.SingleActiveConsumerArg: true}, false},
		{"inbox", singleConsumer, true},
	} {
		t.Log(c)
		address := "amqp://" + c.user + ":secret@" + b.server + "/least?group=billing&key="
		declareBilling(t, operator, c.args)
		first := receive(t, address)
		awaitQueue(t, b, "least", "billing", 0, 1)
		second := receive(t, address)
		if c.queued {
			awaitQueue(t, b, "least", "billing", 0, 2)
		} else {
			second.log.await(t, "queue_in_use")
		}
		must(t, cmp.Or(sendAll(t, s, numbered(20, 1, "order")...)...))
		first.await(t, 20)
		second.await(t, 0)
		first.end()
		must(t, s.Handle(t.Context(), newEvent("order")))
		second.await(t, 1)
		second.end()
		if first.log.count("broker_away") > 0 || second.log.count("broker_away") > 0 {
			t.Errorf("%v: the replicas have logged %v and %v, want no broker_away: a standby is no outage", c, first.log.lines, second.log.lines)
		}
	}
}

// otherConsumer lets another program read the inbox's queue, first before and then after the inbox.
func otherConsumer(t *testing.T, b *Broker) {
	declareBilling(t, amqpChannelIn(t, b, "least"), nil)
	other, _ := consumeWithoutAck(t, b, "least", "billing")
	address := "amqp://" + b.server + "/least?group=billing"
	r := receive(t, address)
	r.log.await(t, "queue_in_use")
	must(t, cmp.Or(sendAll(t, open(t, address), numbered(20, 1, "order")...)...))
	must(t, other.Close())
	r.await(t, 20)
	r.checkOrder(t)
	_, err := amqpChannelIn(t, b, "least").Consume("billing", "", false, false, false, false, nil)
	wantError(t, err, "exclusive use")
}
