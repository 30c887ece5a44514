package subscriber

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/change"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/complete"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	statuscmd "github.com/outbox/outbox/cmd/outbox/internal/status"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// NewPauseCommand returns `outbox pause`.
func NewPauseCommand(app *cli.App) *cobra.Command {
	return subscriberCommand(app, &cobra.Command{
		Use:   "pause SUBSCRIBER",
		Short: "Pause delivery to a subscriber",
		Long: `Pause delivery to a subscriber, such as a sink, until ` + "`outbox resume`" + `. Its
events wait without using up attempts. Other subscribers are not affected. The pause applies to all
replicas, and survives restarts.`,
		Example: `  outbox pause billing/analytics
  outbox status                 which subscribers are paused`,
	}, func(ctx context.Context, conn *pgx.Conn, name, _ string) error {
		since, err := actions.Pause(ctx, conn, name, actions.Order{By: cli.Operator()})
		if err != nil {
			return err
		}
		return app.Printf("%s has been paused since %s. To end the pause: `%s`\n",
			words.Clean(name), screen.DateTime(&since), statuscmd.ResumeCommandLine(name))
	})
}

// NewResumeCommand returns `outbox resume`.
func NewResumeCommand(app *cli.App) *cobra.Command {
	return subscriberCommand(app, &cobra.Command{
		Use:   "resume SUBSCRIBER",
		Short: "Resume delivery to a paused subscriber",
		Long: `Resume delivery to a paused subscriber. All its waiting events become due
immediately, including failed events that are waiting for their next attempt.

A receiver can ask for a pause too, as with 429 and Retry-After. To end that pause early, pause the
subscriber and then resume it.`,
		Example: `  outbox resume billing/analytics`,
	}, func(ctx context.Context, conn *pgx.Conn, name, _ string) error {
		if err := actions.Resume(ctx, conn, name, actions.Order{By: cli.Operator()}); err != nil {
			return err
		}
		notes := delayNotes(ctx, app, conn, name)
		if notes != "" {
			return app.Printf("%s", notes)
		}
		return app.Printf("%s gets events again\n", words.Clean(name))
	})
}

// delayNotes says why the subscriber gets no events now, if its receiver has requested a pause, or
// if it is paused or missing.
func delayNotes(ctx context.Context, app *cli.App, conn *pgx.Conn, name string) string {
	pauses, err := status.FindReceiverPauses(ctx, conn, states.Part{Subscriber: name})
	return change.PauseNotes(app, pauses, err) + change.IdleNotes(ctx, app, conn, states.Part{Subscriber: name})
}

// NewCommand returns `outbox subscriber`.
func NewCommand(app *cli.App) *cobra.Command {
	return cli.ParentCommand(&cobra.Command{
		Use:   "subscriber",
		Short: "List subscribers, replay their events, rename or remove them",
		Long: `List the subscribers, such as sinks. Replay events to one, rename it, or remove it.
In a named group, a subscriber is written GROUP/NAME.`,
		Example: `  outbox subscriber list
  outbox subscriber replay billing/analytics --since 7d
  outbox subscriber rename billing/analytics billing/reports
  outbox subscriber forget billing/analytics`,
	}, statuscmd.NewSubscriberListCommand(app), newReplayCommand(app), newRenameCommand(app), newForgetCommand(app))
}

