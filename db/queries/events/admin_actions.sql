-- The changes that operators make to failed and published events. They lock as a worker does:
-- events, then owed rows, then bits, each in the order of their keys. Migration 00016 defines when
-- a subscriber lacks an event.

-- name: LockFailed :many
-- Those of some events that are in retry or dead for all their subscribers, locked until the
-- transaction ends, in id order so that two operators do not deadlock. Index: outbox_pkey.
SELECT o.id, (o.next_retry_at = 'infinity')::boolean AS dead
FROM events.outbox o
WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[]) AND COALESCE(o.published_at, 'infinity') = 'infinity' AND o.next_retry_at IS NOT NULL
ORDER BY o.id
FOR UPDATE;

-- name: LockOwedDead :many
-- Those of some dead letters of single subscribers that are still there, locked as by LockFailed.
-- Index: outbox_owed_pkey or outbox_owed_due_idx.
SELECT w.outbox_id, w.subscriber
FROM events.outbox_owed w
WHERE w.outbox_id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[]) AND w.next_retry_at = 'infinity'
  AND (w.outbox_id, w.subscriber) IN (SELECT unnest((SELECT sqlc.arg(ids)::bigint[])), unnest((SELECT sqlc.arg(subscribers)::text[])))
ORDER BY w.outbox_id, w.subscriber
FOR UPDATE OF w;

-- name: LockParts :exec
-- Locks the owed rows of some events, for some subscribers or, with NULL, for all. Index:
-- outbox_owed_pkey.
SELECT FROM events.outbox_owed w
WHERE w.outbox_id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[]) AND (w.subscriber = ANY (sqlc.arg(subscribers)::text[])) IS NOT FALSE
ORDER BY w.outbox_id, w.subscriber
FOR UPDATE;

-- name: AwaitOldWorkers :exec
-- A worker of schema 15 writes no row for an event behind an onward row. So a transaction that
-- removes an onward row takes that worker's lock first. Newer workers never wait for this lock.
SELECT pg_advisory_xact_lock(sqlc.arg(lock_key)::int, 0);

-- name: LimitIdling :exec
-- Makes the server end this transaction if its client freezes.
SELECT set_config('idle_in_transaction_session_timeout', '10s', true);

-- name: TuneOperation :exec
-- Settings of this transaction: how long to wait for what somebody else has locked; and UTC, for
-- the times of what is kept.
SELECT set_config('lock_timeout', sqlc.arg(lock_timeout_ms)::bigint::text, true), set_config('TimeZone', 'UTC', true);

-- name: HeldBack :many
-- Which of some events wait for an earlier one of their aggregate that is in retry and not due, and
-- for which. Index: outbox_pkey, outbox_retry_aggregate_idx.
SELECT o.id, b.id AS blocked_by
FROM events.outbox o
CROSS JOIN LATERAL (
    SELECT e.id FROM events.outbox e
    WHERE e.aggregate_type = ANY (ARRAY[o.aggregate_type]) AND e.aggregate_id = o.aggregate_id AND e.id < o.id
      AND e.published_at IS NULL AND e.next_retry_at < 'infinity' AND e.next_retry_at > now()
    ORDER BY e.aggregate_type, e.id LIMIT 1) b
WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
ORDER BY o.id;

-- name: EventLines :many
-- Events as they are kept: every column of the row, also those that a service has added, and the
-- rows that say which subscribers lack it. Index: outbox_pkey, outbox_owed_pkey.
SELECT (to_jsonb(o) || jsonb_build_object('owed', COALESCE(
    (SELECT jsonb_agg(to_jsonb(w) ORDER BY w.subscriber) FROM events.outbox_owed w WHERE w.outbox_id = o.id), '[]')))::jsonb AS line
FROM events.outbox o
WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
ORDER BY o.id;

