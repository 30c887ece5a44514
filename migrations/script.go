package migrations

import (
	"fmt"
	"io/fs"
	"regexp"
	"strings"
)

// SQL returns the migrations after version from, up to version to, as one script for other
// migration tools: SQL(0, [Latest]) is the whole schema. Stop the script at the first error. If it
// builds indexes concurrently, it says so, and cannot run in a transaction.
func SQL(from, to int) (string, error) {
	if from < 0 || to > Latest || from >= to {
		return "", fmt.Errorf("there is no step from version %d to %d: this build knows versions up to %d", from, to, Latest)
	}
	steps, err := sources()
	if err != nil {
		return "", err
	}
	var script strings.Builder
	for _, step := range steps[from:to] {
		text, err := fs.ReadFile(files, step.Name)
		if err != nil {
			return "", err
		}
		up, _, _ := strings.Cut(string(text), "-- +goose Down")
		script.WriteString("\n-- " + step.Name + "\n" + plain(up))
	}
	return head(from, to, strings.Contains(script.String(), "INDEX CONCURRENTLY")) + script.String(), nil
}

// head explains the script, and makes it refuse a schema of another version.
func head(from, to int, concurrently bool) string {
	what, begin := fmt.Sprintf("version %d", to), "CREATE SCHEMA IF NOT EXISTS events;\n"
	if from > 0 {
		what = fmt.Sprintf("from version %d to %d", from, to)
		begin = fmt.Sprintf(`DO $$
BEGIN
    IF events.outbox_schema_version() <> %d THEN
        RAISE EXCEPTION 'the outbox schema has version %%, and this script is for version %[1]d', events.outbox_schema_version();
    END IF;
END
$$;
`, from)
	}
	transaction := ""
	if concurrently {
		transaction = " Do not wrap it in a transaction: it creates indexes concurrently."
	}
	return "-- Schema of the outbox, " + what + "." + transaction + "\n-- Stop at the first error: psql -v ON_ERROR_STOP=1 -f FILE\n\n" + begin
}

var (
	annotation = regexp.MustCompile(`(?m)^-- \+goose .*\n`)
	setLocal   = regexp.MustCompile(`(?m)^SET LOCAL lock_timeout`)
)

// plain turns the Up part of a file into plain SQL. SET LOCAL needs a transaction, so it becomes
// SET, with a RESET at the end.
func plain(up string) string {
	text := setLocal.ReplaceAllString(annotation.ReplaceAllString(up, ""), "SET lock_timeout")
	if text = strings.TrimSpace(text) + "\n"; strings.Contains(text, "\nSET lock_timeout") {
		text += "\nRESET lock_timeout;\n"
	}
	return text
}
