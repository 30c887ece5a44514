package connect

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	// workerSessions is the number of long-lived sessions that a worker opens besides its pool. A
	// pooled worker also opens three.
	workerSessions = 3
	// DryRunRole names these sessions. With a worker's names, `outbox status` would count them.
	DryRunRole = "dry-run"
)

// CheckCapacity returns an error unless the server, and the pooler if there is one, have enough
// free connections for a worker.
func (db *Database) CheckCapacity(ctx context.Context, group string) error {
	var conns []*pgx.Conn
	for range workerSessions {
		conn, err := db.Direct(ctx, DryRunRole)
		if err != nil {
			return err
		}
		defer conn.Close(ctx)
		conns = append(conns, conn)
	}
	if !db.cfg.Pooled || db.hasPooledOwner(ctx, group) {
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
func (db *Database) hasPooledOwner(ctx context.Context, group string) bool {
	// If the role cannot see the workers, the result is false and the caller checks the pooler.
	workers, _ := status.FindWorkers(ctx, db.Pool)
	return slices.ContainsFunc(workers.Owners, func(o status.Owner) bool {
		return pgnames.Pooled(o.Application) && o.Group == group
	})
}
