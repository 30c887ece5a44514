package session

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

// openSession returns a session with a running watchdog. It is closed when the test ends.
func openSession(t *testing.T, db *pgtest.DB, role string) (*Session, *pgx.Conn) {
	t.Helper()
	ctx := context.WithoutCancel(t.Context()) // t.Context is cancelled before the cleanups run.
	conn, err := pgx.ConnectConfig(ctx, pgsession.Config(db.Pool.Config().ConnConfig, role))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { Close(ctx, conn) })
	s := New(conn, int32(conn.PgConn().PID()), db.Pool, func(error) {})
	t.Cleanup(s.StartWatchdog(ctx))
	return s, conn
}

func TestListenKeepsNoNotifications(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for role, want := range map[string]int{"owner": 2, "other": 0} {
		s, conn := openSession(t, db, role)
		var channels int
		err := errors.Join(s.Listen(t.Context()),
			conn.QueryRow(t.Context(), "SELECT count(*), pg_notify($1, '') FROM pg_listening_channels()", pgnames.WakeChannel).Scan(&channels, nil))
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		if kept, _ := conn.WaitForNotification(ended); err != nil || channels != want || kept != nil {
			t.Errorf("%s: %d channels, kept %v, error %v", role, channels, kept, err)
		}
	}
}

func TestRetryIsHeardBeforeTheNextAnswer(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, `SELECT events.publish('order', 1, 'Placed');
		INSERT INTO events.outbox_subscriber (name, types) VALUES ('mail', '{*}');
		INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
		SELECT id, 'mail', aggregate_type, aggregate_id, false FROM events.outbox`)
	s, conn := openSession(t, db, "owner")
	err := s.Listen(t.Context())
	if err != nil || !s.ListensForRetries() {
		t.Fatalf("the session does not listen: %v", err)
	}
	for round := range 200 {
		table := []string{"events.outbox", "events.outbox_owed"}[round%2]
		for _, change := range []struct {
			to      string
			retried bool
		}{{"'infinity'", false}, {"now()", true}} {
			db.Exec(t, "UPDATE "+table+" SET next_retry_at = "+change.to)
			_, err = conn.Exec(t.Context(), "SELECT 1")
			if err != nil || s.TakeRetryNotice() != change.retried {
				t.Fatalf("%s, set to %s: want retried to be %t (%v)", table, change.to, change.retried, err)
			}
		}
	}
}
