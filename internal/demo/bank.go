package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/sink"
)

// bank is a service with a database and a process of its own. It sends money to another bank.
type bank struct {
	Name, Other      string
	Server, Database string // the server's address, and the name of the database
	Listen, SendTo   string // the addresses of its inbox, and of the other one's
}

// transfer is the data of an event. An account counts its transfers: so one that is lost, repeated
// or out of order is found out.
type transfer struct{ Number, To, Amount int }

// sentBy defines the events of a bank.
func sentBy(name string) *outbox.Definition[transfer] {
	return outbox.Define[transfer]("MoneySentBy"+name, "account")
}

const (
	accounts = 100  // of each bank
	deposit  = 1000 // in each account at the start
)

// open makes the bank's tables.
func (b *bank) open(ctx context.Context, db *pgxpool.Pool) error {
	_, err := db.Exec(ctx, fmt.Sprintf(`
		CREATE TABLE accounts (id INT PRIMARY KEY, balance BIGINT NOT NULL, sent INT NOT NULL DEFAULT 0);
		INSERT INTO accounts (id, balance) SELECT i, %d FROM generate_series(1, %d) i;
		CREATE TABLE senders (id UUID PRIMARY KEY, last INT NOT NULL DEFAULT 0);
		INSERT INTO senders (id) SELECT events.aggregate_id('account', i) FROM generate_series(1, %[2]d) i;
		CREATE TABLE faults (text TEXT)`, deposit, accounts))
	return err
}

// send takes money from an account, and publishes that.
func (b *bank) send(ctx context.Context, db *pgxpool.Pool, from int, t transfer) error {
	return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		err := tx.QueryRow(ctx, "UPDATE accounts SET balance = balance - $2, sent = sent + 1 WHERE id = $1 RETURNING sent", from, t.Amount).Scan(&t.Number)
		if err == nil {
			_, err = outbox.Publish(ctx, tx, sentBy(b.Name).Message(from, t))
		}
		return err
	})
}

// take books money that the other bank has sent.
func take(ctx context.Context, tx pgx.Tx, e *outbox.Event, t transfer) error {
	next, err := tx.Exec(ctx, "UPDATE senders SET last = $2 WHERE id = $1 AND last = $2 - 1", e.AggregateID, t.Number)
	if err == nil && next.RowsAffected() == 0 {
		_, err = tx.Exec(ctx, "INSERT INTO faults SELECT 'after transfer ' || last || ' of an account came ' || $2::int FROM senders WHERE id = $1", e.AggregateID, t.Number)
	}
	if err == nil {
		_, err = tx.Exec(ctx, "UPDATE accounts SET balance = balance + $2 WHERE id = $1", t.To, t.Amount)
	}
	return err
}

// BankVariable is set in the environment of a process that is to call [ServeBank].
const BankVariable = "OUTBOX_DEMO_BANK"

// ServeBank runs a bank until its parent process ends. in comes from there, and says which bank.
func ServeBank(ctx context.Context, in io.Reader) error {
	var b bank
	if err := json.NewDecoder(in).Decode(&b); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	go func() {
		defer stop()
		_, _ = io.Copy(io.Discard, in) // ends with the parent
	}()
	// A worker fails if its connections are cut while it starts. A service manager would restart it.
	for {
		if err := b.serve(ctx); pause.For(ctx, restartAfter) != nil {
			return err
		}
	}
}

const restartAfter = 100 * time.Millisecond

// serve runs the bank's inbox, and a worker that sends its events and handles those of the other.
func (b *bank) serve(ctx context.Context) error {
	config, err := pgsession.ParseAddress(b.Server)
	if err != nil {
		return err
	}
	config.ConnConfig.Database = b.Database
	config.MaxConns = 16
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return err
	}
	defer pool.Close()
	in, err := inbox.New(inbox.Config{DB: pool})
	if err != nil {
		return err
	}
	to, err := sink.NewWebhook(sink.WebhookConfig{URL: "http://" + b.SendTo, Source: "/bank/" + b.Name})
	if err != nil {
		return err
	}
	worker, err := outbox.NewWorker(outbox.Config{Pool: pool, Retry: outbox.Ladder(50 * time.Millisecond), MaxAttempts: 1_000_000})
	if err != nil {
		return err
	}
	_ = worker.Subscribe(outbox.AnyType, "other bank", to) // Run returns the errors
	_ = sentBy(b.Other).SubscribeTx(worker, "accounts", pool, take)

	var listening net.ListenConfig
	listener, err := listening.Listen(ctx, "tcp", b.Listen)
	if err != nil {
		return err
	}
	server := &http.Server{Handler: in, ReadHeaderTimeout: 10 * time.Second}
	ended := make(chan error, 1)
	go func() { ended <- server.Serve(listener) }()
	err = worker.Run(ctx)
	_ = server.Close()
	if serving := <-ended; !errors.Is(serving, http.ErrServerClosed) {
		err = errors.Join(err, serving)
	}
	return err
}

// IsBank reports whether this process is to call [ServeBank].
func IsBank() bool { return os.Getenv(BankVariable) != "" }
