-- Schema of the outbox, version 28.
-- Each step commits alone, and is tried again while the table is locked. Publishers go on meanwhile.
-- If goose fails, run it again: the file skips the steps that the schema has.

-- +goose NO TRANSACTION
-- +goose Up
-- +goose StatementBegin
DO $$
BEGIN
    IF current_setting('server_version_num')::int < 150000 THEN
        RAISE EXCEPTION 'the outbox needs PostgreSQL 15 or later, and this server has version %',
            current_setting('server_version');
    END IF;
END
$$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $$
BEGIN
    IF pg_catalog.to_regprocedure('events.outbox_schema_version()') IS NULL THEN
        RETURN;
    END IF;
    IF events.outbox_schema_version() > 28 THEN
        RAISE EXCEPTION 'the outbox schema exists already, and has version %. '
            'If you are resetting this database, first run DROP SCHEMA events CASCADE, '
            'which deletes all events. '
            'To upgrade it, use outbox migrate sql --from with that version '
            '(for goose, add --format goose)',
            events.outbox_schema_version();
    END IF;
END
$$;
-- +goose StatementEnd
CREATE SCHEMA IF NOT EXISTS events;

-- 00001_outbox.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF pg_catalog.to_regprocedure('events.outbox_schema_version()') IS NOT NULL THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- The table exactly as the specification has it, and what the outbox knows about itself: the
-- namespace of the public ids, and whether the table was found or made.
-- A table that a service already made by the specification is adopted as it is. One that differs is
-- refused with the list of differences.
-- Every migration replaces outbox_schema_version(), so that a worker recognises the schema,
-- whichever tool applied it.

DO $adopt$
DECLARE
    differences TEXT;
BEGIN
    IF to_regclass('events.outbox') IS NULL THEN
        RETURN;
    END IF;
    PERFORM set_config('quote_all_identifiers', 'off', true); -- definitions are compared as text

    SELECT 'it is not a table but ' || CASE c.relkind
               WHEN 'p' THEN 'a partitioned table' WHEN 'v' THEN 'a view' WHEN 'm' THEN 'a materialized view'
               WHEN 'f' THEN 'a foreign table' ELSE 'another kind of object' END
    INTO differences
    FROM pg_class c WHERE c.oid = 'events.outbox'::regclass AND c.relkind <> 'r';

    IF differences IS NULL THEN
        -- A default is compared where the specification has one, and where it has none and an INSERT by
        -- the specification would take it.
        WITH expected_column (name, type, required, default_expr) AS (VALUES
            ('id',             'bigint',                   true,  NULL),
            ('aggregate_type', 'text',                     true,  NULL),
            ('aggregate_id',   'uuid',                     true,  NULL),
            ('event_type',     'text',                     true,  NULL),
            ('payload',        'jsonb',                    true,  NULL),
            ('occurred_at',    'timestamp with time zone', true,  'now()'),
            ('published_at',   'timestamp with time zone', false, NULL),
            ('retry_count',    'integer',                  true,  '0'),
            ('last_error',     'text',                     false, NULL),
            ('next_retry_at',  'timestamp with time zone', false, NULL)
        ), actual_column AS (
            SELECT a.attname::TEXT AS name, a.attnum AS number, format_type(a.atttypid, a.atttypmod) AS type, a.attnotnull AS required,
                   d.oid AS default_oid, replace(pg_get_expr(d.adbin, d.adrelid), 'CURRENT_TIMESTAMP', 'now()') AS default_expr,
                   a.attidentity <> '' AS identity
            FROM pg_attribute a
            LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
            WHERE a.attrelid = 'events.outbox'::regclass AND a.attnum > 0 AND NOT a.attisdropped
        ), expected_index (name, definition) AS (VALUES
            ('outbox_unpublished_idx',         'btree (id) WHERE (published_at IS NULL)'),
            ('outbox_retry_due_idx',           'btree (next_retry_at) WHERE ((published_at IS NULL) AND (next_retry_at IS NOT NULL))'),
            ('outbox_aggregate_idx',           'btree (aggregate_type, aggregate_id, id)'),
            ('outbox_event_type_occurred_idx', 'btree (event_type, occurred_at)')
        ), actual_index AS (
            SELECT c.relname::TEXT AS name, i.indisprimary AND i.indimmediate AS is_primary, i.indisvalid AS valid,
                   CASE WHEN i.indisunique THEN 'UNIQUE ' ELSE '' END || regexp_replace(
                       substring(pg_get_indexdef(i.indexrelid) FROM ' USING (.*)$'), ' WITH [(][^)]*[)]', '') AS definition
            FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
            WHERE i.indrelid = 'events.outbox'::regclass
        ), difference (text) AS (
            SELECT 'it is UNLOGGED: a crash empties it'
            FROM pg_class WHERE oid = 'events.outbox'::regclass AND relpersistence = 'u'
            UNION ALL
            SELECT 'it is part of an inheritance or partition tree'
            WHERE EXISTS (SELECT FROM pg_inherits WHERE 'events.outbox'::regclass IN (inhrelid, inhparent))
            UNION ALL
            SELECT format('column %s is missing', e.name)
            FROM expected_column e WHERE NOT EXISTS (SELECT FROM actual_column a WHERE a.name = e.name)
            UNION ALL
            SELECT format('column %s is %s%s, not %s%s', e.name,
                          a.type, CASE WHEN a.required THEN ' NOT NULL' ELSE '' END,
                          e.type, CASE WHEN e.required THEN ' NOT NULL' ELSE '' END)
            FROM expected_column e JOIN actual_column a USING (name)
            WHERE (a.type, a.required) IS DISTINCT FROM (e.type, e.required)
            UNION ALL
            SELECT format('column %s has %s, not %s', e.name,
                          COALESCE('DEFAULT ' || a.default_expr, 'no DEFAULT'), COALESCE('DEFAULT ' || e.default_expr, 'none'))
            FROM expected_column e JOIN actual_column a USING (name)
            WHERE (e.default_expr IS NOT NULL OR NOT e.required) AND a.default_expr IS DISTINCT FROM e.default_expr
            UNION ALL
            -- BIGSERIAL or an identity column: both draw the id within the inserting transaction, and lock the sequence until it ends.
            SELECT 'column id does not count up from a sequence of its own (BIGSERIAL)'
            FROM actual_column a
            WHERE a.name = 'id' AND NOT EXISTS (
                SELECT FROM pg_depend owned JOIN pg_sequence s ON s.seqrelid = owned.objid
                WHERE owned.classid = 'pg_class'::regclass AND owned.refclassid = 'pg_class'::regclass
                  AND owned.refobjid = 'events.outbox'::regclass AND owned.refobjsubid = a.number
                  AND s.seqincrement > 0 AND NOT s.seqcycle
                  AND (a.identity OR EXISTS (
                      SELECT FROM pg_depend used
                      WHERE used.classid = 'pg_attrdef'::regclass AND used.objid = a.default_oid AND used.refobjid = s.seqrelid)))
            UNION ALL
            SELECT format('column %s is unknown to Outbox, and NOT NULL without a default', a.name)
            FROM actual_column a
            WHERE a.required AND a.default_oid IS NULL AND NOT a.identity
              AND NOT EXISTS (SELECT FROM expected_column e WHERE e.name = a.name)
            UNION ALL
            SELECT 'the primary key is not (id)'
            WHERE NOT EXISTS (SELECT FROM actual_index WHERE is_primary AND definition = 'UNIQUE btree (id)')
            UNION ALL
            SELECT 'CONSTRAINT outbox_retry_nonneg CHECK (retry_count >= 0) is missing'
            WHERE NOT EXISTS (
                SELECT FROM (SELECT oid FROM pg_constraint WHERE conrelid = 'events.outbox'::regclass AND contype = 'c' OFFSET 0) ours
                WHERE pg_get_constraintdef(ours.oid) = 'CHECK ((retry_count >= 0))')
            UNION ALL
            SELECT CASE
                WHEN a.name IS NULL THEN
                    format('index %s is missing: CREATE INDEX CONCURRENTLY %s ON events.outbox USING %s', e.name, e.name, e.definition)
                WHEN a.definition <> e.definition THEN
                    format('index %s is %s, not %s', e.name, a.definition, e.definition)
                ELSE
                    format('index %s is invalid: REINDEX INDEX CONCURRENTLY events.%s', e.name, e.name)
                END
            FROM expected_index e LEFT JOIN actual_index a USING (name)
            WHERE (a.definition = e.definition AND a.valid) IS NOT TRUE
        )
        SELECT string_agg(text, '; ') INTO differences FROM difference;
    END IF;

    IF differences IS NOT NULL THEN
        RAISE EXCEPTION 'events.outbox differs from the table that Outbox needs: % (Nothing was changed. Before you alter the table, read https://github.com/outbox/outbox/blob/main/docs/adopting.md to find a route that suits it. After an adoption, every row without published_at is delivered, except dead letters, even if your poller has handled it.)', differences
            USING ERRCODE = 'object_not_in_prerequisite_state',
                  HINT = 'See https://github.com/outbox/outbox/blob/main/docs/adopting.md';
    END IF;
END
$adopt$;

CREATE TABLE events.outbox_meta (
    singleton  BOOLEAN PRIMARY KEY DEFAULT true CHECK (singleton),
    namespace  UUID NOT NULL DEFAULT gen_random_uuid(),
    adopted    BOOLEAN NOT NULL
);

INSERT INTO events.outbox_meta (adopted)
VALUES (to_regclass('events.outbox') IS NOT NULL);

CREATE TABLE IF NOT EXISTS events.outbox (
    id                 BIGSERIAL PRIMARY KEY,
    aggregate_type     TEXT NOT NULL,
    aggregate_id       UUID NOT NULL,
    event_type         TEXT NOT NULL,
    payload            JSONB NOT NULL,
    occurred_at        TIMESTAMPTZ NOT NULL DEFAULT NOW(),
    published_at       TIMESTAMPTZ,
    retry_count        INTEGER NOT NULL DEFAULT 0,
    last_error         TEXT,
    next_retry_at      TIMESTAMPTZ,
    CONSTRAINT outbox_retry_nonneg CHECK (retry_count >= 0)
);

DO $indexes$
BEGIN
    IF (SELECT adopted FROM events.outbox_meta) THEN
        -- Migration 00020 reads this comment. A table that an earlier release adopted has none.
        IF EXISTS (SELECT FROM events.outbox WHERE published_at IS NOT NULL) THEN
            COMMENT ON TABLE events.outbox_meta IS 'events.outbox has a poller';
        END IF;
        RETURN; -- they are there, and CREATE INDEX IF NOT EXISTS would lock a live table to find out
    END IF;

    CREATE INDEX outbox_unpublished_idx
    ON events.outbox (id)
    WHERE published_at IS NULL;

    CREATE INDEX outbox_retry_due_idx
    ON events.outbox (next_retry_at)
    WHERE published_at IS NULL AND next_retry_at IS NOT NULL;

    CREATE INDEX outbox_aggregate_idx
    ON events.outbox (aggregate_type, aggregate_id, id);

    CREATE INDEX outbox_event_type_occurred_idx
    ON events.outbox (event_type, occurred_at);
END
$indexes$;

CREATE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 1';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00002_dead_letters.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 1 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- Rows of an adopted table that had used up their attempts become dead letters, once. Infinity
-- keeps them out of FetchUnpublishedBatch, and shows them to the operator.
-- This is a migration of its own, because its row locks could deadlock with a poller while the next
-- one waits for the table.

SET LOCAL lock_timeout = '1s';

UPDATE events.outbox
SET next_retry_at = 'infinity'
WHERE published_at IS NULL AND retry_count >= 10 AND next_retry_at IS DISTINCT FROM 'infinity';

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 2';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00003_invariants.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 2 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- The database keeps the specification's invariants: a published event stays published, and
-- retry_count never falls. The WHEN clauses spare a correct update the call.

SET LOCAL lock_timeout = '1s';

CREATE FUNCTION events.outbox_keep_published() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NEW.published_at IS NULL THEN
        RAISE EXCEPTION 'events.outbox: event % is published; published_at never goes back to NULL', OLD.id
            USING ERRCODE = 'check_violation', HINT = 'Insert a new event to send it again.';
    END IF;
    NEW.published_at := OLD.published_at; -- marking twice is harmless
    RETURN NEW;
END
$$;

CREATE FUNCTION events.outbox_keep_retry_count() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RAISE EXCEPTION 'events.outbox: retry_count of event % would fall from % to %; it never falls', OLD.id, OLD.retry_count, NEW.retry_count
        USING ERRCODE = 'check_violation', HINT = 'Set next_retry_at to retry an event, and leave retry_count.';
END
$$;

CREATE TRIGGER outbox_keep_published
BEFORE UPDATE ON events.outbox
FOR EACH ROW
WHEN (OLD.published_at IS NOT NULL AND NEW.published_at IS DISTINCT FROM OLD.published_at)
EXECUTE FUNCTION events.outbox_keep_published();

CREATE TRIGGER outbox_keep_retry_count
BEFORE UPDATE ON events.outbox
FOR EACH ROW
WHEN (NEW.retry_count < OLD.retry_count)
EXECUTE FUNCTION events.outbox_keep_retry_count();

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 3';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00004_retry_aggregate_idx.sql
DROP INDEX CONCURRENTLY IF EXISTS events.outbox_retry_aggregate_idx;
CREATE INDEX CONCURRENTLY outbox_retry_aggregate_idx
ON events.outbox (aggregate_type, aggregate_id, id)
WHERE published_at IS NULL AND next_retry_at < 'infinity';
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 3 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 4';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00005_unpublished_aggregate_idx.sql
DROP INDEX CONCURRENTLY IF EXISTS events.outbox_unpublished_aggregate_idx;
CREATE INDEX CONCURRENTLY outbox_unpublished_aggregate_idx
ON events.outbox (aggregate_type, aggregate_id, id)
WHERE published_at IS NULL;
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 4 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 5';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00006_delivery.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 5 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- Which subscribers have settled an event that others still miss: a retry calls only the others.
-- Rows exist for such events only, and are deleted with the event.

SET LOCAL lock_timeout = '1s';

CREATE TABLE events.outbox_delivery (
    outbox_id   BIGINT NOT NULL REFERENCES events.outbox (id) ON DELETE CASCADE,
    subscriber  TEXT NOT NULL,
    dead        BOOLEAN NOT NULL DEFAULT false, -- failed for good, as against delivered
    settled_at  TIMESTAMPTZ NOT NULL DEFAULT NOW(),
    PRIMARY KEY (outbox_id, subscriber)
);

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 6';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00007_notify.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 6 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- The wake-up: one empty NOTIFY on channel events_outbox_wake for each inserting transaction. A
-- statement that inserts no row sends none.
-- To poll only, for instance because two-phase commit refuses NOTIFY:
--   ALTER TABLE events.outbox DISABLE TRIGGER outbox_notify;

SET LOCAL lock_timeout = '1s';

CREATE FUNCTION events.outbox_notify() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM new_rows) THEN
        PERFORM pg_notify('events_outbox_wake', '');
    END IF;
    RETURN NULL;
END
$$;

CREATE TRIGGER outbox_notify
AFTER INSERT ON events.outbox
REFERENCING NEW TABLE AS new_rows
FOR EACH STATEMENT
EXECUTE FUNCTION events.outbox_notify();

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 7';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00008_autovacuum.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 7 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- A queue updates every row once and deletes it later. So vacuum runs after a fixed number of rows,
-- and not after a share of a table that grows for 30 days. Statistics stay fresh too.
--
-- There are no statistics of published_at. The share of unpublished rows changes faster than they
-- do. If they said that most rows are unpublished, PostgreSQL would not use the partial indexes.
-- Without them it always expects few.

SET LOCAL lock_timeout = '1s';

ALTER TABLE events.outbox SET (
    autovacuum_vacuum_scale_factor = 0,
    autovacuum_vacuum_threshold = 20000,
    autovacuum_vacuum_insert_scale_factor = 0,
    autovacuum_vacuum_insert_threshold = 100000,
    autovacuum_analyze_scale_factor = 0,
    autovacuum_analyze_threshold = 20000,
    autovacuum_vacuum_cost_delay = 1
);

ALTER TABLE events.outbox ALTER COLUMN published_at SET STATISTICS 0;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 8';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00009_gate.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 8 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- The gate: publishers send NOTIFY only while the worker sleeps. NOTIFY takes a lock of the whole
-- cluster at commit, and holds it during the flush of the log. So publishers that notify commit one
-- after another. An advisory lock avoids that. A sleeping worker holds it exclusively. A publisher
-- tries to take it shared, until its transaction ends:
--   taken      no worker sleeps, and none can fall asleep before this transaction has ended
--   not taken  a worker sleeps, or is about to: notify
-- The lock's keys are 1734440037 ("gate" in ASCII) and the OID of events.outbox.
--
-- SECURITY DEFINER, because some databases do not let everybody call the functions of advisory
-- locks.
--
-- There are three modes. SELECT events.outbox_set_notify(mode) switches at any time, without a lock on
-- the table:
--   gated   as above (the default)
--   always  every inserting transaction notifies, for other programs that listen
--   off     none does, so the worker polls; for two-phase commit, which refuses NOTIFY

SET LOCAL lock_timeout = '1s';

CREATE FUNCTION events.outbox_set_notify(mode TEXT) RETURNS VOID
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '3s' AS $set$
DECLARE
    body TEXT;
    needed TEXT;
    creator OID := (SELECT p.proowner FROM pg_proc p WHERE p.oid = 'events.outbox_notify()'::regprocedure);
BEGIN
    CASE mode
    WHEN 'gated' THEN
        needed := 'pg_catalog.pg_try_advisory_xact_lock_shared(integer, integer)';
        body := format('
BEGIN
    IF EXISTS (SELECT FROM new_rows) THEN
        IF NOT pg_try_advisory_xact_lock_shared(1734440037, TG_RELID::integer) THEN
            PERFORM pg_notify(%L, %L);
        END IF;
    END IF;
    RETURN NULL;
END
', 'events_outbox_wake', '');
    WHEN 'always' THEN
        needed := 'pg_catalog.pg_notify(text, text)';
        body := format('
BEGIN
    IF EXISTS (SELECT FROM new_rows) THEN
        PERFORM pg_notify(%L, %L);
    END IF;
    RETURN NULL;
END
', 'events_outbox_wake', '');
    WHEN 'off' THEN
        body := '
BEGIN
    RETURN NULL;
END
';
    ELSE
        RAISE EXCEPTION 'unknown mode %: want gated, always or off', quote_nullable(mode)
            USING ERRCODE = 'invalid_parameter_value';
    END CASE;

    IF NOT has_function_privilege(creator, needed, 'EXECUTE') THEN
        RAISE EXCEPTION 'the owner of events.outbox_notify() may not call %', needed
            USING ERRCODE = 'insufficient_privilege', HINT = format('GRANT EXECUTE ON FUNCTION %s TO %s', needed, creator::regrole);
    END IF;

    EXECUTE format('CREATE OR REPLACE FUNCTION events.outbox_notify() RETURNS trigger '
        'LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS %L', body);
    EXECUTE format('CREATE OR REPLACE FUNCTION events.outbox_notify_mode() RETURNS TEXT LANGUAGE sql STABLE PARALLEL SAFE AS %L',
        format('SELECT %L', mode));

    IF mode <> 'off' AND EXISTS (
        SELECT FROM pg_trigger t
        WHERE t.tgrelid = 'events.outbox'::regclass AND t.tgname = 'outbox_notify' AND t.tgenabled NOT IN ('O', 'A'))
    THEN
        ALTER TABLE events.outbox ENABLE TRIGGER outbox_notify;
    END IF;
END
$set$;

-- A trigger that somebody has switched off stays off.
SELECT events.outbox_set_notify(CASE WHEN t.tgenabled IN ('O', 'A') THEN 'gated' ELSE 'off' END)
FROM pg_catalog.pg_trigger t
WHERE t.tgrelid = 'events.outbox'::regclass AND t.tgname = 'outbox_notify';

-- The worker calls this to fall asleep. It waits up to 200 ms for the silent publishers to end,
-- because a waiting statement holds a snapshot. If they do not end in time, that is no error.
-- Meanwhile all other publishers notify.
CREATE FUNCTION events.outbox_close_gate() RETURNS BOOLEAN
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
BEGIN
    PERFORM pg_advisory_lock(1734440037, 'events.outbox'::regclass::oid::integer);
    RETURN true;
EXCEPTION WHEN lock_not_available THEN
    RETURN false;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 9';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00010_dead_idx.sql
DROP INDEX CONCURRENTLY IF EXISTS events.outbox_dead_idx;
CREATE INDEX CONCURRENTLY outbox_dead_idx
ON events.outbox (id)
WHERE published_at IS NULL AND next_retry_at = 'infinity';
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 9 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 10';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00011_cheaper_triggers.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 10 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- Cheaper triggers for those who insert events and mark them. `make bench/costs` measures them.
--
-- outbox_notify took half as long as the insert itself, for two reasons.
-- SET search_path cost more than the rest of the function. Now the function names every function by
-- its schema, and uses no operator and no table. So no search path can mislead it, and SECURITY
-- DEFINER is safe without SET.
-- The transition table was a copy of every inserted row. It only told whether a statement had
-- inserted anything. The transaction's id tells nearly the same: there is none before the first
-- write.
--
-- The invariants: PostgreSQL locks a row before it calls BEFORE triggers, whatever their WHEN says,
-- and logs the lock. AFTER triggers avoid that. They cannot change a row, so an update corrects a
-- second mark.

SET LOCAL lock_timeout = '1s';

CREATE OR REPLACE FUNCTION events.outbox_set_notify(mode TEXT) RETURNS VOID
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '3s' AS $set$
DECLARE
    written CONSTANT TEXT := 'pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL';
    condition TEXT; -- on which an inserting statement notifies
    needed TEXT;
    creator OID := (SELECT p.proowner FROM pg_proc p WHERE p.oid = 'events.outbox_notify()'::regprocedure);
BEGIN
    CASE mode
    WHEN 'gated' THEN
        needed := 'pg_catalog.pg_try_advisory_xact_lock_shared(integer, integer)';
        condition := written || ' AND NOT pg_catalog.pg_try_advisory_xact_lock_shared(1734440037, TG_RELID::integer)';
    WHEN 'always' THEN
        needed := 'pg_catalog.pg_notify(text, text)';
        condition := written;
    WHEN 'off' THEN
        condition := 'false';
    ELSE
        RAISE EXCEPTION 'unknown mode %: want gated, always or off', quote_nullable(mode)
            USING ERRCODE = 'invalid_parameter_value';
    END CASE;

    IF NOT has_function_privilege(creator, needed, 'EXECUTE') THEN
        RAISE EXCEPTION 'the owner of events.outbox_notify() may not call %', needed
            USING ERRCODE = 'insufficient_privilege', HINT = format('GRANT EXECUTE ON FUNCTION %s TO %s', needed, creator::regrole);
    END IF;

    EXECUTE format('CREATE OR REPLACE FUNCTION events.outbox_notify() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS %L', format('
BEGIN
    IF %s THEN
        PERFORM pg_catalog.pg_notify(%L, %L);
    END IF;
    RETURN NULL;
END
', condition, 'events_outbox_wake', ''));
    EXECUTE format('CREATE OR REPLACE FUNCTION events.outbox_notify_mode() RETURNS TEXT LANGUAGE sql STABLE PARALLEL SAFE AS %L',
        format('SELECT %L', mode));

    IF mode <> 'off' AND EXISTS (
        SELECT FROM pg_trigger t
        WHERE t.tgrelid = 'events.outbox'::regclass AND t.tgname = 'outbox_notify' AND t.tgenabled NOT IN ('O', 'A'))
    THEN
        ALTER TABLE events.outbox ENABLE TRIGGER outbox_notify;
    END IF;
END
$set$;

CREATE OR REPLACE FUNCTION events.outbox_keep_published() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NEW.published_at IS NULL THEN
        RAISE EXCEPTION 'events.outbox: event % is published; published_at never goes back to NULL', OLD.id
            USING ERRCODE = 'check_violation', HINT = 'Insert a new event to send it again.';
    END IF;
    UPDATE events.outbox SET published_at = OLD.published_at WHERE id = OLD.id; -- marking twice is harmless
    RETURN NULL;
END
$$;

-- Replacing a trigger switches it on. One that somebody had switched off is switched off again.
DO $$
DECLARE
    switched TEXT := (
        SELECT string_agg(format('ALTER TABLE events.outbox %s TRIGGER %I',
            CASE t.tgenabled WHEN 'D' THEN 'DISABLE' WHEN 'R' THEN 'ENABLE REPLICA' ELSE 'ENABLE ALWAYS' END, t.tgname), '; ')
        FROM pg_catalog.pg_trigger t
        WHERE t.tgrelid = 'events.outbox'::regclass AND t.tgenabled <> 'O'
          AND t.tgname IN ('outbox_notify', 'outbox_keep_published', 'outbox_keep_retry_count'));
BEGIN
    PERFORM events.outbox_set_notify(events.outbox_notify_mode());

    CREATE OR REPLACE TRIGGER outbox_notify
    AFTER INSERT ON events.outbox
    FOR EACH STATEMENT
    EXECUTE FUNCTION events.outbox_notify();

    CREATE OR REPLACE TRIGGER outbox_keep_published
    AFTER UPDATE ON events.outbox
    FOR EACH ROW
    WHEN (NEW.published_at > OLD.published_at OR NEW.published_at IS NULL AND OLD.published_at IS NOT NULL)
    EXECUTE FUNCTION events.outbox_keep_published();

    CREATE OR REPLACE TRIGGER outbox_keep_retry_count
    AFTER UPDATE ON events.outbox
    FOR EACH ROW
    WHEN (NEW.retry_count < OLD.retry_count)
    EXECUTE FUNCTION events.outbox_keep_retry_count();

    IF switched IS NOT NULL THEN
        EXECUTE switched;
    END IF;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 11';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00012_drop_unpublished_aggregate_idx.sql
DROP INDEX CONCURRENTLY IF EXISTS events.outbox_unpublished_aggregate_idx;
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 11 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 12';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00013_owed.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 12 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- Where an event has several subscribers, one that fails holds up no other: the event is published, and this table says who
-- has yet to get it. It takes the place of outbox_delivery, which workers of the version before still use.

SET LOCAL lock_timeout = '1s';

CREATE TABLE events.outbox_owed (
    outbox_id       BIGINT NOT NULL REFERENCES events.outbox (id) ON DELETE CASCADE,
    subscriber      TEXT NOT NULL,                       -- '': the event had no subscriber
    aggregate_type  TEXT NOT NULL,
    aggregate_id    UUID NOT NULL,
    onward          BOOLEAN NOT NULL,                    -- it has not got the later events of the aggregate either
    retry_count     INTEGER NOT NULL DEFAULT 0,
    last_error      TEXT,
    next_retry_at   TIMESTAMPTZ NOT NULL DEFAULT NOW(),  -- infinity: a dead letter
    PRIMARY KEY (outbox_id, subscriber)
);

CREATE INDEX outbox_owed_due_idx
ON events.outbox_owed (subscriber, next_retry_at, outbox_id);

CREATE INDEX outbox_owed_aggregate_idx
ON events.outbox_owed (aggregate_type, aggregate_id, subscriber, outbox_id)
WHERE next_retry_at < 'infinity';

-- Nobody may delete an event that a subscriber has yet to get. A DELETE skips it. SECURITY DEFINER: whoever may delete events
-- need not be allowed to read the new table.
CREATE FUNCTION events.outbox_keep_owed() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF EXISTS (SELECT FROM events.outbox_owed)
       AND (EXISTS (SELECT FROM events.outbox_owed o WHERE o.outbox_id = OLD.id)
            OR EXISTS (SELECT FROM events.outbox_owed o
                       WHERE o.aggregate_type = OLD.aggregate_type AND o.aggregate_id = OLD.aggregate_id
                         AND o.next_retry_at < 'infinity' AND o.onward AND o.outbox_id < OLD.id)) THEN
        RETURN NULL;
    END IF;
    RETURN OLD;
END
$$;

CREATE TRIGGER outbox_keep_owed
BEFORE DELETE ON events.outbox
FOR EACH ROW
WHEN (OLD.published_at IS NOT NULL)
EXECUTE FUNCTION events.outbox_keep_owed();

-- Workers write down their subscribers here when they take over.
CREATE TABLE events.outbox_subscriber (
    name       TEXT PRIMARY KEY,
    paused_at  TIMESTAMPTZ      -- an operator has paused it
);

-- A transaction of a handler says here that its subscriber has the event. The worker removes the row when it marks the event.
CREATE TABLE events.outbox_receipt (
    outbox_id   BIGINT NOT NULL,
    subscriber  TEXT NOT NULL,
    PRIMARY KEY (outbox_id, subscriber)
);

-- Says whether this transaction is the first of the subscriber that has the event. The namespace shows whether it is the event of
-- this database. Two statements: the second one sees what was committed while the first one waited for another transaction.
CREATE FUNCTION events.outbox_complete(event_id BIGINT, subscriber_name TEXT, OUT namespace UUID, OUT first BOOLEAN)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE EXCEPTION 'events.outbox_complete needs a transaction that is READ COMMITTED' USING ERRCODE = 'feature_not_supported';
    END IF;
    IF NOT EXISTS (SELECT FROM events.outbox o WHERE o.id = event_id) THEN
        RAISE EXCEPTION 'event % does not exist in database %', event_id, current_database() USING ERRCODE = 'no_data_found';
    END IF;
    INSERT INTO events.outbox_receipt (outbox_id, subscriber) VALUES (event_id, subscriber_name) ON CONFLICT DO NOTHING;
    first := FOUND;
    SELECT m.namespace, first AND EXISTS (
        SELECT FROM events.outbox o
        WHERE o.id = event_id
          AND (o.published_at IS NULL
               OR EXISTS (SELECT FROM events.outbox_owed w
                          WHERE w.aggregate_type = o.aggregate_type AND w.aggregate_id = o.aggregate_id AND w.subscriber = subscriber_name
                            AND w.next_retry_at < 'infinity' AND (w.outbox_id = o.id OR w.onward AND w.outbox_id < o.id))))
    INTO namespace, first
    FROM events.outbox_meta m;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_complete(BIGINT, TEXT) FROM PUBLIC;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 13';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00014_history.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 13 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- What operators ask about, and the rows of events do not say. Workers write the first three tables: a row for each failed
-- attempt, one for each minute in which something happened, and one for each event type. Publishers write none of them.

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
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00015_services.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 14 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- What services in any language call: publish an event, name an aggregate, and remember what was received.

SET LOCAL lock_timeout = '1s';

-- The id of an aggregate whose own key is no UUID, such as 42 or cus_9s6XK. A key that is a UUID stays as it is. Else it is a
-- UUID of version 8, made from SHA-256 as RFC 9562 shows in B.2. outbox.AggregateID in Go returns the same.
CREATE FUNCTION events.aggregate_id(aggregate_type TEXT, key TEXT) RETURNS UUID
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
AS $$
    SELECT CASE
        WHEN key ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN key::uuid
        ELSE encode(set_byte(set_byte(substring(hash FOR 16), 6, get_byte(hash, 6) & 15 | 128), 8, get_byte(hash, 8) & 63 | 128), 'hex')::uuid
    END
    FROM sha256('\x5f247d1b53064155b2347b437821234e'::bytea || convert_to(aggregate_type || '/' || key, 'UTF8')) AS hash
$$;

-- The same for numbers and UUIDs.
CREATE FUNCTION events.aggregate_id(aggregate_type TEXT, key ANYELEMENT) RETURNS UUID
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
AS 'SELECT events.aggregate_id(aggregate_type, key::text)';

-- Publishes an event in the caller's transaction, and returns its id.
CREATE FUNCTION events.publish(
    aggregate_type TEXT, aggregate_id TEXT, event_type TEXT, data JSONB DEFAULT 'null', version INTEGER DEFAULT 1,
    correlation_id TEXT DEFAULT NULL, causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL
) RETURNS BIGINT
LANGUAGE plpgsql
AS $$
DECLARE
    event_id BIGINT;
BEGIN
    IF (aggregate_type <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1) IS NOT TRUE THEN
        RAISE EXCEPTION 'events.publish needs an aggregate_type, an aggregate_id, an event_type and a version from 1 on'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
    VALUES (publish.aggregate_type, events.aggregate_id(publish.aggregate_type, publish.aggregate_id), publish.event_type, jsonb_build_object(
        'version', version, 'data', COALESCE(data, 'null'),
        'metadata', jsonb_strip_nulls(jsonb_build_object(
            'publisher', NULLIF(current_setting('application_name'), ''), 'correlation_id', correlation_id, 'causation_id', causation_id,
            'traceparent', traceparent))))
    RETURNING id INTO event_id;
    RETURN event_id;
END
$$;

-- The same for aggregates whose ids are numbers or UUIDs.
CREATE FUNCTION events.publish(
    aggregate_type TEXT, aggregate_id ANYELEMENT, event_type TEXT, data JSONB DEFAULT 'null', version INTEGER DEFAULT 1,
    correlation_id TEXT DEFAULT NULL, causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL
) RETURNS BIGINT
LANGUAGE sql
AS $$
    SELECT events.publish(aggregate_type, aggregate_id::text, event_type, data, version, correlation_id, causation_id, traceparent)
$$;

-- The ids of events that came from other outboxes. A row is forgotten when no sender can repeat its event any more.
CREATE TABLE events.outbox_received (
    source       TEXT NOT NULL,
    id           TEXT NOT NULL,
    received_at  TIMESTAMPTZ NOT NULL DEFAULT NOW(),
    PRIMARY KEY (source, id)
);

CREATE INDEX outbox_received_at_idx
ON events.outbox_received (received_at);

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 15';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00016_groups.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 15 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- Progress belongs to the subscriber: each has one bit per event. A group is one worker program.
--
-- A subscriber lacks an event in three cases:
--   pending  its patterns match the type, COALESCE(published_at, 'infinity') >= its since, and its
--            bit is not set
--   owed     events.outbox_owed has a row for the two
--   onward   its patterns match the type, and an earlier event of the aggregate has an onward row

-- Other sessions lock these tables in any order. So each try gets all locks or releases them within
-- a second, before PostgreSQL would end one of those sessions for a deadlock.
DO $$
DECLARE
    last_try BOOLEAN;
BEGIN
    -- Only vacuum conflicts with this lock, and autovacuum gives way after a second.
    SET LOCAL lock_timeout = '2s';
    LOCK TABLE events.outbox, events.outbox_owed IN SHARE UPDATE EXCLUSIVE MODE;
    FOR try IN 1..10 LOOP
        BEGIN
            last_try := try = 10;
            SET LOCAL lock_timeout = '150ms';
            PERFORM pg_advisory_xact_lock(x'6f776564'::int, 0); -- workers of schema 15 write owed rows under it
            last_try := true; -- a long transaction must not make publishers wait ten times
            SET LOCAL lock_timeout = '650ms';
            LOCK TABLE events.outbox IN SHARE ROW EXCLUSIVE MODE;
            last_try := try = 10;
            SET LOCAL lock_timeout = '40ms';
            LOCK TABLE events.outbox_owed IN SHARE ROW EXCLUSIVE MODE;
            LOCK TABLE events.outbox_subscriber, events.outbox_discarded IN ACCESS EXCLUSIVE MODE;
            EXIT;
        EXCEPTION WHEN lock_not_available THEN
            IF last_try THEN
                RAISE;
            END IF;
            PERFORM pg_sleep(0.1);
        END;
    END LOOP;
END
$$;
SET LOCAL lock_timeout = '1s';

-- The named groups. Their number is added to the keys of their locks; the unnamed group has 0.
CREATE TABLE events.outbox_group (
    name    TEXT PRIMARY KEY,
    number  SMALLINT NOT NULL,
    stamps  BOOLEAN NOT NULL DEFAULT false  -- it has a hook, so no other group sets published_at
);

CREATE UNIQUE INDEX outbox_group_number_idx
ON events.outbox_group (number);

-- since is infinity in the unnamed group and -infinity in a named one. It is finite until a walk
-- through the table has turned it into bits or owed rows. The same walk narrows the patterns to
-- the types.
ALTER TABLE events.outbox_subscriber
    ADD group_name     TEXT NOT NULL DEFAULT '',
    ADD types          TEXT[],                         -- as subscribed; NULL: not known
    ADD patterns       TEXT[] NOT NULL DEFAULT '{%}',  -- for LIKE ANY
    ADD since          TIMESTAMPTZ NOT NULL DEFAULT 'infinity',
    ADD walked         BIGINT,                         -- the id that a walk has reached
    ADD missing_since  TIMESTAMPTZ;                    -- its group has started without it

-- A bit says that the subscriber has handled the event, does not want it, or has an owed row.
CREATE TABLE events.outbox_mark (
    subscriber  TEXT NOT NULL REFERENCES events.outbox_subscriber (name) ON UPDATE CASCADE ON DELETE CASCADE,
    block       BIGINT NOT NULL,     -- id >> 10
    bits        BIT(1024) NOT NULL,  -- at id & 1023
    PRIMARY KEY (subscriber, block)
) WITH (fillfactor = 50);

CREATE INDEX outbox_owed_onward_idx
ON events.outbox_owed (subscriber, outbox_id)
WHERE onward AND isfinite(next_retry_at); -- no query of schema 15 matches this: it would read all rows

-- The first spans of ids without a subscriber's bit, between two ids, in rising order.
CREATE FUNCTION events.outbox_unmarked(subscriber_name TEXT, from_id BIGINT, to_id BIGINT, most INTEGER)
RETURNS TABLE (first_id BIGINT, last_id BIGINT)
LANGUAGE plpgsql STABLE STRICT ROWS 1
SET enable_sort = off SET jit = off
AS $$
DECLARE
    base BIGINT;
    digits BYTEA; -- the bits of a block, and a 0; NULL: all are set
    ones INTEGER; -- where a run of set bits begins
    zero INTEGER; -- the position after it
BEGIN
    first_id := from_id;
    <<blocks>>
    FOR base, digits IN
        SELECT m.block << 10, CASE WHEN bit_count(m.bits) < 1024 THEN convert_to(m.bits::text || '0', 'SQL_ASCII') END
        FROM events.outbox_mark m
        WHERE m.subscriber = subscriber_name AND m.block BETWEEN from_id >> 10 AND to_id >> 10
        ORDER BY m.block
    LOOP
        zero := GREATEST(first_id, base) - base;
        WHILE zero < 1024 LOOP
            ones := zero + COALESCE(position('1' IN substr(digits, zero + 1)) - 1, 0);
            EXIT WHEN ones < zero;
            EXIT blocks WHEN base + ones > to_id;
            zero := COALESCE(ones + position('0' IN substr(digits, ones + 1)) - 1, 1024);
            IF base + ones > first_id THEN
                last_id := base + ones - 1;
                RETURN NEXT;
                most := most - 1;
            END IF;
            IF most <= 0 OR base + (zero - 1) >= to_id THEN
                RETURN;
            END IF;
            first_id := base + zero;
        END LOOP;
    END LOOP;
    IF first_id <= to_id THEN
        last_id := to_id;
        RETURN NEXT;
    END IF;
END
$$;

-- Writes outcomes in one round trip, so that a frozen worker holds no row of bits. It locks events,
-- then owed rows, then bits, each in the order of their keys.
--
--   the first four           the events as they were read, in runs of ids: see the query MarkRecognised.
--                            If one differs, nothing is written and the only result has no subscriber
--   mark_*                   bits to set, as hex digits
--   the other arrays         outcomes that concern owed rows or receipts. old_counts is -1 if no owed
--                            row was read. delays_us is -1 for a dead letter and -2 for a success. The
--                            subscriber '' is for an event that the worker has no subscriber for
--
-- The result has the owed rows that were written. Plans may date from empty tables, where every
-- index looks as good. So each lookup asks for an order that only the primary key has.
CREATE FUNCTION events.outbox_settle(
    first_ids BIGINT[], last_ids BIGINT[], identities BYTEA, server TIMESTAMPTZ,
    mark_subscribers TEXT[], mark_blocks BIGINT[], mark_bits TEXT[],
    owed_ids BIGINT[], subscribers TEXT[], old_counts INTEGER[], new_counts INTEGER[], delays_us BIGINT[], errors TEXT[]
) RETURNS TABLE (event_id BIGINT, subscriber_name TEXT, due_at TIMESTAMPTZ)
LANGUAGE plpgsql
SET lock_timeout = '1s' SET plan_cache_mode = force_generic_plan SET jit = off
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off
AS $$
DECLARE
    r RECORD;
    owed TID[];
BEGIN
    IF cardinality(owed_ids) > 0 THEN
        PERFORM FROM events.outbox e
        WHERE e.id = ANY (ARRAY(SELECT o.id FROM unnest(owed_ids, old_counts, delays_us) o (id, old_count, delay_us)
                                WHERE o.old_count < 0 AND o.delay_us > -2))
        ORDER BY e.id FOR KEY SHARE;
    END IF;

    IF server <> pg_postmaster_start_time() OR identities <> (
        SELECT COALESCE(string_agg(timestamptz_send(COALESCE(e.occurred_at, '-infinity')) || uuid_send(e.aggregate_id), ''), '')
        FROM unnest(first_ids, last_ids) s (first_id, last_id),
             LATERAL (SELECT i.occurred_at, i.aggregate_id FROM events.outbox i
                      WHERE i.id BETWEEN s.first_id AND s.last_id ORDER BY i.id OFFSET 0) e)
    THEN
        RETURN NEXT;
        RETURN;
    END IF;

    IF cardinality(owed_ids) > 0 THEN
        PERFORM (SELECT true FROM events.outbox_owed w
                 WHERE w.outbox_id = ANY (ARRAY[o.id]) AND w.subscriber || '' = o.name ORDER BY w.outbox_id FOR UPDATE)
        FROM unnest(owed_ids, subscribers) o (id, name);
        -- Two workers can have one event for a moment. The second one must see the first one's outcome.
        INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
        SELECT b.name, b.block, 0::bit(1024)
        FROM unnest(mark_subscribers, mark_blocks) b (name, block) JOIN events.outbox_subscriber s ON s.name = b.name
        ORDER BY 1, 2
        ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits WHERE false;
        owed := ARRAY(SELECT (SELECT w.ctid FROM events.outbox_owed w
                              WHERE w.outbox_id = ANY (ARRAY[o.id]) AND w.subscriber || '' = o.name ORDER BY w.outbox_id FOR UPDATE)
                      FROM unnest(owed_ids, subscribers) o (id, name));

        FOR r IN
            SELECT o.*, CASE WHEN o.delay_us < 0 THEN 'infinity' ELSE now() + o.delay_us * interval '1 microsecond' END AS due
            FROM unnest(owed_ids, subscribers, owed, old_counts, new_counts, delays_us, errors)
                 o (id, name, place, old_count, new_count, delay_us, error)
        LOOP
            IF r.delay_us = -2 THEN
                DELETE FROM events.outbox_owed w
                WHERE w.ctid = r.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward;
                DELETE FROM events.outbox_receipt c WHERE c.outbox_id = r.id AND c.subscriber = r.name;
                CONTINUE;
            END IF;
            UPDATE events.outbox_owed w
            SET retry_count = r.new_count, last_error = r.error, next_retry_at = r.due
            WHERE w.ctid = r.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward
              AND w.retry_count = r.old_count;
            IF NOT FOUND THEN -- the first failure, or a failover has lost the owed row
                INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
                SELECT e.id, r.name, e.aggregate_type, e.aggregate_id, false, r.new_count, r.error, r.due
                FROM (SELECT * FROM events.outbox i WHERE i.id = ANY (ARRAY[r.id]) ORDER BY i.id OFFSET 0) e
                WHERE CASE r.name
                    WHEN '' THEN e.published_at IS NULL AND NOT EXISTS (
                        SELECT FROM events.outbox_subscriber s
                        WHERE e.event_type LIKE ANY (s.patterns) AND (s.group_name <> '' OR s.missing_since IS NULL))
                    ELSE COALESCE((SELECT get_bit(m.bits, (r.id & 1023)::int) = 0 FROM events.outbox_mark m
                                   WHERE m.subscriber = r.name AND m.block = r.id >> 10), true)
                         AND (e.published_at IS NULL OR cardinality(mark_blocks) > 0) END
                ON CONFLICT (outbox_id, subscriber) DO NOTHING;
            END IF;
            IF FOUND THEN
                event_id := r.id;
                subscriber_name := r.name;
                due_at := r.due;
                RETURN NEXT;
            END IF;
        END LOOP;
    END IF;

    INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
    SELECT b.name, b.block, ('x' || b.bits)::bit(1024)
    FROM unnest(mark_subscribers, mark_blocks, mark_bits) b (name, block, bits) JOIN events.outbox_subscriber s ON s.name = b.name
    ORDER BY 1, 2
    ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits | EXCLUDED.bits;
END
$$;

-- A DELETE skips an event that a named group lacks, and a published or dead one that is owed to
-- anybody. One statement asks for both, because a failure turns a pending event into an owed one.
-- A skipped dead letter becomes published: the unnamed group has discarded it.
--
-- The statistics often say that these tables are empty. The settings and the ORDER BY force the
-- indexes all the same, as db/queries/events/poller_fetch.sql explains.
CREATE OR REPLACE FUNCTION events.outbox_keep_owed() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.group_name <> '') AND NOT EXISTS (SELECT FROM events.outbox_owed) THEN
        RETURN OLD;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_subscriber s
               WHERE s.group_name <> '' AND OLD.event_type LIKE ANY (s.patterns) AND COALESCE(OLD.published_at, 'infinity') >= s.since
                 AND COALESCE((SELECT get_bit(m.bits, (OLD.id & 1023)::int) FROM events.outbox_mark m
                               WHERE m.subscriber = s.name AND m.block = OLD.id >> 10), 0) = 0)
       OR EXISTS (SELECT FROM ((SELECT o.subscriber FROM events.outbox_owed o WHERE o.outbox_id = ANY (ARRAY[OLD.id]) ORDER BY o.outbox_id OFFSET 0)
                               UNION ALL
                               (SELECT o.subscriber FROM events.outbox_owed o
                                WHERE o.aggregate_type = ANY (ARRAY[OLD.aggregate_type]) AND o.aggregate_id = OLD.aggregate_id
                                  AND o.next_retry_at < 'infinity' AND o.onward AND o.outbox_id < OLD.id
                                ORDER BY o.aggregate_type OFFSET 0)) w
                  WHERE OLD.published_at IS NOT NULL OR OLD.next_retry_at = 'infinity'
                     OR w.subscriber = ANY (ARRAY(SELECT s.name FROM events.outbox_subscriber s WHERE s.group_name <> '')))
    THEN
        IF OLD.published_at IS NULL AND OLD.next_retry_at = 'infinity' AND TG_RELID = to_regclass('events.outbox') THEN
            UPDATE events.outbox e SET published_at = now(), next_retry_at = NULL WHERE e.ctid = OLD.ctid;
        END IF;
        RETURN NULL;
    END IF;
    RETURN OLD;
END
$$;

CREATE TRIGGER outbox_keep_pending
BEFORE DELETE ON events.outbox
FOR EACH ROW
WHEN (OLD.published_at IS NULL)
EXECUTE FUNCTION events.outbox_keep_owed();

-- Bits and receipts go with their event. Else a new event with the same id would count as handled.
CREATE FUNCTION events.outbox_clear_marks() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
DECLARE
    b RECORD;
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox') THEN -- the former table after a swap
        RETURN NULL;
    END IF;
    IF TG_OP = 'TRUNCATE' THEN
        DELETE FROM events.outbox_mark;
        DELETE FROM events.outbox_receipt;
        RETURN NULL;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_mark) THEN
        FOR b IN
            SELECT s.name, g.block, g.bits
            FROM events.outbox_subscriber s,
                 (SELECT id >> 10 AS block, bit_or(set_bit(0::bit(1024), (id & 1023)::int, 1)) AS bits FROM gone GROUP BY 1) g
            ORDER BY 1, 2
        LOOP
            UPDATE events.outbox_mark m SET bits = m.bits & ~b.bits
            WHERE m.subscriber = b.name AND m.block = b.block AND bit_count(m.bits & b.bits) > 0;
            DELETE FROM events.outbox_mark m WHERE m.subscriber = b.name AND m.block = b.block AND bit_count(m.bits) = 0;
        END LOOP;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_receipt) THEN
        DELETE FROM events.outbox_receipt r WHERE r.outbox_id = ANY (ARRAY(SELECT id FROM gone));
    END IF;
    RETURN NULL;
