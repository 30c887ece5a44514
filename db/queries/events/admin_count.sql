-- Counts outstanding deliveries on the server, so that no waiting event is downloaded.
-- internal/operate/states runs these queries after TuneLookups.
--
-- db/queries/README.md explains the terms and the planner hints.

-- name: CountRows :one
-- Like LookOldest without a filter, but returns no ids.
-- Index: outbox_unpublished_idx or outbox_pkey.
SELECT count(*) AS looked, COALESCE(max(scanned.id), 0)::bigint AS last_id
FROM (
    SELECT e.id
    FROM (
        SELECT
            unnest((SELECT sqlc.arg(first_ids)::bigint[])) AS first_id,
            unnest((SELECT sqlc.arg(last_ids)::bigint[])) AS last_id
    ) span
    CROSS JOIN LATERAL (
        SELECT s.id
        FROM events.outbox s
        WHERE s.id BETWEEN span.first_id AND span.last_id
            AND (NOT sqlc.arg(unpublished)::boolean OR s.published_at IS NULL)
        ORDER BY s.id
        LIMIT sqlc.arg(most)::bigint
    ) e
    LIMIT sqlc.arg(most)::bigint
) scanned;

-- name: StartOfNewestUnpublished :one
-- Returns the lowest id among the newest `most` unpublished events.
-- Index: outbox_unpublished_idx.
SELECT COALESCE(min(e.id), 0)::bigint AS id
FROM (
    SELECT u.id
    FROM events.outbox u
    WHERE u.published_at IS NULL
    ORDER BY u.id DESC
    LIMIT sqlc.arg(most)::bigint
) e;

-- name: CountUnmarked :many
-- Counts the events among `ids` that each subscriber has not marked, whatever their type. `member`
-- is a position in the parallel arrays subscribers and sinces, from 1.
--
--   scanned   The events without the subscriber's bit.
--   unmarked  Those that were not published before its `since`.
--   first_id  The first of those that has a usable occurred_at.
--
-- With skip_dead, the dead letters in events.outbox count as unmarked, and their rows are not read.
-- rule:pending
-- Indexes: outbox_unpublished_idx or outbox_pkey, outbox_dead_idx, outbox_mark_pkey.
WITH
dead AS MATERIALIZED (
    SELECT
        count(*) AS events,
        COALESCE(range_agg(int8range(e.id, NULLIF(e.id, 9223372036854775807), '[]')), '{}') AS ids
    FROM unnest(sqlc.arg(ids)::text::int8multirange) AS r (ids)
    CROSS JOIN LATERAL (
        SELECT o.id
        FROM events.outbox o
        WHERE o.id BETWEEN lower(r.ids) AND COALESCE(upper(r.ids) - 1, 9223372036854775807)
            AND o.published_at IS NULL
            AND o.next_retry_at = 'infinity'
        ORDER BY o.id
        OFFSET 0
    ) e
    WHERE sqlc.arg(skip_dead)::boolean
),
-- blocks: the events as bitmaps. No `since` lies between the events of one bitmap.
blocks AS MATERIALIZED (
    SELECT
        e.id >> 10 AS block,
        min(e.published_at) AS published_at,
        e.dated,
        bit_or(set_bit(0::bit(1024), (e.id & 1023)::int, 1)) AS bits
    FROM unnest(sqlc.arg(ids)::text::int8multirange - (SELECT d.ids FROM dead d)) AS r (ids)
    CROSS JOIN LATERAL (
        SELECT
            o.id, COALESCE(o.published_at, 'infinity') AS published_at,
            isfinite(o.occurred_at) AND o.occurred_at <> '0001-01-01Z' AS dated
        FROM events.outbox o
        WHERE o.id BETWEEN lower(r.ids) AND COALESCE(upper(r.ids) - 1, 9223372036854775807)
            AND (NOT sqlc.arg(unpublished)::boolean OR o.published_at IS NULL)
        ORDER BY o.id
        OFFSET 0
    ) e
    GROUP BY 1, 3, width_bucket(
        e.published_at, ARRAY(SELECT unnest(sqlc.arg(sinces)::timestamptz[]) ORDER BY 1)
    )
)
SELECT
    s.member::int AS member,
    COALESCE(c.scanned, 0)::bigint AS scanned,
    (COALESCE(c.unmarked, 0) + (SELECT d.events FROM dead d))::bigint AS unmarked,
    COALESCE(c.first_id, 0)::bigint AS first_id,
    (SELECT o.occurred_at FROM events.outbox o WHERE o.id = c.first_id)::timestamptz AS first_at
