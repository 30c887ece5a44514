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
		Short: "Give up on failing events, so that later events can pass",
		Long: `Turn failing events into dead letters, so that they no longer block the later events
of their aggregates.

Filters select only retrying events. An id can name any undelivered event, such as one that
crashes the service; add --subscriber if several subscribers wait for it. A handler call
that has begun still blocks its aggregate: restart the worker if it hangs. A running worker learns
of a passed event within about a second, and can still start it until then.

` + "`outbox events retry`" + ` sends a dead letter later, after the events that passed it. If order
matters to the receiver, fix the cause instead.`,
		Example: `  outbox events show 4711                see the error, and how many events it blocks
  outbox events pass 4711
  outbox events pass 4711 --subscriber billing/mail`,
	}

	AddStateFlag(cmd, "", "only events in this state; no other state is allowed", admin.Retrying)

	return changeCommand(app, cmd, &selection{states: []admin.State{admin.Retrying}, undelivered: true}, change{
		verb: "give up",
		apply: func(ctx context.Context, conn *pgx.Conn, s *selection) (changeResult, error) {
			pass := admin.Pass
			if s.undelivered {
				pass = admin.PassUndelivered
			}
			n, err := pass(ctx, conn, s.parts, s.auditRecord())
			if n == 0 && err != nil {
				return changeResult{}, err
			}
			printErr := app.Printf("gave up %s%s; later events of the same aggregates can follow "+
				"once running handler calls return (restart the worker if one hangs)\n",
				screen.Count(n, "event"), s.skippedNote(n, err))
			return changeResult{events: n}, errors.Join(err, printErr)
		},
	})
}
