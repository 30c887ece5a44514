-- Makes retries due before their backoff has ended. poller/internal/fetch does so in two cases:
--
--   recall  A failure has turned out to be the fault of the receiving system, not of the event.
--   hurry   An operator has resumed a paused subscriber.
--
-- Both queries skip dead letters and locked rows. They lock the event before its owed row.
--
-- COALESCE, and the empty string appended to `subscriber`, keep the planner from using the indexes
-- of due events for a lookup by id. See the planner hints in db/queries/README.md.

-- name: RecallOwed :exec
-- Makes a subscriber's retries of the given events due now. It changes one only if it is still
-- waiting, and its retry_count still equals its entry in retry_counts.
-- Index: outbox_owed_pkey.
UPDATE events.outbox_owed o
SET next_retry_at = now()
WHERE o.subscriber || '' = sqlc.arg(subscriber)::text
    AND o.outbox_id = ANY (ARRAY(
        SELECT waiting.outbox_id
        FROM
            (
                SELECT
                    unnest(sqlc.arg(ids)::bigint[]) AS id,
                    unnest(sqlc.arg(retry_counts)::int[]) AS retry_count
            ) recalled,
            LATERAL (
                SELECT e.outbox_id
                FROM events.outbox_owed e
                WHERE e.outbox_id = recalled.id
                    AND e.subscriber || '' = sqlc.arg(subscriber)::text
                    AND e.retry_count = recalled.retry_count
                    AND COALESCE(e.next_retry_at, now()) > now()
                    AND isfinite(e.next_retry_at)
                    AND EXISTS (
                        SELECT FROM events.outbox l WHERE l.id = e.outbox_id
                        FOR NO KEY UPDATE SKIP LOCKED
                    )
                FOR NO KEY UPDATE SKIP LOCKED
            ) waiting
    ));

-- name: HurryOwed :execrows
-- Makes up to page_size of a subscriber's waiting retries due now.
-- Index: outbox_owed_due_idx.
UPDATE events.outbox_owed o
SET next_retry_at = now()
WHERE o.subscriber || '' = sqlc.arg(subscriber)::text
    AND o.outbox_id = ANY (ARRAY(
        SELECT w.outbox_id
        FROM events.outbox_owed w
        WHERE w.subscriber = sqlc.arg(subscriber)::text
            AND w.next_retry_at > now()
            AND w.next_retry_at < 'infinity'
            AND EXISTS (
                SELECT FROM events.outbox l WHERE l.id = w.outbox_id FOR NO KEY UPDATE SKIP LOCKED
            )
        ORDER BY w.next_retry_at
        LIMIT sqlc.arg(page_size)::bigint
        FOR NO KEY UPDATE SKIP LOCKED
    ));
