package member

import (
	"context"
	"errors"
	"slices"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/session"
)

// Seat is a worker's place among the replicas of its group: it locks and unlocks partitions.
type Seat struct {
	on      *session.Session
	held    *Ownership
	elector *Elector
}

// NewSeat returns the seat of a session that holds the ownership.
func (o *Elector) NewSeat(held *Ownership, on *session.Session) *Seat {
	return &Seat{on: on, held: held, elector: o}
}

// locks says which partitions a connection has locked: all by one lock, or each by its own. Who
// does the latter shares the one lock.
type locks struct {
	whole, shares bool
	each          partition.Set
}

// Membership is what a worker sees of those that share the outbox: how many they are, its place
// among them, and whether it is the one that keeps the gate.
type Membership struct {
	Rank, Count int
	Keeper      bool
}

func (s *Seat) Members(ctx context.Context, keeper bool) (m Membership, err error) {
	var found eventsdb.MembersRow
	err = s.on.Ask(ctx, "look at the other workers", func(ctx context.Context) (err error) {
		found, err = s.on.Queries.Members(ctx, eventsdb.MembersParams{MemberKeyBig: int64(s.elector.keys.Member), Keeper: keeper, KeeperKey: s.elector.keys.Keeper})
		return err
	})
	m = Membership{Rank: slices.Index(found.Pids, s.held.PID), Count: len(found.Pids), Keeper: found.Keeper}
	if err == nil && m.Rank < 0 {
		err = errors.New("look at the other workers: this session is none of them any more")
	}
	if err == nil && m.Count == 1 && s.held.locks.each == partition.All {
		err = s.unite(ctx)
	}
	return m, err
}

// Take locks partitions. Whoever has all of them has one lock for them: see TryWhole.
func (s *Seat) Take(ctx context.Context, of partition.Set, most int) (taken partition.Set, err error) {
	err = s.lock(ctx, "take partitions", func(ctx context.Context) error {
		if most == partition.Count {
			s.held.locks.whole, err = s.on.Queries.TryWhole(ctx, s.elector.keys.Partition)
			if err != nil || s.held.locks.whole {
				taken = partition.All
				return err
			}
		}
		if !s.held.locks.shares {
			s.held.locks.shares, err = s.on.Queries.ShareWhole(ctx, s.elector.keys.Partition)
			if err != nil || !s.held.locks.shares {
				return err
			}
		}
		taken, err = s.takeEach(ctx, of, most)
		return err
	})
	return taken, err
}

func (s *Seat) takeEach(ctx context.Context, of partition.Set, most int) (partition.Set, error) {
	list, err := s.on.Queries.TakePartitions(ctx, eventsdb.TakePartitionsParams{Partitions: of.Numbers(), PartitionKey: s.elector.keys.Partition, Most: int64(most)})
	taken := partition.SetOf(list)
	s.held.locks.each |= taken
	return taken, err
}

func (s *Seat) giveEach(ctx context.Context, of partition.Set) error {
	_, err := s.on.Queries.GivePartitions(ctx, eventsdb.GivePartitionsParams{PartitionKey: s.elector.keys.Partition, Partitions: of.Numbers()})
	s.held.locks.each = s.held.locks.each.Without(of)
	return err
}

// Give unlocks partitions, and tells the others to look at who is there.
func (s *Seat) Give(ctx context.Context, of partition.Set) error {
	return s.lock(ctx, "give partitions", func(ctx context.Context) (err error) {
		if s.held.locks.whole && of != 0 {
			err = s.divide(ctx, partition.All.Without(of))
		} else if of != 0 {
			err = s.giveEach(ctx, of)
		}
		if err != nil {
			return err
		}
		err = s.on.Queries.Notify(ctx, eventsdb.NotifyParams{Channel: pgnames.OfGroup(pgnames.ReleaseChannel, s.elector.Group), Payload: ""})
		if s.on.Refused(err) {
			return nil // the server's queue is full: the others find out when they look next
		}
		return err
	})
}

// divide locks partitions one by one instead of all by one lock. Nobody else can have any yet.
func (s *Seat) divide(ctx context.Context, kept partition.Set) (err error) {
	_, err = s.takeEach(ctx, kept, partition.Count)
	if err != nil {
		return err
	}
	s.held.locks.shares, err = s.on.Queries.ShareWhole(ctx, s.elector.keys.Partition)
	if err != nil {
		return err
	}
	s.held.locks.whole = false
	_, err = s.on.Queries.GiveWhole(ctx, s.elector.keys.Partition)
	return err
}

// unite has one lock instead of one for each partition, unless somebody else is about to take some.
func (s *Seat) unite(ctx context.Context) error {
	return s.lock(ctx, "take all partitions", func(ctx context.Context) (err error) {
		s.held.locks.whole, err = s.on.Queries.TryWhole(ctx, s.elector.keys.Partition)
		if err != nil || !s.held.locks.whole {
			return err
		}
		err = s.giveEach(ctx, partition.All)
		if err != nil {
			return err
		}
		s.held.locks.shares = false
		_, err = s.on.Queries.UnshareWhole(ctx, s.elector.keys.Partition)
		return err
	})
}

// lock runs statements that lock. If one fails, the session ends: it can have locks that nobody
// knows of.
func (s *Seat) lock(ctx context.Context, name string, statements func(context.Context) error) error {
	err := s.on.Ask(ctx, name, statements)
	if err != nil {
		s.on.GiveUp(err)
	}
	return err
}

// Join makes this session one of the members.
func (s *Seat) Join(ctx context.Context) error {
	return s.on.Ask(ctx, "join the other workers", func(ctx context.Context) error {
		_, err := s.on.Queries.Join(ctx, s.elector.keys.Member)
		return err
	})
}

// Leave makes this session none of the members any more. It keeps its partitions until it gives
// them.
func (s *Seat) Leave(ctx context.Context, keeper bool) error {
	return s.on.Ask(ctx, "leave the other workers", func(ctx context.Context) error {
		_, err := s.on.Queries.Leave(ctx, eventsdb.LeaveParams{MemberKey: s.elector.keys.Member, Keeper: keeper, KeeperKey: s.elector.keys.Keeper})
		return err
	})
}

func (s *Seat) EndStalled(ctx context.Context) error {
	return s.on.Ask(ctx, "look for stopped workers", func(ctx context.Context) error { return s.elector.inspect(ctx, s.held.Conn) })
}
