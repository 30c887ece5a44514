-- The queries of `outbox reset-copy`. It empties the outbox in a copy of a production database, so
-- that a test environment does not deliver production's events.

-- name: SignsOfUse :one
-- Looks for signs that the database is in use, and so may not be an idle copy.
--
--   sessions    The other sessions whose role can publish or update events. With is_copy, those
--               of Outbox do not count, because workers wait in a known copy. Nor do those that
--               have been idle for five seconds, because a pooler keeps them for minutes.
--   subscribed  Whether logical replication still writes to events.outbox.
--
-- Every role can see these columns of pg_stat_activity, except for backend_type and state_change,
-- which may be NULL. So an open transaction is recognised by its virtualxid lock.
SELECT
    current_database()::text AS database,
    ARRAY(
        SELECT format('pid %s of %s', a.pid, a.usename)
        FROM pg_catalog.pg_stat_activity a
        WHERE a.datname = current_database()
            AND a.pid <> pg_backend_pid()
            AND COALESCE(a.backend_type, 'client backend') = 'client backend'
            AND NOT (sqlc.arg(is_copy)::boolean AND starts_with(a.application_name, 'outbox/'))
            AND (
                NOT sqlc.arg(is_copy)::boolean
                OR a.state_change > now() - interval '5 seconds'
                OR a.pid IN (SELECT pid FROM pg_catalog.pg_locks WHERE locktype = 'virtualxid')
            )
            AND EXISTS (
                SELECT FROM pg_catalog.pg_roles r
                WHERE pg_has_role(a.usesysid, r.oid, 'MEMBER')
                    AND has_any_column_privilege(r.oid, 'events.outbox', 'INSERT, UPDATE')
            )
        ORDER BY a.pid
    )::text[] AS sessions,
    EXISTS (
        SELECT FROM pg_catalog.pg_subscription_rel s
        WHERE s.srrelid = 'events.outbox'::regclass
    )::boolean AS subscribed;

-- name: EmptyOutbox :exec
-- Deletes all events and their history. It omits CASCADE on purpose: if one of the service's own
-- tables refers to events, the statement fails instead of emptying that table.
TRUNCATE
    events.outbox_scheduled,
    events.outbox,
    events.outbox_owed,
    events.outbox_delivery,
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
