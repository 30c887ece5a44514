package peers

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

// benchDB has the system under measurement and its database.
type benchDB struct {
	system
	*database
}

// newBenchDB opens a candidate in a fresh database. Both are cleaned up when the test ends.
func newBenchDB(tb testing.TB, c candidate) *benchDB {
	tb.Helper()
	db := newDatabase(tb)
	if c.scene.work == transactional {
		execAt(tb, db.url, createLedger)
	}
	return db.open(tb, c, c.setupAt(db.url))
}

// open opens a candidate until the test ends.
func (d *database) open(tb testing.TB, c candidate, at setup) *benchDB {
	tb.Helper()
	s, err := c.open(tb.Context(), at)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(s.close)
	return &benchDB{s, d}
}

// consume runs the consumer until stop is called or the test ends.
func (d *benchDB) consume(tb testing.TB, handle handler) (stop func()) {
	tb.Helper()
	stopSystem, err := d.start(context.WithoutCancel(tb.Context()), handle)
	if err != nil {
		tb.Fatal(err)
	}
	stopped := false
	stop = func() {
		if stopped {
			return
		}
		stopped = true
		if err := stopSystem(); err != nil {
			tb.Errorf("stop: %v", err)
		}
	}
	tb.Cleanup(stop)
	return stop
}

// commit publishes one event in a transaction of its own.
func (d *benchDB) commit(ctx context.Context, conn *pgx.Conn, n int) (err error) {
	tx, err := conn.Begin(ctx)
	if err != nil {
		return fmt.Errorf("begin: %w", err)
	}
	if err := d.publish(ctx, tx, n); err != nil {
		return errors.Join(fmt.Errorf("publish: %w", err), tx.Rollback(ctx))
	}
	return tx.Commit(ctx)
}

// commitBatched sends the event together with the COMMIT. BEGIN keeps its round trip, which stands
// for the service's own statement.
func (d *benchDB) commitBatched(ctx context.Context, conn *pgx.Conn, n int) error {
	_, err := conn.Exec(ctx, "begin")
	if err != nil {
		return fmt.Errorf("begin: %w", err)
	}
	var batch pgx.Batch
	err = d.system.(queuer).queue(ctx, &batch, n)
	if err != nil {
		return fmt.Errorf("queue: %w", err)
	}
	batch.Queue("commit")
	return conn.SendBatch(ctx, &batch).Close()
}

// rollBack publishes an event and rolls the transaction back, which leaves a gap in the ids.
func (d *benchDB) rollBack(ctx context.Context, conn *pgx.Conn, n int) error {
	tx, err := conn.Begin(ctx)
	if err != nil {
		return fmt.Errorf("begin: %w", err)
	}
	err = d.publish(ctx, tx, n)
	return errors.Join(err, tx.Rollback(ctx))
}

// awaitNone is waitNone, and fails after waitTimeout.
func (d *benchDB) awaitNone(tb testing.TB, query string) {
	tb.Helper()
	ended := d.waitNone(tb, query, time.Now().Add(waitTimeout))
	if !ended {
		tb.Fatalf("still true after %s: %s", waitTimeout, query)
	}
}

// waitNone polls a query such as anyPending, and reports whether it returned false by the deadline.
func (d *benchDB) waitNone(tb testing.TB, query string, deadline time.Time) bool {
	tb.Helper()
	for {
		var pending bool
		if err := d.pool.QueryRow(tb.Context(), query).Scan(&pending); err != nil {
			tb.Fatal(err)
		}
		if !pending {
			return true
		}
		if time.Now().After(deadline) {
			return false
		}
		time.Sleep(2 * time.Millisecond)
	}
}
