-- An old, large outbox costs what a new one does.

-- +goose Up
SET LOCAL lock_timeout = '1s';

-- The checkpoint of a subscriber has the ids at which it can still have unmarked events. A start
-- reads only those, and not the ids of all rollbacks since the table began.
--
-- The checkpoint is a hint: ids come again after a restore. It counts only while its anchor, the
-- newest event that it speaks of, is still in the table. Workers check it further when they start,
-- and their sweep goes through the ids outside of it. Workers of earlier releases ignore it.
ALTER TABLE events.outbox_subscriber
    ADD unread     INT8MULTIRANGE NOT NULL DEFAULT '{(,)}',
    ADD anchor_id  BIGINT,
    ADD anchor_at  TIMESTAMPTZ,                    -- the anchor's occurred_at
    ADD swept      BIGINT,                         -- the id after which the sweep goes on
    ADD claims     BOOLEAN NOT NULL DEFAULT true;  -- nobody's dead letters may be of its types

-- The events that were unpublished when a standby brought a new subscriber. NULL: not known.
ALTER TABLE events.outbox_period ADD unpublished INT8MULTIRANGE;

-- The next three functions are parts of queries. PostgreSQL inlines them, because they are plain
-- SQL without settings. A function that returns one value would not be inlined.

-- The ranges of some ids, in rising order. The two lowest numbers are no ids.
-- +goose StatementBegin
CREATE FUNCTION events.outbox_ranges(ids INT8MULTIRANGE)
RETURNS TABLE (first_id BIGINT, last_id BIGINT)
LANGUAGE sql IMMUTABLE
AS $$
    SELECT GREATEST(lower(r.ids), -9223372036854775806), COALESCE(upper(r.ids) - 1, 9223372036854775807)
    FROM unnest(ids) AS r (ids)
$$;
-- +goose StatementEnd

-- Returns a row if a subscriber has the bit of an event. OFFSET 0 keeps this one lookup: as a join,
-- it could read all bits of the subscriber.
-- +goose StatementBegin
CREATE FUNCTION events.outbox_bit(subscriber_name TEXT, event_id BIGINT)
RETURNS TABLE (block BIGINT)
LANGUAGE sql STABLE
AS $$
    SELECT m.block FROM events.outbox_mark m
    WHERE m.subscriber = subscriber_name AND m.block = event_id >> 10 AND get_bit(m.bits, (event_id & 1023)::int) = 1
    OFFSET 0
$$;
-- +goose StatementEnd

-- The events of an aggregate, up to an id, that block its later ones for a subscriber: those
-- that are owed, and in the unnamed group those whose own row is in retry. The caller must have
-- switched sorting off. Then each lookup has to take an index on the aggregate,
-- also if the statistics say that another index is empty:
--   ORDER BY  only that index can provide the order
--   = ANY     PostgreSQL drops a sort key that is compared with =
--   OFFSET 0  EXISTS ignores ORDER BY without it
-- +goose StatementBegin
CREATE FUNCTION events.outbox_blockers(subscriber_name TEXT, named BOOLEAN, of_type TEXT, of_id UUID, last_id BIGINT)
RETURNS TABLE (event_id BIGINT, replayed BOOLEAN) -- replayed: it has not failed, and is ready to be sent
LANGUAGE sql STABLE
AS $$
    (SELECT w.outbox_id, NOT w.onward AND w.retry_count = 0 AND w.last_error IS NULL AND w.next_retry_at <= now()
     FROM events.outbox_owed w
     WHERE w.aggregate_type = ANY (ARRAY[of_type]) AND w.aggregate_id = of_id AND w.subscriber = subscriber_name
       AND w.outbox_id <= last_id AND w.next_retry_at < 'infinity'
     ORDER BY w.aggregate_type, w.outbox_id OFFSET 0)
    UNION ALL
    (SELECT e.id, false FROM events.outbox e
     WHERE NOT named AND e.aggregate_type = ANY (ARRAY[of_type]) AND e.aggregate_id = of_id
       AND e.id <= last_id AND e.published_at IS NULL AND e.next_retry_at < 'infinity'
       AND NOT EXISTS (SELECT FROM events.outbox_bit(subscriber_name, e.id))
     ORDER BY e.aggregate_type, e.id OFFSET 0)
