package status

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// workerTable returns the table of workers. A narrow terminal keeps the columns that identify the
// process.
func (s *statusReport) workerTable() screen.Table {
	t := screen.Table{Columns: []screen.Column{
		{Title: "WORKER HOST", MinWidth: 12, CutMiddle: true},
		{Title: "PID"},
		{Title: "VERSION", MinWidth: 9, CutMiddle: true},
		{Title: "SESSION", DropPriority: 2},
		{Title: "DELIVERS TO", MinWidth: 11, FoldAt: 60},
		{Title: "PARTITIONS", DropPriority: 1},
		{Title: "STATE"},
	}}

	for _, g := range s.Groups {
		for _, r := range g.Replicas() {
			sinks := strings.Join(r.Subscribers, ", ")
			if r.Group != "" {
				sinks = r.Group + ": " + sinks
			}
			t.Rows = append(t.Rows, []screen.Cell{
				{Text: cmp.Or(r.Host, r.Client, "unknown")},
				{Text: screen.NonZero(r.ProcessID)},
				{Text: r.Version},
				{Text: screen.NonZero(int(r.PID))},
				{Text: sinks},
				{Text: fmt.Sprintf("%d/%d", r.Partitions, pgnames.Partitions)},
				{Text: r.State, Tone: verdictTones[r.Verdict]},
			})
		}
	}
	return t
}
