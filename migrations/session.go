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
)

// secondSessionTimeout is how long a pooler may take to find a session beside that of the lock.
const secondSessionTimeout = 5 * time.Second

var errSmallPool = errors.New("the pooler has no second session free: a migration needs one for its lock and one for its work; " +
	"enlarge the pooler's pool, or use the direct address")

// session runs work while no other process migrates this database. Goose's own lock would not cover
// the making of the schema, and would stay behind in a pooler's session.
func session(ctx context.Context, config *pgx.ConnConfig, work func(context.Context, *sql.DB) error) error {
	config = withoutPreparedStatements(config)
	config.RuntimeParams["application_name"] = pgnames.Application + "migrate"
	db := openDB(config)
	defer db.Close()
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

// withoutPreparedStatements returns a copy of config whose connections name no statement on the
// server, because a transaction pooler would lose it.
func withoutPreparedStatements(config *pgx.ConnConfig) *pgx.ConnConfig {
	config = config.Copy()
	config.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	config.DescriptionCacheCapacity = max(config.DescriptionCacheCapacity, 128)
	if config.RuntimeParams == nil {
		config.RuntimeParams = map[string]string{}
	}
	return config
}

// workConfig returns the settings of every connection that reads or changes the schema. It works at
// a direct address and through a pooler.
func workConfig(config *pgx.ConnConfig) *pgx.ConnConfig {
	return pgsession.Whole(withoutPreparedStatements(config))
}

// openDB returns a database for goose.
func openDB(config *pgx.ConnConfig) *sql.DB {
	return sql.OpenDB(connector{stdlib.GetConnector(*workConfig(config))})
}

// connector makes connections whose transactions have our settings, such as no statement_timeout.
// Behind a transaction pooler the session cannot have them: its next client would inherit them.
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
