-- Moves undelivered events from one subscriber to another. internal/group/roster runs these
-- queries under the lock of HoldRoster.
--
-- db/queries/README.md explains the terms and the planner hints.

-- name: MayMove :one
-- Reports whether a worker's role has the privileges that only moves and renames need.
SELECT (
    has_table_privilege('events.outbox_subscription', 'SELECT')
    AND has_table_privilege('events.outbox_subscription', 'INSERT')
    AND has_table_privilege('events.outbox_subscriber', 'DELETE')
    AND has_column_privilege('events.outbox_receipt', 'subscriber', 'UPDATE')
    AND has_column_privilege('events.outbox_attempt', 'subscriber', 'UPDATE')
)::boolean;

-- name: UnreadEvents :one
-- Scans a page of events, and returns the ids of those that a subscriber has yet to read and whose
-- type matches `included` but not `excluded`. Pass last_id as after_id to get the next page.
-- rule:pending
-- Indexes: outbox_pkey, outbox_mark_pkey.
WITH
-- reader: the ids to scan.
reader AS MATERIALIZED (
    SELECT
        s.name, s.since,
        events.outbox_checkpoint(s.name)
            * int8multirange(
                int8range(LEAST(sqlc.arg(after_id)::bigint, 9223372036854775806), NULL, '()')
            ) AS ids
    FROM events.outbox_subscriber s
    WHERE s.name = sqlc.arg(subscriber)::text
),
-- page: the next events.
page AS MATERIALIZED (
    SELECT e.id, e.event_type, e.published_at
    FROM reader, events.outbox_ranges(reader.ids) r
    CROSS JOIN LATERAL (
        SELECT a.id, a.event_type, a.published_at
        FROM events.outbox a
        WHERE a.id BETWEEN r.first_id AND r.last_id
        ORDER BY a.id
        LIMIT sqlc.arg(page_size)::bigint
    ) e
    LIMIT sqlc.arg(page_size)::bigint
)
SELECT
    count(*) AS scanned,
    COALESCE(max(e.id), 0)::bigint AS last_id,
    (array_agg(e.id) FILTER (
        WHERE COALESCE(e.published_at, 'infinity') >= reader.since
            AND e.event_type LIKE ANY (sqlc.arg(included)::text[])
            AND NOT e.event_type LIKE ANY (sqlc.arg(excluded)::text[])
            AND NOT EXISTS (SELECT FROM events.outbox_bit(reader.name, e.id))
    ))::bigint[] AS ids
FROM page e, reader;

-- name: ProgressOf :many
-- Returns how far a subscriber has got with each of the given events. types_then has its types
-- at the last time that it still had to process the event. If they match and the event is neither
-- unread, owed nor discarded, it was handled. So it was if `served` is true.
-- history_of and retired_at select the history: the subscriber's own, or one from Retirements.
-- rule:pending
-- Indexes: outbox_pkey, outbox_mark_pkey, outbox_owed_pkey, outbox_receipt_pkey.
WITH
-- history: the subscriber's subscriptions, newest first, limited to the span of the ids.
history AS MATERIALIZED (
    SELECT
        h.types, h.published_from,
        h.unread * span.ids AS unread,
        (h.owed + h.unclaimed) * span.ids AS owed,
        h.ceded * span.ids AS ceded,
        h.inherited * span.ids AS inherited
    FROM
        events.outbox_subscription h,
        (
            SELECT int8multirange(
                int8range(min(u.id), NULLIF(max(u.id), 9223372036854775807), '[]')
            ) AS ids
            FROM unnest(sqlc.arg(ids)::bigint[]) AS u (id)
        ) span
    WHERE h.forgotten_at IS NOT DISTINCT FROM sqlc.narg(retired_at)::timestamptz
        AND h.subscriber = sqlc.arg(history_of)::text
        AND h.unread + h.owed + h.unclaimed + h.ceded + h.inherited && span.ids
    ORDER BY h.recorded_at DESC
)
SELECT
    e.id, e.event_type,
    ((
        COALESCE(e.published_at, 'infinity') >= (
            SELECT s.since FROM events.outbox_subscriber s WHERE s.name = sqlc.arg(subscriber)::text
        )
        AND NOT EXISTS (SELECT FROM events.outbox_bit(sqlc.arg(subscriber)::text, e.id))
    ) IS TRUE)::boolean AS unread,
    EXISTS (
        SELECT FROM events.outbox_mark m
        WHERE m.subscriber = sqlc.arg(subscriber)::text AND m.block = e.id >> 10
            AND get_bit(m.served, (e.id & 1023)::int) = 1
        OFFSET 0
    )::boolean AS served,
    (w.outbox_id IS NOT NULL)::boolean AS owed,
    w.request,
    ((w.retry_count > 0 OR w.last_error IS NOT NULL) IS TRUE)::boolean AS failed,
    EXISTS (
        SELECT FROM events.outbox_receipt r
        WHERE r.outbox_id = e.id AND r.subscriber = sqlc.arg(subscriber)::text
    )::boolean AS receipt,
    (
        SELECT
            CASE WHEN e.id <@ h.ceded THEN '{}' WHEN e.id <@ h.inherited THEN '{*}' ELSE h.types END
        FROM history h
        WHERE e.id <@ h.unread AND COALESCE(e.published_at, 'infinity') >= h.published_from
            OR e.id <@ h.owed OR e.id <@ h.ceded OR e.id <@ h.inherited
        LIMIT 1
    )::text[] AS types_then
