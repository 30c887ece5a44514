package session

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/testrig/netcut"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// openPingedSession returns a session behind a proxy. ping waits until a ping is due, sends it, and
// reports whether it succeeded.
func openPingedSession(t *testing.T, bouncer bool) (s *Session, proxy *netcut.Proxy, ping func() bool) {
	t.Helper()
	db := pgtest.EmptyDatabase(t)
	proxy = db.Proxy(t)
	address := db.Through(t, proxy)
	if bouncer {
		address = db.At(address).PgBouncer(t, "pool_mode = session").URL
	}
	config, err := pgx.ParseConfig(address)
	if err != nil {
		t.Fatal(err)
	}
	conn, err := pgx.ConnectConfig(t.Context(), pgsession.Config(config, "owner"))
	if err != nil {
		t.Fatal(err)
	}
	pid, err := eventsdb.New(conn).BackendPID(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	s = New(conn, pid, db.Pool, func(error) {})
	due := make(chan struct{}, 1)
	stop := s.StartPings(func() { due <- struct{}{} })
	end := s.StartWatchdog(context.Background())
	t.Cleanup(func() {
		stop()
		end()
		proxy.Heal()
		Close(t.Context(), conn)
	})
	return s, proxy, func() bool {
		<-due
		return s.Ping(t.Context())
	}
}

func TestPingFindsSilence(t *testing.T) {
	t.Parallel()
	s, proxy, ping := openPingedSession(t, true)
	if !ping() {
		t.Fatal("a ping has failed on a healthy network")
	}
	proxy.Blackhole()
	for ping() {
	}
	if err := s.Run(t.Context(), "next", s.Queries.ForgetPlans); !errors.Is(err, ErrSilent) || s.Rejected(err) {
		t.Errorf("the next statement: %v", err)
	}
}

func TestSlowNetworkIsNotSilence(t *testing.T) {
	t.Parallel()
	s, proxy, ping := openPingedSession(t, false)
	s.RecordRoundTrip(10 * SilenceTimeout)
	proxy.Blackhole()
	time.AfterFunc(3*SilenceTimeout/2, proxy.Heal)
	if !ping() {
		t.Errorf("given up: %v", *s.abortCause.Load())
	}
}
