package poller

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/pgnames"
	"github.com/outbox/outbox/internal/lib/pgsession"
	"github.com/outbox/outbox/internal/lib/roster"
	"github.com/outbox/outbox/poller/internal/partition"
)

// ownership decides which of several workers fetches: the one whose dedicated session holds an
// advisory lock. The others are hot standbys. They try the lock, and never wait for it inside a
// statement.
type ownership struct {
	connect func(context.Context) (*pgx.Conn, error)
	nudge   chan struct{} // an announcement came in
	log     zerolog.Logger
	setup   int32 // of a worker that shares the outbox: see [Config.setup]; 0: it works alone
	program int32 // see [Config.checksum]
	group   string
	keys    pgnames.Keys // of the group
	apart   bool         // others are set up in another way, as it was logged
	refused func()       // told after each try that did not get the ownership
	state   string       // owner, standby or owner_unreachable: as it was logged
	faults  []fault      // as they were logged

	otherMode   bool   // the owner works alone and this worker would share, or the other way round, as it was logged
	destination string // of this worker's events
	elsewhere   string // where the owner's go, if that is another destination, as it was logged
}

// fault is what is wrong with the session that holds the lock; zero: nothing.
type fault struct {
	pid  int32
	name string
}

const (
	// notAWorker: the lock was left in a pooler's session, or somebody took it by hand. An operator
	// has to end it.
	notAWorker = "lock_holder_is_not_a_worker"
	// stalledForeign is a stalled owner of another role. An operator has to end it.
	stalledForeign = "owner_stalled_and_not_ours"
	// stalledOurs is a stalled owner that a standby may end.
	stalledOurs = "owner_stalled_terminated"
)

// faultOf judges the session that holds the lock.
func faultOf(holder *eventsdb.OwnerSessionsRow) fault {
	switch stalled := holder.IdleS >= stalledAfter.Seconds(); {
	case !holder.Worker:
		return fault{holder.Pid, notAWorker}
	case stalled && holder.Ours:
		return fault{holder.Pid, stalledOurs}
	case stalled:
		return fault{holder.Pid, stalledForeign}
	}
	return fault{}
}

const (
	// tryInterval is how often a standby tries; ± a fifth.
	tryInterval = 250 * time.Millisecond
	// inspectInterval is how often a standby looks at the owner's session.
	inspectInterval = 5 * time.Second
	// stalledAfter is how long an owner's session may be idle before its process counts as stopped:
	// a working one asks every second. A stopped process keeps its sockets alive.
	stalledAfter = 30 * time.Second
	// releaseTimeout bounds each step of giving ownership back.
	releaseTimeout = 3 * time.Second
)

// owned is a session that holds the lock.
type owned struct {
	conn    *pgx.Conn
	pid     int32     // of the server's process
	server  time.Time // when it was started
	number  int16     // of the group
	checked bool      // the database has the events that earlier sessions have read
	locks   locks
}

// acquire blocks until this worker owns the outbox; nil once ctx has ended.
func (o *ownership) acquire(ctx context.Context) *owned {
	pause := backoff.NewExponentialBackOff(backoff.WithInitialInterval(100*time.Millisecond),
		backoff.WithMaxInterval(2*time.Second), backoff.WithMaxElapsedTime(0))
	for ctx.Err() == nil {
		conn, err := o.connect(ctx)
		if err == nil {
			var session *owned
			if session, err = o.stand(ctx, conn); err == nil {
				return session
			}
			closeSession(ctx, conn)
			if o.state != "owner_unreachable" {
				pause.Reset()
			}
		}
		if ctx.Err() != nil {
			break
		}
		o.change("owner_unreachable", err)
		select {
		case <-ctx.Done():
		case <-time.After(pause.NextBackOff()):
		}
	}
	return nil
}

