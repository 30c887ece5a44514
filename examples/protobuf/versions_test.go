package main

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/examples/protobuf/internal/pb"
	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/outboxtest"
)

var (
	refund = &pb.Refund{OrderId: "A-42", AmountMicros: byCard.GetAmountMicros(), RefundedAt: byCard.GetPaidAt()}
	payout = &pb.Payout{OrderId: "A-42", Target: &pb.Payout_BankAccount{BankAccount: "DE42"}}
)

func TestEventsFromBeforeTheCodecArrive(t *testing.T) {
	db := outboxtest.New(t, nil)
	withoutCodec := outbox.Define[*pb.Refund]("OrderRefunded", "order")
	for _, d := range []*outbox.Definition[*pb.Refund]{withoutCodec, OrderRefunded} {
		_, err := outbox.PublishWithoutTransaction(t.Context(), db.Pool, d.Message(42, refund))
		if err != nil {
			t.Fatal(err)
		}
	}

	var got []proto.Message
	outboxtest.Group("billing").Deliver(t, db, func(w *outbox.Worker) {
		_ = OrderRefunded.Subscribe(w, "ledger", func(_ context.Context, _ *outbox.Event, r *pb.Refund) error {
			got = append(got, r)
			return nil
		})
	})
	if !slices.EqualFunc(got, []proto.Message{refund, refund}, proto.Equal) {
		t.Errorf("the handler got %v, want %v from each version", got, refund)
	}
}

// mixedRefundV1 reads a version that both encoding/json and the codec have written.
type mixedRefundV1 pb.Refund

func (r *mixedRefundV1) UnmarshalJSON(text []byte) error {
	m := (*pb.Refund)(r)
	err := protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(text, m)
	if err == nil {
		return nil
	}
	m.Reset()
	return json.Unmarshal(text, m)
}

func TestCodecThatWasAddedWithoutAVersion(t *testing.T) {
	refunded := defineProto[*pb.Refund]("OrderRefunded", "order", outbox.Version(2),
		outbox.LiftFrom(1, func(old *mixedRefundV1) *pb.Refund { return (*pb.Refund)(old) }))
	for name, marshal := range map[string]func(proto.Message) ([]byte, error){
		"encoding/json": func(m proto.Message) ([]byte, error) { return json.Marshal(m) },
		"camel case":    protojson.Marshal,
		"proto names":   protojson.MarshalOptions{UseProtoNames: true}.Marshal,
	} {
		t.Run(name, func(t *testing.T) {
			text, err := marshal(refund)
			if err != nil {
				t.Fatal(err)
			}
			got, err := refunded.Decode(&outbox.Event{Version: 1, Data: text})
			if err != nil || !proto.Equal(got, refund) {
				t.Errorf("got {%v} and %v from %s, want {%v}", got, err, text, refund)
			}
		})
	}
}

func TestOneofFromBeforeTheCodec(t *testing.T) {
	stored := outboxtest.Event(t, outbox.Define[*pb.Payout]("PaidOut", "order").Message(42, payout))

	t.Run("fails in a copy of the message", func(t *testing.T) {
		type payoutV1 pb.Payout
		lift := outbox.LiftFrom(1, func(old *payoutV1) *pb.Payout { return (*pb.Payout)(old) })
		got, err := defineProto[*pb.Payout]("PaidOut", "order", outbox.Version(2), lift).Decode(stored)
		if err == nil || !strings.Contains(err.Error(), "is a protobuf oneof") {
			t.Errorf("got %v and %v, want a refusal of the oneof", got, err)
		}
	})
	t.Run("arrives through a struct that matches the JSON", func(t *testing.T) {
		type payoutV1 struct {
			OrderID string `json:"order_id"`
			Target  struct{ BankAccount string }
		}
		lift := outbox.LiftFrom(1, func(old payoutV1) *pb.Payout {
			return &pb.Payout{OrderId: old.OrderID, Target: &pb.Payout_BankAccount{BankAccount: old.Target.BankAccount}}
		})
		got, err := defineProto[*pb.Payout]("PaidOut", "order", outbox.Version(2), lift).Decode(stored)
		if err != nil || !proto.Equal(got, payout) {
			t.Errorf("got %v and %v, want %v", got, err, payout)
		}
	})
}

func TestSubscriberWithoutTheCodec(t *testing.T) {
	for name, tt := range map[string]struct {
		sent *pb.Refund
		want error
	}{
		"gets a string":         {&pb.Refund{OrderId: refund.OrderId}, nil},
		"fails for an int64":    {&pb.Refund{AmountMicros: refund.AmountMicros}, outbox.ErrDecode},
		"fails for a timestamp": {&pb.Refund{RefundedAt: refund.RefundedAt}, outbox.ErrDecode},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := receiveTyped[*pb.Refund](t, OrderRefunded.Message(42, tt.sent))
			if !errors.Is(err, tt.want) || err == nil && !proto.Equal(got, tt.sent) {
				t.Errorf("got {%v} and the error %v for {%v}, want the error %v and no loss", got, err, tt.sent, tt.want)
			}
		})
	}
	t.Run("is refused for a oneof", func(t *testing.T) {
		got, err := receiveTyped[*pb.Payout](t, defineProto[*pb.Payout]("PaidOut", "order").Message(42, payout))
		if err == nil || !strings.Contains(err.Error(), "WithCodec") {
			t.Errorf("got %v and %v, want a refusal with the way out", got, err)
		}
	})
	t.Run("misses a field that it expects in camel case", func(t *testing.T) {
		type camelCase struct {
			OrderID string `json:"orderId,omitempty"`
		}
		got, err := receiveTyped[camelCase](t, OrderRefunded.Message(42, refund))
		if err != nil || got.OrderID != "" {
			t.Errorf("got %v and %v, want no id and no error", got, err)
		}
	})
}

// receiveTyped returns the data that an [outbox.Typed] handler gets for m as version 1, which is
// the only one that it reads.
func receiveTyped[T any](t *testing.T, m outbox.Message) (got T, err error) {
	h := outbox.Typed(func(_ context.Context, _ *outbox.Event, data T) error {
		got = data
		return nil
	})
	m.Version = 1
	err = h.Handle(t.Context(), outboxtest.Event(t, m))
	return got, err
}

func TestCodecReadsBothSpellings(t *testing.T) {
	for name, options := range map[string]protojson.MarshalOptions{"camel case": {}, "proto names": {UseProtoNames: true}} {
		t.Run(name, func(t *testing.T) {
			text, err := options.Marshal(byCard)
			if err != nil {
				t.Fatal(err)
			}
			got, err := OrderPaid.Decode(&outbox.Event{Version: 1, Data: json.RawMessage(text)})
			if err != nil || !proto.Equal(got, byCard) {
				t.Errorf("got %v and %v from %s, want %v", got, err, text, byCard)
			}
		})
	}
}

func TestPageShowsThisLift(t *testing.T) {
	lift := documented.Code(t, "../../docs/recipes/protobuf.md")["Special cases"]["go"]
	if lift == "" {
		t.Fatal("the page has no lift")
	}
	documented.CheckExcerpt(t, lift, "versions.go")
}
