-- Replays past events to a subscriber, for package actions. A replay writes one "onward" row to
-- events.outbox_owed for each aggregate (the entity that events are about). That row requests its
-- event and all later events of the aggregate.
--
-- An event can be replayed if all of the following hold:
--   - Its type matches the subscriber's patterns.
--   - The subscriber has processed it (events.outbox_bit), or it was published before the
--     subscriber's start time (the column `since`).
--   - It is not a dead letter of the subscriber (next_retry_at = 'infinity').
--   - It is not withheld: a dead letter of the service's previous poller that the subscriber has
--     skipped (see admin_adoption.sql).
--   - No operator has stopped it (events.outbox_stop).
--
-- db/queries/README.md explains the terms and the planner hints.

-- name: CountSince :one
-- Estimates the size of a replay: it counts the events that FirstSince would scan, up to `bound`.
-- Run TuneLookups first.
-- Index: outbox_event_type_occurred_idx.
WITH RECURSIVE
-- types: the distinct event types, found with one index lookup each.
types AS (
    (
        SELECT f.event_type
        FROM events.outbox f
        ORDER BY f.event_type
        LIMIT 1
    )
    UNION ALL
    SELECT (
        SELECT f.event_type
        FROM events.outbox f
        WHERE f.event_type > t.event_type
        ORDER BY f.event_type
        LIMIT 1
    )
    FROM types t
    WHERE t.event_type IS NOT NULL
),
-- wanted: the types that the subscriber wants.
wanted AS MATERIALIZED (
    SELECT t.event_type
    FROM types t
    JOIN events.outbox_subscriber u
        ON u.name = sqlc.arg(subscriber)::text
        AND t.event_type LIKE ANY (u.patterns)
)
SELECT count(*)
FROM (
    SELECT 1
    FROM wanted w
    CROSS JOIN LATERAL (
        SELECT 1
        FROM events.outbox e
        WHERE e.event_type = w.event_type
            AND e.occurred_at >= sqlc.arg(since)::timestamptz
        ORDER BY e.occurred_at
        LIMIT sqlc.arg(bound)::bigint
    ) o
    LIMIT sqlc.arg(bound)::bigint
) counted;

-- name: FirstSince :many
-- Finds the replayable events that occurred at or after the given time. For each aggregate it
-- returns the first id and the number of events, and apart from them the events that are stopped.
-- It scans type by type, so that the index can skip all older events. Run TuneLookups first.
-- rule:pending
-- Index: outbox_event_type_occurred_idx.
WITH RECURSIVE
-- types: the distinct event types, found with one index lookup each.
types AS (
    (
        SELECT f.event_type
        FROM events.outbox f
        ORDER BY f.event_type
        LIMIT 1
    )
    UNION ALL
    SELECT (
        SELECT f.event_type
        FROM events.outbox f
        WHERE f.event_type > t.event_type
        ORDER BY f.event_type
        LIMIT 1
    )
    FROM types t
    WHERE t.event_type IS NOT NULL
)
SELECT
    o.aggregate_type, o.aggregate_id,
    COALESCE(min(o.id) FILTER (WHERE stop.state IS NULL), 0)::bigint AS id,
    count(*) FILTER (WHERE stop.state IS NULL) AS events,
    (array_agg(o.id) FILTER (WHERE stop.state IS NOT NULL))::bigint[] AS stopped
FROM (
    SELECT t.event_type, u.name, u.since, u.withheld
    FROM types t
    JOIN events.outbox_subscriber u
        ON u.name = sqlc.arg(subscriber)::text
        AND t.event_type LIKE ANY (u.patterns)
    OFFSET 0
) s
CROSS JOIN LATERAL (
    SELECT e.id, e.aggregate_type, e.aggregate_id, e.published_at, e.next_retry_at
    FROM events.outbox e
    WHERE e.event_type = s.event_type
        AND e.occurred_at >= sqlc.arg(since)::timestamptz
    ORDER BY e.occurred_at
    OFFSET 0
) o
LEFT JOIN LATERAL events.outbox_stop(s.name, o.id) AS stop (state, action) ON true
WHERE stop.state IS NOT NULL OR (o.next_retry_at IS NULL OR NOT o.id <@ s.withheld)
    AND (o.published_at < s.since OR EXISTS (SELECT FROM events.outbox_bit(s.name, o.id)))
    AND NOT EXISTS (
        SELECT FROM events.outbox_owed x
        WHERE x.outbox_id = o.id
            AND x.subscriber = sqlc.arg(subscriber)::text
            AND x.next_retry_at = 'infinity'
        OFFSET 0
    )