-- name: Overtakers :many
-- How many of the next events of its aggregate a subscriber has got, for each of some parts that
-- has one. A whole event stands for the unnamed group. A bound says how many events it looks at.
-- Indexes: outbox_pkey, outbox_aggregate_idx, outbox_owed_pkey, outbox_owed_aggregate_idx,
-- outbox_mark_pkey.
SELECT o.id, n.later
FROM (SELECT unnest((SELECT sqlc.arg(ids)::bigint[])) AS id, unnest((SELECT sqlc.arg(subscribers)::text[])) AS subscriber) r
CROSS JOIN LATERAL (SELECT e.id, e.aggregate_type, e.aggregate_id FROM events.outbox e WHERE e.id = r.id OFFSET 0) o
LEFT JOIN events.outbox_subscriber s ON s.name = r.subscriber OR r.subscriber = '' AND s.group_name = '' AND s.missing_since IS NULL
CROSS JOIN LATERAL (
    SELECT count(*) AS later FROM (
        SELECT l.id, l.event_type, l.published_at FROM events.outbox l
        WHERE l.aggregate_type = ANY (ARRAY[o.aggregate_type]) AND l.aggregate_id = o.aggregate_id AND l.id > o.id
        ORDER BY l.aggregate_type, l.id
        LIMIT sqlc.arg(bound)::bigint) next
    WHERE next.event_type LIKE ANY (COALESCE(s.patterns, '{%}'))
      AND (next.published_at < COALESCE(s.since, 'infinity')
           OR EXISTS (SELECT FROM events.outbox_bit(s.name, next.id)))
      AND NOT EXISTS (SELECT FROM events.outbox_owed w WHERE w.outbox_id = next.id AND w.subscriber || '' IN (s.name, r.subscriber, '') OFFSET 0)
      AND (next.id > (SELECT min(w.outbox_id + 0) FROM events.outbox_owed w
                      WHERE w.aggregate_type = o.aggregate_type AND w.aggregate_id = o.aggregate_id AND w.subscriber || '' = COALESCE(s.name, r.subscriber)
                        AND w.next_retry_at < 'infinity' AND w.onward IS NOT FALSE)) IS NOT TRUE) n
WHERE n.later > 0;

-- name: RedriveBatch :exec
-- Makes events due that are in retry or dead, in the order of their ids. Each gets a time of its
-- own, all of them past: the look for due retries pages by that time. Index: outbox_pkey.
UPDATE events.outbox o
SET next_retry_at = now() - (cardinality(r.ids) - r.position) * interval '1 microsecond'
FROM (SELECT a.ids, u.id, u.position
      FROM (SELECT (SELECT sqlc.arg(ids)::bigint[]) AS ids) a CROSS JOIN LATERAL unnest(a.ids) WITH ORDINALITY AS u (id, position)) r
WHERE o.id = r.id AND COALESCE(o.published_at, 'infinity') = 'infinity' AND o.next_retry_at IS NOT NULL;

-- name: RedriveOwed :many
-- RedriveBatch for single subscribers. An event that had no subscriber stays as it is: it waits for
-- one. blocked_by is an earlier event of the aggregate that the subscriber has to get first and
-- that is not due, 0 for none. Run LockParts before. Indexes: outbox_owed_pkey,
-- outbox_owed_aggregate_idx.
UPDATE events.outbox_owed w
SET next_retry_at = CASE WHEN w.subscriber = '' THEN w.next_retry_at ELSE now() - r.from_end * interval '1 microsecond' END
FROM (SELECT u.id, u.subscriber, row_number() OVER (ORDER BY u.id DESC, u.subscriber) AS from_end
      FROM (SELECT unnest((SELECT sqlc.arg(ids)::bigint[])) AS id, unnest((SELECT sqlc.arg(subscribers)::text[])) AS subscriber) u) r
WHERE w.outbox_id = r.id AND w.subscriber = r.subscriber AND (w.retry_count > 0 OR w.last_error IS NOT NULL)
RETURNING w.outbox_id, w.subscriber,
          COALESCE((SELECT b.outbox_id FROM events.outbox_owed b
                    WHERE b.aggregate_type = w.aggregate_type AND b.aggregate_id = w.aggregate_id AND b.subscriber = w.subscriber
                      AND b.next_retry_at < 'infinity' AND b.next_retry_at > now() AND b.outbox_id < w.outbox_id
                      AND b.outbox_id <> ALL ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
                    ORDER BY b.outbox_id LIMIT 1), 0)::bigint AS blocked_by;

-- name: DiscardBatch :exec
-- Deletes dead letters. If somebody else lacks one, the trigger outbox_keep_pending marks it as
-- published instead. That is intended, so the (SELECT) spares its warning. Index: outbox_pkey.
DELETE FROM events.outbox
WHERE id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[]) AND COALESCE(published_at, 'infinity') = 'infinity' AND next_retry_at = 'infinity'
  AND (SELECT set_config('outbox.warned_at', extract(epoch FROM statement_timestamp())::text, true)) IS NOT NULL;

