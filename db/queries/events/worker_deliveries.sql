-- Converts the state that workers of schema version 10 have left behind.
-- internal/group/roster runs these queries.
--
-- When an event failed for only some subscribers, those workers kept it unpublished. They listed
-- the subscribers that had received it, or had failed permanently, in events.outbox_delivery.
-- Current workers store the opposite: a row in events.outbox_owed for each subscriber that has not
-- received the event. A next_retry_at of 'infinity' denotes a dead letter.
--
-- db/queries/README.md explains the terms and the planner hints.

-- name: DeliveryTable :one
-- Reports whether events.outbox_delivery may have rows, and whether the role can read it. Newer
-- roles may have no privileges on this table, so the query tests the table's size, which any role
-- can read.
SELECT
    (pg_relation_size('events.outbox_delivery') > 0)::boolean AS used,
    has_table_privilege('events.outbox_delivery', 'SELECT') AS readable,
    quote_ident(current_user)::text AS role;

-- name: NextDeliveries :many
-- Returns a page of the event ids in events.outbox_delivery. The page starts at the first
-- unpublished event whose id is above `after`.
-- Indexes: outbox_delivery_pkey, outbox_unpublished_idx.
SELECT DISTINCT d.outbox_id
FROM events.outbox_delivery d
WHERE d.outbox_id >= (
    SELECT o.id
    FROM events.outbox o
    WHERE o.published_at IS NULL
        AND o.id > sqlc.arg(after)::bigint
    ORDER BY o.id
    LIMIT 1
)
ORDER BY d.outbox_id
LIMIT sqlc.arg(page_size)::bigint;

-- name: ConvertDeliveries :many
-- Converts the given events that failed for only some subscribers. It writes their owed rows, sets
-- published_at, and returns their ids. Run HoldRoster first.
-- Indexes: outbox_pkey, outbox_delivery_pkey.
WITH
-- wanted: pairs of a subscriber of this worker and one of its type patterns.
wanted AS MATERIALIZED (
    SELECT
        unnest(sqlc.arg(wanting)::text[]) AS subscriber,
        unnest(sqlc.arg(wanted_types)::text[]) AS event_type
),
-- failed: the events in retry or dead. `audience` lists the subscribers that want each one.
failed AS MATERIALIZED (
    SELECT
        o.id, o.aggregate_type, o.aggregate_id, o.retry_count, o.last_error, o.next_retry_at,
        ARRAY(SELECT w.subscriber FROM wanted w WHERE o.event_type LIKE w.event_type) AS audience,
        ARRAY(
            SELECT d.subscriber
            FROM events.outbox_delivery d
            WHERE d.outbox_id = o.id
                AND NOT d.dead
        ) AS delivered,
        ARRAY(
            SELECT d.subscriber
            FROM events.outbox_delivery d
            WHERE d.outbox_id = o.id
                AND d.dead
        ) AS dead
    FROM events.outbox o
    WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
        AND COALESCE(o.published_at, 'infinity') = 'infinity'
        AND o.next_retry_at IS NOT NULL
    FOR NO KEY UPDATE OF o SKIP LOCKED
),
-- delivery: a row for each event and subscriber. `due` is the time of the next attempt, 'infinity'
-- after a permanent failure, or NULL if the subscriber has received the event. `here` is true for a
-- subscriber in the audience.
delivery AS (
    SELECT
        f.*, s.subscriber,
        s.subscriber = ANY (f.audience) AS here,
        CASE
            WHEN s.subscriber = ANY (f.delivered) THEN NULL
            WHEN s.subscriber <> ALL (f.dead) THEN f.next_retry_at
            -- No subscriber was left to try, so the event was a dead letter. If it is due now, an
            -- operator has retried it.
            WHEN f.retry_count >= 10 AND f.audience <@ (f.delivered || f.dead) THEN f.next_retry_at
            ELSE 'infinity'
        END AS due
    FROM failed f
    CROSS JOIN LATERAL (SELECT DISTINCT unnest(f.audience || f.dead) AS subscriber) s
),
-- converted: the deliveries of the events to convert. Two kinds of event are left out:
--   - An event whose own next_retry_at is already right for its whole audience.
--   - A dead letter that its whole audience has received. That event is waiting for a subscriber
--     that this worker does not run.
converted AS MATERIALIZED (
    SELECT j.*
    FROM (
        SELECT
            p.*,
            bool_or(p.here AND p.due IS DISTINCT FROM p.next_retry_at) OVER (
                PARTITION BY p.id
            ) AS differs,
            bool_or(p.here AND p.due IS NOT NULL) OVER (PARTITION BY p.id) AS lacked
        FROM delivery p
    ) j
    WHERE j.differs
        AND (j.lacked OR j.next_retry_at < 'infinity')
),
-- owed: records the outstanding deliveries.
owed AS (
    INSERT INTO events.outbox_owed (
        outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error,
        next_retry_at
    )
    SELECT
        c.id, c.subscriber, c.aggregate_type, c.aggregate_id, false,
        CASE c.due
            WHEN 'infinity' THEN GREATEST(c.retry_count, 10)
            ELSE c.retry_count
        END,
        c.last_error, c.due
    FROM converted c
    WHERE c.due IS NOT NULL
    ON CONFLICT (outbox_id, subscriber) DO NOTHING
),
-- registered: adds unknown subscribers as missing (not run by their group's worker). This worker's
-- subscribers are already registered.
registered AS (
    INSERT INTO events.outbox_subscriber (name, since, missing_since)
    SELECT DISTINCT c.subscriber, now(), now()
    FROM converted c
    ON CONFLICT (name) DO NOTHING
)
UPDATE events.outbox e
SET published_at = now(),
    next_retry_at = NULL
WHERE e.id = ANY (ARRAY(SELECT c.id FROM converted c))
RETURNING e.id;
