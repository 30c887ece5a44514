-- What workers of schema 10 have left in events.outbox_delivery: see
-- internal/worker/roster/deliveries.go.

-- name: DeliveryTable :one
-- Whether the table can have rows. That needs no privilege: only roles from the time of schema 10
-- are sure to have one.
SELECT (pg_relation_size('events.outbox_delivery') > 0)::boolean AS used,
       has_table_privilege('events.outbox_delivery', 'SELECT') AS readable, quote_ident(current_user)::text AS role;

-- name: NextDeliveries :many
-- The next events that have deliveries, from the next unpublished event on. Indexes:
-- outbox_delivery_pkey, outbox_unpublished_idx.
SELECT DISTINCT d.outbox_id
FROM events.outbox_delivery d
WHERE d.outbox_id >= (SELECT o.id FROM events.outbox o WHERE o.published_at IS NULL AND o.id > sqlc.arg(after)::bigint ORDER BY o.id LIMIT 1)
ORDER BY d.outbox_id
LIMIT sqlc.arg(page_size)::bigint;

-- name: ConvertDeliveries :many
-- Marks events that failed in part as published, writes down who lacks them, and returns their ids.
-- It comes after HoldRoster. Indexes: outbox_pkey, outbox_delivery_pkey.
--
-- Each subscriber is due at the event's time, at infinity if it has failed for good, or at NULL if
-- it has the event. An event keeps its own row if that is right for all subscribers. So does a dead
-- letter that none of them lacks: it waits for a subscriber that this program does not have.
WITH wanted AS MATERIALIZED (
    SELECT unnest(sqlc.arg(wanting)::text[]) AS subscriber, unnest(sqlc.arg(wanted_types)::text[]) AS event_type
), failed AS MATERIALIZED (
    SELECT o.id, o.aggregate_type, o.aggregate_id, o.retry_count, o.last_error, o.next_retry_at,
           ARRAY(SELECT w.subscriber FROM wanted w WHERE o.event_type LIKE w.event_type) AS audience,
           ARRAY(SELECT d.subscriber FROM events.outbox_delivery d WHERE d.outbox_id = o.id AND NOT d.dead) AS delivered,
           ARRAY(SELECT d.subscriber FROM events.outbox_delivery d WHERE d.outbox_id = o.id AND d.dead) AS dead
    FROM events.outbox o
    WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[]) AND COALESCE(o.published_at, 'infinity') = 'infinity' AND o.next_retry_at IS NOT NULL
    FOR NO KEY UPDATE OF o SKIP LOCKED
), part AS (
    SELECT f.*, s.subscriber, s.subscriber = ANY (f.audience) AS here,
           CASE WHEN s.subscriber = ANY (f.delivered) THEN NULL
                WHEN s.subscriber <> ALL (f.dead) THEN f.next_retry_at
                -- Nobody else was left, so the event was dead. If it is due, an operator has retried it.
                WHEN f.retry_count >= 10 AND f.audience <@ (f.delivered || f.dead) THEN f.next_retry_at
                ELSE 'infinity' END AS due
    FROM failed f CROSS JOIN LATERAL (SELECT DISTINCT unnest(f.audience || f.dead) AS subscriber) s
), converted AS MATERIALIZED (
    SELECT j.* FROM (
        SELECT p.*, bool_or(p.here AND p.due IS DISTINCT FROM p.next_retry_at) OVER (PARTITION BY p.id) AS differs,
               bool_or(p.here AND p.due IS NOT NULL) OVER (PARTITION BY p.id) AS lacked
        FROM part p) j
    WHERE j.differs AND (j.lacked OR j.next_retry_at < 'infinity')
), owed AS (
    INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
    SELECT c.id, c.subscriber, c.aggregate_type, c.aggregate_id, false,
           CASE c.due WHEN 'infinity' THEN GREATEST(c.retry_count, 10) ELSE c.retry_count END, c.last_error, c.due
    FROM converted c WHERE c.due IS NOT NULL
    ON CONFLICT (outbox_id, subscriber) DO NOTHING
), registered AS (
    INSERT INTO events.outbox_subscriber (name, since, missing_since) -- the program's own are there
    SELECT DISTINCT c.subscriber, now(), now() FROM converted c
    ON CONFLICT (name) DO NOTHING
)
UPDATE events.outbox e
SET published_at = now(), next_retry_at = NULL
WHERE e.id = ANY (ARRAY(SELECT c.id FROM converted c))
RETURNING e.id;
