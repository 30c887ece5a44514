//go:build ignore

package main

import (
	"context"

	amqp "github.com/rabbitmq/amqp091-go"
)

func fromRabbitMQ(ctx context.Context) error {
	conn, err := amqp.Dial("amqp://guest:guest@localhost:5672/")
	if err != nil {
		return err
	}
	channel, err := conn.Channel()
	if err != nil {
		return err
	}
	if err := channel.Qos(1, 0, false); err != nil {
		return err
	}
	messages, err := channel.Consume("orders", "", false, false, false, false, nil)
	if err != nil {
		return err
	}
	for m := range messages {
		if err := handle(ctx, m.MessageId, m.Type, m.Body); err != nil {
			return err
		}
		if err := m.Ack(false); err != nil {
			return err
		}
	}
	return amqp.ErrClosed // the connection is lost
}
