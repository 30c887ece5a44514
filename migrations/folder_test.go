package migrations_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/saved"
	"github.com/outbox/outbox/migrations"
)

// folderWith returns a new folder with files that have the same text.
func folderWith(t *testing.T, text string, names ...string) string {
	t.Helper()
	dir := t.TempDir()
	for _, name := range names {
		if err := os.MkdirAll(filepath.Join(dir, filepath.Dir(name)), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// writeFiles returns the names of the files that WriteFiles writes.
func writeFiles(t *testing.T, dir string, format migrations.Format, from, to int) []string {
	t.Helper()
	files, err := migrations.WriteFiles(dir, format, from, to)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, file := range files {
		names = append(names, filepath.Base(file.Path))
	}
	return names
}

func TestWriteFilesContinuesTheNumbering(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		existing []string
		numbers  [2]string
	}{
		"none":                 {[]string{"README.md"}, [2]string{"00001", "00002"}},
		"a sequence":           {[]string{"001_a.sql", "041_b.sql"}, [2]string{"042", "043"}},
		"no leading zeros":     {[]string{"9_a.sql", "10_b.sql"}, [2]string{"11", "12"}},
		"a migration in Go":    {[]string{"00001_a.sql", "00002_b.go"}, [2]string{"00003", "00004"}},
		"Unix times":           {[]string{"1700000000_a.sql"}, [2]string{"1700000001", "1700000002"}},
		"a timestamp to come":  {[]string{"29991231235959_a.sql"}, [2]string{"30000101000000", "30000101000001"}},
		"goose's hybrid order": {[]string{"00001_a.sql", "29990101000000_b.sql"}, [2]string{"29990101000001", "29990101000002"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got := writeFiles(t, folderWith(t, "-- +goose Up\n", c.existing...), migrations.FormatGoose, 12, 14)
			want := []string{c.numbers[0] + "_outbox_v13_owed.sql", c.numbers[1] + "_outbox_v14_history.sql"}
			if !slices.Equal(got, want) {
				t.Errorf("%q, want %q", got, want)
			}
		})
	}

	t.Run("timestamps end before the team's next migration", func(t *testing.T) {
		t.Parallel()
		const layout = "20060102150405"
		before := time.Now().UTC().Format(layout)
		names := writeFiles(t, folderWith(t, "", "20240301120000_a.up.sql"), migrations.FormatPlain, 0, migrations.Latest)
		after := time.Now().UTC().Format(layout)
		if last := names[len(names)-1][:len(layout)]; last < before || last > after {
			t.Errorf("the last number is %s, not between %s and %s", last, before, after)
		}
	})
}

func TestWriteFilesForFlyway(t *testing.T) {
	t.Parallel()
	for existing, want := range map[string]string{
		"V9__a.sql V41__b.sql R__views.sql":       "V42",
		"V007__a.sql":                             "V008",
		"V1.9.5__a.sql V1.10.0__b.sql V1__c.sql":  "V1.10.1",
		"V1_0_9__a.sql V1_01__b.sql":              "V1_02",
		"V0.1__a.sql":                             "V0.2",
		"V29991231235959__a.sql":                  "V30000101000000",
		"V1__a.sql 2026/V2__b.sql":                "V3",
		"B5__baseline.sql":                        "V6",
		"V1.sql V2__Fill.java":                    "V3",
		"V41__a.sql 00001_outbox_v13_owed.up.sql": "V42",
	} {
		got := writeFiles(t, folderWith(t, "", strings.Fields(existing)...), migrations.FormatPlain, 12, 13)
		if !slices.Equal(got, []string{want + "__outbox_v13_owed.sql"}) {
			t.Errorf("after %s: %q, want %s", existing, got, want)
		}
	}

	got := writeFiles(t, folderWith(t, "", "7_a.up.sql", "old/V1__a.sql"), migrations.FormatPlain, 12, 13)
	if got[0] != "8_outbox_v13_owed.up.sql" {
		t.Errorf("in a folder of golang-migrate: %q", got)
	}
	_, err := migrations.WriteFiles(folderWith(t, "", "7_a.up.sql", "V1__a.sql"), migrations.FormatPlain, 12, 13)
	assertOneLine(t, err, "Flyway", "7_a.up.sql")
}

var concurrentStatement = regexp.MustCompile(`(?m)^(CREATE|DROP) INDEX CONCURRENTLY`)

func TestWriteFilesSaysWhatCannotRunInATransaction(t *testing.T) {
	t.Parallel()
	files, err := migrations.WriteFiles(filepath.Join(t.TempDir(), "new", "folder"), migrations.FormatPlain, 0, migrations.Latest)
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file.Path)
		if err != nil {
			t.Fatal(err)
		}
		concurrent := concurrentStatement.Match(text)
		says := strings.Contains(string(text), "cannot run in a transaction")
		if says != concurrent || file.Transactional == concurrent {
			t.Errorf("%+v:\n%s", file, text)
		}
	}
}

func TestWriteFilesRefuses(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		file, text string
		format     migrations.Format
		want       string
	}{
		"a step that is there":    {"00007_outbox_v13_owed.sql", "-- +goose Up", migrations.FormatGoose, "add --from 13"},
		"a folder that is whole":  {"00007_outbox_v14_history.up.sql", "", migrations.FormatPlain, "up to date"},
		"a folder of goose":       {"00001_a.sql", "-- +goose Up", migrations.FormatPlain, "add --format goose"},
		"goose in UTF-16":         {"00001_a.sql", saved.Forms("-- +goose Up")["UTF-16LE"], migrations.FormatPlain, "add --format goose"},
		"a file in UTF-32":        {"00001_a.sql", saved.UnreadableForms("-- +goose Up")["UTF-32LE"].Content, migrations.FormatPlain, "NUL byte"},
		"a folder of another":     {"000001_a.up.sql", "", migrations.FormatGoose, "leave out --format goose"},
		"a folder of Flyway":      {"V1__a.sql", "", migrations.FormatGoose, "leave out --format goose"},
		"a step that Flyway has":  {"V2__outbox_v13_owed.sql", "", migrations.FormatPlain, "add --from 13"},
		"a number beyond 64 bits": {"99999999999999999999_a.sql", "", migrations.FormatPlain, "too large"},
		"an unknown format":       {"00001_a.sql", "", "flyway", `unknown format "flyway"`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := folderWith(t, c.text, c.file)
			_, err := migrations.WriteFiles(dir, c.format, 12, 14)
			assertOneLine(t, err, c.want)
			if entries, _ := os.ReadDir(dir); len(entries) != 1 {
				t.Errorf("the folder has %d files", len(entries))
			}
		})
	}
}
