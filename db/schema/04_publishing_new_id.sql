-- NEW IDS, AND THE PUBLIC ID OF AN OVERTAKEN EVENT

-- Returns the sequence of a table's ids, which can have any name in an adopted table. The lookup is
-- slow, so IMMUTABLE moves it into the caller's plan, which a change of the table invalidates.
CREATE FUNCTION events.outbox_sequence(outbox REGCLASS) RETURNS REGCLASS
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    used REGCLASS := pg_get_serial_sequence(outbox::text, 'id');
BEGIN
    IF used IS NULL THEN -- a copied table does not own its sequence
        SELECT to_regclass(split_part(pg_get_expr(d.adbin, outbox), '''', 2)) INTO used
        FROM pg_attrdef d JOIN pg_attribute a ON a.attrelid = d.adrelid AND a.attnum = d.adnum
        WHERE d.adrelid = outbox AND a.attname = 'id';
    END IF;
    RETURN CASE WHEN has_sequence_privilege(used, 'USAGE') THEN used END;
END
$$;

-- Gives an event of this transaction the next id. If its public id may have been looked up, its
-- envelope notes the first id, from which that is derived. It notes the new one too, so that a copy
-- of the payload means nothing. LookupPublicID lists the id in outbox.used_ids, but a rollback to a
-- savepoint undoes that. So any recent read of the namespace counts too.
--
-- The commit fails if the first id cannot be given up: a foreign key refers to it and does not
-- follow it, or it is listed and there is no envelope.
CREATE FUNCTION events.outbox_new_id(old_id BIGINT) RETURNS VOID LANGUAGE plpgsql AS $$
DECLARE
    listed CONSTANT BOOLEAN :=
        strpos(current_setting('outbox.used_ids', true) || ',', ',' || old_id || ',') > 0;
    metadata JSONB;
    used BOOLEAN;
    new_id BIGINT;
    noted_id JSONB;
BEGIN
    SELECT CASE WHEN (listed OR pg_stat_get_xact_numscans(to_regclass('events.outbox_meta')) > 0)
                     AND (o.payload -> 'version')::text ~ '^[1-9][0-9]{0,17}$'
                     AND o.payload -> 'data' IS NOT NULL AND jsonb_typeof(m) = 'object' THEN m END,
           o.xmax <> '0' AND EXISTS ( -- a foreign key locks the row that it refers to
               SELECT FROM pg_constraint k
               WHERE k.confrelid = o.tableoid AND k.confupdtype <> 'c'
                 AND k.connamespace <> 'events'::regnamespace)
    INTO metadata, used
    FROM events.outbox o, COALESCE(NULLIF(o.payload -> 'metadata', 'null'), '{}') m
    WHERE o.id = old_id;
    IF used OR listed AND metadata IS NULL THEN
        RAISE serialization_failure USING MESSAGE = format(
            'event %s needs a new id, because a later event of its aggregate has committed '
                || 'first, but the transaction has used its id: retry the transaction, '
                || 'or lock the aggregate before you publish', old_id);
    END IF;
    UPDATE events.outbox o SET id = DEFAULT, payload = COALESCE(jsonb_set(o.payload, '{metadata}',
        metadata || jsonb_build_object('renumbered', jsonb_build_object(
            'from', CASE WHEN metadata #> '{renumbered,to}' = to_jsonb(old_id)
                         THEN metadata #> '{renumbered,from}' ELSE to_jsonb(old_id) END,
            'to', currval(events.outbox_sequence('events.outbox'))))), o.payload)
    WHERE o.id = old_id
    RETURNING o.id, o.payload #> '{metadata,renumbered,to}' INTO new_id, noted_id;
    -- Columns are computed in their order, and an adopted table can have the id after the payload.
    IF metadata IS NOT NULL AND noted_id <> to_jsonb(new_id) THEN
        UPDATE events.outbox o
        SET payload = jsonb_set(o.payload, '{metadata,renumbered,to}', to_jsonb(new_id))
        WHERE o.id = new_id;
    END IF;
END
$$;
