package poller

import (
	"context"
	"errors"
	"slices"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/poller/internal/partition"
)

// locks says which partitions a connection has locked: all by one lock, or each by its own. Who
// does the latter shares the one lock.
type locks struct {
	whole, shares bool
	each          partition.Set
}

// membership is what a worker sees of those that share the outbox: how many they are, its place
// among them, and whether it is the one that keeps the gate.
type membership struct {
	rank, count int
	keeper      bool
}

func (s *session) members(ctx context.Context, keeper bool) (m membership, err error) {
	var found eventsdb.MembersRow
	err = s.ask(ctx, "look at the other workers", func(ctx context.Context) (err error) {
		found, err = s.queries.Members(ctx, eventsdb.MembersParams{MemberKeyBig: int64(s.keys.Member), Keeper: keeper, KeeperKey: s.keys.Keeper})
		return err
	})
	m = membership{rank: slices.Index(found.Pids, s.pid), count: len(found.Pids), keeper: found.Keeper}
	if err == nil && m.rank < 0 {
		err = errors.New("look at the other workers: this session is none of them any more")
	}
	if err == nil && m.count == 1 && s.locks.each == partition.All {
		err = s.unite(ctx)
	}
	return m, err
}

// take locks partitions. Whoever has all of them has one lock for them: see TryWhole.
func (s *session) take(ctx context.Context, of partition.Set, most int) (taken partition.Set, err error) {
	err = s.lock(ctx, "take partitions", func(ctx context.Context) error {
		if most == Partitions {
			if s.locks.whole, err = s.queries.TryWhole(ctx, s.keys.Partition); err != nil || s.locks.whole {
				taken = partition.All
				return err
			}
		}
		if !s.locks.shares {
			if s.locks.shares, err = s.queries.ShareWhole(ctx, s.keys.Partition); err != nil || !s.locks.shares {
				return err
			}
		}
		taken, err = s.takeEach(ctx, of, most)
		return err
	})
	return taken, err
}

func (s *session) takeEach(ctx context.Context, of partition.Set, most int) (partition.Set, error) {
	list, err := s.queries.TakePartitions(ctx, eventsdb.TakePartitionsParams{Partitions: of.Numbers(), PartitionKey: s.keys.Partition, Most: int64(most)})
	taken := partition.SetOf(list)
	s.locks.each |= taken
	return taken, err
}

func (s *session) giveEach(ctx context.Context, of partition.Set) error {
	_, err := s.queries.GivePartitions(ctx, eventsdb.GivePartitionsParams{PartitionKey: s.keys.Partition, Partitions: of.Numbers()})
	s.locks.each = s.locks.each.Without(of)
	return err
}

// give unlocks partitions, and tells the others to look at who is there.
func (s *session) give(ctx context.Context, of partition.Set) error {
	return s.lock(ctx, "give partitions", func(ctx context.Context) (err error) {
		if s.locks.whole && of != 0 {
			err = s.divide(ctx, partition.All.Without(of))
		} else if of != 0 {
			err = s.giveEach(ctx, of)
		}
		if err != nil {
			return err
		}
		err = s.queries.Notify(ctx, eventsdb.NotifyParams{Channel: s.release, Payload: ""})
		if s.refused(err) {
			return nil // the server's queue is full: the others find out when they look next
		}
		return err
	})
}

// divide locks partitions one by one instead of all by one lock. Nobody else can have any yet.
func (s *session) divide(ctx context.Context, kept partition.Set) (err error) {
	if _, err = s.takeEach(ctx, kept, Partitions); err != nil {
		return err
	}
	if s.locks.shares, err = s.queries.ShareWhole(ctx, s.keys.Partition); err != nil {
		return err
	}
	s.locks.whole = false
	_, err = s.queries.GiveWhole(ctx, s.keys.Partition)
	return err
}

// unite has one lock instead of one for each partition, unless somebody else is about to take some.
func (s *session) unite(ctx context.Context) error {
	return s.lock(ctx, "take all partitions", func(ctx context.Context) (err error) {
		if s.locks.whole, err = s.queries.TryWhole(ctx, s.keys.Partition); err != nil || !s.locks.whole {
			return err
		}
		if err = s.giveEach(ctx, partition.All); err != nil {
			return err
		}
		s.locks.shares = false
		_, err = s.queries.UnshareWhole(ctx, s.keys.Partition)
		return err
	})
}

// lock runs statements that lock. If one fails, the session ends: it can have locks that nobody
// knows of.
func (s *session) lock(ctx context.Context, name string, statements func(context.Context) error) error {
	err := s.ask(ctx, name, statements)
	if err != nil {
		s.giveUp(err)
	}
	return err
}

// join makes this session one of the members.
func (s *session) join(ctx context.Context) error {
	return s.ask(ctx, "join the other workers", func(ctx context.Context) error {
		_, err := s.queries.Join(ctx, s.keys.Member)
		return err
	})
}

// leave makes this session none of the members any more. It keeps its partitions until it gives
// them.
func (s *session) leave(ctx context.Context, keeper bool) error {
	return s.ask(ctx, "leave the other workers", func(ctx context.Context) error {
		_, err := s.queries.Leave(ctx, eventsdb.LeaveParams{MemberKey: s.keys.Member, Keeper: keeper, KeeperKey: s.keys.Keeper})
		return err
	})
}

func (s *session) endStalled(ctx context.Context) error {
	return s.ask(ctx, "look for stopped workers", func(ctx context.Context) error { return s.inspect(ctx, s.conn) })
}
