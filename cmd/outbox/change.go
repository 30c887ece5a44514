package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/user"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// change is what a command does to events.
type change struct {
	verb  string
	waits bool                                                                     // the events are sent, so --wait can follow them
	try   func(ctx context.Context, conn *pgx.Conn) error                          // for a dry run; nil: nothing to try
	do    func(ctx context.Context, conn *pgx.Conn, s *selection) (changed, error) // what it reports stays done, also after an error
}

// changed is what a command has done.
type changed struct {
	events int
	action uuid.UUID // for --wait
}

// changing makes cmd change events in some states. It counts them, asks, and changes no others.
func changing(a *app, cmd *cobra.Command, s *selection, c change) *cobra.Command {
	var yes, dryRun bool
	var waiting waitFlags
	flags := cmd.Flags()
	filterFlags(a, cmd, &s.filter)
	flags.BoolVar(&s.all, "all", false, "all of them, where no filter is given")
	flags.BoolVarP(&yes, "yes", "y", false, "do not ask")
	flags.BoolVar(&dryRun, "dry-run", false, "only say how many there are")
	onlyAsFlags(flags, "all", "yes", "dry-run")
	if c.waits {
		waiting.add(cmd)
	}
	cmd.Args = cobra.ArbitraryArgs
	cmd.ValidArgsFunction = a.complete(failedIDs(s.states...))
	check := func(cmd *cobra.Command, args []string) error {
		err := s.check(cmd, args)
		if !yes && !dryRun && !screen.IsTerminal(a.stdin) {
			err = errors.Join(err, usageErrorf("nothing was changed: there is no terminal to ask on, so confirm with --yes (or look with --dry-run)"))
		}
		return err
	}
	change := func(ctx context.Context, conn *pgx.Conn) (done changed, err error) {
		stranger, err := unknownSubscriber(ctx, conn, s.filter)
		if err != nil {
			return done, err
		}
		switch err := s.find(ctx, conn); {
		case err != nil && stranger != nil:
			return done, stranger
		case err != nil:
			return done, err
		case stranger != nil && (dryRun || len(s.parts) == 0): // no error: scripts rely on exit code 0
			a.warn(stranger.Error(), nil)
		}
		switch {
		case dryRun:
			if c.try != nil {
				if err := c.try(ctx, conn); err != nil {
					return done, err
				}
			}
			return done, a.printf("would %s %s\n", c.verb, s)
		case len(s.parts) == 0:
			return done, a.printf("no events match: nothing to do\n")
		case !yes:
			server := conn.Config()
			question := fmt.Sprintf("%s %s in database %q at %s?", c.verb, s, cmp.Or(server.Database, server.User), errtext.Server(&server.Config))
			if yes, err := a.ask(ctx, question); !yes {
				return done, errors.Join(err, a.printf("nothing was changed\n"))
			}
		}
		return c.do(ctx, conn, s)
	}
	return onDatabase(a, cmd, check, func(ctx context.Context, addr *address) error {
		return addr.withOutbox(ctx, 0, func(ctx context.Context, conn *pgx.Conn) error {
			done, err := change(ctx, conn)
			switch {
			case done.events == 0:
				return nothingChanged(ctx, addr.explain(explainPrivilege(err, conn.Config().User)))
			case err == nil && waiting.wait:
				return a.follow(ctx, conn, done.action, time.Duration(waiting.timeout))
			}
			return err
		})
	})
}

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
	err = errors.Join(err, checkFilter(s.filter))
	switch {
	case len(args) > 0 && (s.all || filters != admin.Filter{}):
		return errors.Join(err, usageErrorf("give either ids or filters, not both"))
	case len(args) == 0 && !s.all && s.filter == admin.Filter{} && !cmd.Flags().Changed("state"):
		return errors.Join(err, usageErrorf("which ones? give ids, filters such as --type, or --all: see `%s --help`", cmd.CommandPath()))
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

// without returns the ids that an error does not name.
func without(ids []int64, wrong *admin.StateError) []int64 {
	return slices.DeleteFunc(slices.Clone(ids), func(id int64) bool {
		_, other := wrong.Other[id]
		return other || slices.Contains(wrong.Missing, id)
	})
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
		return fmt.Sprintf("%s (%s)", counted(len(s.parts), "event"), strings.Join(in, ", "))
	}
	for state, n := range s.found {
		if n > 0 || len(s.states) == 1 {
			return counted(n, noun(state))
		}
	}
	return counted(0, "event")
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

// order says who wants the change, and how the events were chosen. The database keeps both.
func (s *selection) order() admin.Order { return admin.Order{By: operator(), About: s.about()} }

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

// operator returns who runs this program.
func operator() string {
	name, _ := os.Hostname()
	if u, err := user.Current(); err == nil {
		name = u.Username + "@" + name
	}
	return name
}

// left says how many of the events were left alone, because their state has changed.
func (s *selection) left(changed int, err error) string {
	left := len(s.parts) - changed
	if left == 0 || err != nil {
		return ""
	}
	return fmt.Sprintf("; left alone %d that somebody else has changed", left)
}

// nothingChanged adds to an error that nothing was changed.
func nothingChanged(ctx context.Context, err error) error {
	if err == nil || readerLeft(err) || ctx.Err() != nil || errors.Is(err, admin.ErrCommitUnknown) {
		return err
	}
	if wrong, ok := errors.AsType[*admin.StateError](err); ok {
		err = wrong // which says all
	}
	return fmt.Errorf("%w: nothing was changed", err)
}

// ask asks a person. Only y and yes mean yes.
func (a *app) ask(ctx context.Context, question string) (bool, error) {
	fmt.Fprintf(a.stderr, "%s [y/N] ", question)
	answer := make(chan string, 1)
	go func() { // ends with the process if nobody answers
		line, _ := bufio.NewReader(a.stdin).ReadString('\n')
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case line := <-answer:
		return line == "y" || line == "yes", nil
	case <-ctx.Done():
		fmt.Fprintln(a.stderr)
		return false, ctx.Err()
	}
}

// unknownSubscriber returns nil, unless a filter names a subscriber that the outbox does not know.
func unknownSubscriber(ctx context.Context, conn *pgx.Conn, f admin.Filter) (*admin.UnknownSubscriberError, error) {
	if f.Subscriber == "" {
		return nil, nil
	}
	all, err := queries(conn).KnownSubscribers(ctx, int64(pgnames.SubscriberLock))
	if err != nil {
		return nil, err
	}
	stranger := &admin.UnknownSubscriberError{Name: f.Subscriber}
	for _, s := range all {
		if s.Name == f.Subscriber {
			return nil, nil
		}
		if s.Name != "" {
			stranger.Known = append(stranger.Known, whoseName(s.Name))
		}
	}
	return stranger, nil
}
