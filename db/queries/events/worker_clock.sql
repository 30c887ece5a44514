-- How the worker compares its machine's clock with the database's.

-- name: ServerTime :one
SELECT clock_timestamp()::timestamptz AS now;
