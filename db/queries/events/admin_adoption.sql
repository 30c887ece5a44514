-- Handles the failures in an adopted table: an outbox that a service used to read with a poller of
-- its own. That poller is registered as the subscriber 'own-poller' until an operator retires it.
-- That poller's dead letters, the "adopted" ones, must not be delivered until an operator retries
-- them. Once it is retired, they are owed rows under its name. The callers are the packages actions
-- and roster. See also db/schema/16_adoption.sql and 07_retry_columns.sql.
--
-- db/queries/README.md explains the terms and the planner hints.

-- name: EndPollersAttempts :one
-- Scans a page of unpublished events. Those on which the service's poller has given up, after 10
-- attempts, become dead letters, as in migration 00002. Pass last_id as after_id to get the next
-- page. Run it only while that poller is registered.
-- Indexes: outbox_unpublished_idx, outbox_pkey.
WITH page AS MATERIALIZED (
    SELECT u.id, u.retry_count
    FROM events.outbox u
    WHERE u.published_at IS NULL
        AND u.id > sqlc.arg(after_id)::bigint
    ORDER BY u.id
    LIMIT sqlc.arg(page_size)::bigint
),
ended AS (
    UPDATE events.outbox e
    SET next_retry_at = 'infinity'
    WHERE e.id = ANY (ARRAY(SELECT p.id FROM page p WHERE p.retry_count >= 10))
        AND COALESCE(e.published_at, 'infinity') = 'infinity'
        AND e.next_retry_at IS DISTINCT FROM 'infinity'
)
SELECT
    count(*) AS scanned,
    COALESCE(max(page.id), 0)::bigint AS last_id
FROM page;

-- name: PassDeadLetters :exec
-- Makes a new subscriber skip old dead letters, by marking them. It considers the given events
-- whose own row shows a dead letter, and that the subscriber has not marked:
--   - An event that arrived while the subscriber's worker was a standby is never skipped.
--   - An adopted dead letter is skipped, and recorded as withheld. With all_adopted, each is one.
--   - Another subscriber's dead letter is skipped if it occurred before the time `before`, and no
--     subscriber has yet to read it.
--
-- rule:pending
-- Indexes: outbox_pkey, outbox_mark_pkey.
WITH
-- periods: the ids that arrived while the worker was a standby. See worker_periods.sql.
periods AS MATERIALIZED (
    SELECT range_agg(r.ids) AS unread
    FROM events.outbox_period p, unnest(p.unread) AS r (ids)
    WHERE p.subscriber = sqlc.arg(subscriber)::text
        AND p.served = '{}'
),
-- dead: the candidates. A row failure is adopted if it dates from the time of the service's poller,
-- or if that poller is the only row reader.
dead AS MATERIALIZED (
    SELECT
        e.id, e.occurred_at, e.event_type,
        CASE -- rule:mirror
            WHEN sqlc.arg(all_adopted)::boolean THEN true
            WHEN (SELECT max(s.since) < 'infinity' FROM events.outbox_subscriber s) THEN EXISTS (
                SELECT FROM events.outbox_owed w
                WHERE w.outbox_id = e.id AND w.subscriber || '' = 'own-poller'
                OFFSET 0
            )
            ELSE (e.id <= (SELECT m.adopted_up_to FROM events.outbox_meta m)) IS TRUE
                OR NOT EXISTS (
                    SELECT FROM events.outbox_subscriber u
                    WHERE u.since = 'infinity' AND NOT (u.name = 'own-poller' AND u.types IS NULL)
                )
        END AS adopted
    FROM events.outbox e
    WHERE e.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
        AND COALESCE(e.published_at, 'infinity') = 'infinity'
        AND e.next_retry_at = 'infinity'
        AND NOT EXISTS (SELECT FROM events.outbox_bit(sqlc.arg(subscriber)::text, e.id))
        AND (e.id <@ (SELECT unread FROM periods)) IS NOT TRUE
),
-- marked: sets the bits of the skipped events.
marked AS (
    INSERT INTO events.outbox_mark AS k (subscriber, block, bits)
    SELECT
        sqlc.arg(subscriber)::text,
        d.id >> 10,
        bit_or(set_bit(0::bit(1024), (d.id & 1023)::int, 1))
    FROM dead d
    WHERE d.adopted
        OR d.occurred_at < sqlc.arg(before)::timestamptz AND NOT EXISTS (
            SELECT FROM events.outbox_subscriber s
            WHERE s.since < 'infinity'
                AND s.missing_since IS NULL
                AND d.event_type LIKE ANY (s.patterns)
                AND NOT EXISTS (SELECT FROM events.outbox_bit(s.name, d.id))
        )
    GROUP BY 2
    ORDER BY 2
    ON CONFLICT (subscriber, block) DO UPDATE
    SET bits = k.bits | EXCLUDED.bits
)
UPDATE events.outbox_subscriber s
SET withheld = s.withheld + COALESCE((
    SELECT range_agg(int8range(d.id, NULLIF(d.id, 9223372036854775807), '[]'))
    FROM dead d
    WHERE d.adopted
), '{}')
WHERE s.name = sqlc.arg(subscriber)::text;

