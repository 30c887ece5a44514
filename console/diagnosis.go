package console

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// watchDatabase ends the context of a page that waits for a locked table. The overview also ends
// if it gets no connection or no answer; other pages wait, so that an operator can still act. The
// reason is the context's cause. An action is left alone, since it has a lock timeout of its own.
func (c *Console) watchDatabase(ctx context.Context, r *http.Request) (watched context.Context, stop func()) {
	if r.Method == http.MethodPost {
		return ctx, func() {}
	}
	watched, cancel := context.WithCancelCause(ctx)
	find := func(ctx context.Context) (*incident.Incident, error) {
		found := c.diagnoses.get(ctx, c.cfg.DB)
		if found.unavailable != nil && r.URL.Path == "/" {
			cancel(found.unavailable)
		}
		return found.lock, nil
	}
	stopWatch := incident.Watch(watched, find, func(lock *incident.Incident) { cancel(lock) })
	return watched, func() {
		stopWatch()
		cancel(nil)
	}
}

// diagnosis says why pages wait. The zero value means that no reason is known.
type diagnosis struct {
	at   time.Time
	lock *incident.Incident
	// unavailable is set if the pool is full, or the database is silent.
	unavailable error
}

// diagnosisCache shares one diagnosis among all pages that wait, because it may need a connection
// beside the pool.
type diagnosisCache struct {
	turn sync.Mutex
	last atomic.Pointer[diagnosis]
}

// get makes a diagnosis. While another page does so, it returns a recent one.
func (c *diagnosisCache) get(ctx context.Context, db *pgxpool.Pool) diagnosis {
	if c.turn.TryLock() {
		defer c.turn.Unlock()
		c.last.Store(diagnose(ctx, db))
	}
	if found := c.last.Load(); found != nil && time.Since(found.at) < fresh {
		return *found
	}
	return diagnosis{}
}

// diagnosisTimeout is how long the database may take to show its locks.
const diagnosisTimeout = 3 * time.Second

var errNoAnswer = errors.New("no answer, not even about locks; " + incident.FullPoolerAdvice)

func diagnose(ctx context.Context, db *pgxpool.Pool) *diagnosis {
	found := &diagnosis{}
	asking, cancel := context.WithTimeout(ctx, diagnosisTimeout)
	defer cancel()
	err := pgsession.EvenIfFull(asking, db, func(conn *pgx.Conn) (err error) {
		found.lock, err = incident.FindLock(asking, eventsdb.New(pgsession.Statements(conn)), incident.Workers{})
		return err
	})
	switch {
	case ctx.Err() != nil, found.lock != nil && found.lock.BlocksReads:
	case err != nil && asking.Err() != nil:
		found.unavailable = errNoAnswer
	default:
		found.unavailable = pgsession.CheckPool(ctx, db)
	}
	if found.unavailable != nil && found.lock != nil { // The writers that wait have filled the pool.
		found.unavailable = found.lock
	}
	found.at = time.Now()
	return found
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
