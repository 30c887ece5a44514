-- Lists and shows events for operators. Package inspect runs these queries for `outbox events` and
-- the console.
--
-- A filter parameter that is NULL matches everything. Each execution is planned for its actual
-- parameters, so the planner drops the unused conditions and picks the index for the requested
-- state. Parameters that end in _us are in microseconds.
--
-- db/queries/README.md explains the terms and the planner hints.

-- name: TuneLookups :exec
-- Disables sequential scans, bitmap scans and sorting for this transaction. A query's ORDER BY then
-- forces the index that provides the order, whatever the statistics say. JIT is disabled too,
-- because the high cost of a disabled plan node would trigger compilation.
SELECT
    set_config('enable_seqscan', 'off', true),
    set_config('enable_bitmapscan', 'off', true),
    set_config('enable_sort', 'off', true),
    set_config('random_page_cost', '0', true),
    set_config('jit', 'off', true);

-- name: LookOldest :one
-- Scans up to `most` events in ascending ranges of ids (first_ids, last_ids). It returns the number
-- scanned (looked), the last id scanned, and the ids that match the filter. Filters without an
-- index are computed as a column, so that LIMIT bounds the work even if nothing matches.
--
-- `state` refers to the event's own row: 'all', 'published', 'unpublished' or 'dead', or
-- 'stoppable' for an unpublished one without a failure. Run TuneLookups first.
-- Index, depending on the filter: outbox_dead_idx, outbox_unpublished_idx, outbox_aggregate_idx or
-- outbox_pkey.
SELECT
    count(*) AS looked,
    COALESCE(max(scanned.id), 0)::bigint AS last_id,
    COALESCE(array_agg(scanned.id) FILTER (WHERE scanned.matches), '{}')::bigint[] AS ids
FROM (
    SELECT e.id, e.matches
    FROM (
        SELECT
            unnest((SELECT sqlc.arg(first_ids)::bigint[])) AS first_id,
            unnest((SELECT sqlc.arg(last_ids)::bigint[])) AS last_id
    ) span
    CROSS JOIN LATERAL (
        SELECT
            s.id,
            (sqlc.arg(state)::text <> 'published' OR s.published_at IS NOT NULL)
                AND (sqlc.arg(state)::text <> 'stoppable' OR s.next_retry_at IS NULL)
                AND (
                    sqlc.narg(event_type)::text IS NULL
                    OR s.event_type = sqlc.narg(event_type)::text
                )
                AND (
                    sqlc.narg(aggregate_type)::text IS NULL
                    OR s.aggregate_type = sqlc.narg(aggregate_type)::text
                )
                AND (
                    sqlc.narg(error_contains)::text IS NULL
                    OR strpos(lower(s.last_error), lower(sqlc.narg(error_contains)::text)) > 0
                )
                AND (
                    sqlc.narg(older_than_us)::bigint IS NULL
                    OR s.occurred_at
                        < now() - sqlc.narg(older_than_us)::bigint * interval '1 microsecond'
                )
                AND (
                    sqlc.narg(newer_than_us)::bigint IS NULL
                    OR s.occurred_at
                        >= now() - sqlc.narg(newer_than_us)::bigint * interval '1 microsecond'
                ) AS matches
        FROM events.outbox s
        WHERE s.id >= span.first_id
            AND s.id <= span.last_id
            AND (sqlc.arg(state)::text IN ('all', 'published') OR s.published_at IS NULL)
            AND (sqlc.arg(state)::text <> 'dead' OR s.next_retry_at = 'infinity')
            AND (
                sqlc.narg(aggregate_id)::uuid IS NULL
                OR s.aggregate_id = sqlc.narg(aggregate_id)::uuid
            )
            AND (
                sqlc.narg(aggregate_id)::uuid IS NULL
                OR sqlc.narg(aggregate_type)::text IS NULL
                OR s.aggregate_type = sqlc.narg(aggregate_type)::text
            )
        ORDER BY s.id
        LIMIT sqlc.arg(most)::bigint
    ) e
    LIMIT sqlc.arg(most)::bigint
) scanned;

