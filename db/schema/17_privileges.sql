-- PRIVILEGES
--
-- db/roles.sql lists the grants for each job. A role can also have privileges already, on an
-- adopted table or through ALTER DEFAULT PRIVILEGES. This block grants such a role the related
-- privileges, once, at installation.
DO $$
DECLARE
    readers_functions CONSTANT TEXT := 'EXECUTE ON FUNCTION events.outbox_ranges, '
        || 'events.outbox_bit, events.outbox_checkpoint, events.outbox_backlog, '
        || 'events.outbox_failed, events.outbox_stop';
    workers_functions CONSTANT TEXT := 'EXECUTE ON FUNCTION events.outbox_blockers, '
        || 'events.outbox_scan, events.outbox_advance, events.outbox_fence';
    schedulers_functions CONSTANT TEXT := 'EXECUTE ON FUNCTION
        events.cancel(TEXT), events.outbox_envelope,
        events.schedule(TEXT, TIMESTAMPTZ, TEXT, TEXT, TEXT, JSONB, INT, TEXT, TEXT, TEXT),
        events.schedule(TEXT, TIMESTAMPTZ, TEXT, ANYELEMENT, TEXT, JSONB, INT, TEXT, TEXT, TEXT),
        events.schedule(TEXT, TIMESTAMPTZ, ANYCOMPATIBLE, TEXT, TEXT, JSONB, INT, TEXT, TEXT, TEXT,
            JSONB),
        events.schedule(TEXT, TIMESTAMPTZ, ANYCOMPATIBLE, ANYELEMENT, TEXT, JSONB, INT, TEXT, TEXT,
            TEXT, JSONB)';
    statement TEXT;
BEGIN
    FOR statement IN
        SELECT format('GRANT %s TO %s%s', privilege,
                      CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END,
                      CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END)
        FROM (VALUES
            -- A role may do with scheduled events what it may do with events.
            ('events.outbox', '{SELECT}', ARRAY['SELECT ON events.outbox_scheduled']),
            ('events.outbox', '{TRUNCATE}', ARRAY['TRUNCATE ON events.outbox_scheduled']),
            ('events.outbox', '{INSERT}', ARRAY[
                schedulers_functions,
                'EXECUTE ON FUNCTION events.outbox_take_turns',
                'SELECT (key), INSERT, UPDATE, DELETE ON events.outbox_scheduled']),
            -- A role that reads subscribers may read their progress.
            ('events.outbox_subscriber', '{SELECT}', ARRAY[
                readers_functions,
                'SELECT ON events.outbox_failures',
                'EXECUTE ON FUNCTION events.outbox_unmarked']),
            -- A role that registers subscribers is a worker.
            ('events.outbox_subscriber', '{INSERT}', ARRAY[
                workers_functions,
                'EXECUTE ON FUNCTION events.outbox_settle, events.outbox_move_due',
                'EXECUTE ON FUNCTION events.outbox_record_endpoint',
                'UPDATE, DELETE ON events.outbox_subscriber',
                'UPDATE (subscriber) ON events.outbox_receipt, events.outbox_attempt',
                'SELECT ON events.outbox_action']),
            -- Both workers and operators change subscriptions.
            ('events.outbox_subscriber', '{INSERT, UPDATE}', ARRAY[
                'UPDATE, DELETE ON events.outbox_period',
                'INSERT, DELETE ON events.outbox_subscription'])
        ) rule (relation, has, gets)
        CROSS JOIN unnest(rule.gets) AS privilege
        JOIN pg_catalog.pg_class c ON c.oid = rule.relation::regclass
        LEFT JOIN pg_catalog.pg_attribute p ON p.attrelid = c.oid AND p.attname = 'payload'
        JOIN aclexplode(COALESCE(c.relacl, acldefault('r', c.relowner)) || p.attacl) a
            ON a.privilege_type = ANY (rule.has::text[])
        WHERE pg_get_userbyid(a.grantee) <> current_user
          -- Under row-level security a role gets only functions, as other tables have no policy.
          AND (NOT c.relrowsecurity OR privilege LIKE 'EXECUTE%')
    LOOP
        EXECUTE statement;
    END LOOP;

    -- PostgreSQL's predefined roles cover all tables, but no functions.
    IF EXISTS (SELECT FROM pg_catalog.pg_auth_members WHERE roleid = 'pg_read_all_data'::regrole)
    THEN
        EXECUTE format('GRANT %s TO pg_read_all_data', readers_functions);
    END IF;
    IF EXISTS (SELECT FROM pg_catalog.pg_auth_members WHERE roleid = 'pg_write_all_data'::regrole)
    THEN
        EXECUTE format('GRANT %s TO pg_write_all_data', workers_functions);
        GRANT EXECUTE ON FUNCTION events.outbox_record_endpoint, events.outbox_take_turns
            TO pg_write_all_data;
        -- outbox_move_due runs as the owner, so respect a database that restricts new functions.
        IF has_function_privilege('public', 'events.outbox_close_gate()', 'EXECUTE') THEN
            GRANT EXECUTE ON FUNCTION events.outbox_move_due TO pg_write_all_data;
        END IF;
    END IF;
END
$$;
