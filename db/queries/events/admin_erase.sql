-- Erasing an aggregate. admin/erase.go explains the order of these statements.

-- name: ErasableTables :many
-- The outbox's own tables that can hold data of an aggregate, the audit, and all tables with the
-- columns of admin.CopyTable. A table that has only id and event may be a stranger's, so it counts
-- only if the role may use it. hidden says that row-level security may hide rows from the role.
SELECT t.schema::text AS schema, t.name::text AS name, t.form::text AS form,
       (row_security_active(t.oid) AND (
           SELECT bool_or(p.polpermissive AND p.polcmd = '*' AND pg_get_expr(p.polqual, p.polrelid) = 'true') AND bool_and(p.polpermissive)
           FROM pg_catalog.pg_policy p
           WHERE p.polrelid = t.oid
             AND EXISTS (SELECT FROM unnest(p.polroles) r WHERE CASE r WHEN 0 THEN true ELSE pg_has_role(r, 'USAGE') END)
       ) IS NOT TRUE)::boolean AS hidden
FROM (
    SELECT c.oid, n.nspname AS schema, c.relname AS name, CASE
        WHEN n.nspname = 'events' AND c.relname IN ('outbox', 'outbox_scheduled', 'outbox_action', 'outbox_minute') THEN 'own'
        WHEN n.nspname = 'audit' AND c.relname = 'events' AND k.columns @> '{outbox_id int8, aggregate_type text, aggregate_id uuid}' THEN 'audit'
        WHEN k.columns @> '{id int8, event jsonb}'
             AND (k.columns @> '{kept_by text}' OR has_table_privilege(c.oid, 'SELECT, INSERT')) THEN 'copies' END AS form
    FROM pg_catalog.pg_class c
    JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    CROSS JOIN LATERAL (
        SELECT array_agg(a.attname || ' ' || y.typname) AS columns
        FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_type y ON y.oid = a.atttypid
        WHERE a.attrelid = c.oid AND a.attnum > 0) k
    WHERE c.relkind IN ('r', 'p') AND NOT c.relispartition AND c.relpersistence <> 't') t
WHERE t.form IS NOT NULL
ORDER BY t.schema <> 'events', t.schema, t.name;

-- name: EventsOfAggregate :many
-- Index: outbox_aggregate_idx.
SELECT o.id FROM events.outbox o WHERE o.aggregate_type = sqlc.arg(aggregate_type) AND o.aggregate_id = sqlc.arg(aggregate_id);

-- name: RefusedMessages :many
-- Index: outbox_event_type_occurred_idx.
SELECT o.id, o.aggregate_id, (o.payload -> 'data')::jsonb AS data
FROM events.outbox o
WHERE o.event_type = sqlc.arg(refused_type)::text;

-- name: CountScheduledOfAggregate :one
-- Reads the whole table. An index for this rare question would cost every publisher.
SELECT count(*) FROM events.outbox_scheduled s WHERE s.aggregate_type = sqlc.arg(aggregate_type) AND s.aggregate_id = sqlc.arg(aggregate_id);

-- name: CountFailuresOf :one
-- The rows with error texts that are deleted with some events. Indexes: outbox_owed_pkey,
-- outbox_attempt_pkey.
SELECT (SELECT count(*) FROM events.outbox_owed w WHERE w.outbox_id = ANY (sqlc.arg(ids)::bigint[])) AS owed,
       (SELECT count(*) FROM events.outbox_attempt a WHERE a.outbox_id = ANY (sqlc.arg(ids)::bigint[])) AS attempts;

-- name: ActionsQuoting :many
-- The rows of actions on some events that say how the events were chosen. That text can quote an
-- error. Reads the whole table: with many ids, && would compare each with each.
SELECT a.id FROM events.outbox_action a
WHERE a.about <> '' AND a.id IN (
    SELECT u.action FROM (SELECT b.id AS action, unnest(b.outbox_ids) AS id FROM events.outbox_action b) u
    WHERE u.id = ANY (sqlc.arg(ids)::bigint[]));

-- name: ClearActions :execrows
-- Index: outbox_action_pkey.
UPDATE events.outbox_action SET about = '' WHERE id = ANY (sqlc.arg(ids)::uuid[]);

