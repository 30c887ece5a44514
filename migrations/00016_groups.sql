-- Progress belongs to the subscriber: each has one bit per event. A group is one worker program.
--
-- A subscriber lacks an event in three cases:
--   pending  its patterns match the type, COALESCE(published_at, 'infinity') >= its since, and its
--            bit is not set
--   owed     events.outbox_owed has a row for the two
--   onward   its patterns match the type, and an earlier event of the aggregate has an onward row

-- +goose Up
-- Other sessions lock these tables in any order. So each try gets all locks or releases them within
-- a second, before PostgreSQL would end one of those sessions for a deadlock.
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
            last_try := try = 10;
            SET LOCAL lock_timeout = '150ms';
            PERFORM pg_advisory_xact_lock(x'6f776564'::int, 0); -- workers of schema 15 write owed rows under it
            last_try := true; -- a long transaction must not make publishers wait ten times
            SET LOCAL lock_timeout = '650ms';
            LOCK TABLE events.outbox IN SHARE ROW EXCLUSIVE MODE;
            last_try := try = 10;
            SET LOCAL lock_timeout = '40ms';
            LOCK TABLE events.outbox_owed IN SHARE ROW EXCLUSIVE MODE;
            LOCK TABLE events.outbox_subscriber, events.outbox_discarded IN ACCESS EXCLUSIVE MODE;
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

-- The named groups. Their number is added to the keys of their locks; the unnamed group has 0.
CREATE TABLE events.outbox_group (
    name    TEXT PRIMARY KEY,
    number  SMALLINT NOT NULL,
    stamps  BOOLEAN NOT NULL DEFAULT false  -- it has a hook, so no other group sets published_at
);

CREATE UNIQUE INDEX outbox_group_number_idx
ON events.outbox_group (number);

-- since is infinity in the unnamed group and -infinity in a named one. It is finite until a walk
-- through the table has turned it into bits or owed rows. The same walk narrows the patterns to
-- the types.
ALTER TABLE events.outbox_subscriber
    ADD group_name     TEXT NOT NULL DEFAULT '',
    ADD types          TEXT[],                         -- as subscribed; NULL: not known
    ADD patterns       TEXT[] NOT NULL DEFAULT '{%}',  -- for LIKE ANY
    ADD since          TIMESTAMPTZ NOT NULL DEFAULT 'infinity',
    ADD walked         BIGINT,                         -- the id that a walk has reached
    ADD missing_since  TIMESTAMPTZ;                    -- its group has started without it

-- A bit says that the subscriber has handled the event, does not want it, or has an owed row.
CREATE TABLE events.outbox_mark (
    subscriber  TEXT NOT NULL REFERENCES events.outbox_subscriber (name) ON UPDATE CASCADE ON DELETE CASCADE,
    block       BIGINT NOT NULL,     -- id >> 10
    bits        BIT(1024) NOT NULL,  -- at id & 1023
    PRIMARY KEY (subscriber, block)
) WITH (fillfactor = 50);

CREATE INDEX outbox_owed_onward_idx
ON events.outbox_owed (subscriber, outbox_id)
WHERE onward AND isfinite(next_retry_at); -- no query of schema 15 matches this: it would read all rows

-- The first spans of ids without a subscriber's bit, between two ids, in rising order.
-- +goose StatementBegin
CREATE FUNCTION events.outbox_unmarked(subscriber_name TEXT, from_id BIGINT, to_id BIGINT, most INTEGER)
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
        SELECT m.block << 10, CASE WHEN bit_count(m.bits) < 1024 THEN convert_to(m.bits::text || '0', 'SQL_ASCII') END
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
-- +goose StatementEnd

