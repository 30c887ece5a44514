package migrations

import (
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"

	"github.com/outbox/outbox/db/schema"
	"github.com/outbox/outbox/internal/lib/manual"
)

// marker names a statement of db/schema that a format treats specially, alone or with its whole
// file. It stands directly above that statement, as in "-- export: meta-table".
type marker string

const (
	schemaCreation marker = "schema"       // goose omits its file, and creates the schema itself
	tableCheck     marker = "table-check"  // goose runs its file first, and goose-new omits it
	metaTable      marker = "meta-table"   // goose runs its file next, to record its progress there
	eventsTable    marker = "events-table" // goose keeps it outside the DO blocks, for sqlc
	indexBuilds    marker = "index-builds" // goose replaces it with concurrent builds of its indexes
	adoptedRows    marker = "adopted-rows" // goose-new omits its file
)

var markers = []marker{schemaCreation, tableCheck, metaTable, eventsTable, indexBuilds, adoptedRows}

const markerPrefix = "-- export: "

var (
	markerLine        = regexp.MustCompile(`(?m)^` + markerPrefix + `(.*)\n`)
	unindentedComment = regexp.MustCompile(`(?m)^--.*\n+`)
)

func (m marker) line() string { return markerPrefix + string(m) + "\n" }

// in reports whether sql has the marker.
func (m marker) in(sql string) bool { return strings.Contains(sql, m.line()) }

// topic returns the topic that has the marker.
func (m marker) topic(topics []string) string { return topics[slices.IndexFunc(topics, m.in)] }

// topicsWithout returns the topics that have none of the given markers.
func topicsWithout(topics []string, omitted ...marker) []string {
	topics = slices.Clone(topics)
	for _, m := range omitted {
		topics = slices.DeleteFunc(topics, m.in)
	}
	return topics
}

func withoutMarkers(sql string) string { return markerLine.ReplaceAllString(sql, "") }

const aboutTopics = "-- Each heading names the file of Outbox's source that explains the statements:\n" +
	"-- " + manual.Main + "db/schema\n"

// schemaTopics returns the topics of db/schema.
func schemaTopics() ([]string, error) { return readTopics(schema.Files) }

// readTopics returns a topic for each file: a heading with its name, and its statements with their
// markers. It omits the other comments between statements.
func readTopics(folder fs.FS) ([]string, error) {
	names, err := fs.Glob(folder, "*.sql")
	if err != nil {
		return nil, err
	}
	var topics []string
	for _, name := range names {
		text, err := readSQL(folder, name)
		if err != nil {
			return nil, err
		}
		text = unindentedComment.ReplaceAllStringFunc(text, markerLine.FindString)
		topics = append(topics, "-- db/schema/"+name+"\n"+text)
	}
	return topics, checkMarkers(strings.Join(topics, ""))
}

// checkMarkers returns an error unless sql has each marker once, above a statement, and no others.
func checkMarkers(sql string) error {
	for _, found := range markerLine.FindAllStringSubmatch(sql, -1) {
		if !slices.Contains(markers, marker(found[1])) {
			return fmt.Errorf("db/schema has the unknown marker %q", found[1])
		}
	}
	starts := statementStart.FindAllString(sql, -1)
	for _, m := range markers {
		count := strings.Count(sql, m.line())
		if count != 1 {
			return fmt.Errorf("db/schema has the marker %q %d times, and must have it once", m, count)
		}
		if !slices.ContainsFunc(starts, m.in) {
			return fmt.Errorf("the marker %q in db/schema must stand above a CREATE, ALTER or DO", m)
		}
	}
	return nil
}
