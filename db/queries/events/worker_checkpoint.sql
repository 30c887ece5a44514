-- Maintains the checkpoints that save a starting worker from scanning the whole table. The main
-- callers are internal/group/checkpoint and poller/internal/fetch. db/schema/08_checkpoints.sql
-- defines the SQL functions.
--
--   anchor  The newest event that a checkpoint accounts for. A restore can reuse ids, so the
--           checkpoint is valid only while that event exists.
--   sweep   A slow background scan for events that the normal fetch has missed.
--
-- 9223372036854775807 is the largest bigint. As the inclusive upper bound of a range it would
-- overflow, so NULLIF leaves such a range unbounded. -9223372036854775807 stands for "before all
-- ids". The subqueries named `anchored` look each anchor up once, however many subscribers share
-- it.
--
-- db/queries/README.md explains the terms and the planner hints.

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
        SELECT COALESCE(max(anchored.anchor_id), 0)
        FROM (
            SELECT s.anchor_id
            FROM events.outbox_subscriber s
            WHERE s.unread <> '{(,)}'
            GROUP BY s.anchor_id, s.anchor_at
            HAVING events.outbox_checkpoint(min(s.name)) <> '{(,)}'
        ) anchored
    )::bigint AS anchor,
    pg_postmaster_start_time()::timestamptz AS server;

-- name: Anchors :many
-- Returns the anchor of each given subscriber that has a valid checkpoint.
SELECT s.name, s.anchor_id::bigint AS anchor_id
FROM events.outbox_subscriber s, events.outbox_checkpoint(s.name) AS c (ids)
WHERE s.name = ANY (sqlc.arg(names)::text[])
    AND c.ids <> '{(,)}';

-- name: Checkpoints :many
-- Returns the stored checkpoints of the given subscribers. `bounds` has the first and the last id
-- of each range in `unread`. above_sequence is true if the sequence will issue the anchor's id
-- again.
--
-- It omits the checkpoints that are still as the caller knows them. The known_ arrays are parallel.
WITH anchored AS MATERIALIZED (
    SELECT unnest(array_agg(a.name)) AS name
    FROM events.outbox_subscriber a
    WHERE a.name = ANY (sqlc.arg(names)::text[]) AND a.unread <> '{(,)}'
    GROUP BY a.anchor_id, a.anchor_at
    HAVING events.outbox_checkpoint(min(a.name)) <> '{(,)}'
)
SELECT
    s.name, s.since, s.anchor_at,
    (s.name IN (SELECT v.name FROM anchored v))::boolean AS valid,
    s.unread::text AS unread,
    ARRAY(
        SELECT unnest(ARRAY[r.first_id, r.last_id]) FROM events.outbox_ranges(s.unread) r
    )::bigint[] AS bounds,
    COALESCE(s.anchor_id, -9223372036854775807)::bigint AS anchor_id,
    COALESCE(s.swept, -9223372036854775807)::bigint AS swept,
    (
        COALESCE(s.anchor_id, 0) > COALESCE((
            SELECT pg_sequence_last_value(to_regclass(sqlc.arg(sequence)::text))
            WHERE has_sequence_privilege(
                to_regclass(sqlc.arg(sequence)::text)::oid, 'SELECT, USAGE'
            )
        ), 0)
    )::boolean AS above_sequence
FROM events.outbox_subscriber s
WHERE s.name = ANY (sqlc.arg(names)::text[])
    AND (
        (
            s.name, s.name IN (SELECT v.name FROM anchored v), s.unread, s.since,
            COALESCE(s.anchor_id, -9223372036854775807), COALESCE(s.anchor_at, 'infinity')
        ) IN (
            SELECT k.name, k.valid, k.unread::int8multirange, k.since,
                k.anchor_id, COALESCE(k.anchor_at, 'infinity')
            FROM (
                SELECT
                    unnest(sqlc.arg(known_names)::text[]) AS name,
                    unnest(sqlc.arg(known_valid)::boolean[]) AS valid,
                    unnest(sqlc.arg(known_unread)::text[]) AS unread,
                    unnest(sqlc.arg(known_since)::timestamptz[]) AS since,
                    unnest(sqlc.arg(known_anchor_id)::bigint[]) AS anchor_id,
                    unnest(sqlc.arg(known_anchor_at)::timestamptz[]) AS anchor_at
            ) k
        )
    ) IS NOT TRUE;

