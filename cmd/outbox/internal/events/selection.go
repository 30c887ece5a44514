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

// selection is what a command changes: events with some ids, or those that match a filter.
type selection struct {
	states []admin.State // in which events can be changed
	filter admin.Filter
	all    bool
	ids    []int64

	parts []admin.Part        // what was found
	found map[admin.State]int // how much of that is in which state
}

// check looks at the arguments and flags.
func (s *selection) check(cmd *cobra.Command, args []string) (err error) {
	s.ids, err = parseIDs(args)
	filters := s.filter
	filters.Subscriber = "" // goes with ids too
	err = errors.Join(err, CheckFilter(s.filter))
	switch {
	case len(args) > 0 && (s.all || filters != admin.Filter{}):
		return errors.Join(err, cli.UsageErrorf("give either ids or filters, not both"))
	case len(args) == 0 && !s.all && s.filter == admin.Filter{} && !cmd.Flags().Changed("state"):
		return errors.Join(err, cli.UsageErrorf("which ones? give ids, filters such as --type, or --all: see `%s --help`", cmd.CommandPath()))
	}
	return err
}

// find finds the events. It returns an error if one of the ids cannot be changed.
func (s *selection) find(ctx context.Context, conn *pgx.Conn) error {
	s.found = make(map[admin.State]int)
	right := make(map[int64]bool)
	var wrong *admin.StateError
	for _, state := range s.states {
		parts, err := s.findIn(ctx, conn, state, s.ids)
		if errors.As(err, &wrong) {
			parts = nil
			err = nil
			if ids := without(s.ids, wrong); len(ids) > 0 {
				parts, err = s.findIn(ctx, conn, state, ids)
			}
		}
		if err != nil {
			return err
		}
		for _, p := range parts {
			right[p.Event] = true
		}
		s.parts = append(s.parts, parts...)
		s.found[state] = len(parts)
	}
	if wrong == nil {
		return nil
	}
	maps.DeleteFunc(wrong.Other, func(id int64, _ admin.State) bool { return right[id] })
	if len(wrong.Other)+len(wrong.Missing) == 0 {
		return nil
	}
	var words []string
	for _, state := range s.states {
		words = append(words, string(state))
	}
	wrong.State = admin.State(strings.Join(words, " or "))
	return wrong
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

// events returns the ids of what was found.
func (s *selection) events() (ids []int64) {
	for _, part := range s.parts {
		ids = append(ids, part.Event)
	}
	return ids
}

// String says how many events were found, and in which states.
func (s *selection) String() string {
	var in []string
	for _, state := range s.states {
		if n := s.found[state]; n > 0 {
			in = append(in, fmt.Sprintf("%d %s", n, state))
		}
	}
	if len(in) > 1 {
		return fmt.Sprintf("%s (%s)", screen.Count(len(s.parts), "event"), strings.Join(in, ", "))
	}
	for state, n := range s.found {
		if n > 0 || len(s.states) == 1 {
			return screen.Count(n, noun(state))
		}
	}
	return screen.Count(0, "event")
}

// order says who wants the change, and how the events were chosen. The database keeps both.
func (s *selection) order() admin.Order { return admin.Order{By: cli.Operator(), About: s.about()} }

func (s *selection) about() string {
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

// left says how many of the events were left alone, because their state has changed.
func (s *selection) left(changed int, err error) string {
	left := len(s.parts) - changed
	if left == 0 || err != nil {
		return ""
	}
	return fmt.Sprintf("; left alone %d that somebody else has changed", left)
}

// without returns the ids that an error does not name.
func without(ids []int64, wrong *admin.StateError) []int64 {
	return slices.DeleteFunc(slices.Clone(ids), func(id int64) bool {
		_, other := wrong.Other[id]
		return other || slices.Contains(wrong.Missing, id)
	})
}

// noun returns the word for an event in a state.
func noun(state admin.State) string {
	switch state {
	case admin.Dead:
		return "dead letter"
	case admin.Retrying:
		return "failed event"
	}
	return string(state) + " event"
}
