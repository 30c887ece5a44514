-- An operator can declare which Neon endpoint is production, and a wait for the gate that times out
-- no longer leaves it closed. The times of migrations get a time zone, and events.schedule with
-- attributes writes its row once.

-- +goose Up
SET LOCAL lock_timeout = '1s';

ALTER TABLE events.outbox_meta ADD COLUMN IF NOT EXISTS production_endpoint TEXT;

-- Goose records its times without a zone. Existing ones are taken to be in this session's zone.
-- Older releases ignore the column, so the Down part keeps it.
ALTER TABLE IF EXISTS events.outbox_migrations
    ADD COLUMN IF NOT EXISTS time_zone TEXT DEFAULT current_setting('TimeZone');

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

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.schedule(
    key TEXT, at TIMESTAMPTZ, aggregate_type ANYCOMPATIBLE, aggregate_id TEXT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL
) RETURNS TEXT
LANGUAGE plpgsql
AS $$
#variable_conflict use_column
DECLARE
    chosen CONSTANT TEXT COLLATE "default" := COALESCE(NULLIF(key, ''), gen_random_uuid()::text);
    kind CONSTANT TEXT COLLATE "C" := aggregate_type::text;
    about CONSTANT UUID := events.aggregate_id(kind, aggregate_id COLLATE "C");
    envelope CONSTANT JSONB := events.outbox_envelope(
        about, aggregate_id, data, version, correlation_id, causation_id, traceparent, attributes);
BEGIN
    IF (kind <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1) IS NOT TRUE THEN
        RAISE invalid_parameter_value USING MESSAGE = 'events.schedule needs an aggregate_type, '
            || 'an aggregate_id, an event_type and a version from 1 on';
    ELSIF (at >= '0001-01-01Z' AND at < '10000-01-01Z') IS NOT TRUE THEN
        RAISE invalid_parameter_value
        USING MESSAGE = 'events.schedule needs a time in the years 1 to 9999';
    ELSIF GREATEST(octet_length(key), octet_length(kind), octet_length(event_type)) > 2048 THEN
        RAISE invalid_parameter_value USING MESSAGE =
            'events.schedule takes at most 2048 bytes as key, aggregate_type or event_type';
    END IF;
    INSERT INTO events.outbox_scheduled
        (key, due_at, aggregate_type, aggregate_id, event_type, payload)
    VALUES (chosen, at, kind, about, schedule.event_type, envelope)
    ON CONFLICT (key) DO UPDATE
    SET due_at = at, aggregate_type = kind, aggregate_id = about,
        event_type = schedule.event_type, payload = envelope,
        scheduled_at = DEFAULT, retry_at = NULL, last_error = NULL;
    RETURN chosen;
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

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.schedule(
    key TEXT, at TIMESTAMPTZ, aggregate_type ANYCOMPATIBLE, aggregate_id TEXT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL
) RETURNS TEXT
LANGUAGE plpgsql
AS $$
DECLARE
    envelope CONSTANT JSONB := events.outbox_envelope(
        events.aggregate_id(aggregate_type::text, aggregate_id), aggregate_id, data, version,
        correlation_id, causation_id, traceparent, attributes);
    chosen TEXT COLLATE "default";
BEGIN
    chosen := events.schedule(
        key, at, aggregate_type::text, aggregate_id, event_type, version => version);
    UPDATE events.outbox_scheduled s SET payload = envelope WHERE s.key = chosen;
    RETURN chosen;
END
$$;
-- +goose StatementEnd

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 26';
