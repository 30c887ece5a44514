package publish_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/sink/cloudevent"
)

const accounts = 3

// Writers publish for two accounts in any order, and update the first one before, after, at the
// commit, or never. None fails, the events agree with the updates, and no snapshot has an event
// without the earlier ones of its account.
func TestRandomTransactionsKeepTheOrder(t *testing.T) {
	t.Parallel()
	for name, timing := range map[string]string{"no deferrable constraint": "", "deferred constraints": "DEFERRABLE INITIALLY DEFERRED"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			db.Exec(t, waitForever) // for a busy machine
			db.Exec(t, fmt.Sprintf(`CREATE TABLE accounts (id int PRIMARY KEY, history int[] DEFAULT '{}');
				INSERT INTO accounts SELECT generate_series(0, %d);
				CREATE TABLE entries (account int REFERENCES accounts %s, n int);
				CREATE FUNCTION book() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
					UPDATE accounts SET history = history || NEW.n WHERE id = NEW.account;
					RETURN NULL;
				END $$;
				CREATE CONSTRAINT TRIGGER book AFTER INSERT ON entries %[2]s FOR EACH ROW EXECUTE FUNCTION book()`, accounts-1, timing))
			checkOrderWhile(t, db, startWriters(t, db))
		})
	}
}

// startWriters returns a channel that is closed when all writers have finished.
func startWriters(t *testing.T, db *pgtest.DB) <-chan struct{} {
	const writers = 6
	const transactions = 40
	pooled := db.PgBouncer(t).URL
	var running sync.WaitGroup
	for writer := range writers {
		conn := connectInMode(t, pooled, pgx.QueryExecModeExec)
		random := rand.New(rand.NewPCG(1, uint64(writer)))
		running.Go(func() {
			for n := writer*transactions + 1; n <= (writer+1)*transactions; n++ {
				var err error
				if random.IntN(8) == 0 {
					err = publishAlone(t.Context(), conn, random.IntN(accounts), -n)
				} else {
					err = pgx.BeginFunc(t.Context(), conn, func(tx pgx.Tx) error { return randomSteps(t.Context(), tx, random, n) })
				}
				if err != nil {
					t.Errorf("transaction %d: %v", n, err)
					return
				}
			}
		})
	}
	done := make(chan struct{})
	go func() {
		running.Wait()
		close(done)
	}()
	return done
}

// publishAlone fails unless the event has the id that the call has returned.
func publishAlone(ctx context.Context, conn *pgx.Conn, account, data int) error {
	id, err := outbox.PublishWithoutTransaction(ctx, conn, changed.Message(account, data))
	if err != nil {
		return err
	}
	return conn.QueryRow(ctx, "SELECT FROM events.outbox WHERE id = $1", id).Scan()
}

func randomSteps(ctx context.Context, tx pgx.Tx, random *rand.Rand, n int) error {
	account := random.Perm(accounts)
	updates := []string{
		fmt.Sprintf("UPDATE accounts SET history = history || %d WHERE id = %d", n, account[0]),
		fmt.Sprintf("INSERT INTO entries VALUES (%d, %d)", account[0], n),
	}
	statements := []string{
		updates[random.IntN(len(updates))],
		"SAVEPOINT s",
		"SAVEPOINT lost; " + publishSQL(account[2], -n) + "; ROLLBACK TO lost",
		publishSQL(account[1], -n),
	}
	statements = slices.DeleteFunc(statements, func(string) bool { return random.IntN(3) == 0 })
	if random.IntN(3) == 0 {
		statements = append(statements, "SET CONSTRAINTS ALL IMMEDIATE", "SET CONSTRAINTS ALL DEFERRED")
	}
	ways := []publishFunc{receive, inBatchOf(1 + random.IntN(1+random.IntN(200)))}
	for _, name := range slices.Sorted(maps.Keys(unlocked)) {
		ways = append(ways, unlocked[name])
	}
	publish := ways[random.IntN(len(ways))]
	if n%60 == 0 {
		publish = inBatchOf(1000)
	}
	for _, i := range random.Perm(len(statements) + 1) {
		var err error
		if i == len(statements) {
			err = publish(ctx, tx, account[0], n)
		} else {
			_, err = tx.Exec(ctx, statements[i])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// receive stores the event as the inbox does, in a batch of 50 aggregates.
func receive(ctx context.Context, tx pgx.Tx, account, data int) error {
	var events []*cloudevent.Event
	for i := range 50 {
		e, err := cloudevent.Parse(fmt.Appendf(nil, `{"specversion": "1.0", "source": "/bank", "id": "%d-%d", "type": "Changed",
			"aggregatetype": "account", "subject": "%s", "data": %[1]d}`, data, i, outbox.AggregateID("account", account+100*i)))
		if err != nil {
			return err
		}
		events = append(events, e)
	}
	_, err := inbox.Receive(ctx, tx, events...)
	return err
}

func checkOrderWhile(t *testing.T, db *pgtest.DB, done <-chan struct{}) {
	var seen [accounts][]int
	for over := false; !over; {
		select {
		case <-done:
			over = true
		default:
		}
		for account, before := range seen {
			now := columnOf(t, db, "payload -> 'data'", account)
			if !slices.Equal(now[:len(before)], before) {
				t.Errorf("account %d had the events %v, and then %v", account, before, now)
			}
			seen[account] = now
		}
	}
	for account, events := range seen {
		var updates []int
		expect.NoError(t, db.Pool.QueryRow(t.Context(), "SELECT history FROM accounts WHERE id = $1", account).Scan(&updates))
		events = slices.DeleteFunc(events, func(n int) bool { return !slices.Contains(updates, n) })
		expect.List(t, fmt.Sprint("the events of the updates of account ", account), events, updates)
	}
}
