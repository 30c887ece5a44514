-- The index from 00005 is not needed, and cost each insert a fifth of its log (`make bench/costs`). The
-- specification's outbox_aggregate_idx does as well: the worker knows from which event on it reads
-- an aggregate, and reads a limited number of rows at a time.

-- +goose NO TRANSACTION
-- +goose Up
-- Concurrently: publishers and a worker of the version before go on meanwhile.
DROP INDEX CONCURRENTLY IF EXISTS events.outbox_unpublished_aggregate_idx;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 12';

-- +goose Down
-- An attempt that was cut off leaves an invalid index.
DROP INDEX CONCURRENTLY IF EXISTS events.outbox_unpublished_aggregate_idx;

CREATE INDEX CONCURRENTLY outbox_unpublished_aggregate_idx
ON events.outbox (aggregate_type, aggregate_id, id)
WHERE published_at IS NULL;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 11';
