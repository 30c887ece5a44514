-- What an operator asks, and does with dead letters.
--
-- LookOldest and LookNewest are planned for their own parameters: a filter that is not given, and the states that are not
-- asked for, are folded away, and the planner finds the index of the state that is left.

-- name: TuneLookups :exec
-- Settings of this transaction, for HeldBack, LaterPublished and Surroundings, which look into the aggregates of some events, and for
-- AppearedEvents: the order that each asks for is the one of the index that it names, as db/queries/events/poller_fetch.sql says.
SELECT set_config('enable_seqscan', 'off', true), set_config('enable_bitmapscan', 'off', true), set_config('enable_sort', 'off', true),
       set_config('jit', 'off', true); -- what is off has a high cost, for which PostgreSQL would compile the query

-- name: LookOldest :one
-- Looks at the first events in some rising spans of ids: how many there were, the last id, and the
-- ids of those that match a filter. The state is the row's own: all, published, unpublished or
-- dead.
-- Run it after TuneLookups. Index, by the state and the aggregate: outbox_dead_idx,
-- outbox_unpublished_idx, outbox_aggregate_idx or outbox_pkey.
SELECT count(*) AS looked, COALESCE(max(o.id), 0)::bigint AS last_id, COALESCE(array_agg(o.id) FILTER (WHERE o.matches), '{}')::bigint[] AS ids
FROM (
    SELECT e.id, e.matches
    FROM (SELECT unnest((SELECT sqlc.arg(first_ids)::bigint[])) AS first_id, unnest((SELECT sqlc.arg(last_ids)::bigint[])) AS last_id) r
    CROSS JOIN LATERAL (
        SELECT s.id,
               (sqlc.arg(state)::text <> 'published' OR s.published_at IS NOT NULL)
               AND (sqlc.narg(event_type)::text IS NULL OR s.event_type = sqlc.narg(event_type)::text)
               AND (sqlc.narg(aggregate_type)::text IS NULL OR s.aggregate_type = sqlc.narg(aggregate_type)::text)
               AND (sqlc.narg(error_contains)::text IS NULL OR strpos(lower(s.last_error), lower(sqlc.narg(error_contains)::text)) > 0)
               AND (sqlc.narg(older_than_us)::bigint IS NULL OR s.occurred_at < now() - sqlc.narg(older_than_us)::bigint * interval '1 microsecond')
               AND (sqlc.narg(newer_than_us)::bigint IS NULL OR s.occurred_at >= now() - sqlc.narg(newer_than_us)::bigint * interval '1 microsecond') AS matches
        FROM events.outbox s
        WHERE s.id >= r.first_id AND s.id <= r.last_id
          AND (sqlc.arg(state)::text IN ('all', 'published') OR s.published_at IS NULL)
          AND (sqlc.arg(state)::text <> 'dead' OR s.next_retry_at = 'infinity')
          AND (sqlc.narg(aggregate_id)::uuid IS NULL OR s.aggregate_id = sqlc.narg(aggregate_id)::uuid)
          AND (sqlc.narg(aggregate_id)::uuid IS NULL OR sqlc.narg(aggregate_type)::text IS NULL OR s.aggregate_type = sqlc.narg(aggregate_type)::text)
        ORDER BY s.id
        LIMIT sqlc.arg(most)::bigint) e
    LIMIT sqlc.arg(most)::bigint) o;

-- name: LookNewest :one
-- LookOldest in falling order.
SELECT count(*) AS looked, COALESCE(min(o.id), 0)::bigint AS last_id, COALESCE(array_agg(o.id) FILTER (WHERE o.matches), '{}')::bigint[] AS ids
FROM (
    SELECT e.id, e.matches
    FROM (SELECT unnest((SELECT sqlc.arg(first_ids)::bigint[])) AS first_id, unnest((SELECT sqlc.arg(last_ids)::bigint[])) AS last_id) r
    CROSS JOIN LATERAL (
        SELECT s.id,
               (sqlc.arg(state)::text <> 'published' OR s.published_at IS NOT NULL)
               AND (sqlc.narg(event_type)::text IS NULL OR s.event_type = sqlc.narg(event_type)::text)
               AND (sqlc.narg(aggregate_type)::text IS NULL OR s.aggregate_type = sqlc.narg(aggregate_type)::text)
               AND (sqlc.narg(error_contains)::text IS NULL OR strpos(lower(s.last_error), lower(sqlc.narg(error_contains)::text)) > 0)
               AND (sqlc.narg(older_than_us)::bigint IS NULL OR s.occurred_at < now() - sqlc.narg(older_than_us)::bigint * interval '1 microsecond')
               AND (sqlc.narg(newer_than_us)::bigint IS NULL OR s.occurred_at >= now() - sqlc.narg(newer_than_us)::bigint * interval '1 microsecond') AS matches
        FROM events.outbox s
        WHERE s.id >= r.first_id AND s.id <= r.last_id
          AND (sqlc.arg(state)::text IN ('all', 'published') OR s.published_at IS NULL)
          AND (sqlc.arg(state)::text <> 'dead' OR s.next_retry_at = 'infinity')
          AND (sqlc.narg(aggregate_id)::uuid IS NULL OR s.aggregate_id = sqlc.narg(aggregate_id)::uuid)
          AND (sqlc.narg(aggregate_id)::uuid IS NULL OR sqlc.narg(aggregate_type)::text IS NULL OR s.aggregate_type = sqlc.narg(aggregate_type)::text)
        ORDER BY s.id DESC
        LIMIT sqlc.arg(most)::bigint) e
    LIMIT sqlc.arg(most)::bigint) o;

