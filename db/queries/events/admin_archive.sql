-- Deletes events that were published longer ago than the retention period. admin/archive.go runs
-- these queries, in one transaction for each page.
--
-- published_at has no index, but events are published roughly in id order. So the archive scans the
-- primary key from its start, and need not read the whole table. The parameter only_look selects a
-- dry run, which takes neither the archive's lock nor row locks.

-- name: TryArchive :one
-- Tries to take the archive's lock, and returns false if another run holds it. It also sets the
-- transaction's timeouts, and selects UTC for the timestamps in saved copies of events.
SELECT (
    set_config('statement_timeout', sqlc.arg(timeout_ms)::bigint::text, true) IS NOT NULL
    AND set_config('jit', 'off', true) IS NOT NULL
    AND set_config('TimeZone', 'UTC', true) IS NOT NULL
    AND set_config('lock_timeout', (sqlc.arg(timeout_ms)::bigint / 2)::text, true) IS NOT NULL
    AND CASE
        WHEN sqlc.arg(only_look)::boolean THEN true
        ELSE pg_try_advisory_xact_lock(
            sqlc.arg(lock_key)::int, 'events.outbox'::regclass::oid::bigint::bit(32)::int
        )
    END
)::boolean AS may;

-- name: ArchiveRange :one
-- Scans up to page_size events with ids above `after`, and locks those that can be deleted.
--
--   last_id  The value of `after` for the next page.
--   expired  The ids to delete. Rows that another transaction has locked are skipped.
--   old      Whether any event was published before the cutoff, even one that must be kept.
--   young    Whether any event both occurred and was published after the cutoff.
--
-- The caller uses `old` and `young` to decide whether later pages can have expired events. The
-- cutoff is now() minus the retention period. An event counts as neither old nor young if it
-- occurred before the cutoff and was published after it, or if its published_at is in the future.
--
-- OFFSET 0 forces an index lookup for each event, instead of a scan of all of events.outbox_owed.
-- rule:pending
-- Indexes: outbox_pkey, outbox_owed_pkey, outbox_owed_aggregate_idx, outbox_mark_pkey.
WITH
page AS MATERIALIZED (
    SELECT
        o.id, o.aggregate_type, o.aggregate_id, o.event_type, o.occurred_at, o.published_at,
        now() - sqlc.arg(retention_us)::bigint * interval '1 microsecond' AS cutoff
    FROM events.outbox o
    WHERE o.id > sqlc.arg(after)::bigint
    ORDER BY o.id
    LIMIT sqlc.arg(page_size)::bigint
),
-- marks: the bits of each subscriber that tracks its own progress, read once for each block.
marks AS MATERIALIZED (
    SELECT u.patterns, u.since, b.block, (
        SELECT m.bits FROM events.outbox_mark m WHERE m.subscriber = u.name AND m.block = b.block
    ) AS bits
    FROM events.outbox_subscriber u,
        (SELECT DISTINCT p.id >> 10 AS block FROM page p WHERE p.published_at < p.cutoff) b
    WHERE u.since < 'infinity'
),
-- range: an old event has expired unless a subscriber still needs it. These must be the rules of
-- the trigger outbox_keep_owed, which DeletePublished skips.
range AS MATERIALIZED (
    SELECT
        page.id,
        page.published_at < page.cutoff AS is_old,
        page.published_at BETWEEN page.cutoff AND now()
            AND page.occurred_at >= page.cutoff AS is_young,
        (page.published_at < page.cutoff) IS TRUE -- A NULL would not skip the lookups.
            -- No subscriber has a retry, dead letter or resend of the event.
            AND NOT EXISTS (
                SELECT FROM events.outbox_owed w
                WHERE w.outbox_id = page.id
                OFFSET 0
            )
            -- No replay that starts at an earlier event of the aggregate includes it.
            AND NOT EXISTS (
                SELECT FROM events.outbox_owed w
                WHERE w.aggregate_type = page.aggregate_type
                    AND w.aggregate_id = page.aggregate_id
                    AND w.next_retry_at < 'infinity'
                    AND w.onward IS NOT FALSE
                    AND w.outbox_id < page.id
                OFFSET 0
            )
            -- It waits neither for a dropped type nor for a standby.
            AND NOT EXISTS (
                SELECT FROM events.outbox_backlog(page.id, page.event_type, page.published_at)
            )
            -- Each subscriber that wants the event has processed it.
            AND page.id NOT IN (
                SELECT p.id
                FROM page p
                JOIN marks m ON m.block = p.id >> 10
                WHERE get_bit(m.bits, (p.id & 1023)::int) IS DISTINCT FROM 1
                    AND p.event_type LIKE ANY (m.patterns)
                    AND p.published_at >= m.since
            ) AS expired
    FROM page
),
-- locked: locks the expired events. A dry run never evaluates this CTE.
locked AS (
    SELECT o.id
    FROM events.outbox o
    WHERE o.id = ANY (ARRAY(SELECT r.id FROM range r WHERE r.expired))
    ORDER BY o.id
    FOR UPDATE SKIP LOCKED
)
SELECT
    count(*) AS scanned,
    COALESCE(max(r.id), 0)::bigint AS last_id,
    COALESCE(bool_or(r.is_young), false)::boolean AS young,
    COALESCE(bool_or(r.is_old), false)::boolean AS old,
    (CASE
        WHEN sqlc.arg(only_look)::boolean THEN ARRAY(
            SELECT e.id
            FROM range e
            WHERE e.expired
            ORDER BY e.id
        )
        ELSE ARRAY(SELECT l.id FROM locked l)
    END)::bigint[] AS expired
