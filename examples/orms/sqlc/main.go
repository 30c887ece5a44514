// This program publishes an event with sqlc, and handles the event exactly once.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/examples/orms/internal/shop"
	"github.com/outbox/outbox/examples/orms/sqlc/shopdb"
)

var byQuery = flag.Bool("query", false, "publish with a sqlc query instead of outbox.Publish")

func main() {
	flag.Parse()
	shop.Main(run)
}

func run(ctx context.Context, databaseURL string) error {
	pool, err := pgxpool.New(ctx, databaseURL)
	if err != nil {
		return err
	}
	defer pool.Close()
	return shop.Run(ctx, databaseURL, service{pool, shopdb.New(pool)})
}

type service struct {
	pool    *pgxpool.Pool
	queries *shopdb.Queries
}

func (s service) PlaceOrder(ctx context.Context, total int64) error {
	if *byQuery {
		return pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error {
			return placeByQuery(ctx, s.queries.WithTx(tx), total)
		})
	}
	return pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error {
		id, err := s.queries.WithTx(tx).CreateOrder(ctx, total)
		if err != nil {
			return err
		}
		_, err = outbox.Publish(ctx, tx, shop.Message(id, total))
		if err != nil {
			return err
		}
		return shop.CheckCredit(total)
	})
}

// placeByQuery publishes without access to the transaction in which qtx runs.
func placeByQuery(ctx context.Context, qtx *shopdb.Queries, total int64) error {
	id, err := qtx.CreateOrder(ctx, total)
	if err != nil {
		return err
	}
	data, err := json.Marshal(shop.Order{ID: id, Total: total})
	if err != nil {
		return err
	}
	err = qtx.PublishEvent(ctx, shopdb.PublishEventParams{
		AggregateType: "order", AggregateKey: fmt.Sprint(id),
		EventType: "OrderPlaced", Data: data,
	})
	if err != nil {
		return err
	}
	return shop.CheckCredit(total)
}

func (s service) Subscribe(worker *outbox.Worker) error {
	return shop.OrderPlaced.SubscribeTx(worker, "invoices", s.pool,
		func(ctx context.Context, tx pgx.Tx, _ *outbox.Event, order shop.Order) error {
			return s.queries.WithTx(tx).CreateInvoice(ctx, order.ID)
		})
}
