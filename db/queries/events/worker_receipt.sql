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

-- name: MissingReceipts :many
-- Returns the given deliveries that have no receipt. `position` is the index in the arrays, from 1.
-- `undelivered` says whether events.outbox_complete would let a handler's transaction go ahead.
-- Indexes: outbox_receipt_pkey, outbox_pkey, outbox_mark_pkey, outbox_owed_aggregate_idx.
SELECT
    d.position,
    COALESCE((
        SELECT NOT EXISTS (SELECT FROM events.outbox_bit(d.subscriber, e.id))
            OR EXISTS (
                SELECT FROM events.outbox_owed w
                WHERE w.aggregate_type = e.aggregate_type
                    AND w.aggregate_id = e.aggregate_id
                    AND w.subscriber = d.subscriber
                    AND w.next_retry_at < 'infinity'
                    AND (w.outbox_id = e.id OR w.onward AND w.outbox_id < e.id)
            )
        FROM events.outbox e
        WHERE e.id = d.id
    ), false)::boolean AS undelivered
FROM (
    SELECT
        generate_subscripts(sqlc.arg(ids)::bigint[], 1)::int AS position,
        unnest(sqlc.arg(ids)::bigint[]) AS id,
        unnest(sqlc.arg(subscribers)::text[]) AS subscriber
) d
WHERE (
    SELECT true FROM events.outbox_receipt r WHERE r.outbox_id = d.id AND r.subscriber = d.subscriber
) IS NULL;

-- name: ServerRun :one
-- Returns what identifies the present run of the server: see pgsession.Server.
SELECT
    pg_postmaster_start_time()::timestamptz AS server_started,
    concat(CASE WHEN to_regproc('aurora_version') IS NULL THEN pg_last_wal_replay_lsn() END)::text
        AS server_recovered;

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
    )
    AND NOT EXISTS (
        SELECT FROM events.outbox_owed w
        WHERE w.outbox_id = r.outbox_id
            AND w.subscriber = s.name
            AND (w.onward OR w.next_retry_at = 'infinity')
    );

-- name: DefaultIsolation :one
-- Returns the isolation level that the session has from its database, its role or its URL.
SELECT s.reset_val::text
FROM pg_catalog.pg_settings s
WHERE s.name = 'default_transaction_isolation';
