-- RECORDS FOR OPERATORS
--
-- The commands and the console read these tables. Publishers write none of them.

-- One row for each failed call of a handler.
CREATE TABLE events.outbox_attempt (
    outbox_id   BIGINT NOT NULL REFERENCES events.outbox (id) ON DELETE CASCADE,
    subscriber  TEXT NOT NULL,
    ended_at    TIMESTAMPTZ NOT NULL,
    took_us     BIGINT NOT NULL,
    error       TEXT NOT NULL,
    stack       TEXT,     -- the stack trace of a panic
    free        BOOLEAN,  -- true: the receiver was at fault, so the call used no attempt
    PRIMARY KEY (outbox_id, subscriber, ended_at)
);

-- A worker's counters for each minute in which something happened. See internal/group/history.
CREATE TABLE events.outbox_minute (
    minute  TIMESTAMPTZ NOT NULL,
    worker  UUID NOT NULL,
    counts  JSONB NOT NULL,
    PRIMARY KEY (minute, worker)
);

-- The event types that workers have seen, for the catalogue.
CREATE TABLE events.outbox_type (
    event_type       TEXT PRIMARY KEY,
    aggregate_types  TEXT[] NOT NULL,
    publishers       TEXT[] NOT NULL,   -- metadata.publisher
    versions         INTEGER[] NOT NULL,
    subscribers      TEXT[] NOT NULL,   -- empty: nobody subscribes to it
    seen_at          TIMESTAMPTZ NOT NULL DEFAULT NOW()
);

-- The log of operators' actions. An action has a row for each of its transactions. It only records
-- who did what: the effects are in outbox_owed and outbox_stopped.
CREATE TABLE events.outbox_action (
    id              UUID NOT NULL DEFAULT gen_random_uuid(),
    done_at         TIMESTAMPTZ NOT NULL DEFAULT clock_timestamp(),
    verb            TEXT NOT NULL,
    operator        TEXT NOT NULL,
    about           TEXT NOT NULL,    -- how the events were chosen
    outbox_ids      BIGINT[] NOT NULL,
    subscribers     TEXT[] NOT NULL,  -- one for each id; empty for the whole event
    replayed_since  TIMESTAMPTZ,      -- where a replay began; only in a finished replay's last row
    stored          BOOLEAN NOT NULL DEFAULT false,  -- false: see migrations/convert.go
    PRIMARY KEY (id, done_at)
);

-- For finding the actions on one event.
CREATE INDEX outbox_action_events_idx
ON events.outbox_action USING gin (outbox_ids);

-- Copies of the dead letters that operators have discarded, so that they can be put back.
CREATE TABLE events.outbox_discarded (
    id       BIGINT NOT NULL,
    event    JSONB NOT NULL,
    kept_at  TIMESTAMPTZ NOT NULL DEFAULT NOW(),
    kept_by  TEXT NOT NULL DEFAULT SESSION_USER
);
ALTER TABLE events.outbox_discarded REPLICA IDENTITY FULL; -- for a DELETE under a publication

-- A copy of production begins with its undelivered and scheduled events. So an outbox belongs to
-- the database in which it was migrated, and workers wait in any other. A branch on Neon differs
-- from production only in its endpoint, which outbox_meta.production_endpoint records.
--
-- This table has a row once an operator has decided instead. A copy that was reset remembers
-- production's endpoint here, in case production is restored from it. It is not a column of
-- outbox_meta, because adding one would have to wait for all transactional handlers.
CREATE TABLE events.outbox_endpoint (
    singleton   BOOLEAN PRIMARY KEY DEFAULT true CHECK (singleton),
    recordable  TEXT  -- the only endpoint that a worker may record; '' for none, and NULL for any
);

