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
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// Session is the owner's dedicated connection. Every fetch runs on it, so that none can succeed
// without ownership. On a pooled connection the hold confirms the ownership after each statement.
type Session struct {
	conn      *pgx.Conn
	PID       int32         // of the server's process
	Pinned    eventsdb.DBTX // conn, while it has the server session with the locks
	Queries   *eventsdb.Queries
	Hold      *Hold // of a pooled connection; set it before Watch
	pool      *pgxpool.Pool
	waiting   func() time.Duration  // for the server's next bytes
	late      func(error)           // told of a statement that takes long
	statement atomic.Int64          // counts beginnings and ends of statements: odd while one is under way
	watchdog  *time.Timer           // runs while a statement does
	cause     atomic.Pointer[error] // why the session was given up
	answered  atomic.Int64          // when it last answered, in nanoseconds since started
	roundTrip atomic.Int64          // the longest of late, in nanoseconds
	silence   time.Duration         // [Silence], or less with pings
	planned   time.Time             // when the plans were last discarded
	listens   bool                  // to the channel of retries
	pings     *pinger               // nil: none
}

const (
	// Silence is how long the next bytes of an answer may take before the server is asked, through
	// the pool, whether it works on the statement at all. As long as it does the session waits:
	// without the session the ownership would end, and a standby would repeat what handlers are
	// working on.
	Silence = time.Second
	// leastTransit is how long bytes may be on their way, on the quickest network.
	leastTransit = 50 * time.Millisecond
	// silenceAlone is how long the wait may be where the pool does not answer either.
	silenceAlone = time.Minute
	// Lease is how long after the last answer handlers may still be started: another worker may own
	// the outbox since.
	Lease = 5 * time.Second
)

// started makes times that survive a change of the wall clock.
var started = time.Now()

// New wraps the connection of the server's process pid. The watchdog asks about that process
// through the pool, and calls late for a statement that takes long.
func New(conn *pgx.Conn, pid int32, pool *pgxpool.Pool, late func(error)) *Session {
	pinned := pgsession.OfOwner(conn)
	s := &Session{conn: conn, PID: pid, Pinned: pinned, Queries: eventsdb.New(pinned), pool: pool, waiting: pgsession.Waiting(conn), late: late, silence: Silence}
	s.answered.Store(int64(time.Since(started)))
	return s
}

// Alive reports whether handlers may be started.
func (s *Session) Alive() bool {
	if s.Hold != nil && !s.Hold.steady() {
		return false
	}
	return time.Since(started)-time.Duration(s.answered.Load()) < Lease
}

var (
	// ErrSilent says that a connection looks open and passes nothing.
	ErrSilent = errors.New("the server is not working on the statement, and nothing has arrived for a second: the connection is dead")
	errAlone  = fmt.Errorf("nothing has arrived for %s, and the database does not answer through the pool either", silenceAlone)
)

// errLate says that the server has been working on a statement for long. state is a result of the
// query SessionState.
func errLate(waited time.Duration, state string) error {
	if state == "active" {
		return fmt.Errorf("the server has been working on a statement for %s, and waits for no lock: "+
			"the events may be very large, or the server or the network slow", waited.Round(time.Second))
	}
	return fmt.Errorf("the server has been working on a statement for %s: does something hold a lock on events.outbox?", waited.Round(time.Second))
}

// Watch has statements end with ctx, and watches over their answers, until end is called.
func (s *Session) Watch(ctx context.Context) (end func()) {
	watching, stopWatching := context.WithCancel(context.WithoutCancel(ctx))
	interrupted := make(chan struct{})
	s.watchdog = time.AfterFunc(math.MaxInt64, func() { s.checkServer(watching) })
	stop := context.AfterFunc(ctx, func() {
		s.interrupt()
		close(interrupted)
	})
	return func() {
		s.watchdog.Stop()
		stopWatching()
		if !stop() {
			<-interrupted
			_ = s.socket().SetDeadline(time.Time{}) // where it found no statement, the connection is as good as before
		}
	}
}

