package main

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox/admin"
)

// AddTypeAndAggregateFlags adds the filters by what an event is about.
func AddTypeAndAggregateFlags(app *App, cmd *cobra.Command, f *admin.Filter) {
	flags := cmd.Flags()
	AddTextFlag(cmd, &f.EventType, "type", "only events of this `TYPE`")
	flags.Func("aggregate", "only this aggregate, `TYPE/ID`, or all of a TYPE", func(s string) error {
		if err := f.SetAggregate(s); err != nil {
			return fmt.Errorf("%s %w", Quote(s), err)
		}
		return notEmpty(s)
	})
	MarkFlagOnly(flags, "aggregate", "type")
	Flag(app, cmd, "type", EventTypes)
	Flag(app, cmd, "aggregate", AggregateTypes)
}

// filterFlags adds all filters.
func filterFlags(app *App, cmd *cobra.Command, f *admin.Filter) {
	AddTypeAndAggregateFlags(app, cmd, f)
	flags := cmd.Flags()
	AddTextFlag(cmd, &f.ErrorContains, "error-contains", "only if the last error contains this `TEXT`, in any case")
	AddTextFlag(cmd, &f.Subscriber, "subscriber", "only events that the subscriber `NAME` has not received")
	flags.Var((*Duration)(&f.NewerThan), "newer-than", "only events newer than this: 2h, 30d")
	flags.Var((*Duration)(&f.OlderThan), "older-than", "only events older than this")
	MarkFlagOnly(flags, "subscriber", "error-contains", "older-than", "newer-than")
	Flag(app, cmd, "subscriber", Subscribers)
}

// AddTextFlag adds a flag that refuses an empty text: as a filter, it would match everything.
func AddTextFlag(cmd *cobra.Command, text *string, name, usage string) {
	cmd.Flags().Func(name, usage, func(s string) error {
		*text = s
		return notEmpty(s)
	})
}

func notEmpty(s string) error {
	if s == "" {
		return errors.New("it is empty")
	}
	return nil
}

func CheckFilter(f admin.Filter) error {
	if f.NewerThan > 0 && f.OlderThan >= f.NewerThan {
		return UsageErrorf("nothing is both older than %s and newer than %s", (*Duration)(&f.OlderThan), (*Duration)(&f.NewerThan))
	}
	if err := f.Validate(); err != nil {
		return UsageError(err)
	}
	return nil
}

// AddStateFlag adds --state with some of the states.
func AddStateFlag(cmd *cobra.Command, standard admin.State, usage string, states ...admin.State) *Choice {
	var words []string
	for _, s := range states {
		words = append(words, string(s))
	}
	state := AddChoice(cmd, "state", "", string(standard), usage, words...)
	MarkFlagOnly(cmd.Flags(), "state")
	return state
}
