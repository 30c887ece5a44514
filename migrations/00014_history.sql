-- What operators ask about, and the rows of events do not say. Workers write the first three tables: a row for each failed
-- attempt, one for each minute in which something happened, and one for each event type. Publishers write none of them.

-- +goose Up
SET LOCAL lock_timeout = '1s';

-- Attempts that failed and counted.
CREATE TABLE events.outbox_attempt (
    outbox_id   BIGINT NOT NULL REFERENCES events.outbox (id) ON DELETE CASCADE,
    subscriber  TEXT NOT NULL,
    ended_at    TIMESTAMPTZ NOT NULL,
    took_us     BIGINT NOT NULL,
    error       TEXT NOT NULL,
    PRIMARY KEY (outbox_id, subscriber, ended_at)
);

-- What a worker did in a minute: see internal/worker/history.
CREATE TABLE events.outbox_minute (
    minute  TIMESTAMPTZ NOT NULL,
    worker  UUID NOT NULL,
    counts  JSONB NOT NULL,
    PRIMARY KEY (minute, worker)
);

-- The event types that workers have seen.
CREATE TABLE events.outbox_type (
    event_type       TEXT PRIMARY KEY,
    aggregate_types  TEXT[] NOT NULL,
    publishers       TEXT[] NOT NULL,   -- metadata.publisher
    versions         INTEGER[] NOT NULL,
    subscribers      TEXT[] NOT NULL,   -- empty: nobody subscribes to it
    seen_at          TIMESTAMPTZ NOT NULL DEFAULT NOW()
);

-- What operators did, and to which events. An action has a row for each of its transactions. subscribers has the one whose part
-- it was for each id, or ''.
CREATE TABLE events.outbox_action (
    id           UUID NOT NULL DEFAULT gen_random_uuid(),
    done_at      TIMESTAMPTZ NOT NULL DEFAULT clock_timestamp(),
    verb         TEXT NOT NULL,
    operator     TEXT NOT NULL,
    about        TEXT NOT NULL,
    outbox_ids   BIGINT[] NOT NULL,
    subscribers  TEXT[] NOT NULL,
    PRIMARY KEY (id, done_at)
);

CREATE INDEX outbox_action_events_idx
ON events.outbox_action USING gin (outbox_ids);

-- Copies of dead letters that operators have discarded. "Putting an event back" in docs/operations.md shows how to restore one.
CREATE TABLE events.outbox_discarded (
    id       BIGINT NOT NULL,
    event    JSONB NOT NULL,
    kept_at  TIMESTAMPTZ NOT NULL DEFAULT NOW(),
    kept_by  TEXT NOT NULL DEFAULT SESSION_USER
);

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 14';

-- +goose Down
SET LOCAL lock_timeout = '1s';
DROP TABLE events.outbox_attempt, events.outbox_minute, events.outbox_type, events.outbox_action, events.outbox_discarded;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 13';
