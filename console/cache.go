package console

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/delta"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	// shortMaxAge is the cache lifetime for pages that show the current status.
	shortMaxAge = 2 * time.Second
	// longMaxAge is the cache lifetime for pages that use only a few facts from the overview.
	longMaxAge = 15 * time.Second
)

// overviewCache shares the latest overview, the status report of the whole outbox, among requests.
// The load on the database then does not grow with the number of viewers.
type overviewCache struct {
	mu         sync.Mutex // held while a request checks or refreshes the cache
	newest     atomic.Pointer[cachedOverview]
	generation atomic.Int64 // incremented by expire
	rows       delta.Cache
}

type cachedOverview struct {
	*status.Overview
	at         time.Time
	generation int64 // the cache's generation when the refresh began
}

// get returns an overview that is younger than maxAge. Concurrent callers wait for a refresh that
// is in progress.
func (c *overviewCache) get(ctx context.Context, db *pgxpool.Pool, maxAge time.Duration) (*status.Overview, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	generation := c.generation.Load()
	cached := c.newest.Load()
	if cached != nil && cached.generation == generation && time.Since(cached.at) < maxAge {
		return cached.Overview, nil
	}

	// A standby server shows no workers, so reconnect to the primary if possible. If the connection
	// URL itself points to a standby, continue with that server.
	err := pgsession.FollowPrimary(ctx, db)
	if err != nil && !errors.Is(err, pgsession.ErrStandby) {
		return nil, err
	}
	var o *status.Overview
	err = c.rows.Read(ctx, func(ctx context.Context) (err error) {
		o, err = status.Look(ctx, db)
		return err
	})
	if err != nil {
		return nil, err
	}
	c.newest.Store(&cachedOverview{o, time.Now(), generation})
	return o, nil
}

// last returns the latest overview regardless of its age, or nil if there is none yet.
func (c *overviewCache) last() *status.Overview {
	if t := c.newest.Load(); t != nil {
		return t.Overview
	}
	return nil
}

// expire forces the next get to refresh, so that the next page shows the effect of an action.
// It also expires the result of a refresh that is in progress, without waiting for it.
func (c *overviewCache) expire() { c.generation.Add(1) }
