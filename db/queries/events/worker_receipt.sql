-- A receipt records that a transactional handler has committed its work for an event. The handler's
-- transaction writes it through events.outbox_complete, and settling the success deletes it.

-- name: HasReceipt :one
-- Returns a row if the subscriber's receipt for the event is committed. The query is planned for
-- each event, and EXISTS would make that slower.
-- Index: outbox_receipt_pkey.
SELECT true AS committed
FROM events.outbox_receipt r
WHERE r.outbox_id = sqlc.arg(id)::bigint
    AND r.subscriber = sqlc.arg(subscriber)::text;

-- name: UnsettledReceipts :many
-- Returns the events for which a subscriber has a receipt, and whose type matches its stored
-- patterns but none of `excluded`. Dead letters and replay requests are left out.
-- Indexes: outbox_pkey, outbox_owed_pkey. The few receipts are scanned.
SELECT r.outbox_id
FROM events.outbox_receipt r
JOIN events.outbox_subscriber s ON s.name = r.subscriber
WHERE s.name = sqlc.arg(subscriber)::text
    AND (
        SELECT e.event_type LIKE ANY (s.patterns)
            AND NOT e.event_type LIKE ANY (sqlc.arg(excluded)::text[])
        FROM events.outbox e
        WHERE e.id = r.outbox_id
            AND (s.group_name <> '' OR e.next_retry_at IS DISTINCT FROM 'infinity')
    )
    AND NOT EXISTS (
        SELECT FROM events.outbox_owed w
        WHERE w.outbox_id = r.outbox_id
            AND w.subscriber = s.name
            AND (w.onward OR w.next_retry_at = 'infinity')
    );
