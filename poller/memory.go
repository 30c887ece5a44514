package poller

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/session"
	"github.com/outbox/outbox/poller/internal/settle"
)

// memory holds the events in flight: those that the worker has fetched and whose outcomes are not
// yet committed.
//
// Events are identified by id. After a failover or a restore, the database may have lost some of
// them and may reuse their ids. The worker then replaces its whole memory, and continues as if it
// had just taken over from another worker.
type memory struct {
	queue.Set
	subscribers []*subscriber
}

func (p *Poller) memory() *memory { return p.currentMemory.Load() }

// resetMemory installs an empty memory. Later outcomes of events in the old one are dropped.
func (p *Poller) resetMemory() {
	m := &memory{}
	toSettler := func(o queue.Outcome) {
		if p.memory() == m {
			p.settle(o)
		}
	}
	budget := p.cfg.budget()
	for i, s := range p.cfg.readers() {
		limits := p.cfg.limitsOf(i)
		limits.Now = p.now
		limits.Budget = budget
		if i < len(p.cfg.YieldsToPool) && p.cfg.YieldsToPool[i] {
			limits.OpenWindow = p.openWindow
		}
		lanes := queue.New(limits, toSettler)
		m.subscribers = append(m.subscribers, &subscriber{Subscriber: s, index: i, lanes: lanes})
		m.Add(lanes)
	}
	old := p.currentMemory.Swap(m)
	if old != nil {
		old.Close()
		p.mailbox.post(func(pending *signals) { pending.settled = nil })
	}
}

// errEventsLost stops the fetch loop so that the memory can be replaced.
var errEventsLost = errors.New("the database no longer has some of the events that this worker has read")

// checkMemory verifies that the database behind a new session still has all events in flight. It
// returns [errEventsLost] if one is missing, or if the server rejects the check.
func (p *Poller) checkMemory(ctx context.Context, s *session.Session) error {
	for rows := range slices.Chunk(p.memory().InFlight(), p.cfg.MaxBatchSize) {
		var lost map[*queue.Row]settle.Loss
		err := s.Run(ctx, "verify the events in flight", func(ctx context.Context) (err error) {
			lost, err = settle.FindLost(ctx, s.Queries, rows)
			return err
		})
		if len(lost) > 0 || s.Rejected(err) {
			return errEventsLost
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// replaceTimeout is how long replaceMemory waits. The event of a handler that takes longer can be
// delivered again while that handler is still running.
const replaceTimeout = time.Second

// replaceMemory waits briefly for running handlers and unwritten outcomes, and then forgets all
// events in flight.
func (p *Poller) replaceMemory(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, replaceTimeout)
	defer cancel()
	for {
		_, running := p.memory().Counts()
		if running+p.settler.Unsettled() == 0 {
			break
		}
		if err := pause.For(ctx, replaceTimeout/200); err != nil {
			break
		}
	}
	p.resetMemory()
}

// onSettled is called by the settler with committed outcomes. It forwards them to the fetch loop,
// except those that belong to a replaced memory.
func (p *Poller) onSettled(list []queue.Settlement) {
	if len(list) > 0 && list[0].Fenced {
		p.log.Warn().Int("events", len(list)).Msg("outcomes_dropped: another version of the service has taken over since these events were fetched")
	}
	p.logUndone(list)
	p.drain.count(list)
	p.checkpoints.Wake()
	for i := range list {
		if list[i].Orphaned {
			p.handlers.ReportUnclaimed(list[i].Row)
		}
	}
	p.reportDeadLetters(list)
	p.mailbox.post(func(pending *signals) {
		kept := slices.DeleteFunc(list, func(s queue.Settlement) bool {
			return s.Row.Queue() != p.memory().subscribers[s.Row.Subscriber].lanes
		})
		pending.settled = append(pending.settled, kept)
		// A dropped outcome may have created a retry, which the loop must then scan for.
		pending.redriven = pending.redriven || len(kept) < len(list)
	})
}

// logUndone logs one line if list has events that must be handled again.
func (p *Poller) logUndone(list []queue.Settlement) {
	var undone int
	for i := range list {
		if list[i].Undone && list[i].Result.Kind == dispatch.Delivered {
			undone++
		}
	}
	if undone > 0 {
		p.log.Info().Int("events", undone).Msg("receipts_missing: the database lacks transactions that handlers have committed, as after a failover; their events are handled again")
	}
}
