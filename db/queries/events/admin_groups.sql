-- Renames and removes groups, for `outbox group`. Package actions takes the lock of HoldRoster
-- before it changes a group.
--
-- A group is the set of subscribers of one worker program. The unnamed group has the empty name.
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
-- Deletes a group's row. The caller deletes its subscribers.
DELETE FROM events.outbox_group g
WHERE g.name = sqlc.arg(name)::text;

-- name: RenameGroup :exec
-- Renames a group, in its own row and in those of its subscribers. The unnamed group has the number
-- 0, and needs a row only for `stamps` and `versions`.
WITH former AS (
    DELETE FROM events.outbox_group g
    WHERE g.name = sqlc.arg(name)::text
    RETURNING g.number, g.stamps, g.versions
),
renamed AS (
    INSERT INTO events.outbox_group (name, number, stamps, versions)
    SELECT
        sqlc.arg(new_name)::text,
        CASE
            WHEN sqlc.arg(new_name)::text = '' THEN 0
            WHEN max(f.number) > 0 THEN max(f.number)
            ELSE (SELECT COALESCE(max(g.number), 0) + 1 FROM events.outbox_group g)
        END,
        bool_or(f.stamps) IS TRUE,
        max(f.versions)
    FROM former f
    HAVING sqlc.arg(new_name)::text <> '' OR bool_or(f.stamps OR f.versions IS NOT NULL)
)
UPDATE events.outbox_subscriber s
SET group_name = sqlc.arg(new_name)::text
WHERE s.group_name = sqlc.arg(name)::text;
