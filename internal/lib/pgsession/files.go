package pgsession

import (
	"bytes"
	"cmp"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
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

// fileOf returns the file of an option, which pgx does not tell. It returns "" unless that is a
// regular file within the limit: pgx has emptied a pipe.
func fileOf(address, option string) string {
	name := os.Getenv("PG" + strings.ToUpper(option))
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
	if info, err := os.Stat(name); err != nil || !info.Mode().IsRegular() || info.Size() > input.MaxSetting {
		return ""
	}
	return name
}

// passwordOf returns the password that pgx has found, or else that of a password file in a form
// which pgx does not read.
func passwordOf(address string, c *pgconn.Config) string {
	if c.Password != "" {
		return c.Password
	}
	text, _ := input.ReadSetting(fileOf(address, "passfile")) // the server may need no password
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
