-- Maintains the deliveries that are owed to individual subscribers. poller/internal/fetch and
-- internal/group/roster run these queries.
--
-- db/queries/README.md explains the terms and the planner hints.

-- name: ExpandOnward :many
-- Expands a batch of a subscriber's onward rows into plain rows, and returns the onward rows that
-- it processed. If an aggregate has more events than fit in the batch, its last new row is an
-- onward row, from which a later batch continues. That row's event may be of a type that the
-- subscriber does not want, because events of all types count towards the limit.
--
--   most     The approximate number of rows to write.
--   busy     Aggregates to skip, because their events in flight are not yet recorded as done.
--   others   A bit mask of the partitions to skip, because other workers handle them.
--   only_id  If not NULL, the event of the only row to expand. It must be its aggregate's first.
--
-- rule:pending
-- Indexes: outbox_owed_onward_idx, outbox_owed_aggregate_idx, outbox_owed_pkey,
-- outbox_aggregate_idx, outbox_pkey.
WITH
-- subscription: the subscriber's settings.
subscription AS MATERIALIZED (
    SELECT s.patterns, s.since, s.withheld
    FROM events.outbox_subscriber s
    WHERE s.name = sqlc.arg(subscriber)::text
),
-- locked: the batch of onward rows. `stays` is true for a row to keep: its delivery has failed or
-- is a first one, or the subscriber wants the event's type. The row of a first delivery has no
-- request.
locked AS MATERIALIZED (
    SELECT
        h.outbox_id, h.aggregate_type, h.aggregate_id,
        COALESCE(h.request, gen_random_uuid()) AS request,
        h.last_error IS NOT NULL OR h.request IS NULL
            OR EXISTS (
                SELECT FROM events.outbox e, subscription
                WHERE e.id = h.outbox_id
                    AND e.event_type LIKE ANY (subscription.patterns)
                OFFSET 0
            ) AS stays
    FROM events.outbox_owed h
    WHERE h.subscriber = ANY (ARRAY[sqlc.arg(subscriber)::text])
        AND h.onward
        AND isfinite(h.next_retry_at)
        AND h.outbox_id BETWEEN COALESCE(sqlc.narg(only_id)::bigint, -9223372036854775807 - 1)
            AND COALESCE(sqlc.narg(only_id)::bigint, 9223372036854775807)
        AND (sqlc.arg(others)::bigint >> (uuid_hash(h.aggregate_id) & 63)) & 1 = 0
        AND h.aggregate_id NOT IN (SELECT unnest(sqlc.arg(busy)::uuid[]))
    ORDER BY h.subscriber, h.outbox_id
    LIMIT LEAST(sqlc.arg(most)::bigint / 4 + 1, 200)
    FOR UPDATE OF h SKIP LOCKED
),
-- head: the first of those rows in each aggregate, with an equal share of the limit.
head AS MATERIALIZED (
    SELECT l.*, sqlc.arg(most)::bigint / count(*) OVER () AS most
    FROM locked l
    WHERE l.outbox_id IN (
        SELECT min(k.outbox_id)
        FROM locked k
        GROUP BY k.aggregate_type, k.aggregate_id
    )
),
-- plain: turns the heads that stay into plain rows.
plain AS (
    UPDATE events.outbox_owed o
    SET onward = false
    WHERE o.subscriber || '' = sqlc.arg(subscriber)::text
        AND o.outbox_id = ANY (ARRAY(SELECT h.outbox_id FROM head h WHERE h.stays))
),
-- unwanted: deletes the other heads.
unwanted AS (
    DELETE FROM events.outbox_owed o
    WHERE o.subscriber || '' = sqlc.arg(subscriber)::text
        AND o.outbox_id = ANY (ARRAY(SELECT h.outbox_id FROM head h WHERE NOT h.stays))
),
-- later: adds rows for the later events that the subscriber is already done with, except for its
-- dead letters, and withheld or stopped events. The normal fetch delivers the pending ones.
later AS (
    INSERT INTO events.outbox_owed (
        outbox_id, subscriber, aggregate_type, aggregate_id, onward, request
    )
    SELECT
        n.id,
        sqlc.arg(subscriber)::text,
        h.aggregate_type, h.aggregate_id,
        n.nth = h.most, h.request
    FROM head h
    CROSS JOIN subscription
    CROSS JOIN LATERAL (
        SELECT
            e.id,
            e.event_type LIKE ANY (subscription.patterns) AS wanted,
            row_number() OVER (ORDER BY e.aggregate_type, e.id ROWS UNBOUNDED PRECEDING) AS nth
        FROM events.outbox e
        WHERE e.aggregate_type = ANY (ARRAY[h.aggregate_type])
            AND e.aggregate_id = h.aggregate_id
            AND e.id > h.outbox_id
            AND (e.next_retry_at IS NULL OR NOT e.id <@ subscription.withheld)
            AND (
                e.published_at < subscription.since
                OR EXISTS (SELECT FROM events.outbox_bit(sqlc.arg(subscriber)::text, e.id))
            )
            AND NOT EXISTS (
                SELECT FROM events.outbox_owed x
                WHERE x.outbox_id = ANY (ARRAY[e.id])
                    AND x.subscriber || '' = sqlc.arg(subscriber)::text
                    AND x.next_retry_at = 'infinity'
                ORDER BY x.outbox_id
                OFFSET 0
            )
            AND NOT EXISTS (SELECT FROM events.outbox_stop(sqlc.arg(subscriber)::text, e.id))
        ORDER BY e.aggregate_type, e.id
        LIMIT h.most
    ) n
    WHERE n.wanted
        OR n.nth = h.most
    ON CONFLICT (outbox_id, subscriber) DO NOTHING
)
SELECT h.outbox_id, h.aggregate_type, h.aggregate_id
FROM head h;

