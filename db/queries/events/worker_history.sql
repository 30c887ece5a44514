-- Records history for operators, and deletes it when it expires: failed attempts, statistics by
-- minute, and the event types seen. internal/group/history runs these queries, and
-- admin_history.sql reads the results. db/schema/13_operators.sql defines the tables.
--
-- Error texts can quote an event's data. So the queries lock the event, to avoid storing such a
-- text while `outbox erase` is deleting the event.

-- name: RecordAttempts :exec
-- Inserts failed attempts, given as parallel arrays. A (SELECT) hides each array's length from the
-- planner, which might otherwise choose a sequential scan.
--
-- The query skips duplicates, and attempts whose event no longer exists. `free` is true for an
-- attempt that did not count towards the retry limit, because the receiver (the system that the
-- subscriber delivers to) was at fault.
--
-- FOR KEY SHARE waits for a concurrent erasure. Without it, the foreign key would reject the whole
-- batch.
-- Index: outbox_pkey.
INSERT INTO events.outbox_attempt (outbox_id, subscriber, ended_at, took_us, error, stack, free)
SELECT
    attempt.id, attempt.subscriber, attempt.ended_at, attempt.took_us, attempt.error,
    NULLIF(left(attempt.stack, sqlc.arg(max_stack)::int), ''),
    attempt.free IS TRUE
FROM (
    SELECT
        unnest((SELECT sqlc.arg(ids)::bigint[])) AS id,
        unnest((SELECT sqlc.arg(subscribers)::text[])) AS subscriber,
        unnest((SELECT sqlc.arg(ended_ats)::timestamptz[])) AS ended_at,
        unnest((SELECT sqlc.arg(took_us)::bigint[])) AS took_us,
        unnest((SELECT sqlc.arg(errors)::text[])) AS error,
        unnest((SELECT sqlc.arg(occurred_ats)::timestamptz[])) AS occurred_at,
        unnest((SELECT sqlc.arg(stacks)::text[])) AS stack,
        unnest((SELECT sqlc.arg(free)::boolean[])) AS free
) attempt
WHERE EXISTS (
    SELECT FROM events.outbox o
    WHERE o.id = attempt.id
        AND o.occurred_at = attempt.occurred_at
    FOR KEY SHARE
)
ON CONFLICT DO NOTHING;

-- name: RecordMinute :exec
-- Stores a worker's running totals for one minute. Repeating the write is harmless.
--
-- `counts -> 'away'` has an entry for each unavailable receiver, with an error and the event that
-- caused it. If that event is deleted, or locked by an erasure, only the entry's start time is
-- stored.
-- Index: outbox_pkey.
INSERT INTO events.outbox_minute (minute, worker, counts)
VALUES (
    sqlc.arg(minute),
    sqlc.arg(worker),
    sqlc.arg(counts)::jsonb
        || jsonb_strip_nulls(
            jsonb_build_object(
                'away',
                (
                    SELECT jsonb_object_agg(
                        outage.key,
                        CASE
                            WHEN EXISTS (
                                SELECT FROM events.outbox o
                                WHERE o.id = (outage.value ->> 'event')::bigint
                                FOR KEY SHARE SKIP LOCKED
                            )
                            THEN outage.value
                            ELSE jsonb_build_object('since', outage.value -> 'since')
                        END
                    )
                    FROM jsonb_each(sqlc.arg(counts)::jsonb -> 'away') outage
                )
            )
        )
)
ON CONFLICT (minute, worker) DO UPDATE
SET counts = EXCLUDED.counts;

-- name: RecordRetrySchedules :exec
-- Stores the retry schedules that have changed. `schedules` is a JSON object by subscriber. A locked
-- row is left to the next call, so that this cannot deadlock with a change of the roster.
UPDATE events.outbox_subscriber s
SET retry_schedule = sqlc.arg(schedules)::jsonb -> s.name
WHERE s.name IN (
    SELECT c.name
    FROM events.outbox_subscriber c
    WHERE sqlc.arg(schedules)::jsonb -> c.name <> COALESCE(c.retry_schedule, 'null')
    FOR NO KEY UPDATE SKIP LOCKED
);

-- name: RecordTypes :exec
-- Merges the event types that a worker has seen into events.outbox_type. Each type keeps up to 10
-- aggregate types, publishers and versions.
--
-- `types` is a JSON array of objects with the table's columns. Each object also names the worker's
-- "group". That group's subscribers are replaced, and those of other groups are kept.
INSERT INTO events.outbox_type AS t (
    event_type, aggregate_types, publishers, versions, subscribers
)
SELECT r.event_type, r.aggregate_types, r.publishers, r.versions, r.subscribers
FROM jsonb_to_recordset(sqlc.arg(types)::jsonb) AS r (
    event_type text, aggregate_types text[], publishers text[], versions int[], subscribers text[]
)
ORDER BY r.event_type
ON CONFLICT (event_type) DO UPDATE
SET aggregate_types = ARRAY(
        SELECT DISTINCT unnest(t.aggregate_types || EXCLUDED.aggregate_types) AS x
        ORDER BY x
        LIMIT 10
    ),
    publishers = ARRAY(
        SELECT DISTINCT unnest(t.publishers || EXCLUDED.publishers) AS x
        ORDER BY x
        LIMIT 10
    ),
    versions = ARRAY(
        SELECT DISTINCT unnest(t.versions || EXCLUDED.versions) AS x
        ORDER BY x DESC
        LIMIT 10
    ),
    subscribers = EXCLUDED.subscribers
        || ARRAY(
            SELECT s.name
            FROM events.outbox_subscriber s
            WHERE s.name = ANY (t.subscribers)
                AND s.group_name <> COALESCE(sqlc.arg(types)::jsonb #>> '{0,group}', '')
            ORDER BY s.name
        ),
    seen_at = now();

-- name: ForgetMinutes :exec
-- Deletes statistics after a day, and event types that have not been seen for 30 days, the default
-- retention of events.
WITH minutes AS (
    DELETE FROM events.outbox_minute m
    WHERE m.minute < now() - interval '1 day'
)
DELETE FROM events.outbox_type t
WHERE t.seen_at < now() - interval '30 days';

-- name: ForgetReceived :execrows
-- Deletes about `most` of the oldest records by which the inbox detects duplicates. It keeps them
-- for 30 days, after which no sender is expected to repeat an event.
-- Index: outbox_received_at_idx.
DELETE FROM events.outbox_received r
WHERE r.received_at < now() - interval '30 days'
    AND r.received_at <= (
        SELECT max(o.received_at)
        FROM (
            SELECT a.received_at
            FROM events.outbox_received a
            WHERE a.received_at < now() - interval '30 days'
            ORDER BY a.received_at
            LIMIT sqlc.arg(most)::int
        ) o
    );
