-- The history of subscriptions, from which admin/delivery_verdict.go tells whether an event was delivered:
-- see migration 00025.

-- name: SubscriptionsAccess :one
-- Whether the schema has the history, and whether the role may read it.
SELECT (to_regclass('events.outbox_subscription') IS NOT NULL)::boolean AS present,
       COALESCE(has_table_privilege(to_regclass('events.outbox_subscription'), 'SELECT'), false)::boolean AS readable;

-- name: SubscriptionsOfEvent :many
-- The whole history, with how an event stood at the start of each row. The table has a row for each
-- change of a subscriber. Indexes: outbox_pkey, outbox_subscription_pkey.
SELECT h.subscriber, h.recorded_at, h.registered_at, h.forgotten_at, h.name, h.group_name, h.types, h.received, h.shared,
       (h.published_from < 'infinity' AND COALESCE(e.published_at, 'infinity') >= h.published_from)::boolean AS unpublished,
       (e.id <@ h.unread)::boolean AS unread,
       (e.id <@ h.maybe_unread)::boolean AS maybe_unread,
       (e.id <@ h.owed)::boolean AS owed,
       (e.id <@ h.maybe_owed)::boolean AS maybe_owed,
       (e.id <@ h.unclaimed)::boolean AS unclaimed
FROM events.outbox_subscription h, events.outbox e
WHERE e.id = sqlc.arg(id)::bigint
ORDER BY h.subscriber, h.recorded_at;

-- name: SubscribersOfEvent :many
-- How each registered subscriber stands with an event now. Indexes: outbox_pkey, outbox_mark_pkey.
SELECT s.name, s.types,
       (e.event_type LIKE ANY (s.patterns))::boolean AS wanted,
       (e.id <@ s.withheld)::boolean AS withheld,
       EXISTS (SELECT FROM events.outbox_bit(s.name, e.id))::boolean AS marked
FROM events.outbox_subscriber s, events.outbox e
WHERE e.id = sqlc.arg(id)::bigint;

-- name: ReplaysReaching :many
-- The replays that can have included an event. A replay sends each aggregate from its first event
-- since a time, so an earlier event with a later time brings this one too. Reads all actions of
-- operators. Indexes: outbox_pkey, outbox_aggregate_idx.
WITH latest AS MATERIALIZED (
    SELECT CASE WHEN count(*) < 1000 THEN max(earlier.occurred_at) ELSE 'infinity' END AS occurred_at
    FROM events.outbox e
    CROSS JOIN LATERAL (
        SELECT b.occurred_at FROM events.outbox b
        WHERE b.aggregate_type = ANY (ARRAY[e.aggregate_type]) AND b.aggregate_id = e.aggregate_id AND b.id <= e.id
        ORDER BY b.aggregate_type DESC, b.id DESC LIMIT 1000) earlier
    WHERE e.id = sqlc.arg(id)::bigint
)
SELECT a.about AS subscriber, min(a.done_at)::timestamptz AS began_at, max(a.done_at)::timestamptz AS ended_at,
       max(a.replayed_since)::timestamptz AS since
FROM events.outbox_action a
WHERE a.outbox_ids = '{}' AND a.verb = 'replay'
GROUP BY a.id, a.about
HAVING (max(a.replayed_since) > (SELECT l.occurred_at FROM latest l)) IS NOT TRUE;

-- name: ForgetSubscriptions :exec
DELETE FROM events.outbox_subscription;

-- name: BeginSubscriptions :exec
-- Begins the history with the subscribers as they are now.
SELECT events.outbox_record_subscription(s.name) FROM events.outbox_subscriber s;
