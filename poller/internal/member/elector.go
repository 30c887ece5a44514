package member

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

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/worker/roster"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/session"
)

// Elector decides whether a worker may fetch: its session must hold the group's advisory lock.
// Replicas share that lock, and a single worker has it alone. The others are standbys. They try the
// lock, and never wait for it inside a statement.
type Elector struct {
	Config
	nudges chan struct{}
	keys   pgnames.Keys // of the group
	others bool         // the last try found workers that are set up in another way

	precedence precedence // of a pooled owner over this worker

	// The rest is as it was logged last.
	state     string // owner, standby or owner_unreachable
	faults    []fault
	apart     bool   // others are set up in another way
	otherMode bool   // the owner works alone and this worker would share, or the other way round
	elsewhere string // where the owner's events go, if that is another destination
}

// Config describes a worker to the others.
type Config struct {
	Connect     func(context.Context) (*pgx.Conn, error)
	Group       string
	Subscribers []string // their stored names
	Program     int32    // a checksum of the subscribers and their settings
	Setup       int32    // the same for a worker that shares the outbox; 0: it works alone
	Destination string   // of this worker's events
	// StandBy is called before the worker counts as a standby, and then every [InspectInterval].
	StandBy func(context.Context, *pgx.Conn) error
	Refused func()      // called after each try that did not get the ownership
	Failed  func(error) // called when a session is lost, or none can be had
	Log     zerolog.Logger
}

// NewElector returns an elector that has not connected yet.
func NewElector(cfg Config) *Elector {
	return &Elector{Config: cfg, nudges: make(chan struct{}, 1)}
}

// Nudge makes a standby try the lock now. It never blocks.
func (o *Elector) Nudge() { pause.Signal(o.nudges) }

// Lose closes a session that has failed.
func (o *Elector) Lose(ctx context.Context, held *Ownership, cause error) {
	o.change("owner_lost", cause)
	o.Failed(cause)
	held.Hold.End()
	session.Close(ctx, held.Conn)
}

const (
	// tryInterval is how often a standby tries; ± a fifth.
	tryInterval = 250 * time.Millisecond
	// InspectInterval is how often a standby looks at the owner's session.
	InspectInterval = 5 * time.Second
	// StalledAfter is how long an owner's session may be idle before its process counts as stopped:
	// a working one asks every second. A stopped process keeps its sockets alive.
	StalledAfter = 30 * time.Second
	// releaseTimeout bounds each step of giving ownership back.
	releaseTimeout = 3 * time.Second
)

// Ownership is a session that holds the lock.
type Ownership struct {
	Conn      *pgx.Conn
	Hold      *session.Hold // has the lock in place of Conn, if that is pooled; else nil
	PID       int32         // of the server's process
	Server    time.Time     // when it was started
	Number    int16         // of the group
	RoundTrip time.Duration // of a first statement
	locks     locks
}

// Acquire blocks until this worker owns the outbox; nil once ctx has ended.
func (o *Elector) Acquire(ctx context.Context) *Ownership {
	pause := backoff.NewExponentialBackOff(backoff.WithInitialInterval(100*time.Millisecond),
		backoff.WithMaxInterval(2*time.Second), backoff.WithMaxElapsedTime(0))
	for ctx.Err() == nil {
		conn, err := o.Connect(ctx)
		if err == nil {
			var held *Ownership
			held, err = o.stand(ctx, conn)
			if err == nil {
				return held
			}
			session.Close(ctx, conn)
			if o.state != "owner_unreachable" {
				pause.Reset()
			}
		}
		if ctx.Err() != nil {
			break
		}
		o.change("owner_unreachable", err)
		o.Failed(err)
		select {
		case <-ctx.Done():
		case <-time.After(pause.NextBackOff()):
		}
	}
	return nil
}

// stand tries the lock until it is granted, or the connection fails.
func (o *Elector) stand(ctx context.Context, conn *pgx.Conn) (*Ownership, error) {
	if pgsession.IsPooled(conn) {
		return o.standPooled(ctx, conn)
	}
	return o.await(ctx, conn, func(ctx context.Context) (*Ownership, error) { return o.try(ctx, conn) })
}

// errInRecovery makes the worker connect again: the address may lead to the new primary by now.
var errInRecovery = errors.New("the server is a standby (in recovery): no worker can own an outbox there")

// await repeats try until that returns the ownership or an error.
func (o *Elector) await(ctx context.Context, conn *pgx.Conn, try func(context.Context) (*Ownership, error)) (*Ownership, error) {
	number, err := o.introduce(ctx, conn)
	if err != nil {
		return nil, err
	}
	var inspect time.Time // at once: who holds the lock may be no worker at all
	for {
		trying, cancel := context.WithTimeout(ctx, 2*session.Lease)
		held, err := try(trying)
		cancel()
		switch {
		case errors.Is(err, errInRecovery):
			o.Refused()
			return nil, err
		case err != nil:
			return nil, err
		case held != nil:
			o.apart = false
			o.change("owner", nil)
			held.Number = number
			return held, nil
		}
		due := time.Now().After(inspect)
		if due {
			err := o.StandBy(ctx, conn)
			if err != nil {
				return nil, err
			}
		}
		o.warnOfOthers()
		o.change("standby", nil)
		o.Refused()
		if due {
			inspect = time.Now().Add(InspectInterval)
			if err := o.inspect(ctx, conn); err != nil {
				return nil, err
			}
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-o.nudges:
		case <-time.After(tryInterval*4/5 + rand.N(tryInterval*2/5)):
		}
	}
}

