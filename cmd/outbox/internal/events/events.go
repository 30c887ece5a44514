package events

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
)

func NewCommand(app *cli.App) *cobra.Command {
	return cli.ParentCommand(&cobra.Command{
		Use:        "events",
		SuggestFor: []string{"show", "retry", "discard", "resend", "pass"},
		Short:      "List and show events, and decide what happens with them",
		Long: `Find events, see what happened to them, and decide what happens next. Commands that change something take ids or
filters, say how many events that are, and ask.`,
		Example: `  outbox events list                                      what waits, and what failed
  outbox events list --state dead --newer-than 24h
  outbox events show 4711                                 one event: what happened, and its payload
  outbox events retry 4711                                try it now
  outbox events retry --type InvoicePaid                  the receiver is fixed: try all that failed
  outbox events pass 4711                                 give it up, so that later events of its aggregate go on
  outbox events resend 4711 --subscriber receipts         send a published event once more
  outbox events discard 4711                              delete a dead letter, and keep a copy`,
	}, newListCommand(app, ""), newShowCommand(app), newRetryCommand(app, ""), newDiscardCommand(app), newResendCommand(app), newPassCommand(app))
}

// NewDeadCommand returns `outbox dead`, a subset of `outbox events` that is limited to dead
// letters.
func NewDeadCommand(app *cli.App) *cobra.Command {
	return cli.ParentCommand(&cobra.Command{
		Use:   "dead",
		Short: "List, retry and discard dead letters",
		Long: `A dead letter is an event that failed ten times, or that its receiver refused for good. Nobody tries it again until you
say so. Later events do not wait for it.

Each of several subscribers has dead letters of its own: the others have the event. --subscriber selects those of one.`,
		Example: `  outbox dead list                                    which events failed, and why
  outbox dead show 4711                               one event, with its payload
  outbox dead retry 4711                              try it again
  outbox dead retry --type InvoicePaid                try all of a type again
  outbox dead retry --subscriber analytics            try again what analytics has failed
  outbox dead discard 4711                            delete it, and keep a copy`,
	}, newListCommand(app, admin.Dead), newShowCommand(app), newRetryCommand(app, admin.Dead), newDiscardCommand(app))
}

// parseIDs reads the ids of events from a command line.
func parseIDs(args []string) ([]int64, error) {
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
