package inbox_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	osexec "os/exec"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/tempdb/freeport"
	"github.com/outbox/outbox/sink"
)

const (
	bankAccounts = 100  // the number of accounts per bank
	bankDeposit  = 1000 // the initial balance of each account

	// bankVariable holds a [bank] as JSON, and makes the test binary run it.
	bankVariable = "OUTBOX_TEST_BANK"
)

// TestBanks has two services send each other money, while it kills their processes and terminates
// their connections. Every transfer must arrive once, and in the order of its account.
func TestBanks(t *testing.T) {
	t.Parallel()
	north := newBranch(t, "North", "South")
	south := newBranch(t, "South", "North")
	north.SendTo = south.Listen
	south.SendTo = north.Listen
	branches := []*branch{north, south}

	ctx, closeBanks := context.WithCancel(t.Context())
	var customers sync.WaitGroup
	defer customers.Wait()
	defer closeBanks()
	var transfers atomic.Int64
	for _, b := range branches {
		b.start(t)
		for range 4 {
			customers.Go(func() { b.trade(ctx, &transfers) })
		}
	}

	for range 2 {
		for _, b := range branches {
			b.awaitProgress(t)
			b.kill()
			b.start(t)
			b.awaitProgress(t)
			b.terminateConnections(t)
		}
	}
	closeBanks()
	customers.Wait()

	// Both banks are checked twice, because an event can move to the other bank between two queries.
	for _, b := range []*branch{north, south, north, south} {
		pgtest.Eventually(t, func() error { return b.checkDelivered(t.Context()) })
	}
	var money int64
	for _, b := range branches {
		money += b.number(t, "SELECT sum(balance)::bigint FROM accounts")
		if faults := b.number(t, "SELECT count(*) FROM faults"); faults > 0 {
			t.Errorf("%s: %d transfers were lost, repeated or out of order", b.Name, faults)
		}
	}
	if want := int64(2 * bankAccounts * bankDeposit); money != want {
		t.Errorf("after %d transfers the banks have %d, want %d", transfers.Load(), money, want)
	}
}

// bank is one of the two services. Each has its own database and process.
type bank struct {
	Name        string
	Other       string // the other bank's name
	DatabaseURL string
	Listen      string // the host:port of this bank's inbox
	SendTo      string // the host:port of the other bank's inbox
}

// transfer is the data of a bank's events. Each account numbers its outgoing transfers, so the
// receiver can detect a lost, duplicated or reordered transfer.
type transfer struct{ Number, To, Amount int }

// sentBy returns the definition of the event type that the named bank publishes.
func sentBy(name string) *outbox.Definition[transfer] {
	return outbox.Define[transfer]("MoneySentBy"+name, "account")
}

// branch is the test's handle on a bank: its process, and the pool that customers use.
type branch struct {
	bank
	pool *pgxpool.Pool
	kill func()
}

// newBranch creates a bank's database and its accounts.
func newBranch(t *testing.T, name, other string) *branch {
	t.Helper()
	db := pgtest.Database(t)
	exec(t, db.Pool, fmt.Sprintf(`
		CREATE TABLE accounts (id INT PRIMARY KEY, balance BIGINT NOT NULL, sent INT NOT NULL DEFAULT 0);
		INSERT INTO accounts (id, balance) SELECT i, %d FROM generate_series(1, %d) i;
		CREATE TABLE senders (id UUID PRIMARY KEY, last INT NOT NULL DEFAULT 0);
		INSERT INTO senders (id) SELECT events.aggregate_id('account', i) FROM generate_series(1, %[2]d) i;
		CREATE TABLE faults (sender UUID, number INT)`, bankDeposit, bankAccounts))
	address, err := freeport.Address()
	if err != nil {
		t.Fatal(err)
	}
	return &branch{bank: bank{Name: name, Other: other, DatabaseURL: db.URL, Listen: address}, pool: db.Pool}
}

// start starts the bank's process. It exits when its standard input closes, so it cannot outlive
// the test.
func (b *branch) start(t *testing.T) {
	t.Helper()
	settings, err := json.Marshal(b.bank)
	if err != nil {
		t.Fatal(err)
	}
	process := osexec.CommandContext(t.Context(), os.Args[0])
	process.Env = append(os.Environ(), bankVariable+"="+string(settings))
	process.Stderr = os.Stderr
	if _, err := process.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	if err := process.Start(); err != nil {
		t.Fatal(err)
	}
	b.kill = sync.OnceFunc(func() {
		_ = process.Process.Kill()
		_ = process.Wait() // The error only reports the kill.
	})
	t.Cleanup(b.kill)
}

