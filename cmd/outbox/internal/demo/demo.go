package demo

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/demo/shop"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/cmd/outbox/internal/httpserve"
	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/internal/lib/release"
)

// NewCommand returns `outbox demo`.
func NewCommand(app *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "See it work, in a temporary database",
		Long: `Watch events travel from a transaction to a handler, and see how long each one takes.
One transaction is rolled back, and one handler fails once.

With --console, three more subscribers fail some events, which you can find and retry in the
console.

The demo starts a temporary PostgreSQL, and removes it at the end.`,
		Example: `  outbox demo
  outbox demo --console                              with the web console, until Ctrl-C
  outbox demo --database-url postgres://localhost    in a temporary database on that server`,
		Args: cli.NoArguments,
	}

	length := flagtype.Duration(10 * time.Second)
	var databaseURL string
	flags := cmd.Flags()
	flags.Var(&length, "for", "how long to publish events")
	flags.StringVar(&databaseURL, "database-url", "", "the `URL` of a server to use instead; the user needs CREATEDB")
	withConsole := flags.Bool("console", false, "serve the web console, and run for an hour unless --for is set")
	// OUTBOX_DATABASE_URL may point to production, so the demo must neither use it nor stop for it.
	cmd.Annotations = map[string]string{cli.NoVariablesAnnotation: ""}
	cli.MarkFlagOnly(flags, "for", "database-url", "console")

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		var opened func(*pgxpool.Pool) error
		if *withConsole {
			if !flags.Changed("for") {
				length = flagtype.Duration(time.Hour)
			}
			opened = func(pool *pgxpool.Pool) error { return serveConsole(cmd.Context(), app, pool) }
		}

		run := func(server *pgxpool.Config) error {
			return shop.Run(cmd.Context(), app.Stdout, time.Duration(length), server, opened)
		}

		if databaseURL == "" {
			return run(nil)
		}
		target, err := database.Parse(databaseURL, "--database-url")
		if err != nil {
			return err
		}
		return explainTemporary(run(target.Config), target, "demo")
	}
	return cmd
}

// serveConsole serves the console of the demo until ctx ends.
func serveConsole(ctx context.Context, app *cli.App, pool *pgxpool.Pool) error {
	c, err := console.New(console.Config{DB: pool, Actions: true, CallersAuthenticated: true, Label: "demo", Version: release.Version})
	if err != nil {
		return err
	}
	bound, stop, err := httpserve.Start(ctx, httpserve.DefaultConsoleAddress,
		httpserve.Guard(c, nil, true, zerolog.Nop()), zerolog.Nop())
	if err != nil {
		return fmt.Errorf("--console: %w", err)
	}
	context.AfterFunc(ctx, stop)
	return app.Printf("The console is at http://%s/\n", bound)
}
