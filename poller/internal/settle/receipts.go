package settle

import (
	"context"
	"fmt"
	"slices"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/poller/internal/queue"
)

// The database can lose a transaction that a handler has committed: in an asynchronous failover, or
// in a crash with synchronous_commit = off. So the statement that marks a transactional success
// must find its receipt, and otherwise writes nothing. The store then looks up why the receipt is
// missing, and writes the batch without that success.

// needsReceipt reports whether o may be written only if its receipt exists.
func needsReceipt(o queue.Outcome) bool { return o.Result.Receipt && !o.Result.Overruled }

// findMissingReceipts adds to lost the successes in batch that have no receipt, and those that must
// not be marked ahead of them.
func (st *Store) findMissingReceipts(ctx context.Context, q *eventsdb.Queries, batch []queue.Outcome, lost map[*queue.Row]Loss) error {
	var rows []*queue.Row
	var p eventsdb.MissingReceiptsParams
	for _, o := range batch {
		if needsReceipt(o) && lost[o.Row] == 0 {
			rows = append(rows, o.Row)
			p.Ids = append(p.Ids, o.Row.ID)
			p.Subscribers = append(p.Subscribers, st.Subscribers[o.Row.Subscriber])
		}
	}
	if len(rows) == 0 {
		return nil
	}
	missing, err := q.MissingReceipts(ctx, p)
	if err != nil {
		return fmt.Errorf("look for receipts: %w", err)
	}

	for _, m := range missing {
		loss := Consumed
		if m.Undelivered {
			loss = Uncommitted
		}
		lost[rows[m.Position-1]] = loss
	}
	st.misses.giveUp(batch, lost)
	holdBackSuccessors(batch, lost)
	return nil
}

// holdBackSuccessors adds to lost the successes that follow an [Uncommitted] one in their lane.
// batch must be in id order.
func holdBackSuccessors(batch []queue.Outcome, lost map[*queue.Row]Loss) {
	type lane struct {
		subscriber int
		aggregate  queue.Aggregate
	}
	broken := make(map[lane]bool)
	for _, o := range batch {
		l := lane{o.Row.Subscriber, o.Row.Aggregate}
		handled := o.Result.Kind == dispatch.Delivered && !o.Row.Unwanted
		switch {
		case lost[o.Row] == Uncommitted:
			broken[l] = true
		case lost[o.Row] == 0 && broken[l] && handled:
			lost[o.Row] = Behind
		}
	}
}

// findStaleRetries returns the retries in batch whose events come from an earlier run of the
// server. That run may have lost the deliveries of their aggregates' earlier events. A stored retry
// would become due ahead of those, so the event is read again in its turn instead.
func findStaleRetries(ctx context.Context, q *eventsdb.Queries, batch []queue.Outcome) (map[*queue.Row]Loss, error) {
	isRetry := func(o queue.Outcome) bool {
		return o.Result.Kind == dispatch.Retry && o.Row.Origin.HandlerContext != nil
	}
	if !slices.ContainsFunc(batch, isRetry) {
		return nil, nil
	}
	run, err := q.ServerRun(ctx)
	if err != nil {
		return nil, fmt.Errorf("identify the server: %w", err)
	}
	server := pgsession.Server{Started: run.ServerStarted.Time, Recovered: run.ServerRecovered}
	stale := make(map[*queue.Row]Loss)
	for _, o := range batch {
		if isRetry(o) && pgsession.ServerChanged(o.Row.Origin.HandlerContext, server) {
			stale[o.Row] = Stale
		}
	}
	return stale, nil
}

// neverCommits replaces a success whose receipt is missing for the second time.
var neverCommits = &dispatch.Outcome{
	Kind:  dispatch.Dead,
	Error: "the handler has succeeded twice, but the record of the delivery was not committed; it must not send ROLLBACK, or use a copy of the database",
}

// misses holds the [Uncommitted] successes of the events from one origin. A failover or a crash
// leads to a new origin, so a second miss is the handler's fault. A handler that rolls the receipt
// back and commits its own writes would otherwise repeat them forever.
type misses struct {
	origin *queue.Origin
	missed map[delivery]bool
}

// delivery identifies one event for one subscriber.
type delivery struct {
	subscriber int
	id         int64
}

// record adds the misses of a batch that has been written.
func (m *misses) record(lost map[*queue.Row]Loss) {
	for r, loss := range lost {
		if loss != Uncommitted {
			continue
		}
		if r.Origin != m.origin {
			*m = misses{origin: r.Origin, missed: make(map[delivery]bool)}
		}
		m.missed[delivery{r.Subscriber, r.ID}] = true
	}
}

// giveUp turns the successes in batch that have missed before into dead letters, and removes them
// from lost.
func (m *misses) giveUp(batch []queue.Outcome, lost map[*queue.Row]Loss) {
	for i, o := range batch {
		r := o.Row
		if lost[r] == Uncommitted && r.Origin == m.origin && m.missed[delivery{r.Subscriber, r.ID}] {
			batch[i].Result = neverCommits
			delete(lost, r)
		}
	}
}
