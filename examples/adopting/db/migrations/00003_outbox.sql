-- Schema of the outbox, version 30.
-- It adopts an existing events.outbox, or creates that table. Each part commits alone, and is tried
-- again while the table is locked, so publishers keep running. If goose fails, run it again: until
-- the last part, a comment on events.outbox_meta says which parts to skip.
-- What your own queries can use stands between the parts, because sqlc does not read DO blocks.
-- Each heading names the file of Outbox's source that explains the statements:
-- https://github.com/outbox/outbox/blob/main/db/schema

-- +goose NO TRANSACTION
-- +goose Up
-- +goose StatementBegin
DO $$
BEGIN
    IF current_setting('server_version_num')::int < 150000 THEN
        RAISE EXCEPTION 'the outbox needs PostgreSQL 15 or later, and this server has version %',
            current_setting('server_version');
    END IF;
END
$$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $$
BEGIN
    IF pg_catalog.to_regprocedure('events.outbox_schema_version()') IS NULL THEN
        RETURN;
    END IF;
    IF events.outbox_schema_version() <> 30 THEN
        RAISE EXCEPTION 'the outbox schema exists already, and has version %. '
            'If you are resetting this database, first run DROP SCHEMA events CASCADE, '
            'which deletes all events. '
            'To upgrade it, use outbox migrate sql --from with that version '
            '(for goose, add --format goose)',
            events.outbox_schema_version();
    END IF;
END
$$;
-- +goose StatementEnd
CREATE SCHEMA IF NOT EXISTS events;

-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF pg_catalog.to_regprocedure('events.outbox_schema_version()') IS NOT NULL
       OR obj_description(to_regclass('events.outbox_meta'), 'pg_class') LIKE 'installing version 30, part %' THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
DO $$
DECLARE
    taken TEXT := (SELECT min(to_regprocedure(signature)::text) FROM unnest(ARRAY[
        'events.aggregate_id(text, anyelement)',
        'events.aggregate_id(text, text)',
        'events.cancel(text)',
        'events.publish(anycompatible, anyelement, text, jsonb, integer, text, text, text, jsonb, boolean)',
        'events.publish(anycompatible, text, text, jsonb, integer, text, text, text, jsonb, boolean)',
        'events.publish(text, anyelement, text, jsonb, integer, text, text, text)',
        'events.publish(text, text, text, jsonb, integer, text, text, text)',
        'events.schedule(text, timestamp with time zone, anycompatible, anyelement, text, jsonb, integer, text, text, text, jsonb)',
        'events.schedule(text, timestamp with time zone, anycompatible, text, text, jsonb, integer, text, text, text, jsonb)',
        'events.schedule(text, timestamp with time zone, text, anyelement, text, jsonb, integer, text, text, text)',
        'events.schedule(text, timestamp with time zone, text, text, text, jsonb, integer, text, text, text)']) signature);
BEGIN
    IF taken IS NOT NULL THEN
        RAISE EXCEPTION 'function % already exists: rename it, because the outbox needs its name', taken;
    END IF;
END
$$;
-- db/schema/02_existing_table.sql
DO $adopt$
DECLARE
    differences TEXT;
BEGIN
    IF to_regclass('events.outbox') IS NULL THEN
        RETURN;
    END IF;
    PERFORM set_config('quote_all_identifiers', 'off', true); -- definitions are compared as text

    SELECT 'it is not a table but ' || CASE c.relkind
        WHEN 'p' THEN 'a partitioned table'
        WHEN 'v' THEN 'a view'
        WHEN 'm' THEN 'a materialized view'
        WHEN 'f' THEN 'a foreign table'
        ELSE 'another kind of object' END
    INTO differences
    FROM pg_class c WHERE c.oid = 'events.outbox'::regclass AND c.relkind <> 'r';

    IF differences IS NULL THEN
        WITH expected_column (name, type, required, default_expr) AS (VALUES
            ('id',             'bigint',                   true,  NULL),
            ('aggregate_type', 'text',                     true,  NULL),
            ('aggregate_id',   'uuid',                     true,  NULL),
            ('event_type',     'text',                     true,  NULL),
            ('payload',        'jsonb',                    true,  NULL),
            ('occurred_at',    'timestamp with time zone', true,  'now()'),
            ('published_at',   'timestamp with time zone', false, NULL),
            ('retry_count',    'integer',                  true,  '0'),
            ('last_error',     'text',                     false, NULL),
            ('next_retry_at',  'timestamp with time zone', false, NULL)
        ), actual_column AS (
            SELECT a.attname::TEXT AS name, a.attnum AS number, a.attnotnull AS required,
                   format_type(a.atttypid, a.atttypmod) AS type, d.oid AS default_oid,
                   replace(pg_get_expr(d.adbin, d.adrelid), 'CURRENT_TIMESTAMP', 'now()')
                       AS default_expr,
                   a.attidentity <> '' AS identity
            FROM pg_attribute a
            LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
            WHERE a.attrelid = 'events.outbox'::regclass AND a.attnum > 0 AND NOT a.attisdropped
        ), expected_index (name, definition) AS (VALUES
            ('outbox_unpublished_idx', 'btree (id) WHERE (published_at IS NULL)'),
            ('outbox_retry_due_idx', 'btree (next_retry_at) '
                || 'WHERE ((published_at IS NULL) AND (next_retry_at IS NOT NULL))'),
            ('outbox_aggregate_idx', 'btree (aggregate_type, aggregate_id, id)'),
            ('outbox_event_type_occurred_idx', 'btree (event_type, occurred_at)')
        ), actual_index AS (
            SELECT c.relname::TEXT AS name, i.indisvalid AS valid,
                   i.indisprimary AND i.indimmediate AS is_primary,
                   CASE WHEN i.indisunique THEN 'UNIQUE ' ELSE '' END || regexp_replace(
                       substring(pg_get_indexdef(i.indexrelid) FROM ' USING (.*)$'),
                       ' WITH [(][^)]*[)]', '') AS definition
            FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
            WHERE i.indrelid = 'events.outbox'::regclass
        ), difference (text) AS (
            SELECT 'it is UNLOGGED: a crash empties it'
            FROM pg_class WHERE oid = 'events.outbox'::regclass AND relpersistence = 'u'
            UNION ALL
            SELECT 'it is part of an inheritance or partition tree'
            WHERE EXISTS (
                SELECT FROM pg_inherits WHERE 'events.outbox'::regclass IN (inhrelid, inhparent))
            UNION ALL
            SELECT format('column %s is missing', e.name)
            FROM expected_column e
            WHERE NOT EXISTS (SELECT FROM actual_column a WHERE a.name = e.name)
            UNION ALL
            SELECT format('column %s is %s%s, not %s%s', e.name,
                          a.type, CASE WHEN a.required THEN ' NOT NULL' ELSE '' END,
                          e.type, CASE WHEN e.required THEN ' NOT NULL' ELSE '' END)
            FROM expected_column e JOIN actual_column a USING (name)
            WHERE (a.type, a.required) IS DISTINCT FROM (e.type, e.required)
            UNION ALL
            -- A default matters only in the columns that a publisher's INSERT leaves out.
            SELECT format('column %s has %s, not %s', e.name,
                          COALESCE('DEFAULT ' || a.default_expr, 'no DEFAULT'),
                          COALESCE('DEFAULT ' || e.default_expr, 'none'))
            FROM expected_column e JOIN actual_column a USING (name)
            WHERE (e.default_expr IS NOT NULL OR NOT e.required)
              AND a.default_expr IS DISTINCT FROM e.default_expr
            UNION ALL
            -- BIGSERIAL and an identity column both draw the id within the inserting transaction,
            -- and lock the sequence until that transaction ends.
            SELECT 'column id does not count up from a sequence of its own (BIGSERIAL)'
            FROM actual_column a
            WHERE a.name = 'id' AND NOT EXISTS (
                SELECT FROM pg_depend owned JOIN pg_sequence s ON s.seqrelid = owned.objid
                WHERE owned.classid = 'pg_class'::regclass
                  AND owned.refclassid = 'pg_class'::regclass
                  AND owned.refobjid = 'events.outbox'::regclass AND owned.refobjsubid = a.number
                  AND s.seqincrement > 0 AND NOT s.seqcycle
                  AND (a.identity OR EXISTS (
                      SELECT FROM pg_depend used
                      WHERE used.classid = 'pg_attrdef'::regclass AND used.objid = a.default_oid
                        AND used.refobjid = s.seqrelid)))
            UNION ALL
            SELECT format('column %s is unknown to Outbox, and NOT NULL without a default', a.name)
            FROM actual_column a
            WHERE a.required AND a.default_oid IS NULL AND NOT a.identity
              AND NOT EXISTS (SELECT FROM expected_column e WHERE e.name = a.name)
            UNION ALL
            SELECT 'the primary key is not (id)'
            WHERE NOT EXISTS (
                SELECT FROM actual_index WHERE is_primary AND definition = 'UNIQUE btree (id)')
            UNION ALL
            SELECT 'CONSTRAINT outbox_retry_nonneg CHECK (retry_count >= 0) is missing'
            WHERE NOT EXISTS (
                SELECT FROM (
                    SELECT oid FROM pg_constraint
                    WHERE conrelid = 'events.outbox'::regclass AND contype = 'c' OFFSET 0) ours
                WHERE pg_get_constraintdef(ours.oid) = 'CHECK ((retry_count >= 0))')
            UNION ALL
            SELECT CASE
                WHEN a.name IS NULL THEN
                    format('index %s is missing: CREATE INDEX CONCURRENTLY %1$s '
                        || 'ON events.outbox USING %s', e.name, e.definition)
                WHEN a.definition <> e.definition THEN
                    format('index %s is %s, not %s', e.name, a.definition, e.definition)
                ELSE
                    format('index %s is invalid: REINDEX INDEX CONCURRENTLY events.%1$s', e.name)
                END
            FROM expected_index e LEFT JOIN actual_index a USING (name)
            WHERE (a.definition = e.definition AND a.valid) IS NOT TRUE
        )
        SELECT string_agg(text, '; ') INTO differences FROM difference;
    END IF;

    IF differences IS NOT NULL THEN
        RAISE EXCEPTION 'events.outbox differs from the table that Outbox needs: % '
            '(Nothing was changed. Before you alter the table, read '
            'https://github.com/outbox/outbox/blob/main/docs/adopting.md to find a route '
            'that suits it. After an adoption, every row without published_at is delivered, '
            'except dead letters, even if your poller has handled it.)', differences
            USING ERRCODE = 'object_not_in_prerequisite_state',
                HINT = 'See https://github.com/outbox/outbox/blob/main/docs/adopting.md';
    END IF;

    -- If a long transaction is writing to the table, fail before anything has changed. Publishers
    -- do not wait for the first lock, and autovacuum gives way to it after a second.
    SET LOCAL lock_timeout = '2s';
    LOCK TABLE events.outbox IN SHARE UPDATE EXCLUSIVE MODE;
    SET LOCAL lock_timeout = '1s';
    LOCK TABLE events.outbox IN SHARE ROW EXCLUSIVE MODE;
END
$adopt$;
-- db/schema/03_events.sql
CREATE TABLE events.outbox_meta (
    singleton      BOOLEAN PRIMARY KEY DEFAULT true CHECK (singleton),
    namespace      UUID NOT NULL DEFAULT gen_random_uuid(),  -- public ids are derived from it
    adopted        BOOLEAN NOT NULL,  -- events.outbox existed before the rest of the schema
    adopted_up_to  BIGINT,            -- adopted dead letters have ids up to this one
    production_endpoint  TEXT         -- on Neon, workers wait on any other endpoint
);

INSERT INTO events.outbox_meta (adopted)
VALUES (to_regclass('events.outbox') IS NOT NULL);

COMMENT ON TABLE events.outbox_meta IS 'installing version 30, part 1';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd
-- +goose StatementBegin
CREATE TABLE IF NOT EXISTS events.outbox (
    id              BIGSERIAL PRIMARY KEY,
    aggregate_type  TEXT NOT NULL,
    aggregate_id    UUID NOT NULL,
    event_type      TEXT NOT NULL,
    payload         JSONB NOT NULL,  -- the envelope, with version, data and metadata
    occurred_at     TIMESTAMPTZ NOT NULL DEFAULT NOW(),
    published_at    TIMESTAMPTZ,     -- NULL until all subscribers have processed the event
    retry_count     INTEGER NOT NULL DEFAULT 0,
    last_error      TEXT,
    next_retry_at   TIMESTAMPTZ,     -- infinity: a dead letter
    CONSTRAINT outbox_retry_nonneg CHECK (retry_count >= 0)
);
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF obj_description(to_regclass('events.outbox_meta'), 'pg_class') IS DISTINCT FROM 'installing version 30, part 1' THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
DO $$
BEGIN
    IF NOT (SELECT adopted FROM events.outbox_meta) THEN
        -- For fetching the backlog.
        CREATE INDEX outbox_unpublished_idx ON events.outbox (id) WHERE published_at IS NULL;

        -- For finding the retries that are due.
        CREATE INDEX outbox_retry_due_idx ON events.outbox (next_retry_at)
        WHERE published_at IS NULL AND next_retry_at IS NOT NULL;

        -- For reading one aggregate's events in order.
        CREATE INDEX outbox_aggregate_idx ON events.outbox (aggregate_type, aggregate_id, id);

        -- For searching by type and time.
        CREATE INDEX outbox_event_type_occurred_idx ON events.outbox (event_type, occurred_at);
    END IF;
END
$$;

COMMENT ON TABLE events.outbox_meta IS 'installing version 30, part 2';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd
-- An interrupted build leaves an invalid index.
DROP INDEX CONCURRENTLY IF EXISTS events.outbox_dead_idx;
CREATE INDEX CONCURRENTLY outbox_dead_idx ON events.outbox (id)
    WHERE published_at IS NULL AND next_retry_at = 'infinity';
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF obj_description(to_regclass('events.outbox_meta'), 'pg_class') IS DISTINCT FROM 'installing version 30, part 2' THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
ALTER TABLE events.outbox SET (
    autovacuum_vacuum_scale_factor = 0,
    autovacuum_vacuum_threshold = 20000,
    autovacuum_vacuum_insert_scale_factor = 0,
    autovacuum_vacuum_insert_threshold = 100000,
    autovacuum_analyze_scale_factor = 0,
    autovacuum_analyze_threshold = 20000,
    autovacuum_vacuum_cost_delay = 1
);

CREATE FUNCTION events.outbox_keep_published() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NEW.published_at IS NULL THEN
        RAISE EXCEPTION 'events.outbox: event % is published; published_at never goes back to NULL',
            OLD.id
            USING ERRCODE = 'check_violation', HINT = 'Insert a new event to send it again.';
    END IF;
    UPDATE events.outbox SET published_at = OLD.published_at
    WHERE id = OLD.id; -- marking twice is harmless
    RETURN NULL;
END
$$;

CREATE TRIGGER outbox_keep_published
AFTER UPDATE ON events.outbox
FOR EACH ROW
WHEN (NEW.published_at > OLD.published_at
      OR NEW.published_at IS NULL AND OLD.published_at IS NOT NULL)
EXECUTE FUNCTION events.outbox_keep_published();

CREATE FUNCTION events.outbox_keep_retry_count() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RAISE EXCEPTION 'events.outbox: retry_count of event % would fall from % to %; it never falls',
        OLD.id, OLD.retry_count, NEW.retry_count
        USING ERRCODE = 'check_violation',
              HINT = 'To retry an event, run outbox events retry or outbox dead retry.';
END
$$;

CREATE TRIGGER outbox_keep_retry_count
AFTER UPDATE ON events.outbox
FOR EACH ROW
WHEN (NEW.retry_count < OLD.retry_count)
EXECUTE FUNCTION events.outbox_keep_retry_count();
COMMENT ON TABLE events.outbox_meta IS 'installing version 30, part 3';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- db/schema/04_publishing.sql
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.aggregate_id(aggregate_type TEXT, key TEXT) RETURNS UUID
LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE
AS $$
DECLARE
    hash BYTEA;
BEGIN
    IF key ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN
        RETURN key::uuid;
    END IF;
    hash := sha256(decode('5f247d1b53064155b2347b437821234e', 'hex')
        || convert_to(aggregate_type || '/' || key, 'UTF8'));
    hash := set_byte(hash, 6, get_byte(hash, 6) & 15 | 128);
    hash := set_byte(hash, 8, get_byte(hash, 8) & 63 | 128);
    RETURN encode(substring(hash FOR 16), 'hex')::uuid;
END
$$;
-- +goose StatementEnd
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.aggregate_id(aggregate_type TEXT, key ANYELEMENT) RETURNS UUID
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
AS 'SELECT events.aggregate_id(aggregate_type, key::text)';
-- +goose StatementEnd
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.publish(
    aggregate_type TEXT, aggregate_id TEXT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL
) RETURNS BIGINT
LANGUAGE plpgsql
AS $$
DECLARE
    about UUID;
    hashed_key TEXT;
    event_id BIGINT;
BEGIN
    IF translate(aggregate_id, '123456789abcdefABCDEF', repeat('0', 21))
        = '00000000-0000-0000-0000-000000000000' COLLATE "C"
    THEN
        about := aggregate_id::uuid;
    ELSE
        hashed_key := aggregate_id;
        about := encode(substring(varbit_send(
            ('x' || encode(sha256(decode('5f247d1b53064155b2347b437821234e', 'hex')
                || convert_to(aggregate_type || '/' || aggregate_id, 'UTF8')), 'hex'))::bit(128)
            & x'ffffffffffff0fff3fffffffffffffff'
            | x'00000000000080008000000000000000') FROM 5), 'hex')::uuid;
    END IF;
    IF (aggregate_type <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1)
        IS NOT TRUE
    THEN
        RAISE EXCEPTION
    'events.publish needs an aggregate_type, an aggregate_id, an event_type and a version from 1 on'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
    VALUES (publish.aggregate_type, about, publish.event_type, jsonb_build_object(
        'version', version,
        'data', COALESCE(data, 'null'),
        'metadata', jsonb_strip_nulls(jsonb_build_object(
            'publisher', NULLIF(current_setting('application_name'), ''),
            'correlation_id', correlation_id,
            'causation_id', causation_id,
            'traceparent', traceparent,
            'aggregate_key', hashed_key))))
    RETURNING id INTO event_id;
    RETURN event_id;
END
$$;
-- +goose StatementEnd
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.publish(
    aggregate_type TEXT, aggregate_id ANYELEMENT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL
) RETURNS BIGINT
LANGUAGE sql
AS $$
    SELECT events.publish(aggregate_type, aggregate_id::text, event_type, data, version,
        correlation_id, causation_id, traceparent)
$$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF obj_description(to_regclass('events.outbox_meta'), 'pg_class') IS DISTINCT FROM 'installing version 30, part 3' THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
CREATE FUNCTION events.outbox_envelope(
    about UUID, key TEXT, data JSONB, version INTEGER, correlation_id TEXT, causation_id TEXT,
    traceparent TEXT, attributes JSONB
) RETURNS JSONB
LANGUAGE plpgsql STABLE
AS $$
DECLARE
    -- Control characters and noncharacters, in the hexadecimal UTF-8 of a value.
    forbidden CONSTANT TEXT := '^(..)*([01]|7f|c2[89]|efb7[9a]|(ef|f..f)bfb[ef])';
    name TEXT COLLATE "C";
    value TEXT COLLATE "C";
    utf8 BYTEA;
    kept JSONB := '{}';
    names INTEGER := 0;
    bytes INTEGER := 0;
    problem TEXT;
