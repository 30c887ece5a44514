-- The gate is an advisory lock that lets publishers skip NOTIFY while the worker is polling anyway.
-- NOTIFY is costly because it serialises their commits. poller/internal/gate runs these queries.
--
--   closed  The worker sleeps, and holds the lock exclusively. Publishers send a NOTIFY.
--   open    The worker polls. Publishers share the lock until they commit, and do not notify.
--
-- All groups (worker programs) use the same gate. db/schema/05_notifications.sql has the
-- publishers' side.

-- name: CloseGate :one
-- Takes the gate's lock. Each attempt waits up to 200 ms for the sessions that hold the lock. If
-- all attempts time out, held_by_other reports whether another worker has closed the gate. The
-- query must read no table, because it would hold the table's lock while it waits.
--
-- Reading pg_locks would cost as much as all the rest. So the gate's holder also takes the lock
-- closed_key, for which nobody queues, and which others can therefore test directly.
WITH wait AS MATERIALIZED (
    SELECT EXISTS (
        SELECT FROM generate_series(1, sqlc.arg(attempts)::int)
        WHERE events.outbox_close_gate()
    ) AS closed, 'events.outbox'::regclass::oid::int AS table_key
)
SELECT
    w.closed::boolean AS closed,
    CASE
        WHEN w.closed
        THEN pg_advisory_lock(sqlc.arg(closed_key)::int, w.table_key) IS NULL -- always false
        ELSE NOT pg_try_advisory_xact_lock_shared(sqlc.arg(closed_key)::int, w.table_key)
    END::boolean AS held_by_other
FROM wait w;

-- name: OpenGate :exec
-- Releases the locks of CloseGate, in reverse order.
SELECT
    pg_advisory_unlock(sqlc.arg(closed_key)::int, 'events.outbox'::regclass::oid::int),
    pg_advisory_unlock(sqlc.arg(lock_key)::int, 'events.outbox'::regclass::oid::int);

-- name: WakeGroups :exec
-- Wakes the workers of other groups, if there are any, after this worker has closed the gate. One
-- of them may have gone to sleep just as the gate opened. Publishers sent no NOTIFY while the gate
-- was open, so that worker does not know of their events.
SELECT pg_notify(sqlc.arg(channel)::text, '')
WHERE EXISTS (SELECT FROM events.outbox_group g WHERE g.name <> '');
