-- Converts three kinds of state that only workers of schema 26 and earlier wrote. Those workers
-- must have stopped. Each conversion reads events only if it has work, and can be repeated. The
-- last part adds triggers, and makes publishers wait for a moment.
--
-- Workers of schema 28 can keep running. They still use outbox_delivery, outbox_advance,
-- moved_types and moved_except, so those stay.

-- +goose Up
SET LOCAL lock_timeout = '1s';

-- A deploy changes the subscribers under this lock, "rost".
-- +goose StatementBegin
DO $$
BEGIN
    PERFORM pg_advisory_xact_lock(x'726f7374'::int, 0);
END
$$;
-- +goose StatementEnd

-- 1. If an event failed for only some subscribers, schema 10 kept the failure in the event's row,
-- and listed the subscribers that had succeeded or failed permanently in outbox_delivery. Each of
-- those gets its bit, and a permanent failure becomes an owed row. The event's row keeps the
-- failure for the other subscribers, whose names are not stored.
--
-- The subscribers are registered as missing. If they were active, a takeover would give the row's
-- failure to them alone, and take the others for newcomers.
-- +goose StatementBegin
DO $$
BEGIN
    -- A worker that records its types has converted all that concerns it.
    IF NOT EXISTS (SELECT FROM events.outbox_delivery)
       OR EXISTS (SELECT FROM events.outbox_subscriber WHERE types IS NOT NULL)
    THEN
        RETURN;
    END IF;

    WITH
    -- last_error has a part "subscriber: error" for each failure of the last attempt. If all of
    -- those were permanent, no other subscriber lacks the event: its failure is `accounted` for.
    failed AS MATERIALIZED (
        SELECT e.id, e.aggregate_type, e.aggregate_id, e.retry_count, e.last_error, e.next_retry_at,
               (SELECT bool_and(EXISTS (
                    SELECT FROM events.outbox_delivery d
                    WHERE d.outbox_id = e.id AND d.dead
                      AND starts_with(part, d.subscriber || ': ')))
                FROM string_to_table(e.last_error, '; ') part
                WHERE strpos(part, ': ') > 0) AS accounted
        FROM events.outbox e
        WHERE e.published_at IS NULL AND e.next_retry_at IS NOT NULL
          AND e.id IN (SELECT d.outbox_id FROM events.outbox_delivery d)
    ),
    delivery AS MATERIALIZED (
        SELECT f.*, d.subscriber, d.dead
        FROM failed f JOIN events.outbox_delivery d ON d.outbox_id = f.id
        WHERE NOT EXISTS (SELECT FROM events.outbox_bit(d.subscriber, f.id))
    ),
    registered AS (
        INSERT INTO events.outbox_subscriber (name, since, missing_since)
        SELECT DISTINCT d.subscriber, now(), now() FROM delivery d
        ON CONFLICT (name) DO NOTHING
    ),
    marked AS (
        INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
        SELECT d.subscriber, d.id >> 10, bit_or(set_bit(0::bit(1024), (d.id & 1023)::int, 1))
        FROM delivery d GROUP BY 1, 2
        ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits | EXCLUDED.bits
    ),
    -- An accounted failure has a finite time if an operator has retried the dead letter.
    owed AS (
        INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward,
                                        retry_count, last_error, next_retry_at)
        SELECT d.id, d.subscriber, d.aggregate_type, d.aggregate_id, false,
               GREATEST(d.retry_count, 10), d.last_error,
               CASE WHEN d.accounted THEN d.next_retry_at ELSE 'infinity' END
        FROM delivery d WHERE d.dead
        ON CONFLICT (outbox_id, subscriber) DO NOTHING
    )
    UPDATE events.outbox e SET next_retry_at = NULL
    WHERE e.id IN (SELECT f.id FROM failed f WHERE f.accounted);
END
$$;
-- +goose StatementEnd

-- 2. Schemas 18 to 25 kept a dropped type in `patterns` until a scan had turned the subscriber's
-- backlog of that type into dead letters. This finishes such a scan. The backlog has the pending
-- events, and those that an onward row stands for. Workers recognise the dead letters by their
-- error, and deliver them if the type returns.
-- +goose StatementBegin
DO $$
DECLARE
    s RECORD;
