-- The counts and sessions that `outbox status` and the console show. Package status runs the scans
-- after TuneTransaction or TuneLookups.
--
-- Each scan stops after `bound` rows, so that it is fast however large the backlog or the table is.
-- A count that reaches its bound means "at least this many".
--
-- An ORDER BY forces the index that provides the order. The queries test >= 'infinity' because
-- PostgreSQL drops a sort key that is compared with =.
--
-- db/queries/README.md explains the terms and the planner hints.

-- name: TuneTransaction :one
-- Makes queries use their intended indexes, whatever the statistics say. The settings last for one
-- transaction, because a pooler may then hand the session to another client. Unlike TuneSession it
-- does not force generic plans, since each query runs once. Nested loops are disabled because they
-- can take quadratic time when the statistics are stale.
SELECT
    set_config('enable_seqscan', 'off', true) AS enable_seqscan,
    set_config('enable_bitmapscan', 'off', true) AS enable_bitmapscan,
    set_config('enable_sort', 'off', true) AS enable_sort,
    set_config('random_page_cost', '0', true) AS random_page_cost,
    set_config('enable_nestloop', 'off', true) AS enable_nestloop,
    set_config('jit', 'off', true) AS jit;

-- name: SchemaVersion :one
-- Returns the version of the outbox's schema.
SELECT events.outbox_schema_version()::int AS version;

-- name: InstalledSchema :one
-- Returns the version of the outbox's schema, and whether another migration tool has applied it.
SELECT
    events.outbox_schema_version()::int AS version,
    (to_regclass('events.outbox_migrations') IS NULL)::boolean AS foreign_tool;

-- name: ServerState :one
-- Returns the server's clock, and how full its NOTIFY queue is, from 0 to 1.
SELECT
    clock_timestamp()::timestamptz AS now,
    pg_notification_queue_usage()::float8 AS notify_queue;

-- name: RowsInRetry :many
-- Returns the ids of the row failures that are in retry, the earliest due first.
-- Index: outbox_retry_due_idx.
SELECT r.id
FROM events.outbox r
WHERE r.published_at IS NULL
    AND r.next_retry_at < 'infinity'
ORDER BY r.next_retry_at
LIMIT sqlc.arg(bound)::bigint;

-- name: CountRowsInRetry :one
-- Counts the row failures that are in retry.
-- Index: outbox_retry_due_idx.
SELECT count(*)
FROM (
    SELECT FROM events.outbox r
    WHERE r.published_at IS NULL
        AND r.next_retry_at < 'infinity'
    ORDER BY r.next_retry_at
    LIMIT sqlc.arg(bound)::bigint
) retrying;

-- name: CountDeadRows :one
-- Counts the row failures that are dead letters.
-- Index: outbox_retry_due_idx.
SELECT count(*)
FROM (
    SELECT FROM events.outbox x
    WHERE x.published_at IS NULL
        AND x.next_retry_at >= 'infinity'
    ORDER BY x.next_retry_at
    LIMIT sqlc.arg(bound)::bigint
) dead;

-- name: CountDeadRowsBySubscriber :many
-- Like CountDeadRows, for each given subscriber. An event counts if the subscriber wants its type
-- and has not marked it.
--
-- dead_rows is the result of CountDeadRows. It is returned unchanged for a subscriber that wants
-- all types and has no bits, which saves reading a table page for each event.
-- rule:pending
-- Indexes: outbox_retry_due_idx, outbox_mark_pkey.
WITH dead AS MATERIALIZED (
    SELECT x.id, x.event_type
    FROM events.outbox x
    WHERE x.published_at IS NULL
        AND x.next_retry_at >= 'infinity'
    ORDER BY x.next_retry_at
    LIMIT sqlc.arg(dead_rows)::bigint
)
SELECT
    s.name,
    (CASE
        WHEN '%' = ANY (s.patterns)
            AND (SELECT min(k.block) FROM events.outbox_mark k WHERE k.subscriber = s.name) IS NULL
        THEN sqlc.arg(dead_rows)::bigint
        ELSE (
            SELECT count(*)
            FROM dead d
            WHERE d.event_type LIKE ANY (s.patterns)
                AND (
                    SELECT get_bit(m.bits, (d.id & 1023)::int)
                    FROM events.outbox_mark m
                    WHERE m.subscriber = s.name
                        AND m.block = d.id >> 10
                ) IS DISTINCT FROM 1
        )
    END)::bigint AS dead
