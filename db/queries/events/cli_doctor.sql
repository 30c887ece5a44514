-- What `outbox doctor` asks about the server. All of it reads the catalog and the statistics, and no table of the outbox.

-- name: DoctorServer :one
-- Whether this role sees what other roles' sessions do.
SELECT current_setting('server_version')::text AS version, current_user::text AS role,
       pg_has_role(current_user, 'pg_read_all_stats', 'USAGE') AS sees_all;

-- name: OpenTransactions :many
-- The sessions whose transaction has been open for long, the oldest first: some time for one that works, and less for one that is
-- idle.
SELECT a.pid::int AS pid, COALESCE(a.usename, '')::text AS user_name, COALESCE(a.application_name, '')::text AS application,
       COALESCE(starts_with(a.state, 'idle'), false)::boolean AS idle, extract(epoch FROM clock_timestamp() - a.xact_start)::float8 AS open_s
FROM pg_catalog.pg_stat_activity a
WHERE a.datname = current_database() AND a.backend_type = 'client backend' AND a.pid <> pg_backend_pid()
  AND NOT (starts_with(a.application_name, 'outbox/owner') AND a.application_name LIKE '%) +pooled') -- it has no snapshot
  AND a.xact_start < clock_timestamp() - interval '1 second'
      * CASE WHEN starts_with(a.state, 'idle') THEN sqlc.arg(idle_s)::float8 ELSE sqlc.arg(active_s)::float8 END
ORDER BY a.xact_start;

-- name: PreparedTransactions :many
SELECT p.gid::text AS gid, p.owner::text AS owner, extract(epoch FROM clock_timestamp() - p.prepared)::float8 AS open_s
FROM pg_catalog.pg_prepared_xacts p
WHERE p.database = current_database() AND p.prepared < clock_timestamp() - interval '1 second' * sqlc.arg(idle_s)::float8
ORDER BY p.prepared;

-- name: IdleSlots :many
-- The replication slots that nobody reads: how much of the write-ahead log each keeps, and whether it keeps dead rows too.
SELECT s.slot_name::text AS name, COALESCE(pg_wal_lsn_diff(pg_current_wal_lsn(), s.restart_lsn), 0)::bigint AS bytes,
       (s.xmin IS NOT NULL OR s.catalog_xmin IS NOT NULL)::boolean AS rows
FROM pg_catalog.pg_replication_slots s
WHERE NOT s.active
ORDER BY s.slot_name;

-- name: IndexSizes :many
-- The indexes of the outbox with their bytes and entries. Entries are -1 before the first VACUUM or ANALYZE.
-- An index that is dropped meanwhile has 0 bytes.
SELECT c.relname::text AS name, COALESCE(pg_relation_size(c.oid), 0)::bigint AS bytes, c.reltuples::float8 AS entries
FROM pg_catalog.pg_index i
JOIN pg_catalog.pg_class t ON t.oid = i.indrelid
JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid
WHERE t.relnamespace = to_regnamespace('events') AND starts_with(t.relname, 'outbox')
ORDER BY bytes DESC;