-- name: ScanUnmarked :one
-- Does the work of events.outbox_scan for several subscribers of a group, and reads the events only
-- once. It scans about `most` rows of the multirange `ids`, which must end below the largest
-- bigint. For each of `names`, `sinces` has the start time, and `wanted` its part of `ids`.
--
--   reached    The id at which the scan has stopped, or the last of `ids`.
--   newest_id  With newest_at, the newest event up to `reached`.
--   unmarked   The 1,024 bits of a subscriber's unmarked events in a block, if it has any. They can
--              include events outside `ids`. `subscribers` and `blocks` are parallel arrays.
--   stalled    The places in `names` of the subscribers that `unmarked` leaves out, because their
--              wanted ids begin and end with an unmarked event in each block.
--
-- The limits and `(SELECT array)` also keep the estimated cost below the threshold for JIT.
-- rule:pending
-- Indexes: outbox_pkey, outbox_mark_pkey, outbox_dead_idx, and those of events.outbox_scan.
WITH RECURSIVE
readers AS MATERIALIZED (
    SELECT
        unnest((SELECT sqlc.arg(names)::text[])::text[]) AS name,
        unnest((SELECT sqlc.arg(sinces)::timestamptz[])::timestamptz[]) AS since,
        unnest((SELECT sqlc.arg(wanted)::text[])::text[])::int8multirange AS wanted
),
-- walk: one row for each block with events. `span` has the block's ids to read, if some subscriber
-- lacks a bit there. Finding a block costs as much as 32 rows, and reading it 128 more.
walk AS (
    SELECT
        sqlc.arg(ids)::text::int8multirange AS rest,
        sqlc.arg(most)::int::bigint AS budget,
        NULL::bigint AS last_id,
        NULL::int8range AS span
    WHERE NOT sqlc.arg(only_unpublished)::boolean
    UNION ALL
    SELECT
        w.rest - int8multirange(b.ids),
        w.budget - 32 - COALESCE(128 + NULLIF(page.scanned, 0), 0),
        upper(b.ids) - 1,
        CASE WHEN page.lacking THEN shared.span END
    FROM (SELECT l.rest, l.budget FROM walk l WHERE l.budget > 0 AND NOT isempty(l.rest) LIMIT 1) w
    CROSS JOIN LATERAL (
        SELECT e.id, int8range(NULL, LEAST(e.id | 1023, 9223372036854775806), '(]') AS ids
        FROM events.outbox e
        WHERE e.id >= COALESCE(lower(w.rest), -9223372036854775806)
        ORDER BY e.id
        LIMIT 1
    ) b
    CROSS JOIN LATERAL (
        SELECT
            range_merge(w.rest * int8multirange(b.ids * int8range(b.id, NULL))) AS span,
            bit_and(COALESCE((
                SELECT m.bits FROM events.outbox_mark m
                WHERE m.subscriber = r.name AND m.block = b.id >> 10
            ), 0::bit(1024))) AS bits
        FROM readers r
    ) shared
    CROSS JOIN LATERAL (
        SELECT
            count(*) AS scanned,
            bool_or(get_bit(shared.bits, (i.id & 1023)::int) = 0) AS lacking
        FROM (
            SELECT e.id
            FROM events.outbox e
            WHERE bit_count(shared.bits) < 1024
                AND e.id >= lower(shared.span) AND e.id < upper(shared.span)
            ORDER BY e.id
            LIMIT 1024
        ) i
    ) page
),
-- unpublished: without a subscriber, the function returns all such events except dead letters.
unpublished AS MATERIALIZED (
    SELECT s.unmarked, s.reached
    FROM events.outbox_scan(
        NULL, sqlc.arg(ids)::text::int8multirange, true, sqlc.arg(most)::int
    ) AS s (unmarked, reached)
    WHERE sqlc.arg(only_unpublished)::boolean
),
reach AS MATERIALIZED (
    SELECT LEAST(
        (SELECT w.last_id FROM walk w WHERE w.budget <= 0),
        (SELECT u.reached FROM unpublished u),
        upper(sqlc.arg(ids)::text::int8multirange) - 1
    ) AS id
),
-- present: the events of each block. Those in `bits` concern all subscribers. The early ones were
-- published before the start time of some.
present AS MATERIALIZED (
    SELECT w.last_id >> 10 AS block, page.bits, page.early_ids, page.early_times
    FROM walk w
    CROSS JOIN LATERAL (
        SELECT
            bit_or(set_bit(0::bit(1024), (i.id & 1023)::int, (NOT i.early)::int)) AS bits,
            array_agg(i.id) FILTER (WHERE i.early) AS early_ids,
            array_agg(i.published_at) FILTER (WHERE i.early) AS early_times
        FROM (
            SELECT
                e.id, e.published_at,
                (e.published_at < (SELECT max(r.since) FROM readers r)) IS TRUE AS early
            FROM events.outbox e
            WHERE e.id >= lower(w.span) AND e.id < upper(w.span)
            ORDER BY e.id
            LIMIT 1024
        ) i
        WHERE COALESCE(i.published_at, 'infinity') >= (SELECT min(r.since) FROM readers r)
    ) page
    WHERE w.span IS NOT NULL
    UNION ALL
    SELECT i.id >> 10, bit_or(set_bit(0::bit(1024), (i.id & 1023)::int, 1)), NULL, NULL
    FROM (
        SELECT unnest(u.unmarked || ARRAY(
            SELECT dead.id
            FROM events.outbox_ranges(sqlc.arg(ids)::text::int8multirange) g
            CROSS JOIN LATERAL (
                SELECT d.id
                FROM events.outbox d
                WHERE d.published_at IS NULL AND d.next_retry_at = 'infinity'
                    AND d.id BETWEEN g.first_id AND LEAST(g.last_id, u.reached)
                ORDER BY d.id
                OFFSET 0
            ) dead
        )) AS id
        FROM unpublished u
    ) i
    GROUP BY 1
),
lacking AS MATERIALIZED (
    SELECT
        r.name, p.block,
        r.wanted * int8multirange(int8range(NULL, (SELECT h.id FROM reach h), '(]')) AS scanned,
        ~COALESCE((
            SELECT m.bits FROM events.outbox_mark m
            WHERE m.subscriber = r.name AND m.block = p.block
        ), 0::bit(1024)) & (p.bits | COALESCE((
            SELECT bit_or(set_bit(0::bit(1024), (i.id & 1023)::int, 1))
            FROM (SELECT unnest(p.early_ids) AS id, unnest(p.early_times) AS published_at) i
            WHERE i.published_at >= r.since
        ), 0::bit(1024))) AS bits
    FROM present p, readers r
),
stalled AS MATERIALIZED (
    SELECT k.name
    FROM lacking k, range_merge(k.scanned * int8multirange(
        int8range(k.block << 10, NULLIF(k.block << 10 | 1023, 9223372036854775807), '[]')
    )) AS b (span)
    WHERE get_bit(k.bits, (lower(b.span) & 1023)::int) = 1
        AND get_bit(k.bits, ((upper(b.span) - 1) & 1023)::int) = 1
    GROUP BY k.name, k.scanned
    HAVING range_agg(b.span) @> k.scanned
),
newest AS MATERIALIZED (
    SELECT e.id, e.occurred_at
    FROM events.outbox e
    WHERE e.id <= (SELECT h.id FROM reach h)
    ORDER BY e.id DESC
    LIMIT 1
)
SELECT
    (SELECT h.id FROM reach h)::bigint AS reached,
    COALESCE((SELECT n.id FROM newest n), -9223372036854775807)::bigint AS newest_id,
    (SELECT n.occurred_at FROM newest n)::timestamptz AS newest_at,
    pg_postmaster_start_time()::timestamptz AS server,
    array_agg(k.name)::text[] AS subscribers,
    array_agg(k.block)::bigint[] AS blocks,
    array_agg(substr(bit_send(k.bits), 5))::bytea[] AS unmarked,
    ARRAY(
        SELECT array_position(sqlc.arg(names)::text[], t.name) - 1 FROM stalled t
    )::int[] AS stalled
