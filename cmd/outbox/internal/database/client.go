package database

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/schema"
	"github.com/outbox/outbox/internal/worker/preflight"
)

// WithOutbox calls [Client.Do] on a connection that it closes afterwards.
func (target *Target) WithOutbox(ctx context.Context, limit time.Duration, do func(context.Context, *pgx.Conn) error) error {
	client := &Client{Target: target}
	defer client.Close(ctx)
	return client.Do(ctx, limit, do)
}

// Client is a reusable connection to an outbox. It connects on first use, and reconnects if the
// connection was lost. It is not safe for concurrent use.
type Client struct {
	Target *Target
	conn   *pgx.Conn
	// OnLockWait, if not nil, is called at most once per Do if a table is locked against reads.
	OnLockWait func(*incident.Incident)
}

// Do checks the schema version, calls do, and adds advice to its error. limit applies to each
// statement, and 0 means no limit.
func (c *Client) Do(ctx context.Context, limit time.Duration, do func(context.Context, *pgx.Conn) error) (err error) {
	if c.conn == nil || c.conn.IsClosed() {
		c.conn, err = c.Target.Connect(ctx)
		if err != nil {
			return c.Target.Explain(err)
		}
	}
	if limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = timeout.PerWait(ctx, limit)
		defer cancel()
	}
	if c.OnLockWait != nil {
		stopWatching := incident.Watch(ctx, c.Target.FindLock, c.OnLockWait)
		defer stopWatching()
	}

	var state eventsdb.SchemaThereRow
	var installed schema.Installed
	readSchema := func(ctx context.Context) (err error) {
		state, installed, err = ReadSchema(ctx, Queries(c.conn))
		return err
	}
	var now pgtype.Timestamptz
	err = batch.Do(ctx, readSchema, batch.Into(&now, Queries(c.conn).ServerTime), c.warnOfHiddenRows)
	if err == nil {
		err = do(context.WithValue(ctx, beganKey{}, now.Time), c.conn)
	}
	// On an old server, no migration would help.
	if state.ServerMajor != 0 && installed.Version < schema.Latest {
		err = cmp.Or(schema.CheckServer(state.ServerMajor), err)
	}
	timedOut := err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded)
	if timedOut || errtext.SQLState(err) == errtext.LockNotAvailable {
		// If the lookup fails, the original error is the more useful one.
		lock, _ := c.Target.FindLock(context.WithoutCancel(ctx))
		if lock != nil {
			return Explainf(err, "%s", lock)
		}
	}
	if timedOut {
		return Explainf(err, "no answer within %s: narrow a list by --type, --aggregate or --newer-than, or run `outbox doctor`",
			limit)
	}
	return c.Target.Explain(ExplainPrivilege(err, c.conn.Config().User))
}

type beganKey struct{}

// Began returns the database's time at the start of the [Client.Do] that has provided ctx.
func Began(ctx context.Context) time.Time { return ctx.Value(beganKey{}).(time.Time) }

// Close closes the connection, if there is one.
func (c *Client) Close(ctx context.Context) {
	if c.conn != nil {
		Close(ctx, c.conn)
	}
}

// FindLock returns the lock that a command may be waiting for, or nil. It opens a separate
// connection, because the command's connection is busy or closed.
func (target *Target) FindLock(ctx context.Context) (*incident.Incident, error) {
	ctx, cancel := timeout.PerWait(ctx, 5*incident.LockedAfter)
	defer cancel()
	conn, err := target.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer Close(ctx, conn)
	return incident.FindLock(ctx, Queries(conn), incident.Workers{})
}

// warnOfHiddenRows warns once that row-level security may hide rows from the command.
func (c *Client) warnOfHiddenRows(ctx context.Context) error {
	if c.Target.stderr == nil {
		return nil
	}
	hidden, err := Queries(c.conn).RowSecurity(ctx, eventsdb.RowSecurityParams{Commands: []string{"r"}})
	if err == nil && len(hidden) > 0 {
		fmt.Fprintf(c.Target.stderr,
			"outbox: row-level security can hide rows of events.%s from role %q: see `outbox doctor`\n",
			hidden[0].Name, hidden[0].Role)
	}
	if !errors.Is(err, batch.ErrStopped) {
		c.Target.stderr = nil
	}
	return nil
}

// ReadSchema returns facts about the schema and its version, or an error if commands cannot use it.
func ReadSchema(ctx context.Context, queries *eventsdb.Queries) (state eventsdb.SchemaThereRow, installed schema.Installed, err error) {
	findSchema := func(ctx context.Context) (err error) {
		state, err = queries.SchemaThere(ctx)
		if err != nil {
			return fmt.Errorf("look for the schema: %w", err)
		}
		if !state.Versioned {
			return preflight.Unmigrated(state)
		}
		return nil
	}
	err = batch.Do(ctx, findSchema, batch.Named("read the schema's version", batch.With(&installed, schema.ReadInstalled, queries)))
	if err != nil {
		return state, installed, err
	}
	if installed.Version < schema.Latest {
		return state, installed, &preflight.UnmigratedError{
			Cause: fmt.Errorf("database %q has version %d of the schema, this needs %d",
				state.Database, installed.Version, schema.Latest),
			Advice: installed.UpgradeAdvice(),
		}
	}
	return state, installed, nil
}
