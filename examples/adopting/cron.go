package main

import (
	"fmt"

	"github.com/hibiken/asynq"
)

// nightly is 04:00 UTC on every day.
const nightly = "0 4 * * *"

// startCron enqueues a task every night and handles it, until the caller calls stop.
func startCron(redisURL string, task *asynq.Task, handler asynq.Handler) (stop func(), err error) {
	redis, err := asynq.ParseRedisURI(redisURL)
	if err != nil {
		return nil, fmt.Errorf("REDIS_URL: %w", err)
	}

	scheduler := asynq.NewScheduler(redis, &asynq.SchedulerOpts{LogLevel: asynq.WarnLevel})
	_, err = scheduler.Register(nightly, task)
	if err != nil {
		return nil, fmt.Errorf("schedule %s: %w", task.Type(), err)
	}
	err = scheduler.Start()
	if err != nil {
		return nil, fmt.Errorf("start the scheduler: %w", err)
	}

	mux := asynq.NewServeMux()
	mux.Handle(task.Type(), handler)
	server := asynq.NewServer(redis, asynq.Config{Concurrency: 1, LogLevel: asynq.WarnLevel})
	err = server.Start(mux)
	if err != nil {
		scheduler.Shutdown()
		return nil, fmt.Errorf("start the task server: %w", err)
	}

	stop = func() {
		scheduler.Shutdown()
		server.Shutdown()
	}
	return stop, nil
}
