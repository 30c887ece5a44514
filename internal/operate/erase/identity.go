package erase

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// identityLockWaitMs limits the wait for a table's exclusive lock, which blocks its other users.
const identityLockWaitMs = 2000

// addReplicaIdentities prepares the tables of copies that earlier releases created. They have no
// replica identity, so PostgreSQL refuses to delete from them if they are in a publication. For
// each table that it cannot alter, it records a problem in e.
func (e *Result) addReplicaIdentities(ctx context.Context, db transaction.DB, dryRun bool) error {
	var names []string
	for _, table := range e.Tables {
		if table.Rows > 0 {
			names = append(names, table.Name)
		}
	}
	tables, err := transaction.Queries(db).TablesWithoutIdentity(ctx, names)
	if err != nil {
		return err
	}
	for _, table := range tables {
		alter := "ALTER TABLE " + table.Quoted + " REPLICA IDENTITY FULL"
		problem := "a publication needs its replica identity: as its owner, run " + alter
		if !table.Owned {
			e.add(table.Name, 0, problem)
		}
		if !table.Owned || dryRun {
			continue
		}
		err := transaction.Write(ctx, db, func(tx pgx.Tx, q *eventsdb.Queries) error {
			if err := q.LimitLockWaits(ctx, identityLockWaitMs); err != nil {
				return err
			}
			_, err := tx.Exec(ctx, alter)
			return err
		})
		if errtext.SQLState(err) != "" && ctx.Err() == nil {
			e.add(table.Name, 0, problem)
		} else if err != nil {
			return err
		}
	}
	return nil
}
