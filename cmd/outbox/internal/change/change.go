package change

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/complete"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/events"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// change is an action on selected events, such as retry or discard.
type change struct {
	verb string
	// explain returns the lines that precede the confirmation's question. It may be nil.
	explain func(s *selection) string
	// leftOut returns the lines about matching events that the action does not change, even if it
	// changes none. It may be nil.
	leftOut func(ctx context.Context, conn *pgx.Conn, s *selection) (string, error)
	// dryRun runs additional checks for --dry-run. It may be nil.
	dryRun func(ctx context.Context, conn *pgx.Conn) error
	// apply performs the action. It can fail partway: the result then counts the changes that were
	// already committed.
	apply func(ctx context.Context, app *cli.App, conn *pgx.Conn, s *selection) (changeResult, error)
}

// changeResult is the committed part of a change.
type changeResult struct {
	events int
	action uuid.UUID // the action that --wait follows
}

// changeCommand makes cmd find the selected events, ask for confirmation, and apply c to exactly
// those events. It adds the filter flags, --yes and --dry-run.
func changeCommand(app *cli.App, cmd *cobra.Command, s *selection, c change) *cobra.Command {
	var yes bool
	var waiting waitFlags
	flags := cmd.Flags()
	events.AddFilterFlags(app, cmd, &s.filter)
	flags.BoolVar(&s.all, "all", false, "select all eligible events, instead of ids or filters")
	cli.AddYesFlag(cmd, &yes)
	flags.BoolVar(&s.dryRun, "dry-run", false, "only count the selected events")
	cli.MarkFlagOnly(flags, "all", "dry-run")
	if s.sends || slices.Contains(s.states, states.Dead) {
		s.addActionFlag(cmd)
	}
	if s.sends {
		waiting.add(cmd)
	}

	cmd.Args = cobra.ArbitraryArgs
	cmd.ValidArgsFunction = complete.Arguments(app, complete.EventIDs(s.states...))
	check := func(cmd *cobra.Command, args []string) error {
		return errors.Join(s.check(cmd, args), app.CheckCanAsk(cmd))
	}

	confirmAndApply := func(ctx context.Context, conn *pgx.Conn) (done changeResult, err error) {
		if err := checkSubscriber(ctx, conn, s.filter.Subscriber); err != nil {
			return done, err
		}
		if err := s.find(ctx, conn); err != nil {
			return done, err
		}

		details := c.details(ctx, conn, s)
		// Scripts may parse the one line that the other actions print.
		if len(s.parts) > 0 && !s.withdraws && (yes || s.dryRun) && !screen.IsTerminal(app.Stdout) {
			details = ""
		}
		// With --yes, the notes follow the action, so that they neither delay nor predate it.
		if yes && !s.dryRun && len(s.parts) > 0 {
			defer func() {
				if err == nil {
					var notes string
					notes, err = c.notes(ctx, app, conn, s)
					err = errors.Join(err, app.Printf("%s", notes))
				}
			}()
		} else {
			notes, err := c.notes(ctx, app, conn, s)
			if err != nil {
				return done, err
			}
			details += notes
		}

		switch {
		case s.dryRun:
			if c.dryRun != nil {
				if err := c.dryRun(ctx, conn); err != nil {
					return done, err
				}
			}
			return done, app.Printf("would %s %s\n%s", c.verb, s, details)
		case len(s.parts) == 0:
			return done, app.Printf("no events match: nothing to do in the state %s\n%s", events.JoinStates(s.states), details)
		case yes && details != "":
			if err := app.Printf("%s", details); err != nil {
				return done, err
			}
		case !yes:
			server := conn.Config()
			question := fmt.Sprintf("%s %s in database %q at %s?",
				c.verb, s, cmp.Or(server.Database, server.User), errtext.Server(&server.Config))
			if confirmed, err := app.Confirm(ctx, details+question); !confirmed {
				return done, err
			}
		}
		return c.apply(ctx, app, conn, s)
	}

	return database.Command(app, cmd, check, func(ctx context.Context, target *database.Target) error {
		return target.WithOutbox(ctx, 0, func(ctx context.Context, conn *pgx.Conn) error {
			done, err := confirmAndApply(ctx, conn)
			switch {
			case done.events == 0:
				return cli.NothingChanged(ctx, target.Explain(database.ExplainPrivilege(err, conn.Config().User)))
			case err == nil && waiting.wait:
				return waitForOutcome(ctx, app, conn, done.action, time.Duration(waiting.timeout))
			}
			return err
		})
	})
}

// notes returns the lines about the matching events that c leaves out. A pass without --state
// writes them to standard error instead, because scripts may parse its output.
func (c change) notes(ctx context.Context, app *cli.App, conn *pgx.Conn, s *selection) (string, error) {
	if c.leftOut == nil {
		return skippedLines(s.skipped, s.filter, c.verb), nil
	}
	notes, err := c.leftOut(ctx, conn, s)
	if s.withdraws {
		return notes, err
	}
	if err != nil {
		app.Warn("cannot tell whether other matching events will still be sent", err)
	}
	for line := range strings.Lines(notes) {
		app.Warn(strings.TrimSpace(line), nil)
	}
	return "", nil
}

// details returns the lines that describe the effect of c on s, or that explain why s is empty.
func (c change) details(ctx context.Context, conn *pgx.Conn, s *selection) string {
	switch {
	case len(s.parts) == 0 && len(s.skipped) > 0:
		return ""
	case len(s.parts) == 0:
		return s.noMatchHints(ctx, conn)
	case c.explain == nil:
		return ""
	}
	return c.explain(s)
}

// countBySubscriber returns a line with the number of events for each subscriber in parts. unnamed
// is the label of the parts that name no subscriber.
func countBySubscriber(parts []states.Part, unnamed string) (lines string) {
	counts := make(map[string]int)
	for _, part := range parts {
		counts[part.Subscriber]++
	}
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		lines += fmt.Sprintf("  %s: %s\n", cmp.Or(words.Clean(name), unnamed), screen.Count(counts[name], "event"))
	}
	return lines
}

// checkSubscriber returns an [*inspect.UnknownSubscriberError] if name is not empty, and no
// subscriber has it.
func checkSubscriber(ctx context.Context, conn *pgx.Conn, name string) error {
	if name == "" {
		return nil
	}
	all, err := database.Queries(conn).KnownSubscribers(ctx, int64(pgnames.SubscriberLock))
	if err != nil {
		return err
	}
	unknown := &inspect.UnknownSubscriberError{Name: name}
	for _, s := range all {
		if s.Name == name {
			return nil
		}
		if s.Name != "" {
			unknown.Known = append(unknown.Known, events.SubscriberLabel(s.Name))
		}
	}
	return unknown
}