-- name: DiscardOwed :exec
-- Deletes dead letters of single subscribers; the events stay. Index: outbox_owed_pkey or
-- outbox_owed_due_idx.
DELETE FROM events.outbox_owed w
USING (SELECT unnest((SELECT sqlc.arg(ids)::bigint[])) AS id, unnest((SELECT sqlc.arg(subscribers)::text[])) AS subscriber) r
WHERE w.outbox_id = r.id AND w.subscriber = r.subscriber AND w.next_retry_at = 'infinity';

-- name: ReceiversOf :many
-- Who can get some events again: one subscriber, or all that are not missing. A subscriber is left
-- out if it lacks the event or does not want it. A worker of schema 15 writes its types only to
-- events.outbox_type. Indexes: outbox_pkey, outbox_owed_pkey, outbox_mark_pkey.
SELECT o.id, s.name
FROM events.outbox o
JOIN events.outbox_subscriber s ON o.event_type LIKE ANY (s.patterns)
WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[]) AND (o.next_retry_at IS NULL OR NOT o.id <@ s.withheld)
  AND (o.published_at < s.since
       OR EXISTS (SELECT FROM events.outbox_bit(s.name, o.id)))
  AND CASE WHEN sqlc.arg(subscriber)::text <> '' THEN s.name = sqlc.arg(subscriber)::text
           WHEN s.missing_since IS NOT NULL THEN false
           WHEN s.types IS NOT NULL THEN true
           ELSE s.name = ANY (COALESCE((SELECT t.subscribers FROM events.outbox_type t WHERE t.event_type = o.event_type), ARRAY[s.name])) END
  AND NOT EXISTS (SELECT FROM events.outbox_owed w WHERE w.outbox_id = o.id AND w.subscriber = s.name)
ORDER BY o.id, s.name;

-- name: ResendBatch :many
-- Makes subscribers get events once more. The lock skips an event that an archive is deleting.
-- Indexes: outbox_pkey, outbox_owed_pkey.
INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
SELECT o.id, s.name, o.aggregate_type, o.aggregate_id, false
FROM (SELECT unnest((SELECT sqlc.arg(ids)::bigint[])) AS id, unnest((SELECT sqlc.arg(subscribers)::text[])) AS subscriber) r
JOIN events.outbox o ON o.id = r.id
JOIN events.outbox_subscriber s ON s.name = r.subscriber
ORDER BY o.id, s.name
FOR KEY SHARE OF o
ON CONFLICT DO NOTHING
RETURNING outbox_id, subscriber;

-- name: PassEvents :many
-- Makes dead letters of events in retry. The next event of each aggregate becomes due, though it
-- never failed: so the worker goes on with the aggregate at once. Indexes: outbox_pkey,
-- outbox_aggregate_idx.
WITH passed AS (
    UPDATE events.outbox o
    SET next_retry_at = 'infinity', retry_count = GREATEST(o.retry_count, 10)
    WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[]) AND COALESCE(o.published_at, 'infinity') = 'infinity' AND o.next_retry_at < 'infinity'
    RETURNING o.id, o.aggregate_type, o.aggregate_id
), next AS (
    UPDATE events.outbox o SET next_retry_at = now()
    FROM (SELECT DISTINCT n.id FROM passed p CROSS JOIN LATERAL (
              SELECT l.id, l.next_retry_at FROM events.outbox l
              WHERE l.aggregate_type = ANY (ARRAY[p.aggregate_type]) AND l.aggregate_id = p.aggregate_id AND l.id > p.id
                AND l.published_at IS NULL AND l.next_retry_at IS DISTINCT FROM 'infinity'
              ORDER BY l.aggregate_type, l.id LIMIT 1) n
          WHERE n.next_retry_at IS NULL AND NOT EXISTS (SELECT FROM passed q WHERE q.id = n.id)) n
    WHERE o.id = n.id AND o.published_at IS NULL AND o.next_retry_at IS NULL
)
SELECT p.id FROM passed p;

