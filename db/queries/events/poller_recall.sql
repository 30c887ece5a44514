-- Makes retries due before their backoff has ended. poller/internal/fetch does so in two cases:
--
--   recall  A failure has turned out to be the fault of the receiving system, not of the event.
--   hurry   An operator has resumed a paused subscriber.
--
-- Each case has two queries, because a retry is stored either in the event's own row or, per
-- subscriber, in events.outbox_owed. All four queries skip locked rows and dead letters
-- (next_retry_at = 'infinity').
--
-- COALESCE, and the empty string appended to `subscriber`, keep the planner from using the indexes
-- of due events for a lookup by id. See the planner hints in db/queries/README.md.

-- name: RecallRetries :exec
-- Makes the given events due now. It changes an event only if it is still waiting, and its
-- retry_count still equals its entry in retry_counts.
-- Index: outbox_pkey.
UPDATE events.outbox o
SET next_retry_at = now()
WHERE o.id = ANY (ARRAY(
    SELECT waiting.id
    FROM
        (
            SELECT
                unnest(sqlc.arg(ids)::bigint[]) AS id,
                unnest(sqlc.arg(retry_counts)::int[]) AS retry_count
        ) recalled,
        LATERAL (
            SELECT e.id
            FROM events.outbox e
            WHERE e.id = recalled.id
                AND e.retry_count = recalled.retry_count
                AND COALESCE(e.published_at, 'infinity') = 'infinity'
                AND COALESCE(e.next_retry_at, now()) > now()
                AND isfinite(e.next_retry_at)
            FOR NO KEY UPDATE SKIP LOCKED
        ) waiting
));

-- name: RecallOwed :exec
-- Like RecallRetries, for a subscriber's rows in events.outbox_owed.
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
                FOR NO KEY UPDATE SKIP LOCKED
            ) waiting
    ));

-- name: HurryRetries :execrows
-- Makes up to page_size waiting retries due now.
-- Indexes: outbox_retry_due_idx, outbox_pkey.
UPDATE events.outbox o
SET next_retry_at = now()
WHERE COALESCE(o.published_at, 'infinity') = 'infinity'
    AND o.next_retry_at > now()
    AND o.next_retry_at < 'infinity'
    AND o.id = ANY (ARRAY(
        SELECT w.id
        FROM events.outbox w
        WHERE w.published_at IS NULL
            AND w.next_retry_at > now()
            AND w.next_retry_at < 'infinity'
        ORDER BY w.next_retry_at
        LIMIT sqlc.arg(page_size)::bigint
        FOR NO KEY UPDATE SKIP LOCKED
    ));

-- name: HurryOwed :execrows
-- Like HurryRetries, for a subscriber's rows in events.outbox_owed.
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
        ORDER BY w.next_retry_at
        LIMIT sqlc.arg(page_size)::bigint
        FOR NO KEY UPDATE SKIP LOCKED
    ));
