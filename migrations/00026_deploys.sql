-- A deploy gives no event up and repeats none: a dropped type waits, a moved type takes its
-- progress along, and a worker of a replaced release can no longer write.

-- +goose Up
-- Handlers lock the receipts before the subscribers, and workers do the opposite. But a worker that
-- deletes receipts locks owed rows first, so it is stopped there. Each try gets all locks or
-- releases them within a second, before PostgreSQL would end another session for a deadlock.
-- +goose StatementBegin
DO $$
BEGIN
    -- Only vacuum conflicts with this lock, and autovacuum gives way after a second.
    SET LOCAL lock_timeout = '2s';
    LOCK TABLE events.outbox_owed, events.outbox_receipt, events.outbox_subscriber,
        events.outbox_subscription, events.outbox_period IN SHARE UPDATE EXCLUSIVE MODE;
    FOR try IN 1..10 LOOP
        BEGIN
            SET LOCAL lock_timeout = '150ms';
            LOCK TABLE events.outbox_owed IN EXCLUSIVE MODE;
            SET LOCAL lock_timeout = '500ms';
            LOCK TABLE events.outbox_receipt IN SHARE ROW EXCLUSIVE MODE;
            SET LOCAL lock_timeout = '100ms';
            LOCK TABLE events.outbox_subscriber, events.outbox_subscription, events.outbox_period
            IN ACCESS EXCLUSIVE MODE;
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

-- The registration is a fencing token. A worker gives all its subscribers the same random number,
-- and any change of the group's subscriptions resets it to NULL.
ALTER TABLE events.outbox_subscriber
    ADD registration  BIGINT,
    ADD known_types   TEXT[] NOT NULL DEFAULT '{}',  -- its present and its dropped types
    ADD moved_types   TEXT[] NOT NULL DEFAULT '{}',  -- the types that have moved to it or from it
    ADD moved_except  TEXT[] NOT NULL DEFAULT '{}',  -- the exceptions to those patterns
    ADD former_names  TEXT[] NOT NULL DEFAULT '{}';  -- without the group

-- The subscriber's attempts and delays, for display only. Workers use their own configuration.
ALTER TABLE events.outbox_subscriber ADD retry_schedule JSONB;

-- A move adds rows to the history that list the events which it has reassigned.
ALTER TABLE events.outbox_subscription
    ADD ceded      INT8MULTIRANGE NOT NULL DEFAULT '{}',  -- left to another subscriber
    ADD inherited  INT8MULTIRANGE NOT NULL DEFAULT '{}';  -- handled before the move

-- The highest id at the time of the drop that began the period. NULL: no drop began it.
ALTER TABLE events.outbox_period ADD backlog_to BIGINT;

-- The subscribers that had yet to read an event when they dropped its type, and still wait for it.
-- Unlike later events of the type, such an event cannot be deleted.
-- +goose StatementBegin
CREATE FUNCTION events.outbox_backlog(event_id BIGINT, event_type TEXT, published_at TIMESTAMPTZ)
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

