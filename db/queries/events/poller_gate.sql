-- The gate: while it is closed publishers notify, while it is open they need not. See migration 00009_gate.sql.

-- name: CloseGate :one
-- Waits up to 200 ms for the publishers that are silent to end; false: they have not.
SELECT events.outbox_close_gate()::boolean AS closed;

-- name: OpenGate :one
SELECT pg_advisory_unlock(sqlc.arg(lock_key)::int, 'events.outbox'::regclass::oid::int);

-- name: GateHeld :one
-- Whether the worker of another group has closed the gate.
SELECT EXISTS (
    SELECT FROM pg_catalog.pg_locks l
    WHERE l.locktype = 'advisory' AND l.granted AND l.objsubid = 2 AND l.mode = 'ExclusiveLock'
      AND l.database = (SELECT d.oid FROM pg_catalog.pg_database d WHERE d.datname = current_database())
      AND l.classid::bigint = sqlc.arg(lock_key)::bigint AND l.objid = 'events.outbox'::regclass::oid
      AND EXISTS (SELECT FROM events.outbox_group)
)::boolean AS held;

-- name: WakeGroups :exec
SELECT pg_notify(sqlc.arg(channel)::text, '') WHERE EXISTS (SELECT FROM events.outbox_group);