-- Where the outbox belongs. A dump or logical replication brings the row to a table that it does
-- not describe: see the query Endpoints. The table has no key, so that a data-only restore can add
-- production's row to that of a migrated database. Every role can find these values in the catalog.
CREATE TABLE events.outbox_home (
    table_oid   OID NOT NULL,     -- of this table; two new servers assign the same OIDs
    system_id   BIGINT NOT NULL,  -- the server's system identifier, which pg_upgrade changes
    written_by  TEXT              -- the row's own xmin, which pg_upgrade keeps
);
ALTER TABLE events.outbox_home REPLICA IDENTITY FULL;
GRANT SELECT ON events.outbox_home TO PUBLIC;

-- Records this database and its endpoint as production's, unless that is decided already. A worker
-- calls it if the tables were emptied, or loaded from a dump of the schema alone. The last
-- statement reads xmin, because pg_current_xact_id() is another id inside a savepoint.
CREATE FUNCTION events.outbox_record_endpoint() RETURNS VOID
LANGUAGE sql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
    UPDATE events.outbox_meta SET production_endpoint = server
    FROM current_setting('neon.endpoint_id', true) server
    WHERE production_endpoint IS NULL AND server <> ''
      AND NOT EXISTS (SELECT FROM events.outbox_endpoint WHERE recordable <> server);

    INSERT INTO events.outbox_home (table_oid, system_id)
    SELECT 'events.outbox_home'::regclass, system_identifier FROM pg_control_system()
    WHERE NOT EXISTS (SELECT FROM events.outbox_home)
      AND (EXISTS (SELECT FROM events.outbox_meta WHERE production_endpoint IS NOT NULL)
           OR NOT EXISTS (SELECT FROM events.outbox_endpoint WHERE recordable IS NOT NULL));

    UPDATE events.outbox_home SET written_by = xmin::text WHERE written_by IS NULL;
$$;
REVOKE ALL ON FUNCTION events.outbox_record_endpoint() FROM PUBLIC;

DO $$ BEGIN PERFORM events.outbox_record_endpoint(); END $$;

-- Each worker's host, process, version and current fault. See internal/group/presence. The rows
-- only inform, because advisory locks alone decide who delivers. A row is valid while its session
-- exists. A pooled worker renews expires_at instead.
CREATE TABLE events.outbox_replica (
    worker       UUID PRIMARY KEY,
    session_pid  INTEGER NOT NULL, -- 0: the worker has no session
    reported_at  TIMESTAMPTZ NOT NULL,
    expires_at   TIMESTAMPTZ,
    report       JSONB NOT NULL
);

-- The rows of the view below. PostgreSQL inlines the function, and applies the reader's privileges
-- and row-level security. A view that named the tables itself would follow the former table after a
-- swap, and would keep outbox_drop_statistics from altering their columns.
--
-- Of events.outbox, it reads only the failed events, by outbox_pkey and outbox_retry_due_idx. The
-- planner cannot see the bounds of BETWEEN, and so prefers that index whatever the statistics say.
-- The function scans outbox_owed, whose only other rows are those of unfinished replays. last_error
-- has no statistics, so IS NOT NULL would seem to match all of them, and cause JIT compilation.
-- rule:pending
CREATE FUNCTION events.outbox_failed() RETURNS TABLE (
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

-- One row for each delivery that is in retry or is a dead letter, in any group. The columns of
-- events.outbox describe that delivery, so that a query for failures in the table works here too:
-- published_at is NULL, and retry_count is at least 10 for a dead letter. `subscriber` is empty if
-- the event has none, or if the failure in its own row applies to several. The casts tell sqlc the
-- columns' types.
CREATE VIEW events.outbox_failures WITH (security_invoker = true) AS
SELECT id::bigint, aggregate_type::text, aggregate_id::uuid, event_type::text, payload::jsonb,
       occurred_at::timestamptz,
       NULL::timestamptz AS published_at,
       GREATEST(retry_count, CASE WHEN next_retry_at = 'infinity' THEN 10 END)::int AS retry_count,
       COALESCE(last_error, '')::text AS last_error,
       next_retry_at::timestamptz,
       COALESCE(subscriber, '')::text AS subscriber,
       (next_retry_at = 'infinity')::boolean AS dead
FROM events.outbox_failed();