// stand tries the lock until it is granted, or the connection fails.
func (o *ownership) stand(ctx context.Context, conn *pgx.Conn) (*owned, error) {
	queries := eventsdb.New(pgsession.Pinned(conn))
	number, err := o.introduce(ctx, queries)
	if err != nil {
		return nil, err
	}
	var inspect time.Time // at once: who holds the lock may be no worker at all
	for {
		result, err := o.try(ctx, queries)
		switch {
		case err != nil:
			return nil, err
		case result.InRecovery:
			// The address may lead to the new primary by now: connect again rather than wait here.
			o.refused()
			return nil, errors.New("the server is a standby (in recovery): no worker can own an outbox there")
		case result.Owned:
			tuned, err := queries.TuneSession(ctx)
			if err != nil {
				return nil, fmt.Errorf("set up the owner's session: %w", err)
			}
			o.change("owner", nil)
			return &owned{conn: conn, number: number, pid: result.Pid, server: tuned.ServerStarted.Time}, nil
		}
		o.change("standby", nil)
		o.refused()
		if now := time.Now(); now.After(inspect) {
			inspect = now.Add(inspectInterval)
			if err := o.inspect(ctx, conn); err != nil {
				return nil, err
			}
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-o.nudge:
		case <-time.After(tryInterval*4/5 + rand.N(tryInterval*2/5)):
		}
	}
}

// introduce finds the keys of the group, and shows the worker's program to operators.
func (o *ownership) introduce(ctx context.Context, queries *eventsdb.Queries) (int16, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*lease)
	defer cancel()
	number, err := roster.Number(ctx, queries, o.group)
	if err != nil {
		return 0, err
	}
	o.keys = pgnames.KeysOf(number)
	return number, o.standBy(ctx, queries)
}

func (o *ownership) standBy(ctx context.Context, queries *eventsdb.Queries) error {
	return queries.StandBy(ctx, eventsdb.StandByParams{ProgramKey: o.keys.Program, Program: o.program})
}

// change logs a change of state, once.
func (o *ownership) change(state string, err error) {
	if o.state == state {
		return
	}
	o.state = state
	if err != nil {
		o.log.Warn().Err(err).Msg(state)
	} else {
		o.log.Info().Msg(state)
	}
}

func (o *ownership) try(ctx context.Context, queries *eventsdb.Queries) (eventsdb.TryOwnRow, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*lease)
	defer cancel()
	result, err := eventsdb.TryOwnRow{}, error(nil)
	if o.setup != 0 {
		result, err = o.tryShare(ctx, queries)
	} else {
		result, err = queries.TryOwn(ctx, o.keys.Owner)
	}
	if err != nil {
		return result, fmt.Errorf("try to own the outbox: %w", err)
	}
	return result, nil
}

// sample is any id that is no palindrome.
var sample = uuid.MustParse("00010203-0405-0607-0809-0a0b0c0d0e0f")

// tryShare joins the workers that share the outbox, unless they are set up in another way: this
// worker's subscribers would not get the events of their partitions. Of two that try at once,
// the later one at least sees the other.
func (o *ownership) tryShare(ctx context.Context, queries *eventsdb.Queries) (result eventsdb.TryOwnRow, err error) {
	shared, err := queries.TryShare(ctx, eventsdb.TryShareParams{LockKey: o.keys.Owner, SetupKey: o.keys.Setup, Setup: o.setup, Sample: sample})
	if err != nil {
		return result, err
	}
	if int(shared.Partition) != partition.Of(sample) {
		return result, errors.New("this server hashes in another byte order, so workers cannot share: start all with --single")
	}
	result = eventsdb.TryOwnRow{InRecovery: shared.InRecovery, Pid: shared.Pid, Owned: shared.Owned}
	others, err := queries.OtherSetups(ctx, eventsdb.OtherSetupsParams{SetupKey: int64(o.keys.Setup), Setup: int64(o.setup)})
	if err != nil {
		return result, err
	}
	if others && !o.apart {
		o.log.Warn().Msg("other_workers_differ: their subscribers, event types, destination, ordering, audit or archive are not this worker's; it stands by until they have stopped. Another program needs a --group of its own")
	}
	o.apart = others
	if others || !result.Owned {
		result.Owned = false
		err = o.standBy(ctx, queries)
	}
	return result, err
}

