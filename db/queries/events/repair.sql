-- Rows that are missing or left over after tables were emptied, swapped or restored.

-- name: MayLookAtRows :one
SELECT (has_table_privilege('events.outbox_receipt', 'SELECT') AND has_table_privilege('events.outbox_owed', 'SELECT')
        AND has_table_privilege('events.outbox_subscriber', 'SELECT') AND NOT row_security_active('events.outbox'))::boolean;

-- name: RowFaults :one
-- Whether ForgetStaleReceipts and RestoreSubscribers are needed. Index: outbox_receipt_pkey, outbox_pkey.
SELECT EXISTS (SELECT FROM events.outbox_receipt r WHERE r.outbox_id > (SELECT COALESCE(max(o.id), 0) FROM events.outbox o)
                 AND NOT EXISTS (SELECT FROM events.outbox_owed w WHERE w.subscriber = r.subscriber AND w.outbox_id <= r.outbox_id))::boolean AS stale_receipts,
       (NOT EXISTS (SELECT FROM events.outbox_subscriber) AND EXISTS (SELECT FROM events.outbox_owed w WHERE w.subscriber > ''))::boolean AS lost_subscribers;

-- name: ForgetStaleReceipts :exec
-- Receipts have no foreign key, so they outlive TRUNCATE events.outbox RESTART IDENTITY CASCADE. A
-- handler would skip the next event with such an id. An event that is owed can come back after a
-- swap, so its receipt stays. Index: outbox_receipt_pkey, outbox_pkey.
DELETE FROM events.outbox_receipt r
WHERE r.outbox_id > (SELECT COALESCE(max(o.id), 0) FROM events.outbox o) AND NOT row_security_active('events.outbox')
  AND NOT EXISTS (SELECT FROM events.outbox_owed w WHERE w.subscriber = r.subscriber AND w.outbox_id <= r.outbox_id);

-- name: RestoreSubscribers :exec
INSERT INTO events.outbox_subscriber (name)
SELECT DISTINCT w.subscriber FROM events.outbox_owed w WHERE w.subscriber > ''
ON CONFLICT (name) DO NOTHING;

-- name: BeginNamespace :execrows
-- Only if no event has a public id from the lost namespace. Nobody knows any more who made the
-- table: as an adopted one, it survives `migrate down`.
INSERT INTO events.outbox_meta (singleton, namespace, adopted)
SELECT true, gen_random_uuid(), true
WHERE NOT EXISTS (SELECT FROM events.outbox) AND NOT EXISTS (SELECT FROM events.outbox_discarded);

-- name: FormerTable :one
-- The table that events.outbox_owed still refers to after a swap, and the columns that can be copied
-- from there.
SELECT k.confrelid::regclass::text AS name, string_agg(quote_ident(a.attname), ', ')::text AS columns
FROM pg_catalog.pg_constraint k
JOIN pg_catalog.pg_attribute former ON former.attrelid = k.confrelid
JOIN pg_catalog.pg_attribute a ON a.attrelid = to_regclass('events.outbox') AND a.attname = former.attname
WHERE k.conrelid = to_regclass('events.outbox_owed') AND k.conname = 'outbox_owed_outbox_id_fkey' AND k.confrelid <> a.attrelid
  AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''
GROUP BY k.confrelid;

-- name: ForgetOrphanedDeliveries :exec
-- Also those of earlier events with the same ids: a subscriber would miss the new ones.
DELETE FROM events.outbox_delivery d
WHERE NOT EXISTS (SELECT FROM events.outbox o WHERE o.id = d.outbox_id AND o.occurred_at <= d.settled_at);

-- name: ForgetOrphanedAttempts :exec
DELETE FROM events.outbox_attempt a
WHERE NOT EXISTS (SELECT FROM events.outbox o WHERE o.id = a.outbox_id);

-- name: ForgetOrphanedOwed :many
-- Deletes the rows whose events are gone, and counts them. An onward row moves to the next published
-- event of its aggregate. It comes after AwaitOldWorkers. Index: outbox_aggregate_idx.
WITH lost AS (
    DELETE FROM events.outbox_owed w
    WHERE NOT EXISTS (SELECT FROM events.outbox o WHERE o.id = w.outbox_id AND o.aggregate_type = w.aggregate_type AND o.aggregate_id = w.aggregate_id)
    RETURNING w.subscriber, w.outbox_id, w.aggregate_type, w.aggregate_id, w.onward
), moved AS (
    INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
    SELECT DISTINCT n.id, l.subscriber, l.aggregate_type, l.aggregate_id, true
    FROM lost l CROSS JOIN LATERAL (
        SELECT e.id FROM events.outbox e
        WHERE e.aggregate_type = ANY (ARRAY[l.aggregate_type]) AND e.aggregate_id = l.aggregate_id AND e.id > l.outbox_id AND e.published_at IS NOT NULL
          AND NOT EXISTS (SELECT FROM events.outbox_owed x WHERE x.outbox_id = e.id AND x.subscriber = l.subscriber AND x.next_retry_at = 'infinity')
        ORDER BY e.aggregate_type, e.id LIMIT 1) n
    WHERE l.onward
    ON CONFLICT (outbox_id, subscriber) DO UPDATE SET onward = true
)
SELECT lost.subscriber, count(*) AS events, min(lost.outbox_id)::bigint AS first_id
FROM lost
GROUP BY lost.subscriber
ORDER BY lost.subscriber;
