package publish_test

import (
	"context"
	"database/sql"
	"fmt"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// These tests are about the ids and the public ids that a publisher may rely on.

func TestCallThatCommitsReturnsTheFinalID(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	// The trigger holds up event 1 after it has drawn its id. The other commit stops waiting at
	// once.
	db.Exec(t, `ALTER FUNCTION events.outbox_take_turns SET lock_timeout = 1;
		CREATE FUNCTION hold_up() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock(7); RETURN NEW; END';
		CREATE TRIGGER hold_up BEFORE INSERT ON events.outbox FOR EACH ROW WHEN (NEW.payload -> 'data' = '1') EXECUTE FUNCTION hold_up()`)
	calls := map[string]func(context.Context, outbox.Message) (int64, error){}
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		conn := connectInMode(t, db.URL, mode)
		calls[mode.String()] = func(ctx context.Context, m outbox.Message) (int64, error) {
			return outbox.PublishWithoutTransaction(ctx, conn, m)
		}
	}
	for _, driver := range []string{"pgx", "postgres"} {
		pool, err := sql.Open(driver, db.URL)
		expect.NoError(t, err)
		t.Cleanup(func() { expect.NoError(t, pool.Close()) })
		calls[driver] = func(ctx context.Context, m outbox.Message) (int64, error) {
			return outbox.PublishSQLWithoutTransaction(ctx, pool, m)
		}
	}
	for name, call := range calls {
		for _, locks := range []bool{false, true} {
			t.Run(fmt.Sprint(name, "/locks ", locks), func(t *testing.T) {
				blocker := open(t, db, "DELETE FROM events.outbox", "COMMIT; BEGIN; SELECT pg_advisory_xact_lock(7)")
				m := changed.Message(1, 1)
				m.LockAggregate = locks
				var id int64
				published := make(chan error, 1)
				go func() {
					var err error
					id, err = call(t.Context(), m)
					published <- err
				}()
				awaitWaiter(t, db, "advisory")
				var hasTurn bool
				expect.NoError(t, db.Pool.QueryRow(t.Context(),
					"SELECT NOT pg_try_advisory_xact_lock(x'7475726e'::int, uuid_hash($1))", m.AggregateID).Scan(&hasTurn))
				expect.Equal(t, "the call has its turn before its id", hasTurn, true)
				db.Exec(t, publishSQL(1, 2))
				expect.NoError(t, blocker.Commit(t.Context()))
				expect.NoError(t, <-published)
				expect.Equal(t, "the event's id", columnOf(t, db, "id", 1)[0], int(id))
			})
		}
	}
}

func TestCallThatCommitsNeedsNoAdvisoryLocks(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	role, restricted := db.AsRole(t)
	db.Exec(t, "GRANT USAGE ON SCHEMA events TO "+role+"; GRANT USAGE ON events.outbox_id_seq TO "+role+
		"; GRANT INSERT, SELECT (id) ON events.outbox TO "+role+
		"; REVOKE ALL ON FUNCTION pg_advisory_xact_lock(int, int), pg_try_advisory_xact_lock(int, int) FROM PUBLIC")
	id, err := outbox.PublishWithoutTransaction(t.Context(), restricted.Pool, changed.Message(1, 1))
	expect.NoError(t, err)
	expect.List(t, "the ids", columnOf(t, db, "id", 1), []int{int(id)})
}

// The caller has begun a transaction on the connection, so the call does not commit by itself.
func TestCallWithinATransactionKeepsTheOrder(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, "ALTER FUNCTION events.outbox_take_turns SET lock_timeout = 1")
	slow := open(t, db)
	_, err := outbox.PublishWithoutTransaction(t.Context(), slow.Conn(), changed.Message(1, 2))
	expect.NoError(t, err)
	db.Exec(t, publishSQL(1, 1))
	expect.NoError(t, slow.Commit(t.Context()))
	wantOrder(t, db, 1, 1, 2)
}

