-- Records the progress of each subscriber, and derives published_at from it. poller/internal/settle
-- runs these queries on the connection pool.
--
-- A (SELECT set_config(...)) IS NOT NULL condition is always true. It changes a setting for the
-- transaction without another round trip. Unless `durable` is set, the commit does not wait for
-- fsync.

-- name: Settle :many
-- Writes a batch of delivery outcomes as bits and owed rows, and returns the owed rows that it
-- wrote. If the stored events may differ from those that were fetched, as after a failover, it
-- writes nothing and returns one row in which `recognised` is false. It does the same unless it
-- finds a receipt for each pair of `receipt_ids` and `receipt_subscribers`, which may be NULL.
-- db/schema/07_progress.sql documents the parameters, at events.outbox_settle. The query fails if
-- the group's subscriptions have changed since the fetch: `subscriber` is any of the worker's
-- subscribers, and `registration` its fencing token (db/schema/09_deploys.sql).
--
-- With an incremental sort, the function would get the order of its bits from the index of the
-- subscribers, and would compare every bit with every subscriber.
SELECT
    (s.subscriber_name IS NOT NULL)::boolean AS recognised,
    COALESCE(s.event_id, 0)::bigint AS id,
    COALESCE(s.subscriber_name, '')::text AS subscriber,
    s.due_at::timestamptz AS due_at
FROM events.outbox_settle(
    sqlc.arg(first_ids)::bigint[],
    sqlc.arg(last_ids)::bigint[],
    sqlc.arg(identities)::bytea,
    CASE
        WHEN sqlc.arg(receipt_ids)::bigint[] IS NULL THEN sqlc.arg(server)::timestamptz
        WHEN NOT EXISTS (
            SELECT unnest(sqlc.arg(receipt_ids)::bigint[]), unnest(sqlc.arg(receipt_subscribers)::text[])
            EXCEPT
            SELECT r.outbox_id, r.subscriber
            FROM events.outbox_receipt r
            WHERE r.outbox_id = ANY (sqlc.arg(receipt_ids)::bigint[])
        ) THEN sqlc.arg(server)::timestamptz
        ELSE '-infinity'
    END,
    sqlc.arg(mark_subscribers)::text[],
    sqlc.arg(mark_blocks)::bigint[],
    sqlc.arg(mark_bits)::text[],
    sqlc.arg(owed_ids)::bigint[],
    sqlc.arg(subscribers)::text[],
    sqlc.arg(old_counts)::int[],
    sqlc.arg(new_counts)::int[],
    sqlc.arg(delays_us)::bigint[],
    sqlc.arg(errors)::text[]
) s
WHERE (
    SELECT
        CASE
            WHEN NOT sqlc.arg(durable)::boolean THEN set_config('synchronous_commit', 'off', true)
            ELSE 'as it is'
        END || set_config('enable_incremental_sort', 'off', true)
    WHERE events.outbox_fence(sqlc.arg(subscriber)::text, sqlc.arg(registration)::bigint)
) IS NOT NULL;

-- name: WantedElsewhere :many
-- Returns the given event types that are wanted by a subscriber other than this worker's (`own`),
-- or that any subscriber has dropped.
SELECT t.name::text
FROM unnest(sqlc.arg(event_types)::text[]) AS t (name)
WHERE EXISTS (
    SELECT FROM events.outbox_subscriber s
    WHERE s.name <> ALL (sqlc.arg(own)::text[])
        AND t.name LIKE ANY (s.patterns)
) OR t.name LIKE ANY (ARRAY(
    SELECT replace(regexp_replace(k.name, E'([\\\\%_])', E'\\\\\\1', 'g'), '*', '%')
    FROM events.outbox_subscriber s, unnest(s.known_types) AS k (name)
    WHERE k.name <> ALL (s.types)
));

