-- The subscribers of workers (events.outbox_subscriber), and which of them an operator has paused.

-- name: SubscriberStates :many
-- Which subscribers are paused, and which have yet to get an event that is published, dead letters included. Index:
-- outbox_owed_due_idx.
SELECT s.name, (s.paused_at IS NOT NULL)::boolean AS paused, EXISTS (SELECT FROM events.outbox_owed o WHERE o.subscriber = s.name)::boolean AS owed
FROM events.outbox_subscriber s
ORDER BY s.name;

-- name: Subscribers :many
SELECT s.name, s.paused_at FROM events.outbox_subscriber s ORDER BY s.name;

-- name: SubscribedTypes :one
-- NULL for a subscriber that only workers before schema 16 have had. Index: outbox_subscriber_pkey.
SELECT s.types FROM events.outbox_subscriber s WHERE s.name = sqlc.arg(name)::text;

-- name: PauseSubscriber :one
-- Pauses a subscriber, or resumes it. The time stays that of the first pause.
UPDATE events.outbox_subscriber s
SET paused_at = CASE WHEN sqlc.arg(paused)::boolean THEN COALESCE(s.paused_at, now()) END
WHERE s.name = sqlc.arg(name)::text
RETURNING s.paused_at;

-- name: SubscriberFree :one
-- Whether no worker that owns the outbox has a subscriber. None takes it over before this transaction ends.
SELECT pg_try_advisory_xact_lock(sqlc.arg(lock_key)::int, hashtext(sqlc.arg(name)::text));

-- name: ForgetSubscriber :exec
WITH owed AS (
    DELETE FROM events.outbox_owed o WHERE o.subscriber = sqlc.arg(name)::text
), receipts AS (
    DELETE FROM events.outbox_receipt r WHERE r.subscriber = sqlc.arg(name)::text
)
DELETE FROM events.outbox_subscriber s WHERE s.name = sqlc.arg(name)::text;

-- name: RenameSubscriber :exec
-- The new name must be free: run ForgetSubscriber for it before.
WITH owed AS (
    UPDATE events.outbox_owed o SET subscriber = sqlc.arg(new_name)::text WHERE o.subscriber = sqlc.arg(name)::text
), receipts AS (
    UPDATE events.outbox_receipt r SET subscriber = sqlc.arg(new_name)::text WHERE r.subscriber = sqlc.arg(name)::text
)
UPDATE events.outbox_subscriber s SET name = sqlc.arg(new_name)::text WHERE s.name = sqlc.arg(name)::text;

-- name: MayRenameAttempts :one
SELECT has_column_privilege('events.outbox_attempt', 'subscriber', 'UPDATE')::boolean;

-- name: RenameAttempts :exec
-- Reads the whole table: no index begins with the subscriber.
UPDATE events.outbox_attempt a SET subscriber = sqlc.arg(new_name)::text
WHERE a.subscriber = sqlc.arg(name)::text
  AND NOT EXISTS (SELECT FROM events.outbox_attempt b WHERE b.outbox_id = a.outbox_id AND b.subscriber = sqlc.arg(new_name)::text AND b.ended_at = a.ended_at);

-- name: LacksMore :one
-- Whether a subscriber has owed rows, or pending events that another one does not want.
SELECT (EXISTS (SELECT FROM events.outbox_owed w WHERE w.subscriber = s.name)
        OR NOT s.patterns <@ other.patterns AND EXISTS (
            SELECT FROM events.outbox_unmarked(s.name, (SELECT min(f.id) FROM events.outbox f), (SELECT max(l.id) FROM events.outbox l), 2147483647) u
            JOIN events.outbox e ON e.id BETWEEN u.first_id AND u.last_id
            WHERE COALESCE(e.published_at, 'infinity') >= s.since AND e.event_type LIKE ANY (s.patterns) AND NOT e.event_type LIKE ANY (other.patterns)))::boolean
FROM events.outbox_subscriber s, events.outbox_subscriber other
WHERE s.name = sqlc.arg(name)::text AND other.name = sqlc.arg(other)::text;

-- name: ForgetAllSubscribers :exec
DELETE FROM events.outbox_subscriber;

-- name: LossOf :one
-- What some subscribers lose if they are forgotten. Unless its whole group goes, a subscriber of
-- the unnamed group counts only where it is behind another one, or was so when it went missing.
WITH lacked AS (
    SELECT w.outbox_id AS id, w.next_retry_at = 'infinity' AS dead
    FROM events.outbox_owed w WHERE w.subscriber = ANY (sqlc.arg(names)::text[])
    UNION ALL
    SELECT e.id, false
    FROM events.outbox_owed w
    JOIN events.outbox_subscriber s ON s.name = w.subscriber
    JOIN events.outbox e ON e.aggregate_type = w.aggregate_type AND e.aggregate_id = w.aggregate_id AND e.id > w.outbox_id
    WHERE w.subscriber = ANY (sqlc.arg(names)::text[]) AND w.onward AND isfinite(w.next_retry_at) AND e.event_type LIKE ANY (s.patterns)
      AND NOT EXISTS (SELECT FROM events.outbox_owed x WHERE x.outbox_id = e.id AND x.subscriber = s.name)
    UNION ALL
    SELECT e.id, s.group_name = '' AND (e.next_retry_at = 'infinity') IS TRUE
    FROM events.outbox_subscriber s
    CROSS JOIN LATERAL events.outbox_unmarked(
        s.name, CASE s.since WHEN 'infinity' THEN (SELECT min(p.id) FROM events.outbox p WHERE p.published_at IS NULL) ELSE (SELECT min(f.id) FROM events.outbox f) END,
        (SELECT max(l.id) FROM events.outbox l), 2147483647) u
    JOIN events.outbox e ON e.id BETWEEN u.first_id AND u.last_id
    WHERE s.name = ANY (sqlc.arg(names)::text[]) AND COALESCE(e.published_at, 'infinity') >= s.since AND e.event_type LIKE ANY (s.patterns)
      AND NOT EXISTS (SELECT FROM events.outbox_owed x WHERE x.outbox_id = e.id AND x.subscriber = s.name)
      AND (sqlc.arg(whole_group)::boolean OR s.group_name <> '' OR COALESCE(e.occurred_at < s.missing_since, EXISTS (
          SELECT FROM events.outbox_subscriber o JOIN events.outbox_mark m ON m.subscriber = o.name AND m.block = e.id >> 10
          WHERE get_bit(m.bits, (e.id & 1023)::int) = 1)))
)
SELECT count(DISTINCT k.id) FILTER (WHERE NOT k.dead) AS events, count(*) FILTER (WHERE k.dead) AS dead
FROM lacked k;
