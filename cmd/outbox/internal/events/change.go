package events

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/complete"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// change is what a command does to events.
type change struct {
	verb  string
	waits bool                                                                     // the events are sent, so --wait can follow them
	try   func(ctx context.Context, conn *pgx.Conn) error                          // for a dry run; nil: nothing to try
	do    func(ctx context.Context, conn *pgx.Conn, s *selection) (changed, error) // what it reports stays done, also after an error
}

// changed is what a command has done.
type changed struct {
	events int
	action uuid.UUID // for --wait
}

// changing makes cmd change events in some states. It counts them, asks, and changes no others.
func changing(app *cli.App, cmd *cobra.Command, s *selection, c change) *cobra.Command {
	var yes, dryRun bool
	var waiting waitFlags
	flags := cmd.Flags()
	filterFlags(app, cmd, &s.filter)
	flags.BoolVar(&s.all, "all", false, "all of them, where no filter is given")
	flags.BoolVarP(&yes, "yes", "y", false, "do not ask")
	flags.BoolVar(&dryRun, "dry-run", false, "only say how many there are")
	cli.MarkFlagOnly(flags, "all", "yes", "dry-run")
	if c.waits {
		waiting.add(cmd)
	}
	cmd.Args = cobra.ArbitraryArgs
	cmd.ValidArgsFunction = complete.Arguments(app, complete.EventIDs(s.states...))
	check := func(cmd *cobra.Command, args []string) error {
		err := s.check(cmd, args)
		if !yes && !dryRun && !screen.IsTerminal(app.Stdin) {
			err = errors.Join(err, cli.UsageErrorf("nothing was changed: there is no terminal to ask on, so confirm with --yes (or look with --dry-run)"))
		}
		return err
	}
	change := func(ctx context.Context, conn *pgx.Conn) (done changed, err error) {
		stranger, err := unknownSubscriber(ctx, conn, s.filter)
		if err != nil {
			return done, err
		}
		switch err := s.find(ctx, conn); {
		case err != nil && stranger != nil:
			return done, stranger
		case err != nil:
			return done, err
		case stranger != nil && (dryRun || len(s.parts) == 0): // no error: scripts rely on exit code 0
			app.Warn(stranger.Error(), nil)
		}
		switch {
		case dryRun:
			if c.try != nil {
				if err := c.try(ctx, conn); err != nil {
					return done, err
				}
			}
			return done, app.Printf("would %s %s\n", c.verb, s)
		case len(s.parts) == 0:
			return done, app.Printf("no events match: nothing to do\n")
		case !yes:
			server := conn.Config()
			question := fmt.Sprintf("%s %s in database %q at %s?", c.verb, s, cmp.Or(server.Database, server.User), errtext.Server(&server.Config))
			if yes, err := app.Confirm(ctx, question); !yes {
				return done, errors.Join(err, app.Printf("nothing was changed\n"))
			}
		}
		return c.do(ctx, conn, s)
	}
	return database.Command(app, cmd, check, func(ctx context.Context, target *database.Target) error {
		return target.WithOutbox(ctx, 0, func(ctx context.Context, conn *pgx.Conn) error {
			done, err := change(ctx, conn)
			switch {
			case done.events == 0:
				return cli.NothingChanged(ctx, target.Explain(database.ExplainPrivilege(err, conn.Config().User)))
			case err == nil && waiting.wait:
				return waitForOutcome(ctx, app, conn, done.action, time.Duration(waiting.timeout))
			}
			return err
		})
	})
}

// unknownSubscriber returns nil, unless a filter names a subscriber that the outbox does not know.
func unknownSubscriber(ctx context.Context, conn *pgx.Conn, f admin.Filter) (*admin.UnknownSubscriberError, error) {
	if f.Subscriber == "" {
		return nil, nil
	}
	all, err := database.Queries(conn).KnownSubscribers(ctx, int64(pgnames.SubscriberLock))
	if err != nil {
		return nil, err
	}
	stranger := &admin.UnknownSubscriberError{Name: f.Subscriber}
	for _, s := range all {
		if s.Name == f.Subscriber {
			return nil, nil
		}
		if s.Name != "" {
			stranger.Known = append(stranger.Known, SubscriberLabel(s.Name))
		}
	}
	return stranger, nil
}
