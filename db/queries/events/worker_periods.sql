-- Keeps a deploy from losing events. The working replicas skip the types that only a standby
-- subscribes to, and those that their version of the program has dropped. A "period" in
-- events.outbox_period records that, and a worker with those types delivers the skipped events when
-- it takes over.
--
-- A subscriber's periods are numbered, and each lasts until the next one begins. An event belongs
-- to the last period at whose start it was unread. The main columns are:
--
--   served          The types that do not wait, because the working replicas deliver them.
--   awaited         The types that standbys have asked for, or that were dropped.
--   unread          The ids that the subscriber had not processed when the period began.
--   published_from  Events published before this time do not belong to the period.
--
-- The callers are the packages roster, periods, status and actions. Run HoldRoster before
-- any query that writes. db/schema/09_deploys.sql defines the table.

-- name: PeriodsOfGroup :many
-- Returns the periods of all subscribers of a group, each subscriber's oldest first.
SELECT
    p.subscriber, p.number, p.since, p.served, p.awaited,
    COALESCE(lower(p.unread), -9223372036854775807)::bigint AS first_id,
    ARRAY(
        SELECT unnest(s.known_types)
        FROM events.outbox_subscriber s
        WHERE s.name = p.subscriber
    )::text[] AS known_types
FROM events.outbox_period p
WHERE p.group_name = sqlc.arg(group_name)::text
ORDER BY p.subscriber, p.number;

-- name: BeginPeriod :exec
-- Starts a subscriber's next period. from_id is the lowest id that can still be committed.
--
-- For a new subscriber, it also stores the ids of the unpublished events. `since`
-- comes from clock_timestamp(), and so is later than this statement's snapshot. The stored ids
-- therefore include every existing event whose published_at is set after `since`.
--
-- The largest bigint would overflow as the inclusive upper bound of a range, so NULLIF leaves such
-- a range unbounded.
-- rule:pending
-- Indexes: outbox_mark_pkey, outbox_dead_idx, outbox_unpublished_idx.
WITH
-- start: the period's first id. If the sequence caches ids, any lower id can still appear.
start AS MATERIALIZED (
    SELECT
        CASE
            WHEN EXISTS (
                SELECT FROM pg_catalog.pg_sequence q
                WHERE q.seqrelid = to_regclass(sqlc.arg(sequence)::text)
                    AND q.seqcache > 1
            )
            THEN -9223372036854775807
            ELSE sqlc.arg(from_id)::bigint
        END AS id
),
-- unpublished: the ids of the unpublished events, or no row if there are too many.
unpublished AS (
    SELECT
        COALESCE(range_agg(int8range(e.id, NULLIF(e.id, 9223372036854775807), '[]')), '{}') AS ids
    FROM (
        SELECT u.id
        FROM events.outbox u
        WHERE u.published_at IS NULL
        ORDER BY u.id
        LIMIT 10000
    ) e
    HAVING count(*) < 10000
),
-- unmarked: the ids that the subscriber has not processed.
unmarked AS (
    SELECT range_agg(int8range(u.first_id, NULLIF(u.last_id, 9223372036854775807), '[]')) AS ids
    FROM events.outbox_unmarked(
        sqlc.arg(subscriber)::text, (SELECT id FROM start), 9223372036854775807, 2147483647
    ) u
),
-- dead: the events whose own row is a dead letter. They never belong to a period.
dead AS (
    SELECT range_agg(int8range(e.id, NULLIF(e.id, 9223372036854775807), '[]')) AS ids
    FROM events.outbox e
    WHERE e.published_at IS NULL
        AND e.next_retry_at = 'infinity'
        AND e.id >= (SELECT id FROM start)
)
INSERT INTO events.outbox_period (
    subscriber, number, group_name, since, served, awaited, unread, published_from, unpublished
)
SELECT
    sqlc.arg(subscriber)::text,
    (
        SELECT COALESCE(max(l.number), 0) + 1
        FROM events.outbox_period l
        WHERE l.subscriber = sqlc.arg(subscriber)::text
    ),
    sqlc.arg(group_name)::text,
    clock_timestamp(),
    sqlc.arg(served)::text[],
    sqlc.arg(awaited)::text[],
    COALESCE(unmarked.ids, '{}') - COALESCE(dead.ids, '{}'),
    COALESCE((
        SELECT s.since
        FROM events.outbox_subscriber s
        WHERE s.name = sqlc.arg(subscriber)::text
            AND s.since < 'infinity'
    ), now()),
    CASE WHEN sqlc.arg(served)::text[] = '{}' THEN (SELECT u.ids FROM unpublished u) END
FROM unmarked, dead;

-- name: SetPeriodTypes :exec
-- Replaces the served and awaited types of a period.
UPDATE events.outbox_period p
SET served = sqlc.arg(served)::text[],
    awaited = sqlc.arg(awaited)::text[]
WHERE p.subscriber = sqlc.arg(subscriber)::text
    AND p.number = sqlc.arg(number)::int;

-- name: SetLastPeriodTypes :exec
-- Like SetPeriodTypes, for a subscriber's last period, if it has any.
UPDATE events.outbox_period p
SET served = sqlc.arg(served)::text[],
    awaited = sqlc.arg(awaited)::text[]
WHERE p.subscriber = sqlc.arg(subscriber)::text
    AND p.number = (
        SELECT max(l.number) FROM events.outbox_period l WHERE l.subscriber = p.subscriber
    );

