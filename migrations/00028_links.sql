-- A subscriber remembers who has had its types before.
--
-- This is a step of its own, because handlers lock outbox_meta before outbox_subscriber, and
-- workers do the opposite. A transaction that alters both tables can deadlock with either.

-- +goose Up
SET LOCAL lock_timeout = '1s';

ALTER TABLE events.outbox_subscriber ADD COLUMN IF NOT EXISTS links JSONB NOT NULL DEFAULT '[]';

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 28';

-- +goose Down
SET LOCAL lock_timeout = '300ms';

ALTER TABLE events.outbox_subscriber DROP links;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 27';
