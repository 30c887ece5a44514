package change

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/retention"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/states"
)

func newDiscardCommand(app *cli.App) *cobra.Command {
	to := retention.NewCopyFlag(app, admin.Discarded)
	cmd := &cobra.Command{
		Use:   "discard [ID …]",
		Short: "Delete dead letters, and keep a copy",
		Long: `Copy dead letters to the table events.outbox_discarded, and delete them. Only the failed
delivery is deleted. Its event stays until it is archived, and gets its published_at once no other
subscriber waits for it.

--to sets another destination for the copies:

  FILE.ndjson      a file: one line of JSON per event, appended
  FILE.ndjson.gz   the same, compressed
  table:S.T        table T in schema S of the same database, which is created if it is missing

Filters and --all skip withdrawn and passed events: give their ids, or --action.

If one of the given ids is not a dead letter, nothing is changed. After an error, the file can
contain events that were not discarded.`,
		Example: `  outbox events discard 4711
  outbox events discard 4711 4712 --to discarded.ndjson
  outbox events discard --type InvoicePaid --older-than 30d --to table:ops.discarded_events
  gunzip -c discarded.ndjson.gz | jq -r .event_type | sort | uniq -c`,
	}

	to.Add(cmd)

	return changeCommand(app, cmd, &selection{states: []states.State{states.Dead}}, change{
		verb:   "discard",
		dryRun: to.Check,
		apply: func(ctx context.Context, app *cli.App, conn *pgx.Conn, s *selection) (done changeResult, err error) {
			defer func() { err = errors.Join(err, to.Close()) }()
			n, err := actions.Discard(ctx, conn, s.parts, to.Copy, s.auditRecord())
			if n > 0 || err == nil {
				copied := ""
				if n > 0 {
					copied = "; the copy is in " + to.Destination
				}
				err = errors.Join(err, app.Printf("discarded %s%s%s\n",
					screen.Count(n, "dead letter"), s.skippedNote(n, err), copied))
			}
			return changeResult{events: n}, err
		},
	})
}
