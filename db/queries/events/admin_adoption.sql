-- The dead letters in the columns of events, and the poller of an adopted table: see migration
-- 00020.

-- name: EndPollersAttempts :one
-- Makes dead letters of the events that the service's own poller has given up, as migration 00002
-- does, in the next page of unpublished events. Run it only while that poller is registered.
-- Indexes: outbox_unpublished_idx, outbox_pkey.
WITH page AS MATERIALIZED (
    SELECT u.id, u.retry_count FROM events.outbox u
    WHERE u.published_at IS NULL AND u.id > sqlc.arg(after_id)::bigint ORDER BY u.id LIMIT sqlc.arg(page_size)::bigint
), ended AS (
    UPDATE events.outbox e SET next_retry_at = 'infinity'
    WHERE e.id = ANY (ARRAY(SELECT p.id FROM page p WHERE p.retry_count >= 10))
      AND COALESCE(e.published_at, 'infinity') = 'infinity' AND e.next_retry_at IS DISTINCT FROM 'infinity'
)
SELECT count(*) AS scanned, COALESCE(max(page.id), 0)::bigint AS last_id FROM page;

-- name: PassDeadLetters :exec
-- Sets a new subscriber's bits for the dead letters in the columns of some events that match
-- patterns.
--   - An adopted one is always passed. It has no subscriber but the service's own poller, or is
--     from that poller's time. A subscriber of a named group notes it as withheld.
--   - One of another subscriber is passed if it occurred before a time.
--   - One that came while the subscriber stood by is never passed.
-- Indexes: outbox_pkey, outbox_mark_pkey.
WITH periods AS MATERIALIZED (
    SELECT range_agg(r.ids) AS unread
    FROM events.outbox_period p, unnest(p.unread) AS r (ids)
    WHERE p.subscriber = sqlc.arg(subscriber)::text AND p.served = '{}'
), dead AS MATERIALIZED (
    SELECT e.id, e.occurred_at,
           (e.id <= (SELECT m.adopted_up_to FROM events.outbox_meta m)) IS TRUE OR NOT EXISTS (
               SELECT FROM events.outbox_subscriber u
               WHERE u.group_name = '' AND NOT (u.name = 'own-poller' AND u.types IS NULL)) AS adopted
    FROM events.outbox e
    WHERE e.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[]) AND COALESCE(e.published_at, 'infinity') = 'infinity'
      AND e.next_retry_at = 'infinity' AND e.event_type LIKE ANY (sqlc.arg(patterns)::text[])
      AND (e.id <@ (SELECT unread FROM periods)) IS NOT TRUE
), marked AS (
    INSERT INTO events.outbox_mark AS k (subscriber, block, bits)
    SELECT sqlc.arg(subscriber)::text, d.id >> 10, bit_or(set_bit(0::bit(1024), (d.id & 1023)::int, 1))
    FROM dead d
    WHERE d.adopted OR d.occurred_at < sqlc.arg(before)::timestamptz
    GROUP BY 2 ORDER BY 2
    ON CONFLICT (subscriber, block) DO UPDATE SET bits = k.bits | EXCLUDED.bits
)
UPDATE events.outbox_subscriber s
SET withheld = s.withheld + COALESCE((SELECT range_agg(int8range(d.id, NULLIF(d.id, 9223372036854775807), '[]')) FROM dead d WHERE d.adopted), '{}')
WHERE s.name = sqlc.arg(subscriber)::text AND s.group_name <> '';

-- name: ReleaseWithheld :many
-- Gives dead letters to the subscribers that passed them and want their types. Run LockFailed
-- before. Indexes: outbox_pkey, outbox_owed_pkey.
WITH released AS MATERIALIZED (
    SELECT e.id, s.name, e.aggregate_type, e.aggregate_id, e.retry_count, e.last_error
    FROM events.outbox e
    JOIN events.outbox_subscriber s ON e.id <@ s.withheld AND e.event_type LIKE ANY (s.patterns)
    WHERE e.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
), owed AS (
    INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error)
    SELECT r.id, r.name, r.aggregate_type, r.aggregate_id, false, r.retry_count, r.last_error
    FROM released r
    ORDER BY r.id, r.name
    ON CONFLICT (outbox_id, subscriber) DO NOTHING
), no_longer_withheld AS (
    UPDATE events.outbox_subscriber s
    SET withheld = s.withheld - (SELECT range_agg(int8range(r.id, NULLIF(r.id, 9223372036854775807), '[]')) FROM released r WHERE r.name = s.name)
    WHERE s.name IN (SELECT r.name FROM released r)
)
SELECT r.id, r.name FROM released r ORDER BY r.id, r.name;

-- name: OnlyNamedGroups :one
-- Whether there are subscribers, and none of them reads the failures in the columns of events.
SELECT COALESCE(bool_and(s.group_name <> ''), false)::boolean FROM events.outbox_subscriber s;

-- name: EndRowFailures :execrows
-- Ends the failures in the columns of some events, so that named groups can set published_at. An
-- event that no subscriber wants becomes nobody's dead letter, and counts for the result.
-- Index: outbox_pkey.
WITH ended AS (
    UPDATE events.outbox e SET next_retry_at = NULL WHERE e.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
    RETURNING e.id, e.aggregate_type, e.aggregate_id, e.event_type
)
INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
SELECT d.id, '', d.aggregate_type, d.aggregate_id, false, 10, 'no subscriber for event type "' || left(d.event_type, 200) || '"', 'infinity'
FROM ended d
WHERE NOT EXISTS (SELECT FROM events.outbox_subscriber s WHERE d.event_type LIKE ANY (s.patterns))
ORDER BY d.id
ON CONFLICT (outbox_id, subscriber) DO NOTHING;

-- name: KeepPollersEvents :exec
-- After the poller has been retired, makes nobody's dead letters of its pending events that no
-- named group wants. Those groups have passed the events, and would now mark them as published.
-- Index: outbox_unpublished_idx.
INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
SELECT e.id, '', e.aggregate_type, e.aggregate_id, false, 10, 'no subscriber for event type "' || left(e.event_type, 200) || '"', 'infinity'
FROM events.outbox e
WHERE e.published_at IS NULL AND e.next_retry_at IS DISTINCT FROM 'infinity'
  AND (SELECT bool_and(s.group_name <> '') FROM events.outbox_subscriber s)
  AND NOT EXISTS (SELECT FROM events.outbox_subscriber s WHERE e.event_type LIKE ANY (s.patterns))
ORDER BY e.id
FOR KEY SHARE OF e
ON CONFLICT (outbox_id, subscriber) DO NOTHING;
