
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
    FROM sha256(decode('5f247d1b53064155b2347b437821234e', 'hex') || convert_to(aggregate_type || '/' || key, 'UTF8')) AS hash
$_$;

CREATE FUNCTION events.cancel(key text) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    DELETE FROM events.outbox_scheduled s WHERE s.key = cancel.key;
    RETURN FOUND;
END
$$;

CREATE FUNCTION events.outbox_check_owed() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    plain RECORD;
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox_owed') THEN
        RETURN NEW;
    END IF;
    IF NEW.subscriber = '' THEN
        RETURN CASE WHEN NOT EXISTS (
            SELECT FROM (SELECT o.event_type FROM events.outbox o WHERE o.id = ANY (ARRAY[NEW.outbox_id]) ORDER BY o.id OFFSET 0) e, events.outbox_subscriber s
            WHERE s.group_name <> '' AND e.event_type LIKE ANY (s.patterns)) THEN NEW END;
    END IF;
    SELECT w.ctid AS place, w.retry_count, w.last_error, w.next_retry_at INTO plain FROM events.outbox_owed w
    WHERE w.outbox_id = ANY (ARRAY[NEW.outbox_id]) AND w.subscriber || '' = NEW.subscriber AND NOT w.onward
    ORDER BY w.outbox_id FOR UPDATE;
    IF FOUND THEN
        DELETE FROM events.outbox_owed w WHERE w.ctid = plain.place;
    END IF;
    IF plain.next_retry_at < 'infinity' THEN
        NEW.retry_count := plain.retry_count;
        NEW.last_error := plain.last_error;
        NEW.next_retry_at := plain.next_retry_at;
    END IF;
    RETURN NEW;
END
$$;

CREATE FUNCTION events.outbox_clear_marks() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    b RECORD;
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox') THEN -- the former table after a swap
        RETURN NULL;
    END IF;
    IF TG_OP = 'TRUNCATE' THEN
        DELETE FROM events.outbox_mark;
        DELETE FROM events.outbox_receipt;
        RETURN NULL;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_mark) THEN
        FOR b IN
            SELECT s.name, g.block, g.bits
            FROM events.outbox_subscriber s,
                 (SELECT id >> 10 AS block, bit_or(set_bit(0::bit(1024), (id & 1023)::int, 1)) AS bits FROM gone GROUP BY 1) g
            ORDER BY 1, 2
        LOOP
            UPDATE events.outbox_mark m SET bits = m.bits & ~b.bits
            WHERE m.subscriber = b.name AND m.block = b.block AND bit_count(m.bits & b.bits) > 0;
            DELETE FROM events.outbox_mark m WHERE m.subscriber = b.name AND m.block = b.block AND bit_count(m.bits) = 0;
        END LOOP;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_receipt) THEN
        DELETE FROM events.outbox_receipt r WHERE r.outbox_id = ANY (ARRAY(SELECT id FROM gone));
    END IF;
    RETURN NULL;
END
$$;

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
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE EXCEPTION 'events.outbox_complete needs a transaction that is READ COMMITTED' USING ERRCODE = 'feature_not_supported';
    END IF;
    IF NOT EXISTS (SELECT FROM events.outbox o WHERE o.id = ANY (ARRAY[event_id]) ORDER BY o.id OFFSET 0) THEN
        RAISE EXCEPTION 'event % does not exist in database %', event_id, current_database() USING ERRCODE = 'no_data_found';
    END IF;
    INSERT INTO events.outbox_receipt (outbox_id, subscriber) VALUES (event_id, subscriber_name) ON CONFLICT DO NOTHING;
    first := FOUND;
    SELECT m.namespace, first AND EXISTS (
        SELECT FROM events.outbox o
        WHERE o.id = ANY (ARRAY[event_id])
          AND ((o.published_at IS NULL OR EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.name = subscriber_name AND s.group_name <> ''))
               AND NOT EXISTS (SELECT FROM events.outbox_mark k
                               WHERE k.subscriber = subscriber_name AND k.block = event_id >> 10 AND get_bit(k.bits, (event_id & 1023)::int) = 1)
               OR EXISTS (SELECT FROM events.outbox_owed w
                          WHERE w.aggregate_type = ANY (ARRAY[o.aggregate_type]) AND w.aggregate_id = o.aggregate_id AND w.subscriber = subscriber_name
                            AND w.next_retry_at < 'infinity' AND (w.outbox_id = o.id OR w.onward AND w.outbox_id < o.id)
                          ORDER BY w.aggregate_type OFFSET 0))
        ORDER BY o.id OFFSET 0)
    INTO namespace, first
    FROM events.outbox_meta m;
END
$$;

CREATE FUNCTION events.outbox_keep_owed() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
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

CREATE FUNCTION events.outbox_move_due(OUT moved integer, OUT refused integer, OUT more boolean, OUT next_at timestamp with time zone) RETURNS record
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET lock_timeout TO '10s'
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
    SET CONSTRAINTS ALL IMMEDIATE; -- a refusal at COMMIT would not say which event it means
    keys := ARRAY(
        SELECT b.key FROM (
            SELECT d.key, sum(d.bytes) OVER (ROWS UNBOUNDED PRECEDING) - d.bytes AS bytes_before FROM (
                SELECT s.key, pg_column_size(s.payload) AS bytes FROM events.outbox_scheduled s
                WHERE COALESCE(s.retry_at, s.due_at) <= now()
                ORDER BY COALESCE(s.retry_at, s.due_at), s.due_at, s.scheduled_at
                LIMIT 1000 FOR UPDATE SKIP LOCKED) d) b
        WHERE b.bytes_before < 16 << 20);
    size := cardinality(keys);
    WHILE keys <> '{}' LOOP
        BEGIN
            WITH due AS (DELETE FROM events.outbox_scheduled s WHERE s.key = ANY (keys[:size]) RETURNING s.*)
            INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
            SELECT d.aggregate_type, d.aggregate_id, d.event_type, d.payload FROM due d ORDER BY d.due_at, d.scheduled_at;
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
                    keys := keys[:50];
                    CONTINUE;
                END IF;
                UPDATE events.outbox_scheduled s
                SET last_error = left(SQLERRM, 1000), retry_at = clock_timestamp() + LEAST(GREATEST(now() - s.due_at, '5 s'), '5 min')
                WHERE s.key = keys[1];
                refused := refused + 1;
        END;
        keys := keys[size + 1:];
    END LOOP;

    SELECT COALESCE(min(COALESCE(s.retry_at, s.due_at)) <= now(), false) INTO more FROM events.outbox_scheduled s;
    SELECT min(COALESCE(s.retry_at, s.due_at)) INTO next_at FROM events.outbox_scheduled s WHERE COALESCE(s.retry_at, s.due_at) > now();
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
    AS $$SELECT 18$$;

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

CREATE FUNCTION events.outbox_settle(first_ids bigint[], last_ids bigint[], identities bytea, server timestamp with time zone, mark_subscribers text[], mark_blocks bigint[], mark_bits text[], owed_ids bigint[], subscribers text[], old_counts integer[], new_counts integer[], delays_us bigint[], errors text[]) RETURNS TABLE(event_id bigint, subscriber_name text, due_at timestamp with time zone)
    LANGUAGE plpgsql
    SET lock_timeout TO '1s'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    AS $$
DECLARE
    r RECORD;
    owed TID[];
