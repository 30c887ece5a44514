package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/db/eventsdb"
)

func newResendCommand(a *app) *cobra.Command {
	s := &selection{states: []admin.State{admin.Published}}
	cmd := &cobra.Command{
		Use:   "resend [ID …]",
		Short: "Send published events once more",
		Long: `Send published events once more, to all their subscribers, or to the one that --subscriber names. The public ids stay the
same, so a receiver that deduplicates drops them. They come after later events of their aggregates.

It also finds events that are not published yet because another subscriber is behind. They go only to the subscribers that
have handled them.

To send the past in order, use ` + "`outbox subscriber replay`.",
		Example: `  outbox events resend 4711 --subscriber receipts
  outbox events resend --type InvoicePaid --newer-than 2h --wait`,
	}
	changing(a, cmd, s, change{
		verb: "resend", waits: true,
		do: func(ctx context.Context, conn *pgx.Conn, s *selection) (changed, error) {
			done, err := admin.Resend(ctx, conn, s.events(), s.filter.Subscriber, s.order())
			switch {
			case done.Parts > 0:
			case err != nil:
				return changed{}, err
			default:
				return changed{}, a.printf("no subscriber gets these events, or they are on their way already: nothing to do\n")
			}
			return changed{done.Parts, done.Action}, errors.Join(err, a.printf("sending %s again\n", counted(done.Parts, "event")))
		},
	})
	cmd.Flag("subscriber").Usage = "send the events only to the subscriber `NAME`"
	return cmd
}

// findHandled returns the events to resend: those with the given ids, or else those that match a
// filter. An event need not be published, because another subscriber may still lack it.
func findHandled(ctx context.Context, conn *pgx.Conn, filter admin.Filter, ids []int64) ([]admin.Part, error) {
	var err error
	if len(ids) == 0 {
		ids, err = admin.FindHandled(ctx, conn, filter)
	} else {
		err = checkHandled(ctx, conn, filter.Subscriber, ids)
	}
	if err != nil {
		return nil, err
	}
	var parts []admin.Part
	for _, id := range slices.Compact(slices.Sorted(slices.Values(ids))) {
		parts = append(parts, admin.Part{Event: id})
	}
	return parts, nil
}

// checkHandled returns an [*admin.StateError] for the events that are neither published nor handled
// by the subscriber. If subscriber is empty, any subscriber counts.
func checkHandled(ctx context.Context, conn *pgx.Conn, subscriber string, ids []int64) error {
	_, err := admin.Choose(ctx, conn, ids, admin.Published, "")
	wrong, ok := errors.AsType[*admin.StateError](err)
	if !ok {
		return err
	}
	receivers, err := queries(conn).ReceiversOf(ctx, eventsdb.ReceiversOfParams{Ids: ids, Subscriber: subscriber})
	if err != nil {
		return fmt.Errorf("find handled events: %w", err)
	}
	for _, r := range receivers {
		delete(wrong.Other, r.ID)
	}
	if len(wrong.Other)+len(wrong.Missing) > 0 {
		return wrong
	}
	return nil
}

func newPassCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "pass [ID …]",
		Short: "Give up failing events, so that later ones of their aggregates pass",
		Long: `Make dead letters of events that fail, so that the later events of their aggregates need not wait for them any longer.

` + "`outbox events retry`" + ` sends a dead letter later, after the events that passed it. If order matters to the receiver, fix the
cause instead.`,
		Example: `  outbox events show 4711                what fails, and how many events wait for it
  outbox events pass 4711`,
	}
	stateFlag(cmd, "", "only events in this state; no others can be given up", admin.Retrying)
	return changing(a, cmd, &selection{states: []admin.State{admin.Retrying}}, change{
		verb: "give up",
		do: func(ctx context.Context, conn *pgx.Conn, s *selection) (changed, error) {
			n, err := admin.Pass(ctx, conn, s.parts, s.order())
			if n == 0 && err != nil {
				return changed{}, err
			}
			return changed{events: n}, errors.Join(err, a.printf("gave up %s%s; later events of the same aggregates go on\n", counted(n, "event"), s.left(n, err)))
		},
	})
}
