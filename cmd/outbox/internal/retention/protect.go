package retention

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/internal/lib/manual"
)

// NewProtectCommand returns `outbox protect`.
func NewProtectCommand(app *cli.App) *cobra.Command {
	var off bool
	cmd := &cobra.Command{
		Use:   "protect",
		Short: "Declare that production has moved to this Neon endpoint",
		Long: `Declare that production has moved to this Neon endpoint, so that its workers deliver.

An outbox belongs to the first endpoint on which a worker runs. On any other, such as a branch's,
workers wait. Run this command as the owner of schema events, and only where production's services
connect: on a branch, the workers would send production's events again.

If production leaves Neon, run it with --off on the new server. On Neon, --off ends the protection
until you run the command again.`,
		Example: `  outbox protect
  outbox protect --off`,
	}
	cmd.Flags().BoolVar(&off, "off", false, "let workers deliver on every server")
	cli.MarkFlagOnly(cmd.Flags(), "off")

	return database.OutboxCommand(app, cmd, nil, func(ctx context.Context, conn *pgx.Conn) error {
		q := database.Queries(conn)
		var endpoint string
		if !off {
			endpoints, err := q.Endpoints(ctx)
			if err != nil {
				return err
			}
			if endpoints.Server == "" && endpoints.Production != "" {
				return errors.New("this server has no Neon endpoint id (neon.endpoint_id): if production has moved here, run `outbox protect --off`")
			}
			if endpoints.Server == "" {
				return errors.New("this server has no Neon endpoint id (neon.endpoint_id): " +
					"protect its copies with roles, as " + manual.URL + "neon.md#protecting-copies-with-roles shows")
			}
			endpoint = endpoints.Server
		}
		updated, err := q.DeclareProduction(ctx, endpoint)
		switch {
		case err != nil:
			return needsOwner(err)
		case updated == 0:
			return errors.New("events.outbox_meta is empty: run `outbox migrate up` first")
		case off:
			return app.Printf("no endpoint is declared to be production: workers deliver here, and in new copies\n")
		}
		return app.Printf("endpoint %q is production: workers in new copies wait for `outbox reset-copy`\n", endpoint)
	})
}
