package handlertx

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/pg/insert"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// connection runs the transactions of one call. Tx is pgx.Tx or *sql.Tx.
type connection[Tx any] interface {
	// begin starts a transaction, and passes the result of [completeSQL] to read.
	begin(ctx context.Context, read func(insert.Row) error) (Tx, error)
	commit(ctx context.Context) error
	// rollback ends the transaction if it is still open. Call it after each begin.
	rollback(ctx context.Context) error
	// discard keeps a connection of database/sql from being reused. Unlike pgx, database/sql cannot
	// reset a whole pool.
	discard()
	release()
}

// hasEnded reports whether err comes from a transaction that was committed or rolled back before.
func hasEnded(err error) bool {
	return errors.Is(err, pgx.ErrTxClosed) || errors.Is(err, sql.ErrTxDone)
}

func unlessEnded(err error) error {
	if hasEnded(err) {
		return nil
	}
	return err
}

// checkInTransaction detects a transaction that a statement such as ROLLBACK has ended, after which
// pgx would report a successful commit. It reads the status of the server's last response. session
// is a pgx.Tx or a connection of a database/sql driver; other drivers than pgx are not checked.
func checkInTransaction(session any) error {
	const idle = 'I'
	s, ok := session.(interface{ Conn() *pgx.Conn })
	if ok && s.Conn() != nil && s.Conn().PgConn().TxStatus() == idle {
		return errTxEnded
	}
	return nil
}

type pgxConnection struct {
	db pgsession.Beginner // a connection, or a service's own type
	tx pgx.Tx
}

func (d pgxDatabase) connect(ctx context.Context) (connection[pgx.Tx], error) {
	pool, ok := d.db.(*pgxpool.Pool)
	if !ok {
		return &pgxConnection{db: d.db}, nil // A custom Begin may do more than acquire a connection.
	}
	conn, err := pool.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	return pooledConnection{&pgxConnection{db: conn}, conn}, nil
}

type batchSender interface {
	SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults
}

// begin takes one round trip, unless db has a custom Begin.
func (c *pgxConnection) begin(ctx context.Context, read func(insert.Row) error) (_ pgx.Tx, err error) {
	if pgsession.IsCustomType(c.db) {
		tx, err := pgsession.Begin(ctx, c.db, pgsession.Handler)
		if err != nil {
			return nil, err
		}
		c.tx = tx
		return tx, read(tx.QueryRow(ctx, completeSQL, completeArgs(ctx)...))
	}

	var batch pgx.Batch
	batch.BeginTx(pgx.TxOptions{BeginQuery: string(pgsession.Handler)})
	batch.Queue(completeSQL, completeArgs(ctx)...)
	results := c.db.(batchSender).SendBatch(ctx, &batch)
	_, err = results.Exec()
	if err == nil {
		err = read(results.QueryRow())
	}
	closeErr := results.Close()
	c.tx = results.Tx()
	return c.tx, cmp.Or(err, closeErr)
}

func (c *pgxConnection) commit(ctx context.Context) error {
	if err := checkInTransaction(c.tx); err != nil {
		return err
	}
	return c.tx.Commit(ctx)
}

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

func (c pooledConnection) release() { c.conn.Release() }

type sqlConnection struct {
	conn *sql.Conn
	tx   *sql.Tx
}

func (d sqlDatabase) connect(ctx context.Context) (connection[*sql.Tx], error) {
	conn, err := d.db.Conn(ctx)
	if err != nil {
		return nil, err
	}
	return &sqlConnection{conn: conn}, nil
}

func (c *sqlConnection) begin(ctx context.Context, read func(insert.Row) error) (_ *sql.Tx, err error) {
	c.tx, err = c.conn.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	if err != nil {
		return nil, err
	}
	return c.tx, read(c.tx.QueryRowContext(ctx, completeSQL, completeArgs(ctx)...))
}

func (c *sqlConnection) commit(context.Context) error {
	err := c.conn.Raw(checkInTransaction)
	if err != nil {
		return err
	}
	return c.tx.Commit()
}

func (c *sqlConnection) rollback(context.Context) error {
	if c.tx == nil {
		return nil
	}
	return unlessEnded(c.tx.Rollback())
}

func (c *sqlConnection) discard() {
	_ = c.conn.Raw(func(any) error { return driver.ErrBadConn }) // Raw returns the same error.
}

func (c *sqlConnection) release() {
	_ = c.conn.Close() // Close fails only if the connection was discarded.
}
