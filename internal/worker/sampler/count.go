package sampler

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/pgvalue"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// Count counts the undelivered events of one group's subscribers. The empty name selects
// the unnamed group. Use a REPEATABLE READ transaction, so that an event whose state changes
// meanwhile is counted exactly once.
func Count(ctx context.Context, tx pgx.Tx, group string) (b admin.Backlog, err error) {
	defer errtext.Wrap(&err, "count the backlog")
	r, err := states.ReadRoster(ctx, transaction.Queries(tx))
	if err != nil {
		return b, err
	}
	server, err := r.Queries.ServerState(ctx)
	if err != nil {
		return b, err
	}
	b.At = server.Now.Time.UTC()
	b.NotifyQueue = server.NotifyQueue
	b.Scheduled, err = status.CountScheduled(ctx, r.Queries, b.At)
	if err != nil {
		return b, err
	}

	groups, _, err := status.ReadGroups(ctx, r, b.At)
	if err != nil {
		return b, err
	}
	for _, g := range groups {
		// An OwnPoller group stands for a poller that the service ran before it adopted Outbox.
		// Such a group never has a worker, so it must not be reported as down.
		if g.OwnPoller {
			continue
		}
		b.Groups = append(b.Groups, admin.GroupPresence{
			Name:        g.Name,
			Partitions:  g.Partitions(),
			Differing:   len(g.Differing),
			BetweenRuns: g.BetweenRuns,
		})
	}

	r = r.ForGroup(group)
	counter, err := r.CountEvents(ctx, b.At, inspect.CountAtMost, states.ForMetrics)
	if err != nil {
		return b, err
	}

	const bound = inspect.CountAtMost + 1
	total := &counter.Total
	b.Pending = min(total.Pending, bound)
	b.Retrying = min(total.Retrying, bound)
	b.Due = min(total.Due, bound)
	b.Dead = total.Dead
	b.PendingWhole = !total.Capped
	b.OldestPending = total.FirstPending.ID
	b.OldestPendingAge = total.FirstPending.Age(b.At)

	for _, m := range r.Members {
		counts := counter.PerSubscriber[m.Name]
		if counts.Undelivered+counts.Dead > 0 || m.PausedAt.Valid || m.Missing {
			b.Subscribers = append(b.Subscribers, admin.SubscriberBacklog{
				Subscriber: m.Name,
				PausedAt:   pgvalue.FiniteOrZero(m.PausedAt),
				Missing:    m.Missing,
				Aggregates: min(counts.Aggregates, bound),
				Dead:       counts.Dead,
				Oldest:     counts.Oldest.ID,
				OldestAge:  counts.Oldest.Age(b.At),
			})
		}
	}
	return b, nil
}
