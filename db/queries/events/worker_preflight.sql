-- Finds settings and policies that can stop a worker even though the schema is complete. The main
-- callers are internal/worker/preflight and `outbox doctor`. No query reads a table of the outbox.

-- name: Obstacles :one
-- Returns the session's role, and the settings that matter to a worker.
--
--   tracked       Whether track_activities is on, or the role may turn it on, as workers do.
--   triggers_off  Whether session_replication_role disables ordinary triggers.
--   notify_queue  How full the server's NOTIFY queue is, from 0 to 1.
SELECT
    current_user::text AS role,
    session_user::text AS login,
    (
        current_setting('track_activities')::boolean
        OR has_parameter_privilege('track_activities', 'SET')
    )::boolean AS tracked,
    current_setting('default_transaction_read_only')::boolean AS read_only,
    (current_setting('session_replication_role') = 'replica')::boolean AS triggers_off,
    current_database()::text AS database,
    pg_notification_queue_usage()::float8 AS notify_queue;

-- name: RowSecurity :many
-- Returns the outbox tables in which row-level security may hide rows from a role.
--
--   commands  The commands to check, as in pg_policy: r (SELECT), a (INSERT), w (UPDATE) and d
--             (DELETE).
--   workers   Whether to check the roles of connected workers as well as the current role.
--   closed    True if one of the commands is not permitted by any policy.
WITH
-- guarded: the tables with row-level security, and the commands that a worker runs on each.
guarded AS MATERIALIZED (
    SELECT
        c.oid, c.relowner, c.relforcerowsecurity,
        c.relname::text AS name,
        CASE c.relname
            WHEN 'outbox' THEN 'rw'
            WHEN 'outbox_meta' THEN 'r'
            WHEN 'outbox_owed' THEN 'rawd'
            WHEN 'outbox_subscriber' THEN 'raw'
            WHEN 'outbox_group' THEN 'raw'
            WHEN 'outbox_mark' THEN 'rawd'
            WHEN 'outbox_period' THEN 'rawd'
            WHEN 'outbox_receipt' THEN 'rd'
        END AS commands
    FROM pg_catalog.pg_class c
    WHERE c.relrowsecurity
        AND c.relnamespace = to_regnamespace('events')
        AND c.relname LIKE 'outbox%'
),
-- restricted: the roles to which each table's policies apply. A worker may have used SET ROLE, so
-- the query considers every role that the worker's login role is a member of.
restricted AS (
    SELECT
        g.oid, g.name, g.commands,
        current_user::name AS role,
        'USAGE' AS reach
    FROM guarded g
    WHERE row_security_active(g.oid)
    UNION
    SELECT g.oid, g.name, g.commands, w.usename, 'MEMBER'
    FROM guarded g, pg_catalog.pg_stat_activity w
    WHERE sqlc.arg(workers)::boolean
        AND w.datname = current_database()
        AND starts_with(w.application_name, 'outbox/owner')
        AND w.usename <> session_user
        AND NOT EXISTS (
            SELECT FROM pg_catalog.pg_roles x
            WHERE
                (
                    x.rolsuper
                    OR x.rolbypassrls
                    OR x.oid = g.relowner AND NOT g.relforcerowsecurity
                )
                AND pg_has_role(w.usesysid, x.oid, 'MEMBER')
        )
),
-- allowed: for each table, role and command, whether the policies permit some rows or all rows.
allowed AS (
    SELECT
        g.name, g.role,
        COALESCE(bool_or(p.polpermissive), false) AS some_rows,
        COALESCE(
            bool_or(p.polpermissive AND p.unconditional)
                AND bool_and(p.polpermissive OR p.unconditional),
            false
        ) AS all_rows
    FROM restricted g
    JOIN unnest(sqlc.arg(commands)::text[]) AS wanted (command)
        ON strpos(g.commands, wanted.command) > 0
    LEFT JOIN LATERAL (
        SELECT
            y.polpermissive,
            pg_get_expr(COALESCE(y.polqual, y.polwithcheck), y.polrelid) = 'true' AS unconditional
        FROM pg_catalog.pg_policy y
        WHERE y.polrelid = g.oid
            AND y.polcmd::text IN ('*', wanted.command)
            AND EXISTS (
                SELECT FROM unnest(y.polroles) AS r (role)
                WHERE CASE r.role
                    WHEN 0 THEN true
                    ELSE pg_has_role(g.role, r.role, g.reach)
                END
            )
        OFFSET 0
    ) p ON true
    GROUP BY g.name, g.role, wanted.command
)
SELECT
    a.name::text AS name,
    a.role::text AS role,
    (NOT bool_and(a.some_rows))::boolean AS closed
FROM allowed a
GROUP BY a.name, a.role
HAVING NOT bool_and(a.all_rows)
ORDER BY a.name, a.role;

-- name: IsWorkerRole :one
-- Reports whether the role may set published_at or record attempts. The roles of operators and
-- viewers may do neither.
SELECT (
    has_column_privilege('events.outbox', 'published_at', 'UPDATE')
    OR COALESCE(has_table_privilege(to_regclass('events.outbox_attempt')::oid, 'INSERT'), true)
)::boolean;

-- name: IsPublisherRole :one
-- Reports whether the role may insert events.
SELECT has_column_privilege('events.outbox', 'payload', 'INSERT')::boolean;

-- name: SetRole :exec
-- Runs SET ROLE, which takes no parameter.
SELECT set_config('role', sqlc.arg(role)::text, false);

-- name: ServerTime :one
-- Returns the database's clock, so that the caller can detect clock skew.
SELECT clock_timestamp()::timestamptz AS now;
