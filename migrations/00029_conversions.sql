-- Converts three kinds of state that only workers of schema 26 and earlier wrote. Those workers
-- must have stopped. Each conversion reads events only if it has work, and can be repeated.
--
-- Workers of schema 28 can keep running. They still use outbox_delivery, outbox_advance,
-- moved_types and moved_except, so those stay.

-- +goose Up
SET LOCAL lock_timeout = '1s';

-- A deploy changes the subscribers under this lock, "rost".
-- +goose StatementBegin
DO $$
BEGIN
    PERFORM pg_advisory_xact_lock(x'726f7374'::int, 0);
END
$$;
-- +goose StatementEnd

-- 1. If an event failed for only some subscribers, schema 10 kept the failure in the event's row,
-- and listed the subscribers that had succeeded or failed permanently in outbox_delivery. Each of
-- those gets its bit, and a permanent failure becomes an owed row. The event's row keeps the
-- failure for the other subscribers, whose names are not stored.
--
-- The subscribers are registered as missing. If they were active, a takeover would give the row's
-- failure to them alone, and take the others for newcomers.
-- +goose StatementBegin
DO $$
BEGIN
    -- A worker that records its types has converted all that concerns it.
    IF NOT EXISTS (SELECT FROM events.outbox_delivery)
       OR EXISTS (SELECT FROM events.outbox_subscriber WHERE types IS NOT NULL)
    THEN
        RETURN;
    END IF;

    WITH
    -- last_error has a part "subscriber: error" for each failure of the last attempt. If all of
    -- those were permanent, no other subscriber lacks the event: its failure is `accounted` for.
    failed AS MATERIALIZED (
        SELECT e.id, e.aggregate_type, e.aggregate_id, e.retry_count, e.last_error, e.next_retry_at,
               (SELECT bool_and(EXISTS (
                    SELECT FROM events.outbox_delivery d
                    WHERE d.outbox_id = e.id AND d.dead
                      AND starts_with(part, d.subscriber || ': ')))
                FROM string_to_table(e.last_error, '; ') part
                WHERE strpos(part, ': ') > 0) AS accounted
        FROM events.outbox e
        WHERE e.published_at IS NULL AND e.next_retry_at IS NOT NULL
          AND e.id IN (SELECT d.outbox_id FROM events.outbox_delivery d)
    ),
    delivery AS MATERIALIZED (
        SELECT f.*, d.subscriber, d.dead
        FROM failed f JOIN events.outbox_delivery d ON d.outbox_id = f.id
        WHERE NOT EXISTS (SELECT FROM events.outbox_bit(d.subscriber, f.id))
    ),
    registered AS (
        INSERT INTO events.outbox_subscriber (name, since, missing_since)
        SELECT DISTINCT d.subscriber, now(), now() FROM delivery d
        ON CONFLICT (name) DO NOTHING
    ),
    marked AS (
        INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
        SELECT d.subscriber, d.id >> 10, bit_or(set_bit(0::bit(1024), (d.id & 1023)::int, 1))
        FROM delivery d GROUP BY 1, 2
        ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits | EXCLUDED.bits
    ),
    -- An accounted failure has a finite time if an operator has retried the dead letter.
    owed AS (
        INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward,
                                        retry_count, last_error, next_retry_at)
        SELECT d.id, d.subscriber, d.aggregate_type, d.aggregate_id, false,
               GREATEST(d.retry_count, 10), d.last_error,
               CASE WHEN d.accounted THEN d.next_retry_at ELSE 'infinity' END
        FROM delivery d WHERE d.dead
        ON CONFLICT (outbox_id, subscriber) DO NOTHING
    )
    UPDATE events.outbox e SET next_retry_at = NULL
    WHERE e.id IN (SELECT f.id FROM failed f WHERE f.accounted);
END
$$;
-- +goose StatementEnd

-- 2. Schemas 18 to 25 kept a dropped type in `patterns` until a scan had turned the subscriber's
-- backlog of that type into dead letters. This finishes such a scan. The backlog has the pending
-- events, and those that an onward row stands for. Workers recognise the dead letters by their
-- error, and deliver them if the type returns.
-- +goose StatementBegin
DO $$
DECLARE
    s RECORD;
