package poller

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/outbox/outbox/internal/pause"
)

// memory has the events that the worker has read and not yet settled. It knows them by their ids.
// So it is replaced as a whole when the database has lost one of them, and may give its id again.
// The worker then goes on as another one would that takes over.
type memory struct {
	direct    *lanes      // hands out events if there is one subscriber
	broadcast *broadcast  // hands them out if there are several
	alone     *subscriber // the only one, while several is false
	several   atomic.Bool
	replaced  atomic.Bool // its outcomes and settlements count no more
}

// newMemory gives the poller an empty memory.
func (p *Poller) newMemory() {
	m := &memory{direct: newLanes(p.cfg.limits()), broadcast: newBroadcast(p.cfg.limits(), p.cfg.Subscribers, p.cfg.Types, p.cfg.Audience)}
	toSettler := func(o outcome) {
		if !m.replaced.Load() {
			p.settler.add(o)
		}
	}
	m.direct.toSettler, m.direct.limits.batches = toSettler, p.batchesAtOnce(0)
	m.alone = &subscriber{name: first(p.cfg.Subscribers), lanes: m.direct}
	for i, s := range m.broadcast.subscribers {
		s.lanes.limits.batches = p.batchesAtOnce(i)
	}
	m.broadcast.toSettler, m.broadcast.report = toSettler, p.reportUnclaimed
	m.several.Store(len(p.cfg.Subscribers) > 1)
	if old := p.current.Swap(m); old != nil {
		old.replaced.Store(true)
		old.intake().close()
		p.inbox.tell(func(n *news) { n.settled = nil })
	}
}

// intake is what the fetch loop hands events to.
func (m *memory) intake() intake {
	if m.several.Load() {
		return m.broadcast
	}
	return m.direct
}

// flying returns the events in flight.
func (m *memory) flying() (rows []*row) {
	add := func(mu *sync.Mutex, f *flight) {
		mu.Lock()
		defer mu.Unlock()
		rows = slices.AppendSeq(rows, maps.Values(f.inFlight))
	}
	add(&m.direct.mu, &m.direct.flight)
	add(&m.broadcast.mu, &m.broadcast.flight)
	for _, s := range m.broadcast.subscribers {
		add(&s.lanes.mu, &s.lanes.flight)
	}
	return rows
}

// errReplaced ends a spell whose memory has events that the database has lost.
var errReplaced = errors.New("the database does not have some events any more that this worker has read")

// checkMemory returns [errReplaced] unless the database of a new session has all events in flight.
func (p *Poller) checkMemory(ctx context.Context, s *session) error {
	rows := p.current.Load().flying()
	if len(rows) == 0 {
		return nil
	}
	var lost map[*row]loss
	err := s.ask(ctx, "look for the events in flight", func(ctx context.Context) (err error) {
		lost, err = findLost(ctx, s.queries, rows)
		return err
	})
	if len(lost) > 0 || s.refused(err) {
		return errReplaced
	}
	return err
}

// replacePatience is how long handlers may take to return before their memory is replaced. The
// events of slower ones can be handled twice at the same time.
const replacePatience = time.Second

// replaceMemory forgets all that is in flight.
func (p *Poller) replaceMemory(ctx context.Context) {
	p.log.Warn().Msg("events_replaced: the database has lost events that this worker had read, as in a failover; it reads everything again")
	ctx, cancel := context.WithTimeout(ctx, replacePatience)
	defer cancel()
	for {
		if _, running := p.intake().counts(); running+p.settler.left() == 0 || pause.For(ctx, lookEvery) != nil {
			p.newMemory()
			return
		}
	}
}

// tookSettled tells the fetch loop what has been settled of its memory.
func (p *Poller) tookSettled(list []settlement) {
	p.inbox.tell(func(n *news) {
		kept := slices.DeleteFunc(list, func(s settlement) bool {
			o := s.row.read().origin
			return o != nil && o.memory.replaced.Load()
		})
		n.settled = append(n.settled, kept)
		n.redriven = n.redriven || len(kept) < len(list) // the others may have become retries
	})
}
