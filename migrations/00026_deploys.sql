-- A deploy gives no event up and repeats none: a dropped type waits, a moved type takes its
-- progress along, and a worker of a replaced release can no longer write.
--
-- New functions have OR REPLACE too, because pg_restore --clean of an older backup leaves them.

-- +goose Up
-- Handlers lock the receipts before the subscribers, and workers do the opposite. But a worker that
-- deletes receipts locks owed rows first, so it is stopped there. Each try gets all locks or
-- releases them within a second, before PostgreSQL would end another session for a deadlock.
-- +goose StatementBegin
DO $$
BEGIN
    -- Only vacuum conflicts with this lock, and autovacuum gives way after a second.
    SET LOCAL lock_timeout = '2s';
    LOCK TABLE events.outbox_owed, events.outbox_receipt, events.outbox_subscriber,
        events.outbox_subscription, events.outbox_period IN SHARE UPDATE EXCLUSIVE MODE;
    FOR try IN 1..10 LOOP
        BEGIN
            SET LOCAL lock_timeout = '150ms';
            LOCK TABLE events.outbox_owed IN EXCLUSIVE MODE;
            SET LOCAL lock_timeout = '500ms';
            LOCK TABLE events.outbox_receipt IN SHARE ROW EXCLUSIVE MODE;
            SET LOCAL lock_timeout = '100ms';
            LOCK TABLE events.outbox_subscriber, events.outbox_subscription, events.outbox_period
            IN ACCESS EXCLUSIVE MODE;
            EXIT;
        EXCEPTION WHEN lock_not_available THEN
            IF try = 10 THEN
                RAISE;
            END IF;
            PERFORM pg_sleep(0.1);
        END;
    END LOOP;
END
$$;
-- +goose StatementEnd
SET LOCAL lock_timeout = '1s';

-- The registration is a fencing token. A worker gives all its subscribers the same random number,
-- and any change of the group's subscriptions resets it to NULL.
ALTER TABLE events.outbox_subscriber
    ADD registration  BIGINT,
    ADD known_types   TEXT[] NOT NULL DEFAULT '{}',  -- its present and its dropped types
    ADD moved_types   TEXT[] NOT NULL DEFAULT '{}',  -- the types that have moved to it or from it
    ADD moved_except  TEXT[] NOT NULL DEFAULT '{}',  -- the exceptions to those patterns
    ADD former_names  TEXT[] NOT NULL DEFAULT '{}';  -- without the group

-- The subscriber's attempts and delays, for display only. Workers use their own configuration.
ALTER TABLE events.outbox_subscriber ADD retry_schedule JSONB;

-- A move adds rows to the history that list the events which it has reassigned.
ALTER TABLE events.outbox_subscription
    ADD ceded      INT8MULTIRANGE NOT NULL DEFAULT '{}',  -- left to another subscriber
    ADD inherited  INT8MULTIRANGE NOT NULL DEFAULT '{}';  -- handled before the move

-- The highest id at the time of the drop that began the period. NULL: no drop began it.
ALTER TABLE events.outbox_period ADD backlog_to BIGINT;

-- The subscribers that had yet to read an event when they dropped its type, and still wait for it.
-- Unlike later events of the type, such an event cannot be deleted.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_backlog(
    event_id BIGINT, event_type TEXT, published_at TIMESTAMPTZ)
