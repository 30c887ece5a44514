package handlertx

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/pgusable"
)

// connection runs the transactions of one call. Tx is pgx.Tx or *sql.Tx.
type connection[Tx any] interface {
	// begin starts a transaction, runs [completeSQL] with args, and passes the result to read.
	begin(ctx context.Context, args []any, read func(pgx.Row) error) (Tx, error)
	exec(ctx context.Context, statement string) error
	// inspect calls f, unless the driver is not pgx.
	inspect(f func(*pgconn.PgConn) error) error
	commit(ctx context.Context) error
	// confirm fails if commit has reported a success, although the transaction was rolled back.
	confirm(ctx context.Context, txID int64) error
	// rollback ends the transaction if it is still open. Call it after each begin.
	rollback(ctx context.Context) error
	// discard keeps a pool from reusing the connection.
	discard()
	release()
}

// hasEnded reports whether err comes from a transaction that was committed or rolled back before.
func hasEnded(err error) bool {
	return errors.Is(err, pgx.ErrTxClosed) || errors.Is(err, sql.ErrTxDone)
}

// unlessEnded keeps the rollback that follows every commit from looking like a failure.
func unlessEnded(err error) error {
	if hasEnded(err) {
		return nil
	}
	return err
}

// checkInTransaction detects a transaction that a statement such as ROLLBACK has ended, after which
// pgx would report a successful commit. It reads the status of the server's last response.
func checkInTransaction(session *pgconn.PgConn) error {
	const idle = 'I'
	if session.TxStatus() == idle {
		return errTxEnded
	}
	return nil
}

// closeSession closes the connection, even if it returns an error.
func closeSession(session *pgconn.PgConn) error { return session.Close(context.Background()) }

// inspectSession calls f if holder, a transaction or a driver's connection, belongs to pgx.
func inspectSession(holder any, f func(*pgconn.PgConn) error) error {
	h, ok := holder.(interface{ Conn() *pgx.Conn })
	if !ok || h.Conn() == nil {
		return nil
	}
	return f(h.Conn().PgConn())
}

// isPGX reports whether conn can be inspected.
func isPGX[Tx any](conn connection[Tx]) (inspected bool) {
	_ = conn.inspect(func(*pgconn.PgConn) error { // If this fails, so does the next statement.
		inspected = true
		return nil
	})
	return inspected
}

type pgxConnection struct {
	db pgsession.Beginner // a connection, or a service's own type
	tx pgx.Tx
}

func (d pgxDatabase) connect(ctx context.Context) (connection[pgx.Tx], error) {
	if pgusable.IsNil(d.db) {
		return nil, pgusable.ErrNil
	}
	pool, ok := d.db.(*pgxpool.Pool)
	if !ok {
		return &pgxConnection{db: d.db}, nil // A custom Begin may do more than acquire a connection.
	}
	conn, err := pgsession.Acquire(ctx, pool)
	if err != nil {
		return nil, err
	}
	return pooledConnection{&pgxConnection{db: conn}, conn}, nil
}

type batchSender interface {
	SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults
}

// begin takes one round trip, unless db has a custom Begin.
func (c *pgxConnection) begin(ctx context.Context, args []any, read func(pgx.Row) error) (_ pgx.Tx, err error) {
	if pgsession.IsCustomType(c.db) {
		tx, err := c.db.Begin(ctx)
		if err != nil {
			return nil, err
		}
		c.tx = tx
		return tx, read(tx.QueryRow(ctx, completeSQL, args...))
	}

	var batch pgx.Batch
	batch.BeginTx(pgx.TxOptions{BeginQuery: string(pgsession.Handler)})
	batch.Queue(completeSQL, args...)
	results := c.db.(batchSender).SendBatch(ctx, &batch)
	_, err = results.Exec()
	// pgx prepares the whole batch first, so BEGIN can fail for a privilege of the receipt.
	if err == nil || errtext.SQLState(err) == errtext.InsufficientPrivilege {
		err = read(results.QueryRow())
	}
	closeErr := results.Close()
	c.tx = results.Tx()
	return c.tx, cmp.Or(err, closeErr)
}

