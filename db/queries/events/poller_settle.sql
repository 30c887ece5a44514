-- Writes batches of delivery outcomes to the events' own rows. poller/internal/settle does so for a
-- lone subscriber: the only subscriber of the unnamed group (the worker program without a group
-- name). The outcomes of other subscribers go through poller_marks.sql, but share the checks
-- DoubtfulEvents and LockedEvents.
--
-- Each update applies only while published_at is NULL. A failure is recorded only if retry_count is
-- also unchanged since the fetch. So a batch can safely be repeated if the result of its commit is
-- unknown.
--
-- The queries run on the connection pool, whose planner settings the worker does not control. Two
-- idioms keep them on outbox_pkey (db/queries/README.md lists all such hints):
--   - COALESCE(published_at, 'infinity') = 'infinity' means "unpublished", but matches no partial
--     index. With stale statistics, the planner would scan the whole of such an index.
--   - A (SELECT) around an array hides its length. For a thousand ids, the planner would otherwise
--     prefer a sequential scan of a medium-sized table.

-- name: MarkPublishedBatch :exec
-- Sets published_at on the given events.
--
-- The last condition is always true. It changes settings for this transaction only, in the same
-- round trip and through any pooler. The lock timeout is short because one locked event delays the
-- whole batch. Unless `durable` is set, the commit does not wait for fsync.
UPDATE events.outbox
SET published_at = now()
WHERE id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
    AND COALESCE(published_at, 'infinity') = 'infinity'
    AND (
        SELECT set_config('lock_timeout', '1s', true)
            || CASE
                WHEN NOT sqlc.arg(durable)::boolean
                THEN set_config('synchronous_commit', 'off', true)
                ELSE 'as it is'
            END
    ) IS NOT NULL;

-- name: MarkRecognised :execrows
-- Like MarkPublishedBatch, but updates only rows that are still the events that were fetched. A
-- failover can reuse their ids: see poller/internal/settle/identity.go. It includes the check of
-- Fence.
--
--   ids     In ascending order, because width_bucket finds an id's position by binary search.
--   marks   24 bytes for each id: the event's occurred_at and aggregate_id in binary form.
--   server  The start time of the server from which the events were fetched.
UPDATE events.outbox
SET published_at = now()
WHERE id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
    AND COALESCE(published_at, 'infinity') = 'infinity'
    AND timestamptz_send(occurred_at) || uuid_send(aggregate_id)
        = substr(sqlc.arg(marks)::bytea, width_bucket(id, sqlc.arg(ids)::bigint[]) * 24 - 23, 24)
    AND pg_postmaster_start_time() = sqlc.arg(server)::timestamptz
    AND (SELECT events.outbox_fence(sqlc.arg(subscriber)::text, sqlc.arg(registration)::bigint))
    AND (
        SELECT set_config('lock_timeout', '1s', true)
            || CASE
                WHEN NOT sqlc.arg(durable)::boolean
                THEN set_config('synchronous_commit', 'off', true)
                ELSE 'as it is'
            END
    ) IS NOT NULL;

-- name: MarkRecognisedRange :execrows
-- Like MarkRecognised, for a batch that covers most of a range of ids, so that one index scan reads
-- the batch. `marks` has 24 bytes for every id of the range. Ids outside the batch have filler
-- bytes that match no event. The CASE repeats the range test to guard the offset into `marks`,
-- because PostgreSQL may evaluate conditions in any order.
UPDATE events.outbox
SET published_at = now()
WHERE id BETWEEN sqlc.arg(first_id)::bigint AND sqlc.arg(last_id)::bigint
    AND COALESCE(published_at, 'infinity') = 'infinity'
    AND CASE
        WHEN id BETWEEN sqlc.arg(first_id)::bigint AND sqlc.arg(last_id)::bigint
        THEN timestamptz_send(occurred_at) || uuid_send(aggregate_id)
            = substr(sqlc.arg(marks)::bytea, (id - sqlc.arg(first_id)::bigint)::int * 24 + 1, 24)
    END
    AND pg_postmaster_start_time() = sqlc.arg(server)::timestamptz
    AND (SELECT events.outbox_fence(sqlc.arg(subscriber)::text, sqlc.arg(registration)::bigint))
    AND (
        SELECT set_config('lock_timeout', '1s', true)
            || CASE
                WHEN NOT sqlc.arg(durable)::boolean
                THEN set_config('synchronous_commit', 'off', true)
                ELSE 'as it is'
            END
    ) IS NOT NULL;

-- name: Fence :exec
-- Fails if the group's subscriptions have changed since the events were fetched. `subscriber` is
-- any of the worker's subscribers, and `registration` its fencing token: see
-- db/schema/09_deploys.sql.
SELECT events.outbox_fence(sqlc.arg(subscriber)::text, sqlc.arg(registration)::bigint);

-- name: ServerStarted :one
-- Returns the server's start time, which changes with a restart or a failover.
SELECT pg_postmaster_start_time()::timestamptz;

-- name: DoubtfulEvents :many
-- Compares fetched events with the table, and returns those whose id may have been reused. Such an
-- event no longer exists, has a different time or aggregate id, or was fetched from another server.
--
--   servers        For each event, the start time of its server, in Unix microseconds.
--   aggregate_ids  16 bytes for each event.
--   position       The event's index in the arrays, from 1.
--   there          Whether a row with the id exists.
--   alike          Whether that row has the same occurred_at and aggregate_id.
--   digest         The payload's SHA-256, if the row is alike and with_payloads asks for it.
--
-- OFFSET 0 forces one index lookup for each event.
SELECT
    fetched.position,
    (o.id IS NOT NULL)::boolean AS there,
    COALESCE(o.alike, false)::boolean AS alike,
    COALESCE(o.event_type, '')::text AS event_type,
    COALESCE(o.aggregate_type, '')::text AS aggregate_type,
    (CASE
        WHEN o.alike
            AND fetched.with_payload
        THEN sha256(convert_to(o.payload::text, pg_client_encoding()))
    END)::bytea AS digest
