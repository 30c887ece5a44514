// Package testdb makes a database for each test, as a copy of a template that has the outbox's
// schema and a service's own tables. Packages outboxtest and internal/lab/testrig/pgtest use it.
//
// All tests of a binary share one server. It starts at the first use, and its watchdog ends it with
// the process. With OUTBOX_TEST_DATABASE_URL set (a postgres:// URL of a role that may create
// databases), databases are made on that server instead.
package testdb

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
	"unsafe"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lib/values"
	"github.com/outbox/outbox/internal/pg/pgaddress"
	"github.com/outbox/outbox/internal/tempdb/temppg"
)

const (
	// startTimeout bounds the start of a server, which may need a download first.
	startTimeout = 5 * time.Minute
	// stepTimeout bounds every other step of setting up and cleaning up, so that a hanging server
	// fails a test and names the step.
	stepTimeout = time.Minute
	// closeTimeout is how long closing a pool may take: it waits for connections that the test has
	// not released.
	closeTimeout = 5 * time.Second
)

// DB is a test's own database.
type DB struct {
	// URL is the connection URL, for the superuser or the role of OUTBOX_TEST_DATABASE_URL.
	URL string
	// Name is the database's name, which is unique on the server.
	Name string
	// Pool connects on demand and is closed when the test ends.
	Pool *pgxpool.Pool
}

// These are the [temppg.Options] of the same names for the server of [Shared]. Set them before the
// first test runs.
var (
	CacheInitdb bool
	Folder      string
)

// Shared returns the server that all tests of this binary use.
var Shared = sync.OnceValues(func() (*Server, error) {
	if address := os.Getenv(URLVariable); address != "" {
		s, err := newServer(address)
		if err == nil {
			err = s.register()
		}
		if err != nil {
			return nil, fmt.Errorf("%s%s: %w", URLVariable, loginVariables(), Explain(err))
		}
		closeShared = s.close
		return s, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	server, err := temppg.Start(ctx, temppg.Options{
		Settings:    map[string]string{"max_connections": strconv.Itoa(MaxConnections)},
		Progress:    Progress,
		Instead:     Instead,
		CacheInitdb: CacheInitdb,
		Folder:      Folder,
	})
	if err != nil {
		return nil, err
	}
	closeShared = server.Stop
	s, err := On(server)
	if err == nil {
		err = s.register() // a test may share the server with another process
	}
	return s, err
})

// closeShared releases the resources of Shared.
var closeShared = func() error { return nil }

// Close stops the shared server or, if that server is external, drops the templates. Calling it is
// optional.
func Close() error { return closeShared() }

// On returns a Server that creates databases on the given temporary server.
func On(server *temppg.Server) (*Server, error) { return newServer(server.URL(adminDatabase)) }

// Progress reports a slow step, such as a download, on stderr.
func Progress(line string) { fmt.Fprintf(os.Stderr, "test database: %s\n", line) }

// New returns a new database with the outbox schema and the objects that migrate creates. It is
// dropped when the test ends. migrate may be nil. Its result is cached: see [Server.template].
func (s *Server) New(t testing.TB, migrate Migrate) *DB {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), stepTimeout)
	defer cancel()
	template, err := s.template(ctx, migrate)
	if err != nil {
		t.Fatalf("test database: %v", Explain(err))
	}
	return s.Copy(t, template)
}

// Empty returns a new database without anything in it. It is dropped when the test ends.
func (s *Server) Empty(t testing.TB) *DB {
	t.Helper()
	return s.Copy(t, "template0")
}

// Copy copies a database that has no sessions. The copy is dropped when the test ends.
func (s *Server) Copy(t testing.TB, template string) *DB {
	t.Helper()
	ctx, end := s.beginStep(t.Context(), stepTimeout)
	defer end()
	name, err := s.create(ctx, template)
	if err != nil {
		t.Fatalf("test database: create it: %v", Explain(err))
	}
	t.Cleanup(func() {
		ctx, end := s.beginStep(context.Background(), dropTimeout)
		defer end()
		switch err := s.drop(ctx, name); {
		case errors.Is(err, context.DeadlineExceeded):
			t.Logf("test database: the server does not drop %s: %v", name, err)
		case err != nil:
			t.Errorf("test database: drop it: %v", Explain(err))
		}
	})
	pool, err := openPool(ctx, s.url(name))
	if err != nil {
		t.Fatalf("test database: open pool: %v", err)
	}
	t.Cleanup(func() {
		closed := make(chan struct{})
		go func() {
			pool.Close()
			close(closed)
		}()
		select {
		case <-closed:
		case <-time.After(closeTimeout):
			t.Errorf("test database: the pool does not close: %d connections were not released", pool.Stat().AcquiredConns())
		}
	})
	return &DB{URL: s.url(name), Name: name, Pool: pool}
}

// url returns the connection URL of a database on the server.
func (s *Server) url(database string) string {
	u := *s.admin
	u.Path = "/" + database
	// These options would override the path. url.Values would re-encode the others' spaces as "+".
	options := slices.DeleteFunc(strings.Split(u.RawQuery, "&"), func(option string) bool {
		return strings.HasPrefix(option, "dbname=") || strings.HasPrefix(option, "database=")
	})
	u.RawQuery = strings.Join(options, "&")
	return u.String()
}

func newServer(admin string) (*Server, error) {
	admin, err := pgaddress.Translate(values.Bare(admin))
	if err != nil {
		return nil, err
	}
	u, err := url.Parse(admin)
	if err != nil || u.Scheme != "postgres" && u.Scheme != "postgresql" {
		return nil, errors.New("want a URL that begins with postgres://")
	}
	return &Server{
		admin:     u,
		prefix:    newPrefix(),
		busy:      make(chan struct{}, maxSessions),
		idle:      make(chan *session, maxSessions),
		templates: map[unsafe.Pointer]*template{},
	}, nil
}
