package poller

import (
	"context"
	"time"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/poller/internal/gate"
	"github.com/outbox/outbox/poller/internal/readplan"
)

// Relayed requests a fetch because the leading replica has relayed a wake-up.
//
// Publishers send no NOTIFY while the gate is open (see [gate.Gate]). Only the leader knows when
// that is the case. So the leader sends a notification of its own, called a relay, which makes the
// other replicas poll for a while.
func (p *Poller) Relayed() {
	if p.session.Load() != nil && !p.stats.leader.Load() {
		p.mailbox.post(func(pending *signals) { pending.relayed = true })
	}
}

// relay requests a wake-up of the other replicas, if this worker is the leader. It never blocks.
func (p *Poller) relay() {
	if p.stats.leader.Load() && p.stats.members.Load() > 1 {
		pause.Signal(p.relays)
	}
}

// runRelay sends the requested relays until ctx is done. It repeats a relay periodically while
// publishers may not be notifying, and after an error.
func (p *Poller) runRelay(ctx context.Context, g *gate.Gate) {
	queries := eventsdb.New(pgsession.Statements(p.pool))
	channel := pgnames.OfGroup(pgnames.RelayChannel, p.cfg.Group)
	var repeat <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-repeat:
			p.relay()
		case <-p.relays:
			repeat = nil
			err := queries.Notify(ctx, eventsdb.NotifyParams{Channel: channel})
			if err != nil || !g.Closed() {
				repeat = time.After(p.stretch(readplan.RelayInterval))
			}
		}
	}
}
