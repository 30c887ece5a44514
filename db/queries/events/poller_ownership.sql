-- The advisory locks that decide which workers deliver events, and the checks and settings of the
-- session that holds them. The callers are the poller's partitionlock and session, and
-- internal/pg/pgsession.
--
-- An owner is a worker that holds the ownership lock of its group (its worker program). The other
-- workers are standbys. Each lock has two keys, which pg_locks shows as classid and objid, with
-- objsubid = 2:
--
--   (lock_key, 0)           Ownership. Replicas share it; a single worker holds it exclusively.
--   (setup_key, setup)      Advertises a fingerprint of the replica's configuration.
--   (program_key, program)  Advertises which program the worker runs.
--   (member_key, 0)         Shared by the working replicas, so that they can be counted.
--   (keeper_key, 0)         Held by the leader among the replicas.
--   (partition_key, 0..63)  One of the 64 partitions into which events are hashed.
--   (partition_key, 64)     The "whole" lock, which stands for all partitions.
--
-- The ownership lock's key does not include the table's OID, because an administrator can replace
-- the table under a running worker. If the key changed with the table, a second worker could become
-- an owner while the first is still running.
--
-- A pooled worker connects through a transaction pooler, and holds its locks in an open
-- transaction.
--
-- SELECT WHERE num_nulls(...) < 0 evaluates expressions for their effects, and returns neither a
-- row nor a column. That saves bytes in the statements that a pooled worker repeats every second.

-- name: TryOwn :one
-- Tries to take the ownership exclusively. It never waits, because a waiting statement holds a
-- snapshot. `owned` is always false on a server in recovery.
SELECT
    pg_is_in_recovery() AS in_recovery,
    pg_backend_pid() AS pid,
    (CASE
        WHEN pg_is_in_recovery() THEN false
        ELSE pg_try_advisory_lock(sqlc.arg(lock_key)::int, 0)
    END)::boolean AS owned;

-- name: TryHold :one
-- Like TryOwn, for a pooled worker: the locks last until the transaction ends. application_name is
-- set for the session, because it must survive when the worker renews its transaction.
SELECT
    (CASE
        WHEN pg_is_in_recovery() THEN 'recovery'
        WHEN NOT pg_try_advisory_xact_lock(sqlc.arg(lock_key)::int, 0) THEN 'busy'
        WHEN set_config('application_name', sqlc.arg(application)::text, false) IS NOT NULL
        THEN 'owned'
    END)::text AS state;

-- name: DescribeHold :one
-- Returns what a worker needs after TryHold has made it the owner. subscriber_keys has the second
-- keys of the locks that HoldSubscribers would take. pgsession.Server explains the server's
-- columns.
SELECT
    pg_backend_pid() AS pid,
    pg_postmaster_start_time()::timestamptz AS server_started,
    concat(CASE WHEN to_regproc('aurora_version') IS NULL THEN pg_last_wal_replay_lsn() END)::text
        AS server_recovered,
    ARRAY(
        SELECT hashtext(name)
        FROM unnest(sqlc.arg(subscribers)::text[]) AS name
    )::int[] AS subscriber_keys;

-- name: HoldInTransaction :exec
-- Takes a pooled owner's locks until the transaction ends: the ownership lock, and a shared lock
-- for each pair of keys. The session must already hold the ownership lock.
SELECT WHERE num_nulls(
    pg_advisory_xact_lock(sqlc.arg(lock_key)::int, 0),
    (
        SELECT count(
            pg_advisory_xact_lock_shared(
                (sqlc.arg(first_keys)::int[])[i], (sqlc.arg(second_keys)::int[])[i]
            )
        )
        FROM generate_subscripts(sqlc.arg(first_keys)::int[], 1) AS i
    )
) < 0;

-- name: HoldInSession :exec
-- Takes the locks of HoldInTransaction at session level, so that they survive a commit. It never
-- waits, because the session already holds them.
SELECT WHERE num_nulls(
    pg_advisory_lock(sqlc.arg(lock_key)::int, 0),
    (
        SELECT count(
            pg_advisory_lock_shared(
                (sqlc.arg(first_keys)::int[])[i], (sqlc.arg(second_keys)::int[])[i]
            )
        )
        FROM generate_subscripts(sqlc.arg(first_keys)::int[], 1) AS i
    )
) < 0;

