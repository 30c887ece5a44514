package poller

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/gate"
	"github.com/outbox/outbox/poller/internal/member"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/session"
)

// term is what the fetch loop works with while this worker has the ownership.
type term struct {
	source       statements
	seat         partitionLocks
	gate         *gate.Gate
	held         *heldPartitions
	becomeKeeper func()
	drain        *drain // nil: none
}

// own works whenever this worker is the owner, until ctx ends. It returns the session that is to be
// released then; nil: none.
func (p *Poller) own(ctx, asking context.Context) *member.Ownership {
	for {
		o := p.ownership.Acquire(ctx)
		if o == nil {
			return nil
		}
		err := p.serve(ctx, asking, o)
		if ctx.Err() != nil {
			return o
		}
		p.session.Store(nil)
		if errors.Is(err, session.ErrSilent) && p.cfg.Silent != nil {
			p.cfg.Silent()
			p.cfg.Suspect("the owner's session has gone silent")
		}
		p.ownership.Lose(ctx, o, err)
	}
}

// pooledLook is the pause of a pooled worker after a poll that has found events. It doubles with
// each poll that finds none.
const pooledLook = 10 * time.Millisecond

// registerPause is the wait after a registration that failed.
const registerPause = time.Second

// serve registers the subscribers and works on one session, until ctx ends (nil) or the session is
// of no use any more (the reason).
func (p *Poller) serve(ctx, asking context.Context, o *member.Ownership) error {
	has := newHeldPartitions(p.cfg.Share)
	for err, first := errUnregistered, true; ; err, first = p.work(ctx, asking, o, has, first), false {
		switch {
		case errors.Is(err, errReplaced):
			p.replaceMemory(ctx)
		case !errors.Is(err, errUnregistered):
			return err
		default:
			if err := p.registrar.Register(ctx, o.Conn, o.Number); err != nil {
				if ctx.Err() == nil && !o.Conn.IsClosed() {
					p.fetchFailed(err)
					_ = pause.For(ctx, registerPause)
				}
				return err
			}
		}
	}
}

// work fetches and keeps the gate until ctx ends (nil), the session is lost (its error), or
// [errReplaced] or [errUnregistered]. The first work of a session checks the events in memory.
func (p *Poller) work(ctx, asking context.Context, o *member.Ownership, has *heldPartitions, first bool) error {
	s := session.New(o.Conn, o.PID, p.cfg.Pool, p.fetchFailed)
	s.Hold = o.Hold
	s.NoteRoundTrip(o.RoundTrip)
	if p.cfg.Silent != nil {
		defer s.StartPings(p.inbox.ring)()
	}
	p.memory().Discard() // what a handler of an earlier term has put back
	defer p.memory().Discard()
	ctx, stopGate := context.WithCancel(ctx)
	defer stopGate() // it ends by itself: a session that hangs must not keep the ownership
	g := p.newGate()
	place := p.ownership.NewSeat(o, s)
	t := term{
		source: fetch.New(s, p.cfg.source(&queue.Origin{Server: o.Server, Handling: pgsession.WithServer(p.handling, o.Server)})),
		seat:   place, gate: g, held: has, drain: p.drain, becomeKeeper: func() { p.becomeKeeper(ctx, g) },
	}
	p.session.Store(s)
	p.checkpoints.Wake() // an earlier release may have worked, or a worker that has crashed
	if !p.cfg.Share {
		switch {
		case p.drain != nil: // it never sleeps
		case o.Hold != nil:
			p.paceLimits.Look = min(pooledLook, p.cfg.DegradedPollInterval)
			p.paceLimits.LookAtMost = p.cfg.DegradedPollInterval
			g.LeaveOpen()
		default:
			g.Start(ctx, &p.gates)
		}
		p.decided()
	}
	p.currentGate.Store(g)
	defer p.currentGate.Store(nil)
	defer p.stats.endTerm()
	defer s.Watch(asking)()
	err := s.Listen(ctx)
	if err != nil {
		return err
	}
	if first {
		if err := p.checkMemory(ctx, s); err != nil {
			return err
		}
	}
	if !p.cfg.Share {
		return p.persist(ctx, s, t)
	}
	if err := p.joinOthers(ctx, place, t); err != nil {
		return err
	}
	if err := p.persist(ctx, s, t); err != nil {
		return err
	}
	return p.handOver(asking, place, has)
}

