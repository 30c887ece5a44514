-- Copies published events to the table audit.events, for package audit. A copy is identified by the
-- event's id and occurred_at, because a restore can reuse ids.
--
-- The queries read the primary keys outbox_pkey and events_pkey. A (SELECT) around an array hides
-- its length from the planner, which might otherwise choose a sequential scan.

-- name: Record :execrows
-- Copies the given events if they are published and have no copy yet.
INSERT INTO audit.events (
    outbox_id, aggregate_type, aggregate_id, event_type, payload, occurred_at, published_at,
    retry_count, last_error, next_retry_at
)
SELECT
    o.id, o.aggregate_type, o.aggregate_id, o.event_type, o.payload, o.occurred_at, o.published_at,
    o.retry_count, o.last_error, o.next_retry_at
FROM events.outbox o
WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
    AND o.published_at IS NOT NULL
ON CONFLICT DO NOTHING;

-- name: Recorded :many
-- Returns the given events that have a copy. It also compares the event type, so that a different
-- event with the same key is not mistaken for a copy.
SELECT o.id
FROM events.outbox o
JOIN audit.events a
    ON a.outbox_id = o.id
    AND a.occurred_at = o.occurred_at
    AND a.event_type = o.event_type
WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
ORDER BY o.id;

-- name: NextPublished :one
-- Scans up to page_size events with ids above `after`, for a backfill. `missing` lists those that
-- are published but have no copy. Pass last_id as `after` to get the next page.
WITH range AS MATERIALIZED (
    SELECT o.id, o.occurred_at, o.event_type, o.published_at
    FROM events.outbox o
    WHERE o.id > sqlc.arg(after)::bigint
    ORDER BY o.id
    LIMIT sqlc.arg(page_size)::bigint
)
SELECT
    count(*) AS scanned,
    COALESCE(max(r.id), 0)::bigint AS last_id,
    ARRAY(
        SELECT m.id
        FROM range m
        WHERE m.published_at IS NOT NULL
            AND NOT EXISTS (
                SELECT FROM audit.events a
                WHERE a.outbox_id = m.id
                    AND a.occurred_at = m.occurred_at
                    AND a.event_type = m.event_type
            )
        ORDER BY m.id
    )::bigint[] AS missing
FROM range r;

-- name: Facts :one
-- Reports whether the schema audit and the table audit.events exist, and which privileges the role
-- has on them. The empty (SELECT) ensures that there is always one row.
--
-- `ours` is true if the table has the comment that `outbox audit create` sets, or else its columns
-- and primary key. A team may replace the comment, and pg_dump --no-comments omits it.
SELECT
    (n.oid IS NOT NULL)::boolean AS schema_there,
    (c.oid IS NOT NULL)::boolean AS there,
    quote_ident(current_user)::text AS role,
    COALESCE(
        obj_description(c.oid, 'pg_class') = 'made by outbox audit create'
            OR (
                ARRAY(
                    SELECT a.attname || ' ' || t.typname
                    FROM pg_catalog.pg_attribute a
                    JOIN pg_catalog.pg_type t ON t.oid = a.atttypid
                    WHERE a.attrelid = c.oid
                ) @> ARRAY[
                    'outbox_id int8', 'aggregate_type text', 'aggregate_id uuid', 'event_type text',
                    'payload jsonb', 'occurred_at timestamptz', 'published_at timestamptz',
                    'retry_count int4', 'last_error text', 'next_retry_at timestamptz',
                    'recorded_at timestamptz'
                ]
                AND ARRAY(
                    SELECT a.attname::text
                    FROM pg_catalog.pg_constraint k
                    JOIN pg_catalog.pg_attribute a
                        ON a.attrelid = k.conrelid
                        AND a.attnum = ANY (k.conkey)
                    WHERE k.conrelid = c.oid
                        AND k.contype = 'p'
                    ORDER BY a.attname
                ) = ARRAY['occurred_at', 'outbox_id']
            ),
        false
    )::boolean AS ours,
    COALESCE(has_schema_privilege(c.relnamespace, 'USAGE'), false)::boolean AS may_use,
    COALESCE(has_table_privilege(c.oid, 'SELECT'), false)::boolean AS may_select,
    COALESCE(has_table_privilege(c.oid, 'INSERT'), false)::boolean AS may_insert
FROM (SELECT) one
LEFT JOIN pg_catalog.pg_namespace n ON n.nspname = 'audit'
LEFT JOIN pg_catalog.pg_class c
    ON c.relname = 'events'
    AND c.relnamespace = n.oid;

-- name: LockCreation :exec
-- Serialises the transactions that create the audit table.
SELECT pg_advisory_xact_lock(sqlc.arg(lock_key)::bigint);

-- name: AwaitErasure :exec
-- Waits for a running `outbox erase`, and blocks new ones until the transaction ends. An erasure
-- would miss a copy that is not yet committed.
SELECT pg_advisory_xact_lock_shared(sqlc.arg(lock_key)::int, 0);
