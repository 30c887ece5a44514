-- GROUPS AND SUBSCRIBERS

-- The groups. A group is the workers of one service. The unnamed group has a row only for `stamps`
-- and `versions`.
CREATE TABLE events.outbox_group (
    name      TEXT PRIMARY KEY,
    number    SMALLINT NOT NULL,  -- added to the keys of its advisory locks; 0 in the unnamed group

    -- If true, only this group may set published_at, because it writes the audit copy or calls the
    -- Go hook OnPublished in the same transaction.
    stamps    BOOLEAN NOT NULL DEFAULT false,

    -- A digest of each set of subscriptions that the group has run, or NULL until the first change.
    -- A deploy of one of them is a rollback, which needs no declaration.
    versions  TEXT[]
);

CREATE UNIQUE INDEX outbox_group_number_idx
ON events.outbox_group (number);

-- The registered subscribers. A worker writes its subscribers here when it takes over.
CREATE TABLE events.outbox_subscriber (
    name            TEXT PRIMARY KEY,               -- group/subscriber in a named group
    paused_at       TIMESTAMPTZ,                    -- when an operator paused it
    group_name      TEXT NOT NULL DEFAULT '',       -- empty in the unnamed group
    types           TEXT[],                         -- as subscribed; NULL: not known
    patterns        TEXT[] NOT NULL DEFAULT '{%}',  -- the types as patterns for LIKE ANY

    -- The subscriber skips events whose published_at is before `since`. Without a checkpoint, a
    -- finite time asks for a backfill, a walk through the table that turns the time into bits.
    -- Infinity makes a row reader (07_retry_columns.sql).
    since           TIMESTAMPTZ NOT NULL DEFAULT 'infinity',
    walked          BIGINT,       -- the id that the backfill has reached
    missing_since   TIMESTAMPTZ,  -- when its group started without it

    -- An erasure (`outbox erase`) deletes an aggregate's data, and raises this number. A worker
    -- that sees a new number drops its queued events.
    erasures        BIGINT NOT NULL DEFAULT 0,

    -- The adopted dead letters that the subscriber has skipped. It gets them when an operator
    -- retries them.
    withheld        INT8MULTIRANGE NOT NULL DEFAULT '{}',

    -- The checkpoint (08_checkpoints.sql).
    unread          INT8MULTIRANGE NOT NULL DEFAULT '{(,)}',
    anchor_id       BIGINT,
    anchor_at       TIMESTAMPTZ,  -- the anchor's occurred_at
    swept           BIGINT,       -- where the sweep, a background scan for missed events, continues

    -- True until the subscriber has claimed the events of its types that had no subscriber.
    claims          BOOLEAN NOT NULL DEFAULT true,

    -- For each type, whether the subscriber gets events from the inbox. The column is valid only
    -- while its keys equal `types`.
    received        JSONB,

    -- Deploys (09_deploys.sql). A move hands a type, with its backlog, to another subscriber.
    registration    BIGINT,                        -- the group's fencing token
    known_types     TEXT[] NOT NULL DEFAULT '{}',  -- its present and its dropped types
    moved_types     TEXT[] NOT NULL DEFAULT '{}',  -- unused, but workers of schema 29 write it
    moved_except    TEXT[] NOT NULL DEFAULT '{}',  -- likewise
    former_names    TEXT[] NOT NULL DEFAULT '{}',  -- without the group

    -- Its attempts and delays, for display only. Workers use their own configuration.
    retry_schedule  JSONB,

    -- Which subscribers have had its types before, and whether the progress moved, so that a
    -- version can be reverted.
    links           JSONB NOT NULL DEFAULT '[]'
);