BEGIN
    IF jsonb_typeof(attributes) NOT IN ('object', 'null') THEN
        RAISE invalid_parameter_value USING MESSAGE = 'attributes is not a JSON object';
    END IF;
    FOR name, value IN SELECT * FROM jsonb_each_text(NULLIF(attributes, 'null')) LOOP
        utf8 := convert_to(value, 'UTF8');
        IF value <> '' THEN
            kept := kept || jsonb_build_object(name, value);
            names := names + 1;
            bytes := bytes + length(name) + length(utf8);
        END IF;
        problem := CASE
            WHEN name !~ '^[a-z][a-z0-9]*$' OR length(name) > 20 THEN 'is not a valid name: '
                || 'use up to 20 lower-case letters and digits, beginning with a letter'
            WHEN name IN (
                'specversion', 'id', 'source', 'type', 'subject', 'time', 'data', 'datacontenttype',
                'dataschema', 'outboxid', 'aggregatetype', 'aggregatekey', 'eventversion',
                'correlationid', 'causationid', 'traceparent', 'tracestate', 'receivedsubject',
                'receivedcontenttype', 'receivedaggregatekey')
                THEN 'is a reserved name'
            WHEN jsonb_typeof(attributes -> name) IN ('object', 'array')
                THEN 'must be a string, a number or a boolean'
            WHEN names > 16 THEN 'brings the number of attributes to more than 16'
            WHEN bytes > 1024 THEN 'brings the names and values to more than 1024 bytes'
            WHEN encode(utf8, 'hex') COLLATE "C" ~ forbidden
                THEN 'contains a control character or a noncharacter'
            WHEN btrim(value) <> value THEN 'begins or ends with a space'
        END;
        IF problem IS NOT NULL THEN
            RAISE invalid_parameter_value
            USING MESSAGE = concat_ws(' ', 'the attribute', to_json(left(name, 40)), problem);
        END IF;
    END LOOP;
    RETURN jsonb_build_object(
        'version', version,
        'data', COALESCE(data, 'null'),
        'metadata', jsonb_strip_nulls(jsonb_build_object(
            'publisher', NULLIF(current_setting('application_name'), ''),
            'correlation_id', correlation_id,
            'causation_id', causation_id,
            'traceparent', traceparent,
            'aggregate_key', CASE WHEN about::text <> lower(key) THEN key END,
            'cloudevent', NULLIF(kept, '{}'))));
END
$$;

COMMENT ON TABLE events.outbox_meta IS 'installing version 30, part 4';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.publish(
    aggregate_type ANYCOMPATIBLE, aggregate_id TEXT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL,
    lock_aggregate BOOLEAN DEFAULT false
) RETURNS BIGINT
LANGUAGE plpgsql
AS $$
DECLARE
    kind CONSTANT TEXT COLLATE "C" := aggregate_type::text;
    about CONSTANT UUID := events.aggregate_id(kind, aggregate_id COLLATE "C");
    envelope CONSTANT JSONB := events.outbox_envelope(
        about, aggregate_id, data, version, correlation_id, causation_id, traceparent, attributes);
    event_id BIGINT;
BEGIN
    IF (kind <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1) IS NOT TRUE THEN
        RAISE invalid_parameter_value USING MESSAGE = 'events.publish needs an aggregate_type, '
            || 'an aggregate_id, an event_type and a version from 1 on';
    END IF;
    IF lock_aggregate THEN
        PERFORM pg_advisory_xact_lock(x'61676772'::int, hashtext(kind || '/' || about)); -- "aggr"
    END IF;
    INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
    VALUES (kind, about, publish.event_type, envelope)
    RETURNING id INTO event_id;
    RETURN event_id;
END
$$;
-- +goose StatementEnd
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.publish(
    aggregate_type ANYCOMPATIBLE, aggregate_id ANYELEMENT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL,
    lock_aggregate BOOLEAN DEFAULT false
) RETURNS BIGINT
LANGUAGE sql
AS $$
    SELECT events.publish(aggregate_type, aggregate_id::text, event_type, data, version,
        correlation_id, causation_id, traceparent, attributes, lock_aggregate)
$$;
-- +goose StatementEnd

