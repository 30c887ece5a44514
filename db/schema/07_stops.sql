-- WHAT OPERATORS HAVE STOPPED

-- The deliveries that an operator has passed, withdrawn or discarded. Actions by filter skip them.
-- The states are:
--   dead       The delivery is a dead letter. An undo retries it.
--   discarded  The dead letter is deleted. An undo queues the delivery again.
--   barred     The subscriber lacks nothing, but no replay may send it the event.
--   spared     Nothing is stopped, whatever the row for the whole event says.
--
-- The empty subscriber stands for the whole event: its row applies to each subscriber without a row
-- of its own. The table has no foreign key, which would break users' TRUNCATE statements. The
-- trigger outbox_clear_marks deletes the rows of deleted events.
CREATE TABLE events.outbox_stopped (
    outbox_id   BIGINT NOT NULL,
    subscriber  TEXT NOT NULL,
    state       TEXT NOT NULL,
    action      UUID NOT NULL,  -- in outbox_action
    PRIMARY KEY (outbox_id, subscriber)
);

-- For undoing an action.
CREATE INDEX outbox_stopped_action_idx
ON events.outbox_stopped (action);

-- Returns a row if the event is stopped for the subscriber. PostgreSQL inlines the function.
CREATE FUNCTION events.outbox_stop(subscriber_name TEXT, event_id BIGINT)
RETURNS TABLE (state TEXT, action UUID)
LANGUAGE sql STABLE
AS $$
    SELECT own.state, own.action
    FROM (SELECT t.state, t.action FROM events.outbox_stopped t
          WHERE t.outbox_id = ANY (ARRAY[event_id]) AND t.subscriber || '' IN (subscriber_name, '')
          ORDER BY t.outbox_id DESC, t.subscriber DESC LIMIT 1) own
    WHERE own.state <> 'spared'
$$;

-- While a command holds a subscriber, the workers start none of its calls. Unlike a pause, a hold
-- expires unless the command renews it, and its end makes no retry due.
CREATE TABLE events.outbox_hold (
    id          UUID NOT NULL,
    subscriber  TEXT NOT NULL,
    expires_at  TIMESTAMPTZ NOT NULL,
    noticed     BIGINT NOT NULL DEFAULT 0,        -- the partitions whose workers have seen the hold
    running     BIGINT[] NOT NULL DEFAULT '{}',   -- the events that they have in flight
    PRIMARY KEY (id, subscriber)
);
