-- name: SubscribedTypes :one
-- NULL for a subscriber that only workers before schema 16 have had. Index: outbox_subscriber_pkey.
SELECT s.types FROM events.outbox_subscriber s WHERE s.name = sqlc.arg(name)::text;
