package change

import (
	"context"
	"errors"
	"fmt"
	"slices"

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

Filters skip withdrawn events. To get those back after their discard, give their ids, or --action.

To resend past events in order, use ` + "`outbox subscriber replay`.",
		Example: `  outbox events resend 4711 --subscriber billing/receipts
  outbox events resend --type InvoicePaid --newer-than 2h --subscriber billing/receipts --wait`,
	}

	changeCommand(app, cmd, s, change{
		verb:         "resend",
		supportsWait: true,
		explain: func(_ context.Context, _ *pgx.Conn, s *selection) (string, error) {
			return explainResend(s.receivers, s.filter.Subscriber), nil
		},
		apply: func(ctx context.Context, conn *pgx.Conn, s *selection) (changeResult, error) {
			done, err := actions.ResendParts(ctx, conn, s.receivers, s.auditRecord())
			switch {
			case done.Parts > 0:
			case err != nil:
				return changeResult{}, err
			default:
				return changeResult{}, app.Printf("no subscriber gets these events, or they are already queued: nothing to do\n")
			}
			var notes string
			if err == nil {
				pauses, lookupErr := status.ReceiverPausesOfAction(ctx, conn, done.Action)
				notes = PauseNotes(app, pauses, lookupErr)
			}
			if err == nil && s.filter.Subscriber != "" { // Otherwise no receiver is missing.
				notes += MissingNote(ctx, app, conn, s.filter.Subscriber)
			}
			printErr := app.Printf("sending %s again\n%s", screen.Count(done.Parts, "event"), notes)
			return changeResult{done.Parts, done.Action}, errors.Join(err, printErr)
		},
	})
	cmd.Flag("subscriber").Usage = "send the events only to the subscriber `NAME`"
	return cmd
}

// explainResend names the receivers of a resend. The parameter subscriber is that of --subscriber.
func explainResend(receivers []states.Part, subscriber string) string {
	if len(receivers) == 0 {
		return "No subscriber gets these events, or they are already queued.\n"
	}
	text := "These subscribers get events again:\n" + countBySubscriber(receivers, "") +
		"Their handlers run again and repeat their writes, even transactional ones.\n"
	if subscriber == "" {
		text += "To send to only one subscriber, add --subscriber.\n"
	}
	return text
}

// findHandled returns the events to resend, and sets s.receivers. They are those with the given
// ids, or else those that match filter. It includes events that are unpublished only because
// another subscriber has not received them.
func (s *selection) findHandled(ctx context.Context, conn *pgx.Conn, filter inspect.Filter, ids []int64) (parts []states.Part, err error) {
	byFilter := len(ids) == 0
	if byFilter {
		ids, err = actions.FindHandled(ctx, conn, filter)
	} else {
		err = checkHandled(ctx, conn, filter.Subscriber, ids)
	}
	if err != nil {
		return nil, err
	}
	s.receivers, err = actions.FindReceivers(ctx, conn, ids, filter.Subscriber)
	if err == nil && byFilter {
		ids, err = s.narrowResend(ctx, conn, filter, ids)
	}
	for _, id := range slices.Compact(slices.Sorted(slices.Values(ids))) {
		parts = append(parts, states.Part{Event: id})
	}
	return parts, err
}

// narrowResend applies [selection.narrow] to s.receivers, and returns the events that remain.
func (s *selection) narrowResend(ctx context.Context, conn *pgx.Conn, filter inspect.Filter, ids []int64) (left []int64, err error) {
	s.receivers, err = s.narrow(ctx, conn, s.receivers)
	if err != nil {
		return nil, err
	}
	if !s.action.Valid { // Count those that are still dead letters too.
		filter.State = states.InWithdrawal
		dead, err := inspect.Find(ctx, conn, filter)
		if err != nil {
			return nil, err
		}
		if _, err := s.narrow(ctx, conn, dead); err != nil {
			return nil, err
		}
	}

	drops := make(map[int64]bool)
	for _, id := range ids {
		drops[id] = s.action.Valid
	}
	for part := range s.skipped {
		drops[part.Event] = true
	}
	for _, part := range s.receivers {
		drops[part.Event] = false
	}
	return slices.DeleteFunc(ids, func(id int64) bool { return drops[id] }), nil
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
