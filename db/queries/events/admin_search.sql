-- Searches events by values that have no index of their own, such as a field of the payload.
-- Package search runs these queries after TuneLookups, which makes an ORDER BY force the matching
-- index. See the planner hints in db/queries/README.md.

-- name: SearchPayloads :one
-- Tests the given events against a filter, in the order of the array. It returns how many events it
-- has tested, and the ids that match. A filter parameter that is NULL matches everything.
-- `predicate` is a JSON path expression on the event's data, and `variables` holds its values.
--
-- Neither the number of rows nor their size on disk bounds the time, because a payload can be 250
-- times as large once decompressed. So the query reads the clock before each payload, and skips the
-- rest after timeout_us microseconds. It always tests the first event, so that a search advances.
--
-- OFFSET 0 keeps PostgreSQL from evaluating a subquery's column again at each place that uses it.
-- Index: outbox_pkey.
SELECT
    COALESCE(min(t.position) FILTER (WHERE t.matches IS NULL) - 1, count(*))::bigint AS tested,
    COALESCE(array_agg(t.id) FILTER (WHERE t.matches), '{}')::bigint[] AS ids
FROM (
    SELECT
        candidate.id, candidate.position,
        CASE
            WHEN candidate.position = 1
                OR clock_timestamp() < (
                    SELECT
                        clock_timestamp() + sqlc.arg(timeout_us)::bigint * interval '1 microsecond'
                )
            THEN EXISTS (
                SELECT FROM (
                    -- #> '{}' decompresses the payload once, instead of once for each operator.
                    SELECT o.payload #> '{}' AS payload
                    FROM events.outbox o
                    WHERE o.id = candidate.id
                        -- IS TRUE keeps these conditions from choosing another index.
                        AND (
                            (NOT sqlc.arg(published)::boolean OR o.published_at IS NOT NULL)
                            AND (
                                sqlc.narg(event_type)::text IS NULL
                                OR o.event_type = sqlc.narg(event_type)::text
                            )
                            AND (
                                sqlc.narg(aggregate_type)::text IS NULL
                                OR o.aggregate_type = sqlc.narg(aggregate_type)::text
                            )
                            AND (
                                sqlc.narg(older_than_us)::bigint IS NULL
                                OR o.occurred_at < now()
                                    - sqlc.narg(older_than_us)::bigint * interval '1 microsecond'
                            )
                            AND (
                                sqlc.narg(newer_than_us)::bigint IS NULL
                                OR o.occurred_at >= now()
                                    - sqlc.narg(newer_than_us)::bigint * interval '1 microsecond'
                            )
                        ) IS TRUE
                    OFFSET 0
                ) p
                CROSS JOIN LATERAL (
                    -- This test must agree with event.ParseEnvelope. A payload that is not an
                    -- envelope is all data, and has no metadata.
                    SELECT
                        p.payload ? 'data'
                            AND (p.payload -> 'version')::text ~ '^[1-9][0-9]{0,17}$' AS envelope
                ) k
                WHERE
                    (
                        sqlc.narg(correlation_id)::text IS NULL
                        OR p.payload #> '{metadata,correlation_id}'
                                = (SELECT to_jsonb(sqlc.narg(correlation_id)::text))
                            AND k.envelope
                    )
                    AND (
                        sqlc.narg(predicate)::text IS NULL
                        OR jsonb_path_match(
                            CASE
                                WHEN k.envelope THEN p.payload -> 'data'
                                ELSE p.payload
                            END,
                            (SELECT sqlc.narg(predicate)::text::jsonpath),
                            (SELECT sqlc.arg(variables)::text::jsonb),
                            true
                        )
                    )
            )
        END AS matches
    FROM (
        SELECT
            unnest(a.ids) AS id,
            generate_subscripts(a.ids, 1) AS position
        FROM (SELECT sqlc.arg(ids)::bigint[] AS ids OFFSET 0) a
    ) candidate
    OFFSET 0
) t;

-- name: TypesOfAggregateID :many
-- Returns the aggregate types that have events with the given aggregate id. The index starts with
-- the type, so the query looks for the id under each type.
-- Index: outbox_aggregate_idx.
WITH RECURSIVE
-- types: the distinct aggregate types, found with one index lookup each.
types AS (
    (
        SELECT f.aggregate_type
        FROM events.outbox f
        ORDER BY f.aggregate_type
        LIMIT 1
    )
    UNION ALL
    SELECT (
        SELECT n.aggregate_type
        FROM events.outbox n
        WHERE n.aggregate_type > t.aggregate_type
        ORDER BY n.aggregate_type
        LIMIT 1
    )
    FROM types t
    WHERE t.aggregate_type IS NOT NULL
)
SELECT e.aggregate_type
FROM types k
CROSS JOIN LATERAL (
    SELECT o.aggregate_type
    FROM events.outbox o
    WHERE o.aggregate_type = ANY (ARRAY[k.aggregate_type])
        AND o.aggregate_id = sqlc.arg(aggregate_id)::uuid
    ORDER BY o.aggregate_type, o.id
    LIMIT 1
) e;

-- name: HasAggregateType :one
-- Reports whether any event has this aggregate type. Run TuneLookups first.
-- Index: outbox_aggregate_idx.
SELECT EXISTS (
    SELECT FROM events.outbox o
    WHERE o.aggregate_type = ANY (ARRAY[sqlc.arg(aggregate_type)::text])
    ORDER BY o.aggregate_type, o.aggregate_id, o.id
    OFFSET 0
)::boolean AS there;