// Ask runs one statement. If the answer is late and the server has no such statement under way, the
// connection is dead although it looks open (a silent network, a stopped proxy): it is closed, and
// so is the server's end, which would otherwise keep the ownership.
//
// The statement is not given ctx, for whose end pgx would start a goroutine each time: Watch waits
// for it once.
func (s *Session) Ask(ctx context.Context, name string, statement func(context.Context) error) error {
	if err := s.watched(ctx, statement); err != nil {
		if s.Hold != nil && s.Hold.err() != nil { // it has interrupted the statement
			err = s.Hold.err()
		}
		if cause := s.cause.Load(); cause != nil {
			err = fmt.Errorf("%w: %w", *cause, err)
		}
		return fmt.Errorf("%s: %w", name, err)
	}
	owned := time.Since(started) // before the question: the process may freeze before it reads the answer
	if s.Hold != nil {
		if err := s.Hold.confirm(ctx); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	s.answered.Store(int64(owned))
	return nil
}

// watched runs a round trip under the watchdog.
func (s *Session) watched(ctx context.Context, roundTrip func(context.Context) error) error {
	s.statement.Add(1)
	s.watchdog.Reset(s.silence)
	err := roundTrip(context.WithoutCancel(ctx))
	s.watchdog.Stop()
	s.statement.Add(1)
	return err
}

// plansLast is how long the plans of statements that write are used. A replay runs hundreds of them
// a second, and the next fetch would be planned anew after each.
const plansLast = time.Second

// Change is Ask for a statement that writes: see the query ForgetPlans.
func (s *Session) Change(ctx context.Context, name string, statement func(context.Context) error) error {
	if s.Hold == nil && time.Since(s.planned) >= plansLast { // a pooled session keeps no plans
		s.planned = time.Now()
		err := s.Ask(ctx, name, s.Queries.ForgetPlans)
		if err != nil {
			return err
		}
	}
	return s.Ask(ctx, name, statement)
}

// checkServer watches the wait for an answer until the statement is over, or the session is.
func (s *Session) checkServer(ctx context.Context) {
	for statement := s.statement.Load(); statement%2 == 1 && s.statement.Load() == statement; {
		next := Silence
		switch waited := s.waiting(); {
		case waited < s.silence:
			next = s.silence - waited
		case s.Hold != nil:
			s.judgePooled(waited)
		default:
			s.examine(ctx)
		}
		if pause.For(ctx, next) != nil {
			return
		}
	}
}

// examine asks through the pool what the server is doing for this session. The statement or its
// answer may be on the way, so it asks twice. The pause in between grows with the session's round
// trip and with the pool's, which shows the load of both machines.
func (s *Session) examine(ctx context.Context) {
	began := time.Now()
	state, err := s.state(ctx)
	if err == nil && unemployed(state) && pause.For(ctx, leastTransit+2*time.Since(began)+4*time.Duration(s.roundTrip.Load())) == nil {
		state, err = s.state(ctx)
	}
	elapsed := time.Since(began)
	waited := s.waiting()
	if waited > elapsed && ctx.Err() == nil { // nothing has arrived meanwhile
		ctx, cancel := context.WithTimeout(ctx, Silence)
		defer cancel()
		s.judge(ctx, waited, state, err)
	}
}

func (s *Session) state(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, Silence)
	defer cancel()
	return AsLogin(ctx, s.pool, (*eventsdb.Queries).SessionState, s.PID)
}

// unemployed reports whether a result of the query SessionState shows no statement.
func unemployed(state string) bool { return state == "idle" || state == "gone" }

// judge decides about a session that has waited so long, by what the server is doing for it, or by
// the error of that question.
func (s *Session) judge(ctx context.Context, waited time.Duration, state string, err error) {
	switch {
	case err != nil && waited >= silenceAlone:
		s.GiveUp(errAlone)
	case err != nil:
	case unemployed(state):
		_, _ = AsLogin(ctx, s.pool, (*eventsdb.Queries).TerminateSession, s.PID) // at worst the standby's watch does it
		s.GiveUp(ErrSilent)
	case waited >= Lease: // no handler starts any more
		s.late(errLate(waited, state))
	}
}

// judgePooled decides by the time alone: the process that runs the statement is not known.
func (s *Session) judgePooled(waited time.Duration) {
	err := fmt.Errorf("the pooler has not answered for %s: is its pool exhausted, or does something hold a lock on events.outbox?", waited.Round(time.Second))
	switch {
	case waited >= silenceAlone:
		s.GiveUp(err)
	case waited >= Lease:
		s.late(err)
	}
}

// Refused reports whether err is the server's answer to a statement that it did not carry out. The
// session is as good as before then, and so is the ownership. A session that has lost a prepared
// statement is another one.
func (s *Session) Refused(err error) bool {
	return errtext.SQLState(err) != "" && !errtext.LostStatement(err) && !s.conn.IsClosed()
}

// GiveUp makes the statement fail.
func (s *Session) GiveUp(cause error) {
	s.cause.Store(&cause)
	s.interrupt()
}

// interrupt ends the read that is under way, or the next one. By a deadline, since Close makes pgx
// dial a cancel request.
func (s *Session) interrupt() { interrupt(s.conn) }

func interrupt(conn *pgx.Conn) { _ = conn.PgConn().Conn().SetDeadline(started) }

func (s *Session) socket() net.Conn { return s.conn.PgConn().Conn() }

// AsLogin runs a query about the sessions of workers: see [pgsession.AsLogin].
func AsLogin[P, R any](ctx context.Context, on pgsession.Beginner, query func(*eventsdb.Queries, context.Context, P) (R, error), params P) (result R, err error) {
	err = pgsession.Within(ctx, on, pgsession.AsLogin, func(tx pgx.Tx) (err error) {
		result, err = query(eventsdb.New(pgsession.Statements(tx)), ctx, params)
		return err
	})
	return result, err
}

const closeTimeout = 3 * time.Second

// Close closes a connection that is of no use any more, whatever that says.
func Close(ctx context.Context, conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	_ = conn.Close(ctx)
}
