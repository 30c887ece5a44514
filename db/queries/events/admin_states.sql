-- Reads the facts from which internal/operate/states derives which subscribers have not yet
-- received an event. Run TuneLookups first.
--
-- db/queries/README.md explains the terms and the planner hints.

-- name: KnownSubscribers :many
-- Returns the registered subscribers, and any other names that appear in owed rows.
--
--   own_poller  Whether it is the placeholder for the poller that the service ran before it adopted
--               Outbox. See admin_adoption.sql.
--   served      Whether a worker is running it now, and so holds the lock of HoldSubscribers.
--   held_until  When the last hold of a command expires, if it has one.
--   owed        Whether it has a live owed row.
--   onward      Whether it has a live onward row.
--
-- Indexes: outbox_owed_due_idx, outbox_owed_onward_idx.
WITH RECURSIVE
-- owing: the distinct subscribers with owed rows, found with one index lookup each.
owing AS (
    (
        SELECT f.subscriber
        FROM events.outbox_owed f
        ORDER BY f.subscriber
        LIMIT 1
    )
    UNION ALL
    SELECT (
        SELECT f.subscriber
        FROM events.outbox_owed f
        WHERE f.subscriber > o.subscriber
        ORDER BY f.subscriber
        LIMIT 1
    )
    FROM owing o
    WHERE o.subscriber IS NOT NULL
),
-- names: those subscribers and the registered ones.
names AS (
    SELECT o.subscriber AS name
    FROM owing o
    WHERE o.subscriber IS NOT NULL
    UNION
    SELECT r.name
    FROM events.outbox_subscriber r
)
SELECT
    n.name::text AS name,
    (s.name IS NOT NULL)::boolean AS registered,
    COALESCE(s.group_name, '')::text AS group_name,
    COALESCE(s.since, 'infinity')::timestamptz AS since,
    s.walked, s.missing_since, s.paused_at,
    (
        SELECT max(h.expires_at)
        FROM events.outbox_hold h
        WHERE h.subscriber = n.name AND h.expires_at > now()
    )::timestamptz AS held_until,
    COALESCE(s.name = 'own-poller' AND s.types IS NULL, false)::boolean AS own_poller,
    (
        hashtext(n.name)::oid = ANY (ARRAY(
            SELECT l.objid
            FROM pg_catalog.pg_locks l
            WHERE l.locktype = 'advisory'
                AND l.granted
                AND l.objsubid = 2
                AND l.mode = 'ShareLock'
                AND l.classid::bigint = sqlc.arg(lock_key)::bigint
                AND l.database = (
                    SELECT d.oid
                    FROM pg_catalog.pg_database d
                    WHERE d.datname = current_database()
                )
        ))
    )::boolean AS served,
    COALESCE((
        SELECT true
        FROM events.outbox_owed w
        WHERE w.subscriber = n.name
            AND w.next_retry_at < 'infinity'
        ORDER BY w.next_retry_at
        LIMIT 1
    ), false)::boolean AS owed,
    COALESCE((
        SELECT true
        FROM events.outbox_owed w
        WHERE w.subscriber = ANY (ARRAY[n.name])
            AND w.onward
            AND isfinite(w.next_retry_at)
        ORDER BY w.subscriber, w.outbox_id
        LIMIT 1
    ), false)::boolean AS onward
FROM names n
LEFT JOIN events.outbox_subscriber s ON s.name = n.name
ORDER BY n.name COLLATE "C";

-- name: SubscribersOfTypes :many
-- Returns the subscribers that want each given event type.
SELECT t.event_type::text AS event_type, s.name
FROM (SELECT unnest(sqlc.arg(event_types)::text[]) AS event_type) t
JOIN events.outbox_subscriber s ON t.event_type LIKE ANY (s.patterns);

