-- What workers report about themselves. The table has a row for each running worker, so the queries
-- read all of it. See migration 00024_workers.sql.

-- name: WriteReport :exec
-- Writes a worker's report, and deletes those of workers that are gone. A lifetime of 0 lets the
-- report count for as long as its session exists. The server's list of sessions can be as old as
-- the transaction, so a recent report stays.
WITH gone AS (
    DELETE FROM events.outbox_replica d
    WHERE d.worker IN (
        SELECT w.worker FROM events.outbox_replica w
        WHERE w.worker <> sqlc.arg(worker)::uuid
          AND w.reported_at < now() - interval '1 minute'
          AND COALESCE(w.expires_at < now(),
                       NOT EXISTS (SELECT FROM pg_catalog.pg_stat_activity a WHERE a.pid = w.session_pid))
        FOR UPDATE SKIP LOCKED)
)
INSERT INTO events.outbox_replica (worker, session_pid, reported_at, expires_at, report)
VALUES (sqlc.arg(worker)::uuid, sqlc.arg(session_pid)::int, now(),
        now() + interval '1 second' * NULLIF(sqlc.arg(lifetime_s)::float8, 0),
        sqlc.arg(report)::text::jsonb)
ON CONFLICT (worker) DO UPDATE
SET session_pid = EXCLUDED.session_pid,
    reported_at = EXCLUDED.reported_at,
    expires_at = EXCLUDED.expires_at,
    report = EXCLUDED.report;

-- name: DeleteReport :exec
DELETE FROM events.outbox_replica w WHERE w.worker = sqlc.arg(worker)::uuid;

-- name: MayReadReports :one
-- False on an older schema, and for a role without the privilege.
SELECT COALESCE(has_table_privilege(to_regclass('events.outbox_replica')::oid, 'SELECT'), false)::boolean;

-- name: LiveReports :many
-- The reports of running workers, the newest first. A session that began after a report only has
-- the same pid.
SELECT w.session_pid, w.report
FROM events.outbox_replica w
WHERE COALESCE(w.expires_at > now(), EXISTS (
    SELECT FROM pg_catalog.pg_stat_activity a
    WHERE a.pid = w.session_pid AND COALESCE(a.backend_start <= w.reported_at, true)))
ORDER BY w.reported_at DESC;
