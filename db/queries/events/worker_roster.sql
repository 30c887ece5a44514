-- Maintains the roster: the registered groups and subscribers. internal/group/roster runs most of
-- these queries when a worker starts or takes over.
--
--   walk  A backfill scan that precedes delivery to a subscriber that asks for earlier events.
--         `walked` stores the scan's position.
--
-- db/queries/README.md explains the terms and the planner hints.

-- name: HoldRoster :exec
-- Takes the lock that serialises changes to the roster, until the transaction ends.
SELECT pg_advisory_xact_lock(sqlc.arg(lock_key)::int, 0);

-- name: HoldSubscribers :exec
-- Takes a shared lock for each subscriber until the session ends, to show that a worker is serving
-- it. SubscriberFree tests this lock.
SELECT pg_advisory_lock_shared(sqlc.arg(lock_key)::int, hashtext(name))
FROM unnest(sqlc.arg(names)::text[]) AS name;

-- name: RosterGroups :many
-- Returns the groups that have a row. `number` is added to the keys of the group's advisory locks.
-- For `stamps`, see SaveGroup. Only the given group has its `versions`.
SELECT
    g.name, g.number, g.stamps,
    (CASE WHEN g.name = sqlc.arg(group_name)::text THEN g.versions END)::text[] AS versions
FROM events.outbox_group g
ORDER BY g.name;

-- name: RosterSubscribers :many
-- Returns the subscribers of all groups. `claims` is true until a subscriber has searched the
-- unclaimed events (those that no subscriber wanted) for the types that it wants. needs_backfill is
-- true if only a walk can find the events that were published after `since`, and none has begun.
SELECT
    s.name, s.group_name, s.types, s.claims, s.known_types, s.former_names, s.links,
    COALESCE(s.received, 'null')::jsonb AS received,
    COALESCE(s.registration, 0)::bigint AS registration,
    (s.missing_since IS NOT NULL)::boolean AS missing,
    (s.since = 'infinity')::boolean AS row_reader,
    (
        s.walked IS NULL AND isfinite(s.since) AND events.outbox_checkpoint(s.name) = '{(,)}'
    )::boolean AS needs_backfill
FROM events.outbox_subscriber s
ORDER BY s.name;

-- name: AddGroup :exec
-- Registers a named group with the next number. It does nothing if another worker has just taken
-- the name or the number.
INSERT INTO events.outbox_group (name, number)
SELECT sqlc.arg(name)::text, COALESCE(max(g.number), 0) + 1
FROM events.outbox_group g
ON CONFLICT DO NOTHING;

-- name: SaveGroup :exec
-- Records whether a group runs a hook (the audit or OnPublished) when it sets published_at. If it
-- does, no other group may set that column. It also stores the group's versions, unless they are
-- NULL. Only the unnamed group, number 0, can lack its row.
INSERT INTO events.outbox_group AS g (name, number, stamps, versions)
VALUES (sqlc.arg(name)::text, 0, sqlc.arg(stamps)::boolean, sqlc.arg(versions)::text[])
ON CONFLICT (name) DO UPDATE
SET stamps = EXCLUDED.stamps,
    versions = COALESCE(EXCLUDED.versions, g.versions);

-- name: RosterTime :one
-- Returns the start time of the transaction.
SELECT now()::timestamptz;

-- name: SaveSubscriber :exec
-- Stores a subscriber's types. It is then no longer missing, because the triggers record new types
-- only for such a subscriber. A running walk starts over if the patterns change.
UPDATE events.outbox_subscriber s
SET types = sqlc.arg(types)::text[],
    patterns = sqlc.arg(patterns)::text[],
    received = NULLIF(sqlc.narg(received)::jsonb, 'null'),
    walked = CASE
        WHEN sqlc.arg(begin_backfill)::boolean
            OR s.walked IS NOT NULL AND s.patterns <> sqlc.arg(patterns)::text[]
        THEN -9223372036854775807
        ELSE s.walked
    END,
    missing_since = NULL
WHERE s.name = sqlc.arg(name)::text;

-- name: SaveLineage :exec
-- Stores what later versions of the program must know. db/schema/06_subscribers.sql explains the
-- columns.
UPDATE events.outbox_subscriber s
SET known_types = sqlc.arg(known_types)::text[],
    former_names = sqlc.arg(former_names)::text[],
    links = sqlc.arg(links)::jsonb
