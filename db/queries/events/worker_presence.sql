-- The status reports that workers write about themselves for operators: host, version and current
-- fault. internal/group/presence runs these queries, and db/schema/13_operators.sql defines the
-- table. It has about one row for each running worker, so full scans are cheap.
--
-- A report is valid until expires_at. If that is NULL, it is valid while the worker's database
-- session (session_pid) exists.

-- name: WriteReport :exec
-- Inserts or replaces a worker's report. It expires after lifetime_s seconds or, if that is 0, with
-- the session.
WITH
-- gone: deletes the reports of stopped workers. It keeps those of the last minute, because
-- pg_stat_activity can be as old as the transaction, and may not show a new session yet.
gone AS (
    DELETE FROM events.outbox_replica d
    WHERE d.worker IN (
        SELECT w.worker
        FROM events.outbox_replica w
        WHERE w.worker <> sqlc.arg(worker)::uuid
            AND w.reported_at < now() - interval '1 minute'
            AND COALESCE(
                w.expires_at < now(),
                NOT EXISTS (SELECT FROM pg_catalog.pg_stat_activity a WHERE a.pid = w.session_pid)
            )
        FOR UPDATE SKIP LOCKED
    )
)
INSERT INTO events.outbox_replica (worker, session_pid, reported_at, expires_at, report)
VALUES (
    sqlc.arg(worker)::uuid,
    sqlc.arg(session_pid)::int,
    now(),
    now() + interval '1 second' * NULLIF(sqlc.arg(lifetime_s)::float8, 0),
    sqlc.arg(report)::text::jsonb
)
ON CONFLICT (worker) DO UPDATE
SET session_pid = EXCLUDED.session_pid,
    reported_at = EXCLUDED.reported_at,
    expires_at = EXCLUDED.expires_at,
    report = EXCLUDED.report;

-- name: DeleteReport :exec
-- Deletes a worker's report.
DELETE FROM events.outbox_replica w
WHERE w.worker = sqlc.arg(worker)::uuid;

-- name: MayReadReports :one
-- Reports whether the table exists and the role may read it.
SELECT COALESCE(
    has_table_privilege(to_regclass('events.outbox_replica')::oid, 'SELECT'), false
)::boolean;

-- name: LiveReports :many
-- Returns the valid reports, newest first. A session that started after a report was written has
-- merely reused the pid, and does not count.
SELECT w.session_pid, w.report
FROM events.outbox_replica w
WHERE COALESCE(
    w.expires_at > now(),
    EXISTS (
        SELECT FROM pg_catalog.pg_stat_activity a
        WHERE a.pid = w.session_pid
            AND COALESCE(a.backend_start <= w.reported_at, true)
    )
)
ORDER BY w.reported_at DESC;

-- name: AwaitedByDeploy :many
-- Returns the given event types that a running standby subscribes to. The standby may just have
-- taken over, so registered subscribers count too. events.outbox_period cannot give this answer,
-- because a period outlasts a rollback. Reports are valid as in LiveReports.
SELECT t.name::text
FROM unnest(sqlc.arg(event_types)::text[]) AS t (name)
WHERE t.name LIKE ANY (ARRAY(
    SELECT jsonb_array_elements_text(w.report -> 'standby_patterns')
    FROM events.outbox_replica w
    WHERE COALESCE(
        w.expires_at > now(),
        EXISTS (
            SELECT FROM pg_catalog.pg_stat_activity a
            WHERE a.pid = w.session_pid
                AND COALESCE(a.backend_start <= w.reported_at, true)
        )
    )
)) OR EXISTS (
    SELECT FROM events.outbox_subscriber s
    WHERE t.name LIKE ANY (s.patterns)
);