FROM (
    SELECT
        generate_subscripts((SELECT sqlc.arg(ids)::bigint[]), 1)::int AS position,
        unnest((SELECT sqlc.arg(ids)::bigint[])) AS id,
        unnest((SELECT sqlc.arg(occurred_ats)::timestamptz[])) AS occurred_at,
        unnest((SELECT sqlc.arg(servers)::bigint[])) AS server,
        unnest((SELECT sqlc.arg(with_payloads)::boolean[])) AS with_payload
) fetched
LEFT JOIN LATERAL (
    SELECT
        e.id, e.event_type, e.aggregate_type, e.payload,
        e.occurred_at IS NOT DISTINCT FROM fetched.occurred_at
            AND uuid_send(e.aggregate_id)
                = substr(sqlc.arg(aggregate_ids)::bytea, fetched.position * 16 - 15, 16) AS alike
    FROM events.outbox e
    WHERE e.id = fetched.id
    OFFSET 0
) o ON true
WHERE o.alike IS NOT TRUE
    OR fetched.server <> (
        SELECT (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint
    );

-- name: LockedEvents :many
-- Returns the given events whose outcome cannot be written now. Another transaction has locked the
-- event, or the subscriber's row for it in events.outbox_owed.
--
-- A row is locked if a plain SELECT finds it and SKIP LOCKED does not. Only a lone subscriber
-- updates the event's row, so for other subscribers the query tries just FOR KEY SHARE on that row.
SELECT DISTINCT o.id::bigint
FROM (
    SELECT
        unnest((SELECT sqlc.arg(ids)::bigint[])) AS id,
        unnest((SELECT sqlc.arg(subscribers)::text[])) AS name
) o
WHERE
    (SELECT true FROM events.outbox e WHERE e.id = o.id) IS DISTINCT FROM CASE
        WHEN sqlc.arg(lone)::boolean THEN (
            SELECT true
            FROM events.outbox e
            WHERE e.id = o.id
            FOR NO KEY UPDATE SKIP LOCKED
        )
        ELSE (
            SELECT true
            FROM events.outbox e
            WHERE e.id = o.id
            FOR KEY SHARE SKIP LOCKED
        )
    END
    OR (
        SELECT true
        FROM events.outbox_owed w
        WHERE w.outbox_id = o.id
            AND w.subscriber || '' = o.name
    ) IS DISTINCT FROM (
        SELECT true
        FROM events.outbox_owed w
        WHERE w.outbox_id = o.id
            AND w.subscriber || '' = o.name
        FOR UPDATE SKIP LOCKED
    );

-- name: LockedMarks :many
-- Returns the given rows of events.outbox_mark that another transaction has locked.
-- Index: outbox_mark_pkey.
SELECT o.subscriber::text AS subscriber, o.block::bigint AS block
FROM (
    SELECT
        unnest((SELECT sqlc.arg(subscribers)::text[])) AS subscriber,
        unnest((SELECT sqlc.arg(blocks)::bigint[])) AS block
) o
WHERE (
    SELECT true
    FROM events.outbox_mark m
    WHERE m.subscriber = o.subscriber
        AND m.block = o.block
) IS DISTINCT FROM (
    SELECT true
    FROM events.outbox_mark m
    WHERE m.subscriber = o.subscriber
        AND m.block = o.block
    FOR NO KEY UPDATE SKIP LOCKED
);

-- name: MarkRetryBatch :many
-- Records failed attempts, schedules their retries, and returns the times of those retries.
-- retry_counts has the counts that were fetched, and new_counts the counts to store. Delays are in
-- microseconds.
UPDATE events.outbox o
SET retry_count = failure.new_count,
    last_error = failure.last_error,
    next_retry_at = now() + failure.delay_us * interval '1 microsecond'
FROM (
    SELECT
        unnest((SELECT sqlc.arg(ids)::bigint[])) AS id,
        unnest((SELECT sqlc.arg(retry_counts)::int[])) AS retry_count,
        unnest((SELECT sqlc.arg(new_counts)::int[])) AS new_count,
        unnest((SELECT sqlc.arg(last_errors)::text[])) AS last_error,
        unnest((SELECT sqlc.arg(delays_us)::bigint[])) AS delay_us
) failure
WHERE o.id = failure.id
    AND o.retry_count = failure.retry_count
    AND COALESCE(o.published_at, 'infinity') = 'infinity'
RETURNING o.id, o.next_retry_at;

-- name: MarkDeadBatch :many
-- Turns events into dead letters, which are not retried. retry_count becomes at least 10, because
-- the classic design (see schema_specification.sql) identifies a dead letter by retry_count >= 10.
-- LEAST prevents an integer overflow. Returns the ids of the events that it has changed.
UPDATE events.outbox o
SET retry_count = GREATEST(LEAST(o.retry_count, 2147483646) + 1, 10),
    last_error = failure.last_error,
    next_retry_at = 'infinity'
FROM (
    SELECT
        unnest((SELECT sqlc.arg(ids)::bigint[])) AS id,
        unnest((SELECT sqlc.arg(retry_counts)::int[])) AS retry_count,
        unnest((SELECT sqlc.arg(last_errors)::text[])) AS last_error
) failure
WHERE o.id = failure.id
    AND o.retry_count = failure.retry_count
    AND COALESCE(o.published_at, 'infinity') = 'infinity'
RETURNING o.id;
