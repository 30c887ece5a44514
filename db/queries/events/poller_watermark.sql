-- name: ReadSequence :many
-- The sequence's last value (holder ''), and after it, as the order of an Append is, the
-- transactions that have drawn an id and not ended, prepared ones and rolled-back savepoints
-- included: nextval holds RowExclusiveLock on the sequence until its transaction ends. So whoever
-- drew an id up to the last value holds it still, or has ended. Reading the last value takes the
-- same lock. Besides, marked by notifying, the transactions that wait for the lock that NOTIFY
-- takes at commit. A sequence that is gone, or made anew without a grant, has given out nothing: a
-- worker goes on without it.
SELECT COALESCE(CASE WHEN has_sequence_privilege(to_regclass(sqlc.arg(sequence)::text)::oid, 'SELECT, USAGE')
                     THEN pg_sequence_last_value(to_regclass(sqlc.arg(sequence)::text)) END, 0)::bigint AS last_value, ''::text AS holder, false AS notifying
UNION ALL
SELECT 0, l.virtualtransaction::text, l.locktype = 'object'
FROM pg_catalog.pg_locks l
WHERE (l.locktype = 'relation' AND l.mode = 'RowExclusiveLock'
       AND l.database = (SELECT d.oid FROM pg_catalog.pg_database d WHERE d.datname = current_database())
       AND l.relation = to_regclass(sqlc.arg(sequence)::text)
       AND l.pid IS DISTINCT FROM pg_backend_pid())
   OR (l.locktype = 'object' AND l.database = 0 AND l.classid = 1262 AND l.objid = 0 AND NOT l.granted);

-- name: TransactionIDs :many
-- The ids of some of the transactions that ReadSequence returns, with the epoch that a snapshot has them with. One that has written
-- nothing yet has none. Savepoints have later ids.
SELECT l.virtualtransaction::text AS holder, (s.xmax - max((s.xmax - l.transactionid::text::bigint) % 4294967296))::text AS xid
FROM pg_catalog.pg_locks l, (SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint AS xmax) s
WHERE l.locktype = 'transactionid' AND l.mode = 'ExclusiveLock' AND l.granted AND l.virtualtransaction = ANY (sqlc.arg(holders)::text[])
GROUP BY l.virtualtransaction, s.xmax;

-- name: EndedTransactions :many
-- Which of some transactions have ended by the snapshot of this statement. What they committed was invisible to all earlier ones if
-- they have not.
SELECT x.xid::text FROM unnest(sqlc.arg(xids)::text[]) AS x(xid) WHERE pg_visible_in_snapshot(x.xid::xid8, pg_current_snapshot());
