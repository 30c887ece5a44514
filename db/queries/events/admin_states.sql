-- The facts from which admin/state_event.go tells who lacks an event. Run them after TuneLookups.

-- name: KnownSubscribers :many
-- The registered subscribers, and the names that only owed rows have. served says that a worker has
-- the subscriber now. Indexes: outbox_owed_due_idx, outbox_owed_onward_idx.
WITH RECURSIVE owing AS (
    (SELECT f.subscriber FROM events.outbox_owed f ORDER BY f.subscriber LIMIT 1)
    UNION ALL
    SELECT (SELECT f.subscriber FROM events.outbox_owed f WHERE f.subscriber > o.subscriber ORDER BY f.subscriber LIMIT 1)
    FROM owing o WHERE o.subscriber IS NOT NULL
), names AS (
    SELECT o.subscriber AS name FROM owing o WHERE o.subscriber IS NOT NULL
    UNION
    SELECT r.name FROM events.outbox_subscriber r
)
SELECT n.name::text AS name, (s.name IS NOT NULL)::boolean AS registered, COALESCE(s.group_name, '')::text AS group_name,
       COALESCE(s.since, 'infinity')::timestamptz AS since, s.walked, s.missing_since, s.paused_at,
       COALESCE(s.name = 'own-poller' AND s.types IS NULL, false)::boolean AS own_poller,
       (hashtext(n.name)::oid = ANY (ARRAY(
           SELECT l.objid FROM pg_catalog.pg_locks l
           WHERE l.locktype = 'advisory' AND l.granted AND l.objsubid = 2 AND l.mode = 'ShareLock' AND l.classid::bigint = sqlc.arg(lock_key)::bigint
             AND l.database = (SELECT d.oid FROM pg_catalog.pg_database d WHERE d.datname = current_database()))))::boolean AS served,
       COALESCE((SELECT true FROM events.outbox_owed w WHERE w.subscriber = n.name AND w.next_retry_at < 'infinity'
                 ORDER BY w.next_retry_at LIMIT 1), false)::boolean AS owed,
       COALESCE((SELECT true FROM events.outbox_owed w WHERE w.subscriber = ANY (ARRAY[n.name]) AND w.onward AND isfinite(w.next_retry_at)
                 ORDER BY w.subscriber, w.outbox_id LIMIT 1), false)::boolean AS onward
FROM names n LEFT JOIN events.outbox_subscriber s ON s.name = n.name
ORDER BY n.name COLLATE "C";

-- name: SubscribersOfTypes :many
-- Who wants each of some event types. Workers of schema 15 register no types, so their subscribers
-- seem to want all. passed_over says that such a worker gave the type to others only.
SELECT t.event_type::text AS event_type, s.name,
       (s.types IS NULL AND EXISTS (SELECT FROM events.outbox_type k WHERE k.event_type = t.event_type AND s.name <> ALL (k.subscribers)))::boolean AS passed_over
FROM (SELECT unnest(sqlc.arg(event_types)::text[]) AS event_type) t
JOIN events.outbox_subscriber s ON t.event_type LIKE ANY (s.patterns);

-- name: MarksInBlocks :many
-- The bits of all subscribers in some blocks. Index: outbox_mark_pkey.
SELECT s.name, m.block, m.bits
FROM events.outbox_subscriber s
CROSS JOIN LATERAL (
    SELECT k.block, k.bits FROM events.outbox_mark k
    WHERE k.subscriber = s.name AND k.block = ANY (sqlc.arg(blocks)::bigint[]) OFFSET 0) m;

-- name: FirstInRetry :many
-- The first event of each of some aggregates whose own row is in retry. Index:
-- outbox_retry_aggregate_idx.
SELECT b.aggregate_type, b.aggregate_id, b.id
FROM (SELECT unnest((SELECT sqlc.arg(aggregate_types)::text[])) AS aggregate_type, unnest((SELECT sqlc.arg(aggregate_ids)::uuid[])) AS aggregate_id) a
CROSS JOIN LATERAL (
    SELECT e.aggregate_type, e.aggregate_id, e.id FROM events.outbox e
    WHERE e.aggregate_type = ANY (ARRAY[a.aggregate_type]) AND e.aggregate_id = a.aggregate_id AND e.published_at IS NULL AND e.next_retry_at < 'infinity'
    ORDER BY e.aggregate_type, e.id LIMIT 1) b;

-- name: FirstOwedIn :many
-- A subscriber's first live owed row in each of some aggregates, and the id after which it lacks
-- all events. A replay puts its onward row before the plain rows, and a worker moves it past them.
-- So only both ends are searched. Index: outbox_owed_aggregate_idx.
SELECT f.aggregate_type, f.aggregate_id, f.outbox_id, f.next_retry_at, (f.retry_count > 0 OR f.last_error IS NOT NULL)::boolean AS failed,
       COALESCE(CASE WHEN f.onward THEN f.outbox_id WHEN sqlc.arg(onward)::boolean THEN (
           SELECT min(ends.outbox_id) FROM (
               (SELECT x.outbox_id, x.onward FROM events.outbox_owed x
                WHERE x.aggregate_type = ANY (ARRAY[f.aggregate_type]) AND x.aggregate_id = f.aggregate_id AND x.subscriber = sqlc.arg(subscriber)::text AND x.next_retry_at < 'infinity'
                ORDER BY x.aggregate_type, x.outbox_id LIMIT 1000)
               UNION ALL
               (SELECT y.outbox_id, y.onward FROM events.outbox_owed y
                WHERE y.aggregate_type = ANY (ARRAY[f.aggregate_type]) AND y.aggregate_id = f.aggregate_id AND y.subscriber = sqlc.arg(subscriber)::text AND y.next_retry_at < 'infinity'
                ORDER BY y.aggregate_type DESC, y.outbox_id DESC LIMIT 1000)) ends
           WHERE ends.onward) END, 9223372036854775807)::bigint AS lacks_after
FROM (SELECT unnest((SELECT sqlc.arg(aggregate_types)::text[])) AS aggregate_type, unnest((SELECT sqlc.arg(aggregate_ids)::uuid[])) AS aggregate_id) a
CROSS JOIN LATERAL (
    SELECT w.aggregate_type, w.aggregate_id, w.outbox_id, w.onward, w.retry_count, w.last_error, w.next_retry_at FROM events.outbox_owed w
    WHERE w.aggregate_type = ANY (ARRAY[a.aggregate_type]) AND w.aggregate_id = a.aggregate_id AND w.subscriber = sqlc.arg(subscriber)::text AND w.next_retry_at < 'infinity'
    ORDER BY w.aggregate_type, w.outbox_id LIMIT 1) f;
