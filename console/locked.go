package console

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/incident"
	"github.com/outbox/outbox/internal/lib/pgsession"
)

// watchForLocks ends a page's context if the page waits for a locked table. The lock then is the
// context's cause. An action is left alone, since it has a lock timeout of its own.
func (c *Console) watchForLocks(ctx context.Context, method string) (watched context.Context, stop func()) {
	if method == http.MethodPost {
		return ctx, func() {}
	}
	watched, cancel := context.WithCancelCause(ctx)
	stopWatch := incident.Watch(watched, c.findLock, func(lock *incident.Incident) { cancel(lock) })
	return watched, func() {
		stopWatch()
		cancel(nil)
	}
}

// findLock shares one check among all pages that wait, because it may need a connection beside the
// pool.
func (c *Console) findLock(ctx context.Context) (lock *incident.Incident, err error) {
	check := &c.lockCheck
	if !check.turn.TryLock() {
		return check.recent(), nil
	}
	defer check.turn.Unlock()
	err = pgsession.EvenIfFull(ctx, c.cfg.DB, func(conn *pgx.Conn) error {
		lock, err = incident.FindLock(ctx, eventsdb.New(pgsession.Statements(conn)), incident.Workers{})
		return err
	})
	check.last.Store(&foundLock{lock, time.Now()})
	return lock, err
}

// lockCheck has the latest result of [Console.findLock].
type lockCheck struct {
	turn sync.Mutex
	last atomic.Pointer[foundLock]
}

type foundLock struct {
	lock *incident.Incident
	at   time.Time
}

func (c *lockCheck) recent() *incident.Incident {
	if found := c.last.Load(); found != nil && time.Since(found.at) < fresh {
		return found.lock
	}
	return nil
}

// showLock stands in for any page while a table cannot be read.
func (c *Console) showLock(w http.ResponseWriter, r *http.Request, lock admin.Problem) {
	c.cfg.Log.Warn().Str("error", lock.Title).Str("page", r.URL.Path).Msg("console_failed")
	p := &overviewPage{
		frame:    frame{Title: lock.Title, Every: 5},
		Verdict:  admin.Bad,
		Headline: incident.LockedHeadline,
		Summary:  incident.LockedSummary,
		Wrong:    []problem{viewProblem(lock)},
	}
	_ = c.render(w, "overview", http.StatusServiceUnavailable, p)
}
