package main

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox/internal/pg/pgsession"
)

// runCommandLine runs one command line and returns the exit code. pgx and OpenTelemetry do not see environ:
// they read PG* and OTEL_* from the process.
func runCommandLine(ctx context.Context, args, environ []string, stdin io.Reader, stdout, stderr io.Writer) int {
	app := NewApp(args, environ, stdin, stdout, stderr)
	return app.Execute(pgsession.WithOwnCallbacks(ctx), newRootCommand(app))
}

// newRootCommand returns the whole program. A new command is a function here and a file of its own.
func newRootCommand(app *App) *cobra.Command {
	root := &cobra.Command{
		Use:   "outbox",
		Short: "A transactional outbox for PostgreSQL",
		Long: `Outbox delivers events from PostgreSQL once their transaction has committed: at least once, and in order per
aggregate.`,
		Example: `  outbox demo                   see it work, in a temporary database

  export DATABASE_URL=postgres://app:secret@db.example.com/billing
  outbox migrate up             create the table
  outbox run --sink stdout      print events as they are committed
  outbox run --sink https://example.com/events       or post them
  outbox status                 what waits, what failed, who works
  outbox doctor                 what is wrong, and what to do`,
		Version: Version(),
	}
	app.Attach(root)
	root.SetVersionTemplate("outbox {{.Version}}\n")
	Install(app, root)

	under(root, "Is it healthy, and what happened?",
		NewStatusCommand(app),
		NewTailCommand(app),
		NewEventsCommand(app),
		NewDeadCommand(app),
		NewDoctorCommand(app),
		NewConsoleCommand(app),
		NewCatalogueCommand(app),
	)
	under(root, "Deliver, receive and publish:",
		NewRunCommand(app),
		NewReceiveCommand(app),
		NewSinksCommand(app),
		NewPublishCommand(app),
		NewDemoCommand(app),
		NewBenchCommand(app),
	)
	under(root, "Operate:",
		NewPauseCommand(app),
		NewResumeCommand(app),
		NewSubscriberCommand(app),
		NewGroupCommand(app),
		NewScheduledCommand(app),
		NewArchiveCommand(app),
		NewEraseCommand(app),
		NewAuditCommand(app),
	)
	under(root, "Set up:",
		NewMigrateCommand(app),
		NewResetCopyCommand(app),
		newVersionCommand(app),
	)
	root.AddCommand(NewDeprecatedListCommand(app))
	root.SetCompletionCommandGroupID("Set up:")
	root.InitDefaultCompletionCmd()
	if completion, _, err := root.Find([]string{"completion"}); err == nil {
		ParentCommand(completion) // cobra itself accepts any shell there
	}
	AcceptBoolWords(root)
	return root
}

// under adds commands that the help of root lists under a title.
func under(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title})
	for _, cmd := range commands {
		cmd.GroupID = title
	}
	root.AddCommand(commands...)
}
