package roster

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// pipelined calls do for each item, as the steps of [batch.Do]. The calls share their round trips
// if they reach tx through their Queries.
func pipelined[T any](ctx context.Context, tx pgx.Tx, items []T, do func(*eventsdb.Queries, T) error) error {
	return batch.Each(ctx, items, func(ctx context.Context, item T) error {
		return do(pgsession.StepQueries(ctx, tx.Conn()), item)
	})
}
