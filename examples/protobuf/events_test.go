package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/examples/protobuf/internal/pb"
	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/outboxtest"
)

func TestProgram(t *testing.T) {
	var out strings.Builder
	err := run(t.Context(), outboxtest.New(t, nil).URL, &out)
	const want = "card 4242 paid 9223372036854775807 on 2026-12-01\n"
	if err != nil || out.String() != want {
		t.Errorf("got %q and the error %v, want %q", &out, err, want)
	}
}

func TestMessagesArriveWhole(t *testing.T) {
	db := outboxtest.New(t, nil)
	err := pgx.BeginFunc(t.Context(), db, func(tx pgx.Tx) error {
		_, err := outbox.Publish(t.Context(), tx, OrderPaid.Message(42, byCard))
		if err != nil {
			return err
		}
		_, err = tx.Exec(t.Context(), `SELECT events.publish('order', 42, 'OrderPaid', '{"voucherCode": "WINTER", "addedLater": 1}')`)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	outboxtest.RequirePublished(t, db, OrderPaid, 42, byCard)

	var got []proto.Message
	outboxtest.Group("billing").Deliver(t, db, func(w *outbox.Worker) {
		_ = OrderPaid.Subscribe(w, "ledger", func(_ context.Context, _ *outbox.Event, paid *pb.OrderPaid) error {
			got = append(got, paid)
			return nil
		})
	})
	want := []proto.Message{byCard, pb.OrderPaid_builder{VoucherCode: proto.String("WINTER")}.Build()}
	if !slices.EqualFunc(got, want, proto.Equal) {
		t.Errorf("the handler got %v, want %v", got, want)
	}
}

func TestWithoutACodec(t *testing.T) {
	var log strings.Builder
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	queue := func(data any) error {
		return outbox.Queue(t.Context(), &pgx.Batch{}, outbox.Define[any]("Paid", "order").Message(42, data))
	}

	for _, opaque := range []any{
		byCard,
		&pb.Card{},
		[]proto.Message{byCard},
		map[string]any{"id": 42, "paid": byCard},
		struct{ *pb.OrderPaid }{byCard},
	} {
		err := queue(opaque)
		if !errors.Is(err, outbox.ErrInvalidMessage) || !strings.Contains(err.Error(), "WithCodec") {
			t.Errorf("%T: got %v, want a refusal that names WithCodec", opaque, err)
		}
	}
	for _, open := range []proto.Message{timestamppb.Now(), &emptypb.Empty{}, structpb.NewBoolValue(true)} {
		proto.Size(open) // This sets private fields.
		err := queue(open)
		if err != nil || log.Len() > 0 {
			t.Errorf("%T: got the error %v and the log %q, want neither", open, err, &log)
		}
	}
}

func TestDecodingWithoutACodec(t *testing.T) {
	empty := &outbox.Event{Version: 1, Data: json.RawMessage(`{}`)}
	t.Run("accepts an empty message", func(t *testing.T) {
		_, err := outbox.Define[*emptypb.Empty]("Cleared", "cart").Decode(empty)
		if err != nil {
			t.Error(err)
		}
	})
	t.Run("refuses a dynamic message", func(t *testing.T) {
		_, err := outbox.Define[*dynamicpb.Message]("Cleared", "cart").Decode(empty)
		if !strings.Contains(fmt.Sprint(err), "WithCodec") {
			t.Errorf("got %v, want a refusal that names WithCodec", err)
		}
	})
}

func TestLifts(t *testing.T) {
	type plain struct{ Cents int64 }
	paid := defineProto[*pb.OrderPaid]("OrderPaid", "order", outbox.Version(2), outbox.LiftFrom(1, func(old plain) *pb.OrderPaid {
		return pb.OrderPaid_builder{AmountMicros: proto.Int64(old.Cents * 10_000)}.Build()
	}))
	got, err := paid.Decode(&outbox.Event{Version: 1, Data: json.RawMessage(`{"Cents": 42}`)})
	if err != nil || got.GetAmountMicros() != 420_000 {
		t.Errorf("got %v and %v, want 420,000 micros from a struct of version 1", got, err)
	}

	defer func() {
		if refusal := fmt.Sprint(recover()); !strings.Contains(refusal, "does not serve version 1") {
			t.Errorf("got the panic %s, want a refusal, because encoding/json would misread the other message", refusal)
		}
	}()
	defineProto[*pb.OrderPaid]("OrderPaid", "order", outbox.Version(2), outbox.LiftFrom(1, func(*wrapperspb.Int64Value) *pb.OrderPaid { return nil }))
}

func TestPageShowsThisCode(t *testing.T) {
	code := documented.Code(t, "../../docs/recipes/protobuf.md")["Protobuf"]
	documented.CheckExcerpt(t, code["go"], "events.go")
	stored := string(outboxtest.Event(t, OrderPaid.Message(42, byCard)).Data)
	withoutSpace := strings.NewReplacer(" ", "", "\n", "").Replace
	if withoutSpace(stored) != withoutSpace(code["json"]) {
		t.Errorf("got the data %s, but the page shows %s", stored, code["json"])
	}
}
