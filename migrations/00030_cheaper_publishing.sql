-- Makes publishing cheaper, and ends the support of schema 28's workers. Workers and commands of
-- schema 29 can keep running.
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
    last_try BOOLEAN;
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

    -- Other sessions lock these tables in any order, so each try gets all locks or releases them.
    -- A try ends before PostgreSQL looks for a deadlock, which it does after a second.
    FOR try IN 1..30 LOOP
        BEGIN
            last_try := true; -- a long transaction must not make publishers wait many times
            SET LOCAL lock_timeout = '800ms';
            LOCK TABLE events.outbox IN ACCESS EXCLUSIVE MODE;
            last_try := try = 30;
            SET LOCAL lock_timeout = '40ms';
            LOCK TABLE events.outbox_owed, events.outbox_delivery IN ACCESS EXCLUSIVE MODE;
            EXIT;
        EXCEPTION WHEN lock_not_available THEN
            IF last_try THEN
                RAISE;
            END IF;
            PERFORM pg_sleep(0.1);
        END;
    END LOOP;

    -- This index cost every insert. The operators' queries read outbox_retry_due_idx instead.
    DROP INDEX IF EXISTS events.outbox_retry_aggregate_idx;

    -- The trigger served the replays that workers of schema 28 expanded.
    DROP TRIGGER IF EXISTS outbox_assign_request ON events.outbox_owed;
    DROP FUNCTION IF EXISTS events.outbox_assign_request;

    -- Migration 29 has converted these rows. Without the foreign key, a TRUNCATE of events.outbox
    -- need not name the table, so a later migration can drop it.
    ALTER TABLE events.outbox_delivery DROP CONSTRAINT IF EXISTS outbox_delivery_outbox_id_fkey;
    TRUNCATE events.outbox_delivery;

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
    last_try BOOLEAN;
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

    -- Other sessions lock these tables in any order, so each try gets all locks or releases them.
    -- A try ends before PostgreSQL looks for a deadlock, which it does after a second.
    FOR try IN 1..30 LOOP
        BEGIN
            last_try := true; -- a long transaction must not make publishers wait many times
            SET LOCAL lock_timeout = '800ms';
            LOCK TABLE events.outbox IN SHARE ROW EXCLUSIVE MODE;
            last_try := try = 30;
            SET LOCAL lock_timeout = '40ms';
            LOCK TABLE events.outbox_owed, events.outbox_delivery IN SHARE ROW EXCLUSIVE MODE;
            EXIT;
        EXCEPTION WHEN lock_not_available THEN
            IF last_try THEN
                RAISE;
            END IF;
            PERFORM pg_sleep(0.1);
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

    CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
    LANGUAGE sql STABLE PARALLEL SAFE
    AS 'SELECT 29';
    PERFORM set_config('lock_timeout', callers_timeout, true);
END
$$;
-- +goose StatementEnd