-- name: CommonMarks :many
-- The bits that all of some subscribers have, in a range of blocks. Index: outbox_mark_pkey.
SELECT m.block, bit_and(m.bits)::bit(1024) AS bits
FROM events.outbox_mark m
WHERE m.subscriber = ANY (sqlc.arg(subscribers)::text[]) AND m.block >= sqlc.arg(first_block)::bigint AND m.block <= sqlc.arg(last_block)::bigint
GROUP BY m.block
HAVING count(*) = cardinality(sqlc.arg(subscribers)::text[]);

-- name: EventIDRange :one
-- The lowest and the highest id. Index: outbox_pkey.
SELECT COALESCE(min(o.id), 0)::bigint AS first_id, COALESCE(max(o.id), 0)::bigint AS last_id FROM events.outbox o;

-- name: PublishedBefore :one
-- Whether the first event from an id on was published before a time. Of an unpublished event,
-- occurred_at counts. Index: outbox_pkey.
SELECT COALESCE((SELECT COALESCE(o.published_at, o.occurred_at) < sqlc.arg(at)::timestamptz
                 FROM events.outbox o WHERE o.id >= sqlc.arg(id)::bigint ORDER BY o.id LIMIT 1), false)::boolean AS before;

-- name: Followers :many
-- Some owed events and the later events of their aggregates, in no order. It starts from a
-- subscriber's onward rows, or from its rows that failed. Indexes: outbox_owed_onward_idx or
-- outbox_owed_due_idx, outbox_aggregate_idx.
SELECT e.id
FROM events.outbox_owed w
CROSS JOIN LATERAL (
    SELECT o.id FROM events.outbox o
    WHERE o.aggregate_type = ANY (ARRAY[w.aggregate_type]) AND o.aggregate_id = w.aggregate_id AND o.id >= w.outbox_id
    ORDER BY o.aggregate_type, o.id LIMIT sqlc.arg(most)::bigint) e
WHERE w.subscriber = sqlc.arg(subscriber)::text
  AND CASE WHEN sqlc.arg(failed)::boolean THEN w.next_retry_at < 'infinity' AND (w.retry_count > 0 OR w.last_error IS NOT NULL)
           ELSE w.onward AND isfinite(w.next_retry_at) END
LIMIT sqlc.arg(most)::bigint;

-- name: MatchOwedOldest :many
-- The events of the owed rows that match a filter: the oldest, up to a page for each subscriber.
-- Indexes: outbox_owed_due_idx for the names and for dead letters, outbox_owed_pkey, and
-- outbox_pkey for a filter by type or age.
WITH RECURSIVE names AS (
    (SELECT f.subscriber FROM events.outbox_owed f ORDER BY f.subscriber LIMIT 1)
    UNION ALL
    SELECT (SELECT f.subscriber FROM events.outbox_owed f WHERE f.subscriber > n.subscriber ORDER BY f.subscriber LIMIT 1)
    FROM names n WHERE n.subscriber IS NOT NULL
)
SELECT m.outbox_id
FROM names s
CROSS JOIN LATERAL (
    SELECT w.outbox_id
    FROM events.outbox_owed w
    WHERE w.subscriber = s.subscriber AND w.outbox_id >= sqlc.arg(first_id)::bigint AND w.outbox_id <= sqlc.arg(up_to)::bigint
      AND (sqlc.arg(state)::text IN ('all', 'unpublished')
           OR sqlc.arg(state)::text = 'waiting' AND w.next_retry_at < 'infinity' AND w.retry_count = 0 AND w.last_error IS NULL
           OR sqlc.arg(state)::text = 'retrying' AND w.next_retry_at < 'infinity' AND (w.retry_count > 0 OR w.last_error IS NOT NULL)
           OR sqlc.arg(state)::text = 'dead' AND w.next_retry_at = 'infinity')
      AND (sqlc.narg(aggregate_type)::text IS NULL OR w.aggregate_type = sqlc.narg(aggregate_type)::text)
      AND (sqlc.narg(aggregate_id)::uuid IS NULL OR w.aggregate_id = sqlc.narg(aggregate_id)::uuid)
      AND (sqlc.narg(error_contains)::text IS NULL OR strpos(lower(w.last_error), lower(sqlc.narg(error_contains)::text)) > 0)
      AND (sqlc.narg(event_type)::text IS NULL AND sqlc.narg(older_than_us)::bigint IS NULL AND sqlc.narg(newer_than_us)::bigint IS NULL
           OR EXISTS (
               SELECT FROM (SELECT e.event_type, e.occurred_at FROM events.outbox e WHERE e.id = w.outbox_id OFFSET 0) o
               WHERE (sqlc.narg(event_type)::text IS NULL OR o.event_type = sqlc.narg(event_type)::text)
                 AND (sqlc.narg(older_than_us)::bigint IS NULL OR o.occurred_at < now() - sqlc.narg(older_than_us)::bigint * interval '1 microsecond')
                 AND (sqlc.narg(newer_than_us)::bigint IS NULL OR o.occurred_at >= now() - sqlc.narg(newer_than_us)::bigint * interval '1 microsecond')
               OFFSET 0))
    ORDER BY w.outbox_id
    LIMIT sqlc.arg(page_size)::bigint) m
