package migrations

import (
	"errors"
	"regexp"
	"strings"

	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/pg/schema"
)

var errNoSteps = errors.New("--format goose-new prints the current schema as one file: " +
	"with --from, --to or --dir, use --format goose")

const refuseTable = `DO $$
BEGIN
    IF pg_catalog.to_regclass('events.outbox') IS NOT NULL THEN
        RAISE EXCEPTION 'events.outbox exists already: read '
            '` + manual.MainDocs + "adopting.md" + ` first. If the table fits, '
            'replace this migration with the output of outbox migrate sql --format goose, which '
            'adopts it. ` + schema.AdoptionWarning + `';
    END IF;
END
$$;
`

// refuseAdopted protects a team that has replaced an applied migration with this one.
const refuseAdopted = `DO $$
BEGIN
    IF (SELECT adopted FROM events.outbox_meta) THEN
        RAISE EXCEPTION 'events.outbox was adopted: roll back with the migration that adopted it';
    END IF;
END
$$;
`

// readAllRows lets the guards see the events that are committed while the Down waits for its locks.
// It makes them fail if a policy would hide rows.
const readAllRows = `SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
SET LOCAL row_security = off;
`

// lockEvents keeps new events out. Its three waits together end before PostgreSQL would end another
// session for a deadlock.
const lockEvents = `SET LOCAL lock_timeout = '300ms';
LOCK TABLE events.outbox, events.outbox_owed, events.outbox_scheduled IN ACCESS EXCLUSIVE MODE;
`

// internalTable matches a statement about an internal table, up to its semicolon outside a comment.
var internalTable = regexp.MustCompile(`(?m)^(?:CREATE|CREATE UNLOGGED|ALTER) TABLE events\.outbox_(?:--.*\n|[^;])*;.*\n`)

// gooseNewScript returns the files of db/schema as one goose migration, without those for adoption.
func gooseNewScript(steps []source) (string, error) {
	if len(steps) != Latest {
		return "", errNoSteps
	}
	topics, err := schemaTopics()
	if err != nil {
		return "", err
	}
	drop, err := dropSchemaObjects()
	if err != nil {
		return "", err
	}

	var script strings.Builder
	script.WriteString(heading(steps) + aboutTopics)
	script.WriteString("-- Internal tables are in DO blocks, so that sqlc generates no models for them.\n\n")
	script.WriteString(gooseUp + enclose(refuseOldServer) + enclose(refuseExisting("> 0")) + enclose(refuseTable))
	for _, topic := range topicsWithout(topics, tableCheck, adoptedRows) {
		topic = internalTable.ReplaceAllStringFunc(withoutMarkers(topic), func(sql string) string {
			return "DO $$ BEGIN\n" + sql + "END $$;\n"
		})
		script.WriteString("\n" + enclose(topic))
	}
	script.WriteString("\n" + gooseDown + "-- This deletes all events. It refuses while one is undelivered.\n" + readAllRows)
	script.WriteString(enclose(requireVersionBetween(Latest, Latest)) + enclose(refuseAdopted))
	// The guard can read the whole table, so its first run refuses without blocking publishers.
	script.WriteString(enclose(refuseDependents(steps)) + enclose(refuseUndelivered) + enclose(refuseProtected))
	script.WriteString(lockEvents + enclose(refuseUndelivered) + drop)
	return script.String(), nil
}

// dropSchemaObjects returns statements that drop Outbox's objects by name. They have no CASCADE, so
// they fail rather than drop a view or a foreign key of the user's.
func dropSchemaObjects() (string, error) {
	expected, err := schema.Expected()
	if err != nil {
		return "", err
	}
	var drop strings.Builder
	drop.WriteString(shortLockTimeout + "DROP VIEW IF EXISTS events.outbox_failures;\n")
	drop.WriteString("DROP TABLE IF EXISTS\n    events." + strings.Join(expected.Tables(), ",\n    events.") + ";\n")
	for _, object := range expected.Objects {
		if object.Kind == schema.KindFunction {
			drop.WriteString("DROP FUNCTION IF EXISTS events." + object.Name + ";\n")
		}
	}
	return drop.String(), nil
}
