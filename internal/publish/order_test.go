package publish_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/tempdb/temppg"
)

// These tests are about db/schema/04_publishing_order.sql.

var changed = outbox.Define[int]("Changed", "account")

// A publishFunc publishes data for an account, and takes no lock.
type publishFunc func(ctx context.Context, tx pgx.Tx, account, data int) error

var unlocked = map[string]publishFunc{
	"Publish": func(ctx context.Context, tx pgx.Tx, account, data int) error {
		_, err := outbox.Publish(ctx, tx, changed.Message(account, data))
		return err
	},
	"PublishBatch": func(ctx context.Context, tx pgx.Tx, account, data int) error {
		messages := []outbox.Message{changed.Message(account, data)}
		for other := range 40 { // more aggregates than a transaction locks one by one
			messages = append(messages, changed.Message(1000*data+other+100, 0))
		}
		_, err := outbox.PublishBatch(ctx, tx, messages)
		return err
	},
	"Queue": func(ctx context.Context, tx pgx.Tx, account, data int) error {
		var batch pgx.Batch
		return errors.Join(outbox.Queue(ctx, &batch, changed.Message(account, data)), tx.SendBatch(ctx, &batch).Close())
	},
	"events.publish": func(ctx context.Context, tx pgx.Tx, account, data int) error {
		_, err := tx.Exec(ctx, publishSQL(account, data))
		return err
	},
	"INSERT": func(ctx context.Context, tx pgx.Tx, account, data int) error {
		_, err := tx.Exec(ctx, fmt.Sprintf(`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at)
			VALUES ('account', '%s', 'Changed', '{"version": 1, "data": %d}', '2020-01-01')`, outbox.AggregateID("account", account), data))
		return err
	},
	"COPY": func(ctx context.Context, tx pgx.Tx, account, data int) error {
		const line = "account\t%s\tChanged\t{\"version\": 1, \"data\": %d}\n"
		lines := fmt.Sprintf(line+line, outbox.AggregateID("account", account), data, outbox.AggregateID("account", 99), 0)
		_, err := tx.Conn().PgConn().CopyFrom(ctx, strings.NewReader(lines),
			"COPY events.outbox (aggregate_type, aggregate_id, event_type, payload) FROM STDIN")
		return err
	},
}

func publishSQL(account, data int) string {
	return fmt.Sprintf("SELECT events.publish('account', %d, 'Changed', '%d')", account, data)
}

// open begins a transaction that runs statements, on a session of its own.
func open(t *testing.T, db *pgtest.DB, statements ...string) pgx.Tx {
	t.Helper()
	tx, err := db.Connect(t).Begin(t.Context())
	expect.NoError(t, err)
	for _, statement := range statements {
		execute(t, tx, statement)
	}
	return tx
}

// columnOf returns a column of an account's events, in the order of their ids.
func columnOf(t *testing.T, db *pgtest.DB, column string, account int) []int {
	t.Helper()
	rows, _ := db.Pool.Query(t.Context(), "SELECT ("+column+")::int FROM events.outbox WHERE aggregate_id = $1 ORDER BY id",
		outbox.AggregateID("account", account))
	values, err := pgx.CollectRows(rows, pgx.RowTo[int])
	expect.NoError(t, err)
	return values
}

func wantOrder(t *testing.T, db *pgtest.DB, account int, want ...int) {
	t.Helper()
	expect.List(t, fmt.Sprint("the events of account ", account), columnOf(t, db, "payload -> 'data'", account), want)
}

// awaitWaiter returns once a session waits for a lock of the given type.
func awaitWaiter(t *testing.T, db *pgtest.DB, lockType string) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		return db.Pool.QueryRow(t.Context(), `SELECT FROM pg_stat_activity
			WHERE datname = current_database() AND wait_event_type = 'Lock' AND wait_event = $1`, lockType).Scan()
	})
}

