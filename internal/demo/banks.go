package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lab/measure"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/tempdb/freeport"
)

// RunBanks demonstrates that events survive crashes. Two services with separate databases send each
// other money as events, while their processes and connections are killed at random. Once length
// has passed and atLeast transfers have committed, RunBanks verifies that no money was lost or
// duplicated.
func RunBanks(ctx context.Context, out io.Writer, length time.Duration, atLeast int, server *pgxpool.Config) (err error) {
	database, remove, err := makeDatabase(ctx, out, server)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, remove()) }()
	admin, err := pgxpool.NewWithConfig(ctx, database)
	if err != nil {
		return err
	}
	defer admin.Close()
	run := &banks{out: out, admin: admin, began: time.Now()}
	defer func() { err = errors.Join(err, run.close()) }()
	if err := run.open(ctx, database); err != nil {
		return err
	}
	fmt.Fprintf(out, "Two banks with %s each send each other money. Their processes and connections are killed at random.\n\n", words.Count(accounts*deposit))
	if err := run.trade(ctx, length, int64(atLeast)); err != nil {
		return err
	}
	return run.verifyBalances(context.WithoutCancel(ctx)) // also after Ctrl-C
}

// banks is the state of one call of [RunBanks].
type banks struct {
	out      io.Writer
	admin    *pgxpool.Pool
	began    time.Time
	branches [2]*branch

	transfers  atomic.Int64 // committed transfers
	killed     int64        // killed processes
	terminated int64        // terminated connections
}

// branch is the parent's handle on a bank: its child process, and the pool that customers use.
type branch struct {
	bank
	db   *pgxpool.Pool
	drop func() error
	kill func() error // nil while the process is not running
}

// open creates a database for each bank and starts both processes.
func (b *banks) open(ctx context.Context, database *pgxpool.Config) error {
	host := measure.NewServer(database)
	var ports [2]string
	for i := range ports {
		var err error
		ports[i], err = freeport.Address()
		if err != nil {
			return err
		}
	}
	names := [2]string{"North", "South"}
	for i := range b.branches {
		made, err := host.CreateDatabase(ctx)
		if err != nil {
			return err
		}
		config := made.Config()
		br := &branch{
			bank: bank{
				Name:     names[i],
				Other:    names[1-i],
				Server:   database.ConnString(),
				Database: config.ConnConfig.Database,
				Listen:   ports[i],
				SendTo:   ports[1-i],
			},
			drop: made.Drop,
		}
		b.branches[i] = br
		br.db, err = pgxpool.NewWithConfig(ctx, config)
		if err != nil {
			return err
		}
		if err := br.bank.createTables(ctx, br.db); err != nil {
			return err
		}
		if err := br.start(); err != nil {
			return err
		}
	}
	return nil
}

func (b *banks) close() (err error) {
	for _, br := range b.branches {
		if br == nil {
			continue
		}
		if br.kill != nil {
			err = errors.Join(err, br.kill())
		}
		if br.db != nil {
			br.db.Close()
		}
		err = errors.Join(err, br.drop())
	}
	return err
}

// start starts the bank's process. The child exits when its standard input closes, so it cannot
// outlive the parent.
func (br *branch) start() error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	process := exec.Command(program, "demo")
	process.Env = append(os.Environ(), BankVariable+"=1")
	in, err := process.StdinPipe()
	if err != nil {
		return err
	}
	if err := process.Start(); err != nil {
		return err
	}
	br.kill = func() error {
		br.kill = nil
		err := process.Process.Kill()
		_ = process.Wait() // The error only reports the kill.
		return err
	}
	return json.NewEncoder(in).Encode(br.bank)
}

