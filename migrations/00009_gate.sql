-- The gate: publishers send NOTIFY only while the worker sleeps. NOTIFY takes a lock of the whole
-- cluster at commit, and holds it during the flush of the log. So publishers that notify commit one
-- after another. An advisory lock avoids that. A sleeping worker holds it exclusively. A publisher
-- tries to take it shared, until its transaction ends:
--   taken      no worker sleeps, and none can fall asleep before this transaction has ended
--   not taken  a worker sleeps, or is about to: notify
-- The lock's keys are 1734440037 ("gate" in ASCII) and the OID of events.outbox.
--
-- SECURITY DEFINER, because some databases do not let everybody call the functions of advisory
-- locks.
--
-- There are three modes. SELECT events.outbox_set_notify(mode) switches at any time, without a lock on
-- the table:
--   gated   as above (the default)
--   always  every inserting transaction notifies, for other programs that listen
--   off     none does, so the worker polls; for two-phase commit, which refuses NOTIFY

-- +goose Up
SET LOCAL lock_timeout = '1s';

-- +goose StatementBegin
CREATE FUNCTION events.outbox_set_notify(mode TEXT) RETURNS VOID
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

-- A trigger that somebody has switched off stays off.
SELECT events.outbox_set_notify(CASE WHEN t.tgenabled IN ('O', 'A') THEN 'gated' ELSE 'off' END)
FROM pg_catalog.pg_trigger t
WHERE t.tgrelid = 'events.outbox'::regclass AND t.tgname = 'outbox_notify';

-- The worker calls this to fall asleep. It waits up to 200 ms for the silent publishers to end,
-- because a waiting statement holds a snapshot. If they do not end in time, that is no error.
-- Meanwhile all other publishers notify.
-- +goose StatementBegin
CREATE FUNCTION events.outbox_close_gate() RETURNS BOOLEAN
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
BEGIN
    PERFORM pg_advisory_lock(1734440037, 'events.outbox'::regclass::oid::integer);
    RETURN true;
EXCEPTION WHEN lock_not_available THEN
    RETURN false;
END
$$;
-- +goose StatementEnd

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 9';

-- +goose Down
SET LOCAL lock_timeout = '1s';

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_notify() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM new_rows) THEN
        PERFORM pg_notify('events_outbox_wake', '');
    END IF;
    RETURN NULL;
END
$$;
-- +goose StatementEnd

-- Before, off was a disabled trigger.
-- +goose StatementBegin
DO $off$
BEGIN
    IF events.outbox_notify_mode() = 'off' THEN
        ALTER TABLE events.outbox DISABLE TRIGGER outbox_notify;
    END IF;
END
$off$;
-- +goose StatementEnd

DROP FUNCTION events.outbox_close_gate();
DROP FUNCTION events.outbox_notify_mode();
DROP FUNCTION events.outbox_set_notify(TEXT);

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 8';
