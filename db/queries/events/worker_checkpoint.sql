-- Maintains the checkpoints that save a starting worker from scanning the whole table. The main
-- callers are internal/group/checkpoint and poller/internal/fetch. db/schema/08_checkpoints.sql
-- defines the SQL functions.
--
--   checkpoint  The ids at which a subscriber may still have unprocessed events. The multirange
--               '{(,)}' contains all ids, and means that there is no checkpoint.
--   anchor      The newest event that a checkpoint accounts for. A restore can reuse ids, so the
--               checkpoint is valid only while that event exists.
--   unmarked    Not yet recorded as processed by the subscriber.
--   sweep       A slow background scan for events that the normal fetch has missed.
--   group       The subscribers of one worker program. In the unnamed group, group_name is ''.
--
-- 9223372036854775807 is the largest bigint. As the inclusive upper bound of a range it would
-- overflow, so NULLIF leaves such a range unbounded. -9223372036854775807 stands for "before all
-- ids".

-- name: Publishers :one
-- Returns the sequence's last value, and then the open transactions that have allocated an id
-- (holders). ReadSequence in poller_watermark.sql explains the method. `anchor` is the highest
-- anchor of all valid checkpoints, and `server` is the server's start time.
SELECT
    COALESCE(
        CASE
            WHEN has_sequence_privilege(to_regclass(sqlc.arg(sequence)::text)::oid, 'SELECT, USAGE')
            THEN pg_sequence_last_value(to_regclass(sqlc.arg(sequence)::text))
        END,
        0
    )::bigint AS last_value,
    ARRAY(
        SELECT l.virtualtransaction
        FROM pg_catalog.pg_locks l
        WHERE l.locktype = 'relation'
            AND l.mode = 'RowExclusiveLock'
            AND l.relation = to_regclass(sqlc.arg(sequence)::text)
            AND l.database = (
                SELECT d.oid
                FROM pg_catalog.pg_database d
                WHERE d.datname = current_database()
            )
            AND l.pid IS DISTINCT FROM pg_backend_pid()
    )::text[] AS holders,
    (
        SELECT COALESCE(max(s.anchor_id), 0)
        FROM events.outbox_subscriber s
        WHERE events.outbox_checkpoint(s.name) <> '{(,)}'
    )::bigint AS anchor,
    pg_postmaster_start_time()::timestamptz AS server;

-- name: Anchors :many
-- Returns the anchor of each given subscriber that has a valid checkpoint. open_below reports
-- whether the checkpoint still contains ids at or below the anchor.
SELECT
    s.name,
    s.anchor_id::bigint AS anchor_id,
    (c.ids && int8range(NULL, s.anchor_id, '(]'))::boolean AS open_below
FROM events.outbox_subscriber s, events.outbox_checkpoint(s.name) AS c (ids)
WHERE s.name = ANY (sqlc.arg(names)::text[])
    AND c.ids <> '{(,)}';

-- name: AdvanceCheckpoint :one
-- Scans about `most` rows between from_id and to_id, and removes the finished ids from a
-- subscriber's checkpoint. `server` is the start time of the server from which to_id was read.
-- After a restart or a failover that time differs, and the query returns no row.
--
--   ended     Whether the scan got to to_id. Otherwise it stopped at the id `reached`.
--   advanced  Whether the checkpoint became smaller.
--
-- Losing this update in a crash is harmless, so the commit does not wait for fsync. The exception
-- is a new subscriber (only_unpublished), whose checkpoint is part of its registration.
SELECT
    (a.reached IS NULL)::boolean AS ended,
    COALESCE(a.reached, 0)::bigint AS reached,
    a.advanced::boolean AS advanced
