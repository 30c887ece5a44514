package poller

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/session"
	"github.com/outbox/outbox/poller/internal/settle"
)

// memory has the events that the worker has read and not yet settled. It knows them by their ids.
// So it is replaced as a whole when the database has lost one of them, and may give its id again.
// The worker then goes on as another one would that takes over.
type memory struct {
	queue.Set
	subscribers []*subscriber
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
		limits.Now = p.now
		m.subscribers = append(m.subscribers, &subscriber{Subscriber: s, index: i, lanes: queue.New(limits, toSettler)})
		m.Add(m.subscribers[i].lanes)
	}
	if old := p.current.Swap(m); old != nil {
		old.Close()
		p.inbox.tell(func(n *news) { n.settled = nil })
	}
}

// errReplaced ends a term whose memory has events that the database has lost.
var errReplaced = errors.New("the database does not have some events any more that this worker has read")

// checkMemory returns [errReplaced] unless the database of a new session has all events in flight.
func (p *Poller) checkMemory(ctx context.Context, s *session.Session) error {
	for rows := range slices.Chunk(p.memory().Flying(), p.cfg.MaxBatchSize) {
		var lost map[*queue.Row]settle.Loss
		err := s.Ask(ctx, "look for the events in flight", func(ctx context.Context) (err error) {
			lost, err = settle.FindLost(ctx, s.Queries, rows)
			return err
		})
		if len(lost) > 0 || s.Refused(err) {
			return errReplaced
		}
		if err != nil {
			return err
		}
	}
	return nil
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
		if _, running := p.memory().Counts(); running+p.settler.Left() == 0 || pause.For(ctx, replacePatience/200) != nil {
			p.newMemory()
			return
		}
	}
}

// tookSettled tells the fetch loop what has been settled of its memory.
func (p *Poller) tookSettled(list []queue.Settlement) {
	p.drain.count(list)
	p.checkpoints.Wake()
	for i := range list {
		if list[i].Orphaned {
			p.handlers.ReportUnclaimed(list[i].Row)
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
