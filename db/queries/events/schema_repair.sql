-- Finds and repairs rows that are missing or orphaned after tables were truncated, swapped or
-- restored. Package migrations runs these queries for `outbox migrate`. The main danger is a reused
-- id: a new event would inherit the state of an old one, and never be delivered.
--
--   swap  An administrator has replaced events.outbox with a new table.
--
-- db/queries/README.md explains the terms and the planner hints.

-- name: MayLookAtRows :one
-- Reports whether the role can see all the rows that RowFaults and MarkFaults read.
SELECT (
    has_table_privilege('events.outbox_receipt', 'SELECT')
    AND has_table_privilege('events.outbox_owed', 'SELECT')
    AND has_table_privilege('events.outbox_mark', 'SELECT')
    AND has_table_privilege('events.outbox_group', 'SELECT')
    AND has_table_privilege('events.outbox_subscriber', 'SELECT')
    AND NOT row_security_active('events.outbox')
)::boolean;

-- name: RowFaults :one
-- Reports which repairs are needed: ForgetStaleReceipts, RestoreSubscribers and RestoreGroups, in
-- the order of the columns.
-- Indexes: outbox_receipt_pkey, outbox_pkey.
SELECT
    EXISTS (
        SELECT FROM events.outbox_receipt r
        WHERE r.outbox_id > (SELECT COALESCE(max(o.id), 0) FROM events.outbox o)
            AND NOT EXISTS (
                SELECT FROM events.outbox_owed w
                WHERE w.subscriber = r.subscriber
                    AND w.outbox_id <= r.outbox_id
            )
    )::boolean AS stale_receipts,
    (
        NOT EXISTS (SELECT FROM events.outbox_subscriber)
        AND EXISTS (SELECT FROM events.outbox_owed w WHERE w.subscriber > '')
    )::boolean AS lost_subscribers,
    EXISTS (
        SELECT FROM events.outbox_subscriber s
        WHERE s.group_name <> ''
            AND s.group_name NOT IN (SELECT g.name FROM events.outbox_group g)
    )::boolean AS lost_groups;

-- name: MarkFaults :one
-- Checks for two signs that bits may belong to earlier events with the same ids.
--
--   rewound   A bit exists for an id that the sequence has not allocated yet. The shift discards
--             the bits up to the highest allocated id.
--   replaced  Bits exist, but the foreign key to events.outbox is gone, so the table was dropped.
--
-- Indexes: outbox_pkey, outbox_mark_pkey.
SELECT
    EXISTS (
        SELECT FROM events.outbox_subscriber s
        JOIN events.outbox_mark m
            ON m.subscriber = s.name
            AND m.block >= highest.id >> 10
        WHERE bit_count(
            m.bits << CASE m.block
                WHEN highest.id >> 10 THEN (highest.id & 1023)::int + 1
                ELSE 0
            END
        ) > 0
    )::boolean AS rewound,
    (
        EXISTS (SELECT FROM events.outbox_mark)
        AND NOT EXISTS (
            SELECT FROM pg_catalog.pg_constraint k
            WHERE k.conrelid = 'events.outbox_owed'::regclass
                AND k.contype = 'f'
        )
    )::boolean AS replaced
FROM (
    SELECT
        GREATEST(max(o.id), pg_sequence_last_value(to_regclass(sqlc.arg(sequence)::text)), 0) AS id
    FROM events.outbox o
) highest;

-- name: PossiblyReissued :many
-- Returns the events that may have inherited a bit through a reused id: all unpublished events, if
-- any bits exist.
-- Index: outbox_unpublished_idx.
SELECT o.id
FROM events.outbox o
WHERE o.published_at IS NULL
    AND EXISTS (SELECT FROM events.outbox_mark);

-- name: ClearMarks :many
-- Clears the bits of the given events, and returns how many it cleared for each subscriber. A bit
-- is kept if the subscriber has an owed row for the same event and aggregate.
WITH
-- chosen: locks the affected blocks, and computes the bits to clear in each.
chosen AS MATERIALIZED (
    SELECT
        k.subscriber, k.block,
        k.bits & c.bits & ~COALESCE((
            SELECT bit_or(set_bit(0::bit(1024), (w.outbox_id & 1023)::int, 1))
            FROM events.outbox_owed w
            JOIN events.outbox o
                ON o.id = w.outbox_id
                AND o.aggregate_type = w.aggregate_type
                AND o.aggregate_id = w.aggregate_id
            WHERE w.outbox_id BETWEEN k.block << 10 AND (k.block << 10) + 1023
                AND w.subscriber || '' = k.subscriber
        ), 0::bit(1024)) AS bits
    FROM (
        SELECT
            u.id >> 10 AS block,
            bit_or(set_bit(0::bit(1024), (u.id & 1023)::int, 1)) AS bits
        FROM unnest(sqlc.arg(ids)::bigint[]) u (id)
        GROUP BY 1
    ) c
    JOIN events.outbox_mark k
        ON k.block = c.block
        AND bit_count(k.bits & c.bits) > 0
    ORDER BY k.subscriber, k.block
    FOR UPDATE OF k
),
-- cleared: clears those bits.
cleared AS (
    UPDATE events.outbox_mark m
    SET bits = m.bits & ~h.bits
    FROM chosen h
    WHERE m.subscriber = h.subscriber
        AND m.block = h.block
)
SELECT n.subscriber, sum(bit_count(n.bits))::bigint AS events
FROM chosen n
WHERE bit_count(n.bits) > 0
GROUP BY n.subscriber
ORDER BY n.subscriber;

