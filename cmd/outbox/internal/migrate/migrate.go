package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/migrations"
)

// NewCommand returns `outbox migrate`.
func NewCommand(app *cli.App) *cobra.Command {
	return cli.ParentCommand(&cobra.Command{
		Use:   "migrate",
		Short: "Create, update and show the schema",
		Long:  "Create, update and show the schema. The connection URL may point to a transaction pooler.",
		Example: `  outbox migrate up            create the schema, or update it
  outbox migrate status        which migrations are applied
  outbox migrate notify        when publishers send NOTIFY, and how to change it
  outbox migrate sql           the SQL, for another migration tool
  outbox migrate roles         the grants for services, workers and people`,
	}, newUpCommand(app), newDownCommand(app), newStatusCommand(app), newNotifyCommand(app),
		newSQLCommand(app), newRolesCommand(app))
}

func newUpCommand(app *cli.App) *cobra.Command {
	return database.Command(app, &cobra.Command{
		Use:   "up",
		Short: "Create the schema, update it, or repair it",
		Long: `Apply the migrations that are missing, and repair triggers, indexes, constraints and
the like. Publishers and workers can keep running. Several processes can run this at once.

If a table events.outbox exists that this program did not create, it is adopted if it has
Outbox's columns and indexes. Its rows without published_at then count as undelivered. If it
differs, the command lists the differences and changes nothing. Read
` + manual.URL + "adopting.md" + ` first, which
has a route for any table. After an adoption, the command says what it found and what comes next.

A schema that another migration tool made is repaired, but only that tool updates it. A schema that
is newer than this program stays as it is, with a warning.

A repair does not restore your grants. It deletes planner statistics of payloads. After a dump
without privileges, it revokes EXECUTE from PUBLIC on the functions that run as the owner. After a
schema-only dump, or if all tables were emptied, it restores the list of applied migrations, and
creates a new namespace for public ids. It warns if events get new ids.

If only events.outbox was restored, or emptied with its triggers disabled, the recorded progress can
refer to ids that new events will reuse. A worker that detects this refuses to start. The repair
deletes that progress, and subscribers receive all events without published_at again.

If a table swap omitted undelivered events, the repair copies them back from the old table. If that
table is gone, it lists the subscribers that had retries, dead letters or replays. They still
receive the remaining events.

The command changes nothing during an unfinished restore. If a table is in a publication but has no
replica identity, it fails and prints the ALTER TABLE to run.`,
		Example: `  outbox migrate up
  outbox migrate up --database-url postgres://owner:secret@db.example.com/billing`,
	}, nil, func(ctx context.Context, target *database.Target) error {
		config := target.ConnConfig(target.SessionName)
		_, err := migrations.Status(ctx, config)
		foreign := errors.Is(err, migrations.ErrForeignTool)
		newer := errors.Is(err, migrations.ErrNewer)
		if err != nil && !foreign && !newer {
			return err
		}

		changes := 0
		var printErr error
		err = migrations.Up(withMigrationWarnings(ctx, app), config, func(change string) {
			changes++
			printErr = errors.Join(printErr, app.Printf("%s\n", change))
		})

		switch {
		case err != nil:
			return err
		case newer:
			return app.Printf("nothing to do: the schema is newer than version %d\n", migrations.Latest)
		case foreign:
			return app.Printf("up to date: version %d, applied by another migration tool\n", migrations.Latest)
		case changes == 0:
			return app.Printf("up to date: version %d\n", migrations.Latest)
		}
		return printErr
	})
}

// withMigrationWarnings sends the warnings of package migrations to standard error.
func withMigrationWarnings(ctx context.Context, app *cli.App) context.Context {
	return migrations.WithWarnings(ctx, func(warning string) { app.Warn(warning, nil) })
}

