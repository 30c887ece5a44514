package poller

import (
	"context"
	"time"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// Relayed says that the keeper of the gate has looked, while publishers may be silent.
func (p *Poller) Relayed() {
	if p.session.Load() != nil && !p.stats.keeper.Load() {
		p.inbox.tell(func(n *news) { n.woken = true })
	}
}

// relay tells the other workers to look, if this one keeps the gate.
func (p *Poller) relay() {
	if p.stats.keeper.Load() && p.stats.members.Load() > 1 {
		pause.Signal(p.relays)
	}
}

// runRelay sends what relay asks for. Many in a row are as good as one.
func (p *Poller) runRelay(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.relays:
		}
		err := eventsdb.New(pgsession.Statements(p.cfg.Pool)).Notify(ctx, eventsdb.NotifyParams{Channel: pgnames.OfGroup(pgnames.RelayChannel, p.cfg.Group), Payload: ""})
		if err != nil && ctx.Err() == nil {
			pause.Signal(p.relays)
			_ = pause.For(ctx, 100*time.Millisecond)
		}
	}
}

// relayPause is the least time between two relays under load. A relay costs the server more than a
// poll, and replicas that find events so fast poll by themselves.
const relayPause = 10 * time.Millisecond

// relayAfterFetch has the others look too, while publishers may be silent. Under load a relay can
// be left out, since the next fetch follows soon.
func (o *owner) relayAfterFetch(now time.Time) {
	if o.gate.Closed() || o.pace.Open && now.Before(o.relayed.Add(relayPause)) {
		return
	}
	o.relayed = now
	o.relay()
}

// relayWhileFull has the others look while publishers may be silent and this worker, which keeps
// the gate, does not. It returns when to do that next.
func (o *owner) relayWhileFull(now time.Time) (next time.Time) {
	if !o.held.keeper || o.held.members < 2 || o.gate.Closed() {
		return next
	}
	if !now.Before(o.relayed.Add(relayPause)) {
		o.relayed = now
		o.relay()
	}
	return o.relayed.Add(relayPause)
}
