package main

import (
	"context"
	"testing"

	"github.com/outbox/outbox/internal/testrig/pgtest"
)

// A timeout closes the connection. The checks after it must not fail for that.
func TestDoctorGoesOnAfterALostConnection(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	addr, err := parseAddress(db.URL, "DATABASE_URL")
	if err != nil {
		t.Fatal(err)
	}
	e := &examination{main: addr, direct: addr, limits: usualLimits}
	e.use(db.Connect(t))
	e.runCheck(t.Context(), check{name: "first", look: func(e *examination, ctx context.Context) (string, error) {
		_, err := e.conn.Exec(ctx, "SELECT pg_terminate_backend(pg_backend_pid())")
		return "", err
	}})
	e.runCheck(t.Context(), check{name: "order", look: (*examination).sequence})
	closeConn(t.Context(), e.conn)
	if len(e.Findings) != 2 || e.Findings[0].Result != unknown || e.Findings[1].Result != fine {
		t.Errorf("%+v", e.Findings)
	}
}
