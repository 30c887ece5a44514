package publish_test

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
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
	unnamed := paid.Message("", 0)
	unnamed.AggregateID = id
	handling := event.NewContext(t.Context(), &event.Event{AggregateType: "order", AggregateID: of17, Metadata: event.Metadata{AggregateKey: "17"}})
	for name, c := range map[string]struct {
		message outbox.Message
		id      uuid.UUID
		key     string
	}{
		"a definition":                      {paid.Message(17, 0), of17, "17"},
		"a definition, with another id":     {moved, id, ""},
		"a definition, with a placeholder":  {unnamed, id, ""},
		"a definition, with umlauts":        {paid.Message("müller", 0), outbox.AggregateID("order", "müller"), "müller"},
		"a definition, with a UUID as text": {paid.Message(id.String(), 0), id, ""},
		"a key":                             {message(uuid.Nil, "17"), of17, "17"},
		"a key and its id":                  {message(of17, "17"), of17, "17"},
		"an id inherits no key":             {message(id, ""), id, ""},
		"a UUID as key":                     {message(uuid.Nil, strings.ToUpper(id.String())), id, ""},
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
		expect.Equal(t, name+": aggregate id", e.AggregateID, c.id)
		expect.Equal(t, name+": stored key", e.Metadata.AggregateKey, c.key)
		expect.Equal(t, name+": aggregate", e.Aggregate(), "order/"+cmp.Or(c.key, c.id.String()))
	}
	for _, m := range []outbox.Message{message(id, "17"), message(uuid.Nil, "a\x00"), message(uuid.Nil, "\xff"), message(uuid.Nil, uuid.Nil.String())} {
		if _, err := outbox.PublishWithoutTransaction(t.Context(), db.Pool, m); !errors.Is(err, outbox.ErrInvalidMessage) {
			t.Errorf("key %q: error = %v, want ErrInvalidMessage", m.AggregateKey, err)
		}
	}
}

func TestEveryDriverStoresANonASCIIKey(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	m := booked.Message("東京", 0)
	for name, begin := range drivers {
		s := begin(t, db.URL)
		id, oneErr := s.publish(t.Context(), m)
		ids, batchErr := s.batch(t.Context(), []outbox.Message{m})
		expect.NoError(t, errors.Join(oneErr, batchErr, s.commit(t.Context())))
		for _, id := range append(ids, id) {
			expect.Equal(t, name+": stored key", metadataOf(t, db.Pool, id).AggregateKey, "東京")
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

func TestDefinitionTakesEveryKindOfKey(t *testing.T) {
	t.Parallel()
	type (
		code      string
		named     uuid.UUID
		namedNull pgtype.UUID
		embedding struct{ named }
		composite struct {
			uuid.UUID
			Line int
		}
	)
	id := uuid.New()
	paid := outbox.Define[int]("Paid", "order")
	retyped := paid.Message(7, 0)
	retyped.AggregateType = "invoice"
	for name, tc := range map[string]struct {
		message outbox.Message
		id      uuid.UUID
		refusal string
	}{
		"a UUID":                {paid.Message(id, 0), id, ""},
		"a named UUID":          {paid.Message(named(id), 0), id, ""},
		"16 bytes":              {paid.Message([16]byte(id), 0), id, ""},
		"an embedded UUID":      {paid.Message(embedding{named(id)}, 0), id, ""},
		"a pgtype.UUID":         {paid.Message(pgtype.UUID{Bytes: id, Valid: true}, 0), id, ""},
		"a named pgtype.UUID":   {paid.Message(namedNull{Bytes: id, Valid: true}, 0), id, ""},
		"a NullUUID":            {paid.Message(uuid.NullUUID{UUID: id, Valid: true}, 0), id, ""},
		"a negative number":     {paid.Message(-7, 0), event.AggregateID("order", "-7"), ""},
		"an unsigned number":    {paid.Message(uint8(7), 0), event.AggregateID("order", "7"), ""},
		"NULL in a pgtype.UUID": {paid.Message(pgtype.UUID{Bytes: id}, 0), uuid.Nil, "is the nil UUID"},
		"NULL in a NullUUID":    {paid.Message(uuid.NullUUID{UUID: id}, 0), uuid.Nil, "is the nil UUID"},
		"a zero UUID":           {paid.Message(named{}, 0), uuid.Nil, "is the nil UUID"},
		"a composite key":       {paid.Message(composite{id, 1}, 0), uuid.Nil, "is a publish_test.composite"},
		"an empty key":          {paid.Message("", 0), uuid.Nil, "its key is empty"},
		"an empty, named key":   {paid.Message(code(""), 0), uuid.Nil, "its key is empty"},
		"NUL in the key":        {paid.Message("a\x00", 0), uuid.Nil, "its key contains NUL"},
		"a binary key":          {paid.Message(code("\xff"), 0), uuid.Nil, "its key is not valid UTF-8"},
		"a key of another type": {retyped, uuid.Nil, "differs from AggregateType"},
		"the number 0":          {paid.Message(0, 0), event.AggregateID("order", "0"), ""},
		"12 bytes":              {paid.Message([12]byte{1}, 0), uuid.Nil, "is a [12]uint8"},
		"a pointer":             {paid.Message((*uuid.UUID)(nil), 0), uuid.Nil, "is a *uuid.UUID"},
		"nil":                   {paid.Message(nil, 0), uuid.Nil, "is a <nil>"},
	} {
		t.Run(name, func(t *testing.T) {
			var batch pgx.Batch
			err := outbox.Queue(t.Context(), &batch, tc.message)
			if tc.refusal != "" {
				wantText(t, err, tc.refusal)
				return
			}
			expect.NoError(t, err)
			expect.Equal(t, "aggregate id", fmt.Sprint(batch.QueuedQueries[0].Arguments[1]), tc.id.String())
		})
	}
}
