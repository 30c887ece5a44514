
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

CREATE FUNCTION events.outbox_keep_published() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    IF NEW.published_at IS NULL THEN
        RAISE EXCEPTION 'events.outbox: event % is published; published_at never goes back to NULL', OLD.id
            USING ERRCODE = 'check_violation', HINT = 'Insert a new event to send it again.';
    END IF;
    NEW.published_at := OLD.published_at; -- marking twice is harmless
    RETURN NEW;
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
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    IF EXISTS (SELECT FROM new_rows) THEN
        IF NOT pg_try_advisory_xact_lock_shared(1734440037, TG_RELID::integer) THEN
            PERFORM pg_notify('events_outbox_wake', '');
        END IF;
    END IF;
    RETURN NULL;
END
$$;

CREATE FUNCTION events.outbox_notify_mode() RETURNS text
    LANGUAGE sql STABLE PARALLEL SAFE
    AS $$SELECT 'gated'$$;

CREATE FUNCTION events.outbox_schema_version() RETURNS integer
    LANGUAGE sql STABLE PARALLEL SAFE
    AS $$SELECT 10$$;

CREATE FUNCTION events.outbox_set_notify(mode text) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '3s'
    AS $$
DECLARE
    body TEXT;
    needed TEXT;
    creator OID := (SELECT p.proowner FROM pg_proc p WHERE p.oid = 'events.outbox_notify()'::regprocedure);