-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF obj_description(to_regclass('events.outbox_meta'), 'pg_class') IS DISTINCT FROM 'installing version 30, part 4' THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
-- db/schema/04_publishing_new_id.sql
CREATE FUNCTION events.outbox_sequence(outbox REGCLASS) RETURNS REGCLASS
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    used REGCLASS := pg_get_serial_sequence(outbox::text, 'id');
BEGIN
    IF used IS NULL THEN -- a copied table does not own its sequence
        SELECT to_regclass(split_part(pg_get_expr(d.adbin, outbox), '''', 2)) INTO used
        FROM pg_attrdef d JOIN pg_attribute a ON a.attrelid = d.adrelid AND a.attnum = d.adnum
        WHERE d.adrelid = outbox AND a.attname = 'id';
    END IF;
    RETURN CASE WHEN has_sequence_privilege(used, 'USAGE') THEN used END;
END
$$;

CREATE FUNCTION events.outbox_new_id(old_id BIGINT) RETURNS VOID LANGUAGE plpgsql AS $$
DECLARE
    listed CONSTANT BOOLEAN :=
        strpos(current_setting('outbox.used_ids', true) || ',', ',' || old_id || ',') > 0;
    metadata JSONB;
    used BOOLEAN;
    new_id BIGINT;
    noted_id JSONB;
BEGIN
    SELECT CASE WHEN (listed OR pg_stat_get_xact_numscans(to_regclass('events.outbox_meta')) > 0)
                     AND (o.payload -> 'version')::text ~ '^[1-9][0-9]{0,17}$'
                     AND o.payload -> 'data' IS NOT NULL AND jsonb_typeof(m) = 'object' THEN m END,
           o.xmax <> '0' AND EXISTS ( -- a foreign key locks the row that it refers to
               SELECT FROM pg_constraint k
               WHERE k.confrelid = o.tableoid AND k.confupdtype <> 'c'
                 AND k.connamespace <> 'events'::regnamespace)
    INTO metadata, used
    FROM events.outbox o, COALESCE(NULLIF(o.payload -> 'metadata', 'null'), '{}') m
    WHERE o.id = old_id;
    IF used OR listed AND metadata IS NULL THEN
        RAISE serialization_failure USING MESSAGE = format(
            'event %s needs a new id, because a later event of its aggregate has committed '
                || 'first, but the transaction has used its id: retry the transaction, '
                || 'or lock the aggregate before you publish', old_id);
    END IF;
    UPDATE events.outbox o SET id = DEFAULT, payload = COALESCE(jsonb_set(o.payload, '{metadata}',
        metadata || jsonb_build_object('renumbered', jsonb_build_object(
            'from', CASE WHEN metadata #> '{renumbered,to}' = to_jsonb(old_id)
                         THEN metadata #> '{renumbered,from}' ELSE to_jsonb(old_id) END,
            'to', currval(events.outbox_sequence('events.outbox'))))), o.payload)
    WHERE o.id = old_id
    RETURNING o.id, o.payload #> '{metadata,renumbered,to}' INTO new_id, noted_id;
    -- Columns are computed in their order, and an adopted table can have the id after the payload.
    IF metadata IS NOT NULL AND noted_id <> to_jsonb(new_id) THEN
        UPDATE events.outbox o
        SET payload = jsonb_set(o.payload, '{metadata,renumbered,to}', to_jsonb(new_id))
        WHERE o.id = new_id;
    END IF;
END
$$;
COMMENT ON TABLE events.outbox_meta IS 'installing version 30, part 5';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF obj_description(to_regclass('events.outbox_meta'), 'pg_class') IS DISTINCT FROM 'installing version 30, part 5' THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
-- db/schema/04_publishing_order.sql
CREATE UNLOGGED TABLE events.outbox_committing ( -- has a row only while a check is postponed
    id            BIGINT,  -- the transaction's first event, or NULL if it is serializable
    aggregate_id  UUID,
    is_last       BOOLEAN  -- false if the row was added before the commit, so others can follow it
) WITH (vacuum_truncate = false);
ALTER TABLE events.outbox_committing REPLICA IDENTITY FULL; -- for a publication, after SET LOGGED

CREATE UNLOGGED TABLE events.outbox_moved (moved_at TIMESTAMPTZ PRIMARY KEY);

CREATE FUNCTION events.outbox_first_deferrable(outbox REGCLASS) RETURNS OID
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT COALESCE(min(oid), (SELECT max(oid)::bigint + 1 FROM pg_trigger)::oid) FROM pg_trigger
    WHERE tgdeferrable AND tgfoid::regproc::text NOT LIKE 'events.outbox%'
$$;

CREATE FUNCTION events.outbox_trigger_scans() RETURNS TEXT LANGUAGE sql AS $$
    SELECT pg_catalog.concat(pg_catalog.pg_stat_get_xact_numscans(2701),
    pg_catalog.current_setting('transaction_isolation'), pg_catalog.pg_stat_get_xact_numscans(2702))
$$;

CREATE FUNCTION events.outbox_own(writer XID) RETURNS BOOLEAN LANGUAGE plpgsql AS $$
DECLARE
    own CONSTANT BIGINT := pg_current_xact_id()::text;
    ahead CONSTANT INTEGER := (writer::text::bigint - own)::bit(32)::integer;
BEGIN
    RETURN ahead >= 0 AND pg_xact_status((own + ahead)::text::xid8) = 'in progress';
END
$$;

CREATE FUNCTION events.outbox_take_turns(hashes INTEGER[]) RETURNS BOOLEAN
LANGUAGE plpgsql SET lock_timeout = '500ms' AS $$
DECLARE
    needed INTEGER;
    hash INTEGER;
    ignored TEXT; -- an assignment costs a fraction of a PERFORM
BEGIN
    IF cardinality(hashes) > 32 THEN
        needed := (SELECT count(DISTINCT h) - 1 FROM unnest(hashes) h)
            / (current_setting('max_locks_per_transaction')::integer / 2);
        FOR share IN REVERSE GREATEST(current_setting('max_connections')::integer, 32)..1 LOOP
            EXIT WHEN needed NOT BETWEEN 1 AND share;
            CONTINUE WHEN needed < share AND NOT pg_try_advisory_xact_lock(x'726f6f6d'::int, share);
            ignored := pg_advisory_xact_lock(x'726f6f6d'::int, share); -- "room"
            needed := needed - 1;
        END LOOP;
        IF needed > 0 AND current_setting('outbox.event_ids', true) LIKE '%,%' THEN -- shared
            RAISE 'the handlers have published for too many aggregates to share a transaction';
        END IF;
    END IF;
    FOREACH hash IN ARRAY CASE WHEN needed > 0 THEN '{}' ELSE hashes END LOOP
        ignored := pg_advisory_xact_lock(x'7475726e'::int, hash); -- "turn"
    END LOOP;
    RETURN true;
EXCEPTION WHEN lock_not_available OR deadlock_detected OR out_of_memory OR insufficient_privilege
    THEN RETURN SQLSTATE <> '42501';
END
$$;

CREATE FUNCTION events.outbox_check_order(first_id BIGINT, drawn BIGINT) RETURNS VOID
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    hashes INTEGER[];
    last_id BIGINT;
BEGIN
    IF first_id IS NULL THEN
        hashes := ARRAY(SELECT h::int
            FROM string_to_table(trim(current_setting('outbox.hashes', true)), ' ') h ORDER BY 1);
        PERFORM events.outbox_take_turns(hashes), set_config('outbox.hashes', '', true);
        RETURN;
    END IF;
    hashes := ARRAY(SELECT uuid_hash(o.aggregate_id) FROM events.outbox o
        WHERE o.id BETWEEN first_id AND drawn AND o.published_at IS NULL
          AND (o.xmin = pg_current_xact_id()::xid OR events.outbox_own(o.xmin)) ORDER BY 1);
    last_id := CASE WHEN events.outbox_take_turns(hashes)
        THEN pg_sequence_last_value(events.outbox_sequence('events.outbox')) END;
    IF last_id >= first_id + cardinality(hashes) THEN -- others have drawn ids too
        PERFORM events.outbox_new_id(overtaken.id) FROM (
            SELECT unnest(array_agg(e.id) FILTER (WHERE e.own)) AS id
            FROM (SELECT o.*, COALESCE(o.published_at, o.next_retry_at) IS NULL -- is not restored
                  AND (o.xmin = pg_current_xact_id()::xid OR events.outbox_own(o.xmin)) AS own
                  FROM events.outbox o WHERE o.id BETWEEN first_id AND last_id
                  AND (uuid_hash(o.aggregate_id) IN (SELECT unnest(hashes))) IS TRUE OFFSET 0) e
            WHERE e.own OR NOT EXISTS (
                SELECT FROM events.outbox_moved m WHERE m.moved_at = e.occurred_at OFFSET 0)
            GROUP BY e.aggregate_id, e.aggregate_type
            HAVING min(e.id) FILTER (WHERE e.own) < max(e.id) FILTER (WHERE NOT e.own) ORDER BY 1
        ) overtaken WHERE NOT current_setting('transaction_read_only')::boolean AND NOT EXISTS (
            SELECT FROM events.outbox d WHERE d.id = drawn AND NOT events.outbox_own(d.xmin));
    END IF;
END
$$;

CREATE FUNCTION events.outbox_followed(event_id BIGINT, about UUID) RETURNS BOOLEAN
LANGUAGE plpgsql SET enable_seqscan = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN (SELECT o.id FROM events.outbox o WHERE o.id OPERATOR(pg_catalog.>) event_id
            AND pg_catalog.uuid_eq(o.aggregate_id, about) ORDER BY o.id LIMIT 1) IS NOT NULL;
END
$$;

CREATE FUNCTION events.outbox_must_postpone(about UUID, at_commit BOOLEAN, state TEXT)
RETURNS BOOL LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
BEGIN
    IF current_setting('transaction_read_only')::boolean OR state = statement_timestamp()::text THEN
        RETURN NULL;
    ELSIF current_setting('transaction_isolation') = 'serializable' THEN
        state := COALESCE(NULLIF(current_setting('outbox.hashes', true), ''), ' ');
        PERFORM set_config('outbox.hashes', state || uuid_hash(about) || ' ', true)
        WHERE strpos(state, ' ' || uuid_hash(about) || ' ') = 0 AND length(state) < 40000;
        INSERT INTO events.outbox_committing (is_last) SELECT true WHERE state = ' ';
        RETURN NULL;
    ELSIF NOT at_commit THEN
        RETURN true;
    END IF;
    PERFORM FROM pg_trigger
    WHERE oid >= events.outbox_first_deferrable('events.outbox') AND tgdeferrable LIMIT 1;
    RETURN 'defers' = set_config('outbox.order', CASE WHEN FOUND THEN 'defers'
        WHEN current_setting('track_counts')::bool THEN events.outbox_trigger_scans() END, false);
END
$$;

CREATE FUNCTION events.outbox_resume(id BIGINT, about UUID, last BOOL, place TID)
RETURNS BOOLEAN LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    IF pg_catalog.current_setting('transaction_read_only')::boolean THEN -- after a late SET
        RETURN false;
    END IF;
    DELETE FROM events.outbox_committing c WHERE c.ctid OPERATOR(pg_catalog.=) place;
    IF pg_catalog.pg_trigger_depth() OPERATOR(pg_catalog.>) 1 THEN -- constraints are immediate
        SET CONSTRAINTS events.outbox_resume DEFERRED;
        last := true;
    ELSIF last THEN -- another trigger may still publish
        RETURN pg_catalog.set_config('outbox.order', 'defers', true) IS NOT NULL;
    END IF;
    INSERT INTO events.outbox_committing (id, aggregate_id, is_last) VALUES (id, about, NOT last);
    RETURN false;
END
$$;

CREATE FUNCTION events.outbox_notify() RETURNS TRIGGER LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE
    state pg_catalog.text := pg_catalog.current_setting('outbox.order', true);
    at_commit BOOLEAN;
    postpones BOOLEAN;
    drawn BIGINT;
BEGIN
    IF TG_RELID OPERATOR(pg_catalog.=) 'events.outbox'::pg_catalog.regclass THEN
        IF state OPERATOR(pg_catalog.=) 'handled' THEN
            RETURN NULL;
        ELSIF events.outbox_must_notify() THEN
            PERFORM pg_catalog.pg_notify('events_outbox_wake', '');
        END IF;
        at_commit := (pg_catalog.current_query() -- a prepared statement commits without a query
            OPERATOR(pg_catalog.=) ANY ('{commit, COMMIT, commit;, COMMIT;}')) IS NOT FALSE;
        IF (at_commit AND pg_catalog.texteq(state, events.outbox_trigger_scans())) IS NOT TRUE THEN
            postpones := pg_catalog.texteq('defers/read committed/off', pg_catalog.concat_ws('/',
                state, pg_catalog.current_setting('transaction_isolation'),
                pg_catalog.current_setting('transaction_read_only'))) -- saves the call below
                OR events.outbox_must_postpone(NEW.aggregate_id, at_commit, state);
            IF postpones THEN
                state := pg_catalog.set_config('outbox.order', 'handled', true);
                INSERT INTO events.outbox_committing (id, aggregate_id, is_last)
                VALUES (NEW.id, NEW.aggregate_id, true);
            END IF;
            IF postpones IS NOT FALSE THEN
                RETURN NULL;
            END IF;
        END IF;
    ELSIF TG_RELID OPERATOR(pg_catalog.<>) 'events.outbox_committing'::pg_catalog.regclass THEN
        RETURN NULL;
    ELSIF NOT events.outbox_resume(NEW.id, NEW.aggregate_id, NEW.is_last, NEW.ctid) THEN
        RETURN NULL;
    END IF;
    BEGIN
        drawn := pg_catalog.currval(events.outbox_sequence('events.outbox'));
    EXCEPTION WHEN object_not_in_prerequisite_state THEN -- this session has drawn no id
        RETURN NULL;
    END;
    -- Usually the transaction has one event, its turn is free, and nobody has overtaken it.
    IF NEW.id OPERATOR(pg_catalog.=) drawn AND pg_catalog.pg_try_advisory_xact_lock(
        x'7475726e'::int, pg_catalog.uuid_hash(NEW.aggregate_id)) THEN
        IF drawn OPERATOR(pg_catalog.=)
            pg_catalog.pg_sequence_last_value(events.outbox_sequence('events.outbox')) THEN
            RETURN NULL;
        ELSIF NOT events.outbox_followed(drawn, NEW.aggregate_id) THEN
            RETURN NULL;
        END IF;
    END IF;
    state := pg_catalog.set_config('outbox.order',
        CASE WHEN at_commit THEN 'handled' ELSE 'defers' END, true);
    state := events.outbox_check_order(NEW.id, drawn);
    RETURN NULL;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_notify() FROM PUBLIC;

CREATE CONSTRAINT TRIGGER outbox_resume AFTER INSERT ON events.outbox_committing
DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION events.outbox_notify();
COMMENT ON TABLE events.outbox_meta IS 'installing version 30, part 6';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF obj_description(to_regclass('events.outbox_meta'), 'pg_class') IS DISTINCT FROM 'installing version 30, part 6' THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
-- db/schema/05_notifications.sql
CREATE FUNCTION events.outbox_notify_mode() RETURNS TEXT
LANGUAGE sql STABLE PARALLEL SAFE
AS $$SELECT 'gated'$$;

CREATE FUNCTION events.outbox_must_notify() RETURNS BOOLEAN LANGUAGE sql AS $$
    SELECT CASE WHEN pg_catalog.texteq(events.outbox_notify_mode(), 'gated')
        THEN NOT pg_catalog.pg_try_advisory_xact_lock_shared(
            1734440037, 'events.outbox'::pg_catalog.regclass::pg_catalog.int4)
        ELSE pg_catalog.texteq(events.outbox_notify_mode(), 'always') END
$$;

CREATE FUNCTION events.outbox_set_notify(mode TEXT) RETURNS VOID
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '3s' AS $set$
DECLARE
    needed TEXT;
    creator OID := (SELECT p.proowner FROM pg_proc p
                    WHERE p.oid = 'events.outbox_notify()'::regprocedure);
BEGIN
    CASE mode
    WHEN 'gated' THEN
        needed := 'pg_catalog.pg_try_advisory_xact_lock_shared(integer, integer)';
    WHEN 'always' THEN
        needed := 'pg_catalog.pg_notify(text, text)';
    WHEN 'off' THEN
        NULL;
    ELSE
        RAISE EXCEPTION 'unknown mode %: want gated, always or off', quote_nullable(mode)
            USING ERRCODE = 'invalid_parameter_value';
    END CASE;

    IF NOT has_function_privilege(creator, needed, 'EXECUTE') THEN
        RAISE EXCEPTION 'the owner of events.outbox_notify() may not call %', needed
            USING ERRCODE = 'insufficient_privilege',
                  HINT = format('GRANT EXECUTE ON FUNCTION %s TO %s', needed, creator::regrole);
    END IF;

    EXECUTE format('CREATE OR REPLACE FUNCTION events.outbox_notify_mode() RETURNS TEXT
        LANGUAGE sql STABLE PARALLEL SAFE AS %L', format('SELECT %L', mode));

    IF mode <> 'off' AND EXISTS (
        SELECT FROM pg_trigger t
        WHERE t.tgrelid = 'events.outbox'::regclass AND t.tgname = 'outbox_notify'
          AND t.tgenabled NOT IN ('O', 'A'))
    THEN
        ALTER TABLE events.outbox ENABLE TRIGGER outbox_notify;
    END IF;
END
$set$;

DO $$
BEGIN
    PERFORM events.outbox_set_notify(events.outbox_notify_mode()),
        pg_catalog.pg_try_advisory_xact_lock(x'726f6f6d'::int, 0),
        pg_catalog.pg_advisory_xact_lock(x'726f6f6d'::int, 0);

    CREATE CONSTRAINT TRIGGER outbox_notify
    AFTER INSERT ON events.outbox
    DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW
    EXECUTE FUNCTION events.outbox_notify();
END
$$;

CREATE FUNCTION events.outbox_close_gate() RETURNS BOOLEAN
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(1734440037, 'events.outbox'::regclass::oid::integer);
    PERFORM pg_advisory_lock(1734440037, 'events.outbox'::regclass::oid::integer);
    RETURN true;
EXCEPTION WHEN lock_not_available THEN
    RETURN false;
END
$$;

CREATE FUNCTION events.outbox_announce_retry() RETURNS TRIGGER
LANGUAGE plpgsql
AS $$
BEGIN
    NOTIFY events_outbox_retry;
    RETURN NULL;
END
$$;

CREATE TRIGGER outbox_announce_retry
AFTER UPDATE OF next_retry_at ON events.outbox
FOR EACH ROW
WHEN (OLD.next_retry_at = 'infinity' AND NEW.next_retry_at < 'infinity')
EXECUTE FUNCTION events.outbox_announce_retry();

CREATE TRIGGER outbox_announce_reset
AFTER INSERT OR UPDATE OF namespace OR DELETE OR TRUNCATE ON events.outbox_meta
FOR EACH STATEMENT
EXECUTE FUNCTION events.outbox_announce_retry();
COMMENT ON TABLE events.outbox_meta IS 'installing version 30, part 7';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF obj_description(to_regclass('events.outbox_meta'), 'pg_class') IS DISTINCT FROM 'installing version 30, part 7' THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
-- db/schema/06_subscribers.sql
CREATE TABLE events.outbox_group (
    name      TEXT PRIMARY KEY,
    number    SMALLINT NOT NULL,  -- added to the keys of its advisory locks; 0 in the unnamed group

    -- If true, only this group may set published_at, because it writes the audit copy or calls the
    -- Go hook OnPublished in the same transaction.
    stamps    BOOLEAN NOT NULL DEFAULT false,

    -- A digest of each set of subscriptions that the group has run, or NULL until the first change.
    -- A deploy of one of them is a rollback, which needs no declaration.
    versions  TEXT[]
);

CREATE UNIQUE INDEX outbox_group_number_idx
ON events.outbox_group (number);

CREATE TABLE events.outbox_subscriber (
    name            TEXT PRIMARY KEY,               -- group/subscriber in a named group
    paused_at       TIMESTAMPTZ,                    -- when an operator paused it
    group_name      TEXT NOT NULL DEFAULT '',       -- empty in the unnamed group
    types           TEXT[],                         -- as subscribed; NULL: not known
    patterns        TEXT[] NOT NULL DEFAULT '{%}',  -- the types as patterns for LIKE ANY

    -- The subscriber skips events whose published_at is before `since`. Without a checkpoint, a
    -- finite time asks for a backfill, a walk through the table that turns the time into bits.
    -- Infinity makes a row reader (07_retry_columns.sql).
    since           TIMESTAMPTZ NOT NULL DEFAULT 'infinity',
    walked          BIGINT,       -- the id that the backfill has reached
    missing_since   TIMESTAMPTZ,  -- when its group started without it

    -- An erasure (`outbox erase`) deletes an aggregate's data, and raises this number. A worker
    -- that sees a new number drops its queued events.
    erasures        BIGINT NOT NULL DEFAULT 0,

    -- The adopted dead letters that the subscriber has skipped. It gets them when an operator
    -- retries them.
    withheld        INT8MULTIRANGE NOT NULL DEFAULT '{}',

    -- The checkpoint (08_checkpoints.sql).
    unread          INT8MULTIRANGE NOT NULL DEFAULT '{(,)}',
    anchor_id       BIGINT,
    anchor_at       TIMESTAMPTZ,  -- the anchor's occurred_at
    swept           BIGINT,       -- where the sweep, a background scan for missed events, continues

    -- True until the subscriber has claimed the events of its types that had no subscriber.
    claims          BOOLEAN NOT NULL DEFAULT true,

    -- For each type, whether the subscriber gets events from the inbox. The column is valid only
    -- while its keys equal `types`.
    received        JSONB,

    -- Deploys (09_deploys.sql). A move hands a type, with its backlog, to another subscriber.
    registration    BIGINT,                        -- the group's fencing token
    known_types     TEXT[] NOT NULL DEFAULT '{}',  -- its present and its dropped types
    moved_types     TEXT[] NOT NULL DEFAULT '{}',  -- unused, but workers of schema 29 write it
    moved_except    TEXT[] NOT NULL DEFAULT '{}',  -- likewise
    former_names    TEXT[] NOT NULL DEFAULT '{}',  -- without the group

    -- Its attempts and delays, for display only. Workers use their own configuration.
    retry_schedule  JSONB,

    -- Which subscribers have had its types before, and whether the progress moved, so that a
    -- version can be reverted.
    links           JSONB NOT NULL DEFAULT '[]'
);
COMMENT ON TABLE events.outbox_meta IS 'installing version 30, part 8';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF obj_description(to_regclass('events.outbox_meta'), 'pg_class') IS DISTINCT FROM 'installing version 30, part 8' THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
-- db/schema/07_progress.sql
CREATE TABLE events.outbox_mark (
    subscriber  TEXT NOT NULL
                REFERENCES events.outbox_subscriber (name) ON UPDATE CASCADE ON DELETE CASCADE,
    block       BIGINT NOT NULL,     -- id >> 10
    bits        BIT(1024) NOT NULL,  -- at id & 1023
    served      BIT(1024),           -- the events that it has received through an owed row
    PRIMARY KEY (subscriber, block)
) WITH (fillfactor = 50);

CREATE TABLE events.outbox_owed (
    outbox_id       BIGINT NOT NULL REFERENCES events.outbox (id) ON DELETE CASCADE,
    subscriber      TEXT NOT NULL,     -- empty: the event had no subscriber
    aggregate_type  TEXT NOT NULL,
    aggregate_id    UUID NOT NULL,
    onward          BOOLEAN NOT NULL,  -- the row also stands for the aggregate's later events
    retry_count     INTEGER NOT NULL DEFAULT 0,
    last_error      TEXT,
    next_retry_at   TIMESTAMPTZ NOT NULL DEFAULT NOW(),  -- infinity: a dead letter
    request         UUID,              -- the replay or resend; NULL for a first delivery
    stopped_type    TEXT,              -- see outbox_owed_dead_idx
    PRIMARY KEY (outbox_id, subscriber)
);

CREATE INDEX outbox_owed_due_idx
ON events.outbox_owed (subscriber, next_retry_at, outbox_id);

CREATE INDEX outbox_owed_dead_idx
ON events.outbox_owed (COALESCE(stopped_type, ''), subscriber, outbox_id)
WHERE next_retry_at = 'infinity' AND COALESCE(stopped_type, '') >= '';

CREATE INDEX outbox_owed_aggregate_idx
ON events.outbox_owed (aggregate_type, aggregate_id, subscriber, outbox_id)
WHERE next_retry_at < 'infinity';

CREATE INDEX outbox_owed_onward_idx
ON events.outbox_owed (subscriber, outbox_id)
WHERE onward AND isfinite(next_retry_at);

CREATE FUNCTION events.outbox_check_owed() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    plain RECORD;
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox_owed') THEN
        RETURN NEW;
    END IF;
    IF NEW.subscriber = '' THEN
        RETURN CASE WHEN NOT EXISTS (
            SELECT FROM (SELECT o.event_type FROM events.outbox o
                         WHERE o.id = ANY (ARRAY[NEW.outbox_id]) ORDER BY o.id OFFSET 0) e,
                        events.outbox_subscriber s
            WHERE (s.since < 'infinity'
                   OR EXISTS (SELECT FROM events.outbox_bit(s.name, NEW.outbox_id)))
              AND e.event_type LIKE ANY (s.patterns))
        THEN NEW END;
    END IF;
    SELECT w.ctid AS place, w.retry_count, w.last_error, w.next_retry_at, w.request INTO plain
    FROM events.outbox_owed w
    WHERE w.outbox_id = ANY (ARRAY[NEW.outbox_id]) AND w.subscriber || '' = NEW.subscriber
      AND NOT w.onward
    ORDER BY w.outbox_id FOR UPDATE;
    IF FOUND THEN
        DELETE FROM events.outbox_owed w WHERE w.ctid = plain.place;
    END IF;
    IF plain.next_retry_at < 'infinity' THEN
        NEW.retry_count := plain.retry_count;
        NEW.last_error := plain.last_error;
        NEW.next_retry_at := plain.next_retry_at;
        NEW.request := CASE WHEN plain.request IS NOT NULL THEN NEW.request END;
    END IF;
    RETURN NEW;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_check_owed() FROM PUBLIC;

CREATE TRIGGER outbox_check_owed
BEFORE INSERT ON events.outbox_owed
FOR EACH ROW
WHEN (NEW.subscriber = '' OR NEW.onward)
EXECUTE FUNCTION events.outbox_check_owed();

CREATE TRIGGER outbox_announce_owed_retry
AFTER UPDATE OF next_retry_at ON events.outbox_owed
FOR EACH ROW
WHEN (OLD.next_retry_at = 'infinity' AND NEW.next_retry_at < 'infinity')
EXECUTE FUNCTION events.outbox_announce_retry();

CREATE TABLE events.outbox_receipt (
    outbox_id   BIGINT NOT NULL,
    subscriber  TEXT NOT NULL,
    PRIMARY KEY (outbox_id, subscriber)
);

CREATE TABLE events.outbox_delivery (
    outbox_id   BIGINT NOT NULL,
    subscriber  TEXT NOT NULL,
    dead        BOOLEAN NOT NULL DEFAULT false,  -- false: delivered
    settled_at  TIMESTAMPTZ NOT NULL DEFAULT NOW(),
    PRIMARY KEY (outbox_id, subscriber)
);

CREATE FUNCTION events.outbox_ranges(ids INT8MULTIRANGE)
RETURNS TABLE (first_id BIGINT, last_id BIGINT)
LANGUAGE sql IMMUTABLE
AS $$
    SELECT GREATEST(lower(r.ids), -9223372036854775806),
           COALESCE(upper(r.ids) - 1, 9223372036854775807)
    FROM unnest(ids) AS r (ids)
$$;

CREATE FUNCTION events.outbox_bit(subscriber_name TEXT, event_id BIGINT)
RETURNS TABLE (block BIGINT)
LANGUAGE sql STABLE
AS $$
    SELECT m.block FROM events.outbox_mark m
    WHERE m.subscriber = subscriber_name AND m.block = event_id >> 10
      AND get_bit(m.bits, (event_id & 1023)::int) = 1
    OFFSET 0
$$;

CREATE FUNCTION events.outbox_blockers(
    subscriber_name TEXT, named BOOLEAN, of_type TEXT, of_id UUID, last_id BIGINT)
RETURNS TABLE (event_id BIGINT, replayed BOOLEAN)
LANGUAGE sql STABLE
AS $$
    SELECT w.outbox_id,
           NOT w.onward AND w.retry_count = 0 AND w.last_error IS NULL AND w.next_retry_at <= now()
    FROM events.outbox_owed w
    WHERE w.aggregate_type = ANY (ARRAY[of_type]) AND w.aggregate_id = of_id
      AND w.subscriber = subscriber_name
      AND w.outbox_id <= last_id AND w.next_retry_at < 'infinity'
    ORDER BY w.aggregate_type, w.outbox_id OFFSET 0
$$;

CREATE FUNCTION events.outbox_unmarked(
    subscriber_name TEXT, from_id BIGINT, to_id BIGINT, most INTEGER)
RETURNS TABLE (first_id BIGINT, last_id BIGINT)
LANGUAGE plpgsql STABLE STRICT ROWS 1
SET enable_sort = off SET jit = off
AS $$
DECLARE
    base BIGINT;
    digits BYTEA; -- the bits of a block, and a 0; NULL: all are set
    ones INTEGER; -- where a run of set bits begins
    zero INTEGER; -- the position after it
BEGIN
    first_id := from_id;
    <<blocks>>
    FOR base, digits IN
        SELECT m.block << 10,
               CASE WHEN bit_count(m.bits) < 1024
                    THEN convert_to(m.bits::text || '0', 'SQL_ASCII') END
        FROM events.outbox_mark m
        WHERE m.subscriber = subscriber_name AND m.block BETWEEN from_id >> 10 AND to_id >> 10
        ORDER BY m.block
    LOOP
        zero := GREATEST(first_id, base) - base;
        WHILE zero < 1024 LOOP
            ones := zero + COALESCE(position('1' IN substr(digits, zero + 1)) - 1, 0);
            EXIT WHEN ones < zero;
            EXIT blocks WHEN base + ones > to_id;
            zero := COALESCE(ones + position('0' IN substr(digits, ones + 1)) - 1, 1024);
            IF base + ones > first_id THEN
                last_id := base + ones - 1;
                RETURN NEXT;
                most := most - 1;
            END IF;
            IF most <= 0 OR base + (zero - 1) >= to_id THEN
                RETURN;
            END IF;
            first_id := base + zero;
        END LOOP;
    END LOOP;
    IF first_id <= to_id THEN
        last_id := to_id;
        RETURN NEXT;
    END IF;
END
$$;

CREATE FUNCTION events.outbox_settle(
    first_ids BIGINT[], last_ids BIGINT[], identities BYTEA, server TIMESTAMPTZ,
    mark_subscribers TEXT[], mark_blocks BIGINT[], mark_bits TEXT[],
    owed_ids BIGINT[], subscribers TEXT[], old_counts INTEGER[], new_counts INTEGER[],
    delays_us BIGINT[], errors TEXT[]
) RETURNS TABLE (event_id BIGINT, subscriber_name TEXT, due_at TIMESTAMPTZ)
LANGUAGE plpgsql
SET lock_timeout = '1s' SET plan_cache_mode = force_generic_plan SET jit = off
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off
AS $$
DECLARE
    r RECORD;
    owed TID[];
    stopped TID[];
BEGIN
    IF cardinality(owed_ids) > 0 THEN -- a failure, or the end of one, changes the mirror
        PERFORM FROM events.outbox e
        WHERE e.id = ANY
            (ARRAY(SELECT o.id
                   FROM unnest(owed_ids, old_counts, delays_us) o (id, old_count, delay_us)
                   WHERE o.old_count >= 0 OR o.delay_us > -2))
          AND (COALESCE(e.published_at, 'infinity') = 'infinity'
               OR e.id = ANY (ARRAY(SELECT o.id FROM unnest(owed_ids, delays_us) o (id, delay_us)
                                    WHERE o.delay_us > -2)))
        ORDER BY e.id FOR NO KEY UPDATE;
    END IF;

    IF server <> pg_postmaster_start_time() OR identities <> (
        SELECT COALESCE(string_agg(timestamptz_send(COALESCE(e.occurred_at, '-infinity'))
                                   || uuid_send(e.aggregate_id), ''), '')
        FROM unnest(first_ids, last_ids) s (first_id, last_id),
             LATERAL (SELECT i.occurred_at, i.aggregate_id FROM events.outbox i
                      WHERE i.id BETWEEN s.first_id AND s.last_id ORDER BY i.id OFFSET 0) e)
    THEN
        RETURN NEXT;
        RETURN;
    END IF;

    IF cardinality(owed_ids) > 0 THEN
        PERFORM (SELECT true FROM events.outbox_owed w
                 WHERE w.outbox_id = ANY (ARRAY[o.id]) AND w.subscriber || '' = o.name
                 ORDER BY w.outbox_id FOR UPDATE)
        FROM unnest(owed_ids, subscribers) o (id, name);
    -- Two workers can have one event for a moment. The second one must see the first one's outcome.
        INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
        SELECT b.name, b.block, 0::bit(1024)
        FROM unnest(mark_subscribers, mark_blocks) b (name, block)
        JOIN events.outbox_subscriber s ON s.name = b.name
        ORDER BY 1, 2
        ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits WHERE false;
        owed := ARRAY(SELECT (SELECT w.ctid FROM events.outbox_owed w
                              WHERE w.outbox_id = ANY (ARRAY[o.id]) AND w.subscriber || '' = o.name
                              ORDER BY w.outbox_id FOR UPDATE)
                      FROM unnest(owed_ids, subscribers) o (id, name));

        IF EXISTS (SELECT FROM events.outbox_stopped t WHERE t.outbox_id = ANY (owed_ids)) THEN
            WITH barred AS (
                UPDATE events.outbox_stopped t SET state = 'barred'
                FROM unnest(owed_ids, subscribers, owed, delays_us) o (id, name, place, delay_us)
                WHERE t.outbox_id = ANY (owed_ids) AND t.outbox_id = o.id AND t.subscriber = o.name
                  AND o.delay_us = -2 AND t.state IN ('dead', 'discarded')
                RETURNING o.place)
            SELECT array_agg(b.place) INTO stopped FROM barred b;
        END IF;

        IF cardinality(array_remove(owed, NULL)) > 0 THEN
            WITH done AS (
                DELETE FROM events.outbox_owed w
                USING unnest(owed, old_counts, delays_us) o (place, old_count, delay_us)
                WHERE w.ctid = o.place AND o.delay_us = -2 AND (o.place = ANY (stopped)
                    OR (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward
                    AND (o.old_count BETWEEN 0 AND w.retry_count OR EXISTS (
                        SELECT FROM events.outbox_receipt c
                        WHERE c.outbox_id = w.outbox_id AND c.subscriber = w.subscriber OFFSET 0)))
                RETURNING w.subscriber, w.outbox_id)
            UPDATE events.outbox_mark m SET served = COALESCE(m.served | b.bits, b.bits)
            FROM (SELECT g.bits, (SELECT k.ctid FROM events.outbox_mark k
                                  WHERE k.subscriber = g.subscriber AND k.block = g.block) AS place
                  FROM (SELECT d.subscriber, d.outbox_id >> 10 AS block,
                               bit_or(set_bit(0::bit(1024), (d.outbox_id & 1023)::int, 1)) AS bits
                        FROM done d GROUP BY 1, 2) g OFFSET 0) b
            WHERE m.ctid = b.place;
        END IF;

        IF -2 <> ANY (delays_us) THEN
            RETURN QUERY
            WITH failure AS MATERIALIZED (
                SELECT o.*, CASE WHEN o.delay_us < 0 THEN 'infinity'
                                 ELSE now() + o.delay_us * interval '1 microsecond' END AS due
                FROM unnest(owed_ids, subscribers, owed, old_counts, new_counts, delays_us, errors)
                     o (id, name, place, old_count, new_count, delay_us, error)
                WHERE o.delay_us <> -2
            ),
            repeated AS (
                UPDATE events.outbox_owed w
                SET retry_count = f.new_count, last_error = f.error, next_retry_at = f.due
                FROM failure f
                WHERE w.ctid = f.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward
                  AND w.retry_count = f.old_count
                RETURNING w.outbox_id, w.subscriber, w.next_retry_at
            ),
            added AS ( -- the first failure, or a failover has lost the owed row
                INSERT INTO events.outbox_owed
                    (outbox_id, subscriber, aggregate_type, aggregate_id, onward,
                     retry_count, last_error, next_retry_at)
                SELECT e.id, f.name, e.aggregate_type, e.aggregate_id, false,
                       f.new_count, f.error, f.due
                FROM failure f, LATERAL (SELECT * FROM events.outbox i
                                         WHERE i.id = ANY (ARRAY[f.id]) ORDER BY i.id OFFSET 0) e
                WHERE f.place IS NULL AND CASE f.name
                    WHEN '' THEN e.published_at IS NULL AND NOT EXISTS (
                        SELECT FROM events.outbox_subscriber s
                        WHERE e.event_type LIKE ANY (s.patterns)
                          AND (s.group_name <> '' OR s.missing_since IS NULL))
                    ELSE COALESCE((SELECT get_bit(m.bits, (f.id & 1023)::int) = 0
                                   FROM events.outbox_mark m
                                   WHERE m.subscriber = f.name AND m.block = f.id >> 10), true)
                         AND (e.published_at IS NULL OR cardinality(mark_blocks) > 0) END
                ON CONFLICT (outbox_id, subscriber) DO NOTHING
                RETURNING outbox_id, subscriber, next_retry_at
            )
            SELECT * FROM repeated UNION ALL SELECT * FROM added;
        END IF;

        FOR r IN
            SELECT o.name, array_agg(o.id) AS ids, (
                SELECT ARRAY( -- s.patterns keeps a dropped type until the walk ends
                    SELECT replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'), '*', '%')
                    FROM unnest(s.types) t (name))
                FROM events.outbox_subscriber s
                WHERE s.name = o.name AND s.types IS NOT NULL) AS patterns
            FROM unnest(owed_ids, subscribers, owed, delays_us) o (id, name, place, delay_us)
            WHERE o.delay_us = -2 AND NOT EXISTS (
                SELECT FROM events.outbox_owed w WHERE w.ctid = o.place AND NOT w.onward OFFSET 0)
            GROUP BY o.name
        LOOP
            DELETE FROM events.outbox_receipt c
            WHERE c.outbox_id = ANY (r.ids) AND c.subscriber = r.name
              AND ((SELECT e.event_type FROM events.outbox e
                    WHERE e.id = ANY (ARRAY[c.outbox_id]) ORDER BY e.id)
                   LIKE ANY (r.patterns)) IS NOT FALSE;
        END LOOP;
    END IF;

    INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
    SELECT b.name, b.block, ('x' || b.bits)::bit(1024)
    FROM unnest(mark_subscribers, mark_blocks, mark_bits) b (name, block, bits)
    JOIN events.outbox_subscriber s ON s.name = b.name
    ORDER BY 1, 2
    ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits | EXCLUDED.bits;
END
$$;

CREATE FUNCTION events.outbox_complete(
    event_id BIGINT, subscriber_name TEXT, OUT namespace UUID, OUT first BOOLEAN)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    ids CONSTANT BIGINT[] :=
        string_to_array(COALESCE(event_id::text, current_setting('outbox.event_ids', true)), ',');
    times CONSTANT BIGINT[] := string_to_array(current_setting('outbox.occurred_at', true), ',');
    reused BOOLEAN[];
    written INTEGER;
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE EXCEPTION 'events.outbox_complete needs a transaction that is READ COMMITTED'
            USING ERRCODE = 'feature_not_supported';
    END IF;
    LOCK TABLE events.outbox IN ACCESS SHARE MODE; -- first, as a TRUNCATE of all tables does
    INSERT INTO events.outbox_receipt (outbox_id, subscriber)
    SELECT o.id, subscriber_name FROM events.outbox o
    WHERE o.id = ANY (ids) AND (extract(epoch FROM o.occurred_at) * 1000000
                                <> times[array_position(ids, o.id)]) IS NOT TRUE
    ORDER BY o.id ON CONFLICT DO NOTHING;
    GET DIAGNOSTICS written = ROW_COUNT;
    IF written IS DISTINCT FROM cardinality(ids) THEN
        reused := ARRAY(
            SELECT extract(epoch FROM o.occurred_at) * 1000000 <> times[array_position(ids, o.id)]
            FROM events.outbox o WHERE o.id = ANY (ids) ORDER BY o.id);
        IF cardinality(reused) IS DISTINCT FROM cardinality(ids) THEN
            RAISE EXCEPTION 'event % does not exist in database %',
                array_to_string(ids, ' or '), current_database() USING ERRCODE = 'no_data_found';
        END IF;
        SELECT m.namespace INTO namespace FROM events.outbox_meta m;
        first := CASE WHEN true = ANY (reused) THEN NULL ELSE false END;
        RETURN;
    END IF;
    SELECT m.namespace, written = cardinality(ARRAY(
        SELECT o.id FROM events.outbox o
        WHERE o.id = ANY (ids)
          AND ((o.published_at IS NULL
                OR EXISTS (SELECT FROM events.outbox_subscriber s
                           WHERE s.name = subscriber_name AND s.since < 'infinity'))
               AND NOT EXISTS (SELECT FROM events.outbox_mark k
                               WHERE k.subscriber = subscriber_name AND k.block = o.id >> 10
                                 AND get_bit(k.bits, (o.id & 1023)::int) = 1)
               OR EXISTS (SELECT FROM events.outbox_owed w
                          WHERE w.aggregate_type = ANY (ARRAY[o.aggregate_type])
                            AND w.aggregate_id = o.aggregate_id AND w.subscriber = subscriber_name
                            AND w.next_retry_at < 'infinity'
                            AND (w.outbox_id = o.id OR w.onward AND w.outbox_id < o.id)
                          ORDER BY w.aggregate_type OFFSET 0))
        ORDER BY o.id))
    INTO namespace, first
    FROM (SELECT) one LEFT JOIN events.outbox_meta m ON true;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_complete(BIGINT, TEXT) FROM PUBLIC;
COMMENT ON TABLE events.outbox_meta IS 'installing version 30, part 9';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF obj_description(to_regclass('events.outbox_meta'), 'pg_class') IS DISTINCT FROM 'installing version 30, part 9' THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
-- db/schema/07_retry_columns.sql
CREATE FUNCTION events.outbox_mirror(ids BIGINT[]) RETURNS VOID
LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    UPDATE events.outbox e
    SET retry_count = m.retry_count, last_error = m.last_error, next_retry_at = m.next_retry_at
    FROM (SELECT o.ctid AS place, GREATEST(o.retry_count, worst.retry_count) AS retry_count,
                 COALESCE(worst.last_error, o.last_error) AS last_error, worst.next_retry_at
          FROM (SELECT i.ctid, i.* FROM events.outbox i
                WHERE i.id = ANY (ids) ORDER BY i.id OFFSET 0) o
          LEFT JOIN LATERAL (
              SELECT CASE WHEN isfinite(w.next_retry_at) THEN LEAST(w.retry_count, 9)
                          ELSE GREATEST(w.retry_count, 10) END AS retry_count,
                     w.last_error, w.next_retry_at
              FROM (SELECT * FROM events.outbox_owed x
                    WHERE x.outbox_id = ANY (ARRAY[o.id]) ORDER BY x.outbox_id OFFSET 0) w
              WHERE (w.retry_count > 0 OR w.last_error IS NOT NULL OR NOT isfinite(w.next_retry_at))
                AND (w.subscriber <> '' OR o.next_retry_at = 'infinity')
              ORDER BY isfinite(w.next_retry_at), w.retry_count DESC, w.next_retry_at, w.subscriber
              LIMIT 1) worst ON true
          WHERE o.published_at IS NULL OFFSET 0) m
    WHERE e.ctid = m.place AND (e.retry_count, e.last_error, e.next_retry_at)
        IS DISTINCT FROM (m.retry_count, m.last_error, m.next_retry_at);
END
$$;

CREATE FUNCTION events.outbox_follow_failure() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    ids BIGINT[];
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox_owed') THEN
        RETURN NULL;
    ELSIF TG_OP = 'UPDATE' THEN
        ids := ARRAY(SELECT c.outbox_id FROM (
            SELECT outbox_id, retry_count, last_error, next_retry_at FROM changed
            EXCEPT ALL
            SELECT outbox_id, retry_count, last_error, next_retry_at FROM former
            WHERE subscriber <> '') c);
    ELSE
        ids := ARRAY(
            SELECT c.outbox_id FROM changed c
            WHERE (c.retry_count > 0 OR c.last_error IS NOT NULL OR c.next_retry_at = 'infinity')
              AND (TG_OP = 'DELETE' OR c.subscriber <> '' AND NOT c.onward));
    END IF;
    IF cardinality(ids) > 0 THEN
        PERFORM events.outbox_mirror(ARRAY(
            SELECT e.id FROM events.outbox e
            WHERE e.id = ANY (ids) AND COALESCE(e.published_at, 'infinity') = 'infinity'
            ORDER BY e.id FOR NO KEY UPDATE))
        WHERE (SELECT max(s.since) < 'infinity' FROM events.outbox_subscriber s);
    END IF;
    RETURN NULL;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_follow_failure() FROM PUBLIC;

CREATE TRIGGER outbox_follow_failure
AFTER INSERT ON events.outbox_owed
REFERENCING NEW TABLE AS changed
FOR EACH STATEMENT
EXECUTE FUNCTION events.outbox_follow_failure();

CREATE TRIGGER outbox_follow_changed_failure
AFTER UPDATE ON events.outbox_owed
REFERENCING OLD TABLE AS former NEW TABLE AS changed
FOR EACH STATEMENT
EXECUTE FUNCTION events.outbox_follow_failure();

CREATE TRIGGER outbox_follow_ended_failure
AFTER DELETE ON events.outbox_owed
REFERENCING OLD TABLE AS changed
FOR EACH STATEMENT
WHEN (pg_trigger_depth() = 0) -- not for the cascade of a deleted event
EXECUTE FUNCTION events.outbox_follow_failure();

CREATE FUNCTION events.outbox_hand_over_columns() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
    mirrored BOOLEAN;
    mirrors BOOLEAN;
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox_subscriber') THEN
        RETURN COALESCE(NEW, OLD);
    END IF;
    IF TG_OP = 'INSERT' AND EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.name = NEW.name)
    THEN
        RETURN NEW; -- it is a conflict, and changes nothing
    END IF;
    IF TG_OP = 'DELETE' AND OLD.name = 'own-poller' AND OLD.types IS NULL THEN
        UPDATE events.outbox SET next_retry_at = 'infinity'
        WHERE published_at IS NULL AND retry_count >= 10
          AND next_retry_at IS DISTINCT FROM 'infinity';
        UPDATE events.outbox_meta SET adopted_up_to = (SELECT max(e.id) FROM events.outbox e)
        WHERE singleton;
    END IF;
    SELECT (max(s.since) < 'infinity') IS TRUE,
           (GREATEST(max(s.since) FILTER (WHERE s.name IS DISTINCT FROM OLD.name), NEW.since)
            < 'infinity') IS TRUE
    INTO mirrored, mirrors FROM events.outbox_subscriber s;
    IF mirrored = mirrors THEN
        RETURN COALESCE(NEW, OLD);
    END IF;

    LOCK TABLE events.outbox_owed IN SHARE MODE; -- no failure is written under the former rule
    IF mirrored THEN
        DELETE FROM events.outbox_group g WHERE g.name = '' AND NEW.types IS NOT NULL;
        WITH adopted AS (DELETE FROM events.outbox_owed w WHERE w.subscriber = 'own-poller'
                         RETURNING w.outbox_id)
        UPDATE events.outbox e SET next_retry_at = NULL
        WHERE e.published_at IS NULL AND e.next_retry_at IS NOT NULL
          AND e.id NOT IN (SELECT a.outbox_id FROM adopted a);
        RETURN COALESCE(NEW, OLD);
    END IF;
    INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward,
                                    retry_count, last_error, next_retry_at)
    SELECT e.id,
           CASE WHEN e.last_error LIKE 'no subscriber for event %' THEN '' ELSE 'own-poller' END,
           e.aggregate_type, e.aggregate_id, false, COALESCE(e.retry_count, 0), e.last_error,
           'infinity'
    FROM events.outbox e
    WHERE e.published_at IS NULL AND e.next_retry_at = 'infinity'
      AND CASE TG_OP
          WHEN 'DELETE' THEN e.id <= (SELECT m.adopted_up_to FROM events.outbox_meta m)
              OR EXISTS (SELECT FROM events.outbox_subscriber s WHERE e.id <@ s.withheld)
          ELSE NOT EXISTS (
              SELECT FROM events.outbox_owed w
              WHERE w.outbox_id = e.id AND w.subscriber NOT IN (
                  SELECT s.name FROM events.outbox_subscriber s WHERE s.group_name <> '')
              OFFSET 0) END
    ON CONFLICT DO NOTHING;
    PERFORM events.outbox_mirror(array_agg(f.id))
    FROM (SELECT w.outbox_id FROM events.outbox_owed w
          UNION ALL
          SELECT e.id FROM events.outbox e
          WHERE e.published_at IS NULL AND e.next_retry_at IS NOT NULL) f (id)
    HAVING count(*) > 0;
    RETURN COALESCE(NEW, OLD);
END
$$;
REVOKE ALL ON FUNCTION events.outbox_hand_over_columns() FROM PUBLIC;

CREATE TRIGGER outbox_hand_over_columns
BEFORE INSERT OR UPDATE OF since OR DELETE ON events.outbox_subscriber
FOR EACH ROW
EXECUTE FUNCTION events.outbox_hand_over_columns();
COMMENT ON TABLE events.outbox_meta IS 'installing version 30, part 10';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF obj_description(to_regclass('events.outbox_meta'), 'pg_class') IS DISTINCT FROM 'installing version 30, part 10' THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
-- db/schema/07_stops.sql
CREATE TABLE events.outbox_stopped (
    outbox_id   BIGINT NOT NULL,
    subscriber  TEXT NOT NULL,
    state       TEXT NOT NULL,
    action      UUID NOT NULL,  -- in outbox_action
    PRIMARY KEY (outbox_id, subscriber)
);

CREATE INDEX outbox_stopped_action_idx
ON events.outbox_stopped (action);

CREATE FUNCTION events.outbox_stop(subscriber_name TEXT, event_id BIGINT)
RETURNS TABLE (state TEXT, action UUID)
LANGUAGE sql STABLE
AS $$
    SELECT own.state, own.action
    FROM (SELECT t.state, t.action FROM events.outbox_stopped t
          WHERE t.outbox_id = ANY (ARRAY[event_id]) AND t.subscriber || '' IN (subscriber_name, '')
          ORDER BY t.outbox_id DESC, t.subscriber DESC LIMIT 1) own
    WHERE own.state <> 'spared'
$$;

CREATE TABLE events.outbox_hold (
    id          UUID NOT NULL,
    subscriber  TEXT NOT NULL,
    expires_at  TIMESTAMPTZ NOT NULL,
    noticed     BIGINT NOT NULL DEFAULT 0,        -- the partitions whose workers have seen the hold
    running     BIGINT[] NOT NULL DEFAULT '{}',   -- the events that they have in flight
    PRIMARY KEY (id, subscriber)
);
COMMENT ON TABLE events.outbox_meta IS 'installing version 30, part 11';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF obj_description(to_regclass('events.outbox_meta'), 'pg_class') IS DISTINCT FROM 'installing version 30, part 11' THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
-- db/schema/08_checkpoints.sql
CREATE FUNCTION events.outbox_checkpoint(subscriber_name TEXT) RETURNS INT8MULTIRANGE
LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    RETURN COALESCE((
        SELECT s.unread FROM events.outbox_subscriber s
        WHERE s.name = subscriber_name
          AND s.anchor_at = (SELECT e.occurred_at FROM events.outbox e
                             WHERE e.id = ANY (ARRAY[s.anchor_id]) ORDER BY e.id LIMIT 1)
    ), '{(,)}');
END
$$;

CREATE FUNCTION events.outbox_scan(
    subscriber_name TEXT, ids INT8MULTIRANGE, only_unpublished BOOLEAN, most INTEGER,
    OUT unmarked BIGINT[], OUT reached BIGINT)
LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan SET random_page_cost = 0
AS $$
DECLARE
    block_cost CONSTANT INTEGER := 32;
        -- in rows, for finding a block; four times as much for reading it
    named BOOLEAN;
    since TIMESTAMPTZ;
    from_id BIGINT;
    to_id BIGINT;
    bits BIT(1024);
    scanned INTEGER;
    lacking BIGINT[];
BEGIN
    SELECT s.since < 'infinity', s.since INTO named, since FROM events.outbox_subscriber s
    WHERE s.name = subscriber_name;
    unmarked := '{}';
    IF only_unpublished OR named IS NOT TRUE THEN
        SELECT CASE WHEN count(*) = most THEN max(page.id) END,
               COALESCE(array_agg(page.id) FILTER (
                   WHERE (named OR page.next_retry_at IS DISTINCT FROM 'infinity')
                     AND NOT EXISTS (SELECT FROM events.outbox_bit(subscriber_name, page.id))),
                   '{}')
        INTO reached, unmarked
        FROM (SELECT e.id, e.next_retry_at
              FROM events.outbox_ranges(ids) r,
                   LATERAL (SELECT u.id, u.next_retry_at FROM events.outbox u
                            WHERE u.published_at IS NULL AND u.id BETWEEN r.first_id AND r.last_id
                            ORDER BY u.id OFFSET 0) e
              LIMIT most) page;
        RETURN;
    END IF;

    FOR from_id, to_id IN SELECT r.first_id, r.last_id FROM events.outbox_ranges(ids) r LOOP
        LOOP
            SELECT e.id INTO from_id FROM events.outbox e
            WHERE e.id BETWEEN from_id AND to_id ORDER BY e.id LIMIT 1;
            EXIT WHEN NOT FOUND;
            reached := LEAST(from_id | 1023, to_id);
            bits := COALESCE((SELECT m.bits FROM events.outbox_mark m
                              WHERE m.subscriber = subscriber_name AND m.block = from_id >> 10),
                             0::bit(1024));
            most := most - block_cost;
            IF bit_count(bits) < 1024 THEN
                SELECT count(*),
                       array_agg(page.id) FILTER (WHERE get_bit(bits, (page.id & 1023)::int) = 0)
                INTO scanned, lacking
                FROM (SELECT e.id FROM events.outbox e
                      WHERE e.id BETWEEN from_id AND reached ORDER BY e.id OFFSET 0) page;
                IF lacking IS NOT NULL AND since > '-infinity' THEN
                    -- only this reads the table, and not just its index
                    lacking := ARRAY(SELECT e.id FROM events.outbox e
                                     WHERE e.id BETWEEN from_id AND reached
                                       AND COALESCE(e.published_at, 'infinity') >= since
                                       AND get_bit(bits, (e.id & 1023)::int) = 0
                                     ORDER BY e.id);
                END IF;
                unmarked := unmarked || lacking;
                most := most - 4 * block_cost - scanned;
            END IF;
            IF most <= 0 THEN
                RETURN;
            END IF;
            EXIT WHEN reached = to_id;
            from_id := reached + 1;
        END LOOP;
    END LOOP;
    reached := NULL;
END
$$;

CREATE FUNCTION events.outbox_advance(
    subscriber_name TEXT, from_id BIGINT, to_id BIGINT, only_unpublished BOOLEAN, most INTEGER,
    OUT reached BIGINT, OUT advanced BOOLEAN)
LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    most_ranges CONSTANT INTEGER := 2000;
    stored RECORD;
    anchor RECORD;
    unmarked BIGINT[];
    remaining INT8MULTIRANGE;
BEGIN
    advanced := false;
    to_id := LEAST(to_id, 9223372036854775806); -- a range cannot end at the highest number
    SELECT s.unread, s.anchor_id, events.outbox_checkpoint(s.name) AS checkpoint INTO stored
    FROM events.outbox_subscriber s WHERE s.name = subscriber_name;
    IF NOT FOUND OR from_id > to_id THEN
        RETURN;
    END IF;
    SELECT s.unmarked, s.reached INTO unmarked, reached
    FROM events.outbox_scan(subscriber_name,
                            stored.checkpoint * int8multirange(int8range(from_id, to_id, '[]')),
                            only_unpublished, most) s;

    SELECT e.id, e.occurred_at INTO anchor
    FROM events.outbox e
    WHERE e.id BETWEEN from_id AND COALESCE(reached, to_id) ORDER BY e.id DESC LIMIT 1;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    SELECT stored.checkpoint
        - (int8multirange(int8range(NULLIF(from_id, -9223372036854775806), anchor.id, '[]'))
           - COALESCE(range_agg(b.ids), '{}'))
    INTO remaining
    FROM (SELECT int8range(min(u.id), max(u.id), '[]') AS ids
          FROM unnest(unmarked) u (id) GROUP BY u.id >> 10) b;
    IF (SELECT count(*) FROM unnest(remaining))
        > GREATEST(most_ranges, (SELECT count(*) FROM unnest(stored.checkpoint)))
    THEN
        remaining := stored.checkpoint;
    END IF;
    IF stored.checkpoint <> '{(,)}' AND stored.anchor_id >= anchor.id THEN
        IF remaining = stored.checkpoint THEN
            RETURN;
        END IF;
        SELECT s.anchor_id AS id, s.anchor_at AS occurred_at INTO anchor
        FROM events.outbox_subscriber s WHERE s.name = subscriber_name;
    END IF;

    UPDATE events.outbox_subscriber s
    SET unread = remaining, anchor_id = anchor.id, anchor_at = anchor.occurred_at
    WHERE s.name = (SELECT l.name FROM events.outbox_subscriber l
                    WHERE l.name = subscriber_name AND l.unread = stored.unread
                      AND l.anchor_id IS NOT DISTINCT FROM stored.anchor_id
                    FOR NO KEY UPDATE SKIP LOCKED);
    advanced := FOUND AND remaining <> stored.checkpoint;
END
$$;
COMMENT ON TABLE events.outbox_meta IS 'installing version 30, part 12';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF obj_description(to_regclass('events.outbox_meta'), 'pg_class') IS DISTINCT FROM 'installing version 30, part 12' THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
-- db/schema/09_deploys.sql
CREATE TABLE events.outbox_period (
    subscriber      TEXT NOT NULL,
    number          INTEGER NOT NULL,
    group_name      TEXT NOT NULL,
    since           TIMESTAMPTZ NOT NULL,
    served          TEXT[] NOT NULL,  -- the types whose events the subscriber got, or is owed
    awaited         TEXT[] NOT NULL,  -- the types that standbys asked for, or that were dropped
    unread          INT8MULTIRANGE NOT NULL,
    published_from  TIMESTAMPTZ NOT NULL,
    unpublished     INT8MULTIRANGE,   -- the unpublished ids when a standby brought a new subscriber
    backlog_to      BIGINT,           -- the highest id at a drop; nothing reads it
    PRIMARY KEY (subscriber, number)
);

CREATE FUNCTION events.outbox_backlog(event_id BIGINT, event_type TEXT, published_at TIMESTAMPTZ)
RETURNS TABLE (subscriber TEXT)
LANGUAGE sql STABLE
AS $$
    SELECT p.subscriber FROM events.outbox_period p
    WHERE event_id <@ p.unread AND COALESCE(published_at, 'infinity') >= p.published_from
      AND (event_type = ANY (p.awaited) OR array_to_string(p.awaited, '') LIKE '%*%')
      AND EXISTS (SELECT FROM unnest(p.awaited) t (name) WHERE event_type
          LIKE replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'), '*', '%') OFFSET 0)
      AND NOT EXISTS (SELECT FROM unnest(p.served) t (name) WHERE event_type
          LIKE replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'), '*', '%') OFFSET 0)
      AND NOT EXISTS (SELECT FROM events.outbox_period l
          WHERE l.subscriber = p.subscriber AND l.number > p.number AND event_id <@ l.unread
            AND COALESCE(published_at, 'infinity') >= l.published_from OFFSET 0)
$$;

CREATE FUNCTION events.outbox_follow_subscriber() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
    last_number INTEGER;
    last_awaited TEXT[];
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox_subscriber') THEN
        RETURN NULL;
    END IF;

    IF TG_OP = 'DELETE' THEN
        RETURN NULL;
    END IF;
    IF NEW.missing_since IS NOT NULL THEN
        DELETE FROM events.outbox_subscriber s
        WHERE s.name = NEW.name AND s.name = 'own-poller' AND s.types IS NULL;
        RETURN NULL;
    END IF;
    IF NEW.types IS NULL OR NEW.types = OLD.types AND OLD.missing_since IS NULL THEN
        RETURN NULL;
    END IF;

    UPDATE events.outbox_subscriber s SET claims = true WHERE s.name = NEW.name AND NOT s.claims;

    SELECT p.number, p.awaited INTO last_number, last_awaited
    FROM events.outbox_period p WHERE p.subscriber = NEW.name ORDER BY p.number DESC LIMIT 1;
    IF FOUND OR NOT OLD.types <@ NEW.types THEN
        INSERT INTO events.outbox_period
            (subscriber, number, group_name, since, served, awaited, unread, published_from)
        SELECT NEW.name, COALESCE(last_number, 0) + 1, NEW.group_name, now(), NEW.types,
               COALESCE(last_awaited, '{}'),
               COALESCE(range_agg(int8range(u.first_id, NULLIF(u.last_id, 9223372036854775807),
                                            '[]')), '{}'),
               CASE NEW.since WHEN 'infinity' THEN now() ELSE NEW.since END
        FROM events.outbox_ranges(events.outbox_checkpoint(NEW.name)) r,
             events.outbox_unmarked(NEW.name, r.first_id, r.last_id, 2147483647) u;
    END IF;
    RETURN NULL;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_follow_subscriber() FROM PUBLIC;

CREATE TRIGGER outbox_follow_subscriber
AFTER INSERT OR UPDATE OF types, missing_since OR DELETE ON events.outbox_subscriber
FOR EACH ROW
EXECUTE FUNCTION events.outbox_follow_subscriber();

CREATE FUNCTION events.outbox_keep_dropped() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox_subscriber') THEN
        RETURN NULL;
    END IF;
    UPDATE events.outbox_period p
    SET backlog_to = (SELECT max(e.id) FROM events.outbox e),
        awaited = ARRAY(
            SELECT unnest(p.awaited)
            UNION
            (SELECT unnest(OLD.types) INTERSECT SELECT unnest(OLD.known_types))),
        published_from = CASE NEW.group_name
            WHEN '' THEN LEAST(NEW.since, clock_timestamp())
            ELSE p.published_from
        END
    WHERE p.subscriber = NEW.name AND p.number = (
        SELECT max(l.number) FROM events.outbox_period l WHERE l.subscriber = NEW.name);
    RETURN NULL;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_keep_dropped() FROM PUBLIC;

CREATE TRIGGER outbox_keep_dropped
AFTER UPDATE OF types ON events.outbox_subscriber
FOR EACH ROW
WHEN (NEW.missing_since IS NULL AND NOT OLD.types <@ NEW.types)
EXECUTE FUNCTION events.outbox_keep_dropped();

CREATE FUNCTION events.outbox_fence(subscriber_name TEXT, token BIGINT) RETURNS BOOLEAN
LANGUAGE plpgsql
AS $$
BEGIN
    IF pg_try_advisory_xact_lock_shared(x'66656e63'::int, hashint8(token)) THEN -- "fenc"
        PERFORM FROM events.outbox_subscriber s
        WHERE s.name = subscriber_name AND s.registration = token;
    END IF;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'another release has taken over since this worker fetched the event'
        USING ERRCODE = '55X01';
    END IF;
    RETURN true;
END
$$;

CREATE FUNCTION events.outbox_fence_receipt() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    token TEXT := current_setting('outbox.registration', true);
    passed BOOLEAN;
BEGIN
    IF token <> '' AND TG_RELID = to_regclass('events.outbox_receipt') THEN
        passed := events.outbox_fence(NEW.subscriber, token::bigint); -- PERFORM would run a query
        token := set_config('outbox.registration', '', true);
    END IF;
    RETURN NULL;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_fence_receipt() FROM PUBLIC;

CREATE CONSTRAINT TRIGGER outbox_fence_receipt
AFTER INSERT ON events.outbox_receipt
DEFERRABLE INITIALLY DEFERRED
FOR EACH ROW
EXECUTE FUNCTION events.outbox_fence_receipt();

CREATE FUNCTION events.outbox_end_registration() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox_subscriber') THEN
        RETURN NULL;
    END IF;
    IF OLD.registration IS DISTINCT FROM NEW.registration THEN
        PERFORM pg_advisory_xact_lock(x'66656e63'::int, hashint8(OLD.registration));
    END IF;
    -- An operator can rename or forget a missing subscriber while its group runs.
    IF OLD.missing_since IS NOT NULL AND (TG_OP = 'DELETE' OR NEW.missing_since IS NOT NULL) THEN
        RETURN NULL;
    END IF;
    IF (NEW.name, NEW.types, NEW.missing_since)
        IS DISTINCT FROM (OLD.name, OLD.types, OLD.missing_since)
    THEN
        UPDATE events.outbox_subscriber s SET registration = NULL
        WHERE s.group_name IN (OLD.group_name, NEW.group_name) AND s.registration IS NOT NULL;
    END IF;
    RETURN NULL;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_end_registration() FROM PUBLIC;

CREATE TRIGGER outbox_end_registration
AFTER INSERT OR UPDATE OF name, types, missing_since, registration OR DELETE
ON events.outbox_subscriber
FOR EACH ROW
EXECUTE FUNCTION events.outbox_end_registration();
COMMENT ON TABLE events.outbox_meta IS 'installing version 30, part 13';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF obj_description(to_regclass('events.outbox_meta'), 'pg_class') IS DISTINCT FROM 'installing version 30, part 13' THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
-- db/schema/10_deleting.sql
CREATE FUNCTION events.outbox_keep_owed() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox') THEN
        IF NOT EXISTS (SELECT FROM pg_catalog.pg_constraint k
                       WHERE k.conrelid = to_regclass('events.outbox_owed')
                         AND k.confrelid = TG_RELID)
        THEN
            RETURN OLD;
        END IF;
    END IF;
    IF current_setting('outbox.erasing', true) = 'on'
       OR pg_trigger_depth() = 1 AND current_setting('outbox.checked_at', true)
           = extract(epoch FROM statement_timestamp())::text
    THEN
        RETURN OLD;
    END IF;
    IF NOT EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.since < 'infinity')
       AND NOT EXISTS (SELECT FROM events.outbox_owed UNION ALL SELECT FROM events.outbox_period)
    THEN
        RETURN OLD;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_backlog(OLD.id, OLD.event_type, OLD.published_at))
       OR EXISTS (SELECT FROM events.outbox_subscriber s
           WHERE s.since < 'infinity'
             AND OLD.event_type LIKE ANY (s.patterns)
             AND COALESCE(OLD.published_at, 'infinity') >= s.since
             AND COALESCE((SELECT get_bit(m.bits, (OLD.id & 1023)::int) FROM events.outbox_mark m
                           WHERE m.subscriber = s.name AND m.block = OLD.id >> 10), 0) = 0)
       OR EXISTS (SELECT FROM events.outbox_owed o
           WHERE o.outbox_id = ANY (ARRAY[OLD.id]) ORDER BY o.outbox_id OFFSET 0)
       OR EXISTS (SELECT FROM events.outbox_owed o
           WHERE o.aggregate_type = ANY (ARRAY[OLD.aggregate_type])
             AND o.aggregate_id = OLD.aggregate_id
             AND o.next_retry_at < 'infinity' AND o.onward AND o.outbox_id < OLD.id
           ORDER BY o.aggregate_type OFFSET 0)
       OR OLD.published_at IS NULL AND EXISTS (SELECT FROM events.outbox_group g WHERE g.stamps)
           AND (SELECT max(s.since) < 'infinity' FROM events.outbox_subscriber s)
    THEN
        IF OLD.published_at IS NULL AND OLD.next_retry_at = 'infinity'
           AND TG_RELID = to_regclass('events.outbox')
           AND EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.since = 'infinity')
        THEN
            UPDATE events.outbox e SET published_at = now(), next_retry_at = NULL
            WHERE e.ctid = OLD.ctid;
        END IF;
        IF current_setting('outbox.warned_at', true)
            IS DISTINCT FROM extract(epoch FROM statement_timestamp())::text
        THEN
            PERFORM set_config('outbox.warned_at',
                               extract(epoch FROM statement_timestamp())::text, true);
            RAISE WARNING 'DELETE skips events that a subscriber has yet to get, such as event %',
                OLD.id
                USING HINT = 'To delete a dead letter, first run `outbox dead discard ID`. '
                    || '`outbox events show ID` lists the subscribers that still need an event. '
                    || 'For personal data, see docs/retention.md#erase-a-customer.';
        END IF;
        RETURN NULL;
    END IF;
    RETURN OLD;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_keep_owed() FROM PUBLIC;

CREATE TRIGGER outbox_keep_owed
BEFORE DELETE ON events.outbox
FOR EACH ROW
WHEN (OLD.published_at IS NOT NULL)
EXECUTE FUNCTION events.outbox_keep_owed();

CREATE TRIGGER outbox_keep_pending
BEFORE DELETE ON events.outbox
FOR EACH ROW
WHEN (OLD.published_at IS NULL)
EXECUTE FUNCTION events.outbox_keep_owed();

CREATE TABLE events.outbox_deleted (
    ids  BIGINT[] NOT NULL
);
ALTER TABLE events.outbox_deleted REPLICA IDENTITY FULL; -- under a publication, a DELETE needs one

CREATE FUNCTION events.outbox_clear_marks() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
DECLARE
    b RECORD;
BEGIN
    IF TG_RELID = to_regclass('events.outbox_deleted') THEN
        FOR b IN
            SELECT s.name, g.block, g.bits
            FROM events.outbox_subscriber s,
                 (SELECT u.id >> 10 AS block,
                         bit_or(set_bit(0::bit(1024), (u.id & 1023)::int, 1)) AS bits
                  FROM unnest(NEW.ids) u (id) GROUP BY 1) g
            ORDER BY 1, 2
        LOOP
            UPDATE events.outbox_mark m SET bits = m.bits & ~b.bits, served = m.served & ~b.bits
            WHERE m.subscriber = b.name AND m.block = b.block AND bit_count(m.bits & b.bits) > 0;
            DELETE FROM events.outbox_mark m
            WHERE m.subscriber = b.name AND m.block = b.block AND bit_count(m.bits) = 0;
        END LOOP;
        DELETE FROM events.outbox_deleted d WHERE d.ctid = NEW.ctid;
        RETURN NULL;
    END IF;
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox') THEN -- the former table after a swap
        RETURN NULL;
    END IF;
    IF TG_OP = 'TRUNCATE' THEN
        DELETE FROM events.outbox_mark;
        DELETE FROM events.outbox_receipt;
        DELETE FROM events.outbox_stopped;
        RETURN NULL;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_mark) THEN
        -- A row has at most 1,024 blocks. The rows are in the order in which their bits are locked.
        INSERT INTO events.outbox_deleted (ids)
        SELECT array_agg(id) FROM gone GROUP BY id >> 20 ORDER BY id >> 20;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_receipt) THEN
        DELETE FROM events.outbox_receipt r WHERE r.outbox_id = ANY (ARRAY(SELECT id FROM gone));
    END IF;
    DELETE FROM events.outbox_stopped t WHERE t.outbox_id = ANY (ARRAY(SELECT id FROM gone));
    RETURN NULL;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_clear_marks() FROM PUBLIC;

CREATE TRIGGER outbox_clear_marks
AFTER DELETE ON events.outbox
REFERENCING OLD TABLE AS gone
FOR EACH STATEMENT
EXECUTE FUNCTION events.outbox_clear_marks();

CREATE TRIGGER outbox_clear_all_marks
AFTER TRUNCATE ON events.outbox
FOR EACH STATEMENT
EXECUTE FUNCTION events.outbox_clear_marks();

CREATE CONSTRAINT TRIGGER outbox_clear_marks_at_commit
AFTER INSERT ON events.outbox_deleted
DEFERRABLE INITIALLY DEFERRED
FOR EACH ROW
EXECUTE FUNCTION events.outbox_clear_marks();
COMMENT ON TABLE events.outbox_meta IS 'installing version 30, part 14';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF obj_description(to_regclass('events.outbox_meta'), 'pg_class') IS DISTINCT FROM 'installing version 30, part 14' THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
-- db/schema/11_scheduled.sql
CREATE TABLE events.outbox_scheduled (
    key             TEXT PRIMARY KEY,
    due_at          TIMESTAMPTZ NOT NULL CHECK (isfinite(due_at)),
    scheduled_at    TIMESTAMPTZ NOT NULL DEFAULT clock_timestamp(), -- breaks ties of due_at
    aggregate_type  TEXT NOT NULL,
    aggregate_id    UUID NOT NULL,
    event_type      TEXT NOT NULL,
    payload         JSONB NOT NULL,
    retry_at        TIMESTAMPTZ, -- set, with last_error, once events.outbox has refused the event
    last_error      TEXT
) WITH (autovacuum_vacuum_scale_factor = 0.02);

CREATE INDEX outbox_scheduled_next_idx
ON events.outbox_scheduled (COALESCE(retry_at, due_at), due_at, scheduled_at);

CREATE INDEX outbox_scheduled_refused_idx
ON events.outbox_scheduled (due_at)
WHERE retry_at IS NOT NULL;

CREATE FUNCTION events.outbox_refuse_key() RETURNS TRIGGER
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RAISE unique_violation USING MESSAGE = format(
        'the key belongs to a waiting %s of another aggregate, which %s would replace: '
            || 'give each feature''s keys their own prefix, or cancel that event first',
        OLD.event_type, NEW.event_type);
END
$$;

CREATE TRIGGER outbox_refuse_key
AFTER UPDATE OF event_type ON events.outbox_scheduled
FOR EACH ROW
WHEN (NEW.event_type <> OLD.event_type
      AND (NEW.aggregate_type <> OLD.aggregate_type OR NEW.aggregate_id <> OLD.aggregate_id))
EXECUTE FUNCTION events.outbox_refuse_key();

COMMENT ON TABLE events.outbox_meta IS 'installing version 30, part 15';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.schedule(
    key TEXT, at TIMESTAMPTZ, aggregate_type TEXT, aggregate_id TEXT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL
) RETURNS TEXT
LANGUAGE plpgsql
AS $$
#variable_conflict use_column
DECLARE
    chosen TEXT := COALESCE(NULLIF(key, ''), gen_random_uuid()::text);
    about UUID := events.aggregate_id(aggregate_type, aggregate_id);
    envelope JSONB := jsonb_build_object(
        'version', version,
        'data', COALESCE(data, 'null'),
        'metadata', jsonb_strip_nulls(jsonb_build_object(
            'publisher', NULLIF(current_setting('application_name'), ''),
            'correlation_id', correlation_id,
            'causation_id', causation_id,
            'traceparent', traceparent,
            'aggregate_key', CASE WHEN about::text <> lower(aggregate_id) THEN aggregate_id END)));
BEGIN
    IF (aggregate_type <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1)
        IS NOT TRUE
    THEN
        RAISE EXCEPTION
   'events.schedule needs an aggregate_type, an aggregate_id, an event_type and a version from 1 on'
            USING ERRCODE = 'invalid_parameter_value';
    ELSIF (at >= '0001-01-01Z' AND at < '10000-01-01Z') IS NOT TRUE THEN
        RAISE EXCEPTION 'events.schedule needs a time in the years 1 to 9999'
            USING ERRCODE = 'invalid_parameter_value';
    ELSIF GREATEST(octet_length(key), octet_length(aggregate_type), octet_length(event_type)) > 2048
    THEN
        RAISE EXCEPTION
            'events.schedule takes at most 2048 bytes as key, aggregate_type or event_type'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    -- EXCLUDED would need the privilege to read payloads.
    INSERT INTO events.outbox_scheduled
        (key, due_at, aggregate_type, aggregate_id, event_type, payload)
    VALUES (chosen, at, schedule.aggregate_type, about, schedule.event_type, envelope)
    ON CONFLICT (key) DO UPDATE
    SET due_at = at, aggregate_type = schedule.aggregate_type, aggregate_id = about,
        event_type = schedule.event_type, payload = envelope,
        scheduled_at = DEFAULT, retry_at = NULL, last_error = NULL;
    RETURN chosen;
END
$$;
-- +goose StatementEnd
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.schedule(
    key TEXT, at TIMESTAMPTZ, aggregate_type TEXT, aggregate_id ANYELEMENT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL
) RETURNS TEXT
LANGUAGE sql
AS $$
    SELECT events.schedule(key, at, aggregate_type, aggregate_id::text, event_type, data, version,
        correlation_id, causation_id, traceparent)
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
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.schedule(
    key TEXT, at TIMESTAMPTZ, aggregate_type ANYCOMPATIBLE, aggregate_id ANYELEMENT,
    event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL
) RETURNS TEXT
LANGUAGE sql
AS $$
    SELECT events.schedule(key, at, aggregate_type, aggregate_id::text, event_type, data, version,
        correlation_id, causation_id, traceparent, attributes)
$$;
-- +goose StatementEnd
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.cancel(key TEXT) RETURNS BOOLEAN
LANGUAGE plpgsql
AS $$
BEGIN
    DELETE FROM events.outbox_scheduled s WHERE s.key = cancel.key;
    RETURN FOUND;
END
$$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF obj_description(to_regclass('events.outbox_meta'), 'pg_class') IS DISTINCT FROM 'installing version 30, part 15' THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
CREATE FUNCTION events.outbox_move_due(
    OUT moved INTEGER, OUT refused INTEGER, OUT more BOOLEAN, OUT next_at TIMESTAMPTZ)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET lock_timeout = '10s'
AS $$
DECLARE
    keys TEXT[];
    size INTEGER;
    inserted INTEGER;
BEGIN
    moved := 0;
    refused := 0;
    SELECT min(COALESCE(s.retry_at, s.due_at)) INTO next_at FROM events.outbox_scheduled s;
    more := COALESCE(next_at <= now(), false);
    IF NOT more THEN
        RETURN;
    END IF;

    PERFORM pg_advisory_xact_lock(x'6c617465'::int, 0); -- "late": two movers would mix up the order
    LOCK TABLE events.outbox IN ROW EXCLUSIVE MODE; -- first, so that no cancel waits for that table
    IF pg_current_xact_id_if_assigned() IS NULL THEN -- the caller has no deferred trigger pending
        SET CONSTRAINTS ALL IMMEDIATE; -- a refusal at COMMIT would not say which event it means
    END IF;
    keys := ARRAY(
        SELECT b.key FROM (
            SELECT d.key, sum(d.bytes) OVER (ROWS UNBOUNDED PRECEDING) - d.bytes AS bytes_before
            FROM (
                SELECT s.key, pg_column_size(s.payload) AS bytes FROM events.outbox_scheduled s
                WHERE COALESCE(s.retry_at, s.due_at) <= now()
                ORDER BY COALESCE(s.retry_at, s.due_at), s.due_at, s.scheduled_at
                LIMIT LEAST(NULLIF(current_setting('outbox.move_at_most', true), '')::int, 1000)
                FOR UPDATE SKIP LOCKED) d) b
        WHERE b.bytes_before < 16 << 20);
    size := cardinality(keys);
    WHILE keys <> '{}' LOOP
        BEGIN
            WITH due AS (DELETE FROM events.outbox_scheduled s
                         WHERE s.key = ANY (keys[: size]) RETURNING s.*)
            INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
            SELECT d.aggregate_type, d.aggregate_id, d.event_type, d.payload FROM due d
            ORDER BY d.due_at, d.scheduled_at;
            GET DIAGNOSTICS inserted = ROW_COUNT;
            IF inserted < size THEN
                RAISE EXCEPTION 'a trigger on events.outbox skipped the event';
            END IF;
            moved := moved + size;
        EXCEPTION
            WHEN lock_not_available OR transaction_rollback OR insufficient_resources THEN
                RAISE; -- not the fault of an event
            WHEN OTHERS OR assert_failure THEN
                IF size > 1 THEN
                  -- Go on one by one. More than 64 subtransactions would slow down other sessions.
                    size := 1;
                    keys := keys[: 50];
                    CONTINUE;
                END IF;
                UPDATE events.outbox_scheduled s
                SET last_error = CASE WHEN SQLSTATE NOT LIKE '22%' THEN left(SQLERRM, 1000)
                        -- The message of a data exception quotes the value.
                        ELSE 'the database rejected a value (SQLSTATE ' || SQLSTATE || ')' END,
                    retry_at = clock_timestamp() + LEAST(GREATEST(now() - s.due_at, '5 s'), '5 min')
                WHERE s.key = keys[1];
                refused := refused + 1;
        END;
        keys := keys[size + 1:];
    END LOOP;
    IF moved > 0 THEN
        DELETE FROM events.outbox_moved m WHERE m.moved_at < now() - interval '1 day';
        INSERT INTO events.outbox_moved VALUES (now()) ON CONFLICT DO NOTHING;
    END IF;

    SELECT COALESCE(min(COALESCE(s.retry_at, s.due_at)) <= now(), false) INTO more
    FROM events.outbox_scheduled s;
    SELECT min(COALESCE(s.retry_at, s.due_at)) INTO next_at FROM events.outbox_scheduled s
    WHERE COALESCE(s.retry_at, s.due_at) > now();
END
$$;
REVOKE ALL ON FUNCTION events.outbox_move_due() FROM PUBLIC;
COMMENT ON TABLE events.outbox_meta IS 'installing version 30, part 16';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF obj_description(to_regclass('events.outbox_meta'), 'pg_class') IS DISTINCT FROM 'installing version 30, part 16' THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
-- db/schema/12_inbox.sql
CREATE TABLE events.outbox_received (
    source       TEXT NOT NULL,
    id           TEXT NOT NULL,
    received_at  TIMESTAMPTZ NOT NULL DEFAULT NOW(),
    PRIMARY KEY (source, id)
);

CREATE INDEX outbox_received_at_idx
ON events.outbox_received (received_at);
COMMENT ON TABLE events.outbox_meta IS 'installing version 30, part 17';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF obj_description(to_regclass('events.outbox_meta'), 'pg_class') IS DISTINCT FROM 'installing version 30, part 17' THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
-- db/schema/13_operators.sql
CREATE TABLE events.outbox_attempt (
    outbox_id   BIGINT NOT NULL REFERENCES events.outbox (id) ON DELETE CASCADE,
    subscriber  TEXT NOT NULL,
    ended_at    TIMESTAMPTZ NOT NULL,
    took_us     BIGINT NOT NULL,
    error       TEXT NOT NULL,
    stack       TEXT,     -- the stack trace of a panic
    free        BOOLEAN,  -- true: the receiver was at fault, so the call used no attempt
    PRIMARY KEY (outbox_id, subscriber, ended_at)
);

CREATE TABLE events.outbox_minute (
    minute  TIMESTAMPTZ NOT NULL,
    worker  UUID NOT NULL,
    counts  JSONB NOT NULL,
    PRIMARY KEY (minute, worker)
);

CREATE TABLE events.outbox_type (
    event_type       TEXT PRIMARY KEY,
    aggregate_types  TEXT[] NOT NULL,
    publishers       TEXT[] NOT NULL,   -- metadata.publisher
    versions         INTEGER[] NOT NULL,
    subscribers      TEXT[] NOT NULL,   -- empty: nobody subscribes to it
    seen_at          TIMESTAMPTZ NOT NULL DEFAULT NOW()
);

CREATE TABLE events.outbox_action (
    id              UUID NOT NULL DEFAULT gen_random_uuid(),
    done_at         TIMESTAMPTZ NOT NULL DEFAULT clock_timestamp(),
    verb            TEXT NOT NULL,
    operator        TEXT NOT NULL,
    about           TEXT NOT NULL,    -- how the events were chosen
    outbox_ids      BIGINT[] NOT NULL,
    subscribers     TEXT[] NOT NULL,  -- one for each id; empty for the whole event
    replayed_since  TIMESTAMPTZ,      -- where a replay began; only in a finished replay's last row
    stored          BOOLEAN NOT NULL DEFAULT false,  -- false: see migrations/convert.go
    PRIMARY KEY (id, done_at)
);

CREATE INDEX outbox_action_events_idx
ON events.outbox_action USING gin (outbox_ids);

CREATE TABLE events.outbox_discarded (
    id       BIGINT NOT NULL,
    event    JSONB NOT NULL,
    kept_at  TIMESTAMPTZ NOT NULL DEFAULT NOW(),
    kept_by  TEXT NOT NULL DEFAULT SESSION_USER
);
ALTER TABLE events.outbox_discarded REPLICA IDENTITY FULL; -- for a DELETE under a publication

CREATE TABLE events.outbox_endpoint (
    singleton   BOOLEAN PRIMARY KEY DEFAULT true CHECK (singleton),
    recordable  TEXT  -- the only endpoint that a worker may record; '' for none, and NULL for any
);

CREATE TABLE events.outbox_home (
    table_oid   OID NOT NULL,     -- of this table; two new servers assign the same OIDs
    system_id   BIGINT NOT NULL,  -- the server's system identifier, which pg_upgrade changes
    written_by  TEXT              -- the row's own xmin, which pg_upgrade keeps
);
ALTER TABLE events.outbox_home REPLICA IDENTITY FULL;
GRANT SELECT ON events.outbox_home TO PUBLIC;

CREATE FUNCTION events.outbox_record_endpoint() RETURNS VOID
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
    UPDATE events.outbox_meta SET production_endpoint = server
    FROM current_setting('neon.endpoint_id', true) server
    WHERE production_endpoint IS NULL AND server <> ''
      AND NOT EXISTS (SELECT FROM events.outbox_endpoint WHERE recordable <> server);

    INSERT INTO events.outbox_home (table_oid, system_id)
    SELECT 'events.outbox_home'::regclass, system_identifier FROM pg_control_system()
    WHERE NOT EXISTS (SELECT FROM events.outbox_home)
      AND (EXISTS (SELECT FROM events.outbox_meta WHERE production_endpoint IS NOT NULL)
           OR NOT EXISTS (SELECT FROM events.outbox_endpoint WHERE recordable IS NOT NULL));

    UPDATE events.outbox_home SET written_by = xmin::text WHERE written_by IS NULL;
$$;
REVOKE ALL ON FUNCTION events.outbox_record_endpoint() FROM PUBLIC;

DO $$ BEGIN PERFORM events.outbox_record_endpoint(); END $$;

CREATE TABLE events.outbox_replica (
    worker       UUID PRIMARY KEY,
    session_pid  INTEGER NOT NULL, -- 0: the worker has no session
    reported_at  TIMESTAMPTZ NOT NULL,
    expires_at   TIMESTAMPTZ,
    report       JSONB NOT NULL
);

CREATE FUNCTION events.outbox_failed() RETURNS TABLE (
    id BIGINT, aggregate_type TEXT, aggregate_id UUID, event_type TEXT, payload JSONB,
    occurred_at TIMESTAMPTZ, retry_count INTEGER, last_error TEXT, next_retry_at TIMESTAMPTZ,
    subscriber TEXT)
LANGUAGE sql STABLE
AS $$
    SELECT w.outbox_id, w.aggregate_type, w.aggregate_id, e.event_type, e.payload, e.occurred_at,
           w.retry_count, w.last_error, w.next_retry_at, w.subscriber
    FROM events.outbox_owed w,
         LATERAL (SELECT o.event_type, o.payload, o.occurred_at FROM events.outbox o
                  WHERE o.id = ANY (ARRAY[w.outbox_id]) ORDER BY o.id OFFSET 0) e
    WHERE w.retry_count > 0 OR num_nonnulls(w.last_error) = 1 OR w.next_retry_at = 'infinity'
    UNION ALL
    -- The event's own row has a failure too, unless it is the mirror.
    SELECT e.id, e.aggregate_type, e.aggregate_id, e.event_type, e.payload, e.occurred_at,
           e.retry_count, e.last_error, e.next_retry_at,
           (SELECT min(s.name) FROM events.outbox_subscriber s
            WHERE s.since = 'infinity' AND s.missing_since IS NULL
              AND e.event_type LIKE ANY (s.patterns)
              AND NOT EXISTS (SELECT FROM events.outbox_bit(s.name, e.id))
            HAVING count(*) = 1)
    FROM (SELECT * FROM events.outbox o
          WHERE o.published_at IS NULL AND o.next_retry_at
              BETWEEN (SELECT '-infinity'::timestamptz) AND (SELECT 'infinity'::timestamptz)
          ORDER BY o.next_retry_at OFFSET 0) e
    WHERE (SELECT max(s.since) < 'infinity' FROM events.outbox_subscriber s) IS NOT TRUE
$$;

COMMENT ON TABLE events.outbox_meta IS 'installing version 30, part 18';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd
-- +goose StatementBegin
CREATE OR REPLACE VIEW events.outbox_failures WITH (security_invoker = true) AS
SELECT id::bigint, aggregate_type::text, aggregate_id::uuid, event_type::text, payload::jsonb,
       occurred_at::timestamptz,
       NULL::timestamptz AS published_at,
       GREATEST(retry_count, CASE WHEN next_retry_at = 'infinity' THEN 10 END)::int AS retry_count,
       COALESCE(last_error, '')::text AS last_error,
       next_retry_at::timestamptz,
       COALESCE(subscriber, '')::text AS subscriber,
       (next_retry_at = 'infinity')::boolean AS dead
FROM events.outbox_failed();
-- +goose StatementEnd

-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF obj_description(to_regclass('events.outbox_meta'), 'pg_class') IS DISTINCT FROM 'installing version 30, part 18' THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
-- db/schema/14_subscription_history.sql
CREATE TABLE events.outbox_subscription (
    subscriber      TEXT NOT NULL,                         -- follows a rename
    recorded_at     TIMESTAMPTZ NOT NULL DEFAULT clock_timestamp(),
    registered_at   TIMESTAMPTZ NOT NULL DEFAULT now(),    -- the same for one program's subscribers
    forgotten_at    TIMESTAMPTZ,
    name            TEXT NOT NULL,                         -- at that time, as actions have it
    group_name      TEXT NOT NULL,
    types           TEXT[],                                -- NULL: not known
    received        JSONB,                                 -- NULL: not known
    shared          BOOLEAN NOT NULL DEFAULT false,        -- other replicas were at work
    published_from  TIMESTAMPTZ NOT NULL,
    unread          INT8MULTIRANGE NOT NULL,
    maybe_unread    INT8MULTIRANGE NOT NULL DEFAULT '{}',
    owed            INT8MULTIRANGE NOT NULL DEFAULT '{}',
    maybe_owed      INT8MULTIRANGE NOT NULL DEFAULT '{}',
    unclaimed       INT8MULTIRANGE NOT NULL DEFAULT '{}',  -- the events that had no subscriber
    ceded           INT8MULTIRANGE NOT NULL DEFAULT '{}',  -- left to another subscriber by a move
    inherited       INT8MULTIRANGE NOT NULL DEFAULT '{}',  -- handled before a move
    served          INT8MULTIRANGE NOT NULL DEFAULT '{}',  -- outbox_mark.served, at the retirement
    PRIMARY KEY (subscriber, recorded_at)
);

CREATE FUNCTION events.outbox_record_subscription(subscriber_name TEXT) RETURNS VOID
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET jit = off
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off
AS $$
DECLARE
    most CONSTANT INTEGER := 10000;
    highest CONSTANT BIGINT := 9223372036854775807; -- a range cannot end there
    newest CONSTANT BIGINT :=
        (SELECT LEAST(COALESCE(max(e.id), 0), highest - 1) FROM events.outbox e);
    s RECORD;
    searched INT8MULTIRANGE;
    reached BIGINT;
    too_many BOOLEAN;
    unread_ids INT8MULTIRANGE := '{}';
    maybe_unread_ids INT8MULTIRANGE := '{}';
    owed_ids INT8MULTIRANGE;
    maybe_owed_ids INT8MULTIRANGE;
    unclaimed_ids INT8MULTIRANGE;
BEGIN
    SELECT u.name, u.group_name, u.types, u.received, u.since, u.claims INTO STRICT s
    FROM events.outbox_subscriber u WHERE u.name = subscriber_name;

    IF s.since < 'infinity' THEN
        searched := events.outbox_checkpoint(s.name);
    ELSE -- below the first unpublished event, published_at alone decides for a row reader
        searched := int8multirange(int8range(
            COALESCE((SELECT e.id FROM events.outbox e
                      WHERE e.published_at IS NULL ORDER BY e.id LIMIT 1), newest),
            NULL));
        unread_ids := '{(,)}' - searched;
    END IF;
    SELECT unread_ids
           + COALESCE(range_agg(int8range(z.first_id, NULLIF(z.last_id, highest), '[]')), '{}'),
           count(*) = most, max(z.last_id)
    INTO unread_ids, too_many, reached
    FROM (SELECT u.first_id, u.last_id
          FROM events.outbox_ranges(searched) r,
               events.outbox_unmarked(s.name, r.first_id, r.last_id, most) u
          LIMIT most) z;
    IF too_many THEN
        unread_ids := unread_ids + int8multirange(int8range(newest, NULL, '()'));
        maybe_unread_ids :=
            searched * int8multirange(int8range(LEAST(reached, newest), newest, '(]'));
    END IF;

    SELECT COALESCE(range_agg(int8range(w.outbox_id, NULLIF(w.outbox_id, highest), '[]'))
                    FILTER (WHERE w.request IS NULL), '{}'),
           CASE WHEN count(*) = most THEN '{(,)}' ELSE '{}' END::int8multirange
    INTO owed_ids, maybe_owed_ids
    FROM (SELECT o.outbox_id, o.request FROM events.outbox_owed o
          WHERE o.subscriber = s.name ORDER BY o.next_retry_at LIMIT most) w;

    SELECT COALESCE(range_agg(int8range(w.outbox_id, NULLIF(w.outbox_id, highest), '[]')), '{}'),
           count(*) = most, max(w.outbox_id)
    INTO unclaimed_ids, too_many, reached
    FROM (SELECT o.outbox_id FROM events.outbox_owed o
          WHERE s.claims AND o.subscriber = '' ORDER BY o.next_retry_at, o.outbox_id LIMIT most) w;
    IF too_many THEN
        maybe_owed_ids := maybe_owed_ids + int8multirange(int8range(reached, NULL));
    END IF;

    -- A release without periods leaves a standby's events to a later worker with the same types.
    SELECT maybe_owed_ids + COALESCE(range_agg(range_merge(p.unread)), '{}') INTO maybe_owed_ids
    FROM events.outbox_period p
    WHERE p.subscriber = s.name AND p.awaited <> '{}' AND NOT p.served @> s.types;

    INSERT INTO events.outbox_subscription (
        subscriber, name, group_name, types, received, shared, published_from,
        unread, maybe_unread, owed, maybe_owed, unclaimed)
    VALUES (
        s.name, s.name, s.group_name, s.types,
        CASE WHEN s.received - s.types = '{}' AND jsonb_exists_all(s.received, s.types)
             THEN s.received END,
        EXISTS (SELECT FROM pg_locks l -- "subs": see the query HoldSubscribers
                WHERE l.locktype = 'advisory' AND l.classid = x'73756273'::int::oid
                  AND l.objid = hashtext(s.name)::oid
                  AND l.database = (SELECT d.oid FROM pg_database d
                                    WHERE d.datname = current_database())
                  AND l.pid <> pg_backend_pid()),
        CASE s.since WHEN 'infinity' THEN now() ELSE s.since END,
        unread_ids, maybe_unread_ids, owed_ids, maybe_owed_ids, unclaimed_ids);
END
$$;

CREATE FUNCTION events.outbox_track_subscriptions() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
    -- A TRUNCATE of the events includes their attempts. Ids can come again after it.
    IF TG_RELID = to_regclass('events.outbox_attempt') THEN
        IF NOT EXISTS (SELECT FROM events.outbox) THEN
            DELETE FROM events.outbox_subscription h
            WHERE h.forgotten_at IS NOT NULL
               OR h.recorded_at < (SELECT max(l.recorded_at) FROM events.outbox_subscription l
                                   WHERE l.subscriber = h.subscriber AND l.forgotten_at IS NULL);
            UPDATE events.outbox_subscription
            SET recorded_at = now(), registered_at = now(), published_from = now(),
                unread = '{(,)}', maybe_unread = '{}', owed = '{}', maybe_owed = '{}',
                unclaimed = '{}';
        END IF;
        RETURN NULL;
    END IF;
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox_subscriber') THEN
        RETURN NULL;
    END IF;
    IF TG_OP = 'INSERT' AND NOT NEW.claims THEN -- a row from a dump, which has its history too
        RETURN NULL;
    END IF;

    IF NEW.name IS DISTINCT FROM OLD.name THEN -- the name's last holder is gone
        UPDATE events.outbox_subscription h SET forgotten_at = (SELECT clock_timestamp())
        WHERE h.subscriber = COALESCE(NEW.name, OLD.name) AND h.forgotten_at IS NULL;
    END IF;
    IF TG_OP = 'DELETE' THEN
        RETURN NULL;
    END IF;

    IF TG_OP = 'INSERT' THEN -- it has had no types since the history began
        INSERT INTO events.outbox_subscription
            (subscriber, name, group_name, types, published_from, unread)
        SELECT NEW.name, NEW.name, NEW.group_name,
               CASE WHEN NEW.types IS NOT NULL THEN '{}'::text[] END,
               COALESCE(min(h.registered_at), now()), '{(,)}'
        FROM events.outbox_subscription h;
    ELSIF NEW.name <> OLD.name THEN -- the new row only has the name, and takes no events
        UPDATE events.outbox_subscription h SET subscriber = NEW.name
        WHERE h.subscriber = OLD.name AND h.forgotten_at IS NULL;
        INSERT INTO events.outbox_subscription
            (subscriber, name, group_name, types, received, published_from, unread)
        SELECT NEW.name, NEW.name, NEW.group_name, h.types, h.received, 'infinity', '{}'
        FROM events.outbox_subscription h
        WHERE h.subscriber = NEW.name AND h.forgotten_at IS NULL
        ORDER BY h.recorded_at DESC LIMIT 1;
    END IF;

    IF NEW.missing_since IS NULL
       AND (NEW.types, NEW.received, NEW.missing_since)
           IS DISTINCT FROM (OLD.types, OLD.received, OLD.missing_since)
    THEN
        PERFORM events.outbox_record_subscription(NEW.name);
    END IF;
    RETURN NULL;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_track_subscriptions() FROM PUBLIC;

CREATE TRIGGER outbox_track_subscriptions
AFTER INSERT OR UPDATE OF name, types, received, missing_since OR DELETE ON events.outbox_subscriber
FOR EACH ROW
EXECUTE FUNCTION events.outbox_track_subscriptions();

CREATE TRIGGER outbox_restart_subscriptions
AFTER TRUNCATE ON events.outbox_attempt
FOR EACH STATEMENT
EXECUTE FUNCTION events.outbox_track_subscriptions();
COMMENT ON TABLE events.outbox_meta IS 'installing version 30, part 19';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF obj_description(to_regclass('events.outbox_meta'), 'pg_class') IS DISTINCT FROM 'installing version 30, part 19' THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
-- db/schema/15_statistics.sql
ALTER TABLE events.outbox ALTER COLUMN published_at SET STATISTICS 0;

CREATE FUNCTION events.outbox_drop_statistics(of_table REGCLASS) RETURNS VOID
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' SET jit = off
AS $$
DECLARE
    data_columns NAME[] := CASE of_table::text
        WHEN 'events.outbox' THEN '{payload, last_error}'
        WHEN 'events.outbox_action' THEN '{about}'
        WHEN 'events.outbox_attempt' THEN '{error, stack}'
        WHEN 'events.outbox_minute' THEN '{counts}'
        WHEN 'events.outbox_received' THEN '{id}'
        WHEN 'events.outbox_scheduled' THEN '{key, payload, last_error}'
        ELSE '{payload, last_error, event}' END;
    tree OID[] := ARRAY(
        WITH RECURSIVE t (relid) AS (
            SELECT of_table::oid
            UNION
            SELECT i.inhrelid FROM t JOIN pg_inherits i ON i.inhparent = t.relid)
        SELECT t.relid FROM t);
    col RECORD;
    obstacle TEXT;
BEGIN
    IF EXISTS (SELECT FROM pg_class c WHERE c.oid = ANY (tree)
               AND NOT (pg_has_role(c.relowner, 'USAGE')
                        AND has_schema_privilege(c.relnamespace, 'USAGE')))
    THEN
        RAISE WARNING 'pg_stats can show data of %, because role % does not own it',
            of_table, current_user
            USING ERRCODE = '01OB1', HINT =
                format('as its owner, run SELECT events.outbox_drop_statistics(%L)', of_table);
        RETURN;
    END IF;

    -- Only VACUUM and ANALYZE conflict with this lock, and autovacuum gives way after a second.
    FOR col IN
        SELECT a.attname FROM pg_attribute a
        WHERE a.attrelid = of_table AND a.attname = ANY (data_columns)
    LOOP
        EXECUTE format('ALTER TABLE %s ALTER %I SET STATISTICS 0', of_table, col.attname);
    END LOOP;

    IF has_table_privilege('pg_statistic', 'DELETE') THEN -- a superuser
        DELETE FROM pg_statistic s USING pg_attribute a
        WHERE s.starelid = ANY (tree) AND a.attrelid = s.starelid AND a.attnum = s.staattnum
          AND a.attname = ANY (data_columns);
        RETURN;
    END IF;

    IF current_setting('server_version_num')::int >= 180000 THEN
        PERFORM pg_clear_attribute_stats(n.nspname::text, c.relname::text, a.attname::text,
                                         inherited)
        FROM pg_class c
        JOIN pg_namespace n ON n.oid = c.relnamespace
        JOIN pg_attribute a ON a.attrelid = c.oid AND a.attname = ANY (data_columns)
        CROSS JOIN unnest(ARRAY[false, true]) AS inherited
        WHERE c.oid = ANY (tree);
        RETURN;
    END IF;

   -- Before PostgreSQL 18, an owner can only give the column the type that it has. That deletes its
   -- statistics, and reads no rows. It blocks publishers while it waits for its lock.
    PERFORM set_config('lock_timeout', '1s', true);
    FOR col IN
        SELECT a.attname, format_type(a.atttypid, a.atttypmod) AS type_name,
               CASE WHEN a.attcollation <> 0 THEN 'COLLATE ' || a.attcollation::regcollation
                   END AS collate_clause,
               CASE a.attstorage WHEN 'p' THEN 'PLAIN' WHEN 'e' THEN 'EXTERNAL' WHEN 'm' THEN 'MAIN'
                   ELSE 'EXTENDED' END AS storage,
               CASE a.attcompression WHEN 'p' THEN 'pglz' WHEN 'l' THEN 'lz4'
                   ELSE 'DEFAULT' END AS compression
        FROM pg_attribute a
        WHERE a.attrelid = of_table AND a.attname = ANY (data_columns) AND EXISTS (
            SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
            WHERE c.oid = ANY (tree)
              AND (row_security_active(c.oid) -- pg_stats shows nothing then
                   OR EXISTS (SELECT FROM pg_stats s
                              WHERE s.schemaname = n.nspname AND s.tablename = c.relname
                                AND s.attname = a.attname OFFSET 0)))
    LOOP
      -- PostgreSQL keeps a default and a plain index. For other dependents it would refuse, or read
      -- the whole table under the lock.
        SELECT min(pg_describe_object(d.classid, d.objid, d.objsubid)) INTO obstacle
        FROM pg_attribute a
        JOIN pg_depend d ON d.refclassid = 'pg_class'::regclass
            AND d.refobjid = a.attrelid AND d.refobjsubid = a.attnum
        LEFT JOIN pg_constraint k ON d.classid = 'pg_constraint'::regclass
            AND k.oid = d.objid AND k.contype IN ('p', 'u')
        LEFT JOIN pg_index i ON i.indexrelid =
            CASE WHEN d.classid = 'pg_class'::regclass THEN d.objid ELSE k.conindid END
        WHERE a.attrelid = ANY (tree) AND a.attname = col.attname
          AND NOT (d.classid = 'pg_attrdef'::regclass AND d.deptype = 'a')
          AND (cardinality(tree) = 1 AND i.indisvalid AND i.indexprs IS NULL AND i.indpred IS NULL)
              IS NOT TRUE;
        IF obstacle IS NULL THEN
            BEGIN
                EXECUTE format('ALTER TABLE %1$s ALTER %2$I TYPE %3$s %4$s,
                        ALTER %2$I SET STORAGE %5$s, ALTER %2$I SET COMPRESSION %6$s',
                    of_table, col.attname, col.type_name, col.collate_clause,
                    col.storage, col.compression);
            EXCEPTION WHEN feature_not_supported OR invalid_table_definition OR wrong_object_type
            THEN
                obstacle := format('another object (%s)', SQLERRM);
            END;
        END IF;
        IF obstacle IS NOT NULL THEN
            RAISE WARNING 'pg_stats keeps old values of %.%, because % depends on that column',
                of_table, col.attname, obstacle
                USING ERRCODE = '01OB1', HINT =
    format('as a superuser, or without that object, run SELECT events.outbox_drop_statistics(%L)',
           of_table);
        END IF;
    END LOOP;
END
$$;

SELECT events.outbox_drop_statistics(name::regclass)
FROM unnest(ARRAY[
    'events.outbox_owed', 'events.outbox_scheduled', 'events.outbox_received',
    'events.outbox_attempt', 'events.outbox_minute', 'events.outbox_action']) AS name;

ALTER TABLE events.outbox_replica ALTER report SET STATISTICS 0;

SELECT events.outbox_drop_statistics(c.oid)
FROM pg_catalog.pg_class c
WHERE c.relkind IN ('r', 'p') AND NOT c.relispartition AND c.relpersistence <> 't'
  AND (c.relname = 'events'
           AND pg_catalog.obj_description(c.oid, 'pg_class') = 'made by outbox audit create'
       OR ARRAY(SELECT a.attname::text FROM pg_catalog.pg_attribute a WHERE a.attrelid = c.oid)
           @> '{id, event, kept_at, kept_by}');

SELECT events.outbox_drop_statistics('events.outbox');
COMMENT ON TABLE events.outbox_meta IS 'installing version 30, part 20';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF obj_description(to_regclass('events.outbox_meta'), 'pg_class') IS DISTINCT FROM 'installing version 30, part 20' THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
-- db/schema/16_adoption.sql
DO $$
BEGIN
    IF NOT (SELECT adopted FROM events.outbox_meta) OR EXISTS (SELECT FROM events.outbox_subscriber)
    THEN
        RETURN;
    END IF;

    -- Events that have used up ten attempts, the default limit, become dead letters.
    UPDATE events.outbox SET next_retry_at = 'infinity'
    WHERE published_at IS NULL AND retry_count >= 10 AND next_retry_at IS DISTINCT FROM 'infinity';
    UPDATE events.outbox_meta SET adopted_up_to = (SELECT max(e.id) FROM events.outbox e)
    WHERE singleton;

    -- Published events show that the service has its own poller. That poller counts as the unnamed
    -- group, so no named group sets published_at while it is registered.
    IF EXISTS (SELECT FROM events.outbox WHERE published_at IS NOT NULL) THEN
        INSERT INTO events.outbox_subscriber (name) VALUES ('own-poller');
        -- A trigger has recorded the poller as a new subscriber. Record its real progress instead.
        DELETE FROM events.outbox_subscription WHERE subscriber = 'own-poller';
        PERFORM events.outbox_record_subscription('own-poller');
    END IF;
END
$$;
COMMENT ON TABLE events.outbox_meta IS 'installing version 30, part 21';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF obj_description(to_regclass('events.outbox_meta'), 'pg_class') IS DISTINCT FROM 'installing version 30, part 21' THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
-- db/schema/17_privileges.sql
DO $$
DECLARE
    readers_functions CONSTANT TEXT := 'EXECUTE ON FUNCTION events.outbox_ranges, '
        || 'events.outbox_bit, events.outbox_checkpoint, events.outbox_backlog, '
        || 'events.outbox_failed, events.outbox_stop';
    workers_functions CONSTANT TEXT := 'EXECUTE ON FUNCTION events.outbox_blockers, '
        || 'events.outbox_scan, events.outbox_advance, events.outbox_fence';
    schedulers_functions CONSTANT TEXT := 'EXECUTE ON FUNCTION
        events.cancel(TEXT), events.outbox_envelope,
        events.schedule(TEXT, TIMESTAMPTZ, TEXT, TEXT, TEXT, JSONB, INT, TEXT, TEXT, TEXT),
        events.schedule(TEXT, TIMESTAMPTZ, TEXT, ANYELEMENT, TEXT, JSONB, INT, TEXT, TEXT, TEXT),
        events.schedule(TEXT, TIMESTAMPTZ, ANYCOMPATIBLE, TEXT, TEXT, JSONB, INT, TEXT, TEXT, TEXT,
            JSONB),
        events.schedule(TEXT, TIMESTAMPTZ, ANYCOMPATIBLE, ANYELEMENT, TEXT, JSONB, INT, TEXT, TEXT,
            TEXT, JSONB)';
    statement TEXT;
BEGIN
    FOR statement IN
        SELECT format('GRANT %s TO %s%s', privilege,
                      CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END,
                      CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END)
        FROM (VALUES
            -- A role may do with scheduled events what it may do with events.
            ('events.outbox', '{SELECT}', ARRAY['SELECT ON events.outbox_scheduled']),
            ('events.outbox', '{TRUNCATE}', ARRAY['TRUNCATE ON events.outbox_scheduled']),
            ('events.outbox', '{INSERT}', ARRAY[
                schedulers_functions,
                'EXECUTE ON FUNCTION events.outbox_take_turns',
                'SELECT (key), INSERT, UPDATE, DELETE ON events.outbox_scheduled']),
            -- A role that reads subscribers may read their progress.
            ('events.outbox_subscriber', '{SELECT}', ARRAY[
                readers_functions,
                'SELECT ON events.outbox_failures',
                'EXECUTE ON FUNCTION events.outbox_unmarked']),
            -- A role that registers subscribers is a worker.
            ('events.outbox_subscriber', '{INSERT}', ARRAY[
                workers_functions,
                'EXECUTE ON FUNCTION events.outbox_settle, events.outbox_move_due',
                'EXECUTE ON FUNCTION events.outbox_record_endpoint',
                'UPDATE, DELETE ON events.outbox_subscriber',
                'UPDATE (subscriber) ON events.outbox_receipt, events.outbox_attempt',
                'SELECT ON events.outbox_action']),
            -- Both workers and operators change subscriptions.
            ('events.outbox_subscriber', '{INSERT, UPDATE}', ARRAY[
                'UPDATE, DELETE ON events.outbox_period',
                'INSERT, DELETE ON events.outbox_subscription'])
        ) rule (relation, has, gets)
        CROSS JOIN unnest(rule.gets) AS privilege
        JOIN pg_catalog.pg_class c ON c.oid = rule.relation::regclass
        LEFT JOIN pg_catalog.pg_attribute p ON p.attrelid = c.oid AND p.attname = 'payload'
        JOIN aclexplode(COALESCE(c.relacl, acldefault('r', c.relowner)) || p.attacl) a
            ON a.privilege_type = ANY (rule.has::text[])
        WHERE pg_get_userbyid(a.grantee) <> current_user
          -- Under row-level security a role gets only functions, as other tables have no policy.
          AND (NOT c.relrowsecurity OR privilege LIKE 'EXECUTE%')
    LOOP
        EXECUTE statement;
    END LOOP;

    -- PostgreSQL's predefined roles cover all tables, but no functions.
    IF EXISTS (SELECT FROM pg_catalog.pg_auth_members WHERE roleid = 'pg_read_all_data'::regrole)
    THEN
        EXECUTE format('GRANT %s TO pg_read_all_data', readers_functions);
    END IF;
    IF EXISTS (SELECT FROM pg_catalog.pg_auth_members WHERE roleid = 'pg_write_all_data'::regrole)
    THEN
        EXECUTE format('GRANT %s TO pg_write_all_data', workers_functions);
        GRANT EXECUTE ON FUNCTION events.outbox_record_endpoint, events.outbox_take_turns
            TO pg_write_all_data;
        -- outbox_move_due runs as the owner, so respect a database that restricts new functions.
        IF has_function_privilege('public', 'events.outbox_close_gate()', 'EXECUTE') THEN
            GRANT EXECUTE ON FUNCTION events.outbox_move_due TO pg_write_all_data;
        END IF;
    END IF;
END
$$;
COMMENT ON TABLE events.outbox_meta IS 'installing version 30, part 22';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF obj_description(to_regclass('events.outbox_meta'), 'pg_class') IS DISTINCT FROM 'installing version 30, part 22' THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
-- db/schema/18_version.sql
CREATE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 30';

UPDATE events.outbox_meta SET namespace = namespace WHERE false;
COMMENT ON TABLE events.outbox_meta IS NULL;
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- +goose Down
-- +goose StatementBegin
DO $$
DECLARE
    dropped OID[] := ARRAY(SELECT pg_catalog.to_regclass(name) FROM unnest('{
        events.outbox,
        events.outbox_meta,
        events.outbox_delivery,
        events.outbox_owed, events.outbox_receipt, events.outbox_subscriber,
        events.outbox_attempt, events.outbox_minute, events.outbox_type, events.outbox_action, events.outbox_discarded,
        events.outbox_received,
        events.outbox_mark, events.outbox_group,
        events.outbox_scheduled,
        events.outbox_period,
        events.outbox_deleted,
        events.outbox_replica,
        events.outbox_subscription,
        events.outbox_failures,
        events.outbox_stopped, events.outbox_hold,
        events.outbox_committing, events.outbox_moved, events.outbox_endpoint,
        events.outbox_committing
    }'::text[]) name WHERE pg_catalog.to_regclass(name) IS NOT NULL);
    names TEXT;
BEGIN
    IF EXISTS (SELECT FROM events.outbox_meta WHERE adopted) THEN
        dropped := array_remove(dropped, pg_catalog.to_regclass('events.outbox')::oid);
    END IF;
    SELECT string_agg(DISTINCT COALESCE(v.ev_class, k.conrelid)::regclass::text, ', ') INTO names
    FROM pg_catalog.pg_depend d
    LEFT JOIN pg_catalog.pg_rewrite v ON v.tableoid = d.classid AND v.oid = d.objid
    LEFT JOIN pg_catalog.pg_constraint k ON k.tableoid = d.classid AND k.oid = d.objid
    WHERE d.refclassid = 'pg_catalog.pg_class'::regclass AND d.refobjid = ANY (dropped)
      AND COALESCE(v.ev_class, k.conrelid) <> ALL (dropped);
    IF names IS NOT NULL THEN
        RAISE EXCEPTION 'first drop your views and foreign keys that depend on the outbox: %', names
            USING ERRCODE = 'dependent_objects_still_exist';
    END IF;
END
$$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_guard$
DECLARE
    hint TEXT;
BEGIN
    IF events.outbox_schema_version() >= 27 THEN
        EXECUTE $outbox_sql$
DO $$
BEGIN
    IF events.outbox_schema_version() >= 29 THEN
        IF EXISTS (SELECT FROM events.outbox_meta
                   WHERE production_endpoint = current_setting('neon.endpoint_id', true))
           AND NOT EXISTS (SELECT FROM events.outbox_endpoint WHERE recordable = '')
        THEN
            RETURN;
        END IF;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_meta WHERE production_endpoint IS NOT NULL) THEN
        RAISE EXCEPTION 'this rollback would let copies of production deliver its events. '
            'To accept that, first run outbox protect --off. '
            'In a copy, run outbox reset-copy instead, which deletes its events'
            USING ERRCODE = 'object_in_use';
    END IF;
END
$$;
$outbox_sql$;
    END IF;
EXCEPTION WHEN object_in_use THEN
    GET STACKED DIAGNOSTICS hint = PG_EXCEPTION_HINT;
    RAISE object_in_use USING MESSAGE = concat_ws('; ', SQLERRM, NULLIF(hint, ''));
END
$outbox_guard$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_guard$
DECLARE
    hint TEXT;
BEGIN
    IF events.outbox_schema_version() >= 17 THEN
        EXECUTE $outbox_sql$
DO $$
BEGIN
    IF EXISTS (SELECT FROM events.outbox_scheduled) THEN
        RAISE EXCEPTION 'schema 16 would lose the scheduled events' USING ERRCODE = 'object_in_use',
            HINT = 'wait until they are due, or cancel them; `outbox scheduled list` shows them';
    END IF;
END
$$;
$outbox_sql$;
    END IF;
EXCEPTION WHEN object_in_use THEN
    GET STACKED DIAGNOSTICS hint = PG_EXCEPTION_HINT;
    RAISE object_in_use USING MESSAGE = concat_ws('; ', SQLERRM, NULLIF(hint, ''));
END
$outbox_guard$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_guard$
DECLARE
    hint TEXT;
BEGIN
    IF events.outbox_schema_version() >= 16 THEN
        EXECUTE $outbox_sql$
DO $$
DECLARE
    names TEXT;
BEGIN
    SELECT string_agg(DISTINCT s.group_name, ', ') INTO names FROM events.outbox_subscriber s WHERE s.group_name <> '';
    IF names IS NOT NULL THEN
        RAISE EXCEPTION 'schema 15 would lose the progress of these groups: %', names USING ERRCODE = 'object_in_use',
            HINT = 'keep one with `outbox group rename NAME ''''`, and remove the others with `outbox group forget NAME`';
    END IF;
    SELECT string_agg(s.name, ', ' ORDER BY s.name) INTO names FROM events.outbox_subscriber s WHERE s.since < 'infinity'
      AND (events.outbox_schema_version() < 29 OR s.missing_since IS NOT NULL OR EXISTS (
          SELECT FROM events.outbox e
          LEFT JOIN events.outbox_mark m ON m.subscriber = s.name AND m.block = e.id >> 10
          WHERE e.published_at >= s.since AND e.event_type LIKE ANY (s.patterns)
            AND get_bit(m.bits, (e.id & 1023)::int) IS DISTINCT FROM 1));
    IF names IS NOT NULL THEN
        RAISE EXCEPTION 'schema 15 would forget which events these subscribers have missed: %', names USING ERRCODE = 'object_in_use',
            HINT = 'run a worker that has them, or remove them with `outbox subscriber forget NAME`';
    END IF;
END
$$;
$outbox_sql$;
    END IF;
EXCEPTION WHEN object_in_use THEN
    GET STACKED DIAGNOSTICS hint = PG_EXCEPTION_HINT;
    RAISE object_in_use USING MESSAGE = concat_ws('; ', SQLERRM, NULLIF(hint, ''));
END
$outbox_guard$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_guard$
DECLARE
    hint TEXT;
BEGIN
    IF events.outbox_schema_version() >= 1 THEN
        EXECUTE $outbox_sql$
DO $$ BEGIN
    IF NOT (SELECT adopted FROM events.outbox_meta)
       AND EXISTS (SELECT FROM events.outbox WHERE published_at IS NULL) THEN
        RAISE EXCEPTION 'this rollback would delete undelivered events or dead letters. To accept '
            'that, first truncate events.outbox' USING ERRCODE = 'object_in_use';
    END IF;
END $$;
$outbox_sql$;
    END IF;
EXCEPTION WHEN object_in_use THEN
    GET STACKED DIAGNOSTICS hint = PG_EXCEPTION_HINT;
    RAISE object_in_use USING MESSAGE = concat_ws('; ', SQLERRM, NULLIF(hint, ''));
END
$outbox_guard$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $$
DECLARE
    found_version INTEGER := 0;
BEGIN
    IF pg_catalog.to_regprocedure('events.outbox_schema_version()') IS NOT NULL THEN
        found_version := events.outbox_schema_version();
    END IF;
    IF found_version NOT BETWEEN 30 AND 30 THEN
        RAISE EXCEPTION 'the outbox schema has version %, and this file is for versions 30 to 30', found_version;
    END IF;
END
$$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 30 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '2s';
LOCK TABLE events.outbox IN SHARE UPDATE EXCLUSIVE MODE;
SET LOCAL lock_timeout = '300ms';
LOCK TABLE events.outbox_subscriber, events.outbox_scheduled IN ACCESS EXCLUSIVE MODE;
DO $$ BEGIN
    IF NOT (SELECT adopted FROM events.outbox_meta)
       AND EXISTS (SELECT FROM events.outbox WHERE published_at IS NULL) THEN
        RAISE EXCEPTION 'this rollback would delete undelivered events or dead letters. To accept '
            'that, first truncate events.outbox' USING ERRCODE = 'object_in_use';
    END IF;
END $$;
ALTER TABLE events.outbox ALTER COLUMN published_at SET STATISTICS -1;
ALTER TABLE events.outbox RESET (
    autovacuum_vacuum_scale_factor,
    autovacuum_vacuum_threshold,
    autovacuum_vacuum_insert_scale_factor,
    autovacuum_vacuum_insert_threshold,
    autovacuum_analyze_scale_factor,
    autovacuum_analyze_threshold,
    autovacuum_vacuum_cost_delay
);
DO $$
DECLARE
    names TEXT;
BEGIN
    SELECT string_agg(DISTINCT s.group_name, ', ') INTO names FROM events.outbox_subscriber s WHERE s.group_name <> '';
    IF names IS NOT NULL THEN
        RAISE EXCEPTION 'schema 15 would lose the progress of these groups: %', names USING ERRCODE = 'object_in_use',
            HINT = 'keep one with `outbox group rename NAME ''''`, and remove the others with `outbox group forget NAME`';
    END IF;
    SELECT string_agg(s.name, ', ' ORDER BY s.name) INTO names FROM events.outbox_subscriber s WHERE s.since < 'infinity';
    IF names IS NOT NULL THEN
        RAISE EXCEPTION 'schema 15 would forget which events these subscribers have missed: %', names USING ERRCODE = 'object_in_use',
            HINT = 'run a worker that has them, or remove them with `outbox subscriber forget NAME`';
    END IF;
END
$$;
DO $$
BEGIN
    IF EXISTS (SELECT FROM events.outbox_scheduled) THEN
        RAISE EXCEPTION 'schema 16 would lose the scheduled events' USING ERRCODE = 'object_in_use',
            HINT = 'wait until they are due, or cancel them; `outbox scheduled list` shows them';
    END IF;
END
$$;
ALTER TABLE events.outbox ALTER payload SET STATISTICS -1, ALTER last_error SET STATISTICS -1;
DO $$
BEGIN
    IF events.outbox_schema_version() >= 29 THEN
        IF EXISTS (SELECT FROM events.outbox_meta
                   WHERE production_endpoint = current_setting('neon.endpoint_id', true))
           AND NOT EXISTS (SELECT FROM events.outbox_endpoint WHERE recordable = '')
        THEN
            RETURN;
        END IF;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_meta WHERE production_endpoint IS NOT NULL) THEN
        RAISE EXCEPTION 'this rollback would let copies of production deliver its events. '
            'To accept that, first run outbox protect --off. '
            'In a copy, run outbox reset-copy instead, which deletes its events'
            USING ERRCODE = 'object_in_use';
    END IF;
END
$$;
DROP VIEW IF EXISTS events.outbox_failures;
DROP FUNCTION IF EXISTS events.aggregate_id(aggregate_type text, key anyelement);
DROP FUNCTION IF EXISTS events.aggregate_id(aggregate_type text, key text);
DROP FUNCTION IF EXISTS events.cancel(key text);
DROP FUNCTION IF EXISTS events.outbox_advance(subscriber_name text, from_id bigint, to_id bigint, only_unpublished boolean, most integer, OUT reached bigint, OUT advanced boolean);
DROP FUNCTION IF EXISTS events.outbox_backlog(event_id bigint, event_type text, published_at timestamp with time zone);
DROP FUNCTION IF EXISTS events.outbox_bit(subscriber_name text, event_id bigint);
DROP FUNCTION IF EXISTS events.outbox_blockers(subscriber_name text, named boolean, of_type text, of_id uuid, last_id bigint);
DROP FUNCTION IF EXISTS events.outbox_check_order(first_id bigint, drawn bigint);
DROP FUNCTION IF EXISTS events.outbox_checkpoint(subscriber_name text);
DROP FUNCTION IF EXISTS events.outbox_close_gate();
DROP FUNCTION IF EXISTS events.outbox_complete(event_id bigint, subscriber_name text, OUT namespace uuid, OUT first boolean);
DROP FUNCTION IF EXISTS events.outbox_drop_statistics(of_table regclass);
DROP FUNCTION IF EXISTS events.outbox_envelope(about uuid, key text, data jsonb, version integer, correlation_id text, causation_id text, traceparent text, attributes jsonb);
DROP FUNCTION IF EXISTS events.outbox_failed();
DROP FUNCTION IF EXISTS events.outbox_fence(subscriber_name text, token bigint);
DROP FUNCTION IF EXISTS events.outbox_first_deferrable(outbox regclass);
DROP FUNCTION IF EXISTS events.outbox_followed(event_id bigint, about uuid);
DROP FUNCTION IF EXISTS events.outbox_mirror(ids bigint[]);
DROP FUNCTION IF EXISTS events.outbox_move_due(OUT moved integer, OUT refused integer, OUT more boolean, OUT next_at timestamp with time zone);
DROP FUNCTION IF EXISTS events.outbox_must_notify();
DROP FUNCTION IF EXISTS events.outbox_must_postpone(about uuid, at_commit boolean, state text);
DROP FUNCTION IF EXISTS events.outbox_new_id(old_id bigint);
DROP FUNCTION IF EXISTS events.outbox_notify_mode();
DROP FUNCTION IF EXISTS events.outbox_own(writer xid);
DROP FUNCTION IF EXISTS events.outbox_ranges(ids int8multirange);
DROP FUNCTION IF EXISTS events.outbox_record_endpoint();
DROP FUNCTION IF EXISTS events.outbox_record_subscription(subscriber_name text);
DROP FUNCTION IF EXISTS events.outbox_resume(id bigint, about uuid, last boolean, place tid);
DROP FUNCTION IF EXISTS events.outbox_scan(subscriber_name text, ids int8multirange, only_unpublished boolean, most integer, OUT unmarked bigint[], OUT reached bigint);
DROP FUNCTION IF EXISTS events.outbox_schema_version();
DROP FUNCTION IF EXISTS events.outbox_sequence(outbox regclass);
DROP FUNCTION IF EXISTS events.outbox_set_notify(mode text);
DROP FUNCTION IF EXISTS events.outbox_settle(first_ids bigint[], last_ids bigint[], identities bytea, server timestamp with time zone, mark_subscribers text[], mark_blocks bigint[], mark_bits text[], owed_ids bigint[], subscribers text[], old_counts integer[], new_counts integer[], delays_us bigint[], errors text[]);
DROP FUNCTION IF EXISTS events.outbox_stop(subscriber_name text, event_id bigint);
DROP FUNCTION IF EXISTS events.outbox_take_turns(hashes integer[]);
DROP FUNCTION IF EXISTS events.outbox_trigger_scans();
DROP FUNCTION IF EXISTS events.outbox_unmarked(subscriber_name text, from_id bigint, to_id bigint, most integer);
DROP FUNCTION IF EXISTS events.publish(aggregate_type anycompatible, aggregate_id anyelement, event_type text, data jsonb, version integer, correlation_id text, causation_id text, traceparent text, attributes jsonb, lock_aggregate boolean);
DROP FUNCTION IF EXISTS events.publish(aggregate_type anycompatible, aggregate_id text, event_type text, data jsonb, version integer, correlation_id text, causation_id text, traceparent text, attributes jsonb, lock_aggregate boolean);
DROP FUNCTION IF EXISTS events.publish(aggregate_type text, aggregate_id anyelement, event_type text, data jsonb, version integer, correlation_id text, causation_id text, traceparent text);
DROP FUNCTION IF EXISTS events.publish(aggregate_type text, aggregate_id text, event_type text, data jsonb, version integer, correlation_id text, causation_id text, traceparent text);
DROP FUNCTION IF EXISTS events.schedule(key text, at timestamp with time zone, aggregate_type anycompatible, aggregate_id anyelement, event_type text, data jsonb, version integer, correlation_id text, causation_id text, traceparent text, attributes jsonb);
DROP FUNCTION IF EXISTS events.schedule(key text, at timestamp with time zone, aggregate_type anycompatible, aggregate_id text, event_type text, data jsonb, version integer, correlation_id text, causation_id text, traceparent text, attributes jsonb);
DROP FUNCTION IF EXISTS events.schedule(key text, at timestamp with time zone, aggregate_type text, aggregate_id anyelement, event_type text, data jsonb, version integer, correlation_id text, causation_id text, traceparent text);
DROP FUNCTION IF EXISTS events.schedule(key text, at timestamp with time zone, aggregate_type text, aggregate_id text, event_type text, data jsonb, version integer, correlation_id text, causation_id text, traceparent text);
DROP TABLE
    events.outbox_action,
    events.outbox_deleted,
    events.outbox_delivery,
    events.outbox_discarded,
    events.outbox_endpoint,
    events.outbox_group,
    events.outbox_hold,
    events.outbox_home,
    events.outbox_mark,
    events.outbox_minute,
    events.outbox_period,
    events.outbox_receipt,
    events.outbox_received,
    events.outbox_replica,
    events.outbox_scheduled,
    events.outbox_stopped,
    events.outbox_subscriber,
    events.outbox_subscription,
    events.outbox_type;
-- Publishers wait from here until the commit.
DROP TRIGGER IF EXISTS outbox_announce_retry ON events.outbox;
DROP TRIGGER IF EXISTS outbox_clear_all_marks ON events.outbox;
DROP TRIGGER IF EXISTS outbox_clear_marks ON events.outbox;
DROP TRIGGER IF EXISTS outbox_keep_owed ON events.outbox;
DROP TRIGGER IF EXISTS outbox_keep_pending ON events.outbox;
DROP TRIGGER IF EXISTS outbox_keep_published ON events.outbox;
DROP TRIGGER IF EXISTS outbox_keep_retry_count ON events.outbox;
DROP TRIGGER IF EXISTS outbox_notify ON events.outbox;
DROP TABLE events.outbox_attempt;
DROP TABLE events.outbox_owed;
DROP INDEX IF EXISTS events.outbox_dead_idx;
DO $$
BEGIN
    IF NOT (SELECT adopted FROM events.outbox_meta) THEN
        DROP TABLE events.outbox;
    END IF;
END
$$;
DROP TABLE events.outbox_meta, events.outbox_committing, events.outbox_moved;
DROP FUNCTION IF EXISTS events.outbox_announce_retry();
DROP FUNCTION IF EXISTS events.outbox_check_owed();
DROP FUNCTION IF EXISTS events.outbox_clear_marks();
DROP FUNCTION IF EXISTS events.outbox_end_registration();
DROP FUNCTION IF EXISTS events.outbox_fence_receipt();
DROP FUNCTION IF EXISTS events.outbox_follow_failure();
DROP FUNCTION IF EXISTS events.outbox_follow_subscriber();
DROP FUNCTION IF EXISTS events.outbox_hand_over_columns();
DROP FUNCTION IF EXISTS events.outbox_keep_dropped();
DROP FUNCTION IF EXISTS events.outbox_keep_owed();
DROP FUNCTION IF EXISTS events.outbox_keep_published();
DROP FUNCTION IF EXISTS events.outbox_keep_retry_count();
DROP FUNCTION IF EXISTS events.outbox_notify();
DROP FUNCTION IF EXISTS events.outbox_refuse_key();
DROP FUNCTION IF EXISTS events.outbox_track_subscriptions();
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd
