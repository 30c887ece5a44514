-- The queries with which the fetch loop reads events. poller/internal/fetch runs them on the owner
-- session, the connection that holds the worker's locks. db/queries/README.md explains the common
-- terms, the recurring expressions and the planner hints.
--
-- TERMS
--   cursor  The id up to which the loop has read.
--   gap     Ids below the cursor that the loop has not seen. A late commit can fill them.
--   span    A range of ids that includes both ends. A list of spans is passed as two arrays.
--
-- PARAMETERS
--   others     The partition mask. Aggregates are hashed into 64 partitions, and the mask has a 1
--              for each partition that is left to other workers.
--   patterns   The wanted event types, as LIKE patterns. Events of other types are returned without
--              their payloads.
--   readers    The number of subscribers that share the fetch.
--   blockable  The subscribers for which to compute the column `blocked`. These lookups are more
--              than half of a row's cost, so the loop names only those that may be blocked.
--   hold_back  Whether a failed event blocks the later events of its aggregate.
--   row_bytes  The largest stored size of a payload to return.
--   max_bytes  A budget for several payloads. Once it is spent, the remaining payloads are NULL.
--   known_ids  A multirange of the events that the caller has in memory.
--   known_lanes
--              The events that the caller will reload. The array alternates between an aggregate
--              (its id, followed by its type) and a range of its ids.
--
-- RESULT COLUMNS
--   state         0  pending
--                 1  failed, and its retry is due
--                 2  waiting for its retry
--                 3  not an event, but the id at which ReloadLanes should resume
--                 4  in another worker's partition
--   blocked       The subscribers for which this pending event, or an earlier event of its
--                 aggregate, is owed. NULL if there are none.
--   payload       NULL if it is too large, or if no subscriber can handle the event now.
--   published_at  Lets a subscriber skip the events that were published before it began.
--
-- `state` and `blocked` are columns rather than WHERE conditions, so that LIMIT counts scanned rows
-- and the cursor can advance past all of them.

-- name: UnmarkedSpans :many
-- Returns, for each subscriber, up to `most` spans of ids that it has yet to read, starting at its
-- entry in from_ids. `reader` is the subscriber's position in the arrays, from 1. The query
-- searches only the subscriber's checkpoint: the ranges of ids that may still have unprocessed
-- events. The spans contain no marked ids.
-- Index: outbox_mark_pkey.
SELECT request.reader, found.first_id, found.last_id
FROM (
    SELECT
        generate_subscripts(sqlc.arg(subscribers)::text[], 1)::int AS reader,
        unnest(sqlc.arg(subscribers)::text[]) AS subscriber,
        unnest(sqlc.arg(from_ids)::bigint[]) AS from_id
) request
CROSS JOIN LATERAL (
    SELECT
        span.first_id::bigint AS first_id,
        span.last_id::bigint AS last_id
    FROM
        events.outbox_checkpoint(request.subscriber) AS c (ids),
        events.outbox_ranges(c.ids * int8multirange(int8range(request.from_id, NULL))) r,
        events.outbox_unmarked(request.subscriber, r.first_id, r.last_id, sqlc.arg(most)::int) span
    LIMIT sqlc.arg(most)::int
) found;

-- name: FetchPage :many
-- The general fetch. It reads the gaps and a page of new events in one snapshot:
--   - The first row is not an event. Its column `below` lists the ids that have appeared in the
--     gaps, in this worker's partitions.
--   - The other rows are up to page_size events from the spans, in id order.
--
-- This statement adds directly to delivery latency, so it computes nothing else. When measured, a
-- running sum of payload sizes took 60 of its 300 microseconds, and reading the id sequence took
-- 45.
-- Index: outbox_pkey.
SELECT
    0::bigint AS id,
    ''::text AS aggregate_type,
    '00000000-0000-0000-0000-000000000000'::uuid AS aggregate_id,
    ''::text AS event_type,
    NULL::jsonb AS payload,
    NULL::timestamptz AS occurred_at,
    0::int AS state,
    NULL::timestamptz AS published_at,
    NULL::text[] AS blocked,
    ARRAY(
        SELECT late.id
        FROM (
            SELECT
                unnest(sqlc.arg(gaps_from)::bigint[]) AS first_id,
                unnest(sqlc.arg(gaps_to)::bigint[]) AS last_id
        ) span
        CROSS JOIN LATERAL (
            SELECT i.id, i.aggregate_id
            FROM events.outbox i
            WHERE i.id >= span.first_id
                AND i.id <= span.last_id
            ORDER BY i.id
            OFFSET 0
        ) late
        WHERE (sqlc.arg(others)::bigint >> (uuid_hash(late.aggregate_id) & 63)) & 1 = 0
    )::bigint[] AS below
