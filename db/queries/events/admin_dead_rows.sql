-- name: CountDeadRowsBySubscriber :many
-- Counts the events whose own row is a dead letter, for each of some subscribers. A row counts if
-- the subscriber takes its type and has not marked it. dead_rows is the result of CountDeadRows. It
-- is the answer for a subscriber of all types without bits, which spares a table page for each row.
-- Indexes: outbox_retry_due_idx, outbox_mark_pkey.
WITH dead AS MATERIALIZED (
    SELECT x.id, x.event_type
    FROM events.outbox x
    WHERE x.published_at IS NULL AND x.next_retry_at >= 'infinity'
    ORDER BY x.next_retry_at
    LIMIT sqlc.arg(dead_rows)::bigint
)
SELECT s.name,
       (CASE
            WHEN '%' = ANY (s.patterns)
                 AND (SELECT min(k.block) FROM events.outbox_mark k WHERE k.subscriber = s.name) IS NULL
            THEN sqlc.arg(dead_rows)::bigint
            ELSE (
                SELECT count(*)
                FROM dead d
                WHERE d.event_type LIKE ANY (s.patterns)
                  AND (SELECT get_bit(m.bits, (d.id & 1023)::int)
                       FROM events.outbox_mark m
                       WHERE m.subscriber = s.name AND m.block = d.id >> 10) IS DISTINCT FROM 1)
        END)::bigint AS dead
FROM events.outbox_subscriber s
WHERE s.name = ANY (sqlc.arg(subscribers)::text[]);
