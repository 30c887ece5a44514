-- A command holds subscribers while it changes their deliveries, and the workers report their
-- running calls. db/schema/07_stops.sql defines the table, which has only a few rows.

-- name: BeginHold :exec
-- Holds the given subscribers, and deletes the holds that have expired.
WITH expired AS (DELETE FROM events.outbox_hold h WHERE h.expires_at <= now())
INSERT INTO events.outbox_hold (id, subscriber, expires_at)
SELECT
    sqlc.arg(id)::uuid, unnest(sqlc.arg(subscribers)::text[]),
    now() + sqlc.arg(lease_ms)::bigint * interval '1 millisecond';

-- name: RenewHold :many
-- Extends a hold, and returns the workers' reports. It returns no row if the hold has expired.
UPDATE events.outbox_hold h
SET expires_at = now() + sqlc.arg(lease_ms)::bigint * interval '1 millisecond'
WHERE h.id = sqlc.arg(id)::uuid AND h.expires_at > clock_timestamp()
RETURNING h.subscriber, h.noticed, h.running;

-- name: EndHold :exec
-- Ends a hold.
DELETE FROM events.outbox_hold h WHERE h.id = sqlc.arg(id)::uuid;

-- name: ReportHeld :exec
-- Tells the commands that hold a subscriber which events a worker still has in flight, in the
-- partitions of the mask `partitions`.
-- Index: outbox_pkey.
UPDATE events.outbox_hold h
SET noticed = h.noticed | sqlc.arg(partitions)::bigint,
    running = sqlc.arg(running)::bigint[] || ARRAY(
        SELECT e.id
        FROM events.outbox e
        WHERE e.id = ANY (h.running)
            AND (sqlc.arg(partitions)::bigint >> (uuid_hash(e.aggregate_id) & 63)) & 1 = 0
    )
WHERE h.subscriber = sqlc.arg(subscriber)::text;
