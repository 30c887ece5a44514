package poller

import (
	"context"
	"time"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// Relayed requests a fetch because the leading replica has relayed a wake-up.
//
// Publishers send no NOTIFY while the gate is open (see [GateState]). Only the keeper, the leader
// among the replicas, knows when that is the case. So the keeper polls, and wakes the other
// replicas with a notification of its own, called a relay.
func (p *Poller) Relayed() {
	if p.session.Load() != nil && !p.stats.keeper.Load() {
		p.mailbox.post(func(pending *signals) { pending.wakePending = true })
	}
}

// relay requests a wake-up of the other replicas, if this worker is the keeper. It never blocks.
func (p *Poller) relay() {
	if p.stats.keeper.Load() && p.stats.members.Load() > 1 {
		pause.Signal(p.relays)
	}
}

// runRelay sends the requested relays until ctx is done. It coalesces pending requests, and retries
// after an error.
func (p *Poller) runRelay(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.relays:
		}
		queries := eventsdb.New(pgsession.Statements(p.cfg.Pool))
		channel := pgnames.OfGroup(pgnames.RelayChannel, p.cfg.Group)
		err := queries.Notify(ctx, eventsdb.NotifyParams{Channel: channel})
		if err != nil && ctx.Err() == nil {
			pause.Signal(p.relays)
			_ = pause.For(ctx, 100*time.Millisecond)
		}
	}
}

// relayInterval is the minimum time between two relays under load. A relay costs the server more
// than a poll, and at such event rates the replicas poll on their own.
const relayInterval = 10 * time.Millisecond

// relayAfterFetch wakes the other replicas, unless publishers are notifying them. Under load it can
// skip a relay, because the next fetch follows soon.
func (l *fetchLoop) relayAfterFetch(now time.Time) {
	if l.gate.Closed() || l.pace.Open && now.Before(l.relayedAt.Add(relayInterval)) {
		return
	}
	l.relayedAt = now
	l.relay()
}

// relayWhileFull keeps sending relays while the keeper's own queues are too full for it to fetch.
// It returns the time of the next relay, or zero if none is needed.
func (l *fetchLoop) relayWhileFull(now time.Time) (next time.Time) {
	if !l.held.keeper || l.held.members < 2 || l.gate.Closed() {
		return time.Time{}
	}
	if !now.Before(l.relayedAt.Add(relayInterval)) {
		l.relayedAt = now
		l.relay()
	}
	return l.relayedAt.Add(relayInterval)
}
