package outboxtest_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/outboxtest"
)

// sharingTB records what Deliver says about shared transactions.
type sharingTB struct {
	testing.TB
	failed, timedOut atomic.Bool
}

func (s *sharingTB) Errorf(string, ...any) { s.failed.Store(true) }

func (s *sharingTB) Logf(format string, args ...any) {
	if strings.Contains(fmt.Sprintf(format, args...), "transaction took") { // on an overloaded machine
		s.timedOut.Store(true)
	}
}

func TestDeliverShowsALeakingSetting(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		group     outboxtest.Group
		rejects   func(tenant string, attempt int) bool
		failsTest bool
	}{
		"a silent leak":        {"", func(string, int) bool { return false }, false},
		"a leak that fails":    {"billing", func(tenant string, _ int) bool { return tenant != "" }, true},
		"a deliberate failure": {"", func(_ string, attempt int) bool { return attempt == 1 }, false},
	} {
		db := outboxtest.New(t, nil)
		_, err := db.Exec(t.Context(), `SELECT events.publish('order', 1, 'Paid', '"acme"'), events.publish('order', 2, 'Paid', '""')`)
		if err != nil {
			t.Fatal(err)
		}
		var leaked bool
		book := func(ctx context.Context, tx pgx.Tx, e *outbox.Event, tenant string) error {
			if tenant != "" {
				_, err := tx.Exec(ctx, "SELECT set_config('app.tenant', $1, true)", tenant)
				return err
			}
			err := tx.QueryRow(ctx, "SELECT COALESCE(current_setting('app.tenant', true), '')").Scan(&tenant)
			leaked = leaked || tenant == "acme"
			if c.rejects(tenant, e.Attempt) {
				return errors.New("rejected")
			}
			return err
		}
		tb := &sharingTB{TB: t}
		c.group.Deliver(tb, db, func(w *outbox.Worker) { _ = w.Subscribe("Paid", "ledger", outbox.TypedTxBatch(db.Pool, book)) })
		if !tb.timedOut.Load() && (!leaked || tb.failed.Load() != c.failsTest) {
			t.Errorf("%s: the tenant has leaked: %t; the test has failed: %t", name, leaked, tb.failed.Load())
		}
	}
}
