-- EVENTS

-- One row that identifies this outbox. An event's public id is the UUID by which receivers know it.
-- export: meta-table
CREATE TABLE events.outbox_meta (
    singleton      BOOLEAN PRIMARY KEY DEFAULT true CHECK (singleton),
    namespace      UUID NOT NULL DEFAULT gen_random_uuid(),  -- public ids are derived from it
    adopted        BOOLEAN NOT NULL,  -- events.outbox existed before the rest of the schema
    adopted_up_to  BIGINT,            -- adopted dead letters have ids up to this one
    production_endpoint  TEXT         -- on Neon, workers wait on any other endpoint
);

INSERT INTO events.outbox_meta (adopted)
VALUES (to_regclass('events.outbox') IS NOT NULL);

-- One row for each event. The events of an aggregate are delivered in the order of their ids. The
-- last three columns show the event's worst failure: see 07_retry_columns.sql.
-- export: events-table
CREATE TABLE IF NOT EXISTS events.outbox (
    id              BIGSERIAL PRIMARY KEY,
    aggregate_type  TEXT NOT NULL,
    aggregate_id    UUID NOT NULL,
    event_type      TEXT NOT NULL,
    payload         JSONB NOT NULL,  -- the envelope, with version, data and metadata
    occurred_at     TIMESTAMPTZ NOT NULL DEFAULT NOW(),
    published_at    TIMESTAMPTZ,     -- NULL until all subscribers have processed the event
    retry_count     INTEGER NOT NULL DEFAULT 0,
    last_error      TEXT,
    next_retry_at   TIMESTAMPTZ,     -- infinity: a dead letter
    CONSTRAINT outbox_retry_nonneg CHECK (retry_count >= 0)
);

DO $$
BEGIN
    IF NOT (SELECT adopted FROM events.outbox_meta) THEN
        -- For fetching the backlog.
        CREATE INDEX outbox_unpublished_idx ON events.outbox (id) WHERE published_at IS NULL;

        -- For finding the retries that are due.
        CREATE INDEX outbox_retry_due_idx ON events.outbox (next_retry_at)
        WHERE published_at IS NULL AND next_retry_at IS NOT NULL;

        -- For reading one aggregate's events in order.
        CREATE INDEX outbox_aggregate_idx ON events.outbox (aggregate_type, aggregate_id, id);

        -- For searching by type and time.
        CREATE INDEX outbox_event_type_occurred_idx ON events.outbox (event_type, occurred_at);
    END IF;
END
$$;

-- An adopted table lacks this index. The format goose builds it concurrently instead.
-- export: index-builds
DO $$
BEGIN
    -- `outbox migrate sql` begins with the same check, but psql may continue after an error.
    IF pg_catalog.pg_relation_size('events.outbox') > 256 * 1024 * 1024 THEN
        RAISE EXCEPTION 'events.outbox is larger than 256 MB: indexing it would block publishers';
    END IF;

    -- For listing and retrying dead letters in order.
    CREATE INDEX outbox_dead_idx ON events.outbox (id)
    WHERE published_at IS NULL AND next_retry_at = 'infinity';
END
$$;

-- Most rows are updated once, and deleted later. So autovacuum runs after a fixed number of rows,
-- and not after a share of a growing table. ALTER applies this to an adopted table too.
ALTER TABLE events.outbox SET (
    autovacuum_vacuum_scale_factor = 0,
    autovacuum_vacuum_threshold = 20000,
    autovacuum_vacuum_insert_scale_factor = 0,
    autovacuum_vacuum_insert_threshold = 100000,
    autovacuum_analyze_scale_factor = 0,
    autovacuum_analyze_threshold = 20000,
    autovacuum_vacuum_cost_delay = 1
);

-- A published event stays published, and its published_at cannot move forward. This trigger and the
-- next run AFTER the update, because PostgreSQL locks each row for a BEFORE trigger,
-- whatever its WHEN says.
CREATE FUNCTION events.outbox_keep_published() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NEW.published_at IS NULL THEN
        RAISE EXCEPTION 'events.outbox: event % is published; published_at never goes back to NULL',
            OLD.id
            USING ERRCODE = 'check_violation', HINT = 'Insert a new event to send it again.';
    END IF;
    UPDATE events.outbox SET published_at = OLD.published_at
    WHERE id = OLD.id; -- marking twice is harmless
    RETURN NULL;
END
$$;

CREATE TRIGGER outbox_keep_published
AFTER UPDATE ON events.outbox
FOR EACH ROW
WHEN (NEW.published_at > OLD.published_at
      OR NEW.published_at IS NULL AND OLD.published_at IS NOT NULL)
EXECUTE FUNCTION events.outbox_keep_published();

-- retry_count never falls.
CREATE FUNCTION events.outbox_keep_retry_count() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RAISE EXCEPTION 'events.outbox: retry_count of event % would fall from % to %; it never falls',
        OLD.id, OLD.retry_count, NEW.retry_count
        USING ERRCODE = 'check_violation',
              HINT = 'To retry an event, run outbox events retry or outbox dead retry.';
END
$$;

CREATE TRIGGER outbox_keep_retry_count
AFTER UPDATE ON events.outbox
FOR EACH ROW
WHEN (NEW.retry_count < OLD.retry_count)
EXECUTE FUNCTION events.outbox_keep_retry_count();