END
$$;

CREATE TRIGGER outbox_clear_marks
AFTER DELETE ON events.outbox
REFERENCING OLD TABLE AS gone
FOR EACH STATEMENT
EXECUTE FUNCTION events.outbox_clear_marks();

CREATE TRIGGER outbox_clear_all_marks
AFTER TRUNCATE ON events.outbox
FOR EACH STATEMENT
EXECUTE FUNCTION events.outbox_clear_marks();

-- Two rules for new owed rows, which workers of schema 15 do not know.
-- An event is nobody's dead letter only if no named group wants it.
-- An onward row replaces a plain one. Else ON CONFLICT DO NOTHING would lose the later events.
CREATE FUNCTION events.outbox_check_owed() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    plain RECORD;
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox_owed') THEN
        RETURN NEW;
    END IF;
    IF NEW.subscriber = '' THEN
        RETURN CASE WHEN NOT EXISTS (
            SELECT FROM (SELECT o.event_type FROM events.outbox o WHERE o.id = ANY (ARRAY[NEW.outbox_id]) ORDER BY o.id OFFSET 0) e, events.outbox_subscriber s
            WHERE s.group_name <> '' AND e.event_type LIKE ANY (s.patterns)) THEN NEW END;
    END IF;
    SELECT w.ctid AS place, w.retry_count, w.last_error, w.next_retry_at INTO plain FROM events.outbox_owed w
    WHERE w.outbox_id = ANY (ARRAY[NEW.outbox_id]) AND w.subscriber || '' = NEW.subscriber AND NOT w.onward
    ORDER BY w.outbox_id FOR UPDATE;
    IF FOUND THEN
        DELETE FROM events.outbox_owed w WHERE w.ctid = plain.place;
    END IF;
    IF plain.next_retry_at < 'infinity' THEN
        NEW.retry_count := plain.retry_count;
        NEW.last_error := plain.last_error;
        NEW.next_retry_at := plain.next_retry_at;
    END IF;
    RETURN NEW;
END
$$;

CREATE TRIGGER outbox_check_owed
BEFORE INSERT ON events.outbox_owed
FOR EACH ROW
WHEN (NEW.subscriber = '' OR NEW.onward)
EXECUTE FUNCTION events.outbox_check_owed();

-- Another group may have set published_at, so the subscriber's own bit decides.
CREATE OR REPLACE FUNCTION events.outbox_complete(event_id BIGINT, subscriber_name TEXT, OUT namespace UUID, OUT first BOOLEAN)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE EXCEPTION 'events.outbox_complete needs a transaction that is READ COMMITTED' USING ERRCODE = 'feature_not_supported';
    END IF;
    IF NOT EXISTS (SELECT FROM events.outbox o WHERE o.id = ANY (ARRAY[event_id]) ORDER BY o.id OFFSET 0) THEN
        RAISE EXCEPTION 'event % does not exist in database %', event_id, current_database() USING ERRCODE = 'no_data_found';
    END IF;
    INSERT INTO events.outbox_receipt (outbox_id, subscriber) VALUES (event_id, subscriber_name) ON CONFLICT DO NOTHING;
    first := FOUND;
    SELECT m.namespace, first AND EXISTS (
        SELECT FROM events.outbox o
        WHERE o.id = ANY (ARRAY[event_id])
          AND ((o.published_at IS NULL OR EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.name = subscriber_name AND s.group_name <> ''))
               AND NOT EXISTS (SELECT FROM events.outbox_mark k
                               WHERE k.subscriber = subscriber_name AND k.block = event_id >> 10 AND get_bit(k.bits, (event_id & 1023)::int) = 1)
               OR EXISTS (SELECT FROM events.outbox_owed w
                          WHERE w.aggregate_type = ANY (ARRAY[o.aggregate_type]) AND w.aggregate_id = o.aggregate_id AND w.subscriber = subscriber_name
                            AND w.next_retry_at < 'infinity' AND (w.outbox_id = o.id OR w.onward AND w.outbox_id < o.id)
                          ORDER BY w.aggregate_type OFFSET 0))
        ORDER BY o.id OFFSET 0)
    INTO namespace, first
    FROM events.outbox_meta m;
END
$$;

-- A backslash would make the result depend on standard_conforming_strings.
CREATE OR REPLACE FUNCTION events.aggregate_id(aggregate_type TEXT, key TEXT) RETURNS UUID
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
AS $$
    SELECT CASE
        WHEN key ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN key::uuid
        ELSE encode(set_byte(set_byte(substring(hash FOR 16), 6, get_byte(hash, 6) & 15 | 128), 8, get_byte(hash, 8) & 63 | 128), 'hex')::uuid
    END
    FROM sha256(decode('5f247d1b53064155b2347b437821234e', 'hex') || convert_to(aggregate_type || '/' || key, 'UTF8')) AS hash
$$;

-- The table has no key. Under a publication, a DELETE needs a replica identity.
ALTER TABLE events.outbox_discarded REPLICA IDENTITY FULL;

-- Roles keep their jobs: a privilege on an old table brings the matching new ones.
DO $$
DECLARE
    statement TEXT;
BEGIN
    FOR statement IN
        SELECT format('GRANT %s TO %s%s', n.gets, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END,
                      CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END)
        FROM (VALUES
            ('events.outbox_owed', 'SELECT', 'SELECT ON events.outbox_mark, events.outbox_group, events.outbox_subscriber'),
            ('events.outbox_owed', 'SELECT', 'EXECUTE ON FUNCTION events.outbox_unmarked'),
            ('events.outbox_owed', 'INSERT', 'INSERT ON events.outbox_mark, events.outbox_group'),
            ('events.outbox_owed', 'UPDATE', 'UPDATE ON events.outbox_mark, events.outbox_group'),
            ('events.outbox_owed', 'DELETE', 'DELETE ON events.outbox_mark'),
            ('events.outbox_owed', 'TRUNCATE', 'TRUNCATE ON events.outbox_mark, events.outbox_group'),
            ('events.outbox_subscriber', 'INSERT', 'UPDATE ON events.outbox_subscriber'),
            ('events.outbox_subscriber', 'INSERT', 'EXECUTE ON FUNCTION events.outbox_settle'),
            ('events.outbox_subscriber', 'DELETE', 'DELETE ON events.outbox_group')
        ) n (relation, has, gets)
        JOIN pg_catalog.pg_class c ON c.oid = n.relation::regclass
        JOIN aclexplode(COALESCE(c.relacl, acldefault('r', c.relowner))) a ON a.privilege_type = n.has
        WHERE pg_get_userbyid(a.grantee) <> current_user
    LOOP
        EXECUTE statement;
    END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 16';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00017_scheduled.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 16 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- Events for later wait in a table of their own, so they block no aggregate. A worker moves them
-- into events.outbox when they are due.

SET LOCAL lock_timeout = '1s';

CREATE TABLE events.outbox_scheduled (
    key             TEXT PRIMARY KEY,
    due_at          TIMESTAMPTZ NOT NULL CHECK (isfinite(due_at)),
    scheduled_at    TIMESTAMPTZ NOT NULL DEFAULT clock_timestamp(), -- orders events with the same due_at
    aggregate_type  TEXT NOT NULL,
    aggregate_id    UUID NOT NULL,
    event_type      TEXT NOT NULL,
    payload         JSONB NOT NULL,
    retry_at        TIMESTAMPTZ, -- set, with last_error, once events.outbox has refused the event
    last_error      TEXT
) WITH (autovacuum_vacuum_scale_factor = 0.02); -- each poll walks over the index entries of moved rows

CREATE INDEX outbox_scheduled_next_idx
ON events.outbox_scheduled (COALESCE(retry_at, due_at), due_at, scheduled_at);

CREATE INDEX outbox_scheduled_refused_idx
ON events.outbox_scheduled (due_at)
WHERE retry_at IS NOT NULL;

-- Schedules an event in the caller's transaction, in place of a waiting one with the same key.
-- Returns the key, which is random if the caller gave none.
CREATE FUNCTION events.schedule(
    key TEXT, at TIMESTAMPTZ, aggregate_type TEXT, aggregate_id TEXT, event_type TEXT, data JSONB DEFAULT 'null', version INTEGER DEFAULT 1,
    correlation_id TEXT DEFAULT NULL, causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL
) RETURNS TEXT
LANGUAGE plpgsql
AS $$
#variable_conflict use_column
DECLARE
    chosen TEXT := COALESCE(NULLIF(key, ''), gen_random_uuid()::text);
    about UUID := events.aggregate_id(aggregate_type, aggregate_id);
    envelope JSONB := jsonb_build_object(
        'version', version, 'data', COALESCE(data, 'null'),
        'metadata', jsonb_strip_nulls(jsonb_build_object(
            'publisher', NULLIF(current_setting('application_name'), ''), 'correlation_id', correlation_id, 'causation_id', causation_id,
            'traceparent', traceparent, 'aggregate_key', CASE WHEN about::text <> lower(aggregate_id) THEN aggregate_id END)));
BEGIN
    IF (aggregate_type <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1) IS NOT TRUE THEN
        RAISE EXCEPTION 'events.schedule needs an aggregate_type, an aggregate_id, an event_type and a version from 1 on'
            USING ERRCODE = 'invalid_parameter_value';
    ELSIF (at >= '0001-01-01Z' AND at < '10000-01-01Z') IS NOT TRUE THEN
        RAISE EXCEPTION 'events.schedule needs a time in the years 1 to 9999' USING ERRCODE = 'invalid_parameter_value';
    ELSIF GREATEST(octet_length(key), octet_length(aggregate_type), octet_length(event_type)) > 2048 THEN
        RAISE EXCEPTION 'events.schedule takes at most 2048 bytes as key, aggregate_type or event_type' USING ERRCODE = 'invalid_parameter_value';
    END IF;
    -- EXCLUDED would need the privilege to read payloads.
    INSERT INTO events.outbox_scheduled (key, due_at, aggregate_type, aggregate_id, event_type, payload)
    VALUES (chosen, at, schedule.aggregate_type, about, schedule.event_type, envelope)
    ON CONFLICT (key) DO UPDATE
    SET due_at = at, aggregate_type = schedule.aggregate_type, aggregate_id = about, event_type = schedule.event_type, payload = envelope,
        scheduled_at = DEFAULT, retry_at = NULL, last_error = NULL;
    RETURN chosen;
END
$$;

-- The same for aggregates whose ids are numbers or UUIDs.
CREATE FUNCTION events.schedule(
    key TEXT, at TIMESTAMPTZ, aggregate_type TEXT, aggregate_id ANYELEMENT, event_type TEXT, data JSONB DEFAULT 'null', version INTEGER DEFAULT 1,
    correlation_id TEXT DEFAULT NULL, causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL
) RETURNS TEXT
LANGUAGE sql
AS $$
    SELECT events.schedule(key, at, aggregate_type, aggregate_id::text, event_type, data, version, correlation_id, causation_id, traceparent)
$$;

-- True: the event is never delivered, if the caller commits. False: no event waits under the key.
CREATE FUNCTION events.cancel(key TEXT) RETURNS BOOLEAN
LANGUAGE plpgsql
AS $$
BEGIN
    DELETE FROM events.outbox_scheduled s WHERE s.key = cancel.key;
    RETURN FOUND;
END
$$;

-- Moves one batch of due events into events.outbox. It writes nothing if none is due. Any role may
-- call it, because it does only what a publisher has asked for.
--
--   refused  counts the events that a constraint or a trigger of events.outbox did not let in
--   more     says that due events are left, perhaps locked by a transaction that cancels them
--   next_at  is the first time in the future at which there is something to move
CREATE FUNCTION events.outbox_move_due(OUT moved INTEGER, OUT refused INTEGER, OUT more BOOLEAN, OUT next_at TIMESTAMPTZ)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET lock_timeout = '10s'
AS $$
DECLARE
    keys TEXT[];
    size INTEGER;
    inserted INTEGER;
BEGIN
    moved := 0;
    refused := 0;
    SELECT min(COALESCE(s.retry_at, s.due_at)) INTO next_at FROM events.outbox_scheduled s;
    more := COALESCE(next_at <= now(), false);
    IF NOT more THEN
        RETURN;
    END IF;

    PERFORM pg_advisory_xact_lock(x'6c617465'::int, 0); -- "late": two movers would mix up the order
    LOCK TABLE events.outbox IN ROW EXCLUSIVE MODE; -- first, so that no cancel waits for that table
    SET CONSTRAINTS ALL IMMEDIATE; -- a refusal at COMMIT would not say which event it means
    keys := ARRAY(
        SELECT b.key FROM (
            SELECT d.key, sum(d.bytes) OVER (ROWS UNBOUNDED PRECEDING) - d.bytes AS bytes_before FROM (
                SELECT s.key, pg_column_size(s.payload) AS bytes FROM events.outbox_scheduled s
                WHERE COALESCE(s.retry_at, s.due_at) <= now()
                ORDER BY COALESCE(s.retry_at, s.due_at), s.due_at, s.scheduled_at
                LIMIT 1000 FOR UPDATE SKIP LOCKED) d) b
        WHERE b.bytes_before < 16 << 20);
    size := cardinality(keys);
    WHILE keys <> '{}' LOOP
        BEGIN
            WITH due AS (DELETE FROM events.outbox_scheduled s WHERE s.key = ANY (keys[: size]) RETURNING s.*)
            INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
            SELECT d.aggregate_type, d.aggregate_id, d.event_type, d.payload FROM due d ORDER BY d.due_at, d.scheduled_at;
            GET DIAGNOSTICS inserted = ROW_COUNT;
            IF inserted < size THEN
                RAISE EXCEPTION 'a trigger on events.outbox skipped the event';
            END IF;
            moved := moved + size;
        EXCEPTION
            WHEN lock_not_available OR transaction_rollback OR insufficient_resources THEN
                RAISE; -- not the fault of an event
            WHEN OTHERS OR assert_failure THEN
                IF size > 1 THEN
                    -- Go on one by one. More than 64 subtransactions would slow down other sessions.
                    size := 1;
                    keys := keys[: 50];
                    CONTINUE;
                END IF;
                UPDATE events.outbox_scheduled s
                SET last_error = left(SQLERRM, 1000), retry_at = clock_timestamp() + LEAST(GREATEST(now() - s.due_at, '5 s'), '5 min')
                WHERE s.key = keys[1];
                refused := refused + 1;
        END;
        keys := keys[size + 1:];
    END LOOP;

    SELECT COALESCE(min(COALESCE(s.retry_at, s.due_at)) <= now(), false) INTO more FROM events.outbox_scheduled s;
    SELECT min(COALESCE(s.retry_at, s.due_at)) INTO next_at FROM events.outbox_scheduled s WHERE COALESCE(s.retry_at, s.due_at) > now();
END
$$;
DO $$
BEGIN
    EXECUTE replace(pg_get_functiondef('events.outbox_move_due'::regproc), '[: ', '[:');
END
$$;

-- Roles keep their jobs: who may publish may schedule, and who may read events may read these. A
-- privilege that row-level security limits brings nothing on the new table, which has no policy.
DO $$
DECLARE
    statement TEXT;
BEGIN
    FOR statement IN
        SELECT format('GRANT %s TO %s%s', n.gets, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END,
                      CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END)
        FROM (VALUES
            ('events.outbox', 'INSERT', 'SELECT (key), INSERT, UPDATE, DELETE ON events.outbox_scheduled'),
            ('events.outbox', 'INSERT', 'EXECUTE ON FUNCTION events.cancel(TEXT), '
                || 'events.schedule(TEXT, TIMESTAMPTZ, TEXT, TEXT, TEXT, JSONB, INTEGER, TEXT, TEXT, TEXT), '
                || 'events.schedule(TEXT, TIMESTAMPTZ, TEXT, ANYELEMENT, TEXT, JSONB, INTEGER, TEXT, TEXT, TEXT)'),
            ('events.outbox', 'SELECT', 'SELECT ON events.outbox_scheduled'),
            ('events.outbox', 'TRUNCATE', 'TRUNCATE ON events.outbox_scheduled'),
            ('events.outbox_subscriber', 'INSERT', 'EXECUTE ON FUNCTION events.outbox_move_due'),
            ('events.outbox_subscriber', 'DELETE', 'DELETE ON events.outbox_scheduled')
        ) n (relation, has, gets)
        JOIN pg_catalog.pg_class c ON c.oid = n.relation::regclass
        LEFT JOIN pg_catalog.pg_attribute p ON p.attrelid = c.oid AND p.attname = 'payload'
        JOIN aclexplode(COALESCE(c.relacl, acldefault('r', c.relowner)) || p.attacl) a ON a.privilege_type = n.has
        WHERE pg_get_userbyid(a.grantee) <> current_user AND (NOT c.relrowsecurity OR n.gets LIKE 'EXECUTE%')
    LOOP
        EXECUTE statement;
    END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 17';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00018_erase.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 17 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- An aggregate's own key stays visible, and its data can be erased.

SET LOCAL lock_timeout = '1s';

-- Each erasure raises the number. A worker that sees another number drops its queued events.
ALTER TABLE events.outbox_subscriber ADD erasures BIGINT NOT NULL DEFAULT 0;

-- The metadata keeps a key that is not a UUID.
CREATE OR REPLACE FUNCTION events.publish(
    aggregate_type TEXT, aggregate_id TEXT, event_type TEXT, data JSONB DEFAULT 'null', version INTEGER DEFAULT 1,
    correlation_id TEXT DEFAULT NULL, causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL
) RETURNS BIGINT
LANGUAGE plpgsql
AS $$
DECLARE
    about UUID := events.aggregate_id(aggregate_type, aggregate_id);
    event_id BIGINT;
BEGIN
    IF (aggregate_type <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1) IS NOT TRUE THEN
        RAISE EXCEPTION 'events.publish needs an aggregate_type, an aggregate_id, an event_type and a version from 1 on'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
    VALUES (publish.aggregate_type, about, publish.event_type, jsonb_build_object(
        'version', version, 'data', COALESCE(data, 'null'),
        'metadata', jsonb_strip_nulls(jsonb_build_object(
            'publisher', NULLIF(current_setting('application_name'), ''), 'correlation_id', correlation_id, 'causation_id', causation_id,
            'traceparent', traceparent, 'aggregate_key', CASE WHEN about::text <> lower(publish.aggregate_id) THEN publish.aggregate_id END))))
    RETURNING id INTO event_id;
    RETURN event_id;
END
$$;

