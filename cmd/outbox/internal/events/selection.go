package events

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
)

// selection is the set of events that a command changes, chosen by id or by filter.
type selection struct {
	states []admin.State // the states that the command applies to
	filter admin.Filter
	all    bool
	ids    []int64
	// undelivered lets ids name any undelivered event, unless --state is given.
	undelivered bool

	// parts is the result of find. A part is a whole event, or its delivery to one subscriber.
	parts []admin.Part
	// countByState counts the parts in each state.
	countByState map[admin.State]int
}

// check parses the ids, and requires either ids or filters.
func (s *selection) check(cmd *cobra.Command, args []string) (err error) {
	s.ids, err = parseIDs(args)
	s.undelivered = s.undelivered && len(args) > 0 && !cmd.Flags().Changed("state")
	filters := s.filter
	filters.Subscriber = "" // --subscriber may be combined with ids.
	err = errors.Join(err, CheckFilter(s.filter))
	switch {
	case len(args) > 0 && (s.all || filters != admin.Filter{}):
		return errors.Join(err, cli.UsageErrorf("give either ids or filters, not both"))
	case len(args) == 0 && !s.all && s.filter == admin.Filter{} && !cmd.Flags().Changed("state"):
		return errors.Join(err, cli.UsageErrorf("no events selected: give ids, filters such as --type, or --all: see `%s --help`",
			cmd.CommandPath()))
	}
	return err
}

// find looks up the selected events in each of s.states. It returns an error if an explicit id is
// in none of them.
func (s *selection) find(ctx context.Context, conn *pgx.Conn) error {
	s.countByState = make(map[admin.State]int)
	matched := make(map[int64]bool)
	var stateErr *admin.StateError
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

	if stateErr == nil {
		return nil
	}

	// An id is invalid only if it matched none of the states.
	maps.DeleteFunc(stateErr.Other, func(id int64, _ admin.State) bool { return matched[id] })
	if len(stateErr.Other)+len(stateErr.Missing) == 0 {
		return nil
	}

	if s.undelivered {
		return s.findUndelivered(ctx, conn)
	}

	var words []string
	for _, state := range s.states {
		words = append(words, string(state))
	}
	stateErr.State = admin.State(strings.Join(words, " or "))
	return stateErr
}

// findUndelivered replaces the result of find with the undelivered parts of s.ids.
func (s *selection) findUndelivered(ctx context.Context, conn *pgx.Conn) (err error) {
	s.parts, err = admin.ChooseUndelivered(ctx, conn, s.ids, s.filter.Subscriber)
	s.countByState = map[admin.State]int{"undelivered": len(s.parts)}
	if errors.Is(err, admin.ErrSeveralSubscribers) {
		return fmt.Errorf("%w with --subscriber", err)
	}
	return err
}

func (s *selection) findIn(ctx context.Context, conn *pgx.Conn, state admin.State, ids []int64) ([]admin.Part, error) {
	filter := s.filter
	filter.State = state
	if state == admin.Published {
		return findHandled(ctx, conn, filter, ids)
	}
	if len(ids) > 0 {
		return admin.Choose(ctx, conn, ids, state, filter.Subscriber)
	}
	return admin.Find(ctx, conn, filter)
}

// eventIDs returns the event id of each part.
func (s *selection) eventIDs() (ids []int64) {
	for _, part := range s.parts {
		ids = append(ids, part.Event)
	}
	return ids
}

// String says how many events were found, and in which states.
func (s *selection) String() string {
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
func (s *selection) auditRecord() admin.Order {
	return admin.Order{By: cli.Operator(), About: s.criteria()}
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
func validIDs(ids []int64, stateErr *admin.StateError) []int64 {
	return slices.DeleteFunc(slices.Clone(ids), func(id int64) bool {
		_, other := stateErr.Other[id]
		return other || slices.Contains(stateErr.Missing, id)
	})
}

// stateNoun returns the word for an event in a state.
func stateNoun(state admin.State) string {
	switch state {
	case admin.Dead:
		return "dead letter"
	case admin.Retrying:
		return "failed event"
	}
	return string(state) + " event"
}