BEGIN
    IF cardinality(owed_ids) > 0 THEN
        PERFORM FROM events.outbox e
        WHERE e.id = ANY (ARRAY(SELECT o.id FROM unnest(owed_ids, old_counts, delays_us) o (id, old_count, delay_us)
                                WHERE o.old_count < 0 AND o.delay_us > -2))
        ORDER BY e.id FOR KEY SHARE;
    END IF;

    IF server <> pg_postmaster_start_time() OR identities <> (
        SELECT COALESCE(string_agg(timestamptz_send(COALESCE(e.occurred_at, '-infinity')) || uuid_send(e.aggregate_id), ''), '')
        FROM unnest(first_ids, last_ids) s (first_id, last_id),
             LATERAL (SELECT i.occurred_at, i.aggregate_id FROM events.outbox i
                      WHERE i.id BETWEEN s.first_id AND s.last_id ORDER BY i.id OFFSET 0) e)
    THEN
        RETURN NEXT;
        RETURN;
    END IF;

    IF cardinality(owed_ids) > 0 THEN
        PERFORM (SELECT true FROM events.outbox_owed w
                 WHERE w.outbox_id = ANY (ARRAY[o.id]) AND w.subscriber || '' = o.name ORDER BY w.outbox_id FOR UPDATE)
        FROM unnest(owed_ids, subscribers) o (id, name);
        -- Two workers can have one event for a moment. The second one must see the first one's outcome.
        INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
        SELECT b.name, b.block, 0::bit(1024)
        FROM unnest(mark_subscribers, mark_blocks) b (name, block) JOIN events.outbox_subscriber s ON s.name = b.name
        ORDER BY 1, 2
        ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits WHERE false;
        owed := ARRAY(SELECT (SELECT w.ctid FROM events.outbox_owed w
                              WHERE w.outbox_id = ANY (ARRAY[o.id]) AND w.subscriber || '' = o.name ORDER BY w.outbox_id FOR UPDATE)
                      FROM unnest(owed_ids, subscribers) o (id, name));

        FOR r IN
            SELECT o.*, CASE WHEN o.delay_us < 0 THEN 'infinity' ELSE now() + o.delay_us * interval '1 microsecond' END AS due
            FROM unnest(owed_ids, subscribers, owed, old_counts, new_counts, delays_us, errors)
                 o (id, name, place, old_count, new_count, delay_us, error)
        LOOP
            IF r.delay_us = -2 THEN
                DELETE FROM events.outbox_owed w
                WHERE w.ctid = r.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward;
                DELETE FROM events.outbox_receipt c WHERE c.outbox_id = r.id AND c.subscriber = r.name;
                CONTINUE;
            END IF;
            UPDATE events.outbox_owed w
            SET retry_count = r.new_count, last_error = r.error, next_retry_at = r.due
            WHERE w.ctid = r.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward
              AND w.retry_count = r.old_count;
            IF NOT FOUND THEN -- the first failure, or a failover has lost the owed row
                INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
                SELECT e.id, r.name, e.aggregate_type, e.aggregate_id, false, r.new_count, r.error, r.due
                FROM (SELECT * FROM events.outbox i WHERE i.id = ANY (ARRAY[r.id]) ORDER BY i.id OFFSET 0) e
                WHERE CASE r.name
                    WHEN '' THEN e.published_at IS NULL AND NOT EXISTS (
                        SELECT FROM events.outbox_subscriber s
                        WHERE e.event_type LIKE ANY (s.patterns) AND (s.group_name <> '' OR s.missing_since IS NULL))
                    ELSE COALESCE((SELECT get_bit(m.bits, (r.id & 1023)::int) = 0 FROM events.outbox_mark m
                                   WHERE m.subscriber = r.name AND m.block = r.id >> 10), true)
                         AND (e.published_at IS NULL OR cardinality(mark_blocks) > 0) END
                ON CONFLICT (outbox_id, subscriber) DO NOTHING;
            END IF;
            IF FOUND THEN
                event_id := r.id;
                subscriber_name := r.name;
                due_at := r.due;
                RETURN NEXT;
            END IF;
        END LOOP;
    END IF;

    INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
    SELECT b.name, b.block, ('x' || b.bits)::bit(1024)
    FROM unnest(mark_subscribers, mark_blocks, mark_bits) b (name, block, bits) JOIN events.outbox_subscriber s ON s.name = b.name
    ORDER BY 1, 2
    ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits | EXCLUDED.bits;
END
$$;

CREATE FUNCTION events.outbox_unmarked(subscriber_name text, from_id bigint, to_id bigint, most integer) RETURNS TABLE(first_id bigint, last_id bigint)
    LANGUAGE plpgsql STABLE STRICT ROWS 1
    SET enable_sort TO 'off'
    SET jit TO 'off'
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
        SELECT m.block << 10, CASE WHEN bit_count(m.bits) < 1024 THEN convert_to(m.bits::text || '0', 'SQL_ASCII') END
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

CREATE FUNCTION events.publish(aggregate_type text, aggregate_id anyelement, event_type text, data jsonb DEFAULT 'null'::jsonb, version integer DEFAULT 1, correlation_id text DEFAULT NULL::text, causation_id text DEFAULT NULL::text, traceparent text DEFAULT NULL::text) RETURNS bigint
    LANGUAGE sql
    AS $$
    SELECT events.publish(aggregate_type, aggregate_id::text, event_type, data, version, correlation_id, causation_id, traceparent)
$$;

CREATE FUNCTION events.publish(aggregate_type text, aggregate_id text, event_type text, data jsonb DEFAULT 'null'::jsonb, version integer DEFAULT 1, correlation_id text DEFAULT NULL::text, causation_id text DEFAULT NULL::text, traceparent text DEFAULT NULL::text) RETURNS bigint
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

CREATE FUNCTION events.schedule(key text, at timestamp with time zone, aggregate_type text, aggregate_id anyelement, event_type text, data jsonb DEFAULT 'null'::jsonb, version integer DEFAULT 1, correlation_id text DEFAULT NULL::text, causation_id text DEFAULT NULL::text, traceparent text DEFAULT NULL::text) RETURNS text
    LANGUAGE sql
    AS $$
    SELECT events.schedule(key, at, aggregate_type, aggregate_id::text, event_type, data, version, correlation_id, causation_id, traceparent)
$$;

CREATE FUNCTION events.schedule(key text, at timestamp with time zone, aggregate_type text, aggregate_id text, event_type text, data jsonb DEFAULT 'null'::jsonb, version integer DEFAULT 1, correlation_id text DEFAULT NULL::text, causation_id text DEFAULT NULL::text, traceparent text DEFAULT NULL::text) RETURNS text
    LANGUAGE plpgsql
    AS $$
#variable_conflict use_column
DECLARE
    chosen TEXT := COALESCE(NULLIF(key, ''), gen_random_uuid()::text);
    about UUID := events.aggregate_id(aggregate_type, aggregate_id);
    envelope JSONB := jsonb_build_object(
        'version', version, 'data', COALESCE(data, 'null'),
        'metadata', jsonb_strip_nulls(jsonb_build_object(
            'publisher', NULLIF(current_setting('application_name'), ''), 'correlation_id', correlation_id, 'causation_id', causation_id,
            'traceparent', traceparent, 'aggregate_key', CASE WHEN about::text <> lower(aggregate_id) THEN aggregate_id END)));
BEGIN
    IF (aggregate_type <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1) IS NOT TRUE THEN
        RAISE EXCEPTION 'events.schedule needs an aggregate_type, an aggregate_id, an event_type and a version from 1 on'
            USING ERRCODE = 'invalid_parameter_value';
    ELSIF (at >= '0001-01-01Z' AND at < '10000-01-01Z') IS NOT TRUE THEN
        RAISE EXCEPTION 'events.schedule needs a time in the years 1 to 9999' USING ERRCODE = 'invalid_parameter_value';
    ELSIF GREATEST(octet_length(key), octet_length(aggregate_type), octet_length(event_type)) > 2048 THEN
        RAISE EXCEPTION 'events.schedule takes at most 2048 bytes as key, aggregate_type or event_type' USING ERRCODE = 'invalid_parameter_value';
    END IF;
    -- EXCLUDED would need the privilege to read payloads.
    INSERT INTO events.outbox_scheduled (key, due_at, aggregate_type, aggregate_id, event_type, payload)
    VALUES (chosen, at, schedule.aggregate_type, about, schedule.event_type, envelope)
    ON CONFLICT (key) DO UPDATE
    SET due_at = at, aggregate_type = schedule.aggregate_type, aggregate_id = about, event_type = schedule.event_type, payload = envelope,
        scheduled_at = DEFAULT, retry_at = NULL, last_error = NULL;
    RETURN chosen;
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

ALTER TABLE ONLY events.outbox_discarded REPLICA IDENTITY FULL;

CREATE TABLE events.outbox_group (
    name text NOT NULL,
    number smallint NOT NULL,
    stamps boolean DEFAULT false NOT NULL
);

CREATE SEQUENCE events.outbox_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;

ALTER SEQUENCE events.outbox_id_seq OWNED BY events.outbox.id;

CREATE TABLE events.outbox_mark (
    subscriber text NOT NULL,
    block bigint NOT NULL,
    bits bit(1024) NOT NULL
)
WITH (fillfactor='50');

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

CREATE TABLE events.outbox_scheduled (
    key text NOT NULL,
    due_at timestamp with time zone NOT NULL,
    scheduled_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    aggregate_type text NOT NULL,
    aggregate_id uuid NOT NULL,
    event_type text NOT NULL,
    payload jsonb NOT NULL,
    retry_at timestamp with time zone,
    last_error text,
    CONSTRAINT outbox_scheduled_due_at_check CHECK (isfinite(due_at))
)
WITH (autovacuum_vacuum_scale_factor='0.02');

