-- An operator can declare which Neon endpoint is production, and a wait for the gate that times out
-- no longer leaves it closed. The times of migrations get a time zone.

-- +goose Up
SET LOCAL lock_timeout = '1s';

ALTER TABLE events.outbox_meta ADD COLUMN IF NOT EXISTS production_endpoint TEXT;

-- Goose creates this column without a time zone. Existing times are taken to be in this session's
-- zone. Older releases work with either type, so the Down part keeps it.
-- +goose StatementBegin
DO $$
BEGIN
    ALTER TABLE IF EXISTS events.outbox_migrations ALTER tstamp TYPE TIMESTAMPTZ;
EXCEPTION WHEN feature_not_supported OR insufficient_privilege THEN
    RAISE WARNING 'the times of outbox migrate status still depend on the time zone: %', SQLERRM;
END
$$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_close_gate() RETURNS BOOLEAN
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(1734440037, 'events.outbox'::regclass::oid::integer);
    PERFORM pg_advisory_lock(1734440037, 'events.outbox'::regclass::oid::integer);
    RETURN true;
EXCEPTION WHEN lock_not_available THEN
    RETURN false;
END
$$;
-- +goose StatementEnd

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 27';

-- +goose Down
SET LOCAL lock_timeout = '300ms';

ALTER TABLE events.outbox_meta DROP production_endpoint;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_close_gate() RETURNS BOOLEAN
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
BEGIN
    PERFORM pg_advisory_lock(1734440037, 'events.outbox'::regclass::oid::integer);
    RETURN true;
EXCEPTION WHEN lock_not_available THEN
    RETURN false;
END
$$;
-- +goose StatementEnd

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 26';
