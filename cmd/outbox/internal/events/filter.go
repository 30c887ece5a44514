package events

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/complete"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// AddTypeAndAggregateFlags adds the filters --type and --aggregate.
func AddTypeAndAggregateFlags(app *cli.App, cmd *cobra.Command, f *inspect.Filter) {
	flags := cmd.Flags()
	AddTextFlag(cmd, &f.EventType, "type", "only events of this `TYPE`")
	flags.Func("aggregate", "only this aggregate: `TYPE/ID`, UUID or a whole TYPE", func(s string) error {
		if err := f.SetAggregate(s); err != nil {
			return fmt.Errorf("%s %w", cli.Quote(s), err)
		}
		return notEmpty(s)
	})
	cli.MarkFlagOnly(flags, "aggregate")
	complete.Flag(app, cmd, "type", complete.EventTypes)
	complete.Flag(app, cmd, "aggregate", complete.AggregateTypes)
}

// AddFilterFlags adds all filters.
func AddFilterFlags(app *cli.App, cmd *cobra.Command, f *inspect.Filter) {
	AddTypeAndAggregateFlags(app, cmd, f)
	flags := cmd.Flags()
	AddTextFlag(cmd, &f.ErrorContains, "error-contains", "only if the last error contains this `TEXT`, ignoring case")
	AddTextFlag(cmd, &f.Subscriber, "subscriber", "only events that the subscriber `NAME` has not received")
	flags.Var((*flagtype.Duration)(&f.NewerThan), "newer-than", "only events that occurred in the last 2h, 30d, …")
	flags.Var((*flagtype.Duration)(&f.OlderThan), "older-than", "only events that occurred longer ago than this")
	cli.MarkFlagOnly(flags, "older-than", "newer-than")
	complete.Flag(app, cmd, "subscriber", complete.Subscribers)
}

// AddTextFlag adds a filter flag that rejects an empty value, which would match every event.
func AddTextFlag(cmd *cobra.Command, text *string, name, usage string) {
	cmd.Flags().Func(name, usage, func(s string) error {
		*text = s
		return notEmpty(s)
	})
	cli.MarkFlagOnly(cmd.Flags(), name)
}

func notEmpty(s string) error {
	if s == "" {
		return errors.New("it is empty")
	}
	return nil
}

// CheckFilter returns a usage error if the filter is invalid or contradicts itself.
func CheckFilter(f inspect.Filter) error {
	if f.NewerThan > 0 && f.OlderThan >= f.NewerThan {
		return cli.UsageErrorf("nothing is both older than %s and newer than %s",
			(*flagtype.Duration)(&f.OlderThan), (*flagtype.Duration)(&f.NewerThan))
	}
	if err := f.Validate(); err != nil {
		return cli.UsageError(err)
	}
	return nil
}

// AddStateFlag adds --state, which accepts one of states.
func AddStateFlag(cmd *cobra.Command, defaultValue states.State, usage string, states ...states.State) *flagtype.Choice {
	var words []string
	for _, s := range states {
		words = append(words, string(s))
	}
	state := flagtype.AddChoice(cmd, "state", "", string(defaultValue), usage, words...)
	cli.MarkFlagOnly(cmd.Flags(), "state")
	return state
}