RETURNS TABLE (subscriber TEXT)
LANGUAGE sql STABLE
AS $$
    SELECT p.subscriber FROM events.outbox_period p
    WHERE event_id <= p.backlog_to AND event_id <@ p.unread
      AND COALESCE(published_at, 'infinity') >= p.published_from
      AND (SELECT bool_and(t.name <> ALL (p.served)) FROM unnest(p.awaited || p.served) t (name)
           WHERE event_type
               LIKE replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'), '*', '%'))
$$;
-- +goose StatementEnd

-- events.publish does the work of events.aggregate_id itself, which saves a call and a second
-- test for a UUID. The masks set the version and the variant; varbit_send begins with a length.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.publish(
    aggregate_type TEXT, aggregate_id TEXT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL
) RETURNS BIGINT
LANGUAGE plpgsql
AS $$
DECLARE
    about UUID;
    hashed_key TEXT;
    event_id BIGINT;
BEGIN
    IF translate(aggregate_id, '123456789abcdefABCDEF', repeat('0', 21))
        = '00000000-0000-0000-0000-000000000000' COLLATE "C"
    THEN
        about := aggregate_id::uuid;
    ELSE
        hashed_key := aggregate_id;
        about := encode(substring(varbit_send(
            ('x' || encode(sha256(decode('5f247d1b53064155b2347b437821234e', 'hex')
                || convert_to(aggregate_type || '/' || aggregate_id, 'UTF8')), 'hex'))::bit(128)
            & x'ffffffffffff0fff3fffffffffffffff'
            | x'00000000000080008000000000000000') FROM 5), 'hex')::uuid;
    END IF;
    IF (aggregate_type <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1)
        IS NOT TRUE
    THEN
        RAISE EXCEPTION
    'events.publish needs an aggregate_type, an aggregate_id, an event_type and a version from 1 on'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
    VALUES (publish.aggregate_type, about, publish.event_type, jsonb_build_object(
        'version', version,
        'data', COALESCE(data, 'null'),
        'metadata', jsonb_strip_nulls(jsonb_build_object(
            'publisher', NULLIF(current_setting('application_name'), ''),
            'correlation_id', correlation_id,
            'causation_id', causation_id,
            'traceparent', traceparent,
            'aggregate_key', hashed_key))))
    RETURNING id INTO event_id;
    RETURN event_id;
END
$$;
-- +goose StatementEnd

-- All rows of a removed subscriber get the same forgotten_at, which tells them from the rows of
-- other subscribers that have had its name.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_track_subscriptions() RETURNS TRIGGER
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
-- +goose StatementEnd

-- A late success must not end a later request for the event, such as a resend. An owed row is
-- newer than the fetch if there was none then, or one with more attempts. Only a receipt proves
-- that such a row has been served.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_settle(
    first_ids BIGINT[], last_ids BIGINT[], identities BYTEA, server TIMESTAMPTZ,
    mark_subscribers TEXT[], mark_blocks BIGINT[], mark_bits TEXT[],
    owed_ids BIGINT[], subscribers TEXT[], old_counts INTEGER[], new_counts INTEGER[],
    delays_us BIGINT[], errors TEXT[]
) RETURNS TABLE (event_id BIGINT, subscriber_name TEXT, due_at TIMESTAMPTZ)
LANGUAGE plpgsql
SET lock_timeout = '1s' SET plan_cache_mode = force_generic_plan SET jit = off
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off
AS $$
DECLARE
    r RECORD;
    owed TID[];
BEGIN
    IF cardinality(owed_ids) > 0 THEN
        PERFORM FROM events.outbox e
        WHERE e.id = ANY
            (ARRAY(SELECT o.id
                   FROM unnest(owed_ids, old_counts, delays_us) o (id, old_count, delay_us)
                   WHERE o.old_count < 0 AND o.delay_us > -2))
        ORDER BY e.id FOR KEY SHARE;
    END IF;

    IF server <> pg_postmaster_start_time() OR identities <> (
        SELECT COALESCE(string_agg(timestamptz_send(COALESCE(e.occurred_at, '-infinity'))
                                   || uuid_send(e.aggregate_id), ''), '')
        FROM unnest(first_ids, last_ids) s (first_id, last_id),
             LATERAL (SELECT i.occurred_at, i.aggregate_id FROM events.outbox i
                      WHERE i.id BETWEEN s.first_id AND s.last_id ORDER BY i.id OFFSET 0) e)
    THEN
        RETURN NEXT;
        RETURN;
    END IF;

    IF cardinality(owed_ids) > 0 THEN
        PERFORM (SELECT true FROM events.outbox_owed w
                 WHERE w.outbox_id = ANY (ARRAY[o.id]) AND w.subscriber || '' = o.name
                 ORDER BY w.outbox_id FOR UPDATE)
        FROM unnest(owed_ids, subscribers) o (id, name);
    -- Two workers can have one event for a moment. The second one must see the first one's outcome.
        INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
        SELECT b.name, b.block, 0::bit(1024)
        FROM unnest(mark_subscribers, mark_blocks) b (name, block)
        JOIN events.outbox_subscriber s ON s.name = b.name
        ORDER BY 1, 2
        ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits WHERE false;
        owed := ARRAY(SELECT (SELECT w.ctid FROM events.outbox_owed w
                              WHERE w.outbox_id = ANY (ARRAY[o.id]) AND w.subscriber || '' = o.name
                              ORDER BY w.outbox_id FOR UPDATE)
                      FROM unnest(owed_ids, subscribers) o (id, name));

        FOR r IN
            SELECT o.*, CASE WHEN o.delay_us < 0 THEN 'infinity'
                             ELSE now() + o.delay_us * interval '1 microsecond' END AS due
            FROM unnest(owed_ids, subscribers, owed, old_counts, new_counts, delays_us, errors)
                 o (id, name, place, old_count, new_count, delay_us, error)
        LOOP
            IF r.delay_us = -2 THEN
                DELETE FROM events.outbox_owed w
                WHERE w.ctid = r.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward
                  AND (r.old_count BETWEEN 0 AND w.retry_count OR EXISTS (
                      SELECT FROM events.outbox_receipt c
                      WHERE c.outbox_id = r.id AND c.subscriber = r.name));
                DELETE FROM events.outbox_receipt c
                WHERE c.outbox_id = r.id AND c.subscriber = r.name
                  AND NOT EXISTS (SELECT FROM events.outbox_owed w
                                  WHERE w.ctid = r.place AND w.subscriber || '' = c.subscriber
                                    AND NOT w.onward OFFSET 0)
                  AND NOT EXISTS (SELECT FROM events.outbox_subscriber s
                      WHERE s.name = c.subscriber AND s.types IS NOT NULL AND NOT (
                          SELECT e.event_type FROM events.outbox e
                          WHERE e.id = ANY (ARRAY[r.id]) ORDER BY e.id
                      ) LIKE ANY (ARRAY( -- s.patterns keeps a dropped type until the walk ends
                          SELECT replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'),
                                         '*', '%')
                          FROM unnest(s.types) t (name)
                      )) OFFSET 0);
                CONTINUE;
            END IF;
            UPDATE events.outbox_owed w
            SET retry_count = r.new_count, last_error = r.error, next_retry_at = r.due
            WHERE w.ctid = r.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward
              AND w.retry_count = r.old_count;
            IF NOT FOUND THEN -- the first failure, or a failover has lost the owed row
                INSERT INTO events.outbox_owed
                    (outbox_id, subscriber, aggregate_type, aggregate_id, onward,
                     retry_count, last_error, next_retry_at)
                SELECT e.id, r.name, e.aggregate_type, e.aggregate_id, false,
                       r.new_count, r.error, r.due
                FROM (SELECT * FROM events.outbox i
                      WHERE i.id = ANY (ARRAY[r.id]) ORDER BY i.id OFFSET 0) e
                WHERE CASE r.name
                    WHEN '' THEN e.published_at IS NULL AND NOT EXISTS (
                        SELECT FROM events.outbox_subscriber s
                        WHERE e.event_type LIKE ANY (s.patterns)
                          AND (s.group_name <> '' OR s.missing_since IS NULL))
                    ELSE COALESCE((SELECT get_bit(m.bits, (r.id & 1023)::int) = 0
                                   FROM events.outbox_mark m
                                   WHERE m.subscriber = r.name AND m.block = r.id >> 10), true)
                         AND (e.published_at IS NULL OR cardinality(mark_blocks) > 0) END
                ON CONFLICT (outbox_id, subscriber) DO NOTHING;
            END IF;
            IF FOUND THEN
                event_id := r.id;
                subscriber_name := r.name;
                due_at := r.due;
                RETURN NEXT;
            END IF;
        END LOOP;
    END IF;

    INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
    SELECT b.name, b.block, ('x' || b.bits)::bit(1024)
    FROM unnest(mark_subscribers, mark_blocks, mark_bits) b (name, block, bits)
    JOIN events.outbox_subscriber s ON s.name = b.name
    ORDER BY 1, 2
    ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits | EXCLUDED.bits;
