package migrate

import (
	"errors"
	"io/fs"
	"strings"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/migrations"
)

func newSQLCommand(app *cli.App) *cobra.Command {
	var from flagtype.NonNegativeInt
	to := flagtype.PositiveInt(migrations.Latest)
	var format *flagtype.Choice
	var dir string
	cmd := &cobra.Command{
		Use:   "sql",
		Short: "Print the schema as SQL, for another migration tool",
		Long: `Print the SQL that creates the schema, for people with another migration tool. After
an upgrade, --from prints only the new part. ` + "`outbox migrate status`" + ` shows the version
that a database has.

Choose the --format for your tool:

  plain       runs as one query, for Alembic, Django, Flyway, Liquibase and others; rejects an existing table of more than 256 MB
  psql        runs one statement at a time, and adopts a table of any size while publishers keep running
  goose-new   a goose migration with the current schema, for a database without events.outbox
  goose       a goose migration that adopts a table of any size, or with --from upgrades the schema

--dir writes a file per step instead, for a table of any size. The names continue the numbering of
the folder, and no file is overwritten. Without --format goose, they are the .up.sql and .down.sql
files of golang-migrate, or V42__….sql in a folder with Flyway's migrations. Other tools do not
find these files by themselves: see ` + manual.URL + "schema.md#a-file-per-step" + `

The first lines of each file say if it cannot run in a transaction.`,
		Example: `  outbox migrate sql > db/migrations/000042_outbox.up.sql
  outbox migrate sql --format goose-new > db/migrations/00042_outbox.sql
  outbox migrate sql --from 15 --dir db/migrations                      after an upgrade of outbox
  outbox migrate sql --format psql | psql -v ON_ERROR_STOP=1 billing`,
		Args: cli.NoArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if dir != "" {
				return writeMigrationFiles(app, dir, migrations.Format(format.Value), int(from), int(to))
			}
			if cmd.Flags().Changed("dir") {
				return cli.UsageErrorf("--dir is empty")
			}
			script, err := migrations.Script(migrations.Format(format.Value), int(from), int(to))
			if err != nil {
				return cli.UsageError(err)
			}
			return app.Printf("%s", script)
		},
	}

	cmd.Flags().Var(&from, "from",
		"the `VERSION` that the database has; without it, the script creates the whole schema")
	cmd.Flags().Var(&to, "to", "the `VERSION` to end at")
	format = flagtype.AddChoice(cmd, "format", "", string(migrations.FormatPlain),
		"the form that your tool runs; plain is for all but goose",
		string(migrations.FormatPlain), string(migrations.FormatPSQL),
		string(migrations.FormatGoose), string(migrations.FormatGooseNew))

	cmd.Flags().StringVar(&dir, "dir", "",
		"write a file per step into this `FOLDER` of migrations, and print the names")
	cli.MarkFlagOnly(cmd.Flags(), "from", "to", "format", "dir")
	return cmd
}

// writeMigrationFiles writes a file per step, and lists the files.
func writeMigrationFiles(app *cli.App, dir string, format migrations.Format, from, to int) error {
	files, err := migrations.WriteFiles(dir, format, from, to)
	if _, ofFileSystem := errors.AsType[*fs.PathError](err); ofFileSystem {
		return database.Explainf(err, "--dir: %s", err)
	}
	if err != nil {
		return cli.UsageError(err)
	}
	var list strings.Builder
	for _, file := range files {
		list.WriteString(file.Path)
		if !file.Transactional {
			list.WriteString("  (cannot run in a transaction)")
		}
		list.WriteString("\n")
	}
	return app.Printf("%s", &list)
}
