package change

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/events"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

func newPassCommand(app *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:        "pass [ID …]",
		SuggestFor: []string{"withdraw", "cancel"},
		Short:      "Turn failing or mistaken events into dead letters",
		Long: `Turn undelivered events into dead letters. They are then not sent, and no longer block
the later events of their aggregates.

An id can name any undelivered event, such as one that crashes the service. Filters select only
retrying events. Both make ordinary dead letters, which a retry sends out of order. Another --state
withdraws the events: a retry, resend or replay by filter skips them, even after their discard.

  unpublished       all undelivered events: pending, held, retrying, or waiting for a deploy
  pending, waiting  events that have not failed and are not held; waiting: for some subscribers only
  held, dead        events behind an earlier, failed event of their aggregate; ordinary dead letters
  replayed          events of a replay or resend. This ends it, and leaves no dead letter

Pause the subscribers first, because a worker can still start an event for about a second. A call
that has begun can still succeed, and blocks its aggregate: restart the worker if it hangs.`,
		Example: `  outbox events pass 4711
  outbox events pass 4711 --subscriber billing/mail
  outbox events pass --state unpublished --type Overdue --newer-than 2h
  outbox events pass --state replayed --subscriber billing/ledger`,
	}

	s := &selection{states: []states.State{states.Retrying}, undelivered: true}
	state := events.AddStateFlag(cmd, "", "`STATE` is retrying, or one of those above", slices.Concat(inspect.UndeliveredStates, []states.State{states.Dead})...)
	cmd.PreRun = func(*cobra.Command, []string) {
		s.withdraws = state.Value != "" && state.Value != string(states.Retrying)
		if s.withdraws {
			s.states = []states.State{states.State(state.Value)}
		}
	}

	return changeCommand(app, cmd, s, change{
		verb:    "give up",
		stops:   true,
		explain: explainPass,
		leftOut: stillSent,
		apply: func(ctx context.Context, conn *pgx.Conn, s *selection) (changeResult, error) {
			if s.withdraws {
				return withdraw(ctx, app, conn, s)
			}
			return pass(ctx, app, conn, s)
		},
	})
}

// explainPass says whose deliveries are stopped, and how.
func explainPass(ctx context.Context, conn *pgx.Conn, s *selection) (string, error) {
	if !s.withdraws {
		return "These deliveries become dead letters, and `outbox dead retry` gets them back:\n" +
			countBySubscriber(s.parts, "the unnamed group"), nil
	}
	text := "These deliveries are withdrawn, and only `outbox dead retry` with ids or --action gets them back:\n"
	if s.states[0] == states.InReplay {
		text = "These deliveries are taken out of their replay or resend:\n"
	}
	text += countBySubscriber(s.parts, "no subscriber, or the whole unnamed group")
	if s.states[0] == states.Dead {
		return text, nil
	}
	if s.states[0] != states.InReplay && len(events.StatesWithMatches(ctx, conn, s.filter, states.InReplay)) > 0 {
		text += "Those of a replay or resend are only taken out of it, so a later replay sends them again.\n"
	}
	running, err := runningSubscribers(ctx, conn, s.parts)
	unpaused := slices.DeleteFunc(running, func(r eventsdb.KnownSubscribersRow) bool { return r.PausedAt.Valid })
	if len(unpaused) > 0 {
		text += "Running, and not paused: " + namesOf(unpaused) + ".\n"
	}
	return text, err
}

// runningSubscribers returns the subscribers of parts that a worker runs now.
func runningSubscribers(ctx context.Context, conn *pgx.Conn, parts []states.Part) ([]eventsdb.KnownSubscribersRow, error) {
	named := make(map[string]bool)
	for _, part := range parts {
		named[part.Subscriber] = true
	}
	all, err := database.Queries(conn).KnownSubscribers(ctx, int64(pgnames.SubscriberLock))
	return slices.DeleteFunc(all, func(r eventsdb.KnownSubscribersRow) bool {
		isNamed := named[r.Name] || named[""] && r.GroupName == ""
		return !isNamed || !r.Served
	}), err
}

func namesOf(subscribers []eventsdb.KnownSubscribersRow) string {
	var names []string
	for _, s := range subscribers {
		names = append(names, words.Clean(s.Name))
	}
	return strings.Join(names, ", ")
}

// pass gives up retrying events, or events that were chosen by id, and prints the result.
func pass(ctx context.Context, app *cli.App, conn *pgx.Conn, s *selection) (changeResult, error) {
	giveUp := actions.Pass
	if s.undelivered {
		giveUp = actions.PassUndelivered
	}
	n, err := giveUp(ctx, conn, s.parts, s.auditRecord())
	if n == 0 && err != nil {
		return changeResult{}, err
	}
	printErr := app.Printf("gave up %s%s; later events of the same aggregates can follow "+
		"once running handler calls return (restart the worker if one hangs)\n",
		screen.Count(n, "event"), s.skippedNote(n, err))
	return changeResult{events: n}, errors.Join(err, printErr)
}

// withdraw stops the selected deliveries, and prints how to get them back.
func withdraw(ctx context.Context, app *cli.App, conn *pgx.Conn, s *selection) (changeResult, error) {
	done, err := withdrawWithProgress(ctx, app, conn, s)
	if done.Parts == 0 && err != nil {
		return changeResult{}, err
	}

	dead := done.Parts - done.Ended
	var results []string
	if dead > 0 || s.states[0] != states.InReplay {
		results = append(results, "made "+screen.Count(dead, "dead letter"))
	}
	if done.Ended > 0 || len(results) == 0 {
		results = append(results, "took "+screen.Count(done.Ended, "event")+" out of a replay or resend")
	}
	text := strings.Join(results, ", and ") + s.skippedNote(done.Parts, err) + "\n"
	if dead > 0 {
		text += fmt.Sprintf("to get them back: `outbox dead retry --action %s`\n"+
			"to delete them:   `outbox dead discard --action %[1]s`\n", done.Action)
	}

	running, runningErr := runningSubscribers(ctx, conn, s.parts)
	if len(running) > 0 && s.states[0] != states.Dead {
		text += "Handler calls that are still running can succeed, although their events count as stopped: " + namesOf(running) + ".\n"
	}
	printErr := app.Printf("%s", text)
	return changeResult{events: done.Parts}, errors.Join(err, printErr, runningErr)
}

// withdrawWithProgress runs the withdrawal, with a progress line if standard error is a terminal.
func withdrawWithProgress(ctx context.Context, app *cli.App, conn *pgx.Conn, s *selection) (actions.Withdrawn, error) {
	options := actions.WithdrawOptions{Order: s.auditRecord(), Everyone: s.filter.Subscriber == ""}
	if screen.IsTerminal(app.Stderr) {
		defer fmt.Fprint(app.Stderr, screen.ClearLine)
		options.Progress = func(examined, all int) {
			fmt.Fprintf(app.Stderr, "%sstopped %d %% of %s", screen.ClearLine, 100*examined/all, screen.Count(all, "event"))
		}
	}
	return actions.Withdraw(ctx, conn, s.parts, options)
}
