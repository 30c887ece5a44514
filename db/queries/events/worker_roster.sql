-- How a worker writes down its group and subscribers: see internal/worker/roster.

-- name: HoldRoster :exec
SELECT pg_advisory_xact_lock(sqlc.arg(lock_key)::int, 0);

-- name: HoldSubscribers :exec
-- Shows, until this session ends, that a worker has these subscribers: see SubscriberFree.
SELECT pg_advisory_lock_shared(sqlc.arg(lock_key)::int, hashtext(name)) FROM unnest(sqlc.arg(names)::text[]) AS name;

-- name: RosterGroups :many
SELECT g.name, g.number, g.stamps FROM events.outbox_group g ORDER BY g.name;

-- name: RosterSubscribers :many
SELECT s.name, s.group_name, s.types, s.patterns, s.received, s.since, s.claims, (s.walked IS NOT NULL)::boolean AS walking,
       (s.missing_since IS NOT NULL)::boolean AS missing, (events.outbox_checkpoint(s.name) <> '{(,)}')::boolean AS has_checkpoint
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
INSERT INTO events.outbox_subscriber (name, group_name, types, patterns, since, walked, received)
VALUES (sqlc.arg(name)::text, sqlc.arg(group_name)::text, sqlc.arg(types)::text[], sqlc.arg(patterns)::text[], sqlc.arg(since)::timestamptz,
        CASE WHEN sqlc.arg(walks)::boolean THEN -9223372036854775807 END, sqlc.narg(received)::jsonb)
ON CONFLICT (name) DO UPDATE
SET types = EXCLUDED.types, patterns = EXCLUDED.patterns, walked = EXCLUDED.walked, received = EXCLUDED.received, missing_since = NULL;

-- name: AddSubscriber :exec
-- Adds a subscriber as a missing one, so that it can have bits before it reads. SaveSubscriber
-- makes it present.
INSERT INTO events.outbox_subscriber (name, group_name, types, patterns, since, missing_since)
VALUES (sqlc.arg(name)::text, sqlc.arg(group_name)::text, sqlc.arg(types)::text[], sqlc.arg(patterns)::text[], sqlc.arg(since)::timestamptz, now());

-- name: BeginNow :exec
-- Makes a new subscriber begin with the events that are unpublished now. Its checkpoint, which was
-- made from the unpublished events of a moment ago, then has all of them.
UPDATE events.outbox_subscriber s SET since = clock_timestamp() WHERE s.name = sqlc.arg(subscriber)::text;

-- name: BeginWithPeriod :exec
-- Widens the checkpoint of a new subscriber by the events that were unpublished when its standby
-- began a period, and by all later ones.
UPDATE events.outbox_subscriber s
SET unread = COALESCE((SELECT s.unread + p.unread + p.unpublished FROM events.outbox_period p
                       WHERE p.subscriber = s.name AND p.number = sqlc.arg(number)::int), '{(,)}')
WHERE s.name = sqlc.arg(subscriber)::text;

-- name: SetMissing :exec
-- The unnamed group publishes without a missing subscriber, which lacks those events from now on.
-- The dead letters in the columns of events can change hands meanwhile, so its checkpoint ends.
UPDATE events.outbox_subscriber
SET missing_since = now(), walked = NULL, since = CASE group_name WHEN '' THEN LEAST(since, now()) ELSE since END,
    unread = CASE group_name WHEN '' THEN '{(,)}' ELSE unread END
WHERE name = ANY (sqlc.arg(names)::text[]);

-- name: NextFailedRows :one
-- NextOwed for the failures in the columns of events. Indexes: outbox_retry_due_idx,
-- outbox_dead_idx.
SELECT COALESCE(array_agg(page.id), '{}')::bigint[] AS ids, max(page.next_retry_at)::timestamptz AS last_at
FROM ((SELECT r.id, r.next_retry_at FROM events.outbox r
       WHERE r.published_at IS NULL AND r.next_retry_at < 'infinity' AND r.next_retry_at >= sqlc.arg(after_time)::timestamptz
         AND (r.next_retry_at, r.id) > (sqlc.arg(after_time)::timestamptz, sqlc.arg(after_id)::bigint)
       ORDER BY r.next_retry_at, r.id LIMIT sqlc.arg(page_size)::bigint)
      UNION ALL
      (SELECT d.id, d.next_retry_at FROM events.outbox d
       WHERE d.published_at IS NULL AND d.next_retry_at = 'infinity'
         AND d.id > CASE WHEN sqlc.arg(after_time)::timestamptz = 'infinity' THEN sqlc.arg(after_id)::bigint ELSE -9223372036854775807 END
       ORDER BY d.id LIMIT sqlc.arg(page_size)::bigint)
      LIMIT sqlc.arg(page_size)::bigint) page;