-- name: PassOwed :many
-- PassEvents for single subscribers. An onward row moves to the next event that is not pending. The
-- next pending event gets a due row, so that the worker goes on at once. A worker of schema 15,
-- which registers no types, would deliver that event twice. Run AwaitOldWorkers and LockParts
-- before. Indexes: outbox_owed_pkey, outbox_aggregate_idx, outbox_mark_pkey.
WITH chosen AS MATERIALIZED (
    SELECT w.outbox_id, w.subscriber, w.aggregate_type, w.aggregate_id, w.onward
    FROM events.outbox_owed w
    WHERE w.outbox_id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[]) AND w.next_retry_at < 'infinity' AND (w.retry_count > 0 OR w.last_error IS NOT NULL)
      AND (w.outbox_id, w.subscriber) IN (SELECT unnest((SELECT sqlc.arg(ids)::bigint[])), unnest((SELECT sqlc.arg(subscribers)::text[])))
), passed AS (
    UPDATE events.outbox_owed w
    SET next_retry_at = 'infinity', retry_count = GREATEST(w.retry_count, 10), onward = false
    FROM chosen c WHERE w.outbox_id = c.outbox_id AND w.subscriber = c.subscriber
    RETURNING w.outbox_id
), next AS (
    INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
    SELECT DISTINCT n.id, c.subscriber, c.aggregate_type, c.aggregate_id, k.onward
    FROM chosen c
    LEFT JOIN events.outbox_subscriber s ON s.name = c.subscriber
    CROSS JOIN LATERAL (SELECT true AS onward WHERE c.onward UNION ALL SELECT false WHERE s.types IS NOT NULL) k
    CROSS JOIN LATERAL (
        SELECT e.id FROM events.outbox e
        WHERE e.aggregate_type = ANY (ARRAY[c.aggregate_type]) AND e.aggregate_id = c.aggregate_id AND e.id > c.outbox_id
          AND e.event_type LIKE ANY (COALESCE(s.patterns, '{%}')) AND (e.next_retry_at IS NULL OR (e.id <@ s.withheld) IS NOT TRUE)
          AND k.onward = COALESCE(e.published_at < COALESCE(s.since, 'infinity')
              OR EXISTS (SELECT FROM events.outbox_bit(s.name, e.id)), false)
          AND (k.onward OR s.group_name <> '' OR e.next_retry_at IS DISTINCT FROM 'infinity')
          AND NOT EXISTS (SELECT FROM events.outbox_owed x WHERE x.outbox_id = e.id AND x.subscriber = c.subscriber AND x.next_retry_at = 'infinity')
          AND NOT EXISTS (SELECT FROM chosen x WHERE x.outbox_id = e.id AND x.subscriber = c.subscriber)
        ORDER BY e.aggregate_type, e.id LIMIT 1) n
    ORDER BY 1, 2
    ON CONFLICT (outbox_id, subscriber) DO UPDATE SET onward = outbox_owed.onward OR EXCLUDED.onward
)
SELECT c.outbox_id, c.subscriber FROM chosen c;

-- name: ActionProgress :one
-- How far the events of an operator's action are: published, failed since then, deleted, or on
-- their way. Indexes: outbox_action_pkey, outbox_pkey, outbox_owed_pkey, outbox_attempt_pkey.
SELECT a.verb, a.operator, min(a.done_at)::timestamptz AS began_at, a.about, count(p.id) AS events,
       count(p.id) FILTER (WHERE p.state = 'published') AS published, count(p.id) FILTER (WHERE p.state = 'failed') AS failed,
       count(p.id) FILTER (WHERE p.state = 'gone') AS gone,
       (COALESCE(array_agg(p.id ORDER BY p.id) FILTER (WHERE p.state = 'failed'), '{}'))[1:5]::bigint[] AS failed_ids
FROM events.outbox_action a
CROSS JOIN (SELECT ARRAY(SELECT s.name FROM events.outbox_subscriber s WHERE s.group_name <> '') AS names) named -- a whole event is the unnamed group's
LEFT JOIN LATERAL (
    SELECT u.id, CASE
        WHEN o.id IS NULL THEN 'gone'
        WHEN w.outbox_id IS NULL AND (u.subscriber <> '' OR o.published_at IS NOT NULL AND NOT EXISTS (
            SELECT FROM events.outbox_owed x WHERE x.outbox_id = u.id AND x.subscriber <> ALL (named.names))) THEN 'published'
        WHEN EXISTS (SELECT FROM events.outbox_attempt t WHERE t.outbox_id = u.id AND t.ended_at >= a.done_at AND (t.subscriber = u.subscriber OR u.subscriber = '' AND t.subscriber <> ALL (named.names))) THEN 'failed'
        ELSE 'left' END AS state
    FROM (SELECT unnest(a.outbox_ids) AS id, unnest(a.subscribers) AS subscriber) u
    LEFT JOIN events.outbox o ON o.id = u.id
    LEFT JOIN events.outbox_owed w ON w.outbox_id = u.id AND w.subscriber = u.subscriber) p ON true
WHERE a.id = sqlc.arg(id)
GROUP BY a.verb, a.operator, a.about;
