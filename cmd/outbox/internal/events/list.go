package events

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/cmd/outbox/internal/view"
	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/search"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// newListCommand returns a command that lists the events in state. If state is empty, the command
// has a --state flag.
func newListCommand(app *cli.App, state states.State) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List dead letters",
		Example: `  outbox dead list
  outbox dead list --type InvoicePaid --error-contains timeout --newest
  outbox dead list --data customer.id=17
  outbox dead list -o json | jq -r '.events[].id'`,
	}

	chosen := &flagtype.Choice{Value: string(state)}
	if state == "" {
		cmd.Short = "List pending, failed or delivered events"
		cmd.Example = `  outbox events list                                       undelivered events
  outbox events list --state retrying --type InvoicePaid
  outbox events list --state published --newest --limit 10
  outbox events list --subscriber billing/analytics        undelivered to analytics
  outbox events list --data order_id=17                    also published events
  outbox events list --state dead -o json | jq -r '.events[].id'`
		chosen = AddStateFlag(cmd, states.Unpublished,
			"only events in this `STATE`: "+JoinStates(states.States)+"; a search defaults to all", states.States...)
	}

	cmd.Long = cmd.Short + `. The oldest event comes first. If an event's state differs between
subscribers, it has a line for each subscriber that has not received it. On a terminal, long values
are shortened, or move below their line. In a pipe, and with -o wide, each line is complete.

The command reads until its page is full, or the table ends. Ctrl-C prints what it has found, and
where to continue. --data and --correlation-id search the payloads, from the newest event back. For
the syntax of --data, see ` + manual.URL + "console.md#find-the-event"

	var filter inspect.Filter
	page := states.Page{Limit: 50}
	AddFilterFlags(app, cmd, &filter)
	var search search.Query
	addSearchFlags(cmd, &search)
	flags := cmd.Flags()
	flags.BoolVar(&page.Newest, "newest", false, "list the newest event first")
	flags.Var((*flagtype.PositiveInt)(&page.Limit), "limit", "the number of events per page")
	flags.Func("after", "start the page after the event with this `ID`", func(s string) error {
		id, err := flagtype.ParseEventID(s)
		page.After = &id
		return err
	})
	cli.MarkFlagOnly(flags, "limit", "newest", "after")

	return view.Command(app, cmd, view.Options{
		Wide:  true,
		Watch: true,
		Check: func(*cobra.Command, []string) error {
			filter.State = states.State(chosen.Value)
			if search.IsZero() {
				return CheckFilter(filter)
			}
			if state == "" && !flags.Changed("state") {
				filter.State = states.All
			}
			return errors.Join(CheckFilter(filter), checkSearch(cmd, search, page))
		},
		Read: func(ctx context.Context, conn *pgx.Conn) (view.Report, error) {
			p, err := readPage(ctx, app, conn, cmd, inspect.Scan{Filter: filter, Query: search, Page: page})
			if err != nil || len(p.Events) > 0 || page.After != nil || p.interrupted {
				return p, err
			}
			p.hint = typeHint(filter.EventType)
			// Searching other states costs queries, which a script or --watch would repeat.
			if search.IsZero() && filter.State != states.All && app.Screen().Width > 0 && !flags.Changed("watch") {
				p.hint, _ = NoMatchHint(ctx, conn, filter, filter.State)
			}
			return p, nil
		},
	})
}

// Page is one page of `outbox events list`.
type Page struct {
	Events []states.Event  `json:"events"`
	Next   *int64          `json:"next_after"` // the next page's --after, or nil
	Search *searchProgress `json:"search,omitempty"`

	state    states.State // the requested state
	filtered bool         // whether there is a filter besides the state
	hint     string       // why no event matches, or ""
	now      time.Time    // the database's time

	interrupted bool // whether Ctrl-C has ended the scan at Next
}

// readPage fills one page of a list or search. After Ctrl-C it returns the events that it has
// found.
func readPage(ctx context.Context, app *cli.App, conn *pgx.Conn, cmd *cobra.Command, scan inspect.Scan) (*Page, error) {
	searches := !scan.Query.IsZero()
	scan.Page.Newest = scan.Page.Newest || searches

	watching := cmd.Flags().Changed("watch")
	progress := app.Stderr
	if watching {
		progress = io.Discard
	}
	found, err := Fill(ctx, conn, scan, progress)
	interrupted := err != nil && errors.Is(ctx.Err(), context.Canceled) && found.Next != nil && !watching
	if err != nil && !interrupted {
		return nil, err
	}

	p := &Page{
		Events:      found.Events,
		Next:        found.Next,
		state:       scan.Filter.State,
		filtered:    scan.Filter != inspect.Filter{State: scan.Filter.State} || searches,
		now:         database.Began(ctx),
		interrupted: interrupted,
	}
	if searches {
		p.Search = &searchProgress{Searched: found.Searched, BackTo: found.Reached}
	}
	if searches && found.Next != nil {
		p.Search.NextCommand = nextSearchCommand(cmd, scan.Filter, scan.Query, *found.Next)
	}
	return p, nil
}

