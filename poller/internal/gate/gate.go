package gate

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/poller/internal/session"
)

// State says whether publishers notify.
type State int32

// The states of a [Gate].
const (
	Open      State = iota // publishers need not notify
	Closing                // waiting for the lock; only new transactions notify
	Closed                 // all publishers notify
	Lost                   // the gate has no session, so publishers need not notify
	Elsewhere              // another replica operates the gate
)

// Gate operates the advisory lock that tells publishers whether to send NOTIFY. While the gate is
// closed, it holds the lock exclusively and publishers notify. Otherwise their transactions are
// silent (they commit without notifying), and the fetch loop must poll.
//
// Closing has to wait for silent transactions to end, so the gate has a session of its own. It
// starts open, and makes these transitions:
//
//	open ⇄ closing           requested by the fetch loop
//	closing → closed         the lock was granted, or another group holds it
//	closed → open            requested by the fetch loop
//	any → lost               the session failed
//	lost → closing or open   reconnected
//
// Losing the session releases the lock and silences the publishers. To detect that immediately, the
// gate keeps a read pending on the idle connection.
type Gate struct {
	connect  func(context.Context) (*pgx.Conn, error)
	wake     func()
	onChange func()
	log      zerolog.Logger

	state     atomic.Int32
	holdsLock bool // used only by the gate's goroutine

	mu          sync.Mutex
	wantOpen    bool               // the latest argument of RequestOpen
	wantReclose bool               // Reclose was called
	interrupt   context.CancelFunc // cancels the pending read, if there is one
}

const (
	// statementTimeout limits each operation on the gate's session, including its lock waits.
	statementTimeout = 3 * time.Second
	// queuedAttempts is the number of waits of 200 ms in one statement, while another group holds
	// the lock. Together they stay below a second, a common threshold for logging slow statements.
	queuedAttempts = 4
	// minReconnectDelay and maxReconnectDelay bound the backoff between connection attempts.
	minReconnectDelay = 50 * time.Millisecond
	maxReconnectDelay = 2 * time.Second
)

// New returns a gate in the state [Elsewhere]. Once started, it calls wake when the loop must
// fetch. It calls onChange after each change of state, and before each attempt to close.
func New(connect func(context.Context) (*pgx.Conn, error), wake, onChange func(), log zerolog.Logger) *Gate {
	g := &Gate{connect: connect, wake: wake, onChange: onChange, log: log}
	g.state.Store(int32(Elsewhere))
	return g
}

// Start sets the state to [Open], and operates the gate until ctx is done. Its goroutine is added
// to running.
func (g *Gate) Start(ctx context.Context, running *sync.WaitGroup) {
	g.state.Store(int32(Open))
	running.Go(func() { g.run(ctx) })
}

// State returns the current state.
func (g *Gate) State() State { return State(g.state.Load()) }

// Closed reports whether the worker will be woken for every event that is committed from now on, by
// the publisher or by another replica.
func (g *Gate) Closed() bool { return g.State() == Closed || g.State() == Elsewhere }

// RequestOpen sets whether the gate should be open or closed. It never blocks.
func (g *Gate) RequestOpen(open bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.wantOpen != open {
		g.wantOpen = open
		g.interruptRead()
	}
}

// Reclose makes a closed gate release its lock and take it again, which also tests the session.
// Call it when an event has arrived without a notification. It never blocks.
func (g *Gate) Reclose() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.wantReclose = true
	g.interruptRead()
}

func (g *Gate) interruptRead() {
	if g.interrupt != nil {
		g.interrupt()
	}
}

// run operates the gate until ctx is done, and reconnects after failures.
func (g *Gate) run(ctx context.Context) {
	delays := backoff.NewExponentialBackOff(
		backoff.WithInitialInterval(minReconnectDelay),
		backoff.WithMaxInterval(maxReconnectDelay),
		backoff.WithMaxElapsedTime(0),
	)
	for {
		conn, err := g.connect(ctx)
		if err == nil {
			if g.State() == Lost {
				g.log.Info().Msg("gate_recovered")
			}
			delays.Reset()
			err = g.serve(ctx, conn)
		}
		g.markLost(ctx, err)
		if conn != nil {
			session.Close(ctx, conn)
		}
		if err := pause.For(ctx, delays.NextBackOff()); err != nil {
			return
		}
	}
}

// markLost records the loss of the session and wakes the loop. Call it before any slow cleanup,
// because publishers may already be committing without notifying.
func (g *Gate) markLost(ctx context.Context, err error) {
	changed := g.setState(Lost)
	if changed && ctx.Err() == nil {
		g.log.Warn().Err(err).Msg("gate_lost")
	}
	g.wake()
}

