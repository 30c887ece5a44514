-- Publishes scheduled events, which wait in events.outbox_scheduled until they are due. The caller
-- is internal/worker/scheduled. db/schema/11_scheduled.sql defines the table and the function, and
-- admin_scheduled.sql has the operators' queries.

-- name: MoveDue :many
-- Moves up to `most` due events into events.outbox. The set_config only passes `most` to
-- events.outbox_move_due, through a transaction-local setting. The result is JSON (see
-- internal/pg/pgjson). It has no row if nothing is due, nor will be within `seconds`.
--
--   restoring  Nothing is moved until a restore has reached the indexes, because the sequence would
--              give out ids that are in use.
--   refused    The number of events that a constraint or trigger of events.outbox rejected.
--   more       Whether due events remain.
--   next_at    The next time in the future at which an event becomes due.
SELECT result.news::json AS news
FROM (
    SELECT
        CASE WHEN NOT c.relhasindex THEN '{"restoring": true}' ELSE (
            SELECT json_build_object(
                'moved', m.moved,
                'refused', m.refused,
                'more', m.more,
                'next_at', extract(epoch FROM m.next_at),
                'now', extract(epoch FROM clock_timestamp())
            )
            FROM events.outbox_move_due() AS m (moved, refused, more, next_at)
            WHERE (
                    SELECT set_config('outbox.move_at_most', sqlc.arg(most)::int::text, true)
                ) IS NOT NULL
                AND (
                    m.moved + m.refused > 0
                    OR m.more
                    OR extract(epoch FROM m.next_at) - extract(epoch FROM clock_timestamp())
                        <= sqlc.arg(seconds)::bigint
                )
        ) END AS news
    FROM pg_catalog.pg_class c
    WHERE c.oid = 'events.outbox_scheduled'::regclass
    OFFSET 0
) result
WHERE result.news IS NOT NULL;
