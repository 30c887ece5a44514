-- What the fetch loop reads. All of it runs on the owner session.
--
-- Columns that classify a row are computed, never WHERE conditions: LIMIT then counts scanned rows,
-- and the cursor can use every one of them.
--   state    0 pending, 1 due, 2 waiting for its retry, 3 dead, 5 of a partition that another
--            worker has: others has a bit for each of the 64 partitions, which are
--            uuid_hash(aggregate_id) & 63
--   blocked  of a pending row: the subscribers for which an event of the aggregate is owed or in
--            retry, up to this one (events.outbox_blockers). The lookups are more than half of
--            what a row costs the server, so they are made only for the subscribers in blockable
--
-- The unnamed group reads unpublished rows (outbox_unpublished_idx), and obeys their retry columns.
-- A named group reads all rows (outbox_pkey), ignores those columns, and gets only the payloads
-- that match its patterns. published_at shows whether an event is from before a subscriber's time.
--
-- Each lookup by aggregate forces its index in the way that events.outbox_blockers explains.
-- Otherwise the planner takes outbox_retry_due_idx or outbox_unpublished_idx for nearly empty where
-- the statistics are from another time, and each event filters all of it: 3 ms of each, with 30,000
-- redriven.

-- name: UnmarkedSpans :many
-- The first spans of ids from an id on that are in a subscriber's checkpoint, and where it has no
-- bit. For the unnamed group, all that comes before the first unpublished event of a range is one
-- span. Indexes: outbox_unpublished_idx, outbox_mark_pkey.
SELECT g.first_id::bigint AS first_id, g.last_id::bigint AS last_id
FROM events.outbox_checkpoint(sqlc.arg(subscriber)::text) AS c (ids),
     events.outbox_ranges(c.ids * int8multirange(int8range(sqlc.arg(from_id)::bigint, NULL))) r
CROSS JOIN LATERAL (
    SELECT CASE WHEN sqlc.arg(named)::boolean THEN r.first_id ELSE (
        SELECT u.id FROM events.outbox u WHERE u.published_at IS NULL AND u.id BETWEEN r.first_id AND r.last_id ORDER BY u.id LIMIT 1) END AS id
    OFFSET 0) start
CROSS JOIN LATERAL (
    SELECT r.first_id::bigint AS first_id, COALESCE(start.id - 1, r.last_id)::bigint AS last_id WHERE start.id IS DISTINCT FROM r.first_id
    UNION ALL
    SELECT z.first_id, z.last_id FROM events.outbox_unmarked(sqlc.arg(subscriber)::text, start.id, r.last_id, sqlc.arg(most)::int) z) g
LIMIT sqlc.arg(most)::int;

-- name: FetchPage :many
-- One snapshot in two parts, for so many readers. The first row alone has below: the ids in the
-- gaps below the cursor, where late commits appear. The others are the new rows, of some spans of
-- ids, in id order. A payload is left out where nobody can handle the row now, or where it is
-- stored in more bytes than a row of this page may have. A wake waits for this statement, so it has
-- nothing else: a running sum of bytes cost it 60 us of 300, the sequence's last value 45.
SELECT 0::bigint AS id, ''::text AS aggregate_type, '00000000-0000-0000-0000-000000000000'::uuid AS aggregate_id, ''::text AS event_type,
       NULL::jsonb AS payload, NULL::timestamptz AS occurred_at, 0::int AS retry_count, 0::int AS state,
       NULL::timestamptz AS published_at, NULL::text[] AS blocked,
       ARRAY(SELECT l.id
             FROM (SELECT unnest(sqlc.arg(gaps_from)::bigint[]) AS first_id, unnest(sqlc.arg(gaps_to)::bigint[]) AS last_id) g
             CROSS JOIN LATERAL (
                 (SELECT i.id, i.aggregate_id FROM events.outbox i
                  WHERE NOT sqlc.arg(named)::boolean AND i.published_at IS NULL AND i.id >= g.first_id AND i.id <= g.last_id ORDER BY i.id OFFSET 0)
                 UNION ALL
                 (SELECT i.id, i.aggregate_id FROM events.outbox i
                  WHERE sqlc.arg(named)::boolean AND i.id >= g.first_id AND i.id <= g.last_id ORDER BY i.id OFFSET 0)
             ) l
             WHERE (sqlc.arg(others)::bigint >> (uuid_hash(l.aggregate_id) & 63)) & 1 = 0)::bigint[] AS below
