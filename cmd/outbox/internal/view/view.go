package view

import (
	"cmp"
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/pg/incident"
)

// Report is the result of a read-only command. For --output json, the value itself is marshalled.
type Report interface{ Text(s screen.Screen) string }

// Footnoted is a Report with a remark that is not part of its data, such as a hint about the next
// page.
type Footnoted interface{ Footnote() string }

// Partial is a Report that could not be read completely. The command prints it and then fails.
type Partial interface{ ReadError() error }

// Options describes how a command reads and prints its Report.
type Options struct {
	// Check validates the arguments and flags. It may be nil.
	Check cobra.PositionalArgs
	Read  func(context.Context, *pgx.Conn) (Report, error)
	// Wide enables --output wide, which prints a table without truncation.
	Wide bool
	// Watch enables --watch.
	Watch bool
	// ReportsLocks is set if Read reports a locked table itself instead of waiting for it.
	ReportsLocks bool
}

// Command makes cmd read and print a Report. It adds the output and connection flags.
func Command(app *cli.App, cmd *cobra.Command, options Options) *cobra.Command {
	formats := []string{"text", "json"}
	watching := false
	if options.Wide {
		formats = []string{"text", "wide", "json"}
	}
	output := flagtype.AddOutput(cmd, formats...)
	if options.Watch {
		cmd.Flags().BoolVarP(&watching, "watch", "w", false, "refresh the output until Ctrl-C")
		cli.MarkFlagOnly(cmd.Flags(), "watch")
	}

	check := func(cmd *cobra.Command, args []string) (err error) {
		if options.Check != nil {
			err = options.Check(cmd, args)
		}
		switch {
		case watching && output.Value == "json":
			err = errors.Join(err, cli.UsageErrorf("--watch shows text: leave out --output json"))
		case watching && !screen.IsTerminal(app.Stdout):
			err = errors.Join(err, cli.UsageErrorf("--watch needs a terminal, but standard output is not one: leave it out"))
		}
		return err
	}

	return database.Command(app, cmd, check, func(ctx context.Context, target *database.Target) error {
		target.SessionTimeout = cmp.Or(target.SessionTimeout,
			max(database.QueryTimeout, target.Config.ConnConfig.ConnectTimeout))
		client := &database.Client{Target: target}
		if !watching && !options.ReportsLocks {
			client.OnLockWait = func(lock *incident.Incident) { app.Warn("waiting for a lock", lock) }
		}
		defer client.Close(ctx)

		read := func() (r Report, err error) {
			err = client.Do(ctx, database.QueryTimeout, func(ctx context.Context, conn *pgx.Conn) (err error) {
				r, err = options.Read(ctx, conn)
				return err
			})
			return r, err
		}

		if watching {
			return watch(ctx, app, output.Value, read)
		}
		r, err := read()
		if err != nil {
			return err
		}
		if err := printReport(app, r, output.Value); err != nil {
			return err
		}
		if p, ok := r.(Partial); ok {
			return p.ReadError()
		}
		return nil
	})
}

func printReport(app *cli.App, r Report, format string) error {
	if format == "json" {
		return cli.OutputError(cli.WriteJSON(app.Stdout, r))
	}
	display := app.Screen()
	err := app.Printf("%s", render(r, display, format))
	if n, ok := r.(Footnoted); ok && display.Width == 0 && n.Footnote() != "" && err == nil {
		app.Warn(n.Footnote(), nil)
	}
	return err
}

// render returns a report as text. It includes the footnote only on a terminal, because in a pipe
// the footnote would be mistaken for data.
func render(r Report, display screen.Screen, format string) string {
	note := ""
	if n, ok := r.(Footnoted); ok && display.Width > 0 && n.Footnote() != "" {
		note = n.Footnote() + "\n"
	}
	if format == "wide" {
		display.Width = 0
		display.Wide = true
	}
	return r.Text(display) + note
}
