-- Turns undelivered events into dead letters, for package actions. The order of locks is that of
-- admin_actions.sql.
--
-- db/queries/README.md explains the terms and the planner hints.

-- name: LockEvents :exec
-- Keeps the given events from being published or deleted. Run it before changing their failures,
-- whose mirror takes the same lock. The lock does not conflict with a foreign key check, so it does
-- not wait for the transaction of a hanging handler.
-- Index: outbox_pkey.
SELECT FROM events.outbox o
WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
ORDER BY o.id
FOR NO KEY UPDATE;

-- name: LockOnward :one
-- Locks the given subscribers' onward rows in the aggregates of the given events, so that no worker
-- expands them. An expansion that met a new dead letter would replace it, or lose the rest of its
-- replay. The result is false if a worker has moved one of the rows meanwhile: run it again then.
-- Indexes: outbox_pkey, outbox_owed_aggregate_idx, outbox_owed_pkey.
WITH
-- seen: the onward rows in this statement's snapshot.
seen AS MATERIALIZED (
    SELECT w.outbox_id, w.subscriber
    FROM (
        SELECT DISTINCT o.aggregate_type, o.aggregate_id
        FROM (
            SELECT e.aggregate_type, e.aggregate_id
            FROM events.outbox e
            WHERE e.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
            OFFSET 0
        ) o
    ) a
    CROSS JOIN LATERAL (
        SELECT x.outbox_id, x.subscriber
        FROM events.outbox_owed x
        WHERE x.aggregate_type = ANY (ARRAY[a.aggregate_type])
            AND x.aggregate_id = a.aggregate_id
            AND x.subscriber || '' = ANY (sqlc.arg(subscribers)::text[])
            AND x.next_retry_at < 'infinity'
            AND x.onward
        ORDER BY x.aggregate_type
        OFFSET 0
    ) w
    ORDER BY w.outbox_id, w.subscriber
)
SELECT (count(*) = count(locked.outbox_id))::boolean AS complete
FROM seen s
LEFT JOIN LATERAL (
    SELECT w.outbox_id
    FROM events.outbox_owed w
    WHERE w.outbox_id = ANY (ARRAY[s.outbox_id])
        AND w.subscriber || '' = s.subscriber
        AND w.onward
    ORDER BY w.outbox_id
    FOR UPDATE
) locked ON true;

-- name: LockFlags :exec
-- Locks the rows that hold the bits of the given deliveries, and creates those that are missing.
-- No worker can then record an outcome for them.
-- Index: outbox_mark_pkey.
INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
SELECT DISTINCT delivery.subscriber, delivery.id >> 10, 0::bit(1024)
FROM (
    SELECT
        unnest((SELECT sqlc.arg(ids)::bigint[])) AS id,
        unnest((SELECT sqlc.arg(subscribers)::text[])) AS subscriber
) delivery
JOIN events.outbox_subscriber s ON s.name = delivery.subscriber
ORDER BY 1, 2
ON CONFLICT (subscriber, block) DO UPDATE
SET bits = m.bits
WHERE false;

-- name: PassEvents :exec
-- Makes the given events dead letters in their own rows, for a row reader. It stores no error,
-- because an operator's role may not update last_error.
-- Index: outbox_pkey.
UPDATE events.outbox o
SET next_retry_at = 'infinity',
    retry_count = GREATEST(o.retry_count, 10)
WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[]);

-- name: AnnouncePass :exec
-- Like AnnounceErasure, but only the given subscribers read their events again. An empty name
-- stands for the row readers.
UPDATE events.outbox_subscriber s
SET erasures = s.erasures + 1
WHERE s.name = ANY (sqlc.arg(subscribers)::text[])
    OR s.since = 'infinity' AND '' = ANY (sqlc.arg(subscribers)::text[]);

-- name: ReceiptsAmong :many
-- Returns the receipts of the given events. Their transactional handlers have committed.
-- Index: outbox_receipt_pkey.
SELECT r.outbox_id, r.subscriber
FROM events.outbox_receipt r
WHERE r.outbox_id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[]);
