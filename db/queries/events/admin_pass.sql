-- Turns undelivered events into dead letters, for package actions. The order of locks is that of
-- admin_actions.sql.
--
-- db/queries/README.md explains the terms and the planner hints.

-- name: LockEvents :exec
-- Keeps the given events from being published or deleted. Run it before changing their failures,
-- whose mirror takes the same lock. The lock does not conflict with a foreign key check, so it does
-- not wait for the transaction of a hanging handler.
-- Index: outbox_pkey.
SELECT FROM events.outbox o
WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
ORDER BY o.id
FOR NO KEY UPDATE;

-- name: LockOnward :one
-- Locks the given subscribers' onward rows in the aggregates of the given events, so that no worker
-- expands them. An expansion that met a new dead letter would replace it, or lose the rest of its
-- replay. The result is false if a worker has moved one of the rows meanwhile: run it again then.
-- Indexes: outbox_pkey, outbox_owed_aggregate_idx, outbox_owed_pkey.
WITH
-- seen: the onward rows in this statement's snapshot.
seen AS MATERIALIZED (
    SELECT w.outbox_id, w.subscriber
    FROM (
        SELECT DISTINCT o.aggregate_type, o.aggregate_id
        FROM (
            SELECT e.aggregate_type, e.aggregate_id
            FROM events.outbox e
            WHERE e.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
            OFFSET 0
        ) o
    ) a
    CROSS JOIN LATERAL (
        SELECT x.outbox_id, x.subscriber
        FROM events.outbox_owed x
        WHERE x.aggregate_type = ANY (ARRAY[a.aggregate_type])
            AND x.aggregate_id = a.aggregate_id
            AND x.subscriber || '' = ANY (sqlc.arg(subscribers)::text[])
            AND x.next_retry_at < 'infinity'
            AND x.onward
        ORDER BY x.aggregate_type
        OFFSET 0
    ) w
    ORDER BY w.outbox_id, w.subscriber
)
SELECT (count(*) = count(locked.outbox_id))::boolean AS complete
FROM seen s
LEFT JOIN LATERAL (
    SELECT w.outbox_id
    FROM events.outbox_owed w
    WHERE w.outbox_id = ANY (ARRAY[s.outbox_id])
        AND w.subscriber || '' = s.subscriber
        AND w.onward
    ORDER BY w.outbox_id
    FOR UPDATE
) locked ON true;

-- name: PassWaitingEvents :many
-- Makes undelivered events dead letters of the only row reader. If an event or its
-- owed row was blocking the aggregate, the event becomes a retry instead, for PassEvents to finish.
-- It stores no error, because an operator's role may not update last_error.
-- Indexes: outbox_pkey, outbox_owed_pkey.
WITH blocker AS (
    DELETE FROM events.outbox_owed w
    WHERE w.outbox_id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
        AND w.subscriber || '' = sqlc.arg(subscriber)::text
    RETURNING w.outbox_id
)
UPDATE events.outbox o
SET next_retry_at = CASE
        WHEN o.next_retry_at IS NOT NULL OR o.id IN (SELECT b.outbox_id FROM blocker b) THEN now()
        ELSE 'infinity'
    END,
    retry_count = GREATEST(o.retry_count, 10)
WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
RETURNING o.id;

-- name: LockFlags :exec
-- Locks the rows that hold the bits of the given deliveries, and creates those that are missing.
-- Index: outbox_mark_pkey.
INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
SELECT DISTINCT delivery.subscriber, delivery.id >> 10, 0::bit(1024)
FROM (
    SELECT
        unnest((SELECT sqlc.arg(ids)::bigint[])) AS id,
        unnest((SELECT sqlc.arg(subscribers)::text[])) AS subscriber
) delivery
ORDER BY 1, 2
ON CONFLICT (subscriber, block) DO UPDATE
SET bits = m.bits
WHERE false;

