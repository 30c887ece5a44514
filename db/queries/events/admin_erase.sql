-- Erases all data of one aggregate (the entity that events are about), for `outbox erase`. That
-- includes copies of its events, error texts that may quote them, and samples in the planner's
-- statistics. internal/operate/erase explains the order in which the queries run.
--
-- A refused message is an incoming message that the inbox could not store as a normal event. It is
-- stored under an aggregate of its own, but may contain data of the erased one.

-- name: ErasableTables :many
-- Returns the tables that can hold data of an aggregate. `form` is one of:
--   own     A table of the outbox.
--   audit   The audit table.
--   copies  A table with the columns that admin.CopyTable writes. Without the column kept_by it may
--           be an unrelated table, so it counts only if the role may read or insert into it.
--
-- `hidden` reports whether row-level security may hide rows of the table from this role.
SELECT
    t.schema::text AS schema,
    t.name::text AS name,
    t.form::text AS form,
    (
        row_security_active(t.oid)
        AND (
            SELECT
                bool_or(
                    p.polpermissive
                    AND p.polcmd = '*'
                    AND pg_get_expr(p.polqual, p.polrelid) = 'true'
                )
                    AND bool_and(p.polpermissive)
            FROM pg_catalog.pg_policy p
            WHERE p.polrelid = t.oid
                AND EXISTS (
                    SELECT FROM unnest(p.polroles) r
                    WHERE CASE r WHEN 0 THEN true ELSE pg_has_role(r, 'USAGE') END
                )
        ) IS NOT TRUE
    )::boolean AS hidden
FROM (
    SELECT
        c.oid,
        n.nspname AS schema,
        c.relname AS name,
        CASE
            WHEN n.nspname = 'events'
                AND c.relname IN ('outbox', 'outbox_scheduled', 'outbox_action', 'outbox_minute')
            THEN 'own'
            WHEN n.nspname = 'audit'
                AND c.relname = 'events'
                AND k.columns @> '{outbox_id int8, aggregate_type text, aggregate_id uuid}'
            THEN 'audit'
            WHEN k.columns @> '{id int8, event jsonb}'
                AND (k.columns @> '{kept_by text}' OR has_table_privilege(c.oid, 'SELECT, INSERT'))
            THEN 'copies'
        END AS form
    FROM pg_catalog.pg_class c
    JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    CROSS JOIN LATERAL (
        SELECT array_agg(a.attname || ' ' || y.typname) AS columns
        FROM pg_catalog.pg_attribute a
        JOIN pg_catalog.pg_type y ON y.oid = a.atttypid
        WHERE a.attrelid = c.oid
            AND a.attnum > 0
    ) k
    WHERE c.relkind IN ('r', 'p')
        AND NOT c.relispartition
        AND c.relpersistence <> 't'
) t
WHERE t.form IS NOT NULL
ORDER BY t.schema <> 'events', t.schema, t.name;

-- name: EventsOfAggregate :many
-- Returns the ids of an aggregate's events.
-- Index: outbox_aggregate_idx.
SELECT o.id
FROM events.outbox o
WHERE o.aggregate_type = sqlc.arg(aggregate_type)
    AND o.aggregate_id = sqlc.arg(aggregate_id);

-- name: KnowsAggregateType :one
-- Reports whether an event, a scheduled event, the catalogue or the record of an erasure has one of
-- the aggregate types. That record is TYPE/UUID. The last three tables are scanned, but only if
-- events.outbox has no such event.
-- Index: outbox_aggregate_idx.
SELECT (
    EXISTS (SELECT FROM events.outbox o WHERE o.aggregate_type = ANY (sqlc.arg(types)::text[]))
        OR EXISTS (SELECT FROM events.outbox_type t WHERE t.aggregate_types && sqlc.arg(types)::text[])
        OR EXISTS (
            SELECT FROM events.outbox_scheduled s
            WHERE s.aggregate_type = ANY (sqlc.arg(types)::text[])
        )
        OR EXISTS (
            SELECT FROM events.outbox_action a
            WHERE a.verb = 'erase' AND left(a.about, -37) = ANY (sqlc.arg(types)::text[])
        )
)::boolean AS known;

