-- Cheaper triggers for those who insert events and mark them. `make bench/costs` measures them.
--
-- outbox_notify took half as long as the insert itself, for two reasons.
-- SET search_path cost more than the rest of the function. Now the function names every function by
-- its schema, and uses no operator and no table. So no search path can mislead it, and SECURITY
-- DEFINER is safe without SET.
-- The transition table was a copy of every inserted row. It only told whether a statement had
-- inserted anything. The transaction's id tells nearly the same: there is none before the first
-- write.
--
-- The invariants: PostgreSQL locks a row before it calls BEFORE triggers, whatever their WHEN says,
-- and logs the lock. AFTER triggers avoid that. They cannot change a row, so an update corrects a
-- second mark.

-- +goose Up
SET LOCAL lock_timeout = '1s';

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_set_notify(mode TEXT) RETURNS VOID
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '3s' AS $set$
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
$set$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_keep_published() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NEW.published_at IS NULL THEN
        RAISE EXCEPTION 'events.outbox: event % is published; published_at never goes back to NULL', OLD.id
            USING ERRCODE = 'check_violation', HINT = 'Insert a new event to send it again.';
    END IF;
    UPDATE events.outbox SET published_at = OLD.published_at WHERE id = OLD.id; -- marking twice is harmless
    RETURN NULL;
END
$$;
-- +goose StatementEnd

-- Replacing a trigger switches it on. One that somebody had switched off is switched off again.
-- +goose StatementBegin
DO $$
DECLARE
    switched TEXT := (
        SELECT string_agg(format('ALTER TABLE events.outbox %s TRIGGER %I',
            CASE t.tgenabled WHEN 'D' THEN 'DISABLE' WHEN 'R' THEN 'ENABLE REPLICA' ELSE 'ENABLE ALWAYS' END, t.tgname), '; ')
        FROM pg_catalog.pg_trigger t
        WHERE t.tgrelid = 'events.outbox'::regclass AND t.tgenabled <> 'O'
          AND t.tgname IN ('outbox_notify', 'outbox_keep_published', 'outbox_keep_retry_count'));
BEGIN
    PERFORM events.outbox_set_notify(events.outbox_notify_mode());

    CREATE OR REPLACE TRIGGER outbox_notify
    AFTER INSERT ON events.outbox
    FOR EACH STATEMENT
    EXECUTE FUNCTION events.outbox_notify();

    CREATE OR REPLACE TRIGGER outbox_keep_published
    AFTER UPDATE ON events.outbox
    FOR EACH ROW
    WHEN (NEW.published_at > OLD.published_at OR NEW.published_at IS NULL AND OLD.published_at IS NOT NULL)
    EXECUTE FUNCTION events.outbox_keep_published();

    CREATE OR REPLACE TRIGGER outbox_keep_retry_count
    AFTER UPDATE ON events.outbox
    FOR EACH ROW
    WHEN (NEW.retry_count < OLD.retry_count)
    EXECUTE FUNCTION events.outbox_keep_retry_count();

    IF switched IS NOT NULL THEN
        EXECUTE switched;
    END IF;
END
$$;
-- +goose StatementEnd

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 11';

-- +goose Down
SET LOCAL lock_timeout = '1s';

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_set_notify(mode TEXT) RETURNS VOID
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '3s' AS $set$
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
$set$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_keep_published() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NEW.published_at IS NULL THEN
        RAISE EXCEPTION 'events.outbox: event % is published; published_at never goes back to NULL', OLD.id
            USING ERRCODE = 'check_violation', HINT = 'Insert a new event to send it again.';
    END IF;
    NEW.published_at := OLD.published_at; -- marking twice is harmless
    RETURN NEW;
END
$$;
-- +goose StatementEnd

-- +goose StatementBegin
DO $$
DECLARE
    switched TEXT := (
        SELECT string_agg(format('ALTER TABLE events.outbox %s TRIGGER %I',
            CASE t.tgenabled WHEN 'D' THEN 'DISABLE' WHEN 'R' THEN 'ENABLE REPLICA' ELSE 'ENABLE ALWAYS' END, t.tgname), '; ')
        FROM pg_catalog.pg_trigger t
        WHERE t.tgrelid = 'events.outbox'::regclass AND t.tgenabled <> 'O'
          AND t.tgname IN ('outbox_notify', 'outbox_keep_published', 'outbox_keep_retry_count'));
BEGIN
    PERFORM events.outbox_set_notify(events.outbox_notify_mode());

    CREATE OR REPLACE TRIGGER outbox_notify
    AFTER INSERT ON events.outbox
    REFERENCING NEW TABLE AS new_rows
    FOR EACH STATEMENT
    EXECUTE FUNCTION events.outbox_notify();

    CREATE OR REPLACE TRIGGER outbox_keep_published
    BEFORE UPDATE ON events.outbox
    FOR EACH ROW
    WHEN (OLD.published_at IS NOT NULL AND NEW.published_at IS DISTINCT FROM OLD.published_at)
    EXECUTE FUNCTION events.outbox_keep_published();

    CREATE OR REPLACE TRIGGER outbox_keep_retry_count
    BEFORE UPDATE ON events.outbox
    FOR EACH ROW
    WHEN (NEW.retry_count < OLD.retry_count)
    EXECUTE FUNCTION events.outbox_keep_retry_count();

    IF switched IS NOT NULL THEN
        EXECUTE switched;
    END IF;
END
$$;
-- +goose StatementEnd

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 10';
