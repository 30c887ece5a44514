package demo

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/cmd/outbox/internal/httpserve"
	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/internal/demo"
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

With --services 2, two services with a database each send each other money, while their processes
and connections are killed at random. In the end the sum is the same.

With --via nats, the events travel through a broker to a consumer. The broker stops once, and no
event is lost.

The demo starts a temporary PostgreSQL, and removes it at the end. The broker runs in the demo's own
process.`,
		Example: `  outbox demo
  outbox demo --console                              with the web console, until Ctrl-C
  outbox demo --services 2                           from one service to another, and nothing is lost
  outbox demo --via nats                             through NATS JetStream
  outbox demo --database-url postgres://localhost    in a temporary database on that server`,
		Args: cli.NoArguments,
	}

	length := flagtype.Duration(10 * time.Second)
	var databaseURL string
	flags := cmd.Flags()
	flags.Var(&length, "for", "how long to publish events")
	via := flagtype.AddChoice(cmd, "via", "", "", "a broker between the worker and a consumer", "nats")
	flags.StringVar(&databaseURL, "database-url", "", "the `URL` of a server to use instead; the user needs CREATEDB")
	withConsole := flags.Bool("console", false, "serve the web console, and run for an hour unless --for is set")
	services := flagtype.PositiveInt(1)
	flags.Var(&services, "services", "how many services there are: 1, or 2 that send each other events")
	// OUTBOX_DATABASE_URL may point to production, so the demo must neither use it nor stop for it.
	cmd.Annotations = map[string]string{cli.NoVariablesAnnotation: ""}
	cli.MarkFlagOnly(flags, "for", "database-url", "via", "console", "services")

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		switch {
		case demo.IsBank(): // --services 2 starts this program again for each service.
			return demo.ServeBank(cmd.Context(), app.Stdin)
		case services > 2, services == 2 && (via.Value != "" || *withConsole):
			return cli.UsageErrorf("--services is 1 or 2, and 2 cannot be combined with --via or --console")
		}

		var opened func(*pgxpool.Pool) error
		if *withConsole {
			if !flags.Changed("for") {
				length = flagtype.Duration(time.Hour)
			}
			opened = func(pool *pgxpool.Pool) error { return serveConsole(cmd.Context(), app, pool) }
		}

		run := func(server *pgxpool.Config) error {
			if services == 2 {
				return demo.RunBanks(cmd.Context(), app.Stdout, time.Duration(length), 0, server)
			}
			return runDemo(cmd.Context(), app, time.Duration(length), server, via.Value, opened)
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
	return withRateFlag(cmd)
}

func runDemo(
	ctx context.Context,
	app *cli.App,
	length time.Duration,
	server *pgxpool.Config,
	via string,
	opened func(*pgxpool.Pool) error,
) error {
	if via == "" {
		return demo.Run(ctx, app.Stdout, length, server, nil, opened)
	}
	if err := app.Printf("Starting a broker in this process, a nats-server with JetStream ...\n"); err != nil {
		return err
	}
	broker, err := startNATS(ctx)
	if err != nil {
		return err
	}
	return errors.Join(demo.Run(ctx, app.Stdout, length, server, broker, opened), broker.close())
}

// serveConsole serves the console of the demo until ctx ends.
func serveConsole(ctx context.Context, app *cli.App, pool *pgxpool.Pool) error {
	c, err := console.New(console.Config{DB: pool, Actions: true, Label: "demo", Version: cli.Version()})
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