// trade sends random transfers until ctx ends, and counts those that commit.
func (b *branch) trade(ctx context.Context, transfers *atomic.Int64) {
	for pause.For(ctx, 10*time.Millisecond) == nil { // The pause limits the backlog.
		from := 1 + rand.IntN(bankAccounts)
		tr := transfer{To: 1 + rand.IntN(bankAccounts), Amount: 1 + rand.IntN(10)}
		err := pgx.BeginFunc(ctx, b.pool, func(tx pgx.Tx) error {
			const debit = "UPDATE accounts SET balance = balance - $2, sent = sent + 1 WHERE id = $1 RETURNING sent"
			if err := tx.QueryRow(ctx, debit, from, tr.Amount).Scan(&tr.Number); err != nil {
				return err
			}
			_, err := outbox.Publish(ctx, tx, sentBy(b.Name).Message(from, tr))
			return err
		})
		if err == nil { // A transfer fails when its connection is terminated.
			transfers.Add(1)
		}
	}
}

// awaitProgress waits until the bank has credited more transfers, so that a fault finds it at work.
func (b *branch) awaitProgress(t *testing.T) {
	t.Helper()
	const credited = "SELECT sum(last) + (SELECT count(*) FROM faults) FROM senders"
	want := b.number(t, credited) + 40
	pgtest.Eventually(t, func() error {
		if got := b.number(t, credited); got < want {
			return fmt.Errorf("%s has credited %d transfers, want %d", b.Name, got, want)
		}
		return nil
	})
}

func (b *branch) terminateConnections(t *testing.T) {
	t.Helper()
	b.number(t, `SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
		WHERE datname = current_database() AND pid <> pg_backend_pid() AND backend_type = 'client backend'`)
}

// checkDelivered returns an error while the bank has events to send or to handle.
func (b *branch) checkDelivered(ctx context.Context) error {
	const pending = `SELECT (SELECT count(*) FROM events.outbox WHERE published_at IS NULL) + (SELECT count(*) FROM events.outbox_owed)`
	var left int
	if err := b.pool.QueryRow(ctx, pending).Scan(&left); err != nil {
		return err
	}
	if left > 0 {
		return fmt.Errorf("%s has %d transfers under way", b.Name, left)
	}
	return nil
}

// number runs a query that returns one integer. It retries after an error, because the pool may
// still hold terminated connections.
func (b *branch) number(t *testing.T, query string) (n int64) {
	t.Helper()
	pgtest.Eventually(t, func() error { return b.pool.QueryRow(t.Context(), query).Scan(&n) })
	return n
}

// runBank is the main function of a bank's process. It returns when the test's process exits.
func runBank(settings string) error {
	var b bank
	if err := json.Unmarshal([]byte(settings), &b); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	go func() {
		defer stop()
		_, _ = io.Copy(io.Discard, os.Stdin)
	}()
	// A worker fails if its connections are terminated during startup. Restart it, as a service
	// manager would.
	for {
		err := b.serve(ctx)
		if canceled := pause.For(ctx, 100*time.Millisecond); canceled != nil {
			return err
		}
	}
}

// serve runs the bank's inbox and its worker. The worker sends this bank's events to the other
// bank, and handles the events that arrive in the inbox.
func (b *bank) serve(ctx context.Context) error {
	config, err := pgxpool.ParseConfig(b.DatabaseURL)
	if err != nil {
		return err
	}
	config.MaxConns = 16
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return err
	}
	defer pool.Close()
	in, err := inbox.New(inbox.Config{DB: pool, Log: zerolog.Nop(), CallersAuthenticated: true})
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
	_ = worker.Subscribe(outbox.AnyType, "other bank", to) // Run returns the errors.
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

// receiveTransfer credits a transfer from the other bank. It records a fault if the transfer is not
// the next one in the sending account's sequence.
func receiveTransfer(ctx context.Context, tx pgx.Tx, e *outbox.Event, t transfer) error {
	next, err := tx.Exec(ctx, "UPDATE senders SET last = $2 WHERE id = $1 AND last = $2 - 1", e.AggregateID, t.Number)
	if err == nil && next.RowsAffected() == 0 {
		_, err = tx.Exec(ctx, "INSERT INTO faults VALUES ($1, $2)", e.AggregateID, t.Number)
	}
	if err == nil {
		_, err = tx.Exec(ctx, "UPDATE accounts SET balance = balance + $2 WHERE id = $1", t.To, t.Amount)
	}
	return err
}
