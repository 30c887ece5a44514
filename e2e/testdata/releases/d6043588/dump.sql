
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
    LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE
    AS $_$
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
$_$;

CREATE FUNCTION events.cancel(key text) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    DELETE FROM events.outbox_scheduled s WHERE s.key = cancel.key;
    RETURN FOUND;
END
$$;

CREATE FUNCTION events.outbox_advance(subscriber_name text, from_id bigint, to_id bigint, only_unpublished boolean, most integer, OUT reached bigint, OUT advanced boolean) RETURNS record
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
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
    FROM events.outbox_scan(subscriber_name, stored.checkpoint * int8multirange(int8range(from_id, to_id, '[]')), only_unpublished, most) s;

    SELECT e.id, e.occurred_at INTO anchor
    FROM events.outbox e WHERE e.id BETWEEN from_id AND COALESCE(reached, to_id) ORDER BY e.id DESC LIMIT 1;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    SELECT stored.checkpoint - (int8multirange(int8range(NULLIF(from_id, -9223372036854775806), anchor.id, '[]')) - COALESCE(range_agg(b.ids), '{}'))
    INTO remaining
    FROM (SELECT int8range(min(u.id), max(u.id), '[]') AS ids FROM unnest(unmarked) u (id) GROUP BY u.id >> 10) b;
    IF (SELECT count(*) FROM unnest(remaining)) > GREATEST(most_ranges, (SELECT count(*) FROM unnest(stored.checkpoint))) THEN
        remaining := stored.checkpoint;
    END IF;
    IF stored.checkpoint <> '{(,)}' AND stored.anchor_id >= anchor.id THEN
        IF remaining = stored.checkpoint THEN
            RETURN;
        END IF;
        SELECT s.anchor_id AS id, s.anchor_at AS occurred_at INTO anchor FROM events.outbox_subscriber s WHERE s.name = subscriber_name;
    END IF;

    UPDATE events.outbox_subscriber s SET unread = remaining, anchor_id = anchor.id, anchor_at = anchor.occurred_at
    WHERE s.name = (SELECT l.name FROM events.outbox_subscriber l
                    WHERE l.name = subscriber_name AND l.unread = stored.unread AND l.anchor_id IS NOT DISTINCT FROM stored.anchor_id
                    FOR NO KEY UPDATE SKIP LOCKED);
    advanced := FOUND AND remaining <> stored.checkpoint;
END
$$;

CREATE FUNCTION events.outbox_announce_retry() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    NOTIFY events_outbox_retry;
    RETURN NULL;
END
$$;

CREATE FUNCTION events.outbox_assign_request() RETURNS trigger
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    SET enable_sort TO 'off'
    SET jit TO 'off'
    AS $$
BEGIN
    IF TG_RELID = to_regclass('events.outbox_owed') THEN
        NEW.request := COALESCE((
            SELECT w.request FROM events.outbox_owed w
            WHERE w.subscriber = ANY (ARRAY[NEW.subscriber]) AND w.onward
              AND isfinite(w.next_retry_at)
            ORDER BY w.subscriber, w.outbox_id LIMIT 1), md5(now()::text)::uuid);
    END IF;
    RETURN NEW;
END
$$;

CREATE FUNCTION events.outbox_backlog(event_id bigint, event_type text, published_at timestamp with time zone) RETURNS TABLE(subscriber text)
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

CREATE FUNCTION events.outbox_bit(subscriber_name text, event_id bigint) RETURNS TABLE(block bigint)
    LANGUAGE sql STABLE
    AS $$
    SELECT m.block FROM events.outbox_mark m
    WHERE m.subscriber = subscriber_name AND m.block = event_id >> 10 AND get_bit(m.bits, (event_id & 1023)::int) = 1
    OFFSET 0
$$;

CREATE FUNCTION events.outbox_blockers(subscriber_name text, named boolean, of_type text, of_id uuid, last_id bigint) RETURNS TABLE(event_id bigint, replayed boolean)
    LANGUAGE sql STABLE
    AS $$
    (SELECT w.outbox_id, NOT w.onward AND w.retry_count = 0 AND w.last_error IS NULL AND w.next_retry_at <= now()
     FROM events.outbox_owed w
     WHERE w.aggregate_type = ANY (ARRAY[of_type]) AND w.aggregate_id = of_id AND w.subscriber = subscriber_name
       AND w.outbox_id <= last_id AND w.next_retry_at < 'infinity'
     ORDER BY w.aggregate_type, w.outbox_id OFFSET 0)
    UNION ALL
    (SELECT e.id, false FROM events.outbox e
     WHERE NOT named AND e.aggregate_type = ANY (ARRAY[of_type]) AND e.aggregate_id = of_id
       AND e.id <= last_id AND e.published_at IS NULL AND e.next_retry_at < 'infinity'
       AND NOT EXISTS (SELECT FROM events.outbox_bit(subscriber_name, e.id))
     ORDER BY e.aggregate_type, e.id OFFSET 0)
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

CREATE FUNCTION events.outbox_checkpoint(subscriber_name text) RETURNS int8multirange
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
BEGIN
    RETURN COALESCE((
        SELECT s.unread FROM events.outbox_subscriber s
        WHERE s.name = subscriber_name
          AND s.anchor_at = (SELECT e.occurred_at FROM events.outbox e WHERE e.id = ANY (ARRAY[s.anchor_id]) ORDER BY e.id LIMIT 1)
    ), '{(,)}');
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

CREATE FUNCTION events.outbox_close_gate() RETURNS boolean
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '200ms'
    AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(1734440037, 'events.outbox'::regclass::oid::integer);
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

CREATE FUNCTION events.outbox_drop_statistics(of_table regclass) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '2s'
    SET jit TO 'off'
    AS $_$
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
            SELECT of_table::oid UNION SELECT i.inhrelid FROM t JOIN pg_inherits i ON i.inhparent = t.relid)
        SELECT t.relid FROM t);
    col RECORD;
    obstacle TEXT;
BEGIN
    IF EXISTS (SELECT FROM pg_class c WHERE c.oid = ANY (tree)
               AND NOT (pg_has_role(c.relowner, 'USAGE') AND has_schema_privilege(c.relnamespace, 'USAGE')))
    THEN
        RAISE WARNING 'pg_stats can show data of %, because role % does not own it', of_table, current_user
            USING ERRCODE = '01OB1', HINT = format('as its owner, run SELECT events.outbox_drop_statistics(%L)', of_table);
        RETURN;
    END IF;

    -- Only VACUUM and ANALYZE conflict with this lock, and autovacuum gives way after a second.
    FOR col IN SELECT a.attname FROM pg_attribute a WHERE a.attrelid = of_table AND a.attname = ANY (data_columns) LOOP
        EXECUTE format('ALTER TABLE %s ALTER %I SET STATISTICS 0', of_table, col.attname);
    END LOOP;

    IF has_table_privilege('pg_statistic', 'DELETE') THEN -- a superuser
        DELETE FROM pg_statistic s USING pg_attribute a
        WHERE s.starelid = ANY (tree) AND a.attrelid = s.starelid AND a.attnum = s.staattnum AND a.attname = ANY (data_columns);
        RETURN;
    END IF;

    IF current_setting('server_version_num')::int >= 180000 THEN
        PERFORM pg_clear_attribute_stats(n.nspname::text, c.relname::text, a.attname::text, inherited)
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
               CASE WHEN a.attcollation <> 0 THEN 'COLLATE ' || a.attcollation::regcollation END AS collate_clause,
               CASE a.attstorage WHEN 'p' THEN 'PLAIN' WHEN 'e' THEN 'EXTERNAL' WHEN 'm' THEN 'MAIN' ELSE 'EXTENDED' END AS storage,
               CASE a.attcompression WHEN 'p' THEN 'pglz' WHEN 'l' THEN 'lz4' ELSE 'DEFAULT' END AS compression
        FROM pg_attribute a
        WHERE a.attrelid = of_table AND a.attname = ANY (data_columns) AND EXISTS (
            SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
            WHERE c.oid = ANY (tree)
              AND (row_security_active(c.oid) -- pg_stats shows nothing then
                   OR EXISTS (SELECT FROM pg_stats s WHERE s.schemaname = n.nspname AND s.tablename = c.relname AND s.attname = a.attname OFFSET 0)))
    LOOP
        -- PostgreSQL keeps a default and a plain index. For other dependents it would refuse, or read
        -- the whole table under the lock.
        SELECT min(pg_describe_object(d.classid, d.objid, d.objsubid)) INTO obstacle
        FROM pg_attribute a
        JOIN pg_depend d ON d.refclassid = 'pg_class'::regclass AND d.refobjid = a.attrelid AND d.refobjsubid = a.attnum
        LEFT JOIN pg_constraint k ON d.classid = 'pg_constraint'::regclass AND k.oid = d.objid AND k.contype IN ('p', 'u')
        LEFT JOIN pg_index i ON i.indexrelid = CASE WHEN d.classid = 'pg_class'::regclass THEN d.objid ELSE k.conindid END
        WHERE a.attrelid = ANY (tree) AND a.attname = col.attname
          AND NOT (d.classid = 'pg_attrdef'::regclass AND d.deptype = 'a')
          AND (cardinality(tree) = 1 AND i.indisvalid AND i.indexprs IS NULL AND i.indpred IS NULL) IS NOT TRUE;
        IF obstacle IS NULL THEN
            BEGIN
                EXECUTE format('ALTER TABLE %1$s ALTER %2$I TYPE %3$s %4$s, ALTER %2$I SET STORAGE %5$s, ALTER %2$I SET COMPRESSION %6$s',
                    of_table, col.attname, col.type_name, col.collate_clause, col.storage, col.compression);
            EXCEPTION WHEN feature_not_supported OR invalid_table_definition OR wrong_object_type THEN
                obstacle := format('another object (%s)', SQLERRM);
            END;
        END IF;
        IF obstacle IS NOT NULL THEN
            RAISE WARNING 'pg_stats keeps old values of %.%, because % depends on that column', of_table, col.attname, obstacle
                USING ERRCODE = '01OB1', HINT = format('as a superuser, or without that object, run SELECT events.outbox_drop_statistics(%L)', of_table);
        END IF;
    END LOOP;
END
$_$;

CREATE FUNCTION events.outbox_end_registration() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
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

CREATE FUNCTION events.outbox_envelope(about uuid, key text, data jsonb, version integer, correlation_id text, causation_id text, traceparent text, attributes jsonb) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $_$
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
$_$;

CREATE FUNCTION events.outbox_failed() RETURNS TABLE(id bigint, aggregate_type text, aggregate_id uuid, event_type text, payload jsonb, occurred_at timestamp with time zone, retry_count integer, last_error text, next_retry_at timestamp with time zone, subscriber text)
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

CREATE FUNCTION events.outbox_fence(subscriber_name text, token bigint) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF subscriber_name = '' THEN
        PERFORM WHERE NOT EXISTS (
            SELECT FROM events.outbox_subscriber s
            WHERE s.group_name = '' AND s.missing_since IS NULL AND s.types IS NOT NULL);
    ELSIF pg_try_advisory_xact_lock_shared(x'66656e63'::int, hashint8(token)) THEN -- "fenc"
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

CREATE FUNCTION events.outbox_fence_receipt() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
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

CREATE FUNCTION events.outbox_follow_failure() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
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

CREATE FUNCTION events.outbox_follow_subscriber() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET jit TO 'off'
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

CREATE FUNCTION events.outbox_hand_over_columns() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET jit TO 'off'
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

CREATE FUNCTION events.outbox_keep_dropped() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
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

CREATE FUNCTION events.outbox_keep_order() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    AS $$
DECLARE
    ignored pg_catalog.text; -- an assignment costs a fraction of a PERFORM
BEGIN
    IF TG_RELID OPERATOR(pg_catalog.<>) 'events.outbox_committing'::pg_catalog.regclass THEN
        RETURN NULL;
    END IF;
    -- After SET CONSTRAINTS ALL IMMEDIATE, the call comes at once, from within outbox_queue_last.
    IF pg_catalog.pg_trigger_depth() OPERATOR(pg_catalog.>) 1 THEN
        SET CONSTRAINTS events.outbox_queue_last, events.outbox_keep_order DEFERRED;
        INSERT INTO events.outbox_committing VALUES (OLD.*);
        RETURN NULL;
    END IF;
    -- Usually the transaction has one aggregate, its turn is free, and nobody has drawn a later id.
    IF NOT (pg_catalog.current_setting('outbox.aggregates')
                OPERATOR(pg_catalog.=) ARRAY[OLD.aggregate]::pg_catalog.text
            AND pg_catalog.pg_try_advisory_xact_lock_shared(x'636d7473'::int, 0)
            AND pg_catalog.pg_try_advisory_xact_lock(x'7475726e'::int, OLD.aggregate))
    THEN
        ignored := events.outbox_take_turn();
    END IF;
    IF OLD.first_id OPERATOR(pg_catalog.<)
        pg_catalog.pg_sequence_last_value(events.outbox_sequence('events.outbox'))
    THEN
        ignored := events.outbox_renumber(OLD.first_id);
    END IF;
    ignored := pg_catalog.set_config('outbox.aggregates', '', true); -- a trigger may publish again
    RETURN NULL;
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
    RAISE EXCEPTION 'events.outbox: retry_count of event % would fall from % to %; it never falls',
        OLD.id, OLD.retry_count, NEW.retry_count
        USING ERRCODE = 'check_violation',
              HINT = 'To retry an event, run outbox events retry or outbox dead retry.';
END
$$;

CREATE FUNCTION events.outbox_mirror(ids bigint[]) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    SET enable_sort TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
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

CREATE FUNCTION events.outbox_note_publish() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    AS $$
DECLARE
    noted pg_catalog.text := pg_catalog.current_setting('outbox.aggregates', true);
    hashes INTEGER[];
BEGIN
    IF noted OPERATOR(pg_catalog.=) 'many'
       OR TG_RELID OPERATOR(pg_catalog.<>) 'events.outbox'::pg_catalog.regclass
    THEN
        RETURN NEW;
    END IF;
    IF noted OPERATOR(pg_catalog.<>) '' THEN
        hashes := pg_catalog.array_remove(noted::integer[], pg_catalog.uuid_hash(NEW.aggregate_id));
        noted := pg_catalog.set_config('outbox.aggregates', CASE
            WHEN pg_catalog.cardinality(hashes) OPERATOR(pg_catalog.=) 32 THEN 'many'
            ELSE pg_catalog.array_append(hashes, pg_catalog.uuid_hash(NEW.aggregate_id))
                ::pg_catalog.text END, true);
        RETURN NEW;
    END IF;
    BEGIN
        IF (NEW.published_at IS NULL AND NEW.next_retry_at IS NULL AND NEW.id OPERATOR(pg_catalog.=)
            pg_catalog.currval(events.outbox_sequence('events.outbox'))) IS NOT TRUE
        THEN
            RETURN NEW;
        END IF;
    EXCEPTION WHEN object_not_in_prerequisite_state THEN -- this session has drawn no id
        RETURN NEW;
    END;
    noted := pg_catalog.set_config('outbox.aggregates',
        ARRAY[pg_catalog.uuid_hash(NEW.aggregate_id)]::pg_catalog.text, true);
    INSERT INTO events.outbox_committing VALUES (NEW.id, pg_catalog.uuid_hash(NEW.aggregate_id));
    RETURN NEW;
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

CREATE FUNCTION events.outbox_own(writer xid) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    own CONSTANT BIGINT := pg_current_xact_id()::text;
    ahead CONSTANT INTEGER := (writer::text::bigint - own)::bit(32)::integer;
BEGIN
    RETURN ahead >= 0 AND pg_xact_status((own + ahead)::text::xid8) = 'in progress';
END
$$;

CREATE FUNCTION events.outbox_queue_last() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    IF TG_RELID OPERATOR(pg_catalog.=) 'events.outbox_committing'::pg_catalog.regclass
       AND NOT pg_catalog.current_setting('transaction_read_only')::boolean -- after a late SET
    THEN
        DELETE FROM events.outbox_committing c WHERE c.ctid OPERATOR(pg_catalog.=) NEW.ctid;
    END IF;
    RETURN NULL;
END
$$;

CREATE FUNCTION events.outbox_ranges(ids int8multirange) RETURNS TABLE(first_id bigint, last_id bigint)
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT GREATEST(lower(r.ids), -9223372036854775806), COALESCE(upper(r.ids) - 1, 9223372036854775807)
    FROM unnest(ids) AS r (ids)
$$;

