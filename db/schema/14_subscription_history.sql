-- THE HISTORY OF SUBSCRIPTIONS
--
-- A bit does not distinguish a delivered event from a skipped one. Outbox infers the difference
-- from the types that the subscriber had at the time, unless outbox_mark.served or outbox_stopped
-- has the answer. internal/operate/delivery has the rules. A move, a merge and a withdrawal also
-- read the history, to learn which events a subscriber has handled.
--
-- The result is `unknown`, with a reason, if the history is not enough to decide:
--   - The subscriber finished with the event before the history began. The history begins when its
--     table is created, and begins again if `outbox migrate up` repairs its triggers or tables.
--   - The subscriber skipped the event, but a replay under schema 28 may have included it.
--   - The subscriber added or removed the event's type while its backlog was too complex to record.
--     That happens at 10,000 rows in `outbox_owed`, 10,000 events without a subscriber, or 10,000
--     gaps between the ids of the backlog.
--   - The event came from the inbox, and `WithReceived` changed, or differed between the
--     subscriber's replicas or type patterns.
--   - The event was a dead letter in its own row when the subscriber stopped being a row reader.
--   - A forgotten subscriber of the same name may have received the event, or the event's id may
--     have been reused.
--   - The event's own row shows ten failures, and a row reader's `published_at` was then set.
--
-- The result can be wrong after a change that the history does not record:
--   - You changed `published_at`, `outbox_mark`, `outbox_owed` or `outbox_stopped` by hand, or put
--     an event back with its old id.
--   - Your own poller handled events after a worker had registered its types. A rollback of an
--     upgrade can have the same effect.
--   - A worker crashed or lost its session while it handled the event, and the next worker added or
--     removed the event's type.

-- One row for each time that a subscriber was registered, returned, or changed its types or
-- name. It records which first deliveries were outstanding at that moment. An event was read under
-- the last row at whose start it was unread: its id is in `unread`, and its published_at is NULL or
-- at least published_from. The archive deletes the rows that are older than all events.
CREATE TABLE events.outbox_subscription (
    subscriber      TEXT NOT NULL,                         -- follows a rename
    recorded_at     TIMESTAMPTZ NOT NULL DEFAULT clock_timestamp(),
    registered_at   TIMESTAMPTZ NOT NULL DEFAULT now(),    -- the same for one program's subscribers
    forgotten_at    TIMESTAMPTZ,
    name            TEXT NOT NULL,                         -- at that time, as actions have it
    group_name      TEXT NOT NULL,
    types           TEXT[],                                -- NULL: not known
    received        JSONB,                                 -- NULL: not known
    shared          BOOLEAN NOT NULL DEFAULT false,        -- other replicas were at work
    published_from  TIMESTAMPTZ NOT NULL,
    unread          INT8MULTIRANGE NOT NULL,
    maybe_unread    INT8MULTIRANGE NOT NULL DEFAULT '{}',
    owed            INT8MULTIRANGE NOT NULL DEFAULT '{}',
    maybe_owed      INT8MULTIRANGE NOT NULL DEFAULT '{}',
    unclaimed       INT8MULTIRANGE NOT NULL DEFAULT '{}',  -- the events that had no subscriber
    ceded           INT8MULTIRANGE NOT NULL DEFAULT '{}',  -- left to another subscriber by a move
    inherited       INT8MULTIRANGE NOT NULL DEFAULT '{}',  -- handled before a move
    served          INT8MULTIRANGE NOT NULL DEFAULT '{}',  -- outbox_mark.served, at the retirement
    PRIMARY KEY (subscriber, recorded_at)
);

