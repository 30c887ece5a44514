-- PROGRESS AND FAILURES
--
-- An event is undelivered to a subscriber in three cases:
--   pending  the subscriber's patterns match the type, COALESCE(published_at, 'infinity') is not
--            before its `since`, and its bit is not set (rule:pending)
--   owed     outbox_owed has a row for the event and the subscriber
--   onward   the patterns match the type, and an earlier event of the aggregate has an onward row

-- One bit for each subscriber and event. A worker sets the bit when the subscriber has handled,
-- skipped or failed the event. Half of each page stays free for the frequent updates.
CREATE TABLE events.outbox_mark (
    subscriber  TEXT NOT NULL
                REFERENCES events.outbox_subscriber (name) ON UPDATE CASCADE ON DELETE CASCADE,
    block       BIGINT NOT NULL,     -- id >> 10
    bits        BIT(1024) NOT NULL,  -- at id & 1023
    served      BIT(1024),           -- the events that it has received through an owed row
    PRIMARY KEY (subscriber, block)
) WITH (fillfactor = 50);

-- Each subscriber's retries, dead letters and replays. They are kept apart from the event, so that
-- a failing subscriber holds up no other.
CREATE TABLE events.outbox_owed (
    outbox_id       BIGINT NOT NULL REFERENCES events.outbox (id) ON DELETE CASCADE,
    subscriber      TEXT NOT NULL,     -- empty: the event had no subscriber
    aggregate_type  TEXT NOT NULL,
    aggregate_id    UUID NOT NULL,
    onward          BOOLEAN NOT NULL,  -- the row also stands for the aggregate's later events
    retry_count     INTEGER NOT NULL DEFAULT 0,
    last_error      TEXT,
    next_retry_at   TIMESTAMPTZ NOT NULL DEFAULT NOW(),  -- infinity: a dead letter
    request         UUID,              -- the replay or resend; NULL for a first delivery
    stopped_type    TEXT,              -- see outbox_owed_dead_idx
    PRIMARY KEY (outbox_id, subscriber)
);

-- For finding a subscriber's due retries, and its dead letters.
CREATE INDEX outbox_owed_due_idx
ON events.outbox_owed (subscriber, next_retry_at, outbox_id);

-- For listing dead letters without passing over the withdrawn ones. Those may have their event's
-- type in stopped_type, which only sorts this index: outbox_stopped says what is stopped. Whoever
-- lifts a stop clears the column. The second condition keeps other queries from choosing the index.
CREATE INDEX outbox_owed_dead_idx
ON events.outbox_owed (COALESCE(stopped_type, ''), subscriber, outbox_id)
WHERE next_retry_at = 'infinity' AND COALESCE(stopped_type, '') >= '';

-- For checking whether an earlier owed row blocks an event.
CREATE INDEX outbox_owed_aggregate_idx
ON events.outbox_owed (aggregate_type, aggregate_id, subscriber, outbox_id)
WHERE next_retry_at < 'infinity';

-- For expanding onward rows. isfinite keeps other queries from choosing this index.
CREATE INDEX outbox_owed_onward_idx
ON events.outbox_owed (subscriber, outbox_id)
WHERE onward AND isfinite(next_retry_at);

-- Enforces two rules for new owed rows:
--   1. An event does not count as having no subscriber if a subscriber wants it, even a missing
--      one. A row reader gets no such event, so it counts only if it has marked the event.
--   2. An onward row replaces a plain row. ON CONFLICT DO NOTHING would lose the later events.
--      A first delivery remains one.
CREATE FUNCTION events.outbox_check_owed() RETURNS TRIGGER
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
            WHERE (s.since < 'infinity'
                   OR EXISTS (SELECT FROM events.outbox_bit(s.name, NEW.outbox_id)))
              AND e.event_type LIKE ANY (s.patterns))
        THEN NEW END;
    END IF;
    SELECT w.ctid AS place, w.retry_count, w.last_error, w.next_retry_at, w.request INTO plain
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
        NEW.request := CASE WHEN plain.request IS NOT NULL THEN NEW.request END;
    END IF;
    RETURN NEW;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_check_owed() FROM PUBLIC;

