-- Retention: deleting what was published long ago, without reading the table for it. Nothing indexes published_at, but
-- events are published in about the order of their ids, so the archive walks the primary key from its start.

-- name: TryArchive :one
-- Whether this transaction may archive: not while another one does, unless it only looks. The limits, and UTC for the times of what is kept, are this
-- transaction's own.
SELECT (set_config('statement_timeout', sqlc.arg(timeout_ms)::bigint::text, true) IS NOT NULL
    AND set_config('jit', 'off', true) IS NOT NULL
    AND set_config('TimeZone', 'UTC', true) IS NOT NULL
    AND set_config('lock_timeout', (sqlc.arg(timeout_ms)::bigint / 2)::text, true) IS NOT NULL
    AND CASE WHEN sqlc.arg(only_look)::boolean THEN true
             ELSE pg_try_advisory_xact_lock(sqlc.arg(lock_key)::int, 'events.outbox'::regclass::oid::bigint::bit(32)::int) END)::boolean AS may;

-- name: ArchiveRange :one
-- The next rows after an id: how many there are, the last id, their age, and the expired ones.
-- Those are locked, unless it only looks. Rows that somebody else has locked are left out. So are
-- events that are owed, or pending in a named group, as in the trigger outbox_keep_owed.
--
-- The age says whether expired rows can follow, so an old event counts as old even if it must stay.
-- An event that was published late, or at a time that has not come, is neither old nor young.
--
-- OFFSET 0 keeps the planner from reading all of outbox_owed.
-- Indexes: outbox_pkey, outbox_owed_pkey, outbox_owed_aggregate_idx, outbox_mark_pkey.
WITH named AS MATERIALIZED (
    SELECT u.name, u.patterns, u.since FROM events.outbox_subscriber u WHERE u.group_name <> ''
), range AS MATERIALIZED (
    SELECT p.id, p.published_at < p.cutoff AS is_old,
           p.published_at BETWEEN p.cutoff AND now() AND p.occurred_at >= p.cutoff AS is_young,
           p.published_at < p.cutoff
           AND NOT EXISTS (SELECT FROM events.outbox_owed w WHERE w.outbox_id = p.id OFFSET 0)
           AND NOT EXISTS (SELECT FROM events.outbox_owed w
                           WHERE w.aggregate_type = p.aggregate_type AND w.aggregate_id = p.aggregate_id
                             AND w.next_retry_at < 'infinity' AND w.onward IS NOT FALSE AND w.outbox_id < p.id OFFSET 0)
           AND NOT EXISTS (SELECT FROM named s
                           WHERE p.event_type LIKE ANY (s.patterns) AND p.published_at >= s.since
                             AND NOT EXISTS (SELECT FROM events.outbox_bit(s.name, p.id))) AS expired
    FROM (SELECT o.id, o.aggregate_type, o.aggregate_id, o.event_type, o.occurred_at, o.published_at,
                 now() - sqlc.arg(retention_us)::bigint * interval '1 microsecond' AS cutoff
          FROM events.outbox o
          WHERE o.id > sqlc.arg(after)::bigint
          ORDER BY o.id
          LIMIT sqlc.arg(page_size)::bigint) p
), locked AS (
    SELECT o.id FROM events.outbox o
    WHERE o.id = ANY (ARRAY(SELECT r.id FROM range r WHERE r.expired))
    ORDER BY o.id
    FOR UPDATE SKIP LOCKED
)
SELECT count(*) AS scanned,
       COALESCE(max(r.id), 0)::bigint AS last_id,
       COALESCE(bool_or(r.is_young), false)::boolean AS young,
       COALESCE(bool_or(r.is_old), false)::boolean AS old,
       (CASE WHEN sqlc.arg(only_look)::boolean THEN ARRAY(SELECT e.id FROM range e WHERE e.expired ORDER BY e.id)
             ELSE ARRAY(SELECT l.id FROM locked l) END)::bigint[] AS expired
FROM range r;

-- name: DeletePublished :execrows
-- Deletes published events. Index: outbox_pkey.
DELETE FROM events.outbox
WHERE id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[]) AND published_at IS NOT NULL;
