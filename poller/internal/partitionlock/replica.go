package partitionlock

import (
	"context"
	"errors"
	"slices"

	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/session"
)

// Replica is this worker's membership among the workers that share the outbox. It acquires and
// releases partitions, the hash buckets of aggregates, as advisory locks on the worker's session.
type Replica struct {
	session *session.Session
	held    *Ownership
	elector *Elector
}

// NewReplica returns the Replica for a session that holds the group's lock.
func (e *Elector) NewReplica(held *Ownership, sess *session.Session) *Replica {
	return &Replica{session: sess, held: held, elector: e}
}

// partitionLocks records which partition locks a session holds.
//
// Each lock slows down the session's transactions. So a worker that has all partitions holds just
// one lock exclusively, the "whole" lock. A worker that locks partitions individually holds the
// whole lock in shared mode, which makes the two schemes exclude each other.
type partitionLocks struct {
	wholeExclusive bool
	wholeShared    bool
	individual     partition.Set
}

// Membership is a worker's view of the replicas that share the outbox.
type Membership struct {
	Rank   int     // this worker's zero-based position among them
	Count  int     // their number, including this worker
	Leader bool    // this worker is their leader
	Peers  []int32 // the process ids of the others
}

// Members counts the replicas, and makes this worker their leader if there is none.
// leader says whether it already has that role. If the worker is alone and holds all partitions,
// Members also merges the partition locks into one.
func (r *Replica) Members(ctx context.Context, leader bool) (m Membership, err error) {
	found, err := session.Query(ctx, r.session, "list the replicas", r.session.Queries.Members, eventsdb.MembersParams{
		MemberKeyBig: int64(r.elector.keys.Member),
		Keeper:       leader,
		KeeperKey:    r.elector.keys.Leader,
	})
	m = Membership{
		Rank:   slices.Index(found.Pids, r.held.PID),
		Count:  len(found.Pids),
		Leader: found.Keeper,
	}
	m.Peers = slices.DeleteFunc(found.Pids, func(pid int32) bool { return pid == r.held.PID })
	if err == nil && m.Rank < 0 {
		err = errors.New("list the replicas: this session is no longer among them")
	}
	if err == nil && m.Count == 1 && r.held.locks.individual == partition.All {
		err = r.mergeLocks(ctx)
	}
	return m, err
}

// Acquire locks up to limit free partitions among candidates, and returns them.
func (r *Replica) Acquire(ctx context.Context, candidates partition.Set, limit int) (taken partition.Set, err error) {
	err = r.changeLocks(ctx, "take partitions", func(ctx context.Context) error {
		if limit == partition.Count {
			r.held.locks.wholeExclusive, err = r.session.Queries.TryWhole(ctx, r.elector.keys.Partition)
			if err != nil || r.held.locks.wholeExclusive {
				taken = partition.All
				return err
			}
		}
		if !r.held.locks.wholeShared {
			r.held.locks.wholeShared, err = r.session.Queries.ShareWhole(ctx, r.elector.keys.Partition)
			if err != nil || !r.held.locks.wholeShared {
				return err
			}
		}
		taken, err = r.lockEach(ctx, candidates, limit)
		return err
	})
	return taken, err
}

func (r *Replica) lockEach(ctx context.Context, candidates partition.Set, limit int) (partition.Set, error) {
	list, err := r.session.Queries.TakePartitions(ctx, eventsdb.TakePartitionsParams{
		Partitions:   candidates.Numbers(),
		PartitionKey: r.elector.keys.Partition,
		Most:         int64(limit),
	})
	taken := partition.SetOf(list)
	r.held.locks.individual |= taken
	return taken, err
}

func (r *Replica) unlockEach(ctx context.Context, partitions partition.Set) error {
	_, err := r.session.Queries.GivePartitions(ctx, eventsdb.GivePartitionsParams{
		PartitionKey: r.elector.keys.Partition,
		Partitions:   partitions.Numbers(),
	})
	r.held.locks.individual = r.held.locks.individual.Without(partitions)
	return err
}

// Release unlocks partitions, which may be empty, and notifies the other replicas to rebalance.
func (r *Replica) Release(ctx context.Context, partitions partition.Set) error {
	return r.changeLocks(ctx, "release partitions", func(ctx context.Context) (err error) {
		if r.held.locks.wholeExclusive && partitions != 0 {
			err = r.splitLock(ctx, partition.All.Without(partitions))
		} else if partitions != 0 {
			err = r.unlockEach(ctx, partitions)
		}
		if err != nil {
			return err
		}
		channel := pgnames.OfGroup(pgnames.ReleaseChannel, r.elector.Group)
		err = r.session.Queries.Notify(ctx, eventsdb.NotifyParams{Channel: channel})
		if r.session.Rejected(err) {
			return nil // The notification queue is full. The others find out at their next poll.
		}
		return err
	})
}

// splitLock replaces the exclusive whole lock with individual locks on kept. No other worker can
// take a partition before the last step.
func (r *Replica) splitLock(ctx context.Context, kept partition.Set) (err error) {
	_, err = r.lockEach(ctx, kept, partition.Count)
	if err != nil {
		return err
	}
	r.held.locks.wholeShared, err = r.session.Queries.ShareWhole(ctx, r.elector.keys.Partition)
	if err != nil {
		return err
	}
	r.held.locks.wholeExclusive = false
	_, err = r.session.Queries.GiveWhole(ctx, r.elector.keys.Partition)
	return err
}

// mergeLocks replaces the individual locks with the exclusive whole lock. It does nothing if
// another worker shares that lock, and so is about to take partitions.
func (r *Replica) mergeLocks(ctx context.Context) error {
	return r.changeLocks(ctx, "take all partitions", func(ctx context.Context) (err error) {
		r.held.locks.wholeExclusive, err = r.session.Queries.TryWhole(ctx, r.elector.keys.Partition)
		if err != nil || !r.held.locks.wholeExclusive {
			return err
		}
		err = r.unlockEach(ctx, partition.All)
		if err != nil {
			return err
		}
		r.held.locks.wholeShared = false // keeps the record true until splitLock shares the lock again
		_, err = r.session.Queries.UnshareWhole(ctx, r.elector.keys.Partition)
		return err
	})
}

// changeLocks runs statements that take or release locks. If one fails, it aborts the session,
// because it is then unknown which locks the session holds.
func (r *Replica) changeLocks(ctx context.Context, name string, statements func(context.Context) error) error {
	err := r.session.Run(ctx, name, statements)
	if err != nil {
		r.session.Abort(err)
	}
	return err
}

// Join makes this session count as a replica.
func (r *Replica) Join(ctx context.Context) error {
	_, err := session.Query(ctx, r.session, "join the other workers", r.session.Queries.Join, r.elector.keys.Member)
	return err
}

// Leave stops this session from counting as a replica, and gives up the leader's role. The session
// keeps its partitions until it releases them.
func (r *Replica) Leave(ctx context.Context, leader bool) error {
	_, err := session.Query(ctx, r.session, "leave the other workers", r.session.Queries.Leave, eventsdb.LeaveParams{
		MemberKey: r.elector.keys.Member,
		Keeper:    leader,
		KeeperKey: r.elector.keys.Leader,
	})
	return err
}

// TerminateStalled terminates the sessions of frozen replicas, which frees their partitions. It
// warns of replicas for which it could not do that.
func (r *Replica) TerminateStalled(ctx context.Context) error {
	return r.session.Run(ctx, "look for stopped workers", func(ctx context.Context) error {
		return r.elector.inspect(ctx, r.held.Conn)
	})
}