// introduce finds the keys of the group, and shows the worker's program to operators.
func (o *Elector) introduce(ctx context.Context, conn *pgx.Conn) (int16, error) {
	queries := eventsdb.New(pgsession.OfOwner(conn))
	ctx, cancel := context.WithTimeout(ctx, 2*session.Lease)
	defer cancel()
	number, err := roster.Number(ctx, queries, o.Group)
	if err != nil {
		return 0, err
	}
	o.keys = pgnames.KeysOf(number)
	if pgsession.IsPooled(conn) { // it has no session to show
		return number, nil
	}
	return number, o.standBy(ctx, queries)
}

func (o *Elector) standBy(ctx context.Context, queries *eventsdb.Queries) error {
	return queries.StandBy(ctx, eventsdb.StandByParams{ProgramKey: o.keys.Program, Program: o.Program})
}

// change logs a change of state, once.
func (o *Elector) change(state string, err error) {
	if o.state == state {
		return
	}
	o.state = state
	if err != nil {
		o.Log.Warn().Err(err).Msg(state)
	} else {
		o.Log.Info().Msg(state)
	}
}

// try returns the ownership if the session of conn gets the lock, and else nil.
func (o *Elector) try(ctx context.Context, conn *pgx.Conn) (*Ownership, error) {
	queries := eventsdb.New(pgsession.Pinned(conn))
	result := eventsdb.TryOwnRow{}
	err := error(nil)
	if o.Setup != 0 {
		result, err = o.tryShare(ctx, queries)
	} else {
		result, err = queries.TryOwn(ctx, o.keys.Owner)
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
	return &Ownership{Conn: conn, PID: result.Pid, Server: tuned.ServerStarted.Time, RoundTrip: time.Since(began)}, nil
}

// sample is any id that is no palindrome.
var sample = uuid.MustParse("00010203-0405-0607-0809-0a0b0c0d0e0f")

// tryShare joins the workers that share the outbox, unless they are set up in another way: this
// worker's subscribers would not get the events of their partitions.
//
// It looks for such workers before it takes the lock, because whoever holds the lock counts as an
// owner in `outbox status` and the metrics. It looks again afterwards, so that of two workers that
// try at once, at least the later one sees the other.
func (o *Elector) tryShare(ctx context.Context, queries *eventsdb.Queries) (result eventsdb.TryOwnRow, err error) {
	setup := eventsdb.OtherSetupsParams{SetupKey: int64(o.keys.Setup), Setup: int64(o.Setup)}
	o.others, err = queries.OtherSetups(ctx, setup)
	if err != nil || o.others {
		return result, err
	}

	shared, err := queries.TryShare(ctx, eventsdb.TryShareParams{LockKey: o.keys.Owner, SetupKey: o.keys.Setup, Setup: o.Setup, Sample: sample})
	if err != nil {
		return result, err
	}
	if int(shared.Partition) != partition.Of(sample) {
		return result, errors.New("this server hashes in another byte order, so workers cannot share: start all with --single")
	}
	result = eventsdb.TryOwnRow{InRecovery: shared.InRecovery, Pid: shared.Pid, Owned: shared.Owned}
	if !result.Owned {
		return result, nil
	}

	o.others, err = queries.OtherSetups(ctx, setup)
	if err != nil {
		return result, err
	}
	if o.others {
		result.Owned = false
		err = o.standBy(ctx, queries)
	}
	return result, err
}

// warnOfOthers says once that the workers which share the outbox are set up in another way.
func (o *Elector) warnOfOthers() {
	if o.others && !o.apart {
		o.Log.Warn().Msg("other_workers_differ: their subscribers, event types, destination, ordering, audit or archive are not this worker's; it stands by until they have stopped. Another program needs a --group of its own")
	}
	o.apart = o.others
}

// Release gives ownership back after the last settle, and tells the standbys.
func (o *Elector) Release(ctx context.Context, held *Ownership) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	defer session.Close(ctx, held.Conn) // which releases the lock too
	queries := eventsdb.New(pgsession.OfOwner(held.Conn))
	if held.Hold != nil {
		held.Hold.End()
	} else if err := queries.ReleaseAll(ctx); err != nil {
		return
	}
	_ = queries.Notify(ctx, eventsdb.NotifyParams{Channel: pgnames.OfGroup(pgnames.ReleaseChannel, o.Group), Payload: ""}) // without it they find out within tryInterval
}