-- name: Stamp :one
-- Stamps the finished events between from_id and to_id, and returns their ids. Both ids must be in
-- the same block. An event is finished if it has no owed row, and:
--   - all required subscribers (see below) have marked it, or
--   - at least one has marked it, and the others do not want its type.
--
-- `unclaimed` has the types of the block's events for which MirrorUnclaimed has yet to run.
--
-- FinishedBlocks has the same rule, and TestFinishedBlocksAgreeWithStamp compares the two.
--
--   hooked       Whether this worker runs a hook (the audit or OnPublished) when it stamps.
--   skip_locked  Whether to skip locked events instead of waiting for them.
--
-- Index: outbox_unpublished_idx.
-- rule:pending
WITH
-- required: the subscribers of all groups. There are no rows, so that nothing is stamped, if a row
-- reader sets published_at (rule:mirror), if stamping is reserved for another worker's hook, or
-- while a subscriber is being added (see AddSubscriber). The next review then finds the events.
required AS MATERIALIZED (
    SELECT
        s.patterns,
        COALESCE((
            SELECT m.bits
            FROM events.outbox_mark m
            WHERE m.subscriber = s.name
                AND m.block = sqlc.arg(from_id)::bigint >> 10
        ), 0::bit(1024)) AS bits
    FROM events.outbox_subscriber s
    WHERE NOT EXISTS (SELECT FROM events.outbox_subscriber u WHERE u.since = 'infinity')
        AND NOT EXISTS (
            SELECT FROM events.outbox_group g
            WHERE g.stamps
                AND (g.name <> sqlc.arg(group_name)::text OR NOT sqlc.arg(hooked)::boolean)
        )
        AND (SELECT pg_try_advisory_xact_lock_shared(x'7374616d'::int, 0)) -- "stam"
),
-- lagging: the patterns of the subscribers that lack a bit which another has. Subscribers with the
-- same bits, such as those of a stopped group, share a row.
lagging AS MATERIALIZED (
    SELECT p.bits, array_agg(p.pattern) AS patterns
    FROM (
        SELECT c.bits, unnest(c.patterns) AS pattern
        FROM required c
        WHERE c.bits <> (SELECT bit_or(r.bits) FROM required r)
    ) p
    GROUP BY p.bits
),
owed AS MATERIALIZED (
    SELECT w.outbox_id, w.subscriber
    FROM events.outbox_owed w
    WHERE w.outbox_id BETWEEN sqlc.arg(from_id)::bigint AND sqlc.arg(to_id)::bigint
),
-- stamped: the finished events. The first two branches of the CASE reject unfinished ones.
stamped AS (
    UPDATE events.outbox e
    SET published_at = now()
    WHERE e.published_at IS NULL
        AND e.id BETWEEN sqlc.arg(from_id)::bigint AND sqlc.arg(to_id)::bigint
        AND EXISTS (SELECT FROM required)
        AND CASE
            WHEN e.id IN (SELECT w.outbox_id FROM owed w) THEN false
            WHEN get_bit((SELECT bit_and(c.bits) FROM required c), (e.id & 1023)::int) = 0
                AND (
                    get_bit((SELECT bit_or(c.bits) FROM required c), (e.id & 1023)::int) = 0
                    OR EXISTS (
                        SELECT FROM lagging c
                        WHERE get_bit(c.bits, (e.id & 1023)::int) = 0
                            AND e.event_type LIKE ANY (c.patterns)
                    )
                )
            THEN false
            WHEN sqlc.arg(skip_locked)::boolean THEN EXISTS (
                SELECT FROM events.outbox l
                WHERE l.id = e.id
                FOR NO KEY UPDATE SKIP LOCKED
            )
            ELSE true
        END
        AND (
            SELECT set_config('lock_timeout', '1s', true)
                || CASE
                    WHEN NOT sqlc.arg(durable)::boolean
                    THEN set_config('synchronous_commit', 'off', true)
                    ELSE 'as it is'
                END
        ) IS NOT NULL
    RETURNING e.id
)
SELECT
    array_agg(stamped.id)::bigint[] AS ids,
    (
        SELECT array_agg(DISTINCT e.event_type)
        FROM events.outbox e
        WHERE e.id = ANY (ARRAY(SELECT w.outbox_id FROM owed w WHERE w.subscriber = ''))
            AND num_nulls(e.published_at, e.next_retry_at) = 2
            AND (SELECT max(s.since) < 'infinity' FROM events.outbox_subscriber s) -- rule:mirror
    )::text[] AS unclaimed
