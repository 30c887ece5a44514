-- Converts the state that the workers of schema 28 and earlier wrote. Those workers must have
-- stopped, and only publishers keep running. Each conversion can be repeated.
--
-- No work that grows with the data runs while publishers wait. Part 7 locks the workers' tables for
-- its conversions, and publishers use none of those. Only part 9 locks the publishers' tables, and
-- it changes nothing but the catalog. A worker that still runs waits from part 7 on.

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
-- The subscribers are registered as missing row readers. If they were active, a takeover would give
-- the row's failure to them alone, and take the others for newcomers.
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
        INSERT INTO events.outbox_subscriber (name, missing_since)
        SELECT DISTINCT d.subscriber, now() FROM delivery d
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

-- 5. An event with a failure stays unpublished, and its retry columns show that failure.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_mirror(ids BIGINT[]) RETURNS VOID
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
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_follow_failure() RETURNS TRIGGER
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
-- +goose StatementEnd
REVOKE ALL ON FUNCTION events.outbox_follow_failure() FROM PUBLIC;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_hand_over_columns() RETURNS TRIGGER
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
-- +goose StatementEnd
REVOKE ALL ON FUNCTION events.outbox_hand_over_columns() FROM PUBLIC;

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
-- +goose StatementEnd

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
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_complete(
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
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_scan(
    subscriber_name TEXT, ids INT8MULTIRANGE, only_unpublished BOOLEAN, most INTEGER,
    OUT unmarked BIGINT[], OUT reached BIGINT)
LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan SET random_page_cost = 0
AS $$
DECLARE
    block_cost CONSTANT INTEGER := 32;
        -- in rows, for finding a block; four times as much for reading it
    named BOOLEAN;
    since TIMESTAMPTZ;
    from_id BIGINT;
    to_id BIGINT;
    bits BIT(1024);
    scanned INTEGER;
    lacking BIGINT[];
BEGIN
    SELECT s.since < 'infinity', s.since INTO named, since FROM events.outbox_subscriber s
    WHERE s.name = subscriber_name;
    unmarked := '{}';
    IF only_unpublished OR named IS NOT TRUE THEN
        SELECT CASE WHEN count(*) = most THEN max(page.id) END,
               COALESCE(array_agg(page.id) FILTER (
                   WHERE (named OR page.next_retry_at IS DISTINCT FROM 'infinity')
                     AND NOT EXISTS (SELECT FROM events.outbox_bit(subscriber_name, page.id))),
                   '{}')
        INTO reached, unmarked
        FROM (SELECT e.id, e.next_retry_at
              FROM events.outbox_ranges(ids) r,
                   LATERAL (SELECT u.id, u.next_retry_at FROM events.outbox u
                            WHERE u.published_at IS NULL AND u.id BETWEEN r.first_id AND r.last_id
                            ORDER BY u.id OFFSET 0) e
              LIMIT most) page;
        RETURN;
    END IF;

    FOR from_id, to_id IN SELECT r.first_id, r.last_id FROM events.outbox_ranges(ids) r LOOP
        LOOP
            SELECT e.id INTO from_id FROM events.outbox e
            WHERE e.id BETWEEN from_id AND to_id ORDER BY e.id LIMIT 1;
            EXIT WHEN NOT FOUND;
            reached := LEAST(from_id | 1023, to_id);
            bits := COALESCE((SELECT m.bits FROM events.outbox_mark m
                              WHERE m.subscriber = subscriber_name AND m.block = from_id >> 10),
                             0::bit(1024));
            most := most - block_cost;
            IF bit_count(bits) < 1024 THEN
                SELECT count(*),
                       array_agg(page.id) FILTER (WHERE get_bit(bits, (page.id & 1023)::int) = 0)
                INTO scanned, lacking
                FROM (SELECT e.id FROM events.outbox e
                      WHERE e.id BETWEEN from_id AND reached ORDER BY e.id OFFSET 0) page;
                IF lacking IS NOT NULL AND since > '-infinity' THEN
                    -- only this reads the table, and not just its index
                    lacking := ARRAY(SELECT e.id FROM events.outbox e
                                     WHERE e.id BETWEEN from_id AND reached
                                       AND COALESCE(e.published_at, 'infinity') >= since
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
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_failed() RETURNS TABLE (
    id BIGINT, aggregate_type TEXT, aggregate_id UUID, event_type TEXT, payload JSONB,
    occurred_at TIMESTAMPTZ, retry_count INTEGER, last_error TEXT, next_retry_at TIMESTAMPTZ,
    subscriber TEXT)
LANGUAGE sql STABLE
AS $$
    SELECT w.outbox_id, w.aggregate_type, w.aggregate_id, e.event_type, e.payload, e.occurred_at,
           w.retry_count, w.last_error, w.next_retry_at, w.subscriber
    FROM events.outbox_owed w,
         LATERAL (SELECT o.event_type, o.payload, o.occurred_at FROM events.outbox o
                  WHERE o.id = ANY (ARRAY[w.outbox_id]) ORDER BY o.id OFFSET 0) e
    WHERE w.retry_count > 0 OR num_nonnulls(w.last_error) = 1 OR w.next_retry_at = 'infinity'
    UNION ALL
    -- The event's own row has a failure too, unless it is the mirror.
    SELECT e.id, e.aggregate_type, e.aggregate_id, e.event_type, e.payload, e.occurred_at,
           e.retry_count, e.last_error, e.next_retry_at,
           (SELECT min(s.name) FROM events.outbox_subscriber s
            WHERE s.since = 'infinity' AND s.missing_since IS NULL
              AND e.event_type LIKE ANY (s.patterns)
              AND NOT EXISTS (SELECT FROM events.outbox_bit(s.name, e.id))
            HAVING count(*) = 1)
    FROM (SELECT * FROM events.outbox o
          WHERE o.published_at IS NULL AND o.next_retry_at
              BETWEEN (SELECT '-infinity'::timestamptz) AND (SELECT 'infinity'::timestamptz)
          ORDER BY o.next_retry_at OFFSET 0) e
    WHERE (SELECT max(s.since) < 'infinity' FROM events.outbox_subscriber s) IS NOT TRUE
$$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_record_subscription(subscriber_name TEXT) RETURNS VOID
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
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_keep_retry_count() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RAISE EXCEPTION 'events.outbox: retry_count of event % would fall from % to %; it never falls',
        OLD.id, OLD.retry_count, NEW.retry_count
        USING ERRCODE = 'check_violation',
              HINT = 'To retry an event, run outbox events retry or outbox dead retry.';
END
$$;
-- +goose StatementEnd

-- Operators' commands wait from here on, so dead letters and the log stay as they are.
-- Adopted dead letters become owed rows, unless the columns belong to a row reader.
-- +goose StatementBegin
DO $$
BEGIN
    LOCK TABLE events.outbox_action IN SHARE MODE;
    PERFORM FROM events.outbox_subscriber s -- none of these may become a row reader meanwhile
    WHERE s.group_name = '' AND s.since < 'infinity' AND s.missing_since IS NULL FOR SHARE;
    IF (SELECT max(s.since) < 'infinity' FROM events.outbox_subscriber s) THEN
        INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward,
                                        retry_count, last_error, next_retry_at)
        SELECT e.id,
               CASE WHEN e.last_error LIKE 'no subscriber for event %' THEN ''
                    ELSE 'own-poller' END,
               e.aggregate_type, e.aggregate_id, false, COALESCE(e.retry_count, 0), e.last_error,
               'infinity'
        FROM events.outbox e
        WHERE e.published_at IS NULL AND e.next_retry_at = 'infinity'
          AND (NOT EXISTS (SELECT FROM events.outbox_owed w WHERE w.outbox_id = e.id)
               OR e.id <= (SELECT m.adopted_up_to FROM events.outbox_meta m))
        ON CONFLICT DO NOTHING;
        PERFORM events.outbox_mirror(ARRAY(
            SELECT w.outbox_id FROM events.outbox_owed w WHERE w.next_retry_at = 'infinity'
            UNION ALL
            SELECT e.id FROM events.outbox e
            WHERE e.published_at IS NULL AND e.next_retry_at = 'infinity'));
    END IF;
END
$$;
-- +goose StatementEnd

-- 6. What operators have stopped. pg_restore --clean with an older backup leaves these tables.
DROP TABLE IF EXISTS events.outbox_stopped, events.outbox_hold;

CREATE TABLE events.outbox_stopped (
    outbox_id   BIGINT NOT NULL,
    subscriber  TEXT NOT NULL,
    state       TEXT NOT NULL,
    action      UUID NOT NULL,  -- in outbox_action
    PRIMARY KEY (outbox_id, subscriber)
);

CREATE INDEX outbox_stopped_action_idx
ON events.outbox_stopped (action);

CREATE TABLE events.outbox_hold (
    id          UUID NOT NULL,
    subscriber  TEXT NOT NULL,
    expires_at  TIMESTAMPTZ NOT NULL,
    noticed     BIGINT NOT NULL DEFAULT 0,        -- the partitions whose workers have seen the hold
    running     BIGINT[] NOT NULL DEFAULT '{}',   -- the events that they have in flight
    PRIMARY KEY (id, subscriber)
);

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_stop(subscriber_name TEXT, event_id BIGINT)
RETURNS TABLE (state TEXT, action UUID)
LANGUAGE sql STABLE
AS $$
    SELECT own.state, own.action
    FROM (SELECT t.state, t.action FROM events.outbox_stopped t
          WHERE t.outbox_id = ANY (ARRAY[event_id]) AND t.subscriber || '' IN (subscriber_name, '')
          ORDER BY t.outbox_id DESC, t.subscriber DESC LIMIT 1) own
    WHERE own.state <> 'spared'
$$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_clear_marks() RETURNS TRIGGER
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
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_assign_request() RETURNS TRIGGER
LANGUAGE plpgsql STABLE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_sort = off SET jit = off
AS $$
BEGIN
    IF TG_RELID = to_regclass('events.outbox_owed') THEN
        NEW.request := COALESCE((
            SELECT w.request FROM events.outbox_owed w
            WHERE w.subscriber = ANY (ARRAY[NEW.subscriber]) AND w.onward
              AND isfinite(w.next_retry_at)
            ORDER BY w.subscriber, w.outbox_id LIMIT 1), md5(now()::text)::uuid);
    END IF;
    RETURN NEW;
END
$$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION events.outbox_assign_request() FROM PUBLIC;

-- Stores the stops and the requests of the actions that earlier releases have only logged. In
-- doubt, a delivery is stopped, and is no request. Workers need not wait for the first part.
-- `outbox migrate up` repeats this definition, for the actions that follow the migration.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_convert_log(stops BOOLEAN, requests BOOLEAN)
RETURNS VOID
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
    -- Alone, the first part fills a new table, so it also reads the actions that an interrupted run
    -- has stored. The column `stored` may not exist then, and so is read from JSON.
    IF NOT EXISTS (SELECT FROM events.outbox_action a
                   WHERE NOT (requests AND to_jsonb(a) @> '{"stored": true}'))
    THEN
        RETURN;
    END IF;
    PERFORM pg_advisory_xact_lock(x'726f7374'::int, 0); -- "rost": no deploy runs meanwhile

    -- A record names a subscriber as it was called at that time. An empty name means the unnamed
    -- group, or the whole event if that group lacked the type. If the subscriber has since lost the
    -- type, the record also applies to those that have got it later.
    IF stops THEN
        WITH
        history AS MATERIALIZED (
            SELECT h.*, ARRAY(
                SELECT replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'), '*', '%')
                FROM unnest(COALESCE(h.types, '{*}')) t (name)) AS patterns,
                CASE WHEN row_number() OVER w > 1 OR h.types = '{}' THEN h.recorded_at
                     ELSE '-infinity' END AS began,
                lead(h.recorded_at, 1, 'infinity') OVER w AS ended
            FROM events.outbox_subscription h
            WHERE h.forgotten_at IS NULL AND h.subscriber <> 'own-poller'
            WINDOW w AS (PARTITION BY h.subscriber ORDER BY h.recorded_at)),
        kinds AS MATERIALIZED (
            SELECT a.id, a.verb, a.done_at, a.about, d.name, e.event_type, array_agg(e.id) AS ids,
                   EXISTS (SELECT FROM events.outbox_action b
                           WHERE b.id = a.id AND b.verb = 'withdraw-all') AS everyone
            FROM events.outbox_action a
            CROSS JOIN unnest(a.outbox_ids, a.subscribers) d (id, name)
            JOIN events.outbox e ON e.id = d.id
            WHERE NOT (requests AND to_jsonb(a) @> '{"stored": true}')
              AND a.verb IN ('pass', 'discard', 'retry', 'resend', 'restore', 'end')
            GROUP BY a.id, a.done_at, d.name, e.event_type),
        records AS (
            SELECT k.id, k.verb, k.done_at, k.about, holder.name, holder.spared,
                   unnest(k.ids) AS outbox_id
            FROM kinds k
            CROSS JOIN LATERAL (
                SELECT COALESCE(array_agg(h.subscriber),
                                ARRAY[COALESCE(NULLIF(k.name, 'own-poller'), '')])
                FROM history h
                WHERE k.done_at >= h.began AND k.done_at < h.ended AND (h.name = k.name
                    OR k.name = '' AND h.group_name = '' AND k.event_type LIKE ANY (h.patterns))
            ) named (names)
            CROSS JOIN LATERAL (
                SELECT n.name, false FROM unnest(named.names) n (name)
                UNION
                SELECT '', false WHERE k.everyone OR k.verb IN ('retry', 'resend', 'restore')
                UNION
                SELECT s.name, had.type FROM events.outbox_subscriber s, LATERAL (
                    SELECT EXISTS (SELECT FROM history h
                                   WHERE h.subscriber = s.name AND h.began <= k.done_at
                                     AND k.event_type LIKE ANY (h.patterns))) had (type)
                WHERE s.name <> ALL (named.names) AND s.types IS NOT NULL AND CASE
                    WHEN had.type THEN k.verb = 'pass' AND (k.everyone OR '' = ANY (named.names))
                    ELSE k.event_type LIKE ANY (s.patterns) AND NOT EXISTS (
                        SELECT FROM events.outbox_subscriber g
                        WHERE g.name = ANY (named.names) AND k.event_type LIKE ANY (g.patterns))
                END
            ) holder (name, spared)),
        -- An end cancels the resend before it.
        latest AS (
            SELECT r.outbox_id, r.name,
                   (array_agg(r.verb ORDER BY r.done_at DESC)
                    FILTER (WHERE NOT r.spared))[1] AS verb,
                   (array_agg(r.id ORDER BY r.spared, r.verb <> 'pass', r.done_at DESC))[1] AS id,
                   bool_or(r.verb = 'pass' AND r.about ~ '^replayed') AS ended_replay,
                   bool_or(r.verb IN ('pass', 'discard')) AS was_stopped
            FROM (SELECT *, lead(verb) OVER (PARTITION BY outbox_id, name ORDER BY done_at) AS next
                  FROM records) r
            WHERE r.verb <> 'end' AND (r.verb, r.next) IS DISTINCT FROM ('resend', 'end')
            GROUP BY 1, 2)
        INSERT INTO events.outbox_stopped (outbox_id, subscriber, state, action)
        SELECT l.outbox_id, l.name, CASE
                   WHEN (l.verb IN ('pass', 'discard')) IS NOT TRUE THEN 'spared'
                   WHEN w.next_retry_at = 'infinity' THEN 'dead'
                   WHEN l.ended_replay OR w.outbox_id IS NOT NULL THEN 'spared'
                   WHEN l.verb = 'discard' THEN 'discarded'
                   WHEN NOT EXISTS (SELECT FROM events.outbox_bit(l.name, l.outbox_id))
                        AND NOT EXISTS (SELECT FROM events.outbox e, events.outbox_subscriber s
                                        WHERE e.id = l.outbox_id AND s.name = l.name
                                          AND e.published_at < s.since)
                   THEN 'dead'
                   ELSE 'barred' END,
               CASE WHEN l.verb = 'discard' AND t.state = 'dead' THEN t.action ELSE l.id END
        FROM latest l
        LEFT JOIN events.outbox_owed w ON w.outbox_id = l.outbox_id AND w.subscriber = l.name
        LEFT JOIN events.outbox_stopped t ON t.outbox_id = l.outbox_id AND t.subscriber = l.name
        WHERE CASE WHEN t.state IS NULL THEN l.was_stopped ELSE l.verb IS NOT NULL END
        ON CONFLICT (outbox_id, subscriber)
        DO UPDATE SET state = EXCLUDED.state, action = EXCLUDED.action;
    END IF;
    IF NOT requests THEN
        RETURN;
    END IF;

    WITH
    logged AS MATERIALIZED (
        SELECT a.id, a.done_at, a.verb, d.id AS outbox_id, h.subscriber
        FROM events.outbox_action a
        CROSS JOIN unnest(a.outbox_ids, a.subscribers) d (id, name)
        JOIN (SELECT DISTINCT ON (g.name) g.* FROM events.outbox_subscription g
              WHERE g.forgotten_at IS NULL ORDER BY g.name, g.recorded_at DESC) h ON h.name = d.name
        WHERE NOT a.stored AND (a.verb IN ('resend', 'end') OR a.about ~ '^replayed')),
    -- replays: each with the last record of the subscriber's progress before it.
    replays AS MATERIALIZED (
        SELECT DISTINCT ON (a.id) a.id, a.done_at, h.subscriber, h.recorded_at, h.published_from,
               h.unread + h.maybe_unread AS unread, h.owed + h.unclaimed AS owed, ARRAY(
                   SELECT replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'), '*', '%')
                   FROM unnest(COALESCE(h.types, '{*}')) t (name)) AS patterns
        FROM events.outbox_action a
        JOIN events.outbox_subscription n ON n.name = a.about AND n.forgotten_at IS NULL
        JOIN events.outbox_subscription h ON h.subscriber = n.subscriber AND h.forgotten_at IS NULL
        WHERE NOT a.stored AND a.verb = 'replay' AND h.published_from < 'infinity'
        ORDER BY a.id, a.done_at, h.recorded_at > a.done_at, h.recorded_at DESC),
    latest AS MATERIALIZED (
        SELECT DISTINCT ON (l.outbox_id, l.subscriber) l.* FROM logged l
        ORDER BY l.outbox_id, l.subscriber, l.done_at DESC),
    requested AS (
        UPDATE events.outbox_owed w SET request = found.id
        FROM (SELECT o.outbox_id, o.subscriber, COALESCE(
                  CASE WHEN l.verb = 'pass' OR l.verb = 'resend' AND t.state IS NULL THEN l.id END,
                  (SELECT r.id FROM replays r, events.outbox e
                   WHERE r.subscriber = o.subscriber AND e.id = o.outbox_id AND t.state IS NULL
                     AND e.event_type LIKE ANY (r.patterns) AND NOT e.id <@ r.owed
                     AND (NOT e.id <@ r.unread OR e.published_at < r.published_from
                          OR o.last_error IS NULL AND o.next_retry_at > r.recorded_at
                             AND EXISTS (SELECT FROM events.outbox_bit(o.subscriber, e.id)))
                   ORDER BY r.done_at DESC LIMIT 1),
                  CASE WHEN o.onward AND o.last_error IS NULL OR EXISTS (
                      SELECT FROM events.outbox_subscription h
                      WHERE h.subscriber = o.subscriber AND h.forgotten_at IS NULL
                        AND o.outbox_id <@ h.owed AND o.outbox_id <@ h.inherited)
                  THEN md5(now()::text)::uuid END) AS id
              FROM events.outbox_owed o
              LEFT JOIN latest l USING (outbox_id, subscriber)
              LEFT JOIN events.outbox_stopped t USING (outbox_id, subscriber)
              WHERE o.request IS NULL AND EXISTS (SELECT FROM replays UNION ALL SELECT FROM logged)
              OFFSET 0) found
        WHERE found.id IS NOT NULL
          AND w.outbox_id = found.outbox_id AND w.subscriber = found.subscriber),
    served AS (
        UPDATE events.outbox_mark m SET served = COALESCE(m.served | b.bits, b.bits) & m.bits
        FROM (SELECT l.subscriber, l.outbox_id >> 10 AS block,
                     bit_or(set_bit(0::bit(1024), (l.outbox_id & 1023)::int, 1)) AS bits
              FROM latest l LEFT JOIN events.outbox_owed w USING (outbox_id, subscriber)
              WHERE l.verb = 'resend' AND w.onward IS NULL
                AND NOT EXISTS (SELECT FROM events.outbox_stop(l.subscriber, l.outbox_id))
              GROUP BY 1, 2) b
        WHERE m.subscriber = b.subscriber AND m.block = b.block)
    -- The history has listed requests as first deliveries, and does not say what a replay has sent.
    UPDATE events.outbox_subscription h
    SET owed = h.owed - doubtful.listed,
        maybe_owed = h.maybe_owed + doubtful.ids,
        inherited = h.inherited + h.ceded * doubtful.ids
    FROM (SELECT u.subscriber, min(u.at) AS since, range_agg(u.ids) AS ids,
                 COALESCE(range_agg(u.ids) FILTER (WHERE NOT lower_inf(u.ids)), '{}') AS listed
          FROM (SELECT l.subscriber, l.done_at AS at,
                       int8range(l.outbox_id, NULLIF(l.outbox_id, 9223372036854775807), '[]') AS ids
                FROM logged l
                UNION ALL
                SELECT r.subscriber, r.recorded_at, int8range(NULL, (
                    SELECT LEAST(max(e.id), 9223372036854775806) FROM events.outbox e), '(]')
                FROM replays r) u
          GROUP BY 1) doubtful
    WHERE h.subscriber = doubtful.subscriber AND h.forgotten_at IS NULL
      AND h.recorded_at >= doubtful.since;

    UPDATE events.outbox_owed w SET stopped_type = NULL
    WHERE w.stopped_type IS NOT NULL AND (w.next_retry_at < 'infinity'
        OR NOT EXISTS (SELECT FROM events.outbox_stop(w.subscriber, w.outbox_id)));
    UPDATE events.outbox_action a SET stored = true WHERE NOT a.stored;
END
$$;
-- +goose StatementEnd

-- A role may do with the new objects what it may do with owed rows and bits.
-- +goose StatementBegin
DO $$
DECLARE
    statement TEXT;
BEGIN
    FOR statement IN
        SELECT format('GRANT %s ON %s TO %s%s', a.privilege_type, o.objects,
                      CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END,
                      CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END)
        FROM (SELECT c.relacl, 'events.outbox_stopped, events.outbox_hold'
              FROM pg_catalog.pg_class c WHERE c.oid = 'events.outbox_owed'::regclass
              UNION ALL
              SELECT p.proacl, 'FUNCTION events.outbox_stop'
              FROM pg_catalog.pg_proc p WHERE p.oid = 'events.outbox_bit'::regproc
             ) o (acl, objects), aclexplode(o.acl) a
    LOOP
        EXECUTE statement;
    END LOOP;
END
$$;
-- +goose StatementEnd

-- +goose StatementBegin
DO $$
BEGIN
    PERFORM events.outbox_convert_log(stops => true, requests => false);
END
$$;
-- +goose StatementEnd

-- 7. The new columns and triggers of the workers' tables, the mirror of retries, and the requests.
--
-- Other sessions lock these tables in any order, so each try gets all locks or releases them.
-- +goose StatementBegin
DO $$
BEGIN
    -- Only vacuum conflicts with this lock, and autovacuum gives way after a second.
    SET LOCAL lock_timeout = '2s';
    LOCK TABLE events.outbox, events.outbox_scheduled IN SHARE UPDATE EXCLUSIVE MODE;
    FOR try IN 1..10 LOOP
        BEGIN
            SET LOCAL lock_timeout = '400ms'; -- for the running transactional handlers
            LOCK TABLE events.outbox_owed, events.outbox_mark IN ACCESS EXCLUSIVE MODE;
            SET LOCAL lock_timeout = '40ms';
            LOCK TABLE events.outbox_subscriber IN SHARE ROW EXCLUSIVE MODE;
            LOCK TABLE events.outbox_action, events.outbox_subscription IN ACCESS EXCLUSIVE MODE;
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

ALTER TABLE events.outbox_action ADD COLUMN IF NOT EXISTS stored BOOLEAN NOT NULL DEFAULT false;
ALTER TABLE events.outbox_owed ADD COLUMN IF NOT EXISTS request UUID,
    ADD COLUMN IF NOT EXISTS stopped_type TEXT;
CREATE INDEX IF NOT EXISTS outbox_owed_dead_idx
ON events.outbox_owed (COALESCE(stopped_type, ''), subscriber, outbox_id)
WHERE next_retry_at = 'infinity' AND COALESCE(stopped_type, '') >= '';
ALTER TABLE events.outbox_mark ADD COLUMN IF NOT EXISTS served BIT(1024);
ALTER TABLE events.outbox_subscription
ADD COLUMN IF NOT EXISTS served INT8MULTIRANGE NOT NULL DEFAULT '{}';

CREATE OR REPLACE TRIGGER outbox_follow_failure
AFTER INSERT ON events.outbox_owed
REFERENCING NEW TABLE AS changed
FOR EACH STATEMENT
EXECUTE FUNCTION events.outbox_follow_failure();

CREATE OR REPLACE TRIGGER outbox_follow_changed_failure
AFTER UPDATE ON events.outbox_owed
REFERENCING OLD TABLE AS former NEW TABLE AS changed
FOR EACH STATEMENT
EXECUTE FUNCTION events.outbox_follow_failure();

CREATE OR REPLACE TRIGGER outbox_follow_ended_failure
AFTER DELETE ON events.outbox_owed
REFERENCING OLD TABLE AS changed
FOR EACH STATEMENT
WHEN (pg_trigger_depth() = 0) -- not for the cascade of a deleted event
EXECUTE FUNCTION events.outbox_follow_failure();

CREATE OR REPLACE TRIGGER outbox_hand_over_columns
BEFORE INSERT OR UPDATE OF since OR DELETE ON events.outbox_subscriber
FOR EACH ROW
EXECUTE FUNCTION events.outbox_hand_over_columns();

-- The retry columns lack the retries, and the dead letters that workers have made meanwhile.
-- +goose StatementBegin
DO $$
BEGIN
    IF (SELECT max(s.since) < 'infinity' FROM events.outbox_subscriber s) THEN
        PERFORM events.outbox_mirror(ARRAY(
            SELECT e.id FROM events.outbox_owed w JOIN events.outbox e ON e.id = w.outbox_id
            WHERE e.published_at IS NULL AND e.next_retry_at IS NULL
            UNION ALL
            SELECT e.id FROM events.outbox e
            WHERE e.published_at IS NULL AND e.next_retry_at < 'infinity'));
    END IF;
END
$$;
-- +goose StatementEnd

CREATE OR REPLACE TRIGGER outbox_assign_request
BEFORE INSERT ON events.outbox_owed
FOR EACH ROW
WHEN (NEW.request IS NULL AND NEW.last_error IS NULL AND current_query() ~ 'name: ExpandOnward')
EXECUTE FUNCTION events.outbox_assign_request();

-- +goose StatementBegin
DO $$
BEGIN
    PERFORM events.outbox_convert_log(stops => false, requests => true);
END
$$;
-- +goose StatementEnd
DROP FUNCTION events.outbox_convert_log;

-- 8. The order of commits, and the keys of scheduled events. db/schema explains these objects.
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

-- 9. The triggers of the publishers' tables. This is one statement, so that psql applies all of it
-- or nothing.
--
-- Publishers lock the two tables in any order. So each try gets both locks or releases them within
-- a second, before PostgreSQL would end a publisher for a deadlock. A writer that already waits for
-- this transaction has less time left, so no try queues behind one.
-- +goose StatementBegin
DO $$
DECLARE
    last_try BOOLEAN;
BEGIN
    SET LOCAL lock_timeout = '2s'; -- in psql, the lock against vacuum has ended with its statement
    LOCK TABLE events.outbox, events.outbox_scheduled IN SHARE UPDATE EXCLUSIVE MODE;
    FOR try IN 1..20 LOOP
        BEGIN
            last_try := try = 20;
            IF EXISTS (
                WITH RECURSIVE waiting (pid) AS (
                    SELECT pg_backend_pid()
                    UNION
                    SELECT l.pid FROM pg_locks l, waiting w
                    WHERE NOT l.granted AND w.pid = ANY (pg_blocking_pids(l.pid)))
                SELECT FROM waiting JOIN pg_locks l USING (pid)
                WHERE pid <> pg_backend_pid() AND l.mode = 'RowExclusiveLock'
                  AND l.relation = ANY ('{events.outbox, events.outbox_scheduled}'::regclass[]))
            THEN
                RAISE lock_not_available USING MESSAGE =
                    'a transaction that writes events waits for this migration: stop the workers';
            END IF;
            last_try := true; -- a long transaction must not make publishers wait many times
            SET LOCAL lock_timeout = '800ms';
            LOCK TABLE events.outbox IN SHARE ROW EXCLUSIVE MODE;
            last_try := try = 20;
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

    CREATE TRIGGER outbox_note_publish
    BEFORE INSERT ON events.outbox
    FOR EACH ROW
    EXECUTE FUNCTION events.outbox_note_publish();

    CREATE TRIGGER outbox_refuse_key
    AFTER UPDATE OF event_type ON events.outbox_scheduled
    FOR EACH ROW
    WHEN (NEW.event_type <> OLD.event_type
          AND (NEW.aggregate_type <> OLD.aggregate_type OR NEW.aggregate_id <> OLD.aggregate_id))
    EXECUTE FUNCTION events.outbox_refuse_key();

    CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
    LANGUAGE sql STABLE PARALLEL SAFE
    AS 'SELECT 29';
END
$$;
-- +goose StatementEnd
SET LOCAL lock_timeout = '1s';

-- +goose Down
-- Schema 28 can read all converted state.
SET LOCAL lock_timeout = '300ms';

-- The unnamed group's subscribers become row readers, unless they lack a published event. This
-- reads the table, so it precedes the locks that stop publishers.
UPDATE events.outbox_subscriber s SET since = 'infinity'
WHERE s.group_name = '' AND s.since < 'infinity' AND s.missing_since IS NULL AND NOT EXISTS (
    SELECT FROM events.outbox e
    LEFT JOIN events.outbox_mark m ON m.subscriber = s.name AND m.block = e.id >> 10
    WHERE e.published_at >= s.since AND e.event_type LIKE ANY (s.patterns)
      AND get_bit(m.bits, (e.id & 1023)::int) IS DISTINCT FROM 1);

-- Other sessions lock these tables in any order, so each try gets all locks or releases them. The
-- publishers' tables come after the work on the data. As in part 9, no try queues behind a session
-- that waits for this one.
-- +goose StatementBegin
DO $$
DECLARE
    mover TEXT := pg_get_functiondef('events.outbox_move_due'::regproc);
    last_try BOOLEAN;
BEGIN
    FOR try IN 1..30 LOOP
        BEGIN
            last_try := try = 30;
            SET LOCAL lock_timeout = '40ms';
            LOCK TABLE events.outbox_owed, events.outbox_subscriber, events.outbox_mark,
                events.outbox_action, events.outbox_subscription IN ACCESS EXCLUSIVE MODE;

            -- The mirror ends, and adopted dead letters are stored in their rows again.
            DROP FUNCTION events.outbox_follow_failure, events.outbox_hand_over_columns,
                events.outbox_mirror CASCADE;
            DELETE FROM events.outbox_group WHERE name = '';
            IF (SELECT max(s.since) < 'infinity' FROM events.outbox_subscriber s) THEN
                WITH adopted AS (DELETE FROM events.outbox_owed w WHERE w.subscriber = 'own-poller'
                                 RETURNING w.outbox_id)
                UPDATE events.outbox e SET next_retry_at = NULL
                WHERE e.published_at IS NULL AND e.next_retry_at IS NOT NULL
                  AND e.id NOT IN (SELECT a.outbox_id FROM adopted a);
            END IF;

            IF EXISTS (SELECT FROM pg_locks l
                       WHERE NOT l.granted AND pg_backend_pid() = ANY (pg_blocking_pids(l.pid)))
            THEN
                RAISE lock_not_available USING MESSAGE =
                    'another session waits for this rollback: stop the workers';
            END IF;
            last_try := true; -- a long transaction must not make publishers wait many times
            SET LOCAL lock_timeout = '600ms';
            LOCK TABLE events.outbox IN ACCESS EXCLUSIVE MODE;
            last_try := try = 30;
            SET LOCAL lock_timeout = '40ms';
            LOCK TABLE events.outbox_scheduled IN ACCESS EXCLUSIVE MODE;
            EXIT;
        EXCEPTION WHEN lock_not_available THEN
            IF last_try THEN
                RAISE;
            END IF;
            PERFORM pg_sleep(0.1);
        END;
    END LOOP;
    SET LOCAL lock_timeout = '300ms';
    mover := regexp_replace(mover, 'IF moved > 0 THEN[^;]*;[^;]*;[^;]*;', '');
    EXECUTE regexp_replace(mover, 'CASE WHEN SQLSTATE[^;]*END,', 'left(SQLERRM, 1000),');
END
$$;
-- +goose StatementEnd

-- Schema 28 reads stops and requests from the log.
DROP FUNCTION events.outbox_assign_request, events.outbox_stop CASCADE;
DROP TABLE events.outbox_stopped, events.outbox_hold;
ALTER TABLE events.outbox_owed DROP COLUMN request, DROP COLUMN stopped_type;
ALTER TABLE events.outbox_subscription DROP COLUMN served;
ALTER TABLE events.outbox_mark DROP COLUMN served;
ALTER TABLE events.outbox_action DROP COLUMN stored;

-- The functions of schema 28.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_clear_marks() RETURNS TRIGGER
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
            UPDATE events.outbox_mark m SET bits = m.bits & ~b.bits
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
    RETURN NULL;
END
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
            WHERE o.delay_us <> -2 OR o.place IS NOT NULL
        LOOP
            IF r.delay_us = -2 THEN
                DELETE FROM events.outbox_owed w
                WHERE w.ctid = r.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward
                  AND (r.old_count BETWEEN 0 AND w.retry_count OR EXISTS (
                      SELECT FROM events.outbox_receipt c
                      WHERE c.outbox_id = r.id AND c.subscriber = r.name));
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
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_complete(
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
                           WHERE s.name = subscriber_name AND s.group_name <> ''))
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
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_scan(
    subscriber_name TEXT, ids INT8MULTIRANGE, only_unpublished BOOLEAN, most INTEGER,
    OUT unmarked BIGINT[], OUT reached BIGINT)
LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan SET random_page_cost = 0
AS $$
DECLARE
    block_cost CONSTANT INTEGER := 32;
        -- in rows, for finding a block; four times as much for reading it
    named BOOLEAN;
    since TIMESTAMPTZ;
    from_id BIGINT;
    to_id BIGINT;
    bits BIT(1024);
    scanned INTEGER;
    lacking BIGINT[];
BEGIN
    SELECT s.group_name <> '', s.since INTO named, since FROM events.outbox_subscriber s
    WHERE s.name = subscriber_name;
    unmarked := '{}';
    IF only_unpublished OR named IS NOT TRUE THEN
        SELECT CASE WHEN count(*) = most THEN max(page.id) END,
               COALESCE(array_agg(page.id) FILTER (
                   WHERE (named OR page.next_retry_at IS DISTINCT FROM 'infinity')
                     AND NOT EXISTS (SELECT FROM events.outbox_bit(subscriber_name, page.id))),
                   '{}')
        INTO reached, unmarked
        FROM (SELECT e.id, e.next_retry_at
              FROM events.outbox_ranges(ids) r,
                   LATERAL (SELECT u.id, u.next_retry_at FROM events.outbox u
                            WHERE u.published_at IS NULL AND u.id BETWEEN r.first_id AND r.last_id
                            ORDER BY u.id OFFSET 0) e
              LIMIT most) page;
        RETURN;
    END IF;

    FOR from_id, to_id IN SELECT r.first_id, r.last_id FROM events.outbox_ranges(ids) r LOOP
        LOOP
            SELECT e.id INTO from_id FROM events.outbox e
            WHERE e.id BETWEEN from_id AND to_id ORDER BY e.id LIMIT 1;
            EXIT WHEN NOT FOUND;
            reached := LEAST(from_id | 1023, to_id);
            bits := COALESCE((SELECT m.bits FROM events.outbox_mark m
                              WHERE m.subscriber = subscriber_name AND m.block = from_id >> 10),
                             0::bit(1024));
            most := most - block_cost;
            IF bit_count(bits) < 1024 THEN
                SELECT count(*),
                       array_agg(page.id) FILTER (WHERE get_bit(bits, (page.id & 1023)::int) = 0)
                INTO scanned, lacking
                FROM (SELECT e.id FROM events.outbox e
                      WHERE e.id BETWEEN from_id AND reached ORDER BY e.id OFFSET 0) page;
                IF lacking IS NOT NULL AND since > '-infinity' THEN
                    -- only this reads the table, and not just its index
                    lacking := ARRAY(SELECT e.id FROM events.outbox e
                                     WHERE e.id BETWEEN from_id AND reached
                                       AND COALESCE(e.published_at, 'infinity') >= since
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
            WHERE published_at IS NULL AND retry_count >= 10
              AND next_retry_at IS DISTINCT FROM 'infinity';
            UPDATE events.outbox_meta SET adopted_up_to = (SELECT max(e.id) FROM events.outbox e)
            WHERE singleton;
        END IF;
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
               CASE NEW.group_name WHEN '' THEN now() ELSE NEW.since END
        FROM events.outbox_ranges(events.outbox_checkpoint(NEW.name)) r,
             events.outbox_unmarked(NEW.name, r.first_id, r.last_id, 2147483647) u;
    END IF;
    RETURN NULL;
END
$$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_failed() RETURNS TABLE (
    id BIGINT, aggregate_type TEXT, aggregate_id UUID, event_type TEXT, payload JSONB,
    occurred_at TIMESTAMPTZ, retry_count INTEGER, last_error TEXT, next_retry_at TIMESTAMPTZ,
    subscriber TEXT)
LANGUAGE sql STABLE
AS $$
    SELECT w.outbox_id, w.aggregate_type, w.aggregate_id, e.event_type, e.payload, e.occurred_at,
           w.retry_count, w.last_error, w.next_retry_at, w.subscriber
    FROM events.outbox_owed w,
         LATERAL (SELECT o.event_type, o.payload, o.occurred_at FROM events.outbox o
                  WHERE o.id = ANY (ARRAY[w.outbox_id]) ORDER BY o.id OFFSET 0) e
    WHERE w.retry_count > 0 OR num_nonnulls(w.last_error) = 1 OR w.next_retry_at = 'infinity'
    UNION ALL
    -- A failure in the event's own row belongs to the unnamed group.
    SELECT e.id, e.aggregate_type, e.aggregate_id, e.event_type, e.payload, e.occurred_at,
           e.retry_count, e.last_error, e.next_retry_at,
           (SELECT min(s.name) FROM events.outbox_subscriber s
            WHERE s.group_name = '' AND s.missing_since IS NULL
              AND e.event_type LIKE ANY (s.patterns)
              AND NOT EXISTS (SELECT FROM events.outbox_bit(s.name, e.id))
            HAVING count(*) = 1)
    FROM (SELECT * FROM events.outbox o
          WHERE o.published_at IS NULL AND o.next_retry_at
              BETWEEN (SELECT '-infinity'::timestamptz) AND (SELECT 'infinity'::timestamptz)
          ORDER BY o.next_retry_at OFFSET 0) e
$$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_record_subscription(subscriber_name TEXT) RETURNS VOID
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

    IF s.group_name <> '' THEN
        searched := events.outbox_checkpoint(s.name);
    ELSIF s.since = 'infinity' THEN -- below the first unpublished event, published_at alone decides
        searched := int8multirange(int8range(
            COALESCE((SELECT e.id FROM events.outbox e
                      WHERE e.published_at IS NULL ORDER BY e.id LIMIT 1), newest),
            NULL));
        unread_ids := '{(,)}' - searched;
    ELSE
        searched := '{(,)}';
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

    -- An onward row asks for later events of whatever types the subscriber has when it is expanded.
    SELECT COALESCE(range_agg(int8range(w.outbox_id, NULLIF(w.outbox_id, highest), '[]'))
                    FILTER (WHERE NOT w.onward), '{}'),
           CASE WHEN count(*) = most OR bool_or(w.onward) THEN '{(,)}' ELSE '{}' END::int8multirange
    INTO owed_ids, maybe_owed_ids
    FROM (SELECT o.outbox_id, o.onward FROM events.outbox_owed o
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
        CASE s.group_name WHEN '' THEN LEAST(s.since, now()) ELSE s.since END,
        unread_ids, maybe_unread_ids, owed_ids, maybe_owed_ids, unclaimed_ids);
END
$$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_keep_retry_count() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RAISE EXCEPTION 'events.outbox: retry_count of event % would fall from % to %; it never falls',
        OLD.id, OLD.retry_count, NEW.retry_count
        USING ERRCODE = 'check_violation',
              HINT = 'Set next_retry_at to retry an event, and leave retry_count.';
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
