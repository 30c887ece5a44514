-- An operator can declare which Neon endpoint is production, a subscriber remembers who has had its
-- types before, and a wait for the gate that times out no longer leaves it closed.

-- +goose Up
SET LOCAL lock_timeout = '1s';

ALTER TABLE events.outbox_meta ADD COLUMN IF NOT EXISTS production_endpoint TEXT;
ALTER TABLE events.outbox_subscriber ADD COLUMN IF NOT EXISTS links JSONB NOT NULL DEFAULT '[]';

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
ALTER TABLE events.outbox_subscriber DROP links;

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
