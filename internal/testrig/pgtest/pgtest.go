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

	"github.com/outbox/outbox/internal/tempdb/temppg"
	"github.com/outbox/outbox/internal/tempdb/testdb"
)

// startTimeout bounds the start of a server, which may need a download first.
const startTimeout = 5 * time.Minute

// Main runs the tests of a package, stops the server that they shared, and exits. If all tests
// passed it then fails for every goroutine that is still running; opts are for goroutines of other
// people's packages.
func Main(m *testing.M, opts ...goleak.Option) {
	testdb.CacheInitdb = true
	os.Exit(run(m, opts...))
}

func run(m *testing.M, opts ...goleak.Option) (code int) {
	func() {
		// Also when m.Run panics; the panic goes on afterwards.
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
	return &DB{shared(t).New(t, liveIn)}
}

// EmptyDatabase returns a new database without anything in it. It is dropped when the test ends.
func EmptyDatabase(t testing.TB) *DB {
	t.Helper()
	return &DB{shared(t).Empty(t)}
}

// Cluster starts a private server for a test that stops, restarts or configures one. The server
// ends with the test. It is a temporary server also where
// OUTBOX_TEST_DATABASE_URL is set.
func Cluster(t testing.TB, opts ...func(*temppg.Options)) *temppg.Server {
	t.Helper()
	o := temppg.Options{Progress: testdb.Progress, CacheInitdb: true}
	for _, opt := range opts {
		opt(&o)
	}
	ctx, cancel := context.WithTimeout(t.Context(), startTimeout)
	defer cancel()
	server, err := temppg.Start(ctx, o)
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
			t.Fatalf("waited in vain: %v", err)
		}
		time.Sleep(min(shortest+time.Since(began)/20, longest))
	}
}

// DatabaseOn is [Database] on a private server of [Cluster].
func DatabaseOn(t testing.TB, server *temppg.Server) *DB {
	t.Helper()
	s, err := testdb.On(server)
	if err != nil {
		t.Fatalf("pgtest: %v", err)
	}
	return &DB{s.New(t, liveIn)}
}

// Run runs a worker until the test ends, and returns when it is ready.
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
