package migrations

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/pg/schema"
)

// Format selects the tool for which [Script] and [WriteFiles] generate SQL.
type Format string

const (
	// FormatPlain is for tools that send a file as one query, such as golang-migrate, Rails and
	// Django. psql runs it too. To upgrade an existing schema with such a tool, use [WriteFiles]: a
	// [Script] from a version above 0 is the same as in FormatPSQL.
	//
	// With `psql -f`, add -1, so that a failure leaves nothing half done. If the script was
	// interrupted outside a transaction, run it again in psql, without -1 and without
	// ON_ERROR_STOP. Then run `outbox doctor`.
	FormatPlain Format = "plain"
	// FormatPSQL is for tools that send one statement at a time, such as psql. The script builds
	// indexes concurrently, so it can adopt a large table while publishers keep running. It must
	// run outside a transaction. Notices about indexes that do not exist are expected.
	FormatPSQL Format = "psql"
	// FormatGooseNew is a goose migration for a database without events.outbox. It creates the
	// current schema in one transaction, so it is only valid for a [Script] from 0 to [Latest]. Its
	// Down section deletes all events. It keeps the schema events and your other objects. It
	// refuses while an event is undelivered, dead or scheduled, after `outbox protect`, in a copy
	// of production, and if one of your views or foreign keys depends on the outbox.
	FormatGooseNew Format = "goose-new"
	// FormatGoose is a goose migration that adopts a table of any size, or upgrades the schema. A
	// [Script] from 0 to [Latest] defines each object once, and any other runs the steps one by
	// one. It builds indexes concurrently. If it fails, run goose again: a Script skips the parts
	// that have finished. For the same reason, it succeeds on a schema that already has its final
	// version. The Down section keeps an adopted table, and checks whether any step refuses before
	// it changes anything.
	FormatGoose Format = "goose"
)

func (f Format) validate() error {
	if f != FormatPlain && f != FormatPSQL && f != FormatGoose && f != FormatGooseNew {
		return fmt.Errorf("unknown format %q: use plain, psql, goose or goose-new", string(f))
	}
	return nil
}

// Script returns the migrations after version from, up to and including version to, as one file for
// another migration tool. If the file cannot run in a transaction, its first lines say so. It
// leaves your session's lock_timeout as it was.
//
// Script(FormatPlain, 0, Latest) is the whole schema, with each object defined once, as in
// https://github.com/outbox/outbox/blob/main/db/schema
//
// A [FormatPlain] script from version 0 runs as one query or in one transaction, so it cannot build
// indexes concurrently. On an existing table, the builds block publishers for about a second per
// 256 MB. If the table is larger than that, the script fails without changing anything. In that
// case use [FormatPSQL], [FormatGoose] or [WriteFiles].
func Script(format Format, from, to int) (string, error) {
	if err := format.validate(); err != nil {
		return "", err
	}
	steps, err := readSources(from, to)
	if err != nil {
		return "", err
	}
	switch {
	case format == FormatGooseNew:
		return gooseNewScript(steps)
	case format == FormatGoose && len(steps) == Latest:
		return gooseAdoptScript(steps)
	case format == FormatGoose:
		return gooseScript(steps), nil
	case format == FormatPlain && from == 0:
		return oneQueryScript(steps)
	}
	return psqlScript(steps), nil
}

const stopAtFirstError = "-- Stop at the first error: psql -v ON_ERROR_STOP=1 -f FILE\n\n"

// psqlScript concatenates the steps, for a tool that sends one statement at a time.
func psqlScript(steps []source) string {
	var script strings.Builder
	script.WriteString(heading(steps))
	const filePerStep = "-- For migration tools, `outbox migrate sql --dir` writes a file per step.\n"
	switch {
	case hasConcurrentStep(steps):
		script.WriteString("-- Do not wrap it in a transaction or send it as one query: it creates indexes concurrently.\n" + filePerStep)
	case len(steps) > 1 || !steps[0].transactional: // A transaction keeps the locks of earlier steps.
		script.WriteString("-- In a transaction or as one query, it locks several tables together,\n" +
			"-- and can deadlock with publishers and workers.\n" + filePerStep)
	}
	script.WriteString(stopAtFirstError + precondition(steps[0]))
	for _, step := range steps {
		script.WriteString("\n-- " + step.name + "\n" + plainSQL(step.up))
	}
	return script.String()
}

