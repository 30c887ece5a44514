-- A recall makes an event due whose failure has turned out to be the receiver's fault. It changes
-- only an event that still waits with that retry_count. COALESCE keeps the planner off the indexes
-- of due events.

-- name: RecallRetries :exec
-- Index: outbox_pkey.
UPDATE events.outbox o
SET next_retry_at = now()
WHERE o.id = ANY (ARRAY(
    SELECT w.id
    FROM (SELECT unnest(sqlc.arg(ids)::bigint[]) AS id, unnest(sqlc.arg(retry_counts)::int[]) AS retry_count) r,
    LATERAL (SELECT e.id FROM events.outbox e
             WHERE e.id = r.id AND e.retry_count = r.retry_count AND COALESCE(e.published_at, 'infinity') = 'infinity'
               AND COALESCE(e.next_retry_at, now()) > now() AND isfinite(e.next_retry_at)
             FOR NO KEY UPDATE SKIP LOCKED) w));

-- name: RecallOwed :exec
-- Index: outbox_owed_pkey.
UPDATE events.outbox_owed o
SET next_retry_at = now()
WHERE o.subscriber || '' = sqlc.arg(subscriber)::text AND o.outbox_id = ANY (ARRAY(
    SELECT w.outbox_id
    FROM (SELECT unnest(sqlc.arg(ids)::bigint[]) AS id, unnest(sqlc.arg(retry_counts)::int[]) AS retry_count) r,
    LATERAL (SELECT e.outbox_id FROM events.outbox_owed e
             WHERE e.outbox_id = r.id AND e.subscriber || '' = sqlc.arg(subscriber)::text AND e.retry_count = r.retry_count
               AND COALESCE(e.next_retry_at, now()) > now() AND isfinite(e.next_retry_at)
             FOR NO KEY UPDATE SKIP LOCKED) w));

-- name: HurryRetries :execrows
-- Makes due what waits for its time, a page of events: the only subscriber was resumed. Index:
-- outbox_retry_due_idx, outbox_pkey.
UPDATE events.outbox o
SET next_retry_at = now()
WHERE COALESCE(o.published_at, 'infinity') = 'infinity' AND o.next_retry_at > now() AND o.next_retry_at < 'infinity'
  AND o.id = ANY (ARRAY(
    SELECT w.id FROM events.outbox w
    WHERE w.published_at IS NULL AND w.next_retry_at > now() AND w.next_retry_at < 'infinity'
    ORDER BY w.next_retry_at LIMIT sqlc.arg(page_size)::bigint FOR NO KEY UPDATE SKIP LOCKED));

-- name: HurryOwed :execrows
-- Makes due what waits for its time, a page of a subscriber's events: it was resumed. Index:
-- outbox_owed_due_idx.
UPDATE events.outbox_owed o
SET next_retry_at = now()
WHERE o.subscriber || '' = sqlc.arg(subscriber)::text
  AND o.outbox_id = ANY (ARRAY(
    SELECT w.outbox_id FROM events.outbox_owed w
    WHERE w.subscriber = sqlc.arg(subscriber)::text AND w.next_retry_at > now() AND w.next_retry_at < 'infinity'
    ORDER BY w.next_retry_at LIMIT sqlc.arg(page_size)::bigint FOR NO KEY UPDATE SKIP LOCKED));
