package migrations_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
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

// TestCompleteASet spoils each event of a set in each way. The result must be that of this event.
func TestCompleteASet(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, `INSERT INTO events.outbox_subscriber (name) VALUES ('ledger');
		INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at)
		SELECT 'order', gen_random_uuid(), 'Paid', '{}', to_timestamp(i) FROM generate_series(1, 3) i`)
	conn := db.Connect(t)
	for spoil, want := range map[string]string{
		"SELECT %d": "true",
		"INSERT INTO events.outbox_receipt VALUES (%d, 'ledger')":                           "false",
		"INSERT INTO events.outbox_mark VALUES ('ledger', 0, set_bit(0::bit(1024), %d, 1))": "false",
		"UPDATE events.outbox SET published_at = now() WHERE id = %d":                       "false",
		"UPDATE events.outbox SET occurred_at = now() WHERE id = %d":                        "reused",
		"DELETE FROM events.outbox WHERE id = %d":                                           "does not exist",
	} {
		for id := 1; id <= 3; id++ {
			_, err := conn.Exec(t.Context(), `ROLLBACK; BEGIN; SET LOCAL session_replication_role = replica;
				SET LOCAL outbox.event_ids = '3,1,2'; SET LOCAL outbox.occurred_at = '3000000,1000000,2000000';`+fmt.Sprintf(spoil, id))
			if err != nil {
				t.Fatal(err)
			}
			var got string
			err = conn.QueryRow(t.Context(), "SELECT COALESCE(first::text, 'reused') FROM events.outbox_complete(NULL, 'ledger')").Scan(&got)
			if !strings.Contains(fmt.Sprint(got, err), want) {
				t.Errorf("after %s: %q, %v; want %s", fmt.Sprintf(spoil, id), got, err, want)
			}
		}
	}
}
