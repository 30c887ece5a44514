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

	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// watchDatabase lets a page explain a hanging database instead of timing out. It returns a context
// that is cancelled if the request waits for a locked table, with the lock as its cause.
//
// For the overview page, the context is also cancelled if the pool is full or the database does not
// respond. In those two cases other pages keep waiting, so that an operator can still act. Actions
// (POST requests) are not watched, because they have their own lock timeout.
func (c *Console) watchDatabase(ctx context.Context, r *http.Request) (watched context.Context, stop func()) {
	if r.Method == http.MethodPost {
		return ctx, func() {}
	}
	watched, cancel := context.WithCancelCause(ctx)
	find := func(ctx context.Context) (*incident.Incident, error) {
		found := c.diagnoses.get(ctx, c.cfg.DB)
		if found.unavailable != nil && pageName(r) == "" {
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

// diagnosis explains why queries hang. The zero value means that no reason is known.
type diagnosis struct {
	at   time.Time
	lock *incident.Incident
	// unavailable is set if the pool is full or the database does not respond.
	unavailable error
}

// diagnosisCache shares one diagnosis among all waiting requests, because a diagnosis may need an
// extra connection outside the pool.
type diagnosisCache struct {
	mu   sync.Mutex
	last atomic.Pointer[diagnosis]
}

// get runs a diagnosis. If another request is already running one, get does not wait: it returns
// the previous result if that is recent, and the zero value otherwise.
func (c *diagnosisCache) get(ctx context.Context, db *pgxpool.Pool) diagnosis {
	if c.mu.TryLock() {
		defer c.mu.Unlock()
		c.last.Store(diagnose(ctx, db))
	}
	if found := c.last.Load(); found != nil && time.Since(found.at) < shortMaxAge {
		return *found
	}
	return diagnosis{}
}

// diagnosisTimeout limits the query for locks.
const diagnosisTimeout = 3 * time.Second

var errNoAnswer = errors.New("no answer, not even about locks; " + incident.FullPoolerAdvice)

func diagnose(ctx context.Context, db *pgxpool.Pool) *diagnosis {
	found := &diagnosis{}
	queryCtx, cancel := context.WithTimeout(ctx, diagnosisTimeout)
	defer cancel()
	err := pgsession.EvenIfFull(queryCtx, db, func(conn *pgx.Conn) (err error) {
		found.lock, err = incident.FindLock(queryCtx, eventsdb.New(pgsession.Statements(conn)), incident.Workers{})
		return err
	})
	switch {
	case ctx.Err() != nil, found.lock != nil && found.lock.BlocksReads:
	// The request has ended, or the lock alone explains the wait.
	case errors.Is(err, pgsession.ErrPoolFull):
		found.unavailable = err
	case err != nil && queryCtx.Err() != nil:
		found.unavailable = errNoAnswer
	default:
		found.unavailable = pgsession.CheckPool(ctx, db, nil)
	}
	if found.unavailable != nil && found.lock != nil { // Blocked writers have filled the pool.
		found.unavailable = found.lock
	}
	found.at = time.Now()
	return found
}

// showLock replaces the requested page with an explanation of the lock that blocks it.
func (c *Console) showLock(w http.ResponseWriter, r *http.Request, lock status.Problem) {
	c.cfg.Log.Warn().Str("error", lock.Title).Str("page", r.URL.Path).Msg("console_failed")
	p := &overviewPage{
		layout:   layout{Title: lock.Title},
		Verdict:  status.Bad,
		Headline: incident.LockedHeadline,
		Summary:  incident.LockedSummary,
		Problems: []problemView{viewProblem(lock)},
	}
	if r.Method == http.MethodGet { // A refresh cannot repeat an action.
		p.RefreshSeconds = 5
	}
	_ = c.render(w, "overview", http.StatusServiceUnavailable, p)
}
