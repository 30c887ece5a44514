-- Who works: the replicas of a group share a session advisory lock on (a constant, 0), or a single
-- worker has it alone. Not on the table's OID: an
-- administrator can replace the table under a running worker, and a second one would own the new table.
-- Workers of schema 10 do lock the OID, exclusively. Today's share that lock, so the two kinds never work at once.

-- name: TryOwn :one
-- Tries the owner's lock, never waiting (a waiting statement holds a snapshot), and never on a server in recovery.
SELECT pg_is_in_recovery() AS in_recovery, pg_backend_pid() AS pid,
       (CASE WHEN pg_is_in_recovery() THEN false
             WHEN NOT pg_try_advisory_lock_shared(sqlc.arg(lock_key)::int, to_regclass('events.outbox')::oid::int) THEN false
             ELSE pg_try_advisory_lock(sqlc.arg(lock_key)::int, 0) END)::boolean AS owned;

-- name: TryHold :one
-- TryOwn for a pooled worker, until the end of the transaction. The session gets an owner's name,
-- which has to outlast the renewals. to_regclass does not lock the table. table_key is 0 if the
-- table is missing. subscriber_keys are the second keys of HoldSubscribers.
SELECT pg_is_in_recovery() AS in_recovery, pg_backend_pid() AS pid, pg_postmaster_start_time()::timestamptz AS server_started,
       (CASE WHEN pg_is_in_recovery() THEN false
             WHEN NOT pg_try_advisory_xact_lock_shared(sqlc.arg(lock_key)::int, to_regclass('events.outbox')::oid::int) THEN false
             WHEN NOT pg_try_advisory_xact_lock(sqlc.arg(lock_key)::int, 0) THEN false
             ELSE set_config('application_name', sqlc.arg(application)::text, false) IS NOT NULL END)::boolean AS owned,
       COALESCE(to_regclass('events.outbox')::oid::int, 0)::int AS table_key,
       ARRAY(SELECT hashtext(name) FROM unnest(sqlc.arg(subscribers)::text[]) AS name)::int[] AS subscriber_keys;

-- name: HoldInTransaction :exec
-- Takes the locks of a pooled owner until the end of the transaction: the owner's lock, and a
-- shared lock for each pair of keys. The session must have the owner's lock already.
SELECT pg_advisory_xact_lock(sqlc.arg(lock_key)::int, 0),
       (SELECT count(pg_advisory_xact_lock_shared((sqlc.arg(first_keys)::int[])[i], (sqlc.arg(second_keys)::int[])[i]))
        FROM generate_subscripts(sqlc.arg(first_keys)::int[], 1) AS i);

-- name: HoldInSession :exec
-- Takes the locks of HoldInTransaction once more, so that they survive a commit. It never waits,
-- because the session has them already.
SELECT pg_advisory_lock(sqlc.arg(lock_key)::int, 0),
       (SELECT count(pg_advisory_lock_shared((sqlc.arg(first_keys)::int[])[i], (sqlc.arg(second_keys)::int[])[i]))
        FROM generate_subscripts(sqlc.arg(first_keys)::int[], 1) AS i);

-- name: ReleaseInSession :exec
-- Undoes HoldInSession. Other clients of the pooler may have left locks in the session, which stay.
SELECT pg_advisory_unlock(sqlc.arg(lock_key)::int, 0),
       (SELECT count(pg_advisory_unlock_shared((sqlc.arg(first_keys)::int[])[i], (sqlc.arg(second_keys)::int[])[i]))
        FROM generate_subscripts(sqlc.arg(first_keys)::int[], 1) AS i);

-- name: TryShare :one
-- TryOwn for a worker that shares the outbox: it is refused while one works alone. The second key of the other lock stands for how
-- the worker is set up. Nobody takes that exclusively: it is there to be seen. The partition of a sample shows whether this server
-- hashes as the worker does: one on a big-endian machine does not.
SELECT pg_is_in_recovery() AS in_recovery, pg_backend_pid() AS pid,
       (CASE WHEN pg_is_in_recovery() THEN false
             WHEN NOT pg_try_advisory_lock_shared(sqlc.arg(lock_key)::int, to_regclass('events.outbox')::oid::int) THEN false
             ELSE pg_try_advisory_lock_shared(sqlc.arg(lock_key)::int, 0)
                  AND pg_try_advisory_lock_shared(sqlc.arg(setup_key)::int, sqlc.arg(setup)::int) END)::boolean AS owned,
       (uuid_hash(sqlc.arg(sample)::uuid) & 63)::int AS partition;