-- name: LookNewest :one
-- Like LookOldest, in descending order.
SELECT
    count(*) AS looked,
    COALESCE(min(scanned.id), 0)::bigint AS last_id,
    COALESCE(array_agg(scanned.id) FILTER (WHERE scanned.matches), '{}')::bigint[] AS ids
FROM (
    SELECT e.id, e.matches
    FROM (
        SELECT
            unnest((SELECT sqlc.arg(first_ids)::bigint[])) AS first_id,
            unnest((SELECT sqlc.arg(last_ids)::bigint[])) AS last_id
    ) span
    CROSS JOIN LATERAL (
        SELECT
            s.id,
            (sqlc.arg(state)::text <> 'published' OR s.published_at IS NOT NULL)
                AND (sqlc.arg(state)::text <> 'stoppable' OR s.next_retry_at IS NULL)
                AND (
                    sqlc.narg(event_type)::text IS NULL
                    OR s.event_type = sqlc.narg(event_type)::text
                )
                AND (
                    sqlc.narg(aggregate_type)::text IS NULL
                    OR s.aggregate_type = sqlc.narg(aggregate_type)::text
                )
                AND (
                    sqlc.narg(error_contains)::text IS NULL
                    OR strpos(lower(s.last_error), lower(sqlc.narg(error_contains)::text)) > 0
                )
                AND (
                    sqlc.narg(older_than_us)::bigint IS NULL
                    OR s.occurred_at
                        < now() - sqlc.narg(older_than_us)::bigint * interval '1 microsecond'
                )
                AND (
                    sqlc.narg(newer_than_us)::bigint IS NULL
                    OR s.occurred_at
                        >= now() - sqlc.narg(newer_than_us)::bigint * interval '1 microsecond'
                ) AS matches
        FROM events.outbox s
        WHERE s.id >= span.first_id
            AND s.id <= span.last_id
            AND (sqlc.arg(state)::text IN ('all', 'published') OR s.published_at IS NULL)
            AND (sqlc.arg(state)::text <> 'dead' OR s.next_retry_at = 'infinity')
            AND (
                sqlc.narg(aggregate_id)::uuid IS NULL
                OR s.aggregate_id = sqlc.narg(aggregate_id)::uuid
            )
            AND (
                sqlc.narg(aggregate_id)::uuid IS NULL
                OR sqlc.narg(aggregate_type)::text IS NULL
                OR s.aggregate_type = sqlc.narg(aggregate_type)::text
            )
        ORDER BY s.id DESC
        LIMIT sqlc.arg(most)::bigint
    ) e
    LIMIT sqlc.arg(most)::bigint
) scanned;

-- name: CommonMarks :many
-- Returns, for each block in some disjoint ranges, the bits that all the given subscribers have
-- set. A block is omitted if one of them has no row for it.
-- Index: outbox_mark_pkey.
SELECT common.block, common.bits
FROM (
    SELECT
        unnest(sqlc.arg(first_blocks)::bigint[]) AS first_block,
        unnest(sqlc.arg(last_blocks)::bigint[]) AS last_block
) r
CROSS JOIN LATERAL (
    SELECT m.block, bit_and(m.bits)::bit(1024) AS bits
    FROM events.outbox_mark m
    WHERE m.subscriber = ANY (sqlc.arg(subscribers)::text[])
        AND m.block BETWEEN r.first_block AND r.last_block
    GROUP BY m.block
    HAVING count(*) = cardinality(sqlc.arg(subscribers)::text[])
) common;

-- name: EventIDRange :one
-- Returns the lowest and the highest event id, or zeros if the table is empty.
-- Index: outbox_pkey.
SELECT
    COALESCE(min(o.id), 0)::bigint AS first_id,
    COALESCE(max(o.id), 0)::bigint AS last_id
FROM events.outbox o;

