package admin_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/auditfill"
	"github.com/outbox/outbox/sink/cloudevent"
)

// addRefusedMessage makes the inbox store a refused message about customer, and returns the id of
// the resulting event.
func addRefusedMessage(t *testing.T, db *pgtest.DB, customer, place string) int64 {
	t.Helper()
	m := &cloudevent.Message{
		Place: place,
		Body:  []byte(`"` + customer + `@shop.test"`),
		Headers: []cloudevent.Header{
			{Name: "ce_aggregatetype", Value: "customer"}, {Name: "ce_subject", Value: customer},
		},
	}
	err := pgx.BeginFunc(t.Context(), db.Pool, func(tx pgx.Tx) error {
		_, err := inbox.Receive(t.Context(), tx, m.Refused(errors.New("no id")))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return fixture.QueryValue[int64](t, db, "SELECT max(id) FROM events.outbox")
}

// A refused message is stored under a separate aggregate. Erase must still remove it, with its
// copies and error texts, and must leave the messages about other customers alone.
func TestEraseFindsRefusedMessages(t *testing.T) {
	t.Parallel()
	db := databaseWithAudit(t)
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, customer := range []string{"ann", "bob"} {
		archived := addRefusedMessage(t, db, customer, "first")
		db.Exec(t, "UPDATE events.outbox SET published_at = now() - interval '1 year' WHERE id = $1", archived)
		discarded := addRefusedMessage(t, db, customer, "second")
		db.Exec(t, "UPDATE events.outbox SET "+fixture.IsDead+" WHERE id = $1", discarded)
		owed := addRefusedMessage(t, db, customer, "third")
		fixture.AddOwedRow(t, db, owed, "mail", "2, 'no "+customer+"@shop.test', 'infinity'")
		db.Exec(t, `INSERT INTO events.outbox_minute SELECT now(), gen_random_uuid(), jsonb_build_object('away', jsonb_build_object(
			'mail', jsonb_build_object('since', now(), 'reason', $2 || '@shop.test', 'aggregate', aggregate_id))) FROM events.outbox WHERE id = $1`, owed, customer)
		must(auditfill.Run(t.Context(), db.Pool, auditfill.Options{Pause: -1}))
		must(admin.Archive(t.Context(), db.Pool, admin.ArchiveOptions{
			Pause: -1,
			Copy:  admin.CopyTable(pgx.Identifier{"public", "old"}),
		}))
		must(admin.Discard(t.Context(), db.Pool, []admin.Part{{Event: discarded}}, admin.CopyTable(admin.Discarded), admin.Order{About: customer + "@shop.test"}))
	}
	// This event uses the type of refused messages for unrelated data.
	db.Exec(t, `SELECT events.publish('other', 1, 'outbox.refused', '["bob@shop.test"]')`)

	before := dumpDatabase(t, db)
	for _, dry := range []bool{true, false} {
		e, err := admin.Erase(t.Context(), db.Pool, "customer/ann", admin.EraseOptions{DryRun: dry})
		if err != nil || e.Rows() != int64(len(before("ann@"))) || e.Rows() < 7 {
			t.Fatalf("dry run %t: %+v, %v; the dump had %q", dry, e, err, before("ann@"))
		}
	}
	if after := dumpDatabase(t, db); len(after("ann@")) > 0 || !slices.Equal(before("bob@"), after("bob@")) {
		t.Errorf("the dump has %q", after("@shop"))
	}
}
