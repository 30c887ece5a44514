-- What `outbox status` shows. Every scan is bounded by a number of rows, so that it answers at once however long the
-- backlog and however many events were ever published; a count that reached its bound is "at least".

-- name: TuneTransaction :one
-- Settings of one transaction (a pooler hands the session to somebody else): the index that each query names is read
-- whatever the statistics say. TuneSession's, without the generic plans, since each query runs once. Joins merge or hash: to compare
-- each of one side with each of the other would be without bounds where statistics are old.
SELECT set_config('enable_seqscan', 'off', true) AS enable_seqscan,
       set_config('enable_bitmapscan', 'off', true) AS enable_bitmapscan,
       set_config('enable_sort', 'off', true) AS enable_sort,
       set_config('enable_nestloop', 'off', true) AS enable_nestloop,
       set_config('jit', 'off', true) AS jit;

-- name: SchemaVersion :one
SELECT events.outbox_schema_version()::int AS version;

-- name: ServerState :one
-- The server's clock, and how full its queue of notifications is, from 0 to 1.
SELECT clock_timestamp()::timestamptz AS now, pg_notification_queue_usage()::float8 AS notify_queue;

-- name: RowsInRetry :many
-- The events whose own row is in retry, the next one first. Index: outbox_retry_due_idx.
SELECT r.id FROM events.outbox r
WHERE r.published_at IS NULL AND r.next_retry_at < 'infinity'
ORDER BY r.next_retry_at
LIMIT sqlc.arg(bound)::bigint;

-- name: LiveOwed :many
-- The events of a subscriber's live owed rows: those that are due first, and those that are due
-- last.
-- So a long replay hides no failure. Index: outbox_owed_due_idx.
(SELECT w.outbox_id FROM events.outbox_owed w WHERE w.subscriber = sqlc.arg(subscriber)::text AND w.next_retry_at < 'infinity'
 ORDER BY w.next_retry_at, w.outbox_id LIMIT sqlc.arg(bound)::bigint)
UNION
(SELECT x.outbox_id FROM events.outbox_owed x WHERE x.subscriber = sqlc.arg(subscriber)::text AND x.next_retry_at < 'infinity'
 ORDER BY x.next_retry_at DESC, x.outbox_id DESC LIMIT 1000);

-- name: CountDeadRows :one
-- The events whose own row is a dead letter. The ORDER BY forces the index; with = PostgreSQL would
-- drop it. Index: outbox_retry_due_idx.
SELECT count(*) FROM (
    SELECT FROM events.outbox x
    WHERE x.published_at IS NULL AND x.next_retry_at >= 'infinity'
    ORDER BY x.next_retry_at
    LIMIT sqlc.arg(bound)::bigint) dead;

-- name: CountDeadRowsBySubscriber :many
-- Counts the events whose own row is a dead letter, for each of some subscribers. A row counts if
-- the subscriber takes its type and has not marked it. dead_rows is the result of CountDeadRows. It
-- is the answer for a subscriber of all types without bits, which spares a table page for each row.
-- Indexes: outbox_retry_due_idx, outbox_mark_pkey.
WITH dead AS MATERIALIZED (
    SELECT x.id, x.event_type
    FROM events.outbox x
    WHERE x.published_at IS NULL AND x.next_retry_at >= 'infinity'
    ORDER BY x.next_retry_at
    LIMIT sqlc.arg(dead_rows)::bigint
)
SELECT s.name,
       (CASE
            WHEN '%' = ANY (s.patterns)
                 AND (SELECT min(k.block) FROM events.outbox_mark k WHERE k.subscriber = s.name) IS NULL
            THEN sqlc.arg(dead_rows)::bigint
            ELSE (
                SELECT count(*)
                FROM dead d
                WHERE d.event_type LIKE ANY (s.patterns)
                  AND (SELECT get_bit(m.bits, (d.id & 1023)::int)
                       FROM events.outbox_mark m
                       WHERE m.subscriber = s.name AND m.block = d.id >> 10) IS DISTINCT FROM 1)
        END)::bigint AS dead
FROM events.outbox_subscriber s
WHERE s.name = ANY (sqlc.arg(subscribers)::text[]);

