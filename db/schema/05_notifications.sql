-- NOTIFICATIONS
--
-- NOTIFY takes a cluster-wide lock at commit, so transactions that notify commit one after another.
-- Publishers therefore notify only while a worker sleeps. They learn that from the gate, an
-- advisory lock whose keys are 1734440037 ("gate" in ASCII) and the OID of events.outbox. A
-- sleeping worker holds the gate exclusively. A publisher tries to take it in shared mode:
--   success  no worker sleeps, and none can fall asleep before this transaction has ended
--   failure  a worker sleeps, or is about to, so the publisher notifies

-- Runs after each INSERT into events.outbox. A transaction without an id has inserted nothing.
--
-- The function is SECURITY DEFINER because some databases restrict advisory locks. SET search_path
-- would cost more than the whole body, so the body qualifies every name and uses no operator.
CREATE FUNCTION events.outbox_notify() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
    IF pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL
       AND NOT pg_catalog.pg_try_advisory_xact_lock_shared(1734440037, TG_RELID::integer)
    THEN
        PERFORM pg_catalog.pg_notify('events_outbox_wake', '');
    END IF;
    RETURN NULL;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_notify() FROM PUBLIC;

-- Returns the mode that outbox_set_notify has chosen.
CREATE FUNCTION events.outbox_notify_mode() RETURNS TEXT
LANGUAGE sql STABLE PARALLEL SAFE
AS $$SELECT 'gated'$$;

-- Switches the mode by rewriting the two functions above, which needs no lock on the table.
--   gated   publishers notify while a worker sleeps
--   always  every inserting transaction notifies, for other programs that listen
--   off     workers poll, for example because two-phase commit refuses NOTIFY
CREATE FUNCTION events.outbox_set_notify(mode TEXT) RETURNS VOID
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

-- If the owner may not take the gate, fail now rather than in a publisher's transaction.
DO $$
BEGIN
    PERFORM events.outbox_set_notify(events.outbox_notify_mode());

    CREATE TRIGGER outbox_notify
    AFTER INSERT ON events.outbox
    FOR EACH STATEMENT
    EXECUTE FUNCTION events.outbox_notify();
END
$$;

-- A worker calls this function before it sleeps. It waits for the publishers that hold the gate,
-- but only for 200 ms, because a waiting statement holds a snapshot.
-- During that wait, new publishers already fail to take the gate, and notify.
--
-- A wait can time out just as the lock is granted, and the error would not release a session-level
-- lock. So the function waits for the transaction's lock, after which the session's is free.
CREATE FUNCTION events.outbox_close_gate() RETURNS BOOLEAN
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(1734440037, 'events.outbox'::regclass::oid::integer);
    PERFORM pg_advisory_lock(1734440037, 'events.outbox'::regclass::oid::integer);
    RETURN true;
EXCEPTION WHEN lock_not_available THEN
    RETURN false;
END
$$;

-- Tells running workers about a change that their fetches do not look for.
CREATE FUNCTION events.outbox_announce_retry() RETURNS TRIGGER
LANGUAGE plpgsql
AS $$
BEGIN
    NOTIFY events_outbox_retry;
    RETURN NULL;
END
$$;

-- A dead letter that becomes a retry blocks the later events of its aggregate again.
CREATE TRIGGER outbox_announce_retry
AFTER UPDATE OF next_retry_at ON events.outbox
FOR EACH ROW
WHEN (OLD.next_retry_at = 'infinity' AND NEW.next_retry_at < 'infinity')
EXECUTE FUNCTION events.outbox_announce_retry();

-- A reset of the database replaces the namespace. A worker must learn of that before it derives
-- another public id from the old one.
CREATE TRIGGER outbox_announce_reset
AFTER INSERT OR UPDATE OF namespace OR DELETE OR TRUNCATE ON events.outbox_meta
FOR EACH STATEMENT
EXECUTE FUNCTION events.outbox_announce_retry();
