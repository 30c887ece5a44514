package main

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/catalogue"
	"github.com/outbox/outbox/cmd/outbox/internal/change"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/demo"
	"github.com/outbox/outbox/cmd/outbox/internal/doctor"
	"github.com/outbox/outbox/cmd/outbox/internal/events"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/cmd/outbox/internal/help"
	"github.com/outbox/outbox/cmd/outbox/internal/httpserve"
	"github.com/outbox/outbox/cmd/outbox/internal/migrate"
	"github.com/outbox/outbox/cmd/outbox/internal/publish"
	"github.com/outbox/outbox/cmd/outbox/internal/receive"
	"github.com/outbox/outbox/cmd/outbox/internal/retention"
	"github.com/outbox/outbox/cmd/outbox/internal/run"
	"github.com/outbox/outbox/cmd/outbox/internal/scheduled"
	"github.com/outbox/outbox/cmd/outbox/internal/sinks"
	"github.com/outbox/outbox/cmd/outbox/internal/status"
	"github.com/outbox/outbox/cmd/outbox/internal/subscriber"
	"github.com/outbox/outbox/cmd/outbox/internal/tail"
	"github.com/outbox/outbox/internal/lib/release"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// runCommandLine runs one command line and returns the exit code. pgx and OpenTelemetry do not see
// environ: they read PG* and OTEL_* from the process.
func runCommandLine(ctx context.Context, args, environ []string, stdin io.Reader, stdout, stderr io.Writer) int {
	app := cli.NewApp(args, environ, stdin, stdout, stderr)
	return app.Execute(pgsession.WithOwnCallbacks(ctx), newRootCommand(app))
}

// newRootCommand returns the tree of all commands.
func newRootCommand(app *cli.App) *cobra.Command {
	root := &cobra.Command{
		Use:   "outbox",
		Short: "A transactional outbox for PostgreSQL",
		Long: `Outbox delivers events from PostgreSQL once their transaction has committed: at least
once, and in order per aggregate.`,
		Example: `  outbox demo                   see it work, in a temporary database

  export DATABASE_URL=postgres://app:secret@db.example.com/billing
  outbox migrate up             create the table
  outbox run --group relay --sink https://example.com/events
  outbox tail                   watch events as they are committed
  outbox status                 backlog, failures and workers
  outbox doctor                 diagnose problems`,
		Version: release.Version,
	}

	app.Attach(root)
	root.SetVersionTemplate("outbox {{.Version}}\n")
	help.Install(app, root)

	addSection(root, "Is it healthy, and what happened?",
		status.NewCommand(app),
		tail.NewCommand(app),
		events.NewCommand(app, change.EventsCommands(app)...),
		events.NewDeadCommand(app, change.DeadCommands(app)...),
		doctor.NewCommand(app),
		httpserve.NewConsoleCommand(app),
		catalogue.NewCommand(app),
	)
	addSection(root, "Deliver, receive and publish:",
		run.NewCommand(app),
		receive.NewCommand(app),
		sinks.NewCommand(app),
		publish.NewCommand(app),
		demo.NewCommand(app),
		demo.NewBenchCommand(app),
	)
	addSection(root, "Operate:",
		subscriber.NewPauseCommand(app),
		subscriber.NewResumeCommand(app),
		subscriber.NewCommand(app),
		subscriber.NewGroupCommand(app),
		scheduled.NewCommand(app),
		retention.NewArchiveCommand(app),
		retention.NewEraseCommand(app),
		retention.NewAuditCommand(app),
	)
	addSection(root, "Set up:",
		migrate.NewCommand(app),
		retention.NewProtectCommand(app),
		retention.NewResetCopyCommand(app),
		newVersionCommand(app),
	)
	root.SetCompletionCommandGroupID("Set up:")
	root.InitDefaultCompletionCmd()
	if completion, _, err := root.Find([]string{"completion"}); err == nil {
		cli.ParentCommand(completion) // Cobra's own command accepts unknown shells.
		completion.Long = `Print the completion script for a shell. The Tab key then completes commands and
flags, and also values from your database: event types, subscribers and the ids of failed events.

In bash, the package bash-completion must be loaded.`
		completion.Example = `  source <(outbox completion bash)    turn it on in the current session
  outbox completion bash --help       how to install it permanently`
	}
	flagtype.AcceptBoolWords(root)
	return root
}

// addSection adds commands to root. The help lists them under title.
func addSection(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title})
	for _, cmd := range commands {
		cmd.GroupID = title
	}
	root.AddCommand(commands...)
}
