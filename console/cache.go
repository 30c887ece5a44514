package console

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// How old an overview may be: ten viewers must not cost ten times as much.
const (
	fresh = 2 * time.Second  // for the overview itself
	known = 15 * time.Second // for other pages, which take only some facts from it
)

// overviewCache has the newest overview.
type overviewCache struct {
	turn   sync.Mutex // of whoever reads the database
	newest atomic.Pointer[taken]
}

type taken struct {
	*admin.Overview
	at time.Time
}

// get returns an overview that is no older than an age. Whoever comes while another one reads it
// waits for that.
func (c *overviewCache) get(ctx context.Context, db *pgxpool.Pool, age time.Duration) (*admin.Overview, error) {
	c.turn.Lock()
	defer c.turn.Unlock()
	if t := c.newest.Load(); t != nil && time.Since(t.at) < age {
		return t.Overview, nil
	}
	// A standby shows no workers. If the address itself leads to one, the console goes on with it.
	err := pgsession.FollowPrimary(ctx, db)
	if err != nil && !errors.Is(err, pgsession.ErrStandby) {
		return nil, err
	}
	o, err := admin.Look(ctx, db)
	if err != nil {
		return nil, err
	}
	c.newest.Store(&taken{o, time.Now()})
	return o, nil
}

// last returns the newest overview, however old; nil: none yet.
func (c *overviewCache) last() *admin.Overview {
	if t := c.newest.Load(); t != nil {
		return t.Overview
	}
	return nil
}

// forget makes the next page show what an action has changed.
func (c *overviewCache) forget() {
	if t := c.newest.Load(); t != nil {
		c.newest.Store(&taken{t.Overview, time.Time{}})
	}
}
