package poller

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/outbox/outbox/internal/lib/pgnames"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/queue"
)

// Partitions is how many parts the aggregates are divided into. The number cannot change while
// workers run that know another one.
const Partitions = pgnames.Partitions

// portion is what a worker has of the outbox. A partition is
//
//	elsewhere  not locked by this worker, and its events are passed over
//	held       locked: its events are fetched and handled
//	leaving    locked, and nothing of it starts any more. Once nothing of it is in flight it is unlocked
//
// The locks are on the session that fetches, so all partitions are elsewhere when that is lost.
type portion struct {
	locked, leaving partition.Set
	shared          bool // with other workers; else it has all, and keeps them
	members         int
	joined          bool      // it is counted
	keeper          bool      // it keeps the gate for all
	next            time.Time // when to look at the members
	settled         time.Time // when nothing was leaving
	overdue         bool      // the log says that this is long ago
	inspected       time.Time // when it last looked for members that are stopped
}

// newPortion is what a worker has at the start of a session.
func newPortion(shared bool) *portion {
	if shared {
		return &portion{shared: true}
	}
	return &portion{locked: partition.All, members: 1}
}

// mine is what is fetched and handled.
func (p *portion) mine() partition.Set { return p.locked.Without(p.leaving) }

const (
	// balanceEvery is how often a worker looks at the other members; ± a fifth. One that is killed
	// does not say so.
	balanceEvery = 250 * time.Millisecond
	// balanceAlone is how often one that has everything looks. Those that come say so.
	balanceAlone = 5 * time.Second
)

func (p *portion) looked(now time.Time) {
	every := balanceEvery
	if p.members == 1 && p.locked == partition.All {
		every = balanceAlone
	}
	p.next = now.Add(every*4/5 + rand.N(every*2/5))
}

// balancing says whether to balance now, and else when.
func (o *owner) wantsBalance(now time.Time) (ready bool, next time.Time) {
	p := o.portion
	if !p.shared {
		return false, next
	}
	return o.moved || !now.Before(p.next) || p.leaving != 0 && o.memory.idle(p.leaving) != 0, p.next
}

// relayPause is how long after a relay the next one comes while the keeper has no room for events.
const relayPause = 10 * time.Millisecond

// relayWhileFull has the others look while publishers may be silent and this worker, which keeps
// the gate, does not. It returns when to do that next.
func (o *owner) relayWhileFull(now time.Time) (next time.Time) {
	if !o.portion.keeper || o.portion.members < 2 || o.gate.closed() {
		return next
	}
	if !now.Before(o.relayed.Add(relayPause)) {
		o.relayed = now
		o.relay()
	}
	return o.relayed.Add(relayPause)
}

// have tells everybody whose events are this worker's.
func (o *owner) have() {
	o.memory.each(func(ls *queue.Lanes) { ls.Share(o.portion.mine()) })
	o.s.have(o.portion.mine())
	o.stats.partitions.Store(int64(o.portion.locked.Count()))
}

// balance unlocks what has left, looks at the members, and takes or gives up what the quota says.
func (o *owner) balance(ctx context.Context) error {
	p, now := o.portion, time.Now()
	if err := o.give(ctx); err != nil {
		return err
	}
	if !o.moved && now.Before(p.next) {
		return nil
	}
	o.moved = false
	m, err := o.s.members(ctx, p.keeper)
	if err != nil {
		return err
	}
	if m.keeper && !p.keeper {
		p.keeper = true
		o.startGate()
	}
	if m.count != p.members {
		p.members = m.count
		o.stats.members.Store(int64(m.count))
		o.relay() // one that is new has yet to hear of silent publishers
	}
	if p.locked != partition.All && now.Sub(p.inspected) > inspectInterval {
		p.inspected = now
		if err := o.s.endStalled(ctx); err != nil {
			return err
		}
	}
	if err := o.level(ctx, partition.Quota(m.rank, m.count)); err != nil {
		return err
	}
	p.looked(now)
	o.warnOfLeaving(now)
	o.decided()
	return nil
}

// warnOfLeaving says once that partitions have been leaving for long. Nobody serves them meanwhile.
func (o *owner) warnOfLeaving(now time.Time) {
	switch p := o.portion; {
	case p.leaving == 0 || p.settled.IsZero():
		p.settled, p.overdue = now, false
	case !p.overdue && now.Sub(p.settled) > stalledAfter:
		p.overdue = true
		o.log.Warn().Int("partitions", p.leaving.Count()).Msg("partitions_stuck: their events wait until a handler returns and its outcome is written")
	}
}

// give unlocks the leaving partitions of which nothing is in flight.
func (o *owner) give(ctx context.Context) error {
	p := o.portion
	done := o.memory.idle(p.leaving)
	if done == 0 {
		return nil
	}
	if err := o.s.give(ctx, done); err != nil {
		return err
	}
	p.locked, p.leaving = p.locked.Without(done), p.leaving.Without(done)
	o.have()
	o.log.Info().Int("given", done.Count()).Int("has", p.locked.Count()).Int("workers", p.members).Msg("partitions_given")
	return nil
}

// level takes what is missing, or begins to give up what is too much: what is idle first.
func (o *owner) level(ctx context.Context, quota int) error {
	p := o.portion
	switch missing := quota - p.mine().Count(); {
	case missing < 0:
		give := o.memory.idle(p.mine()).First(-missing)
		p.leaving |= give | p.mine().Without(give).First(-missing-give.Count())
		o.have()
		return o.give(ctx)
	case missing > 0:
		back := p.leaving.First(missing) // it has not left yet
		if back != 0 {
			p.leaving = p.leaving.Without(back)
			o.begin()
		}
		return o.take(ctx, missing-back.Count())
	}
	return nil
}

// take locks partitions that nobody has.
func (o *owner) take(ctx context.Context, most int) error {
	if most == 0 || o.portion.locked == partition.All {
		return nil
	}
	p := o.portion
	gained, err := o.s.take(ctx, partition.All.Without(p.locked), most)
	if err != nil || gained == 0 {
		return err
	}
	p.locked |= gained
	o.begin()
	o.log.Info().Int("taken", gained.Count()).Int("has", p.locked.Count()).Int("workers", p.members).Msg("partitions_taken")
	return nil
}

// begin reads the events from the start: some are of partitions that have come.
func (o *owner) begin() {
	o.have()
	for _, r := range o.readers {
		r.restart()
	}
	o.knowsStates = false
	o.stamper.Review()
}

// handOver is a shutdown's way to give partitions: each as soon as nothing of it is in flight,
// while other handlers are still at work.
func (p *Poller) handOver(ctx context.Context, s *session) error {
	mine := p.portion.locked
	if err := s.leave(ctx, p.portion.keeper); err != nil {
		return err
	}
	says := true             // that it is there: the others would take a silent session for a stopped process
	for !p.finished.Load() { // then the end of the session gives the rest
		for _, list := range p.inbox.take().settled {
			p.memory().settled(list)
		}
		idle := p.memory().idle(mine)
		if idle != 0 || says {
			if err := s.give(ctx, idle); err != nil {
				return err
			}
			mine, says = mine.Without(idle), false
			p.stats.partitions.Store(int64(mine.Count()))
		}
		if mine == 0 {
			return nil
		}
		select {
		case <-p.inbox.bell:
		case <-time.After(stalledAfter / 3):
			says = true
		}
	}
	return nil
}
