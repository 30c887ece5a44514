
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
                       WHERE k.conrelid = to_regclass('events.outbox_owed') AND k.confrelid = TG_RELID) THEN
            RETURN OLD;
        END IF;
    END IF;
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
    IF pg_current_xact_id_if_assigned() IS NULL THEN -- the caller has no deferred trigger pending
        SET CONSTRAINTS ALL IMMEDIATE; -- a refusal at COMMIT would not say which event it means
    END IF;
    keys := ARRAY(
        SELECT b.key FROM (
            SELECT d.key, sum(d.bytes) OVER (ROWS UNBOUNDED PRECEDING) - d.bytes AS bytes_before FROM (
                SELECT s.key, pg_column_size(s.payload) AS bytes FROM events.outbox_scheduled s
                WHERE COALESCE(s.retry_at, s.due_at) <= now()
                ORDER BY COALESCE(s.retry_at, s.due_at), s.due_at, s.scheduled_at
                LIMIT LEAST(NULLIF(current_setting('outbox.move_at_most', true), '')::int, 1000) FOR UPDATE SKIP LOCKED) d) b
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
    AS $$SELECT 25$$;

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
                DELETE FROM events.outbox_receipt c
                WHERE c.outbox_id = r.id AND c.subscriber = r.name
                  AND NOT EXISTS (SELECT FROM events.outbox_owed w
                                  WHERE w.ctid = r.place AND w.subscriber || '' = c.subscriber AND NOT w.onward OFFSET 0)
                  AND NOT EXISTS (SELECT FROM events.outbox_subscriber s
                                  WHERE s.name = c.subscriber AND s.types IS NOT NULL AND NOT (
                                      SELECT e.event_type FROM events.outbox e WHERE e.id = ANY (ARRAY[r.id]) ORDER BY e.id
                                  ) LIKE ANY (ARRAY( -- s.patterns keeps a dropped type until the walk ends
                                      SELECT replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'), '*', '%')
                                      FROM unnest(s.types) t (name)
                                  )) OFFSET 0);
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
                unread = '{(,)}', maybe_unread = '{}', owed = '{}', maybe_owed = '{}', unclaimed = '{}';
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
        UPDATE events.outbox_subscription h SET forgotten_at = clock_timestamp()
        WHERE h.subscriber = COALESCE(NEW.name, OLD.name) AND h.forgotten_at IS NULL;
    END IF;
    IF TG_OP = 'DELETE' THEN
        RETURN NULL;
    END IF;

    IF TG_OP = 'INSERT' THEN -- it has had no types since the history began
        INSERT INTO events.outbox_subscription (subscriber, name, group_name, types, published_from, unread)
        SELECT NEW.name, NEW.name, NEW.group_name, CASE WHEN NEW.types IS NOT NULL THEN '{}'::text[] END,
               COALESCE(min(h.registered_at), now()), '{(,)}'
        FROM events.outbox_subscription h;
    ELSIF NEW.name <> OLD.name THEN -- the new row only has the name, and takes no events
        UPDATE events.outbox_subscription h SET subscriber = NEW.name WHERE h.subscriber = OLD.name AND h.forgotten_at IS NULL;
        INSERT INTO events.outbox_subscription (subscriber, name, group_name, types, received, published_from, unread)
        SELECT NEW.name, NEW.name, NEW.group_name, h.types, h.received, 'infinity', '{}'
        FROM events.outbox_subscription h
        WHERE h.subscriber = NEW.name AND h.forgotten_at IS NULL
        ORDER BY h.recorded_at DESC LIMIT 1;
    END IF;

    IF NEW.missing_since IS NULL
       AND (NEW.types, NEW.received, NEW.missing_since) IS DISTINCT FROM (OLD.types, OLD.received, OLD.missing_since)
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
    unpublished int8multirange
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
    received jsonb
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
    unclaimed int8multirange DEFAULT '{}'::int8multirange NOT NULL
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
	(1, 'archived', '0d111f56-9649-85f5-62aa-aaf9d2980787', 'Paid', '{"data": {"name": "Müller"}, "version": 1}', '2026-12-28 02:44:11.289627+00', '2026-12-28 02:44:11.555276+00', 0, NULL, NULL, '2026-12-28 02:44:11.555276+00'),
	(2, 'archived', '0d111f56-9649-85f5-62aa-aaf9d2980787', 'Paid', '{"data": {"name": "Müller"}, "version": 1}', '2026-12-28 02:44:13.364143+00', '2026-12-28 02:44:13.475599+00', 0, NULL, NULL, '2026-12-28 02:44:13.475599+00'),
	(3, 'discarded', '94708897-ec9d-b864-7dfe-695714c98e46', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2026-12-28 02:44:15.431318+00', '2026-12-28 02:44:15.440535+00', 0, NULL, NULL, '2026-12-28 02:44:15.440535+00'),
	(4, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:17.512935+00', '2026-12-28 02:44:17.617987+00', 0, NULL, NULL, '2026-12-28 02:44:17.617987+00'),
	(5, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {"mail": "ok", "ledger": "ok"}, "version": 1}', '2026-12-28 02:44:19.514553+00', '2026-12-28 02:44:19.620126+00', 0, NULL, NULL, '2026-12-28 02:44:19.620126+00'),
	(6, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:19.515957+00', '2026-12-28 02:44:19.620126+00', 0, NULL, NULL, '2026-12-28 02:44:19.620126+00'),
	(7, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:21.517999+00', '2026-12-28 02:44:21.604242+00', 0, NULL, NULL, '2026-12-28 02:44:21.604242+00'),
	(8, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {"mail": "ok", "ledger": "retry"}, "version": 1}', '2026-12-28 02:44:23.520424+00', '2026-12-28 02:44:23.533079+00', 0, NULL, NULL, '2026-12-28 02:44:23.533079+00'),
	(10, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:25.526454+00', '2026-12-28 02:44:25.631585+00', 0, NULL, NULL, '2026-12-28 02:44:25.631585+00'),
	(11, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {"mail": "ok", "ledger": "dead"}, "version": 1}', '2026-12-28 02:44:27.529417+00', '2026-12-28 02:44:27.6374+00', 0, NULL, NULL, '2026-12-28 02:44:27.6374+00'),
	(12, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:27.531947+00', '2026-12-28 02:44:27.6374+00', 0, NULL, NULL, '2026-12-28 02:44:27.6374+00'),
	(13, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {"mail": "ok"}, "version": 1}', '2026-12-28 02:44:29.533257+00', '2026-12-28 02:44:29.63988+00', 0, NULL, NULL, '2026-12-28 02:44:29.63988+00'),
	(14, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {}, "version": 1}', '2026-12-28 02:44:29.537426+00', '2026-12-28 02:44:29.63988+00', 0, NULL, NULL, '2026-12-28 02:44:29.63988+00'),
	(15, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:31.540302+00', '2026-12-28 02:44:31.614363+00', 0, NULL, NULL, '2026-12-28 02:44:31.614363+00'),
	(16, 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', 'Paid', '{"data": {"mail": "retry", "ledger": "ok"}, "version": 1}', '2026-12-28 02:44:33.545526+00', '2026-12-28 02:44:33.659774+00', 0, NULL, NULL, '2026-12-28 02:44:33.659774+00'),
	(18, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:35.551792+00', '2026-12-28 02:44:35.657365+00', 0, NULL, NULL, '2026-12-28 02:44:35.657365+00'),
	(19, 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', 'Paid', '{"data": {"mail": "retry", "ledger": "retry"}, "version": 1}', '2026-12-28 02:44:37.553642+00', '2026-12-28 02:44:37.662728+00', 0, NULL, NULL, '2026-12-28 02:44:37.662728+00'),
	(21, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:39.559794+00', '2026-12-28 02:44:39.667948+00', 0, NULL, NULL, '2026-12-28 02:44:39.667948+00'),
	(22, 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', 'Paid', '{"data": {"mail": "retry", "ledger": "dead"}, "version": 1}', '2026-12-28 02:44:41.563868+00', '2026-12-28 02:44:41.628508+00', 0, NULL, NULL, '2026-12-28 02:44:41.628508+00'),
	(24, 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', 'Greeted', '{"data": {"mail": "retry"}, "version": 1}', '2026-12-28 02:44:43.571402+00', '2026-12-28 02:44:43.679863+00', 0, NULL, NULL, '2026-12-28 02:44:43.679863+00'),
	(26, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:45.575487+00', '2026-12-28 02:44:45.83795+00', 0, NULL, NULL, '2026-12-28 02:44:45.83795+00'),
	(27, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {"mail": "dead", "ledger": "ok"}, "version": 1}', '2026-12-28 02:44:47.733967+00', '2026-12-28 02:44:47.852028+00', 0, NULL, NULL, '2026-12-28 02:44:47.852028+00'),
	(28, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:47.737037+00', '2026-12-28 02:44:47.852028+00', 0, NULL, NULL, '2026-12-28 02:44:47.852028+00'),
	(29, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:49.740696+00', '2026-12-28 02:44:49.845844+00', 0, NULL, NULL, '2026-12-28 02:44:49.845844+00'),
	(30, 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', 'Paid', '{"data": {"mail": "dead", "ledger": "retry"}, "version": 1}', '2026-12-28 02:44:51.742839+00', '2026-12-28 02:44:51.750693+00', 0, NULL, NULL, '2026-12-28 02:44:51.750693+00'),
	(32, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:53.74563+00', '2026-12-28 02:44:53.850951+00', 0, NULL, NULL, '2026-12-28 02:44:53.850951+00'),
	(33, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2026-12-28 02:44:55.747837+00', '2026-12-28 02:44:55.854262+00', 0, NULL, NULL, '2026-12-28 02:44:55.854262+00'),
	(34, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:55.74977+00', '2026-12-28 02:44:55.854262+00', 0, NULL, NULL, '2026-12-28 02:44:55.854262+00'),
	(35, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {"mail": "dead"}, "version": 1}', '2026-12-28 02:44:57.752074+00', '2026-12-28 02:44:57.759794+00', 0, NULL, NULL, '2026-12-28 02:44:57.759794+00'),
	(36, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {}, "version": 1}', '2026-12-28 02:44:57.754615+00', '2026-12-28 02:44:57.860026+00', 0, NULL, NULL, '2026-12-28 02:44:57.860026+00'),
	(37, 'ordered', 'c934e7c6-da08-a368-04ba-7339c23644b5', 'Ordered', '{"data": {}, "version": 1}', '2026-12-28 02:45:04.055193+00', '2026-12-28 02:45:04.164154+00', 0, NULL, NULL, '2026-12-28 02:45:04.164154+00'),
	(38, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2026-12-28 02:45:06.058997+00', '2026-12-28 02:45:06.166451+00', 0, NULL, NULL, '2026-12-28 02:45:06.166451+00'),
	(39, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2026-12-28 02:45:06.061987+00', '2026-12-28 02:45:06.166451+00', 0, NULL, NULL, '2026-12-28 02:45:06.166451+00'),
	(40, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2026-12-28 02:45:08.071072+00', '2026-12-28 02:45:08.177007+00', 0, NULL, NULL, '2026-12-28 02:45:08.177007+00'),
	(41, 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', 'Refunded', '{"data": {}, "version": 1}', '2026-12-28 02:45:12.368836+00', '2026-12-28 02:45:12.477689+00', 0, NULL, NULL, '2026-12-28 02:45:12.477689+00'),
	(42, 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', 'Refunded', '{"data": {"narrowed/ledger": "retry"}, "version": 1}', '2026-12-28 02:45:12.372618+00', '2026-12-28 02:45:12.477689+00', 0, NULL, NULL, '2026-12-28 02:45:12.477689+00'),
	(43, 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', 'Refunded', '{"data": {}, "version": 1}', '2026-12-28 02:45:12.382472+00', '2026-12-28 02:45:12.477689+00', 0, NULL, NULL, '2026-12-28 02:45:12.477689+00'),
	(44, 'charged', '48aee20d-9477-36a1-8c6e-9d09b526f75a', 'Charged', '{"data": {}, "version": 1}', '2026-12-28 02:45:16.651794+00', '2026-12-28 02:45:16.681526+00', 0, NULL, NULL, '2026-12-28 02:45:16.681526+00'),
	(45, 'skipped', 'e52e2792-99e9-1283-8f68-9d4380c81f4a', 'Refunded', '{"data": {}, "version": 1}', '2026-12-28 02:45:18.656506+00', '2026-12-28 02:45:18.765922+00', 0, NULL, NULL, '2026-12-28 02:45:18.765922+00'),
	(46, 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', 'Shipped', '{"data": {}, "version": 1}', '2026-12-28 02:45:23.057621+00', '2026-12-28 02:45:23.162663+00', 0, NULL, NULL, '2026-12-28 02:45:23.162663+00'),
	(47, 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', 'Shipped', '{"data": {"shrunk/ledger": "committed"}, "version": 1}', '2026-12-28 02:45:23.059961+00', '2026-12-28 02:45:23.162663+00', 0, NULL, NULL, '2026-12-28 02:45:23.162663+00'),
	(48, 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', 'Shipped', '{"data": {}, "version": 1}', '2026-12-28 02:45:23.064136+00', '2026-12-28 02:45:23.162663+00', 0, NULL, NULL, '2026-12-28 02:45:23.162663+00'),
	(49, 'missed', '20820bde-05df-43a0-783e-8886c51ace9a', 'Shipped', '{"data": {}, "version": 1}', '2026-12-28 02:45:27.415999+00', '2026-12-28 02:45:27.53699+00', 0, NULL, NULL, '2026-12-28 02:45:27.53699+00'),
	(50, 'missed', '20820bde-05df-43a0-783e-8886c51ace9a', 'Shipped', '{"data": {}, "version": 1}', '2026-12-28 02:45:27.431361+00', '2026-12-28 02:45:27.53699+00', 0, NULL, NULL, '2026-12-28 02:45:27.53699+00'),
	(51, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:45:33.62029+00', '2026-12-28 02:45:33.73176+00', 0, NULL, NULL, '2026-12-28 02:45:33.73176+00'),
	(52, 'search-ok', '6b14cc49-4d34-7d65-bc97-b7f5e0f9f943', 'Paid', '{"data": {"search/index": "ok"}, "version": 1}', '2026-12-28 02:45:35.627502+00', '2026-12-28 02:45:35.734476+00', 0, NULL, NULL, '2026-12-28 02:45:35.734476+00'),
	(53, 'search-ok', '6b14cc49-4d34-7d65-bc97-b7f5e0f9f943', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:45:35.630659+00', '2026-12-28 02:45:35.734476+00', 0, NULL, NULL, '2026-12-28 02:45:35.734476+00'),
	(54, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:45:37.635269+00', '2026-12-28 02:45:37.74776+00', 0, NULL, NULL, '2026-12-28 02:45:37.74776+00'),
	(57, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:45:41.645561+00', '2026-12-28 02:45:41.753815+00', 0, NULL, NULL, '2026-12-28 02:45:41.753815+00'),
	(55, 'search-retry', '72d9e8cd-cdd7-5ffe-1fe8-1a220d13bc19', 'Paid', '{"data": {"search/index": "retry"}, "version": 1}', '2026-12-28 02:45:39.640387+00', '2026-12-28 02:45:39.749055+00', 0, NULL, NULL, '2026-12-28 02:45:39.749055+00'),
	(56, 'search-retry', '72d9e8cd-cdd7-5ffe-1fe8-1a220d13bc19', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:45:39.642813+00', '2026-12-28 02:45:39.749055+00', 0, NULL, NULL, '2026-12-28 02:45:39.749055+00'),
	(58, 'search-dead', '4ba69201-b946-42b6-39d5-0b838c4d05cc', 'Paid', '{"data": {"search/index": "dead"}, "version": 1}', '2026-12-28 02:45:43.648444+00', '2026-12-28 02:45:43.774764+00', 0, NULL, NULL, '2026-12-28 02:45:43.774764+00'),
	(59, 'search-dead', '4ba69201-b946-42b6-39d5-0b838c4d05cc', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:45:43.651021+00', '2026-12-28 02:45:43.774764+00', 0, NULL, NULL, '2026-12-28 02:45:43.774764+00'),
	(60, 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', 'Paid', '{"data": {"ledger": "committed"}, "version": 1}', '2026-12-28 02:45:45.679273+00', '2026-12-28 02:45:45.798031+00', 0, NULL, NULL, '2026-12-28 02:45:45.798031+00');

INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, occurred_at, published_at, retry_count, last_error, next_retry_at) VALUES
	(3, 'discarded', '94708897-ec9d-b864-7dfe-695714c98e46', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2026-12-28 02:44:15.431318+00', '2026-12-28 02:44:15.440535+00', 0, NULL, NULL),
	(4, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:17.512935+00', '2026-12-28 02:44:17.617987+00', 0, NULL, NULL),
	(5, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {"mail": "ok", "ledger": "ok"}, "version": 1}', '2026-12-28 02:44:19.514553+00', '2026-12-28 02:44:19.620126+00', 0, NULL, NULL),
	(6, 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:19.515957+00', '2026-12-28 02:44:19.620126+00', 0, NULL, NULL),
	(7, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:21.517999+00', '2026-12-28 02:44:21.604242+00', 0, NULL, NULL),
	(9, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:23.521581+00', NULL, 0, NULL, NULL),
	(8, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {"mail": "ok", "ledger": "retry"}, "version": 1}', '2026-12-28 02:44:23.520424+00', '2026-12-28 02:44:23.533079+00', 0, NULL, NULL),
	(10, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:25.526454+00', '2026-12-28 02:44:25.631585+00', 0, NULL, NULL),
	(11, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {"mail": "ok", "ledger": "dead"}, "version": 1}', '2026-12-28 02:44:27.529417+00', '2026-12-28 02:44:27.6374+00', 0, NULL, NULL),
	(12, 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:27.531947+00', '2026-12-28 02:44:27.6374+00', 0, NULL, NULL),
	(13, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {"mail": "ok"}, "version": 1}', '2026-12-28 02:44:29.533257+00', '2026-12-28 02:44:29.63988+00', 0, NULL, NULL),
	(14, 'ok', '444bcb3a-3fcf-8389-296c-49467f27e1d6', 'Greeted', '{"data": {}, "version": 1}', '2026-12-28 02:44:29.537426+00', '2026-12-28 02:44:29.63988+00', 0, NULL, NULL),
	(15, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:31.540302+00', '2026-12-28 02:44:31.614363+00', 0, NULL, NULL),
	(17, 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:33.547401+00', NULL, 0, NULL, NULL),
	(16, 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', 'Paid', '{"data": {"mail": "retry", "ledger": "ok"}, "version": 1}', '2026-12-28 02:44:33.545526+00', '2026-12-28 02:44:33.659774+00', 0, NULL, NULL),
	(18, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:35.551792+00', '2026-12-28 02:44:35.657365+00', 0, NULL, NULL),
	(20, 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:37.557493+00', NULL, 0, NULL, NULL),
	(19, 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', 'Paid', '{"data": {"mail": "retry", "ledger": "retry"}, "version": 1}', '2026-12-28 02:44:37.553642+00', '2026-12-28 02:44:37.662728+00', 0, NULL, NULL),
	(21, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:39.559794+00', '2026-12-28 02:44:39.667948+00', 0, NULL, NULL),
	(23, 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:41.568026+00', NULL, 0, NULL, NULL),
	(22, 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', 'Paid', '{"data": {"mail": "retry", "ledger": "dead"}, "version": 1}', '2026-12-28 02:44:41.563868+00', '2026-12-28 02:44:41.628508+00', 0, NULL, NULL),
	(25, 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', 'Greeted', '{"data": {}, "version": 1}', '2026-12-28 02:44:43.57272+00', NULL, 0, NULL, NULL),
	(24, 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', 'Greeted', '{"data": {"mail": "retry"}, "version": 1}', '2026-12-28 02:44:43.571402+00', '2026-12-28 02:44:43.679863+00', 0, NULL, NULL),
	(26, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:45.575487+00', '2026-12-28 02:44:45.83795+00', 0, NULL, NULL),
	(27, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {"mail": "dead", "ledger": "ok"}, "version": 1}', '2026-12-28 02:44:47.733967+00', '2026-12-28 02:44:47.852028+00', 0, NULL, NULL),
	(28, 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:47.737037+00', '2026-12-28 02:44:47.852028+00', 0, NULL, NULL),
	(29, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:49.740696+00', '2026-12-28 02:44:49.845844+00', 0, NULL, NULL),
	(31, 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:51.744091+00', NULL, 0, NULL, NULL),
	(30, 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', 'Paid', '{"data": {"mail": "dead", "ledger": "retry"}, "version": 1}', '2026-12-28 02:44:51.742839+00', '2026-12-28 02:44:51.750693+00', 0, NULL, NULL),
	(32, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:53.74563+00', '2026-12-28 02:44:53.850951+00', 0, NULL, NULL),
	(33, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {"mail": "dead", "ledger": "dead"}, "version": 1}', '2026-12-28 02:44:55.747837+00', '2026-12-28 02:44:55.854262+00', 0, NULL, NULL),
	(34, 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:44:55.74977+00', '2026-12-28 02:44:55.854262+00', 0, NULL, NULL),
	(35, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {"mail": "dead"}, "version": 1}', '2026-12-28 02:44:57.752074+00', '2026-12-28 02:44:57.759794+00', 0, NULL, NULL),
	(36, 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', 'Greeted', '{"data": {}, "version": 1}', '2026-12-28 02:44:57.754615+00', '2026-12-28 02:44:57.860026+00', 0, NULL, NULL),
	(37, 'ordered', 'c934e7c6-da08-a368-04ba-7339c23644b5', 'Ordered', '{"data": {}, "version": 1}', '2026-12-28 02:45:04.055193+00', '2026-12-28 02:45:04.164154+00', 0, NULL, NULL),
	(38, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2026-12-28 02:45:06.058997+00', '2026-12-28 02:45:06.166451+00', 0, NULL, NULL),
	(39, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2026-12-28 02:45:06.061987+00', '2026-12-28 02:45:06.166451+00', 0, NULL, NULL),
	(40, 'cancelled', '38881e0a-2403-9dc2-621e-1d6f86cb71f7', 'Cancelled', '{"data": {}, "version": 1}', '2026-12-28 02:45:08.071072+00', '2026-12-28 02:45:08.177007+00', 0, NULL, NULL),
	(41, 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', 'Refunded', '{"data": {}, "version": 1}', '2026-12-28 02:45:12.368836+00', '2026-12-28 02:45:12.477689+00', 0, NULL, NULL),
	(42, 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', 'Refunded', '{"data": {"narrowed/ledger": "retry"}, "version": 1}', '2026-12-28 02:45:12.372618+00', '2026-12-28 02:45:12.477689+00', 0, NULL, NULL),
	(43, 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', 'Refunded', '{"data": {}, "version": 1}', '2026-12-28 02:45:12.382472+00', '2026-12-28 02:45:12.477689+00', 0, NULL, NULL),
	(44, 'charged', '48aee20d-9477-36a1-8c6e-9d09b526f75a', 'Charged', '{"data": {}, "version": 1}', '2026-12-28 02:45:16.651794+00', '2026-12-28 02:45:16.681526+00', 0, NULL, NULL),
	(45, 'skipped', 'e52e2792-99e9-1283-8f68-9d4380c81f4a', 'Refunded', '{"data": {}, "version": 1}', '2026-12-28 02:45:18.656506+00', '2026-12-28 02:45:18.765922+00', 0, NULL, NULL),
	(46, 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', 'Shipped', '{"data": {}, "version": 1}', '2026-12-28 02:45:23.057621+00', '2026-12-28 02:45:23.162663+00', 0, NULL, NULL),
	(47, 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', 'Shipped', '{"data": {"shrunk/ledger": "committed"}, "version": 1}', '2026-12-28 02:45:23.059961+00', '2026-12-28 02:45:23.162663+00', 0, NULL, NULL),
	(48, 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', 'Shipped', '{"data": {}, "version": 1}', '2026-12-28 02:45:23.064136+00', '2026-12-28 02:45:23.162663+00', 0, NULL, NULL),
	(49, 'missed', '20820bde-05df-43a0-783e-8886c51ace9a', 'Shipped', '{"data": {}, "version": 1}', '2026-12-28 02:45:27.415999+00', '2026-12-28 02:45:27.53699+00', 0, NULL, NULL),
	(50, 'missed', '20820bde-05df-43a0-783e-8886c51ace9a', 'Shipped', '{"data": {}, "version": 1}', '2026-12-28 02:45:27.431361+00', '2026-12-28 02:45:27.53699+00', 0, NULL, NULL),
	(51, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:45:33.62029+00', '2026-12-28 02:45:33.73176+00', 0, NULL, NULL),
	(62, 'paused', 'd13c3f7b-aed5-7676-8b11-a714ef4d90e2', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:45:47.812929+00', NULL, 0, NULL, NULL),
	(63, 'paused', 'd13c3f7b-aed5-7676-8b11-a714ef4d90e2', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:45:47.821416+00', NULL, 0, NULL, NULL),
	(52, 'search-ok', '6b14cc49-4d34-7d65-bc97-b7f5e0f9f943', 'Paid', '{"data": {"search/index": "ok"}, "version": 1}', '2026-12-28 02:45:35.627502+00', '2026-12-28 02:45:35.734476+00', 0, NULL, NULL),
	(53, 'search-ok', '6b14cc49-4d34-7d65-bc97-b7f5e0f9f943', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:45:35.630659+00', '2026-12-28 02:45:35.734476+00', 0, NULL, NULL),
	(54, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:45:37.635269+00', '2026-12-28 02:45:37.74776+00', 0, NULL, NULL),
	(58, 'search-dead', '4ba69201-b946-42b6-39d5-0b838c4d05cc', 'Paid', '{"data": {"search/index": "dead"}, "version": 1}', '2026-12-28 02:45:43.648444+00', '2026-12-28 02:45:43.774764+00', 0, NULL, NULL),
	(59, 'search-dead', '4ba69201-b946-42b6-39d5-0b838c4d05cc', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:45:43.651021+00', '2026-12-28 02:45:43.774764+00', 0, NULL, NULL),
	(61, 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:45:45.684417+00', NULL, 0, NULL, NULL),
	(60, 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', 'Paid', '{"data": {"ledger": "committed"}, "version": 1}', '2026-12-28 02:45:45.679273+00', '2026-12-28 02:45:45.798031+00', 0, NULL, NULL),
	(65, '/shop', '51109f85-e522-8da3-af06-9ae35fe945b7', 'Paid', '{"data": {}, "version": 1, "metadata": {"source": "/shop", "causation_id": "1"}}', '2026-12-28 02:45:49.828806+00', NULL, 0, NULL, NULL),
	(66, 'scheduled', 'f219deb0-263f-89ea-9798-7910048cf7ca', 'Paid', '{"data": {}, "version": 1, "metadata": {"aggregate_key": "moved"}}', '2026-12-28 02:45:50.678826+00', NULL, 0, NULL, NULL),
	(68, 'pending', '7c6c2e5d-48ab-37a0-07cb-f70d3ea25fa4', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:45:59.084571+00', NULL, 0, NULL, NULL),
	(69, 'pending', '7c6c2e5d-48ab-37a0-07cb-f70d3ea25fa4', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:45:59.088143+00', NULL, 0, NULL, NULL),
	(70, 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:46:01.093145+00', NULL, 0, NULL, NULL),
	(55, 'search-retry', '72d9e8cd-cdd7-5ffe-1fe8-1a220d13bc19', 'Paid', '{"data": {"search/index": "retry"}, "version": 1}', '2026-12-28 02:45:39.640387+00', '2026-12-28 02:45:39.749055+00', 0, NULL, NULL),
	(56, 'search-retry', '72d9e8cd-cdd7-5ffe-1fe8-1a220d13bc19', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:45:39.642813+00', '2026-12-28 02:45:39.749055+00', 0, NULL, NULL),
	(57, 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:45:41.645561+00', '2026-12-28 02:45:41.753815+00', 0, NULL, NULL),
	(64, 'paused', 'd13c3f7b-aed5-7676-8b11-a714ef4d90e2', 'Paid', '{"data": {}, "version": 1}', '2026-12-28 02:45:47.823111+00', NULL, 0, NULL, NULL);

INSERT INTO events.outbox_action (id, done_at, verb, operator, about, outbox_ids, subscribers, replayed_since) VALUES
	('36bf76f1-3d06-425f-9bb7-82217c09f474', '2026-12-28 02:44:17.509321+00', 'discard', 'root@vm', 'dead letters', '{3,3}', '{ledger,mail}', NULL),
	('3ddf1529-272e-443c-b529-4b8456f7dd08', '2026-12-28 02:45:31.610154+00', 'replay', 'root@vm', 'reports/totals', '{}', '{}', NULL),
	('3ddf1529-272e-443c-b529-4b8456f7dd08', '2026-12-28 02:45:31.610155+00', 'replay', 'root@vm', 'reports/totals', '{}', '{}', '2026-12-28 01:45:31.548392+00'),
	('5b389f58-8e0c-4182-96e5-2372c2e39bfe', '2026-12-28 02:45:47.804253+00', 'pause', 'root@vm', 'mail', '{}', '{}', NULL),
	('1390b744-3103-4a9f-9651-5a9108f32008', '2026-12-28 02:45:59.032308+00', 'erase', 'root@vm', 'customer/e42575c5-1f3b-8484-a42a-6cadc9f15cbf', '{}', '{}', NULL);

INSERT INTO events.outbox_attempt (outbox_id, subscriber, ended_at, took_us, error, stack, free) VALUES
	(3, 'ledger', '2026-12-28 02:44:15.437453+00', 1110, 'refused', NULL, false),
	(3, 'mail', '2026-12-28 02:44:15.437657+00', 1263, 'refused', NULL, false),
	(8, 'ledger', '2026-12-28 02:44:23.523362+00', 1339, 'busy', NULL, false),
	(11, 'ledger', '2026-12-28 02:44:27.537121+00', 4264, 'refused', NULL, false),
	(16, 'mail', '2026-12-28 02:44:33.549983+00', 1803, 'busy', NULL, false),
	(19, 'mail', '2026-12-28 02:44:37.556633+00', 1088, 'busy', NULL, false),
	(19, 'ledger', '2026-12-28 02:44:37.557586+00', 1838, 'busy', NULL, false),
	(22, 'mail', '2026-12-28 02:44:41.569267+00', 755, 'busy', NULL, false),
	(22, 'ledger', '2026-12-28 02:44:41.572601+00', 3560, 'refused', NULL, false),
	(24, 'mail', '2026-12-28 02:44:43.574656+00', 1080, 'busy', NULL, false),
	(27, 'mail', '2026-12-28 02:44:47.743413+00', 2079, 'refused', NULL, false),
	(30, 'ledger', '2026-12-28 02:44:51.745825+00', 843, 'busy', NULL, false),
	(30, 'mail', '2026-12-28 02:44:51.74613+00', 1069, 'refused', NULL, false),
	(33, 'mail', '2026-12-28 02:44:55.751436+00', 1030, 'refused', NULL, false),
	(33, 'ledger', '2026-12-28 02:44:55.753782+00', 3047, 'refused', NULL, false),
	(35, 'mail', '2026-12-28 02:44:57.758811+00', 3637, 'refused', NULL, false),
	(42, 'narrowed/ledger', '2026-12-28 02:45:12.391+00', 7055, 'busy', NULL, false),
	(47, 'shrunk/ledger', '2026-12-28 02:45:23.073137+00', 3104, 'busy', NULL, false),
	(8, 'ledger', '2026-12-28 02:45:28.410388+00', 3059, 'busy', NULL, false),
	(16, 'mail', '2026-12-28 02:45:38.791935+00', 1918, 'busy', NULL, false),
	(55, 'search/index', '2026-12-28 02:45:39.646946+00', 4088, 'busy', NULL, false),
	(19, 'mail', '2026-12-28 02:45:41.714735+00', 1488, 'busy', NULL, false),
	(58, 'search/index', '2026-12-28 02:45:43.66433+00', 12428, 'refused', NULL, false),
	(19, 'ledger', '2026-12-28 02:45:43.542192+00', 985, 'busy', NULL, false),
	(24, 'mail', '2026-12-28 02:45:44.419945+00', 12859, 'busy', NULL, false),
	(22, 'mail', '2026-12-28 02:45:45.05592+00', 6636, 'busy', NULL, false),
	(60, 'ledger', '2026-12-28 02:45:45.697368+00', 12317, 'busy', NULL, false),
	(30, 'ledger', '2026-12-28 02:45:55.500729+00', 1951, 'busy', NULL, false);

INSERT INTO events.outbox_group (name, number, stamps) VALUES
	('canary', 1, false),
	('narrowed', 2, false),
	('shrunk', 3, false),
	('reports', 4, false),
	('search', 5, false);

INSERT INTO events.outbox_mark (subscriber, block, bits) VALUES
	('search/index', 0, B'0001111111111111111111111111111111111111111111111111111101110000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('shrunk/ledger', 0, B'0000000001000000010010010100000100000000000000110000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('ledger', 0, B'0001111110111111111101111111111011111111111111111111111111111011111000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('narrowed/ledger', 0, B'0000000001000000010010010100000100000000011111000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('canary/ledger', 0, B'0000000001000000010010010100000100000111100000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('shrunk/tracking', 0, B'0000000001000000010010010100000100000000000000111110000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('reports/totals', 0, B'0000000001000000010010010100000100000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000'),
	('mail', 0, B'0001111111111111101101101011111111111111111111111111111111111100000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000');

INSERT INTO events.outbox_meta (singleton, namespace, adopted, adopted_up_to) VALUES
	(true, '7f2f9e3b-270f-40c2-ae9f-fa75c97c32f5', false, NULL);

INSERT INTO events.outbox_migrations (id, version_id, is_applied, tstamp) VALUES
	(1, 0, true, '2026-12-28 02:44:10.805784'),
	(2, 1, true, '2026-12-28 02:44:10.816598'),
	(3, 2, true, '2026-12-28 02:44:10.843777'),
	(4, 3, true, '2026-12-28 02:44:10.849706'),
	(5, 4, true, '2026-12-28 02:44:10.857472'),
	(6, 5, true, '2026-12-28 02:44:10.863022'),
	(7, 6, true, '2026-12-28 02:44:10.864577'),
	(8, 7, true, '2026-12-28 02:44:10.873523'),
	(9, 8, true, '2026-12-28 02:44:10.876475'),
	(10, 9, true, '2026-12-28 02:44:10.879576'),
	(11, 10, true, '2026-12-28 02:44:10.901481'),
	(12, 11, true, '2026-12-28 02:44:10.904518'),
	(13, 12, true, '2026-12-28 02:44:10.919206'),
	(14, 13, true, '2026-12-28 02:44:10.921859'),
	(15, 14, true, '2026-12-28 02:44:10.954332'),
	(16, 15, true, '2026-12-28 02:44:10.999032'),
	(17, 16, true, '2026-12-28 02:44:11.01907'),
	(18, 17, true, '2026-12-28 02:44:11.06938'),
	(19, 18, true, '2026-12-28 02:44:11.081546'),
	(20, 19, true, '2026-12-28 02:44:11.084872'),
	(21, 20, true, '2026-12-28 02:44:11.088795'),
	(22, 21, true, '2026-12-28 02:44:11.112699'),
	(23, 22, true, '2026-12-28 02:44:11.135127'),
	(24, 23, true, '2026-12-28 02:44:11.161234'),
	(25, 24, true, '2026-12-28 02:44:11.162898'),
	(26, 25, true, '2026-12-28 02:44:11.170697');

INSERT INTO events.outbox_minute (minute, worker, counts) VALUES
	('2026-12-28 02:45:00+00', 'b8035a3d-5610-4a39-80c1-6bc6ae39321f', '{"age": {"48": 2, "49": 1, "50": 1, "52": 1}, "took": {"shrunk/ledger": {"46": 1, "50": 1}, "shrunk/tracking": {"40": 1, "44": 1, "48": 1}}, "calls": {"Shipped": {"shrunk/ledger": {"all": 2, "failed": 1}, "shrunk/tracking": {"all": 3}}}, "retries": [63.077439823, 314.37202894, 915.085525449, 3719.908514588, 10850.861218254, 22544.202825716, 46067.488509208, 86431.63621517, 91658.138876687]}'),
	('2026-12-28 02:44:00+00', 'ca2e9b92-0366-4918-b51b-9b44f9e97b47', '{"age": {"42": 4, "43": 4, "44": 17, "45": 8, "46": 3, "47": 2, "48": 5, "49": 3, "50": 2, "51": 2, "52": 2, "53": 1, "68": 2, "69": 2}, "took": {"mail": {"33": 1, "35": 1, "37": 3, "38": 1, "39": 3, "40": 10, "41": 2, "42": 1, "43": 2, "44": 1, "46": 2, "47": 1, "50": 1, "59": 1}, "ledger": {"38": 1, "40": 1, "41": 1, "42": 1, "43": 1, "44": 2, "45": 1, "46": 3, "47": 1, "48": 4, "49": 1, "50": 3, "51": 2, "52": 2, "53": 1, "55": 1, "60": 1}}, "calls": {"Paid": {"mail": {"all": 27, "failed": 7}, "ledger": {"all": 27, "failed": 7}}, "Greeted": {"mail": {"all": 3, "failed": 1}}}, "retries": [60.373729005, 308.51276588, 933.288874293, 3813.985813303, 11680.71078155, 21836.88767049, 46465.810215678, 93804.607536686, 94301.052397792], "published": 28}'),
	('2026-12-28 02:45:00+00', '45c56379-504f-4ad9-a56f-e9de726fe2d9', '{"age": {"46": 1}, "took": {"canary/ledger": {"49": 1}}, "calls": {"Ordered": {"canary/ledger": {"all": 1}}}, "retries": [65.094463714, 317.611405334, 965.953457641, 3602.208718881, 11337.063605639, 22146.762548845, 46408.265328878, 86484.966045631, 91687.610418897]}'),
	('2026-12-28 02:45:00+00', 'd6cadae8-daae-42b6-9ade-d083867db83f', '{"age": {"53": 1, "55": 1}, "took": {"shrunk/tracking": {"45": 1, "53": 1}}, "calls": {"Shipped": {"shrunk/tracking": {"all": 2}}}, "retries": [63.106634075, 316.241683654, 918.722717383, 3831.868589911, 11208.657527002, 23542.172035492, 43326.868710653, 88028.307637838, 90330.705354144]}'),
	('2026-12-28 02:45:00+00', '1bd9bc6d-744f-4be0-ad98-009d0dc89d3e', '{"age": {"43": 1, "53": 1}, "took": {"narrowed/ledger": {"50": 1, "54": 1}}, "calls": {"Refunded": {"narrowed/ledger": {"all": 2, "failed": 1}}}, "retries": [62.153122075, 317.642591091, 901.604529251, 3946.058665703, 11029.38677907, 22974.088488348, 46211.077115902, 89699.720074569, 92374.653794708]}'),
	('2026-12-28 02:45:00+00', '040d7910-015c-4b12-ad24-97747ab2e3fb', '{"age": {"52": 1}, "took": {"narrowed/ledger": {"52": 1}}, "calls": {"Charged": {"narrowed/ledger": {"all": 1}}}, "retries": [62.106042492, 326.601994024, 958.576086867, 3842.497513036, 11428.977405462, 21605.205625891, 45581.927104807, 90456.301035832, 94603.465954948]}'),
	('2026-12-28 02:45:00+00', 'c40d87cc-0466-4e40-bfe4-e1bffc64819d', '{"age": {"100": 1, "101": 1, "102": 2, "103": 1}, "took": {"reports/totals": {"49": 1, "50": 3, "52": 1}}, "calls": {"Paid": {"reports/totals": {"all": 5}}}, "retries": [60.271330735, 309.324155505, 971.903252796, 3687.050110838, 11203.989309016, 21729.838257799, 45070.734152872, 87308.380786298, 89020.748354132]}'),
	('2026-12-28 02:45:00+00', '59fac90b-64eb-4c64-9b9d-dbef7db04986', '{"age": {"44": 2, "45": 1, "46": 2, "49": 1, "50": 1, "54": 1, "100": 5, "101": 6, "102": 6, "103": 4, "104": 7}, "took": {"search/index": {"35": 1, "38": 1, "39": 1, "40": 1, "41": 1, "43": 1, "44": 2, "46": 1, "47": 4, "48": 2, "49": 5, "50": 2, "51": 5, "52": 1, "53": 2, "54": 5, "55": 1}}, "calls": {"Paid": {"search/index": {"all": 36, "failed": 2}}}, "retries": [64.232553484, 301.163433288, 977.926157156, 3805.835933694, 11235.620161102, 22443.200623522, 47144.582041833, 91358.05507266, 89363.409195063]}'),
	('2026-12-28 02:45:00+00', 'ca2e9b92-0366-4918-b51b-9b44f9e97b47', '{"age": {"44": 1, "45": 2, "46": 2, "47": 4, "48": 6, "49": 5, "51": 3, "52": 6, "53": 4, "54": 2, "55": 4, "56": 2, "57": 1, "61": 1}, "took": {"mail": {"39": 1, "40": 1, "41": 2, "42": 2, "43": 1, "44": 2, "45": 2, "46": 1, "47": 4, "48": 3, "50": 3, "51": 3, "52": 3, "53": 2, "54": 1}, "ledger": {"38": 1, "39": 1, "43": 1, "45": 1, "46": 1, "47": 1, "48": 3, "50": 1, "51": 1, "52": 1, "53": 2, "54": 1, "55": 1, "56": 1, "58": 1, "59": 1}}, "calls": {"Paid": {"mail": {"all": 14, "failed": 3}, "ledger": {"all": 19, "failed": 5}}, "Charged": {"mail": {"all": 1}}, "Greeted": {"mail": {"all": 3, "failed": 2}}, "Ordered": {"mail": {"all": 1}}, "Shipped": {"mail": {"all": 5}}, "Refunded": {"mail": {"all": 4}}, "Cancelled": {"mail": {"all": 3}}}, "retries": [60.373729005, 308.51276588, 933.288874293, 3813.985813303, 11680.71078155, 21836.88767049, 46465.810215678, 93804.607536686, 94301.052397792], "published": 26}');

INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at) VALUES
	(11, 'ledger', 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', false, 10, 'refused', 'infinity'),
	(22, 'ledger', 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', false, 10, 'refused', 'infinity'),
	(27, 'mail', 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', false, 10, 'refused', 'infinity'),
	(30, 'mail', 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', false, 10, 'refused', 'infinity'),
	(33, 'mail', 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', false, 10, 'refused', 'infinity'),
	(33, 'ledger', 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', false, 10, 'refused', 'infinity'),
	(35, 'mail', 'dead', 'f58e6a50-6c76-fc2c-90a7-d29cbc631c2f', false, 10, 'refused', 'infinity'),
	(43, 'narrowed/ledger', 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', false, 10, 'the subscriber lacked this event when it stopped subscribing to the type; the event comes when it subscribes again', 'infinity'),
	(42, 'narrowed/ledger', 'refunded', 'ad32204f-ca18-2b86-2a5f-97a5534c03a2', false, 10, 'the subscriber lacked this event when it stopped subscribing to the type; the event comes when it subscribes again', 'infinity'),
	(47, 'shrunk/ledger', 'shipped', '8407efe4-e76e-8849-0995-5a5e7293661e', false, 1, 'busy', '2026-12-28 02:46:26.690182+00'),
	(8, 'ledger', 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', false, 2, 'busy', '2026-12-28 02:50:30.802394+00'),
	(3, 'reports/totals', 'discarded', '94708897-ec9d-b864-7dfe-695714c98e46', true, 0, NULL, '2026-12-28 02:45:31.593543+00'),
	(4, 'reports/totals', 'between', '2942c466-ae98-5c4f-e2d8-cc9d0c801501', true, 0, NULL, '2026-12-28 02:45:31.593543+00'),
	(5, 'reports/totals', 'ok-ok', 'e62ef8ef-0b58-ba8d-0ec2-a630f419117d', true, 0, NULL, '2026-12-28 02:45:31.593543+00'),
	(8, 'reports/totals', 'ok-retry', '18db1232-fcf7-47ce-42ff-0ab5b7a3b0d7', true, 0, NULL, '2026-12-28 02:45:31.593543+00'),
	(11, 'reports/totals', 'ok-dead', '63ec3e02-40c7-2890-28f5-4e7094342bdb', true, 0, NULL, '2026-12-28 02:45:31.593543+00'),
	(16, 'reports/totals', 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', true, 0, NULL, '2026-12-28 02:45:31.593543+00'),
	(19, 'reports/totals', 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', true, 0, NULL, '2026-12-28 02:45:31.593543+00'),
	(22, 'reports/totals', 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', true, 0, NULL, '2026-12-28 02:45:31.593543+00'),
	(27, 'reports/totals', 'dead-ok', '970ee2ec-3cc2-aaff-ed6c-fce9ee075456', true, 0, NULL, '2026-12-28 02:45:31.593543+00'),
	(30, 'reports/totals', 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', true, 0, NULL, '2026-12-28 02:45:31.593543+00'),
	(33, 'reports/totals', 'dead-dead', '74234799-43b4-ae61-438f-150d247c2f81', true, 0, NULL, '2026-12-28 02:45:31.593543+00'),
	(16, 'mail', 'retry-ok', '50ed6011-1277-5ea7-1a27-76f74a130095', false, 2, 'busy', '2026-12-28 02:50:44.231134+00'),
	(55, 'search/index', 'search-retry', '72d9e8cd-cdd7-5ffe-1fe8-1a220d13bc19', false, 1, 'busy', '2026-12-28 02:46:41.273595+00'),
	(19, 'mail', 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', false, 2, 'busy', '2026-12-28 02:50:55.879939+00'),
	(19, 'ledger', 'retry-retry', 'e7befa8c-c517-e8de-f82b-364b24d36d0e', false, 2, 'busy', '2026-12-28 02:51:04.691627+00'),
	(58, 'search/index', 'search-dead', '4ba69201-b946-42b6-39d5-0b838c4d05cc', false, 10, 'refused', 'infinity'),
	(24, 'mail', 'retry', '165e6d21-e0a2-cc9e-bb32-ca05f90e0fa7', false, 2, 'busy', '2026-12-28 02:51:11.09318+00'),
	(22, 'mail', 'retry-dead', 'a9565174-69f5-3d19-614d-cbb8160fec41', false, 2, 'busy', '2026-12-28 02:51:12.099827+00'),
	(60, 'ledger', 'receipt', '1e11b989-ba2f-5e16-1cda-d604bf3de90b', false, 1, 'busy', '2026-12-28 02:46:48.578377+00'),
	(30, 'ledger', 'dead-retry', '8f2238cf-cc32-aa9b-c90b-0427dc647a5b', false, 2, 'busy', '2026-12-28 02:51:19.38473+00');

INSERT INTO events.outbox_period (subscriber, number, group_name, since, served, awaited, unread, published_from, unpublished) VALUES
	('canary/ledger', 1, 'canary', '2026-12-28 02:45:02.035679+00', '{Ordered}', '{Cancelled}', '{[37,)}', '2026-12-28 02:44:59.871181+00', NULL),
	('narrowed/ledger', 1, 'narrowed', '2026-12-28 02:45:14.531596+00', '{Charged}', '{}', '{[43,)}', '2026-12-28 02:45:10.281632+00', NULL);

INSERT INTO events.outbox_receipt (outbox_id, subscriber) VALUES
	(47, 'shrunk/ledger'),
	(60, 'ledger');

INSERT INTO events.outbox_received (source, id, received_at) VALUES
	('/shop', '1', '2026-12-28 02:45:49.828806+00');

INSERT INTO events.outbox_replica (worker, session_pid, reported_at, expires_at, report) VALUES
	('37757cd5-c77b-4f1d-ad37-bac312e5a2fb', 32750, '2026-12-28 02:44:11.463067+00', NULL, '{"host": "vm", "audit": true, "group": "", "program": "writer", "version": "devel", "process_id": 32735, "subscribers": "ledger\nmail", "subscriptions": 3519530736}'),
	('1c19d049-83d3-4663-807e-f6147ba391aa', 2214, '2026-12-28 02:44:59.905257+00', NULL, '{"host": "vm", "group": "canary", "program": "writer", "version": "devel", "process_id": 32735, "subscribers": "ledger", "subscriptions": 2746604539}'),
	('94332826-9ab9-49df-813a-0aaeb50a7e48', 2460, '2026-12-28 02:45:02.050004+00', NULL, '{"host": "vm", "group": "canary", "program": "writer", "version": "devel", "process_id": 32735, "subscribers": "ledger", "subscriptions": 2932177267}'),
	('57696dc0-4604-44e0-99e6-61f01c6347a7', 3397, '2026-12-28 02:45:10.360323+00', NULL, '{"host": "vm", "group": "narrowed", "program": "writer", "version": "devel", "process_id": 32735, "subscribers": "ledger", "subscriptions": 1094359268}'),
	('607cf3c7-4185-45db-ba2d-594f41d2a6e9', 3503, '2026-12-28 02:45:14.635459+00', NULL, '{"host": "vm", "group": "narrowed", "program": "writer", "version": "devel", "process_id": 32735, "subscribers": "ledger", "subscriptions": 1276182650}'),
	('c25f1b0a-209e-44c0-9d4a-9aca93d501f7', 3756, '2026-12-28 02:45:21.048988+00', NULL, '{"host": "vm", "group": "shrunk", "program": "writer", "version": "devel", "process_id": 32735, "subscribers": "ledger\ntracking", "subscriptions": 3638389395}'),
	('b960c294-7b8d-4da5-8fb1-c5a4c5dd868f', 3899, '2026-12-28 02:45:25.407535+00', NULL, '{"host": "vm", "group": "shrunk", "program": "writer", "version": "devel", "process_id": 32735, "subscribers": "tracking", "subscriptions": 2457588859}'),
	('7a824cb7-53dc-4dee-9770-a2d2e1caae1a', 4000, '2026-12-28 02:45:29.852523+00', NULL, '{"host": "vm", "group": "reports", "program": "writer", "version": "devel", "process_id": 32735, "subscribers": "totals", "subscriptions": 1620691425}'),
	('541f39b2-dd54-43d2-b803-f38bdc8358f9', 4059, '2026-12-28 02:45:31.834957+00', NULL, '{"host": "vm", "group": "search", "program": "writer", "version": "devel", "process_id": 32735, "subscribers": "index", "subscriptions": 2042245045}');

INSERT INTO events.outbox_scheduled (key, due_at, scheduled_at, aggregate_type, aggregate_id, event_type, payload, retry_at, last_error) VALUES
	('later', '2999-01-01 00:00:00+00', '2026-12-28 02:45:49.845046+00', 'scheduled', 'f3e79cfa-7469-8983-ac84-4fa92282d9c1', 'Paid', '{"data": {}, "version": 1, "metadata": {"aggregate_key": "later"}}', NULL, NULL),
	('much later', '3999-01-01 00:00:00+00', '2026-12-28 02:45:49.845149+00', 'scheduled', '6cb7d515-6356-8800-85b4-13b4e38bbaa4', 'Paid', '{"data": {}, "version": 1, "metadata": {"aggregate_key": "much later"}}', NULL, NULL);

INSERT INTO events.outbox_subscriber (name, paused_at, group_name, types, patterns, since, walked, missing_since, erasures, withheld, unread, anchor_id, anchor_at, swept, claims, received) VALUES
	('canary/ledger', NULL, 'canary', '{Ordered}', '{Ordered}', '2026-12-28 02:44:59.871181+00', NULL, NULL, 2, '{}', '{[41,)}', 40, '2026-12-28 02:45:08.071072+00', NULL, false, '{"Ordered": true}'),
	('search/index', NULL, 'search', '{Paid}', '{Paid}', '-infinity', NULL, NULL, 2, '{}', '{[56,57),[60,)}', 59, '2026-12-28 02:45:43.651021+00', NULL, false, '{"Paid": true}'),
	('shrunk/ledger', NULL, 'shrunk', '{Shipped}', '{Shipped}', '2026-12-28 02:45:20.967757+00', NULL, '2026-12-28 02:45:25.342988+00', 2, '{}', '{[48,)}', 48, '2026-12-28 02:45:23.064136+00', NULL, false, '{"Shipped": true}'),
	('shrunk/tracking', NULL, 'shrunk', '{Shipped}', '{Shipped}', '2026-12-28 02:45:20.977438+00', NULL, NULL, 2, '{}', '{[51,)}', 50, '2026-12-28 02:45:27.431361+00', NULL, false, '{"Shipped": true}'),
	('mail', '2026-12-28 02:45:47.802271+00', '', '{*}', '{%}', 'infinity', NULL, NULL, 2, '{}', '{[17,18),[20,24),[25,26),[62,)}', 67, '2026-12-28 02:45:56.86654+00', NULL, false, '{"*": true}'),
	('narrowed/ledger', NULL, 'narrowed', '{Charged}', '{Charged}', '2026-12-28 02:45:10.281632+00', NULL, NULL, 2, '{}', '{[46,)}', 45, '2026-12-28 02:45:18.656506+00', NULL, false, '{"Charged": true}'),
	('ledger', NULL, '', '{Paid}', '{Paid}', 'infinity', NULL, NULL, 2, '{}', '{[9,10),[20,21),[31,32),[61,62),[68,)}', 67, '2026-12-28 02:45:56.86654+00', NULL, false, '{"Paid": true}'),
	('reports/totals', NULL, 'reports', '{Paid}', '{Paid}', '2026-12-28 02:45:29.742687+00', NULL, NULL, 2, '{}', '{[51,)}', 50, '2026-12-28 02:45:27.431361+00', NULL, false, '{"Paid": true}');

INSERT INTO events.outbox_subscription (subscriber, recorded_at, registered_at, forgotten_at, name, group_name, types, received, shared, published_from, unread, maybe_unread, owed, maybe_owed, unclaimed) VALUES
	('mail', '2026-12-28 02:44:11.403044+00', '2026-12-28 02:44:11.396239+00', NULL, 'mail', '', '{}', NULL, false, '2026-12-28 02:44:11.396239+00', '{(,)}', '{}', '{}', '{}', '{}'),
	('ledger', '2026-12-28 02:44:11.405523+00', '2026-12-28 02:44:11.396239+00', NULL, 'ledger', '', '{}', NULL, false, '2026-12-28 02:44:11.396239+00', '{(,)}', '{}', '{}', '{}', '{}'),
	('mail', '2026-12-28 02:44:11.42555+00', '2026-12-28 02:44:11.411076+00', NULL, 'mail', '', '{*}', '{"*": true}', false, '2026-12-28 02:44:11.411076+00', '{(,)}', '{}', '{}', '{}', '{}'),
	('ledger', '2026-12-28 02:44:11.426462+00', '2026-12-28 02:44:11.411076+00', NULL, 'ledger', '', '{Paid}', '{"Paid": true}', false, '2026-12-28 02:44:11.411076+00', '{(,)}', '{}', '{}', '{}', '{}'),
	('canary/ledger', '2026-12-28 02:44:59.86012+00', '2026-12-28 02:44:59.856977+00', NULL, 'canary/ledger', 'canary', '{}', NULL, false, '2026-12-28 02:44:11.396239+00', '{(,)}', '{}', '{}', '{}', '{}'),
	('canary/ledger', '2026-12-28 02:44:59.878909+00', '2026-12-28 02:44:59.872954+00', NULL, 'canary/ledger', 'canary', '{Ordered}', '{"Ordered": true}', false, '2026-12-28 02:44:59.871181+00', '{[9,32),[37,)}', '{}', '{}', '{}', '{}'),
	('narrowed/ledger', '2026-12-28 02:45:10.255465+00', '2026-12-28 02:45:10.25045+00', NULL, 'narrowed/ledger', 'narrowed', '{}', NULL, false, '2026-12-28 02:44:11.396239+00', '{(,)}', '{}', '{}', '{}', '{}'),
	('narrowed/ledger', '2026-12-28 02:45:10.297407+00', '2026-12-28 02:45:10.286827+00', NULL, 'narrowed/ledger', 'narrowed', '{Charged,Refunded}', '{"Charged": true, "Refunded": true}', false, '2026-12-28 02:45:10.281632+00', '{[9,32),[41,)}', '{}', '{}', '{}', '{}'),
	('narrowed/ledger', '2026-12-28 02:45:14.557205+00', '2026-12-28 02:45:14.531596+00', NULL, 'narrowed/ledger', 'narrowed', '{Charged}', '{"Charged": true}', false, '2026-12-28 02:45:10.281632+00', '{[43,)}', '{}', '{[42,43)}', '{}', '{}'),
	('shrunk/ledger', '2026-12-28 02:45:20.956043+00', '2026-12-28 02:45:20.945786+00', NULL, 'shrunk/ledger', 'shrunk', '{}', NULL, false, '2026-12-28 02:44:11.396239+00', '{(,)}', '{}', '{}', '{}', '{}'),
	('shrunk/tracking', '2026-12-28 02:45:20.976017+00', '2026-12-28 02:45:20.945786+00', NULL, 'shrunk/tracking', 'shrunk', '{}', NULL, false, '2026-12-28 02:44:11.396239+00', '{(,)}', '{}', '{}', '{}', '{}'),
	('shrunk/ledger', '2026-12-28 02:45:20.998804+00', '2026-12-28 02:45:20.980571+00', NULL, 'shrunk/ledger', 'shrunk', '{Shipped}', '{"Shipped": true}', false, '2026-12-28 02:45:20.967757+00', '{[9,32),[46,)}', '{}', '{}', '{}', '{}'),
	('shrunk/tracking', '2026-12-28 02:45:20.99973+00', '2026-12-28 02:45:20.980571+00', NULL, 'shrunk/tracking', 'shrunk', '{Shipped}', '{"Shipped": true}', false, '2026-12-28 02:45:20.977438+00', '{[9,32),[46,)}', '{}', '{}', '{}', '{}'),
	('reports/totals', '2026-12-28 02:45:29.72217+00', '2026-12-28 02:45:29.706742+00', NULL, 'reports/totals', 'reports', '{}', NULL, false, '2026-12-28 02:44:11.396239+00', '{(,)}', '{}', '{}', '{}', '{}'),
	('reports/totals', '2026-12-28 02:45:29.776092+00', '2026-12-28 02:45:29.75581+00', NULL, 'reports/totals', 'reports', '{Paid}', '{"Paid": true}', false, '2026-12-28 02:45:29.742687+00', '{[9,32),[51,)}', '{}', '{}', '{}', '{}'),
	('search/index', '2026-12-28 02:45:31.751058+00', '2026-12-28 02:45:31.744358+00', NULL, 'search/index', 'search', '{}', NULL, false, '2026-12-28 02:44:11.396239+00', '{(,)}', '{}', '{}', '{}', '{}'),
	('search/index', '2026-12-28 02:45:31.77461+00', '2026-12-28 02:45:31.760496+00', NULL, 'search/index', 'search', '{Paid}', '{"Paid": true}', false, '2026-12-28 01:45:31.619846+00', '{[-9223372036854775806,)}', '{}', '{}', '{}', '{}');

INSERT INTO events.outbox_type (event_type, aggregate_types, publishers, versions, subscribers, seen_at) VALUES
	('Greeted', '{dead,ok,retry}', '{}', '{1}', '{mail}', '2026-12-28 02:45:01.3581+00'),
	('Cancelled', '{cancelled}', '{}', '{1}', '{mail}', '2026-12-28 02:45:06.355422+00'),
	('Ordered', '{ordered}', '{}', '{1}', '{mail,canary/ledger}', '2026-12-28 02:45:06.355422+00'),
	('Charged', '{charged}', '{}', '{1}', '{mail,narrowed/ledger}', '2026-12-28 02:45:21.356574+00'),
	('Refunded', '{refunded,skipped}', '{}', '{1}', '{mail,narrowed/ledger}', '2026-12-28 02:45:21.356574+00'),
	('Shipped', '{missed,shipped}', '{}', '{1}', '{mail,shrunk/tracking}', '2026-12-28 02:45:31.364848+00'),
	('Paid', '{/shop,archived,between,customer,dead-dead,dead-ok,dead-retry,discarded,ok-dead,ok-ok}', '{/shop}', '{1}', '{mail,ledger,reports/totals,search/index}', '2026-12-28 02:45:59.082319+00');

INSERT INTO public.calls (n, subscriber, event_id, public_id, outcome) VALUES
	(1, 'ledger', 1, 'baa7a5b6-0b22-51d0-aa38-ca91d24426eb', 'ok'),
	(2, 'mail', 1, 'baa7a5b6-0b22-51d0-aa38-ca91d24426eb', 'ok'),
	(3, 'ledger', 2, 'e3970d82-93fd-590b-bc48-1e8ff6528cc1', 'ok'),
	(4, 'mail', 2, 'e3970d82-93fd-590b-bc48-1e8ff6528cc1', 'ok'),
	(5, 'ledger', 3, 'd9e20ad5-d8b7-5039-8e62-ba261b449da9', 'dead'),
	(6, 'mail', 3, 'd9e20ad5-d8b7-5039-8e62-ba261b449da9', 'dead'),
	(7, 'mail', 4, '914346e5-b24c-524a-a35f-afa2f535d11e', 'ok'),
	(8, 'ledger', 4, '914346e5-b24c-524a-a35f-afa2f535d11e', 'ok'),
	(9, 'ledger', 5, 'c62d21f1-ebf0-592d-88ff-f1da4a3523d6', 'ok'),
	(10, 'mail', 5, 'c62d21f1-ebf0-592d-88ff-f1da4a3523d6', 'ok'),
	(11, 'mail', 6, '77452f58-8899-5693-95cb-113b7ce9fafc', 'ok'),
	(12, 'ledger', 6, '77452f58-8899-5693-95cb-113b7ce9fafc', 'ok'),
	(13, 'ledger', 7, '4d09531c-155f-5132-9e2b-5511c7383c1f', 'ok'),
	(14, 'mail', 7, '4d09531c-155f-5132-9e2b-5511c7383c1f', 'ok'),
	(15, 'ledger', 8, '14ac9f31-3ef9-5e7c-b82e-0d6e38b51e80', 'retry'),
	(16, 'mail', 8, '14ac9f31-3ef9-5e7c-b82e-0d6e38b51e80', 'ok'),
	(17, 'mail', 9, 'daad2f9f-076d-5590-ae94-30c9390ba39f', 'ok'),
	(18, 'mail', 10, 'd4d36fde-d6a5-5aee-b5ba-b1585af86617', 'ok'),
	(19, 'ledger', 10, 'd4d36fde-d6a5-5aee-b5ba-b1585af86617', 'ok'),
	(20, 'ledger', 11, 'e96d12a8-8adb-5163-88e6-5cf9bf88d4b9', 'dead'),
	(21, 'mail', 11, 'e96d12a8-8adb-5163-88e6-5cf9bf88d4b9', 'ok'),
	(22, 'mail', 12, '09cff408-3f61-5c56-822b-da2b7ad6b483', 'ok'),
	(23, 'ledger', 12, '09cff408-3f61-5c56-822b-da2b7ad6b483', 'ok'),
	(24, 'mail', 13, 'd2bc85c3-17af-5465-822c-73ef6914c3e9', 'ok'),
	(25, 'mail', 14, '6c998ae5-4015-53c1-a104-0394fe7f0d1a', 'ok'),
	(26, 'ledger', 15, '1741b532-eb0c-58cd-b004-bda569116874', 'ok'),
	(27, 'mail', 15, '1741b532-eb0c-58cd-b004-bda569116874', 'ok'),
	(28, 'ledger', 16, '96f87b44-1456-5cd7-bae8-7af7f1f8816f', 'ok'),
	(29, 'mail', 16, '96f87b44-1456-5cd7-bae8-7af7f1f8816f', 'retry'),
	(30, 'ledger', 17, '026930a2-f68d-5270-816b-2059230596f4', 'ok'),
	(31, 'mail', 18, '2c105377-b63a-5cde-9120-7ccd9bfadb23', 'ok'),
	(32, 'ledger', 18, '2c105377-b63a-5cde-9120-7ccd9bfadb23', 'ok'),
	(33, 'mail', 19, '4ce517c3-2f5d-5331-88b9-e3f05c042dca', 'retry'),
	(34, 'ledger', 19, '4ce517c3-2f5d-5331-88b9-e3f05c042dca', 'retry'),
	(35, 'mail', 21, 'ab00c0e7-0115-53d3-a3e0-1a7b8a8d4188', 'ok'),
	(36, 'ledger', 21, 'ab00c0e7-0115-53d3-a3e0-1a7b8a8d4188', 'ok'),
	(37, 'mail', 22, 'ef4fc375-9256-5506-9e47-f4546421fefd', 'retry'),
	(38, 'ledger', 22, 'ef4fc375-9256-5506-9e47-f4546421fefd', 'dead'),
	(39, 'ledger', 23, '61956a4a-231a-5290-a195-f9abb3b5bdb0', 'ok'),
	(40, 'mail', 24, '2e5b4ebb-c70e-568d-a370-576531ffbc97', 'retry'),
	(41, 'ledger', 26, '6597ea03-86c6-504f-9c09-cf71ae9a69c6', 'ok'),
	(42, 'mail', 26, '6597ea03-86c6-504f-9c09-cf71ae9a69c6', 'ok'),
	(43, 'ledger', 27, '8d3fd023-8a32-5db1-9466-b950e533515f', 'ok'),
	(44, 'mail', 27, '8d3fd023-8a32-5db1-9466-b950e533515f', 'dead'),
	(45, 'mail', 28, '6ad49ba3-d27e-5112-87a2-64d333941687', 'ok'),
	(46, 'ledger', 28, '6ad49ba3-d27e-5112-87a2-64d333941687', 'ok'),
	(47, 'ledger', 29, '2134b5eb-9559-5ede-a764-e22efa94d453', 'ok'),
	(48, 'mail', 29, '2134b5eb-9559-5ede-a764-e22efa94d453', 'ok'),
	(49, 'ledger', 30, '3e1d6929-28b5-5d19-8e39-7e1634b535e7', 'retry'),
	(50, 'mail', 30, '3e1d6929-28b5-5d19-8e39-7e1634b535e7', 'dead'),
	(51, 'mail', 31, '812a382d-25b9-51e6-8796-04ac48f5f1ab', 'ok'),
	(52, 'mail', 32, '91a6a468-494f-5ce6-a60a-8f3bfdc55b6e', 'ok'),
	(53, 'ledger', 32, '91a6a468-494f-5ce6-a60a-8f3bfdc55b6e', 'ok'),
	(54, 'mail', 33, 'edce797c-b801-5ce2-9b5c-4c309aac10b2', 'dead'),
	(55, 'ledger', 33, 'edce797c-b801-5ce2-9b5c-4c309aac10b2', 'dead'),
	(56, 'mail', 34, '28abfeab-8555-56bb-91fd-dedb5434ea8f', 'ok'),
	(57, 'ledger', 34, '28abfeab-8555-56bb-91fd-dedb5434ea8f', 'ok'),
	(58, 'mail', 35, '2b078ab4-3997-5c0d-bf29-1c6369991625', 'dead'),
	(59, 'mail', 36, '8d5ec6a2-a578-5cf6-9413-c9cb859d207d', 'ok'),
	(60, 'canary/ledger', 37, '1b5c4cae-88a4-5de3-90a5-67c32701aad6', 'ok'),
	(61, 'mail', 37, '1b5c4cae-88a4-5de3-90a5-67c32701aad6', 'ok'),
	(62, 'mail', 38, '61f5696b-48a4-58ff-bdd6-a6801ec08c6c', 'ok'),
	(63, 'mail', 39, '364889bd-6ac5-5b22-99e9-05ee79b94a16', 'ok'),
	(64, 'mail', 40, 'e8e85f53-9e66-5365-b563-27296b4a61fe', 'ok'),
	(65, 'narrowed/ledger', 41, '37bfc910-c5f1-5dd5-ba32-9d9587eebe13', 'ok'),
	(66, 'mail', 41, '37bfc910-c5f1-5dd5-ba32-9d9587eebe13', 'ok'),
	(67, 'narrowed/ledger', 42, '77de66af-07cf-5892-865a-53644dc7a73e', 'retry'),
	(68, 'mail', 42, '77de66af-07cf-5892-865a-53644dc7a73e', 'ok'),
	(69, 'mail', 43, 'e755e7b3-94b3-54a0-ac3e-f79aaa567572', 'ok'),
	(70, 'narrowed/ledger', 44, '135e47e5-5deb-5e82-a837-7ffd9c42aa63', 'ok'),
	(71, 'mail', 44, '135e47e5-5deb-5e82-a837-7ffd9c42aa63', 'ok'),
	(72, 'mail', 45, '8b9bd5ea-1e0c-50ee-a88e-1180ef1602eb', 'ok'),
	(73, 'mail', 46, '2bc88559-e651-5a59-b6a9-20716ba80c7d', 'ok'),
	(74, 'shrunk/tracking', 46, '2bc88559-e651-5a59-b6a9-20716ba80c7d', 'ok'),
	(75, 'shrunk/ledger', 46, '2bc88559-e651-5a59-b6a9-20716ba80c7d', 'ok'),
	(76, 'mail', 47, 'd585075a-f571-5fbc-a7b7-010bc84187ee', 'ok'),
	(77, 'shrunk/tracking', 47, 'd585075a-f571-5fbc-a7b7-010bc84187ee', 'ok'),
	(78, 'mail', 48, '1b0efeaf-e1e4-5a1c-a400-de1af3f83d64', 'ok'),
	(79, 'shrunk/tracking', 48, '1b0efeaf-e1e4-5a1c-a400-de1af3f83d64', 'ok'),
	(80, 'shrunk/ledger', 47, 'd585075a-f571-5fbc-a7b7-010bc84187ee', 'committed'),
	(81, 'mail', 49, '6fa2ff7d-4409-540e-b061-79f653b4f8a0', 'ok'),
	(82, 'shrunk/tracking', 49, '6fa2ff7d-4409-540e-b061-79f653b4f8a0', 'ok'),
	(83, 'shrunk/tracking', 50, '257813f1-40f1-5997-b48e-bf882bd30723', 'ok'),
	(84, 'mail', 50, '257813f1-40f1-5997-b48e-bf882bd30723', 'ok'),
	(85, 'ledger', 8, '14ac9f31-3ef9-5e7c-b82e-0d6e38b51e80', 'retry'),
	(91, 'search/index', 8, '14ac9f31-3ef9-5e7c-b82e-0d6e38b51e80', 'ok'),
	(92, 'search/index', 3, 'd9e20ad5-d8b7-5039-8e62-ba261b449da9', 'ok'),
	(93, 'search/index', 4, '914346e5-b24c-524a-a35f-afa2f535d11e', 'ok'),
	(94, 'search/index', 5, 'c62d21f1-ebf0-592d-88ff-f1da4a3523d6', 'ok'),
	(95, 'search/index', 11, 'e96d12a8-8adb-5163-88e6-5cf9bf88d4b9', 'ok'),
	(96, 'search/index', 16, '96f87b44-1456-5cd7-bae8-7af7f1f8816f', 'ok'),
	(97, 'search/index', 19, '4ce517c3-2f5d-5331-88b9-e3f05c042dca', 'ok'),
	(98, 'search/index', 27, '8d3fd023-8a32-5db1-9466-b950e533515f', 'ok'),
	(99, 'search/index', 22, 'ef4fc375-9256-5506-9e47-f4546421fefd', 'ok'),
	(100, 'search/index', 30, '3e1d6929-28b5-5d19-8e39-7e1634b535e7', 'ok'),
	(101, 'search/index', 33, 'edce797c-b801-5ce2-9b5c-4c309aac10b2', 'ok'),
	(102, 'search/index', 7, '4d09531c-155f-5132-9e2b-5511c7383c1f', 'ok'),
	(103, 'search/index', 9, 'daad2f9f-076d-5590-ae94-30c9390ba39f', 'ok'),
	(104, 'search/index', 6, '77452f58-8899-5693-95cb-113b7ce9fafc', 'ok'),
	(105, 'search/index', 12, '09cff408-3f61-5c56-822b-da2b7ad6b483', 'ok');
INSERT INTO public.calls (n, subscriber, event_id, public_id, outcome) VALUES
	(108, 'search/index', 28, '6ad49ba3-d27e-5112-87a2-64d333941687', 'ok'),
	(111, 'search/index', 10, 'd4d36fde-d6a5-5aee-b5ba-b1585af86617', 'ok'),
	(113, 'search/index', 15, '1741b532-eb0c-58cd-b004-bda569116874', 'ok'),
	(114, 'search/index', 18, '2c105377-b63a-5cde-9120-7ccd9bfadb23', 'ok'),
	(115, 'search/index', 21, 'ab00c0e7-0115-53d3-a3e0-1a7b8a8d4188', 'ok'),
	(116, 'search/index', 26, '6597ea03-86c6-504f-9c09-cf71ae9a69c6', 'ok'),
	(117, 'search/index', 29, '2134b5eb-9559-5ede-a764-e22efa94d453', 'ok'),
	(118, 'search/index', 32, '91a6a468-494f-5ce6-a60a-8f3bfdc55b6e', 'ok'),
	(119, 'search/index', 51, '3decf796-4bd9-5f67-bd4a-bb0e88ddbbbb', 'ok'),
	(125, 'mail', 53, 'bb5ccc2a-4f8c-5d40-9bed-0a14d4573fe0', 'ok'),
	(134, 'ledger', 55, 'e209f0a4-d1c0-5537-a52b-e62eb42f5ee5', 'ok'),
	(136, 'ledger', 56, 'e0a063f0-190d-5e34-bf72-957828d9b921', 'ok'),
	(137, 'search/index', 57, '9e34465e-a2d9-5cda-897f-aa9484a4bd40', 'ok'),
	(106, 'search/index', 20, 'f0049ae4-80a7-51a6-93b7-7be2d0677561', 'ok'),
	(110, 'search/index', 31, '812a382d-25b9-51e6-8796-04ac48f5f1ab', 'ok'),
	(121, 'mail', 51, '3decf796-4bd9-5f67-bd4a-bb0e88ddbbbb', 'ok'),
	(122, 'ledger', 52, '379a509e-f16e-5904-8800-9e20fb1de52c', 'ok'),
	(127, 'ledger', 53, 'bb5ccc2a-4f8c-5d40-9bed-0a14d4573fe0', 'ok'),
	(129, 'search/index', 54, '0b3b2d08-11e9-5d78-b970-a25bc976bbde', 'ok'),
	(132, 'search/index', 55, 'e209f0a4-d1c0-5537-a52b-e62eb42f5ee5', 'retry'),
	(139, 'ledger', 57, '9e34465e-a2d9-5cda-897f-aa9484a4bd40', 'ok'),
	(142, 'search/index', 58, '3ead3ea4-dae1-5679-a14d-efd866362b6f', 'dead'),
	(144, 'search/index', 59, 'ec2ee13e-baed-552e-a716-432f7febd9db', 'ok'),
	(151, 'mail', 60, 'ee977f92-6aba-56b8-8e78-6e09390f317c', 'ok'),
	(152, 'mail', 61, 'a670746e-acba-5254-a21b-4c731b1f7328', 'ok'),
	(109, 'search/index', 23, '61956a4a-231a-5290-a195-f9abb3b5bdb0', 'ok'),
	(124, 'search/index', 52, '379a509e-f16e-5904-8800-9e20fb1de52c', 'ok'),
	(126, 'search/index', 53, 'bb5ccc2a-4f8c-5d40-9bed-0a14d4573fe0', 'ok'),
	(128, 'ledger', 54, '0b3b2d08-11e9-5d78-b970-a25bc976bbde', 'ok'),
	(133, 'mail', 55, 'e209f0a4-d1c0-5537-a52b-e62eb42f5ee5', 'ok'),
	(135, 'mail', 56, 'e0a063f0-190d-5e34-bf72-957828d9b921', 'ok'),
	(146, 'ledger', 58, '3ead3ea4-dae1-5679-a14d-efd866362b6f', 'ok'),
	(147, 'ledger', 59, 'ec2ee13e-baed-552e-a716-432f7febd9db', 'ok'),
	(148, 'mail', 24, '2e5b4ebb-c70e-568d-a370-576531ffbc97', 'retry'),
	(149, 'mail', 22, 'ef4fc375-9256-5506-9e47-f4546421fefd', 'retry'),
	(153, 'ledger', 62, '1fdc52bb-0738-5b15-934a-486819b83551', 'ok'),
	(154, 'ledger', 63, '2c38fd2d-c938-52a7-b10f-867439211a76', 'ok'),
	(155, 'ledger', 64, '97da3876-21fd-54d0-98d8-24219211376a', 'ok'),
	(156, 'ledger', 65, '211d4936-f0c4-5aa8-bbbe-f55159b1f87d', 'ok'),
	(157, 'ledger', 66, '305fafff-3847-5e70-ac55-7ca3d55a1b49', 'ok'),
	(158, 'ledger', 30, '3e1d6929-28b5-5d19-8e39-7e1634b535e7', 'retry'),
	(159, 'ledger', 67, 'd254347b-6e94-52f2-bb71-91e150c1ceac', 'dead'),
	(107, 'search/index', 17, '026930a2-f68d-5270-816b-2059230596f4', 'ok'),
	(112, 'search/index', 34, '28abfeab-8555-56bb-91fd-dedb5434ea8f', 'ok'),
	(120, 'ledger', 51, '3decf796-4bd9-5f67-bd4a-bb0e88ddbbbb', 'ok'),
	(123, 'mail', 52, '379a509e-f16e-5904-8800-9e20fb1de52c', 'ok'),
	(130, 'mail', 54, '0b3b2d08-11e9-5d78-b970-a25bc976bbde', 'ok'),
	(131, 'mail', 16, '96f87b44-1456-5cd7-bae8-7af7f1f8816f', 'retry'),
	(138, 'mail', 57, '9e34465e-a2d9-5cda-897f-aa9484a4bd40', 'ok'),
	(140, 'mail', 19, '4ce517c3-2f5d-5331-88b9-e3f05c042dca', 'retry'),
	(141, 'ledger', 19, '4ce517c3-2f5d-5331-88b9-e3f05c042dca', 'retry'),
	(143, 'mail', 58, '3ead3ea4-dae1-5679-a14d-efd866362b6f', 'ok'),
	(145, 'mail', 59, 'ec2ee13e-baed-552e-a716-432f7febd9db', 'ok'),
	(150, 'ledger', 60, 'ee977f92-6aba-56b8-8e78-6e09390f317c', 'committed');

INSERT INTO public.subscriptions (name, event_type) VALUES
	('canary/ledger', 'Ordered'),
	('canary/ledger', 'Cancelled'),
	('narrowed/ledger', 'Charged'),
	('narrowed/ledger', 'Refunded'),
	('shrunk/ledger', 'Shipped'),
	('shrunk/tracking', 'Shipped');

SELECT pg_catalog.setval('events.outbox_id_seq', 70, true);

SELECT pg_catalog.setval('events.outbox_migrations_id_seq', 26, true);

SELECT pg_catalog.setval('public.calls_n_seq', 159, true);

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

CREATE TRIGGER outbox_announce_retry AFTER UPDATE OF next_retry_at ON events.outbox FOR EACH ROW WHEN (((old.next_retry_at = 'infinity'::timestamp with time zone) AND (new.next_retry_at < 'infinity'::timestamp with time zone))) EXECUTE FUNCTION events.outbox_announce_retry();

CREATE TRIGGER outbox_check_owed BEFORE INSERT ON events.outbox_owed FOR EACH ROW WHEN (((new.subscriber = ''::text) OR new.onward)) EXECUTE FUNCTION events.outbox_check_owed();

CREATE TRIGGER outbox_clear_all_marks AFTER TRUNCATE ON events.outbox FOR EACH STATEMENT EXECUTE FUNCTION events.outbox_clear_marks();

CREATE TRIGGER outbox_clear_marks AFTER DELETE ON events.outbox REFERENCING OLD TABLE AS gone FOR EACH STATEMENT EXECUTE FUNCTION events.outbox_clear_marks();

CREATE CONSTRAINT TRIGGER outbox_clear_marks_at_commit AFTER INSERT ON events.outbox_deleted DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION events.outbox_clear_marks();

CREATE TRIGGER outbox_follow_subscriber AFTER INSERT OR DELETE OR UPDATE OF types, missing_since ON events.outbox_subscriber FOR EACH ROW EXECUTE FUNCTION events.outbox_follow_subscriber();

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

