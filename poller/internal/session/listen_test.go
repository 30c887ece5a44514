package session

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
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
		expect.NoError(t, s.Listen(t.Context()))
		const notify = "SELECT count(*), pg_notify($1, '') FROM pg_listening_channels()"
		expect.NoError(t, conn.QueryRow(t.Context(), notify, pgnames.WakeChannel).Scan(&channels, nil))
		expect.MustEqual(t, "channels of the role "+role, channels, want)
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		kept, _ := conn.WaitForNotification(ended)
		expect.MustEqual(t, "the notification that nobody would read, of the role "+role, kept, nil)
	}
}

func TestListenThatFails(t *testing.T) {
	t.Parallel()
	simulate(t, pgtest.EmptyDatabase(t), "only a rejection by the server is tolerated", func(t *testing.T, o *owner) {
		o.watch()
		expect.Error(t, o.run("BEGIN; SELECT 1/0"), "22012") // The server now rejects each statement.
		expect.NoError(t, o.Listen(t.Context()))
		expect.MustEqual(t, "ListensForRetries after a rejection", o.ListensForRetries(), false)
		expect.NoError(t, o.run("ROLLBACK"))
		o.faults.FailEach(t, func() error { return o.Listen(t.Context()) })
	})
}

func TestRetryIsHeardBeforeTheNextAnswer(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, `SELECT events.publish('order', 1, 'Placed');
		INSERT INTO events.outbox_subscriber (name, types) VALUES ('mail', '{*}');
		INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
		SELECT id, 'mail', aggregate_type, aggregate_id, false FROM events.outbox`)
	s, conn := openSession(t, db, "owner")
	expect.NoError(t, s.Listen(t.Context()))
	expect.MustEqual(t, "ListensForRetries", s.ListensForRetries(), true)
	for round := range 200 {
		table := []string{"events.outbox", "events.outbox_owed"}[round%2]
		for _, change := range []struct {
			to      string
			retried bool
		}{{"'infinity'", false}, {"now()", true}} {
			db.Exec(t, "UPDATE "+table+" SET next_retry_at = "+change.to)
			_, err := conn.Exec(t.Context(), "SELECT 1")
			expect.NoError(t, err)
			noticed := s.TakeRetryNotice()
			if noticed != change.retried {
				t.Fatalf("TakeRetryNotice = %t, want %t: %s.next_retry_at became %s before the last statement",
					noticed, change.retried, table, change.to)
			}
		}
	}
}