// serve opens and closes the gate as requested, until the session fails or ctx is done.
func (g *Gate) serve(ctx context.Context, conn *pgx.Conn) error {
	stop := context.AfterFunc(ctx, func() { _ = conn.PgConn().Conn().SetDeadline(time.Now()) })
	defer stop()
	queries := eventsdb.New(pgsession.Pinned(conn))
	g.holdsLock = false
	for ctx.Err() == nil {
		var err error
		wantOpen, closed, wantReclose := g.takeRequest()
		switch {
		case closed && (wantOpen || wantReclose):
			// After Reclose, the next iteration takes the lock again, possibly with a new key. The
			// key contains the table's OID, which changes if an administrator replaces the table.
			err = g.open(queries)
		case !wantOpen && !closed:
			err = g.tryClose(queries)
		default:
			err = g.watch(ctx, conn)
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// takeRequest returns the requested and the actual state, and consumes a pending Reclose.
func (g *Gate) takeRequest() (wantOpen, closed, wantReclose bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	wantReclose = g.wantReclose
	g.wantReclose = false
	return g.wantOpen, g.holdsLock, wantReclose
}

func (g *Gate) wantsOpen() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.wantOpen
}

// open releases the lock.
func (g *Gate) open(queries *eventsdb.Queries) error {
	g.setState(Open) // The loop must know before publishers stop notifying.
	g.holdsLock = false
	return withTimeout(func(ctx context.Context) error {
		return queries.OpenGate(ctx, eventsdb.OpenGateParams{LockKey: pgnames.GateLock, ClosedKey: pgnames.GateClosedLock})
	})
}

// tryClose waits briefly for the lock. If another group holds the lock, the gate already counts as
// closed: publishers are notifying, and the lock will pass directly to a waiting session.
func (g *Gate) tryClose(queries *eventsdb.Queries) error {
	attempts := queuedAttempts
	if g.State() != Closed {
		attempts = 1
		// This informs the fetch loop even if the state was already Closing, because silent
		// transactions can begin between two attempts.
		g.setState(Closing)
	}
	return withTimeout(func(ctx context.Context) error {
		result, err := queries.CloseGate(ctx, eventsdb.CloseGateParams{Attempts: int32(attempts), ClosedKey: pgnames.GateClosedLock})
		if err != nil {
			return err
		}
		g.holdsLock = result.Closed
		if !g.holdsLock {
			g.recordQueued(result.HeldByOther)
			return nil
		}
		if g.wantsOpen() { // Pass the lock on at once. The group that keeps it wakes the others.
			return g.open(queries)
		}
		g.setState(Closed)
		g.wake() // Fetch the events of the last silent transactions.

		// Wake the other groups too. One that began to wait for the lock just as the gate opened
		// has also missed those events.
		if err := queries.WakeGroups(ctx, pgnames.WakeChannel); errtext.SQLState(err) == "" {
			return err
		}
		return nil // The server's notification queue is full. The other groups fall back on polls.
	})
}

// recordQueued updates the state after a wait for the lock has timed out.
func (g *Gate) recordQueued(heldByOther bool) {
	switch {
	case heldByOther && g.State() != Closed:
		g.setState(Closed)
		g.wake()
	case !heldByOther && g.State() == Closed:
		g.setState(Closing)
	}
}

// watch blocks in a read on the idle session, until the request changes or the connection fails.
func (g *Gate) watch(ctx context.Context, conn *pgx.Conn) error {
	open := !g.holdsLock
	if open {
		g.setState(Open)
	}
	readCtx, interrupt := context.WithCancel(ctx)
	defer interrupt()
	g.mu.Lock()
	if g.wantOpen != open || g.wantReclose {
		interrupt()
	}
	g.interrupt = interrupt
	g.mu.Unlock()
	_, err := conn.WaitForNotification(readCtx)
	g.mu.Lock()
	g.interrupt = nil
	g.mu.Unlock()
	if err == nil || readCtx.Err() != nil && !conn.IsClosed() {
		return nil // The session does not LISTEN, but a notification would be harmless.
	}
	return fmt.Errorf("watch the gate's session: %w", err)
}

// withTimeout runs statement with statementTimeout. It needs no parent context, because serve
// interrupts the socket when its own context is done.
func withTimeout(statement func(context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(context.Background(), statementTimeout, errGateSilent)
	defer cancel()
	if err := statement(ctx); err != nil {
		return errors.Join(context.Cause(ctx), err)
	}
	return nil
}

var errGateSilent = fmt.Errorf("the server has not answered on the gate's session within %s", statementTimeout)

// setState stores s, informs the loop, and reports whether the state has changed.
func (g *Gate) setState(s State) (changed bool) {
	changed = State(g.state.Swap(int32(s))) != s
	if changed || s == Closing {
		g.onChange()
	}
	return changed
}

// LeaveOpen replaces [Gate.Start] for a worker that cannot receive notifications, and so always
// polls.
func (g *Gate) LeaveOpen() { g.state.Store(int32(Open)) }