-- name: ReleaseInSession :exec
-- Undoes HoldInSession. It leaves alone any locks that other clients of the pooler have left in the
-- session.
SELECT WHERE num_nulls(
    pg_advisory_unlock(sqlc.arg(lock_key)::int, 0),
    (
        SELECT count(
            pg_advisory_unlock_shared(
                (sqlc.arg(first_keys)::int[])[i], (sqlc.arg(second_keys)::int[])[i]
            )
        )
        FROM generate_subscripts(sqlc.arg(first_keys)::int[], 1) AS i
    )
) < 0;

-- name: TryShare :one
-- Like TryOwn, for a replica that shares the work. `owned` is false while another worker holds the
-- ownership lock exclusively. `partition` is the partition of the UUID `sample`. The worker
-- compares it with its own result, because a big-endian server hashes differently.
SELECT
    pg_is_in_recovery() AS in_recovery,
    pg_backend_pid() AS pid,
    (CASE
        WHEN pg_is_in_recovery() THEN false
        ELSE pg_try_advisory_lock_shared(sqlc.arg(lock_key)::int, 0)
            AND pg_try_advisory_lock_shared(sqlc.arg(setup_key)::int, sqlc.arg(setup)::int)
    END)::boolean AS owned,
    (uuid_hash(sqlc.arg(sample)::uuid) & 63)::int AS partition;

-- name: OtherSetups :one
-- Reports whether another replica advertises a different configuration.
SELECT EXISTS (
    SELECT FROM pg_catalog.pg_locks l
    WHERE l.locktype = 'advisory'
        AND l.granted
        AND l.objsubid = 2
        AND l.database = (
            SELECT d.oid
            FROM pg_catalog.pg_database d
            WHERE d.datname = current_database()
        )
        AND l.classid::bigint = sqlc.arg(setup_key)::bigint
        AND l.objid::bigint <> sqlc.arg(setup)::bigint
)::boolean AS others;

-- name: Join :one
-- Adds this session to the working replicas. No worker takes this lock exclusively.
SELECT pg_try_advisory_lock_shared(sqlc.arg(member_key)::int, 0) AS joined;

-- name: Members :one
-- Returns the process ids of the working replicas, and whether this session is the leader. The
-- session becomes the leader if there is none. Pass keeper = true if the session is already the
-- leader, so that the lock is not taken twice.
SELECT
    ARRAY(
        SELECT l.pid::int
        FROM pg_catalog.pg_locks l
        WHERE l.locktype = 'advisory'
            AND l.granted
            AND l.objsubid = 2
            AND l.mode = 'ShareLock'
            AND l.database = (
                SELECT d.oid
                FROM pg_catalog.pg_database d
                WHERE d.datname = current_database()
            )
            AND l.classid::bigint = sqlc.arg(member_key_big)::bigint
            AND l.objid = 0
        ORDER BY l.pid
    )::int[] AS pids,
    (CASE
        WHEN sqlc.arg(keeper)::boolean THEN true
        ELSE pg_try_advisory_lock(sqlc.arg(keeper_key)::int, 0)
    END)::boolean AS keeper;

-- name: CountOwners :one
-- Counts the owners of all groups. A group's lock key is lock_key plus its number, a smallint.
SELECT count(*)
FROM pg_catalog.pg_locks l
WHERE l.locktype = 'advisory'
    AND l.granted
    AND l.objsubid = 2
    AND l.database = (
        SELECT d.oid
        FROM pg_catalog.pg_database d
        WHERE d.datname = current_database()
    )
    AND l.classid::bigint - sqlc.arg(lock_key)::bigint BETWEEN 0 AND 32767
    AND l.objid = 0;

-- name: TakePartitions :many
-- Locks up to `most` of the given partitions, skipping those that are taken, and returns them.
SELECT p::int AS partition
FROM unnest(sqlc.arg(partitions)::int[]) AS p
WHERE pg_try_advisory_lock(sqlc.arg(partition_key)::int, p)
LIMIT sqlc.arg(most)::bigint;

-- name: TryWhole :one
-- Tries to take the "whole" lock exclusively, which replaces 64 partition locks. Every lock that a
-- session holds slows its transactions. The result is false while another worker holds the "whole"
-- lock in either mode.
SELECT pg_try_advisory_lock(sqlc.arg(partition_key)::int, 64) AS locked;

-- name: ShareWhole :one
-- Tries to take the "whole" lock in shared mode. A worker needs it to lock individual partitions.
SELECT pg_try_advisory_lock_shared(sqlc.arg(partition_key)::int, 64) AS shared;

