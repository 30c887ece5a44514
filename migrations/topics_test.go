package migrations_test

import (
	"io/fs"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/outbox/outbox/db/schema"
	"github.com/outbox/outbox/migrations"
)

// editedSchema returns the files of db/schema, with each occurrence of a text replaced.
func editedSchema(t *testing.T, text, replacement string) fs.FS {
	t.Helper()
	entries, err := schema.Files.ReadDir(".")
	if err != nil {
		t.Fatal(err)
	}
	edited := fstest.MapFS{}
	for _, entry := range entries {
		content, err := schema.Files.ReadFile(entry.Name())
		if err != nil {
			t.Fatal(err)
		}
		edited[entry.Name()] = &fstest.MapFile{Data: []byte(strings.ReplaceAll(string(content), text, replacement))}
	}
	return edited
}

func TestWrongMarkersFailTheExport(t *testing.T) {
	t.Parallel()
	const marker = "-- export: index-builds"
	for name, tc := range map[string]struct{ replacement, want string }{
		"missing":            {"", `marker "index-builds" 0 times`},
		"doubled":            {marker + "\nDO '';\n" + marker, `marker "index-builds" 2 times`},
		"misspelt":           {marker + "s", `unknown marker "index-buildss"`},
		"above no statement": {marker + "\n    SELECT 1;", `marker "index-builds" in db/schema must stand above`},
	} {
		_, err := migrations.ReadTopics(editedSchema(t, marker, tc.replacement))
		if err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: got the error %v, want one with %q", name, err, tc.want)
		}
	}
}

func TestExportedSQLHasNoMarkers(t *testing.T) {
	t.Parallel()
	for _, format := range []migrations.Format{migrations.FormatPlain, migrations.FormatGoose, migrations.FormatGooseNew} {
		if strings.Contains(scriptOf(t, format, 0, migrations.Latest), "-- export:") {
			t.Errorf("the format %s has a marker, want none", format)
		}
	}
}
