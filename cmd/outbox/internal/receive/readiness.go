package receive

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// databaseProbe serves /readyz, which reports whether the database accepts events. It queries at
// most once a second, because the endpoint is unauthenticated and shares a small pool with the
// inbox.
type databaseProbe struct {
	pool *pgxpool.Pool

	mu        sync.Mutex
	checkedAt time.Time
	err       error
}

func (p *databaseProbe) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	if err := p.check(); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}

func (p *databaseProbe) check() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.checkedAt) >= time.Second {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		p.err = p.query(ctx)
		p.checkedAt = time.Now()
	}
	return p.err
}

func (p *databaseProbe) query(ctx context.Context) error {
	var readOnly, mayInsert bool
	err := pgsession.Statements(p.pool).QueryRow(ctx, `SELECT current_setting('transaction_read_only')::boolean,
		has_any_column_privilege('events.outbox', 'INSERT') AND has_any_column_privilege('events.outbox_received', 'INSERT')`).Scan(&readOnly,
		&mayInsert)
	switch {
	case err != nil: // Hide err: it may name the server, and the response is public.
		return errors.New("the database does not answer")
	case readOnly:
		p.pool.Reset() // A new connection may reach the primary.
		return errors.New("the database is read-only")
	case !mayInsert:
		return errors.New("the role may not insert events: " + words.GrantsAdvice)
	}
	return nil
}
