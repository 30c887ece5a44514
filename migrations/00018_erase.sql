-- An aggregate's own key stays visible, and its data can be erased.

-- +goose Up
SET LOCAL lock_timeout = '1s';

-- Each erasure raises the number. A worker that sees another number drops its queued events.
ALTER TABLE events.outbox_subscriber ADD erasures BIGINT NOT NULL DEFAULT 0;

-- The metadata keeps a key that is not a UUID.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.publish(
    aggregate_type TEXT, aggregate_id TEXT, event_type TEXT, data JSONB DEFAULT 'null', version INTEGER DEFAULT 1,
    correlation_id TEXT DEFAULT NULL, causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL
) RETURNS BIGINT
LANGUAGE plpgsql
AS $$
DECLARE
    about UUID := events.aggregate_id(aggregate_type, aggregate_id);
    event_id BIGINT;
BEGIN
    IF (aggregate_type <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1) IS NOT TRUE THEN
        RAISE EXCEPTION 'events.publish needs an aggregate_type, an aggregate_id, an event_type and a version from 1 on'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
    VALUES (publish.aggregate_type, about, publish.event_type, jsonb_build_object(
        'version', version, 'data', COALESCE(data, 'null'),
        'metadata', jsonb_strip_nulls(jsonb_build_object(
            'publisher', NULLIF(current_setting('application_name'), ''), 'correlation_id', correlation_id, 'causation_id', causation_id,
            'traceparent', traceparent, 'aggregate_key', CASE WHEN about::text <> lower(publish.aggregate_id) THEN publish.aggregate_id END))))
    RETURNING id INTO event_id;
    RETURN event_id;
END
$$;
-- +goose StatementEnd

-- An erasure deletes any event. Another DELETE skips events by the rules of migration 00016, and
-- gets one warning.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_keep_owed() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    IF current_setting('outbox.erasing', true) = 'on' THEN
        RETURN OLD;
    END IF;
    IF NOT EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.group_name <> '') AND NOT EXISTS (SELECT FROM events.outbox_owed) THEN
        RETURN OLD;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_subscriber s
               WHERE s.group_name <> '' AND OLD.event_type LIKE ANY (s.patterns) AND COALESCE(OLD.published_at, 'infinity') >= s.since
                 AND COALESCE((SELECT get_bit(m.bits, (OLD.id & 1023)::int) FROM events.outbox_mark m
                               WHERE m.subscriber = s.name AND m.block = OLD.id >> 10), 0) = 0)
       OR EXISTS (SELECT FROM ((SELECT o.subscriber FROM events.outbox_owed o WHERE o.outbox_id = ANY (ARRAY[OLD.id]) ORDER BY o.outbox_id OFFSET 0)
                               UNION ALL
                               (SELECT o.subscriber FROM events.outbox_owed o
                                WHERE o.aggregate_type = ANY (ARRAY[OLD.aggregate_type]) AND o.aggregate_id = OLD.aggregate_id
                                  AND o.next_retry_at < 'infinity' AND o.onward AND o.outbox_id < OLD.id
                                ORDER BY o.aggregate_type OFFSET 0)) w
                  WHERE OLD.published_at IS NOT NULL OR OLD.next_retry_at = 'infinity'
                     OR w.subscriber = ANY (ARRAY(SELECT s.name FROM events.outbox_subscriber s WHERE s.group_name <> '')))
    THEN
        IF OLD.published_at IS NULL AND OLD.next_retry_at = 'infinity' AND TG_RELID = to_regclass('events.outbox') THEN
            UPDATE events.outbox e SET published_at = now(), next_retry_at = NULL WHERE e.ctid = OLD.ctid;
        END IF;
        IF current_setting('outbox.warned_at', true) IS DISTINCT FROM extract(epoch FROM statement_timestamp())::text THEN
            PERFORM set_config('outbox.warned_at', extract(epoch FROM statement_timestamp())::text, true);
            RAISE WARNING 'DELETE skips events that a subscriber has yet to get, such as event %', OLD.id
                USING HINT = '`outbox erase --aggregate TYPE/ID` deletes all data of an aggregate. `outbox events show ID` says who lacks an event.';
        END IF;
        RETURN NULL;
    END IF;
    RETURN OLD;
END
$$;
-- +goose StatementEnd

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 18';

-- +goose Down
SET LOCAL lock_timeout = '1s';
ALTER TABLE events.outbox_subscriber DROP erasures;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.publish(
    aggregate_type TEXT, aggregate_id TEXT, event_type TEXT, data JSONB DEFAULT 'null', version INTEGER DEFAULT 1,
    correlation_id TEXT DEFAULT NULL, causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL
) RETURNS BIGINT
LANGUAGE plpgsql
AS $$
DECLARE
    event_id BIGINT;
BEGIN
    IF (aggregate_type <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1) IS NOT TRUE THEN
        RAISE EXCEPTION 'events.publish needs an aggregate_type, an aggregate_id, an event_type and a version from 1 on'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
    VALUES (publish.aggregate_type, events.aggregate_id(publish.aggregate_type, publish.aggregate_id), publish.event_type, jsonb_build_object(
        'version', version, 'data', COALESCE(data, 'null'),
        'metadata', jsonb_strip_nulls(jsonb_build_object(
            'publisher', NULLIF(current_setting('application_name'), ''), 'correlation_id', correlation_id, 'causation_id', causation_id,
            'traceparent', traceparent))))
    RETURNING id INTO event_id;
    RETURN event_id;
END
$$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_keep_owed() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.group_name <> '') AND NOT EXISTS (SELECT FROM events.outbox_owed) THEN
        RETURN OLD;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_subscriber s
               WHERE s.group_name <> '' AND OLD.event_type LIKE ANY (s.patterns) AND COALESCE(OLD.published_at, 'infinity') >= s.since
                 AND COALESCE((SELECT get_bit(m.bits, (OLD.id & 1023)::int) FROM events.outbox_mark m
                               WHERE m.subscriber = s.name AND m.block = OLD.id >> 10), 0) = 0)
       OR EXISTS (SELECT FROM ((SELECT o.subscriber FROM events.outbox_owed o WHERE o.outbox_id = ANY (ARRAY[OLD.id]) ORDER BY o.outbox_id OFFSET 0)
                               UNION ALL
                               (SELECT o.subscriber FROM events.outbox_owed o
                                WHERE o.aggregate_type = ANY (ARRAY[OLD.aggregate_type]) AND o.aggregate_id = OLD.aggregate_id
                                  AND o.next_retry_at < 'infinity' AND o.onward AND o.outbox_id < OLD.id
                                ORDER BY o.aggregate_type OFFSET 0)) w
                  WHERE OLD.published_at IS NOT NULL OR OLD.next_retry_at = 'infinity'
                     OR w.subscriber = ANY (ARRAY(SELECT s.name FROM events.outbox_subscriber s WHERE s.group_name <> '')))
    THEN
        IF OLD.published_at IS NULL AND OLD.next_retry_at = 'infinity' AND TG_RELID = to_regclass('events.outbox') THEN
            UPDATE events.outbox e SET published_at = now(), next_retry_at = NULL WHERE e.ctid = OLD.ctid;
        END IF;
        RETURN NULL;
    END IF;
    RETURN OLD;
END
$$;
-- +goose StatementEnd

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 17';
