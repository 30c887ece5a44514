package events

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
)

func newPassCommand(app *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "pass [ID …]",
		Short: "Give up on failing events, to unblock their aggregates",
		Long: `Turn failing events into dead letters, so that they no longer block the later events
of their aggregates.

` + "`outbox events retry`" + ` sends a dead letter later, after the events that passed it. If order
matters to the receiver, fix the cause instead.`,
		Example: `  outbox events show 4711                see the error, and how many events it blocks
  outbox events pass 4711`,
	}

	AddStateFlag(cmd, "", "only events in this state; no other state is allowed", admin.Retrying)

	return changeCommand(app, cmd, &selection{states: []admin.State{admin.Retrying}}, change{
		verb: "give up",
		apply: func(ctx context.Context, conn *pgx.Conn, s *selection) (changeResult, error) {
			n, err := admin.Pass(ctx, conn, s.parts, s.auditRecord())
			if n == 0 && err != nil {
				return changeResult{}, err
			}
			printErr := app.Printf("gave up %s%s; later events of the same aggregates are unblocked\n",
				screen.Count(n, "event"), s.skippedNote(n, err))
			return changeResult{events: n}, errors.Join(err, printErr)
		},
	})
}
