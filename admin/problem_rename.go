package admin

import (
	"context"
	"slices"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/words"
)

// readSuccessors returns the pairs of subscribers that look like a rename that nobody has declared.
func readSuccessors(ctx context.Context, q *eventsdb.Queries) ([]eventsdb.SuccessorsRow, error) {
	access, err := q.SubscriptionsAccess(ctx)
	if err != nil || !access.Readable {
		return nil, err
	}
	return q.Successors(ctx)
}

// askAboutRename extends the problem of a missing subscriber, if another one has appeared in its
// place. The usual advice, to start the old program, would then repeat events.
func (o *Overview) askAboutRename(p Problem) Problem {
	i := slices.IndexFunc(o.successors, func(pair eventsdb.SuccessorsRow) bool { return pair.Name == p.Subscriber })
	if i < 0 {
		return p
	}
	successor := o.successors[i].NewName
	p.Text += " Was it renamed to " + successor + "? The old name would then repeat the events that the new one has handled."
	if len(p.Remedies) > 1 { // Otherwise its own program is standing by.
		command := "outbox subscriber rename " + words.ShellArgument(p.Subscriber, successor)
		p.Remedies[0] = thenCheck("Only if it was not renamed, start its program again")
		p.Remedies = slices.Insert(p.Remedies, 1, Remedy{"If it was renamed, stop the workers and merge the two", command})
	}
	return p
}