// inspect looks at the sessions that hold the lock, and logs what is wrong with each, once. One
// that has been idle for long belongs to a process that is stopped, and is ended.
func (o *ownership) inspect(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, 2*lease)
	defer cancel()
	holders, err := o.sessions(ctx, conn)
	if err != nil {
		return fmt.Errorf("look at the owner's session: %w", err)
	}
	if len(holders) == 0 {
		o.faults = nil // released just now
		return nil
	}
	last := holders[len(holders)-1]
	o.compare(last.Application)
	if other := last.Worker && last.Shares != (o.setup != 0); other != o.otherMode {
		if o.otherMode = other; other {
			o.log.Warn().Msg("other_workers_differ: some work alone (--single) and some share; give all replicas the same")
		}
	}
	var faults []fault
	for i := range holders {
		holder := &holders[i]
		found := faultOf(holder)
		if found == (fault{}) {
			continue
		}
		var ending error
		if found.name == stalledOurs {
			_, ending = asLogin(ctx, conn, (*eventsdb.Queries).TerminateSession, holder.Pid)
		}
		if faults = append(faults, found); !slices.Contains(o.faults, found) {
			o.log.Warn().Int32("pid", holder.Pid).Str("user", holder.UserName).Str("application", holder.Application).
				Str("client", holder.Client).Float64("idle_s", holder.IdleS).Err(ending).Msg(found.name)
		}
	}
	o.faults = faults
	return nil
}

func (o *ownership) sessions(ctx context.Context, conn *pgx.Conn) ([]eventsdb.OwnerSessionsRow, error) {
	return asLogin(ctx, conn, (*eventsdb.Queries).OwnerSessions, eventsdb.OwnerSessionsParams{
		ApplicationPrefix: pgnames.OwnerApplication, LockKey: int64(o.keys.Owner), PartitionKey: int64(o.keys.Partition), KeeperKey: int64(o.keys.Keeper),
	})
}

// asLogin runs a query about the sessions of workers: see [pgsession.AsLogin].
func asLogin[P, R any](ctx context.Context, on pgsession.Beginner, query func(*eventsdb.Queries, context.Context, P) (R, error), params P) (result R, err error) {
	err = pgsession.Within(ctx, on, pgsession.AsLogin, func(tx pgx.Tx) (err error) {
		result, err = query(eventsdb.New(pgsession.Statements(tx)), ctx, params)
		return err
	})
	return result, err
}

// compare warns if the owner delivers to another destination, once. A second program that only
// wants to look at the events would take over when the owner stops, and the owner's receiver would
// wait.
func (o *ownership) compare(application string) {
	elsewhere := pgnames.Destination(application)
	own := pgnames.Destination(pgnames.Application + pgnames.OwnerRole(o.destination)) // without secrets
	if elsewhere == own {
		elsewhere = ""
	}
	if elsewhere != "" && elsewhere != o.elsewhere {
		o.log.Warn().Str("owner_delivers_to", elsewhere).Str("this_worker_delivers_to", own).
			Msg("owner_delivers_elsewhere: when it stops, this worker takes over and delivers to its own destination; `outbox tail` shows events and takes nothing away")
	}
	o.elsewhere = elsewhere
}

// release gives ownership back after the last settle, and tells the standbys.
func (o *ownership) release(ctx context.Context, conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	defer closeSession(ctx, conn) // which releases the lock too
	queries := eventsdb.New(pgsession.Pinned(conn))
	if err := queries.ReleaseAll(ctx); err != nil {
		return
	}
	_ = queries.Notify(ctx, eventsdb.NotifyParams{Channel: pgnames.OfGroup(pgnames.ReleaseChannel, o.group), Payload: ""}) // without it they find out within tryInterval
}

// closeSession closes a connection that is of no use any more, whatever that says.
func closeSession(ctx context.Context, conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	_ = conn.Close(ctx)
}
