-- How a copy of production becomes safe for tests.

-- name: SignsOfUse :one
-- Other sessions of workers, or of roles that can publish, and whether logical replication still
-- brings events. Every role sees these columns of pg_stat_activity, except backend_type.
SELECT current_database()::text AS database,
       ARRAY(SELECT format('pid %s of %s', a.pid, a.usename) FROM pg_catalog.pg_stat_activity a
             WHERE a.datname = current_database() AND a.pid <> pg_backend_pid() AND COALESCE(a.backend_type, 'client backend') = 'client backend'
               AND EXISTS (SELECT FROM pg_catalog.pg_roles r
                           WHERE pg_has_role(a.usesysid, r.oid, 'MEMBER') AND has_any_column_privilege(r.oid, 'events.outbox', 'INSERT, UPDATE'))
             ORDER BY a.pid)::text[] AS sessions,
       EXISTS (SELECT FROM pg_catalog.pg_subscription_rel s WHERE s.srrelid = 'events.outbox'::regclass)::boolean AS subscribed;

-- name: EmptyOutbox :exec
-- No CASCADE: a service's own table that refers to events makes it fail.
TRUNCATE events.outbox_scheduled, events.outbox, events.outbox_owed, events.outbox_delivery, events.outbox_attempt, events.outbox_action, events.outbox_minute, events.outbox_type;

-- name: EmptyRoster :exec
-- Apart from EmptyOutbox, whose trigger writes to some of these tables.
TRUNCATE events.outbox_mark, events.outbox_receipt, events.outbox_subscriber, events.outbox_group, events.outbox_period, events.outbox_subscription;

-- name: ChangeNamespace :exec
UPDATE events.outbox_meta SET namespace = gen_random_uuid();
