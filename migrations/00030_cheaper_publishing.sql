-- Makes publishing cheaper. Workers and commands of schema 29 can keep running.
--
-- Each statement commits alone, and can be repeated. No work that grows with the data runs while
-- publishers wait. Up also runs in a transaction, as Alembic, Django and Flyway need, so it takes
-- all its locks in one statement.
--
-- Down has one statement for each statement of Up, in the same order. Other migration tools get a
-- file for each such pair, and undo those files in the reverse order. So Down's statements must not
-- depend on one another.

-- +goose NO TRANSACTION
-- +goose Up
-- 1. Only Down has work in this part.
DO $$ BEGIN END $$;

-- 2. Publishers wait for this statement. outbox_retry_aggregate_idx cost every insert, and the
-- operators' queries now read outbox_retry_due_idx.
-- +goose StatementBegin
DO $$
DECLARE
    callers_timeout CONSTANT TEXT := current_setting('lock_timeout');
BEGIN
    SET LOCAL lock_timeout = '800ms';
    LOCK TABLE events.outbox IN ACCESS EXCLUSIVE MODE;
    DROP INDEX IF EXISTS events.outbox_retry_aggregate_idx;
    PERFORM set_config('lock_timeout', callers_timeout, true);
END
$$;
-- +goose StatementEnd

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 30';

-- +goose Down
-- 1. An interrupted build leaves an invalid index.
DROP INDEX CONCURRENTLY IF EXISTS events.outbox_retry_aggregate_idx;

CREATE INDEX CONCURRENTLY outbox_retry_aggregate_idx
ON events.outbox (aggregate_type, aggregate_id, id)
WHERE published_at IS NULL AND next_retry_at < 'infinity';

-- 2. Only Up has work in this part.
DO $$ BEGIN END $$;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 29';
