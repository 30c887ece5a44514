package testdb

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/schema"
)

const (
	// adminDatabase is the database in which CREATE DATABASE runs. Tests do not use it.
	adminDatabase = "postgres"
	// maxSessions is the number of tests that may create or drop their database at once.
	maxSessions = 4
	// dropTimeout is how long a test waits for its database to be dropped. A timeout does not fail
	// the test, because the server may be waiting for one of its own processes.
	dropTimeout = 10 * time.Second
)

// Server creates test databases on one PostgreSQL server.
type Server struct {
	admin  *url.URL
	prefix string // the prefix of database names, unique to this Server
	count  atomic.Int64
	busy   chan struct{} // a semaphore of maxSessions
	idle   chan *session
	// alive has prefix as its application_name, which shows other processes that the databases are
	// in use.
	alive *pgx.Conn

	mu        sync.Mutex
	templates map[unsafe.Pointer]*template // by the address of [Migrate]
}

const (
	anyPrefix = "outbox_test_"
	// databaseComment is the COMMENT on every database that this package creates. A developer's
	// server may have other databases with similar names, and those are never dropped.
	databaseComment = "a temporary database of outboxtest"
)

func newPrefix() string { return anyPrefix + strings.ToLower(rand.Text()[:8]) }

// session is a connection to the admin database.
type session struct {
	*pgx.Conn
	strategy string // the STRATEGY clause for CREATE DATABASE, or ""
}

// beginStep waits until fewer than [maxSessions] steps run. The timeout starts after that wait.
func (s *Server) beginStep(ctx context.Context, timeout time.Duration) (_ context.Context, end func()) {
	s.busy <- struct{}{}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	return ctx, func() {
		cancel()
		<-s.busy
	}
}

// open returns an idle session, or a new one.
func (s *Server) open(ctx context.Context) (*session, error) {
	for {
		select {
		case c := <-s.idle:
			if c.Ping(ctx) == nil { // a test may have stopped the server
				return c, nil
			}
			_ = c.Close(ctx)
		default:
			conn, err := pgx.Connect(ctx, s.admin.String())
			if err != nil {
				return nil, err
			}
			c := &session{Conn: conn}
			// With fsync off, copying files is twice as fast as copying through the WAL. With fsync
			// on, it takes four times as long.
			err = conn.QueryRow(ctx, "SELECT CASE current_setting('fsync') WHEN 'off' THEN ' STRATEGY file_copy' ELSE '' END").Scan(&c.strategy)
			if err != nil {
				_ = conn.Close(ctx)
				return nil, err
			}
			return c, nil
		}
	}
}

func (s *Server) release(c *session) {
	select {
	case s.idle <- c:
	default:
		_ = c.Close(context.Background())
	}
}

// create copies a template, and returns the name of the copy.
func (s *Server) create(ctx context.Context, template string) (string, error) {
	c, err := s.open(ctx)
	if err != nil {
		return "", err
	}
	defer s.release(c)
	name := fmt.Sprintf("%s_%d", s.prefix, s.count.Add(1))
	_, err = c.Exec(ctx, "CREATE DATABASE "+name+" TEMPLATE "+template+c.strategy)
	if err == nil {
		_, err = c.Exec(ctx, "COMMENT ON DATABASE "+name+" IS '"+databaseComment+"'")
	}
	return name, err
}

// drop terminates the remaining sessions of a database and drops it.
func (s *Server) drop(ctx context.Context, name string) error {
	c, err := s.open(ctx)
	if err != nil {
		return err
	}
	defer s.release(c)
	if err := terminateSessions(ctx, c.Conn, name); err != nil {
		return err
	}
	_, err = c.Exec(ctx, "DROP DATABASE IF EXISTS "+name+" WITH (FORCE)")
	return err
}

// terminateSessions terminates the sessions of a database and waits for them to exit. That takes 1
// or 2 ms, whereas CREATE and DROP DATABASE only check every 100 ms.
func terminateSessions(ctx context.Context, c *pgx.Conn, database string) error {
	const query = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE datname = $1"
	for {
		var left int
		if err := c.QueryRow(ctx, query, database).Scan(&left); err != nil || left == 0 {
			return err
		}
		time.Sleep(time.Millisecond)
	}
}

// register flags the databases with s.prefix as in use until this process exits. It also drops the
// databases of exited processes, which leave their templates behind unless they call [Close].
func (s *Server) register() error {
	ctx, cancel := context.WithTimeout(context.Background(), stepTimeout)
	defer cancel()
	config, err := pgx.ParseConfig(s.admin.String())
	if err != nil {
		return err
	}
	config.RuntimeParams["application_name"] = s.prefix
	s.alive, err = pgx.ConnectConfig(ctx, pgsession.Dedicated(config))
	if err != nil {
		return err
	}
	if errors.Is(pgsession.Affinity(s.alive), pgsession.ErrPooled) {
		pooled := errors.New("the URL leads through a pooler in transaction mode: use the direct address (on Neon, the host without -pooler)")
		return errors.Join(pooled, s.alive.Close(ctx))
	}
	server, err := eventsdb.New(s.alive).DoctorServer(ctx)
	if err == nil {
		err = schema.CheckServer(server.Major)
	}
	if err != nil {
		return errors.Join(err, s.alive.Close(ctx))
	}
	rows, _ := s.alive.Query(ctx, `SELECT d.datname FROM pg_database d
		WHERE starts_with(d.datname, $1) AND shobj_description(d.oid, 'pg_database') = $2 AND pg_get_userbyid(d.datdba) = current_user
			AND NOT EXISTS (SELECT FROM pg_stat_activity a WHERE a.application_name = left(d.datname, length($1) + 8))`, anyPrefix, databaseComment)
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return err
	}
	for _, name := range names {
		// Errors are ignored, because another process may be dropping the same database.
		_, _ = s.alive.Exec(ctx, "DROP DATABASE IF EXISTS "+name)
	}
	return nil
}

// close drops the templates. It is needed when the server outlives this process.
func (s *Server) close() error {
	ctx, cancel := context.WithTimeout(context.Background(), stepTimeout)
	defer cancel()
	s.mu.Lock()
	defer s.mu.Unlock()
	var errs []error
	for _, template := range s.templates {
		if template.name != "" {
			errs = append(errs, s.drop(ctx, template.name))
		}
	}
	return errors.Join(errs...)
}