-- name: ForgetOrphanedMarks :exec
-- Clears the bits of events that no longer exist. The bits to clear come from one snapshot, so a
-- bit that a worker sets concurrently is kept. The sort makes the query read all events before it
-- locks the first row.
WITH
-- orphaned: for each block, the bits that are set but have no event.
orphaned AS MATERIALIZED (
    SELECT
        k.subscriber, k.block,
        k.bits & ~COALESCE(e.bits, 0::bit(1024)) AS bits
    FROM events.outbox_mark k
    LEFT JOIN (
        SELECT
            o.id >> 10 AS block,
            bit_or(set_bit(0::bit(1024), (o.id & 1023)::int, 1)) AS bits
        FROM events.outbox o
        GROUP BY 1
    ) e ON e.block = k.block
    ORDER BY k.subscriber, k.block
)
UPDATE events.outbox_mark m
SET bits = m.bits & ~h.bits
FROM orphaned h
WHERE m.subscriber = h.subscriber
    AND m.block = h.block
    AND bit_count(h.bits) > 0
    AND EXISTS (SELECT FROM events.outbox_mark);

-- name: ForgetEmptyMarks :exec
-- Deletes the blocks in which no bit is set.
DELETE FROM events.outbox_mark m
WHERE bit_count(m.bits) = 0;

-- name: ForgetStaleReceipts :execrows
-- Deletes up to page_size receipts whose id is above that of the newest event. Receipts have no
-- foreign key, so they can outlive TRUNCATE events.outbox RESTART IDENTITY CASCADE. A handler would
-- then skip the next event with such an id. A receipt is kept if its event may still be owed,
-- because the repair after a swap can bring that event back.
-- Indexes: outbox_receipt_pkey, outbox_pkey.
DELETE FROM events.outbox_receipt d
WHERE (d.outbox_id, d.subscriber) IN (
    SELECT r.outbox_id, r.subscriber
    FROM events.outbox_receipt r
    WHERE r.outbox_id > (SELECT COALESCE(max(o.id), 0) FROM events.outbox o)
        AND NOT row_security_active('events.outbox')
        AND NOT EXISTS (
            SELECT FROM events.outbox_owed w
            WHERE w.subscriber = r.subscriber
                AND w.outbox_id <= r.outbox_id
        )
    LIMIT sqlc.arg(page_size)::bigint
);

-- name: RestoreSubscribers :exec
-- Registers the subscribers that appear only in owed rows or bits. A subscriber called group/name
-- joins that group if it exists, and all others join the unnamed group. In a named group, a
-- subscriber that has lost its bits starts with the unpublished events, as a new one does.
INSERT INTO events.outbox_subscriber (name, group_name, since)
SELECT
    n.subscriber,
    COALESCE(g.name, ''),
    CASE
        WHEN g.name IS NULL THEN 'infinity'
        WHEN EXISTS (SELECT FROM events.outbox_mark k WHERE k.subscriber = n.subscriber)
        THEN '-infinity'
        ELSE now()
    END
FROM (
    SELECT w.subscriber
    FROM events.outbox_owed w
    WHERE w.subscriber NOT IN ('', 'own-poller')
    UNION
    SELECT m.subscriber
    FROM events.outbox_mark m
) n
LEFT JOIN events.outbox_group g ON g.name <> '' AND starts_with(n.subscriber, g.name || '/')
ON CONFLICT (name) DO NOTHING;

-- name: RestoreGroups :exec
-- Registers the groups that subscribers refer to but that have no row, and gives them new numbers.
INSERT INTO events.outbox_group (name, number)
SELECT
    s.group_name,
    (SELECT COALESCE(max(h.number), 0) FROM events.outbox_group h) + row_number() OVER (
        ORDER BY s.group_name
    )
FROM events.outbox_subscriber s
WHERE s.group_name <> ''
    AND s.group_name NOT IN (SELECT g.name FROM events.outbox_group g)
GROUP BY s.group_name;

-- name: BeginNamespace :execrows
-- Is AddNamespace with a random namespace, but does nothing if that would change the public UUID of
-- an event, even a discarded one.
INSERT INTO events.outbox_meta (singleton, namespace, adopted)
SELECT true, gen_random_uuid(), true
WHERE NOT EXISTS (SELECT FROM events.outbox)
    AND NOT EXISTS (SELECT FROM events.outbox_discarded)
ON CONFLICT DO NOTHING;

