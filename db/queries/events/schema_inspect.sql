-- Inspects the installed schema and the role's privileges, and controls notifications. Workers run
-- these checks before they start (internal/worker/preflight). `outbox migrate` and `outbox doctor`
-- use them too.

-- name: SchemaThere :one
-- Reports whether the schema's version function and the table events.outbox exist. It works on an
-- empty database. unfinished is true between the parts of the goose script from version 0.
SELECT
    (to_regprocedure('events.outbox_schema_version()') IS NOT NULL)::boolean AS versioned,
    (to_regclass('events.outbox') IS NOT NULL)::boolean AS table_there,
    COALESCE(
        obj_description(to_regclass('events.outbox_meta'), 'pg_class') LIKE 'installing %', false
    )::boolean AS unfinished,
    current_database()::text AS database,
    pg_is_in_recovery() AS in_recovery,
    (current_setting('server_version_num')::int / 10000)::int AS server_major;

-- name: SchemaFacts :one
-- Returns the namespace from which the events' public UUIDs are derived, or the zero UUID if it is
-- missing. It also returns the server's limit on prepared transactions, and the session's roles.
SELECT
    COALESCE(
        (SELECT m.namespace FROM events.outbox_meta m), '00000000-0000-0000-0000-000000000000'
    )::uuid AS namespace,
    current_setting('max_prepared_transactions')::int AS max_prepared_transactions,
    session_user::text AS login,
    current_user::text AS role;

-- name: IDSequence :one
-- Finds the sequence of events.outbox.id. It prefers the sequence that the column uses, then one
-- that the column owns, and then one with the name that BIGSERIAL would give it. It returns no row
-- if there is none.
--
--   drawn  Whether the sequence supplies the column's DEFAULT or identity values.
--   owned  Whether the sequence is OWNED BY the column.
--   owner  The table that owns the sequence, or ''.
SELECT
    format('%I.%I', n.nspname, c.relname)::text AS name,
    s.seqcache AS cache,
    (used.objid IS NOT NULL OR COALESCE(owned.deptype = 'i', false))::boolean AS drawn,
    COALESCE(
        owned.refobjid = id.attrelid AND owned.refobjsubid = id.attnum, false
    )::boolean AS owned,
    COALESCE(owned.refobjid::regclass::text, '')::text AS owner,
    COALESCE(has_sequence_privilege(s.seqrelid, 'SELECT'), false)::boolean AS readable
FROM pg_catalog.pg_attribute id
JOIN pg_catalog.pg_sequence s ON true
JOIN pg_catalog.pg_class c ON c.oid = s.seqrelid
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
LEFT JOIN pg_catalog.pg_attrdef d
    ON d.adrelid = id.attrelid
    AND d.adnum = id.attnum
LEFT JOIN pg_catalog.pg_depend used
    ON used.classid = 'pg_attrdef'::regclass
    AND used.objid = d.oid
    AND used.refclassid = 'pg_class'::regclass
    AND used.refobjid = s.seqrelid
LEFT JOIN pg_catalog.pg_depend owned
    ON owned.classid = 'pg_class'::regclass
    AND owned.objid = s.seqrelid
    AND owned.refclassid = 'pg_class'::regclass
    AND owned.refobjsubid > 0
    AND owned.deptype IN ('a', 'i')
WHERE id.attrelid = to_regclass('events.outbox')
    AND id.attname = 'id'
    AND (
        used.objid IS NOT NULL
        OR (owned.refobjid = id.attrelid AND owned.refobjsubid = id.attnum)
        OR s.seqrelid = to_regclass('events.outbox_id_seq')
    )
ORDER BY 3 DESC, 4 DESC
LIMIT 1;

-- name: ClearSearchPath :one
-- Makes PostgreSQL print schema-qualified names, until the transaction ends.
SELECT set_config('search_path', '', true);

