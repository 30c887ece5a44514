package migrations_test

import (
	"testing"

	"github.com/outbox/outbox/internal/testrig/pgtest"
)

// TestCompleteComparesTheTime checks that an event with a reused id gets no receipt. Earlier
// releases give no time, and may share a pooler's session with a release that does.
func TestCompleteComparesTheTime(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	exec(t, db, `
		INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at)
		SELECT 'order', gen_random_uuid(), 'Placed', '{}', unnest(ARRAY[
			'1969-12-31 23:59:59.999999Z', '9999-12-31 23:59:59.999999Z', 'infinity']::timestamptz[])`)
	for _, c := range []struct {
		id           int64
		microseconds string
		same         bool
	}{
		{1, "-1", true},
		{1, "0", false},
		{1, "", true},
		{2, "253402300799999999", true},
		{2, "253402300799999998", false},
		{3, "0", false},
	} {
		exec(t, db, "DELETE FROM events.outbox_receipt")
		var namespace string
		var first *bool
		err := db.Pool.QueryRow(t.Context(), `
			SELECT namespace::text, first FROM events.outbox_complete($1,
				'ledger' || set_config('outbox.occurred_at', $2, true))`, c.id, c.microseconds).Scan(&namespace, &first)
		if err != nil {
			t.Fatal(err)
		}
		written := query[bool](t, db, "SELECT EXISTS (SELECT FROM events.outbox_receipt)")
		if written != c.same || (first != nil) != c.same {
			t.Errorf("%+v: has a receipt: %t, has an answer: %t", c, written, first != nil)
		}
	}
}