func (p *Poller) newGate() *gate.Gate {
	wake := func() {
		p.stats.wakes.gates.Add(1)
		p.inbox.tell(func(n *news) { n.woken = true })
		p.relay()
	}
	turned := func() { p.inbox.tell(func(n *news) { n.gate = true }) }
	return gate.New(p.cfg.ConnectGate, wake, turned, p.log)
}

// becomeKeeper makes this worker keep the gate for all replicas, until ctx ends.
func (p *Poller) becomeKeeper(ctx context.Context, g *gate.Gate) {
	p.log.Info().Msg("keeper")
	p.stats.keeper.Store(true)
	g.Start(ctx, &p.gates)
	p.gates.Go(func() { p.runRelay(ctx) })
	p.inbox.tell(func(n *news) { n.woken = true }) // what was committed in silence meanwhile
}

// joinOthers begins to share, or goes on with the partitions that the session has locked.
func (p *Poller) joinOthers(ctx context.Context, s *member.Seat, t term) error {
	t.held.members = 0 // not known yet
	if t.held.keeper {
		t.becomeKeeper()
		return nil
	}
	if !t.held.joined {
		p.log.Info().Int("concurrency", p.cfg.Concurrency).Msg("shares_outbox: each worker runs so many handlers at once")
		if err := s.Join(ctx); err != nil {
			return err
		}
		t.held.joined = true
	}
	return s.Give(ctx, 0) // the others are to look who is there
}

// persist runs the fetch loop, and runs it again where the server refused a statement: a lock took
// too long, somebody cancelled the statement, there was no memory for it. The session is still
// there then, and so is the ownership. Each run reads everything from the start; what handlers are
// working on stays theirs.
func (p *Poller) persist(ctx context.Context, s *session.Session, t term) error {
	pause := backoff.NewExponentialBackOff(backoff.WithInitialInterval(50*time.Millisecond),
		backoff.WithMaxInterval(2*time.Second), backoff.WithMaxElapsedTime(0))
	since := time.Now() // it has been refused
	for {
		o := p.newOwner(t)
		err := o.run(ctx, func() { p.atRest(ctx, s, o) })
		if err == nil || !s.Refused(err) {
			return err
		}
		p.memory().Discard()
		if p.fetching.Failure() == "" {
			since = time.Now()
			pause.Reset()
		}
		p.fetchFailed(err)
		if inFlight, _ := p.memory().Counts(); inFlight == 0 && time.Since(since) > refusalPatience {
			return err
		}
		select {
		case <-ctx.Done():
		case <-time.After(pause.NextBackOff()):
		}
	}
}

// atRest is called when the fetch loop has nothing to do.
func (p *Poller) atRest(ctx context.Context, s *session.Session, o *owner) {
	p.fetchesWork()
	if !s.Ping(ctx) {
		o.knowsStates = false // the next statement reports the failure
		p.inbox.ring()
	}
	if d := p.drain; d != nil {
		if err := cmp.Or(d.checkMarks(p.settler.Failure(), time.Now()), d.atRest(ctx, o)); err != nil {
			p.quit(err)
		}
	}
}

// fetchFailed takes in that the database does not answer the fetch loop as it should.
func (p *Poller) fetchFailed(err error) {
	if p.fetching.Note(err) {
		p.log.Warn().Err(err).Msg("fetch_failing")
	}
}

// fetchesWork takes in that the fetch loop has got all that it asked for.
func (p *Poller) fetchesWork() {
	if p.fetching.Note(nil) {
		p.log.Info().Msg("fetch_recovered")
	}
}
