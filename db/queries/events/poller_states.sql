-- The statements with which a worker asks whether anything has changed. It repeats them forever,
-- and a hosted server bills each byte of their results. So a result has few columns, and no row
-- unless there is news. poller_fetch.sql explains the parameters.
--
-- A digest is a hash of a whole row, so that it also covers a column that is added later.

-- name: ReaderStates :many
-- Returns those parts of the fetch loop's state that the caller does not have yet, as one JSON
-- object. `digests` has the digest that the caller knows for each of `names`.
-- poller/internal/fetch/states.go describes the fields.
--
--   subscribers  The state of each subscriber whose digest differs, with its place in `names`.
--   group        What the subscribers share, if its digest differs from group_digest. That includes
--                the list `behind`, because each event changes it twice for all subscribers.
--   now          The server's clock, if a subscriber is behind.
--
-- `behind` inlines events.outbox_checkpoint, whose call would cost a quarter of the statement. The
-- anchor of an idle subscriber is the newest event, and needs no lookup of its own.
--
-- Indexes: outbox_pkey, outbox_owed_due_idx, outbox_owed_onward_idx.
SELECT json_strip_nulls(json_build_object(
    'subscribers', readers.changed,
    'group', CASE
        WHEN hash_record_extended(shared, 0) <> sqlc.arg(group_digest)::bigint THEN shared
    END,
    'digest', NULLIF(hash_record_extended(shared, 0), sqlc.arg(group_digest)::bigint),
    'now', CASE WHEN readers.behind IS NOT NULL THEN extract(epoch FROM now()) END
))::json AS news
FROM (
    SELECT
        json_agg(to_jsonb(state) || jsonb_build_object(
            'place', request.place,
            'digest', hash_record_extended(state, 0),
            'since', extract(epoch FROM s.since)
        )) FILTER (WHERE hash_record_extended(state, 0) <> request.known) AS changed,
        array_agg(request.place) AS registered,
        array_agg(request.place) FILTER (
            WHERE request.newest_id >= COALESCE(
                CASE
                    WHEN s.anchor_id = request.newest_id AND s.anchor_at = request.newest_at
                    THEN lower(s.unread)
                    ELSE (
                        SELECT lower(s.unread)
                        FROM events.outbox anchor
                        WHERE anchor.id = ANY (ARRAY[s.anchor_id])
                            AND anchor.occurred_at = s.anchor_at
                        ORDER BY anchor.id
                        LIMIT 1
                    )
                END,
                -9223372036854775807
            )
        ) AS behind
    FROM (
        SELECT
            generate_subscripts(sqlc.arg(names)::text[], 1) - 1 AS place,
            unnest(sqlc.arg(names)::text[]) AS name,
            unnest(sqlc.arg(digests)::bigint[]) AS known,
            newest.id AS newest_id,
            newest.occurred_at AS newest_at
        FROM (SELECT) always
        LEFT JOIN (
            SELECT e.id, e.occurred_at FROM events.outbox e ORDER BY e.id DESC LIMIT 1
        ) newest ON true
    ) request
    CROSS JOIN LATERAL (
        SELECT
            r.name, r.erasures, r.registration, r.since, r.paused_at, r.walked,
            r.unread, r.anchor_id, r.anchor_at,
            (
                SELECT o.next_retry_at
                FROM events.outbox_owed o
                WHERE o.subscriber = r.name
                ORDER BY o.next_retry_at
                LIMIT 1
            ) AS first_retry_at
        FROM events.outbox_subscriber r
        WHERE r.name = request.name
            AND r.types IS NOT NULL
        OFFSET 0
    ) s
    CROSS JOIN LATERAL (
        SELECT
            s.name::text AS name,
            s.erasures::bigint AS erasures,
            s.registration::bigint AS registration,
            s.since::timestamptz AS since,
            s.paused_at IS NOT NULL AS paused,
            CASE WHEN (SELECT count(*) > 0 FROM events.outbox_hold a) THEN (
                SELECT bit_or(~h.noticed)
                FROM events.outbox_hold h
                WHERE h.subscriber = s.name AND h.expires_at > now()
            ) END AS unnoticed,
            s.walked IS NOT NULL AS walking,
            s.first_retry_at < 'infinity' AS retrying,
            s.first_retry_at = 'infinity' AS only_dead,
            s.first_retry_at <= now() AS due,
            CASE WHEN s.first_retry_at < 'infinity' THEN EXISTS (
                SELECT FROM events.outbox_owed o
                WHERE o.subscriber = ANY (ARRAY[s.name])
                    AND o.onward
                    AND isfinite(o.next_retry_at)
                    AND (sqlc.arg(others)::bigint >> (uuid_hash(o.aggregate_id) & 63)) & 1 = 0
                ORDER BY o.subscriber, o.outbox_id
                OFFSET 0
            ) END AS onward
        OFFSET 0
    ) state
) readers
CROSS JOIN LATERAL (
    SELECT
        (SELECT m.namespace FROM events.outbox_meta m WHERE m.singleton) AS namespace,
        'events.outbox_meta'::regclass::oid::bigint AS table_oid,
        (
            SELECT count(*)
            FROM unnest(sqlc.arg(peers)::int[]) AS p (pid), pg_stat_get_activity(p.pid) a
            WHERE starts_with(a.application_name, 'outbox/owner')
                AND a.state_change > now() - interval '2 seconds'
        ) AS active_peers,
        readers.registered::int[] AS registered,
        readers.behind::int[] AS behind
    OFFSET 0
) shared
WHERE readers.changed IS NOT NULL
    OR readers.behind IS NOT NULL
    OR hash_record_extended(shared, 0) <> sqlc.arg(group_digest)::bigint;

