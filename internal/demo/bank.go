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
	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/sink"
)

// bank is one of the two services of [RunBanks]. Each has its own database and process, and sends
// money to the other as events. The process receives this struct as JSON on standard input.
type bank struct {
	Name     string
	Other    string // the other bank's name
	Server   string // the PostgreSQL connection URL
	Database string // the name of this bank's database
	Listen   string // the host:port of this bank's inbox
	SendTo   string // the host:port of the other bank's inbox
}

// transfer is the data of a bank's events. Each account numbers its outgoing transfers, so the
// receiver can detect a lost, duplicated or reordered transfer.
type transfer struct{ Number, To, Amount int }

// sentBy returns the definition of the event type that the named bank publishes.
func sentBy(name string) *outbox.Definition[transfer] {
	return outbox.Define[transfer]("MoneySentBy"+name, "account")
}

const (
	accounts = 100  // the number of accounts per bank
	deposit  = 1000 // the initial balance of each account
)

// createTables creates the bank's tables and its accounts.
func (b *bank) createTables(ctx context.Context, db *pgxpool.Pool) error {
	_, err := db.Exec(ctx, fmt.Sprintf(`
		CREATE TABLE accounts (id INT PRIMARY KEY, balance BIGINT NOT NULL, sent INT NOT NULL DEFAULT 0);
		INSERT INTO accounts (id, balance) SELECT i, %d FROM generate_series(1, %d) i;
		CREATE TABLE senders (id UUID PRIMARY KEY, last INT NOT NULL DEFAULT 0);
		INSERT INTO senders (id) SELECT events.aggregate_id('account', i) FROM generate_series(1, %[2]d) i;
		CREATE TABLE faults (text TEXT)`, deposit, accounts))
	return err
}

// send debits an account and publishes the transfer, in one transaction.
func (b *bank) send(ctx context.Context, db *pgxpool.Pool, from int, t transfer) error {
	return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		err := tx.QueryRow(ctx, "UPDATE accounts SET balance = balance - $2, sent = sent + 1 WHERE id = $1 RETURNING sent", from, t.Amount).Scan(&t.Number)
		if err == nil {
			_, err = outbox.Publish(ctx, tx, sentBy(b.Name).Message(from, t))
		}
		return err
	})
}

// receiveTransfer credits a transfer from the other bank. It records a fault if the transfer is not
// the next one in the sending account's sequence.
func receiveTransfer(ctx context.Context, tx pgx.Tx, e *outbox.Event, t transfer) error {
	next, err := tx.Exec(ctx, "UPDATE senders SET last = $2 WHERE id = $1 AND last = $2 - 1", e.AggregateID, t.Number)
	if err == nil && next.RowsAffected() == 0 {
		_, err = tx.Exec(ctx, "INSERT INTO faults SELECT 'after transfer ' || last || ' of an account came ' || $2::int FROM senders WHERE id = $1", e.AggregateID, t.Number)
	}
	if err == nil {
		_, err = tx.Exec(ctx, "UPDATE accounts SET balance = balance + $2 WHERE id = $1", t.To, t.Amount)
	}
	return err
}

// BankVariable is the environment variable that makes a child process a bank. Such a process
// must call [ServeBank].
const BankVariable = "OUTBOX_DEMO_BANK"

// ServeBank runs a bank until its parent process exits. It reads the bank's settings from in, which
// is a pipe from the parent.
func ServeBank(ctx context.Context, in io.Reader) error {
	var b bank
	if err := json.NewDecoder(in).Decode(&b); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	go func() {
		defer stop()
		_, _ = io.Copy(io.Discard, in) // returns when the parent exits
	}()
	// A worker fails if its connections are terminated during startup. Restart it, as a service
	// manager would.
	for {
		err := b.serve(ctx)
		if canceled := pause.For(ctx, restartAfter); canceled != nil {
			return err
		}
	}
}

const restartAfter = 100 * time.Millisecond

// serve runs the bank's inbox and its worker. The worker sends this bank's events to the other
// bank, and handles the events that arrive in the inbox.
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
	in, err := inbox.New(inbox.Config{DB: pool, Log: zerolog.Nop()})
	if err != nil {
		return err
	}
	to, err := sink.NewWebhook(sink.WebhookConfig{URL: "http://" + b.SendTo, Source: "/bank/" + b.Name})
	if err != nil {
		return err
	}
	worker, err := outbox.NewWorker(outbox.Config{Pool: pool, Retry: outbox.Ladder(50 * time.Millisecond), MaxAttempts: 1_000_000, Log: zerolog.Nop()})
	if err != nil {
		return err
	}
	_ = worker.Subscribe(outbox.AnyType, "other bank", to) // Run returns the errors
	_ = sentBy(b.Other).SubscribeTx(worker, "accounts", pool, receiveTransfer)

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

// IsBank reports whether this process was started as a bank, and must call [ServeBank].
func IsBank() bool { return os.Getenv(BankVariable) != "" }