FROM (
    SELECT
        generate_subscripts(sqlc.arg(subscribers)::text[], 1) AS member,
        unnest(sqlc.arg(subscribers)::text[]) AS name,
        unnest(sqlc.arg(sinces)::timestamptz[]) AS since
) s
CROSS JOIN LATERAL (
    SELECT
        sum(bit_count(u.bits)) AS scanned,
        sum(bit_count(u.bits)) FILTER (WHERE u.needed) AS unmarked,
        min((u.block << 10) + (NULLIF(position(B'1' IN u.bits), 0) - 1))
            FILTER (WHERE u.needed AND u.dated) AS first_id
    FROM (
        SELECT
            b.block, b.dated,
            b.published_at >= s.since AS needed,
            b.bits & ~COALESCE((
                SELECT k.bits
                FROM events.outbox_mark k
                WHERE k.subscriber = s.name AND k.block = b.block
            ), 0::bit(1024)) AS bits
        FROM blocks b
        OFFSET 0
    ) u
) c;

-- name: CountOwed :many
-- Counts up to `bound` dead letters for each given subscriber, and reports whether its live owed
-- rows reach that bound. It omits the subscribers that have nothing to report.
-- Index: outbox_owed_due_idx.
SELECT c.subscriber::text AS subscriber, c.dead::bigint AS dead, c.capped::boolean AS capped
FROM (
    SELECT
        s.subscriber,
        (
            SELECT count(*)
            FROM (
                SELECT FROM events.outbox_owed x
                WHERE x.subscriber = s.subscriber
                    AND x.next_retry_at >= 'infinity'
                ORDER BY x.next_retry_at
                LIMIT sqlc.arg(bound)::bigint
            ) d
        ) AS dead,
        EXISTS (
            SELECT FROM events.outbox_owed w
            WHERE w.subscriber = s.subscriber
                AND w.next_retry_at < 'infinity'
            ORDER BY w.next_retry_at
            OFFSET sqlc.arg(bound)::bigint - 1
        ) AS capped
    FROM (SELECT unnest(sqlc.arg(subscribers)::text[]) AS subscriber) s
    OFFSET 0
) c
WHERE c.dead > 0 OR c.capped;

-- name: CountDeliveries :many
-- Derives the states of events by the rules of states.Derived, and returns only their sums.
-- TestCountsEqualDerivedStates compares the two.
--
-- It counts all events in `ids`, the unpublished ones in unpublished_ids, and those that are
-- neither published nor dead in live_ids. It adds up to `bound` retries of events.outbox, and as
-- many live owed rows and replayed events for each subscriber.
--
-- A row has either the counts of one scope, or a set of equal failures. Without `detailed`, there
-- are no failures and no due times, and held events count as pending.
--
--   mask    A set of subscribers, with one bit for each of `members`. Bit 0 (`whole`) stands for
--           the event's own row. Masks keep the work from growing with events times subscribers.
--           PostgreSQL cannot hash a bit string, so masks are grouped as text or bytes.
--   scope   A mask to count for. Scope 0 is the total, and 1 has the events that only lack
--           published_at. The others are groups, or single subscribers (`own`).
--   moment  An array of a Unix time and an event id, so that min() finds the earliest event.
--
-- A plain query with one row for each delivery is half as long, but too slow. With 5,000 waiting
-- events it took 0.36 s for 3 subscribers and 1.6 s for 20, where the masks took 0.08 s for both.
-- With 100,000 events and 20 subscribers, it took 69 s instead of 2.1 s.
--
-- Each FULL JOIN forces a hash join. A nested loop would take quadratic time, and the planner
-- cannot estimate these rows.
-- rule:pending
-- Indexes: those of CountUnmarked, Followers, FirstOwedIn, FirstInRetry, OwedOf and RowsInRetry.
WITH
members AS MATERIALIZED (
    SELECT m.*, sqlc.arg(whole)::text::varbit >> m.member AS mask
    FROM (
        SELECT
            generate_subscripts(sqlc.arg(members)::text[], 1) AS member,
            unnest(sqlc.arg(members)::text[]) AS name,
            unnest(sqlc.arg(sinces)::timestamptz[]) AS since -- NULL if it is not registered
    ) m
),

-- Step 1: find the events.

