package outbox

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// DryRun returns the error that [Worker.Run] would return at its start, or nil. It checks the
// subscriptions, the schema, the privileges and the addresses, and opens as many sessions as a
// worker keeps. It takes no lock of a worker, calls no handler, and changes nothing in the
// database. So you can call it beside a running worker, such as before a deploy.
func (w *Worker) DryRun(ctx context.Context) error {
	err := w.dryRun(ctx)
	if err != nil {
		return fmt.Errorf("outbox: %w", err)
	}
	return nil
}

func (w *Worker) dryRun(ctx context.Context) error {
	db, err := w.open(ctx)
	if err != nil {
		return err
	}
	defer db.close()
	_, _, err = w.build(db)
	if err != nil {
		return err
	}
	return db.checkSessions(ctx, w.cfg.Group)
}

// workerSessions is how many connections a worker keeps besides its pool: listener, owner and gate,
// or the three of a pooled worker.
const workerSessions = 3

// checkSessions returns an error unless the server and the pooler have room for a worker.
func (db *database) checkSessions(ctx context.Context, group string) error {
	var conns []*pgx.Conn
	for range workerSessions {
		conn, err := db.open(ctx, db.direct, "dry-run", db.timeout) // not a worker's name: `outbox status` counts those
		if err != nil {
			return err
		}
		defer conn.Close(ctx)
		conns = append(conns, conn)
	}
	if !db.pooled || db.hasPooledOwner(ctx, group) {
		return nil
	}
	return pgsession.Within(ctx, conns[0], pgsession.Owning, func(pgx.Tx) error { return pgsession.CheckRoom(ctx, conns[1]) })
}

// hasPooledOwner reports whether the group already keeps one of the pooler's sessions. A new
// replica needs no further one then.
func (db *database) hasPooledOwner(ctx context.Context, group string) bool {
	workers, _ := admin.FindWorkers(ctx, db.pool) // a role that cannot see them makes the check
	return slices.ContainsFunc(workers.Owners, func(o admin.Owner) bool { return pgnames.Pooled(o.Application) && o.Group == group })
}
