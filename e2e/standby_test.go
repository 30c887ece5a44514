package e2e_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/internal/lab/testrig/netcut"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/tempdb/temppg"
	"github.com/outbox/outbox/internal/worker/scheduled"
)

// replicated is a database on a primary with a streaming standby.
type replicated struct {
	*pgtest.DB
	primary *temppg.Server
	standby *temppg.Server
}

func newReplicated(t *testing.T) replicated {
	t.Helper()
	primary := pgtest.Cluster(t)
	db := pgtest.DatabaseOn(t, primary)
	standby := pgtest.Standby(t, primary)
	db.Pool.Reset() // The primary has been restarted.
	return replicated{DB: db, primary: primary, standby: standby}
}

// leadTo redirects the proxy's new connections to server.
func leadTo(t *testing.T, address *netcut.Proxy, server *temppg.Server) {
	t.Helper()
	config, err := pgconn.ParseConfig(server.URL("postgres"))
	if err != nil {
		t.Fatal(err)
	}
	address.Redirect(pgconn.NetworkAddress(config.Host, config.Port))
}

// strandedPool returns a pool whose URL now points to the primary, but which still has an open
// connection to the standby.
func (r replicated) strandedPool(t *testing.T) *pgxpool.Pool {
	t.Helper()
	address := r.Proxy(t)
	leadTo(t, address, r.standby)
	pool := poolOf(t, r.Through(t, address), 4)
	if err := pool.Ping(t.Context()); err != nil {
		t.Fatal(err)
	}
	leadTo(t, address, r.primary)
	return pool
}

// primaryOnly makes a pool refuse connections to a standby. An ordinary pool can get one at any
// time, because pgx closes a connection whose statement is cancelled, and a worker cancels its
// checks when it loses a session.
func primaryOnly(config *pgxpool.Config) {
	config.AfterConnect = pgsession.CheckPrimary
}

// isIdleIn reports whether conn is one of a pool's idle connections.
func isIdleIn(t *testing.T, pool *pgxpool.Pool, conn *pgx.Conn) bool {
	found := false
	for _, idle := range pool.AcquireAllIdle(t.Context()) {
		found = found || idle.Conn() == conn
		idle.Release()
	}
	return found
}

// awaitNotReady waits until a worker's readiness probe fails for a reason.
func awaitNotReady(t *testing.T, w *running, reason string) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		code, body := probe(t, w.ReadyHandler())
		if code != http.StatusServiceUnavailable || !strings.Contains(body.Reason, reason) {
			return fmt.Errorf("the probe answers %d %+v, want 503 with %q", code, body, reason)
		}
		return nil
	})
}

// awaitHealthyOwner waits until a worker owns the outbox and has all its sessions. It does not call
// Check, because the worker must recover without a readiness probe.
func awaitHealthyOwner(t *testing.T, w *running) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		if h := w.Health(); !h.Owner || h.Degraded {
			return fmt.Errorf("the worker's health is %+v", h)
		}
		return nil
	})
}

