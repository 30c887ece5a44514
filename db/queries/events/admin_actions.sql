-- The actions that operators take on events: retry, discard and resend. See also admin_pass.sql.
-- Package actions runs these queries. To avoid deadlocks they lock in the same order as workers:
-- events, then owed rows, then bits, each in key order.
--
-- db/queries/README.md explains the terms and the planner hints.

-- name: FirstOfAggregates :many
-- Returns each given event with the lowest of the given ids that belongs to the same aggregate.
-- Index: outbox_pkey.
SELECT
    o.id,
    (min(o.id) OVER (PARTITION BY o.aggregate_id, o.aggregate_type))::bigint AS first_id
FROM events.outbox o
WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[]);

-- name: RowFailuresAmong :many
-- Returns the given events that have a row failure.
-- Index: outbox_pkey.
SELECT o.id, (o.next_retry_at = 'infinity')::boolean AS dead
FROM events.outbox o
WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
    AND COALESCE(o.published_at, 'infinity') = 'infinity'
    AND o.next_retry_at IS NOT NULL
    -- rule:mirror
    AND (SELECT max(s.since) < 'infinity' FROM events.outbox_subscriber s) IS NOT TRUE
ORDER BY o.id;

-- name: LockOwedDead :many
-- Locks and returns the owed rows of the given deliveries that are still dead letters.
-- Index: outbox_owed_pkey. With =, a lookup could scan the dead letters in outbox_owed_due_idx.
SELECT dead.outbox_id, dead.subscriber
FROM (
    SELECT
        unnest((SELECT sqlc.arg(ids)::bigint[])) AS id,
        unnest((SELECT sqlc.arg(subscribers)::text[])) AS subscriber
    ORDER BY 1, 2
) delivery
CROSS JOIN LATERAL (
    SELECT w.outbox_id, w.subscriber
    FROM events.outbox_owed w
    WHERE w.outbox_id = delivery.id
        AND w.subscriber || '' = delivery.subscriber
        AND w.next_retry_at IS NOT DISTINCT FROM 'infinity'
    FOR UPDATE
) dead;

-- name: LockParts :exec
-- Locks the owed rows of the given events for the given subscribers, or for all subscribers if that
-- array is NULL.
-- Index: outbox_owed_pkey.
SELECT FROM events.outbox_owed w
WHERE w.outbox_id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
    AND (w.subscriber = ANY (sqlc.arg(subscribers)::text[])) IS NOT FALSE
ORDER BY w.outbox_id, w.subscriber
FOR UPDATE;

-- name: LimitIdling :exec
-- Makes the server end this transaction, and so release its locks, if the client freezes.
SELECT set_config('idle_in_transaction_session_timeout', '10s', true);

-- name: TuneOperation :exec
-- Sets the transaction's lock timeout. It also selects UTC, for the timestamps in saved copies of
-- events.
SELECT
    set_config('lock_timeout', sqlc.arg(lock_timeout_ms)::bigint::text, true),
    set_config('TimeZone', 'UTC', true);

-- name: HeldBack :many
-- Returns the given events that are blocked by an earlier row failure of their aggregate whose
-- retry is not yet due. blocked_by is the first such event. It reads all such failures once.
-- Indexes: outbox_pkey, outbox_retry_due_idx.
SELECT given.id::bigint AS id, lane.blocked_by::bigint AS blocked_by
FROM (
    SELECT
        array_agg(e.id) FILTER (WHERE e.given) AS ids,
        min(e.id) FILTER (WHERE NOT e.given) AS blocked_by
    FROM (
        SELECT o.id, o.aggregate_type, o.aggregate_id, true AS given
        FROM events.outbox o
        WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
        UNION ALL
        (
            SELECT r.id, r.aggregate_type, r.aggregate_id, false
            FROM events.outbox r
            WHERE cardinality(sqlc.arg(ids)::bigint[]) > 0
                AND r.published_at IS NULL
                AND r.next_retry_at < 'infinity'
                AND r.next_retry_at > now()
            ORDER BY r.next_retry_at
            OFFSET 0
        )
    ) e
    GROUP BY e.aggregate_type, e.aggregate_id
) lane
CROSS JOIN unnest(lane.ids) AS given (id)
WHERE given.id > lane.blocked_by;

