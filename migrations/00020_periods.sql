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

-- Until the first worker starts, all dead letters of an adopted table are adopted ones. If migration
-- 00001 found published rows, the service has a poller. That poller counts as the unnamed group, so
-- no named group sets published_at while it is registered.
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

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 19';
