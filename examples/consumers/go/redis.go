//go:build ignore

package main

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"
)

func fromRedis(ctx context.Context) error {
	client := redis.NewClient(&redis.Options{Addr: "localhost:6379", MaxRetries: -1})
	from := "0" // first what it got before the restart, then what is new
	for {
		streams, err := client.XReadGroup(ctx, &redis.XReadGroupArgs{
			Group: "billing", Consumer: "billing-1",
			Streams: []string{"outbox.event.order", from}, Block: 2 * time.Second,
		}).Result()
		if err != nil && !errors.Is(err, redis.Nil) {
			return err
		}
		if len(streams) == 0 || len(streams[0].Messages) == 0 {
			from = ">"
			continue
		}
		for _, m := range streams[0].Messages {
			text := func(field string) string { return m.Values[field].(string) }
			if err := handle(ctx, text("id"), text("eventType"), []byte(text("data"))); err != nil {
				return err
			}
			if err := client.XAck(ctx, "outbox.event.order", "billing", m.ID).Err(); err != nil {
				return err
			}
		}
	}
}
