-- Reads why a delivery is outstanding or stopped, for internal/group/reasons. The evidence is the
-- operators' log (events.outbox_action) and the history of subscriptions.
--
--   request   A replay or resend: an operator has asked for a delivery that was settled.
--   settled   The subscriber has read the event, and has no owed row for it.
--
-- db/queries/README.md explains the terms and the planner hints.

-- name: RequestsOf :many
-- Returns those of some outstanding deliveries that a request has queued. The others are first
-- deliveries, whether they are pending, have failed, or were queued by a deploy. `subscribers` is
-- parallel to `ids`, or has one name for all of them.
--
-- The later record decides. The history says when an event last had to be delivered for the first
-- time. A resend lists its deliveries. A replay takes all that were settled when it began, which
-- RecordReplayStart has added to the history. A move hands a request on as `owed` and `inherited`.
--
--   position  The index in `ids`, from 1.
--   action    The latest request that covers the event. After a move, an id that stands for that.
--   outdated  Whether the subscriber has had another request since the one that queued the
--             delivery. That scans the log, so it is false unless `compare` is set, which needs
--             a single subscriber.
--
-- rule:pending
-- Indexes: outbox_subscription_pkey, outbox_action_events_idx, outbox_pkey, outbox_owed_pkey,
-- outbox_mark_pkey.
WITH
-- asked: the given deliveries, with their positions.
asked AS MATERIALIZED (
    SELECT u.position, u.id, COALESCE(u.name, (sqlc.arg(subscribers)::text[])[1]) AS subscriber
    FROM (
        SELECT
            generate_subscripts(sqlc.arg(ids)::bigint[], 1)::int AS position,
            unnest(sqlc.arg(ids)::bigint[]) AS id,
            unnest(sqlc.arg(subscribers)::text[]) AS name
    ) u
),
-- history: a subscriber's subscriptions. A history that does not begin with its registration has
-- been restarted, so its first name also holds for the time before.
history AS MATERIALIZED (
    SELECT
        h.subscriber, h.name, h.recorded_at, h.published_from, h.unclaimed,
        CASE
            WHEN row_number() OVER w = 1 AND h.types IS DISTINCT FROM '{}' THEN '-infinity'
            ELSE h.recorded_at
        END AS valid_from,
        lead(h.recorded_at, 1, 'infinity') OVER w AS valid_to,
        h.unread + h.maybe_unread AS unread,
        h.owed + h.maybe_owed - h.inherited AS owed,
        h.owed * h.inherited AS moved,
        lag(h.owed) OVER w AS owed_before,
        lag(CASE WHEN h.types IS NOT NULL THEN ARRAY(
            SELECT replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'), '*', '%')
            FROM unnest(h.types) AS t (name)
        ) END) OVER w AS patterns_before
    FROM events.outbox_subscription h
    WHERE h.subscriber = ANY (sqlc.arg(subscribers)::text[])
        AND h.forgotten_at IS NULL
    WINDOW w AS (PARTITION BY h.subscriber ORDER BY h.recorded_at)
),
-- names: the names under which the log has the subscriber.
names AS MATERIALIZED (
    SELECT h.subscriber, h.name, h.valid_from, h.valid_to
    FROM history h
    UNION ALL
    SELECT u.name, u.name, '-infinity', 'infinity'
    FROM (SELECT DISTINCT unnest(sqlc.arg(subscribers)::text[]) AS name) u
    WHERE u.name NOT IN (SELECT h.subscriber FROM history h)
),
-- replays: its replays, each with the last record of its progress before that replay.
replays AS MATERIALIZED (
    SELECT
        r.subscriber, r.id, r.began_at, r.ended_at,
        p.recorded_at, p.published_from, p.unread, p.owed
    FROM (
        SELECT n.subscriber, a.id, min(a.done_at) AS began_at, max(a.done_at) AS ended_at
        FROM (
            SELECT b.id, b.done_at, b.about
            FROM events.outbox_action b
            WHERE b.verb = 'replay'
                AND b.outbox_ids = '{}'
            OFFSET 0
        ) a
        JOIN names n ON n.name = a.about AND a.done_at >= n.valid_from AND a.done_at < n.valid_to
        GROUP BY n.subscriber, a.id
    ) r
    LEFT JOIN LATERAL (
        SELECT h.recorded_at, h.published_from, h.unread, h.owed + h.unclaimed AS owed
        FROM history h
        WHERE h.subscriber = r.subscriber
            AND h.recorded_at <= r.began_at
            AND h.published_from < 'infinity'
        ORDER BY h.recorded_at DESC
        LIMIT 1
    ) p ON true
    ORDER BY r.began_at DESC
),
-- resent: the latest resend of each delivery.
resent AS MATERIALIZED (
    SELECT DISTINCT ON (a.outbox_id, n.subscriber) a.outbox_id, n.subscriber, a.id, a.done_at
    FROM (
        SELECT b.id, b.done_at, unnest(b.outbox_ids) AS outbox_id, unnest(b.subscribers) AS name
        FROM events.outbox_action b
        WHERE b.verb = 'resend'
            AND b.outbox_ids && sqlc.arg(ids)::bigint[]
    ) a
    JOIN names n ON n.name = a.name AND a.done_at >= n.valid_from AND a.done_at < n.valid_to
    ORDER BY a.outbox_id, n.subscriber, a.done_at DESC
),
-- records: what is known about each delivery. A deploy has queued it at first_at, if the type was
-- new then. At retyped_at it has perhaps only revived a row, which renews the row's time.
records AS MATERIALIZED (
    SELECT
        k.position, k.subscriber, e.id, e.published_at, e.at, h.first_at, h.retyped_at, h.moved_at,
        s.id AS resend, s.done_at AS resent_at
    FROM asked k
    LEFT JOIN resent s ON s.outbox_id = k.id AND s.subscriber = k.subscriber
    CROSS JOIN LATERAL (
        SELECT
            o.id, o.event_type,
            COALESCE(o.published_at, 'infinity') AS published_at,
            LEAST(o.published_at, o.occurred_at) AS at
        FROM events.outbox o
        WHERE o.id = k.id
        OFFSET 0
    ) e
    CROSS JOIN LATERAL (
        SELECT
            COALESCE(max(x.recorded_at) FILTER (
                WHERE e.id <@ x.unread AND e.published_at >= x.published_from
                    OR e.id <@ x.unclaimed
                    OR e.id <@ x.owed AND (
                        x.published_from = 'infinity'
                        OR NOT e.id <@ x.owed_before
                            AND NOT e.event_type LIKE ANY (x.patterns_before)
                    )
            ), '-infinity') AS first_at,
            max(x.recorded_at) FILTER (
                WHERE e.id <@ x.owed AND NOT e.event_type LIKE ANY (x.patterns_before)
            ) AS retyped_at,
            max(x.recorded_at) FILTER (WHERE e.id <@ x.moved) AS moved_at
        FROM history x
        WHERE x.subscriber = k.subscriber
    ) h
    WHERE EXISTS (SELECT FROM replays)
        OR EXISTS (SELECT FROM resent)
        OR EXISTS (SELECT FROM history m WHERE m.moved <> '{}')
),
-- queued: adds the latest replay that has queued the delivery. If the delivery was not yet settled
-- at the record before that replay, its row must be newer than that record, and have no failure.
queued AS MATERIALIZED (
    SELECT d.*, (
        SELECT r.began_at
        FROM replays r
        WHERE r.subscriber = d.subscriber
            AND r.began_at > d.first_at
            AND r.ended_at >= d.at
            AND CASE
                WHEN NOT (d.id <@ r.owed OR d.id <@ r.unread AND d.published_at >= r.published_from)
                THEN true
                WHEN d.retyped_at > r.began_at THEN false
                ELSE NOT EXISTS (
                    SELECT FROM events.outbox_owed w
                    WHERE w.outbox_id = ANY (ARRAY[d.id])
                        AND w.subscriber || '' = d.subscriber
                        AND (
                            w.retry_count > 0
                            OR w.last_error IS NOT NULL
                            OR w.next_retry_at < r.recorded_at
                        )
                    ORDER BY w.outbox_id
                    OFFSET 0
                ) AND NOT EXISTS (
                    SELECT FROM events.outbox_subscriber s
                    WHERE s.name = d.subscriber
                        AND d.published_at >= s.since
                        AND NOT EXISTS (SELECT FROM events.outbox_bit(s.name, d.id))
                )
            END
        LIMIT 1
    ) AS replayed_at
    FROM records d
)
SELECT
    q.position::int AS position,
    (CASE GREATEST(q.resent_at, q.moved_at, latest.began_at)
        WHEN q.resent_at THEN q.resend
        WHEN q.moved_at THEN md5(extract(epoch FROM q.moved_at)::text)::uuid
        ELSE latest.id
    END)::uuid AS action,
    (CASE WHEN sqlc.arg(compare)::boolean THEN
        GREATEST(q.resent_at, q.moved_at, q.replayed_at) < GREATEST(latest.began_at, (
            SELECT max(a.began_at)
            FROM (
                SELECT min(b.done_at) AS began_at
                FROM events.outbox_action b
                JOIN names n ON b.done_at >= n.valid_from AND b.done_at < n.valid_to
                WHERE b.verb = 'resend'
                    AND n.name = ANY (b.subscribers)
                GROUP BY b.id
            ) a
        ))
    END IS TRUE)::boolean AS outdated