$$;
-- +goose StatementEnd

-- A subscriber's checkpoint, or all ids if its anchor is gone or is another event.
-- +goose StatementBegin
CREATE FUNCTION events.outbox_checkpoint(subscriber_name TEXT) RETURNS INT8MULTIRANGE
LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    RETURN COALESCE((
        SELECT s.unread FROM events.outbox_subscriber s
        WHERE s.name = subscriber_name
          AND s.anchor_at = (SELECT e.occurred_at FROM events.outbox e WHERE e.id = ANY (ARRAY[s.anchor_id]) ORDER BY e.id LIMIT 1)
    ), '{(,)}');
END
$$;
-- +goose StatementEnd

-- Searches some ids for the events that a subscriber has not marked, in rising order. It stops after
-- about so many rows, and returns the id that it has reached (NULL: the end). Its cost follows the
-- rows, however many ids are missing between them.
--
-- The unnamed group is done with published events and with the dead letters in their columns, so it
-- searches the unpublished events only. A named group is done with events from before its time.
-- +goose StatementBegin
CREATE FUNCTION events.outbox_scan(
    subscriber_name TEXT, ids INT8MULTIRANGE, only_unpublished BOOLEAN, most INTEGER, OUT unmarked BIGINT[], OUT reached BIGINT)
LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    block_cost CONSTANT INTEGER := 32; -- in rows, for finding a block; four times as much for reading it
    named BOOLEAN;
    since TIMESTAMPTZ;
    from_id BIGINT;
    to_id BIGINT;
    bits BIT(1024);
    scanned INTEGER;
    lacking BIGINT[];
BEGIN
    SELECT s.group_name <> '', s.since INTO named, since FROM events.outbox_subscriber s WHERE s.name = subscriber_name;
    unmarked := '{}';
    IF only_unpublished OR named IS NOT TRUE THEN
        SELECT CASE WHEN count(*) = most THEN max(page.id) END,
               COALESCE(array_agg(page.id) FILTER (
                   WHERE (named OR page.next_retry_at IS DISTINCT FROM 'infinity')
                     AND NOT EXISTS (SELECT FROM events.outbox_bit(subscriber_name, page.id))), '{}')
        INTO reached, unmarked
        FROM (SELECT e.id, e.next_retry_at
              FROM events.outbox_ranges(ids) r,
                   LATERAL (SELECT u.id, u.next_retry_at FROM events.outbox u
                            WHERE u.published_at IS NULL AND u.id BETWEEN r.first_id AND r.last_id ORDER BY u.id OFFSET 0) e
              LIMIT most) page;
        RETURN;
    END IF;

    FOR from_id, to_id IN SELECT r.first_id, r.last_id FROM events.outbox_ranges(ids) r LOOP
        LOOP
            SELECT e.id INTO from_id FROM events.outbox e WHERE e.id BETWEEN from_id AND to_id ORDER BY e.id LIMIT 1;
            EXIT WHEN NOT FOUND;
            reached := LEAST(from_id | 1023, to_id);
            bits := COALESCE((SELECT m.bits FROM events.outbox_mark m WHERE m.subscriber = subscriber_name AND m.block = from_id >> 10), 0::bit(1024));
            most := most - block_cost;
            IF bit_count(bits) < 1024 THEN
                SELECT count(*), array_agg(page.id) FILTER (WHERE get_bit(bits, (page.id & 1023)::int) = 0) INTO scanned, lacking
                FROM (SELECT e.id FROM events.outbox e WHERE e.id BETWEEN from_id AND reached ORDER BY e.id OFFSET 0) page;
                IF lacking IS NOT NULL AND since > '-infinity' THEN -- only this reads the table, and not just its index
                    lacking := ARRAY(SELECT e.id FROM events.outbox e
                                     WHERE e.id BETWEEN from_id AND reached AND COALESCE(e.published_at, 'infinity') >= since
                                       AND get_bit(bits, (e.id & 1023)::int) = 0
                                     ORDER BY e.id);
                END IF;
                unmarked := unmarked || lacking;
                most := most - 4 * block_cost - scanned;
            END IF;
            IF most <= 0 THEN
                RETURN;
            END IF;
            EXIT WHEN reached = to_id;
            from_id := reached + 1;
        END LOOP;
    END LOOP;
    reached := NULL;
