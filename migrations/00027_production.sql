-- An operator can declare which Neon endpoint is production, and a wait for the gate that times out
-- no longer leaves it closed. The times of migrations get a time zone, and events.schedule with
-- attributes writes its row once. Receipts are written, fenced and deleted as sets. A view lists
-- the failed deliveries, and the hint for a skipped DELETE names `outbox dead discard`.

-- +goose Up
SET LOCAL lock_timeout = '1s';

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

CREATE OR REPLACE VIEW events.outbox_failures WITH (security_invoker = true) AS
SELECT id::bigint, aggregate_type::text, aggregate_id::uuid, event_type::text, payload::jsonb,
       occurred_at::timestamptz,
       NULL::timestamptz AS published_at,
       GREATEST(retry_count, CASE WHEN next_retry_at = 'infinity' THEN 10 END)::int AS retry_count,
       COALESCE(last_error, '')::text AS last_error,
       next_retry_at::timestamptz,
       COALESCE(subscriber, '')::text AS subscriber,
       (next_retry_at = 'infinity')::boolean AS dead
FROM events.outbox_failed();

-- A role that reads subscribers may use the view, which still needs its privileges on the tables.
-- +goose StatementBegin
DO $$
DECLARE
    statement TEXT;
BEGIN
    FOR statement IN
        SELECT format('GRANT %s TO %s%s', privilege,
                      CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END,
                      CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END)
        FROM pg_catalog.pg_class c, aclexplode(COALESCE(c.relacl, acldefault('r', c.relowner))) a,
             unnest(ARRAY['SELECT ON events.outbox_failures',
                          'EXECUTE ON FUNCTION events.outbox_failed']) AS privilege
        WHERE c.oid = 'events.outbox_subscriber'::regclass AND a.privilege_type = 'SELECT'
          AND pg_get_userbyid(a.grantee) <> current_user
    LOOP
        EXECUTE statement;
    END LOOP;
    IF EXISTS (SELECT FROM pg_catalog.pg_auth_members WHERE roleid = 'pg_read_all_data'::regrole)
    THEN
        GRANT EXECUTE ON FUNCTION events.outbox_failed TO pg_read_all_data;
    END IF;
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

ALTER TABLE events.outbox_meta ADD COLUMN IF NOT EXISTS production_endpoint TEXT;

-- Goose records its times without a zone. Existing ones are taken to be in this session's zone.
-- Older releases ignore the column, so the Down part keeps it.
ALTER TABLE IF EXISTS events.outbox_migrations
    ADD COLUMN IF NOT EXISTS time_zone TEXT DEFAULT current_setting('TimeZone');

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_close_gate() RETURNS BOOLEAN
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(1734440037, 'events.outbox'::regclass::oid::integer);
    PERFORM pg_advisory_lock(1734440037, 'events.outbox'::regclass::oid::integer);
    RETURN true;
EXCEPTION WHEN lock_not_available THEN
    RETURN false;
END
$$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.schedule(
    key TEXT, at TIMESTAMPTZ, aggregate_type ANYCOMPATIBLE, aggregate_id TEXT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL
) RETURNS TEXT
LANGUAGE plpgsql
AS $$
#variable_conflict use_column
DECLARE
    chosen CONSTANT TEXT COLLATE "default" := COALESCE(NULLIF(key, ''), gen_random_uuid()::text);
    kind CONSTANT TEXT COLLATE "C" := aggregate_type::text;
    about CONSTANT UUID := events.aggregate_id(kind, aggregate_id COLLATE "C");
    envelope CONSTANT JSONB := events.outbox_envelope(
        about, aggregate_id, data, version, correlation_id, causation_id, traceparent, attributes);
BEGIN
    IF (kind <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1) IS NOT TRUE THEN
        RAISE invalid_parameter_value USING MESSAGE = 'events.schedule needs an aggregate_type, '
            || 'an aggregate_id, an event_type and a version from 1 on';
    ELSIF (at >= '0001-01-01Z' AND at < '10000-01-01Z') IS NOT TRUE THEN
        RAISE invalid_parameter_value
        USING MESSAGE = 'events.schedule needs a time in the years 1 to 9999';
    ELSIF GREATEST(octet_length(key), octet_length(kind), octet_length(event_type)) > 2048 THEN
        RAISE invalid_parameter_value USING MESSAGE =
            'events.schedule takes at most 2048 bytes as key, aggregate_type or event_type';
    END IF;
    INSERT INTO events.outbox_scheduled
        (key, due_at, aggregate_type, aggregate_id, event_type, payload)
    VALUES (chosen, at, kind, about, schedule.event_type, envelope)
    ON CONFLICT (key) DO UPDATE
    SET due_at = at, aggregate_type = kind, aggregate_id = about,
        event_type = schedule.event_type, payload = envelope,
        scheduled_at = DEFAULT, retry_at = NULL, last_error = NULL;
    RETURN chosen;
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
CREATE OR REPLACE FUNCTION events.outbox_fence_receipt() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    token TEXT := current_setting('outbox.registration', true);
    passed BOOLEAN;
BEGIN
    IF token <> '' AND TG_RELID = to_regclass('events.outbox_receipt') THEN
        passed := events.outbox_fence(NEW.subscriber, token::bigint); -- PERFORM would run a query
        token := set_config('outbox.registration', '', true);
    END IF;
    RETURN NULL;
END
$$;
-- +goose StatementEnd

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 27';

-- +goose Down
SET LOCAL lock_timeout = '300ms';

DROP VIEW events.outbox_failures;
DROP FUNCTION events.outbox_failed;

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

ALTER TABLE events.outbox_meta DROP production_endpoint;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.outbox_close_gate() RETURNS BOOLEAN
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
BEGIN
    PERFORM pg_advisory_lock(1734440037, 'events.outbox'::regclass::oid::integer);
    RETURN true;
EXCEPTION WHEN lock_not_available THEN
    RETURN false;
END
$$;
-- +goose StatementEnd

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

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 26';