FROM queued q
LEFT JOIN (
    SELECT DISTINCT ON (r.subscriber) r.subscriber, r.id, r.began_at
    FROM replays r
    ORDER BY r.subscriber, r.began_at DESC
) latest ON latest.subscriber = q.subscriber
WHERE GREATEST(q.resent_at, q.moved_at, q.replayed_at) > q.first_at;

-- name: RecordReplayStart :exec
-- Adds a subscriber's present progress to its history, so that RequestsOf can tell a replay from
-- the deliveries that were outstanding before it. Unlike events.outbox_record_subscription, it
-- lists every owed row. Only these rows have equal recorded_at and registered_at. For a row
-- reader, published_at alone decides below the first unpublished id.
-- rule:pending
-- Indexes: outbox_unpublished_idx, outbox_mark_pkey, outbox_owed_due_idx.
INSERT INTO events.outbox_subscription (
    subscriber, recorded_at, name, group_name, types, received, published_from, unread, owed
)
SELECT
    s.name, now(), s.name, s.group_name, last.types, last.received,
    CASE s.since WHEN 'infinity' THEN now() ELSE s.since END,
    s.withheld + CASE s.since WHEN 'infinity' THEN '{(,)}' - scan.ids ELSE '{}' END + (
        SELECT COALESCE(
            range_agg(int8range(u.first_id, NULLIF(u.last_id, 9223372036854775807), '[]')), '{}'
        )
        FROM
            events.outbox_ranges(scan.ids) r,
            events.outbox_unmarked(s.name, r.first_id, r.last_id, 2147483647) u
    ),
    (
        SELECT COALESCE(
            range_agg(int8range(w.outbox_id, NULLIF(w.outbox_id, 9223372036854775807), '[]')), '{}'
        )
        FROM events.outbox_owed w
        WHERE w.subscriber = s.name
    )
