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

// Report is what a command shows: as JSON, or as text.
type Report interface{ Text(s screen.Screen) string }

// Footnoted is one with a remark that is not part of its data, such as that there is more.
type Footnoted interface{ Footnote() string }

// Partial is one that could not be read in full. The command shows it, and then fails.
type Partial interface{ ReadError() error }

// Options is how a command gets and shows its report.
type Options struct {
	Check cobra.PositionalArgs // see [onDatabase]
	Read  func(context.Context, *pgx.Conn) (Report, error)
	Wide  bool // it is a list, which -o wide shows in full
	Watch bool // --watch refreshes it
	// ReportsLocks says that read does not wait for a locked table, and names the holder itself.
	ReportsLocks bool
}

// Command makes cmd show a report on the outbox.
func Command(app *cli.App, cmd *cobra.Command, v Options) *cobra.Command {
	formats := []string{"text", "json"}
	watches := false
	if v.Wide {
		formats = []string{"text", "wide", "json"}
	}
	output := flagtype.AddOutput(cmd, formats...)
	if v.Watch {
		cmd.Flags().BoolVarP(&watches, "watch", "w", false, "refresh it on the terminal until Ctrl-C")
		cli.MarkFlagOnly(cmd.Flags(), "watch")
	}
	check := func(cmd *cobra.Command, args []string) (err error) {
		if v.Check != nil {
			err = v.Check(cmd, args)
		}
		switch {
		case watches && output.Value == "json":
			err = errors.Join(err, cli.UsageErrorf("--watch shows text: leave out --output json"))
		case watches && !screen.IsTerminal(app.Stdout):
			err = errors.Join(err, cli.UsageErrorf("--watch needs a terminal, but standard output is not one: leave it out"))
		}
		return err
	}
	return database.Command(app, cmd, check, func(ctx context.Context, target *database.Target) error {
		target.SessionTimeout = cmp.Or(target.SessionTimeout, max(database.QueryTimeout, target.Config.ConnConfig.ConnectTimeout))
		l := &database.Client{Target: target}
		if !watches && !v.ReportsLocks {
			l.OnLockWait = func(lock *incident.Incident) { app.Warn("waiting for a lock", lock) }
		}
		defer l.Close(ctx)
		read := func() (r Report, err error) {
			err = l.Do(ctx, database.QueryTimeout, func(ctx context.Context, conn *pgx.Conn) (err error) {
				r, err = v.Read(ctx, conn)
				return err
			})
			return r, err
		}
		if watches {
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
	place := app.Screen()
	err := app.Printf("%s", render(r, place, format))
	if n, ok := r.(Footnoted); ok && place.Width == 0 && n.Footnote() != "" && err == nil {
		app.Warn(n.Footnote(), nil)
	}
	return err
}

// render returns a report as text. On a terminal that includes its note, which elsewhere would get
// into the data.
func render(r Report, place screen.Screen, format string) string {
	note := ""
	if n, ok := r.(Footnoted); ok && place.Width > 0 && n.Footnote() != "" {
		note = n.Footnote() + "\n"
	}
	if format == "wide" {
		place.Width = 0
	}
	return r.Text(place) + note
}
