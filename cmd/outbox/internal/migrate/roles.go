package migrate

import (
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/db"
	"github.com/outbox/outbox/internal/lib/manual"
)

func newRolesCommand(app *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "roles",
		Short: "Print the SQL that grants each role its minimum privileges",
		Long: `Print the SQL that grants the minimum privileges to the roles outbox_publisher,
outbox_worker, outbox_operator and outbox_viewer. The command needs no database.

Run the script as the owner of the schema events, after the migrations. It is safe to repeat. If
everything connects as that owner, you need no grants.

The roles must exist. To create them, and for the grants that optional features add, see
` + manual.URL + "roles.md",
		Example: `  outbox migrate roles | psql -1 -v ON_ERROR_STOP=1 -f - "$DATABASE_URL"
  outbox migrate roles > grants.sql   to change the roles' names first`,
		Args: cli.NoArguments,
		RunE: func(*cobra.Command, []string) error { return app.Printf("%s", db.Roles) },
	}
}