FROM events.outbox_subscriber s
WHERE s.name = ANY (sqlc.arg(subscribers)::text[]);

-- name: DeadEvents :many
-- Counts the newest dead letters by subscriber and error, the largest count first. The subscriber
-- is empty for row failures, and for events that no subscriber wanted. The latter are `unclaimed`.
-- Withdrawn dead letters come first, without their errors.
--
-- An unclaimed event can also be stored as a row failure, which only its error tells apart from a
-- handler's failure. So the start of that error is a stored format, and only this query reads it.
-- TestStatusRecognisesUnclaimedEvents runs its writers.
-- Indexes: outbox_dead_idx, outbox_owed_dead_idx, outbox_stopped_pkey.
WITH RECURSIVE
-- dead_lists: as in MatchOwed.
dead_lists AS (
    SELECT ''::text AS stopped_type, ''::text AS subscriber
    UNION ALL
    SELECT f.stopped_type, f.subscriber
    FROM dead_lists l
    CROSS JOIN LATERAL (
        SELECT COALESCE(o.stopped_type, '') AS stopped_type, o.subscriber
        FROM events.outbox_owed o
        WHERE (COALESCE(o.stopped_type, ''), o.subscriber) > (l.stopped_type, l.subscriber)
            AND o.next_retry_at = 'infinity' AND COALESCE(o.stopped_type, '') >= ''
        ORDER BY COALESCE(o.stopped_type, ''), o.subscriber
        LIMIT 1
    ) f
),
-- dead: up to `bound` dead letters from the events' rows, and as many for each list.
dead AS MATERIALIZED (
    (
        SELECT
            ''::text AS subscriber, o.id, o.last_error, true AS in_row,
            EXISTS (
                SELECT FROM (
                    SELECT s.name FROM events.outbox_subscriber s WHERE s.since = 'infinity'
                    UNION ALL SELECT ''
                ) reader, events.outbox_stop(reader.name, o.id)
            ) AS withdrawn
        FROM events.outbox o
        WHERE o.published_at IS NULL
            AND o.next_retry_at = 'infinity'
            -- rule:mirror
            AND (SELECT max(s.since) < 'infinity' FROM events.outbox_subscriber s) IS NOT TRUE
        ORDER BY o.id DESC
        LIMIT sqlc.arg(bound)::bigint
    )
    UNION ALL
    SELECT
        s.subscriber, w.outbox_id, w.last_error, false,
        s.stopped_type <> '' OR EXISTS (
            SELECT FROM events.outbox_stop(
                COALESCE(NULLIF(s.subscriber, 'own-poller'), ''), w.outbox_id
            )
        )
    FROM dead_lists s
    CROSS JOIN LATERAL (
        SELECT o.outbox_id, o.last_error
        FROM events.outbox_owed o
        WHERE COALESCE(o.stopped_type, '') = ANY (ARRAY[s.stopped_type])
            AND o.subscriber = s.subscriber
            AND o.next_retry_at = 'infinity' AND COALESCE(o.stopped_type, '') >= ''
        ORDER BY COALESCE(o.stopped_type, '') DESC, o.outbox_id DESC
        LIMIT sqlc.arg(bound)::bigint
    ) w
)
SELECT
    d.subscriber::text AS subscriber,
    e.error::text AS error,
    d.withdrawn::boolean AS withdrawn,
    (d.in_row AND d.withdrawn)::boolean AS withdrawn_in_row,
    count(*) AS events,
    max(d.id)::bigint AS last_id,
    (d.subscriber::text = '' AND e.error::text LIKE 'no subscriber for event type %')::boolean
        AS unclaimed
FROM dead d
CROSS JOIN LATERAL (
    SELECT CASE WHEN d.withdrawn THEN '' ELSE left(COALESCE(d.last_error, ''), 300) END AS error
) e
GROUP BY 1, 2, 3, 4, 7
ORDER BY withdrawn DESC, events DESC, subscriber, error
LIMIT 1000;

-- name: UnpublishedTypes :many
-- Counts the oldest unpublished events by type.
-- Index: outbox_unpublished_idx.
SELECT o.event_type, count(*) AS events
FROM (
    SELECT u.event_type
    FROM events.outbox u
    WHERE u.published_at IS NULL
    ORDER BY u.id
    LIMIT sqlc.arg(bound)::bigint
) o
GROUP BY o.event_type;

