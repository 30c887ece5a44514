-- The queries that the team had before Outbox. Only InsertEvent is needed after the move.

-- name: InsertEvent :exec
INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
VALUES ($1, $2, $3, $4);

-- name: FetchUnpublishedBatch :many
-- An event that has failed ten times is a dead letter.
SELECT *
FROM events.outbox
WHERE published_at IS NULL
  AND (next_retry_at IS NULL OR next_retry_at <= NOW())
  AND retry_count < 10
ORDER BY id ASC
LIMIT 50;

-- name: MarkPublished :exec
UPDATE events.outbox SET published_at = NOW() WHERE id = $1;

-- name: MarkRetry :exec
UPDATE events.outbox
SET retry_count = retry_count + 1,
    last_error = sqlc.arg(last_error)::text,
    next_retry_at = NOW() + interval '1 minute' * power(2, retry_count)
WHERE id = sqlc.arg(id);

-- name: ArchiveOldOutboxEvents :exec
DELETE FROM events.outbox
WHERE published_at IS NOT NULL
  AND published_at < NOW() - INTERVAL '30 days';
