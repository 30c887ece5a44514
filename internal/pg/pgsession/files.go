package pgsession

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgpassfile"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lib/input"
)

// defaultFiles maps each option that makes pgx read a file to its default path, relative to the
// home directory.
var defaultFiles = map[string]string{
	"passfile": ".pgpass", "servicefile": ".pg_service.conf",
	"sslrootcert": ".postgresql/root.crt", "sslcert": ".postgresql/postgresql.crt", "sslkey": ".postgresql/postgresql.key",
}

var (
	urlOption     = regexp.MustCompile(`[?&](\w+)=([^&]*)`)
	keywordOption = regexp.MustCompile(`(\w+)\s*=\s*('(?:\\.|[^'])*'|\S*)`)
)

// optionPath returns the path of the file that pgx reads for option. pgx does not expose it, so
// this repeats the lookup: the connection string, then the environment, then the default.
func optionPath(address, option string) (name string) {
	name = os.Getenv("PG" + strings.ToUpper(option))
	if home, err := os.UserHomeDir(); err == nil {
		name = cmp.Or(name, filepath.Join(home, defaultFiles[option]))
	}
	options := keywordOption
	if strings.Contains(address, "://") {
		options = urlOption
	}
	for _, found := range options.FindAllStringSubmatch(address, -1) {
		if found[1] == option && options == urlOption {
			name, _ = url.PathUnescape(found[2])
		} else if found[1] == option {
			name = strings.Trim(found[2], "'")
		}
	}
	return name
}

// regularFilePath is like optionPath, but returns "" unless the path is a regular file. A pipe
// cannot be read again after pgx has drained it.
func regularFilePath(address, option string) string {
	name := optionPath(address, option)
	info, err := os.Stat(name)
	if err != nil || !info.Mode().IsRegular() {
		return ""
	}
	return name
}

// checkFileSizes rejects oversized files before pgx reads them into memory.
func checkFileSizes(address string) error {
	for _, option := range slices.Sorted(maps.Keys(defaultFiles)) {
		name := optionPath(address, option)
		info, err := os.Stat(name)
		if err != nil {
			continue // pgx reports the error if it needs the file.
		}
		if err := checkFileSize(info); err != nil {
			return fmt.Errorf("%s %q %w", option, name, err)
		}
	}
	return nil
}

// checkFileSize rejects an oversized file, and also a device, which can be endless. It allows the
// null device, which users give to disable a file.
func checkFileSize(info os.FileInfo) error {
	if info.Mode().IsRegular() && info.Size() > input.MaxSetting {
		return fmt.Errorf("is larger than the limit of %d MiB", input.MaxSetting>>20)
	}
	if info.Mode()&os.ModeDevice == 0 {
		return nil
	}
	null, err := os.Stat(os.DevNull)
	if err == nil && os.SameFile(info, null) {
		return nil
	}
	return errors.New("is a device, not a file")
}

// passwordOf returns the password that pgx found. If there is none, it searches the password file
// itself, because the file may have an encoding that pgx cannot read.
func passwordOf(address string, c *pgconn.Config) (string, error) {
	if strings.Contains(c.Password, "\x00") {
		return "", errors.New("the password has a NUL byte: save its file as plain UTF-8")
	}
	if c.Password != "" {
		return c.Password, nil
	}
	name := regularFilePath(address, "passfile")
	text, err := input.ReadSetting(name)
	if _, failed := errors.AsType[*fs.PathError](err); failed {
		return "", nil // The file is optional: the server may need no password.
	}
	if err != nil {
		return "", fmt.Errorf("passfile %q: %w", name, err)
	}
	file, err := pgpassfile.ParsePassfile(bytes.NewReader(text))
	if err != nil {
		return "", nil // pgx also ignores a file that it cannot parse.
	}
	host := c.Host
	if network, _ := pgconn.NetworkAddress(c.Host, c.Port); network == "unix" {
		host = "localhost"
	}
	return file.FindPassword(host, strconv.Itoa(int(c.Port)), c.Database, c.User), nil
}

// describeMisencodedFiles returns a suffix for an error message. It names each file of the given
// options whose encoding or layout pgx cannot read.
func describeMisencodedFiles(address string, options ...string) (description string) {
	for _, option := range options {
		name := regularFilePath(address, option)
		text, _ := os.ReadFile(name) // pgx reports a file that it cannot open.
		var problem string
		switch {
		case bytes.IndexByte(text, 0) >= 0:
			problem = "is UTF-16 or binary: save it as UTF-8, and a certificate or key as PEM"
		case bytes.HasPrefix(text, []byte("\ufeff")):
			problem = "has a byte order mark: save it without one"
		case bytes.Count(text, []byte("\r")) > bytes.Count(text, []byte("\r\n")):
			problem = "has lines that end in CR: save it with LF"
		case bytes.Contains(text, []byte(" -----")):
			problem = "has indented lines: remove the spaces"
		default:
			continue
		}
		description += fmt.Sprintf("; %s %q %s", option, name, problem)
	}
	return description
}
