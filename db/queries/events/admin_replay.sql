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

-- name: FirstSince :many
-- The first event of each aggregate that occurred at a time or later, and how many there are. Only
-- events count that a subscriber wants, and that are neither pending nor dead for it. It reads only
-- the events since that time, type by type. Run it after TuneLookups.
-- Index: outbox_event_type_occurred_idx.
WITH RECURSIVE types AS (
    (SELECT f.event_type FROM events.outbox f ORDER BY f.event_type LIMIT 1)
    UNION ALL
    SELECT (SELECT f.event_type FROM events.outbox f WHERE f.event_type > t.event_type ORDER BY f.event_type LIMIT 1)
    FROM types t WHERE t.event_type IS NOT NULL
)
SELECT o.aggregate_type, o.aggregate_id, min(o.id)::bigint AS id, count(*) AS events
FROM (SELECT t.event_type, u.name, u.since, u.withheld
      FROM types t JOIN events.outbox_subscriber u ON u.name = sqlc.arg(subscriber)::text AND t.event_type LIKE ANY (u.patterns)
      OFFSET 0) s
CROSS JOIN LATERAL (
    SELECT e.id, e.aggregate_type, e.aggregate_id, e.published_at, e.next_retry_at FROM events.outbox e
    WHERE e.event_type = s.event_type AND e.occurred_at >= sqlc.arg(since)::timestamptz
    ORDER BY e.occurred_at OFFSET 0) o
WHERE (o.next_retry_at IS NULL OR NOT o.id <@ s.withheld)
  AND (o.published_at < s.since
       OR EXISTS (SELECT FROM events.outbox_bit(s.name, o.id)))
  AND NOT EXISTS (SELECT FROM events.outbox_owed x WHERE x.outbox_id = o.id AND x.subscriber = sqlc.arg(subscriber)::text AND x.next_retry_at = 'infinity' OFFSET 0)
GROUP BY o.aggregate_type, o.aggregate_id
ORDER BY min(o.id);

-- name: ReplayFrom :exec
-- Makes a subscriber get some aggregates again, each from an id on. The onward row is on the first
-- event that counts for FirstSince. The lock skips an event that an archive is deleting.
INSERT INTO events.outbox_owed AS d (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
SELECT n.id, sqlc.arg(subscriber)::text, w.aggregate_type, w.aggregate_id, true
FROM (SELECT unnest((SELECT sqlc.arg(aggregate_types)::text[])) AS aggregate_type, unnest((SELECT sqlc.arg(aggregate_ids)::uuid[])) AS aggregate_id,
             unnest((SELECT sqlc.arg(from_ids)::bigint[])) AS from_id) w
JOIN events.outbox_subscriber s ON s.name = sqlc.arg(subscriber)::text
CROSS JOIN LATERAL (
    SELECT o.id FROM events.outbox o
    WHERE o.aggregate_type = ANY (ARRAY[w.aggregate_type]) AND o.aggregate_id = w.aggregate_id AND o.id >= w.from_id AND o.event_type LIKE ANY (s.patterns)
      AND (o.next_retry_at IS NULL OR NOT o.id <@ s.withheld)
      AND (o.published_at < s.since
           OR EXISTS (SELECT FROM events.outbox_bit(s.name, o.id)))
      AND NOT EXISTS (SELECT FROM events.outbox_owed x WHERE x.outbox_id = o.id AND x.subscriber = sqlc.arg(subscriber)::text AND x.next_retry_at = 'infinity')
    ORDER BY o.aggregate_type, o.id LIMIT 1 FOR KEY SHARE OF o) n
ORDER BY n.id
ON CONFLICT (outbox_id, subscriber) DO UPDATE SET onward = true;

-- name: RecordReplayEnd :exec
-- Notes that a replay has asked for all events since a time, unless it found none. The row follows
-- that of the last batch directly: see ReplaysOf. Index: outbox_action_pkey.
INSERT INTO events.outbox_action (id, done_at, verb, operator, about, outbox_ids, subscribers, replayed_since)
SELECT a.id, a.done_at + interval '1 microsecond', a.verb, a.operator, a.about, a.outbox_ids, a.subscribers, sqlc.arg(since)::timestamptz
FROM events.outbox_action a
WHERE a.id = sqlc.arg(action)::uuid
ORDER BY a.done_at DESC LIMIT 1;
