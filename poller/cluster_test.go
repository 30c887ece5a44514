package poller

import (
	"context"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/poller/internal/member"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/queue"
)

// TestWorkersShare has several workers share one table. Partitions change hands between any two
// steps, while events are handled, settled, retried, redriven and committed late.
func TestWorkersShare(t *testing.T) {
	t.Parallel()
	for name, crashes := range map[string]bool{"orderly": false, "with lost sessions": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rapid.Check(t, func(t *rapid.T) {
				c := newCluster(t, 2+below(2).Draw(t, "workers"), 1+below(3).Draw(t, "subscribers"))
				c.crashes = crashes
				for range historySteps {
					w := c.worlds[below(len(c.worlds)).Draw(t, "worker")]
					if below(4).Draw(t, "balance") == 3 {
						c.balance(w)
					} else {
						w.step()
					}
				}
				c.finish()
			})
		})
	}
}

// cluster is some workers on one table.
type cluster struct {
	worlds  []*world
	locks   [Partitions]*world
	crashes bool // sessions are lost
	crashed bool // one was: two workers can have got an event
}

func newCluster(t *rapid.T, workers, subscribers int) *cluster {
	c := &cluster{}
	first := newWorld(t, PerAggregate, subscribers)
	for n := range workers {
		w := first
		if n > 0 {
			w = &world{T: t, db: first.db, fate: first.fate, closed: first.closed, refused: first.refused, followers: first.followers}
			w.employ(*first.loop.cfg)
		}
		w.cluster = c
		c.worlds = append(c.worlds, w)
		c.begin(w)
	}
	return c
}

// begin is a session that has just been opened.
func (c *cluster) begin(w *world) {
	w.loop.held = &heldPartitions{shared: true, next: time.Now().Add(time.Hour)}
	w.loop.seat = w
	w.beginAnew()
}

func (c *cluster) balance(w *world) {
	w.loop.readInbox()
	w.loop.moved = true
	w.must(w.loop.balance(context.Background()))
	w.Logf("worker %d has %x, leaving %x", slices.Index(c.worlds, w), w.loop.held.mine(), w.loop.held.leaving)
	w.check()
}

// lose has a worker lose its session, while its handlers are at work.
func (c *cluster) lose(w *world) {
	if !c.crashes {
		return
	}
	w.Logf("worker %d loses its session", slices.Index(c.worlds, w))
	c.crashed = true
	for _, other := range c.worlds {
		other.overlap = true
	}
	for n, by := range c.locks {
		if by == w {
			c.locks[n] = nil
		}
	}
	c.begin(w)
}

// all returns the workers; the only one if there is no cluster.
func (c *cluster) all(w *world) []*world {
	if c == nil {
		return []*world{w}
	}
	return slices.Clone(c.worlds)
}

// redriven tells all workers that somebody has made events due.
func (c *cluster) redriven(w *world) {
	for _, other := range c.all(w) {
		other.loop.poller.Redriven()
	}
}

// running returns what is being handled anywhere. After a crash only this worker's counts.
func (c *cluster) running(w *world) (list []*queue.Row) {
	if c == nil || c.crashed {
		return w.running
	}
	for _, other := range c.worlds {
		list = append(list, other.running...)
	}
	return list
}

// unsettled returns the outcomes of which a loop has not taken in the settlement. After a crash
// only those of this worker count.
func (c *cluster) unsettled(w *world) (list []queue.Outcome) {
	if c == nil || c.crashed {
		return w.unsettled()
	}
	return c.unsettledAnywhere(w)
}

func (c *cluster) unsettledAnywhere(w *world) (list []queue.Outcome) {
	for _, other := range c.all(w) {
		list = append(list, other.unsettled()...)
	}
	return list
}

// finish has all workers go on until nothing is left to do.
func (c *cluster) finish() {
	db := c.worlds[0].db
	silently := c.crashed
	for len(db.open) > 0 {
		db.commit(db.open[0])
	}
	db.pausedNames = nil
	for _, w := range c.worlds {
		w.quiet = true
		w.loop.knowsStates = false
		silently = silently || w.silently || w.foreign
	}
	for calm, rounds := 0, 0; calm < 4; rounds++ {
		if rounds > 5000 {
			c.worlds[0].Fatal("does not come to rest")
		}
		db.now++
		idle := true
		for _, w := range c.worlds {
			if !silently {
				w.loop.sweepAt = time.Now().Add(time.Hour)
			}
			w.work()
			c.balance(w)
			w.loop.readInbox()
			switch work, _ := w.loop.choose(); {
			case work != nil:
				w.must(work(context.Background()))
				idle = false
			case w.ready():
				idle = false
			case w.advanceToNextRetry():
				idle = false
				calm = 0
			}
		}
		if !idle {
			continue
		}
		calm++
		for _, w := range c.worlds {
			w.loop.pace.RestartPoll(time.Time{}, true)
			if silently {
				w.sweepAll()
			}
		}
	}
	for _, w := range c.worlds {
		w.Logf("the worker with %x: %s", w.mine, w.describe())
	}
	c.worlds[0].checkNothingIsLeft()
}

// Members lets the quota be anything, so that partitions move all the time.
func (w *world) Members(context.Context, bool) (member.Membership, error) {
	if w.quiet {
		return member.Membership{Rank: slices.Index(w.cluster.worlds, w), Count: len(w.cluster.worlds)}, nil
	}
	return member.Membership{Count: []int{1, 2, 3, 64}[below(4).Draw(w.T, "members")]}, nil
}

func (w *world) Take(_ context.Context, of partition.Set, most int) (taken partition.Set, err error) {
	w.between()
	defer w.between()
	from := 0
	if !w.quiet {
		from = below(Partitions).Draw(w.T, "from")
	}
	for n := range Partitions {
		n = (n + from) % Partitions
		if of.Has(n) && w.cluster.locks[n] == nil && taken.Count() < most {
			w.cluster.locks[n] = w
			taken |= 1 << n
		}
	}
	return taken, nil
}

func (w *world) Give(_ context.Context, of partition.Set) error {
	w.between()
	defer w.between()
	for n := range Partitions {
		if !of.Has(n) {
			continue
		}
		if w.cluster.locks[n] != w {
			w.Fatalf("gave partition %d, which it did not have", n)
		}
		in := func(r *queue.Row) bool { return partition.Of(r.Aggregate.ID) == n }
		if slices.ContainsFunc(w.running, in) || slices.ContainsFunc(slices.Concat(w.handled, w.unknown), func(o queue.Outcome) bool { return in(o.Row) }) {
			w.Fatalf("gave partition %d, of which something is being handled or not written", n)
		}
		w.cluster.locks[n] = nil
	}
	return nil
}

func (w *world) EndStalled(context.Context) error { return nil }