-- name: HeldBackOwed :many
-- Like HeldBack, for the given deliveries and the owed rows of their subscribers.
-- Indexes: outbox_pkey, outbox_owed_aggregate_idx.
SELECT given.id::bigint AS id, blocker.outbox_id AS blocked_by
FROM (
    SELECT
        o.aggregate_type, o.aggregate_id, delivery.subscriber,
        array_agg(delivery.id) AS ids,
        max(delivery.id) AS last_id
    FROM (
        SELECT
            unnest((SELECT sqlc.arg(ids)::bigint[])) AS id,
            unnest((SELECT sqlc.arg(subscribers)::text[])) AS subscriber
    ) delivery
    CROSS JOIN LATERAL (
        SELECT e.aggregate_type, e.aggregate_id
        FROM events.outbox e
        WHERE e.id = delivery.id
        OFFSET 0
    ) o
    GROUP BY o.aggregate_type, o.aggregate_id, delivery.subscriber
) lane
CROSS JOIN LATERAL (
    SELECT w.outbox_id
    FROM events.outbox_owed w
    WHERE w.aggregate_type = ANY (ARRAY[lane.aggregate_type])
        AND w.aggregate_id = lane.aggregate_id
        AND w.subscriber = lane.subscriber
        AND w.outbox_id < lane.last_id
        AND w.next_retry_at < 'infinity'
        AND w.next_retry_at > now()
    ORDER BY w.aggregate_type, w.outbox_id
    LIMIT 1
) blocker
CROSS JOIN LATERAL (
    SELECT u.id
    FROM unnest(lane.ids) AS u (id)
    WHERE u.id > blocker.outbox_id
    OFFSET 0
) given;

-- name: EventLines :many
-- Returns events as JSON, for the copy that is saved before they are deleted. Each object has all
-- columns, including any that the service has added, and the event's owed rows under "owed".
-- Indexes: outbox_pkey, outbox_owed_pkey.
SELECT (
    to_jsonb(o)
        || jsonb_build_object(
            'owed',
            COALESCE((
                SELECT jsonb_agg(to_jsonb(w) ORDER BY w.subscriber)
                FROM events.outbox_owed w
                WHERE w.outbox_id = o.id
            ), '[]')
        )
)::jsonb AS line
FROM events.outbox o
WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
ORDER BY o.id;

-- name: Overtakers :many
-- Finds the given deliveries that will arrive out of order. For each, `later` counts the later
-- events of the aggregate that the subscriber has already received, among the next `bound`. An
-- empty subscriber stands for each row reader.
-- rule:pending
-- Indexes: outbox_pkey, outbox_aggregate_idx, outbox_owed_pkey, outbox_owed_aggregate_idx,
-- outbox_mark_pkey.
WITH
-- lane: the given events of each aggregate and subscriber.
lane AS MATERIALIZED (
    SELECT o.aggregate_type, o.aggregate_id, delivery.subscriber, array_agg(delivery.id) AS ids
    FROM (
        SELECT
            unnest((SELECT sqlc.arg(ids)::bigint[])) AS id,
            unnest((SELECT sqlc.arg(subscribers)::text[])) AS subscriber
    ) delivery
    CROSS JOIN LATERAL (
        SELECT e.aggregate_type, e.aggregate_id
        FROM events.outbox e
        WHERE e.id = delivery.id
        OFFSET 0
    ) o
    GROUP BY o.aggregate_type, o.aggregate_id, delivery.subscriber
),
-- reader: adds the subscriber's settings, and the event of the lane's first onward row.
reader AS MATERIALIZED (
    SELECT
        l.aggregate_type, l.aggregate_id, l.subscriber, l.ids, s.name, s.patterns, s.since,
        (
            SELECT w.outbox_id
            FROM events.outbox_owed w
            WHERE w.aggregate_type = ANY (ARRAY[l.aggregate_type])
                AND w.aggregate_id = l.aggregate_id
                AND w.subscriber = COALESCE(s.name, l.subscriber)
                AND w.next_retry_at < 'infinity'
                AND w.onward IS NOT FALSE
            ORDER BY w.aggregate_type, w.outbox_id
            LIMIT 1
        ) AS onward_id
    FROM lane l
    LEFT JOIN events.outbox_subscriber s
        ON s.name = l.subscriber
        OR l.subscriber = '' AND s.since = 'infinity' AND s.missing_since IS NULL
)
SELECT n.id::bigint AS id, n.later::bigint AS later
FROM reader r
CROSS JOIN LATERAL (
    SELECT
        e.id, e.is_given,
        sum(e.received::int) OVER (
            ORDER BY e.id ROWS BETWEEN 1 FOLLOWING AND sqlc.arg(bound)::bigint FOLLOWING
        ) AS later
    FROM (
        SELECT
            next.id,
            next.id = given.id AS is_given,
            next.event_type LIKE ANY (COALESCE(r.patterns, '{%}'))
                -- No onward row covers the event.
                AND (next.id > r.onward_id) IS NOT TRUE
                -- The event is not pending for the subscriber.
                AND (
                    next.published_at < COALESCE(r.since, 'infinity')
                    OR EXISTS (SELECT FROM events.outbox_bit(r.name, next.id))
                )
                AND NOT EXISTS (
                    SELECT FROM events.outbox_owed w
                    WHERE w.outbox_id = next.id
                        AND w.subscriber || '' IN (r.name, r.subscriber, '')
                    OFFSET 0
                ) AS received
        FROM (
            SELECT u.id, lead(u.id) OVER (ORDER BY u.id) AS next_id
            FROM unnest(r.ids) AS u (id)
        ) given
        -- Each scan ends before the next given event, so that no event is examined twice.
        CROSS JOIN LATERAL (
            SELECT l.id, l.event_type, l.published_at
            FROM events.outbox l
            WHERE l.aggregate_type = ANY (ARRAY[r.aggregate_type])
                AND l.aggregate_id = r.aggregate_id
                AND l.id >= given.id
                AND l.id <= COALESCE(given.next_id - 1, 9223372036854775807)
            ORDER BY l.aggregate_type, l.id
            LIMIT sqlc.arg(bound)::bigint + 1
        ) next
        OFFSET 0
    ) e
) n
WHERE n.is_given
    AND n.later > 0;

