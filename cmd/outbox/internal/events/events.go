package events

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/internal/operate/states"
)

// NewCommand returns `outbox events`, with the given subcommands that change events.
func NewCommand(app *cli.App, changing ...*cobra.Command) *cobra.Command {
	return cli.ParentCommand(&cobra.Command{
		Use:        "events",
		SuggestFor: []string{"show", "retry", "discard", "resend", "pass", "withdraw"},
		Short:      "List, show, retry, resend and discard events",
		Long: `Find events, see what happened to them, and decide what happens next. Commands that
change events take ids or filters, print the number of matches, and ask for confirmation.`,
		Example: `  outbox events list                                      pending and failed events
  outbox events list --state dead --newest
  outbox events show 4711                                 one event's history and payload
  outbox events retry 4711                                try it now
  outbox events retry --type InvoicePaid                  retry all failed events of a type
  outbox events pass 4711                                 give up on it, so that later events can pass
  outbox events pass --state unpublished --type Overdue   withdraw mistaken events
  outbox events resend 4711 --subscriber shop/receipts    send a published event once more
  outbox events discard 4711                              delete a dead letter, and keep a copy`,
	}, append([]*cobra.Command{newListCommand(app, ""), newShowCommand(app)}, changing...)...)
}

// NewDeadCommand returns `outbox dead`, a subset of `outbox events` that is limited to dead
// letters, with the given subcommands that change them.
func NewDeadCommand(app *cli.App, changing ...*cobra.Command) *cobra.Command {
	return cli.ParentCommand(&cobra.Command{
		Use:   "dead",
		Short: "List, retry and discard dead letters",
		Long: `List, retry and discard dead letters. A dead letter is an event that has used up its
attempts, that its receiver rejected permanently, or whose type has no subscriber in any group. It
is not retried automatically, and it does not block later events.

Dead letters are per subscriber: other subscribers still receive the event. --subscriber selects the
dead letters of one subscriber.`,
		Example: `  outbox dead list                                    which events failed, and why
  outbox dead show 4711                               one event, with its payload
  outbox dead retry 4711                              try it again
  outbox dead retry --type InvoicePaid                retry all of one type
  outbox dead retry --subscriber billing/analytics    retry all of one subscriber
  outbox dead discard 4711                            delete it, and keep a copy`,
	}, append([]*cobra.Command{newListCommand(app, states.Dead), newShowCommand(app)}, changing...)...)
}

// ParseIDs reads the ids of events from a command line.
func ParseIDs(args []string) ([]int64, error) {
	var ids []int64
	var errs []error
	for _, arg := range args {
		id, err := flagtype.ParseEventID(arg)
		if err != nil {
			errs = append(errs, cli.UsageError(err))
		}
		ids = append(ids, id)
	}
	return ids, errors.Join(errs...)
}