WHERE s.name = sqlc.arg(name)::text;

-- name: BeginRegistration :exec
-- Gives the subscribers the fencing token under which workers write their outcomes.
UPDATE events.outbox_subscriber s
SET registration = sqlc.arg(registration)::bigint
WHERE s.name = ANY (sqlc.arg(names)::text[]);

-- name: EndRegistration :exec
-- Invalidates fencing tokens. A trigger waits for the writes that are using them.
UPDATE events.outbox_subscriber s
SET registration = NULL
WHERE s.registration = ANY (sqlc.arg(registrations)::bigint[]);

-- name: GroupsKeeping :many
-- Returns the groups whose subscribers, apart from those in `except_for`, keep an event from
-- getting its published_at.
-- rule:pending
-- Indexes: outbox_pkey, outbox_mark_pkey.
SELECT DISTINCT s.group_name
FROM events.outbox_subscriber s, events.outbox e
WHERE e.id = sqlc.arg(id)::bigint
    AND e.published_at IS NULL
    AND s.name <> ALL (sqlc.arg(except_for)::text[])
    AND e.event_type LIKE ANY (s.patterns)
    AND NOT EXISTS (SELECT FROM events.outbox_bit(s.name, e.id));

-- name: AddSubscriber :exec
-- Inserts a subscriber as missing, so that it can be given bits before it starts reading.
-- SaveSubscriber then activates it.
--
-- The lock waits for open stamps, and makes Stamp skip all events until this transaction ends.
-- Otherwise a stamp could break a tail without BrokenTails noticing.
INSERT INTO events.outbox_subscriber (name, group_name, types, patterns, since, missing_since)
SELECT
    sqlc.arg(name)::text,
    sqlc.arg(group_name)::text,
    sqlc.arg(types)::text[],
    sqlc.arg(patterns)::text[],
    sqlc.arg(since)::timestamptz,
    now()
FROM (SELECT pg_advisory_xact_lock(x'7374616d'::int, 0)) stamps; -- "stam"

