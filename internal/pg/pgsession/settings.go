package pgsession

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// makeSettings makes the settings that all our statements rely on, and returns a row for each that
// was different. It passes over those that the server does not have. The verb says whether they end
// with the transaction. It is no sqlc query, because it travels with BEGIN and without parameters.
//
//   - SQL_ASCII stores any bytes. A server that checked them would refuse whole pages of events.
//   - The callers' contexts limit the time. Limits that were chosen for web requests would keep a
//     backlog from draining, or an index from being built.
//   - A search path that does not name pg_catalog looks there first, and no schema can have a name
//     such as pg_none. The other schemas stay, for the triggers and hooks of users.
//   - Our plans need index scans and nested loops. Some also need a sort or a sequential scan of
//     the catalog. If those are off, such a plan costs so much that JIT would take seconds.
const makeSettings = `SELECT pg_catalog.set_config(name, value, %t) FROM (VALUES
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
	('jit', CASE WHEN 'off' IN (pg_catalog.current_setting('enable_seqscan'), pg_catalog.current_setting('enable_sort')) THEN 'off' END)
) AS ours (name, value) WHERE pg_catalog.current_setting(name, true) <> value`

var (
	sessionSettings     = fmt.Sprintf(makeSettings, false)
	transactionSettings = fmt.Sprintf(makeSettings, true)
)

// Whole returns a copy of base whose connections have our settings for all their life, also behind
// a proxy or a session pooler. Behind a transaction pooler they work without.
func Whole(base *pgx.ConnConfig) *pgx.ConnConfig {
	cfg := base.Copy()
	setUp(cfg, func(ctx context.Context) (*pgx.Conn, error) { return pgx.ConnectConfig(ctx, base) })
	return cfg
}

// setUp gives the connections of cfg our settings if they keep their server session: the next
// client of a transaction pooler would inherit them. Behind a proxy, finding that out takes another
// connection. If another is nil, such connections get only what poolers keep for each client.
func setUp(cfg *pgx.ConnConfig, another connector) {
	if cfg.RuntimeParams == nil {
		cfg.RuntimeParams = make(map[string]string)
	}
	cfg.RuntimeParams["client_encoding"] = "UTF8"
	delete(cfg.RuntimeParams, "datestyle")
	cfg.RuntimeParams["DateStyle"] = "ISO"
	if cfg.DefaultQueryExecMode == pgx.QueryExecModeSimpleProtocol {
		cfg.DefaultQueryExecMode = pgx.QueryExecModeExec // the same, but its quoting needs no setting
	}
	settings := "SET statement_timeout = 0; " + sessionSettings
	if _, chosen := cfg.RuntimeParams["search_path"]; chosen {
		settings += " AND name <> 'search_path'"
	}
	before := cfg.AfterConnect
	cfg.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		if before != nil {
			if err := before(ctx, conn); err != nil {
				return err
			}
		}
		if sessionOf(conn).doubt == nil {
			return nil // the hook before was this one
		}
		s, err := examine(ctx, conn, another)
		if err == nil && s.doubt == nil {
			err = conn.Exec(ctx, settings).Close()
		}
		if err != nil {
			return fmt.Errorf("set up session: %w", err)
		}
		conn.CustomData()[sessionKey] = s
		return nil
	}
}