replayed AS MATERIALIZED (
    SELECT s.name, f.events, f.ids
    FROM (SELECT unnest(sqlc.arg(replaying)::text[]) AS name) s
    CROSS JOIN LATERAL (
        SELECT count(*) AS events, array_agg(l.id) AS ids
        FROM (
            SELECT e.id
            FROM events.outbox_owed w
            CROSS JOIN LATERAL (
                SELECT o.id
                FROM events.outbox o
                WHERE o.aggregate_type = ANY (ARRAY[w.aggregate_type])
                    AND o.aggregate_id = w.aggregate_id
                    AND o.id >= w.outbox_id
                ORDER BY o.aggregate_type, o.id
                LIMIT sqlc.arg(bound)::bigint
            ) e
            WHERE w.subscriber = s.name AND w.onward AND isfinite(w.next_retry_at)
            LIMIT sqlc.arg(bound)::bigint
        ) l
    ) f
    WHERE cardinality(sqlc.arg(replaying)::text[]) > 0
),
-- listed: `ids`, and the events of retries and replays. It includes the 1,000 owed rows that are
-- due last, so that a long replay cannot hide a failure.
listed AS MATERIALIZED (
    SELECT sqlc.arg(ids)::text::int8multirange
        + COALESCE(range_agg(int8range(e.id, NULLIF(e.id, 9223372036854775807), '[]')), '{}') AS ids
    FROM (
        SELECT l.outbox_id AS id
        FROM (SELECT unnest(sqlc.arg(owing)::text[]) AS name) s
        CROSS JOIN LATERAL (
            (
                SELECT w.outbox_id
                FROM events.outbox_owed w
                WHERE w.subscriber = s.name AND w.next_retry_at < 'infinity'
                ORDER BY w.next_retry_at, w.outbox_id
                LIMIT sqlc.arg(bound)::bigint
            )
            UNION ALL
            (
                SELECT x.outbox_id
                FROM events.outbox_owed x
                WHERE x.subscriber = s.name AND x.next_retry_at < 'infinity'
                ORDER BY x.next_retry_at DESC, x.outbox_id DESC
                LIMIT 1000
            )
        ) l
        WHERE cardinality(sqlc.arg(owing)::text[]) > 0
        UNION
        SELECT unnest(p.ids) FROM replayed p
        UNION
        (
            SELECT r.id
            FROM events.outbox r
            WHERE sqlc.arg(row_in_retry)::boolean
                AND r.published_at IS NULL
                AND r.next_retry_at < 'infinity'
            ORDER BY r.next_retry_at
            LIMIT sqlc.arg(bound)::bigint
        )
    ) e
),
-- unpublished: the other ids. Dead letters are subtracted through their index, because they can be
-- scattered over a large table, where reading their rows would cost one page each.
unpublished AS MATERIALIZED (
    SELECT sqlc.arg(live_ids)::text::int8multirange
        - COALESCE(range_agg(int8range(e.id, NULLIF(e.id, 9223372036854775807), '[]')), '{}')
        + sqlc.arg(unpublished_ids)::text::int8multirange
        - (SELECT l.ids FROM listed l) AS ids
    FROM unnest(sqlc.arg(live_ids)::text::int8multirange) AS r (ids)
    CROSS JOIN LATERAL (
        SELECT o.id
        FROM events.outbox o
        WHERE o.id BETWEEN lower(r.ids) AND COALESCE(upper(r.ids) - 1, 9223372036854775807)
            AND o.published_at IS NULL
            AND o.next_retry_at = 'infinity'
        ORDER BY o.id
        OFFSET 0
    ) e
    WHERE sqlc.arg(counts_rows)::boolean
),
counted AS MATERIALIZED (
    SELECT
        e.id, e.aggregate_type, e.aggregate_id, e.event_type, e.published_at,
        CASE WHEN NOT sqlc.arg(mirrored)::boolean THEN e.next_retry_at END AS next_retry_at,
        -- Go cannot tell these times from a missing one.
        CASE WHEN isfinite(e.occurred_at) THEN NULLIF(e.occurred_at, '0001-01-01Z') END
            AS occurred_at
    FROM (
        SELECT unnest(l.ids) AS ids, true AS any_state FROM listed l
        UNION ALL
        SELECT unnest(u.ids), false FROM unpublished u
    ) r
    CROSS JOIN LATERAL (
        (
            SELECT
                o.id, o.aggregate_type, o.aggregate_id, o.event_type, o.occurred_at, o.published_at,
                o.next_retry_at
            FROM events.outbox o
            WHERE r.any_state
                AND o.id BETWEEN lower(r.ids) AND COALESCE(upper(r.ids) - 1, 9223372036854775807)
            ORDER BY o.id
        )
        UNION ALL
        (
            SELECT
                p.id, p.aggregate_type, p.aggregate_id, p.event_type, p.occurred_at, p.published_at,
                p.next_retry_at
            FROM events.outbox p
            WHERE NOT r.any_state
                AND p.id BETWEEN lower(r.ids) AND COALESCE(upper(r.ids) - 1, 9223372036854775807)
                AND p.published_at IS NULL
            ORDER BY p.id
        )
    ) e
),

