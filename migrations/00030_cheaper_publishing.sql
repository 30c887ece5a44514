-- Makes publishing cheaper, records which database is production, and ends the support of schema
-- 28's workers. Workers and commands of schema 29 can keep running.
--
-- Each statement commits alone, and can be repeated. No work that grows with the data runs while
-- publishers wait. Up also runs in a transaction, as Alembic, Django and Flyway need.
--
-- Down has one statement for each statement of Up, in the same order. Other migration tools get a
-- file for each such pair, and undo those files in the reverse order. So Down's statements must not
-- depend on one another.

-- +goose NO TRANSACTION
-- +goose Up
-- 1. Only Down has work in this part.
DO $$ BEGIN END $$;

-- 2. One statement changes the objects of schema 29 together with the version, because a worker
-- that starts on its own version compares them. Publishers wait from its locks until it ends.
-- +goose StatementBegin
DO $$
DECLARE
    callers_timeout CONSTANT TEXT := current_setting('lock_timeout');
    holders TEXT[];
    enabled "char";
    publisher TEXT;
BEGIN
    -- Only workers of schema 28 were blocked by row failures, or wrote without a subscriber.
    CREATE OR REPLACE FUNCTION events.outbox_blockers(
        subscriber_name TEXT, named BOOLEAN, of_type TEXT, of_id UUID, last_id BIGINT)
    RETURNS TABLE (event_id BIGINT, replayed BOOLEAN)
    LANGUAGE sql STABLE
    AS $body$
        SELECT w.outbox_id,
               NOT w.onward AND w.retry_count = 0 AND w.last_error IS NULL
               AND w.next_retry_at <= now()
        FROM events.outbox_owed w
        WHERE w.aggregate_type = ANY (ARRAY[of_type]) AND w.aggregate_id = of_id
          AND w.subscriber = subscriber_name
          AND w.outbox_id <= last_id AND w.next_retry_at < 'infinity'
        ORDER BY w.aggregate_type, w.outbox_id OFFSET 0
    $body$;

    CREATE OR REPLACE FUNCTION events.outbox_fence(subscriber_name TEXT, token BIGINT)
    RETURNS BOOLEAN
    LANGUAGE plpgsql
    AS $body$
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
    $body$;

    -- Workers wait in a copy of this database.
    CREATE TABLE IF NOT EXISTS events.outbox_home (
        table_oid   OID NOT NULL,
        system_id   BIGINT NOT NULL,
        written_by  TEXT
    );
    ALTER TABLE events.outbox_home REPLICA IDENTITY FULL;
    GRANT SELECT ON events.outbox_home TO PUBLIC;
    CREATE OR REPLACE FUNCTION events.outbox_record_endpoint() RETURNS VOID
    LANGUAGE sql SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    AS $body$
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
    $body$;
    PERFORM events.outbox_record_endpoint();

    -- The order of commits. db/schema explains these functions.
CREATE OR REPLACE FUNCTION events.outbox_sequence(outbox REGCLASS) RETURNS REGCLASS
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $body$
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
$body$;

CREATE OR REPLACE FUNCTION events.outbox_first_deferrable(outbox REGCLASS) RETURNS OID
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $body$
    SELECT COALESCE(min(oid), (SELECT max(oid)::bigint + 1 FROM pg_trigger)::oid) FROM pg_trigger
    WHERE tgdeferrable AND tgfoid::regproc::text NOT LIKE 'events.outbox%'
$body$;

CREATE OR REPLACE FUNCTION events.outbox_trigger_scans() RETURNS TEXT LANGUAGE sql AS $body$
    SELECT pg_catalog.concat(pg_catalog.pg_stat_get_xact_numscans(2701),
    pg_catalog.current_setting('transaction_isolation'), pg_catalog.pg_stat_get_xact_numscans(2702))
$body$;

CREATE OR REPLACE FUNCTION events.outbox_take_turns(hashes INTEGER[]) RETURNS BOOLEAN
LANGUAGE plpgsql SET lock_timeout = '500ms' AS $body$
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
$body$;

CREATE OR REPLACE FUNCTION events.outbox_check_order(first_id BIGINT, drawn BIGINT) RETURNS VOID
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $body$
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
$body$;

