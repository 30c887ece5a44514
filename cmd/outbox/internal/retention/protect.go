package retention

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// NewProtectCommand returns `outbox protect`.
func NewProtectCommand(app *cli.App) *cobra.Command {
	var off bool
	cmd := &cobra.Command{
		Use:   "protect",
		Short: "Declare that this database is production, after a restore or a move",
		Long: `Declare that this database is production, so that its workers deliver.

An outbox belongs to the database in which it was migrated. Workers wait in a database that was
restored from a dump or filled by logical replication, and on another Neon endpoint, such as a
branch's. Run this command as the owner of schema events, and only where production's services
connect: in a copy for tests, the workers would send production's events again.

--off ends the protection until you run the command again. Use it before you dump test data.`,
		Example: `  outbox protect
  outbox protect --off`,
	}
	cmd.Flags().BoolVar(&off, "off", false, "let workers deliver here, and in every later copy")
	cli.MarkFlagOnly(cmd.Flags(), "off")

	return database.OutboxCommand(app, cmd, nil, func(ctx context.Context, conn *pgx.Conn) error {
		err := transaction.Write(ctx, conn, func(_ pgx.Tx, q *eventsdb.Queries) error {
			updated, err := q.DeclareProduction(ctx, off)
			if err == nil && updated == 0 {
				return errors.New("events.outbox_meta is empty: run `outbox migrate up` first")
			}
			if err != nil || off {
				return err
			}
			return q.RecordEndpoint(ctx)
		})
		switch {
		case err != nil:
			return needsOwner(err)
		case off:
			return app.Printf("no database is declared to be production: workers deliver here, and in new copies\n")
		}
		return app.Printf("this database is production: workers deliver here, and wait in its dumps and Neon branches\n")
	})
}
