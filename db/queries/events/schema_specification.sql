-- The queries of the classic outbox design, with which events.outbox stays compatible
-- (docs/adopting.md). They have the same names as in that design. The worker itself uses the
-- queries in poller_*.sql.

-- name: FetchUnpublishedBatch :many
-- Returns the oldest events that are pending or due for a retry. The classic design's default batch
-- size is 50.
-- Index: outbox_unpublished_idx.
SELECT *
FROM events.outbox
WHERE published_at IS NULL
    AND (next_retry_at IS NULL OR next_retry_at <= NOW())
ORDER BY id ASC
LIMIT sqlc.arg(batch_size)::bigint;

-- name: MarkPublished :exec
-- Records that an event was delivered.
-- Index: outbox_pkey or outbox_unpublished_idx, which are equally good here.
UPDATE events.outbox
SET published_at = NOW()
WHERE id = sqlc.arg(id)
    AND published_at IS NULL;

-- name: MarkRetry :exec
-- Records a failed attempt, and schedules the retry in delay_us microseconds by the database's
-- clock.
-- Index: outbox_pkey or outbox_unpublished_idx.
UPDATE events.outbox
SET retry_count = retry_count + 1,
    last_error = sqlc.arg(last_error)::text,
    next_retry_at = NOW() + sqlc.arg(delay_us)::bigint * interval '1 microsecond'
WHERE id = sqlc.arg(id)
    AND published_at IS NULL;

-- name: ArchiveOldOutboxEvents :execrows
-- Deletes the events that were published more than retention_us microseconds ago. The classic
-- design's retention is 30 days. Dead letters and pending events are never deleted.
DELETE FROM events.outbox
WHERE published_at IS NOT NULL
    AND published_at < NOW() - sqlc.arg(retention_us)::bigint * interval '1 microsecond';