-- name: PublishedAround :one
-- Returns when the first event at or after an id was published, or its occurred_at if it is
-- unpublished. The caller uses it for a binary search by time.
-- Index: outbox_pkey.
SELECT COALESCE((
    SELECT COALESCE(o.published_at, o.occurred_at)
    FROM events.outbox o
    WHERE o.id >= sqlc.arg(id)::bigint
    ORDER BY o.id
    LIMIT 1
), 'infinity')::timestamptz AS at;

-- name: Followers :one
-- Returns the events of the subscribers' onward rows, and the later events of their aggregates. If
-- `failed` is set, it starts from the owed rows in retry instead. The result has up to `most` ids
-- for each subscriber. `longest` is the largest of those numbers.
-- Indexes: outbox_owed_onward_idx or outbox_owed_due_idx, and outbox_aggregate_idx.
SELECT array_agg(DISTINCT f.id)::bigint[] AS ids, COALESCE(max(f.n), 0)::bigint AS longest
FROM (SELECT unnest(sqlc.arg(subscribers)::text[]) AS name) s
CROSS JOIN LATERAL (
    SELECT e.id, row_number() OVER (ROWS UNBOUNDED PRECEDING) AS n
    FROM events.outbox_owed w
    CROSS JOIN LATERAL (
        SELECT o.id
        FROM events.outbox o
        WHERE o.aggregate_type = ANY (ARRAY[w.aggregate_type])
            AND o.aggregate_id = w.aggregate_id
            AND o.id >= w.outbox_id
        ORDER BY o.aggregate_type, o.id
        LIMIT sqlc.arg(most)::bigint
    ) e
    WHERE w.subscriber = s.name
        AND CASE
            WHEN sqlc.arg(failed)::boolean
            THEN w.next_retry_at < 'infinity' AND (w.retry_count > 0 OR w.last_error IS NOT NULL)
            ELSE w.onward
                AND isfinite(w.next_retry_at)
        END
    LIMIT sqlc.arg(most)::bigint
) f;

