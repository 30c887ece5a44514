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
		Short: "Declare this Neon endpoint to be production, so that its branches deliver nothing",
		Long: `Declare this Neon endpoint to be production. In every branch or copy that is made from
now on, workers wait until outbox reset-copy has deleted production's events there. On this
endpoint, reset-copy refuses to run.

Run it once, as the owner of schema events, and again if production gets another endpoint. Never
put it into a script that also runs on branches: it would unblock their workers. If production
leaves Neon, run it with --off on the new server.`,
		Example: `  outbox protect
  outbox protect --off`,
	}
	cmd.Flags().BoolVar(&off, "off", false, "take the declaration back")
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
			return err
		case updated == 0:
			return errors.New("events.outbox_meta is empty: run `outbox migrate up` first")
		case off:
			return app.Printf("no endpoint is declared to be production: workers deliver here, and in new copies\n")
		}
		return app.Printf("endpoint %q is production: workers in new copies wait for `outbox reset-copy`\n", endpoint)
	})
}