-- name: AssignFailures :exec
-- Turns the failures in the columns of some events into owed rows of those subscribers that want
-- the events. The other subscribers then find pending events. Index: outbox_pkey.
WITH failed AS MATERIALIZED (
    SELECT o.id, o.aggregate_type, o.aggregate_id, o.event_type, o.retry_count, o.last_error, o.next_retry_at
    FROM events.outbox o
    WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[]) AND COALESCE(o.published_at, 'infinity') = 'infinity'
      AND o.next_retry_at IS NOT NULL AND o.event_type LIKE ANY (sqlc.arg(wanted_types)::text[])
    FOR NO KEY UPDATE SKIP LOCKED
), owed AS (
    INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
    SELECT f.id, w.name, f.aggregate_type, f.aggregate_id, false, f.retry_count, f.last_error, f.next_retry_at
    FROM failed f JOIN (SELECT unnest(sqlc.arg(wanting)::text[]) AS name, unnest(sqlc.arg(wanted_types)::text[]) AS pattern) w ON f.event_type LIKE w.pattern
    WHERE NOT EXISTS (SELECT FROM events.outbox_bit(w.name, f.id))
    ON CONFLICT (outbox_id, subscriber) DO NOTHING
    RETURNING outbox_id, subscriber
), marked AS (
    INSERT INTO events.outbox_mark AS k (subscriber, block, bits)
    SELECT d.subscriber, d.outbox_id >> 10, bit_or(set_bit(0::bit(1024), (d.outbox_id & 1023)::int, 1)) FROM owed d GROUP BY 1, 2 ORDER BY 1, 2
    ON CONFLICT (subscriber, block) DO UPDATE SET bits = k.bits | EXCLUDED.bits
)
UPDATE events.outbox e SET next_retry_at = NULL WHERE e.id = ANY (ARRAY(SELECT f.id FROM failed f));

-- name: FollowTypes :exec
-- Makes those of some owed events due that a change of the subscriber's types concerns.
--   - A dead letter with that reason starts anew if the subscriber wants its type again.
--   - A retry of a dropped type then becomes a dead letter, which frees its aggregate.
-- Indexes: outbox_owed_pkey, outbox_pkey.
UPDATE events.outbox_owed o
SET next_retry_at = now(),
    retry_count = CASE WHEN isfinite(o.next_retry_at) THEN o.retry_count ELSE 0 END,
    last_error = CASE WHEN isfinite(o.next_retry_at) THEN o.last_error END
WHERE o.subscriber || '' = sqlc.arg(subscriber)::text AND o.outbox_id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
  AND CASE WHEN (SELECT e.event_type FROM events.outbox e WHERE e.id = o.outbox_id) LIKE ANY (sqlc.arg(patterns)::text[])
           THEN o.next_retry_at = 'infinity' AND o.last_error = sqlc.arg(reason)::text
           ELSE o.next_retry_at > now() AND o.next_retry_at < 'infinity' END;

