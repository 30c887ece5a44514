-- DEPLOYS
--
-- During a deploy, versions of a service with different subscriptions run side by side. One works,
-- and the other's workers are standbys, which wait to take over. Periods keep the events that only
-- one version wants, and fencing keeps a replaced version from writing.
--
-- Triggers on outbox_subscriber do this work. They rely on firing in the order of their names:
-- outbox_end_registration, outbox_follow_subscriber, outbox_keep_dropped,
-- outbox_track_subscriptions.

-- A period is a span of time in which the working replicas skip types that a standby subscribes to,
-- or that their version has dropped. It lasts until the subscriber's next period begins. An event
-- belongs to the last period at whose start it was unread: its id is in `unread`, and its
-- published_at is NULL or at least published_from. The table has no foreign key, because a standby
-- can bring a subscriber that is not registered yet.
CREATE TABLE events.outbox_period (
    subscriber      TEXT NOT NULL,
    number          INTEGER NOT NULL,
    group_name      TEXT NOT NULL,
    since           TIMESTAMPTZ NOT NULL,
    served          TEXT[] NOT NULL,  -- the types whose events the subscriber got, or is owed
    awaited         TEXT[] NOT NULL,  -- the types that standbys asked for, or that were dropped
    unread          INT8MULTIRANGE NOT NULL,
    published_from  TIMESTAMPTZ NOT NULL,
    unpublished     INT8MULTIRANGE,   -- the unpublished ids when a standby brought a new subscriber
    backlog_to      BIGINT,           -- the highest id at a drop; nothing reads it
    PRIMARY KEY (subscriber, number)
);