-- Step 2: read their bits, owed rows and blockers.

-- kinds: the events of one block and type. No `since` lies between their values of published_at.
kinds AS MATERIALIZED (
    SELECT
        e.id >> 10 AS block, e.event_type,
        min(e.published_at) AS published_at,
        array_agg(e.id) AS ids
    FROM counted e
    GROUP BY 1, 2, width_bucket(
        e.published_at, ARRAY(SELECT m.since FROM members m WHERE m.since IS NOT NULL ORDER BY 1)
    )
),
-- wanted: the members that want each type, as in SubscribersOfTypes.
wanted AS MATERIALIZED (
    SELECT
        t.event_type,
        ARRAY(
            SELECT array_position(sqlc.arg(members)::text[], s.name)
            FROM events.outbox_subscriber s
            WHERE t.event_type LIKE ANY (s.patterns)
                AND s.name = ANY (sqlc.arg(members)::text[])
        ) AS members
    FROM (SELECT DISTINCT k.event_type FROM kinds k) t
),
-- unprocessed: the subscribers that want an event, and have yet to mark it. Those with equal bits
-- are tested together.
unprocessed AS (
    SELECT u.id, bit_or(u.mask) AS mask
    FROM kinds k
    FULL JOIN wanted t ON t.event_type = k.event_type
    CROSS JOIN LATERAL (
        SELECT unnest(k.ids) AS id, bit_or(f.bits) AS bits, bit_or(f.mask) AS mask
        FROM (
            SELECT
                sqlc.arg(whole)::text::varbit >> m.member AS mask,
                COALESCE((
                    SELECT b.bits
                    FROM events.outbox_mark b
                    WHERE b.subscriber = (sqlc.arg(members)::text[])[m.member] AND b.block = k.block
                ), 0::bit(1024)) AS bits
            FROM unnest(t.members) AS m (member)
            WHERE COALESCE(k.published_at, 'infinity')
                >= (sqlc.arg(sinces)::timestamptz[])[m.member]
            OFFSET 0
        ) f
        WHERE bit_count(f.bits) < 1024
        GROUP BY bit_send(f.bits)
    ) u
    WHERE get_bit(u.bits, (u.id & 1023)::int) = 0
    GROUP BY u.id
),
owed_masks AS (
    SELECT
        w.id,
        bit_or(w.mask) AS mask,
        bit_or(w.mask) FILTER (WHERE w.next_retry_at = 'infinity') AS dead,
        bit_or(w.mask) FILTER (WHERE w.retrying) AS retrying,
        bit_or(w.mask) FILTER (WHERE w.retrying AND w.next_retry_at <= sqlc.arg(now)::timestamptz)
            AS due
    FROM (
        SELECT
            o.outbox_id AS id, o.next_retry_at,
            o.next_retry_at < 'infinity' AND (o.retry_count > 0 OR o.last_error IS NOT NULL)
                AS retrying,
            sqlc.arg(whole)::text::varbit
                >> array_position(sqlc.arg(members)::text[], o.subscriber) AS mask
        FROM events.outbox_owed o
        WHERE sqlc.arg(any_owed)::boolean
            AND o.outbox_id = ANY (ARRAY(SELECT e.id FROM counted e))
        ORDER BY o.outbox_id
    ) w
    GROUP BY w.id
),
blocking AS MATERIALIZED (
    SELECT m.member, m.name FROM members m WHERE m.name = ANY (sqlc.arg(blocking)::text[])
),
-- blockers: each aggregate's first live owed row for each subscriber in `blocking`, as in
-- FirstOwedIn, and its first retry in events.outbox. row_holds has those that wait for that retry.
blockers AS MATERIALIZED (
    SELECT
        b.id, b.failed, b.lacks_after,
        min(a.ids) AS ids,
        bit_or(sqlc.arg(whole)::text::varbit >> b.member) AS mask,
        NULL::varbit AS row_holds
    FROM (
        SELECT e.aggregate_type, e.aggregate_id, array_agg(e.id) AS ids, max(e.id) AS last_id
        FROM counted e
        GROUP BY 1, 2
    ) a
    CROSS JOIN LATERAL (
        SELECT f.id, f.failed, f.lacks_after, s.member
        FROM blocking s
        CROSS JOIN LATERAL (
            SELECT
                w.outbox_id AS id,
                w.retry_count > 0 OR w.last_error IS NOT NULL AS failed,
                CASE
                    WHEN w.onward THEN w.outbox_id
                    WHEN s.name = ANY (sqlc.arg(replaying)::text[]) THEN (
                        SELECT min(ends.outbox_id)
                        FROM (
                            (
                                SELECT x.outbox_id, x.onward
                                FROM events.outbox_owed x
                                WHERE x.aggregate_type = ANY (ARRAY[a.aggregate_type])
                                    AND x.aggregate_id = a.aggregate_id
                                    AND x.subscriber = s.name
                                    AND x.next_retry_at < 'infinity'
                                ORDER BY x.aggregate_type, x.outbox_id
                                LIMIT 1000
                            )
                            UNION ALL
                            (
                                SELECT y.outbox_id, y.onward
                                FROM events.outbox_owed y
                                WHERE y.aggregate_type = ANY (ARRAY[a.aggregate_type])
                                    AND y.aggregate_id = a.aggregate_id
                                    AND y.subscriber = s.name
                                    AND y.next_retry_at < 'infinity'
                                ORDER BY y.aggregate_type DESC, y.outbox_id DESC
                                LIMIT 1000
                            )
                        ) ends
                        WHERE ends.onward
                    )
                END AS lacks_after
            FROM events.outbox_owed w
            WHERE w.aggregate_type = ANY (ARRAY[a.aggregate_type])
                AND w.aggregate_id = a.aggregate_id
                AND w.subscriber = s.name
                AND w.outbox_id < a.last_id
                AND w.next_retry_at < 'infinity'
            ORDER BY w.aggregate_type, w.outbox_id
            LIMIT 1
        ) f
    ) b
    WHERE cardinality(sqlc.arg(blocking)::text[]) > 0
    GROUP BY 1, 2, 3
    UNION ALL
    SELECT lane.id, true, NULL, lane.ids, sqlc.arg(whole)::text::varbit, (
        SELECT bit_or(m.mask)
        FROM members m
        WHERE (
            SELECT get_bit(k.bits, (lane.id & 1023)::int)
            FROM events.outbox_mark k
            WHERE k.subscriber = m.name AND k.block = lane.id >> 10
        ) IS DISTINCT FROM 1
    )
    FROM (
        SELECT
            min(e.id) FILTER (WHERE e.in_retry) AS id,
            array_agg(e.id) FILTER (WHERE NOT e.in_retry) AS ids
        FROM (
            SELECT c.id, c.aggregate_type, c.aggregate_id, false AS in_retry
            FROM counted c
            UNION ALL
            (
                SELECT r.id, r.aggregate_type, r.aggregate_id, true
                FROM events.outbox r
                WHERE r.published_at IS NULL
                    AND r.next_retry_at < 'infinity'
                ORDER BY r.next_retry_at
                OFFSET 0
            )
        ) e
        WHERE sqlc.arg(detailed)::boolean AND sqlc.arg(row_in_retry)::boolean
        GROUP BY e.aggregate_type, e.aggregate_id
    ) lane
    WHERE lane.id < ANY (lane.ids)
),
behind AS (
    SELECT
        e.id,
        bit_or(b.mask) AS mask,
        bit_or(b.mask) FILTER (WHERE b.failed AND sqlc.arg(detailed)::boolean) AS failure,
        bit_or(b.mask & ~COALESCE((
            SELECT bit_or(m.mask)
            FROM members m
            WHERE EXISTS (SELECT FROM events.outbox_stopped t WHERE t.outbox_id = e.id OFFSET 0)
                AND EXISTS (SELECT FROM events.outbox_stop(m.name, e.id))
        ), sqlc.arg(nobody)::text::varbit)) FILTER (WHERE b.lacks_after < e.id) AS onward,
        bit_or(b.row_holds) AS row_holds
    FROM blockers b, unnest(b.ids) AS e (id)
    WHERE b.id < e.id
    GROUP BY e.id
),

