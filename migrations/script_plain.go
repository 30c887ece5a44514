package migrations

import "strings"

// oneQueryScript returns the schema that the steps from version 0 lead to, as SQL that can run in a
// transaction. It omits the comments between statements, so that the script fits into the argument
// of psql -c, which Linux limits to 128 KiB.
func oneQueryScript(steps []source) (string, error) {
	start := heading(steps) + "-- It can run as one query, and in a transaction.\n" +
		"-- With psql, use: psql -1 -v ON_ERROR_STOP=1 -f FILE\n\n" + refuseOldServer + refuseExisting("> 0")
	if hasConcurrentStep(steps) {
		start += unlessLarge("")
	}
	if len(steps) < Latest {
		return start + plainSQL(earlierSchema(steps)), nil
	}
	topics, err := schemaTopics()
	if err != nil {
		return "", err
	}
	body := shortLockTimeout + "\n" + aboutTopics + "\n" + withoutMarkers(strings.Join(topics, "\n"))
	return start + plainSQL(body), nil
}

// shortLockTimeout keeps publishers from queueing up behind a statement that waits for a lock.
const shortLockTimeout = "SET LOCAL lock_timeout = '1s';\n"

// earlierSchema concatenates the steps.
func earlierSchema(steps []source) string {
	var body strings.Builder
	body.WriteString(createEventsSchema)
	for _, step := range steps {
		body.WriteString("\n-- " + step.name + "\n")
		if step.concurrent() {
			body.WriteString(shortLockTimeout)
		}
		for _, s := range splitStatements(step.up) {
			body.WriteString(forOneQuery(s))
		}
	}
	return body.String()
}

// forOneQuery rewrites a statement so that it can run in a transaction. Each index build rechecks
// the table's size, because psql continues after an error unless ON_ERROR_STOP is set.
func forOneQuery(s statement) string {
	text := string(s)
	if s.index() != "" {
		text = strings.Replace(text, "INDEX CONCURRENTLY", "INDEX", 1)
	}
	if s.buildsIndex() {
		text = unlessLarge(text)
	}
	return text
}

// unlessLarge returns a block that fails if an index build on events.outbox would block publishers
// for more than about a second, and runs statements otherwise.
func unlessLarge(statements string) string {
	return `DO $$
BEGIN
    IF pg_catalog.pg_relation_size(pg_catalog.to_regclass('events.outbox')) > 256 * 1024 * 1024 THEN
        RAISE EXCEPTION 'events.outbox is larger than 256 MB, '
            'and this script would block publishers while it builds indexes: '
            'use outbox migrate sql with --format psql, --format goose or --dir, '
            'which build them concurrently';
    END IF;
` + statements + "END\n$$;\n"
}