-- name: BrokenTails :one
-- Scans a page of the events that were unpublished at a new subscriber's start, and finds the
-- aggregates of which it would get an event, but skip a later one. Only the types count that match
-- `included` but not `excluded`. For the next page, pass last_id as after_id, and up_to as it is.
--
--   up_to    No later event is published or marked, so the backlog behind it needs no search.
--   skipped  The events that it would get before the last one that it skips.
--   owed     If no subscriber but the `newcomers` wants one of those, it must not be skipped.
--            `owed` then has that event, and all up to the last skipped one.
--
-- The events of an adopted table are left out, because a new subscriber may replace its poller.
-- rule:pending
-- Indexes: outbox_unpublished_idx, outbox_pkey, outbox_aggregate_idx, outbox_owed_pkey,
-- outbox_mark_pkey, outbox_stopped_pkey.
WITH
-- reader: the bounds of the scan. The search for up_to gives up after a thousand pages.
reader AS MATERIALIZED (
    SELECT
        s.since, meta.adopted,
        GREATEST(sqlc.arg(after_id)::bigint, meta.adopted) AS after_id,
        COALESCE(NULLIF(sqlc.arg(up_to)::bigint, 0), GREATEST(
            (
                SELECT newest.id
                FROM (
                    SELECT n.id, n.published_at, row_number() OVER (ORDER BY n.id DESC) AS place
                    FROM events.outbox n
                ) newest
                WHERE newest.published_at IS NOT NULL
                    OR newest.place > 1000 * sqlc.arg(page_size)::bigint
                ORDER BY newest.id DESC
                LIMIT 1
            ),
            (
                SELECT (max(k.block) << 10) | 1023
                FROM events.outbox_mark k
                WHERE k.subscriber = s.name
            ),
            0
        )) AS up_to
    FROM
        events.outbox_subscriber s,
        (SELECT COALESCE(max(m.adopted_up_to), 0) AS adopted FROM events.outbox_meta m) meta
    WHERE s.name = sqlc.arg(subscriber)::text
),
-- standby: the ids that were unpublished when the worker became a standby, and those that have
-- arrived since. The latter are never skipped.
standby AS MATERIALIZED (
    SELECT
        range_agg(p.unpublished) AS unpublished,
        COALESCE(range_agg(p.unread - COALESCE(p.unpublished, '{}')), '{}') AS arrived
    FROM events.outbox_period p
    WHERE p.subscriber = sqlc.arg(subscriber)::text
        AND p.served = '{}'
),
page AS MATERIALIZED (
    (
        SELECT e.id
        FROM events.outbox e
        WHERE e.published_at IS NULL
            AND e.id > (SELECT reader.after_id FROM reader)
            AND e.id <= (SELECT reader.up_to FROM reader)
        ORDER BY e.id
        LIMIT sqlc.arg(page_size)::bigint
    )
    UNION
    SELECT generate_series(
        GREATEST(r.first_id, reader.after_id + 1), LEAST(r.last_id, reader.up_to)
    )
    FROM reader, standby, events.outbox_ranges(standby.unpublished) r
    ORDER BY 1
    LIMIT sqlc.arg(page_size)::bigint
),
-- own: the events of the subscriber's types. It gets an unclaimed one even if that is marked.
own AS NOT MATERIALIZED (
    SELECT
        e.id, e.aggregate_type, e.aggregate_id, e.event_type, e.published_at,
        COALESCE(e.published_at, 'infinity') >= (SELECT reader.since FROM reader)
            AND NOT EXISTS (SELECT FROM events.outbox_bit(sqlc.arg(subscriber)::text, e.id))
        OR EXISTS (
            SELECT FROM events.outbox_owed w
            WHERE w.outbox_id = e.id AND w.subscriber || '' IN (sqlc.arg(subscriber)::text, '')
            OFFSET 0
        ) AS gets
    FROM events.outbox e
    WHERE e.event_type LIKE ANY (sqlc.arg(included)::text[])
        AND NOT e.event_type LIKE ANY (sqlc.arg(excluded)::text[])
),
heads AS MATERIALIZED (
    SELECT own.aggregate_type, own.aggregate_id, min(own.id) AS id
    FROM own
    WHERE own.id = ANY (ARRAY(SELECT page.id FROM page)) AND own.gets
    GROUP BY 1, 2
),
-- broken: each aggregate's last skipped event. An aggregate that continues from an earlier page has
-- been searched already.
broken AS MATERIALIZED (
    SELECT h.aggregate_type, h.aggregate_id, h.id AS first_id, gap.id AS last_id
    FROM heads h, LATERAL (
        SELECT l.id
        FROM own l
        WHERE l.aggregate_type = ANY (ARRAY[h.aggregate_type]) AND l.aggregate_id = h.aggregate_id
            AND l.id > h.id AND NOT l.gets
        ORDER BY l.aggregate_type DESC, l.id DESC
        LIMIT 1
    ) gap
    WHERE (
        SELECT b.gets AND b.published_at IS NULL
        FROM own b
        WHERE b.aggregate_type = ANY (ARRAY[h.aggregate_type]) AND b.aggregate_id = h.aggregate_id
            AND b.id < h.id AND b.id > (SELECT reader.adopted FROM reader)
        ORDER BY b.aggregate_type DESC, b.id DESC
        LIMIT 1
    ) IS NOT TRUE
),
spans AS (
    SELECT span.id, span.gets, span.needed
    FROM broken k, LATERAL (
        SELECT
            o.id, o.gets,
            bool_or(o.gets AND o.published_at IS NULL AND (
                EXISTS (
                    SELECT FROM events.outbox_owed u
                    WHERE u.outbox_id = o.id AND u.subscriber || '' = ''
                    OFFSET 0
                )
                OR NOT EXISTS (
                    SELECT FROM events.outbox_subscriber t
                    WHERE t.name <> ALL (sqlc.arg(newcomers)::text[])
                        AND o.event_type LIKE ANY (t.patterns)
                )
            )) OVER (ORDER BY o.aggregate_type, o.id) AS needed
        FROM own o
        WHERE o.aggregate_type = ANY (ARRAY[k.aggregate_type]) AND o.aggregate_id = k.aggregate_id
            AND o.id BETWEEN k.first_id AND k.last_id
            AND NOT EXISTS (SELECT FROM events.outbox_stop(sqlc.arg(subscriber)::text, o.id))
    ) span
)
SELECT
    (SELECT count(*) FROM page)::bigint AS scanned,
    (SELECT COALESCE(max(page.id), 0) FROM page)::bigint AS last_id,
    (SELECT reader.up_to FROM reader)::bigint AS up_to,
    (array_agg(spans.id) FILTER (
        WHERE spans.gets AND NOT spans.id <@ (SELECT standby.arrived FROM standby)
    ))::bigint[] AS skipped,
    (array_agg(spans.id) FILTER (WHERE spans.needed))::bigint[] AS owed