END
$$;
-- +goose StatementEnd

-- If the id now belongs to an event of another time, there is no receipt, and `first` is NULL.
-- The caller gives the time in a setting, because another signature would need new grants.
-- The namespace is NULL if a test has emptied events.outbox_meta.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_complete(
    event_id BIGINT, subscriber_name TEXT, OUT namespace UUID, OUT first BOOLEAN)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE EXCEPTION 'events.outbox_complete needs a transaction that is READ COMMITTED'
            USING ERRCODE = 'feature_not_supported';
    END IF;
    IF NOT EXISTS (SELECT FROM events.outbox o
        WHERE o.id = ANY (ARRAY[event_id])
          AND (extract(epoch FROM o.occurred_at) * 1000000
               <> NULLIF(current_setting('outbox.occurred_at', true), '')::bigint) IS NOT TRUE
        ORDER BY o.id OFFSET 0)
    THEN
        IF EXISTS (SELECT FROM events.outbox o
                   WHERE o.id = ANY (ARRAY[event_id]) ORDER BY o.id OFFSET 0)
        THEN
            SELECT m.namespace INTO namespace FROM events.outbox_meta m;
            RETURN;
        END IF;
        RAISE EXCEPTION 'event % does not exist in database %', event_id, current_database()
            USING ERRCODE = 'no_data_found';
    END IF;
    INSERT INTO events.outbox_receipt (outbox_id, subscriber)
    VALUES (event_id, subscriber_name) ON CONFLICT DO NOTHING;
    first := FOUND;
    SELECT m.namespace, first AND EXISTS (
        SELECT FROM events.outbox o
        WHERE o.id = ANY (ARRAY[event_id])
          AND ((o.published_at IS NULL
                OR EXISTS (SELECT FROM events.outbox_subscriber s
                           WHERE s.name = subscriber_name AND s.group_name <> ''))
               AND NOT EXISTS (SELECT FROM events.outbox_mark k
                               WHERE k.subscriber = subscriber_name AND k.block = event_id >> 10
                                 AND get_bit(k.bits, (event_id & 1023)::int) = 1)
               OR EXISTS (SELECT FROM events.outbox_owed w
                          WHERE w.aggregate_type = ANY (ARRAY[o.aggregate_type])
                            AND w.aggregate_id = o.aggregate_id AND w.subscriber = subscriber_name
                            AND w.next_retry_at < 'infinity'
                            AND (w.outbox_id = o.id OR w.onward AND w.outbox_id < o.id)
                          ORDER BY w.aggregate_type OFFSET 0))
        ORDER BY o.id OFFSET 0)
    INTO namespace, first
    FROM (SELECT) one LEFT JOIN events.outbox_meta m ON true;
END
$$;
-- +goose StatementEnd

