-- name: CountSince :one
-- Counts the events that FirstSince would read, up to a bound. Run it after TuneLookups.
-- Index: outbox_event_type_occurred_idx.
WITH RECURSIVE types AS (
    (SELECT f.event_type FROM events.outbox f ORDER BY f.event_type LIMIT 1)
    UNION ALL
    SELECT (SELECT f.event_type FROM events.outbox f WHERE f.event_type > t.event_type ORDER BY f.event_type LIMIT 1)
    FROM types t
    WHERE t.event_type IS NOT NULL
), wanted AS MATERIALIZED (
    SELECT t.event_type
    FROM types t
    JOIN events.outbox_subscriber u ON u.name = sqlc.arg(subscriber)::text AND t.event_type LIKE ANY (u.patterns)
)
SELECT count(*)
FROM (
    SELECT 1
    FROM wanted w
    CROSS JOIN LATERAL (
        SELECT 1 FROM events.outbox e
        WHERE e.event_type = w.event_type AND e.occurred_at >= sqlc.arg(since)::timestamptz
        ORDER BY e.occurred_at
        LIMIT sqlc.arg(bound)::bigint) o
    LIMIT sqlc.arg(bound)::bigint
) counted;