-- name: ForgetCatchAll :exec
-- Forgets that a subscriber once had the type '*'. Otherwise no event would ever again be reported
-- as having no subscriber: see WantedElsewhere. An empty name selects all subscribers of the group.
UPDATE events.outbox_subscriber s
SET known_types = array_remove(s.known_types, '*')
WHERE s.group_name = sqlc.arg(group_name)::text
    AND sqlc.arg(subscriber)::text IN ('', s.name)
    AND '*' <> ALL (s.types);

-- name: ForgetPeriods :exec
-- Deletes a subscriber's periods.
DELETE FROM events.outbox_period p
WHERE p.subscriber = sqlc.arg(subscriber)::text;

-- name: ForgetPeriodsOfGroup :exec
-- Deletes the periods of all subscribers of a group.
DELETE FROM events.outbox_period p
WHERE p.group_name = sqlc.arg(group_name)::text;

-- name: MovePeriods :exec
-- Moves a subscriber's periods to another name or group. Run ForgetPeriods for the new name first.
UPDATE events.outbox_period p
SET subscriber = sqlc.arg(new_name)::text,
    group_name = sqlc.arg(new_group)::text
WHERE p.subscriber = sqlc.arg(subscriber)::text;

-- name: SkippedEvents :one
-- Scans a page of events, and returns the ids of those that the workers skipped, or would have
-- skipped, in the given period. Their type matches the LIKE patterns `awaited` and `wanted`, but
-- not `served`, and they are not owed yet. Pass last_id as after_id to get the next page. With
-- count_only, it returns only their number.
-- Indexes: outbox_pkey, outbox_owed_pkey.
WITH
-- periods: this period and the later ones. Adding '{}' loads a large multirange from its TOAST
-- table once, instead of once for each event.
periods AS MATERIALIZED (
    SELECT p.number, p.unread + '{}'::int8multirange AS unread, p.published_from
    FROM events.outbox_period p
    WHERE p.subscriber = sqlc.arg(subscriber)::text
        AND p.number >= sqlc.arg(number)::int
),
-- page: the events from the period's first unread id above after_id.
page AS MATERIALIZED (
    SELECT e.id, e.event_type, e.published_at
    FROM events.outbox e
    WHERE e.id > GREATEST(
        sqlc.arg(after_id)::bigint,
        (
            SELECT lower(
                p.unread - int8multirange(
                    int8range(NULL, LEAST(sqlc.arg(after_id)::bigint, 9223372036854775806), '(]')
                )
            ) - 1
            FROM periods p
            WHERE p.number = sqlc.arg(number)::int
        )
    )
    ORDER BY e.id
    LIMIT sqlc.arg(page_size)::bigint
),
skipped AS MATERIALIZED (
    SELECT
        count(*) AS scanned,
        COALESCE(max(e.id), 0)::bigint AS last_id,
        COALESCE(
            array_agg(e.id) FILTER (
                WHERE e.event_type LIKE ANY (sqlc.arg(awaited)::text[])
                    AND e.event_type LIKE ANY (sqlc.arg(wanted)::text[])
                    AND NOT e.event_type LIKE ANY (sqlc.arg(served)::text[])
                    -- The event belongs to this period, and not to a later one.
                    AND sqlc.arg(number)::int = (
                        SELECT max(p.number)
                        FROM periods p
                        WHERE e.id <@ p.unread
                            AND COALESCE(e.published_at, 'infinity') >= p.published_from
                    )
                    AND NOT EXISTS (
                        SELECT FROM events.outbox_owed w
                        WHERE w.outbox_id = ANY (ARRAY[e.id])
                            AND w.subscriber || '' = sqlc.arg(subscriber)::text
                        ORDER BY w.outbox_id
                        OFFSET 0
                    )
            ),
            '{}'
        )::bigint[] AS ids
    FROM page e
)
SELECT
    s.scanned, s.last_id,
    cardinality(s.ids)::bigint AS events,
    CASE WHEN NOT sqlc.arg(count_only)::boolean THEN s.ids END::bigint[] AS ids
FROM skipped s;

-- name: SkippedAmong :many
-- Like SkippedEvents, for the given events and the periods of all subscribers. It also returns the
-- deliveries that have an owed row.
-- Index: outbox_pkey.
WITH periods AS MATERIALIZED (
    SELECT
        p.subscriber, p.number, p.unread + '{}'::int8multirange AS unread, p.published_from,
        p.awaited, p.served
    FROM events.outbox_period p
)
SELECT e.id, p.subscriber::text AS subscriber
FROM events.outbox e
CROSS JOIN LATERAL (
    SELECT DISTINCT ON (k.subscriber) k.subscriber, k.awaited, k.served
    FROM periods k
    WHERE e.id <@ k.unread
        AND COALESCE(e.published_at, 'infinity') >= k.published_from
    ORDER BY k.subscriber, k.number DESC
) p
WHERE EXISTS (SELECT FROM periods)
    AND e.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
    AND (
        SELECT bool_and(t.name <> ALL (p.served))
        FROM unnest(p.awaited || p.served) AS t (name)
        WHERE e.event_type
            LIKE replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'), '*', '%')
    );

-- name: OweSkipped :execrows
-- Queues the given events for delivery to a subscriber. FOR KEY SHARE waits for a concurrent
-- archive run, so that a deleted event is skipped instead of violating the foreign key.
-- Indexes: outbox_pkey, outbox_owed_pkey.
INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
SELECT
    e.id,
    sqlc.arg(subscriber)::text,
    e.aggregate_type, e.aggregate_id, false
FROM events.outbox e
WHERE e.id = ANY (sqlc.arg(ids)::bigint[])
ORDER BY e.id
FOR KEY SHARE OF e
ON CONFLICT (outbox_id, subscriber) DO NOTHING;
