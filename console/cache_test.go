package console

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/status"
)

// A refresh that overlaps an action may have read the state from before that action.
func TestExpireDuringRefresh(t *testing.T) {
	t.Parallel()
	var cache overviewCache
	var duringRefresh func()
	cfg := pgtest.Database(t).Pool.Config()
	cfg.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) {
		duringRefresh()
		return true, nil
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Close()
	get := func(maxAge time.Duration) *status.Overview {
		t.Helper()
		o, err := cache.get(t.Context(), pool, maxAge)
		if err != nil {
			t.Fatal(err)
		}
		return o
	}

	for _, state := range []string{"empty", "filled"} {
		duringRefresh = cache.expire
		stale := get(0)
		duringRefresh = func() {}
		fresh := get(time.Hour)
		if fresh == stale {
			t.Errorf("%s cache: the expired overview is used again", state)
		}
		if get(time.Hour) != fresh {
			t.Errorf("%s cache: the fresh overview is not cached", state)
		}
	}
}