func newReplayCommand(app *cli.App) *cobra.Command {
	var since flagtype.PastTime
	var dryRun, yes bool
	cmd := subscriberCommand(app, &cobra.Command{
		Use:   "replay SUBSCRIBER --since TIME",
		Short: "Send past events to a subscriber once more",
		Long: `Send past events to a subscriber once more, in order per aggregate. Use it to
backfill a new subscriber.

--since selects by occurred_at: each aggregate is replayed from its first event that occurred since
then. A backdated event, or an old one that the inbox has just received, can therefore be left out.

Other subscribers are not affected. Dead letters and withdrawn or discarded events are skipped.
Archived events cannot be replayed. Handlers run again, even those that use
` + "`outbox.TypedTx`" + `, so their effects repeat. The command asks first, and needs --yes
without a terminal.

The command holds the subscriber, and waits up to 10 seconds for its running calls. It fails if one
is then still handling an event of the replayed period. An event that the subscriber has yet to
handle arrives once, after the replayed ones of its aggregate.

To end a replay, run ` + "`outbox events pass --state replayed --subscriber SUBSCRIBER`.",
		Example: `  outbox subscriber replay billing/analytics --since 7d --dry-run
  outbox subscriber replay billing/analytics --since 7d
  outbox subscriber replay billing/analytics --since 2026-12-01`,
	}, func(ctx context.Context, conn *pgx.Conn, name, _ string) error {
		options := actions.ReplayOptions{Since: since.Time, DryRun: dryRun, By: cli.Operator()}
		if !dryRun && !yes {
			confirmed, err := confirmReplay(ctx, app, conn, name, options)
			if !confirmed {
				return err
			}
		}
		done, err := replay(ctx, app, conn, name, options)
		if err != nil && done.Events == 0 {
			return err
		}
		note, noteErr := change.ReplayNote(ctx, conn, name, done.Skipped)
		if err == nil && done.Events > 0 {
			note += delayNotes(ctx, app, conn, name)
		}
		verb := "gets"
		if dryRun {
			verb = "would get"
		}
		return errors.Join(err, noteErr, app.Printf("%s %s %s of %s again\n%s",
			words.Clean(name), verb, screen.Count(done.Events, "event"), screen.Count(done.Aggregates, "aggregate"), note))
	})

	cmd.PreRunE = func(*cobra.Command, []string) error {
		if since.IsZero() {
			return cli.UsageErrorf("a start time is required: --since 7d, or --since 2026-12-01")
		}
		return app.CheckCanAsk(cmd)
	}

	cmd.Flags().Var(&since, "since",
		"the occurred_at to start from: an age (12h, 7d), or a date or time (2026-12-01, 2026-12-01T08:00:00Z)")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only count the events")
	cli.AddYesFlag(cmd, &yes)
	cli.MarkFlagOnly(cmd.Flags(), "dry-run", "since")
	return cmd
}

// confirmReplay reports whether a replay may go ahead. If it has any events, the user must confirm.
func confirmReplay(ctx context.Context, app *cli.App, conn *pgx.Conn, name string, o actions.ReplayOptions) (bool, error) {
	o.DryRun = true
	planned, err := replay(ctx, app, conn, name, o)
	if err != nil || planned.Events == 0 {
		return err == nil, err
	}
	note, err := change.ReplayNote(ctx, conn, name, planned.Skipped)
	if err != nil {
		return false, err
	}
	question := fmt.Sprintf("The handler runs again, so its effects repeat, even with TypedTx. Replay %s to %s?",
		screen.Count(planned.Events, "event"), words.Clean(name))
	return app.Confirm(ctx, note+question)
}

// replay runs [actions.Replay], with a progress line if standard error is a terminal.
func replay(ctx context.Context, app *cli.App, conn *pgx.Conn, name string, o actions.ReplayOptions) (actions.Replayed, error) {
	if !screen.IsTerminal(app.Stderr) {
		return actions.Replay(ctx, conn, name, o)
	}
	fmt.Fprint(app.Stderr, "looking for the events")
	defer fmt.Fprint(app.Stderr, screen.ClearLine)
	return actions.ReplayWithProgress(ctx, conn, name, o, func(done, all actions.Replayed) {
		fmt.Fprintf(app.Stderr, "%squeued %d %% of %s",
			screen.ClearLine, 100*done.Events/all.Events, screen.Count(all.Events, "event"))
	})
}

func newRenameCommand(app *cli.App) *cobra.Command {
	var yes bool
	cmd := subscriberCommand(app, &cobra.Command{
		Use:   "rename SUBSCRIBER NEW-NAME",
		Short: "Rename a subscriber",
		Long: `Rename a subscriber. It keeps its progress and its dead letters. Stop the workers of
its group first, and start them with the new name afterwards.

To rename without a stop, declare the old name in the new version instead: use --sink-former-name,
or outbox.WithFormerName in Go.

If the workers have run with the new name already, the two names merge: an event that either has
handled stays handled, and the old name's retries continue. The command then says how many events
only one of them has handled, and asks first. Without a terminal, a merge needs --yes. Declaring the
old name in the next version merges them too.`,
		Example: `  outbox subscriber rename billing/analytics billing/reports
  outbox subscriber rename mail/receipts mail/invoices`,
	}, func(ctx context.Context, conn *pgx.Conn, name, newName string) error {
		renamed, err := renameSubscriber(ctx, app, conn, name, newName, yes)
		if !renamed || err != nil {
			return err
		}
		return app.Printf("%s is now %s\n", words.Clean(name), words.Clean(newName))
	})
	cli.AddYesFlag(cmd, &yes)
	return cmd
}

