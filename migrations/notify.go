package migrations

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/schema"
)

// NotifyMode says when publishers send a NOTIFY: see 00009_gate.sql.
type NotifyMode string

const (
	// NotifyGated: while a worker sleeps. The default.
	NotifyGated NotifyMode = "gated"
	// NotifyAlways: in every transaction, for other programs that listen. Concurrent publishers
	// become slower.
	NotifyAlways NotifyMode = "always"
	// NotifyOff: never, so workers poll. It allows two-phase commit: PREPARE TRANSACTION refuses
	// NOTIFY.
	NotifyOff NotifyMode = "off"
)

// NotifyModes are all modes.
var NotifyModes = []NotifyMode{NotifyGated, NotifyAlways, NotifyOff}

// NotifyVersion is the first schema version that has modes.
const NotifyVersion = 9

// ErrNoModes is returned if there is no schema, or one that is too old to have modes.
var ErrNoModes = errors.New("all or part of the outbox schema is missing, or it is older than version 9: run `outbox migrate up`")

// ErrNoTrigger is returned if the trigger that sends the NOTIFY is missing.
var ErrNoTrigger = errors.New("publishers do not notify, because trigger outbox_notify of events.outbox is missing: run `outbox migrate up`, which repairs it")

// SetNotify changes the mode of a database. It waits for nothing, and new transactions obey it at
// once. Only the owner of the schema may call it.
func SetNotify(ctx context.Context, config *pgx.ConnConfig, mode NotifyMode) error {
	return withQueries(ctx, config, func(q *eventsdb.Queries) error {
		if err := q.SetNotify(ctx, string(mode)); err != nil {
			return err
		}
		_, err := notifyMode(ctx, q)
		return err
	})
}

// Notify returns the mode of a database, or [ErrNoTrigger].
func Notify(ctx context.Context, config *pgx.ConnConfig) (mode NotifyMode, err error) {
	err = withQueries(ctx, config, func(q *eventsdb.Queries) error {
		mode, err = notifyMode(ctx, q)
		return err
	})
	return mode, err
}

func notifyMode(ctx context.Context, q *eventsdb.Queries) (NotifyMode, error) {
	mode, err := q.NotifyMode(ctx)
	if mode == schema.Missing {
		return "", ErrNoTrigger
	}
	return NotifyMode(mode), err
}

// withQueries calls ask on a database, and returns [ErrNoModes] if its schema has no modes.
func withQueries(ctx context.Context, config *pgx.ConnConfig, ask func(*eventsdb.Queries) error) (err error) {
	conn, err := pgx.ConnectConfig(ctx, workConfig(config))
	if err != nil {
		return fmt.Errorf("connect: %w", err)
	}
	defer func() { err = errors.Join(err, conn.Close(context.WithoutCancel(ctx))) }()
	err = ask(eventsdb.New(conn))
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && (pg.Code == undefinedFunction || pg.Code == undefinedSchema) {
		return ErrNoModes
	}
	return describe(err)
}
