package migrations

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// A guard is a statement that only reads, and fails if a rollback would lose something. Its advice
// is part of the message, because goose does not print hints.

// protectVersion is the step that stores the declaration of `outbox protect`.
const protectVersion = 27

// refuseProtected guards exported SQL. [Down] only warns, but other tools would hide a warning.
// It lets production take back the record that its migration or worker has made, as step 29 does.
const refuseProtected = `DO $$
BEGIN
    IF events.outbox_schema_version() >= 29 THEN
        IF EXISTS (SELECT FROM events.outbox_meta
                   WHERE production_endpoint = current_setting('neon.endpoint_id', true))
           AND NOT EXISTS (SELECT FROM events.outbox_endpoint WHERE recordable = '')
        THEN
            RETURN;
        END IF;
    END IF;
    IF EXISTS (SELECT FROM events.outbox_meta WHERE production_endpoint IS NOT NULL) THEN
        RAISE EXCEPTION 'this rollback would let copies of production deliver its events. '
            'To accept that, first run outbox protect --off. '
            'In a copy, run outbox reset-copy instead, which deletes its events'
            USING ERRCODE = 'object_in_use';
    END IF;
END
$$;
`

// refuseUnpublished guards the exported first step, whose released file cannot change. It has only
// the events' own rows to go by.
const refuseUnpublished = `DO $$ BEGIN
    IF NOT (SELECT adopted FROM events.outbox_meta)
       AND EXISTS (SELECT FROM events.outbox WHERE published_at IS NULL) THEN
        RAISE EXCEPTION 'this rollback would delete undelivered events or dead letters. To accept '
            'that, first truncate events.outbox' USING ERRCODE = 'object_in_use';
    END IF;
END $$;
`

// lacksPublishedEvent is the condition that the subscriber s has yet to mark a published event.
//
// rule:pending
const lacksPublishedEvent = `EXISTS (
          SELECT FROM events.outbox e
          LEFT JOIN events.outbox_mark m ON m.subscriber = s.name AND m.block = e.id >> 10
          WHERE e.published_at >= s.since AND e.event_type LIKE ANY (s.patterns)
            AND get_bit(m.bits, (e.id & 1023)::int) IS DISTINCT FROM 1)`

// refuseUndelivered fails if anybody has yet to get an event. Its last two conditions are those of
// events.outbox_keep_owed. The advice has no CASCADE, which could empty a table of the user's.
//
// rule:pending
const refuseUndelivered = `DO $$
BEGIN
    IF EXISTS (SELECT FROM events.outbox WHERE published_at IS NULL)
       OR EXISTS (SELECT FROM events.outbox_owed)
       OR EXISTS (SELECT FROM events.outbox_scheduled)
       OR EXISTS (SELECT FROM events.outbox e,
                              events.outbox_backlog(e.id, e.event_type, e.published_at))
       OR EXISTS (SELECT FROM events.outbox_subscriber s WHERE ` + lacksPublishedEvent + `)
    THEN
        RAISE EXCEPTION 'this rollback would delete undelivered events, dead letters or scheduled '
            'events: see outbox status. Keep this migration, or let the workers deliver them. '
            'To delete all events instead, first run: TRUNCATE events.outbox, events.outbox_owed, '
            'events.outbox_attempt, events.outbox_scheduled;'
            USING ERRCODE = 'object_in_use';
    END IF;
END
$$;
`

var dropRelations = regexp.MustCompile(`(?m)^ *DROP (?:TABLE|VIEW) (events\.[^;]*);`)

// refuseDependents returns a guard against the user's views and foreign keys that depend on a table
// or view which the steps drop. PostgreSQL refuses that too, but only in the step's turn.
func refuseDependents(steps []source) string {
	var dropped []string
	for _, step := range steps {
		for _, found := range dropRelations.FindAllStringSubmatch(step.down, -1) {
			dropped = append(dropped, "\n        "+found[1])
		}
	}
	return fmt.Sprintf(`DO $$
DECLARE
    dropped OID[] := ARRAY(SELECT pg_catalog.to_regclass(name) FROM unnest('{%s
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
        RAISE EXCEPTION 'first drop your views and foreign keys that depend on the outbox: %%', names
            USING ERRCODE = 'dependent_objects_still_exist';
    END IF;
END
$$;
`, strings.Join(dropped, ","))
}

// guardsOf returns the guards of all steps, as goose statements. A Down whose steps commit one by
// one begins with them, so that a refusal changes nothing.
func guardsOf(steps []source) string {
	guards := enclose(refuseDependents(steps))
	for _, step := range slices.Backward(steps) {
		for _, s := range splitStatements(step.down) {
			if s.isGuard() {
				guard := strings.Replace(string(s), hasMissedEvents, hasMissedEvents+staysBehind, 1)
				guards += enclose(fmt.Sprintf(guardIfApplied, step.version, guard))
			}
		}
	}
	return guards
}

// hasMissedEvents is a condition of migration 16's guard. At schema 29 it holds for all
// subscribers, so staysBehind narrows it to those that the Down of 29 does not make row readers.
const (
	hasMissedEvents = "WHERE s.since < 'infinity'"
	staysBehind     = `
      AND (events.outbox_schema_version() < 29 OR s.missing_since IS NOT NULL OR ` + lacksPublishedEvent + `)`
)

func (s statement) isGuard() bool { return strings.Contains(string(s), "ERRCODE = 'object_in_use'") }

// guardIfApplied runs a step's guard, unless an interrupted Down has rolled back that step.
const guardIfApplied = `DO $outbox_guard$
DECLARE
    hint TEXT;
BEGIN
    IF events.outbox_schema_version() >= %d THEN
        EXECUTE $outbox_sql$
%s$outbox_sql$;
    END IF;
EXCEPTION WHEN object_in_use THEN
    GET STACKED DIAGNOSTICS hint = PG_EXCEPTION_HINT;
    RAISE object_in_use USING MESSAGE = concat_ws('; ', SQLERRM, NULLIF(hint, ''));
END
$outbox_guard$;
`
