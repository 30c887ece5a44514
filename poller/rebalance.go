package poller

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/partitionlock"
	"github.com/outbox/outbox/poller/internal/session"
)

// heldPartitions tracks this worker's share of the outbox. Replicas divide the partitions among
// themselves with advisory locks. For one worker, a partition is in one of three states:
//
//	elsewhere  not locked by this worker, which skips its events
//	held       locked; the worker fetches and handles its events
//	leaving    locked until its events in flight are settled; no new handler starts
//
// The locks belong to the session that fetches, so losing that session loses all partitions.
type heldPartitions struct {
	locked  partition.Set // held or leaving
	leaving partition.Set

	shared  bool    // [Config.Share]; if false, the worker always holds all partitions
	members int     // number of replicas, including this one
	peers   []int32 // the process ids of the others' sessions
	joined  bool    // the other replicas count this session as a member
	leader  bool    // this worker is the leader among the replicas

	rebalanceAt time.Time // when to count the replicas again
	stable      bool      // the last rebalance has left this worker with its quota
	stableAt    time.Time // the last rebalance at which no partition was leaving
	warnedStuck bool      // partitions_stuck has been logged since then
	inspectedAt time.Time // the last check for frozen replicas
}

// newHeldPartitions returns the state at the start of a session.
func newHeldPartitions(shared bool) *heldPartitions {
	if shared {
		return &heldPartitions{shared: true}
	}
	return &heldPartitions{locked: partition.All, members: 1}
}

// leads reports whether this worker operates the gate for its group.
func (h *heldPartitions) leads() bool { return h.leader || !h.shared }

// active returns the partitions whose events this worker fetches and handles.
func (h *heldPartitions) active() partition.Set { return h.locked.Without(h.leaving) }

const (
	// rebalanceInterval is how often a worker counts the replicas while partitions are moving.
	rebalanceInterval = 250 * time.Millisecond
	// rebalanceIntervalStable applies otherwise. It can be long, because a replica that joins or
	// leaves sends a notification, and watchPeers notices one that is killed.
	rebalanceIntervalStable = 5 * time.Second
	// idleRebalanceDelay postpones that count while there are no events, which a lost notification
	// could delay.
	idleRebalanceDelay = 25 * time.Second
)

// scheduleRebalance sets the time of the next rebalance, with 20% jitter.
func (h *heldPartitions) scheduleRebalance(now time.Time, stable bool) {
	h.stable = stable
	interval := rebalanceInterval
	if stable {
		interval = rebalanceIntervalStable
	}
	h.rebalanceAt = now.Add(interval*4/5 + rand.N(interval*2/5))
}

// watchPeers requests a rebalance unless all other replicas are active. Checking their sessions
// costs far less than a rebalance, which reads all locks of the server.
func (l *fetchLoop) watchPeers(active int) {
	silent := active < len(l.held.peers)
	l.stats.peerSilent.Store(silent)
	l.membersChanged = l.membersChanged || silent
}

// needsRebalance reports whether a rebalance is due now, and returns the time of the next periodic
// one. That time is zero if the worker does not share the outbox.
func (l *fetchLoop) needsRebalance(now time.Time) (ready bool, next time.Time) {
	held := l.held
	if !held.shared {
		return false, time.Time{}
	}
	next = held.rebalanceAt
	if held.stable && l.caughtUp() && l.cfg.Listening() {
		next = next.Add(idleRebalanceDelay)
	}
	if l.membersChanged || !now.Before(next) {
		return true, next
	}
	canRelease := held.leaving != 0 && l.memory.Idle(held.leaving) != 0
	return canRelease, next
}

// applyPartitions passes the current partitions to the queues, the queries and the statistics.
func (l *fetchLoop) applyPartitions() {
	l.memory.SetPartitions(l.held.active())
	l.source.SetPartitions(l.held.active())
	l.stats.partitions.Store(int64(l.held.locked.Count()))
}

// rebalance moves this worker towards its quota, an equal share of the partitions. It also takes
// over as leader if there is none, and terminates the sessions of frozen replicas.
func (l *fetchLoop) rebalance(ctx context.Context) error {
	held := l.held
	now := time.Now()
	if err := l.releasePartitions(ctx); err != nil {
		return err
	}
	if !l.membersChanged && now.Before(held.rebalanceAt) {
		return nil
	}
	l.membersChanged = false

	members, err := l.replica.Members(ctx, held.leader)
	if err != nil {
		return err
	}
	if members.Leader && !held.leader {
		held.leader = true
		l.becomeLeader()
	}
	// A new replica is inspected at once, to warn of its login before it can freeze.
	hasNewPeer := slices.ContainsFunc(members.Peers, func(pid int32) bool { return !slices.Contains(held.peers, pid) })
	held.peers = members.Peers
	if members.Count != held.members {
		l.statesFresh = false // The interval between reads depends on the number.
		held.members = members.Count
		l.stats.members.Store(int64(members.Count))
		l.relay() // A new replica has missed the earlier wake-ups.
	}
	quota := partition.Quota(members.Rank, members.Count)
	if err := l.applyQuota(ctx, quota); err != nil {
		return err
	}
	stable := held.leaving == 0 && held.locked.Count() == quota
	suspicious := !stable || l.stats.peerSilent.Load()
	if hasNewPeer || suspicious && now.Sub(held.inspectedAt) > partitionlock.InspectInterval {
		held.inspectedAt = now
		if err := l.replica.TerminateStalled(ctx); err != nil {
			return err
		}
	}
	held.scheduleRebalance(now, stable)
	l.warnIfStuck(now)
	l.markStarted()
	return nil
}

