package change

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/events"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
)

// newRetryCommand returns a command that retries the events in state. If state is empty, it covers
// retrying and dead events, and has a --state flag.
func newRetryCommand(app *cli.App, state states.State) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "retry [ID …]",
		Short: "Retry dead letters",
		Long: `Retry dead letters now. Each gets one attempt: if that fails, it is dead again. Until
then, later events of its aggregate wait.

If one of the given ids is not a dead letter, nothing is changed.`,
		Example: `  outbox dead retry 4711 4712
  outbox dead retry --type InvoicePaid --error-contains timeout --dry-run
  outbox dead retry --all --yes`,
	}

	s := &selection{states: []states.State{state}, sends: true}
	if state == "" {
		cmd.Short = "Retry failed events now, including dead letters"
		cmd.Long = `Retry failed events now, once their receiver works again. This covers dead letters
and events that are waiting for their next attempt. Each retry uses one attempt, and a dead letter
gets only one. Until that attempt ends, later events of its aggregate wait.

If one of the given ids has not failed, nothing is changed.`
		cmd.Example = `  outbox events retry 4711 4712
  outbox events retry --type InvoicePaid --error-contains timeout
  outbox events retry --subscriber billing/analytics --state retrying
  outbox events retry --all --yes`
		s.states = []states.State{states.Retrying, states.Dead}
		chosen := events.AddStateFlag(cmd, "", "only events in this state", s.states...)
		cmd.PreRun = func(*cobra.Command, []string) {
			if chosen.Value != "" {
				s.states = []states.State{states.State(chosen.Value)}
			}
		}
	}

	cmd.Long += `

Filters and --all skip withdrawn and passed events. To get those back, give their ids, or --action.

Without a terminal, the command needs --yes, or it changes nothing and exits with 2. With --wait,
it exits with 1 if an event fails again or an operator stops it, and with 3 if events are still
waiting after --timeout.`

	return changeCommand(app, cmd, s, change{
		verb:  "retry",
		apply: retry,
	})
}

// retry makes the selected events due now, and prints the result.
func retry(ctx context.Context, app *cli.App, conn *pgx.Conn, s *selection) (changeResult, error) {
	done, err := actions.Retry(ctx, conn, s.parts, s.auditRecord())
	if done.Parts == 0 && err != nil {
		return changeResult{}, err
	}
	text := fmt.Sprintf("retrying %s%s\n",
		screen.Count(done.Parts, "event"), s.skippedNote(done.Parts+done.Unclaimed, err))
	text += retryNotes(done, s.filter.Subscriber)
	workers, workersErr := status.FindWorkers(ctx, conn)
	if workersErr == nil && len(workers.Owners) == 0 && done.Parts > 0 {
		text += "no worker is connected: they wait for one\n"
	}
	if done.Parts > 0 && err == nil {
		pauses, lookupErr := status.ReceiverPausesOfAction(ctx, conn, done.Action)
		text += PauseNotes(app, pauses, lookupErr) + IdleNotes(ctx, app, conn, s.parts...)
	}
	printErr := app.Printf("%s", text)
	return changeResult{done.Parts, done.Action}, errors.Join(err, printErr, workersErr)
}

// retryNotes lists the retried events that will arrive out of order, are blocked, or have no
// subscriber. The parameter subscriber is the value of --subscriber.
func retryNotes(done actions.Retried, subscriber string) string {
	var b strings.Builder
	listFirst := func(events map[int64]int64, line func(id, n int64)) {
		const limit = 10
		ids := slices.Sorted(maps.Keys(events))
		for _, id := range ids[:min(limit, len(ids))] {
			line(id, events[id])
		}
		if len(ids) > limit {
			fmt.Fprintf(&b, "the same is true of %d more\n", len(ids)-limit)
		}
	}

	listFirst(done.Overtaken, func(id, n int64) {
		more := ""
		if n == actions.LookAhead {
			more = " or more"
		}
		fmt.Fprintf(&b, "event %d comes after %s%s of its aggregate\n", id, screen.Count(n, "later event"), more)
	})
	listFirst(done.Waiting, func(id, earlier int64) {
		fmt.Fprintf(&b, "event %d waits for event %d of its aggregate, which is retrying: `outbox events retry %[2]d --state retrying%s`\n",
			id, earlier, words.Flag("subscriber", subscriber))
	})
	if done.Unclaimed > 0 {
		fmt.Fprintf(&b, "no worker subscribes to the type of %s: the next worker that does will deliver them\n",
			screen.Count(done.Unclaimed, "event"))
	}
	if done.Unserved > 0 {
		fmt.Fprintf(&b, "the subscriber of %s is missing, or has dropped the type: they wait for a version that has it\n",
			screen.Count(done.Unserved, "event"))
	}
	return b.String()
}
