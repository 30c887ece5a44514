package partitionlock

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/poller/internal/session"
)

func TestPooledWorker(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)

	simulate(t, db, "it keeps all locks across a renewal, and none outside its transaction", func(t *testing.T, g *group) {
		w := g.owner(pooled)
		time.Sleep(1200 * time.Millisecond)
		keys := pgnames.KeysOf(w.held.GroupNumber)
		expect.MustEqual(t, "ownership locks", len(g.secondKeys(w.held.PID, keys.Owner, "ExclusiveLock")), 1)
		expect.MustEqual(t, "subscribers' locks", len(g.secondKeys(w.held.PID, pgnames.SubscriberLock, "ShareLock")), 2)
		var programs []int32
		for _, conn := range w.conns {
			programs = append(programs, g.secondKeys(int32(conn.PgConn().PID()), keys.Program, "ShareLock")...)
		}
		expect.MustEqual(t, "the programs that its sessions advertise", fmt.Sprint(programs), "[7]")
	})

	simulate(t, db, "a standby leaves no connection idle, which a pooler might close", func(t *testing.T, g *group) {
		g.owner(single)
		w := g.worker(pooled)
		used := make(map[*pgx.Conn]bool)
		w.afterStatement = func(conn *pgx.Conn) { used[conn] = true }
		w.expectToStandBy(3*tryInterval, "the lock is taken")
		expect.MustEqual(t, "connections in use", len(used), 3)
	})

	simulate(t, db, "it needs three connections", func(t *testing.T, g *group) {
		w := g.worker(pooled)
		connect := w.Connect
		w.Connect = func(ctx context.Context) (*pgx.Conn, error) {
			if len(w.conns) == 2 {
				return nil, errors.New("too many clients")
			}
			return connect(ctx)
		}
		expect.Error(t, w.acquire(oneAttempt), "too many clients")
		w.expectDisconnected()
	})

	simulate(t, db, "it does not keep the lock if only the lock's connection works", func(t *testing.T, g *group) {
		w := g.worker(pooled)
		w.afterStatement = func(holder *pgx.Conn) {
			for _, conn := range w.conns {
				if conn != holder {
					session.Close(t.Context(), conn)
				}
			}
		}
		expect.MustEqual(t, "a failure is reported", w.acquire(oneAttempt) != nil, true)
		w.expectDisconnected()
	})
}

func TestAfterThePoolerHasStalled(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	stall := func(g *group) (owner, standby *worker) {
		owner = g.owner(pooled)
		standby = g.worker(pooled)
		standby.expectToStandBy(oneAttempt, "the lock is taken")
		owner.release()
		time.Sleep(session.StallLimit)
		return owner, standby
	}

	simulate(t, db, "the owner gets its lock back", func(t *testing.T, g *group) {
		owner, standby := stall(g)
		standby.FailEach(t, func() error { return standby.acquire(oneAttempt) })
		owner.expectToOwn(oneAttempt, "the standby only watches the lock")
		standby.expectToStandBy(oneAttempt, "the owner is back")
		owner.release()
		standby.expectToOwn(oneAttempt, "the owner has stopped without a stall")
	})

	simulate(t, db, "a standby takes over if the owner stays away", func(_ *testing.T, g *group) {
		_, standby := stall(g)
		standby.expectToStandBy(reclaimWindow-time.Second, "the owner may still come back")
		standby.expectToOwn(2*time.Second, "the owner has had its time")
	})
}
