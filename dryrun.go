package outbox

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/preflight"
)

// DryRun returns the error that [Worker.Run] would return at start-up, or nil. It checks the
// subscriptions, the schema, the privileges and the connection strings, and opens as many sessions
// as a worker needs.
//
// DryRun takes none of the workers' locks, calls no handler, and changes nothing in the database.
// It is safe to call while another worker runs, for example before a deploy.
//
// Call [Worker.Subscribe] and [Worker.Use] first: like Run, DryRun ends the registration.
func (w *Worker) DryRun(ctx context.Context) error {
	err := w.dryRun(ctx)
	if err != nil {
		return fmt.Errorf("outbox: %w", err)
	}
	return nil
}

func (w *Worker) dryRun(ctx context.Context) error {
	db, err := w.open(ctx, preflight.DryBegin, dryRunRole)
	if err != nil {
		return err
	}
	defer db.Close(ctx)
	if _, _, err := w.build(db); err != nil {
		return err
	}
	return w.checkCapacity(ctx, db)
}

const (
	// workerSessions is the number of long-lived sessions that a worker opens besides its pool: see
	// package connect. A worker with [Config.Pooled] also opens three.
	workerSessions = 3
	// dryRunRole names these sessions. With a worker's names, `outbox status` would count them.
	dryRunRole = "dry-run"
)

// checkCapacity returns an error unless the server, and the pooler if there is one, have enough
// free connections for a worker.
func (w *Worker) checkCapacity(ctx context.Context, db *database) error {
	var conns []*pgx.Conn
	for range workerSessions {
		conn, err := db.Direct(ctx, dryRunRole)
		if err != nil {
			return err
		}
		defer conn.Close(ctx)
		conns = append(conns, conn)
	}
	if !w.cfg.Pooled || db.hasPooledOwner(ctx, w.cfg.Group) {
		return nil
	}

	// Occupy one of the pooler's sessions, as an active worker does, and check that another is
	// free.
	return pgsession.Within(ctx, conns[0], pgsession.Owning, func(pgx.Tx) error {
		return pgsession.CheckPoolerCapacity(ctx, conns[1])
	})
}

// hasPooledOwner reports whether an active worker of the group already occupies one of the pooler's
// sessions. In that case a new replica needs no additional one.
func (db *database) hasPooledOwner(ctx context.Context, group string) bool {
	// If the role cannot see the workers, the result is false and the caller checks the pooler.
	workers, _ := admin.FindWorkers(ctx, db.Pool)
	return slices.ContainsFunc(workers.Owners, func(o admin.Owner) bool {
		return pgnames.Pooled(o.Application) && o.Group == group
	})
}
