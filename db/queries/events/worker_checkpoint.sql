-- The checkpoints of subscribers: see migration 00021 and internal/worker/checkpoint.

-- name: Publishers :one
-- The sequence's last value, and after it the transactions that have drawn an id and not ended, as
-- in ReadSequence. anchor is the highest one of all checkpoints.
SELECT COALESCE(CASE WHEN has_sequence_privilege(to_regclass(sqlc.arg(sequence)::text)::oid, 'SELECT, USAGE')
                     THEN pg_sequence_last_value(to_regclass(sqlc.arg(sequence)::text)) END, 0)::bigint AS last_value,
       ARRAY(SELECT l.virtualtransaction FROM pg_catalog.pg_locks l
             WHERE l.locktype = 'relation' AND l.mode = 'RowExclusiveLock' AND l.relation = to_regclass(sqlc.arg(sequence)::text)
               AND l.database = (SELECT d.oid FROM pg_catalog.pg_database d WHERE d.datname = current_database())
               AND l.pid IS DISTINCT FROM pg_backend_pid())::text[] AS holders,
       (SELECT COALESCE(max(s.anchor_id), 0) FROM events.outbox_subscriber s WHERE events.outbox_checkpoint(s.name) <> '{(,)}')::bigint AS anchor,
       pg_postmaster_start_time()::timestamptz AS server;

-- name: Anchors :many
-- The anchors of those of some subscribers that have a checkpoint, and whether the checkpoint has
-- ids below its anchor.
SELECT s.name, s.anchor_id::bigint AS anchor_id, (c.ids && int8range(NULL, s.anchor_id, '(]'))::boolean AS open_below
FROM events.outbox_subscriber s, events.outbox_checkpoint(s.name) AS c (ids)
WHERE s.name = ANY (sqlc.arg(names)::text[]) AND c.ids <> '{(,)}';

-- name: AdvanceCheckpoint :one
-- See events.outbox_advance. No row: this is another server than the one that to_id was read from.
-- A checkpoint that a crash loses costs nothing, so the commit need not wait for the disk.
-- The one of a new subscriber (only_unpublished) is part of its registration, which does wait.
SELECT (a.reached IS NULL)::boolean AS ended, COALESCE(a.reached, 0)::bigint AS reached, a.advanced::boolean AS advanced
FROM events.outbox_advance(sqlc.arg(subscriber)::text, sqlc.arg(from_id)::bigint, sqlc.arg(to_id)::bigint,
                           sqlc.arg(only_unpublished)::boolean, sqlc.arg(most)::int) AS a (reached, advanced)
WHERE pg_postmaster_start_time() = sqlc.arg(server)::timestamptz
  AND (SELECT CASE WHEN NOT sqlc.arg(only_unpublished)::boolean THEN set_config('synchronous_commit', 'off', true) ELSE 'as it is' END) IS NOT NULL;

-- name: CheckCheckpoint :one
-- Looks for signs that ids outside a subscriber's checkpoint have been given again: a sequence
-- below the anchor, or a pending event. It searches the first unpublished events, and the sweep's
-- next slice. swept is where the sweep goes on after that slice.
SELECT (COALESCE(CASE WHEN has_sequence_privilege(to_regclass(sqlc.arg(sequence)::text)::oid, 'SELECT, USAGE')
                      THEN pg_sequence_last_value(to_regclass(sqlc.arg(sequence)::text)) END, 0) < COALESCE(s.anchor_id, 0)
        OR EXISTS (SELECT FROM unnest(unpublished.unmarked || slice.unmarked) AS u (id)
                   WHERE s.group_name <> '' OR (SELECT e.next_retry_at IS NULL FROM events.outbox e WHERE e.id = u.id)))::boolean AS wrong,
       COALESCE(s.swept, -9223372036854775807)::bigint AS was_swept, COALESCE(slice.reached, -9223372036854775807)::bigint AS swept
FROM events.outbox_subscriber s,
     events.outbox_checkpoint(s.name) AS c (ids),
     events.outbox_scan(s.name, '{(,)}' - c.ids, true, sqlc.arg(most)::int) AS unpublished (unmarked, reached),
     events.outbox_scan(s.name, int8multirange(int8range(s.swept, NULL, '()')) - c.ids, false, sqlc.arg(most)::int) AS slice (unmarked, reached)
WHERE s.name = sqlc.arg(subscriber)::text;