-- name: SchemaObjects :many
-- Returns a row for each object or property of the given tables and of the outbox's functions, with
-- its definition as PostgreSQL prints it. Package migrations compares the rows with the expected
-- schema. `valid` is false for an object that is disabled or not validated. Run ClearSearchPath
-- first.
--
-- `known` has the digests of the rows that the caller expects. Those rows are left out. For each
-- digest that matches no object, a row of kind 'absent' has the digest as its name.
--
-- The pg_get_* functions lock the table that they describe, and fail on some objects. So they must
-- never appear in a condition, where PostgreSQL could call them for unrelated objects. A WHERE
-- omits the objects that were dropped concurrently. It tests the results of those functions, so
-- MATERIALIZED keeps that test from being pushed down.
WITH
-- relation: the given tables, or views that have taken their names.
relation AS MATERIALIZED (
    SELECT
        c.oid,
        c.relname::text AS name,
        c.relkind, c.relpersistence, c.reloptions, c.relreplident
    FROM pg_catalog.pg_class c
    WHERE c.relnamespace = to_regnamespace('events')
        AND c.relkind IN ('r', 'p', 'v', 'm', 'f')
        AND c.relname = ANY (sqlc.arg(tables)::text[])
),
-- col: their columns.
col AS (
    SELECT
        r.name AS relation,
        a.attrelid, a.attnum, a.attname, a.atttypid, a.atttypmod, a.attnotnull, a.attstattarget
    FROM relation r
    JOIN pg_catalog.pg_attribute a
        ON a.attrelid = r.oid
        AND a.attnum > 0
        AND NOT a.attisdropped
),
-- described: the objects. The columns are named like the fields in Go, so both give the same JSON.
described AS MATERIALIZED (
    SELECT
        'table' AS "Kind",
        r.name AS "Relation", r.name AS "Name", true AS "Valid",
        CASE r.relkind
            WHEN 'r' THEN 'a table'
            WHEN 'p' THEN 'a partitioned table'
            WHEN 'f' THEN 'a foreign table'
            ELSE 'a view'
        END AS "Definition"
    FROM relation r
    UNION ALL
    SELECT
        'write-ahead log of table',
        r.name, r.name, true,
        CASE r.relpersistence WHEN 'u' THEN 'off' ELSE 'on' END
    FROM relation r
    WHERE r.relkind = 'r'
    UNION ALL
    -- UPDATE and DELETE fail on a table that is in a publication and has no replica identity. The
    -- default identity is the primary key, which has its own row below.
    SELECT
        'replica identity of table',
        r.name, r.name, true,
        'there, or not needed'
    FROM relation r
    WHERE r.relreplident IN ('d', 'f')
        OR EXISTS (
            SELECT FROM pg_catalog.pg_index i
            WHERE i.indrelid = r.oid
                AND i.indisreplident
        )
        OR NOT EXISTS (
            SELECT FROM pg_catalog.pg_publication p
            WHERE (p.pubupdate OR p.pubdelete)
                AND (
                    -- A publication of all tables lists its exceptions (PostgreSQL 19).
                    p.puballtables <> EXISTS (
                        SELECT FROM pg_catalog.pg_publication_rel t
                        WHERE t.prpubid = p.oid
                            AND t.prrelid = r.oid
                    )
                    OR p.oid IN (
                        SELECT s.pnpubid
                        FROM pg_catalog.pg_publication_namespace s
                        WHERE s.pnnspid = to_regnamespace('events')
                    )
                )
        )
    UNION ALL
    SELECT
        'column',
        c.relation, c.attname, true,
        format_type(c.atttypid, c.atttypmod)
    FROM col c
    UNION ALL
    SELECT 'NOT NULL of column', c.relation, c.attname, true, 'NOT NULL'
    FROM col c
    WHERE c.attnotnull
    UNION ALL
    SELECT
        'default of column',
        c.relation, c.attname, true,
        replace(pg_get_expr(d.adbin, d.adrelid), 'CURRENT_TIMESTAMP', 'now()')
    FROM col c
    JOIN pg_catalog.pg_attrdef d
        ON d.adrelid = c.attrelid
        AND d.adnum = c.attnum
    UNION ALL
    SELECT
        'statistics target of column',
        c.relation, c.attname, true,
        c.attstattarget::text
    FROM col c
    WHERE c.attstattarget >= 0
    UNION ALL
    SELECT
        'function',
        '',
        format('%I(%s)', p.proname, pg_get_function_identity_arguments(p.oid)),
        true,
        pg_get_functiondef(p.oid)
    FROM pg_catalog.pg_proc p
    WHERE p.pronamespace = to_regnamespace('events')
        AND (
            starts_with(p.proname, 'outbox')
            OR p.proname IN ('publish', 'aggregate_id', 'schedule', 'cancel')
        )
        AND p.prokind = 'f'
    UNION ALL
    SELECT
        'EXECUTE on function',
        '',
        format('%I(%s)', p.proname, pg_get_function_identity_arguments(p.oid)),
        true,
        CASE
            WHEN NOT has_function_privilege('public', p.oid, 'EXECUTE') THEN 'revoked from PUBLIC'
            -- If PUBLIC may register subscribers, every role is a worker and may call the workers'
            -- functions. The grant is then not reported as a difference.
            WHEN p.prorettype <> 'trigger'::regtype
                AND EXISTS (
                    SELECT FROM pg_catalog.pg_class c
                    WHERE c.relnamespace = p.pronamespace
                        AND c.relname = 'outbox_subscriber'
                        AND has_table_privilege('public', c.oid, 'INSERT')
                )
            THEN 'revoked from PUBLIC'
            ELSE 'granted to PUBLIC'
        END
    FROM pg_catalog.pg_proc p
    WHERE p.pronamespace = to_regnamespace('events')
        AND p.prosecdef
    UNION ALL
    -- Only PostgreSQL 15 qualifies the view's columns.
    SELECT 'view', '', c.relname, true, replace(pg_get_viewdef(c.oid), 'outbox_failed.', '')
    FROM pg_catalog.pg_class c
    WHERE c.relnamespace = to_regnamespace('events')
        AND c.relname = 'outbox_failures'
    UNION ALL
    SELECT
        'trigger',
        r.name, t.tgname,
        t.tgenabled IN ('O', 'A'),
        pg_get_triggerdef(t.oid)
    FROM relation r
    JOIN pg_catalog.pg_trigger t
        ON t.tgrelid = r.oid
        AND NOT t.tgisinternal
    UNION ALL
    SELECT
        CASE k.contype
            WHEN 'p' THEN 'primary key'
            WHEN 'f' THEN 'foreign key'
            ELSE 'check'
        END,
        r.name, k.conname,
        k.convalidated
            AND NOT EXISTS (
                SELECT FROM pg_catalog.pg_trigger t
                WHERE t.tgconstraint = k.oid
                    AND t.tgenabled NOT IN ('O', 'A')
            ),
        pg_get_constraintdef(k.oid)
    FROM relation r
    JOIN pg_catalog.pg_constraint k
        ON k.conrelid = r.oid
        AND k.contype IN ('p', 'f', 'c')
    UNION ALL
    SELECT
        'autovacuum setting',
        r.name,
        split_part(o.setting, '=', 1),
        true, o.setting
    FROM relation r, unnest(r.reloptions) AS o (setting)
    WHERE starts_with(o.setting, 'autovacuum')
    UNION ALL
    SELECT
        'index',
        r.name, c.relname,
        i.indisvalid AND i.indisready,
        CASE WHEN i.indisunique THEN 'UNIQUE ' ELSE '' END
            || regexp_replace(
                substring(pg_get_indexdef(i.indexrelid) FROM ' USING (.*)$'),
                ' WITH [(][^)]*[)]',
                ''
            )
    FROM relation r
    JOIN pg_catalog.pg_index i ON i.indrelid = r.oid
    JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid
    WHERE NOT EXISTS (
        SELECT FROM pg_catalog.pg_constraint k
        WHERE k.conindid = i.indexrelid
            AND k.contype = 'p'
    )
),
-- digested: each with half of the SHA-256 of its JSON. The text keeps the database's encoding,
-- because a conversion can fail.
digested AS (
    SELECT
        d.*,
        left(encode(sha256(convert_to(row_to_json(d)::text, getdatabaseencoding())), 'hex'), 32)
            AS digest
    FROM described d
    WHERE d."Definition" IS NOT NULL
)
SELECT
    o."Kind"::text AS kind,
    o."Relation"::text AS relation,
    o."Name"::text AS name,
    o."Valid"::boolean AS valid,
    o."Definition"::text AS definition
