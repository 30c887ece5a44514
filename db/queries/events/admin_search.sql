-- Searches for what no index has. Run them after TuneLookups.

-- name: SearchPayloads :one
-- Tests some events in the order of their ids in the array. It returns how many it has tested, and
-- the ids of those that match. Index: outbox_pkey.
--
-- Neither a number of rows nor their size on disk bounds the time, because a compressed payload can
-- be 250 times as large. So the statement reads the clock before each payload, and skips the rest
-- after the timeout. It always tests the first event, so that a search advances.
--
--   #> '{}'   decompresses the payload once, instead of once for each operator
--   OFFSET 0  keeps PostgreSQL from copying an expression to each place that uses it
--   envelope  agrees with event.ParseEnvelope; any other payload is data, and has no metadata
SELECT COALESCE(min(t.position) FILTER (WHERE t.matches IS NULL) - 1, count(*))::bigint AS tested,
       COALESCE(array_agg(t.id) FILTER (WHERE t.matches), '{}')::bigint[] AS ids
FROM (
    SELECT c.id, c.position,
           CASE WHEN c.position = 1
                  OR clock_timestamp() < (SELECT clock_timestamp() + sqlc.arg(timeout_us)::bigint * interval '1 microsecond')
           THEN EXISTS (
               SELECT
               FROM (
                   SELECT o.payload #> '{}' AS payload
                   FROM events.outbox o
                   WHERE o.id = c.id
                     -- IS TRUE keeps these conditions from choosing another index.
                     AND ((NOT sqlc.arg(published)::boolean OR o.published_at IS NOT NULL)
                          AND (sqlc.narg(event_type)::text IS NULL OR o.event_type = sqlc.narg(event_type)::text)
                          AND (sqlc.narg(aggregate_type)::text IS NULL OR o.aggregate_type = sqlc.narg(aggregate_type)::text)
                          AND (sqlc.narg(older_than_us)::bigint IS NULL
                               OR o.occurred_at < now() - sqlc.narg(older_than_us)::bigint * interval '1 microsecond')
                          AND (sqlc.narg(newer_than_us)::bigint IS NULL
                               OR o.occurred_at >= now() - sqlc.narg(newer_than_us)::bigint * interval '1 microsecond')) IS TRUE
                   OFFSET 0) p
               CROSS JOIN LATERAL (
                   SELECT p.payload ? 'data'
                          AND (p.payload -> 'version')::text ~ '^[1-9][0-9]{0,17}$' AS envelope) k
               WHERE (sqlc.narg(correlation_id)::text IS NULL
                      OR p.payload #> '{metadata,correlation_id}' = (SELECT to_jsonb(sqlc.narg(correlation_id)::text)) AND k.envelope)
                 AND (sqlc.narg(predicate)::text IS NULL
                      OR jsonb_path_match(CASE WHEN k.envelope THEN p.payload -> 'data' ELSE p.payload END,
                                          (SELECT sqlc.narg(predicate)::text::jsonpath),
                                          (SELECT sqlc.arg(variables)::text::jsonb), true)))
           END AS matches
    FROM (SELECT unnest(a.ids) AS id, generate_subscripts(a.ids, 1) AS position
          FROM (SELECT sqlc.arg(ids)::bigint[] AS ids OFFSET 0) a) c
    OFFSET 0) t;

-- name: TypesOfAggregateID :many
-- The aggregate types that have events with an aggregate id. It skips from type to type, with two
-- lookups for each. Index: outbox_aggregate_idx.
WITH RECURSIVE types AS (
    (SELECT f.aggregate_type FROM events.outbox f ORDER BY f.aggregate_type LIMIT 1)
    UNION ALL
    SELECT (SELECT n.aggregate_type FROM events.outbox n
            WHERE n.aggregate_type > t.aggregate_type
            ORDER BY n.aggregate_type LIMIT 1)
    FROM types t WHERE t.aggregate_type IS NOT NULL
)
SELECT e.aggregate_type
FROM types k
CROSS JOIN LATERAL (
    SELECT o.aggregate_type FROM events.outbox o
    WHERE o.aggregate_type = ANY (ARRAY[k.aggregate_type]) AND o.aggregate_id = sqlc.arg(aggregate_id)::uuid
    ORDER BY o.aggregate_type, o.id LIMIT 1) e;

-- name: FailedRowsAmong :many
-- Those of some events whose own row is in retry or dead. Index: outbox_unpublished_idx or
-- outbox_pkey.
SELECT o.id
FROM events.outbox o
WHERE o.id = ANY ((SELECT sqlc.arg(ids)::bigint[])::bigint[])
  AND o.published_at IS NULL AND o.next_retry_at IS NOT NULL
ORDER BY o.id;
