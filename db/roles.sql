-- The minimum privileges for each job. To create the roles, and for the grants that optional
-- features add, see https://github.com/outbox/outbox/blob/main/docs/roles.md
--
-- Run this script as the owner of the schema events, after the migrations:
--
--   outbox migrate roles | psql -1 -v ON_ERROR_STOP=1 -f - "$DATABASE_URL"
--
-- It is safe to repeat. Replace the roles' names if yours differ, and leave out the section of a
-- role that you do not have.

-- PUBLISHER
GRANT USAGE ON SCHEMA events TO outbox_publisher;
-- The id's sequence can have any name. The fallback serves a copied table, which does not own its
-- sequence. If your table's id is an identity column, you can omit this grant.
DO $$
BEGIN
    EXECUTE format('GRANT USAGE ON SEQUENCE %s TO outbox_publisher',
        COALESCE(pg_get_serial_sequence('events.outbox', 'id'), 'events.outbox_id_seq'));
END
$$;
-- Keep the column list. A publisher that sets its own id can break the order of events, and a
-- publisher that sets published_at can prevent delivery.
GRANT INSERT (aggregate_type, aggregate_id, event_type, payload, occurred_at),
    SELECT (id, occurred_at) ON events.outbox TO outbox_publisher;
GRANT EXECUTE ON FUNCTION events.aggregate_id(TEXT, TEXT), events.aggregate_id(TEXT, ANYELEMENT),
    events.publish(TEXT, TEXT, TEXT, JSONB, INT, TEXT, TEXT, TEXT),
    events.publish(TEXT, ANYELEMENT, TEXT, JSONB, INT, TEXT, TEXT, TEXT) TO outbox_publisher;
-- For PublishWithoutTransaction and `outbox publish`:
GRANT EXECUTE ON FUNCTION events.outbox_take_turns TO outbox_publisher;
GRANT SELECT (key), INSERT, UPDATE, DELETE ON events.outbox_scheduled TO outbox_publisher;
GRANT EXECUTE ON FUNCTION events.cancel,
    events.schedule(TEXT, TIMESTAMPTZ, TEXT, TEXT, TEXT, JSONB, INT, TEXT, TEXT, TEXT),
    events.schedule(TEXT, TIMESTAMPTZ, TEXT, ANYELEMENT, TEXT, JSONB, INT, TEXT, TEXT, TEXT)
    TO outbox_publisher;
-- For calls with the arguments attributes or lock_aggregate:
GRANT EXECUTE ON FUNCTION events.outbox_envelope,
    events.publish(ANYCOMPATIBLE, TEXT, TEXT, JSONB, INT, TEXT, TEXT, TEXT, JSONB, BOOLEAN),
    events.publish(ANYCOMPATIBLE, ANYELEMENT, TEXT, JSONB, INT, TEXT, TEXT, TEXT, JSONB, BOOLEAN),
    events.schedule(TEXT, TIMESTAMPTZ, ANYCOMPATIBLE, TEXT, TEXT, JSONB, INT, TEXT, TEXT, TEXT,
        JSONB),
    events.schedule(TEXT, TIMESTAMPTZ, ANYCOMPATIBLE, ANYELEMENT, TEXT, JSONB, INT, TEXT, TEXT,
        TEXT, JSONB)
    TO outbox_publisher;

-- WORKER
-- The archive and the audit need further grants: see the page above.
GRANT USAGE ON SCHEMA events TO outbox_worker;
GRANT SELECT, UPDATE (published_at, retry_count, last_error, next_retry_at) ON events.outbox
    TO outbox_worker;
GRANT SELECT, INSERT, UPDATE, DELETE ON events.outbox_owed, events.outbox_mark,
    events.outbox_minute, events.outbox_type TO outbox_worker;
GRANT SELECT, INSERT, UPDATE, DELETE ON events.outbox_period, events.outbox_replica,
    events.outbox_stopped, events.outbox_hold TO outbox_worker;
