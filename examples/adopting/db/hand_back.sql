-- Moves a group's unfinished events back to your own poller, by resetting their published_at and
-- retry columns. It is one step of "Go back to the poller" in docs/adopting.md. Replace billing
-- with your group's name in both places.
--
-- The events keep their ids, so your handlers recognise repeats, and other groups do not get them
-- again. A dead letter of any of the group's subscribers becomes a dead letter of the poller. The
-- dead letters of (nobody) become pending events of the poller, in case the worker missed one of
-- its types. A pending event whose retry_count has reached 10 starts again from 0.

BEGIN;
SET LOCAL lock_timeout = '2s';

-- These triggers refuse to clear published_at and to lower retry_count. Other sessions never see
-- them disabled.
ALTER TABLE events.outbox
    DISABLE TRIGGER outbox_keep_published, DISABLE TRIGGER outbox_keep_retry_count;

WITH unfinished AS (
    -- The group's retries and dead letters, and the events that had no subscriber.
    SELECT outbox_id AS id, subscriber <> '' AND next_retry_at = 'infinity' AS dead, last_error
    FROM events.outbox_owed
    WHERE starts_with(subscriber, 'billing/') OR subscriber = ''
    UNION ALL
    -- The events that an unfinished replay has yet to send.
    SELECT e.id, false, NULL
    FROM events.outbox_owed w
    JOIN events.outbox e USING (aggregate_type, aggregate_id)
    JOIN events.outbox_subscriber s ON s.name = w.subscriber
    WHERE starts_with(w.subscriber, 'billing/') AND w.onward AND e.id > w.outbox_id
      AND e.event_type LIKE ANY (s.patterns)
    UNION ALL
    -- The events whose retry_count is left from a dead letter in any group. The poller would skip
    -- them as dead letters of its own.
    SELECT id, false, NULL
    FROM events.outbox
    WHERE published_at IS NULL AND retry_count >= 10 AND next_retry_at IS NULL
), by_event AS (
    SELECT id, bool_or(dead) AS dead, max(last_error) AS last_error FROM unfinished GROUP BY id
)
UPDATE events.outbox e
SET published_at = NULL,
    last_error = coalesce(u.last_error, e.last_error),
    retry_count = CASE WHEN u.dead THEN greatest(e.retry_count, 10)
                       WHEN e.retry_count >= 10 THEN 0 ELSE e.retry_count END,
    next_retry_at = CASE WHEN u.dead THEN timestamptz 'infinity' END
FROM by_event u
WHERE e.id = u.id AND e.next_retry_at IS DISTINCT FROM 'infinity';

-- The poller has these events now. Forgetting the group would leave their rows behind.
DELETE FROM events.outbox_owed WHERE subscriber = '';

ALTER TABLE events.outbox
    ENABLE TRIGGER outbox_keep_published, ENABLE TRIGGER outbox_keep_retry_count;
COMMIT;
