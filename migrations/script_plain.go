package migrations

import (
	"regexp"
	"strings"
)

// oneQueryScript returns the steps from version 0 without CONCURRENTLY, which PostgreSQL rejects in
// a multi-statement query.
//
// The script must fit into the argument of psql -c, which Linux limits to 128 KiB. So it omits the
// comments between statements, the indentation outside of functions, and the definitions of a
// function between its first and its last.
func oneQueryScript(steps []source) string {
	lastDefined := map[string]int{}
	for _, step := range steps {
		for _, s := range splitStatements(step.up) {
			lastDefined[s.function()] = step.version
		}
	}
	// Each step sets the version, so that a script that has failed halfway can be continued.
	delete(lastDefined, "events.outbox_schema_version()")

	var body strings.Builder
	for _, step := range steps {
		body.WriteString("\n-- " + step.name + "\n")
		if step.concurrent() {
			body.WriteString("SET LOCAL lock_timeout = '1s';\n")
		}
		for _, s := range splitStatements(step.up) {
			replaces := strings.HasPrefix(string(s), "CREATE OR REPLACE FUNCTION")
			if replaces && step.version < lastDefined[s.function()] {
				continue
			}
			body.WriteString(forOneQuery(s))
		}
	}

	checks := precondition(steps[0])
	if hasConcurrentStep(steps) {
		checks += unlessLarge("")
	}
	return heading(steps) + "-- It can run as one query, and in a transaction.\n" + stopAtFirstError +
		checks + plainSQL(body.String())
}

var indentation = regexp.MustCompile(`(?m)^ +`)

// forOneQuery rewrites a statement so that it can run in a transaction. Each index build rechecks
// the table's size, because psql continues after an error unless ON_ERROR_STOP is set.
func forOneQuery(s statement) string {
	text := string(s)
	if s.function() != "" || strings.Contains(text, "pg_get_functiondef") {
		return text // PostgreSQL stores the text of a function.
	}
	if s.index() != "" {
		text = strings.Replace(text, "INDEX CONCURRENTLY", "INDEX", 1)
	}
	if s.buildsIndex() {
		text = unlessLarge(text)
	}
	// One space stays, by which [plainSQL] tells a line in a DO block from a statement.
	return indentation.ReplaceAllString(text, " ")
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
` + statements + "END\n$$;\n"
}
