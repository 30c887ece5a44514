-- Events for later. Migration 00017 has their table and the function that moves them.

-- name: ForgetAllScheduled :exec
DELETE FROM events.outbox_scheduled;