-- name: RedriveBatch :exec
-- Makes the row failures of the given events due, in the order of `ids`. Each gets a distinct time,
-- one microsecond apart and ending now, because the worker pages through due retries by that time.
-- Index: outbox_pkey.
UPDATE events.outbox o
SET next_retry_at = now() - (cardinality(r.ids) - r.position) * interval '1 microsecond'
FROM (
    SELECT a.ids, u.id, u.position
    FROM (SELECT (SELECT sqlc.arg(ids)::bigint[]) AS ids) a
    CROSS JOIN LATERAL unnest(a.ids) WITH ORDINALITY AS u (id, position)
) r
WHERE o.id = r.id
    AND COALESCE(o.published_at, 'infinity') = 'infinity'
    AND o.next_retry_at IS NOT NULL;

-- name: RedriveOwed :many
-- Like RedriveBatch, for failed owed rows. A row with an empty subscriber is returned unchanged: no
-- subscriber wanted its event, which must wait until one does. Run LockParts first.
-- Index: outbox_owed_pkey.
UPDATE events.outbox_owed w
SET stopped_type = NULL, next_retry_at = CASE
    WHEN w.subscriber = '' THEN w.next_retry_at
    ELSE now() - r.from_end * interval '1 microsecond'
END
FROM (
    SELECT
        u.id, u.subscriber,
        row_number() OVER (ORDER BY u.id DESC, u.subscriber) AS from_end
    FROM (
        SELECT
            unnest((SELECT sqlc.arg(ids)::bigint[])) AS id,
            unnest((SELECT sqlc.arg(subscribers)::text[])) AS subscriber
    ) u
) r
WHERE w.outbox_id = r.id
    AND w.subscriber = r.subscriber
    AND (w.retry_count > 0 OR w.last_error IS NOT NULL)
RETURNING w.outbox_id, w.subscriber;

-- name: CountUnserved :one
-- Counts the given deliveries whose subscriber is missing, or no longer has the event's type.
-- Index: outbox_pkey.
SELECT count(*)
FROM (
    SELECT
        unnest((SELECT sqlc.arg(ids)::bigint[])) AS id,
        unnest((SELECT sqlc.arg(subscribers)::text[])) AS subscriber
) delivery
LEFT JOIN events.outbox_subscriber s ON s.name = delivery.subscriber AND s.missing_since IS NULL
WHERE delivery.subscriber <> ''
    AND (
        (SELECT e.event_type FROM events.outbox e WHERE e.id = delivery.id) LIKE ANY (s.patterns)
    ) IS NOT TRUE;

-- name: DiscardBatch :exec
-- Deletes the given events whose own row is a dead letter. If another subscriber still needs an
-- event, the trigger outbox_keep_pending sets its published_at instead. That is intended here, so
-- set_config suppresses the trigger's warning.
-- Index: outbox_pkey.
DELETE FROM events.outbox
WHERE id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
    AND COALESCE(published_at, 'infinity') = 'infinity'
    AND next_retry_at = 'infinity'
    AND (
        SELECT set_config('outbox.warned_at', extract(epoch FROM statement_timestamp())::text, true)
    ) IS NOT NULL;