FROM spans;

-- name: BeginNow :exec
-- Makes a subscriber start with the events that are unpublished now. Its checkpoint must contain
-- all of them that it has not marked.
UPDATE events.outbox_subscriber s
SET since = clock_timestamp()
WHERE s.name = sqlc.arg(subscriber)::text;

-- name: BeginWithPeriod :exec
-- Extends a new subscriber's checkpoint back to the time when its worker became a standby (see
-- worker_periods.sql). It adds the events that were unpublished then, and all later ones. If those
-- are not known, it resets the checkpoint.
UPDATE events.outbox_subscriber s
SET unread = COALESCE((
    SELECT s.unread + p.unread + p.unpublished
    FROM events.outbox_period p
    WHERE p.subscriber = s.name
        AND p.number = sqlc.arg(number)::int
), '{(,)}')
WHERE s.name = sqlc.arg(subscriber)::text;

-- name: SetMissing :exec
-- Records that the given subscribers are missing.
UPDATE events.outbox_subscriber
SET missing_since = now(),
    walked = NULL
WHERE name = ANY (sqlc.arg(names)::text[]);

-- name: NextFailedRows :one
-- Returns the ids of a page of row failures after the position (after_time, after_id): retries
-- first, then dead letters. last_at is the next_retry_at of the page's last row.
-- Indexes: outbox_retry_due_idx, outbox_dead_idx.
SELECT
    COALESCE(array_agg(page.id), '{}')::bigint[] AS ids,
    max(page.next_retry_at)::timestamptz AS last_at
FROM (
    (
        SELECT r.id, r.next_retry_at
        FROM events.outbox r
        WHERE r.published_at IS NULL
            AND r.next_retry_at < 'infinity'
            AND r.next_retry_at >= sqlc.arg(after_time)::timestamptz
            AND (r.next_retry_at, r.id)
                > (sqlc.arg(after_time)::timestamptz, sqlc.arg(after_id)::bigint)
        ORDER BY r.next_retry_at, r.id
        LIMIT sqlc.arg(page_size)::bigint
    )
    UNION ALL
    (
        SELECT d.id, d.next_retry_at
        FROM events.outbox d
        WHERE d.published_at IS NULL
            AND d.next_retry_at = 'infinity'
            AND d.id > CASE
                WHEN sqlc.arg(after_time)::timestamptz = 'infinity' THEN sqlc.arg(after_id)::bigint
                ELSE -9223372036854775807
            END
        ORDER BY d.id
        LIMIT sqlc.arg(page_size)::bigint
    )
    LIMIT sqlc.arg(page_size)::bigint
) page;

-- name: AssignFailures :exec
-- Copies the row failures of the given events to owed rows of the given subscribers, except for
-- adopted dead letters. `wanting` and wanted_types are parallel arrays that pair a subscriber with
-- a pattern.
-- rule:pending
-- Index: outbox_pkey.
WITH
-- failed: locks the failed events that one of the subscribers wants.
failed AS MATERIALIZED (
    SELECT
        o.id, o.aggregate_type, o.aggregate_id, o.event_type, o.retry_count, o.last_error,
        o.next_retry_at
    FROM events.outbox o
    WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
        AND COALESCE(o.published_at, 'infinity') = 'infinity'
        AND o.next_retry_at IS NOT NULL
        AND o.event_type LIKE ANY (sqlc.arg(wanted_types)::text[])
        AND (
            o.next_retry_at = 'infinity'
            AND o.id <= (SELECT m.adopted_up_to FROM events.outbox_meta m)
        ) IS NOT TRUE
    ORDER BY o.id
    FOR NO KEY UPDATE
),
-- owed: copies each failure to the subscribers that want the event and have not marked it.
owed AS (
    INSERT INTO events.outbox_owed (
        outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error,
        next_retry_at
    )
    SELECT
        f.id, w.name, f.aggregate_type, f.aggregate_id, false, COALESCE(f.retry_count, 0),
        f.last_error, f.next_retry_at
    FROM failed f
    JOIN (
        SELECT
            unnest(sqlc.arg(wanting)::text[]) AS name,
            unnest(sqlc.arg(wanted_types)::text[]) AS pattern
    ) w ON f.event_type LIKE w.pattern
    WHERE NOT EXISTS (SELECT FROM events.outbox_bit(w.name, f.id))
    ON CONFLICT (outbox_id, subscriber) DO NOTHING
    RETURNING outbox_id, subscriber
)
INSERT INTO events.outbox_mark AS k (subscriber, block, bits)
SELECT
    d.subscriber,
    d.outbox_id >> 10,
    bit_or(set_bit(0::bit(1024), (d.outbox_id & 1023)::int, 1))
