package change

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// MissingNote returns a line if the subscriber's group has started without it, and otherwise "". As
// in [PauseNotes], a failed lookup causes only a warning.
func MissingNote(ctx context.Context, app *cli.App, conn *pgx.Conn, subscriber string) string {
	all, err := database.Queries(conn).KnownSubscribers(ctx, int64(pgnames.SubscriberLock))
	if err != nil {
		app.Warn("cannot tell whether the subscriber is missing", err)
		return ""
	}
	for _, s := range all {
		if s.Name == subscriber && s.MissingSince.Valid && !s.Served {
			return words.Clean(subscriber) + " is missing: its events wait for a version that has it\n"
		}
	}
	return ""
}
