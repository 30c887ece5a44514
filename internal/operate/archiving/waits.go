package archiving

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/lib/typepattern"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Waits sums up the events that have outlived the retention, and still wait for a dropped type, a
// standby or a missing subscriber. No worker will deliver them until somebody acts.
type Waits struct {
	Events   int64
	commands []string
}

// Add adds the waiting events of a page.
func (w *Waits) Add(ctx context.Context, q *eventsdb.Queries, page eventsdb.ExpiredWaitsParams) error {
	rows, err := q.ExpiredWaits(ctx, page)
	if err != nil {
		return fmt.Errorf("find the old events that still wait: %w", err)
	}
	if len(rows) > 0 {
		w.Events += rows[0].Events
	}
	for _, row := range rows {
		if row.Awaited == nil {
			w.commands = append(w.commands, "outbox subscriber forget "+words.ShellArgument(row.Subscriber))
		}
		for _, awaited := range row.Awaited {
			if typepattern.New(awaited).Matches(row.EventType) {
				wait := status.Awaited{Subscriber: row.Subscriber, Types: []string{awaited}}
				w.commands = append(w.commands, wait.ForgetCommand(row.GroupName))
			}
		}
	}
	w.commands = slices.Compact(slices.Sorted(slices.Values(w.commands)))
	return nil
}

// Commands returns the commands that end these waits, and no others.
func (w *Waits) Commands() string { return strings.Join(w.commands, "; ") }
