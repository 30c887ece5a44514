package admin

import (
	"context"
	"errors"
	"slices"
	"strconv"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/words"
)

// OwnPoller is the subscriber that stands for the poller of an adopted table. While it is
// registered, no named group sets published_at. [Forget] retires it, and so does the start of a
// worker without a group.
const OwnPoller = groups.OwnPoller

// errOwnPoller refuses a rename, after which named groups would wait for the poller for ever.
var errOwnPoller = errors.New(OwnPoller + " stands for your own poller: stop that, and retire it with `outbox subscriber forget " + OwnPoller + "`")

// afterUnnamedForgotten leaves the events of subscribers that the unnamed group has lost to the
// named groups. It does nothing while the unnamed group has other subscribers.
func afterUnnamedForgotten(ctx context.Context, q *eventsdb.Queries, wasPoller bool) error {
	if wasPoller {
		return q.KeepPollersEvents(ctx)
	}
	return q.ForgetRowFailures(ctx)
}

// handOverFailures retries events whose failure is in their own row, for the named groups. Those do
// not read that row, so each subscriber that has passed an adopted dead letter gets an owed row.
// handOverFailures returns the events that the unnamed group will try, the parts that named groups
// will try, and how many events nobody subscribes to.
func handOverFailures(ctx context.Context, q *eventsdb.Queries, failed []int64) (forUnnamed []int64, forNamed []Part, unclaimed int, err error) {
	released, err := q.ReleaseWithheld(ctx, failed)
	if err != nil {
		return nil, nil, 0, err
	}
	onlyNamed, err := q.OnlyNamedGroups(ctx)
	if err != nil || !onlyNamed {
		return failed, nil, 0, err
	}
	for _, r := range released {
		forNamed = append(forNamed, Part{r.ID, r.Name})
	}
	n, err := q.EndRowFailures(ctx, failed)
	return nil, forNamed, int(n), err
}

// ownPollerProblems says that the service's own poller leaves events unpublished.
func (o *Overview) ownPollerProblems(s *SubscriberStatus, f *statusFacts) []Problem {
	overdue := f.subscribers[s.Name].longestDue
	if overdue.age(o.At) <= slowAfter {
		return nil
	}
	text := "Event " + strconv.FormatInt(overdue.id, 10) + " has waited " + words.Duration(overdue.age(o.At)) +
		" for your own poller. While that is registered, no named group sets published_at, and the archive cannot delete new events."
	return []Problem{f.subscriberProblem(s, ProblemSlow, "is behind", text,
		thenCheck("If the poller should run, start it"),
		Remedy{"If it has stopped for good, and the group that replaces it has started", "outbox subscriber forget " + OwnPoller})}
}

// hasOwnPoller reports whether the poller of an adopted table is registered.
func (o *Overview) hasOwnPoller() bool {
	return slices.ContainsFunc(o.Groups, func(g Group) bool { return g.OwnPoller })
}

// reportOwnPollerOnly judges an adopted table on which no worker has run yet.
func (o *Overview) reportOwnPollerOnly() {
	o.Verdict = Well
	if len(o.Problems) > 0 {
		o.Verdict = Warn
	}
	o.Headline = "Adopted: your own poller delivers"
	o.Summary = "No worker has run yet. A worker with --group NAME runs beside the poller, and takes no events from it. See docs/adopting.md."
}
