package partitionlock

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/session"
)

// Elector acquires the group's advisory lock, which a worker must hold to fetch events. Replicas
// that divide the work hold it in shared mode, and a worker that runs alone holds it exclusively.
//
// A holder is called an owner, and any other worker a standby. Standbys poll the lock instead of
// waiting for it, because a waiting statement would hold a snapshot.
type Elector struct {
	Config
	nudges       chan struct{}
	keys         pgnames.Keys // the group's advisory lock keys
	setupDiffers bool         // the last attempt found differently configured replicas

	precedence precedence // used only behind a transaction pooler

	// These fields remember what was last logged, so that each change is logged once.
	state            string // owner, standby, owner_lost or owner_unreachable
	faults           []fault
	warnedSetup      bool
	modeDiffers      bool   // the owner and this worker disagree on whether to share the outbox
	otherDestination string // the owner's destination, if it differs from this worker's
}

// Config configures an [Elector].
type Config struct {
	Connect     func(context.Context) (*pgx.Conn, error)
	Group       string
	Subscribers []string // names as stored in events.outbox_subscriber
	Program     int32    // checksum of the subscribers and their settings
	Setup       int32    // equal to Program if the worker shares the outbox, and otherwise 0
	Destination string   // where this worker delivers, in human-readable form
	// StandBy is called before the worker counts as a standby, and then every [InspectInterval].
	StandBy    func(context.Context, *pgx.Conn) error
	OnLockBusy func()      // called after each attempt that did not get the lock
	OnFailure  func(error) // called when a session is lost or cannot be opened
	Log        zerolog.Logger
}

// NewElector returns an elector that has not connected yet.
func NewElector(cfg Config) *Elector {
	return &Elector{Config: cfg, nudges: make(chan struct{}, 1)}
}

// Nudge makes a standby try the lock now. It never blocks.
func (e *Elector) Nudge() { pause.Signal(e.nudges) }

// Abandon reports the failure of an owner's session, and closes that session.
func (e *Elector) Abandon(ctx context.Context, held *Ownership, cause error) {
	e.logState("owner_lost", cause)
	e.OnFailure(cause)
	held.Hold.End()
	session.Close(ctx, held.Conn)
}

const (
	// tryInterval is how often a standby tries the lock, with 20% jitter.
	tryInterval = 250 * time.Millisecond
	// InspectInterval is how often a worker checks the health of the sessions that hold the lock.
	InspectInterval = 5 * time.Second
	// StalledAfter is how long an owner's session may be idle before its process counts as frozen.
	// A healthy owner runs a query every second. A frozen one keeps its connection, and so its
	// locks.
	StalledAfter = 30 * time.Second
	// releaseTimeout limits the statements that release the lock.
	releaseTimeout = 3 * time.Second
)

// Ownership is a session that holds the lock.
type Ownership struct {
	Conn        *pgx.Conn
	Hold        *session.Hold // holds the lock instead of Conn behind a pooler; otherwise nil
	PID         int32         // the backend that holds the lock
	Server      pgsession.Server
	GroupNumber int16         // the number from which the group's lock keys are derived
	RoundTrip   time.Duration // an initial measurement of the network latency
	locks       partitionLocks
}

// Acquire blocks until this worker holds the group's lock, reconnecting as needed. It returns nil
// when ctx is done.
func (e *Elector) Acquire(ctx context.Context) *Ownership {
	delays := backoff.NewExponentialBackOff(
		backoff.WithInitialInterval(100*time.Millisecond),
		backoff.WithMaxInterval(2*time.Second),
		backoff.WithMaxElapsedTime(0),
	)
	for ctx.Err() == nil {
		conn, err := e.Connect(ctx)
		if err == nil {
			var held *Ownership
			held, err = e.campaign(ctx, conn)
			if err == nil {
				return held
			}
			session.Close(ctx, conn)
			if e.state != "owner_unreachable" {
				delays.Reset()
			}
		}
		if ctx.Err() != nil {
			break
		}
		e.logState("owner_unreachable", err)
		e.OnFailure(err)
		_ = pause.For(ctx, delays.NextBackOff()) // The loop condition checks ctx.
	}
	return nil
}

// campaign tries the lock until it is granted or the connection fails.
func (e *Elector) campaign(ctx context.Context, conn *pgx.Conn) (*Ownership, error) {
	if pgsession.IsPooled(conn) {
		return e.campaignPooled(ctx, conn)
	}
	return e.await(ctx, conn, func(ctx context.Context) (*Ownership, error) {
		return e.try(ctx, conn)
	})
}

// errInRecovery makes the worker reconnect, since the URL may lead to the new primary by now.
var errInRecovery = errors.New("the server is a standby (in recovery): no worker can own an outbox there")

// await calls try until it returns an ownership or an error. Once per [InspectInterval], it also
// calls e.StandBy and checks the health of the sessions that hold the lock.
func (e *Elector) await(
	ctx context.Context, conn *pgx.Conn, try func(context.Context) (*Ownership, error),
) (*Ownership, error) {
	number, err := e.introduce(ctx, conn)
	if err != nil {
		return nil, err
	}
	var inspectAt time.Time // Inspect immediately, since the holder may not be a worker at all.
	for {
		tryCtx, cancel := timeout.PerWait(ctx, 2*session.Lease)
		held, err := try(tryCtx)
		cancel()
		switch {
		case errors.Is(err, errInRecovery):
			e.OnLockBusy()
			return nil, err
		case err != nil:
			return nil, err
		case held != nil:
			e.warnedSetup = false
			e.logState("owner", nil)
			held.GroupNumber = number
			return held, nil
		}

		inspectDue := time.Now().After(inspectAt)
		if inspectDue {
			if err := e.StandBy(ctx, conn); err != nil {
				return nil, err
			}
		}
		e.warnIfSetupDiffers()
		e.logState("standby", nil)
		e.OnLockBusy()
		if inspectDue {
			inspectAt = time.Now().Add(InspectInterval)
			if err := e.inspect(ctx, conn); err != nil {
				return nil, err
			}
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-e.nudges:
		case <-time.After(tryInterval*4/5 + rand.N(tryInterval*2/5)):
		}
	}
}