-- name: DiscardOwed :exec
-- Deletes the owed rows of the given deliveries that are dead letters. The events remain.
-- Index: outbox_owed_pkey or outbox_owed_due_idx.
DELETE FROM events.outbox_owed w
USING (
    SELECT
        unnest((SELECT sqlc.arg(ids)::bigint[])) AS id,
        unnest((SELECT sqlc.arg(subscribers)::text[])) AS subscriber
) delivery
WHERE w.outbox_id = delivery.id
    AND w.subscriber = delivery.subscriber
    AND w.next_retry_at = 'infinity';

-- name: ReceiversOf :many
-- Returns the subscribers to which each given event can be resent: those that want its type and are
-- done with it. It considers the given subscriber or, if that is empty, all that are not missing,
-- apart from the service's own poller.
-- rule:pending
-- Indexes: outbox_pkey, outbox_owed_pkey, outbox_mark_pkey.
SELECT o.id, s.name
FROM events.outbox o
JOIN events.outbox_subscriber s ON o.event_type LIKE ANY (s.patterns)
WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
    AND (o.next_retry_at IS NULL OR NOT o.id <@ s.withheld)
    AND (o.published_at < s.since OR EXISTS (SELECT FROM events.outbox_bit(s.name, o.id)))
    AND CASE
        WHEN sqlc.arg(subscriber)::text <> '' THEN s.name = sqlc.arg(subscriber)::text
        ELSE s.missing_since IS NULL AND NOT (s.name = 'own-poller' AND s.types IS NULL)
    END
    AND NOT EXISTS (
        SELECT FROM events.outbox_owed w
        WHERE w.outbox_id = o.id
            AND w.subscriber = s.name
    )
ORDER BY o.id, s.name;

-- name: ResendBatch :many
-- Adds an owed row for each given delivery, and returns the new rows. `request` is NULL for first
-- deliveries. Run LockEvents first.
-- Indexes: outbox_pkey, outbox_owed_pkey, outbox_receipt_pkey.
WITH
-- sent: the new owed rows.
sent AS (
    INSERT INTO events.outbox_owed (
        outbox_id, subscriber, aggregate_type, aggregate_id, onward, request
    )
    SELECT
        o.id, delivery.subscriber, o.aggregate_type, o.aggregate_id, false,
        sqlc.narg(request)::uuid
    FROM (
        SELECT
            unnest((SELECT sqlc.arg(ids)::bigint[])) AS id,
            unnest((SELECT sqlc.arg(subscribers)::text[])) AS subscriber
    ) delivery
    JOIN events.outbox o ON o.id = delivery.id
    ORDER BY 1, 2
    ON CONFLICT DO NOTHING
    RETURNING outbox_id, subscriber, request
),
-- receipts: deletes leftover receipts, which would make a transactional handler skip a request.
receipts AS (
    DELETE FROM events.outbox_receipt r
    USING sent
    WHERE r.outbox_id = sent.outbox_id
        AND r.subscriber = sent.subscriber
        AND sent.request IS NOT NULL
)
SELECT sent.outbox_id, sent.subscriber
FROM sent;

-- name: SubscribersOfAction :many
-- Returns the subscribers that an action has named.
-- Index: outbox_action_pkey.
SELECT DISTINCT unnest(a.subscribers)::text AS subscriber
FROM events.outbox_action a
WHERE a.id = sqlc.arg(id);

-- name: FirstOfAction :one
-- Returns the first row of an action, except for the marker that earlier releases logged before a
-- withdrawal.
-- Index: outbox_action_pkey.
SELECT a.verb, a.operator, a.done_at, a.about
FROM events.outbox_action a
WHERE a.id = sqlc.arg(id)
    AND a.verb NOT IN ('withdraw', 'withdraw-all')
ORDER BY a.done_at
LIMIT 1;