-- An erasure deletes any event. Another DELETE skips events by the rules of migration 00016, and
-- gets one warning.
CREATE OR REPLACE FUNCTION events.outbox_keep_owed() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    IF current_setting('outbox.erasing', true) = 'on' THEN
        RETURN OLD;
    END IF;
    IF NOT EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.group_name <> '') AND NOT EXISTS (SELECT FROM events.outbox_owed) THEN
        RETURN OLD;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_subscriber s
               WHERE s.group_name <> '' AND OLD.event_type LIKE ANY (s.patterns) AND COALESCE(OLD.published_at, 'infinity') >= s.since
                 AND COALESCE((SELECT get_bit(m.bits, (OLD.id & 1023)::int) FROM events.outbox_mark m
                               WHERE m.subscriber = s.name AND m.block = OLD.id >> 10), 0) = 0)
       OR EXISTS (SELECT FROM ((SELECT o.subscriber FROM events.outbox_owed o WHERE o.outbox_id = ANY (ARRAY[OLD.id]) ORDER BY o.outbox_id OFFSET 0)
                               UNION ALL
                               (SELECT o.subscriber FROM events.outbox_owed o
                                WHERE o.aggregate_type = ANY (ARRAY[OLD.aggregate_type]) AND o.aggregate_id = OLD.aggregate_id
                                  AND o.next_retry_at < 'infinity' AND o.onward AND o.outbox_id < OLD.id
                                ORDER BY o.aggregate_type OFFSET 0)) w
                  WHERE OLD.published_at IS NOT NULL OR OLD.next_retry_at = 'infinity'
                     OR w.subscriber = ANY (ARRAY(SELECT s.name FROM events.outbox_subscriber s WHERE s.group_name <> '')))
    THEN
        IF OLD.published_at IS NULL AND OLD.next_retry_at = 'infinity' AND TG_RELID = to_regclass('events.outbox') THEN
            UPDATE events.outbox e SET published_at = now(), next_retry_at = NULL WHERE e.ctid = OLD.ctid;
        END IF;
        IF current_setting('outbox.warned_at', true) IS DISTINCT FROM extract(epoch FROM statement_timestamp())::text THEN
            PERFORM set_config('outbox.warned_at', extract(epoch FROM statement_timestamp())::text, true);
            RAISE WARNING 'DELETE skips events that a subscriber has yet to get, such as event %', OLD.id
                USING HINT = '`outbox erase --aggregate TYPE/ID` deletes all data of an aggregate. `outbox events show ID` says who lacks an event.';
        END IF;
        RETURN NULL;
    END IF;
    RETURN OLD;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 18';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00019_security_definer.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 18 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- A SECURITY DEFINER function runs as the schema's owner, so it must never run its caller's code.
-- Each of them follows these rules:
--   1. PUBLIC may not execute it. A trigger fires without that privilege.
--   2. Its search path is pg_catalog, pg_temp. The exception is outbox_notify: see migration 00011.
--   3. A trigger function checks TG_RELID before it reads a row. The columns of another table can
--      have types whose casts call any function. Rule 1 does not replace this check, because
--      PostgreSQL checks EXECUTE only when a trigger is created.
--   4. It does not fire the deferred triggers of its caller.

SET LOCAL lock_timeout = '1s';

-- Rule 3. After a swap, events.outbox_owed refers to the former table until the repair. A DELETE
-- there would cascade to the owed rows, so that table stays protected.
CREATE OR REPLACE FUNCTION events.outbox_keep_owed() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox') THEN
        IF NOT EXISTS (SELECT FROM pg_catalog.pg_constraint k
                       WHERE k.conrelid = to_regclass('events.outbox_owed') AND k.confrelid = TG_RELID) THEN
            RETURN OLD;
        END IF;
    END IF;
    IF current_setting('outbox.erasing', true) = 'on' THEN
        RETURN OLD;
    END IF;
    IF NOT EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.group_name <> '') AND NOT EXISTS (SELECT FROM events.outbox_owed) THEN
        RETURN OLD;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_subscriber s
               WHERE s.group_name <> '' AND OLD.event_type LIKE ANY (s.patterns) AND COALESCE(OLD.published_at, 'infinity') >= s.since
                 AND COALESCE((SELECT get_bit(m.bits, (OLD.id & 1023)::int) FROM events.outbox_mark m
                               WHERE m.subscriber = s.name AND m.block = OLD.id >> 10), 0) = 0)
       OR EXISTS (SELECT FROM ((SELECT o.subscriber FROM events.outbox_owed o WHERE o.outbox_id = ANY (ARRAY[OLD.id]) ORDER BY o.outbox_id OFFSET 0)
                               UNION ALL
                               (SELECT o.subscriber FROM events.outbox_owed o
                                WHERE o.aggregate_type = ANY (ARRAY[OLD.aggregate_type]) AND o.aggregate_id = OLD.aggregate_id
                                  AND o.next_retry_at < 'infinity' AND o.onward AND o.outbox_id < OLD.id
                                ORDER BY o.aggregate_type OFFSET 0)) w
                  WHERE OLD.published_at IS NOT NULL OR OLD.next_retry_at = 'infinity'
                     OR w.subscriber = ANY (ARRAY(SELECT s.name FROM events.outbox_subscriber s WHERE s.group_name <> '')))
    THEN
        IF OLD.published_at IS NULL AND OLD.next_retry_at = 'infinity' AND TG_RELID = to_regclass('events.outbox') THEN
            UPDATE events.outbox e SET published_at = now(), next_retry_at = NULL WHERE e.ctid = OLD.ctid;
        END IF;
        IF current_setting('outbox.warned_at', true) IS DISTINCT FROM extract(epoch FROM statement_timestamp())::text THEN
            PERFORM set_config('outbox.warned_at', extract(epoch FROM statement_timestamp())::text, true);
            RAISE WARNING 'DELETE skips events that a subscriber has yet to get, such as event %', OLD.id
                USING HINT = '`outbox erase --aggregate TYPE/ID` deletes all data of an aggregate. `outbox events show ID` says who lacks an event.';
        END IF;
        RETURN NULL;
    END IF;
    RETURN OLD;
END
$$;

-- Rule 4. SET CONSTRAINTS fires all pending triggers of the transaction, and before PostgreSQL 18
-- it runs them as the current role. A transaction that has not written yet has none. Workers call
-- this function in such a transaction. Any other caller has deferred constraints checked at COMMIT.
CREATE OR REPLACE FUNCTION events.outbox_move_due(OUT moved INTEGER, OUT refused INTEGER, OUT more BOOLEAN, OUT next_at TIMESTAMPTZ)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET lock_timeout = '10s'
AS $$
DECLARE
    keys TEXT[];
    size INTEGER;
    inserted INTEGER;
BEGIN
    moved := 0;
    refused := 0;
    SELECT min(COALESCE(s.retry_at, s.due_at)) INTO next_at FROM events.outbox_scheduled s;
    more := COALESCE(next_at <= now(), false);
    IF NOT more THEN
        RETURN;
    END IF;

    PERFORM pg_advisory_xact_lock(x'6c617465'::int, 0); -- "late": two movers would mix up the order
    LOCK TABLE events.outbox IN ROW EXCLUSIVE MODE; -- first, so that no cancel waits for that table
    IF pg_current_xact_id_if_assigned() IS NULL THEN -- the caller has no deferred trigger pending
        SET CONSTRAINTS ALL IMMEDIATE; -- a refusal at COMMIT would not say which event it means
    END IF;
    keys := ARRAY(
        SELECT b.key FROM (
            SELECT d.key, sum(d.bytes) OVER (ROWS UNBOUNDED PRECEDING) - d.bytes AS bytes_before FROM (
                SELECT s.key, pg_column_size(s.payload) AS bytes FROM events.outbox_scheduled s
                WHERE COALESCE(s.retry_at, s.due_at) <= now()
                ORDER BY COALESCE(s.retry_at, s.due_at), s.due_at, s.scheduled_at
                LIMIT 1000 FOR UPDATE SKIP LOCKED) d) b
        WHERE b.bytes_before < 16 << 20);
    size := cardinality(keys);
    WHILE keys <> '{}' LOOP
        BEGIN
            WITH due AS (DELETE FROM events.outbox_scheduled s WHERE s.key = ANY (keys[: size]) RETURNING s.*)
            INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
            SELECT d.aggregate_type, d.aggregate_id, d.event_type, d.payload FROM due d ORDER BY d.due_at, d.scheduled_at;
            GET DIAGNOSTICS inserted = ROW_COUNT;
            IF inserted < size THEN
                RAISE EXCEPTION 'a trigger on events.outbox skipped the event';
            END IF;
            moved := moved + size;
        EXCEPTION
            WHEN lock_not_available OR transaction_rollback OR insufficient_resources THEN
                RAISE; -- not the fault of an event
            WHEN OTHERS OR assert_failure THEN
                IF size > 1 THEN
                    -- Go on one by one. More than 64 subtransactions would slow down other sessions.
                    size := 1;
                    keys := keys[: 50];
                    CONTINUE;
                END IF;
                UPDATE events.outbox_scheduled s
                SET last_error = left(SQLERRM, 1000), retry_at = clock_timestamp() + LEAST(GREATEST(now() - s.due_at, '5 s'), '5 min')
                WHERE s.key = keys[1];
                refused := refused + 1;
        END;
        keys := keys[size + 1:];
    END LOOP;

    SELECT COALESCE(min(COALESCE(s.retry_at, s.due_at)) <= now(), false) INTO more FROM events.outbox_scheduled s;
    SELECT min(COALESCE(s.retry_at, s.due_at)) INTO next_at FROM events.outbox_scheduled s WHERE COALESCE(s.retry_at, s.due_at) > now();
END
$$;
DO $$
BEGIN
    EXECUTE replace(pg_get_functiondef('events.outbox_move_due'::regproc), '[: ', '[:');
END
$$;

-- Rule 1. Workers that have called outbox_move_due through PUBLIC get a grant of their own. A role
-- is a worker if it may register subscribers.
DO $$
DECLARE
    was_public CONSTANT BOOLEAN := has_function_privilege('public', 'events.outbox_move_due()', 'EXECUTE');
    worker TEXT;
BEGIN
    REVOKE EXECUTE ON FUNCTION events.outbox_notify(), events.outbox_keep_owed(), events.outbox_clear_marks(),
        events.outbox_check_owed(), events.outbox_move_due() FROM PUBLIC;
    IF NOT was_public THEN
        RETURN;
    END IF;
    FOR worker IN
        SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
        FROM pg_catalog.pg_class c, aclexplode(COALESCE(c.relacl, acldefault('r', c.relowner))) a
        WHERE c.oid = 'events.outbox_subscriber'::regclass AND a.privilege_type = 'INSERT'
        UNION
        SELECT m.roleid::regrole::text
        FROM pg_catalog.pg_auth_members m
        WHERE m.roleid = 'pg_write_all_data'::regrole
    LOOP
        EXECUTE 'GRANT EXECUTE ON FUNCTION events.outbox_move_due() TO ' || worker;
    END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 19';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00020_periods.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 19 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- A deploy loses no event, and an adopted table keeps its poller and its dead letters.

SET LOCAL lock_timeout = '1s';

-- A period is a time in which a subscriber's workers skip types that a standby subscribes to. It
-- lasts until the subscriber's next period begins. An event belongs to the last period at whose
-- start it was unread: its id is in unread, and it had no published_at before published_from.
--
-- Nothing waits for a period: neither published_at nor the archive. The table has no foreign key,
-- because a standby can bring a subscriber that is not registered yet.
CREATE TABLE events.outbox_period (
    subscriber      TEXT NOT NULL,
    number          INTEGER NOT NULL,
    group_name      TEXT NOT NULL,
    since           TIMESTAMPTZ NOT NULL,
    served          TEXT[] NOT NULL,  -- the types whose events the subscriber got, or is owed
    awaited         TEXT[] NOT NULL,  -- the types that standbys asked for
    unread          INT8MULTIRANGE NOT NULL,
    published_from  TIMESTAMPTZ NOT NULL,
    PRIMARY KEY (subscriber, number)
);

-- The dead letters of an adopted table have ids up to this one. NULL: none is known.
ALTER TABLE events.outbox_meta ADD adopted_up_to BIGINT;

-- The adopted dead letters that a subscriber of a named group has passed. It gets them when an
-- operator retries them.
ALTER TABLE events.outbox_subscriber ADD withheld INT8MULTIRANGE NOT NULL DEFAULT '{}';

-- Follows the registration of subscribers. This is a trigger, because the worker that registers can
-- be of an earlier release.
--
-- A change of types ends the current period. A dropped type begins a period even if no standby has
-- asked for it: a replica with that type may be reconnecting, and asks afterwards.
--
-- A worker without a group takes over from the service's own poller, and reports it as missing.
-- That retires the poller.
CREATE FUNCTION events.outbox_follow_subscriber() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
    last_number INTEGER;
    last_awaited TEXT[];
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox_subscriber') THEN
        RETURN NULL;
    END IF;

    IF TG_OP = 'DELETE' THEN
        IF OLD.name = 'own-poller' AND OLD.types IS NULL THEN
            UPDATE events.outbox SET next_retry_at = 'infinity'
            WHERE published_at IS NULL AND retry_count >= 10 AND next_retry_at IS DISTINCT FROM 'infinity';
            UPDATE events.outbox_meta SET adopted_up_to = (SELECT max(e.id) FROM events.outbox e) WHERE singleton;
        END IF;
        RETURN NULL;
    END IF;
    IF NEW.missing_since IS NOT NULL THEN
        DELETE FROM events.outbox_subscriber s WHERE s.name = NEW.name AND s.name = 'own-poller' AND s.types IS NULL;
        RETURN NULL;
    END IF;
    IF NEW.types IS NULL OR NEW.types = OLD.types AND OLD.missing_since IS NULL THEN
        RETURN NULL;
    END IF;

    SELECT p.number, p.awaited INTO last_number, last_awaited
    FROM events.outbox_period p WHERE p.subscriber = NEW.name ORDER BY p.number DESC LIMIT 1;
    IF FOUND OR NOT OLD.types <@ NEW.types THEN
        INSERT INTO events.outbox_period (subscriber, number, group_name, since, served, awaited, unread, published_from)
        SELECT NEW.name, COALESCE(last_number, 0) + 1, NEW.group_name, now(), NEW.types, COALESCE(last_awaited, '{}'),
               COALESCE(range_agg(int8range(u.first_id, NULLIF(u.last_id, 9223372036854775807), '[]')), '{}'),
               CASE NEW.group_name WHEN '' THEN now() ELSE NEW.since END
        FROM events.outbox_unmarked(NEW.name, -9223372036854775807, 9223372036854775807, 2147483647) u;
    END IF;
    RETURN NULL;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_follow_subscriber() FROM PUBLIC;

CREATE TRIGGER outbox_follow_subscriber
AFTER INSERT OR UPDATE OF types, missing_since OR DELETE ON events.outbox_subscriber
FOR EACH ROW
EXECUTE FUNCTION events.outbox_follow_subscriber();

-- Migration 00016 describes this function. A success can come late, from a worker that has lost its
-- ownership. Its receipt now stays if the event has become a dead letter meanwhile, or if the
-- subscriber has dropped the type. In both cases the subscriber can get the event again, and only
-- the receipt keeps a transactional handler from taking effect twice.
CREATE OR REPLACE FUNCTION events.outbox_settle(
    first_ids BIGINT[], last_ids BIGINT[], identities BYTEA, server TIMESTAMPTZ,
    mark_subscribers TEXT[], mark_blocks BIGINT[], mark_bits TEXT[],
    owed_ids BIGINT[], subscribers TEXT[], old_counts INTEGER[], new_counts INTEGER[], delays_us BIGINT[], errors TEXT[]
) RETURNS TABLE (event_id BIGINT, subscriber_name TEXT, due_at TIMESTAMPTZ)
LANGUAGE plpgsql
SET lock_timeout = '1s' SET plan_cache_mode = force_generic_plan SET jit = off
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off
AS $$
DECLARE
    r RECORD;
    owed TID[];
BEGIN
    IF cardinality(owed_ids) > 0 THEN
        PERFORM FROM events.outbox e
        WHERE e.id = ANY (ARRAY(SELECT o.id FROM unnest(owed_ids, old_counts, delays_us) o (id, old_count, delay_us)
                                WHERE o.old_count < 0 AND o.delay_us > -2))
        ORDER BY e.id FOR KEY SHARE;
    END IF;

    IF server <> pg_postmaster_start_time() OR identities <> (
        SELECT COALESCE(string_agg(timestamptz_send(COALESCE(e.occurred_at, '-infinity')) || uuid_send(e.aggregate_id), ''), '')
        FROM unnest(first_ids, last_ids) s (first_id, last_id),
             LATERAL (SELECT i.occurred_at, i.aggregate_id FROM events.outbox i
                      WHERE i.id BETWEEN s.first_id AND s.last_id ORDER BY i.id OFFSET 0) e)
    THEN
        RETURN NEXT;
        RETURN;
    END IF;

    IF cardinality(owed_ids) > 0 THEN
        PERFORM (SELECT true FROM events.outbox_owed w
                 WHERE w.outbox_id = ANY (ARRAY[o.id]) AND w.subscriber || '' = o.name ORDER BY w.outbox_id FOR UPDATE)
        FROM unnest(owed_ids, subscribers) o (id, name);
        -- Two workers can have one event for a moment. The second one must see the first one's outcome.
        INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
        SELECT b.name, b.block, 0::bit(1024)
        FROM unnest(mark_subscribers, mark_blocks) b (name, block) JOIN events.outbox_subscriber s ON s.name = b.name
        ORDER BY 1, 2
        ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits WHERE false;
        owed := ARRAY(SELECT (SELECT w.ctid FROM events.outbox_owed w
                              WHERE w.outbox_id = ANY (ARRAY[o.id]) AND w.subscriber || '' = o.name ORDER BY w.outbox_id FOR UPDATE)
                      FROM unnest(owed_ids, subscribers) o (id, name));

        FOR r IN
            SELECT o.*, CASE WHEN o.delay_us < 0 THEN 'infinity' ELSE now() + o.delay_us * interval '1 microsecond' END AS due
            FROM unnest(owed_ids, subscribers, owed, old_counts, new_counts, delays_us, errors)
                 o (id, name, place, old_count, new_count, delay_us, error)
        LOOP
            IF r.delay_us = -2 THEN
                DELETE FROM events.outbox_owed w
                WHERE w.ctid = r.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward;
                DELETE FROM events.outbox_receipt c
                WHERE c.outbox_id = r.id AND c.subscriber = r.name
                  AND NOT EXISTS (SELECT FROM events.outbox_owed w
                                  WHERE w.ctid = r.place AND w.subscriber || '' = c.subscriber AND NOT w.onward OFFSET 0)
                  AND NOT EXISTS (SELECT FROM events.outbox_subscriber s
                                  WHERE s.name = c.subscriber AND s.types IS NOT NULL AND NOT (
                                      SELECT e.event_type FROM events.outbox e WHERE e.id = ANY (ARRAY[r.id]) ORDER BY e.id
                                  ) LIKE ANY (ARRAY( -- s.patterns keeps a dropped type until the walk ends
                                      SELECT replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'), '*', '%')
                                      FROM unnest(s.types) t (name)
                                  )) OFFSET 0);
                CONTINUE;
            END IF;
            UPDATE events.outbox_owed w
            SET retry_count = r.new_count, last_error = r.error, next_retry_at = r.due
            WHERE w.ctid = r.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward
              AND w.retry_count = r.old_count;
            IF NOT FOUND THEN -- the first failure, or a failover has lost the owed row
                INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
                SELECT e.id, r.name, e.aggregate_type, e.aggregate_id, false, r.new_count, r.error, r.due
                FROM (SELECT * FROM events.outbox i WHERE i.id = ANY (ARRAY[r.id]) ORDER BY i.id OFFSET 0) e
                WHERE CASE r.name
                    WHEN '' THEN e.published_at IS NULL AND NOT EXISTS (
                        SELECT FROM events.outbox_subscriber s
                        WHERE e.event_type LIKE ANY (s.patterns) AND (s.group_name <> '' OR s.missing_since IS NULL))
                    ELSE COALESCE((SELECT get_bit(m.bits, (r.id & 1023)::int) = 0 FROM events.outbox_mark m
                                   WHERE m.subscriber = r.name AND m.block = r.id >> 10), true)
                         AND (e.published_at IS NULL OR cardinality(mark_blocks) > 0) END
                ON CONFLICT (outbox_id, subscriber) DO NOTHING;
            END IF;
            IF FOUND THEN
                event_id := r.id;
                subscriber_name := r.name;
                due_at := r.due;
                RETURN NEXT;
            END IF;
        END LOOP;
    END IF;

    INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
    SELECT b.name, b.block, ('x' || b.bits)::bit(1024)
    FROM unnest(mark_subscribers, mark_blocks, mark_bits) b (name, block, bits) JOIN events.outbox_subscriber s ON s.name = b.name
    ORDER BY 1, 2
    ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits | EXCLUDED.bits;
END
$$;

-- Until the first worker starts, all dead letters of an adopted table are adopted ones. If
-- migration 00001 found published rows, the service has a poller. That poller counts as the unnamed
-- group, so no named group sets published_at while it is registered.
UPDATE events.outbox_meta SET adopted_up_to = (SELECT max(e.id) FROM events.outbox e)
WHERE adopted AND NOT EXISTS (SELECT FROM events.outbox_subscriber);

INSERT INTO events.outbox_subscriber (name)
SELECT 'own-poller'
WHERE obj_description('events.outbox_meta'::regclass, 'pg_class') = 'events.outbox has a poller'
  AND NOT EXISTS (SELECT FROM events.outbox_subscriber);

COMMENT ON TABLE events.outbox_meta IS NULL;

-- Roles keep their jobs: a privilege on the subscribers brings the matching ones on the periods.
DO $$
DECLARE
    statement TEXT;
BEGIN
    FOR statement IN
        SELECT format('GRANT %s ON events.outbox_period TO %s%s', n.gets,
                      CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END,
                      CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END)
        FROM (VALUES
            ('SELECT', 'SELECT'),
            ('INSERT', 'INSERT'),
            ('UPDATE', 'UPDATE, DELETE'),
            ('TRUNCATE', 'TRUNCATE')
        ) n (has, gets)
        JOIN pg_catalog.pg_class c ON c.oid = 'events.outbox_subscriber'::regclass
        JOIN aclexplode(COALESCE(c.relacl, acldefault('r', c.relowner))) a ON a.privilege_type = n.has
        WHERE pg_get_userbyid(a.grantee) <> current_user
    LOOP
        EXECUTE statement;
    END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 20';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00021_checkpoints.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 20 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- An old, large outbox costs what a new one does.

SET LOCAL lock_timeout = '1s';

-- The checkpoint of a subscriber has the ids at which it can still have unmarked events. A start
-- reads only those, and not the ids of all rollbacks since the table began.
--
-- The checkpoint is a hint: ids come again after a restore. It counts only while its anchor, the
-- newest event that it speaks of, is still in the table. Workers check it further when they start,
-- and their sweep goes through the ids outside of it. Workers of earlier releases ignore it.
ALTER TABLE events.outbox_subscriber
    ADD unread     INT8MULTIRANGE NOT NULL DEFAULT '{(,)}',
    ADD anchor_id  BIGINT,
    ADD anchor_at  TIMESTAMPTZ,                    -- the anchor's occurred_at
    ADD swept      BIGINT,                         -- the id after which the sweep goes on
    ADD claims     BOOLEAN NOT NULL DEFAULT true;  -- nobody's dead letters may be of its types

-- The events that were unpublished when a standby brought a new subscriber. NULL: not known.
ALTER TABLE events.outbox_period ADD unpublished INT8MULTIRANGE;

-- The next three functions are parts of queries. PostgreSQL inlines them, because they are plain
-- SQL without settings. A function that returns one value would not be inlined.

-- The ranges of some ids, in rising order. The two lowest numbers are no ids.
CREATE FUNCTION events.outbox_ranges(ids INT8MULTIRANGE)
RETURNS TABLE (first_id BIGINT, last_id BIGINT)
LANGUAGE sql IMMUTABLE
AS $$
    SELECT GREATEST(lower(r.ids), -9223372036854775806), COALESCE(upper(r.ids) - 1, 9223372036854775807)
    FROM unnest(ids) AS r (ids)
$$;

-- Returns a row if a subscriber has the bit of an event. OFFSET 0 keeps this one lookup: as a join,
-- it could read all bits of the subscriber.
CREATE FUNCTION events.outbox_bit(subscriber_name TEXT, event_id BIGINT)
RETURNS TABLE (block BIGINT)
LANGUAGE sql STABLE
AS $$
    SELECT m.block FROM events.outbox_mark m
    WHERE m.subscriber = subscriber_name AND m.block = event_id >> 10 AND get_bit(m.bits, (event_id & 1023)::int) = 1
    OFFSET 0
$$;

-- The events of an aggregate, up to an id, that block its later ones for a subscriber: those
-- that are owed, and in the unnamed group those whose own row is in retry. The caller must have
-- switched sorting off. Then each lookup has to take an index on the aggregate,
-- also if the statistics say that another index is empty:
--   ORDER BY  only that index can provide the order
--   = ANY     PostgreSQL drops a sort key that is compared with =
--   OFFSET 0  EXISTS ignores ORDER BY without it
CREATE FUNCTION events.outbox_blockers(subscriber_name TEXT, named BOOLEAN, of_type TEXT, of_id UUID, last_id BIGINT)
RETURNS TABLE (event_id BIGINT, replayed BOOLEAN) -- replayed: it has not failed, and is ready to be sent
LANGUAGE sql STABLE
AS $$
    (SELECT w.outbox_id, NOT w.onward AND w.retry_count = 0 AND w.last_error IS NULL AND w.next_retry_at <= now()
     FROM events.outbox_owed w
     WHERE w.aggregate_type = ANY (ARRAY[of_type]) AND w.aggregate_id = of_id AND w.subscriber = subscriber_name
       AND w.outbox_id <= last_id AND w.next_retry_at < 'infinity'
     ORDER BY w.aggregate_type, w.outbox_id OFFSET 0)
    UNION ALL
    (SELECT e.id, false FROM events.outbox e
     WHERE NOT named AND e.aggregate_type = ANY (ARRAY[of_type]) AND e.aggregate_id = of_id
       AND e.id <= last_id AND e.published_at IS NULL AND e.next_retry_at < 'infinity'
       AND NOT EXISTS (SELECT FROM events.outbox_bit(subscriber_name, e.id))
     ORDER BY e.aggregate_type, e.id OFFSET 0)
$$;

-- A subscriber's checkpoint, or all ids if its anchor is gone or is another event.
CREATE FUNCTION events.outbox_checkpoint(subscriber_name TEXT) RETURNS INT8MULTIRANGE
LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    RETURN COALESCE((
        SELECT s.unread FROM events.outbox_subscriber s
        WHERE s.name = subscriber_name
          AND s.anchor_at = (SELECT e.occurred_at FROM events.outbox e WHERE e.id = ANY (ARRAY[s.anchor_id]) ORDER BY e.id LIMIT 1)
    ), '{(,)}');
END
$$;

-- Searches some ids for the events that a subscriber has not marked, in rising order. It stops after
-- about so many rows, and returns the id that it has reached (NULL: the end). Its cost follows the
-- rows, however many ids are missing between them.
--
-- The unnamed group is done with published events and with the dead letters in their columns, so it
-- searches the unpublished events only. A named group is done with events from before its time.
CREATE FUNCTION events.outbox_scan(
    subscriber_name TEXT, ids INT8MULTIRANGE, only_unpublished BOOLEAN, most INTEGER, OUT unmarked BIGINT[], OUT reached BIGINT)
LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    block_cost CONSTANT INTEGER := 32; -- in rows, for finding a block; four times as much for reading it
    named BOOLEAN;
    since TIMESTAMPTZ;
    from_id BIGINT;
    to_id BIGINT;
    bits BIT(1024);
    scanned INTEGER;
    lacking BIGINT[];
BEGIN
    SELECT s.group_name <> '', s.since INTO named, since FROM events.outbox_subscriber s WHERE s.name = subscriber_name;
    unmarked := '{}';
    IF only_unpublished OR named IS NOT TRUE THEN
        SELECT CASE WHEN count(*) = most THEN max(page.id) END,
               COALESCE(array_agg(page.id) FILTER (
                   WHERE (named OR page.next_retry_at IS DISTINCT FROM 'infinity')
                     AND NOT EXISTS (SELECT FROM events.outbox_bit(subscriber_name, page.id))), '{}')
        INTO reached, unmarked
        FROM (SELECT e.id, e.next_retry_at
              FROM events.outbox_ranges(ids) r,
                   LATERAL (SELECT u.id, u.next_retry_at FROM events.outbox u
                            WHERE u.published_at IS NULL AND u.id BETWEEN r.first_id AND r.last_id ORDER BY u.id OFFSET 0) e
              LIMIT most) page;
        RETURN;
    END IF;

    FOR from_id, to_id IN SELECT r.first_id, r.last_id FROM events.outbox_ranges(ids) r LOOP
        LOOP
            SELECT e.id INTO from_id FROM events.outbox e WHERE e.id BETWEEN from_id AND to_id ORDER BY e.id LIMIT 1;
            EXIT WHEN NOT FOUND;
            reached := LEAST(from_id | 1023, to_id);
            bits := COALESCE((SELECT m.bits FROM events.outbox_mark m WHERE m.subscriber = subscriber_name AND m.block = from_id >> 10), 0::bit(1024));
            most := most - block_cost;
            IF bit_count(bits) < 1024 THEN
                SELECT count(*), array_agg(page.id) FILTER (WHERE get_bit(bits, (page.id & 1023)::int) = 0) INTO scanned, lacking
                FROM (SELECT e.id FROM events.outbox e WHERE e.id BETWEEN from_id AND reached ORDER BY e.id OFFSET 0) page;
                IF lacking IS NOT NULL AND since > '-infinity' THEN -- only this reads the table, and not just its index
                    lacking := ARRAY(SELECT e.id FROM events.outbox e
                                     WHERE e.id BETWEEN from_id AND reached AND COALESCE(e.published_at, 'infinity') >= since
                                       AND get_bit(bits, (e.id & 1023)::int) = 0
                                     ORDER BY e.id);
                END IF;
                unmarked := unmarked || lacking;
                most := most - 4 * block_cost - scanned;
            END IF;
            IF most <= 0 THEN
                RETURN;
            END IF;
            EXIT WHEN reached = to_id;
            from_id := reached + 1;
        END LOOP;
    END LOOP;
    reached := NULL;
END
$$;

-- Removes ids without an unmarked event from a subscriber's checkpoint: one slice of outbox_scan
-- between two ids. The caller knows that no event up to to_id can be committed any more. The result
-- says where the slice has ended (NULL: at to_id), and whether the checkpoint has become smaller.
--
-- The checkpoint keeps all ids above its anchor, since a restored sequence goes on from the newest
-- event. It stays as it is if somebody else changes it meanwhile, or has locked the subscriber.
CREATE FUNCTION events.outbox_advance(
    subscriber_name TEXT, from_id BIGINT, to_id BIGINT, only_unpublished BOOLEAN, most INTEGER, OUT reached BIGINT, OUT advanced BOOLEAN)
LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    most_ranges CONSTANT INTEGER := 2000;
    stored RECORD;
    anchor RECORD;
    unmarked BIGINT[];
    remaining INT8MULTIRANGE;
BEGIN
    advanced := false;
    to_id := LEAST(to_id, 9223372036854775806); -- a range cannot end at the highest number
    SELECT s.unread, s.anchor_id, events.outbox_checkpoint(s.name) AS checkpoint INTO stored
    FROM events.outbox_subscriber s WHERE s.name = subscriber_name;
    IF NOT FOUND OR from_id > to_id THEN
        RETURN;
    END IF;
    SELECT s.unmarked, s.reached INTO unmarked, reached
    FROM events.outbox_scan(subscriber_name, stored.checkpoint * int8multirange(int8range(from_id, to_id, '[]')), only_unpublished, most) s;

    SELECT e.id, e.occurred_at INTO anchor
    FROM events.outbox e WHERE e.id BETWEEN from_id AND COALESCE(reached, to_id) ORDER BY e.id DESC LIMIT 1;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    SELECT stored.checkpoint - (int8multirange(int8range(NULLIF(from_id, -9223372036854775806), anchor.id, '[]')) - COALESCE(range_agg(b.ids), '{}'))
    INTO remaining
    FROM (SELECT int8range(min(u.id), max(u.id), '[]') AS ids FROM unnest(unmarked) u (id) GROUP BY u.id >> 10) b;
    IF (SELECT count(*) FROM unnest(remaining)) > GREATEST(most_ranges, (SELECT count(*) FROM unnest(stored.checkpoint))) THEN
        remaining := stored.checkpoint;
    END IF;
    IF stored.checkpoint <> '{(,)}' AND stored.anchor_id >= anchor.id THEN
        IF remaining = stored.checkpoint THEN
            RETURN;
        END IF;
        SELECT s.anchor_id AS id, s.anchor_at AS occurred_at INTO anchor FROM events.outbox_subscriber s WHERE s.name = subscriber_name;
    END IF;

    UPDATE events.outbox_subscriber s SET unread = remaining, anchor_id = anchor.id, anchor_at = anchor.occurred_at
    WHERE s.name = (SELECT l.name FROM events.outbox_subscriber l
                    WHERE l.name = subscriber_name AND l.unread = stored.unread AND l.anchor_id IS NOT DISTINCT FROM stored.anchor_id
                    FOR NO KEY UPDATE SKIP LOCKED);
    advanced := FOUND AND remaining <> stored.checkpoint;
END
$$;

