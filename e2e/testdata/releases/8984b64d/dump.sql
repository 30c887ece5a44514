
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
        RAISE EXCEPTION 'events.outbox_complete needs a transaction that is READ COMMITTED'
            USING ERRCODE = 'feature_not_supported';
    END IF;
    IF NOT EXISTS (SELECT FROM events.outbox o
        WHERE o.id = ANY (ARRAY[event_id])
          AND (extract(epoch FROM o.occurred_at) * 1000000
               <> NULLIF(current_setting('outbox.occurred_at', true), '')::bigint) IS NOT TRUE
        ORDER BY o.id OFFSET 0)
    THEN
        IF EXISTS (SELECT FROM events.outbox o
                   WHERE o.id = ANY (ARRAY[event_id]) ORDER BY o.id OFFSET 0)
        THEN
            SELECT m.namespace INTO namespace FROM events.outbox_meta m;
            RETURN;
        END IF;
        RAISE EXCEPTION 'event % does not exist in database %', event_id, current_database()
            USING ERRCODE = 'no_data_found';
    END IF;
    INSERT INTO events.outbox_receipt (outbox_id, subscriber)
    VALUES (event_id, subscriber_name) ON CONFLICT DO NOTHING;
    first := FOUND;
    SELECT m.namespace, first AND EXISTS (
        SELECT FROM events.outbox o
        WHERE o.id = ANY (ARRAY[event_id])
          AND ((o.published_at IS NULL
                OR EXISTS (SELECT FROM events.outbox_subscriber s
                           WHERE s.name = subscriber_name AND s.group_name <> ''))
               AND NOT EXISTS (SELECT FROM events.outbox_mark k
                               WHERE k.subscriber = subscriber_name AND k.block = event_id >> 10
                                 AND get_bit(k.bits, (event_id & 1023)::int) = 1)
               OR EXISTS (SELECT FROM events.outbox_owed w
                          WHERE w.aggregate_type = ANY (ARRAY[o.aggregate_type])
                            AND w.aggregate_id = o.aggregate_id AND w.subscriber = subscriber_name
                            AND w.next_retry_at < 'infinity'
                            AND (w.outbox_id = o.id OR w.onward AND w.outbox_id < o.id)
                          ORDER BY w.aggregate_type OFFSET 0))
        ORDER BY o.id OFFSET 0)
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
    token CONSTANT TEXT := current_setting('outbox.registration', true);
    passed BOOLEAN;
BEGIN
    IF token <> '' AND TG_RELID = to_regclass('events.outbox_receipt') THEN
        passed := events.outbox_fence(NEW.subscriber, token::bigint); -- PERFORM would run a query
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
                USING HINT = '`outbox erase --aggregate TYPE/ID` deletes all data of an aggregate. '
                    || '`outbox events show ID` lists the subscribers that still need an event.';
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
    AS $$SELECT 26$$;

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
        LOOP
            IF r.delay_us = -2 THEN
                DELETE FROM events.outbox_owed w
                WHERE w.ctid = r.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward
                  AND (r.old_count BETWEEN 0 AND w.retry_count OR EXISTS (
                      SELECT FROM events.outbox_receipt c
                      WHERE c.outbox_id = r.id AND c.subscriber = r.name));
                DELETE FROM events.outbox_receipt c
                WHERE c.outbox_id = r.id AND c.subscriber = r.name
                  AND NOT EXISTS (SELECT FROM events.outbox_owed w
                                  WHERE w.ctid = r.place AND w.subscriber || '' = c.subscriber
                                    AND NOT w.onward OFFSET 0)
                  AND NOT EXISTS (SELECT FROM events.outbox_subscriber s
                      WHERE s.name = c.subscriber AND s.types IS NOT NULL AND NOT (
                          SELECT e.event_type FROM events.outbox e
                          WHERE e.id = ANY (ARRAY[r.id]) ORDER BY e.id
                      ) LIKE ANY (ARRAY( -- s.patterns keeps a dropped type until the walk ends
                          SELECT replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'),
                                         '*', '%')
                          FROM unnest(s.types) t (name)
                      )) OFFSET 0);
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
    retry_schedule jsonb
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

ALTER TABLE ONLY events.outbox ALTER COLUMN id SET DEFAULT nextval('events.outbox_id_seq'::regclass);

ALTER TABLE ONLY public.calls ALTER COLUMN n SET DEFAULT nextval('public.calls_n_seq'::regclass);