FROM events.outbox_subscriber s
CROSS JOIN LATERAL (
    SELECT h.types, h.received, h.recorded_at
    FROM events.outbox_subscription h
    WHERE h.subscriber = s.name
        AND h.forgotten_at IS NULL
    ORDER BY h.recorded_at DESC
    LIMIT 1
) last
CROSS JOIN LATERAL (
    SELECT
        CASE
            WHEN s.since < 'infinity' THEN events.outbox_checkpoint(s.name)
            ELSE int8multirange(int8range(COALESCE(
                (SELECT min(e.id) FROM events.outbox e WHERE e.published_at IS NULL),
                (SELECT max(e.id) FROM events.outbox e)
            ), NULL))
        END AS ids
    OFFSET 0
) scan
WHERE s.name = sqlc.arg(subscriber)::text
    AND last.recorded_at < now();

-- name: ReasonsAccess :one
-- Reports whether the role may read or extend the log and the history.
SELECT
    has_table_privilege('events.outbox_action', 'SELECT') AS reads_log,
    has_table_privilege('events.outbox_subscription', 'SELECT') AS reads_history,
    has_table_privilege('events.outbox_subscription', 'INSERT') AS writes_history;

-- name: PreferBitmaps :exec
-- Makes `outbox_ids && ids` use outbox_action_events_idx for the rest of the transaction. Without
-- the index, that operator compares all pairs. TuneLookups undoes this.
SELECT
    set_config('enable_bitmapscan', 'on', true),
    set_config('enable_seqscan', 'off', true),
    set_config('jit', 'off', true);

