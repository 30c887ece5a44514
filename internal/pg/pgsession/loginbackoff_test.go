package pgsession

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/pg/errtext"
)

func TestLoginBackoffAfterATry(t *testing.T) {
	t.Parallel()
	rejection := &pgconn.PgError{Code: errtext.InvalidPassword}
	_, unreachable := pgconn.Connect(t.Context(), "host="+t.TempDir())
	for name, c := range map[string]struct {
		result error
		want   int // how many of three further logins, all rejected, reach the server
		ended  bool
	}{
		"another rejection":     {rejection, 0, false},
		"a success":             {nil, 1, true},
		"an unreachable server": {unreachable, 1, true},
		"no answer":             {context.DeadlineExceeded, 1, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				b := &LoginBackoff{Credentials: func(context.Context) (string, error) { return "old", nil }}
				var logins int
				try := func(result error) {
					err := b.Try(t.Context(), func(ctx context.Context) error {
						logins++
						expect.NoError(t, b.BeforeConnect(ctx, nil))
						return result
					})
					expect.Equal(t, "has the server's error", errors.Is(err, result), true)
				}
				try(rejection)
				time.Sleep(time.Hour)
				try(c.result)
				expect.Equal(t, "a pool may log in by itself", b.BeforeConnect(t.Context(), nil) == nil, c.ended)

				logins = 0
				for range 3 {
					try(rejection)
				}
				expect.Equal(t, "logins", logins, c.want)
			})
		})
	}
}
