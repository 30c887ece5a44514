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
	"github.com/outbox/outbox/cmd/outbox/internal/events"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

func newPassCommand(app *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:        "pass [ID …]",
		SuggestFor: []string{"withdraw", "cancel"},
		Short:      "Turn failing or mistaken events into dead letters",
		Long: `Turn undelivered events into dead letters. They are then not sent, and no longer block
the later events of their aggregates.

An id can name any undelivered event, such as one that crashes the service. Filters select only
retrying events, unless you give another --state to withdraw events that must not be sent. A retry,
resend or replay by filter skips all these dead letters, even after their discard.

  unpublished       all undelivered events: pending, held, retrying, or waiting for a deploy
  pending, waiting  events that have not failed and are not held; waiting: for some subscribers only
  held, dead        events behind an earlier, failed event of their aggregate; ordinary dead letters
  all               all of those. Delivered events are kept from replays and later subscribers
  replayed          events of a replay or resend. This ends it, and leaves no dead letter

The command waits up to 10 seconds for these events' running calls, and names those that remain.`,
		Example: `  outbox events pass 4711 --subscriber billing/mail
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
		explain: explainPass,
		leftOut: stillSent,
		apply:   pass,
	})
}

// explainPass says whose deliveries are stopped, and how.
func explainPass(s *selection) string {
	text := "These deliveries will be withdrawn, and only `outbox dead retry` with ids or --action gets them back:\n"
	switch s.states[0] {
	case states.Retrying:
		text = "These deliveries become dead letters, and `outbox dead retry` with ids or --action gets them back:\n"
	case states.InReplay:
		text = "These deliveries will be taken out of their replay or resend:\n"
	case states.All:
		text = "These deliveries will be withdrawn or, if they have succeeded, kept from replays:\n"
	}
	return text + countBySubscriber(s.parts, "no subscriber, or the whole unnamed group")
}

// pass stops the selected deliveries, and prints how to get them back.
func pass(ctx context.Context, app *cli.App, conn *pgx.Conn, s *selection) (changeResult, error) {
	done, err := stopWithProgress(ctx, app, conn, s)
	if done.Parts == 0 && err != nil {
		return changeResult{}, err
	}

	if !s.withdraws {
		printErr := app.Printf("gave up %s%s; later events of the same aggregates can follow "+
			"once running handler calls return (restart the worker if one hangs)\n%s",
			screen.Count(done.Parts, "event"), s.skippedNote(done.Parts, err), outlastingNote(done.Outlasting))
		return changeResult{events: done.Parts}, errors.Join(err, printErr)
	}

	var results []string
	if done.Dead() > 0 || done.Parts == 0 && s.states[0] != states.InReplay {
		results = append(results, "made "+screen.Count(done.Dead(), "dead letter"))
	}
	if done.Barred > 0 {
		results = append(results, "kept "+screen.Count(done.Barred, "delivered event")+" from replays")
	}
	if done.Ended > 0 || len(results) == 0 {
		results = append(results, "took "+screen.Count(done.Ended, "event")+" out of a replay or resend")
	}
	text := strings.Join(results, ", and ") + s.skippedNote(done.Parts, err) + "\n" + outlastingNote(done.Outlasting)
	if done.Dead() > 0 {
		text += fmt.Sprintf("to get them back: `outbox dead retry --action %s`\n"+
			"to delete them:   `outbox dead discard --action %[1]s`\n", done.Action)
	} else if done.Parts > 0 && s.states[0] != states.InReplay {
		text += fmt.Sprintf("to let replays send them again: `outbox events resend --action %s`\n", done.Action)
	}
	return changeResult{events: done.Parts}, errors.Join(err, app.Printf("%s", text))
}

// outlastingNote names the calls that a command has waited for in vain.
func outlastingNote(o actions.Outlasting) (text string) {
	for _, call := range o.Calls {
		text += fmt.Sprintf("%s is still handling event %d: the call can succeed, and blocks its aggregate (restart the worker if it hangs)\n",
			words.Clean(call.Subscriber), call.Event)
	}
	for _, name := range o.Silent {
		text += "a worker of " + words.Clean(name) + " does not respond, or belongs to an earlier release: its running calls can still succeed\n"
	}
	return text
}

// stopWithProgress runs the action, with a progress line if standard error is a terminal.
func stopWithProgress(ctx context.Context, app *cli.App, conn *pgx.Conn, s *selection) (actions.Withdrawn, error) {
	if !s.withdraws {
		return actions.Pass(ctx, conn, s.parts, s.auditRecord())
	}
	options := actions.WithdrawOptions{Order: s.auditRecord(), State: s.states[0], Everyone: s.filter.Subscriber == ""}
	if screen.IsTerminal(app.Stderr) {
		defer fmt.Fprint(app.Stderr, screen.ClearLine)
		options.Progress = func(examined, all int) {
			fmt.Fprintf(app.Stderr, "%sstopped %d %% of %s", screen.ClearLine, 100*examined/all, screen.Count(all, "event"))
		}
	}
	return actions.Withdraw(ctx, conn, s.parts, options)
}