-- name: RefusedMessages :many
-- Returns all refused messages, so that the caller can find those about the aggregate.
-- Index: outbox_event_type_occurred_idx.
SELECT o.id, o.aggregate_id, (o.payload -> 'data')::jsonb AS data
FROM events.outbox o
WHERE o.event_type = sqlc.arg(refused_type)::text;

-- name: CountScheduledOfAggregate :one
-- Counts an aggregate's scheduled events. It scans the whole table, because an index for this rare
-- query would slow down every publisher.
SELECT count(*)
FROM events.outbox_scheduled s
WHERE s.aggregate_type = sqlc.arg(aggregate_type)
    AND s.aggregate_id = sqlc.arg(aggregate_id);

-- name: CountFailuresOf :one
-- Counts the rows that can hold error texts of the given events, and are deleted with them.
-- Indexes: outbox_owed_pkey, outbox_attempt_pkey.
SELECT
    (
        SELECT count(*)
        FROM events.outbox_owed w
        WHERE w.outbox_id = ANY (sqlc.arg(ids)::bigint[])
    ) AS owed,
    (
        SELECT count(*)
        FROM events.outbox_attempt a
        WHERE a.outbox_id = ANY (sqlc.arg(ids)::bigint[])
    ) AS attempts;

-- name: ActionsQuoting :many
-- Returns the operator actions that affected the given events and have a text in `about`. That text
-- says how the events were selected, and can quote an error. The query scans the whole table,
-- because the && operator would take quadratic time on large arrays.
SELECT a.id
FROM events.outbox_action a
WHERE a.about <> ''
    AND a.id IN (
        SELECT u.action
        FROM (
            SELECT
                b.id AS action,
                unnest(b.outbox_ids) AS id
            FROM events.outbox_action b
        ) u
        WHERE u.id = ANY (sqlc.arg(ids)::bigint[])
    );

-- name: ClearActions :execrows
-- Clears the text of the actions that ActionsQuoting has found.
-- Index: outbox_action_pkey.
UPDATE events.outbox_action
SET about = ''
WHERE id = ANY (sqlc.arg(ids)::uuid[]);

-- name: CountMinutesQuoting :one
-- Counts the rows of per-minute statistics that may quote the given aggregates. `counts -> 'away'`
-- holds the error of each unavailable receiver. An error that names no aggregate counts too. The
-- query scans the whole table, which holds one day.
SELECT count(*)
FROM events.outbox_minute m
WHERE EXISTS (
    SELECT FROM jsonb_each(m.counts -> 'away') outage
    WHERE outage.value ->> 'reason' <> ''
        AND (outage.value ->> 'aggregate' = ANY (sqlc.arg(aggregate_ids)::text[])) IS NOT FALSE
);

-- name: ClearMinutes :execrows
-- Removes the errors that CountMinutesQuoting finds, and keeps only the start time of each outage.
UPDATE events.outbox_minute m
SET counts = jsonb_set(
    m.counts,
    '{away}',
    (
        SELECT jsonb_object_agg(
            outage.key,
            CASE
                WHEN outage.value ->> 'aggregate' <> ALL (sqlc.arg(aggregate_ids)::text[])
                THEN outage.value
                ELSE jsonb_build_object('since', outage.value -> 'since')
            END
        )
        FROM jsonb_each(m.counts -> 'away') outage
    )
)
WHERE EXISTS (
    SELECT FROM jsonb_each(m.counts -> 'away') outage
    WHERE outage.value ->> 'reason' <> ''
        AND (outage.value ->> 'aggregate' = ANY (sqlc.arg(aggregate_ids)::text[])) IS NOT FALSE
);

-- name: LockErasure :exec
-- Takes the erasure lock until the transaction ends. It waits for other erasures, and for a
-- backfill of the audit table, which copies events without locking them.
SELECT pg_advisory_xact_lock(sqlc.arg(lock_key)::int, 0);

-- name: AnnounceErasure :exec
-- Makes workers drop the events that they have queued in memory. They poll this counter with
-- ReaderStates.
UPDATE events.outbox_subscriber
SET erasures = erasures + 1;

-- name: EraseScheduled :execrows
-- Deletes an aggregate's scheduled events.
DELETE FROM events.outbox_scheduled s
WHERE s.aggregate_type = sqlc.arg(aggregate_type)
    AND s.aggregate_id = sqlc.arg(aggregate_id);