BEGIN
    FOR s IN
        SELECT u.name, u.since, u.withheld, u.patterns, t.narrowed
        FROM events.outbox_subscriber u,
             LATERAL (SELECT ARRAY(
                 SELECT replace(regexp_replace(name, E'([\\\\%_])', E'\\\\\\1', 'g'), '*', '%')
                 FROM unnest(u.types) name) AS narrowed) t
        WHERE u.types IS NOT NULL AND u.patterns <> t.narrowed
        ORDER BY u.name FOR NO KEY UPDATE OF u
    LOOP
        WITH backlog AS MATERIALIZED (
            SELECT e.id, e.aggregate_type, e.aggregate_id FROM events.outbox e
            WHERE e.event_type LIKE ANY (s.patterns) AND NOT e.event_type LIKE ANY (s.narrowed)
              AND (COALESCE(e.published_at, 'infinity') >= s.since
                   AND NOT EXISTS (SELECT FROM events.outbox_bit(s.name, e.id))
                   OR (e.next_retry_at IS NULL OR NOT e.id <@ s.withheld)
                   AND EXISTS (SELECT FROM events.outbox_owed w
                               WHERE w.aggregate_type = e.aggregate_type
                                 AND w.aggregate_id = e.aggregate_id AND w.subscriber = s.name
                                 AND w.outbox_id <= e.id AND w.onward
                                 AND w.next_retry_at < 'infinity'))
            FOR KEY SHARE OF e
        ),
        -- An onward row of a dropped type stays, with an error, so that its expansion keeps it.
        owed AS (
            INSERT INTO events.outbox_owed AS w (
                outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count,
                last_error, next_retry_at)
            SELECT b.id, s.name, b.aggregate_type, b.aggregate_id, false, 10,
                   'the subscriber lacked this event when it stopped subscribing to the type; '
                       || 'the event comes when it subscribes again',
                   'infinity'
            FROM backlog b
            ON CONFLICT (outbox_id, subscriber) DO UPDATE SET last_error = EXCLUDED.last_error
            WHERE w.onward AND w.last_error IS NULL
        )
        INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
        SELECT s.name, b.id >> 10, bit_or(set_bit(0::bit(1024), (b.id & 1023)::int, 1))
        FROM backlog b GROUP BY 2 ORDER BY 2
        ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits | EXCLUDED.bits;

        UPDATE events.outbox_subscriber u SET patterns = s.narrowed WHERE u.name = s.name;
    END LOOP;
END
$$;
-- +goose StatementEnd

-- 3. Schema 26 kept one set of the types that had moved to or from a subscriber. Two subscribers of
-- a group get links to each other for the types that both sets have, apart from those that have a
-- link already. A worker drops a link whose holder lacks the types, or whose peer has them.
WITH
moved AS MATERIALIZED (
    SELECT s.name, s.group_name, s.moved_except, t.name AS type,
           replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'), '*', '%') AS pattern
    FROM events.outbox_subscriber s, unnest(s.moved_types) t (name)
),
shared AS (
    SELECT holder.name,
           CASE peer.group_name
               WHEN '' THEN peer.name
               ELSE substr(peer.name, length(peer.group_name) + 2)
           END AS peer,
           array_agg(DISTINCT CASE WHEN holder.type LIKE peer.pattern
                                   THEN holder.type ELSE peer.type END) AS types,
           holder.moved_except || peer.moved_except AS exceptions
    FROM moved holder
    JOIN moved peer ON peer.group_name = holder.group_name AND peer.name <> holder.name
     AND (holder.type LIKE peer.pattern OR peer.type LIKE holder.pattern)
    GROUP BY 1, 2, 4
)
UPDATE events.outbox_subscriber s
SET links = s.links || COALESCE((
        SELECT jsonb_agg(jsonb_build_object('Peer', p.peer, 'Moved', true, 'Types',
            jsonb_build_object('Include', p.types, 'Exclude', p.exceptions || linked.types))
            ORDER BY p.peer)
        FROM shared p,
             (SELECT ARRAY(SELECT jsonb_array_elements_text(link -> 'Types' -> 'Include')
                           FROM jsonb_array_elements(s.links) link
                           WHERE link -> 'Moved' = 'true') AS types) linked
        WHERE p.name = s.name AND NOT p.types <@ linked.types), '[]'),
    moved_types = '{}',
    moved_except = '{}'
