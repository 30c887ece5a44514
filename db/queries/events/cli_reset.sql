-- The queries of `outbox reset-copy`. It empties the outbox in a copy of a production database, so
-- that a test environment does not deliver production's events.

-- name: SignsOfUse :one
-- Looks for signs that the database is in use, and so may not be an idle copy.
--
--   sessions    The other sessions whose role can publish or update events. With is_copy, those
--               of Outbox do not count, because a copy's workers can stay. Nor do those that
--               have been idle for five seconds, because a pooler keeps them for minutes.
--   superusers  The sessions that are left out because they may be a hosting provider's, which a
--               customer cannot end. They belong to a superuser that this login cannot become, are
--               not Outbox's, and have no transaction. With is_copy, they get no such exception.
--   subscribed  Whether logical replication still writes to events.outbox.
--
-- Every role can see these columns of pg_stat_activity, except for backend_type and state_change,
-- which may be NULL. So an open transaction is recognised by its virtualxid lock.
WITH writers AS MATERIALIZED (
    SELECT
        a.pid,
        format('pid %s of %s', a.pid, a.usename) AS name,
        starts_with(a.application_name, 'outbox/') AS ours,
        a.state_change > now() - interval '5 seconds' AS recent,
        a.pid IN (
            SELECT l.pid FROM pg_catalog.pg_locks l
            WHERE l.locktype = 'virtualxid' AND l.pid IS NOT NULL
        ) AS in_transaction,
        a.usesysid IN (
            SELECT r.oid FROM pg_catalog.pg_roles r
            WHERE r.rolsuper AND NOT pg_has_role(session_user, r.oid, 'MEMBER')
        ) AS other_superuser
    FROM pg_catalog.pg_stat_activity a
    WHERE a.datname = current_database()
        AND a.pid <> pg_backend_pid()
        AND COALESCE(a.backend_type, 'client backend') = 'client backend'
        AND EXISTS (
            SELECT FROM pg_catalog.pg_roles r
            WHERE pg_has_role(a.usesysid, r.oid, 'MEMBER')
                AND has_any_column_privilege(r.oid, 'events.outbox', 'INSERT, UPDATE')
        )
)
SELECT
    current_database()::text AS database,
    ARRAY(
        SELECT w.name FROM writers w
        WHERE CASE
            WHEN sqlc.arg(is_copy)::boolean THEN NOT w.ours AND (w.recent OR w.in_transaction)
            ELSE NOT w.other_superuser OR w.ours OR w.in_transaction
        END
        ORDER BY w.pid
    )::text[] AS sessions,
    ARRAY(
        SELECT w.name FROM writers w
        WHERE NOT sqlc.arg(is_copy)::boolean
            AND w.other_superuser AND NOT w.ours AND NOT w.in_transaction
        ORDER BY w.pid
    )::text[] AS superusers,
    EXISTS (
        SELECT FROM pg_catalog.pg_subscription_rel s
        WHERE s.srrelid = 'events.outbox'::regclass
    )::boolean AS subscribed;

-- name: EndpointDecision :one
-- Describes a database on Neon whose workers do not wait.
--
--   was_reset  It is a copy that was reset, and is not on production's endpoint.
--   unused     It has no event, no subscriber and no declaration. A branch that has run the
--              outbox's first migration looks like that, and has recorded its own endpoint.
SELECT
    EXISTS (
        SELECT FROM events.outbox_endpoint e
        WHERE e.recordable NOT IN ('', sqlc.arg(server)::text)
    )::boolean AS was_reset,
    (
        NOT EXISTS (SELECT FROM events.outbox)
        AND NOT EXISTS (SELECT FROM events.outbox_scheduled)
        AND NOT EXISTS (SELECT FROM events.outbox_subscriber)
        AND NOT EXISTS (SELECT FROM events.outbox_endpoint)
    )::boolean AS unused;

-- name: EmptyOutbox :exec
-- Deletes all events and their history. It omits CASCADE on purpose: if one of the service's own
-- tables refers to events, the statement fails instead of emptying that table.
TRUNCATE
    events.outbox_scheduled,
    events.outbox,
    events.outbox_owed,
    events.outbox_attempt,
    events.outbox_action,
    events.outbox_minute,
    events.outbox_type;

-- name: EmptyRoster :exec
-- Deletes all groups and subscribers, with their progress. It is a separate statement because
-- EmptyOutbox fires a trigger that writes to some of these tables.
TRUNCATE
    events.outbox_mark,
    events.outbox_receipt,
    events.outbox_subscriber,
    events.outbox_group,
    events.outbox_period,
    events.outbox_subscription;

-- name: ChangeNamespace :exec
-- Replaces the namespace from which the events' public UUIDs are derived, so that those of the copy
-- differ from production's. A missing row is recreated, as by AddNamespace.
INSERT INTO events.outbox_meta (adopted)
VALUES (true)
ON CONFLICT (singleton) DO UPDATE
SET namespace = EXCLUDED.namespace;

-- name: ReleaseCopy :exec
-- Lets the copy's workers deliver, without recording it or its endpoint as production's. A dump can
-- have been restored on production's own endpoint, which is then not remembered.
WITH decided AS (
    INSERT INTO events.outbox_endpoint AS e (recordable)
    VALUES (COALESCE((
        SELECT NULLIF(m.production_endpoint, current_setting('neon.endpoint_id', true))
        FROM events.outbox_meta m
    ), ''))
    ON CONFLICT (singleton) DO UPDATE
    SET recordable = COALESCE(NULLIF(EXCLUDED.recordable, ''), e.recordable, '')
),
forgotten AS (DELETE FROM events.outbox_home)
UPDATE events.outbox_meta
SET production_endpoint = NULL
WHERE singleton;