-- name: MatchOwed :many
-- Returns the event ids of the oldest or newest owed rows that match a filter, up to page_size for
-- each list. The state 'waiting' selects rows that have not failed, such as those of a replay.
-- 'stoppable' leaves out the dead letters that no deploy would revive.
-- Indexes: outbox_owed_dead_idx, outbox_owed_due_idx, outbox_owed_pkey, and outbox_pkey for a
-- filter by type or age.
WITH RECURSIVE
-- names: the distinct subscribers with owed rows, found with one index lookup each.
names AS (
    (SELECT f.subscriber FROM events.outbox_owed f ORDER BY f.subscriber LIMIT 1)
    UNION ALL
    SELECT (
        SELECT f.subscriber
        FROM events.outbox_owed f
        WHERE f.subscriber > n.subscriber
        ORDER BY f.subscriber
        LIMIT 1
    )
    FROM names n
    WHERE n.subscriber IS NOT NULL
),
-- dead_lists: the same for the pairs of stopped_type and subscriber among the dead letters.
dead_lists AS (
    SELECT ''::text AS stopped_type, ''::text AS subscriber
    UNION ALL
    SELECT f.stopped_type, f.subscriber
    FROM dead_lists l
    CROSS JOIN LATERAL (
        SELECT COALESCE(o.stopped_type, '') AS stopped_type, o.subscriber
        FROM events.outbox_owed o
        WHERE (COALESCE(o.stopped_type, ''), o.subscriber) > (l.stopped_type, l.subscriber)
            AND o.next_retry_at = 'infinity' AND COALESCE(o.stopped_type, '') >= ''
        ORDER BY COALESCE(o.stopped_type, ''), o.subscriber
        LIMIT 1
    ) f
),
-- lists: the dead letters by subscriber and stopped_type, and each subscriber's other rows. If
-- those are few, their ids limit the scan, which would otherwise pass over all dead letters.
lists AS (
    SELECT
        d.subscriber, d.stopped_type,
        sqlc.arg(first_id)::bigint AS first_id, sqlc.arg(up_to)::bigint AS last_id
    FROM dead_lists d
    WHERE sqlc.arg(state)::text NOT IN ('waiting', 'retrying')
        AND (
            d.stopped_type = ''
            OR sqlc.arg(state)::text NOT IN ('replayed', 'stoppable')
                AND NOT sqlc.arg(skip_stopped)::boolean
                AND d.stopped_type = COALESCE(sqlc.narg(event_type)::text, d.stopped_type)
        )
    UNION ALL
    SELECT
        n.subscriber, NULL,
        GREATEST(sqlc.arg(first_id)::bigint, few.first_id),
        LEAST(sqlc.arg(up_to)::bigint, few.last_id)
    FROM names n
    CROSS JOIN LATERAL (
        SELECT
            count(*) AS found,
            CASE WHEN count(*) < 1000 THEN min(x.outbox_id) END AS first_id,
            CASE WHEN count(*) < 1000 THEN max(x.outbox_id) END AS last_id
        FROM (
            SELECT o.outbox_id
            FROM events.outbox_owed o
            WHERE o.subscriber = n.subscriber AND o.next_retry_at < 'infinity'
            ORDER BY o.next_retry_at
            LIMIT 1000
        ) x
    ) few
    WHERE sqlc.arg(state)::text <> 'dead' AND few.found > 0
)
SELECT m.outbox_id
FROM lists s
CROSS JOIN LATERAL (
    SELECT w.outbox_id
    FROM (
        -- Only one of these four scans runs for a list.
        (
            SELECT o.* FROM events.outbox_owed o
            WHERE NOT sqlc.arg(newest)::boolean AND s.stopped_type IS NOT NULL
                AND COALESCE(o.stopped_type, '') = ANY (ARRAY[s.stopped_type])
                AND o.subscriber = s.subscriber
                AND o.outbox_id BETWEEN s.first_id AND s.last_id
                AND o.next_retry_at = 'infinity' AND COALESCE(o.stopped_type, '') >= ''
            ORDER BY COALESCE(o.stopped_type, ''), o.outbox_id OFFSET 0
        ) UNION ALL (
            SELECT o.* FROM events.outbox_owed o
            WHERE sqlc.arg(newest)::boolean AND s.stopped_type IS NOT NULL
                AND COALESCE(o.stopped_type, '') = ANY (ARRAY[s.stopped_type])
                AND o.subscriber = s.subscriber
                AND o.outbox_id BETWEEN s.first_id AND s.last_id
                AND o.next_retry_at = 'infinity' AND COALESCE(o.stopped_type, '') >= ''
            ORDER BY COALESCE(o.stopped_type, '') DESC, o.outbox_id DESC OFFSET 0
        ) UNION ALL (
            SELECT o.* FROM events.outbox_owed o
            WHERE NOT sqlc.arg(newest)::boolean AND s.stopped_type IS NULL
                AND o.subscriber = s.subscriber
                AND o.outbox_id BETWEEN s.first_id AND s.last_id AND o.next_retry_at < 'infinity'
            ORDER BY o.outbox_id OFFSET 0
        ) UNION ALL (
            SELECT o.* FROM events.outbox_owed o
            WHERE sqlc.arg(newest)::boolean AND s.stopped_type IS NULL
                AND o.subscriber = s.subscriber
                AND o.outbox_id BETWEEN s.first_id AND s.last_id AND o.next_retry_at < 'infinity'
            ORDER BY o.outbox_id DESC OFFSET 0
        )
    ) w
    WHERE (
            sqlc.arg(state)::text IN ('all', 'unpublished', 'dead')
            OR sqlc.arg(state)::text = 'waiting' AND w.retry_count = 0 AND w.last_error IS NULL
            OR sqlc.arg(state)::text = 'retrying'
                AND (w.retry_count > 0 OR w.last_error IS NOT NULL)
            OR sqlc.arg(state)::text = 'replayed' AND w.request IS NOT NULL
            OR sqlc.arg(state)::text = 'stoppable' AND (
                w.next_retry_at < 'infinity' OR w.subscriber = ''
                OR w.last_error = sqlc.arg(unwanted)::text
            )
        )
        AND (
            NOT sqlc.arg(skip_stopped)::boolean OR w.next_retry_at < 'infinity'
            OR NOT EXISTS (SELECT FROM events.outbox_stop(w.subscriber, w.outbox_id))
        )
        AND (
            sqlc.narg(aggregate_type)::text IS NULL
            OR w.aggregate_type = sqlc.narg(aggregate_type)::text
        )
        AND (
            sqlc.narg(aggregate_id)::uuid IS NULL
            OR w.aggregate_id = sqlc.narg(aggregate_id)::uuid
        )
        AND (
            sqlc.narg(error_contains)::text IS NULL
            OR strpos(lower(w.last_error), lower(sqlc.narg(error_contains)::text)) > 0
        )
        AND (
            sqlc.narg(event_type)::text IS NULL
                AND sqlc.narg(older_than_us)::bigint IS NULL
                AND sqlc.narg(newer_than_us)::bigint IS NULL
            OR EXISTS (
                SELECT FROM (
                    SELECT e.event_type, e.occurred_at
                    FROM events.outbox e
                    WHERE e.id = w.outbox_id
                    OFFSET 0
                ) o
                WHERE
                    (
                        sqlc.narg(event_type)::text IS NULL
                        OR o.event_type = sqlc.narg(event_type)::text
                    )
                    AND (
                        sqlc.narg(older_than_us)::bigint IS NULL
                        OR o.occurred_at
                            < now() - sqlc.narg(older_than_us)::bigint * interval '1 microsecond'
                    )
                    AND (
                        sqlc.narg(newer_than_us)::bigint IS NULL
                        OR o.occurred_at
                            >= now() - sqlc.narg(newer_than_us)::bigint * interval '1 microsecond'
                    )
                OFFSET 0
            )
        )
    LIMIT sqlc.arg(page_size)::bigint
) m
WHERE sqlc.narg(subscriber)::text IS NULL
    OR s.subscriber = sqlc.narg(subscriber)::text;