-- Migration 00020 describes this function. A period now leaves out the ids outside the checkpoint.
-- And a subscriber that is new, back or has other types must claim nobody's dead letters again.
CREATE OR REPLACE FUNCTION events.outbox_follow_subscriber() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
    last_number INTEGER;
    last_awaited TEXT[];
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox_subscriber') THEN
        RETURN NULL;
    END IF;

    IF TG_OP = 'DELETE' THEN
        IF OLD.name = 'own-poller' AND OLD.types IS NULL THEN
            UPDATE events.outbox SET next_retry_at = 'infinity'
            WHERE published_at IS NULL AND retry_count >= 10 AND next_retry_at IS DISTINCT FROM 'infinity';
            UPDATE events.outbox_meta SET adopted_up_to = (SELECT max(e.id) FROM events.outbox e) WHERE singleton;
        END IF;
        RETURN NULL;
    END IF;
    IF NEW.missing_since IS NOT NULL THEN
        DELETE FROM events.outbox_subscriber s WHERE s.name = NEW.name AND s.name = 'own-poller' AND s.types IS NULL;
        RETURN NULL;
    END IF;
    IF NEW.types IS NULL OR NEW.types = OLD.types AND OLD.missing_since IS NULL THEN
        RETURN NULL;
    END IF;

    UPDATE events.outbox_subscriber s SET claims = true WHERE s.name = NEW.name AND NOT s.claims;

    SELECT p.number, p.awaited INTO last_number, last_awaited
    FROM events.outbox_period p WHERE p.subscriber = NEW.name ORDER BY p.number DESC LIMIT 1;
    IF FOUND OR NOT OLD.types <@ NEW.types THEN
        INSERT INTO events.outbox_period (subscriber, number, group_name, since, served, awaited, unread, published_from)
        SELECT NEW.name, COALESCE(last_number, 0) + 1, NEW.group_name, now(), NEW.types, COALESCE(last_awaited, '{}'),
               COALESCE(range_agg(int8range(u.first_id, NULLIF(u.last_id, 9223372036854775807), '[]')), '{}'),
               CASE NEW.group_name WHEN '' THEN now() ELSE NEW.since END
        FROM events.outbox_ranges(events.outbox_checkpoint(NEW.name)) r,
             events.outbox_unmarked(NEW.name, r.first_id, r.last_id, 2147483647) u;
    END IF;
    RETURN NULL;
END
$$;

-- A DELETE clears the bits of its events when its transaction commits. Before this migration it did
-- so at once, and an open transaction then kept all 1,024 events of a block from being marked.
-- Each DELETE leaves a row here, whose deferred trigger clears the bits and deletes the row.
CREATE TABLE events.outbox_deleted (
    ids  BIGINT[] NOT NULL
);
ALTER TABLE events.outbox_deleted REPLICA IDENTITY FULL; -- under a publication, a DELETE needs one

CREATE OR REPLACE FUNCTION events.outbox_clear_marks() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
DECLARE
    b RECORD;
BEGIN
    IF TG_RELID = to_regclass('events.outbox_deleted') THEN
        FOR b IN
            SELECT s.name, g.block, g.bits
            FROM events.outbox_subscriber s,
                 (SELECT u.id >> 10 AS block, bit_or(set_bit(0::bit(1024), (u.id & 1023)::int, 1)) AS bits FROM unnest(NEW.ids) u (id) GROUP BY 1) g
            ORDER BY 1, 2
        LOOP
            UPDATE events.outbox_mark m SET bits = m.bits & ~b.bits
            WHERE m.subscriber = b.name AND m.block = b.block AND bit_count(m.bits & b.bits) > 0;
            DELETE FROM events.outbox_mark m WHERE m.subscriber = b.name AND m.block = b.block AND bit_count(m.bits) = 0;
        END LOOP;
        DELETE FROM events.outbox_deleted d WHERE d.ctid = NEW.ctid;
        RETURN NULL;
    END IF;
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox') THEN -- the former table after a swap
        RETURN NULL;
    END IF;
    IF TG_OP = 'TRUNCATE' THEN
        DELETE FROM events.outbox_mark;
        DELETE FROM events.outbox_receipt;
        RETURN NULL;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_mark) THEN
        -- A row has at most 1,024 blocks. The rows are in the order in which their bits are locked.
        INSERT INTO events.outbox_deleted (ids) SELECT array_agg(id) FROM gone GROUP BY id >> 20 ORDER BY id >> 20;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_receipt) THEN
        DELETE FROM events.outbox_receipt r WHERE r.outbox_id = ANY (ARRAY(SELECT id FROM gone));
    END IF;
    RETURN NULL;
END
$$;

CREATE CONSTRAINT TRIGGER outbox_clear_marks_at_commit
AFTER INSERT ON events.outbox_deleted
DEFERRABLE INITIALLY DEFERRED
FOR EACH ROW
EXECUTE FUNCTION events.outbox_clear_marks();

-- Migrations 00017 and 00019 describe this function. After a timeout, a worker now moves fewer
-- events at once, with the setting outbox.move_at_most.
CREATE OR REPLACE FUNCTION events.outbox_move_due(OUT moved INTEGER, OUT refused INTEGER, OUT more BOOLEAN, OUT next_at TIMESTAMPTZ)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET lock_timeout = '10s'
AS $$
DECLARE
    keys TEXT[];
    size INTEGER;
    inserted INTEGER;
BEGIN
    moved := 0;
    refused := 0;
    SELECT min(COALESCE(s.retry_at, s.due_at)) INTO next_at FROM events.outbox_scheduled s;
    more := COALESCE(next_at <= now(), false);
    IF NOT more THEN
        RETURN;
    END IF;

    PERFORM pg_advisory_xact_lock(x'6c617465'::int, 0); -- "late": two movers would mix up the order
    LOCK TABLE events.outbox IN ROW EXCLUSIVE MODE; -- first, so that no cancel waits for that table
    IF pg_current_xact_id_if_assigned() IS NULL THEN -- the caller has no deferred trigger pending
        SET CONSTRAINTS ALL IMMEDIATE; -- a refusal at COMMIT would not say which event it means
    END IF;
    keys := ARRAY(
        SELECT b.key FROM (
            SELECT d.key, sum(d.bytes) OVER (ROWS UNBOUNDED PRECEDING) - d.bytes AS bytes_before FROM (
                SELECT s.key, pg_column_size(s.payload) AS bytes FROM events.outbox_scheduled s
                WHERE COALESCE(s.retry_at, s.due_at) <= now()
                ORDER BY COALESCE(s.retry_at, s.due_at), s.due_at, s.scheduled_at
                LIMIT LEAST(NULLIF(current_setting('outbox.move_at_most', true), '')::int, 1000) FOR UPDATE SKIP LOCKED) d) b
        WHERE b.bytes_before < 16 << 20);
    size := cardinality(keys);
    WHILE keys <> '{}' LOOP
        BEGIN
            WITH due AS (DELETE FROM events.outbox_scheduled s WHERE s.key = ANY (keys[: size]) RETURNING s.*)
            INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
            SELECT d.aggregate_type, d.aggregate_id, d.event_type, d.payload FROM due d ORDER BY d.due_at, d.scheduled_at;
            GET DIAGNOSTICS inserted = ROW_COUNT;
            IF inserted < size THEN
                RAISE EXCEPTION 'a trigger on events.outbox skipped the event';
            END IF;
            moved := moved + size;
        EXCEPTION
            WHEN lock_not_available OR transaction_rollback OR insufficient_resources THEN
                RAISE; -- not the fault of an event
            WHEN OTHERS OR assert_failure THEN
                IF size > 1 THEN
                    -- Go on one by one. More than 64 subtransactions would slow down other sessions.
                    size := 1;
                    keys := keys[: 50];
                    CONTINUE;
                END IF;
                UPDATE events.outbox_scheduled s
                SET last_error = left(SQLERRM, 1000), retry_at = clock_timestamp() + LEAST(GREATEST(now() - s.due_at, '5 s'), '5 min')
                WHERE s.key = keys[1];
                refused := refused + 1;
        END;
        keys := keys[size + 1:];
    END LOOP;

    SELECT COALESCE(min(COALESCE(s.retry_at, s.due_at)) <= now(), false) INTO more FROM events.outbox_scheduled s;
    SELECT min(COALESCE(s.retry_at, s.due_at)) INTO next_at FROM events.outbox_scheduled s WHERE COALESCE(s.retry_at, s.due_at) > now();
END
$$;
DO $$
BEGIN
    EXECUTE replace(pg_get_functiondef('events.outbox_move_due'::regproc), '[: ', '[:');
END
$$;

-- Roles keep their jobs: a privilege on the bits brings the matching functions.
DO $$
DECLARE
    statement TEXT;
BEGIN
    FOR statement IN
        SELECT format('GRANT EXECUTE ON FUNCTION %s TO %s%s', n.gets, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END,
                      CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END)
        FROM (VALUES
            ('events.outbox_mark', 'SELECT', 'pg_read_all_data', 'events.outbox_ranges, events.outbox_bit, events.outbox_checkpoint'),
            ('events.outbox_subscriber', 'INSERT', 'pg_write_all_data', 'events.outbox_blockers, events.outbox_scan, events.outbox_advance')
        ) n (relation, has, for_all_tables, gets)
        JOIN pg_catalog.pg_class c ON c.oid = n.relation::regclass
        CROSS JOIN LATERAL (
            SELECT x.grantee, x.is_grantable FROM aclexplode(COALESCE(c.relacl, acldefault('r', c.relowner))) x WHERE x.privilege_type = n.has
            UNION
            SELECT m.roleid, false FROM pg_catalog.pg_auth_members m WHERE m.roleid = n.for_all_tables::regrole) a
        WHERE pg_get_userbyid(a.grantee) <> current_user
    LOOP
        EXECUTE statement;
    END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 21';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00022_announce_retries.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 21 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- A dead letter that becomes a retry blocks the later events of its aggregate. The database
-- announces that change, also if somebody has made it by hand. So a fetch need not expect it, and
-- dead letters cost a fetch nothing.

-- Other sessions lock these tables in any order. So each try gets both locks or releases them
-- within a second, before PostgreSQL would end one of those sessions for a deadlock.
DO $$
DECLARE
    last_try BOOLEAN;
BEGIN
    -- Only vacuum conflicts with this lock, and autovacuum gives way after a second.
    SET LOCAL lock_timeout = '2s';
    LOCK TABLE events.outbox, events.outbox_owed IN SHARE UPDATE EXCLUSIVE MODE;
    FOR try IN 1..10 LOOP
        BEGIN
            last_try := true; -- a long transaction must not make publishers wait ten times
            SET LOCAL lock_timeout = '800ms';
            LOCK TABLE events.outbox IN SHARE ROW EXCLUSIVE MODE;
            last_try := try = 10;
            SET LOCAL lock_timeout = '40ms';
            LOCK TABLE events.outbox_owed IN SHARE ROW EXCLUSIVE MODE;
            EXIT;
        EXCEPTION WHEN lock_not_available THEN
            IF last_try THEN
                RAISE;
            END IF;
            PERFORM pg_sleep(0.1);
        END;
    END LOOP;
END
$$;
SET LOCAL lock_timeout = '1s';

CREATE FUNCTION events.outbox_announce_retry() RETURNS TRIGGER
LANGUAGE plpgsql
AS $$
BEGIN
    NOTIFY events_outbox_retry;
    RETURN NULL;
END
$$;

CREATE TRIGGER outbox_announce_retry
AFTER UPDATE OF next_retry_at ON events.outbox
FOR EACH ROW
WHEN (OLD.next_retry_at = 'infinity' AND NEW.next_retry_at < 'infinity')
EXECUTE FUNCTION events.outbox_announce_retry();

CREATE TRIGGER outbox_announce_owed_retry
AFTER UPDATE OF next_retry_at ON events.outbox_owed
FOR EACH ROW
WHEN (OLD.next_retry_at = 'infinity' AND NEW.next_retry_at < 'infinity')
EXECUTE FUNCTION events.outbox_announce_retry();

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 22';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00023_no_statistics_of_data.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 22 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
CREATE OR REPLACE FUNCTION events.outbox_drop_statistics(of_table REGCLASS) RETURNS VOID
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' SET jit = off
AS $$
DECLARE
    data_columns NAME[] := CASE of_table::text
        WHEN 'events.outbox' THEN '{payload, last_error}'
        WHEN 'events.outbox_action' THEN '{about}'
        WHEN 'events.outbox_attempt' THEN '{error}'
        WHEN 'events.outbox_minute' THEN '{counts}'
        WHEN 'events.outbox_received' THEN '{id}'
        WHEN 'events.outbox_scheduled' THEN '{key, payload, last_error}'
        ELSE '{payload, last_error, event}' END;
    tree OID[] := ARRAY(
        WITH RECURSIVE t (relid) AS (
            SELECT of_table::oid UNION SELECT i.inhrelid FROM t JOIN pg_inherits i ON i.inhparent = t.relid)
        SELECT t.relid FROM t);
    col RECORD;
    obstacle TEXT;
BEGIN
    IF EXISTS (SELECT FROM pg_class c WHERE c.oid = ANY (tree)
               AND NOT (pg_has_role(c.relowner, 'USAGE') AND has_schema_privilege(c.relnamespace, 'USAGE')))
    THEN
        RAISE WARNING 'pg_stats can show data of %, because role % does not own it', of_table, current_user
            USING ERRCODE = '01OB1', HINT = format('as its owner, run SELECT events.outbox_drop_statistics(%L)', of_table);
        RETURN;
    END IF;

    -- Only VACUUM and ANALYZE conflict with this lock, and autovacuum gives way after a second.
    FOR col IN SELECT a.attname FROM pg_attribute a WHERE a.attrelid = of_table AND a.attname = ANY (data_columns) LOOP
        EXECUTE format('ALTER TABLE %s ALTER %I SET STATISTICS 0', of_table, col.attname);
    END LOOP;

    IF has_table_privilege('pg_statistic', 'DELETE') THEN -- a superuser
        DELETE FROM pg_statistic s USING pg_attribute a
        WHERE s.starelid = ANY (tree) AND a.attrelid = s.starelid AND a.attnum = s.staattnum AND a.attname = ANY (data_columns);
        RETURN;
    END IF;

    IF current_setting('server_version_num')::int >= 180000 THEN
        PERFORM pg_clear_attribute_stats(n.nspname::text, c.relname::text, a.attname::text, inherited)
        FROM pg_class c
        JOIN pg_namespace n ON n.oid = c.relnamespace
        JOIN pg_attribute a ON a.attrelid = c.oid AND a.attname = ANY (data_columns)
        CROSS JOIN unnest(ARRAY[false, true]) AS inherited
        WHERE c.oid = ANY (tree);
        RETURN;
    END IF;

    -- Before PostgreSQL 18, an owner can only give the column the type that it has. That deletes its
    -- statistics, and reads no rows. It blocks publishers while it waits for its lock.
    PERFORM set_config('lock_timeout', '1s', true);
    FOR col IN
        SELECT a.attname, format_type(a.atttypid, a.atttypmod) AS type_name,
               CASE WHEN a.attcollation <> 0 THEN 'COLLATE ' || a.attcollation::regcollation END AS collate_clause,
               CASE a.attstorage WHEN 'p' THEN 'PLAIN' WHEN 'e' THEN 'EXTERNAL' WHEN 'm' THEN 'MAIN' ELSE 'EXTENDED' END AS storage,
               CASE a.attcompression WHEN 'p' THEN 'pglz' WHEN 'l' THEN 'lz4' ELSE 'DEFAULT' END AS compression
        FROM pg_attribute a
        WHERE a.attrelid = of_table AND a.attname = ANY (data_columns) AND EXISTS (
            SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
            WHERE c.oid = ANY (tree)
              AND (row_security_active(c.oid) -- pg_stats shows nothing then
                   OR EXISTS (SELECT FROM pg_stats s WHERE s.schemaname = n.nspname AND s.tablename = c.relname AND s.attname = a.attname OFFSET 0)))
    LOOP
        -- PostgreSQL keeps a default and a plain index. For other dependents it would refuse, or read
        -- the whole table under the lock.
        SELECT min(pg_describe_object(d.classid, d.objid, d.objsubid)) INTO obstacle
        FROM pg_attribute a
        JOIN pg_depend d ON d.refclassid = 'pg_class'::regclass AND d.refobjid = a.attrelid AND d.refobjsubid = a.attnum
        LEFT JOIN pg_constraint k ON d.classid = 'pg_constraint'::regclass AND k.oid = d.objid AND k.contype IN ('p', 'u')
        LEFT JOIN pg_index i ON i.indexrelid = CASE WHEN d.classid = 'pg_class'::regclass THEN d.objid ELSE k.conindid END
        WHERE a.attrelid = ANY (tree) AND a.attname = col.attname
          AND NOT (d.classid = 'pg_attrdef'::regclass AND d.deptype = 'a')
          AND (cardinality(tree) = 1 AND i.indisvalid AND i.indexprs IS NULL AND i.indpred IS NULL) IS NOT TRUE;
        IF obstacle IS NULL THEN
            BEGIN
                EXECUTE format('ALTER TABLE %1$s ALTER %2$I TYPE %3$s %4$s, ALTER %2$I SET STORAGE %5$s, ALTER %2$I SET COMPRESSION %6$s',
                    of_table, col.attname, col.type_name, col.collate_clause, col.storage, col.compression);
            EXCEPTION WHEN feature_not_supported OR invalid_table_definition OR wrong_object_type THEN
                obstacle := format('another object (%s)', SQLERRM);
            END;
        END IF;
        IF obstacle IS NOT NULL THEN
            RAISE WARNING 'pg_stats keeps old values of %.%, because % depends on that column', of_table, col.attname, obstacle
                USING ERRCODE = '01OB1', HINT = format('as a superuser, or without that object, run SELECT events.outbox_drop_statistics(%L)', of_table);
        END IF;
    END LOOP;
END
$$;
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 22 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SELECT events.outbox_drop_statistics('events.outbox');
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 22 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SELECT events.outbox_drop_statistics('events.outbox_owed');
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 22 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SELECT events.outbox_drop_statistics('events.outbox_attempt');
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 22 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SELECT events.outbox_drop_statistics('events.outbox_scheduled');
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 22 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SELECT events.outbox_drop_statistics('events.outbox_received');
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 22 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SELECT events.outbox_drop_statistics(c.oid)
FROM pg_catalog.pg_class c
WHERE c.relkind IN ('r', 'p') AND NOT c.relispartition AND c.relpersistence <> 't'
  AND (c.oid IN ('events.outbox_action'::regclass, 'events.outbox_minute'::regclass, 'events.outbox_discarded'::regclass)
       OR c.relname = 'events' AND pg_catalog.obj_description(c.oid, 'pg_class') = 'made by outbox audit create'
       OR ARRAY(SELECT a.attname::text FROM pg_catalog.pg_attribute a WHERE a.attrelid = c.oid) @> '{id, event, kept_at, kept_by}');
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 22 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 23';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00024_workers.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 23 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- Workers tell operators where they run, and why they cannot work. The rows only inform: advisory
-- locks alone decide who delivers.

SET LOCAL lock_timeout = '1s';

-- A row counts while its session exists. A worker without a session of its own renews expires_at
-- instead. See internal/worker/presence for the report.
CREATE TABLE events.outbox_replica (
    worker       UUID PRIMARY KEY,
    session_pid  INTEGER NOT NULL, -- 0: the worker has no session
    reported_at  TIMESTAMPTZ NOT NULL,
    expires_at   TIMESTAMPTZ,
    report       JSONB NOT NULL
);

ALTER TABLE events.outbox_replica ALTER report SET STATISTICS 0;

-- Each role gets the privileges that it has on events.outbox_minute, which workers write too.
DO $$
DECLARE
    statement TEXT;
BEGIN
    FOR statement IN
        SELECT format('GRANT %s ON events.outbox_replica TO %s%s', a.privilege_type,
                      CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END,
                      CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END)
        FROM pg_catalog.pg_class c, aclexplode(COALESCE(c.relacl, acldefault('r', c.relowner))) a
        WHERE c.oid = 'events.outbox_minute'::regclass
          AND a.privilege_type IN ('SELECT', 'INSERT', 'UPDATE', 'DELETE', 'TRUNCATE')
          AND pg_get_userbyid(a.grantee) <> current_user
    LOOP
        EXECUTE statement;
    END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 24';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00025_subscriptions.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 24 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- Operators can tell whether a subscriber has handled an event or skipped it, and see the stack of
-- a panic. Delivery depends on none of this.

-- Only vacuum conflicts with the first lock, and autovacuum gives way after a second. The others
-- come or fail within a second, before PostgreSQL would end another session for a deadlock.
DO $$
BEGIN
    SET LOCAL lock_timeout = '2s';
    LOCK TABLE events.outbox, events.outbox_owed, events.outbox_mark IN ACCESS SHARE MODE;
    LOCK TABLE events.outbox_subscriber, events.outbox_attempt, events.outbox_action IN SHARE UPDATE EXCLUSIVE MODE;
    SET LOCAL lock_timeout = '300ms';
    LOCK TABLE events.outbox_subscriber, events.outbox_attempt, events.outbox_action IN ACCESS EXCLUSIVE MODE;
END
$$;
SET LOCAL lock_timeout = '1s';

-- For each type, whether the subscriber gets received events. Workers of earlier releases leave the
-- column alone, so it counts only while its keys are the subscriber's types.
ALTER TABLE events.outbox_subscriber ADD received JSONB;

-- The last row of a replay has the time from which it sends events. An interrupted one has none.
ALTER TABLE events.outbox_action ADD replayed_since TIMESTAMPTZ;

ALTER TABLE events.outbox_attempt
    ADD stack  TEXT,     -- of a panic
    ADD free   BOOLEAN;  -- true: the receiver was blamed, so it did not count
ALTER TABLE events.outbox_attempt ALTER stack SET STATISTICS 0;

-- Adds the stack to the columns of data that this function knows: see migration 00023.
DO $$
BEGIN
    EXECUTE replace(pg_get_functiondef('events.outbox_drop_statistics'::regproc), '{error}', '{error, stack}');
END
$$;

-- The history of subscriptions: a row for each time that a subscriber began, returned, or changed
-- its types or its name. An event was read under the last row at whose start it was unread: its id
-- is in unread, and it had no published_at before published_from. admin/delivery_verdict.go has the rules.
CREATE TABLE events.outbox_subscription (
    subscriber      TEXT NOT NULL,                         -- follows a rename
    recorded_at     TIMESTAMPTZ NOT NULL DEFAULT clock_timestamp(),
    registered_at   TIMESTAMPTZ NOT NULL DEFAULT now(),    -- the same for one program's subscribers
    forgotten_at    TIMESTAMPTZ,
    name            TEXT NOT NULL,                         -- at that time, as actions have it
    group_name      TEXT NOT NULL,
    types           TEXT[],                                -- NULL: not known
    received        JSONB,                                 -- NULL: not known
    shared          BOOLEAN NOT NULL DEFAULT false,        -- other replicas were at work
    published_from  TIMESTAMPTZ NOT NULL,
    unread          INT8MULTIRANGE NOT NULL,
    maybe_unread    INT8MULTIRANGE NOT NULL DEFAULT '{}',
    owed            INT8MULTIRANGE NOT NULL DEFAULT '{}',
    maybe_owed      INT8MULTIRANGE NOT NULL DEFAULT '{}',
    unclaimed       INT8MULTIRANGE NOT NULL DEFAULT '{}',  -- nobody's dead letters, of any type
    PRIMARY KEY (subscriber, recorded_at)
);

-- Adds a row with a subscriber's present state. Each lookup is bounded, and the ids that it has not
-- reached go to the maybe_ columns.
CREATE FUNCTION events.outbox_record_subscription(subscriber_name TEXT) RETURNS VOID
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET jit = off
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off
AS $$
DECLARE
    most CONSTANT INTEGER := 10000;
    highest CONSTANT BIGINT := 9223372036854775807; -- a range cannot end there
    newest CONSTANT BIGINT := (SELECT LEAST(COALESCE(max(e.id), 0), highest - 1) FROM events.outbox e);
    s RECORD;
    searched INT8MULTIRANGE;
    reached BIGINT;
    too_many BOOLEAN;
    unread_ids INT8MULTIRANGE := '{}';
    maybe_unread_ids INT8MULTIRANGE := '{}';
    owed_ids INT8MULTIRANGE;
    maybe_owed_ids INT8MULTIRANGE;
    unclaimed_ids INT8MULTIRANGE;
BEGIN
    SELECT u.name, u.group_name, u.types, u.received, u.since, u.claims INTO STRICT s
    FROM events.outbox_subscriber u WHERE u.name = subscriber_name;

    IF s.group_name <> '' THEN
        searched := events.outbox_checkpoint(s.name);
    ELSIF s.since = 'infinity' THEN -- below the first unpublished event, published_at alone decides
        searched := int8multirange(int8range(
            COALESCE((SELECT e.id FROM events.outbox e WHERE e.published_at IS NULL ORDER BY e.id LIMIT 1), newest), NULL));
        unread_ids := '{(,)}' - searched;
    ELSE
        searched := '{(,)}';
    END IF;
    SELECT unread_ids + COALESCE(range_agg(int8range(z.first_id, NULLIF(z.last_id, highest), '[]')), '{}'), count(*) = most, max(z.last_id)
    INTO unread_ids, too_many, reached
    FROM (SELECT u.first_id, u.last_id
          FROM events.outbox_ranges(searched) r, events.outbox_unmarked(s.name, r.first_id, r.last_id, most) u
          LIMIT most) z;
    IF too_many THEN
        unread_ids := unread_ids + int8multirange(int8range(newest, NULL, '()'));
        maybe_unread_ids := searched * int8multirange(int8range(LEAST(reached, newest), newest, '(]'));
    END IF;

    -- An onward row asks for later events of whatever types the subscriber has when it is expanded.
    SELECT COALESCE(range_agg(int8range(w.outbox_id, NULLIF(w.outbox_id, highest), '[]')) FILTER (WHERE NOT w.onward), '{}'),
           CASE WHEN count(*) = most OR bool_or(w.onward) THEN '{(,)}' ELSE '{}' END::int8multirange
    INTO owed_ids, maybe_owed_ids
    FROM (SELECT o.outbox_id, o.onward FROM events.outbox_owed o WHERE o.subscriber = s.name ORDER BY o.next_retry_at LIMIT most) w;

    SELECT COALESCE(range_agg(int8range(w.outbox_id, NULLIF(w.outbox_id, highest), '[]')), '{}'), count(*) = most, max(w.outbox_id)
    INTO unclaimed_ids, too_many, reached
    FROM (SELECT o.outbox_id FROM events.outbox_owed o
          WHERE s.claims AND o.subscriber = '' ORDER BY o.next_retry_at, o.outbox_id LIMIT most) w;
    IF too_many THEN
        maybe_owed_ids := maybe_owed_ids + int8multirange(int8range(reached, NULL));
    END IF;

    -- A release without periods leaves a standby's events to a later worker with the same types.
    SELECT maybe_owed_ids + COALESCE(range_agg(range_merge(p.unread)), '{}') INTO maybe_owed_ids
    FROM events.outbox_period p
    WHERE p.subscriber = s.name AND p.awaited <> '{}' AND NOT p.served @> s.types;

    INSERT INTO events.outbox_subscription (
        subscriber, name, group_name, types, received, shared, published_from, unread, maybe_unread, owed, maybe_owed, unclaimed)
    VALUES (
        s.name, s.name, s.group_name, s.types,
        CASE WHEN s.received - s.types = '{}' AND jsonb_exists_all(s.received, s.types) THEN s.received END,
        EXISTS (SELECT FROM pg_locks l -- "subs": see the query HoldSubscribers
                WHERE l.locktype = 'advisory' AND l.classid = x'73756273'::int::oid AND l.objid = hashtext(s.name)::oid
                  AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database()) AND l.pid <> pg_backend_pid()),
        CASE s.group_name WHEN '' THEN LEAST(s.since, now()) ELSE s.since END,
        unread_ids, maybe_unread_ids, owed_ids, maybe_owed_ids, unclaimed_ids);
END
$$;

-- Keeps the history. This is a trigger, because workers and commands can be of earlier releases.
CREATE FUNCTION events.outbox_track_subscriptions() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
    -- A TRUNCATE of the events includes their attempts. Ids can come again after it.
    IF TG_RELID = to_regclass('events.outbox_attempt') THEN
        IF NOT EXISTS (SELECT FROM events.outbox) THEN
            DELETE FROM events.outbox_subscription h
            WHERE h.forgotten_at IS NOT NULL
               OR h.recorded_at < (SELECT max(l.recorded_at) FROM events.outbox_subscription l
                                   WHERE l.subscriber = h.subscriber AND l.forgotten_at IS NULL);
            UPDATE events.outbox_subscription
            SET recorded_at = now(), registered_at = now(), published_from = now(),
                unread = '{(,)}', maybe_unread = '{}', owed = '{}', maybe_owed = '{}', unclaimed = '{}';
        END IF;
        RETURN NULL;
    END IF;
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox_subscriber') THEN
        RETURN NULL;
    END IF;
    IF TG_OP = 'INSERT' AND NOT NEW.claims THEN -- a row from a dump, which has its history too
        RETURN NULL;
    END IF;

    IF NEW.name IS DISTINCT FROM OLD.name THEN -- the name's last holder is gone
        UPDATE events.outbox_subscription h SET forgotten_at = clock_timestamp()
        WHERE h.subscriber = COALESCE(NEW.name, OLD.name) AND h.forgotten_at IS NULL;
    END IF;
    IF TG_OP = 'DELETE' THEN
        RETURN NULL;
    END IF;

    IF TG_OP = 'INSERT' THEN -- it has had no types since the history began
        INSERT INTO events.outbox_subscription (subscriber, name, group_name, types, published_from, unread)
        SELECT NEW.name, NEW.name, NEW.group_name, CASE WHEN NEW.types IS NOT NULL THEN '{}'::text[] END,
               COALESCE(min(h.registered_at), now()), '{(,)}'
        FROM events.outbox_subscription h;
    ELSIF NEW.name <> OLD.name THEN -- the new row only has the name, and takes no events
        UPDATE events.outbox_subscription h SET subscriber = NEW.name WHERE h.subscriber = OLD.name AND h.forgotten_at IS NULL;
        INSERT INTO events.outbox_subscription (subscriber, name, group_name, types, received, published_from, unread)
        SELECT NEW.name, NEW.name, NEW.group_name, h.types, h.received, 'infinity', '{}'
        FROM events.outbox_subscription h
        WHERE h.subscriber = NEW.name AND h.forgotten_at IS NULL
        ORDER BY h.recorded_at DESC LIMIT 1;
    END IF;

    IF NEW.missing_since IS NULL
       AND (NEW.types, NEW.received, NEW.missing_since) IS DISTINCT FROM (OLD.types, OLD.received, OLD.missing_since)
    THEN
        PERFORM events.outbox_record_subscription(NEW.name);
    END IF;
    RETURN NULL;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_track_subscriptions() FROM PUBLIC;

-- Triggers fire in the order of their names, so outbox_follow_subscriber has set claims before.
CREATE TRIGGER outbox_track_subscriptions
AFTER INSERT OR UPDATE OF name, types, received, missing_since OR DELETE ON events.outbox_subscriber
FOR EACH ROW
EXECUTE FUNCTION events.outbox_track_subscriptions();

CREATE TRIGGER outbox_restart_subscriptions
AFTER TRUNCATE ON events.outbox_attempt
FOR EACH STATEMENT
EXECUTE FUNCTION events.outbox_track_subscriptions();

-- The history begins now. A role that reads or empties the subscribers may do the same with it.
DO $$
DECLARE
    statement TEXT;
BEGIN
    PERFORM events.outbox_record_subscription(s.name) FROM events.outbox_subscriber s;
    FOR statement IN
        SELECT format('GRANT %s ON events.outbox_subscription TO %s%s', a.privilege_type,
                      CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END,
                      CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END)
        FROM pg_catalog.pg_class c, aclexplode(COALESCE(c.relacl, acldefault('r', c.relowner))) a
        WHERE c.oid = 'events.outbox_subscriber'::regclass AND a.privilege_type IN ('SELECT', 'TRUNCATE')
          AND pg_get_userbyid(a.grantee) <> current_user
    LOOP
        EXECUTE statement;
    END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 25';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00026_deploys.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 25 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- A deploy gives no event up and repeats none: a dropped type waits, a moved type takes its
-- progress along, and a worker of a replaced release can no longer write.
--
-- New functions have OR REPLACE too, because pg_restore --clean of an older backup leaves them.

-- Handlers lock the receipts before the subscribers, and workers do the opposite. But a worker that
-- deletes receipts locks owed rows first, so it is stopped there. Each try gets all locks or
-- releases them within a second, before PostgreSQL would end another session for a deadlock.
DO $$
BEGIN
    -- Only vacuum conflicts with this lock, and autovacuum gives way after a second.
    SET LOCAL lock_timeout = '2s';
    LOCK TABLE events.outbox_owed, events.outbox_receipt, events.outbox_subscriber,
        events.outbox_subscription, events.outbox_period IN SHARE UPDATE EXCLUSIVE MODE;
    FOR try IN 1..10 LOOP
        BEGIN
            SET LOCAL lock_timeout = '150ms';
            LOCK TABLE events.outbox_owed IN EXCLUSIVE MODE;
            SET LOCAL lock_timeout = '500ms';
            LOCK TABLE events.outbox_receipt IN SHARE ROW EXCLUSIVE MODE;
            SET LOCAL lock_timeout = '100ms';
            LOCK TABLE events.outbox_subscriber, events.outbox_subscription, events.outbox_period
            IN ACCESS EXCLUSIVE MODE;
            EXIT;
        EXCEPTION WHEN lock_not_available THEN
            IF try = 10 THEN
                RAISE;
            END IF;
            PERFORM pg_sleep(0.1);
        END;
    END LOOP;
END
$$;
SET LOCAL lock_timeout = '1s';

-- The registration is a fencing token. A worker gives all its subscribers the same random number,
-- and any change of the group's subscriptions resets it to NULL.
ALTER TABLE events.outbox_subscriber
    ADD registration  BIGINT,
    ADD known_types   TEXT[] NOT NULL DEFAULT '{}',  -- its present and its dropped types
    ADD moved_types   TEXT[] NOT NULL DEFAULT '{}',  -- the types that have moved to it or from it
    ADD moved_except  TEXT[] NOT NULL DEFAULT '{}',  -- the exceptions to those patterns
    ADD former_names  TEXT[] NOT NULL DEFAULT '{}';  -- without the group

-- The subscriber's attempts and delays, for display only. Workers use their own configuration.
ALTER TABLE events.outbox_subscriber ADD retry_schedule JSONB;

-- A move adds rows to the history that list the events which it has reassigned.
ALTER TABLE events.outbox_subscription
    ADD ceded      INT8MULTIRANGE NOT NULL DEFAULT '{}',  -- left to another subscriber
    ADD inherited  INT8MULTIRANGE NOT NULL DEFAULT '{}';  -- handled before the move

