package status

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// workers is the table of workers. A narrow terminal keeps the columns that find the process.
func (s *statusReport) workers() screen.Table {
	t := screen.Table{Columns: []screen.Column{
		{Title: "WORKER HOST", Least: 12, Middle: true},
		{Title: "PID"},
		{Title: "VERSION", Least: 9, Middle: true},
		{Title: "SESSION", Spare: 2},
		{Title: "DELIVERS TO", Least: 11},
		{Title: "PARTITIONS", Spare: 1},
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
				{Text: pidText(r.ProcessID)},
				{Text: r.Version},
				{Text: pidText(int(r.PID))},
				{Text: sinks},
				{Text: fmt.Sprintf("%d/%d", r.Partitions, pgnames.Partitions)},
				{Text: r.State, Tone: verdictTones[r.Verdict]},
			})
		}
	}
	return t
}

// pidText leaves out a pid that is not known.
func pidText(pid int) string {
	if pid == 0 {
		return ""
	}
	return strconv.Itoa(pid)
}
