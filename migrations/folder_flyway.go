package migrations

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// flywayName matches Flyway's versioned and baseline migrations, such as V1.2.3__accounts.sql. Its
// groups are the version without the last number, and that number.
var flywayName = regexp.MustCompile(`^[VB]((?:\d+[._])*)(\d+)(?:__.*)?\.(?:sql|java|kt)$`)

// readFlywayFolder lists Flyway's migrations in a folder. Like Flyway, it searches subfolders too,
// unless numbered shows that the folder belongs to another tool.
func readFlywayFolder(dir string, numbered []numberedFile) ([]numberedFile, error) {
	// Our own files prove nothing: earlier releases wrote them into Flyway's folders.
	other := slices.IndexFunc(numbered, func(file numberedFile) bool {
		return !strings.Contains(filepath.Base(file.path), "_outbox_v")
	})
	var existing []numberedFile
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if os.IsNotExist(err) {
			return nil
		}
		if err != nil {
			return err
		}
		path := filepath.Join(dir, name)
		found := flywayName.FindStringSubmatch(entry.Name())
		switch {
		case entry.IsDir() && name != "." && other >= 0:
			return fs.SkipDir
		case found == nil:
			return nil
		case other >= 0:
			return fmt.Errorf("%s is a migration of Flyway, but %s is not: move one of them away", path, numbered[other].path)
		}
		file, err := newNumberedFile(path, found[1], found[2])
		existing = append(existing, file)
		return err
	})
	return existing, err
}

// forFlyway removes the down files, and gives the others Flyway's extension.
func forFlyway(parts []part) {
	for i, p := range parts {
		parts[i].files = []partFile{{".sql", p.files[0].text, p.files[0].transactional}}
	}
}

var versionNumber = regexp.MustCompile(`[1-9]\d*|0\b`)

// compareVersions orders files number by number, so that version 1.10 follows 1.9.
func compareVersions(a, b numberedFile) int {
	numbers := func(file numberedFile) []string {
		version := fmt.Sprint(strings.ReplaceAll(file.major, "_", "."), file.number)
		return versionNumber.FindAllString(version, -1) // without leading zeros
	}
	return slices.CompareFunc(numbers(a), numbers(b), func(x, y string) int {
		return cmp.Or(cmp.Compare(len(x), len(y)), cmp.Compare(x, y))
	})
}