-- A DELETE skips the backlog of a dropped type.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_keep_owed() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox') THEN
        IF NOT EXISTS (SELECT FROM pg_catalog.pg_constraint k
                       WHERE k.conrelid = to_regclass('events.outbox_owed')
                         AND k.confrelid = TG_RELID)
        THEN
            RETURN OLD;
        END IF;
    END IF;
    IF current_setting('outbox.erasing', true) = 'on' THEN
        RETURN OLD;
    END IF;
    IF NOT EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.group_name <> '')
       AND NOT EXISTS (SELECT FROM events.outbox_owed UNION ALL SELECT FROM events.outbox_period)
    THEN
        RETURN OLD;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_backlog(OLD.id, OLD.event_type, OLD.published_at))
       OR EXISTS (SELECT FROM events.outbox_subscriber s
           WHERE s.group_name <> '' AND OLD.event_type LIKE ANY (s.patterns)
             AND COALESCE(OLD.published_at, 'infinity') >= s.since
             AND COALESCE((SELECT get_bit(m.bits, (OLD.id & 1023)::int) FROM events.outbox_mark m
                           WHERE m.subscriber = s.name AND m.block = OLD.id >> 10), 0) = 0)
       OR EXISTS (SELECT
           FROM ((SELECT o.subscriber FROM events.outbox_owed o
                  WHERE o.outbox_id = ANY (ARRAY[OLD.id]) ORDER BY o.outbox_id OFFSET 0)
                 UNION ALL
                 (SELECT o.subscriber FROM events.outbox_owed o
                  WHERE o.aggregate_type = ANY (ARRAY[OLD.aggregate_type])
                    AND o.aggregate_id = OLD.aggregate_id
                    AND o.next_retry_at < 'infinity' AND o.onward AND o.outbox_id < OLD.id
                  ORDER BY o.aggregate_type OFFSET 0)) w
           WHERE OLD.published_at IS NOT NULL OR OLD.next_retry_at = 'infinity'
              OR w.subscriber = ANY (ARRAY(SELECT s.name FROM events.outbox_subscriber s
                                           WHERE s.group_name <> '')))
    THEN
        IF OLD.published_at IS NULL AND OLD.next_retry_at = 'infinity'
           AND TG_RELID = to_regclass('events.outbox')
        THEN
            UPDATE events.outbox e SET published_at = now(), next_retry_at = NULL
            WHERE e.ctid = OLD.ctid;
        END IF;
        IF current_setting('outbox.warned_at', true)
            IS DISTINCT FROM extract(epoch FROM statement_timestamp())::text
        THEN
            PERFORM set_config('outbox.warned_at',
                               extract(epoch FROM statement_timestamp())::text, true);
            RAISE WARNING 'DELETE skips events that a subscriber has yet to get, such as event %',
                OLD.id
                USING HINT = '`outbox erase --aggregate TYPE/ID` deletes all data of an aggregate. '
                    || '`outbox events show ID` lists the subscribers that still need an event.';
        END IF;
        RETURN NULL;
    END IF;
    RETURN OLD;
END
$$;
-- +goose StatementEnd

-- An event that a missing subscriber has handled does not count as having no subscriber. That
-- subscriber would claim it when it returns.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_check_owed() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    plain RECORD;
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox_owed') THEN
        RETURN NEW;
    END IF;
    IF NEW.subscriber = '' THEN
        RETURN CASE WHEN NOT EXISTS (
            SELECT FROM (SELECT o.event_type FROM events.outbox o
                         WHERE o.id = ANY (ARRAY[NEW.outbox_id]) ORDER BY o.id OFFSET 0) e,
                        events.outbox_subscriber s
            WHERE (s.group_name <> ''
                   OR EXISTS (SELECT FROM events.outbox_bit(s.name, NEW.outbox_id)))
              AND e.event_type LIKE ANY (s.patterns))
        THEN NEW END;
    END IF;
    SELECT w.ctid AS place, w.retry_count, w.last_error, w.next_retry_at INTO plain
    FROM events.outbox_owed w
    WHERE w.outbox_id = ANY (ARRAY[NEW.outbox_id]) AND w.subscriber || '' = NEW.subscriber
      AND NOT w.onward
    ORDER BY w.outbox_id FOR UPDATE;
    IF FOUND THEN
        DELETE FROM events.outbox_owed w WHERE w.ctid = plain.place;
    END IF;
    IF plain.next_retry_at < 'infinity' THEN
        NEW.retry_count := plain.retry_count;
        NEW.last_error := plain.last_error;
        NEW.next_retry_at := plain.next_retry_at;
    END IF;
    RETURN NEW;
END
$$;
-- +goose StatementEnd

