-- The outcomes of events, many at a time. Index: outbox_pkey throughout. published_at IS NULL and the fetched
-- retry_count are guards: a settle whose commit is unknown can be repeated.
--
-- These run on pooled sessions, whose planner settings are not ours, and two things keep the planner on that index. The first
-- guard is written with COALESCE, so that no partial index on published_at IS NULL matches it: where statistics are old,
-- the planner takes such an index for nearly empty and reads all of it. And an array comes from a (SELECT), so that the
-- planner does not see how long it is: for a thousand ids it would rather read the whole of a table of medium size.

-- name: MarkPublishedBatch :exec
-- The (SELECT) calls set_config once. That changes settings for this transaction alone, in the same round trip and through any
-- pooler. The wait for an event that somebody has locked is short: all others of the batch wait with it. And unless durable, the
-- commit does not wait for the disk.
UPDATE events.outbox
SET published_at = now()
WHERE id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[]) AND COALESCE(published_at, 'infinity') = 'infinity'
  AND (SELECT set_config('lock_timeout', '1s', true)
           || CASE WHEN NOT sqlc.arg(durable)::boolean THEN set_config('synchronous_commit', 'off', true) ELSE 'as it is' END) IS NOT NULL;

-- name: MarkRecognised :execrows
-- MarkPublishedBatch for those rows that are still the events that were read: see
-- poller/internal/settle/identity.go. The ids rise, so width_bucket finds each by a binary search.
-- marks has 24 bytes for each: occurred_at and aggregate_id in their binary forms.
UPDATE events.outbox
SET published_at = now()
WHERE id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[]) AND COALESCE(published_at, 'infinity') = 'infinity'
  AND timestamptz_send(occurred_at) || uuid_send(aggregate_id)
      = substr(sqlc.arg(marks)::bytea, width_bucket(id, sqlc.arg(ids)::bigint[]) * 24 - 23, 24)
  AND pg_postmaster_start_time() = sqlc.arg(server)::timestamptz
  AND NOT EXISTS (SELECT FROM events.outbox_subscriber s -- see Superseded
                  WHERE s.group_name = '' AND s.name <> sqlc.arg(subscriber)::text AND s.missing_since IS NULL AND s.types IS NOT NULL)
  AND (SELECT set_config('lock_timeout', '1s', true)
           || CASE WHEN NOT sqlc.arg(durable)::boolean THEN set_config('synchronous_commit', 'off', true) ELSE 'as it is' END) IS NOT NULL;

-- name: MarkRecognisedRange :execrows
-- MarkRecognised for a batch that has most ids of a range, which one scan of the index reads. marks
-- has 24 bytes for each id of the range, and matches no event where the batch has none.
UPDATE events.outbox
SET published_at = now()
WHERE id BETWEEN sqlc.arg(first_id)::bigint AND sqlc.arg(last_id)::bigint AND COALESCE(published_at, 'infinity') = 'infinity'
  AND CASE WHEN id BETWEEN sqlc.arg(first_id)::bigint AND sqlc.arg(last_id)::bigint -- whatever is evaluated first
           THEN timestamptz_send(occurred_at) || uuid_send(aggregate_id) = substr(sqlc.arg(marks)::bytea, (id - sqlc.arg(first_id)::bigint)::int * 24 + 1, 24) END
  AND pg_postmaster_start_time() = sqlc.arg(server)::timestamptz
  AND NOT EXISTS (SELECT FROM events.outbox_subscriber s
                  WHERE s.group_name = '' AND s.name <> sqlc.arg(subscriber)::text AND s.missing_since IS NULL AND s.types IS NOT NULL)
  AND (SELECT set_config('lock_timeout', '1s', true)
           || CASE WHEN NOT sqlc.arg(durable)::boolean THEN set_config('synchronous_commit', 'off', true) ELSE 'as it is' END) IS NOT NULL;

-- name: Superseded :one
-- Whether another program has taken over the unnamed group. A lone subscriber must not set
-- published_at then.
SELECT EXISTS (SELECT FROM events.outbox_subscriber s
               WHERE s.group_name = '' AND s.name <> sqlc.arg(subscriber)::text AND s.missing_since IS NULL AND s.types IS NOT NULL);

-- name: ServerStarted :one
SELECT pg_postmaster_start_time()::timestamptz;