WHERE sqlc.narg(subscriber)::text IS NULL OR s.subscriber = sqlc.narg(subscriber)::text;

-- name: MatchOwedNewest :many
-- MatchOwedOldest in falling order.
WITH RECURSIVE names AS (
    (SELECT f.subscriber FROM events.outbox_owed f ORDER BY f.subscriber LIMIT 1)
    UNION ALL
    SELECT (SELECT f.subscriber FROM events.outbox_owed f WHERE f.subscriber > n.subscriber ORDER BY f.subscriber LIMIT 1)
    FROM names n WHERE n.subscriber IS NOT NULL
)
SELECT m.outbox_id
FROM names s
CROSS JOIN LATERAL (
    SELECT w.outbox_id
    FROM events.outbox_owed w
    WHERE w.subscriber = s.subscriber AND w.outbox_id >= sqlc.arg(first_id)::bigint AND w.outbox_id <= sqlc.arg(up_to)::bigint
      AND (sqlc.arg(state)::text IN ('all', 'unpublished')
           OR sqlc.arg(state)::text = 'waiting' AND w.next_retry_at < 'infinity' AND w.retry_count = 0 AND w.last_error IS NULL
           OR sqlc.arg(state)::text = 'retrying' AND w.next_retry_at < 'infinity' AND (w.retry_count > 0 OR w.last_error IS NOT NULL)
           OR sqlc.arg(state)::text = 'dead' AND w.next_retry_at = 'infinity')
      AND (sqlc.narg(aggregate_type)::text IS NULL OR w.aggregate_type = sqlc.narg(aggregate_type)::text)
      AND (sqlc.narg(aggregate_id)::uuid IS NULL OR w.aggregate_id = sqlc.narg(aggregate_id)::uuid)
      AND (sqlc.narg(error_contains)::text IS NULL OR strpos(lower(w.last_error), lower(sqlc.narg(error_contains)::text)) > 0)
      AND (sqlc.narg(event_type)::text IS NULL AND sqlc.narg(older_than_us)::bigint IS NULL AND sqlc.narg(newer_than_us)::bigint IS NULL
           OR EXISTS (
               SELECT FROM (SELECT e.event_type, e.occurred_at FROM events.outbox e WHERE e.id = w.outbox_id OFFSET 0) o
               WHERE (sqlc.narg(event_type)::text IS NULL OR o.event_type = sqlc.narg(event_type)::text)
                 AND (sqlc.narg(older_than_us)::bigint IS NULL OR o.occurred_at < now() - sqlc.narg(older_than_us)::bigint * interval '1 microsecond')
                 AND (sqlc.narg(newer_than_us)::bigint IS NULL OR o.occurred_at >= now() - sqlc.narg(newer_than_us)::bigint * interval '1 microsecond')
               OFFSET 0))
    ORDER BY w.outbox_id DESC
    LIMIT sqlc.arg(page_size)::bigint) m
WHERE sqlc.narg(subscriber)::text IS NULL OR s.subscriber = sqlc.narg(subscriber)::text;

-- name: EventsByID :many
-- Events, with their payloads if wanted, in id order. Index: outbox_pkey.
SELECT o.id, o.aggregate_type, o.aggregate_id, o.event_type,
       CASE WHEN sqlc.arg(payloads)::boolean THEN o.payload END::jsonb AS payload,
       o.occurred_at, o.published_at, o.retry_count, o.last_error, o.next_retry_at
