-- PLANNER STATISTICS

-- The share of unpublished rows changes faster than statistics do. If they said that most rows are
-- unpublished, PostgreSQL would not use the partial indexes. Without them, it always expects few.
ALTER TABLE events.outbox ALTER COLUMN published_at SET STATISTICS 0;

-- ANALYZE keeps about a hundred whole values of each column, and pg_stats shows them even after an
-- erasure. So the columns that can hold users' data get no statistics.
--
-- This function turns them off for a table and its partitions. It also deletes the existing
-- statistics, which a target of 0 alone would keep, or warns if it cannot.
CREATE FUNCTION events.outbox_drop_statistics(of_table REGCLASS) RETURNS VOID
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' SET jit = off
AS $$
DECLARE
    data_columns NAME[] := CASE of_table::text
        WHEN 'events.outbox' THEN '{payload, last_error}'
        WHEN 'events.outbox_action' THEN '{about}'
        WHEN 'events.outbox_attempt' THEN '{error, stack}'
        WHEN 'events.outbox_minute' THEN '{counts}'
        WHEN 'events.outbox_received' THEN '{id}'
        WHEN 'events.outbox_scheduled' THEN '{key, payload, last_error}'
        ELSE '{payload, last_error, event}' END;
    tree OID[] := ARRAY(
        WITH RECURSIVE t (relid) AS (
            SELECT of_table::oid
            UNION
            SELECT i.inhrelid FROM t JOIN pg_inherits i ON i.inhparent = t.relid)
        SELECT t.relid FROM t);
    col RECORD;
    obstacle TEXT;
BEGIN
    IF EXISTS (SELECT FROM pg_class c WHERE c.oid = ANY (tree)
               AND NOT (pg_has_role(c.relowner, 'USAGE')
                        AND has_schema_privilege(c.relnamespace, 'USAGE')))
    THEN
        RAISE WARNING 'pg_stats can show data of %, because role % does not own it',
            of_table, current_user
            USING ERRCODE = '01OB1', HINT =
                format('as its owner, run SELECT events.outbox_drop_statistics(%L)', of_table);
        RETURN;
    END IF;

    -- Only VACUUM and ANALYZE conflict with this lock, and autovacuum gives way after a second.
    FOR col IN
        SELECT a.attname FROM pg_attribute a
        WHERE a.attrelid = of_table AND a.attname = ANY (data_columns)
    LOOP
        EXECUTE format('ALTER TABLE %s ALTER %I SET STATISTICS 0', of_table, col.attname);
    END LOOP;

    IF has_table_privilege('pg_statistic', 'DELETE') THEN -- a superuser
        DELETE FROM pg_statistic s USING pg_attribute a
        WHERE s.starelid = ANY (tree) AND a.attrelid = s.starelid AND a.attnum = s.staattnum
          AND a.attname = ANY (data_columns);
        RETURN;
    END IF;

    IF current_setting('server_version_num')::int >= 180000 THEN
        PERFORM pg_clear_attribute_stats(n.nspname::text, c.relname::text, a.attname::text,
                                         inherited)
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
               CASE WHEN a.attcollation <> 0 THEN 'COLLATE ' || a.attcollation::regcollation
                   END AS collate_clause,
               CASE a.attstorage WHEN 'p' THEN 'PLAIN' WHEN 'e' THEN 'EXTERNAL' WHEN 'm' THEN 'MAIN'
                   ELSE 'EXTENDED' END AS storage,
               CASE a.attcompression WHEN 'p' THEN 'pglz' WHEN 'l' THEN 'lz4'
                   ELSE 'DEFAULT' END AS compression
        FROM pg_attribute a
        WHERE a.attrelid = of_table AND a.attname = ANY (data_columns) AND EXISTS (
            SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
            WHERE c.oid = ANY (tree)
              AND (row_security_active(c.oid) -- pg_stats shows nothing then
                   OR EXISTS (SELECT FROM pg_stats s
                              WHERE s.schemaname = n.nspname AND s.tablename = c.relname
                                AND s.attname = a.attname OFFSET 0)))
    LOOP
      -- PostgreSQL keeps a default and a plain index. For other dependents it would refuse, or read
      -- the whole table under the lock.
        SELECT min(pg_describe_object(d.classid, d.objid, d.objsubid)) INTO obstacle
        FROM pg_attribute a
        JOIN pg_depend d ON d.refclassid = 'pg_class'::regclass
            AND d.refobjid = a.attrelid AND d.refobjsubid = a.attnum
        LEFT JOIN pg_constraint k ON d.classid = 'pg_constraint'::regclass
            AND k.oid = d.objid AND k.contype IN ('p', 'u')
        LEFT JOIN pg_index i ON i.indexrelid =
            CASE WHEN d.classid = 'pg_class'::regclass THEN d.objid ELSE k.conindid END
        WHERE a.attrelid = ANY (tree) AND a.attname = col.attname
          AND NOT (d.classid = 'pg_attrdef'::regclass AND d.deptype = 'a')
          AND (cardinality(tree) = 1 AND i.indisvalid AND i.indexprs IS NULL AND i.indpred IS NULL)
              IS NOT TRUE;
        IF obstacle IS NULL THEN
            BEGIN
                EXECUTE format('ALTER TABLE %1$s ALTER %2$I TYPE %3$s %4$s,
                        ALTER %2$I SET STORAGE %5$s, ALTER %2$I SET COMPRESSION %6$s',
                    of_table, col.attname, col.type_name, col.collate_clause,
                    col.storage, col.compression);
            EXCEPTION WHEN feature_not_supported OR invalid_table_definition OR wrong_object_type
            THEN
                obstacle := format('another object (%s)', SQLERRM);
            END;
        END IF;
        IF obstacle IS NOT NULL THEN
            RAISE WARNING 'pg_stats keeps old values of %.%, because % depends on that column',
                of_table, col.attname, obstacle
                USING ERRCODE = '01OB1', HINT =
    format('as a superuser, or without that object, run SELECT events.outbox_drop_statistics(%L)',
           of_table);
        END IF;
    END LOOP;
END
$$;

SELECT events.outbox_drop_statistics(name::regclass)
FROM unnest(ARRAY[
    'events.outbox_owed', 'events.outbox_scheduled', 'events.outbox_received',
    'events.outbox_attempt', 'events.outbox_minute', 'events.outbox_action']) AS name;

-- A worker's report quotes errors, which can contain users' data.
ALTER TABLE events.outbox_replica ALTER report SET STATISTICS 0;

-- The same for the tables with copies of events: the audit, outbox_discarded, and the tables that
-- admin.CopyTable has made.
SELECT events.outbox_drop_statistics(c.oid)
FROM pg_catalog.pg_class c
WHERE c.relkind IN ('r', 'p') AND NOT c.relispartition AND c.relpersistence <> 't'
  AND (c.relname = 'events'
           AND pg_catalog.obj_description(c.oid, 'pg_class') = 'made by outbox audit create'
       OR ARRAY(SELECT a.attname::text FROM pg_catalog.pg_attribute a WHERE a.attrelid = c.oid)
           @> '{id, event, kept_at, kept_by}');

-- This table comes last, because publishers may have to wait from here until the commit.
SELECT events.outbox_drop_statistics('events.outbox');
