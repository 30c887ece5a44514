package poller

import (
	"context"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/partitionlock"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/readplan"
)

// TestWorkersShare simulates several replicas on one table. Partitions can move between any two
// steps, while events are handled, written, retried and committed out of order.
func TestWorkersShare(t *testing.T) {
	t.Parallel()
	for name, crashes := range map[string]bool{"orderly": false, "with lost sessions": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rapid.Check(t, func(t *rapid.T) {
				c := newCluster(t, 2+uniform(2).Draw(t, "workers"), 1+uniform(3).Draw(t, "subscribers"))
				c.crashes = crashes
				for range historySteps {
					s := c.workers[uniform(len(c.workers)).Draw(t, "worker")]
					if uniform(4).Draw(t, "balance") == 3 {
						c.rebalance(s)
					} else {
						s.step()
					}
				}
				c.finish()
			})
		})
	}
}

// cluster is a set of simulated workers that share one in-memory database.
type cluster struct {
	workers []*simulation
	locks   [pgnames.Partitions]*simulation // the holder of each partition, or nil
	crashes bool                            // workers may lose their sessions
	crashed bool                            // a session was lost, so duplicate deliveries are allowed
}

func newCluster(t *rapid.T, workers, subscribers int) *cluster {
	c := &cluster{}
	first := newSimulation(t, PerAggregate, subscribers)
	for n := range workers {
		s := first
		if n > 0 {
			s = &simulation{
				T:           t,
				db:          first.db,
				lastOutcome: first.lastOutcome,
				finished:    first.finished,
				rejected:    first.rejected,
				followers:   first.followers,
			}
			s.startWorker(*first.loop.cfg)
		}
		s.cluster = c
		c.workers = append(c.workers, s)
		c.openSession(s)
	}
	return c
}

// openSession gives a worker a new session, which holds no partitions.
func (c *cluster) openSession(s *simulation) {
	s.loop.held = &heldPartitions{shared: true, rebalanceAt: time.Now().Add(time.Hour)}
	s.loop.replica = s
	s.restartLoop()
	s.loop.memory.AwaitInFlight()
}

func (c *cluster) rebalance(s *simulation) {
	s.loop.readMailbox()
	s.loop.membersChanged = true
	s.must(s.loop.rebalance(context.Background()))
	s.Logf("worker %d has %x, leaving %x", slices.Index(c.workers, s), s.loop.held.active(), s.loop.held.leaving)
	s.checkInvariants()
}

// loseSession drops a worker's session and locks while its handlers keep running.
func (c *cluster) loseSession(s *simulation) {
	if !c.crashes {
		return
	}
	s.Logf("worker %d loses its session", slices.Index(c.workers, s))
	c.crashed = true
	for _, other := range c.workers {
		other.overlap = true
	}
	for n, holder := range c.locks {
		if holder == s {
			c.locks[n] = nil
		}
	}
	c.openSession(s)
}

// all returns all workers, or only s if c is nil.
func (c *cluster) all(s *simulation) []*simulation {
	if c == nil {
		return []*simulation{s}
	}
	return slices.Clone(c.workers)
}

// redriven notifies all workers that an operator has made events due.
func (c *cluster) redriven(s *simulation) {
	for _, other := range c.all(s) {
		other.loop.poller.Redriven()
	}
}

// running returns the events that any worker is handling. After a crash, workers may overlap, so it
// returns only those of s.
func (c *cluster) running(s *simulation) (list []*queue.Row) {
	if c == nil || c.crashed {
		return s.running
	}
	for _, other := range c.workers {
		list = append(list, other.running...)
	}
	return list
}

// unsettled returns the outcomes that the workers' loops do not yet know to be committed. After a
// crash it returns only those of s.
func (c *cluster) unsettled(s *simulation) (list []queue.Outcome) {
	if c == nil || c.crashed {
		return s.unsettled()
	}
	return c.unsettledAnywhere(s)
}

