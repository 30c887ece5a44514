package e2e_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// handlersOn returns each kind of handler whose connections the worker can see. All of them run
// statement, and then write an effect.
func handlersOn(t *testing.T, pool *pgxpool.Pool, statement string) map[string]outbox.Handler {
	onPGX := func(ctx context.Context, tx pgx.Tx, _ *outbox.Event, _ any) error {
		_, err := tx.Exec(ctx, statement+stepBook)
		return err
	}
	onSQL := func(ctx context.Context, tx *sql.Tx, _ *outbox.Event, _ any) error {
		_, err := tx.ExecContext(ctx, statement+stepBook)
		return err
	}
	sqlDB := stdlib.OpenDBFromPool(pool)
	t.Cleanup(func() { _ = sqlDB.Close() })
	return map[string]outbox.Handler{
		"TypedTx":         outbox.TypedTx(pool, onPGX),
		"TypedTxBatch":    outbox.TypedTxBatch(pool, onPGX),
		"TypedSQLTx":      outbox.TypedSQLTx(sqlDB, onSQL),
		"TypedSQLTxBatch": outbox.TypedSQLTxBatch(sqlDB, onSQL),
	}
}

func ledgerWorker(t *testing.T, url string, h outbox.Handler) *outbox.Worker {
	w := newDrainer(t, outbox.Config{DatabaseURL: url, Log: zerolog.Nop()}, nil)
	expect.NoError(t, w.Subscribe("Paid", "ledger", h, outbox.Transactional()))
	return w
}

const createEffect = "CREATE TABLE effect (event BIGINT); GRANT INSERT ON effect TO PUBLIC"

func TestWorkerRoleRunsTransactionalHandlers(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, createEffect+"; REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA events FROM PUBLIC")
	worker := asDocumentedWorker(t, db)
	pool := poolOf(t, worker.URL, 4)
	for _, handlers := range []map[string]outbox.Handler{handlersOn(t, pool, ""), transactionalHandlers(t, pool)} {
		for _, h := range handlers {
			backlog(t, db, "Paid", 3)
			drains(t, ledgerWorker(t, worker.URL, h), 3, 0)
		}
	}
}

// The handlers log in as {login}, while the worker has all privileges.
func TestGrantOfATransactionalHandler(t *testing.T) {
	withoutPooler(t, ownPooler)
	t.Parallel()
	const (
		usage   = "GRANT USAGE ON SCHEMA events TO "
		execute = "GRANT EXECUTE ON FUNCTION events.outbox_complete TO "
		toOther = usage + "{other}; " + execute + "{other}; "
		canSet  = "ALTER ROLE {login} NOINHERIT; GRANT {other} TO {login}; "
	)
	for name, c := range map[string]struct {
		grants              string
		onConnect, inTx     string
		perCall             string // runs in PrepareConn, if there is an event
		pooler, onlyPGXPool bool
		refused             string // the role that lacks the grant
	}{
		"no grant":                  {refused: "{login}"},
		"only the schema":           {grants: usage + "{login}", refused: "{login}"},
		"only the function":         {grants: execute + "{login}", refused: "{login}"},
		"no grant behind PgBouncer": {pooler: true, refused: "{login}"},
		"a role that is not set":    {grants: toOther + canSet, onlyPGXPool: true, refused: "{login}"},
		"a role that is set too late": {
			grants: toOther + canSet, inTx: "SET LOCAL ROLE {other}; ", onlyPGXPool: true, refused: "{login}",
		},
		"AfterConnect gives the grant up": {
			grants: usage + "{login}; " + execute + "{login}; " + canSet, onConnect: "SET ROLE {other}", onlyPGXPool: true, refused: "{other}",
		},

		"both grants":                  {grants: usage + "{login}; " + execute + "{login}"},
		"both grants behind PgBouncer": {grants: usage + "{login}; " + execute + "{login}", pooler: true},
		"PUBLIC":                       {grants: usage + "PUBLIC; " + execute + "PUBLIC"},
		"an inherited role":            {grants: toOther + "GRANT {other} TO {login}"},
		"the owner's role":             {grants: "GRANT {owner} TO {login}"},
		"a default role":               {grants: toOther + canSet + "ALTER ROLE {login} SET role = '{other}'"},
		"a role of AfterConnect":       {grants: toOther + canSet, onConnect: "SET ROLE {other}"},
		"a role for each call":         {grants: toOther + canSet, perCall: "SET ROLE {other}"},
		"the handler lowers its role":  {grants: usage + "{login}; " + execute + "{login}; " + canSet, inTx: "SET LOCAL ROLE {other}; "},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			login, as := db.AsRole(t)
			other, _ := db.AsRole(t)
			fill := strings.NewReplacer("{login}", login, "{other}", other, "{owner}", db.Pool.Config().ConnConfig.User).Replace
			db.Exec(t, createEffect+"; "+fill(c.grants))
			url := as.URL
			if c.pooler {
				url = unprepared(as.PgBouncer(t, "pool_mode = transaction").URL)
			}
			pool := directPoolOf(t, url, 4, func(config *pgxpool.Config) {
				config.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
					_, err := conn.Exec(ctx, fill(c.onConnect))
					return err
				}
				if c.perCall == "" {
					return
				}
				config.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (bool, error) {
					statement := "RESET ROLE"
					if _, inCall := outbox.EventFromContext(ctx); inCall {
						statement = fill(c.perCall)
					}
					_, err := conn.Exec(ctx, statement)
					return err == nil, err
				}
			})

			handlers := handlersOn(t, pool, fill(c.inTx))
			if c.onlyPGXPool { // The driver of a *sql.DB could set the role that has the grant.
				delete(handlers, "TypedSQLTx")
				delete(handlers, "TypedSQLTxBatch")
			}
			if c.refused != "" {
				var cure string
				for kind, h := range handlers {
					w := ledgerWorker(t, db.URL, h)
					_, drainErr := w.Drain(t.Context())
					for _, err := range []error{drainErr, w.DryRun(t.Context()), w.Run(t.Context())} {
						expect.Equal(t, kind+": the error is ErrPrivileges", errors.Is(err, outbox.ErrPrivileges), true)
						expect.Error(t, err, "TO "+fill(c.refused))
						_, cure, _ = strings.Cut(err.Error(), " run ")
					}
				}
				db.Exec(t, cure)
			}
			for _, h := range handlers {
				backlog(t, db, "Paid", 3)
				w := ledgerWorker(t, db.URL, h)
				expect.NoError(t, w.DryRun(t.Context()))
				drains(t, w, 3, 0)
			}
		})
	}
}

// The worker cannot see the connections of these handlers at its start.
func TestMissingGrantUsesNoAttempt(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"custom", "own", "pgx"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			db.Exec(t, createEffect)
			_, as := db.AsRole(t)
			h := transactionalHandlers(t, directPoolOf(t, as.URL, 4))[kind]
			if kind == "pgx" {
				h = outbox.HandlerFunc(h.Handle)
			}
			backlog(t, db, "Paid", 5)
			drained := drain(t, ledgerWorker(t, db.URL, h))
			expect.List(t, "waiting subscribers", drained.Waiting, []string{"ledger"})
			checkFailures(t, db, 0, "retry_count > 0")
			holdsNow(t, db, "SELECT bool_or(last_error LIKE '%EXECUTE on function events.outbox_complete%') FROM events.outbox_failures")
		})
	}
}