-- Writes outcomes in one round trip, so that a frozen worker holds no row of bits. It locks events,
-- then owed rows, then bits, each in the order of their keys.
--
--   the first four           the events as they were read, in runs of ids: see the query MarkRecognised.
--                            If one differs, nothing is written and the only result has no subscriber
--   mark_*                   bits to set, as hex digits
--   the other arrays         outcomes that concern owed rows or receipts. old_counts is -1 if no owed
--                            row was read. delays_us is -1 for a dead letter and -2 for a success. The
--                            subscriber '' is for an event that the worker has no subscriber for
--
-- The result has the owed rows that were written. Plans may date from empty tables, where every
-- index looks as good. So each lookup asks for an order that only the primary key has.
-- +goose StatementBegin
CREATE FUNCTION events.outbox_settle(
    first_ids BIGINT[], last_ids BIGINT[], identities BYTEA, server TIMESTAMPTZ,
    mark_subscribers TEXT[], mark_blocks BIGINT[], mark_bits TEXT[],
    owed_ids BIGINT[], subscribers TEXT[], old_counts INTEGER[], new_counts INTEGER[], delays_us BIGINT[], errors TEXT[]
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
        WHERE e.id = ANY (ARRAY(SELECT o.id FROM unnest(owed_ids, old_counts, delays_us) o (id, old_count, delay_us)
                                WHERE o.old_count < 0 AND o.delay_us > -2))
        ORDER BY e.id FOR KEY SHARE;
    END IF;

    IF server <> pg_postmaster_start_time() OR identities <> (
        SELECT COALESCE(string_agg(timestamptz_send(COALESCE(e.occurred_at, '-infinity')) || uuid_send(e.aggregate_id), ''), '')
        FROM unnest(first_ids, last_ids) s (first_id, last_id),
             LATERAL (SELECT i.occurred_at, i.aggregate_id FROM events.outbox i
                      WHERE i.id BETWEEN s.first_id AND s.last_id ORDER BY i.id OFFSET 0) e)
    THEN
        RETURN NEXT;
        RETURN;
    END IF;

    IF cardinality(owed_ids) > 0 THEN
        PERFORM (SELECT true FROM events.outbox_owed w
                 WHERE w.outbox_id = ANY (ARRAY[o.id]) AND w.subscriber || '' = o.name ORDER BY w.outbox_id FOR UPDATE)
        FROM unnest(owed_ids, subscribers) o (id, name);
        -- Two workers can have one event for a moment. The second one must see the first one's outcome.
        INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
        SELECT b.name, b.block, 0::bit(1024)
        FROM unnest(mark_subscribers, mark_blocks) b (name, block) JOIN events.outbox_subscriber s ON s.name = b.name
        ORDER BY 1, 2
        ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits WHERE false;
        owed := ARRAY(SELECT (SELECT w.ctid FROM events.outbox_owed w
                              WHERE w.outbox_id = ANY (ARRAY[o.id]) AND w.subscriber || '' = o.name ORDER BY w.outbox_id FOR UPDATE)
                      FROM unnest(owed_ids, subscribers) o (id, name));

        FOR r IN
            SELECT o.*, CASE WHEN o.delay_us < 0 THEN 'infinity' ELSE now() + o.delay_us * interval '1 microsecond' END AS due
            FROM unnest(owed_ids, subscribers, owed, old_counts, new_counts, delays_us, errors)
                 o (id, name, place, old_count, new_count, delay_us, error)
        LOOP
            IF r.delay_us = -2 THEN
                DELETE FROM events.outbox_owed w
                WHERE w.ctid = r.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward;
                DELETE FROM events.outbox_receipt c WHERE c.outbox_id = r.id AND c.subscriber = r.name;
                CONTINUE;
            END IF;
            UPDATE events.outbox_owed w
            SET retry_count = r.new_count, last_error = r.error, next_retry_at = r.due
            WHERE w.ctid = r.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward
              AND w.retry_count = r.old_count;
            IF NOT FOUND THEN -- the first failure, or a failover has lost the owed row
                INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
                SELECT e.id, r.name, e.aggregate_type, e.aggregate_id, false, r.new_count, r.error, r.due
                FROM (SELECT * FROM events.outbox i WHERE i.id = ANY (ARRAY[r.id]) ORDER BY i.id OFFSET 0) e
                WHERE CASE r.name
                    WHEN '' THEN e.published_at IS NULL AND NOT EXISTS (
                        SELECT FROM events.outbox_subscriber s
                        WHERE e.event_type LIKE ANY (s.patterns) AND (s.group_name <> '' OR s.missing_since IS NULL))
                    ELSE COALESCE((SELECT get_bit(m.bits, (r.id & 1023)::int) = 0 FROM events.outbox_mark m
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
    FROM unnest(mark_subscribers, mark_blocks, mark_bits) b (name, block, bits) JOIN events.outbox_subscriber s ON s.name = b.name
    ORDER BY 1, 2
    ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits | EXCLUDED.bits;
END
$$;
-- +goose StatementEnd

-- A DELETE skips an event that a named group lacks, and a published or dead one that is owed to
-- anybody. One statement asks for both, because a failure turns a pending event into an owed one.
-- A skipped dead letter becomes published: the unnamed group has discarded it.
--
-- The statistics often say that these tables are empty. The settings and the ORDER BY force the
-- indexes all the same, as db/queries/events/poller_fetch.sql explains.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_keep_owed() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.group_name <> '') AND NOT EXISTS (SELECT FROM events.outbox_owed) THEN
        RETURN OLD;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_subscriber s
               WHERE s.group_name <> '' AND OLD.event_type LIKE ANY (s.patterns) AND COALESCE(OLD.published_at, 'infinity') >= s.since
                 AND COALESCE((SELECT get_bit(m.bits, (OLD.id & 1023)::int) FROM events.outbox_mark m
                               WHERE m.subscriber = s.name AND m.block = OLD.id >> 10), 0) = 0)
       OR EXISTS (SELECT FROM ((SELECT o.subscriber FROM events.outbox_owed o WHERE o.outbox_id = ANY (ARRAY[OLD.id]) ORDER BY o.outbox_id OFFSET 0)
                               UNION ALL
                               (SELECT o.subscriber FROM events.outbox_owed o
                                WHERE o.aggregate_type = ANY (ARRAY[OLD.aggregate_type]) AND o.aggregate_id = OLD.aggregate_id
                                  AND o.next_retry_at < 'infinity' AND o.onward AND o.outbox_id < OLD.id
                                ORDER BY o.aggregate_type OFFSET 0)) w
                  WHERE OLD.published_at IS NOT NULL OR OLD.next_retry_at = 'infinity'
                     OR w.subscriber = ANY (ARRAY(SELECT s.name FROM events.outbox_subscriber s WHERE s.group_name <> '')))
    THEN
        IF OLD.published_at IS NULL AND OLD.next_retry_at = 'infinity' AND TG_RELID = to_regclass('events.outbox') THEN
            UPDATE events.outbox e SET published_at = now(), next_retry_at = NULL WHERE e.ctid = OLD.ctid;
        END IF;
        RETURN NULL;
    END IF;
    RETURN OLD;
END
$$;
-- +goose StatementEnd

CREATE TRIGGER outbox_keep_pending
BEFORE DELETE ON events.outbox
FOR EACH ROW
WHEN (OLD.published_at IS NULL)
EXECUTE FUNCTION events.outbox_keep_owed();

-- Bits and receipts go with their event. Else a new event with the same id would count as handled.
-- +goose StatementBegin
CREATE FUNCTION events.outbox_clear_marks() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
DECLARE
    b RECORD;
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox') THEN -- the former table after a swap
        RETURN NULL;
    END IF;
    IF TG_OP = 'TRUNCATE' THEN
        DELETE FROM events.outbox_mark;
        DELETE FROM events.outbox_receipt;
        RETURN NULL;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_mark) THEN
        FOR b IN
            SELECT s.name, g.block, g.bits
            FROM events.outbox_subscriber s,
                 (SELECT id >> 10 AS block, bit_or(set_bit(0::bit(1024), (id & 1023)::int, 1)) AS bits FROM gone GROUP BY 1) g
            ORDER BY 1, 2
        LOOP
            UPDATE events.outbox_mark m SET bits = m.bits & ~b.bits
            WHERE m.subscriber = b.name AND m.block = b.block AND bit_count(m.bits & b.bits) > 0;
            DELETE FROM events.outbox_mark m WHERE m.subscriber = b.name AND m.block = b.block AND bit_count(m.bits) = 0;
        END LOOP;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_receipt) THEN
        DELETE FROM events.outbox_receipt r WHERE r.outbox_id = ANY (ARRAY(SELECT id FROM gone));
    END IF;
    RETURN NULL;