-- name: GiveWhole :one
-- Releases the lock of TryWhole.
SELECT pg_advisory_unlock(sqlc.arg(partition_key)::int, 64) AS given;

-- name: UnshareWhole :one
-- Releases the lock of ShareWhole.
SELECT pg_advisory_unlock_shared(sqlc.arg(partition_key)::int, 64) AS given;

-- name: GivePartitions :many
-- Releases the given partitions.
SELECT pg_advisory_unlock(sqlc.arg(partition_key)::int, p) AS given
FROM unnest(sqlc.arg(partitions)::int[]) AS p;

-- name: Leave :one
-- Removes this session from the working replicas, and resigns as leader. The session keeps its
-- partitions until it releases them.
SELECT (
    CASE
        WHEN sqlc.arg(keeper)::boolean THEN pg_advisory_unlock(sqlc.arg(keeper_key)::int, 0)
        ELSE true
    END
    AND pg_advisory_unlock_shared(sqlc.arg(member_key)::int, 0)
)::boolean AS gone;

-- name: StandBy :exec
-- Releases all locks, and then takes the lock that advertises the worker's program.
SELECT
    pg_advisory_unlock_all(),
    pg_try_advisory_lock_shared(sqlc.arg(program_key)::int, sqlc.arg(program)::int);

-- name: ReleaseAll :exec
-- Releases all advisory locks of the session.
SELECT pg_advisory_unlock_all();

-- name: OwnerSessions :many
-- Returns the sessions that hold the ownership lock. The suspicious ones come first: sessions that
-- are not workers, and then those that have been idle longest. Details that this role may not see
-- are empty or 0.
--
--   idle_s      Seconds spent idle. A session that is still sending a large result is not idle.
--   worker      Whether application_name is a worker's. A pooler's session can still hold a lock
--               that a worker has left behind.
--   hidden      Whether this role may not see its state, so that idle_s is 0 even if it is frozen.
--   ours        Whether it is a worker that this role may terminate. The rule is that of
--               pg_terminate_backend, as in SessionAccess.
--   shares      Whether it shares the work with other replicas.
--   partitions  The number of partitions that it has locked.
SELECT
    a.pid::int AS pid,
    COALESCE(a.usename, '')::text AS user_name,
    COALESCE(a.application_name, '')::text AS application,
    COALESCE(host(a.client_addr), '')::text AS client,
    COALESCE(
        CASE
            WHEN starts_with(a.state, 'idle')
            THEN extract(epoch FROM clock_timestamp() - a.state_change)
        END,
        0
    )::float8 AS idle_s,
    COALESCE(
        starts_with(a.application_name, sqlc.arg(application_prefix)::text), false
    )::boolean AS worker,
    (a.backend_start IS NULL)::boolean AS hidden,
    COALESCE(
        starts_with(a.application_name, sqlc.arg(application_prefix)::text)
            AND CASE
                WHEN (SELECT r.rolsuper FROM pg_catalog.pg_roles r WHERE r.oid = a.usesysid)
                THEN (SELECT r.rolsuper FROM pg_catalog.pg_roles r WHERE r.rolname = current_user)
                ELSE pg_has_role(a.usesysid, 'USAGE') OR pg_has_role('pg_signal_backend', 'USAGE')
            END,
        false
    )::boolean AS ours,
    held.shares, held.partitions,
    (held.keeper OR NOT held.shares)::boolean AS keeper
FROM (
    SELECT
        l.pid,
        bool_or(l.mode = 'ShareLock')::boolean AS shares,
        (CASE
            WHEN bool_or(
                l.classid::bigint = sqlc.arg(partition_key)::bigint
                AND l.objid = 64
                AND l.mode = 'ExclusiveLock'
            )
            THEN 64
            ELSE count(*) FILTER (
                WHERE l.classid::bigint = sqlc.arg(partition_key)::bigint
                    AND l.objid < 64
            )
        END)::bigint AS partitions,
        bool_or(l.classid::bigint = sqlc.arg(keeper_key)::bigint) AS keeper
    FROM pg_catalog.pg_locks l
    WHERE l.locktype = 'advisory'
        AND l.granted
        AND l.objsubid = 2
        AND l.database = (
            SELECT d.oid
            FROM pg_catalog.pg_database d
            WHERE d.datname = current_database()
        )
        AND (
            l.classid::bigint = sqlc.arg(lock_key)::bigint
                AND (l.objid = 0 OR l.mode = 'ExclusiveLock')
            OR l.classid::bigint IN (sqlc.arg(partition_key)::bigint, sqlc.arg(keeper_key)::bigint)
        )
    GROUP BY l.pid
    HAVING bool_or(l.classid::bigint = sqlc.arg(lock_key)::bigint)
) held
JOIN pg_catalog.pg_stat_activity a ON a.pid = held.pid
ORDER BY worker, idle_s DESC;

