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

-- The log of operators' actions. An action has a row for each of its transactions.
CREATE TABLE events.outbox_action (
    id              UUID NOT NULL DEFAULT gen_random_uuid(),
    done_at         TIMESTAMPTZ NOT NULL DEFAULT clock_timestamp(),
    verb            TEXT NOT NULL,
    operator        TEXT NOT NULL,
    about           TEXT NOT NULL,    -- how the events were chosen
    outbox_ids      BIGINT[] NOT NULL,
    subscribers     TEXT[] NOT NULL,  -- one for each id; empty for the whole event
    replayed_since  TIMESTAMPTZ,      -- where a replay began; only in a finished replay's last row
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
