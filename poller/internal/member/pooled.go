package member

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/pgnames"
	"github.com/outbox/outbox/internal/lib/pgsession"
	"github.com/outbox/outbox/poller/internal/session"
)

// standPooled is [Elector.stand] behind a transaction pooler. A transaction on a second connection
// takes the locks, and conn is for all other statements.
func (o *Elector) standPooled(ctx context.Context, conn *pgx.Conn) (*Ownership, error) {
	holder, err := o.Connect(ctx)
	if err != nil {
		return nil, err
	}
	held, err := o.await(ctx, conn, func(ctx context.Context) (*Ownership, error) { return o.tryHold(ctx, conn, holder) })
	if err != nil {
		session.Close(ctx, holder)
	}
	return held, err
}

// tryHold leaves a transaction open on holder if that gets the lock. A standby keeps no session.
func (o *Elector) tryHold(ctx context.Context, conn, holder *pgx.Conn) (*Ownership, error) {
	tx, err := pgsession.Begin(ctx, holder, pgsession.Holding)
	if err != nil {
		return nil, fmt.Errorf("try to own the outbox: %w", err)
	}
	queries := eventsdb.New(tx)
	result, err := queries.TryHold(ctx, eventsdb.TryHoldParams{LockKey: o.keys.Owner, Application: pgnames.PooledApplication(o.Destination)})
	switch {
	case err != nil:
		return nil, fmt.Errorf("try to own the outbox: %w", err)
	case result.InRecovery:
		return nil, errInRecovery
	case !result.Owned:
		return nil, tx.Rollback(ctx)
	}
	err = queries.HoldProgram(ctx, eventsdb.HoldProgramParams{
		ProgramKey: o.keys.Program, Program: o.Program, SubscriberKey: pgnames.SubscriberLock, Names: o.Subscribers,
	})
	if err := errors.Join(err, pgsession.CheckRoom(ctx, conn)); err != nil {
		return nil, err
	}
	pgsession.KeepToServer(conn, result.ServerStarted)
	return &Ownership{Conn: conn, Hold: session.NewHold(ctx, holder), PID: result.Pid, Server: result.ServerStarted.Time}, nil
}
