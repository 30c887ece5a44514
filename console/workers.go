package console

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/outbox/outbox/admin"
)

// replicaRow is one worker process in the "replicas" template.
type replicaRow struct {
	admin.Replica
	Icon, Where, Process, Serves string
}

func replicasOf(g admin.Group) (rows []replicaRow) {
	for _, r := range g.Replicas() {
		row := replicaRow{
			Replica: r,
			Icon:    verdictIcons[r.Verdict],
			Where:   cmp.Or(r.Host, r.Client, "unknown host"),
			Process: "not reported",
			Serves:  strings.Join(r.Subscribers, ", "),
		}
		if r.ProcessID != 0 {
			row.Process = fmt.Sprintf("%s, pid %d", r.Program, r.ProcessID)
		}
		rows = append(rows, row)
	}
	return rows
}