func TestOvertakenEventsFollowTheCommits(t *testing.T) {
	t.Parallel()
	const immediate = "SET CONSTRAINTS ALL IMMEDIATE"
	// The slow transaction runs the first statement, publishes, and runs the second.
	situations := map[string][2]string{
		"plain":                    {"", ""},
		"immediate before":         {immediate, ""},
		"immediate after":          {"", immediate},
		"immediate again":          {immediate, "SET CONSTRAINTS ALL DEFERRED; " + immediate + "; " + immediate},
		"immediate in a savepoint": {"", "SAVEPOINT s; " + immediate + "; ROLLBACK TO s"},
		"released savepoints":      {"SAVEPOINT a; SAVEPOINT b", "RELEASE a"},
		"after a lost savepoint":   {"SAVEPOINT s; " + publishSQL(1, 9) + "; ROLLBACK TO s", ""},
		"before a lost savepoint":  {"", "SAVEPOINT s; " + publishSQL(1, 9) + "; ROLLBACK TO s"},
		"after another aggregate":  {publishSQL(2, 9), ""},
		"reset settings":           {"", "RESET ALL; DISCARD SEQUENCES"},
		"a short lock timeout":     {"SET lock_timeout = 1", ""},
		"no search path":           {"SET search_path = ''", ""},
		"read uncommitted":         {"SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED", ""},
	}
	db := pgtest.Database(t)
	role, restricted := db.AsRole(t)
	db.Exec(t, "GRANT USAGE ON SCHEMA events TO "+role+"; GRANT USAGE ON events.outbox_id_seq TO "+role+
		"; GRANT INSERT (aggregate_type, aggregate_id, event_type, payload, occurred_at), SELECT (id) ON events.outbox TO "+role+
		"; REVOKE ALL ON ALL FUNCTIONS IN SCHEMA events FROM PUBLIC"+
		"; GRANT EXECUTE ON FUNCTION events.publish(TEXT, TEXT, TEXT, JSONB, INT, TEXT, TEXT, TEXT), "+
		"events.publish(TEXT, ANYELEMENT, TEXT, JSONB, INT, TEXT, TEXT, TEXT) TO "+role)
	conn := restricted.Connect(t)
	for situation, statements := range situations {
		for way, publish := range unlocked {
			t.Run(situation+"/"+way, func(t *testing.T) {
				db.Exec(t, "DELETE FROM events.outbox")
				expect.NoError(t, pgx.BeginFunc(t.Context(), conn, func(slow pgx.Tx) error {
					execute(t, slow, statements[0])
					expect.NoError(t, publish(t.Context(), slow, 1, 2))
					execute(t, slow, statements[1])
					db.Exec(t, publishSQL(1, 1))
					return publish(t.Context(), slow, 1, 3)
				}))
				wantOrder(t, db, 1, 1, 2, 3)
				execute(t, conn, "RESET ALL")
			})
		}
	}
	var left int
	expect.NoError(t, db.Pool.QueryRow(t.Context(), "SELECT count(*) FROM events.outbox_committing").Scan(&left))
	expect.Equal(t, "rows of outbox_committing", left, 0)
}

// The sequence of an adopted table can have any name, and a former table may have the usual one.
func TestOrderWithAnotherSequence(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	conn := db.Connect(t)
	execute(t, conn, publishSQL(1, 1)) // The session's plans name the first sequence.
	db.Exec(t, `ALTER SEQUENCE events.outbox_id_seq OWNED BY NONE;
		ALTER TABLE events.outbox ALTER id DROP DEFAULT, ALTER id ADD GENERATED ALWAYS AS IDENTITY (START 100 INCREMENT 10)`)
	execute(t, conn, "BEGIN; "+publishSQL(1, 3))
	db.Exec(t, publishSQL(1, 2))
	execute(t, conn, "COMMIT")
	wantOrder(t, db, 1, 1, 2, 3)
}

func TestEventsThatKeepTheirIDs(t *testing.T) {
	t.Parallel()
	const restore = `INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload)
		VALUES (1, 'account', events.aggregate_id('account', 1), 'Changed', '{"version": 1, "data": 1}')`
	// The transaction gives event 1 to account 1. Meanwhile, another one commits.
	cases := map[string]struct{ before, own, meanwhile string }{
		"another aggregate": {"", publishSQL(1, 1), publishSQL(2, 2)},
		"another aggregate type": {
			"", publishSQL(1, 1),
			"SELECT events.publish('user', events.aggregate_id('account', 1), 'Changed', '2')",
		},
		"its own savepoints": {"", publishSQL(1, 1) + "; SAVEPOINT s; " + publishSQL(1, 2) + "; RELEASE s", publishSQL(2, 2)},
		"a rollback":         {"", publishSQL(1, 1), "BEGIN; " + publishSQL(1, 2) + "; ROLLBACK"},
		"a scheduled event": {
			"SELECT events.schedule(NULL, now(), 'account', 1, 'Changed', '2')", publishSQL(1, 1),
			"SELECT events.outbox_move_due()",
		},
		"an id above the sequence": {strings.Replace(restore, "VALUES (1,", "VALUES (50,", 1), publishSQL(1, 1), publishSQL(2, 2)},
		"a restored event":         {"SELECT nextval('events.outbox_id_seq')", restore, publishSQL(1, 2)},
		"a restored event between new ones": {
			"SELECT nextval('events.outbox_id_seq')",
			publishSQL(1, 3) + "; " + restore + "; " + publishSQL(1, 4), publishSQL(1, 2),
		},
	}
	db := pgtest.Database(t)
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			db.Exec(t, "DELETE FROM events.outbox; ALTER SEQUENCE events.outbox_id_seq RESTART; "+c.before)
			tx := open(t, db, c.own)
			db.Exec(t, c.meanwhile)
			expect.NoError(t, tx.Commit(t.Context()))
			expect.Equal(t, "the first id", columnOf(t, db, "id", 1)[0], 1)
		})
	}
}