-- name: CountDeadOwed :one
-- A subscriber's dead letters. Index: outbox_owed_due_idx.
SELECT count(*) FROM (
    SELECT FROM events.outbox_owed x
    WHERE x.subscriber = sqlc.arg(subscriber)::text AND x.next_retry_at >= 'infinity'
    ORDER BY x.next_retry_at
    LIMIT sqlc.arg(bound)::bigint) dead;

-- name: DeadEvents :many
-- The newest dead letters, by their subscriber and their error. Indexes: outbox_dead_idx, outbox_owed_due_idx.
WITH RECURSIVE names AS (
    (SELECT f.subscriber FROM events.outbox_owed f ORDER BY f.subscriber LIMIT 1)
    UNION ALL
    SELECT (SELECT f.subscriber FROM events.outbox_owed f WHERE f.subscriber > n.subscriber ORDER BY f.subscriber LIMIT 1)
    FROM names n WHERE n.subscriber IS NOT NULL
), dead AS MATERIALIZED (
    (SELECT ''::text AS subscriber, o.id, o.last_error
     FROM events.outbox o
     WHERE o.published_at IS NULL AND o.next_retry_at = 'infinity'
     ORDER BY o.id DESC
     LIMIT sqlc.arg(bound)::bigint)
    UNION ALL
    SELECT s.subscriber, w.outbox_id, w.last_error
    FROM names s
    CROSS JOIN LATERAL (
        SELECT o.outbox_id, o.last_error FROM events.outbox_owed o
        WHERE o.subscriber = s.subscriber AND o.next_retry_at >= 'infinity'
        ORDER BY o.next_retry_at, o.outbox_id DESC
        LIMIT sqlc.arg(bound)::bigint) w
)
SELECT d.subscriber::text AS subscriber, left(COALESCE(d.last_error, ''), 300)::text AS error, count(*) AS events, max(d.id)::bigint AS last_id
FROM dead d
GROUP BY 1, 2
ORDER BY events DESC
LIMIT 1000;

-- name: UnpublishedTypes :many
-- The event types of the oldest unpublished events. Index: outbox_unpublished_idx.
SELECT o.event_type, count(*) AS events
FROM (SELECT u.event_type FROM events.outbox u WHERE u.published_at IS NULL ORDER BY u.id LIMIT sqlc.arg(bound)::bigint) o
GROUP BY o.event_type;

-- name: KnownGroups :many
SELECT g.name, g.number, g.stamps FROM events.outbox_group g ORDER BY g.name COLLATE "C";

-- name: PartitionOfEvent :one
-- Index: outbox_pkey.
SELECT COALESCE((SELECT uuid_hash(o.aggregate_id) & 63 FROM events.outbox o WHERE o.id = sqlc.arg(id)::bigint), 0)::int AS partition;

-- name: WorkerSessions :many
-- The sessions of workers, and other sessions with advisory locks. The three arrays describe the
-- locks. A role may not see the times of another role's session: then idle_s is 0 and age_s is -1.
SELECT a.pid::int AS pid, COALESCE(a.usename, '')::text AS user_name, COALESCE(a.application_name, '')::text AS application,
       COALESCE(host(a.client_addr), '')::text AS client,
       COALESCE(CASE WHEN starts_with(a.state, 'idle') THEN extract(epoch FROM clock_timestamp() - a.state_change) END, 0)::float8 AS idle_s,
       COALESCE(extract(epoch FROM clock_timestamp() - a.backend_start), -1)::float8 AS age_s,
       h.first_keys::int[] AS first_keys, h.second_keys::int[] AS second_keys, h.exclusive::boolean[] AS exclusive
FROM pg_catalog.pg_stat_activity a
LEFT JOIN (
    SELECT l.pid, array_agg(l.classid::int) AS first_keys, array_agg(l.objid::int) AS second_keys, array_agg(l.mode = 'ExclusiveLock') AS exclusive
    FROM pg_catalog.pg_locks l
    WHERE l.locktype = 'advisory' AND l.granted AND l.objsubid = 2
    GROUP BY l.pid) h ON h.pid = a.pid
WHERE a.datname = current_database() AND (h.pid IS NOT NULL OR starts_with(a.application_name, sqlc.arg(application_prefix)::text))
ORDER BY a.pid;
