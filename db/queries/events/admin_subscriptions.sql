-- Reads the evidence from which internal/operate/delivery decides whether an event was delivered.
--
-- A subscriber's bit in events.outbox_mark does not say whether it handled an event or skipped it.
-- So a trigger adds a row to events.outbox_subscription whenever a subscriber starts, returns, or
-- changes its types or name. That history shows which types the subscriber wanted when it read the
-- event. db/schema/14_subscription_history.sql defines the table.

-- name: SubscriptionsAccess :one
-- Reports whether the role may read and prune the history.
SELECT
    has_table_privilege('events.outbox_subscription', 'SELECT') AS readable,
    has_table_privilege('events.outbox_subscription', 'DELETE') AS prunable;

-- name: SubscriptionsOfEvent :many
-- Returns the whole history, with the state that one event had when each row was recorded.
--
--   unpublished  The event was still unpublished at the history row's cutoff, published_from.
--   unread       The subscriber had not processed the event.
--   owed         The subscriber had an outstanding delivery of it in events.outbox_owed.
--   maybe_*      The state is unknown, because the trigger's bounded scan did not reach the event.
--   unclaimed    The event was a dead letter because no subscriber wanted it.
--   ceded        A move left the event to another subscriber.
--   inherited    A move found the event handled, by a merged subscriber or with a receipt.
--   served       The subscriber has retired, and had received the event through an owed row.
--
-- Indexes: outbox_pkey, outbox_subscription_pkey.
SELECT
    h.subscriber, h.recorded_at, h.registered_at, h.forgotten_at, h.name, h.group_name, h.types,
    h.received, h.shared,
    (
        h.published_from < 'infinity'
        AND COALESCE(e.published_at, 'infinity') >= h.published_from
    )::boolean AS unpublished,
    (e.id <@ h.unread)::boolean AS unread,
    (e.id <@ h.maybe_unread)::boolean AS maybe_unread,
    (e.id <@ h.owed)::boolean AS owed,
    (e.id <@ h.maybe_owed)::boolean AS maybe_owed,
    (e.id <@ h.unclaimed)::boolean AS unclaimed,
    (e.id <@ h.ceded)::boolean AS ceded,
    (e.id <@ h.inherited)::boolean AS inherited,
    (e.id <@ h.served)::boolean AS served
FROM events.outbox_subscription h, events.outbox e
WHERE e.id = sqlc.arg(id)::bigint
ORDER BY h.subscriber, h.recorded_at;

-- name: SubscribersOfEvent :many
-- Returns, for each registered subscriber, whether it now wants an event's type and has marked the
-- event. `withheld` is true if the subscriber skipped the event as a dead letter of the service's
-- previous poller: see admin_adoption.sql.
-- rule:pending
-- Indexes: outbox_pkey, outbox_mark_pkey.
SELECT
    s.name, s.types,
    (e.event_type LIKE ANY (s.patterns))::boolean AS wanted,
    (e.id <@ s.withheld)::boolean AS withheld,
    EXISTS (SELECT FROM events.outbox_bit(s.name, e.id))::boolean AS marked,
    EXISTS (
        SELECT FROM events.outbox_mark m
        WHERE m.subscriber = s.name AND m.block = e.id >> 10
            AND get_bit(m.served, (e.id & 1023)::int) = 1
    )::boolean AS served
FROM events.outbox_subscriber s, events.outbox e
WHERE e.id = sqlc.arg(id)::bigint;

-- name: PruneSubscriptions :exec
-- Deletes the history that no remaining event depends on. Those are the rows of subscribers that
-- were forgotten before the first event, and the rows before one at whose start all remaining
-- events were unread.
-- Indexes: outbox_pkey, outbox_subscription_pkey.
WITH oldest AS MATERIALIZED (
    SELECT e.id, LEAST(e.occurred_at, e.published_at) AS at
    FROM events.outbox e
    ORDER BY e.id
    LIMIT 1
)
DELETE FROM events.outbox_subscription h
WHERE h.forgotten_at < COALESCE((SELECT o.at FROM oldest o), 'infinity')
    OR EXISTS (
        SELECT FROM events.outbox_subscription later
        WHERE later.subscriber = h.subscriber
            AND later.recorded_at > h.recorded_at
            AND later.forgotten_at IS NOT DISTINCT FROM h.forgotten_at
            AND later.published_from < 'infinity'
            AND NOT EXISTS (
                SELECT FROM oldest o
                WHERE o.at <= later.recorded_at OR NOT later.unread @> int8range(o.id, NULL)
            )
    );

-- name: ForgetSubscriptions :exec
-- Deletes the history. A schema repair runs it before BeginSubscriptions.
DELETE FROM events.outbox_subscription;

-- name: BeginSubscriptions :exec
-- Starts the history with the current state of each subscriber.
SELECT events.outbox_record_subscription(s.name)
FROM events.outbox_subscriber s;
