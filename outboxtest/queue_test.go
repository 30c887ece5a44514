package outboxtest_test

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/outboxtest"
)

func TestQueuedEventsCountAsPublished(t *testing.T) {
	t.Parallel()
	db := outboxtest.New(t, nil)
	var batch pgx.Batch
	err := outbox.Queue(t.Context(), &batch, placed.Message(7, order{Total: 42}))
	if err != nil {
		t.Fatal(err)
	}
	err = db.SendBatch(t.Context(), &batch).Close()
	if err != nil {
		t.Fatal(err)
	}
	outboxtest.RequirePublished(t, db, placed, 7, order{Total: 42})
	got := outboxtest.Published(t, db, placed)
	if len(got) != 1 || got[0].AggregateKey() != "7" || got[0].Version != 2 {
		t.Errorf("got %+v", got)
	}
}