func (c *pgxConnection) exec(ctx context.Context, statement string) error {
	_, err := c.tx.Exec(ctx, statement)
	return err
}

func (c *pgxConnection) inspect(f func(*pgconn.PgConn) error) error { return inspectSession(c.tx, f) }

func (c *pgxConnection) commit(ctx context.Context) error {
	if err := c.inspect(checkInTransaction); err != nil {
		return err
	}
	return c.tx.Commit(ctx)
}

// confirm has nothing to do, because pgx reads the server's response to COMMIT.
func (*pgxConnection) confirm(context.Context, int64) error { return nil }

func (c *pgxConnection) rollback(ctx context.Context) error {
	if c.tx == nil {
		return nil
	}
	return unlessEnded(c.tx.Rollback(ctx))
}

func (*pgxConnection) discard() {}
func (*pgxConnection) release() {}

// pooledConnection is a pgxConnection that returns to its pool.
type pooledConnection struct {
	*pgxConnection
	conn *pgxpool.Conn
}

func (c pooledConnection) inspect(f func(*pgconn.PgConn) error) error {
	return inspectSession(c.conn, f)
}

func (c pooledConnection) discard() { _ = c.inspect(closeSession) }
func (c pooledConnection) release() { c.conn.Release() }

type sqlConnection struct {
	conn         *sql.Conn
	tx           *sql.Tx
	checksCommit bool // the driver is known to fail a COMMIT that commits nothing
}

func (d sqlDatabase) connect(ctx context.Context) (connection[*sql.Tx], error) {
	if pgusable.IsNil(d.db) {
		return nil, pgusable.ErrNil
	}
	conn, err := d.db.Conn(ctx)
	if err != nil {
		return nil, err
	}
	c := &sqlConnection{conn: conn}
	c.checksCommit = isPGX(c) || fmt.Sprintf("%T", d.db.Driver()) == "*pq.Driver"
	return c, nil
}

func (c *sqlConnection) begin(ctx context.Context, args []any, read func(pgx.Row) error) (_ *sql.Tx, err error) {
	c.tx, err = c.conn.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	if err != nil {
		return nil, err
	}
	return c.tx, read(c.tx.QueryRowContext(ctx, completeSQL, args...))
}

func (c *sqlConnection) exec(ctx context.Context, statement string) error {
	_, err := c.tx.ExecContext(ctx, statement)
	return err
}

func (c *sqlConnection) inspect(f func(*pgconn.PgConn) error) error {
	return c.conn.Raw(func(conn any) error { return inspectSession(conn, f) })
}

func (c *sqlConnection) commit(context.Context) error {
	err := c.inspect(checkInTransaction)
	if err != nil {
		return err
	}
	return c.tx.Commit()
}

// confirm asks the server, because it answers the COMMIT of an aborted transaction with ROLLBACK,
// which Bun's driver takes for a success. A statement before the commit would fail on rows that
// the handler has left open. The query has no parameter, so that a driver need not prepare it.
func (c *sqlConnection) confirm(ctx context.Context, txID int64) error {
	if c.checksCommit {
		return nil
	}
	var rows int64
	result, err := c.conn.ExecContext(ctx, fmt.Sprintf("SELECT 1 WHERE pg_catalog.txid_status(%d) = 'committed'", txID))
	if err == nil {
		rows, err = result.RowsAffected()
	}
	switch {
	case err != nil: // The next try finds the receipt, if there is one.
		return dispatch.RetryAfter(freeRetryDelay, fmt.Errorf("check that the transaction has committed: %w", err))
	case rows == 0:
		return errRolledBack
	}
	return nil
}

func (c *sqlConnection) rollback(context.Context) error {
	if c.tx == nil {
		return nil
	}
	return unlessEnded(c.tx.Rollback())
}

func (c *sqlConnection) discard() {
	_ = c.inspect(closeSession)                                  // With stdlib.OpenDBFromPool, it would return to the pgx pool.
	_ = c.conn.Raw(func(any) error { return driver.ErrBadConn }) // Raw returns the same error.
}

func (c *sqlConnection) release() {
	_ = c.conn.Close() // Close fails only if the connection was discarded.
}
