-- How a worker writes down its group and subscribers: see internal/lib/roster.

-- name: HoldRoster :exec
SELECT pg_advisory_xact_lock(sqlc.arg(lock_key)::int, 0);

-- name: RosterGroups :many
SELECT g.name, g.number, g.stamps FROM events.outbox_group g ORDER BY g.name;

-- name: RosterSubscribers :many
SELECT s.name, s.group_name, s.types, s.patterns, s.since, (s.walked IS NOT NULL)::boolean AS walking, (s.missing_since IS NOT NULL)::boolean AS missing
FROM events.outbox_subscriber s ORDER BY s.name;

-- name: AddGroup :exec
-- Adds nothing if another worker has just taken the name or the number.
INSERT INTO events.outbox_group (name, number)
SELECT sqlc.arg(name)::text, COALESCE(max(g.number), 0) + 1 FROM events.outbox_group g
ON CONFLICT DO NOTHING;

-- name: SetGroupStamps :exec
UPDATE events.outbox_group SET stamps = sqlc.arg(stamps)::boolean WHERE name = sqlc.arg(name)::text;

-- name: RosterTime :one
SELECT now()::timestamptz;

-- name: SaveSubscriber :exec
-- since is for a new subscriber. A walk starts from the lowest id.
INSERT INTO events.outbox_subscriber (name, group_name, types, patterns, since, walked)
VALUES (sqlc.arg(name)::text, sqlc.arg(group_name)::text, sqlc.arg(types)::text[], sqlc.arg(patterns)::text[], sqlc.arg(since)::timestamptz,
        CASE WHEN sqlc.arg(walks)::boolean THEN -9223372036854775807 END)
ON CONFLICT (name) DO UPDATE SET types = EXCLUDED.types, patterns = EXCLUDED.patterns, walked = EXCLUDED.walked, missing_since = NULL;

-- name: AddSubscriber :exec
-- Adds a subscriber as a missing one, so that it can have bits before it reads. SaveSubscriber
-- makes it present.
INSERT INTO events.outbox_subscriber (name, group_name, types, patterns, since, missing_since)
VALUES (sqlc.arg(name)::text, sqlc.arg(group_name)::text, sqlc.arg(types)::text[], sqlc.arg(patterns)::text[], sqlc.arg(since)::timestamptz, now());

-- name: SetMissing :exec
-- The unnamed group publishes without a missing subscriber, which lacks those events from now on.
UPDATE events.outbox_subscriber
SET missing_since = now(), walked = NULL, since = CASE group_name WHEN '' THEN LEAST(since, now()) ELSE since END
WHERE name = ANY (sqlc.arg(names)::text[]);

-- name: AssignFailures :execrows
-- Turns up to 1,000 failures in the columns of events into owed rows of those subscribers that want
-- the events. The other subscribers then find pending events. Indexes: outbox_retry_due_idx,
-- outbox_pkey.
WITH failed AS MATERIALIZED (
    SELECT o.id, o.aggregate_type, o.aggregate_id, o.event_type, o.retry_count, o.last_error, o.next_retry_at
    FROM events.outbox o
    WHERE o.published_at IS NULL AND o.next_retry_at IS NOT NULL AND o.event_type LIKE ANY (sqlc.arg(wanted_types)::text[])
    ORDER BY o.next_retry_at LIMIT 1000
    FOR NO KEY UPDATE SKIP LOCKED
), owed AS (
    INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
    SELECT f.id, w.name, f.aggregate_type, f.aggregate_id, false, f.retry_count, f.last_error, f.next_retry_at
    FROM failed f JOIN (SELECT unnest(sqlc.arg(wanting)::text[]) AS name, unnest(sqlc.arg(wanted_types)::text[]) AS pattern) w ON f.event_type LIKE w.pattern
    WHERE COALESCE((SELECT get_bit(m.bits, (f.id & 1023)::int) FROM events.outbox_mark m WHERE m.subscriber = w.name AND m.block = f.id >> 10), 0) = 0
    ON CONFLICT (outbox_id, subscriber) DO NOTHING
    RETURNING outbox_id, subscriber
), marked AS (
    INSERT INTO events.outbox_mark AS k (subscriber, block, bits)
    SELECT d.subscriber, d.outbox_id >> 10, bit_or(set_bit(0::bit(1024), (d.outbox_id & 1023)::int, 1)) FROM owed d GROUP BY 1, 2 ORDER BY 1, 2
    ON CONFLICT (subscriber, block) DO UPDATE SET bits = k.bits | EXCLUDED.bits
)
UPDATE events.outbox e SET next_retry_at = NULL WHERE e.id = ANY (ARRAY(SELECT f.id FROM failed f));

-- name: ReviveUnwanted :execrows
-- Makes up to 1,000 dead letters with that reason due, whose types the subscriber wants again.
-- Index: outbox_owed_due_idx.
UPDATE events.outbox_owed o
SET retry_count = 0, last_error = NULL, next_retry_at = now()
WHERE o.subscriber || '' = sqlc.arg(subscriber)::text AND o.outbox_id = ANY (ARRAY(
    SELECT w.outbox_id FROM events.outbox_owed w
    WHERE w.subscriber = sqlc.arg(subscriber)::text AND w.next_retry_at = 'infinity' AND w.last_error = sqlc.arg(reason)::text
      AND (SELECT e.event_type FROM events.outbox e WHERE e.id = w.outbox_id) LIKE ANY (sqlc.arg(patterns)::text[])
    LIMIT 1000));

