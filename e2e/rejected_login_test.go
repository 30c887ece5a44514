package e2e_test

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// All parts of a worker share one backoff, also where they use the service's pool.
func TestRejectedLoginIsNotRepeated(t *testing.T) {
	withoutPooler(t, "the pooler logs in with a fixed password")
	t.Parallel()
	server := passwordServer(t)
	for name, mintsTokens := range map[string]bool{"the same password": false, "a new token for each login": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.DatabaseOn(t, server)
			role, as := db.AsWorker(t)
			var outdated atomic.Bool
			var wanted, rejected atomic.Int64
			config := poolAt(t, as.URL).Config()
			config.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
				if !outdated.Load() {
					return nil
				}
				token := wanted.Add(1)
				c.Password = "old"
				if mintsTokens {
					c.Password = strconv.FormatInt(token, 10)
				}
				return nil
			}
			config.ConnConfig.OnPgError = func(_ *pgconn.PgConn, err *pgconn.PgError) bool {
				if errtext.LoginRejected(err) {
					rejected.Add(1)
				}
				return err.Severity != "FATAL"
			}
			pool, err := pgxpool.NewWithConfig(t.Context(), config)
			expect.NoError(t, err)
			t.Cleanup(pool.Close)
			_, handler := collect()
			w := startWorker(t, outbox.Config{Pool: pool, Group: "billing"}, func(w *outbox.Worker) {
				w.Subscribe(outbox.AnyType, "test", handler)
			})

			outdated.Store(true)
			db.Exec(t, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = $1", role)
			const attempts = 60
			pgtest.Eventually(t, func() error {
				err := w.Check(t.Context())
				health := fmt.Sprintf("%+v", w.Health())
				if wanted.Load() < attempts || !errtext.LoginRejected(err) || !strings.Contains(health, "password authentication failed") {
					return fmt.Errorf("after %d attempts, got the error %v and the health %s, want the rejection in both", wanted.Load(), err, health)
				}
				return nil
			})
			// Logins that begin before the first rejection arrives are rejected too.
			if got := rejected.Load(); got > attempts/3 {
				t.Errorf("the server rejected %d logins of %d attempts, want a few", got, wanted.Load())
			}

			outdated.Store(false)
			expect.NoError(t, pool.Ping(t.Context())) // The service's own logins never wait.
			publish1(t, db.Pool, newMessage("Placed"))
			eventually(t, db.Pool, 1, isDelivered)
		})
	}
}
