-- DELETING EVENTS

-- Makes a DELETE skip these events, with one warning, unless it is part of an erasure:
--   - an event that is undelivered to a subscriber, even a missing one
--   - an event that waits for a dropped type or for a standby
--   - an event that is owed to any subscriber
--   - an unpublished event that the audit or OnPublished has yet to get
-- One statement checks all cases, because a failure turns a pending event into an owed one.
--
-- The archive checks the same cases for a whole page, after it has locked the events. Its DELETE
-- says so in outbox.checked_at, which covers neither later statements nor those of other triggers.
--
-- A row reader (07_retry_columns.sql) protects no event. Its dead letter becomes published if it
-- is skipped, since the DELETE has discarded it.
--
-- If another table is renamed to events.outbox, outbox_owed refers to the former table until
-- `outbox migrate up` repairs it. A DELETE there would cascade to the owed rows, so the former
-- table stays protected.
-- rule:pending
CREATE FUNCTION events.outbox_keep_owed() RETURNS TRIGGER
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
    IF current_setting('outbox.erasing', true) = 'on'
       OR pg_trigger_depth() = 1 AND current_setting('outbox.checked_at', true)
           = extract(epoch FROM statement_timestamp())::text
    THEN
        RETURN OLD;
    END IF;
    IF NOT EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.since < 'infinity')
       AND NOT EXISTS (SELECT FROM events.outbox_owed UNION ALL SELECT FROM events.outbox_period)
    THEN
        RETURN OLD;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_backlog(OLD.id, OLD.event_type, OLD.published_at))
       OR EXISTS (SELECT FROM events.outbox_subscriber s
           WHERE s.since < 'infinity'
             AND OLD.event_type LIKE ANY (s.patterns)
             AND COALESCE(OLD.published_at, 'infinity') >= s.since
             AND COALESCE((SELECT get_bit(m.bits, (OLD.id & 1023)::int) FROM events.outbox_mark m
                           WHERE m.subscriber = s.name AND m.block = OLD.id >> 10), 0) = 0)
       OR EXISTS (SELECT FROM events.outbox_owed o
           WHERE o.outbox_id = ANY (ARRAY[OLD.id]) ORDER BY o.outbox_id OFFSET 0)
       OR EXISTS (SELECT FROM events.outbox_owed o
           WHERE o.aggregate_type = ANY (ARRAY[OLD.aggregate_type])
             AND o.aggregate_id = OLD.aggregate_id
             AND o.next_retry_at < 'infinity' AND o.onward AND o.outbox_id < OLD.id
           ORDER BY o.aggregate_type OFFSET 0)
       OR OLD.published_at IS NULL AND EXISTS (SELECT FROM events.outbox_group g WHERE g.stamps)
           AND (SELECT max(s.since) < 'infinity' FROM events.outbox_subscriber s)
    THEN
        IF OLD.published_at IS NULL AND OLD.next_retry_at = 'infinity'
           AND TG_RELID = to_regclass('events.outbox')
           AND EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.since = 'infinity')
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
REVOKE ALL ON FUNCTION events.outbox_keep_owed() FROM PUBLIC;

-- These two triggers together cover all rows. Released workers expect both names.
CREATE TRIGGER outbox_keep_owed
BEFORE DELETE ON events.outbox
FOR EACH ROW
WHEN (OLD.published_at IS NOT NULL)
EXECUTE FUNCTION events.outbox_keep_owed();

CREATE TRIGGER outbox_keep_pending
BEFORE DELETE ON events.outbox
FOR EACH ROW
WHEN (OLD.published_at IS NULL)
EXECUTE FUNCTION events.outbox_keep_owed();

-- The ids that a DELETE has removed, until its transaction commits. A deferred trigger then clears
-- their bits, and deletes the row. If the bits were cleared at once, an open transaction would keep
-- all 1,024 events of a block from being marked.
CREATE TABLE events.outbox_deleted (
    ids  BIGINT[] NOT NULL
);
ALTER TABLE events.outbox_deleted REPLICA IDENTITY FULL; -- under a publication, a DELETE needs one

-- Removes the bits, receipts and stops of deleted events. Otherwise a new event with the same id
-- would count as delivered or stopped.
CREATE FUNCTION events.outbox_clear_marks() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
DECLARE
    b RECORD;
BEGIN
    IF TG_RELID = to_regclass('events.outbox_deleted') THEN
        FOR b IN
            SELECT s.name, g.block, g.bits
            FROM events.outbox_subscriber s,
                 (SELECT u.id >> 10 AS block,
                         bit_or(set_bit(0::bit(1024), (u.id & 1023)::int, 1)) AS bits
                  FROM unnest(NEW.ids) u (id) GROUP BY 1) g
            ORDER BY 1, 2
        LOOP
            UPDATE events.outbox_mark m SET bits = m.bits & ~b.bits, served = m.served & ~b.bits
            WHERE m.subscriber = b.name AND m.block = b.block AND bit_count(m.bits & b.bits) > 0;
            DELETE FROM events.outbox_mark m
            WHERE m.subscriber = b.name AND m.block = b.block AND bit_count(m.bits) = 0;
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
        DELETE FROM events.outbox_stopped;
        RETURN NULL;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_mark) THEN
        -- A row has at most 1,024 blocks. The rows are in the order in which their bits are locked.
        INSERT INTO events.outbox_deleted (ids)
        SELECT array_agg(id) FROM gone GROUP BY id >> 20 ORDER BY id >> 20;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_receipt) THEN
        DELETE FROM events.outbox_receipt r WHERE r.outbox_id = ANY (ARRAY(SELECT id FROM gone));
    END IF;
    DELETE FROM events.outbox_stopped t WHERE t.outbox_id = ANY (ARRAY(SELECT id FROM gone));
    RETURN NULL;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_clear_marks() FROM PUBLIC;

CREATE TRIGGER outbox_clear_marks
AFTER DELETE ON events.outbox
REFERENCING OLD TABLE AS gone
FOR EACH STATEMENT
EXECUTE FUNCTION events.outbox_clear_marks();

-- Nothing protects undelivered events from TRUNCATE.
CREATE TRIGGER outbox_clear_all_marks
AFTER TRUNCATE ON events.outbox
FOR EACH STATEMENT
EXECUTE FUNCTION events.outbox_clear_marks();

CREATE CONSTRAINT TRIGGER outbox_clear_marks_at_commit
AFTER INSERT ON events.outbox_deleted
DEFERRABLE INITIALLY DEFERRED
FOR EACH ROW
EXECUTE FUNCTION events.outbox_clear_marks();