-- name: EventsByID :many
-- Returns the given events in id order. `payload` is NULL unless `payloads` is set.
-- Index: outbox_pkey.
SELECT
    o.id, o.aggregate_type, o.aggregate_id, o.event_type,
    CASE WHEN sqlc.arg(payloads)::boolean THEN o.payload END::jsonb AS payload,
    o.occurred_at, o.published_at, o.retry_count, o.last_error, o.next_retry_at
FROM events.outbox o
WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
ORDER BY o.id;

-- name: Surroundings :one
-- Counts the events that follow an event in its aggregate.
--
--   later_waiting    How many of the newest `bound` events are pending or in retry.
--   later_published  How many of the next `bound` events are published.
--
-- Index: outbox_aggregate_idx.
SELECT
    (
        SELECT count(CASE
            WHEN newest.published_at IS NULL
                AND COALESCE(newest.next_retry_at, '-infinity') < 'infinity'
            THEN 1
        END)
        FROM (
            SELECT l.published_at, l.next_retry_at
            FROM events.outbox l
            WHERE l.aggregate_type = ANY (ARRAY[o.aggregate_type])
                AND l.aggregate_id = o.aggregate_id
                AND l.id > o.id
            ORDER BY l.aggregate_type DESC, l.id DESC
            LIMIT sqlc.arg(bound)::bigint
        ) newest
    ) AS later_waiting,
    (
        SELECT count(next.published_at)
        FROM (
            SELECT l.published_at
            FROM events.outbox l
            WHERE l.aggregate_type = ANY (ARRAY[o.aggregate_type])
                AND l.aggregate_id = o.aggregate_id
                AND l.id > o.id
            ORDER BY l.aggregate_type, l.id
            LIMIT sqlc.arg(bound)::bigint
        ) next
    ) AS later_published
FROM events.outbox o
WHERE o.id = sqlc.arg(id);

-- name: OwedOf :many
-- Returns the owed rows of the given events and subscribers. A subscriber without an owed row may
-- still be waiting for the event: see admin_states.sql. `|| ''` keeps the planner from looking up
-- each pair.
-- Index: outbox_owed_pkey.
SELECT w.outbox_id, w.subscriber, w.retry_count, w.last_error, w.next_retry_at, w.request
FROM events.outbox_owed w
WHERE w.outbox_id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
    AND w.subscriber || '' = ANY (sqlc.arg(subscribers)::text[])
