-- ORDER
--
-- Workers deliver an aggregate's events in the order of their ids, but an id is drawn before the
-- commit. An event is overtaken if another transaction commits a later event of its aggregate
-- first. An overtaken event takes a new id when it commits, so the ids follow the order of the
-- commits. A lock at the insert would do that too, but can deadlock with the publisher's own locks.
--
-- The check must be the transaction's last step, and three triggers get it there:
--   1. outbox_note_publish adds a row to outbox_committing at the transaction's first event.
--   2. outbox_queue_last deletes that row at the commit. That queues the third trigger behind the
--      publisher's own deferred constraints, which can still wait for other transactions.
--   3. outbox_keep_order checks the order.
-- A deferred trigger on events.outbox itself would make TRUNCATE and ALTER TABLE fail in a
-- transaction that has published.
--
-- Two settings last for one transaction, and follow its savepoints:
--   outbox.aggregates  the hashes of its aggregates, or "many" if it has more than 32
--   outbox.used_ids    the ids that it has passed to LookupPublicID, each after a comma
--
-- Every publisher pays for the three triggers, and SET search_path would add a third to their cost.
-- So their bodies qualify every name, and use no unqualified operator.

-- Has a row only within a transaction that has published.
CREATE UNLOGGED TABLE events.outbox_committing (
    first_id   BIGINT,  -- the transaction's first event
    aggregate  INTEGER  -- the hash of that event's aggregate
) WITH (vacuum_truncate = false);

-- The occurred_at of the scheduled events that have entered events.outbox in the last day. Those
-- events overtake no other. They wait for no lock of their aggregate, so even a publisher that
-- locks first would lose its id.
CREATE UNLOGGED TABLE events.outbox_moved (
    moved_at  TIMESTAMPTZ PRIMARY KEY
);

-- Returns the sequence of a table's ids, which can have any name in an adopted table. The lookup is
-- slow, so IMMUTABLE moves it into the caller's plan, which a change of the table invalidates.
CREATE FUNCTION events.outbox_sequence(outbox REGCLASS) RETURNS REGCLASS
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN pg_get_serial_sequence(outbox::text, 'id');
END
$$;

-- Reports whether this transaction, or one of its savepoints, has written a row that it can see.
-- Their ids are not lower than the transaction's, and xmin has only the low 32 bits of an id.
CREATE FUNCTION events.outbox_own(writer XID) RETURNS BOOLEAN
LANGUAGE plpgsql AS $$
DECLARE
    own CONSTANT BIGINT := pg_current_xact_id()::text;
    ahead CONSTANT INTEGER := (writer::text::bigint - own)::bit(32)::integer;
BEGIN
    RETURN ahead >= 0 AND pg_xact_status((own + ahead)::text::xid8) = 'in progress';
END
$$;

-- Makes the commits of one aggregate take turns, so that each sees the events of those before it.
-- A transaction with many aggregates would fill the lock table, and so takes turns with all others.
--
-- The locks are sorted, and held only while a transaction commits. A longer wait means that the
-- holder is a prepared transaction, or is stuck. That must not stop this commit.
CREATE FUNCTION events.outbox_take_turn() RETURNS VOID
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

-- Gives new ids to this transaction's events in each aggregate in which it was overtaken. It reads
-- only the events whose ids were drawn since the transaction's first one.
CREATE FUNCTION events.outbox_renumber(first_id BIGINT) RETURNS VOID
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

-- Notes the aggregate of a new event. A restored event brings its own id, and keeps it.
CREATE FUNCTION events.outbox_note_publish() RETURNS TRIGGER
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
REVOKE ALL ON FUNCTION events.outbox_note_publish() FROM PUBLIC;

CREATE FUNCTION events.outbox_queue_last() RETURNS TRIGGER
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
REVOKE ALL ON FUNCTION events.outbox_queue_last() FROM PUBLIC;

CREATE FUNCTION events.outbox_keep_order() RETURNS TRIGGER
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
REVOKE ALL ON FUNCTION events.outbox_keep_order() FROM PUBLIC;

-- If the owner may not take the locks, fail now rather than in a publisher's transaction.
DO $$
BEGIN
    PERFORM pg_catalog.pg_advisory_xact_lock_shared(x'636d7473'::int, 1),
        pg_catalog.pg_try_advisory_xact_lock_shared(x'636d7473'::int, 1),
        pg_catalog.pg_try_advisory_xact_lock(x'636d7473'::int, 1),
        pg_catalog.pg_advisory_xact_lock(x'636d7473'::int, 1);
END
$$;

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