-- name: OtherSetups :one
-- Whether workers share the outbox that are set up in another way.
SELECT EXISTS (
    SELECT FROM pg_catalog.pg_locks l
    WHERE l.locktype = 'advisory' AND l.granted AND l.objsubid = 2
      AND l.database = (SELECT d.oid FROM pg_catalog.pg_database d WHERE d.datname = current_database())
      AND l.classid::bigint = sqlc.arg(setup_key)::bigint AND l.objid::bigint <> sqlc.arg(setup)::bigint
)::boolean AS others;

-- name: Join :one
-- Nobody takes this lock exclusively: it is there to be counted.
SELECT pg_try_advisory_lock_shared(sqlc.arg(member_key)::int, 0) AS joined;

-- name: Members :one
-- The sessions that share the outbox, by process, and whether this one is the keeper, which it becomes if there is none.
SELECT ARRAY(
    SELECT l.pid::int FROM pg_catalog.pg_locks l
    WHERE l.locktype = 'advisory' AND l.granted AND l.objsubid = 2 AND l.mode = 'ShareLock'
      AND l.database = (SELECT d.oid FROM pg_catalog.pg_database d WHERE d.datname = current_database())
      AND l.classid::bigint = sqlc.arg(member_key_big)::bigint AND l.objid = 0
    ORDER BY l.pid)::int[] AS pids,
    (CASE WHEN sqlc.arg(keeper)::boolean THEN true ELSE pg_try_advisory_lock(sqlc.arg(keeper_key)::int, 0) END)::boolean AS keeper;

-- name: TakePartitions :many
-- Locks some of the partitions that nobody has.
SELECT p::int AS partition FROM unnest(sqlc.arg(partitions)::int[]) AS p
WHERE pg_try_advisory_lock(sqlc.arg(partition_key)::int, p)
LIMIT sqlc.arg(most)::bigint;

-- name: TryWhole :one
-- Locks all partitions by one lock: each of many costs every later transaction of the session some time. Who locks partitions one by
-- one shares this lock, so nobody does while it is exclusive.
SELECT pg_try_advisory_lock(sqlc.arg(partition_key)::int, 64) AS locked;

-- name: ShareWhole :one
SELECT pg_try_advisory_lock_shared(sqlc.arg(partition_key)::int, 64) AS shared;

-- name: GiveWhole :one
SELECT pg_advisory_unlock(sqlc.arg(partition_key)::int, 64) AS given;

-- name: UnshareWhole :one
SELECT pg_advisory_unlock_shared(sqlc.arg(partition_key)::int, 64) AS given;

-- name: GivePartitions :many
SELECT pg_advisory_unlock(sqlc.arg(partition_key)::int, p) AS given FROM unnest(sqlc.arg(partitions)::int[]) AS p;

-- name: Leave :one
-- Makes room for the others, while partitions are still locked.
SELECT (CASE WHEN sqlc.arg(keeper)::boolean THEN pg_advisory_unlock(sqlc.arg(keeper_key)::int, 0) ELSE true END
        AND pg_advisory_unlock_shared(sqlc.arg(member_key)::int, 0))::boolean AS gone;

-- name: StandBy :exec
-- Gives up all locks, and takes the one that shows the worker's program. Nobody takes that
-- exclusively.
SELECT pg_advisory_unlock_all(), pg_try_advisory_lock_shared(sqlc.arg(program_key)::int, sqlc.arg(program)::int);

-- name: ReleaseAll :exec
SELECT pg_advisory_unlock_all();

-- name: OwnerSessions :many
-- The sessions that hold the owner's lock, several if workers share: whether each is a worker's, by its application, and whether
-- this role may end it. Another can hold the lock: a pooler's, that a worker has left. Only an idle session is idle: one that is
-- sending a large answer over a slow network is at work. A column of another role's session that this role may not see is NULL.
-- What is wrong comes first.
SELECT a.pid::int AS pid, COALESCE(a.usename, '')::text AS user_name, COALESCE(a.application_name, '')::text AS application,
       COALESCE(host(a.client_addr), '')::text AS client,
       COALESCE(CASE WHEN starts_with(a.state, 'idle') THEN extract(epoch FROM clock_timestamp() - a.state_change) END, 0)::float8 AS idle_s,
       COALESCE(starts_with(a.application_name, sqlc.arg(application_prefix)::text), false)::boolean AS worker,
       COALESCE(a.usename = current_user AND starts_with(a.application_name, sqlc.arg(application_prefix)::text), false)::boolean AS ours,
       h.shares, h.partitions, (h.keeper OR NOT h.shares)::boolean AS keeper