-- The highest id at the time of the drop that began the period. NULL: no drop began it.
ALTER TABLE events.outbox_period ADD backlog_to BIGINT;

-- The subscribers that had yet to read an event when they dropped its type, and still wait for it.
-- Unlike later events of the type, such an event cannot be deleted.
CREATE OR REPLACE FUNCTION events.outbox_backlog(
    event_id BIGINT, event_type TEXT, published_at TIMESTAMPTZ)
RETURNS TABLE (subscriber TEXT)
LANGUAGE sql STABLE
AS $$
    SELECT p.subscriber FROM events.outbox_period p
    WHERE event_id <= p.backlog_to AND event_id <@ p.unread
      AND COALESCE(published_at, 'infinity') >= p.published_from
      AND (SELECT bool_and(t.name <> ALL (p.served)) FROM unnest(p.awaited || p.served) t (name)
           WHERE event_type
               LIKE replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'), '*', '%'))
$$;

-- events.publish does the work of events.aggregate_id itself, which saves a call and a second
-- test for a UUID. The masks set the version and the variant; varbit_send begins with a length.
CREATE OR REPLACE FUNCTION events.publish(
    aggregate_type TEXT, aggregate_id TEXT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL
) RETURNS BIGINT
LANGUAGE plpgsql
AS $$
DECLARE
    about UUID;
    hashed_key TEXT;
    event_id BIGINT;
BEGIN
    IF translate(aggregate_id, '123456789abcdefABCDEF', repeat('0', 21))
        = '00000000-0000-0000-0000-000000000000' COLLATE "C"
    THEN
        about := aggregate_id::uuid;
    ELSE
        hashed_key := aggregate_id;
        about := encode(substring(varbit_send(
            ('x' || encode(sha256(decode('5f247d1b53064155b2347b437821234e', 'hex')
                || convert_to(aggregate_type || '/' || aggregate_id, 'UTF8')), 'hex'))::bit(128)
            & x'ffffffffffff0fff3fffffffffffffff'
            | x'00000000000080008000000000000000') FROM 5), 'hex')::uuid;
    END IF;
    IF (aggregate_type <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1)
        IS NOT TRUE
    THEN
        RAISE EXCEPTION
    'events.publish needs an aggregate_type, an aggregate_id, an event_type and a version from 1 on'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
    VALUES (publish.aggregate_type, about, publish.event_type, jsonb_build_object(
        'version', version,
        'data', COALESCE(data, 'null'),
        'metadata', jsonb_strip_nulls(jsonb_build_object(
            'publisher', NULLIF(current_setting('application_name'), ''),
            'correlation_id', correlation_id,
            'causation_id', causation_id,
            'traceparent', traceparent,
            'aggregate_key', hashed_key))))
    RETURNING id INTO event_id;
    RETURN event_id;
END
$$;

-- All rows of a removed subscriber get the same forgotten_at, which tells them from the rows of
-- other subscribers that have had its name.
CREATE OR REPLACE FUNCTION events.outbox_track_subscriptions() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
BEGIN
    -- A TRUNCATE of the events includes their attempts. Ids can come again after it.
    IF TG_RELID = to_regclass('events.outbox_attempt') THEN
        IF NOT EXISTS (SELECT FROM events.outbox) THEN
            DELETE FROM events.outbox_subscription h
            WHERE h.forgotten_at IS NOT NULL
               OR h.recorded_at < (SELECT max(l.recorded_at) FROM events.outbox_subscription l
                                   WHERE l.subscriber = h.subscriber AND l.forgotten_at IS NULL);
            UPDATE events.outbox_subscription
            SET recorded_at = now(), registered_at = now(), published_from = now(),
                unread = '{(,)}', maybe_unread = '{}', owed = '{}', maybe_owed = '{}',
                unclaimed = '{}';
        END IF;
        RETURN NULL;
    END IF;
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox_subscriber') THEN
        RETURN NULL;
    END IF;
    IF TG_OP = 'INSERT' AND NOT NEW.claims THEN -- a row from a dump, which has its history too
        RETURN NULL;
    END IF;

    IF NEW.name IS DISTINCT FROM OLD.name THEN -- the name's last holder is gone
        UPDATE events.outbox_subscription h SET forgotten_at = (SELECT clock_timestamp())
        WHERE h.subscriber = COALESCE(NEW.name, OLD.name) AND h.forgotten_at IS NULL;
    END IF;
    IF TG_OP = 'DELETE' THEN
        RETURN NULL;
    END IF;

    IF TG_OP = 'INSERT' THEN -- it has had no types since the history began
        INSERT INTO events.outbox_subscription
            (subscriber, name, group_name, types, published_from, unread)
        SELECT NEW.name, NEW.name, NEW.group_name,
               CASE WHEN NEW.types IS NOT NULL THEN '{}'::text[] END,
               COALESCE(min(h.registered_at), now()), '{(,)}'
        FROM events.outbox_subscription h;
    ELSIF NEW.name <> OLD.name THEN -- the new row only has the name, and takes no events
        UPDATE events.outbox_subscription h SET subscriber = NEW.name
        WHERE h.subscriber = OLD.name AND h.forgotten_at IS NULL;
        INSERT INTO events.outbox_subscription
            (subscriber, name, group_name, types, received, published_from, unread)
        SELECT NEW.name, NEW.name, NEW.group_name, h.types, h.received, 'infinity', '{}'
        FROM events.outbox_subscription h
        WHERE h.subscriber = NEW.name AND h.forgotten_at IS NULL
        ORDER BY h.recorded_at DESC LIMIT 1;
    END IF;

    IF NEW.missing_since IS NULL
       AND (NEW.types, NEW.received, NEW.missing_since)
           IS DISTINCT FROM (OLD.types, OLD.received, OLD.missing_since)
    THEN
        PERFORM events.outbox_record_subscription(NEW.name);
    END IF;
    RETURN NULL;
END
$$;

-- A late success must not end a later request for the event, such as a resend. An owed row is
-- newer than the fetch if there was none then, or one with more attempts. Only a receipt proves
-- that such a row has been served.
CREATE OR REPLACE FUNCTION events.outbox_settle(
    first_ids BIGINT[], last_ids BIGINT[], identities BYTEA, server TIMESTAMPTZ,
    mark_subscribers TEXT[], mark_blocks BIGINT[], mark_bits TEXT[],
    owed_ids BIGINT[], subscribers TEXT[], old_counts INTEGER[], new_counts INTEGER[],
    delays_us BIGINT[], errors TEXT[]
) RETURNS TABLE (event_id BIGINT, subscriber_name TEXT, due_at TIMESTAMPTZ)
LANGUAGE plpgsql
SET lock_timeout = '1s' SET plan_cache_mode = force_generic_plan SET jit = off
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off
AS $$
DECLARE
    r RECORD;
    owed TID[];
BEGIN
    IF cardinality(owed_ids) > 0 THEN
        PERFORM FROM events.outbox e
        WHERE e.id = ANY
            (ARRAY(SELECT o.id
                   FROM unnest(owed_ids, old_counts, delays_us) o (id, old_count, delay_us)
                   WHERE o.old_count < 0 AND o.delay_us > -2))
        ORDER BY e.id FOR KEY SHARE;
    END IF;

    IF server <> pg_postmaster_start_time() OR identities <> (
        SELECT COALESCE(string_agg(timestamptz_send(COALESCE(e.occurred_at, '-infinity'))
                                   || uuid_send(e.aggregate_id), ''), '')
        FROM unnest(first_ids, last_ids) s (first_id, last_id),
             LATERAL (SELECT i.occurred_at, i.aggregate_id FROM events.outbox i
                      WHERE i.id BETWEEN s.first_id AND s.last_id ORDER BY i.id OFFSET 0) e)
    THEN
        RETURN NEXT;
        RETURN;
    END IF;

    IF cardinality(owed_ids) > 0 THEN
        PERFORM (SELECT true FROM events.outbox_owed w
                 WHERE w.outbox_id = ANY (ARRAY[o.id]) AND w.subscriber || '' = o.name
                 ORDER BY w.outbox_id FOR UPDATE)
        FROM unnest(owed_ids, subscribers) o (id, name);
    -- Two workers can have one event for a moment. The second one must see the first one's outcome.
        INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
        SELECT b.name, b.block, 0::bit(1024)
        FROM unnest(mark_subscribers, mark_blocks) b (name, block)
        JOIN events.outbox_subscriber s ON s.name = b.name
        ORDER BY 1, 2
        ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits WHERE false;
        owed := ARRAY(SELECT (SELECT w.ctid FROM events.outbox_owed w
                              WHERE w.outbox_id = ANY (ARRAY[o.id]) AND w.subscriber || '' = o.name
                              ORDER BY w.outbox_id FOR UPDATE)
                      FROM unnest(owed_ids, subscribers) o (id, name));

        FOR r IN
            SELECT o.*, CASE WHEN o.delay_us < 0 THEN 'infinity'
                             ELSE now() + o.delay_us * interval '1 microsecond' END AS due
            FROM unnest(owed_ids, subscribers, owed, old_counts, new_counts, delays_us, errors)
                 o (id, name, place, old_count, new_count, delay_us, error)
        LOOP
            IF r.delay_us = -2 THEN
                DELETE FROM events.outbox_owed w
                WHERE w.ctid = r.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward
                  AND (r.old_count BETWEEN 0 AND w.retry_count OR EXISTS (
                      SELECT FROM events.outbox_receipt c
                      WHERE c.outbox_id = r.id AND c.subscriber = r.name));
                DELETE FROM events.outbox_receipt c
                WHERE c.outbox_id = r.id AND c.subscriber = r.name
                  AND NOT EXISTS (SELECT FROM events.outbox_owed w
                                  WHERE w.ctid = r.place AND w.subscriber || '' = c.subscriber
                                    AND NOT w.onward OFFSET 0)
                  AND NOT EXISTS (SELECT FROM events.outbox_subscriber s
                      WHERE s.name = c.subscriber AND s.types IS NOT NULL AND NOT (
                          SELECT e.event_type FROM events.outbox e
                          WHERE e.id = ANY (ARRAY[r.id]) ORDER BY e.id
                      ) LIKE ANY (ARRAY( -- s.patterns keeps a dropped type until the walk ends
                          SELECT replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'),
                                         '*', '%')
                          FROM unnest(s.types) t (name)
                      )) OFFSET 0);
                CONTINUE;
            END IF;
            UPDATE events.outbox_owed w
            SET retry_count = r.new_count, last_error = r.error, next_retry_at = r.due
            WHERE w.ctid = r.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward
              AND w.retry_count = r.old_count;
            IF NOT FOUND THEN -- the first failure, or a failover has lost the owed row
                INSERT INTO events.outbox_owed
                    (outbox_id, subscriber, aggregate_type, aggregate_id, onward,
                     retry_count, last_error, next_retry_at)
                SELECT e.id, r.name, e.aggregate_type, e.aggregate_id, false,
                       r.new_count, r.error, r.due
                FROM (SELECT * FROM events.outbox i
                      WHERE i.id = ANY (ARRAY[r.id]) ORDER BY i.id OFFSET 0) e
                WHERE CASE r.name
                    WHEN '' THEN e.published_at IS NULL AND NOT EXISTS (
                        SELECT FROM events.outbox_subscriber s
                        WHERE e.event_type LIKE ANY (s.patterns)
                          AND (s.group_name <> '' OR s.missing_since IS NULL))
                    ELSE COALESCE((SELECT get_bit(m.bits, (r.id & 1023)::int) = 0
                                   FROM events.outbox_mark m
                                   WHERE m.subscriber = r.name AND m.block = r.id >> 10), true)
                         AND (e.published_at IS NULL OR cardinality(mark_blocks) > 0) END
                ON CONFLICT (outbox_id, subscriber) DO NOTHING;
            END IF;
            IF FOUND THEN
                event_id := r.id;
                subscriber_name := r.name;
                due_at := r.due;
                RETURN NEXT;
            END IF;
        END LOOP;
    END IF;

    INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
    SELECT b.name, b.block, ('x' || b.bits)::bit(1024)
    FROM unnest(mark_subscribers, mark_blocks, mark_bits) b (name, block, bits)
    JOIN events.outbox_subscriber s ON s.name = b.name
    ORDER BY 1, 2
    ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits | EXCLUDED.bits;
END
$$;

-- If the id now belongs to an event of another time, there is no receipt, and `first` is NULL.
-- The caller gives the time in a setting, because another signature would need new grants.
-- The namespace is NULL if a test has emptied events.outbox_meta.
CREATE OR REPLACE FUNCTION events.outbox_complete(
    event_id BIGINT, subscriber_name TEXT, OUT namespace UUID, OUT first BOOLEAN)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE EXCEPTION 'events.outbox_complete needs a transaction that is READ COMMITTED'
            USING ERRCODE = 'feature_not_supported';
    END IF;
    IF NOT EXISTS (SELECT FROM events.outbox o
        WHERE o.id = ANY (ARRAY[event_id])
          AND (extract(epoch FROM o.occurred_at) * 1000000
               <> NULLIF(current_setting('outbox.occurred_at', true), '')::bigint) IS NOT TRUE
        ORDER BY o.id OFFSET 0)
    THEN
        IF EXISTS (SELECT FROM events.outbox o
                   WHERE o.id = ANY (ARRAY[event_id]) ORDER BY o.id OFFSET 0)
        THEN
            SELECT m.namespace INTO namespace FROM events.outbox_meta m;
            RETURN;
        END IF;
        RAISE EXCEPTION 'event % does not exist in database %', event_id, current_database()
            USING ERRCODE = 'no_data_found';
    END IF;
    INSERT INTO events.outbox_receipt (outbox_id, subscriber)
    VALUES (event_id, subscriber_name) ON CONFLICT DO NOTHING;
    first := FOUND;
    SELECT m.namespace, first AND EXISTS (
        SELECT FROM events.outbox o
        WHERE o.id = ANY (ARRAY[event_id])
          AND ((o.published_at IS NULL
                OR EXISTS (SELECT FROM events.outbox_subscriber s
                           WHERE s.name = subscriber_name AND s.group_name <> ''))
               AND NOT EXISTS (SELECT FROM events.outbox_mark k
                               WHERE k.subscriber = subscriber_name AND k.block = event_id >> 10
                                 AND get_bit(k.bits, (event_id & 1023)::int) = 1)
               OR EXISTS (SELECT FROM events.outbox_owed w
                          WHERE w.aggregate_type = ANY (ARRAY[o.aggregate_type])
                            AND w.aggregate_id = o.aggregate_id AND w.subscriber = subscriber_name
                            AND w.next_retry_at < 'infinity'
                            AND (w.outbox_id = o.id OR w.onward AND w.outbox_id < o.id)
                          ORDER BY w.aggregate_type OFFSET 0))
        ORDER BY o.id OFFSET 0)
    INTO namespace, first
    FROM (SELECT) one LEFT JOIN events.outbox_meta m ON true;
END
$$;

-- A DELETE skips the backlog of a dropped type.
CREATE OR REPLACE FUNCTION events.outbox_keep_owed() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox') THEN
        IF NOT EXISTS (SELECT FROM pg_catalog.pg_constraint k
                       WHERE k.conrelid = to_regclass('events.outbox_owed')
                         AND k.confrelid = TG_RELID)
        THEN
            RETURN OLD;
        END IF;
    END IF;
    IF current_setting('outbox.erasing', true) = 'on' THEN
        RETURN OLD;
    END IF;
    IF NOT EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.group_name <> '')
       AND NOT EXISTS (SELECT FROM events.outbox_owed UNION ALL SELECT FROM events.outbox_period)
    THEN
        RETURN OLD;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_backlog(OLD.id, OLD.event_type, OLD.published_at))
       OR EXISTS (SELECT FROM events.outbox_subscriber s
           WHERE s.group_name <> '' AND OLD.event_type LIKE ANY (s.patterns)
             AND COALESCE(OLD.published_at, 'infinity') >= s.since
             AND COALESCE((SELECT get_bit(m.bits, (OLD.id & 1023)::int) FROM events.outbox_mark m
                           WHERE m.subscriber = s.name AND m.block = OLD.id >> 10), 0) = 0)
       OR EXISTS (SELECT
           FROM ((SELECT o.subscriber FROM events.outbox_owed o
                  WHERE o.outbox_id = ANY (ARRAY[OLD.id]) ORDER BY o.outbox_id OFFSET 0)
                 UNION ALL
                 (SELECT o.subscriber FROM events.outbox_owed o
                  WHERE o.aggregate_type = ANY (ARRAY[OLD.aggregate_type])
                    AND o.aggregate_id = OLD.aggregate_id
                    AND o.next_retry_at < 'infinity' AND o.onward AND o.outbox_id < OLD.id
                  ORDER BY o.aggregate_type OFFSET 0)) w
           WHERE OLD.published_at IS NOT NULL OR OLD.next_retry_at = 'infinity'
              OR w.subscriber = ANY (ARRAY(SELECT s.name FROM events.outbox_subscriber s
                                           WHERE s.group_name <> '')))
    THEN
        IF OLD.published_at IS NULL AND OLD.next_retry_at = 'infinity'
           AND TG_RELID = to_regclass('events.outbox')
        THEN
            UPDATE events.outbox e SET published_at = now(), next_retry_at = NULL
            WHERE e.ctid = OLD.ctid;
        END IF;
        IF current_setting('outbox.warned_at', true)
            IS DISTINCT FROM extract(epoch FROM statement_timestamp())::text
        THEN
            PERFORM set_config('outbox.warned_at',
                               extract(epoch FROM statement_timestamp())::text, true);
            RAISE WARNING 'DELETE skips events that a subscriber has yet to get, such as event %',
                OLD.id
                USING HINT = '`outbox erase --aggregate TYPE/ID` deletes all data of an aggregate. '
                    || '`outbox events show ID` lists the subscribers that still need an event.';
        END IF;
        RETURN NULL;
    END IF;
    RETURN OLD;
END
$$;

-- An event that a missing subscriber has handled does not count as having no subscriber. That
-- subscriber would claim it when it returns.
CREATE OR REPLACE FUNCTION events.outbox_check_owed() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    plain RECORD;
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox_owed') THEN
        RETURN NEW;
    END IF;
    IF NEW.subscriber = '' THEN
        RETURN CASE WHEN NOT EXISTS (
            SELECT FROM (SELECT o.event_type FROM events.outbox o
                         WHERE o.id = ANY (ARRAY[NEW.outbox_id]) ORDER BY o.id OFFSET 0) e,
                        events.outbox_subscriber s
            WHERE (s.group_name <> ''
                   OR EXISTS (SELECT FROM events.outbox_bit(s.name, NEW.outbox_id)))
              AND e.event_type LIKE ANY (s.patterns))
        THEN NEW END;
    END IF;
    SELECT w.ctid AS place, w.retry_count, w.last_error, w.next_retry_at INTO plain
    FROM events.outbox_owed w
    WHERE w.outbox_id = ANY (ARRAY[NEW.outbox_id]) AND w.subscriber || '' = NEW.subscriber
      AND NOT w.onward
    ORDER BY w.outbox_id FOR UPDATE;
    IF FOUND THEN
        DELETE FROM events.outbox_owed w WHERE w.ctid = plain.place;
    END IF;
    IF plain.next_retry_at < 'infinity' THEN
        NEW.retry_count := plain.retry_count;
        NEW.last_error := plain.last_error;
        NEW.next_retry_at := plain.next_retry_at;
    END IF;
    RETURN NEW;
END
$$;

-- Only the spaces in the array slices are new. Without them, Alembic takes the upper bounds for
-- parameters, and its offline mode has installed this function with NULL in their place.
CREATE OR REPLACE FUNCTION events.outbox_move_due(
    OUT moved INTEGER, OUT refused INTEGER, OUT more BOOLEAN, OUT next_at TIMESTAMPTZ)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET lock_timeout = '10s'
AS $$
DECLARE
    keys TEXT[];
    size INTEGER;
    inserted INTEGER;
BEGIN
    moved := 0;
    refused := 0;
    SELECT min(COALESCE(s.retry_at, s.due_at)) INTO next_at FROM events.outbox_scheduled s;
    more := COALESCE(next_at <= now(), false);
    IF NOT more THEN
        RETURN;
    END IF;

    PERFORM pg_advisory_xact_lock(x'6c617465'::int, 0); -- "late": two movers would mix up the order
    LOCK TABLE events.outbox IN ROW EXCLUSIVE MODE; -- first, so that no cancel waits for that table
    IF pg_current_xact_id_if_assigned() IS NULL THEN -- the caller has no deferred trigger pending
        SET CONSTRAINTS ALL IMMEDIATE; -- a refusal at COMMIT would not say which event it means
    END IF;
    keys := ARRAY(
        SELECT b.key FROM (
            SELECT d.key, sum(d.bytes) OVER (ROWS UNBOUNDED PRECEDING) - d.bytes AS bytes_before
            FROM (
                SELECT s.key, pg_column_size(s.payload) AS bytes FROM events.outbox_scheduled s
                WHERE COALESCE(s.retry_at, s.due_at) <= now()
                ORDER BY COALESCE(s.retry_at, s.due_at), s.due_at, s.scheduled_at
                LIMIT LEAST(NULLIF(current_setting('outbox.move_at_most', true), '')::int, 1000)
                FOR UPDATE SKIP LOCKED) d) b
        WHERE b.bytes_before < 16 << 20);
    size := cardinality(keys);
    WHILE keys <> '{}' LOOP
        BEGIN
            WITH due AS (DELETE FROM events.outbox_scheduled s
                         WHERE s.key = ANY (keys[: size]) RETURNING s.*)
            INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
            SELECT d.aggregate_type, d.aggregate_id, d.event_type, d.payload FROM due d
            ORDER BY d.due_at, d.scheduled_at;
            GET DIAGNOSTICS inserted = ROW_COUNT;
            IF inserted < size THEN
                RAISE EXCEPTION 'a trigger on events.outbox skipped the event';
            END IF;
            moved := moved + size;
        EXCEPTION
            WHEN lock_not_available OR transaction_rollback OR insufficient_resources THEN
                RAISE; -- not the fault of an event
            WHEN OTHERS OR assert_failure THEN
                IF size > 1 THEN
                  -- Go on one by one. More than 64 subtransactions would slow down other sessions.
                    size := 1;
                    keys := keys[: 50];
                    CONTINUE;
                END IF;
                UPDATE events.outbox_scheduled s
                SET last_error = left(SQLERRM, 1000),
                    retry_at = clock_timestamp() + LEAST(GREATEST(now() - s.due_at, '5 s'), '5 min')
                WHERE s.key = keys[1];
                refused := refused + 1;
        END;
        keys := keys[size + 1:];
    END LOOP;

    SELECT COALESCE(min(COALESCE(s.retry_at, s.due_at)) <= now(), false) INTO more
    FROM events.outbox_scheduled s;
    SELECT min(COALESCE(s.retry_at, s.due_at)) INTO next_at FROM events.outbox_scheduled s
    WHERE COALESCE(s.retry_at, s.due_at) > now();
END
$$;

-- Fails unless a subscriber still has the given registration, which then cannot end before the
-- caller's transaction does. A worker without subscribers has the name '' and no registration. It
-- may write for as long as the unnamed group runs no subscriber.
CREATE OR REPLACE FUNCTION events.outbox_fence(subscriber_name TEXT, token BIGINT) RETURNS BOOLEAN
LANGUAGE plpgsql
AS $$
BEGIN
    IF subscriber_name = '' THEN
        PERFORM WHERE NOT EXISTS (
            SELECT FROM events.outbox_subscriber s
            WHERE s.group_name = '' AND s.missing_since IS NULL AND s.types IS NOT NULL);
    ELSIF pg_try_advisory_xact_lock_shared(x'66656e63'::int, hashint8(token)) THEN -- "fenc"
        PERFORM FROM events.outbox_subscriber s
        WHERE s.name = subscriber_name AND s.registration = token;
    END IF;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'another release has taken over since this worker fetched the event'
        USING ERRCODE = '55X01';
    END IF;
    RETURN true;
END
$$;

-- A handler's transaction names its registration in a setting. The check runs at COMMIT, so a
-- handler that hangs does not delay the next release.
CREATE OR REPLACE FUNCTION events.outbox_fence_receipt() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    token CONSTANT TEXT := current_setting('outbox.registration', true);
    passed BOOLEAN;
BEGIN
    IF token <> '' AND TG_RELID = to_regclass('events.outbox_receipt') THEN
        passed := events.outbox_fence(NEW.subscriber, token::bigint); -- PERFORM would run a query
    END IF;
    RETURN NULL;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_fence_receipt() FROM PUBLIC;

CREATE CONSTRAINT TRIGGER outbox_fence_receipt
AFTER INSERT ON events.outbox_receipt
DEFERRABLE INITIALLY DEFERRED
FOR EACH ROW
EXECUTE FUNCTION events.outbox_fence_receipt();

-- Ends a group's registration when its subscriptions change, and waits for the transactions that
-- have passed outbox_fence. This is a trigger, because workers and commands can be of earlier
-- releases. Triggers fire in the order of their names, so this one precedes those that read bits.
CREATE OR REPLACE FUNCTION events.outbox_end_registration() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox_subscriber') THEN
        RETURN NULL;
    END IF;
    IF OLD.registration IS DISTINCT FROM NEW.registration THEN
        PERFORM pg_advisory_xact_lock(x'66656e63'::int, hashint8(OLD.registration));
    END IF;
    -- An operator can rename or forget a missing subscriber while its group runs.
    IF OLD.missing_since IS NOT NULL AND (TG_OP = 'DELETE' OR NEW.missing_since IS NOT NULL) THEN
        RETURN NULL;
    END IF;
    IF (NEW.name, NEW.types, NEW.missing_since)
        IS DISTINCT FROM (OLD.name, OLD.types, OLD.missing_since)
    THEN
        UPDATE events.outbox_subscriber s SET registration = NULL
        WHERE s.group_name IN (OLD.group_name, NEW.group_name) AND s.registration IS NOT NULL;
    END IF;
    RETURN NULL;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_end_registration() FROM PUBLIC;

CREATE TRIGGER outbox_end_registration
AFTER INSERT OR UPDATE OF name, types, missing_since, registration OR DELETE
ON events.outbox_subscriber
FOR EACH ROW
EXECUTE FUNCTION events.outbox_end_registration();

-- Makes the period that outbox_follow_subscriber has just begun await the dropped types, even if an
-- earlier release drops them. Types that only earlier releases have had are left out, because those
-- releases cannot tell a drop from a move. In the unnamed group, the period also gets the events
-- that were published while the subscriber was missing.
CREATE OR REPLACE FUNCTION events.outbox_keep_dropped() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox_subscriber') THEN
        RETURN NULL;
    END IF;
    UPDATE events.outbox_period p
    SET backlog_to = (SELECT max(e.id) FROM events.outbox e),
        awaited = ARRAY(
            SELECT unnest(p.awaited)
            UNION
            (SELECT unnest(OLD.types) INTERSECT SELECT unnest(OLD.known_types))),
        published_from = CASE NEW.group_name
            WHEN '' THEN LEAST(NEW.since, clock_timestamp())
            ELSE p.published_from
        END
    WHERE p.subscriber = NEW.name AND p.number = (
        SELECT max(l.number) FROM events.outbox_period l WHERE l.subscriber = NEW.name);
    RETURN NULL;
END
$$;
REVOKE ALL ON FUNCTION events.outbox_keep_dropped() FROM PUBLIC;

CREATE TRIGGER outbox_keep_dropped
AFTER UPDATE OF types ON events.outbox_subscriber
FOR EACH ROW
WHEN (NEW.missing_since IS NULL AND NOT OLD.types <@ NEW.types)
EXECUTE FUNCTION events.outbox_keep_dropped();

-- A running worker learns of a reset before it delivers a later event, so that the event does not
-- get a public id from the old namespace. The UPDATE announces a schema that was created again.
CREATE TRIGGER outbox_announce_reset
AFTER INSERT OR UPDATE OF namespace OR DELETE OR TRUNCATE ON events.outbox_meta
FOR EACH STATEMENT
EXECUTE FUNCTION events.outbox_announce_retry();
UPDATE events.outbox_meta SET namespace = namespace WHERE false;

-- The same ids as before. PostgreSQL cannot inline the SQL function, and so plans it in every
-- transaction that publishes. PL/pgSQL keeps its plans.
CREATE OR REPLACE FUNCTION events.aggregate_id(aggregate_type TEXT, key TEXT) RETURNS UUID
LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE
AS $$
DECLARE
    hash BYTEA;
BEGIN
    IF key ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN
        RETURN key::uuid;
    END IF;
    hash := sha256(decode('5f247d1b53064155b2347b437821234e', 'hex')
        || convert_to(aggregate_type || '/' || key, 'UTF8'));
    hash := set_byte(hash, 6, get_byte(hash, 6) & 15 | 128);
    hash := set_byte(hash, 8, get_byte(hash, 8) & 63 | 128);
    RETURN encode(substring(hash FOR 16), 'hex')::uuid;
END
$$;

-- The payload of an event with attributes. The rules for attributes are those of the Go library.
CREATE OR REPLACE FUNCTION events.outbox_envelope(
    about UUID, key TEXT, data JSONB, version INTEGER, correlation_id TEXT, causation_id TEXT,
    traceparent TEXT, attributes JSONB
) RETURNS JSONB
LANGUAGE plpgsql STABLE
AS $$
DECLARE
    -- Control characters and noncharacters, in the hexadecimal UTF-8 of a value.
    forbidden CONSTANT TEXT := '^(..)*([01]|7f|c2[89]|efb7[9a]|(ef|f..f)bfb[ef])';
    name TEXT COLLATE "C";
    value TEXT COLLATE "C";
    utf8 BYTEA;
    kept JSONB := '{}';
    names INTEGER := 0;
    bytes INTEGER := 0;
    problem TEXT;
BEGIN
    IF jsonb_typeof(attributes) NOT IN ('object', 'null') THEN
        RAISE invalid_parameter_value USING MESSAGE = 'attributes is not a JSON object';
    END IF;
    FOR name, value IN SELECT * FROM jsonb_each_text(NULLIF(attributes, 'null')) LOOP
        utf8 := convert_to(value, 'UTF8');
        IF value <> '' THEN
            kept := kept || jsonb_build_object(name, value);
            names := names + 1;
            bytes := bytes + length(name) + length(utf8);
        END IF;
        problem := CASE
            WHEN name !~ '^[a-z][a-z0-9]*$' OR length(name) > 20 THEN 'is not a valid name: '
                || 'use up to 20 lower-case letters and digits, beginning with a letter'
            WHEN name IN (
                'specversion', 'id', 'source', 'type', 'subject', 'time', 'data', 'datacontenttype',
                'dataschema', 'outboxid', 'aggregatetype', 'aggregatekey', 'eventversion',
                'correlationid', 'causationid', 'traceparent', 'tracestate', 'receivedsubject',
                'receivedcontenttype', 'receivedaggregatekey')
                THEN 'is a reserved name'
            WHEN jsonb_typeof(attributes -> name) IN ('object', 'array')
                THEN 'must be a string, a number or a boolean'
            WHEN names > 16 THEN 'brings the number of attributes to more than 16'
            WHEN bytes > 1024 THEN 'brings the names and values to more than 1024 bytes'
            WHEN encode(utf8, 'hex') COLLATE "C" ~ forbidden
                THEN 'contains a control character or a noncharacter'
            WHEN btrim(value) <> value THEN 'begins or ends with a space'
        END;
        IF problem IS NOT NULL THEN
            RAISE invalid_parameter_value
            USING MESSAGE = concat_ws(' ', 'the attribute', to_json(left(name, 40)), problem);
        END IF;
    END LOOP;
    RETURN jsonb_build_object(
        'version', version,
        'data', COALESCE(data, 'null'),
        'metadata', jsonb_strip_nulls(jsonb_build_object(
            'publisher', NULLIF(current_setting('application_name'), ''),
            'correlation_id', correlation_id,
            'causation_id', causation_id,
            'traceparent', traceparent,
            'aggregate_key', CASE WHEN about::text <> lower(key) THEN key END,
            'cloudevent', NULLIF(kept, '{}'))));
END
$$;

-- events.publish with attributes and the aggregate's lock. The shorter signatures stay, because
-- users' grants and objects name them. A call that fits both is not ambiguous, since PostgreSQL
-- prefers their TEXT to the ANYCOMPATIBLE here (manual, "Type Conversion", "Functions").
CREATE OR REPLACE FUNCTION events.publish(
    aggregate_type ANYCOMPATIBLE, aggregate_id TEXT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL,
    lock_aggregate BOOLEAN DEFAULT false
) RETURNS BIGINT
LANGUAGE plpgsql
AS $$
DECLARE
    kind CONSTANT TEXT COLLATE "C" := aggregate_type::text;
    about CONSTANT UUID := events.aggregate_id(kind, aggregate_id COLLATE "C");
    envelope CONSTANT JSONB := events.outbox_envelope(
        about, aggregate_id, data, version, correlation_id, causation_id, traceparent, attributes);
    event_id BIGINT;
BEGIN
    IF (kind <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1) IS NOT TRUE THEN
        RAISE invalid_parameter_value USING MESSAGE = 'events.publish needs an aggregate_type, '
            || 'an aggregate_id, an event_type and a version from 1 on';
    END IF;
    IF lock_aggregate THEN
        PERFORM pg_advisory_xact_lock(x'61676772'::int, hashtext(kind || '/' || about)); -- "aggr"
    END IF;
    INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
    VALUES (kind, about, publish.event_type, envelope)
    RETURNING id INTO event_id;
    RETURN event_id;
END
$$;

