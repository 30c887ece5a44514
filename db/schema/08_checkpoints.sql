-- CHECKPOINTS
--
-- A checkpoint, outbox_subscriber.unread, has the ids at which a subscriber can still have unmarked
-- events. A starting worker, `outbox run --once` and `outbox status` read only those ids. A group's
-- leader advances the checkpoints every five seconds while there are events, and each worker does
-- so when it stops.
--
-- A checkpoint is only a hint, because a restore can reuse ids. A worker reads the whole table if:
--   - The anchor, which is the newest event at the time, was deleted, or its id now belongs to a
--     different event. The archive deletes that event last, when little is left to read.
--   - At startup, the id sequence is below the anchor, or a spot check finds an undelivered event
--     outside the checkpoint. The check covers the first 5,000 events without published_at, and a
--     sample of the others. The worker logs checkpoints_forgotten, and resets all checkpoints.
--   - `outbox migrate up` has repaired the sequence or outbox_mark.

-- Returns a subscriber's checkpoint, or all ids if the anchor is no longer valid.
CREATE FUNCTION events.outbox_checkpoint(subscriber_name TEXT) RETURNS INT8MULTIRANGE
LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    RETURN COALESCE((
        SELECT s.unread FROM events.outbox_subscriber s
        WHERE s.name = subscriber_name
          AND s.anchor_at = (SELECT e.occurred_at FROM events.outbox e
                             WHERE e.id = ANY (ARRAY[s.anchor_id]) ORDER BY e.id LIMIT 1)
    ), '{(,)}');
END
$$;

-- Searches `ids` in ascending order for the events that a subscriber has not marked. It stops after
-- about `most` rows, and returns the id that it has reached, or NULL at the end. For a row reader
-- or no subscriber, it ignores published events, and those whose row shows a dead letter.
--
-- After a backlog, outbox_unpublished_idx has many pages and few rows. With the usual
-- random_page_cost, the planner would prefer outbox_pkey, which reads every event.
-- rule:pending
CREATE FUNCTION events.outbox_scan(
    subscriber_name TEXT, ids INT8MULTIRANGE, only_unpublished BOOLEAN, most INTEGER,
    OUT unmarked BIGINT[], OUT reached BIGINT)
LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan SET random_page_cost = 0
AS $$
DECLARE
    block_cost CONSTANT INTEGER := 32;
        -- in rows, for finding a block; four times as much for reading it
    named BOOLEAN;
    since TIMESTAMPTZ;
    from_id BIGINT;
    to_id BIGINT;
    bits BIT(1024);
    scanned INTEGER;
    lacking BIGINT[];
BEGIN
    SELECT s.since < 'infinity', s.since INTO named, since FROM events.outbox_subscriber s
    WHERE s.name = subscriber_name;
    unmarked := '{}';
    IF only_unpublished OR named IS NOT TRUE THEN
        SELECT CASE WHEN count(*) = most THEN max(page.id) END,
               COALESCE(array_agg(page.id) FILTER (
                   WHERE (named OR page.next_retry_at IS DISTINCT FROM 'infinity')
                     AND NOT EXISTS (SELECT FROM events.outbox_bit(subscriber_name, page.id))),
                   '{}')
        INTO reached, unmarked
        FROM (SELECT e.id, e.next_retry_at
              FROM events.outbox_ranges(ids) r,
                   LATERAL (SELECT u.id, u.next_retry_at FROM events.outbox u
                            WHERE u.published_at IS NULL AND u.id BETWEEN r.first_id AND r.last_id
                            ORDER BY u.id OFFSET 0) e
              LIMIT most) page;
        RETURN;
    END IF;

    FOR from_id, to_id IN SELECT r.first_id, r.last_id FROM events.outbox_ranges(ids) r LOOP
        LOOP
            SELECT e.id INTO from_id FROM events.outbox e
            WHERE e.id BETWEEN from_id AND to_id ORDER BY e.id LIMIT 1;
            EXIT WHEN NOT FOUND;
            reached := LEAST(from_id | 1023, to_id);
            bits := COALESCE((SELECT m.bits FROM events.outbox_mark m
                              WHERE m.subscriber = subscriber_name AND m.block = from_id >> 10),
                             0::bit(1024));
            most := most - block_cost;
            IF bit_count(bits) < 1024 THEN
                SELECT count(*),
                       array_agg(page.id) FILTER (WHERE get_bit(bits, (page.id & 1023)::int) = 0)
                INTO scanned, lacking
                FROM (SELECT e.id FROM events.outbox e
                      WHERE e.id BETWEEN from_id AND reached ORDER BY e.id OFFSET 0) page;
                IF lacking IS NOT NULL AND since > '-infinity' THEN
                    -- only this reads the table, and not just its index
                    lacking := ARRAY(SELECT e.id FROM events.outbox e
                                     WHERE e.id BETWEEN from_id AND reached
                                       AND COALESCE(e.published_at, 'infinity') >= since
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

-- Runs outbox_scan once, and removes the ids without an unmarked event from the checkpoint. The
-- caller guarantees that no late commit can appear up to to_id. `reached` is where the scan ended,
-- or NULL at to_id. `advanced` says whether the checkpoint has become smaller.
--
-- The checkpoint keeps all ids above its anchor, because a restored sequence continues from the
-- newest event. Nothing is written if another session has changed or locked the checkpoint.
--
-- No worker calls this function, but `outbox migrate roles` of schema 29 grants it. See the query
-- ScanUnmarked.
CREATE FUNCTION events.outbox_advance(
    subscriber_name TEXT, from_id BIGINT, to_id BIGINT, only_unpublished BOOLEAN, most INTEGER,
    OUT reached BIGINT, OUT advanced BOOLEAN)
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
    FROM events.outbox_scan(subscriber_name,
                            stored.checkpoint * int8multirange(int8range(from_id, to_id, '[]')),
                            only_unpublished, most) s;

    SELECT e.id, e.occurred_at INTO anchor
    FROM events.outbox e
    WHERE e.id BETWEEN from_id AND COALESCE(reached, to_id) ORDER BY e.id DESC LIMIT 1;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    SELECT stored.checkpoint
        - (int8multirange(int8range(NULLIF(from_id, -9223372036854775806), anchor.id, '[]'))
           - COALESCE(range_agg(b.ids), '{}'))
    INTO remaining
    FROM (SELECT int8range(min(u.id), max(u.id), '[]') AS ids
          FROM unnest(unmarked) u (id) GROUP BY u.id >> 10) b;
    IF (SELECT count(*) FROM unnest(remaining))
        > GREATEST(most_ranges, (SELECT count(*) FROM unnest(stored.checkpoint)))
    THEN
        remaining := stored.checkpoint;
    END IF;
    IF stored.checkpoint <> '{(,)}' AND stored.anchor_id >= anchor.id THEN
        IF remaining = stored.checkpoint THEN
            RETURN;
        END IF;
        SELECT s.anchor_id AS id, s.anchor_at AS occurred_at INTO anchor
        FROM events.outbox_subscriber s WHERE s.name = subscriber_name;
    END IF;

    UPDATE events.outbox_subscriber s
    SET unread = remaining, anchor_id = anchor.id, anchor_at = anchor.occurred_at
    WHERE s.name = (SELECT l.name FROM events.outbox_subscriber l
                    WHERE l.name = subscriber_name AND l.unread = stored.unread
                      AND l.anchor_id IS NOT DISTINCT FROM stored.anchor_id
                    FOR NO KEY UPDATE SKIP LOCKED);
    advanced := FOUND AND remaining <> stored.checkpoint;
END
$$;