FROM digested o
WHERE o.digest NOT IN (SELECT unnest(sqlc.arg(known)::text[]))
UNION ALL
SELECT 'absent', '', k.digest, false, ''
FROM unnest(sqlc.arg(known)::text[]) AS k (digest)
WHERE k.digest NOT IN (SELECT o.digest FROM digested o);

-- name: NotifyMode :one
-- Returns the mode that decides when publishers send a NOTIFY for new events:
--   gated    Only while the worker sleeps. See poller_gate.sql.
--   always   In every transaction that publishes.
--   off      Never. This includes a trigger that has been disabled.
--   missing  Never, because the trigger does not exist.
SELECT COALESCE((
    SELECT
        CASE
            WHEN t.tgenabled IN ('O', 'A') THEN events.outbox_notify_mode()
            ELSE 'off'
        END
    FROM pg_catalog.pg_trigger t
    WHERE t.tgrelid = 'events.outbox'::regclass
        AND t.tgname = 'outbox_notify'
), 'missing')::text;

-- name: SetNotify :exec
-- Sets the mode that NotifyMode returns: 'gated', 'always' or 'off'.
SELECT events.outbox_set_notify(sqlc.arg(mode)::text);

-- name: MissingPrivileges :many
-- Returns the privileges that a worker needs and the current role does not have, in the syntax of
-- GRANT. If `archives` is set, the worker also needs to delete events. An object that is looked up
-- with to_regclass or to_regproc is not reported if it does not exist.
SELECT p.privilege::text
FROM (
    VALUES
        ('SELECT ON events.outbox', has_table_privilege('events.outbox', 'SELECT')),
        (
            'UPDATE (published_at, retry_count, last_error, next_retry_at) ON events.outbox',
            has_table_privilege('events.outbox', 'UPDATE')
                OR (
                    has_column_privilege('events.outbox', 'published_at', 'UPDATE')
                    AND has_column_privilege('events.outbox', 'retry_count', 'UPDATE')
                    AND has_column_privilege('events.outbox', 'last_error', 'UPDATE')
                    AND has_column_privilege('events.outbox', 'next_retry_at', 'UPDATE')
                )
        ),
        (
            'SELECT ON SEQUENCE ' || sqlc.arg(sequence)::text,
            has_sequence_privilege(to_regclass(sqlc.arg(sequence)::text)::oid, 'SELECT, USAGE')
        ),
        (
            'EXECUTE ON FUNCTION events.outbox_close_gate()',
            has_function_privilege('events.outbox_close_gate()', 'EXECUTE')
        ),
        (
            'EXECUTE ON FUNCTION events.outbox_record_endpoint',
            COALESCE(current_setting('neon.endpoint_id', true), '') = ''
                OR has_function_privilege(to_regproc('events.outbox_record_endpoint'), 'EXECUTE')
        ),
        (
            'DELETE ON events.outbox',
            NOT sqlc.arg(archives)::boolean OR has_table_privilege('events.outbox', 'DELETE')
        ),
        (
            'SELECT ON events.outbox_meta',
            has_any_column_privilege(to_regclass('events.outbox_meta')::oid, 'SELECT')
        )
) AS p (privilege, granted)
WHERE NOT p.granted
UNION ALL
SELECT 'EXECUTE ON FUNCTION events.outbox_' || f.name
FROM string_to_table(
    'unmarked settle move_due ranges bit blockers checkpoint scan fence', ' '
) AS f (name)
WHERE NOT has_function_privilege(to_regproc('events.outbox_' || f.name)::oid, 'EXECUTE')
UNION ALL
SELECT c.command || ' ON ' || t.name
FROM
    (
        VALUES
            ('events.outbox_owed', 'SELECT INSERT UPDATE DELETE'),
            ('events.outbox_mark', 'SELECT INSERT UPDATE DELETE'),
            ('events.outbox_period', 'SELECT INSERT UPDATE DELETE'),
            ('events.outbox_receipt', 'SELECT DELETE'),
            ('events.outbox_subscriber', 'SELECT INSERT UPDATE'),
            ('events.outbox_group', 'SELECT INSERT UPDATE'),
            ('events.outbox_home', 'SELECT'),
            ('events.outbox_attempt', 'SELECT INSERT'),
            ('events.outbox_minute', 'SELECT INSERT UPDATE DELETE'),
            ('events.outbox_type', 'SELECT INSERT UPDATE DELETE')
    ) AS t (name, commands),
    string_to_table(t.commands, ' ') AS c (command)
WHERE NOT has_table_privilege(to_regclass(t.name)::oid, c.command);

-- name: Notify :exec
-- Sends a notification when the transaction commits.
SELECT pg_notify(sqlc.arg(channel)::text, sqlc.arg(payload)::text);
