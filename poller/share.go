package poller

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/poller/internal/member"
	"github.com/outbox/outbox/poller/internal/partition"
)

// Partitions is how many parts the aggregates are divided into. The number cannot change while
// workers run that know another one.
const Partitions = pgnames.Partitions

// heldPartitions is what a worker has of the outbox. A partition is
//
//	elsewhere  not locked by this worker, and its events are passed over
//	held       locked: its events are fetched and handled
//	leaving    locked, and nothing of it starts any more. Once nothing of it is in flight it is unlocked
//
// The locks are on the session that fetches, so all partitions are elsewhere when that is lost.
type heldPartitions struct {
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

// newHeldPartitions is what a worker has at the start of a session.
func newHeldPartitions(shared bool) *heldPartitions {
	if shared {
		return &heldPartitions{shared: true}
	}
	return &heldPartitions{locked: partition.All, members: 1}
}

// mine is what is fetched and handled.
func (p *heldPartitions) mine() partition.Set { return p.locked.Without(p.leaving) }

const (
	// balanceEvery is how often a worker looks at the other members; ± a fifth. One that is killed
	// does not say so.
	balanceEvery = 250 * time.Millisecond
	// balanceAlone is how often one that has everything looks. Those that come say so.
	balanceAlone = 5 * time.Second
)

func (p *heldPartitions) looked(now time.Time) {
	every := balanceEvery
	if p.members == 1 && p.locked == partition.All {
		every = balanceAlone
	}
	p.next = now.Add(every*4/5 + rand.N(every*2/5))
}

// wantsBalance says whether to balance now, and else when.
func (o *owner) wantsBalance(now time.Time) (ready bool, next time.Time) {
	p := o.held
	if !p.shared {
		return false, next
	}
	return o.moved || !now.Before(p.next) || p.leaving != 0 && o.memory.Idle(p.leaving) != 0, p.next
}

// applyShare tells everybody whose events are this worker's.
func (o *owner) applyShare() {
	o.memory.Share(o.held.mine())
	o.source.Share(o.held.mine())
	o.stats.partitions.Store(int64(o.held.locked.Count()))
}

// balance unlocks what has left, looks at the members, and takes or gives up what the quota says.
func (o *owner) balance(ctx context.Context) error {
	p := o.held
	now := time.Now()
	if err := o.givePartitions(ctx); err != nil {
		return err
	}
	if !o.moved && now.Before(p.next) {
		return nil
	}
	o.moved = false
	m, err := o.seat.Members(ctx, p.keeper)
	if err != nil {
		return err
	}
	if m.Keeper && !p.keeper {
		p.keeper = true
		o.becomeKeeper()
	}
	if m.Count != p.members {
		p.members = m.Count
		o.stats.members.Store(int64(m.Count))
		o.relay() // one that is new has yet to hear of silent publishers
	}
	if p.locked != partition.All && now.Sub(p.inspected) > member.InspectInterval {
		p.inspected = now
		if err := o.seat.EndStalled(ctx); err != nil {
			return err
		}
	}
	if err := o.level(ctx, partition.Quota(m.Rank, m.Count)); err != nil {
		return err
	}
	p.looked(now)
	o.warnOfLeaving(now)
	o.decided()
	return nil
}

// warnOfLeaving says once that partitions have been leaving for long. Nobody serves them meanwhile.
func (o *owner) warnOfLeaving(now time.Time) {
	switch p := o.held; {
	case p.leaving == 0 || p.settled.IsZero():
		p.settled = now
		p.overdue = false
	case !p.overdue && now.Sub(p.settled) > member.StalledAfter:
		p.overdue = true
		o.log.Warn().Int("partitions", p.leaving.Count()).Msg("partitions_stuck: their events wait until a handler returns and its outcome is written")
	}
}

// givePartitions unlocks the leaving partitions of which nothing is in flight.
func (o *owner) givePartitions(ctx context.Context) error {
	p := o.held
	done := o.memory.Idle(p.leaving)
	if done == 0 {
		return nil
	}
	if err := o.seat.Give(ctx, done); err != nil {
		return err
	}
	p.locked = p.locked.Without(done)
	p.leaving = p.leaving.Without(done)
	o.applyShare()
	o.log.Info().Int("given", done.Count()).Int("has", p.locked.Count()).Int("workers", p.members).Msg("partitions_given")
	return nil
}

// level takes what is missing, or begins to give up what is too much: what is idle first.
func (o *owner) level(ctx context.Context, quota int) error {
	p := o.held
	switch missing := quota - p.mine().Count(); {
	case missing < 0:
		give := o.memory.Idle(p.mine()).First(-missing)
		p.leaving |= give | p.mine().Without(give).First(-missing-give.Count())
		o.applyShare()
		return o.givePartitions(ctx)
	case missing > 0:
		back := p.leaving.First(missing) // it has not left yet
		if back != 0 {
			p.leaving = p.leaving.Without(back)
			o.begin()
		}
		return o.takePartitions(ctx, missing-back.Count())
	}
	return nil
}

// takePartitions locks partitions that nobody has.
func (o *owner) takePartitions(ctx context.Context, most int) error {
	if most == 0 || o.held.locked == partition.All {
		return nil
	}
	p := o.held
	gained, err := o.seat.Take(ctx, partition.All.Without(p.locked), most)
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
	o.applyShare()
	for _, r := range o.readers {
		r.restart()
	}
	o.knowsStates = false
	o.stamper.Review()
}

// handOver is a shutdown's way to give partitions: each as soon as nothing of it is in flight,
// while other handlers are still at work.
func (p *Poller) handOver(ctx context.Context, s *member.Seat, has *heldPartitions) error {
	mine := has.locked
	if err := s.Leave(ctx, has.keeper); err != nil {
		return err
	}
	says := true             // that it is there: the others would take a silent session for a stopped process
	for !p.finished.Load() { // then the end of the session gives the rest
		for _, list := range p.inbox.take().settled {
			p.memory().Settled(list)
		}
		idle := p.memory().Idle(mine)
		if idle != 0 || says {
			if err := s.Give(ctx, idle); err != nil {
				return err
			}
			mine = mine.Without(idle)
			says = false
			p.stats.partitions.Store(int64(mine.Count()))
		}
		if mine == 0 {
			return nil
		}
		select {
		case <-p.inbox.bell:
		case <-time.After(member.StalledAfter / 3):
			says = true
		}
	}
	return nil
}