-- name: DoubtfulEvents :many
-- Those of some events that are gone, have another time or aggregate, or were read from another
-- server. A server is its start in microseconds since 1970, and aggregate_ids has 16 bytes for each.
SELECT r.position, (o.id IS NOT NULL)::boolean AS there, COALESCE(o.alike, false)::boolean AS alike,
       COALESCE(o.event_type, '')::text AS event_type, COALESCE(o.aggregate_type, '')::text AS aggregate_type,
       (CASE WHEN o.alike AND r.with_payload THEN sha256(convert_to(o.payload::text, pg_client_encoding())) END)::bytea AS digest
FROM (SELECT generate_subscripts((SELECT sqlc.arg(ids)::bigint[]), 1)::int AS position, unnest((SELECT sqlc.arg(ids)::bigint[])) AS id,
             unnest((SELECT sqlc.arg(occurred_ats)::timestamptz[])) AS occurred_at, unnest((SELECT sqlc.arg(servers)::bigint[])) AS server,
             unnest((SELECT sqlc.arg(with_payloads)::boolean[])) AS with_payload) r
LEFT JOIN LATERAL (
    SELECT e.id, e.event_type, e.aggregate_type, e.payload,
           e.occurred_at IS NOT DISTINCT FROM r.occurred_at
           AND uuid_send(e.aggregate_id) = substr(sqlc.arg(aggregate_ids)::bytea, r.position * 16 - 15, 16) AS alike
    FROM events.outbox e WHERE e.id = r.id
    OFFSET 0 -- one lookup for each
) o ON true
WHERE o.alike IS NOT TRUE OR r.server <> (SELECT (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint);

-- name: LockedEvents :many
-- Those of some outcomes' events that somebody else keeps from being written, by a lock on the
-- event, its owed row or its bits.
-- Only a lone subscriber changes the event's row.
SELECT DISTINCT o.id::bigint
FROM (SELECT unnest((SELECT sqlc.arg(ids)::bigint[])) AS id, unnest((SELECT sqlc.arg(subscribers)::text[])) AS name) o
WHERE (SELECT true FROM events.outbox e WHERE e.id = o.id) IS DISTINCT FROM CASE WHEN sqlc.arg(lone)::boolean
          THEN (SELECT true FROM events.outbox e WHERE e.id = o.id FOR NO KEY UPDATE SKIP LOCKED)
          ELSE (SELECT true FROM events.outbox e WHERE e.id = o.id FOR KEY SHARE SKIP LOCKED) END
   OR (SELECT true FROM events.outbox_owed w WHERE w.outbox_id = o.id AND w.subscriber || '' = o.name) IS DISTINCT FROM
      (SELECT true FROM events.outbox_owed w WHERE w.outbox_id = o.id AND w.subscriber || '' = o.name FOR UPDATE SKIP LOCKED)
   OR NOT sqlc.arg(lone)::boolean AND (SELECT true FROM events.outbox_mark m WHERE m.subscriber = o.name AND m.block = o.id >> 10) IS DISTINCT FROM
      (SELECT true FROM events.outbox_mark m WHERE m.subscriber = o.name AND m.block = o.id >> 10 FOR NO KEY UPDATE SKIP LOCKED);

-- name: MarkRetryBatch :many
-- Delays are in microseconds.
UPDATE events.outbox o
SET retry_count = r.new_count,
    last_error = r.last_error,
    next_retry_at = now() + r.delay_us * interval '1 microsecond'
FROM (
    SELECT unnest((SELECT sqlc.arg(ids)::bigint[])) AS id,
           unnest((SELECT sqlc.arg(retry_counts)::int[])) AS retry_count,
           unnest((SELECT sqlc.arg(new_counts)::int[])) AS new_count,
           unnest((SELECT sqlc.arg(last_errors)::text[])) AS last_error,
           unnest((SELECT sqlc.arg(delays_us)::bigint[])) AS delay_us
) r
WHERE o.id = r.id AND o.retry_count = r.retry_count AND COALESCE(o.published_at, 'infinity') = 'infinity'
RETURNING o.id, o.next_retry_at;

-- name: MarkDeadBatch :exec
-- GREATEST: the specification finds a dead letter by retry_count >= 10. A count at the end of its type stays there.
UPDATE events.outbox o
SET retry_count = GREATEST(LEAST(o.retry_count, 2147483646) + 1, 10),
    last_error = r.last_error,
    next_retry_at = 'infinity'
FROM (
    SELECT unnest((SELECT sqlc.arg(ids)::bigint[])) AS id,
           unnest((SELECT sqlc.arg(retry_counts)::int[])) AS retry_count,
           unnest((SELECT sqlc.arg(last_errors)::text[])) AS last_error
) r
WHERE o.id = r.id AND o.retry_count = r.retry_count AND COALESCE(o.published_at, 'infinity') = 'infinity';
