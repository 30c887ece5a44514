package migrations

import (
	"context"
	"database/sql"

	"github.com/jackc/pgx/v5"
)

// UpOnce is like [Up], but does not retry if the table is locked.
func UpOnce(ctx context.Context, config *pgx.ConnConfig) error {
	ignore := func(string) {}
	return up(ctx, config, 1, reporter{done: ignore, adoption: ignore})
}

// UpTo migrates to a version, without the repairs, which need objects.json.
func UpTo(ctx context.Context, config *pgx.ConnConfig, version int) error {
	return withLockedDB(ctx, config, func(ctx context.Context, db *sql.DB) error {
		if err := createSchema(ctx, db); err != nil {
			return err
		}
		return apply(ctx, db, version, lockTries, func(string) {})
	})
}

// StepwiseGoose returns the goose script from version 0 as earlier releases printed it.
func StepwiseGoose() string {
	steps, err := readSources(0, Latest)
	if err != nil {
		panic(err)
	}
	return gooseScript(steps)
}

// ReadTopics reads a copy of db/schema, as the exporter does.
var ReadTopics = readTopics

// Table is goose's version table.
const Table = versionTable

// ErrNoModes is returned for a schema without notify modes.
var ErrNoModes = errNoModes