-- Only the spaces in the array slices are new. Without them, Alembic takes the upper bounds for
-- parameters, and its offline mode has installed this function with NULL in their place.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_move_due(
    OUT moved INTEGER, OUT refused INTEGER, OUT more BOOLEAN, OUT next_at TIMESTAMPTZ)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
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
            SELECT d.key, sum(d.bytes) OVER (ROWS UNBOUNDED PRECEDING) - d.bytes AS bytes_before
            FROM (
                SELECT s.key, pg_column_size(s.payload) AS bytes FROM events.outbox_scheduled s
                WHERE COALESCE(s.retry_at, s.due_at) <= now()
                ORDER BY COALESCE(s.retry_at, s.due_at), s.due_at, s.scheduled_at
                LIMIT LEAST(NULLIF(current_setting('outbox.move_at_most', true), '')::int, 1000)
                FOR UPDATE SKIP LOCKED) d) b
        WHERE b.bytes_before < 16 << 20);
    size := cardinality(keys);
    WHILE keys <> '{}' LOOP
        BEGIN
            WITH due AS (DELETE FROM events.outbox_scheduled s
                         WHERE s.key = ANY (keys[: size]) RETURNING s.*)
            INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
            SELECT d.aggregate_type, d.aggregate_id, d.event_type, d.payload FROM due d
            ORDER BY d.due_at, d.scheduled_at;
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
                    keys := keys[: 50];
                    CONTINUE;
                END IF;
                UPDATE events.outbox_scheduled s
                SET last_error = left(SQLERRM, 1000),
                    retry_at = clock_timestamp() + LEAST(GREATEST(now() - s.due_at, '5 s'), '5 min')
                WHERE s.key = keys[1];
                refused := refused + 1;
        END;
        keys := keys[size + 1:];
    END LOOP;

    SELECT COALESCE(min(COALESCE(s.retry_at, s.due_at)) <= now(), false) INTO more
    FROM events.outbox_scheduled s;
    SELECT min(COALESCE(s.retry_at, s.due_at)) INTO next_at FROM events.outbox_scheduled s
    WHERE COALESCE(s.retry_at, s.due_at) > now();
END
$$;
-- +goose StatementEnd

-- Fails unless a subscriber still has the given registration, which then cannot end before the
-- caller's transaction does. A worker without subscribers has the name '' and no registration. It
-- may write for as long as the unnamed group runs no subscriber.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_fence(subscriber_name TEXT, token BIGINT) RETURNS BOOLEAN
LANGUAGE plpgsql
AS $$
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
$$;
-- +goose StatementEnd

-- A handler's transaction names its registration in a setting. The check runs at COMMIT, so a
-- handler that hangs does not delay the next release.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_fence_receipt() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    token CONSTANT TEXT := current_setting('outbox.registration', true);
    passed BOOLEAN;
BEGIN
    IF token <> '' AND TG_RELID = to_regclass('events.outbox_receipt') THEN
        passed := events.outbox_fence(NEW.subscriber, token::bigint); -- PERFORM would run a query
    END IF;
    RETURN NULL;
END
$$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION events.outbox_fence_receipt() FROM PUBLIC;

CREATE CONSTRAINT TRIGGER outbox_fence_receipt
AFTER INSERT ON events.outbox_receipt
DEFERRABLE INITIALLY DEFERRED
FOR EACH ROW
EXECUTE FUNCTION events.outbox_fence_receipt();

-- Ends a group's registration when its subscriptions change, and waits for the transactions that
-- have passed outbox_fence. This is a trigger, because workers and commands can be of earlier
-- releases. Triggers fire in the order of their names, so this one precedes those that read bits.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_end_registration() RETURNS TRIGGER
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
-- +goose StatementEnd
REVOKE ALL ON FUNCTION events.outbox_end_registration() FROM PUBLIC;

CREATE TRIGGER outbox_end_registration
AFTER INSERT OR UPDATE OF name, types, missing_since, registration OR DELETE
ON events.outbox_subscriber
FOR EACH ROW
EXECUTE FUNCTION events.outbox_end_registration();

-- Makes the period that outbox_follow_subscriber has just begun await the dropped types, even if an
-- earlier release drops them. Types that only earlier releases have had are left out, because those
-- releases cannot tell a drop from a move. In the unnamed group, the period also gets the events
-- that were published while the subscriber was missing.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_keep_dropped() RETURNS TRIGGER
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
-- +goose StatementEnd
REVOKE ALL ON FUNCTION events.outbox_keep_dropped() FROM PUBLIC;

CREATE TRIGGER outbox_keep_dropped
AFTER UPDATE OF types ON events.outbox_subscriber
FOR EACH ROW
WHEN (NEW.missing_since IS NULL AND NOT OLD.types <@ NEW.types)
EXECUTE FUNCTION events.outbox_keep_dropped();

-- A running worker learns of a reset before it delivers a later event, so that the event does not
-- get a public id from the old namespace. The UPDATE announces a schema that was created again.
CREATE TRIGGER outbox_announce_reset
AFTER INSERT OR UPDATE OF namespace OR DELETE OR TRUNCATE ON events.outbox_meta
FOR EACH STATEMENT
EXECUTE FUNCTION events.outbox_announce_retry();
UPDATE events.outbox_meta SET namespace = namespace WHERE false;

-- The same ids as before. PostgreSQL cannot inline the SQL function, and so plans it in every
-- transaction that publishes. PL/pgSQL keeps its plans.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.aggregate_id(aggregate_type TEXT, key TEXT) RETURNS UUID
LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE
AS $$
DECLARE
    hash BYTEA;
