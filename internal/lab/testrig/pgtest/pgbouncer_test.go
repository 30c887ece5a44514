package pgtest_test

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestPgBouncersShareAPort(t *testing.T) {
	installed.Linux(t, "the balancing of a shared port")
	t.Parallel()
	pooler := pgtest.EmptyDatabase(t).PgBouncers(t, 3, "default_pool_size = 1")
	sessions := map[string]bool{}
	reach := func(want int) {
		pgtest.Eventually(t, func() error {
			conn, err := pgconn.Connect(t.Context(), pooler.URL)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close(t.Context())
			results, err := conn.Exec(t.Context(), "SELECT pg_backend_pid()").ReadAll()
			if err != nil {
				t.Fatal(err)
			}
			sessions[string(results[0].Rows[0][0])] = true
			if len(sessions) != want {
				return fmt.Errorf("reached %d sessions, want %d: one for each process", len(sessions), want)
			}
			return nil
		})
	}
	reach(3)
	pooler.Restart(t)
	reach(6)
}
