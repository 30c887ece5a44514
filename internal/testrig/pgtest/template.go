package pgtest

import (
	"context"
	_ "embed"
	"errors"

	"github.com/jackc/pgx/v5"
)

//go:embed foreign.sql
var foreignObjects string

// liveIn makes a migrated database resemble one in production: it gets objects of other programs,
// and statistics. The statistics change the plans of catalog queries, and say that the outbox is
// empty.
func liveIn(ctx context.Context, databaseURL string) error {
	conn, err := pgx.Connect(ctx, databaseURL)
	if err != nil {
		return err
	}
	_, err = conn.Exec(ctx, foreignObjects+"ANALYZE")
	return errors.Join(err, conn.Close(ctx))
}
