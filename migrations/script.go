package migrations

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Format selects the tool for which [Script] and [WriteFiles] generate SQL.
type Format string

const (
	// FormatPlain is for tools that send a file as one query, such as golang-migrate, Rails and
	// Django. psql runs it too. To upgrade an existing schema with such a tool, use [WriteFiles]: a
	// [Script] from a version above 0 is the same as in FormatPSQL.
	FormatPlain Format = "plain"
	// FormatPSQL is for tools that send one statement at a time, such as psql. The script builds
	// indexes concurrently, so it can adopt a large table while publishers keep running.
	FormatPSQL Format = "psql"
	// FormatGoose is for goose. It builds indexes concurrently too.
	FormatGoose Format = "goose"
)

func (f Format) validate() error {
	if f != FormatPlain && f != FormatPSQL && f != FormatGoose {
		return fmt.Errorf("unknown format %q: use plain (for golang-migrate, Rails and Django), psql or goose", string(f))
	}
	return nil
}

// SQL returns the [Script] in [FormatPlain]: SQL(0, [Latest]) is the whole schema.
func SQL(from, to int) (string, error) { return Script(FormatPlain, from, to) }

// Script returns the migrations after version from, up to and including version to, as one file for
// another migration tool. If the file cannot run in a transaction, its first lines say so.
//
// A [FormatPlain] script from version 0 runs as one query or in one transaction, so it cannot build
// indexes concurrently. On an existing table, the builds block publishers for about a second per
// 256 MB. If the table is larger than that, the script fails without changing anything. In that
// case use another format, or [WriteFiles].
func Script(format Format, from, to int) (string, error) {
	if err := format.validate(); err != nil {
		return "", err
	}
	steps, err := readSources(from, to)
	if err != nil {
		return "", err
	}
	switch {
	case format == FormatGoose:
		return gooseScript(steps), nil
	case format == FormatPlain && from == 0:
		return oneQueryScript(steps), nil
	}
	return psqlScript(steps), nil
}

const stopAtFirstError = "-- Stop at the first error: psql -v ON_ERROR_STOP=1 -f FILE\n\n"

// psqlScript concatenates the steps, for a tool that sends one statement at a time.
func psqlScript(steps []source) string {
	var script strings.Builder
	script.WriteString(heading(steps))
	const filePerStep = "-- For golang-migrate, Rails and Django, `outbox migrate sql --dir` writes a file per step.\n"
	switch {
	case hasConcurrentStep(steps):
		script.WriteString("-- Do not wrap it in a transaction or send it as one query: it creates indexes concurrently.\n" + filePerStep)
	case slices.ContainsFunc(steps, func(s source) bool { return !s.transactional }):
		script.WriteString("-- In a transaction or as one query, it locks several tables together, and can deadlock with publishers.\n" + filePerStep)
	}
	script.WriteString(stopAtFirstError + precondition(steps[0]))
	for _, step := range steps {
		script.WriteString("\n-- " + step.name + "\n" + plainSQL(step.up))
	}
	return script.String()
}

// oneQueryScript returns the steps from version 0 without CONCURRENTLY, which PostgreSQL rejects in
// a multi-statement query. It omits the comments between statements, so that the script fits into
// the argument of psql -c, which Linux limits to 128 KiB.
func oneQueryScript(steps []source) string {
	var script strings.Builder
	script.WriteString(heading(steps) + "-- It can run as one query, and in a transaction.\n" + stopAtFirstError)
	if hasConcurrentStep(steps) {
		script.WriteString(unlessLarge("") + "\n")
	}
	script.WriteString(precondition(steps[0]))
	for _, step := range steps {
		script.WriteString("\n-- " + step.name + "\n" + plainSQL(forOneQuery(step)))
	}
	return script.String()
}

// forOneQuery returns the statements of a step's Up section, rewritten so that they can run in a
// transaction. Each index build rechecks the table's size, because psql continues after an error
// unless ON_ERROR_STOP is set.
func forOneQuery(step source) string {
	var rewritten []string
	if step.concurrent() {
		rewritten = append(rewritten, "SET LOCAL lock_timeout = '1s';\n")
	}
	for _, s := range splitStatements(step.up) {
		text := string(s)
		if s.index() != "" {
			text = strings.Replace(text, "INDEX CONCURRENTLY", "INDEX", 1)
		}
		if s.buildsIndex() {
			text = unlessLarge(text)
		}
		rewritten = append(rewritten, text)
	}
	return strings.Join(rewritten, "\n")
}

// unlessLarge returns a block that fails if an index build on events.outbox would block publishers
// for more than about a second, and runs statements otherwise.
func unlessLarge(statements string) string {
	return `DO $$
BEGIN
    IF pg_catalog.pg_relation_size(pg_catalog.to_regclass('events.outbox')) > 256 * 1024 * 1024 THEN
        RAISE EXCEPTION 'events.outbox is larger than 256 MB, and this script would block publishers while it builds indexes: '
            'use outbox migrate sql with --format psql, --format goose or --dir, which build them concurrently';
    END IF;
` + indent(statements) + "END\n$$;\n"
}

func indent(text string) string {
	var indented strings.Builder
	for line := range strings.Lines(text) {
		indented.WriteString("    " + line)
	}
	return indented.String()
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

// precondition returns the statement to run before step. For the first step it creates the schema.
// For later steps it fails unless the database is at the preceding version.
func precondition(step source) string {
	if step.version == 1 {
		return createEventsSchema
	}
	return fmt.Sprintf(`DO $$
BEGIN
    IF events.outbox_schema_version() <> %d THEN
        RAISE EXCEPTION 'the outbox schema has version %%, and this script is for version %[1]d', events.outbox_schema_version();
    END IF;
END
$$;
`, step.version-1)
}

var setLocal = regexp.MustCompile(`(?m)^SET LOCAL lock_timeout`)

// plainSQL converts the Up or Down section of a goose file to plain SQL. SET LOCAL needs a
// transaction, so it becomes SET, with a RESET at the end.
func plainSQL(section string) string {
	text := withoutAnnotations(section)
	if !setLocal.MatchString(text) {
		return text
	}
	return setLocal.ReplaceAllString(text, "SET lock_timeout") + "\nRESET lock_timeout;\n"
}