-- Returns the subscribers whose periods wait for an event. Such an event is protected from DELETE.
-- The test with = ANY only saves time for the events of other types.
CREATE FUNCTION events.outbox_backlog(event_id BIGINT, event_type TEXT, published_at TIMESTAMPTZ)
RETURNS TABLE (subscriber TEXT)
LANGUAGE sql STABLE
AS $$
    SELECT p.subscriber FROM events.outbox_period p
    WHERE event_id <@ p.unread AND COALESCE(published_at, 'infinity') >= p.published_from
      AND (event_type = ANY (p.awaited) OR array_to_string(p.awaited, '') LIKE '%*%')
      AND EXISTS (SELECT FROM unnest(p.awaited) t (name) WHERE event_type
          LIKE replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'), '*', '%') OFFSET 0)
      AND NOT EXISTS (SELECT FROM unnest(p.served) t (name) WHERE event_type
          LIKE replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'), '*', '%') OFFSET 0)
      AND NOT EXISTS (SELECT FROM events.outbox_period l
          WHERE l.subscriber = p.subscriber AND l.number > p.number AND event_id <@ l.unread
            AND COALESCE(published_at, 'infinity') >= l.published_from OFFSET 0)
$$;

-- Begins the next period when a subscriber returns or changes its types, and lets it claim events
-- again. A dropped type begins a period even if no standby has asked for the type, because a
-- replica that has it may be reconnecting.
--
-- The function also retires the service's own poller (16_adoption.sql) when a worker of the unnamed
-- group takes over and sets that poller's missing_since.
CREATE FUNCTION events.outbox_follow_subscriber() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
    last_number INTEGER;
    last_awaited TEXT[];
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox_subscriber') THEN
        RETURN NULL;
    END IF;

    IF TG_OP = 'DELETE' THEN
        RETURN NULL;
    END IF;
    IF NEW.missing_since IS NOT NULL THEN
        DELETE FROM events.outbox_subscriber s
        WHERE s.name = NEW.name AND s.name = 'own-poller' AND s.types IS NULL;
        RETURN NULL;
    END IF;
    IF NEW.types IS NULL OR NEW.types = OLD.types AND OLD.missing_since IS NULL THEN
        RETURN NULL;
    END IF;

    UPDATE events.outbox_subscriber s SET claims = true WHERE s.name = NEW.name AND NOT s.claims;

    SELECT p.number, p.awaited INTO last_number, last_awaited
    FROM events.outbox_period p WHERE p.subscriber = NEW.name ORDER BY p.number DESC LIMIT 1;
    IF FOUND OR NOT OLD.types <@ NEW.types THEN
        INSERT INTO events.outbox_period
            (subscriber, number, group_name, since, served, awaited, unread, published_from)
        SELECT NEW.name, COALESCE(last_number, 0) + 1, NEW.group_name, now(), NEW.types,
               COALESCE(last_awaited, '{}'),
               COALESCE(range_agg(int8range(u.first_id, NULLIF(u.last_id, 9223372036854775807),
                                            '[]')), '{}'),
               CASE NEW.since WHEN 'infinity' THEN now() ELSE NEW.since END
        FROM events.outbox_ranges(events.outbox_checkpoint(NEW.name)) r,
             events.outbox_unmarked(NEW.name, r.first_id, r.last_id, 2147483647) u;
    END IF;
    RETURN NULL;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_follow_subscriber() FROM PUBLIC;

CREATE TRIGGER outbox_follow_subscriber
AFTER INSERT OR UPDATE OF types, missing_since OR DELETE ON events.outbox_subscriber
FOR EACH ROW
EXECUTE FUNCTION events.outbox_follow_subscriber();

-- Makes the period that outbox_follow_subscriber has just begun await those dropped types that are
-- in known_types. For a row reader, the period begins with the events that are unpublished now.
CREATE FUNCTION events.outbox_keep_dropped() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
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
REVOKE ALL ON FUNCTION events.outbox_keep_dropped() FROM PUBLIC;

CREATE TRIGGER outbox_keep_dropped
AFTER UPDATE OF types ON events.outbox_subscriber
FOR EACH ROW
WHEN (NEW.missing_since IS NULL AND NOT OLD.types <@ NEW.types)
EXECUTE FUNCTION events.outbox_keep_dropped();

-- The registration is a fencing token. A worker gives all its subscribers the same random number,
-- and any change of the group's subscriptions resets it to NULL.
--
-- This function fails unless the subscriber still has the registration `token`, which then cannot
-- end before the caller's transaction does.
CREATE FUNCTION events.outbox_fence(subscriber_name TEXT, token BIGINT) RETURNS BOOLEAN
LANGUAGE plpgsql
AS $$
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
$$;

-- A handler's transaction names its registration in a setting. The check runs at COMMIT, so a
-- handler that hangs does not delay the next version. The first check holds for all receipts of the
-- transaction, so it clears the setting.
CREATE FUNCTION events.outbox_fence_receipt() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    token TEXT := current_setting('outbox.registration', true);
    passed BOOLEAN;
BEGIN
    IF token <> '' AND TG_RELID = to_regclass('events.outbox_receipt') THEN
        passed := events.outbox_fence(NEW.subscriber, token::bigint); -- PERFORM would run a query
        token := set_config('outbox.registration', '', true);
    END IF;
    RETURN NULL;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_fence_receipt() FROM PUBLIC;

CREATE CONSTRAINT TRIGGER outbox_fence_receipt
AFTER INSERT ON events.outbox_receipt
DEFERRABLE INITIALLY DEFERRED
FOR EACH ROW
EXECUTE FUNCTION events.outbox_fence_receipt();

-- Ends a group's registration when its subscriptions change, and waits for the transactions that
-- have passed outbox_fence.
CREATE FUNCTION events.outbox_end_registration() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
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
REVOKE ALL ON FUNCTION events.outbox_end_registration() FROM PUBLIC;

CREATE TRIGGER outbox_end_registration
AFTER INSERT OR UPDATE OF name, types, missing_since, registration OR DELETE
ON events.outbox_subscriber
FOR EACH ROW
EXECUTE FUNCTION events.outbox_end_registration();