func newForgetCommand(app *cli.App) *cobra.Command {
	var yes bool
	cmd := subscriberCommand(app, &cobra.Command{
		Use:   "forget SUBSCRIBER",
		Short: "Remove a subscriber that no worker uses any more",
		Long: `Remove a subscriber that no worker uses any more, with its backlog and its dead
letters. The events themselves stay, and the archive can delete them again.

The subscriber own-poller stands for the poller of an adopted table. Forget it after that poller has
stopped and the group that replaces it has started. The workers then set published_at. The poller's
dead letters stay.`,
		Example: `  outbox subscriber forget billing/analytics
  outbox subscriber forget own-poller`,
	}, func(ctx context.Context, conn *pgx.Conn, name, _ string) error {
		all, err := database.Queries(conn).GroupsToChange(ctx)
		if err != nil {
			return err
		}
		if name == groups.OwnPoller && slices.ContainsFunc(all, func(g eventsdb.GroupsToChangeRow) bool { return g.HasPoller }) {
			return retirePoller(ctx, app, conn)
		}
		if !yes {
			if confirmed, err := confirmLoss(ctx, app, conn, name, eventsdb.LossOfParams{Names: []string{name}}); !confirmed {
				return err
			}
		}
		if err := actions.Forget(ctx, conn, name); err != nil {
			return err
		}
		return app.Printf("removed %s\n", words.Clean(name))
	})
	cli.AddYesFlag(cmd, &yes)
	return cmd
}

// retirePoller removes the subscriber that represents the service's own poller. It needs no
// confirmation, because the poller's events and dead letters are kept.
func retirePoller(ctx context.Context, app *cli.App, conn *pgx.Conn) error {
	err := actions.Forget(ctx, conn, groups.OwnPoller)
	if err != nil {
		return err
	}
	return app.Printf("retired your own poller: workers set published_at from now on, so do not start the poller again\n")
}

// confirmLoss reports whether subscribers may be removed. If they have undelivered events or dead
// letters, the user must confirm.
func confirmLoss(ctx context.Context, app *cli.App, conn *pgx.Conn, label string, params eventsdb.LossOfParams) (bool, error) {
	lost, err := database.Queries(conn).LossOf(ctx, params)
	if err != nil || lost.Events+lost.Dead == 0 {
		return err == nil, err
	}
	loss := fmt.Sprintf("%s has not received %s, and has %s",
		words.Clean(label), screen.Count(lost.Events, "event"), screen.Count(lost.Dead, "dead letter"))
	return confirm(ctx, app, loss, "Remove it anyway?")
}

// confirm states the effect of a command, and asks the question. Without a terminal, it fails.
func confirm(ctx context.Context, app *cli.App, effect, question string) (bool, error) {
	if !screen.IsTerminal(app.Stdin) {
		return false, fmt.Errorf("%s: confirm with --yes; nothing was changed", effect)
	}
	return app.Confirm(ctx, effect+". "+question)
}

// tryOut calls change in a transaction, and rolls it back. A question about the result then holds
// no lock.
func tryOut(ctx context.Context, conn *pgx.Conn, change func(pgx.Tx) error) error {
	tx, err := pgsession.Begin(ctx, conn, pgsession.Writing)
	if err != nil {
		return err
	}
	err = change(tx)
	return cmp.Or(err, tx.Rollback(ctx))
}

// subscriberCommand makes cmd take a subscriber's name and call do. If cmd.Use contains NEW-NAME,
// the command takes a second name.
func subscriberCommand(
	app *cli.App,
	cmd *cobra.Command,
	do func(ctx context.Context, conn *pgx.Conn, name, second string) error,
) *cobra.Command {
	cmd.Args = cobra.ArbitraryArgs
	cmd.ValidArgsFunction = complete.FirstArgument(app, complete.Subscribers)
	wanted := "give the name of one subscriber"
	if strings.Contains(cmd.Use, "NEW-NAME") {
		wanted = "give the name of a subscriber, and the new one"
	}
	check := func(cmd *cobra.Command, args []string) error {
		if len(args) != 1+strings.Count(cmd.Use, "NEW-NAME") || slices.Contains(args, "") {
			return cli.UsageErrorf("%s: see `%s --help`", wanted, cmd.CommandPath())
		}
		return nil
	}
	return database.OutboxCommand(app, cmd, check, func(ctx context.Context, conn *pgx.Conn) error {
		return do(ctx, conn, cmd.Flags().Arg(0), cmd.Flags().Arg(1))
	})
}