-- Step 3: derive the states, once for each class of events with equal facts.

classes AS (
    SELECT
        COALESCE(bit_or(u.mask), sqlc.arg(nobody)::text::varbit) AS unprocessed,
        COALESCE(w.mask::text, sqlc.arg(nobody)::text)::varbit AS owed,
        COALESCE(w.dead::text, sqlc.arg(nobody)::text)::varbit AS owed_dead,
        COALESCE(w.retrying::text, sqlc.arg(nobody)::text)::varbit AS owed_retrying,
        COALESCE(w.due::text, sqlc.arg(nobody)::text)::varbit AS owed_due,
        COALESCE(b.mask::text, sqlc.arg(nobody)::text)::varbit AS behind,
        COALESCE(b.failure::text, sqlc.arg(nobody)::text)::varbit AS behind_failure,
        COALESCE(b.onward::text, sqlc.arg(nobody)::text)::varbit AS behind_onward,
        COALESCE(b.row_holds::text, sqlc.arg(nobody)::text)::varbit AS row_holds,
        CASE WHEN b.onward IS NOT NULL THEN e.event_type END AS replayed_type,
        e.published_at IS NOT NULL AS published,
        CASE
            WHEN e.next_retry_at = 'infinity' THEN 'dead'
            WHEN e.next_retry_at > sqlc.arg(now)::timestamptz THEN 'retrying'
            WHEN e.next_retry_at IS NOT NULL THEN 'due'
        END AS row_failure,
        count(*) AS events,
        min(e.id) AS lowest_id,
        min(e.id) FILTER (WHERE e.occurred_at IS NOT NULL) AS first_id,
        min(e.occurred_at) AS oldest_at,
        array_agg(e.id) AS ids,
        array_agg(e.occurred_at) AS times,
        array_agg(e.aggregate_type) AS aggregate_types,
        array_agg(e.aggregate_id) AS aggregate_ids
    FROM counted e
    FULL JOIN unprocessed u ON u.id = e.id
    FULL JOIN owed_masks w ON w.id = e.id
    FULL JOIN behind b ON b.id = e.id
    GROUP BY
        varbit_send(u.mask), w.mask::text, w.dead::text, w.retrying::text, w.due::text,
        b.mask::text, b.failure::text, b.onward::text, b.row_holds::text, replayed_type, published,
        row_failure
),
derived AS MATERIALIZED (
    SELECT
        c.events, c.lowest_id, c.ids, c.aggregate_types, c.aggregate_ids, c.published,
        c.row_failure, c.owed, c.owed_retrying, c.owed_due, w.from_row,
        d.unmarked | w.from_row AS not_owed,
        (d.unmarked | d.replayed | c.owed | w.from_row) & ~s.dead AS live,
        s.dead | s.row_retrying | c.owed_retrying AS failed,
        s.row_retrying,
        bit_count(d.unmarked | d.replayed | c.owed | w.from_row) = 1 AS single,
        c.behind | s.row_held AS behind,
        c.behind_failure | s.row_held AS held,
        CASE WHEN c.oldest_at IS NOT NULL THEN ARRAY[extract(epoch FROM c.oldest_at), (
            SELECT min(e.id)
            FROM (SELECT unnest(c.ids) AS id, unnest(c.times) AS at) e
            WHERE e.at = c.oldest_at
        )] END AS oldest,
        CASE WHEN c.oldest_at IS NOT NULL THEN ARRAY[
            c.first_id, extract(epoch FROM c.times[array_position(c.ids, c.first_id)])
        ] END AS first
    FROM classes c
    CROSS JOIN LATERAL (
        SELECT
            c.unprocessed & ~c.owed AS unmarked,
            -- The types of an unregistered subscriber are unknown, so any published event counts.
            c.behind_onward & ~c.unprocessed & COALESCE((
                SELECT bit_or(m.mask)
                FROM wanted t, members m
                WHERE c.replayed_type IS NOT NULL
                    AND t.event_type = c.replayed_type
                    AND (m.member = ANY (t.members) OR m.since IS NULL AND c.published)
            ), sqlc.arg(nobody)::text::varbit) AS replayed,
            c.unprocessed & ~c.owed & sqlc.arg(uses_row)::text::varbit
                & CASE WHEN c.row_failure IS NULL THEN c.row_holds ELSE c.unprocessed END AS sharing
        OFFSET 0
    ) d
    -- from_row: the deliveries that take their state from events.outbox. The event as a whole is
    -- one if nobody waits for it, or if nobody shares its failure.
    CROSS JOIN LATERAL (
        SELECT CASE
            WHEN c.published OR NOT sqlc.arg(counts_rows)::boolean
            THEN sqlc.arg(nobody)::text::varbit
            WHEN bit_count(d.unmarked | d.replayed | c.owed) = 0
                OR c.row_failure IS NOT NULL AND bit_count(d.sharing) = 0
            THEN sqlc.arg(whole)::text::varbit
            ELSE d.sharing
        END AS from_row
        OFFSET 0
    ) w
    CROSS JOIN LATERAL (
        SELECT
            CASE WHEN c.row_failure = 'dead' THEN c.owed_dead | w.from_row ELSE c.owed_dead END
                AS dead,
            CASE WHEN c.row_failure <> 'dead' THEN w.from_row ELSE sqlc.arg(nobody)::text::varbit
            END AS row_retrying,
            CASE WHEN get_bit(c.behind, 0) = 1 THEN w.from_row ELSE sqlc.arg(nobody)::text::varbit
            END AS row_held
    ) s
),