BEGIN
    FOR s IN
        SELECT u.name, u.since, u.withheld, u.patterns, t.narrowed
        FROM events.outbox_subscriber u,
             LATERAL (SELECT ARRAY(
                 SELECT replace(regexp_replace(name, E'([\\\\%_])', E'\\\\\\1', 'g'), '*', '%')
                 FROM unnest(u.types) name) AS narrowed) t
        WHERE u.types IS NOT NULL AND u.patterns <> t.narrowed
        ORDER BY u.name FOR NO KEY UPDATE OF u
    LOOP
        WITH backlog AS MATERIALIZED (
            SELECT e.id, e.aggregate_type, e.aggregate_id FROM events.outbox e
            WHERE e.event_type LIKE ANY (s.patterns) AND NOT e.event_type LIKE ANY (s.narrowed)
              AND (COALESCE(e.published_at, 'infinity') >= s.since
                   AND NOT EXISTS (SELECT FROM events.outbox_bit(s.name, e.id))
                   OR (e.next_retry_at IS NULL OR NOT e.id <@ s.withheld)
                   AND EXISTS (SELECT FROM events.outbox_owed w
                               WHERE w.aggregate_type = e.aggregate_type
                                 AND w.aggregate_id = e.aggregate_id AND w.subscriber = s.name
                                 AND w.outbox_id <= e.id AND w.onward
                                 AND w.next_retry_at < 'infinity'))
            FOR KEY SHARE OF e
        ),
        -- An onward row of a dropped type stays, with an error, so that its expansion keeps it.
        owed AS (
            INSERT INTO events.outbox_owed AS w (
                outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count,
                last_error, next_retry_at)
            SELECT b.id, s.name, b.aggregate_type, b.aggregate_id, false, 10,
                   'the subscriber lacked this event when it stopped subscribing to the type; '
                       || 'the event comes when it subscribes again',
                   'infinity'
            FROM backlog b
            ON CONFLICT (outbox_id, subscriber) DO UPDATE SET last_error = EXCLUDED.last_error
            WHERE w.onward AND w.last_error IS NULL
        )
        INSERT INTO events.outbox_mark AS m (subscriber, block, bits)
        SELECT s.name, b.id >> 10, bit_or(set_bit(0::bit(1024), (b.id & 1023)::int, 1))
        FROM backlog b GROUP BY 2 ORDER BY 2
        ON CONFLICT (subscriber, block) DO UPDATE SET bits = m.bits | EXCLUDED.bits;

        UPDATE events.outbox_subscriber u SET patterns = s.narrowed WHERE u.name = s.name;
    END LOOP;
END
$$;
-- +goose StatementEnd

-- 3. Schema 26 kept one set of the types that had moved to or from a subscriber. Two subscribers of
-- a group get links to each other for the types that both sets have, apart from those that have a
-- link already. A worker drops a link whose holder lacks the types, or whose peer has them.
WITH
moved AS MATERIALIZED (
    SELECT s.name, s.group_name, s.moved_except, t.name AS type,
           replace(regexp_replace(t.name, E'([\\\\%_])', E'\\\\\\1', 'g'), '*', '%') AS pattern
    FROM events.outbox_subscriber s, unnest(s.moved_types) t (name)
),
shared AS (
    SELECT holder.name,
           CASE peer.group_name
               WHEN '' THEN peer.name
               ELSE substr(peer.name, length(peer.group_name) + 2)
           END AS peer,
           array_agg(DISTINCT CASE WHEN holder.type LIKE peer.pattern
                                   THEN holder.type ELSE peer.type END) AS types,
           holder.moved_except || peer.moved_except AS exceptions
    FROM moved holder
    JOIN moved peer ON peer.group_name = holder.group_name AND peer.name <> holder.name
     AND (holder.type LIKE peer.pattern OR peer.type LIKE holder.pattern)
    GROUP BY 1, 2, 4
)
UPDATE events.outbox_subscriber s
SET links = s.links || COALESCE((
        SELECT jsonb_agg(jsonb_build_object('Peer', p.peer, 'Moved', true, 'Types',
            jsonb_build_object('Include', p.types, 'Exclude', p.exceptions || linked.types))
            ORDER BY p.peer)
        FROM shared p,
             (SELECT ARRAY(SELECT jsonb_array_elements_text(link -> 'Types' -> 'Include')
                           FROM jsonb_array_elements(s.links) link
                           WHERE link -> 'Moved' = 'true') AS types) linked
        WHERE p.name = s.name AND NOT p.types <@ linked.types), '[]'),
    moved_types = '{}',
    moved_except = '{}'
WHERE s.moved_types <> '{}' OR s.moved_except <> '{}';

CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 29';

-- +goose Down
-- Schema 28 can read all converted state.
CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER
LANGUAGE sql STABLE PARALLEL SAFE
AS 'SELECT 28';
