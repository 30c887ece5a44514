package pgsession_test

import (
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

func TestPooledStatements(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	db := pgtest.EmptyDatabase(t)
	config, err := pgx.ParseConfig(db.PgBouncer(t, "pool_mode = transaction").URL)
	if err != nil {
		t.Fatal(err)
	}
	conn, err := pgsession.ConnectPooled(ctx, config)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(ctx)
	pooled := pgsession.OwnerStatements(conn)
	direct := db.Connect(t)
	if _, err := pooled.Exec(ctx, "SELECT sqrt($1::int)", -1); err == nil || conn.PgConn().TxStatus() != 'I' {
		t.Fatalf("a refused statement: %v, transaction status %c", err, conn.PgConn().TxStatus())
	}
	tuned, err := eventsdb.New(direct).TuneSession(ctx)
	if err != nil {
		t.Fatal(err)
	}
	pgsession.PinToServer(conn, tuned.ServerStarted)
	planner := func(on eventsdb.DBTX) (settings string) {
		const sql = "SELECT string_agg(name || '=' || setting, ' ' ORDER BY name) FROM pg_settings WHERE category LIKE 'Query Tuning%'"
		if err := on.QueryRow(ctx, sql).Scan(&settings); err != nil {
			t.Fatal(err)
		}
		return settings
	}
	if got, want := planner(pooled), planner(direct); got != want {
		t.Errorf("TunePooled gives\n%s\nand TuneSession\n%s", got, want)
	}
	pgsession.PinToServer(conn, pgtype.Timestamptz{Time: time.Unix(0, 0), Valid: true})
	if _, err := pooled.Exec(ctx, "SELECT 1"); err == nil || !strings.Contains(err.Error(), "another server") {
		t.Errorf("on another server: %v", err)
	}
}
