package migrations

import (
	"context"
	"database/sql"
	"fmt"
	"regexp"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/errtext"
)

// conversion matches the function with which migration 29 reads the log of operators' actions.
var conversion = regexp.MustCompile(`(?s)CREATE OR REPLACE FUNCTION events\.outbox_convert_log\(.*?\n\$\$;`)

// convertLog stores what the commands of schema 28 have only logged since migration 29, as after a
// rollback. A role that may not read the log leaves that to another.
func convertLog(ctx context.Context, config *pgx.ConnConfig, db *sql.DB, report reporter) error {
	var needed bool
	err := db.QueryRowContext(ctx, "SELECT EXISTS (SELECT FROM events.outbox_action WHERE NOT stored)").Scan(&needed)
	if err == nil && !needed || errtext.SQLState(err) == errtext.InsufficientPrivilege {
		return nil
	}
	return runLocked(ctx, config, db, func(ctx context.Context, db *sql.DB) error {
		text, err := readSQL(files, "00029_conversions.sql")
		if err != nil {
			return err
		}
		// Without arguments, the statements share one transaction.
		_, err = db.ExecContext(ctx, conversion.FindString(text)+
			"SELECT events.outbox_convert_log(stops => true, requests => true); DROP FUNCTION events.outbox_convert_log")
		if err != nil {
			return fmt.Errorf("store the actions of the previous release: %w", err)
		}
		report.done("stored the withdrawals and replays of the previous release")
		return nil
	})
}