// ReadError says where to continue after Ctrl-C.
func (p *Page) ReadError() error {
	if !p.interrupted {
		return nil
	}
	return fmt.Errorf("interrupted; to continue: --after %d", *p.Next)
}

// Footnote has the hint for an empty page, and says how to get the next page.
func (p *Page) Footnote() string { return strings.TrimSpace(p.hint + "\n" + p.continuation()) }

func (p *Page) continuation() string {
	switch {
	case p.interrupted:
		return ""
	case p.Search != nil:
		return p.Search.note(p.Next)
	case p.Next == nil:
		return ""
	}
	return fmt.Sprintf("there are more: --after %d", *p.Next)
}

// Text returns a table with a row per event, or per subscriber that has not received the event.
func (p *Page) Text(display screen.Screen) string {
	switch {
	case len(p.Events) > 0 || display.Width == 0:
	case p.interrupted:
		return ""
	case p.filtered && p.state == states.Unpublished:
		return "no events match in the state unpublished; --state all includes delivered events\n"
	case p.filtered && p.state == states.All:
		return "no events match in any state\n"
	case p.filtered:
		return "no events match in the state " + string(p.state) + "\n"
	case p.state == states.Unpublished:
		return "no events: none is pending or has failed\n"
	default:
		return "no events\n"
	}

	table := screen.Table{Columns: []screen.Column{
		{Title: "ID"},
		{Title: "STATE"},
		{Title: "TYPE", MinWidth: 36, Shorten: screen.ShortType, Distinct: true},
		{Title: "SUBSCRIBER", MinWidth: 10, CutMiddle: true, Distinct: true, Below: true},
		{Title: "WHEN", DropPriority: 2},
		{Title: "NEXT", DropPriority: 1},
		{Title: "ATTEMPTS", AlignRight: true, DropPriority: 3},
		{Title: "AGGREGATE", DropPriority: 4},
		{Title: "ERROR", MinWidth: 27, Shorten: screen.ShortError, Below: true},
	}}

	when := screen.Ago
	next := screen.Until
	if display.Width == 0 {
		when = func(_ time.Time, t *time.Time) string { return screen.RFC3339(t) }
		next = when
	}

	for _, e := range p.Events {
		undelivered := e.LackedBy
		if len(undelivered) == 0 {
			undelivered = []states.Delivery{{
				State:       e.State,
				Attempts:    e.Attempts,
				NextRetryAt: e.NextRetryAt,
				LastError:   e.LastError,
				Behind:      e.BlockedBy,
				Withdrawal:  e.Withdrawal,
			}}
		}
		for _, l := range undelivered {
			if l.State != states.Retrying && l.Behind != 0 {
				l.LastError = fmt.Sprintf("waits for event %d", l.Behind)
				l.NextRetryAt = nil
			}
			if l.Withdrawal != nil && l.LastError == "" {
				l.LastError = words.ErrorOfPass
			}
			subscriber := ""
			if len(e.LackedBy) > 0 {
				subscriber = SubscriberLabel(l.Subscriber)
			}
			table.Rows = append(table.Rows, []screen.Cell{
				{Text: fmt.Sprint(e.ID)},
				{Text: stateName(l), Tone: toneOf(l)},
				{Text: e.EventType},
				{Text: subscriber, Whole: l.State == states.Retrying || l.State == states.Dead},
				{Text: when(p.now, &e.OccurredAt)},
				{Text: next(p.now, l.NextRetryAt)},
				{Text: screen.NonZero(l.Attempts)},
				{Text: aggregateLabel(display, e)},
				{Text: errtext.WithoutBrokerAddress(l.LastError)},
			})
		}
	}
	return display.Table(table)
}

// stateName returns the word for a delivery's state. It tells a withdrawal from a failure.
func stateName(l states.Delivery) string {
	if l.Withdrawal != nil {
		return string(states.InWithdrawal)
	}
	return string(l.Standing())
}

func toneOf(l states.Delivery) screen.Tone {
	if l.Withdrawal != nil {
		return screen.Plain
	}
	return StateTone(l.State)
}

// StateTone returns the colour of a state.
func StateTone(state states.State) screen.Tone {
	switch state {
	case states.Dead:
		return screen.Bad
	case states.Retrying, states.Held, states.Waiting:
		return screen.Warning
	case states.Published:
		return screen.Good
	}
	return screen.Plain
}

// aggregateLabel returns TYPE/KEY, or TYPE/ID if the aggregate has no key. On a terminal it
// truncates a long type or key, but never the id.
func aggregateLabel(display screen.Screen, e states.Event) string {
	name := words.Clean(e.AggregateType)
	key := words.Clean(e.AggregateKey)
	if display.Width > 0 {
		const (
			longestType = 24
			longestKey  = 48
		)
		name = screen.Cut(name, longestType, true)
		key = screen.Cut(key, longestKey, true)
	}
	return name + "/" + cmp.Or(key, e.AggregateID.String())
}

// SubscriberLabel returns a subscriber's name for display. name is empty for an event that has no
// subscriber.
func SubscriberLabel(name string) string {
	return cmp.Or(words.Clean(name), "(nobody)")
}
