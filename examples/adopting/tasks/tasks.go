// Package tasks hands events to asynq. It is the code of docs/recipes/asynq.md.
package tasks

import (
	"context"
	"errors"
	"time"

	"github.com/hibiken/asynq"

	"github.com/outbox/outbox"
)

// Subscribe makes the worker enqueue a task for each payment.
func Subscribe(worker *outbox.Worker, client *asynq.Client) error {
	return worker.Subscribe("PaymentSucceeded", "receipts", enqueue(client, "receipt:send"))
}

// enqueue returns a handler that turns each event into one task, with the event's data as payload.
func enqueue(client *asynq.Client, taskType string) outbox.HandlerFunc {
	return func(ctx context.Context, e *outbox.Event) error {
		task := asynq.NewTask(taskType, e.Data,
			asynq.TaskID(taskType+":"+e.PublicID.String()), // the same in each delivery
			asynq.Retention(24*time.Hour),                  // keeps the id after the task completes
		)
		_, err := client.EnqueueContext(ctx, task)
		if err == nil || errors.Is(err, asynq.ErrTaskIDConflict) {
			return nil // after a conflict, the task exists already
		}
		// asynq turns most network errors into text, so Outbox cannot recognise an outage.
		return outbox.Unavailable(err)
	}
}
