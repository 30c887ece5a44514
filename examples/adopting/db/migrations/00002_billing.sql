-- The service's own tables.

-- +goose Up
CREATE SCHEMA billing;

-- A refund is a transfer with a negative amount.
CREATE TABLE billing.transfers (
    id               UUID PRIMARY KEY,
    subscription_id  UUID NOT NULL,
    amount           BIGINT NOT NULL
);

CREATE TABLE billing.ledger (
    transfer_id  UUID PRIMARY KEY,
    amount       BIGINT NOT NULL
);

CREATE SCHEMA audit;

CREATE TABLE audit.events (
    outbox_id   BIGINT PRIMARY KEY,
    event_type  TEXT NOT NULL,
    payload     JSONB NOT NULL
);

-- +goose Down
DROP SCHEMA audit, billing CASCADE;
