-- Workers tell operators where they run, and why they cannot work. The rows only inform: advisory
-- locks alone decide who delivers.

-- +goose Up
SET LOCAL lock_timeout = '1s';

-- A row counts while its session exists. A worker without a session of its own renews expires_at
-- instead. See internal/worker/presence for the report.
CREATE TABLE events.outbox_replica (
    worker       UUID PRIMARY KEY,
    session_pid  INTEGER NOT NULL, -- 0: the worker has no session
    reported_at  TIMESTAMPTZ NOT NULL,
    expires_at   TIMESTAMPTZ,
    report       JSONB NOT NULL
);

ALTER TABLE events.outbox_replica ALTER report SET STATISTICS 0;

-- Each role gets the privileges that it has on events.outbox_minute, which workers write too.
-- +goose StatementBegin
DO $$
DECLARE
    statement TEXT;
BEGIN
    FOR statement IN
        SELECT format('GRANT %s ON events.outbox_replica TO %s%s', a.privilege_type,
                      CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END,
                      CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END)
        FROM pg_catalog.pg_class c, aclexplode(COALESCE(c.relacl, acldefault('r', c.relowner))) a
        WHERE c.oid = 'events.outbox_minute'::regclass
          AND a.privilege_type IN ('SELECT', 'INSERT', 'UPDATE', 'DELETE', 'TRUNCATE')
          AND pg_get_userbyid(a.grantee) <> current_user
    LOOP
        EXECUTE statement;
    END LOOP;
END
$$;
-- +goose StatementEnd

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 24';

-- +goose Down
SET LOCAL lock_timeout = '1s';

DROP TABLE events.outbox_replica;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 23';
