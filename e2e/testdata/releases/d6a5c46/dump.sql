
SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;

CREATE SCHEMA audit;

CREATE SCHEMA events;

COMMENT ON SCHEMA events IS 'made by outbox migrate';

CREATE FUNCTION events.aggregate_id(aggregate_type text, key anyelement) RETURNS uuid
    LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
    AS $$SELECT events.aggregate_id(aggregate_type, key::text)$$;

CREATE FUNCTION events.aggregate_id(aggregate_type text, key text) RETURNS uuid
    LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
    AS $_$
    SELECT CASE
        WHEN key ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN key::uuid
        ELSE encode(set_byte(set_byte(substring(hash FOR 16), 6, get_byte(hash, 6) & 15 | 128), 8, get_byte(hash, 8) & 63 | 128), 'hex')::uuid
    END
    FROM sha256('\x5f247d1b53064155b2347b437821234e'::bytea || convert_to(aggregate_type || '/' || key, 'UTF8')) AS hash
$_$;

CREATE FUNCTION events.outbox_close_gate() RETURNS boolean
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '200ms'
    AS $$
BEGIN
    PERFORM pg_advisory_lock(1734440037, 'events.outbox'::regclass::oid::integer);
    RETURN true;
EXCEPTION WHEN lock_not_available THEN
    RETURN false;
END
$$;

CREATE FUNCTION events.outbox_complete(event_id bigint, subscriber_name text, OUT namespace uuid, OUT first boolean) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE EXCEPTION 'events.outbox_complete needs a transaction that is READ COMMITTED' USING ERRCODE = 'feature_not_supported';
    END IF;
    IF NOT EXISTS (SELECT FROM events.outbox o WHERE o.id = event_id) THEN
        RAISE EXCEPTION 'event % does not exist in database %', event_id, current_database() USING ERRCODE = 'no_data_found';
    END IF;
    INSERT INTO events.outbox_receipt (outbox_id, subscriber) VALUES (event_id, subscriber_name) ON CONFLICT DO NOTHING;
    first := FOUND;
    SELECT m.namespace, first AND EXISTS (
        SELECT FROM events.outbox o
        WHERE o.id = event_id
          AND (o.published_at IS NULL
               OR EXISTS (SELECT FROM events.outbox_owed w
                          WHERE w.aggregate_type = o.aggregate_type AND w.aggregate_id = o.aggregate_id AND w.subscriber = subscriber_name
                            AND w.next_retry_at < 'infinity' AND (w.outbox_id = o.id OR w.onward AND w.outbox_id < o.id))))
    INTO namespace, first
    FROM events.outbox_meta m;
END
$$;

CREATE FUNCTION events.outbox_keep_owed() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    IF EXISTS (SELECT FROM events.outbox_owed)
       AND (EXISTS (SELECT FROM events.outbox_owed o WHERE o.outbox_id = OLD.id)
            OR EXISTS (SELECT FROM events.outbox_owed o
                       WHERE o.aggregate_type = OLD.aggregate_type AND o.aggregate_id = OLD.aggregate_id
                         AND o.next_retry_at < 'infinity' AND o.onward AND o.outbox_id < OLD.id)) THEN
        RETURN NULL;
    END IF;
    RETURN OLD;
END
$$;

CREATE FUNCTION events.outbox_keep_published() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    IF NEW.published_at IS NULL THEN
        RAISE EXCEPTION 'events.outbox: event % is published; published_at never goes back to NULL', OLD.id
            USING ERRCODE = 'check_violation', HINT = 'Insert a new event to send it again.';
    END IF;
    UPDATE events.outbox SET published_at = OLD.published_at WHERE id = OLD.id; -- marking twice is harmless
    RETURN NULL;
END
$$;

CREATE FUNCTION events.outbox_keep_retry_count() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    RAISE EXCEPTION 'events.outbox: retry_count of event % would fall from % to %; it never falls', OLD.id, OLD.retry_count, NEW.retry_count
        USING ERRCODE = 'check_violation', HINT = 'Set next_retry_at to retry an event, and leave retry_count.';
END
$$;

CREATE FUNCTION events.outbox_notify() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    AS $$
BEGIN
    IF pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL AND NOT pg_catalog.pg_try_advisory_xact_lock_shared(1734440037, TG_RELID::integer) THEN
        PERFORM pg_catalog.pg_notify('events_outbox_wake', '');
    END IF;
    RETURN NULL;
END
$$;

CREATE FUNCTION events.outbox_notify_mode() RETURNS text
    LANGUAGE sql STABLE PARALLEL SAFE
    AS $$SELECT 'gated'$$;

CREATE FUNCTION events.outbox_schema_version() RETURNS integer
    LANGUAGE sql STABLE PARALLEL SAFE
    AS $$SELECT 15$$;

CREATE FUNCTION events.outbox_set_notify(mode text) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '3s'
    AS $$
DECLARE
    written CONSTANT TEXT := 'pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL';
    condition TEXT; -- on which an inserting statement notifies
    needed TEXT;
    creator OID := (SELECT p.proowner FROM pg_proc p WHERE p.oid = 'events.outbox_notify()'::regprocedure);
