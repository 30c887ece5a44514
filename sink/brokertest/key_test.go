package brokertest

import (
	"context"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// Every event reaches the inbox, whatever its key. The key is preserved if a header can carry it.
// The publisher's attributes are preserved too.
func TestKeysReachTheInbox(t *testing.T) {
	tier.In(t, tier.Slow, tier.Race, tier.Brokers, tier.Kafka)
	t.Parallel()
	carried := []string{"42", " a b ", "%41", `"a"`, "Müller€", strings.Repeat("x", 1024)}
	leftOut := []string{"a\r\nb: c", strings.Repeat("x", 200_000)}
	const attributes = `{"tenant": "Müller€ %41", "actor": "\"a:  b\""}`
	for name, start := range Brokers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			into := pgtest.Database(t)
			b := start(t)
			to := open(t, b.Address)
			consumeInto(t, b, into)
			db.Exec(t, "SELECT events.publish('order', k, 'OrderPaid', attributes => $3) FROM unnest($1::text[] || $2::text[]) k",
				carried, leftOut, attributes)
			deliver(t, db, to)

			waitUntil(t, into, len(carried)+len(leftOut), "event_type = 'OrderPaid' AND payload #> '{metadata,cloudevent}' @> '"+attributes+"'")
			var wrong []string
			err := into.Pool.QueryRow(t.Context(), `SELECT ARRAY(
				SELECT left(k, 40) FROM unnest($1::text[] || $2::text[]) k
				LEFT JOIN events.outbox o ON o.aggregate_id = events.aggregate_id('order', k)
				WHERE o.id IS NULL
				   OR o.payload #>> '{metadata,aggregate_key}' IS DISTINCT FROM CASE WHEN k = ANY ($1) THEN k END)`,
				carried, leftOut).Scan(&wrong)
			if err != nil {
				t.Errorf("compare the keys: %v", err)
			}
			if len(wrong) > 0 {
				t.Errorf("the keys %q arrived wrongly, want each under its aggregate id, and kept exactly if a header can carry it",
					wrong)
			}
			if name != "nats" {
				return
			}
			for _, m := range b.Read(t) {
				if key := m.Attribute("aggregatekey"); utf8.RuneCountInString(key) != len(key) {
					t.Errorf("got the header %q, want ASCII: keys are percent-encoded for NATS", key)
				}
			}
		})
	}
}

// consumeInto stores the broker's events in a database until the test ends.
func consumeInto(t *testing.T, b *Broker, into *pgtest.DB) {
	t.Helper()
	source, err := openSource(b.Address, zerolog.Nop())
	must(t, err)
	in, err := inbox.New(inbox.Config{DB: into.Pool})
	must(t, err)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- in.Consume(ctx, source) }()
	t.Cleanup(func() {
		stop()
		must(t, <-ended)
	})
	awaitReceiver(t, b)
}