-- name: LockAggregate :many
-- Locks an aggregate's events and the given refused messages. `blocks` is true for an event that is
-- in retry, and so blocks the later events of its aggregate.
-- Indexes: outbox_aggregate_idx, outbox_pkey.
SELECT
    o.id,
    ((o.published_at IS NULL AND o.next_retry_at < 'infinity') IS TRUE)::boolean AS blocks
FROM events.outbox o
WHERE o.id = ANY (
    sqlc.arg(refused)::bigint[]
        || ARRAY(
            SELECT e.id
            FROM events.outbox e
            WHERE e.aggregate_type = sqlc.arg(aggregate_type)
                AND e.aggregate_id = sqlc.arg(aggregate_id)
        )
)
ORDER BY o.id
FOR UPDATE;

-- name: SetErasing :exec
-- While the setting is 'on', this transaction may delete undelivered events. The triggers of
-- events.outbox normally prevent that.
SELECT set_config('outbox.erasing', sqlc.arg(setting)::text, true);

-- name: EraseEvents :execrows
-- Deletes the given events. Foreign keys and triggers delete their attempts and delivery state.
-- Index: outbox_pkey.
DELETE FROM events.outbox
WHERE id = ANY (sqlc.arg(ids)::bigint[]);

-- name: TablesWithStatistics :many
-- Returns the given tables for which pg_stats holds samples of event data, in the table itself or
-- in a partition. It checks the columns that events.outbox_drop_statistics clears. `owned` reports
-- whether the role has the privileges of the table's owner. OFFSET 0 keeps each EXISTS from being
-- planned as a join.
SELECT
    (n.nspname || '.' || c.relname)::text AS name,
    format('%I.%I', n.nspname, c.relname)::text AS quoted,
    pg_has_role(c.relowner, 'USAGE')::boolean AS owned
FROM pg_catalog.pg_class c
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 'p')
    AND n.nspname || '.' || c.relname = ANY (sqlc.arg(names)::text[])
    AND EXISTS (
        SELECT FROM pg_catalog.pg_class p
        JOIN pg_catalog.pg_namespace m ON m.oid = p.relnamespace
        JOIN pg_catalog.pg_attribute a ON a.attrelid = p.oid
        WHERE
            p.oid = ANY (
                c.oid || ARRAY(SELECT t.relid::oid FROM pg_partition_tree(c.oid) t (relid))
            )
            AND CASE
                WHEN c.oid = 'events.outbox'::regclass THEN a.attname IN ('payload', 'last_error')
                ELSE a.attname IN ('payload', 'last_error', 'event')
                    OR n.nspname = 'events' AND a.attstattarget = 0
            END
            AND EXISTS (
                SELECT FROM pg_catalog.pg_stats s
                WHERE s.schemaname = m.nspname
                    AND s.tablename = p.relname
                    AND s.attname = a.attname
                OFFSET 0
            )
        OFFSET 0
    )
ORDER BY 1;

-- name: DropStatistics :exec
-- Removes the samples of event data from a table's statistics. `quoted` is the table's name as
-- TablesWithStatistics returns it.
SELECT events.outbox_drop_statistics(sqlc.arg(quoted)::text::regclass);

-- name: TablesWithoutIdentity :many
-- Returns the given tables that refuse DELETE, because a publication needs their replica identity
-- and they have no primary key. `owned` is as in TablesWithStatistics.
SELECT
    (n.nspname || '.' || c.relname)::text AS name,
    format('%I.%I', n.nspname, c.relname)::text AS quoted,
    pg_has_role(c.relowner, 'USAGE')::boolean AS owned
FROM pg_catalog.pg_class c
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind = 'r'
    AND c.relreplident = 'd'
    AND n.nspname || '.' || c.relname = ANY (sqlc.arg(names)::text[])
    AND NOT EXISTS (SELECT FROM pg_catalog.pg_index i WHERE i.indrelid = c.oid AND i.indisprimary)
    AND EXISTS (
        SELECT FROM pg_catalog.pg_publication_tables t
        JOIN pg_catalog.pg_publication p ON p.pubname = t.pubname
        WHERE p.pubdelete AND t.schemaname = n.nspname AND t.tablename = c.relname
    )
ORDER BY 1;