func TestTransactionThatUsedItsIDFailsIfOvertaken(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, `CREATE TABLE refs (plain bigint REFERENCES events.outbox, nulled bigint REFERENCES events.outbox ON UPDATE SET NULL,
		deferred bigint REFERENCES events.outbox DEFERRABLE INITIALLY DEFERRED)`)
	refer := func(column string) func(pgx.Tx, int64) error {
		return func(tx pgx.Tx, id int64) error {
			_, err := tx.Exec(t.Context(), "INSERT INTO refs ("+column+") VALUES ($1)", id)
			return err
		}
	}
	uses := map[string]func(pgx.Tx, int64) error{
		"LookupPublicID": func(tx pgx.Tx, id int64) error {
			_, err := outbox.LookupPublicID(t.Context(), tx, id)
			return err
		},
		"foreign key":          refer("plain"),
		"SET NULL":             refer("nulled"),
		"deferred foreign key": refer("deferred"),
	}
	conn := db.Connect(t)
	for name, use := range uses {
		t.Run(name, func(t *testing.T) {
			// The transaction publishes for accounts 1 and 2, and uses the id of the first event.
			try := func(overtaken int) error {
				return pgx.BeginFunc(t.Context(), conn, func(tx pgx.Tx) error {
					ids, err := outbox.PublishBatch(t.Context(), tx, []outbox.Message{changed.Message(1, 0), changed.Message(2, 0)})
					expect.NoError(t, err)
					db.Exec(t, publishSQL(overtaken, 0))
					return use(tx, ids[0])
				})
			}
			err := try(1)
			wantSQLState(t, err, "40001")
			expect.Error(t, err, "lock the aggregate before you publish")
			expect.NoError(t, try(2))
		})
	}
}

// The slow transaction's deferred foreign key waits at its commit, as in Django.
func TestOrderIsCheckedAfterDeferredConstraints(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, `CREATE TABLE accounts (id int PRIMARY KEY); INSERT INTO accounts VALUES (1);
		CREATE TABLE entries (account int REFERENCES accounts DEFERRABLE INITIALLY DEFERRED)`)
	slow := open(t, db, publishSQL(1, 2), "INSERT INTO entries VALUES (1)")
	locker := open(t, db, "SELECT FROM accounts FOR UPDATE")
	committed := make(chan error, 1)
	go func() { committed <- slow.Commit(t.Context()) }()
	awaitWaiter(t, db, "transactionid")
	execute(t, locker, publishSQL(1, 1))
	expect.NoError(t, locker.Commit(t.Context()))
	expect.NoError(t, <-committed)
	wantOrder(t, db, 1, 1, 2)
}

func TestEventOfADeferredTriggerKeepsTheOrder(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, `CREATE TABLE rounds (n int);
		CREATE FUNCTION next_round() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			PERFORM events.publish('account', 1, 'Changed', to_jsonb(NEW.n));
			INSERT INTO rounds SELECT NEW.n + 1 WHERE NEW.n < 6;
			RETURN NULL;
		END $$;
		CREATE CONSTRAINT TRIGGER next_round AFTER INSERT ON rounds INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION next_round()`)
	slow := open(t, db, publishSQL(1, 2), "INSERT INTO rounds VALUES (3)")
	db.Exec(t, publishSQL(1, 1))
	expect.NoError(t, slow.Commit(t.Context()))
	wantOrder(t, db, 1, 1, 2, 3, 4, 5, 6)
}

func TestTransactionsThatPublishStillCommit(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for _, statement := range []string{
		"TRUNCATE events.outbox CASCADE",
		"DELETE FROM events.outbox",
		"ALTER TABLE events.outbox ADD note text",
		"CREATE INDEX ON events.outbox (note)",
		"SET TRANSACTION READ ONLY",
	} {
		t.Run(statement, func(t *testing.T) {
			tx := open(t, db, publishSQL(1, 1))
			db.Exec(t, "SELECT nextval('events.outbox_id_seq')")
			execute(t, tx, statement)
			expect.NoError(t, tx.Commit(t.Context()))
		})
	}
	for _, level := range []string{"REPEATABLE READ", "SERIALIZABLE"} {
		t.Run(level, func(t *testing.T) {
			begin := "SET TRANSACTION ISOLATION LEVEL " + level
			a := open(t, db, begin, publishSQL(1, 1), publishSQL(2, 1))
			b := open(t, db, begin, publishSQL(2, 2), publishSQL(1, 2))
			execute(t, a, publishSQL(1, 3))
			expect.NoError(t, b.Commit(t.Context()))
			expect.NoError(t, a.Commit(t.Context()))
		})
	}
}

