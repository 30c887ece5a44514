package scheduled

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/cmd/outbox/internal/view"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/publish/validate"
)

// maxLimit caps --limit, to bound memory.
const maxLimit = 1_000_000

// NewCommand returns `outbox scheduled`.
func NewCommand(app *cli.App) *cobra.Command {
	return cli.ParentCommand(&cobra.Command{
		Use:   "scheduled",
		Short: "List and cancel scheduled events",
		Example: `  outbox scheduled list
  outbox scheduled cancel remind/17`,
	}, newListCommand(app), newCancelCommand(app))
}

func newListCommand(app *cli.App) *cobra.Command {
	filter := inspect.ScheduledFilter{Limit: 100}
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the scheduled events, the earliest first",
		Example: `  outbox scheduled list --overdue
  outbox scheduled list --key-prefix remind/ -o json`,
	}

	flags := cmd.Flags()
	flags.BoolVar(&filter.Overdue, "overdue", false, "only events that should have been published")
	flags.StringVar(&filter.KeyPrefix, "key-prefix", "", "only events whose key begins with `TEXT`")
	flags.Var((*flagtype.PositiveInt)(&filter.Limit), "limit", "how many events to list")
	cli.MarkFlagOnly(flags, "overdue", "limit", "key-prefix")

	check := func(*cobra.Command, []string) error {
		if filter.Limit < 1 || filter.Limit > maxLimit {
			return cli.UsageErrorf("--limit: %d is not between 1 and %d", filter.Limit, maxLimit)
		}
		if err := validate.Text(filter.KeyPrefix); err != nil {
			return cli.UsageErrorf("--key-prefix %v", err)
		}
		return nil
	}

	return view.Command(app, cmd, view.Options{
		Check: check,
		Wide:  true,
		Watch: true,
		Read: func(ctx context.Context, conn *pgx.Conn) (view.Report, error) {
			oneMore := filter
			oneMore.Limit++
			events, err := inspect.ListScheduled(ctx, conn, oneMore)
			return scheduledList{events[:min(len(events), filter.Limit)], len(events) > filter.Limit}, err
		},
	})
}

// scheduledList is the output of `outbox scheduled list`.
type scheduledList struct {
	Events []inspect.ScheduledEvent `json:"events"`
	More   bool                     `json:"more"`
}

func (l scheduledList) Text(display screen.Screen) string {
	if len(l.Events) == 0 && display.Width > 0 {
		return "no events\n"
	}
	t := screen.Table{Columns: []screen.Column{
		{Title: "KEY", MinWidth: 16, CutMiddle: true},
		{Title: "DUE"},
		{Title: "STATE"},
		{Title: "TYPE", MinWidth: 12, Shorten: screen.ShortType, Distinct: true, DropPriority: 1},
		{Title: "AGGREGATE", MinWidth: 12, DropPriority: 2},
		{Title: "ERROR", MinWidth: 12},
	}}

	for _, e := range l.Events {
		state := screen.Cell{Text: "waiting"}
		if e.Overdue {
			state = screen.Cell{Text: "overdue", Tone: screen.Bad}
		}
		t.Rows = append(t.Rows, []screen.Cell{
			{Text: e.Key},
			{Text: screen.RFC3339(&e.DueAt)},
			state,
			{Text: e.EventType},
			{Text: e.Aggregate()},
			{Text: e.LastError},
		})
	}
	return display.Table(t)
}

func (l scheduledList) Footnote() string {
	if l.More {
		return "there are more: raise --limit, or give --key-prefix"
	}
	return ""
}

func newCancelCommand(app *cli.App) *cobra.Command {
	var keys []string
	var yes bool
	check := func(cmd *cobra.Command, args []string) error {
		keys = args
		if len(keys) == 0 {
			return cli.UsageErrorf("give the KEY of an event: `outbox scheduled list` shows them")
		}
		for _, key := range keys {
			if err := validate.Type(key); err != nil {
				return cli.UsageErrorf("key %.40q %v", key, err)
			}
		}
		return app.CheckCanAsk(cmd)
	}

	cmd := &cobra.Command{
		Use:   "cancel KEY...",
		Short: "Delete scheduled events, so that they are never published",
		Long: `Delete scheduled events, so that they are never published. The command asks first, and
needs --yes without a terminal. If a key has no event, it cancels the others and fails.`,
		Example: "  outbox scheduled cancel remind/17",
		Args:    cobra.ArbitraryArgs,
	}
	cli.AddYesFlag(cmd, &yes)

	return database.OutboxCommand(app, cmd, check, func(ctx context.Context, conn *pgx.Conn) error {
		if !yes {
			confirmed, err := app.Confirm(ctx, "Cancel "+words.Clean(strings.Join(keys, ", "))+"? A cancelled event is never published.")
			if !confirmed {
				return err
			}
		}
		cancelled, err := actions.CancelScheduled(ctx, conn, keys...)
		if err != nil {
			return err
		}
		done := "cancelled " + words.Quantity(int64(len(cancelled)), "event")
		keys = slices.DeleteFunc(keys, func(key string) bool { return slices.Contains(cancelled, key) })
		if len(keys) > 0 {
			return fmt.Errorf("%s; unknown, or published already: %s", done, words.Clean(strings.Join(keys, ", ")))
		}
		return app.Printf("%s\n", done)
	})
}