-- The same for aggregates whose ids are numbers or UUIDs.
CREATE OR REPLACE FUNCTION events.publish(
    aggregate_type ANYCOMPATIBLE, aggregate_id ANYELEMENT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL,
    lock_aggregate BOOLEAN DEFAULT false
) RETURNS BIGINT
LANGUAGE sql
AS $$
    SELECT events.publish(aggregate_type, aggregate_id::text, event_type, data, version,
        correlation_id, causation_id, traceparent, attributes, lock_aggregate)
$$;

-- events.schedule with attributes. The shorter signature checks the arguments and writes the row.
CREATE OR REPLACE FUNCTION events.schedule(
    key TEXT, at TIMESTAMPTZ, aggregate_type ANYCOMPATIBLE, aggregate_id TEXT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL
) RETURNS TEXT
LANGUAGE plpgsql
AS $$
DECLARE
    envelope CONSTANT JSONB := events.outbox_envelope(
        events.aggregate_id(aggregate_type::text, aggregate_id), aggregate_id, data, version,
        correlation_id, causation_id, traceparent, attributes);
    chosen TEXT COLLATE "default";
BEGIN
    chosen := events.schedule(
        key, at, aggregate_type::text, aggregate_id, event_type, version => version);
    UPDATE events.outbox_scheduled s SET payload = envelope WHERE s.key = chosen;
    RETURN chosen;
END
$$;

-- The same for aggregates whose ids are numbers or UUIDs.
CREATE OR REPLACE FUNCTION events.schedule(
    key TEXT, at TIMESTAMPTZ, aggregate_type ANYCOMPATIBLE, aggregate_id ANYELEMENT,
    event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL
) RETURNS TEXT
LANGUAGE sql
AS $$
    SELECT events.schedule(key, at, aggregate_type, aggregate_id::text, event_type, data, version,
        correlation_id, causation_id, traceparent, attributes)
$$;

-- The roles that may call the shorter signatures may call the longer ones. PUBLIC is no exception.
DO $$
DECLARE
    longer RECORD;
    grantee TEXT;
BEGIN
    FOR longer IN
        SELECT p.oid::regprocedure AS signature, p.proname FROM pg_catalog.pg_proc p
        WHERE p.pronamespace = 'events'::regnamespace AND p.proname IN ('publish', 'schedule')
          AND 'anycompatible'::regtype = ANY (p.proargtypes)
    LOOP
        EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', longer.signature);
        FOR grantee IN
            SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
                || CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' ELSE '' END
            FROM pg_catalog.pg_proc p, aclexplode(COALESCE(p.proacl, acldefault('f', p.proowner))) a
            WHERE p.oid = CASE longer.proname
                WHEN 'publish' THEN 'events.publish(text,text,text,jsonb,int,text,text,text)'
                ELSE 'events.schedule(text,timestamptz,text,text,text,jsonb,int,text,text,text)'
            END::regprocedure
        LOOP
            EXECUTE format('GRANT EXECUTE ON FUNCTION events.outbox_envelope, %s TO %s',
                longer.signature, grantee);
        END LOOP;
    END LOOP;
END
$$;

-- After a backlog, outbox_unpublished_idx has many pages and few rows. The planner charges a lookup
-- with a large share of those pages, and would prefer outbox_pkey, which reads every event.
ALTER FUNCTION events.outbox_scan SET random_page_cost = 0;

-- Roles keep their jobs. Workers insert subscribers, and both workers and operators update them.
DO $$
DECLARE
    statement TEXT;
BEGIN
    FOR statement IN
        SELECT format(
            'GRANT %s TO %s%s', n.gets,
            CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END,
            CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END)
        FROM (VALUES
            ('SELECT', 'EXECUTE ON FUNCTION events.outbox_backlog'),
            ('INSERT', 'EXECUTE ON FUNCTION events.outbox_fence'),
            ('INSERT', 'DELETE ON events.outbox_subscriber'),
            ('INSERT', 'UPDATE (subscriber) ON events.outbox_receipt, events.outbox_attempt'),
            ('INSERT', 'SELECT ON events.outbox_action'),
            ('UPDATE', 'INSERT, DELETE ON events.outbox_subscription')
        ) n (has, gets)
        JOIN pg_catalog.pg_class c ON c.oid = 'events.outbox_subscriber'::regclass
        CROSS JOIN LATERAL (
            SELECT x.grantee, x.is_grantable
            FROM aclexplode(COALESCE(c.relacl, acldefault('r', c.relowner))) x
            WHERE x.privilege_type = n.has
            UNION
            SELECT m.roleid, false
            FROM pg_catalog.pg_auth_members m
            WHERE n.gets LIKE 'EXECUTE%' AND m.roleid = CASE n.has
                WHEN 'SELECT' THEN 'pg_read_all_data' ELSE 'pg_write_all_data' END::regrole
        ) a
        WHERE pg_get_userbyid(a.grantee) <> current_user
    LOOP
        EXECUTE statement;
    END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 26';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00027_production.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 26 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- An operator can declare which Neon endpoint is production, and a wait for the gate that times out
-- no longer leaves it closed. The times of migrations get a time zone, and events.schedule with
-- attributes writes its row once. Receipts are written, fenced and deleted as sets. A view lists
-- the failed deliveries, and the hint for a skipped DELETE names `outbox dead discard`.

SET LOCAL lock_timeout = '1s';

CREATE OR REPLACE FUNCTION events.outbox_failed() RETURNS TABLE (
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
    -- A failure in the event's own row belongs to the unnamed group.
    SELECT e.id, e.aggregate_type, e.aggregate_id, e.event_type, e.payload, e.occurred_at,
           e.retry_count, e.last_error, e.next_retry_at,
           (SELECT min(s.name) FROM events.outbox_subscriber s
            WHERE s.group_name = '' AND s.missing_since IS NULL
              AND e.event_type LIKE ANY (s.patterns)
              AND NOT EXISTS (SELECT FROM events.outbox_bit(s.name, e.id))
            HAVING count(*) = 1)
    FROM (SELECT * FROM events.outbox o
          WHERE o.published_at IS NULL AND o.next_retry_at
              BETWEEN (SELECT '-infinity'::timestamptz) AND (SELECT 'infinity'::timestamptz)
          ORDER BY o.next_retry_at OFFSET 0) e
$$;

CREATE OR REPLACE VIEW events.outbox_failures WITH (security_invoker = true) AS
SELECT id::bigint, aggregate_type::text, aggregate_id::uuid, event_type::text, payload::jsonb,
       occurred_at::timestamptz,
       NULL::timestamptz AS published_at,
       GREATEST(retry_count, CASE WHEN next_retry_at = 'infinity' THEN 10 END)::int AS retry_count,
       COALESCE(last_error, '')::text AS last_error,
       next_retry_at::timestamptz,
       COALESCE(subscriber, '')::text AS subscriber,
       (next_retry_at = 'infinity')::boolean AS dead
FROM events.outbox_failed();

-- A role that reads subscribers may use the view, which still needs its privileges on the tables.
DO $$
DECLARE
    statement TEXT;
BEGIN
    FOR statement IN
        SELECT format('GRANT %s TO %s%s', privilege,
                      CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END,
                      CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END)
        FROM pg_catalog.pg_class c, aclexplode(COALESCE(c.relacl, acldefault('r', c.relowner))) a,
             unnest(ARRAY['SELECT ON events.outbox_failures',
                          'EXECUTE ON FUNCTION events.outbox_failed']) AS privilege
        WHERE c.oid = 'events.outbox_subscriber'::regclass AND a.privilege_type = 'SELECT'
          AND pg_get_userbyid(a.grantee) <> current_user
    LOOP
        EXECUTE statement;
    END LOOP;
    IF EXISTS (SELECT FROM pg_catalog.pg_auth_members WHERE roleid = 'pg_read_all_data'::regrole)
    THEN
        GRANT EXECUTE ON FUNCTION events.outbox_failed TO pg_read_all_data;
    END IF;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_keep_owed() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox') THEN
        IF NOT EXISTS (SELECT FROM pg_catalog.pg_constraint k
                       WHERE k.conrelid = to_regclass('events.outbox_owed')
                         AND k.confrelid = TG_RELID)
        THEN
            RETURN OLD;
        END IF;
    END IF;
    IF current_setting('outbox.erasing', true) = 'on' THEN
        RETURN OLD;
    END IF;
    IF NOT EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.group_name <> '')
       AND NOT EXISTS (SELECT FROM events.outbox_owed UNION ALL SELECT FROM events.outbox_period)
    THEN
        RETURN OLD;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_backlog(OLD.id, OLD.event_type, OLD.published_at))
       OR EXISTS (SELECT FROM events.outbox_subscriber s
           WHERE s.group_name <> '' AND OLD.event_type LIKE ANY (s.patterns)
             AND COALESCE(OLD.published_at, 'infinity') >= s.since
             AND COALESCE((SELECT get_bit(m.bits, (OLD.id & 1023)::int) FROM events.outbox_mark m
                           WHERE m.subscriber = s.name AND m.block = OLD.id >> 10), 0) = 0)
       OR EXISTS (SELECT
           FROM ((SELECT o.subscriber FROM events.outbox_owed o
                  WHERE o.outbox_id = ANY (ARRAY[OLD.id]) ORDER BY o.outbox_id OFFSET 0)
                 UNION ALL
                 (SELECT o.subscriber FROM events.outbox_owed o
                  WHERE o.aggregate_type = ANY (ARRAY[OLD.aggregate_type])
                    AND o.aggregate_id = OLD.aggregate_id
                    AND o.next_retry_at < 'infinity' AND o.onward AND o.outbox_id < OLD.id
                  ORDER BY o.aggregate_type OFFSET 0)) w
           WHERE OLD.published_at IS NOT NULL OR OLD.next_retry_at = 'infinity'
              OR w.subscriber = ANY (ARRAY(SELECT s.name FROM events.outbox_subscriber s
                                           WHERE s.group_name <> '')))
    THEN
        IF OLD.published_at IS NULL AND OLD.next_retry_at = 'infinity'
           AND TG_RELID = to_regclass('events.outbox')
        THEN
            UPDATE events.outbox e SET published_at = now(), next_retry_at = NULL
            WHERE e.ctid = OLD.ctid;
        END IF;
        IF current_setting('outbox.warned_at', true)
            IS DISTINCT FROM extract(epoch FROM statement_timestamp())::text
        THEN
            PERFORM set_config('outbox.warned_at',
                               extract(epoch FROM statement_timestamp())::text, true);
            RAISE WARNING 'DELETE skips events that a subscriber has yet to get, such as event %',
                OLD.id
                USING HINT = 'To delete a dead letter, first run `outbox dead discard ID`. '
                    || '`outbox events show ID` lists the subscribers that still need an event. '
                    || 'For personal data, see docs/retention.md#erase-a-customer.';
        END IF;
        RETURN NULL;
    END IF;
    RETURN OLD;
END
$$;

ALTER TABLE events.outbox_meta ADD COLUMN IF NOT EXISTS production_endpoint TEXT;

-- Goose records its times without a zone. Existing ones are taken to be in this session's zone.
-- Older releases ignore the column, so the Down part keeps it.
ALTER TABLE IF EXISTS events.outbox_migrations
    ADD COLUMN IF NOT EXISTS time_zone TEXT DEFAULT current_setting('TimeZone');

CREATE OR REPLACE FUNCTION events.outbox_close_gate() RETURNS BOOLEAN
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(1734440037, 'events.outbox'::regclass::oid::integer);
    PERFORM pg_advisory_lock(1734440037, 'events.outbox'::regclass::oid::integer);
    RETURN true;
EXCEPTION WHEN lock_not_available THEN
    RETURN false;
END
$$;

CREATE OR REPLACE FUNCTION events.schedule(
    key TEXT, at TIMESTAMPTZ, aggregate_type ANYCOMPATIBLE, aggregate_id TEXT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL
) RETURNS TEXT
LANGUAGE plpgsql
AS $$
#variable_conflict use_column
DECLARE
    chosen CONSTANT TEXT COLLATE "default" := COALESCE(NULLIF(key, ''), gen_random_uuid()::text);
    kind CONSTANT TEXT COLLATE "C" := aggregate_type::text;
    about CONSTANT UUID := events.aggregate_id(kind, aggregate_id COLLATE "C");
    envelope CONSTANT JSONB := events.outbox_envelope(
        about, aggregate_id, data, version, correlation_id, causation_id, traceparent, attributes);
BEGIN
    IF (kind <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1) IS NOT TRUE THEN
        RAISE invalid_parameter_value USING MESSAGE = 'events.schedule needs an aggregate_type, '
            || 'an aggregate_id, an event_type and a version from 1 on';
    ELSIF (at >= '0001-01-01Z' AND at < '10000-01-01Z') IS NOT TRUE THEN
        RAISE invalid_parameter_value
        USING MESSAGE = 'events.schedule needs a time in the years 1 to 9999';
    ELSIF GREATEST(octet_length(key), octet_length(kind), octet_length(event_type)) > 2048 THEN
        RAISE invalid_parameter_value USING MESSAGE =
            'events.schedule takes at most 2048 bytes as key, aggregate_type or event_type';
    END IF;
    INSERT INTO events.outbox_scheduled
        (key, due_at, aggregate_type, aggregate_id, event_type, payload)
    VALUES (chosen, at, kind, about, schedule.event_type, envelope)
    ON CONFLICT (key) DO UPDATE
    SET due_at = at, aggregate_type = kind, aggregate_id = about,
        event_type = schedule.event_type, payload = envelope,
        scheduled_at = DEFAULT, retry_at = NULL, last_error = NULL;
    RETURN chosen;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_settle(
    first_ids BIGINT[], last_ids BIGINT[], identities BYTEA, server TIMESTAMPTZ,
    mark_subscribers TEXT[], mark_blocks BIGINT[], mark_bits TEXT[],
    owed_ids BIGINT[], subscribers TEXT[], old_counts INTEGER[], new_counts INTEGER[],
    delays_us BIGINT[], errors TEXT[]
) RETURNS TABLE (event_id BIGINT, subscriber_name TEXT, due_at TIMESTAMPTZ)
LANGUAGE plpgsql
SET lock_timeout = '1s' SET plan_cache_mode = force_generic_plan SET jit = off
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off
AS $$
DECLARE
    r RECORD;
    owed TID[];
BEGIN
    IF cardinality(owed_ids) > 0 THEN
        PERFORM FROM events.outbox e
        WHERE e.id = ANY
            (ARRAY(SELECT o.id
                   FROM unnest(owed_ids, old_counts, delays_us) o (id, old_count, delay_us)
                   WHERE o.old_count < 0 AND o.delay_us > -2))
        ORDER BY e.id FOR KEY SHARE;
    END IF;

    IF server <> pg_postmaster_start_time() OR identities <> (
        SELECT COALESCE(string_agg(timestamptz_send(COALESCE(e.occurred_at, '-infinity'))
                                   || uuid_send(e.aggregate_id), ''), '')
        FROM unnest(first_ids, last_ids) s (first_id, last_id),
             LATERAL (SELECT i.occurred_at, i.aggregate_id FROM events.outbox i
                      WHERE i.id BETWEEN s.first_id AND s.last_id ORDER BY i.id OFFSET 0) e)
    THEN
        RETURN NEXT;
        RETURN;
    END IF;

    IF cardinality(owed_ids) > 0 THEN
        PERFORM (SELECT true FROM events.outbox_owed w
                 WHERE w.outbox_id = ANY (ARRAY[o.id]) AND w.subscriber || '' = o.name
                 ORDER BY w.outbox_id FOR UPDATE)
        FROM unnest(owed_ids, subscribers) o (id, name);
    -- Two workers can have one event for a moment. The second one must see the first one's outcome.
        INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
        SELECT b.name, b.block, 0::bit(1024)
        FROM unnest(mark_subscribers, mark_blocks) b (name, block)
        JOIN events.outbox_subscriber s ON s.name = b.name
        ORDER BY 1, 2
        ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits WHERE false;
        owed := ARRAY(SELECT (SELECT w.ctid FROM events.outbox_owed w
                              WHERE w.outbox_id = ANY (ARRAY[o.id]) AND w.subscriber || '' = o.name
                              ORDER BY w.outbox_id FOR UPDATE)
                      FROM unnest(owed_ids, subscribers) o (id, name));

        FOR r IN
            SELECT o.*, CASE WHEN o.delay_us < 0 THEN 'infinity'
                             ELSE now() + o.delay_us * interval '1 microsecond' END AS due
            FROM unnest(owed_ids, subscribers, owed, old_counts, new_counts, delays_us, errors)
                 o (id, name, place, old_count, new_count, delay_us, error)
            WHERE o.delay_us <> -2 OR o.place IS NOT NULL
        LOOP
            IF r.delay_us = -2 THEN
                DELETE FROM events.outbox_owed w
                WHERE w.ctid = r.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward
                  AND (r.old_count BETWEEN 0 AND w.retry_count OR EXISTS (
                      SELECT FROM events.outbox_receipt c
                      WHERE c.outbox_id = r.id AND c.subscriber = r.name));
                CONTINUE;
            END IF;
            UPDATE events.outbox_owed w
            SET retry_count = r.new_count, last_error = r.error, next_retry_at = r.due
            WHERE w.ctid = r.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward
              AND w.retry_count = r.old_count;
            IF NOT FOUND THEN -- the first failure, or a failover has lost the owed row
                INSERT INTO events.outbox_owed
                    (outbox_id, subscriber, aggregate_type, aggregate_id, onward,
                     retry_count, last_error, next_retry_at)
                SELECT e.id, r.name, e.aggregate_type, e.aggregate_id, false,
                       r.new_count, r.error, r.due
                FROM (SELECT * FROM events.outbox i
                      WHERE i.id = ANY (ARRAY[r.id]) ORDER BY i.id OFFSET 0) e
                WHERE CASE r.name
                    WHEN '' THEN e.published_at IS NULL AND NOT EXISTS (
                        SELECT FROM events.outbox_subscriber s
                        WHERE e.event_type LIKE ANY (s.patterns)
                          AND (s.group_name <> '' OR s.missing_since IS NULL))
                    ELSE COALESCE((SELECT get_bit(m.bits, (r.id & 1023)::int) = 0
                                   FROM events.outbox_mark m
                                   WHERE m.subscriber = r.name AND m.block = r.id >> 10), true)
                         AND (e.published_at IS NULL OR cardinality(mark_blocks) > 0) END
                ON CONFLICT (outbox_id, subscriber) DO NOTHING;
            END IF;
            IF FOUND THEN
                event_id := r.id;
                subscriber_name := r.name;
                due_at := r.due;
                RETURN NEXT;
            END IF;
        END LOOP;

        FOR r IN
            SELECT o.name, array_agg(o.id) AS ids, (
                SELECT ARRAY( -- s.patterns keeps a dropped type until the walk ends
                    SELECT replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'), '*', '%')
                    FROM unnest(s.types) t (name))
                FROM events.outbox_subscriber s
                WHERE s.name = o.name AND s.types IS NOT NULL) AS patterns
            FROM unnest(owed_ids, subscribers, owed, delays_us) o (id, name, place, delay_us)
            WHERE o.delay_us = -2 AND NOT EXISTS (
                SELECT FROM events.outbox_owed w WHERE w.ctid = o.place AND NOT w.onward OFFSET 0)
            GROUP BY o.name
        LOOP
            DELETE FROM events.outbox_receipt c
            WHERE c.outbox_id = ANY (r.ids) AND c.subscriber = r.name
              AND ((SELECT e.event_type FROM events.outbox e
                    WHERE e.id = ANY (ARRAY[c.outbox_id]) ORDER BY e.id)
                   LIKE ANY (r.patterns)) IS NOT FALSE;
        END LOOP;
    END IF;

    INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
    SELECT b.name, b.block, ('x' || b.bits)::bit(1024)
    FROM unnest(mark_subscribers, mark_blocks, mark_bits) b (name, block, bits)
    JOIN events.outbox_subscriber s ON s.name = b.name
    ORDER BY 1, 2
    ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits | EXCLUDED.bits;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_complete(
    event_id BIGINT, subscriber_name TEXT, OUT namespace UUID, OUT first BOOLEAN)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    ids CONSTANT BIGINT[] :=
        string_to_array(COALESCE(event_id::text, current_setting('outbox.event_ids', true)), ',');
    times CONSTANT BIGINT[] := string_to_array(current_setting('outbox.occurred_at', true), ',');
    reused BOOLEAN[];
    written INTEGER;
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE EXCEPTION 'events.outbox_complete needs a transaction that is READ COMMITTED'
            USING ERRCODE = 'feature_not_supported';
    END IF;
    LOCK TABLE events.outbox IN ACCESS SHARE MODE; -- first, as a TRUNCATE of all tables does
    INSERT INTO events.outbox_receipt (outbox_id, subscriber)
    SELECT o.id, subscriber_name FROM events.outbox o
    WHERE o.id = ANY (ids) AND (extract(epoch FROM o.occurred_at) * 1000000
                                <> times[array_position(ids, o.id)]) IS NOT TRUE
    ORDER BY o.id ON CONFLICT DO NOTHING;
    GET DIAGNOSTICS written = ROW_COUNT;
    IF written IS DISTINCT FROM cardinality(ids) THEN
        reused := ARRAY(
            SELECT extract(epoch FROM o.occurred_at) * 1000000 <> times[array_position(ids, o.id)]
            FROM events.outbox o WHERE o.id = ANY (ids) ORDER BY o.id);
        IF cardinality(reused) IS DISTINCT FROM cardinality(ids) THEN
            RAISE EXCEPTION 'event % does not exist in database %',
                array_to_string(ids, ' or '), current_database() USING ERRCODE = 'no_data_found';
        END IF;
        SELECT m.namespace INTO namespace FROM events.outbox_meta m;
        first := CASE WHEN true = ANY (reused) THEN NULL ELSE false END;
        RETURN;
    END IF;
    SELECT m.namespace, written = cardinality(ARRAY(
        SELECT o.id FROM events.outbox o
        WHERE o.id = ANY (ids)
          AND ((o.published_at IS NULL
                OR EXISTS (SELECT FROM events.outbox_subscriber s
                           WHERE s.name = subscriber_name AND s.group_name <> ''))
               AND NOT EXISTS (SELECT FROM events.outbox_mark k
                               WHERE k.subscriber = subscriber_name AND k.block = o.id >> 10
                                 AND get_bit(k.bits, (o.id & 1023)::int) = 1)
               OR EXISTS (SELECT FROM events.outbox_owed w
                          WHERE w.aggregate_type = ANY (ARRAY[o.aggregate_type])
                            AND w.aggregate_id = o.aggregate_id AND w.subscriber = subscriber_name
                            AND w.next_retry_at < 'infinity'
                            AND (w.outbox_id = o.id OR w.onward AND w.outbox_id < o.id)
                          ORDER BY w.aggregate_type OFFSET 0))
        ORDER BY o.id))
    INTO namespace, first
    FROM (SELECT) one LEFT JOIN events.outbox_meta m ON true;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_fence_receipt() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    token TEXT := current_setting('outbox.registration', true);
    passed BOOLEAN;
BEGIN
    IF token <> '' AND TG_RELID = to_regclass('events.outbox_receipt') THEN
        passed := events.outbox_fence(NEW.subscriber, token::bigint); -- PERFORM would run a query
        token := set_config('outbox.registration', '', true);
    END IF;
    RETURN NULL;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 27';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00028_links.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 27 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- A subscriber remembers who has had its types before.
--
-- This is a step of its own, because handlers lock outbox_meta before outbox_subscriber, and
-- workers do the opposite. A transaction that alters both tables can deadlock with either.

SET LOCAL lock_timeout = '1s';

ALTER TABLE events.outbox_subscriber ADD COLUMN IF NOT EXISTS links JSONB NOT NULL DEFAULT '[]';

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 28';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- For sqlc, which does not read DO blocks: what your own queries can use. This changes nothing.
-- +goose StatementBegin
BEGIN;

CREATE TABLE IF NOT EXISTS events.outbox (
    id                 BIGSERIAL PRIMARY KEY,
    aggregate_type     TEXT NOT NULL,
    aggregate_id       UUID NOT NULL,
    event_type         TEXT NOT NULL,
    payload            JSONB NOT NULL,
    occurred_at        TIMESTAMPTZ NOT NULL DEFAULT NOW(),
    published_at       TIMESTAMPTZ,
    retry_count        INTEGER NOT NULL DEFAULT 0,
    last_error         TEXT,
    next_retry_at      TIMESTAMPTZ,
    CONSTRAINT outbox_retry_nonneg CHECK (retry_count >= 0)
);

CREATE OR REPLACE FUNCTION events.aggregate_id(aggregate_type TEXT, key TEXT) RETURNS UUID
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
AS $$
    SELECT CASE
        WHEN key ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN key::uuid
        ELSE encode(set_byte(set_byte(substring(hash FOR 16), 6, get_byte(hash, 6) & 15 | 128), 8, get_byte(hash, 8) & 63 | 128), 'hex')::uuid
    END
    FROM sha256('\x5f247d1b53064155b2347b437821234e'::bytea || convert_to(aggregate_type || '/' || key, 'UTF8')) AS hash
$$;

CREATE OR REPLACE FUNCTION events.aggregate_id(aggregate_type TEXT, key ANYELEMENT) RETURNS UUID
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
AS 'SELECT events.aggregate_id(aggregate_type, key::text)';

CREATE OR REPLACE FUNCTION events.publish(
    aggregate_type TEXT, aggregate_id TEXT, event_type TEXT, data JSONB DEFAULT 'null', version INTEGER DEFAULT 1,
    correlation_id TEXT DEFAULT NULL, causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL
) RETURNS BIGINT
LANGUAGE plpgsql
AS $$
DECLARE
    event_id BIGINT;
BEGIN
    IF (aggregate_type <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1) IS NOT TRUE THEN
        RAISE EXCEPTION 'events.publish needs an aggregate_type, an aggregate_id, an event_type and a version from 1 on'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
    VALUES (publish.aggregate_type, events.aggregate_id(publish.aggregate_type, publish.aggregate_id), publish.event_type, jsonb_build_object(
        'version', version, 'data', COALESCE(data, 'null'),
        'metadata', jsonb_strip_nulls(jsonb_build_object(
            'publisher', NULLIF(current_setting('application_name'), ''), 'correlation_id', correlation_id, 'causation_id', causation_id,
            'traceparent', traceparent))))
    RETURNING id INTO event_id;
    RETURN event_id;
END
$$;

CREATE OR REPLACE FUNCTION events.publish(
    aggregate_type TEXT, aggregate_id ANYELEMENT, event_type TEXT, data JSONB DEFAULT 'null', version INTEGER DEFAULT 1,
    correlation_id TEXT DEFAULT NULL, causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL
) RETURNS BIGINT
LANGUAGE sql
AS $$
    SELECT events.publish(aggregate_type, aggregate_id::text, event_type, data, version, correlation_id, causation_id, traceparent)
$$;

CREATE OR REPLACE FUNCTION events.aggregate_id(aggregate_type TEXT, key TEXT) RETURNS UUID
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
AS $$
    SELECT CASE
        WHEN key ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN key::uuid
        ELSE encode(set_byte(set_byte(substring(hash FOR 16), 6, get_byte(hash, 6) & 15 | 128), 8, get_byte(hash, 8) & 63 | 128), 'hex')::uuid
    END
    FROM sha256(decode('5f247d1b53064155b2347b437821234e', 'hex') || convert_to(aggregate_type || '/' || key, 'UTF8')) AS hash
$$;

CREATE OR REPLACE FUNCTION events.schedule(
    key TEXT, at TIMESTAMPTZ, aggregate_type TEXT, aggregate_id TEXT, event_type TEXT, data JSONB DEFAULT 'null', version INTEGER DEFAULT 1,
    correlation_id TEXT DEFAULT NULL, causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL
) RETURNS TEXT
LANGUAGE plpgsql
AS $$
#variable_conflict use_column
DECLARE
    chosen TEXT := COALESCE(NULLIF(key, ''), gen_random_uuid()::text);
    about UUID := events.aggregate_id(aggregate_type, aggregate_id);
    envelope JSONB := jsonb_build_object(
        'version', version, 'data', COALESCE(data, 'null'),
        'metadata', jsonb_strip_nulls(jsonb_build_object(
            'publisher', NULLIF(current_setting('application_name'), ''), 'correlation_id', correlation_id, 'causation_id', causation_id,
            'traceparent', traceparent, 'aggregate_key', CASE WHEN about::text <> lower(aggregate_id) THEN aggregate_id END)));
BEGIN
    IF (aggregate_type <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1) IS NOT TRUE THEN
        RAISE EXCEPTION 'events.schedule needs an aggregate_type, an aggregate_id, an event_type and a version from 1 on'
            USING ERRCODE = 'invalid_parameter_value';
    ELSIF (at >= '0001-01-01Z' AND at < '10000-01-01Z') IS NOT TRUE THEN
        RAISE EXCEPTION 'events.schedule needs a time in the years 1 to 9999' USING ERRCODE = 'invalid_parameter_value';
    ELSIF GREATEST(octet_length(key), octet_length(aggregate_type), octet_length(event_type)) > 2048 THEN
        RAISE EXCEPTION 'events.schedule takes at most 2048 bytes as key, aggregate_type or event_type' USING ERRCODE = 'invalid_parameter_value';
    END IF;
    -- EXCLUDED would need the privilege to read payloads.
    INSERT INTO events.outbox_scheduled (key, due_at, aggregate_type, aggregate_id, event_type, payload)
    VALUES (chosen, at, schedule.aggregate_type, about, schedule.event_type, envelope)
    ON CONFLICT (key) DO UPDATE
    SET due_at = at, aggregate_type = schedule.aggregate_type, aggregate_id = about, event_type = schedule.event_type, payload = envelope,
        scheduled_at = DEFAULT, retry_at = NULL, last_error = NULL;
    RETURN chosen;
END
$$;

CREATE OR REPLACE FUNCTION events.schedule(
    key TEXT, at TIMESTAMPTZ, aggregate_type TEXT, aggregate_id ANYELEMENT, event_type TEXT, data JSONB DEFAULT 'null', version INTEGER DEFAULT 1,
    correlation_id TEXT DEFAULT NULL, causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL
) RETURNS TEXT
LANGUAGE sql
AS $$
    SELECT events.schedule(key, at, aggregate_type, aggregate_id::text, event_type, data, version, correlation_id, causation_id, traceparent)
$$;

CREATE OR REPLACE FUNCTION events.cancel(key TEXT) RETURNS BOOLEAN
LANGUAGE plpgsql
AS $$
BEGIN
    DELETE FROM events.outbox_scheduled s WHERE s.key = cancel.key;
    RETURN FOUND;
END
$$;

CREATE OR REPLACE FUNCTION events.publish(
    aggregate_type TEXT, aggregate_id TEXT, event_type TEXT, data JSONB DEFAULT 'null', version INTEGER DEFAULT 1,
    correlation_id TEXT DEFAULT NULL, causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL
) RETURNS BIGINT
LANGUAGE plpgsql
AS $$
DECLARE
    about UUID := events.aggregate_id(aggregate_type, aggregate_id);
    event_id BIGINT;
BEGIN
    IF (aggregate_type <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1) IS NOT TRUE THEN
        RAISE EXCEPTION 'events.publish needs an aggregate_type, an aggregate_id, an event_type and a version from 1 on'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
    VALUES (publish.aggregate_type, about, publish.event_type, jsonb_build_object(
        'version', version, 'data', COALESCE(data, 'null'),
        'metadata', jsonb_strip_nulls(jsonb_build_object(
            'publisher', NULLIF(current_setting('application_name'), ''), 'correlation_id', correlation_id, 'causation_id', causation_id,
            'traceparent', traceparent, 'aggregate_key', CASE WHEN about::text <> lower(publish.aggregate_id) THEN publish.aggregate_id END))))
    RETURNING id INTO event_id;
    RETURN event_id;
END
$$;

CREATE OR REPLACE FUNCTION events.publish(
    aggregate_type TEXT, aggregate_id TEXT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL
) RETURNS BIGINT
LANGUAGE plpgsql
AS $$
DECLARE
    about UUID;
    hashed_key TEXT;
    event_id BIGINT;
BEGIN
    IF translate(aggregate_id, '123456789abcdefABCDEF', repeat('0', 21))
        = '00000000-0000-0000-0000-000000000000' COLLATE "C"
    THEN
        about := aggregate_id::uuid;
    ELSE
        hashed_key := aggregate_id;
        about := encode(substring(varbit_send(
            ('x' || encode(sha256(decode('5f247d1b53064155b2347b437821234e', 'hex')
                || convert_to(aggregate_type || '/' || aggregate_id, 'UTF8')), 'hex'))::bit(128)
            & x'ffffffffffff0fff3fffffffffffffff'
            | x'00000000000080008000000000000000') FROM 5), 'hex')::uuid;
    END IF;
    IF (aggregate_type <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1)
        IS NOT TRUE
    THEN
        RAISE EXCEPTION
    'events.publish needs an aggregate_type, an aggregate_id, an event_type and a version from 1 on'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
    VALUES (publish.aggregate_type, about, publish.event_type, jsonb_build_object(
        'version', version,
        'data', COALESCE(data, 'null'),
        'metadata', jsonb_strip_nulls(jsonb_build_object(
            'publisher', NULLIF(current_setting('application_name'), ''),
            'correlation_id', correlation_id,
            'causation_id', causation_id,
            'traceparent', traceparent,
            'aggregate_key', hashed_key))))
    RETURNING id INTO event_id;
    RETURN event_id;
END
$$;

CREATE OR REPLACE FUNCTION events.aggregate_id(aggregate_type TEXT, key TEXT) RETURNS UUID
LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE
AS $$
DECLARE
    hash BYTEA;
BEGIN
    IF key ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN
        RETURN key::uuid;
    END IF;
    hash := sha256(decode('5f247d1b53064155b2347b437821234e', 'hex')
        || convert_to(aggregate_type || '/' || key, 'UTF8'));
    hash := set_byte(hash, 6, get_byte(hash, 6) & 15 | 128);
    hash := set_byte(hash, 8, get_byte(hash, 8) & 63 | 128);
    RETURN encode(substring(hash FOR 16), 'hex')::uuid;
