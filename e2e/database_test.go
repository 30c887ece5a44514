package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/migrations"
)

func TestPooler(t *testing.T) {
	withoutPooler(t, ownPooler)
	t.Parallel()
	for name, through := range map[string]func(*testing.T, *pgtest.DB) string{"a transaction pooler": pooled, "PgBouncer": pgbouncer} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testPooler(t, through)
		})
	}
}

func pooled(t *testing.T, db *pgtest.DB) string { return db.Pooled(t) }

func pgbouncer(t *testing.T, db *pgtest.DB) string {
	return db.PgBouncer(t, "pool_mode = transaction").URL
}

// testPooler tests a worker that connects through a pooler. through returns the pooler's URL.
func testPooler(t *testing.T, through func(*testing.T, *pgtest.DB) string) {
	refused := func(t *testing.T, cfg outbox.Config) {
		t.Helper()
		w, err := outbox.NewWorker(configure(t, cfg))
		if err != nil {
			t.Fatal(err)
		}
		subscribeByName("test")(w)
		// Run would block if the worker did not reject the pooler.
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		defer cancel()
		err = w.Run(ctx)
		if !errors.Is(err, outbox.ErrPooled) {
			t.Fatalf("Run returned %v, want ErrPooled: the locks need a direct session", err)
		}
		if !strings.Contains(err.Error(), "--listen-url") {
			t.Fatalf("error = %q, want it to name the remedy, --listen-url", err)
		}
		if strings.Contains(err.Error(), "\n") {
			t.Fatalf("error = %q, want a single line", err)
		}
	}

	t.Run("in the only address is refused", func(t *testing.T) {
		t.Parallel()
		refused(t, outbox.Config{DatabaseURL: unprepared(through(t, pgtest.Database(t)))})
	})

	t.Run("in the direct address is refused, every time", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		direct := through(t, db)
		for range 3 {
			refused(t, outbox.Config{Pool: db.Pool, ListenURL: direct})
		}
	})

	t.Run("in the main address does no harm", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		events, handler := collect()
		startWorker(t, outbox.Config{DatabaseURL: unprepared(through(t, db)), ListenURL: db.URL}, func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "test", handler) })
		id := publish1(t, db.Pool, newMessage("Placed"))
		if e := receive(t, events); e.ID != id {
			t.Errorf("got event %d, want %d: no other was published", e.ID, id)
		}
		eventually(t, db.Pool, 1, isDelivered)
	})
}

// unprepared returns a connection URL for a pool that keeps no prepared statements.
func unprepared(address string) string {
	const setting = "default_query_exec_mode=exec"
	if strings.Contains(address, "://") {
		return address + "&" + setting
	}
	return address + " " + setting
}

// A replica must be able to start on a newer schema, because it can be rescheduled during the
// rollout of a newer build or after its rollback.
func TestNewerSchema(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	const newer = "CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER LANGUAGE sql AS 'SELECT 99'"
	if _, err := db.Pool.Exec(t.Context(), newer); err != nil {
		t.Fatal(err)
	}
	want := fmt.Sprintf("version 99, this build knows %d; use a newer outbox", migrations.Latest)
	events, handler := collect()
	w := startWorker(t, outbox.Config{DatabaseURL: db.URL}, func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "test", handler) })
	publish1(t, db.Pool, newMessage("Placed"))
	receive(t, events)
	if h := w.Health(); !h.Degraded || !strings.Contains(h.Reason, want) || strings.Count(w.log.String(), `"newer_schema"`) != 1 {
		t.Errorf("%+v", h)
	}
	if err := migrations.Apply(migrations.WithWarnings(t.Context(), func(string) {}), db.URL); err != nil {
		t.Errorf("Apply: %v", err)
	}
}

func TestDirectAddressOfAnotherDatabase(t *testing.T) {
	t.Parallel()
	for name, elsewhere := range map[string]func(testing.TB) *pgtest.DB{
		"another outbox": pgtest.Database, "a database without an outbox": pgtest.EmptyDatabase,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			main := pgtest.Database(t)
			direct := elsewhere(t)
			w, err := outbox.NewWorker(configure(t, outbox.Config{DatabaseURL: main.URL, ListenURL: direct.URL}))
			if err != nil {
				t.Fatal(err)
			}
			subscribeByName("test")(w)
			err = w.Run(t.Context())
			if !errors.Is(err, outbox.ErrOtherDatabase) {
				t.Fatalf("Run returned %v, want ErrOtherDatabase: both addresses must lead to the same database", err)
			}
			if strings.Contains(err.Error(), "\n") {
				t.Errorf("error = %q, want a single line", err)
			}
		})
	}
}

func TestDirectSessionThatIsEnded(t *testing.T) {
	t.Parallel()
	pg := pgtest.Database(t)
	conn, err := pgx.ConnectConfig(t.Context(), pgsession.Config(pg.Pool.Config().ConnConfig, "listener"))
	if err != nil {
		t.Fatal(err)
	}
	// This waits until the session has ended.
	pg.Exec(t, "SELECT pg_terminate_backend($1, 10000)", int32(conn.PgConn().PID()))
	if err := pgsession.CheckDirect(t.Context(), pg.Pool, conn); err == nil || errors.Is(err, outbox.ErrOtherDatabase) || !conn.IsClosed() {
		t.Errorf("error %v, want that of a lost connection", err)
	}
}