BEGIN
    IF key ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN
        RETURN key::uuid;
    END IF;
    hash := sha256(decode('5f247d1b53064155b2347b437821234e', 'hex')
        || convert_to(aggregate_type || '/' || key, 'UTF8'));
    hash := set_byte(hash, 6, get_byte(hash, 6) & 15 | 128);
    hash := set_byte(hash, 8, get_byte(hash, 8) & 63 | 128);
    RETURN encode(substring(hash FOR 16), 'hex')::uuid;
END
$$;
-- +goose StatementEnd

-- The payload of an event with attributes. The rules for attributes are those of the Go library.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_envelope(
    about UUID, key TEXT, data JSONB, version INTEGER, correlation_id TEXT, causation_id TEXT,
    traceparent TEXT, attributes JSONB
) RETURNS JSONB
LANGUAGE plpgsql STABLE
AS $$
DECLARE
    -- Control characters and noncharacters, in the hexadecimal UTF-8 of a value.
    forbidden CONSTANT TEXT := '^(..)*([01]|7f|c2[89]|efb7[9a]|(ef|f..f)bfb[ef])';
    name TEXT COLLATE "C";
    value TEXT COLLATE "C";
    utf8 BYTEA;
    kept JSONB := '{}';
    names INTEGER := 0;
    bytes INTEGER := 0;
    problem TEXT;
BEGIN
    IF jsonb_typeof(attributes) NOT IN ('object', 'null') THEN
        RAISE invalid_parameter_value USING MESSAGE = 'attributes is not a JSON object';
    END IF;
    FOR name, value IN SELECT * FROM jsonb_each_text(NULLIF(attributes, 'null')) LOOP
        utf8 := convert_to(value, 'UTF8');
        IF value <> '' THEN
            kept := kept || jsonb_build_object(name, value);
            names := names + 1;
            bytes := bytes + length(name) + length(utf8);
        END IF;
        problem := CASE
            WHEN name !~ '^[a-z][a-z0-9]*$' OR length(name) > 20 THEN 'is not a valid name: '
                || 'use up to 20 lower-case letters and digits, beginning with a letter'
            WHEN name IN (
                'specversion', 'id', 'source', 'type', 'subject', 'time', 'data', 'datacontenttype',
                'dataschema', 'outboxid', 'aggregatetype', 'aggregatekey', 'eventversion',
                'correlationid', 'causationid', 'traceparent', 'tracestate', 'receivedsubject',
                'receivedcontenttype', 'receivedaggregatekey')
                THEN 'is a reserved name'
            WHEN jsonb_typeof(attributes -> name) IN ('object', 'array')
                THEN 'must be a string, a number or a boolean'
            WHEN names > 16 THEN 'brings the number of attributes to more than 16'
            WHEN bytes > 1024 THEN 'brings the names and values to more than 1024 bytes'
            WHEN encode(utf8, 'hex') COLLATE "C" ~ forbidden
                THEN 'contains a control character or a noncharacter'
            WHEN btrim(value) <> value THEN 'begins or ends with a space'
        END;
        IF problem IS NOT NULL THEN
            RAISE invalid_parameter_value
            USING MESSAGE = concat_ws(' ', 'the attribute', to_json(left(name, 40)), problem);
        END IF;
    END LOOP;
    RETURN jsonb_build_object(
        'version', version,
        'data', COALESCE(data, 'null'),
        'metadata', jsonb_strip_nulls(jsonb_build_object(
            'publisher', NULLIF(current_setting('application_name'), ''),
            'correlation_id', correlation_id,
            'causation_id', causation_id,
            'traceparent', traceparent,
            'aggregate_key', CASE WHEN about::text <> lower(key) THEN key END,
            'cloudevent', NULLIF(kept, '{}'))));
END
$$;
-- +goose StatementEnd

-- events.publish with attributes and the aggregate's lock. The shorter signatures stay, because
-- users' grants and objects name them. A call that fits both is not ambiguous, since PostgreSQL
-- prefers their TEXT to the ANYCOMPATIBLE here (manual, "Type Conversion", "Functions").
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.publish(
    aggregate_type ANYCOMPATIBLE, aggregate_id TEXT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL,
    lock_aggregate BOOLEAN DEFAULT false
) RETURNS BIGINT
LANGUAGE plpgsql
AS $$
DECLARE
    kind CONSTANT TEXT COLLATE "C" := aggregate_type::text;
    about CONSTANT UUID := events.aggregate_id(kind, aggregate_id COLLATE "C");
    envelope CONSTANT JSONB := events.outbox_envelope(
        about, aggregate_id, data, version, correlation_id, causation_id, traceparent, attributes);
    event_id BIGINT;
BEGIN
    IF (kind <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1) IS NOT TRUE THEN
        RAISE invalid_parameter_value USING MESSAGE = 'events.publish needs an aggregate_type, '
            || 'an aggregate_id, an event_type and a version from 1 on';
    END IF;
    IF lock_aggregate THEN
        PERFORM pg_advisory_xact_lock(x'61676772'::int, hashtext(kind || '/' || about)); -- "aggr"
    END IF;
    INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
    VALUES (kind, about, publish.event_type, envelope)
    RETURNING id INTO event_id;
    RETURN event_id;
