-- The periods in which workers skip events that a standby subscribes to: see migration 00020 and
-- internal/worker/roster. Whatever writes comes after HoldRoster.

-- name: PeriodsOfGroup :many
SELECT p.subscriber, p.number, p.since, p.served, p.awaited
FROM events.outbox_period p
WHERE p.group_name = sqlc.arg(group_name)::text
ORDER BY p.subscriber, p.number;

-- name: BeginPeriod :exec
-- No event below from_id can be committed any more, unless the sequence has a cache. The dead
-- letters in the columns of events never belong to the period.
-- For a new subscriber of a named group it notes the unpublished events, unless they are too many.
-- since lies after this statement's snapshot, so that they include all that are published later.
-- Indexes: outbox_mark_pkey, outbox_dead_idx, outbox_unpublished_idx.
WITH start AS MATERIALIZED (
    SELECT CASE WHEN EXISTS (SELECT FROM pg_catalog.pg_sequence q WHERE q.seqrelid = to_regclass(sqlc.arg(sequence)::text) AND q.seqcache > 1)
                THEN -9223372036854775807 ELSE sqlc.arg(from_id)::bigint END AS id
), unpublished AS (
    SELECT COALESCE(range_agg(int8range(e.id, NULLIF(e.id, 9223372036854775807), '[]')), '{}') AS ids
    FROM (SELECT u.id FROM events.outbox u WHERE u.published_at IS NULL ORDER BY u.id LIMIT 10000) e
    HAVING count(*) < 10000
), unmarked AS (
    SELECT range_agg(int8range(u.first_id, NULLIF(u.last_id, 9223372036854775807), '[]')) AS ids
    FROM events.outbox_unmarked(sqlc.arg(subscriber)::text, (SELECT id FROM start), 9223372036854775807, 2147483647) u
), dead AS (
    SELECT range_agg(int8range(e.id, NULLIF(e.id, 9223372036854775807), '[]')) AS ids
    FROM events.outbox e
    WHERE e.published_at IS NULL AND e.next_retry_at = 'infinity' AND e.id >= (SELECT id FROM start)
)
INSERT INTO events.outbox_period (subscriber, number, group_name, since, served, awaited, unread, published_from, unpublished)
SELECT sqlc.arg(subscriber)::text, sqlc.arg(number)::int, sqlc.arg(group_name)::text, clock_timestamp(), sqlc.arg(served)::text[], sqlc.arg(awaited)::text[],
       COALESCE(unmarked.ids, '{}') - COALESCE(dead.ids, '{}'),
       COALESCE((SELECT s.since FROM events.outbox_subscriber s WHERE s.name = sqlc.arg(subscriber)::text AND s.group_name <> ''), now()),
       CASE WHEN sqlc.arg(group_name)::text <> '' AND sqlc.arg(served)::text[] = '{}' THEN (SELECT u.ids FROM unpublished u) END
FROM unmarked, dead;

-- name: SetPeriodTypes :exec
UPDATE events.outbox_period p
SET served = sqlc.arg(served)::text[], awaited = sqlc.arg(awaited)::text[]
WHERE p.subscriber = sqlc.arg(subscriber)::text AND p.number = sqlc.arg(number)::int;

-- name: ForgetPeriods :exec
DELETE FROM events.outbox_period p WHERE p.subscriber = sqlc.arg(subscriber)::text;

-- name: ForgetPeriodsOfGroup :exec
DELETE FROM events.outbox_period p WHERE p.group_name = sqlc.arg(group_name)::text;

-- name: MovePeriods :exec
-- Gives a subscriber's periods to another name or group. Run ForgetPeriods for the new name before.
UPDATE events.outbox_period p
SET subscriber = sqlc.arg(new_name)::text, group_name = sqlc.arg(new_group)::text
WHERE p.subscriber = sqlc.arg(subscriber)::text;

-- name: SkippedEvents :one
-- Looks at the next page of events, from a period's first id after after_id. It returns those of
-- the period that its workers skipped, or would have: they match awaited and wanted, and do not
-- match served. The + '{}' reads a large value from its TOAST table once, and not for each event.
-- Index: outbox_pkey.
WITH periods AS MATERIALIZED (
    SELECT p.number, p.unread + '{}'::int8multirange AS unread, p.published_from
    FROM events.outbox_period p
    WHERE p.subscriber = sqlc.arg(subscriber)::text AND p.number >= sqlc.arg(number)::int
), page AS MATERIALIZED (
    SELECT e.id, e.event_type, e.published_at
    FROM events.outbox e
    WHERE e.id > GREATEST(sqlc.arg(after_id)::bigint, (
        SELECT lower(p.unread - int8multirange(int8range(NULL, LEAST(sqlc.arg(after_id)::bigint, 9223372036854775806), '(]'))) - 1
        FROM periods p WHERE p.number = sqlc.arg(number)::int))
    ORDER BY e.id LIMIT sqlc.arg(page_size)::bigint
)
SELECT count(*) AS scanned, COALESCE(max(e.id), 0)::bigint AS last_id,
       COALESCE(array_agg(e.id) FILTER (
           WHERE e.event_type LIKE ANY (sqlc.arg(awaited)::text[]) AND e.event_type LIKE ANY (sqlc.arg(wanted)::text[])
             AND NOT e.event_type LIKE ANY (sqlc.arg(served)::text[])
             AND sqlc.arg(number)::int = (SELECT max(p.number) FROM periods p
                                          WHERE e.id <@ p.unread AND COALESCE(e.published_at, 'infinity') >= p.published_from)), '{}')::bigint[] AS ids
FROM page e;

-- name: OweSkipped :execrows
-- Makes a subscriber get some events. The lock skips an event that an archive is deleting.
-- Indexes: outbox_pkey, outbox_owed_pkey.
INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
SELECT e.id, sqlc.arg(subscriber)::text, e.aggregate_type, e.aggregate_id, false
FROM events.outbox e
WHERE e.id = ANY (sqlc.arg(ids)::bigint[])
ORDER BY e.id
FOR KEY SHARE OF e
ON CONFLICT (outbox_id, subscriber) DO NOTHING;