FROM range r;

-- name: ExpiredWaits :many
-- Returns the waits that only a deploy or an operator ends, for the events of a page that have
-- outlived the retention. A row stands for one event type that waits for one subscriber: `awaited`
-- has the types of its periods, and is NULL if the subscriber is missing. `events` counts the
-- distinct events of all rows. Without such a subscriber or period, the query reads no event.
-- rule:pending
-- Indexes: outbox_pkey, outbox_mark_pkey.
WITH
page AS MATERIALIZED (
    SELECT e.id, e.event_type, e.published_at
    FROM (
        SELECT o.id, o.event_type, o.occurred_at, o.published_at
        FROM events.outbox o
        WHERE o.id > sqlc.arg(after)::bigint
        ORDER BY o.id
        LIMIT sqlc.arg(page_size)::bigint
    ) e
    WHERE COALESCE(e.published_at, e.occurred_at)
        < (SELECT now() - sqlc.arg(retention_us)::bigint * interval '1 microsecond')
),
missing AS MATERIALIZED (
    SELECT u.name, u.patterns, u.since
    FROM events.outbox_subscriber u
    WHERE u.missing_since IS NOT NULL
),
-- marks: their bits for the page, which are cheaper to read once than for each event.
marks AS MATERIALIZED (
    SELECT m.subscriber, m.block, m.bits
    FROM events.outbox_mark m
    WHERE m.subscriber = ANY (ARRAY(SELECT s.name FROM missing s))
        AND m.block = ANY (ARRAY(SELECT DISTINCT p.id >> 10 FROM page p))
),
waits AS MATERIALIZED (
    SELECT page.id, page.event_type, b.subscriber, false AS is_missing
    FROM page,
        events.outbox_backlog(page.id, page.event_type, page.published_at) AS b (subscriber)
    WHERE EXISTS (SELECT FROM events.outbox_period)
    UNION ALL
    SELECT page.id, page.event_type, s.name, true
    FROM missing s
    CROSS JOIN page
    LEFT JOIN marks m ON m.subscriber = s.name AND m.block = page.id >> 10
    WHERE EXISTS (SELECT FROM missing)
        AND get_bit(m.bits, (page.id & 1023)::int) IS DISTINCT FROM 1
        AND page.event_type LIKE ANY (s.patterns)
        AND COALESCE(page.published_at, 'infinity') >= s.since
)
SELECT
    w.subscriber::text AS subscriber,
    w.event_type::text AS event_type,
    COALESCE(max(p.group_name), '')::text AS group_name,
    array_agg(t.name) FILTER (WHERE t.name IS NOT NULL)::text[] AS awaited,
    (SELECT count(DISTINCT a.id) FROM waits a) AS events
FROM (SELECT DISTINCT d.subscriber, d.event_type, d.is_missing FROM waits d) w
LEFT JOIN events.outbox_period p ON p.subscriber = w.subscriber AND NOT w.is_missing
LEFT JOIN unnest(p.awaited) AS t (name) ON true
GROUP BY w.subscriber, w.event_type, w.is_missing;

-- name: DeletePublished :execrows
-- Deletes the given events if they are published. The caller must have locked them, and then have
-- found them expired in a later ArchiveRange. The trigger outbox_keep_owed trusts that check for
-- this one statement, unless row-level security may have hidden rows from it.
--
-- The (SELECT) hides the array's length from the planner, which might otherwise choose a sequential
-- scan.
-- Index: outbox_pkey.
DELETE FROM events.outbox
WHERE id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
    AND published_at IS NOT NULL
    AND (
        SELECT set_config('outbox.checked_at', CASE
            WHEN row_security_active('events.outbox_subscriber') THEN ''
            WHEN row_security_active('events.outbox_owed') THEN ''
            WHEN row_security_active('events.outbox_period') THEN ''
            ELSE extract(epoch FROM statement_timestamp())::text
        END, true)
    ) IS NOT NULL;
