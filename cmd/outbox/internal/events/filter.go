package events

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/complete"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
)

// AddTypeAndAggregateFlags adds the filters by what an event is about.
func AddTypeAndAggregateFlags(app *cli.App, cmd *cobra.Command, f *admin.Filter) {
	flags := cmd.Flags()
	AddTextFlag(cmd, &f.EventType, "type", "only events of this `TYPE`")
	flags.Func("aggregate", "only this aggregate, `TYPE/ID`, or all of a TYPE", func(s string) error {
		if err := f.SetAggregate(s); err != nil {
			return fmt.Errorf("%s %w", cli.Quote(s), err)
		}
		return notEmpty(s)
	})
	cli.MarkFlagOnly(flags, "aggregate", "type")
	complete.Flag(app, cmd, "type", complete.EventTypes)
	complete.Flag(app, cmd, "aggregate", complete.AggregateTypes)
}

// filterFlags adds all filters.
func filterFlags(app *cli.App, cmd *cobra.Command, f *admin.Filter) {
	AddTypeAndAggregateFlags(app, cmd, f)
	flags := cmd.Flags()
	AddTextFlag(cmd, &f.ErrorContains, "error-contains", "only if the last error contains this `TEXT`, in any case")
	AddTextFlag(cmd, &f.Subscriber, "subscriber", "only events that the subscriber `NAME` has not received")
	flags.Var((*flagtype.Duration)(&f.NewerThan), "newer-than", "only events newer than this: 2h, 30d")
	flags.Var((*flagtype.Duration)(&f.OlderThan), "older-than", "only events older than this")
	cli.MarkFlagOnly(flags, "subscriber", "error-contains", "older-than", "newer-than")
	complete.Flag(app, cmd, "subscriber", complete.Subscribers)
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
		return cli.UsageErrorf("nothing is both older than %s and newer than %s", (*flagtype.Duration)(&f.OlderThan), (*flagtype.Duration)(&f.NewerThan))
	}
	if err := f.Validate(); err != nil {
		return cli.UsageError(err)
	}
	return nil
}

// AddStateFlag adds --state with some of the states.
func AddStateFlag(cmd *cobra.Command, standard admin.State, usage string, states ...admin.State) *flagtype.Choice {
	var words []string
	for _, s := range states {
		words = append(words, string(s))
	}
	state := flagtype.AddChoice(cmd, "state", "", string(standard), usage, words...)
	cli.MarkFlagOnly(cmd.Flags(), "state")
	return state
}
