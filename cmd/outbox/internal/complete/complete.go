package complete

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	// timeout limits how long the user waits for a completion.
	timeout = time.Second
	// maxIDs limits the number of event ids offered per state.
	maxIDs = 200
)

// Lookup reads completion candidates from the database.
type Lookup func(ctx context.Context, tx pgx.Tx) ([]cobra.Completion, error)

// Arguments completes every positional argument from the database. After an error or a timeout it
// offers nothing, because a message would garble the user's command line.
func Arguments(app *cli.App, find Lookup) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) (found []cobra.Completion, _ cobra.ShellCompDirective) {
		const directive = cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveKeepOrder
		_ = app.ReadEnvironment(cmd) // Cobra runs no hooks of the command being completed.
		target, err := database.Resolve(app, cmd, &database.Flags{URL: cmd.Flag("database-url").Value.String()})
		if err != nil {
			return nil, directive
		}

		ctx, cancel := context.WithTimeout(cmd.Context(), timeout)
		defer cancel()
		conn, err := target.Connect(ctx)
		if err != nil {
			return nil, directive
		}
		defer database.Close(ctx, conn)

		err = pgsession.Within(ctx, conn, pgsession.Reading, func(tx pgx.Tx) (err error) {
			found, err = find(ctx, tx)
			return err
		})
		if err != nil {
			return nil, directive
		}

		return slices.DeleteFunc(found, func(w cobra.Completion) bool {
			word, _, _ := strings.Cut(w, "\t")
			return !strings.HasPrefix(word, prefix) || word != words.Clean(word) || slices.Contains(args, word)
		}), directive
	}
}

// FirstArgument is like [Arguments], but completes only the first argument.
func FirstArgument(app *cli.App, find Lookup) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return Arguments(app, find)(cmd, args, prefix)
	}
}

// Flag completes the value of the named flag from the database.
func Flag(app *cli.App, cmd *cobra.Command, name string, find Lookup) {
	if err := cmd.RegisterFlagCompletionFunc(name, Arguments(app, find)); err != nil {
		panic(err) // The flag does not exist, or was registered twice.
	}
}

// EventIDs offers the newest events in the given states, each with a description.
func EventIDs(wanted ...states.State) Lookup {
	return func(ctx context.Context, tx pgx.Tx) (found []cobra.Completion, err error) {
		now, err := eventsdb.New(tx).ServerTime(ctx)
		for _, state := range wanted {
			if err != nil {
				return nil, err
			}
			var list inspect.Listing
			list, err = inspect.List(ctx, tx, inspect.Filter{State: state}, states.Page{Limit: maxIDs, Newest: true})
			for _, e := range list.Events {
				description := fmt.Sprintf("%s, %s, %s",
					words.Clean(e.EventType), e.State, screen.Ago(now.Time, &e.OccurredAt))
				found = append(found, cobra.CompletionWithDesc(fmt.Sprint(e.ID), description))
			}
		}
		return found, err
	}
}

// EventTypes is a [Lookup] of known event types.
func EventTypes(ctx context.Context, tx pgx.Tx) (found []cobra.Completion, err error) {
	types, err := eventsdb.New(tx).EventTypes(ctx)
	for _, t := range types {
		found = append(found, t.EventType)
	}
	return found, err
}

// AggregateTypes is a [Lookup] of known aggregate types.
func AggregateTypes(ctx context.Context, tx pgx.Tx) (found []cobra.Completion, err error) {
	types, err := eventsdb.New(tx).EventTypes(ctx)
	for _, t := range types {
		found = append(found, t.AggregateTypes...)
	}
	slices.Sort(found)
	return slices.Compact(found), err
}

// Subscribers is a [Lookup] of subscriber names.
func Subscribers(ctx context.Context, tx pgx.Tx) (found []cobra.Completion, err error) {
	all, err := eventsdb.New(tx).Subscribers(ctx)
	for _, s := range all {
		description := ""
		if s.PausedAt.Valid {
			description = "paused since " + screen.DateTime(&s.PausedAt.Time)
		}
		found = append(found, cobra.CompletionWithDesc(s.Name, description))
	}
	return found, err
}

// Groups is a [Lookup] of group names.
func Groups(ctx context.Context, tx pgx.Tx) (found []cobra.Completion, err error) {
	all, err := eventsdb.New(tx).GroupsToChange(ctx)
	for _, g := range all {
		if g.Name != "" {
			found = append(found, g.Name)
		}
	}
	return found, err
}
