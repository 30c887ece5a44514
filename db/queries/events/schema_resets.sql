-- Recognises a database that is being restored, or that was reset under a worker.

-- name: RestoreSigns :one
-- Looks for an unfinished restore. A dump creates functions, tables, rows, keys, indexes, triggers
-- and foreign keys, in that order. The query needs no privileges, and works on an empty database.
--
--   bare     The schema has begun, but none of its tables has a trigger or a foreign key, which is
--            made of triggers. Before outbox_mark was added, all triggers depended on
--            events.outbox and could be lost with it, so a key must then be missing too.
--   pid      A session of pg_restore in this database, or 0 if all have been idle for idle_s
--            seconds. A session whose state this role may not see counts as busy.
--   unkeyed  A table lacks its primary key. A parallel restore finishes each table separately.
WITH ours AS (
    SELECT
        c.relname,
        EXISTS (SELECT FROM pg_catalog.pg_trigger t WHERE t.tgrelid = c.oid) AS has_trigger,
        EXISTS (
            SELECT FROM pg_catalog.pg_index i WHERE i.indrelid = c.oid AND i.indisprimary
        ) AS has_key
    FROM pg_catalog.pg_class c
    WHERE c.relnamespace = to_regnamespace('events')
        AND c.relname = ANY (sqlc.arg(keyed_tables)::text[]::name[])
)
SELECT
    (
        EXISTS (
            SELECT FROM pg_catalog.pg_proc p
            WHERE p.proname = 'outbox_schema_version'
                AND p.pronamespace = to_regnamespace('events')
        )
        AND NOT EXISTS (SELECT FROM ours o WHERE o.has_trigger)
        AND (
            EXISTS (SELECT FROM ours o WHERE o.relname = 'outbox_mark')
            OR NOT EXISTS (SELECT FROM ours o WHERE o.relname = 'outbox_meta' AND o.has_key)
        )
    )::boolean AS bare,
    (
        SELECT COALESCE(min(a.pid), 0)
        FROM pg_stat_get_activity(NULL) a
        JOIN pg_catalog.pg_database d ON d.oid = a.datid
        WHERE d.datname = current_database()
            AND a.application_name = 'pg_restore'
            AND (
                a.state = 'idle'
                AND a.state_change < now() - make_interval(secs => sqlc.arg(idle_s)::float8)
            ) IS NOT TRUE
    )::int AS pid,
    EXISTS (SELECT FROM ours o WHERE NOT o.has_key)::boolean AS unkeyed;

-- name: OutboxIdentity :one
-- Returns the namespace of the public ids, or the zero UUID if it is missing, and the OID of its
-- table. A reset changes the first, and a restore the second. ReaderStates returns both too.
SELECT
    COALESCE(
        (SELECT m.namespace FROM events.outbox_meta m WHERE m.singleton),
        '00000000-0000-0000-0000-000000000000'
    )::uuid AS namespace,
    'events.outbox_meta'::regclass::oid::bigint AS table_oid;

-- name: CanAddNamespace :one
-- Reports whether AddNamespace with only_if_reset would leave a row in events.outbox_meta. Another
-- worker may just have added that row.
SELECT (
    has_table_privilege('events.outbox_meta', 'INSERT')
    AND (EXISTS (SELECT FROM events.outbox_meta) OR NOT EXISTS (SELECT FROM events.outbox_subscriber))
)::boolean;

-- name: AddNamespace :execrows
-- Recreates the lost row of events.outbox_meta. With only_if_reset, it does nothing while any
-- subscriber is registered.
--
-- The lost row also recorded whether the service itself had created events.outbox. The new row
-- assumes so (`adopted`), which keeps `migrate down` from dropping the table.
INSERT INTO events.outbox_meta (singleton, namespace, adopted)
SELECT true, sqlc.arg(namespace)::uuid, true
WHERE NOT (sqlc.arg(only_if_reset)::boolean AND EXISTS (SELECT FROM events.outbox_subscriber))
    AND NOT EXISTS (SELECT FROM events.outbox_meta)
ON CONFLICT DO NOTHING;

-- name: MayReadEndpoints :one
-- Reports whether the role may run Endpoints.
SELECT COALESCE(
    has_table_privilege(to_regclass('events.outbox_meta')::oid, 'SELECT')
        AND has_table_privilege(to_regclass('events.outbox_home')::oid, 'SELECT'),
    false
)::boolean;

-- name: Endpoints :one
-- Tells production from its copies.
--
--   production  Production's Neon endpoint, or ''.
--   server      The server's own Neon endpoint, or ''.
--   recordable  Whether events.outbox_home is empty, and this role may record the database.
--   restored    Whether a row of that table came from a dump, or by logical replication. Either
--               writes the row anew, into a table with another OID or on another server. A physical
--               copy and a rewrite of the table keep the OID and the system identifier. pg_upgrade
--               keeps the OID and the row's xmin.
SELECT
    COALESCE((SELECT m.production_endpoint FROM events.outbox_meta m), '')::text AS production,
    COALESCE(current_setting('neon.endpoint_id', true), '')::text AS server,
    (
        NOT EXISTS (SELECT FROM events.outbox_home)
        AND has_function_privilege(to_regproc('events.outbox_record_endpoint'), 'EXECUTE') IS TRUE
    )::boolean AS recordable,
    EXISTS (
        SELECT FROM events.outbox_home h
        WHERE h.table_oid <> h.tableoid
            OR (
                h.system_id <> (pg_catalog.pg_control_system()).system_identifier
                AND h.written_by <> h.xmin::text
            )
    )::boolean AS restored;

-- name: RecordEndpoint :exec
-- Records this database and its endpoint as production's, unless that is decided already.
SELECT events.outbox_record_endpoint();

-- name: DeclareProduction :execrows
-- Replaces the record of production with this server's endpoint, if it has one. RecordEndpoint then
-- adds the database. With `off`, nothing is recorded until the next declaration.
WITH decided AS (
    INSERT INTO events.outbox_endpoint (recordable)
    VALUES (CASE
        WHEN sqlc.arg(off)::boolean OR current_setting('neon.endpoint_id', true) <> '' THEN ''
    END)
    ON CONFLICT (singleton) DO UPDATE SET recordable = EXCLUDED.recordable
),
forgotten AS (DELETE FROM events.outbox_home)
UPDATE events.outbox_meta
SET production_endpoint = CASE
    WHEN NOT sqlc.arg(off)::boolean THEN NULLIF(current_setting('neon.endpoint_id', true), '')
END
WHERE singleton;
