package pgsession

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Check runs statements that write nothing, one after the other.
type Check func(*eventsdb.Queries) error

// TogetherAsOwner runs checks as the steps of [batch.Do], with the protection of [OwnerStatements].
// They should normally need one statement each, because only their first round trip is pinned to
// the session. On a pooled connection, the checks run one after the other.
func TogetherAsOwner(ctx context.Context, conn *pgx.Conn, checks ...Check) error {
	if IsPooled(conn) {
		q := eventsdb.New(OwnerStatements(conn))
		for _, check := range checks {
			err := check(q)
			if err != nil {
				return err
			}
		}
		return nil
	}
	s := sessionOf(conn.PgConn())
	if s.proxied {
		pin := func(q *eventsdb.Queries) error { return explainFailedPin(q.RequireSession(ctx, s.pid)) }
		checks = append([]Check{pin}, checks...)
	}
	return batch.Each(ctx, checks, func(ctx context.Context, check Check) error { return check(StepQueries(ctx, conn)) })
}