-- name: ReaderStates :many
-- What the fetch loop has to know of its subscribers. first_retry_at is that of any event which is
-- owed, in retry or dead. Indexes: outbox_owed_due_idx, outbox_retry_due_idx,
-- outbox_owed_onward_idx.
SELECT s.name, (s.paused_at IS NOT NULL)::boolean AS paused, (s.walked IS NOT NULL)::boolean AS walking, s.erasures, s.patterns, s.since,
       COALESCE(s.swept, -9223372036854775807)::bigint AS swept, now()::timestamptz AS now,
       LEAST((SELECT o.next_retry_at FROM events.outbox_owed o WHERE o.subscriber = s.name ORDER BY o.next_retry_at LIMIT 1),
             (SELECT e.next_retry_at FROM events.outbox e
              WHERE NOT sqlc.arg(named)::boolean AND e.published_at IS NULL AND e.next_retry_at IS NOT NULL
              ORDER BY e.next_retry_at LIMIT 1))::timestamptz AS first_retry_at,
       EXISTS (SELECT FROM events.outbox_owed o
               WHERE o.subscriber = ANY (ARRAY[s.name]) AND o.onward AND isfinite(o.next_retry_at)
                 AND (sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1 = 0
               ORDER BY o.subscriber, o.outbox_id OFFSET 0)::boolean AS onward
FROM events.outbox_subscriber s
WHERE s.name = ANY (sqlc.arg(names)::text[]) AND s.types IS NOT NULL;

-- name: Walk :one
-- One slice of the walk that comes before a subscriber reads, and the id that it has reached.
--   - An event that it lacks and does not want any more becomes its dead letter.
--   - In the unnamed group, a published event that it lacks becomes owed.
--   - In a named group, an event that was published before its time gets the bit.
-- A walk that the registration has asked for (walked) reads all events. Any other one only narrows
-- the patterns: it goes on after after_id, and reads only the events that can be unmarked. Workers
-- of earlier releases know just the first kind, and would take the end of the second for all bits.
-- No row: another replica is at it, or onward rows still need the old patterns. Indexes:
-- outbox_pkey, outbox_unpublished_idx.
WITH who AS MATERIALIZED (
    SELECT s.name, s.group_name <> '' AS named, s.patterns, s.since, s.walked IS NOT NULL AS whole,
           s.group_name = '' AND s.since = 'infinity' AS only_unpublished,
           CASE WHEN s.walked IS NULL AND s.group_name <> '' THEN events.outbox_checkpoint(s.name) ELSE '{(,)}' END
               * int8multirange(int8range(LEAST(COALESCE(s.walked, sqlc.arg(after_id)::bigint), 9223372036854775806), NULL, '()')) AS ids
    FROM events.outbox_subscriber s
    WHERE s.name = sqlc.arg(subscriber)::text AND (s.walked IS NOT NULL OR s.patterns <> sqlc.arg(patterns)::text[])
      AND NOT EXISTS (SELECT FROM events.outbox_owed o WHERE o.subscriber = ANY (ARRAY[s.name]) AND o.onward AND isfinite(o.next_retry_at)
                      ORDER BY o.subscriber, o.outbox_id OFFSET 0)
    FOR NO KEY UPDATE OF s SKIP LOCKED
), slice AS MATERIALIZED (
    SELECT e.id, e.event_type, e.published_at
    FROM who, events.outbox_ranges(who.ids) r
    CROSS JOIN LATERAL (
        (SELECT u.id, u.event_type, u.published_at FROM events.outbox u
         WHERE who.only_unpublished AND u.published_at IS NULL AND u.id BETWEEN r.first_id AND r.last_id ORDER BY u.id OFFSET 0)
        UNION ALL
        (SELECT a.id, a.event_type, a.published_at FROM events.outbox a
         WHERE NOT who.only_unpublished AND a.id BETWEEN r.first_id AND r.last_id ORDER BY a.id OFFSET 0)) e
    LIMIT sqlc.arg(page_size)::bigint
), lacked AS MATERIALIZED (
    SELECT e.id, e.aggregate_type, e.aggregate_id, e.event_type LIKE ANY (sqlc.arg(patterns)::text[]) AS wanted
    FROM events.outbox e
    WHERE e.id = ANY (ARRAY(
        SELECT r.id FROM slice r, who
        WHERE CASE WHEN COALESCE(r.published_at, 'infinity') >= who.since AND r.event_type LIKE ANY (who.patterns)
                        AND (r.published_at IS NOT NULL AND NOT who.named OR NOT r.event_type LIKE ANY (sqlc.arg(patterns)::text[]))
                   THEN NOT EXISTS (SELECT FROM events.outbox_bit(who.name, r.id)) END))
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
SET walked = CASE WHEN who.whole THEN reached.id END,
    patterns = CASE WHEN reached.id IS NULL THEN sqlc.arg(patterns)::text[] ELSE t.patterns END,
    since = CASE WHEN reached.id IS NOT NULL OR NOT who.whole THEN t.since WHEN who.named THEN '-infinity' ELSE 'infinity' END
FROM who, (SELECT CASE WHEN count(*) = sqlc.arg(page_size)::bigint THEN max(r.id) END AS id FROM slice r) reached
WHERE t.name = who.name
RETURNING (reached.id IS NULL)::boolean AS ended, COALESCE(reached.id, 0)::bigint AS reached,
          (SELECT COALESCE(max(e.id), 0) FROM events.outbox e)::bigint AS last_id;

-- name: HandledByAnotherGroup :one
-- Whether a subscriber of another group names a type, or with by_pattern has a pattern for it.
-- A subscriber of every type does not count: it can be a sink that sends no received events.
SELECT EXISTS (
    SELECT FROM events.outbox_subscriber s
    WHERE s.group_name <> sqlc.arg(group_name)::text AND (s.group_name <> '' OR s.missing_since IS NULL)
      AND (sqlc.arg(event_type)::text = ANY (s.types)
           OR sqlc.arg(by_pattern)::boolean AND sqlc.arg(event_type)::text LIKE ANY (array_remove(s.patterns, '%'))))::boolean;
