-- Reads the history that workers record (see worker_history.sql), and keeps the log of operators'
-- actions. db/schema/13_operators.sql defines the tables.

-- name: Minutes :many
-- Returns the per-minute statistics of all workers, starting at the given time.
-- Index: outbox_minute_pkey.
SELECT m.minute, m.worker, m.counts
FROM events.outbox_minute m
WHERE m.minute >= sqlc.arg(since)::timestamptz
ORDER BY m.minute;

-- name: RetrySchedules :many
-- Returns each recorded retry schedule once, with its subscribers.
--
-- The name '' is for failures in the event's own row. They belong to the row readers, and last
-- longest for the one with the most attempts, whose schedule comes last.
SELECT s.retry_schedule::jsonb AS schedule, array_agg(DISTINCT n.name)::text[] AS subscribers
FROM events.outbox_subscriber s, unnest(ARRAY[s.name, '']) AS n (name)
WHERE s.retry_schedule <> 'null'
    AND (n.name <> '' OR s.since = 'infinity' AND s.missing_since IS NULL)
GROUP BY s.retry_schedule
ORDER BY s.retry_schedule -> 'attempts';

-- name: EventTypes :many
-- Returns the event types that workers have seen.
SELECT t.*
FROM events.outbox_type t
ORDER BY t.event_type
LIMIT 1000;

-- name: CatalogueTypes :many
-- Like EventTypes, but lists the subscribers that want each type now, even if their workers are
-- down.
SELECT
    t.event_type, t.aggregate_types, t.publishers, t.versions, t.seen_at,
    (CASE
        WHEN NOT EXISTS (SELECT FROM events.outbox_subscriber) THEN t.subscribers
        ELSE ARRAY(
            SELECT s.name
            FROM events.outbox_subscriber s
            WHERE s.types IS NOT NULL
                AND t.event_type LIKE ANY (s.patterns)
            ORDER BY s.name COLLATE "C"
        )
    END)::text[] AS subscribers
FROM events.outbox_type t
ORDER BY t.event_type
LIMIT 1000;

-- name: AttemptsOf :many
-- Returns the failed attempts of an event, oldest first. `free` is true for an attempt that did not
-- count towards the retry limit, because the receiving system was at fault.
-- Index: outbox_attempt_pkey.
SELECT
    a.subscriber, a.ended_at, a.took_us, a.error,
    COALESCE(a.stack, '')::text AS stack,
    (a.free IS TRUE)::boolean AS free
FROM events.outbox_attempt a
WHERE a.outbox_id = sqlc.arg(id)::bigint
ORDER BY a.ended_at
LIMIT 1000;

-- name: CountAttempts :many
-- Counts the failed attempts of the given events for each subscriber, except for the free ones (see
-- AttemptsOf).
-- Index: outbox_attempt_pkey.
SELECT a.outbox_id, a.subscriber, count(*) AS failed
FROM events.outbox_attempt a
WHERE a.outbox_id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
    AND a.free IS NOT TRUE
GROUP BY a.outbox_id, a.subscriber;

-- name: LatestFreeAttempts :one
-- Takes failed deliveries as parallel arrays, and returns the positions, from 1, of those whose
-- latest attempt was free (see AttemptsOf).
--
-- The history omits an attempt that the handler itself has declared free, as with Throttled. So the
-- latest attempt was also free if the history's newest row is not the delivery's current failure.
--
-- Workers write the history later than the failure, and a crash can lose rows. So the history is
-- trusted only if it has all attempts that retry_count has counted. To bound the cost, these must
-- be among its first 50 rows. A retried dead letter is an exception, because its retry_count was
-- raised to `dead_retry_count`.
-- Indexes: outbox_attempt_pkey, outbox_owed_pkey, outbox_pkey.
SELECT COALESCE(array_agg(d.position), '{}')::int[] AS positions
FROM (
    SELECT u.id, u.position, (sqlc.arg(subscribers)::text[])[u.position] AS subscriber
    FROM unnest((SELECT sqlc.arg(ids)::bigint[])) WITH ORDINALITY AS u (id, position)
) d
CROSS JOIN LATERAL (
    SELECT a.error, a.free IS TRUE AS free
    FROM events.outbox_attempt a
    WHERE a.outbox_id = d.id AND a.subscriber = d.subscriber
    ORDER BY a.ended_at DESC
    LIMIT 1
) newest
CROSS JOIN LATERAL (
    SELECT w.retry_count, w.last_error
    FROM events.outbox_owed w
    WHERE w.outbox_id = d.id AND w.subscriber = d.subscriber
    UNION ALL
    SELECT o.retry_count, o.last_error
    FROM events.outbox o
    WHERE o.id = d.id
    LIMIT 1
) failure
WHERE CASE
    WHEN NOT newest.free AND newest.error = failure.last_error THEN false
    WHEN failure.retry_count = sqlc.arg(dead_retry_count)::int THEN true
    ELSE failure.retry_count <= (
        SELECT count(*)
        FROM (
            SELECT a.free IS TRUE AS free
            FROM events.outbox_attempt a
            WHERE a.outbox_id = d.id AND a.subscriber = d.subscriber
            ORDER BY a.ended_at
            LIMIT 50
        ) oldest
        WHERE NOT oldest.free
    )
END;

-- name: RecordAction :exec
-- Logs one batch of an operator's action. outbox_ids and subscribers are parallel arrays. `about`
-- says how the events were selected, or names the subscriber of a replay. An empty operator
-- defaults to the session's role.
INSERT INTO events.outbox_action (id, verb, operator, about, outbox_ids, subscribers, stored)
VALUES (
    sqlc.arg(id),
    sqlc.arg(verb),
    COALESCE(NULLIF(sqlc.arg(operator)::text, ''), session_user),
    sqlc.arg(about),
    sqlc.arg(outbox_ids),
    sqlc.arg(subscribers),
    true
);

-- name: LockAction :exec
-- Waits for any other transaction that is about to log the first batch of the same action.
SELECT pg_advisory_xact_lock(sqlc.arg(lock_key)::int, hashtext(sqlc.arg(id)::uuid::text));

-- name: RecordedAction :one
-- Sums up the logged batches of an action.
-- Index: outbox_action_pkey.
SELECT
    a.verb, a.operator,
    min(a.done_at)::timestamptz AS began_at,
    sum(cardinality(a.outbox_ids))::bigint AS deliveries,
    bool_or(a.verb = 'replay' AND a.replayed_since IS NOT NULL) AS replay_ended
FROM events.outbox_action a
WHERE a.id = sqlc.arg(id)::uuid
GROUP BY a.verb, a.operator;

-- name: ActionsOn :many
-- Returns the operators' actions on an event, oldest first, each with the subscribers that it
-- affected.
-- Index: outbox_action_events_idx.
SELECT
    a.verb, a.operator, a.done_at, a.about,
    ARRAY(
        SELECT u.subscriber
        FROM (
            SELECT
                unnest(a.outbox_ids) AS id,
                unnest(a.subscribers) AS subscriber
        ) u
        WHERE u.id = sqlc.arg(id)::bigint
    )::text[] AS subscribers
FROM events.outbox_action a
WHERE a.outbox_ids @> ARRAY[sqlc.arg(id)::bigint]
ORDER BY a.done_at
LIMIT 100;
