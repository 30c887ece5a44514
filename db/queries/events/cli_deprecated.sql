-- name: CountPublished :one
-- Counts recently published events among the newest ids below one, for the deprecated fields of
-- `outbox status`. No index has published_at, but events are published in about the order of their
-- ids. Index: outbox_pkey, backward.
SELECT count(*) AS scanned,
       COALESCE(min(w.id), 0)::bigint AS lowest,
       count(*) FILTER (WHERE w.published_at > now() - interval '1 minute') AS last_minute,
       count(*) FILTER (WHERE w.published_at <= now() - interval '1 minute') AS before_minute,
       count(*) FILTER (WHERE w.published_at > now() - interval '1 hour') AS last_hour,
       count(*) FILTER (WHERE w.published_at <= now() - interval '1 hour') AS before_hour
FROM (
    SELECT o.id, o.published_at
    FROM events.outbox o
    WHERE o.id < sqlc.arg(below)::bigint
    ORDER BY o.id DESC
    LIMIT sqlc.arg(bound)::bigint
) w;
