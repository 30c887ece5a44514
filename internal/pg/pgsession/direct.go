package pgsession

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

var (
	// ErrOtherDatabase: the direct address leads to another database than the main one.
	ErrOtherDatabase = errors.New("the direct address (ListenURL, --listen-url) and the main one lead to different databases: correct one of them")
	// ErrSeveralDatabases is [ErrOtherDatabase] where there is only one address.
	ErrSeveralDatabases error = severalDatabases{}
	// ErrPooled: a transaction pooler is behind the address of the long-lived sessions.
	ErrPooled = errors.New("the address leads through a pooler in transaction mode, where the worker's lock does not work: " +
		"give a direct address, or that of a session pooler, as ListenURL (--listen-url); if there is none, set Pooled (--pooled)")
	// ErrNoSession: a pooler lets a connection in, and has no free server session for it.
	ErrNoSession = errors.New("the login worked, but no session answered: is the pooler's pool too small? A worker needs up to ten sessions")

	errNotExamined = errors.New("the connection was not set up as a long-lived session")
)

type severalDatabases struct{}

func (severalDatabases) Error() string {
	return "two connections to the same address have reached different databases: give an address that leads only to the primary"
}

func (severalDatabases) Unwrap() error { return ErrOtherDatabase }

// CheckDirect returns an error if a long-lived session leads to another database than main: a
// worker would fetch events there and mark them here. It also returns an error if the connection
// does not keep its server session, which has the worker's locks. conn must come from [Config].
func CheckDirect(ctx context.Context, main eventsdb.DBTX, conn *pgx.Conn) error {
	s := sessionOf(conn.PgConn())
	if s.doubt != nil {
		return s.doubt
	}
	here, err := eventsdb.New(Statements(main)).SessionHere(ctx, eventsdb.SessionHereParams{Pid: s.pid, ApplicationPrefix: pgnames.Application})
	if err != nil {
		return fmt.Errorf("look for the direct session through the pool: %w", err)
	}
	if here {
		return nil
	}
	if _, err := backendPID(ctx, conn.PgConn()); err != nil { // it has ended, so the pool could not see it
		return err
	}
	return ErrOtherDatabase
}

// session is what a connection knows of its server session.
type session struct {
	pid     int32 // of the server's process
	proxied bool  // something in between has announced a process id of its own
	doubt   error // why the connection may not keep the session; nil: it does, and has our settings
}

const sessionKey = "outbox/session"

func sessionOf(conn *pgconn.PgConn) session {
	if s, known := conn.CustomData()[sessionKey].(session); known {
		return s
	}
	return session{doubt: errNotExamined}
}

// ServerPID returns the server's process of a connection from [Config], also behind a proxy that
// announces another one. It returns 0 for any other connection.
func ServerPID(conn *pgx.Conn) int32 { return sessionOf(conn.PgConn()).pid }

// connector opens another connection to the same address.
type connector func(context.Context) (*pgx.Conn, error)

// examine finds out whether a connection keeps its server session. It does if the server's process
// is the one that was announced. Neon and all poolers announce another one, for cancel requests.
func examine(ctx context.Context, conn *pgconn.PgConn, another connector) (s session, err error) {
	s.pid, err = backendPID(ctx, conn)
	if err != nil {
		return s, err
	}
	s.proxied = uint32(s.pid) != conn.PID()
	switch {
	case !s.proxied:
	case another == nil:
		s.doubt = errNotExamined
	default:
		s.doubt = compete(ctx, conn, s.pid, another)
	}
	return s, nil
}

const (
	// rounds is how often two connections take turns. A pooler that picks one of two sessions at
	// random passes once in 2^18 times, and [Pinned] stops that connection soon.
	rounds = 6
	// rivalPatience is how long the second connection may wait for a server session.
	rivalPatience = 5 * time.Second
)

// compete lets two connections take turns. It returns [ErrPooled] unless each has a server session
// of its own all the time. A pooler that hands out the session used last gives both the same one,
// also when it is idle. A pooler that rotates its sessions changes them between two statements.
func compete(ctx context.Context, conn *pgconn.PgConn, pid int32, another connector) error {
	waiting, cancel := context.WithTimeout(ctx, rivalPatience)
	defer cancel()
	rival, err := another(waiting)
	if err != nil {
		return fmt.Errorf("open a second connection, which shows whether a pooler keeps sessions: %w", err)
	}
	defer rival.Close(ctx)
	rivalPID, err := backendPID(waiting, rival.PgConn())
	if err != nil {
		return err
	}
	if rivalPID == pid {
		return ErrPooled
	}
	had := map[*pgconn.PgConn]int32{conn: pid, rival.PgConn(): rivalPID}
	for range rounds {
		for _, c := range []*pgconn.PgConn{conn, conn, rival.PgConn()} {
			if now, err := backendPID(ctx, c); err != nil {
				return err
			} else if now != had[c] {
				return ErrPooled
			}
		}
	}
	return nil
}

// backendPID asks a connection for the server's process, in one transaction and one round trip.
func backendPID(ctx context.Context, conn *pgconn.PgConn) (int32, error) {
	result := conn.ExecParams(ctx, eventsdb.BackendPID, nil, nil, nil, nil).Read()
	if result.Err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return 0, ErrNoSession
	}
	if result.Err != nil {
		return 0, fmt.Errorf("ask for the server's process: %w", result.Err)
	}
	pid, err := strconv.ParseInt(string(result.Rows[0][0]), 10, 32)
	return int32(pid), err
}