FROM events.outbox_advance(
    sqlc.arg(subscriber)::text,
    sqlc.arg(from_id)::bigint,
    sqlc.arg(to_id)::bigint,
    sqlc.arg(only_unpublished)::boolean,
    sqlc.arg(most)::int
) AS a (reached, advanced)
WHERE pg_postmaster_start_time() = sqlc.arg(server)::timestamptz
    AND (
        SELECT
            CASE
                WHEN NOT sqlc.arg(only_unpublished)::boolean
                THEN set_config('synchronous_commit', 'off', true)
                ELSE 'as it is'
            END
    ) IS NOT NULL;

-- name: CheckCheckpoint :one
-- Checks whether ids outside a subscriber's checkpoint have been reused. `wrong` is true if the
-- sequence is below the anchor, or if a pending event lies outside the checkpoint. The query
-- scans two slices outside the checkpoint, of about `most` rows each, and returns their unmarked
-- events as `missed`:
--   - All events after the id was_swept, up to `swept`. was_swept is after_id or, if that is NULL,
--     the stored position.
--   - The unpublished events after the id after_unpublished, up to swept_unpublished.
--
-- A scan that has reached the end returns the position before all ids. With ignore_pending, `wrong`
-- depends on the sequence alone. The sweep sets it, because its plan can be too old for the lookup.
SELECT
    (
        COALESCE(
            CASE
                WHEN has_sequence_privilege(
                    to_regclass(sqlc.arg(sequence)::text)::oid, 'SELECT, USAGE'
                )
                THEN pg_sequence_last_value(to_regclass(sqlc.arg(sequence)::text))
            END,
            0
        ) < COALESCE(s.anchor_id, 0)
        OR (SELECT NOT sqlc.arg(ignore_pending)::boolean) AND EXISTS (
            SELECT FROM unnest(unpublished.unmarked || slice.unmarked) AS u (id)
            WHERE s.group_name <> ''
                OR (SELECT e.next_retry_at IS NULL FROM events.outbox e WHERE e.id = u.id)
        )
    )::boolean AS wrong,
    (unpublished.unmarked || slice.unmarked)::bigint[] AS missed,
    COALESCE(sqlc.narg(after_id)::bigint, s.swept, -9223372036854775807)::bigint AS was_swept,
    COALESCE(slice.reached, -9223372036854775807)::bigint AS swept,
    COALESCE(unpublished.reached, -9223372036854775807)::bigint AS swept_unpublished
FROM
    events.outbox_subscriber s,
    events.outbox_checkpoint(s.name) AS c (ids),
    events.outbox_scan(
        s.name,
        int8multirange(int8range(sqlc.narg(after_unpublished)::bigint, NULL, '()')) - c.ids,
        true,
        sqlc.arg(most)::int
    ) AS unpublished (unmarked, reached),
    events.outbox_scan(
        s.name,
        int8multirange(int8range(COALESCE(sqlc.narg(after_id)::bigint, s.swept), NULL, '()'))
            - c.ids,
        false,
        sqlc.arg(most)::int
    ) AS slice (unmarked, reached)
WHERE s.name = sqlc.arg(subscriber)::text;

-- name: SaveSweep :exec
-- Stores the id at which each subscriber's sweep resumes after a restart. It skips locked
-- subscribers, and the commit does not wait for fsync.
UPDATE events.outbox_subscriber s
SET swept = p.swept
FROM (
    SELECT
        unnest(sqlc.arg(names)::text[]) AS name,
        unnest(sqlc.arg(swept)::bigint[]) AS swept
) p
WHERE s.name = p.name
    AND s.name IN (
        SELECT l.name
        FROM events.outbox_subscriber l
        WHERE l.name = ANY (sqlc.arg(names)::text[])
        FOR NO KEY UPDATE SKIP LOCKED
    )
    AND (SELECT set_config('synchronous_commit', 'off', true)) IS NOT NULL;

-- name: ForgetCheckpoints :exec
-- Resets the checkpoints of all groups, because reused ids affect every subscriber.
UPDATE events.outbox_subscriber s
SET unread = '{(,)}',
    anchor_id = NULL,
    anchor_at = NULL
