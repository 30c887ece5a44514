package migrations

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// gooseScript returns the steps as one goose file. Concurrent index builds keep it out of a
// transaction, and goose records only whole files. So each step is a statement that commits alone
// and is skipped if the schema has it already: after a failure, goose can run the file again.
func gooseScript(steps []source) string {
	first := steps[0]
	last := steps[len(steps)-1]

	var script strings.Builder
	script.WriteString(heading(steps) + `-- Each step commits alone, and is tried again while the table is locked. Publishers go on meanwhile.
-- If goose fails, run it again: the file skips the steps that the schema has.

` + gooseNoTransaction + gooseUp)
	script.WriteString(enclose(requireVersionBetween(first.version-1, last.version)))
	if first.version == 1 {
		script.WriteString(createEventsSchema)
	}
	for _, step := range steps {
		script.WriteString(resumable(step, step.up, step.version-1))
	}
	script.WriteString(declarations(steps))

	script.WriteString("\n" + gooseDown + enclose(requireVersionBetween(first.version-1, last.version)))
	for _, step := range slices.Backward(steps) {
		script.WriteString(resumable(step, step.down, step.version))
	}
	return script.String()
}

// requireVersionBetween returns a statement that refuses a schema outside the versions of a file.
// The file's index statements would not fit it.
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

// enclose makes goose send SQL as one query, although it has semicolons.
func enclose(sql string) string { return gooseBegin + sql + gooseEnd }

// resumable returns a part of a step that takes effect only on a schema of the given version. A
// concurrent index statement cannot be conditional, but the steps are written so that it can
// repeat.
func resumable(step source, part string, version int) string {
	text := "\n-- " + step.name + "\n"
	if step.transactional {
		return text + atVersion(version, withoutAnnotations(part))
	}
	for _, s := range splitStatements(part) {
		if s.index() != "" {
			text += string(s)
		} else {
			text += atVersion(version, string(s))
		}
	}
	return text
}

// atVersion returns a goose statement that runs SQL if the schema has a version. Like [Up], it lets
// publishers pass and tries again while the table is locked.
func atVersion(version int, sql string) string {
	skip := fmt.Sprintf("events.outbox_schema_version() <> %d", version)
	if version == 0 {
		skip = "pg_catalog.to_regprocedure('events.outbox_schema_version()') IS NOT NULL"
	}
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
`, skip, lockTries, sql, lockPause.Seconds()))
}

var createFunction = regexp.MustCompile(`^CREATE (?:OR REPLACE )?FUNCTION events\.`)

// declarations repeats the table and the functions that a service's own queries use, because sqlc
// does not read DO blocks. The database rolls them back.
func declarations(steps []source) string {
	var list []string
	for _, step := range steps {
		for _, s := range splitStatements(step.up) {
			text := string(s)
			keywords := createFunction.FindString(text)
			name := strings.TrimPrefix(text, keywords)
			switch {
			case strings.HasPrefix(text, "CREATE TABLE IF NOT EXISTS events.outbox ("):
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