// trade sends random transfers and injects faults at random intervals. It stops when ctx is
// canceled, or when length has passed and atLeast transfers have committed.
func (b *banks) trade(ctx context.Context, length time.Duration, atLeast int64) error {
	tradeCtx, closeBanks := context.WithCancel(ctx)
	defer closeBanks()
	const customers = 8
	var busy sync.WaitGroup
	for i := range customers {
		busy.Go(func() {
			sender := b.branches[i%2]
			for tradeCtx.Err() == nil {
				t := transfer{To: 1 + rand.IntN(accounts), Amount: 1 + rand.IntN(10)}
				if err := sender.send(tradeCtx, sender.db, 1+rand.IntN(accounts), t); err == nil {
					b.transfers.Add(1)
				} else {
					time.Sleep(10 * time.Millisecond) // The connection was terminated.
				}
			}
		})
	}
	defer busy.Wait()
	defer closeBanks()
	for tradeCtx.Err() == nil && (time.Since(b.began) < length || b.transfers.Load() < atLeast) {
		select {
		case <-tradeCtx.Done():
		case <-time.After(200*time.Millisecond + rand.N(600*time.Millisecond)):
			if err := b.injectFault(tradeCtx); err != nil && tradeCtx.Err() == nil {
				return err
			}
		}
	}
	return nil
}

// injectFault picks a random bank. It either kills and restarts the bank's process, or terminates
// all connections to its database.
func (b *banks) injectFault(ctx context.Context) error {
	victim := b.branches[rand.IntN(2)]
	if rand.IntN(2) == 0 {
		if err := victim.kill(); err != nil {
			return err
		}
		b.killed++
		b.logf("the process of %s was killed, and starts again", victim.Name)
		return victim.start()
	}
	var n int64
	err := b.admin.QueryRow(ctx, "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE datname = $1", victim.Database).Scan(&n)
	b.terminated += n
	b.logf("%s lost its %d connections to the database", victim.Name, n)
	return err
}

func (b *banks) logf(format string, args ...any) {
	fmt.Fprintf(b.out, "%5.1f s  %7s transfers  %s\n", time.Since(b.began).Seconds(), words.Count(b.transfers.Load()), fmt.Sprintf(format, args...))
}

// verifyBalances waits until all transfers are delivered. It then checks that the total is
// unchanged and that neither bank recorded a fault.
func (b *banks) verifyBalances(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 4*drainTimeout)
	defer cancel()

	// Two passes in a row must find nothing pending, because an event can move to the other bank
	// between two queries. It is in the receiver's table before the sender marks it as published.
	for quiet := 0; quiet < 2; {
		var left int64
		for _, br := range b.branches {
			n, err := queryInt(ctx, br.db, `SELECT (SELECT count(*) FROM events.outbox WHERE published_at IS NULL) + (SELECT count(*) FROM events.outbox_owed)`)
			if err != nil {
				return fmt.Errorf("wait for the transfers that are under way: %w", err)
			}
			left += n
		}
		quiet++
		if left > 0 {
			quiet = 0
			time.Sleep(20 * time.Millisecond)
		}
	}
	var money [2]int64
	var faults int64
	for i, br := range b.branches {
		var err error
		money[i], err = queryInt(ctx, br.db, "SELECT sum(balance)::bigint FROM accounts")
		if err != nil {
			return err
		}
		n, err := queryInt(ctx, br.db, "SELECT count(*) FROM faults")
		faults += n
		if err != nil {
			return err
		}
	}
	sum := money[0] + money[1]
	fmt.Fprintf(b.out, "\n%s transfers. %d processes were killed, and %s connections cut.\nNorth has %s, and South has %s: together %s.\n",
		words.Count(b.transfers.Load()), b.killed, words.Count(b.terminated), words.Count(money[0]), words.Count(money[1]), words.Count(sum))
	if sum != 2*accounts*deposit || faults > 0 {
		return fmt.Errorf("there were %s at the start, and %d transfers were lost, repeated or out of order", words.Count(2*accounts*deposit), faults)
	}
	fmt.Fprintln(b.out, "That is what they had at the start. Every transfer arrived once, and in order.")
	return nil
}

// queryInt runs a query that returns one integer. It retries after an error, because the pool may
// still hold terminated connections.
func queryInt(ctx context.Context, db *pgxpool.Pool, query string) (n int64, err error) {
	for range 100 {
		err = db.QueryRow(ctx, query).Scan(&n)
		if err == nil {
			return n, nil
		}
	}
	return 0, err
}