FROM lacking k
WHERE bit_count(k.bits) > 0
    AND k.name NOT IN (SELECT t.name FROM stalled t);

-- name: SaveCheckpoints :many
-- Replaces checkpoints, and returns their subscribers. All arrays are parallel. It skips a
-- subscriber that is locked, or that no longer is as Checkpoints has read it (the was_ arrays). It
-- skips all if the server's start time differs from `server`, as after a restart or a failover.
--
-- Losing this update in a crash is harmless, so the commit waits for fsync only if `durable` is
-- set.
WITH anchored AS MATERIALIZED (
    SELECT unnest(array_agg(a.name)) AS name
    FROM events.outbox_subscriber a
    WHERE a.name = ANY (sqlc.arg(names)::text[]) AND a.unread <> '{(,)}'
    GROUP BY a.anchor_id, a.anchor_at
    HAVING events.outbox_checkpoint(min(a.name)) <> '{(,)}'
),
unchanged AS MATERIALIZED (
    SELECT p.name, p.unread, p.anchor_id, p.anchor_at
    FROM (
        SELECT
            unnest(sqlc.arg(names)::text[]) AS name,
            unnest(sqlc.arg(was_valid)::boolean[]) AS was_valid,
            unnest(sqlc.arg(was_unread)::text[]) AS was_unread,
            unnest(sqlc.arg(was_anchor_id)::bigint[]) AS was_anchor_id,
            unnest(sqlc.arg(was_since)::timestamptz[]) AS was_since,
            unnest(sqlc.arg(unread)::text[]) AS unread,
            unnest(sqlc.arg(anchor_id)::bigint[]) AS anchor_id,
            unnest(sqlc.arg(anchor_at)::timestamptz[]) AS anchor_at
    ) p
    WHERE p.was_valid = (p.name IN (SELECT v.name FROM anchored v))
        AND EXISTS (
            SELECT FROM events.outbox_subscriber l
            WHERE l.name = p.name
                AND l.unread = p.was_unread::int8multirange
                AND COALESCE(l.anchor_id, -9223372036854775807) = p.was_anchor_id
                AND l.since = p.was_since
            FOR NO KEY UPDATE SKIP LOCKED
        )
)
UPDATE events.outbox_subscriber s
SET unread = u.unread::int8multirange,
    anchor_id = u.anchor_id,
    anchor_at = u.anchor_at