CREATE OR REPLACE FUNCTION events.outbox_followed(event_id BIGINT, about UUID) RETURNS BOOLEAN
LANGUAGE plpgsql SET enable_seqscan = off SET plan_cache_mode = force_generic_plan AS $body$
BEGIN
    RETURN (SELECT o.id FROM events.outbox o WHERE o.id OPERATOR(pg_catalog.>) event_id
            AND pg_catalog.uuid_eq(o.aggregate_id, about) ORDER BY o.id LIMIT 1) IS NOT NULL;
END
$body$;

CREATE OR REPLACE FUNCTION events.outbox_must_postpone(about UUID, at_commit BOOLEAN, state TEXT)
RETURNS BOOLEAN LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $body$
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
$body$;

CREATE OR REPLACE FUNCTION events.outbox_resume(id BIGINT, about UUID, last BOOL, place TID)
RETURNS BOOLEAN LANGUAGE plpgsql SET enable_seqscan = off AS $body$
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
$body$;

CREATE OR REPLACE FUNCTION events.outbox_notify() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER AS $body$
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
$body$;

CREATE OR REPLACE FUNCTION events.outbox_new_id(old_id BIGINT) RETURNS VOID
LANGUAGE plpgsql AS $body$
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
$body$;

CREATE OR REPLACE FUNCTION events.outbox_must_notify() RETURNS BOOLEAN
LANGUAGE sql AS $body$
    SELECT CASE WHEN pg_catalog.texteq(events.outbox_notify_mode(), 'gated')
        THEN NOT pg_catalog.pg_try_advisory_xact_lock_shared(
            1734440037, 'events.outbox'::pg_catalog.regclass::pg_catalog.int4)
        ELSE pg_catalog.texteq(events.outbox_notify_mode(), 'always') END
$body$;

CREATE OR REPLACE FUNCTION events.outbox_set_notify(mode TEXT) RETURNS VOID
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
REVOKE ALL ON FUNCTION events.outbox_notify() FROM PUBLIC;

    FOR publisher IN
        SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
            || CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' ELSE '' END
        FROM pg_catalog.pg_class c JOIN pg_catalog.pg_attribute p ON p.attrelid = c.oid,
             aclexplode(c.relacl || p.attacl) a
        WHERE c.oid = 'events.outbox'::regclass AND p.attname = 'payload'
          AND a.privilege_type = 'INSERT'
        UNION
        SELECT 'pg_write_all_data' FROM pg_catalog.pg_auth_members
        WHERE roleid = 'pg_write_all_data'::regrole
    LOOP
        EXECUTE 'GRANT EXECUTE ON FUNCTION events.outbox_take_turns TO ' || publisher;
    END LOOP;

    -- Only vacuum conflicts with this lock, and autovacuum gives way after a second.
    SET LOCAL lock_timeout = '2s';
    LOCK TABLE events.outbox IN SHARE UPDATE EXCLUSIVE MODE;
    -- Other sessions lock these tables and their own rows in any order, so each try gets all locks
    -- or releases them. It ends before PostgreSQL looks for a deadlock, which is after a second.
    FOR try IN 1..30 LOOP
        holders := ARRAY(SELECT l.virtualtransaction FROM pg_catalog.pg_locks l
                         WHERE l.relation = 'events.outbox'::regclass);
        BEGIN
            SET LOCAL lock_timeout = '800ms';
            LOCK TABLE events.outbox IN ACCESS EXCLUSIVE MODE;
            holders := '{}';
            SET LOCAL lock_timeout = '40ms';
            LOCK TABLE events.outbox_owed, events.outbox_delivery, events.outbox_committing,
                events.outbox_group IN ACCESS EXCLUSIVE MODE;
            EXIT;
        EXCEPTION WHEN lock_not_available THEN
            -- A long transaction must not make publishers wait many times.
            PERFORM pg_sleep(0.2);
            IF try = 30 OR EXISTS (
                SELECT FROM pg_catalog.pg_locks l, pg_catalog.pg_database d
                WHERE d.oid = l.database AND d.datname = current_database()
                  AND l.virtualtransaction = ANY (holders)
                  AND l.pid IS DISTINCT FROM pg_backend_pid())
            THEN
                RAISE;
            END IF;
        END;
    END LOOP;

    ALTER TABLE events.outbox_group ADD COLUMN IF NOT EXISTS versions TEXT[];

    -- This index cost every insert. The operators' queries read outbox_retry_due_idx instead.
    DROP INDEX IF EXISTS events.outbox_retry_aggregate_idx;

    -- The trigger served the replays that workers of schema 28 expanded.
    DROP TRIGGER IF EXISTS outbox_assign_request ON events.outbox_owed;
    DROP FUNCTION IF EXISTS events.outbox_assign_request;

    -- Migration 29 has converted these rows. Without the foreign key, a TRUNCATE of events.outbox
    -- need not name the table, so a later migration can drop it.
    ALTER TABLE events.outbox_delivery DROP CONSTRAINT IF EXISTS outbox_delivery_outbox_id_fkey;
    TRUNCATE events.outbox_delivery;

    -- If this transaction has published, as an earlier data migration can, its pending check would
    -- keep the table outbox_committing from being dropped.
    IF EXISTS (SELECT FROM pg_catalog.pg_trigger t
               WHERE t.tgrelid = 'events.outbox_committing'::regclass
                 AND t.tgname = 'outbox_queue_last')
    THEN
        CREATE OR REPLACE FUNCTION events.outbox_queue_last() RETURNS TRIGGER
        LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
        SET CONSTRAINTS events.outbox_queue_last IMMEDIATE;
    END IF;

    -- One trigger wakes the workers and keeps the order. If it was disabled, the mode says so now.
    SELECT t.tgenabled INTO enabled FROM pg_catalog.pg_trigger t
    WHERE t.tgrelid = 'events.outbox'::regclass AND t.tgname = 'outbox_notify';
    DROP TRIGGER IF EXISTS outbox_notify ON events.outbox;
    DROP TABLE events.outbox_committing;
    DROP FUNCTION IF EXISTS events.outbox_take_turn, events.outbox_renumber,
        events.outbox_note_publish, events.outbox_queue_last, events.outbox_keep_order CASCADE;
    CREATE UNLOGGED TABLE events.outbox_committing (id BIGINT, aggregate_id UUID, is_last BOOLEAN)
    WITH (vacuum_truncate = false);
    ALTER TABLE events.outbox_committing REPLICA IDENTITY FULL;
    CREATE CONSTRAINT TRIGGER outbox_resume AFTER INSERT ON events.outbox_committing
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION events.outbox_notify();
    CREATE CONSTRAINT TRIGGER outbox_notify AFTER INSERT ON events.outbox
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION events.outbox_notify();
    IF enabled = 'A' THEN
        ALTER TABLE events.outbox ENABLE ALWAYS TRIGGER outbox_notify;
    END IF;
    IF enabled IN ('D', 'R') THEN
        PERFORM events.outbox_set_notify('off');
    END IF;

    CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
    LANGUAGE sql STABLE PARALLEL SAFE
    AS 'SELECT 30';
    PERFORM set_config('lock_timeout', callers_timeout, true);
