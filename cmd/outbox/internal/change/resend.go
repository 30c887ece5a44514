package change

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

func newResendCommand(app *cli.App) *cobra.Command {
	s := &selection{states: []states.State{states.Published}, sends: true}
	cmd := &cobra.Command{
		Use:   "resend [ID …]",
		Short: "Send delivered events once more",
		Long: `Send delivered events once more, to all their subscribers, or to the one that
--subscriber names. Handlers run again and repeat their writes, even transactional ones. The public
ids stay the same, so a receiver that deduplicates drops the events. They come after later events of
their aggregates.

It also finds events that are not published yet because another subscriber is behind. They go only
to the subscribers that have handled them.

Filters skip withdrawn and discarded events. To get those back, give their ids, or --action. They go
only to the subscribers that were stopped, unless --subscriber names another one.

To resend past events in order, use ` + "`outbox subscriber replay`.",
		Example: `  outbox events resend 4711 --subscriber billing/receipts
  outbox events resend --type InvoicePaid --newer-than 2h --subscriber billing/receipts --wait`,
	}

	changeCommand(app, cmd, s, change{
		verb:    "resend",
		explain: explainResend,
		apply: func(ctx context.Context, app *cli.App, conn *pgx.Conn, s *selection) (changeResult, error) {
			unbarred, err := actions.Unbar(ctx, conn, s.barred, s.auditRecord())
			if unbarred > 0 {
				err = errors.Join(err, app.Printf("replays no longer skip %s\n", screen.Count(len(states.EventIDs(s.barred)), "delivered event")))
			}
			if err != nil {
				return changeResult{}, err
			}
			done, err := actions.ResendParts(ctx, conn, s.receivers, s.auditRecord())
			switch {
			case done.Parts > 0:
			case err != nil, unbarred > 0:
				return changeResult{}, err
			default:
				return changeResult{}, app.Printf("%s: nothing to do\n", noReceivers)
			}
			var notes string
			if err == nil {
				pauses, lookupErr := status.ReceiverPausesOfAction(ctx, conn, done.Action)
				notes = PauseNotes(app, pauses, lookupErr) + IdleNotes(ctx, app, conn, s.receivers...)
			}
			printErr := app.Printf("sending %s again\n%s", screen.Count(done.Parts, "event"), notes)
			return changeResult{done.Parts, done.Action}, errors.Join(err, printErr)
		},
	})
	cmd.Flag("subscriber").Usage = "send the events only to the subscriber `NAME`"
	return cmd
}

const noReceivers = "no subscriber gets these events: they are already queued, or they were once stopped " +
	"and no subscriber lacks them any more"

// explainResend names the receivers of a resend.
func explainResend(s *selection) (text string) {
	if len(s.barred) > 0 {
		text = "Replays will no longer skip " + screen.Count(len(states.EventIDs(s.barred)), "delivered event") + ". Those are not sent now.\n"
	}
	switch {
	case len(s.receivers) == 0:
		return cmp.Or(text, noReceivers+"\n")
	case s.action.Valid:
		return text + "These subscribers get the events that were withdrawn:\n" + countBySubscriber(s.receivers, "")
	}
	text = "These subscribers get events again:\n" + countBySubscriber(s.receivers, "") +
		"Their handlers run again and repeat their writes, even transactional ones.\n"
	if s.filter.Subscriber == "" {
		text += "To send to only one subscriber, add --subscriber.\n"
	}
	return text
}

// findHandled returns the events to resend, and sets s.receivers. They are those with the given
// ids, or else those that match filter. It includes events that are unpublished only because
// another subscriber has not received them.
func (s *selection) findHandled(ctx context.Context, conn *pgx.Conn, filter inspect.Filter, ids []int64) (parts []states.Part, err error) {
	if len(ids) == 0 {
		s.receivers, s.skipped, err = actions.FindRepeats(ctx, conn, filter)
		if err != nil {
			return nil, err
		}
		return wholeEvents(states.EventIDs(s.receivers)), s.noteWithdrawn(ctx, conn, filter)
	}
	if err := checkHandled(ctx, conn, filter.Subscriber, ids); err != nil {
		return nil, err
	}
	s.receivers, err = actions.FindReceivers(ctx, conn, ids, filter.Subscriber)
	if s.dryRun {
		ids = states.EventIDs(s.receivers)
	}
	return wholeEvents(states.SortedUnique(ids)), err
}

func wholeEvents(ids []int64) (parts []states.Part) {
	for _, id := range ids {
		parts = append(parts, states.Part{Event: id})
	}
	return parts
}

// checkHandled returns an [*inspect.StateError] for the events that are neither published nor
// handled by the subscriber. If subscriber is empty, any subscriber counts.
func checkHandled(ctx context.Context, conn *pgx.Conn, subscriber string, ids []int64) error {
	_, err := inspect.Choose(ctx, conn, ids, states.Published, "")
	stateErr, ok := errors.AsType[*inspect.StateError](err)
	if !ok {
		return err
	}
	receivers, err := database.Queries(conn).ReceiversOf(ctx,
		eventsdb.ReceiversOfParams{Ids: ids, Subscriber: subscriber})
	if err != nil {
		return fmt.Errorf("find handled events: %w", err)
	}
	for _, r := range receivers {
		delete(stateErr.Other, r.ID)
	}
	if len(stateErr.Other)+len(stateErr.Missing) > 0 {
		return stateErr
	}
	return nil
}
