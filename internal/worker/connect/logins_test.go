package connect

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/errtext"
)

func open(t *testing.T, cfg Config) (context.Context, *Database) {
	t.Helper()
	cfg.ConnectTimeout = time.Minute
	db, err := New(t.Context(), cfg)
	expect.NoError(t, err)
	t.Cleanup(func() { db.Close(context.Background()) })
	return db.WithLoginBackoff(t.Context()), db
}

func TestRejectionAtOneAddressSparesTheOther(t *testing.T) {
	t.Parallel()
	server := pgtest.EmptyDatabase(t)
	role, as := server.AsRole(t)
	server.Exec(t, "ALTER ROLE "+role+" NOLOGIN")

	ctx, db := open(t, Config{DatabaseURL: server.URL, ListenURL: as.URL})
	_, err := db.Unchecked(ctx, "listener")
	expect.Equal(t, "the direct address rejects", errtext.LoginRejected(err), true)
	conn, err := db.Session(ctx, "gate")
	expect.NoError(t, err)
	expect.NoError(t, conn.Close(ctx))

	ctx, db = open(t, Config{DatabaseURL: as.URL, ListenURL: server.URL})
	_, err = db.Pool.Exec(ctx, "SELECT")
	expect.Equal(t, "the main address rejects", errtext.LoginRejected(err), true)
	conn, err = db.Unchecked(ctx, "listener")
	expect.NoError(t, err)
	expect.NoError(t, conn.Close(ctx))
}

func TestOpenConnectionsWorkDuringALoginBackoff(t *testing.T) {
	t.Parallel()
	server := pgtest.EmptyDatabase(t)
	role, as := server.AsRole(t)
	ctx, db := open(t, Config{DatabaseURL: as.URL})
	expect.NoError(t, db.touch(ctx, db.Spare))
	server.Exec(t, "ALTER ROLE "+role+" NOLOGIN")

	_, err := db.Unchecked(ctx, "listener")
	expect.Equal(t, "a new session is rejected", errtext.LoginRejected(err), true)
	_, err = db.Pool.Exec(ctx, "SELECT")
	expect.NoError(t, err)

	server.Exec(t, "ALTER ROLE "+role+" LOGIN")
	expect.Equal(t, "the pool waits for the next try", errtext.LoginRejected(db.Shared.Ping(t.Context())), true)
}

func TestCredentialsFollowThePasswordFile(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "pgpass")
	address := "postgres://app@127.0.0.1/shop?passfile=" + file
	for _, listenURL := range []string{"", address, "postgres://app@127.0.0.1/shop"} {
		expect.NoError(t, os.WriteFile(file, []byte("*:*:*:*:first"), 0o600))
		ctx, db := open(t, Config{DatabaseURL: address, ListenURL: listenURL})
		expect.NoError(t, os.WriteFile(file, []byte("*:*:*:*:second"), 0o600))
		got, err := db.loginsAt(db.direct).Credentials(ctx)
		expect.NoError(t, err)
		expect.Equal(t, "has the new password", strings.Contains(got, "second"), true, "ListenURL is "+listenURL)
	}
}