-- +goose StatementBegin
DO $$
BEGIN
    -- All rows of a removed subscriber get the same forgotten_at, which tells them from the rows of
    -- other subscribers that have had its name.
    EXECUTE replace(pg_get_functiondef('events.outbox_track_subscriptions'::regproc),
        '= clock_timestamp()', '= (SELECT clock_timestamp())');
    -- A late success must not end a later request for the event, such as a resend. An owed row is
    -- newer than the fetch if there was none then, or one with more attempts. Only a receipt proves
    -- that such a row has been served.
    EXECUTE replace(pg_get_functiondef('events.outbox_settle'::regproc),
        'NOT w.onward;',
        $q$NOT w.onward
                  AND (r.old_count BETWEEN 0 AND w.retry_count OR EXISTS (
                      SELECT FROM events.outbox_receipt c
                      WHERE c.outbox_id = r.id AND c.subscriber = r.name));$q$);
    -- If the id now belongs to an event of another time, there is no receipt, and `first` is NULL.
    -- The caller gives the time in a setting, because another signature would need new grants.
    EXECUTE replace(pg_get_functiondef('events.outbox_complete'::regproc),
        'ORDER BY o.id OFFSET 0) THEN',
        $q$AND (extract(epoch FROM o.occurred_at) * 1000000
            <> NULLIF(current_setting('outbox.occurred_at', true), '')::bigint) IS NOT TRUE
        ORDER BY o.id OFFSET 0)
    THEN
        IF EXISTS (SELECT FROM events.outbox o WHERE o.id = ANY (ARRAY[event_id]) ORDER BY o.id OFFSET 0) THEN
            SELECT m.namespace INTO namespace FROM events.outbox_meta m;
            RETURN;
        END IF;$q$);
    -- events.publish does the work of events.aggregate_id itself, which saves a call and a second
    -- test for a UUID. The masks set the version and the variant; varbit_send begins with a length.
    EXECUTE replace(replace(replace(
        pg_get_functiondef('events.publish(text,text,text,jsonb,int,text,text,text)'::regprocedure),
        'UUID := events.aggregate_id(aggregate_type, aggregate_id);', 'UUID; hashed_key TEXT;'),
        'CASE WHEN about::text <> lower(publish.aggregate_id) THEN publish.aggregate_id END', 'hashed_key'),
        'BEGIN', $q$BEGIN
    IF translate(aggregate_id, '123456789abcdefABCDEF', repeat('0', 21))
        = '00000000-0000-0000-0000-000000000000' COLLATE "C"
    THEN
        about := aggregate_id::uuid;
    ELSE
        hashed_key := aggregate_id;
        about := encode(substring(varbit_send(
            ('x' || encode(sha256(decode('5f247d1b53064155b2347b437821234e', 'hex')
                || convert_to(aggregate_type || '/' || aggregate_id, 'UTF8')), 'hex'))::bit(128)
            & x'ffffffffffff0fff3fffffffffffffff' | x'00000000000080008000000000000000') FROM 5), 'hex')::uuid;
    END IF;$q$);
    -- A DELETE skips the backlog of a dropped type.
    EXECUTE replace(replace(pg_get_functiondef('events.outbox_keep_owed'::regproc),
        'NOT EXISTS (SELECT FROM events.outbox_owed)',
        'NOT EXISTS (SELECT FROM events.outbox_owed UNION ALL SELECT FROM events.outbox_period)'),
        $q$IF EXISTS (SELECT FROM events.outbox_subscriber$q$,
        $q$IF EXISTS (SELECT FROM events.outbox_backlog(OLD.id, OLD.event_type, OLD.published_at))
       OR EXISTS (SELECT FROM events.outbox_subscriber$q$);
    -- An event that a missing subscriber has handled is not nobody's dead letter. The subscriber
    -- would claim it when it returns.
    EXECUTE replace(pg_get_functiondef('events.outbox_check_owed'::regproc),
        $q$s.group_name <> ''$q$,
        $q$(s.group_name <> '' OR EXISTS (SELECT FROM events.outbox_bit(s.name, NEW.outbox_id)))$q$);
END
$$;
-- +goose StatementEnd

-- Fails unless a subscriber still has the given registration, which then cannot end before the
-- caller's transaction does. A worker without subscribers has the name '' and no registration. It
-- may write for as long as the unnamed group runs no subscriber.
-- +goose StatementBegin
CREATE FUNCTION events.outbox_fence(subscriber_name TEXT, token BIGINT) RETURNS BOOLEAN
LANGUAGE plpgsql
AS $$
BEGIN
    IF subscriber_name = '' THEN
        PERFORM WHERE NOT EXISTS (
            SELECT FROM events.outbox_subscriber s
            WHERE s.group_name = '' AND s.missing_since IS NULL AND s.types IS NOT NULL);
    ELSIF pg_try_advisory_xact_lock_shared(x'66656e63'::int, hashint8(token)) THEN -- "fenc"
        PERFORM FROM events.outbox_subscriber s
        WHERE s.name = subscriber_name AND s.registration = token;
    END IF;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'another release has taken over since this worker fetched the event'
        USING ERRCODE = '55X01';
    END IF;
    RETURN true;
END
$$;
-- +goose StatementEnd

-- A handler's transaction names its registration in a setting. The check runs at COMMIT, so a
-- handler that hangs does not delay the next release.
-- +goose StatementBegin
CREATE FUNCTION events.outbox_fence_receipt() RETURNS TRIGGER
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
REVOKE ALL ON FUNCTION events.outbox_fence_receipt() FROM PUBLIC;

CREATE CONSTRAINT TRIGGER outbox_fence_receipt
AFTER INSERT ON events.outbox_receipt
DEFERRABLE INITIALLY DEFERRED
FOR EACH ROW
EXECUTE FUNCTION events.outbox_fence_receipt();

-- Ends a group's registration when its subscriptions change, and waits for the transactions that
-- have passed outbox_fence. This is a trigger, because workers and commands can be of earlier
-- releases. Triggers fire in the order of their names, so this one precedes those that read bits.
-- +goose StatementBegin
CREATE FUNCTION events.outbox_end_registration() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox_subscriber') THEN
        RETURN NULL;
    END IF;
    IF OLD.registration IS DISTINCT FROM NEW.registration THEN
        PERFORM pg_advisory_xact_lock(x'66656e63'::int, hashint8(OLD.registration));
    END IF;
    -- An operator can rename or forget a missing subscriber while its group runs.
    IF OLD.missing_since IS NOT NULL AND (TG_OP = 'DELETE' OR NEW.missing_since IS NOT NULL) THEN
        RETURN NULL;
    END IF;
    IF (NEW.name, NEW.types, NEW.missing_since)
        IS DISTINCT FROM (OLD.name, OLD.types, OLD.missing_since)
    THEN
        UPDATE events.outbox_subscriber s SET registration = NULL
        WHERE s.group_name IN (OLD.group_name, NEW.group_name) AND s.registration IS NOT NULL;
    END IF;
    RETURN NULL;
END
$$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION events.outbox_end_registration() FROM PUBLIC;

CREATE TRIGGER outbox_end_registration
AFTER INSERT OR UPDATE OF name, types, missing_since, registration OR DELETE
ON events.outbox_subscriber
FOR EACH ROW
EXECUTE FUNCTION events.outbox_end_registration();

-- Makes the period that outbox_follow_subscriber has just begun await the dropped types, even if an
-- earlier release drops them. Types that only earlier releases have had are left out, because those
-- releases cannot tell a drop from a move. In the unnamed group, the period also gets the events
-- that were published while the subscriber was missing.
-- +goose StatementBegin
CREATE FUNCTION events.outbox_keep_dropped() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox_subscriber') THEN
        RETURN NULL;
    END IF;
    UPDATE events.outbox_period p
    SET backlog_to = (SELECT max(e.id) FROM events.outbox e),
        awaited = ARRAY(
            SELECT unnest(p.awaited)
            UNION
            (SELECT unnest(OLD.types) INTERSECT SELECT unnest(OLD.known_types))),
        published_from = CASE NEW.group_name
            WHEN '' THEN LEAST(NEW.since, clock_timestamp())
            ELSE p.published_from
        END
    WHERE p.subscriber = NEW.name AND p.number = (
        SELECT max(l.number) FROM events.outbox_period l WHERE l.subscriber = NEW.name);
    RETURN NULL;
END
$$;
-- +goose StatementEnd
REVOKE ALL ON FUNCTION events.outbox_keep_dropped() FROM PUBLIC;

CREATE TRIGGER outbox_keep_dropped
AFTER UPDATE OF types ON events.outbox_subscriber
FOR EACH ROW
WHEN (NEW.missing_since IS NULL AND NOT OLD.types <@ NEW.types)
EXECUTE FUNCTION events.outbox_keep_dropped();

-- The same ids as before. PostgreSQL cannot inline the SQL function, and so plans it in every
-- transaction that publishes. PL/pgSQL keeps its plans.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION events.aggregate_id(aggregate_type TEXT, key TEXT) RETURNS UUID
LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE
AS $$
DECLARE
    hash BYTEA;
BEGIN
    IF key ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN
        RETURN key::uuid;
    END IF;
    hash := sha256(decode('5f247d1b53064155b2347b437821234e', 'hex')
        || convert_to(aggregate_type || '/' || key, 'UTF8'));
    hash := set_byte(hash, 6, get_byte(hash, 6) & 15 | 128);
    hash := set_byte(hash, 8, get_byte(hash, 8) & 63 | 128);
    RETURN encode(substring(hash FOR 16), 'hex')::uuid;
END
$$;
-- +goose StatementEnd

-- The payload of an event with attributes. The rules for attributes are those of the Go library.
-- +goose StatementBegin
CREATE FUNCTION events.outbox_envelope(
    about UUID, key TEXT, data JSONB, version INTEGER, correlation_id TEXT, causation_id TEXT,
    traceparent TEXT, attributes JSONB
) RETURNS JSONB
LANGUAGE plpgsql STABLE
AS $$
DECLARE
    -- Control characters and noncharacters, in the hexadecimal UTF-8 of a value.
    forbidden CONSTANT TEXT := '^(..)*([01]|7f|c2[89]|efb7[9a]|(ef|f..f)bfb[ef])';
    name TEXT COLLATE "C";
    value TEXT COLLATE "C";
    utf8 BYTEA;
    kept JSONB := '{}';
    names INTEGER := 0;
    bytes INTEGER := 0;
    problem TEXT;
BEGIN
    IF jsonb_typeof(attributes) NOT IN ('object', 'null') THEN
        RAISE invalid_parameter_value USING MESSAGE = 'attributes is not a JSON object';
    END IF;
    FOR name, value IN SELECT * FROM jsonb_each_text(NULLIF(attributes, 'null')) LOOP
        utf8 := convert_to(value, 'UTF8');
        IF value <> '' THEN
            kept := kept || jsonb_build_object(name, value);
            names := names + 1;
            bytes := bytes + length(name) + length(utf8);
        END IF;
        problem := CASE
            WHEN name !~ '^[a-z][a-z0-9]*$' OR length(name) > 20 THEN 'is not a valid name: '
                || 'use up to 20 lower-case letters and digits, beginning with a letter'
            WHEN name IN (
                'specversion', 'id', 'source', 'type', 'subject', 'time', 'data', 'datacontenttype',
                'dataschema', 'outboxid', 'aggregatetype', 'aggregatekey', 'eventversion',
                'correlationid', 'causationid', 'traceparent', 'tracestate', 'receivedsubject',
                'receivedcontenttype', 'receivedaggregatekey')
                THEN 'is a reserved name'
            WHEN jsonb_typeof(attributes -> name) IN ('object', 'array')
                THEN 'must be a string, a number or a boolean'
            WHEN names > 16 THEN 'brings the number of attributes to more than 16'
            WHEN bytes > 1024 THEN 'brings the names and values to more than 1024 bytes'
            WHEN encode(utf8, 'hex') COLLATE "C" ~ forbidden
                THEN 'contains a control character or a noncharacter'
            WHEN btrim(value) <> value THEN 'begins or ends with a space'
        END;
        IF problem IS NOT NULL THEN
            RAISE invalid_parameter_value
            USING MESSAGE = concat_ws(' ', 'the attribute', to_json(left(name, 40)), problem);
        END IF;
    END LOOP;
    RETURN jsonb_build_object(
        'version', version,
        'data', COALESCE(data, 'null'),
        'metadata', jsonb_strip_nulls(jsonb_build_object(
            'publisher', NULLIF(current_setting('application_name'), ''),
            'correlation_id', correlation_id,
            'causation_id', causation_id,
            'traceparent', traceparent,
            'aggregate_key', CASE WHEN about::text <> lower(key) THEN key END,
            'cloudevent', NULLIF(kept, '{}'))));
END
$$;
-- +goose StatementEnd

-- events.publish with attributes and the aggregate's lock. The shorter signatures stay, because
-- users' grants and objects name them. A call that fits both is not ambiguous, since PostgreSQL
-- prefers their TEXT to the ANYCOMPATIBLE here (manual, "Type Conversion", "Functions").
-- +goose StatementBegin
CREATE FUNCTION events.publish(
    aggregate_type ANYCOMPATIBLE, aggregate_id TEXT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL,
    lock_aggregate BOOLEAN DEFAULT false
) RETURNS BIGINT
LANGUAGE plpgsql
AS $$
DECLARE
    kind CONSTANT TEXT COLLATE "C" := aggregate_type::text;
    about CONSTANT UUID := events.aggregate_id(kind, aggregate_id COLLATE "C");
    envelope CONSTANT JSONB := events.outbox_envelope(
        about, aggregate_id, data, version, correlation_id, causation_id, traceparent, attributes);
    event_id BIGINT;
BEGIN
    IF (kind <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1) IS NOT TRUE THEN
        RAISE invalid_parameter_value USING MESSAGE = 'events.publish needs an aggregate_type, '
            || 'an aggregate_id, an event_type and a version from 1 on';
    END IF;
    IF lock_aggregate THEN
        PERFORM pg_advisory_xact_lock(x'61676772'::int, hashtext(kind || '/' || about)); -- "aggr"
    END IF;
    INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
    VALUES (kind, about, publish.event_type, envelope)
    RETURNING id INTO event_id;
    RETURN event_id;
END
$$;
-- +goose StatementEnd

-- The same for aggregates whose ids are numbers or UUIDs.
-- +goose StatementBegin
CREATE FUNCTION events.publish(
    aggregate_type ANYCOMPATIBLE, aggregate_id ANYELEMENT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL,
    lock_aggregate BOOLEAN DEFAULT false
) RETURNS BIGINT
LANGUAGE sql
AS $$
    SELECT events.publish(aggregate_type, aggregate_id::text, event_type, data, version,
        correlation_id, causation_id, traceparent, attributes, lock_aggregate)
$$;
-- +goose StatementEnd

-- events.schedule with attributes. The shorter signature checks the arguments and writes the row.
-- +goose StatementBegin
CREATE FUNCTION events.schedule(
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

-- The same for aggregates whose ids are numbers or UUIDs.
-- +goose StatementBegin
CREATE FUNCTION events.schedule(
    key TEXT, at TIMESTAMPTZ, aggregate_type ANYCOMPATIBLE, aggregate_id ANYELEMENT,
    event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL
) RETURNS TEXT
LANGUAGE sql
AS $$
    SELECT events.schedule(key, at, aggregate_type, aggregate_id::text, event_type, data, version,
        correlation_id, causation_id, traceparent, attributes)
$$;
-- +goose StatementEnd

-- The roles that may call the shorter signatures may call the longer ones. PUBLIC is no exception.
-- +goose StatementBegin
DO $$
DECLARE
    longer RECORD;
    grantee TEXT;
BEGIN
    FOR longer IN
        SELECT p.oid::regprocedure AS signature, p.proname FROM pg_catalog.pg_proc p
        WHERE p.pronamespace = 'events'::regnamespace AND p.proname IN ('publish', 'schedule')
          AND 'anycompatible'::regtype = ANY (p.proargtypes)
    LOOP
        EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', longer.signature);
        FOR grantee IN
            SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
                || CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' ELSE '' END
            FROM pg_catalog.pg_proc p, aclexplode(COALESCE(p.proacl, acldefault('f', p.proowner))) a
            WHERE p.oid = CASE longer.proname
                WHEN 'publish' THEN 'events.publish(text,text,text,jsonb,int,text,text,text)'
                ELSE 'events.schedule(text,timestamptz,text,text,text,jsonb,int,text,text,text)'
            END::regprocedure
        LOOP
            EXECUTE format('GRANT EXECUTE ON FUNCTION events.outbox_envelope, %s TO %s',
                longer.signature, grantee);
        END LOOP;
    END LOOP;
END
$$;
-- +goose StatementEnd

-- After a backlog, outbox_unpublished_idx has many pages and few rows. The planner charges a lookup
-- with a large share of those pages, and would prefer outbox_pkey, which reads every event.
ALTER FUNCTION events.outbox_scan SET random_page_cost = 0;

-- Roles keep their jobs. Workers insert subscribers, and both workers and operators update them.
-- +goose StatementBegin
DO $$
DECLARE
    statement TEXT;
BEGIN
    FOR statement IN
        SELECT format(
            'GRANT %s TO %s%s', n.gets,
            CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END,
            CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END)
        FROM (VALUES
            ('SELECT', 'EXECUTE ON FUNCTION events.outbox_backlog'),
            ('INSERT', 'EXECUTE ON FUNCTION events.outbox_fence'),
            ('INSERT', 'DELETE ON events.outbox_subscriber'),
            ('INSERT', 'UPDATE (subscriber) ON events.outbox_receipt, events.outbox_attempt'),
            ('INSERT', 'SELECT ON events.outbox_action'),
            ('UPDATE', 'INSERT, DELETE ON events.outbox_subscription')
        ) n (has, gets)
        JOIN pg_catalog.pg_class c ON c.oid = 'events.outbox_subscriber'::regclass
        CROSS JOIN LATERAL (
            SELECT x.grantee, x.is_grantable
            FROM aclexplode(COALESCE(c.relacl, acldefault('r', c.relowner))) x
            WHERE x.privilege_type = n.has
            UNION
            SELECT m.roleid, false
            FROM pg_catalog.pg_auth_members m
            WHERE n.gets LIKE 'EXECUTE%' AND m.roleid = CASE n.has
                WHEN 'SELECT' THEN 'pg_read_all_data' ELSE 'pg_write_all_data' END::regrole
        ) a
        WHERE pg_get_userbyid(a.grantee) <> current_user
    LOOP
        EXECUTE statement;
    END LOOP;
END
$$;
-- +goose StatementEnd

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 26';

-- +goose Down
SET LOCAL lock_timeout = '300ms';

DROP FUNCTION events.outbox_fence_receipt, events.outbox_end_registration,
    events.outbox_keep_dropped, events.outbox_fence, events.outbox_backlog CASCADE;
DROP FUNCTION events.outbox_envelope,
    events.publish(ANYCOMPATIBLE, TEXT, TEXT, JSONB, INT, TEXT, TEXT, TEXT, JSONB, BOOLEAN),
    events.publish(ANYCOMPATIBLE, ANYELEMENT, TEXT, JSONB, INT, TEXT, TEXT, TEXT, JSONB, BOOLEAN),
    events.schedule(
        TEXT, TIMESTAMPTZ, ANYCOMPATIBLE, TEXT, TEXT, JSONB, INT, TEXT, TEXT, TEXT, JSONB),
    events.schedule(
        TEXT, TIMESTAMPTZ, ANYCOMPATIBLE, ANYELEMENT, TEXT, JSONB, INT, TEXT, TEXT, TEXT, JSONB);
ALTER TABLE events.outbox_subscriber
    DROP registration, DROP known_types, DROP moved_types, DROP moved_except, DROP former_names,
    DROP retry_schedule;
ALTER TABLE events.outbox_subscription DROP ceded, DROP inherited;
ALTER TABLE events.outbox_period DROP backlog_to;
ALTER FUNCTION events.outbox_scan RESET random_page_cost;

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

-- +goose StatementBegin
DO $$
DECLARE
    worker REGROLE;
BEGIN
    EXECUTE replace(pg_get_functiondef('events.outbox_track_subscriptions'::regproc),
        '= (SELECT clock_timestamp())', '= clock_timestamp()');
    EXECUTE replace(pg_get_functiondef('events.outbox_settle'::regproc),
        $q$NOT w.onward
                  AND (r.old_count BETWEEN 0 AND w.retry_count OR EXISTS (
                      SELECT FROM events.outbox_receipt c
                      WHERE c.outbox_id = r.id AND c.subscriber = r.name));$q$,
        'NOT w.onward;');
    EXECUTE replace(pg_get_functiondef('events.outbox_check_owed'::regproc),
        $q$(s.group_name <> '' OR EXISTS (SELECT FROM events.outbox_bit(s.name, NEW.outbox_id)))$q$,
        $q$s.group_name <> ''$q$);
    EXECUTE replace(replace(pg_get_functiondef('events.outbox_keep_owed'::regproc),
        'NOT EXISTS (SELECT FROM events.outbox_owed UNION ALL SELECT FROM events.outbox_period)',
        'NOT EXISTS (SELECT FROM events.outbox_owed)'),
        $q$IF EXISTS (SELECT FROM events.outbox_backlog(OLD.id, OLD.event_type, OLD.published_at))
       OR EXISTS (SELECT FROM events.outbox_subscriber$q$,
        $q$IF EXISTS (SELECT FROM events.outbox_subscriber$q$);
    EXECUTE regexp_replace(pg_get_functiondef('events.outbox_complete'::regproc),
        'AND [(]extract.*?END IF;', 'ORDER BY o.id OFFSET 0) THEN');
    EXECUTE replace(replace(regexp_replace(
        pg_get_functiondef('events.publish(text,text,text,jsonb,int,text,text,text)'::regprocedure),
        'BEGIN.*?END IF;', 'BEGIN'),
        'UUID; hashed_key TEXT;', 'UUID := events.aggregate_id(aggregate_type, aggregate_id);'),
        'hashed_key', 'CASE WHEN about::text <> lower(publish.aggregate_id) THEN publish.aggregate_id END');
    -- Earlier migrations take a role that may delete subscribers for an operator.
    FOR worker IN
        SELECT a.grantee FROM pg_catalog.pg_class c, aclexplode(c.relacl) a
        WHERE c.oid = 'events.outbox_subscriber'::regclass AND a.privilege_type = 'INSERT'
          AND NOT has_table_privilege(NULLIF(a.grantee, 0), 'events.outbox_group', 'DELETE')
    LOOP
        EXECUTE format('REVOKE DELETE ON events.outbox_subscriber FROM %s', worker);
    END LOOP;
END
$$;
-- +goose StatementEnd

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 25';
