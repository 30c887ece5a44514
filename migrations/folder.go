package migrations

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/outbox/outbox/internal/lib/input"
)

// File is a file that [WriteFiles] has written.
type File struct {
	// Path is the file's path, including the folder.
	Path string
	// Transactional is false if the file builds or drops an index concurrently. The migration tool
	// must not wrap such a file in a transaction.
	Transactional bool
}

// WriteFiles writes the migrations after version from, up to and including version to, into another
// migration tool's folder. It creates the folder if necessary. The files build indexes
// concurrently, so they can adopt or upgrade a large table while publishers keep running.
//
// [FormatGoose] writes one file per step, and [FormatGooseNew] is an error. The other formats write
// the .up.sql and .down.sql pairs that golang-migrate reads. Each of those files can be sent as one
// query. Some steps need several pairs, because a concurrent index build must be the only statement
// in its file. In a folder with Flyway's migrations, the files get names such as
// V42__outbox_v26_deploys.sql, and there are no down files.
//
// The file names continue the folder's numbering, whether it is sequential or by timestamp.
// WriteFiles never overwrites a file, and leaves no file behind if it fails. It returns an error if
// the folder already contains one of the steps, or files of another format. The error names the
// version to continue from, or the format to use.
func WriteFiles(dir string, format Format, from, to int) ([]File, error) {
	if err := format.validate(); err != nil {
		return nil, err
	}
	if format == FormatGooseNew {
		return nil, errNoSteps
	}
	steps, err := readSources(from, to)
	if err != nil {
		return nil, err
	}
	parts, err := partsOf(format, steps)
	if err != nil {
		return nil, err
	}

	existing, err := readFolder(dir)
	if err != nil {
		return nil, err
	}
	ofFlyway, err := readFlywayFolder(dir, existing)
	if err != nil {
		return nil, err
	}
	layout := "%s_%s"
	if len(ofFlyway) > 0 {
		if format == FormatGoose {
			return nil, fmt.Errorf("%s is a migration of Flyway: leave out --format goose", ofFlyway[0].path)
		}
		existing = ofFlyway
		layout = "V%s__%s"
		forFlyway(parts)
	}
	if err := checkSameFormat(existing, format); err != nil {
		return nil, err
	}
	if err := checkNotExported(existing, parts); err != nil {
		return nil, err
	}

	if err := os.MkdirAll(dir, 0o777); err != nil {
		return nil, err
	}
	return writeParts(dir, layout, parts, nextNumbers(existing, len(parts), time.Now()))
}

// numberedFile is an existing migration file in the target folder.
type numberedFile struct {
	path   string
	major  string // what precedes the number in a version of Flyway, such as "1.2."
	number int64
	width  int // the number of digits, including leading zeros
}

func newNumberedFile(path, major, digits string) (numberedFile, error) {
	number, err := strconv.ParseInt(digits, 10, 63) // The next numbers must not overflow.
	if err != nil {
		return numberedFile{}, fmt.Errorf("the number of %s is too large to continue", path)
	}
	return numberedFile{path: path, major: major, number: number, width: len(digits)}, nil
}

var numberedName = regexp.MustCompile(`^(\d+)_.*\.(?:sql|go)$`)

// readFolder lists the migrations in a folder. A missing folder has none.
func readFolder(dir string) ([]numberedFile, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var existing []numberedFile
	for _, entry := range entries {
		found := numberedName.FindStringSubmatch(entry.Name())
		if found == nil {
			continue
		}
		file, err := newNumberedFile(filepath.Join(dir, entry.Name()), "", found[1])
		if err != nil {
			return nil, err
		}
		existing = append(existing, file)
	}
	return existing, nil
}

// checkSameFormat returns an error if the folder contains files of another format. Goose fails on
// golang-migrate's files, and golang-migrate silently ignores those of goose.
func checkSameFormat(existing []numberedFile, format Format) error {
	for _, file := range existing {
		content, err := os.ReadFile(file.path)
		if err != nil {
			return err
		}
		text, err := input.Decode(content)
		if err != nil {
			return fmt.Errorf("%s: %w", file.path, err)
		}
		isGoose := bytes.Contains(bytes.ToLower(text), []byte("+goose up"))
		switch {
		case isGoose && format != FormatGoose:
			return fmt.Errorf("%s is a goose migration: add --format goose", file.path)
		case !isGoose && format == FormatGoose && strings.HasSuffix(file.path, upExtension):
			return fmt.Errorf("%s is not a goose migration: leave out --format goose", file.path)
		}
	}
	return nil
}

// checkNotExported returns an error if the folder already contains one of parts. The error names
// the newest of them.
func checkNotExported(existing []numberedFile, parts []part) error {
	for _, p := range slices.Backward(parts) {
		for _, file := range existing {
			if !strings.HasSuffix(file.path, "_"+p.title+p.files[0].extension) {
				continue
			}
			if p.version == parts[len(parts)-1].version {
				return fmt.Errorf("%s is the step to version %d: the folder is up to date", file.path, p.version)
			}
			return fmt.Errorf("%s is the step to version %d: add --from %[2]d for the steps after it", file.path, p.version)
		}
	}
	return nil
}

// timestampLayout is the format of the UTC timestamps in the file names of goose, golang-migrate
// and Rails.
const timestampLayout = "20060102150405"

// nextNumbers returns count numbers that follow those of the existing files. If possible,
// timestamps end at now rather than in the future, so that the user's next migration sorts after
// them.
func nextNumbers(existing []numberedFile, count int, now time.Time) []string {
	highest := numberedFile{width: 5}
	for _, file := range existing {
		if compareVersions(file, highest) >= 0 {
			highest = file
		}
	}
	numbers := make([]string, count)
	newest, err := time.Parse(timestampLayout, strconv.FormatInt(highest.number, 10))
	if err != nil { // The folder is numbered sequentially.
		for i := range numbers {
			numbers[i] = fmt.Sprintf("%s%0*d", highest.major, highest.width, highest.number+int64(i)+1)
		}
		return numbers
	}

	start := now.UTC().Add(-time.Duration(count) * time.Second)
	if start.Before(newest) {
		start = newest
	}
	for i := range numbers {
		numbers[i] = highest.major + start.Add(time.Duration(i+1)*time.Second).Format(timestampLayout)
	}
	return numbers
}

// writeParts writes all files, or none. layout formats a number and a title as a file name.
func writeParts(dir, layout string, parts []part, numbers []string) ([]File, error) {
	var written []File
	for i, p := range parts {
		for _, c := range p.files {
			path := filepath.Join(dir, fmt.Sprintf(layout, numbers[i], p.title)+c.extension)
			if err := writeNewFile(path, c.text); err != nil {
				for _, file := range written {
					_ = os.Remove(file.Path) // The write error is the one to report.
				}
				return nil, err
			}
			written = append(written, File{Path: path, Transactional: c.transactional})
		}
	}
	return written, nil
}

func writeNewFile(path, text string) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
	if err != nil {
		return err
	}
	_, err = file.WriteString(text)
	err = errors.Join(err, file.Close())
	if err != nil {
		_ = os.Remove(path) // A tool must not run a truncated migration.
	}
	return err
}
