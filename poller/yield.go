package poller

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/poller/internal/yield"
)

// yielder runs package yield for one pool. All pollers of the process that use the pool share it.
// Otherwise each would add its own queue to those of the others.
type yielder struct {
	pool *pgxpool.Pool

	mu      sync.Mutex
	stage   yield.Pool
	stepAt  time.Time // of the last step
	open    bool      // whether that step has left a window open
	members []*yieldMember
}

// yieldMember holds the windows of one poller.
type yieldMember struct {
	poller  *Poller
	windows []yield.Window // one for each subscriber
	warned  bool           // handlers_held_back was logged for the current backlog
}

// yielders holds the yielder of each pool that a running poller yields to.
var yielders = struct {
	sync.Mutex
	byPool map[*pgxpool.Pool]*yielder
}{byPool: make(map[*pgxpool.Pool]*yielder)}

// joinYielder adds p to the yielder of its pool.
func joinYielder(p *Poller) (y *yielder, leave func()) {
	yielders.Lock()
	defer yielders.Unlock()
	y = yielders.byPool[p.cfg.Pool]
	if y == nil {
		y = &yielder{pool: p.cfg.Pool}
		yielders.byPool[y.pool] = y
	}
	member := &yieldMember{poller: p, windows: make([]yield.Window, len(p.cfg.Subscribers))}
	y.mu.Lock()
	defer y.mu.Unlock()
	y.members = append(y.members, member)

	return y, func() {
		yielders.Lock()
		defer yielders.Unlock()
		y.mu.Lock()
		defer y.mu.Unlock()
		y.members = slices.DeleteFunc(y.members, func(m *yieldMember) bool { return m == member })
		if len(y.members) == 0 {
			delete(yielders.byPool, y.pool)
		}
	}
}

// openWindow implements [queue.Limits.OpenWindow].
func (p *Poller) openWindow() int {
	pause.Signal(p.windowOpened)
	return yield.FirstLimit
}

// yieldToPool adjusts the subscribers' windows until ctx is done. It sleeps while all are closed.
func (p *Poller) yieldToPool(ctx context.Context) {
	y, leave := joinYielder(p)
	defer leave()
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.windowOpened:
		}
		for open := true; open && ctx.Err() == nil; {
			open = y.step()
			_ = pause.For(ctx, yield.Interval) // The loop checks ctx.
		}
	}
}

// step adjusts the windows of all members, unless another member has just done so. It reports
// whether a further step is needed.
func (y *yielder) step() (again bool) {
	y.mu.Lock()
	defer y.mu.Unlock()
	if y.open && time.Since(y.stepAt) < yield.Interval {
		return true
	}
	var windows []*yield.Window
	for _, m := range y.members {
		for i := range m.windows {
			m.windows[i].Record(m.poller.memory().subscribers[i].lanes.TakeCalls())
			windows = append(windows, &m.windows[i])
		}
	}
	reading := readPool(y.pool)
	y.stepAt = reading.At
	y.open = y.stage.Step(reading, windows)
	for _, m := range y.members {
		m.apply(reading.Size)
	}
	return y.open
}

// apply passes the limits to the queues, and logs a lasting reduction once.
func (m *yieldMember) apply(poolSize int) {
	p := m.poller
	var yielding []string
	reduced := false
	for i, s := range p.memory().subscribers {
		w := &m.windows[i]
		s.lanes.SetWindow(w.Limit())
		reduced = reduced || w.Reduced()
		if w.Yields() && !m.warned {
			yielding = append(yielding, s.Name)
		}
	}
	p.handlers.Start()
	if reduced && !m.warned {
		p.log.Warn().Strs("subscribers", yielding).Int("connections", poolSize).
			Msg("handlers_held_back: their calls would only wait for the service's pool; to drain faster, raise pool_max_conns, or give the handlers a pool of their own")
	}
	m.warned = reduced
}

func readPool(pool *pgxpool.Pool) yield.Reading {
	stat := pool.Stat()
	return yield.Reading{
		At:       time.Now(),
		Size:     int(stat.MaxConns()),
		Full:     stat.AcquiredConns()+stat.ConstructingConns() >= stat.MaxConns(),
		Acquired: stat.AcquireCount(),
		Waited:   stat.EmptyAcquireWaitTime(),
	}
}
