-- The bits of subscribers (events.outbox_mark), and the published_at that follows from them. All of
-- it runs on pooled sessions.

-- name: Settle :many
-- See events.outbox_settle in migration 00016. Unless durable, the commit does not wait for the
-- disk.
SELECT (s.subscriber_name IS NOT NULL)::boolean AS recognised, COALESCE(s.event_id, 0)::bigint AS id,
       COALESCE(s.subscriber_name, '')::text AS subscriber, s.due_at::timestamptz AS due_at
FROM events.outbox_settle(
    sqlc.arg(first_ids)::bigint[], sqlc.arg(last_ids)::bigint[], sqlc.arg(identities)::bytea, sqlc.arg(server)::timestamptz,
    sqlc.arg(mark_subscribers)::text[], sqlc.arg(mark_blocks)::bigint[], sqlc.arg(mark_bits)::text[],
    sqlc.arg(owed_ids)::bigint[], sqlc.arg(subscribers)::text[], sqlc.arg(old_counts)::int[], sqlc.arg(new_counts)::int[],
    sqlc.arg(delays_us)::bigint[], sqlc.arg(errors)::text[]) s
WHERE (SELECT CASE WHEN NOT sqlc.arg(durable)::boolean THEN set_config('synchronous_commit', 'off', true) ELSE 'as it is' END) IS NOT NULL;

-- name: WantedElsewhere :many
-- Those of some event types that another subscriber than these wants.
SELECT t.name::text FROM unnest(sqlc.arg(event_types)::text[]) AS t (name)
WHERE EXISTS (SELECT FROM events.outbox_subscriber s
              WHERE s.name <> ALL (sqlc.arg(own)::text[]) AND t.name LIKE ANY (s.patterns) AND (s.group_name <> '' OR s.missing_since IS NULL));

-- name: Stamp :one
-- Sets published_at in a range of ids within one block, where all subscribers that want the event
-- have its bit. An event with next_retry_at waits for the others too, since it blocks them.
--
-- The unnamed group stamps by its own subscribers. A named one stamps by all, and only if neither
-- the unnamed group nor a hook of another worker needs the column. It leaves the dead letters of an
-- adopted table to the operator. Index: outbox_unpublished_idx.
WITH counted AS MATERIALIZED (
    SELECT s.patterns, COALESCE((SELECT m.bits FROM events.outbox_mark m WHERE m.subscriber = s.name AND m.block = sqlc.arg(from_id)::bigint >> 10), 0::bit(1024)) AS bits
    FROM events.outbox_subscriber s
    WHERE CASE sqlc.arg(group_name)::text WHEN '' THEN s.group_name = '' AND s.missing_since IS NULL ELSE
        NOT EXISTS (SELECT FROM events.outbox_subscriber u WHERE u.group_name = '')
        AND NOT EXISTS (SELECT FROM events.outbox_group g WHERE g.stamps AND (g.name <> sqlc.arg(group_name)::text OR NOT sqlc.arg(hooked)::boolean)) END
), stamped AS (
    UPDATE events.outbox e
    SET published_at = now()
    WHERE e.published_at IS NULL AND e.id BETWEEN sqlc.arg(from_id)::bigint AND sqlc.arg(to_id)::bigint AND EXISTS (SELECT FROM counted)
      AND (e.next_retry_at IS NULL OR e.retry_count < 10 OR sqlc.arg(group_name)::text = '')
      AND CASE WHEN get_bit((SELECT bit_and(c.bits) FROM counted c), (e.id & 1023)::int) = 0 AND (
                        get_bit((SELECT bit_or(c.bits) FROM counted c), (e.id & 1023)::int) = 0 OR e.next_retry_at IS NOT NULL
                        OR EXISTS (SELECT FROM counted c WHERE get_bit(c.bits, (e.id & 1023)::int) = 0 AND e.event_type LIKE ANY (c.patterns)))
               THEN false
               WHEN sqlc.arg(skip_locked)::boolean THEN EXISTS (SELECT FROM events.outbox l WHERE l.id = e.id FOR NO KEY UPDATE SKIP LOCKED)
               ELSE true END
      AND (SELECT set_config('lock_timeout', '1s', true)
               || CASE WHEN NOT sqlc.arg(durable)::boolean THEN set_config('synchronous_commit', 'off', true) ELSE 'as it is' END) IS NOT NULL
    RETURNING e.id
)
SELECT array_agg(stamped.id)::bigint[] AS ids FROM stamped;

-- name: NextToStamp :one
-- The next block from an id on in which Stamp may find something: it has bits, and an unpublished
-- event that is no dead letter. If a page of unpublished events has only dead letters, the result
-- is the block where that page ends. Indexes: outbox_unpublished_idx, outbox_mark_pkey.
SELECT n.block
FROM events.outbox_subscriber s CROSS JOIN LATERAL (
    SELECT m.block FROM events.outbox_mark m
    WHERE m.subscriber = s.name AND m.block >= (
        SELECT page.id >> 10
        FROM (SELECT u.id, u.next_retry_at, row_number() OVER (ORDER BY u.id ROWS UNBOUNDED PRECEDING) AS nth FROM events.outbox u
              WHERE u.published_at IS NULL AND u.id >= sqlc.arg(from_id)::bigint ORDER BY u.id LIMIT sqlc.arg(page_size)::bigint) page
        WHERE page.next_retry_at IS DISTINCT FROM 'infinity' OR page.nth = sqlc.arg(page_size)::bigint
        LIMIT 1)
    ORDER BY m.block LIMIT 1) n
WHERE CASE sqlc.arg(group_name)::text WHEN '' THEN s.group_name = '' AND s.missing_since IS NULL ELSE
        NOT EXISTS (SELECT FROM events.outbox_subscriber u WHERE u.group_name = '')
        AND NOT EXISTS (SELECT FROM events.outbox_group g WHERE g.stamps AND (g.name <> sqlc.arg(group_name)::text OR NOT sqlc.arg(hooked)::boolean)) END
  AND EXISTS (SELECT FROM events.outbox_mark k WHERE k.subscriber = s.name OFFSET 0)
ORDER BY n.block LIMIT 1;
