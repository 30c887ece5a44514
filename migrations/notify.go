package migrations

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgusable"
	"github.com/outbox/outbox/internal/pg/schema"
)

// NotifyMode determines when publishers send a NOTIFY. See 00009_gate.sql.
type NotifyMode string

const (
	// NotifyGated notifies only while a worker is asleep. It is the default.
	NotifyGated NotifyMode = "gated"
	// NotifyAlways notifies in every publishing transaction, for other programs that listen. It
	// slows down concurrent publishers.
	NotifyAlways NotifyMode = "always"
	// NotifyOff never notifies, so workers poll. Use it with two-phase commit, because PREPARE
	// TRANSACTION fails after a NOTIFY.
	NotifyOff NotifyMode = "off"
)

// NotifyModes lists all valid modes.
var NotifyModes = []NotifyMode{NotifyGated, NotifyAlways, NotifyOff}

// errNoModes is returned if the schema is missing, or too old to have a [NotifyMode].
var errNoModes = errors.New("all or part of the outbox schema is missing, or it is older than version 9: run `outbox migrate up`")

// errNoTrigger is returned if the trigger that sends the NOTIFY is missing.
var errNoTrigger = errors.New("publishers do not notify, because trigger outbox_notify of events.outbox is missing: run `outbox migrate up`, which repairs it")

// SetNotify changes a database's notify mode. It does not wait for open transactions, and new ones
// use the mode immediately. Only the owner of the schema may call it.
func SetNotify(ctx context.Context, config *pgx.ConnConfig, mode NotifyMode) error {
	return withQueries(ctx, config, func(q *eventsdb.Queries) error {
		if err := q.SetNotify(ctx, string(mode)); err != nil {
			return err
		}
		_, err := notifyMode(ctx, q)
		return err
	})
}

// Notify returns a database's notify mode, or an error if the trigger is missing.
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
		return "", errNoTrigger
	}
	return NotifyMode(mode), err
}

// withQueries calls do on a new connection. It returns [errNoModes] if the schema or its functions
// are missing.
func withQueries(ctx context.Context, config *pgx.ConnConfig, do func(*eventsdb.Queries) error) (err error) {
	if !pgusable.Config(config) {
		return errUnusableConfig
	}
	conn, err := pgx.ConnectConfig(ctx, workConfig(config))
	if err != nil {
		return fmt.Errorf("connect: %w", err)
	}
	defer func() { err = errors.Join(err, conn.Close(context.WithoutCancel(ctx))) }()
	err = do(eventsdb.New(conn))
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && (pg.Code == errtext.UndefinedFunction || pg.Code == errtext.InvalidSchemaName) {
		return errNoModes
	}
	return withAdvice(err)
}
