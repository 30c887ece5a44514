package shop

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lab/measure"
	"github.com/outbox/outbox/internal/tempdb/shellenv"
	"github.com/outbox/outbox/internal/tempdb/temppg"
)

// makeDatabase creates a temporary database on server, or starts a temporary PostgreSQL if server
// is nil. The returned function removes the database or the server.
func makeDatabase(ctx context.Context, out io.Writer, server *pgxpool.Config) (*pgxpool.Config, func() error, error) {
	if server != nil {
		given := measure.NewServer(server)
		if err := given.CheckPrivileges(ctx); err != nil {
			return nil, nil, err
		}
		database, err := given.CreateDatabase(ctx)
		if err != nil {
			return nil, nil, err
		}
		return database.Config(), database.Drop, nil
	}
	if _, err := fmt.Fprintln(out, "Starting a temporary PostgreSQL, which is removed at the end ..."); err != nil {
		return nil, nil, err
	}
	private, err := temppg.Start(ctx, temppg.Options{
		Durable:        true, // Commits wait for fsync, as in production.
		RemoveDownload: true,
		Instead:        "run `outbox demo --database-url URL` (in a clone: `go run ./cmd/outbox demo --database-url URL`)",
		Progress:       func(step string) { fmt.Fprintln(out, step) },
	})
	if err != nil {
		return nil, nil, err
	}
	restore := shellenv.Hide()
	stop := func() error {
		defer restore()
		return private.Stop()
	}
	database, err := pgxpool.ParseConfig(private.URL("postgres"))
	if err != nil {
		return nil, nil, errors.Join(err, stop())
	}
	return database, stop, nil
}
