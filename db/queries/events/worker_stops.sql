-- Reads and writes what operators have stopped, for the packages stops, roster and actions.
-- db/schema/07_stops.sql defines the table. Lock the events before you change their stops.
--
-- db/queries/README.md explains the terms and the planner hints.

-- name: StopsOf :many
-- Returns the given events' rows.
-- Index: outbox_stopped_pkey.
SELECT t.outbox_id, t.subscriber, t.state, t.action
FROM events.outbox_stopped t
WHERE t.outbox_id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[]);

-- name: OperatorsOf :many
-- Returns the operator and the time of each given action.
-- Index: outbox_action_pkey.
SELECT given.id::uuid AS id, a.operator, a.done_at
FROM (SELECT unnest(sqlc.arg(actions)::uuid[]) AS id) given
CROSS JOIN LATERAL (
    SELECT l.operator, l.done_at
    FROM events.outbox_action l
    WHERE l.id = given.id
    ORDER BY l.done_at
    LIMIT 1
) a;

-- name: StoreStops :exec
-- Writes the given rows. The arrays are parallel.
-- Index: outbox_stopped_pkey.
INSERT INTO events.outbox_stopped (outbox_id, subscriber, state, action)
SELECT
    unnest(sqlc.arg(ids)::bigint[]), unnest(sqlc.arg(subscribers)::text[]),
    unnest(sqlc.arg(states)::text[]), unnest(sqlc.arg(actions)::uuid[])
ON CONFLICT (outbox_id, subscriber) DO UPDATE
SET state = EXCLUDED.state, action = EXCLUDED.action;

-- name: StoppedBy :many
-- Returns the events that an action still keeps from somebody, in ascending order.
-- Index: outbox_stopped_action_idx.
SELECT DISTINCT t.outbox_id
FROM events.outbox_stopped t
WHERE t.action = sqlc.arg(action)::uuid AND t.state <> 'spared'
ORDER BY t.outbox_id;

-- name: NextStopped :one
-- Scans a page of rows, and returns the events whose type matches the LIKE patterns, and that have
-- a row for one of the subscribers. Pass last_id as after_id to get the next page.
-- Indexes: outbox_stopped_pkey, outbox_pkey.
SELECT
    count(*) AS scanned,
    COALESCE(max(page.outbox_id), 0)::bigint AS last_id,
    (array_agg(page.outbox_id) FILTER (
        WHERE page.subscribers && sqlc.arg(subscribers)::text[]
            AND (SELECT e.event_type FROM events.outbox e WHERE e.id = page.outbox_id)
                LIKE ANY (sqlc.arg(patterns)::text[])
    ))::bigint[] AS ids
FROM (
    SELECT t.outbox_id, array_agg(t.subscriber) AS subscribers
    FROM events.outbox_stopped t
    WHERE t.outbox_id > sqlc.arg(after_id)::bigint
    GROUP BY t.outbox_id
    ORDER BY t.outbox_id
    LIMIT sqlc.arg(page_size)::bigint
) page;

-- name: StoppedToCome :many
-- Returns the first deliveries of the given events that are stopped, but that the given subscribers
-- would still attempt.
-- rule:pending
-- Indexes: outbox_pkey, outbox_owed_pkey, outbox_mark_pkey, outbox_stopped_pkey.
SELECT e.id, s.name
FROM events.outbox e
JOIN events.outbox_subscriber s
    ON s.name = ANY (sqlc.arg(subscribers)::text[])
    AND e.event_type LIKE ANY (s.patterns)
WHERE e.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
    AND COALESCE(
        (
            SELECT w.request IS NULL AND w.next_retry_at < 'infinity'
            FROM events.outbox_owed w
            WHERE w.outbox_id = ANY (ARRAY[e.id]) AND w.subscriber || '' = s.name
            ORDER BY w.outbox_id
        ),
        COALESCE(e.published_at, 'infinity') >= s.since
            AND NOT EXISTS (SELECT FROM events.outbox_bit(s.name, e.id))
    )
    AND EXISTS (SELECT FROM events.outbox_stop(s.name, e.id));

-- name: EverSubscribed :many
-- Returns the subscribers that have, or have had, the type of one of the given events. That
-- includes those of Retirements, with the time of their removal.
-- Index: outbox_pkey.
SELECT h.subscriber, h.forgotten_at
FROM events.outbox_subscription h
LEFT JOIN LATERAL unnest(h.types) AS t (name) ON true
GROUP BY h.subscriber, h.forgotten_at
HAVING (
        h.forgotten_at IS NULL
        OR max(h.recorded_at) = max(h.recorded_at) FILTER (WHERE h.types = '{}')
    )
    AND bool_or(EXISTS (
        SELECT FROM unnest(ARRAY(
            SELECT DISTINCT e.event_type
            FROM events.outbox e
            WHERE e.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
        )) AS k (event_type)
        WHERE k.event_type
            LIKE replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'), '*', '%')
    ));

-- name: MakeDead :exec
-- Makes dead letters of the given deliveries. They stop waiting in periods, so
-- run HoldRoster first. An existing error stays, unless it is `unwanted`, which a deploy would
-- revive. `requests` is parallel to the deliveries, and has the nil UUID for a first delivery.
-- Indexes: outbox_pkey, outbox_owed_pkey, outbox_mark_pkey.
WITH
-- chosen: the given deliveries.
chosen AS MATERIALIZED (
    SELECT
        unnest((SELECT sqlc.arg(ids)::bigint[])) AS id,
        unnest((SELECT sqlc.arg(subscribers)::text[])) AS subscriber,
        unnest((SELECT sqlc.arg(requests)::uuid[])) AS request
),
-- marked: sets the bits of the registered subscribers.
marked AS (
    INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
    SELECT c.subscriber, c.id >> 10, bit_or(set_bit(0::bit(1024), (c.id & 1023)::int, 1))
    FROM chosen c
    JOIN events.outbox_subscriber s ON s.name = c.subscriber
    GROUP BY 1, 2
    ORDER BY 1, 2
    ON CONFLICT (subscriber, block) DO UPDATE
    SET bits = m.bits | EXCLUDED.bits
),
-- periods: takes the events out of their subscribers' periods.
periods AS (
    UPDATE events.outbox_period p
    SET unread = p.unread - gone.ids
    FROM (
        SELECT c.subscriber, range_agg(int8range(c.id, NULLIF(c.id, 9223372036854775807), '[]')) ids
        FROM chosen c
        GROUP BY c.subscriber
    ) gone
    WHERE p.subscriber = gone.subscriber
)
INSERT INTO events.outbox_owed AS w (
    outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error,
    next_retry_at, request, stopped_type
)
SELECT
    c.id, c.subscriber, o.aggregate_type, o.aggregate_id, false, 10, 'given up by an operator',
    'infinity', NULLIF(c.request, '00000000-0000-0000-0000-000000000000'),
    CASE c.request WHEN '00000000-0000-0000-0000-000000000000' THEN o.event_type END
FROM chosen c
CROSS JOIN LATERAL (
    SELECT e.aggregate_type, e.aggregate_id, e.event_type
    FROM events.outbox e
    WHERE e.id = c.id
    OFFSET 0
) o
ON CONFLICT (outbox_id, subscriber) DO UPDATE
SET onward = false,
    retry_count = GREATEST(w.retry_count, 10),
    last_error = COALESCE(NULLIF(w.last_error, sqlc.arg(unwanted)::text), EXCLUDED.last_error),
    next_retry_at = 'infinity',
    request = EXCLUDED.request,
    stopped_type = EXCLUDED.stopped_type;