FROM owed d
GROUP BY 1, 2
ORDER BY 1, 2
ON CONFLICT (subscriber, block) DO UPDATE
SET bits = k.bits | EXCLUDED.bits;

-- name: FollowTypes :exec
-- Makes the given owed rows due if a change of the subscriber's types affects them:
--   - A dead letter whose last_error is `reason` starts over if its type is wanted again.
--   - A waiting retry of a dropped type becomes due. The worker then turns it into a dead letter,
--     which unblocks its aggregate.
--
-- Indexes: outbox_owed_pkey, outbox_pkey.
UPDATE events.outbox_owed o
SET next_retry_at = now(),
    retry_count = CASE
        WHEN isfinite(o.next_retry_at) THEN o.retry_count
        ELSE 0
    END,
    last_error = CASE WHEN isfinite(o.next_retry_at) THEN o.last_error END
WHERE o.subscriber || '' = sqlc.arg(subscriber)::text
    AND o.outbox_id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
    AND CASE
        WHEN (
            SELECT e.event_type
            FROM events.outbox e
            WHERE e.id = o.outbox_id
        ) LIKE ANY (sqlc.arg(patterns)::text[])
        THEN o.next_retry_at = 'infinity' AND o.last_error = sqlc.arg(reason)::text
        ELSE o.next_retry_at > now()
            AND o.next_retry_at < 'infinity'
    END;

