package retention

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/schema"
)

// Sessions are checked repeatedly, because a closed session lingers in pg_stat_activity. In a
// known copy, the checks outlast the five seconds after which SignsOfUse ignores an idle one.
const (
	sessionChecks        = 5
	sessionChecksInCopy  = 60
	sessionCheckInterval = 100 * time.Millisecond
)

// quietPeriod is how long no event may be published in a database that superusers are connected to.
const quietPeriod = 5 * time.Second

// NewResetCopyCommand returns `outbox reset-copy`.
func NewResetCopyCommand(app *cli.App) *cobra.Command {
	var confirmed string
	cmd := &cobra.Command{
		Use:   "reset-copy --database-url URL --confirm DATABASE",
		Short: "Make a copy of production safe for tests, by deleting its events",
		Long: `Make a copy of production safe for tests. The command deletes all events, groups and
subscribers of the copy, so that no worker, replay or retry can send an event of production.

New events get public ids of their own. Scheduled events are deleted too. The audit and the copies
of discarded events stay. So does events.outbox_received, so the copy's inbox still drops the events
that production had received. Run it as the owner of schema events.

On production it would lose events. It therefore accepts no connection URL from a variable, and
needs the database's name as confirmation. It fails while a worker or a publisher is connected.

In a restored dump or a Neon branch it ignores outbox run, and sessions that have been idle for five
seconds, such as a pooler's. Without pg_monitor, another role's session counts as idle whenever it
has no transaction. Do not reset a production that was restored or has moved, or a snapshot's
preview that will become production: they look like a copy. On Neon, it refuses production.

A hosting provider stays connected as a superuser. Unless you are a superuser too, the command
ignores such a session if it is not Outbox's, has no transaction, and no event is published for five
seconds. So if your services are superusers, run the command as one.

Without --confirm it only names the database that it would reset.`,
		Example: `  outbox reset-copy --database-url postgres://staging-db/billing
  outbox reset-copy --database-url postgres://staging-db/billing --confirm billing`,
	}

	cmd.Flags().StringVar(&confirmed, "confirm", "", "the name of the `DATABASE`, to confirm that it is a copy")
	cli.MarkFlagOnly(cmd.Flags(), "confirm")

	check := func(cmd *cobra.Command, _ []string) error {
		if !cmd.Flags().Changed("database-url") {
			return cli.UsageErrorf("name the copy with --database-url: a variable may still lead to production")
		}
		return nil
	}

	database.OutboxCommand(app, cmd, check, func(ctx context.Context, conn *pgx.Conn) error {
		protection, isCopy, err := checkEndpoint(ctx, database.Queries(conn))
		if err != nil {
			return cli.NothingChanged(ctx, err)
		}
		signs, err := checkUnused(ctx, database.Queries(conn), isCopy)
		if err != nil {
			return cli.NothingChanged(ctx, err)
		}
		location := fmt.Sprintf("database %q at %s", signs.Database, errtext.Server(&conn.Config().Config))
		if confirmed != signs.Database {
			if len(signs.Superusers) > 0 {
				location += fmt.Sprintf(" (a superuser is connected, %s: check that this is not one of your services)", signs.Superusers[0])
			}
			if protection.IsCopy() {
				location += fmt.Sprintf(" (%s; %s)", protection, protection.Advice())
			}
			return cli.UsageErrorf("this would delete all events of %s: if that is the copy, give its name with --confirm; nothing was changed",
				location)
		}
		if err := resetCopy(ctx, conn); err != nil {
			return err
		}
		return app.Printf("deleted all events, groups and subscribers of %s\ncheck that the sinks of its workers do not lead to production\n",
			location)
	})
	cmd.Flag("database-url").Usage = "the `URL` of the copy"
	cli.MarkFlagOnly(cmd.Flags(), "database-url")
	return cmd
}