WHERE s.name IN (
    SELECT l.name
    FROM events.outbox_subscriber l
    WHERE l.anchor_id IS NOT NULL
    ORDER BY l.name
    FOR NO KEY UPDATE
);

-- name: ReopenCheckpoints :exec
-- Adds the ids of missed events, which a sweep has found, to the checkpoints of all groups. Other
-- groups may have missed the same events, and cannot find them in the index of unpublished events
-- once this group has set published_at.
WITH rescued AS MATERIALIZED (
    SELECT range_agg(int8range(u.id, NULLIF(u.id, 9223372036854775807), '[]')) AS ids
    FROM unnest(sqlc.arg(ids)::bigint[]) AS u (id)
)
UPDATE events.outbox_subscriber s
SET unread = s.unread + (SELECT r.ids FROM rescued r)
WHERE s.name IN (
    SELECT l.name
    FROM events.outbox_subscriber l
    WHERE NOT l.unread @> (SELECT r.ids FROM rescued r)
    FOR NO KEY UPDATE SKIP LOCKED
);

-- name: CheckpointRanges :many
-- Returns the id ranges of all valid checkpoints, in ascending order for each subscriber.
SELECT
    s.name,
    r.first_id::bigint AS first_id,
    r.last_id::bigint AS last_id
FROM
    events.outbox_subscriber s,
    events.outbox_checkpoint(s.name) AS c (ids),
    events.outbox_ranges(c.ids) r
WHERE c.ids <> '{(,)}';

-- name: Sweep :many
-- Scans about `most` rows of a subscriber's checkpoint, above after_id and up to up_to. The first
-- row has only the id that the scan has reached, or the position before all ids if it got to up_to.
--
-- The other rows are unmarked events that the subscriber could handle now. The caller treats those
-- that it does not already know as missed. poller_fetch.sql explains `named`, `others`, hold_back
-- and the planner hints.
-- Indexes: outbox_pkey, and those of events.outbox_scan and events.outbox_blockers.
WITH slice AS MATERIALIZED (
    SELECT s.unmarked, s.reached
    FROM events.outbox_scan(
        sqlc.arg(subscriber)::text,
        events.outbox_checkpoint(sqlc.arg(subscriber)::text) * int8multirange(
            int8range(
                LEAST(sqlc.arg(after_id)::bigint, sqlc.arg(up_to)::bigint, 9223372036854775806),
                NULLIF(sqlc.arg(up_to)::bigint, 9223372036854775807),
                '(]'
            )
        ),
        false,
        sqlc.arg(most)::int
    ) AS s (unmarked, reached)
)
SELECT
    COALESCE(s.reached, -9223372036854775807)::bigint AS id,
    ''::text AS aggregate_type,
    '00000000-0000-0000-0000-000000000000'::uuid AS aggregate_id,
    ''::text AS event_type,
    false AS retry
FROM slice s
UNION ALL
SELECT e.id, e.aggregate_type, e.aggregate_id, e.event_type, e.retry
FROM (SELECT unnest(s.unmarked) AS id FROM slice s) u
CROSS JOIN LATERAL (
    SELECT
        o.id, o.aggregate_type, o.aggregate_id, o.event_type, o.next_retry_at,
        o.next_retry_at IS NOT NULL AND NOT sqlc.arg(named)::boolean AS retry
    FROM events.outbox o
    WHERE o.id = ANY (ARRAY[u.id])
    ORDER BY o.id
    OFFSET 0
) e
WHERE (sqlc.arg(others)::bigint >> (uuid_hash(e.aggregate_id) & 63)) & 1 = 0
    AND (NOT e.retry OR e.next_retry_at <= now())
    AND NOT (
        sqlc.arg(hold_back)::boolean
        AND EXISTS (
            SELECT FROM events.outbox_blockers(
                sqlc.arg(subscriber)::text,
                sqlc.arg(named)::boolean,
                e.aggregate_type, e.aggregate_id,
                -- An event in retry does not block itself.
                e.id - e.retry::int
            )
        )
    );
