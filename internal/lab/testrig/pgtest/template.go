package pgtest

import (
	"context"
	_ "embed"
	"errors"

	"github.com/jackc/pgx/v5"
)

//go:embed foreign.sql
var foreignObjects string

// mimicProduction makes a migrated database resemble production, by adding other applications'
// objects and running ANALYZE. The statistics change the plans of catalog queries, and describe the
// outbox as empty.
func mimicProduction(ctx context.Context, databaseURL string) error {
	conn, err := pgx.Connect(ctx, databaseURL)
	if err != nil {
		return err
	}
	_, err = conn.Exec(ctx, foreignObjects+"ANALYZE")
	return errors.Join(err, conn.Close(ctx))
}