FROM (
    SELECT l.pid, bool_or(l.mode = 'ShareLock')::boolean AS shares, (CASE WHEN bool_or(l.classid::bigint = sqlc.arg(partition_key)::bigint AND l.objid = 64 AND l.mode = 'ExclusiveLock') THEN 64
                ELSE count(*) FILTER (WHERE l.classid::bigint = sqlc.arg(partition_key)::bigint AND l.objid < 64) END)::bigint AS partitions,
           bool_or(l.classid::bigint = sqlc.arg(keeper_key)::bigint) AS keeper
    FROM pg_catalog.pg_locks l
    WHERE l.locktype = 'advisory' AND l.granted AND l.objsubid = 2
      AND l.database = (SELECT d.oid FROM pg_catalog.pg_database d WHERE d.datname = current_database())
      AND (l.classid::bigint = sqlc.arg(lock_key)::bigint AND (l.objid = 0 OR l.mode = 'ExclusiveLock') OR l.classid::bigint IN (sqlc.arg(partition_key)::bigint, sqlc.arg(keeper_key)::bigint))
    GROUP BY l.pid
    HAVING bool_or(l.classid::bigint = sqlc.arg(lock_key)::bigint)
) h JOIN pg_catalog.pg_stat_activity a ON a.pid = h.pid
ORDER BY worker, idle_s DESC;

-- name: TerminateSession :one
SELECT pg_terminate_backend(sqlc.arg(pid)::int);

-- name: SessionState :one
-- What a session is doing by the server: active, blocked (by a lock), idle, or gone. An owner that
-- waits for an answer while its session is idle has lost its connection. After a failover, somebody
-- else's process can have the same id.
SELECT COALESCE((SELECT CASE WHEN a.wait_event_type = 'Lock' THEN 'blocked' ELSE COALESCE(a.state, 'hidden') END
                 FROM pg_catalog.pg_stat_activity a
                 WHERE a.pid = sqlc.arg(pid)::int AND starts_with(a.application_name, 'outbox/')), 'gone')::text AS state;

-- name: SessionHere :one
-- Whether a session of ours, known by its process, is one of this server and database.
SELECT EXISTS (
    SELECT FROM pg_catalog.pg_stat_activity a
    WHERE a.pid = sqlc.arg(pid)::int AND a.datname = current_database() AND starts_with(a.application_name, sqlc.arg(application_prefix)::text)
)::boolean AS here;

-- name: BackendPID :one
-- The server's process behind this connection. A pooler tells its client another one when it connects.
SELECT pg_catalog.pg_backend_pid();

-- name: RequireSession :exec
-- Fails with a division by zero in any other server session, and so stops the rest of its
-- transaction.
SELECT 1 / (pg_catalog.pg_backend_pid() = sqlc.arg(pid)::int)::int;

-- name: TuneSession :one
-- Settings of the owner's session, whose few statements must not depend on the state of the statistics: their plans are made
-- once, for any parameters, perhaps while the table is empty and every plan looks as good, and read the index that each
-- names. Without sorting, an order comes from that index.
SELECT set_config('plan_cache_mode', 'force_generic_plan', false) AS plan_cache_mode,
       set_config('enable_seqscan', 'off', false) AS enable_seqscan,
       set_config('enable_bitmapscan', 'off', false) AS enable_bitmapscan,
       set_config('enable_sort', 'off', false) AS enable_sort,
       set_config('jit', 'off', false) AS jit,
       pg_postmaster_start_time()::timestamptz AS server_started;

-- name: TunePooled :exec
-- TuneSession for one statement of a pooled owner. Nobody can ask about that statement, so a wait
-- for a lock must end before the connection counts as dead. Fails with a division by zero on a
-- server that was started at another time.
SELECT set_config('plan_cache_mode', 'force_generic_plan', true), set_config('enable_seqscan', 'off', true),
       set_config('enable_bitmapscan', 'off', true), set_config('enable_sort', 'off', true), set_config('jit', 'off', true),
       set_config('lock_timeout', '20s', true),
       1 / (pg_postmaster_start_time() = sqlc.narg(server_started)::timestamptz)::int;

-- name: ForgetPlans :exec
-- Comes before the owner's statements that write. No order forces their indexes, so their plans
-- must fit the tables' sizes of now.
DISCARD PLANS;
