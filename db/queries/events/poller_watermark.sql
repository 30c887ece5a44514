-- Finds the transactions that may still commit an event. A transaction allocates an id before it
-- commits, so a lower id can appear after a higher one. The fetch loop uses these queries to
-- advance its watermark: the id at or below which no new event can appear.
--
-- A "holder" is a transaction that holds the lock on the id sequence. It is identified by its
-- virtual transaction id in pg_locks.

-- name: ReadSequence :many
-- Returns the sequence's last value, in a first row with an empty holder. The other rows are:
--   - Each open transaction that has allocated an id. nextval holds a RowExclusiveLock on the
--     sequence until the transaction ends, even if it is prepared or rolls back to a savepoint.
--   - Each transaction that waits for the lock that NOTIFY takes at commit (`notifying` is true).
--
-- The branches of the UNION ALL run in order. So every transaction that allocated an id up to
-- last_value is either listed or has ended. This session is excluded, because reading the value
-- takes the same lock.
--
-- last_value is 0 if the sequence is missing or the role may not read it. The worker then continues
-- without the sequence.
SELECT
    COALESCE(
        CASE
            WHEN has_sequence_privilege(to_regclass(sqlc.arg(sequence)::text)::oid, 'SELECT, USAGE')
            THEN pg_sequence_last_value(to_regclass(sqlc.arg(sequence)::text))
        END,
        0
    )::bigint AS last_value,
    ''::text AS holder,
    false AS notifying
UNION ALL
SELECT 0, l.virtualtransaction::text, l.locktype = 'object'
FROM pg_catalog.pg_locks l
WHERE
    (
        l.locktype = 'relation'
        AND l.mode = 'RowExclusiveLock'
        AND l.database = (
            SELECT d.oid
            FROM pg_catalog.pg_database d
            WHERE d.datname = current_database()
        )
        AND l.relation = to_regclass(sqlc.arg(sequence)::text)
        AND l.pid IS DISTINCT FROM pg_backend_pid()
    )
    -- NOTIFY locks object 0 of pg_database (OID 1262).
    OR (
        l.locktype = 'object'
        AND l.database = 0
        AND l.classid = 1262
        AND l.objid = 0
        AND NOT l.granted
    );

-- name: TransactionIDs :many
-- Returns the 64-bit transaction id of each given holder. pg_locks shows only 32 bits, so the epoch
-- is derived from the current snapshot. A holder's subtransactions have later ids of their own, so
-- the query takes the oldest id. A holder that has written nothing has no id, and is omitted.
--
-- A running id can be below or above xmax, by less than 2^31. The cast through bit(32) gives that
-- signed distance, even across an epoch boundary.
SELECT
    l.virtualtransaction::text AS holder,
    (s.xmax + min((l.transactionid::text::bigint - s.xmax)::bit(32)::integer))::text AS xid
FROM
    pg_catalog.pg_locks l,
    (SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint AS xmax) s
WHERE l.locktype = 'transactionid'
    AND l.mode = 'ExclusiveLock'
    AND l.granted
    AND l.virtualtransaction = ANY (sqlc.arg(holders)::text[])
GROUP BY l.virtualtransaction, s.xmax;

-- name: EndedTransactions :many
-- Returns the given transactions that have ended, as of this statement's snapshot. The rest are
-- still open, so no earlier statement can have seen their events.
SELECT x.xid::text
FROM unnest(sqlc.arg(xids)::text[]) AS x(xid)
WHERE pg_visible_in_snapshot(x.xid::xid8, pg_current_snapshot());