// insertAndLookUp inserts an event of account 1, and returns its public id.
func insertAndLookUp(t *testing.T, tx pgx.Tx, payload string) uuid.UUID {
	t.Helper()
	var id int64
	expect.NoError(t, tx.QueryRow(t.Context(), `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		VALUES ('account', events.aggregate_id('account', 1), 'Changed', $1) RETURNING id`, payload).Scan(&id))
	return lookUp(t, tx, id)
}

func lookUp(t *testing.T, db outbox.Querier, id int64) uuid.UUID {
	t.Helper()
	public, err := outbox.LookupPublicID(t.Context(), db, id)
	expect.NoError(t, err)
	return public
}

func TestOvertakenEventKeepsItsPublicID(t *testing.T) {
	t.Parallel()
	payloads := []string{
		`{"version": 1, "data": 2}`,
		`{"version": 1, "data": null, "metadata": null}`,
		`{"version": 7, "data": {"price": 1.50}, "metadata": {"publisher": "shop", "own": [1]}}`,
		`{"version": 1, "data": 2, "metadata": {"renumbered": {"from": -7, "to": -5}}}`,
	}
	for name, change := range map[string]string{
		"the usual table": "",
		"no statistics":   "DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET track_counts = off', current_database()); END $$",
		"the id as the last column": `ALTER TABLE events.outbox DROP id CASCADE;
			ALTER TABLE events.outbox ADD id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY`,
	} {
		db := pgtest.Database(t)
		db.Exec(t, change)
		for _, payload := range payloads {
			t.Run(name+"/"+payload, func(t *testing.T) {
				slow := open(t, db)
				public := insertAndLookUp(t, slow, payload)
				db.Exec(t, publishSQL(1, 1))
				expect.NoError(t, slow.Commit(t.Context()))

				var id, copyID int64
				var isIntact bool
				expect.NoError(t, db.Pool.QueryRow(t.Context(), `
					SELECT id, payload #- '{metadata,renumbered}' @> jsonb_strip_nulls($1::jsonb #- '{metadata,renumbered}')
					FROM events.outbox ORDER BY id DESC LIMIT 1`, payload).Scan(&id, &isIntact))
				expect.Equal(t, "the public id after the commit", lookUp(t, db.Pool, id), public)
				expect.Equal(t, "the payload is intact", isIntact, true)

				expect.NoError(t, db.Pool.QueryRow(t.Context(), `
					INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at)
					SELECT aggregate_type, aggregate_id, event_type, payload, occurred_at FROM events.outbox WHERE id = $1
					RETURNING id`, id).Scan(&copyID))
				expect.Equal(t, "a copy has the same public id", lookUp(t, db.Pool, copyID) == public, false)
			})
		}
	}
}

// Workers of any release then derive the same public id.
func TestOvertakenEventThatNobodyLookedUpKeepsItsPayload(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	slow := open(t, db, publishSQL(1, 2))
	db.Exec(t, publishSQL(1, 1))
	expect.NoError(t, slow.Commit(t.Context()))
	wantOrder(t, db, 1, 1, 2)
	expect.List(t, "which events have a note", columnOf(t, db, "payload -> 'metadata' ? 'renumbered'", 1), []int{0, 0})
}

// Such a payload is the user's data, and has no place for the first id.
func TestOvertakenEventWithoutAnEnvelope(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for _, payload := range []string{`{}`, `[1]`, `{"data": 1, "version": "1"}`, `{"data": 1, "version": 1, "metadata": "mine"}`} {
		t.Run(payload, func(t *testing.T) {
			lookedUp := open(t, db)
			insertAndLookUp(t, lookedUp, payload)
			plain := open(t, db, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
				VALUES ('account', events.aggregate_id('account', 1), 'Changed', '`+payload+"')")
			db.Exec(t, publishSQL(1, 1))
			wantSQLState(t, lookedUp.Commit(t.Context()), "40001")
			expect.NoError(t, plain.Commit(t.Context()))

			var last string
			expect.NoError(t, db.Pool.QueryRow(t.Context(), "SELECT payload::text FROM events.outbox ORDER BY id DESC LIMIT 1").Scan(&last))
			expect.Equal(t, "the last event's payload", last, payload)
		})
	}
}
