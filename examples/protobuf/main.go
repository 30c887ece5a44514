// This program publishes a protobuf message, and handles it. events.go has the codec, and
// versions.go adds it to an event type that was published without one.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"math"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/examples/protobuf/internal/pb"
	"github.com/outbox/outbox/migrations"
)

var byCard = pb.OrderPaid_builder{
	AmountMicros: proto.Int64(math.MaxInt64),
	PaidAt:       timestamppb.New(time.Date(2026, 12, 1, 19, 28, 30, 123456789, time.UTC)),
	Card:         pb.Card_builder{LastDigits: proto.String("4242")}.Build(),
}.Build()

func main() {
	if err := run(context.Background(), os.Getenv("DATABASE_URL"), os.Stdout); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, databaseURL string, out io.Writer) error {
	if err := migrations.Apply(ctx, databaseURL); err != nil {
		return err
	}
	pool, err := pgxpool.New(ctx, databaseURL)
	if err != nil {
		return err
	}
	defer pool.Close()

	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		_, err := outbox.Publish(ctx, tx, OrderPaid.Message(42, byCard))
		return err
	})
	if err != nil {
		return err
	}

	worker, err := outbox.NewWorker(outbox.Config{Pool: pool, Group: "billing"})
	if err != nil {
		return err
	}
	err = OrderPaid.Subscribe(worker, "receipts", func(_ context.Context, _ *outbox.Event, paid *pb.OrderPaid) error {
		day := paid.GetPaidAt().AsTime().Format(time.DateOnly)
		_, err := fmt.Fprintf(out, "card %s paid %d on %s\n", paid.GetCard().GetLastDigits(), paid.GetAmountMicros(), day)
		return err
	})
	if err != nil {
		return err
	}
	_, err = worker.Drain(ctx)
	return err
}
