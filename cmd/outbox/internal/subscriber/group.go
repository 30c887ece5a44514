package subscriber

import (
	"cmp"
	"context"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/complete"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/events"
	"github.com/outbox/outbox/cmd/outbox/internal/status"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// NewGroupCommand returns `outbox group`.
func NewGroupCommand(app *cli.App) *cobra.Command {
	return cli.ParentCommand(&cobra.Command{
		Use:   "group",
		Short: "List, rename and remove groups of workers",
		Long: `List the groups of the outbox, rename one, or remove it. A group is one worker
program with its replicas. A program without --group is the unnamed group, which is written ''.`,
		Example: `  outbox group list
  outbox group rename '' billing
  outbox group forget search`,
	}, status.NewGroupListCommand(app), newGroupRenameCommand(app), newGroupForgetCommand(app),
		newForgetStandbyCommand(app))
}

func newGroupRenameCommand(app *cli.App) *cobra.Command {
	var yes bool
	cmd := groupCommand(app, &cobra.Command{
		Use:   "rename GROUP NEW-NAME",
		Short: "Rename a group, or name the unnamed group",
		Long: `Rename a group. Its subscribers keep their progress, retries, dead letters and
pauses. Stop the group's workers first, and start them with the new --group afterwards. Publishers
can keep running. The unnamed group is written ''.

If the service has run with the new name already, do not start the old version, which would handle
the new group's events again. Stop the workers and run this command. The two groups then merge, if
they have a subscriber of the same name: an event that it has handled in either group stays handled.
The command says how many events only one of them has handled, and asks first. Without a terminal, a
merge needs --yes.`,
		Example: `  outbox group rename '' billing
  outbox group rename billing invoices`,
	}, func(ctx context.Context, conn *pgx.Conn, names []string) error {
		var subscribers []string
		renamed, err := renameGroup(ctx, app, conn, names[0], names[1], yes, func(db transaction.DB) (err error) {
			subscribers, err = actions.RenameGroup(ctx, db, names[0], names[1])
			return err
		})
		if !renamed || err != nil {
			return err
		}
		how := "with --group " + names[1]
		if names[1] == "" {
			how = "without --group"
		}
		return app.Printf("the subscribers are now %s\nstart their workers %s\n",
			words.Clean(strings.Join(subscribers, ", ")), how)
	})
	cli.AddYesFlag(cmd, &yes)
	return cmd
}

func newGroupForgetCommand(app *cli.App) *cobra.Command {
	var yes bool
	cmd := groupCommand(app, &cobra.Command{
		Use:   "forget GROUP",
		Short: "Remove a group that has stopped permanently",
		Long: `Remove a group that has stopped permanently, with its subscribers, their backlog and
their dead letters. The events themselves stay, and the archive can delete them again. The unnamed
group is written ''.`,
		Example: `  outbox group forget search`,
	}, func(ctx context.Context, conn *pgx.Conn, names []string) error {
		label := groupLabel(names[0])
		all, err := database.Queries(conn).GroupsToChange(ctx)
		if err != nil {
			return err
		}
		for _, g := range all {
			// Do not ask if the only subscriber is the placeholder for the service's own poller,
			// because removing the placeholder loses no event.
			onlyPoller := g.HasPoller && len(g.Subscribers) == 1
			if g.Name == names[0] && !yes && !onlyPoller {
				if confirmed, err := confirmLoss(ctx, app, conn, label, eventsdb.LossOfParams{Names: g.Subscribers}); !confirmed {
					return err
				}
			}
		}
		if err := actions.ForgetGroup(ctx, conn, names[0]); err != nil {
			return err
		}
		return app.Printf("removed %s\n", label)
	})
	cli.AddYesFlag(cmd, &yes)
	return cmd
}

func newForgetStandbyCommand(app *cli.App) *cobra.Command {
	var subscriber string
	var types []string
	var yes bool
	cmd := groupCommand(app, &cobra.Command{
		Use:   "forget-standby GROUP",
		Short: "Stop keeping events for a dropped type or an abandoned deploy",
		Long: `Stop keeping events for a dropped type or an abandoned deploy. Events wait if a deploy
has dropped their type, or if only a standby has subscribed to it.

Without flags, the command ends all waits of the group. ` + "`outbox status`" + ` prints the flags
for each wait. The group's workers can keep running. The unnamed group is written ''.
If events wait, the command asks first, and needs --yes without a terminal.

Later events of the type are then skipped, and a later version with those subscriptions does not get
the earlier events. They stay in the table, for ` + "`outbox events resend`" + `.

If you have ended a wait by mistake, use ` + "`outbox subscriber replay`" + ` after the type has
returned. A replay repeats all of the subscriber's events since the given time, even for a TypedTx
handler.`,
		Example: `  outbox group forget-standby billing --subscriber billing/mail --type UserSignedUp
  outbox group forget-standby billing`,
	}, func(ctx context.Context, conn *pgx.Conn, names []string) error {
		if !yes {
			if confirmed, err := confirmEndOfWaits(ctx, app, conn, names[0], subscriber, types); !confirmed {
				return err
			}
		}
		ended, err := actions.ForgetAwaited(ctx, conn, names[0], subscriber, types)
		if err != nil {
			return err
		}
		if len(ended) == 0 && subscriber != "" {
			name := groups.Stored(names[0], groups.Local(names[0], subscriber))
			if err := inspect.CheckSubscriberExists(ctx, database.Queries(conn), name); err != nil {
				return err
			}
		}
		if len(ended) == 0 && (subscriber != "" || len(types) > 0) {
			return app.Printf("no such events wait in %s: see `outbox subscriber list`\n", groupLabel(names[0]))
		}
		if len(ended) == 0 {
			return app.Printf("no events wait for a standby of %s\n", groupLabel(names[0]))
		}
		for _, awaited := range ended {
			subscription := words.Clean(awaited.Subscriber + " to " + strings.Join(awaited.Types, ", "))
			err = app.Printf("forgot the subscription of %s, with %s\n", subscription, awaited.Events.Of("event"))
			if err != nil {
				return err
			}
		}
		return nil
	})
	events.AddTextFlag(cmd, &subscriber, "subscriber", "only the waits of the subscriber `NAME`")
	cmd.Flags().StringArrayVar(&types, "type", nil, "only the wait for this `TYPE` or pattern, exactly as it was subscribed; can be repeated")
	cli.MarkFlagOnly(cmd.Flags(), "type")
	complete.Flag(app, cmd, "subscriber", complete.Subscribers)
	cli.AddYesFlag(cmd, &yes)
	return cmd
}

// confirmEndOfWaits reports whether the selected waits may end. If they have events, the user must
// confirm.
func confirmEndOfWaits(ctx context.Context, app *cli.App, conn *pgx.Conn, group, subscriber string, types []string) (bool, error) {
	var losses []string
	err := tryOut(ctx, conn, func(tx pgx.Tx) error {
		ended, err := actions.ForgetAwaited(ctx, tx, group, subscriber, types)
		for _, awaited := range ended {
			if awaited.Events.N > 0 || awaited.Events.AtLeast {
				losses = append(losses, words.Clean(awaited.Subscriber)+" would never get "+awaited.Events.Of("waiting event"))
			}
		}
		return err
	})
	if err != nil || len(losses) == 0 {
		return err == nil, err
	}
	return confirm(ctx, app, strings.Join(losses, ", and "), "Stop waiting anyway?")
}

func groupLabel(name string) string { return "group " + cmp.Or(name, "''") }

// groupCommand makes cmd take one group name for each placeholder in cmd.Use, and call do.
func groupCommand(
	app *cli.App,
	cmd *cobra.Command,
	do func(ctx context.Context, conn *pgx.Conn, names []string) error,
) *cobra.Command {
	cmd.Args = cobra.ArbitraryArgs
	cmd.ValidArgsFunction = complete.FirstArgument(app, complete.Groups)
	check := func(cmd *cobra.Command, args []string) error {
		if wanted := strings.Fields(cmd.Use)[1:]; len(args) != len(wanted) {
			return cli.UsageErrorf("give %s, with '' for the unnamed group: see `%s --help`",
				strings.Join(wanted, " and "), cmd.CommandPath())
		}
		for _, name := range args {
			if cli.MayBeSecret(name) {
				return cli.UsageErrorf("a connection URL is not a group name: use --database-url")
			}
			if err := groups.CheckName(name); err != nil {
				return cli.UsageError(err)
			}
		}
		return nil
	}

	return database.OutboxCommand(app, cmd, check, func(ctx context.Context, conn *pgx.Conn) error {
		return do(ctx, conn, cmd.Flags().Args())
	})
}
