package publish_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"pgregory.net/rapid"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// TestAggregateID checks that Go and SQL derive the same id from a key.
func TestAggregateID(t *testing.T) {
	t.Parallel()
	conn := pgtest.Database(t).Connect(t)
	inSQL := func(aggregateType, key string) (id uuid.UUID) {
		t.Helper()
		if err := conn.QueryRow(t.Context(), "SELECT events.aggregate_id($1::text, $2::text)", aggregateType, key).Scan(&id); err != nil {
			t.Fatal(err)
		}
		return id
	}
	order := "018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091"
	for _, key := range []string{order, strings.ToUpper(order), order[:35] + "g", "{" + order[:34] + "}", strings.ReplaceAll(order, "-", ""), order + "\n"} {
		if got, want := outbox.AggregateID("order", key), inSQL("order", key); got != want {
			t.Errorf("%q: %s, and in SQL %s", key, got, want)
		}
	}
	rapid.Check(t, func(t *rapid.T) {
		text := rapid.StringOf(rapid.Rune().Filter(func(r rune) bool { return r != 0 }))
		aggregateType := text.Draw(t, "type")
		key := text.Draw(t, "key")
		if got, want := outbox.AggregateID(aggregateType, key), inSQL(aggregateType, key); got != want {
			t.Errorf("%s, and in SQL %s", got, want)
		}
	})
	var number uuid.UUID
	if err := conn.QueryRow(t.Context(), "SELECT events.aggregate_id('customer', 42)").Scan(&number); err != nil {
		t.Fatal(err)
	}
	type customer int64
	if got := outbox.AggregateID("customer", customer(42)); got != number || got.String() != "e42575c5-1f3b-8484-a42a-6cadc9f15cbf" {
		t.Errorf("%s, and in SQL %s", got, number)
	}
}

// TestPublishFromSQL calls events.publish as other languages do.
func TestPublishFromSQL(t *testing.T) {
	t.Parallel()
	conn := pgtest.Database(t).Connect(t)
	if _, err := conn.Exec(t.Context(), "SET application_name = 'shop'; CREATE TABLE customer (id BIGSERIAL, name TEXT)"); err != nil {
		t.Fatal(err)
	}
	order := uuid.New()
	for call, want := range map[string]struct {
		aggregate uuid.UUID
		event.Envelope
	}{
		`SELECT events.publish('customer', 42, 'CustomerRenamed', '{"name": "Ana"}')`: {
			outbox.AggregateID("customer", 42), event.Envelope{Version: 1, Data: json.RawMessage(`{"name": "Ana"}`), Metadata: event.Metadata{AggregateKey: "42"}},
		},
		`SELECT events.publish('customer', 'cus_9', 'CustomerRenamed')`: {
			outbox.AggregateID("customer", "cus_9"), event.Envelope{Version: 1, Data: json.RawMessage("null"), Metadata: event.Metadata{AggregateKey: "cus_9"}},
		},
		`SELECT events.publish('order', '` + order.String() + `'::uuid, 'OrderPlaced', '[1]', version => 2, correlation_id => 'c')`: {
			order, event.Envelope{Version: 2, Data: json.RawMessage("[1]"), Metadata: event.Metadata{CorrelationID: "c"}},
		},
		`WITH c AS (INSERT INTO customer (name) VALUES ('Ana') RETURNING *) SELECT events.publish('customer', c.id, 'CustomerAdded', to_jsonb(c)) FROM c`: {
			outbox.AggregateID("customer", 1), event.Envelope{Version: 1, Data: json.RawMessage(`{"id": 1, "name": "Ana"}`), Metadata: event.Metadata{AggregateKey: "1"}},
		},
	} {
		var id int64
		if err := conn.QueryRow(t.Context(), call).Scan(&id); err != nil {
			t.Errorf("%s: error = %v, want none", call, err)
			continue
		}
		var aggregate uuid.UUID
		var payload []byte
		if err := conn.QueryRow(t.Context(), "SELECT aggregate_id, payload FROM events.outbox WHERE id = $1", id).Scan(&aggregate, &payload); err != nil {
			t.Fatal(err)
		}
		got, err := event.ParseEnvelope(payload)
		want.Metadata.Publisher = "shop"
		if err != nil || aggregate != want.aggregate || string(got.Data) != string(want.Data) || got.Version != want.Version || got.Metadata != want.Metadata {
			t.Errorf("%s stored %s, %s (%v), want %+v", call, aggregate, payload, err, want)
		}
	}
	for _, call := range []string{
		`SELECT events.publish('', 42, 'CustomerRenamed')`, `SELECT events.publish('customer', NULL::bigint, 'CustomerRenamed')`,
		`SELECT events.publish('customer', '', 'CustomerRenamed')`, `SELECT events.publish('customer', 42, '')`, `SELECT events.publish('customer', 42, 'CustomerRenamed', version => 0)`,
	} {
		if _, err := conn.Exec(t.Context(), call, pgx.QueryExecModeSimpleProtocol); err == nil || !strings.Contains(err.Error(), "events.publish needs") {
			t.Errorf("%s: error = %v, want it to say what events.publish needs", call, err)
		}
	}
}