-- name: KnownGroups :many
-- Returns the groups that have a row. `number` is added to the keys of a group's advisory
-- locks. `stamps` is true if only this group may set published_at.
SELECT g.name, g.number, g.stamps
FROM events.outbox_group g
ORDER BY g.name COLLATE "C";

-- name: Replaying :many
-- Returns those of the given subscribers that have a replay or resend which has not failed. It
-- examines their first and last 20 due rows. Run TuneLookups first.
-- Index: outbox_owed_due_idx.
SELECT DISTINCT s.name::text AS subscriber
FROM (SELECT unnest(sqlc.arg(subscribers)::text[]) AS name) s
CROSS JOIN LATERAL (
    (
        SELECT f.request, f.last_error
        FROM events.outbox_owed f
        WHERE f.subscriber = s.name AND f.next_retry_at <= now()
        ORDER BY f.next_retry_at, f.outbox_id
        LIMIT 20
    )
    UNION ALL
    (
        SELECT l.request, l.last_error
        FROM events.outbox_owed l
        WHERE l.subscriber = s.name AND l.next_retry_at <= now()
        ORDER BY l.next_retry_at DESC, l.outbox_id DESC
        LIMIT 20
    )
) w
WHERE w.request IS NOT NULL AND w.last_error IS NULL;

-- name: GroupsWithPeriods :many
-- Returns the groups for which PeriodsOfGroup has rows.
SELECT DISTINCT p.group_name
FROM events.outbox_period p;

-- name: PartitionsOfEvents :one
-- Returns each event's partition, from 0 to 63, which decides the replica that delivers it. It
-- returns 0 for an event that does not exist.
-- Index: outbox_pkey.
SELECT ARRAY(
    SELECT COALESCE(
        (SELECT uuid_hash(o.aggregate_id) & 63 FROM events.outbox o WHERE o.id = e.id), 0
    )
    FROM unnest(sqlc.arg(ids)::bigint[]) AS e (id)
)::int[] AS partitions;

-- name: WorkerSessions :many
-- Returns the sessions of owners and listeners, and all that hold advisory locks with two keys.
-- The parallel arrays describe those locks, which poller_ownership.sql explains. If this role may
-- not see a session's times, idle_s is 0 and age_s is -1.
--
-- The locks of subscribers are left out. Exclusive locks with a second key below 64, such as those
-- of partitions, share one entry, in which `masks` has a bit for each.
SELECT
    a.pid::int AS pid,
    COALESCE(a.usename, '')::text AS user_name,
    COALESCE(a.application_name, '')::text AS application,
    COALESCE(host(a.client_addr), '')::text AS client,
    COALESCE(
        CASE
            WHEN starts_with(a.state, 'idle')
            THEN extract(epoch FROM clock_timestamp() - a.state_change)
        END,
        0
    )::float8 AS idle_s,
    COALESCE(extract(epoch FROM clock_timestamp() - a.backend_start), -1)::float8 AS age_s,
    held.first_keys::int[] AS first_keys,
    held.second_keys::int[] AS second_keys,
    held.exclusive::boolean[] AS exclusive,
    held.masks::bigint[] AS masks
FROM pg_catalog.pg_stat_activity a
LEFT JOIN (
    SELECT
        k.pid,
        array_agg(k.first_key) AS first_keys,
        array_agg(k.second_key) AS second_keys,
        array_agg(k.exclusive) AS exclusive,
        array_agg(k.mask) AS masks
    FROM (
        SELECT
            l.pid,
            l.classid::int AS first_key,
            l.mode = 'ExclusiveLock' AS exclusive,
            min(l.objid::int) AS second_key,
            bit_or(CASE WHEN l.objid < 64 THEN 1::bigint << l.objid::int ELSE 0 END) AS mask
        FROM pg_catalog.pg_locks l
        WHERE l.locktype = 'advisory'
            AND l.granted
            AND l.objsubid = 2
            AND l.classid::bigint <> sqlc.arg(subscriber_key)::bigint
        GROUP BY 1, 2, 3, CASE WHEN l.mode <> 'ExclusiveLock' OR l.objid >= 64 THEN l.objid END
    ) k
    GROUP BY k.pid
) held ON held.pid = a.pid
WHERE a.datname = current_database()
    AND (
        held.pid IS NOT NULL
        OR starts_with(a.application_name, sqlc.arg(listener)::text)
        OR starts_with(a.application_name, sqlc.arg(application_prefix)::text)
            AND strpos(a.application_name, sqlc.arg(owner)::text) > 0
    )
ORDER BY a.pid;