FROM stamped;

-- name: MirrorUnclaimed :exec
-- Makes the rows of unclaimed events of the given types show their dead letters. The update of the
-- owed rows changes nothing. It proves that they still exist, and fires the mirror's trigger, which
-- fills in the other columns. The query skips locked events, which the next review finds.
-- Indexes: outbox_pkey, outbox_owed_pkey.
WITH unclaimed AS (
    UPDATE events.outbox_owed w
    SET retry_count = w.retry_count
    WHERE w.subscriber || '' = ''
        AND (SELECT max(s.since) < 'infinity' FROM events.outbox_subscriber s) -- rule:mirror
        AND w.outbox_id = ANY (ARRAY(
            SELECT e.id
            FROM events.outbox e
            WHERE e.id BETWEEN sqlc.arg(from_id)::bigint AND sqlc.arg(to_id)::bigint
                AND COALESCE(e.published_at, 'infinity') = 'infinity'
                AND e.next_retry_at IS NULL
                AND e.event_type || '' = ANY (sqlc.arg(event_types)::text[])
            FOR NO KEY UPDATE SKIP LOCKED
        ))
    RETURNING w.outbox_id
)
UPDATE events.outbox o
SET next_retry_at = 'infinity'
WHERE o.id = ANY (ARRAY(SELECT u.outbox_id FROM unclaimed u));

-- name: NextToStamp :one
-- Returns the next block in which Stamp may find work, or no row. It finds the first unpublished
-- event at or after from_id whose row shows neither a dead letter nor a waiting retry, and from
-- there the first block with bits. If page_size events in a row show one, it starts from the last
-- of them. The subscribers that count are the same as in Stamp.
-- Indexes: outbox_unpublished_idx, outbox_mark_pkey.
SELECT n.block
FROM events.outbox_subscriber s
CROSS JOIN LATERAL (
    SELECT m.block
    FROM events.outbox_mark m
    WHERE m.subscriber = s.name
        AND m.block >= (
            SELECT page.id >> 10
            FROM (
                SELECT
                    u.id, u.next_retry_at,
                    row_number() OVER (ORDER BY u.id ROWS UNBOUNDED PRECEDING) AS nth
                FROM events.outbox u
                WHERE u.published_at IS NULL
                    AND u.id >= sqlc.arg(from_id)::bigint
                ORDER BY u.id
                LIMIT sqlc.arg(page_size)::bigint
            ) page
            WHERE (page.next_retry_at > now()) IS NOT TRUE
                OR page.nth = sqlc.arg(page_size)::bigint
            LIMIT 1
        )
    ORDER BY m.block
    LIMIT 1
) n
WHERE NOT EXISTS (SELECT FROM events.outbox_subscriber u WHERE u.since = 'infinity')
    AND NOT EXISTS (
        SELECT FROM events.outbox_group g
        WHERE g.stamps
            AND (g.name <> sqlc.arg(group_name)::text OR NOT sqlc.arg(hooked)::boolean)
    )
    AND EXISTS (
        SELECT FROM events.outbox_mark k
        WHERE k.subscriber = s.name
        ORDER BY k.block
        OFFSET 0
    )
ORDER BY n.block
LIMIT 1;

