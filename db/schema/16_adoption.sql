-- THE ROWS OF AN ADOPTED TABLE

-- export: adopted-rows
DO $$
BEGIN
    IF NOT (SELECT adopted FROM events.outbox_meta) OR EXISTS (SELECT FROM events.outbox_subscriber)
    THEN
        RETURN;
    END IF;

    -- Events that have used up ten attempts, the default limit, become dead letters.
    UPDATE events.outbox SET next_retry_at = 'infinity'
    WHERE published_at IS NULL AND retry_count >= 10 AND next_retry_at IS DISTINCT FROM 'infinity';
    UPDATE events.outbox_meta SET adopted_up_to = (SELECT max(e.id) FROM events.outbox e)
    WHERE singleton;

    -- Published events show that the service has its own poller. That poller counts as the unnamed
    -- group, so no named group sets published_at while it is registered.
    IF EXISTS (SELECT FROM events.outbox WHERE published_at IS NOT NULL) THEN
        INSERT INTO events.outbox_subscriber (name) VALUES ('own-poller');
        -- A trigger has recorded the poller as a new subscriber. Record its real progress instead.
        DELETE FROM events.outbox_subscription WHERE subscriber = 'own-poller';
        PERFORM events.outbox_record_subscription('own-poller');
    END IF;
END
$$;
