package pgsession

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

var (
	// ErrOtherDatabase means that the direct and the main connection URL lead to different
	// databases.
	ErrOtherDatabase = errors.New("the direct address (ListenURL, --listen-url) and the main one lead to different databases: correct one of them")
	// ErrSeveralDatabases is the variant of [ErrOtherDatabase] for a worker with only one
	// connection URL.
	ErrSeveralDatabases error = severalDatabases{}
	// ErrPooled means that the URL for long-lived sessions leads through a transaction pooler.
	ErrPooled = errors.New("the address leads through a pooler in transaction mode, where the worker's lock does not work: " +
		"give a direct address, or that of a session pooler, as ListenURL (--listen-url); if there is none, set Pooled (--pooled)")
	// ErrNoSession means that a pooler accepted a connection, but has no free server session for
	// it.
	ErrNoSession = errors.New("the login worked, but no session answered: is the pooler's pool too small? A worker needs up to ten sessions")

	errNotExamined = errors.New("the connection was not set up as a long-lived session")
)

type severalDatabases struct{}

func (severalDatabases) Error() string {
	return "two connections to the same address have reached different databases: give an address that leads only to the primary"
}

func (severalDatabases) Unwrap() error { return ErrOtherDatabase }

// CheckDirect verifies that conn can serve as a worker's long-lived session. conn must keep its
// server session, because that session holds the worker's locks. It must also reach the same
// database as main, or the worker would fetch events from one database and mark them in another.
// conn must have been made with [Config].
func CheckDirect(ctx context.Context, main eventsdb.DBTX, conn *pgx.Conn) error {
	s := sessionOf(conn.PgConn())
	if s.affinityErr != nil {
		return s.affinityErr
	}
	visible, err := eventsdb.New(Statements(main)).SessionHere(ctx, eventsdb.SessionHereParams{Pid: s.pid, ApplicationPrefix: pgnames.Application})
	if err != nil {
		return fmt.Errorf("find the direct session through the pool: %w", err)
	}
	if visible {
		return nil
	}
	// The pool also cannot see a session that has just ended. Report that error instead.
	if _, err := backendPID(ctx, conn.PgConn()); err != nil {
		return err
	}
	return ErrOtherDatabase
}

// session describes a connection's server session. It is stored in the connection's CustomData.
type session struct {
	// pid is the process id of the server backend.
	pid int32
	// proxied is true if a proxy announced a different process id when the connection was opened.
	proxied bool
	// affinityErr explains why the connection might not keep this session. If it is nil, the
	// connection keeps the session, and the session has the required settings.
	affinityErr error
}

const sessionKey = "outbox/session"

func sessionOf(conn *pgconn.PgConn) session {
	if s, known := conn.CustomData()[sessionKey].(session); known {
		return s
	}
	return session{affinityErr: errNotExamined}
}

// ServerPID returns the backend process id of a connection made with [Config], even behind a proxy
// that announces a different one. It returns 0 for any other connection.
func ServerPID(conn *pgx.Conn) int32 { return sessionOf(conn.PgConn()).pid }

// Affinity returns nil if a connection made with [Dedicated] has a server session to itself,
// and [ErrPooled] if it passes through a transaction pooler.
func Affinity(conn *pgx.Conn) error { return sessionOf(conn.PgConn()).affinityErr }

// examineSession determines whether conn keeps its server session. That is certain if the backend's
// process id equals the one announced at startup. Neon and all poolers announce their own, to route
// cancel requests, so they need a further test with a second connection.
//
// Without a proxy, the same round trip runs settings, a statement that ends with a WHERE clause.
func examineSession(ctx context.Context, conn *pgconn.PgConn, second *pgconn.Config, settings string) (s session, err error) {
	direct := fmt.Sprintf("pg_catalog.pg_backend_pid() = %d", conn.PID())
	s.pid, err = firstPID(ctx, conn,
		"SELECT pg_catalog.set_config('statement_timeout', '0', false) WHERE "+direct, settings+" AND "+direct)
	if err != nil {
		return s, err
	}
	s.proxied = uint32(s.pid) != conn.PID()
	switch {
	case !s.proxied:
	case second == nil:
		s.affinityErr = errNotExamined
	default:
		s.affinityErr = checkAffinity(ctx, client{conn, s.pid}, second)
	}
	return s, nil
}

// firstPID is [backendPID] for a new connection, whose hook may have asked already.
func firstPID(ctx context.Context, conn *pgconn.PgConn, before ...string) (int32, error) {
	if pid := sessionOf(conn).pid; pid != 0 {
		return pid, nil
	}
	return backendPID(ctx, conn, before...)
}

// backendPID queries the backend's process id after the statements in before, all in one
// transaction and one round trip.
func backendPID(ctx context.Context, conn *pgconn.PgConn, before ...string) (int32, error) {
	var statements pgconn.Batch
	for _, sql := range append(before, eventsdb.BackendPID) {
		statements.ExecParams(sql, nil, nil, nil, nil)
	}
	timeout.Progress(ctx)
	results, err := conn.ExecBatch(ctx, &statements).ReadAll()
	if err != nil {
		return 0, explainNoPID(ctx, err)
	}
	pid, err := strconv.ParseInt(string(results[len(before)].Rows[0][0]), 10, 32)
	return int32(pid), err
}

func explainNoPID(ctx context.Context, err error) error {
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return ErrNoSession
	}
	return fmt.Errorf("query the backend process id: %w", err)
}
