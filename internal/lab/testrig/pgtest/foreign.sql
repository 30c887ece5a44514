-- Objects of other applications, such as a database accumulates over the years. Their names
-- resemble the outbox's. Outbox queries must neither fail on them nor mistake them for outbox
-- objects.

CREATE SCHEMA neighbour;
CREATE TABLE neighbour.outbox (id SERIAL PRIMARY KEY, retry_count INTEGER CONSTRAINT outbox_retry_nonneg CHECK (retry_count > 0));
CREATE INDEX outbox_dead_idx ON neighbour.outbox ((id % 7)) WHERE retry_count > 1;
CREATE FUNCTION neighbour.outbox_notify() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE TRIGGER outbox_notify AFTER INSERT ON neighbour.outbox EXECUTE FUNCTION neighbour.outbox_notify();
ALTER TABLE neighbour.outbox DISABLE TRIGGER outbox_notify;
CREATE VIEW neighbour.events AS SELECT id FROM neighbour.outbox;
CREATE AGGREGATE neighbour.publish(INTEGER) (SFUNC = int4pl, STYPE = INTEGER);

CREATE VIEW public.outbox_meta AS SELECT 'none' AS namespace;
CREATE FUNCTION public.outbox_schema_version() RETURNS INTEGER LANGUAGE sql AS 'SELECT -1';

CREATE AGGREGATE events.outbox_total(INTEGER) (SFUNC = int4pl, STYPE = INTEGER);
CREATE PROCEDURE events.outbox_tidy() LANGUAGE sql AS 'SELECT 1';
CREATE DOMAIN events.outbox_amount AS INTEGER CHECK (VALUE > 0);
CREATE TYPE events.outbox_pair AS (a INTEGER, b INTEGER);
CREATE VIEW events."outbox ""report"" 100%" AS SELECT 1 AS id;
CREATE MATERIALIZED VIEW events.outbox_totals AS SELECT 1 AS id WITH NO DATA;
CREATE TABLE events.outbox_by_day (day DATE DEFAULT '2020-02-01' PRIMARY KEY, n INTEGER CHECK (n > 0)) PARTITION BY RANGE (day);
CREATE TABLE events.outbox_by_day_rest PARTITION OF events.outbox_by_day DEFAULT;