FROM events.outbox e
LEFT JOIN LATERAL (
    SELECT o.outbox_id, o.retry_count, o.last_error, o.request
    FROM events.outbox_owed o
    WHERE o.outbox_id = ANY (ARRAY[e.id]) AND o.subscriber || '' = sqlc.arg(subscriber)::text
    ORDER BY o.outbox_id
    OFFSET 0
) w ON true
WHERE e.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
ORDER BY e.id;

-- name: Retirements :many
-- Returns the subscribers that a move or a merge has removed, and that had one of the names that
-- the given subscriber has had.
-- Index: outbox_subscription_pkey.
SELECT h.subscriber, h.forgotten_at
FROM events.outbox_subscription h
WHERE h.forgotten_at IS NOT NULL
    AND h.subscriber IN (
        SELECT own.name
        FROM events.outbox_subscription own
        WHERE own.subscriber = sqlc.arg(subscriber)::text
    )
GROUP BY h.subscriber, h.forgotten_at
HAVING max(h.recorded_at) = max(h.recorded_at) FILTER (WHERE h.types = '{}');

-- name: OweMoved :exec
-- Gives a subscriber owed rows for the given events, each with its entry in `requests`, which is
-- the nil UUID for a first delivery. A row takes the failure of its entry in `givers`, if that
-- subscriber has one. Run LockEvents first.
-- Indexes: outbox_pkey, outbox_owed_pkey.
INSERT INTO events.outbox_owed (
    outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error,
    next_retry_at, request, stopped_type
)
SELECT
    u.id, sqlc.arg(subscriber)::text, e.aggregate_type, e.aggregate_id, false,
    COALESCE(w.retry_count, 0), w.last_error, COALESCE(w.next_retry_at, now()),
    NULLIF(u.request, '00000000-0000-0000-0000-000000000000'),
    CASE u.request WHEN '00000000-0000-0000-0000-000000000000' THEN w.stopped_type END
FROM (
    SELECT
        unnest(sqlc.arg(ids)::bigint[]) AS id,
        unnest(sqlc.arg(givers)::text[]) AS giver,
        unnest(sqlc.arg(requests)::uuid[]) AS request
) u
CROSS JOIN LATERAL (
    SELECT i.aggregate_type, i.aggregate_id FROM events.outbox i WHERE i.id = u.id OFFSET 0
) e
LEFT JOIN LATERAL (
    SELECT o.*
    FROM events.outbox_owed o
    WHERE o.outbox_id = ANY (ARRAY[u.id]) AND o.subscriber || '' = u.giver
    ORDER BY o.outbox_id
    OFFSET 0
) w ON true
ON CONFLICT (outbox_id, subscriber) DO UPDATE
SET retry_count = EXCLUDED.retry_count,
    last_error = EXCLUDED.last_error,
    next_retry_at = EXCLUDED.next_retry_at,
    request = EXCLUDED.request,
    stopped_type = EXCLUDED.stopped_type;

