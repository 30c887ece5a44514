-- Lists and cancels scheduled events, for operators. A scheduled event waits in
-- events.outbox_scheduled, under a unique key, until a worker moves it into events.outbox.
--
-- An event is "refused" if a constraint or trigger of events.outbox has rejected it. It then has a
-- retry_at and a last_error. So COALESCE(retry_at, due_at) is the time of the next attempt to move
-- an event. The parameter `bound` limits the rows that a query counts or returns.

-- name: ScheduledReadable :one
-- Reports whether the table exists and the role may read it.
SELECT COALESCE(
    has_table_privilege(to_regclass('events.outbox_scheduled')::oid, 'SELECT'), false
)::boolean;

-- name: CountScheduled :one
-- Counts the events that have not been refused, and how many of them are overdue. `scanned`
-- includes the refused ones.
-- Index: outbox_scheduled_next_idx.
SELECT
    count(*) AS scanned,
    count(*) FILTER (WHERE f.retry_at IS NULL) AS events,
    count(*) FILTER (WHERE f.retry_at IS NULL AND f.due_at < sqlc.arg(overdue_before)::timestamptz)
        AS overdue,
    (min(f.due_at) FILTER (WHERE f.retry_at IS NULL))::timestamptz AS first_due_at
FROM (
    SELECT s.due_at, s.retry_at
    FROM events.outbox_scheduled s
    ORDER BY COALESCE(s.retry_at, s.due_at)
    LIMIT sqlc.arg(bound)::bigint
) f;

-- name: CountRefusedScheduled :one
-- Counts the refused events, and returns one of their errors as an example.
-- Index: outbox_scheduled_refused_idx.
SELECT
    count(*) AS events,
    min(f.due_at)::timestamptz AS first_due_at,
    COALESCE(min(f.last_error), '')::text AS error
FROM (
    SELECT s.due_at, s.last_error
    FROM events.outbox_scheduled s
    WHERE s.retry_at IS NOT NULL
    ORDER BY s.due_at
    LIMIT sqlc.arg(bound)::bigint
) f;