-- name: Walk :one
-- Runs the next page of a subscriber's walk, which SaveSubscriber has started. It marks the events
-- that were published before `since`, and the published ones that precede a skipped event of their
-- aggregate. BrokenTails has dealt with the unpublished ones.
--
-- The last page returns `ended`. Other pages return the id reached. last_id is the highest id in
-- the table. No row is returned if another replica is running the walk, or if onward rows have yet
-- to be expanded.
-- rule:pending
-- Indexes: outbox_pkey, outbox_aggregate_idx, outbox_owed_pkey, outbox_mark_pkey.
WITH
-- walker: locks the subscriber.
walker AS MATERIALIZED (
    SELECT s.name, s.since, s.walked, s.patterns
    FROM events.outbox_subscriber s
    WHERE s.name = sqlc.arg(subscriber)::text
        AND s.walked IS NOT NULL
        AND NOT EXISTS (
            SELECT FROM events.outbox_owed o
            WHERE o.subscriber = ANY (ARRAY[s.name])
                AND o.onward
                AND isfinite(o.next_retry_at)
            ORDER BY o.subscriber, o.outbox_id
            OFFSET 0
        )
    FOR NO KEY UPDATE OF s SKIP LOCKED
),
-- slice: the next page of events.
slice AS MATERIALIZED (
    SELECT e.id, e.published_at, e.occurred_at, e.event_type, e.aggregate_type, e.aggregate_id
    FROM events.outbox e
    WHERE e.id > (SELECT w.walked FROM walker w)
    ORDER BY e.id
    LIMIT sqlc.arg(page_size)::bigint
),
-- late: the events that are older than `since`, but were published after it, by aggregate.
late AS MATERIALIZED (
    SELECT d.aggregate_type, d.aggregate_id, min(d.id) AS first_id, array_agg(d.id) AS ids
    FROM slice d, walker
    WHERE d.published_at >= walker.since AND d.event_type LIKE ANY (walker.patterns) AND (
        d.occurred_at < walker.since
        OR d.id < (SELECT max(o.id) FROM slice o, walker v WHERE o.published_at < v.since)
    )
    GROUP BY 1, 2
),
-- skipped: an unpublished event that is marked is a dead letter that the subscriber has skipped.
skipped AS (
    SELECT d.id FROM slice d, walker WHERE d.published_at < walker.since
    UNION ALL
    SELECT u.id
    FROM late, walker, LATERAL (
        SELECT l.id
        FROM events.outbox l
        WHERE l.aggregate_type = ANY (ARRAY[late.aggregate_type])
            AND l.aggregate_id = late.aggregate_id AND l.id > late.first_id
            AND l.event_type LIKE ANY (walker.patterns)
            AND CASE WHEN l.published_at IS NOT NULL THEN l.published_at < walker.since
                ELSE l.occurred_at < walker.since
                    AND EXISTS (SELECT FROM events.outbox_bit(walker.name, l.id))
            END
            AND NOT EXISTS (
                SELECT FROM events.outbox_owed w
                WHERE w.outbox_id = l.id AND w.subscriber || '' = walker.name
                OFFSET 0
            )
        ORDER BY l.aggregate_type DESC, l.id DESC
        LIMIT 1
    ) gap, unnest(late.ids) AS u (id)
    WHERE u.id < gap.id
),
marked AS (
    INSERT INTO events.outbox_mark AS k (subscriber, block, bits)
    SELECT
        sqlc.arg(subscriber)::text,
        d.id >> 10,
        bit_or(set_bit(0::bit(1024), (d.id & 1023)::int, 1))
    FROM skipped d
    GROUP BY 2
    ORDER BY 2
    ON CONFLICT (subscriber, block) DO UPDATE
    SET bits = k.bits | EXCLUDED.bits
)
UPDATE events.outbox_subscriber t
SET walked = reached.id,
    since = CASE WHEN reached.id IS NOT NULL THEN t.since ELSE '-infinity' END
FROM
    walker,
    (
        SELECT CASE WHEN count(*) = sqlc.arg(page_size)::bigint THEN max(r.id) END AS id
        FROM slice r
    ) reached
WHERE t.name = walker.name
RETURNING
    (reached.id IS NULL)::boolean AS ended,
    COALESCE(reached.id, 0)::bigint AS reached,
    (SELECT COALESCE(max(e.id), 0) FROM events.outbox e)::bigint AS last_id;

-- name: EndNeedlessWalks :exec
-- Ends the subscribers' walks, as Walk would, if one page shows that the table has no
-- published event. That is the case in a new outbox.
-- Index: outbox_pkey.
UPDATE events.outbox_subscriber s
SET walked = NULL,
    since = '-infinity'
WHERE s.name = ANY (sqlc.arg(names)::text[])
    AND s.walked IS NOT NULL
    AND (
        SELECT count(*) < sqlc.arg(page_size)::bigint AND count(page.published_at) = 0
        FROM (
            SELECT e.published_at
            FROM events.outbox e
            ORDER BY e.id
            LIMIT sqlc.arg(page_size)::bigint
        ) page
    );

-- name: HandledByAnotherGroup :one
-- Reports whether another group handles a type of event that the inbox has received from another
-- service. A subscriber must name the type exactly or, if by_pattern is set, match it with a
-- pattern. A catch-all pattern may belong to a sink that skips received events, so it counts only
-- if the column `received` says otherwise. That column is valid while its keys equal `types`.
SELECT EXISTS (
    SELECT FROM events.outbox_subscriber s
    WHERE s.group_name <> sqlc.arg(group_name)::text
        AND (
            sqlc.arg(event_type)::text = ANY (s.types)
            OR sqlc.arg(by_pattern)::boolean AND EXISTS (
                SELECT FROM unnest(s.patterns) AS p (pattern)
                WHERE sqlc.arg(event_type)::text LIKE p.pattern
                    AND (
                        btrim(p.pattern, '%') <> ''
                        OR s.received -> replace(p.pattern, '%', '*') = 'true'
                            AND s.received - s.types = '{}'
                            AND jsonb_exists_all(s.received, s.types)
                    )
            )
        )
)::boolean;