-- name: HurryUnwanted :execrows
-- Makes up to 1,000 retries due whose types the subscriber has dropped. The worker then makes dead
-- letters of them, which frees their aggregates. Index: outbox_owed_due_idx.
UPDATE events.outbox_owed o
SET next_retry_at = now()
WHERE o.subscriber || '' = sqlc.arg(subscriber)::text AND o.outbox_id = ANY (ARRAY(
    SELECT w.outbox_id FROM events.outbox_owed w
    WHERE w.subscriber = sqlc.arg(subscriber)::text AND w.next_retry_at > now() AND w.next_retry_at < 'infinity'
      AND NOT (SELECT e.event_type FROM events.outbox e WHERE e.id = w.outbox_id) LIKE ANY (sqlc.arg(patterns)::text[])
    LIMIT 1000));

-- name: ReaderStates :many
-- What the fetch loop has to know of its subscribers. Indexes: outbox_owed_due_idx,
-- outbox_owed_onward_idx.
SELECT s.name, (s.paused_at IS NOT NULL)::boolean AS paused, (s.walked IS NOT NULL)::boolean AS walking, s.erasures,
       EXISTS (SELECT FROM events.outbox_owed o WHERE o.subscriber = s.name ORDER BY o.next_retry_at DESC OFFSET 0)::boolean AS owed,
       EXISTS (SELECT FROM events.outbox_owed o
               WHERE o.subscriber = ANY (ARRAY[s.name]) AND o.onward AND isfinite(o.next_retry_at)
                 AND (sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1 = 0
               ORDER BY o.subscriber, o.outbox_id OFFSET 0)::boolean AS onward
FROM events.outbox_subscriber s
WHERE s.name = ANY (sqlc.arg(names)::text[]) AND s.types IS NOT NULL;

-- name: Walk :one
-- One slice of the walk that comes before a subscriber reads, and the id that it has reached (NULL:
-- the end).
--   - An event that it lacks and does not want any more becomes its dead letter.
--   - In the unnamed group, a published event that it lacks becomes owed.
--   - In a named group, an event that was published before its time gets the bit.
-- No row: another replica is at it, or onward rows still need the old patterns. Index: outbox_pkey.
WITH who AS MATERIALIZED (
    SELECT s.name, s.group_name <> '' AS named, s.patterns, s.since, s.walked
    FROM events.outbox_subscriber s
    WHERE s.name = sqlc.arg(subscriber)::text AND s.walked IS NOT NULL
      AND NOT EXISTS (SELECT FROM events.outbox_owed o WHERE o.subscriber = ANY (ARRAY[s.name]) AND o.onward AND isfinite(o.next_retry_at)
                      ORDER BY o.subscriber, o.outbox_id OFFSET 0)
    FOR NO KEY UPDATE OF s SKIP LOCKED
), slice AS MATERIALIZED (
    SELECT e.id, e.event_type, e.published_at
    FROM events.outbox e
    WHERE e.id > (SELECT CASE WHEN who.named OR who.since < 'infinity' THEN who.walked ELSE (
                      SELECT u.id - 1 FROM events.outbox u WHERE u.published_at IS NULL AND u.id > who.walked ORDER BY u.id LIMIT 1) END FROM who)
    ORDER BY e.id LIMIT sqlc.arg(page_size)::bigint
), lacked AS MATERIALIZED (
    SELECT e.id, e.aggregate_type, e.aggregate_id, e.event_type LIKE ANY (sqlc.arg(patterns)::text[]) AS wanted
    FROM events.outbox e
    WHERE e.id = ANY (ARRAY(
        SELECT r.id FROM slice r, who
        WHERE CASE WHEN COALESCE(r.published_at, 'infinity') >= who.since AND r.event_type LIKE ANY (who.patterns)
                        AND (r.published_at IS NOT NULL AND NOT who.named OR NOT r.event_type LIKE ANY (sqlc.arg(patterns)::text[]))
                   THEN COALESCE((SELECT get_bit(m.bits, (r.id & 1023)::int) FROM events.outbox_mark m WHERE m.subscriber = who.name AND m.block = r.id >> 10), 0) = 0 END))
    FOR KEY SHARE OF e
), owed AS (
    INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
    SELECT l.id, sqlc.arg(subscriber)::text, l.aggregate_type, l.aggregate_id, false, CASE WHEN l.wanted THEN 0 ELSE 10 END,
           CASE WHEN NOT l.wanted THEN sqlc.arg(reason)::text END, CASE WHEN l.wanted THEN now() ELSE 'infinity' END
    FROM lacked l
    ON CONFLICT (outbox_id, subscriber) DO NOTHING
), marked AS (
    INSERT INTO events.outbox_mark AS k (subscriber, block, bits)
    SELECT sqlc.arg(subscriber)::text, d.id >> 10, bit_or(set_bit(0::bit(1024), (d.id & 1023)::int, 1))
    FROM (SELECT l.id FROM lacked l UNION ALL SELECT r.id FROM slice r, who WHERE who.named AND r.published_at < who.since) d
    GROUP BY 2 ORDER BY 2
    ON CONFLICT (subscriber, block) DO UPDATE SET bits = k.bits | EXCLUDED.bits
)
UPDATE events.outbox_subscriber t
SET walked = reached.id,
    patterns = CASE WHEN reached.id IS NULL THEN sqlc.arg(patterns)::text[] ELSE t.patterns END,
    since = CASE WHEN reached.id IS NOT NULL THEN t.since WHEN who.named THEN '-infinity' ELSE 'infinity' END
FROM who, (SELECT CASE WHEN count(*) = sqlc.arg(page_size)::bigint THEN max(r.id) END AS id FROM slice r) reached
WHERE t.name = who.name
RETURNING t.walked, (SELECT COALESCE(max(e.id), 0) FROM events.outbox e)::bigint AS last_id;
