package session

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/netcut"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// startPings starts the pings and the watchdog. ping follows the wake-ups as the fetch loop does,
// until a ping was sent. It returns how long it has waited before that, and the ping's result.
func (o *owner) startPings() (ping func() (waited time.Duration, ok bool)) {
	due := make(chan struct{}, 1)
	stop := o.StartPings(func() { due <- struct{}{} })
	o.t.Cleanup(func() { stop() })
	o.watch()
	return func() (waited time.Duration, ok bool) {
		began := time.Now()
		before := o.wire.count(syncMessage)
		for range 2 {
			select {
			case <-due:
			case <-time.After(never):
			}
			waited = time.Since(began)
			ok = o.Ping(o.t.Context())
			if o.wire.count(syncMessage) > before {
				return waited, ok
			}
		}
		o.t.Fatal("no ping after two wake-ups, want one")
		return 0, false
	}
}

func TestPings(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)

	simulate(t, db, "an idle session pings every 20 round trips", func(t *testing.T, o *owner) {
		ping := o.startPings()
		for _, c := range []struct {
			when          string
			latency, idle time.Duration
		}{
			{"on a very slow network", 50 * ms, time.Second / 3},
			{"with round trips of 10 ms", 10 * ms, 200 * ms},
			{"with slower ones, since the fastest counts,", 15 * ms, 200 * ms},
			{"on a fast network", ms, 100 * ms},
		} {
			o.wire.delay(c.latency)
			var idle time.Duration
			for range 3 { // The interval takes two pings to adapt.
				idle, _ = ping()
			}
			expect.MustEqual(t, "the idle time "+c.when, idle, c.idle)
		}
		pass(50 * ms)
		expect.NoError(t, o.run("SELECT"))
		idle, _ := ping()
		expect.MustEqual(t, "the idle time after a statement", idle, 100*ms)
	})

	simulate(t, db, "a dead connection is found one second after its last response", func(t *testing.T, o *owner) {
		ping := o.startPings()
		o.wire.delay(never)
		began := time.Now()
		_, ok := ping()
		expect.MustEqual(t, "Ping", ok, false)
		expect.MustEqual(t, "the time of the failure", time.Since(began), SilenceTimeout)
		expect.Error(t, o.run("SELECT"), ErrSilent.Error())
	})

	simulate(t, db, "the next statement reports why a ping has failed", func(t *testing.T, o *owner) {
		ping := o.startPings()
		expect.NoError(t, o.wire.Close())
		ping()
		expect.Error(t, o.run("SELECT"), net.ErrClosed.Error())
	})

	simulate(t, db, "a slow network is not silence", func(t *testing.T, o *owner) {
		ping := o.startPings()
		for _, latency := range []time.Duration{500 * ms, ms, 1500 * ms} {
			o.wire.delay(latency)
			_, ok := ping()
			expect.MustEqual(t, "Ping with a latency of "+latency.String(), ok, true)
		}
	})

	simulate(t, db, "Ping sends nothing without StartPings", func(t *testing.T, o *owner) {
		expect.NoError(t, o.wire.Close())
		pass(time.Minute)
		expect.MustEqual(t, "Ping", o.Ping(t.Context()), true)
	})
}

// openPingedSession returns a session behind a session pooler and a proxy, in real time. ping waits
// until a ping is due, sends it, and reports whether it succeeded.
func openPingedSession(t *testing.T) (s *Session, proxy *netcut.Proxy, ping func() bool) {
	t.Helper()
	db := pgtest.EmptyDatabase(t)
	proxy = db.Proxy(t)
	address := db.At(db.Through(t, proxy)).PgBouncer(t, "pool_mode = session").URL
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
	s, proxy, ping := openPingedSession(t)
	if !ping() {
		t.Fatal("a ping has failed on a healthy network")
	}
	proxy.Blackhole()
	for ping() {
	}
	err := s.Run(t.Context(), "next", s.Queries.ForgetPlans)
	if !errors.Is(err, ErrSilent) {
		t.Errorf("error of the next statement = %v, want ErrSilent: the pooler cannot reach the server", err)
	}
	expect.MustEqual(t, "Rejected(the error of a dead connection)", s.Rejected(err), false)
}
