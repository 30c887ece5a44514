package fetch

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

func TestSequence(t *testing.T) {
	t.Parallel()
	run := scenarios(t)
	run("a publisher holds the sequence until its transaction ends", func(t *testing.T, f *fixture) {
		tx, err := f.db.Connect(t).Begin(t.Context())
		expect.NoError(t, err)
		var id int64
		var xid, holder string
		err = tx.QueryRow(t.Context(), `SELECT nextval('events.outbox_id_seq'), pg_current_xact_id()::text, virtualtransaction
			FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'virtualxid'`).Scan(&id, &xid, &holder)
		expect.NoError(t, err)

		sequence, err := f.Sequence(t.Context())
		expect.NoError(t, err)
		expect.Equal(t, "LastValue", sequence.LastValue, id)
		expect.Items(t, "Holders", sequence.Holders, holder)
		xids, err := f.Transactions(t.Context(), sequence.Holders)
		expect.NoError(t, err)
		expect.Equal(t, "transaction of the holder", xids[holder], xid)
		ended, err := f.Ended(t.Context(), []string{xid})
		expect.NoError(t, err)
		expect.Items(t, "ended transactions before the commit", ended)

		expect.NoError(t, tx.Commit(t.Context()))
		ended, err = f.Ended(t.Context(), []string{xid})
		expect.NoError(t, err)
		expect.Items(t, "ended transactions", ended, xid)
	})
	run("only holders count as waiting to notify", func(t *testing.T, f *fixture) {
		// Holding the real lock of NOTIFY would stall the other tests on the server.
		const locks = `VALUES (9::bigint, '', false), (0, 'waiter', true), (0, 'stranger', true), (0, 'waiter', false)`
		f.session.Queries = eventsdb.New(pgsession.QueryFunc(func(ctx context.Context, _ string, _ []any) (pgx.Rows, error) {
			return f.conn.Query(ctx, locks)
		}))
		sequence, err := f.Sequence(t.Context())
		expect.NoError(t, err)
		expect.Items(t, "Holders", sequence.Holders, "waiter")
		expect.Equal(t, "Notifying", sequence.Notifying, 1)
	})
}