-- Step 4: sum up.

-- aggregates: how many aggregates each set of subscribers waits for.
aggregates AS MATERIALIZED (
    SELECT bit_or(a.mask) AS mask, count(*) AS aggregates
    FROM (
        SELECT bit_or(e.mask) AS mask
        FROM (
            SELECT
                d.live AS mask,
                unnest(d.aggregate_types) AS aggregate_type,
                unnest(d.aggregate_ids) AS aggregate_id
            FROM derived d
        ) e
        GROUP BY e.aggregate_type, e.aggregate_id
    ) a
    GROUP BY varbit_send(a.mask)
),
-- holding: how many events of an aggregate each member's first failure holds.
holding AS (
    SELECT e.aggregate_type, e.aggregate_id, m.member, sum(e.events) AS events
    FROM (
        SELECT
            unnest(d.aggregate_types) AS aggregate_type,
            unnest(d.aggregate_ids) AS aggregate_id,
            (d.held & d.live & ~d.failed)::text AS held,
            d.from_row::text AS from_row,
            count(*) AS events
        FROM derived d
        WHERE bit_count(d.held & d.live & ~d.failed) > 0
        GROUP BY 1, 2, 3, 4
    ) e
    CROSS JOIN LATERAL (
        SELECT DISTINCT CASE WHEN substr(e.from_row, i.n, 1) = '1' THEN 0 ELSE i.n - 1 END AS member
        FROM unnest(array_positions(string_to_array(e.held, NULL), '1')) AS i (n)
    ) m
    GROUP BY 1, 2, 3
),
-- scheduled: the deliveries that have a time of their own, which are the live owed rows and the
-- retries in events.outbox. Equal failures share a row.
scheduled AS MATERIALIZED (
    SELECT
        t.member, t.retrying, t.retry_count, t.event_type, t.aggregate_type,
        t.single AND NOT t.retrying AS waits_alone,
        left(t.last_error, sqlc.arg(error_length)::int) AS last_error,
        t.mask::text::varbit AS mask,
        (t.mask & ~t.behind)::text::varbit AS ready,
        count(*) AS events,
        min(t.id) AS first_id,
        sum(h.events) AS held,
        count(h.events) AS blocked,
        min(ARRAY[extract(epoch FROM t.retry_at), t.id])
            FILTER (WHERE t.retry_at IS NOT NULL) AS next_retry,
        min(ARRAY[extract(epoch FROM t.occurred_at), t.id])
            FILTER (WHERE t.retry_at IS NULL AND t.occurred_at IS NOT NULL) AS always_due
    FROM (
        SELECT
            e.id, e.event_type, e.aggregate_type, e.aggregate_id, e.occurred_at, d.behind, d.single,
            w.member, w.retrying, w.retry_count, w.last_error,
            NULLIF(w.next_retry_at, '-infinity') AS retry_at,
            CASE w.member WHEN 0 THEN d.row_retrying ELSE sqlc.arg(whole)::text::varbit >> w.member
            END AS mask
        FROM (
            SELECT unnest(c.ids) AS id, c.behind, c.row_retrying, c.single
            FROM derived c
            WHERE bit_count(c.owed & c.live | c.row_retrying) > 0
        ) d
        CROSS JOIN LATERAL (SELECT o.* FROM events.outbox o WHERE o.id = d.id OFFSET 0) e
        CROSS JOIN LATERAL (
            (
                SELECT
                    array_position(sqlc.arg(members)::text[], x.subscriber) AS member,
                    x.retry_count > 0 OR x.last_error IS NOT NULL AS retrying,
                    x.retry_count, x.last_error, x.next_retry_at
                FROM events.outbox_owed x
                WHERE x.outbox_id = ANY (ARRAY[d.id]) AND x.next_retry_at <> 'infinity'
                ORDER BY x.outbox_id
            )
            UNION ALL
            SELECT 0, true, e.retry_count, e.last_error, e.next_retry_at
            WHERE bit_count(d.row_retrying) > 0
        ) w
    ) t
    FULL JOIN holding h
        ON (h.aggregate_type, h.aggregate_id) = (t.aggregate_type, t.aggregate_id)
            AND h.member = t.member
            AND get_bit(t.behind, t.member) = 0
    WHERE sqlc.arg(detailed)::boolean
    GROUP BY 1, 2, 3, 4, 5, 6, t.last_error, t.mask::text, (t.mask & ~t.behind)::text
),
scopes AS (
    SELECT
        generate_subscripts(sqlc.arg(scopes)::text[], 1) - 1 AS scope,
        unnest(sqlc.arg(scopes)::text[]::varbit[]) AS mask,
        unnest(sqlc.arg(own)::boolean[]) AS own
),
-- sums: an event counts in its worst state among a scope's deliveries.
sums AS (
    SELECT s.scope, s.mask, s.own, c.*
    FROM scopes s
    CROSS JOIN LATERAL (
        SELECT
            sum(d.events) AS undelivered,
            sum(d.events) FILTER (WHERE i.failed) AS failed,
            sum(d.events) FILTER (WHERE NOT i.failed AND i.held) AS held,
            sum(d.events * (bit_count(d.owed_retrying & s.mask) + i.row_retrying::int)) AS retrying,
            sum(d.events * (
                bit_count(d.owed_due & s.mask) + (i.row_retrying AND d.row_failure = 'due')::int
            )) AS due,
            bool_or(NOT d.published) AS blocks,
            min(d.lowest_id) FILTER (WHERE i.not_owed) AS lowest_id,
            min(d.oldest) AS oldest,
            min(d.first) FILTER (WHERE i.not_owed AND NOT i.failed) AS first,
            min(d.oldest) FILTER (WHERE i.ready) AS longest_due
        FROM derived d
        CROSS JOIN LATERAL (
            SELECT
                bit_count(d.failed & s.mask) > 0 AS failed,
                bit_count(d.held & d.live & s.mask) > 0 AS held,
                bit_count(d.row_retrying & s.mask) > 0 AS row_retrying,
                bit_count(d.not_owed & s.mask) > 0 AS not_owed,
                bit_count(d.live & ~(d.behind | d.owed | d.failed) & s.mask) > 0 AS ready
        ) i
        WHERE bit_count(d.live & s.mask) > 0
            AND (s.scope <> 1 OR d.single AND NOT i.failed)
    ) c
    WHERE c.undelivered > 0
)
SELECT json_strip_nulls(json_build_object(
    'Scope', s.scope,
    'Events', s.undelivered,
    'Failed', s.failed,
    'Held', s.held,
    'Retrying', NULLIF(s.retrying, 0),
    'Due', NULLIF(s.due, 0),
    'Oldest', s.oldest,
    'FirstPending', CASE WHEN s.scope = 0 AND s.first IS NOT NULL
        THEN ARRAY[s.first[2], s.first[1]] END,
    'Aggregates', CASE WHEN s.own AND NOT sqlc.arg(detailed)::boolean
        THEN (SELECT sum(a.aggregates) FROM aggregates a WHERE bit_count(a.mask & s.mask) > 0) END,
    'BlocksPublishedAt', CASE WHEN sqlc.arg(detailed)::boolean AND NOT s.own THEN s.blocks END,
    'LowestID', CASE WHEN sqlc.arg(detailed)::boolean AND s.own THEN s.lowest_id END,
    'LongestDue', CASE WHEN sqlc.arg(detailed)::boolean THEN LEAST(s.longest_due, (
        SELECT min(LEAST(t.next_retry, t.always_due))
        FROM scheduled t
        WHERE bit_count(t.ready & s.mask) > 0 AND (s.scope <> 1 OR t.waits_alone)
    )) END,
    'NextRetry', CASE WHEN sqlc.arg(detailed)::boolean AND s.scope = 0 THEN (
        SELECT min(t.next_retry) FROM scheduled t WHERE t.retrying AND t.member IS NOT NULL
    ) END
))::json AS sum
FROM sums s
UNION ALL
SELECT json_build_object('LongReplay', p.name)
FROM replayed p
WHERE p.events = sqlc.arg(bound)::bigint
UNION ALL
(
    SELECT json_strip_nulls(json_build_object('Mask', t.mask, 'Failure', json_build_object(
        'FromEventRow', NULLIF(t.member = 0, false),
        'FirstID', t.first_id,
        'Events', t.events,
        'Held', t.held,
        'Blocked', NULLIF(t.blocked, 0),
        'EventType', t.event_type,
        'AggregateType', t.aggregate_type,
        'RetryCount', t.retry_count,
        'LastError', t.last_error,
        'NextRetry', t.next_retry
    )))
    FROM scheduled t
    WHERE sqlc.arg(detailed)::boolean AND t.retrying AND t.member IS NOT NULL
    ORDER BY t.first_id, t.member
);
