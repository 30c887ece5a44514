-- How operators rename and remove groups. All of it comes after HoldRoster.

-- name: GroupsToChange :many
-- Every group with its subscribers. The unnamed group exists while it has one.
SELECT COALESCE(g.name, s.group_name)::text AS name, COALESCE(g.number, 0)::smallint AS number, COALESCE(g.stamps, false)::boolean AS stamps,
       array_remove(array_agg(s.name ORDER BY s.name), NULL)::text[] AS subscribers,
       COALESCE(bool_or(s.name = 'own-poller' AND s.types IS NULL), false)::boolean AS has_poller
FROM events.outbox_group g FULL JOIN events.outbox_subscriber s ON s.group_name = g.name
GROUP BY 1, 2, 3
ORDER BY 1;

-- name: GroupStopped :one
-- Whether no worker of a group delivers. None begins before this transaction ends.
SELECT pg_try_advisory_xact_lock(sqlc.arg(owner_key)::int, 0);

-- name: ForgetGroup :exec
DELETE FROM events.outbox_group g WHERE g.name = sqlc.arg(name)::text;

-- name: ForgetRowFailures :exec
-- Gives up the failures in the columns of events after the unnamed group has gone, so that the
-- named groups can set published_at. A dead letter that a subscriber waits for stays. Without a
-- named group all failures stay, for the next worker. Index: outbox_retry_due_idx.
UPDATE events.outbox e SET next_retry_at = NULL
WHERE e.published_at IS NULL AND e.next_retry_at IS NOT NULL
  AND EXISTS (SELECT FROM events.outbox_subscriber)
  AND NOT EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.group_name = '' OR e.id <@ s.withheld);

-- name: RenameGroup :exec
WITH renamed AS (
    UPDATE events.outbox_group g SET name = sqlc.arg(new_name)::text WHERE g.name = sqlc.arg(name)::text
)
UPDATE events.outbox_subscriber s SET group_name = sqlc.arg(new_name)::text WHERE s.group_name = sqlc.arg(name)::text;

-- name: NameGroup :exec
-- Gives the unnamed group a name. Its failures move from the events' columns to owed rows. The
-- program may have an audit, so no other group sets published_at until its worker has registered.
-- A dead letter that none of its subscribers wants stays in the columns: run PassDeadLetters after
-- this. Index: outbox_unpublished_idx.
WITH failed AS MATERIALIZED (
    SELECT e.id, e.aggregate_type, e.aggregate_id, e.event_type, e.retry_count, e.last_error, e.next_retry_at
    FROM events.outbox e
    WHERE e.published_at IS NULL AND e.next_retry_at IS NOT NULL
      AND (e.next_retry_at < 'infinity' OR EXISTS (
          SELECT FROM events.outbox_subscriber w WHERE w.group_name = '' AND w.missing_since IS NULL AND e.event_type LIKE ANY (w.patterns)))
    ORDER BY e.id
    FOR NO KEY UPDATE OF e
), cleared AS (
    UPDATE events.outbox e SET next_retry_at = NULL WHERE e.id = ANY (ARRAY(SELECT f.id FROM failed f))
), owed AS (
    INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
    SELECT f.id, s.name, f.aggregate_type, f.aggregate_id, false, COALESCE(f.retry_count, 0), f.last_error, f.next_retry_at
    FROM failed f
    JOIN events.outbox_subscriber s ON s.group_name = '' AND s.missing_since IS NULL AND f.event_type LIKE ANY (s.patterns)
    WHERE NOT EXISTS (SELECT FROM events.outbox_mark m WHERE m.subscriber = s.name AND m.block = f.id >> 10 AND get_bit(m.bits, (f.id & 1023)::int) = 1)
    ON CONFLICT (outbox_id, subscriber) DO NOTHING
    RETURNING outbox_id, subscriber
), marked AS (
    INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
    SELECT w.subscriber, w.outbox_id >> 10, bit_or(set_bit(0::bit(1024), (w.outbox_id & 1023)::int, 1))
    FROM owed w GROUP BY 1, 2 ORDER BY 1, 2
    ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits | EXCLUDED.bits
), named AS (
    INSERT INTO events.outbox_group (name, number, stamps)
    SELECT sqlc.arg(name)::text, COALESCE(max(g.number), 0) + 1, NOT COALESCE(bool_or(g.stamps), false) FROM events.outbox_group g
)
UPDATE events.outbox_subscriber u
SET group_name = sqlc.arg(name)::text, since = LEAST(u.since, clock_timestamp()), walked = NULL
WHERE u.group_name = '';

-- name: UnnameGroup :exec
-- Makes a group the unnamed one. Published events that it lacks get owed rows at once: the archive
-- and workers of schema 15 would take them for done. Index: outbox_pkey.
WITH owed AS (
    INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
    SELECT e.id, s.name, e.aggregate_type, e.aggregate_id, false
    FROM events.outbox_subscriber s
    CROSS JOIN LATERAL events.outbox_unmarked(s.name, (SELECT min(f.id) FROM events.outbox f), (SELECT max(l.id) FROM events.outbox l), 2147483647) z
    JOIN events.outbox e ON e.id BETWEEN z.first_id AND z.last_id
    WHERE s.group_name = sqlc.arg(name)::text AND e.published_at >= s.since AND e.event_type LIKE ANY (s.patterns)
    ON CONFLICT (outbox_id, subscriber) DO NOTHING
), unnamed AS (
    DELETE FROM events.outbox_group g WHERE g.name = sqlc.arg(name)::text
)
UPDATE events.outbox_subscriber u
SET group_name = '', since = CASE WHEN u.missing_since IS NULL THEN 'infinity' ELSE now() END, walked = NULL
WHERE u.group_name = sqlc.arg(name)::text;
