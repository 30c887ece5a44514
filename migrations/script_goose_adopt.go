package migrations

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/outbox/outbox/internal/pg/schema"
)

const aboutParts = `-- It adopts an existing events.outbox, or creates that table. Each part commits alone, and is tried
-- again while the table is locked, so publishers keep running. If goose fails, run it again: until
-- the last part, a comment on events.outbox_meta says which parts to skip.
-- What your own queries can use stands between the parts, because sqlc does not read DO blocks.
`

// refuseFunctions keeps CREATE OR REPLACE from overwriting a function of the user's.
const refuseFunctions = `DO $$
DECLARE
    taken TEXT := (SELECT min(to_regprocedure(signature)::text) FROM unnest(ARRAY[
        '%s']) signature);
BEGIN
    IF taken IS NOT NULL THEN
        RAISE EXCEPTION 'function %% already exists: rename it, because the outbox needs its name', taken;
    END IF;
END
$$;
`

var (
	statementStart = regexp.MustCompile(`(?m)^(` + markerPrefix + `.*\n)?(CREATE|ALTER|DO) `)
	parameterName  = regexp.MustCompile(`(\(|, )\w+ `)
	indexBuild     = regexp.MustCompile(`CREATE INDEX (\w+)( [^;]*;)`)
)

// gooseAdoptScript returns the files of db/schema as a goose migration for a table that is in use.
func gooseAdoptScript(steps []source) (string, error) {
	topics, err := schemaTopics()
	if err != nil {
		return "", err
	}
	expected, err := schema.Expected()
	if err != nil {
		return "", err
	}
	var public []string
	for _, o := range expected.Objects {
		if o.Kind == schema.KindFunction && !strings.HasPrefix(o.Name, "outbox_") {
			public = append(public, "events."+parameterName.ReplaceAllString(o.Name, "$1"))
		}
	}
	// The checks share the first part with events.outbox_meta, which records that they have passed.
	checks := fmt.Sprintf(refuseFunctions, strings.Join(public, "',\n        '")) + tableCheck.topic(topics)
	first := checks + metaTable.topic(topics)
	topics = append([]string{first}, topicsWithout(topics, schemaCreation, tableCheck, metaTable)...)

	return heading(steps) + aboutParts + aboutTopics + "\n" + gooseNoTransaction + gooseUp +
		enclose(refuseOldServer) + enclose(refuseExisting(fmt.Sprint("<> ", Latest))) + createEventsSchema +
		inParts(topics) + "\n" + gooseDown +
		guardsOf(steps) + enclose(requireVersionBetween(Latest, Latest)) + atVersion(Latest, undoAdoption(steps, expected)), nil
}

// inParts gives each topic a transaction of its own, because a single one would keep the table
// locked for longer. A [repeatable] statement splits its topic.
func inParts(topics []string) string {
	const progress = "obj_description(to_regclass('events.outbox_meta'), 'pg_class')"
	prefix := fmt.Sprintf("'installing version %d, part ", Latest)
	skip := hasVersion + "\n       OR " + progress + " LIKE " + prefix + "%'"
	var script, pending string
	var number int
	flush := func(last bool) {
		if statementStart.MatchString(pending) {
			number++
			done := fmt.Sprint(prefix, number, "'")
			if last {
				done = "NULL"
			}
			pending = runUnless(skip, shortLockTimeout+pending+"COMMENT ON TABLE events.outbox_meta IS "+done+";\n")
			skip = progress + " IS DISTINCT FROM " + done
		}
		script += pending
		pending = ""
	}
	for i, topic := range topics {
		script += "\n"
		for sql := range strings.SplitSeq(statementStart.ReplaceAllString(topic, "\x00$0"), "\x00") {
			if alone := repeatable(strings.TrimSpace(sql) + "\n"); alone != "" {
				flush(false)
				script += alone
			} else {
				pending += withoutMarkers(sql)
			}
		}
		flush(i == len(topics)-1)
	}
	return script
}

// repeatable rewrites a statement that cannot stand in a DO block, so that a rerun may repeat it.
// sqlc must see the public objects, and an adopted table needs concurrent index builds. The result
// is "" for any other statement.
func repeatable(marked string) (rewritten string) {
	sql := withoutMarkers(marked)
	function := statement(sql).function()
	switch {
	case eventsTable.in(marked):
		return enclose(sql)
	case strings.HasPrefix(sql, "CREATE VIEW"), function != "" && !strings.HasPrefix(function, "events.outbox_"):
		return enclose(strings.Replace(sql, "CREATE", "CREATE OR REPLACE", 1))
	case indexBuilds.in(marked):
		for _, index := range indexBuild.FindAllStringSubmatch(sql, -1) {
			rewritten += fmt.Sprintf("-- An interrupted build leaves an invalid index.\n"+
				"DROP INDEX CONCURRENTLY IF EXISTS events.%s;\nCREATE INDEX CONCURRENTLY %[1]s%s\n", index[1], index[2])
		}
	}
	return rewritten
}

// undoAdoptionSQL locks events.outbox against publishers as late as it can. The first lock blocks
// only autovacuum, which gives way after a second.
const undoAdoptionSQL = `SET LOCAL lock_timeout = '2s';
LOCK TABLE events.outbox IN SHARE UPDATE EXCLUSIVE MODE;
SET LOCAL lock_timeout = '300ms';
LOCK TABLE events.outbox_subscriber, events.outbox_scheduled IN ACCESS EXCLUSIVE MODE;
%sDROP VIEW IF EXISTS events.outbox_failures;
%s-- Publishers wait from here until the commit.
%sDROP INDEX IF EXISTS events.outbox_dead_idx;
DO $$
BEGIN
    IF NOT (SELECT adopted FROM events.outbox_meta) THEN
        DROP TABLE events.outbox;
    END IF;
END
$$;
DROP TABLE events.outbox_meta, events.outbox_committing, events.outbox_moved;
%s`

// undoAdoption returns statements that drop all objects except an adopted table. The steps supply
// the guards, which run again under the locks, and the statements that reset the table's settings.
func undoAdoption(steps []source, expected schema.List) string {
	var first, functions, locking, last string
	for _, step := range steps {
		for _, s := range splitStatements(step.down) {
			if s.isGuard() || strings.HasPrefix(string(s), "ALTER TABLE events.outbox ") {
				first += string(s)
			}
		}
	}
	var tables []string
	// Publishers use these tables, and would wait for them while they hold events.outbox.
	later := map[string]bool{"outbox": true, "outbox_meta": true, "outbox_committing": true, "outbox_moved": true}
	for _, o := range expected.Objects { // A table's foreign keys precede it.
		switch {
		case o.Kind == schema.KindFunction && strings.Contains(o.Definition, "\n RETURNS trigger"):
			last += "DROP FUNCTION IF EXISTS events." + o.Name + ";\n"
		case o.Kind == schema.KindFunction:
			functions += "DROP FUNCTION IF EXISTS events." + o.Name + ";\n"
		case o.Kind == schema.KindTrigger && o.Relation == "outbox":
			locking += "DROP TRIGGER IF EXISTS " + o.Name + " ON events.outbox;\n"
		case o.Kind == schema.KindForeignKey && strings.HasSuffix(o.Name, "_outbox_id_fkey"):
			later[o.Relation] = true
			locking += "DROP TABLE events." + o.Relation + ";\n"
		case o.Kind == schema.KindTable && !later[o.Name]:
			tables = append(tables, "\n    events."+o.Name)
		}
	}
	return fmt.Sprintf(undoAdoptionSQL, first, functions+"DROP TABLE"+strings.Join(tables, ",")+";\n", locking, last)
}
