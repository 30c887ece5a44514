-- The owner's statements about events.outbox_owed. A plain row is one event that has failed for a
-- subscriber, or is to come again.
-- An onward row asks for that event and all later ones of its aggregate: replays write them, and so
-- do workers of schema 15.

-- name: ExpandOnward :many
-- Turns some of a subscriber's onward rows into plain ones, about so many in all, and returns where
-- they were. If an aggregate has more events, the last new row is onward. Events of other types
-- count too, so that row can be of an unwanted event. Busy aggregates are left out: their events in
-- flight are not marked yet. Indexes: outbox_owed_onward_idx, outbox_owed_aggregate_idx,
-- outbox_owed_pkey, outbox_aggregate_idx, outbox_pkey.
WITH who AS MATERIALIZED (
    SELECT s.patterns, s.group_name <> '' AS named, s.since, s.withheld FROM events.outbox_subscriber s WHERE s.name = sqlc.arg(subscriber)::text
), locked AS MATERIALIZED (
    SELECT h.outbox_id, h.aggregate_type, h.aggregate_id,
           h.last_error IS NOT NULL OR EXISTS (SELECT FROM events.outbox e, who WHERE e.id = h.outbox_id AND e.event_type LIKE ANY (who.patterns) OFFSET 0) AS stays
    FROM events.outbox_owed h
    WHERE h.subscriber = ANY (ARRAY[sqlc.arg(subscriber)::text]) AND h.onward AND isfinite(h.next_retry_at)
      AND (sqlc.arg(others)::bigint >> (uuid_hash(h.aggregate_id) & 63)) & 1 = 0 AND h.aggregate_id NOT IN (SELECT unnest(sqlc.arg(busy)::uuid[]))
    ORDER BY h.subscriber, h.outbox_id
    LIMIT LEAST(sqlc.arg(most)::bigint / 4 + 1, 200)
    FOR UPDATE OF h SKIP LOCKED
), head AS MATERIALIZED ( -- one for each aggregate
    SELECT l.*, sqlc.arg(most)::bigint / count(*) OVER () AS most FROM locked l
    WHERE l.outbox_id IN (SELECT min(k.outbox_id) FROM locked k GROUP BY k.aggregate_type, k.aggregate_id)
), plain AS (
    UPDATE events.outbox_owed o SET onward = false
    WHERE o.subscriber || '' = sqlc.arg(subscriber)::text AND o.outbox_id = ANY (ARRAY(SELECT h.outbox_id FROM head h WHERE h.stays))
), unwanted AS (
    DELETE FROM events.outbox_owed o
    WHERE o.subscriber || '' = sqlc.arg(subscriber)::text AND o.outbox_id = ANY (ARRAY(SELECT h.outbox_id FROM head h WHERE NOT h.stays))
), later AS (
    INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
    SELECT n.id, sqlc.arg(subscriber)::text, h.aggregate_type, h.aggregate_id, n.nth = h.most
    FROM head h CROSS JOIN who CROSS JOIN LATERAL (
        SELECT e.id, e.event_type LIKE ANY (who.patterns) AS wanted, row_number() OVER (ORDER BY e.aggregate_type, e.id ROWS UNBOUNDED PRECEDING) AS nth
        FROM events.outbox e
        WHERE e.aggregate_type = ANY (ARRAY[h.aggregate_type]) AND e.aggregate_id = h.aggregate_id AND e.id > h.outbox_id
          AND (e.next_retry_at IS NULL OR NOT e.id <@ who.withheld)
          AND (e.published_at IS NOT NULL AND NOT who.named OR e.published_at < who.since
               OR EXISTS (SELECT FROM events.outbox_bit(sqlc.arg(subscriber)::text, e.id)))
          AND NOT EXISTS (SELECT FROM events.outbox_owed x
                          WHERE x.outbox_id = ANY (ARRAY[e.id]) AND x.subscriber || '' = sqlc.arg(subscriber)::text AND x.next_retry_at = 'infinity'
                          ORDER BY x.outbox_id OFFSET 0)
        ORDER BY e.aggregate_type, e.id
        LIMIT h.most) n
    WHERE n.wanted OR n.nth = h.most
    ON CONFLICT (outbox_id, subscriber) DO NOTHING
)
SELECT h.outbox_id, h.aggregate_type, h.aggregate_id FROM head h;