// The lock table of this server has about 400 slots.
func TestOrderOfAnImportAndOfPreparedTransactions(t *testing.T) {
	t.Parallel()
	db := pgtest.DatabaseOn(t, pgtest.Cluster(t, func(o *temppg.Options) {
		o.Settings = map[string]string{"max_prepared_transactions": "2", "max_connections": "20", "max_locks_per_transaction": "16"}
	}))
	bulk := open(t, db, "SELECT count(events.publish('account', n, 'Changed', '2')) FROM generate_series(1, 5000) n")
	db.Exec(t, publishSQL(1, 1)+";"+publishSQL(5000, 1))
	expect.NoError(t, bulk.Commit(t.Context()))
	wantOrder(t, db, 1, 1, 2)
	wantOrder(t, db, 5000, 1, 2)
	expect.List(t, "the ids of an account that nobody else has changed", columnOf(t, db, "id", 7), []int{7})

	// A prepared transaction keeps its turn, which must not stop the others.
	db.Exec(t, "SELECT events.outbox_set_notify('off')")
	conn := db.Connect(t)
	execute(t, conn, "BEGIN; "+publishSQL(1, 3)+"; PREPARE TRANSACTION 'slow'")
	execute(t, conn, "SET lock_timeout = 1; "+publishSQL(1, 4))
	execute(t, conn, "COMMIT PREPARED 'slow'")
	wantOrder(t, db, 1, 1, 2, 3, 4)
}

// The holder of the turn stands for a transaction that waits for its fsync.
func TestCommitWaitsForItsTurn(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, "ALTER FUNCTION events.outbox_take_turn SET lock_timeout = 0")
	for way, publish := range unlocked {
		t.Run(way, func(t *testing.T) {
			db.Exec(t, "DELETE FROM events.outbox")
			slow := open(t, db)
			expect.NoError(t, publish(t.Context(), slow, 1, 2))
			holder := open(t, db, publishSQL(1, 1), fmt.Sprintf(
				"SELECT pg_advisory_xact_lock_shared(%d, 0), pg_advisory_xact_lock(%d, uuid_hash(events.aggregate_id('account', 1)))",
				pgnames.CommitsLock, pgnames.TurnLock))
			committed := make(chan error, 1)
			go func() { committed <- slow.Commit(t.Context()) }()
			awaitWaiter(t, db, "advisory")
			expect.NoError(t, holder.Commit(t.Context()))
			expect.NoError(t, <-committed)
			wantOrder(t, db, 1, 1, 2)
		})
	}
}

// Writers publish for two accounts in any order, and update the first one before, after, or never.
// None fails, the events agree with the updates, and no snapshot has an event without the earlier
// ones of its account.
func TestRandomTransactionsKeepTheOrder(t *testing.T) {
	t.Parallel()
	const accounts = 3
	const writers = 6
	const transactions = 40
	db := pgtest.Database(t)
	db.Exec(t, "ALTER FUNCTION events.outbox_take_turn SET lock_timeout = 0") // for a busy machine
	db.Exec(t, fmt.Sprintf("CREATE TABLE accounts AS SELECT id, '{}'::int[] AS history FROM generate_series(0, %d) id", accounts-1))
	pooled := db.PgBouncer(t).URL
	var ways []publishFunc
	for _, name := range []string{"Publish", "PublishBatch", "Queue", "events.publish", "INSERT", "COPY"} {
		ways = append(ways, unlocked[name])
	}

	var running sync.WaitGroup
	for writer := range writers {
		conn := connectInMode(t, pooled, pgx.QueryExecModeExec)
		random := rand.New(rand.NewPCG(1, uint64(writer)))
		running.Go(func() {
			for n := writer*transactions + 1; n <= (writer+1)*transactions; n++ {
				err := pgx.BeginFunc(t.Context(), conn, func(tx pgx.Tx) error {
					account := random.Perm(accounts)
					run := func(statement string) func() error {
						return func() error {
							_, err := tx.Exec(t.Context(), statement)
							return err
						}
					}
					steps := []func() error{
						run(fmt.Sprintf("UPDATE accounts SET history = history || %d WHERE id = %d", n, account[0])),
						run("SET CONSTRAINTS ALL IMMEDIATE"),
						run("SAVEPOINT s"),
						run(publishSQL(account[1], -n)),
					}
					steps = slices.DeleteFunc(steps, func(func() error) bool { return random.IntN(3) == 0 })
					steps = append(steps, func() error { return ways[random.IntN(len(ways))](t.Context(), tx, account[0], n) })
					for _, i := range random.Perm(len(steps)) {
						if err := steps[i](); err != nil {
							return err
						}
					}
					return nil
				})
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
