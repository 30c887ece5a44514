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
)

const (
	// adminDatabase is where CREATE DATABASE is sent from; no test works in it.
	adminDatabase = "postgres"
	// keptSessions is how many sessions to it stay open. Parallel tests can open more.
	keptSessions = 4
	// dropTimeout is how long a test waits for the server to drop its database. The server can
	// wait for one of its own processes, which says nothing about the test.
	dropTimeout = 10 * time.Second
)

// Server makes databases on one PostgreSQL server.
type Server struct {
	admin  *url.URL
	prefix string // of the names of its databases, unlike that of any other test binary
	count  atomic.Int64
	idle   chan *session
	alive  *pgx.Conn // its application_name says that the databases of this prefix are in use

	mu        sync.Mutex
	templates map[unsafe.Pointer]*template // by the address of [Migrate]
}

const (
	anyPrefix = "outbox_test_"
	// mark is the comment of every database that is made here. A server of a developer can have
	// others with such a name, and those are never dropped.
	mark = "a temporary database of outboxtest"
)

func newPrefix() string { return anyPrefix + strings.ToLower(rand.Text()[:8]) }

// session is a connection to the admin database.
type session struct {
	*pgx.Conn
	strategy string // of CREATE DATABASE
}

// open returns an idle session, or a new one.
func (s *Server) open(ctx context.Context) (*session, error) {
	for {
		select {
		case c := <-s.idle:
			if c.Ping(ctx) == nil { // a test can have stopped the server meanwhile
				return c, nil
			}
			_ = c.Close(ctx)
		default:
			conn, err := pgx.Connect(ctx, s.admin.String())
			if err != nil {
				return nil, err
			}
			c := &session{Conn: conn}
			// Copying files is twice as fast as writing them to the log, unless the server waits
			// for the disk: then it takes four times as long.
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
		_, err = c.Exec(ctx, "COMMENT ON DATABASE "+name+" IS '"+mark+"'")
	}
	return name, err
}

// drop removes a database with the sessions that a test left in it.
func (s *Server) drop(ctx context.Context, name string) error {
	c, err := s.open(ctx)
	if err != nil {
		return err
	}
	defer s.release(c)
	if err := end(ctx, c.Conn, name); err != nil {
		return err
	}
	_, err = c.Exec(ctx, "DROP DATABASE IF EXISTS "+name+" WITH (FORCE)")
	return err
}

// end ends the sessions of a database. They need a millisecond or two; CREATE and DROP DATABASE
// would look again only after 100.
func end(ctx context.Context, c *pgx.Conn, database string) error {
	const query = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE datname = $1"
	for {
		var left int
		if err := c.QueryRow(ctx, query, database).Scan(&left); err != nil || left == 0 {
			return err
		}
		time.Sleep(time.Millisecond)
	}
}

// register says that databases of this prefix are in use, for as long as this process lives. It
// drops those of processes that have ended: a process without [Close] leaves its templates.
func (s *Server) register() error {
	ctx, cancel := context.WithTimeout(context.Background(), stepTimeout)
	defer cancel()
	config, err := pgx.ParseConfig(s.admin.String())
	if err != nil {
		return err
	}
	config.RuntimeParams["application_name"] = s.prefix
	s.alive, err = pgx.ConnectConfig(ctx, config)
	if err != nil {
		return err
	}
	rows, _ := s.alive.Query(ctx, `SELECT d.datname FROM pg_database d
		WHERE starts_with(d.datname, $1) AND shobj_description(d.oid, 'pg_database') = $2 AND pg_get_userbyid(d.datdba) = current_user
			AND NOT EXISTS (SELECT FROM pg_stat_activity a WHERE a.application_name = left(d.datname, length($1) + 8))`, anyPrefix, mark)
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return err
	}
	for _, name := range names {
		// An error is no problem of this test: perhaps another process drops it too.
		_, _ = s.alive.Exec(ctx, "DROP DATABASE IF EXISTS "+name)
	}
	return nil
}

// close drops the templates, for a server that goes on.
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
