// Shop is a whole system on one outbox: orders, billing and mail, each a group with its own worker.
// Ana pays at once, which cancels her reminder. Ben pays only after his.
//
//	go run ./examples/shop
//
// The command starts a temporary PostgreSQL, and removes it at the end. In production each service
// would be a program of its own.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/tempdb/shellenv"
	"github.com/outbox/outbox/internal/tempdb/temppg"
	"github.com/outbox/outbox/migrations"
)

func main() {
	if err := runOnTemporaryServer(); err != nil {
		fmt.Fprintln(os.Stderr, "shop:", err)
		os.Exit(1)
	}
}

// runOnTemporaryServer is the only part that you cannot copy. Call run with your database's URL.
func runOnTemporaryServer() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	restore := shellenv.Hide()
	defer restore()
	server, err := temppg.Start(ctx, temppg.Options{
		RemoveDownload: true,
		Progress:       func(step string) { fmt.Println(step) },
		Instead:        "set OUTBOX_TEST_DATABASE_URL to its URL, and run `go test -v ./examples/shop`",
	})
	if err != nil {
		return err
	}
	return errors.Join(run(ctx, server.URL("postgres"), 3*time.Second, os.Stdout), server.Stop())
}

func migrate(ctx context.Context, databaseURL string) error {
	if err := migrations.Apply(ctx, databaseURL); err != nil {
		return err
	}
	conn, err := pgx.Connect(ctx, databaseURL)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	_, err = conn.Exec(ctx, ordersSchema+billingSchema)
	return err
}

// shop holds the three services and the customers' mailbox.
type shop struct {
	orders  orders
	billing billing
	mail    mail
	mailbox <-chan letter
}

func newShop(db *pgxpool.Pool, payWithin time.Duration) shop {
	letters := make(chan letter, 100)
	return shop{orders{db}, billing{db, payWithin}, mail{letters}, letters}
}

// run starts a worker for each service, and stops them when the customers are served.
func run(ctx context.Context, databaseURL string, payWithin time.Duration, out io.Writer) error {
	if err := migrate(ctx, databaseURL); err != nil {
		return err
	}
	db, err := pgxpool.New(ctx, databaseURL)
	if err != nil {
		return err
	}
	defer db.Close()
	s := newShop(db, payWithin)

	var workers sync.WaitGroup
	defer workers.Wait()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	for group, subscribe := range map[string]func(*outbox.Worker){
		"orders": s.orders.subscribe, "billing": s.billing.subscribe, "mail": s.mail.subscribe,
	} {
		w, err := outbox.NewWorker(outbox.Config{DatabaseURL: databaseURL, Group: group})
		if err != nil {
			return err
		}
		subscribe(w)
		workers.Go(func() { stop(w.Run(ctx)) })
		select {
		case <-w.Ready():
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return s.playCustomers(ctx, out)
}

// playCustomers simulates two customers. They place orders and react to their mail until both
// orders are shipped.
func (s shop) playCustomers(ctx context.Context, out io.Writer) error {
	paysAfter := map[string]string{"ana@example.com": invoiceSubject, "ben@example.com": reminderSubject}
	for email := range paysAfter {
		id, err := s.orders.place(ctx, email)
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "%s places order %d\n", email, id)
	}
	for len(paysAfter) > 0 {
		var l letter
		select {
		case l = <-s.mailbox:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		fmt.Fprintf(out, "%s reads %q\n", l.Email, l.subject)
		switch l.subject {
		case paysAfter[l.Email]:
			if err := s.billing.pay(ctx, l.ID); err != nil {
				return err
			}
			fmt.Fprintf(out, "%s pays\n", l.Email)
		case shippedSubject:
			delete(paysAfter, l.Email)
		}
	}
	return nil
}
