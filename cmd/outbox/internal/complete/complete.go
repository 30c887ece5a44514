package complete

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	// completionPatience is how long somebody waits for a shell to complete a word.
	completionPatience = time.Second
	// mostIDs is how many events of a state a shell offers.
	mostIDs = 200
)

// Lookup finds words in the database for a shell to complete.
type Lookup func(ctx context.Context, tx pgx.Tx) ([]cobra.Completion, error)

// complete returns a function that completes a word from the database. If that is slow, or does not
// answer, there are no words and no error: an error would be written into the command line.
func Arguments(app *cli.App, find Lookup) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, begun string) (found []cobra.Completion, _ cobra.ShellCompDirective) {
		const directive = cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveKeepOrder
		_ = app.ReadEnvironment(cmd) // cobra does not, while it completes
		target, err := database.Resolve(app, cmd, &database.Flags{URL: cmd.Flag("database-url").Value.String()})
		if err != nil {
			return nil, directive
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), completionPatience)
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
			return !strings.HasPrefix(word, begun) || word != words.Clean(word) || slices.Contains(args, word)
		}), directive
	}
}

// FirstArgument completes only the first argument. A second one is a new name.
func FirstArgument(app *cli.App, find Lookup) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return Arguments(app, find)(cmd, args, begun)
	}
}

// Flag has a shell complete the value of a flag.
func Flag(app *cli.App, cmd *cobra.Command, name string, find Lookup) {
	if err := cmd.RegisterFlagCompletionFunc(name, Arguments(app, find)); err != nil {
		panic(err) // there is no such flag, or it was registered twice
	}
}

// EventIDs finds the newest events in some states, with what they are.
func EventIDs(states ...admin.State) Lookup {
	return func(ctx context.Context, tx pgx.Tx) (found []cobra.Completion, err error) {
		now, err := eventsdb.New(tx).ServerTime(ctx)
		for _, state := range states {
			if err != nil {
				return nil, err
			}
			var list admin.Listing
			list, err = admin.List(ctx, tx, admin.Filter{State: state}, admin.Page{Limit: mostIDs, Newest: true})
			for _, e := range list.Events {
				what := fmt.Sprintf("%s, %s, %s", words.Clean(e.EventType), e.State, screen.Ago(now.Time, &e.OccurredAt))
				found = append(found, cobra.CompletionWithDesc(fmt.Sprint(e.ID), what))
			}
		}
		return found, err
	}
}

func EventTypes(ctx context.Context, tx pgx.Tx) (found []cobra.Completion, err error) {
	types, err := eventsdb.New(tx).EventTypes(ctx)
	for _, t := range types {
		found = append(found, t.EventType)
	}
	return found, err
}

func AggregateTypes(ctx context.Context, tx pgx.Tx) (found []cobra.Completion, err error) {
	types, err := eventsdb.New(tx).EventTypes(ctx)
	for _, t := range types {
		found = append(found, t.AggregateTypes...)
	}
	slices.Sort(found)
	return slices.Compact(found), err
}

func Subscribers(ctx context.Context, tx pgx.Tx) (found []cobra.Completion, err error) {
	all, err := eventsdb.New(tx).Subscribers(ctx)
	for _, s := range all {
		what := ""
		if s.PausedAt.Valid {
			what = "paused since " + screen.DateTime(&s.PausedAt.Time)
		}
		found = append(found, cobra.CompletionWithDesc(s.Name, what))
	}
	return found, err
}

func Groups(ctx context.Context, tx pgx.Tx) (found []cobra.Completion, err error) {
	all, err := eventsdb.New(tx).GroupsToChange(ctx)
	for _, g := range all {
		if g.Name != "" {
			found = append(found, g.Name)
		}
	}
	return found, err
}
