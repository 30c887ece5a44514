package migrations

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/pgusable"
)

// secondSessionTimeout is how long a pooler may take to provide a session besides the lock's.
const secondSessionTimeout = 5 * time.Second

var errSmallPool = errors.New("the pooler has no second session free: a migration needs one for its lock and one for its work; " +
	"enlarge the pooler's pool, or use the direct address")

// withLockedDB opens the database, and runs work under the migration lock.
func withLockedDB(ctx context.Context, config *pgx.ConnConfig, work func(context.Context, *sql.DB) error) error {
	if !pgusable.Config(config) {
		return errUnusableConfig
	}
	config = migrationConfig(config)
	db := openDB(config)
	defer db.Close()
	return runLocked(ctx, config, db, work)
}

// migrationConfig returns the configuration of a migration's two connections.
func migrationConfig(config *pgx.ConnConfig) *pgx.ConnConfig {
	config = withoutPreparedStatements(config)
	config.RuntimeParams["application_name"] = pgnames.Application + "migrate"
	return config
}

// runLocked runs work on db, while a second connection holds the migration lock. Goose's own lock
// would not cover CREATE SCHEMA, and could be left behind in a pooler's session.
func runLocked(ctx context.Context, config *pgx.ConnConfig, db *sql.DB, work func(context.Context, *sql.DB) error) error {
	if err := db.PingContext(ctx); err != nil {
		return fmt.Errorf("connect: %w", err)
	}
	return withLock(ctx, config, func(ctx context.Context) error {
		if err := requireSecondSession(ctx, db); err != nil {
			return err
		}
		return work(ctx, db)
	})
}

// requireSecondSession fails if the lock's transaction has taken a pooler's last session. The work
// would wait for that session forever.
func requireSecondSession(ctx context.Context, db *sql.DB) error {
	ctx, cancel := context.WithTimeoutCause(ctx, secondSessionTimeout, errSmallPool)
	defer cancel()
	err := db.PingContext(ctx)
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	}
	return fmt.Errorf("connect: %w", err)
}

// withoutPreparedStatements returns a copy of config that uses no named prepared statements,
// because a transaction pooler would lose them.
func withoutPreparedStatements(config *pgx.ConnConfig) *pgx.ConnConfig {
	config = config.Copy()
	config.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	config.DescriptionCacheCapacity = max(config.DescriptionCacheCapacity, 128)
	if config.RuntimeParams == nil {
		config.RuntimeParams = map[string]string{}
	}
	return config
}

// undescribed saves the round trip in which pgx asks for the types of a statement.
const undescribed = pgx.QueryExecModeExec

// workConfig returns the configuration for connections that read or change the schema. It works
// both directly and through a pooler.
func workConfig(config *pgx.ConnConfig) *pgx.ConnConfig {
	return pgsession.Dedicated(withoutPreparedStatements(config))
}

// openDB returns a database/sql handle, which goose requires.
func openDB(config *pgx.ConnConfig) *sql.DB {
	return sql.OpenDB(connector{stdlib.GetConnector(*workConfig(config))})
}

// withConn lends do the connection of a handle from [openDB], so that a migration opens no third.
func withConn(ctx context.Context, db *sql.DB, do func(*pgx.Conn) error) error {
	conn, err := db.Conn(ctx)
	if err != nil {
		return fmt.Errorf("connect: %w", err)
	}
	defer conn.Close()
	return conn.Raw(func(raw any) error { return do(raw.(connection).Conn.Conn()) })
}

// connector opens connections that apply the settings of package pgsession, such as no
// statement_timeout, to each transaction. Behind a transaction pooler they cannot be applied to the
// session, because its next client would inherit them.
type connector struct{ driver.Connector }

func (c connector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return connection{conn.(*stdlib.Conn)}, nil
}

type connection struct{ *stdlib.Conn }

func (c connection) BeginTx(ctx context.Context, _ driver.TxOptions) (driver.Tx, error) {
	tx, err := pgsession.Begin(ctx, c.Conn.Conn(), pgsession.Writing)
	if err != nil {
		return nil, err
	}
	return transaction{ctx, tx}, nil
}

// transaction keeps its context, because database/sql passes none to Commit and Rollback.
type transaction struct {
	ctx context.Context
	tx  pgx.Tx
}

func (t transaction) Commit() error   { return t.tx.Commit(t.ctx) }
func (t transaction) Rollback() error { return t.tx.Rollback(t.ctx) }
