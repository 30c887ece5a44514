-- Renames and removes groups, for `outbox group`. Package actions takes the lock of HoldRoster
-- before it changes a group.
--
-- A group is the set of subscribers of one worker program. The unnamed group, whose name is empty,
-- treats an event as done once published_at is set. A named group tracks its progress only by bits
-- and owed rows. So a group's state must be converted when it gains or loses its name.
--
-- db/queries/README.md explains the terms and the planner hints.

-- name: GroupsToChange :many
-- Returns every group with its subscribers. The unnamed group is listed if it has a subscriber.
--
--   number      The number that is added to the keys of the group's advisory locks.
--   stamps      Whether only this group may set published_at, because it runs a hook (the audit or
--               OnPublished) when it sets that column.
--   has_poller  Whether the group includes the subscriber that stands for the service's previous
--               poller.
SELECT
    COALESCE(g.name, s.group_name)::text AS name,
    COALESCE(g.number, 0)::smallint AS number,
    COALESCE(g.stamps, false)::boolean AS stamps,
    array_remove(array_agg(s.name ORDER BY s.name), NULL)::text[] AS subscribers,
    COALESCE(bool_or(s.name = 'own-poller' AND s.types IS NULL), false)::boolean AS has_poller
FROM events.outbox_group g
FULL JOIN events.outbox_subscriber s ON s.group_name = g.name
GROUP BY 1, 2, 3
ORDER BY 1;

-- name: GroupStopped :one
-- Reports whether no worker of a group is delivering, by trying the group's ownership lock. If it
-- succeeds, no worker can start before this transaction ends.
SELECT pg_try_advisory_xact_lock(sqlc.arg(owner_key)::int, 0);

-- name: ForgetGroup :exec
-- Deletes a named group's row. The caller deletes its subscribers.
DELETE FROM events.outbox_group g
WHERE g.name = sqlc.arg(name)::text;

-- name: ForgetRowFailures :exec
-- Clears the row failures after the unnamed group has been removed, so that the named groups can
-- set published_at. Withheld dead letters are kept. If no subscriber is left at all, every failure
-- is kept for the next worker.
-- Index: outbox_retry_due_idx.
UPDATE events.outbox e
SET next_retry_at = NULL
WHERE e.published_at IS NULL
    AND e.next_retry_at IS NOT NULL
    AND EXISTS (SELECT FROM events.outbox_subscriber)
    AND NOT EXISTS (
        SELECT FROM events.outbox_subscriber s
        WHERE s.group_name = ''
            OR e.id <@ s.withheld
    );

-- name: RenameGroup :exec
-- Renames a named group, in its own row and in those of its subscribers.
WITH renamed AS (
    UPDATE events.outbox_group g
    SET name = sqlc.arg(new_name)::text
    WHERE g.name = sqlc.arg(name)::text
)
UPDATE events.outbox_subscriber s
SET group_name = sqlc.arg(new_name)::text
WHERE s.group_name = sqlc.arg(name)::text;

-- name: NameGroup :exec
-- Turns the unnamed group into a named one, and converts its row failures into owed rows. A dead
-- letter that no subscriber of the group wants remains a row failure. Run PassDeadLetters
-- afterwards, so that the subscribers skip such dead letters.
-- rule:pending
-- Index: outbox_unpublished_idx.
WITH
-- failed: locks the row failures to convert.
failed AS MATERIALIZED (
    SELECT
        e.id, e.aggregate_type, e.aggregate_id, e.event_type, e.retry_count, e.last_error,
        e.next_retry_at
    FROM events.outbox e
    WHERE e.published_at IS NULL
        AND e.next_retry_at IS NOT NULL
        AND (
            e.next_retry_at < 'infinity'
            OR EXISTS (
                SELECT FROM events.outbox_subscriber w
                WHERE w.group_name = ''
                    AND w.missing_since IS NULL
                    AND e.event_type LIKE ANY (w.patterns)
            )
        )
    ORDER BY e.id
    FOR NO KEY UPDATE OF e
),
-- cleared: removes the failures from the events' rows.
cleared AS (
    UPDATE events.outbox e
    SET next_retry_at = NULL
    WHERE e.id = ANY (ARRAY(SELECT f.id FROM failed f))
),
-- owed: copies each failure to the subscribers that want the event and have not marked it.
owed AS (
    INSERT INTO events.outbox_owed (
        outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error,
        next_retry_at
    )
    SELECT
        f.id, s.name, f.aggregate_type, f.aggregate_id, false,
        COALESCE(f.retry_count, 0),
        f.last_error, f.next_retry_at
    FROM failed f
    JOIN events.outbox_subscriber s
        ON s.group_name = ''
        AND s.missing_since IS NULL
        AND f.event_type LIKE ANY (s.patterns)
    WHERE NOT EXISTS (
        SELECT FROM events.outbox_mark m
        WHERE m.subscriber = s.name
            AND m.block = f.id >> 10
            AND get_bit(m.bits, (f.id & 1023)::int) = 1
    )
    ON CONFLICT (outbox_id, subscriber) DO NOTHING
    RETURNING outbox_id, subscriber
),
-- marked: sets the bits for the new owed rows.
marked AS (
    INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
    SELECT
        w.subscriber,
        w.outbox_id >> 10,
        bit_or(set_bit(0::bit(1024), (w.outbox_id & 1023)::int, 1))
    FROM owed w
    GROUP BY 1, 2
    ORDER BY 1, 2
    ON CONFLICT (subscriber, block) DO UPDATE
    SET bits = m.bits | EXCLUDED.bits
),
-- named: registers the group. Whether its worker runs an audit hook is unknown until the worker
-- registers. Until then `stamps` reserves published_at for this group, unless another group has
-- reserved it.
named AS (
    INSERT INTO events.outbox_group (name, number, stamps)
    SELECT
        sqlc.arg(name)::text,
        COALESCE(max(g.number), 0) + 1,
        NOT COALESCE(bool_or(g.stamps), false)
    FROM events.outbox_group g
)
UPDATE events.outbox_subscriber u
SET group_name = sqlc.arg(name)::text,
    since = LEAST(u.since, clock_timestamp()),
    walked = NULL
WHERE u.group_name = '';

-- name: UnnameGroup :exec
-- Turns a named group into the unnamed one.
-- rule:pending
-- Index: outbox_pkey.
WITH
-- owed: adds owed rows for the published events that the group has not received. The archive
-- would otherwise treat those events as done.
owed AS (
    INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
    SELECT e.id, s.name, e.aggregate_type, e.aggregate_id, false
    FROM events.outbox_subscriber s
    CROSS JOIN LATERAL events.outbox_unmarked(
        s.name,
        (SELECT min(f.id) FROM events.outbox f),
        (SELECT max(l.id) FROM events.outbox l),
        2147483647
    ) unmarked
    JOIN events.outbox e ON e.id BETWEEN unmarked.first_id AND unmarked.last_id
    WHERE s.group_name = sqlc.arg(name)::text
        AND e.published_at >= s.since
        AND e.event_type LIKE ANY (s.patterns)
    ON CONFLICT (outbox_id, subscriber) DO NOTHING
),
-- unnamed: deletes the group's row, because the unnamed group has none.
unnamed AS (
    DELETE FROM events.outbox_group g
    WHERE g.name = sqlc.arg(name)::text
)
UPDATE events.outbox_subscriber u
SET group_name = '',
    since = CASE
        WHEN u.missing_since IS NULL THEN 'infinity'
        ELSE now()
    END,
    walked = NULL
WHERE u.group_name = sqlc.arg(name)::text;
