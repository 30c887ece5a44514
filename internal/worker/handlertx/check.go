package handlertx

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/audit"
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
	// probeSQL returns the isolation level, and the current role if it cannot write a receipt. If
	// %t is true, each other role that the login could set must lack a privilege too. The names are
	// looked up in the catalog, because a cast would fail without USAGE on the schema.
	probeSQL = `SELECT pg_catalog.current_setting('transaction_isolation'), COALESCE((
SELECT quote_ident(current_user) FROM pg_catalog.pg_roles r, pg_catalog.pg_proc p
WHERE p.proname = 'outbox_complete' AND p.pronamespace = to_regnamespace('events')
    AND (r.rolname = current_user OR %t AND pg_has_role(session_user, r.oid, 'MEMBER'))
HAVING NOT bool_or(has_schema_privilege(r.oid, p.pronamespace, 'USAGE')
    AND has_function_privilege(r.oid, p.oid, 'EXECUTE'))), '')`
	// probeTimeout limits how long a pool that is full or unreachable delays the start.
	probeTimeout = 2 * time.Second
)

// CheckConnections fails if a transactional handler's connections are stricter than READ COMMITTED,
// or cannot write a receipt. main is the worker's pool. A handler whose connections cannot be
// probed is left to its calls, which report the cause.
func (s *Subscribers) CheckConnections(ctx context.Context, main pgsession.Pool) error {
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
		var level, role string
		switch err := a.probe(ctx, &level, &role); {
		case err != nil:
		case isStrict(level):
			return fmt.Errorf("subscriber %s: the isolation level is %s: %w", a.stored, level, errStrictIsolation)
		case role != "" && !isCustom(db): // A custom Begin can log in as the event's tenant.
			return fmt.Errorf("subscriber %s: %w for a transactional handler: as the owner of the schema, run "+
				"GRANT USAGE ON SCHEMA events TO %s; GRANT EXECUTE ON FUNCTION events.outbox_complete TO %[3]s", a.stored, audit.ErrPrivileges, role)
		}
	}
	return nil
}

func isCustom(db database) bool {
	d, ok := db.(pgxDatabase)
	return ok && pgsession.IsCustomType(d.db)
}

// probe runs [probeSQL] on one of the handler's connections.
func (a *admission) probe(ctx context.Context, result ...any) (err error) {
	defer func() {
		if recover() != nil { // A hook of the service may expect the context of a call.
			err = errors.New("a hook has panicked")
		}
	}()
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	release, err := takeSlot(ctx, a.pool(), a.stored, nil) // Another worker may be using a *pgx.Conn.
	if err != nil {
		return err
	}
	defer release()
	return a.handler.db.probe(ctx, result...)
}

type rowQuerier interface {
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}

func (d pgxDatabase) probe(ctx context.Context, result ...any) error {
	if pgusable.IsNil(d.db) {
		return pgusable.ErrNil
	}
	on, _ := d.db.(rowQuerier)
	if pgsession.IsCustomType(d.db) {
		tx, err := d.db.Begin(event.NewContext(ctx, &event.Event{})) // Begin may read the event.
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback(ctx) }() // A failed rollback closes the connection.
		on = tx
	}
	pool, isPool := d.db.(*pgxpool.Pool)
	// A hook that gets the context of each call can set another role for it.
	//lint:ignore SA1019 pgx still calls BeforeAcquire.
	maySetRole := !isPool || pool.Config().PrepareConn != nil || pool.Config().BeforeAcquire != nil
	return on.QueryRow(ctx, fmt.Sprintf(probeSQL, maySetRole), pgx.QueryExecModeExec).Scan(result...)
}

func (d sqlDatabase) probe(ctx context.Context, result ...any) error {
	if pgusable.IsNil(d.db) {
		return pgusable.ErrNil
	}
	const maySetRole = true // A driver's hooks are hidden.
	return d.db.QueryRowContext(ctx, fmt.Sprintf(probeSQL, maySetRole)).Scan(result...)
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