-- Adds a row with a subscriber's present state. Each lookup is bounded, and the ids that it has not
-- reached go to the maybe_ columns.
-- rule:pending
CREATE FUNCTION events.outbox_record_subscription(subscriber_name TEXT) RETURNS VOID
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET jit = off
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off
AS $$
DECLARE
    most CONSTANT INTEGER := 10000;
    highest CONSTANT BIGINT := 9223372036854775807; -- a range cannot end there
    newest CONSTANT BIGINT :=
        (SELECT LEAST(COALESCE(max(e.id), 0), highest - 1) FROM events.outbox e);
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

    IF s.since < 'infinity' THEN
        searched := events.outbox_checkpoint(s.name);
    ELSE -- below the first unpublished event, published_at alone decides for a row reader
        searched := int8multirange(int8range(
            COALESCE((SELECT e.id FROM events.outbox e
                      WHERE e.published_at IS NULL ORDER BY e.id LIMIT 1), newest),
            NULL));
        unread_ids := '{(,)}' - searched;
    END IF;
    SELECT unread_ids
           + COALESCE(range_agg(int8range(z.first_id, NULLIF(z.last_id, highest), '[]')), '{}'),
           count(*) = most, max(z.last_id)
    INTO unread_ids, too_many, reached
    FROM (SELECT u.first_id, u.last_id
          FROM events.outbox_ranges(searched) r,
               events.outbox_unmarked(s.name, r.first_id, r.last_id, most) u
          LIMIT most) z;
    IF too_many THEN
        unread_ids := unread_ids + int8multirange(int8range(newest, NULL, '()'));
        maybe_unread_ids :=
            searched * int8multirange(int8range(LEAST(reached, newest), newest, '(]'));
    END IF;

    SELECT COALESCE(range_agg(int8range(w.outbox_id, NULLIF(w.outbox_id, highest), '[]'))
                    FILTER (WHERE w.request IS NULL), '{}'),
           CASE WHEN count(*) = most THEN '{(,)}' ELSE '{}' END::int8multirange
    INTO owed_ids, maybe_owed_ids
    FROM (SELECT o.outbox_id, o.request FROM events.outbox_owed o
          WHERE o.subscriber = s.name ORDER BY o.next_retry_at LIMIT most) w;

    SELECT COALESCE(range_agg(int8range(w.outbox_id, NULLIF(w.outbox_id, highest), '[]')), '{}'),
           count(*) = most, max(w.outbox_id)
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
        subscriber, name, group_name, types, received, shared, published_from,
        unread, maybe_unread, owed, maybe_owed, unclaimed)
    VALUES (
        s.name, s.name, s.group_name, s.types,
        CASE WHEN s.received - s.types = '{}' AND jsonb_exists_all(s.received, s.types)
             THEN s.received END,
        EXISTS (SELECT FROM pg_locks l -- "subs": see the query HoldSubscribers
                WHERE l.locktype = 'advisory' AND l.classid = x'73756273'::int::oid
                  AND l.objid = hashtext(s.name)::oid
                  AND l.database = (SELECT d.oid FROM pg_database d
                                    WHERE d.datname = current_database())
                  AND l.pid <> pg_backend_pid()),
        CASE s.since WHEN 'infinity' THEN now() ELSE s.since END,
        unread_ids, maybe_unread_ids, owed_ids, maybe_owed_ids, unclaimed_ids);
END
$$;

-- Maintains the history. All rows of a removed subscriber get the same forgotten_at, which
-- distinguishes them from the rows of other subscribers that have had its name.
CREATE FUNCTION events.outbox_track_subscriptions() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off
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
                unread = '{(,)}', maybe_unread = '{}', owed = '{}', maybe_owed = '{}',
                unclaimed = '{}';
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
        UPDATE events.outbox_subscription h SET forgotten_at = (SELECT clock_timestamp())
        WHERE h.subscriber = COALESCE(NEW.name, OLD.name) AND h.forgotten_at IS NULL;
    END IF;
    IF TG_OP = 'DELETE' THEN
        RETURN NULL;
    END IF;

    IF TG_OP = 'INSERT' THEN -- it has had no types since the history began
        INSERT INTO events.outbox_subscription
            (subscriber, name, group_name, types, published_from, unread)
        SELECT NEW.name, NEW.name, NEW.group_name,
               CASE WHEN NEW.types IS NOT NULL THEN '{}'::text[] END,
               COALESCE(min(h.registered_at), now()), '{(,)}'
        FROM events.outbox_subscription h;
    ELSIF NEW.name <> OLD.name THEN -- the new row only has the name, and takes no events
        UPDATE events.outbox_subscription h SET subscriber = NEW.name
        WHERE h.subscriber = OLD.name AND h.forgotten_at IS NULL;
        INSERT INTO events.outbox_subscription
            (subscriber, name, group_name, types, received, published_from, unread)
        SELECT NEW.name, NEW.name, NEW.group_name, h.types, h.received, 'infinity', '{}'
        FROM events.outbox_subscription h
        WHERE h.subscriber = NEW.name AND h.forgotten_at IS NULL
        ORDER BY h.recorded_at DESC LIMIT 1;
    END IF;

    IF NEW.missing_since IS NULL
       AND (NEW.types, NEW.received, NEW.missing_since)
           IS DISTINCT FROM (OLD.types, OLD.received, OLD.missing_since)
    THEN
        PERFORM events.outbox_record_subscription(NEW.name);
    END IF;
    RETURN NULL;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_track_subscriptions() FROM PUBLIC;

CREATE TRIGGER outbox_track_subscriptions
AFTER INSERT OR UPDATE OF name, types, received, missing_since OR DELETE ON events.outbox_subscriber
FOR EACH ROW
EXECUTE FUNCTION events.outbox_track_subscriptions();

-- Restarts the history after a TRUNCATE of events.outbox, which has to include outbox_attempt.
CREATE TRIGGER outbox_restart_subscriptions
AFTER TRUNCATE ON events.outbox_attempt
FOR EACH STATEMENT
EXECUTE FUNCTION events.outbox_track_subscriptions();
