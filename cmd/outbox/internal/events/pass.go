package events

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
)

func newPassCommand(app *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:        "pass [ID …]",
		SuggestFor: []string{"withdraw", "cancel"},
		Short:      "Turn failing or mistaken events into dead letters",
		Long: `Turn undelivered events into dead letters. They are then not sent, and no longer block
the later events of their aggregates.

An id can name any undelivered event, such as one that crashes the service; add --subscriber if
several subscribers wait for it. Filters select only retrying events, unless --state names another
state. That withdraws the events from every subscriber, or from the one that --subscriber names:

  unpublished   all undelivered events: pending, held and retrying
  pending       events that have not failed, and are not held
  waiting       the same, if they are pending for only some subscribers
  held          events that wait for an earlier, failed event of their aggregate
  replayed      events of a replay or resend, unless they have failed

Pause the subscribers before you withdraw events. A running worker learns of a passed event within
about a second, and can still start it until then. A handler call that has begun still blocks its
aggregate: restart the worker if it hangs. ` + "`outbox dead retry`" + ` sends a dead letter later,
after the events that passed it. If order matters to the receiver, fix the cause instead.`,
		Example: `  outbox events pass 4711
  outbox events pass 4711 --subscriber billing/mail
  outbox events pass --state unpublished --type Overdue --newer-than 2h
  outbox events pass --state replayed --subscriber billing/ledger`,
	}

	s := &selection{states: []admin.State{admin.Retrying}, undelivered: true}
	state := AddStateFlag(cmd, "", "`STATE` is retrying, or one of those above", admin.UndeliveredStates...)
	cmd.PreRun = func(*cobra.Command, []string) {
		s.withdraws = state.Value != "" && state.Value != string(admin.Retrying)
		if s.withdraws {
			s.states = []admin.State{admin.State(state.Value)}
		}
	}

	return changeCommand(app, cmd, s, change{
		verb:    "give up",
		stops:   true,
		explain: explainPass,
		apply: func(ctx context.Context, conn *pgx.Conn, s *selection) (changeResult, error) {
			if s.withdraws {
				return withdraw(ctx, app, conn, s)
			}
			return pass(ctx, app, conn, s)
		},
	})
}

// explainPass says whose deliveries become dead letters, and which matching ones are left out.
func explainPass(ctx context.Context, conn *pgx.Conn, s *selection) (string, error) {
	text := "These deliveries become dead letters, and `outbox dead retry` gets them back:\n" + countBySubscriber(s.parts)
	if !s.withdraws || len(s.ids) > 0 || s.states[0] == admin.Unpublished {
		return text, nil
	}

	others := []admin.State{admin.Held, admin.Retrying}
	advice := "--state unpublished includes them"
	switch s.states[0] {
	case admin.InReplay:
		others = []admin.State{admin.Retrying}
		advice = "check whether they belong to the replay"
	case admin.Held:
		others = []admin.State{admin.Pending, admin.Retrying}
	}
	others = statesWithMatches(ctx, conn, s.filter, others...)
	if len(others) > 0 {
		text += fmt.Sprintf("Matching events that are %s will still be sent: %s.\n", joinStates(others), advice)
	}
	return text, nil
}

// pass gives up retrying events, or events that were chosen by id, and prints the result.
func pass(ctx context.Context, app *cli.App, conn *pgx.Conn, s *selection) (changeResult, error) {
	giveUp := admin.Pass
	if s.undelivered {
		giveUp = admin.PassUndelivered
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

// withdraw turns the selected deliveries into dead letters, and prints how to get them back.
func withdraw(ctx context.Context, app *cli.App, conn *pgx.Conn, s *selection) (changeResult, error) {
	done, err := admin.Withdraw(ctx, conn, s.parts, s.auditRecord())
	if done.Parts == 0 && err != nil {
		return changeResult{}, err
	}
	text := fmt.Sprintf("made %s%s\n", screen.Count(done.Parts, "dead letter"), s.skippedNote(done.Parts, err))
	if done.Parts > 0 {
		text += fmt.Sprintf("to get them back: `outbox dead retry --action %s`\n"+
			"to delete them:   `outbox dead discard --action %[1]s`\n", done.Action)
	}
	printErr := app.Printf("%s", text)
	return changeResult{events: done.Parts}, errors.Join(err, printErr)
}