CREATE TRIGGER outbox_check_owed
BEFORE INSERT ON events.outbox_owed
FOR EACH ROW
WHEN (NEW.subscriber = '' OR NEW.onward)
EXECUTE FUNCTION events.outbox_check_owed();

-- The counterpart of the trigger outbox_announce_retry (05_notifications.sql).
CREATE TRIGGER outbox_announce_owed_retry
AFTER UPDATE OF next_retry_at ON events.outbox_owed
FOR EACH ROW
WHEN (OLD.next_retry_at = 'infinity' AND NEW.next_retry_at < 'infinity')
EXECUTE FUNCTION events.outbox_announce_retry();

-- A transactional handler commits a receipt together with its own writes, so that it does not take
-- effect twice. The worker deletes the receipt when it marks the event.
CREATE TABLE events.outbox_receipt (
    outbox_id   BIGINT NOT NULL,
    subscriber  TEXT NOT NULL,
    PRIMARY KEY (outbox_id, subscriber)
);

-- Unused and empty, but `outbox reset-copy` of schema 29 names this table.
CREATE TABLE events.outbox_delivery (
    outbox_id   BIGINT NOT NULL,
    subscriber  TEXT NOT NULL,
    dead        BOOLEAN NOT NULL DEFAULT false,  -- false: delivered
    settled_at  TIMESTAMPTZ NOT NULL DEFAULT NOW(),
    PRIMARY KEY (outbox_id, subscriber)
);

-- The next three functions are parts of queries. PostgreSQL inlines them, because they are plain
-- SQL without settings, and return tables.

-- Returns the ranges of `ids` in ascending order. The two lowest BIGINT values are not valid ids.
CREATE FUNCTION events.outbox_ranges(ids INT8MULTIRANGE)
RETURNS TABLE (first_id BIGINT, last_id BIGINT)
LANGUAGE sql IMMUTABLE
AS $$
    SELECT GREATEST(lower(r.ids), -9223372036854775806),
           COALESCE(upper(r.ids) - 1, 9223372036854775807)
    FROM unnest(ids) AS r (ids)
$$;

-- Returns a row if the subscriber's bit for the event is set.
CREATE FUNCTION events.outbox_bit(subscriber_name TEXT, event_id BIGINT)
RETURNS TABLE (block BIGINT)
LANGUAGE sql STABLE
AS $$
    SELECT m.block FROM events.outbox_mark m
    WHERE m.subscriber = subscriber_name AND m.block = event_id >> 10
      AND get_bit(m.bits, (event_id & 1023)::int) = 1
    OFFSET 0
$$;

-- Returns the events of an aggregate, up to last_id, that block its later events for a subscriber.
-- Those are the owed events except dead letters. `replayed` means that the event has not failed,
-- and is due. The caller must switch sorting off. `named` is unused, but workers of schema 29 pass
-- it.
CREATE FUNCTION events.outbox_blockers(
    subscriber_name TEXT, named BOOLEAN, of_type TEXT, of_id UUID, last_id BIGINT)
RETURNS TABLE (event_id BIGINT, replayed BOOLEAN)
LANGUAGE sql STABLE
AS $$
    SELECT w.outbox_id,
           NOT w.onward AND w.retry_count = 0 AND w.last_error IS NULL AND w.next_retry_at <= now()
    FROM events.outbox_owed w
    WHERE w.aggregate_type = ANY (ARRAY[of_type]) AND w.aggregate_id = of_id
      AND w.subscriber = subscriber_name
      AND w.outbox_id <= last_id AND w.next_retry_at < 'infinity'
    ORDER BY w.aggregate_type, w.outbox_id OFFSET 0
$$;

-- Returns the first `most` ranges of ids without the subscriber's bit, in ascending order.
CREATE FUNCTION events.outbox_unmarked(
    subscriber_name TEXT, from_id BIGINT, to_id BIGINT, most INTEGER)
