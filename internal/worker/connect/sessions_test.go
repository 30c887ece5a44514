package connect

import (
	"context"
	"errors"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// If the direct URL does not respond, the worker must not fall back to a main URL that passes
// through a pooler.
func TestConnectRefusesAPooler(t *testing.T) {
	t.Parallel()
	for name, through := range map[string]func(*testing.T, *pgtest.DB) string{
		"a transaction pooler": func(t *testing.T, db *pgtest.DB) string { return db.Pooled(t) },
		"PgBouncer":            func(t *testing.T, db *pgtest.DB) string { return db.PgBouncer(t, "pool_mode = transaction").URL },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			main, err := pgx.ParseConfig(through(t, pgtest.Database(t)))
			if err != nil {
				t.Fatal(err)
			}
			direct, err := pgx.ParseConfig("postgres://127.0.0.1:1/none")
			if err != nil {
				t.Fatal(err)
			}
			db := &Database{main: main, direct: direct, cfg: Config{ConnectTimeout: 10 * time.Second}}
			conn, err := db.Session(t.Context(), "owner")
			if !errors.Is(err, pgsession.ErrPooled) {
				t.Errorf("connection %v, error %v, want ErrPooled", conn, err)
			}
		})
	}
}

func TestMainAddressComesFirstAfterASilence(t *testing.T) {
	t.Parallel()
	pool := pgtest.EmptyDatabase(t).Pool
	db := &Database{Pool: pool, main: pool.Config().ConnConfig, direct: pool.Config().ConnConfig, cfg: Config{Pool: pool, ConnectTimeout: time.Minute}}
	var dialed []string
	for name, config := range map[string]*pgx.ConnConfig{"main": db.main, "direct": db.direct} {
		config.DialFunc = func(context.Context, string, string) (net.Conn, error) {
			dialed = append(dialed, name)
			return nil, errors.New("refused")
		}
	}
	for first, ago := range map[string]time.Duration{"main": -time.Hour, "direct": time.Hour} {
		dialed = nil
		db.ownerSilentAt.Store(new(time.Now().Add(-ago)))
		if _, err := db.Session(t.Context(), "owner"); err == nil || dialed[0] != first || !slices.Contains(dialed, "direct") {
			t.Errorf("dialed %v (%v), want %s first", dialed, err, first)
		}
	}
}