// warnIfStuck logs once if partitions have been leaving for too long. No worker starts their events
// in the meantime.
func (l *fetchLoop) warnIfStuck(now time.Time) {
	held := l.held
	switch {
	case held.leaving == 0 || held.stableAt.IsZero():
		held.stableAt = now
		held.warnedStuck = false
	case !held.warnedStuck && now.Sub(held.stableAt) > partitionlock.StalledAfter:
		held.warnedStuck = true
		l.log.Warn().Int("partitions", held.leaving.Count()).
			Msg("partitions_stuck: their events wait until a handler returns and its outcome is written")
	}
}

// releasePartitions unlocks the leaving partitions that have no events in flight.
func (l *fetchLoop) releasePartitions(ctx context.Context) error {
	held := l.held
	done := l.memory.Idle(held.leaving)
	if done == 0 {
		return nil
	}
	if err := l.replica.Release(ctx, done); err != nil {
		return err
	}
	held.locked = held.locked.Without(done)
	held.leaving = held.leaving.Without(done)
	l.applyPartitions()
	l.log.Info().Int("given", done.Count()).Int("has", held.locked.Count()).Int("workers", held.members).
		Msg("partitions_given")
	return nil
}

// applyQuota acquires or releases partitions so that quota of them are active. It prefers to
// release idle partitions, which can be handed over at once.
func (l *fetchLoop) applyQuota(ctx context.Context, quota int) error {
	held := l.held
	switch missing := quota - held.active().Count(); {
	case missing < 0:
		excess := -missing
		idle := l.memory.Idle(held.active()).First(excess)
		busy := held.active().Without(idle).First(excess - idle.Count())
		held.leaving |= idle | busy
		l.applyPartitions()
		return l.releasePartitions(ctx)
	case missing > 0:
		reclaimed := held.leaving.First(missing) // These are still locked, so use them first.
		if reclaimed != 0 {
			held.leaving = held.leaving.Without(reclaimed)
			l.restartReaders()
		}
		return l.acquirePartitions(ctx, missing-reclaimed.Count())
	}
	return nil
}

// acquirePartitions locks up to limit free partitions.
func (l *fetchLoop) acquirePartitions(ctx context.Context, limit int) error {
	if limit == 0 || l.held.locked == partition.All {
		return nil
	}
	held := l.held
	gained, err := l.replica.Acquire(ctx, partition.All.Without(held.locked), limit)
	if err != nil || gained == 0 {
		return err
	}
	held.locked |= gained
	l.restartReaders()
	l.log.Info().Int("taken", gained.Count()).Int("has", held.locked.Count()).Int("workers", held.members).
		Msg("partitions_taken")
	return nil
}

// restartReaders makes all readers scan from the start. Their cursors may have skipped events in
// partitions that this worker did not hold before.
func (l *fetchLoop) restartReaders() {
	l.applyPartitions()
	for _, r := range l.readers {
		r.restart()
	}
	l.statesFresh = false
	l.stamper.Review()
}

// heartbeatInterval is how often a stopping worker runs a statement. The other replicas assume that
// an idle session belongs to a frozen process, and terminate it.
const heartbeatInterval = time.Second

// handOver keeps the session in use during a shutdown, until the handlers have returned. A replica
// that shares the outbox releases each partition as soon as it has no events in flight, so that a
// slow handler delays only its own partition. The other locks are released with the session.
func (p *Poller) handOver(ctx context.Context, s *session.Session, replica *partitionlock.Replica, held *heldPartitions) error {
	var remaining partition.Set
	if held.shared {
		remaining = held.locked
		if err := replica.Leave(ctx, held.leader); err != nil && !s.Rejected(err) {
			return err
		}
	}

	heartbeat := time.NewTicker(heartbeatInterval)
	defer heartbeat.Stop()
	announced := !held.shared // The first unlock also tells the others that this replica has left.
	for !p.handlersDone.Load() {
		for _, list := range p.mailbox.take().settled {
			p.memory().ApplySettlements(list)
		}
		if idle := p.memory().Idle(remaining); idle != 0 || !announced {
			if err := replica.Release(ctx, idle); err != nil {
				return err
			}
			remaining = remaining.Without(idle)
			announced = true
			p.stats.partitions.Store(int64(remaining.Count()))
		}
		select {
		case <-p.mailbox.wake:
		case <-heartbeat.C:
			if err := s.Heartbeat(ctx); err != nil && !s.Rejected(err) {
				return err
			}
		}
	}
	return nil
}