END
$$;
-- +goose StatementEnd

-- Removes ids without an unmarked event from a subscriber's checkpoint: one slice of outbox_scan
-- between two ids. The caller knows that no event up to to_id can be committed any more. The result
-- says where the slice has ended (NULL: at to_id), and whether the checkpoint has become smaller.
--
-- The checkpoint keeps all ids above its anchor, since a restored sequence goes on from the newest
-- event. It stays as it is if somebody else changes it meanwhile, or has locked the subscriber.
-- +goose StatementBegin
CREATE FUNCTION events.outbox_advance(
    subscriber_name TEXT, from_id BIGINT, to_id BIGINT, only_unpublished BOOLEAN, most INTEGER, OUT reached BIGINT, OUT advanced BOOLEAN)
LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    most_ranges CONSTANT INTEGER := 2000;
    stored RECORD;
    anchor RECORD;
    unmarked BIGINT[];
    remaining INT8MULTIRANGE;
BEGIN
    advanced := false;
    to_id := LEAST(to_id, 9223372036854775806); -- a range cannot end at the highest number
    SELECT s.unread, s.anchor_id, events.outbox_checkpoint(s.name) AS checkpoint INTO stored
    FROM events.outbox_subscriber s WHERE s.name = subscriber_name;
    IF NOT FOUND OR from_id > to_id THEN
        RETURN;
    END IF;
    SELECT s.unmarked, s.reached INTO unmarked, reached
    FROM events.outbox_scan(subscriber_name, stored.checkpoint * int8multirange(int8range(from_id, to_id, '[]')), only_unpublished, most) s;

    SELECT e.id, e.occurred_at INTO anchor
    FROM events.outbox e WHERE e.id BETWEEN from_id AND COALESCE(reached, to_id) ORDER BY e.id DESC LIMIT 1;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    SELECT stored.checkpoint - (int8multirange(int8range(NULLIF(from_id, -9223372036854775806), anchor.id, '[]')) - COALESCE(range_agg(b.ids), '{}'))
    INTO remaining
    FROM (SELECT int8range(min(u.id), max(u.id), '[]') AS ids FROM unnest(unmarked) u (id) GROUP BY u.id >> 10) b;
    IF (SELECT count(*) FROM unnest(remaining)) > GREATEST(most_ranges, (SELECT count(*) FROM unnest(stored.checkpoint))) THEN
        remaining := stored.checkpoint;
    END IF;
    IF stored.checkpoint <> '{(,)}' AND stored.anchor_id >= anchor.id THEN
        IF remaining = stored.checkpoint THEN
            RETURN;
        END IF;
        SELECT s.anchor_id AS id, s.anchor_at AS occurred_at INTO anchor FROM events.outbox_subscriber s WHERE s.name = subscriber_name;
    END IF;

    UPDATE events.outbox_subscriber s SET unread = remaining, anchor_id = anchor.id, anchor_at = anchor.occurred_at
    WHERE s.name = (SELECT l.name FROM events.outbox_subscriber l
                    WHERE l.name = subscriber_name AND l.unread = stored.unread AND l.anchor_id IS NOT DISTINCT FROM stored.anchor_id
                    FOR NO KEY UPDATE SKIP LOCKED);
    advanced := FOUND AND remaining <> stored.checkpoint;
END
$$;
-- +goose StatementEnd