END
$$;

CREATE OR REPLACE FUNCTION events.publish(
    aggregate_type ANYCOMPATIBLE, aggregate_id TEXT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL,
    lock_aggregate BOOLEAN DEFAULT false
) RETURNS BIGINT
LANGUAGE plpgsql
AS $$
DECLARE
    kind CONSTANT TEXT COLLATE "C" := aggregate_type::text;
    about CONSTANT UUID := events.aggregate_id(kind, aggregate_id COLLATE "C");
    envelope CONSTANT JSONB := events.outbox_envelope(
        about, aggregate_id, data, version, correlation_id, causation_id, traceparent, attributes);
    event_id BIGINT;
BEGIN
    IF (kind <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1) IS NOT TRUE THEN
        RAISE invalid_parameter_value USING MESSAGE = 'events.publish needs an aggregate_type, '
            || 'an aggregate_id, an event_type and a version from 1 on';
    END IF;
    IF lock_aggregate THEN
        PERFORM pg_advisory_xact_lock(x'61676772'::int, hashtext(kind || '/' || about)); -- "aggr"
    END IF;
    INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
    VALUES (kind, about, publish.event_type, envelope)
    RETURNING id INTO event_id;
    RETURN event_id;
END
$$;

CREATE OR REPLACE FUNCTION events.publish(
    aggregate_type ANYCOMPATIBLE, aggregate_id ANYELEMENT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL,
    lock_aggregate BOOLEAN DEFAULT false
) RETURNS BIGINT
LANGUAGE sql
AS $$
    SELECT events.publish(aggregate_type, aggregate_id::text, event_type, data, version,
        correlation_id, causation_id, traceparent, attributes, lock_aggregate)
$$;

CREATE OR REPLACE FUNCTION events.schedule(
    key TEXT, at TIMESTAMPTZ, aggregate_type ANYCOMPATIBLE, aggregate_id TEXT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL
) RETURNS TEXT
LANGUAGE plpgsql
AS $$
DECLARE
    envelope CONSTANT JSONB := events.outbox_envelope(
        events.aggregate_id(aggregate_type::text, aggregate_id), aggregate_id, data, version,
        correlation_id, causation_id, traceparent, attributes);
    chosen TEXT COLLATE "default";
BEGIN
    chosen := events.schedule(
        key, at, aggregate_type::text, aggregate_id, event_type, version => version);
    UPDATE events.outbox_scheduled s SET payload = envelope WHERE s.key = chosen;
    RETURN chosen;
END
$$;

CREATE OR REPLACE FUNCTION events.schedule(
    key TEXT, at TIMESTAMPTZ, aggregate_type ANYCOMPATIBLE, aggregate_id ANYELEMENT,
    event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL
) RETURNS TEXT
LANGUAGE sql
AS $$
    SELECT events.schedule(key, at, aggregate_type, aggregate_id::text, event_type, data, version,
        correlation_id, causation_id, traceparent, attributes)
$$;

CREATE OR REPLACE VIEW events.outbox_failures WITH (security_invoker = true) AS
SELECT id::bigint, aggregate_type::text, aggregate_id::uuid, event_type::text, payload::jsonb,
       occurred_at::timestamptz,
       NULL::timestamptz AS published_at,
       GREATEST(retry_count, CASE WHEN next_retry_at = 'infinity' THEN 10 END)::int AS retry_count,
       COALESCE(last_error, '')::text AS last_error,
       next_retry_at::timestamptz,
       COALESCE(subscriber, '')::text AS subscriber,
       (next_retry_at = 'infinity')::boolean AS dead
FROM events.outbox_failed();

CREATE OR REPLACE FUNCTION events.schedule(
    key TEXT, at TIMESTAMPTZ, aggregate_type ANYCOMPATIBLE, aggregate_id TEXT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL
) RETURNS TEXT
LANGUAGE plpgsql
AS $$
#variable_conflict use_column
DECLARE
    chosen CONSTANT TEXT COLLATE "default" := COALESCE(NULLIF(key, ''), gen_random_uuid()::text);
    kind CONSTANT TEXT COLLATE "C" := aggregate_type::text;
    about CONSTANT UUID := events.aggregate_id(kind, aggregate_id COLLATE "C");
    envelope CONSTANT JSONB := events.outbox_envelope(
        about, aggregate_id, data, version, correlation_id, causation_id, traceparent, attributes);
BEGIN
    IF (kind <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1) IS NOT TRUE THEN
        RAISE invalid_parameter_value USING MESSAGE = 'events.schedule needs an aggregate_type, '
            || 'an aggregate_id, an event_type and a version from 1 on';
    ELSIF (at >= '0001-01-01Z' AND at < '10000-01-01Z') IS NOT TRUE THEN
        RAISE invalid_parameter_value
        USING MESSAGE = 'events.schedule needs a time in the years 1 to 9999';
    ELSIF GREATEST(octet_length(key), octet_length(kind), octet_length(event_type)) > 2048 THEN
        RAISE invalid_parameter_value USING MESSAGE =
            'events.schedule takes at most 2048 bytes as key, aggregate_type or event_type';
    END IF;
    INSERT INTO events.outbox_scheduled
        (key, due_at, aggregate_type, aggregate_id, event_type, payload)
    VALUES (chosen, at, kind, about, schedule.event_type, envelope)
    ON CONFLICT (key) DO UPDATE
    SET due_at = at, aggregate_type = kind, aggregate_id = about,
        event_type = schedule.event_type, payload = envelope,
        scheduled_at = DEFAULT, retry_at = NULL, last_error = NULL;
    RETURN chosen;
END
$$;

ROLLBACK;
-- +goose StatementEnd

-- +goose Down
-- +goose StatementBegin
DO $$
DECLARE
    found_version INTEGER := 0;
BEGIN
    IF pg_catalog.to_regprocedure('events.outbox_schema_version()') IS NOT NULL THEN
        found_version := events.outbox_schema_version();
    END IF;
    IF found_version NOT BETWEEN 0 AND 28 THEN
        RAISE EXCEPTION 'the outbox schema has version %, and this file is for versions 0 to 28', found_version;
    END IF;
