-- ACTIONS OF THE PREVIOUS RELEASE
--
-- Schema 28 has neither outbox_stopped nor outbox_owed.request. Its workers and commands can still
-- run during an upgrade, and after a rollback.

-- Gives the rows that such a worker expands from a replay the request of an onward row. STABLE
-- makes the function see those rows as they were before the statement.
CREATE FUNCTION events.outbox_assign_request() RETURNS TRIGGER
LANGUAGE plpgsql STABLE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_sort = off SET jit = off
AS $$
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
$$;
REVOKE ALL ON FUNCTION events.outbox_assign_request() FROM PUBLIC;

CREATE TRIGGER outbox_assign_request
BEFORE INSERT ON events.outbox_owed
FOR EACH ROW
WHEN (NEW.request IS NULL AND NEW.last_error IS NULL AND current_query() ~ 'name: ExpandOnward')
EXECUTE FUNCTION events.outbox_assign_request();
