package change

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// IdleNotes returns a line for each subscriber of parts that is missing or paused. As in
// [PauseNotes], a failed lookup causes only a warning.
func IdleNotes(ctx context.Context, app *cli.App, conn *pgx.Conn, parts ...states.Part) (lines string) {
	all, err := database.Queries(conn).KnownSubscribers(ctx, int64(pgnames.SubscriberLock))
	if err != nil {
		app.Warn("cannot tell whether the subscriber is missing or paused", err)
	}
	for _, s := range all {
		switch {
		case !slices.ContainsFunc(parts, func(part states.Part) bool { return part.Subscriber == s.Name }):
		case s.MissingSince.Valid && !s.Served:
			lines += words.Clean(s.Name) + " is missing: its events wait for a version that has it\n"
		case s.PausedAt.Valid:
			lines += words.Clean(s.Name+" is paused: its events wait for `outbox resume "+words.ShellArgument(s.Name)+"`") + "\n"
		}
	}
	return lines
}