-- Migration 00020 describes this function. A period now leaves out the ids outside the checkpoint.
-- And a subscriber that is new, back or has other types must claim nobody's dead letters again.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_follow_subscriber() RETURNS TRIGGER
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
        IF OLD.name = 'own-poller' AND OLD.types IS NULL THEN
            UPDATE events.outbox SET next_retry_at = 'infinity'
            WHERE published_at IS NULL AND retry_count >= 10 AND next_retry_at IS DISTINCT FROM 'infinity';
            UPDATE events.outbox_meta SET adopted_up_to = (SELECT max(e.id) FROM events.outbox e) WHERE singleton;
        END IF;
        RETURN NULL;
    END IF;
    IF NEW.missing_since IS NOT NULL THEN
        DELETE FROM events.outbox_subscriber s WHERE s.name = NEW.name AND s.name = 'own-poller' AND s.types IS NULL;
        RETURN NULL;
    END IF;
    IF NEW.types IS NULL OR NEW.types = OLD.types AND OLD.missing_since IS NULL THEN
        RETURN NULL;
    END IF;

    UPDATE events.outbox_subscriber s SET claims = true WHERE s.name = NEW.name AND NOT s.claims;

    SELECT p.number, p.awaited INTO last_number, last_awaited
    FROM events.outbox_period p WHERE p.subscriber = NEW.name ORDER BY p.number DESC LIMIT 1;
    IF FOUND OR NOT OLD.types <@ NEW.types THEN
        INSERT INTO events.outbox_period (subscriber, number, group_name, since, served, awaited, unread, published_from)
        SELECT NEW.name, COALESCE(last_number, 0) + 1, NEW.group_name, now(), NEW.types, COALESCE(last_awaited, '{}'),
               COALESCE(range_agg(int8range(u.first_id, NULLIF(u.last_id, 9223372036854775807), '[]')), '{}'),
               CASE NEW.group_name WHEN '' THEN now() ELSE NEW.since END
        FROM events.outbox_ranges(events.outbox_checkpoint(NEW.name)) r,
             events.outbox_unmarked(NEW.name, r.first_id, r.last_id, 2147483647) u;
    END IF;
    RETURN NULL;
END
$$;
-- +goose StatementEnd

-- A DELETE clears the bits of its events when its transaction commits. Before this migration it did
-- so at once, and an open transaction then kept all 1,024 events of a block from being marked.
-- Each DELETE leaves a row here, whose deferred trigger clears the bits and deletes the row.
CREATE TABLE events.outbox_deleted (
    ids  BIGINT[] NOT NULL
);
ALTER TABLE events.outbox_deleted REPLICA IDENTITY FULL; -- under a publication, a DELETE needs one

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_clear_marks() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
DECLARE
    b RECORD;
BEGIN
    IF TG_RELID = to_regclass('events.outbox_deleted') THEN
        FOR b IN
            SELECT s.name, g.block, g.bits
            FROM events.outbox_subscriber s,
                 (SELECT u.id >> 10 AS block, bit_or(set_bit(0::bit(1024), (u.id & 1023)::int, 1)) AS bits FROM unnest(NEW.ids) u (id) GROUP BY 1) g
            ORDER BY 1, 2
        LOOP
            UPDATE events.outbox_mark m SET bits = m.bits & ~b.bits
            WHERE m.subscriber = b.name AND m.block = b.block AND bit_count(m.bits & b.bits) > 0;
            DELETE FROM events.outbox_mark m WHERE m.subscriber = b.name AND m.block = b.block AND bit_count(m.bits) = 0;
        END LOOP;
        DELETE FROM events.outbox_deleted d WHERE d.ctid = NEW.ctid;
        RETURN NULL;
    END IF;
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox') THEN -- the former table after a swap
        RETURN NULL;
    END IF;
    IF TG_OP = 'TRUNCATE' THEN
        DELETE FROM events.outbox_mark;
        DELETE FROM events.outbox_receipt;
        RETURN NULL;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_mark) THEN
        -- A row has at most 1,024 blocks. The rows are in the order in which their bits are locked.
        INSERT INTO events.outbox_deleted (ids) SELECT array_agg(id) FROM gone GROUP BY id >> 20 ORDER BY id >> 20;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_receipt) THEN
        DELETE FROM events.outbox_receipt r WHERE r.outbox_id = ANY (ARRAY(SELECT id FROM gone));
    END IF;
    RETURN NULL;
