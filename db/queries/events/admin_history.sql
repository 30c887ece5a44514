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