-- name: MarkEvents :exec
-- Sets a subscriber's bits for `ids`, and deletes its owed rows and receipts for `finished`. An
-- event with such a receipt stops being unclaimed, or a later claim would repeat it.
-- Indexes: outbox_owed_pkey, outbox_receipt_pkey, outbox_mark_pkey.
WITH owed AS (
    DELETE FROM events.outbox_owed o
    WHERE o.outbox_id = ANY ((SELECT sqlc.arg(finished)::bigint[])::bigint[])
        AND o.subscriber || '' = sqlc.arg(subscriber)::text
),
receipts AS (
    DELETE FROM events.outbox_receipt r
    WHERE r.outbox_id = ANY ((SELECT sqlc.arg(finished)::bigint[])::bigint[])
        AND r.subscriber = sqlc.arg(subscriber)::text
    RETURNING r.outbox_id
),
unclaimed AS (
    DELETE FROM events.outbox_owed o
    WHERE o.outbox_id = ANY (ARRAY(SELECT r.outbox_id FROM receipts r)) AND o.subscriber || '' = ''
)
INSERT INTO events.outbox_mark AS k (subscriber, block, bits)
SELECT
    sqlc.arg(subscriber)::text,
    u.id >> 10,
    bit_or(set_bit(0::bit(1024), (u.id & 1023)::int, 1))
FROM unnest(sqlc.arg(ids)::bigint[]) AS u (id)
GROUP BY 2
ORDER BY 2
ON CONFLICT (subscriber, block) DO UPDATE
SET bits = k.bits | EXCLUDED.bits;

-- name: RecordMove :exec
-- Adds a row to a subscriber's history with the events that a move has reassigned, if there are
-- any. `types` are the subscriber's types after the move. db/schema/14_subscription_history.sql
-- explains `ceded` and `inherited`.
-- A range cannot end at the highest id, so NULLIF leaves it open.
INSERT INTO events.outbox_subscription (
    subscriber, name, group_name, types, published_from, unread, owed, ceded, inherited
)
SELECT
    s.name, s.name, s.group_name, sqlc.arg(types)::text[], 'infinity', '{}',
    COALESCE(range_agg(e.ids) FILTER (WHERE e.kind = 'owed'), '{}'),
    COALESCE(range_agg(e.ids) FILTER (WHERE e.kind = 'ceded'), '{}'),
    COALESCE(range_agg(e.ids) FILTER (WHERE e.kind = 'inherited'), '{}')
FROM
    events.outbox_subscriber s,
    (
        SELECT u.kind, int8range(u.id, NULLIF(u.id, 9223372036854775807), '[]') AS ids
        FROM (
            SELECT 'owed' AS kind, unnest(sqlc.arg(owed)::bigint[]) AS id
            UNION ALL SELECT 'ceded', unnest(sqlc.arg(ceded)::bigint[])
            UNION ALL SELECT 'inherited', unnest(sqlc.arg(inherited)::bigint[])
        ) u
    ) e
WHERE s.name = sqlc.arg(subscriber)::text
GROUP BY s.name, s.group_name;

-- name: RecordServed :exec
-- Adds a last row to the history of a subscriber without types, with the events that it has
-- received through owed rows, if there are any.
-- Index: outbox_mark_pkey.
INSERT INTO events.outbox_subscription (
    subscriber, name, group_name, types, published_from, unread, served
)
SELECT
    s.name, s.name, s.group_name, '{}', 'infinity', '{}',
    range_agg(int8range(e.id, NULLIF(e.id, 9223372036854775807), '[]'))
FROM events.outbox_subscriber s
JOIN events.outbox_mark m ON m.subscriber = s.name AND m.served IS NOT NULL
CROSS JOIN LATERAL (
    SELECT (m.block << 10) + b.place AS id
    FROM generate_series(0, 1023) AS b (place)
    WHERE get_bit(m.served, b.place) = 1
) e
WHERE s.name = sqlc.arg(subscriber)::text
GROUP BY s.name, s.group_name;

-- name: AddFormerName :exec
-- Remembers a subscriber's name before a rename, so that a program with that name can take it back.
UPDATE events.outbox_subscriber s
SET former_names = s.former_names || sqlc.arg(former_name)::text
WHERE s.name = sqlc.arg(name)::text;

-- name: InheritSettings :exec
-- Adds the pause and the lineage of the subscriber `merged` to those of a subscriber.
UPDATE events.outbox_subscriber s
SET paused_at = LEAST(s.paused_at, m.paused_at),
    withheld = s.withheld + m.withheld,
    known_types = s.known_types || m.known_types,
    former_names = s.former_names || m.former_names,
    links = s.links || m.links
FROM events.outbox_subscriber m
WHERE s.name = sqlc.arg(name)::text AND m.name = sqlc.arg(merged)::text;
