package migrations

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// gooseScript returns the steps as one goose file. The file cannot run in a transaction because of
// its concurrent index builds, and goose records only whole files. So that goose can rerun it after
// a failure, each step commits separately and is skipped if it is already applied.
func gooseScript(steps []source) string {
	first := steps[0]
	last := steps[len(steps)-1]

	var script strings.Builder
	script.WriteString(heading(steps) + `-- Each step commits alone, and is tried again while the table is locked. Publishers go on meanwhile.
-- If goose fails, run it again: the file skips the steps that the schema has.

` + gooseNoTransaction + gooseUp + enclose(refuseOldServer))
	if first.version == 1 {
		script.WriteString(enclose(refuseExisting(fmt.Sprint("> ", last.version))) + createEventsSchema)
	} else {
		script.WriteString(enclose(requireVersionBetween(first.version-1, last.version)))
	}
	for _, step := range steps {
		script.WriteString(resumable(step, step.up, step.version-1))
	}
	script.WriteString(declarations(steps))

	script.WriteString("\n" + gooseDown + enclose(requireVersionBetween(first.version-1, last.version)))
	script.WriteString(guardsOf(steps))
	for _, step := range slices.Backward(steps) {
		script.WriteString(resumable(step, step.down, step.version))
	}
	return script.String()
}

// requireVersionBetween returns a statement that fails if the schema version is outside the file's
// range. The file's index statements run unconditionally, and would not suit such a schema.
func requireVersionBetween(from, to int) string {
	return fmt.Sprintf(`DO $$
DECLARE
    found_version INTEGER := 0;
BEGIN
    IF pg_catalog.to_regprocedure('events.outbox_schema_version()') IS NOT NULL THEN
        found_version := events.outbox_schema_version();
    END IF;
    IF found_version NOT BETWEEN %d AND %d THEN
        RAISE EXCEPTION 'the outbox schema has version %%, and this file is for versions %[1]d to %[2]d', found_version;
    END IF;
END
$$;
`, from, to)
}

// enclose adds the annotations that make goose send sql as one query, despite its semicolons.
func enclose(sql string) string { return gooseBegin + sql + gooseEnd }

// resumable wraps a step's Up or Down section so that it runs only if the schema is at the given
// version. Concurrent index statements cannot be conditional, but the steps are written so that
// repeating them is safe.
func resumable(step source, section string, version int) string {
	text := "\n-- " + step.name + "\n"
	if step.transactional {
		return text + atVersion(version, withoutAnnotations(section))
	}
	for _, s := range splitStatements(section) {
		if s.index() != "" {
			text += string(s)
		} else {
			text += atVersion(version, string(s))
		}
	}
	return text
}

// atVersion returns a goose statement that runs sql only if the schema is at the given version.
func atVersion(version int, sql string) string {
	if version == 0 {
		return runUnless(hasVersion, sql)
	}
	return runUnless(fmt.Sprintf("events.outbox_schema_version() <> %d", version), sql)
}

const hasVersion = "pg_catalog.to_regprocedure('events.outbox_schema_version()') IS NOT NULL"

// runUnless returns a goose statement that runs sql in a transaction, unless the condition skip
// holds. Like [Up], it waits and retries while the table is locked.
func runUnless(skip, sql string) string {
	return enclose(fmt.Sprintf(`DO $outbox_step$
BEGIN
    IF %s THEN
        RETURN;
    END IF;
    FOR try IN 1..%d LOOP
        BEGIN
            EXECUTE $outbox_sql$
%s$outbox_sql$;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = %[2]d THEN
                RAISE;
            END IF;
        END;
        PERFORM pg_catalog.pg_sleep(%[4]g);
    END LOOP;
END
$outbox_step$;
`, skip, lockTries, sql, lockRetryDelay.Seconds()))
}

var createFunction = regexp.MustCompile(`^CREATE (?:OR REPLACE )?FUNCTION events\.`)

// declarations repeats the definitions that a service's own queries use, because sqlc does not read
// DO blocks. They run in a transaction that is rolled back.
func declarations(steps []source) string {
	var list []string
	for _, step := range steps {
		for _, s := range splitStatements(step.up) {
			text := string(s)
			keywords := createFunction.FindString(text)
			name := strings.TrimPrefix(text, keywords)
			switch {
			case strings.HasPrefix(text, "CREATE TABLE IF NOT EXISTS events.outbox ("),
				strings.HasPrefix(text, "CREATE OR REPLACE VIEW "):
				list = append(list, text)
			case keywords != "" && !strings.HasPrefix(name, "outbox_"):
				list = append(list, "CREATE OR REPLACE FUNCTION events."+name)
			}
		}
	}
	if len(list) == 0 {
		return ""
	}
	return "\n-- For sqlc, which does not read DO blocks: what your own queries can use. This changes nothing.\n" +
		enclose("BEGIN;\n\n"+strings.Join(list, "\n")+"\nROLLBACK;\n")
}