ORDER BY w.outbox_id, w.subscriber;

-- name: Neighbours :many
-- Returns the id of an event, and the ids of up to `before` earlier and `after` later events of its
-- aggregate. Run TuneLookups first.
-- Indexes: outbox_pkey, outbox_aggregate_idx.
SELECT n.id
FROM events.outbox o
CROSS JOIN LATERAL (
    (
        SELECT l.id
        FROM events.outbox l
        WHERE l.aggregate_type = ANY (ARRAY[o.aggregate_type])
            AND l.aggregate_id = o.aggregate_id
            AND l.id < o.id
        ORDER BY l.aggregate_type DESC, l.id DESC
        LIMIT sqlc.arg(before)::bigint
    )
    UNION ALL
    (
        SELECT l.id
        FROM events.outbox l
        WHERE l.aggregate_type = ANY (ARRAY[o.aggregate_type])
            AND l.aggregate_id = o.aggregate_id
            AND l.id >= o.id
        ORDER BY l.aggregate_type, l.id
        LIMIT sqlc.arg(after)::bigint + 1
    )
) n
WHERE o.id = sqlc.arg(id)::bigint;

-- name: EffectsOf :many
-- Returns up to 20 events that were caused by the event with the given public id. It searches the
-- next `most` events with ids above `after`. Large payloads are slow to decompress, so it skips
-- whatever remains after 500 ms. The (SELECT) computes that deadline once.
-- Index: outbox_pkey.
SELECT e.id
FROM (
    SELECT o.id, o.payload
    FROM events.outbox o
    WHERE o.id > sqlc.arg(after)::bigint
    ORDER BY o.id
    LIMIT sqlc.arg(most)::bigint
) e
WHERE CASE
    WHEN clock_timestamp() < (SELECT clock_timestamp() + interval '500 ms')
    THEN e.payload -> 'metadata' ->> 'causation_id' = sqlc.arg(public_id)::text
END
ORDER BY e.id
LIMIT 20;

-- name: TimesBelow :many
-- Returns id and occurred_at of the newest events with ids under `below`. Public ids are not
-- stored, so to find one the caller computes each event's public id from these columns. As in
-- EffectsOf, it reads no more payloads after 500 ms.
-- Index: outbox_pkey.
SELECT
    o.id, o.occurred_at,
    CASE
        WHEN clock_timestamp() < (SELECT clock_timestamp() + interval '500 ms')
        THEN o.payload #> '{metadata,renumbered}'
    END::jsonb AS renumbered
FROM events.outbox o
WHERE o.id < sqlc.arg(below)::bigint
ORDER BY o.id DESC
LIMIT sqlc.arg(most)::bigint;

-- name: HasAggregate :one
-- Reports whether an aggregate has any event. Run TuneLookups first.
-- Index: outbox_aggregate_idx.
SELECT EXISTS (
    SELECT FROM events.outbox o
    WHERE o.aggregate_type = ANY (ARRAY[sqlc.arg(aggregate_type)::text])
        AND o.aggregate_id = sqlc.arg(aggregate_id)::uuid
    ORDER BY o.aggregate_type, o.id
    OFFSET 0
)::boolean AS there;

-- name: AggregateKeys :many
-- Returns the aggregate keys in the metadata of the given events. A key is the service's own
-- identifier, from which aggregate_id was derived. Reading it decompresses the whole payload, so
-- payloads that take more than 1 MiB on disk are skipped.
-- Index: outbox_pkey.
SELECT
    k.aggregate_type, k.aggregate_id,
    left(k.key #>> '{}', 2048)::text AS key
FROM (
    SELECT
        o.aggregate_type, o.aggregate_id,
        o.payload #> '{metadata,aggregate_key}' AS key
    FROM events.outbox o
    WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
        AND pg_column_size(o.payload) <= 1048576
    OFFSET 0
) k
WHERE jsonb_typeof(k.key) = 'string';
