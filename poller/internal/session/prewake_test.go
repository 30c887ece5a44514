package session

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lib/pgnames"
	"github.com/outbox/outbox/internal/lib/pgsession"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

func TestPrewakeKeepsNoNotifications(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for role, want := range map[string]int{"owner": 1, "other": 0} {
		conn, err := pgx.ConnectConfig(t.Context(), pgsession.Config(db.Pool.Config().ConnConfig, role))
		if err != nil {
			t.Fatal(err)
		}
		defer Close(t.Context(), conn)
		s := New(conn, int32(conn.PgConn().PID()), db.Pool, func(error) {})
		defer s.Watch(t.Context())()
		var channels int
		err = errors.Join(s.Prewake(t.Context()),
			conn.QueryRow(t.Context(), "SELECT count(*), pg_notify($1, '') FROM pg_listening_channels()", pgnames.WakeChannel).Scan(&channels, nil))
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		if kept, _ := conn.WaitForNotification(ended); err != nil || channels != want || kept != nil {
			t.Errorf("%s: %d channels, kept %v, error %v", role, channels, kept, err)
		}
	}
}
