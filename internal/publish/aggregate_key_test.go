package publish_test

import (
	"cmp"
	"errors"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

func TestOwnKeyIsStored(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	id := uuid.New()
	of17 := outbox.AggregateID("order", 17)
	message := func(id uuid.UUID, key string) outbox.Message {
		return outbox.Message{AggregateType: "order", AggregateID: id, AggregateKey: key, EventType: "Paid"}
	}
	paid := outbox.Define[int]("Paid", "order")
	moved := paid.Message(17, 0)
	moved.AggregateID = id
	handling := event.NewContext(t.Context(), &event.Event{AggregateType: "order", AggregateID: of17, Metadata: event.Metadata{AggregateKey: "17"}})
	for name, c := range map[string]struct {
		message outbox.Message
		id      uuid.UUID
		key     string
	}{
		"a definition":                  {paid.Message(17, 0), of17, "17"},
		"a definition, with another id": {moved, id, ""},
		"a definition, with bytes":      {paid.Message("\x00\xff", 0), outbox.AggregateID("order", "\x00\xff"), ""},
		"a key":                         {message(uuid.Nil, "17"), of17, "17"},
		"a key and its id":              {message(of17, "17"), of17, "17"},
		"an id inherits no key":         {message(id, ""), id, ""},
		"a UUID as key":                 {message(uuid.Nil, strings.ToUpper(id.String())), id, ""},
	} {
		n, err := outbox.PublishWithoutTransaction(handling, db.Pool, c.message)
		if err != nil {
			t.Fatal(name, err)
		}
		var e event.Event
		var payload []byte
		if err := db.Pool.QueryRow(t.Context(), "SELECT aggregate_type, aggregate_id, payload FROM events.outbox WHERE id = $1", n).Scan(&e.AggregateType, &e.AggregateID, &payload); err != nil {
			t.Fatal(err)
		}
		envelope, _ := event.ParseEnvelope(payload)
		e.Metadata = envelope.Metadata
		if e.AggregateID != c.id || e.Metadata.AggregateKey != c.key || e.Aggregate() != "order/"+cmp.Or(c.key, c.id.String()) {
			t.Errorf("%s: %s, %s", name, e.Aggregate(), payload)
		}
	}
	for _, m := range []outbox.Message{message(id, "17"), message(uuid.Nil, "a\x00"), message(uuid.Nil, "\xff"), message(uuid.Nil, uuid.Nil.String())} {
		if _, err := outbox.PublishWithoutTransaction(t.Context(), db.Pool, m); !errors.Is(err, outbox.ErrInvalidMessage) {
			t.Errorf("key %q: %v", m.AggregateKey, err)
		}
	}
}

func TestScheduledEventKeepsItsKey(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, "SELECT events.schedule('k', now(), 'order', 17, 'Reminded'); SELECT events.outbox_move_due()")
	if err := db.Pool.QueryRow(t.Context(), "SELECT FROM events.outbox WHERE payload #>> '{metadata,aggregate_key}' = '17'").Scan(); err != nil {
		t.Error(err)
	}
}