UNION ALL
SELECT
    page.id, page.aggregate_type, page.aggregate_id, page.event_type,
    CASE
        WHEN page.state = 0
            AND cardinality(page.blocked) IS DISTINCT FROM sqlc.arg(readers)::int
            AND pg_column_size(page.payload) <= sqlc.arg(row_bytes)::bigint
            AND page.event_type LIKE ANY (sqlc.arg(patterns)::text[])
        THEN page.payload
    END,
    page.occurred_at, page.state, page.published_at, page.blocked, NULL
FROM (
    SELECT
        o.id, o.aggregate_type, o.aggregate_id, o.event_type, o.payload, o.occurred_at,
        o.published_at,
        (((sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1) * 4)::int AS state,
        CASE
            WHEN cardinality(sqlc.arg(blockable)::text[]) > 0
                AND (sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1 = 0
            THEN (
                SELECT array_agg(s.name)
                FROM unnest(sqlc.arg(blockable)::text[]) AS s (name)
                WHERE EXISTS (
                    SELECT FROM events.outbox_blockers(
                        s.name, true, o.aggregate_type, o.aggregate_id, o.id
                    )
                )
            )
        END::text[] AS blocked
    FROM (
        SELECT
            unnest(sqlc.arg(spans_from)::bigint[]) AS first_id,
            unnest(sqlc.arg(spans_to)::bigint[]) AS last_id
    ) span
    CROSS JOIN LATERAL (
        SELECT i.*
        FROM events.outbox i
        WHERE i.id >= span.first_id
            AND i.id <= span.last_id
        ORDER BY i.id
        OFFSET 0
    ) o
    LIMIT sqlc.arg(page_size)::bigint
) page;

-- name: FetchNew :many
-- Returns the events after the cursor, in id order. The loop uses it when there are no gaps and no
-- event can be blocked, as is usual for an idle worker. It is 85 microseconds faster than
-- FetchPage.
-- Index: outbox_pkey.
SELECT
    o.id, o.aggregate_type, o.aggregate_id, o.event_type,
    CASE
        WHEN pg_column_size(o.payload) <= sqlc.arg(row_bytes)::bigint
            AND (sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1 = 0
            AND o.event_type LIKE ANY (sqlc.arg(patterns)::text[])
        THEN o.payload
    END::jsonb AS payload,
    o.occurred_at,
    (((sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1) * 4)::int AS state,
    o.published_at
FROM events.outbox o
WHERE o.id > sqlc.arg(cursor)::bigint
ORDER BY o.id
LIMIT sqlc.arg(page_size)::bigint;

-- name: FetchNewAndLate :many
-- Like FetchNew, but first returns the events that have appeared at late_ids, the ids in the gaps.
-- A worker under load thus needs no extra statement for late commits.
-- Index: outbox_pkey.
SELECT
    o.id, o.aggregate_type, o.aggregate_id, o.event_type,
    CASE
        WHEN pg_column_size(o.payload) <= sqlc.arg(row_bytes)::bigint
            AND (sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1 = 0
            AND o.event_type LIKE ANY (sqlc.arg(patterns)::text[])
        THEN o.payload
    END::jsonb AS payload,
    o.occurred_at,
    (((sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1) * 4)::int AS state,
    o.published_at
FROM (
    (
        SELECT l.*
        FROM events.outbox l
        WHERE l.id = ANY (sqlc.arg(late_ids)::bigint[])
        ORDER BY l.id
    )
    UNION ALL
    (
        SELECT n.*
        FROM events.outbox n
        WHERE n.id > sqlc.arg(cursor)::bigint
        ORDER BY n.id
        LIMIT sqlc.arg(page_size)::bigint
    )
) o;

-- name: FetchTail :many
-- Like FetchNewAndLate, with the column `blocked`. The loop uses it while events are in retry. It
-- is a separate query because the server sets up the lookups for `blocked` on every execution, even
-- if there are no rows. It is still cheaper than FetchPage.
--
-- Most aggregates are blocked for no subscriber. If several are blockable, the query checks that
-- first, instead of making a lookup for each.
-- Index: outbox_pkey.
SELECT
    page.id, page.aggregate_type, page.aggregate_id, page.event_type,
    CASE
        WHEN page.state = 0
            AND cardinality(page.blocked) IS DISTINCT FROM sqlc.arg(readers)::int
            AND pg_column_size(page.payload) <= sqlc.arg(row_bytes)::bigint
            AND page.event_type LIKE ANY (sqlc.arg(patterns)::text[])
        THEN page.payload
    END::jsonb AS payload,
    page.occurred_at, page.state, page.published_at, page.blocked
FROM (
    SELECT
        o.id, o.aggregate_type, o.aggregate_id, o.event_type, o.payload, o.occurred_at,
        o.published_at,
        (((sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1) * 4)::int AS state,
        CASE
            WHEN cardinality(sqlc.arg(blockable)::text[]) > 0
                AND (sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1 = 0
                AND (
                    cardinality(sqlc.arg(blockable)::text[]) = 1
                    OR EXISTS (
                        SELECT FROM events.outbox_owed w
                        WHERE w.aggregate_type = ANY (ARRAY[o.aggregate_type])
                            AND w.aggregate_id = o.aggregate_id
                            AND w.next_retry_at < 'infinity'
                        ORDER BY w.aggregate_type
                        OFFSET 0
                    )
                )
            THEN NULLIF(ARRAY(
                SELECT s.name
                FROM (SELECT unnest(sqlc.arg(blockable)::text[]) AS name) s
                WHERE EXISTS (
                    SELECT FROM events.outbox_blockers(
                        s.name, true, o.aggregate_type, o.aggregate_id, o.id
                    )
                )
            ), '{}')
        END::text[] AS blocked
    FROM (
        (
            SELECT l.*
            FROM events.outbox l
            WHERE l.id = ANY (sqlc.arg(late_ids)::bigint[])
            ORDER BY l.id
        )
        UNION ALL
        (
            SELECT n.*
            FROM events.outbox n
            WHERE n.id > sqlc.arg(cursor)::bigint
            ORDER BY n.id
            LIMIT sqlc.arg(page_size)::bigint
        )
    ) o
    OFFSET 0
) page;

-- name: FetchByID :many
-- Returns the late commits whose ids FetchPage has found in the gaps. The column `marked` lists
-- those of the given subscribers that have already marked the event.
-- Index: outbox_pkey.
SELECT
    page.id, page.aggregate_type, page.aggregate_id, page.event_type,
    CASE
        WHEN page.bytes_before < sqlc.arg(max_bytes)::bigint
            AND page.event_type LIKE ANY (sqlc.arg(patterns)::text[])
        THEN page.payload
    END::jsonb AS payload,
    page.occurred_at, page.published_at,
    (
        SELECT array_agg(s.name)
        FROM unnest(sqlc.arg(subscribers)::text[]) AS s (name)
        WHERE sqlc.arg(hold_back)::boolean
            AND EXISTS (
                SELECT FROM events.outbox_blockers(
                    s.name, true, page.aggregate_type, page.aggregate_id, page.id
                )
            )
    )::text[] AS blocked,
    (
        SELECT array_agg(s.name)
        FROM unnest(sqlc.arg(subscribers)::text[]) AS s (name)
        WHERE EXISTS (SELECT FROM events.outbox_bit(s.name, page.id))
    )::text[] AS marked
FROM (
    SELECT
        o.id, o.aggregate_type, o.aggregate_id, o.event_type, o.payload, o.occurred_at,
        o.published_at,
        sum(pg_column_size(o.payload)) OVER (ORDER BY o.id ROWS UNBOUNDED PRECEDING)
            - pg_column_size(o.payload) AS bytes_before
    FROM events.outbox o
    WHERE o.id = ANY (sqlc.arg(ids)::bigint[])
) page
ORDER BY page.id;

-- name: ReloadLanes :many
-- Refills lanes, the in-memory FIFO queues that a subscriber has for each aggregate. For each given
-- aggregate it returns up to per_lane undelivered events, starting at its entry in from_ids. If the
-- aggregate's first blocker (an owed event) has failed, the rows end at that
-- event, because no later one can be delivered yet.
--
--   lane     The aggregate's position in the arrays, from 1.
--   blocker  The id of an event before from_id that blocks the aggregate, or else from_id.
--   owed     Whether the event has an owed row, which then provides state and retry_count. An
--            onward row has state 2 until ExpandOnward has processed it.
--   request  The owed row's replay or resend, if any.
--
-- When a dead letter is retried, a million later events of its aggregate may already be marked. So
-- the scan stops after per_lane + 100 rows, and a row of state 3 says where to resume.
--
-- rule:pending
-- Indexes: outbox_aggregate_idx, outbox_owed_aggregate_idx, outbox_mark_pkey,
-- outbox_subscriber_pkey.
SELECT
    lanes.lane, lanes.blocker, refill.id, refill.event_type, refill.occurred_at, refill.retry_count,
    refill.state, refill.owed, refill.marked, refill.request,
    CASE
        WHEN refill.state < 2
            AND refill.bytes_before < sqlc.arg(max_bytes)::bigint
            AND refill.event_type LIKE ANY (sqlc.arg(patterns)::text[])
        THEN refill.payload
    END::jsonb AS payload
FROM (
    -- lanes: one row for each requested aggregate, whose scan runs from from_id to to_id.
    -- first_owed and last_block save lookups for each event.
    SELECT
        request.*,
        COALESCE((
            SELECT earlier.event_id
            FROM events.outbox_blockers(
                sqlc.arg(subscriber)::text, true,
                request.aggregate_type, request.aggregate_id,
                GREATEST(request.from_id, -9223372036854775807) - 1
            ) AS earlier (event_id, replayed)
            WHERE sqlc.arg(hold_back)::boolean
            LIMIT 1
        ), request.from_id)::bigint AS blocker,
        COALESCE((
            SELECT
                CASE
                    WHEN NOT blocker.replayed AND blocker.event_id >= request.from_id
                    THEN blocker.event_id
                END
            FROM events.outbox_blockers(
                sqlc.arg(subscriber)::text, true,
                request.aggregate_type, request.aggregate_id, 9223372036854775807
            ) AS blocker (event_id, replayed)
            WHERE sqlc.arg(hold_back)::boolean
            LIMIT 1
        ), 9223372036854775807) AS to_id,
        (
            SELECT owed_row.outbox_id
            FROM events.outbox_owed owed_row
            WHERE owed_row.aggregate_type = ANY (ARRAY[request.aggregate_type])
                AND owed_row.aggregate_id = request.aggregate_id
                AND owed_row.subscriber = sqlc.arg(subscriber)::text
                AND owed_row.next_retry_at < 'infinity'
                AND owed_row.outbox_id >= request.from_id
            ORDER BY owed_row.aggregate_type, owed_row.outbox_id
            LIMIT 1
        ) AS first_owed,
        (
            SELECT m.block
            FROM events.outbox_mark m
            WHERE m.subscriber = sqlc.arg(subscriber)::text
            ORDER BY m.block DESC
            LIMIT 1
        ) AS last_block
    FROM (
        SELECT
            generate_subscripts(sqlc.arg(aggregate_types)::text[], 1)::int AS lane,
            unnest(sqlc.arg(aggregate_types)::text[]) AS aggregate_type,
            unnest(sqlc.arg(aggregate_ids)::uuid[]) AS aggregate_id,
            unnest(sqlc.arg(from_ids)::bigint[]) AS from_id
    ) request
    OFFSET 0
) lanes
CROSS JOIN LATERAL (
    -- refill, first part: the lane's undelivered events, with their states.
    SELECT
        undelivered.id,
        undelivered.event_type,
        undelivered.payload,
        undelivered.occurred_at,
        COALESCE(undelivered.owed_count, 0)::int AS retry_count,
        COALESCE(undelivered.owed_state, 0)::int AS state,
        (undelivered.owed_state IS NOT NULL)::boolean AS owed,
        undelivered.marked::boolean AS marked,
        undelivered.request,
        sum(pg_column_size(undelivered.payload)) OVER (
            ORDER BY undelivered.aggregate_type, undelivered.id
            ROWS UNBOUNDED PRECEDING
        ) - pg_column_size(undelivered.payload) AS bytes_before
    FROM (
        -- undelivered: the scanned events that have no bit, or are owed.
        SELECT *
        FROM (
            -- scanned: the aggregate's next events, whether delivered or not.
            SELECT
                stored.*,
                CASE
                    WHEN stored.published_at < (
                        SELECT s.since
                        FROM events.outbox_subscriber s
                        WHERE s.name = sqlc.arg(subscriber)::text
                    )
                    THEN true
                    WHEN stored.id >> 10 <= lanes.last_block
                    THEN EXISTS (
                        SELECT FROM events.outbox_bit(sqlc.arg(subscriber)::text, stored.id)
                    )
                    ELSE false
                END AS marked,
                own.owed_state, own.owed_count, own.request
            FROM events.outbox stored
            LEFT JOIN LATERAL (
                SELECT
                    CASE
                        WHEN owed_row.onward OR owed_row.next_retry_at > now() THEN 2 -- waiting
                        WHEN owed_row.retry_count > 0 OR owed_row.last_error IS NOT NULL
                        THEN 1 -- due
                        ELSE 0 -- pending
                    END AS owed_state,
                    owed_row.retry_count AS owed_count, owed_row.request
                FROM events.outbox_owed owed_row
                WHERE stored.id >= lanes.first_owed
                    AND owed_row.aggregate_type = ANY (ARRAY[stored.aggregate_type])
                    AND owed_row.aggregate_id = stored.aggregate_id
                    AND owed_row.subscriber = sqlc.arg(subscriber)::text
                    AND owed_row.next_retry_at < 'infinity'
                    AND owed_row.outbox_id BETWEEN stored.id AND stored.id
                ORDER BY owed_row.aggregate_type, owed_row.outbox_id
                LIMIT 1
            ) own ON true
            WHERE stored.aggregate_type = ANY (ARRAY[lanes.aggregate_type])
                AND stored.aggregate_id = lanes.aggregate_id
                AND stored.id BETWEEN lanes.from_id AND lanes.to_id
            ORDER BY stored.aggregate_type, stored.id
            LIMIT sqlc.arg(per_lane)::bigint + 100
        ) scanned
        WHERE NOT scanned.marked
            OR scanned.owed_state IS NOT NULL
        ORDER BY scanned.aggregate_type, scanned.id
        LIMIT sqlc.arg(per_lane)::bigint
    ) undelivered
    UNION ALL
    -- refill, second part: where to resume, if the scan has reached its limit. This row is no
    -- event, so only its id and its state have a meaning.
    SELECT
        LEAST(scan_end.id, 9223372036854775807 - 1) + 1 AS id,
        '' AS event_type,
        NULL AS payload,
        NULL AS occurred_at,
        0 AS retry_count,
        3 AS state,
        false AS owed,
        false AS marked,
        NULL AS request,
        0 AS bytes_before
    FROM (
        -- scan_end: the last event of a full scan.
        SELECT stored.id
        FROM events.outbox stored
        WHERE stored.aggregate_type = ANY (ARRAY[lanes.aggregate_type])
            AND stored.aggregate_id = lanes.aggregate_id
            AND stored.id BETWEEN lanes.from_id AND lanes.to_id
        ORDER BY stored.aggregate_type, stored.id
        LIMIT 1
        OFFSET sqlc.arg(per_lane)::bigint + 99
    ) scan_end
    LIMIT sqlc.arg(per_lane)::bigint
) refill
ORDER BY lanes.lane, refill.id;

-- name: ReadPayload :one
-- Returns the payload of one event, or NULL if the event does not exist. When an unreadable payload
-- fails a whole page, the caller reads the payloads one by one to find it.
-- Index: outbox_pkey.
SELECT (SELECT o.payload FROM events.outbox o WHERE o.id = sqlc.arg(id)::bigint)::jsonb AS payload;

-- name: FetchDue :many
-- Returns a page of a subscriber's due retries and owed events, after the position (after_time,
-- after_id). The page includes the partitions of other workers. `nth` numbers its rows from 1.
--
-- Up to the time seen_until, the result omits the rows that are known, blocked or in another
-- worker's partition. With skip_replays, it omits the rows that are `replayed`, which have not
-- failed. It always has the page's last row, which is the next position.
--
-- The result's last row has the id 0, and is a summary:
--   next_in_us  Microseconds until this worker's next retry, at most a year. If the next 100
--               retries all belong to other workers, the time until the last of them. NULL if no
--               retry is waiting.
--   dead        Whether the subscriber has dead letters.
--
-- Index: outbox_owed_due_idx.
(
    SELECT
        due.id, due.aggregate_type, due.aggregate_id, due.next_retry_at,
        NULL::bigint AS next_in_us,
        false AS dead,
        due.replayed::boolean AS replayed,
        due.nth::int AS nth
    FROM (
        SELECT
            page.*,
            row_number() OVER w AS nth,
            lead(page.id) OVER w IS NULL AS is_last
        FROM (
            SELECT
                d.outbox_id AS id, d.aggregate_type, d.aggregate_id, d.next_retry_at,
                d.retry_count = 0 AND d.last_error IS NULL AS replayed
            FROM events.outbox_owed d
            WHERE d.subscriber = sqlc.arg(subscriber)::text
                AND d.next_retry_at <= now()
                AND (d.next_retry_at, d.outbox_id)
                    > (sqlc.arg(after_time)::timestamptz, sqlc.arg(after_id)::bigint)
            ORDER BY d.next_retry_at, d.outbox_id
            LIMIT sqlc.arg(page_size)::bigint
        ) page
        WINDOW w AS (ROWS CURRENT ROW)
    ) due
    WHERE CASE
        WHEN sqlc.arg(skip_replays)::boolean THEN due.is_last OR NOT due.replayed
        WHEN due.is_last OR (due.next_retry_at <= sqlc.narg(seen_until)::timestamptz) IS NOT TRUE
        THEN true
        WHEN (sqlc.arg(others)::bigint >> (uuid_hash(due.aggregate_id) & 63)) & 1 = 1
            OR due.id <@ (SELECT sqlc.arg(known_ids)::text::int8multirange)
            OR due.id <@ (
                (SELECT jsonb_object(sqlc.arg(known_lanes)::text[]))
                    ->> (due.aggregate_id::text || due.aggregate_type)
            )::int8range
        THEN false
        ELSE NOT sqlc.arg(hold_back)::boolean OR NOT EXISTS (
            SELECT FROM events.outbox_blockers(
                sqlc.arg(subscriber)::text, true,
                due.aggregate_type, due.aggregate_id,
                GREATEST(due.id, -9223372036854775807) - 1
            )
        )
    END
)
UNION ALL
SELECT
    0, '',
    '00000000-0000-0000-0000-000000000000'::uuid,
    NULL,
    (
        SELECT (
            LEAST(
                extract(
                    epoch FROM COALESCE(
                        min(upcoming.at) FILTER (WHERE upcoming.mine), max(upcoming.at)
                    ) - now()
                ),
                31557600
            ) * 1000000
        )::bigint
        FROM (
            SELECT
                v.next_retry_at AS at,
                (sqlc.arg(others)::bigint >> (uuid_hash(v.aggregate_id) & 63)) & 1 = 0 AS mine
            FROM events.outbox_owed v
            WHERE v.subscriber = sqlc.arg(subscriber)::text
                AND v.next_retry_at > now()
                AND v.next_retry_at < 'infinity'
            ORDER BY v.next_retry_at
            LIMIT CASE sqlc.arg(others)::bigint WHEN 0 THEN 1 ELSE 100 END
        ) upcoming
        HAVING count(*) > 0
    ),
    COALESCE(
        (
            SELECT true
            FROM events.outbox_owed x
            WHERE x.subscriber = sqlc.arg(subscriber)::text
                AND x.next_retry_at >= 'infinity'
            ORDER BY x.next_retry_at DESC
            LIMIT 1
        ),
        false
    ),
    false, 0;