// The subtests share two servers, and run one after another.
func TestAddressLeadsToStandby(t *testing.T) {
	tier.In(t, tier.Slow)
	withoutPooler(t, "a pooler keeps its sessions on the standby when a pool reconnects")
	t.Parallel()
	db := newReplicated(t)

	// Each of these returns a worker's configuration, in which address is used.
	for name, configure := range map[string]func(t *testing.T, address string) outbox.Config{
		"the worker's pool": func(_ *testing.T, address string) outbox.Config {
			return outbox.Config{DatabaseURL: address + "&pool_max_conns=1"}
		},
		"the service's pool": func(t *testing.T, address string) outbox.Config {
			return outbox.Config{Pool: poolOf(t, address, 1)}
		},
		"only the direct address": func(_ *testing.T, address string) outbox.Config {
			return outbox.Config{Pool: db.Pool, ListenURL: address}
		},
		"a pooled worker": func(_ *testing.T, address string) outbox.Config {
			return outbox.Config{DatabaseURL: address, Pooled: true}
		},
	} {
		t.Run(name, func(t *testing.T) {
			address := db.Proxy(t)
			events, handler := collect()
			cfg := configure(t, db.Through(t, address))
			if cfg.Pooled {
				cfg.PollInterval = time.Second
			}
			w := startWorker(t, cfg, func(w *outbox.Worker) { w.Subscribe("Placed", "test", handler) })

			leadTo(t, address, db.standby)
			address.Cut()
			address.Heal()
			if cfg.ListenURL == "" {
				awaitNotReady(t, w, "standby (in recovery)")
			} else { // The main address replaces the direct one for the owner, but not for the listener.
				pgtest.Eventually(t, func() error {
					if h := w.Health(); !h.Owner || !strings.Contains(h.Reason, "standby") {
						return fmt.Errorf("the worker's health is %+v", h)
					}
					return nil
				})
			}

			leadTo(t, address, db.primary)
			awaitHealthyOwner(t, w)
			id := publish1(t, db.Pool, newMessage("Placed"))
			if e := receive(t, events); e.ID != id {
				t.Errorf("delivered event %d, want %d", e.ID, id)
			}
			eventually(t, db.Pool, 0, isUndelivered)
			if err := w.Check(t.Context()); err != nil {
				t.Errorf("Check after the recovery: %v", err)
			}
		})
	}

	t.Run("a pool on the primary is kept, and the worker is not ready", func(t *testing.T) {
		address := db.Proxy(t)
		pool := poolOf(t, db.Through(t, address), 2, primaryOnly)
		held, err := pool.Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer held.Release()
		witness := held.Conn()
		w := startWorker(t, outbox.Config{Pool: pool}, subscribeByName("test"))
		leadTo(t, address, db.standby)
		db.Exec(t, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name LIKE 'outbox/%'")
		awaitNotReady(t, w, "standby (in recovery)")
		if err := w.Check(t.Context()); !errors.Is(err, outbox.ErrStandby) {
			t.Errorf("Check returned %v, want ErrStandby", err)
		}
		leadTo(t, address, db.primary)
		awaitHealthyOwner(t, w)

		// After a reset, the pool would close the connection instead of handing it out again.
		held.Release()
		pgtest.Eventually(t, func() error {
			if !isIdleIn(t, pool, witness) {
				return errors.New("the service's pool has dropped a connection to the primary")
			}
			return nil
		})
	})

	t.Run("a worker starts on a stranded pool", func(t *testing.T) {
		w := startWorker(t, outbox.Config{Pool: db.strandedPool(t)}, subscribeByName("test"))
		awaitHealthyOwner(t, w)
	})

	t.Run("the mover of scheduled events", func(t *testing.T) {
		mover := scheduled.Mover{DB: db.strandedPool(t)}
		db.Exec(t, "SELECT events.schedule('soon', now() + interval '10 ms', 'order', 1, 'Due', '{}')")
		pgtest.Eventually(t, func() error {
			result, err := mover.MoveDue(t.Context())
			if result.Moved != 1 {
				return errors.Join(err, errors.New("the event was not moved"))
			}
			return nil
		})
	})

	t.Run("a handler's own pool costs no attempt", func(t *testing.T) {
		pool := db.strandedPool(t)
		// The standby lags behind, so it does not have the event.
		onStandby := poolOf(t, db.standby.URL("postgres"), 1)
		if _, err := onStandby.Exec(t.Context(), "SELECT pg_wal_replay_pause()"); err != nil {
			t.Fatal(err)
		}
		defer func() { _, _ = onStandby.Exec(t.Context(), "SELECT pg_wal_replay_resume()") }()
		cfg := outbox.Config{DatabaseURL: db.URL, MaxAttempts: 1, PollInterval: time.Second}
		startWorker(t, cfg, func(w *outbox.Worker) { w.Subscribe("Placed", "test", outbox.TypedTx(pool, succeed)) })
		id := publish1(t, db.Pool, newMessage("Placed"))
		eventually(t, db.Pool, 1, fmt.Sprintf("id = %d AND %s", id, isDelivered))
	})

	t.Run("the console", func(t *testing.T) {
		pool := db.strandedPool(t)
		c, err := console.New(console.Config{DB: pool, CallersAuthenticated: true})
		if err != nil {
			t.Fatal(err)
		}
		c.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil))
		var onStandby bool
		err = pool.QueryRow(t.Context(), "SELECT pg_is_in_recovery()").Scan(&onStandby)
		if err != nil || onStandby {
			t.Errorf("the console still reads the standby: %v", err)
		}
	})
}
