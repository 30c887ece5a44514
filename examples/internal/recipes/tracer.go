package recipes

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
)

// connect returns a worker that is not traced, and a traced pool for the service and its handlers.
func connect(ctx context.Context, databaseURL string, tracer pgx.QueryTracer) (*outbox.Worker, *pgxpool.Pool, error) {
	worker, err := outbox.NewWorker(outbox.Config{DatabaseURL: databaseURL, Group: "mail"})
	if err != nil {
		return nil, nil, err
	}
	config, err := pgxpool.ParseConfig(databaseURL)
	if err != nil {
		return nil, nil, err
	}
	config.ConnConfig.Tracer = tracer
	pool, err := pgxpool.NewWithConfig(ctx, config)
	return worker, pool, err
}