func hasConcurrentStep(steps []source) bool { return slices.ContainsFunc(steps, source.concurrent) }

// heading returns the first line of a file, which names its versions.
func heading(steps []source) string {
	from := steps[0].version - 1
	to := steps[len(steps)-1].version
	if from == 0 {
		return fmt.Sprintf("-- Schema of the outbox, version %d.\n", to)
	}
	return fmt.Sprintf("-- Schema of the outbox, from version %d to %d.\n", from, to)
}

const createEventsSchema = "CREATE SCHEMA IF NOT EXISTS events;\n"

// refuseOldServer is the first statement of all exported SQL.
var refuseOldServer = fmt.Sprintf(`DO $$
BEGIN
    IF current_setting('server_version_num')::int < %d0000 THEN
        RAISE EXCEPTION '%s, and this server has version %%',
            current_setting('server_version');
    END IF;
END
$$;
`, schema.OldestServer, schema.ErrOldServer)

// refuseExisting returns a statement that fails if the schema's version meets a comparison, such as
// "> 0". An ORM's reset causes that: it drops only the schema public, and runs all migrations
// again. The advice is part of the message, because many tools do not print hints.
func refuseExisting(comparison string) string {
	return fmt.Sprintf(`DO $$
BEGIN
    IF pg_catalog.to_regprocedure('events.outbox_schema_version()') IS NULL THEN
        RETURN;
    END IF;
    IF events.outbox_schema_version() %s THEN
        RAISE EXCEPTION 'the outbox schema exists already, and has version %%. '
            'If you are resetting this database, first run DROP SCHEMA events CASCADE, '
            'which deletes all events. '
            'To upgrade it, use outbox migrate sql --from with that version '
            '(for goose, add --format goose)',
            events.outbox_schema_version();
    END IF;
END
$$;
`, comparison)
}

// precondition returns the statements to run before step. They fail unless the database is at the
// preceding version. For the first step they also create the schema.
func precondition(step source) string {
	if step.version == 1 {
		return refuseOldServer + refuseExisting("> 0") + createEventsSchema
	}
	return refuseOldServer + fmt.Sprintf(`DO $$
BEGIN
    IF events.outbox_schema_version() <> %d THEN
        RAISE EXCEPTION 'the outbox schema has version %%, and this script is for version %[1]d',
            events.outbox_schema_version();
    END IF;
END
$$;
`, step.version-1)
}

var setLocal = regexp.MustCompile(`(?m)^SET LOCAL lock_timeout = (.*);`)

// saveLockTimeout remembers the caller's lock_timeout. The setting outbox.local is still on in the
// next statement only if the script runs in a transaction.
const saveLockTimeout = `DO $$
BEGIN
    PERFORM set_config('outbox.lock_timeout', current_setting('lock_timeout'), false);
    SET LOCAL outbox.local = on;
END
$$;
`

// setLockTimeout returns a statement that acts as SET LOCAL in a transaction, and as SET outside.
// The saved settings can be missing, because a pooler may give each statement another session.
func setLockTimeout(value string) string {
	return `DO $$
BEGIN
    PERFORM set_config('lock_timeout', ` + value + `,
        current_setting('outbox.local', true) = 'on');
END
$$;`
}

// plainSQL converts the Up or Down section of a goose file to SQL that runs with or without a
// transaction. It restores the caller's lock_timeout, which protects the caller's next migrations.
func plainSQL(section string) string {
	text := withoutAnnotations(section)
	if !setLocal.MatchString(text) {
		return text
	}
	text = setLocal.ReplaceAllStringFunc(text, func(line string) string {
		return setLockTimeout(setLocal.FindStringSubmatch(line)[1])
	})
	restore := setLockTimeout("NULLIF(current_setting('outbox.lock_timeout', true), '')")
	return saveLockTimeout + text + "\n" + restore + "\n"
}