END
$$;
-- +goose StatementEnd

-- +goose Down
-- 1. An interrupted build leaves an invalid index.
DROP INDEX CONCURRENTLY IF EXISTS events.outbox_retry_aggregate_idx;

CREATE INDEX CONCURRENTLY outbox_retry_aggregate_idx
ON events.outbox (aggregate_type, aggregate_id, id)
WHERE published_at IS NULL AND next_retry_at < 'infinity';

-- 2. Publishers wait from this statement's locks until it ends.
-- +goose StatementBegin
DO $$
DECLARE
    callers_timeout CONSTANT TEXT := current_setting('lock_timeout');
    holders TEXT[];
    enabled "char";
BEGIN
    CREATE OR REPLACE FUNCTION events.outbox_blockers(
        subscriber_name TEXT, named BOOLEAN, of_type TEXT, of_id UUID, last_id BIGINT)
    RETURNS TABLE (event_id BIGINT, replayed BOOLEAN)
    LANGUAGE sql STABLE
    AS $body$
        (SELECT w.outbox_id,
                NOT w.onward AND w.retry_count = 0 AND w.last_error IS NULL
               AND w.next_retry_at <= now()
         FROM events.outbox_owed w
         WHERE w.aggregate_type = ANY (ARRAY[of_type]) AND w.aggregate_id = of_id
           AND w.subscriber = subscriber_name
           AND w.outbox_id <= last_id AND w.next_retry_at < 'infinity'
         ORDER BY w.aggregate_type, w.outbox_id OFFSET 0)
        UNION ALL
        (SELECT e.id, false FROM events.outbox e
         WHERE NOT named AND e.aggregate_type = ANY (ARRAY[of_type]) AND e.aggregate_id = of_id
           AND e.id <= last_id AND e.published_at IS NULL AND e.next_retry_at < 'infinity'
           AND NOT EXISTS (SELECT FROM events.outbox_bit(subscriber_name, e.id))
         ORDER BY e.aggregate_type, e.id OFFSET 0)
    $body$;

    CREATE OR REPLACE FUNCTION events.outbox_fence(subscriber_name TEXT, token BIGINT)
    RETURNS BOOLEAN
    LANGUAGE plpgsql
    AS $body$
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
    $body$;

    CREATE OR REPLACE FUNCTION events.outbox_record_endpoint() RETURNS VOID
    LANGUAGE sql SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    AS $body$
        UPDATE events.outbox_meta SET production_endpoint = server
        FROM current_setting('neon.endpoint_id', true) server
        WHERE production_endpoint IS NULL AND server <> ''
          AND NOT EXISTS (SELECT FROM events.outbox_endpoint WHERE recordable <> server)
    $body$;

    CREATE OR REPLACE FUNCTION events.outbox_assign_request() RETURNS TRIGGER
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp
    SET enable_seqscan = off SET enable_sort = off SET jit = off
    AS $body$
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
    $body$;
    REVOKE ALL ON FUNCTION events.outbox_assign_request() FROM PUBLIC;

