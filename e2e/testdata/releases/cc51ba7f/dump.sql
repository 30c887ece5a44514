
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

CREATE FUNCTION events.outbox_backlog(event_id bigint, event_type text, published_at timestamp with time zone) RETURNS TABLE(subscriber text)
    LANGUAGE sql STABLE
    AS $$
    SELECT p.subscriber FROM events.outbox_period p
    WHERE event_id <= p.backlog_to AND event_id <@ p.unread
      AND COALESCE(published_at, 'infinity') >= p.published_from
      AND (SELECT bool_and(t.name <> ALL (p.served)) FROM unnest(p.awaited || p.served) t (name)
           WHERE event_type
               LIKE replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'), '*', '%'))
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
            WHERE (s.group_name <> ''
                   OR EXISTS (SELECT FROM events.outbox_bit(s.name, NEW.outbox_id)))
              AND e.event_type LIKE ANY (s.patterns))
        THEN NEW END;
    END IF;
    SELECT w.ctid AS place, w.retry_count, w.last_error, w.next_retry_at INTO plain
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
                 (SELECT u.id >> 10 AS block, bit_or(set_bit(0::bit(1024), (u.id & 1023)::int, 1)) AS bits FROM unnest(NEW.ids) u (id) GROUP BY 1) g
            ORDER BY 1, 2
        LOOP
            UPDATE events.outbox_mark m SET bits = m.bits & ~b.bits
            WHERE m.subscriber = b.name AND m.block = b.block AND bit_count(m.bits & b.bits) > 0;
            DELETE FROM events.outbox_mark m WHERE m.subscriber = b.name AND m.block = b.block AND bit_count(m.bits) = 0;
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
        RETURN NULL;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_mark) THEN
        -- A row has at most 1,024 blocks. The rows are in the order in which their bits are locked.
        INSERT INTO events.outbox_deleted (ids) SELECT array_agg(id) FROM gone GROUP BY id >> 20 ORDER BY id >> 20;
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
                           WHERE s.name = subscriber_name AND s.group_name <> ''))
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
    -- A failure in the event's own row belongs to the unnamed group.
    SELECT e.id, e.aggregate_type, e.aggregate_id, e.event_type, e.payload, e.occurred_at,
           e.retry_count, e.last_error, e.next_retry_at,
           (SELECT min(s.name) FROM events.outbox_subscriber s
            WHERE s.group_name = '' AND s.missing_since IS NULL
              AND e.event_type LIKE ANY (s.patterns)
              AND NOT EXISTS (SELECT FROM events.outbox_bit(s.name, e.id))
            HAVING count(*) = 1)
    FROM (SELECT * FROM events.outbox o
          WHERE o.published_at IS NULL AND o.next_retry_at
              BETWEEN (SELECT '-infinity'::timestamptz) AND (SELECT 'infinity'::timestamptz)
          ORDER BY o.next_retry_at OFFSET 0) e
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
        IF OLD.name = 'own-poller' AND OLD.types IS NULL THEN
            UPDATE events.outbox SET next_retry_at = 'infinity'
            WHERE published_at IS NULL AND retry_count >= 10 AND next_retry_at IS DISTINCT FROM 'infinity';
            UPDATE events.outbox_meta SET adopted_up_to = (SELECT max(e.id) FROM events.outbox e) WHERE singleton;
        END IF;
        RETURN NULL;
    END IF;
    IF NEW.missing_since IS NOT NULL THEN
        DELETE FROM events.outbox_subscriber s WHERE s.name = NEW.name AND s.name = 'own-poller' AND s.types IS NULL;
        RETURN NULL;
    END IF;
    IF NEW.types IS NULL OR NEW.types = OLD.types AND OLD.missing_since IS NULL THEN
        RETURN NULL;
    END IF;

    UPDATE events.outbox_subscriber s SET claims = true WHERE s.name = NEW.name AND NOT s.claims;

    SELECT p.number, p.awaited INTO last_number, last_awaited
    FROM events.outbox_period p WHERE p.subscriber = NEW.name ORDER BY p.number DESC LIMIT 1;
    IF FOUND OR NOT OLD.types <@ NEW.types THEN
        INSERT INTO events.outbox_period (subscriber, number, group_name, since, served, awaited, unread, published_from)
        SELECT NEW.name, COALESCE(last_number, 0) + 1, NEW.group_name, now(), NEW.types, COALESCE(last_awaited, '{}'),
               COALESCE(range_agg(int8range(u.first_id, NULLIF(u.last_id, 9223372036854775807), '[]')), '{}'),
               CASE NEW.group_name WHEN '' THEN now() ELSE NEW.since END
        FROM events.outbox_ranges(events.outbox_checkpoint(NEW.name)) r,
             events.outbox_unmarked(NEW.name, r.first_id, r.last_id, 2147483647) u;
    END IF;
    RETURN NULL;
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
    IF current_setting('outbox.erasing', true) = 'on' THEN
        RETURN OLD;
    END IF;
    IF NOT EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.group_name <> '')
       AND NOT EXISTS (SELECT FROM events.outbox_owed UNION ALL SELECT FROM events.outbox_period)
    THEN
        RETURN OLD;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_backlog(OLD.id, OLD.event_type, OLD.published_at))
       OR EXISTS (SELECT FROM events.outbox_subscriber s
           WHERE s.group_name <> '' AND OLD.event_type LIKE ANY (s.patterns)
             AND COALESCE(OLD.published_at, 'infinity') >= s.since
             AND COALESCE((SELECT get_bit(m.bits, (OLD.id & 1023)::int) FROM events.outbox_mark m
                           WHERE m.subscriber = s.name AND m.block = OLD.id >> 10), 0) = 0)
       OR EXISTS (SELECT
           FROM ((SELECT o.subscriber FROM events.outbox_owed o
                  WHERE o.outbox_id = ANY (ARRAY[OLD.id]) ORDER BY o.outbox_id OFFSET 0)
                 UNION ALL
                 (SELECT o.subscriber FROM events.outbox_owed o
                  WHERE o.aggregate_type = ANY (ARRAY[OLD.aggregate_type])
                    AND o.aggregate_id = OLD.aggregate_id
                    AND o.next_retry_at < 'infinity' AND o.onward AND o.outbox_id < OLD.id
                  ORDER BY o.aggregate_type OFFSET 0)) w
           WHERE OLD.published_at IS NOT NULL OR OLD.next_retry_at = 'infinity'
              OR w.subscriber = ANY (ARRAY(SELECT s.name FROM events.outbox_subscriber s
                                           WHERE s.group_name <> '')))
    THEN
        IF OLD.published_at IS NULL AND OLD.next_retry_at = 'infinity'
           AND TG_RELID = to_regclass('events.outbox')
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
                SET last_error = left(SQLERRM, 1000),
                    retry_at = clock_timestamp() + LEAST(GREATEST(now() - s.due_at, '5 s'), '5 min')
                WHERE s.key = keys[1];
                refused := refused + 1;
        END;
        keys := keys[size + 1:];
    END LOOP;

    SELECT COALESCE(min(COALESCE(s.retry_at, s.due_at)) <= now(), false) INTO more
    FROM events.outbox_scheduled s;
    SELECT min(COALESCE(s.retry_at, s.due_at)) INTO next_at FROM events.outbox_scheduled s
    WHERE COALESCE(s.retry_at, s.due_at) > now();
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

CREATE FUNCTION events.outbox_ranges(ids int8multirange) RETURNS TABLE(first_id bigint, last_id bigint)
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT GREATEST(lower(r.ids), -9223372036854775806), COALESCE(upper(r.ids) - 1, 9223372036854775807)
    FROM unnest(ids) AS r (ids)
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
    newest CONSTANT BIGINT := (SELECT LEAST(COALESCE(max(e.id), 0), highest - 1) FROM events.outbox e);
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

    IF s.group_name <> '' THEN
        searched := events.outbox_checkpoint(s.name);
    ELSIF s.since = 'infinity' THEN -- below the first unpublished event, published_at alone decides
        searched := int8multirange(int8range(
            COALESCE((SELECT e.id FROM events.outbox e WHERE e.published_at IS NULL ORDER BY e.id LIMIT 1), newest), NULL));
        unread_ids := '{(,)}' - searched;
    ELSE
        searched := '{(,)}';
    END IF;
    SELECT unread_ids + COALESCE(range_agg(int8range(z.first_id, NULLIF(z.last_id, highest), '[]')), '{}'), count(*) = most, max(z.last_id)
    INTO unread_ids, too_many, reached
    FROM (SELECT u.first_id, u.last_id
          FROM events.outbox_ranges(searched) r, events.outbox_unmarked(s.name, r.first_id, r.last_id, most) u
          LIMIT most) z;
    IF too_many THEN
        unread_ids := unread_ids + int8multirange(int8range(newest, NULL, '()'));
        maybe_unread_ids := searched * int8multirange(int8range(LEAST(reached, newest), newest, '(]'));
    END IF;

    -- An onward row asks for later events of whatever types the subscriber has when it is expanded.
    SELECT COALESCE(range_agg(int8range(w.outbox_id, NULLIF(w.outbox_id, highest), '[]')) FILTER (WHERE NOT w.onward), '{}'),
           CASE WHEN count(*) = most OR bool_or(w.onward) THEN '{(,)}' ELSE '{}' END::int8multirange
    INTO owed_ids, maybe_owed_ids
    FROM (SELECT o.outbox_id, o.onward FROM events.outbox_owed o WHERE o.subscriber = s.name ORDER BY o.next_retry_at LIMIT most) w;

    SELECT COALESCE(range_agg(int8range(w.outbox_id, NULLIF(w.outbox_id, highest), '[]')), '{}'), count(*) = most, max(w.outbox_id)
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
        subscriber, name, group_name, types, received, shared, published_from, unread, maybe_unread, owed, maybe_owed, unclaimed)
    VALUES (
        s.name, s.name, s.group_name, s.types,
        CASE WHEN s.received - s.types = '{}' AND jsonb_exists_all(s.received, s.types) THEN s.received END,
        EXISTS (SELECT FROM pg_locks l -- "subs": see the query HoldSubscribers
                WHERE l.locktype = 'advisory' AND l.classid = x'73756273'::int::oid AND l.objid = hashtext(s.name)::oid
                  AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database()) AND l.pid <> pg_backend_pid()),
        CASE s.group_name WHEN '' THEN LEAST(s.since, now()) ELSE s.since END,
        unread_ids, maybe_unread_ids, owed_ids, maybe_owed_ids, unclaimed_ids);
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
    block_cost CONSTANT INTEGER := 32; -- in rows, for finding a block; four times as much for reading it
    named BOOLEAN;
    since TIMESTAMPTZ;
    from_id BIGINT;
    to_id BIGINT;
    bits BIT(1024);
    scanned INTEGER;
    lacking BIGINT[];