-- name: Withdrawals :many
-- Returns the actions that are withdrawals. Their deliveries are logged as a `pass`, beside one row
-- with the verb `withdraw` or `withdraw-all`. Commands that write no such row have named the state
-- at the start of `about`, which is therefore a stored format. The query scans the log.
SELECT
    a.id,
    min(a.operator)::text AS operator,
    bool_or(a.verb = 'withdraw-all') AS everyone
FROM events.outbox_action a
WHERE a.verb IN ('withdraw', 'withdraw-all')
    OR a.verb = 'pass' AND a.about ~ '^(unpublished|pending|held|waiting) events(,|$)'
GROUP BY a.id;

-- name: ActionsAmong :many
-- Returns the log's rows about the given events, oldest first, without the deliveries of other
-- events. The end of a request also has the time of the last replay before it. `ids` must be
-- sorted, as those of a pass are. Run PreferBitmaps first.
-- Indexes: outbox_action_pkey, outbox_action_events_idx.
WITH
-- first: the first of the `withdrawals` that can include one of the events. Earlier rows are left
-- out. If there is none, the index is not searched at all.
first AS MATERIALIZED (
    SELECT min(w.done_at) AS done_at
    FROM events.outbox_action w
    WHERE w.id = ANY (sqlc.arg(withdrawals)::uuid[])
        AND w.verb = 'pass'
        AND w.outbox_ids[1] <= (sqlc.arg(ids)::bigint[])[cardinality(sqlc.arg(ids)::bigint[])]
        AND w.outbox_ids[cardinality(w.outbox_ids)] >= (sqlc.arg(ids)::bigint[])[1]
)
SELECT
    a.id, a.verb, a.done_at,
    u.ids::bigint[] AS ids,
    u.subscribers::text[] AS subscribers,
    (CASE WHEN a.verb = 'end' THEN (
        SELECT max(r.done_at)
        FROM events.outbox_action r
        WHERE r.outbox_ids = '{}'
            AND r.verb = 'replay'
            AND r.done_at < a.done_at
    ) END)::timestamptz AS replayed_at
FROM events.outbox_action a
CROSS JOIN LATERAL (
    SELECT array_agg(d.id) AS ids, array_agg(d.subscriber) AS subscribers
    FROM (SELECT unnest(a.outbox_ids) AS id, unnest(a.subscribers) AS subscriber) d
    WHERE d.id IN (SELECT unnest(sqlc.arg(ids)::bigint[])) IS TRUE
) u
WHERE (SELECT f.done_at FROM first f) IS NOT NULL
    AND a.outbox_ids && sqlc.arg(ids)::bigint[]
    AND a.done_at >= (SELECT f.done_at FROM first f)
ORDER BY a.done_at;

-- name: StoppedEvents :many
-- Returns the given events with the subscribers of their dead letters. The empty name stands for a
-- row failure, or for an event without a subscriber. A record from before exists_since means
-- another event with the same id. It is NULL if the publisher has chosen a time in the future.
-- kept_for names the subscribers that have left the unnamed group without reading the event.
-- rule:pending
-- Indexes: outbox_pkey, outbox_owed_pkey, outbox_mark_pkey.
WITH absent AS MATERIALIZED (
    SELECT s.name, s.since
    FROM events.outbox_subscriber s
    WHERE s.group_name = ''
        AND s.missing_since IS NOT NULL
)
SELECT
    e.id, e.event_type,
    (CASE
        WHEN e.occurred_at <= COALESCE(e.published_at, now()) THEN e.occurred_at
    END)::timestamptz AS exists_since,
    ARRAY(
        (
            SELECT w.subscriber
            FROM events.outbox_owed w
            WHERE w.outbox_id = ANY (ARRAY[e.id])
                AND w.next_retry_at IS NOT DISTINCT FROM 'infinity'
            ORDER BY w.outbox_id
            OFFSET 0
        )
        UNION ALL
        SELECT ''
        WHERE e.published_at IS NULL AND e.next_retry_at = 'infinity'
            -- rule:mirror
            AND (SELECT max(s.since) < 'infinity' FROM events.outbox_subscriber s) IS NOT TRUE
    )::text[] AS dead_for,
    ARRAY(
        SELECT s.name
        FROM absent s
        WHERE COALESCE(e.published_at, 'infinity') >= s.since
            AND NOT EXISTS (SELECT FROM events.outbox_bit(s.name, e.id))
    )::text[] AS kept_for
