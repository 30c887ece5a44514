-- Events for later. Migration 00017 has their table and the function that moves them.

-- name: MoveDue :one
SELECT m.moved::int AS moved, m.refused::int AS refused, m.more::boolean AS more, m.next_at::timestamptz AS next_at,
       clock_timestamp()::timestamptz AS now
FROM events.outbox_move_due() AS m (moved, refused, more, next_at)
WHERE (SELECT set_config('outbox.move_at_most', sqlc.arg(most)::int::text, true)) IS NOT NULL;

-- name: ScheduledReadable :one
SELECT COALESCE(has_table_privilege(to_regclass('events.outbox_scheduled')::oid, 'SELECT'), false)::boolean;

-- name: CountScheduled :one
-- Counts the events that were never refused. Index: outbox_scheduled_next_idx.
SELECT count(*) AS events, count(*) FILTER (WHERE f.due_at < sqlc.arg(overdue_before)::timestamptz) AS overdue,
       min(f.due_at)::timestamptz AS first_due_at
FROM (SELECT s.due_at, s.retry_at FROM events.outbox_scheduled s ORDER BY COALESCE(s.retry_at, s.due_at) LIMIT sqlc.arg(bound)::bigint) f
WHERE f.retry_at IS NULL;

-- name: CountRefusedScheduled :one
-- Index: outbox_scheduled_refused_idx.
SELECT count(*) AS events, min(f.due_at)::timestamptz AS first_due_at, COALESCE(min(f.last_error), '')::text AS error
FROM (SELECT s.due_at, s.last_error FROM events.outbox_scheduled s WHERE s.retry_at IS NOT NULL ORDER BY s.due_at LIMIT sqlc.arg(bound)::bigint) f;

-- name: ListScheduled :many
-- The refused events, and the others up to a time. Indexes: both of the above.
SELECT l.key, l.due_at, l.scheduled_at, l.aggregate_type, l.aggregate_id, l.event_type, l.retry_at, COALESCE(l.last_error, '')::text AS last_error,
       COALESCE(l.payload #>> '{metadata,aggregate_key}', '')::text AS aggregate_key
FROM events.outbox_scheduled l
WHERE l.key = ANY (
    ARRAY(SELECT r.key FROM events.outbox_scheduled r
          WHERE r.retry_at IS NOT NULL AND starts_with(r.key, sqlc.arg(prefix)::text)
          ORDER BY r.due_at LIMIT sqlc.arg(bound)::bigint)
    || ARRAY(SELECT s.key FROM events.outbox_scheduled s
             WHERE s.retry_at IS NULL AND starts_with(s.key, sqlc.arg(prefix)::text) AND COALESCE(s.retry_at, s.due_at) < sqlc.arg(due_before)::timestamptz
             ORDER BY COALESCE(s.retry_at, s.due_at), s.due_at, s.scheduled_at LIMIT sqlc.arg(bound)::bigint))
ORDER BY l.due_at, l.scheduled_at
LIMIT sqlc.arg(bound)::bigint;

-- name: CancelScheduled :many
-- Index: outbox_scheduled_pkey.
DELETE FROM events.outbox_scheduled s WHERE s.key = ANY (sqlc.arg(keys)::text[]) RETURNING s.key;

-- name: ForgetAllScheduled :exec
DELETE FROM events.outbox_scheduled;
