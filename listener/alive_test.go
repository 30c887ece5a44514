package listener

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// checks counts the calls of Config.Alive, and the probes that were sent.
type checks struct{ alive, probes atomic.Int64 }

func (n *checks) through(pool *pgxpool.Pool) func(*Config) {
	return func(c *Config) {
		send := c.SendProbe
		c.SendProbe = func(ctx context.Context, payload string) error {
			n.probes.Add(1)
			return send(ctx, payload)
		}
		c.Alive = func(ctx context.Context, conn *pgx.Conn) bool {
			n.alive.Add(1)
			return pgsession.Alive(ctx, pool, conn)
		}
	}
}

func TestAlive(t *testing.T) {
	t.Parallel()
	longTimeout := func(c *Config) { c.probeTimeout = testTimeout }

	t.Run("replaces routine probes, and notifications still arrive", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		n := &checks{}
		b := start(t, db.Pool, db.URL, n.through(db.Pool), longTimeout)
		b.nextHealthy()
		b.wake()
		b.eventually("four checks", func() bool { return n.alive.Load()+n.probes.Load() > 4 })
		if probes := n.probes.Load(); probes != 1 {
			t.Errorf("%d probes, want only the first", probes)
		}
		b.notify(workChannel)
		b.wake()
	})

	t.Run("does not end a suspicion that arises meanwhile", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		n := &checks{}
		suspected := make(chan struct{})
		b := start(t, db.Pool, db.URL, n.through(db.Pool), longTimeout, func(c *Config) {
			c.Alive = func(context.Context, *pgx.Conn) bool { n.alive.Add(1); <-suspected; return true }
		})
		b.eventually("a check", func() bool { return n.alive.Load() > 0 })
		b.Suspect("unannounced work")
		close(suspected)
		b.eventually("healthy", b.Healthy)
		if probes := n.probes.Load(); probes != 2 {
			t.Errorf("%d probes, want 2", probes)
		}
	})

	t.Run("leaves the probes on if the pool leads elsewhere", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		n := &checks{}
		b := start(t, db.Pool, db.URL, n.through(pgtest.EmptyDatabase(t).Pool), longTimeout)
		b.eventually("three probes", func() bool { return n.probes.Load() >= 3 })
	})

	t.Run("does not hide a silent connection", func(t *testing.T) {
		t.Parallel()
		db := pgtest.EmptyDatabase(t)
		n := &checks{}
		proxy := db.Proxy(t)
		b := start(t, db.Pool, db.Through(t, proxy), n.through(db.Pool))
		b.nextHealthy()
		proxy.Blackhole()
		defer proxy.Heal()
		if s := b.nextDegraded(); !strings.Contains(s.Reason, "went silent") {
			t.Errorf("state %+v", s)
		}
	})
}
