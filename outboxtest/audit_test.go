package outboxtest_test

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/outboxtest"
)

func withAuditTable(t *testing.T) *outboxtest.DB {
	t.Helper()
	db := outboxtest.New(t, nil)
	if _, err := audit.Create(t.Context(), db); err != nil {
		t.Fatal(err)
	}
	return db
}

func wantAudited(t *testing.T, db *outboxtest.DB, want ...int64) {
	t.Helper()
	rows, _ := db.Query(t.Context(), "SELECT outbox_id FROM audit.events ORDER BY 1")
	got, err := pgx.CollectRows(rows, pgx.RowTo[int64])
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("the audit has %v, want %v: %v", got, want, err)
	}
}

// refuseNegative subscribes a handler that makes a dead letter of an order with a negative total.
func refuseNegative(w *outbox.Worker) {
	_ = placed.Subscribe(w, "mail", func(_ context.Context, _ *outbox.Event, o order) error {
		if o.Total < 0 {
			return outbox.Permanent(errors.New("negative total"))
		}
		return nil
	})
}

func TestWithAudit(t *testing.T) {
	t.Parallel()
	for _, group := range []outboxtest.Group{"", "billing"} {
		t.Run(string(group), func(t *testing.T) {
			t.Parallel()
			db := withAuditTable(t)
			publish(t, db, placed.Message(1, order{}), placed.Message(2, order{Total: -1}), placed.Message(3, order{}))
			group.DeadLetters(t, db, refuseNegative, outboxtest.WithAudit())
			wantAudited(t, db, 1, 3)

			publish(t, db, placed.Message(1, order{}))
			group.Deliver(t, db, refuseNegative, outboxtest.WithAudit())
			wantAudited(t, db, 1, 3, 4)
		})
	}
}

func TestWithAuditBesideAnotherGroup(t *testing.T) {
	t.Parallel()
	const billing outboxtest.Group = "billing"
	const search outboxtest.Group = "search"
	db := withAuditTable(t)
	billing.Deliver(t, db, refuseNegative, outboxtest.WithAudit())
	search.Deliver(t, db, refuseNegative)

	publish(t, db, placed.Message(1, order{}))
	search.Deliver(t, db, refuseNegative)
	billing.Deliver(t, db, refuseNegative, outboxtest.WithAudit())
	wantAudited(t, db, 1)

	publish(t, db, placed.Message(2, order{}))
	billing.Deliver(t, db, refuseNegative, outboxtest.WithAudit())
	wantAudited(t, db, 1)
	search.Deliver(t, db, refuseNegative)
	billing.Deliver(t, db, refuseNegative, outboxtest.WithAudit())
	wantAudited(t, db, 1, 2)
}