-- name: FormerTable :one
-- Returns the old table that events.outbox_owed still refers to after a swap, and the columns that
-- can be copied from it. It returns no row if there was no swap.
SELECT
    k.confrelid::regclass::text AS name,
    string_agg(quote_ident(a.attname), ', ')::text AS columns
FROM pg_catalog.pg_constraint k
JOIN pg_catalog.pg_attribute former ON former.attrelid = k.confrelid
JOIN pg_catalog.pg_attribute a
    ON a.attrelid = to_regclass('events.outbox')
    AND a.attname = former.attname
WHERE k.conrelid = to_regclass('events.outbox_owed')
    AND k.conname = 'outbox_owed_outbox_id_fkey'
    AND k.confrelid <> a.attrelid
    AND a.attnum > 0
    AND NOT a.attisdropped
    AND a.attgenerated = ''
GROUP BY k.confrelid;

-- name: ForgetOrphanedAttempts :exec
-- Deletes the failed attempts of events that no longer exist.
DELETE FROM events.outbox_attempt a
WHERE NOT EXISTS (SELECT FROM events.outbox o WHERE o.id = a.outbox_id);

-- name: ForgetOrphanedOwed :many
-- Deletes the owed rows of events that no longer exist, and counts them for each subscriber.
-- Index: outbox_aggregate_idx.
WITH
-- stops: deletes the stops of those events.
stops AS (
    DELETE FROM events.outbox_stopped t
    WHERE NOT EXISTS (SELECT FROM events.outbox o WHERE o.id = t.outbox_id)
),
-- lost: deletes the rows whose id is gone, or now belongs to another aggregate.
lost AS (
    DELETE FROM events.outbox_owed w
    WHERE NOT EXISTS (
        SELECT FROM events.outbox o
        WHERE o.id = w.outbox_id
            AND o.aggregate_type = w.aggregate_type
            AND o.aggregate_id = w.aggregate_id
    )
    RETURNING w.subscriber, w.outbox_id, w.aggregate_type, w.aggregate_id, w.onward, w.request
),
-- moved: moves each deleted onward row to the next event of its aggregate that is published or
-- marked, and is not a dead letter of the subscriber.
moved AS (
    INSERT INTO events.outbox_owed (
        outbox_id, subscriber, aggregate_type, aggregate_id, onward, request
    )
    SELECT DISTINCT ON (1, 2) n.id, l.subscriber, l.aggregate_type, l.aggregate_id, true, l.request
    FROM lost l
    CROSS JOIN LATERAL (
        SELECT e.id
        FROM events.outbox e
        WHERE e.aggregate_type = ANY (ARRAY[l.aggregate_type])
            AND e.aggregate_id = l.aggregate_id
            AND e.id > l.outbox_id
            AND (
                e.published_at IS NOT NULL
                OR EXISTS (SELECT FROM events.outbox_bit(l.subscriber, e.id))
            )
            AND NOT EXISTS (
                SELECT FROM events.outbox_owed x
                WHERE x.outbox_id = e.id
                    AND x.subscriber = l.subscriber
                    AND x.next_retry_at = 'infinity'
            )
            AND NOT EXISTS (SELECT FROM events.outbox_stop(l.subscriber, e.id))
        ORDER BY e.aggregate_type, e.id
        LIMIT 1
    ) n
    WHERE l.onward
    ON CONFLICT (outbox_id, subscriber) DO UPDATE
    SET onward = true
)
SELECT
    lost.subscriber,
    count(*) AS events,
    min(lost.outbox_id)::bigint AS first_id
FROM lost
GROUP BY lost.subscriber
ORDER BY lost.subscriber;

-- name: FunctionAccess :one
-- Describes a function in the schema events. open_definer is true if it is SECURITY DEFINER and
-- every role may execute it.
SELECT
    COALESCE(
        bool_or(p.prosecdef AND has_function_privilege('public', p.oid, 'EXECUTE')), false
    )::boolean AS open_definer,
    COALESCE(bool_or(p.prorettype = 'trigger'::regtype), false)::boolean AS is_trigger
FROM pg_catalog.pg_proc p
WHERE p.pronamespace = to_regnamespace('events')
    AND p.proname = sqlc.arg(name)::text;

-- name: WorkerRoles :many
-- Returns the roles of workers, quoted for GRANT. A role counts as a worker's if it may register
-- subscribers. db/schema/17_privileges.sql uses the same rule.
SELECT (CASE a.grantee
    WHEN 0 THEN 'PUBLIC'
    ELSE a.grantee::regrole::text
END)::text AS role
FROM pg_catalog.pg_class c, aclexplode(COALESCE(c.relacl, acldefault('r', c.relowner))) a
WHERE c.oid = to_regclass('events.outbox_subscriber')
    AND a.privilege_type = 'INSERT'
UNION
SELECT m.roleid::regrole::text
FROM pg_catalog.pg_auth_members m
WHERE m.roleid = 'pg_write_all_data'::regrole;