BEGIN
    CASE mode
    WHEN 'gated' THEN
        needed := 'pg_catalog.pg_try_advisory_xact_lock_shared(integer, integer)';
        condition := written || ' AND NOT pg_catalog.pg_try_advisory_xact_lock_shared(1734440037, TG_RELID::integer)';
    WHEN 'always' THEN
        needed := 'pg_catalog.pg_notify(text, text)';
        condition := written;
    WHEN 'off' THEN
        condition := 'false';
    ELSE
        RAISE EXCEPTION 'unknown mode %: want gated, always or off', quote_nullable(mode)
            USING ERRCODE = 'invalid_parameter_value';
    END CASE;

    IF NOT has_function_privilege(creator, needed, 'EXECUTE') THEN
        RAISE EXCEPTION 'the owner of events.outbox_notify() may not call %', needed
            USING ERRCODE = 'insufficient_privilege', HINT = format('GRANT EXECUTE ON FUNCTION %s TO %s', needed, creator::regrole);
    END IF;

    EXECUTE format('CREATE OR REPLACE FUNCTION events.outbox_notify() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS %L', format('
BEGIN
    IF %s THEN
        PERFORM pg_catalog.pg_notify(%L, %L);
    END IF;
    RETURN NULL;
END
', condition, 'events_outbox_wake', ''));
    EXECUTE format('CREATE OR REPLACE FUNCTION events.outbox_notify_mode() RETURNS TEXT LANGUAGE sql STABLE PARALLEL SAFE AS %L',
        format('SELECT %L', mode));

    IF mode <> 'off' AND EXISTS (
        SELECT FROM pg_trigger t
        WHERE t.tgrelid = 'events.outbox'::regclass AND t.tgname = 'outbox_notify' AND t.tgenabled NOT IN ('O', 'A'))
    THEN
        ALTER TABLE events.outbox ENABLE TRIGGER outbox_notify;
    END IF;
END
$$;

CREATE FUNCTION events.publish(aggregate_type text, aggregate_id anyelement, event_type text, data jsonb DEFAULT 'null'::jsonb, version integer DEFAULT 1, correlation_id text DEFAULT NULL::text, causation_id text DEFAULT NULL::text, traceparent text DEFAULT NULL::text) RETURNS bigint
    LANGUAGE sql
    AS $$
    SELECT events.publish(aggregate_type, aggregate_id::text, event_type, data, version, correlation_id, causation_id, traceparent)
$$;

CREATE FUNCTION events.publish(aggregate_type text, aggregate_id text, event_type text, data jsonb DEFAULT 'null'::jsonb, version integer DEFAULT 1, correlation_id text DEFAULT NULL::text, causation_id text DEFAULT NULL::text, traceparent text DEFAULT NULL::text) RETURNS bigint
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

SET default_tablespace = '';

SET default_table_access_method = heap;

CREATE TABLE audit.events (
    outbox_id bigint NOT NULL,
    aggregate_type text NOT NULL,
    aggregate_id uuid NOT NULL,
    event_type text NOT NULL,
    payload jsonb NOT NULL,
    occurred_at timestamp with time zone NOT NULL,
    published_at timestamp with time zone NOT NULL,
    retry_count integer NOT NULL,
    last_error text,
    next_retry_at timestamp with time zone,
    recorded_at timestamp with time zone DEFAULT now() NOT NULL
);

COMMENT ON TABLE audit.events IS 'made by outbox audit create';

CREATE TABLE events.outbox (
    id bigint NOT NULL,
    aggregate_type text NOT NULL,
    aggregate_id uuid NOT NULL,
    event_type text NOT NULL,
    payload jsonb NOT NULL,
    occurred_at timestamp with time zone DEFAULT now() NOT NULL,
    published_at timestamp with time zone,
    retry_count integer DEFAULT 0 NOT NULL,
    last_error text,
    next_retry_at timestamp with time zone,
    CONSTRAINT outbox_retry_nonneg CHECK ((retry_count >= 0))
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='20000', autovacuum_vacuum_insert_scale_factor='0', autovacuum_vacuum_insert_threshold='100000', autovacuum_analyze_scale_factor='0', autovacuum_analyze_threshold='20000', autovacuum_vacuum_cost_delay='1');
ALTER TABLE ONLY events.outbox ALTER COLUMN published_at SET STATISTICS 0;

CREATE TABLE events.outbox_action (
    id uuid DEFAULT gen_random_uuid() NOT NULL,
    done_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    verb text NOT NULL,
    operator text NOT NULL,
    about text NOT NULL,
    outbox_ids bigint[] NOT NULL,
    subscribers text[] NOT NULL
);

CREATE TABLE events.outbox_attempt (
    outbox_id bigint NOT NULL,
    subscriber text NOT NULL,
    ended_at timestamp with time zone NOT NULL,
    took_us bigint NOT NULL,
    error text NOT NULL
);

CREATE TABLE events.outbox_delivery (
    outbox_id bigint NOT NULL,
    subscriber text NOT NULL,
    dead boolean DEFAULT false NOT NULL,
    settled_at timestamp with time zone DEFAULT now() NOT NULL
);

CREATE TABLE events.outbox_discarded (
    id bigint NOT NULL,
    event jsonb NOT NULL,
    kept_at timestamp with time zone DEFAULT now() NOT NULL,
    kept_by text DEFAULT SESSION_USER NOT NULL
);

CREATE SEQUENCE events.outbox_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;

ALTER SEQUENCE events.outbox_id_seq OWNED BY events.outbox.id;

CREATE TABLE events.outbox_meta (
    singleton boolean DEFAULT true NOT NULL,
    namespace uuid DEFAULT gen_random_uuid() NOT NULL,
    adopted boolean NOT NULL,
    CONSTRAINT outbox_meta_singleton_check CHECK (singleton)
);

CREATE TABLE events.outbox_migrations (
    id integer NOT NULL,
    version_id bigint NOT NULL,
    is_applied boolean NOT NULL,
    tstamp timestamp without time zone DEFAULT now() NOT NULL
);

ALTER TABLE events.outbox_migrations ALTER COLUMN id ADD GENERATED BY DEFAULT AS IDENTITY (
    SEQUENCE NAME events.outbox_migrations_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);

CREATE TABLE events.outbox_minute (
    minute timestamp with time zone NOT NULL,
    worker uuid NOT NULL,
    counts jsonb NOT NULL
);

CREATE TABLE events.outbox_owed (
    outbox_id bigint NOT NULL,
    subscriber text NOT NULL,
    aggregate_type text NOT NULL,
    aggregate_id uuid NOT NULL,
    onward boolean NOT NULL,
    retry_count integer DEFAULT 0 NOT NULL,
    last_error text,
    next_retry_at timestamp with time zone DEFAULT now() NOT NULL
);

CREATE TABLE events.outbox_receipt (
    outbox_id bigint NOT NULL,
    subscriber text NOT NULL
);

CREATE TABLE events.outbox_received (
    source text NOT NULL,
    id text NOT NULL,
    received_at timestamp with time zone DEFAULT now() NOT NULL
);

CREATE TABLE events.outbox_subscriber (
    name text NOT NULL,
    paused_at timestamp with time zone
);

CREATE TABLE events.outbox_type (
    event_type text NOT NULL,
    aggregate_types text[] NOT NULL,
    publishers text[] NOT NULL,
    versions integer[] NOT NULL,
    subscribers text[] NOT NULL,
    seen_at timestamp with time zone DEFAULT now() NOT NULL
);

CREATE TABLE public.calls (
    n integer NOT NULL,
    subscriber text,
    event_id bigint,
    public_id uuid,
    outcome text
);

CREATE SEQUENCE public.calls_n_seq
    AS integer
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;

ALTER SEQUENCE public.calls_n_seq OWNED BY public.calls.n;

ALTER TABLE ONLY events.outbox ALTER COLUMN id SET DEFAULT nextval('events.outbox_id_seq'::regclass);

ALTER TABLE ONLY public.calls ALTER COLUMN n SET DEFAULT nextval('public.calls_n_seq'::regclass);

INSERT INTO audit.events (outbox_id, aggregate_type, aggregate_id, event_type, payload, occurred_at, published_at, retry_count, last_error, next_retry_at, recorded_at) VALUES
	(1, 'archived', '0d111f56-9649-85f5-62aa-aaf9d2980787', 'Paid', '{"data": {"name": "Müller"}, "version": 1}', '2026-12-25 02:22:47.504014+00', '2026-12-25 02:22:47.762921+00', 0, NULL, NULL, '2026-12-25 02:22:47.762921+00'),
	(2, 'archived', '0d111f56-9649-85f5-62aa-aaf9d2980787', 'Paid', '{"data": {"name": "Müller"}, "version": 1}', '2026-12-25 02:22:49.627086+00', '2026-12-25 02:22:49.639855+00', 0, NULL, NULL, '2026-12-25 02:22:49.639855+00'),
	(3, 'discarded', '94708897-ec9d-b864-7dfe-695714c98e46', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2026-12-25 02:22:51.770035+00', '2026-12-25 02:22:51.774229+00', 0, NULL, NULL, '2026-12-25 02:22:51.774229+00'),
	(4, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:53.8642+00', '2026-12-25 02:22:53.866874+00', 0, NULL, NULL, '2026-12-25 02:22:53.866874+00'),
	(5, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {"mail": "ok", "ledger": "ok"}, "version": 1}', '2026-12-25 02:22:55.866839+00', '2026-12-25 02:22:55.870966+00', 0, NULL, NULL, '2026-12-25 02:22:55.870966+00'),
	(6, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:55.867242+00', '2026-12-25 02:22:55.8838+00', 0, NULL, NULL, '2026-12-25 02:22:55.8838+00'),
	(7, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:57.868158+00', '2026-12-25 02:22:57.870315+00', 0, NULL, NULL, '2026-12-25 02:22:57.870315+00'),
	(8, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {"mail": "ok", "ledger": "retry"}, "version": 1}', '2026-12-25 02:22:59.869324+00', '2026-12-25 02:22:59.893368+00', 0, NULL, NULL, '2026-12-25 02:22:59.893368+00'),
	(9, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:59.871421+00', '2026-12-25 02:22:59.893368+00', 0, NULL, NULL, '2026-12-25 02:22:59.893368+00'),
	(10, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:01.873405+00', '2026-12-25 02:23:01.901418+00', 0, NULL, NULL, '2026-12-25 02:23:01.901418+00'),
	(11, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {"mail": "ok", "ledger": "dead"}, "version": 1}', '2026-12-25 02:23:03.876982+00', '2026-12-25 02:23:03.88177+00', 0, NULL, NULL, '2026-12-25 02:23:03.88177+00'),
	(12, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:03.878035+00', '2026-12-25 02:23:03.89407+00', 0, NULL, NULL, '2026-12-25 02:23:03.89407+00'),
	(13, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {"mail": "ok"}, "version": 1}', '2026-12-25 02:23:05.879555+00', '2026-12-25 02:23:05.88177+00', 0, NULL, NULL, '2026-12-25 02:23:05.88177+00'),
	(14, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {}, "version": 1}', '2026-12-25 02:23:05.880058+00', '2026-12-25 02:23:05.892249+00', 0, NULL, NULL, '2026-12-25 02:23:05.892249+00'),
	(15, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:07.881829+00', '2026-12-25 02:23:07.887582+00', 0, NULL, NULL, '2026-12-25 02:23:07.887582+00'),
	(16, 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', 'Paid', '{"data": {"mail": "retry", "ledger": "ok"}, "version": 1}', '2026-12-25 02:23:09.88604+00', '2026-12-25 02:23:09.894077+00', 0, NULL, NULL, '2026-12-25 02:23:09.894077+00'),
	(17, 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:09.889504+00', '2026-12-25 02:23:09.915145+00', 0, NULL, NULL, '2026-12-25 02:23:09.915145+00'),
	(18, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:11.892918+00', '2026-12-25 02:23:11.901439+00', 0, NULL, NULL, '2026-12-25 02:23:11.901439+00'),
	(19, 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', 'Paid', '{"data": {"mail": "retry", "ledger": "retry"}, "version": 1}', '2026-12-25 02:23:13.895815+00', '2026-12-25 02:23:13.9033+00', 0, NULL, NULL, '2026-12-25 02:23:13.9033+00'),
	(20, 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:13.901655+00', '2026-12-25 02:23:13.937725+00', 0, NULL, NULL, '2026-12-25 02:23:13.937725+00'),
	(21, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:15.908698+00', '2026-12-25 02:23:15.92222+00', 0, NULL, NULL, '2026-12-25 02:23:15.92222+00'),
	(22, 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', 'Paid', '{"data": {"mail": "retry", "ledger": "dead"}, "version": 1}', '2026-12-25 02:23:17.91019+00', '2026-12-25 02:23:17.912472+00', 0, NULL, NULL, '2026-12-25 02:23:17.912472+00'),
	(23, 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:17.910935+00', '2026-12-25 02:23:17.931652+00', 0, NULL, NULL, '2026-12-25 02:23:17.931652+00'),
	(24, 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', 'Greeted', '{"data": {"mail": "retry"}, "version": 1}', '2026-12-25 02:23:19.918111+00', '2026-12-25 02:23:19.919583+00', 0, NULL, NULL, '2026-12-25 02:23:19.919583+00'),
	(25, 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', 'Greeted', '{"data": {}, "version": 1}', '2026-12-25 02:23:19.925238+00', '2026-12-25 02:23:19.940839+00', 0, NULL, NULL, '2026-12-25 02:23:19.940839+00'),
	(26, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:21.932106+00', '2026-12-25 02:23:21.936462+00', 0, NULL, NULL, '2026-12-25 02:23:21.936462+00'),
	(27, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {"mail": "dead", "ledger": "ok"}, "version": 1}', '2026-12-25 02:23:23.93383+00', '2026-12-25 02:23:23.945276+00', 0, NULL, NULL, '2026-12-25 02:23:23.945276+00'),
	(28, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:23.93583+00', '2026-12-25 02:23:23.975416+00', 0, NULL, NULL, '2026-12-25 02:23:23.975416+00'),
	(29, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:25.938203+00', '2026-12-25 02:23:25.946777+00', 0, NULL, NULL, '2026-12-25 02:23:25.946777+00'),
	(30, 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', 'Paid', '{"data": {"mail": "dead", "ledger": "retry"}, "version": 1}', '2026-12-25 02:23:27.9472+00', '2026-12-25 02:23:27.949383+00', 0, NULL, NULL, '2026-12-25 02:23:27.949383+00'),
	(31, 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:27.947638+00', '2026-12-25 02:23:27.966202+00', 0, NULL, NULL, '2026-12-25 02:23:27.966202+00'),
	(32, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:29.953897+00', '2026-12-25 02:23:29.962771+00', 0, NULL, NULL, '2026-12-25 02:23:29.962771+00'),
	(33, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2026-12-25 02:23:31.963002+00', '2026-12-25 02:23:31.96749+00', 0, NULL, NULL, '2026-12-25 02:23:31.96749+00'),
	(34, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:31.963429+00', '2026-12-25 02:23:31.9798+00', 0, NULL, NULL, '2026-12-25 02:23:31.9798+00'),
	(35, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {"mail": "dead"}, "version": 1}', '2026-12-25 02:23:33.967428+00', '2026-12-25 02:23:33.982968+00', 0, NULL, NULL, '2026-12-25 02:23:33.982968+00'),
	(36, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {}, "version": 1}', '2026-12-25 02:23:33.967982+00', '2026-12-25 02:23:33.998733+00', 0, NULL, NULL, '2026-12-25 02:23:33.998733+00'),
	(37, 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', 'Paid', '{"data": {"ledger": "committed"}, "version": 1}', '2026-12-25 02:23:35.969174+00', '2026-12-25 02:23:35.972687+00', 0, NULL, NULL, '2026-12-25 02:23:35.972687+00'),
	(38, 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:35.969602+00', '2026-12-25 02:23:35.972687+00', 0, NULL, NULL, '2026-12-25 02:23:35.972687+00'),
	(39, 'paused', 'd13c3f7b-aed5-7676-8b11-a714ef4d90e2', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:38.236105+00', '2026-12-25 02:23:38.258941+00', 0, NULL, NULL, '2026-12-25 02:23:38.258941+00'),
	(40, 'paused', 'd13c3f7b-aed5-7676-8b11-a714ef4d90e2', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:38.240129+00', '2026-12-25 02:23:38.269478+00', 0, NULL, NULL, '2026-12-25 02:23:38.269478+00'),
	(41, 'paused', 'd13c3f7b-aed5-7676-8b11-a714ef4d90e2', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:38.244593+00', '2026-12-25 02:23:38.269478+00', 0, NULL, NULL, '2026-12-25 02:23:38.269478+00');

INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, occurred_at, published_at, retry_count, last_error, next_retry_at) VALUES
	(3, 'discarded', '94708897-ec9d-b864-7dfe-695714c98e46', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2026-12-25 02:22:51.770035+00', '2026-12-25 02:22:51.774229+00', 0, NULL, NULL),
	(4, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:53.8642+00', '2026-12-25 02:22:53.866874+00', 0, NULL, NULL),
	(5, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {"mail": "ok", "ledger": "ok"}, "version": 1}', '2026-12-25 02:22:55.866839+00', '2026-12-25 02:22:55.870966+00', 0, NULL, NULL),
	(6, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:55.867242+00', '2026-12-25 02:22:55.8838+00', 0, NULL, NULL),
	(7, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:57.868158+00', '2026-12-25 02:22:57.870315+00', 0, NULL, NULL),
	(8, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {"mail": "ok", "ledger": "retry"}, "version": 1}', '2026-12-25 02:22:59.869324+00', '2026-12-25 02:22:59.893368+00', 0, NULL, NULL),
	(9, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:59.871421+00', '2026-12-25 02:22:59.893368+00', 0, NULL, NULL),
	(10, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:01.873405+00', '2026-12-25 02:23:01.901418+00', 0, NULL, NULL),
	(11, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {"mail": "ok", "ledger": "dead"}, "version": 1}', '2026-12-25 02:23:03.876982+00', '2026-12-25 02:23:03.88177+00', 0, NULL, NULL),
	(12, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:03.878035+00', '2026-12-25 02:23:03.89407+00', 0, NULL, NULL),
	(13, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {"mail": "ok"}, "version": 1}', '2026-12-25 02:23:05.879555+00', '2026-12-25 02:23:05.88177+00', 0, NULL, NULL),
	(14, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {}, "version": 1}', '2026-12-25 02:23:05.880058+00', '2026-12-25 02:23:05.892249+00', 0, NULL, NULL),
	(15, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:07.881829+00', '2026-12-25 02:23:07.887582+00', 0, NULL, NULL),
	(16, 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', 'Paid', '{"data": {"mail": "retry", "ledger": "ok"}, "version": 1}', '2026-12-25 02:23:09.88604+00', '2026-12-25 02:23:09.894077+00', 0, NULL, NULL),
	(17, 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:09.889504+00', '2026-12-25 02:23:09.915145+00', 0, NULL, NULL),
	(18, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:11.892918+00', '2026-12-25 02:23:11.901439+00', 0, NULL, NULL),
	(19, 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', 'Paid', '{"data": {"mail": "retry", "ledger": "retry"}, "version": 1}', '2026-12-25 02:23:13.895815+00', '2026-12-25 02:23:13.9033+00', 0, NULL, NULL),
	(20, 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:13.901655+00', '2026-12-25 02:23:13.937725+00', 0, NULL, NULL),
	(21, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:15.908698+00', '2026-12-25 02:23:15.92222+00', 0, NULL, NULL),
	(22, 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', 'Paid', '{"data": {"mail": "retry", "ledger": "dead"}, "version": 1}', '2026-12-25 02:23:17.91019+00', '2026-12-25 02:23:17.912472+00', 0, NULL, NULL),
	(23, 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:17.910935+00', '2026-12-25 02:23:17.931652+00', 0, NULL, NULL),
	(24, 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', 'Greeted', '{"data": {"mail": "retry"}, "version": 1}', '2026-12-25 02:23:19.918111+00', '2026-12-25 02:23:19.919583+00', 0, NULL, NULL),
	(25, 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', 'Greeted', '{"data": {}, "version": 1}', '2026-12-25 02:23:19.925238+00', '2026-12-25 02:23:19.940839+00', 0, NULL, NULL),
	(26, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:21.932106+00', '2026-12-25 02:23:21.936462+00', 0, NULL, NULL),
	(27, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {"mail": "dead", "ledger": "ok"}, "version": 1}', '2026-12-25 02:23:23.93383+00', '2026-12-25 02:23:23.945276+00', 0, NULL, NULL),
	(28, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:23.93583+00', '2026-12-25 02:23:23.975416+00', 0, NULL, NULL),
	(29, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:25.938203+00', '2026-12-25 02:23:25.946777+00', 0, NULL, NULL),
	(30, 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', 'Paid', '{"data": {"mail": "dead", "ledger": "retry"}, "version": 1}', '2026-12-25 02:23:27.9472+00', '2026-12-25 02:23:27.949383+00', 0, NULL, NULL),
	(31, 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:27.947638+00', '2026-12-25 02:23:27.966202+00', 0, NULL, NULL),
	(32, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:29.953897+00', '2026-12-25 02:23:29.962771+00', 0, NULL, NULL),
	(33, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2026-12-25 02:23:31.963002+00', '2026-12-25 02:23:31.96749+00', 0, NULL, NULL),
	(34, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:31.963429+00', '2026-12-25 02:23:31.9798+00', 0, NULL, NULL),
	(35, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {"mail": "dead"}, "version": 1}', '2026-12-25 02:23:33.967428+00', '2026-12-25 02:23:33.982968+00', 0, NULL, NULL),
	(36, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {}, "version": 1}', '2026-12-25 02:23:33.967982+00', '2026-12-25 02:23:33.998733+00', 0, NULL, NULL),
	(37, 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', 'Paid', '{"data": {"ledger": "committed"}, "version": 1}', '2026-12-25 02:23:35.969174+00', '2026-12-25 02:23:35.972687+00', 0, NULL, NULL),
	(38, 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:35.969602+00', '2026-12-25 02:23:35.972687+00', 0, NULL, NULL),
	(39, 'paused', 'd13c3f7b-aed5-7676-8b11-a714ef4d90e2', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:38.236105+00', '2026-12-25 02:23:38.258941+00', 0, NULL, NULL),
	(40, 'paused', 'd13c3f7b-aed5-7676-8b11-a714ef4d90e2', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:38.240129+00', '2026-12-25 02:23:38.269478+00', 0, NULL, NULL),
	(41, 'paused', 'd13c3f7b-aed5-7676-8b11-a714ef4d90e2', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:38.244593+00', '2026-12-25 02:23:38.269478+00', 0, NULL, NULL),
	(42, '/shop', '51109f85-e522-8da3-af06-9ae35fe945b7', 'Paid', '{"data": {}, "version": 1, "metadata": {"source": "/shop", "causation_id": "1"}}', '2026-12-25 02:23:40.267745+00', NULL, 0, NULL, NULL),
	(43, 'pending', '7c6c2e5d-48ab-37a0-07cb-f70d3ea25fa4', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:40.326753+00', NULL, 0, NULL, NULL),
	(44, 'pending', '7c6c2e5d-48ab-37a0-07cb-f70d3ea25fa4', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:40.33707+00', NULL, 0, NULL, NULL),
	(45, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:23:42.341688+00', NULL, 0, NULL, NULL);

INSERT INTO events.outbox_action (id, done_at, verb, operator, about, outbox_ids, subscribers) VALUES
	('7a57660b-f1e1-4ae8-98c0-d230824160df', '2026-12-25 02:22:53.861079+00', 'discard', 'root@vm', 'dead letters', '{3,3}', '{ledger,mail}'),
	('061b3b9e-99ae-4e67-ab40-a08ac588b980', '2026-12-25 02:23:38.213946+00', 'pause', 'root@vm', 'mail', '{}', '{}');

INSERT INTO events.outbox_attempt (outbox_id, subscriber, ended_at, took_us, error) VALUES
	(3, 'ledger', '2026-12-25 02:22:51.774156+00', 1071, 'refused'),
	(3, 'mail', '2026-12-25 02:22:51.773791+00', 745, 'refused'),
	(8, 'ledger', '2026-12-25 02:22:59.893206+00', 23046, 'busy'),
	(11, 'ledger', '2026-12-25 02:23:03.881065+00', 2067, 'refused'),
	(16, 'mail', '2026-12-25 02:23:09.891296+00', 2042, 'busy'),
	(19, 'ledger', '2026-12-25 02:23:13.903234+00', 3281, 'busy'),
	(19, 'mail', '2026-12-25 02:23:13.901386+00', 1536, 'busy'),
	(22, 'ledger', '2026-12-25 02:23:17.91247+00', 664, 'refused'),
	(22, 'mail', '2026-12-25 02:23:17.912199+00', 462, 'busy'),
	(24, 'mail', '2026-12-25 02:23:19.919672+00', 427, 'busy'),
	(27, 'mail', '2026-12-25 02:23:23.940075+00', 4110, 'refused'),
	(30, 'mail', '2026-12-25 02:23:27.949421+00', 1065, 'refused'),
	(30, 'ledger', '2026-12-25 02:23:27.949283+00', 849, 'busy'),
	(33, 'ledger', '2026-12-25 02:23:31.967093+00', 3048, 'refused'),
	(33, 'mail', '2026-12-25 02:23:31.964331+00', 331, 'refused'),
	(35, 'mail', '2026-12-25 02:23:33.969874+00', 1015, 'refused'),
	(37, 'ledger', '2026-12-25 02:23:35.972029+00', 1744, 'busy');

INSERT INTO events.outbox_meta (singleton, namespace, adopted) VALUES
	(true, '74b02cd2-2f4a-46a0-acdf-c2e94d510c84', false);

INSERT INTO events.outbox_migrations (id, version_id, is_applied, tstamp) VALUES
	(1, 0, true, '2026-12-25 02:22:46.965721'),
	(2, 1, true, '2026-12-25 02:22:46.979179'),
	(3, 2, true, '2026-12-25 02:22:47.017779'),
	(4, 3, true, '2026-12-25 02:22:47.030246'),
	(5, 4, true, '2026-12-25 02:22:47.053896'),
	(6, 5, true, '2026-12-25 02:22:47.062064'),
	(7, 6, true, '2026-12-25 02:22:47.066764'),
	(8, 7, true, '2026-12-25 02:22:47.079519'),
	(9, 8, true, '2026-12-25 02:22:47.085499'),
	(10, 9, true, '2026-12-25 02:22:47.091156'),
	(11, 10, true, '2026-12-25 02:22:47.108219'),
	(12, 11, true, '2026-12-25 02:22:47.109659'),
	(13, 12, true, '2026-12-25 02:22:47.141837'),
	(14, 13, true, '2026-12-25 02:22:47.147122'),
	(15, 14, true, '2026-12-25 02:22:47.183501'),
	(16, 15, true, '2026-12-25 02:22:47.22363');

INSERT INTO events.outbox_minute (minute, worker, counts) VALUES
	('2026-12-25 02:22:00+00', 'da88c788-8e3f-4186-993f-a4bf51de460e', '{"age": {"37": 1, "38": 3, "39": 1, "45": 2, "47": 1, "51": 2, "71": 2}, "took": {"mail": {"33": 2, "36": 2, "37": 1, "44": 1}, "ledger": {"40": 1, "42": 1, "45": 1, "46": 1, "48": 1, "54": 1}}, "calls": {"Paid": {"mail": {"all": 6, "failed": 1}, "ledger": {"all": 6, "failed": 1}}}, "retries": [63.81097694, 321.678565969, 905.671012982, 3666.877538011, 11588.870494221, 22207.584434818, 45042.854263701, 86510.428805201, 87802.585579144], "published": 6}'),
	('2026-12-25 02:23:00+00', 'da88c788-8e3f-4186-993f-a4bf51de460e', '{"age": {"38": 3, "39": 7, "40": 9, "41": 3, "42": 5, "43": 5, "44": 3, "45": 1, "46": 2, "47": 4, "48": 5, "49": 2, "50": 1, "52": 2, "54": 1}, "took": {"mail": {"29": 1, "30": 1, "31": 1, "33": 2, "34": 3, "35": 3, "36": 3, "37": 3, "38": 1, "39": 1, "40": 1, "41": 1, "42": 1, "43": 1, "45": 1, "46": 1, "47": 1, "48": 2}, "ledger": {"37": 1, "38": 1, "39": 1, "40": 1, "41": 1, "42": 1, "44": 2, "45": 2, "46": 2, "47": 1, "48": 3, "50": 1, "52": 4, "53": 2, "55": 1, "57": 1}}, "calls": {"Paid": {"mail": {"all": 23, "failed": 6}, "ledger": {"all": 25, "failed": 7}}, "Greeted": {"mail": {"all": 5, "failed": 2}}}, "retries": [63.81097694, 321.678565969, 905.671012982, 3666.877538011, 11588.870494221, 22207.584434818, 45042.854263701, 86510.428805201, 87802.585579144], "published": 35}');

INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at) VALUES
	(8, 'ledger', 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', true, 1, 'busy', '2026-12-25 02:24:03.950471+00'),
	(11, 'ledger', 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', false, 10, 'refused', 'infinity'),
	(16, 'mail', 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', true, 1, 'busy', '2026-12-25 02:24:10.86607+00'),
	(19, 'ledger', 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', true, 1, 'busy', '2026-12-25 02:24:17.467213+00'),
	(19, 'mail', 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', true, 1, 'busy', '2026-12-25 02:24:18.624327+00'),
	(22, 'ledger', 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', false, 10, 'refused', 'infinity'),
	(22, 'mail', 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', true, 1, 'busy', '2026-12-25 02:24:23.059822+00'),
	(24, 'mail', 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', true, 1, 'busy', '2026-12-25 02:24:23.515592+00'),
	(27, 'mail', 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', false, 10, 'refused', 'infinity'),
	(30, 'ledger', 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', true, 1, 'busy', '2026-12-25 02:24:32.900349+00'),
	(30, 'mail', 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', false, 10, 'refused', 'infinity'),
	(33, 'ledger', 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', false, 10, 'refused', 'infinity'),
	(33, 'mail', 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', false, 10, 'refused', 'infinity'),
	(35, 'mail', 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', false, 10, 'refused', 'infinity'),
	(37, 'ledger', 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', true, 1, 'busy', '2026-12-25 02:24:36.767879+00'),
	(39, 'mail', 'paused', 'd13c3f7b-aed5-7676-8b11-a714ef4d90e2', true, 0, NULL, '2026-12-25 02:23:38.258941+00');

INSERT INTO events.outbox_receipt (outbox_id, subscriber) VALUES
	(37, 'ledger');

INSERT INTO events.outbox_received (source, id, received_at) VALUES
	('/shop', '1', '2026-12-25 02:23:40.267745+00');

INSERT INTO events.outbox_subscriber (name, paused_at) VALUES
	('ledger', NULL),
	('mail', '2026-12-25 02:23:38.199687+00');

INSERT INTO events.outbox_type (event_type, aggregate_types, publishers, versions, subscribers, seen_at) VALUES
	('Greeted', '{dead,ok,retry}', '{}', '{1}', '{mail}', '2026-12-25 02:23:37.630666+00'),
	('Paid', '{archived,between,dead-dead,dead-ok,dead-retry,discarded,ok-dead,ok-ok,ok-retry,paused}', '{}', '{1}', '{mail,ledger}', '2026-12-25 02:23:40.320439+00');

INSERT INTO public.calls (n, subscriber, event_id, public_id, outcome) VALUES
	(1, 'ledger', 1, '0338991e-1c43-5c18-b238-645613b8aed6', 'ok'),
	(2, 'mail', 1, '0338991e-1c43-5c18-b238-645613b8aed6', 'ok'),
	(3, 'mail', 2, '68aee4c4-e8a0-5249-b546-3da4cde4fa78', 'ok'),
	(4, 'ledger', 2, '68aee4c4-e8a0-5249-b546-3da4cde4fa78', 'ok'),
	(5, 'mail', 3, 'f992915c-8a96-5de8-b307-a2b9811bed1a', 'dead'),
	(6, 'ledger', 3, 'f992915c-8a96-5de8-b307-a2b9811bed1a', 'dead'),
	(7, 'ledger', 4, '7b474ae5-83e2-5b60-8d2a-79ecbd787673', 'ok'),
	(8, 'mail', 4, '7b474ae5-83e2-5b60-8d2a-79ecbd787673', 'ok'),
	(9, 'mail', 5, 'cd4a6798-fa38-569c-b943-af6a3a23589d', 'ok'),
	(10, 'mail', 6, '9eb8488d-3bf1-52c0-ad76-0c702cf6fddb', 'ok'),
	(11, 'ledger', 5, 'cd4a6798-fa38-569c-b943-af6a3a23589d', 'ok'),
	(12, 'ledger', 6, '9eb8488d-3bf1-52c0-ad76-0c702cf6fddb', 'ok'),
	(13, 'ledger', 7, '7f4684d3-c4b3-5de4-bdd9-aed01335fc51', 'ok'),
	(14, 'mail', 7, '7f4684d3-c4b3-5de4-bdd9-aed01335fc51', 'ok'),
	(15, 'mail', 8, '687a58c4-9719-5b90-a90f-1e663ea5c032', 'ok'),
	(16, 'mail', 9, '536c7fee-5109-5db5-880c-7886fc32a0cc', 'ok'),
	(17, 'ledger', 8, '687a58c4-9719-5b90-a90f-1e663ea5c032', 'retry'),
	(18, 'mail', 10, 'ff4369b5-b85e-5fd9-be85-ad4e34e7ecd1', 'ok'),
	(19, 'ledger', 10, 'ff4369b5-b85e-5fd9-be85-ad4e34e7ecd1', 'ok'),
	(20, 'mail', 11, 'b211ce11-0f61-5ff6-be37-ffdf90c1105d', 'ok'),
	(21, 'mail', 12, 'eb4fe2db-ffc3-5b70-a99f-4a771a47dafa', 'ok'),
	(22, 'ledger', 11, 'b211ce11-0f61-5ff6-be37-ffdf90c1105d', 'dead'),
	(23, 'ledger', 12, 'eb4fe2db-ffc3-5b70-a99f-4a771a47dafa', 'ok'),
	(24, 'mail', 13, '38a9a19d-8cf8-5638-8c8b-bc7393b1bdab', 'ok'),
	(25, 'mail', 14, '8066cb1c-4803-53f9-ae1c-cbc4570e6a54', 'ok'),
	(26, 'mail', 15, 'ce4da491-e7ed-52b2-a932-e02b866a60d1', 'ok'),
	(27, 'ledger', 15, 'ce4da491-e7ed-52b2-a932-e02b866a60d1', 'ok'),
	(28, 'mail', 16, '70950fc2-e4df-5414-841c-3ad448c9c309', 'retry'),
	(29, 'ledger', 16, '70950fc2-e4df-5414-841c-3ad448c9c309', 'ok'),
	(30, 'ledger', 17, '1d291860-ed1e-5086-8324-80e38911e4ee', 'ok'),
	(31, 'mail', 18, 'a55f5747-2168-59db-a165-ea1eb2d3ed1f', 'ok'),
	(32, 'ledger', 18, 'a55f5747-2168-59db-a165-ea1eb2d3ed1f', 'ok'),
	(33, 'mail', 19, '0e52569a-873e-53d7-9ced-053279c2a65e', 'retry'),
	(34, 'ledger', 19, '0e52569a-873e-53d7-9ced-053279c2a65e', 'retry'),
	(35, 'mail', 21, '1276a9b6-01ae-55e8-a293-9eced8a3d62b', 'ok'),
	(36, 'ledger', 21, '1276a9b6-01ae-55e8-a293-9eced8a3d62b', 'ok'),
	(37, 'mail', 22, 'c6857215-667e-5897-992a-647143242034', 'retry'),
	(38, 'ledger', 22, 'c6857215-667e-5897-992a-647143242034', 'dead'),
	(39, 'ledger', 23, '6f484c4b-8679-58a5-907d-e98fccd791a2', 'ok'),
	(40, 'mail', 24, '337f16a4-c9f8-5e6e-9abc-93261d5e3690', 'retry'),
	(41, 'mail', 26, '15a25aad-cc06-5d28-b5fb-72e5a79ff393', 'ok'),
	(42, 'ledger', 26, '15a25aad-cc06-5d28-b5fb-72e5a79ff393', 'ok'),
	(43, 'ledger', 27, 'ca6855c4-65b6-58cc-b775-36c2c79e62bc', 'ok'),
	(44, 'mail', 27, 'ca6855c4-65b6-58cc-b775-36c2c79e62bc', 'dead'),
	(45, 'mail', 28, '3f81185f-e8ff-56af-a888-c0ef954b9d43', 'ok'),
	(46, 'ledger', 28, '3f81185f-e8ff-56af-a888-c0ef954b9d43', 'ok'),
	(47, 'mail', 29, 'd8a8eefa-8ea4-509b-8044-5aaf2d165758', 'ok'),
	(48, 'ledger', 29, 'd8a8eefa-8ea4-509b-8044-5aaf2d165758', 'ok'),
	(49, 'ledger', 30, '5a6c9476-4013-5afb-bd5c-61b8b4a04274', 'retry'),
	(50, 'mail', 30, '5a6c9476-4013-5afb-bd5c-61b8b4a04274', 'dead'),
	(51, 'mail', 31, '97b33170-b878-567a-954c-75eef2c460af', 'ok'),
	(52, 'ledger', 32, 'cc81705e-7899-5ef8-994d-af6111c8c043', 'ok'),
	(53, 'mail', 32, 'cc81705e-7899-5ef8-994d-af6111c8c043', 'ok'),
	(54, 'mail', 33, '45c1520d-4387-5d37-bd98-3de111e91b5e', 'dead'),
	(55, 'mail', 34, '9c285d57-25f4-5cff-89ce-942329c4e899', 'ok'),
	(56, 'ledger', 33, '45c1520d-4387-5d37-bd98-3de111e91b5e', 'dead'),
	(57, 'ledger', 34, '9c285d57-25f4-5cff-89ce-942329c4e899', 'ok'),
	(58, 'mail', 35, 'c3154880-7f7a-5878-a984-6b7b421d108b', 'dead'),
	(59, 'mail', 36, '6f46d770-c2a0-56e7-9ca6-508fe19e739a', 'ok'),
	(60, 'mail', 37, '0f5e4db9-21fa-5768-9387-5be7a4ed57f5', 'ok'),
	(61, 'mail', 38, 'ac2e6173-1bdf-52fe-b795-5ee0f3892d31', 'ok'),
	(62, 'ledger', 37, '0f5e4db9-21fa-5768-9387-5be7a4ed57f5', 'committed'),
	(63, 'ledger', 39, '9131970c-2ad7-543f-80fc-acf4903b209b', 'ok'),
	(64, 'ledger', 40, '4f33b42c-1ca3-5926-88fd-1de5411e7516', 'ok'),
	(65, 'ledger', 41, '1a032ad3-d0e0-5947-b5b4-af85d1c05940', 'ok');

SELECT pg_catalog.setval('events.outbox_id_seq', 45, true);

SELECT pg_catalog.setval('events.outbox_migrations_id_seq', 16, true);

SELECT pg_catalog.setval('public.calls_n_seq', 65, true);

ALTER TABLE ONLY audit.events
    ADD CONSTRAINT events_pkey PRIMARY KEY (outbox_id, occurred_at);

ALTER TABLE ONLY events.outbox_action
    ADD CONSTRAINT outbox_action_pkey PRIMARY KEY (id, done_at);

ALTER TABLE ONLY events.outbox_attempt
    ADD CONSTRAINT outbox_attempt_pkey PRIMARY KEY (outbox_id, subscriber, ended_at);

ALTER TABLE ONLY events.outbox_delivery
    ADD CONSTRAINT outbox_delivery_pkey PRIMARY KEY (outbox_id, subscriber);

ALTER TABLE ONLY events.outbox_meta
    ADD CONSTRAINT outbox_meta_pkey PRIMARY KEY (singleton);

ALTER TABLE ONLY events.outbox_migrations
    ADD CONSTRAINT outbox_migrations_pkey PRIMARY KEY (id);

ALTER TABLE ONLY events.outbox_minute
    ADD CONSTRAINT outbox_minute_pkey PRIMARY KEY (minute, worker);

ALTER TABLE ONLY events.outbox_owed
    ADD CONSTRAINT outbox_owed_pkey PRIMARY KEY (outbox_id, subscriber);

ALTER TABLE ONLY events.outbox
    ADD CONSTRAINT outbox_pkey PRIMARY KEY (id);

ALTER TABLE ONLY events.outbox_receipt
    ADD CONSTRAINT outbox_receipt_pkey PRIMARY KEY (outbox_id, subscriber);

ALTER TABLE ONLY events.outbox_received
    ADD CONSTRAINT outbox_received_pkey PRIMARY KEY (source, id);

ALTER TABLE ONLY events.outbox_subscriber
    ADD CONSTRAINT outbox_subscriber_pkey PRIMARY KEY (name);

ALTER TABLE ONLY events.outbox_type
    ADD CONSTRAINT outbox_type_pkey PRIMARY KEY (event_type);

ALTER TABLE ONLY public.calls
    ADD CONSTRAINT calls_pkey PRIMARY KEY (n);

CREATE INDEX outbox_action_events_idx ON events.outbox_action USING gin (outbox_ids);

CREATE INDEX outbox_aggregate_idx ON events.outbox USING btree (aggregate_type, aggregate_id, id);

CREATE INDEX outbox_dead_idx ON events.outbox USING btree (id) WHERE ((published_at IS NULL) AND (next_retry_at = 'infinity'::timestamp with time zone));

CREATE INDEX outbox_event_type_occurred_idx ON events.outbox USING btree (event_type, occurred_at);

CREATE INDEX outbox_owed_aggregate_idx ON events.outbox_owed USING btree (aggregate_type, aggregate_id, subscriber, outbox_id) WHERE (next_retry_at < 'infinity'::timestamp with time zone);

CREATE INDEX outbox_owed_due_idx ON events.outbox_owed USING btree (subscriber, next_retry_at, outbox_id);

CREATE INDEX outbox_received_at_idx ON events.outbox_received USING btree (received_at);

CREATE INDEX outbox_retry_aggregate_idx ON events.outbox USING btree (aggregate_type, aggregate_id, id) WHERE ((published_at IS NULL) AND (next_retry_at < 'infinity'::timestamp with time zone));

CREATE INDEX outbox_retry_due_idx ON events.outbox USING btree (next_retry_at) WHERE ((published_at IS NULL) AND (next_retry_at IS NOT NULL));

CREATE INDEX outbox_unpublished_idx ON events.outbox USING btree (id) WHERE (published_at IS NULL);

CREATE TRIGGER outbox_keep_owed BEFORE DELETE ON events.outbox FOR EACH ROW WHEN ((old.published_at IS NOT NULL)) EXECUTE FUNCTION events.outbox_keep_owed();

CREATE TRIGGER outbox_keep_published AFTER UPDATE ON events.outbox FOR EACH ROW WHEN (((new.published_at > old.published_at) OR ((new.published_at IS NULL) AND (old.published_at IS NOT NULL)))) EXECUTE FUNCTION events.outbox_keep_published();

CREATE TRIGGER outbox_keep_retry_count AFTER UPDATE ON events.outbox FOR EACH ROW WHEN ((new.retry_count < old.retry_count)) EXECUTE FUNCTION events.outbox_keep_retry_count();

CREATE TRIGGER outbox_notify AFTER INSERT ON events.outbox FOR EACH STATEMENT EXECUTE FUNCTION events.outbox_notify();

ALTER TABLE ONLY events.outbox_attempt
    ADD CONSTRAINT outbox_attempt_outbox_id_fkey FOREIGN KEY (outbox_id) REFERENCES events.outbox(id) ON DELETE CASCADE;

ALTER TABLE ONLY events.outbox_delivery
    ADD CONSTRAINT outbox_delivery_outbox_id_fkey FOREIGN KEY (outbox_id) REFERENCES events.outbox(id) ON DELETE CASCADE;

ALTER TABLE ONLY events.outbox_owed
    ADD CONSTRAINT outbox_owed_outbox_id_fkey FOREIGN KEY (outbox_id) REFERENCES events.outbox(id) ON DELETE CASCADE;

