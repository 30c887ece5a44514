package poller

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/schema"
	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/gate"
	"github.com/outbox/outbox/poller/internal/partitionlock"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/session"
)

// term holds the resources of one term of ownership: the time for which this worker's session holds
// its group's advisory lock, and so may fetch events.
type term struct {
	source       statements
	replica      partitionLocks
	gate         *gate.Gate
	held         *heldPartitions
	becomeLeader func()
	drain        *drain // nil unless started by [Poller.Drain]
}

// runTerms acquires the group's lock and serves until the session is lost, repeatedly. When ctx is
// done, it returns the ownership that the caller must release, or nil on a standby.
//
// statementCtx outlives ctx. Cancelling it interrupts the running statement.
func (p *Poller) runTerms(ctx, statementCtx context.Context) *partitionlock.Ownership {
	for {
		ownership := p.elector.Acquire(ctx)
		if ownership == nil {
			return nil
		}
		err := p.serve(ctx, statementCtx, ownership)
		if ctx.Err() != nil {
			return ownership
		}
		p.session.Store(nil)
		if errors.Is(err, session.ErrSilent) && p.cfg.Silent != nil {
			p.cfg.Silent()
			p.cfg.Suspect("the owner's session has gone silent")
		}
		p.elector.Abandon(ctx, ownership, err)
		_ = pause.For(ctx, time.Until(p.registerAt)) // Acquire checks ctx.
	}
}

// pooledPollInterval applies behind a transaction pooler, where no notifications arrive. It is the
// wait after a poll that found events, and doubles with each empty poll.
const pooledPollInterval = 10 * time.Millisecond

// registerBackoff is the wait after a failed registration.
const registerBackoff = time.Second

// serve registers the subscribers and delivers events on one session. It returns nil when ctx is
// done, or the error that made the session unusable.
func (p *Poller) serve(ctx, statementCtx context.Context, ownership *partitionlock.Ownership) error {
	held := newHeldPartitions(p.cfg.Share)
	if err := p.register(ctx, ownership); err != nil {
		return err
	}
	for first := true; ; first = false {
		err := p.runTerm(ctx, statementCtx, ownership, held, first)
		switch {
		case errors.Is(err, errEventsLost):
			p.log.Warn().Msg("events_replaced: the database has lost events that this worker had read, as in a failover; it reads everything again")
			p.replaceMemory(ctx)
		case errors.Is(err, errUnregistered), errors.Is(err, fetch.ErrReset):
			p.replaceMemory(ctx)
			if err := p.register(ctx, ownership); err != nil {
				return err
			}
		default:
			return err
		}
	}
}

// register records this worker's subscribers in the database. If that fails on a healthy
// connection, the worker waits without the group's lock, so that another version can take over.
func (p *Poller) register(ctx context.Context, ownership *partitionlock.Ownership) error {
	var registration int64
	err := p.identify(ctx, ownership.Conn)
	for errors.Is(err, schema.ErrCopy) && p.drain == nil { // Wait for an operator.
		p.fetchFailed(err)
		if err := pause.For(ctx, registerBackoff); err != nil {
			return err
		}
		err = p.identify(ctx, ownership.Conn)
	}
	if err == nil {
		registration, err = p.registrar.Register(ctx, ownership.Conn, ownership.GroupNumber)
	}
	if errors.Is(err, roster.ErrGroupGone) || errors.Is(err, schema.ErrRestoring) {
		return err // The elector registers the group again, or waits for the restore.
	}
	if err != nil && ctx.Err() == nil && !ownership.Conn.IsClosed() {
		p.fetchFailed(err)
		p.registerAt = time.Now().Add(registerBackoff)
	}
	if err != nil {
		return err
	}
	if p.registration != 0 && p.registration != registration {
		p.replaceMemory(ctx) // The outcomes of the events in flight can no longer be written.
	}
	p.registration = registration
	return nil
}

// runTerm sets up the session and the gate, and runs the fetch loop. It returns nil when ctx is
// done. After [errEventsLost], [errUnregistered] or [fetch.ErrReset] it can be called again on the
// same session. Any other error ends the session.
//
// first is true for the first call on a session. The database may have failed over since the
// previous session, so that call verifies the events in memory, and makes their lanes wait for
// them.
func (p *Poller) runTerm(
	ctx, statementCtx context.Context,
	ownership *partitionlock.Ownership,
	held *heldPartitions,
	first bool,
) error {
	s := session.New(ownership.Conn, ownership.PID, p.pool, p.fetchFailed)
	s.Hold = ownership.Hold
	s.RecordRoundTrip(ownership.RoundTrip)
	if p.cfg.Silent != nil {
		stopPings := s.StartPings(p.mailbox.notify)
		defer stopPings()
	}

	p.memory().Discard() // Drop events that handlers of an earlier term have requeued.
	defer p.memory().Discard()

	// Do not wait for the gate to stop. If its session hangs, the lock must still be released.
	ctx, stopGate := context.WithCancel(ctx)
	defer stopGate()
	g := p.newGate()
	replica := p.elector.NewReplica(ownership, s)
	origin := &queue.Origin{
		ServerStart:    ownership.Server.Started,
		Registration:   p.registration,
		Namespace:      p.identity.Namespace,
		TableOID:       p.identity.TableOid,
		HandlerContext: groups.WithRegistration(pgsession.WithServer(p.handlerCtx, ownership.Server), p.registration),
	}
	t := term{
		source:       fetch.New(s, p.cfg.sourceConfig(origin)),
		replica:      replica,
		gate:         g,
		held:         held,
		drain:        p.drain,
		becomeLeader: func() { p.becomeLeader(ctx, g) },
	}

	p.session.Store(s)
	if !p.cfg.Share {
		switch {
		case p.drain != nil: // A drain never waits for new events, so it needs no gate.
		case ownership.Hold != nil: // Behind a transaction pooler, the worker can only poll.
			p.paceLimits.MinInterval = min(pooledPollInterval, p.cfg.DegradedPollInterval)
			p.paceLimits.MaxInterval = p.cfg.DegradedPollInterval
			g.LeaveOpen()
		default:
			g.Start(ctx, &p.gates)
		}
		p.markStarted()
	}
	p.currentGate.Store(g)
	defer p.currentGate.Store(nil)
	defer p.stats.endTerm()

	stopWatchdog := s.StartWatchdog(statementCtx)
	defer stopWatchdog()
	if err := s.Listen(ctx); err != nil {
		return err
	}
	if first {
		if err := p.checkMemory(ctx, s); err != nil {
			return err
		}
		p.memory().AwaitInFlight()
	}
	if p.cfg.Share {
		if err := p.joinReplicas(ctx, replica, t); err != nil {
			return err
		}
	}
	if err := p.runWithRetry(ctx, s, t); err != nil {
		return err
	}
	return p.handOver(statementCtx, s, replica, held)
}

// newGate returns a gate that signals the fetch loop. The gate is the advisory lock that tells
// publishers whether to send NOTIFY.
func (p *Poller) newGate() *gate.Gate {
	wake := func() {
		p.stats.wakes.gates.Add(1)
		p.mailbox.post(func(pending *signals) { pending.wakePending = true })
		p.relay()
	}
	onChange := func() {
		p.mailbox.post(func(pending *signals) { pending.gateChanged = true })
		p.relay()
	}
	return gate.New(p.cfg.ConnectGate, wake, onChange, p.log)
}

// becomeLeader makes this worker the leader until ctx is done. The leader operates the gate for all
// replicas.
func (p *Poller) becomeLeader(ctx context.Context, g *gate.Gate) {
	p.log.Info().Msg("keeper")
	p.stats.leader.Store(true)
	g.Start(ctx, &p.gates)
	p.gates.Go(func() { p.runRelay(ctx, g) })
	// Events may have been committed without a notification while there was no leader.
	p.mailbox.post(func(pending *signals) { pending.wakePending = true })
}

// joinReplicas adds the session to the replicas that share the outbox. A session that has already
// joined keeps its partitions and, if it was the leader, that role.
func (p *Poller) joinReplicas(ctx context.Context, replica *partitionlock.Replica, t term) error {
	t.held.members = 0 // unknown until the first rebalance
	if t.held.leader {
		t.becomeLeader()
		return nil
	}
	if !t.held.joined {
		p.log.Info().Int("concurrency", p.cfg.Concurrency).
			Msg("shares_outbox: the concurrency limit applies to each worker separately")
		if err := replica.Join(ctx); err != nil {
			return err
		}
		t.held.joined = true
	}
	return replica.Release(ctx, 0) // This only notifies the other replicas to rebalance.
}

// runWithRetry runs the fetch loop, and restarts it with backoff if the server rejects a statement.
// Typical causes are a lock timeout, a cancelled query, or lack of memory. The session and its
// locks survive such errors. Each new loop reads from the start, but does not requeue events that
// handlers are working on.
func (p *Poller) runWithRetry(ctx context.Context, s *session.Session, t term) error {
	delays := backoff.NewExponentialBackOff(
		backoff.WithInitialInterval(50*time.Millisecond),
		backoff.WithMaxInterval(2*time.Second),
		backoff.WithMaxElapsedTime(0),
	)
	failingSince := time.Now()
	for {
		loop := p.newFetchLoop(t)
		err := loop.run(ctx, func() { p.onIdle(ctx, s, loop) })
		if err == nil || !s.Rejected(err) {
			return err
		}
		p.memory().Discard()
		if p.fetchHealth.Failure() == "" {
			failingSince = time.Now()
			delays.Reset()
		}
		p.fetchFailed(err)
		if inFlight, _ := p.memory().Counts(); inFlight == 0 && time.Since(failingSince) > rejectionTimeout {
			return err
		}
		_ = pause.For(ctx, delays.NextBackOff()) // The next fetch loop checks ctx.
	}
}

// onIdle runs whenever the fetch loop has nothing to do. It pings the session, and checks whether a
// drain is complete.
func (p *Poller) onIdle(ctx context.Context, s *session.Session, loop *fetchLoop) {
	p.fetchSucceeded()
	alive := s.Ping(ctx)
	if !alive {
		loop.statesFresh = false // Force a statement, which will return the session's error.
		p.mailbox.notify()
	}
	if d := p.drain; d != nil {
		settleErr := d.checkSettler(p.settler.Failure(), time.Now())
		drainErr := d.onIdle(ctx, loop)
		if err := cmp.Or(settleErr, drainErr); err != nil {
			p.quit(err)
		}
	}
}

// fetchFailed records a failed or slow statement for [Stats], and logs the start of the failure.
func (p *Poller) fetchFailed(err error) {
	changed := p.fetchHealth.Record(err)
	if changed {
		p.log.Warn().Err(err).Msg("fetch_failing")
	}
}

// fetchSucceeded clears the failure that fetchFailed recorded, and logs the recovery.
func (p *Poller) fetchSucceeded() {
	changed := p.fetchHealth.Record(nil)
	if changed {
		p.log.Info().Msg("fetch_recovered")
	}
}