END
$$;
-- +goose StatementEnd

CREATE CONSTRAINT TRIGGER outbox_clear_marks_at_commit
AFTER INSERT ON events.outbox_deleted
DEFERRABLE INITIALLY DEFERRED
FOR EACH ROW
EXECUTE FUNCTION events.outbox_clear_marks();

-- Migrations 00017 and 00019 describe this function. After a timeout, a worker now moves fewer
-- events at once, with the setting outbox.move_at_most.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_move_due(OUT moved INTEGER, OUT refused INTEGER, OUT more BOOLEAN, OUT next_at TIMESTAMPTZ)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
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
            SELECT d.key, sum(d.bytes) OVER (ROWS UNBOUNDED PRECEDING) - d.bytes AS bytes_before FROM (
                SELECT s.key, pg_column_size(s.payload) AS bytes FROM events.outbox_scheduled s
                WHERE COALESCE(s.retry_at, s.due_at) <= now()
                ORDER BY COALESCE(s.retry_at, s.due_at), s.due_at, s.scheduled_at
                LIMIT LEAST(NULLIF(current_setting('outbox.move_at_most', true), '')::int, 1000) FOR UPDATE SKIP LOCKED) d) b
        WHERE b.bytes_before < 16 << 20);
    size := cardinality(keys);
    WHILE keys <> '{}' LOOP
        BEGIN
            WITH due AS (DELETE FROM events.outbox_scheduled s WHERE s.key = ANY (keys[:size]) RETURNING s.*)
            INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
            SELECT d.aggregate_type, d.aggregate_id, d.event_type, d.payload FROM due d ORDER BY d.due_at, d.scheduled_at;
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
                    keys := keys[:50];
                    CONTINUE;
                END IF;
                UPDATE events.outbox_scheduled s
                SET last_error = left(SQLERRM, 1000), retry_at = clock_timestamp() + LEAST(GREATEST(now() - s.due_at, '5 s'), '5 min')
                WHERE s.key = keys[1];
                refused := refused + 1;
        END;
        keys := keys[size + 1:];
    END LOOP;

    SELECT COALESCE(min(COALESCE(s.retry_at, s.due_at)) <= now(), false) INTO more FROM events.outbox_scheduled s;
    SELECT min(COALESCE(s.retry_at, s.due_at)) INTO next_at FROM events.outbox_scheduled s WHERE COALESCE(s.retry_at, s.due_at) > now();
END
$$;
-- +goose StatementEnd

-- Roles keep their jobs: a privilege on the bits brings the matching functions.
-- +goose StatementBegin
DO $$
DECLARE
    statement TEXT;
BEGIN
    FOR statement IN
        SELECT format('GRANT EXECUTE ON FUNCTION %s TO %s%s', n.gets, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END,
                      CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END)
        FROM (VALUES
            ('events.outbox_mark', 'SELECT', 'pg_read_all_data', 'events.outbox_ranges, events.outbox_bit, events.outbox_checkpoint'),
            ('events.outbox_subscriber', 'INSERT', 'pg_write_all_data', 'events.outbox_blockers, events.outbox_scan, events.outbox_advance')
        ) n (relation, has, for_all_tables, gets)
        JOIN pg_catalog.pg_class c ON c.oid = n.relation::regclass
        CROSS JOIN LATERAL (
            SELECT x.grantee, x.is_grantable FROM aclexplode(COALESCE(c.relacl, acldefault('r', c.relowner))) x WHERE x.privilege_type = n.has
            UNION
            SELECT m.roleid, false FROM pg_catalog.pg_auth_members m WHERE m.roleid = n.for_all_tables::regrole) a
        WHERE pg_get_userbyid(a.grantee) <> current_user
    LOOP
        EXECUTE statement;
    END LOOP;
END
$$;
-- +goose StatementEnd

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 21';