GROUP BY o.aggregate_type, o.aggregate_id
ORDER BY min(o.id);

-- name: WithinReplay :many
-- Returns those of the given events that a replay since the given time can reach: the event, or an
-- earlier one of its aggregate, occurred at or after that time.
-- Indexes: outbox_pkey, outbox_aggregate_idx.
SELECT c.id
FROM events.outbox c
CROSS JOIN LATERAL (
    SELECT 1
    FROM events.outbox o
    WHERE o.aggregate_type = ANY (ARRAY[c.aggregate_type])
        AND o.aggregate_id = c.aggregate_id
        AND o.id <= c.id
        AND o.occurred_at >= sqlc.arg(since)::timestamptz
    ORDER BY o.aggregate_type DESC, o.id DESC
    LIMIT 1
) reached
WHERE c.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
ORDER BY c.id;

-- name: ReplayFrom :exec
-- Writes an onward row for each given aggregate, on its first replayable event at or after its
-- entry in from_ids. FOR KEY SHARE waits for a concurrent archive run, so that a deleted event is
-- skipped instead of violating the foreign key. Without OFFSET 0, each aggregate would be joined
-- with all dead letters of the subscriber.
-- rule:pending
-- Indexes: outbox_aggregate_idx, outbox_owed_pkey or outbox_owed_due_idx, outbox_mark_pkey.
INSERT INTO events.outbox_owed AS d (
    outbox_id, subscriber, aggregate_type, aggregate_id, onward, request
)
SELECT
    first_event.id,
    sqlc.arg(subscriber)::text,
    request.aggregate_type, request.aggregate_id, true, sqlc.arg(action)::uuid
FROM (
    SELECT
        unnest((SELECT sqlc.arg(aggregate_types)::text[])) AS aggregate_type,
        unnest((SELECT sqlc.arg(aggregate_ids)::uuid[])) AS aggregate_id,
        unnest((SELECT sqlc.arg(from_ids)::bigint[])) AS from_id
) request
JOIN events.outbox_subscriber s ON s.name = sqlc.arg(subscriber)::text
CROSS JOIN LATERAL (
    SELECT o.id
    FROM events.outbox o
    WHERE o.aggregate_type = ANY (ARRAY[request.aggregate_type])
        AND o.aggregate_id = request.aggregate_id
        AND o.id >= request.from_id
        AND o.event_type LIKE ANY (s.patterns)
        AND (o.next_retry_at IS NULL OR NOT o.id <@ s.withheld)
        AND (o.published_at < s.since OR EXISTS (SELECT FROM events.outbox_bit(s.name, o.id)))
        AND NOT EXISTS (
            SELECT FROM events.outbox_owed x
            WHERE x.outbox_id = o.id
                AND x.subscriber = sqlc.arg(subscriber)::text
                AND x.next_retry_at = 'infinity'
            OFFSET 0
        )
        AND NOT EXISTS (SELECT FROM events.outbox_stop(s.name, o.id))
    ORDER BY o.aggregate_type, o.id
    LIMIT 1
    FOR KEY SHARE OF o
) first_event
ORDER BY first_event.id
ON CONFLICT (outbox_id, subscriber) DO UPDATE
SET onward = true, request = CASE WHEN d.request IS NOT NULL THEN EXCLUDED.request END;