-- name: TerminateSession :one
-- Terminates a server session, which releases its locks.
SELECT pg_terminate_backend(sqlc.arg(pid)::int);

-- name: SessionState :one
-- Returns a session's state in pg_stat_activity, or 'blocked' (waiting for a lock), 'hidden' or
-- 'gone'. If an owner waits for a result while its session is idle, its connection is dead.
-- application_name is checked because an unrelated process can have the same pid after a failover.
SELECT COALESCE((
    SELECT
        CASE
            WHEN a.wait_event_type = 'Lock' THEN 'blocked'
            ELSE COALESCE(a.state, 'hidden')
        END
    FROM pg_catalog.pg_stat_activity a
    WHERE a.pid = sqlc.arg(pid)::int
        AND starts_with(a.application_name, 'outbox/')
), 'gone')::text AS state;

-- name: SessionHere :one
-- Reports whether the worker's session with the given pid is on this server and database.
SELECT EXISTS (
    SELECT FROM pg_catalog.pg_stat_activity a
    WHERE a.pid = sqlc.arg(pid)::int
        AND a.datname = current_database()
        AND starts_with(a.application_name, sqlc.arg(application_prefix)::text)
)::boolean AS here;

-- name: BackendPID :one
-- Returns the id of the server process behind this connection. The id that a client receives when
-- it connects is not reliable, because a pooler makes up its own.
SELECT pg_catalog.pg_backend_pid();

-- name: SessionByPID :many
-- Returns a row while the server process pid exists.
SELECT a.pid FROM pg_catalog.pg_stat_activity a WHERE a.pid = sqlc.arg(pid)::int;

-- name: DatabaseIdentity :one
-- Returns a text that differs between databases, and between servers.
SELECT concat(current_database(), ' ', extract(epoch FROM pg_postmaster_start_time()))::text;

-- name: RequireSession :exec
-- Fails with a division by zero unless it runs in the server process pid. The error aborts the rest
-- of the transaction. It returns no row and no column, because it precedes so many statements.
SELECT WHERE 1 / (pg_catalog.pg_backend_pid() = sqlc.arg(pid)::int)::int = 0;

-- name: TuneSession :one
-- Makes the owner's query plans independent of table statistics. Each statement is planned once,
-- perhaps while the table is empty and all plans look equally cheap. With these settings, an ORDER
-- BY forces the index that provides the order. See the planner hints in db/queries/README.md.
-- pgsession.Server explains the last two columns.
SELECT
    set_config('plan_cache_mode', 'force_generic_plan', false) AS plan_cache_mode,
    set_config('enable_seqscan', 'off', false) AS enable_seqscan,
    set_config('enable_bitmapscan', 'off', false) AS enable_bitmapscan,
    set_config('enable_sort', 'off', false) AS enable_sort,
    set_config('random_page_cost', '0', false) AS random_page_cost,
    set_config('jit', 'off', false) AS jit,
    pg_postmaster_start_time()::timestamptz AS server_started,
    concat(CASE WHEN to_regproc('aurora_version') IS NULL THEN pg_last_wal_replay_lsn() END)::text
        AS server_recovered;

-- name: TunePooled :exec
-- Like TuneSession, for one transaction of a pooled owner. It also sets lock_timeout: behind a
-- pooler, SessionState cannot tell a lock wait from a dead connection, so the wait must end before
-- the worker presumes the connection dead. The query fails with a division by zero if the server's
-- start time differs from server_started.
SELECT WHERE num_nulls(
    set_config('plan_cache_mode', 'force_generic_plan', true),
    set_config('enable_seqscan', 'off', true),
    set_config('enable_bitmapscan', 'off', true),
    set_config('enable_sort', 'off', true),
    set_config('random_page_cost', '0', true),
    set_config('jit', 'off', true),
    set_config('lock_timeout', '20s', true),
    1 / (pg_postmaster_start_time() = sqlc.narg(server_started)::timestamptz)::int
) < 0;

-- name: ForgetPlans :exec
-- Discards the session's cached plans. The owner runs this before statements that write. Those
-- statements have no ORDER BY to force an index, so they must be planned for the current table
-- sizes.
DISCARD PLANS;
