package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"time"

	"github.com/hibiken/asynq"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/examples/adopting/internal/billingdb"
)

const (
	// pollInterval is the poller's pause after each batch.
	pollInterval = 50 * time.Millisecond
	// ownArchiveTask is the asynq task that runs the team's own DELETE.
	ownArchiveTask = "events:archive"
)

// runPoller is how the team delivered and archived events before Outbox. It runs until ctx ends.
func runPoller(ctx context.Context, env settings, pool *pgxpool.Pool) error {
	archive := asynq.HandlerFunc(func(ctx context.Context, _ *asynq.Task) error {
		return billingdb.New(pool).ArchiveOldOutboxEvents(ctx)
	})
	stopCron, err := startCron(env.redisURL, asynq.NewTask(ownArchiveTask, nil), archive)
	if err != nil {
		return err
	}
	defer stopCron()

	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		// A shutdown waits for the batch, so that every handled event is marked.
		err := pollOnce(context.WithoutCancel(ctx), env, pool)
		if err != nil {
			slog.Error("poll", "error", err)
		}
	}
}

// pollOnce handles one batch, and records the outcome of each event in the event's row.
func pollOnce(ctx context.Context, env settings, pool *pgxpool.Pool) error {
	queries := billingdb.New(pool)
	batch, err := queries.FetchUnpublishedBatch(ctx)
	if err != nil {
		return fmt.Errorf("fetch: %w", err)
	}
	for _, row := range batch {
		failure := handleRow(ctx, env, pool, row)
		if failure == nil {
			err = queries.MarkPublished(ctx, row.ID)
		} else {
			err = queries.MarkRetry(ctx, billingdb.MarkRetryParams{ID: row.ID, LastError: failure.Error()})
		}
		if err != nil {
			return fmt.Errorf("mark event %d: %w", row.ID, err)
		}
	}
	return nil
}

// handleRow calls all handlers of an event. If one fails, the retry calls all of them again.
func handleRow(ctx context.Context, env settings, pool *pgxpool.Pool, row billingdb.EventsOutbox) error {
	err := copyToAudit(ctx, pool, row.ID)
	if err != nil {
		return err
	}
	if row.EventType != paymentSucceeded {
		return nil
	}

	var payload envelope
	err = json.Unmarshal(row.Payload, &payload)
	if err != nil {
		return err
	}
	err = sendReceipt(ctx, env.mailURL, payload.Data)
	if err != nil {
		return err
	}
	return book(ctx, pool, payload.Data)
}
