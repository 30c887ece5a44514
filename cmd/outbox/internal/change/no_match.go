package change

import (
	"context"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/cmd/outbox/internal/events"
	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// noMatchHints returns the lines that explain an empty selection. If the command is one that stops
// events, they also name the command that stops undelivered ones.
func (s *selection) noMatchHints(ctx context.Context, conn *pgx.Conn, stops bool) string {
	if s.action.Valid {
		return deletedHint(ctx, conn, s.action.UUID)
	}
	hint, others := events.NoMatchHint(ctx, conn, s.filter, s.states...)
	if hint == "" {
		return ""
	}
	undelivered := slices.ContainsFunc(others, func(state states.State) bool { return slices.Contains(inspect.UndeliveredStates, state) })
	if stops && undelivered && !s.withdraws {
		hint += "\nto withdraw undelivered events, see `outbox events pass --help`, and its --state"
	}
	return hint + "\n"
}

// deletedHint says how to restore an action's events, if the first of them no longer exists. The
// result only serves a hint, so a failed search gives none.
func deletedHint(ctx context.Context, conn *pgx.Conn, action uuid.UUID) string {
	parts, err := inspect.PartsOfAction(ctx, conn, action)
	if err != nil || len(parts) == 0 {
		return ""
	}
	found, err := inspect.Read(ctx, conn, []int64{parts[0].Event})
	if err != nil || len(found) > 0 {
		return ""
	}
	return "events of this action have been deleted: see " + manual.URL + "recovery.md#putting-an-event-back\n"
}
