package handlertx

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/pgusable"
)

// A handler's transaction must be READ COMMITTED. With one snapshot for the whole transaction, the
// receipt would miss a delivery that another worker has marked since, and the fence would miss a
// takeover. But a handler may rely on the stricter level that its connections have by default. So
// the worker refuses such connections: at its start if it can see them, and otherwise in each call.

var errStrictIsolation = errors.New("a transactional handler must run at read committed, but its connections are stricter; " +
	"give it a pool with default_transaction_isolation='read committed', and lock the rows that it relies on")

func isStrict(level string) bool { return level == "repeatable read" || level == "serializable" }

const (
	isolationSQL = `SELECT pg_catalog.current_setting('transaction_isolation')`
	// probeTimeout limits how long a pool that is full or unreachable delays the start.
	probeTimeout = 2 * time.Second
)

// CheckIsolation fails if a transactional handler's connections are stricter than READ COMMITTED.
// main is the worker's pool. A handler whose level cannot be read is left to its calls, which
// report the cause.
func (s *Subscribers) CheckIsolation(ctx context.Context, main pgsession.Pool) error {
	probed := make(map[database]bool)
	for _, a := range s.all() {
		db := a.handler.db
		switch {
		case isCustom(db):
			// A custom Begin can have side effects, so it is called only if there is a suspicion.
			level, err := eventsdb.New(pgsession.Statements(main)).DefaultIsolation(ctx)
			if err != nil || !isStrict(level) {
				continue
			}
		case probed[db]:
			continue
		default:
			probed[db] = true
		}
		level, err := a.isolation(ctx)
		if err == nil && isStrict(level) {
			return fmt.Errorf("subscriber %s: the isolation level is %s: %w", a.stored, level, errStrictIsolation)
		}
	}
	return nil
}

func isCustom(db database) bool {
	d, ok := db.(pgxDatabase)
	return ok && pgsession.IsCustomType(d.db)
}

// isolation returns the level that the handler's connections choose for a transaction.
func (a *admission) isolation(ctx context.Context) (level string, err error) {
	defer func() {
		if recover() != nil { // A hook of the service may expect the context of a call.
			err = errors.New("a hook has panicked")
		}
	}()
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	release, err := takeSlot(ctx, a.pool(), a.stored, nil) // Another worker may be using a *pgx.Conn.
	if err != nil {
		return "", err
	}
	defer release()
	return a.handler.db.isolation(ctx)
}

type rowQuerier interface {
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}

func (d pgxDatabase) isolation(ctx context.Context) (level string, err error) {
	if pgusable.IsNil(d.db) {
		return "", pgusable.ErrNil
	}
	on, _ := d.db.(rowQuerier)
	if pgsession.IsCustomType(d.db) {
		tx, err := d.db.Begin(event.NewContext(ctx, &event.Event{})) // Begin may read the event.
		if err != nil {
			return "", err
		}
		defer func() { _ = tx.Rollback(ctx) }() // A failed rollback closes the connection.
		on = tx
	}
	err = on.QueryRow(ctx, isolationSQL, pgx.QueryExecModeExec).Scan(&level)
	return level, err
}

func (d sqlDatabase) isolation(ctx context.Context) (level string, err error) {
	if pgusable.IsNil(d.db) {
		return "", pgusable.ErrNil
	}
	err = d.db.QueryRowContext(ctx, isolationSQL).Scan(&level)
	return level, err
}

// readReceipt is [readReceipt], but fails with [errStrictIsolation] unless the service's function
// would run at the level that it can expect. That is the level of a custom Begin, which
// events.outbox_complete checks, and otherwise the default of the connection.
func (h *handler) readReceipt(ctx context.Context, row pgx.Row) (receipt, error) {
	r, err := readReceipt(ctx, row)
	strict := isStrict(r.defaultIsolation)
	if isCustom(h.db) {
		strict = errtext.SQLState(err) == errtext.FeatureNotSupported && !errtext.Transient(err)
	}
	if strict {
		return r, errStrictIsolation
	}
	return r, err
}