FROM events.outbox e
WHERE e.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[]);

-- name: NamesAndTypes :many
-- Returns the history of all subscribers, without their progress.
-- Index: outbox_subscription_pkey.
SELECT h.subscriber, h.forgotten_at, h.recorded_at, h.registered_at, h.name, h.group_name, h.types
FROM events.outbox_subscription h
ORDER BY h.subscriber, h.recorded_at;

-- name: PassedEvents :many
-- Returns the existing events that an action has passed, in one row for each of its transactions.
-- Indexes: outbox_action_pkey, outbox_pkey.
SELECT ARRAY(
    SELECT e.id
    FROM events.outbox e
    WHERE e.id = ANY (a.outbox_ids)
)::bigint[] AS ids
FROM events.outbox_action a
WHERE a.id = sqlc.arg(action)::uuid
    AND a.verb = 'pass';

-- name: DeliveriesToCome :many
-- Returns the deliveries of the given events that the given subscribers would still attempt.
-- rule:pending
-- Indexes: outbox_pkey, outbox_owed_pkey, outbox_mark_pkey.
SELECT e.id, s.name
FROM events.outbox e
JOIN events.outbox_subscriber s
    ON s.name = ANY (sqlc.arg(subscribers)::text[])
    AND e.event_type LIKE ANY (s.patterns)
WHERE e.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
    AND (
        COALESCE(e.published_at, 'infinity') >= s.since
            AND NOT EXISTS (SELECT FROM events.outbox_bit(s.name, e.id))
        OR EXISTS (
            SELECT FROM events.outbox_owed w
            WHERE w.outbox_id = ANY (ARRAY[e.id])
                AND w.subscriber || '' = s.name
                AND w.next_retry_at IS DISTINCT FROM 'infinity'
            ORDER BY w.outbox_id
            OFFSET 0
        )
    );

-- name: StoreWithdrawn :many
-- Makes dead letters of deliveries that no worker is attempting, and returns them. They stop
-- waiting in periods, so run HoldRoster first if there are any. An event without a subscriber keeps
-- its error, by which DeadEvents recognises it.
-- Indexes: outbox_pkey, outbox_owed_pkey, outbox_mark_pkey.
WITH
-- chosen: the given deliveries.
chosen AS MATERIALIZED (
    SELECT
        unnest((SELECT sqlc.arg(ids)::bigint[])) AS id,
        unnest((SELECT sqlc.arg(subscribers)::text[])) AS subscriber
),
-- marked: sets the bits of the registered subscribers.
marked AS (
    INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
    SELECT c.subscriber, c.id >> 10, bit_or(set_bit(0::bit(1024), (c.id & 1023)::int, 1))
    FROM chosen c
    JOIN events.outbox_subscriber s ON s.name = c.subscriber
    GROUP BY 1, 2
    ORDER BY 1, 2
    ON CONFLICT (subscriber, block) DO UPDATE
    SET bits = m.bits | EXCLUDED.bits
),
-- periods: takes the events out of their subscribers' periods.
periods AS (
    UPDATE events.outbox_period p
    SET unread = p.unread - gone.ids
    FROM (
        SELECT c.subscriber, range_agg(int8range(c.id, NULLIF(c.id, 9223372036854775807), '[]')) ids
        FROM chosen c
        GROUP BY c.subscriber
    ) gone
    WHERE p.subscriber = gone.subscriber
)
INSERT INTO events.outbox_owed AS w (
    outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error,
    next_retry_at
)
SELECT
    c.id, c.subscriber, o.aggregate_type, o.aggregate_id, false, 10, 'given up by an operator',
    'infinity'
FROM chosen c
CROSS JOIN LATERAL (
    SELECT e.aggregate_type, e.aggregate_id
    FROM events.outbox e
    WHERE e.id = c.id
    OFFSET 0
) o
ON CONFLICT (outbox_id, subscriber) DO UPDATE
SET onward = false,
    retry_count = GREATEST(w.retry_count, 10),
    last_error = CASE w.subscriber WHEN '' THEN w.last_error ELSE EXCLUDED.last_error END,
    next_retry_at = 'infinity'
RETURNING w.outbox_id, w.subscriber;