BEGIN
    SELECT s.group_name <> '', s.since INTO named, since FROM events.outbox_subscriber s WHERE s.name = subscriber_name;
    unmarked := '{}';
    IF only_unpublished OR named IS NOT TRUE THEN
        SELECT CASE WHEN count(*) = most THEN max(page.id) END,
               COALESCE(array_agg(page.id) FILTER (
                   WHERE (named OR page.next_retry_at IS DISTINCT FROM 'infinity')
                     AND NOT EXISTS (SELECT FROM events.outbox_bit(subscriber_name, page.id))), '{}')
        INTO reached, unmarked
        FROM (SELECT e.id, e.next_retry_at
              FROM events.outbox_ranges(ids) r,
                   LATERAL (SELECT u.id, u.next_retry_at FROM events.outbox u
                            WHERE u.published_at IS NULL AND u.id BETWEEN r.first_id AND r.last_id ORDER BY u.id OFFSET 0) e
              LIMIT most) page;
        RETURN;
    END IF;

    FOR from_id, to_id IN SELECT r.first_id, r.last_id FROM events.outbox_ranges(ids) r LOOP
        LOOP
            SELECT e.id INTO from_id FROM events.outbox e WHERE e.id BETWEEN from_id AND to_id ORDER BY e.id LIMIT 1;
            EXIT WHEN NOT FOUND;
            reached := LEAST(from_id | 1023, to_id);
            bits := COALESCE((SELECT m.bits FROM events.outbox_mark m WHERE m.subscriber = subscriber_name AND m.block = from_id >> 10), 0::bit(1024));
            most := most - block_cost;
            IF bit_count(bits) < 1024 THEN
                SELECT count(*), array_agg(page.id) FILTER (WHERE get_bit(bits, (page.id & 1023)::int) = 0) INTO scanned, lacking
                FROM (SELECT e.id FROM events.outbox e WHERE e.id BETWEEN from_id AND reached ORDER BY e.id OFFSET 0) page;
                IF lacking IS NOT NULL AND since > '-infinity' THEN -- only this reads the table, and not just its index
                    lacking := ARRAY(SELECT e.id FROM events.outbox e
                                     WHERE e.id BETWEEN from_id AND reached AND COALESCE(e.published_at, 'infinity') >= since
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
    AS $$SELECT 28$$;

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
        WHERE e.id = ANY
            (ARRAY(SELECT o.id
                   FROM unnest(owed_ids, old_counts, delays_us) o (id, old_count, delay_us)
                   WHERE o.old_count < 0 AND o.delay_us > -2))
        ORDER BY e.id FOR KEY SHARE;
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

        FOR r IN
            SELECT o.*, CASE WHEN o.delay_us < 0 THEN 'infinity'
                             ELSE now() + o.delay_us * interval '1 microsecond' END AS due
            FROM unnest(owed_ids, subscribers, owed, old_counts, new_counts, delays_us, errors)
                 o (id, name, place, old_count, new_count, delay_us, error)
            WHERE o.delay_us <> -2 OR o.place IS NOT NULL
        LOOP
            IF r.delay_us = -2 THEN
                DELETE FROM events.outbox_owed w
                WHERE w.ctid = r.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward
                  AND (r.old_count BETWEEN 0 AND w.retry_count OR EXISTS (
                      SELECT FROM events.outbox_receipt c
                      WHERE c.outbox_id = r.id AND c.subscriber = r.name));
                CONTINUE;
            END IF;
            UPDATE events.outbox_owed w
            SET retry_count = r.new_count, last_error = r.error, next_retry_at = r.due
            WHERE w.ctid = r.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward
              AND w.retry_count = r.old_count;
            IF NOT FOUND THEN -- the first failure, or a failover has lost the owed row
                INSERT INTO events.outbox_owed
                    (outbox_id, subscriber, aggregate_type, aggregate_id, onward,
                     retry_count, last_error, next_retry_at)
                SELECT e.id, r.name, e.aggregate_type, e.aggregate_id, false,
                       r.new_count, r.error, r.due
                FROM (SELECT * FROM events.outbox i
                      WHERE i.id = ANY (ARRAY[r.id]) ORDER BY i.id OFFSET 0) e
                WHERE CASE r.name
                    WHEN '' THEN e.published_at IS NULL AND NOT EXISTS (
                        SELECT FROM events.outbox_subscriber s
                        WHERE e.event_type LIKE ANY (s.patterns)
                          AND (s.group_name <> '' OR s.missing_since IS NULL))
                    ELSE COALESCE((SELECT get_bit(m.bits, (r.id & 1023)::int) = 0
                                   FROM events.outbox_mark m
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
    replayed_since timestamp with time zone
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
    inherited int8multirange DEFAULT '{}'::int8multirange NOT NULL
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
	(1, 'archived', '0d111f56-9649-85f5-62aa-aaf9d2980787', 'Paid', '{"data": {"name": "Müller"}, "version": 1}', '2027-01-05 16:00:03.784129+00', '2027-01-05 16:00:04.08327+00', 0, NULL, NULL, '2027-01-05 16:00:04.08327+00'),
	(2, 'archived', '0d111f56-9649-85f5-62aa-aaf9d2980787', 'Paid', '{"data": {"name": "Müller"}, "version": 1}', '2027-01-05 16:00:05.86844+00', '2027-01-05 16:00:05.981016+00', 0, NULL, NULL, '2027-01-05 16:00:05.981016+00'),
	(3, 'discarded', '94708897-ec9d-b864-7dfe-695714c98e46', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2027-01-05 16:00:07.92282+00', '2027-01-05 16:00:07.938141+00', 0, NULL, NULL, '2027-01-05 16:00:07.938141+00'),
	(4, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:10.031599+00', '2027-01-05 16:00:10.13771+00', 0, NULL, NULL, '2027-01-05 16:00:10.13771+00'),
	(5, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {"mail": "ok", "ledger": "ok"}, "version": 1}', '2027-01-05 16:00:12.039008+00', '2027-01-05 16:00:12.142509+00', 0, NULL, NULL, '2027-01-05 16:00:12.142509+00'),
	(6, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:12.039497+00', '2027-01-05 16:00:12.142509+00', 0, NULL, NULL, '2027-01-05 16:00:12.142509+00'),
	(7, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:14.040732+00', '2027-01-05 16:00:14.092588+00', 0, NULL, NULL, '2027-01-05 16:00:14.092588+00'),
	(8, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {"mail": "ok", "ledger": "retry"}, "version": 1}', '2027-01-05 16:00:16.04212+00', '2027-01-05 16:00:16.045891+00', 0, NULL, NULL, '2027-01-05 16:00:16.045891+00'),
	(10, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:18.044109+00', '2027-01-05 16:00:18.147059+00', 0, NULL, NULL, '2027-01-05 16:00:18.147059+00'),
	(11, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {"mail": "ok", "ledger": "dead"}, "version": 1}', '2027-01-05 16:00:20.045935+00', '2027-01-05 16:00:20.04986+00', 0, NULL, NULL, '2027-01-05 16:00:20.04986+00'),
	(12, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:20.047673+00', '2027-01-05 16:00:20.150805+00', 0, NULL, NULL, '2027-01-05 16:00:20.150805+00'),
	(13, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {"mail": "ok"}, "version": 1}', '2027-01-05 16:00:22.050021+00', '2027-01-05 16:00:22.154973+00', 0, NULL, NULL, '2027-01-05 16:00:22.154973+00'),
	(14, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {}, "version": 1}', '2027-01-05 16:00:22.052702+00', '2027-01-05 16:00:22.154973+00', 0, NULL, NULL, '2027-01-05 16:00:22.154973+00'),
	(15, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:24.056179+00', '2027-01-05 16:00:24.197973+00', 0, NULL, NULL, '2027-01-05 16:00:24.197973+00'),
	(16, 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', 'Paid', '{"data": {"mail": "retry", "ledger": "ok"}, "version": 1}', '2027-01-05 16:00:26.057935+00', '2027-01-05 16:00:26.163559+00', 0, NULL, NULL, '2027-01-05 16:00:26.163559+00'),
	(18, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:28.060879+00', '2027-01-05 16:00:28.168524+00', 0, NULL, NULL, '2027-01-05 16:00:28.168524+00'),
	(19, 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', 'Paid', '{"data": {"mail": "retry", "ledger": "retry"}, "version": 1}', '2027-01-05 16:00:30.062584+00', '2027-01-05 16:00:30.173693+00', 0, NULL, NULL, '2027-01-05 16:00:30.173693+00'),
	(21, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:32.070559+00', '2027-01-05 16:00:32.194266+00', 0, NULL, NULL, '2027-01-05 16:00:32.194266+00'),
	(22, 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', 'Paid', '{"data": {"mail": "retry", "ledger": "dead"}, "version": 1}', '2027-01-05 16:00:34.078808+00', '2027-01-05 16:00:34.137489+00', 0, NULL, NULL, '2027-01-05 16:00:34.137489+00'),
	(24, 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', 'Greeted', '{"data": {"mail": "retry"}, "version": 1}', '2027-01-05 16:00:36.096423+00', '2027-01-05 16:00:36.200186+00', 0, NULL, NULL, '2027-01-05 16:00:36.200186+00'),
	(26, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:38.109339+00', '2027-01-05 16:00:38.27848+00', 0, NULL, NULL, '2027-01-05 16:00:38.27848+00'),
	(27, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {"mail": "dead", "ledger": "ok"}, "version": 1}', '2027-01-05 16:00:40.145802+00', '2027-01-05 16:00:40.25639+00', 0, NULL, NULL, '2027-01-05 16:00:40.25639+00'),
	(28, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:40.146322+00', '2027-01-05 16:00:40.25639+00', 0, NULL, NULL, '2027-01-05 16:00:40.25639+00'),
	(29, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:42.158808+00', '2027-01-05 16:00:42.282818+00', 0, NULL, NULL, '2027-01-05 16:00:42.282818+00'),
	(30, 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', 'Paid', '{"data": {"mail": "dead", "ledger": "retry"}, "version": 1}', '2027-01-05 16:00:44.176419+00', '2027-01-05 16:00:44.18954+00', 0, NULL, NULL, '2027-01-05 16:00:44.18954+00'),
	(32, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:46.179056+00', '2027-01-05 16:00:46.283684+00', 0, NULL, NULL, '2027-01-05 16:00:46.283684+00'),
	(33, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2027-01-05 16:00:48.199073+00', '2027-01-05 16:00:48.230413+00', 0, NULL, NULL, '2027-01-05 16:00:48.230413+00'),
	(34, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:48.199524+00', '2027-01-05 16:00:48.330793+00', 0, NULL, NULL, '2027-01-05 16:00:48.330793+00'),
	(35, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {"mail": "dead"}, "version": 1}', '2027-01-05 16:00:50.213488+00', '2027-01-05 16:00:50.24745+00', 0, NULL, NULL, '2027-01-05 16:00:50.24745+00'),
	(36, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {}, "version": 1}', '2027-01-05 16:00:50.228971+00', '2027-01-05 16:00:50.350799+00', 0, NULL, NULL, '2027-01-05 16:00:50.350799+00'),
	(37, 'returned', 'c7e704db-6165-5fb7-edcc-4da82035fb5d', 'Returned', '{"data": {}, "version": 1}', '2027-01-05 16:00:54.749042+00', '2027-01-05 16:00:54.865482+00', 0, NULL, NULL, '2027-01-05 16:00:54.865482+00'),
	(38, 'returned', 'c7e704db-6165-5fb7-edcc-4da82035fb5d', 'Returned', '{"data": {"moved/orders": "retry"}, "version": 1}', '2027-01-05 16:00:54.750786+00', '2027-01-05 16:00:54.865482+00', 0, NULL, NULL, '2027-01-05 16:00:54.865482+00'),
	(39, 'returned', 'c7e704db-6165-5fb7-edcc-4da82035fb5d', 'Returned', '{"data": {}, "version": 1}', '2027-01-05 16:00:54.758799+00', '2027-01-05 16:00:54.865482+00', 0, NULL, NULL, '2027-01-05 16:00:54.865482+00'),
	(40, 'packed', 'f59dcd30-6ec3-2930-f1e7-8a1d82280b48', 'Packed', '{"data": {}, "version": 1}', '2027-01-05 16:00:56.767864+00', '2027-01-05 16:00:56.880568+00', 0, NULL, NULL, '2027-01-05 16:00:56.880568+00'),
	(41, 'billed', '8cfaebd9-98ca-cdee-67c4-5930b9510fb0', 'Billed', '{"data": {}, "version": 1}', '2027-01-05 16:00:58.794228+00', '2027-01-05 16:00:58.908298+00', 0, NULL, NULL, '2027-01-05 16:00:58.908298+00'),
	(42, 'billed', '8cfaebd9-98ca-cdee-67c4-5930b9510fb0', 'Billed', '{"data": {"moved/invoices": "dead"}, "version": 1}', '2027-01-05 16:00:58.797929+00', '2027-01-05 16:00:58.908298+00', 0, NULL, NULL, '2027-01-05 16:00:58.908298+00'),
	(43, 'after-move', 'fb03c8f6-3728-0ecd-f02a-c806454d6a2f', 'Returned', '{"data": {}, "version": 1}', '2027-01-05 16:01:03.186776+00', '2027-01-05 16:01:03.290447+00', 0, NULL, NULL, '2027-01-05 16:01:03.290447+00'),
	(44, 'after-move', 'fb03c8f6-3728-0ecd-f02a-c806454d6a2f', 'Returned', '{"data": {}, "version": 1}', '2027-01-05 16:01:05.206427+00', '2027-01-05 16:01:05.315508+00', 0, NULL, NULL, '2027-01-05 16:01:05.315508+00'),
	(45, 'after-rename', '6a4ebfa4-7c73-9f37-3ebe-203ea9d12961', 'Billed', '{"data": {}, "version": 1}', '2027-01-05 16:01:07.21103+00', '2027-01-05 16:01:07.314549+00', 0, NULL, NULL, '2027-01-05 16:01:07.314549+00'),
	(46, 'ordered', 'c934e7c6-da08-a368-04ba-7339c23644b5', 'Ordered', '{"data": {}, "version": 1}', '2027-01-05 16:01:13.594779+00', '2027-01-05 16:01:13.706798+00', 0, NULL, NULL, '2027-01-05 16:01:13.706798+00'),
	(47, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2027-01-05 16:01:15.596036+00', '2027-01-05 16:01:15.700291+00', 0, NULL, NULL, '2027-01-05 16:01:15.700291+00'),
	(48, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2027-01-05 16:01:15.598404+00', '2027-01-05 16:01:15.700291+00', 0, NULL, NULL, '2027-01-05 16:01:15.700291+00'),
	(49, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2027-01-05 16:01:17.605045+00', '2027-01-05 16:01:17.714385+00', 0, NULL, NULL, '2027-01-05 16:01:17.714385+00'),
	(50, 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', 'Refunded', '{"data": {}, "version": 1}', '2027-01-05 16:01:21.802974+00', '2027-01-05 16:01:21.91245+00', 0, NULL, NULL, '2027-01-05 16:01:21.91245+00'),
	(51, 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', 'Refunded', '{"data": {"narrowed/ledger": "retry"}, "version": 1}', '2027-01-05 16:01:21.803592+00', '2027-01-05 16:01:21.91245+00', 0, NULL, NULL, '2027-01-05 16:01:21.91245+00'),
	(52, 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', 'Refunded', '{"data": {}, "version": 1}', '2027-01-05 16:01:21.803731+00', '2027-01-05 16:01:21.91245+00', 0, NULL, NULL, '2027-01-05 16:01:21.91245+00'),
	(53, 'charged', '48aee20d-9477-36a1-8c6e-9d09b526f75a', 'Charged', '{"data": {}, "version": 1}', '2027-01-05 16:01:26.135622+00', '2027-01-05 16:01:26.242192+00', 0, NULL, NULL, '2027-01-05 16:01:26.242192+00'),
	(54, 'skipped', 'e52e2792-99e9-1283-8f68-9d4380c81f4a', 'Refunded', '{"data": {}, "version": 1}', '2027-01-05 16:01:28.13723+00', '2027-01-05 16:01:28.242878+00', 0, NULL, NULL, '2027-01-05 16:01:28.242878+00'),
	(55, 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', 'Shipped', '{"data": {}, "version": 1}', '2027-01-05 16:01:32.403428+00', '2027-01-05 16:01:32.508005+00', 0, NULL, NULL, '2027-01-05 16:01:32.508005+00'),
	(56, 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', 'Shipped', '{"data": {"shrunk/ledger": "committed"}, "version": 1}', '2027-01-05 16:01:32.404503+00', '2027-01-05 16:01:32.508005+00', 0, NULL, NULL, '2027-01-05 16:01:32.508005+00'),
	(57, 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', 'Shipped', '{"data": {}, "version": 1}', '2027-01-05 16:01:32.404842+00', '2027-01-05 16:01:32.508005+00', 0, NULL, NULL, '2027-01-05 16:01:32.508005+00'),
	(58, 'missed', '20820bde-05df-43a0-783e-8886c51ace9a', 'Shipped', '{"data": {}, "version": 1}', '2027-01-05 16:01:36.703941+00', '2027-01-05 16:01:36.81571+00', 0, NULL, NULL, '2027-01-05 16:01:36.81571+00'),
	(59, 'missed', '20820bde-05df-43a0-783e-8886c51ace9a', 'Shipped', '{"data": {}, "version": 1}', '2027-01-05 16:01:36.708165+00', '2027-01-05 16:01:36.81571+00', 0, NULL, NULL, '2027-01-05 16:01:36.81571+00'),
	(60, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:01:45.415766+00', '2027-01-05 16:01:45.575266+00', 0, NULL, NULL, '2027-01-05 16:01:45.575266+00'),
	(61, 'search-ok', '6b14cc49-4d34-7d65-bc97-b7f5e0f9f943', 'Paid', '{"data": {"search/index": "ok"}, "version": 1}', '2027-01-05 16:01:47.447281+00', '2027-01-05 16:01:47.638608+00', 0, NULL, NULL, '2027-01-05 16:01:47.638608+00'),
	(62, 'search-ok', '6b14cc49-4d34-7d65-bc97-b7f5e0f9f943', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:01:47.448813+00', '2027-01-05 16:01:47.74446+00', 0, NULL, NULL, '2027-01-05 16:01:47.74446+00'),
	(63, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:01:49.45489+00', '2027-01-05 16:01:49.617762+00', 0, NULL, NULL, '2027-01-05 16:01:49.617762+00'),
	(64, 'search-retry', '72d9e8cd-cdd7-5ffe-1fe8-1a220d13bc19', 'Paid', '{"data": {"search/index": "retry"}, "version": 1}', '2027-01-05 16:01:51.493627+00', '2027-01-05 16:01:51.665202+00', 0, NULL, NULL, '2027-01-05 16:01:51.665202+00'),
	(65, 'search-retry', '72d9e8cd-cdd7-5ffe-1fe8-1a220d13bc19', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:01:51.522408+00', '2027-01-05 16:01:51.798608+00', 0, NULL, NULL, '2027-01-05 16:01:51.798608+00'),
	(66, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:01:53.550193+00', '2027-01-05 16:01:53.706968+00', 0, NULL, NULL, '2027-01-05 16:01:53.706968+00'),
	(67, 'search-dead', '4ba69201-b946-42b6-39d5-0b838c4d05cc', 'Paid', '{"data": {"search/index": "dead"}, "version": 1}', '2027-01-05 16:01:55.577338+00', '2027-01-05 16:01:55.776388+00', 0, NULL, NULL, '2027-01-05 16:01:55.776388+00'),
	(68, 'search-dead', '4ba69201-b946-42b6-39d5-0b838c4d05cc', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:01:55.605226+00', '2027-01-05 16:01:55.881547+00', 0, NULL, NULL, '2027-01-05 16:01:55.881547+00'),
	(69, 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', 'Paid', '{"data": {"ledger": "committed"}, "version": 1}', '2027-01-05 16:01:57.808104+00', '2027-01-05 16:01:57.952111+00', 0, NULL, NULL, '2027-01-05 16:01:57.952111+00'),
	(77, 'withdrawn', '5938237e-fdaa-b512-9af5-ec434914cc8a', 'Greeted', '{"data": {}, "version": 1}', '2027-01-05 16:02:13.920562+00', '2027-01-05 16:02:17.475078+00', 0, NULL, NULL, '2027-01-05 16:02:17.475078+00'),
	(78, 'withdrawn', '5938237e-fdaa-b512-9af5-ec434914cc8a', 'Greeted', '{"data": {}, "version": 1}', '2027-01-05 16:02:13.923422+00', '2027-01-05 16:02:17.475078+00', 0, NULL, NULL, '2027-01-05 16:02:17.475078+00');

INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, occurred_at, published_at, retry_count, last_error, next_retry_at) VALUES
	(3, 'discarded', '94708897-ec9d-b864-7dfe-695714c98e46', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2027-01-05 16:00:07.92282+00', '2027-01-05 16:00:07.938141+00', 0, NULL, NULL),
	(4, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:10.031599+00', '2027-01-05 16:00:10.13771+00', 0, NULL, NULL),
	(5, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {"mail": "ok", "ledger": "ok"}, "version": 1}', '2027-01-05 16:00:12.039008+00', '2027-01-05 16:00:12.142509+00', 0, NULL, NULL),
	(6, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:12.039497+00', '2027-01-05 16:00:12.142509+00', 0, NULL, NULL),
	(7, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:14.040732+00', '2027-01-05 16:00:14.092588+00', 0, NULL, NULL),
	(9, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:16.042886+00', NULL, 0, NULL, NULL),
	(8, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {"mail": "ok", "ledger": "retry"}, "version": 1}', '2027-01-05 16:00:16.04212+00', '2027-01-05 16:00:16.045891+00', 0, NULL, NULL),
	(10, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:18.044109+00', '2027-01-05 16:00:18.147059+00', 0, NULL, NULL),
	(11, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {"mail": "ok", "ledger": "dead"}, "version": 1}', '2027-01-05 16:00:20.045935+00', '2027-01-05 16:00:20.04986+00', 0, NULL, NULL),
	(12, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:20.047673+00', '2027-01-05 16:00:20.150805+00', 0, NULL, NULL),
	(13, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {"mail": "ok"}, "version": 1}', '2027-01-05 16:00:22.050021+00', '2027-01-05 16:00:22.154973+00', 0, NULL, NULL),
	(14, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {}, "version": 1}', '2027-01-05 16:00:22.052702+00', '2027-01-05 16:00:22.154973+00', 0, NULL, NULL),
	(15, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:24.056179+00', '2027-01-05 16:00:24.197973+00', 0, NULL, NULL),
	(17, 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:26.059424+00', NULL, 0, NULL, NULL),
	(16, 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', 'Paid', '{"data": {"mail": "retry", "ledger": "ok"}, "version": 1}', '2027-01-05 16:00:26.057935+00', '2027-01-05 16:00:26.163559+00', 0, NULL, NULL),
	(18, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:28.060879+00', '2027-01-05 16:00:28.168524+00', 0, NULL, NULL),
	(20, 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:30.063654+00', NULL, 0, NULL, NULL),
	(19, 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', 'Paid', '{"data": {"mail": "retry", "ledger": "retry"}, "version": 1}', '2027-01-05 16:00:30.062584+00', '2027-01-05 16:00:30.173693+00', 0, NULL, NULL),
	(21, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:32.070559+00', '2027-01-05 16:00:32.194266+00', 0, NULL, NULL),
	(23, 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:34.082819+00', NULL, 0, NULL, NULL),
	(22, 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', 'Paid', '{"data": {"mail": "retry", "ledger": "dead"}, "version": 1}', '2027-01-05 16:00:34.078808+00', '2027-01-05 16:00:34.137489+00', 0, NULL, NULL),
	(25, 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', 'Greeted', '{"data": {}, "version": 1}', '2027-01-05 16:00:36.10437+00', NULL, 0, NULL, NULL),
	(24, 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', 'Greeted', '{"data": {"mail": "retry"}, "version": 1}', '2027-01-05 16:00:36.096423+00', '2027-01-05 16:00:36.200186+00', 0, NULL, NULL),
	(26, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:38.109339+00', '2027-01-05 16:00:38.27848+00', 0, NULL, NULL),
	(27, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {"mail": "dead", "ledger": "ok"}, "version": 1}', '2027-01-05 16:00:40.145802+00', '2027-01-05 16:00:40.25639+00', 0, NULL, NULL),
	(28, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:40.146322+00', '2027-01-05 16:00:40.25639+00', 0, NULL, NULL),
	(29, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:42.158808+00', '2027-01-05 16:00:42.282818+00', 0, NULL, NULL),
	(31, 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:44.176912+00', NULL, 0, NULL, NULL),
	(30, 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', 'Paid', '{"data": {"mail": "dead", "ledger": "retry"}, "version": 1}', '2027-01-05 16:00:44.176419+00', '2027-01-05 16:00:44.18954+00', 0, NULL, NULL),
	(32, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:46.179056+00', '2027-01-05 16:00:46.283684+00', 0, NULL, NULL),
	(33, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2027-01-05 16:00:48.199073+00', '2027-01-05 16:00:48.230413+00', 0, NULL, NULL),
	(34, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:00:48.199524+00', '2027-01-05 16:00:48.330793+00', 0, NULL, NULL),
	(35, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {"mail": "dead"}, "version": 1}', '2027-01-05 16:00:50.213488+00', '2027-01-05 16:00:50.24745+00', 0, NULL, NULL),
	(36, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {}, "version": 1}', '2027-01-05 16:00:50.228971+00', '2027-01-05 16:00:50.350799+00', 0, NULL, NULL),
	(37, 'returned', 'c7e704db-6165-5fb7-edcc-4da82035fb5d', 'Returned', '{"data": {}, "version": 1}', '2027-01-05 16:00:54.749042+00', '2027-01-05 16:00:54.865482+00', 0, NULL, NULL),
	(38, 'returned', 'c7e704db-6165-5fb7-edcc-4da82035fb5d', 'Returned', '{"data": {"moved/orders": "retry"}, "version": 1}', '2027-01-05 16:00:54.750786+00', '2027-01-05 16:00:54.865482+00', 0, NULL, NULL),
	(39, 'returned', 'c7e704db-6165-5fb7-edcc-4da82035fb5d', 'Returned', '{"data": {}, "version": 1}', '2027-01-05 16:00:54.758799+00', '2027-01-05 16:00:54.865482+00', 0, NULL, NULL),
	(40, 'packed', 'f59dcd30-6ec3-2930-f1e7-8a1d82280b48', 'Packed', '{"data": {}, "version": 1}', '2027-01-05 16:00:56.767864+00', '2027-01-05 16:00:56.880568+00', 0, NULL, NULL),
	(41, 'billed', '8cfaebd9-98ca-cdee-67c4-5930b9510fb0', 'Billed', '{"data": {}, "version": 1}', '2027-01-05 16:00:58.794228+00', '2027-01-05 16:00:58.908298+00', 0, NULL, NULL),
	(42, 'billed', '8cfaebd9-98ca-cdee-67c4-5930b9510fb0', 'Billed', '{"data": {"moved/invoices": "dead"}, "version": 1}', '2027-01-05 16:00:58.797929+00', '2027-01-05 16:00:58.908298+00', 0, NULL, NULL),
	(43, 'after-move', 'fb03c8f6-3728-0ecd-f02a-c806454d6a2f', 'Returned', '{"data": {}, "version": 1}', '2027-01-05 16:01:03.186776+00', '2027-01-05 16:01:03.290447+00', 0, NULL, NULL),
	(44, 'after-move', 'fb03c8f6-3728-0ecd-f02a-c806454d6a2f', 'Returned', '{"data": {}, "version": 1}', '2027-01-05 16:01:05.206427+00', '2027-01-05 16:01:05.315508+00', 0, NULL, NULL),
	(45, 'after-rename', '6a4ebfa4-7c73-9f37-3ebe-203ea9d12961', 'Billed', '{"data": {}, "version": 1}', '2027-01-05 16:01:07.21103+00', '2027-01-05 16:01:07.314549+00', 0, NULL, NULL),
	(46, 'ordered', 'c934e7c6-da08-a368-04ba-7339c23644b5', 'Ordered', '{"data": {}, "version": 1}', '2027-01-05 16:01:13.594779+00', '2027-01-05 16:01:13.706798+00', 0, NULL, NULL),
	(47, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2027-01-05 16:01:15.596036+00', '2027-01-05 16:01:15.700291+00', 0, NULL, NULL),
	(48, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2027-01-05 16:01:15.598404+00', '2027-01-05 16:01:15.700291+00', 0, NULL, NULL),
	(49, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2027-01-05 16:01:17.605045+00', '2027-01-05 16:01:17.714385+00', 0, NULL, NULL),
	(50, 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', 'Refunded', '{"data": {}, "version": 1}', '2027-01-05 16:01:21.802974+00', '2027-01-05 16:01:21.91245+00', 0, NULL, NULL),
	(53, 'charged', '48aee20d-9477-36a1-8c6e-9d09b526f75a', 'Charged', '{"data": {}, "version": 1}', '2027-01-05 16:01:26.135622+00', '2027-01-05 16:01:26.242192+00', 0, NULL, NULL),
	(60, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:01:45.415766+00', '2027-01-05 16:01:45.575266+00', 0, NULL, NULL),
	(51, 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', 'Refunded', '{"data": {"narrowed/ledger": "retry"}, "version": 1}', '2027-01-05 16:01:21.803592+00', '2027-01-05 16:01:21.91245+00', 0, NULL, NULL),
	(52, 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', 'Refunded', '{"data": {}, "version": 1}', '2027-01-05 16:01:21.803731+00', '2027-01-05 16:01:21.91245+00', 0, NULL, NULL),
	(54, 'skipped', 'e52e2792-99e9-1283-8f68-9d4380c81f4a', 'Refunded', '{"data": {}, "version": 1}', '2027-01-05 16:01:28.13723+00', '2027-01-05 16:01:28.242878+00', 0, NULL, NULL),
	(58, 'missed', '20820bde-05df-43a0-783e-8886c51ace9a', 'Shipped', '{"data": {}, "version": 1}', '2027-01-05 16:01:36.703941+00', '2027-01-05 16:01:36.81571+00', 0, NULL, NULL),
	(59, 'missed', '20820bde-05df-43a0-783e-8886c51ace9a', 'Shipped', '{"data": {}, "version": 1}', '2027-01-05 16:01:36.708165+00', '2027-01-05 16:01:36.81571+00', 0, NULL, NULL),
	(75, 'scheduled', 'f219deb0-263f-89ea-9798-7910048cf7ca', 'Paid', '{"data": {}, "version": 1, "metadata": {"aggregate_key": "moved"}}', '2027-01-05 16:02:03.49455+00', NULL, 0, NULL, NULL),
	(55, 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', 'Shipped', '{"data": {}, "version": 1}', '2027-01-05 16:01:32.403428+00', '2027-01-05 16:01:32.508005+00', 0, NULL, NULL),
	(56, 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', 'Shipped', '{"data": {"shrunk/ledger": "committed"}, "version": 1}', '2027-01-05 16:01:32.404503+00', '2027-01-05 16:01:32.508005+00', 0, NULL, NULL),
	(57, 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', 'Shipped', '{"data": {}, "version": 1}', '2027-01-05 16:01:32.404842+00', '2027-01-05 16:01:32.508005+00', 0, NULL, NULL),
	(63, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:01:49.45489+00', '2027-01-05 16:01:49.617762+00', 0, NULL, NULL),
	(64, 'search-retry', '72d9e8cd-cdd7-5ffe-1fe8-1a220d13bc19', 'Paid', '{"data": {"search/index": "retry"}, "version": 1}', '2027-01-05 16:01:51.493627+00', '2027-01-05 16:01:51.665202+00', 0, NULL, NULL),
	(65, 'search-retry', '72d9e8cd-cdd7-5ffe-1fe8-1a220d13bc19', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:01:51.522408+00', '2027-01-05 16:01:51.798608+00', 0, NULL, NULL),
	(66, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:01:53.550193+00', '2027-01-05 16:01:53.706968+00', 0, NULL, NULL),
	(67, 'search-dead', '4ba69201-b946-42b6-39d5-0b838c4d05cc', 'Paid', '{"data": {"search/index": "dead"}, "version": 1}', '2027-01-05 16:01:55.577338+00', '2027-01-05 16:01:55.776388+00', 0, NULL, NULL),
	(68, 'search-dead', '4ba69201-b946-42b6-39d5-0b838c4d05cc', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:01:55.605226+00', '2027-01-05 16:01:55.881547+00', 0, NULL, NULL),
	(61, 'search-ok', '6b14cc49-4d34-7d65-bc97-b7f5e0f9f943', 'Paid', '{"data": {"search/index": "ok"}, "version": 1}', '2027-01-05 16:01:47.447281+00', '2027-01-05 16:01:47.638608+00', 0, NULL, NULL),
	(62, 'search-ok', '6b14cc49-4d34-7d65-bc97-b7f5e0f9f943', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:01:47.448813+00', '2027-01-05 16:01:47.74446+00', 0, NULL, NULL),
	(70, 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:01:57.808794+00', NULL, 0, NULL, NULL),
	(69, 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', 'Paid', '{"data": {"ledger": "committed"}, "version": 1}', '2027-01-05 16:01:57.808104+00', '2027-01-05 16:01:57.952111+00', 0, NULL, NULL),
	(71, 'paused', 'd13c3f7b-aed5-7676-8b11-a714ef4d90e2', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:02:00.768574+00', NULL, 0, NULL, NULL),
	(72, 'paused', 'd13c3f7b-aed5-7676-8b11-a714ef4d90e2', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:02:00.79791+00', NULL, 0, NULL, NULL),
	(73, 'paused', 'd13c3f7b-aed5-7676-8b11-a714ef4d90e2', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:02:00.808145+00', NULL, 0, NULL, NULL),
	(74, '/shop', '51109f85-e522-8da3-af06-9ae35fe945b7', 'Paid', '{"data": {}, "version": 1, "metadata": {"source": "/shop", "causation_id": "1"}}', '2027-01-05 16:02:02.850902+00', NULL, 0, NULL, NULL),
	(77, 'withdrawn', '5938237e-fdaa-b512-9af5-ec434914cc8a', 'Greeted', '{"data": {}, "version": 1}', '2027-01-05 16:02:13.920562+00', '2027-01-05 16:02:17.475078+00', 0, NULL, NULL),
	(78, 'withdrawn', '5938237e-fdaa-b512-9af5-ec434914cc8a', 'Greeted', '{"data": {}, "version": 1}', '2027-01-05 16:02:13.923422+00', '2027-01-05 16:02:17.475078+00', 0, NULL, NULL),
	(79, 'withdrawn', '5938237e-fdaa-b512-9af5-ec434914cc8a', 'Greeted', '{"data": {}, "version": 1}', '2027-01-05 16:02:17.512476+00', NULL, 0, NULL, NULL),
	(80, 'pending', '7c6c2e5d-48ab-37a0-07cb-f70d3ea25fa4', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:02:19.705381+00', NULL, 0, NULL, NULL),
	(81, 'pending', '7c6c2e5d-48ab-37a0-07cb-f70d3ea25fa4', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:02:19.723045+00', NULL, 0, NULL, NULL),
	(82, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {}, "version": 1}', '2027-01-05 16:02:21.741224+00', NULL, 0, NULL, NULL);

INSERT INTO events.outbox_action (id, done_at, verb, operator, about, outbox_ids, subscribers, replayed_since) VALUES
	('21d3004f-5504-494d-a185-e1c5adc09105', '2027-01-05 16:00:10.026759+00', 'discard', 'root@vm', 'dead letters', '{3,3}', '{ledger,mail}', NULL),
	('0099f16c-49fc-4b88-be72-1a86d9a03695', '2027-01-05 16:01:42.399739+00', 'replay', 'root@vm', 'reports/totals', '{}', '{}', NULL),
	('0099f16c-49fc-4b88-be72-1a86d9a03695', '2027-01-05 16:01:42.39974+00', 'replay', 'root@vm', 'reports/totals', '{}', '{}', '2027-01-05 15:01:42.237287+00'),
	('46b78798-e517-4a6e-be7b-6649f79c60ca', '2027-01-05 16:02:00.571699+00', 'pause', 'root@vm', 'mail', '{}', '{}', NULL),
	('ef104dd8-46e9-4452-a2e4-427f3737d985', '2027-01-05 16:02:13.630109+00', 'erase', 'root@vm', 'customer/e42575c5-1f3b-8484-a42a-6cadc9f15cbf', '{}', '{}', NULL),
	('7ce41fd6-9348-45df-b453-952dd4f04af9', '2027-01-05 16:02:17.395679+00', 'withdraw', 'root@vm', 'unpublished events, of withdrawns, for mail', '{}', '{}', NULL),
	('7ce41fd6-9348-45df-b453-952dd4f04af9', '2027-01-05 16:02:17.399847+00', 'pass', 'root@vm', 'unpublished events, of withdrawns, for mail', '{77,78}', '{mail,mail}', NULL);

INSERT INTO events.outbox_attempt (outbox_id, subscriber, ended_at, took_us, error, stack, free) VALUES
	(3, 'ledger', '2027-01-05 16:00:07.923854+00', 315, 'refused', NULL, false),
	(3, 'mail', '2027-01-05 16:00:07.923995+00', 389, 'refused', NULL, false),
	(8, 'ledger', '2027-01-05 16:00:16.043795+00', 370, 'busy', NULL, false),
	(11, 'ledger', '2027-01-05 16:00:20.049911+00', 2329, 'refused', NULL, false),
	(16, 'mail', '2027-01-05 16:00:26.060814+00', 1515, 'busy', NULL, false),
	(19, 'mail', '2027-01-05 16:00:30.064475+00', 460, 'busy', NULL, false),
	(19, 'ledger', '2027-01-05 16:00:30.073524+00', 9437, 'busy', NULL, false),
	(22, 'mail', '2027-01-05 16:00:34.080813+00', 509, 'busy', NULL, false),
	(22, 'ledger', '2027-01-05 16:00:34.091196+00', 10810, 'refused', NULL, false),
	(24, 'mail', '2027-01-05 16:00:36.101575+00', 4123, 'busy', NULL, false),
	(27, 'mail', '2027-01-05 16:00:40.15147+00', 403, 'refused', NULL, false),
	(30, 'mail', '2027-01-05 16:00:44.177676+00', 238, 'refused', NULL, false),
	(30, 'ledger', '2027-01-05 16:00:44.187047+00', 9494, 'busy', NULL, false),
	(33, 'ledger', '2027-01-05 16:00:48.224963+00', 6002, 'refused', NULL, false),
	(33, 'mail', '2027-01-05 16:00:48.227197+00', 8078, 'refused', NULL, false),
	(35, 'mail', '2027-01-05 16:00:50.238006+00', 9366, 'refused', NULL, false),
	(38, 'moved/orders', '2027-01-05 16:00:54.754966+00', 2764, 'busy', NULL, false),
	(42, 'moved/bills', '2027-01-05 16:00:58.804286+00', 354, 'refused', NULL, false),
	(51, 'narrowed/ledger', '2027-01-05 16:01:21.80817+00', 2449, 'busy', NULL, false),
	(8, 'ledger', '2027-01-05 16:01:22.019297+00', 5467, 'busy', NULL, false),
	(16, 'mail', '2027-01-05 16:01:28.659221+00', 336, 'busy', NULL, false),
	(19, 'ledger', '2027-01-05 16:01:32.07694+00', 345, 'busy', NULL, false),
	(56, 'shrunk/ledger', '2027-01-05 16:01:32.415274+00', 4828, 'busy', NULL, false),
	(19, 'mail', '2027-01-05 16:01:35.339975+00', 3445, 'busy', NULL, false),
	(22, 'mail', '2027-01-05 16:01:37.960496+00', 1296, 'busy', NULL, false),
	(24, 'mail', '2027-01-05 16:01:39.006325+00', 369, 'busy', NULL, false),
	(30, 'ledger', '2027-01-05 16:01:49.553418+00', 12236, 'busy', NULL, false),
	(64, 'search/index', '2027-01-05 16:01:51.558718+00', 16134, 'busy', NULL, false),
	(67, 'search/index', '2027-01-05 16:01:55.63434+00', 36733, 'refused', NULL, false),
	(69, 'ledger', '2027-01-05 16:01:57.857455+00', 44794, 'busy', NULL, false);

INSERT INTO events.outbox_group (name, number, stamps) VALUES
	('moved', 1, false),
	('canary', 2, false),
	('narrowed', 3, false),
	('shrunk', 4, false),
	('reports', 5, false),
	('search', 6, false);

INSERT INTO events.outbox_mark (subscriber, block, bits) VALUES
	('moved/bills', 0, B'0000000001000000010010010100000100000111111100000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('moved/orders', 0, B'0000000001000000010010010100000100000111111100000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('moved/returns', 0, B'0000000001000000010010010100000100000000000100000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('mail', 0, B'0001111111111111101101101011111111111111111111111111111111111111111111100000011000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('ledger', 0, B'0001111110111111111101111111111011111111111111111111111111111111111111011111011100000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('narrowed/ledger', 0, B'0000000001000000010010010100000100000000000000000011111000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('canary/ledger', 0, B'0000000001000000010010010100000100000000000000111100000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('shrunk/ledger', 0, B'0000000001000000010010010100000100000000000000000000000110000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('shrunk/tracking', 0, B'0000000001000000010010010100000100000000000000000000000111110000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('reports/totals', 0, B'0000000001000000010010010100000100000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('search/index', 0, B'0001111111111111111111111111111111111111111111111111111111111111101110000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000');

INSERT INTO events.outbox_meta (singleton, namespace, adopted, adopted_up_to, production_endpoint) VALUES
	(true, 'd6b741e1-6a1c-49f4-a66a-aca19d1d9c05', false, NULL, NULL);

INSERT INTO events.outbox_migrations (id, version_id, is_applied, tstamp, time_zone) VALUES
	(1, 0, true, '2027-01-05 16:00:03.516905', 'Etc/UTC'),
	(2, 1, true, '2027-01-05 16:00:03.534271', 'Etc/UTC'),
	(3, 2, true, '2027-01-05 16:00:03.547055', 'Etc/UTC'),
	(4, 3, true, '2027-01-05 16:00:03.548499', 'Etc/UTC'),
	(5, 4, true, '2027-01-05 16:00:03.555156', 'Etc/UTC'),
	(6, 5, true, '2027-01-05 16:00:03.55731', 'Etc/UTC'),
	(7, 6, true, '2027-01-05 16:00:03.558147', 'Etc/UTC'),
	(8, 7, true, '2027-01-05 16:00:03.560919', 'Etc/UTC'),
	(9, 8, true, '2027-01-05 16:00:03.562598', 'Etc/UTC'),
	(10, 9, true, '2027-01-05 16:00:03.564344', 'Etc/UTC'),
	(11, 10, true, '2027-01-05 16:00:03.573869', 'Etc/UTC'),
	(12, 11, true, '2027-01-05 16:00:03.574905', 'Etc/UTC'),
	(13, 12, true, '2027-01-05 16:00:03.578903', 'Etc/UTC'),
	(14, 13, true, '2027-01-05 16:00:03.579979', 'Etc/UTC'),
	(15, 14, true, '2027-01-05 16:00:03.585577', 'Etc/UTC'),
	(16, 15, true, '2027-01-05 16:00:03.592429', 'Etc/UTC'),
	(17, 16, true, '2027-01-05 16:00:03.596072', 'Etc/UTC'),
	(18, 17, true, '2027-01-05 16:00:03.605065', 'Etc/UTC'),
	(19, 18, true, '2027-01-05 16:00:03.610877', 'Etc/UTC'),
	(20, 19, true, '2027-01-05 16:00:03.613345', 'Etc/UTC'),
	(21, 20, true, '2027-01-05 16:00:03.616598', 'Etc/UTC'),
	(22, 21, true, '2027-01-05 16:00:03.622061', 'Etc/UTC'),
	(23, 22, true, '2027-01-05 16:00:03.628112', 'Etc/UTC'),
	(24, 23, true, '2027-01-05 16:00:03.636073', 'Etc/UTC'),
	(25, 24, true, '2027-01-05 16:00:03.63746', 'Etc/UTC'),
	(26, 25, true, '2027-01-05 16:00:03.640726', 'Etc/UTC'),
	(27, 26, true, '2027-01-05 16:00:03.646574', 'Etc/UTC'),
	(28, 27, true, '2027-01-05 16:00:03.658961', 'Etc/UTC'),
	(29, 28, true, '2027-01-05 16:00:03.665413', 'Etc/UTC');

INSERT INTO events.outbox_minute (minute, worker, counts) VALUES
	('2027-01-05 16:00:00+00', '0d796143-7398-4922-8360-c72bdb69857e', '{"age": {"39": 1, "41": 1, "45": 1}, "took": {"moved/orders": {"35": 1, "45": 1, "48": 1}}, "calls": {"Packed": {"moved/orders": {"all": 1}}, "Returned": {"moved/orders": {"all": 2, "failed": 1}}}, "retries": [63.054440906, 309.276047637, 984.230640381, 3701.618425629, 11730.12147123, 22714.5029179, 45205.568885036, 90594.612978698, 93256.966137553]}'),
	('2027-01-05 16:01:00+00', '0d796143-7398-4922-8360-c72bdb69857e', '{"age": {"47": 1, "49": 1}, "took": {"moved/invoices": {"33": 1, "49": 1}}, "calls": {"Billed": {"moved/invoices": {"all": 2, "failed": 1}}}, "retries": [63.054440906, 309.276047637, 984.230640381, 3701.618425629, 11730.12147123, 22714.5029179, 45205.568885036, 90594.612978698, 93256.966137553]}'),
	('2027-01-05 16:00:00+00', '5838d5d1-8552-4179-a894-103ac51dc3dd', '{"age": {"37": 1, "38": 3, "39": 6, "40": 8, "41": 8, "42": 3, "43": 2, "44": 3, "45": 1, "46": 2, "49": 7, "52": 4, "53": 3, "54": 3, "55": 1, "56": 2, "58": 2, "60": 3, "62": 1, "69": 2}, "took": {"mail": {"23": 1, "27": 1, "30": 2, "31": 1, "32": 2, "33": 2, "34": 4, "35": 2, "37": 1, "38": 4, "40": 1, "41": 2, "44": 1, "45": 1, "46": 2, "48": 2, "49": 2, "51": 1, "52": 2, "53": 1, "55": 1, "56": 1, "59": 1}, "ledger": {"32": 1, "33": 1, "40": 1, "41": 1, "42": 2, "43": 2, "44": 1, "45": 1, "48": 1, "49": 3, "51": 1, "52": 4, "53": 1, "56": 1, "57": 2, "58": 2, "64": 1, "65": 1}}, "calls": {"Paid": {"mail": {"all": 27, "failed": 7}, "ledger": {"all": 27, "failed": 7}}, "Billed": {"mail": {"all": 2}}, "Packed": {"mail": {"all": 1}}, "Greeted": {"mail": {"all": 5, "failed": 2}}, "Returned": {"mail": {"all": 3}}}, "retries": [64.89975916, 309.272676237, 921.260393932, 3746.484959171, 11191.517307322, 22959.275936169, 46858.643254172, 89231.868628486, 93138.495890851], "published": 34}'),
	('2027-01-05 16:01:00+00', '78340b3c-f7d4-4b75-a176-cb554e9edc4e', '{"age": {"42": 1}, "took": {"moved/returns": {"32": 1}}, "calls": {"Returned": {"moved/returns": {"all": 1}}}, "retries": [65.713424209, 321.074688518, 985.811940244, 3753.725047888, 11804.47217169, 22513.667860186, 45543.455504448, 92619.603355345, 86448.438739381]}'),
	('2027-01-05 16:01:00+00', '90418bb1-a82d-46a9-a1d6-2a26a06d09b2', '{"age": {"43": 1}, "took": {"canary/ledger": {"45": 1}}, "calls": {"Ordered": {"canary/ledger": {"all": 1}}}, "retries": [62.418687588, 313.118268048, 937.403614919, 3734.887984802, 11734.123474533, 23337.860011631, 44583.023622125, 91729.255159199, 90067.525499524]}'),
	('2027-01-05 16:01:00+00', 'e55be29b-c6dd-401e-8dda-7b07bf4d7600', '{"age": {"40": 1, "44": 1}, "took": {"narrowed/ledger": {"41": 1, "44": 1}}, "calls": {"Refunded": {"narrowed/ledger": {"all": 2, "failed": 1}}}, "retries": [65.249057052, 317.685531616, 979.760052253, 3911.611773154, 11818.434122266, 22012.747698986, 46607.588598379, 87852.98627735, 94533.795080488]}'),
	('2027-01-05 16:01:00+00', '14a283a6-b8c2-4a4e-a1de-a958d2bda3e2', '{"age": {"46": 1}, "took": {"narrowed/ledger": {"56": 1}}, "calls": {"Charged": {"narrowed/ledger": {"all": 1}}}, "retries": [62.523470853, 317.597273132, 962.619194929, 3927.867945685, 10944.051023266, 23014.610762761, 45673.523775451, 90375.642476775, 91983.013599479]}'),
	('2027-01-05 16:01:00+00', '888f2799-c92f-4233-8602-51dcbd43f748', '{"age": {"40": 1, "42": 2, "44": 1, "49": 1}, "took": {"shrunk/ledger": {"48": 1, "49": 1}, "shrunk/tracking": {"32": 1, "36": 2}}, "calls": {"Shipped": {"shrunk/ledger": {"all": 2, "failed": 1}, "shrunk/tracking": {"all": 3}}}, "retries": [61.120595242, 312.840350975, 907.799626266, 3884.87550011, 11381.792243534, 21932.0432008, 45229.474825915, 93300.109912825, 92635.663988319]}'),
	('2027-01-05 16:01:00+00', 'c9893e53-fd35-42d0-81e0-a95c08b22481', '{"age": {"45": 1, "48": 1}, "took": {"shrunk/tracking": {"44": 1, "45": 1}}, "calls": {"Shipped": {"shrunk/tracking": {"all": 2}}}, "retries": [61.33630285, 307.785642418, 982.712708861, 3851.311716002, 11160.250497892, 21703.955962732, 44965.246267877, 89970.456436237, 92810.65197511]}'),
	('2027-01-05 16:01:00+00', 'e848a484-7e5e-449e-aefb-765c8a28c09f', '{"age": {"102": 1, "103": 1, "104": 3}, "took": {"reports/totals": {"37": 1, "45": 4}}, "calls": {"Paid": {"reports/totals": {"all": 5}}}, "retries": [60.643202591, 323.279546487, 974.612729871, 3746.736327958, 11165.403990091, 23319.717671954, 43430.444484851, 89591.987694893, 94725.24333732]}'),
	('2027-01-05 16:01:00+00', '5e0eec99-19cc-417a-b096-c42a53cfd4d9', '{"age": {"54": 1, "56": 2, "59": 1, "61": 3, "64": 1, "102": 3, "103": 6, "104": 11, "105": 8}, "took": {"search/index": {"31": 1, "32": 1, "33": 1, "40": 1, "41": 1, "49": 1, "52": 4, "53": 1, "55": 1, "56": 3, "57": 5, "58": 3, "59": 4, "60": 6, "61": 3}}, "calls": {"Paid": {"search/index": {"all": 36, "failed": 2}}}, "retries": [65.950357209, 324.543268578, 960.935732625, 3791.502200254, 11020.341169776, 22871.043642437, 45919.740512542, 94117.526191299, 91724.040487468]}'),
	('2027-01-05 16:01:00+00', '5838d5d1-8552-4179-a894-103ac51dc3dd', '{"age": {"45": 1, "46": 5, "47": 1, "48": 8, "51": 2, "52": 2, "54": 2, "56": 3, "57": 1, "59": 2, "60": 1, "61": 4, "62": 2, "64": 1, "65": 2, "66": 1}, "took": {"mail": {"32": 1, "33": 2, "36": 2, "37": 1, "38": 1, "39": 2, "40": 2, "41": 3, "44": 3, "45": 2, "46": 2, "47": 2, "51": 1, "52": 1, "53": 1, "54": 1, "55": 1, "56": 1, "57": 1, "58": 2}, "ledger": {"33": 1, "49": 1, "53": 1, "60": 1, "61": 2, "62": 1, "63": 1, "64": 3, "65": 1, "66": 1}}, "calls": {"Paid": {"mail": {"all": 14, "failed": 3}, "ledger": {"all": 13, "failed": 4}}, "Billed": {"mail": {"all": 1}}, "Charged": {"mail": {"all": 1}}, "Greeted": {"mail": {"all": 1, "failed": 1}}, "Ordered": {"mail": {"all": 1}}, "Shipped": {"mail": {"all": 5}}, "Refunded": {"mail": {"all": 4}}, "Returned": {"mail": {"all": 2}}, "Cancelled": {"mail": {"all": 3}}}, "retries": [64.89975916, 309.272676237, 921.260393932, 3746.484959171, 11191.517307322, 22959.275936169, 46858.643254172, 89231.868628486, 93138.495890851], "published": 29}'),
	('2027-01-05 16:02:00+00', '5838d5d1-8552-4179-a894-103ac51dc3dd', '{"age": {"56": 1, "58": 1, "60": 1, "61": 1, "64": 1, "68": 1}, "took": {"ledger": {"57": 1, "59": 1, "60": 1, "62": 1, "64": 1, "65": 1}}, "calls": {"Paid": {"ledger": {"all": 6, "failed": 1}}}, "retries": [64.89975916, 309.272676237, 921.260393932, 3746.484959171, 11191.517307322, 22959.275936169, 46858.643254172, 89231.868628486, 93138.495890851], "published": 2}');

INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at) VALUES
	(11, 'ledger', 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', false, 10, 'refused', 'infinity'),
	(22, 'ledger', 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', false, 10, 'refused', 'infinity'),
	(27, 'mail', 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', false, 10, 'refused', 'infinity'),
	(30, 'mail', 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', false, 10, 'refused', 'infinity'),
	(33, 'ledger', 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', false, 10, 'refused', 'infinity'),
	(33, 'mail', 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', false, 10, 'refused', 'infinity'),
	(35, 'mail', 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', false, 10, 'refused', 'infinity'),
	(42, 'moved/bills', 'billed', '8cfaebd9-98ca-cdee-67c4-5930b9510fb0', false, 10, 'refused', 'infinity'),
	(38, 'moved/returns', 'returned', 'c7e704db-6165-5fb7-edcc-4da82035fb5d', false, 1, 'busy', '2027-01-05 16:01:56.373062+00'),
	(39, 'moved/returns', 'returned', 'c7e704db-6165-5fb7-edcc-4da82035fb5d', false, 0, NULL, '2027-01-05 16:01:01.032897+00'),
	(8, 'ledger', 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', false, 2, 'busy', '2027-01-05 16:06:39.079772+00'),
	(51, 'narrowed/ledger', 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', false, 10, 'the subscriber lacked this event when it stopped subscribing to the type; the event comes when it subscribes again', 'infinity'),
	(16, 'mail', 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', false, 2, 'busy', '2027-01-05 16:06:46.022011+00'),
	(19, 'ledger', 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', false, 2, 'busy', '2027-01-05 16:06:49.206738+00'),
	(56, 'shrunk/ledger', 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', false, 1, 'busy', '2027-01-05 16:02:35.696982+00'),
	(19, 'mail', 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', false, 2, 'busy', '2027-01-05 16:07:00.460987+00'),
	(22, 'mail', 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', false, 2, 'busy', '2027-01-05 16:07:02.613579+00'),
	(24, 'mail', 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', false, 2, 'busy', '2027-01-05 16:07:00.127253+00'),
	(3, 'reports/totals', 'discarded', '94708897-ec9d-b864-7dfe-695714c98e46', true, 0, NULL, '2027-01-05 16:01:42.340679+00'),
	(4, 'reports/totals', 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', true, 0, NULL, '2027-01-05 16:01:42.340679+00'),
	(5, 'reports/totals', 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', true, 0, NULL, '2027-01-05 16:01:42.340679+00'),
	(8, 'reports/totals', 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', true, 0, NULL, '2027-01-05 16:01:42.340679+00'),
	(11, 'reports/totals', 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', true, 0, NULL, '2027-01-05 16:01:42.340679+00'),
	(16, 'reports/totals', 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', true, 0, NULL, '2027-01-05 16:01:42.340679+00'),
	(19, 'reports/totals', 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', true, 0, NULL, '2027-01-05 16:01:42.340679+00'),
	(22, 'reports/totals', 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', true, 0, NULL, '2027-01-05 16:01:42.340679+00'),
	(27, 'reports/totals', 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', true, 0, NULL, '2027-01-05 16:01:42.340679+00'),
	(30, 'reports/totals', 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', true, 0, NULL, '2027-01-05 16:01:42.340679+00'),
	(33, 'reports/totals', 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', true, 0, NULL, '2027-01-05 16:01:42.340679+00'),
	(30, 'ledger', 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', false, 2, 'busy', '2027-01-05 16:07:08.536035+00'),
	(64, 'search/index', 'search-retry', '72d9e8cd-cdd7-5ffe-1fe8-1a220d13bc19', false, 1, 'busy', '2027-01-05 16:02:52.82099+00'),
	(67, 'search/index', 'search-dead', '4ba69201-b946-42b6-39d5-0b838c4d05cc', false, 10, 'refused', 'infinity'),
	(69, 'ledger', 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', false, 1, 'busy', '2027-01-05 16:03:00.136966+00'),
	(77, 'mail', 'withdrawn', '5938237e-fdaa-b512-9af5-ec434914cc8a', false, 10, 'given up by an operator', 'infinity'),
	(78, 'mail', 'withdrawn', '5938237e-fdaa-b512-9af5-ec434914cc8a', false, 10, 'given up by an operator', 'infinity');

INSERT INTO events.outbox_period (subscriber, number, group_name, since, served, awaited, unread, published_from, unpublished, backlog_to) VALUES
	('moved/orders', 1, 'moved', '2027-01-05 16:01:01.032897+00', '{Packed}', '{}', '{[43,)}', '2027-01-05 16:00:52.608741+00', NULL, 42),
	('canary/ledger', 1, 'canary', '2027-01-05 16:01:11.588765+00', '{Ordered}', '{Cancelled}', '{[46,)}', '2027-01-05 16:01:09.390372+00', NULL, NULL),
	('narrowed/ledger', 1, 'narrowed', '2027-01-05 16:01:24.076086+00', '{Charged}', '{Refunded}', '{[52,)}', '2027-01-05 16:01:19.762874+00', NULL, 52);

INSERT INTO events.outbox_receipt (outbox_id, subscriber) VALUES
	(56, 'shrunk/ledger'),
	(69, 'ledger');

INSERT INTO events.outbox_received (source, id, received_at) VALUES
	('/shop', '1', '2027-01-05 16:02:02.850902+00');

INSERT INTO events.outbox_replica (worker, session_pid, reported_at, expires_at, report) VALUES
	('18e01a90-8933-4604-8e0f-40c4422fbfd9', 24309, '2027-01-05 16:00:03.980745+00', NULL, '{"host": "vm", "audit": true, "group": "", "program": "writer", "version": "devel", "process_id": 24297, "subscribers": "ledger\nmail", "subscriptions": 3519530736}'),
	('fed1cc37-37e4-4da6-9b1d-dfebbc222146', 26442, '2027-01-05 16:00:52.729809+00', NULL, '{"host": "vm", "group": "moved", "program": "writer", "version": "devel", "process_id": 24297, "subscribers": "invoices\norders", "subscriptions": 122480360}'),
	('1e9344d5-04fd-4434-808d-54d43012ac4d', 26704, '2027-01-05 16:01:01.176689+00', NULL, '{"host": "vm", "group": "moved", "program": "writer", "version": "devel", "process_id": 24297, "subscribers": "bills\norders\nreturns", "subscriptions": 1381359240}'),
	('2dce0a3e-0baa-4f59-9356-e9b37fd253cf', 27143, '2027-01-05 16:01:09.427744+00', NULL, '{"host": "vm", "group": "canary", "program": "writer", "version": "devel", "process_id": 24297, "subscribers": "ledger", "subscriptions": 2746604539}'),
	('428af47e-a584-498c-a30c-329b2d7ac5ba', 27431, '2027-01-05 16:01:11.591308+00', NULL, '{"host": "vm", "group": "canary", "program": "writer", "version": "devel", "process_id": 24297, "subscribers": "ledger", "subscriptions": 2932177267, "standby_patterns": ["Cancelled", "Ordered"]}'),
	('e2a2a6f4-20e1-443e-9a7f-a2513eaa3768', 28005, '2027-01-05 16:01:19.793916+00', NULL, '{"host": "vm", "group": "narrowed", "program": "writer", "version": "devel", "process_id": 24297, "subscribers": "ledger", "subscriptions": 1094359268}'),
	('0e86241b-6b49-452e-8f9e-8178fa559517', 28223, '2027-01-05 16:01:24.132831+00', NULL, '{"host": "vm", "group": "narrowed", "program": "writer", "version": "devel", "process_id": 24297, "subscribers": "ledger", "subscriptions": 1276182650}'),
	('461b4cc0-c8cc-4add-a3c6-81cee8da8f19', 28426, '2027-01-05 16:01:30.392493+00', NULL, '{"host": "vm", "group": "shrunk", "program": "writer", "version": "devel", "process_id": 24297, "subscribers": "ledger\ntracking", "subscriptions": 3638389395}'),
	('54db3f8f-1206-4523-b520-199c32b742b7', 28648, '2027-01-05 16:01:34.694482+00', NULL, '{"host": "vm", "group": "shrunk", "program": "writer", "version": "devel", "process_id": 24297, "subscribers": "tracking", "subscriptions": 2457588859}'),
	('2f427bdc-0702-4428-b3c0-1adccca589d3', 28750, '2027-01-05 16:01:39.241729+00', NULL, '{"host": "vm", "group": "reports", "program": "writer", "version": "devel", "process_id": 24297, "subscribers": "totals", "subscriptions": 1620691425}'),
	('4e4776aa-7875-441a-83b4-3d8b1856be85', 29239, '2027-01-05 16:01:43.386361+00', NULL, '{"host": "vm", "group": "search", "program": "writer", "version": "devel", "process_id": 24297, "subscribers": "index", "subscriptions": 2042245045}');

INSERT INTO events.outbox_scheduled (key, due_at, scheduled_at, aggregate_type, aggregate_id, event_type, payload, retry_at, last_error) VALUES
	('later', '2999-01-01 00:00:00+00', '2027-01-05 16:02:02.952202+00', 'scheduled', 'f3e79cfa-7469-8983-ac84-4fa92282d9c1', 'Paid', '{"data": {}, "version": 1, "metadata": {"aggregate_key": "later"}}', NULL, NULL),
	('much later', '3999-01-01 00:00:00+00', '2027-01-05 16:02:02.952268+00', 'scheduled', '6cb7d515-6356-8800-85b4-13b4e38bbaa4', 'Paid', '{"data": {}, "version": 1, "metadata": {"aggregate_key": "much later"}}', NULL, NULL);

INSERT INTO events.outbox_subscriber (name, paused_at, group_name, types, patterns, since, walked, missing_since, erasures, withheld, unread, anchor_id, anchor_at, swept, claims, received, registration, known_types, moved_types, moved_except, former_names, retry_schedule, links) VALUES
	('moved/bills', NULL, 'moved', '{Billed}', '{Billed}', '2027-01-05 16:00:52.608689+00', NULL, NULL, 2, '{}', '{[44,)}', 43, '2027-01-05 16:01:03.186776+00', NULL, false, '{"Billed": true}', 6867118590337854617, '{Billed}', '{}', '{}', '{invoices}', '{"attempts": 10, "delays_ns": [62936490611, 316789005846, 907346503669, 3701341534077, 11810430450230, 21760915788134, 44802861826078, 91402434565918, 91768137837433]}', '[]'),
	('moved/returns', NULL, 'moved', '{Returned}', '{Returned}', '2027-01-05 16:01:01.062851+00', NULL, NULL, 2, '{}', '{[44,)}', 43, '2027-01-05 16:01:03.186776+00', NULL, false, '{"Returned": true}', 6867118590337854617, '{Returned}', '{Returned}', '{}', '{}', '{"attempts": 10, "delays_ns": [62936490611, 316789005846, 907346503669, 3701341534077, 11810430450230, 21760915788134, 44802861826078, 91402434565918, 91768137837433]}', '[{"Peer": "orders", "Moved": true, "Types": {"Exclude": [], "Include": ["Returned"]}}]'),
	('moved/orders', NULL, 'moved', '{Packed}', '{Packed}', '2027-01-05 16:00:52.608741+00', NULL, NULL, 2, '{}', '{[44,)}', 43, '2027-01-05 16:01:03.186776+00', NULL, false, '{"Packed": true}', 6867118590337854617, '{Packed,Returned}', '{Returned}', '{}', '{}', '{"attempts": 10, "delays_ns": [62936490611, 316789005846, 907346503669, 3701341534077, 11810430450230, 21760915788134, 44802861826078, 91402434565918, 91768137837433]}', '[]'),
	('narrowed/ledger', NULL, 'narrowed', '{Charged}', '{Charged}', '2027-01-05 16:01:19.762874+00', NULL, NULL, 2, '{}', '{[55,)}', 54, '2027-01-05 16:01:28.13723+00', NULL, false, '{"Charged": true}', 4884234461064928479, '{Charged,Refunded}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [64952352510, 329264234354, 924859099362, 3664580787828, 10923393952191, 23474560950152, 45901270463913, 91583533684328, 90148879460573]}', '[]'),
	('canary/ledger', NULL, 'canary', '{Ordered}', '{Ordered}', '2027-01-05 16:01:09.390372+00', NULL, NULL, 2, '{}', '{[50,)}', 49, '2027-01-05 16:01:17.605045+00', NULL, false, '{"Ordered": true}', 5642089363907250183, '{Ordered}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [65666179688, 315370007751, 964431432792, 3677324225745, 11204166310380, 22913329779284, 46227496318723, 92559019660592, 91437437922680]}', '[]'),
	('ledger', NULL, '', '{Paid}', '{Paid}', 'infinity', NULL, NULL, 2, '{}', '{[9,71),[80,)}', 79, '2027-01-05 16:02:17.512476+00', NULL, false, '{"Paid": true}', 319078634077385817, '{Paid}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [60591478445, 312342211115, 900743603723, 3664580023156, 11448877349779, 21742351510431, 46756509822309, 91560739897605, 91895332977379]}', '[]'),
	('shrunk/tracking', NULL, 'shrunk', '{Shipped}', '{Shipped}', '2027-01-05 16:01:30.334054+00', NULL, NULL, 2, '{}', '{[60,)}', 59, '2027-01-05 16:01:36.708165+00', NULL, false, '{"Shipped": true}', 5899342593806061743, '{Shipped}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [64811881634, 319770586226, 913017469407, 3953358828428, 11834467691376, 21661635823508, 47415299596238, 87550279141655, 86832214632488]}', '[]'),
	('search/index', NULL, 'search', '{Paid}', '{Paid}', '-infinity', NULL, NULL, 2, '{}', '{[65,66),[69,)}', 68, '2027-01-05 16:01:55.605226+00', NULL, false, '{"Paid": true}', 7184009560988889443, '{Paid}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [60738470082, 316850026755, 930067249155, 3809409196074, 11743916332744, 23256529401568, 43408142601567, 91533735708627, 91932725876284]}', '[]'),
	('shrunk/ledger', NULL, 'shrunk', '{Shipped}', '{Shipped}', '2027-01-05 16:01:30.333929+00', NULL, '2027-01-05 16:01:34.651552+00', 2, '{}', '{[57,)}', 57, '2027-01-05 16:01:32.404842+00', NULL, false, '{"Shipped": true}', NULL, '{Shipped}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [61974513384, 303597460617, 985880277662, 3850791755694, 11122606801412, 22745766252117, 46292131604603, 89605414912187, 93616914345389]}', '[]'),
	('reports/totals', NULL, 'reports', '{Paid}', '{Paid}', '2027-01-05 16:01:39.129593+00', NULL, NULL, 2, '{}', '{[60,)}', 59, '2027-01-05 16:01:36.708165+00', NULL, false, '{"Paid": true}', 2659584755324726905, '{Paid}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [64234785427, 318019029891, 939784249663, 3904161700720, 11099952654516, 23150151939260, 46230741430847, 92692483063263, 94756613150800]}', '[]'),
	('mail', '2027-01-05 16:02:00.520746+00', '', '{*}', '{%}', 'infinity', NULL, NULL, 3, '{}', '{[17,76),[79,)}', 79, '2027-01-05 16:02:17.512476+00', NULL, false, '{"*": true}', 319078634077385817, '{*}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [60591478445, 312342211115, 900743603723, 3664580023156, 11448877349779, 21742351510431, 46756509822309, 91560739897605, 91895332977379]}', '[]');

INSERT INTO events.outbox_subscription (subscriber, recorded_at, registered_at, forgotten_at, name, group_name, types, received, shared, published_from, unread, maybe_unread, owed, maybe_owed, unclaimed, ceded, inherited) VALUES
	('ledger', '2027-01-05 16:00:03.942026+00', '2027-01-05 16:00:03.936171+00', NULL, 'ledger', '', '{Paid}', '{"Paid": true}', false, '2027-01-05 16:00:03.936171+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('mail', '2027-01-05 16:00:03.94257+00', '2027-01-05 16:00:03.936171+00', NULL, 'mail', '', '{*}', '{"*": true}', false, '2027-01-05 16:00:03.936171+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/orders', '2027-01-05 16:00:52.579086+00', '2027-01-05 16:00:52.574998+00', NULL, 'moved/orders', 'moved', '{}', NULL, false, '2027-01-05 16:00:03.936171+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/orders', '2027-01-05 16:00:52.638105+00', '2027-01-05 16:00:52.632939+00', NULL, 'moved/orders', 'moved', '{Packed,Returned}', '{"Packed": true, "Returned": true}', false, '2027-01-05 16:00:52.608741+00', '{[9,32),[37,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/bills', '2027-01-05 16:00:52.578791+00', '2027-01-05 16:00:52.574998+00', NULL, 'moved/invoices', 'moved', '{}', NULL, false, '2027-01-05 16:00:03.936171+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/bills', '2027-01-05 16:00:52.637598+00', '2027-01-05 16:00:52.632939+00', NULL, 'moved/invoices', 'moved', '{Billed}', '{"Billed": true}', false, '2027-01-05 16:00:52.608689+00', '{[9,32),[37,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/bills', '2027-01-05 16:01:01.041518+00', '2027-01-05 16:01:01.032897+00', NULL, 'moved/bills', 'moved', '{Billed}', '{"Billed": true}', false, 'infinity', '{}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/returns', '2027-01-05 16:01:01.043141+00', '2027-01-05 16:01:01.032897+00', NULL, 'moved/returns', 'moved', '{}', NULL, false, '2027-01-05 16:00:03.936171+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/orders', '2027-01-05 16:01:01.112558+00', '2027-01-05 16:01:01.032897+00', NULL, 'moved/orders', 'moved', '{Packed}', NULL, false, 'infinity', '{}', '{}', '{}', '{}', '{}', '{[38,40)}', '{}'),
	('moved/returns', '2027-01-05 16:01:01.113667+00', '2027-01-05 16:01:01.032897+00', NULL, 'moved/returns', 'moved', '{Returned}', NULL, false, 'infinity', '{}', '{}', '{[38,40)}', '{}', '{}', '{}', '{}'),
	('moved/orders', '2027-01-05 16:01:01.120439+00', '2027-01-05 16:01:01.032897+00', NULL, 'moved/orders', 'moved', '{Packed}', '{"Packed": true}', false, '2027-01-05 16:00:52.608741+00', '{[43,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/returns', '2027-01-05 16:01:01.120925+00', '2027-01-05 16:01:01.032897+00', NULL, 'moved/returns', 'moved', '{Returned}', '{"Returned": true}', false, '2027-01-05 16:01:01.062851+00', '{[9,32),[43,)}', '{}', '{[38,40)}', '{}', '{}', '{}', '{}'),
	('canary/ledger', '2027-01-05 16:01:09.377137+00', '2027-01-05 16:01:09.374825+00', NULL, 'canary/ledger', 'canary', '{}', NULL, false, '2027-01-05 16:00:03.936171+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('canary/ledger', '2027-01-05 16:01:09.403353+00', '2027-01-05 16:01:09.396312+00', NULL, 'canary/ledger', 'canary', '{Ordered}', '{"Ordered": true}', false, '2027-01-05 16:01:09.390372+00', '{[9,32),[46,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('narrowed/ledger', '2027-01-05 16:01:19.751985+00', '2027-01-05 16:01:19.749455+00', NULL, 'narrowed/ledger', 'narrowed', '{}', NULL, false, '2027-01-05 16:00:03.936171+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('narrowed/ledger', '2027-01-05 16:01:19.770198+00', '2027-01-05 16:01:19.76668+00', NULL, 'narrowed/ledger', 'narrowed', '{Charged,Refunded}', '{"Charged": true, "Refunded": true}', false, '2027-01-05 16:01:19.762874+00', '{[9,32),[50,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('narrowed/ledger', '2027-01-05 16:01:24.090379+00', '2027-01-05 16:01:24.076086+00', NULL, 'narrowed/ledger', 'narrowed', '{Charged}', '{"Charged": true}', false, '2027-01-05 16:01:19.762874+00', '{[52,)}', '{}', '{[51,52)}', '{}', '{}', '{}', '{}'),
	('shrunk/ledger', '2027-01-05 16:01:30.308789+00', '2027-01-05 16:01:30.300918+00', NULL, 'shrunk/ledger', 'shrunk', '{}', NULL, false, '2027-01-05 16:00:03.936171+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('shrunk/tracking', '2027-01-05 16:01:30.311053+00', '2027-01-05 16:01:30.300918+00', NULL, 'shrunk/tracking', 'shrunk', '{}', NULL, false, '2027-01-05 16:00:03.936171+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('shrunk/ledger', '2027-01-05 16:01:30.356061+00', '2027-01-05 16:01:30.351422+00', NULL, 'shrunk/ledger', 'shrunk', '{Shipped}', '{"Shipped": true}', false, '2027-01-05 16:01:30.333929+00', '{[9,32),[55,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('shrunk/tracking', '2027-01-05 16:01:30.359259+00', '2027-01-05 16:01:30.351422+00', NULL, 'shrunk/tracking', 'shrunk', '{Shipped}', '{"Shipped": true}', false, '2027-01-05 16:01:30.334054+00', '{[9,32),[55,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('reports/totals', '2027-01-05 16:01:39.076452+00', '2027-01-05 16:01:39.050911+00', NULL, 'reports/totals', 'reports', '{}', NULL, false, '2027-01-05 16:00:03.936171+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('reports/totals', '2027-01-05 16:01:39.165309+00', '2027-01-05 16:01:39.150847+00', NULL, 'reports/totals', 'reports', '{Paid}', '{"Paid": true}', false, '2027-01-05 16:01:39.129593+00', '{[9,32),[60,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('reports/totals', '2027-01-05 16:01:42.340679+00', '2027-01-05 16:01:42.340679+00', NULL, 'reports/totals', 'reports', '{Paid}', '{"Paid": true}', false, '2027-01-05 16:01:39.129593+00', '{[60,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('search/index', '2027-01-05 16:01:43.009775+00', '2027-01-05 16:01:42.975835+00', NULL, 'search/index', 'search', '{}', NULL, false, '2027-01-05 16:00:03.936171+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('search/index', '2027-01-05 16:01:43.102151+00', '2027-01-05 16:01:43.075529+00', NULL, 'search/index', 'search', '{Paid}', '{"Paid": true}', false, '2027-01-05 15:01:42.473276+00', '{[-9223372036854775806,)}', '{}', '{}', '{}', '{}', '{}', '{}');

INSERT INTO events.outbox_type (event_type, aggregate_types, publishers, versions, subscribers, seen_at) VALUES
	('Paid', '{/shop,archived,between,customer,dead-dead,dead-ok,dead-retry,discarded,ok-dead,ok-ok}', '{/shop}', '{1}', '{mail,ledger,reports/totals,search/index}', '2027-01-05 16:02:13.921958+00'),
	('Greeted', '{dead,ok,retry}', '{}', '{1}', '{mail}', '2027-01-05 16:00:53.881755+00'),
	('Packed', '{packed}', '{}', '{1}', '{mail,moved/orders}', '2027-01-05 16:00:58.896279+00'),
	('Returned', '{after-move,returned}', '{}', '{1}', '{moved/returns,mail}', '2027-01-05 16:01:05.204703+00'),
	('Billed', '{after-rename,billed}', '{}', '{1}', '{mail}', '2027-01-05 16:01:08.89476+00'),
	('Ordered', '{ordered}', '{}', '{1}', '{canary/ledger,mail}', '2027-01-05 16:01:14.338093+00'),
	('Cancelled', '{cancelled}', '{}', '{1}', '{mail}', '2027-01-05 16:01:18.881779+00'),
	('Refunded', '{refunded,skipped}', '{}', '{1}', '{mail,narrowed/ledger}', '2027-01-05 16:01:28.881638+00'),
	('Charged', '{charged}', '{}', '{1}', '{narrowed/ledger,mail}', '2027-01-05 16:01:28.99799+00'),
	('Shipped', '{missed,shipped}', '{}', '{1}', '{mail,shrunk/tracking}', '2027-01-05 16:01:38.892346+00');

INSERT INTO public.calls (n, subscriber, event_id, public_id, outcome) VALUES
	(1, 'ledger', 1, 'eb24a882-f83f-5318-83bd-43a346a000b2', 'ok'),
	(2, 'mail', 1, 'eb24a882-f83f-5318-83bd-43a346a000b2', 'ok'),
	(3, 'ledger', 2, 'e308231b-f6a5-52af-a318-adb1ef993699', 'ok'),
	(4, 'mail', 2, 'e308231b-f6a5-52af-a318-adb1ef993699', 'ok'),
	(5, 'ledger', 3, '7e7adb43-0906-5d43-8e8e-030514d642bd', 'dead'),
	(6, 'mail', 3, '7e7adb43-0906-5d43-8e8e-030514d642bd', 'dead'),
	(7, 'ledger', 4, '3b3d7468-1307-5ab7-97ef-52c60c576b15', 'ok'),
	(8, 'mail', 4, '3b3d7468-1307-5ab7-97ef-52c60c576b15', 'ok'),
	(9, 'ledger', 5, 'a5137257-2bf6-5631-83d6-a6b8ffd5aee4', 'ok'),
	(10, 'mail', 5, 'a5137257-2bf6-5631-83d6-a6b8ffd5aee4', 'ok'),
	(11, 'mail', 6, 'cddfd74b-9cb0-5202-b817-a75ca2eb2a1d', 'ok'),
	(12, 'ledger', 6, 'cddfd74b-9cb0-5202-b817-a75ca2eb2a1d', 'ok'),
	(13, 'ledger', 7, 'c61ab820-22df-5b17-aeb7-07cd6b52482d', 'ok'),
	(14, 'mail', 7, 'c61ab820-22df-5b17-aeb7-07cd6b52482d', 'ok'),
	(15, 'ledger', 8, '62b749a4-50b9-5052-aae9-cbd9b0094a59', 'retry'),
	(16, 'mail', 8, '62b749a4-50b9-5052-aae9-cbd9b0094a59', 'ok'),
	(17, 'mail', 9, 'd7c2dc27-e6c5-5b2b-ba5d-e7693f97ab52', 'ok'),
	(18, 'mail', 10, '06745c33-949a-571a-9a58-8844fa567609', 'ok'),
	(19, 'ledger', 10, '06745c33-949a-571a-9a58-8844fa567609', 'ok'),
	(20, 'mail', 11, '9a35d3ad-503f-586a-8105-7abb7b89e6f6', 'ok'),
	(21, 'mail', 12, '38462706-a5fb-5aa6-b65c-18f9b9bbee5a', 'ok'),
	(22, 'ledger', 11, '9a35d3ad-503f-586a-8105-7abb7b89e6f6', 'dead'),
	(23, 'ledger', 12, '38462706-a5fb-5aa6-b65c-18f9b9bbee5a', 'ok'),
	(24, 'mail', 13, '392d60e3-8b38-579b-a188-b139795c7509', 'ok'),
	(25, 'mail', 14, 'd48e214c-13e6-59d3-be2f-6d2603ea3309', 'ok'),
	(26, 'ledger', 15, 'b70a585e-ae62-5274-827c-17c39ff52cc7', 'ok'),
	(27, 'mail', 15, 'b70a585e-ae62-5274-827c-17c39ff52cc7', 'ok'),
	(28, 'mail', 16, 'f5f49a8f-a1e6-5c8d-bad2-4a5ea51d9f51', 'retry'),
	(29, 'ledger', 16, 'f5f49a8f-a1e6-5c8d-bad2-4a5ea51d9f51', 'ok'),
	(30, 'ledger', 17, 'dd242362-d356-520d-8824-8bd48228c66f', 'ok'),
	(31, 'mail', 18, '873cbc37-e989-5c39-9961-164386e54931', 'ok'),
	(32, 'ledger', 18, '873cbc37-e989-5c39-9961-164386e54931', 'ok'),
	(33, 'mail', 19, '7e6d384c-8ada-577a-9673-667510e1e5ff', 'retry'),
	(34, 'ledger', 19, '7e6d384c-8ada-577a-9673-667510e1e5ff', 'retry'),
	(35, 'ledger', 21, 'fd9c93bf-8b4a-5c0e-bc09-7b6c55690227', 'ok'),
	(36, 'mail', 21, 'fd9c93bf-8b4a-5c0e-bc09-7b6c55690227', 'ok'),
	(37, 'mail', 22, '646f72b7-f191-5a4d-a905-69d851bc0451', 'retry'),
	(38, 'ledger', 22, '646f72b7-f191-5a4d-a905-69d851bc0451', 'dead'),
	(39, 'ledger', 23, '5c07e2ab-623f-543a-ba38-6b38b8fe86d5', 'ok'),
	(40, 'mail', 24, '9ac6b736-2592-5f99-b624-019b18dd0897', 'retry'),
	(41, 'mail', 26, '97bc584a-2d88-581d-936e-c64ed8039ce8', 'ok'),
	(42, 'ledger', 26, '97bc584a-2d88-581d-936e-c64ed8039ce8', 'ok'),
	(43, 'mail', 27, '3d72c325-c7fe-5d46-b0f4-ada1221e1509', 'dead'),
	(44, 'mail', 28, '905b11e6-ba88-526c-b41b-181b5f50aee4', 'ok'),
	(45, 'ledger', 27, '3d72c325-c7fe-5d46-b0f4-ada1221e1509', 'ok'),
	(46, 'ledger', 28, '905b11e6-ba88-526c-b41b-181b5f50aee4', 'ok'),
	(47, 'mail', 29, 'eb87c24f-c819-50ed-abea-c4ab4d17b23a', 'ok'),
	(48, 'ledger', 29, 'eb87c24f-c819-50ed-abea-c4ab4d17b23a', 'ok'),
	(49, 'mail', 30, '5c8eb22f-dbeb-5620-8804-1d8e02650c7a', 'dead'),
	(50, 'mail', 31, '5130316c-c386-5a1d-b7d7-79fbf3e4e13a', 'ok'),
	(51, 'ledger', 30, '5c8eb22f-dbeb-5620-8804-1d8e02650c7a', 'retry'),
	(52, 'mail', 32, '6e083418-0de4-5fc9-880e-ed5bf1fe3b04', 'ok'),
	(53, 'ledger', 32, '6e083418-0de4-5fc9-880e-ed5bf1fe3b04', 'ok'),
	(54, 'ledger', 33, '0b5d86a4-aa63-5db9-8c81-c3068188ab38', 'dead'),
	(55, 'ledger', 34, '33f626df-df78-5425-b1ef-b00b25e493a8', 'ok'),
	(56, 'mail', 33, '0b5d86a4-aa63-5db9-8c81-c3068188ab38', 'dead'),
	(57, 'mail', 34, '33f626df-df78-5425-b1ef-b00b25e493a8', 'ok'),
	(58, 'mail', 35, 'e0db14ff-e6ed-5025-a64a-dcb32131db38', 'dead'),
	(59, 'mail', 36, 'f18c55ed-c888-5a72-8f8a-54936ec7b3ed', 'ok'),
	(62, 'mail', 37, 'e010d4f3-fa64-5f82-9fa7-3fbdcf46cc00', 'ok'),
	(63, 'mail', 38, '505650df-f92b-5dc7-aaf5-1db552f4da3b', 'ok'),
	(64, 'mail', 39, '7faa9345-655c-50c3-a2e4-9b74e230ea52', 'ok'),
	(65, 'mail', 40, '7054a11a-b0e7-57d4-ac98-30e33c2b4067', 'ok'),
	(66, 'moved/orders', 40, '7054a11a-b0e7-57d4-ac98-30e33c2b4067', 'ok'),
	(67, 'mail', 41, '5b28de5e-7319-59ac-9bc6-c472851f5259', 'ok'),
	(70, 'mail', 42, 'de6a8883-ae2f-5adc-8e97-ccf558706037', 'ok'),
	(68, 'moved/bills', 41, '5b28de5e-7319-59ac-9bc6-c472851f5259', 'ok'),
	(69, 'moved/bills', 42, 'de6a8883-ae2f-5adc-8e97-ccf558706037', 'dead'),
	(60, 'moved/returns', 37, 'e010d4f3-fa64-5f82-9fa7-3fbdcf46cc00', 'ok'),
	(61, 'moved/returns', 38, '505650df-f92b-5dc7-aaf5-1db552f4da3b', 'retry'),
	(71, 'moved/returns', 43, '44ff3e86-fdae-506b-baa4-a108a13cd676', 'ok'),
	(72, 'mail', 43, '44ff3e86-fdae-506b-baa4-a108a13cd676', 'ok'),
	(73, 'mail', 44, '990a3269-84f9-56ff-98cd-95e48b69eaa8', 'ok'),
	(74, 'mail', 45, '3b797a64-c68b-5635-8951-60421c856911', 'ok'),
	(75, 'canary/ledger', 46, '471d16db-6464-5184-9813-1e4fe4e70173', 'ok'),
	(76, 'mail', 46, '471d16db-6464-5184-9813-1e4fe4e70173', 'ok'),
	(77, 'mail', 47, '11295fcd-5db0-5d6c-aa55-ad651e9c689f', 'ok'),
	(78, 'mail', 48, 'c9579f8a-ea21-57a5-a9ee-bf9c8ea8fb9f', 'ok'),
	(79, 'mail', 49, '6b3af97d-6365-5c02-a344-ecdb6cf7613c', 'ok'),
	(80, 'narrowed/ledger', 50, 'b67fccb2-bc8d-5d7f-8274-f58cb896957b', 'ok'),
	(81, 'narrowed/ledger', 51, '6696aa41-41e7-5add-9b3c-20f95a74fe21', 'retry'),
	(82, 'mail', 50, 'b67fccb2-bc8d-5d7f-8274-f58cb896957b', 'ok'),
	(83, 'mail', 51, '6696aa41-41e7-5add-9b3c-20f95a74fe21', 'ok'),
	(84, 'mail', 52, '182a58c1-e22b-50e6-87b2-87c4c997a7e7', 'ok'),
	(85, 'ledger', 8, '62b749a4-50b9-5052-aae9-cbd9b0094a59', 'retry'),
	(86, 'mail', 53, 'cbd7285f-a569-5491-885a-f49ae0571995', 'ok'),
	(87, 'narrowed/ledger', 53, 'cbd7285f-a569-5491-885a-f49ae0571995', 'ok'),
	(88, 'mail', 54, '67c70a46-f7dd-5437-b8a7-17d1bb9ca535', 'ok'),
	(89, 'mail', 16, 'f5f49a8f-a1e6-5c8d-bad2-4a5ea51d9f51', 'retry'),
	(90, 'ledger', 19, '7e6d384c-8ada-577a-9673-667510e1e5ff', 'retry'),
	(91, 'shrunk/tracking', 55, 'c1ecd7dd-8d68-5539-bf03-243ba38ca8de', 'ok'),
	(92, 'shrunk/tracking', 56, 'b30cdf79-b486-5ddc-9830-6264ebf96192', 'ok'),
	(93, 'mail', 55, 'c1ecd7dd-8d68-5539-bf03-243ba38ca8de', 'ok'),
	(94, 'shrunk/ledger', 55, 'c1ecd7dd-8d68-5539-bf03-243ba38ca8de', 'ok'),
	(95, 'shrunk/tracking', 57, '2506714f-ba10-5031-b0ac-68ee761cebce', 'ok'),
	(96, 'mail', 56, 'b30cdf79-b486-5ddc-9830-6264ebf96192', 'ok'),
	(97, 'mail', 57, '2506714f-ba10-5031-b0ac-68ee761cebce', 'ok'),
	(98, 'shrunk/ledger', 56, 'b30cdf79-b486-5ddc-9830-6264ebf96192', 'committed'),
	(99, 'mail', 19, '7e6d384c-8ada-577a-9673-667510e1e5ff', 'retry'),
	(100, 'shrunk/tracking', 58, '3306d5f7-54ff-5e8c-a46f-e776912fc8b9', 'ok');
INSERT INTO public.calls (n, subscriber, event_id, public_id, outcome) VALUES
	(101, 'mail', 58, '3306d5f7-54ff-5e8c-a46f-e776912fc8b9', 'ok'),
	(102, 'mail', 59, 'b24081e4-bf2c-5fb2-b30b-19be805bcff2', 'ok'),
	(115, 'search/index', 11, '9a35d3ad-503f-586a-8105-7abb7b89e6f6', 'ok'),
	(117, 'search/index', 27, '3d72c325-c7fe-5d46-b0f4-ada1221e1509', 'ok'),
	(120, 'search/index', 9, 'd7c2dc27-e6c5-5b2b-ba5d-e7693f97ab52', 'ok'),
	(126, 'search/index', 20, '66fa916c-b842-5968-af73-e2d61a88b3f7', 'ok'),
	(129, 'search/index', 31, '5130316c-c386-5a1d-b7d7-79fbf3e4e13a', 'ok'),
	(144, 'mail', 61, '2a569f1f-e0de-51c3-8e3c-5e3d1b613525', 'ok'),
	(145, 'mail', 62, 'b932f8c5-9110-5173-b6ba-6699cdfb362b', 'ok'),
	(147, 'ledger', 62, 'b932f8c5-9110-5173-b6ba-6699cdfb362b', 'ok'),
	(150, 'ledger', 63, '3e884740-fe43-51dc-bd67-ad2b75f18dd0', 'ok'),
	(152, 'ledger', 64, '08fcd6e8-8e5a-549c-857e-cafaf7d8b57e', 'ok'),
	(156, 'ledger', 65, 'd3f62d8c-b49d-5edb-940b-fef357841e2e', 'ok'),
	(157, 'ledger', 66, 'dfc5348e-3482-5767-bb03-2443972c6ffa', 'ok'),
	(164, 'mail', 68, '412b2800-b110-5023-b4a8-9185cf304d57', 'ok'),
	(103, 'shrunk/tracking', 59, 'b24081e4-bf2c-5fb2-b30b-19be805bcff2', 'ok'),
	(104, 'mail', 22, '646f72b7-f191-5a4d-a905-69d851bc0451', 'retry'),
	(105, 'mail', 24, '9ac6b736-2592-5f99-b624-019b18dd0897', 'retry'),
	(111, 'search/index', 3, '7e7adb43-0906-5d43-8e8e-030514d642bd', 'ok'),
	(112, 'search/index', 4, '3b3d7468-1307-5ab7-97ef-52c60c576b15', 'ok'),
	(113, 'search/index', 16, 'f5f49a8f-a1e6-5c8d-bad2-4a5ea51d9f51', 'ok'),
	(116, 'search/index', 30, '5c8eb22f-dbeb-5620-8804-1d8e02650c7a', 'ok'),
	(119, 'search/index', 22, '646f72b7-f191-5a4d-a905-69d851bc0451', 'ok'),
	(121, 'search/index', 17, 'dd242362-d356-520d-8824-8bd48228c66f', 'ok'),
	(123, 'search/index', 33, '0b5d86a4-aa63-5db9-8c81-c3068188ab38', 'ok'),
	(124, 'search/index', 23, '5c07e2ab-623f-543a-ba38-6b38b8fe86d5', 'ok'),
	(125, 'search/index', 12, '38462706-a5fb-5aa6-b65c-18f9b9bbee5a', 'ok'),
	(128, 'search/index', 34, '33f626df-df78-5425-b1ef-b00b25e493a8', 'ok'),
	(131, 'search/index', 6, 'cddfd74b-9cb0-5202-b817-a75ca2eb2a1d', 'ok'),
	(132, 'search/index', 10, '06745c33-949a-571a-9a58-8844fa567609', 'ok'),
	(133, 'search/index', 15, 'b70a585e-ae62-5274-827c-17c39ff52cc7', 'ok'),
	(134, 'search/index', 18, '873cbc37-e989-5c39-9961-164386e54931', 'ok'),
	(135, 'search/index', 21, 'fd9c93bf-8b4a-5c0e-bc09-7b6c55690227', 'ok'),
	(136, 'search/index', 26, '97bc584a-2d88-581d-936e-c64ed8039ce8', 'ok'),
	(137, 'search/index', 29, 'eb87c24f-c819-50ed-abea-c4ab4d17b23a', 'ok'),
	(138, 'search/index', 32, '6e083418-0de4-5fc9-880e-ed5bf1fe3b04', 'ok'),
	(139, 'search/index', 60, 'e07e2e2c-14d1-5dd4-a7e3-af1cc3395df6', 'ok'),
	(140, 'ledger', 60, 'e07e2e2c-14d1-5dd4-a7e3-af1cc3395df6', 'ok'),
	(142, 'ledger', 61, '2a569f1f-e0de-51c3-8e3c-5e3d1b613525', 'ok'),
	(148, 'mail', 63, '3e884740-fe43-51dc-bd67-ad2b75f18dd0', 'ok'),
	(153, 'mail', 64, '08fcd6e8-8e5a-549c-857e-cafaf7d8b57e', 'ok'),
	(154, 'mail', 65, 'd3f62d8c-b49d-5edb-940b-fef357841e2e', 'ok'),
	(158, 'search/index', 66, 'dfc5348e-3482-5767-bb03-2443972c6ffa', 'ok'),
	(160, 'search/index', 67, '411a496e-d6f3-599c-a8ae-82a576f4567e', 'dead'),
	(161, 'ledger', 67, '411a496e-d6f3-599c-a8ae-82a576f4567e', 'ok'),
	(163, 'search/index', 68, '412b2800-b110-5023-b4a8-9185cf304d57', 'ok'),
	(165, 'ledger', 68, '412b2800-b110-5023-b4a8-9185cf304d57', 'ok'),
	(166, 'mail', 69, 'abb2551a-fa6b-54f4-88eb-ed04c11535fe', 'ok'),
	(167, 'ledger', 69, 'abb2551a-fa6b-54f4-88eb-ed04c11535fe', 'committed'),
	(168, 'mail', 70, '5e4937ef-1a6c-51bd-8bdb-03babd54a9b0', 'ok'),
	(169, 'ledger', 71, '2ddfa978-4be3-50e6-97a7-0a491d7f532b', 'ok'),
	(170, 'ledger', 72, 'ffcc96ca-684a-5d28-a4a9-ac0a1010d50c', 'ok'),
	(171, 'ledger', 73, '4ec4c5ef-6758-5a65-a2d0-723cac67b2a0', 'ok'),
	(172, 'ledger', 74, 'd1ceb2a4-e31d-5b6b-9694-2d2693de247b', 'ok'),
	(173, 'ledger', 75, 'c20aad31-d585-58fe-8bac-8a1ccb19ad72', 'ok'),
	(114, 'search/index', 8, '62b749a4-50b9-5052-aae9-cbd9b0094a59', 'ok'),
	(118, 'search/index', 19, '7e6d384c-8ada-577a-9673-667510e1e5ff', 'ok'),
	(122, 'search/index', 5, 'a5137257-2bf6-5631-83d6-a6b8ffd5aee4', 'ok'),
	(127, 'search/index', 7, 'c61ab820-22df-5b17-aeb7-07cd6b52482d', 'ok'),
	(130, 'search/index', 28, '905b11e6-ba88-526c-b41b-181b5f50aee4', 'ok'),
	(141, 'mail', 60, 'e07e2e2c-14d1-5dd4-a7e3-af1cc3395df6', 'ok'),
	(143, 'search/index', 61, '2a569f1f-e0de-51c3-8e3c-5e3d1b613525', 'ok'),
	(146, 'search/index', 62, 'b932f8c5-9110-5173-b6ba-6699cdfb362b', 'ok'),
	(149, 'search/index', 63, '3e884740-fe43-51dc-bd67-ad2b75f18dd0', 'ok'),
	(151, 'ledger', 30, '5c8eb22f-dbeb-5620-8804-1d8e02650c7a', 'retry'),
	(155, 'search/index', 64, '08fcd6e8-8e5a-549c-857e-cafaf7d8b57e', 'retry'),
	(159, 'mail', 66, 'dfc5348e-3482-5767-bb03-2443972c6ffa', 'ok'),
	(162, 'mail', 67, '411a496e-d6f3-599c-a8ae-82a576f4567e', 'ok'),
	(174, 'ledger', 76, 'bbbd81bb-cb92-5361-9e2c-a5b444222fda', 'dead');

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
	(78);

SELECT pg_catalog.setval('events.outbox_id_seq', 82, true);

SELECT pg_catalog.setval('events.outbox_migrations_id_seq', 29, true);

SELECT pg_catalog.setval('public.calls_n_seq', 174, true);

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

CREATE INDEX outbox_owed_due_idx ON events.outbox_owed USING btree (subscriber, next_retry_at, outbox_id);

CREATE INDEX outbox_owed_onward_idx ON events.outbox_owed USING btree (subscriber, outbox_id) WHERE (onward AND isfinite(next_retry_at));

CREATE INDEX outbox_received_at_idx ON events.outbox_received USING btree (received_at);

CREATE INDEX outbox_retry_aggregate_idx ON events.outbox USING btree (aggregate_type, aggregate_id, id) WHERE ((published_at IS NULL) AND (next_retry_at < 'infinity'::timestamp with time zone));

CREATE INDEX outbox_retry_due_idx ON events.outbox USING btree (next_retry_at) WHERE ((published_at IS NULL) AND (next_retry_at IS NOT NULL));

CREATE INDEX outbox_scheduled_next_idx ON events.outbox_scheduled USING btree (COALESCE(retry_at, due_at), due_at, scheduled_at);

CREATE INDEX outbox_scheduled_refused_idx ON events.outbox_scheduled USING btree (due_at) WHERE (retry_at IS NOT NULL);

CREATE INDEX outbox_unpublished_idx ON events.outbox USING btree (id) WHERE (published_at IS NULL);

CREATE TRIGGER outbox_announce_owed_retry AFTER UPDATE OF next_retry_at ON events.outbox_owed FOR EACH ROW WHEN (((old.next_retry_at = 'infinity'::timestamp with time zone) AND (new.next_retry_at < 'infinity'::timestamp with time zone))) EXECUTE FUNCTION events.outbox_announce_retry();

CREATE TRIGGER outbox_announce_reset AFTER INSERT OR DELETE OR UPDATE OF namespace OR TRUNCATE ON events.outbox_meta FOR EACH STATEMENT EXECUTE FUNCTION events.outbox_announce_retry();

CREATE TRIGGER outbox_announce_retry AFTER UPDATE OF next_retry_at ON events.outbox FOR EACH ROW WHEN (((old.next_retry_at = 'infinity'::timestamp with time zone) AND (new.next_retry_at < 'infinity'::timestamp with time zone))) EXECUTE FUNCTION events.outbox_announce_retry();

CREATE TRIGGER outbox_check_owed BEFORE INSERT ON events.outbox_owed FOR EACH ROW WHEN (((new.subscriber = ''::text) OR new.onward)) EXECUTE FUNCTION events.outbox_check_owed();

CREATE TRIGGER outbox_clear_all_marks AFTER TRUNCATE ON events.outbox FOR EACH STATEMENT EXECUTE FUNCTION events.outbox_clear_marks();

CREATE TRIGGER outbox_clear_marks AFTER DELETE ON events.outbox REFERENCING OLD TABLE AS gone FOR EACH STATEMENT EXECUTE FUNCTION events.outbox_clear_marks();

CREATE CONSTRAINT TRIGGER outbox_clear_marks_at_commit AFTER INSERT ON events.outbox_deleted DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION events.outbox_clear_marks();

CREATE TRIGGER outbox_end_registration AFTER INSERT OR DELETE OR UPDATE OF name, types, missing_since, registration ON events.outbox_subscriber FOR EACH ROW EXECUTE FUNCTION events.outbox_end_registration();

CREATE CONSTRAINT TRIGGER outbox_fence_receipt AFTER INSERT ON events.outbox_receipt DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION events.outbox_fence_receipt();

CREATE TRIGGER outbox_follow_subscriber AFTER INSERT OR DELETE OR UPDATE OF types, missing_since ON events.outbox_subscriber FOR EACH ROW EXECUTE FUNCTION events.outbox_follow_subscriber();

CREATE TRIGGER outbox_keep_dropped AFTER UPDATE OF types ON events.outbox_subscriber FOR EACH ROW WHEN (((new.missing_since IS NULL) AND (NOT (old.types <@ new.types)))) EXECUTE FUNCTION events.outbox_keep_dropped();

CREATE TRIGGER outbox_keep_owed BEFORE DELETE ON events.outbox FOR EACH ROW WHEN ((old.published_at IS NOT NULL)) EXECUTE FUNCTION events.outbox_keep_owed();

CREATE TRIGGER outbox_keep_pending BEFORE DELETE ON events.outbox FOR EACH ROW WHEN ((old.published_at IS NULL)) EXECUTE FUNCTION events.outbox_keep_owed();

CREATE TRIGGER outbox_keep_published AFTER UPDATE ON events.outbox FOR EACH ROW WHEN (((new.published_at > old.published_at) OR ((new.published_at IS NULL) AND (old.published_at IS NOT NULL)))) EXECUTE FUNCTION events.outbox_keep_published();

CREATE TRIGGER outbox_keep_retry_count AFTER UPDATE ON events.outbox FOR EACH ROW WHEN ((new.retry_count < old.retry_count)) EXECUTE FUNCTION events.outbox_keep_retry_count();

CREATE TRIGGER outbox_notify AFTER INSERT ON events.outbox FOR EACH STATEMENT EXECUTE FUNCTION events.outbox_notify();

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

