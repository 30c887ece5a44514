package pgsession

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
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

// defaultFiles are the files that pgx opens itself, by option, below the home directory.
var defaultFiles = map[string]string{
	"passfile": ".pgpass", "servicefile": ".pg_service.conf",
	"sslrootcert": ".postgresql/root.crt", "sslcert": ".postgresql/postgresql.crt", "sslkey": ".postgresql/postgresql.key",
}

var (
	urlOption     = regexp.MustCompile(`[?&](\w+)=([^&]*)`)
	keywordOption = regexp.MustCompile(`(\w+)\s*=\s*('(?:\\.|[^'])*'|\S*)`)
)

// pathOf returns the path that an option names, which pgx does not tell.
func pathOf(address, option string) (name string) {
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

// fileOf returns the path of an option, or "" unless it is a regular file: pgx has emptied a pipe.
func fileOf(address, option string) string {
	name := pathOf(address, option)
	info, err := os.Stat(name)
	if err != nil || !info.Mode().IsRegular() {
		return ""
	}
	return name
}

// checkFileSizes refuses a file beyond the limit, before pgx reads all of it.
func checkFileSizes(address string) error {
	for _, option := range slices.Sorted(maps.Keys(defaultFiles)) {
		name := pathOf(address, option)
		info, err := os.Stat(name)
		if err != nil {
			continue // pgx reports a file that it needs
		}
		if err := checkFileSize(info); err != nil {
			return fmt.Errorf("%s %q %w", option, name, err)
		}
	}
	return nil
}

// checkFileSize also refuses a device, which can be endless. The null device turns a file off.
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

// passwordOf returns the password that pgx has found, or else that of a password file in a form
// which pgx does not read.
func passwordOf(address string, c *pgconn.Config) string {
	if c.Password != "" {
		return c.Password
	}
	name := fileOf(address, "passfile")
	text, _ := input.ReadSetting(name) // the server may need no password
	file, err := pgpassfile.ParsePassfile(bytes.NewReader(text))
	if err != nil {
		return ""
	}
	host := c.Host
	if network, _ := pgconn.NetworkAddress(c.Host, c.Port); network == "unix" {
		host = "localhost"
	}
	return file.FindPassword(host, strconv.Itoa(int(c.Port)), c.Database, c.User)
}

// oddFiles names the files of some options that pgx cannot read for their form.
func oddFiles(address string, options ...string) (said string) {
	for _, option := range options {
		name := fileOf(address, option)
		var form string
		switch text, _ := os.ReadFile(name); { // pgx reports a file that it cannot open
		case input.IsUTF16(text):
			form = "is UTF-16: save it as UTF-8"
		case bytes.HasPrefix(text, []byte("\ufeff")):
			form = "has a byte order mark: save it without one"
		case bytes.Count(text, []byte("\r")) > bytes.Count(text, []byte("\r\n")):
			form = "has lines that end in CR: save it with LF"
		case bytes.Contains(text, []byte(" -----")):
			form = "has indented lines: remove the spaces"
		default:
			continue
		}
		said += fmt.Sprintf("; %s %q %s", option, name, form)
	}
	return said
}