-- name: MarksInBlocks :many
-- Returns the bits of all subscribers in the given blocks, which must be distinct. With = ANY
-- and stale statistics, the planner would read all blocks of each subscriber.
-- Index: outbox_mark_pkey.
SELECT s.name, m.block, m.bits
FROM events.outbox_subscriber s
CROSS JOIN unnest(sqlc.arg(blocks)::bigint[]) AS b (block)
CROSS JOIN LATERAL (
    SELECT k.block, k.bits
    FROM events.outbox_mark k
    WHERE k.subscriber = s.name
        AND k.block = b.block
    OFFSET 0
) m;

-- name: FirstInRetry :many
-- Returns the first event of each aggregate whose row in events.outbox is in retry. It reads all
-- such rows, so run it once in a transaction.
-- Index: outbox_retry_due_idx.
SELECT r.aggregate_type, r.aggregate_id, min(r.id)::bigint AS id
FROM (
    SELECT e.aggregate_type, e.aggregate_id, e.id
    FROM events.outbox e
    WHERE e.published_at IS NULL
        AND e.next_retry_at < 'infinity'
    ORDER BY e.next_retry_at
    OFFSET 0
) r
GROUP BY r.aggregate_type, r.aggregate_id;

-- name: FirstOwedIn :many
-- Returns each given subscriber's first live owed row in each given aggregate.
--
-- lacks_after is the event id of the aggregate's onward row, after which all events are
-- undelivered. It is the largest bigint if there is no such row. Only the aggregate's first and
-- last 1,000 owed rows are searched: a replay puts the onward row before the other owed rows, and a
-- worker then moves it to the end. That search runs only for the subscribers in `replaying`, which
-- have onward rows.
-- Index: outbox_owed_aggregate_idx.
SELECT
    first_owed.aggregate_type, first_owed.aggregate_id, first_owed.outbox_id,
    first_owed.next_retry_at, s.name::text AS subscriber,
    (first_owed.retry_count > 0 OR first_owed.last_error IS NOT NULL)::boolean AS failed,
    COALESCE(
        CASE
            WHEN first_owed.onward THEN first_owed.outbox_id
            WHEN s.name = ANY (sqlc.arg(replaying)::text[]) THEN (
                SELECT min(ends.outbox_id)
                FROM (
                    (
                        SELECT x.outbox_id, x.onward
                        FROM events.outbox_owed x
                        WHERE x.aggregate_type = ANY (ARRAY[first_owed.aggregate_type])
                            AND x.aggregate_id = first_owed.aggregate_id
                            AND x.subscriber = s.name
                            AND x.next_retry_at < 'infinity'
                        ORDER BY x.aggregate_type, x.outbox_id
                        LIMIT 1000
                    )
                    UNION ALL
                    (
                        SELECT y.outbox_id, y.onward
                        FROM events.outbox_owed y
                        WHERE y.aggregate_type = ANY (ARRAY[first_owed.aggregate_type])
                            AND y.aggregate_id = first_owed.aggregate_id
                            AND y.subscriber = s.name
                            AND y.next_retry_at < 'infinity'
                        ORDER BY y.aggregate_type DESC, y.outbox_id DESC
                        LIMIT 1000
                    )
                ) ends
                WHERE ends.onward
            )
        END,
        9223372036854775807
    )::bigint AS lacks_after
FROM (
    SELECT
        unnest((SELECT sqlc.arg(aggregate_types)::text[])) AS aggregate_type,
        unnest((SELECT sqlc.arg(aggregate_ids)::uuid[])) AS aggregate_id
) a
CROSS JOIN (SELECT unnest(sqlc.arg(subscribers)::text[]) AS name) s
CROSS JOIN LATERAL (
    SELECT
        w.aggregate_type, w.aggregate_id, w.outbox_id, w.onward, w.retry_count, w.last_error,
        w.next_retry_at
    FROM events.outbox_owed w
    WHERE w.aggregate_type = ANY (ARRAY[a.aggregate_type])
        AND w.aggregate_id = a.aggregate_id
        AND w.subscriber = s.name
        AND w.next_retry_at < 'infinity'
    ORDER BY w.aggregate_type, w.outbox_id
    LIMIT 1
) first_owed;
