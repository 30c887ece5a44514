-- What the console and `outbox status` say about the whole outbox, besides the counts of status.sql. Every scan is bounded by a
-- number of rows. They run after TuneTransaction or TuneLookups.

-- name: DeadEvents :many
-- The newest dead letters, by their subscriber and their error. Indexes: outbox_dead_idx, outbox_owed_due_idx.
WITH RECURSIVE names AS (
    (SELECT f.subscriber FROM events.outbox_owed f ORDER BY f.subscriber LIMIT 1)
    UNION ALL
    SELECT (SELECT f.subscriber FROM events.outbox_owed f WHERE f.subscriber > n.subscriber ORDER BY f.subscriber LIMIT 1)
    FROM names n WHERE n.subscriber IS NOT NULL
), dead AS MATERIALIZED (
    (SELECT ''::text AS subscriber, o.id, o.last_error
     FROM events.outbox o
     WHERE o.published_at IS NULL AND o.next_retry_at = 'infinity'
     ORDER BY o.id DESC
     LIMIT sqlc.arg(bound)::bigint)
    UNION ALL
    SELECT s.subscriber, w.outbox_id, w.last_error
    FROM names s
    CROSS JOIN LATERAL (
        SELECT o.outbox_id, o.last_error FROM events.outbox_owed o
        WHERE o.subscriber = s.subscriber AND o.next_retry_at >= 'infinity'
        ORDER BY o.next_retry_at, o.outbox_id DESC
        LIMIT sqlc.arg(bound)::bigint) w
)
SELECT d.subscriber::text AS subscriber, left(COALESCE(d.last_error, ''), 300)::text AS error, count(*) AS events, max(d.id)::bigint AS last_id
FROM dead d
GROUP BY 1, 2
ORDER BY events DESC
LIMIT 1000;

-- name: UnpublishedTypes :many
-- The event types of the oldest unpublished events. Index: outbox_unpublished_idx.
SELECT o.event_type, count(*) AS events
FROM (SELECT u.event_type FROM events.outbox u WHERE u.published_at IS NULL ORDER BY u.id LIMIT sqlc.arg(bound)::bigint) o
GROUP BY o.event_type;

-- name: CountTypes :many
-- How many of some events have each type. Index: outbox_pkey.
SELECT o.event_type, count(*) AS events
FROM events.outbox o
WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
GROUP BY o.event_type
ORDER BY events DESC, o.event_type
LIMIT 4;
