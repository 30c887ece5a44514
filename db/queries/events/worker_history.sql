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

-- name: Minutes :many
-- What all workers did from a minute on. Index: outbox_minute_pkey.
SELECT m.minute, m.worker, m.counts FROM events.outbox_minute m WHERE m.minute >= sqlc.arg(since)::timestamptz ORDER BY m.minute;

-- name: EventTypes :many
SELECT t.* FROM events.outbox_type t ORDER BY t.event_type LIMIT 1000;

-- name: CatalogueTypes :many
-- EventTypes with the subscribers that want each type now, also in a group that is down. The names
-- that workers wrote down count only where no types are registered, as for a worker of schema 15.
SELECT t.event_type, t.aggregate_types, t.publishers, t.versions, t.seen_at,
       (CASE WHEN NOT EXISTS (SELECT FROM events.outbox_subscriber) THEN t.subscribers ELSE ARRAY(
           SELECT s.name FROM events.outbox_subscriber s
           WHERE (s.group_name <> '' OR s.missing_since IS NULL)
             AND CASE WHEN s.types IS NULL THEN s.name = ANY (t.subscribers) ELSE t.event_type LIKE ANY (s.patterns) END
           ORDER BY s.name COLLATE "C") END)::text[] AS subscribers
FROM events.outbox_type t ORDER BY t.event_type LIMIT 1000;

-- name: AttemptsOf :many
-- The failed attempts of an event, in their order. to_jsonb reads the columns that schemas before
-- 25 do not have. Index: outbox_attempt_pkey.
SELECT a.subscriber, a.ended_at, a.took_us, a.error,
       COALESCE(to_jsonb(a) ->> 'stack', '')::text AS stack, (to_jsonb(a) @> '{"free": true}')::boolean AS free
FROM events.outbox_attempt a
WHERE a.outbox_id = sqlc.arg(id)::bigint
ORDER BY a.ended_at LIMIT 1000;

-- name: CountAttempts :many
-- How many attempts of some events failed and counted, by subscriber. See AttemptsOf for to_jsonb.
-- Index: outbox_attempt_pkey.
SELECT a.outbox_id, a.subscriber, count(*) AS failed
FROM events.outbox_attempt a
WHERE a.outbox_id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[]) AND NOT to_jsonb(a) @> '{"free": true}'
GROUP BY a.outbox_id, a.subscriber;

-- name: RecordAction :exec
-- An action without an operator is that of the session's role.
INSERT INTO events.outbox_action (id, verb, operator, about, outbox_ids, subscribers)
VALUES (sqlc.arg(id), sqlc.arg(verb), COALESCE(NULLIF(sqlc.arg(operator)::text, ''), session_user), sqlc.arg(about), sqlc.arg(outbox_ids), sqlc.arg(subscribers));

-- name: ActionsOn :many
-- What operators did to an event, and whose part of it that was. Index: outbox_action_events_idx.
SELECT a.verb, a.operator, a.done_at, a.about,
       ARRAY(SELECT u.subscriber FROM (SELECT unnest(a.outbox_ids) AS id, unnest(a.subscribers) AS subscriber) u
             WHERE u.id = sqlc.arg(id)::bigint)::text[] AS subscribers
FROM events.outbox_action a WHERE a.outbox_ids @> ARRAY[sqlc.arg(id)::bigint] ORDER BY a.done_at LIMIT 100;

-- name: ReplaysOf :many
-- The last action that sends each of some events to a subscriber again, if there is one: a resend
-- of the event, or a replay since it occurred. published_at alone can be late: it waits for all
-- subscribers. Indexes: outbox_action_events_idx, outbox_pkey.
WITH asked AS MATERIALIZED (
    SELECT generate_subscripts(sqlc.arg(ids)::bigint[], 1)::int AS position, unnest(sqlc.arg(ids)::bigint[]) AS id
), replay AS MATERIALIZED (
    SELECT a.id, a.done_at FROM events.outbox_action a
    WHERE a.outbox_ids = '{}' AND a.verb = 'replay' AND a.about = sqlc.arg(subscriber)::text
    ORDER BY a.done_at DESC LIMIT 1
), resent AS MATERIALIZED (
    SELECT a.id, a.done_at, unnest(a.outbox_ids) AS outbox_id, unnest(a.subscribers) AS subscriber
    FROM events.outbox_action a WHERE a.verb = 'resend' AND a.outbox_ids && sqlc.arg(ids)::bigint[]
)
SELECT DISTINCT ON (x.position) x.position::int AS position, x.id::uuid AS action
FROM (SELECT k.position, r.id, r.done_at FROM replay r JOIN asked k ON (SELECT LEAST(o.published_at, o.occurred_at) FROM events.outbox o WHERE o.id = k.id) <= r.done_at
      UNION ALL
      SELECT k.position, s.id, s.done_at FROM resent s JOIN asked k ON k.id = s.outbox_id WHERE s.subscriber = sqlc.arg(subscriber)::text) x
ORDER BY x.position, x.done_at DESC;