func newDownCommand(app *cli.App) *cobra.Command {
	var all, yes bool
	cmd := &cobra.Command{
		Use:   "down",
		Short: "Roll back the newest migration, or all",
		Long: `Roll back the newest migration, or all with --all. An adopted table stays.

The command asks first, and needs --yes without a terminal. A rollback deletes what its migration
has stored, and the oldest migration created events.outbox.

Version 16 cannot be rolled back while there are named groups or missing subscribers, nor version 17
while events are scheduled. Workers no longer wait in a restored dump after a rollback of version
30, nor in a new Neon branch after one of 29, or of 27 if you ran outbox protect. Stop the workers
first. The commands for groups and scheduled events need the newest version, so run them first.`,
		Example: `  outbox migrate down                roll back the newest migration
  outbox migrate down --all --yes    delete the outbox and all events`,
	}

	cmd.Flags().BoolVar(&all, "all", false, "roll back all migrations")
	cli.MarkFlagOnly(cmd.Flags(), "all")
	cli.AddYesFlag(cmd, &yes)

	check := func(cmd *cobra.Command, _ []string) error { return app.CheckCanAsk(cmd) }
	return database.Command(app, cmd, check, func(ctx context.Context, target *database.Target) error {
		if !yes {
			question := "A rollback can lose undelivered events. Roll back the newest migration"
			if all {
				question = "Every event is lost. Roll back all migrations"
			}
			confirmed, err := app.Confirm(ctx, fmt.Sprintf("%s of database %q at %s?", question, target.Database(), target.Server()))
			if !confirmed {
				return err
			}
		}

		ctx = withMigrationWarnings(ctx, app)
		config := target.ConnConfig(target.SessionName)
		if all {
			if err := migrations.DownAll(ctx, config); err != nil {
				return err
			}
			return app.Printf("rolled back everything\n")
		}
		name, err := migrations.Down(ctx, config)
		if err != nil {
			return err
		}
		return app.Printf("rolled back %s\n", name)
	})
}

func newStatusCommand(app *cli.App) *cobra.Command {
	return database.Command(app, &cobra.Command{
		Use:     "status",
		Short:   "Show which migrations are applied, and which parts of the schema are missing",
		Example: "  outbox migrate status",
	}, nil, func(ctx context.Context, target *database.Target) error {
		config := target.ConnConfig(target.SessionName)
		steps, err := migrations.Status(ctx, config)
		newer := errors.Is(err, migrations.ErrNewer)
		foreign := errors.Is(err, migrations.ErrForeignTool)
		if err != nil && !newer && !foreign {
			return database.ExplainPrivilege(err, config.User)
		}
		if foreign {
			err = app.Printf("%s\n", cli.ErrorLine(ctx, err))
		} else {
			err = errors.Join(err, app.Printf("%s", stepsText(app.Screen(), steps)))
		}
		if err != nil {
			return err
		}

		differences, err := migrations.Check(ctx, config)
		if err != nil || len(differences) == 0 {
			return database.ExplainPrivilege(err, config.User)
		}
		var text strings.Builder
		for _, d := range differences {
			fmt.Fprintf(&text, "  %s\n", d)
		}
		return app.Printf("\ndamaged (`outbox migrate up` repairs it, or says how):\n%s", &text)
	})
}

func stepsText(display screen.Screen, steps []migrations.Step) string {
	table := screen.Table{Columns: []screen.Column{{Title: "VERSION"}, {Title: "NAME"}, {Title: "APPLIED"}}}
	for _, step := range steps {
		table.Rows = append(table.Rows, []screen.Cell{
			{Text: fmt.Sprint(step.Version)},
			{Text: step.Name},
			{Text: cmp.Or(screen.RFC3339(&step.AppliedAt), "pending")},
		})
	}
	return display.Table(table)
}

func newNotifyCommand(app *cli.App) *cobra.Command {
	var mode migrations.NotifyMode
	var modes []cobra.Completion
	for _, m := range migrations.NotifyModes {
		modes = append(modes, string(m))
	}
	cmd := &cobra.Command{
		Use:   "notify [gated|always|off]",
		Short: "Show or change when publishers send NOTIFY",
		Long: `Show or change when publishers send NOTIFY. A change takes effect at once, without a
lock or a restart.

  gated    only while the worker sleeps (the default)
  always   in every transaction, for other programs that LISTEN on events_outbox_wake; this slows down busy publishers
  off      never: the worker polls. For two-phase commit, because PREPARE TRANSACTION rejects NOTIFY`,
		Example: `  outbox migrate notify
  outbox migrate notify off`,
		Args:              cobra.ArbitraryArgs,
		ValidArgsFunction: cobra.FixedCompletions(modes, cobra.ShellCompDirectiveNoFileComp),
	}

	check := func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			mode = migrations.NotifyMode(args[0])
		}
		if len(args) > 1 || mode != "" && !slices.Contains(migrations.NotifyModes, mode) {
			return cli.UsageErrorf("migrate notify takes one of gated, always and off: see `%s --help`",
				cmd.CommandPath())
		}
		return nil
	}

	return database.Command(app, cmd, check, func(ctx context.Context, target *database.Target) error {
		config := target.ConnConfig(target.SessionName)
		if mode != "" {
			if err := migrations.SetNotify(ctx, config, mode); err != nil {
				return err
			}
		}
		now, err := migrations.Notify(ctx, config)
		if err != nil {
			return database.ExplainPrivilege(err, config.User)
		}
		return app.Printf("%s\n", now)
	})
}
