package session

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// Session is the dedicated connection that holds the group's advisory lock. Every fetch runs on it,
// so no fetch can succeed without the lock. A connection that goes through a transaction pooler is
// called pooled. In that case a [Hold] has the lock instead, and confirms it after each statement.
type Session struct {
	// PID identifies the PostgreSQL backend that holds the lock.
	PID int32
	// Pinned runs statements on the connection. Unless the connection is pooled, they fail if a
	// proxy has moved it to another backend. See [pgsession.OwnerStatements].
	Pinned eventsdb.DBTX
	// Queries runs on Pinned.
	Queries *eventsdb.Queries
	// Hold is nil unless the connection is pooled. Set it before calling StartWatchdog.
	Hold *Hold

	conn         *pgx.Conn
	plansResetAt time.Time    // when the cached query plans were last discarded
	listening    bool         // Listen has succeeded
	pings        *pinger      // nil unless StartPings was called
	respondedAt  atomic.Int64 // time of the last response, as an offset from the variable epoch

	// The remaining fields serve the watchdog.
	pool         pgsession.Pool
	readWait     func() time.Duration  // how long the current read has been waiting
	onSlow       func(error)           // called while a statement is overdue
	statementSeq atomic.Int64          // counts starts and ends, so it is odd during a statement
	watchdog     *time.Timer           // armed during each statement
	abortCause   atomic.Pointer[error] // nil until the session is aborted
	roundTrip    atomic.Int64          // recent maximum, in nanoseconds
	silence      time.Duration         // [SilenceTimeout], or less with pings
}

const (
	// SilenceTimeout is how long a statement may receive no data before the watchdog checks,
	// through the pool, whether the server is still running the statement. If so, the session keeps
	// waiting. Dropping the connection would release the lock, and a standby would redeliver the
	// events in progress.
	SilenceTimeout = time.Second
	// minTransitTime is the allowance for data in transit, even on the fastest network.
	minTransitTime = 50 * time.Millisecond
	// unreachableTimeout limits the wait when the watchdog cannot check on the statement.
	unreachableTimeout = time.Minute
	// Lease is how long after the last response handlers may still start. After that, another
	// worker may have taken over.
	Lease = 5 * time.Second
)

// epoch is the base for times that are stored as integers. Offsets from it use the monotonic clock.
var epoch = time.Now()

// New wraps conn, whose backend has the given pid. The watchdog inspects that backend through pool,
// and calls onSlow while a statement is overdue.
func New(conn *pgx.Conn, pid int32, pool pgsession.Pool, onSlow func(error)) *Session {
	pinned := pgsession.OwnerStatements(conn)
	s := &Session{
		conn:     conn,
		PID:      pid,
		Pinned:   pinned,
		Queries:  eventsdb.New(pinned),
		pool:     pool,
		readWait: pgsession.Waiting(conn),
		onSlow:   onSlow,
		silence:  SilenceTimeout,
	}
	s.respondedAt.Store(int64(time.Since(epoch)))
	return s
}

// Alive reports whether the lock was confirmed recently enough for handlers to start.
func (s *Session) Alive() bool {
	if s.Hold != nil && !s.Hold.healthy() {
		return false
	}
	return time.Since(epoch)-time.Duration(s.respondedAt.Load()) < Lease
}

var (
	// ErrSilent means that the connection appears open but no longer carries any data.
	ErrSilent      = errors.New("the server is not working on the statement, and nothing has arrived for a second: the connection is dead")
	errUnreachable = fmt.Errorf("nothing has arrived for %s, and the database does not answer through the pool either", unreachableTimeout)
)

// slowStatementError describes a statement that the server has been running for a long time. state
// is a result of the query SessionState.
func slowStatementError(waited time.Duration, state string) error {
	if state == "active" {
		return fmt.Errorf("the server has been working on a statement for %s, and waits for no lock: "+
			"the events may be very large, or the server or the network slow", waited.Round(time.Second))
	}
	return fmt.Errorf("the server has been working on a statement for %s: does something hold a lock on events.outbox?", waited.Round(time.Second))
}

