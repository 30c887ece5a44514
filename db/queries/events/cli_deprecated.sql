-- Supports the deprecated fields of `outbox status`, which are kept for compatibility.

-- name: CountPublished :one
-- Counts the events whose published_at is within the last minute or hour (last_*), or is earlier
-- (before_*). It scans the newest `bound` events with ids under `below`. Pass `lowest` as `below`
-- to get the next page.
--
-- published_at has no index, but events are published roughly in id order. So the before_* counts
-- tell the caller when it has gone back far enough.
-- Index: outbox_pkey, scanned backward.
SELECT
    count(*) AS scanned,
    COALESCE(min(newest.id), 0)::bigint AS lowest,
    count(*) FILTER (WHERE newest.published_at > now() - interval '1 minute') AS last_minute,
    count(*) FILTER (WHERE newest.published_at <= now() - interval '1 minute') AS before_minute,
    count(*) FILTER (WHERE newest.published_at > now() - interval '1 hour') AS last_hour,
    count(*) FILTER (WHERE newest.published_at <= now() - interval '1 hour') AS before_hour
FROM (
    SELECT o.id, o.published_at
    FROM events.outbox o
    WHERE o.id < sqlc.arg(below)::bigint
    ORDER BY o.id DESC
    LIMIT sqlc.arg(bound)::bigint
) newest;
