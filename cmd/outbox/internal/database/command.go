package database

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
)

// Command adds the connection flags to cmd, and makes it call do with the resulting Target. It does
// not connect.
//
// check validates the arguments and flags, and may be nil. Its errors are reported together with
// those of the connection URL, so that the user sees all mistakes at once. Positional arguments are
// rejected unless cmd.Args is set.
func Command(
	app *cli.App,
	cmd *cobra.Command,
	check cobra.PositionalArgs,
	do func(context.Context, *Target) error,
) *cobra.Command {
	var db Flags
	db.Add(cmd)
	if cmd.Args == nil {
		cmd.Args = cli.NoArguments
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		target, err := Resolve(app, cmd, &db)
		if check != nil {
			err = errors.Join(err, check(cmd, args))
		}
		if err != nil {
			return err
		}
		return target.Explain(do(cmd.Context(), target))
	}
	return cmd
}

// OutboxCommand makes cmd call do with a connection to a migrated database, without a timeout. It
// suits commands that change the outbox. See [Command] for check.
func OutboxCommand(app *cli.App, cmd *cobra.Command, check cobra.PositionalArgs, do func(context.Context, *pgx.Conn) error) *cobra.Command {
	return Command(app, cmd, check, func(ctx context.Context, target *Target) error {
		return target.WithOutbox(ctx, 0, do)
	})
}

// Flags are the flags of every command that needs the database.
type Flags struct {
	URL            string
	connectTimeout flagtype.Duration
}

// Add adds --database-url and --connect-timeout to cmd.
func (f *Flags) Add(cmd *cobra.Command) {
	f.connectTimeout = flagtype.Duration(outbox.DefaultConnectTimeout)
	cmd.Flags().SortFlags = false
	cmd.Flags().StringVar(&f.URL, "database-url", "",
		"the connection `URL`: postgres://user:password@host/name, or host=… dbname=…. "+
			"Falls back to DATABASE_URL, or PGHOST, PGDATABASE and so on")
	cmd.Flags().Var(&f.connectTimeout, "connect-timeout", "the timeout of a login, and of each statement of a worker's start-up checks")
}
