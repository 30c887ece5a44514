package watermill

import (
	"testing"

	wm "github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/google/uuid"

	"github.com/outbox/outbox"
)

func TestPublishes(t *testing.T) {
	t.Parallel()
	channel := gochannel.NewGoChannel(gochannel.Config{OutputChannelBuffer: 1}, wm.NopLogger{})
	defer channel.Close()
	messages, err := channel.Subscribe(t.Context(), "events.my_20order")
	if err != nil {
		t.Fatal(err)
	}
	h, err := New(Config{Publisher: channel, Topic: "events.{aggregate_type}", Source: "/shop"})
	if err != nil {
		t.Fatal(err)
	}
	e := &outbox.Event{PublicID: uuid.UUID{1}, AggregateType: "my order", Type: "OrderPaid", Data: []byte(`{"n":1}`)}
	if err := h.Handle(t.Context(), e); err != nil {
		t.Fatal(err)
	}
	m := <-messages
	m.Ack()
	if m.UUID != e.PublicID.String() || string(m.Payload) != `{"n":1}` || m.Metadata.Get("ce_type") != "OrderPaid" {
		t.Errorf("%+v", m)
	}
	e.Metadata.Attributes = `{"tenant_id": "acme"}`
	if err := h.Handle(t.Context(), e); err == nil {
		t.Error("an event is sent without its attribute")
	}
	if _, err := New(Config{Publisher: channel, Topic: "{none}"}); err == nil {
		t.Error("a field that does not exist is taken")
	}
}

func TestAggregateKey(t *testing.T) {
	t.Parallel()
	channel := gochannel.NewGoChannel(gochannel.Config{OutputChannelBuffer: 1}, wm.NopLogger{})
	defer channel.Close()
	messages, err := channel.Subscribe(t.Context(), "outbox.event.order")
	if err != nil {
		t.Fatal(err)
	}
	e := &outbox.Event{AggregateType: "order", AggregateID: outbox.AggregateID("order", 42)}
	e.Metadata.AggregateKey = "42"
	for omit, want := range map[bool]string{false: "42", true: ""} {
		h, err := New(Config{Publisher: channel, Source: "/shop", OmitAggregateKey: omit})
		if err != nil {
			t.Fatal(err)
		}
		if err := h.Handle(t.Context(), e); err != nil {
			t.Fatal(err)
		}
		m := <-messages
		m.Ack()
		if got := m.Metadata.Get("ce_aggregatekey"); got != want {
			t.Errorf("OmitAggregateKey is %t: the key is %q, want %q", omit, got, want)
		}
	}
}