FROM events.outbox o
WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
ORDER BY o.id;

-- name: Surroundings :one
-- Of the later events of an event's aggregate: how many are pending or in retry among the newest,
-- and how many were published among the next. A bound says how many of each it looks at. Index:
-- outbox_aggregate_idx.
SELECT (SELECT count(CASE WHEN newest.published_at IS NULL AND COALESCE(newest.next_retry_at, '-infinity') < 'infinity' THEN 1 END) FROM (
            SELECT l.published_at, l.next_retry_at FROM events.outbox l
            WHERE l.aggregate_type = ANY (ARRAY[o.aggregate_type]) AND l.aggregate_id = o.aggregate_id AND l.id > o.id
            ORDER BY l.aggregate_type DESC, l.id DESC
            LIMIT sqlc.arg(bound)::bigint) newest) AS later_waiting,
       (SELECT count(next.published_at) FROM (
            SELECT l.published_at FROM events.outbox l
            WHERE l.aggregate_type = ANY (ARRAY[o.aggregate_type]) AND l.aggregate_id = o.aggregate_id AND l.id > o.id
            ORDER BY l.aggregate_type, l.id
            LIMIT sqlc.arg(bound)::bigint) next) AS later_published
FROM events.outbox o
WHERE o.id = sqlc.arg(id);

-- name: OwedOf :many
-- The subscribers with a row for one of some events. Others can lack it too: see admin_states.sql.
-- Index: outbox_owed_pkey.
SELECT w.outbox_id, w.subscriber, w.retry_count, w.last_error, w.next_retry_at
FROM events.outbox_owed w
WHERE w.outbox_id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
ORDER BY w.outbox_id, w.subscriber;

-- name: Neighbours :many
-- The events of an event's aggregate around it: some before it, itself, and some after it. Run it after TuneLookups. Index:
-- outbox_pkey, outbox_aggregate_idx.
SELECT n.id
FROM events.outbox o
CROSS JOIN LATERAL (
    (SELECT l.id FROM events.outbox l
     WHERE l.aggregate_type = ANY (ARRAY[o.aggregate_type]) AND l.aggregate_id = o.aggregate_id AND l.id < o.id
     ORDER BY l.aggregate_type DESC, l.id DESC LIMIT sqlc.arg(before)::bigint)
    UNION ALL
    (SELECT l.id FROM events.outbox l
     WHERE l.aggregate_type = ANY (ARRAY[o.aggregate_type]) AND l.aggregate_id = o.aggregate_id AND l.id >= o.id
     ORDER BY l.aggregate_type, l.id LIMIT sqlc.arg(after)::bigint + 1)) n
WHERE o.id = sqlc.arg(id)::bigint;

-- name: EffectsOf :many
-- The events among the next ones after an id that name a public id as their cause. Large
-- payloads take long to decompress, so it skips those that are left after half a second.
-- Index: outbox_pkey.
SELECT e.id
FROM (SELECT o.id, o.payload FROM events.outbox o WHERE o.id > sqlc.arg(after)::bigint ORDER BY o.id LIMIT sqlc.arg(most)::bigint) e
WHERE CASE WHEN clock_timestamp() < (SELECT clock_timestamp() + interval '500 ms')
           THEN e.payload -> 'metadata' ->> 'causation_id' = sqlc.arg(public_id)::text END
ORDER BY e.id
LIMIT 20;

-- name: TimesBelow :many
-- The ids and times of the newest events below an id, from which public ids are made. Index: outbox_pkey.
SELECT o.id, o.occurred_at FROM events.outbox o WHERE o.id < sqlc.arg(below)::bigint ORDER BY o.id DESC LIMIT sqlc.arg(most)::bigint;

-- name: HasAggregate :one
-- Whether there is an event of an aggregate. Run it after TuneLookups. Index: outbox_aggregate_idx.
SELECT EXISTS (SELECT FROM events.outbox o
               WHERE o.aggregate_type = ANY (ARRAY[sqlc.arg(aggregate_type)::text]) AND o.aggregate_id = sqlc.arg(aggregate_id)::uuid
               ORDER BY o.aggregate_type, o.id OFFSET 0)::boolean AS there;

-- name: AggregateKeys :many
-- The own keys in the metadata of some events. The server unpacks a whole payload for its key, so
-- payloads that take more than 1 MiB on disk are left out. Index: outbox_pkey.
SELECT k.aggregate_type, k.aggregate_id, left(k.key #>> '{}', 2048)::text AS key
FROM (SELECT o.aggregate_type, o.aggregate_id, o.payload #> '{metadata,aggregate_key}' AS key
      FROM events.outbox o
      WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[]) AND pg_column_size(o.payload) <= 1048576
      OFFSET 0) k
WHERE jsonb_typeof(k.key) = 'string';
