package partitionlock

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/poller/internal/session"
)

// campaignPooled waits for the group's lock, like [Elector.campaign], but behind a transaction
// pooler. There a worker needs three connections: one holds the lock, one probes the pooler, and
// one fetches. They swap roles between attempts, because a pooler may close one that stays idle.
func (e *Elector) campaignPooled(ctx context.Context, conn *pgx.Conn) (held *Ownership, err error) {
	var extra [2]*pgx.Conn
	for i := range extra {
		extra[i], err = e.Connect(ctx)
		if err != nil {
			return nil, err
		}
		defer func() {
			if held == nil {
				session.Close(ctx, extra[i])
			}
		}()
	}
	conns := session.HoldConns{Holder: conn, Probe: extra[0], Work: extra[1]}
	return e.await(ctx, conn, func(ctx context.Context) (*Ownership, error) {
		conns = session.HoldConns{Holder: conns.Probe, Probe: conns.Work, Work: conns.Holder}
		return e.tryHold(ctx, conns)
	})
}

// tryHold makes one attempt to take the group's lock, in a transaction on conns.Holder. On success
// the transaction stays open; see [session.Hold]. If the lock is unavailable, tryHold rolls back
// and returns nil.
func (e *Elector) tryHold(ctx context.Context, conns session.HoldConns) (*Ownership, error) {
	tx, err := pgsession.Begin(ctx, conns.Holder, pgsession.Owning)
	if err != nil {
		return nil, fmt.Errorf("try to own the outbox: %w", err)
	}
	e.precedence.recordResponse(time.Now())
	if !e.precedence.mayTry(time.Now()) {
		return nil, e.watchLock(ctx, tx)
	}
	queries := eventsdb.New(tx)
	state, err := queries.TryHold(ctx, eventsdb.TryHoldParams{
		LockKey:     e.keys.Owner,
		Application: pgnames.PooledApplication(e.Destination),
	})
	switch {
	case err != nil:
		return nil, fmt.Errorf("try to own the outbox: %w", err)
	case state == "recovery":
		return nil, errInRecovery
	case state != "owned":
		e.precedence.recordLock(true, time.Now())
		return nil, tx.Rollback(ctx)
	}

	e.precedence = precedence{}
	result, err := queries.DescribeHold(ctx, e.Subscribers)
	if err != nil {
		return nil, fmt.Errorf("set up the owner's session: %w", err)
	}
	locks := e.holdLocks(result)
	if err := queries.HoldInTransaction(ctx, locks); err != nil {
		return nil, fmt.Errorf("lock the subscribers: %w", err)
	}
	if err := pgsession.CheckPoolerCapacity(ctx, conns.Work); err != nil {
		return nil, err
	}
	pgsession.PinToServer(conns.Work, result.ServerStarted)
	hold := session.NewHold(ctx, conns, locks)
	server := pgsession.Server{Started: result.ServerStarted.Time, Recovered: result.ServerRecovered}
	return &Ownership{Conn: conns.Work, Hold: hold, PID: result.Pid, Server: server}, nil
}

// watchLock records whether the lock is held, and rolls tx back. It must not take the lock even
// briefly, because other workers would conclude that this one has taken over.
func (e *Elector) watchLock(ctx context.Context, tx pgx.Tx) error {
	holders, err := e.lockHolders(ctx, tx)
	if err != nil {
		return fmt.Errorf("inspect the owner's session: %w", err)
	}
	e.precedence.recordLock(len(holders) > 0, time.Now())
	return tx.Rollback(ctx)
}

// holdLocks lists the locks that the transaction must keep. On a direct connection, the queries
// TryOwn, StandBy and HoldSubscribers take the same locks.
func (e *Elector) holdLocks(tried eventsdb.DescribeHoldRow) session.HoldLocks {
	locks := session.HoldLocks{LockKey: e.keys.Owner}
	share := func(first, second int32) {
		locks.FirstKeys = append(locks.FirstKeys, first)
		locks.SecondKeys = append(locks.SecondKeys, second)
	}
	share(e.keys.Program, e.Program)
	for _, key := range tried.SubscriberKeys {
		share(pgnames.SubscriberLock, key)
	}
	return locks
}