INSERT INTO audit.events (outbox_id, aggregate_type, aggregate_id, event_type, payload, occurred_at, published_at, retry_count, last_error, next_retry_at, recorded_at) VALUES
	(1, 'archived', '0d111f56-9649-85f5-62aa-aaf9d2980787', 'Paid', '{"data": {"name": "Müller"}, "version": 1}', '2026-12-31 00:42:28.155096+00', '2026-12-31 00:42:28.439014+00', 0, NULL, NULL, '2026-12-31 00:42:28.439014+00'),
	(2, 'archived', '0d111f56-9649-85f5-62aa-aaf9d2980787', 'Paid', '{"data": {"name": "Müller"}, "version": 1}', '2026-12-31 00:42:30.240544+00', '2026-12-31 00:42:30.345218+00', 0, NULL, NULL, '2026-12-31 00:42:30.345218+00'),
	(3, 'discarded', '94708897-ec9d-b864-7dfe-695714c98e46', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2026-12-31 00:42:32.510789+00', '2026-12-31 00:42:32.616921+00', 0, NULL, NULL, '2026-12-31 00:42:32.616921+00'),
	(4, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:42:34.580186+00', '2026-12-31 00:42:34.688353+00', 0, NULL, NULL, '2026-12-31 00:42:34.688353+00'),
	(5, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {"mail": "ok", "ledger": "ok"}, "version": 1}', '2026-12-31 00:42:36.584291+00', '2026-12-31 00:42:36.688825+00', 0, NULL, NULL, '2026-12-31 00:42:36.688825+00'),
	(6, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:42:36.58974+00', '2026-12-31 00:42:36.688825+00', 0, NULL, NULL, '2026-12-31 00:42:36.688825+00'),
	(7, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:42:38.590666+00', '2026-12-31 00:42:38.695607+00', 0, NULL, NULL, '2026-12-31 00:42:38.695607+00'),
	(8, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {"mail": "ok", "ledger": "retry"}, "version": 1}', '2026-12-31 00:42:40.591951+00', '2026-12-31 00:42:40.697053+00', 0, NULL, NULL, '2026-12-31 00:42:40.697053+00'),
	(10, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:42:42.599879+00', '2026-12-31 00:42:42.703809+00', 0, NULL, NULL, '2026-12-31 00:42:42.703809+00'),
	(11, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {"mail": "ok", "ledger": "dead"}, "version": 1}', '2026-12-31 00:42:44.601394+00', '2026-12-31 00:42:44.704897+00', 0, NULL, NULL, '2026-12-31 00:42:44.704897+00'),
	(12, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:42:44.60687+00', '2026-12-31 00:42:44.704897+00', 0, NULL, NULL, '2026-12-31 00:42:44.704897+00'),
	(13, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {"mail": "ok"}, "version": 1}', '2026-12-31 00:42:46.608487+00', '2026-12-31 00:42:46.711276+00', 0, NULL, NULL, '2026-12-31 00:42:46.711276+00'),
	(14, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {}, "version": 1}', '2026-12-31 00:42:46.612146+00', '2026-12-31 00:42:46.711276+00', 0, NULL, NULL, '2026-12-31 00:42:46.711276+00'),
	(15, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:42:48.613218+00', '2026-12-31 00:42:48.71882+00', 0, NULL, NULL, '2026-12-31 00:42:48.71882+00'),
	(16, 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', 'Paid', '{"data": {"mail": "retry", "ledger": "ok"}, "version": 1}', '2026-12-31 00:42:50.61491+00', '2026-12-31 00:42:50.723901+00', 0, NULL, NULL, '2026-12-31 00:42:50.723901+00'),
	(18, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:42:52.619016+00', '2026-12-31 00:42:52.724089+00', 0, NULL, NULL, '2026-12-31 00:42:52.724089+00'),
	(19, 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', 'Paid', '{"data": {"mail": "retry", "ledger": "retry"}, "version": 1}', '2026-12-31 00:42:54.622635+00', '2026-12-31 00:42:54.627142+00', 0, NULL, NULL, '2026-12-31 00:42:54.627142+00'),
	(21, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:42:56.625054+00', '2026-12-31 00:42:56.730078+00', 0, NULL, NULL, '2026-12-31 00:42:56.730078+00'),
	(22, 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', 'Paid', '{"data": {"mail": "retry", "ledger": "dead"}, "version": 1}', '2026-12-31 00:42:58.630702+00', '2026-12-31 00:42:58.637098+00', 0, NULL, NULL, '2026-12-31 00:42:58.637098+00'),
	(24, 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', 'Greeted', '{"data": {"mail": "retry"}, "version": 1}', '2026-12-31 00:43:00.638614+00', '2026-12-31 00:43:00.646838+00', 0, NULL, NULL, '2026-12-31 00:43:00.646838+00'),
	(26, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:43:02.641313+00', '2026-12-31 00:43:02.745803+00', 0, NULL, NULL, '2026-12-31 00:43:02.745803+00'),
	(27, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {"mail": "dead", "ledger": "ok"}, "version": 1}', '2026-12-31 00:43:04.642315+00', '2026-12-31 00:43:04.749277+00', 0, NULL, NULL, '2026-12-31 00:43:04.749277+00'),
	(28, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:43:04.64802+00', '2026-12-31 00:43:04.749277+00', 0, NULL, NULL, '2026-12-31 00:43:04.749277+00'),
	(29, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:43:06.649516+00', '2026-12-31 00:43:06.753633+00', 0, NULL, NULL, '2026-12-31 00:43:06.753633+00'),
	(30, 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', 'Paid', '{"data": {"mail": "dead", "ledger": "retry"}, "version": 1}', '2026-12-31 00:43:08.651017+00', '2026-12-31 00:43:08.756575+00', 0, NULL, NULL, '2026-12-31 00:43:08.756575+00'),
	(32, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:43:10.657554+00', '2026-12-31 00:43:10.762006+00', 0, NULL, NULL, '2026-12-31 00:43:10.762006+00'),
	(33, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2026-12-31 00:43:12.659118+00', '2026-12-31 00:43:12.764839+00', 0, NULL, NULL, '2026-12-31 00:43:12.764839+00'),
	(34, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:43:12.662858+00', '2026-12-31 00:43:12.764839+00', 0, NULL, NULL, '2026-12-31 00:43:12.764839+00'),
	(35, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {"mail": "dead"}, "version": 1}', '2026-12-31 00:43:14.6655+00', '2026-12-31 00:43:14.771561+00', 0, NULL, NULL, '2026-12-31 00:43:14.771561+00'),
	(36, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {}, "version": 1}', '2026-12-31 00:43:14.666702+00', '2026-12-31 00:43:14.771561+00', 0, NULL, NULL, '2026-12-31 00:43:14.771561+00'),
	(37, 'returned', 'c7e704db-6165-5fb7-edcc-4da82035fb5d', 'Returned', '{"data": {}, "version": 1}', '2026-12-31 00:43:18.821848+00', '2026-12-31 00:43:18.926609+00', 0, NULL, NULL, '2026-12-31 00:43:18.926609+00'),
	(38, 'returned', 'c7e704db-6165-5fb7-edcc-4da82035fb5d', 'Returned', '{"data": {"moved/orders": "retry"}, "version": 1}', '2026-12-31 00:43:18.823643+00', '2026-12-31 00:43:18.926609+00', 0, NULL, NULL, '2026-12-31 00:43:18.926609+00'),
	(39, 'returned', 'c7e704db-6165-5fb7-edcc-4da82035fb5d', 'Returned', '{"data": {}, "version": 1}', '2026-12-31 00:43:18.825421+00', '2026-12-31 00:43:18.926609+00', 0, NULL, NULL, '2026-12-31 00:43:18.926609+00'),
	(40, 'packed', 'f59dcd30-6ec3-2930-f1e7-8a1d82280b48', 'Packed', '{"data": {}, "version": 1}', '2026-12-31 00:43:20.826247+00', '2026-12-31 00:43:20.934222+00', 0, NULL, NULL, '2026-12-31 00:43:20.934222+00'),
	(41, 'billed', '8cfaebd9-98ca-cdee-67c4-5930b9510fb0', 'Billed', '{"data": {}, "version": 1}', '2026-12-31 00:43:22.827384+00', '2026-12-31 00:43:22.933225+00', 0, NULL, NULL, '2026-12-31 00:43:22.933225+00'),
	(42, 'billed', '8cfaebd9-98ca-cdee-67c4-5930b9510fb0', 'Billed', '{"data": {"moved/invoices": "dead"}, "version": 1}', '2026-12-31 00:43:22.829018+00', '2026-12-31 00:43:22.933225+00', 0, NULL, NULL, '2026-12-31 00:43:22.933225+00'),
	(43, 'after-move', 'fb03c8f6-3728-0ecd-f02a-c806454d6a2f', 'Returned', '{"data": {}, "version": 1}', '2026-12-31 00:43:27.114471+00', '2026-12-31 00:43:27.220644+00', 0, NULL, NULL, '2026-12-31 00:43:27.220644+00'),
	(44, 'after-move', 'fb03c8f6-3728-0ecd-f02a-c806454d6a2f', 'Returned', '{"data": {}, "version": 1}', '2026-12-31 00:43:29.13881+00', '2026-12-31 00:43:29.241412+00', 0, NULL, NULL, '2026-12-31 00:43:29.241412+00'),
	(45, 'after-rename', '6a4ebfa4-7c73-9f37-3ebe-203ea9d12961', 'Billed', '{"data": {}, "version": 1}', '2026-12-31 00:43:31.142658+00', '2026-12-31 00:43:31.2463+00', 0, NULL, NULL, '2026-12-31 00:43:31.2463+00'),
	(46, 'ordered', 'c934e7c6-da08-a368-04ba-7339c23644b5', 'Ordered', '{"data": {}, "version": 1}', '2026-12-31 00:43:37.473441+00', '2026-12-31 00:43:37.582828+00', 0, NULL, NULL, '2026-12-31 00:43:37.582828+00'),
	(47, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2026-12-31 00:43:39.475686+00', '2026-12-31 00:43:39.581557+00', 0, NULL, NULL, '2026-12-31 00:43:39.581557+00'),
	(48, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2026-12-31 00:43:39.476774+00', '2026-12-31 00:43:39.581557+00', 0, NULL, NULL, '2026-12-31 00:43:39.581557+00'),
	(49, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2026-12-31 00:43:41.478092+00', '2026-12-31 00:43:41.582796+00', 0, NULL, NULL, '2026-12-31 00:43:41.582796+00'),
	(50, 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', 'Refunded', '{"data": {}, "version": 1}', '2026-12-31 00:43:45.648512+00', '2026-12-31 00:43:45.75798+00', 0, NULL, NULL, '2026-12-31 00:43:45.75798+00'),
	(51, 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', 'Refunded', '{"data": {"narrowed/ledger": "retry"}, "version": 1}', '2026-12-31 00:43:45.650068+00', '2026-12-31 00:43:45.75798+00', 0, NULL, NULL, '2026-12-31 00:43:45.75798+00'),
	(52, 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', 'Refunded', '{"data": {}, "version": 1}', '2026-12-31 00:43:45.652528+00', '2026-12-31 00:43:45.75798+00', 0, NULL, NULL, '2026-12-31 00:43:45.75798+00'),
	(53, 'charged', '48aee20d-9477-36a1-8c6e-9d09b526f75a', 'Charged', '{"data": {}, "version": 1}', '2026-12-31 00:43:49.751671+00', '2026-12-31 00:43:49.8586+00', 0, NULL, NULL, '2026-12-31 00:43:49.8586+00'),
	(54, 'skipped', 'e52e2792-99e9-1283-8f68-9d4380c81f4a', 'Refunded', '{"data": {}, "version": 1}', '2026-12-31 00:43:51.752939+00', '2026-12-31 00:43:51.859067+00', 0, NULL, NULL, '2026-12-31 00:43:51.859067+00'),
	(57, 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', 'Shipped', '{"data": {}, "version": 1}', '2026-12-31 00:43:55.992241+00', '2026-12-31 00:43:56.095326+00', 0, NULL, NULL, '2026-12-31 00:43:56.095326+00'),
	(55, 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', 'Shipped', '{"data": {}, "version": 1}', '2026-12-31 00:43:55.985076+00', '2026-12-31 00:43:56.095326+00', 0, NULL, NULL, '2026-12-31 00:43:56.095326+00'),
	(56, 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', 'Shipped', '{"data": {"shrunk/ledger": "committed"}, "version": 1}', '2026-12-31 00:43:55.987429+00', '2026-12-31 00:43:56.095326+00', 0, NULL, NULL, '2026-12-31 00:43:56.095326+00'),
	(58, 'missed', '20820bde-05df-43a0-783e-8886c51ace9a', 'Shipped', '{"data": {}, "version": 1}', '2026-12-31 00:44:00.20989+00', '2026-12-31 00:44:00.312519+00', 0, NULL, NULL, '2026-12-31 00:44:00.312519+00'),
	(59, 'missed', '20820bde-05df-43a0-783e-8886c51ace9a', 'Shipped', '{"data": {}, "version": 1}', '2026-12-31 00:44:00.213436+00', '2026-12-31 00:44:00.312519+00', 0, NULL, NULL, '2026-12-31 00:44:00.312519+00'),
	(61, 'search-ok', '6b14cc49-4d34-7d65-bc97-b7f5e0f9f943', 'Paid', '{"data": {"search/index": "ok"}, "version": 1}', '2026-12-31 00:44:08.589494+00', '2026-12-31 00:44:08.697073+00', 0, NULL, NULL, '2026-12-31 00:44:08.697073+00'),
	(62, 'search-ok', '6b14cc49-4d34-7d65-bc97-b7f5e0f9f943', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:44:08.590412+00', '2026-12-31 00:44:08.697073+00', 0, NULL, NULL, '2026-12-31 00:44:08.697073+00'),
	(69, 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', 'Paid', '{"data": {"ledger": "committed"}, "version": 1}', '2026-12-31 00:44:18.621199+00', '2026-12-31 00:44:18.726242+00', 0, NULL, NULL, '2026-12-31 00:44:18.726242+00'),
	(60, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:44:06.585356+00', '2026-12-31 00:44:06.68912+00', 0, NULL, NULL, '2026-12-31 00:44:06.68912+00'),
	(66, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:44:14.595712+00', '2026-12-31 00:44:14.702021+00', 0, NULL, NULL, '2026-12-31 00:44:14.702021+00'),
	(63, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:44:10.591195+00', '2026-12-31 00:44:10.696282+00', 0, NULL, NULL, '2026-12-31 00:44:10.696282+00'),
	(67, 'search-dead', '4ba69201-b946-42b6-39d5-0b838c4d05cc', 'Paid', '{"data": {"search/index": "dead"}, "version": 1}', '2026-12-31 00:44:16.597987+00', '2026-12-31 00:44:16.708311+00', 0, NULL, NULL, '2026-12-31 00:44:16.708311+00'),
	(68, 'search-dead', '4ba69201-b946-42b6-39d5-0b838c4d05cc', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:44:16.598791+00', '2026-12-31 00:44:16.708311+00', 0, NULL, NULL, '2026-12-31 00:44:16.708311+00'),
	(64, 'search-retry', '72d9e8cd-cdd7-5ffe-1fe8-1a220d13bc19', 'Paid', '{"data": {"search/index": "retry"}, "version": 1}', '2026-12-31 00:44:12.593006+00', '2026-12-31 00:44:12.699482+00', 0, NULL, NULL, '2026-12-31 00:44:12.699482+00'),
	(65, 'search-retry', '72d9e8cd-cdd7-5ffe-1fe8-1a220d13bc19', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:44:12.594255+00', '2026-12-31 00:44:12.699482+00', 0, NULL, NULL, '2026-12-31 00:44:12.699482+00');

INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, occurred_at, published_at, retry_count, last_error, next_retry_at) VALUES
	(3, 'discarded', '94708897-ec9d-b864-7dfe-695714c98e46', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2026-12-31 00:42:32.510789+00', '2026-12-31 00:42:32.616921+00', 0, NULL, NULL),
	(4, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:42:34.580186+00', '2026-12-31 00:42:34.688353+00', 0, NULL, NULL),
	(5, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {"mail": "ok", "ledger": "ok"}, "version": 1}', '2026-12-31 00:42:36.584291+00', '2026-12-31 00:42:36.688825+00', 0, NULL, NULL),
	(6, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:42:36.58974+00', '2026-12-31 00:42:36.688825+00', 0, NULL, NULL),
	(7, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:42:38.590666+00', '2026-12-31 00:42:38.695607+00', 0, NULL, NULL),
	(9, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:42:40.597068+00', NULL, 0, NULL, NULL),
	(8, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {"mail": "ok", "ledger": "retry"}, "version": 1}', '2026-12-31 00:42:40.591951+00', '2026-12-31 00:42:40.697053+00', 0, NULL, NULL),
	(10, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:42:42.599879+00', '2026-12-31 00:42:42.703809+00', 0, NULL, NULL),
	(11, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {"mail": "ok", "ledger": "dead"}, "version": 1}', '2026-12-31 00:42:44.601394+00', '2026-12-31 00:42:44.704897+00', 0, NULL, NULL),
	(12, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:42:44.60687+00', '2026-12-31 00:42:44.704897+00', 0, NULL, NULL),
	(13, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {"mail": "ok"}, "version": 1}', '2026-12-31 00:42:46.608487+00', '2026-12-31 00:42:46.711276+00', 0, NULL, NULL),
	(14, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {}, "version": 1}', '2026-12-31 00:42:46.612146+00', '2026-12-31 00:42:46.711276+00', 0, NULL, NULL),
	(15, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:42:48.613218+00', '2026-12-31 00:42:48.71882+00', 0, NULL, NULL),
	(17, 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:42:50.61571+00', NULL, 0, NULL, NULL),
	(16, 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', 'Paid', '{"data": {"mail": "retry", "ledger": "ok"}, "version": 1}', '2026-12-31 00:42:50.61491+00', '2026-12-31 00:42:50.723901+00', 0, NULL, NULL),
	(18, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:42:52.619016+00', '2026-12-31 00:42:52.724089+00', 0, NULL, NULL),
	(20, 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:42:54.623252+00', NULL, 0, NULL, NULL),
	(19, 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', 'Paid', '{"data": {"mail": "retry", "ledger": "retry"}, "version": 1}', '2026-12-31 00:42:54.622635+00', '2026-12-31 00:42:54.627142+00', 0, NULL, NULL),
	(21, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:42:56.625054+00', '2026-12-31 00:42:56.730078+00', 0, NULL, NULL),
	(23, 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:42:58.637696+00', NULL, 0, NULL, NULL),
	(22, 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', 'Paid', '{"data": {"mail": "retry", "ledger": "dead"}, "version": 1}', '2026-12-31 00:42:58.630702+00', '2026-12-31 00:42:58.637098+00', 0, NULL, NULL),
	(25, 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', 'Greeted', '{"data": {}, "version": 1}', '2026-12-31 00:43:00.639985+00', NULL, 0, NULL, NULL),
	(24, 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', 'Greeted', '{"data": {"mail": "retry"}, "version": 1}', '2026-12-31 00:43:00.638614+00', '2026-12-31 00:43:00.646838+00', 0, NULL, NULL),
	(26, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:43:02.641313+00', '2026-12-31 00:43:02.745803+00', 0, NULL, NULL),
	(27, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {"mail": "dead", "ledger": "ok"}, "version": 1}', '2026-12-31 00:43:04.642315+00', '2026-12-31 00:43:04.749277+00', 0, NULL, NULL),
	(28, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:43:04.64802+00', '2026-12-31 00:43:04.749277+00', 0, NULL, NULL),
	(29, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:43:06.649516+00', '2026-12-31 00:43:06.753633+00', 0, NULL, NULL),
	(31, 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:43:08.652627+00', NULL, 0, NULL, NULL),
	(30, 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', 'Paid', '{"data": {"mail": "dead", "ledger": "retry"}, "version": 1}', '2026-12-31 00:43:08.651017+00', '2026-12-31 00:43:08.756575+00', 0, NULL, NULL),
	(32, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:43:10.657554+00', '2026-12-31 00:43:10.762006+00', 0, NULL, NULL),
	(33, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2026-12-31 00:43:12.659118+00', '2026-12-31 00:43:12.764839+00', 0, NULL, NULL),
	(34, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:43:12.662858+00', '2026-12-31 00:43:12.764839+00', 0, NULL, NULL),
	(35, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {"mail": "dead"}, "version": 1}', '2026-12-31 00:43:14.6655+00', '2026-12-31 00:43:14.771561+00', 0, NULL, NULL),
	(36, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {}, "version": 1}', '2026-12-31 00:43:14.666702+00', '2026-12-31 00:43:14.771561+00', 0, NULL, NULL),
	(37, 'returned', 'c7e704db-6165-5fb7-edcc-4da82035fb5d', 'Returned', '{"data": {}, "version": 1}', '2026-12-31 00:43:18.821848+00', '2026-12-31 00:43:18.926609+00', 0, NULL, NULL),
	(38, 'returned', 'c7e704db-6165-5fb7-edcc-4da82035fb5d', 'Returned', '{"data": {"moved/orders": "retry"}, "version": 1}', '2026-12-31 00:43:18.823643+00', '2026-12-31 00:43:18.926609+00', 0, NULL, NULL),
	(39, 'returned', 'c7e704db-6165-5fb7-edcc-4da82035fb5d', 'Returned', '{"data": {}, "version": 1}', '2026-12-31 00:43:18.825421+00', '2026-12-31 00:43:18.926609+00', 0, NULL, NULL),
	(40, 'packed', 'f59dcd30-6ec3-2930-f1e7-8a1d82280b48', 'Packed', '{"data": {}, "version": 1}', '2026-12-31 00:43:20.826247+00', '2026-12-31 00:43:20.934222+00', 0, NULL, NULL),
	(41, 'billed', '8cfaebd9-98ca-cdee-67c4-5930b9510fb0', 'Billed', '{"data": {}, "version": 1}', '2026-12-31 00:43:22.827384+00', '2026-12-31 00:43:22.933225+00', 0, NULL, NULL),
	(42, 'billed', '8cfaebd9-98ca-cdee-67c4-5930b9510fb0', 'Billed', '{"data": {"moved/invoices": "dead"}, "version": 1}', '2026-12-31 00:43:22.829018+00', '2026-12-31 00:43:22.933225+00', 0, NULL, NULL),
	(43, 'after-move', 'fb03c8f6-3728-0ecd-f02a-c806454d6a2f', 'Returned', '{"data": {}, "version": 1}', '2026-12-31 00:43:27.114471+00', '2026-12-31 00:43:27.220644+00', 0, NULL, NULL),
	(44, 'after-move', 'fb03c8f6-3728-0ecd-f02a-c806454d6a2f', 'Returned', '{"data": {}, "version": 1}', '2026-12-31 00:43:29.13881+00', '2026-12-31 00:43:29.241412+00', 0, NULL, NULL),
	(45, 'after-rename', '6a4ebfa4-7c73-9f37-3ebe-203ea9d12961', 'Billed', '{"data": {}, "version": 1}', '2026-12-31 00:43:31.142658+00', '2026-12-31 00:43:31.2463+00', 0, NULL, NULL),
	(46, 'ordered', 'c934e7c6-da08-a368-04ba-7339c23644b5', 'Ordered', '{"data": {}, "version": 1}', '2026-12-31 00:43:37.473441+00', '2026-12-31 00:43:37.582828+00', 0, NULL, NULL),
	(47, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2026-12-31 00:43:39.475686+00', '2026-12-31 00:43:39.581557+00', 0, NULL, NULL),
	(48, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2026-12-31 00:43:39.476774+00', '2026-12-31 00:43:39.581557+00', 0, NULL, NULL),
	(49, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2026-12-31 00:43:41.478092+00', '2026-12-31 00:43:41.582796+00', 0, NULL, NULL),
	(50, 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', 'Refunded', '{"data": {}, "version": 1}', '2026-12-31 00:43:45.648512+00', '2026-12-31 00:43:45.75798+00', 0, NULL, NULL),
	(53, 'charged', '48aee20d-9477-36a1-8c6e-9d09b526f75a', 'Charged', '{"data": {}, "version": 1}', '2026-12-31 00:43:49.751671+00', '2026-12-31 00:43:49.8586+00', 0, NULL, NULL),
	(57, 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', 'Shipped', '{"data": {}, "version": 1}', '2026-12-31 00:43:55.992241+00', '2026-12-31 00:43:56.095326+00', 0, NULL, NULL),
	(71, 'paused', 'd13c3f7b-aed5-7676-8b11-a714ef4d90e2', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:44:20.674399+00', NULL, 0, NULL, NULL),
	(51, 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', 'Refunded', '{"data": {"narrowed/ledger": "retry"}, "version": 1}', '2026-12-31 00:43:45.650068+00', '2026-12-31 00:43:45.75798+00', 0, NULL, NULL),
	(52, 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', 'Refunded', '{"data": {}, "version": 1}', '2026-12-31 00:43:45.652528+00', '2026-12-31 00:43:45.75798+00', 0, NULL, NULL),
	(54, 'skipped', 'e52e2792-99e9-1283-8f68-9d4380c81f4a', 'Refunded', '{"data": {}, "version": 1}', '2026-12-31 00:43:51.752939+00', '2026-12-31 00:43:51.859067+00', 0, NULL, NULL),
	(55, 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', 'Shipped', '{"data": {}, "version": 1}', '2026-12-31 00:43:55.985076+00', '2026-12-31 00:43:56.095326+00', 0, NULL, NULL),
	(56, 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', 'Shipped', '{"data": {"shrunk/ledger": "committed"}, "version": 1}', '2026-12-31 00:43:55.987429+00', '2026-12-31 00:43:56.095326+00', 0, NULL, NULL),
	(58, 'missed', '20820bde-05df-43a0-783e-8886c51ace9a', 'Shipped', '{"data": {}, "version": 1}', '2026-12-31 00:44:00.20989+00', '2026-12-31 00:44:00.312519+00', 0, NULL, NULL),
	(59, 'missed', '20820bde-05df-43a0-783e-8886c51ace9a', 'Shipped', '{"data": {}, "version": 1}', '2026-12-31 00:44:00.213436+00', '2026-12-31 00:44:00.312519+00', 0, NULL, NULL),
	(63, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:44:10.591195+00', '2026-12-31 00:44:10.696282+00', 0, NULL, NULL),
	(64, 'search-retry', '72d9e8cd-cdd7-5ffe-1fe8-1a220d13bc19', 'Paid', '{"data": {"search/index": "retry"}, "version": 1}', '2026-12-31 00:44:12.593006+00', '2026-12-31 00:44:12.699482+00', 0, NULL, NULL),
	(65, 'search-retry', '72d9e8cd-cdd7-5ffe-1fe8-1a220d13bc19', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:44:12.594255+00', '2026-12-31 00:44:12.699482+00', 0, NULL, NULL),
	(70, 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:44:18.623146+00', NULL, 0, NULL, NULL),
	(69, 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', 'Paid', '{"data": {"ledger": "committed"}, "version": 1}', '2026-12-31 00:44:18.621199+00', '2026-12-31 00:44:18.726242+00', 0, NULL, NULL),
	(60, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:44:06.585356+00', '2026-12-31 00:44:06.68912+00', 0, NULL, NULL),
	(61, 'search-ok', '6b14cc49-4d34-7d65-bc97-b7f5e0f9f943', 'Paid', '{"data": {"search/index": "ok"}, "version": 1}', '2026-12-31 00:44:08.589494+00', '2026-12-31 00:44:08.697073+00', 0, NULL, NULL),
	(62, 'search-ok', '6b14cc49-4d34-7d65-bc97-b7f5e0f9f943', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:44:08.590412+00', '2026-12-31 00:44:08.697073+00', 0, NULL, NULL),
	(66, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:44:14.595712+00', '2026-12-31 00:44:14.702021+00', 0, NULL, NULL),
	(67, 'search-dead', '4ba69201-b946-42b6-39d5-0b838c4d05cc', 'Paid', '{"data": {"search/index": "dead"}, "version": 1}', '2026-12-31 00:44:16.597987+00', '2026-12-31 00:44:16.708311+00', 0, NULL, NULL),
	(68, 'search-dead', '4ba69201-b946-42b6-39d5-0b838c4d05cc', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:44:16.598791+00', '2026-12-31 00:44:16.708311+00', 0, NULL, NULL),
	(77, 'pending', '7c6c2e5d-48ab-37a0-07cb-f70d3ea25fa4', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:44:31.860032+00', NULL, 0, NULL, NULL),
	(78, 'pending', '7c6c2e5d-48ab-37a0-07cb-f70d3ea25fa4', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:44:31.860652+00', NULL, 0, NULL, NULL),
	(79, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:44:33.862525+00', NULL, 0, NULL, NULL),
	(72, 'paused', 'd13c3f7b-aed5-7676-8b11-a714ef4d90e2', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:44:20.676874+00', NULL, 0, NULL, NULL),
	(73, 'paused', 'd13c3f7b-aed5-7676-8b11-a714ef4d90e2', 'Paid', '{"data": {}, "version": 1}', '2026-12-31 00:44:20.677461+00', NULL, 0, NULL, NULL),
	(75, 'scheduled', 'f219deb0-263f-89ea-9798-7910048cf7ca', 'Paid', '{"data": {}, "version": 1, "metadata": {"aggregate_key": "moved"}}', '2026-12-31 00:44:23.258823+00', NULL, 0, NULL, NULL),
	(74, '/shop', '51109f85-e522-8da3-af06-9ae35fe945b7', 'Paid', '{"data": {}, "version": 1, "metadata": {"source": "/shop", "causation_id": "1"}}', '2026-12-31 00:44:22.682232+00', NULL, 0, NULL, NULL);

INSERT INTO events.outbox_action (id, done_at, verb, operator, about, outbox_ids, subscribers, replayed_since) VALUES
	('1b33fe5a-d14b-4060-aea6-c6231b5fa98b', '2026-12-31 00:42:34.57528+00', 'discard', 'root@vm', 'dead letters', '{3,3}', '{ledger,mail}', NULL),
	('012738ac-42f8-4ee8-aad3-e92a0186faad', '2026-12-31 00:44:04.425927+00', 'replay', 'root@vm', 'reports/totals', '{}', '{}', NULL),
	('012738ac-42f8-4ee8-aad3-e92a0186faad', '2026-12-31 00:44:04.425928+00', 'replay', 'root@vm', 'reports/totals', '{}', '{}', '2026-12-30 23:44:04.372741+00'),
	('982ddba4-7f06-4276-9fb8-729db525bad4', '2026-12-31 00:44:20.666004+00', 'pause', 'root@vm', 'mail', '{}', '{}', NULL),
	('490343b1-f15a-41da-b750-21498c431877', '2026-12-31 00:44:31.819218+00', 'erase', 'root@vm', 'customer/e42575c5-1f3b-8484-a42a-6cadc9f15cbf', '{}', '{}', NULL);

INSERT INTO events.outbox_attempt (outbox_id, subscriber, ended_at, took_us, error, stack, free) VALUES
	(3, 'mail', '2026-12-31 00:42:32.513874+00', 507, 'refused', NULL, false),
	(3, 'ledger', '2026-12-31 00:42:32.516501+00', 3216, 'refused', NULL, false),
	(8, 'ledger', '2026-12-31 00:42:40.594327+00', 596, 'busy', NULL, false),
	(11, 'ledger', '2026-12-31 00:42:44.604946+00', 2289, 'refused', NULL, false),
	(16, 'mail', '2026-12-31 00:42:50.620705+00', 790, 'busy', NULL, false),
	(19, 'mail', '2026-12-31 00:42:54.624508+00', 418, 'busy', NULL, false),
	(19, 'ledger', '2026-12-31 00:42:54.625106+00', 911, 'busy', NULL, false),
	(22, 'ledger', '2026-12-31 00:42:58.633299+00', 559, 'refused', NULL, false),
	(22, 'mail', '2026-12-31 00:42:58.635782+00', 3206, 'busy', NULL, false),
	(24, 'mail', '2026-12-31 00:43:00.644113+00', 2965, 'busy', NULL, false),
	(27, 'mail', '2026-12-31 00:43:04.644885+00', 607, 'refused', NULL, false),
	(30, 'mail', '2026-12-31 00:43:08.653994+00', 1414, 'refused', NULL, false),
	(30, 'ledger', '2026-12-31 00:43:08.654429+00', 1948, 'busy', NULL, false),
	(33, 'mail', '2026-12-31 00:43:12.66155+00', 889, 'refused', NULL, false),
	(33, 'ledger', '2026-12-31 00:43:12.661798+00', 1087, 'refused', NULL, false),
	(35, 'mail', '2026-12-31 00:43:14.667704+00', 468, 'refused', NULL, false),
	(38, 'moved/orders', '2026-12-31 00:43:18.826598+00', 428, 'busy', NULL, false),
	(42, 'moved/bills', '2026-12-31 00:43:22.831706+00', 95, 'refused', NULL, false),
	(8, 'ledger', '2026-12-31 00:43:41.141553+00', 352, 'busy', NULL, false),
	(51, 'narrowed/ledger', '2026-12-31 00:43:45.657969+00', 291, 'busy', NULL, false),
	(16, 'mail', '2026-12-31 00:43:52.208285+00', 789, 'busy', NULL, false),
	(19, 'mail', '2026-12-31 00:43:55.473268+00', 532, 'busy', NULL, false),
	(56, 'shrunk/ledger', '2026-12-31 00:43:56.012162+00', 10029, 'busy', NULL, false),
	(19, 'ledger', '2026-12-31 00:43:59.118726+00', 567, 'busy', NULL, false),
	(22, 'mail', '2026-12-31 00:44:00.933621+00', 400, 'busy', NULL, false),
	(24, 'mail', '2026-12-31 00:44:03.593989+00', 361, 'busy', NULL, false),
	(30, 'ledger', '2026-12-31 00:44:09.999903+00', 364, 'busy', NULL, false),
	(64, 'search/index', '2026-12-31 00:44:12.595981+00', 1803, 'busy', NULL, false),
	(67, 'search/index', '2026-12-31 00:44:16.600444+00', 141, 'refused', NULL, false),
	(69, 'ledger', '2026-12-31 00:44:18.628117+00', 5398, 'busy', NULL, false);

INSERT INTO events.outbox_group (name, number, stamps) VALUES
	('moved', 1, false),
	('canary', 2, false),
	('narrowed', 3, false),
	('shrunk', 4, false),
	('reports', 5, false),
	('search', 6, false);

INSERT INTO events.outbox_mark (subscriber, block, bits) VALUES
	('shrunk/ledger', 0, B'0000000001000000010010010100000100000000000000000000000110000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('moved/bills', 0, B'0000000001000000010010010100000100000111111100000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('moved/orders', 0, B'0000000001000000010010010100000100000111111100000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('moved/returns', 0, B'0000000001000000010010010100000100000000000100000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('canary/ledger', 0, B'0000000001000000010010010100000100000000000000111100000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('narrowed/ledger', 0, B'0000000001000000010010010100000100000000000000000011111000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('search/index', 0, B'0001111111111111111111111111111111111111111111111111111111111111101110000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('ledger', 0, B'0001111110111111111101111111111011111111111111111111111111111111111111011111000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('reports/totals', 0, B'0000000001000000010010010100000100000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('mail', 0, B'0001111111111111101101101011111111111111111111111111111111111111111111100000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('shrunk/tracking', 0, B'0000000001000000010010010100000100000000000000000000000111110000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000');

INSERT INTO events.outbox_meta (singleton, namespace, adopted, adopted_up_to) VALUES
	(true, 'b7d9d882-02b1-4be9-b9ea-e0aeb3797ba6', false, NULL);

INSERT INTO events.outbox_migrations (id, version_id, is_applied, tstamp) VALUES
	(1, 0, true, '2026-12-31 00:42:27.845371'),
	(2, 1, true, '2026-12-31 00:42:27.85308'),
	(3, 2, true, '2026-12-31 00:42:27.869349'),
	(4, 3, true, '2026-12-31 00:42:27.875007'),
	(5, 4, true, '2026-12-31 00:42:27.882986'),
	(6, 5, true, '2026-12-31 00:42:27.886784'),
	(7, 6, true, '2026-12-31 00:42:27.888466'),
	(8, 7, true, '2026-12-31 00:42:27.900638'),
	(9, 8, true, '2026-12-31 00:42:27.902512'),
	(10, 9, true, '2026-12-31 00:42:27.908402'),
	(11, 10, true, '2026-12-31 00:42:27.914421'),
	(12, 11, true, '2026-12-31 00:42:27.915746'),
	(13, 12, true, '2026-12-31 00:42:27.930388'),
	(14, 13, true, '2026-12-31 00:42:27.931449'),
	(15, 14, true, '2026-12-31 00:42:27.939078'),
	(16, 15, true, '2026-12-31 00:42:27.947712'),
	(17, 16, true, '2026-12-31 00:42:27.954383'),
	(18, 17, true, '2026-12-31 00:42:27.966623'),
	(19, 18, true, '2026-12-31 00:42:27.974784'),
	(20, 19, true, '2026-12-31 00:42:27.977335'),
	(21, 20, true, '2026-12-31 00:42:27.984371'),
	(22, 21, true, '2026-12-31 00:42:27.992115'),
	(23, 22, true, '2026-12-31 00:42:28.001971'),
	(24, 23, true, '2026-12-31 00:42:28.021363'),
	(25, 24, true, '2026-12-31 00:42:28.022663'),
	(26, 25, true, '2026-12-31 00:42:28.026975'),
	(27, 26, true, '2026-12-31 00:42:28.038603');

INSERT INTO events.outbox_minute (minute, worker, counts) VALUES
	('2026-12-31 00:43:00+00', '81e88728-d93f-423a-b903-e5f11a67ea9e', '{"age": {"41": 1}, "took": {"canary/ledger": {"50": 1}}, "calls": {"Ordered": {"canary/ledger": {"all": 1}}}, "retries": [63.670927919, 316.324262576, 940.263944692, 3898.732588413, 11163.032432621, 23262.573988755, 46875.378550644, 94721.769822961, 88768.730980695]}'),
	('2026-12-31 00:43:00+00', 'f66d4e5a-5806-415e-b515-debe2f24ac10', '{"age": {"47": 2, "48": 1, "49": 1, "55": 1}, "took": {"shrunk/ledger": {"52": 1, "54": 1}, "shrunk/tracking": {"46": 1, "47": 1, "49": 1}}, "calls": {"Shipped": {"shrunk/ledger": {"all": 2, "failed": 1}, "shrunk/tracking": {"all": 3}}}, "retries": [61.918587194, 317.849761824, 925.307524751, 3838.357931514, 11204.662119828, 23087.870473297, 45551.839072325, 87880.315259179, 94455.570907396]}'),
	('2026-12-31 00:44:00+00', '34b32fcb-1b86-4015-beea-9f5bb941d1bc', '{"age": {"44": 1, "45": 1}, "took": {"shrunk/tracking": {"33": 1, "44": 1}}, "calls": {"Shipped": {"shrunk/tracking": {"all": 2}}}, "retries": [62.518511596, 328.268432308, 975.90928607, 3661.505858032, 11809.146237375, 21938.016411551, 45848.781097153, 88874.360188318, 93394.115866698]}'),
	('2026-12-31 00:42:00+00', '32a1a6e4-b70b-4dbb-ac2c-4860e2c7009f', '{"age": {"37": 4, "38": 1, "40": 3, "41": 4, "42": 8, "43": 4, "44": 4, "45": 1, "47": 1, "48": 3, "52": 1, "70": 2}, "took": {"mail": {"29": 1, "33": 1, "34": 2, "35": 2, "36": 2, "38": 4, "39": 1, "40": 1, "41": 1, "42": 2, "47": 1, "48": 1}, "ledger": {"36": 1, "37": 1, "39": 1, "41": 3, "44": 2, "45": 1, "46": 1, "48": 1, "49": 3, "51": 2, "54": 1}}, "calls": {"Paid": {"mail": {"all": 17, "failed": 3}, "ledger": {"all": 17, "failed": 4}}, "Greeted": {"mail": {"all": 2}}}, "retries": [61.812027493, 309.457124633, 948.356247913, 3651.986668339, 11747.413122321, 23631.37587959, 47098.688569135, 90409.278080104, 88259.440185655], "published": 18}'),
	('2026-12-31 00:43:00+00', '96007071-6482-4723-a35f-8d9fdb3d86b4', '{"age": {"40": 1, "41": 1, "44": 2, "45": 1}, "took": {"moved/orders": {"34": 1, "40": 1, "46": 1}, "moved/invoices": {"25": 1, "45": 1}}, "calls": {"Billed": {"moved/invoices": {"all": 2, "failed": 1}}, "Packed": {"moved/orders": {"all": 1}}, "Returned": {"moved/orders": {"all": 2, "failed": 1}}}, "retries": [61.223355779, 301.275587277, 937.988126207, 3622.451942888, 10876.006413481, 23266.80221678, 45432.254304802, 93248.358159367, 90657.240289824]}'),
	('2026-12-31 00:44:00+00', '202b4460-155b-4635-a931-b6eb2954c9d5', '{"age": {"38": 1, "40": 3, "42": 2, "43": 1, "44": 1, "102": 6, "103": 5, "104": 10, "105": 7}, "took": {"search/index": {"18": 1, "19": 1, "21": 1, "23": 2, "24": 1, "28": 2, "30": 1, "33": 1, "34": 1, "36": 1, "37": 2, "40": 1, "42": 3, "43": 6, "44": 7, "45": 1, "46": 1, "47": 2, "48": 1}}, "calls": {"Paid": {"search/index": {"all": 36, "failed": 2}}}, "retries": [61.384969813, 311.472170592, 973.068422164, 3776.541643561, 11156.596221, 22025.390452068, 46133.640460691, 88497.396818793, 94051.283598971]}'),
	('2026-12-31 00:43:00+00', '8d02a099-705b-4275-8cf7-c92362ec5e64', '{"age": {"42": 1}, "took": {"moved/returns": {"35": 1}}, "calls": {"Returned": {"moved/returns": {"all": 1}}}, "retries": [62.379246142, 314.605567524, 977.145141162, 3800.453810527, 11795.436186607, 21607.244409956, 43968.251319892, 91949.894058715, 90577.378677389]}'),
	('2026-12-31 00:43:00+00', 'f1b300a7-fac8-4d38-a23a-2a7491c1d4a9', '{"age": {"46": 1, "51": 1}, "took": {"narrowed/ledger": {"32": 1, "49": 1}}, "calls": {"Refunded": {"narrowed/ledger": {"all": 2, "failed": 1}}}, "retries": [61.428016335, 300.845199681, 978.757314669, 3680.560955071, 11304.136624673, 23196.538684018, 47387.52553849, 88509.65761395, 88605.552323003]}'),
	('2026-12-31 00:43:00+00', '48fc6d69-4516-480c-93ae-702ced1715fa', '{"age": {"45": 1}, "took": {"narrowed/ledger": {"48": 1}}, "calls": {"Charged": {"narrowed/ledger": {"all": 1}}}, "retries": [64.947317378, 309.824670553, 902.914589005, 3666.768632343, 11505.862426306, 22478.104989613, 46778.48309168, 94218.577541794, 93662.387842942]}'),
	('2026-12-31 00:43:00+00', '32a1a6e4-b70b-4dbb-ac2c-4860e2c7009f', '{"age": {"38": 1, "39": 1, "40": 3, "41": 8, "42": 8, "43": 6, "44": 3, "45": 1, "47": 2, "48": 4, "49": 1, "50": 2, "52": 1, "54": 2, "55": 1}, "took": {"mail": {"25": 1, "28": 1, "30": 1, "32": 3, "33": 2, "34": 2, "35": 2, "36": 3, "37": 1, "38": 2, "41": 5, "42": 1, "43": 1, "44": 4, "45": 1, "46": 1, "47": 1, "48": 1, "50": 1, "53": 1, "54": 1}, "ledger": {"33": 1, "36": 1, "40": 1, "41": 2, "42": 2, "43": 1, "47": 1, "51": 1, "58": 1}}, "calls": {"Paid": {"mail": {"all": 12, "failed": 6}, "ledger": {"all": 11, "failed": 4}}, "Billed": {"mail": {"all": 3}}, "Packed": {"mail": {"all": 1}}, "Charged": {"mail": {"all": 1}}, "Greeted": {"mail": {"all": 3, "failed": 2}}, "Ordered": {"mail": {"all": 1}}, "Shipped": {"mail": {"all": 3}}, "Refunded": {"mail": {"all": 4}}, "Returned": {"mail": {"all": 5}}, "Cancelled": {"mail": {"all": 3}}}, "retries": [61.812027493, 309.457124633, 948.356247913, 3651.986668339, 11747.413122321, 23631.37587959, 47098.688569135, 90409.278080104, 88259.440185655], "published": 33}'),
	('2026-12-31 00:44:00+00', 'fab3c23d-f0a1-4bb9-a1f4-2b73553931d4', '{"age": {"102": 1, "103": 1, "104": 3}, "took": {"reports/totals": {"23": 1, "36": 1, "37": 1, "38": 1, "43": 1}}, "calls": {"Paid": {"reports/totals": {"all": 5}}}, "retries": [63.744797084, 310.937572305, 908.582407413, 3777.860681229, 11022.284040312, 23709.696801835, 47102.022007196, 92407.849568599, 92579.937751675]}'),
	('2026-12-31 00:44:00+00', '32a1a6e4-b70b-4dbb-ac2c-4860e2c7009f', '{"age": {"40": 3, "41": 2, "42": 7, "43": 3, "44": 3, "45": 3, "46": 2, "47": 1, "48": 1, "49": 1, "50": 1, "51": 1, "52": 1}, "took": {"mail": {"27": 1, "31": 1, "33": 1, "34": 2, "35": 1, "37": 1, "38": 1, "39": 2, "40": 2, "43": 2, "45": 1}, "ledger": {"31": 1, "33": 1, "35": 1, "36": 1, "37": 2, "39": 1, "42": 1, "43": 1, "44": 1, "45": 1, "46": 1, "48": 1, "49": 2, "50": 2, "51": 1}}, "calls": {"Paid": {"mail": {"all": 12, "failed": 1}, "ledger": {"all": 18, "failed": 4}}, "Greeted": {"mail": {"all": 1, "failed": 1}}, "Shipped": {"mail": {"all": 2}}}, "retries": [61.812027493, 309.457124633, 948.356247913, 3651.986668339, 11747.413122321, 23631.37587959, 47098.688569135, 90409.278080104, 88259.440185655], "published": 12}');

INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at) VALUES
	(11, 'ledger', 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', false, 10, 'refused', 'infinity'),
	(22, 'ledger', 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', false, 10, 'refused', 'infinity'),
	(27, 'mail', 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', false, 10, 'refused', 'infinity'),
	(30, 'mail', 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', false, 10, 'refused', 'infinity'),
	(33, 'mail', 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', false, 10, 'refused', 'infinity'),
	(33, 'ledger', 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', false, 10, 'refused', 'infinity'),
	(35, 'mail', 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', false, 10, 'refused', 'infinity'),
	(42, 'moved/bills', 'billed', '8cfaebd9-98ca-cdee-67c4-5930b9510fb0', false, 10, 'refused', 'infinity'),
	(38, 'moved/returns', 'returned', 'c7e704db-6165-5fb7-edcc-4da82035fb5d', false, 1, 'busy', '2026-12-31 00:44:19.678915+00'),
	(39, 'moved/returns', 'returned', 'c7e704db-6165-5fb7-edcc-4da82035fb5d', false, 0, NULL, '2026-12-31 00:43:24.976354+00'),
	(8, 'ledger', 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', false, 2, 'busy', '2026-12-31 00:48:58.649467+00'),
	(51, 'narrowed/ledger', 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', false, 10, 'the subscriber lacked this event when it stopped subscribing to the type; the event comes when it subscribes again', 'infinity'),
	(16, 'mail', 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', false, 2, 'busy', '2026-12-31 00:49:19.672421+00'),
	(19, 'mail', 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', false, 2, 'busy', '2026-12-31 00:49:15.831087+00'),
	(56, 'shrunk/ledger', 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', false, 1, 'busy', '2026-12-31 00:45:00.612378+00'),
	(19, 'ledger', 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', false, 2, 'busy', '2026-12-31 00:49:28.793304+00'),
	(22, 'mail', 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', false, 2, 'busy', '2026-12-31 00:49:05.227281+00'),
	(24, 'mail', 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', false, 2, 'busy', '2026-12-31 00:49:19.928091+00'),
	(3, 'reports/totals', 'discarded', '94708897-ec9d-b864-7dfe-695714c98e46', true, 0, NULL, '2026-12-31 00:44:04.415424+00'),
	(4, 'reports/totals', 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', true, 0, NULL, '2026-12-31 00:44:04.415424+00'),
	(5, 'reports/totals', 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', true, 0, NULL, '2026-12-31 00:44:04.415424+00'),
	(8, 'reports/totals', 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', true, 0, NULL, '2026-12-31 00:44:04.415424+00'),
	(11, 'reports/totals', 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', true, 0, NULL, '2026-12-31 00:44:04.415424+00'),
	(16, 'reports/totals', 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', true, 0, NULL, '2026-12-31 00:44:04.415424+00'),
	(19, 'reports/totals', 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', true, 0, NULL, '2026-12-31 00:44:04.415424+00'),
	(22, 'reports/totals', 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', true, 0, NULL, '2026-12-31 00:44:04.415424+00'),
	(27, 'reports/totals', 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', true, 0, NULL, '2026-12-31 00:44:04.415424+00'),
	(30, 'reports/totals', 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', true, 0, NULL, '2026-12-31 00:44:04.415424+00'),
	(33, 'reports/totals', 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', true, 0, NULL, '2026-12-31 00:44:04.415424+00'),
	(30, 'ledger', 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', false, 2, 'busy', '2026-12-31 00:49:38.973821+00'),
	(64, 'search/index', 'search-retry', '72d9e8cd-cdd7-5ffe-1fe8-1a220d13bc19', false, 1, 'busy', '2026-12-31 00:45:13.385615+00'),
	(67, 'search/index', 'search-dead', '4ba69201-b946-42b6-39d5-0b838c4d05cc', false, 10, 'refused', 'infinity'),
	(69, 'ledger', 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', false, 1, 'busy', '2026-12-31 00:45:21.249669+00');

INSERT INTO events.outbox_period (subscriber, number, group_name, since, served, awaited, unread, published_from, unpublished, backlog_to) VALUES
	('moved/orders', 1, 'moved', '2026-12-31 00:43:24.976354+00', '{Packed}', '{}', '{[43,)}', '2026-12-31 00:43:16.767147+00', NULL, 42),
	('canary/ledger', 1, 'canary', '2026-12-31 00:43:35.469401+00', '{Ordered}', '{Cancelled}', '{[46,)}', '2026-12-31 00:43:33.315112+00', NULL, NULL),
	('narrowed/ledger', 1, 'narrowed', '2026-12-31 00:43:47.727944+00', '{Charged}', '{Refunded}', '{[52,)}', '2026-12-31 00:43:43.610464+00', NULL, 52);

INSERT INTO events.outbox_receipt (outbox_id, subscriber) VALUES
	(56, 'shrunk/ledger'),
	(69, 'ledger');

INSERT INTO events.outbox_received (source, id, received_at) VALUES
	('/shop', '1', '2026-12-31 00:44:22.682232+00');

INSERT INTO events.outbox_replica (worker, session_pid, reported_at, expires_at, report) VALUES
	('c740c796-db78-4288-a019-2e3b1a0d8074', 2723, '2026-12-31 00:42:28.355723+00', NULL, '{"host": "vm", "audit": true, "group": "", "program": "writer", "version": "devel", "process_id": 2715, "subscribers": "ledger\nmail", "subscriptions": 3519530736}'),
	('1e392fd0-3072-487d-8d24-df55a55036e9', 4471, '2026-12-31 00:43:16.818896+00', NULL, '{"host": "vm", "group": "moved", "program": "writer", "version": "devel", "process_id": 2715, "subscribers": "invoices\norders", "subscriptions": 122480360}'),
	('4419b109-ffaa-4e41-bc07-4354f00bfa87', 4582, '2026-12-31 00:43:25.111371+00', NULL, '{"host": "vm", "group": "moved", "program": "writer", "version": "devel", "process_id": 2715, "subscribers": "bills\norders\nreturns", "subscriptions": 1381359240}'),
	('cf9e287a-47bb-4c4c-8527-f893e79d71fd', 4706, '2026-12-31 00:43:33.347933+00', NULL, '{"host": "vm", "group": "canary", "program": "writer", "version": "devel", "process_id": 2715, "subscribers": "ledger", "subscriptions": 2746604539}'),
	('50c580e4-f00b-4391-84c0-8b5694e2d5e9', 4712, '2026-12-31 00:43:35.471+00', NULL, '{"host": "vm", "group": "canary", "program": "writer", "version": "devel", "process_id": 2715, "subscribers": "ledger", "subscriptions": 2932177267}'),
	('2011c0aa-0916-4ddc-ab7f-4dd982c2bfcb', 5093, '2026-12-31 00:43:43.644016+00', NULL, '{"host": "vm", "group": "narrowed", "program": "writer", "version": "devel", "process_id": 2715, "subscribers": "ledger", "subscriptions": 1094359268}'),
	('4a27dc64-90f1-4443-a080-a2702dd00eba', 5213, '2026-12-31 00:43:47.749434+00', NULL, '{"host": "vm", "group": "narrowed", "program": "writer", "version": "devel", "process_id": 2715, "subscribers": "ledger", "subscriptions": 1276182650}'),
	('4bfd079f-34fa-4c4c-a97f-2a902a6475cb', 5558, '2026-12-31 00:43:53.977215+00', NULL, '{"host": "vm", "group": "shrunk", "program": "writer", "version": "devel", "process_id": 2715, "subscribers": "ledger\ntracking", "subscriptions": 3638389395}'),
	('cde902bd-9a07-4244-85a8-9138b763cbca', 5705, '2026-12-31 00:43:58.206204+00', NULL, '{"host": "vm", "group": "shrunk", "program": "writer", "version": "devel", "process_id": 2715, "subscribers": "tracking", "subscriptions": 2457588859}'),
	('412a9346-a9cf-4942-8fb7-ce8900b3c95d', 5820, '2026-12-31 00:44:02.321468+00', NULL, '{"host": "vm", "group": "reports", "program": "writer", "version": "devel", "process_id": 2715, "subscribers": "totals", "subscriptions": 1620691425}'),
	('3ff304bd-ae53-4a30-aafd-3f574ddbdedd', 5920, '2026-12-31 00:44:04.582798+00', NULL, '{"host": "vm", "group": "search", "program": "writer", "version": "devel", "process_id": 2715, "subscribers": "index", "subscriptions": 2042245045}');

INSERT INTO events.outbox_scheduled (key, due_at, scheduled_at, aggregate_type, aggregate_id, event_type, payload, retry_at, last_error) VALUES
	('later', '2999-01-01 00:00:00+00', '2026-12-31 00:44:22.689838+00', 'scheduled', 'f3e79cfa-7469-8983-ac84-4fa92282d9c1', 'Paid', '{"data": {}, "version": 1, "metadata": {"aggregate_key": "later"}}', NULL, NULL),
	('much later', '3999-01-01 00:00:00+00', '2026-12-31 00:44:22.689882+00', 'scheduled', '6cb7d515-6356-8800-85b4-13b4e38bbaa4', 'Paid', '{"data": {}, "version": 1, "metadata": {"aggregate_key": "much later"}}', NULL, NULL);

INSERT INTO events.outbox_subscriber (name, paused_at, group_name, types, patterns, since, walked, missing_since, erasures, withheld, unread, anchor_id, anchor_at, swept, claims, received, registration, known_types, moved_types, moved_except, former_names, retry_schedule) VALUES
	('mail', '2026-12-31 00:44:20.662614+00', '', '{*}', '{%}', 'infinity', NULL, NULL, 2, '{}', '{[17,18),[20,24),[25,26),[71,)}', 75, '2026-12-31 00:44:23.258823+00', NULL, false, '{"*": true}', 4714765954532423731, '{*}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [63580594899, 311749705305, 979408228134, 3687613608007, 11482525595042, 22239908259441, 44055830454199, 89860888366186, 91996861880091]}'),
	('ledger', NULL, '', '{Paid}', '{Paid}', 'infinity', NULL, NULL, 2, '{}', '{[9,10),[20,21),[31,32),[70,71),[76,)}', 75, '2026-12-31 00:44:23.258823+00', NULL, false, '{"Paid": true}', 4714765954532423731, '{Paid}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [64160492350, 308196268108, 948287856409, 3791659364150, 10875471668850, 23535670680465, 45284296091984, 90437523091698, 89751217950905]}'),
	('moved/orders', NULL, 'moved', '{Packed}', '{Packed}', '2026-12-31 00:43:16.767147+00', NULL, NULL, 2, '{}', '{[44,)}', 43, '2026-12-31 00:43:27.114471+00', NULL, false, '{"Packed": true}', 2661562111851419903, '{Packed,Returned}', '{Returned}', '{}', '{}', '{"attempts": 10, "delays_ns": [65448500526, 303030348290, 920765229134, 3883158391482, 11040769083766, 23485331505324, 45409320674027, 89093122582283, 87413542054697]}'),
	('moved/bills', NULL, 'moved', '{Billed}', '{Billed}', '2026-12-31 00:43:16.773239+00', NULL, NULL, 2, '{}', '{[44,)}', 43, '2026-12-31 00:43:27.114471+00', NULL, false, '{"Billed": true}', 2661562111851419903, '{Billed}', '{}', '{}', '{invoices}', '{"attempts": 10, "delays_ns": [61602649418, 308269003175, 904279883543, 3793598532530, 11649087414205, 22589480066518, 43666434674454, 92100618224653, 89716045565019]}'),
	('shrunk/ledger', NULL, 'shrunk', '{Shipped}', '{Shipped}', '2026-12-31 00:43:53.90681+00', NULL, '2026-12-31 00:43:58.159151+00', 2, '{}', '{[57,)}', 57, '2026-12-31 00:43:55.992241+00', NULL, false, '{"Shipped": true}', NULL, '{Shipped}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [65815892680, 313911543238, 915382709929, 3771297935620, 11790324757248, 23485393052430, 43446347630776, 90103651048282, 91792971286594]}'),
	('search/index', NULL, 'search', '{Paid}', '{Paid}', '-infinity', NULL, NULL, 2, '{}', '{[65,66),[69,)}', 68, '2026-12-31 00:44:16.598791+00', NULL, false, '{"Paid": true}', 5411403893461709305, '{Paid}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [60165325354, 323649787920, 942560898731, 3712717445684, 11044910081923, 22372520545679, 45305952912975, 86840588383600, 91386052465592]}'),
	('reports/totals', NULL, 'reports', '{Paid}', '{Paid}', '2026-12-31 00:44:02.302582+00', NULL, NULL, 2, '{}', '{[60,)}', 59, '2026-12-31 00:44:00.213436+00', NULL, false, '{"Paid": true}', 4383831562769666145, '{Paid}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [65380043276, 322315522128, 967989245800, 3717016040388, 11190317504694, 22576644184919, 46678024257180, 94872411387569, 90360667136662]}'),
	('moved/returns', NULL, 'moved', '{Returned}', '{Returned}', '2026-12-31 00:43:25.023586+00', NULL, NULL, 2, '{}', '{[44,)}', 43, '2026-12-31 00:43:27.114471+00', NULL, false, '{"Returned": true}', 2661562111851419903, '{Returned}', '{Returned}', '{}', '{}', '{"attempts": 10, "delays_ns": [64369588010, 321799241425, 919710764569, 3804367223525, 11535578048375, 23070466504653, 44882536423462, 93821273412668, 94505737708154]}'),
	('shrunk/tracking', NULL, 'shrunk', '{Shipped}', '{Shipped}', '2026-12-31 00:43:53.913657+00', NULL, NULL, 2, '{}', '{[60,)}', 59, '2026-12-31 00:44:00.213436+00', NULL, false, '{"Shipped": true}', 6981980317777591619, '{Shipped}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [64110955257, 304788805592, 929620765120, 3728190567155, 11421567268379, 23183905194718, 43261200905757, 90171444264229, 90450085289776]}'),
	('narrowed/ledger', NULL, 'narrowed', '{Charged}', '{Charged}', '2026-12-31 00:43:43.610464+00', NULL, NULL, 2, '{}', '{[55,)}', 54, '2026-12-31 00:43:51.752939+00', NULL, false, '{"Charged": true}', 6818588204044452737, '{Charged,Refunded}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [64180879257, 317983904701, 978576603131, 3789117228372, 10914931952400, 22112435175879, 44200739690030, 89954188248951, 92779524781581]}'),
	('canary/ledger', NULL, 'canary', '{Ordered}', '{Ordered}', '2026-12-31 00:43:33.315112+00', NULL, NULL, 2, '{}', '{[50,)}', 49, '2026-12-31 00:43:41.478092+00', NULL, false, '{"Ordered": true}', 345390600527835575, '{Ordered}', '{}', '{}', '{}', '{"attempts": 10, "delays_ns": [64703431403, 307960438018, 927462860259, 3867632280818, 10832822738286, 21973374066353, 47175090107315, 90283037413270, 86803559280386]}');

INSERT INTO events.outbox_subscription (subscriber, recorded_at, registered_at, forgotten_at, name, group_name, types, received, shared, published_from, unread, maybe_unread, owed, maybe_owed, unclaimed, ceded, inherited) VALUES
	('mail', '2026-12-31 00:42:28.318638+00', '2026-12-31 00:42:28.307896+00', NULL, 'mail', '', '{*}', '{"*": true}', false, '2026-12-31 00:42:28.307896+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('ledger', '2026-12-31 00:42:28.321057+00', '2026-12-31 00:42:28.307896+00', NULL, 'ledger', '', '{Paid}', '{"Paid": true}', false, '2026-12-31 00:42:28.307896+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/orders', '2026-12-31 00:43:16.758948+00', '2026-12-31 00:43:16.753104+00', NULL, 'moved/orders', 'moved', '{}', NULL, false, '2026-12-31 00:42:28.307896+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/orders', '2026-12-31 00:43:16.782153+00', '2026-12-31 00:43:16.778171+00', NULL, 'moved/orders', 'moved', '{Packed,Returned}', '{"Packed": true, "Returned": true}', false, '2026-12-31 00:43:16.767147+00', '{[9,32),[37,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/bills', '2026-12-31 00:43:16.771437+00', '2026-12-31 00:43:16.753104+00', NULL, 'moved/invoices', 'moved', '{}', NULL, false, '2026-12-31 00:42:28.307896+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/bills', '2026-12-31 00:43:16.787342+00', '2026-12-31 00:43:16.778171+00', NULL, 'moved/invoices', 'moved', '{Billed}', '{"Billed": true}', false, '2026-12-31 00:43:16.773239+00', '{[9,32),[37,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/bills', '2026-12-31 00:43:25.016454+00', '2026-12-31 00:43:24.976354+00', NULL, 'moved/bills', 'moved', '{Billed}', '{"Billed": true}', false, 'infinity', '{}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/returns', '2026-12-31 00:43:25.021352+00', '2026-12-31 00:43:24.976354+00', NULL, 'moved/returns', 'moved', '{}', NULL, false, '2026-12-31 00:42:28.307896+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/orders', '2026-12-31 00:43:25.062439+00', '2026-12-31 00:43:24.976354+00', NULL, 'moved/orders', 'moved', '{Packed}', NULL, false, 'infinity', '{}', '{}', '{}', '{}', '{}', '{[38,40)}', '{}'),
	('moved/returns', '2026-12-31 00:43:25.063779+00', '2026-12-31 00:43:24.976354+00', NULL, 'moved/returns', 'moved', '{Returned}', NULL, false, 'infinity', '{}', '{}', '{[38,40)}', '{}', '{}', '{}', '{}'),
	('moved/orders', '2026-12-31 00:43:25.079409+00', '2026-12-31 00:43:24.976354+00', NULL, 'moved/orders', 'moved', '{Packed}', '{"Packed": true}', false, '2026-12-31 00:43:16.767147+00', '{[43,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('moved/returns', '2026-12-31 00:43:25.083108+00', '2026-12-31 00:43:24.976354+00', NULL, 'moved/returns', 'moved', '{Returned}', '{"Returned": true}', false, '2026-12-31 00:43:25.023586+00', '{[9,32),[43,)}', '{}', '{[38,40)}', '{}', '{}', '{}', '{}'),
	('canary/ledger', '2026-12-31 00:43:33.303172+00', '2026-12-31 00:43:33.296559+00', NULL, 'canary/ledger', 'canary', '{}', NULL, false, '2026-12-31 00:42:28.307896+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('canary/ledger', '2026-12-31 00:43:33.327457+00', '2026-12-31 00:43:33.319588+00', NULL, 'canary/ledger', 'canary', '{Ordered}', '{"Ordered": true}', false, '2026-12-31 00:43:33.315112+00', '{[9,32),[46,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('narrowed/ledger', '2026-12-31 00:43:43.600613+00', '2026-12-31 00:43:43.596237+00', NULL, 'narrowed/ledger', 'narrowed', '{}', NULL, false, '2026-12-31 00:42:28.307896+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('narrowed/ledger', '2026-12-31 00:43:43.622948+00', '2026-12-31 00:43:43.617534+00', NULL, 'narrowed/ledger', 'narrowed', '{Charged,Refunded}', '{"Charged": true, "Refunded": true}', false, '2026-12-31 00:43:43.610464+00', '{[9,32),[50,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('narrowed/ledger', '2026-12-31 00:43:47.734099+00', '2026-12-31 00:43:47.727944+00', NULL, 'narrowed/ledger', 'narrowed', '{Charged}', '{"Charged": true}', false, '2026-12-31 00:43:43.610464+00', '{[52,)}', '{}', '{[51,52)}', '{}', '{}', '{}', '{}'),
	('shrunk/ledger', '2026-12-31 00:43:53.8922+00', '2026-12-31 00:43:53.887495+00', NULL, 'shrunk/ledger', 'shrunk', '{}', NULL, false, '2026-12-31 00:42:28.307896+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('shrunk/tracking', '2026-12-31 00:43:53.911065+00', '2026-12-31 00:43:53.887495+00', NULL, 'shrunk/tracking', 'shrunk', '{}', NULL, false, '2026-12-31 00:42:28.307896+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('shrunk/ledger', '2026-12-31 00:43:53.92588+00', '2026-12-31 00:43:53.920451+00', NULL, 'shrunk/ledger', 'shrunk', '{Shipped}', '{"Shipped": true}', false, '2026-12-31 00:43:53.90681+00', '{[9,32),[55,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('shrunk/tracking', '2026-12-31 00:43:53.931169+00', '2026-12-31 00:43:53.920451+00', NULL, 'shrunk/tracking', 'shrunk', '{Shipped}', '{"Shipped": true}', false, '2026-12-31 00:43:53.913657+00', '{[9,32),[55,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('reports/totals', '2026-12-31 00:44:02.298837+00', '2026-12-31 00:44:02.296193+00', NULL, 'reports/totals', 'reports', '{}', NULL, false, '2026-12-31 00:42:28.307896+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('reports/totals', '2026-12-31 00:44:02.309654+00', '2026-12-31 00:44:02.306+00', NULL, 'reports/totals', 'reports', '{Paid}', '{"Paid": true}', false, '2026-12-31 00:44:02.302582+00', '{[9,32),[60,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('search/index', '2026-12-31 00:44:04.536871+00', '2026-12-31 00:44:04.531653+00', NULL, 'search/index', 'search', '{}', NULL, false, '2026-12-31 00:42:28.307896+00', '{(,)}', '{}', '{}', '{}', '{}', '{}', '{}'),
	('search/index', '2026-12-31 00:44:04.549387+00', '2026-12-31 00:44:04.545469+00', NULL, 'search/index', 'search', '{Paid}', '{"Paid": true}', false, '2026-12-30 23:44:04.442833+00', '{[-9223372036854775806,)}', '{}', '{}', '{}', '{}', '{}', '{}');

INSERT INTO events.outbox_type (event_type, aggregate_types, publishers, versions, subscribers, seen_at) VALUES
	('Paid', '{/shop,archived,between,customer,dead-dead,dead-ok,dead-retry,discarded,ok-dead,ok-ok}', '{/shop}', '{1}', '{mail,ledger,reports/totals,search/index}', '2026-12-31 00:44:31.858536+00'),
	('Greeted', '{dead,ok,retry}', '{}', '{1}', '{mail}', '2026-12-31 00:43:18.23901+00'),
	('Packed', '{packed}', '{}', '{1}', '{mail,moved/orders}', '2026-12-31 00:43:23.240283+00'),
	('Returned', '{after-move,returned}', '{}', '{1}', '{moved/returns,mail}', '2026-12-31 00:43:29.137813+00'),
	('Billed', '{after-rename,billed}', '{}', '{1}', '{mail}', '2026-12-31 00:43:33.249952+00'),
	('Ordered', '{ordered}', '{}', '{1}', '{mail,canary/ledger}', '2026-12-31 00:43:38.238781+00'),
	('Cancelled', '{cancelled}', '{}', '{1}', '{mail}', '2026-12-31 00:43:43.246408+00'),
	('Charged', '{charged}', '{}', '{1}', '{mail,narrowed/ledger}', '2026-12-31 00:43:53.239343+00'),
	('Refunded', '{refunded,skipped}', '{}', '{1}', '{mail,narrowed/ledger}', '2026-12-31 00:43:53.239343+00'),
	('Shipped', '{missed,shipped}', '{}', '{1}', '{mail,shrunk/tracking}', '2026-12-31 00:44:03.239448+00');

INSERT INTO public.calls (n, subscriber, event_id, public_id, outcome) VALUES
	(1, 'ledger', 1, '862ce3ac-fdb6-559e-889c-1129101f0ada', 'ok'),
	(2, 'mail', 1, '862ce3ac-fdb6-559e-889c-1129101f0ada', 'ok'),
	(3, 'mail', 2, 'e509634a-274e-5e03-9f77-5c7fb121b0d9', 'ok'),
	(4, 'ledger', 2, 'e509634a-274e-5e03-9f77-5c7fb121b0d9', 'ok'),
	(5, 'mail', 3, 'd81a5743-7c69-50b4-bf82-ac2234f41056', 'dead'),
	(6, 'ledger', 3, 'd81a5743-7c69-50b4-bf82-ac2234f41056', 'dead'),
	(7, 'mail', 4, 'b0439f8f-eb12-594f-b806-7f9135c83988', 'ok'),
	(8, 'ledger', 4, 'b0439f8f-eb12-594f-b806-7f9135c83988', 'ok'),
	(9, 'ledger', 5, 'a7cd6df7-8a2b-583e-9d17-19ba9755f654', 'ok'),
	(10, 'mail', 5, 'a7cd6df7-8a2b-583e-9d17-19ba9755f654', 'ok'),
	(11, 'mail', 6, '08d2610a-3342-5590-baa6-f40301e1872d', 'ok'),
	(12, 'ledger', 6, '08d2610a-3342-5590-baa6-f40301e1872d', 'ok'),
	(13, 'ledger', 7, 'c96a7e73-eb91-5691-8713-4cbf21fdb5f9', 'ok'),
	(14, 'mail', 7, 'c96a7e73-eb91-5691-8713-4cbf21fdb5f9', 'ok'),
	(15, 'ledger', 8, '65e12719-3a31-53dc-8269-d2235176565e', 'retry'),
	(16, 'mail', 8, '65e12719-3a31-53dc-8269-d2235176565e', 'ok'),
	(17, 'mail', 9, '92e74754-1dd0-5956-bc76-c402e6ec07b2', 'ok'),
	(18, 'ledger', 10, 'c6a519f1-c671-51c7-871e-557ceb325480', 'ok'),
	(19, 'mail', 10, 'c6a519f1-c671-51c7-871e-557ceb325480', 'ok'),
	(20, 'mail', 11, 'd751f4fc-2de9-5bd2-9bd2-3d453ec6af10', 'ok'),
	(21, 'ledger', 11, 'd751f4fc-2de9-5bd2-9bd2-3d453ec6af10', 'dead'),
	(22, 'mail', 12, 'fb1cd21e-e59e-5ce1-aaef-95b3b3e5eb58', 'ok'),
	(23, 'ledger', 12, 'fb1cd21e-e59e-5ce1-aaef-95b3b3e5eb58', 'ok'),
	(24, 'mail', 13, 'eacafa0b-652d-5df3-bcca-6df36d064ebc', 'ok'),
	(25, 'mail', 14, 'ee9cb6f4-99a5-523a-beae-443a29a57f9a', 'ok'),
	(26, 'mail', 15, 'abd2b0e1-3922-5a06-af59-230bc038250a', 'ok'),
	(27, 'ledger', 15, 'abd2b0e1-3922-5a06-af59-230bc038250a', 'ok'),
	(28, 'ledger', 16, '04ead97b-26d7-5d91-abb0-bf8dd9bd4236', 'ok'),
	(29, 'mail', 16, '04ead97b-26d7-5d91-abb0-bf8dd9bd4236', 'retry'),
	(30, 'ledger', 17, '0df73bbe-e13f-5a7f-8994-ac0190da0d5f', 'ok'),
	(31, 'ledger', 18, '2b5f70a7-8a89-5263-a8da-96956caaecd6', 'ok'),
	(32, 'mail', 18, '2b5f70a7-8a89-5263-a8da-96956caaecd6', 'ok'),
	(33, 'mail', 19, '48a25226-55a4-5ae1-b566-b4355a400fbc', 'retry'),
	(34, 'ledger', 19, '48a25226-55a4-5ae1-b566-b4355a400fbc', 'retry'),
	(35, 'mail', 21, '6f613779-0a8d-5f32-86dc-023a05674701', 'ok'),
	(36, 'ledger', 21, '6f613779-0a8d-5f32-86dc-023a05674701', 'ok'),
	(37, 'ledger', 22, '51c383ad-c3b7-5abc-a1ed-687855f5916f', 'dead'),
	(38, 'mail', 22, '51c383ad-c3b7-5abc-a1ed-687855f5916f', 'retry'),
	(39, 'ledger', 23, '301980c3-f75a-55ab-86c0-7d2ace50d6a7', 'ok'),
	(40, 'mail', 24, '879bd42a-2f94-582d-95d1-67d8e8720c3f', 'retry'),
	(41, 'mail', 26, '08ad5b3b-89c5-583b-be11-b06720364edb', 'ok'),
	(42, 'ledger', 26, '08ad5b3b-89c5-583b-be11-b06720364edb', 'ok'),
	(43, 'mail', 27, '05f1412c-3ba8-5088-afe3-d15dd07d4134', 'dead'),
	(44, 'ledger', 27, '05f1412c-3ba8-5088-afe3-d15dd07d4134', 'ok'),
	(45, 'mail', 28, '7354873d-bb5d-52f5-a5dc-4f220ccaecd7', 'ok'),
	(46, 'ledger', 28, '7354873d-bb5d-52f5-a5dc-4f220ccaecd7', 'ok'),
	(47, 'mail', 29, 'c500b018-1948-52e1-9ae0-0ef62b80d35b', 'ok'),
	(48, 'ledger', 29, 'c500b018-1948-52e1-9ae0-0ef62b80d35b', 'ok'),
	(49, 'mail', 30, 'a3804a36-ef03-5b92-b804-e7e84fbaba77', 'dead'),
	(50, 'ledger', 30, 'a3804a36-ef03-5b92-b804-e7e84fbaba77', 'retry'),
	(51, 'mail', 31, '4d80e1e5-a039-5042-90df-5afb4eefce69', 'ok'),
	(52, 'ledger', 32, 'cb37f0df-14e3-5870-8975-f36456bb47a4', 'ok'),
	(53, 'mail', 32, 'cb37f0df-14e3-5870-8975-f36456bb47a4', 'ok'),
	(54, 'ledger', 33, '271e5056-7b8e-5ae5-9290-801c7f2cc4d8', 'dead'),
	(55, 'mail', 33, '271e5056-7b8e-5ae5-9290-801c7f2cc4d8', 'dead'),
	(56, 'mail', 34, '2392730d-2737-537f-b387-f31a69b5e82b', 'ok'),
	(57, 'ledger', 34, '2392730d-2737-537f-b387-f31a69b5e82b', 'ok'),
	(58, 'mail', 35, '3e8b8bf4-1a0c-55d6-ac55-bb964968c0c9', 'dead'),
	(59, 'mail', 36, 'feae5fcc-96bd-541e-bf13-949f0966c2cd', 'ok'),
	(60, 'mail', 37, '00cca56f-f684-5121-add1-58c3fa141394', 'ok'),
	(62, 'mail', 38, '053890e5-2009-562c-a47d-d60c0780f8ea', 'ok'),
	(64, 'mail', 39, 'bd8bcd20-6610-5c0f-aa2a-0b52bf14636e', 'ok'),
	(65, 'mail', 40, '0f2af367-f834-53cd-a024-2590a4ce337d', 'ok'),
	(66, 'moved/orders', 40, '0f2af367-f834-53cd-a024-2590a4ce337d', 'ok'),
	(69, 'mail', 41, '5e372166-11d0-56e1-8691-697dd96ba21b', 'ok'),
	(70, 'mail', 42, '56444a47-45cd-57da-97e6-3ec206e2dcbc', 'ok'),
	(67, 'moved/bills', 41, '5e372166-11d0-56e1-8691-697dd96ba21b', 'ok'),
	(68, 'moved/bills', 42, '56444a47-45cd-57da-97e6-3ec206e2dcbc', 'dead'),
	(61, 'moved/returns', 37, '00cca56f-f684-5121-add1-58c3fa141394', 'ok'),
	(63, 'moved/returns', 38, '053890e5-2009-562c-a47d-d60c0780f8ea', 'retry'),
	(71, 'moved/returns', 43, '5ff7ced5-5d8e-5e9a-98a1-6d16166ff35e', 'ok'),
	(72, 'mail', 43, '5ff7ced5-5d8e-5e9a-98a1-6d16166ff35e', 'ok'),
	(73, 'mail', 44, '26b4341f-ca93-5d74-9e70-aad8d34cfc59', 'ok'),
	(74, 'mail', 45, 'ff227f16-7bdb-551b-ae98-eacf12393cd8', 'ok'),
	(75, 'canary/ledger', 46, 'c50a4121-dc61-53dc-94e9-13e549628cc7', 'ok'),
	(76, 'mail', 46, 'c50a4121-dc61-53dc-94e9-13e549628cc7', 'ok'),
	(77, 'mail', 47, 'ff3d6c6a-e81d-5755-bc23-3e50ab960de9', 'ok'),
	(78, 'mail', 48, 'a998e536-0d82-569b-9875-fa995e4e84e6', 'ok'),
	(79, 'ledger', 8, '65e12719-3a31-53dc-8269-d2235176565e', 'retry'),
	(80, 'mail', 49, '5b07d511-2c28-5f6c-8882-57f5ebb54c3f', 'ok'),
	(81, 'narrowed/ledger', 50, 'b712b0f1-d515-5bae-8788-37b9b2f7e8cb', 'ok'),
	(82, 'narrowed/ledger', 51, 'a6dcb481-2510-59e1-bb5f-f3ca5ec1aee9', 'retry'),
	(83, 'mail', 50, 'b712b0f1-d515-5bae-8788-37b9b2f7e8cb', 'ok'),
	(84, 'mail', 51, 'a6dcb481-2510-59e1-bb5f-f3ca5ec1aee9', 'ok'),
	(85, 'mail', 52, 'f33c6c96-b2bf-58fa-813f-c4e6cce85aec', 'ok'),
	(86, 'narrowed/ledger', 53, '30da6197-0cef-55e8-9a21-44b1e75b0c54', 'ok'),
	(87, 'mail', 53, '30da6197-0cef-55e8-9a21-44b1e75b0c54', 'ok'),
	(88, 'mail', 54, '0b4da373-4ec3-5447-8bd6-b4c731e63d59', 'ok'),
	(89, 'mail', 16, '04ead97b-26d7-5d91-abb0-bf8dd9bd4236', 'retry'),
	(90, 'mail', 19, '48a25226-55a4-5ae1-b566-b4355a400fbc', 'retry'),
	(91, 'shrunk/ledger', 55, '7b3386cf-384b-55bf-a0d0-75dcd50cf53a', 'ok'),
	(92, 'shrunk/tracking', 55, '7b3386cf-384b-55bf-a0d0-75dcd50cf53a', 'ok'),
	(93, 'shrunk/tracking', 56, 'e9d8124f-6020-5cc9-a79a-332cc6d670a6', 'ok'),
	(94, 'mail', 55, '7b3386cf-384b-55bf-a0d0-75dcd50cf53a', 'ok'),
	(95, 'shrunk/tracking', 57, '23cf37f0-3b91-5d80-b9d9-d69cd4201fa5', 'ok'),
	(96, 'mail', 56, 'e9d8124f-6020-5cc9-a79a-332cc6d670a6', 'ok'),
	(97, 'mail', 57, '23cf37f0-3b91-5d80-b9d9-d69cd4201fa5', 'ok'),
	(98, 'shrunk/ledger', 56, 'e9d8124f-6020-5cc9-a79a-332cc6d670a6', 'committed'),
	(99, 'ledger', 19, '48a25226-55a4-5ae1-b566-b4355a400fbc', 'retry'),
	(100, 'mail', 58, '5c4551ca-0bc0-56c4-9473-780cc257fba0', 'ok');
INSERT INTO public.calls (n, subscriber, event_id, public_id, outcome) VALUES
	(101, 'shrunk/tracking', 58, '5c4551ca-0bc0-56c4-9473-780cc257fba0', 'ok'),
	(120, 'search/index', 4, 'b0439f8f-eb12-594f-b806-7f9135c83988', 'ok'),
	(123, 'search/index', 20, '777aa12d-d14c-5d92-963a-361fa1c43656', 'ok'),
	(125, 'search/index', 31, '4d80e1e5-a039-5042-90df-5afb4eefce69', 'ok'),
	(128, 'search/index', 9, '92e74754-1dd0-5956-bc76-c402e6ec07b2', 'ok'),
	(102, 'shrunk/tracking', 59, 'a620d15e-1a14-5208-9e05-c666a37be3d2', 'ok'),
	(103, 'mail', 59, 'a620d15e-1a14-5208-9e05-c666a37be3d2', 'ok'),
	(104, 'mail', 22, '51c383ad-c3b7-5abc-a1ed-687855f5916f', 'retry'),
	(121, 'search/index', 5, 'a7cd6df7-8a2b-583e-9d17-19ba9755f654', 'ok'),
	(124, 'search/index', 23, '301980c3-f75a-55ab-86c0-7d2ace50d6a7', 'ok'),
	(129, 'search/index', 34, '2392730d-2737-537f-b387-f31a69b5e82b', 'ok'),
	(140, 'ledger', 60, '70a4dece-e042-5a9f-9e25-9820deeea080', 'ok'),
	(142, 'search/index', 61, 'b9cc1f40-81ec-5cfc-a7a1-088043dd61a2', 'ok'),
	(143, 'search/index', 62, 'ce73548b-4b18-53d9-af80-cc4bd57218a0', 'ok'),
	(148, 'ledger', 30, 'a3804a36-ef03-5b92-b804-e7e84fbaba77', 'retry'),
	(149, 'search/index', 63, '11f328bd-deed-5beb-beca-c32a1f143498', 'ok'),
	(150, 'mail', 63, '11f328bd-deed-5beb-beca-c32a1f143498', 'ok'),
	(153, 'search/index', 64, '3a740cb8-e9bb-52ed-8b4a-a01a4a858de8', 'retry'),
	(159, 'ledger', 66, '9df564e1-0dbc-51d6-b207-325b6ff2adf0', 'ok'),
	(162, 'ledger', 67, '11e2ffac-35c2-50b6-a990-90689eeee29c', 'ok'),
	(165, 'ledger', 68, 'fd629668-e39e-5821-9bca-aa3279b350be', 'ok'),
	(168, 'ledger', 69, '424ea8b8-0470-5cda-97f3-725c393531a4', 'committed'),
	(172, 'ledger', 74, 'd832da7a-c794-5070-833e-99e14f2af44b', 'ok'),
	(173, 'ledger', 75, '6fd541dc-21ed-55ef-b6fa-5e7b94adb14b', 'ok'),
	(110, 'mail', 24, '879bd42a-2f94-582d-95d1-67d8e8720c3f', 'retry'),
	(111, 'search/index', 11, 'd751f4fc-2de9-5bd2-9bd2-3d453ec6af10', 'ok'),
	(112, 'search/index', 16, '04ead97b-26d7-5d91-abb0-bf8dd9bd4236', 'ok'),
	(113, 'search/index', 19, '48a25226-55a4-5ae1-b566-b4355a400fbc', 'ok'),
	(114, 'search/index', 22, '51c383ad-c3b7-5abc-a1ed-687855f5916f', 'ok'),
	(115, 'search/index', 27, '05f1412c-3ba8-5088-afe3-d15dd07d4134', 'ok'),
	(116, 'search/index', 30, 'a3804a36-ef03-5b92-b804-e7e84fbaba77', 'ok'),
	(117, 'search/index', 33, '271e5056-7b8e-5ae5-9290-801c7f2cc4d8', 'ok'),
	(118, 'search/index', 3, 'd81a5743-7c69-50b4-bf82-ac2234f41056', 'ok'),
	(130, 'search/index', 12, 'fb1cd21e-e59e-5ce1-aaef-95b3b3e5eb58', 'ok'),
	(139, 'mail', 60, '70a4dece-e042-5a9f-9e25-9820deeea080', 'ok'),
	(144, 'mail', 61, 'b9cc1f40-81ec-5cfc-a7a1-088043dd61a2', 'ok'),
	(145, 'mail', 62, 'ce73548b-4b18-53d9-af80-cc4bd57218a0', 'ok'),
	(158, 'mail', 66, '9df564e1-0dbc-51d6-b207-325b6ff2adf0', 'ok'),
	(160, 'mail', 67, '11e2ffac-35c2-50b6-a990-90689eeee29c', 'ok'),
	(161, 'mail', 68, 'fd629668-e39e-5821-9bca-aa3279b350be', 'ok'),
	(163, 'search/index', 67, '11e2ffac-35c2-50b6-a990-90689eeee29c', 'dead'),
	(164, 'search/index', 68, 'fd629668-e39e-5821-9bca-aa3279b350be', 'ok'),
	(174, 'ledger', 76, '242fada3-4875-5e60-ad3b-7a59d939ae0b', 'dead'),
	(119, 'search/index', 8, '65e12719-3a31-53dc-8269-d2235176565e', 'ok'),
	(122, 'search/index', 17, '0df73bbe-e13f-5a7f-8994-ac0190da0d5f', 'ok'),
	(126, 'search/index', 28, '7354873d-bb5d-52f5-a5dc-4f220ccaecd7', 'ok'),
	(127, 'search/index', 7, 'c96a7e73-eb91-5691-8713-4cbf21fdb5f9', 'ok'),
	(131, 'search/index', 6, '08d2610a-3342-5590-baa6-f40301e1872d', 'ok'),
	(155, 'ledger', 64, '3a740cb8-e9bb-52ed-8b4a-a01a4a858de8', 'ok'),
	(156, 'ledger', 65, 'd1452ae5-4bde-5892-a096-468b5db4ed62', 'ok'),
	(157, 'search/index', 66, '9df564e1-0dbc-51d6-b207-325b6ff2adf0', 'ok'),
	(166, 'mail', 69, '424ea8b8-0470-5cda-97f3-725c393531a4', 'ok'),
	(169, 'ledger', 71, 'ff6e1d00-b982-5cad-8290-471bb2603358', 'ok'),
	(170, 'ledger', 72, '4d469ed9-26b6-5f8a-9e53-8b8653d09008', 'ok'),
	(171, 'ledger', 73, 'a8879715-0769-55d8-828e-9000099c50bf', 'ok'),
	(132, 'search/index', 10, 'c6a519f1-c671-51c7-871e-557ceb325480', 'ok'),
	(133, 'search/index', 15, 'abd2b0e1-3922-5a06-af59-230bc038250a', 'ok'),
	(134, 'search/index', 18, '2b5f70a7-8a89-5263-a8da-96956caaecd6', 'ok'),
	(135, 'search/index', 21, '6f613779-0a8d-5f32-86dc-023a05674701', 'ok'),
	(136, 'search/index', 26, '08ad5b3b-89c5-583b-be11-b06720364edb', 'ok'),
	(137, 'search/index', 29, 'c500b018-1948-52e1-9ae0-0ef62b80d35b', 'ok'),
	(138, 'search/index', 32, 'cb37f0df-14e3-5870-8975-f36456bb47a4', 'ok'),
	(141, 'search/index', 60, '70a4dece-e042-5a9f-9e25-9820deeea080', 'ok'),
	(146, 'ledger', 61, 'b9cc1f40-81ec-5cfc-a7a1-088043dd61a2', 'ok'),
	(147, 'ledger', 62, 'ce73548b-4b18-53d9-af80-cc4bd57218a0', 'ok'),
	(151, 'ledger', 63, '11f328bd-deed-5beb-beca-c32a1f143498', 'ok'),
	(152, 'mail', 64, '3a740cb8-e9bb-52ed-8b4a-a01a4a858de8', 'ok'),
	(154, 'mail', 65, 'd1452ae5-4bde-5892-a096-468b5db4ed62', 'ok'),
	(167, 'mail', 70, '62a4a304-7a71-5c78-b9e6-67b4f3426de9', 'ok');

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

SELECT pg_catalog.setval('events.outbox_id_seq', 79, true);

SELECT pg_catalog.setval('events.outbox_migrations_id_seq', 27, true);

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

