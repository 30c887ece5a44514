package status

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/cmd/outbox/internal/view"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/batch"
)

// NewSubscriberListCommand returns `outbox subscriber list`.
func NewSubscriberListCommand(app *cli.App) *cobra.Command {
	return view.Command(app, &cobra.Command{
		Use:   "list",
		Short: "List the subscribers with their types and lag",
		Long: `List the subscribers. LAG counts the events that a subscriber has not received. WAITS
FOR lists the types whose events wait for a version of the service that subscribes to them. A count
with a + is a lower bound.

LAG excludes dead letters, the types under WAITS FOR, and events from before the subscriber's first
start. In JSON, LAG is lacks, and WAITS FOR is awaited_types. The state "awaited" means that only a
standby has had the subscriber. Other commands accept its name once that version takes over.
The JSON fields lacks_at_least and dead_at_least are true for a lower bound.

A long list of types is shortened, also in a pipe. -o wide and -o json have all types.`,
		Example: `  outbox subscriber list
  outbox subscriber list -o json | jq -r '.subscribers[].name'`,
	}, view.Options{Wide: true, Watch: true, ReportsLocks: true, Read: readSubscribers})
}

// subscriberList is the output of `outbox subscriber list`.
type subscriberList struct {
	Subscribers []subscriberRow `json:"subscribers"`
	footnote    string
}

type subscriberRow struct {
	Name         string   `json:"name"`
	Group        string   `json:"group"`
	State        string   `json:"state"`
	Types        []string `json:"types"`
	AwaitedTypes []string `json:"awaited_types"`
	Lacks        int64    `json:"lacks"`
	LacksAtLeast bool     `json:"lacks_at_least"`
	Dead         int64    `json:"dead"`
	DeadAtLeast  bool     `json:"dead_at_least"`
	verdict      status.Verdict
	hasProblem   bool
}

func readSubscribers(ctx context.Context, conn *pgx.Conn) (view.Report, error) {
	o, err := status.Look(ctx, conn)
	if err != nil {
		return nil, err
	}
	types := make(map[string][]string)
	err = batch.Each(ctx, o.Subscribers, func(ctx context.Context, s status.SubscriberStatus) (err error) {
		types[s.Name], err = inspect.SubscribedTypes(ctx, conn, s.Name)
		return err
	})
	if err != nil {
		return nil, err
	}
	rows := []subscriberRow{}
	for _, s := range o.Subscribers {
		state, verdict := s.State(o.At)
		rows = append(rows, subscriberRow{
			Name:         s.Name,
			Group:        s.Group,
			State:        state,
			Types:        append([]string{}, types[s.Name]...),
			AwaitedTypes: []string{},
			Lacks:        s.Lacks.N,
			LacksAtLeast: s.Lacks.AtLeast,
			Dead:         s.Dead,
			DeadAtLeast:  s.DeadNumber().AtLeast,
			verdict:      verdict,
			hasProblem:   hasOwnProblem(o, &s),
		})
	}

	for _, g := range o.Groups {
		for _, awaited := range g.Awaited {
			i := slices.IndexFunc(rows, func(r subscriberRow) bool { return r.Name == awaited.Subscriber })
			if i < 0 { // Only a standby has this subscriber.
				i = len(rows)
				rows = append(rows, subscriberRow{Name: awaited.Subscriber, Group: g.Name, State: "awaited", Types: []string{}})
			}
			rows[i].AwaitedTypes = append(rows[i].AwaitedTypes, awaited.Types...)
		}
	}
	slices.SortFunc(rows, func(a, b subscriberRow) int { return strings.Compare(a.Name, b.Name) })
	return subscriberList{Subscribers: rows, footnote: groupList{o}.Footnote()}, nil
}

func (l subscriberList) Footnote() string { return l.footnote }

func (l subscriberList) Text(display screen.Screen) string {
	if len(l.Subscribers) == 0 && display.Width > 0 {
		return "no subscribers: no worker has run yet\n"
	}
	t := screen.Table{Columns: []screen.Column{
		{Title: "SUBSCRIBER", MinWidth: 40, CutMiddle: true, Distinct: true},
		{Title: "STATE", MinWidth: 15},
		{Title: "LAG", AlignRight: true},
		{Title: "DEAD", AlignRight: true},
		{Title: "TYPES", MinWidth: 10, Shorten: screen.ShortTypes, FoldAt: 120},
		{Title: "WAITS FOR", MinWidth: 10, Shorten: screen.ShortTypes, FoldAt: 120},
	}}
	for _, s := range l.Subscribers {
		t.Rows = append(t.Rows, []screen.Cell{
			{Text: s.Name, Whole: s.hasProblem},
			{Text: s.State, Tone: verdictTones[s.verdict]},
			{Text: states.Number{N: s.Lacks, AtLeast: s.LacksAtLeast}.String()},
			countCell(states.Number{N: s.Dead, AtLeast: s.DeadAtLeast}, screen.Bad),
			{Text: strings.Join(s.Types, ", ")},
			{Text: strings.Join(s.AwaitedTypes, ", ")},
		})
	}
	return display.Table(t)
}