-- name: ListScheduled :many
-- Returns the events whose key starts with `prefix`, and that are refused or due before due_before.
-- Indexes: outbox_scheduled_refused_idx, outbox_scheduled_next_idx, outbox_scheduled_pkey.
SELECT
    l.key, l.due_at, l.scheduled_at, l.aggregate_type, l.aggregate_id, l.event_type, l.retry_at,
    COALESCE(l.last_error, '')::text AS last_error,
    COALESCE(l.payload #>> '{metadata,aggregate_key}', '')::text AS aggregate_key
FROM events.outbox_scheduled l
WHERE l.key = ANY (
    ARRAY(
        SELECT r.key
        FROM events.outbox_scheduled r
        WHERE r.retry_at IS NOT NULL
            AND starts_with(r.key, sqlc.arg(prefix)::text)
        ORDER BY r.due_at
        LIMIT sqlc.arg(bound)::bigint
    ) || ARRAY(
        SELECT s.key
        FROM events.outbox_scheduled s
        WHERE s.retry_at IS NULL
            AND starts_with(s.key, sqlc.arg(prefix)::text)
            AND COALESCE(s.retry_at, s.due_at) < sqlc.arg(due_before)::timestamptz
        ORDER BY COALESCE(s.retry_at, s.due_at), s.due_at, s.scheduled_at
        LIMIT sqlc.arg(bound)::bigint
    )
)
ORDER BY l.due_at, l.scheduled_at
LIMIT sqlc.arg(bound)::bigint;

-- name: ScheduledOfType :many
-- Returns the events of one type, or of all types if that is empty. It scans the table.
SELECT s.key, s.aggregate_type, s.aggregate_id
FROM events.outbox_scheduled s
WHERE sqlc.arg(event_type)::text IN ('', s.event_type)
ORDER BY s.due_at, s.key;

-- name: ScanScheduled :many
-- Returns a page of the events that match ListScheduled's filter, in the order in which workers
-- move them. It scans up to scan_limit events after the position given by the after_* parameters.
-- At that limit it also returns the last event scanned, with at_limit set, so that the caller can
-- resume there. Run TuneLookups first.
-- Index: outbox_scheduled_next_idx.
SELECT
    w.key,
    w.next_at::timestamptz AS next_at,
    w.due_at, w.scheduled_at,
    w.matches::boolean AS matches,
    (w.number = sqlc.arg(scan_limit)::bigint)::boolean AS at_limit
FROM (
    SELECT
        s.key,
        COALESCE(s.retry_at, s.due_at) AS next_at,
        s.due_at, s.scheduled_at,
        starts_with(s.key, sqlc.arg(prefix)::text)
            AND (s.retry_at IS NOT NULL OR s.due_at < sqlc.arg(due_before)::timestamptz) AS matches,
        row_number() OVER (
            ORDER BY COALESCE(s.retry_at, s.due_at), s.due_at, s.scheduled_at, s.key
            ROWS UNBOUNDED PRECEDING
        ) AS number
    FROM events.outbox_scheduled s
    WHERE
        (COALESCE(s.retry_at, s.due_at), s.due_at, s.scheduled_at, s.key) > (
            sqlc.arg(after_next_at)::timestamptz,
            sqlc.arg(after_due_at)::timestamptz,
            sqlc.arg(after_scheduled_at)::timestamptz,
            sqlc.arg(after_key)::text
        )
        AND COALESCE(s.retry_at, s.due_at) < sqlc.arg(next_before)::timestamptz
    ORDER BY COALESCE(s.retry_at, s.due_at), s.due_at, s.scheduled_at, s.key
    LIMIT sqlc.arg(scan_limit)::bigint
) w
WHERE w.matches
    OR w.number = sqlc.arg(scan_limit)::bigint
ORDER BY w.next_at, w.due_at, w.scheduled_at, w.key
LIMIT sqlc.arg(page_size)::bigint;

-- name: ScheduledByKey :many
-- Returns the events with the given keys, in the order of the keys. The columns are those of
-- ListScheduled.
-- Index: outbox_scheduled_pkey.
SELECT
    s.key, s.due_at, s.scheduled_at, s.aggregate_type, s.aggregate_id, s.event_type, s.retry_at,
    COALESCE(s.last_error, '')::text AS last_error,
    COALESCE(s.payload #>> '{metadata,aggregate_key}', '')::text AS aggregate_key
FROM events.outbox_scheduled s
WHERE s.key = ANY (sqlc.arg(keys)::text[])
ORDER BY array_position(sqlc.arg(keys)::text[], s.key);

-- name: ScheduledPayload :one
-- Returns the payload of one scheduled event.
-- Index: outbox_scheduled_pkey.
SELECT s.payload
FROM events.outbox_scheduled s
WHERE s.key = sqlc.arg(key)::text;

-- name: CancelScheduled :many
-- Deletes the events with the given keys, and returns the keys that existed.
-- Index: outbox_scheduled_pkey.
DELETE FROM events.outbox_scheduled s
WHERE s.key = ANY (sqlc.arg(keys)::text[])
RETURNING s.key;

-- name: CancelScheduledVersion :one
-- Deletes an event unless it has been replaced since the caller read it. Scheduling the same key
-- again changes scheduled_at.
-- Index: outbox_scheduled_pkey.
DELETE FROM events.outbox_scheduled s
WHERE s.key = sqlc.arg(key)::text
    AND s.scheduled_at = sqlc.arg(scheduled_at)::timestamptz
RETURNING s.event_type, s.due_at;

-- name: ForgetAllScheduled :exec
-- Deletes all scheduled events. Package migrations uses it to roll back migration 00017.
DELETE FROM events.outbox_scheduled;
