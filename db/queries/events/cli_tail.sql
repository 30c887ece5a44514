-- The queries with which `outbox tail` follows new events. The command locks no rows, and keeps no
-- transaction open while it waits or prints.

-- name: MatchNewest :many
-- Returns the ids of the newest events that match a filter, above `after` and up to up_to. A filter
-- parameter that is NULL matches everything. Ages are in microseconds. The index depends on the
-- filter.
SELECT o.id
FROM events.outbox o
WHERE o.id > sqlc.arg(after)::bigint
    AND o.id <= sqlc.arg(up_to)::bigint
    AND (
        sqlc.arg(state)::text = 'all'
        OR sqlc.arg(state)::text = 'unpublished' AND o.published_at IS NULL
        OR sqlc.arg(state)::text = 'pending' AND o.published_at IS NULL AND o.next_retry_at IS NULL
        OR sqlc.arg(state)::text = 'retrying'
            AND o.published_at IS NULL
            AND o.next_retry_at < 'infinity'
        OR sqlc.arg(state)::text = 'dead'
            AND o.published_at IS NULL
            AND o.next_retry_at = 'infinity'
        OR sqlc.arg(state)::text = 'published' AND o.published_at IS NOT NULL
    )
    AND (sqlc.narg(event_type)::text IS NULL OR o.event_type = sqlc.narg(event_type)::text)
    AND (
        sqlc.narg(aggregate_type)::text IS NULL
        OR o.aggregate_type = sqlc.narg(aggregate_type)::text
    )
    AND (sqlc.narg(aggregate_id)::uuid IS NULL OR o.aggregate_id = sqlc.narg(aggregate_id)::uuid)
    AND (
        sqlc.narg(error_contains)::text IS NULL
        OR strpos(lower(o.last_error), lower(sqlc.narg(error_contains)::text)) > 0
    )
    AND (
        sqlc.narg(older_than_us)::bigint IS NULL
        OR o.occurred_at < now() - sqlc.narg(older_than_us)::bigint * interval '1 microsecond'
    )
    AND (
        sqlc.narg(newer_than_us)::bigint IS NULL
        OR o.occurred_at >= now() - sqlc.narg(newer_than_us)::bigint * interval '1 microsecond'
    )
ORDER BY o.id DESC
LIMIT sqlc.arg(page_size)::bigint;

-- name: AppearedEvents :one
-- Returns the ids and times of up to page_size events in the given ranges of ids (first_ids,
-- last_ids).
--
-- Two more columns let the caller detect that the table was emptied. `file` is the table's
-- filenode, which TRUNCATE changes. known_occurred_at is the current occurred_at of known_id, an
-- event that the caller has already seen.
--
-- Run TuneLookups first, or the planner may read and sort every later event.
-- Index: outbox_pkey.
SELECT
    COALESCE(array_agg(e.id), '{}')::bigint[] AS ids,
    COALESCE(array_agg(e.occurred_at), '{}')::timestamptz[] AS occurred_at,
    (
        SELECT k.occurred_at
        FROM events.outbox k
        WHERE k.id = sqlc.arg(known_id)::bigint
    )::timestamptz AS known_occurred_at,
    COALESCE(pg_relation_filenode('events.outbox'::regclass), 0)::bigint AS file
FROM (
    SELECT a.id, a.occurred_at
    FROM (
        SELECT
            unnest(sqlc.arg(first_ids)::bigint[]) AS first_id,
            unnest(sqlc.arg(last_ids)::bigint[]) AS last_id
    ) span
    CROSS JOIN LATERAL (
        SELECT o.id, o.occurred_at
        FROM events.outbox o
        WHERE o.id >= span.first_id
            AND o.id <= span.last_id
        ORDER BY o.id
        LIMIT sqlc.arg(page_size)::bigint
    ) a
    LIMIT sqlc.arg(page_size)::bigint
) e;

-- name: ShownEvents :many
-- Returns the given events in id order. Once their payloads add up to max_bytes, the remaining
-- payloads are NULL. The caller needs `namespace` to compute the events' public UUIDs.
--
-- A payload counts with the size of its text, which can be hundreds of times its stored size. The
-- recursion measures one payload at a time, so it decompresses none beyond the limit.
-- Index: outbox_pkey.
WITH RECURSIVE fitting AS (
    SELECT 0 AS taken, NULL::bigint AS id, sqlc.arg(max_bytes)::bigint AS bytes_left
    UNION ALL
    SELECT
        f.taken + 1,
        sorted.ids[f.taken + 1],
        f.bytes_left - COALESCE((
            SELECT octet_length(o.payload::text)
            FROM events.outbox o
            WHERE o.id = sorted.ids[f.taken + 1]
        ), 0)
    FROM
        fitting f,
        (SELECT ARRAY(SELECT unnest(sqlc.arg(ids)::bigint[]) ORDER BY 1) AS ids) sorted
    WHERE f.bytes_left > 0
        AND f.taken < cardinality(sorted.ids)
)
SELECT
    e.id, e.aggregate_type, e.aggregate_id, e.event_type, e.occurred_at,
    (SELECT m.namespace FROM events.outbox_meta m) AS namespace,
    CASE
        WHEN sqlc.arg(max_bytes)::bigint > 0 AND e.id <= (SELECT max(fitting.id) FROM fitting)
        THEN e.payload
    END::jsonb AS payload
FROM events.outbox e
WHERE e.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
ORDER BY e.id;

-- name: DueSoon :many
-- Returns the events whose retry is already due or will be within a second, so that the command can
-- watch for the outcome. It takes up to `most` from events.outbox, and as many for each subscriber
-- from events.outbox_owed. Run TuneLookups first.
-- Indexes: outbox_retry_due_idx, outbox_subscriber_pkey, outbox_owed_due_idx.
SELECT d.id
FROM (
    SELECT o.id
    FROM events.outbox o
    WHERE o.published_at IS NULL
        AND o.next_retry_at <= now() + interval '1 second'
    ORDER BY o.next_retry_at
    LIMIT sqlc.arg(most)::bigint
) d
UNION
SELECT d.outbox_id
FROM events.outbox_subscriber s
CROSS JOIN LATERAL (
    SELECT w.outbox_id
    FROM events.outbox_owed w
    WHERE w.subscriber = s.name
        AND w.next_retry_at <= now() + interval '1 second'
    ORDER BY w.next_retry_at
    LIMIT sqlc.arg(most)::bigint
) d;