-- name: DueScanned :one
-- Compares each subscriber's last due retry in this worker's partitions with the position of its
-- FetchDue. The arrays are parallel, and the result has a character for each element: 's' if the
-- retry is scanned, 'u' if it is unscanned, or '-' if there is none. If the last 1,000 due retries
-- all belong to other workers, the first of those counts. Each 's' at the end is left out.
-- Index: outbox_owed_due_idx.
SELECT rtrim(string_agg(COALESCE((
    SELECT
        CASE WHEN (due.at, due.id) <= (request.after_time, request.after_id) THEN 's' ELSE 'u' END
    FROM (
        SELECT d.*, row_number() OVER (ORDER BY d.at DESC, d.id DESC ROWS CURRENT ROW) AS nth
        FROM (
            SELECT o.next_retry_at AS at, o.outbox_id AS id, o.aggregate_id
            FROM events.outbox_owed o
            WHERE o.subscriber = request.name
                AND o.next_retry_at <= now()
            ORDER BY o.next_retry_at DESC, o.outbox_id DESC
            LIMIT 1000
        ) d
    ) due
    WHERE (sqlc.arg(others)::bigint >> (uuid_hash(due.aggregate_id) & 63)) & 1 = 0
        OR due.nth = 1000
    LIMIT 1
), '-'), ''), 's')::text AS scans
FROM (
    SELECT
        unnest(sqlc.arg(names)::text[]) AS name,
        unnest(sqlc.arg(after_times)::timestamptz[]) AS after_time,
        unnest(sqlc.arg(after_ids)::bigint[]) AS after_id
) request;

-- name: AnyNew :execrows
-- Returns a row without columns if FetchNew would find an event.
-- Index: outbox_pkey.
SELECT
WHERE EXISTS (
    SELECT FROM events.outbox o
    WHERE o.id > sqlc.arg(cursor)::bigint
    ORDER BY o.id
    OFFSET 0
);

-- name: RosterDigest :one
-- Returns a digest of the groups, the subscribers and a group's periods. It leaves out the
-- checkpoints, which change with each event.
SELECT COALESCE(bit_xor(hashtextextended(r.whole, 0)), 0)::bigint AS digest
FROM (
    SELECT g::text AS whole FROM events.outbox_group g
    UNION ALL
    SELECT (to_jsonb(s) - '{unread,anchor_id,anchor_at,swept}'::text[])::text
    FROM events.outbox_subscriber s
    UNION ALL
    SELECT p::text FROM events.outbox_period p WHERE p.group_name = sqlc.arg(group_name)::text
) r;
