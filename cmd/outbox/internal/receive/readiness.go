package receive

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/pg/pgsession"
)

// databaseProbe answers whether the database takes events. It asks at most once a second: anybody
// can send requests, and events need the same few connections.
type databaseProbe struct {
	pool *pgxpool.Pool

	mu  sync.Mutex
	at  time.Time
	err error
}

func (p *databaseProbe) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	if err := p.check(); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}

func (p *databaseProbe) check() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.at) >= time.Second {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		p.err = p.ask(ctx)
		p.at = time.Now()
	}
	return p.err
}

func (p *databaseProbe) ask(ctx context.Context) error {
	var readOnly, may bool
	err := pgsession.Statements(p.pool).QueryRow(ctx, `SELECT current_setting('transaction_read_only')::boolean,
		has_any_column_privilege('events.outbox', 'INSERT') AND has_any_column_privilege('events.outbox_received', 'INSERT')`).Scan(&readOnly, &may)
	switch {
	case err != nil: // which may name the server, and others can read this
		return errors.New("the database does not answer")
	case readOnly:
		p.pool.Reset() // a new connection may lead to the primary
		return errors.New("the database is read-only")
	case !may:
		return errors.New("the role may not insert events: see docs/roles.md")
	}
	return nil
}
