-- Events for later. Migration 00017 has their table and the function that moves them.

-- name: MoveDue :one
SELECT m.moved::int AS moved, m.refused::int AS refused, m.more::boolean AS more, m.next_at::timestamptz AS next_at,
       clock_timestamp()::timestamptz AS now
FROM events.outbox_move_due() AS m (moved, refused, more, next_at)
WHERE (SELECT set_config('outbox.move_at_most', sqlc.arg(most)::int::text, true)) IS NOT NULL;