-- name: CountMinutesQuoting :one
-- The minutes in which a receiver was away with an error about some aggregates. Workers of earlier
-- releases do not say which aggregate it was. Reads the whole table, which holds one day.
SELECT count(*) FROM events.outbox_minute m
WHERE EXISTS (SELECT FROM jsonb_each(m.counts -> 'away') w
              WHERE w.value ->> 'reason' <> '' AND (w.value ->> 'aggregate' = ANY (sqlc.arg(aggregate_ids)::text[])) IS NOT FALSE);

-- name: ClearMinutes :execrows
-- Removes the errors from the minutes that CountMinutesQuoting counts.
UPDATE events.outbox_minute m
SET counts = jsonb_set(m.counts, '{away}', (
    SELECT jsonb_object_agg(w.key, CASE WHEN w.value ->> 'aggregate' <> ALL (sqlc.arg(aggregate_ids)::text[]) THEN w.value
                                        ELSE jsonb_build_object('since', w.value -> 'since') END)
    FROM jsonb_each(m.counts -> 'away') w))
WHERE EXISTS (SELECT FROM jsonb_each(m.counts -> 'away') w
              WHERE w.value ->> 'reason' <> '' AND (w.value ->> 'aggregate' = ANY (sqlc.arg(aggregate_ids)::text[])) IS NOT FALSE);

-- name: LockErasure :exec
-- Waits for other erasures, and for a backfill of the audit, which locks no events.
SELECT pg_advisory_xact_lock(sqlc.arg(lock_key)::int, 0);

-- name: AnnounceErasure :exec
-- Makes workers drop their queues: see ReaderStates.
UPDATE events.outbox_subscriber SET erasures = erasures + 1;

-- name: EraseScheduled :execrows
DELETE FROM events.outbox_scheduled s WHERE s.aggregate_type = sqlc.arg(aggregate_type) AND s.aggregate_id = sqlc.arg(aggregate_id);

-- name: LockAggregate :many
-- Locks the events of an aggregate and some refused messages, and says which of them block later
-- ones. Indexes: outbox_aggregate_idx, outbox_pkey.
SELECT o.id, ((o.published_at IS NULL AND o.next_retry_at < 'infinity') IS TRUE)::boolean AS blocks
FROM events.outbox o
WHERE o.id = ANY (sqlc.arg(refused)::bigint[] || ARRAY(
    SELECT e.id FROM events.outbox e WHERE e.aggregate_type = sqlc.arg(aggregate_type) AND e.aggregate_id = sqlc.arg(aggregate_id)))
ORDER BY o.id
FOR UPDATE;

-- name: SetErasing :exec
-- With 'on', the triggers of events.outbox let this transaction delete events that subscribers
-- lack.
SELECT set_config('outbox.erasing', sqlc.arg(setting)::text, true);

-- name: EraseEvents :execrows
-- Owed rows, attempts, bits and receipts go with their events. Index: outbox_pkey.
DELETE FROM events.outbox WHERE id = ANY (sqlc.arg(ids)::bigint[]);

-- name: TablesWithStatistics :many
-- Those of some tables whose data is in pg_stats, also that of a partition. The columns are those
-- of events.outbox_drop_statistics.
SELECT (n.nspname || '.' || c.relname)::text AS name, format('%I.%I', n.nspname, c.relname)::text AS quoted,
       pg_has_role(c.relowner, 'USAGE')::boolean AS owned
FROM pg_catalog.pg_class c
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 'p') AND n.nspname || '.' || c.relname = ANY (sqlc.arg(names)::text[])
  AND EXISTS (
      SELECT FROM pg_catalog.pg_class p
      JOIN pg_catalog.pg_namespace m ON m.oid = p.relnamespace
      JOIN pg_catalog.pg_attribute a ON a.attrelid = p.oid
      WHERE p.oid = ANY (c.oid || ARRAY(SELECT t.relid::oid FROM pg_partition_tree(c.oid) t (relid)))
        AND CASE WHEN c.oid = 'events.outbox'::regclass THEN a.attname IN ('payload', 'last_error')
                 ELSE a.attname IN ('payload', 'last_error', 'event') OR n.nspname = 'events' AND a.attstattarget = 0 END
        AND EXISTS (SELECT FROM pg_catalog.pg_stats s WHERE s.schemaname = m.nspname AND s.tablename = p.relname AND s.attname = a.attname OFFSET 0)
      OFFSET 0)
ORDER BY 1;

-- name: DropStatistics :exec
SELECT events.outbox_drop_statistics(sqlc.arg(quoted)::text::regclass);
