package admin

import (
	"cmp"
	"context"
	"slices"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/worker/periods"
)

// readSuccessors returns the pairs of subscribers that look like a rename that nobody has declared.
func readSuccessors(ctx context.Context, q *eventsdb.Queries) ([]eventsdb.SuccessorsRow, error) {
	access, err := q.SubscriptionsAccess(ctx)
	if err != nil || !access.Readable {
		return nil, err
	}
	pairs, err := q.Successors(ctx)
	return slices.DeleteFunc(pairs, func(pair eventsdb.SuccessorsRow) bool {
		return len(periods.Intersect(pair.Types, pair.NewTypes)) == 0
	}), err
}

// askAboutRename extends the problem of a missing subscriber or a stopped group, if another one has
// appeared in its place. The usual advice, to start the old program, would then repeat events.
func (o *Overview) askAboutRename(p Problem) Problem {
	for _, pair := range o.successors {
		var successor, command string
		switch sameGroup := pair.GroupName == pair.NewGroup; {
		case p.Kind == ProblemMissing && sameGroup && pair.Name == p.Subscriber:
			successor = pair.NewName
			command = "outbox subscriber rename " + words.Shell(pair.Name) + " " + words.Shell(pair.NewName)
		case p.Kind == ProblemDown && !sameGroup && pair.GroupName == p.Group && o.isRunning(pair.NewGroup):
			successor = describeGroup(pair.NewGroup)
			command = "outbox group rename " + cmp.Or(pair.GroupName, "''") + " " + cmp.Or(pair.NewGroup, "''")
		default:
			continue
		}
		p.Text += " Was it renamed to " + successor + "? The old name would then repeat the events that the new one has handled."
		if len(p.Remedies) > 1 { // Otherwise its own program is standing by.
			p.Remedies[0] = thenCheck("Only if it was not renamed, start its program again")
			p.Remedies = slices.Insert(p.Remedies, 1, Remedy{"If it was renamed, stop the workers and merge the two", command})
		}
		break
	}
	return p
}

func (o *Overview) isRunning(group string) bool {
	return slices.ContainsFunc(o.Groups, func(g Group) bool { return g.Name == group && len(g.Owners) > 0 })
}