-- name: ReleaseWithheld :many
-- Queues withheld dead letters for the subscribers that skipped them, and returns each pair of
-- event and subscriber. Run LockEvents first.
-- Indexes: outbox_pkey, outbox_owed_pkey.
WITH
-- released: each given event, paired with the subscribers that want its type and list it as
-- withheld.
released AS MATERIALIZED (
    SELECT e.id, s.name, e.aggregate_type, e.aggregate_id, e.retry_count, e.last_error
    FROM events.outbox e
    JOIN events.outbox_subscriber s
        ON e.id <@ s.withheld
        AND e.event_type LIKE ANY (s.patterns)
    WHERE e.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
),
-- owed: adds owed rows that are due at once.
owed AS (
    INSERT INTO events.outbox_owed (
        outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error
    )
    SELECT r.id, r.name, r.aggregate_type, r.aggregate_id, false, r.retry_count, r.last_error
    FROM released r
    ORDER BY r.id, r.name
    ON CONFLICT (outbox_id, subscriber) DO NOTHING
),
-- no_longer_withheld: removes the ids from each subscriber's withheld set.
no_longer_withheld AS (
    UPDATE events.outbox_subscriber s
    SET withheld = s.withheld - (
        SELECT range_agg(int8range(r.id, NULLIF(r.id, 9223372036854775807), '[]'))
        FROM released r
        WHERE r.name = s.name
    )
    WHERE s.name IN (SELECT r.name FROM released r)
)
SELECT r.id, r.name
FROM released r
ORDER BY r.id, r.name;

-- name: EndAdopted :many
-- Deletes the given events' adopted dead letters after ReleaseWithheld, and returns the events.
-- Those that no subscriber wants become unclaimed.
-- Indexes: outbox_owed_pkey, outbox_pkey.
WITH ended AS (
    DELETE FROM events.outbox_owed w
    WHERE w.outbox_id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
        AND w.subscriber || '' = 'own-poller'
        AND NOT EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.name = 'own-poller')
    RETURNING w.outbox_id, w.aggregate_type, w.aggregate_id
),
-- unclaimed: the trigger outbox_check_owed refuses the events that have a subscriber.
unclaimed AS (
    INSERT INTO events.outbox_owed (
        outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error,
        next_retry_at
    )
    SELECT
        d.outbox_id, '', d.aggregate_type, d.aggregate_id, false, 10,
        'no subscriber for event type "'
            || (SELECT left(e.event_type, 200) FROM events.outbox e WHERE e.id = d.outbox_id)
            || '"',
        'infinity'
    FROM ended d
    ORDER BY d.outbox_id
    ON CONFLICT (outbox_id, subscriber) DO NOTHING
    RETURNING outbox_id
)
SELECT d.outbox_id, (d.outbox_id IN (SELECT u.outbox_id FROM unclaimed u))::boolean AS unclaimed
FROM ended d;

-- name: KeepPollersEvents :exec
-- Records the retired poller's pending events as unclaimed if no subscriber wants them. Otherwise
-- the groups, which have skipped those events, would set published_at and leave no sign that
-- they were never delivered. The query applies only if no row reader remains.
-- Index: outbox_unpublished_idx.
INSERT INTO events.outbox_owed (
    outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error,
    next_retry_at
)
SELECT
    e.id, '', e.aggregate_type, e.aggregate_id, false, 10,
    'no subscriber for event type "' || left(e.event_type, 200) || '"',
    'infinity'
FROM events.outbox e
WHERE e.published_at IS NULL
    AND e.next_retry_at IS DISTINCT FROM 'infinity'
    AND (SELECT max(s.since) < 'infinity' FROM events.outbox_subscriber s) -- rule:mirror
    AND NOT EXISTS (
        SELECT FROM events.outbox_subscriber s
        WHERE e.event_type LIKE ANY (s.patterns)
    )
ORDER BY e.id
FOR KEY SHARE OF e
ON CONFLICT (outbox_id, subscriber) DO NOTHING;
