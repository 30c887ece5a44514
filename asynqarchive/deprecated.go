package asynqarchive

import (
	"fmt"

	"github.com/hibiken/asynq"
)

// Daily is 04:00 every day, in the scheduler's time zone.
//
// Deprecated: Write the cron expression, "0 4 * * *".
const Daily = "0 4 * * *"

// Register makes a scheduler enqueue the task at the times of a cron expression.
//
// Deprecated: Use scheduler.Register(cronspec, NewTask(opts...)).
func Register(scheduler *asynq.Scheduler, cronspec string, opts ...asynq.Option) (entryID string, err error) {
	entryID, err = scheduler.Register(cronspec, NewTask(opts...))
	if err != nil {
		return "", fmt.Errorf("register %s: %w", Type, err)
	}
	return entryID, nil
}
