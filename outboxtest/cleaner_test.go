package outboxtest_test

import (
	"testing"

	"github.com/outbox/outbox/outboxtest"
)

func TestAfterACleaner(t *testing.T) {
	t.Parallel()
	db := outboxtest.New(t, nil)
	_, err := db.Exec(t.Context(), "TRUNCATE events.outbox, events.outbox_meta, events.outbox_subscriber CASCADE")
	if err != nil {
		t.Fatal(err)
	}
	publish(t, db, placed.Message(1, order{}))
	outboxtest.RequirePublished(t, db, placed, 1, order{})
	wantDelivered(t, db, "", "OrderPlaced", 1)
}
