-- What workers write down for operators: failed attempts, counts by minute, and event types. See migration 00014_history.sql.

-- name: RecordAttempts :exec
-- Attempts that failed. Those of events that are gone are left out, and repeated ones. The lock
-- waits for an erasure, after which the foreign key would refuse all attempts. Index: outbox_pkey.
INSERT INTO events.outbox_attempt (outbox_id, subscriber, ended_at, took_us, error, stack, free)
SELECT a.id, a.subscriber, a.ended_at, a.took_us, a.error, NULLIF(left(a.stack, sqlc.arg(max_stack)::int), ''), a.free IS TRUE
FROM (SELECT unnest((SELECT sqlc.arg(ids)::bigint[])) AS id, unnest((SELECT sqlc.arg(subscribers)::text[])) AS subscriber,
             unnest((SELECT sqlc.arg(ended_ats)::timestamptz[])) AS ended_at, unnest((SELECT sqlc.arg(took_us)::bigint[])) AS took_us,
             unnest((SELECT sqlc.arg(errors)::text[])) AS error, unnest((SELECT sqlc.arg(occurred_ats)::timestamptz[])) AS occurred_at,
             unnest((SELECT sqlc.arg(stacks)::text[])) AS stack, unnest((SELECT sqlc.arg(free)::boolean[])) AS free) a
WHERE EXISTS (SELECT FROM events.outbox o WHERE o.id = a.id AND o.occurred_at = a.occurred_at FOR KEY SHARE)
ON CONFLICT DO NOTHING;

-- name: RecordMinute :exec
-- What a worker has done so far in a minute. A repeated write changes nothing.
-- The error of a receiver that is away can quote its event. So the error is written only while that
-- event exists, and no erasure has locked it. Index: outbox_pkey.
INSERT INTO events.outbox_minute (minute, worker, counts)
VALUES (sqlc.arg(minute), sqlc.arg(worker), sqlc.arg(counts)::jsonb || jsonb_strip_nulls(jsonb_build_object('away', (
    SELECT jsonb_object_agg(w.key, CASE
        WHEN EXISTS (SELECT FROM events.outbox o WHERE o.id = (w.value ->> 'event')::bigint FOR KEY SHARE SKIP LOCKED) THEN w.value
        ELSE jsonb_build_object('since', w.value -> 'since') END)
    FROM jsonb_each(sqlc.arg(counts)::jsonb -> 'away') w))))
ON CONFLICT (minute, worker) DO UPDATE SET counts = EXCLUDED.counts;

-- name: RecordTypes :exec
-- Event types, as JSON: a list of objects with the columns of the table. Several workers add to a type.
-- All objects have the same "group". Its subscribers are replaced, and those of other groups stay.
INSERT INTO events.outbox_type AS t (event_type, aggregate_types, publishers, versions, subscribers)
SELECT r.event_type, r.aggregate_types, r.publishers, r.versions, r.subscribers
FROM jsonb_to_recordset(sqlc.arg(types)::jsonb) AS r (event_type text, aggregate_types text[], publishers text[], versions int[], subscribers text[])
ORDER BY r.event_type
ON CONFLICT (event_type) DO UPDATE
SET aggregate_types = ARRAY(SELECT DISTINCT unnest(t.aggregate_types || EXCLUDED.aggregate_types) AS x ORDER BY x LIMIT 10),
    publishers = ARRAY(SELECT DISTINCT unnest(t.publishers || EXCLUDED.publishers) AS x ORDER BY x LIMIT 10),
    versions = ARRAY(SELECT DISTINCT unnest(t.versions || EXCLUDED.versions) AS x ORDER BY x DESC LIMIT 10),
    subscribers = EXCLUDED.subscribers || ARRAY(
        SELECT s.name FROM events.outbox_subscriber s
        WHERE s.name = ANY (t.subscribers) AND s.group_name <> COALESCE(sqlc.arg(types)::jsonb #>> '{0,group}', '') ORDER BY s.name),
    seen_at = now();

-- name: ForgetMinutes :exec
-- Removes what nobody asks about any more: minutes after a day, event types after the time for which events are kept.
WITH minutes AS (
    DELETE FROM events.outbox_minute m WHERE m.minute < now() - interval '1 day'
)
DELETE FROM events.outbox_type t WHERE t.seen_at < now() - interval '30 days';

-- name: ForgetReceived :execrows
-- Removes the oldest received events that no sender repeats any more, some at a time. Index: outbox_received_at_idx.
DELETE FROM events.outbox_received r
WHERE r.received_at < now() - interval '30 days' AND r.received_at <= (
    SELECT max(o.received_at) FROM (
        SELECT a.received_at FROM events.outbox_received a WHERE a.received_at < now() - interval '30 days' ORDER BY a.received_at LIMIT sqlc.arg(most)::int
    ) o
);
