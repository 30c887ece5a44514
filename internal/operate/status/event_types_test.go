package status_test

import (
	"maps"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/status"
)

func TestUnseenTypes(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	check := func(types string, want map[string]string) {
		t.Helper()
		db.Exec(t, "UPDATE events.outbox_subscriber SET types = $1::text::text[], patterns = replace($1, '*', '%')::text[]", types)
		unseen, err := status.UnseenTypes(t.Context(), db.Pool)
		got := make(map[string]string)
		for _, u := range unseen {
			got[u.Type] = u.Similar
		}
		if err != nil || !maps.Equal(got, want) {
			t.Errorf("%s: got %v, want %v: %v", types, got, want, err)
		}
	}
	db.Exec(t, "INSERT INTO events.outbox_subscriber (name) VALUES ('ledger')")
	check("{*}", nil)

	const see = `INSERT INTO events.outbox_type (event_type, aggregate_types, publishers, versions, subscribers)
		SELECT name::text, '{}', '{}', '{}', '{}' FROM `
	db.Exec(t, see+"unnest('{Paid,PaymentReceived,OrderSent,OrderSeen,Up}'::text[]) name")
	check("{Paid,Order*,*Received}", nil)
	for subscribed, similar := range map[string]string{
		"Payed":            "Paid",
		"PAID":             "Paid",
		"PaymentRecieved":  "PaymentReceived",
		"payment.received": "PaymentReceived",
		"OrderSentt":       "OrderSent",
		"PaymentRefunded":  "",
		"Invoice*":         "",
		"On":               "",
	} {
		check("{"+subscribed+"}", map[string]string{subscribed: similar})
	}
	// A type that the subscriber already gets is not what it meant.
	check("{Paid,Repaid}", map[string]string{"Repaid": ""})

	db.Exec(t, "UPDATE events.outbox_subscriber SET missing_since = now()")
	check("{Payed}", nil)

	// Paid is beyond the end of the catalogue.
	db.Exec(t, "UPDATE events.outbox_subscriber SET missing_since = NULL")
	db.Exec(t, see+"generate_series(1, 1000) name")
	check("{Paid}", nil)
}
