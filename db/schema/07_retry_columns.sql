-- THE RETRY COLUMNS OF events.outbox
--
-- An event with an owed row gets no published_at. Until then, its retry columns mirror the worst of
-- its failures, so that plain queries of the table are true. No delivery depends on the mirror.
--
-- A subscriber whose `since` is infinity is a row reader: published_at and the retry columns are
-- its only progress. That is the service's own poller (16_adoption.sql), or a subscriber that a
-- worker of schema 28 has left without a group. The columns belong to the row readers while there
-- is one, and before the first subscriber. Otherwise they are the mirror (rule:mirror).
--
-- Whoever changes a failure locks its event first, because the mirror is written last.

-- Brings the mirror up to date for some events. Only a dead letter raises retry_count to 10.
--
-- An event without a subscriber may only wait for a standby. So that dead letter counts only once
-- the query MirrorUnclaimed has set the event's next_retry_at.
CREATE FUNCTION events.outbox_mirror(ids BIGINT[]) RETURNS VOID
LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    UPDATE events.outbox e
    SET retry_count = m.retry_count, last_error = m.last_error, next_retry_at = m.next_retry_at
    FROM (SELECT o.ctid AS place, GREATEST(o.retry_count, worst.retry_count) AS retry_count,
                 COALESCE(worst.last_error, o.last_error) AS last_error, worst.next_retry_at
          FROM (SELECT i.ctid, i.* FROM events.outbox i
                WHERE i.id = ANY (ids) ORDER BY i.id OFFSET 0) o
          LEFT JOIN LATERAL (
              SELECT CASE WHEN isfinite(w.next_retry_at) THEN LEAST(w.retry_count, 9)
                          ELSE GREATEST(w.retry_count, 10) END AS retry_count,
                     w.last_error, w.next_retry_at
              FROM (SELECT * FROM events.outbox_owed x
                    WHERE x.outbox_id = ANY (ARRAY[o.id]) ORDER BY x.outbox_id OFFSET 0) w
              WHERE (w.retry_count > 0 OR w.last_error IS NOT NULL OR NOT isfinite(w.next_retry_at))
                AND (w.subscriber <> '' OR o.next_retry_at = 'infinity')
              ORDER BY isfinite(w.next_retry_at), w.retry_count DESC, w.next_retry_at, w.subscriber
              LIMIT 1) worst ON true
          WHERE o.published_at IS NULL OFFSET 0) m
    WHERE e.ctid = m.place AND (e.retry_count, e.last_error, e.next_retry_at)
        IS DISTINCT FROM (m.retry_count, m.last_error, m.next_retry_at);
END
$$;

-- Mirrors the events whose failures a statement has changed. One update for all of them takes a
-- third of the time of one for each, and a replay's rows cause none. The owed rows are read after
-- the lock, so that the later of two writers sees both changes. An UPDATE of an unclaimed event's
-- owed row counts even if it changes nothing.
CREATE FUNCTION events.outbox_follow_failure() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    ids BIGINT[];
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox_owed') THEN
        RETURN NULL;
    ELSIF TG_OP = 'UPDATE' THEN
        ids := ARRAY(SELECT c.outbox_id FROM (
            SELECT outbox_id, retry_count, last_error, next_retry_at FROM changed
            EXCEPT ALL
            SELECT outbox_id, retry_count, last_error, next_retry_at FROM former
            WHERE subscriber <> '') c);
    ELSE
        ids := ARRAY(
            SELECT c.outbox_id FROM changed c
            WHERE (c.retry_count > 0 OR c.last_error IS NOT NULL OR c.next_retry_at = 'infinity')
              AND (TG_OP = 'DELETE' OR c.subscriber <> '' AND NOT c.onward));
    END IF;
    IF cardinality(ids) > 0 THEN
        PERFORM events.outbox_mirror(ARRAY(
            SELECT e.id FROM events.outbox e
            WHERE e.id = ANY (ids) AND COALESCE(e.published_at, 'infinity') = 'infinity'
            ORDER BY e.id FOR NO KEY UPDATE))
        WHERE (SELECT max(s.since) < 'infinity' FROM events.outbox_subscriber s);
    END IF;
    RETURN NULL;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_follow_failure() FROM PUBLIC;

CREATE TRIGGER outbox_follow_failure
AFTER INSERT ON events.outbox_owed
REFERENCING NEW TABLE AS changed
FOR EACH STATEMENT
EXECUTE FUNCTION events.outbox_follow_failure();

