package publish_test

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/tempdb/temppg"
)

// These tests are about the function events.outbox_take_turns.

// waitForever makes a commit that waits hang the test, instead of going ahead after half a second.
const waitForever = "ALTER FUNCTION events.outbox_take_turns SET lock_timeout = 0"

var isolationLevels = []string{"READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"}

// holdTurn makes a transaction stand for one that waits for its fsync.
func holdTurn(account int) string {
	return fmt.Sprintf("SELECT pg_advisory_xact_lock(%d, uuid_hash(events.aggregate_id('account', %d)))", pgnames.TurnLock, account)
}

func publishForAll(first, last int) string {
	return fmt.Sprintf("SELECT count(events.publish('account', n, 'Changed', '2')) FROM generate_series(%d, %d) n", first, last)
}

func commitInBackground(t *testing.T, tx pgx.Tx) <-chan error {
	committed := make(chan error, 1)
	go func() { committed <- tx.Commit(t.Context()) }()
	return committed
}

func TestCommitWaitsForItsTurn(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, waitForever)
	for way, publish := range unlocked {
		for _, level := range isolationLevels {
			t.Run(way+"/"+level, func(t *testing.T) {
				db.Exec(t, "DELETE FROM events.outbox")
				slow := open(t, db, "SET TRANSACTION ISOLATION LEVEL "+level)
				expect.NoError(t, publish(t.Context(), slow, 1, 2))
				holder := open(t, db, publishSQL(1, 1), holdTurn(1))
				committed := commitInBackground(t, slow)
				awaitWaiter(t, db, "advisory")
				expect.NoError(t, holder.Commit(t.Context()))
				expect.NoError(t, <-committed)
				if level == "READ COMMITTED" {
					wantOrder(t, db, 1, 1, 2)
				}
			})
		}
	}
}

// A prepared transaction stands for a commit that takes long. Half of this server's lock table has
// 32 shares, each for 8 turns. So a transaction takes turns for up to 264 aggregates.
func TestTurnsOfBatches(t *testing.T) {
	t.Parallel()
	db := pgtest.DatabaseOn(t, pgtest.Cluster(t, func(o *temppg.Options) {
		o.Settings = map[string]string{"max_prepared_transactions": "2", "max_connections": "20", "max_locks_per_transaction": "16"}
	}))
	db.Exec(t, "SELECT events.outbox_set_notify('off')")
	conn := db.Connect(t)

	t.Run("a prepared transaction keeps its turn, which must not stop the others", func(t *testing.T) {
		execute(t, conn, "BEGIN; "+publishSQL(1, 3)+"; PREPARE TRANSACTION 'slow'")
		execute(t, conn, "SET LOCAL lock_timeout = 1; "+publishSQL(1, 4))
		execute(t, conn, "COMMIT PREPARED 'slow'")
		wantOrder(t, db, 1, 3, 4)
	})
	db.Exec(t, waitForever+"; DELETE FROM events.outbox; ALTER SEQUENCE events.outbox_id_seq RESTART")

	t.Run("an import takes new ids where it was overtaken", func(t *testing.T) {
		bulk := open(t, db, publishForAll(1, 5000))
		db.Exec(t, publishSQL(1, 1)+";"+publishSQL(5000, 1))
		expect.NoError(t, bulk.Commit(t.Context()))
		wantOrder(t, db, 1, 1, 2)
		wantOrder(t, db, 5000, 1, 2)
		expect.List(t, "the ids of an account that nobody else has changed", columnOf(t, db, "id", 7), []int{7})
	})

	for _, level := range isolationLevels {
		for size, wantTurns := range map[int]int{1: 1, 32: 32, 33: 33, 200: 200, 265: 0} {
			t.Run(fmt.Sprintf("%s/nobody else waits for a batch of %d", level, size), func(t *testing.T) {
				twice := publishForAll(1, size) + ";" + publishForAll(1, size)
				execute(t, conn, "BEGIN ISOLATION LEVEL "+level+"; "+twice+"; PREPARE TRANSACTION 'slow'")
				var turns int
				expect.NoError(t, conn.QueryRow(t.Context(), "SELECT count(*) FROM pg_locks WHERE classid = $1", pgnames.TurnLock).Scan(&turns))
				expect.Equal(t, "the turns that it holds", turns, wantTurns)
				db.Exec(t, publishSQL(1001, 1))
				db.Exec(t, publishForAll(1001, 1050))
				execute(t, conn, "ROLLBACK PREPARED 'slow'")
			})
		}
	}

	t.Run("batches do not fill the lock table together", func(t *testing.T) {
		execute(t, conn, "BEGIN; "+publishForAll(1, 200)+"; PREPARE TRANSACTION 'slow'")
		committed := commitInBackground(t, open(t, db, publishForAll(1001, 1200)))
		pgtest.Eventually(t, func() error {
			return conn.QueryRow(t.Context(), "SELECT FROM pg_locks WHERE classid = $1 AND NOT granted", pgnames.RoomLock).Scan()
		})
		db.Exec(t, publishSQL(1001, 1))
		execute(t, conn, "ROLLBACK PREPARED 'slow'")
		expect.NoError(t, <-committed)
	})
}