// StartWatchdog monitors statements until end is called, and interrupts them when ctx is done. It
// must be called before the first statement.
func (s *Session) StartWatchdog(ctx context.Context) (end func()) {
	watchCtx, stopWatching := context.WithCancel(context.WithoutCancel(ctx))
	interrupted := make(chan struct{})
	s.watchdog = time.AfterFunc(math.MaxInt64, func() { s.monitorStatement(watchCtx) })
	stop := context.AfterFunc(ctx, func() {
		s.interrupt()
		close(interrupted)
	})
	return func() {
		s.watchdog.Stop()
		stopWatching()
		if !stop() {
			<-interrupted
			// The connection is still usable if no statement was running.
			_ = s.socket().SetDeadline(time.Time{})
		}
	}
}

// Run executes statement under the watchdog, and prefixes any error with name.
//
// If the response is overdue and the server is not running the statement, the connection is dead
// although it appears open. A network partition or a frozen proxy can cause that. The watchdog then
// aborts the statement and terminates the backend, which would otherwise keep the lock.
//
// Cancelling ctx does not interrupt the statement, because pgx would need a goroutine per statement
// for that. Cancel the context of [Session.StartWatchdog] instead.
func (s *Session) Run(ctx context.Context, name string, statement func(context.Context) error) error {
	if err := s.RunUnconfirmed(ctx, name, statement); err != nil {
		return err
	}

	// Take the lease's start time before confirming the lock. The process could freeze before it
	// reads the confirmation, and that delay must not extend the lease.
	leaseStart := time.Since(epoch)
	if s.Hold != nil {
		if err := s.Hold.confirm(ctx); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	s.respondedAt.Store(int64(leaseStart))
	return nil
}

// RunUnconfirmed is [Session.Run] for a statement that returns no event. It neither confirms the
// lock of a pooled session, nor extends the [Lease].
func (s *Session) RunUnconfirmed(ctx context.Context, name string, statement func(context.Context) error) error {
	err := s.withWatchdog(ctx, statement)
	if err == nil {
		return nil
	}
	if s.Hold != nil && s.Hold.err() != nil { // The hold has interrupted the statement.
		err = s.Hold.err()
	}
	if cause := s.abortCause.Load(); cause != nil {
		err = fmt.Errorf("%w: %w", *cause, err)
	}
	return fmt.Errorf("%s: %w", name, err)
}

// Query is [Session.Run] for a single query, which must use the connection of s.
func Query[P, R any](
	ctx context.Context, s *Session, name string, query func(context.Context, P) (R, error), params P,
) (result R, err error) {
	err = s.Run(ctx, name, func(ctx context.Context) (err error) {
		result, err = query(ctx, params)
		return err
	})
	return result, err
}

// Heartbeat runs a trivial statement, which shows other workers that this one is not frozen.
func (s *Session) Heartbeat(ctx context.Context) error {
	return s.Run(ctx, "heartbeat", func(ctx context.Context) error {
		_, err := s.Queries.BackendPID(ctx)
		return err
	})
}

// withWatchdog runs a round trip under the watchdog.
func (s *Session) withWatchdog(ctx context.Context, roundTrip func(context.Context) error) error {
	s.statementSeq.Add(1)
	s.watchdog.Reset(s.silence)
	err := roundTrip(context.WithoutCancel(ctx))
	s.watchdog.Stop()
	s.statementSeq.Add(1)
	return err
}

// planLifetime is how long writes may use cached query plans. Discarding the plans before every
// write would be too expensive: a replay runs hundreds per second, and each would force the next
// fetch to be planned again.
const planLifetime = time.Second

// RunWrite is like [Session.Run] for a statement that writes. It first discards old query plans,
// because the plans of writes must suit the current table sizes.
func (s *Session) RunWrite(ctx context.Context, name string, statement func(context.Context) error) error {
	// A pooled session caches no plans.
	if s.Hold == nil && time.Since(s.plansResetAt) >= planLifetime {
		s.plansResetAt = time.Now()
		if err := s.Run(ctx, name, s.Queries.ForgetPlans); err != nil {
			return err
		}
	}
	return s.Run(ctx, name, statement)
}

// monitorStatement runs when the watchdog fires. It keeps checking the current statement until that
// statement finishes or ctx is done.
func (s *Session) monitorStatement(ctx context.Context) {
	statement := s.statementSeq.Load()
	for statement%2 == 1 && s.statementSeq.Load() == statement {
		next := SilenceTimeout
		switch waited := s.readWait(); {
		case waited < s.silence:
			next = s.silence - waited
		case s.Hold != nil:
			s.handlePooledSilence(waited)
		default:
			s.inspectBackend(ctx)
		}
		if err := pause.For(ctx, next); err != nil {
			return
		}
	}
}

// inspectBackend checks through the pool what the session's backend is doing. It checks an idle
// backend twice, because the statement or its response may be in transit. The delay in between
// grows with the round-trip times of the session and the pool, which reflect the load on both
// machines.
func (s *Session) inspectBackend(ctx context.Context) {
	began := time.Now()
	state, err := s.backendState(ctx)
	if err == nil && isIdleOrGone(state) {
		delay := minTransitTime + 2*time.Since(began) + 4*time.Duration(s.roundTrip.Load())
		if waitErr := pause.For(ctx, delay); waitErr == nil {
			state, err = s.backendState(ctx)
		}
	}
	elapsed := time.Since(began)
	waited := s.readWait()
	if waited > elapsed && ctx.Err() == nil { // No data has arrived during the checks.
		ctx, cancel := timeout.PerWait(ctx, SilenceTimeout)
		defer cancel()
		s.handleSilence(ctx, waited, state, err)
	}
}

func (s *Session) backendState(ctx context.Context) (string, error) {
	ctx, cancel := timeout.PerWait(ctx, SilenceTimeout)
	defer cancel()
	return AsLogin(ctx, s.pool, (*eventsdb.Queries).SessionState, s.PID)
}

// isIdleOrGone reports whether a result of the query SessionState shows no running statement.
func isIdleOrGone(state string) bool { return state == "idle" || state == "gone" }

// handleSilence decides whether to abort the session, report a slow statement, or keep waiting.
// state and err are the results of backendState.
func (s *Session) handleSilence(ctx context.Context, waited time.Duration, state string, err error) {
	switch {
	case err != nil && waited >= unreachableTimeout:
		s.Abort(errUnreachable)
	case err != nil: // The backend's state is unknown, so keep waiting.
	case isIdleOrGone(state):
		// If this fails, a standby will terminate the idle backend later.
		_, _ = AsLogin(ctx, s.pool, (*eventsdb.Queries).TerminateSession, s.PID)
		s.Abort(ErrSilent)
	case waited >= Lease: // No new handler may start now, so report the delay.
		s.onSlow(slowStatementError(waited, state))
	}
}

// handlePooledSilence decides by the elapsed time alone, because a pooler does not reveal which
// backend runs the statement.
func (s *Session) handlePooledSilence(waited time.Duration) {
	err := fmt.Errorf("the pooler has not answered for %s: is its pool exhausted, or does something hold a lock on events.outbox?", waited.Round(time.Second))
	switch {
	case waited >= unreachableTimeout:
		s.Abort(err)
	case waited >= Lease:
		s.onSlow(err)
	}
}

// Rejected reports whether err is an SQL error that left the session and its locks intact. A
// missing prepared statement does not qualify, because it shows that the backend has changed.
func (s *Session) Rejected(err error) bool {
	return errtext.SQLState(err) != "" && !errtext.LostStatement(err) && !s.conn.IsClosed()
}

// Abort makes the current or next statement fail with cause.
func (s *Session) Abort(cause error) {
	s.abortCause.Store(&cause)
	s.interrupt()
}

// interrupt fails the current or next read by setting a deadline in the past. Closing the
// connection instead would make pgx dial the server to send a cancel request.
func (s *Session) interrupt() { interrupt(s.conn) }

func interrupt(conn *pgx.Conn) { _ = conn.PgConn().Conn().SetDeadline(epoch) }

func (s *Session) socket() net.Conn { return s.conn.PgConn().Conn() }

// AsLogin runs query as the login role, which may see and terminate other workers' sessions even
// after SET ROLE. See [pgsession.AsLogin].
func AsLogin[P, R any](
	ctx context.Context,
	db pgsession.Beginner,
	query func(*eventsdb.Queries, context.Context, P) (R, error),
	params P,
) (result R, err error) {
	err = pgsession.Within(ctx, db, pgsession.AsLogin, func(tx pgx.Tx) (err error) {
		result, err = query(eventsdb.New(pgsession.Statements(tx)), ctx, params)
		return err
	})
	return result, err
}

const closeTimeout = 3 * time.Second

// Close closes conn, even if ctx is already done. It ignores errors.
func Close(ctx context.Context, conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	_ = conn.Close(ctx)
}
