package rabbitmq

import (
	"encoding/json"
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox/outbox/sink/cloudevent"
)

// messageOf converts a delivery to a message. It omits the parts that change on redelivery.
func messageOf(d *amqp.Delivery, queue string) *cloudevent.Message {
	m := &cloudevent.Message{Place: "the queue " + queue, Headers: make([]cloudevent.Header, 0, len(d.Headers)), Body: d.Body}
	for name, value := range d.Headers {
		if name != "x-delivery-count" && name != "x-acquired-count" { // set by quorum queues
			m.Headers = append(m.Headers, cloudevent.Header{Name: name, Value: fieldText(value)})
		}
	}
	add := func(name, value string) {
		if value != "" {
			m.Properties = append(m.Properties, cloudevent.Header{Name: name, Value: value})
		}
	}
	add("content-type", d.ContentType)
	add("content-encoding", d.ContentEncoding)
	add("exchange", d.Exchange)
	add("routing-key", d.RoutingKey)
	add("message-id", d.MessageId)
	add("correlation-id", d.CorrelationId)
	add("reply-to", d.ReplyTo)
	add("expiration", d.Expiration)
	add("type", d.Type)
	add("user-id", d.UserId)
	add("app-id", d.AppId)
	if d.Priority != 0 {
		add("priority", fieldText(d.Priority))
	}
	if !d.Timestamp.IsZero() {
		add("timestamp", fieldText(d.Timestamp))
	}
	return m
}

// fieldText returns a value of an [amqp.Table] as text. Numbers, tables and arrays become JSON.
func fieldText(value any) string {
	switch v := value.(type) {
	case nil:
		return ""
	case string:
		return v
	case []byte:
		return string(v)
	case time.Time:
		return v.UTC().Format(time.RFC3339)
	}
	if text, err := json.Marshal(value); err == nil {
		return string(text)
	}
	return fmt.Sprint(value) // JSON has no NaN
}