CREATE TRIGGER outbox_follow_changed_failure
AFTER UPDATE ON events.outbox_owed
REFERENCING OLD TABLE AS former NEW TABLE AS changed
FOR EACH STATEMENT
EXECUTE FUNCTION events.outbox_follow_failure();

CREATE TRIGGER outbox_follow_ended_failure
AFTER DELETE ON events.outbox_owed
REFERENCING OLD TABLE AS changed
FOR EACH STATEMENT
WHEN (pg_trigger_depth() = 0) -- not for the cascade of a deleted event
EXECUTE FUNCTION events.outbox_follow_failure();

-- Hands the columns over when the first row reader comes, or the last one goes. A dead letter that
-- a row reader leaves behind becomes an owed row of 'own-poller', and so stays dead. Only those of
-- a forgotten subscriber go with it.
CREATE FUNCTION events.outbox_hand_over_columns() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
    mirrored BOOLEAN;
    mirrors BOOLEAN;
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox_subscriber') THEN
        RETURN COALESCE(NEW, OLD);
    END IF;
    IF TG_OP = 'INSERT' AND EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.name = NEW.name)
    THEN
        RETURN NEW; -- it is a conflict, and changes nothing
    END IF;
    IF TG_OP = 'DELETE' AND OLD.name = 'own-poller' AND OLD.types IS NULL THEN
        UPDATE events.outbox SET next_retry_at = 'infinity'
        WHERE published_at IS NULL AND retry_count >= 10
          AND next_retry_at IS DISTINCT FROM 'infinity';
        UPDATE events.outbox_meta SET adopted_up_to = (SELECT max(e.id) FROM events.outbox e)
        WHERE singleton;
    END IF;
    SELECT (max(s.since) < 'infinity') IS TRUE,
           (GREATEST(max(s.since) FILTER (WHERE s.name IS DISTINCT FROM OLD.name), NEW.since)
            < 'infinity') IS TRUE
    INTO mirrored, mirrors FROM events.outbox_subscriber s;
    IF mirrored = mirrors THEN
        RETURN COALESCE(NEW, OLD);
    END IF;

    LOCK TABLE events.outbox_owed IN SHARE MODE; -- no failure is written under the former rule
    IF mirrored THEN
        DELETE FROM events.outbox_group g WHERE g.name = '' AND NEW.types IS NOT NULL;
        WITH adopted AS (DELETE FROM events.outbox_owed w WHERE w.subscriber = 'own-poller'
                         RETURNING w.outbox_id)
        UPDATE events.outbox e SET next_retry_at = NULL
        WHERE e.published_at IS NULL AND e.next_retry_at IS NOT NULL
          AND e.id NOT IN (SELECT a.outbox_id FROM adopted a);
        RETURN COALESCE(NEW, OLD);
    END IF;
    INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward,
                                    retry_count, last_error, next_retry_at)
    SELECT e.id,
           CASE WHEN e.last_error LIKE 'no subscriber for event %' THEN '' ELSE 'own-poller' END,
           e.aggregate_type, e.aggregate_id, false, COALESCE(e.retry_count, 0), e.last_error,
           'infinity'
    FROM events.outbox e
    WHERE e.published_at IS NULL AND e.next_retry_at = 'infinity'
      AND CASE TG_OP
          WHEN 'DELETE' THEN e.id <= (SELECT m.adopted_up_to FROM events.outbox_meta m)
              OR EXISTS (SELECT FROM events.outbox_subscriber s WHERE e.id <@ s.withheld)
          ELSE NOT EXISTS (
              SELECT FROM events.outbox_owed w
              WHERE w.outbox_id = e.id AND w.subscriber NOT IN (
                  SELECT s.name FROM events.outbox_subscriber s WHERE s.group_name <> '')
              OFFSET 0) END
    ON CONFLICT DO NOTHING;
    PERFORM events.outbox_mirror(array_agg(f.id))
    FROM (SELECT w.outbox_id FROM events.outbox_owed w
          UNION ALL
          SELECT e.id FROM events.outbox e
          WHERE e.published_at IS NULL AND e.next_retry_at IS NOT NULL) f (id)
    HAVING count(*) > 0;
    RETURN COALESCE(NEW, OLD);
END
$$;
REVOKE ALL ON FUNCTION events.outbox_hand_over_columns() FROM PUBLIC;

CREATE TRIGGER outbox_hand_over_columns
BEFORE INSERT OR UPDATE OF since OR DELETE ON events.outbox_subscriber
FOR EACH ROW
EXECUTE FUNCTION events.outbox_hand_over_columns();
