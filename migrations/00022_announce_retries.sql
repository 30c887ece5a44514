-- A dead letter that becomes a retry blocks the later events of its aggregate. The database
-- announces that change, also if somebody has made it by hand. So a fetch need not expect it, and
-- dead letters cost a fetch nothing.

-- +goose Up
-- Other sessions lock these tables in any order. So each try gets both locks or releases them
-- within a second, before PostgreSQL would end one of those sessions for a deadlock.
-- +goose StatementBegin
DO $$
DECLARE
    last_try BOOLEAN;
BEGIN
    -- Only vacuum conflicts with this lock, and autovacuum gives way after a second.
    SET LOCAL lock_timeout = '2s';
    LOCK TABLE events.outbox, events.outbox_owed IN SHARE UPDATE EXCLUSIVE MODE;
    FOR try IN 1..10 LOOP
        BEGIN
            last_try := true; -- a long transaction must not make publishers wait ten times
            SET LOCAL lock_timeout = '800ms';
            LOCK TABLE events.outbox IN SHARE ROW EXCLUSIVE MODE;
            last_try := try = 10;
            SET LOCAL lock_timeout = '40ms';
            LOCK TABLE events.outbox_owed IN SHARE ROW EXCLUSIVE MODE;
            EXIT;
        EXCEPTION WHEN lock_not_available THEN
            IF last_try THEN
                RAISE;
            END IF;
            PERFORM pg_sleep(0.1);
        END;
    END LOOP;
END
$$;
-- +goose StatementEnd
SET LOCAL lock_timeout = '1s';

-- +goose StatementBegin
CREATE FUNCTION events.outbox_announce_retry() RETURNS TRIGGER
LANGUAGE plpgsql
AS $$
BEGIN
    NOTIFY events_outbox_retry;
    RETURN NULL;
END
$$;
-- +goose StatementEnd

CREATE TRIGGER outbox_announce_retry
AFTER UPDATE OF next_retry_at ON events.outbox
FOR EACH ROW
WHEN (OLD.next_retry_at = 'infinity' AND NEW.next_retry_at < 'infinity')
EXECUTE FUNCTION events.outbox_announce_retry();

CREATE TRIGGER outbox_announce_owed_retry
AFTER UPDATE OF next_retry_at ON events.outbox_owed
FOR EACH ROW
WHEN (OLD.next_retry_at = 'infinity' AND NEW.next_retry_at < 'infinity')
EXECUTE FUNCTION events.outbox_announce_retry();

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 22';

-- +goose Down
SET LOCAL lock_timeout = '300ms';
LOCK TABLE events.outbox, events.outbox_owed IN ACCESS EXCLUSIVE MODE;

DROP FUNCTION events.outbox_announce_retry CASCADE; -- with its triggers, also that of a former table

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 21';
