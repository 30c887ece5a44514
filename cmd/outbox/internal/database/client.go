package database

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/preflight"
)

// WithOutbox calls do with a connection to a database that has the schema. It takes at most limit;
// 0: as long as it takes.
func (target *Target) WithOutbox(ctx context.Context, limit time.Duration, do func(context.Context, *pgx.Conn) error) error {
	l := &Client{Target: target}
	defer l.Close(ctx)
	return l.Do(ctx, limit, do)
}

// Client is a connection to an outbox that can be used again. It connects when it has to.
type Client struct {
	Target     *Target
	conn       *pgx.Conn
	OnLockWait func(*incident.Incident) // is told once if a table is locked against reads; may be nil
}

func (l *Client) Do(ctx context.Context, limit time.Duration, do func(context.Context, *pgx.Conn) error) (err error) {
	if l.conn == nil || l.conn.IsClosed() {
		l.conn, err = l.Target.Connect(ctx)
		if err != nil {
			return l.Target.Explain(err)
		}
	}
	if limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	if l.OnLockWait != nil {
		defer incident.Watch(ctx, l.Target.FindLock, l.OnLockWait)()
	}
	_, version, err := ReadSchema(ctx, Queries(l.conn))
	if err == nil {
		l.Target.warnOfHiddenRows(ctx, l.conn)
		err = explainOldSchema(do(ctx, l.conn), version)
	}
	timedOut := err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded)
	if timedOut || errtext.SQLState(err) == errtext.LockNotAvailable {
		lock, _ := l.Target.FindLock(context.WithoutCancel(ctx)) // The first error says more.
		if lock != nil {
			return Explainf(err, "%s", lock)
		}
	}
	if timedOut {
		return Explainf(err, "no answer within %s: narrow a list by --type, --aggregate or --newer-than, or run `outbox doctor`", limit)
	}
	return l.Target.Explain(ExplainPrivilege(err, l.conn.Config().User))
}

func (l *Client) Close(ctx context.Context) {
	if l.conn != nil {
		Close(ctx, l.conn)
	}
}

// FindLock returns the lock that a command may be waiting for, or nil. It uses a connection of its
// own, because that of the command is busy or closed.
func (target *Target) FindLock(ctx context.Context) (*incident.Incident, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*incident.LockedAfter)
	defer cancel()
	conn, err := target.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer Close(ctx, conn)
	return incident.FindLock(ctx, Queries(conn), incident.Workers{})
}

// warnOfHiddenRows says once that an empty result may be due to row-level security.
func (target *Target) warnOfHiddenRows(ctx context.Context, conn *pgx.Conn) {
	if target.stderr == nil {
		return
	}
	hidden, err := Queries(conn).RowSecurity(ctx, eventsdb.RowSecurityParams{Commands: []string{"r"}})
	if err == nil && len(hidden) > 0 {
		fmt.Fprintf(target.stderr, "outbox: row-level security can keep rows of events.%s from role %q: see `outbox doctor`\n", hidden[0].Name, hidden[0].Role)
	}
	target.stderr = nil
}

// ReadSchema returns facts about the schema and its version, or an error if commands cannot use it.
func ReadSchema(ctx context.Context, queries *eventsdb.Queries) (there eventsdb.SchemaThereRow, version int32, err error) {
	there, err = queries.SchemaThere(ctx)
	if err != nil {
		return there, 0, fmt.Errorf("look for the schema: %w", err)
	}
	if !there.Versioned {
		return there, 0, preflight.Unmigrated(there)
	}
	version, err = queries.SchemaVersion(ctx)
	if err != nil {
		return there, 0, fmt.Errorf("read the schema's version: %w", err)
	}
	if version < MinSchemaVersion {
		return there, 0, fmt.Errorf("database %q has version %d of the schema, this needs %d: run `outbox migrate up`", there.Database, version, MinSchemaVersion)
	}
	return there, version, nil
}
