-- A deploy loses no event, and an adopted table keeps its poller and its dead letters.

-- +goose Up
SET LOCAL lock_timeout = '1s';

-- A period is a time in which a subscriber's workers skip types that a standby subscribes to. It
-- lasts until the subscriber's next period begins. An event belongs to the last period at whose
-- start it was unread: its id is in unread, and it had no published_at before published_from.
--
-- Nothing waits for a period: neither published_at nor the archive. The table has no foreign key,
-- because a standby can bring a subscriber that is not registered yet.
CREATE TABLE events.outbox_period (
    subscriber      TEXT NOT NULL,
    number          INTEGER NOT NULL,
    group_name      TEXT NOT NULL,
    since           TIMESTAMPTZ NOT NULL,
    served          TEXT[] NOT NULL,  -- the types whose events the subscriber got, or is owed
    awaited         TEXT[] NOT NULL,  -- the types that standbys asked for
    unread          INT8MULTIRANGE NOT NULL,
    published_from  TIMESTAMPTZ NOT NULL,
    PRIMARY KEY (subscriber, number)
);

-- The dead letters of an adopted table have ids up to this one. NULL: none is known.
ALTER TABLE events.outbox_meta ADD adopted_up_to BIGINT;

-- The adopted dead letters that a subscriber of a named group has passed. It gets them when an
-- operator retries them.
ALTER TABLE events.outbox_subscriber ADD withheld INT8MULTIRANGE NOT NULL DEFAULT '{}';

-- Follows the registration of subscribers. This is a trigger, because the worker that registers can
-- be of an earlier release.
--
-- A change of types ends the current period. A dropped type begins a period even if no standby has
-- asked for it: a replica with that type may be reconnecting, and asks afterwards.
--
-- A worker without a group takes over from the service's own poller, and reports it as missing.
-- That retires the poller.
-- +goose StatementBegin
CREATE FUNCTION events.outbox_follow_subscriber() RETURNS TRIGGER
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
REVOKE ALL ON FUNCTION events.outbox_follow_subscriber() FROM PUBLIC;

CREATE TRIGGER outbox_follow_subscriber
AFTER INSERT OR UPDATE OF types, missing_since OR DELETE ON events.outbox_subscriber
FOR EACH ROW
EXECUTE FUNCTION events.outbox_follow_subscriber();

-- Migration 00016 describes this function. A success can come late, from a worker that has lost its
-- ownership. Its receipt now stays if the event has become a dead letter meanwhile, or if the
-- subscriber has dropped the type. In both cases the subscriber can get the event again, and only
-- the receipt keeps a transactional handler from taking effect twice.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_settle(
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
                DELETE FROM events.outbox_receipt c
                WHERE c.outbox_id = r.id AND c.subscriber = r.name
                  AND NOT EXISTS (SELECT FROM events.outbox_owed w
                                  WHERE w.ctid = r.place AND w.subscriber || '' = c.subscriber AND NOT w.onward OFFSET 0)
                  AND NOT EXISTS (SELECT FROM events.outbox_subscriber s
                                  WHERE s.name = c.subscriber AND s.types IS NOT NULL AND NOT (
                                      SELECT e.event_type FROM events.outbox e WHERE e.id = ANY (ARRAY[r.id]) ORDER BY e.id
                                  ) LIKE ANY (ARRAY( -- s.patterns keeps a dropped type until the walk ends
                                      SELECT replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'), '*', '%')
                                      FROM unnest(s.types) t (name)
                                  )) OFFSET 0);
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

-- Until the first worker starts, all dead letters of an adopted table are adopted ones. If
-- migration 00001 found published rows, the service has a poller. That poller counts as the unnamed
-- group, so no named group sets published_at while it is registered.
UPDATE events.outbox_meta SET adopted_up_to = (SELECT max(e.id) FROM events.outbox e)
WHERE adopted AND NOT EXISTS (SELECT FROM events.outbox_subscriber);

INSERT INTO events.outbox_subscriber (name)
SELECT 'own-poller'
WHERE obj_description('events.outbox_meta'::regclass, 'pg_class') = 'events.outbox has a poller'
  AND NOT EXISTS (SELECT FROM events.outbox_subscriber);

COMMENT ON TABLE events.outbox_meta IS NULL;

-- Roles keep their jobs: a privilege on the subscribers brings the matching ones on the periods.
-- +goose StatementBegin
DO $$
DECLARE
    statement TEXT;
BEGIN
    FOR statement IN
        SELECT format('GRANT %s ON events.outbox_period TO %s%s', n.gets,
                      CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END,
                      CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END)
        FROM (VALUES
            ('SELECT', 'SELECT'),
            ('INSERT', 'INSERT'),
            ('UPDATE', 'UPDATE, DELETE'),
            ('TRUNCATE', 'TRUNCATE')
        ) n (has, gets)
        JOIN pg_catalog.pg_class c ON c.oid = 'events.outbox_subscriber'::regclass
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
AS 'SELECT 20';

-- +goose Down
-- The row of the service's own poller stays, since it has the same effect on earlier schemas.
SET LOCAL lock_timeout = '1s';

DROP FUNCTION events.outbox_follow_subscriber() CASCADE;
DROP TABLE events.outbox_period;
ALTER TABLE events.outbox_subscriber DROP withheld;
ALTER TABLE events.outbox_meta DROP adopted_up_to;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_settle(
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

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 19';
