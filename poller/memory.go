package poller

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/settle"
)

// memory has the events that the worker has read and not yet settled. It knows them by their ids.
// So it is replaced as a whole when the database has lost one of them, and may give its id again.
// The worker then goes on as another one would that takes over.
type memory struct {
	subscribers []*subscriber
	turn        atomic.Uint32 // whose event a free goroutine takes next
}

func (p *Poller) memory() *memory { return p.current.Load() }

// newMemory gives the poller an empty memory. Outcomes of the old one count no more.
func (p *Poller) newMemory() {
	m := &memory{}
	toSettler := func(o queue.Outcome) {
		if p.memory() == m {
			p.settle(o)
		}
	}
	for i, s := range p.cfg.readers() {
		limits := p.cfg.limitsOf(i)
		limits.Batches, limits.Now = p.batchesAtOnce(i, limits.Concurrency), p.now
		m.subscribers = append(m.subscribers, &subscriber{Subscriber: s, index: i, lanes: queue.New(limits, toSettler)})
	}
	if old := p.current.Swap(m); old != nil {
		old.each((*queue.Lanes).Close)
		p.inbox.tell(func(n *news) { n.settled = nil })
	}
}

func (m *memory) each(do func(*queue.Lanes)) {
	for _, s := range m.subscribers {
		do(s.lanes)
	}
}

// discard drops everything that no handler has had: another worker may own it now.
func (m *memory) discard() { m.each((*queue.Lanes).Discard) }

// next hands out an event, or nil. The subscribers take turns, which keeps quick ones together.
func (m *memory) next() *queue.Row {
	first, n := uint32(0), uint32(len(m.subscribers))
	if n > 1 {
		first = m.turn.Add(1) % n
	}
	for i := range n {
		if r := m.subscribers[(first+i)%n].lanes.Next(); r != nil {
			return r
		}
	}
	return nil
}

// startable returns how many handlers could be started now.
func (m *memory) startable() (n int) {
	m.each(func(ls *queue.Lanes) { n += ls.Startable() })
	return n
}

// settled ends the flight of events whose outcomes are committed.
func (m *memory) settled(list []queue.Settlement) { m.each(func(ls *queue.Lanes) { ls.Settled(list) }) }

// idle returns those of the partitions that have nothing in flight.
func (m *memory) idle(of partition.Set) partition.Set {
	m.each(func(ls *queue.Lanes) { of = ls.Idle(of) })
	return of
}

// counts returns the most events that a subscriber has in flight, and how many handlers run.
func (m *memory) counts() (inFlight, running int) {
	m.each(func(ls *queue.Lanes) {
		own, active := ls.Counts()
		inFlight, running = max(inFlight, own), running+active
	})
	return inFlight, running
}

// flying returns the events in flight.
func (m *memory) flying() (rows []*queue.Row) {
	m.each(func(ls *queue.Lanes) { rows = append(rows, ls.Flying()...) })
	return rows
}

// errReplaced ends a term whose memory has events that the database has lost.
var errReplaced = errors.New("the database does not have some events any more that this worker has read")

// checkMemory returns [errReplaced] unless the database of a new session has all events in flight.
func (p *Poller) checkMemory(ctx context.Context, s *session) error {
	rows := p.memory().flying()
	if len(rows) == 0 {
		return nil
	}
	var lost map[*queue.Row]settle.Loss
	err := s.ask(ctx, "look for the events in flight", func(ctx context.Context) (err error) {
		lost, err = settle.FindLost(ctx, s.queries, rows)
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
		if _, running := p.memory().counts(); running+p.settler.Left() == 0 || pause.For(ctx, replacePatience/200) != nil {
			p.newMemory()
			return
		}
	}
}

// tookSettled tells the fetch loop what has been settled of its memory.
func (p *Poller) tookSettled(list []queue.Settlement) {
	for i := range list {
		if list[i].Orphaned {
			p.reportUnclaimed(list[i].Row)
		}
	}
	p.inbox.tell(func(n *news) {
		kept := slices.DeleteFunc(list, func(s queue.Settlement) bool {
			return s.Row.Queue() != p.memory().subscribers[s.Row.Subscriber].lanes
		})
		n.settled = append(n.settled, kept)
		n.redriven = n.redriven || len(kept) < len(list) // the others may have become retries
	})
}