BEGIN
    CASE mode
    WHEN 'gated' THEN
        needed := 'pg_catalog.pg_try_advisory_xact_lock_shared(integer, integer)';
        body := format('
BEGIN
    IF EXISTS (SELECT FROM new_rows) THEN
        IF NOT pg_try_advisory_xact_lock_shared(1734440037, TG_RELID::integer) THEN
            PERFORM pg_notify(%L, %L);
        END IF;
    END IF;
    RETURN NULL;
END
', 'events_outbox_wake', '');
    WHEN 'always' THEN
        needed := 'pg_catalog.pg_notify(text, text)';
        body := format('
BEGIN
    IF EXISTS (SELECT FROM new_rows) THEN
        PERFORM pg_notify(%L, %L);
    END IF;
    RETURN NULL;
END
', 'events_outbox_wake', '');
    WHEN 'off' THEN
        body := '
BEGIN
    RETURN NULL;
END
';
    ELSE
        RAISE EXCEPTION 'unknown mode %: want gated, always or off', quote_nullable(mode)
            USING ERRCODE = 'invalid_parameter_value';
    END CASE;

    IF NOT has_function_privilege(creator, needed, 'EXECUTE') THEN
        RAISE EXCEPTION 'the owner of events.outbox_notify() may not call %', needed
            USING ERRCODE = 'insufficient_privilege', HINT = format('GRANT EXECUTE ON FUNCTION %s TO %s', needed, creator::regrole);
    END IF;

    EXECUTE format('CREATE OR REPLACE FUNCTION events.outbox_notify() RETURNS trigger '
        'LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS %L', body);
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

CREATE TABLE events.outbox_delivery (
    outbox_id bigint NOT NULL,
    subscriber text NOT NULL,
    dead boolean DEFAULT false NOT NULL,
    settled_at timestamp with time zone DEFAULT now() NOT NULL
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
	(1, 'archived', '0d111f56-9649-85f5-62aa-aaf9d2980787', 'Paid', '{"data": {"name": "Müller"}, "version": 1}', '2026-12-25 02:21:54.467262+00', '2026-12-25 02:21:54.880928+00', 0, NULL, NULL, '2026-12-25 02:21:54.880928+00'),
	(2, 'archived', '0d111f56-9649-85f5-62aa-aaf9d2980787', 'Paid', '{"data": {"name": "Müller"}, "version": 1}', '2026-12-25 02:21:57.014906+00', '2026-12-25 02:21:57.046746+00', 0, NULL, NULL, '2026-12-25 02:21:57.046746+00'),
	(4, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:01.598517+00', '2026-12-25 02:22:01.6434+00', 0, NULL, NULL, '2026-12-25 02:22:01.6434+00'),
	(5, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {"mail": "ok", "ledger": "ok"}, "version": 1}', '2026-12-25 02:22:03.620215+00', '2026-12-25 02:22:03.668901+00', 0, NULL, NULL, '2026-12-25 02:22:03.668901+00'),
	(6, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:03.621065+00', '2026-12-25 02:22:03.674204+00', 0, NULL, NULL, '2026-12-25 02:22:03.674204+00'),
	(7, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:05.639681+00', '2026-12-25 02:22:05.682149+00', 0, NULL, NULL, '2026-12-25 02:22:05.682149+00'),
	(10, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:09.742263+00', '2026-12-25 02:22:09.76611+00', 0, NULL, NULL, '2026-12-25 02:22:09.76611+00'),
	(12, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:11.753638+00', '2026-12-25 02:22:11.784891+00', 0, NULL, NULL, '2026-12-25 02:22:11.784891+00'),
	(13, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {"mail": "ok"}, "version": 1}', '2026-12-25 02:22:13.784437+00', '2026-12-25 02:22:13.820506+00', 0, NULL, NULL, '2026-12-25 02:22:13.820506+00'),
	(14, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {}, "version": 1}', '2026-12-25 02:22:13.794038+00', '2026-12-25 02:22:13.822236+00', 0, NULL, NULL, '2026-12-25 02:22:13.822236+00'),
	(15, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:15.823874+00', '2026-12-25 02:22:15.830992+00', 0, NULL, NULL, '2026-12-25 02:22:15.830992+00'),
	(18, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:19.840662+00', '2026-12-25 02:22:19.894681+00', 0, NULL, NULL, '2026-12-25 02:22:19.894681+00'),
	(21, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:23.860587+00', '2026-12-25 02:22:23.869208+00', 0, NULL, NULL, '2026-12-25 02:22:23.869208+00'),
	(26, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:29.91751+00', '2026-12-25 02:22:29.930788+00', 0, NULL, NULL, '2026-12-25 02:22:29.930788+00'),
	(28, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:31.919752+00', '2026-12-25 02:22:31.983868+00', 0, NULL, NULL, '2026-12-25 02:22:31.983868+00'),
	(29, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:33.924466+00', '2026-12-25 02:22:33.935656+00', 0, NULL, NULL, '2026-12-25 02:22:33.935656+00'),
	(32, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:37.980749+00', '2026-12-25 02:22:37.986869+00', 0, NULL, NULL, '2026-12-25 02:22:37.986869+00'),
	(34, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:40.020742+00', '2026-12-25 02:22:40.039192+00', 0, NULL, NULL, '2026-12-25 02:22:40.039192+00'),
	(36, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {}, "version": 1}', '2026-12-25 02:22:42.058988+00', '2026-12-25 02:22:42.16979+00', 0, NULL, NULL, '2026-12-25 02:22:42.16979+00');

INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, occurred_at, published_at, retry_count, last_error, next_retry_at) VALUES
	(4, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:01.598517+00', '2026-12-25 02:22:01.6434+00', 0, NULL, NULL),
	(5, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {"mail": "ok", "ledger": "ok"}, "version": 1}', '2026-12-25 02:22:03.620215+00', '2026-12-25 02:22:03.668901+00', 0, NULL, NULL),
	(6, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:03.621065+00', '2026-12-25 02:22:03.674204+00', 0, NULL, NULL),
	(7, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:05.639681+00', '2026-12-25 02:22:05.682149+00', 0, NULL, NULL),
	(9, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:07.689074+00', NULL, 0, NULL, NULL),
	(8, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {"mail": "ok", "ledger": "retry"}, "version": 1}', '2026-12-25 02:22:07.678775+00', NULL, 1, 'ledger: busy', '2026-12-25 02:23:08.529766+00'),
	(10, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:09.742263+00', '2026-12-25 02:22:09.76611+00', 0, NULL, NULL),
	(11, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {"mail": "ok", "ledger": "dead"}, "version": 1}', '2026-12-25 02:22:11.752871+00', NULL, 10, 'ledger: refused', 'infinity'),
	(12, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:11.753638+00', '2026-12-25 02:22:11.784891+00', 0, NULL, NULL),
	(13, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {"mail": "ok"}, "version": 1}', '2026-12-25 02:22:13.784437+00', '2026-12-25 02:22:13.820506+00', 0, NULL, NULL),
	(14, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {}, "version": 1}', '2026-12-25 02:22:13.794038+00', '2026-12-25 02:22:13.822236+00', 0, NULL, NULL),
	(15, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:15.823874+00', '2026-12-25 02:22:15.830992+00', 0, NULL, NULL),
	(17, 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:17.839818+00', NULL, 0, NULL, NULL),
	(16, 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', 'Paid', '{"data": {"mail": "retry", "ledger": "ok"}, "version": 1}', '2026-12-25 02:22:17.832165+00', NULL, 1, 'mail: busy', '2026-12-25 02:23:22.108572+00'),
	(18, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:19.840662+00', '2026-12-25 02:22:19.894681+00', 0, NULL, NULL),
	(20, 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:21.849102+00', NULL, 0, NULL, NULL),
	(19, 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', 'Paid', '{"data": {"mail": "retry", "ledger": "retry"}, "version": 1}', '2026-12-25 02:22:21.84862+00', NULL, 1, 'mail: busy; ledger: busy', '2026-12-25 02:23:23.953188+00'),
	(21, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:23.860587+00', '2026-12-25 02:22:23.869208+00', 0, NULL, NULL),
	(23, 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:25.873621+00', NULL, 0, NULL, NULL),
	(22, 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', 'Paid', '{"data": {"mail": "retry", "ledger": "dead"}, "version": 1}', '2026-12-25 02:22:25.871908+00', NULL, 1, 'mail: busy; ledger: refused', '2026-12-25 02:23:29.552788+00'),
	(25, 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', 'Greeted', '{"data": {}, "version": 1}', '2026-12-25 02:22:27.913062+00', NULL, 0, NULL, NULL),
	(24, 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', 'Greeted', '{"data": {"mail": "retry"}, "version": 1}', '2026-12-25 02:22:27.90897+00', NULL, 1, 'mail: busy', '2026-12-25 02:23:28.677426+00'),
	(26, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:29.91751+00', '2026-12-25 02:22:29.930788+00', 0, NULL, NULL),
	(27, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {"mail": "dead", "ledger": "ok"}, "version": 1}', '2026-12-25 02:22:31.919093+00', NULL, 10, 'mail: refused', 'infinity'),
	(28, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:31.919752+00', '2026-12-25 02:22:31.983868+00', 0, NULL, NULL),
	(29, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:33.924466+00', '2026-12-25 02:22:33.935656+00', 0, NULL, NULL),
	(31, 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:35.947026+00', NULL, 0, NULL, NULL),
	(30, 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', 'Paid', '{"data": {"mail": "dead", "ledger": "retry"}, "version": 1}', '2026-12-25 02:22:35.928277+00', NULL, 1, 'mail: refused; ledger: busy', '2026-12-25 02:23:36.211403+00'),
	(32, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:37.980749+00', '2026-12-25 02:22:37.986869+00', 0, NULL, NULL),
	(33, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2026-12-25 02:22:40.010799+00', NULL, 10, 'mail: refused; ledger: refused', 'infinity'),
	(34, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:40.020742+00', '2026-12-25 02:22:40.039192+00', 0, NULL, NULL),
	(35, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {"mail": "dead"}, "version": 1}', '2026-12-25 02:22:42.04105+00', NULL, 10, 'mail: refused', 'infinity'),
	(36, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {}, "version": 1}', '2026-12-25 02:22:42.058988+00', '2026-12-25 02:22:42.16979+00', 0, NULL, NULL),
	(37, 'pending', '7c6c2e5d-48ab-37a0-07cb-f70d3ea25fa4', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:44.138814+00', NULL, 0, NULL, NULL),
	(38, 'pending', '7c6c2e5d-48ab-37a0-07cb-f70d3ea25fa4', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:44.154799+00', NULL, 0, NULL, NULL),
	(39, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {}, "version": 1}', '2026-12-25 02:22:46.182056+00', NULL, 0, NULL, NULL);

INSERT INTO events.outbox_delivery (outbox_id, subscriber, dead, settled_at) VALUES
	(8, 'mail', false, '2026-12-25 02:22:07.693156+00'),
	(11, 'ledger', true, '2026-12-25 02:22:11.769222+00'),
	(11, 'mail', false, '2026-12-25 02:22:11.769222+00'),
	(16, 'ledger', false, '2026-12-25 02:22:17.840711+00'),
	(22, 'ledger', true, '2026-12-25 02:22:25.873556+00'),
	(27, 'mail', true, '2026-12-25 02:22:31.948037+00'),
	(27, 'ledger', false, '2026-12-25 02:22:31.948037+00'),
	(30, 'mail', true, '2026-12-25 02:22:35.985049+00'),
	(33, 'ledger', true, '2026-12-25 02:22:40.024033+00'),
	(33, 'mail', true, '2026-12-25 02:22:40.024033+00'),
	(35, 'mail', true, '2026-12-25 02:22:42.162738+00');

INSERT INTO events.outbox_meta (singleton, namespace, adopted) VALUES
	(true, '307658dc-f2e8-48a3-be48-85791f7cbd49', false);

INSERT INTO events.outbox_migrations (id, version_id, is_applied, tstamp) VALUES
	(1, 0, true, '2026-12-25 02:21:52.559072'),
	(2, 1, true, '2026-12-25 02:21:52.610584'),
	(3, 2, true, '2026-12-25 02:21:52.706802'),
	(4, 3, true, '2026-12-25 02:21:52.734645'),
	(5, 4, true, '2026-12-25 02:21:52.854756'),
	(6, 5, true, '2026-12-25 02:21:52.910933'),
	(7, 6, true, '2026-12-25 02:21:52.914079'),
	(8, 7, true, '2026-12-25 02:21:52.997246'),
	(9, 8, true, '2026-12-25 02:21:53.056207'),
	(10, 9, true, '2026-12-25 02:21:53.246578'),
	(11, 10, true, '2026-12-25 02:21:53.39048');

INSERT INTO public.calls (n, subscriber, event_id, public_id, outcome) VALUES
	(1, 'mail', 1, '8840eb1e-7df3-5e42-8883-067bf0213b76', 'ok'),
	(2, 'ledger', 1, '8840eb1e-7df3-5e42-8883-067bf0213b76', 'ok'),
	(3, 'ledger', 2, '32aaa3f3-904c-556c-bc55-19e46bd5b99d', 'ok'),
	(4, 'mail', 2, '32aaa3f3-904c-556c-bc55-19e46bd5b99d', 'ok'),
	(5, 'ledger', 3, 'f5825fd3-7f40-5e69-9a16-b836e88a5a9a', 'dead'),
	(6, 'mail', 3, 'f5825fd3-7f40-5e69-9a16-b836e88a5a9a', 'dead'),
	(7, 'ledger', 4, 'a42b986c-ad5e-5dd1-bfce-9e7506936a74', 'ok'),
	(8, 'mail', 4, 'a42b986c-ad5e-5dd1-bfce-9e7506936a74', 'ok'),
	(9, 'ledger', 5, '6a5a3411-725b-5f31-b562-28bb4ac104e1', 'ok'),
	(10, 'mail', 5, '6a5a3411-725b-5f31-b562-28bb4ac104e1', 'ok'),
	(11, 'mail', 6, '68e80562-b172-5f18-a904-bc6e1346943d', 'ok'),
	(12, 'ledger', 6, '68e80562-b172-5f18-a904-bc6e1346943d', 'ok'),
	(13, 'ledger', 7, '68dbf550-47bb-5236-bfff-7737e4312818', 'ok'),
	(14, 'mail', 7, '68dbf550-47bb-5236-bfff-7737e4312818', 'ok'),
	(15, 'ledger', 8, '367c0fce-05db-5a68-8161-7aa0310b9858', 'retry'),
	(16, 'mail', 8, '367c0fce-05db-5a68-8161-7aa0310b9858', 'ok'),
	(17, 'ledger', 10, '02fdce5d-16f4-526b-8851-ea9bbda9626d', 'ok'),
	(18, 'mail', 10, '02fdce5d-16f4-526b-8851-ea9bbda9626d', 'ok'),
	(19, 'ledger', 11, '407d9515-d705-52bd-ad3c-84e9a549d547', 'dead'),
	(20, 'mail', 11, '407d9515-d705-52bd-ad3c-84e9a549d547', 'ok'),
	(21, 'ledger', 12, 'ffdb6c7d-60b7-57f1-955a-4e49849ab6cf', 'ok'),
	(22, 'mail', 12, 'ffdb6c7d-60b7-57f1-955a-4e49849ab6cf', 'ok'),
	(23, 'mail', 13, '37ddd509-950d-56d5-9340-6c3c1b6fb984', 'ok'),
	(24, 'mail', 14, '340275f3-aeff-50b4-a6e8-8310d6d7d5ce', 'ok'),
	(25, 'ledger', 15, 'd8233cc4-a5d9-5f86-97ec-d991f8d45d95', 'ok'),
	(26, 'mail', 15, 'd8233cc4-a5d9-5f86-97ec-d991f8d45d95', 'ok'),
	(27, 'mail', 16, '3264e32f-6ae7-5956-8eb9-92f3b7e75482', 'retry'),
	(28, 'ledger', 16, '3264e32f-6ae7-5956-8eb9-92f3b7e75482', 'ok'),
	(29, 'ledger', 18, 'db27858c-a8a9-55e3-90b3-19bd422acf26', 'ok'),
	(30, 'mail', 18, 'db27858c-a8a9-55e3-90b3-19bd422acf26', 'ok'),
	(31, 'ledger', 19, '862ec751-253b-51e4-a8c8-82c4867a500a', 'retry'),
	(32, 'mail', 19, '862ec751-253b-51e4-a8c8-82c4867a500a', 'retry'),
	(33, 'mail', 21, '32e3d0be-5906-5bc6-b533-9f470e810fce', 'ok'),
	(34, 'ledger', 21, '32e3d0be-5906-5bc6-b533-9f470e810fce', 'ok'),
	(35, 'ledger', 22, '7017cfc1-e4cc-596b-a6d9-8ad91b24f4e7', 'dead'),
	(36, 'mail', 22, '7017cfc1-e4cc-596b-a6d9-8ad91b24f4e7', 'retry'),
	(37, 'mail', 24, '04efaf4f-8d86-5c27-b083-0c3e2a217d42', 'retry'),
	(38, 'mail', 26, 'ac29b8ea-3a1b-5143-a088-e40946b669ec', 'ok'),
	(39, 'ledger', 26, 'ac29b8ea-3a1b-5143-a088-e40946b669ec', 'ok'),
	(40, 'ledger', 27, '7fa667ea-cbcb-5a52-ba0f-65272e4fbec1', 'ok'),
	(41, 'mail', 27, '7fa667ea-cbcb-5a52-ba0f-65272e4fbec1', 'dead'),
	(42, 'ledger', 28, 'cad95ebd-25d8-5352-9977-f319aaaf5ba7', 'ok'),
	(43, 'mail', 28, 'cad95ebd-25d8-5352-9977-f319aaaf5ba7', 'ok'),
	(44, 'ledger', 29, '59e58ef5-53a9-5613-8680-a93d44c21301', 'ok'),
	(45, 'mail', 29, '59e58ef5-53a9-5613-8680-a93d44c21301', 'ok'),
	(46, 'mail', 30, 'f6e87a5b-e7db-5b36-9e70-b7242b3478ee', 'dead'),
	(47, 'ledger', 30, 'f6e87a5b-e7db-5b36-9e70-b7242b3478ee', 'retry'),
	(48, 'ledger', 32, '486ab753-ff5f-522c-be02-48224d551546', 'ok'),
	(49, 'mail', 32, '486ab753-ff5f-522c-be02-48224d551546', 'ok'),
	(50, 'mail', 33, '9df71c81-dd67-5427-ab55-2b469f377cc8', 'dead'),
	(51, 'ledger', 33, '9df71c81-dd67-5427-ab55-2b469f377cc8', 'dead'),
	(52, 'ledger', 34, '69178a65-5ba3-563b-aed3-4cb720c2bb4a', 'ok'),
	(53, 'mail', 34, '69178a65-5ba3-563b-aed3-4cb720c2bb4a', 'ok'),
	(54, 'mail', 35, 'a83cd0e1-5b5c-54fa-ada4-5777f68de454', 'dead'),
	(55, 'mail', 36, '83b9dffd-1e3c-5a3a-b32c-f2bd2982ef26', 'ok');

SELECT pg_catalog.setval('events.outbox_id_seq', 39, true);

SELECT pg_catalog.setval('events.outbox_migrations_id_seq', 11, true);

SELECT pg_catalog.setval('public.calls_n_seq', 55, true);

ALTER TABLE ONLY audit.events
    ADD CONSTRAINT events_pkey PRIMARY KEY (outbox_id, occurred_at);

ALTER TABLE ONLY events.outbox_delivery
    ADD CONSTRAINT outbox_delivery_pkey PRIMARY KEY (outbox_id, subscriber);

ALTER TABLE ONLY events.outbox_meta
    ADD CONSTRAINT outbox_meta_pkey PRIMARY KEY (singleton);

ALTER TABLE ONLY events.outbox_migrations
    ADD CONSTRAINT outbox_migrations_pkey PRIMARY KEY (id);

ALTER TABLE ONLY events.outbox
    ADD CONSTRAINT outbox_pkey PRIMARY KEY (id);

ALTER TABLE ONLY public.calls
    ADD CONSTRAINT calls_pkey PRIMARY KEY (n);

CREATE INDEX outbox_aggregate_idx ON events.outbox USING btree (aggregate_type, aggregate_id, id);

CREATE INDEX outbox_dead_idx ON events.outbox USING btree (id) WHERE ((published_at IS NULL) AND (next_retry_at = 'infinity'::timestamp with time zone));

CREATE INDEX outbox_event_type_occurred_idx ON events.outbox USING btree (event_type, occurred_at);

CREATE INDEX outbox_retry_aggregate_idx ON events.outbox USING btree (aggregate_type, aggregate_id, id) WHERE ((published_at IS NULL) AND (next_retry_at < 'infinity'::timestamp with time zone));

CREATE INDEX outbox_retry_due_idx ON events.outbox USING btree (next_retry_at) WHERE ((published_at IS NULL) AND (next_retry_at IS NOT NULL));

CREATE INDEX outbox_unpublished_aggregate_idx ON events.outbox USING btree (aggregate_type, aggregate_id, id) WHERE (published_at IS NULL);

CREATE INDEX outbox_unpublished_idx ON events.outbox USING btree (id) WHERE (published_at IS NULL);

CREATE TRIGGER outbox_keep_published BEFORE UPDATE ON events.outbox FOR EACH ROW WHEN (((old.published_at IS NOT NULL) AND (new.published_at IS DISTINCT FROM old.published_at))) EXECUTE FUNCTION events.outbox_keep_published();

CREATE TRIGGER outbox_keep_retry_count BEFORE UPDATE ON events.outbox FOR EACH ROW WHEN ((new.retry_count < old.retry_count)) EXECUTE FUNCTION events.outbox_keep_retry_count();

CREATE TRIGGER outbox_notify AFTER INSERT ON events.outbox REFERENCING NEW TABLE AS new_rows FOR EACH STATEMENT EXECUTE FUNCTION events.outbox_notify();

ALTER TABLE ONLY events.outbox_delivery
    ADD CONSTRAINT outbox_delivery_outbox_id_fkey FOREIGN KEY (outbox_id) REFERENCES events.outbox(id) ON DELETE CASCADE;

