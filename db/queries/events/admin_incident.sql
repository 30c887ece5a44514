-- Diagnoses database conditions that stop workers: locks, read-only defaults, connection limits and
-- invalid indexes. internal/pg/incident runs these queries for status reports and readiness checks.
--
-- Except for EventLockHolders, they read only the catalog. So they need no privileges, and they
-- work while the outbox's tables are locked.

-- name: LimitLockWaits :exec
-- Sets the lock timeout until the transaction ends.
SELECT set_config('lock_timeout', sqlc.arg(milliseconds)::bigint::text, true);

-- name: TableLocks :many
-- Returns the locks of other transactions that block writes to the given tables, the most
-- disruptive first. A lock that is only requested counts too, because later statements queue behind
-- it. A lock on an index is reported for its table. `pid` is 0 for a prepared transaction.
SELECT
    COALESCE(l.pid, 0)::int AS pid,
    l.virtualtransaction::text AS transaction,
    format('%I.%I', n.nspname, t.relname)::text AS table_name,
    l.granted::boolean AS granted,
    (l.mode = 'AccessExclusiveLock' AND n.nspname = 'events')::boolean AS blocks_reads
FROM pg_catalog.pg_locks l
LEFT JOIN pg_catalog.pg_index i
    ON i.indexrelid = l.relation
    AND i.indislive
JOIN pg_catalog.pg_class t ON t.oid = COALESCE(i.indrelid, l.relation)
JOIN pg_catalog.pg_namespace n ON n.oid = t.relnamespace
WHERE l.locktype = 'relation'
    AND l.database = (
        SELECT d.oid
        FROM pg_catalog.pg_database d
        WHERE d.datname = current_database()
    )
    AND l.pid IS DISTINCT FROM pg_backend_pid()
    AND l.mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
    AND n.nspname || '.' || t.relname = ANY (sqlc.arg(tables)::text[])
ORDER BY
    blocks_reads DESC, l.granted DESC,
    t.relname = 'outbox' DESC,
    t.relname, l.waitstart, l.pid;

-- name: DescribeSession :one
-- Describes a session, and lists the sessions that block it. open_s is the age of its transaction
-- in seconds, or -1 if that is unknown. Without pg_read_all_stats, a role cannot see the state or
-- the times of another role's session.
SELECT
    COALESCE(a.usename, '')::text AS user_name,
    COALESCE(
        NULLIF(a.application_name, ''), NULLIF(a.backend_type, 'client backend'), ''
    )::text AS application,
    COALESCE(host(a.client_addr), '')::text AS client,
    COALESCE(a.state, '')::text AS state,
    COALESCE(extract(epoch FROM clock_timestamp() - a.xact_start), -1)::float8 AS open_s,
    pg_blocking_pids(a.pid)::int[] AS waits_for
FROM pg_catalog.pg_stat_activity a
WHERE a.pid = sqlc.arg(pid)::int;

-- name: PreparedTransactionOf :one
-- Returns the name of the prepared transaction that has the given virtual transaction id in
-- pg_locks.
SELECT p.gid::text
FROM pg_catalog.pg_prepared_xacts p
JOIN pg_catalog.pg_locks l ON l.transactionid = p.transaction
WHERE l.virtualtransaction = sqlc.arg(transaction)::text;

-- name: EventLockHolders :many
-- Returns the sessions that have locked or changed one of the oldest unpublished events, each with
-- the first such event. It identifies them by the row's xmax. That misses locks that several
-- transactions share, and locks taken in a savepoint that has been released.
-- Index: outbox_unpublished_idx.
WITH oldest AS MATERIALIZED (
    SELECT o.id, o.next_retry_at, o.xmax::text AS locker
    FROM events.outbox o
    WHERE o.published_at IS NULL
    ORDER BY o.id
    LIMIT 10000
)
SELECT
    l.pid::int AS pid,
    l.virtualtransaction::text AS transaction,
    min(oldest.id)::bigint AS event_id
FROM oldest
JOIN pg_catalog.pg_locks l ON l.transactionid::text = oldest.locker
WHERE l.granted
    AND l.mode = 'ExclusiveLock'
    AND l.pid <> pg_backend_pid()
    -- Workers do not update dead letters, so a lock on one is harmless.
    AND oldest.next_retry_at IS DISTINCT FROM 'infinity'
GROUP BY l.pid, l.virtualtransaction
ORDER BY event_id;

-- name: ReadOnlyDefaults :many
-- Returns the settings that make new sessions of the given roles read-only. An empty name in
-- `roles` stands for any role that has no settings of its own. The result gives each setting's
-- scope: a role (empty for all roles), this database, or the server's configuration.
WITH
-- settings: the values of default_transaction_read_only that apply in this database.
settings AS (
    SELECT
        COALESCE(r.rolname, '')::text AS role,
        s.setdatabase <> 0 AS in_database,
        'catalog' AS source,
        split_part(c.entry, '=', 2)::boolean AS read_only
    FROM pg_catalog.pg_db_role_setting s
    CROSS JOIN unnest(s.setconfig) AS c (entry)
    LEFT JOIN pg_catalog.pg_roles r ON r.oid = s.setrole
    WHERE starts_with(c.entry, 'default_transaction_read_only=')
        AND s.setdatabase IN (
            0, (SELECT d.oid FROM pg_catalog.pg_database d WHERE d.datname = current_database())
        )
    UNION ALL
    SELECT '', false, g.source, g.setting::boolean
    FROM pg_catalog.pg_settings g
    WHERE g.name = 'default_transaction_read_only'
        AND (
            g.source = 'configuration file'
            OR g.source = 'client' AND g.setting = 'off'
        )
),
-- effective: the value that wins for each role. The ORDER BY follows PostgreSQL's precedence: this
-- session's connection URL, role and database, role, database, all roles, and the server.
effective AS (
    SELECT DISTINCT ON (asked.role) s.role, s.in_database, s.source, s.read_only
    FROM unnest(sqlc.arg(roles)::text[]) AS asked (role)
    JOIN settings s ON s.role IN ('', asked.role)
    ORDER BY
        asked.role,
        s.source = 'client' DESC,
        s.role <> '' DESC,
        s.in_database DESC,
        s.source = 'catalog' DESC
)
SELECT DISTINCT
    e.role::text AS role,
    e.in_database::boolean AS in_database,
    (e.source <> 'catalog')::boolean AS of_server,
    current_database()::text AS database