-- name: ForgetReplayedReceipts :exec
-- Deletes the receipts of the events that ReplayFrom has requested. A transactional handler that
-- commits and then fails leaves its receipt behind, which would make it skip the replayed event.
-- The last OFFSET 0 has the same purpose as in ReplayFrom.
-- rule:pending
-- Indexes: outbox_pkey, outbox_owed_pkey or outbox_owed_due_idx, outbox_mark_pkey. The few receipts
-- are scanned.
DELETE FROM events.outbox_receipt r
USING events.outbox_subscriber s
WHERE s.name = sqlc.arg(subscriber)::text
    AND r.subscriber = s.name
    AND EXISTS (
        SELECT FROM (
            SELECT e.aggregate_type, e.aggregate_id, e.event_type, e.published_at
            FROM events.outbox e
            WHERE e.id = r.outbox_id
            OFFSET 0
        ) o
        JOIN (
            SELECT
                unnest((SELECT sqlc.arg(aggregate_types)::text[])) AS aggregate_type,
                unnest((SELECT sqlc.arg(aggregate_ids)::uuid[])) AS aggregate_id,
                unnest((SELECT sqlc.arg(from_ids)::bigint[])) AS from_id
        ) request USING (aggregate_type, aggregate_id)
        WHERE r.outbox_id >= request.from_id
            AND o.event_type LIKE ANY (s.patterns)
            AND (
                o.published_at < s.since
                OR EXISTS (SELECT FROM events.outbox_bit(s.name, r.outbox_id))
            )
    )
    AND NOT EXISTS (
        SELECT FROM events.outbox_owed x
        WHERE x.outbox_id = r.outbox_id
            AND x.subscriber = s.name
            AND (x.next_retry_at = 'infinity' OR x.request IS NULL)
        OFFSET 0
    )
    AND NOT EXISTS (SELECT FROM events.outbox_stop(s.name, r.outbox_id));

