package e2e_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/errtext"
)

func TestDryRunNoticesLostStatements(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	paid := outbox.Define[int]("Paid", "order")
	dryRun := func(url, user string) error {
		pool, err := pgxpool.New(t.Context(), url)
		expect.NoError(t, err)
		defer pool.Close()
		sqlDB, err := sql.Open("pgx", url)
		expect.NoError(t, err)
		defer sqlDB.Close()
		config := outbox.Config{DatabaseURL: db.URL, Group: "billing"}
		if user == "Config.Pool" {
			config = outbox.Config{Pool: pool, ListenURL: db.URL, Group: "billing"}
		}
		w, err := outbox.NewWorker(config)
		expect.NoError(t, err)
		switch user {
		case "pgx":
			err = paid.SubscribeTx(w, "ledger", pool, func(context.Context, pgx.Tx, *outbox.Event, int) error { return nil })
		case "database/sql":
			err = paid.SubscribeSQLTx(w, "ledger", sqlDB, func(context.Context, *sql.Tx, *outbox.Event, int) error { return nil })
		default:
			err = w.Subscribe("Paid", "mail", outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return nil }))
		}
		expect.NoError(t, err)
		return w.DryRun(t.Context())
	}

	losing := []string{
		db.PgBouncer(t, "pool_mode = transaction").URL,
		db.PgBouncer(t, "pool_mode = transaction", "server_round_robin = 1", "min_pool_size = 3").URL,
	}
	sessions := db.PgBouncer(t, "pool_mode = session").URL
	for _, user := range []string{"Config.Pool", "pgx", "database/sql"} {
		for _, url := range losing {
			expect.Error(t, dryRun(url, user), errtext.WithoutStatements)
			expect.NoError(t, dryRun(url+"&"+errtext.WithoutStatements, user))
		}
		expect.NoError(t, dryRun(sessions, user))
		expect.NoError(t, dryRun(db.URL, user))
	}
}