END
$$;
-- +goose StatementEnd

CREATE TRIGGER outbox_clear_marks
AFTER DELETE ON events.outbox
REFERENCING OLD TABLE AS gone
FOR EACH STATEMENT
EXECUTE FUNCTION events.outbox_clear_marks();

CREATE TRIGGER outbox_clear_all_marks
AFTER TRUNCATE ON events.outbox
FOR EACH STATEMENT
EXECUTE FUNCTION events.outbox_clear_marks();

-- Two rules for new owed rows, which workers of schema 15 do not know.
-- An event is nobody's dead letter only if no named group wants it.
-- An onward row replaces a plain one. Else ON CONFLICT DO NOTHING would lose the later events.
-- +goose StatementBegin
CREATE FUNCTION events.outbox_check_owed() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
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
            SELECT FROM (SELECT o.event_type FROM events.outbox o WHERE o.id = ANY (ARRAY[NEW.outbox_id]) ORDER BY o.id OFFSET 0) e, events.outbox_subscriber s
            WHERE s.group_name <> '' AND e.event_type LIKE ANY (s.patterns)) THEN NEW END;
    END IF;
    SELECT w.ctid AS place, w.retry_count, w.last_error, w.next_retry_at INTO plain FROM events.outbox_owed w
    WHERE w.outbox_id = ANY (ARRAY[NEW.outbox_id]) AND w.subscriber || '' = NEW.subscriber AND NOT w.onward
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