END
$$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $$
DECLARE
    dropped OID[] := ARRAY(SELECT pg_catalog.to_regclass(name) FROM unnest('{
        events.outbox,
        events.outbox_meta,
        events.outbox_delivery,
        events.outbox_owed, events.outbox_receipt, events.outbox_subscriber,
        events.outbox_attempt, events.outbox_minute, events.outbox_type, events.outbox_action, events.outbox_discarded,
        events.outbox_received,
        events.outbox_mark, events.outbox_group,
        events.outbox_scheduled,
        events.outbox_period,
        events.outbox_deleted,
        events.outbox_replica,
        events.outbox_subscription,
        events.outbox_failures
    }'::text[]) name WHERE pg_catalog.to_regclass(name) IS NOT NULL);
    names TEXT;
BEGIN
    IF EXISTS (SELECT FROM events.outbox_meta WHERE adopted) THEN
        dropped := array_remove(dropped, pg_catalog.to_regclass('events.outbox')::oid);
    END IF;
    SELECT string_agg(DISTINCT COALESCE(v.ev_class, k.conrelid)::regclass::text, ', ') INTO names
    FROM pg_catalog.pg_depend d
    LEFT JOIN pg_catalog.pg_rewrite v ON v.tableoid = d.classid AND v.oid = d.objid
    LEFT JOIN pg_catalog.pg_constraint k ON k.tableoid = d.classid AND k.oid = d.objid
    WHERE d.refclassid = 'pg_catalog.pg_class'::regclass AND d.refobjid = ANY (dropped)
      AND COALESCE(v.ev_class, k.conrelid) <> ALL (dropped);
    IF names IS NOT NULL THEN
        RAISE EXCEPTION 'first drop your views and foreign keys that depend on the outbox: %', names
            USING ERRCODE = 'dependent_objects_still_exist';
    END IF;
END
$$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_guard$
DECLARE
    hint TEXT;
BEGIN
    IF events.outbox_schema_version() >= 16 THEN
        EXECUTE $outbox_sql$
DO $$
DECLARE
    names TEXT;
BEGIN
    SELECT string_agg(DISTINCT s.group_name, ', ') INTO names FROM events.outbox_subscriber s WHERE s.group_name <> '';
    IF names IS NOT NULL THEN
        RAISE EXCEPTION 'schema 15 would lose the progress of these groups: %', names USING ERRCODE = 'object_in_use',
            HINT = 'keep one with `outbox group rename NAME ''''`, and remove the others with `outbox group forget NAME`';
    END IF;
    SELECT string_agg(s.name, ', ' ORDER BY s.name) INTO names FROM events.outbox_subscriber s WHERE s.since < 'infinity';
    IF names IS NOT NULL THEN
        RAISE EXCEPTION 'schema 15 would forget which events these subscribers have missed: %', names USING ERRCODE = 'object_in_use',
            HINT = 'run a worker that has them, or remove them with `outbox subscriber forget NAME`';
    END IF;
END
$$;
$outbox_sql$;
    END IF;
EXCEPTION WHEN object_in_use THEN
    GET STACKED DIAGNOSTICS hint = PG_EXCEPTION_HINT;
    RAISE object_in_use USING MESSAGE = concat_ws('; ', SQLERRM, NULLIF(hint, ''));
END
$outbox_guard$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_guard$
DECLARE
    hint TEXT;
BEGIN
    IF events.outbox_schema_version() >= 17 THEN
        EXECUTE $outbox_sql$
DO $$
BEGIN
    IF EXISTS (SELECT FROM events.outbox_scheduled) THEN
        RAISE EXCEPTION 'schema 16 would lose the scheduled events' USING ERRCODE = 'object_in_use',
            HINT = 'wait until they are due, or cancel them; `outbox scheduled list` shows them';
    END IF;
END
$$;
$outbox_sql$;
    END IF;
EXCEPTION WHEN object_in_use THEN
    GET STACKED DIAGNOSTICS hint = PG_EXCEPTION_HINT;
    RAISE object_in_use USING MESSAGE = concat_ws('; ', SQLERRM, NULLIF(hint, ''));
END
$outbox_guard$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_guard$
DECLARE
    hint TEXT;
BEGIN
    IF events.outbox_schema_version() >= 27 THEN
        EXECUTE $outbox_sql$
DO $$
BEGIN
    IF EXISTS (SELECT FROM events.outbox_meta WHERE production_endpoint IS NOT NULL) THEN
        RAISE EXCEPTION 'this rollback would let copies of production deliver its events. '
            'To accept that, first run outbox protect --off. '
            'In a copy, run outbox reset-copy instead, which deletes its events'
            USING ERRCODE = 'object_in_use';
    END IF;
END
$$;
$outbox_sql$;
    END IF;
EXCEPTION WHEN object_in_use THEN
    GET STACKED DIAGNOSTICS hint = PG_EXCEPTION_HINT;
    RAISE object_in_use USING MESSAGE = concat_ws('; ', SQLERRM, NULLIF(hint, ''));
END
$outbox_guard$;
-- +goose StatementEnd

-- 00028_links.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 28 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '300ms';

ALTER TABLE events.outbox_subscriber DROP links;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 27';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00027_production.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 27 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
DO $$
BEGIN
    IF EXISTS (SELECT FROM events.outbox_meta WHERE production_endpoint IS NOT NULL) THEN
        RAISE EXCEPTION 'this rollback would let copies of production deliver its events. '
            'To accept that, first run outbox protect --off. '
            'In a copy, run outbox reset-copy instead, which deletes its events'
            USING ERRCODE = 'object_in_use';
    END IF;
END
$$;
SET LOCAL lock_timeout = '300ms';

DROP VIEW events.outbox_failures;
DROP FUNCTION events.outbox_failed;

CREATE OR REPLACE FUNCTION events.outbox_keep_owed() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox') THEN
        IF NOT EXISTS (SELECT FROM pg_catalog.pg_constraint k
                       WHERE k.conrelid = to_regclass('events.outbox_owed')
                         AND k.confrelid = TG_RELID)
        THEN
            RETURN OLD;
        END IF;
    END IF;
    IF current_setting('outbox.erasing', true) = 'on' THEN
        RETURN OLD;
    END IF;
    IF NOT EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.group_name <> '')
       AND NOT EXISTS (SELECT FROM events.outbox_owed UNION ALL SELECT FROM events.outbox_period)
    THEN
        RETURN OLD;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_backlog(OLD.id, OLD.event_type, OLD.published_at))
       OR EXISTS (SELECT FROM events.outbox_subscriber s
           WHERE s.group_name <> '' AND OLD.event_type LIKE ANY (s.patterns)
             AND COALESCE(OLD.published_at, 'infinity') >= s.since
             AND COALESCE((SELECT get_bit(m.bits, (OLD.id & 1023)::int) FROM events.outbox_mark m
                           WHERE m.subscriber = s.name AND m.block = OLD.id >> 10), 0) = 0)
       OR EXISTS (SELECT
           FROM ((SELECT o.subscriber FROM events.outbox_owed o
                  WHERE o.outbox_id = ANY (ARRAY[OLD.id]) ORDER BY o.outbox_id OFFSET 0)
                 UNION ALL
                 (SELECT o.subscriber FROM events.outbox_owed o
                  WHERE o.aggregate_type = ANY (ARRAY[OLD.aggregate_type])
                    AND o.aggregate_id = OLD.aggregate_id
                    AND o.next_retry_at < 'infinity' AND o.onward AND o.outbox_id < OLD.id
                  ORDER BY o.aggregate_type OFFSET 0)) w
           WHERE OLD.published_at IS NOT NULL OR OLD.next_retry_at = 'infinity'
              OR w.subscriber = ANY (ARRAY(SELECT s.name FROM events.outbox_subscriber s
                                           WHERE s.group_name <> '')))
    THEN
        IF OLD.published_at IS NULL AND OLD.next_retry_at = 'infinity'
           AND TG_RELID = to_regclass('events.outbox')
        THEN
            UPDATE events.outbox e SET published_at = now(), next_retry_at = NULL
            WHERE e.ctid = OLD.ctid;
        END IF;
        IF current_setting('outbox.warned_at', true)
            IS DISTINCT FROM extract(epoch FROM statement_timestamp())::text
        THEN
            PERFORM set_config('outbox.warned_at',
                               extract(epoch FROM statement_timestamp())::text, true);
            RAISE WARNING 'DELETE skips events that a subscriber has yet to get, such as event %',
                OLD.id
                USING HINT = '`outbox erase --aggregate TYPE/ID` deletes all data of an aggregate. '
                    || '`outbox events show ID` lists the subscribers that still need an event.';
        END IF;
        RETURN NULL;
    END IF;
    RETURN OLD;
END
$$;

ALTER TABLE events.outbox_meta DROP production_endpoint;

CREATE OR REPLACE FUNCTION events.outbox_close_gate() RETURNS BOOLEAN
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
BEGIN
    PERFORM pg_advisory_lock(1734440037, 'events.outbox'::regclass::oid::integer);
    RETURN true;
EXCEPTION WHEN lock_not_available THEN
    RETURN false;
END
$$;

CREATE OR REPLACE FUNCTION events.schedule(
    key TEXT, at TIMESTAMPTZ, aggregate_type ANYCOMPATIBLE, aggregate_id TEXT, event_type TEXT,
    data JSONB DEFAULT 'null', version INTEGER DEFAULT 1, correlation_id TEXT DEFAULT NULL,
    causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL, attributes JSONB DEFAULT NULL
) RETURNS TEXT
LANGUAGE plpgsql
AS $$
DECLARE
    envelope CONSTANT JSONB := events.outbox_envelope(
        events.aggregate_id(aggregate_type::text, aggregate_id), aggregate_id, data, version,
        correlation_id, causation_id, traceparent, attributes);
    chosen TEXT COLLATE "default";
BEGIN
    chosen := events.schedule(
        key, at, aggregate_type::text, aggregate_id, event_type, version => version);
    UPDATE events.outbox_scheduled s SET payload = envelope WHERE s.key = chosen;
    RETURN chosen;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_settle(
    first_ids BIGINT[], last_ids BIGINT[], identities BYTEA, server TIMESTAMPTZ,
    mark_subscribers TEXT[], mark_blocks BIGINT[], mark_bits TEXT[],
    owed_ids BIGINT[], subscribers TEXT[], old_counts INTEGER[], new_counts INTEGER[],
    delays_us BIGINT[], errors TEXT[]
) RETURNS TABLE (event_id BIGINT, subscriber_name TEXT, due_at TIMESTAMPTZ)
LANGUAGE plpgsql
SET lock_timeout = '1s' SET plan_cache_mode = force_generic_plan SET jit = off
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off
AS $$
DECLARE
    r RECORD;
    owed TID[];
BEGIN
    IF cardinality(owed_ids) > 0 THEN
        PERFORM FROM events.outbox e
        WHERE e.id = ANY
            (ARRAY(SELECT o.id
                   FROM unnest(owed_ids, old_counts, delays_us) o (id, old_count, delay_us)
                   WHERE o.old_count < 0 AND o.delay_us > -2))
        ORDER BY e.id FOR KEY SHARE;
    END IF;

    IF server <> pg_postmaster_start_time() OR identities <> (
        SELECT COALESCE(string_agg(timestamptz_send(COALESCE(e.occurred_at, '-infinity'))
                                   || uuid_send(e.aggregate_id), ''), '')
        FROM unnest(first_ids, last_ids) s (first_id, last_id),
             LATERAL (SELECT i.occurred_at, i.aggregate_id FROM events.outbox i
                      WHERE i.id BETWEEN s.first_id AND s.last_id ORDER BY i.id OFFSET 0) e)
    THEN
        RETURN NEXT;
        RETURN;
    END IF;

    IF cardinality(owed_ids) > 0 THEN
        PERFORM (SELECT true FROM events.outbox_owed w
                 WHERE w.outbox_id = ANY (ARRAY[o.id]) AND w.subscriber || '' = o.name
                 ORDER BY w.outbox_id FOR UPDATE)
        FROM unnest(owed_ids, subscribers) o (id, name);
    -- Two workers can have one event for a moment. The second one must see the first one's outcome.
        INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
        SELECT b.name, b.block, 0::bit(1024)
        FROM unnest(mark_subscribers, mark_blocks) b (name, block)
        JOIN events.outbox_subscriber s ON s.name = b.name
        ORDER BY 1, 2
        ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits WHERE false;
        owed := ARRAY(SELECT (SELECT w.ctid FROM events.outbox_owed w
                              WHERE w.outbox_id = ANY (ARRAY[o.id]) AND w.subscriber || '' = o.name
                              ORDER BY w.outbox_id FOR UPDATE)
                      FROM unnest(owed_ids, subscribers) o (id, name));

        FOR r IN
            SELECT o.*, CASE WHEN o.delay_us < 0 THEN 'infinity'
                             ELSE now() + o.delay_us * interval '1 microsecond' END AS due
            FROM unnest(owed_ids, subscribers, owed, old_counts, new_counts, delays_us, errors)
                 o (id, name, place, old_count, new_count, delay_us, error)
        LOOP
            IF r.delay_us = -2 THEN
                DELETE FROM events.outbox_owed w
                WHERE w.ctid = r.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward
                  AND (r.old_count BETWEEN 0 AND w.retry_count OR EXISTS (
                      SELECT FROM events.outbox_receipt c
                      WHERE c.outbox_id = r.id AND c.subscriber = r.name));
                DELETE FROM events.outbox_receipt c
                WHERE c.outbox_id = r.id AND c.subscriber = r.name
                  AND NOT EXISTS (SELECT FROM events.outbox_owed w
                                  WHERE w.ctid = r.place AND w.subscriber || '' = c.subscriber
                                    AND NOT w.onward OFFSET 0)
                  AND NOT EXISTS (SELECT FROM events.outbox_subscriber s
                      WHERE s.name = c.subscriber AND s.types IS NOT NULL AND NOT (
                          SELECT e.event_type FROM events.outbox e
                          WHERE e.id = ANY (ARRAY[r.id]) ORDER BY e.id
                      ) LIKE ANY (ARRAY( -- s.patterns keeps a dropped type until the walk ends
                          SELECT replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'),
                                         '*', '%')
                          FROM unnest(s.types) t (name)
                      )) OFFSET 0);
                CONTINUE;
            END IF;
            UPDATE events.outbox_owed w
            SET retry_count = r.new_count, last_error = r.error, next_retry_at = r.due
            WHERE w.ctid = r.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward
              AND w.retry_count = r.old_count;
            IF NOT FOUND THEN -- the first failure, or a failover has lost the owed row
                INSERT INTO events.outbox_owed
                    (outbox_id, subscriber, aggregate_type, aggregate_id, onward,
                     retry_count, last_error, next_retry_at)
                SELECT e.id, r.name, e.aggregate_type, e.aggregate_id, false,
                       r.new_count, r.error, r.due
                FROM (SELECT * FROM events.outbox i
                      WHERE i.id = ANY (ARRAY[r.id]) ORDER BY i.id OFFSET 0) e
                WHERE CASE r.name
                    WHEN '' THEN e.published_at IS NULL AND NOT EXISTS (
                        SELECT FROM events.outbox_subscriber s
                        WHERE e.event_type LIKE ANY (s.patterns)
                          AND (s.group_name <> '' OR s.missing_since IS NULL))
                    ELSE COALESCE((SELECT get_bit(m.bits, (r.id & 1023)::int) = 0
                                   FROM events.outbox_mark m
                                   WHERE m.subscriber = r.name AND m.block = r.id >> 10), true)
                         AND (e.published_at IS NULL OR cardinality(mark_blocks) > 0) END
                ON CONFLICT (outbox_id, subscriber) DO NOTHING;
            END IF;
            IF FOUND THEN
                event_id := r.id;
                subscriber_name := r.name;
                due_at := r.due;
                RETURN NEXT;
            END IF;
        END LOOP;
    END IF;

    INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
    SELECT b.name, b.block, ('x' || b.bits)::bit(1024)
    FROM unnest(mark_subscribers, mark_blocks, mark_bits) b (name, block, bits)
    JOIN events.outbox_subscriber s ON s.name = b.name
    ORDER BY 1, 2
    ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits | EXCLUDED.bits;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_complete(
    event_id BIGINT, subscriber_name TEXT, OUT namespace UUID, OUT first BOOLEAN)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE EXCEPTION 'events.outbox_complete needs a transaction that is READ COMMITTED'
            USING ERRCODE = 'feature_not_supported';
    END IF;
    IF NOT EXISTS (SELECT FROM events.outbox o
        WHERE o.id = ANY (ARRAY[event_id])
          AND (extract(epoch FROM o.occurred_at) * 1000000
               <> NULLIF(current_setting('outbox.occurred_at', true), '')::bigint) IS NOT TRUE
        ORDER BY o.id OFFSET 0)
    THEN
        IF EXISTS (SELECT FROM events.outbox o
                   WHERE o.id = ANY (ARRAY[event_id]) ORDER BY o.id OFFSET 0)
        THEN
            SELECT m.namespace INTO namespace FROM events.outbox_meta m;
            RETURN;
        END IF;
        RAISE EXCEPTION 'event % does not exist in database %', event_id, current_database()
            USING ERRCODE = 'no_data_found';
    END IF;
    INSERT INTO events.outbox_receipt (outbox_id, subscriber)
    VALUES (event_id, subscriber_name) ON CONFLICT DO NOTHING;
    first := FOUND;
    SELECT m.namespace, first AND EXISTS (
        SELECT FROM events.outbox o
        WHERE o.id = ANY (ARRAY[event_id])
          AND ((o.published_at IS NULL
                OR EXISTS (SELECT FROM events.outbox_subscriber s
                           WHERE s.name = subscriber_name AND s.group_name <> ''))
               AND NOT EXISTS (SELECT FROM events.outbox_mark k
                               WHERE k.subscriber = subscriber_name AND k.block = event_id >> 10
                                 AND get_bit(k.bits, (event_id & 1023)::int) = 1)
               OR EXISTS (SELECT FROM events.outbox_owed w
                          WHERE w.aggregate_type = ANY (ARRAY[o.aggregate_type])
                            AND w.aggregate_id = o.aggregate_id AND w.subscriber = subscriber_name
                            AND w.next_retry_at < 'infinity'
                            AND (w.outbox_id = o.id OR w.onward AND w.outbox_id < o.id)
                          ORDER BY w.aggregate_type OFFSET 0))
        ORDER BY o.id OFFSET 0)
    INTO namespace, first
    FROM (SELECT) one LEFT JOIN events.outbox_meta m ON true;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_fence_receipt() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    token CONSTANT TEXT := current_setting('outbox.registration', true);
    passed BOOLEAN;
BEGIN
    IF token <> '' AND TG_RELID = to_regclass('events.outbox_receipt') THEN
        passed := events.outbox_fence(NEW.subscriber, token::bigint); -- PERFORM would run a query
    END IF;
    RETURN NULL;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 26';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00026_deploys.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 26 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '300ms';

DROP FUNCTION events.outbox_fence_receipt, events.outbox_end_registration,
    events.outbox_keep_dropped, events.outbox_fence, events.outbox_backlog CASCADE;
DROP FUNCTION events.outbox_envelope,
    events.publish(ANYCOMPATIBLE, TEXT, TEXT, JSONB, INT, TEXT, TEXT, TEXT, JSONB, BOOLEAN),
    events.publish(ANYCOMPATIBLE, ANYELEMENT, TEXT, JSONB, INT, TEXT, TEXT, TEXT, JSONB, BOOLEAN),
    events.schedule(
        TEXT, TIMESTAMPTZ, ANYCOMPATIBLE, TEXT, TEXT, JSONB, INT, TEXT, TEXT, TEXT, JSONB),
    events.schedule(
        TEXT, TIMESTAMPTZ, ANYCOMPATIBLE, ANYELEMENT, TEXT, JSONB, INT, TEXT, TEXT, TEXT, JSONB);
ALTER TABLE events.outbox_subscriber
    DROP registration, DROP known_types, DROP moved_types, DROP moved_except, DROP former_names,
    DROP retry_schedule;
ALTER TABLE events.outbox_subscription DROP ceded, DROP inherited;
ALTER TABLE events.outbox_period DROP backlog_to;
DROP TRIGGER outbox_announce_reset ON events.outbox_meta;
ALTER FUNCTION events.outbox_scan RESET random_page_cost;

CREATE OR REPLACE FUNCTION events.aggregate_id(aggregate_type TEXT, key TEXT) RETURNS UUID
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
AS $$
    SELECT CASE
        WHEN key ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN key::uuid
        ELSE encode(set_byte(set_byte(substring(hash FOR 16), 6, get_byte(hash, 6) & 15 | 128),
                             8, get_byte(hash, 8) & 63 | 128), 'hex')::uuid
    END
    FROM sha256(decode('5f247d1b53064155b2347b437821234e', 'hex')
        || convert_to(aggregate_type || '/' || key, 'UTF8')) AS hash
$$;

DO $$
DECLARE
    worker REGROLE;
BEGIN
    -- These edits undo those of the definitions above. No pattern depends on a comment or a line
    -- ending, which migration tools change. The patterns fit the text of db/schema too.
    EXECUTE replace(pg_get_functiondef('events.outbox_track_subscriptions'::regproc),
        '= (SELECT clock_timestamp())', '= clock_timestamp()');
    EXECUTE regexp_replace(pg_get_functiondef('events.outbox_settle'::regproc),
        'NOT w.onward[^;(]*[(]r.old_count BETWEEN[^;]*', 'NOT w.onward');
    EXECUTE replace(pg_get_functiondef('events.outbox_complete'::regproc),
        '(SELECT) one LEFT JOIN events.outbox_meta m ON true', 'events.outbox_meta m');
    EXECUTE regexp_replace(pg_get_functiondef('events.outbox_complete'::regproc),
        'AND [(]extract[^;]*;[^;]*RETURN;[^;]*END IF;', 'ORDER BY o.id OFFSET 0) THEN');
    EXECUTE regexp_replace(replace(pg_get_functiondef('events.outbox_keep_owed'::regproc),
        ' UNION ALL SELECT FROM events.outbox_period)', ')'),
        'EXISTS [(]SELECT FROM events.outbox_backlog[(][^(]* OR ', '');
    EXECUTE regexp_replace(pg_get_functiondef('events.outbox_keep_owed'::regproc),
        '[^.]*`outbox events show ID`[^.]*', ' `outbox events show ID` says who lacks an event');
    EXECUTE regexp_replace(pg_get_functiondef('events.outbox_check_owed'::regproc),
        '[(]s.group_name[^)]*NEW.outbox_id[)]+', $q$s.group_name <> ''$q$);
    EXECUTE replace(pg_get_functiondef('events.outbox_move_due'::regproc), '[: ', '[:');
    EXECUTE replace(regexp_replace(regexp_replace(
        pg_get_functiondef('events.publish(text,text,text,jsonb,int,text,text,text)'::regprocedure),
        'BEGIN.*?END IF;', 'BEGIN'),
        'UUID;[^;]*hashed_key TEXT;', 'UUID := events.aggregate_id(aggregate_type, aggregate_id);'),
        'hashed_key',
        'CASE WHEN about::text <> lower(publish.aggregate_id) THEN publish.aggregate_id END');
    -- Earlier migrations take a role that may delete subscribers for an operator.
    FOR worker IN
        SELECT a.grantee FROM pg_catalog.pg_class c, aclexplode(c.relacl) a
        WHERE c.oid = 'events.outbox_subscriber'::regclass AND a.privilege_type = 'INSERT'
          AND NOT has_table_privilege(NULLIF(a.grantee, 0), 'events.outbox_group', 'DELETE')
    LOOP
        EXECUTE format('REVOKE DELETE ON events.outbox_subscriber FROM %s', worker);
    END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 25';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00025_subscriptions.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 25 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
DO $$
BEGIN
    SET LOCAL lock_timeout = '300ms';
    LOCK TABLE events.outbox_subscriber, events.outbox_attempt, events.outbox_action IN ACCESS EXCLUSIVE MODE;
    EXECUTE replace(pg_get_functiondef('events.outbox_drop_statistics'::regproc), '{error, stack}', '{error}');
END
$$;
SET LOCAL lock_timeout = '1s';

DROP FUNCTION events.outbox_track_subscriptions() CASCADE;
DROP FUNCTION events.outbox_record_subscription;
DROP TABLE events.outbox_subscription;
ALTER TABLE events.outbox_attempt DROP stack, DROP free;
ALTER TABLE events.outbox_action DROP replayed_since;
ALTER TABLE events.outbox_subscriber DROP received;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 24';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00024_workers.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 24 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';

DROP TABLE events.outbox_replica;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 23';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00023_no_statistics_of_data.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 23 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
DROP FUNCTION IF EXISTS events.outbox_drop_statistics;
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 23 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
ALTER TABLE events.outbox ALTER payload SET STATISTICS -1, ALTER last_error SET STATISTICS -1;
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 23 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
ALTER TABLE events.outbox_owed ALTER last_error SET STATISTICS -1;
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 23 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
ALTER TABLE events.outbox_attempt ALTER error SET STATISTICS -1;
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 23 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
ALTER TABLE events.outbox_scheduled ALTER key SET STATISTICS -1, ALTER payload SET STATISTICS -1, ALTER last_error SET STATISTICS -1;
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 23 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
ALTER TABLE events.outbox_received ALTER id SET STATISTICS -1;
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 23 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
DO $$
BEGIN
    ALTER TABLE events.outbox_action ALTER about SET STATISTICS -1;
    ALTER TABLE events.outbox_minute ALTER counts SET STATISTICS -1;
    ALTER TABLE events.outbox_discarded ALTER event SET STATISTICS -1;
END
$$;
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 23 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 22';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00022_announce_retries.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 22 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '300ms';
LOCK TABLE events.outbox, events.outbox_owed IN ACCESS EXCLUSIVE MODE;

DROP FUNCTION events.outbox_announce_retry CASCADE; -- with its triggers, also that of a former table

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 21';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00021_checkpoints.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 21 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';

CREATE OR REPLACE FUNCTION events.outbox_move_due(OUT moved INTEGER, OUT refused INTEGER, OUT more BOOLEAN, OUT next_at TIMESTAMPTZ)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET lock_timeout = '10s'
AS $$
DECLARE
    keys TEXT[];
    size INTEGER;
    inserted INTEGER;
BEGIN
    moved := 0;
    refused := 0;
    SELECT min(COALESCE(s.retry_at, s.due_at)) INTO next_at FROM events.outbox_scheduled s;
    more := COALESCE(next_at <= now(), false);
    IF NOT more THEN
        RETURN;
    END IF;

    PERFORM pg_advisory_xact_lock(x'6c617465'::int, 0); -- "late": two movers would mix up the order
    LOCK TABLE events.outbox IN ROW EXCLUSIVE MODE; -- first, so that no cancel waits for that table
    IF pg_current_xact_id_if_assigned() IS NULL THEN -- the caller has no deferred trigger pending
        SET CONSTRAINTS ALL IMMEDIATE; -- a refusal at COMMIT would not say which event it means
    END IF;
    keys := ARRAY(
        SELECT b.key FROM (
            SELECT d.key, sum(d.bytes) OVER (ROWS UNBOUNDED PRECEDING) - d.bytes AS bytes_before FROM (
                SELECT s.key, pg_column_size(s.payload) AS bytes FROM events.outbox_scheduled s
                WHERE COALESCE(s.retry_at, s.due_at) <= now()
                ORDER BY COALESCE(s.retry_at, s.due_at), s.due_at, s.scheduled_at
                LIMIT 1000 FOR UPDATE SKIP LOCKED) d) b
        WHERE b.bytes_before < 16 << 20);
    size := cardinality(keys);
    WHILE keys <> '{}' LOOP
        BEGIN
            WITH due AS (DELETE FROM events.outbox_scheduled s WHERE s.key = ANY (keys[: size]) RETURNING s.*)
            INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
            SELECT d.aggregate_type, d.aggregate_id, d.event_type, d.payload FROM due d ORDER BY d.due_at, d.scheduled_at;
            GET DIAGNOSTICS inserted = ROW_COUNT;
            IF inserted < size THEN
                RAISE EXCEPTION 'a trigger on events.outbox skipped the event';
            END IF;
            moved := moved + size;
        EXCEPTION
            WHEN lock_not_available OR transaction_rollback OR insufficient_resources THEN
                RAISE; -- not the fault of an event
            WHEN OTHERS OR assert_failure THEN
                IF size > 1 THEN
                    -- Go on one by one. More than 64 subtransactions would slow down other sessions.
                    size := 1;
                    keys := keys[: 50];
                    CONTINUE;
                END IF;
                UPDATE events.outbox_scheduled s
                SET last_error = left(SQLERRM, 1000), retry_at = clock_timestamp() + LEAST(GREATEST(now() - s.due_at, '5 s'), '5 min')
                WHERE s.key = keys[1];
                refused := refused + 1;
        END;
        keys := keys[size + 1:];
    END LOOP;

    SELECT COALESCE(min(COALESCE(s.retry_at, s.due_at)) <= now(), false) INTO more FROM events.outbox_scheduled s;
    SELECT min(COALESCE(s.retry_at, s.due_at)) INTO next_at FROM events.outbox_scheduled s WHERE COALESCE(s.retry_at, s.due_at) > now();
END
$$;
DO $$
BEGIN
    EXECUTE replace(pg_get_functiondef('events.outbox_move_due'::regproc), '[: ', '[:');
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_clear_marks() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
AS $$
DECLARE
    b RECORD;
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox') THEN -- the former table after a swap
        RETURN NULL;
    END IF;
    IF TG_OP = 'TRUNCATE' THEN
        DELETE FROM events.outbox_mark;
        DELETE FROM events.outbox_receipt;
        RETURN NULL;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_mark) THEN
        FOR b IN
            SELECT s.name, g.block, g.bits
            FROM events.outbox_subscriber s,
                 (SELECT id >> 10 AS block, bit_or(set_bit(0::bit(1024), (id & 1023)::int, 1)) AS bits FROM gone GROUP BY 1) g
            ORDER BY 1, 2
        LOOP
            UPDATE events.outbox_mark m SET bits = m.bits & ~b.bits
            WHERE m.subscriber = b.name AND m.block = b.block AND bit_count(m.bits & b.bits) > 0;
            DELETE FROM events.outbox_mark m WHERE m.subscriber = b.name AND m.block = b.block AND bit_count(m.bits) = 0;
        END LOOP;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_receipt) THEN
        DELETE FROM events.outbox_receipt r WHERE r.outbox_id = ANY (ARRAY(SELECT id FROM gone));
    END IF;
    RETURN NULL;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_follow_subscriber() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
    last_number INTEGER;
    last_awaited TEXT[];
BEGIN
    IF TG_RELID IS DISTINCT FROM to_regclass('events.outbox_subscriber') THEN
        RETURN NULL;
    END IF;

    IF TG_OP = 'DELETE' THEN
        IF OLD.name = 'own-poller' AND OLD.types IS NULL THEN
            UPDATE events.outbox SET next_retry_at = 'infinity'
            WHERE published_at IS NULL AND retry_count >= 10 AND next_retry_at IS DISTINCT FROM 'infinity';
            UPDATE events.outbox_meta SET adopted_up_to = (SELECT max(e.id) FROM events.outbox e) WHERE singleton;
        END IF;
        RETURN NULL;
    END IF;
    IF NEW.missing_since IS NOT NULL THEN
        DELETE FROM events.outbox_subscriber s WHERE s.name = NEW.name AND s.name = 'own-poller' AND s.types IS NULL;
        RETURN NULL;
    END IF;
    IF NEW.types IS NULL OR NEW.types = OLD.types AND OLD.missing_since IS NULL THEN
        RETURN NULL;
    END IF;

    SELECT p.number, p.awaited INTO last_number, last_awaited
    FROM events.outbox_period p WHERE p.subscriber = NEW.name ORDER BY p.number DESC LIMIT 1;
    IF FOUND OR NOT OLD.types <@ NEW.types THEN
        INSERT INTO events.outbox_period (subscriber, number, group_name, since, served, awaited, unread, published_from)
        SELECT NEW.name, COALESCE(last_number, 0) + 1, NEW.group_name, now(), NEW.types, COALESCE(last_awaited, '{}'),
               COALESCE(range_agg(int8range(u.first_id, NULLIF(u.last_id, 9223372036854775807), '[]')), '{}'),
               CASE NEW.group_name WHEN '' THEN now() ELSE NEW.since END
        FROM events.outbox_unmarked(NEW.name, -9223372036854775807, 9223372036854775807, 2147483647) u;
    END IF;
    RETURN NULL;
END
$$;

DROP TABLE events.outbox_deleted;
DROP FUNCTION events.outbox_advance, events.outbox_scan, events.outbox_checkpoint, events.outbox_blockers, events.outbox_bit, events.outbox_ranges;
ALTER TABLE events.outbox_period DROP unpublished;
ALTER TABLE events.outbox_subscriber DROP unread, DROP anchor_id, DROP anchor_at, DROP swept, DROP claims;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 20';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00020_periods.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 20 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- The row of the service's own poller stays, since it has the same effect on earlier schemas.
SET LOCAL lock_timeout = '1s';

DROP FUNCTION events.outbox_follow_subscriber() CASCADE;
DROP TABLE events.outbox_period;
ALTER TABLE events.outbox_subscriber DROP withheld;
ALTER TABLE events.outbox_meta DROP adopted_up_to;

CREATE OR REPLACE FUNCTION events.outbox_settle(
    first_ids BIGINT[], last_ids BIGINT[], identities BYTEA, server TIMESTAMPTZ,
    mark_subscribers TEXT[], mark_blocks BIGINT[], mark_bits TEXT[],
    owed_ids BIGINT[], subscribers TEXT[], old_counts INTEGER[], new_counts INTEGER[], delays_us BIGINT[], errors TEXT[]
) RETURNS TABLE (event_id BIGINT, subscriber_name TEXT, due_at TIMESTAMPTZ)
LANGUAGE plpgsql
SET lock_timeout = '1s' SET plan_cache_mode = force_generic_plan SET jit = off
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off
AS $$
DECLARE
    r RECORD;
    owed TID[];
BEGIN
    IF cardinality(owed_ids) > 0 THEN
        PERFORM FROM events.outbox e
        WHERE e.id = ANY (ARRAY(SELECT o.id FROM unnest(owed_ids, old_counts, delays_us) o (id, old_count, delay_us)
                                WHERE o.old_count < 0 AND o.delay_us > -2))
        ORDER BY e.id FOR KEY SHARE;
    END IF;

    IF server <> pg_postmaster_start_time() OR identities <> (
        SELECT COALESCE(string_agg(timestamptz_send(COALESCE(e.occurred_at, '-infinity')) || uuid_send(e.aggregate_id), ''), '')
        FROM unnest(first_ids, last_ids) s (first_id, last_id),
             LATERAL (SELECT i.occurred_at, i.aggregate_id FROM events.outbox i
                      WHERE i.id BETWEEN s.first_id AND s.last_id ORDER BY i.id OFFSET 0) e)
    THEN
        RETURN NEXT;
        RETURN;
    END IF;

    IF cardinality(owed_ids) > 0 THEN
        PERFORM (SELECT true FROM events.outbox_owed w
                 WHERE w.outbox_id = ANY (ARRAY[o.id]) AND w.subscriber || '' = o.name ORDER BY w.outbox_id FOR UPDATE)
        FROM unnest(owed_ids, subscribers) o (id, name);
        -- Two workers can have one event for a moment. The second one must see the first one's outcome.
        INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
        SELECT b.name, b.block, 0::bit(1024)
        FROM unnest(mark_subscribers, mark_blocks) b (name, block) JOIN events.outbox_subscriber s ON s.name = b.name
        ORDER BY 1, 2
        ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits WHERE false;
        owed := ARRAY(SELECT (SELECT w.ctid FROM events.outbox_owed w
                              WHERE w.outbox_id = ANY (ARRAY[o.id]) AND w.subscriber || '' = o.name ORDER BY w.outbox_id FOR UPDATE)
                      FROM unnest(owed_ids, subscribers) o (id, name));

        FOR r IN
            SELECT o.*, CASE WHEN o.delay_us < 0 THEN 'infinity' ELSE now() + o.delay_us * interval '1 microsecond' END AS due
            FROM unnest(owed_ids, subscribers, owed, old_counts, new_counts, delays_us, errors)
                 o (id, name, place, old_count, new_count, delay_us, error)
        LOOP
            IF r.delay_us = -2 THEN
                DELETE FROM events.outbox_owed w
                WHERE w.ctid = r.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward;
                DELETE FROM events.outbox_receipt c WHERE c.outbox_id = r.id AND c.subscriber = r.name;
                CONTINUE;
            END IF;
            UPDATE events.outbox_owed w
            SET retry_count = r.new_count, last_error = r.error, next_retry_at = r.due
            WHERE w.ctid = r.place AND (w.next_retry_at = 'infinity') IS FALSE AND NOT w.onward
              AND w.retry_count = r.old_count;
            IF NOT FOUND THEN -- the first failure, or a failover has lost the owed row
                INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
                SELECT e.id, r.name, e.aggregate_type, e.aggregate_id, false, r.new_count, r.error, r.due
                FROM (SELECT * FROM events.outbox i WHERE i.id = ANY (ARRAY[r.id]) ORDER BY i.id OFFSET 0) e
                WHERE CASE r.name
                    WHEN '' THEN e.published_at IS NULL AND NOT EXISTS (
                        SELECT FROM events.outbox_subscriber s
                        WHERE e.event_type LIKE ANY (s.patterns) AND (s.group_name <> '' OR s.missing_since IS NULL))
                    ELSE COALESCE((SELECT get_bit(m.bits, (r.id & 1023)::int) = 0 FROM events.outbox_mark m
                                   WHERE m.subscriber = r.name AND m.block = r.id >> 10), true)
                         AND (e.published_at IS NULL OR cardinality(mark_blocks) > 0) END
                ON CONFLICT (outbox_id, subscriber) DO NOTHING;
            END IF;
            IF FOUND THEN
                event_id := r.id;
                subscriber_name := r.name;
                due_at := r.due;
                RETURN NEXT;
            END IF;
        END LOOP;
    END IF;

    INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
    SELECT b.name, b.block, ('x' || b.bits)::bit(1024)
    FROM unnest(mark_subscribers, mark_blocks, mark_bits) b (name, block, bits) JOIN events.outbox_subscriber s ON s.name = b.name
    ORDER BY 1, 2
    ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits | EXCLUDED.bits;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 19';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00019_security_definer.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 19 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- PUBLIC does not get EXECUTE back. Schema 18 works without it, and is unsafe with it.
SET LOCAL lock_timeout = '1s';

CREATE OR REPLACE FUNCTION events.outbox_keep_owed() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    IF current_setting('outbox.erasing', true) = 'on' THEN
        RETURN OLD;
    END IF;
    IF NOT EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.group_name <> '') AND NOT EXISTS (SELECT FROM events.outbox_owed) THEN
        RETURN OLD;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_subscriber s
               WHERE s.group_name <> '' AND OLD.event_type LIKE ANY (s.patterns) AND COALESCE(OLD.published_at, 'infinity') >= s.since
                 AND COALESCE((SELECT get_bit(m.bits, (OLD.id & 1023)::int) FROM events.outbox_mark m
                               WHERE m.subscriber = s.name AND m.block = OLD.id >> 10), 0) = 0)
       OR EXISTS (SELECT FROM ((SELECT o.subscriber FROM events.outbox_owed o WHERE o.outbox_id = ANY (ARRAY[OLD.id]) ORDER BY o.outbox_id OFFSET 0)
                               UNION ALL
                               (SELECT o.subscriber FROM events.outbox_owed o
                                WHERE o.aggregate_type = ANY (ARRAY[OLD.aggregate_type]) AND o.aggregate_id = OLD.aggregate_id
                                  AND o.next_retry_at < 'infinity' AND o.onward AND o.outbox_id < OLD.id
                                ORDER BY o.aggregate_type OFFSET 0)) w
                  WHERE OLD.published_at IS NOT NULL OR OLD.next_retry_at = 'infinity'
                     OR w.subscriber = ANY (ARRAY(SELECT s.name FROM events.outbox_subscriber s WHERE s.group_name <> '')))
    THEN
        IF OLD.published_at IS NULL AND OLD.next_retry_at = 'infinity' AND TG_RELID = to_regclass('events.outbox') THEN
            UPDATE events.outbox e SET published_at = now(), next_retry_at = NULL WHERE e.ctid = OLD.ctid;
        END IF;
        IF current_setting('outbox.warned_at', true) IS DISTINCT FROM extract(epoch FROM statement_timestamp())::text THEN
            PERFORM set_config('outbox.warned_at', extract(epoch FROM statement_timestamp())::text, true);
            RAISE WARNING 'DELETE skips events that a subscriber has yet to get, such as event %', OLD.id
                USING HINT = '`outbox erase --aggregate TYPE/ID` deletes all data of an aggregate. `outbox events show ID` says who lacks an event.';
        END IF;
        RETURN NULL;
    END IF;
    RETURN OLD;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_move_due(OUT moved INTEGER, OUT refused INTEGER, OUT more BOOLEAN, OUT next_at TIMESTAMPTZ)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET lock_timeout = '10s'
AS $$
DECLARE
    keys TEXT[];
    size INTEGER;
    inserted INTEGER;
BEGIN
    moved := 0;
    refused := 0;
    SELECT min(COALESCE(s.retry_at, s.due_at)) INTO next_at FROM events.outbox_scheduled s;
    more := COALESCE(next_at <= now(), false);
    IF NOT more THEN
        RETURN;
    END IF;

    PERFORM pg_advisory_xact_lock(x'6c617465'::int, 0); -- "late": two movers would mix up the order
    LOCK TABLE events.outbox IN ROW EXCLUSIVE MODE; -- first, so that no cancel waits for that table
    SET CONSTRAINTS ALL IMMEDIATE; -- a refusal at COMMIT would not say which event it means
    keys := ARRAY(
        SELECT b.key FROM (
            SELECT d.key, sum(d.bytes) OVER (ROWS UNBOUNDED PRECEDING) - d.bytes AS bytes_before FROM (
                SELECT s.key, pg_column_size(s.payload) AS bytes FROM events.outbox_scheduled s
                WHERE COALESCE(s.retry_at, s.due_at) <= now()
                ORDER BY COALESCE(s.retry_at, s.due_at), s.due_at, s.scheduled_at
                LIMIT 1000 FOR UPDATE SKIP LOCKED) d) b
        WHERE b.bytes_before < 16 << 20);
    size := cardinality(keys);
    WHILE keys <> '{}' LOOP
        BEGIN
            WITH due AS (DELETE FROM events.outbox_scheduled s WHERE s.key = ANY (keys[: size]) RETURNING s.*)
            INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
            SELECT d.aggregate_type, d.aggregate_id, d.event_type, d.payload FROM due d ORDER BY d.due_at, d.scheduled_at;
            GET DIAGNOSTICS inserted = ROW_COUNT;
            IF inserted < size THEN
                RAISE EXCEPTION 'a trigger on events.outbox skipped the event';
            END IF;
            moved := moved + size;
        EXCEPTION
            WHEN lock_not_available OR transaction_rollback OR insufficient_resources THEN
                RAISE; -- not the fault of an event
            WHEN OTHERS OR assert_failure THEN
                IF size > 1 THEN
                    -- Go on one by one. More than 64 subtransactions would slow down other sessions.
                    size := 1;
                    keys := keys[: 50];
                    CONTINUE;
                END IF;
                UPDATE events.outbox_scheduled s
                SET last_error = left(SQLERRM, 1000), retry_at = clock_timestamp() + LEAST(GREATEST(now() - s.due_at, '5 s'), '5 min')
                WHERE s.key = keys[1];
                refused := refused + 1;
        END;
        keys := keys[size + 1:];
    END LOOP;

    SELECT COALESCE(min(COALESCE(s.retry_at, s.due_at)) <= now(), false) INTO more FROM events.outbox_scheduled s;
    SELECT min(COALESCE(s.retry_at, s.due_at)) INTO next_at FROM events.outbox_scheduled s WHERE COALESCE(s.retry_at, s.due_at) > now();
END
$$;
DO $$
BEGIN
    EXECUTE replace(pg_get_functiondef('events.outbox_move_due'::regproc), '[: ', '[:');
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 18';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00018_erase.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 18 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
ALTER TABLE events.outbox_subscriber DROP erasures;

CREATE OR REPLACE FUNCTION events.publish(
    aggregate_type TEXT, aggregate_id TEXT, event_type TEXT, data JSONB DEFAULT 'null', version INTEGER DEFAULT 1,
    correlation_id TEXT DEFAULT NULL, causation_id TEXT DEFAULT NULL, traceparent TEXT DEFAULT NULL
) RETURNS BIGINT
LANGUAGE plpgsql
AS $$
DECLARE
    event_id BIGINT;
BEGIN
    IF (aggregate_type <> '' AND aggregate_id <> '' AND event_type <> '' AND version >= 1) IS NOT TRUE THEN
        RAISE EXCEPTION 'events.publish needs an aggregate_type, an aggregate_id, an event_type and a version from 1 on'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
    VALUES (publish.aggregate_type, events.aggregate_id(publish.aggregate_type, publish.aggregate_id), publish.event_type, jsonb_build_object(
        'version', version, 'data', COALESCE(data, 'null'),
        'metadata', jsonb_strip_nulls(jsonb_build_object(
            'publisher', NULLIF(current_setting('application_name'), ''), 'correlation_id', correlation_id, 'causation_id', causation_id,
            'traceparent', traceparent))))
    RETURNING id INTO event_id;
    RETURN event_id;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_keep_owed() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET enable_sort = off SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM events.outbox_subscriber s WHERE s.group_name <> '') AND NOT EXISTS (SELECT FROM events.outbox_owed) THEN
        RETURN OLD;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_subscriber s
               WHERE s.group_name <> '' AND OLD.event_type LIKE ANY (s.patterns) AND COALESCE(OLD.published_at, 'infinity') >= s.since
                 AND COALESCE((SELECT get_bit(m.bits, (OLD.id & 1023)::int) FROM events.outbox_mark m
                               WHERE m.subscriber = s.name AND m.block = OLD.id >> 10), 0) = 0)
       OR EXISTS (SELECT FROM ((SELECT o.subscriber FROM events.outbox_owed o WHERE o.outbox_id = ANY (ARRAY[OLD.id]) ORDER BY o.outbox_id OFFSET 0)
                               UNION ALL
                               (SELECT o.subscriber FROM events.outbox_owed o
                                WHERE o.aggregate_type = ANY (ARRAY[OLD.aggregate_type]) AND o.aggregate_id = OLD.aggregate_id
                                  AND o.next_retry_at < 'infinity' AND o.onward AND o.outbox_id < OLD.id
                                ORDER BY o.aggregate_type OFFSET 0)) w
                  WHERE OLD.published_at IS NOT NULL OR OLD.next_retry_at = 'infinity'
                     OR w.subscriber = ANY (ARRAY(SELECT s.name FROM events.outbox_subscriber s WHERE s.group_name <> '')))
    THEN
        IF OLD.published_at IS NULL AND OLD.next_retry_at = 'infinity' AND TG_RELID = to_regclass('events.outbox') THEN
            UPDATE events.outbox e SET published_at = now(), next_retry_at = NULL WHERE e.ctid = OLD.ctid;
        END IF;
        RETURN NULL;
    END IF;
    RETURN OLD;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 17';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00017_scheduled.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 17 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
LOCK TABLE events.outbox_scheduled IN ACCESS EXCLUSIVE MODE;

DO $$
BEGIN
    IF EXISTS (SELECT FROM events.outbox_scheduled) THEN
        RAISE EXCEPTION 'schema 16 would lose the scheduled events' USING ERRCODE = 'object_in_use',
            HINT = 'wait until they are due, or cancel them; `outbox scheduled list` shows them';
    END IF;
END
$$;

DROP FUNCTION events.outbox_move_due, events.cancel(TEXT);
DROP FUNCTION events.schedule(TEXT, TIMESTAMPTZ, TEXT, ANYELEMENT, TEXT, JSONB, INTEGER, TEXT, TEXT, TEXT);
DROP FUNCTION events.schedule(TEXT, TIMESTAMPTZ, TEXT, TEXT, TEXT, JSONB, INTEGER, TEXT, TEXT, TEXT);
DROP TABLE events.outbox_scheduled;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 16';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00016_groups.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 16 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- The three waits together end before PostgreSQL would end another session for a deadlock.
SET LOCAL lock_timeout = '300ms';
LOCK TABLE events.outbox, events.outbox_owed, events.outbox_subscriber IN ACCESS EXCLUSIVE MODE;

-- Schema 15 cannot say that an event is published and pending. The other bits only spare repeats.
DO $$
DECLARE
    names TEXT;
BEGIN
    SELECT string_agg(DISTINCT s.group_name, ', ') INTO names FROM events.outbox_subscriber s WHERE s.group_name <> '';
    IF names IS NOT NULL THEN
        RAISE EXCEPTION 'schema 15 would lose the progress of these groups: %', names USING ERRCODE = 'object_in_use',
            HINT = 'keep one with `outbox group rename NAME ''''`, and remove the others with `outbox group forget NAME`';
    END IF;
    SELECT string_agg(s.name, ', ' ORDER BY s.name) INTO names FROM events.outbox_subscriber s WHERE s.since < 'infinity';
    IF names IS NOT NULL THEN
        RAISE EXCEPTION 'schema 15 would forget which events these subscribers have missed: %', names USING ERRCODE = 'object_in_use',
            HINT = 'run a worker that has them, or remove them with `outbox subscriber forget NAME`';
    END IF;
END
$$;

ALTER TABLE events.outbox_discarded REPLICA IDENTITY DEFAULT;
DROP TRIGGER outbox_keep_pending ON events.outbox;
DROP FUNCTION events.outbox_check_owed, events.outbox_clear_marks CASCADE;
DROP FUNCTION events.outbox_settle, events.outbox_unmarked;
DROP INDEX events.outbox_owed_onward_idx;
DROP TABLE events.outbox_mark, events.outbox_group;
ALTER TABLE events.outbox_subscriber DROP group_name, DROP types, DROP patterns, DROP since, DROP walked, DROP missing_since;

CREATE OR REPLACE FUNCTION events.outbox_keep_owed() RETURNS TRIGGER
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF EXISTS (SELECT FROM events.outbox_owed)
       AND (EXISTS (SELECT FROM events.outbox_owed o WHERE o.outbox_id = OLD.id)
            OR EXISTS (SELECT FROM events.outbox_owed o
                       WHERE o.aggregate_type = OLD.aggregate_type AND o.aggregate_id = OLD.aggregate_id
                         AND o.next_retry_at < 'infinity' AND o.onward AND o.outbox_id < OLD.id)) THEN
        RETURN NULL;
    END IF;
    RETURN OLD;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_complete(event_id BIGINT, subscriber_name TEXT, OUT namespace UUID, OUT first BOOLEAN)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE EXCEPTION 'events.outbox_complete needs a transaction that is READ COMMITTED' USING ERRCODE = 'feature_not_supported';
    END IF;
    IF NOT EXISTS (SELECT FROM events.outbox o WHERE o.id = event_id) THEN
        RAISE EXCEPTION 'event % does not exist in database %', event_id, current_database() USING ERRCODE = 'no_data_found';
    END IF;
    INSERT INTO events.outbox_receipt (outbox_id, subscriber) VALUES (event_id, subscriber_name) ON CONFLICT DO NOTHING;
    first := FOUND;
    SELECT m.namespace, first AND EXISTS (
        SELECT FROM events.outbox o
        WHERE o.id = event_id
          AND (o.published_at IS NULL
               OR EXISTS (SELECT FROM events.outbox_owed w
                          WHERE w.aggregate_type = o.aggregate_type AND w.aggregate_id = o.aggregate_id AND w.subscriber = subscriber_name
                            AND w.next_retry_at < 'infinity' AND (w.outbox_id = o.id OR w.onward AND w.outbox_id < o.id))))
    INTO namespace, first
    FROM events.outbox_meta m;
END
$$;

CREATE OR REPLACE FUNCTION events.aggregate_id(aggregate_type TEXT, key TEXT) RETURNS UUID
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
AS $$
    SELECT CASE
        WHEN key ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN key::uuid
        ELSE encode(set_byte(set_byte(substring(hash FOR 16), 6, get_byte(hash, 6) & 15 | 128), 8, get_byte(hash, 8) & 63 | 128), 'hex')::uuid
    END
    FROM sha256('\x5f247d1b53064155b2347b437821234e'::bytea || convert_to(aggregate_type || '/' || key, 'UTF8')) AS hash
$$;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 15';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00015_services.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 15 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
DROP TABLE events.outbox_received;
DROP FUNCTION events.publish(TEXT, ANYELEMENT, TEXT, JSONB, INTEGER, TEXT, TEXT, TEXT);
DROP FUNCTION events.publish(TEXT, TEXT, TEXT, JSONB, INTEGER, TEXT, TEXT, TEXT);
DROP FUNCTION events.aggregate_id(TEXT, ANYELEMENT);
DROP FUNCTION events.aggregate_id(TEXT, TEXT);

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 14';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00014_history.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 14 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
DROP TABLE events.outbox_attempt, events.outbox_minute, events.outbox_type, events.outbox_action, events.outbox_discarded;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 13';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00013_owed.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 13 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
DROP TRIGGER outbox_keep_owed ON events.outbox;
DROP FUNCTION events.outbox_keep_owed();
DROP FUNCTION events.outbox_complete(BIGINT, TEXT);
DROP TABLE events.outbox_owed, events.outbox_receipt, events.outbox_subscriber;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 12';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00012_drop_unpublished_aggregate_idx.sql
DROP INDEX CONCURRENTLY IF EXISTS events.outbox_unpublished_aggregate_idx;
CREATE INDEX CONCURRENTLY outbox_unpublished_aggregate_idx
ON events.outbox (aggregate_type, aggregate_id, id)
WHERE published_at IS NULL;
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 12 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 11';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00011_cheaper_triggers.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 11 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';

CREATE OR REPLACE FUNCTION events.outbox_set_notify(mode TEXT) RETURNS VOID
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '3s' AS $set$
DECLARE
    body TEXT;
    needed TEXT;
    creator OID := (SELECT p.proowner FROM pg_proc p WHERE p.oid = 'events.outbox_notify()'::regprocedure);
BEGIN
    CASE mode
    WHEN 'gated' THEN
        needed := 'pg_catalog.pg_try_advisory_xact_lock_shared(integer, integer)';
        body := format('
BEGIN
    IF EXISTS (SELECT FROM new_rows) THEN
        IF NOT pg_try_advisory_xact_lock_shared(1734440037, TG_RELID::integer) THEN
            PERFORM pg_notify(%L, %L);
        END IF;
    END IF;
    RETURN NULL;
END
', 'events_outbox_wake', '');
    WHEN 'always' THEN
        needed := 'pg_catalog.pg_notify(text, text)';
        body := format('
BEGIN
    IF EXISTS (SELECT FROM new_rows) THEN
        PERFORM pg_notify(%L, %L);
    END IF;
    RETURN NULL;
END
', 'events_outbox_wake', '');
    WHEN 'off' THEN
        body := '
BEGIN
    RETURN NULL;
END
';
    ELSE
        RAISE EXCEPTION 'unknown mode %: want gated, always or off', quote_nullable(mode)
            USING ERRCODE = 'invalid_parameter_value';
    END CASE;

    IF NOT has_function_privilege(creator, needed, 'EXECUTE') THEN
        RAISE EXCEPTION 'the owner of events.outbox_notify() may not call %', needed
            USING ERRCODE = 'insufficient_privilege', HINT = format('GRANT EXECUTE ON FUNCTION %s TO %s', needed, creator::regrole);
    END IF;

    EXECUTE format('CREATE OR REPLACE FUNCTION events.outbox_notify() RETURNS trigger '
        'LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS %L', body);
    EXECUTE format('CREATE OR REPLACE FUNCTION events.outbox_notify_mode() RETURNS TEXT LANGUAGE sql STABLE PARALLEL SAFE AS %L',
        format('SELECT %L', mode));

    IF mode <> 'off' AND EXISTS (
        SELECT FROM pg_trigger t
        WHERE t.tgrelid = 'events.outbox'::regclass AND t.tgname = 'outbox_notify' AND t.tgenabled NOT IN ('O', 'A'))
    THEN
        ALTER TABLE events.outbox ENABLE TRIGGER outbox_notify;
    END IF;
END
$set$;

CREATE OR REPLACE FUNCTION events.outbox_keep_published() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NEW.published_at IS NULL THEN
        RAISE EXCEPTION 'events.outbox: event % is published; published_at never goes back to NULL', OLD.id
            USING ERRCODE = 'check_violation', HINT = 'Insert a new event to send it again.';
    END IF;
    NEW.published_at := OLD.published_at; -- marking twice is harmless
    RETURN NEW;
END
$$;

DO $$
DECLARE
    switched TEXT := (
        SELECT string_agg(format('ALTER TABLE events.outbox %s TRIGGER %I',
            CASE t.tgenabled WHEN 'D' THEN 'DISABLE' WHEN 'R' THEN 'ENABLE REPLICA' ELSE 'ENABLE ALWAYS' END, t.tgname), '; ')
        FROM pg_catalog.pg_trigger t
        WHERE t.tgrelid = 'events.outbox'::regclass AND t.tgenabled <> 'O'
          AND t.tgname IN ('outbox_notify', 'outbox_keep_published', 'outbox_keep_retry_count'));
BEGIN
    PERFORM events.outbox_set_notify(events.outbox_notify_mode());

    CREATE OR REPLACE TRIGGER outbox_notify
    AFTER INSERT ON events.outbox
    REFERENCING NEW TABLE AS new_rows
    FOR EACH STATEMENT
    EXECUTE FUNCTION events.outbox_notify();

    CREATE OR REPLACE TRIGGER outbox_keep_published
    BEFORE UPDATE ON events.outbox
    FOR EACH ROW
    WHEN (OLD.published_at IS NOT NULL AND NEW.published_at IS DISTINCT FROM OLD.published_at)
    EXECUTE FUNCTION events.outbox_keep_published();

    CREATE OR REPLACE TRIGGER outbox_keep_retry_count
    BEFORE UPDATE ON events.outbox
    FOR EACH ROW
    WHEN (NEW.retry_count < OLD.retry_count)
    EXECUTE FUNCTION events.outbox_keep_retry_count();

    IF switched IS NOT NULL THEN
        EXECUTE switched;
    END IF;
END
$$;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 10';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00010_dead_idx.sql
DROP INDEX CONCURRENTLY IF EXISTS events.outbox_dead_idx;
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 10 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 9';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00009_gate.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 9 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';

CREATE OR REPLACE FUNCTION events.outbox_notify() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM new_rows) THEN
        PERFORM pg_notify('events_outbox_wake', '');
    END IF;
    RETURN NULL;
END
$$;

-- Before, off was a disabled trigger.
DO $off$
BEGIN
    IF events.outbox_notify_mode() = 'off' THEN
        ALTER TABLE events.outbox DISABLE TRIGGER outbox_notify;
    END IF;
END
$off$;

DROP FUNCTION events.outbox_close_gate();
DROP FUNCTION events.outbox_notify_mode();
DROP FUNCTION events.outbox_set_notify(TEXT);

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 8';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00008_autovacuum.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 8 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
ALTER TABLE events.outbox ALTER COLUMN published_at SET STATISTICS -1;
ALTER TABLE events.outbox RESET (
    autovacuum_vacuum_scale_factor,
    autovacuum_vacuum_threshold,
    autovacuum_vacuum_insert_scale_factor,
    autovacuum_vacuum_insert_threshold,
    autovacuum_analyze_scale_factor,
    autovacuum_analyze_threshold,
    autovacuum_vacuum_cost_delay
);

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 7';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00007_notify.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 7 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
DROP TRIGGER outbox_notify ON events.outbox;
DROP FUNCTION events.outbox_notify();

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 6';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00006_delivery.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 6 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
DROP TABLE events.outbox_delivery;

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 5';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00005_unpublished_aggregate_idx.sql
DROP INDEX CONCURRENTLY IF EXISTS events.outbox_unpublished_aggregate_idx;
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 5 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 4';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00004_retry_aggregate_idx.sql
DROP INDEX CONCURRENTLY IF EXISTS events.outbox_retry_aggregate_idx;
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 4 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 3';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00003_invariants.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 3 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
SET LOCAL lock_timeout = '1s';
DROP TRIGGER outbox_keep_retry_count ON events.outbox;
DROP TRIGGER outbox_keep_published ON events.outbox;
DROP FUNCTION events.outbox_keep_retry_count();
DROP FUNCTION events.outbox_keep_published();

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 2';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00002_dead_letters.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 2 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 1';
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd

-- 00001_outbox.sql
-- +goose StatementBegin
DO $outbox_step$
BEGIN
    IF events.outbox_schema_version() <> 1 THEN
        RETURN;
    END IF;
    FOR try IN 1..10 LOOP
        BEGIN
            EXECUTE $outbox_sql$
-- An adopted table belongs to the service that made it.
DO $drop$
BEGIN
    IF NOT (SELECT adopted FROM events.outbox_meta) THEN
        DROP TABLE events.outbox;
    END IF;
END
$drop$;

DROP FUNCTION events.outbox_schema_version();
DROP TABLE events.outbox_meta;
$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = 10 THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(2);
    END LOOP;
END
$outbox_step$;
-- +goose StatementEnd
