package pgsession

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// requiredSettings is the format of a statement that applies the settings on which all queries of
// Outbox rely. It returns a row for each setting that it changed, and skips those that the server
// does not know. The verbs are the is_local argument of set_config, and further rows. This is not a
// sqlc query, because it is sent together with BEGIN and without parameters.
//
//   - Encoding: a SQL_ASCII database stores arbitrary bytes. If the server validated them as UTF-8,
//     whole pages of events would fail.
//   - Timeouts: the callers' contexts limit the time instead. Timeouts that were chosen for web
//     requests would keep a backlog from draining, or an index from being built.
//   - Search path: pg_catalog must be searched first, which it is if the path does not name it. So
//     its entry is replaced by pg_none, a name that no schema can have. Other schemas stay, for
//     users' triggers and hooks.
//   - Planner: the queries need index scans and nested loops. Some also need a sort or a sequential
//     scan of the catalog. If the session disables either, JIT is turned off: the inflated cost of
//     the plan would trigger a compilation that takes seconds.
const requiredSettings = `SELECT pg_catalog.set_config(name, value, %t) FROM (VALUES
	('client_encoding', CASE pg_catalog.current_setting('server_encoding') WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END),
	('default_transaction_isolation', 'read committed'),
	('statement_timeout', '0'),
	('lock_timeout', '0'),
	('idle_in_transaction_session_timeout', '0'),
	('idle_session_timeout', '0'),
	('transaction_timeout', '0'),
	('search_path', pg_catalog.replace(pg_catalog.current_setting('search_path'), 'pg_catalog', 'pg_none')),
	('DateStyle', 'ISO,' || pg_catalog.split_part(pg_catalog.current_setting('DateStyle'), ',', 2)),
	('IntervalStyle', 'postgres'),
	('bytea_output', 'hex'),
	('array_nulls', 'on'),
	('standard_conforming_strings', 'on'),
	('quote_all_identifiers', 'off'),
	('enable_indexscan', 'on'),
	('enable_nestloop', 'on'),
	('jit', CASE WHEN 'off' IN (pg_catalog.current_setting('enable_seqscan'), pg_catalog.current_setting('enable_sort')) THEN 'off' END)%s
) AS ours (name, value) WHERE pg_catalog.current_setting(name, true) <> value`

// ClientCheck is the name and the value, in SQL, of the setting with which a running statement
// notices that its connection was closed. pgx relies on a cancel request instead, which a pooler of
// several processes can lose. The value is NULL on the platforms that would reject it.
//
// The server does not shorten an interval that has begun. So all transactions use the one that a
// shared transaction needs, and a server's own interval (a minute on Neon) delays the first check.
const ClientCheck = `'client_connection_check_interval', CASE WHEN pg_catalog.version() ~ 'linux|darwin|bsd' THEN '50ms' END`

var (
	sessionSettings = fmt.Sprintf(requiredSettings, false, "")
	// transactionSettings returns neither a row nor a column, because it is sent so often.
	transactionSettings = "SELECT FROM (" + fmt.Sprintf(requiredSettings, true, ", ("+ClientCheck+")") +
		") AS changed (value) WHERE value IS NULL"
	// statementSettings leaves out the idle timeouts, which cannot affect a single statement.
	statementSettings = fmt.Sprintf(requiredSettings, true, "") + " AND name NOT LIKE 'idle%'"
)

// Dedicated returns a copy of base whose connections have the required settings for their entire
// lifetime, even behind a proxy or a session pooler. Behind a transaction pooler the connections
// still work, but do not get the settings.
func Dedicated(base *pgx.ConnConfig) *pgx.ConnConfig {
	cfg := base.Copy()
	installSettings(cfg, &base.Config)
	return cfg
}

// installSettings makes each connection of cfg apply the required settings, provided that it keeps
// its server session. Otherwise a transaction pooler's next client would inherit them.
//
// Behind a proxy, finding out whether a connection keeps its session needs a second connection,
// which second configures. If that is nil, a proxied connection gets only the startup parameters
// that poolers track for each client.
//
// The optional settings are applied in the same round trip, if the server supports them.
func installSettings(cfg *pgx.ConnConfig, second *pgconn.Config, optional ...setting) {
	if cfg.RuntimeParams == nil {
		cfg.RuntimeParams = make(map[string]string)
	}
	cfg.RuntimeParams["client_encoding"] = "UTF8"
	delete(cfg.RuntimeParams, "datestyle")
	cfg.RuntimeParams["DateStyle"] = "ISO"
	if cfg.DefaultQueryExecMode == pgx.QueryExecModeSimpleProtocol {
		// Exec mode avoids prepared statements too. Unlike the simple protocol, it does not quote
		// parameters on the client, which depends on session settings.
		cfg.DefaultQueryExecMode = pgx.QueryExecModeExec
	}

	settings := sessionSettings
	if _, chosen := cfg.RuntimeParams["search_path"]; chosen {
		settings += " AND name <> 'search_path'"
	}
	previousHook := cfg.AfterConnect
	cfg.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		if previousHook != nil {
			if err := previousHook(ctx, conn); err != nil {
				return err
			}
		}
		if sessionOf(conn).affinityErr == nil {
			// An earlier instance of this hook has already applied the required settings.
			return explainSetup(applySettings(ctx, conn, optional))
		}
		s, err := examineSession(ctx, conn, second, settings)
		switch {
		case err != nil, s.affinityErr != nil:
		case s.proxied:
			err = applySettings(ctx, conn, optional, "SET statement_timeout = 0", settings)
		default:
			err = applySettings(ctx, conn, optional)
		}
		if err != nil {
			return explainSetup(err)
		}
		conn.CustomData()[sessionKey] = s
		return nil
	}
}

func explainSetup(err error) error {
	if err != nil {
		return fmt.Errorf("set up session: %w", err)
	}
	return nil
}