FROM unchanged u
WHERE s.name = u.name
    AND pg_postmaster_start_time() = sqlc.arg(server)::timestamptz
    AND (
        SELECT
            CASE
                WHEN NOT sqlc.arg(durable)::boolean
                THEN set_config('synchronous_commit', 'off', true)
                ELSE 'as it is'
            END
    ) IS NOT NULL
RETURNING s.name;

-- name: CheckCheckpoint :one
-- Checks whether ids outside a subscriber's checkpoint have been reused. `wrong` is true if the
-- sequence is below the anchor, or if a pending event lies outside the checkpoint. The query
-- scans two slices outside the checkpoint, of about `most` rows each, and returns their unmarked
-- events as `missed`:
--   - All events after after_id or, if that is NULL, the stored position, up to `swept`. `moved` is
--     true if that is another position.
--   - The unpublished events after the id after_unpublished, up to swept_unpublished.
--
-- With ignore_pending, `wrong` depends on the sequence alone.
--
-- The result is JSON (see internal/pg/pgjson). It omits what is false or empty, and the position of
-- a scan that has reached the end.
SELECT json_strip_nulls(json_build_object(
    'wrong', NULLIF(
        COALESCE(
            CASE
                WHEN has_sequence_privilege(
                    to_regclass(sqlc.arg(sequence)::text)::oid, 'SELECT, USAGE'
                )
                THEN pg_sequence_last_value(to_regclass(sqlc.arg(sequence)::text))
            END,
            0
        ) < COALESCE(s.anchor_id, 0)
        OR (SELECT NOT sqlc.arg(ignore_pending)::boolean)
            AND cardinality(unpublished.unmarked || slice.unmarked) > 0,
        false
    ),
    'missed', NULLIF(unpublished.unmarked || slice.unmarked, '{}'),
    'moved', NULLIF(
        COALESCE(sqlc.narg(after_id)::bigint, s.swept, -9223372036854775807)
            <> COALESCE(slice.reached, -9223372036854775807),
        false
    ),
    'swept', slice.reached,
    'swept_unpublished', unpublished.reached
))::json AS news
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
-- The other rows are unmarked events that the subscriber could handle now, except those that the
-- caller knows. poller_fetch.sql explains `others`, hold_back, known_ids and known_lanes.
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
    ''::text AS event_type
FROM slice s
UNION ALL
SELECT e.id, e.aggregate_type, e.aggregate_id, e.event_type
FROM (
    SELECT i.id
    FROM (SELECT unnest(s.unmarked) AS id FROM slice s) i
    WHERE NOT i.id <@ (SELECT sqlc.arg(known_ids)::text::int8multirange)
) u
CROSS JOIN LATERAL (
    SELECT o.id, o.aggregate_type, o.aggregate_id, o.event_type
    FROM events.outbox o
    WHERE o.id = ANY (ARRAY[u.id])
    ORDER BY o.id
    OFFSET 0
) e
WHERE (sqlc.arg(others)::bigint >> (uuid_hash(e.aggregate_id) & 63)) & 1 = 0
    AND (
        e.id <@ (
            (SELECT jsonb_object(sqlc.arg(known_lanes)::text[]))
                ->> (e.aggregate_id::text || e.aggregate_type)
        )::int8range
    ) IS NOT TRUE
    AND NOT (
        sqlc.arg(hold_back)::boolean
        AND EXISTS (
            SELECT FROM events.outbox_blockers(
                sqlc.arg(subscriber)::text, true, e.aggregate_type, e.aggregate_id, e.id
            )
        )
    );
