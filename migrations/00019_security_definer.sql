-- A SECURITY DEFINER function runs as the schema's owner, so it must never run its caller's code.
-- Each of them follows these rules:
--   1. PUBLIC may not execute it. A trigger fires without that privilege.
--   2. Its search path is pg_catalog, pg_temp. The exception is outbox_notify: see migration 00011.
--   3. A trigger function checks TG_RELID before it reads a row. The columns of another table can
--      have types whose casts call any function. Rule 1 does not replace this check, because
--      PostgreSQL checks EXECUTE only when a trigger is created.
--   4. It does not fire the deferred triggers of its caller.

-- +goose Up
SET LOCAL lock_timeout = '1s';

-- Rule 3. After a swap, events.outbox_owed refers to the former table until the repair. A DELETE
-- there would cascade to the owed rows, so that table stays protected.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_keep_owed() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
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
-- +goose StatementEnd

-- Rule 4. SET CONSTRAINTS fires all pending triggers of the transaction, and before PostgreSQL 18
-- it runs them as the current role. A transaction that has not written yet has none. Workers call
-- this function in such a transaction. Any other caller has deferred constraints checked at COMMIT.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_move_due(OUT moved INTEGER, OUT refused INTEGER, OUT more BOOLEAN, OUT next_at TIMESTAMPTZ)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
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
-- +goose StatementEnd

-- Rule 1. Workers that have called outbox_move_due through PUBLIC get a grant of their own. A role
-- is a worker if it may register subscribers.
-- +goose StatementBegin
DO $$
DECLARE
    was_public CONSTANT BOOLEAN := has_function_privilege('public', 'events.outbox_move_due()', 'EXECUTE');
    worker TEXT;
BEGIN
    REVOKE EXECUTE ON FUNCTION events.outbox_notify(), events.outbox_keep_owed(), events.outbox_clear_marks(),
        events.outbox_check_owed(), events.outbox_move_due() FROM PUBLIC;
    IF NOT was_public THEN
        RETURN;
    END IF;
    FOR worker IN
        SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
        FROM pg_catalog.pg_class c, aclexplode(COALESCE(c.relacl, acldefault('r', c.relowner))) a
        WHERE c.oid = 'events.outbox_subscriber'::regclass AND a.privilege_type = 'INSERT'
        UNION
        SELECT m.roleid::regrole::text
        FROM pg_catalog.pg_auth_members m
        WHERE m.roleid = 'pg_write_all_data'::regrole
    LOOP
        EXECUTE 'GRANT EXECUTE ON FUNCTION events.outbox_move_due() TO ' || worker;
    END LOOP;
END
$$;
-- +goose StatementEnd

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 19';

-- +goose Down
-- PUBLIC does not get EXECUTE back. Schema 18 works without it, and is unsafe with it.
SET LOCAL lock_timeout = '1s';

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

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_move_due(OUT moved INTEGER, OUT refused INTEGER, OUT more BOOLEAN, OUT next_at TIMESTAMPTZ)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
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
-- +goose StatementEnd

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 18';
