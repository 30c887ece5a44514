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

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/poller/internal/session"
)

// State says whether publishers notify. The public poller.GateState has the same values.
type State int32

// The states of a [Gate].
const (
	Open State = iota
	Closing
	Closed
	Lost
	Elsewhere
)

// Gate opens and closes the gate of a term of ownership, by an advisory lock that its own session
// holds exclusively while it is closed. Not the owner's session: closing waits for publishers. It
// moves through these states:
//
//	open                     at first, and whenever no one sleeps
//	lost → closing or open   connected
//	open ⇄ closing           as the loop wants
//	closing → closed         the lock was granted, or another group has it: nobody is silent
//	closed → open            as the loop wants
//	any → lost               the session failed, on this side or the server's
//
// While it is closed or open a read is pending on the session, so that its end is known at once: it
// ends the lock too, and publishers fall silent.
type Gate struct {
	connect func(context.Context) (*pgx.Conn, error)
	wake    func() // has the loop fetch
	turned  func() // tells the loop that the state has changed, or who may be silent
	log     zerolog.Logger

	state atomic.Int32
	holds bool // its own session has the lock

	mu        sync.Mutex
	open      bool               // wanted
	doubted   bool               // a look found what nobody announced
	interrupt context.CancelFunc // of the pending read
}

const (
	// gateTimeout bounds an answer of the gate's session; waiting for publishers takes 200 ms of it
	// at most.
	gateTimeout = 2 * time.Second
	// gateFirstDelay and gateMaxDelay bound the pause before the session is connected anew.
	gateFirstDelay = 50 * time.Millisecond
	gateMaxDelay   = 2 * time.Second
)

// New returns a gate that another worker keeps, until [Gate.Start]. The gate calls wake when the
// loop must fetch, and turned when its state has changed.
func New(connect func(context.Context) (*pgx.Conn, error), wake, turned func(), log zerolog.Logger) *Gate {
	g := &Gate{connect: connect, wake: wake, turned: turned, log: log}
	g.state.Store(int32(Elsewhere))
	return g
}

// Start keeps the gate on a goroutine of running, until ctx ends. The gate counts as open at once.
func (g *Gate) Start(ctx context.Context, running *sync.WaitGroup) {
	g.state.Store(int32(Open))
	running.Go(func() { g.run(ctx) })
}

// Now returns the current state.
func (g *Gate) Now() State { return State(g.state.Load()) }

// Closed reports whether every event that is committed from now on is announced.
func (g *Gate) Closed() bool { return g.Now() == Closed || g.Now() == Elsewhere }

// Want says whether the gate should be open. It never blocks.
func (g *Gate) Want(open bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.open != open {
		g.open = open
		g.interruptRead()
	}
}

// Reclose closes the gate anew, since an event came that nobody announced. That also shows whether
// the session is alive. It never blocks.
func (g *Gate) Reclose() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.doubted = true
	g.interruptRead()
}

func (g *Gate) interruptRead() {
	if g.interrupt != nil {
		g.interrupt()
	}
}

// run keeps the gate until ctx ends.
func (g *Gate) run(ctx context.Context) {
	pause := backoff.NewExponentialBackOff(backoff.WithInitialInterval(gateFirstDelay),
		backoff.WithMaxInterval(gateMaxDelay), backoff.WithMaxElapsedTime(0))
	for {
		conn, err := g.connect(ctx)
		if err == nil {
			if g.Now() == Lost {
				g.log.Info().Msg("gate_recovered")
			}
			pause.Reset()
			err = g.keep(ctx, conn)
		}
		g.lost(ctx, err)
		if conn != nil {
			session.Close(ctx, conn)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause.NextBackOff()):
		}
	}
}

// lost takes in that there is no session, before anything else: publishers may be silent since it
// ended.
func (g *Gate) lost(ctx context.Context, err error) {
	if g.set(Lost) && ctx.Err() == nil {
		g.log.Warn().Err(err).Msg("gate_lost")
	}
	g.wake()
}

// keep opens and closes the gate as it is wanted, until the session fails or ctx ends.
func (g *Gate) keep(ctx context.Context, conn *pgx.Conn) error {
	stop := context.AfterFunc(ctx, func() { _ = conn.PgConn().Conn().SetDeadline(time.Now()) })
	defer stop()
	queries := eventsdb.New(pgsession.Pinned(conn))
	for g.holds = false; ctx.Err() == nil; {
		var err error
		switch open, closed, doubted := g.next(); {
		case closed && (open || doubted): // a gate in doubt is closed anew: the table may be another one
			g.set(Open) // before publishers fall silent
			g.holds = false
			err = g.ask(func(ctx context.Context) error { _, err := queries.OpenGate(ctx, pgnames.GateLock); return err })
		case !open && !closed:
			err = g.close(queries)
		default:
			err = g.watch(ctx, conn)
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// next returns what is wanted and what is.
func (g *Gate) next() (open, closed, doubted bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	doubted = g.doubted
	g.doubted = false
	return g.open, g.holds, doubted
}

// close waits for the lock for one slice of time. If another group has the lock, publishers notify
// already, and the lock passes straight on to a session that waits.
func (g *Gate) close(queries *eventsdb.Queries) error {
	return g.ask(func(ctx context.Context) error {
		held, err := queries.GateHeld(ctx, int64(pgnames.GateLock))
		switch {
		case err != nil:
			return err
		case !held:
			g.set(Closing) // for each slice: between two of them publishers can have begun in silence
		case g.set(Closed):
			g.wake()
		}
		g.holds, err = queries.CloseGate(ctx)
		if !g.holds {
			return err
		}
		g.set(Closed)
		g.wake() // what the last silent ones have committed
		// A group that began to wait just as the gate opened has missed those too.
		if err := queries.WakeGroups(ctx, pgnames.WakeChannel); errtext.SQLState(err) == "" {
			return err
		}
		return nil // the server's queue is full, and the other groups poll
	})
}

// watch reads from the session until something else is wanted. Nothing ever comes.
func (g *Gate) watch(ctx context.Context, conn *pgx.Conn) error {
	open := !g.holds
	if open {
		g.set(Open)
	}
	reading, interrupt := context.WithCancel(ctx)
	defer interrupt()
	g.mu.Lock()
	if g.open != open || g.doubted {
		interrupt()
	}
	g.interrupt = interrupt
	g.mu.Unlock()
	_, err := conn.WaitForNotification(reading)
	g.mu.Lock()
	g.interrupt = nil
	g.mu.Unlock()
	if err == nil || reading.Err() != nil && !conn.IsClosed() {
		return nil // a notification would do no harm: nobody listens here
	}
	return fmt.Errorf("watch the gate's session: %w", err)
}

// ask runs one statement. It is not given the context of the term, for whose end keep closes the
// socket.
func (g *Gate) ask(statement func(context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(context.Background(), gateTimeout, errGateSilent)
	defer cancel()
	if err := statement(ctx); err != nil {
		return errors.Join(context.Cause(ctx), err)
	}
	return nil
}

var errGateSilent = fmt.Errorf("the server has not answered on the gate's session within %s", gateTimeout)

// set changes the state, tells the loop, and reports whether it is another one.
func (g *Gate) set(s State) (changed bool) {
	changed = State(g.state.Swap(int32(s))) != s
	if changed || s == Closing {
		g.turned()
	}
	return changed
}

// LeaveOpen replaces [Gate.Start] for a worker that hears no notifications, and so always polls.
func (g *Gate) LeaveOpen() { g.state.Store(int32(Open)) }
