package change

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/cmd/outbox/internal/events"
	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// noMatchHints returns the lines that explain an empty selection. If the command is one that stops
// events, they also name the command that stops undelivered ones.
func (s *selection) noMatchHints(ctx context.Context, conn *pgx.Conn) string {
	if s.action.Valid {
		return "this action stops no such delivery any more. If the archive has deleted its events, see " + manual.URL + "recovery.md#putting-an-event-back\n"
	}
	hint, others := events.NoMatchHint(ctx, conn, s.filter, s.states...)
	if hint == "" {
		return ""
	}
	undelivered := slices.ContainsFunc(others, func(state states.State) bool { return slices.Contains(inspect.UndeliveredStates, state) })
	if !s.sends && undelivered && !s.withdraws {
		hint += "\nto withdraw undelivered events, see `outbox events pass --help`, and its --state"
	}
	return hint + "\n"
}
