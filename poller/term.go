package poller

import (
	"context"
	"errors"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/lib/pgsession"
	"github.com/outbox/outbox/poller/internal/queue"
)

// own works whenever this worker is the owner, until ctx ends. It returns the session that is to be
// released then; nil: none.
func (p *Poller) own(ctx, asking context.Context) *owned {
	for {
		o := p.ownership.acquire(ctx)
		if o == nil {
			return nil
		}
		p.portion = newPortion(p.cfg.Share)
		err := p.serve(ctx, asking, o)
		if ctx.Err() != nil {
			return o
		}
		p.session.Store(nil)
		p.ownership.change("owner_lost", err)
		closeSession(ctx, o.conn)
	}
}

// registerPause is the wait after a registration that failed.
const registerPause = time.Second

// serve registers the subscribers and works on one session, until ctx ends (nil) or the session is
// of no use any more (the reason).
func (p *Poller) serve(ctx, asking context.Context, o *owned) error {
	for err := errUnregistered; ; err = p.work(ctx, asking, o) {
		switch {
		case errors.Is(err, errReplaced):
			p.replaceMemory(ctx)
		case !errors.Is(err, errUnregistered):
			return err
		default:
			if err := p.registrar.Register(ctx, o.conn, o.number); err != nil {
				if ctx.Err() == nil && !o.conn.IsClosed() {
					p.fetchFailed(err)
					_ = pause.For(ctx, registerPause)
				}
				return err
			}
		}
	}
}

// work fetches and keeps the gate until ctx ends (nil), the session is lost (its error), or
// [errReplaced] or [errUnregistered].
func (p *Poller) work(ctx, asking context.Context, o *owned) error {
	s := newSession(o, &p.cfg, &queue.Origin{Server: o.server, Handling: pgsession.WithServer(p.handling, o.server)}, p.fetchFailed)
	s.inspect = p.ownership.inspect
	p.memory().discard() // what a handler of an earlier term has put back
	defer p.memory().discard()
	p.session.Store(s)
	if !p.cfg.Share {
		p.decided()
	}
	ctx, stopGate := context.WithCancel(ctx)
	defer stopGate() // it ends by itself: a session that hangs must not keep the ownership
	defer p.currentGate.Store(nil)
	defer p.stats.endTerm()
	wake := func() {
		p.stats.wakes.gates.Add(1)
		p.inbox.tell(func(n *news) { n.woken = true })
		p.relay()
	}
	turned := func() { p.inbox.tell(func(n *news) { n.gate = true }) }
	g := &gate{connect: p.cfg.ConnectGate, wake: wake, turned: turned, log: p.log}
	p.currentGate.Store(g)
	p.startGate = func() { p.gates.Go(func() { g.run(ctx) }) }
	defer s.watch(asking)()
	if !o.checked {
		o.checked = true
		if err := p.checkMemory(ctx, s); err != nil {
			return err
		}
	}
	if p.cfg.Share {
		if err := p.joinOthers(ctx, s, g); err != nil {
			return err
		}
	} else {
		p.startGate()
	}
	if err := p.persist(ctx, s, g); err != nil || !p.cfg.Share {
		return err
	}
	return p.handOver(asking, s)
}

// joinOthers begins to share, or goes on with what the session has locked.
// Until this worker is the keeper, another one has the gate.
func (p *Poller) joinOthers(ctx context.Context, s *session, g *gate) error {
	g.state.Store(int32(GateElsewhere))
	start := p.startGate
	p.startGate = func() {
		p.log.Info().Msg("keeper")
		p.stats.keeper.Store(true)
		g.state.Store(int32(GateOpen))
		start()
		p.gates.Go(func() { p.runRelay(ctx) })
		p.inbox.tell(func(n *news) { n.woken = true }) // what was committed in silence meanwhile
	}
	p.portion.members = 0 // not known yet
	if p.portion.keeper {
		p.startGate()
		return nil
	}
	if !p.portion.joined {
		p.log.Info().Int("concurrency", p.cfg.Concurrency).Msg("shares_outbox: each worker runs so many handlers at once")
		if err := s.join(ctx); err != nil {
			return err
		}
		p.portion.joined = true
	}
	return s.give(ctx, 0) // the others are to look who is there
}

// persist runs the fetch loop, and runs it again where the server refused a statement: a lock took
// too long, somebody cancelled the statement, there was no memory for it. The session is still
// there then, and so is the ownership. Each run reads everything from the start; what handlers are
// working on stays theirs.
func (p *Poller) persist(ctx context.Context, s *session, g *gate) error {
	pause := backoff.NewExponentialBackOff(backoff.WithInitialInterval(50*time.Millisecond),
		backoff.WithMaxInterval(2*time.Second), backoff.WithMaxElapsedTime(0))
	since := time.Now() // it has been refused
	for {
		err := p.loop(ctx, s, g)
		if err == nil || !s.refused(err) {
			return err
		}
		p.memory().discard()
		if p.fetching.Failure() == "" {
			since = time.Now()
			pause.Reset()
		}
		p.fetchFailed(err)
		if inFlight, _ := p.memory().counts(); inFlight == 0 && time.Since(since) > refusalPatience {
			return err
		}
		select {
		case <-ctx.Done():
		case <-time.After(pause.NextBackOff()):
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