GRANT SELECT, DELETE ON events.outbox_receipt, events.outbox_received TO outbox_worker;
GRANT SELECT, INSERT, UPDATE ON events.outbox_subscriber, events.outbox_group TO outbox_worker;
GRANT SELECT, INSERT ON events.outbox_attempt TO outbox_worker;
GRANT SELECT, INSERT, DELETE ON events.outbox_subscription TO outbox_worker;
GRANT DELETE ON events.outbox_subscriber TO outbox_worker;
GRANT UPDATE (subscriber) ON events.outbox_receipt, events.outbox_attempt TO outbox_worker;
GRANT SELECT ON events.outbox_meta, events.outbox_failures, events.outbox_action,
    events.outbox_scheduled TO outbox_worker;
DO $$
BEGIN
    EXECUTE format('GRANT SELECT ON SEQUENCE %s TO outbox_worker',
        COALESCE(pg_get_serial_sequence('events.outbox', 'id'), 'events.outbox_id_seq'));
END
$$;
GRANT EXECUTE ON FUNCTION events.outbox_schema_version(), events.outbox_notify_mode(),
    events.outbox_close_gate(), events.outbox_unmarked, events.outbox_settle,
    events.outbox_move_due, events.outbox_ranges, events.outbox_bit, events.outbox_blockers,
    events.outbox_checkpoint, events.outbox_scan, events.outbox_fence,
    events.outbox_backlog, events.outbox_failed, events.outbox_record_endpoint,
    events.outbox_stop, events.outbox_complete TO outbox_worker;

-- OPERATOR
GRANT USAGE ON SCHEMA events TO outbox_operator;
GRANT SELECT, DELETE, UPDATE (retry_count, next_retry_at) ON events.outbox TO outbox_operator;
GRANT SELECT, INSERT, UPDATE, DELETE ON events.outbox_owed, events.outbox_group,
    events.outbox_stopped, events.outbox_hold TO outbox_operator;
GRANT SELECT, INSERT, UPDATE ON events.outbox_mark TO outbox_operator;
GRANT SELECT, UPDATE, DELETE ON events.outbox_subscriber, events.outbox_receipt,
    events.outbox_period TO outbox_operator;
GRANT SELECT, INSERT ON events.outbox_action, events.outbox_discarded TO outbox_operator;
GRANT SELECT ON events.outbox_attempt, events.outbox_minute, events.outbox_type, events.outbox_meta,
    events.outbox_failures, events.outbox_replica TO outbox_operator;
GRANT SELECT, INSERT, DELETE ON events.outbox_subscription TO outbox_operator;
GRANT SELECT, DELETE ON events.outbox_scheduled TO outbox_operator;
-- This lets a renamed subscriber keep its history of failed attempts.
GRANT UPDATE (subscriber) ON events.outbox_attempt TO outbox_operator;
GRANT EXECUTE ON FUNCTION events.outbox_schema_version(), events.outbox_notify_mode(),
    events.outbox_unmarked, events.outbox_ranges, events.outbox_bit, events.outbox_checkpoint,
    events.outbox_backlog, events.outbox_failed, events.outbox_stop TO outbox_operator;
-- For `outbox migrate status`. The table does not exist if another tool manages your migrations.
DO $$
BEGIN
    IF to_regclass('events.outbox_migrations') IS NOT NULL THEN
        GRANT SELECT ON events.outbox_migrations TO outbox_operator;
    END IF;
END
$$;

-- The migration grants this, but a restore without privileges loses it.
GRANT SELECT ON events.outbox_home TO PUBLIC;

-- VIEWER
GRANT USAGE ON SCHEMA events TO outbox_viewer;
GRANT SELECT ON events.outbox, events.outbox_owed, events.outbox_subscriber, events.outbox_meta,
    events.outbox_failures, events.outbox_mark, events.outbox_group, events.outbox_scheduled,
    events.outbox_period, events.outbox_attempt, events.outbox_minute, events.outbox_type,
    events.outbox_action, events.outbox_replica, events.outbox_subscription,
    events.outbox_stopped, events.outbox_hold TO outbox_viewer;
GRANT EXECUTE ON FUNCTION events.outbox_schema_version(), events.outbox_notify_mode(),
    events.outbox_ranges, events.outbox_bit, events.outbox_checkpoint, events.outbox_backlog,
    events.outbox_failed, events.outbox_stop TO outbox_viewer;
