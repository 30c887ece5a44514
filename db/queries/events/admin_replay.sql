-- Replays past events to a subscriber, for package admin. A replay writes one "onward" row to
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
--
-- The idioms `= ANY (ARRAY[x])`, `OFFSET 0` and `(SELECT array)` only steer the planner to the
-- right index. The legend in poller_fetch.sql explains them.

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
-- returns the first id and the number of events. It scans type by type, so that the index can skip
-- all older events. Run TuneLookups first.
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
    min(o.id)::bigint AS id,
    count(*) AS events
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
WHERE (o.next_retry_at IS NULL OR NOT o.id <@ s.withheld)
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

-- name: ReplayFrom :exec
-- Writes an onward row for each given aggregate, on its first replayable event at or after its
-- entry in from_ids. FOR KEY SHARE waits for a concurrent archive run, so that a deleted event is
-- skipped instead of violating the foreign key.
-- Indexes: outbox_aggregate_idx, outbox_owed_pkey, outbox_mark_pkey.
INSERT INTO events.outbox_owed AS d (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
SELECT
    first_event.id,
    sqlc.arg(subscriber)::text,
    request.aggregate_type, request.aggregate_id, true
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
        )
    ORDER BY o.aggregate_type, o.id
    LIMIT 1
    FOR KEY SHARE OF o
) first_event
ORDER BY first_event.id
ON CONFLICT (outbox_id, subscriber) DO UPDATE
SET onward = true;

-- name: ForgetReplayedReceipts :exec
-- Deletes the receipts of the events that ReplayFrom has requested. A transactional handler that
-- commits and then fails leaves its receipt behind, which would make it skip the replayed event.
-- Indexes: outbox_pkey, outbox_owed_pkey, outbox_mark_pkey. The few receipts are scanned.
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
            AND x.next_retry_at = 'infinity'
    );

-- name: RecordReplayEnd :exec
-- Logs that a replay has queued all events since the given time, by copying the log row of its last
-- batch. A replay that found no events has no such row, so nothing is logged. The copy's done_at is
-- one microsecond later, not now(), because ReplaysOf treats all events up to done_at as replayed.
-- Index: outbox_action_pkey.
INSERT INTO events.outbox_action (
    id, done_at, verb, operator, about, outbox_ids, subscribers, replayed_since
)
SELECT
    a.id,
    a.done_at + interval '1 microsecond',
    a.verb, a.operator, a.about, a.outbox_ids, a.subscribers,
    sqlc.arg(since)::timestamptz
FROM events.outbox_action a
WHERE a.id = sqlc.arg(action)::uuid
ORDER BY a.done_at DESC
LIMIT 1;