END
$$;
-- +goose StatementEnd

-- The same for aggregates whose ids are numbers or UUIDs.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.publish(
    aggregate_type ANYCOMPATIBLE, aggregate_id ANYELEMENT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL,
    lock_aggregate BOOLEAN DEFAULT false
) RETURNS BIGINT
LANGUAGE sql
AS $$
    SELECT events.publish(aggregate_type, aggregate_id::text, event_type, data, version,
        correlation_id, causation_id, traceparent, attributes, lock_aggregate)
$$;
-- +goose StatementEnd

-- events.schedule with attributes. The shorter signature checks the arguments and writes the row.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.schedule(
    key TEXT, at TIMESTAMPTZ, aggregate_type ANYCOMPATIBLE, aggregate_id TEXT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL
) RETURNS TEXT
LANGUAGE plpgsql
AS $$
DECLARE
    envelope CONSTANT JSONB := events.outbox_envelope(
        events.aggregate_id(aggregate_type::text, aggregate_id), aggregate_id, data, version,
        correlation_id, causation_id, traceparent, attributes);
    chosen TEXT COLLATE "default";
BEGIN
    chosen := events.schedule(
        key, at, aggregate_type::text, aggregate_id, event_type, version => version);
    UPDATE events.outbox_scheduled s SET payload = envelope WHERE s.key = chosen;
    RETURN chosen;
END
$$;
-- +goose StatementEnd

-- The same for aggregates whose ids are numbers or UUIDs.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.schedule(
    key TEXT, at TIMESTAMPTZ, aggregate_type ANYCOMPATIBLE, aggregate_id ANYELEMENT,
    event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL
) RETURNS TEXT
LANGUAGE sql
AS $$
    SELECT events.schedule(key, at, aggregate_type, aggregate_id::text, event_type, data, version,
        correlation_id, causation_id, traceparent, attributes)
$$;
-- +goose StatementEnd

-- The roles that may call the shorter signatures may call the longer ones. PUBLIC is no exception.
-- +goose StatementBegin
DO $$
DECLARE
    longer RECORD;
    grantee TEXT;
BEGIN
    FOR longer IN
        SELECT p.oid::regprocedure AS signature, p.proname FROM pg_catalog.pg_proc p
        WHERE p.pronamespace = 'events'::regnamespace AND p.proname IN ('publish', 'schedule')
          AND 'anycompatible'::regtype = ANY (p.proargtypes)
    LOOP
        EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', longer.signature);
        FOR grantee IN
            SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
                || CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' ELSE '' END
            FROM pg_catalog.pg_proc p, aclexplode(COALESCE(p.proacl, acldefault('f', p.proowner))) a
            WHERE p.oid = CASE longer.proname
                WHEN 'publish' THEN 'events.publish(text,text,text,jsonb,int,text,text,text)'
                ELSE 'events.schedule(text,timestamptz,text,text,text,jsonb,int,text,text,text)'
            END::regprocedure
        LOOP
            EXECUTE format('GRANT EXECUTE ON FUNCTION events.outbox_envelope, %s TO %s',
                longer.signature, grantee);
        END LOOP;
    END LOOP;
END
$$;
-- +goose StatementEnd

-- After a backlog, outbox_unpublished_idx has many pages and few rows. The planner charges a lookup
-- with a large share of those pages, and would prefer outbox_pkey, which reads every event.
ALTER FUNCTION events.outbox_scan SET random_page_cost = 0;

-- Roles keep their jobs. Workers insert subscribers, and both workers and operators update them.
-- +goose StatementBegin
DO $$
DECLARE
    statement TEXT;
BEGIN
    FOR statement IN
        SELECT format(
            'GRANT %s TO %s%s', n.gets,
            CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END,
            CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END)
        FROM (VALUES
            ('SELECT', 'EXECUTE ON FUNCTION events.outbox_backlog'),
            ('INSERT', 'EXECUTE ON FUNCTION events.outbox_fence'),
            ('INSERT', 'DELETE ON events.outbox_subscriber'),
            ('INSERT', 'UPDATE (subscriber) ON events.outbox_receipt, events.outbox_attempt'),
            ('INSERT', 'SELECT ON events.outbox_action'),
            ('UPDATE', 'INSERT, DELETE ON events.outbox_subscription')
        ) n (has, gets)
        JOIN pg_catalog.pg_class c ON c.oid = 'events.outbox_subscriber'::regclass
        CROSS JOIN LATERAL (
            SELECT x.grantee, x.is_grantable
            FROM aclexplode(COALESCE(c.relacl, acldefault('r', c.relowner))) x
            WHERE x.privilege_type = n.has
            UNION
            SELECT m.roleid, false
            FROM pg_catalog.pg_auth_members m
            WHERE n.gets LIKE 'EXECUTE%' AND m.roleid = CASE n.has
                WHEN 'SELECT' THEN 'pg_read_all_data' ELSE 'pg_write_all_data' END::regrole
        ) a
        WHERE pg_get_userbyid(a.grantee) <> current_user
    LOOP
        EXECUTE statement;
    END LOOP;
END
$$;
-- +goose StatementEnd

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 26';

