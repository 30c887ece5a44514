// Command adopting is a billing service that moves from its own poller to Outbox, as
// docs/adopting.md describes. It has the code from before and after the move:
//
//	adopting migrate VERSION    run goose up or down: 2 is before Outbox, 3 is with it
//	adopting api                take payments and refunds, and publish their events
//	adopting poller             deliver the events with the team's own poller
//	adopting worker             deliver them with Outbox
//	adopting worker-refunds     the worker's next release, which also handles RefundIssued
//
// The type settings lists the environment variables.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/jackc/pgx/v5/pgxpool"
)

// settings come from the environment.
type settings struct {
	pooledURL string // DATABASE_URL: PostgreSQL through a transaction pooler
	directURL string // DIRECT_URL: the same database without the pooler
	redisURL  string // REDIS_URL: for asynq, such as redis://localhost:6379
	mailURL   string // MAIL_URL: the service that receipts are posted to
	httpAddr  string // HTTP_ADDR: where the API and /readyz listen, such as localhost:8080
}

var errUsage = errors.New("usage: adopting migrate VERSION | api | poller | worker | worker-refunds")

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends the program at once

	env := settings{
		pooledURL: os.Getenv("DATABASE_URL"),
		directURL: os.Getenv("DIRECT_URL"),
		redisURL:  os.Getenv("REDIS_URL"),
		mailURL:   os.Getenv("MAIL_URL"),
		httpAddr:  os.Getenv("HTTP_ADDR"),
	}
	err := run(ctx, env, os.Args[1:])
	if err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, env settings, args []string) error {
	if len(args) == 2 && args[0] == "migrate" {
		return migrate(ctx, env.directURL, args[1])
	}
	if len(args) != 1 {
		return errUsage
	}

	pool, err := pgxpool.New(ctx, env.pooledURL)
	if err != nil {
		return fmt.Errorf("DATABASE_URL: %w", err)
	}
	defer pool.Close()

	switch args[0] {
	case "api":
		return runAPI(ctx, env, pool)
	case "poller":
		return runPoller(ctx, env, pool)
	case "worker":
		return runWorker(ctx, env, pool, []string{paymentSucceeded})
	case "worker-refunds":
		return runWorker(ctx, env, pool, []string{paymentSucceeded, refundIssued})
	}
	return errUsage
}
