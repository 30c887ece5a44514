package partitionlock

import (
	"context"
	"fmt"
	"slices"

	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/schema"
)

// groupNumber returns the number in the keys of a group's locks, and registers the group if it is
// new. The unnamed group has number 0. It fails during a restore, so that the worker takes no lock.
func groupNumber(ctx context.Context, q *eventsdb.Queries, group string) (int16, error) {
	if err := schema.CheckRestored(ctx, q); err != nil || group == "" {
		return 0, err
	}
	// AddGroup does nothing if another worker has just taken the name or the number, so repeat
	// until the group appears.
	for {
		list, err := q.RosterGroups(ctx, group)
		if i := slices.IndexFunc(list, func(g eventsdb.RosterGroupsRow) bool { return g.Name == group }); i >= 0 {
			return list[i].Number, nil
		}
		if err == nil {
			err = q.AddGroup(ctx, group)
		}
		if err != nil {
			return 0, fmt.Errorf("register group %s: %w", group, err)
		}
	}
}
