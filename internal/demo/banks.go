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

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/measure"
	"github.com/outbox/outbox/internal/tempdb/freeport"
	"github.com/outbox/outbox/migrations"
)

// RunBanks has two services send each other money as events, each with a database of its own. All
// the while it kills their processes and connections at random. In the end it counts the money. It
// goes on for a while, and until there were so many transfers.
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
	return run.count(context.WithoutCancel(ctx)) // also after Ctrl-C
}

// banks are the two banks, and what happens to them.
type banks struct {
	out   io.Writer
	admin *pgxpool.Pool
	began time.Time
	of    [2]*branch

	transfers      atomic.Int64
	killed, cutOff int64
}

// branch is a bank as its customers see it, and its process.
type branch struct {
	bank
	db   *pgxpool.Pool
	drop func() error
	kill func() error // nil: it does not run
}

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
	for i := range b.of {
		made, err := host.CreateDatabase(ctx)
		if err != nil {
			return err
		}
		config := made.Config()
		of := &branch{
			bank: bank{
				Name: names[i], Other: names[1-i], Server: database.ConnString(), Database: config.ConnConfig.Database, Listen: ports[i], SendTo: ports[1-i],
			},
			drop: made.Drop,
		}
		b.of[i] = of
		if err := migrations.Up(ctx, config.ConnConfig, nil); err != nil {
			return err
		}
		of.db, err = pgxpool.NewWithConfig(ctx, config)
		if err != nil {
			return err
		}
		if err := of.bank.open(ctx, of.db); err != nil {
			return err
		}
		if err := of.start(); err != nil {
			return err
		}
	}
	return nil
}

func (b *banks) close() (err error) {
	for _, of := range b.of {
		if of == nil {
			continue
		}
		if of.kill != nil {
			err = errors.Join(err, of.kill())
		}
		if of.db != nil {
			of.db.Close()
		}
		err = errors.Join(err, of.drop())
	}
	return err
}

// start starts the process of a bank. It ends with this one, because its standard input does.
func (o *branch) start() error {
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
	o.kill = func() error {
		o.kill = nil
		err := process.Process.Kill()
		_ = process.Wait() // says that it was killed
		return err
	}
	return json.NewEncoder(in).Encode(o.bank)
}

// trade lets customers send money, and kills what it can.
func (b *banks) trade(ctx context.Context, length time.Duration, atLeast int64) error {
	open, closeBanks := context.WithCancel(ctx)
	defer closeBanks()
	const customers = 8
	var busy sync.WaitGroup
	for i := range customers {
		busy.Go(func() {
			of := b.of[i%2]
			for open.Err() == nil {
				t := transfer{To: 1 + rand.IntN(accounts), Amount: 1 + rand.IntN(10)}
				if of.send(open, of.db, 1+rand.IntN(accounts), t) == nil {
					b.transfers.Add(1)
				} else {
					time.Sleep(10 * time.Millisecond) // its connection was cut
				}
			}
		})
	}
	defer busy.Wait()
	defer closeBanks()
	for open.Err() == nil && (time.Since(b.began) < length || b.transfers.Load() < atLeast) {
		select {
		case <-open.Done():
		case <-time.After(200*time.Millisecond + rand.N(600*time.Millisecond)):
			if err := b.disturb(open); err != nil && open.Err() == nil {
				return err
			}
		}
	}
	return nil
}

// disturb kills the process of a bank, or all connections to its database.
func (b *banks) disturb(ctx context.Context) error {
	of := b.of[rand.IntN(2)]
	if rand.IntN(2) == 0 {
		if err := of.kill(); err != nil {
			return err
		}
		b.killed++
		b.say("the process of %s was killed, and starts again", of.Name)
		return of.start()
	}
	var n int64
	err := b.admin.QueryRow(ctx, "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE datname = $1", of.Database).Scan(&n)
	b.cutOff += n
	b.say("%s lost its %d connections to the database", of.Name, n)
	return err
}

func (b *banks) say(format string, args ...any) {
	fmt.Fprintf(b.out, "%5.1f s  %7s transfers  %s\n", time.Since(b.began).Seconds(), words.Count(b.transfers.Load()), fmt.Sprintf(format, args...))
}

// count waits until no money is on its way, and counts it.
func (b *banks) count(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 4*patience)
	defer cancel()
	for quiet := 0; quiet < 2; { // what one bank has sent is in the other's table before it counts as published
		var left int64
		for _, of := range b.of {
			n, err := value(ctx, of.db, `SELECT (SELECT count(*) FROM events.outbox WHERE published_at IS NULL) + (SELECT count(*) FROM events.outbox_owed)`)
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
	for i, of := range b.of {
		var err error
		money[i], err = value(ctx, of.db, "SELECT sum(balance)::bigint FROM accounts")
		if err != nil {
			return err
		}
		n, err := value(ctx, of.db, "SELECT count(*) FROM faults")
		faults += n
		if err != nil {
			return err
		}
	}
	sum := money[0] + money[1]
	fmt.Fprintf(b.out, "\n%s transfers. %d processes were killed, and %s connections cut.\nNorth has %s, and South has %s: together %s.\n",
		words.Count(b.transfers.Load()), b.killed, words.Count(b.cutOff), words.Count(money[0]), words.Count(money[1]), words.Count(sum))
	if sum != 2*accounts*deposit || faults > 0 {
		return fmt.Errorf("there were %s at the start, and %d transfers were lost, repeated or out of order", words.Count(2*accounts*deposit), faults)
	}
	fmt.Fprintln(b.out, "That is what they had at the start. Every transfer arrived once, and in order.")
	return nil
}

// value asks again if its connection was one of those that were cut.
func value(ctx context.Context, db *pgxpool.Pool, query string) (n int64, err error) {
	for range 100 {
		err = db.QueryRow(ctx, query).Scan(&n)
		if err == nil {
			return n, nil
		}
	}
	return 0, err
}