RETURNS TABLE (first_id BIGINT, last_id BIGINT)
LANGUAGE plpgsql STABLE STRICT ROWS 1
SET enable_sort = off SET jit = off
AS $$
DECLARE
    base BIGINT;
    digits BYTEA; -- the bits of a block, and a 0; NULL: all are set
    ones INTEGER; -- where a run of set bits begins
    zero INTEGER; -- the position after it
BEGIN
    first_id := from_id;
    <<blocks>>
    FOR base, digits IN
        SELECT m.block << 10,
               CASE WHEN bit_count(m.bits) < 1024
                    THEN convert_to(m.bits::text || '0', 'SQL_ASCII') END
        FROM events.outbox_mark m
        WHERE m.subscriber = subscriber_name AND m.block BETWEEN from_id >> 10 AND to_id >> 10
        ORDER BY m.block
    LOOP
        zero := GREATEST(first_id, base) - base;
        WHILE zero < 1024 LOOP
            ones := zero + COALESCE(position('1' IN substr(digits, zero + 1)) - 1, 0);
            EXIT WHEN ones < zero;
            EXIT blocks WHEN base + ones > to_id;
            zero := COALESCE(ones + position('0' IN substr(digits, ones + 1)) - 1, 1024);
            IF base + ones > first_id THEN
                last_id := base + ones - 1;
                RETURN NEXT;
                most := most - 1;
            END IF;
            IF most <= 0 OR base + (zero - 1) >= to_id THEN
                RETURN;
            END IF;
            first_id := base + zero;
        END LOOP;
    END LOOP;
    IF first_id <= to_id THEN
        last_id := to_id;
        RETURN NEXT;
    END IF;
END
$$;

