package main

import (
	"context"
	"database/sql"
	"embed"
	"fmt"
	"io/fs"
	"strconv"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	"github.com/pressly/goose/v3"
)

// migrationFiles has the team's own migrations, and the one that
// `outbox migrate sql --format goose` has written.
//
//go:embed db/migrations/*.sql
var migrationFiles embed.FS

// migrate takes the database up or down to a version of the team's migrations.
func migrate(ctx context.Context, databaseURL, version string) error {
	target, err := strconv.ParseInt(version, 10, 64)
	if err != nil {
		return fmt.Errorf("read the version: %w", err)
	}
	folder, err := fs.Sub(migrationFiles, "db/migrations")
	if err != nil {
		return err
	}
	db, err := sql.Open("pgx", databaseURL)
	if err != nil {
		return fmt.Errorf("DIRECT_URL: %w", err)
	}
	defer db.Close()

	provider, err := goose.NewProvider(goose.DialectPostgres, db, folder)
	if err != nil {
		return err
	}
	current, err := provider.GetDBVersion(ctx)
	if err != nil {
		return err
	}
	apply := provider.UpTo
	if target < current {
		apply = provider.DownTo
	}
	results, err := apply(ctx, target)
	if err != nil {
		return err
	}
	for _, result := range results {
		fmt.Println(result)
	}
	return nil
}