UNION ALL
SELECT p.id, p.aggregate_type, p.aggregate_id, p.event_type,
       CASE WHEN p.state = 0 AND cardinality(p.blocked) IS DISTINCT FROM sqlc.arg(readers)::int AND pg_column_size(p.payload) <= sqlc.arg(row_bytes)::bigint
                 AND (NOT sqlc.arg(named)::boolean OR p.event_type LIKE ANY (sqlc.arg(patterns)::text[])) THEN p.payload END,
       p.occurred_at, p.retry_count, p.state, p.published_at, p.blocked, NULL
FROM (
    SELECT o.id, o.aggregate_type, o.aggregate_id, o.event_type, o.payload, o.occurred_at, o.retry_count, o.published_at,
           CASE WHEN (sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1 = 1 THEN 5 WHEN o.next_retry_at IS NULL OR sqlc.arg(named)::boolean THEN 0
                WHEN o.next_retry_at <= now() THEN 1 WHEN o.next_retry_at < 'infinity' THEN 2 ELSE 3 END AS state,
           CASE WHEN cardinality(sqlc.arg(blockable)::text[]) > 0 AND (o.next_retry_at IS NULL OR sqlc.arg(named)::boolean)
                     AND (sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1 = 0 THEN (
               SELECT array_agg(s.name) FROM unnest(sqlc.arg(blockable)::text[]) AS s (name)
               WHERE EXISTS (SELECT FROM events.outbox_blockers(s.name, sqlc.arg(named)::boolean, o.aggregate_type, o.aggregate_id, o.id))) END::text[] AS blocked
    FROM (SELECT unnest(sqlc.arg(spans_from)::bigint[]) AS first_id, unnest(sqlc.arg(spans_to)::bigint[]) AS last_id) g
    CROSS JOIN LATERAL (
        (SELECT i.* FROM events.outbox i
         WHERE NOT sqlc.arg(named)::boolean AND i.published_at IS NULL AND i.id >= g.first_id AND i.id <= g.last_id ORDER BY i.id OFFSET 0)
        UNION ALL
        (SELECT i.* FROM events.outbox i
         WHERE sqlc.arg(named)::boolean AND i.id >= g.first_id AND i.id <= g.last_id ORDER BY i.id OFFSET 0)
    ) o
    LIMIT sqlc.arg(page_size)::bigint
) p;

-- name: FetchNew :many
-- The new rows alone (id > cursor, in id order), for the moments when nothing can appear below the
-- cursor and no event is in retry: so an event finds an idle worker, and this costs it 85 us less
-- than FetchPage. Index: outbox_unpublished_idx.
SELECT o.id, o.aggregate_type, o.aggregate_id, o.event_type,
       CASE WHEN o.next_retry_at IS NULL AND pg_column_size(o.payload) <= sqlc.arg(row_bytes)::bigint AND (sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1 = 0 THEN o.payload END::jsonb AS payload,
       o.occurred_at, o.retry_count,
       CASE WHEN (sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1 = 1 THEN 5 WHEN o.next_retry_at IS NULL THEN 0 WHEN o.next_retry_at <= now() THEN 1
            WHEN o.next_retry_at < 'infinity' THEN 2 ELSE 3 END::int AS state, o.published_at
FROM events.outbox o
WHERE o.published_at IS NULL AND o.id > sqlc.arg(cursor)::bigint
ORDER BY o.id
LIMIT sqlc.arg(page_size)::bigint;

-- name: FetchNewOfGroup :many
-- FetchNew for a named group. Index: outbox_pkey.
SELECT o.id, o.aggregate_type, o.aggregate_id, o.event_type,
       CASE WHEN pg_column_size(o.payload) <= sqlc.arg(row_bytes)::bigint AND (sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1 = 0
                 AND o.event_type LIKE ANY (sqlc.arg(patterns)::text[]) THEN o.payload END::jsonb AS payload,
       o.occurred_at, 0::int AS retry_count, (((sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1) * 5)::int AS state, o.published_at
FROM events.outbox o
WHERE o.id > sqlc.arg(cursor)::bigint
ORDER BY o.id
LIMIT sqlc.arg(page_size)::bigint;

-- name: FetchNewAndLate :many
-- FetchNew for a worker under load. The rows of some ids below the cursor come first, so that late
-- commits need no statement of their own. Index: outbox_unpublished_idx.
SELECT o.id, o.aggregate_type, o.aggregate_id, o.event_type,
       CASE WHEN o.next_retry_at IS NULL AND pg_column_size(o.payload) <= sqlc.arg(row_bytes)::bigint AND (sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1 = 0 THEN o.payload END::jsonb AS payload,
       o.occurred_at, o.retry_count,
       CASE WHEN (sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1 = 1 THEN 5 WHEN o.next_retry_at IS NULL THEN 0 WHEN o.next_retry_at <= now() THEN 1
            WHEN o.next_retry_at < 'infinity' THEN 2 ELSE 3 END::int AS state, o.published_at
FROM ((SELECT l.* FROM events.outbox l WHERE l.published_at IS NULL AND l.id = ANY (sqlc.arg(late_ids)::bigint[]) ORDER BY l.id)
      UNION ALL
      (SELECT n.* FROM events.outbox n WHERE n.published_at IS NULL AND n.id > sqlc.arg(cursor)::bigint ORDER BY n.id LIMIT sqlc.arg(page_size)::bigint)) o;

-- name: FetchNewAndLateOfGroup :many
-- FetchNewAndLate for a named group. Index: outbox_pkey.
SELECT o.id, o.aggregate_type, o.aggregate_id, o.event_type,
       CASE WHEN pg_column_size(o.payload) <= sqlc.arg(row_bytes)::bigint AND (sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1 = 0
                 AND o.event_type LIKE ANY (sqlc.arg(patterns)::text[]) THEN o.payload END::jsonb AS payload,
       o.occurred_at, 0::int AS retry_count, (((sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1) * 5)::int AS state, o.published_at
FROM ((SELECT l.* FROM events.outbox l WHERE l.id = ANY (sqlc.arg(late_ids)::bigint[]) ORDER BY l.id)
      UNION ALL
      (SELECT n.* FROM events.outbox n WHERE n.id > sqlc.arg(cursor)::bigint ORDER BY n.id LIMIT sqlc.arg(page_size)::bigint)) o;

-- name: FetchTail :many
-- FetchNewAndLate with blocked, for a worker beside retries. The server sets up the
-- lookups for each fetch, even without rows, so other fetches go without them. It is still cheaper
-- than FetchPage. Index: outbox_unpublished_idx.
SELECT p.id, p.aggregate_type, p.aggregate_id, p.event_type,
       CASE WHEN p.state = 0 AND cardinality(p.blocked) IS DISTINCT FROM sqlc.arg(readers)::int AND pg_column_size(p.payload) <= sqlc.arg(row_bytes)::bigint
            THEN p.payload END::jsonb AS payload,
       p.occurred_at, p.retry_count, p.state, p.published_at, p.blocked
FROM (
    SELECT o.id, o.aggregate_type, o.aggregate_id, o.event_type, o.payload, o.occurred_at, o.retry_count, o.published_at,
           CASE WHEN (sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1 = 1 THEN 5 WHEN o.next_retry_at IS NULL THEN 0
                WHEN o.next_retry_at <= now() THEN 1 WHEN o.next_retry_at < 'infinity' THEN 2 ELSE 3 END::int AS state,
           CASE WHEN cardinality(sqlc.arg(blockable)::text[]) > 0 AND o.next_retry_at IS NULL
                     AND (sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1 = 0 THEN NULLIF(ARRAY(
               SELECT s.name FROM (SELECT unnest(sqlc.arg(blockable)::text[]) AS name) s
               WHERE EXISTS (SELECT FROM events.outbox_blockers(s.name, false, o.aggregate_type, o.aggregate_id, o.id))), '{}') END::text[] AS blocked
    FROM ((SELECT l.* FROM events.outbox l WHERE l.published_at IS NULL AND l.id = ANY (sqlc.arg(late_ids)::bigint[]) ORDER BY l.id)
          UNION ALL
          (SELECT n.* FROM events.outbox n WHERE n.published_at IS NULL AND n.id > sqlc.arg(cursor)::bigint ORDER BY n.id LIMIT sqlc.arg(page_size)::bigint)) o
    OFFSET 0 -- the lookups once for each row
) p;

-- name: FetchTailOfGroup :many
-- FetchTail for a named group. Index: outbox_pkey.
SELECT p.id, p.aggregate_type, p.aggregate_id, p.event_type,
       CASE WHEN p.state = 0 AND cardinality(p.blocked) IS DISTINCT FROM sqlc.arg(readers)::int AND pg_column_size(p.payload) <= sqlc.arg(row_bytes)::bigint
                 AND p.event_type LIKE ANY (sqlc.arg(patterns)::text[]) THEN p.payload END::jsonb AS payload,
       p.occurred_at, 0::int AS retry_count, p.state, p.published_at, p.blocked
FROM (
    SELECT o.id, o.aggregate_type, o.aggregate_id, o.event_type, o.payload, o.occurred_at, o.published_at,
           (((sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1) * 5)::int AS state,
           CASE WHEN cardinality(sqlc.arg(blockable)::text[]) > 0 AND (sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1 = 0 THEN NULLIF(ARRAY(
               SELECT s.name FROM (SELECT unnest(sqlc.arg(blockable)::text[]) AS name) s
               WHERE EXISTS (SELECT FROM events.outbox_blockers(s.name, true, o.aggregate_type, o.aggregate_id, o.id))), '{}') END::text[] AS blocked
    FROM ((SELECT l.* FROM events.outbox l WHERE l.id = ANY (sqlc.arg(late_ids)::bigint[]) ORDER BY l.id)
          UNION ALL
          (SELECT n.* FROM events.outbox n WHERE n.id > sqlc.arg(cursor)::bigint ORDER BY n.id LIMIT sqlc.arg(page_size)::bigint)) o
    OFFSET 0 -- the lookup once for each row
) p;

-- name: FetchByID :many
-- The rows of late commits, like FetchPage's new rows. marked has those of some subscribers that
-- have the bit. Index: outbox_pkey.
SELECT p.id, p.aggregate_type, p.aggregate_id, p.event_type,
       CASE WHEN p.state = 0 AND p.bytes_before < sqlc.arg(max_bytes)::bigint
                 AND (NOT sqlc.arg(named)::boolean OR p.event_type LIKE ANY (sqlc.arg(patterns)::text[])) THEN p.payload END::jsonb AS payload,
       p.occurred_at, p.retry_count, p.state, p.published_at,
       (SELECT array_agg(s.name) FROM unnest(sqlc.arg(subscribers)::text[]) AS s (name)
        WHERE sqlc.arg(hold_back)::boolean AND p.state = 0
          AND EXISTS (SELECT FROM events.outbox_blockers(s.name, sqlc.arg(named)::boolean, p.aggregate_type, p.aggregate_id, p.id)))::text[] AS blocked,
       (SELECT array_agg(s.name) FROM unnest(sqlc.arg(subscribers)::text[]) AS s (name)
        WHERE EXISTS (SELECT FROM events.outbox_bit(s.name, p.id)))::text[] AS marked
FROM (
    SELECT o.id, o.aggregate_type, o.aggregate_id, o.event_type, o.payload, o.occurred_at, o.retry_count, o.published_at,
           CASE WHEN o.next_retry_at IS NULL OR sqlc.arg(named)::boolean THEN 0 WHEN o.next_retry_at <= now() THEN 1
                WHEN o.next_retry_at < 'infinity' THEN 2 ELSE 3 END::int AS state,
           sum(pg_column_size(o.payload)) OVER (ORDER BY o.id ROWS UNBOUNDED PRECEDING) - pg_column_size(o.payload) AS bytes_before
    FROM events.outbox o
    WHERE o.id = ANY (sqlc.arg(ids)::bigint[]) AND (o.published_at IS NULL OR sqlc.arg(named)::boolean)
) p
ORDER BY p.id;

-- name: ReloadLanes :many
-- The lowest events of some aggregates that a subscriber lacks, each from its own id on, and
-- whether an event before that id holds the aggregate back. A payload is left out beyond the lane's
-- share of bytes. An owed event has the state of its owed row; an onward row waits until
-- ExpandOnward has been there. The rows end with the lane's first blocker if that has failed, since
-- nothing behind it can start.
--
-- Marked rows are seldom among them. But when a dead letter is tried again, a million later events
-- of its aggregate may be marked. So this looks at no more than 100 of those. A row of state 4 then
-- says from which id to go on. For the unnamed group that is the next unpublished event, of any
-- aggregate, or the next owed one. It is at most 100,000 ids away, since published events leave
-- dead entries in that index. Nor is it above the id up to which everything has been seen (sure).
-- An event of the aggregate may be committed there, and a later one must not overtake it.
-- Indexes: outbox_aggregate_idx, outbox_unpublished_idx, outbox_owed_aggregate_idx,
-- outbox_mark_pkey, outbox_subscriber_pkey.
SELECT w.lane, w.blocked, o.id, o.event_type, o.occurred_at, o.retry_count, o.state, o.owed, o.marked,
       CASE WHEN o.state < 2 AND o.bytes_before < sqlc.arg(max_bytes)::bigint
                 AND (NOT sqlc.arg(named)::boolean OR o.event_type LIKE ANY (sqlc.arg(patterns)::text[])) THEN o.payload END::jsonb AS payload
FROM (
    SELECT g.*,
           (sqlc.arg(hold_back)::boolean AND EXISTS (SELECT FROM events.outbox_blockers(
               sqlc.arg(subscriber)::text, sqlc.arg(named)::boolean, g.aggregate_type, g.aggregate_id, GREATEST(g.from_id, -9223372036854775807) - 1)))::boolean AS blocked,
           COALESCE((SELECT CASE WHEN NOT b.replayed AND b.event_id >= g.from_id THEN b.event_id END
                     FROM events.outbox_blockers(sqlc.arg(subscriber)::text, sqlc.arg(named)::boolean, g.aggregate_type, g.aggregate_id, 9223372036854775807)
                          AS b (event_id, replayed)
                     WHERE sqlc.arg(hold_back)::boolean LIMIT 1), 9223372036854775807) AS to_id,
           (SELECT d.outbox_id FROM events.outbox_owed d
            WHERE d.aggregate_type = ANY (ARRAY[g.aggregate_type]) AND d.aggregate_id = g.aggregate_id AND d.subscriber = sqlc.arg(subscriber)::text
              AND d.next_retry_at < 'infinity' AND d.outbox_id >= g.from_id
            ORDER BY d.aggregate_type, d.outbox_id LIMIT 1) AS first_owed,
           (SELECT m.block FROM events.outbox_mark m WHERE m.subscriber = sqlc.arg(subscriber)::text ORDER BY m.block DESC LIMIT 1) AS last_block
    FROM (SELECT generate_subscripts(sqlc.arg(aggregate_types)::text[], 1)::int AS lane,
                 unnest(sqlc.arg(aggregate_types)::text[]) AS aggregate_type, unnest(sqlc.arg(aggregate_ids)::uuid[]) AS aggregate_id,
                 unnest(sqlc.arg(from_ids)::bigint[]) AS from_id) g
    OFFSET 0 -- once for each lane, not for each row
) w
CROSS JOIN LATERAL (
    SELECT n.id, n.event_type, n.payload, n.occurred_at, COALESCE(n.owed[2], n.retry_count)::int AS retry_count,
           COALESCE(n.owed[1], CASE WHEN n.next_retry_at IS NULL OR sqlc.arg(named)::boolean THEN 0 WHEN n.next_retry_at <= now() THEN 1
                                    WHEN n.next_retry_at < 'infinity' THEN 2 ELSE 3 END)::int AS state,
           (n.owed IS NOT NULL)::boolean AS owed, n.marked::boolean AS marked,
           sum(pg_column_size(n.payload)) OVER (ORDER BY n.aggregate_type, n.id ROWS UNBOUNDED PRECEDING) - pg_column_size(n.payload) AS bytes_before
    FROM (
        SELECT * FROM (
            SELECT u.*,
                   CASE WHEN u.published_at IS NOT NULL AND NOT sqlc.arg(named)::boolean THEN true
                        WHEN u.published_at < (SELECT s.since FROM events.outbox_subscriber s WHERE s.name = sqlc.arg(subscriber)::text) THEN true
                        WHEN u.id >> 10 <= w.last_block THEN EXISTS (SELECT FROM events.outbox_bit(sqlc.arg(subscriber)::text, u.id))
                        ELSE false END AS marked,
                   CASE WHEN u.id >= w.first_owed THEN ( -- its state and retry_count
                       SELECT ARRAY[CASE WHEN d.onward OR d.next_retry_at > now() THEN 2
                                         WHEN d.retry_count > 0 OR d.last_error IS NOT NULL THEN 1 ELSE 0 END, d.retry_count] FROM events.outbox_owed d
                       WHERE d.aggregate_type = ANY (ARRAY[u.aggregate_type]) AND d.aggregate_id = u.aggregate_id AND d.subscriber = sqlc.arg(subscriber)::text
                         AND d.next_retry_at < 'infinity' AND d.outbox_id BETWEEN u.id AND u.id
                       ORDER BY d.aggregate_type, d.outbox_id LIMIT 1) END AS owed
            FROM events.outbox u
            WHERE u.aggregate_type = ANY (ARRAY[w.aggregate_type]) AND u.aggregate_id = w.aggregate_id AND u.id BETWEEN w.from_id AND w.to_id
            ORDER BY u.aggregate_type, u.id
            LIMIT sqlc.arg(per_lane)::bigint + 100
        ) a
        WHERE NOT a.marked OR a.owed IS NOT NULL
        ORDER BY a.aggregate_type, a.id
        LIMIT sqlc.arg(per_lane)::bigint
    ) n
    UNION ALL
    SELECT CASE WHEN sqlc.arg(named)::boolean THEN LEAST(l.id, 9223372036854775807 - 1) + 1 ELSE LEAST(
               l.reach,
               (SELECT i.id FROM events.outbox i WHERE i.published_at IS NULL AND i.id > l.id AND i.id <= l.reach ORDER BY i.id LIMIT 1),
               (SELECT d.outbox_id FROM events.outbox_owed d
                WHERE d.aggregate_type = ANY (ARRAY[w.aggregate_type]) AND d.aggregate_id = w.aggregate_id AND d.subscriber = sqlc.arg(subscriber)::text
                  AND d.next_retry_at < 'infinity' AND d.outbox_id > l.id
                ORDER BY d.aggregate_type, d.outbox_id LIMIT 1)) END,
           '', NULL, NULL, 0, 4, false, false, 0
    FROM (
        SELECT u.id, LEAST(LEAST(u.id, 9223372036854775807 - 100000) + 100000, LEAST(GREATEST(u.id, sqlc.arg(sure)::bigint), 9223372036854775807 - 1) + 1) AS reach
        FROM events.outbox u
        WHERE u.aggregate_type = ANY (ARRAY[w.aggregate_type]) AND u.aggregate_id = w.aggregate_id AND u.id BETWEEN w.from_id AND w.to_id
        ORDER BY u.aggregate_type, u.id
        LIMIT 1 OFFSET sqlc.arg(per_lane)::bigint + 99
    ) l
    LIMIT sqlc.arg(per_lane)::bigint
) o
ORDER BY w.lane, o.id;

-- name: ReadPayload :one
-- One payload alone, or NULL: see poller/internal/fetch. Index: outbox_pkey.
SELECT (SELECT o.payload FROM events.outbox o WHERE o.id = sqlc.arg(id)::bigint)::jsonb AS payload;

-- name: FetchDue :many
-- A subscriber's due retries and owed events after a position in (next_retry_at, id). The last row,
-- with id 0, says how long it is until the next one (NULL: none waits), at most a year, and whether
-- there are dead letters. The aggregates of other workers are among them; the time is that of the
-- next retry of this worker if it is one of the next hundred.
-- Indexes: outbox_retry_due_idx, outbox_owed_due_idx.
(SELECT u.id, u.aggregate_type, u.aggregate_id, u.next_retry_at, NULL::bigint AS next_in_us, false AS dead
 FROM ((SELECT d.id, d.aggregate_type, d.aggregate_id, d.next_retry_at
        FROM events.outbox d
        WHERE NOT sqlc.arg(named)::boolean AND d.published_at IS NULL AND d.next_retry_at IS NOT NULL AND d.next_retry_at <= now()
          AND d.next_retry_at >= sqlc.arg(after_time)::timestamptz
          AND (d.next_retry_at, d.id) > (sqlc.arg(after_time)::timestamptz, sqlc.arg(after_id)::bigint)
        ORDER BY d.next_retry_at, d.id
        LIMIT sqlc.arg(page_size)::bigint)
       UNION ALL
       (SELECT d.outbox_id, d.aggregate_type, d.aggregate_id, d.next_retry_at
        FROM events.outbox_owed d
        WHERE d.subscriber = sqlc.arg(subscriber)::text AND d.next_retry_at <= now()
          AND (d.next_retry_at, d.outbox_id) > (sqlc.arg(after_time)::timestamptz, sqlc.arg(after_id)::bigint)
        ORDER BY d.next_retry_at, d.outbox_id
        LIMIT sqlc.arg(page_size)::bigint)) u
 ORDER BY u.next_retry_at, u.id
 LIMIT sqlc.arg(page_size)::bigint)
UNION ALL
SELECT 0, '', '00000000-0000-0000-0000-000000000000'::uuid, NULL,
       (SELECT (LEAST(extract(epoch FROM COALESCE(min(n.at) FILTER (WHERE n.mine), max(n.at)) - now()), 31557600) * 1000000)::bigint
        FROM (SELECT v.next_retry_at AS at, (sqlc.arg(others)::bigint >> (uuid_hash(v.aggregate_id) & 63)) & 1 = 0 AS mine
              FROM ((SELECT w.next_retry_at, w.aggregate_id FROM events.outbox w
                     WHERE NOT sqlc.arg(named)::boolean AND w.published_at IS NULL AND w.next_retry_at > now() AND w.next_retry_at < 'infinity'
                     ORDER BY w.next_retry_at LIMIT 100)
                    UNION ALL
                    (SELECT w.next_retry_at, w.aggregate_id FROM events.outbox_owed w
                     WHERE w.subscriber = sqlc.arg(subscriber)::text AND w.next_retry_at > now() AND w.next_retry_at < 'infinity'
                     ORDER BY w.next_retry_at LIMIT 100)) v
              ORDER BY v.next_retry_at LIMIT CASE sqlc.arg(others)::bigint WHEN 0 THEN 1 ELSE 100 END) n
        HAVING count(*) > 0),
       COALESCE((SELECT true FROM events.outbox x
                 WHERE NOT sqlc.arg(named)::boolean AND x.published_at IS NULL AND x.next_retry_at >= 'infinity'
                 ORDER BY x.next_retry_at DESC LIMIT 1),
                (SELECT true FROM events.outbox_owed x
                 WHERE x.subscriber = sqlc.arg(subscriber)::text AND x.next_retry_at >= 'infinity'
                 ORDER BY x.next_retry_at DESC LIMIT 1), false);