func (c *cluster) unsettledAnywhere(s *simulation) (list []queue.Outcome) {
	for _, other := range c.all(s) {
		list = append(list, other.unsettled()...)
	}
	return list
}

// finish runs all workers until they are idle, and checks that no event is left.
func (c *cluster) finish() {
	db := c.workers[0].db
	needsSweep := c.crashed
	for len(db.open) > 0 {
		db.commit(db.open[0])
	}
	db.pausedNames = nil
	db.holds = nil
	for _, s := range c.workers {
		s.quiet = true
		s.loop.statesFresh = false
		needsSweep = needsSweep || s.silentRedrive || s.foreignIDs
	}

	idleRounds := 0
	for rounds := 0; idleRounds < 4; rounds++ {
		if rounds > 5000 {
			c.workers[0].Fatalf("the workers are busy after %d rounds, want them idle: nothing new is published", rounds)
		}
		db.now++
		idle := true
		for _, s := range c.workers {
			if !needsSweep {
				s.loop.sweepAt = time.Now().Add(time.Hour)
			}
			s.deliverAll()
			c.rebalance(s)
			s.loop.readMailbox()
			task, r, _ := s.loop.choose()
			switch {
			case task != readplan.NoTask:
				s.must(s.loop.runTask(context.Background(), task, r))
				idle = false
			case s.hasWork():
				idle = false
			case s.advanceToNextRetry():
				idle = false
				idleRounds = 0
			}
		}
		if !idle {
			continue
		}
		idleRounds++
		for _, s := range c.workers {
			s.loop.pace.RestartFallback(time.Time{}, true)
			if needsSweep {
				s.sweepAll()
			}
		}
	}
	for _, s := range c.workers {
		s.Logf("the worker with %x: %s", s.partitions, s.describe())
	}
	c.workers[0].checkNothingIsLeft()
}

// Members reports a random number of replicas, so that partitions keep moving. It reports the true
// number once the simulation is finishing.
func (s *simulation) Members(context.Context, bool) (partitionlock.Membership, error) {
	if s.quiet {
		return partitionlock.Membership{Rank: slices.Index(s.cluster.workers, s), Count: len(s.cluster.workers)}, nil
	}
	return partitionlock.Membership{Count: []int{1, 2, 3, 64}[uniform(4).Draw(s.T, "members")]}, nil
}

func (s *simulation) Acquire(_ context.Context, candidates partition.Set, limit int) (taken partition.Set, err error) {
	s.interleave()
	defer s.interleave()
	from := 0
	if !s.quiet {
		from = uniform(pgnames.Partitions).Draw(s.T, "from")
	}
	for n := range pgnames.Partitions {
		n = (n + from) % pgnames.Partitions
		if candidates.Has(n) && s.cluster.locks[n] == nil && taken.Count() < limit {
			s.cluster.locks[n] = s
			taken |= 1 << n
		}
	}
	return taken, nil
}

// Release fails the test if a partition still has a running handler or an unwritten outcome.
func (s *simulation) Release(_ context.Context, partitions partition.Set) error {
	s.interleave()
	defer s.interleave()
	for n := range pgnames.Partitions {
		if !partitions.Has(n) {
			continue
		}
		if s.cluster.locks[n] != s {
			s.Fatalf("released partition %d without holding it, want only the worker's own partitions released", n)
		}
		in := func(r *queue.Row) bool { return partition.Of(r.Aggregate.ID) == n }
		if slices.ContainsFunc(s.running, in) || slices.ContainsFunc(slices.Concat(s.handled, s.unconfirmed), func(o queue.Outcome) bool { return in(o.Row) }) {
			s.Fatalf("released partition %d with a running handler or an unwritten outcome, want it held: events would repeat", n)
		}
		s.cluster.locks[n] = nil
	}
	return nil
}

func (s *simulation) TerminateStalled(context.Context) error { return nil }
