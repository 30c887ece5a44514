package e2e_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// One connection of the service's pool is in use, and the login of the other one hangs.
func TestHangingLoginIsNotAFullPool(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	db := pgtest.Database(t)
	var hangNext atomic.Bool
	hanging := make(chan struct{})
	resumed := make(chan struct{})
	resume := sync.OnceFunc(func() { close(resumed) })
	config := poolOf(t, db.URL, 2).Config()
	config.BeforeConnect = func(context.Context, *pgx.ConnConfig) error {
		hangs := hangNext.Swap(false)
		if hangs {
			close(hanging)
			<-resumed
		}
		return nil
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	expect.NoError(t, err)
	t.Cleanup(pool.Close)
	_, handler := collect()
	w := startWorker(t, outbox.Config{Pool: pool}, func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "test", handler) })
	t.Cleanup(resume)
	waitForResult(t, db, "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name ~ '^outbox/(gate|listener)'", "2")

	held, err := pool.Acquire(t.Context())
	expect.NoError(t, err)
	defer held.Release()
	replaced, err := pool.Acquire(t.Context())
	expect.NoError(t, err)
	hangNext.Store(true)
	expect.NoError(t, replaced.Hijack().Close(t.Context()))
	pinged := make(chan error, 1)
	go func() { pinged <- pool.Ping(t.Context()) }()
	<-hanging

	pgtest.Eventually(t, func() error {
		if health := w.Health(); !health.Degraded {
			return fmt.Errorf("got %+v, want a degraded worker", health)
		}
		return nil
	})
	probe := httptest.NewRecorder()
	w.ReadyHandler().ServeHTTP(probe, httptest.NewRequest(http.MethodGet, "/readyz", nil))
	expect.Equal(t, "status of /readyz", probe.Code, http.StatusServiceUnavailable)
	for where, text := range map[string]string{"Health": w.Health().Reason, "/readyz": probe.Body.String(), "log": w.log.String()} {
		if !strings.Contains(text, "still logging in: 1 of 2") || strings.Contains(text, "pool_max_conns") || strings.Contains(text, "pool_full") {
			t.Errorf("%s: got %s, want the login as the cause, and no full pool", where, text)
		}
	}

	waitForResult(t, db, "SELECT count(*) FROM events.outbox_replica r WHERE r::text LIKE '%login_slow%'", "1")

	resume()
	expect.NoError(t, <-pinged)
	awaitLog(t, w, "pool_recovered")
	expect.Equal(t, "lines login_slow", strings.Count(w.log.String(), `"login_slow"`), 1)
	expect.NoError(t, w.Check(t.Context()))
}
