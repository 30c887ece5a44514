-- Publishes scheduled events, which wait in events.outbox_scheduled until they are due. The caller
-- is internal/worker/scheduled. db/schema/11_scheduled.sql defines the table and the function, and
-- admin_scheduled.sql has the operators' queries.

-- name: MoveDue :one
-- Moves up to `most` due events into events.outbox. The first condition only passes `most` to
-- events.outbox_move_due, through a transaction-local setting. The second returns no row until a
-- restore has reached the indexes, because the sequence would give out ids that are in use.
--
--   refused  The number of events that a constraint or trigger of events.outbox rejected.
--   more     Whether due events remain.
--   next_at  The next time in the future at which an event becomes due.
SELECT
    m.moved::int AS moved,
    m.refused::int AS refused,
    m.more::boolean AS more,
    m.next_at::timestamptz AS next_at,
    clock_timestamp()::timestamptz AS now
FROM events.outbox_move_due() AS m (moved, refused, more, next_at)
WHERE (SELECT set_config('outbox.move_at_most', sqlc.arg(most)::int::text, true)) IS NOT NULL
    AND (
        SELECT c.relhasindex
        FROM pg_catalog.pg_class c
        WHERE c.oid = 'events.outbox_scheduled'::regclass
    );
