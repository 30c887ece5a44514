-- A receipt records that a transactional handler has committed its work for an event. The handler's
-- transaction writes it through events.outbox_complete, and settling the success deletes it.

-- name: HasReceipt :one
-- Reports whether the subscriber's receipt for the event is committed.
-- Index: outbox_receipt_pkey.
SELECT EXISTS (
    SELECT FROM events.outbox_receipt r
    WHERE r.outbox_id = sqlc.arg(id)::bigint
        AND r.subscriber = sqlc.arg(subscriber)::text
);