CREATE OR REPLACE FUNCTION events.outbox_sequence(outbox REGCLASS) RETURNS REGCLASS
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $body$
BEGIN
    RETURN pg_get_serial_sequence(outbox::text, 'id');
END
$body$;

CREATE OR REPLACE FUNCTION events.outbox_take_turn() RETURNS VOID
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '500ms' AS $body$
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
$body$;

CREATE OR REPLACE FUNCTION events.outbox_renumber(first_id BIGINT) RETURNS VOID
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $body$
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
$body$;

CREATE OR REPLACE FUNCTION events.outbox_note_publish() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER AS $body$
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
$body$;

CREATE OR REPLACE FUNCTION events.outbox_queue_last() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER SET enable_seqscan = off AS $body$
BEGIN
    IF TG_RELID OPERATOR(pg_catalog.=) 'events.outbox_committing'::pg_catalog.regclass
       AND NOT pg_catalog.current_setting('transaction_read_only')::boolean -- after a late SET
    THEN
        DELETE FROM events.outbox_committing c WHERE c.ctid OPERATOR(pg_catalog.=) NEW.ctid;
    END IF;
    RETURN NULL;
END
$body$;

CREATE OR REPLACE FUNCTION events.outbox_keep_order() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER AS $body$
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
$body$;

CREATE OR REPLACE FUNCTION events.outbox_set_notify(mode TEXT) RETURNS VOID
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '3s' AS $set$
DECLARE
    written CONSTANT TEXT := 'pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL';
    condition TEXT; -- on which an inserting statement notifies
    needed TEXT;
    creator OID := (SELECT p.proowner FROM pg_proc p
                    WHERE p.oid = 'events.outbox_notify()'::regprocedure);