-- name: FinishedBlocks :one
-- Reads the first page_size unpublished events from from_id on, and returns the blocks in which
-- Stamp would change or return one of them. Like NextToStamp, which decides whether this worker may
-- stamp at all, it skips failed events. It checks at most most_blocks blocks.
--
-- The result is JSON (see internal/pg/pgjson). `after` is the id after which the search continues.
-- There is no row if nothing is finished and no event follows, as beside a stuck aggregate.
--
-- Events of one type share a row, and so do subscribers with the same bits. The arrays keep the
-- estimated cost below the threshold for JIT.
--
-- A small events.outbox_owed is read once, because the planner would scan it for each event. Its
-- 128 kB hold fewer rows than the limit, which only bounds the estimate.
-- Indexes: outbox_pkey, outbox_owed_pkey, outbox_mark_pkey, and those of events.outbox_scan.
-- rule:pending
WITH
page AS MATERIALIZED (
    SELECT s.unmarked AS ids, s.reached
    FROM events.outbox_scan(
        NULL,
        int8multirange(int8range(sqlc.arg(from_id)::bigint, NULL)),
        true,
        sqlc.arg(page_size)::int
    ) AS s (unmarked, reached)
),
waiting AS MATERIALIZED (
    SELECT
        e.id >> 10 AS block, e.event_type,
        bit_or(set_bit(0::bit(1024), (e.id & 1023)::int, 1)) AS bits
    FROM events.outbox e
    WHERE e.id = ANY ((SELECT p.ids FROM page p)::bigint[])
        AND (e.next_retry_at > now()) IS NOT TRUE
        AND CASE
            WHEN (SELECT pg_relation_size('events.outbox_owed') <= 131072)
            THEN e.id NOT IN (
                SELECT v.outbox_id FROM events.outbox_owed v
                WHERE v.subscriber || '' <> ''
                ORDER BY v.outbox_id
                LIMIT 5000
            )
            ELSE NOT EXISTS (
                SELECT FROM events.outbox_owed w
                WHERE w.outbox_id = ANY (ARRAY[e.id]) AND w.subscriber || '' <> ''
                ORDER BY w.outbox_id
                OFFSET 0
            )
        END
    GROUP BY 1, 2
),
checked AS MATERIALIZED (
    SELECT ARRAY(
        SELECT DISTINCT w.block FROM waiting w ORDER BY 1 LIMIT sqlc.arg(most_blocks)::int
    ) AS blocks
),
progress AS MATERIALIZED (
    SELECT r.block, r.bits, array_agg(r.pattern) AS patterns
    FROM (
        SELECT b.block, unnest(s.patterns || NULL::text) AS pattern, COALESCE((
            SELECT m.bits FROM events.outbox_mark m
            WHERE m.subscriber = s.name AND m.block = b.block
        ), 0::bit(1024)) AS bits
        FROM events.outbox_subscriber s, (SELECT unnest(c.blocks) AS block FROM checked c) b
    ) r
    GROUP BY 1, 2
),
finished AS (
    SELECT w.block
    FROM waiting w
    JOIN progress p ON p.block = w.block
    GROUP BY w.block, w.event_type, w.bits
    HAVING bit_count(w.bits & bit_or(p.bits) & bit_and(CASE
        WHEN w.event_type LIKE ANY (p.patterns) THEN p.bits
        ELSE w.bits
    END)) > 0
)
SELECT json_strip_nulls(to_json(found))::json AS news
FROM (
    SELECT
        (SELECT array_agg(DISTINCT f.block ORDER BY f.block) FROM finished f) AS blocks,
        LEAST(p.reached, c.blocks[sqlc.arg(most_blocks)::int] << 10 | 1023) AS after
    FROM page p, checked c
) found
WHERE found.blocks IS NOT NULL OR found.after IS NOT NULL;

-- name: OtherGroupExists :execrows
-- Returns a row without columns if another group has a subscriber.
SELECT
WHERE EXISTS (
    SELECT FROM events.outbox_subscriber s WHERE s.group_name <> sqlc.arg(group_name)::text
);
