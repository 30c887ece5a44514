package inspect_test

import (
	"fmt"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/inspect"
)

// A worker writes retry_count and the history separately, so a crash can lose either write.
func TestAttemptsWhenTheHistoryDisagrees(t *testing.T) {
	t.Parallel()
	const due = "now()"
	const never = "'infinity'"
	cases := []struct {
		name                        string
		limit, retryCount, recorded int
		next                        string
		wantFailed, wantLeft        int
	}{
		{"nothing lost", 5, 2, 2, due, 2, 3},
		{"one record lost", 5, 2, 1, due, 2, 3},
		{"all records lost", 5, 2, 0, due, 2, 3},
		{"before the last attempt", 10, 9, 7, due, 9, 1},
		{"an outcome lost, or sent again", 5, 2, 3, due, 2, 3},
		{"dead", 5, 10, 1, never, 1, 0},
		{"dead without records", 5, 10, 0, never, 0, 0},
		{"retried dead letter", 5, 10, 1, due, 1, 1},
		{"retried dead letter without records", 10, 10, 0, due, 0, 1},
		{"retried dead letter with a high limit", 20, 10, 1, due, 1, 10},
		{"high limit without records", 20, 12, 0, due, 12, 8},
	}
	for _, subscriber := range []string{"billing/mail", "mail"} {
		db := pgtest.Database(t)
		fixture.RegisterSubscribers(t, db, subscriber)
		for _, c := range cases {
			t.Run(subscriber+"/"+c.name, func(t *testing.T) {
				db.Exec(t, "UPDATE events.outbox_subscriber SET retry_schedule = jsonb_build_object('attempts', $1::int)", c.limit)
				id := fixture.QueryValue[int64](t, db, "SELECT events.publish('order', gen_random_uuid(), 'Placed')")
				failure := fmt.Sprintf("%d, 'no', %s", c.retryCount, c.next)
				if subscriber == "mail" { // It is a row reader.
					db.Exec(t, "UPDATE events.outbox SET (retry_count, last_error, next_retry_at) = ("+failure+") WHERE id = $1", id)
				} else {
					fixture.AddOwedFailure(t, db, subscriber, id, failure)
				}
				db.Exec(t, `INSERT INTO events.outbox_attempt
					SELECT $1, $2, now() - n * interval '1 s', 1, 'no' FROM generate_series(1, $3) n`, id, subscriber, c.recorded)

				d, err := inspect.Show(t.Context(), db.Pool, id)
				if err != nil {
					t.Fatal(err)
				}
				got := d.Outcomes[0].Outstanding
				if got.Attempts != c.wantFailed || got.AttemptsLeft != c.wantLeft {
					t.Errorf("got %d failed and %d left, want %d and %d", got.Attempts, got.AttemptsLeft, c.wantFailed, c.wantLeft)
				}
				if d.Attempts != c.wantFailed {
					t.Errorf("the event has %d attempts, want %d, like its only subscriber", d.Attempts, c.wantFailed)
				}
			})
		}
	}
}
