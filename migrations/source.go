package migrations

import (
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"
)

// source is an embedded goose file, parsed so that it can be exported for other tools.
type source struct {
	version       int
	name          string // the file name, such as 00004_retry_aggregate_idx.sql
	text          string // the whole file
	up, down      string // the Up and Down sections, including their goose annotations
	transactional bool   // false if each statement commits separately
}

const (
	gooseUp            = "-- +goose Up\n"
	gooseDown          = "-- +goose Down\n"
	gooseBegin         = "-- +goose StatementBegin\n"
	gooseEnd           = "-- +goose StatementEnd\n"
	gooseNoTransaction = "-- +goose NO TRANSACTION\n"
)

// addedGuards begin the Down sections of released files, which lack them and cannot change.
var addedGuards = map[int64]string{adoptionVersion: refuseUnpublished, protectVersion: refuseProtected}

// readSources returns the migrations after version from, up to version to.
func readSources(from, to int) ([]source, error) {
	if from < 0 || to > Latest || from >= to {
		return nil, fmt.Errorf("there is no step from version %d to %d: this build knows versions up to %d", from, to, Latest)
	}
	var list []source
	for _, step := range embeddedSteps()[from:to] {
		text, err := readSQL(files, step.Name)
		if err != nil {
			return nil, err
		}
		text = withoutParameters(text)
		if step.Version == adoptionVersion {
			text = withRefusalAdvice(text)
		}
		if guard, ok := addedGuards[step.Version]; ok {
			text = strings.Replace(text, gooseDown, gooseDown+enclose(guard), 1)
		}
		up, down, _ := strings.Cut(text, gooseDown)
		list = append(list, source{
			version:       int(step.Version),
			name:          step.Name,
			text:          text,
			up:            up,
			down:          down,
			transactional: !strings.Contains(text, gooseNoTransaction),
		})
	}
	return list, nil
}

// readSQL returns a file with Unix line endings, which Git may have converted on checkout.
func readSQL(folder fs.FS, name string) (string, error) {
	content, err := fs.ReadFile(folder, name)
	return strings.ReplaceAll(string(content), "\r\n", "\n"), err
}

// withoutParameters rewrites the functions of a goose file that have an array slice such as
// keys[:size], in which SQLAlchemy sees a parameter. Such a function is created with a space after
// the colon. A second statement removes the space, because earlier releases compare the text.
func withoutParameters(text string) string {
	const restore = `DO $$
BEGIN
    EXECUTE replace(pg_get_functiondef('%s'::regproc), '[: ', '[:');
END
$$;
`
	for _, s := range splitStatements(text) {
		name := s.function()
		spaced := sliceBound.ReplaceAllString(string(s), "[: $1")
		if name != "" && spaced != string(s) {
			rewritten := enclose(spaced) + enclose(fmt.Sprintf(restore, name))
			text = strings.Replace(text, enclose(string(s)), rewritten, 1)
		}
	}
	return text
}

var sliceBound = regexp.MustCompile(`\[:(\w)`)

// title returns the file's name without its number and extension.
func (s source) title() string {
	_, title, _ := strings.Cut(strings.TrimSuffix(s.name, ".sql"), "_")
	return title
}

// concurrent reports whether the step builds or drops an index concurrently, which PostgreSQL
// does not allow in a transaction.
func (s source) concurrent() bool {
	return slices.ContainsFunc(splitStatements(s.up), func(s statement) bool { return s.index() != "" })
}

// statement is one SQL statement with its semicolon, and without the comments before it.
type statement string

// splitStatements splits a section of a goose file as goose does: after each line that ends with a
// semicolon, except between StatementBegin and StatementEnd.
func splitStatements(section string) []statement {
	var list []statement
	var pending strings.Builder
	enclosed := false
	for line := range strings.Lines(section) {
		trimmed := strings.TrimSpace(line)
		complete := false
		switch {
		case line == gooseBegin:
			enclosed = true
		case line == gooseEnd:
			enclosed = false
			complete = true
		case pending.Len() == 0 && (trimmed == "" || strings.HasPrefix(trimmed, "--")):
		// Skip the blank lines and comments between statements.
		default:
			pending.WriteString(line)
			code, _, _ := strings.Cut(trimmed, " --")
			complete = !enclosed && strings.HasSuffix(strings.TrimSpace(code), ";")
		}
		if complete {
			list = append(list, statement(pending.String()))
			pending.Reset()
		}
	}
	return list
}

var concurrentIndex = regexp.MustCompile(`^(?:CREATE (?:UNIQUE )?|DROP )INDEX CONCURRENTLY (?:IF EXISTS )?(?:events\.)?(\w+)`)

// index returns the name of the index that the statement builds or drops concurrently, or "".
func (s statement) index() string {
	found := concurrentIndex.FindStringSubmatch(string(s))
	if found == nil {
		return ""
	}
	return found[1]
}

// buildsIndex reports whether the statement is a CREATE INDEX CONCURRENTLY.
func (s statement) buildsIndex() bool {
	return s.index() != "" && strings.HasPrefix(string(s), "CREATE")
}

var functionHeader = regexp.MustCompile(`^CREATE (?:OR REPLACE )?FUNCTION ([\w.]+)`)

// function returns the name of the function that the statement defines, or "".
func (s statement) function() string {
	found := functionHeader.FindStringSubmatch(string(s))
	if found == nil {
		return ""
	}
	return found[1]
}

var annotation = regexp.MustCompile(`(?m)^-- \+goose .*\n`)

// withoutAnnotations removes the "-- +goose" lines from a section of a goose file.
func withoutAnnotations(section string) string {
	return strings.TrimSpace(annotation.ReplaceAllString(section, "")) + "\n"
}
