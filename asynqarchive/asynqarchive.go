// Package asynqarchive runs the outbox's archive, which deletes old events, as a periodic asynq
// task.
//
//	// in the asynq.Server
//	mux.Handle(asynqarchive.Type, asynqarchive.Handler(pool, admin.ArchiveOptions{}, log))
//	// in the asynq.Scheduler
//	entry, err := scheduler.Register("0 4 * * *", asynqarchive.NewTask()) // daily, 04:00 UTC
package asynqarchive

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/hibiken/asynq"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/admin"
)

// Type is the asynq task type of the archive.
const Type = "outbox:archive"

const (
	// timeout limits one archive run. A retry resumes an interrupted run.
	timeout = 6 * time.Hour
	// maxRetry is the number of times that a failed run is retried.
	maxRetry = 3
	// uniqueTTL is how long asynq rejects duplicate tasks from other replicas' schedulers.
	uniqueTTL = time.Hour
)

// NewTask returns a task that runs the archive once. By default the task has a timeout of six
// hours, three retries, and an [asynq.Unique] lock of one hour. opts override these defaults.
func NewTask(opts ...asynq.Option) *asynq.Task {
	defaults := []asynq.Option{asynq.Timeout(timeout), asynq.MaxRetry(maxRetry), asynq.Unique(uniqueTTL)}
	return asynq.NewTask(Type, nil, append(defaults, opts...)...)
}

// Handler runs [admin.Archive] for each task. The task's result is the number of deleted events. If
// another archive is running, the task succeeds without doing anything.
//
// db is usually the service's pool. The zero options keep events for 30 days. log receives the
// result of each run: to use log/slog, pass the result of outbox.SlogLogger.
func Handler(db admin.DB, options admin.ArchiveOptions, log zerolog.Logger) asynq.Handler {
	return asynq.HandlerFunc(func(ctx context.Context, task *asynq.Task) error {
		began := time.Now()
		archived, err := admin.Archive(ctx, db, options)
		archived.Log(log, err, time.Since(began))
		if err != nil && !errors.Is(err, admin.ErrArchiving) {
			return err
		}
		if w := task.ResultWriter(); w != nil { // nil unless an asynq server runs the task
			if _, err := w.Write(strconv.AppendInt(nil, archived.Events, 10)); err != nil {
				return fmt.Errorf("write the task's result: %w", err)
			}
		}
		return nil
	})
}
