// Package pgtest gives every test of this repository a database of its own on a real PostgreSQL
// server, and ways to disturb it. Package testdb makes the databases. Call [Main] from TestMain,
// then [Database] in tests:
//
//	func TestMain(m *testing.M) { pgtest.Main(m) }
package pgtest

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/internal/lab/testrig/testenv"
	"github.com/outbox/outbox/internal/tempdb/temppg"
	"github.com/outbox/outbox/internal/tempdb/testdb"
)

// startTimeout bounds the start of a server, which may need a download first.
const startTimeout = 5 * time.Minute

// serverFolder replaces /tmp as the parent of the servers' folders. .ci/run names one in memory.
var serverFolder = os.Getenv("PGTEST_FOLDER")

// Main runs the tests of a package, stops their shared server, and exits. If all tests passed, it
// also checks for leaked goroutines. Use opts to ignore goroutines of third-party packages.
func Main(m *testing.M, opts ...goleak.Option) {
	testenv.Isolate()
	testdb.MaxConnections = 200
	testdb.PoolSize = 4
	testdb.CacheInitdb = true
	testdb.Folder = serverFolder
	os.Exit(run(m, opts...))
}

func run(m *testing.M, opts ...goleak.Option) (code int) {
	func() {
		// The defer stops the server even if m.Run panics.
		defer func() {
			if err := testdb.Close(); err != nil {
				fmt.Fprintf(os.Stderr, "pgtest: %v\n", err)
				code = max(code, 1)
			}
		}()
		code = m.Run()
	}()
	if code != 0 {
		return code
	}
	if err := goleak.Find(opts...); err != nil {
		fmt.Fprintf(os.Stderr, "pgtest: goroutines are left over: %v\n", err)
		return 1
	}
	return 0
}

func shared(t testing.TB) *testdb.Server {
	t.Helper()
	s, err := testdb.Shared()
	if err != nil {
		t.Fatalf("pgtest: %v", err)
	}
	return s
}

// Database returns a new database with all migrations applied. It is analysed, and has the objects
// of foreign.sql. It is dropped when the test ends.
func Database(t testing.TB) *DB {
	t.Helper()
	return newDB(t, shared(t).New(t, mimicProduction))
}

// EmptyDatabase returns a new database without anything in it. It is dropped when the test ends.
func EmptyDatabase(t testing.TB) *DB {
	t.Helper()
	return newDB(t, shared(t).Empty(t))
}

// Copy returns a copy of a [Database], which is dropped when the test ends. The template may have
// no sessions, other than the idle ones of its pool.
func Copy(t testing.TB, template *DB) *DB {
	t.Helper()
	template.Pool.Reset()
	return newDB(t, shared(t).Copy(t, template.Name))
}

// Cluster starts a private server for a test that needs to stop, restart or configure it. The
// server stops when the test ends. OUTBOX_TEST_DATABASE_URL cannot replace that server. It is the
// advice for a machine that cannot start one, so with it, such a failure only skips the test.
func Cluster(t testing.TB, opts ...func(*temppg.Options)) *temppg.Server {
	t.Helper()
	o := temppg.Options{Progress: testdb.Progress, Instead: testdb.Instead, CacheInitdb: true, Folder: serverFolder}
	for _, opt := range opts {
		opt(&o)
	}
	ctx, cancel := context.WithTimeout(t.Context(), startTimeout)
	defer cancel()
	server, err := temppg.Start(ctx, o)
	if err != nil && os.Getenv(testdb.URLVariable) != "" {
		t.Log(err)
		installed.Missing(t, "a temporary PostgreSQL")
	}
	if err != nil {
		t.Fatalf("pgtest: %v", err)
	}
	t.Cleanup(func() {
		if err := server.Stop(); err != nil {
			t.Errorf("pgtest: %v", err)
		}
	})
	return server
}

// Eventually calls condition until it returns nil. After a minute it fails the test with the
// last error.
func Eventually(t testing.TB, condition func() error) {
	t.Helper()
	// The poll interval grows, to leave the processor to the code under test.
	const (
		shortest = 5 * time.Millisecond
		longest  = 25 * time.Millisecond
	)
	began := time.Now()
	for {
		err := condition()
		if err == nil {
			return
		}
		if time.Since(began) > time.Minute {
			t.Fatalf("timed out: %v", err)
		}
		time.Sleep(min(shortest+time.Since(began)/20, longest))
	}
}

// DatabaseOn is like [Database], but uses a server started by [Cluster].
func DatabaseOn(t testing.TB, server *temppg.Server) *DB {
	t.Helper()
	s, err := testdb.On(server)
	if err != nil {
		t.Fatalf("pgtest: %v", err)
	}
	return newDB(t, s.New(t, mimicProduction))
}

// Run starts a worker and waits until it is ready. The worker stops when the test ends.
func Run(t testing.TB, worker interface {
	Run(ctx context.Context) error
	Ready() <-chan struct{}
},
) {
	t.Helper()
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- worker.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	select {
	case <-worker.Ready():
	case err := <-ended:
		ended <- err
		t.Fatal("the worker has ended")
	}
}