CREATE FUNCTION events.outbox_record_endpoint() RETURNS void
    LANGUAGE sql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
    UPDATE events.outbox_meta SET production_endpoint = server
    FROM current_setting('neon.endpoint_id', true) server
    WHERE production_endpoint IS NULL AND server <> ''
      AND NOT EXISTS (SELECT FROM events.outbox_endpoint WHERE recordable <> server)
$$;

CREATE FUNCTION events.outbox_record_subscription(subscriber_name text) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET jit TO 'off'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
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

CREATE FUNCTION events.outbox_refuse_key() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    RAISE unique_violation USING MESSAGE = format(
        'the key belongs to a waiting %s of another aggregate, which %s would replace: '
            || 'give each feature''s keys their own prefix, or cancel that event first',
        OLD.event_type, NEW.event_type);
END
$$;

CREATE FUNCTION events.outbox_renumber(first_id bigint) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    noted CONSTANT TEXT := current_setting('outbox.aggregates');
    hashes CONSTANT INTEGER[] := CASE WHEN noted LIKE '{%' THEN noted END;
    last_id CONSTANT BIGINT := pg_sequence_last_value(events.outbox_sequence('events.outbox'));
    top CONSTANT XID := pg_current_xact_id()::xid;
    overtaken BIGINT[];
    old_id BIGINT;
    used BOOLEAN;
BEGIN
    -- A higher level cannot see the other events, and a read could make the transaction fail.
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
        RETURN;
    END IF;
    -- Most transactions end here, at a third of the cost of the next query.
    PERFORM FROM events.outbox o
    WHERE o.id BETWEEN first_id AND last_id AND o.xmin <> top
      AND (uuid_hash(o.aggregate_id) = ANY (hashes)) IS NOT FALSE
    ORDER BY o.id LIMIT 1;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    FOR overtaken IN
        SELECT array_agg(e.id) FILTER (WHERE e.own)
        FROM (
            SELECT o.id, o.aggregate_type, o.aggregate_id, o.occurred_at,
                   o.xmin = top OR events.outbox_own(o.xmin) AS own
            FROM events.outbox o
            WHERE o.id BETWEEN first_id AND last_id
              AND (uuid_hash(o.aggregate_id) = ANY (hashes)) IS NOT FALSE
            ORDER BY o.id OFFSET 0) e
        WHERE e.own OR NOT EXISTS (
            SELECT FROM events.outbox_moved m WHERE m.moved_at = e.occurred_at OFFSET 0)
        GROUP BY e.aggregate_id, e.aggregate_type
        HAVING min(e.id) FILTER (WHERE e.own) < max(e.id) FILTER (WHERE NOT e.own)
    LOOP
        FOR old_id, used IN
            SELECT o.id, o.xmax <> '0' -- a foreign key locks the row that it refers to
                OR strpos(current_setting('outbox.used_ids', true) || ',', ',' || o.id || ',') > 0
            FROM events.outbox o WHERE o.id = ANY (overtaken) ORDER BY o.id
        LOOP
            IF used THEN
                RAISE serialization_failure USING MESSAGE = format(
                    'event %s needs a new id, because a later event of its aggregate has committed '
                        || 'first, but the transaction has used its id: retry the transaction, '
                        || 'or lock the aggregate before you publish', old_id);
            END IF;
            UPDATE events.outbox o SET id = DEFAULT WHERE o.id = old_id;
        END LOOP;
    END LOOP;
END
$$;

CREATE FUNCTION events.outbox_scan(subscriber_name text, ids int8multirange, only_unpublished boolean, most integer, OUT unmarked bigint[], OUT reached bigint) RETURNS record
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET random_page_cost TO '0'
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

CREATE FUNCTION events.outbox_schema_version() RETURNS integer
    LANGUAGE sql STABLE PARALLEL SAFE
    AS $$SELECT 29$$;

CREATE FUNCTION events.outbox_sequence(outbox regclass) RETURNS regclass
    LANGUAGE plpgsql IMMUTABLE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    RETURN pg_get_serial_sequence(outbox::text, 'id');
END
$$;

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

CREATE FUNCTION events.outbox_stop(subscriber_name text, event_id bigint) RETURNS TABLE(state text, action uuid)
    LANGUAGE sql STABLE
    AS $$
    SELECT own.state, own.action
    FROM (SELECT t.state, t.action FROM events.outbox_stopped t
          WHERE t.outbox_id = ANY (ARRAY[event_id]) AND t.subscriber || '' IN (subscriber_name, '')
          ORDER BY t.outbox_id DESC, t.subscriber DESC LIMIT 1) own
    WHERE own.state <> 'spared'
$$;

CREATE FUNCTION events.outbox_take_turn() RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '500ms'
    AS $$
DECLARE
    noted CONSTANT TEXT := current_setting('outbox.aggregates');
BEGIN
    IF noted LIKE '{%' THEN
        PERFORM pg_advisory_xact_lock_shared(x'636d7473'::int, 0); -- "cmts"
        PERFORM pg_advisory_xact_lock(x'7475726e'::int, hash) -- "turn"
        FROM unnest(noted::integer[]) hash ORDER BY hash;
    ELSE
        PERFORM pg_advisory_xact_lock(x'636d7473'::int, 0);
    END IF;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
    RETURN;
END
$$;

CREATE FUNCTION events.outbox_track_subscriptions() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET jit TO 'off'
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

CREATE FUNCTION events.publish(aggregate_type anycompatible, aggregate_id anyelement, event_type text, data jsonb DEFAULT 'null'::jsonb, version integer DEFAULT 1, correlation_id text DEFAULT NULL::text, causation_id text DEFAULT NULL::text, traceparent text DEFAULT NULL::text, attributes jsonb DEFAULT NULL::jsonb, lock_aggregate boolean DEFAULT false) RETURNS bigint
    LANGUAGE sql
    AS $$
    SELECT events.publish(aggregate_type, aggregate_id::text, event_type, data, version,
        correlation_id, causation_id, traceparent, attributes, lock_aggregate)
$$;

CREATE FUNCTION events.publish(aggregate_type anycompatible, aggregate_id text, event_type text, data jsonb DEFAULT 'null'::jsonb, version integer DEFAULT 1, correlation_id text DEFAULT NULL::text, causation_id text DEFAULT NULL::text, traceparent text DEFAULT NULL::text, attributes jsonb DEFAULT NULL::jsonb, lock_aggregate boolean DEFAULT false) RETURNS bigint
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

CREATE FUNCTION events.schedule(key text, at timestamp with time zone, aggregate_type anycompatible, aggregate_id anyelement, event_type text, data jsonb DEFAULT 'null'::jsonb, version integer DEFAULT 1, correlation_id text DEFAULT NULL::text, causation_id text DEFAULT NULL::text, traceparent text DEFAULT NULL::text, attributes jsonb DEFAULT NULL::jsonb) RETURNS text
    LANGUAGE sql
    AS $$
    SELECT events.schedule(key, at, aggregate_type, aggregate_id::text, event_type, data, version,
        correlation_id, causation_id, traceparent, attributes)
$$;

CREATE FUNCTION events.schedule(key text, at timestamp with time zone, aggregate_type anycompatible, aggregate_id text, event_type text, data jsonb DEFAULT 'null'::jsonb, version integer DEFAULT 1, correlation_id text DEFAULT NULL::text, causation_id text DEFAULT NULL::text, traceparent text DEFAULT NULL::text, attributes jsonb DEFAULT NULL::jsonb) RETURNS text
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
ALTER TABLE ONLY audit.events ALTER COLUMN payload SET STATISTICS 0;
ALTER TABLE ONLY audit.events ALTER COLUMN last_error SET STATISTICS 0;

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
ALTER TABLE ONLY events.outbox ALTER COLUMN payload SET STATISTICS 0;
ALTER TABLE ONLY events.outbox ALTER COLUMN published_at SET STATISTICS 0;
ALTER TABLE ONLY events.outbox ALTER COLUMN last_error SET STATISTICS 0;

CREATE TABLE events.outbox_action (
    id uuid DEFAULT gen_random_uuid() NOT NULL,
    done_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    verb text NOT NULL,
    operator text NOT NULL,
    about text NOT NULL,
    outbox_ids bigint[] NOT NULL,
    subscribers text[] NOT NULL,
    replayed_since timestamp with time zone,
    stored boolean DEFAULT false NOT NULL
);
ALTER TABLE ONLY events.outbox_action ALTER COLUMN about SET STATISTICS 0;

CREATE TABLE events.outbox_attempt (
    outbox_id bigint NOT NULL,
    subscriber text NOT NULL,
    ended_at timestamp with time zone NOT NULL,
    took_us bigint NOT NULL,
    error text NOT NULL,
    stack text,
    free boolean
);
ALTER TABLE ONLY events.outbox_attempt ALTER COLUMN error SET STATISTICS 0;
ALTER TABLE ONLY events.outbox_attempt ALTER COLUMN stack SET STATISTICS 0;

CREATE UNLOGGED TABLE events.outbox_committing (
    first_id bigint,
    aggregate integer
)
WITH (vacuum_truncate='false');

CREATE TABLE events.outbox_deleted (
    ids bigint[] NOT NULL
);

ALTER TABLE ONLY events.outbox_deleted REPLICA IDENTITY FULL;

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
ALTER TABLE ONLY events.outbox_discarded ALTER COLUMN event SET STATISTICS 0;

ALTER TABLE ONLY events.outbox_discarded REPLICA IDENTITY FULL;

CREATE TABLE events.outbox_endpoint (
    singleton boolean DEFAULT true NOT NULL,
    recordable text,
    CONSTRAINT outbox_endpoint_singleton_check CHECK (singleton)
);

CREATE VIEW events.outbox_failures WITH (security_invoker='true') AS
 SELECT outbox_failed.id,
    outbox_failed.aggregate_type,
    outbox_failed.aggregate_id,
    outbox_failed.event_type,
    outbox_failed.payload,
    outbox_failed.occurred_at,
    NULL::timestamp with time zone AS published_at,
    GREATEST(outbox_failed.retry_count,
        CASE
            WHEN (outbox_failed.next_retry_at = 'infinity'::timestamp with time zone) THEN 10
            ELSE NULL::integer
        END) AS retry_count,
    COALESCE(outbox_failed.last_error, ''::text) AS last_error,
    outbox_failed.next_retry_at,
    COALESCE(outbox_failed.subscriber, ''::text) AS subscriber,
    (outbox_failed.next_retry_at = 'infinity'::timestamp with time zone) AS dead
   FROM events.outbox_failed() outbox_failed(id, aggregate_type, aggregate_id, event_type, payload, occurred_at, retry_count, last_error, next_retry_at, subscriber);

CREATE TABLE events.outbox_group (
    name text NOT NULL,
    number smallint NOT NULL,
    stamps boolean DEFAULT false NOT NULL
);

CREATE TABLE events.outbox_hold (
    id uuid NOT NULL,
    subscriber text NOT NULL,
    expires_at timestamp with time zone NOT NULL,
    noticed bigint DEFAULT 0 NOT NULL,
    running bigint[] DEFAULT '{}'::bigint[] NOT NULL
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
    bits bit(1024) NOT NULL,
    served bit(1024)
)
WITH (fillfactor='50');

CREATE TABLE events.outbox_meta (
    singleton boolean DEFAULT true NOT NULL,
    namespace uuid DEFAULT gen_random_uuid() NOT NULL,
    adopted boolean NOT NULL,
    adopted_up_to bigint,
    production_endpoint text,
    CONSTRAINT outbox_meta_singleton_check CHECK (singleton)
);

