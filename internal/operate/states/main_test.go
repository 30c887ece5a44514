package states

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// insert writes o in a transaction that is rolled back when the test ends. So the rows of a table
// can use one database in turn.
func (o outbox) insert(t *testing.T, pool *pgxpool.Pool) pgx.Tx {
	t.Helper()
	subscribers, events := o.parse()
	var batch pgx.Batch
	for _, e := range events {
		batch.Queue(`INSERT INTO events.outbox
			SELECT generate_series($1::bigint, $2), $3, $4, $5, '{}', $6, $7, $8, $9, $10`,
			e.ID, e.lastID, e.AggregateType, e.AggregateID, e.EventType,
			e.OccurredAt, e.PublishedAt, e.RetryCount, e.LastError, e.NextRetryAt)
	}
	for _, s := range subscribers {
		batch.Queue(`INSERT INTO events.outbox_subscriber
				(name, group_name, patterns, since, missing_since, types, unread, anchor_id, anchor_at)
			SELECT $1, $2, ARRAY[$3], $4, CASE WHEN $5 THEN now() END, ARRAY[replace($3, '%', '*')],
				$6::text::int8multirange, max(id), max(occurred_at)
			FROM events.outbox`, s.Name, s.GroupName, s.pattern, s.Since, s.Missing, s.unread)
		if s.Served {
			batch.Queue("SELECT pg_advisory_xact_lock_shared($1, hashtext($2))", pgnames.SubscriberLock, s.Name)
		}
	}
	for _, e := range events {
		for name, progress := range e.progress {
			batch.Queue(`INSERT INTO events.outbox_mark AS m
				SELECT name, id >> 10, bit_or(set_bit(0::bit(1024), (id & 1023)::int, 1))
				FROM events.outbox_subscriber, generate_series($1::bigint, $2) id WHERE name = $3 GROUP BY 1, 2
				ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits | EXCLUDED.bits`, e.ID, e.lastID, name)
			if row, owed := retryColumns[progress]; owed {
				batch.Queue("INSERT INTO events.outbox_owed SELECT generate_series($1::bigint, $2), $3, $4, $5, $6, $7, $8, $9",
					e.ID, e.lastID, name, e.AggregateType, e.AggregateID,
					progress == "replayed", row.RetryCount, row.LastError, row.NextRetryAt)
			}
		}
	}

	tx, err := pool.Begin(t.Context())
	noError(t, "begin", err)
	t.Cleanup(func() { noError(t, "roll back", tx.Rollback(context.Background())) })
	noError(t, "insert the example", tx.SendBatch(t.Context(), &batch).Close())
	return tx
}

// load inserts o, and reads its roster.
func (o outbox) load(t *testing.T, pool *pgxpool.Pool) *Roster {
	t.Helper()
	return readRoster(t, o.insert(t, pool))
}

func readRoster(t *testing.T, tx pgx.Tx) *Roster {
	t.Helper()
	r, err := ReadRoster(t.Context(), transaction.Queries(tx))
	noError(t, "read the roster", err)
	return r
}

func noError(t *testing.T, step string, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%s: error = %v, want none", step, err)
	}
}