-- Records outcomes in one round trip, so that a frozen worker holds no lock on a row of bits. It
-- locks events, then owed rows, then bits, each in the order of their keys. It returns the owed
-- rows that it has written. The arguments are:
--   the first four  The events as they were fetched, for detecting reused ids. If one differs,
--                   nothing is written, and the result is one row without a subscriber.
--   mark_*          The bits to set, as hexadecimal digits.
--   the others      The outcomes that concern owed rows or receipts. old_counts is -1 if no owed
--                   row was fetched. delays_us is -1 for a dead letter, and -2 for a success.
--
-- A success can arrive late. It must not delete an owed row that is newer than its fetch, such as a
-- resend, unless a receipt proves that the row was served. The receipt stays if the event is still
-- owed or its type was dropped, because the subscriber can then get the event again. If an operator
-- has stopped the delivery during the call, the success counts.
-- rule:pending
CREATE FUNCTION events.outbox_settle(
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
    stopped TID[];
BEGIN
    IF cardinality(owed_ids) > 0 THEN -- a failure, or the end of one, changes the mirror
        PERFORM FROM events.outbox e
        WHERE e.id = ANY
            (ARRAY(SELECT o.id
                   FROM unnest(owed_ids, old_counts, delays_us) o (id, old_count, delay_us)
                   WHERE o.old_count >= 0 OR o.delay_us > -2))
          AND (COALESCE(e.published_at, 'infinity') = 'infinity'
               OR e.id = ANY (ARRAY(SELECT o.id FROM unnest(owed_ids, delays_us) o (id, delay_us)
                                    WHERE o.delay_us > -2)))
        ORDER BY e.id FOR NO KEY UPDATE;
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

        IF EXISTS (SELECT FROM events.outbox_stopped t WHERE t.outbox_id = ANY (owed_ids)) THEN
            WITH barred AS (
                UPDATE events.outbox_stopped t SET state = 'barred'
                FROM unnest(owed_ids, subscribers, owed, delays_us) o (id, name, place, delay_us)
                WHERE t.outbox_id = ANY (owed_ids) AND t.outbox_id = o.id AND t.subscriber = o.name
                  AND o.delay_us = -2 AND t.state IN ('dead', 'discarded')
                RETURNING o.place)
            SELECT array_agg(b.place) INTO stopped FROM barred b;
        END IF;

        IF cardinality(array_remove(owed, NULL)) > 0 THEN
            WITH done AS (
                DELETE FROM events.outbox_owed w
                USING unnest(owed, old_counts, delays_us) o (place, old_count, delay_us)
                WHERE w.ctid = o.place AND o.delay_us = -2 AND (o.place = ANY (stopped)
                    OR (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward
                    AND (o.old_count BETWEEN 0 AND w.retry_count OR EXISTS (
                        SELECT FROM events.outbox_receipt c
                        WHERE c.outbox_id = w.outbox_id AND c.subscriber = w.subscriber OFFSET 0)))
                RETURNING w.subscriber, w.outbox_id)
            UPDATE events.outbox_mark m SET served = COALESCE(m.served | b.bits, b.bits)
            FROM (SELECT g.bits, (SELECT k.ctid FROM events.outbox_mark k
                                  WHERE k.subscriber = g.subscriber AND k.block = g.block) AS place
                  FROM (SELECT d.subscriber, d.outbox_id >> 10 AS block,
                               bit_or(set_bit(0::bit(1024), (d.outbox_id & 1023)::int, 1)) AS bits
                        FROM done d GROUP BY 1, 2) g OFFSET 0) b
            WHERE m.ctid = b.place;
        END IF;

        IF -2 <> ANY (delays_us) THEN
            RETURN QUERY
            WITH failure AS MATERIALIZED (
                SELECT o.*, CASE WHEN o.delay_us < 0 THEN 'infinity'
                                 ELSE now() + o.delay_us * interval '1 microsecond' END AS due
                FROM unnest(owed_ids, subscribers, owed, old_counts, new_counts, delays_us, errors)
                     o (id, name, place, old_count, new_count, delay_us, error)
                WHERE o.delay_us <> -2
            ),
            repeated AS (
                UPDATE events.outbox_owed w
                SET retry_count = f.new_count, last_error = f.error, next_retry_at = f.due
                FROM failure f
                WHERE w.ctid = f.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward
                  AND w.retry_count = f.old_count
                RETURNING w.outbox_id, w.subscriber, w.next_retry_at
            ),
            added AS ( -- the first failure, or a failover has lost the owed row
                INSERT INTO events.outbox_owed
                    (outbox_id, subscriber, aggregate_type, aggregate_id, onward,
                     retry_count, last_error, next_retry_at)
                SELECT e.id, f.name, e.aggregate_type, e.aggregate_id, false,
                       f.new_count, f.error, f.due
                FROM failure f, LATERAL (SELECT * FROM events.outbox i
                                         WHERE i.id = ANY (ARRAY[f.id]) ORDER BY i.id OFFSET 0) e
                WHERE f.place IS NULL AND CASE f.name
                    WHEN '' THEN e.published_at IS NULL AND NOT EXISTS (
                        SELECT FROM events.outbox_subscriber s
                        WHERE e.event_type LIKE ANY (s.patterns)
                          AND (s.group_name <> '' OR s.missing_since IS NULL))
                    ELSE COALESCE((SELECT get_bit(m.bits, (f.id & 1023)::int) = 0
                                   FROM events.outbox_mark m
                                   WHERE m.subscriber = f.name AND m.block = f.id >> 10), true)
                         AND (e.published_at IS NULL OR cardinality(mark_blocks) > 0) END
                ON CONFLICT (outbox_id, subscriber) DO NOTHING
                RETURNING outbox_id, subscriber, next_retry_at
            )
            SELECT * FROM repeated UNION ALL SELECT * FROM added;
        END IF;

        FOR r IN
            SELECT o.name, array_agg(o.id) AS ids, (
                SELECT ARRAY( -- s.patterns keeps a dropped type until the walk ends
                    SELECT replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'), '*', '%')
                    FROM unnest(s.types) t (name))
                FROM events.outbox_subscriber s
                WHERE s.name = o.name AND s.types IS NOT NULL) AS patterns
            FROM unnest(owed_ids, subscribers, owed, delays_us) o (id, name, place, delay_us)
            WHERE o.delay_us = -2 AND NOT EXISTS (
                SELECT FROM events.outbox_owed w WHERE w.ctid = o.place AND NOT w.onward OFFSET 0)
            GROUP BY o.name
        LOOP
            DELETE FROM events.outbox_receipt c
            WHERE c.outbox_id = ANY (r.ids) AND c.subscriber = r.name
              AND ((SELECT e.event_type FROM events.outbox e
                    WHERE e.id = ANY (ARRAY[c.outbox_id]) ORDER BY e.id)
                   LIKE ANY (r.patterns)) IS NOT FALSE;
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

-- Writes a transactional handler's receipt. `first` says whether the event is still undelivered to
-- the subscriber. That check is a statement of its own, so that it sees what was committed while
-- the INSERT waited. `namespace` lets the caller verify that this is the event's database.
--
-- The caller passes the event's time in the setting outbox.occurred_at. If the id now belongs to an
-- event of another time, no receipt is written, and `first` is NULL.
--
-- For a shared transaction, event_id is NULL. The settings outbox.event_ids and outbox.occurred_at
-- then list the events, with commas, and `first` is about all of them. A second function would need
-- a second grant.
CREATE FUNCTION events.outbox_complete(
    event_id BIGINT, subscriber_name TEXT, OUT namespace UUID, OUT first BOOLEAN)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    ids CONSTANT BIGINT[] :=
        string_to_array(COALESCE(event_id::text, current_setting('outbox.event_ids', true)), ',');
    times CONSTANT BIGINT[] := string_to_array(current_setting('outbox.occurred_at', true), ',');
    reused BOOLEAN[];
    written INTEGER;
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE EXCEPTION 'events.outbox_complete needs a transaction that is READ COMMITTED'
            USING ERRCODE = 'feature_not_supported';
    END IF;
    LOCK TABLE events.outbox IN ACCESS SHARE MODE; -- first, as a TRUNCATE of all tables does
    INSERT INTO events.outbox_receipt (outbox_id, subscriber)
    SELECT o.id, subscriber_name FROM events.outbox o
    WHERE o.id = ANY (ids) AND (extract(epoch FROM o.occurred_at) * 1000000
                                <> times[array_position(ids, o.id)]) IS NOT TRUE
    ORDER BY o.id ON CONFLICT DO NOTHING;
    GET DIAGNOSTICS written = ROW_COUNT;
    IF written IS DISTINCT FROM cardinality(ids) THEN
        reused := ARRAY(
            SELECT extract(epoch FROM o.occurred_at) * 1000000 <> times[array_position(ids, o.id)]
            FROM events.outbox o WHERE o.id = ANY (ids) ORDER BY o.id);
        IF cardinality(reused) IS DISTINCT FROM cardinality(ids) THEN
            RAISE EXCEPTION 'event % does not exist in database %',
                array_to_string(ids, ' or '), current_database() USING ERRCODE = 'no_data_found';
        END IF;
        SELECT m.namespace INTO namespace FROM events.outbox_meta m;
        first := CASE WHEN true = ANY (reused) THEN NULL ELSE false END;
        RETURN;
    END IF;
    SELECT m.namespace, written = cardinality(ARRAY(
        SELECT o.id FROM events.outbox o
        WHERE o.id = ANY (ids)
          AND ((o.published_at IS NULL
                OR EXISTS (SELECT FROM events.outbox_subscriber s
                           WHERE s.name = subscriber_name AND s.since < 'infinity'))
               AND NOT EXISTS (SELECT FROM events.outbox_mark k
                               WHERE k.subscriber = subscriber_name AND k.block = o.id >> 10
                                 AND get_bit(k.bits, (o.id & 1023)::int) = 1)
               OR EXISTS (SELECT FROM events.outbox_owed w
                          WHERE w.aggregate_type = ANY (ARRAY[o.aggregate_type])
                            AND w.aggregate_id = o.aggregate_id AND w.subscriber = subscriber_name
                            AND w.next_retry_at < 'infinity'
                            AND (w.outbox_id = o.id OR w.onward AND w.outbox_id < o.id)
                          ORDER BY w.aggregate_type OFFSET 0))
        ORDER BY o.id))
    INTO namespace, first
    FROM (SELECT) one LEFT JOIN events.outbox_meta m ON true;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_complete(BIGINT, TEXT) FROM PUBLIC;