// introduce looks up the group's number, derives the lock keys from it, and makes the worker
// visible to operators as a standby. It returns the number.
func (e *Elector) introduce(ctx context.Context, conn *pgx.Conn) (int16, error) {
	queries := eventsdb.New(pgsession.OwnerStatements(conn))
	ctx, cancel := timeout.PerWait(ctx, 2*session.Lease)
	defer cancel()
	number, err := groupNumber(ctx, queries, e.Group)
	if err != nil {
		return 0, err
	}
	e.keys = pgnames.KeysOf(number)
	if pgsession.IsPooled(conn) { // A pooled standby cannot keep a session-level lock.
		return number, nil
	}
	return number, e.standBy(ctx, queries)
}

// standBy releases all locks of the session. It then takes a shared lock whose only purpose is to
// show the worker's checksum in pg_locks.
func (e *Elector) standBy(ctx context.Context, queries *eventsdb.Queries) error {
	return queries.StandBy(ctx, eventsdb.StandByParams{ProgramKey: e.keys.Program, Program: e.Program})
}

// logState logs state if it differs from the previous one.
func (e *Elector) logState(state string, err error) {
	if e.state == state {
		return
	}
	e.state = state
	if err != nil {
		e.Log.Warn().Err(err).Msg(state)
	} else {
		e.Log.Info().Msg(state)
	}
}

// try makes one attempt to take the lock. It returns nil and no error if the lock is unavailable.
func (e *Elector) try(ctx context.Context, conn *pgx.Conn) (*Ownership, error) {
	queries := eventsdb.New(pgsession.Pinned(conn))
	var result eventsdb.TryOwnRow
	var err error
	if e.Setup != 0 {
		result, err = e.tryShare(ctx, queries)
	} else {
		result, err = queries.TryOwn(ctx, e.keys.Owner)
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("try to own the outbox: %w", err)
	case result.InRecovery:
		return nil, errInRecovery
	case !result.Owned:
		return nil, nil
	}
	began := time.Now()
	tuned, err := queries.TuneSession(ctx)
	if err != nil {
		return nil, fmt.Errorf("set up the owner's session: %w", err)
	}
	server := pgsession.Server{Started: tuned.ServerStarted.Time, Recovered: tuned.ServerRecovered}
	return &Ownership{Conn: conn, PID: result.Pid, Server: server, RoundTrip: time.Since(began)}, nil
}

// hashSample is used to verify that the server and the worker compute the same partitions. It can
// be any id that reads differently in the two byte orders.
var hashSample = uuid.MustParse("00010203-0405-0607-0809-0a0b0c0d0e0f")

// tryShare takes the lock in shared mode, unless its holders are configured differently. Sharing
// with such workers would make this worker's subscribers miss the events in their partitions.
//
// tryShare checks for such workers before it takes the lock, because any holder counts as an owner
// in `outbox status` and the metrics. It checks again afterwards, so that if two workers try at
// once, at least the later one sees the other.
func (e *Elector) tryShare(ctx context.Context, queries *eventsdb.Queries) (result eventsdb.TryOwnRow, err error) {
	setup := eventsdb.OtherSetupsParams{SetupKey: int64(e.keys.Setup), Setup: int64(e.Setup)}
	e.setupDiffers, err = queries.OtherSetups(ctx, setup)
	if err != nil || e.setupDiffers {
		return result, err
	}

	shared, err := queries.TryShare(ctx, eventsdb.TryShareParams{
		LockKey:  e.keys.Owner,
		SetupKey: e.keys.Setup,
		Setup:    e.Setup,
		Sample:   hashSample,
	})
	if err != nil {
		return result, err
	}
	if int(shared.Partition) != partition.Of(hashSample) {
		return result, errors.New("this server hashes in another byte order, so workers cannot share: start all with --single")
	}
	result = eventsdb.TryOwnRow{InRecovery: shared.InRecovery, Pid: shared.Pid, Owned: shared.Owned}
	if !result.Owned { // saves the second check, which only an owner needs
		return result, nil
	}

	e.setupDiffers, err = queries.OtherSetups(ctx, setup)
	if err != nil {
		return result, err
	}
	if e.setupDiffers {
		result.Owned = false
		err = e.standBy(ctx, queries)
	}
	return result, err
}

// warnIfSetupDiffers logs once that the active replicas are configured differently.
func (e *Elector) warnIfSetupDiffers() {
	if e.setupDiffers && !e.warnedSetup {
		e.Log.Warn().Msg("other_workers_differ: their subscribers, event types, destination, ordering, audit or archive are not this worker's; it stands by until they have stopped. Another program needs a --group of its own")
	}
	e.warnedSetup = e.setupDiffers
}

// Release releases the lock and notifies the standbys. Call it after the last outcome is written.
func (e *Elector) Release(ctx context.Context, held *Ownership) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	defer session.Close(ctx, held.Conn) // This releases the lock even if the statements fail.
	queries := eventsdb.New(pgsession.OwnerStatements(held.Conn))
	if held.Hold != nil {
		held.Hold.End()
	} else if err := queries.ReleaseAll(ctx); err != nil {
		return
	}
	// If this fails, the standbys still find the lock free within tryInterval.
	channel := pgnames.OfGroup(pgnames.ReleaseChannel, e.Group)
	_ = queries.Notify(ctx, eventsdb.NotifyParams{Channel: channel})
}