-- name: PassWaitingOwed :many
-- Like PassWaitingEvents, with owed rows. An existing owed row only gets an error, for PassOwed to
-- finish. `unmarked` says that the deliveries' bits were not set: run LockFlags first then. If one
-- is set by now, a worker was faster, and the delivery is left out.
-- Indexes: outbox_pkey, outbox_owed_pkey, outbox_mark_pkey.
WITH
-- chosen: the deliveries that still wait.
chosen AS MATERIALIZED (
    SELECT delivery.id, delivery.subscriber
    FROM (
        SELECT
            unnest((SELECT sqlc.arg(ids)::bigint[])) AS id,
            unnest((SELECT sqlc.arg(subscribers)::text[])) AS subscriber
    ) delivery
    WHERE NOT sqlc.arg(unmarked)::boolean
        OR NOT EXISTS (SELECT FROM events.outbox_bit(delivery.subscriber, delivery.id))
),
-- marked: sets their bits.
marked AS (
    INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
    SELECT c.subscriber, c.id >> 10, bit_or(set_bit(0::bit(1024), (c.id & 1023)::int, 1))
    FROM chosen c
    WHERE sqlc.arg(unmarked)::boolean
    GROUP BY 1, 2
    ON CONFLICT (subscriber, block) DO UPDATE
    SET bits = m.bits | EXCLUDED.bits
)
INSERT INTO events.outbox_owed (
    outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, next_retry_at,
    last_error
)
SELECT
    c.id, c.subscriber, o.aggregate_type, o.aggregate_id, false, 10, 'infinity',
    'given up by an operator'
FROM chosen c
CROSS JOIN LATERAL (
    SELECT e.aggregate_type, e.aggregate_id
    FROM events.outbox e
    WHERE e.id = c.id
    OFFSET 0
) o
ON CONFLICT (outbox_id, subscriber) DO UPDATE
SET last_error = COALESCE(outbox_owed.last_error, EXCLUDED.last_error)
RETURNING outbox_id, subscriber;

-- name: PassEvents :many
-- Gives up on row failures that are in retry, so that later events of their aggregates can proceed.
-- It returns the ids of the events that it gave up on.
-- Indexes: outbox_pkey, outbox_aggregate_idx.
WITH
-- passed: turns the retries into dead letters.
passed AS (
    UPDATE events.outbox o
    SET next_retry_at = 'infinity',
        retry_count = GREATEST(o.retry_count, 10)
    WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
        AND COALESCE(o.published_at, 'infinity') = 'infinity'
        AND o.next_retry_at < 'infinity'
        -- rule:mirror
        AND (SELECT max(s.since) < 'infinity' FROM events.outbox_subscriber s) IS NOT TRUE
    RETURNING o.id, o.aggregate_type, o.aggregate_id
),
-- next: makes the next event of each aggregate due, although it never failed. The worker finds it
-- among the due retries, and resumes the aggregate at once.
next AS (
    UPDATE events.outbox o
    SET next_retry_at = now()
    FROM (
        SELECT DISTINCT n.id
        FROM passed p
        CROSS JOIN LATERAL (
            SELECT l.id, l.next_retry_at
            FROM events.outbox l
            WHERE l.aggregate_type = ANY (ARRAY[p.aggregate_type])
                AND l.aggregate_id = p.aggregate_id
                AND l.id > p.id
                AND l.published_at IS NULL
                AND l.next_retry_at IS DISTINCT FROM 'infinity'
            ORDER BY l.aggregate_type, l.id
            LIMIT 1
        ) n
        WHERE n.next_retry_at IS NULL
            AND NOT EXISTS (SELECT FROM passed q WHERE q.id = n.id)
    ) n
    WHERE o.id = n.id
        AND o.published_at IS NULL
        AND o.next_retry_at IS NULL
)
SELECT p.id
FROM passed p;

