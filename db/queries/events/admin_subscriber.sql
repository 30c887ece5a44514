-- Lists, pauses, renames and removes subscribers, for operators.
--
-- db/queries/README.md explains the terms and the planner hints.

-- name: Subscribers :many
-- Returns each subscriber and, if it is paused, since when.
SELECT s.name, s.paused_at
FROM events.outbox_subscriber s
ORDER BY s.name;

-- name: SubscribedTypes :one
-- Returns a subscriber's event types. The result is NULL if no worker has recorded them.
-- Index: outbox_subscriber_pkey.
SELECT s.types
FROM events.outbox_subscriber s
WHERE s.name = sqlc.arg(name)::text;

-- name: PauseSubscriber :one
-- Pauses or resumes a subscriber. Pausing it again keeps the original time.
UPDATE events.outbox_subscriber s
SET paused_at = CASE
    WHEN sqlc.arg(paused)::boolean THEN COALESCE(s.paused_at, now())
END
WHERE s.name = sqlc.arg(name)::text
RETURNING s.paused_at;

-- name: SubscriberFree :one
-- Reports whether no active worker is running a subscriber, by trying the lock of HoldSubscribers.
-- If it succeeds, no worker can start the subscriber before this transaction ends.
SELECT pg_try_advisory_xact_lock(sqlc.arg(lock_key)::int, hashtext(sqlc.arg(name)::text));

-- name: ForgetSubscriber :exec
-- Deletes a subscriber with its owed rows, receipts and stops. A foreign key deletes its bits. It
-- locks the events first, as LockEvents does.
WITH locked AS (
    SELECT FROM events.outbox e
    WHERE e.id = ANY (ARRAY(
        SELECT w.outbox_id FROM events.outbox_owed w WHERE w.subscriber = sqlc.arg(name)::text
    )) AND COALESCE(e.published_at, 'infinity') = 'infinity'
    ORDER BY e.id
    FOR NO KEY UPDATE
),
owed AS (
    DELETE FROM events.outbox_owed o
    WHERE o.subscriber = sqlc.arg(name)::text AND (SELECT count(*) FROM locked) >= 0
    RETURNING o.outbox_id
),
receipts AS (
    DELETE FROM events.outbox_receipt r
    WHERE r.subscriber = sqlc.arg(name)::text
),
stops AS (
    DELETE FROM events.outbox_stopped t
    WHERE t.subscriber = sqlc.arg(name)::text
)
DELETE FROM events.outbox_subscriber s
WHERE s.name = sqlc.arg(name)::text AND (SELECT count(*) FROM owed) >= 0;

-- name: RenameSubscriber :exec
-- Renames a subscriber, also in its owed rows, receipts and stops. A foreign key updates its bits.
-- The new name must be unused, so run ForgetSubscriber for it first.
WITH owed AS (
    UPDATE events.outbox_owed o
    SET subscriber = sqlc.arg(new_name)::text,
        stopped_type = CASE WHEN NOT EXISTS (
            SELECT FROM events.outbox_stopped u
            WHERE u.outbox_id = o.outbox_id AND u.subscriber = sqlc.arg(new_name)::text
        ) THEN o.stopped_type END
    WHERE o.subscriber = sqlc.arg(name)::text
),
receipts AS (
    UPDATE events.outbox_receipt r
    SET subscriber = sqlc.arg(new_name)::text
    WHERE r.subscriber = sqlc.arg(name)::text
),
stops AS (
    UPDATE events.outbox_stopped t
    SET subscriber = sqlc.arg(new_name)::text
    WHERE t.subscriber = sqlc.arg(name)::text
        AND NOT EXISTS (
            SELECT FROM events.outbox_stopped u
            WHERE u.outbox_id = t.outbox_id AND u.subscriber = sqlc.arg(new_name)::text
        )
)
UPDATE events.outbox_subscriber s
SET name = sqlc.arg(new_name)::text
WHERE s.name = sqlc.arg(name)::text;

-- name: RenameAttempts :exec
-- Renames a subscriber in the history of failed attempts, skipping rows that would become
-- duplicates. It scans the whole table, because no index starts with the subscriber.
UPDATE events.outbox_attempt a
SET subscriber = sqlc.arg(new_name)::text
WHERE a.subscriber = sqlc.arg(name)::text
    AND NOT EXISTS (
        SELECT FROM events.outbox_attempt b
        WHERE b.outbox_id = a.outbox_id
            AND b.subscriber = sqlc.arg(new_name)::text
            AND b.ended_at = a.ended_at
    );

-- name: ForgetAllSubscribers :exec
-- Deletes all subscribers. Package migrations uses it to roll back migration 00016.
DELETE FROM events.outbox_subscriber;

-- name: LossOf :one
-- Counts the undelivered events and the dead letters that are lost if the given subscribers are
-- removed. Set with_ids to list the events.
-- rule:pending
WITH
-- undelivered: the events that the subscribers have not received, from three sources.
undelivered AS (
    -- Events with an owed row.
    SELECT
        w.outbox_id AS id,
        w.next_retry_at = 'infinity' AS dead
    FROM events.outbox_owed w
    WHERE w.subscriber = ANY (sqlc.arg(names)::text[])
    UNION ALL
    -- Later events that an onward row requests.
    SELECT e.id, false
    FROM events.outbox_owed w
    JOIN events.outbox_subscriber s ON s.name = w.subscriber
    JOIN events.outbox e
        ON e.aggregate_type = w.aggregate_type
        AND e.aggregate_id = w.aggregate_id
        AND e.id > w.outbox_id
    WHERE w.subscriber = ANY (sqlc.arg(names)::text[])
        AND w.onward
        AND isfinite(w.next_retry_at)
        AND e.event_type LIKE ANY (s.patterns)
        AND NOT EXISTS (
            SELECT FROM events.outbox_owed x
            WHERE x.outbox_id = e.id
                AND x.subscriber = s.name
        )
        AND NOT EXISTS (SELECT FROM events.outbox_stop(s.name, e.id))
    UNION ALL
    -- Unmarked events.
    SELECT e.id, s.since = 'infinity' AND (e.next_retry_at = 'infinity') IS TRUE
    FROM events.outbox_subscriber s
    CROSS JOIN LATERAL events.outbox_unmarked(
        s.name,
        CASE s.since
            WHEN 'infinity'
            THEN (SELECT min(p.id) FROM events.outbox p WHERE p.published_at IS NULL)
            ELSE (SELECT min(f.id) FROM events.outbox f)
        END,
        (SELECT max(l.id) FROM events.outbox l),
        2147483647
    ) unmarked
    JOIN events.outbox e ON e.id BETWEEN unmarked.first_id AND unmarked.last_id
    WHERE s.name = ANY (sqlc.arg(names)::text[])
        AND COALESCE(e.published_at, 'infinity') >= s.since
        AND e.event_type LIKE ANY (s.patterns)
        AND NOT EXISTS (
            SELECT FROM events.outbox_owed x
            WHERE x.outbox_id = e.id
                AND x.subscriber = s.name
        )
)
SELECT
    count(DISTINCT k.id) FILTER (WHERE NOT k.dead) AS events,
    count(*) FILTER (WHERE k.dead) AS dead,
    (array_agg(k.id) FILTER (WHERE sqlc.arg(with_ids)::boolean))::bigint[] AS ids
FROM undelivered k;
