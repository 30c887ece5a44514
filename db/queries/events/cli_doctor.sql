-- The server checks of `outbox doctor`. Most of them look for bloat, or for things that keep VACUUM
-- from removing dead rows. Names that end in _s are in seconds.

-- name: DoctorServer :one
-- Returns the server's version and the current role. sees_all reports whether the role can see the
-- activity of other roles' sessions. default_isolation ignores the session's own SET.
SELECT
    current_setting('server_version')::text AS version,
    (current_setting('server_version_num')::int / 10000)::int AS major,
    current_user::text AS role,
    pg_has_role(current_user, 'pg_read_all_stats', 'USAGE') AS sees_all,
    (
        SELECT s.reset_val FROM pg_catalog.pg_settings s
        WHERE s.name = 'default_transaction_isolation'
    )::text AS default_isolation;

-- name: SessionAccess :many
-- Returns what each of the given roles may do with the sessions of each of the given logins.
-- PostgreSQL decides by a session's login role, even after SET ROLE, and by inherited privileges.
--
--   sees        Whether pg_stat_activity shows the sessions' state.
--   terminates  Whether pg_terminate_backend is permitted. For a superuser's session, that takes a
--               superuser.
--   grantable   Whether a GRANT can give the role both.
SELECT
    r.rolname::text AS role,
    l.rolname::text AS login,
    (
        pg_has_role(r.oid, l.oid, 'USAGE') OR pg_has_role(r.oid, 'pg_read_all_stats', 'USAGE')
    )::boolean AS sees,
    (CASE
        WHEN l.rolsuper THEN r.rolsuper
        ELSE pg_has_role(r.oid, l.oid, 'USAGE') OR pg_has_role(r.oid, 'pg_signal_backend', 'USAGE')
    END)::boolean AS terminates,
    (r.rolinherit AND NOT l.rolsuper)::boolean AS grantable
FROM pg_catalog.pg_roles r, pg_catalog.pg_roles l
WHERE r.rolname = ANY (sqlc.arg(roles)::text[])
    AND l.rolname = ANY (sqlc.arg(logins)::text[])
ORDER BY r.rolname, l.rolname;

-- name: OpenTransactions :many
-- Returns the sessions with a long-running transaction, oldest first. The threshold is idle_s for a
-- session that is idle in its transaction, and active_s for any other.
SELECT
    a.pid::int AS pid,
    COALESCE(a.usename, '')::text AS user_name,
    COALESCE(a.application_name, '')::text AS application,
    COALESCE(starts_with(a.state, 'idle'), false)::boolean AS idle,
    extract(epoch FROM clock_timestamp() - a.xact_start)::float8 AS open_s
FROM pg_catalog.pg_stat_activity a
WHERE a.datname = current_database()
    AND a.backend_type = 'client backend'
    AND a.pid <> pg_backend_pid()
    -- A worker behind a pooler keeps a transaction open for its locks, but holds no snapshot.
    AND NOT (
        starts_with(a.application_name, 'outbox/owner')
        AND a.application_name LIKE '%) +pooled'
    )
    AND a.xact_start < clock_timestamp() - interval '1 second'
        * CASE
            WHEN starts_with(a.state, 'idle') THEN sqlc.arg(idle_s)::float8
            ELSE sqlc.arg(active_s)::float8
        END
ORDER BY a.xact_start;

-- name: PreparedTransactions :many
-- Returns the transactions that were prepared for two-phase commit more than idle_s ago, oldest
-- first.
SELECT
    p.gid::text AS gid,
    p.owner::text AS owner,
    extract(epoch FROM clock_timestamp() - p.prepared)::float8 AS open_s
FROM pg_catalog.pg_prepared_xacts p
WHERE p.database = current_database()
    AND p.prepared < clock_timestamp() - interval '1 second' * sqlc.arg(idle_s)::float8
ORDER BY p.prepared;

-- name: IdleSlots :many
-- Returns the replication slots that have no consumer. `bytes` is the amount of write-ahead log
-- that a slot retains. `rows` reports whether it also keeps VACUUM from removing dead rows.
SELECT
    s.slot_name::text AS name,
    COALESCE(pg_wal_lsn_diff(pg_current_wal_lsn(), s.restart_lsn), 0)::bigint AS bytes,
    (s.xmin IS NOT NULL OR s.catalog_xmin IS NOT NULL)::boolean AS rows
FROM pg_catalog.pg_replication_slots s
WHERE NOT s.active
ORDER BY s.slot_name;

-- name: IndexSizes :many
-- Returns the size and the estimated number of entries of each outbox index, largest first.
-- `entries` is -1 before the first VACUUM or ANALYZE. `bytes` is 0 for an index that is dropped
-- while this query runs.
SELECT
    c.relname::text AS name,
    COALESCE(pg_relation_size(c.oid), 0)::bigint AS bytes,
    c.reltuples::float8 AS entries
FROM pg_catalog.pg_index i
JOIN pg_catalog.pg_class t ON t.oid = i.indrelid
JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid
WHERE t.relnamespace = to_regnamespace('events')
    AND starts_with(t.relname, 'outbox')
ORDER BY bytes DESC;

-- name: OldestPublishedDays :one
-- Returns the age of the oldest published_at among the first page_size events, or 0 if there is
-- none. published_at has no index, but events are published roughly in id order. It ignores events
-- with a retry, dead letter or resend, which outlive any retention.
--
-- OFFSET 0 forces an index lookup for each event, instead of a scan of all of events.outbox_owed.
-- Indexes: outbox_pkey, outbox_owed_pkey.
SELECT COALESCE(extract(epoch FROM now() - min(page.published_at)) / 86400, 0)::float8 AS days
FROM (
    SELECT o.id, o.published_at
    FROM events.outbox o
    ORDER BY o.id
    LIMIT sqlc.arg(page_size)::bigint
) page
WHERE isfinite(page.published_at)
    AND NOT EXISTS (
        SELECT FROM events.outbox_owed w
        WHERE w.outbox_id = page.id
        OFFSET 0
    );