-- name: PassOwed :many
-- Like PassEvents, for owed rows. Run TuneLookups and LockParts first.
-- IS TRUE makes an IN a hash lookup. As a join, it could compare all pairs of a batch.
-- rule:pending
-- Indexes: outbox_owed_pkey, outbox_owed_aggregate_idx, outbox_aggregate_idx, outbox_mark_pkey.
WITH
-- chosen: the given deliveries that are in retry.
chosen AS MATERIALIZED (
    SELECT w.outbox_id, w.subscriber, w.aggregate_type, w.aggregate_id, w.onward
    FROM events.outbox_owed w
    WHERE w.outbox_id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
        AND w.next_retry_at <> 'infinity'
        AND (w.retry_count > 0 OR w.last_error IS NOT NULL)
        AND (w.outbox_id, w.subscriber) IN (
            SELECT
                unnest((SELECT sqlc.arg(ids)::bigint[])),
                unnest((SELECT sqlc.arg(subscribers)::text[]))
        ) IS TRUE
),
-- passed: turns them into dead letters.
passed AS (
    UPDATE events.outbox_owed w
    SET next_retry_at = 'infinity',
        retry_count = GREATEST(w.retry_count, 10),
        onward = false
    WHERE w.outbox_id = ANY (ARRAY(SELECT c.outbox_id FROM chosen c))
        AND (w.outbox_id, w.subscriber) IN (SELECT c.outbox_id, c.subscriber FROM chosen c) IS TRUE
    RETURNING w.outbox_id
),
-- continued: if a chosen row was an onward row, onward_id is the next event that is not pending.
-- next_owed_id is the aggregate's next owed row that is not a dead letter.
continued AS MATERIALIZED (
    SELECT
        c.outbox_id, c.subscriber, c.aggregate_type, c.aggregate_id,
        s.patterns, s.since, s.withheld,
        (
            SELECT e.id
            FROM events.outbox e
            WHERE c.onward
                AND e.aggregate_type = ANY (ARRAY[c.aggregate_type])
                AND e.aggregate_id = c.aggregate_id
                AND e.id > c.outbox_id
                AND e.event_type LIKE ANY (COALESCE(s.patterns, '{%}'))
                AND (e.next_retry_at IS NULL OR (e.id <@ s.withheld) IS NOT TRUE)
                AND (
                    e.published_at < COALESCE(s.since, 'infinity')
                    OR EXISTS (SELECT FROM events.outbox_bit(s.name, e.id))
                )
                AND NOT EXISTS (
                    SELECT FROM events.outbox_owed x
                    WHERE x.outbox_id = e.id
                        AND x.subscriber || '' = c.subscriber
                        AND x.next_retry_at = 'infinity'
                    OFFSET 0
                )
                AND (e.id, c.subscriber) NOT IN (SELECT x.outbox_id, x.subscriber FROM chosen x)
            ORDER BY e.aggregate_type, e.id
            LIMIT 1
        ) AS onward_id,
        (
            SELECT w.outbox_id
            FROM events.outbox_owed w
            WHERE w.aggregate_type = ANY (ARRAY[c.aggregate_type])
                AND w.aggregate_id = c.aggregate_id
                AND w.subscriber = c.subscriber
                AND w.outbox_id > c.outbox_id
                AND w.next_retry_at < 'infinity'
            ORDER BY w.aggregate_type, w.outbox_id
            LIMIT 1
        ) AS next_owed_id
    FROM chosen c
    LEFT JOIN events.outbox_subscriber s ON s.name = c.subscriber
),
-- next: adds up to two owed rows for each chosen delivery, on later events of its aggregate:
--   - The event onward_id gets an onward row.
--   - The next pending event gets a row that is due now, so that the worker resumes at once. The
--     search ends at the next owed row, which resumes the events after it. So no event is examined
--     twice, however many rows of one aggregate are chosen.
next AS (
    INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
    SELECT DISTINCT successor.id, c.subscriber, c.aggregate_type, c.aggregate_id, successor.onward
    FROM continued c
    CROSS JOIN LATERAL (
        SELECT c.onward_id AS id, true AS onward
        WHERE c.onward_id IS NOT NULL
        UNION ALL
        (
            SELECT e.id, false
            FROM events.outbox e
            WHERE e.aggregate_type = ANY (ARRAY[c.aggregate_type])
                AND e.aggregate_id = c.aggregate_id
                AND e.id > c.outbox_id
                AND e.id <= LEAST(c.onward_id - 1, c.next_owed_id - 1, 9223372036854775807)
                AND e.event_type LIKE ANY (c.patterns)
                AND (e.next_retry_at IS NULL OR (e.id <@ c.withheld) IS NOT TRUE)
                AND (e.published_at < c.since) IS NOT TRUE
                AND NOT EXISTS (SELECT FROM events.outbox_bit(c.subscriber, e.id))
                AND (c.since < 'infinity' OR e.next_retry_at IS DISTINCT FROM 'infinity')
                AND NOT EXISTS (
                    SELECT FROM events.outbox_owed x
                    WHERE x.outbox_id = e.id
                        AND x.subscriber || '' = c.subscriber
                    OFFSET 0
                )
            ORDER BY e.aggregate_type, e.id
            LIMIT 1
        )
    ) successor
    ORDER BY 1, 2
    ON CONFLICT (outbox_id, subscriber) DO UPDATE
    SET onward = outbox_owed.onward OR EXCLUDED.onward
)
SELECT c.outbox_id, c.subscriber
FROM chosen c;

-- name: AnnouncePass :exec
-- Like AnnounceErasure, but only the given subscribers drop their queued events. An empty name
-- stands for the row readers.
UPDATE events.outbox_subscriber s
SET erasures = s.erasures + 1
WHERE s.name = ANY (sqlc.arg(subscribers)::text[])
    OR s.since = 'infinity' AND '' = ANY (sqlc.arg(subscribers)::text[]);