-- name: ActionProgress :one
-- Counts the deliveries of a retry or resend by their current state. The rest are still in
-- progress. failed_ids has up to five examples.
--
--   published  No owed row is left, and no operator has removed it.
--   failed     It has failed again since the action.
--   gone       Its event is deleted.
--   stopped    An operator has passed, discarded or ended it, or has removed its subscriber. What
--              follows a later resend belongs to that resend.
--
-- A delivery with an empty subscriber is a row failure. The query scans the log for later actions.
-- Indexes: outbox_action_pkey, outbox_pkey, outbox_owed_pkey, outbox_attempt_pkey.
WITH
-- history: the names of the subscribers, and the first deliveries that moves have given them since.
history AS MATERIALIZED (
    SELECT
        h.subscriber, h.forgotten_at, array_agg(DISTINCT h.name) AS names,
        max(h.recorded_at) = max(h.recorded_at) FILTER (WHERE h.types = '{}') AS retired,
        range_agg(r.ids) AS taken
    FROM events.outbox_subscription h
    LEFT JOIN LATERAL unnest(h.owed) AS r (ids)
        ON h.published_from = 'infinity' AND h.recorded_at > sqlc.arg(began_at)::timestamptz
    WHERE (h.forgotten_at < sqlc.arg(began_at)::timestamptz) IS NOT TRUE
    GROUP BY h.subscriber, h.forgotten_at
),
-- changed: the action's deliveries, with the subscribers that can have them today.
changed AS MATERIALIZED (
    SELECT
        u.id, u.subscriber, u.done_at, o.id IS NULL AS gone, o.published_at, o.next_retry_at,
        holders.names || u.subscriber AS names, holders.forgotten,
        o.event_type LIKE ANY (holders.patterns) AS wanted
    FROM (
        SELECT a.done_at, unnest(a.outbox_ids) AS id, unnest(a.subscribers) AS subscriber
        FROM events.outbox_action a
        WHERE a.id = sqlc.arg(id) AND a.verb <> 'restore'
    ) u
    LEFT JOIN events.outbox o ON o.id = u.id
    CROSS JOIN LATERAL (
        SELECT
            array_agg(h.subscriber) AS names, max(s.patterns) AS patterns,
            bool_and(h.forgotten_at IS NOT NULL AND h.retired IS NOT TRUE) AS forgotten
        FROM history h
        LEFT JOIN events.outbox_subscriber s ON s.name = h.subscriber
        WHERE u.subscriber = ANY (h.names) OR u.id <@ h.taken
            OR u.subscriber = '' AND s.group_name = ''
    ) holders
),
-- later: the later actions on those deliveries. After a move, they use the taker's name.
later AS MATERIALIZED (
    SELECT
        c.id, c.subscriber,
        min(l.done_at) FILTER (WHERE l.verb IN ('discard', 'end'))
            < COALESCE(min(l.done_at) FILTER (WHERE l.verb = 'resend'), 'infinity') AS removed,
        bool_or(l.verb = 'pass') AS passed
    FROM (
        SELECT b.verb, b.done_at, unnest(b.outbox_ids) AS id, unnest(b.subscribers) AS subscriber
        FROM events.outbox_action b
        WHERE b.verb IN ('pass', 'discard', 'end', 'resend')
            AND b.id <> sqlc.arg(id)
            AND b.done_at > sqlc.arg(began_at)::timestamptz
    ) l
    JOIN changed c ON c.id = l.id AND c.done_at < l.done_at
    WHERE l.subscriber = ANY (c.names) OR c.subscriber <> '' AND c.wanted IS NOT TRUE
    GROUP BY c.id, c.subscriber
),
-- states: the state of each delivery.
states AS (
    SELECT
        c.id,
        CASE
            WHEN c.gone THEN 'gone'
            WHEN l.removed OR c.forgotten THEN 'stopped'
            WHEN w.dead IS NULL AND (c.subscriber <> '' OR c.published_at IS NOT NULL)
            THEN 'published'
            WHEN l.passed AND COALESCE(w.dead, c.next_retry_at = 'infinity') THEN 'stopped'
            WHEN EXISTS (
                SELECT FROM events.outbox_attempt t
                WHERE t.outbox_id = c.id
                    AND t.ended_at >= c.done_at
                    AND t.subscriber = ANY (c.names || w.names)
            )
            THEN 'failed'
            ELSE 'left'
        END AS state
    FROM changed c
    LEFT JOIN later l ON l.id = c.id AND l.subscriber = c.subscriber
    CROSS JOIN LATERAL (
        SELECT bool_and(x.next_retry_at = 'infinity') AS dead, array_agg(x.subscriber) AS names
        FROM events.outbox_owed x
        WHERE x.outbox_id = c.id
            AND (
                x.subscriber || '' = ANY (c.names) OR x.request = sqlc.arg(id)
                OR x.request IS NOT NULL AND c.wanted IS NOT TRUE
            )
    ) w
)
SELECT
    count(*) AS events,
    count(*) FILTER (WHERE p.state = 'published') AS published,
    count(*) FILTER (WHERE p.state = 'failed') AS failed,
    count(*) FILTER (WHERE p.state = 'gone') AS gone,
    count(*) FILTER (WHERE p.state = 'stopped') AS stopped,
    (
        COALESCE(array_agg(p.id ORDER BY p.id) FILTER (WHERE p.state = 'failed'), '{}')
    )[1:5]::bigint[] AS failed_ids
FROM states p;