CREATE TABLE events.outbox_migrations (
    id integer NOT NULL,
    version_id bigint NOT NULL,
    is_applied boolean NOT NULL,
    tstamp timestamp without time zone DEFAULT now() NOT NULL,
    time_zone text DEFAULT current_setting('TimeZone'::text)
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
ALTER TABLE ONLY events.outbox_minute ALTER COLUMN counts SET STATISTICS 0;

CREATE UNLOGGED TABLE events.outbox_moved (
    moved_at timestamp with time zone NOT NULL
);

CREATE TABLE events.outbox_owed (
    outbox_id bigint NOT NULL,
    subscriber text NOT NULL,
    aggregate_type text NOT NULL,
    aggregate_id uuid NOT NULL,
    onward boolean NOT NULL,
    retry_count integer DEFAULT 0 NOT NULL,
    last_error text,
    next_retry_at timestamp with time zone DEFAULT now() NOT NULL,
    request uuid,
    stopped_type text
);
ALTER TABLE ONLY events.outbox_owed ALTER COLUMN last_error SET STATISTICS 0;

CREATE TABLE events.outbox_period (
    subscriber text NOT NULL,
    number integer NOT NULL,
    group_name text NOT NULL,
    since timestamp with time zone NOT NULL,
    served text[] NOT NULL,
    awaited text[] NOT NULL,
    unread int8multirange NOT NULL,
    published_from timestamp with time zone NOT NULL,
    unpublished int8multirange,
    backlog_to bigint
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
ALTER TABLE ONLY events.outbox_received ALTER COLUMN id SET STATISTICS 0;

CREATE TABLE events.outbox_replica (
    worker uuid NOT NULL,
    session_pid integer NOT NULL,
    reported_at timestamp with time zone NOT NULL,
    expires_at timestamp with time zone,
    report jsonb NOT NULL
);
ALTER TABLE ONLY events.outbox_replica ALTER COLUMN report SET STATISTICS 0;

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
ALTER TABLE ONLY events.outbox_scheduled ALTER COLUMN key SET STATISTICS 0;
ALTER TABLE ONLY events.outbox_scheduled ALTER COLUMN payload SET STATISTICS 0;
ALTER TABLE ONLY events.outbox_scheduled ALTER COLUMN last_error SET STATISTICS 0;

CREATE TABLE events.outbox_stopped (
    outbox_id bigint NOT NULL,
    subscriber text NOT NULL,
    state text NOT NULL,
    action uuid NOT NULL
);

CREATE TABLE events.outbox_subscriber (
    name text NOT NULL,
    paused_at timestamp with time zone,
    group_name text DEFAULT ''::text NOT NULL,
    types text[],
    patterns text[] DEFAULT '{%}'::text[] NOT NULL,
    since timestamp with time zone DEFAULT 'infinity'::timestamp with time zone NOT NULL,
    walked bigint,
    missing_since timestamp with time zone,
    erasures bigint DEFAULT 0 NOT NULL,
    withheld int8multirange DEFAULT '{}'::int8multirange NOT NULL,
    unread int8multirange DEFAULT '{(,)}'::int8multirange NOT NULL,
    anchor_id bigint,
    anchor_at timestamp with time zone,
    swept bigint,
    claims boolean DEFAULT true NOT NULL,
    received jsonb,
    registration bigint,
    known_types text[] DEFAULT '{}'::text[] NOT NULL,
    moved_types text[] DEFAULT '{}'::text[] NOT NULL,
    moved_except text[] DEFAULT '{}'::text[] NOT NULL,
    former_names text[] DEFAULT '{}'::text[] NOT NULL,
    retry_schedule jsonb,
    links jsonb DEFAULT '[]'::jsonb NOT NULL
);

CREATE TABLE events.outbox_subscription (
    subscriber text NOT NULL,
    recorded_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    registered_at timestamp with time zone DEFAULT now() NOT NULL,
    forgotten_at timestamp with time zone,
    name text NOT NULL,
    group_name text NOT NULL,
    types text[],
    received jsonb,
    shared boolean DEFAULT false NOT NULL,
    published_from timestamp with time zone NOT NULL,
    unread int8multirange NOT NULL,
    maybe_unread int8multirange DEFAULT '{}'::int8multirange NOT NULL,
    owed int8multirange DEFAULT '{}'::int8multirange NOT NULL,
    maybe_owed int8multirange DEFAULT '{}'::int8multirange NOT NULL,
    unclaimed int8multirange DEFAULT '{}'::int8multirange NOT NULL,
    ceded int8multirange DEFAULT '{}'::int8multirange NOT NULL,
    inherited int8multirange DEFAULT '{}'::int8multirange NOT NULL,
    served int8multirange DEFAULT '{}'::int8multirange NOT NULL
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

CREATE TABLE public.subscriptions (
    name text,
    event_type text
);

CREATE TABLE public.withdrawn (
    id bigint
);

ALTER TABLE ONLY events.outbox ALTER COLUMN id SET DEFAULT nextval('events.outbox_id_seq'::regclass);

ALTER TABLE ONLY public.calls ALTER COLUMN n SET DEFAULT nextval('public.calls_n_seq'::regclass);

INSERT INTO audit.events (outbox_id, aggregate_type, aggregate_id, event_type, payload, occurred_at, published_at, retry_count, last_error, next_retry_at, recorded_at) VALUES
	(1, 'archived', '0d111f56-9649-85f5-62aa-aaf9d2980787', 'Paid', '{"data": {"name": "Müller"}, "version": 1}', '2027-01-09 22:46:39.950024+00', '2027-01-09 22:46:40.556657+00', 0, NULL, NULL, '2027-01-09 22:46:40.556657+00'),
	(2, 'archived', '0d111f56-9649-85f5-62aa-aaf9d2980787', 'Paid', '{"data": {"name": "Müller"}, "version": 1}', '2027-01-09 22:46:42.264131+00', '2027-01-09 22:46:42.386764+00', 0, NULL, NULL, '2027-01-09 22:46:42.386764+00'),
	(3, 'discarded', '94708897-ec9d-b864-7dfe-695714c98e46', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2027-01-09 22:46:44.590696+00', '2027-01-09 22:46:46.974247+00', 10, 'refused', NULL, '2027-01-09 22:46:46.974247+00'),
	(4, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:46:46.924974+00', '2027-01-09 22:46:47.094019+00', 0, NULL, NULL, '2027-01-09 22:46:47.094019+00'),
	(5, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {"mail": "ok", "ledger": "ok"}, "version": 1}', '2027-01-09 22:46:48.939314+00', '2027-01-09 22:46:49.082088+00', 0, NULL, NULL, '2027-01-09 22:46:49.082088+00'),
	(6, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:46:48.952812+00', '2027-01-09 22:46:49.184097+00', 0, NULL, NULL, '2027-01-09 22:46:49.184097+00'),
	(7, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:46:50.962178+00', '2027-01-09 22:46:51.068757+00', 0, NULL, NULL, '2027-01-09 22:46:51.068757+00'),
	(10, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:46:54.987223+00', '2027-01-09 22:46:54.99399+00', 0, NULL, NULL, '2027-01-09 22:46:54.99399+00'),
	(12, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:46:57.000112+00', '2027-01-09 22:46:57.110266+00', 0, NULL, NULL, '2027-01-09 22:46:57.110266+00'),
	(13, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {"mail": "ok"}, "version": 1}', '2027-01-09 22:46:59.010599+00', '2027-01-09 22:46:59.140083+00', 0, NULL, NULL, '2027-01-09 22:46:59.140083+00'),
	(14, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {}, "version": 1}', '2027-01-09 22:46:59.030399+00', '2027-01-09 22:46:59.140083+00', 0, NULL, NULL, '2027-01-09 22:46:59.140083+00'),
	(15, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:47:01.043039+00', '2027-01-09 22:47:01.168328+00', 0, NULL, NULL, '2027-01-09 22:47:01.168328+00'),
	(18, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:47:05.060763+00', '2027-01-09 22:47:05.198024+00', 0, NULL, NULL, '2027-01-09 22:47:05.198024+00'),
	(21, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:47:09.104524+00', '2027-01-09 22:47:09.222256+00', 0, NULL, NULL, '2027-01-09 22:47:09.222256+00'),
	(26, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:47:15.125833+00', '2027-01-09 22:47:15.230433+00', 0, NULL, NULL, '2027-01-09 22:47:15.230433+00'),
	(28, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:47:17.138012+00', '2027-01-09 22:47:17.241656+00', 0, NULL, NULL, '2027-01-09 22:47:17.241656+00'),
	(29, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:47:19.154164+00', '2027-01-09 22:47:19.266069+00', 0, NULL, NULL, '2027-01-09 22:47:19.266069+00'),
	(32, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:47:23.188286+00', '2027-01-09 22:47:23.304088+00', 0, NULL, NULL, '2027-01-09 22:47:23.304088+00'),
	(34, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:47:25.215926+00', '2027-01-09 22:47:25.248716+00', 0, NULL, NULL, '2027-01-09 22:47:25.248716+00'),
	(36, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {}, "version": 1}', '2027-01-09 22:47:27.238591+00', '2027-01-09 22:47:27.348107+00', 0, NULL, NULL, '2027-01-09 22:47:27.348107+00'),
	(37, 'returned', 'c7e704db-6165-5fb7-edcc-4da82035fb5d', 'Returned', '{"data": {}, "version": 1}', '2027-01-09 22:47:32.101924+00', '2027-01-09 22:47:32.219515+00', 0, NULL, NULL, '2027-01-09 22:47:32.219515+00'),
	(40, 'packed', 'f59dcd30-6ec3-2930-f1e7-8a1d82280b48', 'Packed', '{"data": {}, "version": 1}', '2027-01-09 22:47:34.113855+00', '2027-01-09 22:47:34.234244+00', 0, NULL, NULL, '2027-01-09 22:47:34.234244+00'),
	(41, 'billed', '8cfaebd9-98ca-cdee-67c4-5930b9510fb0', 'Billed', '{"data": {}, "version": 1}', '2027-01-09 22:47:36.119647+00', '2027-01-09 22:47:36.247258+00', 0, NULL, NULL, '2027-01-09 22:47:36.247258+00'),
	(43, 'after-move', 'fb03c8f6-3728-0ecd-f02a-c806454d6a2f', 'Returned', '{"data": {}, "version": 1}', '2027-01-09 22:47:41.662925+00', '2027-01-09 22:47:41.786899+00', 0, NULL, NULL, '2027-01-09 22:47:41.786899+00'),
	(46, 'ordered', 'c934e7c6-da08-a368-04ba-7339c23644b5', 'Ordered', '{"data": {}, "version": 1}', '2027-01-09 22:47:53.098509+00', '2027-01-09 22:47:53.192492+00', 0, NULL, NULL, '2027-01-09 22:47:53.192492+00'),
	(47, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2027-01-09 22:47:55.105584+00', '2027-01-09 22:47:55.227829+00', 0, NULL, NULL, '2027-01-09 22:47:55.227829+00'),
	(48, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2027-01-09 22:47:55.109912+00', '2027-01-09 22:47:55.227829+00', 0, NULL, NULL, '2027-01-09 22:47:55.227829+00'),
	(49, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2027-01-09 22:47:57.111855+00', '2027-01-09 22:47:57.241029+00', 0, NULL, NULL, '2027-01-09 22:47:57.241029+00'),
	(50, 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', 'Refunded', '{"data": {}, "version": 1}', '2027-01-09 22:48:01.906245+00', '2027-01-09 22:48:02.020581+00', 0, NULL, NULL, '2027-01-09 22:48:02.020581+00'),
	(52, 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', 'Refunded', '{"data": {}, "version": 1}', '2027-01-09 22:48:01.911845+00', '2027-01-09 22:48:05.507726+00', 0, NULL, NULL, '2027-01-09 22:48:05.507726+00'),
	(53, 'charged', '48aee20d-9477-36a1-8c6e-9d09b526f75a', 'Charged', '{"data": {}, "version": 1}', '2027-01-09 22:48:07.269348+00', '2027-01-09 22:48:07.388194+00', 0, NULL, NULL, '2027-01-09 22:48:07.388194+00'),
	(54, 'skipped', 'e52e2792-99e9-1283-8f68-9d4380c81f4a', 'Refunded', '{"data": {}, "version": 1}', '2027-01-09 22:48:09.275168+00', '2027-01-09 22:48:09.293995+00', 0, NULL, NULL, '2027-01-09 22:48:09.293995+00'),
	(55, 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', 'Shipped', '{"data": {}, "version": 1}', '2027-01-09 22:48:14.467547+00', '2027-01-09 22:48:14.576921+00', 0, NULL, NULL, '2027-01-09 22:48:14.576921+00');

INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, occurred_at, published_at, retry_count, last_error, next_retry_at) VALUES
	(3, 'discarded', '94708897-ec9d-b864-7dfe-695714c98e46', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2027-01-09 22:46:44.590696+00', '2027-01-09 22:46:46.974247+00', 10, 'refused', NULL),
	(4, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:46:46.924974+00', '2027-01-09 22:46:47.094019+00', 0, NULL, NULL),
	(5, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {"mail": "ok", "ledger": "ok"}, "version": 1}', '2027-01-09 22:46:48.939314+00', '2027-01-09 22:46:49.082088+00', 0, NULL, NULL),
	(6, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:46:48.952812+00', '2027-01-09 22:46:49.184097+00', 0, NULL, NULL),
	(7, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:46:50.962178+00', '2027-01-09 22:46:51.068757+00', 0, NULL, NULL),
	(9, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:46:52.978221+00', NULL, 0, NULL, NULL),
	(10, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:46:54.987223+00', '2027-01-09 22:46:54.99399+00', 0, NULL, NULL),
	(11, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {"mail": "ok", "ledger": "dead"}, "version": 1}', '2027-01-09 22:46:56.993635+00', NULL, 10, 'refused', 'infinity'),
	(12, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:46:57.000112+00', '2027-01-09 22:46:57.110266+00', 0, NULL, NULL),
	(13, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {"mail": "ok"}, "version": 1}', '2027-01-09 22:46:59.010599+00', '2027-01-09 22:46:59.140083+00', 0, NULL, NULL),
	(14, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {}, "version": 1}', '2027-01-09 22:46:59.030399+00', '2027-01-09 22:46:59.140083+00', 0, NULL, NULL),
	(15, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:47:01.043039+00', '2027-01-09 22:47:01.168328+00', 0, NULL, NULL),
	(17, 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:47:03.057545+00', NULL, 0, NULL, NULL),
	(18, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:47:05.060763+00', '2027-01-09 22:47:05.198024+00', 0, NULL, NULL),
	(20, 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:47:07.102277+00', NULL, 0, NULL, NULL),
	(21, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:47:09.104524+00', '2027-01-09 22:47:09.222256+00', 0, NULL, NULL),
	(23, 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:47:11.115727+00', NULL, 0, NULL, NULL),
	(22, 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', 'Paid', '{"data": {"mail": "retry", "ledger": "dead"}, "version": 1}', '2027-01-09 22:47:11.108684+00', NULL, 10, 'refused', 'infinity'),
	(25, 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', 'Greeted', '{"data": {}, "version": 1}', '2027-01-09 22:47:13.118965+00', NULL, 0, NULL, NULL),
	(26, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:47:15.125833+00', '2027-01-09 22:47:15.230433+00', 0, NULL, NULL),
	(27, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {"mail": "dead", "ledger": "ok"}, "version": 1}', '2027-01-09 22:47:17.128813+00', NULL, 10, 'refused', 'infinity'),
	(28, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:47:17.138012+00', '2027-01-09 22:47:17.241656+00', 0, NULL, NULL),
	(29, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:47:19.154164+00', '2027-01-09 22:47:19.266069+00', 0, NULL, NULL),
	(31, 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:47:21.174464+00', NULL, 0, NULL, NULL),
	(30, 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', 'Paid', '{"data": {"mail": "dead", "ledger": "retry"}, "version": 1}', '2027-01-09 22:47:21.165181+00', NULL, 10, 'refused', 'infinity'),
	(32, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:47:23.188286+00', '2027-01-09 22:47:23.304088+00', 0, NULL, NULL),
	(33, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2027-01-09 22:47:25.214022+00', NULL, 10, 'refused', 'infinity'),
	(34, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:47:25.215926+00', '2027-01-09 22:47:25.248716+00', 0, NULL, NULL),
	(35, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {"mail": "dead"}, "version": 1}', '2027-01-09 22:47:27.229992+00', NULL, 10, 'refused', 'infinity'),
	(36, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {}, "version": 1}', '2027-01-09 22:47:27.238591+00', '2027-01-09 22:47:27.348107+00', 0, NULL, NULL),
	(39, 'returned', 'c7e704db-6165-5fb7-edcc-4da82035fb5d', 'Returned', '{"data": {}, "version": 1}', '2027-01-09 22:47:32.111518+00', NULL, 0, NULL, NULL),
	(38, 'returned', 'c7e704db-6165-5fb7-edcc-4da82035fb5d', 'Returned', '{"data": {"moved/orders": "retry"}, "version": 1}', '2027-01-09 22:47:32.110716+00', NULL, 1, 'busy', '2027-01-09 22:48:32.337197+00'),
	(37, 'returned', 'c7e704db-6165-5fb7-edcc-4da82035fb5d', 'Returned', '{"data": {}, "version": 1}', '2027-01-09 22:47:32.101924+00', '2027-01-09 22:47:32.219515+00', 0, NULL, NULL),
	(40, 'packed', 'f59dcd30-6ec3-2930-f1e7-8a1d82280b48', 'Packed', '{"data": {}, "version": 1}', '2027-01-09 22:47:34.113855+00', '2027-01-09 22:47:34.234244+00', 0, NULL, NULL),
	(42, 'billed', '8cfaebd9-98ca-cdee-67c4-5930b9510fb0', 'Billed', '{"data": {"moved/invoices": "dead"}, "version": 1}', '2027-01-09 22:47:36.121606+00', NULL, 10, 'refused', 'infinity'),
	(41, 'billed', '8cfaebd9-98ca-cdee-67c4-5930b9510fb0', 'Billed', '{"data": {}, "version": 1}', '2027-01-09 22:47:36.119647+00', '2027-01-09 22:47:36.247258+00', 0, NULL, NULL),
	(43, 'after-move', 'fb03c8f6-3728-0ecd-f02a-c806454d6a2f', 'Returned', '{"data": {}, "version": 1}', '2027-01-09 22:47:41.662925+00', '2027-01-09 22:47:41.786899+00', 0, NULL, NULL),
	(44, 'after-move', 'fb03c8f6-3728-0ecd-f02a-c806454d6a2f', 'Returned', '{"data": {}, "version": 1}', '2027-01-09 22:47:43.763033+00', NULL, 0, NULL, NULL),
	(45, 'after-rename', '6a4ebfa4-7c73-9f37-3ebe-203ea9d12961', 'Billed', '{"data": {}, "version": 1}', '2027-01-09 22:47:45.78041+00', NULL, 0, NULL, NULL),
	(46, 'ordered', 'c934e7c6-da08-a368-04ba-7339c23644b5', 'Ordered', '{"data": {}, "version": 1}', '2027-01-09 22:47:53.098509+00', '2027-01-09 22:47:53.192492+00', 0, NULL, NULL),
	(47, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2027-01-09 22:47:55.105584+00', '2027-01-09 22:47:55.227829+00', 0, NULL, NULL),
	(48, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2027-01-09 22:47:55.109912+00', '2027-01-09 22:47:55.227829+00', 0, NULL, NULL),
	(49, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2027-01-09 22:47:57.111855+00', '2027-01-09 22:47:57.241029+00', 0, NULL, NULL),
	(8, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {"mail": "ok", "ledger": "retry"}, "version": 1}', '2027-01-09 22:46:52.964697+00', NULL, 2, 'busy', '2027-01-09 22:53:22.150533+00'),
	(52, 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', 'Refunded', '{"data": {}, "version": 1}', '2027-01-09 22:48:01.911845+00', '2027-01-09 22:48:05.507726+00', 0, NULL, NULL),
	(53, 'charged', '48aee20d-9477-36a1-8c6e-9d09b526f75a', 'Charged', '{"data": {}, "version": 1}', '2027-01-09 22:48:07.269348+00', '2027-01-09 22:48:07.388194+00', 0, NULL, NULL),
	(16, 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', 'Paid', '{"data": {"mail": "retry", "ledger": "ok"}, "version": 1}', '2027-01-09 22:47:03.056462+00', NULL, 2, 'busy', '2027-01-09 22:53:30.569824+00'),
	(19, 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', 'Paid', '{"data": {"mail": "retry", "ledger": "retry"}, "version": 1}', '2027-01-09 22:47:07.094022+00', NULL, 2, 'busy', '2027-01-09 22:53:26.168943+00'),
	(24, 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', 'Greeted', '{"data": {"mail": "retry"}, "version": 1}', '2027-01-09 22:47:13.117105+00', NULL, 2, 'busy', '2027-01-09 22:53:44.236751+00'),
	(60, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:48:28.127041+00', NULL, 0, NULL, NULL),
	(50, 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', 'Refunded', '{"data": {}, "version": 1}', '2027-01-09 22:48:01.906245+00', '2027-01-09 22:48:02.020581+00', 0, NULL, NULL),
	(51, 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', 'Refunded', '{"data": {"narrowed/ledger": "retry"}, "version": 1}', '2027-01-09 22:48:01.909597+00', NULL, 10, 'the subscriber lacked this event when it stopped subscribing to the type; the event comes when it subscribes again', 'infinity'),
	(54, 'skipped', 'e52e2792-99e9-1283-8f68-9d4380c81f4a', 'Refunded', '{"data": {}, "version": 1}', '2027-01-09 22:48:09.275168+00', '2027-01-09 22:48:09.293995+00', 0, NULL, NULL),
	(55, 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', 'Shipped', '{"data": {}, "version": 1}', '2027-01-09 22:48:14.467547+00', '2027-01-09 22:48:14.576921+00', 0, NULL, NULL),
	(75, 'scheduled', 'f219deb0-263f-89ea-9798-7910048cf7ca', 'Paid', '{"data": {}, "version": 1, "metadata": {"aggregate_key": "moved"}}', '2027-01-09 22:48:45.123202+00', NULL, 0, NULL, NULL),
	(57, 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', 'Shipped', '{"data": {}, "version": 1}', '2027-01-09 22:48:14.474122+00', NULL, 0, NULL, NULL),
	(56, 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', 'Shipped', '{"data": {"shrunk/ledger": "committed"}, "version": 1}', '2027-01-09 22:48:14.469283+00', NULL, 1, 'busy', '2027-01-09 22:49:16.891345+00'),
	(63, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:48:32.17905+00', NULL, 0, NULL, NULL),
	(58, 'missed', '20820bde-05df-43a0-783e-8886c51ace9a', 'Shipped', '{"data": {}, "version": 1}', '2027-01-09 22:48:19.375814+00', NULL, 0, NULL, NULL),
	(59, 'missed', '20820bde-05df-43a0-783e-8886c51ace9a', 'Shipped', '{"data": {}, "version": 1}', '2027-01-09 22:48:19.378464+00', NULL, 0, NULL, NULL),
	(61, 'search-ok', '6b14cc49-4d34-7d65-bc97-b7f5e0f9f943', 'Paid', '{"data": {"search/index": "ok"}, "version": 1}', '2027-01-09 22:48:30.158463+00', NULL, 0, NULL, NULL),
	(62, 'search-ok', '6b14cc49-4d34-7d65-bc97-b7f5e0f9f943', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:48:30.166051+00', NULL, 0, NULL, NULL),
	(66, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:48:36.206847+00', NULL, 0, NULL, NULL),
	(68, 'search-dead', '4ba69201-b946-42b6-39d5-0b838c4d05cc', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:48:38.232911+00', NULL, 0, NULL, NULL),
	(67, 'search-dead', '4ba69201-b946-42b6-39d5-0b838c4d05cc', 'Paid', '{"data": {"search/index": "dead"}, "version": 1}', '2027-01-09 22:48:38.225921+00', NULL, 10, 'refused', 'infinity'),
	(65, 'search-retry', '72d9e8cd-cdd7-5ffe-1fe8-1a220d13bc19', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:48:34.184011+00', NULL, 0, NULL, NULL),
	(64, 'search-retry', '72d9e8cd-cdd7-5ffe-1fe8-1a220d13bc19', 'Paid', '{"data": {"search/index": "retry"}, "version": 1}', '2027-01-09 22:48:34.18311+00', NULL, 1, 'busy', '2027-01-09 22:49:35.997334+00'),
	(70, 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:48:40.330882+00', NULL, 0, NULL, NULL),
	(69, 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', 'Paid', '{"data": {"ledger": "committed"}, "version": 1}', '2027-01-09 22:48:40.328287+00', NULL, 1, 'busy', '2027-01-09 22:49:41.076703+00'),
	(71, 'paused', 'd13c3f7b-aed5-7676-8b11-a714ef4d90e2', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:48:42.735192+00', NULL, 0, NULL, NULL),
	(72, 'paused', 'd13c3f7b-aed5-7676-8b11-a714ef4d90e2', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:48:42.73596+00', NULL, 0, NULL, NULL),
	(73, 'paused', 'd13c3f7b-aed5-7676-8b11-a714ef4d90e2', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:48:42.736445+00', NULL, 0, NULL, NULL),
	(74, '/shop', '51109f85-e522-8da3-af06-9ae35fe945b7', 'Paid', '{"data": {}, "version": 1, "metadata": {"source": "/shop", "causation_id": "1"}}', '2027-01-09 22:48:44.757095+00', NULL, 0, NULL, NULL),
	(77, 'withdrawn', '5938237e-fdaa-b512-9af5-ec434914cc8a', 'Greeted', '{"data": {}, "version": 1}', '2027-01-09 22:48:55.010473+00', NULL, 10, 'given up by an operator', 'infinity'),
	(78, 'withdrawn', '5938237e-fdaa-b512-9af5-ec434914cc8a', 'Greeted', '{"data": {}, "version": 1}', '2027-01-09 22:48:55.021331+00', NULL, 10, 'given up by an operator', 'infinity'),
	(79, 'withdrawn', '5938237e-fdaa-b512-9af5-ec434914cc8a', 'Greeted', '{"data": {}, "version": 1}', '2027-01-09 22:48:58.310108+00', NULL, 0, NULL, NULL),
	(80, 'recalled', '14a1dad1-f060-e2cf-c44e-d538f81fab64', 'Greeted', '{"data": {}, "version": 1}', '2027-01-09 22:49:00.331712+00', NULL, 10, 'given up by an operator', 'infinity'),
	(81, 'pending', '7c6c2e5d-48ab-37a0-07cb-f70d3ea25fa4', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:49:04.089503+00', NULL, 0, NULL, NULL),
	(82, 'pending', '7c6c2e5d-48ab-37a0-07cb-f70d3ea25fa4', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:49:04.094662+00', NULL, 0, NULL, NULL),
	(83, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {}, "version": 1}', '2027-01-09 22:49:06.10651+00', NULL, 0, NULL, NULL);

INSERT INTO events.outbox_action (id, done_at, verb, operator, about, outbox_ids, subscribers, replayed_since, stored) VALUES
	('659e85c9-d81c-4468-bbc3-fd642edafabf', '2027-01-09 22:46:46.914395+00', 'discard', 'root@vm', 'dead letters', '{3,3}', '{ledger,mail}', NULL, true),
	('55fb0bf3-c1c5-453d-9591-725eba5e9611', '2027-01-09 22:48:24.992739+00', 'replay', 'root@vm', 'reports/totals', '{}', '{}', NULL, true),
	('55fb0bf3-c1c5-453d-9591-725eba5e9611', '2027-01-09 22:48:24.99274+00', 'replay', 'root@vm', 'reports/totals', '{}', '{}', '2027-01-09 21:48:24.667383+00', true),
	('7c26480c-b385-43c2-b0b6-ff60e581298c', '2027-01-09 22:48:42.702248+00', 'pause', 'root@vm', 'mail', '{}', '{}', NULL, true),
	('e90abed2-bb54-4ff6-b9f5-7ac6b9256ea2', '2027-01-09 22:48:54.800316+00', 'erase', 'root@vm', 'customer/e42575c5-1f3b-8484-a42a-6cadc9f15cbf', '{}', '{}', NULL, true),
	('83212383-1a46-4171-8e91-e18652794027', '2027-01-09 22:48:58.187031+00', 'withdraw', 'root@vm', 'unpublished events, of withdrawns, for mail', '{}', '{}', NULL, true),
	('83212383-1a46-4171-8e91-e18652794027', '2027-01-09 22:48:58.187395+00', 'pass', 'root@vm', 'unpublished events, of withdrawns, for mail', '{77,78}', '{mail,mail}', NULL, true),
	('6827be2f-2f13-49d3-8429-36be00f52876', '2027-01-09 22:49:03.222668+00', 'withdraw-all', 'root@vm', 'unpublished events, of recalleds', '{}', '{}', NULL, true),
	('6827be2f-2f13-49d3-8429-36be00f52876', '2027-01-09 22:49:03.230199+00', 'pass', 'root@vm', 'unpublished events, of recalleds', '{80}', '{mail}', NULL, true),
	('2375ed43-361c-4414-9034-8a813d0741a4', '2027-01-09 22:49:03.976375+00', 'resend', 'root@vm', 'published events, of oks, for mail', '{13,14}', '{mail,mail}', NULL, true);

INSERT INTO events.outbox_attempt (outbox_id, subscriber, ended_at, took_us, error, stack, free) VALUES
	(3, 'ledger', '2027-01-09 22:46:44.625627+00', 583, 'refused', NULL, false),
	(3, 'mail', '2027-01-09 22:46:44.628845+00', 3349, 'refused', NULL, false),
	(8, 'ledger', '2027-01-09 22:46:52.987954+00', 13739, 'busy', NULL, false),
	(11, 'ledger', '2027-01-09 22:46:56.999289+00', 3577, 'refused', NULL, false),
	(16, 'mail', '2027-01-09 22:47:03.062876+00', 4432, 'busy', NULL, false),
	(19, 'ledger', '2027-01-09 22:47:07.123043+00', 8351, 'busy', NULL, false),
	(19, 'mail', '2027-01-09 22:47:07.129662+00', 14718, 'busy', NULL, false),
	(22, 'mail', '2027-01-09 22:47:11.111771+00', 832, 'busy', NULL, false),
	(22, 'ledger', '2027-01-09 22:47:11.115494+00', 4650, 'refused', NULL, false),
	(24, 'mail', '2027-01-09 22:47:13.126737+00', 7756, 'busy', NULL, false),
	(27, 'mail', '2027-01-09 22:47:17.135871+00', 1728, 'refused', NULL, false),
	(30, 'mail', '2027-01-09 22:47:21.181158+00', 387, 'refused', NULL, false),
	(30, 'ledger', '2027-01-09 22:47:21.181522+00', 214, 'busy', NULL, false),
	(33, 'mail', '2027-01-09 22:47:25.222522+00', 6828, 'refused', NULL, false),
	(33, 'ledger', '2027-01-09 22:47:25.222991+00', 7003, 'refused', NULL, false),
	(35, 'mail', '2027-01-09 22:47:27.24148+00', 2591, 'refused', NULL, false),
	(38, 'moved/orders', '2027-01-09 22:47:32.111203+00', 507, 'busy', NULL, false),
	(42, 'moved/bills', '2027-01-09 22:47:36.164614+00', 4825, 'refused', NULL, false),
	(8, 'ledger', '2027-01-09 22:47:58.027064+00', 9125, 'busy', NULL, false),
	(51, 'narrowed/ledger', '2027-01-09 22:48:01.938718+00', 350, 'busy', NULL, false),
	(16, 'mail', '2027-01-09 22:48:08.226713+00', 3544, 'busy', NULL, false),
	(19, 'ledger', '2027-01-09 22:48:10.6293+00', 5499, 'busy', NULL, false),
	(19, 'mail', '2027-01-09 22:48:12.093851+00', 1292, 'busy', NULL, false),
	(22, 'mail', '2027-01-09 22:48:14.086462+00', 21258, 'busy', NULL, false),
	(56, 'shrunk/ledger', '2027-01-09 22:48:14.602391+00', 45547, 'busy', NULL, false),
	(24, 'mail', '2027-01-09 22:48:18.22406+00', 4904, 'busy', NULL, false),
	(30, 'ledger', '2027-01-09 22:48:26.818008+00', 9453, 'busy', NULL, false),
	(64, 'search/index', '2027-01-09 22:48:34.185072+00', 523, 'busy', NULL, false),
	(67, 'search/index', '2027-01-09 22:48:38.250771+00', 16069, 'refused', NULL, false),
	(69, 'ledger', '2027-01-09 22:48:40.353397+00', 22438, 'busy', NULL, false);

INSERT INTO events.outbox_group (name, number, stamps) VALUES
	('', 0, true),
	('moved', 1, false),
	('canary', 2, false),
	('narrowed', 3, false),
	('shrunk', 4, false),
	('reports', 5, false),
	('search', 6, false);

INSERT INTO events.outbox_mark (subscriber, block, bits, served) VALUES
	('moved/bills', 0, B'0000000011010000110110111101001101010111111100000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', NULL),
	('moved/orders', 0, B'0000000011010000110110111101001101010111111100000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', NULL),
	('ledger', 0, B'0001111110111111111101111111111011111111111111111111111111111111111111011111011110000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', NULL),
	('mail', 0, B'0001111111111111101101101011111111111111111111111111111111111111111111100000011010000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', NULL),
	('moved/returns', 0, B'0000000011010000110110111101001101010010001100000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', NULL),
	('shrunk/ledger', 0, B'0000000011010000110110111101001101010011001011000001000110000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', NULL),
	('search/index', 0, B'0001111111111111111111111111111111111111111111111111111111111111101110000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', NULL),
	('shrunk/tracking', 0, B'0000000011010000110110111101001101010011001011000001000111110000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', NULL),
	('canary/ledger', 0, B'0000000011010000110110111101001101010011001011111100000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', NULL),
	('reports/totals', 0, B'0000000011010000110110111101001101010011001011000001000011110000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', NULL),
	('narrowed/ledger', 0, B'0000000011010000110110111101001101010011001011000011111000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000', NULL);

INSERT INTO events.outbox_meta (singleton, namespace, adopted, adopted_up_to, production_endpoint) VALUES
	(true, '8d0508d0-febf-430e-a86c-2c604d173352', false, NULL, NULL);

INSERT INTO events.outbox_migrations (id, version_id, is_applied, tstamp, time_zone) VALUES
	(1, 0, true, '2027-01-09 22:46:38.968584', 'Etc/UTC'),
	(2, 1, true, '2027-01-09 22:46:38.988389', 'Etc/UTC'),
	(3, 2, true, '2027-01-09 22:46:39.031369', 'Etc/UTC'),
	(4, 3, true, '2027-01-09 22:46:39.041514', 'Etc/UTC'),
	(5, 4, true, '2027-01-09 22:46:39.058643', 'Etc/UTC'),
	(6, 5, true, '2027-01-09 22:46:39.064541', 'Etc/UTC'),
	(7, 6, true, '2027-01-09 22:46:39.066224', 'Etc/UTC'),
	(8, 7, true, '2027-01-09 22:46:39.084516', 'Etc/UTC'),
	(9, 8, true, '2027-01-09 22:46:39.088363', 'Etc/UTC'),
	(10, 9, true, '2027-01-09 22:46:39.099923', 'Etc/UTC'),
	(11, 10, true, '2027-01-09 22:46:39.108895', 'Etc/UTC'),
	(12, 11, true, '2027-01-09 22:46:39.118111', 'Etc/UTC'),
	(13, 12, true, '2027-01-09 22:46:39.148618', 'Etc/UTC'),
	(14, 13, true, '2027-01-09 22:46:39.15082', 'Etc/UTC'),
	(15, 14, true, '2027-01-09 22:46:39.175267', 'Etc/UTC'),
	(16, 15, true, '2027-01-09 22:46:39.219095', 'Etc/UTC'),
	(17, 16, true, '2027-01-09 22:46:39.230933', 'Etc/UTC'),
	(18, 17, true, '2027-01-09 22:46:39.253883', 'Etc/UTC'),
	(19, 18, true, '2027-01-09 22:46:39.26457', 'Etc/UTC'),
	(20, 19, true, '2027-01-09 22:46:39.269876', 'Etc/UTC'),
	(21, 20, true, '2027-01-09 22:46:39.281937', 'Etc/UTC'),
	(22, 21, true, '2027-01-09 22:46:39.304757', 'Etc/UTC'),
	(23, 22, true, '2027-01-09 22:46:39.325494', 'Etc/UTC'),
	(24, 23, true, '2027-01-09 22:46:39.358305', 'Etc/UTC'),
	(25, 24, true, '2027-01-09 22:46:39.360141', 'Etc/UTC'),
	(26, 25, true, '2027-01-09 22:46:39.36831', 'Etc/UTC'),
	(27, 26, true, '2027-01-09 22:46:39.393367', 'Etc/UTC'),
	(28, 27, true, '2027-01-09 22:46:39.434527', 'Etc/UTC'),
	(29, 28, true, '2027-01-09 22:46:39.456371', 'Etc/UTC'),
	(30, 29, true, '2027-01-09 22:46:39.464194', 'Etc/UTC');

INSERT INTO events.outbox_minute (minute, worker, counts) VALUES
	('2027-01-09 22:46:00+00', '36408b17-71b3-4a46-a2a6-39e0c24998ba', '{"age": {"40": 1, "41": 1, "42": 1, "43": 1, "45": 2, "52": 2, "54": 3, "55": 1, "56": 1, "57": 1, "60": 2, "64": 1, "76": 2}, "took": {"mail": {"29": 1, "33": 1, "39": 1, "40": 1, "42": 1, "45": 1, "46": 1, "54": 1, "55": 1, "61": 1}, "ledger": {"36": 1, "41": 1, "51": 1, "54": 1, "58": 1, "60": 2, "62": 1, "64": 1}}, "calls": {"Paid": {"mail": {"all": 10, "failed": 1}, "ledger": {"all": 9, "failed": 2}}}, "published": 8}'),
	('2027-01-09 22:47:00+00', '36408b17-71b3-4a46-a2a6-39e0c24998ba', '{"age": {"42": 2, "43": 5, "44": 8, "45": 4, "47": 1, "48": 4, "49": 3, "50": 5, "51": 7, "52": 1, "53": 6, "55": 2, "56": 1, "57": 3}, "took": {"mail": {"31": 1, "32": 2, "34": 1, "37": 1, "38": 3, "39": 1, "41": 1, "42": 1, "43": 1, "44": 2, "45": 1, "46": 2, "47": 1, "48": 1, "49": 2, "50": 2, "51": 6, "52": 1, "54": 2, "55": 1, "56": 1}, "ledger": {"30": 1, "44": 1, "46": 1, "47": 1, "48": 1, "50": 2, "52": 2, "53": 1, "54": 2, "55": 2, "56": 2, "57": 1, "65": 1}}, "calls": {"Paid": {"mail": {"all": 17, "failed": 6}, "ledger": {"all": 18, "failed": 5}}, "Billed": {"mail": {"all": 3}}, "Packed": {"mail": {"all": 1}}, "Greeted": {"mail": {"all": 5, "failed": 2}}, "Ordered": {"mail": {"all": 1}}, "Returned": {"mail": {"all": 5}}, "Cancelled": {"mail": {"all": 2}}}, "published": 17}'),
	('2027-01-09 22:47:00+00', '8758dbb1-c9f3-4b4c-9a9e-4285aa6b6848', '{"age": {"0": 1, "43": 1, "46": 1, "47": 1, "60": 1}, "took": {"moved/orders": {"35": 1, "44": 1, "50": 1}, "moved/invoices": {"48": 1, "60": 1}}, "calls": {"Billed": {"moved/invoices": {"all": 2, "failed": 1}}, "Packed": {"moved/orders": {"all": 1}}, "Returned": {"moved/orders": {"all": 2, "failed": 1}}}}'),
	('2027-01-09 22:47:00+00', 'fd87008e-a510-4068-9f0f-e8239c717e91', '{"age": {"52": 1}, "took": {"canary/ledger": {"55": 1}}, "calls": {"Ordered": {"canary/ledger": {"all": 1}}}}'),
	('2027-01-09 22:47:00+00', 'ab4c1dec-8deb-4913-abfb-debb84d14a9a', '{"age": {"51": 1}, "took": {"moved/returns": {"47": 1}}, "calls": {"Returned": {"moved/returns": {"all": 1}}}}'),
	('2027-01-09 22:48:00+00', '2d2d9128-63eb-462b-bfb2-9c42e7c6c8e5', '{"age": {"41": 1, "46": 1, "48": 1, "52": 1, "53": 1, "56": 2, "62": 1, "103": 6, "104": 11, "105": 10, "106": 1}, "took": {"search/index": {"30": 1, "33": 1, "35": 1, "36": 1, "40": 1, "45": 1, "47": 1, "49": 2, "52": 7, "53": 3, "54": 5, "55": 4, "56": 5, "57": 1, "58": 2}}, "calls": {"Paid": {"search/index": {"all": 36, "failed": 2}}}}'),
	('2027-01-09 22:48:00+00', 'cad2fde2-7326-46b2-9510-fd0a1a856aeb', '{"age": {"48": 1, "59": 1}, "took": {"narrowed/ledger": {"33": 1, "58": 1}}, "calls": {"Refunded": {"narrowed/ledger": {"all": 2, "failed": 1}}}}'),
	('2027-01-09 22:48:00+00', '0b9556ef-7cbd-4a8d-8ed4-f3562fd84a2b', '{"age": {"47": 1, "52": 1}, "took": {"shrunk/tracking": {"50": 1, "53": 1}}, "calls": {"Shipped": {"shrunk/tracking": {"all": 2}}}}'),
	('2027-01-09 22:48:00+00', '19497864-584c-4163-bdd8-1ab43860a08e', '{"age": {"55": 1}, "took": {"narrowed/ledger": {"56": 1}}, "calls": {"Charged": {"narrowed/ledger": {"all": 1}}}}'),
	('2027-01-09 22:48:00+00', '1a545c5d-6c9a-4376-aec0-bbf50616f2a0', '{"age": {"103": 1, "104": 5, "105": 2}, "took": {"reports/totals": {"46": 1, "53": 3, "55": 1, "58": 2, "59": 1}}, "calls": {"Paid": {"reports/totals": {"all": 8}}}}'),
	('2027-01-09 22:48:00+00', 'a840321d-b7c8-4736-8bc1-098e2d771a2c', '{"age": {"48": 3, "61": 1, "65": 1}, "took": {"shrunk/ledger": {"61": 1, "65": 1}, "shrunk/tracking": {"28": 1, "33": 1, "42": 1}}, "calls": {"Shipped": {"shrunk/ledger": {"all": 2, "failed": 1}, "shrunk/tracking": {"all": 3}}}}'),
	('2027-01-09 22:48:00+00', '36408b17-71b3-4a46-a2a6-39e0c24998ba', '{"age": {"40": 1, "45": 3, "46": 1, "47": 2, "48": 3, "49": 2, "51": 1, "52": 3, "53": 2, "54": 3, "55": 2, "56": 1, "57": 2, "58": 2, "59": 1, "61": 2, "62": 4, "63": 1, "64": 1, "66": 1}, "took": {"mail": {"33": 1, "34": 1, "39": 2, "41": 1, "42": 2, "46": 1, "48": 2, "49": 1, "50": 3, "52": 2, "53": 2, "54": 2, "55": 2, "57": 2, "59": 1, "62": 1}, "ledger": {"48": 1, "49": 1, "52": 2, "56": 2, "57": 3, "58": 1, "59": 3, "60": 2, "61": 1, "62": 2, "63": 1}}, "calls": {"Paid": {"mail": {"all": 14, "failed": 3}, "ledger": {"all": 19, "failed": 5}}, "Charged": {"mail": {"all": 1}}, "Greeted": {"mail": {"all": 1, "failed": 1}}, "Shipped": {"mail": {"all": 5}}, "Refunded": {"mail": {"all": 4}}, "Cancelled": {"mail": {"all": 1}}}, "published": 8}');

INSERT INTO events.outbox_moved (moved_at) VALUES
	('2027-01-09 22:48:45.123202+00');

INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at, request, stopped_type) VALUES
	(11, 'ledger', 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', false, 10, 'refused', 'infinity', NULL, NULL),
	(22, 'ledger', 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', false, 10, 'refused', 'infinity', NULL, NULL),
	(27, 'mail', 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', false, 10, 'refused', 'infinity', NULL, NULL),
	(30, 'mail', 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', false, 10, 'refused', 'infinity', NULL, NULL),
	(33, 'mail', 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', false, 10, 'refused', 'infinity', NULL, NULL),
	(33, 'ledger', 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', false, 10, 'refused', 'infinity', NULL, NULL),
	(35, 'mail', 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', false, 10, 'refused', 'infinity', NULL, NULL),
	(42, 'moved/bills', 'billed', '8cfaebd9-98ca-cdee-67c4-5930b9510fb0', false, 10, 'refused', 'infinity', NULL, NULL),
	(38, 'moved/returns', 'returned', 'c7e704db-6165-5fb7-edcc-4da82035fb5d', false, 1, 'busy', '2027-01-09 22:48:32.337197+00', NULL, NULL),
	(8, 'ledger', 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', false, 2, 'busy', '2027-01-09 22:53:22.150533+00', NULL, NULL),
	(51, 'narrowed/ledger', 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', false, 10, 'the subscriber lacked this event when it stopped subscribing to the type; the event comes when it subscribes again', 'infinity', NULL, NULL),
	(16, 'mail', 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', false, 2, 'busy', '2027-01-09 22:53:30.569824+00', NULL, NULL),
	(19, 'ledger', 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', false, 2, 'busy', '2027-01-09 22:53:26.168943+00', NULL, NULL),
	(19, 'mail', 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', false, 2, 'busy', '2027-01-09 22:53:37.804886+00', NULL, NULL),
	(22, 'mail', 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', false, 2, 'busy', '2027-01-09 22:53:27.911018+00', NULL, NULL),
	(56, 'shrunk/ledger', 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', false, 1, 'busy', '2027-01-09 22:49:16.891345+00', NULL, NULL),
	(24, 'mail', 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', false, 2, 'busy', '2027-01-09 22:53:44.236751+00', NULL, NULL),
	(3, 'reports/totals', 'discarded', '94708897-ec9d-b864-7dfe-695714c98e46', true, 0, NULL, '2027-01-09 22:48:24.930079+00', '55fb0bf3-c1c5-453d-9591-725eba5e9611', NULL),
	(4, 'reports/totals', 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', true, 0, NULL, '2027-01-09 22:48:24.930079+00', '55fb0bf3-c1c5-453d-9591-725eba5e9611', NULL),
	(5, 'reports/totals', 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', true, 0, NULL, '2027-01-09 22:48:24.930079+00', '55fb0bf3-c1c5-453d-9591-725eba5e9611', NULL),
	(8, 'reports/totals', 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', true, 0, NULL, '2027-01-09 22:48:24.930079+00', '55fb0bf3-c1c5-453d-9591-725eba5e9611', NULL),
	(11, 'reports/totals', 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', true, 0, NULL, '2027-01-09 22:48:24.930079+00', '55fb0bf3-c1c5-453d-9591-725eba5e9611', NULL),
	(16, 'reports/totals', 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', true, 0, NULL, '2027-01-09 22:48:24.930079+00', '55fb0bf3-c1c5-453d-9591-725eba5e9611', NULL),
	(19, 'reports/totals', 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', true, 0, NULL, '2027-01-09 22:48:24.930079+00', '55fb0bf3-c1c5-453d-9591-725eba5e9611', NULL),
	(22, 'reports/totals', 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', true, 0, NULL, '2027-01-09 22:48:24.930079+00', '55fb0bf3-c1c5-453d-9591-725eba5e9611', NULL),
	(27, 'reports/totals', 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', true, 0, NULL, '2027-01-09 22:48:24.930079+00', '55fb0bf3-c1c5-453d-9591-725eba5e9611', NULL),
	(30, 'reports/totals', 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', true, 0, NULL, '2027-01-09 22:48:24.930079+00', '55fb0bf3-c1c5-453d-9591-725eba5e9611', NULL),
	(33, 'reports/totals', 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', true, 0, NULL, '2027-01-09 22:48:24.930079+00', '55fb0bf3-c1c5-453d-9591-725eba5e9611', NULL),
	(30, 'ledger', 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', false, 2, 'busy', '2027-01-09 22:53:52.296964+00', NULL, NULL),
	(64, 'search/index', 'search-retry', '72d9e8cd-cdd7-5ffe-1fe8-1a220d13bc19', false, 1, 'busy', '2027-01-09 22:49:35.997334+00', NULL, NULL),
	(67, 'search/index', 'search-dead', '4ba69201-b946-42b6-39d5-0b838c4d05cc', false, 10, 'refused', 'infinity', NULL, NULL),
	(69, 'ledger', 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', false, 1, 'busy', '2027-01-09 22:49:41.076703+00', NULL, NULL),
	(77, 'mail', 'withdrawn', '5938237e-fdaa-b512-9af5-ec434914cc8a', false, 10, 'given up by an operator', 'infinity', NULL, 'Greeted'),
	(78, 'mail', 'withdrawn', '5938237e-fdaa-b512-9af5-ec434914cc8a', false, 10, 'given up by an operator', 'infinity', NULL, 'Greeted'),
	(80, 'mail', 'recalled', '14a1dad1-f060-e2cf-c44e-d538f81fab64', false, 10, 'given up by an operator', 'infinity', NULL, 'Greeted'),
	(13, 'mail', 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', false, 0, NULL, '2027-01-09 22:49:03.941266+00', '2375ed43-361c-4414-9034-8a813d0741a4', NULL),
	(14, 'mail', 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', false, 0, NULL, '2027-01-09 22:49:03.941266+00', '2375ed43-361c-4414-9034-8a813d0741a4', NULL);

INSERT INTO events.outbox_period (subscriber, number, group_name, since, served, awaited, unread, published_from, unpublished, backlog_to) VALUES
	('moved/orders', 1, 'moved', '2027-01-09 22:47:38.845369+00', '{Packed}', '{}', '{[43,)}', '2027-01-09 22:47:29.854635+00', NULL, 42),
	('canary/ledger', 1, 'canary', '2027-01-09 22:47:51.042879+00', '{Ordered}', '{Cancelled}', '{[46,)}', '2027-01-09 22:47:48.326353+00', NULL, NULL),
	('narrowed/ledger', 1, 'narrowed', '2027-01-09 22:48:05.022752+00', '{Charged}', '{Refunded}', '{[52,)}', '2027-01-09 22:47:59.733457+00', NULL, 52);

INSERT INTO events.outbox_receipt (outbox_id, subscriber) VALUES
	(56, 'shrunk/ledger'),
	(69, 'ledger');

INSERT INTO events.outbox_received (source, id, received_at) VALUES
	('/shop', '1', '2027-01-09 22:48:44.757095+00');

INSERT INTO events.outbox_replica (worker, session_pid, reported_at, expires_at, report) VALUES
	('3615e24d-365c-4627-ac95-3cb710eaf10b', 31707, '2027-01-09 22:46:40.490016+00', NULL, '{"host": "vm", "audit": true, "group": "", "program": "writer", "version": "devel", "process_id": 31695, "subscribers": "ledger\nmail", "subscriptions": 3519530736}'),
	('0dc45cc8-1b9a-4bd8-b139-c31a5355dd26', 571, '2027-01-09 22:47:30.045557+00', NULL, '{"host": "vm", "group": "moved", "program": "writer", "version": "devel", "process_id": 31695, "subscribers": "invoices\norders", "subscriptions": 122480360}'),
	('af57fd3a-929f-4dc2-aad2-c627b83266d4', 757, '2027-01-09 22:47:39.650711+00', NULL, '{"host": "vm", "group": "moved", "program": "writer", "version": "devel", "process_id": 31695, "subscribers": "bills\norders\nreturns", "subscriptions": 1381359240}'),
	('b9006af3-2039-4347-bbe5-c43011e5be77', 899, '2027-01-09 22:47:48.485379+00', NULL, '{"host": "vm", "group": "canary", "program": "writer", "version": "devel", "process_id": 31695, "subscribers": "ledger", "subscriptions": 2746604539}'),
	('c3cb7e61-62c8-4f5d-951b-beb1a869f853', 963, '2027-01-09 22:47:51.077404+00', NULL, '{"host": "vm", "group": "canary", "program": "writer", "version": "devel", "process_id": 31695, "subscribers": "ledger", "subscriptions": 2932177267, "standby_patterns": ["Cancelled", "Ordered"]}'),
	('662ce168-e846-4c27-8c38-207715caf6f2', 1087, '2027-01-09 22:47:59.890494+00', NULL, '{"host": "vm", "group": "narrowed", "program": "writer", "version": "devel", "process_id": 31695, "subscribers": "ledger", "subscriptions": 1094359268}'),
	('655e4c19-203e-4cc8-a4c7-2c11f2b91c45', 1166, '2027-01-09 22:48:05.262051+00', NULL, '{"host": "vm", "group": "narrowed", "program": "writer", "version": "devel", "process_id": 31695, "subscribers": "ledger", "subscriptions": 1276182650}'),
	('f9a428b4-d14c-48c1-8e4b-6b6aee10f987', 1343, '2027-01-09 22:48:12.454446+00', NULL, '{"host": "vm", "group": "shrunk", "program": "writer", "version": "devel", "process_id": 31695, "subscribers": "ledger\ntracking", "subscriptions": 3638389395}'),
	('04b68fdb-035f-4d25-84bb-5d10ea59f3aa', 1419, '2027-01-09 22:48:17.358313+00', NULL, '{"host": "vm", "group": "shrunk", "program": "writer", "version": "devel", "process_id": 31695, "subscribers": "tracking", "subscriptions": 2457588859}'),
	('5ff50751-a694-4781-9d34-00faed1c7186', 1530, '2027-01-09 22:48:22.401047+00', NULL, '{"host": "vm", "group": "reports", "program": "writer", "version": "devel", "process_id": 31695, "subscribers": "totals", "subscriptions": 1620691425}'),
	('076da6ca-abc0-4090-bc71-442fbf9073ca', 1613, '2027-01-09 22:48:26.086482+00', NULL, '{"host": "vm", "group": "search", "program": "writer", "version": "devel", "process_id": 31695, "subscribers": "index", "subscriptions": 2042245045}');

INSERT INTO events.outbox_scheduled (key, due_at, scheduled_at, aggregate_type, aggregate_id, event_type, payload, retry_at, last_error) VALUES
	('later', '2999-01-01 00:00:00+00', '2027-01-09 22:48:44.769391+00', 'scheduled', 'f3e79cfa-7469-8983-ac84-4fa92282d9c1', 'Paid', '{"data": {}, "version": 1, "metadata": {"aggregate_key": "later"}}', NULL, NULL),
	('much later', '3999-01-01 00:00:00+00', '2027-01-09 22:48:44.769512+00', 'scheduled', '6cb7d515-6356-8800-85b4-13b4e38bbaa4', 'Paid', '{"data": {}, "version": 1, "metadata": {"aggregate_key": "much later"}}', NULL, NULL);

INSERT INTO events.outbox_stopped (outbox_id, subscriber, state, action) VALUES
	(3, 'ledger', 'discarded', '659e85c9-d81c-4468-bbc3-fd642edafabf'),
	(3, 'mail', 'discarded', '659e85c9-d81c-4468-bbc3-fd642edafabf'),
	(77, 'mail', 'dead', '83212383-1a46-4171-8e91-e18652794027'),
	(78, 'mail', 'dead', '83212383-1a46-4171-8e91-e18652794027'),
	(80, 'mail', 'dead', '6827be2f-2f13-49d3-8429-36be00f52876'),
	(80, '', 'dead', '6827be2f-2f13-49d3-8429-36be00f52876');

INSERT INTO events.outbox_subscriber (name, paused_at, group_name, types, patterns, since, walked, missing_since, erasures, withheld, unread, anchor_id, anchor_at, swept, claims, received, registration, known_types, moved_types, moved_except, former_names, retry_schedule, links) VALUES
	('ledger', NULL, '', '{Paid}', '{Paid}', '2027-01-09 22:46:40.352449+00', NULL, NULL, 2, '{}', '{[9,71),[81,)}', 80, '2027-01-09 22:49:00.331712+00', NULL, false, '{"Paid": true}', 7324507609501273277, '{Paid}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [64198151481, 314506985684, 972758513048, 3769961195219, 11442593148132, 22684941772797, 47432242581220, 92250035469075, 93189969942538]}', '[]'),
	('mail', '2027-01-09 22:48:42.674574+00', '', '{*}', '{%}', '2027-01-09 22:46:40.352767+00', NULL, NULL, 4, '{}', '{[17,76),[79,80),[81,)}', 80, '2027-01-09 22:49:00.331712+00', NULL, false, '{"*": true}', 7324507609501273277, '{*}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [64198151481, 314506985684, 972758513048, 3769961195219, 11442593148132, 22684941772797, 47432242581220, 92250035469075, 93189969942538]}', '[]'),
	('moved/bills', NULL, 'moved', '{Billed}', '{Billed}', '2027-01-09 22:47:29.854303+00', NULL, NULL, 2, '{}', '{[44,)}', 43, '2027-01-09 22:47:41.662925+00', NULL, false, '{"Billed": true}', 8125772537518187925, '{Billed}', '{}', '{}', '{invoices}', '{"attempts": 10, "delays_ns": [65634280194, 321591803177, 977738521690, 3600081274221, 11203845959127, 22428853061172, 43904044345161, 89135125663696, 90942686415990]}', '[]'),
	('moved/orders', NULL, 'moved', '{Packed}', '{Packed}', '2027-01-09 22:47:29.854635+00', NULL, NULL, 2, '{}', '{[44,)}', 43, '2027-01-09 22:47:41.662925+00', NULL, false, '{"Packed": true}', 8125772537518187925, '{Packed,Returned}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [65634280194, 321591803177, 977738521690, 3600081274221, 11203845959127, 22428853061172, 43904044345161, 89135125663696, 90942686415990]}', '[]'),
	('moved/returns', NULL, 'moved', '{Returned}', '{Returned}', '2027-01-09 22:47:38.995802+00', NULL, NULL, 2, '{}', '{[39,40),[44,)}', 43, '2027-01-09 22:47:41.662925+00', NULL, false, '{"Returned": true}', 8125772537518187925, '{Returned}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [65634280194, 321591803177, 977738521690, 3600081274221, 11203845959127, 22428853061172, 43904044345161, 89135125663696, 90942686415990]}', '[{"Peer": "orders", "Moved": true, "Types": {"Exclude": [], "Include": ["Returned"]}}]'),
	('shrunk/ledger', NULL, 'shrunk', '{Shipped}', '{Shipped}', '2027-01-09 22:48:11.932807+00', NULL, '2027-01-09 22:48:17.266957+00', 2, '{}', '{[57,)}', 57, '2027-01-09 22:48:14.474122+00', NULL, false, '{"Shipped": true}', NULL, '{Shipped}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [64495506465, 304726454781, 934336132013, 3651398746919, 11435272072188, 23730212027687, 46925765080906, 92141083128659, 89579104500264]}', '[]'),
	('narrowed/ledger', NULL, 'narrowed', '{Charged}', '{Charged}', '2027-01-09 22:47:59.733457+00', NULL, NULL, 2, '{}', '{[55,)}', 54, '2027-01-09 22:48:09.275168+00', NULL, false, '{"Charged": true}', 2032846705826972653, '{Charged,Refunded}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [65717673411, 322825224817, 986943495183, 3838887509163, 11091421170619, 23149563304205, 45633322346542, 86486908837857, 88082722802022]}', '[]'),
	('reports/totals', NULL, 'reports', '{Paid}', '{Paid}', '2027-01-09 22:48:22.076792+00', NULL, NULL, 2, '{}', '{[60,)}', 59, '2027-01-09 22:48:19.378464+00', NULL, false, '{"Paid": true}', 625801239363844595, '{Paid}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [64182082155, 311026700447, 952388275246, 3850003043977, 10921300926161, 22927934779249, 47112337318398, 90287073274584, 90073045881670]}', '[]'),
	('canary/ledger', NULL, 'canary', '{Ordered}', '{Ordered}', '2027-01-09 22:47:48.326353+00', NULL, NULL, 2, '{}', '{[50,)}', 49, '2027-01-09 22:47:57.111855+00', NULL, false, '{"Ordered": true}', 8719888127949801179, '{Ordered}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [65408273559, 328092503787, 907910499948, 3769252987843, 11183840780912, 21645550710200, 44674814794504, 87934932698838, 89364899933429]}', '[]'),
	('shrunk/tracking', NULL, 'shrunk', '{Shipped}', '{Shipped}', '2027-01-09 22:48:11.93304+00', NULL, NULL, 2, '{}', '{[60,)}', 59, '2027-01-09 22:48:19.378464+00', NULL, false, '{"Shipped": true}', 2471634112993697463, '{Shipped}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [62644861945, 301040197202, 952298417070, 3823072521929, 11073223049375, 23316635163097, 43876762021200, 89789198855685, 94602240925541]}', '[]'),
	('search/index', NULL, 'search', '{Paid}', '{Paid}', '-infinity', NULL, NULL, 2, '{}', '{[65,66),[69,)}', 68, '2027-01-09 22:48:38.232911+00', NULL, false, '{"Paid": true}', 8312953222362831875, '{Paid}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [65361890258, 303085665710, 964137004998, 3739884329833, 11637065066454, 22682590022898, 45284358816945, 86569160659021, 90810643416232]}', '[]');

INSERT INTO events.outbox_subscription (subscriber, recorded_at, registered_at, forgotten_at, name, group_name, types, received, shared, published_from, unread, maybe_unread, owed, maybe_owed, unclaimed, ceded, inherited, served) VALUES
	('ledger', '2027-01-09 22:46:40.399755+00', '2027-01-09 22:46:40.375214+00', NULL, 'ledger', '', '{Paid}', '{"Paid": true}', false, '2027-01-09 22:46:40.352449+00', '{[1,)}', '{}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('mail', '2027-01-09 22:46:40.40067+00', '2027-01-09 22:46:40.375214+00', NULL, 'mail', '', '{*}', '{"*": true}', false, '2027-01-09 22:46:40.352767+00', '{[1,)}', '{}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/orders', '2027-01-09 22:47:29.745921+00', '2027-01-09 22:47:29.714057+00', NULL, 'moved/orders', 'moved', '{}', NULL, false, '2027-01-09 22:46:40.375214+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/orders', '2027-01-09 22:47:29.913493+00', '2027-01-09 22:47:29.906673+00', NULL, 'moved/orders', 'moved', '{Packed,Returned}', '{"Packed": true, "Returned": true}', false, '2027-01-09 22:47:29.854635+00', '{[8,11),[12,22),[23,27),[28,30),[31,32),[37,)}', '{}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/bills', '2027-01-09 22:47:29.745499+00', '2027-01-09 22:47:29.714057+00', NULL, 'moved/invoices', 'moved', '{}', NULL, false, '2027-01-09 22:46:40.375214+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/bills', '2027-01-09 22:47:29.912731+00', '2027-01-09 22:47:29.906673+00', NULL, 'moved/invoices', 'moved', '{Billed}', '{"Billed": true}', false, '2027-01-09 22:47:29.854303+00', '{[8,11),[12,22),[23,27),[28,30),[31,32),[37,)}', '{}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/bills', '2027-01-09 22:47:38.919414+00', '2027-01-09 22:47:38.845369+00', NULL, 'moved/bills', 'moved', '{Billed}', '{"Billed": true}', false, 'infinity', '{}', '{}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/returns', '2027-01-09 22:47:38.934104+00', '2027-01-09 22:47:38.845369+00', NULL, 'moved/returns', 'moved', '{}', NULL, false, '2027-01-09 22:46:40.375214+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/orders', '2027-01-09 22:47:39.122808+00', '2027-01-09 22:47:38.845369+00', NULL, 'moved/orders', 'moved', '{Packed}', NULL, false, 'infinity', '{}', '{}', '{}', '{}', '{}', '{[38,40)}', '{}', '{}'),
	('moved/returns', '2027-01-09 22:47:39.169281+00', '2027-01-09 22:47:38.845369+00', NULL, 'moved/returns', 'moved', '{Returned}', NULL, false, 'infinity', '{}', '{}', '{[38,39)}', '{}', '{}', '{}', '{}', '{}'),
	('moved/orders', '2027-01-09 22:47:39.217695+00', '2027-01-09 22:47:38.845369+00', NULL, 'moved/orders', 'moved', '{Packed}', '{"Packed": true}', false, '2027-01-09 22:47:29.854635+00', '{[43,)}', '{}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/returns', '2027-01-09 22:47:39.221863+00', '2027-01-09 22:47:38.845369+00', NULL, 'moved/returns', 'moved', '{Returned}', '{"Returned": true}', false, '2027-01-09 22:47:38.995802+00', '{[8,11),[12,22),[23,27),[28,30),[31,33),[34,35),[36,38),[39,40),[43,)}', '{}', '{[38,39)}', '{}', '{}', '{}', '{}', '{}'),
	('canary/ledger', '2027-01-09 22:47:48.239531+00', '2027-01-09 22:47:48.210217+00', NULL, 'canary/ledger', 'canary', '{}', NULL, false, '2027-01-09 22:46:40.375214+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('canary/ledger', '2027-01-09 22:47:48.381299+00', '2027-01-09 22:47:48.353058+00', NULL, 'canary/ledger', 'canary', '{Ordered}', '{"Ordered": true}', false, '2027-01-09 22:47:48.326353+00', '{[8,11),[12,22),[23,27),[28,30),[31,33),[34,35),[36,42),[43,)}', '{}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('narrowed/ledger', '2027-01-09 22:47:59.676543+00', '2027-01-09 22:47:59.656295+00', NULL, 'narrowed/ledger', 'narrowed', '{}', NULL, false, '2027-01-09 22:46:40.375214+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('narrowed/ledger', '2027-01-09 22:47:59.772828+00', '2027-01-09 22:47:59.750177+00', NULL, 'narrowed/ledger', 'narrowed', '{Charged,Refunded}', '{"Charged": true, "Refunded": true}', false, '2027-01-09 22:47:59.733457+00', '{[8,11),[12,22),[23,27),[28,30),[31,33),[34,35),[36,42),[43,46),[50,)}', '{}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('narrowed/ledger', '2027-01-09 22:48:05.082963+00', '2027-01-09 22:48:05.022752+00', NULL, 'narrowed/ledger', 'narrowed', '{Charged}', '{"Charged": true}', false, '2027-01-09 22:47:59.733457+00', '{[52,)}', '{}', '{[51,52)}', '{}', '{}', '{}', '{}', '{}'),
	('shrunk/ledger', '2027-01-09 22:48:11.833548+00', '2027-01-09 22:48:11.818693+00', NULL, 'shrunk/ledger', 'shrunk', '{}', NULL, false, '2027-01-09 22:46:40.375214+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('shrunk/tracking', '2027-01-09 22:48:11.843795+00', '2027-01-09 22:48:11.818693+00', NULL, 'shrunk/tracking', 'shrunk', '{}', NULL, false, '2027-01-09 22:46:40.375214+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('shrunk/ledger', '2027-01-09 22:48:12.143834+00', '2027-01-09 22:48:12.090647+00', NULL, 'shrunk/ledger', 'shrunk', '{Shipped}', '{"Shipped": true}', false, '2027-01-09 22:48:11.932807+00', '{[8,11),[12,22),[23,27),[28,30),[31,33),[34,35),[36,42),[43,46),[55,)}', '{}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('shrunk/tracking', '2027-01-09 22:48:12.144623+00', '2027-01-09 22:48:12.090647+00', NULL, 'shrunk/tracking', 'shrunk', '{Shipped}', '{"Shipped": true}', false, '2027-01-09 22:48:11.93304+00', '{[8,11),[12,22),[23,27),[28,30),[31,33),[34,35),[36,42),[43,46),[55,)}', '{}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('reports/totals', '2027-01-09 22:48:21.977079+00', '2027-01-09 22:48:21.96247+00', NULL, 'reports/totals', 'reports', '{}', NULL, false, '2027-01-09 22:46:40.375214+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('reports/totals', '2027-01-09 22:48:22.183123+00', '2027-01-09 22:48:22.134277+00', NULL, 'reports/totals', 'reports', '{Paid}', '{"Paid": true}', false, '2027-01-09 22:48:22.076792+00', '{[8,11),[12,22),[23,27),[28,30),[31,33),[34,35),[36,42),[43,51),[52,)}', '{}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('search/index', '2027-01-09 22:48:25.856657+00', '2027-01-09 22:48:25.744+00', NULL, 'search/index', 'search', '{}', NULL, false, '2027-01-09 22:46:40.375214+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('search/index', '2027-01-09 22:48:25.955006+00', '2027-01-09 22:48:25.935383+00', NULL, 'search/index', 'search', '{Paid}', '{"Paid": true}', false, '2027-01-09 21:48:25.06609+00', '{[-9223372036854775806,)}', '{}', '{}', '{}', '{}', '{}', '{}', '{}');

INSERT INTO events.outbox_type (event_type, aggregate_types, publishers, versions, subscribers, seen_at) VALUES
	('Paid', '{/shop,archived,between,customer,dead-dead,dead-ok,dead-retry,discarded,ok-dead,ok-ok}', '{/shop}', '{1}', '{mail,ledger,reports/totals,search/index}', '2027-01-09 22:48:55.17229+00'),
	('Greeted', '{dead,ok,retry}', '{}', '{1}', '{mail}', '2027-01-09 22:47:30.186009+00'),
	('Packed', '{packed}', '{}', '{1}', '{mail,moved/orders}', '2027-01-09 22:47:35.169375+00'),
	('Returned', '{after-move,returned}', '{}', '{1}', '{mail,moved/returns}', '2027-01-09 22:47:45.182028+00'),
	('Billed', '{after-rename,billed}', '{}', '{1}', '{mail}', '2027-01-09 22:47:50.178691+00'),
	('Cancelled', '{cancelled}', '{}', '{1}', '{mail}', '2027-01-09 22:47:55.167094+00'),
	('Ordered', '{ordered}', '{}', '{1}', '{canary/ledger,mail}', '2027-01-09 22:47:58.098565+00'),
	('Charged', '{charged}', '{}', '{1}', '{mail,narrowed/ledger}', '2027-01-09 22:48:10.198918+00'),
	('Refunded', '{refunded,skipped}', '{}', '{1}', '{mail,narrowed/ledger}', '2027-01-09 22:48:10.198918+00'),
	('Shipped', '{missed,shipped}', '{}', '{1}', '{shrunk/tracking,mail}', '2027-01-09 22:48:21.41002+00');

INSERT INTO public.calls (n, subscriber, event_id, public_id, outcome) VALUES
	(1, 'mail', 1, '569996aa-f458-5148-be40-0903a45653f6', 'ok'),
	(2, 'ledger', 1, '569996aa-f458-5148-be40-0903a45653f6', 'ok'),
	(3, 'ledger', 2, '2bdbfbc1-c537-5bb6-bf00-a92c658f46f1', 'ok'),
	(4, 'mail', 2, '2bdbfbc1-c537-5bb6-bf00-a92c658f46f1', 'ok'),
	(5, 'ledger', 3, '76163209-ae1e-50e4-93fa-0e61e84c2a06', 'dead'),
	(6, 'mail', 3, '76163209-ae1e-50e4-93fa-0e61e84c2a06', 'dead'),
	(7, 'ledger', 4, '85f77e37-d19b-5fd2-b09d-c69f85aeda3c', 'ok'),
	(8, 'mail', 4, '85f77e37-d19b-5fd2-b09d-c69f85aeda3c', 'ok'),
	(9, 'ledger', 5, '800866ce-0e74-5c2e-9aac-23155d23dc04', 'ok'),
	(10, 'mail', 5, '800866ce-0e74-5c2e-9aac-23155d23dc04', 'ok'),
	(11, 'mail', 6, 'd7e95852-6403-556a-b053-5eac392f5f69', 'ok'),
	(12, 'ledger', 6, 'd7e95852-6403-556a-b053-5eac392f5f69', 'ok'),
	(13, 'ledger', 7, '8265694d-2913-5ffb-b5d6-1ae34179c6a3', 'ok'),
	(14, 'mail', 7, '8265694d-2913-5ffb-b5d6-1ae34179c6a3', 'ok'),
	(15, 'ledger', 8, 'e6f1d1db-49c8-505d-b0e5-fe7565d4bff2', 'retry'),
	(16, 'mail', 8, 'e6f1d1db-49c8-505d-b0e5-fe7565d4bff2', 'ok'),
	(17, 'mail', 9, 'de8df143-8037-5fa2-b3de-af9a6e7d96a8', 'ok'),
	(18, 'ledger', 10, 'ef594749-edec-5191-a41e-bfd12f5f7034', 'ok'),
	(19, 'mail', 10, 'ef594749-edec-5191-a41e-bfd12f5f7034', 'ok'),
	(20, 'ledger', 11, 'd304d4c5-97d4-508d-922e-3d636ca3684e', 'dead'),
	(21, 'mail', 11, 'd304d4c5-97d4-508d-922e-3d636ca3684e', 'ok'),
	(22, 'mail', 12, '7aa313e0-700f-50cd-a905-237ec7685889', 'ok'),
	(23, 'ledger', 12, '7aa313e0-700f-50cd-a905-237ec7685889', 'ok'),
	(26, 'ledger', 15, '1c62d2cc-701d-5452-b362-711ec96c0721', 'ok'),
	(27, 'mail', 15, '1c62d2cc-701d-5452-b362-711ec96c0721', 'ok'),
	(28, 'mail', 16, 'e330f9e8-ef0a-57b6-8c6f-c6c4e1db7099', 'retry'),
	(29, 'ledger', 16, 'e330f9e8-ef0a-57b6-8c6f-c6c4e1db7099', 'ok'),
	(30, 'ledger', 17, '874fdd67-77e1-5aae-aa44-5f76201c488e', 'ok'),
	(31, 'ledger', 18, 'ca56bf4d-67cc-52b3-9a5f-0c07e7465c24', 'ok'),
	(32, 'mail', 18, 'ca56bf4d-67cc-52b3-9a5f-0c07e7465c24', 'ok'),
	(33, 'ledger', 19, '89638529-880e-568d-95e3-149d1e7bbbd6', 'retry'),
	(34, 'mail', 19, '89638529-880e-568d-95e3-149d1e7bbbd6', 'retry'),
	(35, 'ledger', 21, 'fe683d64-5cb0-57a2-a3b5-9a9605041847', 'ok'),
	(36, 'mail', 21, 'fe683d64-5cb0-57a2-a3b5-9a9605041847', 'ok'),
	(37, 'mail', 22, '4944f2d8-3573-592f-9134-2ea2ec6f315e', 'retry'),
	(38, 'ledger', 22, '4944f2d8-3573-592f-9134-2ea2ec6f315e', 'dead'),
	(39, 'ledger', 23, '5327c094-2b49-58e6-91fd-5e8aa73096c9', 'ok'),
	(40, 'mail', 24, 'e3bb7e5e-3076-5f92-a0d0-5b44bab158c5', 'retry'),
	(41, 'ledger', 26, 'cbadd6de-cb18-5654-9aea-9715378fa279', 'ok'),
	(42, 'mail', 26, 'cbadd6de-cb18-5654-9aea-9715378fa279', 'ok'),
	(43, 'mail', 27, 'd699e794-01fa-5054-a01c-c6bd4ef2c6f7', 'dead'),
	(44, 'ledger', 27, 'd699e794-01fa-5054-a01c-c6bd4ef2c6f7', 'ok'),
	(45, 'mail', 28, '9cda989f-a93f-5fda-a387-6322634a3212', 'ok'),
	(46, 'ledger', 28, '9cda989f-a93f-5fda-a387-6322634a3212', 'ok'),
	(47, 'mail', 29, '795e499d-13a5-5395-aa0b-c3203bbfd871', 'ok'),
	(48, 'ledger', 29, '795e499d-13a5-5395-aa0b-c3203bbfd871', 'ok'),
	(49, 'mail', 30, '284a3146-3e93-55c6-ac45-fb83b8040f7f', 'dead'),
	(50, 'ledger', 30, '284a3146-3e93-55c6-ac45-fb83b8040f7f', 'retry'),
	(51, 'mail', 31, '4508d6ed-5c7a-5eca-a6fa-6135fbda682c', 'ok'),
	(52, 'mail', 32, 'd7e592e3-e00f-5731-a582-8089ddb62b47', 'ok'),
	(53, 'ledger', 32, 'd7e592e3-e00f-5731-a582-8089ddb62b47', 'ok'),
	(54, 'mail', 33, '290e42e1-4f87-563a-8880-bd7701add4ab', 'dead'),
	(55, 'ledger', 33, '290e42e1-4f87-563a-8880-bd7701add4ab', 'dead'),
	(56, 'mail', 34, '0af45cd5-ba4b-5854-913b-af4582bd92e2', 'ok'),
	(57, 'ledger', 34, '0af45cd5-ba4b-5854-913b-af4582bd92e2', 'ok'),
	(58, 'mail', 35, 'dee9a212-c71d-552e-a2b4-b19d4f701f6e', 'dead'),
	(59, 'mail', 36, '20ab580a-7636-5649-886b-3fffda66a214', 'ok'),
	(60, 'mail', 37, '8c4993df-776f-504c-bcfc-57d82b82a97b', 'ok'),
	(63, 'mail', 38, 'd5378037-22d0-5c95-940f-09924537df77', 'ok'),
	(64, 'mail', 39, 'bd7c4a56-7fe9-5505-a7b1-4296e7d8b000', 'ok'),
	(65, 'moved/orders', 40, '683ff33e-796c-5ef5-ab36-d8ae999706b2', 'ok'),
	(66, 'mail', 40, '683ff33e-796c-5ef5-ab36-d8ae999706b2', 'ok'),
	(67, 'mail', 41, '61ed6e8d-ed76-50bb-bacd-a7786d6a077a', 'ok'),
	(68, 'mail', 42, '0979faef-0a28-5c8b-b8f2-6fe89d7439c9', 'ok'),
	(69, 'moved/bills', 41, '61ed6e8d-ed76-50bb-bacd-a7786d6a077a', 'ok'),
	(70, 'moved/bills', 42, '0979faef-0a28-5c8b-b8f2-6fe89d7439c9', 'dead'),
	(61, 'moved/returns', 37, '8c4993df-776f-504c-bcfc-57d82b82a97b', 'ok'),
	(62, 'moved/returns', 38, 'd5378037-22d0-5c95-940f-09924537df77', 'retry'),
	(71, 'moved/returns', 43, 'd3b0b8e4-a0c6-5d59-9d13-78d21dafba48', 'ok'),
	(72, 'mail', 43, 'd3b0b8e4-a0c6-5d59-9d13-78d21dafba48', 'ok'),
	(73, 'mail', 44, '649d8cb4-731d-5de1-b4e8-7a1d789122cd', 'ok'),
	(74, 'mail', 45, '7bdbc09e-58be-5e3f-a929-0f20f7f311ba', 'ok'),
	(75, 'canary/ledger', 46, '320639ed-a01a-555b-bf13-fc93f5f7a7a8', 'ok'),
	(76, 'mail', 46, '320639ed-a01a-555b-bf13-fc93f5f7a7a8', 'ok'),
	(77, 'mail', 47, '1e46a4b1-8283-5181-9a32-a0163e9a2440', 'ok'),
	(78, 'mail', 48, '075e0413-f3b8-5922-a89c-03615d90b591', 'ok'),
	(79, 'mail', 49, '76be9474-c81b-559e-ab3d-0599795be145', 'ok'),
	(80, 'ledger', 8, 'e6f1d1db-49c8-505d-b0e5-fe7565d4bff2', 'retry'),
	(81, 'mail', 50, 'b06712af-7e27-5a92-bd9e-6264441937f2', 'ok'),
	(82, 'narrowed/ledger', 50, 'b06712af-7e27-5a92-bd9e-6264441937f2', 'ok'),
	(83, 'mail', 51, 'aee32ed4-ef8b-5564-9023-a40e576565af', 'ok'),
	(84, 'mail', 52, '5e7e892c-fc81-5499-961c-6d66422fe93e', 'ok'),
	(85, 'narrowed/ledger', 51, 'aee32ed4-ef8b-5564-9023-a40e576565af', 'retry'),
	(86, 'mail', 53, 'cdba559d-1e0b-5476-9d5a-6076cdf588bc', 'ok'),
	(87, 'narrowed/ledger', 53, 'cdba559d-1e0b-5476-9d5a-6076cdf588bc', 'ok'),
	(88, 'mail', 16, 'e330f9e8-ef0a-57b6-8c6f-c6c4e1db7099', 'retry'),
	(89, 'mail', 54, 'c413c879-5746-5043-a2a8-063f6247dd8d', 'ok'),
	(90, 'ledger', 19, '89638529-880e-568d-95e3-149d1e7bbbd6', 'retry'),
	(91, 'mail', 19, '89638529-880e-568d-95e3-149d1e7bbbd6', 'retry'),
	(92, 'mail', 22, '4944f2d8-3573-592f-9134-2ea2ec6f315e', 'retry'),
	(93, 'shrunk/tracking', 55, '160b9218-a932-59b8-ad83-34c06d9c1a67', 'ok'),
	(94, 'shrunk/tracking', 56, 'a391d23d-569a-5a8c-a0ae-2f9f635a5aac', 'ok'),
	(95, 'shrunk/ledger', 55, '160b9218-a932-59b8-ad83-34c06d9c1a67', 'ok'),
	(96, 'mail', 55, '160b9218-a932-59b8-ad83-34c06d9c1a67', 'ok'),
	(97, 'shrunk/tracking', 57, '66b096d8-1035-5a08-bd65-39110424e6a5', 'ok'),
	(98, 'mail', 56, 'a391d23d-569a-5a8c-a0ae-2f9f635a5aac', 'ok'),
	(99, 'mail', 57, '66b096d8-1035-5a08-bd65-39110424e6a5', 'ok'),
	(100, 'shrunk/ledger', 56, 'a391d23d-569a-5a8c-a0ae-2f9f635a5aac', 'committed'),
	(101, 'mail', 24, 'e3bb7e5e-3076-5f92-a0d0-5b44bab158c5', 'retry'),
	(102, 'mail', 58, 'f7ee54e5-e0a2-5519-8eb4-0b7c4b7e283d', 'ok');
INSERT INTO public.calls (n, subscriber, event_id, public_id, outcome) VALUES
	(115, 'search/index', 4, '85f77e37-d19b-5fd2-b09d-c69f85aeda3c', 'ok'),
	(118, 'search/index', 11, 'd304d4c5-97d4-508d-922e-3d636ca3684e', 'ok'),
	(122, 'search/index', 27, 'd699e794-01fa-5054-a01c-c6bd4ef2c6f7', 'ok'),
	(123, 'search/index', 33, '290e42e1-4f87-563a-8880-bd7701add4ab', 'ok'),
	(133, 'search/index', 28, '9cda989f-a93f-5fda-a387-6322634a3212', 'ok'),
	(134, 'search/index', 31, '4508d6ed-5c7a-5eca-a6fa-6135fbda682c', 'ok'),
	(137, 'search/index', 18, 'ca56bf4d-67cc-52b3-9a5f-0c07e7465c24', 'ok'),
	(138, 'search/index', 21, 'fe683d64-5cb0-57a2-a3b5-9a9605041847', 'ok'),
	(139, 'search/index', 26, 'cbadd6de-cb18-5654-9aea-9715378fa279', 'ok'),
	(140, 'search/index', 29, '795e499d-13a5-5395-aa0b-c3203bbfd871', 'ok'),
	(141, 'search/index', 32, 'd7e592e3-e00f-5731-a582-8089ddb62b47', 'ok'),
	(142, 'ledger', 30, '284a3146-3e93-55c6-ac45-fb83b8040f7f', 'retry'),
	(143, 'search/index', 60, '497d649b-1af0-5753-87e7-a5f8d6ea4ce4', 'ok'),
	(147, 'mail', 61, 'c0c48327-063e-5440-9d0b-f8f3d9ddffe3', 'ok'),
	(154, 'ledger', 63, '89e2335e-b454-53c2-a288-522bc8f42fd5', 'ok'),
	(155, 'search/index', 64, '5c8612ce-793f-59f0-ad64-fc414d7e0f80', 'retry'),
	(162, 'mail', 66, 'd47368de-6fdd-5036-aa29-1c5e3823bad6', 'ok'),
	(103, 'shrunk/tracking', 58, 'f7ee54e5-e0a2-5519-8eb4-0b7c4b7e283d', 'ok'),
	(104, 'shrunk/tracking', 59, '00be27a1-a2d7-51cf-b3b3-c8bae80f1de9', 'ok'),
	(117, 'search/index', 8, 'e6f1d1db-49c8-505d-b0e5-fe7565d4bff2', 'ok'),
	(121, 'search/index', 22, '4944f2d8-3573-592f-9134-2ea2ec6f315e', 'ok'),
	(125, 'search/index', 7, '8265694d-2913-5ffb-b5d6-1ae34179c6a3', 'ok'),
	(127, 'search/index', 9, 'de8df143-8037-5fa2-b3de-af9a6e7d96a8', 'ok'),
	(129, 'search/index', 23, '5327c094-2b49-58e6-91fd-5e8aa73096c9', 'ok'),
	(132, 'search/index', 10, 'ef594749-edec-5191-a41e-bfd12f5f7034', 'ok'),
	(136, 'search/index', 15, '1c62d2cc-701d-5452-b362-711ec96c0721', 'ok'),
	(144, 'mail', 60, '497d649b-1af0-5753-87e7-a5f8d6ea4ce4', 'ok'),
	(146, 'search/index', 61, 'c0c48327-063e-5440-9d0b-f8f3d9ddffe3', 'ok'),
	(149, 'mail', 62, '9e617c92-56b5-55df-a102-1c11d3a771e2', 'ok'),
	(151, 'ledger', 62, '9e617c92-56b5-55df-a102-1c11d3a771e2', 'ok'),
	(152, 'search/index', 63, '89e2335e-b454-53c2-a288-522bc8f42fd5', 'ok'),
	(157, 'mail', 64, '5c8612ce-793f-59f0-ad64-fc414d7e0f80', 'ok'),
	(158, 'mail', 65, '5381a2fe-e2d6-59ad-b0ff-a5f2b820de32', 'ok'),
	(161, 'search/index', 66, 'd47368de-6fdd-5036-aa29-1c5e3823bad6', 'ok'),
	(105, 'mail', 59, '00be27a1-a2d7-51cf-b3b3-c8bae80f1de9', 'ok'),
	(114, 'search/index', 3, '76163209-ae1e-50e4-93fa-0e61e84c2a06', 'ok'),
	(119, 'search/index', 16, 'e330f9e8-ef0a-57b6-8c6f-c6c4e1db7099', 'ok'),
	(124, 'search/index', 30, '284a3146-3e93-55c6-ac45-fb83b8040f7f', 'ok'),
	(131, 'search/index', 17, '874fdd67-77e1-5aae-aa44-5f76201c488e', 'ok'),
	(135, 'search/index', 34, '0af45cd5-ba4b-5854-913b-af4582bd92e2', 'ok'),
	(145, 'ledger', 60, '497d649b-1af0-5753-87e7-a5f8d6ea4ce4', 'ok'),
	(150, 'search/index', 62, '9e617c92-56b5-55df-a102-1c11d3a771e2', 'ok'),
	(153, 'mail', 63, '89e2335e-b454-53c2-a288-522bc8f42fd5', 'ok'),
	(156, 'ledger', 64, '5c8612ce-793f-59f0-ad64-fc414d7e0f80', 'ok'),
	(159, 'ledger', 65, '5381a2fe-e2d6-59ad-b0ff-a5f2b820de32', 'ok'),
	(160, 'ledger', 66, 'd47368de-6fdd-5036-aa29-1c5e3823bad6', 'ok'),
	(116, 'search/index', 5, '800866ce-0e74-5c2e-9aac-23155d23dc04', 'ok'),
	(120, 'search/index', 19, '89638529-880e-568d-95e3-149d1e7bbbd6', 'ok'),
	(126, 'search/index', 6, 'd7e95852-6403-556a-b053-5eac392f5f69', 'ok'),
	(128, 'search/index', 12, '7aa313e0-700f-50cd-a905-237ec7685889', 'ok'),
	(130, 'search/index', 20, '3379c921-43fb-559b-8909-0a794c3c1337', 'ok'),
	(148, 'ledger', 61, 'c0c48327-063e-5440-9d0b-f8f3d9ddffe3', 'ok'),
	(163, 'ledger', 67, 'cd484ec2-52f9-5b2d-bab6-699f4b57375e', 'ok'),
	(164, 'search/index', 67, 'cd484ec2-52f9-5b2d-bab6-699f4b57375e', 'dead'),
	(165, 'mail', 67, 'cd484ec2-52f9-5b2d-bab6-699f4b57375e', 'ok'),
	(166, 'search/index', 68, '7fbbad43-1e70-5008-b324-614d75132081', 'ok'),
	(167, 'mail', 68, '7fbbad43-1e70-5008-b324-614d75132081', 'ok'),
	(168, 'ledger', 68, '7fbbad43-1e70-5008-b324-614d75132081', 'ok'),
	(169, 'mail', 69, '92268075-3d34-5eda-ae75-fb7c2be2744e', 'ok'),
	(170, 'mail', 70, 'd1419d4a-fe75-5ed0-9d78-c61cfa80fe8e', 'ok'),
	(171, 'ledger', 69, '92268075-3d34-5eda-ae75-fb7c2be2744e', 'committed'),
	(172, 'ledger', 71, '089baf7b-14d0-5bcf-aa16-a408da2b1256', 'ok'),
	(173, 'ledger', 72, '558d4965-79d8-572f-8f42-80013f075ca0', 'ok'),
	(174, 'ledger', 73, 'c896cffe-1116-5af8-b359-044dd375d0dd', 'ok'),
	(175, 'ledger', 74, '50151ccc-9d9a-5de1-93c7-f4021e638282', 'ok'),
	(176, 'ledger', 75, '81ba6be2-cfe1-5230-8e5b-6d5b35866cd3', 'ok'),
	(177, 'ledger', 76, 'b213f618-1aa6-5c26-8edc-e0752911b13c', 'dead');

INSERT INTO public.subscriptions (name, event_type) VALUES
	('canary/ledger', 'Ordered'),
	('canary/ledger', 'Cancelled'),
	('narrowed/ledger', 'Charged'),
	('narrowed/ledger', 'Refunded'),
	('shrunk/ledger', 'Shipped'),
	('shrunk/tracking', 'Shipped'),
	('moved/orders', 'Packed'),
	('moved/returns', 'Returned'),
	('moved/bills', 'Billed');

INSERT INTO public.withdrawn (id) VALUES
	(77),
	(78),
	(80);

SELECT pg_catalog.setval('events.outbox_id_seq', 83, true);

SELECT pg_catalog.setval('events.outbox_migrations_id_seq', 30, true);

SELECT pg_catalog.setval('public.calls_n_seq', 177, true);

ALTER TABLE ONLY audit.events
    ADD CONSTRAINT events_pkey PRIMARY KEY (outbox_id, occurred_at);

ALTER TABLE ONLY events.outbox_action
    ADD CONSTRAINT outbox_action_pkey PRIMARY KEY (id, done_at);

ALTER TABLE ONLY events.outbox_attempt
    ADD CONSTRAINT outbox_attempt_pkey PRIMARY KEY (outbox_id, subscriber, ended_at);

ALTER TABLE ONLY events.outbox_delivery
    ADD CONSTRAINT outbox_delivery_pkey PRIMARY KEY (outbox_id, subscriber);

ALTER TABLE ONLY events.outbox_endpoint
    ADD CONSTRAINT outbox_endpoint_pkey PRIMARY KEY (singleton);

ALTER TABLE ONLY events.outbox_group
    ADD CONSTRAINT outbox_group_pkey PRIMARY KEY (name);

ALTER TABLE ONLY events.outbox_hold
    ADD CONSTRAINT outbox_hold_pkey PRIMARY KEY (id, subscriber);

ALTER TABLE ONLY events.outbox_mark
    ADD CONSTRAINT outbox_mark_pkey PRIMARY KEY (subscriber, block);

ALTER TABLE ONLY events.outbox_meta
    ADD CONSTRAINT outbox_meta_pkey PRIMARY KEY (singleton);

ALTER TABLE ONLY events.outbox_migrations
    ADD CONSTRAINT outbox_migrations_pkey PRIMARY KEY (id);

ALTER TABLE ONLY events.outbox_minute
    ADD CONSTRAINT outbox_minute_pkey PRIMARY KEY (minute, worker);

ALTER TABLE ONLY events.outbox_moved
    ADD CONSTRAINT outbox_moved_pkey PRIMARY KEY (moved_at);

ALTER TABLE ONLY events.outbox_owed
    ADD CONSTRAINT outbox_owed_pkey PRIMARY KEY (outbox_id, subscriber);

ALTER TABLE ONLY events.outbox_period
    ADD CONSTRAINT outbox_period_pkey PRIMARY KEY (subscriber, number);

ALTER TABLE ONLY events.outbox
    ADD CONSTRAINT outbox_pkey PRIMARY KEY (id);

ALTER TABLE ONLY events.outbox_receipt
    ADD CONSTRAINT outbox_receipt_pkey PRIMARY KEY (outbox_id, subscriber);

ALTER TABLE ONLY events.outbox_received
    ADD CONSTRAINT outbox_received_pkey PRIMARY KEY (source, id);

ALTER TABLE ONLY events.outbox_replica
    ADD CONSTRAINT outbox_replica_pkey PRIMARY KEY (worker);

ALTER TABLE ONLY events.outbox_scheduled
    ADD CONSTRAINT outbox_scheduled_pkey PRIMARY KEY (key);

ALTER TABLE ONLY events.outbox_stopped
    ADD CONSTRAINT outbox_stopped_pkey PRIMARY KEY (outbox_id, subscriber);

ALTER TABLE ONLY events.outbox_subscriber
    ADD CONSTRAINT outbox_subscriber_pkey PRIMARY KEY (name);

ALTER TABLE ONLY events.outbox_subscription
    ADD CONSTRAINT outbox_subscription_pkey PRIMARY KEY (subscriber, recorded_at);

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

CREATE INDEX outbox_owed_dead_idx ON events.outbox_owed USING btree (COALESCE(stopped_type, ''::text), subscriber, outbox_id) WHERE ((next_retry_at = 'infinity'::timestamp with time zone) AND (COALESCE(stopped_type, ''::text) >= ''::text));

CREATE INDEX outbox_owed_due_idx ON events.outbox_owed USING btree (subscriber, next_retry_at, outbox_id);

CREATE INDEX outbox_owed_onward_idx ON events.outbox_owed USING btree (subscriber, outbox_id) WHERE (onward AND isfinite(next_retry_at));

CREATE INDEX outbox_received_at_idx ON events.outbox_received USING btree (received_at);

CREATE INDEX outbox_retry_aggregate_idx ON events.outbox USING btree (aggregate_type, aggregate_id, id) WHERE ((published_at IS NULL) AND (next_retry_at < 'infinity'::timestamp with time zone));

CREATE INDEX outbox_retry_due_idx ON events.outbox USING btree (next_retry_at) WHERE ((published_at IS NULL) AND (next_retry_at IS NOT NULL));

CREATE INDEX outbox_scheduled_next_idx ON events.outbox_scheduled USING btree (COALESCE(retry_at, due_at), due_at, scheduled_at);

CREATE INDEX outbox_scheduled_refused_idx ON events.outbox_scheduled USING btree (due_at) WHERE (retry_at IS NOT NULL);

CREATE INDEX outbox_stopped_action_idx ON events.outbox_stopped USING btree (action);

CREATE INDEX outbox_unpublished_idx ON events.outbox USING btree (id) WHERE (published_at IS NULL);

CREATE TRIGGER outbox_announce_owed_retry AFTER UPDATE OF next_retry_at ON events.outbox_owed FOR EACH ROW WHEN (((old.next_retry_at = 'infinity'::timestamp with time zone) AND (new.next_retry_at < 'infinity'::timestamp with time zone))) EXECUTE FUNCTION events.outbox_announce_retry();

CREATE TRIGGER outbox_announce_reset AFTER INSERT OR DELETE OR UPDATE OF namespace OR TRUNCATE ON events.outbox_meta FOR EACH STATEMENT EXECUTE FUNCTION events.outbox_announce_retry();

CREATE TRIGGER outbox_announce_retry AFTER UPDATE OF next_retry_at ON events.outbox FOR EACH ROW WHEN (((old.next_retry_at = 'infinity'::timestamp with time zone) AND (new.next_retry_at < 'infinity'::timestamp with time zone))) EXECUTE FUNCTION events.outbox_announce_retry();

CREATE TRIGGER outbox_assign_request BEFORE INSERT ON events.outbox_owed FOR EACH ROW WHEN (((new.request IS NULL) AND (new.last_error IS NULL) AND (current_query() ~ 'name: ExpandOnward'::text))) EXECUTE FUNCTION events.outbox_assign_request();

CREATE TRIGGER outbox_check_owed BEFORE INSERT ON events.outbox_owed FOR EACH ROW WHEN (((new.subscriber = ''::text) OR new.onward)) EXECUTE FUNCTION events.outbox_check_owed();

CREATE TRIGGER outbox_clear_all_marks AFTER TRUNCATE ON events.outbox FOR EACH STATEMENT EXECUTE FUNCTION events.outbox_clear_marks();

CREATE TRIGGER outbox_clear_marks AFTER DELETE ON events.outbox REFERENCING OLD TABLE AS gone FOR EACH STATEMENT EXECUTE FUNCTION events.outbox_clear_marks();

CREATE CONSTRAINT TRIGGER outbox_clear_marks_at_commit AFTER INSERT ON events.outbox_deleted DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION events.outbox_clear_marks();

CREATE TRIGGER outbox_end_registration AFTER INSERT OR DELETE OR UPDATE OF name, types, missing_since, registration ON events.outbox_subscriber FOR EACH ROW EXECUTE FUNCTION events.outbox_end_registration();

CREATE CONSTRAINT TRIGGER outbox_fence_receipt AFTER INSERT ON events.outbox_receipt DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION events.outbox_fence_receipt();

CREATE TRIGGER outbox_follow_changed_failure AFTER UPDATE ON events.outbox_owed REFERENCING OLD TABLE AS former NEW TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION events.outbox_follow_failure();

CREATE TRIGGER outbox_follow_ended_failure AFTER DELETE ON events.outbox_owed REFERENCING OLD TABLE AS changed FOR EACH STATEMENT WHEN ((pg_trigger_depth() = 0)) EXECUTE FUNCTION events.outbox_follow_failure();

CREATE TRIGGER outbox_follow_failure AFTER INSERT ON events.outbox_owed REFERENCING NEW TABLE AS changed FOR EACH STATEMENT EXECUTE FUNCTION events.outbox_follow_failure();

CREATE TRIGGER outbox_follow_subscriber AFTER INSERT OR DELETE OR UPDATE OF types, missing_since ON events.outbox_subscriber FOR EACH ROW EXECUTE FUNCTION events.outbox_follow_subscriber();

CREATE TRIGGER outbox_hand_over_columns BEFORE INSERT OR DELETE OR UPDATE OF since ON events.outbox_subscriber FOR EACH ROW EXECUTE FUNCTION events.outbox_hand_over_columns();

CREATE TRIGGER outbox_keep_dropped AFTER UPDATE OF types ON events.outbox_subscriber FOR EACH ROW WHEN (((new.missing_since IS NULL) AND (NOT (old.types <@ new.types)))) EXECUTE FUNCTION events.outbox_keep_dropped();

CREATE CONSTRAINT TRIGGER outbox_keep_order AFTER DELETE ON events.outbox_committing DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION events.outbox_keep_order();

CREATE TRIGGER outbox_keep_owed BEFORE DELETE ON events.outbox FOR EACH ROW WHEN ((old.published_at IS NOT NULL)) EXECUTE FUNCTION events.outbox_keep_owed();

CREATE TRIGGER outbox_keep_pending BEFORE DELETE ON events.outbox FOR EACH ROW WHEN ((old.published_at IS NULL)) EXECUTE FUNCTION events.outbox_keep_owed();

CREATE TRIGGER outbox_keep_published AFTER UPDATE ON events.outbox FOR EACH ROW WHEN (((new.published_at > old.published_at) OR ((new.published_at IS NULL) AND (old.published_at IS NOT NULL)))) EXECUTE FUNCTION events.outbox_keep_published();

CREATE TRIGGER outbox_keep_retry_count AFTER UPDATE ON events.outbox FOR EACH ROW WHEN ((new.retry_count < old.retry_count)) EXECUTE FUNCTION events.outbox_keep_retry_count();

CREATE TRIGGER outbox_note_publish BEFORE INSERT ON events.outbox FOR EACH ROW EXECUTE FUNCTION events.outbox_note_publish();

CREATE TRIGGER outbox_notify AFTER INSERT ON events.outbox FOR EACH STATEMENT EXECUTE FUNCTION events.outbox_notify();

CREATE CONSTRAINT TRIGGER outbox_queue_last AFTER INSERT ON events.outbox_committing DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION events.outbox_queue_last();

CREATE TRIGGER outbox_refuse_key AFTER UPDATE OF event_type ON events.outbox_scheduled FOR EACH ROW WHEN (((new.event_type <> old.event_type) AND ((new.aggregate_type <> old.aggregate_type) OR (new.aggregate_id <> old.aggregate_id)))) EXECUTE FUNCTION events.outbox_refuse_key();

CREATE TRIGGER outbox_restart_subscriptions AFTER TRUNCATE ON events.outbox_attempt FOR EACH STATEMENT EXECUTE FUNCTION events.outbox_track_subscriptions();

CREATE TRIGGER outbox_track_subscriptions AFTER INSERT OR DELETE OR UPDATE OF name, types, received, missing_since ON events.outbox_subscriber FOR EACH ROW EXECUTE FUNCTION events.outbox_track_subscriptions();

ALTER TABLE ONLY events.outbox_attempt
    ADD CONSTRAINT outbox_attempt_outbox_id_fkey FOREIGN KEY (outbox_id) REFERENCES events.outbox(id) ON DELETE CASCADE;

ALTER TABLE ONLY events.outbox_delivery
    ADD CONSTRAINT outbox_delivery_outbox_id_fkey FOREIGN KEY (outbox_id) REFERENCES events.outbox(id) ON DELETE CASCADE;

ALTER TABLE ONLY events.outbox_mark
    ADD CONSTRAINT outbox_mark_subscriber_fkey FOREIGN KEY (subscriber) REFERENCES events.outbox_subscriber(name) ON UPDATE CASCADE ON DELETE CASCADE;

ALTER TABLE ONLY events.outbox_owed
    ADD CONSTRAINT outbox_owed_outbox_id_fkey FOREIGN KEY (outbox_id) REFERENCES events.outbox(id) ON DELETE CASCADE;

