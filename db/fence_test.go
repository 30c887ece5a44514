package db_test

import (
	"fmt"
	"testing"

	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// These are the SQLSTATEs with which a write can leave events.outbox_fence.
const (
	passes = ""
	fenced = "55X01"
)

// A change of a group's subscriptions stops every kind of write by the workers from before.
func TestWritesAreFenced(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	const gone = "shop/gone"
	exec(t, d.Pool, subscribes(crm), subscribes(search), subscribes(gone), subscriberHas(gone, goneMissing), register)
	params := outcome(t, d.Pool, mail, noOwedRow, succeeded)
	for _, c := range []struct{ name, change, want string }{
		{"a replica of the same release starts", subscriberHas(mail, "types = '{Placed}'") + ";" + register, passes},
		{"a subscriber is written unchanged", subscriberHas(crm, "types = types"), passes},
		{"an operator pauses the subscriber", subscriberHas(mail, "paused_at = now()"), passes},
		{"another group changes", subscriberHas(search, "types = '{Paid}'"), passes},
		{"an operator forgets a missing subscriber", forget(gone), passes},
		{"an operator renames a missing subscriber", subscriberHas(gone, "name = 'shop/old'"), passes},

		{"another release registers", subscriberHas(mail, "registration = 8"), fenced},
		{"the subscriber is deleted", forget(mail), fenced},
		{"a subscriber joins the group", subscribes("shop/new"), fenced},
		{"a neighbour changes its types", subscriberHas(crm, "types = '{Paid}'"), fenced},
		{"a neighbour is renamed", subscriberHas(crm, "name = 'shop/sales'"), fenced},
		{"a neighbour goes missing", subscriberHas(crm, goneMissing), fenced},
		{"a neighbour is deleted", forget(crm), fenced},
		{"a neighbour returns", subscriberHas(gone, "missing_since = NULL"), fenced},
	} {
		t.Run("Settle: "+c.name, func(t *testing.T) {
			_, err := eventsdb.New(begin(t, d, c.change)).Settle(t.Context(), params)
			wantSQLState(t, err, c.want, c.name)
		})
		t.Run("a handler's commit: "+c.name, func(t *testing.T) {
			tx := begin(t, d, fmt.Sprintf("SET LOCAL outbox.registration = %d", token), hasReceipt(mail, theEvent), c.change)
			_, err := tx.Exec(t.Context(), runCommitTriggers)
			wantSQLState(t, err, c.want, c.name)
		})
	}

	t.Run("a receipt without a registration", func(t *testing.T) {
		_, err := begin(t, d, hasReceipt(mail, theEvent)).Exec(t.Context(), runCommitTriggers)
		wantSQLState(t, err, passes, "workers of earlier releases name no registration")
	})
}

// A late write is either seen by a takeover or refused.
func TestFenceDuringATakeover(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	write := fmt.Sprintf("SELECT events.outbox_fence('%s', %d)", mail, token)
	takeover := subscriberHas(mail, "registration = NULL")
	for _, c := range []struct{ name, uncommitted, then, want string }{
		{"a takeover waits for a write", write, takeover, errtext.LockNotAvailable},
		{"a write is refused during a takeover", takeover, write, fenced},
		{"writes do not wait for each other", write, write, passes},
		{"a replica of the same release does not wait for a write", write, register, passes},
	} {
		t.Run(c.name, func(t *testing.T) {
			begin(t, d, c.uncommitted)
			_, err := begin(t, d, "SET LOCAL lock_timeout = '50ms'").Exec(t.Context(), c.then)
			wantSQLState(t, err, c.want, c.name)
		})
	}
}
