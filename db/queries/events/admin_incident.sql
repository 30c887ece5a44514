-- States of the database that stop workers. Except for EventLockHolders, these queries read only
-- the catalog, so they answer while the outbox's tables are locked. Every role may run them.

-- name: LimitLockWaits :exec
-- Sets the lock timeout until the end of the transaction.
SELECT set_config('lock_timeout', sqlc.arg(milliseconds)::bigint::text, true);

-- name: TableLocks :many
-- The locks of other transactions that conflict with writes to the outbox's tables, granted or
-- requested. A request counts, because later statements queue behind it. A lock on an index counts
-- for its table. The locks that stop most come first. A prepared transaction has the pid 0.
SELECT COALESCE(l.pid, 0)::int AS pid,
       l.virtualtransaction::text AS transaction,
       format('%I.%I', n.nspname, t.relname)::text AS table_name,
       l.granted::boolean AS granted,
       (l.mode = 'AccessExclusiveLock' AND n.nspname = 'events')::boolean AS blocks_reads
FROM pg_catalog.pg_locks l
LEFT JOIN pg_catalog.pg_index i ON i.indexrelid = l.relation AND i.indislive
JOIN pg_catalog.pg_class t ON t.oid = COALESCE(i.indrelid, l.relation)
JOIN pg_catalog.pg_namespace n ON n.oid = t.relnamespace
WHERE l.locktype = 'relation'
  AND l.database = (SELECT d.oid FROM pg_catalog.pg_database d WHERE d.datname = current_database())
  AND l.pid IS DISTINCT FROM pg_backend_pid()
  AND l.mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
  AND n.nspname || '.' || t.relname = ANY (sqlc.arg(tables)::text[])
ORDER BY blocks_reads DESC, l.granted DESC, t.relname = 'outbox' DESC, t.relname, l.waitstart, l.pid;

-- name: DescribeSession :one
-- A session, and the sessions that it waits for. Without pg_read_all_stats, a role sees neither the
-- state nor the times of another role's session: then open_s is -1.
SELECT COALESCE(a.usename, '')::text AS user_name,
       COALESCE(NULLIF(a.application_name, ''), NULLIF(a.backend_type, 'client backend'), '')::text AS application,
       COALESCE(host(a.client_addr), '')::text AS client,
       COALESCE(a.state, '')::text AS state,
       COALESCE(extract(epoch FROM clock_timestamp() - a.xact_start), -1)::float8 AS open_s,
       pg_blocking_pids(a.pid)::int[] AS waits_for
FROM pg_catalog.pg_stat_activity a
WHERE a.pid = sqlc.arg(pid)::int;

-- name: PreparedTransactionOf :one
-- The name of the prepared transaction that has a virtual transaction id in pg_locks.
SELECT p.gid::text
FROM pg_catalog.pg_prepared_xacts p
JOIN pg_catalog.pg_locks l ON l.transactionid = p.transaction
WHERE l.virtualtransaction = sqlc.arg(transaction)::text;

-- name: EventLockHolders :many
-- The sessions that have locked or changed one of the oldest unpublished events. xmax does not show
-- a lock that several transactions share, or that of a released savepoint.
-- Index: outbox_unpublished_idx.
WITH oldest AS MATERIALIZED (
    SELECT o.id, o.next_retry_at, o.xmax::text AS locker FROM events.outbox o
    WHERE o.published_at IS NULL
    ORDER BY o.id
    LIMIT 10000
)
SELECT l.pid::int AS pid, l.virtualtransaction::text AS transaction, min(oldest.id)::bigint AS event_id
FROM oldest
JOIN pg_catalog.pg_locks l ON l.transactionid::text = oldest.locker
WHERE l.granted AND l.mode = 'ExclusiveLock' AND l.pid <> pg_backend_pid()
  AND oldest.next_retry_at IS DISTINCT FROM 'infinity' -- no worker writes a dead letter
GROUP BY l.pid, l.virtualtransaction
ORDER BY event_id;