-- name: NextOwed :one
-- Returns the event ids of a page of a subscriber's owed rows, after the position (after_time,
-- after_id). last_at is the next_retry_at of the page's last row.
-- Index: outbox_owed_due_idx.
SELECT
    COALESCE(array_agg(page.outbox_id), '{}')::bigint[] AS ids,
    max(page.next_retry_at)::timestamptz AS last_at
FROM (
    SELECT w.outbox_id, w.next_retry_at
    FROM events.outbox_owed w
    WHERE w.subscriber = sqlc.arg(subscriber)::text
        AND (w.next_retry_at, w.outbox_id)
            > (sqlc.arg(after_time)::timestamptz, sqlc.arg(after_id)::bigint)
    ORDER BY w.next_retry_at, w.outbox_id
    LIMIT sqlc.arg(page_size)::bigint
) page;

-- name: NewestAreWanted :one
-- Reports whether one of the 100 newest unclaimed events matches one of the LIKE patterns.
-- Indexes: outbox_owed_due_idx, outbox_pkey.
SELECT EXISTS (
    SELECT FROM (
        SELECT w.outbox_id
        FROM events.outbox_owed w
        WHERE w.subscriber = ''
        ORDER BY w.next_retry_at DESC, w.outbox_id DESC
        LIMIT 100
    ) newest
    WHERE (
        SELECT e.event_type FROM events.outbox e WHERE e.id = newest.outbox_id
    ) LIKE ANY (sqlc.arg(patterns)::text[])
)::boolean;

-- name: OfTypes :many
-- Returns the given ids whose event type matches one of the LIKE patterns.
-- Index: outbox_pkey.
SELECT u.id::bigint
FROM unnest(sqlc.arg(ids)::bigint[]) AS u (id)
WHERE (
    SELECT e.event_type
    FROM events.outbox e
    WHERE e.id = u.id
) LIKE ANY (sqlc.arg(patterns)::text[]);

-- name: ClaimOwed :one
-- Gives unclaimed events to the subscribers that now want them, and returns the number of events.
-- Run HoldRoster first, and pass only ids that OfTypes has returned.
-- Index: outbox_owed_pkey.
WITH
-- wanted: pairs of a subscriber and one of its type patterns.
wanted AS MATERIALIZED (
    SELECT
        unnest(sqlc.arg(wanting)::text[]) AS subscriber,
        unnest(sqlc.arg(wanted_types)::text[]) AS pattern
),
-- claimed: deletes the rows that record the events as unclaimed.
claimed AS (
    DELETE FROM events.outbox_owed o
    WHERE o.subscriber || '' = ''
        AND o.outbox_id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
    RETURNING o.outbox_id, o.aggregate_type, o.aggregate_id
),
-- owed: adds a row for each subscriber that wants the event.
owed AS (
    INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
    SELECT c.outbox_id, w.subscriber, c.aggregate_type, c.aggregate_id, false
    FROM claimed c
    JOIN wanted w
        ON (SELECT e.event_type FROM events.outbox e WHERE e.id = c.outbox_id) LIKE w.pattern
    ON CONFLICT (outbox_id, subscriber) DO NOTHING
)
SELECT count(*)
FROM claimed;

-- name: EndClaims :exec
-- Records that the given subscribers have claimed all unclaimed events of their types.
UPDATE events.outbox_subscriber s
SET claims = false
WHERE s.name = ANY (sqlc.arg(names)::text[]);