CREATE TABLE events.outbox_subscriber (
    name text NOT NULL,
    paused_at timestamp with time zone,
    group_name text DEFAULT ''::text NOT NULL,
    types text[],
    patterns text[] DEFAULT '{%}'::text[] NOT NULL,
    since timestamp with time zone DEFAULT 'infinity'::timestamp with time zone NOT NULL,
    walked bigint,
    missing_since timestamp with time zone,
    erasures bigint DEFAULT 0 NOT NULL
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
	(1, 'archived', '0d111f56-9649-85f5-62aa-aaf9d2980787', 'Paid', '{"data": {"name": "Müller"}, "version": 1}', '2026-12-26 00:49:07.79084+00', '2026-12-26 00:49:08.094109+00', 0, NULL, NULL, '2026-12-26 00:49:08.094109+00'),
	(2, 'archived', '0d111f56-9649-85f5-62aa-aaf9d2980787', 'Paid', '{"data": {"name": "Müller"}, "version": 1}', '2026-12-26 00:49:09.982817+00', '2026-12-26 00:49:10.119153+00', 0, NULL, NULL, '2026-12-26 00:49:10.119153+00'),
	(3, 'discarded', '94708897-ec9d-b864-7dfe-695714c98e46', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2026-12-26 00:49:12.119343+00', '2026-12-26 00:49:12.232558+00', 0, NULL, NULL, '2026-12-26 00:49:12.232558+00'),
	(4, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:14.269938+00', '2026-12-26 00:49:14.381873+00', 0, NULL, NULL, '2026-12-26 00:49:14.381873+00'),
	(5, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {"mail": "ok", "ledger": "ok"}, "version": 1}', '2026-12-26 00:49:16.275175+00', '2026-12-26 00:49:16.286175+00', 0, NULL, NULL, '2026-12-26 00:49:16.286175+00'),
	(6, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:16.277111+00', '2026-12-26 00:49:16.387312+00', 0, NULL, NULL, '2026-12-26 00:49:16.387312+00'),
	(7, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:18.278858+00', '2026-12-26 00:49:18.384591+00', 0, NULL, NULL, '2026-12-26 00:49:18.384591+00'),
	(8, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {"mail": "ok", "ledger": "retry"}, "version": 1}', '2026-12-26 00:49:20.281152+00', '2026-12-26 00:49:20.414628+00', 0, NULL, NULL, '2026-12-26 00:49:20.414628+00'),
	(10, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:22.311677+00', '2026-12-26 00:49:22.422851+00', 0, NULL, NULL, '2026-12-26 00:49:22.422851+00'),
	(11, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {"mail": "ok", "ledger": "dead"}, "version": 1}', '2026-12-26 00:49:24.319172+00', '2026-12-26 00:49:24.428976+00', 0, NULL, NULL, '2026-12-26 00:49:24.428976+00'),
	(12, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:24.321653+00', '2026-12-26 00:49:24.428976+00', 0, NULL, NULL, '2026-12-26 00:49:24.428976+00'),
	(13, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {"mail": "ok"}, "version": 1}', '2026-12-26 00:49:26.325192+00', '2026-12-26 00:49:26.430734+00', 0, NULL, NULL, '2026-12-26 00:49:26.430734+00'),
	(14, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {}, "version": 1}', '2026-12-26 00:49:26.327077+00', '2026-12-26 00:49:26.430734+00', 0, NULL, NULL, '2026-12-26 00:49:26.430734+00'),
	(15, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:28.336801+00', '2026-12-26 00:49:28.449049+00', 0, NULL, NULL, '2026-12-26 00:49:28.449049+00'),
	(16, 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', 'Paid', '{"data": {"mail": "retry", "ledger": "ok"}, "version": 1}', '2026-12-26 00:49:30.33884+00', '2026-12-26 00:49:30.454947+00', 0, NULL, NULL, '2026-12-26 00:49:30.454947+00'),
	(18, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:32.351107+00', '2026-12-26 00:49:32.468378+00', 0, NULL, NULL, '2026-12-26 00:49:32.468378+00'),
	(19, 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', 'Paid', '{"data": {"mail": "retry", "ledger": "retry"}, "version": 1}', '2026-12-26 00:49:34.358052+00', '2026-12-26 00:49:34.47337+00', 0, NULL, NULL, '2026-12-26 00:49:34.47337+00'),
	(21, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:36.361586+00', '2026-12-26 00:49:36.468709+00', 0, NULL, NULL, '2026-12-26 00:49:36.468709+00'),
	(22, 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', 'Paid', '{"data": {"mail": "retry", "ledger": "dead"}, "version": 1}', '2026-12-26 00:49:38.36662+00', '2026-12-26 00:49:38.392563+00', 0, NULL, NULL, '2026-12-26 00:49:38.392563+00'),
	(24, 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', 'Greeted', '{"data": {"mail": "retry"}, "version": 1}', '2026-12-26 00:49:40.376105+00', '2026-12-26 00:49:40.930766+00', 0, NULL, NULL, '2026-12-26 00:49:40.930766+00'),
	(26, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:42.847902+00', '2026-12-26 00:49:42.960533+00', 0, NULL, NULL, '2026-12-26 00:49:42.960533+00'),
	(27, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {"mail": "dead", "ledger": "ok"}, "version": 1}', '2026-12-26 00:49:44.849907+00', '2026-12-26 00:49:44.963991+00', 0, NULL, NULL, '2026-12-26 00:49:44.963991+00'),
	(28, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:44.852443+00', '2026-12-26 00:49:44.963991+00', 0, NULL, NULL, '2026-12-26 00:49:44.963991+00'),
	(29, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:46.855117+00', '2026-12-26 00:49:46.960574+00', 0, NULL, NULL, '2026-12-26 00:49:46.960574+00'),
	(30, 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', 'Paid', '{"data": {"mail": "dead", "ledger": "retry"}, "version": 1}', '2026-12-26 00:49:48.858281+00', '2026-12-26 00:49:48.969992+00', 0, NULL, NULL, '2026-12-26 00:49:48.969992+00'),
	(32, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:50.867551+00', '2026-12-26 00:49:50.976879+00', 0, NULL, NULL, '2026-12-26 00:49:50.976879+00'),
	(33, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2026-12-26 00:49:52.870682+00', '2026-12-26 00:49:52.879084+00', 0, NULL, NULL, '2026-12-26 00:49:52.879084+00'),
	(34, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:52.872079+00', '2026-12-26 00:49:52.979467+00', 0, NULL, NULL, '2026-12-26 00:49:52.979467+00'),
	(35, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {"mail": "dead"}, "version": 1}', '2026-12-26 00:49:54.87438+00', '2026-12-26 00:49:54.887817+00', 0, NULL, NULL, '2026-12-26 00:49:54.887817+00'),
	(36, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {}, "version": 1}', '2026-12-26 00:49:54.88318+00', '2026-12-26 00:49:54.988387+00', 0, NULL, NULL, '2026-12-26 00:49:54.988387+00'),
	(37, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:50:01.047828+00', '2026-12-26 00:50:01.165904+00', 0, NULL, NULL, '2026-12-26 00:50:01.165904+00'),
	(38, 'search-ok', '6b14cc49-4d34-7d65-bc97-b7f5e0f9f943', 'Paid', '{"data": {"search/index": "ok"}, "version": 1}', '2026-12-26 00:50:03.05504+00', '2026-12-26 00:50:03.164354+00', 0, NULL, NULL, '2026-12-26 00:50:03.164354+00'),
	(39, 'search-ok', '6b14cc49-4d34-7d65-bc97-b7f5e0f9f943', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:50:03.056768+00', '2026-12-26 00:50:03.164354+00', 0, NULL, NULL, '2026-12-26 00:50:03.164354+00'),
	(40, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:50:05.059971+00', '2026-12-26 00:50:05.182844+00', 0, NULL, NULL, '2026-12-26 00:50:05.182844+00'),
	(41, 'search-retry', '72d9e8cd-cdd7-5ffe-1fe8-1a220d13bc19', 'Paid', '{"data": {"search/index": "retry"}, "version": 1}', '2026-12-26 00:50:07.06808+00', '2026-12-26 00:50:07.202316+00', 0, NULL, NULL, '2026-12-26 00:50:07.202316+00'),
	(42, 'search-retry', '72d9e8cd-cdd7-5ffe-1fe8-1a220d13bc19', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:50:07.0755+00', '2026-12-26 00:50:07.202316+00', 0, NULL, NULL, '2026-12-26 00:50:07.202316+00'),
	(43, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:50:09.080067+00', '2026-12-26 00:50:09.186391+00', 0, NULL, NULL, '2026-12-26 00:50:09.186391+00'),
	(44, 'search-dead', '4ba69201-b946-42b6-39d5-0b838c4d05cc', 'Paid', '{"data": {"search/index": "dead"}, "version": 1}', '2026-12-26 00:50:11.083232+00', '2026-12-26 00:50:11.432268+00', 0, NULL, NULL, '2026-12-26 00:50:11.432268+00'),
	(45, 'search-dead', '4ba69201-b946-42b6-39d5-0b838c4d05cc', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:50:11.302038+00', '2026-12-26 00:50:11.432268+00', 0, NULL, NULL, '2026-12-26 00:50:11.432268+00'),
	(46, 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', 'Paid', '{"data": {"ledger": "committed"}, "version": 1}', '2026-12-26 00:50:13.349922+00', '2026-12-26 00:50:13.458901+00', 0, NULL, NULL, '2026-12-26 00:50:13.458901+00');

INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, occurred_at, published_at, retry_count, last_error, next_retry_at) VALUES
	(3, 'discarded', '94708897-ec9d-b864-7dfe-695714c98e46', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2026-12-26 00:49:12.119343+00', '2026-12-26 00:49:12.232558+00', 0, NULL, NULL),
	(4, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:14.269938+00', '2026-12-26 00:49:14.381873+00', 0, NULL, NULL),
	(5, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {"mail": "ok", "ledger": "ok"}, "version": 1}', '2026-12-26 00:49:16.275175+00', '2026-12-26 00:49:16.286175+00', 0, NULL, NULL),
	(6, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:16.277111+00', '2026-12-26 00:49:16.387312+00', 0, NULL, NULL),
	(7, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:18.278858+00', '2026-12-26 00:49:18.384591+00', 0, NULL, NULL),
	(9, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:20.29461+00', NULL, 0, NULL, NULL),
	(8, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {"mail": "ok", "ledger": "retry"}, "version": 1}', '2026-12-26 00:49:20.281152+00', '2026-12-26 00:49:20.414628+00', 0, NULL, NULL),
	(10, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:22.311677+00', '2026-12-26 00:49:22.422851+00', 0, NULL, NULL),
	(11, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {"mail": "ok", "ledger": "dead"}, "version": 1}', '2026-12-26 00:49:24.319172+00', '2026-12-26 00:49:24.428976+00', 0, NULL, NULL),
	(12, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:24.321653+00', '2026-12-26 00:49:24.428976+00', 0, NULL, NULL),
	(13, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {"mail": "ok"}, "version": 1}', '2026-12-26 00:49:26.325192+00', '2026-12-26 00:49:26.430734+00', 0, NULL, NULL),
	(14, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {}, "version": 1}', '2026-12-26 00:49:26.327077+00', '2026-12-26 00:49:26.430734+00', 0, NULL, NULL),
	(15, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:28.336801+00', '2026-12-26 00:49:28.449049+00', 0, NULL, NULL),
	(17, 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:30.343028+00', NULL, 0, NULL, NULL),
	(16, 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', 'Paid', '{"data": {"mail": "retry", "ledger": "ok"}, "version": 1}', '2026-12-26 00:49:30.33884+00', '2026-12-26 00:49:30.454947+00', 0, NULL, NULL),
	(18, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:32.351107+00', '2026-12-26 00:49:32.468378+00', 0, NULL, NULL),
	(20, 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:34.359441+00', NULL, 0, NULL, NULL),
	(19, 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', 'Paid', '{"data": {"mail": "retry", "ledger": "retry"}, "version": 1}', '2026-12-26 00:49:34.358052+00', '2026-12-26 00:49:34.47337+00', 0, NULL, NULL),
	(21, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:36.361586+00', '2026-12-26 00:49:36.468709+00', 0, NULL, NULL),
	(23, 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:38.371447+00', NULL, 0, NULL, NULL),
	(22, 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', 'Paid', '{"data": {"mail": "retry", "ledger": "dead"}, "version": 1}', '2026-12-26 00:49:38.36662+00', '2026-12-26 00:49:38.392563+00', 0, NULL, NULL),
	(25, 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', 'Greeted', '{"data": {}, "version": 1}', '2026-12-26 00:49:40.827321+00', NULL, 0, NULL, NULL),
	(24, 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', 'Greeted', '{"data": {"mail": "retry"}, "version": 1}', '2026-12-26 00:49:40.376105+00', '2026-12-26 00:49:40.930766+00', 0, NULL, NULL),
	(26, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:42.847902+00', '2026-12-26 00:49:42.960533+00', 0, NULL, NULL),
	(27, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {"mail": "dead", "ledger": "ok"}, "version": 1}', '2026-12-26 00:49:44.849907+00', '2026-12-26 00:49:44.963991+00', 0, NULL, NULL),
	(28, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:44.852443+00', '2026-12-26 00:49:44.963991+00', 0, NULL, NULL),
	(29, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:46.855117+00', '2026-12-26 00:49:46.960574+00', 0, NULL, NULL),
	(31, 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:48.860812+00', NULL, 0, NULL, NULL),
	(30, 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', 'Paid', '{"data": {"mail": "dead", "ledger": "retry"}, "version": 1}', '2026-12-26 00:49:48.858281+00', '2026-12-26 00:49:48.969992+00', 0, NULL, NULL),
	(32, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:50.867551+00', '2026-12-26 00:49:50.976879+00', 0, NULL, NULL),
	(33, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2026-12-26 00:49:52.870682+00', '2026-12-26 00:49:52.879084+00', 0, NULL, NULL),
	(34, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:49:52.872079+00', '2026-12-26 00:49:52.979467+00', 0, NULL, NULL),
	(35, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {"mail": "dead"}, "version": 1}', '2026-12-26 00:49:54.87438+00', '2026-12-26 00:49:54.887817+00', 0, NULL, NULL),
	(36, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {}, "version": 1}', '2026-12-26 00:49:54.88318+00', '2026-12-26 00:49:54.988387+00', 0, NULL, NULL),
	(37, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:50:01.047828+00', '2026-12-26 00:50:01.165904+00', 0, NULL, NULL),
	(38, 'search-ok', '6b14cc49-4d34-7d65-bc97-b7f5e0f9f943', 'Paid', '{"data": {"search/index": "ok"}, "version": 1}', '2026-12-26 00:50:03.05504+00', '2026-12-26 00:50:03.164354+00', 0, NULL, NULL),
	(39, 'search-ok', '6b14cc49-4d34-7d65-bc97-b7f5e0f9f943', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:50:03.056768+00', '2026-12-26 00:50:03.164354+00', 0, NULL, NULL),
	(40, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:50:05.059971+00', '2026-12-26 00:50:05.182844+00', 0, NULL, NULL),
	(41, 'search-retry', '72d9e8cd-cdd7-5ffe-1fe8-1a220d13bc19', 'Paid', '{"data": {"search/index": "retry"}, "version": 1}', '2026-12-26 00:50:07.06808+00', '2026-12-26 00:50:07.202316+00', 0, NULL, NULL),
	(42, 'search-retry', '72d9e8cd-cdd7-5ffe-1fe8-1a220d13bc19', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:50:07.0755+00', '2026-12-26 00:50:07.202316+00', 0, NULL, NULL),
	(43, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:50:09.080067+00', '2026-12-26 00:50:09.186391+00', 0, NULL, NULL),
	(44, 'search-dead', '4ba69201-b946-42b6-39d5-0b838c4d05cc', 'Paid', '{"data": {"search/index": "dead"}, "version": 1}', '2026-12-26 00:50:11.083232+00', '2026-12-26 00:50:11.432268+00', 0, NULL, NULL),
	(45, 'search-dead', '4ba69201-b946-42b6-39d5-0b838c4d05cc', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:50:11.302038+00', '2026-12-26 00:50:11.432268+00', 0, NULL, NULL),
	(47, 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:50:13.352615+00', NULL, 0, NULL, NULL),
	(46, 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', 'Paid', '{"data": {"ledger": "committed"}, "version": 1}', '2026-12-26 00:50:13.349922+00', '2026-12-26 00:50:13.458901+00', 0, NULL, NULL),
	(48, 'paused', 'd13c3f7b-aed5-7676-8b11-a714ef4d90e2', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:50:15.451136+00', NULL, 0, NULL, NULL),
	(49, 'paused', 'd13c3f7b-aed5-7676-8b11-a714ef4d90e2', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:50:15.453136+00', NULL, 0, NULL, NULL),
	(50, 'paused', 'd13c3f7b-aed5-7676-8b11-a714ef4d90e2', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:50:15.455189+00', NULL, 0, NULL, NULL),
	(51, '/shop', '51109f85-e522-8da3-af06-9ae35fe945b7', 'Paid', '{"data": {}, "version": 1, "metadata": {"source": "/shop", "causation_id": "1"}}', '2026-12-26 00:50:17.459747+00', NULL, 0, NULL, NULL),
	(52, 'scheduled', 'f219deb0-263f-89ea-9798-7910048cf7ca', 'Paid', '{"data": {}, "version": 1, "metadata": {"aggregate_key": "moved"}}', '2026-12-26 00:50:17.733194+00', NULL, 0, NULL, NULL),
	(54, 'pending', '7c6c2e5d-48ab-37a0-07cb-f70d3ea25fa4', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:50:26.842641+00', NULL, 0, NULL, NULL),
	(55, 'pending', '7c6c2e5d-48ab-37a0-07cb-f70d3ea25fa4', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:50:26.851474+00', NULL, 0, NULL, NULL),
	(56, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {}, "version": 1}', '2026-12-26 00:50:28.855759+00', NULL, 0, NULL, NULL);

INSERT INTO events.outbox_action (id, done_at, verb, operator, about, outbox_ids, subscribers) VALUES
	('95a0fc8d-8795-4b23-bf0b-eec8e2c33727', '2026-12-26 00:49:14.263266+00', 'discard', 'root@vm', 'dead letters', '{3,3}', '{ledger,mail}'),
	('5cb24405-a209-49d1-b890-ea91ec64ef83', '2026-12-26 00:49:59.030546+00', 'replay', 'postgres', 'reports/totals', '{}', '{}'),
	('76c74caa-663a-4ad8-a537-78d5005fe2b5', '2026-12-26 00:50:15.439696+00', 'pause', 'root@vm', 'mail', '{}', '{}'),
	('e7fb748c-f227-4003-92c1-c8f9ba80e8cb', '2026-12-26 00:50:26.792206+00', 'erase', 'root@vm', 'customer/e42575c5-1f3b-8484-a42a-6cadc9f15cbf', '{}', '{}');

INSERT INTO events.outbox_attempt (outbox_id, subscriber, ended_at, took_us, error) VALUES
	(3, 'mail', '2026-12-26 00:49:12.123629+00', 1095, 'refused'),
	(3, 'ledger', '2026-12-26 00:49:12.130908+00', 8480, 'refused'),
	(8, 'ledger', '2026-12-26 00:49:20.317483+00', 28448, 'busy'),
	(11, 'ledger', '2026-12-26 00:49:24.324407+00', 1480, 'refused'),
	(16, 'mail', '2026-12-26 00:49:30.344682+00', 3185, 'busy'),
	(19, 'ledger', '2026-12-26 00:49:34.362+00', 1542, 'busy'),
	(19, 'mail', '2026-12-26 00:49:34.362131+00', 1768, 'busy'),
	(22, 'ledger', '2026-12-26 00:49:38.373845+00', 2501, 'refused'),
	(22, 'mail', '2026-12-26 00:49:38.374021+00', 2713, 'busy'),
	(24, 'mail', '2026-12-26 00:49:40.847067+00', 19095, 'busy'),
	(27, 'mail', '2026-12-26 00:49:44.855908+00', 3639, 'refused'),
	(30, 'mail', '2026-12-26 00:49:48.864672+00', 3248, 'refused'),
	(30, 'ledger', '2026-12-26 00:49:48.866662+00', 5555, 'busy'),
	(33, 'ledger', '2026-12-26 00:49:52.874867+00', 2165, 'refused'),
	(33, 'mail', '2026-12-26 00:49:52.87492+00', 2350, 'refused'),
	(35, 'mail', '2026-12-26 00:49:54.885125+00', 743, 'refused'),
	(41, 'search/index', '2026-12-26 00:50:07.079479+00', 3961, 'busy'),
	(44, 'search/index', '2026-12-26 00:50:11.324714+00', 22990, 'refused'),
	(46, 'ledger', '2026-12-26 00:50:13.359992+00', 8094, 'busy'),
	(8, 'ledger', '2026-12-26 00:50:21.060623+00', 4258, 'busy');

INSERT INTO events.outbox_group (name, number, stamps) VALUES
	('reports', 1, false),
	('search', 2, false);

INSERT INTO events.outbox_mark (subscriber, block, bits) VALUES
	('ledger', 0, B'0001111110111111111101111111111011111111111111101111100000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('reports/totals', 0, B'0001111111111111111111111111111111111000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('search/index', 0, B'0001111111111111111111111111111111111111110111000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('mail', 0, B'0001111111111111101101101011111111111111111111110000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000');

INSERT INTO events.outbox_meta (singleton, namespace, adopted) VALUES
	(true, 'ae1fc3cd-6ce3-44d5-bd3d-7ac677dc8cb4', false);

INSERT INTO events.outbox_migrations (id, version_id, is_applied, tstamp) VALUES
	(1, 0, true, '2026-12-26 00:49:07.139129'),
	(2, 1, true, '2026-12-26 00:49:07.150825'),
	(3, 2, true, '2026-12-26 00:49:07.183355'),
	(4, 3, true, '2026-12-26 00:49:07.188765'),
	(5, 4, true, '2026-12-26 00:49:07.203876'),
	(6, 5, true, '2026-12-26 00:49:07.216568'),
	(7, 6, true, '2026-12-26 00:49:07.218024'),
	(8, 7, true, '2026-12-26 00:49:07.227688'),
	(9, 8, true, '2026-12-26 00:49:07.233817'),
	(10, 9, true, '2026-12-26 00:49:07.237456'),
	(11, 10, true, '2026-12-26 00:49:07.254755'),
	(12, 11, true, '2026-12-26 00:49:07.261062'),
	(13, 12, true, '2026-12-26 00:49:07.298866'),
	(14, 13, true, '2026-12-26 00:49:07.304007'),
	(15, 14, true, '2026-12-26 00:49:07.367466'),
	(16, 15, true, '2026-12-26 00:49:07.414221'),
	(17, 16, true, '2026-12-26 00:49:07.436279'),
	(18, 17, true, '2026-12-26 00:49:07.483677'),
	(19, 18, true, '2026-12-26 00:49:07.523707');

INSERT INTO events.outbox_minute (minute, worker, counts) VALUES
	('2026-12-26 00:50:00+00', '02ade077-b84b-441f-852e-d29ad5461680', '{"age": {"43": 4, "44": 2, "45": 2, "48": 2, "49": 3, "52": 3, "53": 1, "54": 2, "55": 2, "57": 1, "58": 1, "59": 1, "61": 1, "70": 2}, "took": {"mail": {"40": 1, "42": 1, "44": 1, "46": 1, "48": 1, "51": 2, "52": 1, "53": 1, "55": 1, "58": 1}, "ledger": {"42": 1, "44": 1, "45": 1, "48": 4, "50": 1, "51": 1, "52": 2, "53": 1, "56": 1, "57": 1, "58": 1, "59": 1, "60": 1}}, "calls": {"Paid": {"mail": {"all": 11}, "ledger": {"all": 17, "failed": 3}}}, "retries": [63.550187688, 307.922431751, 922.180526848, 3688.030389972, 11138.641993302, 23019.535986169, 45804.537682802, 90017.679186997, 91378.357726275], "published": 10}'),
	('2026-12-26 00:49:00+00', '02ade077-b84b-441f-852e-d29ad5461680', '{"age": {"42": 3, "43": 3, "44": 14, "45": 8, "46": 6, "47": 3, "48": 4, "49": 2, "50": 2, "51": 4, "52": 4, "54": 1, "55": 1, "57": 1, "70": 2, "74": 1}, "took": {"mail": {"37": 1, "40": 4, "42": 3, "43": 1, "44": 4, "45": 3, "46": 2, "47": 1, "48": 1, "49": 2, "50": 2, "51": 3, "52": 2, "56": 1, "57": 1, "59": 1}, "ledger": {"41": 1, "42": 1, "44": 2, "45": 1, "46": 1, "48": 4, "49": 1, "50": 1, "51": 4, "52": 3, "53": 1, "54": 3, "55": 1, "56": 1, "57": 1, "58": 1}}, "calls": {"Paid": {"mail": {"all": 27, "failed": 7}, "ledger": {"all": 27, "failed": 7}}, "Greeted": {"mail": {"all": 5, "failed": 2}}}, "retries": [63.550187688, 307.922431751, 922.180526848, 3688.030389972, 11138.641993302, 23019.535986169, 45804.537682802, 90017.679186997, 91378.357726275], "published": 30}'),
	('2026-12-26 00:49:00+00', 'ebd2832e-058f-4234-a785-7451c7b3699f', '{"age": {"91": 1, "96": 1, "97": 1, "98": 1, "100": 1}, "took": {"reports/totals": {"40": 1, "45": 1, "48": 1, "49": 2}}, "calls": {"Paid": {"reports/totals": {"all": 5}}}, "retries": [65.046775243, 323.99753996, 902.164337546, 3615.565339764, 11675.417114413, 23559.981090739, 45115.72654233, 91072.028874641, 93063.077893922]}'),
	('2026-12-26 00:50:00+00', 'ea934ca9-f215-4c68-9c81-282156d3b57c', '{"age": {"43": 2, "44": 1, "45": 1, "51": 2, "59": 1, "70": 1, "90": 2, "92": 3, "93": 1, "94": 2, "95": 1, "96": 2, "97": 3, "98": 3, "99": 1, "100": 6, "101": 4}, "took": {"search/index": {"36": 1, "38": 1, "40": 3, "41": 1, "42": 1, "44": 3, "47": 1, "48": 1, "51": 1, "52": 2, "53": 1, "54": 7, "55": 3, "56": 8, "57": 1, "58": 1}}, "calls": {"Paid": {"search/index": {"all": 36, "failed": 2}}}, "retries": [63.013494628, 321.515083789, 908.924370713, 3842.777708394, 11341.635193888, 22838.254617482, 43709.506465275, 86640.945183767, 94495.067895977]}');

INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at) VALUES
	(11, 'ledger', 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', false, 10, 'refused', 'infinity'),
	(16, 'mail', 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', false, 1, 'busy', '2026-12-26 00:50:34.420716+00'),
	(19, 'ledger', 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', false, 1, 'busy', '2026-12-26 00:50:39.745241+00'),
	(19, 'mail', 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', false, 1, 'busy', '2026-12-26 00:50:39.248359+00'),
	(22, 'ledger', 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', false, 10, 'refused', 'infinity'),
	(22, 'mail', 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', false, 1, 'busy', '2026-12-26 00:50:39.189408+00'),
	(24, 'mail', 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', false, 1, 'busy', '2026-12-26 00:50:44.390108+00'),
	(27, 'mail', 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', false, 10, 'refused', 'infinity'),
	(30, 'mail', 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', false, 10, 'refused', 'infinity'),
	(30, 'ledger', 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', false, 1, 'busy', '2026-12-26 00:50:52.280598+00'),
	(33, 'ledger', 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', false, 10, 'refused', 'infinity'),
	(33, 'mail', 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', false, 10, 'refused', 'infinity'),
	(35, 'mail', 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', false, 10, 'refused', 'infinity'),
	(3, 'reports/totals', 'discarded', '94708897-ec9d-b864-7dfe-695714c98e46', true, 0, NULL, '2026-12-26 00:49:59.016245+00'),
	(4, 'reports/totals', 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', true, 0, NULL, '2026-12-26 00:49:59.016245+00'),
	(5, 'reports/totals', 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', true, 0, NULL, '2026-12-26 00:49:59.016245+00'),
	(8, 'reports/totals', 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', true, 0, NULL, '2026-12-26 00:49:59.016245+00'),
	(11, 'reports/totals', 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', true, 0, NULL, '2026-12-26 00:49:59.016245+00'),
	(16, 'reports/totals', 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', true, 0, NULL, '2026-12-26 00:49:59.016245+00'),
	(19, 'reports/totals', 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', true, 0, NULL, '2026-12-26 00:49:59.016245+00'),
	(22, 'reports/totals', 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', true, 0, NULL, '2026-12-26 00:49:59.016245+00'),
	(27, 'reports/totals', 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', true, 0, NULL, '2026-12-26 00:49:59.016245+00'),
	(30, 'reports/totals', 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', true, 0, NULL, '2026-12-26 00:49:59.016245+00'),
	(33, 'reports/totals', 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', true, 0, NULL, '2026-12-26 00:49:59.016245+00'),
	(41, 'search/index', 'search-retry', '72d9e8cd-cdd7-5ffe-1fe8-1a220d13bc19', false, 1, 'busy', '2026-12-26 00:51:08.620419+00'),
	(44, 'search/index', 'search-dead', '4ba69201-b946-42b6-39d5-0b838c4d05cc', false, 10, 'refused', 'infinity'),
	(46, 'ledger', 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', false, 1, 'busy', '2026-12-26 00:51:18.374108+00'),
	(8, 'ledger', 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', false, 2, 'busy', '2026-12-26 00:55:30.304598+00');

INSERT INTO events.outbox_receipt (outbox_id, subscriber) VALUES
	(46, 'ledger');

INSERT INTO events.outbox_received (source, id, received_at) VALUES
	('/shop', '1', '2026-12-26 00:50:17.459747+00');

INSERT INTO events.outbox_scheduled (key, due_at, scheduled_at, aggregate_type, aggregate_id, event_type, payload, retry_at, last_error) VALUES
	('later', '2999-01-01 00:00:00+00', '2026-12-26 00:50:17.475018+00', 'scheduled', 'f3e79cfa-7469-8983-ac84-4fa92282d9c1', 'Paid', '{"data": {}, "version": 1, "metadata": {"aggregate_key": "later"}}', NULL, NULL),
	('much later', '3999-01-01 00:00:00+00', '2026-12-26 00:50:17.475171+00', 'scheduled', '6cb7d515-6356-8800-85b4-13b4e38bbaa4', 'Paid', '{"data": {}, "version": 1, "metadata": {"aggregate_key": "much later"}}', NULL, NULL);

INSERT INTO events.outbox_subscriber (name, paused_at, group_name, types, patterns, since, walked, missing_since, erasures) VALUES
	('ledger', NULL, '', '{Paid}', '{Paid}', 'infinity', NULL, NULL, 2),
	('reports/totals', NULL, 'reports', '{Paid}', '{Paid}', '-infinity', NULL, NULL, 2),
	('search/index', NULL, 'search', '{Paid}', '{Paid}', '-infinity', NULL, NULL, 2),
	('mail', '2026-12-26 00:50:15.437498+00', '', '{*}', '{%}', 'infinity', NULL, NULL, 2);

INSERT INTO events.outbox_type (event_type, aggregate_types, publishers, versions, subscribers, seen_at) VALUES
	('Greeted', '{dead,ok,retry}', '{}', '{1}', '{mail}', '2026-12-26 00:49:57.895599+00'),
	('Paid', '{/shop,archived,between,customer,dead-dead,dead-ok,dead-retry,discarded,ok-dead,ok-ok}', '{/shop}', '{1}', '{mail,ledger,reports/totals,search/index}', '2026-12-26 00:50:26.831941+00');

INSERT INTO public.calls (n, subscriber, event_id, public_id, outcome) VALUES
	(1, 'ledger', 1, '2e268df7-3c8e-5e25-bf7a-3d647d005a43', 'ok'),
	(2, 'mail', 1, '2e268df7-3c8e-5e25-bf7a-3d647d005a43', 'ok'),
	(3, 'ledger', 2, 'c14143e6-0d60-5416-a733-8784ebc536a2', 'ok'),
	(4, 'mail', 2, 'c14143e6-0d60-5416-a733-8784ebc536a2', 'ok'),
	(5, 'mail', 3, '4e1eab26-525f-5e5b-b410-128d3171e1cc', 'dead'),
	(6, 'ledger', 3, '4e1eab26-525f-5e5b-b410-128d3171e1cc', 'dead'),
	(7, 'mail', 4, 'b9a5318c-cb7c-5d26-8c77-7a357c9f3930', 'ok'),
	(8, 'ledger', 4, 'b9a5318c-cb7c-5d26-8c77-7a357c9f3930', 'ok'),
	(9, 'ledger', 5, 'c3215e5f-c2a8-519b-8143-e395fce9b308', 'ok'),
	(10, 'mail', 5, 'c3215e5f-c2a8-519b-8143-e395fce9b308', 'ok'),
	(11, 'mail', 6, '905fa28b-c44e-58af-a9cc-3126a3b5270a', 'ok'),
	(12, 'ledger', 6, '905fa28b-c44e-58af-a9cc-3126a3b5270a', 'ok'),
	(13, 'mail', 7, '2f91600d-119e-5bf6-8fb3-3454d96cce77', 'ok'),
	(14, 'ledger', 7, '2f91600d-119e-5bf6-8fb3-3454d96cce77', 'ok'),
	(15, 'mail', 8, '62f1d1a4-404e-5de7-a585-9a1b46d60ad6', 'ok'),
	(16, 'mail', 9, 'd2c00876-57e5-55fc-9150-16e50be29862', 'ok'),
	(17, 'ledger', 8, '62f1d1a4-404e-5de7-a585-9a1b46d60ad6', 'retry'),
	(18, 'ledger', 10, '3000584e-90ac-5641-ab86-5de7bc0eba42', 'ok'),
	(19, 'mail', 10, '3000584e-90ac-5641-ab86-5de7bc0eba42', 'ok'),
	(20, 'mail', 11, '62fbbac3-da58-5955-abda-235b91e1834e', 'ok'),
	(21, 'ledger', 11, '62fbbac3-da58-5955-abda-235b91e1834e', 'dead'),
	(22, 'ledger', 12, '77d5e6d9-81e6-5641-9209-df22158955b0', 'ok'),
	(23, 'mail', 12, '77d5e6d9-81e6-5641-9209-df22158955b0', 'ok'),
	(24, 'mail', 13, '2f913a9b-e285-5007-8d07-08b05b6fb43d', 'ok'),
	(25, 'mail', 14, '7de7ff67-0e66-5b24-9215-134b53ed5b33', 'ok'),
	(26, 'ledger', 15, '00b99bdd-0cac-52a3-b457-7e655909636d', 'ok'),
	(27, 'mail', 15, '00b99bdd-0cac-52a3-b457-7e655909636d', 'ok'),
	(28, 'ledger', 16, '2426eff7-2009-5a55-8264-14445c3b0d55', 'ok'),
	(29, 'mail', 16, '2426eff7-2009-5a55-8264-14445c3b0d55', 'retry'),
	(30, 'ledger', 17, '5b3ccc81-ceae-548c-ad71-31c60f5ff0bd', 'ok'),
	(31, 'ledger', 18, '90afab8c-911f-5ffa-8768-14a45e793415', 'ok'),
	(32, 'mail', 18, '90afab8c-911f-5ffa-8768-14a45e793415', 'ok'),
	(33, 'ledger', 19, '4713ec26-9721-53cb-96a1-2a374509276c', 'retry'),
	(34, 'mail', 19, '4713ec26-9721-53cb-96a1-2a374509276c', 'retry'),
	(36, 'ledger', 21, 'c57b1891-3379-5d12-a37e-e46bbb540ccb', 'ok'),
	(35, 'mail', 21, 'c57b1891-3379-5d12-a37e-e46bbb540ccb', 'ok'),
	(37, 'ledger', 22, '706ad624-204f-5800-9c14-4fa1fe09686e', 'dead'),
	(38, 'mail', 22, '706ad624-204f-5800-9c14-4fa1fe09686e', 'retry'),
	(39, 'ledger', 23, 'd36af7c7-287d-53ef-a3b3-deca11faeb7c', 'ok'),
	(40, 'mail', 24, '04eb92e8-d58d-59d4-9540-eecbb2a6f13b', 'retry'),
	(41, 'ledger', 26, '8ed11c6b-08e1-5da8-b11f-c74af277be69', 'ok'),
	(42, 'mail', 26, '8ed11c6b-08e1-5da8-b11f-c74af277be69', 'ok'),
	(43, 'mail', 27, 'a4e07b2a-e1c0-53f0-ae82-ad4dcc684fe6', 'dead'),
	(44, 'ledger', 27, 'a4e07b2a-e1c0-53f0-ae82-ad4dcc684fe6', 'ok'),
	(45, 'mail', 28, '202f1e7a-c9fe-52aa-b9fe-4cc0b810973e', 'ok'),
	(46, 'ledger', 28, '202f1e7a-c9fe-52aa-b9fe-4cc0b810973e', 'ok'),
	(47, 'ledger', 29, '40853a2b-e814-5f2f-8bd9-b184bc8d27f0', 'ok'),
	(48, 'mail', 29, '40853a2b-e814-5f2f-8bd9-b184bc8d27f0', 'ok'),
	(49, 'ledger', 30, '2367dac9-c405-5e9f-8453-5146e7bde6ae', 'retry'),
	(50, 'mail', 30, '2367dac9-c405-5e9f-8453-5146e7bde6ae', 'dead'),
	(51, 'mail', 31, 'ea8a4026-0652-58b4-8c73-287f49f74c4f', 'ok'),
	(52, 'mail', 32, 'c437ba73-c172-5123-87e6-d95198dafe76', 'ok'),
	(53, 'ledger', 32, 'c437ba73-c172-5123-87e6-d95198dafe76', 'ok'),
	(54, 'ledger', 33, 'febfe6a0-67dd-5778-986a-cb7c169d932b', 'dead'),
	(55, 'mail', 33, 'febfe6a0-67dd-5778-986a-cb7c169d932b', 'dead'),
	(56, 'mail', 34, 'e558c1cd-89e5-504c-8345-f3143cfc14d6', 'ok'),
	(57, 'ledger', 34, 'e558c1cd-89e5-504c-8345-f3143cfc14d6', 'ok'),
	(58, 'mail', 35, '34456dfe-686a-5135-bc3e-0defeed1d6f3', 'dead'),
	(59, 'mail', 36, 'a24f71d9-c37f-5ed9-8358-67e2fb8e8f4a', 'ok'),
	(65, 'search/index', 4, 'b9a5318c-cb7c-5d26-8c77-7a357c9f3930', 'ok'),
	(66, 'search/index', 5, 'c3215e5f-c2a8-519b-8143-e395fce9b308', 'ok'),
	(67, 'search/index', 3, '4e1eab26-525f-5e5b-b410-128d3171e1cc', 'ok'),
	(68, 'search/index', 8, '62f1d1a4-404e-5de7-a585-9a1b46d60ad6', 'ok'),
	(69, 'search/index', 11, '62fbbac3-da58-5955-abda-235b91e1834e', 'ok'),
	(70, 'search/index', 16, '2426eff7-2009-5a55-8264-14445c3b0d55', 'ok'),
	(71, 'search/index', 19, '4713ec26-9721-53cb-96a1-2a374509276c', 'ok'),
	(72, 'search/index', 22, '706ad624-204f-5800-9c14-4fa1fe09686e', 'ok'),
	(73, 'search/index', 27, 'a4e07b2a-e1c0-53f0-ae82-ad4dcc684fe6', 'ok'),
	(74, 'search/index', 30, '2367dac9-c405-5e9f-8453-5146e7bde6ae', 'ok'),
	(75, 'search/index', 33, 'febfe6a0-67dd-5778-986a-cb7c169d932b', 'ok'),
	(76, 'search/index', 7, '2f91600d-119e-5bf6-8fb3-3454d96cce77', 'ok'),
	(77, 'search/index', 6, '905fa28b-c44e-58af-a9cc-3126a3b5270a', 'ok'),
	(78, 'search/index', 17, '5b3ccc81-ceae-548c-ad71-31c60f5ff0bd', 'ok'),
	(79, 'search/index', 12, '77d5e6d9-81e6-5641-9209-df22158955b0', 'ok'),
	(80, 'search/index', 23, 'd36af7c7-287d-53ef-a3b3-deca11faeb7c', 'ok'),
	(81, 'search/index', 9, 'd2c00876-57e5-55fc-9150-16e50be29862', 'ok'),
	(82, 'search/index', 28, '202f1e7a-c9fe-52aa-b9fe-4cc0b810973e', 'ok'),
	(83, 'search/index', 20, 'cf507861-20bf-595e-bf58-d3d946bd22f2', 'ok'),
	(84, 'search/index', 34, 'e558c1cd-89e5-504c-8345-f3143cfc14d6', 'ok'),
	(85, 'search/index', 31, 'ea8a4026-0652-58b4-8c73-287f49f74c4f', 'ok'),
	(86, 'search/index', 10, '3000584e-90ac-5641-ab86-5de7bc0eba42', 'ok'),
	(87, 'search/index', 15, '00b99bdd-0cac-52a3-b457-7e655909636d', 'ok'),
	(88, 'search/index', 18, '90afab8c-911f-5ffa-8768-14a45e793415', 'ok'),
	(89, 'search/index', 21, 'c57b1891-3379-5d12-a37e-e46bbb540ccb', 'ok'),
	(90, 'search/index', 26, '8ed11c6b-08e1-5da8-b11f-c74af277be69', 'ok'),
	(91, 'search/index', 29, '40853a2b-e814-5f2f-8bd9-b184bc8d27f0', 'ok'),
	(92, 'search/index', 32, 'c437ba73-c172-5123-87e6-d95198dafe76', 'ok'),
	(93, 'search/index', 37, '95cc1c28-a572-557b-af29-1d2980487359', 'ok'),
	(94, 'mail', 37, '95cc1c28-a572-557b-af29-1d2980487359', 'ok'),
	(95, 'ledger', 37, '95cc1c28-a572-557b-af29-1d2980487359', 'ok'),
	(96, 'search/index', 38, '1092c91f-b204-5bf3-9381-c02b0dec51c2', 'ok'),
	(97, 'ledger', 38, '1092c91f-b204-5bf3-9381-c02b0dec51c2', 'ok'),
	(98, 'search/index', 39, '24c08f2c-b6b8-5bb3-b533-290849bf150f', 'ok'),
	(99, 'mail', 38, '1092c91f-b204-5bf3-9381-c02b0dec51c2', 'ok'),
	(100, 'ledger', 39, '24c08f2c-b6b8-5bb3-b533-290849bf150f', 'ok'),
	(101, 'mail', 39, '24c08f2c-b6b8-5bb3-b533-290849bf150f', 'ok'),
	(102, 'ledger', 40, '1daab82d-34a4-55ce-af38-bcb93beed8d2', 'ok'),
	(103, 'search/index', 40, '1daab82d-34a4-55ce-af38-bcb93beed8d2', 'ok'),
	(104, 'mail', 40, '1daab82d-34a4-55ce-af38-bcb93beed8d2', 'ok'),
	(105, 'search/index', 41, 'b1ba0ddd-eb9c-5e81-a276-cfb8bc29c26d', 'retry');
INSERT INTO public.calls (n, subscriber, event_id, public_id, outcome) VALUES
	(106, 'ledger', 41, 'b1ba0ddd-eb9c-5e81-a276-cfb8bc29c26d', 'ok'),
	(107, 'mail', 41, 'b1ba0ddd-eb9c-5e81-a276-cfb8bc29c26d', 'ok'),
	(108, 'mail', 42, '244dd14b-5bc2-59af-b25c-70d3714f05aa', 'ok'),
	(109, 'ledger', 42, '244dd14b-5bc2-59af-b25c-70d3714f05aa', 'ok'),
	(110, 'search/index', 43, '8d4fea56-9e9c-5c79-a16d-dd8fc88761b7', 'ok'),
	(111, 'mail', 43, '8d4fea56-9e9c-5c79-a16d-dd8fc88761b7', 'ok'),
	(112, 'ledger', 43, '8d4fea56-9e9c-5c79-a16d-dd8fc88761b7', 'ok'),
	(113, 'search/index', 44, 'bfb97a17-0956-58a6-bdf6-2e9f8462a19e', 'dead'),
	(114, 'ledger', 44, 'bfb97a17-0956-58a6-bdf6-2e9f8462a19e', 'ok'),
	(115, 'mail', 44, 'bfb97a17-0956-58a6-bdf6-2e9f8462a19e', 'ok'),
	(116, 'mail', 45, '3cd89ec2-a4d6-5bd5-976a-aceb5820a13d', 'ok'),
	(117, 'search/index', 45, '3cd89ec2-a4d6-5bd5-976a-aceb5820a13d', 'ok'),
	(118, 'ledger', 45, '3cd89ec2-a4d6-5bd5-976a-aceb5820a13d', 'ok'),
	(119, 'ledger', 46, '33503a97-12bb-5e02-855b-8d6a6e6f44dc', 'committed'),
	(120, 'mail', 46, '33503a97-12bb-5e02-855b-8d6a6e6f44dc', 'ok'),
	(121, 'mail', 47, 'dc3c6c51-d88c-51d4-afdc-67ad95492610', 'ok'),
	(122, 'ledger', 48, '9cf69d57-7157-54b3-8702-cfa83cc4922d', 'ok'),
	(123, 'ledger', 49, '46883f69-6e20-53bd-a0c9-b88d9f6bc127', 'ok'),
	(124, 'ledger', 50, 'd7919c2b-69e5-56a2-8cf8-796820398aa1', 'ok'),
	(125, 'ledger', 51, 'e0a215a0-eab0-5652-9517-e2e4f3402c0e', 'ok'),
	(126, 'ledger', 52, '8043c541-e69f-5fda-8bf5-3abcbab762cf', 'ok'),
	(127, 'ledger', 8, '62f1d1a4-404e-5de7-a585-9a1b46d60ad6', 'retry'),
	(128, 'ledger', 53, '31a73cf4-d5bf-532c-9fb2-b1a095b847ee', 'dead');

SELECT pg_catalog.setval('events.outbox_id_seq', 56, true);

SELECT pg_catalog.setval('events.outbox_migrations_id_seq', 19, true);

SELECT pg_catalog.setval('public.calls_n_seq', 128, true);

ALTER TABLE ONLY audit.events
    ADD CONSTRAINT events_pkey PRIMARY KEY (outbox_id, occurred_at);

ALTER TABLE ONLY events.outbox_action
    ADD CONSTRAINT outbox_action_pkey PRIMARY KEY (id, done_at);

ALTER TABLE ONLY events.outbox_attempt
    ADD CONSTRAINT outbox_attempt_pkey PRIMARY KEY (outbox_id, subscriber, ended_at);

ALTER TABLE ONLY events.outbox_delivery
    ADD CONSTRAINT outbox_delivery_pkey PRIMARY KEY (outbox_id, subscriber);

ALTER TABLE ONLY events.outbox_group
    ADD CONSTRAINT outbox_group_pkey PRIMARY KEY (name);

ALTER TABLE ONLY events.outbox_mark
    ADD CONSTRAINT outbox_mark_pkey PRIMARY KEY (subscriber, block);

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

ALTER TABLE ONLY events.outbox_scheduled
    ADD CONSTRAINT outbox_scheduled_pkey PRIMARY KEY (key);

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

CREATE UNIQUE INDEX outbox_group_number_idx ON events.outbox_group USING btree (number);

CREATE INDEX outbox_owed_aggregate_idx ON events.outbox_owed USING btree (aggregate_type, aggregate_id, subscriber, outbox_id) WHERE (next_retry_at < 'infinity'::timestamp with time zone);

CREATE INDEX outbox_owed_due_idx ON events.outbox_owed USING btree (subscriber, next_retry_at, outbox_id);

CREATE INDEX outbox_owed_onward_idx ON events.outbox_owed USING btree (subscriber, outbox_id) WHERE (onward AND isfinite(next_retry_at));

CREATE INDEX outbox_received_at_idx ON events.outbox_received USING btree (received_at);

CREATE INDEX outbox_retry_aggregate_idx ON events.outbox USING btree (aggregate_type, aggregate_id, id) WHERE ((published_at IS NULL) AND (next_retry_at < 'infinity'::timestamp with time zone));

CREATE INDEX outbox_retry_due_idx ON events.outbox USING btree (next_retry_at) WHERE ((published_at IS NULL) AND (next_retry_at IS NOT NULL));

CREATE INDEX outbox_scheduled_next_idx ON events.outbox_scheduled USING btree (COALESCE(retry_at, due_at), due_at, scheduled_at);

CREATE INDEX outbox_scheduled_refused_idx ON events.outbox_scheduled USING btree (due_at) WHERE (retry_at IS NOT NULL);

CREATE INDEX outbox_unpublished_idx ON events.outbox USING btree (id) WHERE (published_at IS NULL);

CREATE TRIGGER outbox_check_owed BEFORE INSERT ON events.outbox_owed FOR EACH ROW WHEN (((new.subscriber = ''::text) OR new.onward)) EXECUTE FUNCTION events.outbox_check_owed();

CREATE TRIGGER outbox_clear_all_marks AFTER TRUNCATE ON events.outbox FOR EACH STATEMENT EXECUTE FUNCTION events.outbox_clear_marks();

CREATE TRIGGER outbox_clear_marks AFTER DELETE ON events.outbox REFERENCING OLD TABLE AS gone FOR EACH STATEMENT EXECUTE FUNCTION events.outbox_clear_marks();

CREATE TRIGGER outbox_keep_owed BEFORE DELETE ON events.outbox FOR EACH ROW WHEN ((old.published_at IS NOT NULL)) EXECUTE FUNCTION events.outbox_keep_owed();

CREATE TRIGGER outbox_keep_pending BEFORE DELETE ON events.outbox FOR EACH ROW WHEN ((old.published_at IS NULL)) EXECUTE FUNCTION events.outbox_keep_owed();

CREATE TRIGGER outbox_keep_published AFTER UPDATE ON events.outbox FOR EACH ROW WHEN (((new.published_at > old.published_at) OR ((new.published_at IS NULL) AND (old.published_at IS NOT NULL)))) EXECUTE FUNCTION events.outbox_keep_published();

CREATE TRIGGER outbox_keep_retry_count AFTER UPDATE ON events.outbox FOR EACH ROW WHEN ((new.retry_count < old.retry_count)) EXECUTE FUNCTION events.outbox_keep_retry_count();

CREATE TRIGGER outbox_notify AFTER INSERT ON events.outbox FOR EACH STATEMENT EXECUTE FUNCTION events.outbox_notify();

ALTER TABLE ONLY events.outbox_attempt
    ADD CONSTRAINT outbox_attempt_outbox_id_fkey FOREIGN KEY (outbox_id) REFERENCES events.outbox(id) ON DELETE CASCADE;

ALTER TABLE ONLY events.outbox_delivery
    ADD CONSTRAINT outbox_delivery_outbox_id_fkey FOREIGN KEY (outbox_id) REFERENCES events.outbox(id) ON DELETE CASCADE;

ALTER TABLE ONLY events.outbox_mark
    ADD CONSTRAINT outbox_mark_subscriber_fkey FOREIGN KEY (subscriber) REFERENCES events.outbox_subscriber(name) ON UPDATE CASCADE ON DELETE CASCADE;

ALTER TABLE ONLY events.outbox_owed
    ADD CONSTRAINT outbox_owed_outbox_id_fkey FOREIGN KEY (outbox_id) REFERENCES events.outbox(id) ON DELETE CASCADE;