CREATE TRIGGER outbox_check_owed
BEFORE INSERT ON events.outbox_owed
FOR EACH ROW
WHEN (NEW.subscriber = '' OR NEW.onward)
EXECUTE FUNCTION events.outbox_check_owed();

-- Another group may have set published_at, so the subscriber's own bit decides.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_complete(event_id BIGINT, subscriber_name TEXT, OUT namespace UUID, OUT first BOOLEAN)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE EXCEPTION 'events.outbox_complete needs a transaction that is READ COMMITTED' USING ERRCODE = 'feature_not_supported';
    END IF;
    IF NOT EXISTS (SELECT FROM events.outbox o WHERE o.id = ANY (ARRAY[event_id]) ORDER BY o.id OFFSET 0) THEN
        RAISE EXCEPTION 'event % does not exist in database %', event_id, current_database() USING ERRCODE = 'no_data_found';
    END IF;
    INSERT INTO events.outbox_receipt (outbox_id, subscriber) VALUES (event_id, subscriber_name) ON CONFLICT DO NOTHING;
    first := FOUND;
    SELECT m.namespace, first AND EXISTS (
        SELECT FROM events.outbox o
        WHERE o.id = ANY (ARRAY[event_id])
          AND ((o.published_at IS NULL OR EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.name = subscriber_name AND s.group_name <> ''))
               AND NOT EXISTS (SELECT FROM events.outbox_mark k
                               WHERE k.subscriber = subscriber_name AND k.block = event_id >> 10 AND get_bit(k.bits, (event_id & 1023)::int) = 1)
               OR EXISTS (SELECT FROM events.outbox_owed w
                          WHERE w.aggregate_type = ANY (ARRAY[o.aggregate_type]) AND w.aggregate_id = o.aggregate_id AND w.subscriber = subscriber_name
                            AND w.next_retry_at < 'infinity' AND (w.outbox_id = o.id OR w.onward AND w.outbox_id < o.id)
                          ORDER BY w.aggregate_type OFFSET 0))
        ORDER BY o.id OFFSET 0)
    INTO namespace, first
    FROM events.outbox_meta m;
END
$$;
-- +goose StatementEnd

-- A backslash would make the result depend on standard_conforming_strings.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.aggregate_id(aggregate_type TEXT, key TEXT) RETURNS UUID
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
AS $$
    SELECT CASE
        WHEN key ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN key::uuid
        ELSE encode(set_byte(set_byte(substring(hash FOR 16), 6, get_byte(hash, 6) & 15 | 128), 8, get_byte(hash, 8) & 63 | 128), 'hex')::uuid
    END
    FROM sha256(decode('5f247d1b53064155b2347b437821234e', 'hex') || convert_to(aggregate_type || '/' || key, 'UTF8')) AS hash
$$;
-- +goose StatementEnd

-- The table has no key. Under a publication, a DELETE needs a replica identity.
ALTER TABLE events.outbox_discarded REPLICA IDENTITY FULL;

-- Roles keep their jobs: a privilege on an old table brings the matching new ones.
-- +goose StatementBegin
DO $$
DECLARE
    statement TEXT;
BEGIN
    FOR statement IN
        SELECT format('GRANT %s TO %s%s', n.gets, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END,
                      CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END)
        FROM (VALUES
            ('events.outbox_owed', 'SELECT', 'SELECT ON events.outbox_mark, events.outbox_group, events.outbox_subscriber'),
            ('events.outbox_owed', 'SELECT', 'EXECUTE ON FUNCTION events.outbox_unmarked'),
            ('events.outbox_owed', 'INSERT', 'INSERT ON events.outbox_mark, events.outbox_group'),
            ('events.outbox_owed', 'UPDATE', 'UPDATE ON events.outbox_mark, events.outbox_group'),
            ('events.outbox_owed', 'DELETE', 'DELETE ON events.outbox_mark'),
            ('events.outbox_owed', 'TRUNCATE', 'TRUNCATE ON events.outbox_mark, events.outbox_group'),
            ('events.outbox_subscriber', 'INSERT', 'UPDATE ON events.outbox_subscriber'),
            ('events.outbox_subscriber', 'INSERT', 'EXECUTE ON FUNCTION events.outbox_settle'),
            ('events.outbox_subscriber', 'DELETE', 'DELETE ON events.outbox_group')
        ) n (relation, has, gets)
        JOIN pg_catalog.pg_class c ON c.oid = n.relation::regclass
        JOIN aclexplode(COALESCE(c.relacl, acldefault('r', c.relowner))) a ON a.privilege_type = n.has
        WHERE pg_get_userbyid(a.grantee) <> current_user
    LOOP
        EXECUTE statement;
    END LOOP;