FROM effective e
WHERE e.read_only
ORDER BY role;

-- name: ReachedConnectionLimits :many
-- Returns the connection limits that are exhausted. For each limit it names the application, other
-- than the outbox, that uses the most connections, and lists that application's idle pids. A limit
-- that only the outbox's sessions fill is assumed to be sized for them, and is omitted.
WITH
-- sessions: the client sessions. This one is left out if it is a superuser's, because superusers
-- have reserved connections.
sessions AS MATERIALIZED (
    SELECT a.pid, a.datname, a.usename, a.application_name, a.state, a.state_change
    FROM pg_catalog.pg_stat_activity a
    WHERE (a.pid <> pg_backend_pid() OR current_setting('is_superuser') = 'off')
        AND a.datname IS NOT NULL
        AND a.usename IS NOT NULL
        AND COALESCE(a.backend_type, 'client backend') = 'client backend'
),
-- limits: the limits of the server, this database and the workers' roles. A worker's role is
-- recognised by its privilege to insert into events.outbox_minute.
limits AS (
    SELECT
        'server' AS scope,
        ''::text AS name,
        current_setting('max_connections')::int
            - current_setting('superuser_reserved_connections')::int
            - COALESCE(current_setting('reserved_connections', true)::int, 0) AS allowed
    UNION ALL
    SELECT 'database', d.datname::text, d.datconnlimit
    FROM pg_catalog.pg_database d
    WHERE d.datname = current_database()
        AND d.datconnlimit >= 0
    UNION ALL
    SELECT 'role', r.rolname::text, r.rolconnlimit
    FROM pg_catalog.pg_roles r, pg_catalog.pg_class t
    WHERE t.relnamespace = to_regnamespace('events')
        AND t.relname = 'outbox_minute'
        AND r.rolconnlimit >= 0
        AND NOT r.rolsuper
        AND has_table_privilege(r.oid, t.oid, 'INSERT')
),
-- programs: the connections that count towards each limit, by role and application.
programs AS (
    SELECT
        l.scope, l.name, l.allowed, s.usename, s.application_name,
        count(*) AS connections,
        sum(count(*)) OVER (PARTITION BY l.scope, l.name) AS used,
        array_agg(s.pid ORDER BY s.state_change) FILTER (WHERE s.state = 'idle') AS idle
    FROM limits l
    JOIN sessions s
        ON l.name = CASE l.scope
            WHEN 'database' THEN s.datname
            WHEN 'role' THEN s.usename
            ELSE ''
        END
    GROUP BY l.scope, l.name, l.allowed, s.usename, s.application_name
)
SELECT DISTINCT ON (p.scope, p.name)
    p.scope::text AS scope,
    p.name::text AS name,
    p.allowed::int AS allowed,
    p.used::int AS used,
    p.usename::text AS user_name,
    p.application_name::text AS application,
    p.connections::int AS connections,
    p.idle::int[] AS idle
FROM programs p
WHERE p.used >= p.allowed
    AND NOT starts_with(p.application_name, 'outbox/')
ORDER BY p.scope, p.name, p.connections DESC;

-- name: InvalidIndexes :many
-- Returns the invalid indexes of the given tables and of their TOAST tables. It skips a table on
-- which an index is being built. `leftover` is true for a partly dropped index, and for the _ccnew
-- and _ccold copies that an interrupted REINDEX CONCURRENTLY leaves behind.
SELECT
    format('%I.%I', cn.nspname, c.relname)::text AS name,
    (c.relname ~ '_cc(new|old)[0-9]*$' OR NOT i.indislive)::boolean AS leftover,
    (i.indrelid <> t.oid)::boolean AS toast
FROM pg_catalog.pg_class t
JOIN pg_catalog.pg_namespace n ON n.oid = t.relnamespace
JOIN pg_catalog.pg_index i ON i.indrelid IN (t.oid, t.reltoastrelid)
JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid
JOIN pg_catalog.pg_namespace cn ON cn.oid = c.relnamespace
WHERE NOT i.indisvalid
    AND c.relkind = 'i'
    AND n.nspname || '.' || t.relname = ANY (sqlc.arg(tables)::text[])
    AND NOT EXISTS (
        SELECT FROM pg_catalog.pg_stat_progress_create_index p
        JOIN pg_catalog.pg_locks l ON l.pid = p.pid
        WHERE p.datname = current_database()
            AND l.relation = t.oid
    )
ORDER BY toast, name;
