package measure

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/migrations"
)

// trial is one run of a workload. It tracks the databases, connections and workers that its methods
// create, and end releases them.
type trial struct {
	server   *Server
	budget   time.Duration
	cleanUps []func() error
}

// atEnd registers a clean-up function. The functions run in reverse order of registration.
func (t *trial) atEnd(end func() error) { t.cleanUps = append(t.cleanUps, end) }

func (t *trial) end() error {
	var errs []error
	for _, end := range slices.Backward(t.cleanUps) {
		errs = append(errs, end())
	}
	return errors.Join(errs...)
}

// database creates an empty outbox.
func (t *trial) database(ctx context.Context, mode migrations.NotifyMode) (*Database, error) {
	db, err := t.server.CreateDatabase(ctx)
	if err != nil {
		return nil, err
	}
	t.atEnd(db.Drop)
	return db, db.setNotify(ctx, mode)
}

// connect opens n connections to db.
func (t *trial) connect(ctx context.Context, db *Database, n int) (conns []*pgx.Conn, err error) {
	for range n {
		conn, err := t.session(ctx, db.Config().ConnConfig)
		if err != nil {
			return nil, err
		}
		conns = append(conns, conn)
	}
	return conns, nil
}

func (t *trial) session(ctx context.Context, config *pgx.ConnConfig) (*pgx.Conn, error) {
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return nil, fmt.Errorf("open a session: %w", err)
	}
	t.atEnd(func() error {
		closeConn(ctx, conn)
		return nil
	})
	return conn, nil
}

// worker starts a worker and waits until it is ready.
func (t *trial) worker(ctx context.Context, db *Database, handle outbox.Handler, c outbox.Config) (*worker, error) {
	w, err := startWorker(ctx, db, handle, c)
	if err != nil {
		return nil, err
	}
	t.atEnd(w.stop)
	return w, w.waitReady(ctx)
}