-- name: SaveSweep :exec
-- Stores the id at which each of some subscribers' sweep goes on after a restart.
UPDATE events.outbox_subscriber s SET swept = p.swept
FROM (SELECT unnest(sqlc.arg(names)::text[]) AS name, unnest(sqlc.arg(swept)::bigint[]) AS swept) p
WHERE s.name = p.name
  AND s.name IN (SELECT l.name FROM events.outbox_subscriber l WHERE l.name = ANY (sqlc.arg(names)::text[]) FOR NO KEY UPDATE SKIP LOCKED)
  AND (SELECT set_config('synchronous_commit', 'off', true)) IS NOT NULL;

-- name: ForgetCheckpoints :exec
-- Ids have been given again, which concerns the subscribers of all groups.
UPDATE events.outbox_subscriber s SET unread = '{(,)}', anchor_id = NULL, anchor_at = NULL
WHERE s.name IN (SELECT l.name FROM events.outbox_subscriber l WHERE l.anchor_id IS NOT NULL ORDER BY l.name FOR NO KEY UPDATE);

-- name: ReopenCheckpoints :exec
-- Adds events that a sweep has rescued to all checkpoints. Other groups may have missed them too,
-- and cannot find them by the index of unpublished events once this group has published them.
WITH rescued AS MATERIALIZED (
    SELECT range_agg(int8range(u.id, NULLIF(u.id, 9223372036854775807), '[]')) AS ids FROM unnest(sqlc.arg(ids)::bigint[]) AS u (id)
)
UPDATE events.outbox_subscriber s SET unread = s.unread + (SELECT r.ids FROM rescued r)
WHERE s.name IN (SELECT l.name FROM events.outbox_subscriber l WHERE NOT l.unread @> (SELECT r.ids FROM rescued r) FOR NO KEY UPDATE SKIP LOCKED);

-- name: CheckpointRanges :many
-- The ranges of ids in the checkpoints of all subscribers, each subscriber's in rising order.
SELECT s.name, r.first_id::bigint AS first_id, r.last_id::bigint AS last_id
FROM events.outbox_subscriber s, events.outbox_checkpoint(s.name) AS c (ids), events.outbox_ranges(c.ids) r
WHERE c.ids <> '{(,)}';

-- name: Sweep :many
-- One slice of each of the sweep's three passes, up to the watermark:
--   1  the subscriber's checkpoint
--   2  the ids outside of it; for the unnamed group, the unpublished events among them
--   3  for a named group, the unpublished events outside of it
-- A row with that number says which id the pass has reached (ended: the watermark). The rows of
-- pass 0 are the unmarked events that the subscriber could handle now, which the worker's memory
-- should cover. Indexes: outbox_pkey, and those of outbox_scan and outbox_blockers.
WITH slices AS MATERIALIZED (
    SELECT p.pass, s.unmarked, s.reached
    FROM events.outbox_checkpoint(sqlc.arg(subscriber)::text) AS c (ids),
         (SELECT generate_series(1, CASE WHEN sqlc.arg(named)::boolean THEN 3 ELSE 2 END) AS pass) p,
         events.outbox_scan(
             sqlc.arg(subscriber)::text,
             CASE p.pass WHEN 1 THEN c.ids ELSE '{(,)}' - c.ids END
                 * int8multirange(int8range(LEAST((sqlc.arg(after_ids)::bigint[])[p.pass], sqlc.arg(up_to)::bigint, 9223372036854775806),
                                            NULLIF(sqlc.arg(up_to)::bigint, 9223372036854775807), '(]')),
             p.pass = 3, sqlc.arg(most)::int) AS s (unmarked, reached)
)
SELECT s.pass::int AS pass, (s.reached IS NULL)::boolean AS ended, COALESCE(s.reached, 0)::bigint AS id,
       ''::text AS aggregate_type, '00000000-0000-0000-0000-000000000000'::uuid AS aggregate_id, ''::text AS event_type, false AS retry
FROM slices s
UNION ALL
SELECT 0, false, e.id, e.aggregate_type, e.aggregate_id, e.event_type, e.retry
FROM (SELECT DISTINCT unnest(s.unmarked) AS id FROM slices s) u
CROSS JOIN LATERAL (
    SELECT o.id, o.aggregate_type, o.aggregate_id, o.event_type, o.next_retry_at, o.next_retry_at IS NOT NULL AND NOT sqlc.arg(named)::boolean AS retry
    FROM events.outbox o WHERE o.id = ANY (ARRAY[u.id]) ORDER BY o.id OFFSET 0) e
WHERE (sqlc.arg(others)::bigint >> (uuid_hash(e.aggregate_id) & 63)) & 1 = 0
  AND (NOT e.retry OR e.next_retry_at <= now())
  AND NOT (sqlc.arg(hold_back)::boolean AND EXISTS (
      SELECT FROM events.outbox_blockers(sqlc.arg(subscriber)::text, sqlc.arg(named)::boolean, e.aggregate_type, e.aggregate_id, e.id - e.retry::int)));