END
$$;
-- +goose StatementEnd

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 16';

-- +goose Down
-- The three waits together end before PostgreSQL would end another session for a deadlock.
SET LOCAL lock_timeout = '300ms';
LOCK TABLE events.outbox, events.outbox_owed, events.outbox_subscriber IN ACCESS EXCLUSIVE MODE;

-- Schema 15 cannot say that an event is published and pending. The other bits only spare repeats.
-- +goose StatementBegin
DO $$
DECLARE
    names TEXT;
BEGIN
    SELECT string_agg(DISTINCT s.group_name, ', ') INTO names FROM events.outbox_subscriber s WHERE s.group_name <> '';
    IF names IS NOT NULL THEN
        RAISE EXCEPTION 'schema 15 would lose the progress of these groups: %', names USING ERRCODE = 'object_in_use',
            HINT = 'keep one with `outbox group rename NAME ''''`, and remove the others with `outbox group forget NAME`';
    END IF;
    SELECT string_agg(s.name, ', ' ORDER BY s.name) INTO names FROM events.outbox_subscriber s WHERE s.since < 'infinity';
    IF names IS NOT NULL THEN
        RAISE EXCEPTION 'schema 15 would forget which events these subscribers have missed: %', names USING ERRCODE = 'object_in_use',
            HINT = 'run a worker that has them, or remove them with `outbox subscriber forget NAME`';
    END IF;
END
$$;
-- +goose StatementEnd

ALTER TABLE events.outbox_discarded REPLICA IDENTITY DEFAULT;
DROP TRIGGER outbox_keep_pending ON events.outbox;
DROP FUNCTION events.outbox_check_owed, events.outbox_clear_marks CASCADE;
DROP FUNCTION events.outbox_settle, events.outbox_unmarked;
DROP INDEX events.outbox_owed_onward_idx;
DROP TABLE events.outbox_mark, events.outbox_group;
ALTER TABLE events.outbox_subscriber DROP group_name, DROP types, DROP patterns, DROP since, DROP walked, DROP missing_since;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_keep_owed() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF EXISTS (SELECT FROM events.outbox_owed)
       AND (EXISTS (SELECT FROM events.outbox_owed o WHERE o.outbox_id = OLD.id)
            OR EXISTS (SELECT FROM events.outbox_owed o
                       WHERE o.aggregate_type = OLD.aggregate_type AND o.aggregate_id = OLD.aggregate_id
                         AND o.next_retry_at < 'infinity' AND o.onward AND o.outbox_id < OLD.id)) THEN
        RETURN NULL;
    END IF;
    RETURN OLD;
END
$$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_complete(event_id BIGINT, subscriber_name TEXT, OUT namespace UUID, OUT first BOOLEAN)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE EXCEPTION 'events.outbox_complete needs a transaction that is READ COMMITTED' USING ERRCODE = 'feature_not_supported';
    END IF;
    IF NOT EXISTS (SELECT FROM events.outbox o WHERE o.id = event_id) THEN
        RAISE EXCEPTION 'event % does not exist in database %', event_id, current_database() USING ERRCODE = 'no_data_found';
    END IF;
    INSERT INTO events.outbox_receipt (outbox_id, subscriber) VALUES (event_id, subscriber_name) ON CONFLICT DO NOTHING;
    first := FOUND;
    SELECT m.namespace, first AND EXISTS (
        SELECT FROM events.outbox o
        WHERE o.id = event_id
          AND (o.published_at IS NULL
               OR EXISTS (SELECT FROM events.outbox_owed w
                          WHERE w.aggregate_type = o.aggregate_type AND w.aggregate_id = o.aggregate_id AND w.subscriber = subscriber_name
                            AND w.next_retry_at < 'infinity' AND (w.outbox_id = o.id OR w.onward AND w.outbox_id < o.id))))
    INTO namespace, first
    FROM events.outbox_meta m;
END
$$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.aggregate_id(aggregate_type TEXT, key TEXT) RETURNS UUID
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
AS $$
    SELECT CASE
        WHEN key ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN key::uuid
        ELSE encode(set_byte(set_byte(substring(hash FOR 16), 6, get_byte(hash, 6) & 15 | 128), 8, get_byte(hash, 8) & 63 | 128), 'hex')::uuid
    END
    FROM sha256('\x5f247d1b53064155b2347b437821234e'::bytea || convert_to(aggregate_type || '/' || key, 'UTF8')) AS hash
$$;
-- +goose StatementEnd

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 15';