-- +goose Down
SET LOCAL lock_timeout = '300ms';

DROP FUNCTION events.outbox_fence_receipt, events.outbox_end_registration,
    events.outbox_keep_dropped, events.outbox_fence, events.outbox_backlog CASCADE;
DROP FUNCTION events.outbox_envelope,
    events.publish(ANYCOMPATIBLE, TEXT, TEXT, JSONB, INT, TEXT, TEXT, TEXT, JSONB, BOOLEAN),
    events.publish(ANYCOMPATIBLE, ANYELEMENT, TEXT, JSONB, INT, TEXT, TEXT, TEXT, JSONB, BOOLEAN),
    events.schedule(
        TEXT, TIMESTAMPTZ, ANYCOMPATIBLE, TEXT, TEXT, JSONB, INT, TEXT, TEXT, TEXT, JSONB),
    events.schedule(
        TEXT, TIMESTAMPTZ, ANYCOMPATIBLE, ANYELEMENT, TEXT, JSONB, INT, TEXT, TEXT, TEXT, JSONB);
ALTER TABLE events.outbox_subscriber
    DROP registration, DROP known_types, DROP moved_types, DROP moved_except, DROP former_names,
    DROP retry_schedule;
ALTER TABLE events.outbox_subscription DROP ceded, DROP inherited;
ALTER TABLE events.outbox_period DROP backlog_to;
DROP TRIGGER outbox_announce_reset ON events.outbox_meta;
ALTER FUNCTION events.outbox_scan RESET random_page_cost;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.aggregate_id(aggregate_type TEXT, key TEXT) RETURNS UUID
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
AS $$
    SELECT CASE
        WHEN key ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN key::uuid
        ELSE encode(set_byte(set_byte(substring(hash FOR 16), 6, get_byte(hash, 6) & 15 | 128),
                             8, get_byte(hash, 8) & 63 | 128), 'hex')::uuid
    END
    FROM sha256(decode('5f247d1b53064155b2347b437821234e', 'hex')
        || convert_to(aggregate_type || '/' || key, 'UTF8')) AS hash
$$;
-- +goose StatementEnd

-- +goose StatementBegin
DO $$
DECLARE
    worker REGROLE;
BEGIN
    -- These edits undo those of the definitions above. No pattern depends on a comment or a line
    -- ending, which migration tools change. The patterns fit the text of db/schema too.
    EXECUTE replace(pg_get_functiondef('events.outbox_track_subscriptions'::regproc),
        '= (SELECT clock_timestamp())', '= clock_timestamp()');
    EXECUTE regexp_replace(pg_get_functiondef('events.outbox_settle'::regproc),
        'NOT w.onward[^;(]*[(]r.old_count BETWEEN[^;]*', 'NOT w.onward');
    EXECUTE replace(pg_get_functiondef('events.outbox_complete'::regproc),
        '(SELECT) one LEFT JOIN events.outbox_meta m ON true', 'events.outbox_meta m');
    EXECUTE regexp_replace(pg_get_functiondef('events.outbox_complete'::regproc),
        'AND [(]extract[^;]*;[^;]*RETURN;[^;]*END IF;', 'ORDER BY o.id OFFSET 0) THEN');
    EXECUTE regexp_replace(replace(pg_get_functiondef('events.outbox_keep_owed'::regproc),
        ' UNION ALL SELECT FROM events.outbox_period)', ')'),
        'EXISTS [(]SELECT FROM events.outbox_backlog[(][^(]* OR ', '');
    EXECUTE regexp_replace(pg_get_functiondef('events.outbox_keep_owed'::regproc),
        '[^.]*`outbox events show ID`[^.]*', ' `outbox events show ID` says who lacks an event');
    EXECUTE regexp_replace(pg_get_functiondef('events.outbox_check_owed'::regproc),
        '[(]s.group_name[^)]*NEW.outbox_id[)]+', $q$s.group_name <> ''$q$);
    EXECUTE replace(pg_get_functiondef('events.outbox_move_due'::regproc), '[: ', '[:');
    EXECUTE replace(regexp_replace(regexp_replace(
        pg_get_functiondef('events.publish(text,text,text,jsonb,int,text,text,text)'::regprocedure),
        'BEGIN.*?END IF;', 'BEGIN'),
        'UUID;[^;]*hashed_key TEXT;', 'UUID := events.aggregate_id(aggregate_type, aggregate_id);'),
        'hashed_key',
        'CASE WHEN about::text <> lower(publish.aggregate_id) THEN publish.aggregate_id END');
    -- Earlier migrations take a role that may delete subscribers for an operator.
    FOR worker IN
        SELECT a.grantee FROM pg_catalog.pg_class c, aclexplode(c.relacl) a
        WHERE c.oid = 'events.outbox_subscriber'::regclass AND a.privilege_type = 'INSERT'
          AND NOT has_table_privilege(NULLIF(a.grantee, 0), 'events.outbox_group', 'DELETE')
    LOOP
        EXECUTE format('REVOKE DELETE ON events.outbox_subscriber FROM %s', worker);
    END LOOP;
END
$$;
-- +goose StatementEnd

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 25';
