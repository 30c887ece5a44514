package change

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/events"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// selection is the set of events that a command changes, chosen by id or by filter.
type selection struct {
	states []states.State // the states that the command applies to
	filter inspect.Filter
	all    bool
	ids    []int64
	action uuid.NullUUID // limits the selection to the deliveries that this action has changed
	dryRun bool
	// withdraws is set if `events pass` was given a state other than retrying.
	withdraws bool
	// undelivered lets ids name any undelivered event, unless --state is given.
	undelivered bool
	// sends is set for a command that causes deliveries, and enables --wait. The other commands
	// keep events from being delivered.
	sends bool

	// parts is the result of find. A part is a whole event, or its delivery to one subscriber.
	parts []states.Part
	// countByState counts the parts in each state.
	countByState map[states.State]int
	// receivers holds the deliveries of a resend, whose parts are whole events.
	receivers []states.Part
	// skipped holds the matching deliveries that were left out because they are withdrawn.
	skipped inspect.Withdrawals
	// barred holds the deliveries that a resend with --action only opens to replays again.
	barred []states.Part
}

// addActionFlag adds --action, the only filter that gets withdrawn events back.
func (s *selection) addActionFlag(cmd *cobra.Command) {
	cmd.Flags().Func("action", "only events of the withdrawal with this `ID`", func(text string) error {
		id, err := uuid.Parse(text)
		if err != nil {
			return fmt.Errorf("%s is not the id of an action, which is a UUID", cli.Quote(text))
		}
		s.action = uuid.NullUUID{UUID: id, Valid: true}
		return nil
	})
	cli.MarkFlagOnly(cmd.Flags(), "action")
}

// check parses the ids, and requires either ids or filters.
func (s *selection) check(cmd *cobra.Command, args []string) (err error) {
	s.ids, err = events.ParseIDs(args)
	s.undelivered = s.undelivered && len(args) > 0 && !cmd.Flags().Changed("state")
	filters := s.filter
	filters.Subscriber = "" // --subscriber may be combined with ids.
	err = errors.Join(err, events.CheckFilter(s.filter))
	switch {
	case len(args) > 0 && (s.all || s.action.Valid || filters != inspect.Filter{}):
		return errors.Join(err, cli.UsageErrorf("give either ids or filters, not both"))
	case len(args) == 0 && !s.all && !s.action.Valid && s.filter == inspect.Filter{} && !cmd.Flags().Changed("state"):
		return errors.Join(err, cli.UsageErrorf("no events selected: give ids, filters such as --type, or --all: see `%s --help`",
			cmd.CommandPath()))
	}
	return err
}

// find looks up the selected events in each of s.states. It returns an error if an explicit id is
// in none of them.
func (s *selection) find(ctx context.Context, conn *pgx.Conn) error {
	s.countByState = make(map[states.State]int)
	s.skipped = make(inspect.Withdrawals)
	matched := make(map[int64]bool)
	var stateErr *inspect.StateError
	for _, state := range s.states {
		parts, err := s.findIn(ctx, conn, state, s.ids)
		if errors.As(err, &stateErr) {
			// Some ids are in another state. Look up the remaining ones.
			parts = nil
			err = nil
			if ids := validIDs(s.ids, stateErr); len(ids) > 0 {
				parts, err = s.findIn(ctx, conn, state, ids)
			}
		}
		if err != nil {
			return err
		}
		for _, p := range parts {
			matched[p.Event] = true
		}
		s.parts = append(s.parts, parts...)
		s.countByState[state] = len(parts)
	}

	s.parts = states.SortedParts(s.parts)
	if stateErr == nil {
		return nil
	}

	// An id is invalid only if it matched none of the states.
	maps.DeleteFunc(stateErr.Other, func(id int64, _ states.State) bool { return matched[id] })
	if len(stateErr.Other)+len(stateErr.Missing) == 0 {
		return nil
	}

	if s.undelivered {
		return s.findUndelivered(ctx, conn)
	}

	stateErr.State = states.State(events.JoinStates(s.states))
	return stateErr
}

// findUndelivered replaces the result of find with the undelivered parts of s.ids.
func (s *selection) findUndelivered(ctx context.Context, conn *pgx.Conn) (err error) {
	s.parts, err = inspect.ChooseUndelivered(ctx, conn, s.ids, s.filter.Subscriber)
	s.countByState = map[states.State]int{"undelivered": len(s.parts)}
	if errors.Is(err, inspect.ErrSeveralSubscribers) {
		return fmt.Errorf("%w with --subscriber", err)
	}
	return err
}

func (s *selection) findIn(ctx context.Context, conn *pgx.Conn, state states.State, ids []int64) ([]states.Part, error) {
	filter := s.filter
	filter.State = state
	switch {
	case s.action.Valid:
		return s.findOfAction(ctx, conn, filter)
	case s.withdraws && state != states.Dead:
		return inspect.FindUndelivered(ctx, conn, filter, ids...)
	case state == states.Published:
		return s.findHandled(ctx, conn, filter, ids)
	case len(ids) > 0:
		return inspect.Choose(ctx, conn, ids, state, filter.Subscriber)
	}
	parts, err := inspect.Find(ctx, conn, filter)
	if err != nil || s.withdraws || state != states.Dead {
		return parts, err
	}
	return parts, s.noteWithdrawn(ctx, conn, filter)
}

// String says how many events were found, and in which states.
func (s *selection) String() string {
	if s.withdraws { // The confirmation counts the deliveries.
		return screen.Count(len(states.EventIDs(s.parts)), stateNoun(s.states[0]))
	}
	var in []string
	for _, state := range s.states {
		if n := s.countByState[state]; n > 0 {
			in = append(in, fmt.Sprintf("%d %s", n, state))
		}
	}
	if len(in) > 1 {
		return fmt.Sprintf("%s (%s)", screen.Count(len(s.parts), "event"), strings.Join(in, ", "))
	}
	for state, n := range s.countByState {
		if n > 0 || len(s.states) == 1 {
			return screen.Count(n, stateNoun(state))
		}
	}
	return screen.Count(0, "event")
}

// auditRecord returns the audit record of the change: the operator, and how the events were
// selected.
func (s *selection) auditRecord() actions.Order {
	about := s.criteria()
	if s.action.Valid {
		about += ", of action " + s.action.UUID.String()
	}
	return actions.Order{By: cli.Operator(), About: about}
}

func (s *selection) criteria() string {
	if len(s.ids) > 0 {
		return "chosen one by one"
	}
	filter := s.filter
	if len(s.states) == 1 {
		filter.State = s.states[0]
		return filter.String()
	}
	return "failed " + filter.String()
}

// skippedNote returns a message suffix that counts the events whose state changed concurrently, or
// "".
func (s *selection) skippedNote(changed int, err error) string {
	skipped := len(s.parts) - changed
	if skipped == 0 || err != nil {
		return ""
	}
	return fmt.Sprintf("; skipped %d whose state has changed meanwhile", skipped)
}

// validIDs returns the ids that stateErr does not mention.
func validIDs(ids []int64, stateErr *inspect.StateError) []int64 {
	return slices.DeleteFunc(slices.Clone(ids), func(id int64) bool {
		_, other := stateErr.Other[id]
		return other || slices.Contains(stateErr.Missing, id)
	})
}

// stateNoun returns the word for an event in a state.
func stateNoun(state states.State) string {
	switch state {
	case states.Dead:
		return "dead letter"
	case states.Retrying:
		return "failed event"
	case states.All:
		return "matching event"
	}
	return string(state) + " event"
}
