package member

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/poller/internal/session"
)

// standPooled is [Elector.stand] behind a transaction pooler, where a worker has three connections.
// They take turns at trying the lock, because a pooler may close one that is idle for long.
func (o *Elector) standPooled(ctx context.Context, conn *pgx.Conn) (held *Ownership, err error) {
	var more [2]*pgx.Conn
	for i := range more {
		more[i], err = o.Connect(ctx)
		if err != nil {
			return nil, err
		}
		defer func() {
			if held == nil {
				session.Close(ctx, more[i])
			}
		}()
	}
	conns := session.HoldConns{Holder: conn, Probe: more[0], Work: more[1]}
	return o.await(ctx, conn, func(ctx context.Context) (*Ownership, error) {
		conns = session.HoldConns{Holder: conns.Probe, Probe: conns.Work, Work: conns.Holder}
		return o.tryHold(ctx, conns)
	})
}

// tryHold leaves a transaction open on the holder if that gets the lock. A standby keeps none.
func (o *Elector) tryHold(ctx context.Context, conns session.HoldConns) (*Ownership, error) {
	tx, err := pgsession.Begin(ctx, conns.Holder, pgsession.Owning)
	if err != nil {
		return nil, fmt.Errorf("try to own the outbox: %w", err)
	}
	o.precedence.noteAnswer(time.Now())
	if !o.precedence.mayTry(time.Now()) {
		return nil, o.watchLock(ctx, tx)
	}
	queries := eventsdb.New(tx)
	result, err := queries.TryHold(ctx, eventsdb.TryHoldParams{
		LockKey: o.keys.Owner, Application: pgnames.PooledApplication(o.Destination), Subscribers: o.Subscribers,
	})
	switch {
	case err != nil:
		return nil, fmt.Errorf("try to own the outbox: %w", err)
	case result.InRecovery:
		return nil, errInRecovery
	case !result.Owned:
		o.precedence.noteLock(true, time.Now())
		return nil, tx.Rollback(ctx)
	}
	o.precedence = precedence{}
	locks := o.holdLocks(result)
	err = queries.HoldInTransaction(ctx, locks)
	if err != nil {
		return nil, fmt.Errorf("lock the subscribers: %w", err)
	}
	err = pgsession.CheckRoom(ctx, conns.Work)
	if err != nil {
		return nil, err
	}
	pgsession.KeepToServer(conns.Work, result.ServerStarted)
	hold := session.NewHold(ctx, conns, locks)
	return &Ownership{Conn: conns.Work, Hold: hold, PID: result.Pid, Server: result.ServerStarted.Time}, nil
}

// watchLock finds out whether the lock has an owner, and ends tx. It does not try the lock, since
// the former owner and other standbys would take this worker for the owner.
func (o *Elector) watchLock(ctx context.Context, tx pgx.Tx) error {
	holders, err := o.sessions(ctx, tx)
	if err != nil {
		return fmt.Errorf("look at the owner's session: %w", err)
	}
	o.precedence.noteLock(len(holders) > 0, time.Now())
	return tx.Rollback(ctx)
}

// holdLocks lists the locks that a session of its own would have: those of the queries TryOwn,
// StandBy and HoldSubscribers.
func (o *Elector) holdLocks(tried eventsdb.TryHoldRow) session.HoldLocks {
	locks := session.HoldLocks{LockKey: o.keys.Owner}
	share := func(first, second int32) {
		locks.FirstKeys = append(locks.FirstKeys, first)
		locks.SecondKeys = append(locks.SecondKeys, second)
	}
	if tried.TableKey != 0 {
		share(o.keys.Owner, tried.TableKey)
	}
	share(o.keys.Program, o.Program)
	for _, key := range tried.SubscriberKeys {
		share(pgnames.SubscriberLock, key)
	}
	return locks
}
