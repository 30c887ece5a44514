package measure

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/migrations"
)

const (
	// DatabasePrefix begins the name of every temporary database.
	DatabasePrefix = "outbox_bench_"
	// cleanUpTimeout bounds the removal of a temporary database.
	cleanUpTimeout = 30 * time.Second
)

// ErrCreateDB means that the role may not create databases.
var ErrCreateDB = errors.New("the role may not create databases")

// Server creates the temporary databases in which workloads run.
type Server struct {
	config *pgxpool.Config
	rounds atomic.Int64 // the number of comparison rounds so far
}

// nextOrder returns the order in which the two sides of a comparison run. It changes each time, so
// that going first favours neither.
func (s *Server) nextOrder() [2]int {
	if s.rounds.Add(1)%2 == 0 {
		return [2]int{1, 0}
	}
	return [2]int{0, 1}
}

// NewServer returns a Server that connects with config. The database in config is only used for
// administration, such as creating the temporary databases.
func NewServer(config *pgxpool.Config) *Server { return &Server{config: config.Copy()} }

// CheckPrivileges fails with [ErrCreateDB] for a role that may not create databases.
func (s *Server) CheckPrivileges(ctx context.Context) error {
	var allowed bool
	err := s.queryRow(ctx, "SELECT rolcreatedb OR rolsuper FROM pg_catalog.pg_roles WHERE rolname = current_user", &allowed)
	if err != nil {
		return fmt.Errorf("read the role's privileges: %w", err)
	}
	if !allowed {
		return ErrCreateDB
	}
	return nil
}

// freeConnections returns how many more sessions the server lets the role open.
func (s *Server) freeConnections(ctx context.Context) (n int, err error) {
	err = s.queryRow(ctx, `
		SELECT 1 + LEAST( -- 1 for the session that asks
			current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
				- (SELECT count(*) FROM pg_catalog.pg_stat_activity WHERE backend_type IN ('client backend', 'walsender')),
			CASE WHEN r.rolconnlimit >= 0 THEN
				r.rolconnlimit - (SELECT count(*) FROM pg_catalog.pg_stat_activity WHERE usename = current_user) END)::int
		FROM pg_catalog.pg_roles r WHERE r.rolname = current_user`, &n)
	if err != nil {
		return 0, fmt.Errorf("count connections: %w", err)
	}
	return n, nil
}

// withConn calls do with a new connection to the configured database, and then closes the
// connection.
func (s *Server) withConn(ctx context.Context, do func(*pgx.Conn) error) error {
	conn, err := pgx.ConnectConfig(ctx, s.config.ConnConfig.Copy())
	if err != nil {
		return err
	}
	return errors.Join(do(conn), conn.Close(context.WithoutCancel(ctx)))
}

func (s *Server) queryRow(ctx context.Context, sql string, results ...any) error {
	return s.withConn(ctx, func(conn *pgx.Conn) error { return conn.QueryRow(ctx, sql).Scan(results...) })
}

func (s *Server) exec(ctx context.Context, sql string) error {
	return s.withConn(ctx, func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, sql)
		return err
	})
}

// Database is a temporary database with the outbox schema.
type Database struct {
	Name   string
	server *Server
	pool   *pgxpool.Pool
}

// CreateDatabase creates and migrates a database with a random name. The caller drops it.
func (s *Server) CreateDatabase(ctx context.Context) (*Database, error) {
	config := s.config.Copy()
	db := &Database{Name: DatabasePrefix + strings.ToLower(rand.Text()[:12]), server: s}
	config.ConnConfig.Database = db.Name
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, err
	}
	db.pool = pool
	err = s.exec(ctx, "CREATE DATABASE "+db.Name)
	if err == nil {
		// Disable any timeouts of the role, because measurements run long statements and
		// transactions.
		err = s.exec(ctx, fmt.Sprintf(`
			ALTER ROLE CURRENT_USER IN DATABASE %[1]s SET statement_timeout = 0;
			ALTER ROLE CURRENT_USER IN DATABASE %[1]s SET idle_in_transaction_session_timeout = 0`, db.Name))
	}
	if err == nil {
		err = migrations.Up(ctx, config.ConnConfig, nil)
	}
	if err != nil { // the database may exist despite the error
		return nil, errors.Join(fmt.Errorf("create a temporary database: %w", err), db.Drop())
	}
	return db, nil
}

// Drop terminates the database's sessions and drops it. It uses its own context, so that it works
// after an interrupt.
func (d *Database) Drop() error {
	d.pool.Close()
	ctx, cancel := context.WithTimeout(context.Background(), cleanUpTimeout)
	defer cancel()
	if err := d.server.exec(ctx, "DROP DATABASE IF EXISTS "+d.Name+" WITH (FORCE)"); err != nil {
		return fmt.Errorf("drop database %s: %w", d.Name, err)
	}
	return nil
}

// Config returns a copy of the pool configuration, for opening further connections.
func (d *Database) Config() *pgxpool.Config { return d.pool.Config() }

// exec runs statements, each in a transaction of its own.
func (d *Database) exec(ctx context.Context, statements ...string) error {
	for _, sql := range statements {
		if _, err := d.pool.Exec(ctx, sql); err != nil {
			return fmt.Errorf("%s: %w", sql, err)
		}
	}
	return nil
}

// setNotify sets the publishers' notification mode. No worker may be running.
func (d *Database) setNotify(ctx context.Context, mode migrations.NotifyMode) error {
	if err := eventsdb.New(d.pool).SetNotify(ctx, string(mode)); err != nil {
		return fmt.Errorf("set the mode of notifications: %w", err)
	}
	return nil
}

// waitPublished waits until no event is pending.
func (d *Database) waitPublished(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, waitTimeout, fmt.Errorf("events are still pending after %s", waitTimeout))
	defer cancel()
	for {
		// max(id) finds a pending event immediately, whereas EXISTS may scan all published events
		// first.
		var pending bool
		if err := d.pool.QueryRow(ctx, "SELECT max(id) IS NOT NULL FROM events.outbox WHERE published_at IS NULL").Scan(&pending); err != nil {
			return fmt.Errorf("wait for the worker: %w", err)
		}
		if !pending {
			return nil
		}
		if err := pause.For(ctx, 10*time.Millisecond); err != nil {
			return context.Cause(ctx)
		}
	}
}

// closeConn closes conn gracefully, even if ctx is cancelled.
func closeConn(ctx context.Context, conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanUpTimeout)
	defer cancel()
	_ = conn.Close(ctx) // the connection is discarded either way
}
