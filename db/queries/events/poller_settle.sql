-- The checks with which poller/internal/settle finds out why it could not write a batch of
-- outcomes. They run on the connection pool, whose planner settings the worker does not control. A
-- (SELECT) around an array hides its length, which keeps the planner from a sequential scan.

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
-- A row is locked if a plain SELECT finds it and SKIP LOCKED does not. Only the outcomes that
-- `updates` flags can change the event's row, so for the others the query tries just FOR KEY SHARE.
SELECT DISTINCT o.id::bigint
FROM (
    SELECT
        unnest((SELECT sqlc.arg(ids)::bigint[])) AS id,
        unnest((SELECT sqlc.arg(subscribers)::text[])) AS name,
        unnest((SELECT sqlc.arg(updates)::boolean[])) AS updates
) o
WHERE
    (SELECT true FROM events.outbox e WHERE e.id = o.id) IS DISTINCT FROM CASE
        WHEN o.updates THEN (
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
