package retention

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/operate/auditfill"
)

// NewAuditCommand returns `outbox audit`.
func NewAuditCommand(app *cli.App) *cobra.Command {
	create := &cobra.Command{
		Use:   "create",
		Short: "Create the table audit.events, if it is missing",
		Long: "Create the table audit.events, if it is missing.\n\n" +
			"For the privileges that a worker needs on it, see " + manual.URL + "roles.md#audit",
		Example: "  outbox audit create",
	}

	sql := &cobra.Command{
		Use:     "sql",
		Short:   "Print the SQL of audit.events, for another migration tool",
		Long:    "Print the SQL of audit.events, for another migration tool.\n\nFor goose, see " + manual.URL + "retention.md",
		Example: "  outbox audit sql > db/migrations/0043_audit.sql",
		Args:    cli.NoArguments,
		RunE:    func(*cobra.Command, []string) error { return app.Printf("%s", audit.SQL()) },
	}

	return cli.ParentCommand(&cobra.Command{
		Use:   "audit",
		Short: "Keep a copy of every processed event forever",
		Long: `Keep a copy of every processed event forever, in the table audit.events of the same
database. A worker with --audit writes the copy in the transaction that marks the event as
published.`,
		Example: `  outbox audit create                  create the table, once
  outbox run --group relay --audit …   copy from now on
  outbox audit backfill                copy the events that were processed before
  outbox archive                       delete old events that have a copy`,
	}, database.OutboxCommand(app, create, nil, func(ctx context.Context, conn *pgx.Conn) error {
		made, err := audit.Create(ctx, conn)
		switch {
		case err != nil:
			return err
		case made:
			return app.Printf("created audit.events\n")
		}
		return app.Printf("audit.events exists already\n")
	}), newAuditBackfillCommand(app), sql)
}

func newAuditBackfillCommand(app *cli.App) *cobra.Command {
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "backfill",
		Short: "Copy events that were processed before you began to audit",
		Long: `Copy processed events that have no copy in audit.events. Start workers with --audit
first, so that none is left out.

It copies 1,000 events at a time and pauses in between. You can stop it at any time, and run it
again.`,
		Example: `  outbox audit backfill --dry-run
  outbox audit backfill`,
	}

	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only count the events that it would copy")
	cli.MarkFlagOnly(cmd.Flags(), "dry-run")

	return database.OutboxCommand(app, cmd, nil, func(ctx context.Context, conn *pgx.Conn) error {
		if err := audit.Check(ctx, conn, !dryRun, true); err != nil {
			return err
		}
		n, err := auditfill.Run(ctx, conn, auditfill.Options{DryRun: dryRun})
		did := "copied"
		if dryRun {
			did = "would copy"
		}
		if err != nil && n == 0 {
			return err
		}
		return errors.Join(err, app.Printf("%s %s\n", did, screen.Count(n, "event")))
	})
}