-- name: ReplaysOf :many
-- The last action that sends each of some events to a subscriber again, if there is one: a resend
-- of the event, or a replay since it occurred. published_at alone can be late: it waits for all
-- subscribers. Indexes: outbox_action_events_idx, outbox_pkey.
WITH asked AS MATERIALIZED (
    SELECT generate_subscripts(sqlc.arg(ids)::bigint[], 1)::int AS position, unnest(sqlc.arg(ids)::bigint[]) AS id
), replay AS MATERIALIZED (
    SELECT a.id, a.done_at FROM events.outbox_action a
    WHERE a.outbox_ids = '{}' AND a.verb = 'replay' AND a.about = sqlc.arg(subscriber)::text
    ORDER BY a.done_at DESC LIMIT 1
), resent AS MATERIALIZED (
    SELECT a.id, a.done_at, unnest(a.outbox_ids) AS outbox_id, unnest(a.subscribers) AS subscriber
    FROM events.outbox_action a WHERE a.verb = 'resend' AND a.outbox_ids && sqlc.arg(ids)::bigint[]
)
SELECT DISTINCT ON (x.position) x.position::int AS position, x.id::uuid AS action
FROM (SELECT k.position, r.id, r.done_at FROM replay r JOIN asked k ON (SELECT LEAST(o.published_at, o.occurred_at) FROM events.outbox o WHERE o.id = k.id) <= r.done_at
      UNION ALL
      SELECT k.position, s.id, s.done_at FROM resent s JOIN asked k ON k.id = s.outbox_id WHERE s.subscriber = sqlc.arg(subscriber)::text) x
ORDER BY x.position, x.done_at DESC;

-- name: NextOwed :one
-- The next page of a subscriber's owed rows, after a position in (next_retry_at, id): their events,
-- and the time of the last one. Index: outbox_owed_due_idx.
SELECT COALESCE(array_agg(page.outbox_id), '{}')::bigint[] AS ids, max(page.next_retry_at)::timestamptz AS last_at
FROM (SELECT w.outbox_id, w.next_retry_at FROM events.outbox_owed w
      WHERE w.subscriber = sqlc.arg(subscriber)::text
        AND (w.next_retry_at, w.outbox_id) > (sqlc.arg(after_time)::timestamptz, sqlc.arg(after_id)::bigint)
      ORDER BY w.next_retry_at, w.outbox_id LIMIT sqlc.arg(page_size)::bigint) page;

-- name: NewestUnclaimed :many
-- The newest events that had no subscriber. Index: outbox_owed_due_idx.
SELECT w.outbox_id FROM events.outbox_owed w WHERE w.subscriber = ''
ORDER BY w.next_retry_at DESC, w.outbox_id DESC LIMIT sqlc.arg(page_size)::bigint;

-- name: OfTypes :many
-- Those of some events that match patterns. Index: outbox_pkey.
SELECT u.id::bigint FROM unnest(sqlc.arg(ids)::bigint[]) AS u (id)
WHERE (SELECT e.event_type FROM events.outbox e WHERE e.id = u.id) LIKE ANY (sqlc.arg(patterns)::text[]);

-- name: ClaimOwed :one
-- Gives some events that had no subscriber to those that want them now. Run HoldRoster before.
-- Index: outbox_owed_pkey.
WITH wanted AS MATERIALIZED (
    SELECT unnest(sqlc.arg(wanting)::text[]) AS subscriber, unnest(sqlc.arg(wanted_types)::text[]) AS pattern
), claimed AS (
    DELETE FROM events.outbox_owed o
    WHERE o.subscriber || '' = '' AND o.outbox_id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
    RETURNING o.outbox_id, o.aggregate_type, o.aggregate_id
), owed AS (
    INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
    SELECT c.outbox_id, w.subscriber, c.aggregate_type, c.aggregate_id, false
    FROM claimed c JOIN wanted w ON (SELECT e.event_type FROM events.outbox e WHERE e.id = c.outbox_id) LIKE w.pattern
    ON CONFLICT (outbox_id, subscriber) DO NOTHING
)
SELECT count(*) FROM claimed;

-- name: EndClaims :exec
UPDATE events.outbox_subscriber s SET claims = false WHERE s.name = ANY (sqlc.arg(names)::text[]);
