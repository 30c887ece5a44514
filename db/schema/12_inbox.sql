-- INBOX
--
-- The inbox receives events from other services, over HTTP or from a broker.

-- The ids of the events that the inbox has stored in events.outbox, for detecting duplicates. A row
-- is deleted when its sender can no longer repeat the event.
CREATE TABLE events.outbox_received (
    source       TEXT NOT NULL,
    id           TEXT NOT NULL,
    received_at  TIMESTAMPTZ NOT NULL DEFAULT NOW(),
    PRIMARY KEY (source, id)
);

-- For deleting old rows.
CREATE INDEX outbox_received_at_idx
ON events.outbox_received (received_at);
