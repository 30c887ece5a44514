package status

import (
	"context"
	"encoding/json"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/cmd/outbox/internal/view"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/status"
)

// NewGroupListCommand returns `outbox group list`.
func NewGroupListCommand(app *cli.App) *cobra.Command {
	return view.Command(app, &cobra.Command{
		Use:   "list",
		Short: "List the groups with their workers and lag",
		Long: `List the groups. LAG counts the events that a group has not received, and OLDEST is
the age of the oldest. HOLDS BACK says what waits for the group. A count with a + is a lower bound.`,
		Example: `  outbox group list
  outbox group list -o json | jq -r '.groups[].name'`,
	}, view.Options{
		Wide:         true,
		Watch:        true,
		ReportsLocks: true,
		Read: func(ctx context.Context, conn *pgx.Conn) (view.Report, error) {
			o, err := status.Look(ctx, conn)
			return groupList{o}, err
		},
	})
}

// groupList is the output of `outbox group list`.
type groupList struct{ *status.Overview }

func (l groupList) Text(display screen.Screen) string {
	if len(l.Groups) == 0 && display.Width > 0 {
		return "no groups: no worker has run yet\n"
	}
	return display.Table(groupTable(l.Overview))
}

func (l groupList) Footnote() string {
	if l.Standby {
		return "this server is a standby, and does not see the workers: ask the primary"
	}
	return ""
}

// MarshalJSON returns only the groups.
func (l groupList) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[string][]GroupJSON{"groups": groupsJSON(l.Overview)})
}

func groupTable(o *status.Overview) screen.Table {
	t := screen.Table{Columns: []screen.Column{
		{Title: "GROUP", MinWidth: 24, CutMiddle: true, Distinct: true},
		{Title: "STATE"},
		{Title: "WORKERS", AlignRight: true},
		{Title: "LAG", AlignRight: true},
		{Title: "OLDEST", AlignRight: true, DropPriority: 1},
		{Title: "DEAD", AlignRight: true},
		{Title: "HOLDS BACK", MinWidth: 12, DropPriority: 2},
	}}

	for _, g := range o.Groups {
		state, verdict := g.State()
		t.Rows = append(t.Rows, []screen.Cell{
			{Text: g.Label()},
			{Text: state, Tone: verdictTones[verdict]},
			{Text: words.Count(int64(len(g.Owners)))},
			{Text: g.Lacks.String()},
			{Text: screen.Age(o.At, g.OldestAt)},
			countCell(g.Dead, screen.Bad),
			{Text: strings.Join(g.HoldsBack(), ", ")},
		})
	}
	return t
}

// GroupJSON is a group in the JSON output.
type GroupJSON struct {
	Name         string     `json:"name"`
	State        string     `json:"state"`
	Workers      int        `json:"workers"`
	Standbys     int64      `json:"standbys"`
	Partitions   int        `json:"partitions"`
	Subscribers  []string   `json:"subscribers"`
	Lacks        int64      `json:"lacks"`
	LacksAtLeast bool       `json:"lacks_at_least"`
	OldestAt     *time.Time `json:"oldest_at"`
	Dead         int64      `json:"dead"`
	DeadAtLeast  bool       `json:"dead_at_least"`
	Stamps       bool       `json:"sets_published_at"`
	HoldsBack    []string   `json:"holds_back"`
}

func groupsJSON(o *status.Overview) []GroupJSON {
	all := []GroupJSON{}
	for _, g := range o.Groups {
		j := GroupJSON{
			Name:         g.Name,
			Workers:      len(g.Owners),
			Standbys:     g.Standbys,
			Partitions:   g.Partitions(),
			Subscribers:  []string{},
			Lacks:        g.Lacks.N,
			LacksAtLeast: g.Lacks.AtLeast,
			OldestAt:     g.OldestAt,
			Dead:         g.Dead.N,
			DeadAtLeast:  g.Dead.AtLeast,
			Stamps:       g.Stamps,
			HoldsBack:    g.HoldsBack(),
		}
		j.State, _ = g.State()
		for _, s := range g.Subscribers {
			j.Subscribers = append(j.Subscribers, s.Name)
		}
		all = append(all, j)
	}
	return all
}