// checkEndpoint returns an error in production on Neon. isCopy is true if the database is known to
// be a copy.
func checkEndpoint(ctx context.Context, q *eventsdb.Queries) (p schema.Protection, isCopy bool, err error) {
	p, err = schema.ReadProtection(ctx, q)
	if err != nil || p.IsCopy() || p.Server == "" {
		return p, p.IsCopy(), err
	}
	decision, err := q.EndpointDecision(ctx, p.Server)
	if err == nil && p.IsProduction() && !decision.Unused {
		err = fmt.Errorf("endpoint %q is production: check the URL; "+
			"only if you are sure that it is a branch, run `outbox protect --off` here first", p.Server)
	}
	return p, decision.WasReset, needsOwner(err)
}

// checkUnused returns an error if the database looks like production. A superuser's session can be
// a provider's or a service's, so beside one it also watches for new events.
func checkUnused(ctx context.Context, q *eventsdb.Queries, isCopy bool) (eventsdb.SignsOfUseRow, error) {
	signs, err := checkSessions(ctx, q, isCopy)
	if err != nil || len(signs.Superusers) == 0 {
		return signs, err
	}
	before, err := q.EventIDRange(ctx)
	if err != nil {
		return signs, err
	}
	if err := pause.For(ctx, quietPeriod); err != nil {
		return signs, err
	}
	after, err := q.EventIDRange(ctx)
	if err != nil {
		return signs, err
	}
	if after.LastID > before.LastID {
		return signs, fmt.Errorf("database %q may be production: event %d has just been published; if it is a copy, stop its services",
			signs.Database, after.LastID)
	}
	return checkSessions(ctx, q, isCopy) // A service may have connected meanwhile.
}

// checkSessions returns an error if sessions or logical replication can write to the outbox.
func checkSessions(ctx context.Context, q *eventsdb.Queries, isCopy bool) (eventsdb.SignsOfUseRow, error) {
	checks := sessionChecks
	advice := "stop its services, and end the sessions that a pooler keeps"
	if isCopy {
		checks = sessionChecksInCopy
		advice = "stop its services"
	}
	for attempt := 1; ; attempt++ {
		signs, err := q.SignsOfUse(ctx, isCopy)
		switch {
		case err != nil:
			return signs, err
		case signs.Subscribed:
			return signs, errors.New("logical replication still brings events into this database, so drop its subscription first")
		case len(signs.Sessions) == 0:
			return signs, nil
		case attempt == checks:
			return signs, fmt.Errorf("database %q may be production: it has %s that can publish or deliver events, such as %s; if it is a copy, %s",
				signs.Database, screen.Count(len(signs.Sessions), "other session"), signs.Sessions[0], advice)
		}
		if err := pause.For(ctx, sessionCheckInterval); err != nil {
			return signs, err
		}
	}
}

// resetCopy deletes the events. Marking them as published is not enough, because --since and
// replays deliver published events. It can deadlock with a branch's workers, and then tries again.
func resetCopy(ctx context.Context, conn *pgx.Conn) error {
	err := transaction.ChangeDeliveries(ctx, conn, func(_ pgx.Tx, q *eventsdb.Queries) error {
		// TRUNCATE waits for all readers, so the usual lock timeout is too short.
		if err := q.TuneOperation(ctx, database.QueryTimeout.Milliseconds()); err != nil {
			return err
		}
		if err := q.EmptyOutbox(ctx); err != nil {
			return err
		}
		if err := q.EmptyRoster(ctx); err != nil {
			return err
		}
		if err := q.ReleaseCopy(ctx); err != nil {
			return err
		}
		return q.ChangeNamespace(ctx)
	})
	// TRUNCATE fails with this code if a foreign key references the table.
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Code == errtext.FeatureNotSupported {
		return fmt.Errorf("%s Drop that foreign key in the copy first; nothing was changed", pg.Detail)
	}
	return needsOwner(err)
}

// needsOwner rewords a missing privilege, for a command that no role of the manual has grants for.
func needsOwner(err error) error {
	if errtext.SQLState(err) == errtext.InsufficientPrivilege {
		return errors.New("permission denied: run this command as the owner of the schema events")
	}
	return err
}
