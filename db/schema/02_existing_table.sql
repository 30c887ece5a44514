-- AN EXISTING TABLE
--
-- If the service already has events.outbox, Outbox adopts the table with its rows. The table must
-- match the definition in 03_events.sql, and have the first four indexes of that file. This block
-- fails with a list of the differences. It creates nothing, but publishers wait for its commit.
-- export: table-check
DO $adopt$
DECLARE
    differences TEXT;
BEGIN
    IF to_regclass('events.outbox') IS NULL THEN
        RETURN;
    END IF;
    PERFORM set_config('quote_all_identifiers', 'off', true); -- definitions are compared as text

    SELECT 'it is not a table but ' || CASE c.relkind
        WHEN 'p' THEN 'a partitioned table'
        WHEN 'v' THEN 'a view'
        WHEN 'm' THEN 'a materialized view'
        WHEN 'f' THEN 'a foreign table'
        ELSE 'another kind of object' END
    INTO differences
    FROM pg_class c WHERE c.oid = 'events.outbox'::regclass AND c.relkind <> 'r';

    IF differences IS NULL THEN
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
            SELECT a.attname::TEXT AS name, a.attnum AS number, a.attnotnull AS required,
                   format_type(a.atttypid, a.atttypmod) AS type, d.oid AS default_oid,
                   replace(pg_get_expr(d.adbin, d.adrelid), 'CURRENT_TIMESTAMP', 'now()')
                       AS default_expr,
                   a.attidentity <> '' AS identity
            FROM pg_attribute a
            LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
            WHERE a.attrelid = 'events.outbox'::regclass AND a.attnum > 0 AND NOT a.attisdropped
        ), expected_index (name, definition) AS (VALUES
            ('outbox_unpublished_idx', 'btree (id) WHERE (published_at IS NULL)'),
            ('outbox_retry_due_idx', 'btree (next_retry_at) '
                || 'WHERE ((published_at IS NULL) AND (next_retry_at IS NOT NULL))'),
            ('outbox_aggregate_idx', 'btree (aggregate_type, aggregate_id, id)'),
            ('outbox_event_type_occurred_idx', 'btree (event_type, occurred_at)')
        ), actual_index AS (
            SELECT c.relname::TEXT AS name, i.indisvalid AS valid,
                   i.indisprimary AND i.indimmediate AS is_primary,
                   CASE WHEN i.indisunique THEN 'UNIQUE ' ELSE '' END || regexp_replace(
                       substring(pg_get_indexdef(i.indexrelid) FROM ' USING (.*)$'),
                       ' WITH [(][^)]*[)]', '') AS definition
            FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
            WHERE i.indrelid = 'events.outbox'::regclass
        ), difference (text) AS (
            SELECT 'it is UNLOGGED: a crash empties it'
            FROM pg_class WHERE oid = 'events.outbox'::regclass AND relpersistence = 'u'
            UNION ALL
            SELECT 'it is part of an inheritance or partition tree'
            WHERE EXISTS (
                SELECT FROM pg_inherits WHERE 'events.outbox'::regclass IN (inhrelid, inhparent))
            UNION ALL
            SELECT format('column %s is missing', e.name)
            FROM expected_column e
            WHERE NOT EXISTS (SELECT FROM actual_column a WHERE a.name = e.name)
            UNION ALL
            SELECT format('column %s is %s%s, not %s%s', e.name,
                          a.type, CASE WHEN a.required THEN ' NOT NULL' ELSE '' END,
                          e.type, CASE WHEN e.required THEN ' NOT NULL' ELSE '' END)
            FROM expected_column e JOIN actual_column a USING (name)
            WHERE (a.type, a.required) IS DISTINCT FROM (e.type, e.required)
            UNION ALL
            -- A default matters only in the columns that a publisher's INSERT leaves out.
            SELECT format('column %s has %s, not %s', e.name,
                          COALESCE('DEFAULT ' || a.default_expr, 'no DEFAULT'),
                          COALESCE('DEFAULT ' || e.default_expr, 'none'))
            FROM expected_column e JOIN actual_column a USING (name)
            WHERE (e.default_expr IS NOT NULL OR NOT e.required)
              AND a.default_expr IS DISTINCT FROM e.default_expr
            UNION ALL
            -- BIGSERIAL and an identity column both draw the id within the inserting transaction,
            -- and lock the sequence until that transaction ends.
            SELECT 'column id does not count up from a sequence of its own (BIGSERIAL)'
            FROM actual_column a
            WHERE a.name = 'id' AND NOT EXISTS (
                SELECT FROM pg_depend owned JOIN pg_sequence s ON s.seqrelid = owned.objid
                WHERE owned.classid = 'pg_class'::regclass
                  AND owned.refclassid = 'pg_class'::regclass
                  AND owned.refobjid = 'events.outbox'::regclass AND owned.refobjsubid = a.number
                  AND s.seqincrement > 0 AND NOT s.seqcycle
                  AND (a.identity OR EXISTS (
                      SELECT FROM pg_depend used
                      WHERE used.classid = 'pg_attrdef'::regclass AND used.objid = a.default_oid
                        AND used.refobjid = s.seqrelid)))
            UNION ALL
            SELECT format('column %s is unknown to Outbox, and NOT NULL without a default', a.name)
            FROM actual_column a
            WHERE a.required AND a.default_oid IS NULL AND NOT a.identity
              AND NOT EXISTS (SELECT FROM expected_column e WHERE e.name = a.name)
            UNION ALL
            SELECT 'the primary key is not (id)'
            WHERE NOT EXISTS (
                SELECT FROM actual_index WHERE is_primary AND definition = 'UNIQUE btree (id)')
            UNION ALL
            SELECT 'CONSTRAINT outbox_retry_nonneg CHECK (retry_count >= 0) is missing'
            WHERE NOT EXISTS (
                SELECT FROM (
                    SELECT oid FROM pg_constraint
                    WHERE conrelid = 'events.outbox'::regclass AND contype = 'c' OFFSET 0) ours
                WHERE pg_get_constraintdef(ours.oid) = 'CHECK ((retry_count >= 0))')
            UNION ALL
            SELECT CASE
                WHEN a.name IS NULL THEN
                    format('index %s is missing: CREATE INDEX CONCURRENTLY %1$s '
                        || 'ON events.outbox USING %s', e.name, e.definition)
                WHEN a.definition <> e.definition THEN
                    format('index %s is %s, not %s', e.name, a.definition, e.definition)
                ELSE
                    format('index %s is invalid: REINDEX INDEX CONCURRENTLY events.%1$s', e.name)
                END
            FROM expected_index e LEFT JOIN actual_index a USING (name)
            WHERE (a.definition = e.definition AND a.valid) IS NOT TRUE
        )
        SELECT string_agg(text, '; ') INTO differences FROM difference;
    END IF;

    IF differences IS NOT NULL THEN
        RAISE EXCEPTION 'events.outbox differs from the table that Outbox needs: % '
            '(Nothing was changed. Before you alter the table, read '
            'https://github.com/outbox/outbox/blob/main/docs/adopting.md to find a route '
            'that suits it. After an adoption, every row without published_at is delivered, '
            'except dead letters, even if your poller has handled it.)', differences
            USING ERRCODE = 'object_not_in_prerequisite_state',
                HINT = 'See https://github.com/outbox/outbox/blob/main/docs/adopting.md';
    END IF;

    -- If a long transaction is writing to the table, fail before anything has changed. Publishers
    -- do not wait for the first lock, and autovacuum gives way to it after a second.
    SET LOCAL lock_timeout = '2s';
    LOCK TABLE events.outbox IN SHARE UPDATE EXCLUSIVE MODE;
    SET LOCAL lock_timeout = '1s';
    LOCK TABLE events.outbox IN SHARE ROW EXCLUSIVE MODE;
END
$adopt$;
