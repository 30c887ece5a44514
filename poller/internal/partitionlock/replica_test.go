package partitionlock

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/session"
)

// member is a replica that has joined its group.
type member struct {
	*Replica
	*group
	worker *worker
	sess   *session.Session
}

func (g *group) member() member {
	w := g.owner(sharing)
	sess := session.New(w.held.Conn, w.held.PID, nil, nil)
	g.t.Cleanup(sess.StartWatchdog(context.Background()))
	m := member{w.NewReplica(w.held, sess), g, w, sess}
	expect.NoError(g.t, m.Join(g.t.Context()))
	return m
}

func (m member) members(leader bool) Membership {
	m.t.Helper()
	membership, err := m.Members(m.t.Context(), leader)
	expect.NoError(m.t, err)
	return membership
}

func (m member) expectToTake(candidates partition.Set, limit int, want partition.Set, why string) {
	m.t.Helper()
	got, err := m.Acquire(m.t.Context(), candidates, limit)
	expect.NoError(m.t, err)
	if got != want {
		m.t.Fatalf("partitions taken = %v, want %v: %s", got.Numbers(), want.Numbers(), why)
	}
}

func (m member) give(partitions partition.Set) {
	m.t.Helper()
	expect.NoError(m.t, m.Release(m.t.Context(), partitions))
	expect.MustEqual(m.t, "the other replicas are notified of a release", m.notified(), true)
}

// locks counts the locks that stand for the member's partitions.
func (m member) locks() int {
	key := pgnames.KeysOf(m.worker.held.GroupNumber).Partition
	return len(m.secondKeys(m.sess.PID, key, "ExclusiveLock")) + len(m.secondKeys(m.sess.PID, key, "ShareLock"))
}

const all = partition.All

func TestPartitions(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)

	simulate(t, db, "a partition has one holder at a time", func(_ *testing.T, g *group) {
		a := g.member()
		b := g.member()
		a.expectToTake(all, 64, all, "all are free")
		b.expectToTake(all, 64, 0, "the other replica has all")
		a.give(0b0111)
		b.expectToTake(0b1110, 1, 0b0010, "it is the first candidate, and the limit is 1")
		b.expectToTake(all.Without(0b0010), 64, 0b0101, "the other replica has kept the rest")
		a.give(0b1000)
		a.expectToTake(0b0111, 3, 0, "it has given them away")
		b.expectToTake(0b11000, 2, 0b1000, "only this one was released")
	})

	simulate(t, db, "a lone replica with all partitions has a single lock", func(t *testing.T, g *group) {
		a := g.member()
		a.expectToTake(all, 64, all, "all are free")
		a.give(0)
		expect.MustEqual(t, "locks at first", a.locks(), 1)
		for range 2 {
			a.give(0b11)
			a.expectToTake(0b01, 1, 0b01, "it is free")
			a.members(true)
			expect.MustEqual(t, "locks for 63 partitions, with the shared one,", a.locks(), 64)
			a.expectToTake(0b10, 1, 0b10, "it is free")
			a.members(true)
			expect.MustEqual(t, "locks once it has all again", a.locks(), 1)
		}
	})

	simulate(t, db, "locks stay apart while another worker can take single partitions", func(t *testing.T, g *group) {
		a := g.member()
		b := g.member()
		b.expectToTake(0, 1, 0, "there is no candidate")
		expect.NoError(t, b.Leave(t.Context(), false))
		a.expectToTake(all, 64, all, "all are free")
		a.members(false)
		b.expectToTake(all, 1, 0, "the other replica has all")
	})

	simulate(t, db, "a release succeeds although the server rejects its NOTIFY", func(t *testing.T, g *group) {
		g.replace("pg_notify(text, text)", "int", "1/0")
		expect.NoError(t, g.member().Release(t.Context(), 0))
	})

	simulate(t, db, "after a failed change the locks are unknown, so the session ends", func(t *testing.T, g *group) {
		for n := 1; ; n++ {
			g.name = newName()
			a := g.member()
			a.worker.FailAt(n)
			err := changeLocksInEachWay(t.Context(), a.Replica)
			failed := a.worker.Failed()
			if failed == "" {
				expect.NoError(t, err)
				return
			}
			t.Log("failed:", failed)
			expect.Error(t, err, pgtest.ErrInjected.Error())
			onlyListed := failed == "-- name: Members :one"
			expect.MustEqual(t, "the session is usable", a.sess.Heartbeat(t.Context()) == nil, onlyListed)
			a.worker.release()
		}
	})
}

// changeLocksInEachWay takes partitions, merges and splits their locks, and releases some.
func changeLocksInEachWay(ctx context.Context, r *Replica) error {
	_, err := r.Acquire(ctx, all, 63)
	if err == nil {
		_, err = r.Acquire(ctx, 1<<63, 1)
	}
	if err == nil {
		_, err = r.Members(ctx, false)
	}
	if err == nil {
		err = r.Release(ctx, 0b01)
	}
	if err == nil {
		err = r.Release(ctx, 0b10)
	}
	return err
}

func TestMembers(t *testing.T) {
	t.Parallel()
	simulate(t, pgtest.Database(t), "replicas agree on their ranks, and have one leader", func(t *testing.T, g *group) {
		both := []member{g.member(), g.member()}
		slices.SortFunc(both, func(a, b member) int { return cmp.Compare(a.sess.PID, b.sess.PID) })
		first := both[0]
		second := both[1]
		expectView := func(whose string, got, want Membership) {
			t.Helper()
			expect.MustEqual(t, "the view of "+whose, fmt.Sprintf("%+v", got), fmt.Sprintf("%+v", want))
		}
		leading := Membership{Rank: 0, Count: 2, Leader: true, Peers: []int32{second.sess.PID}}
		expectView("the first to ask", first.members(false), leading)
		expectView("the leader", first.members(true), leading)
		expectView("the other", second.members(false), Membership{Rank: 1, Count: 2, Peers: []int32{first.sess.PID}})

		expect.NoError(t, first.Leave(t.Context(), true))
		expectView("the one that stays", second.members(false), Membership{Rank: 0, Count: 1, Leader: true})
		_, err := first.Members(t.Context(), false)
		expect.Error(t, err, "no longer among them")
	})
}
