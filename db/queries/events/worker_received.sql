-- Events that an inbox has stored.

-- name: HandledByAnotherGroup :one
-- Whether a subscriber of another group names a type, or with by_pattern has a pattern for it.
-- A subscriber of every type does not count: it can be a sink that sends no received events.
SELECT EXISTS (
    SELECT FROM events.outbox_subscriber s
    WHERE s.group_name <> sqlc.arg(group_name)::text AND (s.group_name <> '' OR s.missing_since IS NULL)
      AND (sqlc.arg(event_type)::text = ANY (s.types)
           OR sqlc.arg(by_pattern)::boolean AND sqlc.arg(event_type)::text LIKE ANY (array_remove(s.patterns, '%'))))::boolean;