-- name: ExpandPast :exec
-- Takes the given deliveries out of the replays that would reach them. It expands each onward row
-- up to the last given event of its aggregate, and writes a new onward row after that. Existing
-- owed rows stay. Hold the subscribers, and run LockOnward first.
-- rule:pending
-- Indexes: outbox_pkey, outbox_owed_aggregate_idx, outbox_owed_pkey, outbox_aggregate_idx.
WITH
-- lane: the given events of each aggregate and subscriber, and the onward rows that reach them.
lane AS MATERIALIZED (
    SELECT g.*, s.patterns, s.since, s.withheld, onward.ids AS onward_ids, onward.request
    FROM (
        SELECT
            o.aggregate_type, o.aggregate_id, delivery.subscriber,
            max(delivery.id) AS last_id,
            range_agg(int8range(delivery.id, NULLIF(delivery.id, 9223372036854775807), '[]')) AS ids
        FROM (
            SELECT
                unnest((SELECT sqlc.arg(ids)::bigint[])) AS id,
                unnest((SELECT sqlc.arg(subscribers)::text[])) AS subscriber
        ) delivery
        CROSS JOIN LATERAL (
            SELECT e.aggregate_type, e.aggregate_id
            FROM events.outbox e
            WHERE e.id = delivery.id
            OFFSET 0
        ) o
        GROUP BY o.aggregate_type, o.aggregate_id, delivery.subscriber
    ) g
    JOIN events.outbox_subscriber s ON s.name = g.subscriber
    CROSS JOIN LATERAL (
        SELECT
            array_agg(h.outbox_id) AS ids,
            COALESCE((array_agg(h.request))[1], gen_random_uuid()) AS request
        FROM (
            SELECT w.outbox_id, w.request
            FROM events.outbox_owed w
            WHERE w.aggregate_type = ANY (ARRAY[g.aggregate_type])
                AND w.aggregate_id = g.aggregate_id
                AND w.subscriber = g.subscriber
                AND w.outbox_id <= g.last_id
                AND w.next_retry_at < 'infinity'
                AND w.onward IS NOT FALSE
            ORDER BY w.aggregate_type, w.outbox_id
        ) h
    ) onward
    WHERE onward.ids IS NOT NULL
),
-- heads: those onward rows. `stays` is as in ExpandOnward.
heads AS MATERIALIZED (
    SELECT
        w.outbox_id, l.subscriber, w.outbox_id <@ l.ids AS given,
        w.last_error IS NOT NULL OR w.request IS NULL
            OR (SELECT e.event_type FROM events.outbox e WHERE e.id = h.id) LIKE ANY (l.patterns)
            AS stays
    FROM lane l, unnest(l.onward_ids) AS h (id)
    CROSS JOIN LATERAL (
        SELECT x.outbox_id, x.last_error, x.request
        FROM events.outbox_owed x
        WHERE x.outbox_id = ANY (ARRAY[h.id])
            AND x.subscriber || '' = l.subscriber
        ORDER BY x.outbox_id
        OFFSET 0
    ) w
),
-- plain: turns the heads that stay into plain rows. The caller changes the given ones.
plain AS (
    UPDATE events.outbox_owed w
    SET onward = false
    WHERE w.outbox_id = ANY (ARRAY(SELECT h.outbox_id FROM heads h WHERE NOT h.given))
        AND (w.outbox_id, w.subscriber) IN (
            SELECT h.outbox_id, h.subscriber FROM heads h WHERE h.stays
        ) IS TRUE
),
-- unwanted: deletes the other heads.
unwanted AS (
    DELETE FROM events.outbox_owed w
    WHERE w.outbox_id = ANY (ARRAY(SELECT h.outbox_id FROM heads h WHERE NOT h.given))
        AND (w.outbox_id, w.subscriber) IN (
            SELECT h.outbox_id, h.subscriber FROM heads h WHERE NOT h.stays
        ) IS TRUE
)
INSERT INTO events.outbox_owed (
    outbox_id, subscriber, aggregate_type, aggregate_id, onward, request
)
SELECT n.id, l.subscriber, l.aggregate_type, l.aggregate_id, n.id > l.last_id, l.request
FROM lane l
CROSS JOIN LATERAL (
    VALUES
        (l.onward_ids[1], l.last_id, NULL),
        (l.last_id, 9223372036854775807, 1)
) span (after_id, to_id, most)
CROSS JOIN LATERAL (
    SELECT e.id
    FROM events.outbox e
    WHERE e.aggregate_type = ANY (ARRAY[l.aggregate_type])
        AND e.aggregate_id = l.aggregate_id
        AND e.id > span.after_id
        AND e.id <= span.to_id
        AND NOT e.id <@ l.ids
        AND e.event_type LIKE ANY (l.patterns)
        AND (e.next_retry_at IS NULL OR NOT e.id <@ l.withheld)
        AND (e.published_at < l.since OR EXISTS (SELECT FROM events.outbox_bit(l.subscriber, e.id)))
        AND NOT EXISTS (SELECT FROM events.outbox_stop(l.subscriber, e.id))
        AND NOT EXISTS (
            SELECT FROM events.outbox_owed x
            WHERE x.outbox_id = ANY (ARRAY[e.id])
                AND x.subscriber || '' = l.subscriber
                AND x.next_retry_at = 'infinity'
            ORDER BY x.outbox_id
            OFFSET 0
        )
    ORDER BY e.aggregate_type, e.id
    LIMIT span.most
) n
ORDER BY 1, 2
ON CONFLICT (outbox_id, subscriber) DO NOTHING;

-- name: DeleteRequested :exec
-- Deletes the owed rows of the given deliveries. Run ExpandPast and LockParts first.
-- Index: outbox_owed_pkey.
DELETE FROM events.outbox_owed w
WHERE w.outbox_id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
    AND (w.outbox_id, w.subscriber) IN (
        SELECT
            unnest((SELECT sqlc.arg(ids)::bigint[])),
            unnest((SELECT sqlc.arg(subscribers)::text[]))
    ) IS TRUE;

-- name: RecordReplayEnd :exec
-- Logs that a replay has queued all events since the given time, by copying the log row of its last
-- batch. A replay that found no events has no such row, so nothing is logged.
-- Index: outbox_action_pkey.
INSERT INTO events.outbox_action (
    id, done_at, verb, operator, about, outbox_ids, subscribers, replayed_since, stored
)
SELECT
    a.id,
    a.done_at + interval '1 microsecond',
    a.verb, a.operator, a.about, a.outbox_ids, a.subscribers,
    sqlc.arg(since)::timestamptz, true
FROM events.outbox_action a
WHERE a.id = sqlc.arg(action)::uuid
ORDER BY a.done_at DESC
LIMIT 1;