BEGIN
    CASE mode
    WHEN 'gated' THEN
        needed := 'pg_catalog.pg_try_advisory_xact_lock_shared(integer, integer)';
        condition := written ||
            ' AND NOT pg_catalog.pg_try_advisory_xact_lock_shared(1734440037, TG_RELID::integer)';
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
            USING ERRCODE = 'insufficient_privilege',
                  HINT = format('GRANT EXECUTE ON FUNCTION %s TO %s', needed, creator::regrole);
    END IF;

    EXECUTE format('CREATE OR REPLACE FUNCTION events.outbox_notify() RETURNS trigger
        LANGUAGE plpgsql SECURITY DEFINER AS %L', format('
BEGIN
    IF %s THEN
        PERFORM pg_catalog.pg_notify(%L, %L);
    END IF;
    RETURN NULL;
END
', condition, 'events_outbox_wake', ''));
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
REVOKE ALL ON FUNCTION events.outbox_note_publish, events.outbox_queue_last,
    events.outbox_keep_order FROM PUBLIC;

    -- Only vacuum conflicts with this lock, and autovacuum gives way after a second.
    SET LOCAL lock_timeout = '2s';
    LOCK TABLE events.outbox IN SHARE UPDATE EXCLUSIVE MODE;
    -- Other sessions lock these tables and their own rows in any order, so each try gets all locks
    -- or releases them. It ends before PostgreSQL looks for a deadlock, which is after a second.
    FOR try IN 1..30 LOOP
        holders := ARRAY(SELECT l.virtualtransaction FROM pg_catalog.pg_locks l
                         WHERE l.relation = 'events.outbox'::regclass);
        BEGIN
            SET LOCAL lock_timeout = '800ms';
            LOCK TABLE events.outbox IN ACCESS EXCLUSIVE MODE;
            holders := '{}';
            SET LOCAL lock_timeout = '40ms';
            LOCK TABLE events.outbox_owed, events.outbox_delivery IN SHARE ROW EXCLUSIVE MODE;
            LOCK TABLE events.outbox_committing, events.outbox_group IN ACCESS EXCLUSIVE MODE;
            DROP TABLE IF EXISTS events.outbox_home;
            EXIT;
        EXCEPTION WHEN lock_not_available THEN
            -- A long transaction must not make publishers wait many times.
            PERFORM pg_sleep(0.2);
            IF try = 30 OR EXISTS (
                SELECT FROM pg_catalog.pg_locks l, pg_catalog.pg_database d
                WHERE d.oid = l.database AND d.datname = current_database()
                  AND l.virtualtransaction = ANY (holders)
                  AND l.pid IS DISTINCT FROM pg_backend_pid())
            THEN
                RAISE;
            END IF;
        END;
    END LOOP;

    CREATE OR REPLACE TRIGGER outbox_assign_request
    BEFORE INSERT ON events.outbox_owed
    FOR EACH ROW
    WHEN (NEW.request IS NULL AND NEW.last_error IS NULL
          AND current_query() ~ 'name: ExpandOnward')
    EXECUTE FUNCTION events.outbox_assign_request();

    -- The table is empty, so the key's check reads no event.
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_constraint
                   WHERE conrelid = 'events.outbox_delivery'::regclass AND contype = 'f')
    THEN
        ALTER TABLE events.outbox_delivery ADD CONSTRAINT outbox_delivery_outbox_id_fkey
            FOREIGN KEY (outbox_id) REFERENCES events.outbox (id) ON DELETE CASCADE;
    END IF;

    SELECT t.tgenabled INTO enabled FROM pg_catalog.pg_trigger t
    WHERE t.tgrelid = 'events.outbox'::regclass AND t.tgname = 'outbox_notify';
    DROP TRIGGER IF EXISTS outbox_notify ON events.outbox;
    DROP TABLE events.outbox_committing;
    DROP FUNCTION IF EXISTS events.outbox_first_deferrable, events.outbox_trigger_scans,
        events.outbox_take_turns, events.outbox_check_order, events.outbox_followed,
        events.outbox_must_postpone, events.outbox_resume, events.outbox_new_id,
        events.outbox_must_notify CASCADE;
    CREATE UNLOGGED TABLE events.outbox_committing (first_id BIGINT, aggregate INTEGER)
    WITH (vacuum_truncate = false);
    CREATE CONSTRAINT TRIGGER outbox_queue_last AFTER INSERT ON events.outbox_committing
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION events.outbox_queue_last();
    CREATE CONSTRAINT TRIGGER outbox_keep_order AFTER DELETE ON events.outbox_committing
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION events.outbox_keep_order();
    CREATE OR REPLACE TRIGGER outbox_note_publish BEFORE INSERT ON events.outbox
    FOR EACH ROW EXECUTE FUNCTION events.outbox_note_publish();
    PERFORM events.outbox_set_notify(events.outbox_notify_mode()); -- rewrites outbox_notify
    CREATE TRIGGER outbox_notify AFTER INSERT ON events.outbox
    FOR EACH STATEMENT EXECUTE FUNCTION events.outbox_notify();
    IF enabled = 'A' THEN
        ALTER TABLE events.outbox ENABLE ALWAYS TRIGGER outbox_notify;
    ELSIF enabled = 'D' THEN
        ALTER TABLE events.outbox DISABLE TRIGGER outbox_notify;
    END IF;

    ALTER TABLE events.outbox_group DROP COLUMN IF EXISTS versions;

    CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
    LANGUAGE sql STABLE PARALLEL SAFE
    AS 'SELECT 29';
    PERFORM set_config('lock_timeout', callers_timeout, true);
END
$$;
-- +goose StatementEnd