WHERE s.moved_types <> '{}' OR s.moved_except <> '{}';

-- 4. A DELETE skips every event that waits, and a worker records production's endpoint.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_backlog(
    event_id BIGINT, event_type TEXT, published_at TIMESTAMPTZ)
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
-- +goose StatementEnd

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
    IF NOT EXISTS (SELECT FROM events.outbox_subscriber s
                   WHERE (s.since < 'infinity' OR s.group_name <> ''))
       AND NOT EXISTS (SELECT FROM events.outbox_owed UNION ALL SELECT FROM events.outbox_period)
    THEN
        RETURN OLD;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_backlog(OLD.id, OLD.event_type, OLD.published_at))
       OR EXISTS (SELECT FROM events.outbox_subscriber s
           WHERE (s.since < 'infinity' OR s.group_name <> '')
             AND OLD.event_type LIKE ANY (s.patterns)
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
                USING HINT = 'To delete a dead letter, first run `outbox dead discard ID`. '
                    || '`outbox events show ID` lists the subscribers that still need an event. '
                    || 'For personal data, see docs/retention.md#erase-a-customer.';
        END IF;
        RETURN NULL;
    END IF;
    RETURN OLD;
END
$$;
-- +goose StatementEnd

CREATE TABLE IF NOT EXISTS events.outbox_endpoint (
    singleton   BOOLEAN PRIMARY KEY DEFAULT true CHECK (singleton),
    recordable  TEXT  -- the only endpoint that a worker may record; '' for none, and NULL for any
);
INSERT INTO events.outbox_endpoint (recordable)
SELECT '' FROM events.outbox_meta WHERE production_endpoint IS NOT NULL
ON CONFLICT DO NOTHING;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_record_endpoint() RETURNS VOID
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
    UPDATE events.outbox_meta SET production_endpoint = server
    FROM current_setting('neon.endpoint_id', true) server
    WHERE production_endpoint IS NULL AND server <> ''
      AND NOT EXISTS (SELECT FROM events.outbox_endpoint WHERE recordable <> server)
$$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION events.outbox_record_endpoint() FROM PUBLIC;

-- +goose StatementBegin
DO $$
DECLARE
    worker TEXT;
BEGIN
    FOR worker IN
        SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
        FROM pg_catalog.pg_class c, aclexplode(c.relacl) a
        WHERE c.oid = 'events.outbox_subscriber'::regclass AND a.privilege_type = 'INSERT'
        UNION
        SELECT 'pg_write_all_data' FROM pg_catalog.pg_auth_members
        WHERE roleid = 'pg_write_all_data'::regrole
    LOOP
        EXECUTE 'GRANT EXECUTE ON FUNCTION events.outbox_record_endpoint TO ' || worker;
    END LOOP;
END
$$;
-- +goose StatementEnd

-- 5. The order of commits, and the keys of scheduled events. db/schema explains these objects.
--
-- Publishers lock the two tables in any order. So each try gets both locks or releases them within
-- a second, before PostgreSQL would end a publisher for a deadlock.
-- +goose StatementBegin
DO $$
DECLARE
    last_try BOOLEAN;
BEGIN
    -- Only vacuum conflicts with this lock, and autovacuum gives way after a second.
    SET LOCAL lock_timeout = '2s';
    LOCK TABLE events.outbox, events.outbox_scheduled IN SHARE UPDATE EXCLUSIVE MODE;
    FOR try IN 1..10 LOOP
        BEGIN
            last_try := true; -- a long transaction must not make publishers wait ten times
            SET LOCAL lock_timeout = '800ms';
            LOCK TABLE events.outbox IN SHARE ROW EXCLUSIVE MODE;
            last_try := try = 10;
            SET LOCAL lock_timeout = '40ms';
            LOCK TABLE events.outbox_scheduled IN SHARE ROW EXCLUSIVE MODE;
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

-- pg_restore --clean with an older backup leaves these tables, and the functions below.
DROP TABLE IF EXISTS events.outbox_committing, events.outbox_moved;

CREATE UNLOGGED TABLE events.outbox_committing (
    first_id   BIGINT,  -- the transaction's first event
    aggregate  INTEGER  -- the hash of that event's aggregate
) WITH (vacuum_truncate = false);

CREATE UNLOGGED TABLE events.outbox_moved (
    moved_at  TIMESTAMPTZ PRIMARY KEY
);

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_sequence(outbox REGCLASS) RETURNS REGCLASS
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN pg_get_serial_sequence(outbox::text, 'id');
END
$$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_own(writer XID) RETURNS BOOLEAN
LANGUAGE plpgsql AS $$
DECLARE
    own CONSTANT BIGINT := pg_current_xact_id()::text;
    ahead CONSTANT INTEGER := (writer::text::bigint - own)::bit(32)::integer;
BEGIN
    RETURN ahead >= 0 AND pg_xact_status((own + ahead)::text::xid8) = 'in progress';
END
$$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_take_turn() RETURNS VOID
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '500ms' AS $$
DECLARE
    noted CONSTANT TEXT := current_setting('outbox.aggregates');
BEGIN
    IF noted LIKE '{%' THEN
        PERFORM pg_advisory_xact_lock_shared(x'636d7473'::int, 0); -- "cmts"
        PERFORM pg_advisory_xact_lock(x'7475726e'::int, hash) -- "turn"
        FROM unnest(noted::integer[]) hash ORDER BY hash;
    ELSE
        PERFORM pg_advisory_xact_lock(x'636d7473'::int, 0);
    END IF;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
    RETURN;
END
$$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_renumber(first_id BIGINT) RETURNS VOID
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    noted CONSTANT TEXT := current_setting('outbox.aggregates');
    hashes CONSTANT INTEGER[] := CASE WHEN noted LIKE '{%' THEN noted END;
    last_id CONSTANT BIGINT := pg_sequence_last_value(events.outbox_sequence('events.outbox'));
    top CONSTANT XID := pg_current_xact_id()::xid;
    overtaken BIGINT[];
    old_id BIGINT;
    used BOOLEAN;
BEGIN
    -- A higher level cannot see the other events, and a read could make the transaction fail.
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
        RETURN;
    END IF;
    -- Most transactions end here, at a third of the cost of the next query.
    PERFORM FROM events.outbox o
    WHERE o.id BETWEEN first_id AND last_id AND o.xmin <> top
      AND (uuid_hash(o.aggregate_id) = ANY (hashes)) IS NOT FALSE
    ORDER BY o.id LIMIT 1;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    FOR overtaken IN
        SELECT array_agg(e.id) FILTER (WHERE e.own)
        FROM (
            SELECT o.id, o.aggregate_type, o.aggregate_id, o.occurred_at,
                   o.xmin = top OR events.outbox_own(o.xmin) AS own
            FROM events.outbox o
            WHERE o.id BETWEEN first_id AND last_id
              AND (uuid_hash(o.aggregate_id) = ANY (hashes)) IS NOT FALSE
            ORDER BY o.id OFFSET 0) e
        WHERE e.own OR NOT EXISTS (
            SELECT FROM events.outbox_moved m WHERE m.moved_at = e.occurred_at OFFSET 0)
        GROUP BY e.aggregate_id, e.aggregate_type
        HAVING min(e.id) FILTER (WHERE e.own) < max(e.id) FILTER (WHERE NOT e.own)
    LOOP
        FOR old_id, used IN
            SELECT o.id, o.xmax <> '0' -- a foreign key locks the row that it refers to
                OR strpos(current_setting('outbox.used_ids', true) || ',', ',' || o.id || ',') > 0
            FROM events.outbox o WHERE o.id = ANY (overtaken) ORDER BY o.id
        LOOP
            IF used THEN
                RAISE serialization_failure USING MESSAGE = format(
                    'event %s needs a new id, because a later event of its aggregate has committed '
                        || 'first, but the transaction has used its id: retry the transaction, '
                        || 'or lock the aggregate before you publish', old_id);
            END IF;
            UPDATE events.outbox o SET id = DEFAULT WHERE o.id = old_id;
        END LOOP;
    END LOOP;
END
$$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_note_publish() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE
    noted pg_catalog.text := pg_catalog.current_setting('outbox.aggregates', true);
    hashes INTEGER[];
BEGIN
    IF noted OPERATOR(pg_catalog.=) 'many'
       OR TG_RELID OPERATOR(pg_catalog.<>) 'events.outbox'::pg_catalog.regclass
    THEN
        RETURN NEW;
    END IF;
    IF noted OPERATOR(pg_catalog.<>) '' THEN
        hashes := pg_catalog.array_remove(noted::integer[], pg_catalog.uuid_hash(NEW.aggregate_id));
        noted := pg_catalog.set_config('outbox.aggregates', CASE
            WHEN pg_catalog.cardinality(hashes) OPERATOR(pg_catalog.=) 32 THEN 'many'
            ELSE pg_catalog.array_append(hashes, pg_catalog.uuid_hash(NEW.aggregate_id))
                ::pg_catalog.text END, true);
        RETURN NEW;
    END IF;
    BEGIN
        IF (NEW.published_at IS NULL AND NEW.next_retry_at IS NULL AND NEW.id OPERATOR(pg_catalog.=)
            pg_catalog.currval(events.outbox_sequence('events.outbox'))) IS NOT TRUE
        THEN
            RETURN NEW;
        END IF;
    EXCEPTION WHEN object_not_in_prerequisite_state THEN -- this session has drawn no id
        RETURN NEW;
    END;
    noted := pg_catalog.set_config('outbox.aggregates',
        ARRAY[pg_catalog.uuid_hash(NEW.aggregate_id)]::pg_catalog.text, true);
    INSERT INTO events.outbox_committing VALUES (NEW.id, pg_catalog.uuid_hash(NEW.aggregate_id));
    RETURN NEW;
END
$$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION events.outbox_note_publish() FROM PUBLIC;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_queue_last() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER SET enable_seqscan = off AS $$
BEGIN
    IF TG_RELID OPERATOR(pg_catalog.=) 'events.outbox_committing'::pg_catalog.regclass
       AND NOT pg_catalog.current_setting('transaction_read_only')::boolean -- after a late SET
    THEN
        DELETE FROM events.outbox_committing c WHERE c.ctid OPERATOR(pg_catalog.=) NEW.ctid;
    END IF;
    RETURN NULL;
END
$$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION events.outbox_queue_last() FROM PUBLIC;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_keep_order() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE
    ignored pg_catalog.text; -- an assignment costs a fraction of a PERFORM
BEGIN
    IF TG_RELID OPERATOR(pg_catalog.<>) 'events.outbox_committing'::pg_catalog.regclass THEN
        RETURN NULL;
    END IF;
    -- After SET CONSTRAINTS ALL IMMEDIATE, the call comes at once, from within outbox_queue_last.
    IF pg_catalog.pg_trigger_depth() OPERATOR(pg_catalog.>) 1 THEN
        SET CONSTRAINTS events.outbox_queue_last, events.outbox_keep_order DEFERRED;
        INSERT INTO events.outbox_committing VALUES (OLD.*);
        RETURN NULL;
    END IF;
    -- Usually the transaction has one aggregate, its turn is free, and nobody has drawn a later id.
    IF NOT (pg_catalog.current_setting('outbox.aggregates')
                OPERATOR(pg_catalog.=) ARRAY[OLD.aggregate]::pg_catalog.text
            AND pg_catalog.pg_try_advisory_xact_lock_shared(x'636d7473'::int, 0)
            AND pg_catalog.pg_try_advisory_xact_lock(x'7475726e'::int, OLD.aggregate))
    THEN
        ignored := events.outbox_take_turn();
    END IF;
    IF OLD.first_id OPERATOR(pg_catalog.<)
        pg_catalog.pg_sequence_last_value(events.outbox_sequence('events.outbox'))
    THEN
        ignored := events.outbox_renumber(OLD.first_id);
    END IF;
    ignored := pg_catalog.set_config('outbox.aggregates', '', true); -- a trigger may publish again
    RETURN NULL;
END
$$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION events.outbox_keep_order() FROM PUBLIC;

-- +goose StatementBegin
DO $$
BEGIN
    PERFORM pg_catalog.pg_advisory_xact_lock_shared(x'636d7473'::int, 1),
        pg_catalog.pg_try_advisory_xact_lock_shared(x'636d7473'::int, 1),
        pg_catalog.pg_try_advisory_xact_lock(x'636d7473'::int, 1),
        pg_catalog.pg_advisory_xact_lock(x'636d7473'::int, 1);
END
$$;
-- +goose StatementEnd

CREATE CONSTRAINT TRIGGER outbox_queue_last
AFTER INSERT ON events.outbox_committing
DEFERRABLE INITIALLY DEFERRED
FOR EACH ROW
EXECUTE FUNCTION events.outbox_queue_last();

CREATE CONSTRAINT TRIGGER outbox_keep_order
AFTER DELETE ON events.outbox_committing
DEFERRABLE INITIALLY DEFERRED
FOR EACH ROW
EXECUTE FUNCTION events.outbox_keep_order();

CREATE TRIGGER outbox_note_publish
BEFORE INSERT ON events.outbox
FOR EACH ROW
EXECUTE FUNCTION events.outbox_note_publish();

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_refuse_key() RETURNS TRIGGER
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RAISE unique_violation USING MESSAGE = format(
        'the key belongs to a waiting %s of another aggregate, which %s would replace: '
            || 'give each feature''s keys their own prefix, or cancel that event first',
        OLD.event_type, NEW.event_type);
END
$$;
-- +goose StatementEnd

CREATE TRIGGER outbox_refuse_key
AFTER UPDATE OF event_type ON events.outbox_scheduled
FOR EACH ROW
WHEN (NEW.event_type <> OLD.event_type
      AND (NEW.aggregate_type <> OLD.aggregate_type OR NEW.aggregate_id <> OLD.aggregate_id))
EXECUTE FUNCTION events.outbox_refuse_key();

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
                SET last_error = CASE WHEN SQLSTATE NOT LIKE '22%' THEN left(SQLERRM, 1000)
                        -- The message of a data exception quotes the value.
                        ELSE 'the database rejected a value (SQLSTATE ' || SQLSTATE || ')' END,
                    retry_at = clock_timestamp() + LEAST(GREATEST(now() - s.due_at, '5 s'), '5 min')
                WHERE s.key = keys[1];
                refused := refused + 1;
        END;
        keys := keys[size + 1:];
    END LOOP;
    IF moved > 0 THEN
        DELETE FROM events.outbox_moved m WHERE m.moved_at < now() - interval '1 day';
        INSERT INTO events.outbox_moved VALUES (now()) ON CONFLICT DO NOTHING;
    END IF;

    SELECT COALESCE(min(COALESCE(s.retry_at, s.due_at)) <= now(), false) INTO more
    FROM events.outbox_scheduled s;
    SELECT min(COALESCE(s.retry_at, s.due_at)) INTO next_at FROM events.outbox_scheduled s
    WHERE COALESCE(s.retry_at, s.due_at) > now();
END
$$;
-- +goose StatementEnd

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 29';

-- +goose Down
-- Schema 28 can read all converted state.
SET LOCAL lock_timeout = '300ms';
-- +goose StatementBegin
DO $$
DECLARE
    mover TEXT := pg_get_functiondef('events.outbox_move_due'::regproc);
    keeper TEXT := pg_get_functiondef('events.outbox_keep_owed'::regproc);
BEGIN
    LOCK TABLE events.outbox, events.outbox_scheduled IN ACCESS EXCLUSIVE MODE;
    mover := regexp_replace(mover, 'IF moved > 0 THEN[^;]*;[^;]*;[^;]*;', '');
    EXECUTE regexp_replace(mover, 'CASE WHEN SQLSTATE[^;]*END,', 'left(SQLERRM, 1000),');
    EXECUTE replace(keeper, '(s.since < ''infinity'' OR s.group_name <> '''')',
                    's.group_name <> ''''');
END
$$;
-- +goose StatementEnd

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

-- Production takes back the record that its worker has made. A copy keeps it, and keeps waiting.
UPDATE events.outbox_meta SET production_endpoint = NULL
WHERE production_endpoint = current_setting('neon.endpoint_id', true)
  AND NOT EXISTS (SELECT FROM events.outbox_endpoint WHERE recordable = '');

DROP TABLE events.outbox_committing, events.outbox_moved, events.outbox_endpoint;
-- CASCADE drops the triggers, also those of a former table.
DROP FUNCTION events.outbox_note_publish, events.outbox_refuse_key CASCADE;
DROP FUNCTION events.outbox_queue_last, events.outbox_keep_order, events.outbox_renumber,
    events.outbox_take_turn, events.outbox_own, events.outbox_sequence,
    events.outbox_record_endpoint;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 28';