-- +goose Down
SET LOCAL lock_timeout = '1s';

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_move_due(OUT moved INTEGER, OUT refused INTEGER, OUT more BOOLEAN, OUT next_at TIMESTAMPTZ)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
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
            SELECT d.key, sum(d.bytes) OVER (ROWS UNBOUNDED PRECEDING) - d.bytes AS bytes_before FROM (
                SELECT s.key, pg_column_size(s.payload) AS bytes FROM events.outbox_scheduled s
                WHERE COALESCE(s.retry_at, s.due_at) <= now()
                ORDER BY COALESCE(s.retry_at, s.due_at), s.due_at, s.scheduled_at
                LIMIT 1000 FOR UPDATE SKIP LOCKED) d) b
        WHERE b.bytes_before < 16 << 20);
    size := cardinality(keys);
    WHILE keys <> '{}' LOOP
        BEGIN
            WITH due AS (DELETE FROM events.outbox_scheduled s WHERE s.key = ANY (keys[:size]) RETURNING s.*)
            INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
            SELECT d.aggregate_type, d.aggregate_id, d.event_type, d.payload FROM due d ORDER BY d.due_at, d.scheduled_at;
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
                    keys := keys[:50];
                    CONTINUE;
                END IF;
                UPDATE events.outbox_scheduled s
                SET last_error = left(SQLERRM, 1000), retry_at = clock_timestamp() + LEAST(GREATEST(now() - s.due_at, '5 s'), '5 min')
                WHERE s.key = keys[1];
                refused := refused + 1;
        END;
        keys := keys[size + 1:];
    END LOOP;

    SELECT COALESCE(min(COALESCE(s.retry_at, s.due_at)) <= now(), false) INTO more FROM events.outbox_scheduled s;
    SELECT min(COALESCE(s.retry_at, s.due_at)) INTO next_at FROM events.outbox_scheduled s WHERE COALESCE(s.retry_at, s.due_at) > now();
END
$$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_clear_marks() RETURNS TRIGGER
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

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_follow_subscriber() RETURNS TRIGGER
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
        IF OLD.name = 'own-poller' AND OLD.types IS NULL THEN
            UPDATE events.outbox SET next_retry_at = 'infinity'
            WHERE published_at IS NULL AND retry_count >= 10 AND next_retry_at IS DISTINCT FROM 'infinity';
            UPDATE events.outbox_meta SET adopted_up_to = (SELECT max(e.id) FROM events.outbox e) WHERE singleton;
        END IF;
        RETURN NULL;
    END IF;
    IF NEW.missing_since IS NOT NULL THEN
        DELETE FROM events.outbox_subscriber s WHERE s.name = NEW.name AND s.name = 'own-poller' AND s.types IS NULL;
        RETURN NULL;
    END IF;
    IF NEW.types IS NULL OR NEW.types = OLD.types AND OLD.missing_since IS NULL THEN
        RETURN NULL;
    END IF;

    SELECT p.number, p.awaited INTO last_number, last_awaited
    FROM events.outbox_period p WHERE p.subscriber = NEW.name ORDER BY p.number DESC LIMIT 1;
    IF FOUND OR NOT OLD.types <@ NEW.types THEN
        INSERT INTO events.outbox_period (subscriber, number, group_name, since, served, awaited, unread, published_from)
        SELECT NEW.name, COALESCE(last_number, 0) + 1, NEW.group_name, now(), NEW.types, COALESCE(last_awaited, '{}'),
               COALESCE(range_agg(int8range(u.first_id, NULLIF(u.last_id, 9223372036854775807), '[]')), '{}'),
               CASE NEW.group_name WHEN '' THEN now() ELSE NEW.since END
        FROM events.outbox_unmarked(NEW.name, -9223372036854775807, 9223372036854775807, 2147483647) u;
    END IF;
    RETURN NULL;
END
$$;
-- +goose StatementEnd

DROP TABLE events.outbox_deleted;
DROP FUNCTION events.outbox_advance, events.outbox_scan, events.outbox_checkpoint, events.outbox_blockers, events.outbox_bit, events.outbox_ranges;
ALTER TABLE events.outbox_period DROP unpublished;
ALTER TABLE events.outbox_subscriber DROP unread, DROP anchor_id, DROP anchor_at, DROP swept, DROP claims;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 20';