-- name: ReadOnlyDefaults :many
-- The settings that make new sessions of some roles read-only. The empty role stands for one
-- without settings of its own. The ORDER BY is PostgreSQL's precedence: the address of this
-- session, role and database, role, database, all roles, and the server.
WITH settings AS (
    SELECT COALESCE(r.rolname, '')::text AS role, s.setdatabase <> 0 AS in_database, 'catalog' AS source,
           split_part(c.entry, '=', 2)::boolean AS read_only
    FROM pg_catalog.pg_db_role_setting s
    CROSS JOIN unnest(s.setconfig) AS c (entry)
    LEFT JOIN pg_catalog.pg_roles r ON r.oid = s.setrole
    WHERE starts_with(c.entry, 'default_transaction_read_only=')
      AND s.setdatabase IN (0, (SELECT d.oid FROM pg_catalog.pg_database d WHERE d.datname = current_database()))
    UNION ALL
    SELECT '', false, g.source, g.setting::boolean
    FROM pg_catalog.pg_settings g
    WHERE g.name = 'default_transaction_read_only'
      AND (g.source = 'configuration file' OR g.source = 'client' AND g.setting = 'off')
), effective AS (
    SELECT DISTINCT ON (asked.role) s.role, s.in_database, s.source, s.read_only
    FROM unnest(sqlc.arg(roles)::text[]) AS asked (role)
    JOIN settings s ON s.role IN ('', asked.role)
    ORDER BY asked.role, s.source = 'client' DESC, s.role <> '' DESC, s.in_database DESC, s.source = 'catalog' DESC
)
SELECT DISTINCT e.role::text AS role, e.in_database::boolean AS in_database,
       (e.source <> 'catalog')::boolean AS of_server, current_database()::text AS database
FROM effective e
WHERE e.read_only
ORDER BY role;

-- name: ReachedConnectionLimits :many
-- The limits of the server, this database and the roles that can mark events, if they are
-- used up. Each comes with the program that has most of those sessions, and its idle ones. A
-- limit that only our own sessions fill was chosen for them, and is left out.
WITH sessions AS MATERIALIZED (
    SELECT a.pid, a.datname, a.usename, a.application_name, a.state, a.state_change
    FROM pg_catalog.pg_stat_activity a
    WHERE (a.pid <> pg_backend_pid() OR current_setting('is_superuser') = 'off') -- a superuser has a reserve
      AND a.datname IS NOT NULL AND a.usename IS NOT NULL
      AND COALESCE(a.backend_type, 'client backend') = 'client backend'
), limits AS (
    SELECT 'server' AS scope, ''::text AS name,
           current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
               - COALESCE(current_setting('reserved_connections', true)::int, 0) AS allowed
    UNION ALL
    SELECT 'database', d.datname::text, d.datconnlimit
    FROM pg_catalog.pg_database d
    WHERE d.datname = current_database() AND d.datconnlimit >= 0
    UNION ALL
    SELECT 'role', r.rolname::text, r.rolconnlimit
    FROM pg_catalog.pg_roles r, pg_catalog.pg_class t
    WHERE t.relnamespace = to_regnamespace('events') AND t.relname = 'outbox_minute'
      AND r.rolconnlimit >= 0 AND NOT r.rolsuper AND has_table_privilege(r.oid, t.oid, 'INSERT')
), programs AS (
    SELECT l.scope, l.name, l.allowed, s.usename, s.application_name, count(*) AS connections,
           sum(count(*)) OVER (PARTITION BY l.scope, l.name) AS used,
           array_agg(s.pid ORDER BY s.state_change) FILTER (WHERE s.state = 'idle') AS idle
    FROM limits l
    JOIN sessions s ON l.name = CASE l.scope WHEN 'database' THEN s.datname WHEN 'role' THEN s.usename ELSE '' END
    GROUP BY l.scope, l.name, l.allowed, s.usename, s.application_name
)
SELECT DISTINCT ON (p.scope, p.name)
       p.scope::text AS scope, p.name::text AS name, p.allowed::int AS allowed, p.used::int AS used,
       p.usename::text AS user_name, p.application_name::text AS application,
       p.connections::int AS connections, p.idle::int[] AS idle
FROM programs p
WHERE p.used >= p.allowed AND NOT starts_with(p.application_name, 'outbox/')
ORDER BY p.scope, p.name, p.connections DESC;

-- name: InvalidIndexes :many
-- The invalid indexes of some tables and their TOAST tables, unless a session is building an index
-- of that table. REINDEX CONCURRENTLY leaves copies whose names end in _ccnew or _ccold.
SELECT format('%I.%I', cn.nspname, c.relname)::text AS name,
       (c.relname ~ '_cc(new|old)[0-9]*$' OR NOT i.indislive)::boolean AS leftover,
       (i.indrelid <> t.oid)::boolean AS toast
FROM pg_catalog.pg_class t
JOIN pg_catalog.pg_namespace n ON n.oid = t.relnamespace
JOIN pg_catalog.pg_index i ON i.indrelid IN (t.oid, t.reltoastrelid)
JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid
JOIN pg_catalog.pg_namespace cn ON cn.oid = c.relnamespace
WHERE NOT i.indisvalid AND c.relkind = 'i'
  AND n.nspname || '.' || t.relname = ANY (sqlc.arg(tables)::text[])
  AND NOT EXISTS (
      SELECT FROM pg_catalog.pg_stat_progress_create_index p
      JOIN pg_catalog.pg_locks l ON l.pid = p.pid
      WHERE p.datname = current_database() AND l.relation = t.oid)
ORDER BY toast, name;
