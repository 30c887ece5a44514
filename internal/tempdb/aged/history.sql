DO $$
DECLARE
    total CONSTANT BIGINT := :events;
    -- Archiving has left this many old events, one per thousand ids.
    kept CONSTANT BIGINT := total / 500;
    drawn CONSTANT BIGINT := total * 10 / 7;
    base CONSTANT BIGINT := 1::bigint << 40;
    recent CONSTANT BIGINT := base + 1000 * (kept + 1);
    payload CONSTANT JSONB := '{"version": 1, "data": "xxxxxxxxxxxxxxxxxx"}';
    indexes TEXT;
    definitions TEXT;
BEGIN
    SET LOCAL jit = off;
    SET LOCAL maintenance_work_mem = '256MB';
    SET LOCAL work_mem = '64MB';

    -- Building the secondary indexes afterwards is quicker.
    SELECT string_agg(indexrelid::regclass::text, ', '), string_agg(pg_get_indexdef(indexrelid), '; ') INTO indexes, definitions
    FROM pg_catalog.pg_index WHERE indrelid = 'events.outbox'::regclass AND NOT indisprimary;
    EXECUTE 'DROP INDEX ' || indexes;
    ALTER TABLE events.outbox DISABLE TRIGGER outbox_notify; -- Its deferred calls would forbid that.

    -- The dead letters from the time when the unnamed group had one subscriber.
    INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, occurred_at, retry_count, last_error, next_retry_at)
    SELECT base + 7 * n, 'order', md5('first ' || n)::uuid, 'order.placed', payload, now() - interval '900 days', 10, '422', 'infinity'
    FROM generate_series(1, 100) n
    WHERE :subscribers <> '[]';

    INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, occurred_at, published_at)
    SELECT base + 1000 * n, 'order', md5('kept ' || n)::uuid, 'order.placed', payload, t.at, t.at
    FROM generate_series(1, kept) n, LATERAL (SELECT now() - interval '800 days' + interval '770 days' * n / kept AS at) t;

    INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload, occurred_at, published_at)
    SELECT recent + n + ((n - 1) * 10 / drawn << 32), 'order', lpad(to_hex(n / 10), 32, '0')::uuid,
           CASE WHEN n % 200 = 0 THEN 'debug.traced' WHEN n % 2 = 0 THEN 'order.paid' ELSE 'order.placed' END, payload, t.at, t.at
    FROM (SELECT generate_series(1, drawn) AS n) ids, LATERAL (SELECT now() - interval '29 days' + interval '28 days' * n / drawn AS at) t
    WHERE (hashint8(n) & 1023) >= 307;

    EXECUTE definitions;
    ALTER TABLE events.outbox ENABLE TRIGGER outbox_notify;
    PERFORM setval(pg_get_serial_sequence('events.outbox', 'id'), max(id)) FROM events.outbox;

    INSERT INTO events.outbox_subscriber (name, group_name, types, patterns, since)
    SELECT concat(NULLIF(s."Group", '') || '/', s."Name"), s."Group", ARRAY[s."Type"], ARRAY[replace(s."Type", '*', '%')],
           CASE s."Group" WHEN '' THEN 'infinity' ELSE '-infinity' END::timestamptz
    FROM jsonb_to_recordset(:subscribers) AS s ("Group" TEXT, "Name" TEXT, "Type" TEXT);
    IF NOT FOUND THEN
        RETURN;
    END IF;

    INSERT INTO events.outbox_group (name, number)
    SELECT s.group_name, row_number() OVER (ORDER BY s.group_name) FROM events.outbox_subscriber s WHERE s.group_name <> '' GROUP BY s.group_name;

    -- The unnamed group gets no marks for dead letters that are stored in events.outbox itself.
    WITH blocks AS MATERIALIZED (
        SELECT e.id >> 10 AS block, e.published_at IS NULL AS dead, bit_or(set_bit(0::bit(1024), (e.id & 1023)::int, 1)) AS bits
        FROM events.outbox e GROUP BY 1, 2)
    INSERT INTO events.outbox_mark (subscriber, block, bits)
    SELECT s.name, b.block, bit_or(b.bits) FROM blocks b JOIN events.outbox_subscriber s ON s.group_name <> '' OR NOT b.dead
    GROUP BY 1, 2 ORDER BY 2, 1;

    INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
    SELECT e.id, w.names[1 + e.id / 1000 % cardinality(w.names)], e.aggregate_type, e.aggregate_id, false, 10, '422', 'infinity'
    FROM events.outbox e, (SELECT array_agg(s.name ORDER BY s.name) AS names FROM events.outbox_subscriber s WHERE 'order.placed' LIKE ANY (s.patterns)) w
    WHERE e.id < recent AND e.published_at IS NOT NULL AND w.names IS NOT NULL;

    INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
    SELECT e.id, '', e.aggregate_type, e.aggregate_id, false, 10, 'no subscriber for event type "debug.traced" in this worker', 'infinity'
    FROM events.outbox e
    WHERE e.event_type = 'debug.traced' AND NOT EXISTS (SELECT FROM events.outbox_subscriber s WHERE 'debug.traced' LIKE ANY (s.patterns));
END
$$;
